//! The in-memory index of a remote segment, built from its `.indexes` and, if it is compressed or encrypted,
//! its manifest.
//!
//! Looks up offsets, timestamps and aborted transactions, and divides the segment into blocks of whole
//! batches. Indexes are not assumed to be complete: a sparse index causes more reading, never skipped
//! records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::{Offset, Timestamp};
use ottla_storage::AbortedTxn;
use ottla_storage::index::entries::IndexEntry as _;
use ottla_storage::index::{OffsetEntry, TimeEntry};
use ottla_storage::producer_state::snapshot::{Expiry, decode};
use ottla_tiering_model::checksums::HeaderChecksums;
use ottla_tiering_model::indexes;
use ottla_tiering_model::manifest::{IndexSpans, Manifest, Span};
use ottla_tiering_model::{Chunk, ChunkIndex, DataKey, Segment};
use parking_lot::Mutex;

use super::read_ahead::BLOCK_BYTES;

/// Kafka has an entry for every 4 KiB; a block is searched fast enough with fewer.
const INDEX_INTERVAL_BYTES: u32 = 64 << 10;

/// The indexes of one remote segment.
#[derive(Debug)]
pub(super) struct SegmentLayout {
    pub(super) segment: Segment,
    /// Set if the log object is not stored as plain batches.
    pub(super) encoding: Option<ChunkEncoding>,
    /// Empty if the segment has none.
    pub(super) checksums: HeaderChecksums,
    /// As in `.index`.
    offsets: Vec<u8>,
    /// As in `.timeindex`.
    times: Vec<u8>,
    /// The first offsets of blocks. The index lacks them: it has the last offset of a batch, not the first.
    block_starts: Mutex<BTreeMap<Offset, u64>>,
    aborted: Vec<AbortedTxn>,
    /// The first record of the oldest transaction that is open at the segment's end.
    open_from: Option<Offset>,
}

/// Describes a log whose chunks are individually compressed, encrypted or both.
#[derive(Clone, Debug)]
pub(super) struct ChunkEncoding {
    pub(super) chunks: Arc<ChunkIndex>,
    pub(super) is_compressed: bool,
    /// Set if the log is encrypted, in which case the indexes are too.
    pub(super) key: Option<Arc<DataKey>>,
}

impl ChunkEncoding {
    pub(super) fn new(manifest: &Manifest, key: Option<DataKey>) -> Self {
        let (chunks, is_compressed) = (Arc::new(manifest.chunks.clone()), manifest.compressed);
        Self { chunks, is_compressed, key: key.map(Arc::new) }
    }

    /// The chunks that are fetched together with the one at `position` of the segment. Small chunks are
    /// grouped.
    pub(super) fn group(&self, position: u64) -> Option<ChunkGroup> {
        let each = u64::from(self.chunks.chunk_size());
        let bytes = (BLOCK_BYTES / each).max(1) * each;
        let start = position / bytes * bytes;
        let (first, size) = (self.chunks.at(start)?, u64::from(self.chunks.size()));
        let end = size.min(start + bytes);
        let last = self.chunks.at(end.checked_sub(1)?)?;
        let stored = first.stored.start..last.stored.end;
        Some(ChunkGroup { number: first.number, original: start..end, stored })
    }

    pub(super) fn chunks_of(&self, group: &ChunkGroup) -> impl Iterator<Item = Chunk> {
        let starts = group.original.clone().step_by(self.chunks.chunk_size() as usize);
        starts.map_while(|start| self.chunks.at(start))
    }
}

/// Consecutive chunks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ChunkGroup {
    /// The number of the first chunk.
    pub(super) number: u32,
    /// Their bytes in the segment.
    pub(super) original: Range<u64>,
    /// Their bytes in the object.
    pub(super) stored: Range<u64>,
}

impl SegmentLayout {
    /// Parses the `.indexes` object.
    ///
    /// # Errors
    /// A description of the corruption.
    pub(super) fn new(
        segment: Segment,
        encoding: Option<ChunkEncoding>,
        spans: &IndexSpans,
        all: &Bytes,
        checksums: HeaderChecksums,
    ) -> Result<Self, String> {
        let key = encoding.as_ref().and_then(|encoding| encoding.key.as_deref());
        let part = |Span { position, size }: Span| {
            let end = u64::from(position) + u64::from(size);
            if end > all.len() as u64 {
                return Err(format!("it has {} bytes, and an index ends at {end}", all.len()));
            }
            let part = all.slice(position as usize..end as usize);
            match key {
                Some(key) => key.decrypt_index(part).map_err(|error| error.to_string()),
                None => Ok(part),
            }
        };
        let (offsets, times) = (part(spans.offset)?, part(spans.timestamp)?);
        let producers = part(spans.producer_snapshot)?;
        let aborted = spans.transaction.map(part).transpose()?;
        let open_from = if producers.is_empty() {
            None
        } else {
            let state = decode(&producers, segment.to, Expiry::Never);
            let state = state.map_err(|error| format!("invalid producer snapshot: {error}"))?;
            state.oldest_open().and_then(|(_, entry)| entry.txn_first)
        };
        let aborted = aborted.unwrap_or_default();
        Ok(Self {
            encoding,
            checksums,
            offsets: downsample_offset_index(&offsets, segment.bytes),
            times: downsample_time_index(&times),
            block_starts: Mutex::default(),
            aborted: aborted
                .as_chunks::<{ AbortedTxn::WIDTH }>()
                .0
                .iter()
                .map(|raw| AbortedTxn::decode(raw))
                .collect(),
            open_from,
            segment,
        })
    }

    /// The approximate memory use.
    pub(super) fn weight(&self) -> usize {
        let chunks =
            self.encoding.as_ref().map_or(0, |encoding| encoding.chunks.count() as usize * 8);
        let indexes = self.offsets.len() + self.times.len() + self.aborted.len() * 32;
        indexes + self.checksums.weight() + chunks + 512
    }

    /// The byte position from which to scan for the batch with this offset.
    pub(super) fn position_of(&self, offset: Offset) -> u64 {
        let known = self.block_starts.lock().range(..=offset).next_back().map_or(0, |(_, at)| *at);
        known.max(indexes::position_of(&self.offsets, self.segment.base, offset))
    }

    /// Records that no batch before `position` has `offset` or a later one.
    pub(super) fn record_position(&self, offset: Offset, position: u64) {
        self.block_starts.lock().insert(offset, position);
    }

    /// The byte position from which to scan for the first record at or after `time`.
    pub(super) fn position_of_time(&self, time: Timestamp) -> u64 {
        indexes::position_of_time(&self.times, &self.offsets, self.segment.base, time)
    }

    /// The range of the block with the batch that begins at `position`, for blocks of `bytes` or slightly
    /// more. Both ends are batch boundaries. `None` past the last batch.
    ///
    /// A large block is used only if it begins at `position`, because earlier bytes have usually been
    /// downloaded. Chunked segments use no large blocks, which would save no request.
    pub(super) fn block_range(&self, position: u64, mut bytes: u64) -> Option<Range<u64>> {
        let size = self.segment.bytes;
        if position >= size {
            return None;
        }
        if self.encoding.is_some() {
            bytes = bytes.min(BLOCK_BYTES);
        }
        let (entries, _) = self.offsets.as_chunks::<{ OffsetEntry::WIDTH }>();
        let entry_position =
            |entry: &[u8; OffsetEntry::WIDTH]| u64::from(OffsetEntry::decode(entry).position);
        let first_from = |from: u64| {
            let index = entries.partition_point(|entry| entry_position(entry) < from);
            entries.get(index).map_or(size, entry_position)
        };
        loop {
            let cell = position / bytes * bytes;
            let start = if cell == 0 { 0 } else { first_from(cell).min(position) };
            if start == position || bytes <= BLOCK_BYTES {
                return Some(start..first_from(cell + bytes));
            }
            bytes /= 2;
        }
    }

    /// The aborted transactions that overlap `from..upto` and end in this segment, and whether another may
    /// end in a later one.
    pub(super) fn aborted(&self, from: Offset, upto: Offset) -> (Vec<AbortedTxn>, bool) {
        let overlaps = |txn: &&AbortedTxn| txn.last_offset >= from && txn.first_offset < upto;
        let found = self.aborted.iter().filter(overlaps).copied().collect();
        (found, self.open_from.is_some_and(|open| open < upto))
    }
}

fn downsample_offset_index(offsets: &[u8], size: u64) -> Vec<u8> {
    let mut kept = Vec::new();
    let mut last: Option<OffsetEntry> = None;
    for raw in offsets.as_chunks::<{ OffsetEntry::WIDTH }>().0 {
        let entry = OffsetEntry::decode(raw);
        // Kafka's index may have zeros at its end.
        let follows = last.is_none_or(|last| entry.relative_offset > last.relative_offset);
        let is_far = entry.position
            >= last.map_or(1, |last| last.position.saturating_add(INDEX_INTERVAL_BYTES));
        if follows && is_far && u64::from(entry.position) < size {
            kept.extend_from_slice(raw);
            last = Some(entry);
        }
    }
    kept
}

fn downsample_time_index(times: &[u8]) -> Vec<u8> {
    // A sparser time index is still correct: each entry bounds the timestamps of all earlier records.
    let every = (times.len() / TimeEntry::WIDTH).div_ceil(4_096).max(1);
    let (all, _) = times.as_chunks::<{ TimeEntry::WIDTH }>();
    let mut last = Timestamp(i64::MIN);
    let ascending = all.iter().filter(|raw| {
        let next = TimeEntry::decode(*raw).timestamp;
        let ascends = next > last;
        last = last.max(next);
        ascends
    });
    ascending.step_by(every).flatten().copied().collect()
}
