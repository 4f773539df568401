//! Builds a batch without holding its uncompressed records.
//!
//! The caller adds the same records twice: to a builder that measures them, and to one that compresses them.

use std::io::{self, Write};

use bytes::Bytes;

use super::{BatchBuilder, BuildError, NewRecord};
use crate::model::Timestamp;
use crate::records::HEADER;
use crate::records::compress::{BLOCK_BYTES, Encoder};

pub(in crate::records) struct StreamingBuilder {
    /// Its buffer has the bytes that the encoder has yet to get.
    builder: BatchBuilder,
    /// `None` while measuring.
    encoder: Option<Encoder<CappedOutput>>,
    plain_bytes: usize,
    result: io::Result<()>,
}

/// Keeps up to `max` bytes, and only counts the rest.
struct CappedOutput {
    bytes: Vec<u8>,
    len: usize,
    max: usize,
}

impl Write for CappedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.len += bytes.len();
        if self.len <= self.max {
            self.bytes.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl BatchBuilder {
    pub(in crate::records) const fn measuring(self) -> StreamingBuilder {
        StreamingBuilder { builder: self, encoder: None, plain_bytes: 0, result: Ok(()) }
    }

    pub(in crate::records) fn streaming(
        self,
        measured: &StreamingBuilder,
        bytes_max: usize,
    ) -> Result<StreamingBuilder, BuildError> {
        let out = CappedOutput { bytes: vec![0; HEADER], len: HEADER, max: bytes_max };
        let encoder = Encoder::new(self.compression, measured.plain_bytes, out)
            .and_then(Encoder::with_small_window);
        let encoder = encoder.map_err(|error| BuildError::Compress(error.to_string()))?;
        Ok(StreamingBuilder { encoder: Some(encoder), ..self.measuring() })
    }
}

impl StreamingBuilder {
    /// Begins a record with the next offset. Unless measuring, [`Self::write`] must add its `tail` bytes.
    pub(in crate::records) fn begin_record(
        &mut self,
        timestamp: Timestamp,
        tail: usize,
    ) -> Result<(), BuildError> {
        let before = self.builder.size();
        self.builder.begin_record(self.builder.records_count(), timestamp, tail)?;
        self.plain_bytes += self.builder.size() - before + tail;
        self.encode_blocks();
        Ok(())
    }

    pub(in crate::records) fn write(&mut self, bytes: &[u8]) {
        self.builder.buffer.extend_from_slice(bytes);
        self.encode_blocks();
    }

    pub(in crate::records) fn push_at(
        &mut self,
        offset_delta: i32,
        record: NewRecord<'_>,
    ) -> Result<(), BuildError> {
        let before = self.builder.size();
        self.builder.push_at(offset_delta, record)?;
        self.plain_bytes += self.builder.size() - before;
        self.encode_blocks();
        Ok(())
    }

    fn encode_blocks(&mut self) {
        let len = self.builder.size() - HEADER;
        if len >= BLOCK_BYTES {
            self.encode(len - len % BLOCK_BYTES);
        }
    }

    fn encode(&mut self, len: usize) {
        let plain = self.builder.buffer.drain(HEADER..HEADER + len);
        if let (Some(encoder), Ok(())) = (&mut self.encoder, &self.result) {
            self.result = encoder.write(plain.as_slice());
        }
    }

    /// The batch, or its size if that is above the limit.
    pub(in crate::records) fn finish(mut self) -> Result<Result<Bytes, usize>, BuildError> {
        self.encode(self.builder.size() - HEADER);
        let Some(encoder) = self.encoder else { return Ok(Err(HEADER + self.plain_bytes)) };
        let out = self.result.and_then(|()| encoder.finish());
        let mut out = out.map_err(|error| BuildError::Compress(error.to_string()))?;
        if out.len > out.max {
            return Ok(Err(out.len));
        }
        out.bytes.shrink_to_fit();
        self.builder.seal(out.bytes).map(Ok)
    }
}
