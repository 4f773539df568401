//! Detects a follower that holds up its leader although its broker is alive.
//!
//! Its disk may hang, or its replica may have stopped. A majority would commit without it. With a witness the
//! leader has to notice, and an idle follower never leaves the ISR by its lag.

use std::time::Duration;

use ottla_protocol::model::MonoTime;

/// Longer than a sync on a saturated disk usually takes, and short enough for writes to resume within 5 s.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Under load a follower always lacks the last entries, which is no reason to watch it.
const WATCH_AFTER: Duration = Duration::from_millis(400);

/// Whether a follower makes progress, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FollowerPace {
    Advancing,
    /// It has not advanced for a moment.
    Late,
    /// It has just reached the timeout.
    Stalling,
    Stalled,
}

/// How long the leader has been waiting for one follower.
#[derive(Debug, Default)]
pub struct StallTimer {
    /// The follower's last index, and since when the leader has waited for it there.
    waiting: Option<(Option<u64>, MonoTime)>,
    has_expired: bool,
}

impl StallTimer {
    /// `is_awaited`: the follower lacks entries that are durable on the leader, or owes it a response.
    /// `is_leader_stuck`: the leader waits for its own disk, and may not have seen the follower's progress.
    pub fn check(
        &mut self,
        matched: Option<u64>,
        is_awaited: bool,
        is_leader_stuck: bool,
        now: MonoTime,
    ) -> FollowerPace {
        if !is_awaited || self.waiting.is_none_or(|(at, _)| at != matched) {
            *self = Self { waiting: is_awaited.then_some((matched, now)), has_expired: false };
        }
        match self.waiting.map_or(Duration::ZERO, |(_, since)| now.since(since)) {
            waited if waited < WATCH_AFTER => FollowerPace::Advancing,
            waited if waited < STALL_TIMEOUT || (is_leader_stuck && !self.has_expired) => {
                FollowerPace::Late
            }
            _ if std::mem::replace(&mut self.has_expired, true) => FollowerPace::Stalled,
            _ => FollowerPace::Stalling,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FollowerPace::{Advancing, Late, Stalled, Stalling};
    use super::*;

    #[test]
    fn only_a_follower_that_is_awaited_and_does_not_advance_is_stalled() {
        let mut timer = StallTimer::default();
        for (seconds, matched, is_awaited, expected) in [
            (0, 5, false, Advancing),
            (60, 5, true, Advancing),
            (62, 5, true, Late),
            (63, 6, true, Advancing),
            (66, 6, true, Stalling),
            (67, 6, true, Stalled),
            (68, 6, false, Advancing),
        ] {
            let now = MonoTime::from_start(Duration::from_secs(seconds));
            assert_eq!(
                timer.check(Some(matched), is_awaited, false, now),
                expected,
                "at {seconds} s"
            );
        }
    }

    #[test]
    fn a_leader_whose_own_disk_is_stuck_neither_blames_nor_forgives_a_follower() {
        let mut timer = StallTimer::default();
        let checks = [(0, true), (9, true), (10, false), (11, true)].map(|(seconds, is_stuck)| {
            timer.check(Some(5), true, is_stuck, MonoTime::from_start(Duration::from_secs(seconds)))
        });
        assert_eq!(checks, [Advancing, Late, Stalling, Stalled]);
    }
}
