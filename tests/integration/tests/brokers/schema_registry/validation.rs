//! Schema validation in Produce.

use ottla_differential::codec::hex;
use ottla_differential::connection::Received;
use ottla_harness::{Builder, HarnessError, TestCluster, TopicBuilder};
use ottla_integration::http::{get, metric_value};
use ottla_integration::registry::{rest, schema};
use ottla_integration::{Client, wait_until};
use ottla_protocol::model::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchBuilder, Codec, NewRecord};
use ottla_registry::TOPIC;
use ottla_schema::{Format, wire};
use serde_json::{Value, json};

use super::{LISTENER, url_of};

const LEVEL: &str = "ottla.value.schema.validation";
const ORDER: &str =
    r#"{"type":"record","name":"Order","fields":[{"name":"note","type":"string"}]}"#;
const NULL: NewRecord<'static> = NewRecord::at(Timestamp::NONE);
const NOT_ENOUGH_REPLICAS: i64 = 19;
const INVALID_RECORD: i64 = 87;

fn with_topic(configs: &'static [(&str, &str)]) -> Builder {
    TestCluster::builder().topic_with("t", |topic| {
        configs.iter().fold(topic, |topic, &(key, value)| topic.config(key, value))
    })
}

/// Registers a schema, and returns the prefix of its records.
fn register(url: &str, subject: &str, (format, text): (Format, &str)) -> Vec<u8> {
    let body = json!({"schemaType": format.name(), "schema": text}).to_string();
    let (status, body) = rest(url, "POST", &format!("/subjects/{subject}/versions"), &body);
    assert_eq!(status, 200, "{body}");
    wire::frame(body["id"].as_i64().unwrap() as i32, format, wire::FIRST_MESSAGE, b"")
}

fn value(value: &[u8]) -> NewRecord<'_> {
    NewRecord { value: Some(value), ..NULL }
}

fn batch(codec: Codec, records: &[NewRecord<'_>]) -> BatchBuilder {
    let mut batch = BatchBuilder::new(codec.into());
    records.iter().for_each(|record| batch.push(*record).unwrap());
    batch
}

fn request(partition: i32, batch: BatchBuilder) -> Value {
    let data = json!({"Index": partition, "Records": hex(&batch.build().unwrap())});
    let topics = json!([{"Name": "t", "PartitionData": [data]}]);
    json!({"TransactionalId": null, "Acks": -1, "TimeoutMs": 20_000, "TopicData": topics})
}

fn outcome(response: &Value) -> Value {
    response["Responses"][0]["PartitionResponses"][0].clone()
}

fn produce(cluster: &TestCluster, codec: Codec, records: &[NewRecord<'_>]) -> Value {
    outcome(&Client::open(cluster.bootstrap()).call(0, 9, &request(0, batch(codec, records))))
}

fn refusals(cluster: &TestCluster, node: i32) -> [Option<f64>; 2] {
    let metrics = get(cluster.http_address_of(node).unwrap(), "/metrics");
    ["invalid", "unavailable"].map(|reason| {
        let series = format!(r#"ottla_schema_validation_refusals_total{{reason="{reason}"}}"#);
        metric_value(&metrics, &series)
    })
}

fn assert_invalid(outcome: &Value, indexes: &[i64], text: &str) {
    assert_eq!(outcome["ErrorCode"], INVALID_RECORD, "{outcome}");
    let errors = outcome["RecordErrors"].as_array().unwrap().iter();
    let found: Vec<_> = errors.map(|error| error["BatchIndex"].as_i64().unwrap()).collect();
    assert_eq!(found, indexes, "{outcome}");
    assert!(outcome["ErrorMessage"].as_str().unwrap().contains(text), "{outcome}");
}

#[tokio::test]
async fn a_bad_payload_refuses_its_batch_in_every_format_and_codec() {
    let proto = r#"syntax = "proto3"; message Order { string note = 1; }"#;
    let json = r#"{"type":"object","properties":{"note":{"type":"string"}}}"#;
    let cases: [(_, &[u8], &[u8]); 3] = [
        ((Format::Avro, ORDER), b"\x02a", b"\x02\xff"),
        ((Format::Protobuf, proto), b"\x0a\x01a", b"\x0a\x01\xff"),
        ((Format::Json, json), br#"{"note":"a"}"#, br#"{"note":1}"#),
    ];
    for (schema, payload, bad) in cases {
        let cluster =
            with_topic(&[(LEVEL, "payload"), ("compression.type", "lz4")]).start().await.unwrap();
        let prefix = register(&url_of(&cluster, 1), "t-value", schema);
        let [good, bad] = [payload, bad].map(|payload| [&prefix[..], payload].concat());
        let headers = [(wire::VALUE_HEADER, Some(&prefix[..]))];
        let by_header = NewRecord { headers: &headers, ..value(payload) };
        for (codec, offset) in Codec::ALL.into_iter().zip([0, 3, 6, 9, 12]) {
            let refused = produce(&cluster, codec, &[value(&good), value(&bad), NULL, value(b"")]);
            assert_invalid(&refused, &[1, 3], "value of record 1 is invalid: field note");
            let accepted = produce(&cluster, codec, &[value(&good), NULL, by_header]);
            assert_eq!(accepted["BaseOffset"], offset, "{accepted}");
        }
    }
}

#[tokio::test]
async fn each_strategy_requires_its_own_subject() {
    for (strategy, subject) in [
        ("TopicNameStrategy", "t-key"),
        ("io.confluent.kafka.serializers.subject.RecordNameStrategy", "Order"),
        ("TopicRecordNameStrategy", "t-Order"),
    ] {
        let builder = TestCluster::builder().topic_with("t", |topic| {
            topic
                .config("confluent.key.schema.validation", "true")
                .config("confluent.key.subject.name.strategy", strategy)
        });
        let cluster = builder.start().await.unwrap();
        let key = register(&url_of(&cluster, 1), "other", (Format::Avro, ORDER));
        // Neither the key's missing payload nor the value is checked.
        let records = [NewRecord { key: Some(&key), ..value(b"plain") }];
        let refused = produce(&cluster, Codec::None, &records);
        assert_invalid(&refused, &[0], &format!("under subject {subject}"));
        register(&url_of(&cluster, 1), subject, (Format::Avro, ORDER));
        assert_eq!(produce(&cluster, Codec::None, &records)["BaseOffset"], 0);
    }
}

#[tokio::test]
async fn large_transactional_and_unacknowledged_batches_are_validated() {
    let cluster = with_topic(&[(LEVEL, "id")]).start().await.unwrap();
    let good = register(&url_of(&cluster, 1), "t-value", (Format::Avro, ORDER));
    let large = [good.clone(), vec![0; 5 << 20]].concat();
    assert_invalid(&produce(&cluster, Codec::Zstd, &[value(&large), value(b"")]), &[1], "id");

    let mut client = Client::open(cluster.bootstrap());
    let producer = wait_until("a producer id", || {
        client.call(10, 2, &json!({"Key": "x", "KeyType": 1}));
        let init = json!({"TransactionalId": "x", "TransactionTimeoutMs": 600_000});
        Some(client.call(22, 1, &init)).filter(|response| response["ErrorCode"] == 0)
    });
    let id = ProducerId(producer["ProducerId"].as_i64().unwrap());
    let epoch = ProducerEpoch(producer["ProducerEpoch"].as_i64().unwrap() as i16);
    for (record, code) in [(value(b""), INVALID_RECORD), (value(&good), 0)] {
        let mut body = request(
            0,
            batch(Codec::None, &[record]).with_producer(id, epoch, 0).with_transactional(),
        );
        body["TransactionalId"] = json!("x");
        assert_eq!(outcome(&client.call(0, 12, &body))["ErrorCode"], code);
    }

    let mut body = request(0, batch(Codec::None, &[value(b"")]));
    body["Acks"] = json!(0);
    client.send(0, 9, &body);
    assert!(matches!(client.receive_frame(), Received::Closed));
    assert_eq!(produce(&cluster, Codec::Zstd, &[value(&large)])["BaseOffset"], 1);
}

#[tokio::test]
async fn a_new_schema_passes_on_another_broker_and_a_lost_registry_is_retriable() {
    let builder = TestCluster::builder().brokers(3).topic_with(TOPIC, TopicBuilder::compacted);
    let builder = builder.topic_with("t", |topic| topic.partitions(3).config(LEVEL, "payload"));
    let mut cluster = builder.config("ottla.http.listener", "127.0.0.1:0").start().await.unwrap();
    let writer = cluster.leader(TOPIC, 0).await.unwrap();
    let partition = i32::from(cluster.leader("t", 0).await.unwrap() == writer);
    let leader = cluster.leader("t", partition).await.unwrap();
    let (url, mut client) = (url_of(&cluster, writer), Client::open(cluster.address_of(leader)));
    assert_eq!(rest(&url, "PUT", "/config", r#"{"compatibility":"NONE"}"#).0, 200);
    // The null record needs no lookup, and must not overtake the one before it.
    let mut pipeline = |data: &[u8], first: i32| {
        let sent = [(value(data), first), (NULL, first + 1)].map(|(record, sequence)| {
            let batch = batch(Codec::None, &[record]).with_producer(
                ProducerId(7),
                ProducerEpoch(0),
                sequence,
            );
            client.send(0, 9, &request(partition, batch))
        });
        sent.map(|id| outcome(&client.receive(0, 9, id))["ErrorCode"].as_i64().unwrap())
    };
    for round in 0..5 {
        let data = register(&url, "t-value", (Format::Avro, &schema(&format!("r{round}"))));
        assert_eq!(pipeline(&data, 2 * round), [0, 0]);
    }
    cluster.kill(writer);
    assert_eq!(pipeline(&[0, 0, 0, 0, 99], 10), [NOT_ENOUGH_REPLICAS; 2]);
    assert_eq!(pipeline(&[0, 0, 0, 0, 1], 10), [0, 0]);

    assert_eq!(refusals(&cluster, leader), [Some(0.0), Some(1.0)]);
    client.call(0, 9, &request(partition, batch(Codec::None, &[value(b""), value(b"")])));
    assert_eq!(refusals(&cluster, leader), [Some(1.0), Some(1.0)], "batches are counted");
}

#[tokio::test]
async fn validation_cannot_be_turned_on_without_the_registry() {
    let started = with_topic(&[(LEVEL, "id")]).config(LISTENER, "").start().await;
    assert!(
        matches!(started, Err(HarnessError::Topic { message, .. }) if message.contains(LISTENER))
    );
}

#[tokio::test]
async fn another_context_cannot_bypass_the_topics_subject() {
    let cluster = with_topic(&[(LEVEL, "id")]).start().await.unwrap();
    let url = url_of(&cluster, 1);
    let staged = register(&url, ":.staging:t-value", (Format::Avro, r#""null""#));
    assert_eq!(produce(&cluster, Codec::None, &[value(&staged)])["BaseOffset"], 0);
    // Takes the staged schema's id in the default context.
    register(&url, "other", (Format::Avro, r#""int""#));
    let own = register(&url, "t-value", (Format::Avro, ORDER));
    let refused = produce(&cluster, Codec::None, &[value(&own), value(&staged)]);
    assert_invalid(&refused, &[1], "under subject t-value");
}
