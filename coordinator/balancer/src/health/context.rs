//! The inputs of a health report, and the questions that several of its checks ask.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Broker, BrokerId, Cluster, Millis};
use crate::racks;
use crate::report::{Risk, RiskKind, Severity};
use crate::settings::Settings;

pub(super) const ENABLE_BALANCING: &str = "ottla config set --broker default ottla.balance=on";

pub(super) struct Context<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) settings: &'a Settings,
    pub(super) now: Millis,
    pub(super) visible: &'a dyn Fn(&str) -> bool,
    pub(super) racks: usize,
    brokers: BTreeMap<BrokerId, &'a Broker>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        settings: &'a Settings,
        now: Millis,
        visible: &'a dyn Fn(&str) -> bool,
    ) -> Self {
        let racks: BTreeSet<_> = cluster.staying().filter_map(|one| one.rack.as_ref()).collect();
        let brokers = cluster.brokers.iter().map(|broker| (broker.id, broker)).collect();
        Self { cluster, settings, now, visible, racks: racks.len(), brokers }
    }

    pub(super) fn broker(&self, id: BrokerId) -> Option<&'a Broker> {
        self.brokers.get(&id).copied()
    }

    pub(super) fn is_up(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(Broker::is_up)
    }

    pub(super) fn rack(&self, id: BrokerId) -> Option<&'a str> {
        self.broker(id)?.rack.as_deref()
    }

    pub(super) fn elapsed(&self, since: Millis) -> Millis {
        self.cluster.elapsed(since, self.now)
    }

    /// The rack without which the group has no majority. Groups under three have a risk of their own.
    pub(super) fn critical_rack(&self, members: &[BrokerId]) -> Option<&'a str> {
        if self.racks < 2 || members.len() < 3 {
            return None;
        }
        let all: Vec<&str> = members.iter().filter_map(|id| self.rack(*id)).collect();
        let allowed = racks::allowed(members.len());
        all.iter().copied().find(|rack| all.iter().filter(|other| *other == rack).count() > allowed)
    }

    /// Completes a risk that the balancer fixes if it is on.
    pub(super) fn fixed_by_balancer(&self, risk: Risk) -> Risk {
        if self.settings.mode.repairs() {
            return risk.advise("wait for the balancer, or resolve what blocks it");
        }
        risk.advise("switch balancing on").run(ENABLE_BALANCING)
    }
}

impl Risk {
    pub(super) fn warning(kind: RiskKind, subject: &str, message: impl Into<String>) -> Self {
        let (subject, message) = (subject.to_owned(), message.into());
        Self { kind, severity: Severity::Warning, subject, message, ..Self::default() }
    }

    pub(super) fn advise(self, advice: &str) -> Self {
        Self { advice: advice.to_owned(), ..self }
    }

    pub(super) fn run(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }
}
