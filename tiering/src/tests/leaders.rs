//! Tests with leaders that crash or pause at every step of an upload or deletion.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::poll;
use ottla_object_store::memory::MemoryStore;
use ottla_platform::clock::{Clock, ManualClock, TimeSource};
use ottla_protocol::model::{Offset, Timestamp};
use ottla_tiering_model::upload_state::StepKind;

use super::partition::{MockLeader, MockLog};
use super::{HOUR, RULES, drive, step, test_context};
use crate::attempt::Attempt;
use crate::context::TieringContext;
use crate::leader_partition::LeaderPartition;
use crate::partition_view::PartitionView;
use crate::policy::TieringPolicy;
use crate::worker::PartitionWorker;

/// Runs rounds until no work is left, including delayed orphan cleanup.
async fn run_until_idle(
    context: &TieringContext,
    partition: &Arc<dyn LeaderPartition>,
    rules: &TieringPolicy,
    clock: &ManualClock,
) {
    let mut worker = PartitionWorker::default();
    for _ in 0..1_000 {
        match drive(clock, step(&mut worker, context, partition, rules), || false).await {
            Some(Ok(true)) => {}
            Some(Ok(false)) if !has_orphans(partition) => return,
            Some(Ok(false)) => clock.advance(Duration::from_secs(10 * 60)),
            Some(Err(error)) => panic!("failed with a healthy store: {error}"),
            None => unreachable!("no stall was injected"),
        }
    }
    panic!("the worker never becomes idle");
}

fn has_orphans(partition: &Arc<dyn LeaderPartition>) -> bool {
    let state = partition.source().expect("a log").remote_state;
    let upload_state = state.map(|state| {
        ottla_tiering_model::UploadState::decode(&state.upload_state).expect("a note")
    });
    upload_state.is_some_and(|upload_state| !upload_state.cleanups.is_empty())
}

/// Uploads all segments, and lets half of them expire.
async fn run_leader(
    context: &TieringContext,
    partition: &Arc<dyn LeaderPartition>,
    clock: &ManualClock,
) {
    let (mut worker, rules) = (PartitionWorker::default(), one_by_one());
    for _ in 0..2 {
        // An error from the store or the partition also ends this leader's run.
        while let Ok(true) = step(&mut worker, context, partition, &rules).await {}
        clock.advance(HOUR * 5 / 2);
    }
    while let Ok(true) = step(&mut worker, context, partition, &rules).await {}
}

/// Four closed segments, an hour apart, and an active one.
fn hourly_log(clock: &Arc<ManualClock>) -> (Arc<MemoryStore>, Arc<MockLog>) {
    let store = Arc::new(MemoryStore::new(Arc::clone(clock) as Clock, 1));
    let now = clock.now().wall;
    let times: Vec<Timestamp> = (0..5).map(|hours| now.plus(HOUR * hours)).collect();
    let log = MockLog::new(store.new_client(2), &times);
    (store, log)
}

/// The point at which a leader stops.
#[derive(Clone, Copy, Debug)]
enum StopPoint {
    /// At a step of its store client.
    Request(u64),
    /// At a commit of the remote state, before or after it takes effect.
    Commit(u32, bool),
}

/// Stops a leader and lets the next one finish. Returns whether the first leader reached `stop`.
async fn fail_over(stop: StopPoint, resumes: bool) -> bool {
    let clock = Arc::new(ManualClock::default());
    let (store, log) = hourly_log(&clock);
    let leader: Arc<MockLeader> = log.elect();
    match stop {
        StopPoint::Request(step) => store.pause_after(step),
        StopPoint::Commit(commit, is_after) => leader.halt_at(commit, is_after),
    }
    let (first, partition) =
        (test_context(&store, &clock, 3), Arc::clone(&leader) as Arc<dyn LeaderPartition>);
    let is_paused = || match stop {
        StopPoint::Request(step) => store.steps() > step,
        StopPoint::Commit(..) => leader.is_halted(),
    };
    let mut first_run = Box::pin(run_leader(&first, &partition, &clock));
    let stopped = drive(&clock, &mut first_run, is_paused).await.is_none();

    let another = Arc::new(store.new_client(4));
    let second = test_context(&another, &clock, 5);
    let next = log.elect() as Arc<dyn LeaderPartition>;
    let mut worker = PartitionWorker::default();
    while drive(&clock, step(&mut worker, &second, &next, &RULES), || false)
        .await
        .expect("an end")
        .expect("a round")
    {}
    if resumes && stopped {
        store.resume();
        let mut rest = pin!(first_run);
        for _ in 0..1_000 {
            if let Poll::Ready(()) = poll!(&mut rest) {
                break;
            }
            tokio::task::yield_now().await;
        }
    } else {
        drop(first_run);
    }
    run_until_idle(&second, &next, &RULES, &clock).await;
    let now = clock.now().wall;
    log.check_final_state(|range| now.millis_since(range.max_timestamp) > HOUR.as_millis() as i64);
    stopped
}

#[tokio::test]
async fn a_leader_may_crash_or_pause_at_any_request() {
    for resumes in [false, true] {
        let mut step = 0;
        while fail_over(StopPoint::Request(step), resumes).await {
            step += 1;
        }
        assert!(step > 100, "only {step} steps");
    }
}

#[tokio::test]
async fn a_leader_may_crash_at_any_commit() {
    for is_after in [false, true] {
        let mut commit = 1;
        while fail_over(StopPoint::Commit(commit, is_after), false).await {
            commit += 1;
        }
        assert!(commit > 8, "only {commit} commits");
    }
}

#[tokio::test]
async fn small_adjacent_segments_are_merged() {
    let clock = Arc::new(ManualClock::default());
    let (store, log) = hourly_log(&clock);
    let partition = log.elect() as Arc<dyn LeaderPartition>;
    run_until_idle(&test_context(&store, &clock, 3), &partition, &RULES, &clock).await;
    assert_eq!(log.upload_state().totals.segments, 1);
    assert_eq!((log.remote_state().start, log.remote_state().uploaded), (Offset::ZERO, Offset(40)));
    log.check_final_state(|_| false);
}

#[tokio::test]
async fn deleted_records_are_removed_from_the_store() {
    let clock = Arc::new(ManualClock::default());
    let (store, log) = hourly_log(&clock);
    let partition = log.elect() as Arc<dyn LeaderPartition>;
    let (context, rules) = (test_context(&store, &clock, 3), one_by_one());
    run_until_idle(&context, &partition, &rules, &clock).await;
    assert_eq!(log.upload_state().totals.segments, 4);
    log.delete_records(Offset(25));
    run_until_idle(&context, &partition, &rules, &clock).await;
    assert_eq!(log.upload_state().totals.segments, 2);
    log.check_final_state(|range| range.to <= Offset(25));
}

#[tokio::test]
async fn records_that_are_deleted_as_the_first_upload_begins_stay_deleted() {
    let clock = Arc::new(ManualClock::default());
    let (store, log) = hourly_log(&clock);
    let partition = log.elect() as Arc<dyn LeaderPartition>;
    let context = test_context(&store, &clock, 3);
    let mut current = PartitionView::load(&context, &partition).await.unwrap();
    let kind = StepKind::Upload { base: Offset(0), from: Offset(0), to: Offset(10) };
    log.delete_records(Offset(5));
    let mut attempt = Attempt::announce(&context, &mut current, kind).await.unwrap();
    attempt.finish(&context, &mut current).await.unwrap();
    let remote = log.remote_state();
    assert_eq!(remote.start..remote.uploaded, Offset(5)..Offset(10));
}

/// A policy that uploads each segment separately.
fn one_by_one() -> TieringPolicy {
    let upload = RULES
        .upload
        .map(|upload| ottla_tiering_model::upload_policy::UploadPolicy { bytes_max: 1, ..upload });
    TieringPolicy { upload, ..RULES }
}

#[tokio::test]
async fn disabling_tiered_storage_deletes_all_objects() {
    let clock = Arc::new(ManualClock::default());
    let (store, log) = hourly_log(&clock);
    let partition = log.elect() as Arc<dyn LeaderPartition>;
    let context = test_context(&store, &clock, 3);
    run_until_idle(&context, &partition, &one_by_one(), &clock).await;
    let off = TieringPolicy { is_tiered: false, upload: None, ..RULES };
    run_until_idle(&context, &partition, &off, &clock).await;
    assert_eq!(store.names(), Vec::<String>::new());
    assert_eq!(log.upload_state(), ottla_tiering_model::UploadState::default());
    assert_eq!(log.remote_state().start, Offset(40), "only local records remain");
}
