//! Kafka's columns, and the types of Avro, Protobuf and JSON Schema.

use ottla_config::iceberg::Mode;
use ottla_iceberg_files::convert::{Converter, Push};
use ottla_iceberg_model::cursor::Row;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{Batch, BatchBuilder, Compression, NewRecord};
use ottla_schema::Format;
use ottla_schema::wire::VALUE_HEADER;
use serde_json::json;

use crate::table::{Table, field, read, record};

#[test]
fn kafka_columns_hold_the_whole_record() {
    let mut table = Table::new(Mode::Raw);
    let framed = table.avro(json!([field("a", "int")]), json!({"a": 33}));
    let headers = [("h", None), (VALUE_HEADER, Some(&framed[..5]))];
    let mut builder = BatchBuilder::new(Compression::NONE);
    builder
        .push(NewRecord { timestamp: Timestamp(0), key: None, value: None, headers: &headers })
        .unwrap();
    let bytes = builder.build().unwrap();
    let records = Batch::parse(&bytes).unwrap().records(1 << 20).unwrap();
    let headers = Some(records.iter().next().unwrap().unwrap().headers());
    let rows = [Row {
        partition: 1,
        offset: 2,
        epoch: 3,
        timestamp_ms: 4,
        key: Some(b"k"),
        value: Some(&framed[5..]),
        headers,
        error: None,
    }];
    let expected = json!({
        "_kafka_partition": 1, "_kafka_offset": 2, "_kafka_epoch": 3, "_kafka_timestamp": 4000,
        "_kafka_key": "k", "_kafka_value": "B",
        "_kafka_headers": [{"key": "h"}, {"key": VALUE_HEADER, "value": "\0\0\0\0\0"}],
    });
    assert_eq!(read(&table.write(&rows)[0]), [expected]);

    table.settings.mode = Mode::Schema;
    assert_eq!(read(&table.write(&rows)[0])[0]["a"], 33);
    let mut converter = Converter::new(table.settings.clone()).unwrap();
    assert_eq!(converter.push(&rows[0], &mut |_, _| None).unwrap(), Push::NeedsSchema);
    assert!(converter.finish().unwrap().files.is_empty());
}

#[test]
fn tombstones_and_odd_timestamps_are_not_errors() {
    let mut table = Table::new(Mode::Schema);
    let files =
        table.write(&[-1, i64::MAX].map(|timestamp_ms| Row { timestamp_ms, ..Row::default() }));
    let mut expected =
        vec![json!({"_kafka_partition": 0, "_kafka_offset": 0, "_kafka_epoch": 0}); 2];
    expected[1]["_kafka_rest"] = r#"{"_kafka_timestamp":9223372036854775807}"#.into();
    assert_eq!((read(&files[0]), table.error_rows), (expected, 0));
}

#[test]
fn avro_types() {
    let mut table = Table::new(Mode::Schema);
    let logical = |ty: &str, name: &str| json!({"type": ty, "logicalType": name});
    let decimal = |digits: u8| json!({"type": "bytes", "logicalType": "decimal", "precision": digits, "scale": 2});
    let uuid = "00112233-4455-6677-8899-aabbccddeeff";
    let union = json!(["null", "int", record("x.Point", json!([field("x", "float")]))]);
    let fields = json!([
        field("d", decimal(9)),
        field("wide", decimal(40)),
        field("id", json!({"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"})),
        field("days", json!({"type": "array", "items": logical("int", "date")})),
        field("time", logical("int", "time-millis")),
        field("local", logical("long", "local-timestamp-nanos")),
        field("u", json!({"type": "array", "items": union})),
        field("m", json!({"type": "map", "values": ["null", "boolean"]})),
        field("empty", record("Empty", json!([]))),
        field("nothing", "null"),
        field("chain", record("Link", json!([field("next", json!(["null", "Link"]))]))),
    ]);
    let value = json!({
        "d": -12.5, "wide": 1.25, "id": uuid, "days": [3, 9_999_999], "time": 5, "local": 1999,
        "u": [1, null, {"x": 0.5}], "m": {"a": null, "b": true}, "empty": {}, "nothing": null,
        "chain": {"next": {"next": null}},
    });
    let value = table.avro(fields, value);
    let expected = json!([{
        "d": "-12.50", "wide": "1.25", "id": uuid, "days": [3, null], "time": 5000, "local": 1,
        "u": [{"int": 1}, null, {"point": {"x": 0.5}}], "m": [{"key": "a"}, {"key": "b", "value": true}],
        "empty": "{}", "chain": {"next": r#"{"next":null}"#}, "_kafka_rest": r#"{"days[1]":9999999}"#,
    }]);
    assert_eq!(table.convert(&[value]), expected);
    assert_eq!(
        table.describe(),
        "d decimal(9, 2), wide string, id string, days [date], time long, local timestamp, \
         u [(int int, point (x float))], m <string boolean>, empty string, chain (next string)"
    );
}

#[test]
fn a_failing_record_leaves_nothing_in_the_columns() {
    let mut table = Table::new(Mode::Schema);
    let good =
        table.encode(Format::Avro, r#"{"type":"map","values":"string"}"#, r#"{"a":"x","b":"y"}"#);
    let repeated: Vec<_> =
        good.iter().map(|byte| if *byte == b'b' { b'a' } else { *byte }).collect();
    let values = [&good[..], &good[..good.len() - 2], &repeated, b"\0\0\0\0\x09", b"text", &good];
    let rows = table.convert(&values);
    let expected = json!({"value": [{"key": "a", "value": "x"}, {"key": "b", "value": "y"}]});
    assert_eq!([&rows[0], &rows[5]], [&expected; 2]);
    for index in 1..5 {
        let (value, error) = (String::from_utf8_lossy(values[index]), &rows[index]["_kafka_error"]);
        assert_eq!(rows[index], json!({"_kafka_value": value, "_kafka_error": error}));
    }
}

#[test]
fn protobuf_types() {
    let mut table = Table::new(Mode::Schema);
    let file = r#"
        import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";
        message M {
            uint64 big = 1; repeated E e = 2; oneof o { string s = 3; uint32 n = 4; }
            repeated google.protobuf.Timestamp at = 5; map<int32, Inner> m = 6; google.protobuf.Struct any = 7;
        }
        message Inner { bytes b = 1; }
        enum E { A = 0; }"#;
    let value = json!({
        "big": u64::MAX, "e": ["A", 7], "n": 5, "at": ["1970-01-01T00:00:01Z", {"nanos": -1}],
        "m": {"2": {"b": "eA=="}}, "any": {"k": [true, "v"]},
    });
    let value = [table.protobuf(file, value), vec![0x78, 1]].concat();
    let expected = json!([{
        "big": "18446744073709551615", "e": ["A", "7"], "n": 5, "at": [1_000_000, null],
        "m": [{"key": 2, "value": {"b": "x"}}], "any": r#"{"k":[true,"v"]}"#,
        "_kafka_rest": r#"{"at[1]":{"seconds":0,"nanos":-1},"@unknown":"eAE="}"#,
    }]);
    assert_eq!(table.convert(&[value]), expected);
    let columns = "big decimal(20, 0), e [string], at [timestamptz], m <int (b binary)>, any string, \
                   s string, n long";
    assert_eq!(table.describe(), columns);
    let empty = table.protobuf("message Empty {}", json!({}));
    assert_eq!(table.convert(&[empty]), json!([{}]));
}

#[test]
fn json_schema_types() {
    let mut table = Table::new(Mode::Schema);
    let schema = r#"{"type":"object","properties":{
        "i":{"type":"integer"}, "n":{"type":"number"}, "day":{"type":"string","format":"date"},
        "o":{"properties":{"a":{"type":"string"}}}, "mixed":{"type":["string","integer"]}}}"#;
    let value = r#"{"o":{"z":[1],"a":"x"},"i":99999999999999999999,"n":9007199254740993,"day":"1970-01-03","mixed":"1"}"#;
    let value = table.encode(Format::Json, schema, value);
    let expected = json!([{
        "n": 9_007_199_254_740_992.0, "day": 2, "o": {"a": "x"}, "mixed": "\"1\"",
        "_kafka_rest": r#"{"o.z":[1],"i":99999999999999999999,"n":9007199254740993}"#,
    }]);
    assert_eq!(table.convert(&[value]), expected);
    assert_eq!(table.describe(), "i long, n double, day date, o (a string), mixed string");
}
