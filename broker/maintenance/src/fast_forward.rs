//! For tests: runs retention and compaction on one topic as if time had passed, without moving a clock.
//!
//! It affects no other topic, and uses only the requested time.

use std::time::Duration;

use ottla_protocol::model::{Now, TopicPartition};

use crate::{Maintenance, compaction};

/// How often retention is attempted: a Raft group has to purge entries before their segments are deleted.
const ATTEMPTS_MAX: usize = 200;
/// The delay after each attempt.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// How often the topic's table is checked, for ten seconds in total.
const TABLE_CHECKS_MAX: usize = 2_000;

/// Runs the maintenance that would be due after `by`. Returns false if this broker has no such topic. Blocks.
pub fn fast_forward(context: &Maintenance, topic: &str, by: Duration) -> bool {
    let Some(found) = context.topics.by_name(topic) else { return false };
    await_table(context, topic);
    let now = context.clock.now();
    let then = Now { mono: now.mono.plus(by), wall: now.wall.plus(by) };
    let compacts = found.config.cleanup_policy.compact;
    for (_, partition) in found.partitions() {
        // The active segment is not compacted, so it is rolled if it would be old enough by then.
        let rolled = partition.maintain(|log, _| {
            let is_old = log.settings().segment_age <= by
                && log.segments().last().is_some_and(|(_, size)| size > 0);
            if compacts && is_old { log.roll(now) } else { Ok(()) }
        });
        if !matches!(rolled, Ok(Ok(()))) {
            tracing::warn!(partition = %partition.name(), ?rolled, "cannot roll the active segment");
        }
        for _ in 0..ATTEMPTS_MAX {
            let deleted = partition.apply_retention(then);
            let is_done = partition.inspect(|log, marks| {
                let end = log.retention_end(then, marks.high_watermark);
                end.is_ok_and(|end| end <= log.log_start())
            });
            if let Err(error) = deleted {
                tracing::warn!(partition = %partition.name(), %error, "retention failed");
                break;
            }
            if is_done.unwrap_or(true) {
                break;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
    if compacts {
        let is_selected = |name: &TopicPartition| *name.topic == *topic;
        // Only flushed segments are cleaned. A pass that finds unflushed ones has them flushed for the next
        // pass.
        for _ in 0..ATTEMPTS_MAX {
            let is_unflushed = found.partitions().any(|(_, partition)| {
                partition.inspect(|log, _| log.closed_needs_flush()).unwrap_or(false)
            });
            compaction::run_for(context, then, is_selected);
            if !is_unflushed {
                break;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
    true
}

/// The topic's Iceberg table would have caught up in the skipped time. A late one is not waited for, as in
/// production.
fn await_table(context: &Maintenance, topic: &str) {
    let Some(found) = context.topics.by_name(topic) else { return };
    let mut checks = 0..TABLE_CHECKS_MAX;
    for (_, partition) in found.partitions() {
        let Ok(marks) = partition.inspect(|_, marks| marks) else { continue };
        let limit = || context.tables.compaction_limit(found.id, partition.name().partition);
        while limit().is_some_and(|offset| offset.max(marks.log_start) < marks.last_stable) {
            if checks.next().is_none() || context.stopping.is_triggered() {
                tracing::warn!(
                    topic,
                    "the Iceberg table is behind and may miss records: lower ottla.iceberg.lag.ms"
                );
                return;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
}
