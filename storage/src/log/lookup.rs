//! Looks up timestamps, leader epochs and aborted transactions in a log, and replays its batches.
//!
//! These queries serve ListOffsets, OffsetForLeaderEpoch and read-committed fetches. They never append.

use std::ops::{ControlFlow, Range};

use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{BatchHeader, HEADER};

use super::PartitionLog;
use super::append::parse_end_marker;
use crate::error::LogError;
use crate::index::AbortedTxn;
use crate::index::entries::is_damaged;
use crate::lock_budget;
use crate::producer_state::snapshot::Expiry;
use crate::producer_state::{ProducerState, StagedBatch};
use crate::segment::Trust;
use crate::segment::scan::{Frame, Gaps};
use crate::time_search::SearchMemory;

/// The result of a ListOffsets lookup by timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimestampedOffset {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The leader epoch of the record's batch.
    pub leader_epoch: LeaderEpoch,
}

/// The size of a batch with a commit or abort marker.
pub(super) const MARKER_BYTES: usize = 78;

/// Applies a whole batch to `state`.
pub(super) fn replay_batch(
    header: &BatchHeader,
    bytes: &[u8],
    state: &mut ProducerState,
    mut on_abort: impl FnMut(AbortedTxn),
) {
    if header.has_producer_id() {
        let marker = parse_end_marker(header, &bytes[HEADER..]);
        for (txn, last_stable) in
            state.replay(StagedBatch { header, first_offset: header.base_offset, marker })
        {
            AbortedTxn::from_completed(&txn, last_stable).into_iter().for_each(&mut on_abort);
        }
    }
}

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
        self.search_timestamp(timestamp, &mut SearchMemory::unlimited())
    }

    /// [`Self::offset_for_timestamp`] within a broker's memory budget.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn search_timestamp(
        &self,
        timestamp: Timestamp,
        memory: &mut SearchMemory,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        let from = self.log_start.max(memory.resume_at);
        for index in self.segment_index(from)..self.segments.len() {
            if let Some(found) = self.find_record(index, timestamp, self.log_start, memory)? {
                return Ok(Some(found));
            }
        }
        memory.resume_at = Offset::ZERO;
        Ok(None)
    }

    /// The first record with the largest timestamp of all (ListOffsets -3, KIP-734).
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampedOffset>, LogError> {
        self.search_max_timestamp(&mut SearchMemory::unlimited())
    }

    /// [`Self::offset_of_max_timestamp`] within a broker's memory budget.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn search_max_timestamp(
        &self,
        memory: &mut SearchMemory,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        let mut best: Option<(usize, Timestamp)> = None;
        for index in self.segment_index(self.log_start)..self.segments.len() {
            let max = self.segments[index].max_timestamp(&self.dir)?;
            if max.timestamp > best.map_or(Timestamp::NONE, |(_, timestamp)| timestamp) {
                best = Some((index, max.timestamp));
            }
        }
        let Some((index, timestamp)) = best else { return Ok(None) };
        self.find_record(index, timestamp, Offset::ZERO, memory)
    }

    /// A segment's first record at or after `first` whose timestamp is `timestamp` or later.
    fn find_record(
        &self,
        index: usize,
        timestamp: Timestamp,
        first: Offset,
        memory: &mut SearchMemory,
    ) -> Result<Option<TimestampedOffset>, LogError> {
        let Some(from) = self.segments[index].time_search_start(&self.dir, timestamp)? else {
            return Ok(None);
        };
        let mut reader = self.reader_from(index, from.max(self.log_start).max(memory.resume_at))?;
        memory.resume_at = Offset::ZERO;
        while let Some((Frame { header, .. }, bytes)) = reader.next_batch()? {
            // Old timestamps after a new one get no index entries, so this may be most of a segment.
            lock_budget::spend(bytes.len() as u64)
                .map_err(LogError::from)
                .inspect_err(|_| memory.resume_at = header.base_offset)?;
            if header.records_count <= 0 || header.max_timestamp < timestamp {
                continue;
            }
            // The matching records may be compacted away or below the log start offset.
            if let Some((offset, timestamp)) = memory.find(&header, &bytes, timestamp, first) {
                return Ok(Some(TimestampedOffset {
                    offset,
                    timestamp,
                    leader_epoch: header.leader_epoch,
                }));
            }
        }
        Ok(None)
    }

    /// The OffsetForLeaderEpoch result for `epoch` (KIP-101, KIP-279).
    #[must_use]
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.epochs.end_offset(epoch, self.log_end)
    }

    /// Records that leader epoch `epoch` begins at `start`, before its first append.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        // A log that ends at damage has older records from there on, which a repair brings back.
        if matches!(self.health, super::LogHealth::Damaged(_)) {
            return;
        }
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
        let has_aborts = |index: usize| {
            let verified = self.ensure_txn_index(index);
            verified.map(|()| self.segments[index].indexes().transactions.len() > 0)
        };
        let (mut found, mut next) = (Vec::new(), self.segment_index(from));
        while next < self.segments.len() {
            let index = self.segments.next_with_aborts(next, has_aborts)?;
            next = index + 1;
            for txn in self.aborted_entries(index, from)? {
                if txn.first_offset < upto {
                    found.push(txn);
                }
                if txn.last_stable >= upto {
                    return Ok(self.add_unindexed_aborts(from, upto, found));
                }
            }
        }
        Ok(self.add_unindexed_aborts(from, upto, found))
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
        if found.as_ref().is_err_and(is_damaged) {
            segment.indexes().transaction_trust = Trust::Untrusted;
            self.ensure_txn_index(index)?;
            found = entries();
        }
        found.map_err(segment.io_error("read the transaction index of", &self.dir))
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
        self.replay_range(index, from..self.segment_end(index), state, on_abort)
    }

    /// Replays only the batches with offsets in `range`.
    pub(super) fn replay_range(
        &self,
        index: usize,
        range: Range<Offset>,
        state: &mut ProducerState,
        mut on_abort: impl FnMut(AbortedTxn),
    ) -> Result<(), LogError> {
        if range.is_empty() {
            return Ok(());
        }
        let mut reader = self.reader_from(index, range.start)?;
        while reader.at().offset < range.end
            && let Some((frame, bytes)) = reader.next_batch()?
            && frame.header.base_offset < range.end
        {
            replay_batch(&frame.header, &bytes, state, &mut on_abort);
        }
        Ok(())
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
        for index in self.segment_index(from)..self.segments.len() {
            if self.for_each_frame(index, from, |frame| visit(&frame.header))?.is_break() {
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
        for index in self.segment_index(from)..self.segments.len() {
            match self.verify_segment_from(index, from) {
                Ok(()) => {}
                Err(LogError::Damaged(damage)) => return Ok(Some(damage.from)),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Visits the unverified header of each batch of a segment that ends at or after `from`.
    pub(super) fn for_each_frame(
        &self,
        index: usize,
        from: Offset,
        mut visit: impl FnMut(&Frame) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, LogError> {
        let segment = &self.segments[index];
        let Some(first) = segment.locate(&self.dir, from)? else {
            return Ok(ControlFlow::Continue(()));
        };
        let mut scan = segment
            .scan(&self.dir, first.position)?
            .expecting(first.header.base_offset, Gaps::Allowed);
        while let Some(frame) = segment.next_frame(&mut scan, &self.dir)? {
            if visit(&frame).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
