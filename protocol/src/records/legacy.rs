//! Converts messages in formats 0 and 1 (before Kafka 0.11), compressed or not, to current record batches.
//!
//! A compressed wrapper message has the offset of its last inner message. Inner offsets are relative to the
//! first message in format 1, and absolute in format 0. Inner messages are decompressed one at a time.

use std::borrow::Cow;

use bytes::Bytes;

use super::LOG_OVERHEAD;
use super::attributes::{Attributes, TimestampType};
use super::builder::{BatchBuilder, NewRecord, StreamingBuilder};
use super::codec::Codec;
use super::decompress::Decompressor;
use super::stream::{RecordStream, StreamError};
use crate::model::{Offset, Timestamp};

/// In format 0, the checksum that ends an lz4 frame header wrongly covers the magic number too (KIP-57).
const BROKEN_LZ4_HEADER: &[u8] = &[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x1a];
const LZ4_HEADER: &[u8] = &[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];

/// The position of the magic byte, where the checksummed bytes start.
const MAGIC_POSITION: usize = 16;

const OUT_OF_RANGE: &str = "its offsets are out of range";
const CORRUPT_INNER: &str = "an inner message is corrupt";

/// One record.
struct LegacyRecord<'a> {
    offset: i64,
    timestamp: Timestamp,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

/// One message's fields, and the bytes after the message.
struct ParsedMessage<'a> {
    record: LegacyRecord<'a>,
    magic: u8,
    attributes: Attributes,
    has_valid_crc: bool,
    rest: &'a [u8],
}

/// Converts one message, which starts with its offset and size, to a batch with the same codec. The records
/// have the offsets and timestamps that a Kafka consumer would see.
///
/// # Errors
/// The message is corrupt, or has more than `bytes_max` bytes when it is decompressed.
pub fn convert(message: &[u8], bytes_max: usize) -> Result<Bytes, String> {
    let outer = parse_message(message).filter(|outer| outer.rest.is_empty());
    let outer = outer.ok_or("its fields do not match the message size")?;
    if !outer.has_valid_crc {
        return Err("its checksum does not match".to_owned());
    }
    let codec = outer.attributes.codec().ok_or("its compression codec is unknown")?;
    let mut builder = BatchBuilder::new(codec.into());
    if outer.magic == 1 && outer.attributes.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.with_append_time(outer.record.timestamp);
    }
    let (value, bytes_max) = match codec {
        Codec::None => (message, usize::MAX),
        _ => (outer.record.value.unwrap_or_default(), bytes_max),
    };
    let compressed = match value.strip_prefix(BROKEN_LZ4_HEADER) {
        Some(blocks) if outer.magic == 0 && codec == Codec::Lz4 => {
            Cow::Owned([LZ4_HEADER, blocks].concat())
        }
        _ => Cow::Borrowed(value),
    };
    let messages =
        || Decompressor::new(codec, &compressed, bytes_max).map_err(|error| error.to_string());
    let mut measure = builder.clone().measuring();
    let last_delta = copy_messages(messages()?, &mut measure)?;
    // The records' offsets end at the wrapper's.
    let base_offset = outer.record.offset.saturating_sub(last_delta.into());
    if base_offset < 0 || outer.record.offset == i64::MAX {
        return Err(OUT_OF_RANGE.to_owned());
    }
    let out = builder.with_base_offset(Offset(base_offset)).streaming(&measure, i32::MAX as usize);
    let mut out = out.map_err(|error| error.to_string())?;
    copy_messages(messages()?, &mut out)?;
    out.finish()
        .map_err(|error| error.to_string())?
        .map_err(|size| format!("it converts to {size} bytes"))
}

/// Adds uncompressed messages to a batch, and returns the last offset delta.
fn copy_messages(messages: Decompressor<'_>, out: &mut StreamingBuilder) -> Result<i32, String> {
    let (mut stream, mut message) = (RecordStream::new(messages), Vec::new());
    let (mut first_offset, mut last_delta) = (None, None);
    while stream.fill().map_err(|error| error.to_string())? {
        read_message(&mut stream, &mut message).map_err(|error| match error {
            StreamError::Decompress(error) => error.to_string(),
            _ => CORRUPT_INNER.to_owned(),
        })?;
        // The wrapper's checksum covers the inner messages.
        let parsed =
            parse_message(&message).filter(|parsed| parsed.attributes.codec() == Some(Codec::None));
        let LegacyRecord { offset, timestamp, key, value } = parsed.ok_or(CORRUPT_INNER)?.record;
        let delta = offset.saturating_sub(*first_offset.get_or_insert(offset));
        let delta = i32::try_from(delta).map_err(|_| OUT_OF_RANGE)?;
        if last_delta.replace(delta) >= Some(delta) {
            return Err("its offsets do not ascend".to_owned());
        }
        let record = NewRecord { key, value, ..NewRecord::at(timestamp) };
        out.push_at(delta, record).map_err(|error| error.to_string())?;
    }
    Ok(last_delta.ok_or("it is compressed but has no inner messages")?)
}

fn read_message(stream: &mut RecordStream<'_>, message: &mut Vec<u8>) -> Result<(), StreamError> {
    message.clear();
    stream.copy(LOG_OVERHEAD, |bytes| message.extend_from_slice(bytes))?;
    let size = message.last_chunk().map_or(0, |size| i32::from_be_bytes(*size));
    stream.copy(usize::try_from(size).unwrap_or(0), |bytes| message.extend_from_slice(bytes))
}

fn crc32(bytes: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().to_be_bytes()
}

/// Reads the message at the start of `bytes`.
fn parse_message(bytes: &[u8]) -> Option<ParsedMessage<'_>> {
    let offset = i64::from_be_bytes(bytes.get(..8)?.try_into().ok()?);
    let size = usize::try_from(i32::from_be_bytes(bytes.get(8..12)?.try_into().ok()?)).ok()?;
    let (message, rest) = bytes.split_at_checked(12_usize.checked_add(size)?)?;
    let (&[magic, attributes], mut fields) = message.get(MAGIC_POSITION..)?.split_first_chunk()?;
    let mut timestamp = Timestamp::NONE;
    if magic == 1 {
        let (time, after) = fields.split_first_chunk()?;
        (timestamp, fields) = (Timestamp(i64::from_be_bytes(*time)), after);
    }
    let mut field = || -> Option<Option<&[u8]>> {
        let (len, after) = fields.split_first_chunk()?;
        let Ok(len) = usize::try_from(i32::from_be_bytes(*len)) else {
            fields = after;
            return Some(None);
        };
        let (value, after) = after.split_at_checked(len)?;
        fields = after;
        Some(Some(value))
    };
    let (key, value) = (field()?, field()?);
    let record = LegacyRecord { offset, timestamp, key, value };
    let attributes = Attributes(i16::from(attributes));
    let has_valid_crc = message[12..MAGIC_POSITION] == crc32(&message[MAGIC_POSITION..]);
    let parsed = ParsedMessage { record, magic, attributes, has_valid_crc, rest };
    (magic <= 1 && fields.is_empty()).then_some(parsed)
}

#[cfg(test)]
mod tests {
    use super::super::batch::Batch;
    use super::super::compress::compress;
    use super::*;

    const GZIP: u8 = 1;
    const LZ4: u8 = 3;
    const APPEND_TIME: u8 = 8;

    /// A message in format 1 if it has a time, and otherwise in format 0.
    fn message(offset: i64, attributes: u8, time: Option<i64>, value: &[u8]) -> Vec<u8> {
        let mut body = vec![u8::from(time.is_some()), attributes];
        body.extend(time.into_iter().flat_map(i64::to_be_bytes));
        body.extend([-1, value.len() as i32].into_iter().flat_map(i32::to_be_bytes));
        body.extend(value);
        let size = (body.len() as i32 + 4).to_be_bytes();
        [&offset.to_be_bytes()[..], &size, &crc32(&body), &body].concat()
    }

    fn wrapper(offset: i64, attributes: u8, inner: &[i64]) -> Vec<u8> {
        let inner: Vec<u8> = inner.iter().flat_map(|at| message(*at, 0, Some(*at), b"v")).collect();
        message(offset, GZIP | attributes, Some(99), &compress(Codec::Gzip.into(), &inner).unwrap())
    }

    fn offsets_and_times(message: &[u8]) -> Vec<(i64, i64)> {
        let bytes = convert(message, 1_000).unwrap();
        let batch = Batch::parse(&bytes).unwrap();
        let records = batch.records(1_000).unwrap();
        let records = records.iter().map(Result::unwrap);
        records.map(|record| (record.offset.0, record.timestamp.0)).collect()
    }

    #[test]
    fn offsets_and_timestamps_are_kept() {
        assert_eq!(offsets_and_times(&message(7, 0, None, b"v")), [(7, -1)]);
        assert_eq!(offsets_and_times(&wrapper(15, 0, &[1, 2, 5])), [(11, 1), (12, 2), (15, 5)]);
        assert_eq!(offsets_and_times(&wrapper(15, APPEND_TIME, &[0, 1])), [(14, 99), (15, 99)]);
    }

    #[test]
    fn the_lz4_header_of_format_0_is_accepted() {
        let frame = compress(Codec::Lz4.into(), &message(4, 0, None, b"v")).unwrap();
        let frame = [BROKEN_LZ4_HEADER, frame.strip_prefix(LZ4_HEADER).unwrap()].concat();
        assert_eq!(offsets_and_times(&message(4, LZ4, None, &frame)), [(4, -1)]);
    }

    #[test]
    fn corrupt_and_oversized_messages_are_rejected() {
        let whole = wrapper(15, 0, &[0, 1]);
        assert!(convert(&whole, 10).is_err());
        for at in 8..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert!(convert(&damaged, 1_000).is_err(), "{at}");
            assert!(convert(&whole[..at], 1_000).is_err(), "{at}");
        }
        for inner in [&[][..], &[1, 1], &[2, 1], &[0, 16], &[i64::MIN, i64::MAX]] {
            assert!(convert(&wrapper(15, 0, inner), 1_000).is_err(), "{inner:?}");
        }
    }
}
