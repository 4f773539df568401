//! Cold entries: committed entries whose offsets are only in the log's batch headers, not in memory.
//!
//! Decides which entries are cold, and keeps some in memory as landmarks: every entry without records, the
//! first entry of every term, and the last cold entry. `group_log/cold_reads` reads the others from the log.
//!
//! Invariant: the entries between two landmarks are consecutive batches of the earlier landmark's term.

use std::collections::BTreeMap;

use ottla_protocol::model::Offset;

use super::{EntryMap, EntryMapBuilder, point};
use crate::raft::journal::{ANCHOR_GAP, EntryPosition, GroupRecords};

/// Applied entries that stay in memory, at about four bytes each, for followers that lag a little.
const KEPT: u64 = if cfg!(test) { 16 } else { 2_048 };
/// The minimum number of applied entries loaded at startup: a new leader resends up to 16 to each follower.
const KEPT_AT_START: u64 = if cfg!(test) { 16 } else { 32 };

impl EntryMap {
    #[must_use]
    pub fn is_cold(&self, index: u64) -> bool {
        index < self.first_slot() && index >= self.first_index()
    }

    /// The last landmark for which `is_before` holds, or else the purge point.
    #[must_use]
    pub fn last_landmark(
        &self,
        is_before: impl Fn(&EntryPosition) -> bool,
    ) -> Option<EntryPosition> {
        let count = self.landmarks.partition_point(is_before);
        self.landmarks[..count].last().copied().or(self.purged)
    }

    /// The first landmark after entry `index`; `None` where no cold entry follows.
    #[must_use]
    pub fn next_landmark(&self, index: u64) -> Option<EntryPosition> {
        self.landmarks
            .get(self.landmarks.partition_point(|landmark| landmark.index <= index))
            .copied()
    }

    /// Makes entries cold that are far enough behind `applied`.
    pub fn evict(&mut self, applied: u64) {
        let first = self.first_slot();
        let count = applied.min(self.next_index()).saturating_sub(first + KEPT) as usize;
        let mut slots = std::mem::take(&mut self.slots);
        let mut term = None;
        for (position, slot) in slots.iter().take(count).enumerate() {
            if term.replace(slot.term) != Some(slot.term)
                || slot.bytes == 0
                || position + 1 == count
            {
                self.push_landmark(point(first + position as u64, &slot));
            }
        }
        slots.drop_first(count);
        self.slots = slots;
    }

    /// Makes `next` the last cold entry. The one before stays only where it is a landmark for another reason.
    fn push_landmark(&mut self, next: EntryPosition) {
        if let [.., before, last] = self.landmarks[..]
            && before.term == last.term
            && !self.recordless.contains_key(&last.index)
        {
            self.landmarks.pop();
        }
        self.landmarks.push(next);
    }

    /// The anchors that save the next startup a long scan, if this one needed it because the log was
    /// unreplicated before or was moved to this directory.
    #[must_use]
    pub fn missing_anchors(&self, applied: u64) -> Vec<EntryPosition> {
        let first = self.first_slot();
        if applied < first + ANCHOR_GAP {
            return Vec::new();
        }
        let (mut anchors, mut before) = (Vec::new(), None::<EntryPosition>);
        for (index, slot) in (first..=applied).zip(self.slots.iter()) {
            let current = point(index, &slot);
            if slot.bytes > 0 && before.is_none_or(|before| before.term != current.term) {
                anchors.extend(before.into_iter().chain([current]));
            } else if index.is_multiple_of(ANCHOR_GAP) || index + KEPT_AT_START == applied {
                anchors.push(current);
            }
            before = Some(current);
        }
        anchors
    }
}

impl EntryMapBuilder<'_> {
    /// Takes the entries up to a recent anchor from the journal alone, as cold ones. To be called before the
    /// first batch. `term_before` gives the term of the batch that ends at an offset.
    pub fn skip_anchored(
        &mut self,
        records: &GroupRecords,
        log_end: Offset,
        term_before: impl Fn(Offset) -> Option<u64>,
    ) {
        // An entry may be committed before it is durable here.
        let mut present = records.anchors.iter().rev().filter(|(_, (_, end))| *end <= log_end);
        let Some((newest, _)) = present.next() else { return };
        let Some((upto, _)) = present.find(|(index, _)| **index + KEPT_AT_START <= *newest) else {
            return;
        };
        let anchors = records.anchors.range(..=upto).map(|(index, at)| (*index, *at));
        let recordless = records.recordless.range(..=upto);
        let recordless = recordless.map(|(index, entry)| (*index, (entry.term, entry.offset)));
        let known: BTreeMap<u64, (u64, Offset)> = anchors.chain(recordless).collect();
        for (&index, &(term, end)) in known.range(self.map.next_index()..) {
            let entry = self.next.filter(|(at, _)| **at == index).map(|(_, entry)| entry);
            let before = self.map.last_term();
            // Each leader begins with an entry without records. Only batches from the time when the log had
            // one replica change the term by themselves, and they precede all such entries.
            let has_one_term = index == self.map.next_index()
                || (term == before && self.map.last().is_some())
                || (entry.is_some()
                    && (!self.map.recordless.is_empty() || term_before(end) == Some(before)));
            if !has_one_term || term < before || end < self.map.end() {
                return;
            }
            self.map.push_landmark(EntryPosition { index, term, end });
            if let Some(entry) = entry {
                self.map.recordless.insert(index, entry.kind.clone());
                self.next = self.remaining.next();
            }
        }
    }
}
