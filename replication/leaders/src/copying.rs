//! Tells whether a follower that is behind makes progress, so that compaction should wait for it.
//!
//! A response proves nothing: a follower with a full disk responds, and refuses every entry and snapshot.
//! Only a position that the follower has confirmed counts. A snapshot is confirmed at its end, so the first
//! one after such an advance counts while it is sent, and its repetitions do not.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Offset};

/// Exists while a snapshot is sent.
#[derive(Debug, Default)]
pub struct RunningTransfer(Arc<()>);

/// What a leader has seen of one follower's copy.
#[derive(Debug, Default)]
pub struct CopyProgress {
    matched_index: Option<u64>,
    /// The most that it has kept for a snapshot since its matched index changed.
    staged_end: Offset,
    advanced_at: Option<MonoTime>,
    transfers_since_advance: u32,
    transfer: Weak<()>,
}

impl CopyProgress {
    /// The follower has the entries up to `index`.
    pub fn on_matched(&mut self, index: Option<u64>, now: MonoTime) {
        if index > self.matched_index {
            self.staged_end = Offset::ZERO;
            self.advance(now);
        }
        self.matched_index = index;
    }

    /// A snapshot begins. The follower has its batches up to `kept` already.
    pub fn begin_transfer(&mut self, kept: Option<Offset>, now: MonoTime) -> RunningTransfer {
        if let Some(end) = kept.filter(|end| *end > self.staged_end) {
            self.staged_end = end;
            self.advance(now);
        }
        self.transfers_since_advance = self.transfers_since_advance.saturating_add(1);
        let running = RunningTransfer::default();
        self.transfer = Arc::downgrade(&running.0);
        running
    }

    fn advance(&mut self, now: MonoTime) {
        self.advanced_at = Some(now);
        self.transfers_since_advance = 0;
    }

    #[must_use]
    pub fn is_sending(&self) -> bool {
        self.transfer.strong_count() > 0
    }

    #[must_use]
    pub fn is_copying(&self, lag_max: Duration, now: MonoTime) -> bool {
        let is_first_transfer = self.is_sending() && self.transfers_since_advance <= 1;
        is_first_transfer || self.advanced_at.is_some_and(|at| now.since(at) <= lag_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG_MAX: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn a_follower_copies_only_while_its_position_advances() {
        let mut progress = CopyProgress::default();
        assert!(!progress.is_copying(LAG_MAX, at(0)));
        progress.on_matched(Some(5), at(0));
        progress.on_matched(Some(5), at(29));
        assert!(progress.is_copying(LAG_MAX, at(30)));
        assert!(!progress.is_copying(LAG_MAX, at(31)));
        progress.on_matched(Some(6), at(40));
        assert!(progress.is_copying(LAG_MAX, at(41)));
    }

    #[test]
    fn a_long_snapshot_counts_and_one_that_is_refused_again_and_again_does_not() {
        let mut progress = CopyProgress::default();
        let first = progress.begin_transfer(Some(Offset(7)), at(0));
        assert!(progress.is_copying(LAG_MAX, at(500)));
        drop(first);
        assert!(!progress.is_copying(LAG_MAX, at(500)));
        let _repeated = progress.begin_transfer(Some(Offset(7)), at(500));
        assert!(!progress.is_copying(LAG_MAX, at(501)));
        let _resumed = progress.begin_transfer(Some(Offset(8)), at(600));
        assert!(progress.is_copying(LAG_MAX, at(900)));
    }
}
