//! Tells when a leader's log is far ahead of its followers.
//!
//! Producers with `acks=1` then wait for the commit too. Otherwise nothing would slow them down, and their
//! uncommitted records, which a failover loses, would grow without a limit.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_protocol::model::Offset;

use super::Partition;

/// A backlog begins between one and two times this many uncommitted bytes.
const STEP_BYTES: u64 = 4 << 20;

/// Where the log ended when its appended bytes last passed a multiple of [`STEP_BYTES`], and the time before.
#[derive(Debug, Default)]
pub(super) struct BacklogMarks {
    newer: AtomicI64,
    older: AtomicI64,
}

impl BacklogMarks {
    pub(super) fn on_append(&self, bytes_before: u64, bytes_after: u64, log_end: Offset) {
        if bytes_before / STEP_BYTES != bytes_after / STEP_BYTES {
            self.older.store(self.newer.swap(log_end.get(), Ordering::Relaxed), Ordering::Relaxed);
        }
    }

    fn is_backlog(&self, high_watermark: Offset, log_end: Offset) -> bool {
        let older = Offset(self.older.load(Ordering::Relaxed));
        high_watermark < older && older <= log_end
    }
}

impl Partition {
    /// Whether megabytes of a replicated log are uncommitted. Takes no lock.
    #[must_use]
    pub fn has_commit_backlog(&self) -> bool {
        self.backlog.is_backlog(self.high_watermark(), self.log_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_ends_with_a_commit_or_a_truncation() {
        let marks = BacklogMarks::default();
        for end in 1..=8 {
            assert!(!marks.is_backlog(Offset(0), Offset(end - 1)));
            marks.on_append((end as u64 - 1) << 20, (end as u64) << 20, Offset(end));
        }
        assert!(marks.is_backlog(Offset(3), Offset(8)));
        assert!(!marks.is_backlog(Offset(4), Offset(8)) && !marks.is_backlog(Offset(0), Offset(2)));
    }
}
