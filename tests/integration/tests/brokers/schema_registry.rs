//! The schema registry on one broker: its storage in `_schemas`, the takeover of that topic, and restores.
//!
//! The REST API's answers are tested in `ottla_registry`.

mod access;
mod cluster;
mod listener;
mod validation;

use std::time::{Duration, Instant};

use ottla_broker::Broker;
use ottla_harness::{ErrorCode, HarnessError, TestCluster, TopicBuilder};
use ottla_integration::assert_served;
use ottla_integration::registry::{register, registration, rest, schema};
use ottla_registry::{DEFAULT_CONTEXT, Record, TOPIC};
use ottla_registry_server::{Caller, RegistryError, RestRequest};
use ottla_schema::wire::SchemaId;
use ottla_security::Principal;
use serde_json::{Value, json};

const LISTENER: &str = "ottla.schema.registry.listener";
const TAKEOVER: &str = "ottla.schema.registry.takeover";

fn url_of(cluster: &TestCluster, node: i32) -> String {
    cluster.schema_registry_url_of(node).unwrap().to_owned()
}

/// The key and value with which another registry stores a schema.
fn stored(id: i64, text: &str) -> (String, String) {
    let subject = format!("s{id}");
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
    let value =
        json!({"subject": subject, "version": 1, "id": id, "schema": text, "deleted": false});
    (key.to_string(), value.to_string())
}

/// Writes to the topic as another registry would.
async fn produce(cluster: &TestCluster, ids: &[i64]) -> Result<i64, HarnessError> {
    let records: Vec<_> = ids.iter().map(|id| stored(*id, &schema(&format!("s{id}")))).collect();
    let records: Vec<_> =
        records.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes())).collect();
    cluster.produce(TOPIC, 0, &records).await
}

fn is_refused(result: &Result<i64, HarnessError>) -> bool {
    matches!(result, Err(HarnessError::Refused { code: ErrorCode::InvalidTopicException, .. }))
}

fn delete_topic(address: &str) -> Value {
    let request = json!({"TopicNames": [TOPIC], "TimeoutMs": 15_000});
    assert_served(address, 20, 5, &request)["Responses"][0]["ErrorCode"].clone()
}

/// Sets a topic config with AlterConfigs (33) or IncrementalAlterConfigs (44).
fn alter(address: &str, api: i16, key: &str, value: &str) -> Value {
    let configs = json!([{"Name": key, "Value": value}]);
    let resource = json!({"ResourceType": 2, "ResourceName": TOPIC, "Configs": configs});
    assert_served(address, api, 1, &json!({"Resources": [resource]}))["Responses"][0]["ErrorCode"]
        .clone()
}

#[tokio::test]
async fn the_first_write_creates_the_topic_and_survives_a_restart() {
    let mut cluster = TestCluster::start().await.unwrap();
    let url = url_of(&cluster, 1);
    assert_eq!(rest(&url, "GET", "/subjects", ""), (200, json!([])));
    assert_eq!(rest(&url, "POST", "/subjects/a/versions", r#"{"schema":"?"}"#).0, 422);
    assert_eq!(delete_topic(cluster.bootstrap()), ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(register(&url, "a"), Some(1));
    let saved = cluster.save().await.unwrap();
    assert_eq!(register(&url, "b"), Some(2));
    cluster.restart().await.unwrap();
    assert_eq!(rest(&url, "GET", "/schemas/ids/2", "").1["schema"], schema("b"));
    cluster.load(&saved).await.unwrap();
    assert_eq!(rest(&url, "GET", "/subjects", "").1, json!(["a"]));
}

#[tokio::test]
async fn a_deleted_id_is_not_reused_after_compaction() {
    let mut cluster = TestCluster::builder()
        .config("log.cleaner.min.cleanable.ratio", "0")
        .start()
        .await
        .unwrap();
    let url = url_of(&cluster, 1);
    assert_eq!([register(&url, "a"), register(&url, "highest")], [Some(1), Some(2)]);
    for path in ["/subjects/highest", "/subjects/highest?permanent=true"] {
        assert_eq!(rest(&url, "DELETE", path, "").0, 200);
    }
    // The second pass removes the tombstones.
    for days in [30, 60] {
        cluster.later(Duration::from_secs(days * 86_400), TOPIC).await.unwrap();
    }
    let values =
        cluster.records(TOPIC).await.unwrap().into_iter().filter_map(|record| record.value);
    let mut values = values.map(|value| serde_json::from_slice::<Value>(&value).unwrap());
    assert!(values.all(|value| value["schema"] != schema("highest")), "not compacted");
    cluster.restart().await.unwrap();
    assert_eq!(rest(&url, "GET", "/schemas/ids/2", "").0, 404);
    assert_eq!(register(&url, "b"), Some(3));
}

/// With `MANY_SCHEMAS=100000`, `--release` and `--nocapture`, this also shows how long loading takes.
#[tokio::test]
async fn another_registrys_compressed_topic_is_taken_over() {
    let count: i64 = std::env::var("MANY_SCHEMAS").map_or(600, |count| count.parse().unwrap());
    let compressed = |topic: TopicBuilder| topic.compacted().config("compression.type", "gzip");
    let builder = TestCluster::builder().config(LISTENER, "").config(TAKEOVER, "start");
    let mut cluster = builder.topic_with(TOPIC, compressed).start().await.unwrap();
    for ids in (1..=count).collect::<Vec<_>>().chunks(500) {
        produce(&cluster, ids).await.unwrap();
    }
    cluster.produce(TOPIC, 0, &[(b"not", b"JSON")]).await.unwrap();
    cluster.configure(1, LISTENER, "127.0.0.1:0");
    let began = Instant::now();
    cluster.restart().await.unwrap();
    let url = url_of(&cluster, 1);
    assert_eq!(register(&url, "s7"), Some(7));
    println!("restarted and loaded {count} versions in {:?}", began.elapsed());
    assert!(is_refused(&produce(&cluster, &[1]).await));
    assert_eq!(register(&url, "new"), Some(count + 1));
}

#[tokio::test]
async fn the_topic_is_protected_from_the_first_write_until_the_registry_is_off() {
    let builder = TestCluster::builder().topic_with(TOPIC, TopicBuilder::compacted);
    let mut cluster = builder.start().await.unwrap();
    let (url, address) = (url_of(&cluster, 1), cluster.bootstrap().to_owned());
    for id in [1, 2] {
        produce(&cluster, &[id]).await.unwrap();
        assert_eq!(register(&url, &format!("s{id}")), Some(id));
    }
    assert_eq!(register(&url, "own"), Some(3));
    assert_eq!(rest(&url, "GET", "/subjects", "").1, json!(["own", "s1", "s2"]));

    let refused = ErrorCode::PolicyViolation.code();
    assert!(is_refused(&produce(&cluster, &[4]).await));
    assert_eq!(delete_topic(&address), refused);
    assert_eq!(alter(&address, 44, "cleanup.policy", "compact,delete"), refused);
    assert_eq!(alter(&address, 33, "segment.ms", "60000"), refused);
    assert_eq!(alter(&address, 44, "segment.ms", "60000"), 0);
    let grow = json!({"Topics": [{"Name": TOPIC, "Count": 2, "Assignments": null}]});
    assert_eq!(assert_served(&address, 37, 3, &grow)["Results"][0]["ErrorCode"], refused);
    let trim = json!({"Topics": [{"Name": TOPIC, "Partitions": [{"Offset": 1}]}]});
    assert_eq!(
        assert_served(&address, 21, 2, &trim)["Topics"][0]["Partitions"][0]["ErrorCode"],
        refused
    );

    cluster.configure(1, LISTENER, "");
    cluster.restart().await.unwrap();
    produce(&cluster, &[4]).await.unwrap();
    assert_eq!(delete_topic(&address), 0);
}

#[tokio::test]
async fn an_unusable_topic_is_reported_and_can_be_deleted() {
    for (partitions, cause) in [(2, "2 partitions"), (1, "cleanup.policy=compact")] {
        let builder = TestCluster::builder().config(TAKEOVER, "start").topic(TOPIC, partitions);
        let cluster = builder.start().await.unwrap();
        let (status, body) = rest(&url_of(&cluster, 1), "GET", "/schemas/ids/1", "");
        assert!(status == 500 && body.to_string().contains(cause), "{body}");
        assert_eq!(delete_topic(cluster.bootstrap()), 0);
        assert_eq!(register(&url_of(&cluster, 1), "a"), Some(1));
    }
}

async fn register_in_process(broker: &Broker, name: &str) -> Value {
    let caller = Caller { principal: Principal::anonymous(), address: [127, 0, 0, 1].into() };
    let request =
        RestRequest::new("POST", &format!("/subjects/{name}/versions"), registration(name));
    serde_json::from_slice(&broker.schema_registry().execute(&caller, request).await.body).unwrap()
}

#[tokio::test]
async fn a_server_has_no_registry_by_default() {
    let broker = crate::security::start(&["listeners=PLAINTEXT://127.0.0.1:0"]).await;
    assert_eq!(broker.schema_registry_url(), None);
    assert_eq!(register_in_process(&broker, "a").await["error_code"], 501);
    assert_eq!(broker.schema_registry().current_state().await.err(), Some(RegistryError::Disabled));
}

#[tokio::test]
async fn a_restore_leaves_a_gap_and_can_be_repeated() {
    let settings =
        ["listeners=PLAINTEXT://127.0.0.1:0", "ottla.schema.registry.listener=127.0.0.1:0"];
    let broker = crate::security::start(&settings).await;
    let registry = broker.schema_registry();
    // Together larger than one batch and than one read.
    let record = |id| {
        let (key, value) = stored(id, &(schema(&format!("s{id}")) + &" ".repeat(300_000)));
        Record { key: key.into_bytes(), value: Some(value.into_bytes()) }
    };
    let (export, changes) = ((1..=8).map(record).collect::<Vec<_>>(), registry.changes());
    registry.restore(export.clone(), 100).await.unwrap();
    assert!(register_in_process(&broker, "new").await["id"].as_i64().unwrap() >= 108);
    assert!(changes.has_changed().unwrap());
    assert_eq!(registry.restore(export, 100).await, Ok(()));
    assert_eq!(registry.restore(vec![record(9)], 100).await, Err(RegistryError::NotEmpty));

    let state = registry.current_state().await.unwrap();
    let found = state.schema(DEFAULT_CONTEXT, SchemaId::Number(8)).unwrap();
    assert!(registry.cached(&found).is_none());
    assert_eq!(registry.parse(&found).await.unwrap().unwrap().text(), schema("s8"));
    assert!(registry.cached(&found).is_some());
}
