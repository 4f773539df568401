//! JSON without a schema.

use ottla_config::iceberg::Mode;
use serde_json::{Value, json};

use crate::table::Table;

#[test]
fn the_first_value_decides_a_column() {
    let mut table = Table::new(Mode::Json);
    let rows = table.convert(&[
        r#"{"n":null, "b":true, "price":1, "\u0073":"a\n\ud83d\ude00", "o":{"x":[1, 2]}}"#,
        "\u{feff}{\"price\":2.5}",
        "\0\0\0\0\x07{\"n\":7}",
    ]);
    assert_eq!(table.describe(), "b boolean, price double, s string, o string, n double");
    let first = json!({"b": true, "price": 1.0, "s": "a\n😀", "o": r#"{"x":[1, 2]}"#});
    assert_eq!(rows, json!([first, {"price": 2.5}, {"n": 7.0}]));
    assert_eq!(table.changes, 1);

    let rows = table
        .convert(&[r#"{"n":0.5,"price":"free","s":[]}"#, r#"{"n":8,"price":9007199254740993}"#]);
    let first = json!({"n": 0.5, "price_string": "free", "s_json": "[]"});
    assert_eq!(rows, json!([first, {"n": 8.0, "price_long": 9_007_199_254_740_993_i64}]));
    let rows = table.convert(&[r#"{"price":1152921504606846976}"#]);
    assert_eq!(rows, json!([{"price_long": 1_i64 << 60}]));
}

#[test]
fn splits_and_clashing_names_are_noted() {
    let mut table = Table::new(Mode::Json);
    table.convert(&[r#"{"v":1,"w":""}"#, r#"{"v":"","w":1}"#, r#"{"v":2.5,"w":2.5,"V":3}"#]);
    assert_eq!(
        table.describe(),
        "v double, w string, v_string string, w_double double, v_2 double"
    );
    assert_eq!(
        table.settings.columns.notes(),
        [
            "the field v is split between the columns v and v_string",
            "the field w is split between the columns w and w_double",
            "the field V is in the column v_2; v has v"
        ]
    );
}

#[test]
fn a_long_that_a_double_would_round_stays_a_long() {
    let rows = Table::new(Mode::Json).convert(&[r#"{"a":9223372036854775807}"#, r#"{"a":0.5}"#]);
    assert_eq!(rows, json!([{"a": i64::MAX}, {"a_double": 0.5}]));
}

#[test]
fn values_that_no_column_holds_exactly_are_in_the_rest() {
    let rest = r#""a":2,"a":null,"big":18446744073709551616,"huge":1e400,"half":"\ud800","fine":0.5000000000000000000001"#;
    let rows =
        Table::new(Mode::Json).convert(&[format!(r#"{{"a":1,"c":0.10000000000000001,{rest}}}"#)]);
    assert_eq!(
        rows,
        json!([{"a": 1.0, "c": 0.1, "fine": 0.5, "_kafka_rest": format!("{{{rest}}}")}])
    );
}

#[test]
fn names_are_lowercase_unique_and_not_reserved() {
    let mut table = Table::new(Mode::Json);
    table.convert(&[r#"{"v":1,"V":1,"a.b":1,"":1,"1st":1,"_partition":1,"_kafka_offset":1}"#]);
    assert_eq!(
        table.describe().replace(" double", ""),
        "v, a_b, _, _1st, _partition_2, _kafka_offset_2, v_2"
    );
}

#[test]
fn properties_beyond_200_columns_are_in_the_rest() {
    let wide: Value = (0..201).map(|number| (format!("f{number:03}"), number)).collect();
    let rows = Table::new(Mode::Json).convert(&[&wide.to_string(), r#"{"f000":"x"}"#]);
    assert_eq!(rows[0]["f199"], 199.0);
    assert_eq!(rows[0]["_kafka_rest"], r#"{"f200":200}"#);
    assert_eq!(rows[1], json!({"_kafka_rest": r#"{"f000":"x"}"#}));
}

#[test]
fn other_values_are_error_rows_and_add_no_columns() {
    let mut table = Table::new(Mode::Json);
    let deep = r#"{"a":"#.repeat(10_000);
    let values = [r#"{"a":"x"}"#, r#"{"a":"y","b":1,"#, "[1]", "", "{} {}", r#"{"c":01}"#, &deep];
    let rows = table.convert(&values);
    for (row, value) in rows.as_array().unwrap().iter().zip(values).skip(1) {
        assert_eq!(*row, json!({"_kafka_value": value, "_kafka_error": row["_kafka_error"]}));
    }
    assert_eq!((table.describe().as_str(), table.error_rows), ("a string", 6));
}

#[test]
fn identifiers_and_partition_columns_are_longs() {
    let mut table = Table::new(Mode::Json);
    table.settings.columns.rules.partition_columns.insert("shop".to_owned());
    table.convert(&[r#"{"ID":1,"a_id":1,"userId":1,"shop":1,"paid":1,"BID":1}"#]);
    assert_eq!(
        table.describe(),
        "id long, a_id long, userid long, shop long, paid double, bid double"
    );
}

#[test]
fn names_do_not_depend_on_the_order_of_keys() {
    for record in
        [r#"{"Рост":"a","मूल्य":"b","e":"c","E":"d"}"#, r#"{"E":"d","e":"c","मूल्य":"b","Рост":"a"}"#]
    {
        let mut table = Table::new(Mode::Json);
        assert_eq!(
            table.convert(&[record]),
            json!([{"рост": "a", "मूल्य": "b", "e": "c", "e_2": "d"}])
        );
        assert_eq!(table.settings.columns.schema.field("e_2").unwrap().doc.as_deref(), Some("E"));
    }
}
