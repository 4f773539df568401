//! The verifying reader, through which fetches, replays, compaction, uploads and copies read a segment.
//!
//! | part of a batch | verified by |
//! |---|---|
//! | length, magic byte, attributes, records | Kafka's CRC, and the header's own limits |
//! | leader epoch | the log's leader epochs |
//! | base offset | the batches before and after it; next to a gap, the offset index or [`GapOffsets`] |
//!
//! A reader needs no lock, and stays valid if its segment is deleted.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use ottla_protocol::model::Offset;
use ottla_protocol::records::{Batch, BatchHeader, HEADER};

use super::damage::SharedDamage;
use super::gap_offsets::GapOffsets;
use super::scan::{
    Frame, FrameFault, Gaps, ScanError, check_header, check_order, find_frame, verify_crc,
};
use crate::error::LogError;
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::File;
use crate::handles::PartitionDir;
use crate::index::OffsetEntry;
use crate::index::entries::EntryCursor;
use crate::leader_epoch::LeaderEpochCache;

/// The read size for small batches. It fits the processor's cache.
const READ_BYTES: usize = 120 << 10;
/// A larger batch gets its buffer only once its CRC shows that the length is right.
const UNCHECKED_BYTES_MAX: usize = 16 << 20;
/// A larger batch is verified in pieces if its bytes are not needed. The kernel then copies them into a
/// buffer that stays in the processor's cache.
const VERIFIED_WHOLE_MAX: usize = 2 * READ_BYTES;

/// The start of a batch, or the end of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchBoundary {
    pub position: u64,
    /// The batches before it end at or below this offset, and those after it start at or above.
    pub offset: Offset,
}

impl BatchBoundary {
    pub(crate) const fn before(frame: &Frame) -> Self {
        Self { position: frame.position, offset: frame.header.base_offset }
    }
}

/// What the log knows of a segment's batches without reading them.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    pub(crate) base: Offset,
    pub(crate) end: BatchBoundary,
    pub(crate) gaps: Gaps,
    pub(crate) gap_at_end: Gaps,
    pub(crate) epochs: LeaderEpochCache,
    pub(crate) gap_offsets: GapOffsets,
}

impl Expected {
    /// Checks the header fields that the CRC does not cover, for a batch at `at`.
    pub(crate) fn check(&self, head: &[u8], at: BatchBoundary) -> Result<BatchHeader, FrameFault> {
        let header = check_header(head, self.end.position.saturating_sub(at.position), self.base)?;
        check_order(header, at.offset, self.gaps)?;
        self.gap_offsets.check(self.base, at.position, &header)?;
        if header.next_offset() > self.end.offset {
            return Err(FrameFault::OffsetRange(header.base_offset));
        }
        // An empty batch that stands for removed ones has the epoch of its last offset.
        match self.epochs.epoch_at(header.last_offset()) {
            Some(expected) if expected != header.leader_epoch => {
                Err(FrameFault::Epoch { found: header.leader_epoch, expected })
            }
            _ => Ok(header),
        }
    }
}

/// Reads a segment's batches in order, and returns only intact ones.
#[derive(Clone, Debug)]
pub struct SegmentReader {
    pub(crate) file: Arc<dyn File>,
    pub(crate) expected: Expected,
    dir: PartitionDir,
    damage: SharedDamage,
    at: BatchBoundary,
    /// No batch from this position on is read.
    stop: u64,
    /// The offset index, if the segment may have gaps.
    index: Option<EntryCursor<OffsetEntry>>,
    has_unindexed_gap: bool,
    unindexed_gaps: Gaps,
    /// The file's bytes from `at` on.
    buffer: Bytes,
    /// The last batch was verified in pieces. The next one probably is too, so only its header is read ahead.
    follows_large_batch: bool,
}

impl SegmentReader {
    pub(crate) fn new(
        file: Arc<dyn File>,
        dir: PartitionDir,
        damage: SharedDamage,
        expected: Expected,
    ) -> Self {
        let (at, stop) =
            (BatchBoundary { position: 0, offset: expected.base }, expected.end.position);
        Self {
            file,
            expected,
            dir,
            damage,
            at,
            stop,
            index: None,
            has_unindexed_gap: false,
            unindexed_gaps: Gaps::Allowed,
            buffer: Bytes::new(),
            follows_large_batch: false,
        }
    }

    /// A reader for a file outside any log, of which only its first offset and its end are known.
    #[must_use]
    pub fn of_file(file: Arc<dyn File>, base: Offset, end: BatchBoundary) -> Self {
        let (gaps, epochs) = (Gaps::Allowed, LeaderEpochCache::default());
        let expected = Expected {
            base,
            end,
            gaps,
            gap_at_end: gaps,
            epochs,
            gap_offsets: GapOffsets::default(),
        };
        Self::new(file, PartitionDir::unnamed(), SharedDamage::default(), expected)
    }

    pub(crate) fn starting_at(
        self,
        at: BatchBoundary,
        index: Option<EntryCursor<OffsetEntry>>,
    ) -> Self {
        Self { at, index, ..self }
    }

    /// For a file whose end is unknown, so that only the index can verify an offset after a gap.
    pub(crate) fn rejecting_unindexed_gaps(self) -> Self {
        Self { unindexed_gaps: Gaps::Rejected, ..self }
    }

    pub(crate) fn stopping_at(self, stop: u64) -> Self {
        Self { stop, ..self }
    }

    /// The end of the verified batches.
    #[must_use]
    pub const fn at(&self) -> BatchBoundary {
        self.at
    }

    #[must_use]
    pub const fn is_at_end(&self) -> bool {
        self.at.position >= self.stop
    }

    /// Whether an offset could not be verified, because the index is from Kafka or an earlier release.
    pub(crate) const fn has_unindexed_gap(&self) -> bool {
        self.has_unindexed_gap
    }

    /// The next batch, or `None` at the end.
    ///
    /// # Errors
    /// The batch is damaged or unreadable. The reader does not advance.
    pub fn next_batch(&mut self) -> Result<Option<(Frame, Bytes)>, LogError> {
        let Some(frame) = self.verify_next(usize::MAX).map_err(|error| self.report(error))? else {
            return Ok(None);
        };
        Ok(Some((frame, self.buffer.split_to(frame.header.size()))))
    }

    /// Verifies the batches that start before `position`. If the segment has no others, it also verifies
    /// that no records are missing after them, so that no caller goes on to the next segment over a loss.
    ///
    /// # Errors
    /// As [`Self::next_batch`].
    pub fn verify_up_to(&mut self, position: u64) -> Result<(), LogError> {
        while (self.at.position < position || self.is_at_end())
            && let Some(frame) =
                self.verify_next(VERIFIED_WHOLE_MAX).map_err(|error| self.report(error))?
        {
            self.buffer.advance(frame.header.size().min(self.buffer.len()));
        }
        Ok(())
    }

    /// Reads all remaining bytes at once. Only those that the reader passes afterwards are verified.
    pub(crate) fn load(&mut self) -> Result<Bytes, LogError> {
        let len = self.stop.saturating_sub(self.at.position) as usize;
        self.fill(len).map_err(|error| self.report(error.into()))?;
        Ok(self.buffer.clone())
    }

    /// After damage, moves to the next intact batch or to the segment's end.
    pub(crate) fn skip_damage(&mut self) -> Result<(), LogError> {
        let fail = |reader: &Self, error: std::io::Error| reader.report(error.into());
        let len = self.file.len().map_err(|error| fail(self, error))?.min(self.stop);
        let (mut from, offset) = (self.at.position + 1, self.at.offset.next());
        self.buffer.clear();
        while let Some(frame) = find_frame(&*self.file, from..len, self.expected.base, offset)
            .map_err(|error| fail(self, error))?
        {
            // Its CRC is right, but its offset may be damaged too, or it may be a record's value.
            let mut trial = Self { at: BatchBoundary::before(&frame), ..self.clone() };
            if trial.verify_next(VERIFIED_WHOLE_MAX).is_ok()
                && trial.check_successor(&frame).is_ok()
            {
                self.at = BatchBoundary::before(&frame);
                return Ok(());
            }
            from = frame.position + 1;
        }
        self.at = self.expected.end;
        Ok(())
    }

    fn report(&self, error: ScanError) -> LogError {
        let path = self.dir.path(SegmentFileName::live(self.expected.base, FileKind::Log));
        self.damage.record(&self.dir, LogError::from_scan(error, path, self.at.offset))
    }

    /// Verifies the next batch, and leaves its bytes at the start of the buffer unless it exceeds `load_max`.
    fn verify_next(&mut self, load_max: usize) -> Result<Option<Frame>, ScanError> {
        let (at, end) = (self.at, self.expected.end);
        let fault = |fault| ScanError::Fault { position: at.position, fault };
        if self.is_at_end() {
            let ends_early = at.position >= end.position && at.offset < end.offset;
            return match ends_early && self.expected.gap_at_end == Gaps::Rejected {
                true => {
                    Err(fault(FrameFault::OffsetOrder { base: end.offset, expected: at.offset }))
                }
                false => Ok(None),
            };
        }
        self.fill(HEADER)?;
        let header = self.expected.check(&self.buffer, at).map_err(fault)?;
        let frame = Frame { position: at.position, header };
        self.follows_large_batch = header.size() > load_max;
        if header.size() > UNCHECKED_BYTES_MAX.min(load_max).max(self.buffer.len()) {
            verify_crc(&*self.file, &frame)?;
        }
        if header.size() <= load_max.max(self.buffer.len()) {
            self.fill(header.size())?;
            Batch::parse(&self.buffer)
                .and_then(|batch| batch.check_crc())
                .map_err(|error| fault(error.into()))?;
        }
        match self.indexed_offset(at.position) {
            Some(last) if last != header.last_offset() => {
                return Err(fault(FrameFault::Indexed {
                    found: header.last_offset(),
                    indexed: last,
                }));
            }
            None if header.base_offset > at.offset => {
                check_order(header, at.offset, self.unindexed_gaps).map_err(fault)?;
                self.check_successor(&frame)?;
                self.has_unindexed_gap = true;
            }
            _ => {}
        }
        self.at = BatchBoundary { position: frame.end(), offset: header.next_offset() };
        Ok(Some(frame))
    }

    /// The last offset that the index has for the batch at `position`.
    fn indexed_offset(&mut self, position: u64) -> Option<Offset> {
        let entry = self.index.as_mut()?.seek(|entry| u64::from(entry.position) < position)?;
        (u64::from(entry.position) == position).then(|| entry.offset(self.expected.base))
    }

    /// Fails if the batch at the start of the buffer overlaps the next one.
    fn check_successor(&self, frame: &Frame) -> Result<(), ScanError> {
        if frame.end() >= self.expected.end.position {
            return Ok(());
        }
        let size = frame.header.size();
        let next = match self.buffer.get(size..size + HEADER) {
            Some(head) => BatchHeader::parse(head),
            None => BatchHeader::parse(&self.file.read_bytes_at(frame.end(), HEADER)?),
        };
        let Ok(next) = next else { return Ok(()) };
        let order = check_order(next, frame.header.next_offset(), Gaps::Allowed);
        order.map(drop).map_err(|fault| ScanError::Fault { position: frame.position, fault })
    }

    /// Buffers `needed` bytes, unless the file ends first.
    fn fill(&mut self, needed: usize) -> std::io::Result<()> {
        if self.buffer.len() < needed {
            // A batch that the buffer cuts off is read again, so only the next header follows a large one.
            let is_large = needed > READ_BYTES / 4 || self.follows_large_batch;
            let len = if is_large { needed + HEADER } else { READ_BYTES };
            let left = self.stop.saturating_sub(self.at.position) as usize;
            self.buffer = Bytes::new();
            self.buffer = self.file.read_bytes_at(self.at.position, len.min(left).max(needed))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use ottla_protocol::model::Timestamp;
    use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};

    use super::*;
    use crate::fs::{FileSystem, MemoryFileSystem, OpenMode};

    #[test]
    fn a_large_batch_is_verified_without_loading_it() {
        let (mut batch, value) =
            (BatchBuilder::new(Compression::new(Codec::None, None)), vec![7; 3 << 20]);
        batch.push(NewRecord { value: Some(&value), ..NewRecord::at(Timestamp(0)) }).unwrap();
        let (batch, fs) = (batch.build().unwrap(), MemoryFileSystem::new());
        fs.create_dir_all("/data".as_ref()).unwrap();
        let file = fs.open("/data/log".as_ref(), OpenMode::Create).unwrap();
        file.write_all_at(&[IoSlice::new(&batch)], 0).unwrap();
        let end = BatchBoundary { position: batch.len() as u64, offset: Offset(1) };
        let open = || SegmentReader::of_file(Arc::clone(&file), Offset::ZERO, end);
        let mut reader = open();
        reader.verify_next(VERIFIED_WHOLE_MAX).unwrap();
        assert!(reader.at() == end && reader.buffer.len() <= READ_BYTES);
        open().verify_up_to(end.position).unwrap();
        assert_eq!(open().next_batch().unwrap().unwrap().1, batch);
        file.write_all_at(&[IoSlice::new(&[8])], 2 << 20).unwrap();
        assert!(matches!(open().verify_up_to(end.position), Err(LogError::Damaged(_))));
    }
}
