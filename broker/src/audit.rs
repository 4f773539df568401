//! Who did what, from where, and whether they were allowed.
//!
//! ```text
//!   decisions, logins ──Trail::note──> a queue with an end ──Writer──> stderr, a file or a topic
//! ```
//!
//! Owns: what is noted, in the log under the target `audit` (denials always, the rest at level debug) and in
//! the audit log of `ottla.audit.log`. Never: decides. Invariants: nobody waits for a line to be written; one
//! that finds no room is counted, and the next one says so.

mod line;
mod writer;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_config::audit::AuditConfig;
use ottla_protocol::model::NodeId;
use ottla_rights::{Asked, Audit};
use ottla_security::Principal;
use ottla_security::acl::Question;
use tokio::sync::mpsc;

use self::line::Written;
use self::writer::Place;
pub(crate) use self::writer::{AuditError, Means, Writer, check};
use crate::platform::clock::Clock;

/// Lines that wait to be written: some megabytes at most.
const WAITING_MAX: usize = 8_192;

/// The audit log as those see it who have something to note.
#[derive(Debug)]
pub(crate) struct Trail {
    node: NodeId,
    clock: Clock,
    only_denied: bool,
    lines: mpsc::Sender<String>,
    lost: Arc<AtomicU64>,
}

impl Trail {
    /// With what writes its lines, once there is somebody to carry it out.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub(crate) fn open(
        config: &AuditConfig,
        node: NodeId,
        clock: &Clock,
    ) -> Result<(Self, Writer), AuditError> {
        let place = Place::open(&config.place)?;
        let (lines, waiting) = mpsc::channel(WAITING_MAX);
        let lost = Arc::new(AtomicU64::default());
        let writer = Writer::new(place, waiting, Arc::clone(&lost), (node, clock));
        let (clock, only_denied) = (Arc::clone(clock), config.only_denied);
        Ok((Self { node, clock, only_denied, lines, lost }, writer))
    }

    /// Whether it wants to hear of what was allowed.
    pub(crate) const fn has_all(&self) -> bool {
        !self.only_denied
    }

    /// Lines that were never written.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Somebody came by a listener that asks who they are.
    pub(crate) fn login(&self, host: IpAddr, listener: &str, who: Result<&Principal, String>) {
        if who.is_err() || self.has_all() {
            let host = host.to_canonical().to_string();
            self.note(self.written().login((host, listener), who.map(Principal::to_string)));
        }
    }

    fn written(&self) -> Written {
        Written { node: self.node.0, at: self.clock.now().wall }
    }

    fn note(&self, line: String) {
        if self.lines.try_send(line).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Hears of decisions.
#[derive(Debug, Default)]
pub(crate) struct Decisions(pub(crate) Option<Arc<Trail>>);

impl Audit for Decisions {
    fn note(&self, asked: &Asked<'_>) {
        let Question { principal, host, operation, resource, name } = asked.question;
        let name = line::cut(name);
        let allowed = asked.verdict.allowed;
        if allowed {
            tracing::debug!(target: "audit", %principal, host, ?operation, ?resource, name, "allowed");
        } else {
            tracing::info!(target: "audit", %principal, host, ?operation, ?resource, name, "denied");
        }
        if let Some(trail) = self.0.as_ref().filter(|trail| !allowed || trail.has_all()) {
            trail.note(trail.written().access(&asked.question, allowed, asked.verdict.rule));
        }
    }

    fn is_thorough(&self) -> bool {
        self.0.as_ref().is_some_and(|trail| trail.has_all())
    }
}
