//! Tests of the scheduler, with mock partitions that do nothing.

use ottla_object_store::{StoreError, StoreErrorKind};
use ottla_protocol::model::{Offset, TopicPartition};
use ottla_replication::partition::{
    NewerList, PartitionError, RemoteState, RemoteStateError, UploadRange, UploadSource,
};

use super::*;

struct MockPartition(TopicPartition);

impl LeaderPartition for MockPartition {
    fn name(&self) -> &TopicPartition {
        &self.0
    }

    fn topic_id(&self) -> Uuid {
        Uuid::nil()
    }

    fn is_leader(&self) -> bool {
        true
    }

    fn local_start(&self) -> Offset {
        Offset::ZERO
    }

    fn log_end(&self) -> Offset {
        Offset::ZERO
    }

    fn first_batch(&self, _: Offset, _: Offset) -> Result<ottla_storage::LogRead, PartitionError> {
        Err(PartitionError::Deleted(self.0.clone()))
    }

    fn newer_list(&self) -> Option<NewerList> {
        None
    }

    fn missing_own_uploads(&self) -> Option<Offset> {
        None
    }

    fn set_newer_list(&self, _: Option<NewerList>) {}

    fn roll_for_upload(
        &self,
        _: Option<std::time::Duration>,
        _: ottla_protocol::model::Now,
    ) -> Result<(), PartitionError> {
        Ok(())
    }

    fn source(&self) -> Result<UploadSource, PartitionError> {
        Err(PartitionError::Deleted(self.0.clone()))
    }

    fn range(&self, _: Offset, _: Offset) -> Result<UploadRange, PartitionError> {
        Err(PartitionError::Deleted(self.0.clone()))
    }

    fn commit_state_locally(&self, _: &RemoteState) -> Option<Result<(), RemoteStateError>> {
        None
    }

    fn commit_state(
        &self,
        _: RemoteState,
    ) -> futures_util::future::BoxFuture<'_, Result<(), RemoteStateError>> {
        Box::pin(async { Err(PartitionError::Deleted(self.0.clone()).into()) })
    }
}

const RULES: TieringPolicy = TieringPolicy {
    is_tiered: true,
    max_lag: None,
    upload: None,
    limits: ottla_tiering_model::retention::RetentionLimits { age: None, bytes: None },
};

fn at(seconds: u64) -> MonoTime {
    MonoTime::from_start(Duration::from_secs(seconds))
}

fn scheduler_with(partitions: i32) -> Scheduler {
    let mut scheduler = Scheduler::default();
    for partition in 0..partitions {
        put(&mut scheduler, partition);
    }
    scheduler
}

fn put(scheduler: &mut Scheduler, partition: i32) {
    let name = TopicPartition::new("t", partition);
    let key = PartitionKey { topic: Uuid::nil(), name: name.clone() };
    scheduler.register(key, Arc::new(MockPartition(name)), RULES);
}

/// Two slots for each kind of round.
const fn two_slots(_: RoundKind) -> usize {
    2
}

/// Starts the next round with a placeholder task.
async fn begin(
    scheduler: &mut Scheduler,
    now: MonoTime,
) -> Option<(i32, RoundKind, Id, PartitionWorker)> {
    let (key, kind, _, _, worker) = scheduler.next(now, two_slots)?;
    let mut tasks = JoinSet::new();
    let task = tasks.spawn(std::future::pending::<()>());
    let (id, partition) = (task.id(), key.name.partition.get());
    scheduler.on_started(key, kind, task, now, backoff_for);
    Some((partition, kind, id, worker))
}

/// Runs a check that finds work for a round of kind `next`.
async fn run_check(scheduler: &mut Scheduler, now: MonoTime, next: RoundKind) -> i32 {
    let (partition, kind, id, worker) = begin(scheduler, now).await.expect("a look");
    assert_eq!(kind, RoundKind::Check);
    scheduler.on_finished(id, worker, Ok(RoundOutcome::Next(next)), now, backoff_for);
    partition
}

fn store_unavailable() -> Result<RoundOutcome, TieringError> {
    Err(StoreError::new(StoreErrorKind::Unavailable, "no response", "wait").into())
}

const fn backoff_for(failures: u32) -> Duration {
    Duration::from_secs(10 * failures as u64)
}

#[tokio::test]
async fn partitions_run_round_robin_with_one_round_at_a_time() {
    let mut scheduler = scheduler_with(2);
    let (first, _, first_id, worker) = begin(&mut scheduler, at(0)).await.expect("a turn");
    put(&mut scheduler, first);
    let (second, _, second_id, other) = begin(&mut scheduler, at(0)).await.expect("a turn");
    assert_eq!((first, second), (0, 1));
    assert!(begin(&mut scheduler, at(0)).await.is_none());
    scheduler.on_finished(
        first_id,
        worker,
        Ok(RoundOutcome::Next(RoundKind::Upload)),
        at(0),
        backoff_for,
    );
    scheduler.on_finished(second_id, other, Ok(RoundOutcome::Idle), at(0), backoff_for);
    let (again, kind, id, worker) = begin(&mut scheduler, at(0)).await.expect("another round");
    assert_eq!((again, kind), (0, RoundKind::Upload));
    assert!(begin(&mut scheduler, at(0)).await.is_none(), "the other partition is idle");
    scheduler.retain(&HashSet::new(), |_| {});
    scheduler.on_finished(id, worker, Ok(RoundOutcome::Next(RoundKind::Check)), at(0), backoff_for);
    assert!(begin(&mut scheduler, at(0)).await.is_none(), "led elsewhere");
}

#[tokio::test]
async fn queued_uploads_do_not_delay_deletions() {
    let mut scheduler = scheduler_with(6);
    for _ in 0..6 {
        run_check(&mut scheduler, at(0), RoundKind::Upload).await;
    }
    for _ in 0..2 {
        let (_, kind, ..) = begin(&mut scheduler, at(0)).await.expect("a place");
        assert_eq!(kind, RoundKind::Upload);
    }
    assert!(begin(&mut scheduler, at(0)).await.is_none(), "four wait");
    put(&mut scheduler, 9);
    assert_eq!(run_check(&mut scheduler, at(0), RoundKind::Delete).await, 9);
    let (partition, kind, ..) =
        begin(&mut scheduler, at(0)).await.expect("a slot for another round kind");
    assert_eq!((partition, kind), (9, RoundKind::Delete));
}

/// Starts the next round that accesses the store. Checks before it find no work.
async fn next_store_round(
    scheduler: &mut Scheduler,
    now: MonoTime,
) -> Option<(Id, PartitionWorker)> {
    loop {
        let (_, kind, id, worker) = begin(scheduler, now).await?;
        if kind != RoundKind::Check {
            return Some((id, worker));
        }
        scheduler.on_finished(id, worker, Ok(RoundOutcome::Idle), now, backoff_for);
    }
}

#[tokio::test]
async fn partitions_probe_a_failing_store_one_at_a_time() {
    let mut scheduler = scheduler_with(6);
    for _ in 0..6 {
        run_check(&mut scheduler, at(0), RoundKind::Upload).await;
    }
    let (long, takes_long) = next_store_round(&mut scheduler, at(0)).await.expect("a turn");
    let (id, worker) = next_store_round(&mut scheduler, at(0)).await.expect("a turn");
    scheduler.on_finished(id, worker, store_unavailable(), at(0), backoff_for);
    assert!(next_store_round(&mut scheduler, at(9)).await.is_none());
    assert_eq!(scheduler.next_due(at(9), two_slots), Some(at(10)));
    let (id, worker) =
        next_store_round(&mut scheduler, at(10)).await.expect("runs during a slow upload");
    scheduler.on_finished(id, worker, store_unavailable(), at(11), backoff_for);
    assert!(next_store_round(&mut scheduler, at(30)).await.is_none(), "the backoff grows");
    scheduler.on_finished(long, takes_long, store_unavailable(), at(30), backoff_for);
    let (_slow, _work) =
        next_store_round(&mut scheduler, at(31)).await.expect("earlier rounds add no backoff");
    assert!(next_store_round(&mut scheduler, at(50)).await.is_none());
    let (id, worker) = next_store_round(&mut scheduler, at(51))
        .await
        .expect("the round does not wait for a response");
    scheduler.on_finished(
        id,
        worker,
        Ok(RoundOutcome::Next(RoundKind::Check)),
        at(52),
        backoff_for,
    );
    assert!(next_store_round(&mut scheduler, at(52)).await.is_some(), "concurrency is restored");
}

#[tokio::test]
async fn an_upload_is_cancelled_when_uploads_are_disabled() {
    let uploads = TieringPolicy {
        upload: Some(ottla_tiering_model::upload_policy::UploadPolicy {
            bytes_max: 1,
            lag: None,
            lag_bytes: None,
        }),
        ..RULES
    };
    let (mut scheduler, mut tasks) = (Scheduler::default(), JoinSet::new());
    let name = TopicPartition::new("t", 0);
    let key = PartitionKey { topic: Uuid::nil(), name: name.clone() };
    let led = Arc::new(MockPartition(name));
    scheduler.register(key.clone(), Arc::clone(&led) as Arc<dyn LeaderPartition>, uploads);
    run_check(&mut scheduler, at(0), RoundKind::Upload).await;
    let (_, kind, ..) = scheduler.next(at(0), two_slots).expect("a copy");
    scheduler.on_started(
        key.clone(),
        kind,
        tasks.spawn(std::future::pending::<()>()),
        at(0),
        backoff_for,
    );
    scheduler.register(key.clone(), Arc::clone(&led) as Arc<dyn LeaderPartition>, uploads);
    scheduler.register(key, led, RULES);
    let ended = tasks.join_next_with_id().await.expect("a task").unwrap_err();
    assert!(ended.is_cancelled());
    scheduler.on_aborted(ended.id(), at(1));
    let (_, kind, ..) = begin(&mut scheduler, at(1)).await.expect("the partition is retried");
    assert_eq!(kind, RoundKind::Check);
}

#[test]
fn backoff_doubles_up_to_a_limit() {
    let retry = RetryConfig {
        backoff: Duration::from_millis(500),
        backoff_max: Duration::from_secs(30),
        jitter: 0.2,
    };
    for random in [0, u64::MAX / 2, u64::MAX] {
        let millis =
            [1, 2, 3, 60].map(|failures| retry_backoff(&retry, failures, random).as_millis());
        for (found, expected) in millis.into_iter().zip([500, 1_000, 2_000, 30_000]) {
            assert!((expected * 8 / 10..=expected * 12 / 10).contains(&found), "{millis:?}");
        }
    }
}

#[tokio::test]
async fn a_failing_upload_is_reported_until_it_succeeds_or_its_partition_leaves() {
    use ottla_platform::clock::ManualClock;
    use ottla_platform::failures::{Subject, Task};

    let lost = || Err(TieringError::Vanished("a segment".to_owned()));
    let partition = Subject::Partition(TopicPartition::new("t", 0));
    type Failing = fn() -> Result<RoundOutcome, TieringError>;
    let cases: [(Failing, _); 2] = [(store_unavailable, Subject::Broker), (lost, partition)];
    for ((error, subject), leaves) in cases.iter().flat_map(|case| [(case, false), (case, true)]) {
        let (mut scheduler, clock) = (scheduler_with(1), Arc::new(ManualClock::default()));
        let failures = TaskFailures::new(&(Arc::clone(&clock) as Clock));
        let mut upload = async |seconds, result| {
            run_check(&mut scheduler, at(seconds), RoundKind::Upload).await;
            let (_, _, id, worker) = begin(&mut scheduler, at(seconds)).await.expect("an upload");
            scheduler.report(&failures, id, &worker, &result);
            scheduler.on_finished(id, worker, result, at(seconds), backoff_for);
            scheduler.forget_failures(&failures);
            clock.advance(Duration::from_secs(100));
            Vec::from_iter(failures.failing().into_iter().map(|(task, on, _)| (task, on)))
        };
        assert_eq!(upload(0, error()).await, []);
        assert_eq!(upload(100, error()).await, [(Task::RemoteUpload, subject.clone())]);
        if leaves {
            scheduler.retain(&HashSet::new(), |_| ());
            scheduler.forget_failures(&failures);
        } else {
            upload(200, Ok(RoundOutcome::Next(RoundKind::Check))).await;
        }
        assert_eq!(failures.failing(), []);
    }
}
