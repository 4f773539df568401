//! Reads a partition from both clusters and compares it, for an operator or for the mirror's own checks.

use std::ops::Range;
use std::time::Duration;

use ottla_mirroring_model::admin::{Problem, Verdict, Verification};
use ottla_mirroring_model::comparison::{Comparison, Omitted, Side};
use ottla_mirroring_model::cursor::Stop;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;
use tokio::sync::SemaphorePermit;

use super::{RETRY_BACKOFF, Worker};
use crate::fetch::{Limits, local_problem};
use crate::link::Located;
use crate::offsets::Bound;
use crate::pool::Queue;

/// After so many empty responses, the rest of a compacted log is a gap. Any other log is unreadable later.
const EMPTY_UNTIL_GAP: u32 = 5;
const EMPTY_MAX: u32 = 100;
const FETCH_BYTES_MAX: usize = 512 << 10;
/// A comparison of a large compacted log also remembers keys, so only a few run at once.
const COMPACTED_BYTES_MAX: usize = 4 << 20;
/// What a comparison keeps of a record.
const DIGEST_BYTES: usize = 64;
/// How long a check waits for a transaction that was open when it began.
pub(super) const TRANSACTION_WAIT: Duration = Duration::from_secs(10);

pub(super) fn unreadable(cause: impl std::fmt::Display) -> Problem {
    Problem::new(format!("cannot read the partition: {cause}"), "check its logs in both clusters")
}

impl Worker {
    /// A verification that is running continues under the new id.
    pub(crate) fn request_verification(&self, id: u64) {
        let mut report = self.report.lock();
        match &mut report.verification {
            Some(known) if known.id == id || known.result.is_none() => known.id = id,
            other => {
                *other = Some(Verification { id, ..Verification::default() });
                self.verification.notify_one();
            }
        }
    }

    pub(super) async fn serve_verifications(&self) {
        loop {
            self.verification.notified().await;
            let state = self.current().state;
            let end = self.own(&state).cutover.filter(|_| !state.phase.writes_back());
            let update = |change: &dyn Fn(&mut Verification)| {
                self.report.lock().verification.iter_mut().for_each(change)
            };
            let on_progress =
                |compared, total| update(&|own| (own.compared, own.total) = (compared, total));
            let verdict =
                match Box::pin(self.verify(end.unwrap_or(Offset(i64::MAX)), on_progress)).await {
                    Ok((verdict, omitted)) => {
                        update(&|own| own.not_compared = Some(omitted.count()));
                        omitted.apply(verdict)
                    }
                    Err(Stop::Fail(problem)) => Verdict::Differs(problem.cause),
                    Err(Stop::Retry(problem)) => Verdict::Unknown(problem.cause),
                };
            update(&|own| own.result = Some(verdict.clone()));
        }
    }

    /// Compares all that is copied below `end`, and returns what it had to leave out.
    async fn verify(
        &self,
        end: Offset,
        on_progress: impl Fn(i64, i64),
    ) -> Result<(Verdict, Omitted), Stop> {
        let (source, clock) = (self.locate().await?, &self.parts().clock);
        let copied = end.min(self.partition.high_watermark());
        let source_end = source.offset(Bound::HighWatermark).await?;
        let copied = copied.min(source_end);
        let deadline = clock.mono().plus(TRANSACTION_WAIT);
        let stable = loop {
            let theirs = source.offset(Bound::LastStable).await?;
            let stable = theirs.min(self.partition.watermarks().last_stable);
            if stable >= copied || clock.mono() >= deadline {
                break stable;
            }
            self.parts().sleep(RETRY_BACKOFF).await;
        };
        let verdict = self.compare(Offset::ZERO..end, on_progress).await?;
        // In this order, because the copy's log start follows the source's.
        let start = self.first_comparable().min(copied);
        let source_start = self.locate().await?.offset(Bound::LogStart).await?;
        Ok((
            verdict,
            Omitted {
                missing: source_start..start,
                unstable: stable.max(start).max(source_start)..copied,
                late: end.min(source_end)..source_end,
                were_deleted_here: self.has_deleted_before(start),
            },
        ))
    }

    /// Whether this cluster's log start offset is from the time in which it took the writes of a reversal.
    fn has_deleted_before(&self, start: Offset) -> bool {
        let state = self.current().state;
        let own = self.own(&state);
        let skipped = own.not_written_back.map(|skipped| Offset(skipped.last).next());
        state.phase.writes_back() || own.written_back.max(skipped) >= Some(start)
    }

    /// A crash or a new leader can bring back deleted records that a reversal has left out.
    fn first_comparable(&self) -> Offset {
        let skipped = self.own(&self.current().state).not_written_back;
        let kept = skipped.map_or(Offset::ZERO, |skipped| Offset(skipped.last).next());
        kept.max(self.partition.watermarks().log_start)
    }

    /// Compares the part of `wanted` that is committed in both clusters.
    pub(super) async fn compare(
        &self,
        wanted: Range<Offset>,
        on_progress: impl Fn(i64, i64),
    ) -> Result<Verdict, Stop> {
        let marks = self.partition.watermarks();
        on_progress(0, marks.last_stable.min(wanted.end).since(marks.log_start).max(0));
        let (source, topic) = (self.locate().await?, self.current());
        let (source_start, stable, source_end) = futures_util::try_join!(
            source.offset(Bound::LogStart),
            source.offset(Bound::LastStable),
            source.offset(Bound::HighWatermark)
        )?;
        let own = self.own(&topic.state);
        if own.failover.is_none() && source_end < own.cutover.unwrap_or(marks.high_watermark) {
            return Ok(Verdict::Differs(format!(
                "the source ends at offset {source_end}, before this copy"
            )));
        }
        let start = wanted.start.max(self.first_comparable()).max(source_start);
        let end = wanted.end.min(marks.last_stable).min(stable).max(start);
        self.compare_range(&source, start..end, on_progress).await
    }

    /// Waits for as much memory as the range needs, judging by its first batch.
    async fn reserve_comparison(
        &self,
        range: &Range<Offset>,
        compacts: bool,
    ) -> Result<SemaphorePermit<'_>, Problem> {
        let mut bytes = 0;
        if !range.is_empty() {
            let _permit = self.link.local_reads.acquire().await;
            let first = self.read_local(range.start, Limits::ONE_BATCH).await?;
            let batch = first.batches(range.start).ok().and_then(|all| Some(all.first()?.header));
            let (size, offsets) =
                batch.map_or((0, 1), |one| (one.size(), one.last_offset_delta as usize + 1));
            let records = (range.end.since(range.start) as usize).saturating_add(offsets);
            bytes = records.saturating_mul(DIGEST_BYTES.max(size / offsets));
        }
        let bytes =
            bytes.clamp(4_096, if compacts { COMPACTED_BYTES_MAX } else { FETCH_BYTES_MAX });
        self.link.comparisons.acquire_many(bytes as u32).await.map_err(local_problem)
    }

    async fn compare_range(
        &self,
        source: &Located,
        Range { start, end }: Range<Offset>,
        on_progress: impl Fn(i64, i64),
    ) -> Result<Verdict, Stop> {
        let compacts = self.current().entry.config.cleanup_policy.compact;
        let permit = self.reserve_comparison(&(start..end), compacts).await?;
        let (mut comparison, mut empty) = (Comparison::new(start..end, compacts), 0);
        loop {
            let next = comparison.next_fetch();
            on_progress(
                next.as_ref().map_or(end, |(_, from)| end.min(*from)).since(start),
                end.since(start),
            );
            let (side, from) = match next {
                Ok(next) => next,
                Err(verdict) => return Ok(verdict),
            };
            // Beyond the range, a compacted log is read until later records explain the differences.
            let bytes = if from < end {
                permit.num_permits().min(FETCH_BYTES_MAX)
            } else {
                FETCH_BYTES_MAX
            };
            let (fetched, delivery) = match side {
                Side::Local => {
                    let _permit = self.link.local_reads.acquire().await;
                    let limits = Limits { bytes: bytes as i32, ..Limits::COMMITTED };
                    (self.read_local(from, limits).await?, None)
                }
                Side::Source => {
                    let delivery = source.read(Queue::Committed, from, bytes).await?;
                    (delivery.fetched.clone(), Some(delivery))
                }
            };
            if fetched.error == ErrorCode::OffsetOutOfRange {
                drop(delivery);
                let start = source
                    .offset(Bound::LogStart)
                    .await?
                    .max(self.partition.watermarks().log_start);
                comparison.skip_to(
                    Some(start)
                        .filter(|start| *start > from)
                        .ok_or_else(|| unreadable("it was truncated"))?,
                );
                continue;
            }
            let may_be_gap = compacts && fetched.is_unrestricted && fetched.last_stable > from;
            let added = self
                .parts()
                .host
                .run_blocking(move || (comparison.add(side, &fetched), comparison));
            let has_batch;
            (has_batch, comparison) = added.await.map_err(local_problem)?;
            drop(delivery);
            empty = if has_batch.map_err(unreadable)? { 0 } else { empty + 1 };
            match empty {
                0 => {}
                EMPTY_UNTIL_GAP.. if may_be_gap => comparison.finish(side),
                EMPTY_MAX.. => {
                    return Err(unreadable(format!("there are no records at offset {from}")).into());
                }
                _ => self.parts().sleep(RETRY_BACKOFF).await,
            }
        }
    }

    /// A transaction that is open in a complete copy, though the source has compacted its records away.
    pub(super) async fn find_lost_marker(&self) -> Result<Option<Offset>, Stop> {
        let marks = self.partition.watermarks();
        let first = marks.last_stable;
        if first >= marks.high_watermark {
            return Ok(None);
        }
        let source = self.locate().await?;
        let batches = source.peek(first).await?.fetched.batches(first).map_err(unreadable)?;
        let is_removed = batches.first().is_some_and(|batch| batch.header.base_offset > first);
        Ok(is_removed.then_some(first))
    }
}
