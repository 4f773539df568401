//! Decides from the leaders' reports and the source's offsets when a topic's phase ends, and derives its lag.
//!
//! Invariant: a missing or outdated observation never ends a phase, and never counts as no lag.

use std::ops::Range;
use std::time::Duration;

use ottla_controller::{MirrorPartition, MirrorTopic};
use ottla_protocol::model::{MonoTime, Now, Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::admin::{FailoverLoss, PartitionStatus, Phase, Problem, SkippedOffsets, Verification};
use crate::cursor::END_REVERSAL;
use crate::write_back::add_skipped;

/// How long the source's end offset must stay the same before a cutover.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// How long a partition may lack a report, as during an election, before that is a problem.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
const LEADER: &str = "the leader; if this lasts, see `ottla cluster health`";
const COMPLETE_AT_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// How often a reversal's progress is written to the metadata log.
pub const WRITTEN_BACK_INTERVAL: Duration = Duration::from_secs(10);

/// A partition's oldest open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub producer: i64,
    pub first_offset: i64,
    /// The age of its producer's last record.
    pub idle_seconds: i64,
}

impl OpenTransaction {
    /// Whether it has outlasted the clients' default `transaction.timeout.ms`.
    #[must_use]
    pub const fn may_hang(&self) -> bool {
        self.idle_seconds >= 60
    }

    #[must_use]
    pub fn problem(&self, is_local: bool) -> Problem {
        let Self { producer, first_offset, idle_seconds } = self;
        let place = if is_local { "here" } else { "on the source" };
        Problem::new(
            format!(
                "an open transaction of producer {producer} {place}, from offset {first_offset}, whose last record is {idle_seconds} s old"
            ),
            format!("let its application finish it, or end it {place} with `ottla txn abort`"),
        )
    }
}

/// What a leader knows of its partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Of the topic's state that the leader acts on.
    pub generation: Option<u64>,
    pub epoch: i32,
    pub high_watermark: i64,
    pub log_end: i64,
    pub log_start: Option<i64>,
    pub open_producers: Vec<i64>,
    pub oldest_transaction: Option<OpenTransaction>,
    /// See [`MirrorPartition`] for these two.
    pub skipped: Option<SkippedOffsets>,
    pub written_back: Option<i64>,
    /// A failback found nothing to write back when the log ended here.
    pub unchanged_at: Option<i64>,
    /// No leader copies anything in this generation.
    pub is_stopped: bool,
    /// Both logs passed the checks that the phase requires.
    pub is_checked: bool,
    pub last_timestamp: Option<i64>,
    /// See [`MirrorTopic::complete_at`].
    pub complete_at: Option<i64>,
    /// Deleted offsets that a reversal leaves out, once the metadata has them.
    pub skipping: Option<Range<i64>>,
    pub problem: Option<Problem>,
    pub is_failed: bool,
    pub verification: Option<Verification>,
}

impl Report {
    /// The failback only undoes a cutover, so the source may be ahead and in use.
    fn is_undo(&self) -> bool {
        self.unchanged_at == Some(self.log_end)
    }
}

/// The latest time at which the original had nothing that the copy lacks now.
#[derive(Clone, Copy, Debug, Default)]
pub struct Completeness {
    pub at: Option<Timestamp>,
    /// An end offset of the original that the copy has yet to reach, and its time.
    goal: Option<(i64, Timestamp)>,
}

impl Completeness {
    pub fn observe(&mut self, copy_end: i64, original_end: i64, now: Timestamp) {
        if let Some((_, at)) = self.goal.take_if(|(goal, _)| copy_end >= *goal) {
            self.at = Some(at);
        }
        if copy_end >= original_end {
            self.at = Some(now);
        } else {
            self.goal.get_or_insert((original_end, now));
        }
    }
}

/// The source's start and end offset. The error is `None` if the whole source is unavailable.
pub type SourceOffsets = Result<(i64, i64), Option<Problem>>;

/// The controller's knowledge of one partition.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub report: Option<Report>,
    source: Option<(i64, i64)>,
    source_problem: Option<Problem>,
    last_source_end: Option<i64>,
    /// Since when the source's end offset has been the same, after the generation that began an operation.
    unchanged: Option<(u64, MonoTime)>,
    unreported_since: Option<MonoTime>,
    completeness: Completeness,
    /// The source is ahead of a partition that is or was written back.
    is_source_ahead: bool,
    /// Where the source ended after a reversal was stopped.
    reversal_end: Option<i64>,
}

impl Observed {
    /// `now` is a time before the source was asked.
    pub fn update(
        &mut self,
        state: &MirrorTopic,
        report: Option<Report>,
        source: SourceOffsets,
        now: Now,
    ) {
        self.unreported_since = report.is_none().then(|| self.unreported_since.unwrap_or(now.mono));
        (self.report, self.source) = (report, source.as_ref().ok().copied());
        self.source_problem = source.err().flatten();
        let Some((_, source_end)) = self.source else { return };
        // The previous end offset, because this one was read after the report.
        let end = self.report.as_ref().map(|own| own.high_watermark);
        self.is_source_ahead = state.was_reversed && end.is_some() && self.last_source_end > end;
        let has_moved = self.last_source_end.replace(source_end) != Some(source_end);
        let is_new = |generation| generation != state.generation && state.phase != Phase::Stopping;
        if has_moved || self.unchanged.is_none_or(|(generation, _)| is_new(generation)) {
            self.unchanged = Some((state.generation, now.mono));
        }
        let settled = end
            .map(|end| end.min(source_end))
            .filter(|_| self.is_quiet(now.mono) || self.is_source_ahead);
        self.reversal_end =
            self.reversal_end.or(settled).filter(|_| state.phase == Phase::Promoted);
        match &self.report {
            Some(own) if state.phase.writes_back() => {
                self.completeness.observe(source_end, own.high_watermark, now.wall)
            }
            Some(own) if !own.is_failed => {
                self.completeness.observe(own.high_watermark, source_end, now.wall)
            }
            _ => {}
        }
    }

    /// The offset up to which group offsets may be copied.
    #[must_use]
    pub fn offset_limit(&self, state: &MirrorTopic, partition: &MirrorPartition) -> Option<i64> {
        let own = self.current(state);
        match state.phase {
            _ if partition.failure.is_some() => None,
            Phase::Promoted => partition.cutover.map(Offset::get),
            phase if phase.writes_back() => {
                own.filter(|own| own.is_checked).and_then(|_| self.common_end())
            }
            phase if phase.follows_source() => {
                // The offsets of a recreated or truncated topic mean other records.
                own.filter(|own| own.problem.is_none())
                    .map(|own| own.high_watermark)
                    .filter(|limit| self.source.is_some_and(|(_, end)| *limit <= end))
            }
            _ => None,
        }
    }

    fn common_end(&self) -> Option<i64> {
        Some(self.source?.1.min(self.report.as_ref()?.high_watermark))
    }

    /// What an operator should know before a promotion.
    #[must_use]
    pub fn warning(&self, state: &MirrorTopic) -> Option<String> {
        let (own, (start, end)) = self.current(state).zip(self.source)?;
        if let Some(first) = own.log_start.filter(|first| *first > start) {
            return Some(format!("lacks the source's offsets {start} to {}", first - 1));
        }
        // A copy that lags has old transactions which the source has ended.
        let open = own.oldest_transaction.filter(|open| open.may_hang() && own.log_end >= end)?;
        Some(format!("has {}", open.problem(false).cause))
    }

    fn current(&self, state: &MirrorTopic) -> Option<&Report> {
        self.report.as_ref().filter(|report| report.generation == Some(state.generation))
    }

    fn is_quiet(&self, now: MonoTime) -> bool {
        self.unchanged.is_some_and(|(_, since)| now.since(since) >= QUIET_TIME)
    }

    fn loss(&self) -> FailoverLoss {
        FailoverLoss {
            source_end: self.last_source_end,
            synced_at: self.completeness.at.map(|at| at.0),
            aborted_producers: self
                .report
                .iter()
                .flat_map(|own| own.open_producers.clone())
                .collect(),
        }
    }

    /// Why the clusters cannot swap roles yet.
    fn check_equal(&self, state: &MirrorTopic, now: MonoTime) -> Result<(), String> {
        let own = self.current(state).ok_or(LEADER)?;
        let (_, source_end) = self.source.ok_or("the source's end offset")?;
        if own.is_undo() && own.is_checked && source_end > own.log_end {
            return Ok(());
        }
        let (is_local, is_equal) =
            (state.phase.writes_back(), [own.high_watermark, own.log_end] == [source_end; 2]);
        if !own.open_producers.is_empty() && (is_local || is_equal) {
            let open = own.oldest_transaction.ok_or("an open transaction")?.problem(is_local);
            return Err(format!("{}; {}", open.cause, open.fix));
        }
        let conditions = [
            (is_equal, "the remaining records; stop the producers, and check the throttle"),
            (own.is_checked, "the comparison with the source"),
            (self.is_quiet(now), "two seconds without a write to the source; stop its producers"),
        ];
        conditions
            .iter()
            .find(|(is_met, _)| !is_met)
            .map_or(Ok(()), |(_, missing)| Err((*missing).to_owned()))
    }

    #[must_use]
    pub fn status(
        &self,
        state: &MirrorTopic,
        index: i32,
        partition: &MirrorPartition,
        now: Now,
    ) -> PartitionStatus {
        let own = self.report.as_ref();
        let (end, source_end) =
            (own.map(|own| own.high_watermark), self.source.map(|(_, end)| end));
        let (cutover, is_promoted) =
            (partition.cutover.map(Offset::get), state.phase == Phase::Promoted);
        let markers =
            partition.failover.as_ref().map_or(0, |loss| loss.aborted_producers.len() as i64);
        let (original, copy) = match cutover {
            _ if state.phase.writes_back() => (end, source_end),
            Some(_) if state.was_reversed => (source_end, self.reversal_end),
            Some(cutover) => (source_end, Some(cutover - markers)),
            None => (source_end, end.map(|end| end.max(partition.start.0))),
        };
        let current = self.current(state);
        let is_failed = partition.failure.is_some() || current.is_some_and(|own| own.is_failed);
        let lag_records = original.zip(copy).map(|(original, copy)| (original - copy).max(0));
        // Equal end offsets say nothing about logs that may have diverged.
        let is_copying = state.phase.follows_source() || state.phase.writes_back();
        let is_unchecked =
            is_copying && (self.is_source_ahead || current.is_none_or(|own| !own.is_checked));
        let lag_records = lag_records.filter(|lag| *lag > 0 || !(is_failed || is_unchecked));
        let copied_at = own
            .and_then(|own| own.last_timestamp)
            .filter(|at| cutover.is_none() && (0..=now.wall.0).contains(at));
        let since = self.completeness.at.map(|at| at.0).max(copied_at).filter(|_| !is_promoted);
        let age = since.map(|since| (now.wall.0 - since).max(0).unsigned_abs() / 1_000);
        let age = age.filter(|age| *age > 0 || lag_records.is_some());
        let problem = match is_promoted {
            true => lag_records
                .filter(|lag| *lag > 0 && partition.failover.is_none())
                .zip(copy)
                .map(|(_, at)| late_writes(at)),
            false => partition
                .failure
                .clone()
                .or_else(|| self.problem(state, now.mono))
                .map(|found| with_safe_fix(found, state.phase)),
        };
        PartitionStatus {
            partition: index,
            end,
            source_start: self.source.map(|(start, _)| start),
            source_end,
            lag_records,
            lag_seconds: if lag_records == Some(0) { Some(0) } else { age },
            cutover,
            failover: partition.failover.clone().or_else(|| cutover.is_none().then(|| self.loss())),
            not_written_back: partition.not_written_back,
            skipped: partition.skipped,
            problem,
            is_failed,
            verification: own.and_then(|own| own.verification.clone()),
        }
    }

    fn problem(&self, state: &MirrorTopic, now: MonoTime) -> Option<Problem> {
        if self.unreported_since.is_some_and(|since| now.since(since) >= REPORT_TIMEOUT) {
            let cause = "the partition has no leader in this cluster that the controller can reach";
            return Some(Problem::new(cause, "see `ottla cluster health`"));
        }
        if self.is_source_ahead
            && state.phase.writes_back()
            && !self.current(state).is_some_and(Report::is_undo)
        {
            return Some(Problem::new("the source has records of another producer", END_REVERSAL));
        }
        self.current(state)
            .and_then(|own| own.problem.clone())
            .or_else(|| self.source_problem.clone())
    }
}

/// During a reversal this cluster has the only copy of the new records, so no fix may delete it.
fn with_safe_fix(problem: Problem, phase: Phase) -> Problem {
    match phase.writes_back() && problem.fix_deletes_copy {
        true => Problem::new(problem.cause, END_REVERSAL),
        false => Problem::new(problem.cause, problem.fix),
    }
}

fn late_writes(cutover: i64) -> Problem {
    Problem::new(
        format!("the source got records after the promotion, from offset {cutover} on"),
        "if this cluster has no new records, undo the promotion with `ottla mirror reverse NAME TOPIC \
         --finish`; otherwise move that producer, and copy its records with `ottla consume` and \
         `ottla produce`; `ottla mirror delete` ends this check",
    )
}

/// The controller's knowledge of one topic.
#[derive(Debug)]
pub struct TopicProgress<'a> {
    pub state: &'a MirrorTopic,
    pub partitions: &'a [Observed],
    pub source_partitions: Option<usize>,
    /// The metadata and group offsets were copied in this generation, up to these offsets.
    pub synced_limits: Option<&'a [Option<i64>]>,
    /// `delete.retention.ms`, if the topic is compacted.
    pub tombstone_retention: Option<Duration>,
    /// Whether this round stores a reversal's progress.
    pub stores_written_back: bool,
}

impl TopicProgress<'_> {
    /// The topic's next state, and what its phase waits for.
    #[must_use]
    pub fn advance(&self, now: MonoTime) -> (MirrorTopic, Option<String>) {
        let mut next = self.state.clone();
        for (partition, observed) in next.partitions.iter_mut().zip(self.partitions) {
            let Some(own) = observed.current(self.state) else { continue };
            if own.is_failed {
                partition.failure.clone_from(&own.problem);
            }
            if let Some(skipped) =
                own.skipped.filter(|new| partition.skipped.is_none_or(|old| old.last < new.last))
            {
                (partition.skipped, partition.start) =
                    (Some(skipped), partition.start.max(Offset(skipped.last).next()));
            }
            if self.stores_written_back && self.state.was_reversed {
                partition.written_back = partition.written_back.max(own.written_back.map(Offset));
            }
            if let Some(offsets) = &own.skipping {
                partition.not_written_back = add_skipped(partition.not_written_back, offsets);
            }
        }
        next.complete_at = self.complete_at().unwrap_or(next.complete_at);
        let waiting = match self.state.phase {
            Phase::Promoting => self.check_equal(now).map(|()| next.phase = Phase::Stopping),
            Phase::Stopping => self.finish_promotion(&mut next, now),
            Phase::FailingOver => self.fail_over(&mut next),
            Phase::FailingBack => {
                self.check_equal(now).and_then(|()| self.check_synced()).map(|()| {
                    (next.phase, next.was_reversed) = (Phase::Mirroring, false);
                    for (partition, observed) in next.partitions.iter_mut().zip(self.partitions) {
                        let MirrorPartition { not_written_back, skipped, .. } = *partition;
                        let written_back =
                            partition.written_back.and_then(|_| observed.common_end().map(Offset));
                        *partition = MirrorPartition {
                            not_written_back,
                            skipped,
                            written_back,
                            ..Default::default()
                        };
                    }
                })
            }
            _ => Ok(()),
        };
        next.cutover_id = next.cutover_id.filter(|_| next.phase.is_cutting_over());
        next.generation += u64::from(next.phase != self.state.phase);
        (next, waiting.err())
    }

    /// Written rarely, but before a new leader would take the old value for a reason to compare.
    fn complete_at(&self) -> Option<Timestamp> {
        let interval = (self.tombstone_retention? / 8).max(COMPLETE_AT_INTERVAL_MIN);
        let oldest =
            self.partitions.iter().map(|one| one.current(self.state)?.complete_at).min()??;
        Some(Timestamp(oldest)).filter(|oldest| *oldest >= self.state.complete_at.plus(interval))
    }

    fn check_each(&self, check: impl Fn(&Observed) -> Result<(), String>) -> Result<(), String> {
        let mut all = self.partitions.iter().enumerate();
        all.try_for_each(|(index, one)| {
            check(one).map_err(|missing| format!("{missing} (partition {index})"))
        })
    }

    fn check_equal(&self, now: MonoTime) -> Result<(), String> {
        self.check_each(|one| one.check_equal(self.state, now))?;
        let has_all = self.source_partitions == Some(self.partitions.len());
        has_all
            .then_some(())
            .ok_or_else(|| "the same number of partitions as the source".to_owned())
    }

    fn check_synced(&self) -> Result<(), String> {
        let ends = self.partitions.iter().map(Observed::common_end);
        let is_synced = self.synced_limits.is_some_and(|limits| ends.eq(limits.iter().copied()));
        is_synced
            .then_some(())
            .ok_or_else(|| "the last copy of group offsets and settings".to_owned())
    }

    fn finish_promotion(&self, next: &mut MirrorTopic, now: MonoTime) -> Result<(), String> {
        self.check_each(|one| {
            one.current(self.state)
                .filter(|own| own.is_stopped)
                .map(drop)
                .ok_or_else(|| LEADER.to_owned())
        })?;
        self.check_equal(now).inspect_err(|_| next.phase = Phase::Promoting)?;
        self.check_synced()?;
        for (partition, observed) in next.partitions.iter_mut().zip(self.partitions) {
            partition.cutover = observed.source.map(|(_, end)| Offset(end));
        }
        next.phase = Phase::Promoted;
        Ok(())
    }

    /// The loss is recorded before a leader aborts transactions, because its successor would not know them.
    fn fail_over(&self, next: &mut MirrorTopic) -> Result<(), String> {
        for (partition, observed) in next.partitions.iter_mut().zip(self.partitions) {
            let stopped = observed.current(self.state).filter(|own| own.is_stopped);
            let Some(own) = stopped.filter(|_| partition.cutover.is_none()) else { continue };
            partition.failover.get_or_insert_with(|| observed.loss());
            if own.open_producers.is_empty() && own.high_watermark == own.log_end {
                partition.cutover = Some(Offset(own.log_end));
            }
        }
        if let Some(index) = next.partitions.iter().position(|one| one.cutover.is_none()) {
            return Err(format!("the leader (partition {index})"));
        }
        next.phase = Phase::Promoted;
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests;
