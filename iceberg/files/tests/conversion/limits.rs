//! A job's files, memory and allocations.

use fastrand::Rng;
use ottla_config::iceberg::Mode;
use ottla_iceberg_model::columns::TIMESTAMP_COLUMN;
use ottla_iceberg_model::cursor::Row;
use ottla_iceberg_model::partitioning::PartitionValue::{self, Boolean, Null, Number};
use ottla_schema::Format;
use serde_json::{Value, json};

use crate::table::{DAY_MS, Table, field, read, rows};

fn spread(rows: &mut [Row<'_>], days: i64) {
    rows.iter_mut().for_each(|row| row.timestamp_ms = row.offset * 7919 % days * DAY_MS);
}

#[test]
fn each_partition_gets_one_file_up_to_500() {
    let mut table = Table::new(Mode::Raw);
    table.partition_by("day", TIMESTAMP_COLUMN);
    let values = vec![[b'x'; 300]; 8_000];
    let mut rows = rows(&values);
    spread(&mut rows, 365);
    // One day becomes dominant after some of its rows were held.
    rows[3_000..].iter_mut().filter(|row| row.offset % 4 > 0).for_each(|row| row.timestamp_ms = 0);
    let files = table.write(&rows);
    assert_eq!(files.len(), 365);
    for (new, day) in files.iter().zip(0..) {
        assert_eq!(new.file.partition, [Number(day)]);
        let expected =
            rows.iter().filter(|row| row.timestamp_ms == day * DAY_MS).map(|row| Some(row.offset));
        assert!(
            read(new).iter().map(|row| row["_kafka_offset"].as_i64()).eq(expected),
            "day {day}"
        );
    }
    spread(&mut rows, 600);
    let mut left = &rows[..];
    assert_eq!(table.job(&mut left).len(), 500);
    assert_eq!(left[0].offset, 500);
}

#[test]
fn value_columns_can_partition() {
    let mut table = Table::new(Mode::Json);
    let values = [r#"{"s":"x","b":true}"#, r#"{"s":"x","b":tr"#];
    table.convert(&values);
    for column in ["s", "b", "_kafka_partition"] {
        table.partition_by("identity", column);
    }
    let found: Vec<_> =
        table.write(&rows(&values)).into_iter().map(|new| new.file.partition).collect();
    assert_eq!(
        found,
        [
            [Null, Null, Number(0)],
            [PartitionValue::String("x".to_owned()), Boolean(true), Number(0)]
        ]
    );
}

#[track_caller]
fn check_memory(table: &mut Table, values: &[impl AsRef<[u8]>], least_rows: usize) {
    table.write(&rows(&values[..1]));
    table.partition_by("day", TIMESTAMP_COLUMN);
    let mut rows = rows(values);
    for days in [1, 2, 30] {
        spread(&mut rows, days);
        let mut left = &rows[..];
        let (_, usage) = ottla_allocations::watch(|| table.job(&mut left));
        let taken = rows.len() - left.len();
        println!("{days} days: {taken} rows, {usage:?}");
        assert!(usage.grown <= table.settings.memory_bytes && taken >= least_rows);
    }
}

#[test]
fn incompressible_values_stay_within_the_memory() {
    for size in [1_000, 50_000, 1_000_000] {
        let mut table = Table::new(Mode::Raw);
        let mut noise = vec![0; 45 << 20];
        Rng::with_seed(1).fill(&mut noise);
        check_memory(&mut table, &noise.chunks(size).collect::<Vec<_>>(), (6 << 20) / size);
    }
}

#[test]
fn the_nulls_of_a_wide_table_stay_within_the_memory() {
    let mut table = Table::new(Mode::Json);
    let wide: Value = (0..200).map(|number| (format!("f{number}"), number)).collect();
    table.convert(&[wide.to_string()]);
    check_memory(&mut table, &vec!["{}"; 30_000], 5_000);
}

#[test]
fn tiny_elements_stay_within_the_memory() {
    let mut table = Table::new(Mode::Schema);
    let [value, huge] = [100_000, 900_000].map(|len| {
        table.encode(
            Format::Avro,
            r#"{"type":"array","items":"long"}"#,
            &format!("{:?}", vec![0; len]),
        )
    });
    check_memory(&mut table, &[&value; 20], 4);
    assert_eq!(table.error_rows, 0);
    let (_, usage) = ottla_allocations::watch(|| table.write(&rows(&[&value, &huge, &value])));
    assert!(usage.grown <= table.settings.memory_bytes, "{usage:?}");
    assert_eq!(table.error_rows, 1);
}

#[test]
fn the_first_row_is_taken_with_any_memory() {
    let mut table = Table::new(Mode::Json);
    table.settings.memory_bytes = 0;
    assert_eq!(table.convert(&[r#"{"a":"x"}"#; 2]), json!([{"a": "x"}, {"a": "x"}]));
}

#[test]
fn rows_are_converted_without_allocating() {
    for mode in [Mode::Json, Mode::Schema] {
        let mut table = Table::new(mode);
        let value = json!({"s": "a\nb", "l": [0.1, 2]});
        let fields =
            json!([field("s", "string"), field("l", json!({"type": "array", "items": "double"}))]);
        let value =
            if mode == Mode::Json { value.to_string().into() } else { table.avro(fields, value) };
        table.convert(&[&value]);
        let before = ottla_allocations::calls();
        table.write(&rows(&vec![&value; 30_000]));
        let calls = ottla_allocations::calls() - before;
        assert!(calls < 15_000, "{calls} allocations");
    }
}

#[test]
fn an_oversized_partition_value_is_an_error_row() {
    let mut table = Table::new(Mode::Json);
    let values = [1_024, 1_025].map(|len| json!({"s": "x".repeat(len)}).to_string());
    table.convert(&values);
    table.partition_by("identity", "s");
    let files = table.write(&rows(&values));
    assert_eq!((table.error_rows, &files[0].file.partition[..]), (1, &[Null][..]));
    assert_eq!(read(&files[0])[0]["_kafka_value"], values[1]);
}
