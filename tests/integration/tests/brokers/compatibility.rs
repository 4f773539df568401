//! Tests details of Kafka's behaviour that clients rely on and that a broker can easily get wrong.
//!
//! They cover strings that are not UTF-8, a fetch's minimum bytes, topic auto-creation and timeouts. The
//! direct comparison with Kafka is in `tests/differential`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_differential::batch::Batch;
use ottla_differential::codec;
use ottla_differential::connection::{Connection, Received, decode_response, frame};
use ottla_differential::schema::Schemas;
use ottla_harness::TestCluster;
use ottla_integration::{assert_served, free_address, wait_until};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 9;
const FIND_COORDINATOR: i16 = 10;
const JOIN_GROUP: i16 = 11;
const DELETE_RECORDS: i16 = 21;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A placeholder for two bytes that are not UTF-8.
const LATIN: &str = "~~";

/// Sends a frame as it is.
fn call_raw(address: &str, key: i16, version: i16, frame: &[u8]) -> Value {
    let mut connection = Connection::open(address).unwrap();
    connection.send_raw(frame);
    match connection.receive(TIMEOUT).unwrap() {
        Received::Response(response) => decode_response(key, version, 1, &response).unwrap(),
        other => panic!("key {key} v{version}: {other:?}"),
    }
}

/// Waits for the group coordinator, as every client does first. This creates the offsets topic.
fn find_coordinator(address: &str, group: &str) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    let body = json!({"Key": group, "KeyType": 0});
    while assert_served(address, FIND_COORDINATOR, 1, &body)["ErrorCode"] != 0 {
        assert!(std::time::Instant::now() < deadline, "no coordinator for {group}");
    }
}

/// Sends a request with Latin-1 bytes in place of [`LATIN`].
fn call_with_latin1(address: &str, key: i16, version: i16, body: &Value) -> Value {
    let message = Schemas::get().request(key);
    let mut bytes = codec::encode(message, version, body).unwrap();
    let positions: Vec<usize> =
        (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"~~")).collect();
    assert!(!positions.is_empty(), "{body}");
    for at in positions {
        bytes[at..at + 2].copy_from_slice(b"\xe9\xe8");
    }
    call_raw(address, key, version, &frame(message, version, 1, &bytes))
}

#[test]
fn text_that_is_not_utf8_is_read_with_replacement_characters() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    let unknown = json!({"Topics": [{"Name": LATIN}, {"Name": "t"}]});
    let response = call_with_latin1(address, METADATA, 1, &unknown);
    assert_eq!(response["Topics"][0]["ErrorCode"], 17, "{response}");
    assert_eq!(response["Topics"][0]["Name"], "\u{fffd}\u{fffd}", "{response}");
    assert_eq!(response["Topics"][1]["ErrorCode"], 0, "{response}");
    find_coordinator(address, "g");
    // Includes a flexible version, in which lengths are varints.
    let protocols = json!([{"Name": "range", "Metadata": ""}]);
    for version in [4, 6] {
        let member = json!({
            "GroupId": LATIN, "SessionTimeoutMs": 10_000, "RebalanceTimeoutMs": 10_000, "MemberId": "",
            "ProtocolType": "consumer", "Protocols": protocols,
        });
        assert_eq!(call_with_latin1(address, JOIN_GROUP, version, &member)["ErrorCode"], 79);
    }
    let offset = json!({"PartitionIndex": 0, "CommittedOffset": 7, "CommittedMetadata": LATIN});
    let commit = json!({
        "GroupId": "g", "GenerationIdOrMemberEpoch": -1, "MemberId": "",
        "Topics": [{"Name": "t", "Partitions": [offset]}],
    });
    let response = call_with_latin1(address, OFFSET_COMMIT, 7, &commit);
    assert_eq!(response["Topics"][0]["Partitions"][0]["ErrorCode"], 0, "{response}");
    let request = json!({"GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": [0]}]});
    let response = assert_served(address, OFFSET_FETCH, 5, &request);
    assert_eq!(
        response["Topics"][0]["Partitions"][0]["Metadata"], "\u{fffd}\u{fffd}",
        "{response}"
    );
}

fn produce(address: &str, topic: &str, timeout_ms: i32, batch: &Batch) -> Value {
    let body = produce_body(topic, timeout_ms, batch);
    assert_served(address, PRODUCE, 8, &body)["Responses"][0]["PartitionResponses"][0].clone()
}

fn produce_body(topic: &str, timeout_ms: i32, batch: &Batch) -> Value {
    json!({
        "TransactionalId": null, "Acks": -1, "TimeoutMs": timeout_ms,
        "TopicData": [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch.hex()}]}],
    })
}

/// Only whole batches are sent, and they rarely add up to exactly the requested size.
#[test]
fn a_fetch_with_a_backlog_never_waits_for_min_bytes() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    let batch = Batch::new(10);
    let bytes = batch.encode().len();
    for _ in 0..3 {
        assert_eq!(produce(address, "t", 10_000, &batch)["ErrorCode"], 0);
    }
    let (limit, plenty) = (bytes * 2 + bytes / 2, 1 << 20);
    // The request's minimum bytes, partition maximum and response maximum.
    for (min_bytes, partition_max, max_bytes) in
        [(limit, limit, plenty), (limit, plenty, limit), (plenty, limit, limit)]
    {
        let partition =
            json!({"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": partition_max});
        let body = json!({
            "ReplicaId": -1, "MaxWaitMs": 600_000, "MinBytes": min_bytes, "MaxBytes": max_bytes,
            "Topics": [{"Topic": "t", "Partitions": [partition]}],
        });
        // If the broker waited for `MaxWaitMs`, the client would time out.
        let response = assert_served(address, FETCH, 4, &body);
        assert_eq!(response["Responses"][0]["Partitions"][0]["ErrorCode"], 0, "{response}");
    }
}

/// Clients such as librdkafka before 2.10 treat any other error code as fatal and fail their queued records.
#[test]
fn a_topic_that_cannot_be_auto_created_is_reported_as_unknown() {
    let builder = TestCluster::builder().config("default.replication.factor", "3").topic("a.b", 1);
    let cluster = builder.start_blocking().unwrap();
    let body =
        json!({"Topics": [{"Name": "new"}, {"Name": "a_b"}, {"Name": "a/b"}, {"Name": "a.b"}]});
    let response = assert_served(cluster.bootstrap(), METADATA, 1, &body);
    let codes =
        response["Topics"].as_array().unwrap().iter().map(|topic| topic["ErrorCode"].as_i64());
    let codes: Vec<i64> = codes.map(Option::unwrap).collect();
    assert_eq!(codes, [3, 3, 17, 0], "{response}");
}

/// The response has no address for that leader, so a client could not use its id.
#[test]
fn a_leader_without_the_clients_listener_is_reported_as_an_error() {
    // Clients of the second broker use the listener INSIDE, which the first broker lacks.
    let (first, second) = (free_address(), free_address());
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
    // The error code and the leader, by partition index.
    let response = |address: &str, version: i16| {
        let body = json!({"Topics": [{"Name": "t"}], "AllowAutoTopicCreation": false});
        let response = assert_served(address, METADATA, version, &body);
        let partitions =
            response["Topics"][0]["Partitions"].as_array().unwrap().iter().map(|partition| {
                let number = |field: &str| partition[field].as_i64().unwrap();
                (number("PartitionIndex"), (number("ErrorCode"), number("LeaderId")))
            });
        partitions.collect::<BTreeMap<_, _>>()
    };
    let leaders = wait_until("both lead", || {
        let leaders = response(outside, 6);
        let both = [1, 2].iter().all(|id| leaders.values().any(|leader| *leader == (0, *id)));
        both.then_some(leaders)
    });
    for (version, code) in [(5, 5), (6, 72)] {
        let expected = leaders
            .iter()
            .map(|(index, leader)| (*index, if leader.1 == 1 { (code, -1) } else { *leader }));
        let expected: BTreeMap<_, _> = expected.collect();
        wait_until("the second broker knows both leaders", || {
            (response(inside, version) == expected).then_some(())
        });
    }
}

/// With one replica, Kafka commits records as soon as they are appended.
#[test]
fn a_single_replica_accepts_records_with_a_zero_timeout() {
    let cluster = TestCluster::builder().disk().topic("t", 1).start_blocking().unwrap();
    for offset in 0..5 {
        let response = produce(cluster.bootstrap(), "t", 0, &Batch::new(1));
        assert_eq!(
            (&response["ErrorCode"], &response["BaseOffset"]),
            (&json!(0), &json!(offset)),
            "{response}"
        );
    }
}

/// DeleteRecords is the only way to free space in such a topic.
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
        let response = assert_served(cluster.bootstrap(), DELETE_RECORDS, 1, &body);
        assert_eq!(response["Topics"][0]["Partitions"][0]["ErrorCode"], code, "{response}");
    }
}

/// Tools that restore groups write to internal topics with this client id.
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
    let committed = |response: Value| response["Topics"][0]["Partitions"][0]["ErrorCode"].clone();
    assert_eq!(committed(assert_served(address, OFFSET_COMMIT, 7, &commit)), 0);
    let body = produce_body("__consumer_offsets", 10_000, &Batch::new(1));
    let bytes = codec::encode(Schemas::get().request(PRODUCE), 8, &body).unwrap();
    for (client, code) in [("somebody", 17), ("__admin_client", 0)] {
        let mut request = [PRODUCE.to_be_bytes(), 8_i16.to_be_bytes()].concat();
        request.extend(1_i32.to_be_bytes());
        request.extend(i16::try_from(client.len()).unwrap().to_be_bytes());
        request.extend(client.as_bytes());
        request.extend(&bytes);
        let length = u32::try_from(request.len()).unwrap().to_be_bytes();
        let response = call_raw(address, PRODUCE, 8, &[&length[..], &request].concat());
        assert_eq!(
            response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], code,
            "{response}"
        );
    }
    assert_eq!(
        committed(assert_served(address, OFFSET_COMMIT, 7, &commit)),
        0,
        "offset commits still succeed"
    );
}
