//! An incremental parser for a stream of record batches that may be split at any byte.
//!
//! Finds each header and verifies each checksum. It does not buffer batches or check their order.

use ottla_protocol::model::Offset;
use ottla_protocol::records::{BatchError, BatchHeader, CRC_START, HEADER};

/// The stream does not contain valid batches, or not the expected ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StreamError {
    #[error("at byte {position}: {error}")]
    Batch { position: u64, error: BatchError },
    #[error("at byte {position}: a batch at offset {found} follows one that ends at {expected}")]
    Order { position: u64, expected: Offset, found: Offset },
    #[error("the last batch is truncated")]
    Truncated,
}

/// The parser's state between buffers.
#[derive(Clone, Debug, Default)]
pub struct BatchParser {
    /// The start position of the current or next batch.
    position: u64,
    /// The bytes of an incomplete header.
    partial_header: Vec<u8>,
    /// The bytes of the current batch that have not arrived yet.
    remaining: u64,
    /// The size of the current batch.
    size: u64,
    /// The batch's stored checksum, and the checksum computed so far.
    crc: (u32, u32),
}

impl BatchParser {
    /// Parses the next bytes. Calls `on_batch` with each batch's header and position, before its records are
    /// verified.
    ///
    /// # Errors
    /// A batch is malformed or corrupt, or `on_batch` rejects it.
    pub fn feed(
        &mut self,
        mut bytes: &[u8],
        mut on_batch: impl FnMut(&BatchHeader, u64) -> Result<(), StreamError>,
    ) -> Result<(), StreamError> {
        while !bytes.is_empty() {
            if self.remaining > 0 {
                let len = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(bytes.len());
                let (payload, rest) = bytes.split_at(len);
                self.remaining -= len as u64;
                self.crc.1 = crc32c::crc32c_append(self.crc.1, payload);
                bytes = rest;
                self.finish_batch()?;
                continue;
            }
            let missing = (HEADER - self.partial_header.len()).min(bytes.len());
            self.partial_header.extend_from_slice(&bytes[..missing]);
            bytes = &bytes[missing..];
            if self.partial_header.len() == HEADER {
                let position = self.position;
                let header = BatchHeader::parse(&self.partial_header)
                    .map_err(|error| StreamError::Batch { position, error })?;
                self.crc = (header.crc, crc32c::crc32c(&self.partial_header[CRC_START..]));
                self.partial_header.clear();
                self.size = header.size() as u64;
                self.remaining = (header.size() - HEADER) as u64;
                on_batch(&header, position)?;
                self.finish_batch()?;
            }
        }
        Ok(())
    }

    /// Where the last whole batch ends.
    #[must_use]
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// Whether the stream is at a batch boundary.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.remaining == 0 && self.partial_header.is_empty()
    }

    /// Compares checksums at the end of a batch.
    const fn finish_batch(&mut self) -> Result<(), StreamError> {
        if self.remaining > 0 {
            return Ok(());
        }
        let (position, (stored, computed)) = (self.position, self.crc);
        if stored != computed {
            let error = BatchError::Crc { stored, computed };
            return Err(StreamError::Batch { position, error });
        }
        self.position += self.size;
        Ok(())
    }
}
