//! Decides where to fetch from a source partition, and what to append from each response.
//!
//! Invariant: nothing is appended before the source has shown that it still has the copy's last batch, or has
//! removed it. An offset is left out only if the source's log has a gap there, or the metadata allows it.

use std::ops::Range;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Now, Offset, ProducerEpoch, ProducerId};
use ottla_protocol::records::BatchHeader;

use crate::admin::Problem;
use crate::batches::{Fetched, OFFSET_MAX, RawBatch, is_written_back};

/// How long a response must repeat before it counts: a new or deposed leader gives the same for a moment.
const CONFIRM_AFTER: Duration = Duration::from_secs(10);
/// Tiered storage gives empty responses while it downloads.
const STALL_AFTER: Duration = Duration::from_secs(60);

const NEW_COPY: &str = "delete the topic in this cluster to copy it again, or keep this copy \
    with `ottla mirror failover NAME TOPIC`";

const DELETED_TOPIC: &str = "if the source's topic was deleted, delete this copy, or \
    keep it with `ottla mirror failover NAME TOPIC`";
pub const END_REVERSAL: &str = "end the reversal with `ottla mirror promote NAME TOPIC`, and \
    copy the topic with `ottla consume` and `ottla produce`";

/// Why a partition is not being copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    Retry(Problem),
    /// Needs an operator.
    Fail(Problem),
}

impl From<Problem> for Stop {
    fn from(problem: Problem) -> Self {
        Self::Retry(problem)
    }
}

/// The copy cannot continue from what the source has now.
pub fn needs_new_copy(cause: impl Into<String>) -> Problem {
    Problem { fix_deletes_copy: true, ..Problem::new(cause, NEW_COPY) }
}

/// Puts the names into the commands of a fix.
#[must_use]
pub fn with_names(problem: Problem, mirror: &str, topic: &str) -> Problem {
    Problem { fix: problem.fix.replace("NAME TOPIC", &format!("{mirror} {topic}")), ..problem }
}

/// The source's error for one partition.
#[must_use]
pub fn source_error(code: ErrorCode) -> Problem {
    let cause = format!("the source responds with {}", code.name());
    let fix = match code {
        ErrorCode::TopicAuthorizationFailed => {
            "on the source, allow the mirror's user Read, Describe and DescribeConfigs on the \
             topic, and Write for a reversal"
        }
        ErrorCode::ClusterAuthorizationFailed => {
            "on the source, allow the mirror's user ClusterAction on the cluster"
        }
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
            return Problem { fix_deletes_copy: true, ..Problem::new(cause, DELETED_TOPIC) };
        }
        ErrorCode::MessageTooLarge => "raise max.message.bytes of the source's topic",
        ErrorCode::RecordListTooLarge => "raise segment.bytes of the source's topic",
        ErrorCode::InvalidTimestamp => {
            "raise message.timestamp.before.max.ms and message.timestamp.after.max.ms of the source's \
             topic, or message.timestamp.difference.max.ms before Kafka 3.6"
        }
        ErrorCode::UnsupportedForMessageFormat => {
            "set message.format.version of the source's topic to 0.11.0 or later"
        }
        ErrorCode::InvalidTopicException => {
            "if the source's schema registry protects the topic, turn it off during the reversal"
        }
        _ => "check the source cluster; the mirror retries",
    };
    Problem::new(cause, fix)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// The last batch is fetched again.
    LastBatch,
    /// The source's high watermark is below the copy's end. A fetch there tells whether its log is too.
    LogEnd,
    Passed,
}

/// The local log when copying begins.
#[derive(Clone, Debug, Default)]
pub struct LocalLog {
    pub end: Offset,
    pub last: Option<BatchHeader>,
    pub open_transactions: Vec<(ProducerId, ProducerEpoch)>,
}

#[derive(Debug)]
pub struct Cursor {
    log: LocalLog,
    /// The offsets below it may be left out.
    start: Offset,
    check: Check,
    empty_since: Option<MonoTime>,
    out_of_range_since: Option<MonoTime>,
}

/// What to append.
#[derive(Debug, Default)]
pub struct Step {
    pub batches: Vec<RawBatch>,
    /// Compaction has removed some of these offsets.
    pub has_removals: bool,
    /// The step assumed something that only a comparison of both logs can confirm.
    pub needs_comparison: bool,
}

impl Cursor {
    #[must_use]
    pub fn new(log: LocalLog, start: Offset) -> Self {
        let check = Check::LastBatch;
        Self { log, start, check, empty_since: None, out_of_range_since: None }
    }

    /// To be called when the next response comes over a new connection or from a new leader.
    pub fn recheck(&mut self) {
        self.check = Check::LastBatch;
    }

    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.check == Check::Passed
    }

    /// The log end offset once all steps are appended.
    #[must_use]
    pub const fn end(&self) -> Offset {
        self.log.end
    }

    fn batch_to_compare(&self) -> Option<BatchHeader> {
        let is_due = self.check == Check::LastBatch && self.log.end >= self.start;
        self.log.last.filter(|last| is_due && last.records_count > 0)
    }

    #[must_use]
    pub fn position(&self) -> Offset {
        let next = self.log.end.max(self.start);
        self.batch_to_compare().map_or(next, |last| last.last_offset())
    }

    /// The position after [`Self::recheck`].
    #[must_use]
    pub fn recheck_position(&self) -> Offset {
        Self::new(self.log.clone(), self.start).position()
    }

    /// The offsets that the source has deleted before they were copied, according to this response.
    #[must_use]
    pub fn deleted_first(&self, fetched: &Fetched) -> Option<Range<Offset>> {
        let offsets = self.log.end.max(self.start)..fetched.log_start;
        (fetched.error == ErrorCode::OffsetOutOfRange && !offsets.is_empty()).then_some(offsets)
    }

    /// For a source without topic ids. A copy without records has no batch to compare, so only the source's
    /// log start offset shows that its topic is a new one.
    pub fn check_not_recreated(&self, log_start: Offset, fetched: &Fetched) -> Result<(), Stop> {
        let (start, theirs) = (log_start.max(self.start), fetched.log_start);
        if !fetched.error.is_none()
            || start < self.log.end
            || !(Offset::ZERO..start).contains(&theirs)
        {
            return Ok(());
        }
        Err(Stop::Fail(needs_new_copy(format!(
            "the source's log start offset went back from {start} to {theirs}, as when its topic is recreated"
        ))))
    }

    /// Handles the response to a fetch at [`Self::position`].
    pub fn advance(&mut self, fetched: &Fetched, compacts: bool, now: Now) -> Result<Step, Stop> {
        match fetched.error {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => {
                return self.on_out_of_range(fetched.log_start, now.mono);
            }
            code => return Err(source_error(code).into()),
        }
        let (position, end) = (self.position(), fetched.high_watermark);
        if self.check == Check::LogEnd || end < self.log.end.max(self.start) {
            self.check = if self.check == Check::LogEnd { Check::LastBatch } else { Check::LogEnd };
            return Ok(Step::default());
        }
        self.out_of_range_since = None;
        let malformed = |cause: String| {
            let cause = format!("the source's response for offset {position} is invalid: {cause}");
            Problem::new(cause, "repair the source's replica, or move its leadership")
        };
        if end > OFFSET_MAX || fetched.log_start > end {
            return Err(malformed(format!("it has offsets {} to {end}", fetched.log_start)).into());
        }
        let mut batches = fetched.batches(position).map_err(malformed)?;
        let mut step = Step::default();
        let mut fill_to = self.start;
        if batches.is_empty() && position < end {
            if !self.ends_in_gap(fetched, compacts, now.mono)? {
                return Ok(step);
            }
            (fill_to, step.needs_comparison) = (end, true);
        }
        self.empty_since = None;
        if let (Some(last), Some(first)) = (self.batch_to_compare(), batches.first()) {
            if is_same_batch(&last, first) {
                batches.remove(0);
            } else {
                step.needs_comparison = true;
            }
        }
        if batches.first().is_some_and(|first| first.header.base_offset < self.log.end) {
            let cause = format!(
                "the source has other records at offset {position} than this copy: it has lost \
                 records, as in an unclean election, or its topic was recreated"
            );
            return Err(Stop::Fail(needs_new_copy(cause)));
        }
        // No checksum covers a base offset, so a batch after a gap waits for the one that confirms it.
        if let [.., before, last] = &batches[..]
            && before.header.next_offset() < last.header.base_offset
            && last.header.next_offset() < end
        {
            batches.pop();
        }
        let last = self.log.clone();
        self.append(&mut step, fill_to, batches, now).map_err(|cause| {
            self.log = last;
            malformed(cause)
        })?;
        self.check = Check::Passed;
        Ok(step)
    }

    /// Whether empty responses below the high watermark mean that compaction has removed the last batches.
    fn ends_in_gap(
        &mut self,
        fetched: &Fetched,
        compacts: bool,
        now: MonoTime,
    ) -> Result<bool, Problem> {
        if !fetched.is_unrestricted {
            return Ok(false);
        }
        let waited = now.since(*self.empty_since.get_or_insert(now));
        let is_gap = compacts && fetched.records.is_empty() && waited >= CONFIRM_AFTER;
        if !is_gap && waited >= STALL_AFTER {
            let cause = format!("the source returns no records for offset {}", self.position());
            return Err(Problem::new(cause, "check the source's disks and tiered storage"));
        }
        Ok(is_gap)
    }

    fn on_out_of_range(&mut self, source_start: Offset, now: MonoTime) -> Result<Step, Stop> {
        let next = self.log.end.max(self.start);
        if source_start > next {
            let last = source_start.plus(-1);
            return Err(Stop::Fail(Problem::new(
                format!("the source deleted offsets {next} to {last} before they were copied"),
                "continue without them with `ottla mirror resume NAME TOPIC --skip-deleted`; \
                 `ottla mirror create` with --on-deleted skip always does",
            )));
        }
        if source_start > self.position() {
            self.log.last = None;
            return Ok(Step::default());
        }
        let cause = format!(
            "the source's log ends before offset {next}, which this copy has reached: it was \
             truncated, as in an unclean election"
        );
        let problem = needs_new_copy(cause);
        let is_confirmed = now.since(*self.out_of_range_since.get_or_insert(now)) >= CONFIRM_AFTER;
        Err(if is_confirmed { Stop::Fail(problem) } else { Stop::Retry(problem) })
    }

    fn append(
        &mut self,
        step: &mut Step,
        fill_to: Offset,
        batches: Vec<RawBatch>,
        now: Now,
    ) -> Result<(), String> {
        // The source's log may start inside a batch.
        let fill_to =
            batches.first().map_or(fill_to, |first| fill_to.min(first.header.base_offset));
        if self.log.end < fill_to.min(self.start) {
            // Their markers may be among the offsets that are left out.
            let markers =
                RawBatch::abort_markers(self.log.end, &self.log.open_transactions, now.wall)?;
            let fitting = markers.into_iter().filter(|marker| marker.header.base_offset < fill_to);
            fitting.for_each(|marker| self.push(step, marker));
            step.needs_comparison |= self.log.end == fill_to;
        }
        while self.log.end < fill_to {
            self.push(step, RawBatch::empty(self.log.end, fill_to)?);
        }
        for batch in batches {
            let header = batch.header;
            step.has_removals |= header.base_offset > self.log.end || lacks_records(&header);
            while i32::try_from(header.last_offset().since(self.log.end)).is_err() {
                self.push(step, RawBatch::empty(self.log.end, header.base_offset)?);
            }
            self.push(step, batch);
        }
        Ok(())
    }

    fn push(&mut self, step: &mut Step, batch: RawBatch) {
        let (end, last) = (batch.header.next_offset(), Some(batch.header));
        self.log = LocalLog { end, last, open_transactions: Vec::new() };
        step.batches.push(batch);
    }
}

const fn lacks_records(header: &BatchHeader) -> bool {
    header.records_count <= header.last_offset_delta
}

/// Either cluster's compaction may have rewritten the batch, and a reversal always has.
fn is_same_batch(own: &BatchHeader, theirs: &RawBatch) -> bool {
    let is_rewritten =
        |header: &BatchHeader| lacks_records(header) || header.delete_horizon().is_some();
    let identity =
        |header: &BatchHeader| (header.base_offset, header.producer_id, header.base_sequence);
    let has_same_content =
        own.crc == theirs.header.crc || is_rewritten(own) || is_rewritten(&theirs.header);
    own.next_offset() == theirs.header.next_offset()
        && (is_written_back(own) != is_written_back(&theirs.header)
            || identity(own) == identity(&theirs.header) && has_same_content)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Timestamp;

    use super::*;
    use crate::batches::tests::fetched;

    fn at(seconds: u64) -> Now {
        Now { wall: Timestamp(1), mono: MonoTime::from_start(Duration::from_secs(seconds)) }
    }

    fn ranges(step: &Step) -> Vec<(i64, i64)> {
        step.batches
            .iter()
            .map(|one| (one.header.base_offset.0, one.header.next_offset().0))
            .collect()
    }

    /// A copy of offsets 0 and 1, on a new connection.
    fn reconnected() -> Cursor {
        let mut cursor = Cursor::new(LocalLog::default(), Offset(0));
        cursor.advance(&fetched("0:a=1 1:b=1", 2), false, at(0)).unwrap();
        cursor.recheck();
        assert_eq!(cursor.position(), Offset(1));
        cursor
    }

    fn out_of_range(start: i64) -> Fetched {
        Fetched {
            error: ErrorCode::OffsetOutOfRange,
            log_start: Offset(start),
            ..Fetched::default()
        }
    }

    #[test]
    fn copying_continues_only_after_the_same_last_batch() {
        let step = reconnected().advance(&fetched("1:b=1 5:c=1", 6), false, at(0)).unwrap();
        assert_eq!(
            (ranges(&step), step.has_removals, step.needs_comparison),
            (vec![(5, 6)], true, false)
        );
        let replaced = reconnected().advance(&fetched("1:b=2 2:c=1", 3), false, at(0));
        assert!(matches!(replaced, Err(Stop::Fail(_))));
        let removed = reconnected().advance(&fetched("2:b=2", 3), true, at(0)).unwrap();
        assert!(removed.needs_comparison);
    }

    #[test]
    fn a_source_that_lost_only_the_last_record_fails_the_partition() {
        let mut cursor = reconnected();
        let mut attempt = |now| {
            cursor.recheck();
            cursor.advance(&fetched("", 1), false, at(now)).unwrap();
            assert_eq!((cursor.position(), cursor.is_checked()), (Offset(2), false));
            cursor.advance(&out_of_range(0), false, at(now))
        };
        assert!(matches!(attempt(0), Err(Stop::Retry(_))));
        assert!(matches!(attempt(10), Err(Stop::Fail(_))));
    }

    #[test]
    fn retention_may_reach_the_copy_but_not_pass_it() {
        let mut cursor = reconnected();
        cursor.advance(&out_of_range(2), false, at(0)).unwrap();
        assert_eq!(cursor.position(), Offset(2));
        let Err(Stop::Fail(problem)) = cursor.advance(&out_of_range(7), false, at(0)) else {
            panic!()
        };
        assert!(problem.cause.contains("offsets 2 to 6"), "{problem:?}");
    }

    #[test]
    fn skipped_offsets_abort_open_transactions_and_fit_segments() {
        let open_transactions = vec![(ProducerId(1), ProducerEpoch(0))];
        let start = 3_000_000_000;
        let mut cursor =
            Cursor::new(LocalLog { end: Offset(4), last: None, open_transactions }, Offset(start));
        let step = cursor.advance(&fetched("", start), false, at(0)).unwrap();
        let split = 5 + i64::from(i32::MAX);
        assert_eq!(ranges(&step), [(4, 5), (5, split), (split, start)]);
        assert!(step.batches[0].header.attributes.is_control());
    }

    #[test]
    fn empty_responses_are_a_gap_only_in_a_compacted_topic() {
        for (compacts, end) in [(true, Some(9)), (false, None)] {
            let mut cursor = reconnected();
            assert_eq!(ranges(&cursor.advance(&fetched("", 9), compacts, at(0)).unwrap()), []);
            let later = cursor.advance(&fetched("", 9), compacts, at(60));
            assert_eq!(later.ok().map(|_| cursor.end().0), end);
        }
    }

    #[test]
    fn an_empty_copy_notices_a_recreated_topic_by_its_log_start() {
        let (cursor, new_topic) = (reconnected(), fetched("2:c=1", 3));
        assert_eq!(
            cursor.check_not_recreated(Offset(1), &new_topic),
            Ok(()),
            "its last batch decides"
        );
        assert!(matches!(cursor.check_not_recreated(Offset(2), &new_topic), Err(Stop::Fail(_))));
        let same_topic = Fetched { log_start: Offset(2), ..new_topic };
        assert_eq!(cursor.check_not_recreated(Offset(2), &same_topic), Ok(()));
    }
}
