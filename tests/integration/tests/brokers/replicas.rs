//! Tests replicated partitions as Kafka clients see them: the ISR, fetching from followers, and acks.
//!
//! Broker failures in general are tested in `cluster.rs`.

use ottla_harness::TestCluster;
use ottla_integration::{assert_served, init_logging, start_with_retries, wait_until};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const OFFSET_FOR_LEADER_EPOCH: i16 = 23;
const ELECT_LEADERS: i16 = 43;

const NONE: i64 = 0;
const NOT_LEADER_OR_FOLLOWER: i64 = 6;
const NOT_ENOUGH_REPLICAS: i64 = 19;
const NOT_ENOUGH_REPLICAS_AFTER_APPEND: i64 = 20;
const FENCED_LEADER_EPOCH: i64 = 74;
const UNKNOWN_LEADER_EPOCH: i64 = 75;
const OFFSET_NOT_AVAILABLE: i64 = 78;
const ELIGIBLE_LEADERS_NOT_AVAILABLE: i64 = 83;

fn partition(address: &str, topic: &str) -> Value {
    let body = json!({
        "Topics": [{"Name": topic}], "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": false, "IncludeTopicAuthorizedOperations": false,
    });
    assert_served(address, METADATA, 8, &body)["Topics"][0]["Partitions"][0].clone()
}

/// Another broker may name the leader before the leader has loaded the topic.
fn wait_until_leading(cluster: &TestCluster, node: i32) {
    wait_until("the leader to name itself", || {
        (partition(cluster.address_of(node), "t")["LeaderId"] == node).then_some(())
    });
}

fn in_sync(address: &str, topic: &str) -> Vec<i64> {
    let mut isr: Vec<i64> =
        serde_json::from_value(partition(address, topic)["IsrNodes"].clone()).unwrap_or_default();
    isr.sort_unstable();
    isr
}

fn fetch(address: &str, version: i16, rack: &str, offset: i64) -> Value {
    let mut body = json!({
        "ReplicaId": -1, "MaxWaitMs": 0, "MinBytes": 1, "MaxBytes": 1_000_000, "IsolationLevel": 0,
        "SessionId": 0, "SessionEpoch": -1, "ForgottenTopicsData": [],
        "Topics": [{"Topic": "t", "Partitions": [{
            "Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": offset, "LogStartOffset": -1,
            "PartitionMaxBytes": 1_000_000,
        }]}],
    });
    if version >= 11 {
        body["RackId"] = json!(rack);
    }
    let response = assert_served(address, FETCH, version, &body);
    response["Responses"][0]["Partitions"][0].clone()
}

/// Produces previously fetched records and returns the error code.
fn produce(address: &str, acks: i16, records: &Value, wait_ms: i32) -> i64 {
    let body = json!({
        "TransactionalId": null, "Acks": acks, "TimeoutMs": wait_ms,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": records}]}],
    });
    let response = assert_served(address, PRODUCE, 8, &body);
    response["Responses"][0]["PartitionResponses"][0]["ErrorCode"].as_i64().unwrap()
}

#[tokio::test]
async fn a_consumer_is_sent_to_an_in_sync_replica_in_its_rack() {
    init_logging();
    let mut builder = TestCluster::builder().brokers(3).config(
        "replica.selector.class",
        "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    );
    for (node, rack) in [(1, "a"), (2, "b"), (3, "c")] {
        builder = builder.config_of(node, "broker.rack", rack);
    }
    let mut cluster = builder.topic_with("t", |topic| topic.replicas(3)).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    let follower = leader % 3 + 1;
    let rack = ["a", "b", "c"][usize::try_from(follower - 1).unwrap()];
    let leader_rack = ["a", "b", "c"][usize::try_from(leader - 1).unwrap()];
    let (address, other) = (cluster.address_of(leader), cluster.address_of(follower));

    // The leader redirects only after it has learned that the follower has the record.
    let sent = wait_until("a preferred replica", || {
        let sent = fetch(address, 11, rack, 1);
        (sent["PreferredReadReplica"] == follower).then_some(sent)
    });
    assert_eq!(sent["ErrorCode"], NONE, "{sent}");
    assert_eq!(sent["HighWatermark"], 1, "{sent}");
    assert_eq!(sent["Records"], "", "{sent}");
    for (what, version, rack, offset) in [
        ("its own rack", 11, leader_rack, 0),
        ("no replica's rack", 11, "nowhere", 0),
        ("no rack", 11, "", 0),
        ("an offset that no replica has", 11, rack, 2),
    ] {
        let response = fetch(address, version, rack, offset);
        assert_eq!(response["PreferredReadReplica"], -1, "{what}: {response}");
    }
    let old = fetch(address, 10, rack, 0);
    assert_ne!(old["Records"], "", "the leader serves a client too old for redirects: {old}");

    let read = wait_until("the follower to know what is committed", || {
        let read = fetch(other, 11, rack, 0);
        (read["HighWatermark"] == 1).then_some(read)
    });
    assert_eq!(read["Records"], old["Records"], "{read}");
    assert_eq!(read["PreferredReadReplica"], -1, "{read}");
    assert_eq!(fetch(other, 11, rack, 1)["ErrorCode"], NONE, "its end");
    assert_eq!(fetch(other, 11, rack, 2)["ErrorCode"], OFFSET_NOT_AVAILABLE);
    assert_eq!(fetch(other, 10, rack, 0)["ErrorCode"], NOT_LEADER_OR_FOLLOWER);

    cluster.kill(follower);
    let address = cluster.address_of(leader);
    wait_until("the leader to serve clients in the dead replica's rack", || {
        (fetch(address, 11, rack, 0)["PreferredReadReplica"] == -1).then_some(())
    });
}

/// With these timeouts, a replica leaves the ISR only when its broker is suspected.
fn with_long_timeouts() -> ottla_harness::Builder {
    init_logging();
    TestCluster::builder()
        .brokers(3)
        .config("replica.lag.time.max.ms", "600000")
        .config("broker.session.timeout.ms", "600000")
}

#[tokio::test]
async fn a_dead_broker_leaves_the_isr_at_once_and_rejoins_after_restart() {
    let mut cluster =
        with_long_timeouts().topic_with("t", |topic| topic.replicas(3)).start().await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    wait_until_leading(&cluster, leader);
    assert_eq!(in_sync(cluster.address_of(leader), "t"), [1, 2, 3], "from the beginning");
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    let address = cluster.address_of(leader).to_owned();
    wait_until("three in sync", || (in_sync(&address, "t") == [1, 2, 3]).then_some(()));
    let dead = leader % 3 + 1;
    cluster.kill(dead);
    let left: Vec<i64> = (1..=3).filter(|node| *node != i64::from(dead)).collect();
    wait_until("two in sync", || (in_sync(&address, "t") == left).then_some(()));
    cluster.produce("t", 0, &[(b"k", b"w")]).await.unwrap();
    cluster.start_node(dead).await.unwrap();
    wait_until("three in sync again", || (in_sync(&address, "t") == [1, 2, 3]).then_some(()));
}

#[tokio::test]
async fn a_follower_lists_its_offsets_only_for_the_debugging_replica() {
    let cluster =
        with_long_timeouts().topic_with("t", |topic| topic.replicas(3)).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let follower = cluster.address_of(cluster.leader("t", 0).await.unwrap() % 3 + 1);
    let end = |replica: i32| {
        let body = json!({
            "ReplicaId": replica,
            "Topics": [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}],
        });
        assert_served(follower, LIST_OFFSETS, 1, &body)["Topics"][0]["Partitions"][0].clone()
    };
    wait_until("the follower's end", || (end(-2)["Offset"] == 1).then_some(()));
    assert_eq!(end(-1)["ErrorCode"], NOT_LEADER_OR_FOLLOWER);
}

#[tokio::test]
async fn acks_all_honours_a_min_isr_above_the_majority() {
    let all_three =
        |topic: ottla_harness::TopicBuilder| topic.replicas(3).config("min.insync.replicas", "3");
    let mut cluster = with_long_timeouts().topic_with("t", all_three).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let records = {
        let leader = cluster.leader("t", 0).await.unwrap();
        fetch(cluster.address_of(leader), 10, "", 0)["Records"].clone()
    };
    // A produce that arrives before a replica's death is detected fails with
    // NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    loop {
        let leader = cluster.leader("t", 0).await.unwrap();
        let address = cluster.address_of(leader).to_owned();
        wait_until("three in sync", || (in_sync(&address, "t") == [1, 2, 3]).then_some(()));
        assert_eq!(produce(&address, -1, &records, 60_000), NONE);
        let dead = leader % 3 + 1;
        cluster.kill(dead);
        let code = produce(&address, -1, &records, 60_000);
        wait_until("two in sync", || (in_sync(&address, "t").len() == 2).then_some(()));
        let end = fetch(&address, 10, "", 0)["HighWatermark"].clone();
        assert_eq!(produce(&address, -1, &records, 60_000), NOT_ENOUGH_REPLICAS);
        assert_eq!(
            fetch(&address, 10, "", 0)["HighWatermark"],
            end,
            "the batch is rejected before the append"
        );
        assert_eq!(produce(&address, 1, &records, 60_000), NONE, "acks=1 waits for no follower");
        cluster.start_node(dead).await.unwrap();
        if code == NOT_ENOUGH_REPLICAS_AFTER_APPEND {
            return;
        }
        assert_eq!(code, NOT_ENOUGH_REPLICAS, "the ISR shrank before the append");
    }
}

#[tokio::test]
async fn epochs_end_where_the_next_leader_began() {
    let mut cluster =
        with_long_timeouts().topic_with("t", |topic| topic.replicas(3)).start().await.unwrap();
    let first = cluster.leader("t", 0).await.unwrap();
    let epoch = |cluster: &TestCluster, leader: i32| {
        partition(cluster.address_of(leader), "t")["LeaderEpoch"].as_i64().unwrap()
    };
    wait_until_leading(&cluster, first);
    let before = epoch(&cluster, first);
    cluster.produce("t", 0, &[(b"k", b"a"), (b"k", b"b")]).await.unwrap();
    cluster.kill(first);
    let any = cluster.address_of(cluster.running()[0]).to_owned();
    let second = wait_until("another leader", || {
        let leader = partition(&any, "t")["LeaderId"].as_i64()?;
        i32::try_from(leader).ok().filter(|leader| *leader > 0 && *leader != first)
    });
    let left: Vec<i64> = (1..=3).filter(|node| *node != i64::from(first)).collect();
    assert_eq!(
        in_sync(cluster.address_of(second), "t"),
        left,
        "the surviving replicas are in the ISR immediately"
    );
    cluster.produce("t", 0, &[(b"k", b"c")]).await.unwrap();
    let after = epoch(&cluster, second);
    assert!(after > before, "{after} after {before}");
    let ends = |current: i64, asked: i64| {
        let partitions =
            json!([{"Partition": 0, "CurrentLeaderEpoch": current, "LeaderEpoch": asked}]);
        let body = json!({"ReplicaId": -1, "Topics": [{"Topic": "t", "Partitions": partitions}]});
        let response = assert_served(cluster.address_of(second), OFFSET_FOR_LEADER_EPOCH, 4, &body);
        let found = &response["Topics"][0]["Partitions"][0];
        ["ErrorCode", "LeaderEpoch", "EndOffset"].map(|name| found[name].as_i64().unwrap())
    };
    assert_eq!(ends(-1, before), [NONE, before, 2], "where the first leader's records end");
    assert_eq!(ends(after, after), [NONE, after, 3], "the end of the log");
    assert_eq!(ends(-1, after + 1), [NONE, -1, -1], "that epoch had no leader");
    assert_eq!(ends(before, before)[0], FENCED_LEADER_EPOCH);
    assert_eq!(ends(after + 1, before)[0], UNKNOWN_LEADER_EPOCH);
}

#[tokio::test]
async fn either_of_two_replicas_takes_writes_alone_and_the_witness_is_never_listed() {
    let mut cluster =
        with_long_timeouts().topic_with("t", |topic| topic.replicas(2)).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    for round in 1..=2 {
        let dead = cluster.leader("t", 0).await.unwrap();
        let asked = cluster.address_of(dead).to_owned();
        wait_until("two in sync", || (in_sync(&asked, "t").len() == 2).then_some(()));
        cluster.kill(dead);
        cluster.produce("t", 0, &[(b"k", b"alone")]).await.unwrap();
        let leader = cluster.leader("t", 0).await.unwrap();
        assert_eq!(in_sync(cluster.address_of(leader), "t"), [i64::from(leader)]);
        let replicas = partition(cluster.address_of(leader), "t")["ReplicaNodes"].clone();
        assert!(replicas == json!([leader, dead]) || replicas == json!([dead, leader]));
        assert_eq!(cluster.records("t").await.unwrap().len(), 1 + round);
        cluster.start_node(dead).await.unwrap();
    }
}

#[tokio::test]
async fn a_stale_replica_neither_leads_nor_is_listed_as_in_sync() {
    let mut cluster =
        with_long_timeouts().topic_with("t", |topic| topic.replicas(2)).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let stale = cluster.leader("t", 0).await.unwrap();
    cluster.kill(stale);
    cluster.produce("t", 0, &[(b"k", b"alone")]).await.unwrap();
    let holder = cluster.leader("t", 0).await.unwrap();
    cluster.kill(holder);
    start_with_retries(&mut cluster, stale).await;
    wait_until("the partition to wait for the holder", || {
        let now = partition(cluster.address_of(stale), "t");
        (now["LeaderId"] == -1 && now["IsrNodes"] == json!([holder])).then_some(())
    });
    cluster.start_node(holder).await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"w")]).await.unwrap();
    assert_eq!(cluster.records("t").await.unwrap().len(), 3);
}

/// The witness cannot stand in for a replica of this topic.
fn needs_both_replicas(topic: ottla_harness::TopicBuilder) -> ottla_harness::TopicBuilder {
    topic.replicas(2).config("min.insync.replicas", "2")
}

#[tokio::test]
async fn an_unclean_election_is_rejected_while_a_dead_replica_is_unfenced() {
    let mut cluster =
        with_long_timeouts().topic_with("t", needs_both_replicas).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let dead = cluster.leader("t", 0).await.unwrap();
    cluster.kill(dead);
    let asked = cluster.address_of(cluster.running()[0]).to_owned();
    wait_until("the partition to be leaderless", || {
        (partition(&asked, "t")["LeaderId"] == -1).then_some(())
    });
    let body = json!({
        "ElectionType": 1, "TimeoutMs": 30_000,
        "TopicPartitions": [{"Topic": "t", "Partitions": [0]}],
    });
    let refusal = wait_until("a response from the controller", || {
        let response = assert_served(&asked, ELECT_LEADERS, 2, &body);
        let result = response["ReplicaElectionResults"][0]["PartitionResult"][0].clone();
        (result["ErrorCode"] == ELIGIBLE_LEADERS_NOT_AVAILABLE).then_some(result)
    });
    let words = refusal["ErrorMessage"].as_str().unwrap();
    assert!(words.starts_with(&format!("replica {dead} does not respond")), "{words}");
    cluster.start_node(dead).await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"w")]).await.unwrap();
    assert_eq!(cluster.records("t").await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_leaderless_partition_keeps_its_epoch_and_shrinks_its_isr() {
    let mut cluster =
        with_long_timeouts().topic_with("t", needs_both_replicas).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    let before = partition(cluster.address_of(leader), "t");
    let replicas = before["ReplicaNodes"].as_array().unwrap();
    let other = replicas.iter().filter_map(Value::as_i64).find(|id| *id != i64::from(leader));
    let other = i32::try_from(other.unwrap()).unwrap();
    cluster.kill(leader);
    // After a restart this replica has seen no leader.
    cluster.kill(other);
    start_with_retries(&mut cluster, other).await;
    let now = wait_until("the dead replica to leave the ISR", || {
        let now = partition(cluster.address_of(other), "t");
        (now["IsrNodes"] == json!([other])).then_some(now)
    });
    assert_eq!((&now["LeaderId"], &now["LeaderEpoch"]), (&json!(-1), &before["LeaderEpoch"]));
}
