//! Decides which followers of one leader are in sync.
//!
//! Implements the rules for staying in the ISR and for entering it. It does not decide commits; a majority
//! does.
//!
//! Invariant: a follower that is not in the ISR, or whose broker was suspected or restarted, enters it only
//! after it has responded again and has every record that was committed at a moment after that.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId, Offset};

/// How long a follower has to reach a high watermark before it gets a newer one to reach. Commits do not wait
/// for the slowest follower, so under load it may never have the current one.
const TARGET_MAX_AGE: Duration = Duration::from_millis(450);

/// A log end that the leader had at some time, and that a follower has yet to reach.
#[derive(Clone, Copy, Debug)]
pub struct RecentLogEnd {
    pub end: Offset,
    pub at: MonoTime,
}

impl RecentLogEnd {
    /// Returns its time if the follower has reached it soon enough. Once it is reached or too old, `current`
    /// replaces it. On a saturated disk, appends queue for seconds.
    pub fn advance(
        &mut self,
        matched: Offset,
        current: Self,
        lag_max: Duration,
    ) -> Option<MonoTime> {
        let (is_recent, at) = (current.at.since(self.at) <= lag_max, self.at);
        let is_reached = matched >= self.end;
        if is_reached || !is_recent {
            *self = current;
        }
        (is_reached && is_recent).then_some(at)
    }
}

/// The leader's view of a follower.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    pub node: NodeId,
    /// The follower is in the latest ISR of this leader or of the previous one.
    pub was_in_sync: bool,
    /// All records below this offset are durable on the follower.
    pub matched: Offset,
    /// When the follower last had the leader's whole log, or else when this leader was elected.
    pub caught_up: MonoTime,
    /// The send time of the last request that the follower responded to.
    pub last_acked: Option<MonoTime>,
}

/// Tracks ISR membership during one leader epoch.
#[derive(Debug, Default)]
pub struct IsrTracker {
    /// When contact was lost with each follower that has not entered the ISR since.
    lost: BTreeMap<NodeId, MonoTime>,
    /// The high watermark that each joining follower has to reach, and when it was set.
    targets: BTreeMap<NodeId, (Offset, MonoTime)>,
}

impl IsrTracker {
    /// The broker `node` is suspected or has restarted.
    pub fn on_peer_lost(&mut self, node: NodeId, now: MonoTime) {
        self.lost.insert(node, now);
        self.targets.remove(&node);
    }

    /// Whether contact with `node` was lost, and it has not entered the ISR since.
    #[must_use]
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.lost.contains_key(&node)
    }

    /// Whether the follower has not responded since contact with its broker was lost.
    fn is_silent(&self, follower: &Follower) -> bool {
        follower.last_acked <= self.lost.get(&follower.node).copied()
    }

    /// Returns whether the follower is in sync now. `lag_max` is `replica.lag.time.max.ms`.
    pub fn update(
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
        if self.is_silent(&follower) {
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

    /// Evaluates a follower that was in sync and caught up at time 0.
    fn update(
        tracker: &mut IsrTracker,
        (matched, high): (i64, i64),
        last_acked: u64,
        now: u64,
    ) -> bool {
        let (matched, last_acked) = (Offset(matched), Some(at(last_acked)));
        let follower =
            Follower { node: NODE, was_in_sync: true, matched, caught_up: at(0), last_acked };
        tracker.update(follower, Offset(high), Duration::from_secs(15), at(now))
    }

    #[test]
    fn a_follower_keeps_catching_up_only_if_its_lag_is_a_few_seconds() {
        let last_caught_up = |lag: i64| {
            let end_at = |time: i64| RecentLogEnd { end: Offset(time), at: at(time as u64) };
            let mut recent = end_at(0);
            (1..=60)
                .filter_map(|time| {
                    recent.advance(Offset(time - lag), end_at(time), Duration::from_secs(8))
                })
                .max()
        };
        assert_eq!([1, 4, 17].map(last_caught_up), [Some(at(59)), Some(at(56)), None]);
    }

    #[test]
    fn a_member_may_lag_for_the_configured_time() {
        let tracker = &mut IsrTracker::default();
        assert!(update(tracker, (1, 59), 30, 30));
        assert!(!update(tracker, (1, 59), 31, 31));
    }

    #[test]
    fn a_returning_follower_needs_all_committed_records() {
        let tracker = &mut IsrTracker::default();
        tracker.on_peer_lost(NODE, at(1));
        assert!(!update(tracker, (1, 1), 0, 2), "it has not answered since");
        assert!(!update(tracker, (1, 59), 3, 3));
        assert!(!update(tracker, (58, 70), 4, 4));
        assert!(!update(tracker, (69, 80), 5, 5), "more than half a second behind");
        assert!(!update(tracker, (80, 90), 9, 9), "that target is too old to count");
        assert!(update(tracker, (99, 100), 10, 10), "it keeps up with a steady load");
    }
}
