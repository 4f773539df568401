//! Random schemas and damaged records: every record becomes one row, and the columns settle.

use fastrand::Rng;
use ottla_config::iceberg::Mode;
use ottla_iceberg_model::columns::TIMESTAMP_COLUMN;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::table::{DAY_MS, Table, read, record, rows};

const NAMES: [&str; 5] = ["a", "A", "b", "a_string", "_kafka_key"];

/// An Avro type and a value of it.
fn avro_type(random: &mut Rng, depth: usize) -> (Value, Value) {
    match random.usize(..if depth < 3 { 9 } else { 5 }) {
        0 => (json!("int"), json!(random.i32(..))),
        1 => (json!("long"), json!(random.i64(..))),
        2 => (json!("double"), json!(random.f64())),
        3 => (json!(["null", "string"]), json!(random.bool().then_some("é\"\n\u{1}"))),
        4 => (json!(["null", "boolean", "string"]), json!(random.bool().then_some(true))),
        5 => {
            let (items, value) = avro_type(random, depth + 1);
            (json!({"type": "array", "items": items}), vec![value; random.usize(..3)].into())
        }
        6 => {
            let (values, value) = avro_type(random, depth + 1);
            (json!({"type": "map", "values": values}), json!({"k": value, "l": value}))
        }
        _ => {
            let (fields, value) = avro_fields(random, depth + 1);
            (record(&format!("R{}", random.u64(..)), fields), value)
        }
    }
}

fn names(random: &mut Rng) -> Vec<&'static str> {
    let mut names = NAMES;
    random.shuffle(&mut names);
    names[..random.usize(..4)].to_vec()
}

fn avro_fields(random: &mut Rng, depth: usize) -> (Value, Value) {
    let (mut fields, mut object) = (Vec::new(), json!({}));
    for name in names(random) {
        let (ty, value) = avro_type(random, depth);
        fields.push(json!({"name": name, "type": ty, "aliases": names(random)}));
        object[name] = value;
    }
    (fields.into(), object)
}

fn random_value(table: &mut Table, random: &mut Rng) -> Vec<u8> {
    let (fields, value) = avro_fields(random, 0);
    let mut bytes = if table.settings.mode == Mode::Json {
        value.to_string().into_bytes()
    } else if random.bool() {
        table.avro(fields, value)
    } else {
        let fields = names(random).into_iter().zip(1..).map(|(name, number)| {
            let ty = random.choice(["int32", "int64", "string", "M", "repeated int32"]).unwrap();
            format!("{ty} {name} = {number};")
        });
        table.protobuf(&format!("message M {{ {} }}", String::from_iter(fields)), json!({}))
    };
    let position = random.usize(..bytes.len());
    match random.u8(..8) {
        0 => bytes.truncate(position),
        1 => bytes[position] = random.u8(1..),
        2 => bytes.insert(position, random.choice(*b"\"\\,:{}[]-.e0 ").unwrap()),
        _ => {}
    }
    bytes
}

fn check(table: &mut Table, random: &mut Rng) {
    let values: Vec<_> = (0..25).map(|_| random_value(table, random)).collect();
    let mut rows = rows(&values);
    rows.iter_mut().for_each(|row| row.timestamp_ms = random.i64(0..3 * DAY_MS / 2));
    table.settings.spec.fields.clear();
    let expected = (0..5).find_map(|_| {
        let (changes, files) = (table.changes, table.write(&rows));
        assert_eq!(files.iter().map(|new| new.file.rows).sum::<i64>(), 25);
        (table.changes == changes).then(|| read(&files[0]))
    });
    table.partition_by("day", TIMESTAMP_COLUMN);
    let mut found: Vec<_> = table.write(&rows).iter().flat_map(read).collect();
    found.sort_by_key(|row| row["_kafka_offset"].as_i64());
    assert_eq!(found, expected.expect("the columns keep changing"));

    let is_object = |text: &str| {
        text.trim().starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok()
    };
    for (row, value) in found.iter().zip(&values) {
        assert!(row["_kafka_rest"].as_str().is_none_or(is_object), "{row}");
        if table.settings.mode == Mode::Json {
            assert_eq!(
                row["_kafka_error"].is_null(),
                str::from_utf8(value).is_ok_and(is_object),
                "{row}"
            );
        }
    }
}

#[test]
fn no_records_stall_a_table() {
    for seed in 0..20 {
        println!("seed {seed}");
        let (mut table, mut random) = (Table::new(Mode::Raw), Rng::with_seed(seed));
        table.settings.columns.rules.keeps_history = seed % 2 == 0;
        for _ in 0..3 {
            table.settings.mode = if random.bool() { Mode::Json } else { Mode::Schema };
            check(&mut table, &mut random);
        }
    }
}
