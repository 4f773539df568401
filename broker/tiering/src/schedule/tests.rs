//! Whose turn it is, with partitions that do nothing.

use ottla_objects::{StoreError, Trouble};
use ottla_protocol::model::{Offset, TopicPartition};
use ottla_replication::partition::{
    PartitionError, RemoteMark, RemoteMarkError, RemoteRange, RemoteSource,
};

use super::*;

struct Nothing(TopicPartition);

impl Led for Nothing {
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

    fn roll_for_upload(
        &self,
        _: Option<std::time::Duration>,
        _: ottla_protocol::model::Now,
    ) -> Result<(), PartitionError> {
        Ok(())
    }

    fn source(&self) -> Result<RemoteSource, PartitionError> {
        Err(PartitionError::Deleted(self.0.clone()))
    }

    fn range(&self, _: Offset, _: Offset) -> Result<RemoteRange, PartitionError> {
        Err(PartitionError::Deleted(self.0.clone()))
    }

    fn set_mark_alone(&self, _: &RemoteMark) -> Option<Result<(), RemoteMarkError>> {
        None
    }

    fn set_mark(
        &self,
        _: RemoteMark,
    ) -> futures_util::future::BoxFuture<'_, Result<(), RemoteMarkError>> {
        Box::pin(async { Err(PartitionError::Deleted(self.0.clone()).into()) })
    }
}

const RULES: Rules = Rules {
    is_tiered: true,
    max_lag: None,
    copy: None,
    limits: ottla_remote::retention::Limits { age: None, bytes: None },
};

fn at(seconds: u64) -> MonoTime {
    MonoTime::from_start(Duration::from_secs(seconds))
}

fn yard(partitions: i32) -> Yard {
    let mut yard = Yard::default();
    for partition in 0..partitions {
        put(&mut yard, partition);
    }
    yard
}

fn put(yard: &mut Yard, partition: i32) {
    let name = TopicPartition::new("t", partition);
    let key = Key { topic: Uuid::nil(), name: name.clone() };
    yard.put(key, Arc::new(Nothing(name)), RULES);
}

/// Two places for each kind of turn.
const fn two(_: Turn) -> usize {
    2
}

/// Takes a turn, as a task of its own would.
async fn begin(yard: &mut Yard, now: MonoTime) -> Option<(i32, Turn, Id, Work)> {
    let (key, turn, _, _, work) = yard.next(now, two)?;
    let mut tasks = JoinSet::new();
    let task = tasks.spawn(std::future::pending::<()>());
    let (id, partition) = (task.id(), key.name.partition.get());
    yard.begun(key, turn, task, now, pause_for);
    Some((partition, turn, id, work))
}

/// Has a partition looked at, which finds something for such a turn.
async fn find(yard: &mut Yard, now: MonoTime, next: Turn) -> i32 {
    let (partition, turn, id, work) = begin(yard, now).await.expect("a look");
    assert_eq!(turn, Turn::Look);
    yard.ended(id, work, Ok(Round::Next(next)), now, pause_for);
    partition
}

fn away() -> Result<Round, Failure> {
    Err(StoreError::new(Trouble::Away, "nobody answers", "wait").into())
}

const fn pause_for(failures: u32) -> Duration {
    Duration::from_secs(10 * failures as u64)
}

#[tokio::test]
async fn partitions_take_turns_and_have_one_round_at_a_time() {
    let mut yard = yard(2);
    let (first, _, first_id, work) = begin(&mut yard, at(0)).await.expect("a turn");
    put(&mut yard, first);
    let (second, _, second_id, other) = begin(&mut yard, at(0)).await.expect("a turn");
    assert_eq!((first, second), (0, 1));
    assert!(begin(&mut yard, at(0)).await.is_none());
    yard.ended(first_id, work, Ok(Round::Next(Turn::Copy)), at(0), pause_for);
    yard.ended(second_id, other, Ok(Round::Idle), at(0), pause_for);
    let (again, turn, id, work) = begin(&mut yard, at(0)).await.expect("there is more");
    assert_eq!((again, turn), (0, Turn::Copy));
    assert!(begin(&mut yard, at(0)).await.is_none(), "the other one waits to be looked for");
    yard.retain(&HashSet::new(), |_| {});
    yard.ended(id, work, Ok(Round::Next(Turn::Look)), at(0), pause_for);
    assert!(begin(&mut yard, at(0)).await.is_none(), "led elsewhere");
}

#[tokio::test]
async fn copies_that_wait_keep_no_deletion_waiting() {
    let mut yard = yard(6);
    for _ in 0..6 {
        find(&mut yard, at(0), Turn::Copy).await;
    }
    for _ in 0..2 {
        let (_, turn, ..) = begin(&mut yard, at(0)).await.expect("a place");
        assert_eq!(turn, Turn::Copy);
    }
    assert!(begin(&mut yard, at(0)).await.is_none(), "four wait");
    put(&mut yard, 9);
    assert_eq!(find(&mut yard, at(0), Turn::Delete).await, 9);
    let (partition, turn, ..) = begin(&mut yard, at(0)).await.expect("a place of another kind");
    assert_eq!((partition, turn), (9, Turn::Delete));
}

/// The next turn that asks the store; all others find nothing.
async fn ask(yard: &mut Yard, now: MonoTime) -> Option<(Id, Work)> {
    loop {
        let (_, turn, id, work) = begin(yard, now).await?;
        if turn != Turn::Look {
            return Some((id, work));
        }
        yard.ended(id, work, Ok(Round::Idle), now, pause_for);
    }
}

#[tokio::test]
async fn one_partition_after_the_other_finds_out_whether_the_store_is_back() {
    let mut yard = yard(6);
    for _ in 0..6 {
        find(&mut yard, at(0), Turn::Copy).await;
    }
    let (long, takes_long) = ask(&mut yard, at(0)).await.expect("a turn");
    let (id, work) = ask(&mut yard, at(0)).await.expect("a turn");
    yard.ended(id, work, away(), at(0), pause_for);
    assert!(ask(&mut yard, at(9)).await.is_none());
    assert_eq!(yard.due(at(9), two), Some(at(10)));
    let (id, work) = ask(&mut yard, at(10)).await.expect("beside a copy that takes long");
    yard.ended(id, work, away(), at(11), pause_for);
    assert!(ask(&mut yard, at(30)).await.is_none(), "the pause grows");
    yard.ended(long, takes_long, away(), at(30), pause_for);
    let (_slow, _work) = ask(&mut yard, at(31)).await.expect("what was under way is no news");
    assert!(ask(&mut yard, at(50)).await.is_none());
    let (id, work) = ask(&mut yard, at(51)).await.expect("nobody waits for an answer");
    yard.ended(id, work, Ok(Round::Next(Turn::Look)), at(52), pause_for);
    assert!(ask(&mut yard, at(52)).await.is_some(), "all at once again");
}

#[tokio::test]
async fn a_copy_ends_when_nobody_wants_it_any_more() {
    let copies = Rules {
        copy: Some(ottla_remote::plan::CopyRules { bytes_max: 1, lag: None, lag_bytes: None }),
        ..RULES
    };
    let (mut yard, mut tasks) = (Yard::default(), JoinSet::new());
    let name = TopicPartition::new("t", 0);
    let key = Key { topic: Uuid::nil(), name: name.clone() };
    let led = Arc::new(Nothing(name));
    yard.put(key.clone(), Arc::clone(&led) as Arc<dyn Led>, copies);
    find(&mut yard, at(0), Turn::Copy).await;
    let (_, turn, ..) = yard.next(at(0), two).expect("a copy");
    yard.begun(key.clone(), turn, tasks.spawn(std::future::pending::<()>()), at(0), pause_for);
    yard.put(key.clone(), Arc::clone(&led) as Arc<dyn Led>, copies);
    yard.put(key, led, RULES);
    let ended = tasks.join_next_with_id().await.expect("a task").unwrap_err();
    assert!(ended.is_cancelled());
    yard.lost(ended.id(), at(1));
    let (_, turn, ..) = begin(&mut yard, at(1)).await.expect("it is looked at again");
    assert_eq!(turn, Turn::Look);
}

#[test]
fn pauses_double_up_to_a_limit() {
    let retry = RetryConfig {
        backoff: Duration::from_millis(500),
        backoff_max: Duration::from_secs(30),
        jitter: 0.2,
    };
    for random in [0, u64::MAX / 2, u64::MAX] {
        let millis = [1, 2, 3, 60].map(|failures| pause(&retry, failures, random).as_millis());
        for (found, expected) in millis.into_iter().zip([500, 1_000, 2_000, 30_000]) {
            assert!((expected * 8 / 10..=expected * 12 / 10).contains(&found), "{millis:?}");
        }
    }
}
