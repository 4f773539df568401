//! Share groups over the wire of running brokers: work queues (KIP-932).
//!
//! Owns: what only whole brokers show: a member that is given partitions with its first heartbeat, records that
//! move on when a connection ends, and leaders that hand over what was done. Never: the rules of a share
//! partition (`coordinator/share`), or a real client's (`tests/compat`).

mod failures;

use std::time::{Duration, Instant};

use ottla_harness::TestCluster;
use ottla_integration::group::coordinator_of;
use ottla_integration::http::{get, value};
use ottla_integration::{Client, payload, until};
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

/// A member of group `g` that has joined, on a connection of its own to a partition's leader.
struct Member {
    id: &'static str,
    topic: Value,
    client: Client,
    epoch: i32,
    wait_ms: i32,
}

/// Group `g` begins with the first record.
fn begin_early(at: &str) {
    configure(at, "share.auto.offset.reset", "earliest");
}

fn configure(at: &str, key: &str, value: &str) {
    let config = json!({"Name": key, "ConfigOperation": 0, "Value": value});
    let resource = json!({"ResourceType": 32, "ResourceName": "g", "Configs": [config]});
    let altered = Client::open(at).ask(ALTER_CONFIGS, 1, &json!({"Resources": [resource]}));
    assert_eq!(altered["Responses"][0]["ErrorCode"], 0, "{altered}");
}

/// Has group `g` go on at this offset.
fn seek(at: &str, offset: i64) {
    let to = json!({"PartitionIndex": 0, "StartOffset": offset});
    let body = json!({"GroupId": "g", "Topics": [{"TopicName": "t", "Partitions": [to]}]});
    until("a coordinator that moves the group", || {
        let (_, address) = coordinator_of(at)?;
        let moved = Client::open(&address).ask(ALTER_OFFSETS, 0, &body);
        (moved["Responses"][0]["Partitions"][0]["ErrorCode"] == 0).then_some(())
    });
}

/// Until so many records are in topic `dlq.t`.
fn wait_for_letters(at: &str, count: i64) {
    let end = json!({"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -1});
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": 0, "Topics": [{"Name": "dlq.t", "Partitions": [end]}],
    });
    let mut client = Client::open(at);
    until("the dead letters", || {
        let answer = client.ask(LIST_OFFSETS, 7, &body);
        (answer["Topics"][0]["Partitions"][0]["Offset"] == count).then_some(())
    });
}

/// Joins, and gives the id of topic `t`, whose only partition the answer must name.
fn join(from: &str, id: &str) -> Value {
    join_group("g", from, id, &json!([0]))
}

/// The same for any group, where the answer must name these partitions.
fn join_group(group: &str, from: &str, id: &str, partitions: &Value) -> Value {
    until("partitions", || {
        let (_, address) = coordinator_of(from)?;
        let body = json!({
            "GroupId": group, "MemberId": id, "MemberEpoch": 0, "SubscribedTopicNames": ["t"],
        });
        let beat = Client::open(&address).ask(HEARTBEAT, 1, &body);
        let topic = &beat["Assignment"]["TopicPartitions"][0];
        (topic["Partitions"] == *partitions).then(|| topic["TopicId"].clone())
    })
}

impl Member {
    fn join(from: &str, id: &'static str) -> Self {
        Self { id, topic: join(from, id), client: Client::open(from), epoch: 0, wait_ms: 50 }
    }

    /// What it gets while it says this of records that it has: first and last offset, and how often given out.
    fn fetch(&mut self, records: i32, said: &[(i64, i64, i8)]) -> Vec<(i64, i64, i64)> {
        let answer = self.ask(records, said);
        assert_eq!(answer["ErrorCode"], 0, "{answer}");
        let partition = &answer["Responses"][0]["Partitions"][0];
        for code in ["ErrorCode", "AcknowledgeErrorCode"] {
            assert!(partition.is_null() || partition[code] == 0, "{answer}");
        }
        let number = |of: &Value, name: &str| of[name].as_i64().unwrap();
        let acquired = partition["AcquiredRecords"].as_array().cloned().unwrap_or_default();
        let acquired = acquired.iter().map(|of| {
            (number(of, "FirstOffset"), number(of, "LastOffset"), number(of, "DeliveryCount"))
        });
        acquired.collect()
    }

    fn ask(&mut self, records: i32, said: &[(i64, i64, i8)]) -> Value {
        let said = said.iter().map(|(first, last, word)| {
            json!({"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": [word]})
        });
        let said: Vec<Value> = said.collect();
        let partition = json!({"PartitionIndex": 0, "AcknowledgementBatches": said});
        let body = json!({
            "GroupId": "g", "MemberId": self.id, "ShareSessionEpoch": self.epoch,
            "MaxWaitMs": self.wait_ms, "MinBytes": 1, "MaxBytes": 1_000_000, "MaxRecords": records,
            "BatchSize": records, "ShareAcquireMode": 1, "IsRenewAck": false,
            "Topics": [{"TopicId": self.topic, "Partitions": [partition]}],
            "ForgottenTopicsData": [],
        });
        self.epoch += 1;
        self.client.ask(FETCH, 2, &body)
    }
}

#[tokio::test]
async fn records_are_with_one_member_at_a_time() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let at = cluster.bootstrap().to_owned();
    begin_early(&at);
    payload::produce(&cluster, "t", 0, 10).await;
    let (mut one, mut two) = (Member::join(&at, "one"), Member::join(&at, "two"));
    assert_eq!(one.fetch(4, &[]), [(0, 3, 1)]);
    assert_eq!(two.fetch(4, &[]), [(4, 7, 1)]);
    // The first one accepts two of its records, and lets go of one.
    assert_eq!(one.fetch(1, &[(0, 1, ACCEPT), (2, 2, RELEASE)]), [(8, 8, 1)]);
    assert_eq!(two.fetch(1, &[]), [(2, 2, 2)], "what was let go of comes again");
    let strange = two.ask(1, &[(3, 3, ACCEPT)]);
    let code = &strange["Responses"][0]["Partitions"][0]["AcknowledgeErrorCode"];
    assert_eq!(*code, 121, "the record is not its own: {strange}");
    // A member whose connection ends has lost what it had.
    drop(one);
    let rest = until("the records of the other", || {
        let got = two.fetch(10, &[]);
        (!got.is_empty()).then_some(got)
    });
    assert!(rest.contains(&(3, 3, 2)), "{rest:?}");
    let all = json!({"GroupId": "g", "MemberId": "two", "ShareSessionEpoch": -1, "IsRenewAck": false,
        "Topics": []});
    let ended = two.client.ask(ACKNOWLEDGE, 2, &all);
    assert_eq!(
        (&ended["ErrorCode"], &ended["AcquisitionLockTimeoutMs"]),
        (&json!(0), &json!(30_000))
    );
    let asked = json!({"Groups": [{"GroupId": "g", "Topics": null}]});
    let described = Client::open(&at).ask(DESCRIBE_OFFSETS, 1, &asked);
    let partition = &described["Groups"][0]["Topics"][0]["Partitions"][0];
    assert_eq!(
        (&partition["StartOffset"], &partition["Lag"]),
        (&json!(2), &json!(8)),
        "{described}"
    );
}

/// A member that has the first of two batches, and with it all that may be locked.
async fn with_full_locks() -> (TestCluster, Member) {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let at = cluster.bootstrap().to_owned();
    begin_early(&at);
    configure(&at, "share.partition.max.record.locks", "100");
    for _ in 0..2 {
        payload::produce(&cluster, "t", 0, 100).await;
    }
    let mut member = Member::join(&at, "m");
    assert_eq!(member.fetch(100, &[]), [(0, 99, 1)]);
    (cluster, member)
}

#[tokio::test]
async fn who_accepts_all_that_may_be_locked_gets_more_with_the_same_answer() {
    let (_cluster, mut member) = with_full_locks().await;
    assert_eq!(member.fetch(100, &[]), [], "no more may be locked");
    assert_eq!(member.fetch(100, &[(0, 99, ACCEPT)]), [(100, 199, 1)]);
}

#[tokio::test]
async fn who_asks_ahead_does_not_wait_for_its_own_records() {
    let (_cluster, mut member) = with_full_locks().await;
    // Left waiting, it would get them again when their locks end.
    member.wait_ms = 600_000;
    assert_eq!(member.fetch(100, &[]), []);
}

#[tokio::test]
async fn a_moved_group_goes_on_there_after_members_that_said_no_goodbye() {
    let builder = TestCluster::builder().topic("t", 1).config("ottla.http.listener", "127.0.0.1:0");
    let cluster = builder.start().await.unwrap();
    let at = cluster.bootstrap().to_owned();
    begin_early(&at);
    payload::produce(&cluster, "t", 0, 3).await;
    let mut one = Member::join(&at, "one");
    assert_eq!(one.fetch(10, &[]), [(0, 2, 1)]);
    assert!(one.fetch(10, &[(0, 2, ACCEPT)]).is_empty());
    drop(one);
    until("the end of its session", || {
        let text = get(cluster.http_address().unwrap(), "/metrics");
        let sessions = value(&text, "kafka_server_sharesessioncache_sharesessionscount")?;
        (sessions == 0.0).then_some(())
    });
    let mut client = Client::open(&at);
    let leave = json!({"GroupId": "g", "MemberId": "one", "MemberEpoch": -1});
    let left = client.ask(HEARTBEAT, 1, &leave);
    assert_eq!(left["ErrorCode"], 0, "{left}");
    seek(&at, 1);
    assert_eq!(Member::join(&at, "two").fetch(10, &[]), [(1, 2, 1)]);
}

#[tokio::test]
async fn a_group_that_begins_behind_the_end_waits_there() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let at = cluster.bootstrap().to_owned();
    seek(&at, 5);
    let mut member = Member::join(&at, "m");
    assert!(member.fetch(10, &[]).is_empty());
    payload::produce(&cluster, "t", 0, 7).await;
    assert_eq!(member.fetch(10, &[]), [(5, 6, 1)]);
}

#[tokio::test]
async fn a_new_leader_writes_the_dead_letters_of_the_old_one() {
    let builder = TestCluster::builder().topic("t", 1);
    let builder = builder.topic_with("dlq.t", |topic| {
        topic.partitions(1).config("errors.deadletterqueue.group.enable", "true")
    });
    let cluster = builder.start().await.unwrap();
    let at = cluster.bootstrap().to_owned();
    configure(&at, "errors.deadletterqueue.topic.name", "dlq.t");
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    let mut member = Member::join(&at, "m");
    let mut client = Client::open(&at);
    let topic =
        json!({"TopicId": member.topic, "Partitions": [{"Partition": 0, "LeaderEpoch": 0}]});
    let read = client.ask(READ_STATE, 0, &json!({"GroupId": "g", "Topics": [topic]}));
    let state_epoch = &read["Results"][0]["Partitions"][0]["StateEpoch"];
    // What the old leader kept: the only record is given up.
    let given_up =
        json!({"FirstOffset": 0, "LastOffset": 0, "DeliveryState": 3, "DeliveryCount": 5});
    let state = json!({
        "Partition": 0, "StateEpoch": state_epoch, "LeaderEpoch": 0, "StartOffset": 0,
        "StateBatches": [given_up],
    });
    let topic = json!({"TopicId": member.topic, "Partitions": [state]});
    let kept = client.ask(WRITE_STATE, 0, &json!({"GroupId": "g", "Topics": [topic]}));
    assert_eq!(kept["Results"][0]["Partitions"][0]["ErrorCode"], 0, "{kept}");
    assert!(member.fetch(10, &[]).is_empty());
    wait_for_letters(&at, 1);
}

#[tokio::test]
async fn records_too_large_for_the_dead_letter_topic_have_letters_too() {
    let builder = TestCluster::builder().topic("t", 1);
    let builder = builder.topic_with("dlq.t", |topic| {
        let topic = topic.partitions(1).config("errors.deadletterqueue.group.enable", "true");
        topic.config("max.message.bytes", "1000")
    });
    let cluster = builder.start().await.unwrap();
    let at = cluster.bootstrap().to_owned();
    begin_early(&at);
    configure(&at, "errors.deadletterqueue.topic.name", "dlq.t");
    configure(&at, "errors.deadletterqueue.copy.record.enable", "true");
    cluster.produce("t", 0, &[(b"k", b"v"), (b"k", &[b'v'; 2000]), (b"k", b"v")]).await.unwrap();
    let mut member = Member::join(&at, "m");
    assert_eq!(member.fetch(10, &[]), [(0, 2, 1)]);
    assert!(member.fetch(10, &[(0, 2, REJECT)]).is_empty());
    wait_for_letters(&at, 3);
}

#[tokio::test]
async fn a_new_leader_goes_on_where_the_old_one_was() {
    let cluster = TestCluster::builder().brokers(3).topic_with("t", |topic| topic.replicas(3));
    let mut cluster = cluster.start().await.unwrap();
    let from = cluster.address_of(1).to_owned();
    begin_early(&from);
    payload::produce(&cluster, "t", 0, 10).await;
    let topic = join(&from, "m");
    let lead = |cluster: &TestCluster, without: Option<i32>| {
        let living = (1..=3).filter(|id| Some(*id) != without);
        let addresses: Vec<(i32, String)> =
            living.map(|id| (id, cluster.address_of(id).to_owned())).collect();
        until("a leader that gives records", || {
            addresses.iter().find_map(|(id, address)| {
                let client = Client::open(address);
                let mut member =
                    Member { id: "m", topic: topic.clone(), client, epoch: 0, wait_ms: 50 };
                let answer = member.ask(6, &[]);
                let acquired =
                    answer["Responses"][0]["Partitions"][0]["AcquiredRecords"].as_array()?;
                let number = |of: &Value, name: &str| of[name].as_i64().unwrap();
                let of = |of: &Value| number(of, "FirstOffset")..=number(of, "LastOffset");
                let got: Vec<i64> = acquired.iter().flat_map(of).collect();
                (!got.is_empty()).then_some((*id, member, got))
            })
        })
    };
    let (first, mut member, got) = lead(&cluster, None);
    assert_eq!(got, [0, 1, 2, 3, 4, 5]);
    member.fetch(1, &[(0, 2, ACCEPT), (4, 4, ACCEPT)]);
    cluster.kill(first);
    let (_, _, got) = lead(&cluster, Some(first));
    let all = "nothing that was accepted comes again, and all the rest does";
    assert_eq!(got, [3, 5, 6, 7, 8, 9], "{all}");
}

#[tokio::test]
async fn a_group_begins_beyond_what_one_of_its_name_has_left() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let at = cluster.bootstrap().to_owned();
    begin_early(&at);
    cluster.produce("t", 0, &[(b"k", b"v"), (b"k", b"v")]).await.unwrap();
    // Another group has the share coordinators' topic made.
    let topic = join_group("h", &at, "m", &json!([0]));
    let left = json!({"Partition": 0, "StateEpoch": 1000, "StartOffset": 1});
    let left = json!({"GroupId": "g", "Topics": [{"TopicId": topic, "Partitions": [left]}]});
    until("a share coordinator", || {
        let kept = Client::open(&at).ask(INITIALIZE_STATE, 0, &left);
        (kept["Results"][0]["Partitions"][0]["ErrorCode"] == 0).then_some(())
    });
    assert_eq!(Member::join(&at, "m").fetch(10, &[]), [(0, 1, 1)]);
}

#[tokio::test]
async fn a_share_coordinator_that_is_away_keeps_no_group_from_the_partitions_of_others() {
    let builder = TestCluster::builder().brokers(3);
    let builder = builder.topic_with("t", |topic| topic.partitions(12).replicas(3));
    // Who coordinates a share partition has nobody to follow it.
    let builder = builder.config("share.coordinator.state.topic.replication.factor", "1");
    let builder = builder.config("share.coordinator.state.topic.min.isr", "1");
    let mut cluster = builder.start().await.unwrap();
    let at = cluster.address_of(1).to_owned();
    let all: Vec<i32> = (0..12).collect();
    join_group("h", &at, "m", &json!(all));
    cluster.kill(3);
    let body = json!({
        "GroupId": "g", "MemberId": "m", "MemberEpoch": 0, "SubscribedTopicNames": ["t"],
    });
    let (given, waited) = until("partitions", || {
        // Until it is missed, the broker that was killed may be named.
        let (_, address) = coordinator_of(&at).filter(|(node, _)| *node != 3)?;
        let began = Instant::now();
        let beat = Client::open(&address).ask(HEARTBEAT, 1, &body);
        let given = beat["Assignment"]["TopicPartitions"][0]["Partitions"].as_array()?.len();
        (given > 0).then(|| (given, began.elapsed()))
    });
    // For 15 s somebody else may take over.
    assert!(waited < Duration::from_secs(10), "{given} partitions after {waited:?}");
}
