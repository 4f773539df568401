//! A buffered, sequential reader of a closed segment's batches, for the cleaner.
//!
//! The reader checks that every batch is complete and undamaged. It does not decompress.
//!
//! Invariant: a batch with a wrong CRC or offset is an error. A damaged batch is never compacted, because
//! rewriting would give it a valid checksum.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::Offset;
use ottla_protocol::records::{Batch, BatchHeader, HEADER};

use super::{BatchFault, CleanError, CleanThrottle, SourceSegment};
use crate::fs::File;

/// Bytes of one read.
const READ_BYTES: usize = 1 << 20;

pub(super) struct BatchReader {
    base: Offset,
    file: Arc<dyn File>,
    position: u64,
    end: u64,
    /// Unconsumed bytes, starting at `position`.
    buffer: Bytes,
    next_offset: Offset,
}

impl BatchReader {
    pub(super) fn new(segment: &SourceSegment) -> Self {
        Self {
            base: segment.base,
            file: Arc::clone(&segment.log),
            position: 0,
            end: segment.log_bytes,
            buffer: Bytes::new(),
            next_offset: segment.base,
        }
    }

    /// Whether all batches were read.
    pub(super) fn is_at_end(&self) -> bool {
        self.position >= self.end
    }

    /// The next batch's bytes, checked; `None` at the end.
    pub(super) fn next(
        &mut self,
        throttle: &mut dyn CleanThrottle,
    ) -> Result<Option<Bytes>, CleanError> {
        if self.is_at_end() {
            return Ok(None);
        }
        self.fill(HEADER, throttle)?;
        let header = BatchHeader::parse(&self.buffer).map_err(|e| self.damaged(e.into()))?;
        let size = header.size();
        if size as u64 > self.end - self.position {
            return Err(self.damaged(BatchFault::Cut { needed: size }));
        }
        self.fill(size, throttle)?;
        let batch = Batch::parse(&self.buffer).map_err(|e| self.damaged(e.into()))?;
        batch.check_crc().map_err(|e| self.damaged(e.into()))?;
        if header.base_offset < self.next_offset || header.last_offset_delta < 0 {
            return Err(self.damaged(BatchFault::OffsetOrder { found: header.base_offset }));
        }
        self.next_offset = header.next_offset();
        self.position += size as u64;
        Ok(Some(self.buffer.split_to(size)))
    }

    /// Buffers at least `needed` bytes, if the segment has that many left.
    fn fill(&mut self, needed: usize, throttle: &mut dyn CleanThrottle) -> Result<(), CleanError> {
        if self.buffer.len() >= needed {
            return Ok(());
        }
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let len = needed.max(READ_BYTES).min(left);
        super::spend(throttle, len as u64)?;
        let io = |source| CleanError::Io { base: self.base, source };
        self.buffer = self.file.read_bytes_at(self.position, len).map_err(io)?;
        if self.buffer.len() < needed.min(left) {
            return Err(self.damaged(BatchFault::Cut { needed }));
        }
        Ok(())
    }

    fn damaged(&self, fault: BatchFault) -> CleanError {
        CleanError::Damaged { base: self.base, position: self.position, fault }
    }

    /// Builds an error about the content of the last batch read, with the batch's position.
    pub(super) fn last_batch_error(&self, batch: &Bytes, fault: BatchFault) -> CleanError {
        let position = self.position.saturating_sub(batch.len() as u64);
        CleanError::Damaged { base: self.base, position, fault }
    }
}
