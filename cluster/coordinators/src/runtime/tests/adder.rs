//! Tests the runtime with a shard that adds numbers: elections, log failures, transactions and actions.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_metadata::replay::{ReplayError, ReplayLimits, replay};
use ottla_broker_metadata::topics::PartitionSlot as TopicSlot;
use ottla_config::{BrokerConfig, TopicConfig};
use ottla_coordinator::shard::{
    Effects, MemoryDemand, ReplayRecord, ShardRecord, TransactionResult,
};
use ottla_platform::metrics::TopicMetrics;
use ottla_protocol::model::{MonoTime, ProducerEpoch, ProducerId};
use ottla_protocol::records::{BatchHeader, Record};
use tokio::sync::mpsc;

use super::super::actions::ShardAction;
use super::super::driver::tests::{Fixture, now};
use super::*;

const TOPIC: &str = "__consumer_offsets";

/// Issues an action for each added number, and reissues it after a load until it is confirmed.
#[derive(Debug, Default)]
struct Adder {
    sum: i64,
    pending: BTreeMap<ProducerId, i64>,
    unconfirmed: BTreeSet<i64>,
    later: Option<(MonoTime, i64)>,
    waiting: Vec<ReplyToken>,
}

#[derive(Debug)]
enum Input {
    Add(ReplyToken, i64),
    AddPending(ReplyToken, ProducerId, i64),
    /// Replies at once, and adds the number at the given time.
    AddAt(ReplyToken, MonoTime, i64),
    /// Gets its reply when the shard is unloaded.
    Wait(ReplyToken),
    Confirmed(i64),
}

fn record(key: &'static str, number: i64) -> ShardRecord {
    let value = Some(Bytes::copy_from_slice(&number.to_be_bytes()));
    ShardRecord { key: Bytes::from_static(key.as_bytes()), value }
}

impl Adder {
    fn add(&mut self, number: i64, effects: &mut Effects<i64, i64>) {
        self.sum += number;
        self.unconfirmed.insert(number);
        effects.records.push(record("+", number));
        effects.actions.push(number);
    }
}

impl Shard for Adder {
    type Input = Input;
    type Reply = i64;
    type Action = i64;
    type DecodeError = Infallible;

    fn replay(&mut self, record: ReplayRecord<'_>) -> Result<(), Infallible> {
        let number = i64::from_be_bytes(record.value.expect("a number").try_into().expect("eight"));
        match (record.key, record.transaction) {
            (b"+", None) => {
                self.sum += number;
                self.unconfirmed.insert(number);
            }
            (b"+", Some(producer)) => *self.pending.entry(producer.id).or_default() += number,
            _ => assert!(self.unconfirmed.remove(&number)),
        }
        Ok(())
    }

    fn replay_marker(&mut self, marker: TransactionMarker) {
        let pending = self.pending.remove(&marker.producer.id).unwrap_or_default();
        if marker.result == TransactionResult::Commit {
            self.sum += pending;
        }
    }

    fn finish_load(&mut self, _: Now) -> Effects<i64, i64> {
        Effects { actions: self.unconfirmed.iter().copied().collect(), ..Effects::default() }
    }

    fn step(&mut self, now: Now, input: Input) -> Effects<i64, i64> {
        let mut effects = self.tick(now);
        match input {
            Input::Add(token, number) => {
                self.add(number, &mut effects);
                effects.reply(token, self.sum);
            }
            Input::AddPending(token, producer, number) => {
                *self.pending.entry(producer).or_default() += number;
                effects.records.push(record("+", number));
                effects.reply(token, self.sum);
            }
            Input::AddAt(token, at, number) => {
                self.later = Some((at, number));
                effects.reply(token, self.sum);
            }
            Input::Wait(token) => self.waiting.push(token),
            Input::Confirmed(number) => {
                self.unconfirmed.remove(&number);
                effects.records.push(record("said", number));
            }
        }
        effects
    }

    fn tick(&mut self, now: Now) -> Effects<i64, i64> {
        let mut effects = Effects::default();
        if let Some((_, number)) = self.later.take_if(|(at, _)| *at <= now.mono) {
            self.add(number, &mut effects);
        }
        effects
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn memory_demand(&self, _: &Self::Input) -> MemoryDemand {
        MemoryDemand::None
    }

    fn deadline(&self) -> Option<MonoTime> {
        self.later.map(|(at, _)| at)
    }

    fn unload(self) -> Effects<i64, i64> {
        let replies = self.waiting.into_iter().map(|token| (token, -1)).collect();
        Effects { replies, ..Effects::default() }
    }
}

fn config() -> TopicConfig {
    let (values, broker) = (Default::default(), BrokerConfig::default());
    TopicConfig::resolve(&values, &broker).expect("the defaults")
}

/// A runtime over the fixture's partition, and the receiver of its actions.
struct AdderRuntime {
    runtime: Arc<Runtime<Adder>>,
    actions: mpsc::UnboundedReceiver<ShardAction<i64>>,
}

impl AdderRuntime {
    fn new(fixture: &Fixture) -> Self {
        let topics = Arc::new(Topics::default());
        let partitions = vec![TopicSlot::Local(Arc::clone(&fixture.partition))];
        let (id, config) = (fixture.partition.topic_id(), config());
        let metrics = TopicMetrics::default();
        topics.put(TopicEntry::new(TOPIC.into(), id, config, partitions, metrics));
        let (sender, actions) = mpsc::unbounded_channel();
        let runtime = Runtime::new(RuntimeParts {
            topic: TOPIC,
            partitions_default: NonZeroU32::MIN,
            new_shard: Box::new(Adder::default),
            action_sink: Arc::new(move |action| drop(sender.send(action))),
            commit_timeout: fixture.commit_timeout(),
            host: Host::default(),
            memory: ottla_platform::memory::Pool::unlimited(),
            topics,
        });
        Self { runtime, actions }
    }

    /// Submits a request, retrying while the shard loads.
    async fn request(&self, input: impl Fn(ReplyToken) -> Input) -> Result<i64, CoordinatorError> {
        loop {
            match self.runtime.submit("k", now(), &input) {
                Err(CoordinatorError::Loading) => tokio::task::yield_now().await,
                reply => return reply?.wait().await,
            }
        }
    }

    async fn add(&self, number: i64) -> Result<i64, CoordinatorError> {
        self.request(|token| Input::Add(token, number)).await
    }

    async fn add_pending(&self, producer: Producer, number: i64) -> Result<i64, CoordinatorError> {
        let input = |token| Input::AddPending(token, producer.id, number);
        self.runtime.submit_in_transaction("k", now(), (producer, None), input)?.wait().await
    }

    async fn end(&self, marker: TransactionMarker) -> Result<(), CoordinatorError> {
        self.runtime.end_transaction(0, now(), (marker, false))?.wait().await
    }

    /// Writes a marker whose epoch is above that of the transaction.
    async fn end_with_bump(&self, marker: TransactionMarker) -> Result<(), CoordinatorError> {
        self.runtime.end_transaction(0, now(), (marker, true))?.wait().await
    }

    async fn next_action(&mut self) -> i64 {
        self.actions.recv().await.expect("the runtime is running").action
    }
}

fn producer(epoch: i16) -> Producer {
    Producer { id: ProducerId(7), epoch: ProducerEpoch(epoch) }
}

fn marker(epoch: i16, coordinator_epoch: i32, result: TransactionResult) -> TransactionMarker {
    TransactionMarker { producer: producer(epoch), coordinator_epoch, result }
}

/// Every record of the log with its batch's header.
fn written(fixture: &Fixture) -> Vec<(BatchHeader, Vec<u8>)> {
    let limits = ReplayLimits { read_bytes: 1 << 20, expanded_bytes_max: 1 << 20 };
    let mut all = Vec::new();
    let visit = |header: &BatchHeader, record: &Record<'_>| {
        all.push((*header, record.key.unwrap_or_default().to_vec()));
        Ok::<(), ReplayError>(())
    };
    replay(&fixture.partition, limits, visit).expect("a valid log");
    all
}

#[tokio::test]
async fn a_new_leader_recovers_state_and_reissues_actions() {
    let fixture = Fixture::replicated();
    let group = fixture.lead().await;
    let mut adder = AdderRuntime::new(&fixture);
    assert_eq!((adder.add(1).await, adder.add(2).await), (Ok(1), Ok(3)));
    let (first, second) = (adder.actions.recv().await.expect("one"), adder.next_action().await);
    assert_eq!((first.action, second), (1, 2));
    adder.runtime.notify(first.load, now(), Input::Confirmed(1));
    assert_eq!(adder.add(4).await, Ok(7));
    assert_eq!(adder.next_action().await, 4);
    let waiting = adder.runtime.submit("k", now(), Input::Wait).expect("a shard");
    group.stop().await;
    assert_eq!(adder.add(0).await, Err(CoordinatorError::NotCoordinator));
    adder.runtime.sync_with_leadership();
    assert_eq!(
        waiting.wait::<CoordinatorError>().await,
        Ok(-1),
        "the shard responds before it is unloaded"
    );
    let _again = fixture.lead().await;
    adder.runtime.sync_with_leadership();
    assert_eq!(adder.next_action().await, 2, "completion was not reported");
    assert_eq!(adder.next_action().await, 4);
    adder.runtime.notify(first.load, now(), Input::Confirmed(2));
    assert_eq!(adder.add(8).await, Ok(15));
    assert_eq!(adder.next_action().await, 8);
    let unsaid = adder.runtime.inspect(|shard| shard.unconfirmed.len());
    assert_eq!(unsaid, [3], "a response to the previous shard is ignored");
}

#[tokio::test]
async fn a_log_that_failed_is_read_again() {
    for fixture in [Fixture::new(), Fixture::replicated()] {
        let _group = match fixture.partition.is_replicated() {
            true => Some(fixture.lead().await),
            false => None,
        };
        let mut adder = AdderRuntime::new(&fixture);
        assert_eq!(adder.add(1).await, Ok(1));
        fixture.fill_disk();
        assert_eq!(adder.add(2).await, Err(CoordinatorError::NotCoordinator));
        assert_eq!(adder.add(4).await, Ok(5), "the failed write is discarded");
        assert_eq!(
            [adder.next_action().await, adder.next_action().await, adder.next_action().await],
            [1, 1, 4]
        );
    }
}

#[tokio::test]
async fn a_result_does_not_reach_a_later_load_of_the_same_epoch() {
    for fixture in [Fixture::new(), Fixture::replicated()] {
        let _group = match fixture.partition.is_replicated() {
            true => Some(fixture.lead().await),
            false => None,
        };
        let mut adder = AdderRuntime::new(&fixture);
        assert_eq!(adder.add(1).await, Ok(1));
        let first = adder.actions.recv().await.expect("an action");
        fixture.fill_disk();
        assert_eq!(adder.add(2).await, Err(CoordinatorError::NotCoordinator));
        assert_eq!(adder.add(4).await, Ok(5));
        let reissued = adder.actions.recv().await.expect("an action");
        assert_eq!((reissued.action, reissued.epoch), (first.action, first.epoch));

        let is_unconfirmed = || adder.runtime.inspect(|shard| shard.unconfirmed.contains(&1));
        adder.runtime.notify(first.load, now(), Input::Confirmed(1));
        assert_eq!(is_unconfirmed(), [true], "the reissued action still runs");
        adder.runtime.notify(reissued.load, now(), Input::Confirmed(1));
        assert_eq!(is_unconfirmed(), [false]);
    }
}

#[tokio::test]
async fn no_action_is_dispatched_before_its_commit() {
    let fixture = Fixture::replicated();
    let group = fixture.lead().await;
    let mut adder = AdderRuntime::new(&fixture);
    assert_eq!(adder.add(1).await, Ok(1));
    assert_eq!(adder.next_action().await, 1);
    fixture.lose_majority(&group).await;
    let reply = adder.runtime.submit("k", now(), |token| Input::Add(token, 2)).expect("a shard");
    let response = tokio::spawn(reply.wait::<CoordinatorError>());
    tokio::task::yield_now().await;
    fixture.advance(Duration::from_secs(60));
    assert_eq!(response.await.expect("no panic"), Err(CoordinatorError::NotAvailable));
    assert_eq!(adder.actions.try_recv(), Err(mpsc::error::TryRecvError::Empty));
}

#[tokio::test]
async fn a_transaction_counts_once_its_marker_is_written() {
    use TransactionResult::{Abort, Commit};
    for fixture in [Fixture::new(), Fixture::replicated()] {
        let _group = match fixture.partition.is_replicated() {
            true => Some(fixture.lead().await),
            false => None,
        };
        let adder = AdderRuntime::new(&fixture);
        assert_eq!(adder.add(1).await, Ok(1));
        assert_eq!(adder.add_pending(producer(0), 10).await, Ok(1));
        assert_eq!(adder.end(marker(0, 5, Commit)).await, Ok(()));
        assert_eq!(adder.add_pending(producer(0), 100).await, Ok(11));
        assert_eq!(adder.end(marker(0, 5, Abort)).await, Ok(()));
        assert_eq!(adder.add_pending(producer(0), 1000).await, Ok(11));
        let again = AdderRuntime::new(&fixture);
        assert_eq!(again.add(2).await, Ok(13), "replay restores the sum");
        assert_eq!(again.end(marker(0, 6, Commit)).await, Ok(()));
        assert_eq!(again.add(4).await, Ok(1017));
    }
}

#[tokio::test]
async fn a_fenced_producer_is_rejected_without_unloading_the_shard() {
    use TransactionResult::{Abort, Commit};
    for fixture in [Fixture::new(), Fixture::replicated()] {
        let _group = match fixture.partition.is_replicated() {
            true => Some(fixture.lead().await),
            false => None,
        };
        let adder = AdderRuntime::new(&fixture);
        let waiting = adder.request(|token| Input::Add(token, 1)).await;
        assert_eq!(waiting, Ok(1));
        let waits = adder.runtime.submit("k", now(), Input::Wait).expect("a shard");
        // Fenced while the newer epoch's batch is still in flight.
        let later = |token| Input::AddPending(token, ProducerId(7), 10);
        let first = adder.runtime.submit_in_transaction("k", now(), (producer(3), None), later);
        assert_eq!(adder.add_pending(producer(2), 20).await, Err(CoordinatorError::ProducerFenced));
        assert_eq!(first.expect("a shard").wait::<CoordinatorError>().await, Ok(1));
        // Fenced after that batch is in the log.
        assert_eq!(adder.add_pending(producer(2), 20).await, Err(CoordinatorError::ProducerFenced));
        assert_eq!(adder.end(marker(2, 5, Abort)).await, Err(CoordinatorError::ProducerFenced));
        assert_eq!(adder.end(marker(3, 5, Commit)).await, Ok(()));
        assert_eq!(adder.end(marker(3, 4, Abort)).await, Err(CoordinatorError::CoordinatorFenced));
        assert_eq!(adder.add(2).await, Ok(13));
        let still = adder.runtime.inspect(|shard| shard.waiting.len());
        assert_eq!(still, [1], "the shard was not reloaded");
        drop(waits);
    }
}

#[tokio::test]
async fn a_marker_that_comes_late_ends_no_later_transaction() {
    use TransactionResult::{Abort, Commit};
    for fixture in [Fixture::new(), Fixture::replicated()] {
        let _group = match fixture.partition.is_replicated() {
            true => Some(fixture.lead().await),
            false => None,
        };
        let adder = AdderRuntime::new(&fixture);
        assert_eq!(adder.add(1).await, Ok(1));
        assert_eq!(adder.add_pending(producer(0), 10).await, Ok(1));
        assert_eq!(adder.end_with_bump(marker(1, 5, Commit)).await, Ok(()));
        // The next transaction has begun, and the marker comes again: before its offsets are in the log, and
        // after.
        let next = |token| Input::AddPending(token, ProducerId(7), 100);
        let begun = adder.runtime.submit_in_transaction("k", now(), (producer(1), None), next);
        assert_eq!(
            adder.end_with_bump(marker(1, 5, Abort)).await,
            Err(CoordinatorError::ProducerFenced)
        );
        assert_eq!(begun.expect("a shard").wait::<CoordinatorError>().await, Ok(11));
        assert_eq!(
            adder.end_with_bump(marker(1, 5, Abort)).await,
            Err(CoordinatorError::ProducerFenced)
        );
        assert_eq!(adder.end_with_bump(marker(2, 5, Commit)).await, Ok(()));
        assert_eq!(adder.add(0).await, Ok(111));
    }
}

#[tokio::test]
async fn an_invalidated_verification_opens_no_transaction() {
    let fixture = Fixture::new();
    let adder = AdderRuntime::new(&fixture);
    assert_eq!(adder.add(1).await, Ok(1));
    let write = |ticket: &VerificationTicket| {
        let input = |token| Input::AddPending(token, ProducerId(7), 10);
        adder.runtime.submit_in_transaction("k", now(), (producer(1), Some(ticket)), input)
    };
    let enquire = |id| adder.runtime.begin_verification("k", ProducerId(id)).expect("a shard");
    let (late, others) = (enquire(7), enquire(8));
    assert_eq!(adder.end_with_bump(marker(1, 5, TransactionResult::Abort)).await, Ok(()));
    assert_eq!(write(&late).err(), Some(CoordinatorError::TransactionEnded));
    assert!(write(&others).is_ok(), "the marker is for another producer");
    assert!(write(&enquire(7)).is_ok());
    let before = enquire(7);
    adder.runtime.unload_all();
    assert_eq!(adder.add(0).await, Ok(1), "another shard");
    assert_eq!(write(&before).err(), Some(CoordinatorError::TransactionEnded));
}

#[tokio::test]
async fn timer_records_are_not_part_of_a_transaction() {
    let fixture = Fixture::new();
    let adder = AdderRuntime::new(&fixture);
    let soon = now().mono.plus(Duration::from_secs(1));
    assert_eq!(adder.request(|token| Input::AddAt(token, soon, 1)).await, Ok(0));
    let later = Now { mono: soon, ..now() };
    let input = |token| Input::AddPending(token, ProducerId(7), 10);
    let reply = adder.runtime.submit_in_transaction("k", later, (producer(3), None), input);
    assert_eq!(reply.expect("a shard").wait::<CoordinatorError>().await, Ok(1));
    let all = written(&fixture);
    let (plain, pending) = (&all[0].0, &all[1].0);
    assert!(!plain.attributes.is_transactional() && !plain.has_producer_id());
    assert!(pending.attributes.is_transactional());
    assert_eq!((pending.producer_id, pending.producer_epoch), (producer(3).id, producer(3).epoch));
    assert_eq!((pending.base_sequence, all.len()), (-1, 2));
}

#[tokio::test]
async fn results_and_timers_that_precede_the_installation_of_a_shard_are_not_lost() {
    let fixture = Fixture::new();
    let mut adder = AdderRuntime::new(&fixture);
    let runtime = Arc::clone(&adder.runtime);
    assert_eq!((adder.add(1).await, adder.add(2).await), (Ok(1), Ok(3)));
    assert_eq!((adder.next_action().await, adder.next_action().await), (1, 2));
    let soon = now().mono.plus(Duration::from_secs(1));
    assert_eq!(adder.request(|token| Input::AddAt(token, soon, 4)).await, Ok(3));

    // The loading thread is preempted between activating the shard and installing it.
    let driver = runtime.ready(0).expect("a shard");
    let epoch = driver.epoch();
    let id = reserve(&runtime, &fixture);
    runtime.notify(id, now(), Input::Confirmed(1));
    runtime.notify(driver.load_id(), now(), Input::Confirmed(2));
    assert_eq!(runtime.deadlines.take_due(soon), [0]);
    runtime.install(id, &fixture.partition, epoch, Ok(driver), now);

    assert_eq!(runtime.inspect(|shard| shard.unconfirmed.clone()), [BTreeSet::from([2])]);
    assert_eq!(runtime.deadlines.take_due(soon), [0]);
}
