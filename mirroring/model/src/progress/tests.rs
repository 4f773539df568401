//! Tests of the ends of phases, and of the reported lag.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, Uuid};

use super::*;

use crate::cursor::{needs_new_copy, source_error};

/// One partition whose leader has ten records, observed every two seconds.
struct Topic {
    state: MirrorTopic,
    observed: [Observed; 1],
    synced: Option<[Option<i64>; 1]>,
    now: Now,
}

pub(crate) fn state(phase: Phase) -> MirrorTopic {
    Topic::new(phase).state
}

impl Topic {
    fn new(phase: Phase) -> Self {
        let state = MirrorTopic {
            mirror: "m".to_owned(),
            source_id: Uuid::nil(),
            phase,
            generation: 1,
            first_epoch: LeaderEpoch(9),
            complete_at: Timestamp(0),
            is_fenced: false,
            was_reversed: false,
            cutover_id: None,
            partitions: vec![MirrorPartition::default()],
        };
        let now = Now { wall: Timestamp(0), mono: MonoTime::default() };
        Self { state, observed: Default::default(), synced: None, now }
    }

    fn round(&mut self, source_end: Option<i64>, change: fn(&mut Report)) -> Phase {
        self.now =
            Now { wall: self.now.wall.plus(QUIET_TIME), mono: self.now.mono.plus(QUIET_TIME) };
        let mut report = Report {
            generation: Some(self.state.generation),
            high_watermark: 10,
            log_end: 10,
            is_stopped: true,
            is_checked: true,
            ..Report::default()
        };
        change(&mut report);
        let source = source_end.map(|end| (0, end)).ok_or(None);
        self.observed[0].update(&self.state, Some(report), source, self.now);
        let progress = TopicProgress {
            state: &self.state,
            partitions: &self.observed,
            source_partitions: Some(1),
            synced_limits: self.synced.as_ref().map(|limits| &limits[..]),
            tombstone_retention: None,
            stores_written_back: true,
        };
        self.state = progress.advance(self.now.mono).0;
        self.state.phase
    }

    fn status(&self) -> PartitionStatus {
        self.observed[0].status(&self.state, 0, &self.state.partitions[0], self.now)
    }
}

#[test]
fn a_promotion_needs_every_condition_and_reports_later_writes() {
    let mut topic = Topic::new(Phase::Promoting);
    assert_eq!(topic.round(Some(10), |_| {}), Phase::Promoting, "not quiet yet");
    assert_eq!(topic.round(None, |_| {}), Phase::Promoting);
    assert_eq!(topic.round(Some(10), |own| own.open_producers = vec![1]), Phase::Promoting);
    assert_eq!(topic.round(Some(10), |own| own.is_checked = false), Phase::Promoting);
    assert_eq!(topic.round(Some(10), |own| own.high_watermark = 9), Phase::Promoting);
    assert_eq!(topic.round(Some(10), |_| {}), Phase::Stopping);
    topic.synced = Some([Some(9)]);
    assert_eq!(topic.round(Some(10), |_| {}), Phase::Stopping, "group offsets were cut at 9");
    topic.synced = Some([Some(10)]);
    assert_eq!(topic.round(Some(10), |own| own.generation = Some(1)), Phase::Stopping);
    assert_eq!(topic.round(Some(10), |_| {}), Phase::Promoted);
    assert_eq!((topic.status().cutover, topic.status().problem), (Some(10), None));
    topic.round(Some(11), |_| {});
    assert_eq!(topic.status().problem, Some(late_writes(10)));
}

#[test]
fn a_write_after_the_leaders_stopped_restarts_the_promotion() {
    assert_eq!(Topic::new(Phase::Stopping).round(Some(11), |_| {}), Phase::Promoting);
}

#[test]
fn a_failover_needs_no_source_and_keeps_what_it_gave_up() {
    let mut topic = Topic::new(Phase::Mirroring);
    topic.round(Some(10), |_| {});
    topic.round(Some(15), |_| {});
    topic.round(None, |_| {});
    assert_eq!((topic.status().lag_records, topic.status().lag_seconds), (None, Some(4)));
    topic.state.phase = Phase::FailingOver;
    assert_eq!(topic.round(None, |own| own.open_producers = vec![7]), Phase::FailingOver);
    assert_eq!(
        topic.round(None, |own| (own.high_watermark, own.log_end) = (11, 11)),
        Phase::Promoted
    );
    let loss =
        FailoverLoss { source_end: Some(15), synced_at: Some(2_000), aborted_producers: vec![7] };
    assert_eq!(topic.status().failover, Some(loss));
}

#[test]
fn another_producer_on_the_source_shows_during_and_after_a_reversal() {
    let mut topic = Topic::new(Phase::Reversing);
    (topic.state.was_reversed, topic.state.partitions[0].cutover) = (true, Some(Offset(4)));
    topic.round(Some(12), |_| {});
    assert_eq!(topic.status().problem, None, "the report may be older than the offset");
    topic.round(Some(12), |_| {});
    assert_eq!(
        (topic.status().lag_records, &*topic.status().problem.unwrap().fix),
        (None, END_REVERSAL)
    );
    topic.state.phase = Phase::Promoted;
    topic.round(Some(12), |_| {});
    assert_eq!(topic.status().problem, Some(late_writes(10)));
}

#[test]
fn skipped_offsets_count_once_and_outlast_the_failback() {
    let mut topic = Topic::new(Phase::FailingBack);
    topic.round(Some(2), |own| own.skipping = Some(2..4));
    topic.round(Some(3), |own| own.skipping = Some(3..5));
    topic.round(Some(8), |own| own.skipping = Some(8..10));
    topic.round(Some(10), |own| own.skipping = Some(8..10));
    topic.synced = Some([Some(10)]);
    assert_eq!(topic.round(Some(10), |_| {}), Phase::Mirroring);
    assert_eq!(
        topic.status().not_written_back,
        Some(SkippedOffsets { first: 2, last: 9, count: 5 })
    );
}

#[test]
fn no_fix_deletes_the_only_copy_during_a_reversal() {
    for problem in [needs_new_copy("recreated"), source_error(ErrorCode::UnknownTopicId)] {
        assert_eq!(with_safe_fix(problem.clone(), Phase::Mirroring).fix, problem.fix);
        assert_eq!(with_safe_fix(problem, Phase::Reversing).fix, END_REVERSAL);
    }
    let other = source_error(ErrorCode::MessageTooLarge);
    assert_eq!(with_safe_fix(other.clone(), Phase::Reversing), other);
}

#[test]
fn group_offsets_are_not_copied_from_a_truncated_source() {
    let mut topic = Topic::new(Phase::Mirroring);
    for (source_end, limit) in [(12, Some(10)), (9, None)] {
        topic.round(Some(source_end), |_| {});
        assert_eq!(topic.observed[0].offset_limit(&topic.state, &topic.state.partitions[0]), limit);
    }
}

#[test]
fn a_failback_passes_a_source_that_is_ahead_only_if_this_log_is_unchanged() {
    let mut topic = Topic::new(Phase::FailingBack);
    topic.synced = Some([Some(10)]);
    assert_eq!(topic.round(Some(12), |_| {}), Phase::FailingBack);
    assert_eq!(topic.round(Some(12), |own| own.unchanged_at = Some(9)), Phase::FailingBack);
    assert_eq!(topic.round(Some(13), |own| own.unchanged_at = Some(10)), Phase::Mirroring);
}

#[test]
fn a_reversals_progress_outlasts_its_leader() {
    let mut topic = Topic::new(Phase::Reversing);
    topic.state.was_reversed = true;
    topic.round(Some(10), |own| own.written_back = Some(10));
    topic.round(Some(10), |_| {});
    assert_eq!(topic.state.partitions[0].written_back, Some(Offset(10)));
}
