//! Validates a record batch before the broker appends it.
//!
//! The rules are those of Kafka's `ProduceRequest.validateRecords`, `UnifiedLog.analyze` and `LogValidator`
//! for magic 2. They run in Kafka's order, so that the same input gets the same error code. A valid batch
//! needs no copy or allocation per record, unless the topic requires another codec.
//! Invariant: every reader of the log can read a validated batch.
//!
//! The results were compared with Kafka 4.3.1 batch by batch. These differences are deliberate:
//!
//! | input | Kafka | Ottla |
//! |---|---|---|
//! | wrong record lengths in a compressed batch | stores it; consumers fail | rejects it |
//! | wrong offset deltas in a compressed batch | tries to repair them; error -1 | error 87 |
//! | an overlong record length | error -1 | error 87 |
//! | recompression with timestamps below -1 or producer id -2 | error -1 | stores it |

mod error;

#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::attributes::TimestampType;
use super::builder::BatchBuilder;
use super::codec::{Codec, Compression};
use super::compress::encoder_bytes;
use super::cursor::Cursor;
use super::decompress::{Decompressor, decoder_bytes};
use super::header::{BatchError, BatchHeader};
use super::record::MalformedRecord;
use super::search::record_timestamp;
use super::stream::{RecordStream, check_record_size};
use super::summary::{RecordSummary, read_summary};
use super::{Batch, HEADER, LOG_OVERHEAD, MAGIC};
use crate::model::{LeaderEpoch, Offset, Timestamp};

pub use self::error::{RecordIssue, RecordIssueKind, ValidationError};

/// The source of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOrigin {
    /// A Produce request of this version.
    Client { produce_version: i16 },
    /// A coordinator of this cluster: it may write control batches.
    Coordinator,
}

/// A topic's `compression.type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TopicCompression {
    /// `producer`: keep the producer's codec.
    #[default]
    Producer,
    /// Use this codec, regardless of the producer's.
    Fixed(Compression),
}

/// Whether records must have a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum KeyRule {
    #[default]
    Optional,
    /// On compacted topics.
    Required,
}

/// The validation settings of a topic, and the origin of the append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValidationRules {
    pub origin: AppendOrigin,
    pub compression: TopicCompression,
    /// `message.timestamp.type`
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_max_ms: i64,
    /// `max.message.bytes`
    pub batch_bytes_max: usize,
    /// `max.decompressed.message.bytes`, which applies to each record of a compressed batch.
    pub record_bytes_max: usize,
    pub keys: KeyRule,
    /// The limit on a batch's decompressed size. Kafka has none. It bounds the time to validate a compressed
    /// batch.
    pub decompressed_bytes_max: usize,
}

impl Default for ValidationRules {
    /// Kafka's defaults, for the newest Produce.
    fn default() -> Self {
        Self {
            origin: AppendOrigin::Client { produce_version: 13 },
            compression: TopicCompression::Producer,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            batch_bytes_max: 1_048_588,
            record_bytes_max: i32::MAX as usize - 8,
            keys: KeyRule::Optional,
            decompressed_bytes_max: 256 << 20,
        }
    }
}

/// How the stored batch differs from the one that was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchRewrite {
    /// Identical except for the base offset and leader epoch, which the log assigns.
    Unchanged,
    /// The records are the same, but the header has another timestamp type or max timestamp.
    HeaderChanged,
    /// The records were re-encoded, with another codec or with consecutive offsets.
    Rebuilt,
}

/// A batch that is ready to append. The log still assigns its base offset and leader epoch.
#[derive(Clone, Debug)]
pub struct ValidatedBatch {
    /// `base_offset` and `leader_epoch` are as sent. All other fields are final.
    pub header: BatchHeader,
    /// The bytes after the header: a slice of the request, unless the batch was rebuilt.
    pub payload: Bytes,
    pub rewrite: BatchRewrite,
}

impl ValidatedBatch {
    /// The header to write before the payload.
    #[must_use]
    pub fn encode_header(&self, base_offset: Offset, leader_epoch: LeaderEpoch) -> [u8; HEADER] {
        self.header.encode_at(base_offset, leader_epoch)
    }

    /// The size of header and payload in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        HEADER + self.payload.len()
    }

    /// The number of records, which is at least one.
    #[must_use]
    pub const fn records_count(&self) -> i32 {
        self.header.records_count
    }

    /// The greatest timestamp. Kafka's time index pairs it with the batch's last offset.
    #[must_use]
    pub const fn max_timestamp(&self) -> Timestamp {
        self.header.max_timestamp
    }

    /// Copies the batch, as stored, into one buffer. For logs that do not use vectored writes.
    #[must_use]
    pub fn to_bytes(&self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Bytes {
        let mut out = Vec::with_capacity(self.size());
        out.extend_from_slice(&self.encode_header(base_offset, leader_epoch));
        out.extend_from_slice(&self.payload);
        Bytes::from(out)
    }
}

/// Validates the records of one partition of a Produce request, or of an internal append.
///
/// # Errors
/// The first violated batch rule, or all records that violate a record rule; see [`ValidationError::code`].
pub fn validate(
    records: &Bytes,
    rules: &ValidationRules,
    now: Timestamp,
) -> Result<ValidatedBatch, ValidationError> {
    let size = single_batch_size(records)?;
    let batch = records.slice(..size);
    // The magic is known to be 2; a batch below 61 bytes is Kafka's "smaller than the overhead".
    let header = BatchHeader::parse(&batch).map_err(|_| ValidationError::TooShort(size))?;
    check_header(&header, &batch, rules)?;
    let payload = batch.slice(HEADER..);
    let source = header.attributes.codec().ok_or(ValidationError::UnknownCodec)?;
    let target = match rules.compression {
        TopicCompression::Producer => source,
        TopicCompression::Fixed(compression) => compression.codec(),
    };
    let control = source == Codec::None && header.attributes.is_control();
    if source != target && !control {
        return rebuild(&header, &payload, rules, now);
    }
    let checked = match source {
        Codec::None => check_uncompressed(&header, &payload, rules, now)?,
        codec => check_streamed(codec, &header, &payload, rules, now, |_| Ok(()))?,
    };
    if source != Codec::None && !checked.consecutive {
        return Err(ValidationError::OffsetDeltas);
    }
    Ok(with_max_timestamp(header, payload, &checked, rules, now))
}

/// Like [`validate`], but also returns the uncompressed records, for [`super::RecordIter`].
/// It decompresses them once, unless the topic requires another codec.
///
/// # Errors
/// Those of [`validate`].
pub fn validate_and_decompress(
    records: &Bytes,
    rules: &ValidationRules,
    now: Timestamp,
) -> Result<(ValidatedBatch, Bytes), ValidationError> {
    let size = single_batch_size(records)?;
    let batch = records.slice(..size);
    let header = BatchHeader::parse(&batch).map_err(|_| ValidationError::TooShort(size))?;
    let payload = batch.slice(HEADER..);
    let Some(codec) = header.attributes.codec().filter(|codec| *codec != Codec::None) else {
        return Ok((validate(records, rules, now)?, payload));
    };
    check_header(&header, &batch, rules)?;
    let plain = super::decompress::decompress(codec, &payload, rules.decompressed_bytes_max)?;
    if matches!(rules.compression, TopicCompression::Fixed(target) if target.codec() != codec) {
        return Ok((rebuild(&header, &payload, rules, now)?, plain.into()));
    }
    check_record_sizes(&plain, rules)?;
    let checked = check_uncompressed(&header, &plain, rules, now)?;
    if !checked.consecutive {
        return Err(ValidationError::OffsetDeltas);
    }
    Ok((with_max_timestamp(header, payload, &checked, rules, now), plain.into()))
}

#[inline]
fn with_max_timestamp(
    header: BatchHeader,
    payload: Bytes,
    checked: &CheckedRecords,
    rules: &ValidationRules,
    now: Timestamp,
) -> ValidatedBatch {
    let mut stored = header;
    let max_timestamp = match rules.timestamp_type {
        TimestampType::CreateTime => checked.max_timestamp,
        TimestampType::LogAppendTime => now,
    };
    stored.set_max_timestamp(rules.timestamp_type, max_timestamp, &payload);
    let changed =
        if stored == header { BatchRewrite::Unchanged } else { BatchRewrite::HeaderChanged };
    ValidatedBatch { header: stored, payload, rewrite: changed }
}

/// Checks that the records hold exactly one batch, as Produce requires per partition, and returns its size.
#[inline]
fn single_batch_size(records: &[u8]) -> Result<usize, ValidationError> {
    let size = first_batch_size(records)?.ok_or(ValidationError::NoBatch)?;
    let magic = records.get(LOG_OVERHEAD + 4).map(|&magic| magic as i8);
    if let Some(magic) = magic
        && magic != MAGIC
    {
        return Err(ValidationError::OldMagic(magic));
    }
    // An incomplete batch may follow, and is dropped.
    match first_batch_size(records.get(size..).unwrap_or_default())? {
        Some(_) => Err(ValidationError::SeveralBatches),
        None => Ok(size),
    }
}

/// The size of the batch at the start of `bytes`, or `None` if it is incomplete. The checks are those of
/// Kafka's `ByteBufferLogInputStream`, which uses the minimum length of magic 0.
fn first_batch_size(bytes: &[u8]) -> Result<Option<usize>, ValidationError> {
    const LENGTH_MIN: i32 = 14;
    let Some(length) = bytes.get(8..LOG_OVERHEAD).and_then(|length| length.first_chunk::<4>())
    else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(*length);
    if length < LENGTH_MIN {
        return Err(ValidationError::BadLength(length));
    }
    let Some(&magic) = bytes.get(LOG_OVERHEAD + 4) else { return Ok(None) };
    if !(0..=MAGIC).contains(&(magic as i8)) {
        return Err(ValidationError::BadMagic(magic as i8));
    }
    let size = usize::try_from(length).map_or(usize::MAX, |length| length + LOG_OVERHEAD);
    Ok((size <= bytes.len()).then_some(size))
}

#[inline]
fn check_header(
    header: &BatchHeader,
    batch: &[u8],
    rules: &ValidationRules,
) -> Result<(), ValidationError> {
    let client = match rules.origin {
        AppendOrigin::Client { produce_version } => {
            if produce_version < 7 && header.attributes.codec() == Some(Codec::Zstd) {
                return Err(ValidationError::ZstdUnsupported { produce_version });
            }
            if header.base_offset != Offset::ZERO {
                return Err(ValidationError::BaseOffset(header.base_offset));
            }
            true
        }
        AppendOrigin::Coordinator => false,
    };
    if batch.len() > rules.batch_bytes_max {
        return Err(ValidationError::TooLarge { size: batch.len(), max: rules.batch_bytes_max });
    }
    Batch::parse(batch).and_then(|batch| batch.check_crc()).map_err(|error| match error {
        BatchError::Crc { stored, computed } => ValidationError::Crc { stored, computed },
        _ => ValidationError::TooShort(batch.len()),
    })?;
    if header.attributes.codec().is_none() {
        return Err(ValidationError::UnknownCodec);
    }
    // Kafka checks this only for clients, but Ottla's coordinators never write an empty batch either.
    let (count, last_delta) = (header.records_count, header.last_offset_delta);
    if last_delta < 0 || count <= 0 || i64::from(last_delta) + 1 != i64::from(count) {
        return Err(ValidationError::Count { count, last_offset_delta: last_delta });
    }
    if !client {
        return Ok(());
    }
    if header.attributes.is_control() {
        return Err(ValidationError::Control);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(ValidationError::Sequence(header.base_sequence));
    }
    Ok(())
}

/// The result of checking all records of a batch.
struct CheckedRecords {
    max_timestamp: Timestamp,
    /// Whether the offset deltas are 0, 1, 2 and so on.
    consecutive: bool,
}

/// Checks records one by one and collects the violations.
struct RecordChecker<'r> {
    rules: &'r ValidationRules,
    now: Timestamp,
    base_timestamp: Timestamp,
    /// The batch's max timestamp, if the producer set LogAppendTime, which only a broker should do.
    sent_append_time: Option<Timestamp>,
    index: i32,
    consecutive: bool,
    max_timestamp: Timestamp,
    issues: Vec<RecordIssue>,
    issues_count: usize,
}

impl<'r> RecordChecker<'r> {
    /// Invalid records beyond this number are only counted, so that an invalid batch cannot make the broker
    /// retain more memory than the batch's size.
    const ISSUES_MAX: usize = 1_024;

    fn new(header: &BatchHeader, rules: &'r ValidationRules, now: Timestamp) -> Self {
        Self {
            rules,
            now,
            base_timestamp: header.base_timestamp,
            sent_append_time: match header.attributes.timestamp_type() {
                TimestampType::CreateTime => None,
                TimestampType::LogAppendTime => Some(header.max_timestamp),
            },
            index: 0,
            consecutive: true,
            max_timestamp: Timestamp::NONE,
            issues: Vec::new(),
            issues_count: 0,
        }
    }

    #[inline]
    fn on_record(&mut self, record: &RecordSummary) {
        let created = Timestamp(self.base_timestamp.0.wrapping_add(record.timestamp_delta));
        let timestamp = self.sent_append_time.unwrap_or(created);
        self.consecutive &= record.offset_delta == self.index;
        self.max_timestamp = self.max_timestamp.max(timestamp);
        if !record.has_key && self.rules.keys == KeyRule::Required {
            self.reject(RecordIssueKind::NoKey);
        } else if self.rules.timestamp_type == TimestampType::CreateTime
            && timestamp != Timestamp::NONE
        {
            // Wrapping arithmetic, as in Kafka: a timestamp near the limits of i64 is out of range either
            // way.
            let age = self.now.0.wrapping_sub(timestamp.0);
            if age > self.rules.timestamp_before_max_ms
                || age.wrapping_neg() > self.rules.timestamp_after_max_ms
            {
                let distance_ms = timestamp.0.abs_diff(self.now.0);
                let issue = if timestamp.0 < self.now.0 {
                    let max_ms = self.rules.timestamp_before_max_ms;
                    RecordIssueKind::TooOld { timestamp, distance_ms, max_ms }
                } else {
                    let max_ms = self.rules.timestamp_after_max_ms;
                    RecordIssueKind::TooNew { timestamp, distance_ms, max_ms }
                };
                self.reject(issue);
            }
        } else if self.sent_append_time.is_some() {
            self.reject(RecordIssueKind::AppendTimeFromClient);
        }
        self.index = self.index.wrapping_add(1);
    }

    #[cold]
    fn reject(&mut self, kind: RecordIssueKind) {
        self.issues_count += 1;
        if self.issues.len() < Self::ISSUES_MAX {
            self.issues.push(RecordIssue { index: self.index, kind });
        }
    }

    fn finish(self) -> Result<CheckedRecords, ValidationError> {
        if self.issues.is_empty() {
            return Ok(CheckedRecords {
                max_timestamp: self.max_timestamp,
                consecutive: self.consecutive,
            });
        }
        Err(ValidationError::Records { issues: self.issues, count: self.issues_count })
    }
}

#[inline]
fn check_uncompressed(
    header: &BatchHeader,
    payload: &[u8],
    rules: &ValidationRules,
    now: Timestamp,
) -> Result<CheckedRecords, ValidationError> {
    let mut checker = RecordChecker::new(header, rules, now);
    let mut cursor = Cursor::new(payload);
    for _ in 0..header.records_count {
        checker.on_record(&read_summary(&mut cursor)?);
    }
    if !cursor.rest().is_empty() {
        return Err(MalformedRecord::Trailing.into());
    }
    checker.finish()
}

/// Rejects records that are too large after decompression. Other errors are detected later.
fn check_record_sizes(decompressed: &[u8], rules: &ValidationRules) -> Result<(), ValidationError> {
    let mut cursor = Cursor::new(decompressed);
    while decompressed.len() > rules.record_bytes_max
        && let Ok(record) = read_summary(&mut cursor)
    {
        check_record_size(record.size, rules.record_bytes_max)?;
    }
    Ok(())
}

/// Checks the records as they come from the decoder, and passes each to `on_record`.
fn check_streamed(
    codec: Codec,
    header: &BatchHeader,
    payload: &[u8],
    rules: &ValidationRules,
    now: Timestamp,
    mut on_record: impl FnMut(&RecordSummary) -> Result<(), ValidationError>,
) -> Result<CheckedRecords, ValidationError> {
    let (bytes_max, record_max) = match codec {
        Codec::None => (usize::MAX, usize::MAX),
        _ => (rules.decompressed_bytes_max, rules.record_bytes_max),
    };
    let mut checker = RecordChecker::new(header, rules, now);
    let mut stream = RecordStream::new(Decompressor::new(codec, payload, bytes_max)?);
    for _ in 0..header.records_count {
        let record = stream.next_record(record_max)?;
        checker.on_record(&record);
        on_record(&record)?;
    }
    if stream.fill()? {
        return Err(MalformedRecord::Trailing.into());
    }
    checker.finish()
}

/// The most memory that [`validate`] allocates: the codecs' windows and tables, and a rebuilt batch.
#[must_use]
pub fn validation_bytes(records: &[u8], rules: &ValidationRules) -> usize {
    let Ok(batch) = Batch::parse(records) else { return 0 };
    let Some(source) = batch.header().attributes.codec() else { return 0 };
    let decoder = decoder_bytes(source, batch.payload());
    match rules.compression {
        TopicCompression::Fixed(target) if target.codec() != source => {
            let plain =
                if source == Codec::None { records.len() } else { rules.decompressed_bytes_max };
            decoder
                + encoder_bytes(target, plain)
                + rules.batch_bytes_max.min(plain.saturating_mul(2))
        }
        _ => decoder,
    }
}

/// Re-encodes the records with the topic's codec and consecutive offsets. The first pass checks and measures
/// them, because some clients need a zstd frame to declare its size.
fn rebuild(
    header: &BatchHeader,
    payload: &[u8],
    rules: &ValidationRules,
    now: Timestamp,
) -> Result<ValidatedBatch, ValidationError> {
    let source = header.attributes.codec().ok_or(ValidationError::UnknownCodec)?;
    let compression = match rules.compression {
        TopicCompression::Producer => source.into(),
        TopicCompression::Fixed(compression) => compression,
    };
    let mut builder = BatchBuilder::new(compression).with_producer(
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
    );
    if header.attributes.is_transactional() {
        builder = builder.with_transactional();
    }
    if rules.timestamp_type == TimestampType::LogAppendTime {
        builder = builder.with_append_time(now);
    }
    let mut measure = builder.clone().measuring();
    check_streamed(source, header, payload, rules, now, |record| {
        Ok(measure.begin_record(record_timestamp(header, record.timestamp_delta), record.tail)?)
    })?;
    let mut out = builder.streaming(&measure, rules.batch_bytes_max)?;
    let mut stream = RecordStream::new(Decompressor::new(source, payload, usize::MAX)?);
    for _ in 0..header.records_count {
        let (timestamp_delta, tail) = stream.next_head()?;
        out.begin_record(record_timestamp(header, timestamp_delta), tail)?;
        stream.copy(tail, |bytes| out.write(bytes))?;
    }
    let bytes = out
        .finish()?
        .map_err(|size| ValidationError::TooLarge { size, max: rules.batch_bytes_max })?;
    let header = BatchHeader::parse(&bytes).map_err(|_| ValidationError::TooShort(bytes.len()))?;
    Ok(ValidatedBatch { header, payload: bytes.slice(HEADER..), rewrite: BatchRewrite::Rebuilt })
}
