//! Validates the batches of a block as it is downloaded, and writes it to the cache.
//!
//! This module sends no requests. Invariant: a block becomes visible only after all of it has been validated.
//!
//! A batch's checksum covers its records but not its base offset or leader epoch. The segment's header
//! checksums do. In a segment without them, an offset is trusted if it follows the previous batch, and where
//! compaction left gaps, the same batches must be downloaded twice.

use std::io::{self, IoSlice};
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_platform::memory::Pool;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;
use ottla_storage::fs::{File, FileSystem as _, MemoryFileSystem, OpenMode};
use ottla_tiering_model::batch_parser::{BatchParser, StreamError};
use ottla_tiering_model::checksums::add_header;

use super::block_cache::{Block, BlockCache, BlockId};
use super::layout::SegmentLayout;
use super::verified_file::PageChecksums;

/// Why a block was not accepted.
#[derive(Debug)]
pub(super) enum BlockError {
    Disk(io::Error),
    /// The bytes are certainly invalid.
    Corrupt(String),
    /// The headers are unexpected but may be valid. Holds a checksum of all batch headers.
    Suspicious(u32),
}

/// Writes a block incrementally. A caller that abandons an incomplete block must call [`Self::abort`].
#[derive(Debug)]
pub(super) struct BlockWriter {
    cache: Arc<BlockCache>,
    id: BlockId,
    validator: BlockValidator,
    /// The target file; `None` before the first part.
    file: Option<Arc<dyn File>>,
    is_cached: bool,
    written: u64,
    pages: PageChecksums,
    /// The whole block, if it arrived in one buffer.
    whole: Option<Bytes>,
}

impl BlockWriter {
    /// `is_cached` is false if the disk cannot store the block. It is then kept in memory for the waiting
    /// readers.
    pub(super) fn new(
        cache: &Arc<BlockCache>,
        id: BlockId,
        layout: &SegmentLayout,
        is_cached: bool,
    ) -> Self {
        let validator = BlockValidator::new(layout, &id.range);
        Self {
            cache: Arc::clone(cache),
            id,
            validator,
            file: None,
            is_cached,
            written: 0,
            pages: PageChecksums::default(),
            whole: None,
        }
    }

    pub(super) fn range(&self) -> Range<u64> {
        self.id.range.clone()
    }

    /// Validates and writes the next part. Blocks on disk I/O.
    pub(super) fn append(&mut self, part: &[Bytes]) -> Result<(), BlockError> {
        let validated = part.iter().try_for_each(|buffer| self.validator.feed(buffer));
        validated.map_err(|error| BlockError::Corrupt(error.to_string()))?;
        let mut written = self.write(part);
        if let Err(error) = &written
            && self.is_cached
        {
            tracing::warn!(%error, "cannot cache a block from tiered storage on disk");
            self.cache.record_write_error(error);
            if self.written == 0 {
                self.abort();
                self.is_cached = false;
                written = self.write(part);
            }
        }
        written.map_err(BlockError::Disk)?;
        part.iter().for_each(|buffer| self.pages.append(buffer));
        self.written += part.iter().map(|buffer| buffer.len() as u64).sum::<u64>();
        if let [only] = part
            && only.len() as u64 == self.id.range.end - self.id.range.start
        {
            self.whole = Some(only.clone());
        }
        Ok(())
    }

    fn write(&mut self, part: &[Bytes]) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None if self.is_cached => self.cache.create(&self.id)?,
            None => in_memory()?,
        };
        let file = self.file.insert(file);
        if self.written == 0 {
            file.preallocate(self.id.range.end - self.id.range.start)?;
        }
        let buffers: Vec<IoSlice<'_>> = part.iter().map(|buffer| IoSlice::new(buffer)).collect();
        file.write_all_at(&buffers, self.written)
    }

    /// Completes the block, and returns it with the offset after its last record. `before` is the checksum of
    /// the previous suspicious download. Blocks on disk I/O.
    pub(super) fn finish(
        &mut self,
        before: Option<u32>,
        memory: &Pool,
    ) -> Result<(Block, Offset), BlockError> {
        match self.validator.finish() {
            Ok(()) => {}
            Err(BlockError::Suspicious(checksum)) if before == Some(checksum) => {}
            Err(error) => return Err(error),
        }
        let Some(mut file) = self.file.take() else {
            return Err(BlockError::Corrupt("the block is empty".to_owned()));
        };
        // Waiting readers get the in-memory bytes, and a stalled client may keep them for long.
        let bytes = self.written as usize;
        let whole = if std::mem::take(&mut self.is_cached) {
            file = self.cache.commit(&self.id, file, std::mem::take(&mut self.pages));
            let whole = self.whole.take().filter(|_| bytes <= memory.free() / 2);
            whole.map(|whole| memory.charge(bytes).attach(whole))
        } else {
            Some(
                memory
                    .charge(bytes)
                    .attach(file.read_bytes_at(0, bytes).map_err(BlockError::Disk)?),
            )
        };
        let range = self.id.range.clone();
        let file = whole.map_or(file, |whole| Arc::new(BytesFile(whole)));
        Ok((Block { file, range }, self.validator.offsets.next))
    }

    /// Discards the incomplete block. Blocks on disk I/O.
    pub(super) fn abort(&mut self) {
        if self.file.take().is_some() && self.is_cached {
            self.cache.abort(&self.id);
        }
    }
}

fn in_memory() -> io::Result<Arc<dyn File>> {
    MemoryFileSystem::new().open(Path::new("piece"), OpenMode::CreateNew)
}

/// Validates the batches of a block incrementally.
#[derive(Debug)]
struct BlockValidator {
    parser: BatchParser,
    offsets: OffsetCheck,
    /// The header checksum that the segment has for the block's end.
    checksum: Option<u32>,
}

#[derive(Debug)]
struct OffsetCheck {
    base: Offset,
    to: Offset,
    epochs: RangeInclusive<LeaderEpoch>,
    /// The expected base offset of the next batch; `None` if unknown.
    expected: Option<Offset>,
    /// The lowest valid base offset of the next batch.
    next: Offset,
    /// The expected end offset; `None` unless this is the segment's last block.
    end: Option<Offset>,
    is_suspicious: bool,
    checksum: u32,
}

impl BlockValidator {
    fn new(layout: &SegmentLayout, range: &Range<u64>) -> Self {
        let SegmentLayout { segment, checksums, .. } = layout;
        let (first, checksum) =
            checksums.before(range.start).zip(checksums.before(range.end)).unzip();
        let offsets = OffsetCheck {
            base: segment.base,
            to: segment.to,
            epochs: segment.first_epoch..=segment.last_epoch,
            expected: (range.start == 0).then_some(segment.base),
            next: segment.base,
            end: (range.end == segment.bytes).then_some(segment.to),
            is_suspicious: false,
            checksum: first.unwrap_or(0),
        };
        Self { parser: BatchParser::default(), offsets, checksum }
    }

    fn feed(&mut self, bytes: &[u8]) -> Result<(), StreamError> {
        let Self { parser, offsets, .. } = self;
        parser.feed(bytes, |header, position| offsets.check(header, position))
    }

    fn finish(&self) -> Result<(), BlockError> {
        if !self.parser.is_complete() {
            return Err(BlockError::Corrupt(StreamError::Truncated.to_string()));
        }
        let OffsetCheck { expected, end, is_suspicious, checksum, .. } = &self.offsets;
        let ends_elsewhere = end.is_some() && expected != end;
        match self.checksum {
            Some(stored) if stored != *checksum => Err(BlockError::Corrupt(format!(
                "the batch headers have the checksum {checksum:08x} instead of {stored:08x}"
            ))),
            None if *is_suspicious || ends_elsewhere => Err(BlockError::Suspicious(*checksum)),
            _ => Ok(()),
        }
    }
}

impl OffsetCheck {
    fn check(&mut self, header: &BatchHeader, position: u64) -> Result<(), StreamError> {
        let (found, last) = (header.base_offset, header.last_offset());
        // Searching the block relies on these conditions.
        let is_far = i32::try_from(last.since(self.base)).is_err();
        if found < self.next || last < found || last >= self.to || is_far {
            return Err(StreamError::Order { position, expected: self.next, found });
        }
        self.is_suspicious |= self.expected.is_some_and(|expected| found != expected);
        self.is_suspicious |= !self.epochs.contains(&header.leader_epoch);
        self.next = last.next();
        self.expected = Some(self.next);
        self.checksum = add_header(self.checksum, header);
        Ok(())
    }
}

/// A read-only file backed by a buffer.
#[derive(Debug)]
struct BytesFile(Bytes);

impl File for BytesFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let rest = usize::try_from(position).ok().and_then(|at| self.0.get(at..));
        let rest = rest.unwrap_or_default();
        let len = rest.len().min(buf.len());
        buf[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(self.0.len());
        Ok(self.0.slice(from..from.saturating_add(len).min(self.0.len())))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}
