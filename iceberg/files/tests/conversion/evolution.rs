//! Changes of schemas, of the mode, and by other engines.

use ottla_config::iceberg::Mode;
use ottla_iceberg_files::convert::Converter;
use ottla_iceberg_model::columns::Revision;
use ottla_schema::Format;
use serde_json::{Value, json};

use crate::table::{Table, field, record, rows};

#[test]
fn avro_columns_are_added_widened_and_renamed_once() {
    let mut table = Table::new(Mode::Schema);
    let old = table
        .avro(json!([field("n", "int"), field("price", "float")]), json!({"n": 1, "price": 0.5}));
    let fields =
        json!([{"name": "count", "aliases": ["n"], "type": "long"}, field("price", "string")]);
    let new = table.avro(fields, json!({"count": 2, "price": "x"}));
    table.convert(&[&old]);
    let id = table.id("n");
    for _ in 0..2 {
        assert_eq!(table.convert(&[&new]), json!([{"count": 2, "price_string": "x"}]));
        assert_eq!(table.convert(&[&old]), json!([{"count": 1, "price": 0.5}]));
    }
    assert_eq!(table.describe(), "count long, price float, price_string string");
    assert_eq!((table.id("count"), table.changes), (id, 2));
}

#[test]
fn protobuf_numbers_identify_fields_within_a_message() {
    for order in [[0, 1], [1, 0]] {
        let mut table = Table::new(Mode::Schema);
        let values = [
            table.protobuf("message M { int32 a = 1; }", json!({"a": 1})),
            table.protobuf("message M { int32 b = 1; int32 a = 2; }", json!({"b": 2, "a": 3})),
            table.protobuf("message Other { int32 c = 1; }", json!({"c": 4})),
        ];
        for index in order {
            table.convert(&values[index..=index]);
        }
        assert_eq!(table.convert(&values), json!([{"b": 1}, {"b": 2, "a": 3}, {"c": 4}]));
    }
}

#[test]
fn another_mode_shares_the_columns() {
    let mut table = Table::new(Mode::Schema);
    let value = table.avro(json!([field("n", "int")]), json!({"n": 1}));
    table.convert(&[value]);
    table.settings.mode = Mode::Json;
    assert_eq!(
        table.convert(&[r#"{"n":2}"#, r#"{"n":0.5}"#]),
        json!([{"n": 2}, {"n_double": 0.5}])
    );
    table.settings.mode = Mode::Raw;
    assert_eq!(table.convert(&["x"]), json!([{"_kafka_value": "x"}]));
}

#[test]
fn dropped_columns_return_with_new_ids_and_foreign_ones_are_not_written() {
    let mut table = Table::new(Mode::Json);
    table.convert(&[r#"{"dropped":1,"foreign":1}"#]);
    assert_eq!(["_kafka_error", "dropped", "foreign"].map(|name| table.id(name)), [9, 13, 14]);
    let columns = &mut table.settings.columns;
    columns.origins.remove(&14);
    columns.schema.fields.retain(|field| ![9, 13].contains(&field.id));
    assert!(Converter::new(table.settings.clone()).is_err());

    table.settings.columns = table.settings.columns.clone().with_kafka_columns();
    let files = table.write(&rows(&[r#"{"dropped":1,"foreign":1}"#]));
    assert_eq!(["_kafka_error", "dropped", "foreign_2"].map(|name| table.id(name)), [15, 16, 17]);
    assert_eq!([14, 17].map(|id| files[0].file.columns.contains_key(&id)), [false, true]);

    table.settings.columns.schema.fields[0].required = true;
    let error = Converter::new(table.settings.clone()).unwrap_err().to_string();
    assert!(error.contains("foreign required"), "{error}");
}

#[test]
fn huge_schemas_get_a_bounded_table() {
    let mut table = Table::new(Mode::Schema);
    let doubling = (1..30).fold(record("T0", json!([field("a", "int")])), |inner, level| {
        let again = field("b", json!(["null", inner["name"]]));
        record(&format!("T{level}"), json!([field("a", json!(["null", inner])), again]))
    });
    let deep = (0..20).fold(json!("int"), |items, _| json!({"type": "array", "items": items}));
    let fields = json!([field("tree", doubling), field("deep", deep)]);
    let value = table.avro(fields, json!({"tree": {"a": null, "b": null}, "deep": [[]]}));
    assert_eq!(table.convert(&[value]), json!([{"tree": r#"{"a":null,"b":null}"#, "deep": [[]]}]));
    assert_eq!(table.describe(), "tree string, deep [[[[[[[[[[[string]]]]]]]]]]]");

    let names = || (0..1001).map(|number| format!("f{number}"));
    let value: Value = names().map(|name| (name, 1)).collect();
    let value = table.avro(names().map(|name| field(&name, "int")).collect(), value);
    let rows = table.convert(&[value]);
    assert_eq!(rows[0]["f997"], 1);
    assert_eq!(rows[0]["_kafka_rest"], r#"{"f998":1,"f999":1,"f1000":1}"#);
}

fn renamed(name: &str, alias: &str) -> Value {
    json!({"name": name, "aliases": [alias], "type": "int"})
}

#[test]
fn an_old_producer_keeps_its_column_when_its_name_is_used_again() {
    for order in [[0, 1, 2], [0, 2, 1], [2, 0, 1], [2, 1, 0], [1, 0, 2], [1, 2, 0]] {
        let mut table = Table::new(Mode::Schema);
        let values = [
            table.avro(json!([field("price", "int")]), json!({"price": 1})),
            table.avro(json!([renamed("net", "price")]), json!({"net": 2})),
            table.avro(
                json!([renamed("net", "price"), field("price", "int")]),
                json!({"net": 3, "price": 4}),
            ),
        ];
        table.convert(&order.map(|at| &values[at]));
        assert_eq!(
            table.convert(&values),
            json!([{"net": 1}, {"net": 2}, {"net": 3, "price": 4}]),
            "{order:?}"
        );
        assert_eq!(table.settings.columns.notes(), [""; 0]);
    }
}

#[test]
fn a_column_of_two_record_types_is_not_renamed_for_one() {
    let mut table = Table::new(Mode::Schema);
    let other = record("Other", json!([field("id", "int")])).to_string();
    let values = [
        table.avro(json!([field("id", "int")]), json!({"id": 1})),
        table.encode(Format::Avro, &other, r#"{"id":2}"#),
        table.avro(json!([renamed("order", "id")]), json!({"order": 3})),
    ];
    assert_eq!(table.convert(&values), json!([{"id": 1}, {"id": 2}, {"order": 3}]));
    assert_eq!(
        table.settings.columns.notes(),
        ["the field order is split between the columns id and order"]
    );
}

#[test]
fn renamed_columns_without_a_history_keep_their_fields() {
    for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [1, 0, 4, 2, 3]] {
        let mut table = Table::new(Mode::Schema);
        let values = [
            table.avro(json!([field("a", "int")]), json!({"a": 1})),
            table.avro(json!([renamed("b", "a")]), json!({"b": 1})),
            table.avro(json!([renamed("c", "b")]), json!({"c": 1})),
            table.protobuf("message M { int32 x = 1; }", json!({"x": 1})),
            table.protobuf("message M { int32 y = 1; }", json!({"y": 1})),
        ];
        table.settings.columns.rules.keeps_history = false;
        let before = table.convert(&values);
        assert!(!json!(table.settings.columns.origins).to_string().contains(r#""h""#));
        table.settings.columns.rules.keeps_history = true;
        for at in order {
            assert_eq!(table.convert(&[&values[at]])[0], before[at], "{order:?}");
            assert_eq!(table.describe(), "c int, y int");
        }
    }
}

#[test]
fn a_later_version_with_a_lower_id_is_newer() {
    let ids = [7, 3, 2, 8];
    let revisions = (0..ids.len()).map(|at| Revision::new(ids[..at].iter().copied(), ids[at]));
    assert!(revisions.is_sorted_by(|a, b| a < b));
}

#[test]
fn an_upgrade_notes_an_undone_rename_and_keeps_the_column() {
    let mut table = Table::new(Mode::Schema);
    let values = ["a", "b", "a"].map(|name| {
        table.protobuf(&format!("message M {{ int32 {name} = 1; }}"), json!({name: 1}))
    });
    table.settings.columns.rules.keeps_history = false;
    table.convert(&values);
    table.settings.columns.rules.keeps_history = true;
    assert_eq!(table.convert(&values[2..]), json!([{"b": 1}]));
    assert_eq!(table.settings.columns.notes(), ["the field a is in the column b"]);
}

fn keep_versions(table: &mut Table, values: &[&Vec<u8>]) {
    let id = |value: &[u8]| i32::from_be_bytes(value[1..5].try_into().unwrap());
    let live = |_| values.iter().map(|value| Revision::new([], id(value))).collect();
    table.settings.columns = table.settings.columns.clone().with_versions(live);
}

#[test]
fn deleting_a_version_undoes_its_renames_if_an_older_one_remains() {
    let mut table = Table::new(Mode::Schema);
    let [first, swapped, unused] = [("a", "b"), ("b", "a"), ("c", "d")].map(|(one, two)| {
        let schema = format!("message M {{ int32 {one} = 1; int32 {two} = 2; }}");
        table.protobuf(&schema, json!({one: 1, two: 2}))
    });
    table.convert(&[&first, &swapped]);
    let steps: [(&[_], _); 5] = [
        (&[], "b"),
        (&[&unused], "b"),
        (&[&first, &unused], "a"),
        (&[], "a"),
        (&[&first, &swapped], "b"),
    ];
    for (step, (live, name)) in steps.into_iter().enumerate() {
        keep_versions(&mut table, live);
        let rows = table.convert(&[&first, &swapped]);
        assert_eq!([&rows[0][name], &rows[1][name]], [1, 1], "step {step}");
        assert_eq!(table.settings.columns.notes(), [""; 0]);
    }
}

#[test]
fn a_rename_that_cannot_be_undone_has_a_note() {
    let mut table = Table::new(Mode::Schema);
    let first = table.protobuf("message M { int32 a = 1; }", json!({"a": 1}));
    let second = table.protobuf("message M { int32 b = 1; int32 a = 2; }", json!({"a": 2}));
    table.convert(&[&first, &second]);
    keep_versions(&mut table, &[&first]);
    assert_eq!(table.settings.columns.notes(), ["the field a is in the column b"]);
}

#[test]
fn a_deleted_field_keeps_its_column_when_its_number_is_used_again() {
    let mut table = Table::new(Mode::Schema);
    let [first, deleted, next] = [("a", 1), ("b", 2), ("c", 2)].map(|(name, number)| {
        table.protobuf(&format!("message M {{ int32 {name} = {number}; }}"), json!({name: 1}))
    });
    table.convert(&[&deleted]);
    keep_versions(&mut table, &[&first, &next]);
    assert_eq!(table.convert(&[&next, &deleted]), json!([{"c": 1}, {"b": 1}]));
}
