//! Tests share groups (KIP-932) against running brokers.
//!
//! Covers assignment on the first heartbeat, redelivery after a disconnect, and share state across leader
//! changes. The share partition rules are tested in `coordinator/share`, and real clients in `tests/compat`.

mod failures;

use std::time::{Duration, Instant};

use ottla_harness::TestCluster;
use ottla_integration::group::coordinator_of;
use ottla_integration::http::{get, metric_value};
use ottla_integration::{Client, payload, wait_until};
use serde_json::{Value, json};

const LIST_OFFSETS: i16 = 2;
const ALTER_CONFIGS: i16 = 44;
const HEARTBEAT: i16 = 76;
const FETCH: i16 = 78;
const ACKNOWLEDGE: i16 = 79;
const INITIALIZE_STATE: i16 = 83;
const READ_STATE: i16 = 84;
const WRITE_STATE: i16 = 85;
const DESCRIBE_OFFSETS: i16 = 90;
const ALTER_OFFSETS: i16 = 91;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// A joined member of group `g`, with a separate connection to the partition leader.
struct Member {
    id: &'static str,
    topic: Value,
    client: Client,
    epoch: i32,
    wait_ms: i32,
}

/// Makes group `g` start at the earliest offset.
fn start_at_earliest(bootstrap: &str) {
    configure(bootstrap, "share.auto.offset.reset", "earliest");
}

fn configure(bootstrap: &str, key: &str, value: &str) {
    let config = json!({"Name": key, "ConfigOperation": 0, "Value": value});
    let resource = json!({"ResourceType": 32, "ResourceName": "g", "Configs": [config]});
    let altered = Client::open(bootstrap).call(ALTER_CONFIGS, 1, &json!({"Resources": [resource]}));
    assert_eq!(altered["Responses"][0]["ErrorCode"], 0, "{altered}");
}

/// Sets the start offset of group `g`.
pub(crate) fn seek(bootstrap: &str, offset: i64) {
    let to = json!({"PartitionIndex": 0, "StartOffset": offset});
    let body = json!({"GroupId": "g", "Topics": [{"TopicName": "t", "Partitions": [to]}]});
    wait_until("a coordinator that moves the group", || {
        let (_, address) = coordinator_of(bootstrap)?;
        let moved = Client::open(&address).call(ALTER_OFFSETS, 0, &body);
        (moved["Responses"][0]["Partitions"][0]["ErrorCode"] == 0).then_some(())
    });
}

/// Waits until topic `dlq.t` has `count` records.
fn wait_for_dead_letters(bootstrap: &str, count: i64) {
    let end = json!({"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -1});
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": 0, "Topics": [{"Name": "dlq.t", "Partitions": [end]}],
    });
    let mut client = Client::open(bootstrap);
    wait_until("the dead letters", || {
        let response = client.call(LIST_OFFSETS, 7, &body);
        (response["Topics"][0]["Partitions"][0]["Offset"] == count).then_some(())
    });
}

/// Joins group `g`, waits until the only partition of topic `t` is assigned, and returns the topic id.
fn join(from: &str, id: &str) -> Value {
    join_group("g", from, id, &json!([0]))
}

/// Joins a group, waits until these partitions of topic `t` are assigned, and returns the topic id.
fn join_group(group: &str, from: &str, id: &str, partitions: &Value) -> Value {
    wait_until("partitions", || {
        let (_, address) = coordinator_of(from)?;
        let body = json!({
            "GroupId": group, "MemberId": id, "MemberEpoch": 0, "SubscribedTopicNames": ["t"],
        });
        let heartbeat = Client::open(&address).call(HEARTBEAT, 1, &body);
        let topic = &heartbeat["Assignment"]["TopicPartitions"][0];
        (topic["Partitions"] == *partitions).then(|| topic["TopicId"].clone())
    })
}

impl Member {
    fn join(from: &str, id: &'static str) -> Self {
        Self { id, topic: join(from, id), client: Client::open(from), epoch: 0, wait_ms: 50 }
    }

    /// Fetches with these acknowledgements. Returns the acquired ranges: first offset, last offset and
    /// delivery count.
    fn fetch(&mut self, records: i32, acks: &[(i64, i64, i8)]) -> Vec<(i64, i64, i64)> {
        let response = self.share_fetch(records, acks);
        assert_eq!(response["ErrorCode"], 0, "{response}");
        let partition = &response["Responses"][0]["Partitions"][0];
        for code in ["ErrorCode", "AcknowledgeErrorCode"] {
            assert!(partition.is_null() || partition[code] == 0, "{response}");
        }
        let number = |object: &Value, name: &str| object[name].as_i64().unwrap();
        let acquired = partition["AcquiredRecords"].as_array().cloned().unwrap_or_default();
        let acquired = acquired.iter().map(|range| {
            (
                number(range, "FirstOffset"),
                number(range, "LastOffset"),
                number(range, "DeliveryCount"),
            )
        });
        acquired.collect()
    }

    /// Sends one fetch that waits for records long enough for the share partition to load.
    fn fetch_waiting(&mut self, records: i32) -> Vec<(i64, i64, i64)> {
        let wait_ms = std::mem::replace(&mut self.wait_ms, 15_000);
        let acquired = self.fetch(records, &[]);
        self.wait_ms = wait_ms;
        acquired
    }

    fn share_fetch(&mut self, records: i32, acks: &[(i64, i64, i8)]) -> Value {
        let acks = acks.iter().map(|(first, last, ack_type)| {
            json!({"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": [ack_type]})
        });
        let acks: Vec<Value> = acks.collect();
        let partition = json!({"PartitionIndex": 0, "AcknowledgementBatches": acks});
        let body = json!({
            "GroupId": "g", "MemberId": self.id, "ShareSessionEpoch": self.epoch,
            "MaxWaitMs": self.wait_ms, "MinBytes": 1, "MaxBytes": 1_000_000, "MaxRecords": records,
            "BatchSize": records, "ShareAcquireMode": 1, "IsRenewAck": false,
            "Topics": [{"TopicId": self.topic, "Partitions": [partition]}],
            "ForgottenTopicsData": [],
        });
        self.epoch += 1;
        self.client.call(FETCH, 2, &body)
    }
}

#[tokio::test]
async fn a_record_is_acquired_by_one_member_at_a_time() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    start_at_earliest(&bootstrap);
    payload::produce(&cluster, "t", 0, 10).await;
    let (mut one, mut two) = (Member::join(&bootstrap, "one"), Member::join(&bootstrap, "two"));
    assert_eq!(one.fetch_waiting(4), [(0, 3, 1)]);
    assert_eq!(two.fetch(4, &[]), [(4, 7, 1)]);
    // The first member accepts two of its records and releases one.
    assert_eq!(one.fetch(1, &[(0, 1, ACCEPT), (2, 2, RELEASE)]), [(8, 8, 1)]);
    assert_eq!(two.fetch(1, &[]), [(2, 2, 2)], "a released record is redelivered");
    let rejected = two.share_fetch(1, &[(3, 3, ACCEPT)]);
    let code = &rejected["Responses"][0]["Partitions"][0]["AcknowledgeErrorCode"];
    assert_eq!(*code, 121, "another member holds the record: {rejected}");
    // A member's records are released when its connection closes.
    drop(one);
    let rest = wait_until("the closed member's records", || {
        let got = two.fetch(10, &[]);
        (!got.is_empty()).then_some(got)
    });
    assert!(rest.contains(&(3, 3, 2)), "{rest:?}");
    let all = json!({"GroupId": "g", "MemberId": "two", "ShareSessionEpoch": -1, "IsRenewAck": false,
        "Topics": []});
    let ended = two.client.call(ACKNOWLEDGE, 2, &all);
    assert_eq!(
        (&ended["ErrorCode"], &ended["AcquisitionLockTimeoutMs"]),
        (&json!(0), &json!(30_000))
    );
    let request = json!({"Groups": [{"GroupId": "g", "Topics": null}]});
    let described = Client::open(&bootstrap).call(DESCRIBE_OFFSETS, 1, &request);
    let partition = &described["Groups"][0]["Topics"][0]["Partitions"][0];
    assert_eq!(
        (&partition["StartOffset"], &partition["Lag"]),
        (&json!(2), &json!(8)),
        "{described}"
    );
}

/// A member that has acquired the first of two batches, which reaches the record lock limit.
async fn with_full_locks() -> (TestCluster, Member) {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    start_at_earliest(&bootstrap);
    configure(&bootstrap, "share.partition.max.record.locks", "100");
    for _ in 0..2 {
        payload::produce(&cluster, "t", 0, 100).await;
    }
    let mut member = Member::join(&bootstrap, "m");
    assert_eq!(member.fetch_waiting(100), [(0, 99, 1)]);
    (cluster, member)
}

#[tokio::test]
async fn accepting_at_the_lock_limit_acquires_more_in_the_same_response() {
    let (_cluster, mut member) = with_full_locks().await;
    assert_eq!(member.fetch(100, &[]), [], "the lock limit is reached");
    assert_eq!(member.fetch(100, &[(0, 99, ACCEPT)]), [(100, 199, 1)]);
}

#[tokio::test]
async fn a_prefetching_member_does_not_wait_for_its_own_locks() {
    let (_cluster, mut member) = with_full_locks().await;
    // If the fetch waited, the member would get its records again when their locks expire.
    member.wait_ms = 600_000;
    assert_eq!(member.fetch(100, &[]), []);
}

#[tokio::test]
async fn an_offset_reset_takes_effect_after_members_disconnect_uncleanly() {
    let builder = TestCluster::builder().topic("t", 1).config("ottla.http.listener", "127.0.0.1:0");
    let cluster = builder.start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    start_at_earliest(&bootstrap);
    payload::produce(&cluster, "t", 0, 3).await;
    let mut one = Member::join(&bootstrap, "one");
    assert_eq!(one.fetch_waiting(10), [(0, 2, 1)]);
    assert!(one.fetch(10, &[(0, 2, ACCEPT)]).is_empty());
    drop(one);
    wait_until("the share session to close", || {
        let text = get(cluster.http_address().unwrap(), "/metrics");
        let sessions = metric_value(&text, "kafka_server_sharesessioncache_sharesessionscount")?;
        (sessions == 0.0).then_some(())
    });
    let mut client = Client::open(&bootstrap);
    let leave = json!({"GroupId": "g", "MemberId": "one", "MemberEpoch": -1});
    let left = client.call(HEARTBEAT, 1, &leave);
    assert_eq!(left["ErrorCode"], 0, "{left}");
    seek(&bootstrap, 1);
    assert_eq!(Member::join(&bootstrap, "two").fetch_waiting(10), [(1, 2, 1)]);
}

#[tokio::test]
async fn a_group_that_starts_beyond_the_log_end_waits_there() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    seek(&bootstrap, 5);
    let mut member = Member::join(&bootstrap, "m");
    assert!(member.fetch(10, &[]).is_empty());
    payload::produce(&cluster, "t", 0, 7).await;
    assert_eq!(member.fetch_waiting(10), [(5, 6, 1)]);
}

#[tokio::test]
async fn a_new_leader_writes_the_dead_letters_of_the_old_one() {
    let builder = TestCluster::builder().topic("t", 1);
    let builder = builder.topic_with("dlq.t", |topic| {
        topic.partitions(1).config("errors.deadletterqueue.group.enable", "true")
    });
    let cluster = builder.start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    configure(&bootstrap, "errors.deadletterqueue.topic.name", "dlq.t");
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let mut member = Member::join(&bootstrap, "m");
    let mut client = Client::open(&bootstrap);
    let topic =
        json!({"TopicId": member.topic, "Partitions": [{"Partition": 0, "LeaderEpoch": 0}]});
    let read = client.call(READ_STATE, 0, &json!({"GroupId": "g", "Topics": [topic]}));
    let state_epoch = &read["Results"][0]["Partitions"][0]["StateEpoch"];
    // The state that the old leader stored: the only record is due for the dead letter topic.
    let given_up =
        json!({"FirstOffset": 0, "LastOffset": 0, "DeliveryState": 3, "DeliveryCount": 5});
    let state = json!({
        "Partition": 0, "StateEpoch": state_epoch, "LeaderEpoch": 0, "StartOffset": 0,
        "StateBatches": [given_up],
    });
    let topic = json!({"TopicId": member.topic, "Partitions": [state]});
    let stored = client.call(WRITE_STATE, 0, &json!({"GroupId": "g", "Topics": [topic]}));
    assert_eq!(stored["Results"][0]["Partitions"][0]["ErrorCode"], 0, "{stored}");
    assert!(member.fetch(10, &[]).is_empty());
    wait_for_dead_letters(&bootstrap, 1);
}

#[tokio::test]
async fn oversized_records_still_get_a_dead_letter() {
    let builder = TestCluster::builder().topic("t", 1);
    let builder = builder.topic_with("dlq.t", |topic| {
        let topic = topic.partitions(1).config("errors.deadletterqueue.group.enable", "true");
        topic.config("max.message.bytes", "1000")
    });
    let cluster = builder.start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    start_at_earliest(&bootstrap);
    configure(&bootstrap, "errors.deadletterqueue.topic.name", "dlq.t");
    configure(&bootstrap, "errors.deadletterqueue.copy.record.enable", "true");
    cluster.produce("t", 0, &[(b"k", b"v"), (b"k", &[b'v'; 2000]), (b"k", b"v")]).await.unwrap();
    let mut member = Member::join(&bootstrap, "m");
    assert_eq!(member.fetch_waiting(10), [(0, 2, 1)]);
    assert!(member.fetch(10, &[(0, 2, REJECT)]).is_empty());
    wait_for_dead_letters(&bootstrap, 3);
}

#[tokio::test]
async fn a_new_leader_resumes_from_the_stored_share_state() {
    let cluster = TestCluster::builder().brokers(3).topic_with("t", |topic| topic.replicas(3));
    let mut cluster = cluster.start().await.unwrap();
    let from = cluster.address_of(1).to_owned();
    start_at_earliest(&from);
    payload::produce(&cluster, "t", 0, 10).await;
    let topic = join(&from, "m");
    let lead = |cluster: &TestCluster, without: Option<i32>| {
        let living = (1..=3).filter(|id| Some(*id) != without);
        let addresses: Vec<(i32, String)> =
            living.map(|id| (id, cluster.address_of(id).to_owned())).collect();
        wait_until("a leader that delivers records", || {
            addresses.iter().find_map(|(id, address)| {
                let client = Client::open(address);
                let mut member =
                    Member { id: "m", topic: topic.clone(), client, epoch: 0, wait_ms: 50 };
                let response = member.share_fetch(6, &[]);
                let acquired =
                    response["Responses"][0]["Partitions"][0]["AcquiredRecords"].as_array()?;
                let number = |object: &Value, name: &str| object[name].as_i64().unwrap();
                let offsets =
                    |range: &Value| number(range, "FirstOffset")..=number(range, "LastOffset");
                let got: Vec<i64> = acquired.iter().flat_map(offsets).collect();
                (!got.is_empty()).then_some((*id, member, got))
            })
        })
    };
    let (first, mut member, got) = lead(&cluster, None);
    assert_eq!(got, [0, 1, 2, 3, 4, 5]);
    member.fetch(1, &[(0, 2, ACCEPT), (4, 4, ACCEPT)]);
    cluster.kill(first);
    let (_, _, got) = lead(&cluster, Some(first));
    let all = "exactly the records that were not accepted are redelivered";
    assert_eq!(got, [3, 5, 6, 7, 8, 9], "{all}");
}

#[tokio::test]
async fn a_new_group_supersedes_stale_state_of_the_same_name() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    start_at_earliest(&bootstrap);
    cluster.produce("t", 0, &[(b"k", b"v"), (b"k", b"v")]).await.unwrap();
    // Joining another group creates the share state topic.
    let topic = join_group("h", &bootstrap, "m", &json!([0]));
    let left = json!({"Partition": 0, "StateEpoch": 1000, "StartOffset": 1});
    let left = json!({"GroupId": "g", "Topics": [{"TopicId": topic, "Partitions": [left]}]});
    wait_until("a share coordinator", || {
        let stored = Client::open(&bootstrap).call(INITIALIZE_STATE, 0, &left);
        (stored["Results"][0]["Partitions"][0]["ErrorCode"] == 0).then_some(())
    });
    assert_eq!(Member::join(&bootstrap, "m").fetch_waiting(10), [(0, 1, 1)]);
}

#[tokio::test]
async fn an_unavailable_share_coordinator_does_not_block_other_partitions() {
    let builder = TestCluster::builder().brokers(3);
    let builder = builder.topic_with("t", |topic| topic.partitions(12).replicas(3));
    // With one replica, a share coordinator cannot fail over.
    let builder = builder.config("share.coordinator.state.topic.replication.factor", "1");
    let builder = builder.config("share.coordinator.state.topic.min.isr", "1");
    let mut cluster = builder.start().await.unwrap();
    let bootstrap = cluster.address_of(1).to_owned();
    let all: Vec<i32> = (0..12).collect();
    join_group("h", &bootstrap, "m", &json!(all));
    cluster.kill(3);
    let body = json!({
        "GroupId": "g", "MemberId": "m", "MemberEpoch": 0, "SubscribedTopicNames": ["t"],
    });
    let (assigned, waited) = wait_until("partitions", || {
        // The killed broker may be returned until its failure is detected.
        let (_, address) = coordinator_of(&bootstrap).filter(|(node, _)| *node != 3)?;
        let began = Instant::now();
        let heartbeat = Client::open(&address).call(HEARTBEAT, 1, &body);
        let assigned =
            heartbeat["Assignment"]["TopicPartitions"][0]["Partitions"].as_array()?.len();
        (assigned > 0).then(|| (assigned, began.elapsed()))
    });
    // The heartbeat must not wait the 15 s in which another share coordinator could take over.
    assert!(waited < Duration::from_secs(10), "{assigned} partitions after {waited:?}");
}
