//! Reads the intact parts of a log for a rebuild, also beyond the damage at which opening has ended the log.
//!
//! Invariant: damaged or missing records never look like a gap that compaction has left.

use std::io::ErrorKind;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::model::Offset;

use super::PartitionLog;
use super::inspection::UNKNOWN_END;
use crate::error::LogError;
use crate::fs::OpenMode;
use crate::leader_epoch::LeaderEpochCache;
use crate::segment::scan::Gaps;
use crate::segment::{BatchBoundary, Expected, Segment, SegmentReader, SharedDamage};

/// Small, because a response shares its connection with Raft.
const READ_BYTES: usize = 1 << 20;

/// Asks a log for its first intact batches within `offsets`.
#[derive(Clone, Debug)]
pub struct IntactRequest {
    pub offsets: Range<Offset>,
    /// [`IntactRead::position`] of the previous read. Only a hint, which spares the damaged log's indexes.
    pub position: u64,
    /// The reader's leader epochs, if it is another log. The read ends where the two histories part.
    pub epochs: Option<LeaderEpochCache>,
}

/// All batches that a log has within `offsets`. From the requested offset up to there, it is not intact.
#[derive(Clone, Debug)]
pub struct IntactRead {
    /// Ends at the requested offset if the log has nothing more for this reader.
    pub offsets: Range<Offset>,
    pub batches: Bytes,
    /// Where the last batch is in its segment.
    pub position: u64,
    /// Changes if the log is truncated, or compacted below the end of the requested offsets.
    pub version: u32,
    pub deleted_below: Offset,
}

impl IntactRead {
    /// A read without batches, from a source that never changes.
    #[must_use]
    pub const fn empty(offsets: Range<Offset>) -> Self {
        Self {
            offsets,
            batches: Bytes::new(),
            position: 0,
            version: 0,
            deleted_below: Offset::ZERO,
        }
    }
}

/// The half of a read that needs no lock.
#[derive(Debug)]
#[must_use]
pub struct LocatedIntact {
    /// The result if the segment is not intact from the requested offset on.
    skipped: IntactRead,
    from: Offset,
    reader: Option<SegmentReader>,
    is_last: bool,
    /// Kafka's cleaner leaves gaps between segments.
    may_end_early: bool,
}

impl PartitionLog {
    /// The segments in the folder, in order.
    pub(super) fn stored_segments(&self) -> Vec<&Segment> {
        let mut all: Vec<_> = self.segments.iter().chain(&self.detached).collect();
        all.sort_by_key(|segment| segment.base());
        all
    }

    /// No stored batch ends after this offset.
    #[must_use]
    pub fn stored_end(&self) -> Offset {
        if self.is_writable() { self.log_end } else { UNKNOWN_END }
    }

    pub(super) fn stored_epochs(&self) -> LeaderEpochCache {
        let seals = (!self.is_writable()).then(|| self.seals.read(&self.dir).ok()).flatten();
        seals
            .and_then(|seals| self.checkpointed_epochs(&seals))
            .unwrap_or_else(|| self.epochs.clone())
    }

    /// Where the first segment starts, or should start.
    pub(super) fn stored_start(&self) -> Offset {
        let first = self.segments[0].base();
        let Some(missing) = self.missing_segments().filter(|missing| missing.start < first) else {
            return first;
        };
        // The range begins at the log start offset, which may be in the middle of a batch.
        self.segment_check.marker.map_or(missing.start, |marker| marker.min(missing.start))
    }

    pub(super) fn version_below(&self, end: Offset) -> u32 {
        let (end, mut closed) = (end.min(self.seals.compacted.within), self.stored_segments());
        closed.pop();
        closed.retain(|segment| segment.base() < end);
        let sizes = closed.iter().flat_map(|segment| [segment.base().get() as u64, segment.size()]);
        let numbers = sizes.chain([self.truncations.count()]);
        numbers.fold(0, |crc, number| crc32c::crc32c_append(crc, &number.to_be_bytes()))
    }

    /// # Errors
    /// The disk fails.
    pub fn locate_intact(&self, request: &IntactRequest) -> Result<LocatedIntact, LogError> {
        if self.health.needs_reopen() {
            self.check_writable()?;
        }
        let (Range { start: from, end }, segments) =
            (request.offsets.clone(), self.stored_segments());
        let common = request
            .epochs
            .as_ref()
            .map_or(end, |theirs| common_end((&self.stored_epochs(), self.stored_end()), theirs));
        let count = segments.partition_point(|segment| segment.base() <= from);
        let next = segments.get(count).map_or_else(|| self.stored_end(), |segment| segment.base());
        let (to, is_last) = (next.min(end).min(common).max(from), count == segments.len());
        let reader = match segments[..count].last().filter(|_| from < to) {
            Some(segment) => self.stored_reader(segment, next, request)?,
            None => None,
        };
        let skipped = IntactRead {
            version: self.version_below(end),
            deleted_below: self.stored_start(),
            ..IntactRead::empty(to..to)
        };
        let may_end_early = !is_last && next <= self.seals.compacted.between;
        Ok(LocatedIntact { skipped, from, reader, is_last, may_end_early })
    }

    /// `None` if the file is missing.
    fn stored_reader(
        &self,
        segment: &Segment,
        next: Offset,
        request: &IntactRequest,
    ) -> Result<Option<SegmentReader>, LogError> {
        let (base, path, from) =
            (segment.base(), segment.log_path(&self.dir), request.offsets.start);
        let (file, size, damage) = if self.is_writable() {
            match segment.readable_file(&self.dir) {
                Err(LogError::Damaged(_)) => return Ok(None),
                file => (file?, segment.size(), segment.damage.clone()),
            }
        } else {
            let file = match self.dir.fs.open(&path, OpenMode::Read) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                file => file.map_err(LogError::io("open", &path))?,
            };
            let seals =
                self.seals.read(&self.dir).map_err(LogError::io("read the seal of", &path))?;
            let sealed = seals.by_base.get(&base).map_or(0, |seal| seal.log_bytes);
            let size = file.len().map_err(LogError::io("read", &path))?.max(sealed);
            (file, size, SharedDamage::default())
        };
        // Without a known end, only the absence of gaps verifies the last batch's offset.
        let is_dense = next == UNKNOWN_END && base >= self.seals.compacted.within;
        let expected = Expected {
            base,
            end: BatchBoundary { position: size, offset: next },
            gaps: if is_dense { Gaps::Rejected } else { self.gaps_in(segment) },
            gap_at_end: Gaps::Allowed,
            epochs: self.stored_epochs(),
            gap_offsets: segment.gap_offsets.clone(),
        };
        let at = match self.header_at(&path, request.position) {
            Some(last) if from > base && last.next_offset() == from => {
                BatchBoundary { position: request.position, offset: last.base_offset }
            }
            _ => BatchBoundary { position: 0, offset: base },
        };
        let reader = SegmentReader::new(file, self.dir.clone(), damage, expected);
        Ok(Some(reader.starting_at(at, self.gap_index(segment, at.position))))
    }
}

/// Logs that have a record of the same offset and leader epoch have the same history up to it.
fn common_end((ours, end): (&LeaderEpochCache, Offset), theirs: &LeaderEpochCache) -> Offset {
    let shared = theirs.entries().iter().rev().find_map(|entry| {
        let (_, end) = ours.end_offset(entry.epoch, end);
        let end = end.min(theirs.end_offset(entry.epoch, UNKNOWN_END).1);
        (end > entry.start && ours.epoch_at(end.plus(-1)) == Some(entry.epoch)).then_some(end)
    });
    shared.unwrap_or(Offset::ZERO)
}

impl LocatedIntact {
    /// A read of a segment outside any log. Its result is `skipped` if no batch from `from` on is intact.
    pub(crate) const fn of_reader(
        reader: SegmentReader,
        from: Offset,
        skipped: IntactRead,
    ) -> Self {
        Self { skipped, from, reader: Some(reader), is_last: false, may_end_early: false }
    }

    /// # Errors
    /// The disk fails.
    pub fn read(self) -> Result<IntactRead, LogError> {
        let Self { skipped, from, reader, is_last, may_end_early } = self;
        let Some(mut reader) = reader else { return Ok(skipped) };
        let to = skipped.offsets.end;
        let (mut offsets, mut batches, mut position) = (from..from, Vec::new(), 0);
        while offsets.end < to && batches.len() < READ_BYTES {
            match reader.next_batch() {
                Ok(Some((frame, _))) if frame.header.next_offset() <= from => {}
                Ok(Some((frame, _))) if frame.header.base_offset >= to => offsets.end = to,
                Ok(Some((frame, bytes))) => {
                    batches.extend_from_slice(&bytes);
                    (offsets.end, position) = (frame.header.next_offset().min(to), frame.position);
                }
                Ok(None) if may_end_early => offsets.end = to,
                Ok(None) if is_last => break,
                Ok(None) | Err(LogError::Damaged(_)) if !offsets.is_empty() => break,
                Ok(None) => return Ok(skipped),
                Err(LogError::Damaged(_)) => {
                    reader.skip_damage()?;
                    let after = reader.at().offset.clamp(from, to);
                    offsets = after..after;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(IntactRead { offsets, batches: batches.into(), position, ..skipped })
    }
}
