//! Decodes the batches that were fetched from the replicas, and passes them to a [`Scan`] offset by offset.
//!
//! Invariant: a cursor holds one response, and the digests of one batch.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::Range;

use bytes::{Buf as _, Bytes};
use ottla_protocol::records::{
    Batch, BatchIter, ControlRecord, ControlType, ReadCommittedFilter, Visibility,
};

use super::scan::{Entry, Record, Scan};
use super::verdict::Key;
use crate::records::MAX_DECOMPRESSED_BYTES;

/// The batches of one response, and its aborted transactions.
#[derive(Clone, Debug)]
pub(super) struct Batches {
    pub(super) records: Bytes,
    pub(super) filter: ReadCommittedFilter,
}

/// The position in one replica.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    /// The offsets that are not decoded yet.
    offsets: Range<i64>,
    batches: Option<Batches>,
    entries: VecDeque<(i64, Entry)>,
}

impl Cursor {
    pub(super) const fn new(offsets: Range<i64>) -> Self {
        Self { offsets, batches: None, entries: VecDeque::new() }
    }

    pub(super) fn add(&mut self, batches: Batches) {
        self.batches = Some(batches);
    }

    pub(super) fn skip_to(&mut self, start: i64) {
        self.offsets.start = self.offsets.start.max(start);
        self.entries.retain(|(offset, _)| *offset >= start);
    }

    /// Decodes up to the next entry. Returns false if that needs a fetch.
    fn fill(&mut self) -> Result<bool, String> {
        while self.entries.is_empty() && !self.offsets.is_empty() {
            let Some(Batches { records, filter }) = &mut self.batches else { return Ok(false) };
            let Some(batch) = BatchIter::new(records).next() else { return Ok(false) };
            let at = |cause: String| format!("at offset {}: {cause}", self.offsets.start);
            let batch = batch.map_err(|error| at(error.to_string()))?;
            let header = *batch.header();
            self.entries =
                decode(&batch, filter.classify(&header)).map_err(|error| at(error.to_string()))?;
            self.entries.retain(|(offset, _)| self.offsets.contains(offset));
            self.offsets.start = self.offsets.start.max(header.next_offset().0);
            records.advance(header.size());
        }
        Ok(true)
    }
}

/// Scans as far as all cursors have data. Returns the index of the one that needs a fetch and the offset for
/// it, or `None` at the end. An error has the index of the cursor with a corrupt batch.
pub(super) fn scan_fetched(
    cursors: &mut [Cursor],
    scan: &mut Scan,
) -> Result<Option<(usize, i64)>, (usize, String)> {
    let mut row = Vec::with_capacity(cursors.len());
    loop {
        for (index, cursor) in cursors.iter_mut().enumerate() {
            if !cursor.fill().map_err(|cause| (index, cause))? {
                return Ok(Some((index, cursor.offsets.start)));
            }
        }
        let heads = cursors.iter().filter_map(|cursor| cursor.entries.front());
        let Some(offset) = heads.map(|(offset, _)| *offset).min() else { return Ok(None) };
        row.clear();
        row.extend(cursors.iter_mut().map(|cursor| {
            cursor.entries.pop_front_if(|(next, _)| *next == offset).map(|(_, entry)| entry)
        }));
        scan.add(offset, &row);
    }
}

fn decode(
    batch: &Batch<'_>,
    visibility: Visibility,
) -> Result<VecDeque<(i64, Entry)>, Box<dyn std::error::Error>> {
    batch.check_crc()?;
    let header = batch.header();
    let records = batch.records(MAX_DECOMPRESSED_BYTES)?;
    if visibility == Visibility::Control {
        // Compaction may have emptied the marker.
        let marker = records.iter().next().transpose()?;
        let marker = marker.map(|marker| ControlRecord::decode(marker.key, marker.value));
        let is_abort = matches!(
            marker.transpose()?,
            Some(ControlRecord::EndTxn(marker)) if marker.kind == ControlType::Abort
        );
        let marker = Entry::Marker { producer: header.producer_id.0, is_abort };
        return Ok([(header.base_offset.0, marker)].into());
    }
    let mut entries = VecDeque::new();
    for record in &records {
        let record = record?;
        let headers = record.headers().collect::<Result<Vec<_>, _>>()?;
        let entry = Entry::Record(Record {
            key: record.key.map(|key| (digest(&key), Key::new(key))),
            digest: digest(&(record.key, record.value, headers, record.timestamp.0)),
            is_tombstone: record.value.is_none(),
            transaction: header.attributes.is_transactional().then_some(header.producer_id.0),
            is_aborted: visibility == Visibility::Aborted,
        });
        entries.push_back((record.offset.0, entry));
    }
    Ok(entries)
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
