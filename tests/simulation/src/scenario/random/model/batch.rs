//! What the model keeps of a record batch: its header's identity, and a digest of each record.

use std::collections::BTreeSet;
use std::io::{self, Error};

use ottla_protocol::records::{self, BatchIter, ControlRecord, ControlType};

const RECORDS_BYTES_MAX: usize = 64 << 20;
/// The producer id, and the sequence number, of a batch without one.
pub(super) const NONE: i32 = -1;

/// The fields that compaction does not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Header {
    pub base: i64,
    /// The offset after the batch.
    pub end: i64,
    pub leader_epoch: i32,
    pub producer: i64,
    pub producer_epoch: i16,
    pub last_sequence: i32,
    pub is_transactional: bool,
    pub is_control: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Record {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Vec<u8>,
    pub is_tombstone: bool,
    /// The number with which a payload begins.
    pub number: u64,
    /// Of the value.
    pub digest: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Marker {
    pub commits: bool,
    pub coordinator_epoch: i32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Batch {
    pub header: Header,
    pub records: Vec<Record>,
    pub marker: Option<Marker>,
}

impl Header {
    pub(super) fn of(header: &records::BatchHeader) -> Self {
        Self {
            base: header.base_offset.0,
            end: header.next_offset().0,
            leader_epoch: header.leader_epoch.0,
            producer: header.producer_id.0,
            producer_epoch: header.producer_epoch.0,
            last_sequence: if header.has_producer_id() { header.last_sequence() } else { NONE },
            is_transactional: header.attributes.is_transactional(),
            is_control: header.attributes.is_control(),
        }
    }

    pub(super) const fn has_producer(&self) -> bool {
        self.producer >= 0
    }
}

impl Batch {
    pub(super) fn decode(stored: &records::Batch<'_>) -> io::Result<Self> {
        stored.check_crc().map_err(Error::other)?;
        let mut batch = Self { header: Header::of(stored.header()), ..Self::default() };
        for record in &stored.records(RECORDS_BYTES_MAX).map_err(Error::other)? {
            let record = record.map_err(Error::other)?;
            if batch.header.is_control
                && let Ok(ControlRecord::EndTxn(marker)) =
                    ControlRecord::decode(record.key, record.value)
            {
                let commits = marker.kind == ControlType::Commit;
                batch.marker =
                    Some(Marker { commits, coordinator_epoch: marker.coordinator_epoch });
            }
            let payload = crate::payload::of(&record);
            batch.records.push(Record {
                offset: record.offset.0,
                timestamp: record.timestamp.0,
                key: record.key.unwrap_or_default().to_vec(),
                is_tombstone: record.value.is_none(),
                number: payload.first_chunk().map_or(0, |first| u64::from_be_bytes(*first)),
                digest: crc32c::crc32c(payload),
            });
        }
        Ok(batch)
    }

    /// Whether this is the other batch, perhaps without some of its records.
    pub(super) fn is_copy_of(&self, original: &Self) -> bool {
        let mut originals = original.records.iter();
        self.header == original.header
            && self.records.iter().all(|record| originals.any(|other| other == record))
    }

    /// Whether it only stands for offsets that have no records.
    pub(super) const fn is_filler(&self) -> bool {
        self.records.is_empty() && !self.header.has_producer()
    }
}

/// A batch of a Fetch response.
#[derive(Clone, Debug)]
pub(super) struct Served {
    pub batch: Batch,
    /// A consumer takes it for aborted.
    pub is_skipped: bool,
}

/// Applies a response's aborted transactions (producer id and first offset) as the Java consumer does.
pub(super) fn decode_response(
    bytes: &[u8],
    mut aborted: Vec<(i64, i64)>,
) -> io::Result<Vec<Served>> {
    let mut aborting = BTreeSet::new();
    let mut served = Vec::new();
    // The last batch of a response may be cut off.
    for stored in BatchIter::new(bytes).map_while(Result::ok) {
        let batch = Batch::decode(&stored)?;
        let header = batch.header;
        let begun = aborted.extract_if(.., |(_, first)| *first < header.end);
        aborting.extend(begun.map(|(producer, _)| producer));
        if batch.marker.is_some_and(|marker| !marker.commits) {
            aborting.remove(&header.producer);
        }
        let is_skipped =
            header.is_transactional && !header.is_control && aborting.contains(&header.producer);
        served.push(Served { batch, is_skipped });
    }
    Ok(served)
}
