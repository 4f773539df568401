//! Column types that the user or Debezium declares.

use ottla_config::iceberg::Mode;
use serde_json::{Value, json};

use crate::table::{Table, field};

fn declare(table: &mut Table, types: &[(&str, &str)]) {
    let types = types.iter().map(|&(name, ty)| (name.to_owned(), ty.to_owned().into()));
    table.settings.columns.rules.declared.extend(types);
}

#[test]
fn json_values_are_cast_or_kept_in_the_rest() {
    for (ty, text, cell, is_exact) in [
        ("long", "4.0", json!(4), true),
        ("long", r#""17""#, json!(17), true),
        ("long", "4.5", Value::Null, false),
        ("double", "9007199254740993", json!(9_007_199_254_740_992.0), false),
        ("decimal(20,0)", "18446744073709551615", json!("18446744073709551615"), true),
        ("decimal(3,2)", "1.005", json!("1.01"), false),
        ("decimal(3,2)", "9.995", Value::Null, false),
        ("string", "1.50", json!("1.50"), true),
        ("string", "[1]", json!("[1]"), true),
        ("boolean", "1", Value::Null, false),
        ("date", r#""1970-01-03""#, json!(2), true),
        ("timestamptz", r#""1970-01-01T01:00:01+01:00""#, json!(1_000_000), true),
        ("timestamptz", "5", json!(5_000), true),
        ("timestamp", r#""1970-01-01 00:00:00.5""#, json!(500_000), true),
        ("timestamp", r#""soon""#, Value::Null, false),
    ] {
        let (mut table, record) = (Table::new(Mode::Json), format!(r#"{{"v":{text}}}"#));
        declare(&mut table, &[("v", ty)]);
        table.settings.columns.add_declared_columns();
        let row = table.convert(&[&record])[0].take();
        let rest = json!((!is_exact).then_some(record));
        assert_eq!(
            (&row["v"], &row["_kafka_rest"], table.changes),
            (&cell, &rest, 0),
            "{text} as {ty}"
        );
    }
}

#[test]
fn a_declared_type_holds_all_versions_of_a_field() {
    let mut table = Table::new(Mode::Schema);
    declare(&mut table, &[("n", "double"), ("typo", "long")]);
    let values = [
        table.avro(json!([field("n", "int")]), json!({"n": 4})),
        table.avro(json!([field("n", "double")]), json!({"n": 4.5})),
    ];
    assert_eq!(table.convert(&values), json!([{"n": 4.0}, {"n": 4.5}]));
    assert_eq!(table.settings.columns.notes(), ["no column has the declared type of typo yet"]);
}

#[test]
fn debezium_timestamps_have_one_unit_unless_the_table_is_older() {
    for (is_new, column, first) in [(true, "at timestamp", 7_000), (false, "at long", 7)] {
        let mut table = Table::new(Mode::Schema);
        table.settings.columns.rules.has_connect_types = is_new;
        let values = ["Timestamp", "MicroTimestamp"].map(|name| {
            let ty = json!({"type": "long", "connect.name": format!("io.debezium.time.{name}")});
            table.avro(json!([field("at", ty)]), json!({"at": 7}))
        });
        assert_eq!(table.convert(&values), json!([{"at": first}, {"at": 7}]));
        assert_eq!(table.describe(), column);
    }
}
