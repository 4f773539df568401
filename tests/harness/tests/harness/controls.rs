//! Tests each control with an ordinary client that is unaware of it.
//!
//! Runs the cases shared by all languages' helpers through the Rust API, and tests the controls for several
//! brokers. No test sleeps.

mod cases;
mod documented;
mod secured;
mod settled;

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::consumer_group_heartbeat_request as heard;
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, Topology};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, StreamsGroupHeartbeatRequest};
use ottla_client::member::{Member, MemberSettings, MemberStatus};
use ottla_client::producer::{
    ProduceError, Producer, ProducerSettings, Target, TransactionSettings,
};
use ottla_client::{Client, ClientOptions, text};
use ottla_harness::{ErrorCode, Fault, Health, Settled, TestCluster, on};
use ottla_protocol::model::{Timestamp, Uuid};
use ottla_protocol::records::NewRecord;
use serde_json::Value;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[test]
fn the_first_example_of_the_docs_is_the_one_that_runs() {
    let page = include_str!("../../../../docs/testing.md");
    let example = page.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next());
    assert!(include_str!("controls/documented.rs").ends_with(example.unwrap()));
}

async fn client(cluster: &TestCluster, id: &str) -> Arc<Client> {
    let mut options = ClientOptions::to(cluster.bootstrap().split(','));
    id.clone_into(&mut options.client_id);
    Client::connect(options).await.unwrap()
}

async fn produce(cluster: &TestCluster, value: &str) -> Result<(), ErrorCode> {
    let client = client(cluster, "shop").await;
    let mut producer = Producer::open(client, ProducerSettings::default()).await.unwrap();
    producer.add_topic("orders", 1);
    let record = NewRecord { value: Some(value.as_bytes()), ..NewRecord::at(Timestamp(now())) };
    producer.push("orders", Target::Any, record).await.unwrap();
    match producer.finish().await.1 {
        Ok(()) => Ok(()),
        Err(ProduceError::Rejected { code, .. }) => Err(code),
        Err(other) => panic!("{other}"),
    }
}

fn now() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    i64::try_from(now.as_millis()).unwrap()
}

#[tokio::test]
async fn the_first_example_of_the_docs_works_with_three_brokers() {
    let cluster = TestCluster::builder().brokers(3).topic("orders", 3).start().await.unwrap();
    cluster.produce("orders", 0, &[(b"alice", b"3 apples")]).await.unwrap();
    cluster.later(8 * DAY, "orders").await.unwrap();
    assert!(cluster.records("orders").await.unwrap().is_empty());
}

/// Such a test has not exercised the failure that it claims to test.
#[tokio::test]
#[should_panic(expected = "never hit: Produce, topic orders: silence")]
async fn a_test_fails_whose_fault_was_never_hit() {
    let cluster = TestCluster::start().await.unwrap();
    let unwanted = cluster.fault(on("Fetch").silence());
    assert_eq!(unwanted.hits(), 0);
    unwanted.remove();
    let _fault = cluster.fault(on("Produce").topic("orders").silence());
}

/// Holding a request lets another client act while that request is in flight.
#[tokio::test]
async fn a_request_is_held_until_it_is_released() {
    let cluster = TestCluster::builder().topic("orders", 1).start().await.unwrap();
    let fault = cluster.fault(on("Produce").hold());
    let meanwhile = async {
        fault.wait(1).await;
        produce(&cluster, "first").await.unwrap();
        fault.release();
    };
    let (held, ()) = tokio::join!(produce(&cluster, "held"), meanwhile);
    held.unwrap();
    let values: Vec<_> = cluster.records("orders").await.unwrap().into_iter().collect();
    let values: Vec<_> = values.into_iter().map(|record| record.value.unwrap()).collect();
    assert_eq!(values, [b"first".to_vec(), b"held".to_vec()]);
    let seen = cluster.seen(&on("Produce").topic("orders"));
    assert_eq!(seen.iter().map(|request| request.acks).collect::<Vec<_>>(), [Some(-1); 2]);
}

async fn member(cluster: &TestCluster, id: &str, group: &str, session: u64) -> Member {
    let settings = MemberSettings {
        group: group.to_owned(),
        topics: vec!["orders".to_owned()],
        instance: None,
        session_timeout: Duration::from_secs(session),
        rebalance_timeout: Duration::from_secs(30),
    };
    Member::new(client(cluster, id).await, settings)
}

#[tokio::test]
async fn a_group_settles_rebalances_and_expires_a_silent_member() {
    let cluster = TestCluster::builder().topic("orders", 2).start().await.unwrap();
    // Starts recording requests, which captures the session timeouts.
    assert!(cluster.seen(&on("JoinGroup")).is_empty());
    let mut member = member(&cluster, "a", "shop", 30).await;
    assert_eq!(member.join().await.unwrap().len(), 2);
    let group = || Settled { group: "shop".to_owned(), ..Settled::default() };
    settled::fetch(&cluster, "a", &[0, 1]).await;
    cluster.settled(&Settled { members: Some(1), ..group() }).await.unwrap();
    assert_eq!(member.heartbeat().await.unwrap(), MemberStatus::Stable);
    cluster.rebalance("shop").await.unwrap();
    assert_eq!(member.heartbeat().await.unwrap(), MemberStatus::Rejoin);
    member.join().await.unwrap();
    settled::fetch(&cluster, "a", &[0, 1]).await;
    cluster.settled(&Settled { members: Some(1), lag: Some(0), ..group() }).await.unwrap();
    let short = cluster.later_for_client(Duration::from_secs(29), "a").await.unwrap_err();
    assert!(short.to_string().contains("30s"), "{short}");
    cluster.later_for_client(Duration::from_secs(31), "a").await.unwrap();
    assert_eq!(member.heartbeat().await.unwrap(), MemberStatus::Rejoin);
}

/// The epoch of a consumer or streams group member, and its partitions of `orders`.
type MemberState = (i32, Vec<i32>);

/// Whether the error comes from a coordinator that is still starting.
fn is_loading(code: i16) -> bool {
    let code = ErrorCode::from_code(code);
    code == ErrorCode::NotCoordinator || code == ErrorCode::CoordinatorLoadInProgress
}

async fn consumer_heartbeat(
    client: &Client,
    (epoch, owned): MemberState,
    topic: &Cell<Uuid>,
) -> MemberState {
    let build = |_| {
        let own = heard::TopicPartitions::default().with_topic_id(topic.get());
        let own = if owned.is_empty() { vec![] } else { vec![own.with_partitions(owned.clone())] };
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("shop").into())
            .with_member_id(text("a"))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_names(Some(vec![text("orders").into()]))
            .with_topic_partitions(Some(own))
    };
    let response = client.send_to::<ConsumerGroupHeartbeatRequest>(1, build).await.unwrap();
    if is_loading(response.error_code) {
        return (epoch, owned);
    }
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    let Some(assignment) = response.assignment else { return (response.member_epoch, owned) };
    let assigned = assignment.topic_partitions.into_iter().next();
    let assigned = assigned.map(|entry| (topic.set(entry.topic_id), entry.partitions).1);
    (response.member_epoch, assigned.unwrap_or_default())
}

async fn streams_heartbeat(client: &Client, (epoch, owned): MemberState) -> MemberState {
    let tasks = |partitions: &[i32]| {
        let tasks =
            TaskIds::default().with_subtopology_id(text("0")).with_partitions(partitions.to_vec());
        if partitions.is_empty() { vec![] } else { vec![tasks] }
    };
    let part = Subtopology::default()
        .with_subtopology_id(text("0"))
        .with_source_topics(vec![text("orders").into()]);
    let topology = Topology::default().with_epoch(0).with_subtopologies(vec![part]);
    let build = |_| {
        StreamsGroupHeartbeatRequest::default()
            .with_group_id(text("shop").into())
            .with_member_id(text("a"))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(30_000)
            .with_topology((epoch == 0).then(|| topology.clone()))
            .with_active_tasks(Some(tasks(&owned)))
            .with_standby_tasks(Some(vec![]))
            .with_warmup_tasks(Some(vec![]))
            .with_process_id(Some(text("a")))
            .with_client_tags(Some(vec![]))
    };
    let response = client.send_to::<StreamsGroupHeartbeatRequest>(1, build).await.unwrap();
    if is_loading(response.error_code) {
        return (epoch, owned);
    }
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    let Some(assigned) = response.active_tasks else { return (response.member_epoch, owned) };
    (response.member_epoch, assigned.into_iter().flat_map(|tasks| tasks.partitions).collect())
}

/// Sends heartbeats until the member has `count` partitions. The member releases revoked partitions.
async fn await_partitions(
    count: usize,
    state: &mut MemberState,
    heartbeat: impl AsyncFn(MemberState) -> MemberState,
) {
    let heartbeats = async {
        while state.1.len() != count {
            *state = heartbeat(state.clone()).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), heartbeats).await;
    waited.unwrap_or_else(|_| panic!("the member never got {count} partitions: {state:?}"));
}

/// If one of a client's sessions would not expire yet, the client stays in all its groups.
#[tokio::test]
async fn a_client_loses_all_of_its_sessions_or_none() {
    let cluster = TestCluster::builder().topic("orders", 2).start().await.unwrap();
    // Starts recording requests, which captures the session timeouts.
    assert!(cluster.seen(&on("JoinGroup")).is_empty());
    let mut members = Vec::new();
    for (group, session) in [("first", 20), ("then", 30)] {
        let mut member = member(&cluster, "a", group, session).await;
        member.join().await.unwrap();
        members.push(member);
    }
    // This group sorts between the other two. Its 45 s session timeout comes from the group config, not from
    // the member.
    let (one, topic) = (client(&cluster, "a").await, Cell::new(Uuid::nil()));
    let mut state = (0, vec![]);
    await_partitions(2, &mut state, &async |state| consumer_heartbeat(&one, state, &topic).await)
        .await;
    for seconds in [40, 25] {
        let short = cluster.later_for_client(Duration::from_secs(seconds), "a").await.unwrap_err();
        assert!(short.to_string().contains("lasts 45s"), "{short}");
        for member in &mut members {
            assert_eq!(member.heartbeat().await.unwrap(), MemberStatus::Stable);
        }
    }
    cluster.later_for_client(Duration::from_secs(46), "a").await.unwrap();
    for member in &mut members {
        assert_eq!(member.heartbeat().await.unwrap(), MemberStatus::Rejoin);
    }
}

async fn check_rebalance_and_expiry(
    cluster: &TestCluster,
    heartbeat: impl AsyncFn(MemberState) -> MemberState,
) {
    // The first coordinator lookup starts the coordinators.
    let admin = client(cluster, "asks").await;
    assert!(ottla_client::groups::describe(&admin, "shop").await.is_err());
    let mut state = (0, vec![]);
    await_partitions(2, &mut state, &heartbeat).await;
    cluster.rebalance("shop").await.unwrap();
    await_partitions(1, &mut state, &heartbeat).await;
    await_partitions(2, &mut state, &heartbeat).await;
    let short = cluster.later_for_client(Duration::from_secs(30), "a").await.unwrap_err();
    assert!(short.to_string().contains("lasts 45s"), "{short}");
    cluster.later_for_client(Duration::from_secs(46), "a").await.unwrap();
    assert!(cluster.rebalance("shop").await.is_err(), "the group is empty");
}

#[tokio::test]
async fn groups_of_every_protocol_rebalance_on_demand() {
    let builder = TestCluster::builder().topic("orders", 2);
    let builder = ["group.consumer.assignment.interval.ms", "group.streams.assignment.interval.ms"]
        .into_iter()
        .chain(["group.streams.initial.rebalance.delay.ms"])
        .fold(builder, |builder, key| builder.config(key, "0"));
    let mut cluster = builder.start().await.unwrap();
    let empty = cluster.save().await.unwrap();
    // Starts recording requests, which captures the topologies.
    assert!(cluster.seen(&on("StreamsGroupHeartbeat")).is_empty());
    let topic = Cell::new(Uuid::nil());
    let one = client(&cluster, "a").await;
    let consumer = async |state| consumer_heartbeat(&one, state, &topic).await;
    check_rebalance_and_expiry(&cluster, consumer).await;
    cluster.load(&empty).await.unwrap();
    let other = client(&cluster, "a").await;
    let streams = async |state| streams_heartbeat(&other, state).await;
    check_rebalance_and_expiry(&cluster, streams).await;
}

#[tokio::test]
async fn a_transaction_that_takes_too_long_is_fenced() {
    let cluster = TestCluster::builder().topic("orders", 1).start().await.unwrap();
    let timeout = Duration::from_secs(60);
    let transaction = Some(TransactionSettings { id: "copier".to_owned(), timeout });
    let settings = ProducerSettings { transaction, ..ProducerSettings::default() };
    let mut producer = Producer::open(client(&cluster, "a").await, settings).await.unwrap();
    producer.add_topic("orders", 1);
    let record = NewRecord { value: Some(b"a"), ..NewRecord::at(Timestamp(now())) };
    producer.push("orders", Target::Any, record).await.unwrap();
    producer.flush().await.unwrap();
    let opened = cluster.seen(&on("Produce").transaction("copier"));
    assert!(opened.len() <= 1);
    let mut open = false;
    while !open {
        // The producer sends in the background, so the transaction may not be open yet.
        open = cluster.later_for_transaction(2 * timeout, "copier").await.is_ok();
    }
    let fenced = producer.commit().await.unwrap_err();
    assert!(matches!(fenced, ProduceError::Fenced(_)), "{fenced}");
    assert!(cluster.later_for_transaction(2 * timeout, "copier").await.is_err());
}

#[tokio::test]
async fn a_full_disk_rejects_writes_until_it_is_healthy() {
    let cluster = TestCluster::builder().topic("orders", 1).start().await.unwrap();
    cluster.disk(1, Health::Full);
    assert!(cluster.produce("orders", 0, &[(b"k", b"v")]).await.is_err());
    cluster.disk(1, Health::Well);
    produce(&cluster, "a").await.unwrap();
    assert_eq!(cluster.records("orders").await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_slow_disk_delays_writes_and_a_failing_one_halts_its_broker() {
    let mut cluster = TestCluster::builder().topic("orders", 1).start().await.unwrap();
    cluster.disk(1, Health::Slow);
    let began = Instant::now();
    produce(&cluster, "a").await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(100), "{:?}", began.elapsed());
    cluster.disk(1, Health::Failing);
    assert!(cluster.produce("orders", 0, &[(b"k", b"lost")]).await.is_err());
    let reason = cluster.halted().await.unwrap();
    assert!(reason.contains("fail"), "{reason}");
    cluster.disk(1, Health::Well);
    cluster.start_node(1).await.unwrap();
    produce(&cluster, "b").await.unwrap();
    let values =
        cluster.records("orders").await.unwrap().into_iter().map(|record| record.value.unwrap());
    assert_eq!(values.collect::<Vec<_>>(), [b"a".to_vec(), b"b".to_vec()]);
}

#[tokio::test]
async fn later_a_compacted_topic_has_the_last_record_of_each_key() {
    let compacted = |topic: ottla_harness::TopicBuilder| topic.compacted();
    let builder = TestCluster::builder().topic_with("prices", compacted);
    let cluster = builder.start().await.unwrap();
    for price in ["1", "2", "3"] {
        let records = [(&b"tea"[..], price.as_bytes()), (b"rice", price.as_bytes())];
        cluster.produce("prices", 0, &records).await.unwrap();
    }
    assert!(cluster.later(DAY, "pirces").await.is_err(), "there is no such topic");
    cluster.later(DAY, "prices").await.unwrap();
    assert_eq!(cluster.records("prices").await.unwrap().len(), 6, "the segment is still active");
    cluster.later(8 * DAY, "prices").await.unwrap();
    let left =
        cluster.records("prices").await.unwrap().into_iter().map(|record| record.value.unwrap());
    assert_eq!(left.collect::<Vec<_>>(), [b"3".to_vec(), b"3".to_vec()]);
}

#[tokio::test]
async fn leaders_move_on_demand_and_away_from_a_frozen_broker() {
    let three = |topic: ottla_harness::TopicBuilder| topic.replicas(3);
    let builder = TestCluster::builder().brokers(3).topic_with("orders", three);
    let mut cluster = builder.start().await.unwrap();
    for broker in [2, 3, 1] {
        cluster.lead("orders", 0, broker).await.unwrap();
        assert_eq!(cluster.leader("orders", 0).await.unwrap(), broker);
    }
    produce(&cluster, "a").await.unwrap();
    cluster.lead("orders", 0, 3).await.unwrap();
    cluster.freeze(3);
    produce(&cluster, "b").await.unwrap();
    cluster.start_node(3).await.unwrap();
    produce(&cluster, "c").await.unwrap();
    assert_eq!(cluster.records("orders").await.unwrap().len(), 3);
}

#[tokio::test]
async fn a_leader_moves_while_another_broker_is_down() {
    for fail in [TestCluster::kill, TestCluster::freeze] {
        let builder =
            TestCluster::builder().brokers(3).topic_with("orders", |topic| topic.replicas(3));
        let mut cluster = builder.start().await.unwrap();
        cluster.lead("orders", 0, 3).await.unwrap();
        fail(&mut cluster, 1);
        cluster.lead("orders", 0, 2).await.unwrap();
        assert_eq!(cluster.leader("orders", 0).await.unwrap(), 2);
    }
}
