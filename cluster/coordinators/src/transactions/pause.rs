//! Keeps transactions from beginning while `__transaction_state` is being deleted.
//!
//! Without the pause, one could begin after the check for open transactions, and would then never end.

use std::sync::Arc;

use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

/// Admits the requests that add partitions to transactions, or verify them.
#[derive(Debug, Default)]
pub struct TransactionPause {
    until: Mutex<Option<MonoTime>>,
    /// Each admitted request has a clone.
    requests: Arc<()>,
}

/// Keep it until the coordinator has replied, because its state does not show the request before that.
#[derive(Debug)]
pub struct Admission {
    _request: Arc<()>,
}

impl TransactionPause {
    /// `None` during a pause.
    pub fn admit(&self, now: MonoTime) -> Option<Admission> {
        let until = self.until.lock();
        until
            .is_none_or(|end| now >= end)
            .then(|| Admission { _request: Arc::clone(&self.requests) })
    }

    /// Returns whether an admitted request is still running. The pause expires, as its caller may fail.
    pub fn begin(&self, end: MonoTime) -> bool {
        *self.until.lock() = Some(end);
        Arc::strong_count(&self.requests) > 1
    }

    pub fn end(&self) {
        *self.until.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_pause_admits_nothing_and_reports_running_requests() {
        let at = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let pause = TransactionPause::default();
        let running = pause.admit(at(0));
        assert!(pause.begin(at(10)));
        drop(running);
        assert!(!pause.begin(at(10)));
        assert!(pause.admit(at(9)).is_none());
        assert!(pause.admit(at(10)).is_some(), "the caller has failed");
        pause.end();
        assert!(pause.admit(at(1)).is_some());
    }
}
