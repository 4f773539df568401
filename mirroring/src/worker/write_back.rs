//! Writes a promoted partition's new records back to the source, one write at a time.
//!
//! A marker cannot depend on the batch before it, so sending both at once could result in wrong offsets.
//!
//! Invariant: after an unknown outcome nothing is sent again before the source's log end is known.

use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ottla_mirroring_model::admin::{Phase, Problem, Verdict};
use ottla_mirroring_model::batches::Fetched;
use ottla_mirroring_model::cursor::{END_REVERSAL, Stop, source_error};
use ottla_mirroring_model::write_back::{Write, WriteBack, add_skipped};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;

use super::Worker;
use super::verify::unreadable;
use crate::fetch::{Limits, local_problem};
use crate::link::Located;
use crate::offsets::Bound;
use crate::writes::{Batch, MARKERS_PER_CALL, Markers};

const IDLE_BACKOFF: Duration = Duration::from_millis(100);
/// Time for a request of an earlier attempt to arrive. The source does not recognize a repeated marker.
const START_DELAY: Duration = Duration::from_secs(1);
/// Enough to reach a record before the last markers.
const OFFSETS_COMPARED: i64 = 100;

fn diverged(cause: impl std::fmt::Display) -> Stop {
    Stop::Fail(Problem::new(
        format!("cannot write back with the same offsets: {cause}"),
        END_REVERSAL,
    ))
}

impl Worker {
    pub(super) async fn write_back(
        &self,
        cutover: Offset,
        phase: Phase,
    ) -> Result<Infallible, Stop> {
        self.wait_for(|state| !state.is_fenced).await;
        self.parts().sleep(START_DELAY).await;
        let is_final = phase == Phase::FailingBack;
        if is_final && self.can_undo(cutover).await? {
            self.clear_problem();
            self.report.lock().unchanged_at = Some(cutover.0);
            self.report.lock().is_checked = true;
            // A write that was accepted before this phase may still arrive.
            while self.partition.log_end() == cutover {
                self.parts().sleep(IDLE_BACKOFF).await;
            }
            self.report.lock().is_checked = false;
        }
        let source = self.locate().await?;
        let mut position = self.find_position(&source, cutover).await?;
        self.record_progress(position);
        self.report.lock().is_checked = !is_final;
        loop {
            let marks = self.partition.watermarks();
            if position.next < marks.last_stable {
                self.report.lock().is_checked = !is_final;
                let before = position.next;
                self.write_some(&source, &mut position).await?;
                // A split that has written nothing does not end a problem: one record may still be too large.
                if position.next == before {
                    continue;
                }
            } else if position.next == marks.log_end && !self.report.lock().is_checked {
                self.compare_written(cutover, position.next).await?;
                self.report.lock().is_checked = true;
            } else {
                self.parts().sleep(IDLE_BACKOFF).await;
            }
            self.clear_problem();
        }
    }

    /// Whether this log is still a part of the source's, so that copying can simply continue.
    pub(super) async fn can_undo(&self, cutover: Offset) -> Result<bool, Stop> {
        let has_markers = self
            .own(&self.current().state)
            .failover
            .is_some_and(|loss| !loss.aborted_producers.is_empty());
        let last_records = cutover.plus(-OFFSETS_COMPARED)..cutover;
        Ok(self.partition.log_end() == cutover
            && !has_markers
            && Box::pin(self.compare(last_records, |_, _| {})).await? == Verdict::Same)
    }

    pub(super) async fn compare_written(&self, cutover: Offset, end: Offset) -> Result<(), Stop> {
        // A tombstone that has expired here leaves an older record alive on the source.
        let compacts = self.current().entry.config.cleanup_policy.compact;
        let from = if compacts { Offset::ZERO } else { cutover };
        match Box::pin(self.compare(from..end, |_, _| {})).await? {
            Verdict::Same => Ok(()),
            Verdict::Differs(cause) | Verdict::Unknown(cause) => Err(diverged(cause)),
        }
    }

    fn record_progress(&self, position: WriteBack) {
        self.report.lock().written_back = Some(position.next.0);
    }

    /// Continues in a source that has deleted all its records. It may still know the earlier producer id.
    fn position_in_empty_log(&self, end: Offset) -> Result<WriteBack, Stop> {
        // A reversal that began before the upgrade to 0.3.0 was finalized has stored nothing.
        let stored = self.own(&self.current().state).written_back.unwrap_or(end);
        let sent = self.report.lock().written_back.map_or(stored, |sent| stored.max(Offset(sent)));
        if sent.max(self.partition.watermarks().log_start) < end {
            return Err(diverged(format!(
                "the source has deleted offsets from {sent} on, which another producer may have written"
            )));
        }
        Ok(WriteBack::new(end))
    }

    /// No joined batch exceeds `bytes_max`, or this topic's own limit, which was copied from the source.
    pub(super) async fn plan(
        &self,
        position: &mut WriteBack,
        fetched: Fetched,
        bytes_max: usize,
    ) -> Result<Vec<Write>, Problem> {
        let mut next = *position;
        let bytes_max = bytes_max.min(self.current().entry.config.max_message_bytes.to_usize());
        let planned =
            self.parts().host.run_blocking(move || (next.plan(&fetched, bytes_max), next));
        let writes;
        (writes, *position) = planned.await.map_err(local_problem)?;
        writes.map_err(unreadable)
    }

    pub(super) async fn find_position(
        &self,
        source: &Located,
        cutover: Offset,
    ) -> Result<WriteBack, Stop> {
        let end = source.offset(Bound::HighWatermark).await?;
        if source.peek(end.next()).await?.fetched.error != ErrorCode::OffsetOutOfRange {
            return Err(
                Problem::new("the source has writes in progress", "stop its producers").into()
            );
        }
        if end < cutover {
            let cause = format!("the source ends at offset {end}, before the cutover at {cutover}");
            return Err(Problem::new(
                cause,
                "after a failover, wait until it has aborted its open transactions",
            )
            .into());
        }
        let others = || diverged(format!("the source has other records before offset {end}"));
        // Another producer there, or an unclean election here, may have changed either log.
        let last_records = end.plus(-OFFSETS_COMPARED)..end;
        if end > self.partition.high_watermark()
            || Box::pin(self.compare(last_records, |_, _| {})).await? != Verdict::Same
        {
            return Err(others());
        }
        let start = WriteBack::new(cutover);
        if end == cutover {
            return Ok(start);
        }
        if source.offset(Bound::LogStart).await? >= end {
            return self.position_in_empty_log(end);
        }
        let batches =
            source.peek(end.plus(-1)).await?.fetched.batches(end.plus(-1)).map_err(unreadable)?;
        let last = batches
            .first()
            .ok_or_else(|| unreadable("the source does not return its last batch"))?;
        start.after(last).ok_or_else(others)
    }

    /// Waits for the metadata, because no later leader could tell these offsets from aborted ones.
    async fn record_skip(&self, offsets: Range<i64>) {
        self.report.lock().skipping = Some(offsets.clone());
        self.wait_for(|state| {
            let known = self.own(state).not_written_back;
            add_skipped(known, &offsets) == known
        })
        .await;
    }

    async fn write_some(&self, source: &Located, position: &mut WriteBack) -> Result<(), Stop> {
        let most = Limits::COMMITTED.bytes.unsigned_abs();
        let mut permit =
            self.link.planned_writes.acquire_many(most).await.map_err(local_problem)?;
        let fetched = self.read_local(position.next, Limits::COMMITTED).await?;
        let is_deleted = fetched.error == ErrorCode::OffsetOutOfRange;
        let mut writes =
            if is_deleted { Vec::new() } else { self.plan(position, fetched, usize::MAX).await? };
        let size =
            |write: &Write| if let Write::Batch { bytes, .. } = write { bytes.len() } else { 0 };
        drop(permit.split((most as usize).saturating_sub(writes.iter().map(size).sum())));
        if is_deleted {
            // This cluster has deleted the records, as Kafka Streams does in its repartition topics.
            let (from, to) = (position.next, self.partition.watermarks().log_start);
            self.record_skip(from.0..to.0).await;
            tracing::warn!(partition = %self.partition.name(), %from, %to, "deleted records are not written back");
            writes = position.skip_to(to).map_err(unreadable)?;
        }
        // Before the requests, because one without a response may have been written.
        self.record_progress(*position);
        for write in writes {
            match write {
                Write::Batch { offset, bytes } => {
                    let Err(code) = self.write_batch(source, offset, bytes.clone()).await? else {
                        continue;
                    };
                    let is_too_large =
                        matches!(code, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge);
                    let smaller = position.split(offset, bytes).filter(|_| is_too_large);
                    *position = smaller.ok_or_else(|| source_error(code))?;
                    self.record_progress(*position);
                    break;
                }
                Write::Markers { offset, count, producer, coordinator_epoch } => {
                    let target = source.target.clone();
                    let markers = Markers { target, count, producer, coordinator_epoch };
                    self.write_markers(source, offset, markers).await?;
                }
            }
        }
        Ok(())
    }

    /// The inner error is the one with which the source's partition has responded.
    async fn write_batch(
        &self,
        source: &Located,
        offset: Offset,
        bytes: Bytes,
    ) -> Result<Result<(), ErrorCode>, Stop> {
        self.link.budget.throttle(bytes.len(), Duration::ZERO).await;
        self.confirm_leadership().await?;
        let batch = Batch { target: source.target.clone(), bytes };
        match source.pool.writes.batches.call(batch).await? {
            Ok(written) if written != offset => {
                Err(diverged(format!("the source stored offset {offset} at {written}")))
            }
            outcome => Ok(outcome.map(drop)),
        }
    }

    async fn write_markers(
        &self,
        source: &Located,
        first: Offset,
        all: Markers,
    ) -> Result<(), Stop> {
        for done in (0..all.count).step_by(MARKERS_PER_CALL as usize) {
            let count = (all.count - done).min(MARKERS_PER_CALL);
            self.confirm_leadership().await?;
            let markers = Markers { target: all.target.clone(), count, ..all };
            source.pool.writes.markers.call(markers).await?;
            // One result for several markers can hide a failure.
            if count > 1 {
                check_markers(source, first.plus(done), count).await?;
            }
        }
        Ok(())
    }
}

async fn check_markers(source: &Located, first: Offset, count: i64) -> Result<(), Problem> {
    let written = source.offset(Bound::HighWatermark).await?.since(first);
    let cause = format!("the source stored {written} of {count} markers");
    (written == count).then_some(()).ok_or_else(|| Problem::new(cause, "check the source cluster"))
}
