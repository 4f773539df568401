//! Decides how far a leader purges a compacted topic's entries, so that the cleaner may rewrite their
//! segments.
//!
//! A follower that lacks purged entries must copy the whole partition. So the purge waits for a follower
//! until it lacks more bytes than it has. Waiting is always safe: it only delays compaction.

use std::sync::Arc;

use ottla_protocol::model::Offset;

use super::Group;
use crate::partition::group::{ClosedSegments, PurgeUrgency};

/// What the decision knows of a follower.
#[derive(Clone, Copy, Debug)]
struct Follower {
    matched: Offset,
    /// It had the whole log within `replica.lag.time.max.ms`.
    keeps_up: bool,
}

impl Group {
    pub(super) fn purge_closed(self: &Arc<Self>, closed: &ClosedSegments, urgency: PurgeUrgency) {
        let now = self.log.now().mono;
        let followers = self.followers().into_iter().map(|follower| Follower {
            matched: follower.matched,
            keeps_up: follower.caught_up.is_some_and(|at| now.since(at) <= self.lag_max),
        });
        let limits = followers.map(|follower| purge_limit(closed, follower, urgency));
        let limit = limits.fold(closed.end, Offset::min);
        if limit > closed.purged {
            self.purge_below(limit);
        }
    }
}

/// The start of the first segment that must stay for this follower.
fn purge_limit(closed: &ClosedSegments, follower: Follower, urgency: PurgeUrgency) -> Offset {
    // A snapshot brings a follower to the purge point. One that has not answered this leader probably has
    // what the previous leader wrote.
    let position = follower.matched.max(closed.purged).max(closed.epoch_start);
    let bytes = |is_lacking: bool| -> u64 {
        let chosen = closed.sizes.iter().filter(|(base, _)| (*base >= position) == is_lacking);
        chosen.map(|(_, bytes)| bytes).sum()
    };
    let is_worth_waiting = urgency == PurgeUrgency::Normal && bytes(true) < bytes(false);
    if follower.matched >= closed.end || !(follower.keeps_up || is_worth_waiting) {
        return closed.end;
    }
    let bases = closed.sizes.iter().map(|(base, _)| *base);
    bases.rev().find(|base| *base <= follower.matched).unwrap_or(closed.purged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use PurgeUrgency::{Normal, Urgent};

    /// Ten segments of ten records each.
    fn limit(purged: i64, epoch_start: i64, follower: (i64, bool), urgency: PurgeUrgency) -> i64 {
        let closed = ClosedSegments {
            sizes: (0..10).map(|number| (Offset(number * 10), 1_000)).collect(),
            end: Offset(100),
            purged: Offset(purged),
            epoch_start: Offset(epoch_start),
        };
        let follower = Follower { matched: Offset(follower.0), keeps_up: follower.1 };
        purge_limit(&closed, follower, urgency).max(closed.purged).get()
    }

    #[test]
    fn the_purge_waits_until_a_follower_lacks_as_much_as_it_has() {
        assert_eq!(limit(20, 0, (100, false), Normal), 100);
        assert_eq!(limit(20, 0, (55, false), Normal), 50, "whole segments");
        assert_eq!(limit(20, 0, (50, false), Normal), 100);
    }

    #[test]
    fn only_a_follower_that_keeps_up_delays_an_urgent_purge() {
        assert_eq!(limit(20, 0, (95, false), Urgent), 100);
        assert_eq!(limit(20, 0, (25, true), Urgent), 20);
    }

    #[test]
    fn a_follower_that_has_not_answered_keeps_the_purge_point() {
        assert_eq!(limit(60, 0, (0, false), Normal), 60, "it may be receiving a snapshot");
        assert_eq!(limit(10, 75, (0, false), Normal), 10, "it was down at the election");
        assert_eq!(limit(10, 35, (0, false), Normal), 100);
    }
}
