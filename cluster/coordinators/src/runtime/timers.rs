//! One timer task for the deadlines of all shards.
//!
//! It stores only each shard's earliest deadline, not the work that is due. A deadline may be too early
//! because a heartbeat has extended it since; the tick then does nothing and arms the next one. So heartbeats
//! cause no timer updates.

use std::collections::BTreeMap;

use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{MonoTime, Now};
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_shard: Mutex<BTreeMap<i32, MonoTime>>,
    earlier: Notify,
}

impl Deadlines {
    /// Schedules a tick at `at`, unless an earlier one is scheduled.
    pub(super) fn arm(&self, index: i32, at: MonoTime) {
        let mut by_shard = self.by_shard.lock();
        if by_shard.get(&index).is_some_and(|armed| *armed <= at) {
            return;
        }
        let first = by_shard.values().min().is_none_or(|first| at < *first);
        by_shard.insert(index, at);
        drop(by_shard);
        if first {
            self.earlier.notify_one();
        }
    }

    fn next(&self) -> Option<MonoTime> {
        self.by_shard.lock().values().min().copied()
    }

    pub(super) fn take_due(&self, now: MonoTime) -> Vec<i32> {
        let mut by_shard = self.by_shard.lock();
        let due: Vec<i32> =
            by_shard.iter().filter(|(_, at)| **at <= now).map(|(index, _)| *index).collect();
        for index in &due {
            by_shard.remove(index);
        }
        due
    }
}

/// Calls `tick` for each shard that is due, until the broker stops.
pub(super) async fn run(
    deadlines: &Deadlines,
    clock: &Clock,
    mut stopping: StopSignal,
    tick: impl Fn(i32, Now),
) {
    loop {
        let sleep = async {
            match deadlines.next() {
                Some(at) => clock.sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            () = deadlines.earlier.notified() => {}
            () = sleep => {}
        }
        let now = clock.now();
        for index in deadlines.take_due(now.mono) {
            tick(index, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_shard_keeps_its_earliest_deadline() {
        let at = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let deadlines = Deadlines::default();
        deadlines.arm(1, at(5));
        deadlines.arm(1, at(9));
        deadlines.arm(2, at(7));
        assert_eq!(deadlines.next(), Some(at(5)));
        assert_eq!(deadlines.take_due(at(7)), [1, 2]);
        assert_eq!(deadlines.next(), None);
        deadlines.arm(1, at(9));
        assert_eq!(deadlines.next(), Some(at(9)));
    }
}
