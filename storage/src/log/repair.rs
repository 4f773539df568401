//! Repairs a damaged range with another replica's batches.
//!
//! The batches overwrite only the damaged bytes. So nothing is removed, the indexes stay valid, and a crash
//! leaves at worst the same range damaged. The caller finds the other replica.
//!
//! Invariant: only the batches that were there are written. A copy that was compacted differently is refused,
//! because mixing two compactions can bring back a deleted key or an aborted record.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, Timestamp};
use ottla_protocol::records::{Batch, BatchIter};

use super::inspection::{DamagedRange, UNKNOWN_SIZE};
use super::{OpenContext, PartitionLog};
use crate::error::LogError;
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::{OpenMode, bad_blocks};
use crate::segment::scan::Gaps;
use crate::segment::{BatchBoundary, Expected, FileLengths, Segment};

/// How another replica's batches compare with a damaged range.
#[derive(Debug)]
pub enum CopyCheck {
    Matches(Replacement),
    /// Only the rest of the range can show whether they were compacted alike.
    NeedsMore,
    Differs,
}

/// Verified batches for the start of a damaged range.
#[derive(Debug)]
pub struct Replacement {
    bytes: Bytes,
    end: BatchBoundary,
}

impl DamagedRange {
    #[must_use]
    pub fn is_repaired(&self) -> bool {
        self.from.position >= self.expected.end.position || self.offsets().is_empty()
    }

    /// A record that another log must have, if the range's own leader epochs are unknown. Logs that share a
    /// record's offset and epoch have the same history before it. If no epoch is known, the record must be
    /// committed there instead.
    #[must_use]
    pub fn common_record(&self) -> Option<(Offset, LeaderEpoch)> {
        match self.expected.epochs.entries().first() {
            Some(first) => (first.start > self.from.offset).then_some((first.start, first.epoch)),
            None => Some((self.offsets().end.plus(-1), LeaderEpoch::NONE)),
        }
    }

    /// Keeps `bytes` for an accepted loss, if they are intact batches at the start of [`Self::lost_offsets`],
    /// however they were compacted.
    pub fn salvage(&mut self, bytes: &[u8]) -> bool {
        let mut any_size = self.expected.clone();
        any_size.end.position = UNKNOWN_SIZE;
        let (all, end) = self.salvaged.get_or_insert_with(|| (Vec::new(), self.from));
        let Some((next, _)) = Self::follow(&any_size, *end, bytes) else { return false };
        all.extend_from_slice(bytes);
        *end = next;
        !bytes.is_empty()
    }

    /// Records that compaction has left no batch after the salvaged ones.
    pub fn salvage_gap(&mut self) {
        if let Some((_, end)) =
            self.salvaged.as_mut().filter(|_| self.expected.gaps == Gaps::Allowed)
        {
            end.offset = self.expected.end.offset;
        }
    }

    /// Keeps the salvaged batches only as far as all their transactions end among them.
    ///
    /// They may come from a less compacted copy. If this log's cleaner has removed them as aborted, it has
    /// dropped their entry in the transaction index, or their marker too, and they would count as committed.
    pub fn drop_unended_transactions(&mut self) {
        let is_compacted = self.needs_whole_copy();
        let Some((bytes, end)) = self.salvaged.as_mut().filter(|_| is_compacted) else { return };
        let mut open = BTreeSet::new();
        let mut at = self.from;
        // The last boundary at which no transaction was open.
        let mut kept = self.from;
        for batch in BatchIter::new(bytes).map_while(Result::ok) {
            let header = batch.header();
            if header.attributes.is_control() {
                open.remove(&header.producer_id);
            } else if header.attributes.is_transactional() && header.records_count > 0 {
                open.insert(header.producer_id);
            }
            let position = at.position + header.size() as u64;
            at = BatchBoundary { position, offset: header.next_offset() };
            if open.is_empty() {
                kept = at;
            }
        }
        if !open.is_empty() {
            bytes.truncate((kept.position - self.from.position) as usize);
            *end = kept;
        }
    }

    #[must_use]
    pub fn salvaged(&self) -> &[u8] {
        self.salvaged.as_ref().map_or(&[], |(bytes, _)| bytes)
    }

    /// The offsets after the salvaged batches.
    #[must_use]
    pub fn lost_offsets(&self) -> std::ops::Range<Offset> {
        self.salvaged.as_ref().map_or(self.from, |(_, end)| *end).offset..self.offsets().end
    }

    /// Whether only a copy of the whole range can repair it, because compaction may have changed it.
    #[must_use]
    pub fn needs_whole_copy(&self) -> bool {
        self.expected.gaps == Gaps::Allowed
    }

    /// Where batches end if they are valid from `at` on, and whether compaction has left them as they were.
    fn follow(
        expected: &Expected,
        mut at: BatchBoundary,
        mut rest: &[u8],
    ) -> Option<(BatchBoundary, bool)> {
        let mut has_all_records = true;
        while !rest.is_empty() {
            let is_intact = Batch::parse(rest).is_ok_and(|batch| batch.check_crc().is_ok());
            let header = expected.check(rest, at).ok().filter(|_| is_intact)?;
            has_all_records &= header.base_offset == at.offset
                && i64::from(header.records_count) == header.next_offset().since(at.offset)
                && !header.attributes.has_delete_horizon();
            at = BatchBoundary {
                position: at.position + header.size() as u64,
                offset: header.next_offset(),
            };
            rest = &rest[header.size()..];
        }
        Some((at, has_all_records))
    }

    /// Compares all batches that another replica has in this range below `read_to`.
    #[must_use]
    pub fn check_copy(&self, bytes: Bytes, read_to: Offset) -> CopyCheck {
        let Some((at, has_all_records)) = Self::follow(&self.expected, self.from, &bytes) else {
            return CopyCheck::Differs;
        };
        let end = self.expected.end;
        let is_original = has_all_records && self.expected.gaps == Gaps::Rejected;
        let may_end = at.offset < end.offset || end.position == UNKNOWN_SIZE;
        // The first batches of a less compacted copy can have the same size as the whole range here.
        let fills = at.position == end.position
            && read_to >= end.offset
            && (at.offset == end.offset || self.expected.gaps == Gaps::Allowed);
        if fills || (is_original && may_end && at != self.from) {
            CopyCheck::Matches(Replacement { bytes, end: at })
        } else if read_to < end.offset && end.position != UNKNOWN_SIZE {
            CopyCheck::NeedsMore
        } else {
            CopyCheck::Differs
        }
    }
}

impl PartitionLog {
    /// Whether the range's segment is unchanged since it was inspected.
    #[must_use]
    pub fn has_range(&self, range: &DamagedRange) -> bool {
        !self.health.needs_reopen()
            && self.segments.iter().any(|segment| segment.damage.is_same(&range.version))
    }

    /// Writes `replacement` durably, and shortens `range` by it. Returns false if the segment has changed.
    /// Another inspection then clears the segment's damage.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn repair(
        &mut self,
        range: &mut DamagedRange,
        replacement: &Replacement,
    ) -> Result<bool, LogError> {
        if !self.has_range(range) {
            return Ok(false);
        }
        let base = range.expected.base;
        let path = self.dir.path(SegmentFileName::live(base, FileKind::Log));
        let file =
            self.dir.fs.open(&path, OpenMode::Create).map_err(LogError::io("open", &path))?;
        if self.segments.iter().chain(&self.detached).all(|segment| segment.base() != base) {
            // A truncation must remove the new file too.
            self.detached.push(Segment::load(
                &self.dir,
                base,
                FileLengths::default(),
                None,
                Timestamp::NONE,
            ));
        }
        let (from, to) = (range.from.position, range.expected.end.position);
        let written = bad_blocks::write_over(&*file, &replacement.bytes, from, to);
        written.map_err(LogError::io("repair", &path))?;
        if let Err(error) = file.sync_data() {
            self.fail_flush(&error);
            return Err(LogError::io("sync", &path)(error));
        }
        if range.from.position == 0 {
            self.sync_dir()?;
        }
        range.from = replacement.end;
        let index = self.segment_index(base);
        if index + 1 < self.segments.len() && self.segments[index].base() == base {
            self.segments[index].extend_to(range.from.position);
        }
        if range.is_repaired() && self.segments[index].pinned().is_none() {
            // The cached handle may be that of a deleted file.
            self.segments[index].close_handles(&self.dir);
        }
        Ok(true)
    }

    /// A log that was opened with damage or missing segments lacks records that are still on disk. After a
    /// repair, this returns its replacement. Any other log needs none.
    ///
    /// # Errors
    /// The disk fails.
    pub fn reopen_repaired(&self, now: Now) -> Result<Option<Self>, LogError> {
        if self.is_writable() && self.missing_segments().is_none() {
            return Ok(None);
        }
        let Some(context) = self.opened_with.as_deref().filter(|_| self.truncations.count() == 0)
        else {
            return self.reopen(now).map(Some);
        };
        let (fs, dir) = (std::sync::Arc::clone(&self.dir.fs), self.dir.root.to_path_buf());
        let context = OpenContext { now, ..context.clone() };
        Self::open(fs, dir, self.settings.clone(), &context).map(|(log, _)| Some(log))
    }
}
