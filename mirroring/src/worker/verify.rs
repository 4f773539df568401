//! Reads a partition from both clusters and compares it, for an operator or for the mirror's own checks.

use std::ops::Range;
use std::time::Duration;

use ottla_client::connection::Connection;
use ottla_client::offsets::{Isolation, LATEST};
use ottla_mirroring_model::admin::{Problem, Verdict, Verification};
use ottla_mirroring_model::batches::Fetched;
use ottla_mirroring_model::comparison::{Comparison, Omitted, Side};
use ottla_mirroring_model::cursor::{Stop, source_error};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;

use super::{RETRY_BACKOFF, Worker};
use crate::fetch::{self, Limits, local_problem};
use crate::link::Located;

/// After so many empty responses, the rest of a compacted log is a gap. Any other log is unreadable later.
const EMPTY_UNTIL_GAP: u32 = 5;
const EMPTY_MAX: u32 = 100;
/// How long a check waits for a transaction that was open when it began.
pub(super) const TRANSACTION_WAIT: Duration = Duration::from_secs(10);

/// Reads one source partition on a connection of its own.
pub(super) struct SourceReader<'a> {
    source: &'a Located,
    connection: Option<Connection>,
}

impl<'a> SourceReader<'a> {
    pub(super) const fn new(source: &'a Located) -> Self {
        Self { source, connection: None }
    }

    /// The result has no error but OFFSET_OUT_OF_RANGE.
    async fn fetch(&mut self, from: Offset, limits: Limits) -> Result<Fetched, Problem> {
        let open = match self.connection.take().filter(|open| !open.is_broken()) {
            Some(open) => open,
            None => self.source.pool.open().await?,
        };
        let wanted = [(self.source.target.clone(), from)];
        let timeout = self.source.pool.client().options().request_timeout;
        let mut results =
            fetch::from_source(self.connection.insert(open), &wanted, limits, timeout).await?;
        let fetched = results.pop().flatten().unwrap_or_default();
        match fetched.error {
            ErrorCode::None | ErrorCode::OffsetOutOfRange => Ok(fetched),
            code => Err(source_error(code)),
        }
    }

    /// Fetches at most one batch, committed or not.
    pub(super) async fn peek(&mut self, at: Offset) -> Result<Fetched, Problem> {
        self.fetch(at, Limits::ONE_BATCH).await
    }
}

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
        let source_end = source.offset(LATEST, Isolation::ReadUncommitted).await?;
        let copied = copied.min(source_end);
        let deadline = clock.mono().plus(TRANSACTION_WAIT);
        let stable = loop {
            let theirs = source.offset(LATEST, Isolation::ReadCommitted).await?;
            let stable = theirs.min(self.partition.watermarks().last_stable);
            if stable >= copied || clock.mono() >= deadline {
                break stable;
            }
            self.parts().sleep(RETRY_BACKOFF).await;
        };
        let verdict = self.compare(Offset::ZERO..end, on_progress).await?;
        // In this order, because the copy's log start follows the source's.
        let start = self.first_comparable().min(copied);
        let source_start = self.locate().await?.log_start().await?;
        Ok((
            verdict,
            Omitted {
                missing: source_start..start,
                unstable: stable.max(start).max(source_start)..copied,
                late: end.min(source_end)..source_end,
            },
        ))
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
        let _permit = self.link.comparisons.acquire().await;
        let (source, topic) = (self.locate().await?, self.current());
        let source_end = source.offset(LATEST, Isolation::ReadUncommitted).await?;
        let own = self.own(&topic.state);
        if own.failover.is_none() && source_end < own.cutover.unwrap_or(marks.high_watermark) {
            return Ok(Verdict::Differs(format!(
                "the source ends at offset {source_end}, before this copy"
            )));
        }
        let start = wanted.start.max(self.first_comparable()).max(source.log_start().await?);
        let stable = source.offset(LATEST, Isolation::ReadCommitted).await?;
        let end = wanted.end.min(marks.last_stable).min(stable).max(start);
        let compacts = topic.entry.config.cleanup_policy.compact;
        let mut comparison = Comparison::new(start..end, compacts);
        let (mut reader, mut empty) = (SourceReader::new(&source), 0);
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
            let fetched = match side {
                Side::Local => self.read_local(from, Limits::COMMITTED).await?,
                Side::Source => {
                    let fetched = reader.fetch(from, Limits::COMMITTED).await?;
                    self.link.budget.throttle(fetched.records.len(), Duration::ZERO).await;
                    fetched
                }
            };
            if fetched.error == ErrorCode::OffsetOutOfRange {
                let start = source.log_start().await?.max(self.partition.watermarks().log_start);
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
        let batches =
            SourceReader::new(&source).peek(first).await?.batches(first).map_err(unreadable)?;
        let is_removed = batches.first().is_some_and(|batch| batch.header.base_offset > first);
        Ok(is_removed.then_some(first))
    }
}
