//! Kafka Connect's JSON, keys and event types, in a table with record types and in one from before them.

use ottla_config::iceberg::Mode;
use ottla_iceberg_model::cursor::Row;
use serde_json::{Value, json};

use crate::table::{Table, read, rows};

fn table(has_record_types: bool) -> Table {
    let mut table = Table::new(Mode::Json);
    table.settings.columns.rules.has_record_types = has_record_types;
    table.settings.columns = table.settings.columns.clone().with_kafka_columns();
    table
}

fn wrapped(fields: Value, payload: Value) -> String {
    let schema = json!({"type": "struct", "name": "shop.Value", "fields": fields});
    format!(r#"{{"schema":{schema},"payload":{payload}}}"#)
}

fn decimal(name: &str) -> Value {
    let parameters = json!({"scale": "2", "connect.decimal.precision": "5"});
    json!({"field": name, "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": parameters})
}

fn type_of(table: &Table, column: &str) -> Value {
    json!(table.settings.columns.schema.field(column).unwrap().ty)
}

#[test]
fn a_payload_gets_the_types_of_its_schema() {
    let fields = json!([
        decimal("due"), decimal("numeric"), decimal("long"),
        {"field": "born", "type": "int32", "name": "io.debezium.time.Date"},
        {"field": "at", "type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"},
        {"field": "small", "type": "int16"},
        {"field": "tags", "type": "map", "keys": {"type": "int32"}, "values": {"type": "string"}},
    ]);
    let payload = json!({"due": "/rAb", "numeric": 1.5, "long": "f////w==", "born": 1, "at": 1, "small": "x", "tags": [[1, "a"]], "more": 1});
    let mut table = table(true);
    let found = table.convert(&[wrapped(fields, payload)]);
    let types = ["due", "born", "at", "small"].map(|name| type_of(&table, name));
    assert_eq!(types, ["decimal(5, 2)", "date", "timestamptz", "int"]);
    let row = &found[0];
    assert_eq!(
        (&row["tags"], &row["_kafka_type"]),
        (&json!([{"key": 1, "value": "a"}]), &json!("shop.Value"))
    );
    assert_eq!([&row["due"], &row["numeric"]], ["-859.89", "1.50"]);
    let rest: Value = serde_json::from_str(row["_kafka_rest"].as_str().unwrap()).unwrap();
    assert_eq!(rest, json!({"long": 21_474_836.47, "small": "x", "more": 1}));
}

#[test]
fn every_form_of_a_delete_is_a_tombstone_with_its_key() {
    let key = r#"{"schema":{"type":"int32"},"payload":7}"#;
    let values = [
        "null".to_owned(),
        wrapped(json!([]), Value::Null),
        r#"{"schema":null,"payload":null}"#.to_owned(),
    ];
    let keyed = Vec::from_iter(
        rows(&values).into_iter().map(|row| Row { key: Some(key.as_bytes()), ..row }),
    );
    let found = Vec::from_iter(table(true).write(&keyed).iter().flat_map(read));
    assert_eq!(found.len(), 3);
    for row in found {
        assert_eq!(
            (&row["_kafka_tombstone"], &row["_kafka_key_fields"]),
            (&json!(true), &json!({"value": 7}))
        );
        assert!(row["_kafka_error"].is_null());
    }
}

#[test]
fn other_json_and_older_tables_keep_the_columns_schema_and_payload() {
    let connect = wrapped(json!([{"field": "id", "type": "int32"}]), json!({"id": 1}));
    let other = r#"{"schema": {"version": 1}, "payload": {"id": 1}}"#.to_owned();
    for (has_record_types, value) in [(false, connect), (true, other)] {
        let mut table = table(has_record_types);
        assert!(table.convert(&[value])[0]["payload"].is_string());
        assert!(table.settings.columns.schema.field("id").is_none());
    }
}
