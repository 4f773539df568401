//! Decides whether a replica's read is what retention and compaction may leave of a history. It does no I/O.
//!
//! | check | what must hold |
//! |---|---|
//! | `safety-replica-batch` | Each batch is in the history, and offsets ascend. |
//! | `safety-replica-stable` | The last stable offset is where the first open transaction begins. |
//! | `safety-replica-aborted` | A `read_committed` consumer skips exactly the aborted batches. |
//! | `safety-replica-lost` | A missing record is aborted, a tombstone, or replaced by a committed one. |
//! | `safety-replica-deleted` | No value outlasts its tombstone, and no record its transaction's marker. |
//!
//! The history continues past the replica's high watermark, because a snapshot may come from a leader that has
//! compacted further.

use std::collections::{BTreeMap, BTreeSet};

use super::batch::{Batch, Served};
use super::tree::{BatchId, Tree};
use crate::check::{Violation, forbid};
use crate::client::Isolation;

/// All that a replica serves at one isolation level.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub isolation: Isolation,
    pub log_start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
    pub batches: Vec<Served>,
}

/// What a partition may lack.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    pub is_compacted: bool,
    /// The highest log start offset that retention or DeleteRecords explains.
    pub log_start_max: i64,
    /// The offsets whose loss an operator has accepted.
    pub lost: BTreeSet<i64>,
    /// The log end of a replica that has restarted. As in Kafka, it may take a transaction for ended whose
    /// marker lies above its high watermark. The coordinator has decided the outcome by then.
    pub reloaded_end: i64,
}

/// How the transaction of a batch ends, with its marker's offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    NoTransaction,
    Open,
    Committed(i64),
    Aborted(i64),
}

impl Outcome {
    const fn is_visible(self) -> bool {
        matches!(self, Self::NoTransaction | Self::Committed(_))
    }

    const fn marker(self) -> Option<i64> {
        match self {
            Self::Committed(marker) | Self::Aborted(marker) => Some(marker),
            Self::NoTransaction | Self::Open => None,
        }
    }
}

impl Read {
    pub(super) const fn end(&self) -> i64 {
        match self.isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable,
        }
    }
}

/// Returns the last batch below the high watermark, in a history that explains the read.
pub(super) fn judge(tree: &Tree, read: &Read, rules: &Rules) -> Result<Option<BatchId>, Violation> {
    let mut candidates = Vec::from_iter(tree.ending_by(read.high_watermark).map(Some));
    if candidates.is_empty() {
        candidates.push(None);
    }
    let mut differences = Vec::new();
    for last in candidates {
        for history in tree.histories(last) {
            match History::new(&history).explain(read, rules) {
                Ok(()) => return Ok(last),
                Err(difference) => differences.push(difference),
            }
        }
    }
    // A history that has the replica's batches says more about the fault.
    let closest = differences.iter().position(|one| one.check != "safety-replica-batch");
    Err(differences.swap_remove(closest.unwrap_or(0)))
}

struct History<'a> {
    batches: Vec<(&'a Batch, Outcome)>,
}

impl<'a> History<'a> {
    fn new(history: &[&'a Batch]) -> Self {
        let mut next_markers = BTreeMap::new();
        let mut batches = Vec::new();
        for &batch in history.iter().rev() {
            let header = batch.header;
            if let Some(marker) = batch.marker {
                let outcome = if marker.commits { Outcome::Committed } else { Outcome::Aborted };
                next_markers.insert(header.producer, outcome(header.base));
            }
            let outcome = match header.is_transactional && !header.is_control {
                true => next_markers.get(&header.producer).copied().unwrap_or(Outcome::Open),
                false => Outcome::NoTransaction,
            };
            batches.push((batch, outcome));
        }
        batches.reverse();
        Self { batches }
    }

    fn explain(&self, read: &Read, rules: &Rules) -> Result<(), Violation> {
        let served = self.check_batches(read)?;
        self.check_last_stable(read, rules)?;
        self.check_missing(read, rules, &served)
    }

    /// Returns the offsets of the served records.
    fn check_batches(&self, read: &Read) -> Result<BTreeSet<i64>, Violation> {
        let mut offsets = BTreeSet::new();
        let mut originals = self.batches.iter();
        for Served { batch, is_skipped } in read.batches.iter().filter(|one| !one.batch.is_filler())
        {
            let header = batch.header;
            let original = originals.find(|(one, _)| one.header.end >= header.end);
            let Some((_, outcome)) = original.filter(|(one, _)| batch.is_copy_of(one)) else {
                let expected = original.map(|(one, _)| one.header);
                let message = format!("serves {header:?}, where the history has {expected:?}");
                return Err(Violation { check: "safety-replica-batch", message });
            };
            let records = batch.records.iter().map(|record| record.offset);
            let count = offsets.len();
            offsets.extend(records.filter(|offset| *offset >= read.log_start));
            let has_records = offsets.len() > count;
            if read.isolation == Isolation::ReadCommitted
                && has_records
                && *is_skipped == outcome.is_visible()
            {
                let verb = if *is_skipped { "skips" } else { "gets" };
                let message = format!("a consumer {verb} {header:?}, which is {outcome:?}");
                return Err(Violation { check: "safety-replica-aborted", message });
            }
        }
        Ok(offsets)
    }

    fn check_last_stable(&self, read: &Read, rules: &Rules) -> Result<(), Violation> {
        let end = read.high_watermark;
        let first_open = |markers_end: i64| {
            let is_open = |outcome: Outcome| {
                outcome != Outcome::NoTransaction
                    && outcome.marker().is_none_or(|marker| marker >= markers_end)
            };
            let mut open = self.batches.iter().filter(|(_, outcome)| is_open(*outcome));
            open.next().map_or(end, |(batch, _)| batch.header.base.min(end))
        };
        let first = first_open(end);
        // As in Kafka, it need not lie before the log's start.
        let highest = first_open(end.max(rules.reloaded_end)).max(read.log_start);
        if (first..=highest).contains(&read.last_stable) || rules.lost.contains(&first) {
            return Ok(());
        }
        let stable = read.last_stable;
        let start = read.log_start;
        let message =
            format!("the last stable offset is {stable}, instead of {first} in {start}..{end}");
        Err(Violation { check: "safety-replica-stable", message })
    }

    fn check_missing(
        &self,
        read: &Read,
        rules: &Rules,
        served: &BTreeSet<i64>,
    ) -> Result<(), Violation> {
        let required = read.log_start.min(rules.log_start_max)..read.end();
        let visible = self.batches.iter().filter(|(batch, outcome)| {
            rules.is_compacted && outcome.is_visible() && !batch.header.is_control
        });
        let records = visible.flat_map(|(batch, _)| &batch.records);
        let latest = BTreeMap::from_iter(records.map(|record| (&record.key, record.offset)));
        // What the served records so far need: a tombstone for a key, or a marker.
        let mut values = BTreeMap::new();
        let mut needed_markers = BTreeMap::new();
        for (batch, outcome) in &self.batches {
            for record in batch.records.iter().filter(|one| required.contains(&one.offset)) {
                let offset = record.offset;
                let is_data = !batch.header.is_control;
                let is_replaced = latest.get(&record.key).is_some_and(|last| *last > offset);
                if served.contains(&offset) {
                    needed_markers.extend(outcome.marker().map(|marker| (marker, offset)));
                    if is_data && outcome.is_visible() {
                        values.insert(&record.key, (!record.is_tombstone).then_some(offset));
                    }
                    continue;
                }
                let outlasting = match outcome {
                    _ if rules.lost.contains(&offset) => None,
                    _ if !rules.is_compacted => return Err(lost(read, offset, *outcome)),
                    _ if !is_data => needed_markers.get(&offset).copied(),
                    Outcome::Aborted(_) => None,
                    Outcome::Open => return Err(lost(read, offset, *outcome)),
                    _ if is_replaced => None,
                    _ if record.is_tombstone => values.get(&record.key).copied().flatten(),
                    _ => return Err(lost(read, offset, *outcome)),
                };
                let what = if is_data { "tombstone" } else { "marker" };
                let text = format!("lacks the {what} at {offset}, but has the record at");
                forbid("safety-replica-deleted", &text, outlasting)?;
            }
        }
        Ok(())
    }
}

fn lost(read: &Read, offset: i64, outcome: Outcome) -> Violation {
    let range = read.log_start..read.end();
    let message = format!("serves {range:?}, but lacks offset {offset} ({outcome:?})");
    Violation { check: "safety-replica-lost", message }
}
