//! Looks up timestamps, leader epochs and aborted transactions in a log, and replays its batches.
//!
//! These queries serve ListOffsets, OffsetForLeaderEpoch and read-committed fetches. They never append.

use std::ops::ControlFlow;

use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{Batch, BatchHeader};

use super::PartitionLog;
use super::append::parse_end_marker;
use crate::error::LogError;
use crate::index::AbortedTxn;
use crate::producer_state::snapshot::Expiry;
use crate::producer_state::{ProducerState, StagedBatch};
use crate::segment::scan::{Frame, ScanError, read_frame, verify_crc};
use crate::segment::{Segment, Trust, is_truncated};

/// The result of a ListOffsets lookup by timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimestampedOffset {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The leader epoch of the record's batch.
    pub leader_epoch: LeaderEpoch,
}

/// A timestamp lookup does not search the records of a batch that decompresses to more than this.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

impl PartitionLog {
    /// The first record at or after the log start whose timestamp is `timestamp` or later.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        for segment in &self.segments[self.segment_index(self.log_start)..] {
            // The batch's matching records may be compacted away or below the log start offset. Then try the
            // next batch.
            let mut from = self.log_start;
            while let Some(frame) = segment.locate_time(&self.dir, timestamp, from)? {
                let found = self.find_record(segment, &frame, |record_time, offset| {
                    record_time >= timestamp && offset >= self.log_start
                })?;
                if found.is_some() {
                    return Ok(found);
                }
                from = frame.header.next_offset();
            }
        }
        Ok(None)
    }

    /// The first record with the largest timestamp of all (ListOffsets -3, KIP-734).
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampedOffset>, LogError> {
        let mut best: Option<(usize, Timestamp)> = None;
        for index in self.segment_index(self.log_start)..self.segments.len() {
            let max = self.segments[index].max_timestamp(&self.dir)?;
            if max.timestamp > best.map_or(Timestamp::NONE, |(_, timestamp)| timestamp) {
                best = Some((index, max.timestamp));
            }
        }
        let Some((index, timestamp)) = best else { return Ok(None) };
        let segment = &self.segments[index];
        match segment.locate_time(&self.dir, timestamp, self.log_start)? {
            Some(frame) => {
                self.find_record(segment, &frame, |record_time, _| record_time >= timestamp)
            }
            None => Ok(None),
        }
    }

    fn find_record(
        &self,
        segment: &Segment,
        frame: &Frame,
        wanted: impl Fn(Timestamp, Offset) -> bool,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        let read = segment.io_error("read", &self.dir);
        let file = segment.file(&self.dir).map_err(segment.io_error("open", &self.dir))?;
        let bytes = read_frame(&*file, frame).map_err(read)?;
        let leader_epoch = frame.header.leader_epoch;
        let records =
            Batch::parse(&bytes).ok().and_then(|b| b.records(DECOMPRESSED_BYTES_MAX).ok());
        let Some(records) = records else {
            // The records are unreadable, so return the batch's own offset and timestamp.
            let offset = frame.header.base_offset.max(self.log_start);
            let timestamp = frame.header.max_timestamp;
            return Ok(Some(TimestampedOffset { offset, timestamp, leader_epoch }));
        };
        let found = records.iter().map_while(Result::ok).find(|r| wanted(r.timestamp, r.offset));
        Ok(found.map(|record| TimestampedOffset {
            offset: record.offset,
            timestamp: record.timestamp,
            leader_epoch,
        }))
    }

    /// The OffsetForLeaderEpoch result for `epoch` (KIP-101, KIP-279).
    #[must_use]
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.end_offset(epoch, self.log_end)
    }

    /// Records that leader epoch `epoch` begins at `start`, before its first append.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.change_epochs(start, |epochs| epochs.assign(epoch, start));
    }

    /// The aborted transactions that a read-committed reader of `from..upto` has to skip.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        upto: Offset,
    ) -> Result<Vec<AbortedTxn>, LogError> {
        let mut found = Vec::new();
        for index in self.segment_index(from)..self.segments.len() {
            for txn in self.aborted_entries(index, from)? {
                if txn.first_offset < upto {
                    found.push(txn);
                }
                if txn.last_stable >= upto {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// The entries of a segment's transaction index from `from` on.
    pub(super) fn aborted_entries(
        &self,
        index: usize,
        from: Offset,
    ) -> Result<Vec<AbortedTxn>, LogError> {
        let segment = &self.segments[index];
        let entries = || {
            let indexes = segment.indexes();
            if indexes.transactions.len() == 0 {
                return Ok(Vec::new());
            }
            let before = |txn: &AbortedTxn| txn.last_offset < from;
            let first = indexes.transactions.partition_point(&self.dir, before)?;
            indexes.transactions.entries_from(&self.dir, first)
        };
        self.ensure_txn_index(index)?;
        let mut found = entries();
        if found.as_ref().is_err_and(is_truncated) {
            segment.indexes().transaction_trust = Trust::Untrusted;
            self.ensure_txn_index(index)?;
            found = entries();
        }
        found.map_err(segment.io_error("read the transaction index of", &self.dir))
    }

    /// Verifies a segment's transaction index, and rebuilds it if it cannot be trusted.
    pub(super) fn ensure_txn_index(&self, index: usize) -> Result<(), LogError> {
        let segment = &self.segments[index];
        {
            let mut indexes = segment.indexes();
            indexes
                .check(&self.dir)
                .map_err(segment.io_error("check the indexes of", &self.dir))?;
            if indexes.transaction_trust == Trust::Trusted {
                return Ok(());
            }
        }
        let aborted = self.scan_aborted(index)?;
        let mut indexes = segment.indexes();
        if let Err(error) = indexes.transactions.replace(&self.dir, &aborted) {
            tracing::debug!(%error, "cannot write the rebuilt transaction index yet");
        }
        indexes.transaction_trust = Trust::Trusted;
        Ok(())
    }

    /// Finds the aborted transactions whose markers are in a segment. Scans the headers first, and replays
    /// producer state only if there are markers.
    fn scan_aborted(&self, index: usize) -> Result<Vec<AbortedTxn>, LogError> {
        let segment = &self.segments[index];
        let mut has_marker = false;
        self.for_each_batch(index, segment.base(), |frame, _| {
            has_marker |= frame.header.attributes.is_control();
            Ok(())
        })?;
        let mut aborted = Vec::new();
        if has_marker {
            let mut state = self.producers_at(segment.base(), index)?;
            self.replay(index, segment.base(), &mut state, |txn| aborted.push(txn))?;
        }
        Ok(aborted)
    }

    /// Rebuilds the producer state at `offset`, the base of segment `index`, from the latest earlier snapshot
    /// and the batches after it.
    pub(super) fn producers_at(
        &self,
        offset: Offset,
        index: usize,
    ) -> Result<ProducerState, LogError> {
        let (mut state, at, _) = self.load_snapshot(offset, Expiry::Never)?;
        for before in self.segment_index(at)..index {
            let from = at.max(self.segments[before].base());
            self.replay(before, from, &mut state, |_| {})?;
        }
        state.set_end(offset);
        Ok(state)
    }

    /// Replays a segment's batches from `from` into `state`. Calls `on_abort` for each aborted transaction.
    pub(super) fn replay(
        &self,
        index: usize,
        from: Offset,
        state: &mut ProducerState,
        on_abort: impl FnMut(AbortedTxn),
    ) -> Result<(), LogError> {
        self.replay_while(index, from, state, |_| true, on_abort)
    }

    /// Replays only the batches that satisfy `within`.
    pub(super) fn replay_while(
        &self,
        index: usize,
        from: Offset,
        state: &mut ProducerState,
        within: impl Fn(&BatchHeader) -> bool,
        mut on_abort: impl FnMut(AbortedTxn),
    ) -> Result<(), LogError> {
        self.for_each_batch(index, from, |frame, file| {
            let header = &frame.header;
            if !header.has_producer_id() || !within(header) {
                return Ok(());
            }
            let marker = if header.attributes.is_control() {
                let bytes = read_frame(file, frame)?;
                parse_end_marker(
                    header,
                    bytes.get(ottla_protocol::records::HEADER..).unwrap_or_default(),
                )
            } else {
                None
            };
            let batch = StagedBatch { header, first_offset: header.base_offset, marker };
            for (txn, last_stable) in state.replay(batch) {
                AbortedTxn::from_completed(&txn, last_stable).into_iter().for_each(&mut on_abort);
            }
            Ok(())
        })
    }

    /// Passes each batch header to the callback, from the batch that contains `from` until the log ends or
    /// the callback breaks.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn for_each_header(
        &self,
        from: Offset,
        mut visit: impl FnMut(&BatchHeader) -> ControlFlow<()>,
    ) -> Result<(), LogError> {
        let mut stopped = false;
        for index in self.segment_index(from)..self.segments.len() {
            let segment = &self.segments[index];
            let path = segment.log_path(&self.dir);
            let Some(first) = segment.locate(&self.dir, from)? else { continue };
            let mut scan =
                segment.scan(&self.dir, first.position).map_err(LogError::io("read", &path))?;
            while !stopped {
                let expected = scan.expected();
                let next = scan
                    .advance()
                    .map_err(|error| LogError::from_scan(error, path.clone(), expected));
                let Some(frame) = next? else { break };
                stopped = visit(&frame.header).is_break();
            }
            if stopped {
                break;
            }
        }
        Ok(())
    }

    /// Verifies every batch from `from` on, and returns the offset of the first damaged one.
    ///
    /// # Errors
    ///
    /// The files cannot be read.
    pub fn first_damage(&self, from: Offset) -> Result<Option<Offset>, LogError> {
        let mut bad = None;
        let mut at = from;
        for index in self.segment_index(from)..self.segments.len() {
            let result =
                self.for_each_batch(index, at.max(self.segments[index].base()), |frame, file| {
                    match verify_crc(file, frame) {
                        Ok(()) => {
                            at = frame.header.next_offset();
                            Ok(())
                        }
                        Err(ScanError::Fault { .. }) => {
                            bad = Some(frame.header.base_offset);
                            Err(std::io::ErrorKind::InvalidData.into())
                        }
                        Err(ScanError::Io(error)) => Err(error),
                    }
                });
            match result {
                Ok(()) => {}
                Err(_) if bad.is_some() => return Ok(bad),
                Err(LogError::Damaged(damage)) => return Ok(Some(damage.from)),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Visits every batch of a segment that ends at or after `from`.
    pub(super) fn for_each_batch(
        &self,
        index: usize,
        from: Offset,
        mut visit: impl FnMut(&Frame, &dyn crate::fs::File) -> std::io::Result<()>,
    ) -> Result<(), LogError> {
        let segment = &self.segments[index];
        let path = segment.log_path(&self.dir);
        let Some(first) = segment.locate(&self.dir, from)? else { return Ok(()) };
        let file = segment.file(&self.dir).map_err(LogError::io("open", &path))?;
        let mut scan =
            segment.scan(&self.dir, first.position).map_err(LogError::io("read", &path))?;
        loop {
            let expected = scan.expected();
            let next =
                scan.advance().map_err(|error| LogError::from_scan(error, path.clone(), expected));
            let Some(frame) = next? else { return Ok(()) };
            visit(&frame, &*file).map_err(LogError::io("read", &path))?;
        }
    }
}
