//! Finds cold entries by counting batch headers from the nearest anchor or landmark.
//!
//! The scan runs in short steps, and reports headers that contradict the entry map as damage. It caches
//! nothing, and does not hold the map's lock while it reads.

use std::io;
use std::ops::ControlFlow;

use ottla_protocol::model::Offset;
use ottla_protocol::records::BatchHeader;
use ottla_storage::{LogError, Verification};

use super::{GroupLog, epoch_of};
use crate::raft::entry_map::continues;
use crate::raft::journal::EntryPosition;
use crate::raft::{Batch, CommittedLeaderId, Entry, Payload};

/// Headers that a search reads under the partition's lock before it lets other tasks run.
const STEP: u64 = if cfg!(test) { 5 } else { 128 };

impl GroupLog {
    /// Where entry `index` ends, without a read: a lower bound where it is cold, `None` where it is purged.
    pub(in crate::raft) fn min_end_offset(&self, index: u64) -> Option<Offset> {
        let exact = self.with_map(|map| map.point(index));
        exact.or_else(|| self.nearest(|point| point.index <= index)).map(|point| point.end)
    }

    /// The entry with this index; the purge point counts.
    pub(in crate::raft) async fn find_point(
        &self,
        index: u64,
    ) -> io::Result<Option<EntryPosition>> {
        match self.with_map(|map| (map.point(index), map.is_cold(index))) {
            (None, true) => self.search(|point| point.index <= index).await,
            (known, _) => Ok(known),
        }
    }

    /// The newest entry all of whose records lie below `offset`.
    pub(in crate::raft) async fn find_last_entry_below(
        &self,
        offset: Offset,
    ) -> io::Result<Option<EntryPosition>> {
        match self.with_map(|map| map.last_entry_below(offset)) {
            None => self.search(|point| point.end <= offset).await,
            known => Ok(known),
        }
    }

    /// The last anchor, landmark or purge point for which `is_before` holds.
    fn nearest(&self, is_before: impl Fn(&EntryPosition) -> bool) -> Option<EntryPosition> {
        let landmark = self.with_map(|map| map.last_landmark(&is_before)).filter(&is_before)?;
        let anchor = self.journal.last_anchor(self.id, is_before);
        Some(anchor.filter(|anchor| anchor.index > landmark.index).unwrap_or(landmark))
    }

    /// The last cold entry for which `is_before` holds.
    async fn search(
        &self,
        is_before: impl Fn(&EntryPosition) -> bool,
    ) -> io::Result<Option<EntryPosition>> {
        let Some(mut at) = self.nearest(&is_before) else { return Ok(None) };
        loop {
            let step = self.read_cold(at, STEP, u64::MAX)?;
            if step.is_empty() {
                match self.with_map(|map| map.purged()).filter(|purged| purged.index > at.index) {
                    Some(purged) if is_before(&purged) => at = purged,
                    Some(_) => return Ok(None),
                    None => return Ok(Some(at)),
                }
            }
            for (point, _) in step {
                if !is_before(&point) {
                    return Ok(Some(at));
                }
                at = point;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Up to `count` cold entries that follow `after`, of `bytes_max` in all unless the first is larger.
    /// Empty where the next entry is not cold.
    pub(in crate::raft) fn read_cold(
        &self,
        after: EntryPosition,
        count: u64,
        bytes_max: u64,
    ) -> io::Result<Vec<(EntryPosition, Entry)>> {
        let first = after.index + 1;
        let next = self.with_map(|map| {
            let landmark = map.next_landmark(after.index).filter(|_| map.is_cold(first))?;
            Some((landmark, map.entry(landmark.index)))
        });
        let (landmark, last_batch) = match next {
            None => return Ok(Vec::new()),
            Some((at, Some(recordless))) if at.index == first => return Ok(vec![(at, recordless)]),
            Some((at, recordless)) => (at, at.index - u64::from(recordless.is_some())),
        };
        let headers = self.headers(after.end, count.min(last_batch - after.index), bytes_max)?;
        let (mut found, mut base) = (Vec::with_capacity(headers.len()), after.end);
        let gap_limit =
            self.partition.inspect(|log, _| log.gap_limit()).map_err(io::Error::other)?;
        for (index, header) in (first..).zip(headers) {
            let term = if index == landmark.index { landmark.term } else { after.term };
            let end = header.next_offset();
            let end_matches =
                if index == last_batch { end == landmark.end } else { end < landmark.end };
            if !continues(base, header.base_offset, gap_limit)
                || header.leader_epoch != epoch_of(term)
                || !end_matches
            {
                break;
            }
            let bytes = u32::try_from(header.size()).unwrap_or(u32::MAX);
            let payload = Payload::Batch(Batch::Stored { base: header.base_offset, end, bytes });
            let entry = Entry { term: CommittedLeaderId::new(term), index, payload };
            found.push((EntryPosition { index, term, end }, entry));
            base = end;
        }
        // Entries that were purged meanwhile may have been deleted or compacted.
        if found.is_empty() && self.with_map(|map| map.is_cold(first)) {
            // The cause may also be the header of the batch before.
            for offset in [base.plus(-1), base] {
                drop(self.partition.read_stored(offset, Offset(i64::MAX), 0, Verification::Check));
            }
            if !self.is_damaged() {
                self.on_inconsistency(base);
            }
            let text = format!("the batch at offset {base} is not entry {first}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(found)
    }

    pub(in crate::raft) fn is_damaged(&self) -> bool {
        self.partition.known_damage().is_some_and(|all| !all.is_empty())
    }

    /// The headers from offset `from` on, as far as they are undamaged.
    fn headers(&self, from: Offset, count: u64, bytes_max: u64) -> io::Result<Vec<BatchHeader>> {
        let (mut headers, mut bytes) = (Vec::new(), 0);
        let mut visit = |header: &BatchHeader, end: Offset| {
            bytes += header.size() as u64;
            if bytes <= bytes_max || headers.is_empty() {
                headers.push(*header);
            }
            let wants_more =
                bytes < bytes_max && (headers.len() as u64) < count && header.next_offset() < end;
            if wants_more { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let read = self.partition.inspect(|log, _| {
            let end = log.locked_read_end(from);
            log.for_each_header(from, |header| visit(header, end))
        });
        match read.map_err(io::Error::other)? {
            Ok(()) | Err(LogError::Damaged(_)) => Ok(headers),
            Err(error) => {
                self.partition.report_log_error(&error);
                Err(io::Error::other(error))
            }
        }
    }
}
