//! Written and merged files keep their rows and field ids, within bounded memory.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use arrow_array::builder::{Int32Builder, MapBuilder, StringBuilder};
use arrow_array::{
    BinaryArray, Int64Array, ListArray, RecordBatch, StringArray, StructArray,
    TimestampMicrosecondArray,
};
use arrow_buffer::OffsetBuffer;
use ottla_allocations::watch;
use ottla_iceberg_files::merge::Merger;
use ottla_iceberg_files::parquet_file::FileWriter;
use parquet::basic::Encoding;

use crate::batches::{batch, column, exclusive, merge, open, read, write};

fn nested(number: i64) -> RecordBatch {
    let numbers = Int64Array::from(vec![Some(number), None, Some(-number)]);
    let pair = |id| {
        StructArray::from(vec![
            column(id, "n", numbers.clone()),
            column(id + 1, "s", StringArray::from(vec![None, Some(""), Some("x")])),
        ])
    };
    let (element, values) = column(5, "element", pair(6));
    let list = ListArray::new(
        element,
        OffsetBuffer::from_lengths([0, 3, 0]),
        values,
        Some(vec![true, true, false].into()),
    );
    let mut map = MapBuilder::new(None, StringBuilder::new(), Int32Builder::new());
    map.keys().append_value("k");
    map.values().append_null();
    [true, false, true].into_iter().for_each(|is_valid| map.append(is_valid).unwrap());
    let times = TimestampMicrosecondArray::from(vec![number; 3]).with_timezone("UTC");
    batch(vec![
        column(1, "pair", pair(2)),
        column(4, "list", list),
        column(8, "map", map.finish()),
        column(9, "at", times),
    ])
}

fn blobs(rows: usize, bytes: usize, fill: u8) -> RecordBatch {
    batch(vec![column(1, "v", BinaryArray::from_vec(vec![&vec![fill; bytes]; rows]))])
}

#[test]
fn nested_rows_and_ids_survive() {
    let rows = [nested(1), nested(2), nested(3)];
    let merged = merge(&[&write(&rows[..2]), &write(&rows[2..])]);
    assert_eq!(read(&merged, 3), rows);
    assert_eq!(merged.file, write(&rows).file);
    assert_eq!((merged.file.rows, merged.file.bytes), (9, merged.bytes.len() as i64));
    assert_eq!(Vec::from_iter(merged.file.columns.keys().copied()), [2, 3, 9]);
    let reader = open(&merged);
    assert_eq!(reader.metadata().file_metadata().key_value_metadata(), None);
    for encoding in reader.metadata().row_group(0).columns().iter().flat_map(|one| one.encodings())
    {
        assert!(matches!(encoding, Encoding::PLAIN | Encoding::RLE | Encoding::RLE_DICTIONARY));
    }
}

#[test]
fn large_row_groups_are_copied_in_order_without_decoding() {
    let _turn = exclusive();
    let rows = [blobs(1, 5, 1), blobs(1, 5, 2), blobs(1, 40 << 20, 3), blobs(1, 5, 4)];
    let files: Vec<_> = rows.chunks(1).map(write).collect();
    let (merged, usage) = watch(|| merge(&Vec::from_iter(&files)));
    assert!(usage.grown < 16 << 20, "{usage:?}");
    assert_eq!(merged.file.split_offsets.len(), 3);
    assert!(read(&merged, 1) == rows);
}

#[test]
fn highly_compressed_rows_merge_within_the_budget() {
    let _turn = exclusive();
    for (rows, bytes) in [(1, 2_000_000), (100, 20_000)] {
        let files: Vec<_> = (0..24).map(|fill| write(&[blobs(rows, bytes, fill)])).collect();
        let (merged, usage) = watch(|| merge(&Vec::from_iter(&files)));
        assert!(usage.grown < 32 << 20, "{usage:?}");
        assert_eq!(merged.file.rows, 24 * rows as i64);
        assert!(merged.file.split_offsets.len() <= 8);
    }
}

#[test]
fn a_thousand_columns_need_little_memory() {
    let _turn = exclusive();
    let columns = (1..=1_000).map(|id| column(id, &format!("c{id}"), Int64Array::from(vec![1, 2])));
    let rows = batch(vec![column(1_001, "all", StructArray::from(Vec::from_iter(columns)))]);
    let (merged, usage) = watch(|| merge(&[&write(std::slice::from_ref(&rows)); 3]));
    assert!(usage.grown < 16 << 20, "{usage:?}");
    assert_eq!(read(&merged, 2), vec![rows; 3]);
}

#[test]
fn a_writer_counts_waiting_rows_and_releases_them() {
    let _turn = exclusive();
    let rows = blobs(1, 1 << 20, 0);
    let mut writer = FileWriter::new(rows.schema()).unwrap();
    let peak = (0..30).map(|_| writer.write(&rows).map(|()| writer.memory_bytes()).unwrap()).max();
    assert!((10 << 20..13 << 20).contains(&peak.unwrap()), "{peak:?}");
    assert!(writer.write(&nested(1)).is_err());
    assert_eq!(writer.finish().unwrap().file.rows, 30);
}

#[test]
fn unsuitable_inputs_are_refused() {
    let file = |id| write(&[batch(vec![column(id, "v", Int64Array::from(vec![1]))])]).bytes;
    let mut merger = Merger::new(0);
    merger.add(file(1)).unwrap();
    assert!(merger.add(file(2)).is_err());
    assert!(Merger::new(0).add(file(1).slice(..30)).is_err());
    assert!(Merger::new(0).finish().is_err());
}

#[test]
fn incompressible_rows_merge_within_the_budget() {
    let _turn = exclusive();
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let noise: Vec<_> =
        (0..260_000).flat_map(|index| hasher.hash_one(index).to_le_bytes()).collect();
    let file = write(&[batch(vec![column(1, "v", BinaryArray::from_vec(vec![&noise]))])]);
    let (merged, usage) = watch(|| merge(&[&file; 12]));
    assert!(usage.grown < merged.bytes.len() + (32 << 20), "{usage:?}");
}
