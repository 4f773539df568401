//! Builds and searches the `.indexes` object: a segment's offset, time and aborted transaction indexes.
//!
//! The indexes are built from streamed batch headers, and have the entries of [`ottla_storage::index`]. The
//! segment list and the manifest record where each index is in the object. The log writes the producer
//! snapshot and the leader epochs.

use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::BatchHeader;
use ottla_storage::index::entries::IndexEntry as _;
use ottla_storage::index::offset::relative;
use ottla_storage::index::{AbortedTxn, OffsetEntry, TimeEntry};

use crate::batch_parser::{BatchParser, StreamError};
use crate::checksums::{HeaderChecksums, add_header};
use crate::segment_list::IndexSizes;

/// The maximum number of bytes scanned to find a batch. A sparse index suffices: readers download megabytes
/// anyway, and a lookup of one record has to download the index too.
pub const INTERVAL: u64 = 64 << 10;

/// Builds the indexes of a log object from its streamed bytes.
#[derive(Clone, Debug)]
pub struct Indexer {
    base: Offset,
    parser: BatchParser,
    offsets: Vec<u8>,
    times: Vec<u8>,
    since_entry: u64,
    /// The highest timestamp, and the last offset of its batch.
    latest: (Timestamp, Offset),
    last_indexed_time: Timestamp,
    epochs: Option<(LeaderEpoch, LeaderEpoch)>,
    next: Offset,
    checksum: u32,
    checksums: HeaderChecksums,
}

/// The output of an [`Indexer`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentIndexes {
    pub offsets: Vec<u8>,
    pub times: Vec<u8>,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    /// The leader epochs of the first and the last batch.
    pub epochs: Option<(LeaderEpoch, LeaderEpoch)>,
    /// The offset after the last batch.
    pub next: Offset,
    pub checksums: HeaderChecksums,
}

impl Indexer {
    /// Creates an indexer for an object whose batches begin at or after `base`.
    #[must_use]
    pub fn new(base: Offset) -> Self {
        Self {
            base,
            parser: BatchParser::default(),
            offsets: Vec::new(),
            times: Vec::new(),
            since_entry: 0,
            latest: (Timestamp::NONE, Offset::NONE),
            last_indexed_time: Timestamp::NONE,
            epochs: None,
            next: base,
            checksum: 0,
            checksums: HeaderChecksums::default(),
        }
    }

    /// Validates and indexes the next bytes, which may be split anywhere. Data that is corrupt on this disk
    /// must not replace the valid data of other replicas.
    ///
    /// # Errors
    /// The batches are malformed, corrupt or out of order.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), StreamError> {
        let mut parser = std::mem::take(&mut self.parser);
        let result = parser.feed(bytes, |header, position| self.index_batch(header, position));
        self.parser = parser;
        result
    }

    fn index_batch(&mut self, header: &BatchHeader, position: u64) -> Result<(), StreamError> {
        let last = header.last_offset();
        if header.base_offset < self.next || last < header.base_offset {
            let (expected, found) = (self.next, header.base_offset);
            return Err(StreamError::Order { position, expected, found });
        }
        if header.max_timestamp > self.latest.0 {
            self.latest = (header.max_timestamp, last);
        }
        if self.since_entry > INTERVAL
            && let Some(entry) = OffsetEntry::new(self.base, last, position)
        {
            entry.encode(&mut self.offsets);
            self.append_time_entry();
            self.checksums.push(position, self.checksum);
            self.since_entry = 0;
        }
        let first = self.epochs.map_or(header.leader_epoch, |(first, _)| first);
        self.epochs = Some((first, header.leader_epoch));
        self.next = last.next();
        self.checksum = add_header(self.checksum, header);
        self.since_entry += header.size() as u64;
        Ok(())
    }

    fn append_time_entry(&mut self) {
        let (timestamp, offset) = self.latest;
        if timestamp > self.last_indexed_time
            && let Some(relative_offset) = relative(self.base, offset)
        {
            TimeEntry { timestamp, relative_offset }.encode(&mut self.times);
            self.last_indexed_time = timestamp;
        }
    }

    /// Completes the indexes after the last byte.
    ///
    /// # Errors
    /// The last batch is incomplete.
    pub fn finish(mut self) -> Result<SegmentIndexes, StreamError> {
        if !self.parser.is_complete() {
            return Err(StreamError::Truncated);
        }
        self.append_time_entry();
        self.checksums.push(self.parser.position(), self.checksum);
        Ok(SegmentIndexes {
            offsets: self.offsets,
            times: self.times,
            bytes: self.parser.position(),
            max_timestamp: self.latest.0,
            epochs: self.epochs,
            next: self.next,
            checksums: self.checksums,
        })
    }
}

/// Builds the `.indexes` object without its checksums, and returns it with the size of each index.
///
/// # Errors
/// The total is 4 GiB or more.
pub fn concat_indexes(
    indexed: &SegmentIndexes,
    producers: &[u8],
    epochs: &[u8],
    aborted: &[AbortedTxn],
) -> Result<(Vec<u8>, IndexSizes), std::num::TryFromIntError> {
    let mut transactions = Vec::with_capacity(aborted.len() * AbortedTxn::WIDTH);
    aborted.iter().for_each(|txn| txn.encode(&mut transactions));
    let parts = [&*indexed.offsets, &*indexed.times, producers, epochs, &*transactions];
    let all = parts.concat();
    u32::try_from(all.len())?;
    let size = |part: &[u8]| u32::try_from(part.len());
    let sizes = IndexSizes {
        offsets: size(parts[0])?,
        times: size(parts[1])?,
        producers: size(parts[2])?,
        epochs: size(parts[3])?,
        aborted: size(parts[4])?,
    };
    Ok((all, sizes))
}

/// Looks up in an offset index the position from which to scan for the batch with `offset`.
#[must_use]
pub fn position_of(offsets: &[u8], base: Offset, offset: Offset) -> u64 {
    let entries = offsets.as_chunks::<{ OffsetEntry::WIDTH }>().0;
    let relative = offset.since(base);
    let before = entries
        .partition_point(|entry| i64::from(OffsetEntry::decode(entry).relative_offset) <= relative);
    entries[..before].last().map_or(0, |entry| OffsetEntry::decode(entry).position.into())
}

/// Looks up in the time and offset indexes the position from which to scan for the first record at or after
/// `time`.
#[must_use]
pub fn position_of_time(times: &[u8], offsets: &[u8], base: Offset, time: Timestamp) -> u64 {
    let entries = times.as_chunks::<{ TimeEntry::WIDTH }>().0;
    // No batch up to an entry's offset has a higher timestamp than the entry.
    let before = entries.partition_point(|entry| TimeEntry::decode(entry).timestamp < time);
    let entry = entries[..before].last();
    entry.map_or(0, |entry| position_of(offsets, base, TimeEntry::decode(entry).offset(base)))
}

/// The transactions in the bytes of a transaction index that a reader of `from..upto` has to skip.
#[must_use]
pub fn aborted_in(bytes: &[u8], from: Offset, upto: Offset) -> Vec<AbortedTxn> {
    let entries =
        bytes.as_chunks::<{ AbortedTxn::WIDTH }>().0.iter().map(|raw| AbortedTxn::decode(raw));
    entries.filter(|txn| txn.last_offset >= from && txn.first_offset < upto).collect()
}

#[cfg(test)]
mod tests;
