//! A data file's statistics cover all its rows, however they are divided into row groups.

use arrow_array::{
    Array, BinaryArray, BooleanArray, Date32Array, Decimal128Array, Float32Array, Float64Array,
    Int64Array, StringArray,
};
use arrow_buffer::OffsetBuffer;
use ottla_iceberg_model::manifest::ColumnStats;

use crate::batches::{batch, column, exclusive, merge, open, write};

/// The statistics with a row group for each value. Copying or joining the row groups must not change them.
fn stats(values: impl Array) -> ColumnStats {
    let _turn = exclusive();
    let rows = |padding: usize| -> Vec<_> {
        let padding = BinaryArray::new(
            OffsetBuffer::from_lengths([padding]),
            vec![0_u8; padding].into(),
            None,
        );
        let row = |index| {
            batch(vec![column(1, "v", values.slice(index, 1)), column(2, "pad", padding.clone())])
        };
        (0..values.len()).map(row).collect()
    };
    let written = write(&rows(12 << 20));
    assert_eq!(written.file.split_offsets.len(), values.len());
    assert_eq!(merge(&[&written]).file.columns, written.file.columns);
    let small: Vec<_> = rows(0).chunks(1).map(write).collect();
    let joined = merge(&Vec::from_iter(&small));
    assert_eq!(joined.file.split_offsets, [4]);
    let [written, joined] =
        [written, joined].map(|new| ColumnStats { bytes: None, ..new.file.columns[&1].clone() });
    assert_eq!(written, joined);
    written
}

#[track_caller]
fn assert_bounds(values: impl Array, lower: impl AsRef<[u8]>, upper: impl AsRef<[u8]>) {
    let stats = stats(values);
    assert_eq!(stats.lower.as_deref(), Some(lower.as_ref()));
    assert_eq!(stats.upper.as_deref(), Some(upper.as_ref()));
}

#[test]
fn numbers_are_ordered_by_value() {
    assert_bounds(
        Int64Array::from(vec![Some(256), None, Some(-1), Some(1)]),
        (-1_i64).to_le_bytes(),
        256_i64.to_le_bytes(),
    );
    assert_bounds(Date32Array::from(vec![3, -400]), (-400_i32).to_le_bytes(), 3_i32.to_le_bytes());
    assert_bounds(BooleanArray::from(vec![true, false]), [0], [1]);
    assert_bounds(
        Float32Array::from(vec![-1.0, -2.5, 0.5]),
        (-2.5_f32).to_le_bytes(),
        0.5_f32.to_le_bytes(),
    );
    assert_bounds(
        Float64Array::from(vec![0.0, -0.0]),
        (-0.0_f64).to_le_bytes(),
        0.0_f64.to_le_bytes(),
    );
}

#[test]
fn decimals_are_big_endian_and_minimal() {
    for precision in [9, 18, 20, 38] {
        let values = Decimal128Array::from(vec![128, -128]).with_precision_and_scale(precision, 2);
        assert_bounds(values.unwrap(), [0x80], [0, 0x80]);
    }
}

#[test]
fn long_values_are_cut_and_rounded_up() {
    let strings = |long: String| StringArray::from(vec!["m".repeat(99), long]);
    let lower = "m".repeat(16);
    assert_bounds(strings("é".repeat(99)), &lower, "é".repeat(15) + "ê");
    assert_bounds(strings("é".repeat(16)), &lower, "é".repeat(16));
    assert_bounds(strings("😀".repeat(17)), &lower, "😀".repeat(15) + "😁");
    assert_bounds(strings("\u{d7ff}".repeat(17)), &lower, "\u{d7ff}".repeat(15) + "\u{e000}");
    let carried = [&[7][..], &[0xff; 20]].concat();
    assert_bounds(BinaryArray::from_vec(vec![b"", &carried]), b"", [8]);
}

#[test]
fn a_value_that_cannot_be_rounded_up_leaves_no_bound() {
    for length in [17, 99] {
        assert_eq!(stats(BinaryArray::from_vec(vec![b"a", &vec![0xff; length]])).upper, None);
        assert_eq!(stats(StringArray::from(vec!["a", &"\u{10ffff}".repeat(length)])).upper, None);
    }
}

#[test]
fn no_statistic_hides_a_nan() {
    let clean = stats(Float64Array::from(vec![Some(1.0), None]));
    assert_eq!((clean.values, clean.nulls, clean.nans), (Some(2), Some(1), Some(0)));
    let values = Float64Array::from(vec![1.0, f64::NAN]);
    assert_eq!(stats(values.clone()), ColumnStats { values: Some(2), ..ColumnStats::default() });
    let file = write(&[batch(vec![column(1, "v", values)])]);
    assert_eq!(open(&file).metadata().row_group(0).column(0).statistics(), None);
}

#[test]
fn kafka_columns_and_the_first_hundred_others_have_statistics() {
    let name = |id| if id == 120 { "_kafka_offset".to_owned() } else { format!("c{id}") };
    let columns = (1..=121).map(|id| column(id, &name(id), Int64Array::from(vec![1])));
    let file = write(&[batch(columns.collect())]).file;
    assert_eq!(Vec::from_iter(file.columns.into_keys()), Vec::from_iter((1..=100).chain([120])));
}
