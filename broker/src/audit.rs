//! The audit log: which principal did what, from which host, and whether it was allowed.
//!
//! ```text
//!   decisions, logins ──AuditLog──> a bounded queue ──AuditWriter──> stderr, a file or a topic
//! ```
//!
//! Decisions go to the broker's log under the target `audit` (denials always, the rest at debug level), and
//! to the destination in `ottla.audit.log`, as do logins. This module makes no authorization decisions.
//! Invariants: no request waits for a line to be written. A line that finds the queue full is counted, and a
//! later line reports the loss.

mod line;
mod writer;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_authorization::{Audit, AuditEvent};
use ottla_config::audit::AuditConfig;
use ottla_protocol::model::NodeId;
use ottla_registry_server::{AuditSink, Caller};
use ottla_security::Principal;
use ottla_security::acl::{AccessDecision, AccessRequest};
use tokio::sync::mpsc;

use self::line::LineBuilder;
use self::writer::OpenSink;
pub(crate) use self::writer::{AuditError, AuditWriter, WriterParts, check};
use crate::platform::clock::Clock;

/// The maximum number of queued lines, a few megabytes in all.
const QUEUE_CAPACITY: usize = 8_192;

/// The handle through which events are added to the audit log.
#[derive(Debug)]
pub(crate) struct AuditLog {
    node: NodeId,
    clock: Clock,
    only_denied: bool,
    lines: mpsc::Sender<String>,
    lost: Arc<AtomicU64>,
}

impl AuditLog {
    /// Opens the audit log and returns it with its writer, which the caller must run.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub(crate) fn open(
        config: &AuditConfig,
        node: NodeId,
        clock: &Clock,
    ) -> Result<(Self, AuditWriter), AuditError> {
        let sink = OpenSink::open(&config.destination)?;
        let (lines, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let lost = Arc::new(AtomicU64::default());
        let writer = AuditWriter::new(sink, receiver, Arc::clone(&lost), (node, clock));
        let (clock, only_denied) = (Arc::clone(clock), config.only_denied);
        Ok((Self { node, clock, only_denied, lines, lost }, writer))
    }

    /// Whether allowed operations are logged too.
    pub(crate) const fn logs_allowed(&self) -> bool {
        !self.only_denied
    }

    /// Lines that were never written.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// Records an authentication attempt on a listener.
    pub(crate) fn record_login(
        &self,
        host: IpAddr,
        listener: &str,
        result: Result<&Principal, String>,
    ) {
        if result.is_err() || self.logs_allowed() {
            let host = host.to_canonical().to_string();
            self.note(
                self.line_builder().login((host, listener), result.map(Principal::to_string)),
            );
        }
    }

    fn line_builder(&self) -> LineBuilder {
        LineBuilder { node: self.node.0, at: self.clock.now().wall }
    }

    fn note(&self, line: String) {
        if self.lines.try_send(line).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Logs authorization decisions.
#[derive(Debug, Default)]
pub(crate) struct DecisionLogger(pub(crate) Option<Arc<AuditLog>>);

impl Audit for DecisionLogger {
    fn record(&self, decision: &AuditEvent<'_>) {
        let AccessRequest { principal, host, operation, resource, name } = decision.query;
        let name = line::truncate_name(name);
        let (allowed, group) = (decision.verdict.allowed, decision.verdict.rule.group());
        if allowed {
            tracing::debug!(target: "audit", %principal, host, ?operation, ?resource, name, group, "allowed");
        } else {
            tracing::info!(target: "audit", %principal, host, ?operation, ?resource, name, group, "denied");
        }
        if let Some(audit_log) =
            self.0.as_ref().filter(|audit_log| !allowed || audit_log.logs_allowed())
        {
            audit_log.note(audit_log.line_builder().access(
                &decision.query,
                allowed,
                decision.verdict.rule,
            ));
        }
    }

    fn includes_super_users(&self) -> bool {
        self.0.as_ref().is_some_and(|audit_log| audit_log.logs_allowed())
    }
}

impl ottla_http::LoginAudit for DecisionLogger {
    fn record_login(&self, address: IpAddr, listener: &str, result: Result<&Principal, String>) {
        if let Some(audit_log) = &self.0 {
            audit_log.record_login(address, listener, result);
        }
    }
}

impl AuditSink for DecisionLogger {
    fn record_access(&self, query: AccessRequest<'_>, verdict: AccessDecision<'_>) {
        self.record(&AuditEvent { query, verdict });
    }

    fn record_request(&self, caller: &Caller, event: &ottla_registry::Audit) {
        let allowed = line::is_allowed(event);
        if !allowed {
            let (principal, host, operation) = (&caller.principal, caller.address, event.action);
            let subject = event.subject.as_deref().map(line::truncate_name);
            tracing::info!(target: "audit", %principal, %host, operation, subject, "denied");
        }
        if let Some(audit_log) = self.0.as_ref().filter(|log| !allowed || log.logs_allowed()) {
            audit_log.note(audit_log.line_builder().schema(caller, event));
        }
    }
}
