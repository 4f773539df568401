//! Splits a partition's fetch response into verified batches, and builds the batches that a mirror adds.
//!
//! Invariant: any input gives an error, or batches with valid checksums and ascending offsets.

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{
    Batch, BatchBuilder, BatchHeader, Compression, HEADER, LOG_OVERHEAD, OpenTransaction,
    ReadCommittedFilter, Records, Visibility, end_transactions, legacy,
};

const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
const MAGIC_POSITION: usize = 16;
/// Reaching an offset takes a segment for every 2^31 offsets before it.
pub const OFFSET_MAX: Offset = Offset(1 << 44);
/// A reversal's producer ids start here, above those of any cluster.
pub(crate) const WRITE_BACK_IDS: i64 = 1 << 60;

/// One partition of a fetch response.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    pub error: ErrorCode,
    /// Also set with OFFSET_OUT_OF_RANGE.
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub records: Bytes,
    /// The first offset and the producer of each aborted transaction, with `read_committed`.
    pub aborted: Vec<(Offset, ProducerId)>,
    /// Neither a quota nor other partitions kept the broker from returning a batch.
    pub is_unrestricted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBatch {
    pub header: BatchHeader,
    bytes: Bytes,
}

impl RawBatch {
    pub(crate) fn parse(mut bytes: Bytes) -> Result<Self, String> {
        if bytes.get(MAGIC_POSITION).is_some_and(|magic| *magic < 2) {
            bytes = legacy::convert(&bytes, DECOMPRESSED_BYTES_MAX)?;
        }
        let batch = Batch::parse(&bytes).map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        let header = *batch.header();
        if header.last_offset_delta < 0 || !(Offset::ZERO..OFFSET_MAX).contains(&header.base_offset)
        {
            return Err(format!("a batch has invalid offsets, from {} on", header.base_offset));
        }
        Ok(Self { header, bytes })
    }

    /// A batch without records for the offsets from `from`, as far towards `to` as a segment allows.
    pub(crate) fn empty(from: Offset, to: Offset) -> Result<Self, String> {
        let mut builder = BatchBuilder::new(Compression::NONE).with_base_offset(from);
        let count = i32::try_from(to.since(from)).unwrap_or(i32::MAX);
        builder.set_last_offset_delta(count - 1);
        Self::parse(builder.build().map_err(|error| error.to_string())?)
    }

    /// Markers from offset `from` on, which abort these producers' transactions.
    pub fn abort_markers(
        from: Offset,
        producers: &[(ProducerId, ProducerEpoch)],
        now: Timestamp,
    ) -> Result<Vec<Self>, String> {
        let open =
            producers.iter().map(|(id, epoch)| OpenTransaction::new(*id, *epoch, Offset::NONE));
        // The append sets the leader epoch.
        let markers = end_transactions(&Vec::from_iter(open), from, |_| LeaderEpoch::NONE, now);
        markers.map_err(|error| error.to_string())?.into_iter().map(Self::parse).collect()
    }

    #[must_use]
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(HEADER..)
    }

    pub(crate) fn records(&self) -> Result<Records<'_>, String> {
        let batch = Batch::parse(&self.bytes).map_err(|error| error.to_string())?;
        batch.records(DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())
    }
}

pub(crate) const fn is_written_back(header: &BatchHeader) -> bool {
    header.producer_id.0 >= WRITE_BACK_IDS
}

impl Fetched {
    /// The complete messages. A response may end in a part of one.
    fn messages(&self) -> impl Iterator<Item = Bytes> {
        let mut rest = self.records.clone();
        std::iter::from_fn(move || {
            let length = i32::from_be_bytes(*rest.get(8..)?.first_chunk()?);
            // Parsing reports a negative length.
            let size = usize::try_from(length).map_or(rest.len(), |length| LOG_OVERHEAD + length);
            (size <= rest.len()).then(|| rest.split_to(size))
        })
    }

    /// Whether the first message is from before Kafka 0.11.
    #[must_use]
    pub fn has_old_format(&self) -> bool {
        self.records.get(MAGIC_POSITION).is_some_and(|magic| *magic < 2)
    }

    #[must_use]
    pub fn complete_bytes(&self) -> usize {
        self.messages().map(|message| message.len()).sum()
    }

    /// The batches from the one that contains `from`, up to the high watermark or the first invalid batch.
    ///
    /// # Errors
    /// The first batch is invalid, or two overlap.
    pub fn batches(&self, from: Offset) -> Result<Vec<RawBatch>, String> {
        let (mut batches, mut bytes) = (Vec::<RawBatch>::new(), 0);
        for message in self.messages() {
            let batch = match RawBatch::parse(message) {
                Err(_) if !batches.is_empty() => break,
                parsed => parsed?,
            };
            let (base, end) = (batch.header.base_offset, batch.header.next_offset());
            if batches.last().is_some_and(|last| base < last.header.next_offset()) {
                return Err(format!("the batch at offset {base} overlaps the one before it"));
            }
            // Old formats grow when they are converted.
            if end > self.high_watermark || bytes > 2 * self.records.len() {
                break;
            }
            if end > from {
                bytes += batch.bytes.len();
                batches.push(batch);
            }
        }
        Ok(batches)
    }

    /// The batches that a `read_committed` consumer gets, and the offset to fetch next.
    pub(crate) fn committed(&self, from: Offset) -> Result<(Vec<RawBatch>, Offset), String> {
        let mut batches = self.batches(from)?;
        let next = batches.last().map_or(from, |last| last.header.next_offset());
        let mut filter =
            ReadCommittedFilter::new(self.aborted.iter().map(|(first, id)| (*id, *first)));
        batches.retain(|batch| filter.classify(&batch.header) == Visibility::Visible);
        Ok((batches, next))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use ottla_protocol::records::NewRecord;

    use super::*;

    /// A response with one batch for each `OFFSET:KEY=VALUE`. Without a value, the record is a tombstone.
    pub(crate) fn fetched(records: &str, end: i64) -> Fetched {
        let batch = |text: &str| {
            let (offset, rest) = text.split_once(':').unwrap();
            let (key, value) = rest.split_once('=').map_or((rest, None), |(k, v)| (k, Some(v)));
            let offset = Offset(offset.parse().unwrap());
            let mut builder = BatchBuilder::new(Compression::NONE).with_base_offset(offset);
            let (key, value) = (Some(key.as_bytes()), value.map(str::as_bytes));
            builder.push(NewRecord { key, value, ..NewRecord::at(Timestamp(1)) }).unwrap();
            builder.build().unwrap()
        };
        Fetched {
            high_watermark: Offset(end),
            last_stable: Offset(end),
            records: records.split_whitespace().flat_map(batch).collect(),
            is_unrestricted: true,
            ..Fetched::default()
        }
    }

    #[test]
    fn no_flipped_bit_yields_other_records_or_offsets() {
        let intact = fetched("0:a=1 1:b=2 2:c=3", 3);
        let content = |batch: &RawBatch| (batch.header.base_offset, batch.payload());
        let expected: Vec<_> = intact.batches(Offset(0)).unwrap().iter().map(content).collect();
        assert_eq!(expected.len(), 3);
        for bit in 0..intact.records.len() * 8 {
            let mut records = intact.records.to_vec();
            records[bit / 8] ^= 1 << (bit % 8);
            let damaged = Fetched { records: records.into(), ..intact.clone() };
            let found = damaged.batches(Offset(0)).unwrap_or_default();
            assert!(expected.starts_with(&Vec::from_iter(found.iter().map(content))), "bit {bit}");
        }
    }
}
