//! Tests when `settled` returns, warns or fails for each kind of group.
//!
//! The members fetch only when the test makes them. Real client libraries are covered in `tests/packages`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiVersionsRequest, ConsumerGroupHeartbeatRequest, FetchRequest};
use ottla_client::fetcher::FetchPosition;
use ottla_client::member::{Member, MemberSettings};
use ottla_client::producer::{Producer, ProducerSettings, Target, TransactionSettings};
use ottla_client::{Client, text};
use ottla_harness::{Settled, TestCluster, on};
use ottla_protocol::model::{Timestamp, Uuid};
use ottla_protocol::records::NewRecord;

use super::{await_partitions, client, consumer_heartbeat, member, now, streams_heartbeat};

/// Fetches partitions of `orders` once, on a new connection.
pub(super) async fn fetch(cluster: &TestCluster, id: &str, partitions: &[i32]) {
    fetch_with(&*client(cluster, id).await, partitions).await;
}

pub(super) async fn fetch_with(client: &Client, partitions: &[i32]) {
    let topic_id = client.metadata(Some(&["orders"])).await.unwrap().topics[0].id;
    let build = |version| {
        let partitions =
            partitions.iter().map(|index| FetchPartition::default().with_partition(*index));
        let topic = FetchTopic::default().with_partitions(partitions.collect());
        let topic = if version >= 13 {
            topic.with_topic_id(topic_id)
        } else {
            topic.with_topic(text("orders").into())
        };
        FetchRequest::default().with_topics(vec![topic])
    };
    client.send_to::<FetchRequest>(1, build).await.unwrap();
}

async fn start() -> TestCluster {
    let builder = TestCluster::builder().topic("orders", 2);
    let builder = ["group.consumer.assignment.interval.ms", "group.streams.assignment.interval.ms"]
        .into_iter()
        .chain(["group.streams.initial.rebalance.delay.ms"])
        .fold(builder, |builder, key| builder.config(key, "0"));
    let cluster = builder.start().await.unwrap();
    // Starts recording requests.
    assert!(cluster.seen(&on("Fetch")).is_empty());
    cluster
}

/// The warning or the error of a single check of group `shop`; empty if it is settled.
async fn unsettled_reason(cluster: &TestCluster, lag: Option<i64>) -> String {
    let wanted = Settled { group: "shop".to_owned(), members: None, lag };
    match cluster.settled_within(&wanted, Duration::ZERO).await {
        Ok(warning) => warning.unwrap_or_default(),
        Err(error) => error.to_string(),
    }
}

async fn assert_unsettled(cluster: &TestCluster, lag: Option<i64>, part: &str) {
    let reason = unsettled_reason(cluster, lag).await;
    assert!(reason.contains(part), "{part:?} is not in {reason:?}");
}

/// For a group whose only member, `a`, has just been assigned both partitions.
async fn settles_with_the_last_fetch(cluster: &TestCluster) {
    assert_unsettled(cluster, None, "client a has not fetched orders-0").await;
    fetch(cluster, "a", &[0]).await;
    fetch(cluster, "other", &[1]).await;
    assert_unsettled(cluster, None, "client a has not fetched orders-1").await;
    fetch(cluster, "a", &[1]).await;
    assert_eq!(unsettled_reason(cluster, None).await, "");
}

#[tokio::test]
async fn a_classic_member_has_to_fetch_after_each_rebalance() {
    let cluster = start().await;
    let mut member = member(&cluster, "a", "shop", 30).await;
    member.join().await.unwrap();
    settles_with_the_last_fetch(&cluster).await;
    cluster.rebalance("shop").await.unwrap();
    member.join().await.unwrap();
    settles_with_the_last_fetch(&cluster).await;
}

#[tokio::test]
async fn members_of_consumer_and_streams_groups_have_to_fetch_after_their_assignment() {
    for is_streams in [false, true] {
        let cluster = start().await;
        let (one, topic) = (client(&cluster, "a").await, Cell::new(Uuid::nil()));
        assert_unsettled(&cluster, None, "it does not exist").await;
        // Simulates a fetch by the partitions' previous owner, which had the same client id.
        fetch(&cluster, "a", &[0, 1]).await;
        let heartbeat = async |state| {
            if is_streams {
                streams_heartbeat(&one, state).await
            } else {
                consumer_heartbeat(&one, state, &topic).await
            }
        };
        await_partitions(2, &mut (0, vec![]), heartbeat).await;
        settles_with_the_last_fetch(&cluster).await;
    }
}

#[tokio::test]
async fn a_fetch_by_another_group_with_the_same_client_id_is_not_enough() {
    let cluster = start().await;
    for group in ["audit", "shop"] {
        member(&cluster, "a", group, 30).await.join().await.unwrap();
    }
    fetch(&cluster, "a", &[0, 1]).await;
    assert_unsettled(&cluster, None, "here or in audit, has not fetched orders-0").await;
    fetch(&cluster, "a", &[0, 1]).await;
    assert_eq!(unsettled_reason(&cluster, None).await, "");
}

#[tokio::test]
async fn a_group_without_partitions_gets_a_warning() {
    let cluster = TestCluster::builder().config("auto.create.topics.enable", "false");
    let cluster = cluster.start().await.unwrap();
    let one = client(&cluster, "a").await;
    assert_unsettled(&cluster, None, "it does not exist").await;
    consumer_heartbeat(&one, (0, vec![]), &Cell::new(Uuid::nil())).await;
    assert_unsettled(&cluster, Some(0), "no member has a partition").await;
}

#[tokio::test]
async fn markers_and_aborted_records_do_not_count_as_lag() {
    let cluster = start().await;
    let mut member = member(&cluster, "a", "shop", 30).await;
    member.join().await.unwrap();
    fetch(&cluster, "a", &[0, 1]).await;
    let timeout = Duration::from_secs(60);
    let transaction = Some(TransactionSettings { id: "copier".to_owned(), timeout });
    let settings = ProducerSettings { transaction, ..ProducerSettings::default() };
    let mut producer = Producer::open(client(&cluster, "p").await, settings).await.unwrap();
    producer.add_topic("orders", 2);
    let record = || NewRecord { value: Some(b"a"), ..NewRecord::at(Timestamp(now())) };
    producer.push("orders", Target::Partition(0), record()).await.unwrap();
    producer.commit().await.unwrap();
    assert_unsettled(&cluster, Some(0), "orders-0 is committed up to 0 of").await;
    assert_eq!(unsettled_reason(&cluster, Some(1)).await, "");

    member
        .commit(&BTreeMap::from([(("orders".to_owned(), 0), FetchPosition::at(1))]))
        .await
        .unwrap();
    assert_eq!(unsettled_reason(&cluster, Some(0)).await, "");
    producer.push("orders", Target::Partition(0), record()).await.unwrap();
    producer.flush().await.unwrap();
    while cluster.records("orders").await.unwrap().len() < 2 {
        tokio::task::yield_now().await;
    }
    assert_unsettled(&cluster, Some(0), "orders-0 is committed up to 1 of 3").await;
    cluster.later_for_transaction(2 * timeout, "copier").await.unwrap();
    let read_to_end = Settled { group: "shop".to_owned(), members: None, lag: Some(0) };
    cluster.settled(&read_to_end).await.unwrap();
}

#[tokio::test]
async fn a_topic_that_is_created_after_the_assignment_counts() {
    // Like librdkafka, the second member names the missing topic only in a Metadata request.
    for topics in [&["orders", "retry"][..], &["orders"]] {
        let cluster = start().await;
        let one = client(&cluster, "a").await;
        one.metadata(Some(&["orders", "retry"])).await.unwrap();
        let settings = MemberSettings {
            group: "shop".to_owned(),
            topics: topics.iter().map(ToString::to_string).collect(),
            instance: None,
            session_timeout: Duration::from_secs(30),
            rebalance_timeout: Duration::from_secs(30),
        };
        Member::new(one, settings).join().await.unwrap();
        settles_with_the_last_fetch(&cluster).await;
        client(&cluster, "p").await.topic_for_produce("retry").await.unwrap();
        cluster.produce("retry", 0, &[(b"k", b"v")]).await.unwrap();
        assert_unsettled(&cluster, None, "no member has retry-0").await;
        let reason = if topics.len() == 2 { "not settled: retry-0" } else { "may miss records" };
        assert_unsettled(&cluster, Some(0), reason).await;
    }
}

#[tokio::test]
async fn an_empty_group_settles_if_it_has_committed_every_record() {
    let cluster = start().await;
    cluster.produce("orders", 0, &[(b"k", b"v")]).await.unwrap();
    let mut member = member(&cluster, "a", "shop", 30).await;
    member.join().await.unwrap();
    let offsets = BTreeMap::from([(("orders".to_owned(), 0), FetchPosition::at(1))]);
    member.commit(&offsets).await.unwrap();
    member.leave().await.unwrap();
    let done = Settled { group: "shop".to_owned(), members: Some(0), lag: Some(0) };
    assert_eq!(cluster.settled_within(&done, Duration::ZERO).await.unwrap(), None);
    cluster.produce("orders", 1, &[(b"k", b"v")]).await.unwrap();
    let error = cluster.settled_within(&done, Duration::ZERO).await.unwrap_err().to_string();
    assert!(error.contains("orders-1 is committed up to 0 of 1"), "{error}");
}

/// A settled classic member of `orders` that first asked for these topics. Then `retry` gets a record.
async fn member_before_a_new_topic(
    software: &str,
    asked: Option<&[&str]>,
) -> (TestCluster, Member) {
    let cluster = start().await;
    let one = client(&cluster, "a").await;
    let hello = ApiVersionsRequest::default().with_client_software_name(text(software));
    one.send_any(|_| hello.clone().with_client_software_version(text("1"))).await.unwrap();
    one.metadata(asked).await.unwrap();
    let settings = MemberSettings {
        group: "shop".to_owned(),
        topics: ["orders".to_owned()].into(),
        instance: None,
        session_timeout: Duration::from_secs(30),
        rebalance_timeout: Duration::from_secs(30),
    };
    let mut member = Member::new(one, settings);
    member.join().await.unwrap();
    settles_with_the_last_fetch(&cluster).await;
    create_retry_topic(&cluster).await;
    (cluster, member)
}

async fn create_retry_topic(cluster: &TestCluster) {
    client(cluster, "p").await.topic_for_produce("retry").await.unwrap();
    cluster.produce("retry", 0, &[(b"k", b"v")]).await.unwrap();
}

#[tokio::test]
async fn a_topic_that_librdkafka_left_out_counts_until_it_may_have_unsubscribed() {
    let (cluster, mut member) =
        member_before_a_new_topic("librdkafka", Some(&["orders", "retry"])).await;
    assert_unsettled(&cluster, Some(0), "not settled: retry-0").await;
    cluster.rebalance("shop").await.unwrap();
    member.join().await.unwrap();
    assert_unsettled(&cluster, Some(0), "may miss records sent now: no member has retry-0").await;
}

#[tokio::test]
async fn a_topic_that_a_classic_pattern_has_not_seen_causes_a_warning() {
    for software in ["librdkafka", "apache-kafka-java"] {
        let (cluster, _member) = member_before_a_new_topic(software, None).await;
        assert_unsettled(&cluster, Some(0), "has not seen the new topic retry").await;
    }
    let (cluster, _member) = member_before_a_new_topic("sarama", None).await;
    assert_eq!(unsettled_reason(&cluster, Some(0)).await, "");
}

#[tokio::test]
async fn a_new_topic_counts_if_the_regex_of_a_consumer_group_matches_it() {
    for (regex, reason) in
        [("orders|re.*", "not settled: retry-0"), ("orders|re", "has not fetched orders-0")]
    {
        let cluster = start().await;
        let (one, topic, mut state) =
            (client(&cluster, "a").await, Cell::new(Uuid::nil()), (0, vec![]));
        assert_unsettled(&cluster, None, "it does not exist").await;
        let heartbeat = async |state| consumer_heartbeat(&one, state, &topic).await;
        await_partitions(2, &mut state, heartbeat).await;
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("shop").into())
            .with_member_id(text("a"))
            .with_member_epoch(state.0)
            .with_subscribed_topic_regex(Some(text(regex)));
        assert_eq!(one.send_to(1, |_| request.clone()).await.unwrap().error_code, 0);
        create_retry_topic(&cluster).await;
        assert_unsettled(&cluster, Some(0), reason).await;
    }
}
