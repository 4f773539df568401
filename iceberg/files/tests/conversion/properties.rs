//! Random records and schema histories: commits do not change a query's result, and names stay true.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use ottla_config::iceberg::Mode;
use serde_json::{Value, json};

use crate::table::{Table, new_columns, rows};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn seeds() -> impl Iterator<Item = Rng> {
    let replayed = std::env::var("OTTLA_SEED").ok().map(|seed| seed.parse().unwrap());
    replayed.map_or(0..=39, |seed| seed..=seed).map(|seed| {
        println!("OTTLA_SEED={seed}");
        Rng::with_seed(seed)
    })
}

/// Builds the table in one commit, and again in random ones.
fn query_however_split(table: &mut Table, mut values: &[Vec<u8>], random: &mut Rng) -> Vec<Value> {
    let mut files = table.write(&rows(values));
    let whole = (table.describe(), table.query(&files));
    (table.settings.columns, files) = (new_columns(), Vec::new());
    while !values.is_empty() {
        let commit = values.split_off(..random.usize(1..=values.len().min(3))).unwrap();
        files.extend(table.write(&rows(commit)));
    }
    assert_eq!((table.describe(), table.query(&files)), whole);
    whole.1
}

#[test]
fn json_gives_the_same_rows_however_it_is_committed() {
    let any = [
        json!(4),
        json!(4.5),
        json!(i64::MAX),
        json!(u64::MAX),
        json!("x"),
        json!([1]),
        Value::Null,
    ];
    for mut random in seeds() {
        let mut record = || {
            let [mag, v, w] = [2, any.len(), any.len()].map(|kinds| &any[random.usize(..kinds)]);
            json!({"mag": mag, "id": random.i64(..) >> random.u8(..64), "v": v, "V": w})
        };
        let records: Vec<_> = (0..8).map(|_| record()).collect();
        let values: Vec<_> = records.iter().map(|one| one.to_string().into_bytes()).collect();
        let mut table = Table::new(Mode::Json);
        for (row, record) in
            query_however_split(&mut table, &values, &mut random).iter().zip(&records)
        {
            assert_eq!((row["mag"].as_f64(), &row["id"]), (record["mag"].as_f64(), &record["id"]));
        }
        let (columns, notes) = (table.describe(), table.settings.columns.notes());
        assert_eq!(columns.matches("v_").count(), notes.len(), "{columns}: {notes:?}");
    }
}

#[derive(Clone, Copy, Debug)]
struct Field {
    name: &'static str,
    number: usize,
    alias: Option<&'static str>,
}

/// Fields are added, dropped, renamed and swapped, and names return. All have defaults, so that is compatible.
fn history(random: &mut Rng) -> Vec<Vec<Field>> {
    let (mut fields, mut number) = (Vec::<Field>::new(), 0);
    let mut next = || {
        for _ in 0..random.usize(1..4) {
            let name = random.choice(NAMES).unwrap();
            let holder = fields.iter().position(|field| field.name == name);
            match (random.choice(0..fields.len()).filter(|_| random.bool()), holder) {
                (Some(at), Some(other)) => {
                    (fields[at].name, fields[other].name) = (name, fields[at].name)
                }
                (Some(at), None) => {
                    (fields[at].name, fields[at].alias) = (name, Some(fields[at].name))
                }
                (None, Some(at)) => _ = fields.remove(at),
                (None, None) => {
                    number += 1;
                    fields.push(Field { name, number, alias: None });
                }
            }
        }
        fields.clone()
    };
    (0..7).map(|_| next()).collect()
}

/// Each value is its field's name.
fn record(fields: &[Field]) -> Value {
    fields.iter().map(|field| (field.name, field.name)).collect()
}

fn encode(table: &mut Table, fields: &[Field], is_avro: bool) -> Vec<u8> {
    if is_avro {
        let declared = fields.iter().map(|field| {
            json!({"name": field.name, "type": "string", "default": "", "aliases": field.alias.as_slice()})
        });
        return table.avro(declared.collect(), record(fields));
    }
    let declared =
        fields.iter().map(|Field { name, number, .. }| format!("string {name} = {number};"));
    table.protobuf(&format!("message M {{ {} }}", String::from_iter(declared)), record(fields))
}

/// The field's name, and those under which consumers with later schemas get its value.
fn true_names(field: &Field, later: &[Vec<Field>], is_avro: bool) -> BTreeSet<&'static str> {
    later.iter().fold(BTreeSet::from([field.name]), |names, fields| {
        let is_same = |other: &&Field| match is_avro {
            true => other.alias.is_some_and(|alias| names.contains(alias)),
            false => other.number == field.number,
        };
        &names | &fields.iter().filter(is_same).map(|other| other.name).collect()
    })
}

fn check_history(random: &mut Rng, is_avro: bool) {
    let (mut table, history) = (Table::new(Mode::Schema), history(random));
    let encoded: Vec<_> =
        history.iter().map(|fields| encode(&mut table, fields, is_avro)).collect();
    let mut versions: Vec<_> = (0..14).map(|_| random.usize(..history.len())).collect();
    versions[..random.usize(..12)].sort_unstable();
    let values: Vec<_> = versions.iter().map(|version| encoded[*version].clone()).collect();
    let (rows, mut first) = (query_however_split(&mut table, &values, random), BTreeMap::new());
    for (row, &version) in rows.iter().zip(&versions) {
        let context = format!("version {version} of {versions:?} is {row}: {history:?}");
        assert_eq!(*first.entry(version).or_insert(row), row, "{context}");
        if versions.iter().all(|other| *other <= version) {
            assert_eq!(*row, record(&history[version]), "{context}");
        }
        for field in &history[version] {
            let names = true_names(field, &history[version + 1..], is_avro);
            let (column, _) =
                row.as_object().unwrap().iter().find(|cell| *cell.1 == field.name).unwrap();
            // A dropped field has a suffix if a newer one had its name first.
            let name = column.split('_').next().unwrap();
            assert!(names.contains(name), "{context}");
            assert!(
                name == column || table.settings.columns.notes().concat().contains(column),
                "{context}"
            );
        }
    }
}

#[test]
fn avro_values_stay_under_their_fields_names() {
    seeds().for_each(|mut random| check_history(&mut random, true));
}

#[test]
fn protobuf_values_stay_under_their_fields_names() {
    seeds().for_each(|mut random| check_history(&mut random, false));
}
