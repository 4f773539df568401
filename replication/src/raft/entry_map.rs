//! Maps Raft indexes to terms and log offsets, and back.
//!
//! It holds no batch data and accesses no files.
//!
//! Invariants: indexes are contiguous after the purge point. Each entry begins at the offset where the
//! previous one ends, except below a mirror's gap limit. An entry without records ends where it begins.
//! Terms never decrease.

mod cold;
mod slots;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;

use super::journal::{EntryPosition, GroupRecords, RecordlessKind};
use super::{Batch, Entry, LogId, Payload};
use slots::Slots;

/// The term, size and offsets of one entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slot {
    pub term: u32,
    /// Bytes of its batch; 0 where it has none.
    pub bytes: u32,
    pub base: Offset,
    /// The offset after its records; [`Self::base`] where it has none.
    pub end: Offset,
}

/// An inconsistency between log and journal, after which neither can be trusted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MapError {
    #[error("journal entry {index} is at offset {follows}, where the log has entry {found}")]
    Misplaced { index: u64, follows: Offset, found: u64 },
    #[error("entry {index} has term {term} after an entry of term {before}")]
    TermOrder { index: u64, term: i64, before: u64 },
    #[error("the log continues at offset {found}, expected {expected}")]
    Gap { expected: Offset, found: Offset },
}

/// All entries of one replica's log.
#[derive(Clone, Debug, Default)]
pub struct EntryMap {
    purged: Option<EntryPosition>,
    /// The first index if nothing was purged: 0, except in openraft's own tests.
    start: u64,
    /// The [`cold`] entries that stay in memory, ascending. The slots follow the last one.
    landmarks: Vec<EntryPosition>,
    slots: Slots,
    recordless: BTreeMap<u64, RecordlessKind>,
}

impl EntryMap {
    /// openraft's test suite begins logs at other indexes.
    #[cfg(test)]
    pub(super) fn start_at(&mut self, index: u64) {
        if self.last().is_none() {
            self.start = index;
        }
    }

    #[must_use]
    pub fn starting_after(purged: Option<EntryPosition>) -> Self {
        Self { purged, ..Self::default() }
    }

    #[must_use]
    pub const fn purged(&self) -> Option<EntryPosition> {
        self.purged
    }

    /// The index of the first entry that is not purged.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.purged.map_or(self.start, |point| point.index + 1)
    }

    /// The last cold entry, or the purge point.
    fn last_cold_or_purged(&self) -> Option<EntryPosition> {
        self.landmarks.last().copied().or(self.purged)
    }

    fn first_slot(&self) -> u64 {
        self.last_cold_or_purged().map_or(self.start, |point| point.index + 1)
    }

    /// Index of the entry that comes next.
    #[must_use]
    pub fn next_index(&self) -> u64 {
        self.first_slot() + self.slots.len() as u64
    }

    /// Where the next batch begins.
    #[must_use]
    pub fn end(&self) -> Offset {
        let before = || self.last_cold_or_purged().map_or(Offset::ZERO, |point| point.end);
        self.slots.back().map_or_else(before, |slot| slot.end)
    }

    fn last_term(&self) -> u64 {
        let before = || self.last_cold_or_purged().map_or(0, |point| point.term);
        self.slots.back().map_or_else(before, |slot| slot.term.into())
    }

    /// The last entry, or the purge point.
    #[must_use]
    pub fn last(&self) -> Option<EntryPosition> {
        let slot = self.slots.back();
        let last = slot.map(|slot| point(self.next_index() - 1, &slot));
        last.or_else(|| self.last_cold_or_purged())
    }

    /// The entry with this index; the purge point counts. Of cold entries only landmarks are known.
    #[must_use]
    pub fn point(&self, index: u64) -> Option<EntryPosition> {
        if let Some(slot) = self.slot(index) {
            return Some(point(index, &slot));
        }
        self.last_landmark(|point| point.index <= index).filter(|point| point.index == index)
    }

    #[must_use]
    pub fn slot(&self, index: u64) -> Option<Slot> {
        let at = usize::try_from(index.checked_sub(self.first_slot())?).ok()?;
        self.slots.get(at)
    }

    #[must_use]
    pub fn log_id(&self, index: u64) -> Option<LogId> {
        if self.is_cold(index) {
            let landmark = self.last_landmark(|point| point.index <= index)?;
            return Some(EntryPosition { index, ..landmark }.log_id());
        }
        self.point(index).map(|point| point.log_id())
    }

    /// The last entry of each term among the entries `first..=last`.
    #[must_use]
    pub fn last_log_id_per_term(&self, mut first: u64, last: u64) -> Vec<LogId> {
        let mut found = Vec::new();
        while let Some(mut low) = self.log_id(first).filter(|_| first <= last) {
            let mut high = last;
            while low.index < high {
                let middle = (low.index + high).div_ceil(2);
                match self.log_id(middle).filter(|id| id.leader_id == low.leader_id) {
                    Some(same_term) => low = same_term,
                    None => high = middle - 1,
                }
            }
            found.push(low);
            first = low.index + 1;
        }
        found
    }

    /// The newest entry all of whose records lie below `offset`; `None` where that is cold or purged.
    #[must_use]
    pub fn last_entry_below(&self, offset: Offset) -> Option<EntryPosition> {
        let count = self.slots.count_below(offset);
        let index = (self.first_slot() + count as u64).checked_sub(1)?;
        self.point(index).filter(|point| point.end <= offset)
    }

    #[must_use]
    pub fn recordless(&self, index: u64) -> Option<&RecordlessKind> {
        self.recordless.get(&index)
    }

    /// The entries without records up to and including `index`, newest first.
    pub fn recordless_upto(&self, index: u64) -> impl Iterator<Item = (u64, &RecordlessKind)> + '_ {
        self.recordless.range(..=index).rev().map(|(index, kind)| (*index, kind))
    }

    /// The entry as passed to Raft; `None` for a cold batch.
    #[must_use]
    pub fn entry(&self, index: u64) -> Option<Entry> {
        let slot = self.slot(index);
        let payload = match self.recordless.get(&index) {
            Some(RecordlessKind::Blank) => Payload::Blank,
            Some(RecordlessKind::Membership(members)) => Payload::Membership(members.clone()),
            Some(RecordlessKind::LogStart(offset)) => Payload::Batch(Batch::LogStart(*offset)),
            Some(RecordlessKind::Remote(remote)) => {
                Payload::Batch(Batch::Remote(Arc::clone(remote)))
            }
            None => {
                let slot = slot?;
                Payload::Batch(Batch::Stored { base: slot.base, end: slot.end, bytes: slot.bytes })
            }
        };
        let term = match slot {
            Some(slot) => super::CommittedLeaderId::new(slot.term.into()),
            None => self.log_id(index)?.leader_id,
        };
        Some(Entry { term, index, payload })
    }

    /// Blanks the remote state entries up to `applied` that the committed `generation` supersedes: see
    /// [`RecordlessKind::supersede`]. Later entries stay, because their proposers still await the outcome.
    pub fn supersede_remote_states(&mut self, generation: u64, applied: u64) {
        let decided = self.recordless.range_mut(..=applied);
        decided.for_each(|(_, kind)| kind.supersede(generation));
    }

    /// Adds an entry without records.
    pub fn push_recordless(&mut self, term: u64, kind: RecordlessKind) {
        let (index, end) = (self.next_index(), self.end());
        self.recordless.insert(index, kind);
        let term = u32::try_from(term).unwrap_or(u32::MAX);
        self.slots.push_back(Slot { term, bytes: 0, base: end, end });
    }

    /// Adds an entry with a batch.
    pub fn push_batch(&mut self, term: u64, base: Offset, end: Offset, bytes: u32) {
        let term = u32::try_from(term).unwrap_or(u32::MAX);
        self.slots.push_back(Slot { term, bytes, base, end });
    }

    /// Removes the entries from `first` on. That entry must not be cold.
    pub fn truncate(&mut self, first: u64) {
        let keep = first.saturating_sub(self.first_slot());
        let keep = usize::try_from(keep).unwrap_or(usize::MAX).min(self.slots.len());
        self.slots.truncate(keep);
        self.recordless.split_off(&first);
    }

    /// Removes the entries up to and including `point`.
    pub fn purge(&mut self, point: EntryPosition) {
        let purged_count = (point.index + 1).saturating_sub(self.first_slot());
        let purged_count =
            usize::try_from(purged_count).unwrap_or(usize::MAX).min(self.slots.len());
        self.slots.drop_first(purged_count);
        self.landmarks.retain(|landmark| landmark.index > point.index);
        self.recordless = self.recordless.split_off(&(point.index + 1));
        self.purged = Some(point);
    }
}

/// Whether a batch that starts at `base` may follow an entry that ends at `end`.
pub(super) fn continues(end: Offset, base: Offset, gap_limit: Offset) -> bool {
    (end..=end.max(gap_limit)).contains(&base)
}

fn point(index: u64, slot: &Slot) -> EntryPosition {
    EntryPosition { index, term: slot.term.into(), end: slot.end }
}

/// Rebuilds the map from the journal and the log.
#[derive(Debug)]
pub struct EntryMapBuilder<'a> {
    map: EntryMap,
    /// This replica never followed a leader of a later term.
    term_max: u64,
    gap_limit: Offset,
    remaining: std::collections::btree_map::Iter<'a, u64, super::journal::Recordless>,
    next: Option<(&'a u64, &'a super::journal::Recordless)>,
}

impl<'a> EntryMapBuilder<'a> {
    #[must_use]
    pub fn new(records: &'a GroupRecords) -> Self {
        let map = EntryMap::starting_after(records.purged.as_ref().map(|(point, _)| *point));
        let term_max = records.vote.map_or(0, |vote| vote.leader_id.term);
        let mut remaining = records.recordless.iter();
        let next = remaining.next();
        Self { map, term_max, gap_limit: Offset::ZERO, remaining, next }
    }

    /// Lets a gap precede the batches that start at or below `gap_limit`.
    #[must_use]
    pub fn with_gap_limit(self, gap_limit: Offset) -> Self {
        Self { gap_limit, ..self }
    }

    /// Where the entries so far end.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.map.end()
    }

    /// Adds the log's next batch.
    ///
    /// # Errors
    /// The batch, or a journal entry before it, does not continue the preceding entries.
    pub fn push_batch(&mut self, header: &BatchHeader) -> Result<(), MapError> {
        self.recordless_upto(header.base_offset)?;
        let (expected, found) = (self.map.end(), header.base_offset);
        if !continues(expected, found, self.gap_limit) {
            return Err(MapError::Gap { expected, found });
        }
        let LeaderEpoch(epoch) = header.leader_epoch;
        let index = self.map.next_index();
        let before = self.map.last_term();
        // Each leader begins with an entry without records, so a batch never changes the term. The exception
        // is batches from before the log was replicated, which precede all such entries. The batch checksum
        // does not cover the epoch, so this check is what detects its corruption.
        let bound = self.next.map_or(self.term_max, |(_, entry)| entry.term);
        let unreplicated = self.map.recordless.is_empty();
        let term = u64::try_from(epoch)
            .ok()
            .filter(|term| *term == before || (unreplicated && (before..=bound).contains(term)));
        let Some(term) = term else {
            return Err(MapError::TermOrder { index, term: epoch.into(), before });
        };
        let bytes = u32::try_from(header.size()).unwrap_or(u32::MAX);
        self.map.push_batch(term, found, header.next_offset(), bytes);
        Ok(())
    }

    fn recordless_upto(&mut self, bound: Offset) -> Result<(), MapError> {
        while let Some((index, entry)) = self.next
            && entry.offset <= bound
        {
            let (found, end) = (self.map.next_index(), self.map.end());
            if entry.offset > end {
                // The log has a gap before this entry, which the caller detects.
                return Ok(());
            }
            if *index != found || entry.offset < end {
                return Err(MapError::Misplaced { index: *index, follows: entry.offset, found });
            }
            let before = self.map.last_term();
            if entry.term < before {
                let term = i64::try_from(entry.term).unwrap_or(i64::MAX);
                return Err(MapError::TermOrder { index: *index, term, before });
            }
            self.map.push_recordless(entry.term, entry.kind.clone());
            self.next = self.remaining.next();
        }
        Ok(())
    }

    /// Returns the map, and the index from which the journal's entries are lost because they followed records
    /// that never became durable.
    ///
    /// # Errors
    /// As [`Self::push_batch`].
    pub fn finish(mut self) -> Result<(EntryMap, Option<u64>), MapError> {
        self.recordless_upto(self.map.end())?;
        let lost = self.next.map(|_| self.map.next_index());
        Ok((self.map, lost))
    }
}
