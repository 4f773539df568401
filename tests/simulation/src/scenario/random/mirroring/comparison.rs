//! The safety checks of one mirrored partition, given both logs. It does no I/O, and shares no code with
//! `ottla mirror verify`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Partition;
use crate::check::{Violation, forbid};
use crate::history::key_of;
use crate::transactions::TransactionResult;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Batch {
    pub base: i64,
    pub next: i64,
    /// Its bytes after the leader epoch.
    pub contents: Bytes,
    /// The producer of a transactional batch.
    pub transaction: Option<i64>,
    pub marker: Option<TransactionResult>,
    pub records: Vec<(i64, u64)>,
}

/// A log without its empty batches.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub start: i64,
    pub end: i64,
    pub batches: Vec<Batch>,
}

impl Log {
    pub(super) fn records(&self) -> BTreeSet<(i64, u64)> {
        let all = self.batches.iter().flat_map(|batch| batch.records.iter().copied());
        all.filter(|(offset, _)| *offset >= self.start).collect()
    }

    /// What `read_committed` must return, or `None` if a transaction is open.
    pub(super) fn committed(&self) -> Option<BTreeSet<(i64, u64)>> {
        let (mut records, mut results) = (self.records(), BTreeMap::new());
        for batch in self.batches.iter().rev() {
            let Some(producer) = batch.transaction else { continue };
            results.extend(batch.marker.map(|result| (producer, result)));
            if *results.get(&producer)? == TransactionResult::Abort {
                records.retain(|record| !batch.records.contains(record));
            }
        }
        Some(records)
    }

    pub(super) fn gaps(&self) -> usize {
        self.batches.windows(2).filter(|pair| pair[0].next < pair[1].base).count()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cutover {
    None,
    Promotion(i64),
    Failover(i64),
}

pub(super) struct Comparison<'a> {
    pub source: &'a Log,
    pub copy: &'a Log,
    pub known: &'a Partition,
    pub cutover: Cutover,
    pub is_compacted: bool,
    pub was_reversed: bool,
    pub had_loss: bool,
}

impl Comparison<'_> {
    pub(super) fn check(&self) -> Result<(), Violation> {
        let Self { source, copy, known, .. } = *self;
        let (end, records) = (self.copied_end(), copy.records());
        let is_early = matches!(self.cutover, Cutover::Promotion(at) if at < known.promised_end);
        forbid("mirror-lost", "promoted before offset", is_early.then_some(known.promised_end))?;
        forbid("mirror-lost", "starts late", (copy.start > source.start).then_some(copy.start))?;
        let mut from_source = records.iter().filter(|record| !self.is_local(record));
        forbid("mirror-late", "copied after the cutover", from_source.find(|(at, _)| *at >= end))?;
        let mut local = records.iter().filter(|record| self.is_local(record) && !self.was_reversed);
        forbid("mirror-writable", "written before the cutover", local.find(|(at, _)| *at < end))?;
        let copied = |log: &Log| log.records().into_iter().filter(|(at, _)| *at < end);
        forbid("mirror-lost", "not copied", self.find_missing(copied(source), copy))?;
        forbid("mirror-differs", "not in the source", self.find_missing(copied(copy), source))?;
        let seen = known.seen.iter().map(|(at, value)| (*at, *value));
        let seen = seen.filter(|record| !self.had_loss || self.is_local(record));
        forbid("mirror-lost", "acknowledged or read", self.find_missing(seen, copy))?;
        // Each side compacts by itself, and so has its own batches.
        let different = self.find_different_batch(end).filter(|_| !self.is_compacted);
        forbid("mirror-differs", "the batch at offset", different)
    }

    fn is_local(&self, (_, value): &(i64, u64)) -> bool {
        self.known.local_values.contains(value)
    }

    /// Where the source's batches end. A failover's abort markers follow them.
    fn copied_end(&self) -> i64 {
        match self.cutover {
            Cutover::None => i64::MAX,
            Cutover::Promotion(at) => at,
            Cutover::Failover(at) => {
                let before = self.copy.batches.iter().rev().skip_while(|batch| batch.base >= at);
                let aborts = before.take_while(|one| one.marker == Some(TransactionResult::Abort));
                aborts.last().map_or(at, |batch| batch.base)
            }
        }
    }

    fn find_missing(
        &self,
        mut wanted: impl Iterator<Item = (i64, u64)>,
        log: &Log,
    ) -> Option<(i64, u64)> {
        let records = log.records();
        wanted.find(|&(offset, value)| {
            let mut later = records.range((offset + 1, 0)..);
            let is_superseded =
                self.is_compacted && later.any(|(_, other)| key_of(*other) == key_of(value));
            offset >= log.start && !records.contains(&(offset, value)) && !is_superseded
        })
    }

    /// A reversal builds new batches from local records, so those are left out.
    fn find_different_batch(&self, end: i64) -> Option<i64> {
        let mut batches = self.source.batches.iter().chain(&self.copy.batches).filter(|batch| {
            let is_local = batch.records.iter().any(|record| self.is_local(record));
            batch.next > self.source.start && batch.base < end && !is_local
        });
        let is_in_both =
            |batch| self.source.batches.contains(batch) && self.copy.batches.contains(batch);
        batches.find(|batch| !is_in_both(batch)).map(|batch| batch.base)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: [(i64, u64); 3] = [(0, 1), (4, 2), (5, 3)];
    const LOCAL: u64 = 9;

    fn log(records: &[(i64, u64)]) -> Log {
        let batch = |&(base, value): &(i64, u64)| Batch {
            base,
            next: base + 1,
            records: vec![(base, value)],
            ..Batch::default()
        };
        Log { batches: records.iter().map(batch).collect(), ..Log::default() }
    }

    fn failed(copy: &Log, cutover: Cutover) -> Option<&'static str> {
        let known = &Partition {
            promised_end: 6,
            trimmed_before: 0,
            local_values: [LOCAL].into(),
            seen: [(4, 2)].into(),
        };
        let (source, [is_compacted, was_reversed, had_loss]) = (&log(&SOURCE), [false; 3]);
        let comparison =
            Comparison { source, copy, known, cutover, is_compacted, was_reversed, had_loss };
        comparison.check().err().map(|violation| violation.check)
    }

    #[test]
    fn a_copy_needs_the_same_offsets_and_bytes() {
        let mut copy = log(&SOURCE);
        assert_eq!(failed(&copy, Cutover::None), None);
        copy.batches[1].contents = Bytes::from_static(b"other");
        assert_eq!(failed(&copy, Cutover::None), Some("mirror-differs"));
        assert_eq!(failed(&log(&[(0, 1), (3, 2), (5, 3)]), Cutover::None), Some("mirror-lost"));
    }

    #[test]
    fn only_a_failover_may_lose_records_and_only_unread_ones() {
        let copy = log(&[(0, 1), (4, 2), (5, LOCAL)]);
        assert_eq!(failed(&copy, Cutover::Failover(5)), None);
        assert_eq!(failed(&copy, Cutover::Promotion(5)), Some("mirror-lost"));
        assert_eq!(failed(&log(&SOURCE[..1]), Cutover::Failover(1)), Some("mirror-lost"));
    }

    #[test]
    fn the_cutover_separates_copied_and_local_records() {
        assert_eq!(failed(&log(&SOURCE), Cutover::Failover(5)), Some("mirror-late"));
        let copy = log(&[(0, 1), (1, LOCAL), (4, 2), (5, 3)]);
        assert_eq!(failed(&copy, Cutover::Promotion(6)), Some("mirror-writable"));
    }

    #[test]
    fn a_transaction_is_open_until_its_marker() {
        let mut log = log(&SOURCE);
        log.batches[1].transaction = Some(7);
        assert_eq!(log.committed(), None);
        let marker = Some(TransactionResult::Abort);
        log.batches.push(Batch { transaction: Some(7), marker, ..Batch::default() });
        assert_eq!(log.committed(), Some([(0, 1), (5, 3)].into()));
    }
}
