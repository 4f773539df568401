//! The fixes that several risks share, and the only way to make a [`Risk`]: from a [`Problem`] and a [`Fix`].
//!
//! Invariant: every risk has a command, and none of them deletes records.

use super::context::Context;
use crate::cluster::BrokerId;
use crate::report::{Risk, RiskKind, Severity};
use crate::text;

/// The broker does not know how it was started, so this is the manual's command.
const SERVE: &str = "ottla serve -c server.properties";
pub(super) const SWITCH_ON_WITNESSES: &str =
    "ottla config set --broker default ottla.witness.enable=true";

/// A risk that still lacks its fix.
pub(super) struct Problem(Risk);

/// What to do, and the command for the last step of that.
pub(super) struct Fix {
    advice: String,
    command: String,
}

impl Problem {
    pub(super) fn warning(kind: RiskKind, subject: &str, message: impl Into<String>) -> Self {
        let (subject, message) = (subject.to_owned(), message.into());
        Self(Risk { kind, severity: Severity::Warning, subject, message, ..Risk::default() })
    }

    pub(super) fn with(self, fix: Fix) -> Risk {
        Risk { advice: fix.advice, command: Some(fix.command), ..self.0 }
    }
}

impl Fix {
    pub(super) fn new(advice: impl Into<String>, command: impl Into<String>) -> Self {
        Self { advice: advice.into(), command: command.into() }
    }

    /// Offers another way first.
    pub(super) fn or(self, other: &str) -> Self {
        Self { advice: format!("{other}, or {}", self.advice), ..self }
    }

    /// Puts the reason before advice that does not follow from the problem alone.
    pub(super) fn because(self, reason: &str) -> Self {
        Self { advice: format!("{reason}, so {}", self.advice), ..self }
    }

    pub(super) fn watch(advice: &str) -> Self {
        Self::new(advice, "ottla cluster health --watch")
    }

    pub(super) fn enable_balancing() -> Self {
        Self::new("switch balancing on", "ottla config set --broker default ottla.balance=on")
    }

    pub(super) fn by_balancer(context: &Context<'_>) -> Self {
        if context.settings.mode.repairs() {
            return Self::watch(
                "the balancer fixes this unless it is blocked; follow its progress",
            );
        }
        Self::enable_balancing()
    }

    /// Starts those of the brokers that are down; `None` if none is. A frozen process is down too.
    pub(super) fn start(
        context: &Context<'_>,
        brokers: impl IntoIterator<Item = BrokerId>,
    ) -> Option<Self> {
        let mut down: Vec<_> = brokers.into_iter().filter(|id| context.is_down(*id)).collect();
        down.sort_unstable();
        down.dedup();
        let place = if down.len() == 1 { "its machine" } else { "their machines" };
        let advice = format!("start or restart {} on {place}", text::brokers(&down));
        (!down.is_empty()).then(|| Self::new(advice, SERVE))
    }

    pub(super) fn replace_disk() -> Self {
        Self::new("stop the broker, fix the directory or replace its disk, and start it", SERVE)
    }

    pub(super) fn current_disk(path: &str) -> Self {
        let advice = format!(
            "restart the broker with its current disk; or, to continue without the later records, \
             create the empty file {path}/accept-data-loss and restart it"
        );
        Self::new(advice, SERVE)
    }

    pub(super) fn list_controllers() -> Self {
        Self::new(
            "list all voters in its controller.quorum.bootstrap.servers, and restart it",
            SERVE,
        )
    }

    pub(super) fn set_rack() -> Self {
        Self::new("restart it with its rack", format!("{SERVE} --set broker.rack=RACK"))
    }

    pub(super) fn add_broker(context: &Context<'_>) -> Self {
        let advice = match context.cluster.brokers.len() {
            1 => {
                "follow docs/clusters.md#grow-one-node-into-three to prepare this node and add \
                 two brokers, each on another machine"
            }
            _ if context.cluster.remaining_brokers().any(|one| one.cordoned) => {
                "a broker takes no new replicas, because its log directories are cordoned, full or \
                 faulty; fix that, or add a broker with its own address and log directory"
            }
            _ => "add a broker, with its own address and log directory",
        };
        let rack = if context.racks > 0 { " --set broker.rack=RACK" } else { "" };
        let highest = context.cluster.brokers.iter().map(|broker| broker.id).max().unwrap_or(0);
        Self::new(advice, format!("{SERVE} --set node.id={}{rack}", highest.saturating_add(1)))
    }

    pub(super) fn add_rack(context: &Context<'_>) -> Self {
        let advice = "add a broker in a new rack, with its own address and log directory";
        Self::new(advice, Self::add_broker(context).command)
    }
}
