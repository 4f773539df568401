//! Merges the intact parts of several compactions of one log into another valid compaction. Does no I/O.
//!
//! A value stays if every source that is intact at its offset has it. A tombstone or marker stays if any has.
//!
//! An offset that no intact source has may have been a tombstone or a marker. A cleaner removes those only
//! after the records that they delete or decide. So the merge continues only if each record that it has kept
//! is also in one of the sources that are intact at this offset.
//!
//! For example, offset 10 sets a key, and offset 30 deletes it. Replica A's tombstone is damaged, and B has
//! compacted both records away. The merge drops the value, which B lacks. Copying only B's version of offset
//! 30 would bring the key back. If B is damaged at offset 10, the merge keeps A's value and stops at 30.
//!
//! Three replicas that are damaged in different places are enough, because one is intact at both offsets. The
//! exception is a tombstone in a transaction that spans two damaged places: the missing record may be its
//! abort marker.
//!
//! A source that is ahead may have compacted a value whose successor the rebuilt replica has yet to receive.
//! The rebuilt log then lacks that key until the successor arrives.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{Batch, BatchHeader, Record};
use thiserror::Error;

use super::BatchFault;
use super::filter::{RECORDS_BYTES_MAX, empty_batch, rebuild_batch};

/// One bit for each source.
type SourceSet = u64;
/// Source 0 is the log that the result replaces.
const OWN: SourceSet = 1;

/// Why sources cannot be merged.
#[derive(Debug, Error)]
pub enum MergeError {
    #[error("no reachable replica is intact at offset {0}")]
    NoCopy(Offset),
    #[error("the only copy of a tombstone or marker may have been at the damaged offset {0}")]
    Unproven(Offset),
    #[error("the replicas have unrelated batches at offset {0}")]
    Conflict(Offset),
    #[error(transparent)]
    Batch(#[from] BatchFault),
}

#[derive(Clone, Debug)]
struct SourceBatch {
    source: SourceSet,
    header: BatchHeader,
    bytes: Bytes,
}

#[derive(Clone, Debug)]
struct Source {
    intact: Range<Offset>,
    batches: VecDeque<SourceBatch>,
}

/// A merge in progress. It holds one read of each source.
#[derive(Debug)]
pub(crate) struct Merge {
    left: Range<Offset>,
    sources: Vec<Source>,
    /// For each batch that was kept, the sources that have its values.
    holders: BTreeSet<SourceSet>,
    /// The sources that have a kept tombstone, until the marker that may abort it.
    undecided: BTreeSet<(ProducerId, SourceSet)>,
    changed_below: Offset,
}

impl Merge {
    pub(crate) fn new(offsets: Range<Offset>, sources: usize) -> Self {
        let unread = Source { intact: offsets.start..offsets.start, batches: VecDeque::new() };
        Self {
            sources: vec![unread; sources.min(SourceSet::BITS as usize)],
            holders: BTreeSet::new(),
            undecided: BTreeSet::new(),
            changed_below: offsets.start,
            left: offsets,
        }
    }

    /// From this offset on, the result has exactly the batches of source 0.
    pub(crate) const fn changed_below(&self) -> Offset {
        self.changed_below
    }

    /// The source and the offsets to read next; `None` at the end.
    pub(crate) fn wanted(&self) -> Option<(usize, Range<Offset>)> {
        let index = self.sources.iter().position(|one| one.intact.end <= self.left.start)?;
        (!self.left.is_empty()).then(|| (index, self.left.clone()))
    }

    /// Takes all batches that the wanted source has in `intact`; it is damaged from the wanted offset up to
    /// there. Returns the next merged batches.
    pub(crate) fn supply(
        &mut self,
        index: usize,
        intact: Range<Offset>,
        mut bytes: Bytes,
    ) -> Result<Vec<Bytes>, MergeError> {
        let mut batches = VecDeque::new();
        while !bytes.is_empty() {
            let batch = Batch::parse(&bytes).map_err(BatchFault::from)?;
            batch.check_crc().map_err(BatchFault::from)?;
            let (source, header) = (1 << index, *batch.header());
            batches.push_back(SourceBatch { source, header, bytes: bytes.split_to(header.size()) });
        }
        self.sources[index] = Source { intact, batches };
        let mut merged = Vec::new();
        while !self.left.is_empty() && self.wanted().is_none() {
            merged.extend(self.step()?);
        }
        Ok(merged)
    }

    /// Decides the offsets up to the next boundary in any source.
    fn step(&mut self) -> Result<Option<Bytes>, MergeError> {
        let Range { start: at, end: mut next } = self.left;
        let (mut intact, mut copies) = (0, Vec::new());
        for (index, source) in self.sources.iter_mut().enumerate() {
            if at < source.intact.start {
                next = next.min(source.intact.start);
                continue;
            }
            intact |= 1 << index;
            source.batches.pop_front_if(|batch| batch.header.next_offset() <= at);
            next = next.min(source.intact.end).min(match source.batches.front() {
                Some(batch) if batch.header.base_offset > at => batch.header.base_offset,
                Some(batch) => {
                    copies.push(batch.clone());
                    batch.header.next_offset()
                }
                None => next,
            });
        }
        if intact == 0 {
            return Err(MergeError::NoCopy(at));
        }
        let own = copies.iter().find(|copy| copy.source == OWN).map(|copy| copy.bytes.clone());
        let copies = same_batch(copies, at..next)?;
        let (kept, found) = self.decide(&copies, intact)?;
        if found < next.since(at) {
            let mut all = self.holders.iter().chain(self.undecided.iter().map(|(_, set)| set));
            if all.any(|holders| holders & intact == 0) {
                return Err(MergeError::Unproven(at));
            }
        }
        if intact & OWN == 0 || kept != own {
            self.changed_below = next;
        }
        self.left.start = next;
        Ok(kept)
    }

    /// What stays of one batch, and how many of its records any source has.
    fn decide(
        &mut self,
        copies: &[SourceBatch],
        intact: SourceSet,
    ) -> Result<(Option<Bytes>, i64), BatchFault> {
        let Some(SourceBatch { header, bytes, .. }) = copies.first() else { return Ok((None, 0)) };
        let whole = (Some(bytes.clone()), i64::from(header.records_count));
        if header.attributes.is_control() && header.records_count > 0 {
            self.undecided.retain(|(producer, _)| *producer != header.producer_id);
            return Ok(whole);
        }
        let is_in_all = copies.len() == intact.count_ones() as usize;
        if is_in_all {
            self.holders.insert(intact);
            if copies.iter().all(|copy| copy.bytes == *bytes) {
                return Ok(whole);
            }
        }
        let mut decoded = Vec::new();
        for copy in copies {
            decoded.push((copy.source, Batch::parse(&copy.bytes)?.records(RECORDS_BYTES_MAX)?));
        }
        let mut all = BTreeMap::<Offset, (Record<'_>, SourceSet)>::new();
        for (source, records) in &decoded {
            for record in records {
                let record = record?;
                all.entry(record.offset).or_insert((record, 0)).1 |= source;
            }
        }
        let mut kept = Vec::new();
        for (record, holders) in all.values() {
            let is_tombstone = record.key.is_some() && record.value.is_none();
            if *holders == intact || (is_tombstone && self.keep_tombstone(header, *holders, intact))
            {
                kept.push(*record);
            }
        }
        let batch = match kept.is_empty() {
            // It may hold its producer's last sequence number.
            true => is_in_all.then(|| empty_batch(header)),
            // The delete horizon starts over, because values that a tombstone deletes may have returned.
            false => Some(rebuild_batch(header, &kept, None)?),
        };
        Ok((batch, all.len() as i64))
    }

    /// Decides a tombstone that only `holders` have. In a transaction it may be aborted, and would delete a
    /// live key without its marker.
    fn keep_tombstone(
        &mut self,
        header: &BatchHeader,
        holders: SourceSet,
        intact: SourceSet,
    ) -> bool {
        if !header.attributes.is_transactional() {
            return true;
        }
        // It has nothing to delete if a source without it has every value that was kept.
        let is_needed = self.holders.iter().fold(intact & !holders, |all, set| all & set) == 0;
        if is_needed {
            self.undecided.insert((header.producer_id, holders));
        }
        is_needed
    }
}

/// The copies of the batch at `offsets`, the least compacted first. Leaves out the empty batches with which a
/// snapshot or an accepted loss has filled a gap.
fn same_batch(
    mut copies: Vec<SourceBatch>,
    offsets: Range<Offset>,
) -> Result<Vec<SourceBatch>, MergeError> {
    copies.sort_by_key(|copy| (-copy.header.records_count, copy.header.delete_horizon().is_some()));
    let origin = |SourceBatch { header, .. }: &SourceBatch| {
        (header.leader_epoch, header.producer_id, header.attributes.is_control())
    };
    let first = copies.first().map(origin);
    let (same, others): (Vec<_>, Vec<_>) = copies.into_iter().partition(|copy| {
        (copy.header.base_offset..copy.header.next_offset()) == offsets
            && Some(origin(copy)) == first
    });
    if offsets.is_empty() || others.iter().any(|copy| copy.header.records_count > 0) {
        return Err(MergeError::Conflict(offsets.start));
    }
    Ok(same)
}
