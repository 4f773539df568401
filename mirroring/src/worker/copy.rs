//! Copies a partition from the source. The next fetch runs while the last response is being committed.

use std::convert::Infallible;

use ottla_client::offsets::Isolation;
use ottla_mirroring_model::admin::{Problem, Verdict};
use ottla_mirroring_model::cursor::{Cursor, LocalLog, NEW_COPY, Stop};
use ottla_mirroring_model::progress::Completeness;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, Timestamp};

use super::append::InFlight;
use super::{Assignment, RETRY_BACKOFF, Worker, open_transactions};
use crate::fetch::{Limits, local_problem};
use crate::pool::Queue;

/// What outlasts a retry or a new phase.
#[derive(Debug, Default)]
pub(super) struct CopyState {
    /// Set until an append fails, because it measures how long a response has repeated.
    cursor: Option<(Offset, Cursor)>,
    tombstones: TombstoneCheck,
}

/// Tracks whether the source's compaction may have removed tombstones or markers before they were copied.
#[derive(Debug, Default)]
struct TombstoneCheck {
    completeness: Completeness,
    needs_comparison: bool,
}

impl TombstoneCheck {
    /// Half of the retention leaves a margin for the clocks.
    fn is_overdue(&self, topic: &Assignment, now: Timestamp) -> bool {
        let complete_at = self.completeness.at.unwrap_or(topic.state.complete_at);
        complete_at.plus(topic.entry.config.delete_retention / 2) <= now
    }
}

impl Worker {
    pub(super) async fn copy(
        &self,
        start: Offset,
        in_flight: &mut InFlight,
        CopyState { cursor, tombstones }: &mut CopyState,
    ) -> Result<Infallible, Stop> {
        let mut source = self.locate().await?;
        let known = cursor
            .take()
            .filter(|(from, old)| *from == start && old.end() == self.partition.log_end());
        let (_, cursor) = cursor.insert(match known {
            Some(known) => known,
            None => (start, self.new_cursor(start, tombstones).await?),
        });
        cursor.recheck();
        let (mut queue, mut session, mut log_start) = (Queue::Backlog, None, Offset::ZERO);
        let first_end = cursor.end();
        loop {
            let asked = self.parts().clock.now().wall;
            let fetch = source.pool.fetch(queue, source.target.clone(), cursor.position());
            let (mut delivery, ()) = futures_util::try_join!(fetch, in_flight.wait())?;
            if session.replace(delivery.session) != Some(delivery.session) && cursor.is_checked() {
                drop(delivery);
                (source, queue) = (self.locate().await?, Queue::Backlog);
                cursor.recheck();
                continue;
            }
            if delivery.fetched.error == ErrorCode::OffsetOutOfRange {
                delivery.fetched.log_start = source.log_start().await?;
            }
            let (source_start, source_end) =
                (delivery.fetched.log_start, delivery.fetched.high_watermark);
            let (topic, now, before) = (self.current(), self.parts().clock.now(), cursor.end());
            let step = cursor.advance(
                &delivery.fetched,
                topic.entry.config.cleanup_policy.compact,
                now,
            )?;
            tombstones.needs_comparison |= step.needs_comparison
                || step.has_removals && before > start && tombstones.is_overdue(&topic, now.wall);
            self.report.lock().is_checked &= cursor.is_checked() && !tombstones.needs_comparison;
            *in_flight = self.append(before, &step.batches, Some(delivery))?;
            let last_timestamp = step.batches.last().map(|last| last.header.max_timestamp.0);
            drop(step);
            if !cursor.is_checked() {
                self.parts().sleep(RETRY_BACKOFF).await;
                continue;
            }
            if source_start.min(cursor.end()) > log_start {
                in_flight.wait().await?;
                log_start = self.delete_below(source_start.min(cursor.end())).await?;
            }
            queue = if cursor.end() < source_end { Queue::Backlog } else { Queue::CaughtUp };
            if queue == Queue::CaughtUp && tombstones.needs_comparison {
                in_flight.wait().await?;
                Box::pin(self.check_compaction()).await?;
                tombstones.needs_comparison = false;
            }
            tombstones.completeness.observe(cursor.end().0, source_end.0, asked);
            // Only a commit, or nothing left to commit, shows that an earlier problem is over.
            if last_timestamp.is_none() && queue == Queue::CaughtUp || before > first_end {
                self.clear_problem();
            }
            let mut report = self.report.lock();
            report.is_checked = !tombstones.needs_comparison;
            report.complete_at =
                tombstones.completeness.at.filter(|_| report.is_checked).map(|at| at.0);
            report.last_timestamp = last_timestamp.or(report.last_timestamp);
        }
    }

    async fn new_cursor(
        &self,
        start: Offset,
        tombstones: &mut TombstoneCheck,
    ) -> Result<Cursor, Problem> {
        let log = self.partition.try_inspect(|log, marks| (marks, open_transactions(log)));
        let (marks, open_transactions) = log.map_err(local_problem)?;
        let mut log = LocalLog { end: marks.log_end, last: None, open_transactions };
        if marks.log_start < log.end {
            // Bounds the memory if many partitions start at once.
            let _permit = self.link.local_reads.acquire().await;
            let (from, limits) = (
                log.end.plus(-1),
                Limits { bytes: 1, wait_ms: 500, isolation: Isolation::ReadUncommitted },
            );
            let batches =
                self.read_local(from, limits).await?.batches(from).map_err(local_problem)?;
            log.last = Some(
                batches
                    .first()
                    .ok_or_else(|| local_problem("its last batch cannot be read"))?
                    .header,
            );
            // An earlier leader may have left a comparison undone.
            let topic = self.current();
            tombstones.needs_comparison |= topic.entry.config.cleanup_policy.compact
                && tombstones.is_overdue(&topic, self.parts().clock.now().wall);
        }
        Ok(Cursor::new(log, start))
    }

    async fn check_compaction(&self) -> Result<(), Stop> {
        let verdict = match self.find_lost_marker().await? {
            Some(offset) => {
                Verdict::Differs(format!("the transaction at offset {offset} has no marker"))
            }
            None => self.compare(Offset::ZERO..Offset(i64::MAX), |_, _| {}).await?,
        };
        let (Verdict::Differs(found) | Verdict::Unknown(found)) = verdict else { return Ok(()) };
        let cause = format!(
            "the source's compaction has overtaken the mirror, so deleted keys or aborted records may remain here: {found}"
        );
        Err(Stop::Fail(Problem::new(cause, NEW_COPY)))
    }
}
