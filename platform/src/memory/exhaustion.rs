//! Decides from periodic samples which pools are short of memory.
//!
//! The grace periods of [`crate::failures`] decide when a shortage has lasted long enough to report.

use std::time::Duration;

use ottla_memory::PoolUsage;
use ottla_protocol::model::MonoTime;

use super::budget::{MemoryBudget, POOLS, PoolSpec, Purpose, Share};
use crate::failures::{RoundFailures, Subject};

/// One step of background work may hold its memory for minutes.
const BACKGROUND_STALL: Duration = Duration::from_secs(10 * 60);

/// The pools that are short of memory in one sample.
#[derive(Debug, Default)]
pub struct Shortages {
    /// New producers or groups are refused.
    pub state: RoundFailures,
    pub others: RoundFailures,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    usage: PoolUsage,
    granted_waits: u64,
    /// Since when there are waiters, and none of them was served.
    stalled_since: Option<MonoTime>,
}

/// The previous sample of each pool.
#[derive(Debug, Default)]
pub struct ShortageDetector([Sample; POOLS.len()]);

impl ShortageDetector {
    pub fn sample(&mut self, budget: &MemoryBudget, now: MonoTime) -> Shortages {
        let mut found = Shortages::default();
        for ((spec, pool), last) in budget.pools().zip(&mut self.0) {
            let (usage, granted_waits) = (pool.usage(), pool.granted_waits());
            let since = last.stalled_since.filter(|_| granted_waits == last.granted_waits);
            let stalled_since = (usage.waiters > 0).then(|| since.unwrap_or(now));
            let has_new_shortages = usage.shortages > last.usage.shortages;
            *last = Sample { usage, granted_waits, stalled_since };
            let (list, is_short) = match (spec.purpose, spec.share) {
                // A cache is meant to be full.
                (Purpose::TailCache | Purpose::Sessions, _) => continue,
                (Purpose::Replicas, _) => (&mut found.others, usage.used > budget.replicas_max()),
                (_, Share::State) => (&mut found.state, pool.is_nearly_full() || has_new_shortages),
                (_, Share::Background) => {
                    let is_long = |since| now.since(since) >= BACKGROUND_STALL;
                    (&mut found.others, stalled_since.is_some_and(is_long))
                }
                _ => (&mut found.others, usage.waiters > 0 || has_new_shortages),
            };
            if is_short {
                list.push(describe(spec, usage));
            }
        }
        found
    }
}

fn describe(spec: &PoolSpec, usage: PoolUsage) -> (Subject, String) {
    let [used, capacity] =
        [usage.used, usage.capacity].map(|bytes| bytes as f64 / f64::from(1 << 20));
    let mut cause = format!("{used:.1} of {capacity:.1} MiB are in use");
    if usage.waiters > 0 {
        cause += &format!(", with {} waiting", usage.waiters);
    }
    (Subject::Other(format!("pool {} of the {} share", spec.name, spec.share.name())), cause)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn counter(budget: &MemoryBudget) -> impl FnMut(u64) -> (usize, usize) {
        let mut detector = ShortageDetector::default();
        move |minute| {
            let now = MonoTime::from_start(Duration::from_secs(60 * minute));
            let found = detector.sample(budget, now);
            (found.state.len(), found.others.len())
        }
    }

    #[test]
    fn a_full_pool_is_short_until_it_has_room_unless_it_is_a_cache() {
        let budget = MemoryBudget::default();
        let mut count = counter(&budget);
        for (purpose, expected) in [
            (Purpose::TailCache, (0, 0)),
            (Purpose::Producers, (1, 0)),
            (Purpose::Coordinators, (1, 0)),
            (Purpose::Replicas, (0, 1)),
            (Purpose::Requests, (0, 1)),
        ] {
            let pool = budget.pool(purpose);
            let all = pool.charge(pool.capacity() + 1);
            assert!(pool.try_reserve(1).is_none());
            assert_eq!(count(0), expected, "{purpose:?}");
            drop(all);
            assert_eq!(count(0), (0, 0), "{purpose:?}");
        }
    }

    #[test]
    fn background_work_is_short_only_while_its_queue_does_not_move() {
        let budget = MemoryBudget::default();
        let (mut count, pool) = (counter(&budget), budget.pool(Purpose::Uploads));
        let mut all = pool.charge(pool.capacity());
        let mut queue = [1; 5].map(|bytes| pool.reserve(bytes));
        assert!(queue.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        for minute in [0, 20, 40] {
            drop(all.split(1));
            assert_eq!(count(minute), (0, 0));
        }
        assert_eq!([count(49), count(50)], [(0, 0), (0, 1)]);
        drop(all.split(1));
        assert_eq!(count(51), (0, 0));
    }
}
