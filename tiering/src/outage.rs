//! Backoff during an object store outage: partitions probe the store one after another, with a delay before
//! each.
//!
//! This module sends no requests. Invariant: however long a probe takes, the next one may start once its
//! delay has passed.

use std::time::Duration;

use ottla_protocol::model::MonoTime;
use tokio::task::Id;

/// The number of consecutive failures, and the time of the next probe.
#[derive(Debug, Default)]
pub(crate) struct OutageBackoff {
    failures: u32,
    retry_at: MonoTime,
    /// The probing task. Failures of rounds that started earlier add no information.
    probe: Option<Id>,
}

impl OutageBackoff {
    /// No round may access the store before this time.
    pub(crate) const fn retry_at(&self) -> MonoTime {
        self.retry_at
    }

    /// Records the start of a round that accesses the store.
    pub(crate) fn on_start(&mut self, id: Id, now: MonoTime, backoff: impl Fn(u32) -> Duration) {
        if self.failures > 0 {
            self.probe = Some(id);
            self.retry_at = now.plus(backoff(self.failures));
        }
    }

    /// Records a store failure. Returns whether it starts a new outage.
    pub(crate) fn on_failure(
        &mut self,
        id: Id,
        now: MonoTime,
        backoff: impl Fn(u32) -> Duration,
    ) -> bool {
        if self.failures > 0 && self.probe != Some(id) {
            return false;
        }
        self.failures = self.failures.saturating_add(1);
        self.retry_at = now.plus(backoff(self.failures));
        self.probe = None;
        self.failures == 1
    }

    /// Records the end of a round that may not have accessed the store, so the next round probes.
    pub(crate) fn on_inconclusive(&mut self, id: Id, now: MonoTime) {
        if self.probe == Some(id) {
            self.retry_at = now;
            self.probe = None;
        }
    }

    /// Records a successful round. Returns the number of failures before it.
    pub(crate) fn on_success(&mut self) -> u32 {
        std::mem::take(self).failures
    }
}
