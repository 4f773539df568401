//! Decides which followers of one leader are in sync.
//!
//! Owns: the rules for staying in the ISR and for entering it. Never: what is committed; a majority decides
//! that.
//!
//! Invariant: a follower that is not in the ISR, or whose broker was suspected or restarted, enters it only
//! after it has answered again and has every record that was committed at a moment after that.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId, Offset};

/// How long a follower has to reach a high watermark before it gets a newer one to reach. Commits do not wait
/// for the slowest follower, so under load it may never have the current one.
const TARGET_MAX_AGE: Duration = Duration::from_millis(450);

/// What a leader knows of a follower.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    pub node: NodeId,
    /// It is in the last ISR, of this leader or of the one before.
    pub was_in_sync: bool,
    /// Everything below is durable there.
    pub matched: Offset,
    /// When it last had the leader's whole log, or else when this leader was elected.
    pub caught_up: MonoTime,
    /// When the last request that it has answered was sent.
    pub answered: Option<MonoTime>,
}

/// The state of those decisions during one leader epoch.
#[derive(Debug, Default)]
pub struct IsrTracker {
    /// When contact was lost with each follower that has not entered the ISR since.
    lost: BTreeMap<NodeId, MonoTime>,
    /// The high watermark that each joining follower has to reach, and when it was set.
    targets: BTreeMap<NodeId, (Offset, MonoTime)>,
}

impl IsrTracker {
    /// The broker `node` is suspected or has restarted.
    pub fn lose(&mut self, node: NodeId, now: MonoTime) {
        self.lost.insert(node, now);
        self.targets.remove(&node);
    }

    /// Whether the follower is in sync now. `lag_max` is `replica.lag.time.max.ms`.
    pub fn judge(
        &mut self,
        follower: Follower,
        high_watermark: Offset,
        lag_max: Duration,
        now: MonoTime,
    ) -> bool {
        let node = follower.node;
        let lost = self.lost.get(&node).copied();
        if follower.was_in_sync && lost.is_none() && now.since(follower.caught_up) <= lag_max {
            return true;
        }
        if follower.answered <= lost {
            return false;
        }
        let (target, set) = *self.targets.entry(node).or_insert((high_watermark, now));
        let age = now.since(set);
        let is_recent = age < TARGET_MAX_AGE * 3 / 2;
        if follower.matched >= if is_recent { target } else { high_watermark } {
            self.lost.remove(&node);
            self.targets.remove(&node);
            return true;
        }
        if age >= TARGET_MAX_AGE {
            self.targets.insert(node, (high_watermark, now));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn at(half_seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(half_seconds * 500))
    }

    /// It was in sync and had everything at time 0.
    fn judge(
        tracker: &mut IsrTracker,
        (matched, high): (i64, i64),
        answered: u64,
        now: u64,
    ) -> bool {
        let (matched, answered) = (Offset(matched), Some(at(answered)));
        let follower =
            Follower { node: NODE, was_in_sync: true, matched, caught_up: at(0), answered };
        tracker.judge(follower, Offset(high), Duration::from_secs(15), at(now))
    }

    #[test]
    fn a_member_may_lag_for_the_configured_time() {
        let tracker = &mut IsrTracker::default();
        assert!(judge(tracker, (1, 59), 30, 30));
        assert!(!judge(tracker, (1, 59), 31, 31));
    }

    #[test]
    fn a_follower_that_was_away_needs_what_is_committed() {
        let tracker = &mut IsrTracker::default();
        tracker.lose(NODE, at(1));
        assert!(!judge(tracker, (1, 1), 0, 2), "it has not answered since");
        assert!(!judge(tracker, (1, 59), 3, 3));
        assert!(!judge(tracker, (58, 70), 4, 4));
        assert!(!judge(tracker, (69, 80), 5, 5), "more than half a second behind");
        assert!(!judge(tracker, (80, 90), 9, 9), "that target is too old to count");
        assert!(judge(tracker, (99, 100), 10, 10), "it keeps up with a steady load");
    }
}
