//! Appends batches as the leader, which assigns offsets, or as a follower, which keeps the leader's offsets.
//!
//! An append checks the batches, makes one vectored write and updates the derived state. It does not sync, or
//! validate records: `ottla_protocol::records::validate` has done that.
//!
//! Invariant: after an error nothing was appended, and the file ends with the last complete batch.

use std::io::{self, IoSlice};

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, Timestamp};
use ottla_protocol::records::{
    Batch, BatchError, BatchHeader, ControlRecord, ControlType, HEADER, TimestampType,
    ValidatedBatch,
};

use super::tail_cache::AppendedBatch;
use super::{LogHealth, PartitionLog};
use crate::disk_fault::OfflineCause;
use crate::error::{AppendError, LogError};
use crate::fs::is_out_of_descriptors;
use crate::index::AbortedTxn;
use crate::producer_state::{
    AppendOrigin, EndMarker, ProducerError, RecentBatch, StagedBatch, StagedChanges, TxnOutcome,
    Verdict,
};
use crate::segment::scan::FrameFault;
use crate::settings::MirrorRole;

/// A slice of a small frame from a peer keeps the link's whole read buffer alive.
const PEER_BUFFER_BYTES: usize = 32 * 1024;

/// A validated batch to append.
#[derive(Clone, Debug)]
pub struct LeaderBatch {
    /// The header to store, except for the base offset and leader epoch.
    pub header: BatchHeader,
    pub payload: Bytes,
}

impl From<ValidatedBatch> for LeaderBatch {
    fn from(batch: ValidatedBatch) -> Self {
        Self { header: batch.header, payload: batch.payload }
    }
}

/// The batches of one leader append. Either all are appended or none.
#[derive(Clone, Debug)]
pub struct LeaderAppend<'a> {
    pub batches: &'a [LeaderBatch],
    pub origin: AppendOrigin,
    /// How many bytes of memory a slice of a payload keeps alive: the request frame's length.
    pub frame_bytes: usize,
}

/// The result of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendInfo {
    pub first_offset: Offset,
    pub last_offset: Offset,
    /// The broker-assigned timestamp, or -1 if the records keep their own. For a duplicate it is the batch's
    /// largest timestamp, as in Kafka.
    pub log_append_time: Timestamp,
    /// The batch was already in the log. The offsets are those of the original.
    pub duplicate: bool,
    /// The log start offset, including tiered storage.
    pub log_start: Offset,
}

/// A batch with its final offset and epoch, ready to write.
struct AssignedBatch {
    header: BatchHeader,
    head: [u8; HEADER],
    payload: Bytes,
}

impl PartitionLog {
    /// Appends validated batches at the end of the log, in `epoch`.
    ///
    /// # Errors
    ///
    /// A producer rule is violated (KIP-98), a size limit is exceeded, the epoch is fenced, the disk is full
    /// (retriable), or the log is not writable. Nothing was appended.
    pub fn append_as_leader(
        &mut self,
        append: &LeaderAppend<'_>,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.check_writable()?;
        if let Some(latest) = self.epochs.latest().filter(|latest| epoch < *latest) {
            return Err(AppendError::FencedEpoch { epoch, latest });
        }
        if let AppendOrigin::Mirror { log_end } = append.origin {
            return self.append_mirrored(append, log_end, epoch, now);
        } else if self.settings.mirror == MirrorRole::Active {
            return Err(AppendError::ReadOnly);
        }
        let mut assigned = Vec::with_capacity(append.batches.len());
        let mut next = self.log_end;
        for batch in append.batches {
            self.check_size(batch)?;
            let head = batch.header.encode_at(next, epoch);
            let header = BatchHeader { base_offset: next, leader_epoch: epoch, ..batch.header };
            next = header.next_offset();
            assigned.push(AssignedBatch { header, head, payload: batch.payload.clone() });
        }
        let staged = match self.stage_producers(&assigned, append.origin)? {
            Ok(staged) => staged,
            Err(duplicate) => return Ok(self.duplicate_info(&duplicate)),
        };
        let info = AppendInfo {
            first_offset: self.log_end,
            last_offset: next.plus(-1),
            log_append_time: append_time(&assigned),
            duplicate: false,
            log_start: self.tiered_start(),
        };
        if !assigned.is_empty() {
            self.check_fits_segment(&assigned)?;
            self.write(&assigned, staged, append.frame_bytes, now)?;
        }
        Ok(info)
    }

    /// The outcome of appending a producer's `batch` now, if that would store nothing: the batch is a
    /// duplicate, or breaks a rule.
    #[must_use]
    pub fn duplicate_or_rejection(
        &self,
        batch: &LeaderBatch,
        origin: AppendOrigin,
    ) -> Option<Result<AppendInfo, AppendError>> {
        if self.settings.mirror == MirrorRole::Active
            || matches!(origin, AppendOrigin::Mirror { .. })
        {
            return None;
        }
        let header = BatchHeader { base_offset: self.log_end, ..batch.header };
        let assigned =
            [AssignedBatch { header, head: header.encode(), payload: batch.payload.clone() }];
        match self.check_size(batch).and_then(|()| self.stage_producers(&assigned, origin)) {
            Ok(Ok(_)) => self.check_fits_segment(&assigned).err().map(Err),
            Ok(Err(duplicate)) => Some(Ok(self.duplicate_info(&duplicate))),
            Err(rejection) => Some(Err(rejection)),
        }
    }

    /// Only the leader epoch changes. The source has applied its own limits and producer checks.
    fn append_mirrored(
        &mut self,
        append: &LeaderAppend<'_>,
        expected: Offset,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        let [batch] = append.batches else {
            return Err(AppendError::OffsetMismatch { first: expected, end: self.log_end });
        };
        self.check_mirrored(&batch.header, expected)?;
        self.prepare_gaps(append.batches)?;
        let header = BatchHeader { leader_epoch: epoch, ..batch.header };
        let assigned =
            [AssignedBatch { header, head: header.encode(), payload: batch.payload.clone() }];
        let staged =
            self.stage_producers(&assigned, AppendOrigin::Replication)?.unwrap_or_default();
        self.write(&assigned, staged, append.frame_bytes, now)?;
        Ok(AppendInfo {
            first_offset: header.base_offset,
            last_offset: header.last_offset(),
            log_append_time: append_time(&assigned),
            duplicate: false,
            log_start: self.tiered_start(),
        })
    }

    /// Appends batches whose offsets and epochs another replica assigned. They must continue at the log end
    /// offset. Gaps are rejected unless the topic is compacted. All batches of one call go into one segment,
    /// regardless of size.
    ///
    /// # Errors
    ///
    /// The bytes are not complete batches with valid CRCs, do not continue the log, or cannot be written.
    /// Nothing was appended.
    pub fn append_as_follower(
        &mut self,
        batches: &Bytes,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.check_writable()?;
        let mut assigned = Vec::new();
        let mut next = self.log_end;
        let mut position = 0;
        while position < batches.len() {
            let (batch, after) = self.parse_batch(batches, position, next)?;
            if batch.header.base_offset > next {
                self.seals.record_gap(batch.header.base_offset);
            }
            next = batch.header.next_offset();
            position = after;
            assigned.push(batch);
        }
        let info = AppendInfo {
            first_offset: assigned.first().map_or(self.log_end, |batch| batch.header.base_offset),
            last_offset: next.plus(-1),
            log_append_time: append_time(&assigned),
            duplicate: false,
            log_start: self.tiered_start(),
        };
        if !assigned.is_empty() {
            // Replicated batches are never treated as duplicates.
            let staged =
                self.stage_producers(&assigned, AppendOrigin::Replication)?.unwrap_or_default();
            self.write(&assigned, staged, batches.len(), now)?;
        }
        Ok(info)
    }

    /// A follower append of batches whose CRCs were already verified. Appends the first batch and, in the
    /// same write, the contiguous batches after it that fit its segment. Returns the number appended.
    ///
    /// The files are the same as after separate appends, except that a full index rolls the segment only
    /// after the write.
    ///
    /// # Errors
    ///
    /// The first batch does not continue the log, or the write failed. Nothing was appended.
    pub fn append_checked(
        &mut self,
        batches: &[LeaderBatch],
        now: Now,
    ) -> Result<usize, AppendError> {
        self.check_writable()?;
        let Some(first) = batches.first() else { return Ok(0) };
        self.check_follows(&first.header, self.log_end)?;
        if first.header.base_offset > self.log_end {
            if first.header.base_offset > self.seals.synced_gap_limit {
                self.prepare_gaps(batches)?;
            }
            self.seals.record_gap(first.header.base_offset);
        }
        // End the write at a marker: its index entry needs the last stable offset right after that marker.
        let follows = |pair: &&[LeaderBatch]| {
            let (before, next) = (&pair[0].header, &pair[1].header);
            !before.attributes.is_control() && next.base_offset == before.next_offset()
        };
        let count = 1 + batches.windows(2).take_while(follows).count();
        let to_assigned = |LeaderBatch { header, payload }: &LeaderBatch| AssignedBatch {
            header: *header,
            head: header.encode(),
            payload: payload.clone(),
        };
        let mut assigned: Vec<AssignedBatch> =
            batches.iter().take(count).map(to_assigned).collect();
        if count > 1 && !self.fits_active_segment(assigned.iter().map(|batch| &batch.header), now) {
            assigned.truncate(1);
        }
        let staged =
            self.stage_producers(&assigned, AppendOrigin::Replication)?.unwrap_or_default();
        self.write(&assigned, staged, PEER_BUFFER_BYTES, now)?;
        Ok(assigned.len())
    }

    /// Rejects overlapping offsets, and gaps unless the topic is compacted or the batch is mirrored.
    fn check_follows(&self, header: &BatchHeader, next: Offset) -> Result<(), AppendError> {
        let gap = header.base_offset > next
            && !self.settings.cleanup.compacts()
            && !self.settings.mirror.covers(header.base_offset);
        if header.base_offset < next || gap {
            return Err(AppendError::OffsetMismatch { first: header.base_offset, end: next });
        }
        Ok(())
    }

    fn parse_batch(
        &self,
        batches: &Bytes,
        position: usize,
        next: Offset,
    ) -> Result<(AssignedBatch, usize), AppendError> {
        let rest = batches.get(position..).unwrap_or_default();
        let malformed = |fault| AppendError::Malformed { position: position as u64, fault };
        let batch = Batch::parse(rest).map_err(|error| malformed(error.into()))?;
        batch.check_crc().map_err(|error| malformed(error.into()))?;
        let header = *batch.header();
        if header.last_offset_delta < 0 {
            return Err(malformed(FrameFault::OffsetDelta(header.last_offset_delta)));
        }
        self.check_follows(&header, next)?;
        let head = header.encode();
        let end = position + header.size();
        Ok((AssignedBatch { header, head, payload: batches.slice(position + HEADER..end) }, end))
    }

    fn check_size(&self, batch: &LeaderBatch) -> Result<(), AppendError> {
        let bytes = HEADER + batch.payload.len();
        if batch.header.size() != bytes || batch.header.last_offset_delta < 0 {
            let available = bytes;
            let needed = batch.header.size();
            let fault = FrameFault::Header(BatchError::Truncated { needed, available });
            return Err(AppendError::Malformed { position: 0, fault });
        }
        let max = self.settings.max_message_bytes;
        if bytes > max as usize {
            return Err(AppendError::BatchTooLarge { bytes, max });
        }
        Ok(())
    }

    /// A client's append must fit one segment, as in Kafka's `UnifiedLog.append`. Follower appends skip this
    /// check, because the leader's segments may have been larger.
    fn check_fits_segment(&self, assigned: &[AssignedBatch]) -> Result<(), AppendError> {
        let (bytes, max) = (total_bytes(assigned), self.settings.segment_bytes);
        if bytes > u64::from(max) && !self.settings.oversized_appends {
            return Err(AppendError::AppendTooLarge { bytes, max });
        }
        Ok(())
    }

    /// Validates and stages producer state changes. The inner `Err` is a duplicate batch.
    fn stage_producers(
        &self,
        assigned: &[AssignedBatch],
        origin: AppendOrigin,
    ) -> Result<Result<StagedChanges, RecentBatch>, AppendError> {
        let mut staged = StagedChanges::default();
        for one in assigned {
            if !one.header.has_producer_id() {
                continue;
            }
            let batch = StagedBatch {
                header: &one.header,
                first_offset: one.header.base_offset,
                marker: parse_end_marker(&one.header, &one.payload),
            };
            let mut stage =
                |origin| self.producers.stage(&mut staged, batch, origin, &self.verifications);
            let verdict = match stage(origin) {
                Err(ProducerError::OutOfOrderSequence {
                    producer_id,
                    sequence,
                    expected_after,
                }) if sequence > expected_after && self.may_skip_sequences(producer_id) => {
                    stage(AppendOrigin::Coordinator)
                }
                verdict => verdict,
            };
            match verdict? {
                Verdict::Append => {}
                Verdict::Duplicate(known) => return Ok(Err(known)),
            }
        }
        Ok(Ok(staged))
    }

    fn duplicate_info(&self, known: &RecentBatch) -> AppendInfo {
        AppendInfo {
            first_offset: known.first_offset(),
            last_offset: known.last_offset,
            log_append_time: known.timestamp,
            duplicate: true,
            log_start: self.tiered_start(),
        }
    }

    /// Writes the batches, then updates the tail cache, leader epochs and producer state.
    fn write(
        &mut self,
        assigned: &[AssignedBatch],
        staged: StagedChanges,
        frame_bytes: usize,
        now: Now,
    ) -> Result<(), AppendError> {
        self.maybe_roll(assigned.iter().map(|batch| &batch.header), total_bytes(assigned), now)?;
        let headers: Vec<BatchHeader> = assigned.iter().map(|batch| batch.header).collect();
        if headers[0].base_offset > self.log_end
            && let Err(error) = self.index_gap(&headers[0])
        {
            tracing::warn!(%error, "cannot index an offset gap; the scrubber will");
        }
        let mut parts = Vec::with_capacity(assigned.len() * 2);
        for batch in assigned {
            parts.push(IoSlice::new(&batch.head));
            parts.push(IoSlice::new(&batch.payload));
        }
        self.active_mut().record_append_time(now.mono);
        self.write_parts(&headers, &parts)?;
        // A leader that was deposed before its first append may get more of its predecessor's records. Its
        // empty epoch must go first, or the conflict would also remove the start of the predecessor's epoch.
        if self.epochs.latest() > Some(headers[0].leader_epoch) {
            let end = self.log_end;
            self.change_epochs(end, |epochs| epochs.truncate_from_end(end));
        }
        for batch in assigned {
            self.tail.push(&AppendedBatch {
                header: &batch.header,
                head: &batch.head,
                payload: &batch.payload,
                pinned: frame_bytes.max(HEADER + batch.payload.len()),
            });
            self.verifications.on_append(&batch.header);
            let (epoch, start) = (batch.header.leader_epoch, batch.header.base_offset);
            if self.epochs.latest() != Some(epoch) {
                self.change_epochs(start, |epochs| epochs.assign(epoch, start));
            }
        }
        let end = headers[headers.len() - 1].next_offset();
        self.write_times.record(now.mono, self.log_end, end);
        self.log_end = end;
        self.commit_producers(staged, end);
        self.finish_change_from(self.segments.len().saturating_sub(2));
        Ok(())
    }

    fn write_parts(
        &mut self,
        headers: &[BatchHeader],
        parts: &[IoSlice<'_>],
    ) -> Result<(), AppendError> {
        let interval = self.settings.index_interval_bytes;
        let dir = self.dir.clone();
        let appended = self.durability.appended.take();
        let Err(error) = self.active_mut().append(&dir, headers, parts, interval) else {
            self.durability.appended = appended.and_then(|range| range.extended(parts));
            return Ok(());
        };
        if is_out_of_descriptors(&error) {
            // The file did not open, so there is nothing to undo.
            return Err(LogError::io("open", &self.active().log_path(&dir))(error).into());
        }
        // Remove the partial write, because the next append starts at the same position.
        if let Err(undo) = self.active().undo_append(&dir) {
            self.go_offline(OfflineCause::of(
                format_args!("a failed write could not be undone: {error}"),
                &undo,
            ));
        } else if !is_disk_full(&error) {
            self.go_offline(OfflineCause::of("a write failed", &error));
        } else {
            return Err(AppendError::DiskFull(error));
        }
        Err(LogError::io("append to", &self.active().log_path(&dir))(error).into())
    }

    fn commit_producers(&mut self, staged: StagedChanges, end: Offset) {
        for (txn, last_stable) in self.producers.commit(staged, end) {
            if let Some(entry) = AbortedTxn::from_completed(&txn, last_stable) {
                let dir = self.dir.clone();
                self.active_mut().push_aborted(&dir, entry);
            }
        }
    }

    /// Whether appending is possible.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.health == LogHealth::Healthy
    }
}

/// Decodes the commit or abort marker of a control batch. Returns `None` for any other batch.
pub(super) fn parse_end_marker(header: &BatchHeader, payload: &[u8]) -> Option<EndMarker> {
    if !header.attributes.is_control() {
        return None;
    }
    let record = ottla_protocol::records::RecordIter::new(header, payload).next()?.ok()?;
    match ControlRecord::decode(record.key, record.value) {
        Ok(ControlRecord::EndTxn(marker)) => Some(EndMarker {
            outcome: match marker.kind {
                ControlType::Commit => TxnOutcome::Committed,
                _ => TxnOutcome::Aborted,
            },
            coordinator_epoch: marker.coordinator_epoch,
            timestamp: record.timestamp,
        }),
        _ => None,
    }
}

fn total_bytes(assigned: &[AssignedBatch]) -> u64 {
    assigned.iter().map(|batch| batch.header.size() as u64).sum()
}

fn append_time(assigned: &[AssignedBatch]) -> Timestamp {
    assigned
        .last()
        .filter(|batch| batch.header.attributes.timestamp_type() == TimestampType::LogAppendTime)
        .map_or(Timestamp::NONE, |batch| batch.header.max_timestamp)
}

/// Whether the disk is full or a disk quota is exceeded.
pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
