//! Runs log compaction.
//!
//! Each thread cleans one log after another, with its share of memory and I/O rate, and aborts at shutdown.
//! It does not decide which records are kept.

use std::ops::ControlFlow;
use std::time::Duration;

use ottla_coordinator::metadata::Release;
use ottla_planted_bugs::knobs::Knob;
use ottla_platform::failures::{RoundFailures, Subject};
use ottla_platform::memory::{Pool, Purpose};
use ottla_platform::preemption;
use ottla_protocol::model::{MonoTime, Now, TopicPartition};
use ottla_protocol::token_bucket::TokenBucket;
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{CleanThrottle, OffsetMapOptions};

use crate::Maintenance;

/// About 10,000 keys. Each full map costs a pass over the log.
const MAP_BYTES_MIN: usize = 256 << 10;
/// What Kafka gives its one thread by default.
const MAP_BYTES_MAX: usize = 128 << 20;
/// The longest pause, so that a shutdown or a new rate is noticed. Unused rate is kept for as long.
const PAUSE_MAX: Duration = Duration::from_secs(1);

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

/// The replicas whose batches have contradicted their producer state since this broker started.
pub(super) fn contradicted_replicas(context: &Maintenance) -> RoundFailures {
    let mut found = Vec::new();
    for partition in context.replicas.all() {
        if let Ok(Some(offset)) = partition.try_inspect(|log, _| log.contradicted_transaction()) {
            let cause = format!(
                "it took the transaction at offset {offset} for committed, and may have lost records"
            );
            found.push((Subject::partition(partition.name()), cause));
        }
    }
    found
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
    let mut bucket = TokenBucket::empty(clock());
    loop {
        let mut budget = |bytes: u64| {
            throttle(&mut bucket, bytes, share, clock, |wait| {
                if context.stopping.is_triggered() {
                    return ControlFlow::Break(());
                }
                preemption::sleep(wait);
                ControlFlow::Continue(())
            })
        };
        let configured = context.config.get().broker.log.cleaner.dedupe_buffer;
        let bytes = map_bytes(pool, configured.map(|size| size.to_usize()), threads(context));
        let bytes = Knob::CleanerMapBytes.limit(bytes);
        if !step(OffsetMapOptions { bytes, seeds }, &mut budget) {
            return;
        }
    }
}

/// The threads have equal parts of what the pool can get now, so none waits. `configured` may have changed
/// since the start.
fn map_bytes(pool: &Pool, configured: Option<usize>, threads: usize) -> usize {
    let part = || MAP_BYTES_MAX.min(pool.capacity() / threads);
    MAP_BYTES_MIN.max(configured.map_or_else(part, |bytes| bytes / threads))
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
        tracks_deletions: context.metadata.image().finalized_release() >= Release::V0_5,
    })
}

/// Waits until `bytes` more fit the rate. `pause` sleeps, or breaks to abort the wait.
fn throttle(
    bucket: &mut TokenBucket,
    bytes: u64,
    rate: impl Fn() -> f64,
    now: impl Fn() -> MonoTime,
    mut pause: impl FnMut(Duration) -> ControlFlow<()>,
) -> ControlFlow<()> {
    bucket.charge(bytes as f64);
    loop {
        let left = bucket.delay(Some(rate()), PAUSE_MAX, now());
        pause(left.min(PAUSE_MAX))?;
        if left <= PAUSE_MAX {
            return ControlFlow::Continue(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Spends one MiB thrice, at each second's rate. Returns how long each took, and the longest pause.
    fn spend(rate_at: impl Fn(u64) -> f64) -> (Vec<u64>, Duration) {
        let (time, longest) = (Cell::new(Duration::ZERO), Cell::new(Duration::ZERO));
        let now = || MonoTime::from_start(time.get());
        let (mut bucket, rate) = (TokenBucket::empty(now()), || rate_at(time.get().as_secs()));
        let seconds = (0..3).map(|_| {
            let begin = time.get();
            let pause = |wait: Duration| {
                time.set(time.get() + wait);
                longest.set(wait.max(longest.get()));
                ControlFlow::Continue(())
            };
            assert!(throttle(&mut bucket, 1 << 20, rate, now, pause).is_continue());
            (time.get() - begin).as_secs()
        });
        (seconds.collect(), longest.get())
    }

    #[test]
    fn a_rate_below_the_read_size_is_enforced() {
        const MIB: f64 = 1_048_576.0;
        assert_eq!(spend(|_| f64::MAX), (vec![0; 3], Duration::ZERO));
        assert_eq!(spend(|_| MIB / 64.0), (vec![64; 3], Duration::from_secs(1)));
        let raised = |second| if second < 80 { MIB / 64.0 } else { MIB / 4.0 };
        assert_eq!(spend(raised), (vec![64, 18, 4], Duration::from_secs(1)), "during a wait");
    }

    #[test]
    fn shutdown_interrupts_the_throttle() {
        let (mut bucket, mut pauses, rate) = (TokenBucket::default(), 0, || 1.0);
        let stopped = throttle(&mut bucket, 1 << 20, rate, MonoTime::default, |_| {
            pauses += 1;
            if pauses == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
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

    #[test]
    fn more_threads_do_not_shrink_the_map_while_the_budget_has_room() {
        let budget = ottla_platform::memory::MemoryBudget::new(16 << 30);
        for threads in [1, 2, 8] {
            assert_eq!(map_bytes(budget.pool(Purpose::Compaction), None, threads), MAP_BYTES_MAX);
        }
    }
}
