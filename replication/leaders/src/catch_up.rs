//! Measures how fast the followers that are behind copy a log, for the disk queue's backlogs.
//!
//! A leader knows its followers' progress exactly only in entries, so the caller converts those to bytes.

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

/// How a follower's backlog has changed between two checks, in entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    pub node: NodeId,
    pub copied: u64,
    pub appended: u64,
    /// What it lacks now.
    pub left: u64,
}

/// The followers that were behind at the last check, each with its index and the leader's.
#[derive(Debug, Default)]
pub struct CatchUp(BTreeMap<NodeId, (u64, u64)>);

impl CatchUp {
    /// Returns the changes of the followers that are behind, and were so at the last check.
    pub fn check(
        &mut self,
        lagging: impl Iterator<Item = Lagging>,
        last_index: u64,
        now: MonoTime,
    ) -> Vec<Change> {
        let earlier = std::mem::take(&mut self.0);
        let behind =
            lagging.filter(|one| one.in_sync_at.is_none_or(|at| now.since(at) > LAG_NORMAL));
        let changes = behind.filter_map(|Lagging { node, matched, .. }| {
            self.0.insert(node, (matched, last_index));
            let (matched_before, last_before) = earlier.get(&node)?;
            Some(Change {
                node,
                copied: matched.saturating_sub(*matched_before),
                appended: last_index.saturating_sub(*last_before),
                left: last_index.saturating_sub(matched),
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
        let mut check = |matched, last_index, in_sync_at, second| {
            let follower = Lagging { node: NodeId(2), matched, in_sync_at };
            let changes = catch_up.check([follower].into_iter(), last_index, at(second));
            changes.first().map(|change| (change.copied, change.appended, change.left))
        };
        assert_eq!([1, 2].map(|second| check(second, 9, Some(at(0)), second)), [None; 2]);
        assert_eq!(check(3, 20, Some(at(0)), 4), None, "the first check has nothing to compare");
        assert_eq!(check(7, 30, Some(at(0)), 5), Some((4, 10, 23)));
        assert_eq!(check(27, 31, None, 6), Some((20, 1, 4)));
    }
}
