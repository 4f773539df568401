//! Copies a partition from the source. The next fetch runs while the last response is being committed.

use std::convert::Infallible;
use std::ops::Range;

use ottla_mirroring_model::admin::{Problem, Verdict};
use ottla_mirroring_model::batches::{Fetched, RawBatch};
use ottla_mirroring_model::cursor::{Cursor, LocalLog, Stop, needs_new_copy};
use ottla_mirroring_model::tombstones::TombstoneCheck;
use ottla_mirroring_model::write_back::add_skipped;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;

use super::append::InFlight;
use super::read_ahead::ReadAhead;
use super::{RETRY_BACKOFF, Worker, open_transactions};
use crate::fetch::{Limits, local_problem};
use crate::link::Located;
use crate::offsets::Bound;
use crate::pool::{Delivery, Position, Queue};

/// What outlasts a retry or a new phase.
#[derive(Debug, Default)]
pub(super) struct CopyState {
    /// Set until an append fails, because it measures how long a response has repeated.
    cursor: Option<(Offset, Cursor)>,
    tombstones: TombstoneCheck,
}

struct Reader {
    source: Located,
    queue: Queue,
    session: Option<u64>,
    keeps_turn: bool,
    ahead: ReadAhead,
}

impl Reader {
    fn new(source: Located) -> Self {
        Self {
            source,
            queue: Queue::Backlog,
            session: None,
            keeps_turn: false,
            ahead: ReadAhead::default(),
        }
    }

    /// Chooses the queue of the next fetch, and returns whether the partition has caught up.
    fn advance(&mut self, cursor: &Cursor, batches: &[RawBatch], source: Range<Offset>) -> bool {
        let is_caught_up = cursor.is_checked() && cursor.end() >= source.end;
        self.queue = if is_caught_up { Queue::CaughtUp } else { Queue::Backlog };
        if is_caught_up || !cursor.is_checked() {
            self.ahead = ReadAhead::default();
        } else {
            self.ahead.observe(&self.source, batches, source);
        }
        is_caught_up
    }
}

impl Worker {
    pub(super) async fn copy(
        &self,
        in_flight: &mut InFlight,
        state: &mut CopyState,
    ) -> Result<Infallible, Stop> {
        let mut start = self.own(&self.current().state).start;
        loop {
            let deleted = self.copy_from(start, in_flight, state).await?;
            start = deleted.end;
            self.record_deleted(deleted).await;
        }
    }

    /// Only the first skip waits for the metadata: a source that deletes every second would stay ahead.
    async fn record_deleted(&self, Range { start: from, end: to }: Range<Offset>) {
        tracing::warn!(partition = %self.partition.name(), %from, %to, "the source deleted records before they were copied");
        let stored = self.own(&self.current().state).skipped;
        let known = stored.into_iter().chain(self.report.lock().skipped).max_by_key(|one| one.last);
        self.report.lock().skipped = add_skipped(known, &(from.0..to.0));
        self.wait_for(|state| self.own(state).skipped.is_some()).await;
    }

    /// Returns the offsets to skip, if the source has deleted them and the mirror allows that.
    fn check_log_start(
        &self,
        cursor: &Cursor,
        fetched: &Fetched,
    ) -> Result<Option<Range<Offset>>, Stop> {
        let state = self.current().state;
        if state.source_id.is_nil() {
            let (own, log_start) = (self.own(&state), self.partition.watermarks().log_start);
            // Before a failback, this cluster deleted records by itself.
            if own.written_back < Some(log_start) && own.not_written_back.is_none() {
                cursor.check_not_recreated(log_start, fetched)?;
            }
        }
        Ok(cursor
            .deleted_first(fetched)
            .filter(|_| self.parts().metadata.image().mirrors().skips_deleted(&state.mirror)))
    }

    /// Ends with offsets that must be skipped.
    async fn copy_from(
        &self,
        start: Offset,
        in_flight: &mut InFlight,
        CopyState { cursor, tombstones }: &mut CopyState,
    ) -> Result<Range<Offset>, Stop> {
        let source = self.locate().await?;
        let mut reader = Reader::new(source);
        let known = cursor
            .take()
            .filter(|(from, old)| *from == start && old.end() == self.partition.log_end());
        let (_, cursor) = cursor.insert(match known {
            Some(known) => known,
            None => (start, self.new_cursor(start, tombstones).await?),
        });
        let (first_end, mut log_start) = (cursor.end(), Offset::ZERO);
        loop {
            let commit = async { Ok(in_flight.wait().await?) };
            let (delivery, ()) = futures_util::try_join!(self.fetch(&mut reader, cursor), commit)?;
            if let Some(deleted) = self.check_log_start(cursor, &delivery.fetched)? {
                return Ok(deleted);
            }
            let (was_checked, asked) = (cursor.is_checked(), delivery.asked);
            let (source_start, source_end) =
                (delivery.fetched.log_start, delivery.fetched.high_watermark);
            let (topic, now, before) = (self.current(), self.parts().clock.now(), cursor.end());
            let compacts = topic.entry.config.cleanup_policy.compact;
            let step = cursor.advance(&delivery.fetched, compacts, now)?;
            tombstones.needs_comparison |= step.needs_comparison;
            if step.has_removals && before > start {
                self.on_compaction(tombstones);
            }
            self.report.lock().is_checked &= source_end >= before && !tombstones.needs_comparison;
            *in_flight = self.append(before, &step.batches, Some(delivery))?;
            let last_timestamp = step.batches.last().map(|last| last.header.max_timestamp.0);
            let is_caught_up = reader.advance(cursor, &step.batches, source_start..source_end);
            drop(step);
            reader.keeps_turn = !was_checked && cursor.is_checked() && cursor.end() == before;
            if !cursor.is_checked() {
                self.parts().sleep(RETRY_BACKOFF).await;
                continue;
            }
            // A crash can move the source's log start back, below the offsets that were left out.
            let new_start = source_start.max(start).min(cursor.end());
            if new_start > log_start {
                in_flight.wait().await?;
                log_start = self.delete_below(new_start).await?;
            }
            if is_caught_up && tombstones.needs_comparison {
                in_flight.wait().await?;
                Box::pin(self.check_compaction()).await?;
                tombstones.needs_comparison = false;
            }
            tombstones.completeness.observe(cursor.end().0, source_end.0, asked);
            // Only a commit, or nothing left to commit, shows that an earlier problem is over.
            if last_timestamp.is_none() && is_caught_up || before > first_end {
                self.clear_problem();
            }
            let mut report = self.report.lock();
            report.is_checked = !tombstones.needs_comparison;
            report.complete_at = tombstones.complete_at().map(|at| at.0);
            report.last_timestamp = last_timestamp.or(report.last_timestamp);
        }
    }

    /// Returns the response for the cursor's position, which a new session moves back to the last batch.
    async fn fetch(&self, reader: &mut Reader, cursor: &mut Cursor) -> Result<Delivery, Stop> {
        let Reader { ref source, queue, session, keeps_turn, ref mut ahead } = *reader;
        let on = (source, &self.parts().clock);
        if let Some(delivery) = ahead.take(on, cursor.position(), session).await {
            return Ok(delivery);
        }
        let from = Position {
            session,
            next: cursor.position(),
            recheck: cursor.recheck_position(),
            keeps_turn,
            bytes: None,
        };
        let fetch = source.pool.fetch(queue, source.target.clone(), from);
        let mut delivery = ahead.wait(on, from.next, fetch).await?;
        if reader.session.replace(delivery.session) != Some(delivery.session) {
            cursor.recheck();
            // Without a topic id in the request, only the metadata shows that another cluster has answered.
            if session.is_some() {
                self.locate().await?;
            }
        }
        if delivery.fetched.error == ErrorCode::OffsetOutOfRange {
            delivery.fetched.log_start = source.offset(Bound::LogStart).await?;
        }
        Ok(delivery)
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
            let from = log.end.plus(-1);
            let batches = self
                .read_local(from, Limits::ONE_BATCH)
                .await?
                .batches(from)
                .map_err(local_problem)?;
            log.last = Some(
                batches
                    .first()
                    .ok_or_else(|| local_problem("its last batch cannot be read"))?
                    .header,
            );
            // An earlier leader may have left a comparison undone.
            if self.current().entry.config.cleanup_policy.compact {
                self.on_compaction(tombstones);
            }
        }
        Ok(Cursor::new(log, start))
    }

    fn on_compaction(&self, tombstones: &mut TombstoneCheck) {
        let (topic, now) = (self.current(), self.parts().clock.now().wall);
        tombstones.on_compaction(topic.state.complete_at, topic.entry.config.delete_retention, now);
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
        Err(Stop::Fail(needs_new_copy(cause)))
    }
}
