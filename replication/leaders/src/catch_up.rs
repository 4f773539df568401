//! Measures how fast the followers that are behind copy a log, for the disk queue's backlogs.
//!
//! A leader knows its followers' progress exactly only in entries, so their bytes are estimated.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId};

/// A member of the ISR on a saturated disk may not have caught up for this long without being behind.
const LAG_NORMAL: Duration = Duration::from_secs(3);

/// A follower that lacks entries.
#[derive(Clone, Copy, Debug)]
pub struct Lagging {
    pub node: NodeId,
    /// The index of the last entry that the follower has.
    pub matched: u64,
    /// When the follower last had the whole log, if it is in the ISR.
    pub in_sync_at: Option<MonoTime>,
}

/// Where the leader's log ends.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    pub index: u64,
    /// The running total of its appended bytes.
    pub appended_bytes: u64,
}

/// How a follower's backlog has changed between two checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    pub node: NodeId,
    pub appended_bytes: u64,
    appended: u64,
    copied: u64,
    /// The entries that it lacks now.
    left: u64,
}

impl Change {
    /// Takes the bytes that the follower lacks by the log's average record. The latest entries may be much
    /// larger than that average suggests, and too low a result would hide that a limit on producers helps.
    #[must_use]
    pub fn copied_bytes(self, estimated_lag: u64) -> u64 {
        let average = estimated_lag / self.left.max(1);
        let latest = self.appended_bytes.checked_div(self.appended).unwrap_or(0);
        self.copied.saturating_mul(average.max(latest))
    }
}

/// The followers that were behind at the last check, each with its index and the leader's log end.
#[derive(Debug, Default)]
pub struct CatchUp(BTreeMap<NodeId, (u64, LogEnd)>);

impl CatchUp {
    /// Returns the changes of the followers that are behind, and were so at the last check.
    pub fn check(
        &mut self,
        lagging: impl Iterator<Item = Lagging>,
        end: LogEnd,
        now: MonoTime,
    ) -> Vec<Change> {
        let earlier = std::mem::take(&mut self.0);
        let behind =
            lagging.filter(|one| one.in_sync_at.is_none_or(|at| now.since(at) > LAG_NORMAL));
        let changes = behind.filter_map(|Lagging { node, matched, .. }| {
            self.0.insert(node, (matched, end));
            let (matched_before, end_before) = earlier.get(&node)?;
            Some(Change {
                node,
                appended_bytes: end.appended_bytes.saturating_sub(end_before.appended_bytes),
                appended: end.index.saturating_sub(end_before.index),
                copied: matched.saturating_sub(*matched_before),
                left: end.index.saturating_sub(matched),
            })
        });
        changes.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_follower_outside_the_isr_or_seconds_behind_has_a_backlog() {
        let at = |second| MonoTime::from_start(Duration::from_secs(second));
        let mut catch_up = CatchUp::default();
        let mut check = |matched, index, in_sync_at, second| {
            let follower = Lagging { node: NodeId(2), matched, in_sync_at };
            let end = LogEnd { index, appended_bytes: 100 * index };
            let change = catch_up.check([follower].into_iter(), end, at(second)).pop()?;
            Some((change.copied_bytes(1_000), change.appended_bytes))
        };
        assert_eq!([1, 2].map(|second| check(second, 9, Some(at(0)), second)), [None; 2]);
        assert_eq!(check(3, 20, Some(at(0)), 4), None, "the first check has nothing to compare");
        assert_eq!(check(7, 30, Some(at(0)), 5), Some((400, 1_000)), "by the latest entries");
        assert_eq!(check(27, 31, None, 6), Some((5_000, 100)), "by the average");
    }
}
