//! Converts messages in formats 0 and 1 (before Kafka 0.11), compressed or not, to current record batches.
//!
//! The storage crate's `old_format` locates the messages and verifies their checksums.
//!
//! A compressed wrapper message has the offset of its last inner message. Inner offsets are relative to the
//! first message in format 1, and absolute in format 0.

use bytes::Bytes;
use ottla_protocol::model::{Offset, Timestamp};
use ottla_protocol::records::decompress::decompress;
use ottla_protocol::records::{
    Attributes, BatchBuilder, Codec, Compression, NewRecord, TimestampType,
};
use ottla_storage::segment::old_format::OldMessage;

use crate::MAX_DECOMPRESSED_BYTES;

/// The position of the magic byte, where the checksummed bytes start.
const MAGIC_POSITION: usize = 16;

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
    attributes: Attributes,
    rest: &'a [u8],
}

/// Converts a message to a batch, with the offsets and timestamps that a Kafka consumer would see.
///
/// # Errors
/// Returns the reason why the message cannot be decoded.
pub(crate) fn convert(message: &OldMessage) -> Result<Bytes, String> {
    let outer = parse_message(&message.bytes).ok_or("its fields exceed the message size")?;
    let codec = outer.attributes.codec().ok_or("its compression codec is unknown")?;
    if codec == Codec::None {
        return build_batch(&[outer.record]);
    }
    let compressed = outer.record.value.unwrap_or_default();
    let inner =
        decompress(codec, compressed, MAX_DECOMPRESSED_BYTES).map_err(|error| error.to_string())?;
    let mut records = Vec::new();
    let mut rest = &inner[..];
    while !rest.is_empty() {
        let parsed = parse_message(rest).ok_or("an inner message is corrupt")?;
        records.push(parsed.record);
        rest = parsed.rest;
    }
    let last = records.last().ok_or("it is compressed but has no inner messages")?.offset;
    let shift = outer.record.offset.saturating_sub(last);
    let is_log_append_time = outer.attributes.timestamp_type() == TimestampType::LogAppendTime;
    for record in &mut records {
        record.offset = record.offset.saturating_add(shift);
        if is_log_append_time {
            record.timestamp = outer.record.timestamp;
        }
    }
    build_batch(&records)
}

fn build_batch(records: &[LegacyRecord<'_>]) -> Result<Bytes, String> {
    let first = records.first().map_or(0, |record| record.offset);
    let mut builder = BatchBuilder::new(Compression::NONE).with_base_offset(Offset(first));
    for record in records {
        let delta = i32::try_from(record.offset.saturating_sub(first))
            .map_err(|_| "its offsets do not ascend")?;
        let LegacyRecord { timestamp, key, value, .. } = *record;
        let record = NewRecord { key, value, ..NewRecord::at(timestamp) };
        builder.push_at(delta, record).map_err(|error| error.to_string())?;
    }
    builder.build().map_err(|error| error.to_string())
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
    Some(ParsedMessage { record, attributes, rest })
}
