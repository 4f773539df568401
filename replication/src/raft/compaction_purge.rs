//! Decides how far a leader purges a compacted topic's entries, so that the cleaner may rewrite their
//! segments.
//!
//! A follower that lacks purged entries gets a snapshot of what it lacks, unless a tombstone there has
//! expired. So that this cannot repeat for ever, the purge waits for a follower that is copying, until it
//! lacks more bytes than it has. An urgent purge does not wait, but the cleaner keeps the tombstones while
//! such a follower copies. Both are always safe: they only delay compaction.

use std::sync::Arc;

use openraft::type_config::TypeConfigExt as _;
use ottla_leaders::copying::CopyProgress;
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::Offset;

use super::{Group, ReplicaId, TypeConfig};
use crate::partition::group::{ClosedSegments, PurgeUrgency};

/// What the decision knows of a follower.
#[derive(Clone, Copy, Debug)]
struct Follower {
    matched: Offset,
    /// It had the whole log within `replica.lag.time.max.ms`.
    keeps_up: bool,
    /// Its copy advances.
    is_copying: bool,
}

impl Group {
    pub(super) fn purge_closed(self: &Arc<Self>, closed: &ClosedSegments, urgency: PurgeUrgency) {
        let limits = self.follower_states().map(|follower| purge_limit(closed, follower, urgency));
        let limit = limits.fold(closed.end, Offset::min);
        if limit > closed.purged {
            self.purge_below(limit);
        }
    }

    pub(super) fn is_copied_by_a_lagging_follower(&self) -> bool {
        self.follower_states().any(|follower| follower.is_copying && !follower.keeps_up)
    }

    /// The last append was answered, or a snapshot is sent.
    fn is_reachable(&self, replica: ReplicaId) -> bool {
        self.last_acked(replica).is_some_and(|at| TypeConfig::now() - at <= self.lag_max)
            || self.progress.lock().copies.get(&replica).is_some_and(CopyProgress::is_sending)
    }

    fn follower_states(&self) -> impl Iterator<Item = Follower> {
        let now = self.log.now().mono;
        let is_copying = move |replica| {
            // An idle group notices an advance late, perhaps after the follower has stopped.
            if !self.is_reachable(replica) {
                return false;
            }
            let progress = self.progress.lock();
            progress.copies.get(&replica).is_some_and(|copy| copy.is_copying(self.lag_max, now))
                || PlantedBug::ResponseIsProgress.is_active()
        };
        self.followers().into_iter().map(move |follower| Follower {
            matched: follower.matched,
            keeps_up: follower.caught_up.is_some_and(|at| now.since(at) <= self.lag_max),
            is_copying: is_copying(follower.replica),
        })
    }
}

/// The start of the first segment that must stay for this follower.
fn purge_limit(closed: &ClosedSegments, follower: Follower, urgency: PurgeUrgency) -> Offset {
    // A snapshot brings a follower to the purge point.
    let position = follower.matched.max(closed.purged);
    let bytes = |is_lacking: bool| -> u64 {
        let chosen = closed.sizes.iter().filter(|(base, _)| (*base >= position) == is_lacking);
        chosen.map(|(_, bytes)| bytes).sum()
    };
    let is_worth_waiting =
        follower.is_copying && urgency == PurgeUrgency::Normal && bytes(true) < bytes(false);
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

    const KEEPS_UP: Follower = Follower { matched: Offset::ZERO, keeps_up: true, is_copying: true };
    const COPIES: Follower = Follower { keeps_up: false, ..KEEPS_UP };
    const IS_DOWN: Follower = Follower { is_copying: false, ..COPIES };

    /// Ten segments of ten records each.
    fn limit(purged: i64, follower: Follower, matched: i64, urgency: PurgeUrgency) -> i64 {
        let closed = ClosedSegments {
            sizes: (0..10).map(|number| (Offset(number * 10), 1_000)).collect(),
            end: Offset(100),
            purged: Offset(purged),
        };
        purge_limit(&closed, Follower { matched: Offset(matched), ..follower }, urgency)
            .max(closed.purged)
            .get()
    }

    #[test]
    fn the_purge_waits_until_a_copying_follower_lacks_as_much_as_it_has() {
        assert_eq!(limit(20, COPIES, 100, Normal), 100);
        assert_eq!(limit(20, COPIES, 55, Normal), 50, "whole segments");
        assert_eq!(limit(20, COPIES, 50, Normal), 100);
        assert_eq!(limit(60, COPIES, 0, Normal), 60, "it is receiving a snapshot");
    }

    #[test]
    fn only_a_follower_that_keeps_up_delays_an_urgent_purge() {
        assert_eq!(limit(20, COPIES, 95, Urgent), 100);
        assert_eq!(limit(20, KEEPS_UP, 25, Urgent), 20);
    }

    #[test]
    fn a_follower_that_is_down_does_not_delay_compaction() {
        assert_eq!(limit(20, IS_DOWN, 95, Normal), 100);
    }
}
