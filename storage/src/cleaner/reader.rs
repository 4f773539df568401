//! Reads a closed segment for the cleaner, at the cleaner's rate.
//!
//! Invariant: a damaged batch is never compacted, because rewriting would give it a valid checksum.

use bytes::Bytes;
use ottla_protocol::model::Offset;

use super::{BatchFault, CleanError, CleanThrottle, SourceSegment};
use crate::error::LogError;
use crate::segment::SegmentReader;

/// The throttle is asked for this many bytes at a time.
const THROTTLE_BYTES: u64 = 1 << 20;

pub(super) struct BatchReader {
    base: Offset,
    reader: SegmentReader,
    end: u64,
    /// The throttle has allowed the bytes before this position.
    allowed: u64,
}

impl BatchReader {
    pub(super) fn new(segment: &SourceSegment) -> Self {
        Self { base: segment.base, reader: segment.log.clone(), end: segment.log_bytes, allowed: 0 }
    }

    /// Whether all batches were read.
    pub(super) fn is_at_end(&self) -> bool {
        self.reader.is_at_end()
    }

    /// The next batch's bytes, checked; `None` at the end.
    pub(super) fn next(
        &mut self,
        throttle: &mut dyn CleanThrottle,
    ) -> Result<Option<Bytes>, CleanError> {
        let (base, position) = (self.base, self.reader.at().position);
        if position >= self.allowed && self.allowed < self.end {
            let allowed = self.end.min(position + THROTTLE_BYTES);
            super::spend(throttle, allowed - self.allowed)?;
            self.allowed = allowed;
        }
        let mut result = Ok(None);
        throttle.read(&mut || {
            result = self.reader.next_batch();
            self.reader.at().position.saturating_sub(position)
        });
        match result {
            Ok(batch) => Ok(batch.map(|(_, bytes)| bytes)),
            Err(LogError::Damaged(damage)) => {
                Err(CleanError::Damaged { base, position, fault: damage.fault.into() })
            }
            Err(error) => Err(CleanError::Io { base, source: error.into_io() }),
        }
    }

    /// Builds an error about the content of the last batch read, with the batch's position.
    pub(super) fn last_batch_error(&self, batch: &Bytes, fault: BatchFault) -> CleanError {
        let position = self.reader.at().position.saturating_sub(batch.len() as u64);
        CleanError::Damaged { base: self.base, position, fault }
    }
}
