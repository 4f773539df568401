//! Finds a batch's first record at or after a time, and decompresses no further than that.

use super::attributes::TimestampType;
use super::decompress::{DecompressError, Decompressor};
use super::header::BatchHeader;
use super::stream::{RecordStream, StreamError};
use crate::model::{Offset, Timestamp};

/// Bounds the time of a search.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The first record from offset `first` on whose timestamp is `time` or later. If the payload cannot be
/// decompressed, the batch as a whole is the match.
#[must_use]
pub fn first_at_or_after(
    header: &BatchHeader,
    payload: &[u8],
    time: Timestamp,
    first: Offset,
) -> Option<(Offset, Timestamp)> {
    let search = || {
        let codec = header.attributes.codec().ok_or(DecompressError::UnknownCodec)?;
        let mut stream =
            RecordStream::new(Decompressor::new(codec, payload, DECOMPRESSED_BYTES_MAX)?);
        for _ in 0..header.records_count {
            let record = stream.next_record(usize::MAX)?;
            let offset = Offset(header.base_offset.0.wrapping_add(record.offset_delta.into()));
            let timestamp = record_timestamp(header, record.timestamp_delta);
            if timestamp >= time && offset >= first {
                return Ok(Some((offset, timestamp)));
            }
        }
        Ok(None)
    };
    match search() {
        Ok(found) => found,
        Err(StreamError::Decompress(_)) => {
            Some((header.base_offset.max(first), header.max_timestamp))
        }
        Err(StreamError::Malformed(_) | StreamError::RecordTooLarge { .. }) => None,
    }
}

pub(super) fn record_timestamp(header: &BatchHeader, delta: i64) -> Timestamp {
    match header.attributes.timestamp_type() {
        TimestampType::CreateTime => Timestamp(header.base_timestamp.0.wrapping_add(delta)),
        TimestampType::LogAppendTime => header.max_timestamp,
    }
}
