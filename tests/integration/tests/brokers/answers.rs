//! Answers that clients of Kafka count on, where a broker is easily right by its own lights.
//!
//! Owns: text that is not UTF-8, the least of a fetch, topics made on the way, limits of time. Never: what a
//! real Kafka is asked side by side (`tests/differential`).

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::time::Duration;

use ottla_differential::batch::Batch;
use ottla_differential::codec;
use ottla_differential::connection::{Connection, Reply, frame, open_response};
use ottla_differential::schema::Schemas;
use ottla_harness::TestCluster;
use ottla_integration::{ask, until};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 9;
const FIND_COORDINATOR: i16 = 10;
const JOIN_GROUP: i16 = 11;
const DELETE_RECORDS: i16 = 21;

const PATIENCE: Duration = Duration::from_secs(20);

/// Stands for two bytes that are not UTF-8.
const LATIN: &str = "~~";

/// Sends a frame as it is.
fn ask_raw(address: &str, key: i16, version: i16, frame: &[u8]) -> Value {
    let mut connection = Connection::open(address).unwrap();
    connection.send_raw(frame);
    match connection.receive(PATIENCE).unwrap() {
        Reply::Answer(answer) => open_response(key, version, 1, &answer).unwrap(),
        other => panic!("key {key} v{version}: {other:?}"),
    }
}

/// Has the coordinator of groups there, as every client does first: that makes the topic of their offsets.
fn find_coordinator(address: &str, group: &str) {
    let deadline = std::time::Instant::now() + PATIENCE;
    let body = json!({"Key": group, "KeyType": 0});
    while ask(address, FIND_COORDINATOR, 1, &body)["ErrorCode"] != 0 {
        assert!(std::time::Instant::now() < deadline, "no coordinator for {group}");
    }
}

/// Asks with Latin-1 in place of [`LATIN`].
fn ask_in_latin(address: &str, key: i16, version: i16, body: &Value) -> Value {
    let message = Schemas::get().request(key);
    let mut bytes = codec::encode(message, version, body).unwrap();
    let places: Vec<usize> =
        (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"~~")).collect();
    assert!(!places.is_empty(), "{body}");
    for at in places {
        bytes[at..at + 2].copy_from_slice(b"\xe9\xe8");
    }
    ask_raw(address, key, version, &frame(message, version, 1, &bytes))
}

#[test]
fn text_that_is_not_utf8_is_read_with_replacement_characters() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    let unknown = json!({"Topics": [{"Name": LATIN}, {"Name": "t"}]});
    let told = ask_in_latin(address, METADATA, 1, &unknown);
    assert_eq!(told["Topics"][0]["ErrorCode"], 17, "{told}");
    assert_eq!(told["Topics"][0]["Name"], "\u{fffd}\u{fffd}", "{told}");
    assert_eq!(told["Topics"][1]["ErrorCode"], 0, "{told}");
    find_coordinator(address, "g");
    // In a flexible version, whose lengths have no fixed size.
    let protocols = json!([{"Name": "range", "Metadata": ""}]);
    for version in [4, 6] {
        let member = json!({
            "GroupId": LATIN, "SessionTimeoutMs": 10_000, "RebalanceTimeoutMs": 10_000, "MemberId": "",
            "ProtocolType": "consumer", "Protocols": protocols,
        });
        assert_eq!(ask_in_latin(address, JOIN_GROUP, version, &member)["ErrorCode"], 79);
    }
    let offset = json!({"PartitionIndex": 0, "CommittedOffset": 7, "CommittedMetadata": LATIN});
    let commit = json!({
        "GroupId": "g", "GenerationIdOrMemberEpoch": -1, "MemberId": "",
        "Topics": [{"Name": "t", "Partitions": [offset]}],
    });
    let told = ask_in_latin(address, OFFSET_COMMIT, 7, &commit);
    assert_eq!(told["Topics"][0]["Partitions"][0]["ErrorCode"], 0, "{told}");
    let asked = json!({"GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": [0]}]});
    let told = ask(address, OFFSET_FETCH, 5, &asked);
    assert_eq!(told["Topics"][0]["Partitions"][0]["Metadata"], "\u{fffd}\u{fffd}", "{told}");
}

fn produce(address: &str, topic: &str, timeout_ms: i32, batch: &Batch) -> Value {
    let body = produce_body(topic, timeout_ms, batch);
    ask(address, PRODUCE, 8, &body)["Responses"][0]["PartitionResponses"][0].clone()
}

fn produce_body(topic: &str, timeout_ms: i32, batch: &Batch) -> Value {
    json!({
        "TransactionalId": null, "Acks": -1, "TimeoutMs": timeout_ms,
        "TopicData": [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch.hex()}]}],
    })
}

/// Only whole batches are sent, which seldom come to exactly what is asked for.
#[test]
fn a_reader_with_a_backlog_never_waits_for_its_least() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    let batch = Batch::of(10);
    let bytes = batch.encode().len();
    for _ in 0..3 {
        assert_eq!(produce(address, "t", 10_000, &batch)["ErrorCode"], 0);
    }
    let (limit, plenty) = (bytes * 2 + bytes / 2, 1 << 20);
    // The least, the most of the partition, the most of the answer.
    for (least, of_partition, most) in
        [(limit, limit, plenty), (limit, plenty, limit), (plenty, limit, limit)]
    {
        let partition =
            json!({"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": of_partition});
        let body = json!({
            "ReplicaId": -1, "MaxWaitMs": 600_000, "MinBytes": least, "MaxBytes": most,
            "Topics": [{"Topic": "t", "Partitions": [partition]}],
        });
        // An answer that waits for its time is not here within the client's patience.
        let told = ask(address, FETCH, 4, &body);
        assert_eq!(told["Responses"][0]["Partitions"][0]["ErrorCode"], 0, "{told}");
    }
}

/// Clients such as librdkafka before 2.10 take every other code for final and fail what they hold.
#[test]
fn a_topic_that_cannot_be_made_yet_is_unknown_and_no_more() {
    let builder = TestCluster::builder().config("default.replication.factor", "3").topic("a.b", 1);
    let cluster = builder.start_blocking().unwrap();
    let body =
        json!({"Topics": [{"Name": "new"}, {"Name": "a_b"}, {"Name": "a/b"}, {"Name": "a.b"}]});
    let told = ask(cluster.bootstrap(), METADATA, 1, &body);
    let codes = told["Topics"].as_array().unwrap().iter().map(|topic| topic["ErrorCode"].as_i64());
    let codes: Vec<i64> = codes.map(Option::unwrap).collect();
    assert_eq!(codes, [3, 3, 17, 0], "{told}");
}

/// Its address is in no answer, so a client that was told its id would look for it in vain.
#[test]
fn a_leader_without_the_listener_of_the_client_is_told_as_such() {
    let bound: Vec<TcpListener> =
        (0..2).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let own: Vec<_> = bound.iter().map(|of| of.local_addr().unwrap()).collect();
    drop(bound);
    // What a client of the second broker is told goes by INSIDE, which the first one lacks.
    let (first, second) = (own[0], own[1]);
    let inside = "INSIDE://127.0.0.1:0,PLAINTEXT://127.0.0.1:0";
    let cluster = TestCluster::builder()
        .brokers(2)
        .config("controller.quorum.voters", &format!("1@{first},2@{second}"))
        .config(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
        )
        .config_of(1, "listeners", &format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{first}"))
        .config_of(2, "listeners", &format!("{inside},CONTROLLER://{second}"))
        .topic("t", 2)
        .start_blocking()
        .unwrap();
    let (outside, inside) = cluster.bootstrap().split_once(',').unwrap();
    // The code and the leader of each partition, by its number.
    let told = |address: &str, version: i16| {
        let body = json!({"Topics": [{"Name": "t"}], "AllowAutoTopicCreation": false});
        let told = ask(address, METADATA, version, &body);
        let partitions = told["Topics"][0]["Partitions"].as_array().unwrap().iter().map(|of| {
            let number = |field: &str| of[field].as_i64().unwrap();
            (number("PartitionIndex"), (number("ErrorCode"), number("LeaderId")))
        });
        partitions.collect::<BTreeMap<_, _>>()
    };
    let led = until("both lead", || {
        let led = told(outside, 6);
        let both = [1, 2].iter().all(|id| led.values().any(|of| *of == (0, *id)));
        both.then_some(led)
    });
    for (version, code) in [(5, 5), (6, 72)] {
        let expected =
            led.iter().map(|(index, of)| (*index, if of.1 == 1 { (code, -1) } else { *of }));
        let expected: BTreeMap<_, _> = expected.collect();
        until("the second broker knows both leaders", || {
            (told(inside, version) == expected).then_some(())
        });
    }
}

/// With one replica Kafka has records the moment that they are appended.
#[test]
fn a_single_replica_takes_records_however_short_the_time() {
    let cluster = TestCluster::builder().disk().topic("t", 1).start_blocking().unwrap();
    for offset in 0..5 {
        let told = produce(cluster.bootstrap(), "t", 0, &Batch::of(1));
        assert_eq!(
            (&told["ErrorCode"], &told["BaseOffset"]),
            (&json!(0), &json!(offset)),
            "{told}"
        );
    }
}

/// Nothing else makes room there.
#[test]
fn records_of_a_topic_without_a_policy_can_be_deleted() {
    let builder = TestCluster::builder()
        .topic_with("kept", |topic| topic.config("cleanup.policy", ""))
        .topic_with("compacted", |topic| topic.compacted());
    let cluster = builder.start_blocking().unwrap();
    for (topic, code) in [("kept", 0), ("compacted", 44)] {
        let partitions = json!([{"PartitionIndex": 0, "Offset": -1}]);
        let body =
            json!({"Topics": [{"Name": topic, "Partitions": partitions}], "TimeoutMs": 10_000});
        let told = ask(cluster.bootstrap(), DELETE_RECORDS, 1, &body);
        assert_eq!(told["Topics"][0]["Partitions"][0]["ErrorCode"], code, "{told}");
    }
}

/// Tools that restore groups write there under this name.
#[test]
fn the_admin_client_may_write_to_internal_topics() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    find_coordinator(address, "g");
    let offset = json!({"PartitionIndex": 0, "CommittedOffset": 7, "CommittedMetadata": ""});
    let commit = json!({
        "GroupId": "g", "GenerationIdOrMemberEpoch": -1, "MemberId": "",
        "Topics": [{"Name": "t", "Partitions": [offset]}],
    });
    let committed = |told: Value| told["Topics"][0]["Partitions"][0]["ErrorCode"].clone();
    assert_eq!(committed(ask(address, OFFSET_COMMIT, 7, &commit)), 0);
    let body = produce_body("__consumer_offsets", 10_000, &Batch::of(1));
    let bytes = codec::encode(Schemas::get().request(PRODUCE), 8, &body).unwrap();
    for (client, code) in [("somebody", 17), ("__admin_client", 0)] {
        let mut request = [PRODUCE.to_be_bytes(), 8_i16.to_be_bytes()].concat();
        request.extend(1_i32.to_be_bytes());
        request.extend(i16::try_from(client.len()).unwrap().to_be_bytes());
        request.extend(client.as_bytes());
        request.extend(&bytes);
        let length = u32::try_from(request.len()).unwrap().to_be_bytes();
        let told = ask_raw(address, PRODUCE, 8, &[&length[..], &request].concat());
        assert_eq!(told["Responses"][0]["PartitionResponses"][0]["ErrorCode"], code, "{told}");
    }
    assert_eq!(committed(ask(address, OFFSET_COMMIT, 7, &commit)), 0, "groups go on");
}
