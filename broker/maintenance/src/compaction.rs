//! Runs log compaction.
//!
//! Each thread cleans one log after another, with its share of memory and I/O rate, and aborts at shutdown.
//! It does not decide which records are kept.

use std::ops::ControlFlow;
use std::time::Duration;

use ottla_platform::failures::RoundFailures;
use ottla_platform::memory::{Pool, Purpose};
use ottla_protocol::model::{MonoTime, Now, TopicPartition};
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{CleanThrottle, OffsetMapOptions};

use crate::Maintenance;

/// About 10,000 keys. Each full map costs a pass over the log.
const MAP_BYTES_MIN: usize = 256 << 10;

/// Serves operators' requests. Once the backoff is over, it also cleans log after log until none is due.
pub(super) fn run(context: &Maintenance, is_backoff_over: bool) {
    let settings = |name: &TopicPartition| settings_of(context, name);
    clean(context, |memory, budget| {
        context.replicas.compact_requested(settings, memory, context.clock.now(), budget);
        is_backoff_over
            && context.replicas.compact_one(settings, memory, context.clock.now(), budget)
    });
}

/// The logs of compacted topics that the cleaner skips after an error.
pub(super) fn failures(context: &Maintenance) -> RoundFailures {
    let mut failed = context.replicas.compaction_failures();
    failed.retain(|(subject, _)| {
        let topic = subject.topic().and_then(|name| context.topics.by_name(name));
        topic.is_some_and(|topic| topic.config.cleanup_policy.compact)
    });
    failed
}

/// Cleans the selected logs as if the time were `then`, ignoring the minimum dirty ratio and tables.
pub(super) fn run_for(
    context: &Maintenance,
    then: Now,
    is_selected: impl Fn(&TopicPartition) -> bool,
) {
    let settings = |name: &TopicPartition| {
        let settings = is_selected(name).then(|| settings_of(context, name)).flatten()?;
        Some(CompactionSettings { dirty_ratio_min: 0.0, table_offset: None, ..settings })
    };
    clean(context, |memory, budget| context.replicas.compact_one(settings, memory, then, budget));
}

pub(super) fn threads(context: &Maintenance) -> usize {
    context.config.get().broker.node.parallelism.cleaner_threads(context.host.cores())
}

/// Repeats `step` while it returns true.
fn clean(context: &Maintenance, step: impl Fn(OffsetMapOptions, &mut dyn CleanThrottle) -> bool) {
    let pool = context.replicas.memory().pool(Purpose::Compaction);
    let seeds = [context.random.next_u64(), context.random.next_u64()];
    let clock = || context.clock.now().mono;
    // A cleaning may take hours, and the operator may raise the rate meanwhile.
    let share = || {
        let total = context.config.get().broker.log.cleaner.io_bytes_per_second_max;
        total / context.replicas.running_cleanings().max(1) as f64
    };
    let mut rate = Throttler::new(share(), clock());
    loop {
        let mut budget = |bytes: u64| {
            rate.spend(bytes, clock, |wait| {
                if context.stopping.is_triggered() {
                    return ControlFlow::Break(());
                }
                std::thread::sleep(wait);
                ControlFlow::Continue(share())
            })
        };
        let configured = context.config.get().broker.log.cleaner.dedupe_buffer;
        let bytes = map_bytes(pool, configured.map(|size| size.to_usize()), threads(context));
        if !step(OffsetMapOptions { bytes, seeds }, &mut budget) {
            return;
        }
    }
}

/// The threads have equal parts of what the pool can get now, so none waits. `configured` may have changed
/// since the start.
fn map_bytes(pool: &Pool, configured: Option<usize>, threads: usize) -> usize {
    MAP_BYTES_MIN.max(configured.unwrap_or_else(|| pool.capacity()) / threads)
}

fn settings_of(context: &Maintenance, name: &TopicPartition) -> Option<CompactionSettings> {
    let topic = context.topics.by_name(&name.topic)?;
    let config = &topic.config;
    config.cleanup_policy.compact.then(|| CompactionSettings {
        dirty_ratio_min: config.min_cleanable_dirty_ratio,
        lag_min: config.min_compaction_lag,
        lag_max: config.max_compaction_lag,
        delete_retention: config.delete_retention,
        table_offset: context.tables.compaction_limit(topic.id, name.partition),
    })
}

/// Keeps reading and writing below a rate.
struct Throttler {
    bytes_per_second: f64,
    started: MonoTime,
    spent: f64,
}

impl Throttler {
    fn new(bytes_per_second: f64, now: MonoTime) -> Self {
        Self { bytes_per_second, started: now, spent: 0.0 }
    }

    /// Waits until the bytes spent so far fit the rate. `pause` sleeps and returns the current rate, or
    /// breaks to abort the wait.
    fn spend(
        &mut self,
        bytes: u64,
        now: impl Fn() -> MonoTime,
        mut pause: impl FnMut(Duration) -> ControlFlow<(), f64>,
    ) -> ControlFlow<()> {
        /// The longest pause, so that a shutdown is noticed.
        const PAUSE_MAX: Duration = Duration::from_secs(1);
        #[allow(clippy::cast_precision_loss, reason = "a rate needs no more than 53 bits")]
        let bytes = bytes as f64;
        self.spent += bytes;
        loop {
            let due = Duration::try_from_secs_f64(self.spent / self.bytes_per_second);
            let left = due.unwrap_or(Duration::MAX).saturating_sub(now().since(self.started));
            let rate = pause(left.min(PAUSE_MAX))?;
            let is_new = rate.to_bits() != self.bytes_per_second.to_bits();
            if is_new {
                *self = Self::new(rate, now());
            }
            if is_new || left <= PAUSE_MAX {
                return ControlFlow::Continue(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Spends one MiB at a time. Returns how long each took, and the longest pause.
    fn spend(rates: &[f64]) -> (Vec<u64>, Duration) {
        let (time, longest) = (Cell::new(Duration::ZERO), Cell::new(Duration::ZERO));
        let now = || MonoTime::from_start(time.get());
        let mut rate = Throttler::new(rates[0], now());
        let seconds = rates.iter().map(|wanted| {
            let begin = time.get();
            let pause = |wait: Duration| {
                time.set(time.get() + wait);
                longest.set(wait.max(longest.get()));
                ControlFlow::Continue(*wanted)
            };
            assert!(rate.spend(1 << 20, now, pause).is_continue());
            (time.get() - begin).as_secs()
        });
        (seconds.collect(), longest.get())
    }

    #[test]
    fn a_rate_below_the_read_size_is_enforced() {
        const MIB: f64 = 1_048_576.0;
        assert_eq!(spend(&[f64::MAX; 3]), (vec![0; 3], Duration::ZERO));
        assert_eq!(spend(&[MIB / 64.0; 3]), (vec![64; 3], Duration::from_secs(1)));
        let faster = [MIB / 64.0, MIB / 4.0, MIB / 4.0];
        assert_eq!(spend(&faster), (vec![64, 1, 4], Duration::from_secs(1)), "after a pause");
    }

    #[test]
    fn shutdown_interrupts_the_throttle() {
        let mut rate = Throttler::new(1.0, MonoTime::default());
        let mut pauses = 0;
        let stopped = rate.spend(1 << 20, MonoTime::default, |_| {
            pauses += 1;
            if pauses == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(1.0) }
        });
        assert_eq!((stopped, pauses), (ControlFlow::Break(()), 3));
    }

    #[test]
    fn threads_divide_the_pool_unless_the_size_is_configured() {
        let pool = Pool::new(8 << 20);
        assert_eq!(map_bytes(&pool, None, 2), 4 << 20);
        assert_eq!(map_bytes(&pool, Some(1 << 30), 2), 1 << 29);
        assert_eq!(map_bytes(&Pool::new(0), None, 2), MAP_BYTES_MIN);
    }
}
