//! Describes what `ottla mirror failover` and `resume --skip-deleted` give up.
//!
//! Invariant: a failover's loss is a lower bound or unknown, because the source may have had more records.

use ottla_mirroring_model::admin::{MirrorStatus, PartitionStatus, TopicStatus};
use serde_json::{Value, json};

use super::problems::{partition_name, partitions, some_names};
use crate::output::{CellKind, Column, Report};

pub(super) const NAME: &str = "mirror failover";
pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("COPIED-TO", "end"),
    Column::number("SOURCE-END", "source_end"),
    Column::number("LOST-AT-LEAST", "lost_at_least"),
    Column::new("LAST-COMPLETE", "synced_at", CellKind::Time),
    Column::text("ABORTED-PRODUCERS", "aborted_producers"),
];

/// Where the source's records end. The cutover offset is after the failover's own abort markers.
fn copied_to(partition: &PartitionStatus) -> Option<i64> {
    let markers = partition.failover.as_ref().map_or(0, |loss| loss.aborted_producers.len());
    partition.cutover.map(|cutover| cutover - markers as i64).or(partition.end)
}

/// `None` while no leader has reported its open transactions.
fn aborted(partition: &PartitionStatus) -> Option<&[i64]> {
    copied_to(partition).and(partition.failover.as_ref()).map(|loss| &*loss.aborted_producers)
}

fn lost(partition: &PartitionStatus) -> Option<i64> {
    let source_end = partition.failover.as_ref()?.source_end?;
    Some(source_end.saturating_sub(copied_to(partition)?).max(0))
}

fn row(topic: &TopicStatus, partition: &PartitionStatus) -> Value {
    let loss = partition.failover.as_ref();
    json!({
        "topic": topic.name,
        "partition": partition.partition,
        "phase": topic.phase,
        "end": copied_to(partition),
        "source_end": loss.and_then(|loss| loss.source_end),
        "lost_at_least": lost(partition),
        "synced_at": loss.and_then(|loss| loss.synced_at),
        "aborted_producers": aborted(partition),
    })
}

pub(super) fn of_failover(mirror: &MirrorStatus) -> Report {
    // A promotion has a cutover and no loss.
    let affected =
        || partitions(mirror).filter(|(_, one)| one.failover.is_some() || one.cutover.is_none());
    let rows = affected().map(|(topic, one)| row(topic, one)).collect();
    let mut report = Report::table(NAME, COLUMNS, rows);
    if report.items.is_empty() {
        return report;
    }
    let known = affected().filter_map(|(_, one)| lost(one)).fold(0, i64::saturating_add);
    if known > 0 {
        report.notes.push(format!("lost: at least {known} offsets that are not copied"));
    }
    let mut note = |text: &str, applies: fn(&PartitionStatus) -> bool| {
        let found = affected().filter(|(_, one)| applies(one));
        let names: Vec<_> = found.map(|(topic, one)| partition_name(topic, one)).collect();
        report.notes.extend((!names.is_empty()).then(|| format!("{text} {}", some_names(&names))));
    };
    note("unknown: how many records are lost in", |one| lost(one).is_none());
    note("unknown: whether transactions are aborted in", |one| aborted(one).is_none());
    note("aborted: open transactions, which may be committed in other partitions, in", |one| {
        aborted(one).is_some_and(|producers| !producers.is_empty())
    });
    report.note(
        "may be lost: whatever the source accepted after LAST-COMPLETE, and its latest group \
         offsets, so consumers may read records again",
    )
}

/// A line for each partition that the source's retention has overtaken, or may have.
pub(super) fn of_skipping(mirror: &MirrorStatus) -> Vec<String> {
    let copies = partitions(mirror).filter(|(_, one)| one.cutover.is_none());
    let lines = copies.filter_map(|(topic, one)| {
        let name = partition_name(topic, one);
        match one.end.zip(one.source_start) {
            Some((end, start)) => (end < start).then(|| {
                format!(
                    "{name}: skips offsets {end} to {}, and deletes all earlier ones",
                    start - 1
                )
            }),
            None => Some(format!("{name}: it is unknown which offsets are skipped")),
        }
    });
    lines.collect()
}
