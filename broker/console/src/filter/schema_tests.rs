//! Searches Avro records as a partition's leader does, against a registry that lags and has ACLs.

use std::future::ready;

use futures_util::future::BoxFuture;
use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
use ottla_platform::background::ThreadPriority;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};
use ottla_registry::{
    Environment, HttpRequest, Outcome, Permission, Request, Resource, SchemaRef, State,
};
use ottla_schema::{Format, Schema, wire};
use serde_json::{Value, json};

use super::*;
use crate::decoder::SCHEMAS_MAX;
use crate::mock::response_frame;

/// Has schema 1, which the viewer may read, and schema 2, which it may not.
#[derive(Debug, Default)]
struct MockRegistry(State);

impl MockRegistry {
    fn shared() -> Arc<dyn SchemaRegistry> {
        let mut registry = Self::default();
        for name in ["open", "secret"] {
            let state = json!({"type": "enum", "name": "State", "symbols": ["NEW", "SHIPPED"]});
            let fields = json!([{"name": "state", "type": state}]);
            let schema = json!({"type": "record", "name": name, "fields": fields});
            let body = json!({"schema": schema.to_string()}).to_string();
            let outcome =
                registry.handle("POST", &format!("/subjects/{name}/versions"), body.as_bytes());
            for record in outcome.records {
                registry.0.apply(&record.key, record.value.as_deref()).unwrap();
            }
        }
        Arc::new(registry)
    }

    fn handle(&self, method: &str, target: &str, body: &[u8]) -> Outcome {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let http = HttpRequest { method, path, query, content_type: None, accept: None, body };
        let authorizer =
            |needed: Permission<'_>| method == "POST" || needed.resource == Resource::Topic("open");
        let environment = Environment {
            now_ms: 0,
            cluster_id: "",
            batch_bytes_max: 1 << 20,
            edition_refusal: None,
            unclean_elections: 0,
            failover_offset: None,
            earlier_losses: 0,
            authorizer: &authorizer,
        };
        ottla_registry::handle(&self.0, &Request::parse(&http).unwrap(), &environment)
    }
}

impl SchemaRegistry for MockRegistry {
    fn send<'a>(
        &'a self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, (u16, Bytes)> {
        let response = self.handle(method, target, &body).response;
        Box::pin(ready((response.status, Bytes::from(response.body))))
    }

    fn state(&self) -> Arc<State> {
        Arc::default()
    }

    fn current_state(&self) -> BoxFuture<'_, Result<Arc<State>, String>> {
        Box::pin(ready(Ok(Arc::new(self.0.clone()))))
    }

    fn parse<'a>(&'a self, schema: SchemaRef<'a>) -> BoxFuture<'a, Result<Arc<Schema>, String>> {
        Box::pin(ready(Ok(Arc::new(schema.source().unwrap().parse().unwrap()))))
    }
}

fn avro(id: i32, symbol: u8) -> Vec<u8> {
    wire::frame(id, Format::Avro, &[], &[2 * symbol])
}

fn filter_for(find: Value) -> SearchFilter {
    let find = serde_json::from_value(find).unwrap();
    let spans = BTreeMap::from([(0, Span { low: 0, next: 0, high: 1000 })]);
    SearchFilter { find, limit: 100, backwards: false, is_open: false, spans, uses_schemas: true }
}

fn by_field() -> Value {
    json!({"field": {"part": "value", "path": "state", "operator": "eq", "value": "SHIPPED"}})
}

fn fetched(values: &[Vec<u8>]) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::new(Codec::None, None));
    for value in values {
        batch
            .push(NewRecord { value: Some(value.as_slice()), ..NewRecord::at(Timestamp(1)) })
            .unwrap();
    }
    let data = PartitionData::default().with_records(Some(batch.build().unwrap()));
    let topic = FetchableTopicResponse::default().with_partitions(vec![data]);
    response_frame(&FetchResponse::default().with_responses(vec![topic]), FETCH_VERSION)
}

async fn search(find: Value, values: &[Vec<u8>]) -> ScanResult {
    let (thread, registry) = (BackgroundThread::new(ThreadPriority::Low), MockRegistry::shared());
    let filtered = filter_for(find).filter_frame(fetched(values), &thread, Some(registry)).await;
    let (_, response): (_, FetchResponse) = frame::decode(filtered, FETCH_VERSION).unwrap();
    let data = &response.responses[0].partitions[0];
    serde_json::from_slice(&data.unknown_tagged_fields[&SCAN_RESULT_TAG]).unwrap()
}

#[tokio::test]
async fn a_search_decodes_only_with_schemas_that_the_viewer_may_read() {
    let values = [avro(1, 0), avro(1, 1), avro(2, 1), br#"{"state":"SHIPPED"}"#.to_vec()];
    for find in [json!({"text": "shipped"}), by_field()] {
        let result = search(find, &values).await;
        assert_eq!(result.records.iter().map(|row| row.offset).collect::<Vec<_>>(), [1, 3]);
        assert!(result.undecoded.unwrap().contains("Not authorized"));
    }
}

#[tokio::test]
async fn a_record_must_match_all_fields_or_any_of_them() {
    let values = [r#"{"a":1,"b":1}"#, r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#, r#"{"a":2}"#, "a"];
    let values = values.map(|value| value.as_bytes().to_vec());
    let is_one = |part, path| json!({"part": part, "path": path, "operator": "eq", "value": "1"});
    for (find, expected) in [
        (json!({"fields": [is_one("value", "a"), is_one("value", "b")]}), &[0][..]),
        (json!({"field": is_one("value", "a"), "fields": [is_one("value", "b")]}), &[0]),
        (json!({"fields": [is_one("value", "a"), is_one("value", "b")], "any": true}), &[0, 1, 2]),
        (json!({"fields": [is_one("key", "a"), is_one("value", "a")]}), &[]),
        (json!({"fields": [is_one("key", "a"), is_one("value", "a")], "any": true}), &[0, 1]),
        (json!({"any": true}), &[0, 1, 2, 3, 4]),
    ] {
        let rows = search(find.clone(), &values).await.records;
        assert_eq!(rows.iter().map(|row| row.offset).collect::<Vec<_>>(), expected, "{find}");
    }
    let many = json!({"fields": vec![is_one("value", "a"); 9]});
    assert!(
        serde_json::from_value::<SearchTerm>(many).unwrap_err().to_string().contains("8 fields")
    );
}

#[tokio::test]
async fn a_preview_has_json_or_the_reason_why_not() {
    let long = 1_700_000_000_000_i64.to_be_bytes().to_vec();
    let rows = search(json!({}), &[avro(1, 1), avro(1, 9), avro(3, 0), long]).await.records;
    let decoded: Vec<Value> = rows.iter().map(|row| json!(row.value)["decoded"].take()).collect();
    assert_eq!(decoded[0]["json"], r#"{"state":"SHIPPED"}"#);
    assert_eq!(decoded[0]["schema"], json!({"subject": "open", "version": 1}));
    assert!(decoded[1]["error"].as_str().unwrap().contains("field state"));
    assert_eq!(decoded[2]["error"], "the registry has no schema with id 3");
    assert_eq!(decoded[3], Value::Null);
}

#[tokio::test]
async fn a_scan_ends_early_after_many_different_ids() {
    let values: Vec<_> = (10..900).map(|id| avro(id, 0)).collect();
    assert_eq!(search(by_field(), &values).await.next, SCHEMAS_MAX as i64);
}

#[tokio::test]
async fn a_leader_that_cannot_decode_does_not_filter() {
    let by_text = || filter_for(json!({"text": "shipped"}));
    assert!(SearchFilter { uses_schemas: false, ..by_text() }.is_byte_search());
    assert!(!SearchFilter { uses_schemas: false, ..filter_for(by_field()) }.is_byte_search());
    assert!(!by_text().is_byte_search());
    let (thread, all) = (BackgroundThread::new(ThreadPriority::Low), fetched(&[avro(1, 1)]));
    assert_eq!(by_text().filter_frame(all.clone(), &thread, None).await, all);
}
