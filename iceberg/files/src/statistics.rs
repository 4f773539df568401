//! Derives a data file's Iceberg statistics from its Parquet footer.
//!
//! A wrong bound makes readers lose rows, so what one row group does not know is unknown for the file.
//! Invariant: in our files, a column chunk with statistics has no NaN.

use ottla_iceberg_model::manifest::{ColumnStats, DataFile};
use parquet::basic::{ConvertedType, Type as PhysicalType};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use parquet::schema::types::{ColumnDescriptor, SchemaDescriptor};

pub(crate) const FOOTER_BOUND_BYTES: usize = 64;
/// Java's defaults, which keep manifests small.
const VALUE_COLUMNS_MAX: usize = 100;
const BOUND_LENGTH: usize = 16;

/// Parquet's bounds ignore NaN, so an engine that sorts it above all numbers would skip rows that match. And
/// a maximum that cannot be rounded up would be in the footer whole.
pub(crate) fn clear_if_harmful(
    chunk: &mut ColumnChunkMetaData,
    has_nan: bool,
) -> Result<(), ParquetError> {
    let max = chunk.statistics().and_then(Statistics::max_bytes_opt);
    if has_nan || max.is_some_and(|max| max.len() > FOOTER_BOUND_BYTES) {
        *chunk = chunk.clone().into_builder().clear_statistics().build()?;
    }
    Ok(())
}

pub(crate) fn may_have_nan(chunk: &ColumnChunkMetaData) -> bool {
    is_float(chunk.column_descr()) && chunk.statistics().is_none()
}

fn is_float(column: &ColumnDescriptor) -> bool {
    matches!(column.physical_type(), PhysicalType::FLOAT | PhysicalType::DOUBLE)
}

/// All but the path, partition and size.
pub(crate) fn describe(schema: &SchemaDescriptor, groups: &[RowGroupMetaData]) -> DataFile {
    let starts = groups.iter().filter_map(|group| group.columns().first());
    let mut file = DataFile {
        format: "PARQUET".to_owned(),
        rows: groups.iter().map(RowGroupMetaData::num_rows).sum(),
        split_offsets: starts.map(|chunk| chunk.byte_range().0.cast_signed()).collect(),
        ..DataFile::default()
    };
    let mut value_columns = 0;
    for (index, column) in schema.columns().iter().enumerate() {
        let info = column.self_type().get_basic_info();
        if column.max_rep_level() > 0 || !info.has_id() {
            continue;
        }
        let is_kafka = schema.get_column_root(index).name().starts_with("_kafka_");
        value_columns += usize::from(!is_kafka);
        if is_kafka || value_columns <= VALUE_COLUMNS_MAX {
            let chunks: Vec<_> = groups.iter().map(|group| group.column(index)).collect();
            file.columns.insert(info.id(), column_stats(column, &chunks));
        }
    }
    file
}

fn column_stats(column: &ColumnDescriptor, chunks: &[&ColumnChunkMetaData]) -> ColumnStats {
    let chunks = || chunks.iter().copied();
    let nulls =
        |chunk: &ColumnChunkMetaData| chunk.statistics()?.null_count_opt().map(u64::cast_signed);
    let ranges = chunks().filter(|chunk| nulls(chunk) != Some(chunk.num_values())).map(|chunk| {
        let known = chunk.statistics()?;
        Some((known.min_bytes_opt()?, known.max_bytes_opt()?))
    });
    let (mins, maxes): (Vec<_>, Vec<_>) = ranges.collect::<Option<_>>().unwrap_or_default();
    let min = mins.into_iter().min_by_key(|value| (rank(column, value), *value));
    let max = maxes.into_iter().max_by_key(|value| (rank(column, value), *value));
    // Some readers expect both bounds or neither.
    let (lower, upper) = min.zip(max).and_then(|(min, max)| bounds(column, min, max)).unzip();
    ColumnStats {
        bytes: Some(chunks().map(ColumnChunkMetaData::compressed_size).sum()),
        values: Some(chunks().map(ColumnChunkMetaData::num_values).sum()),
        nulls: chunks().map(nulls).sum(),
        nans: (is_float(column) && !chunks().any(may_have_nan)).then_some(0),
        lower,
        upper,
    }
}

/// Orders plain-encoded numbers, with -0.0 below 0.0. For a decimal, it is the unscaled value.
fn rank(column: &ColumnDescriptor, value: &[u8]) -> i128 {
    match column.physical_type() {
        PhysicalType::INT32 | PhysicalType::INT64 => signed(value.iter().rev()),
        PhysicalType::FLOAT | PhysicalType::DOUBLE => {
            let bits = signed(value.iter().rev());
            if bits < 0 { bits ^ i128::MAX } else { bits }
        }
        _ if column.converted_type() == ConvertedType::DECIMAL => signed(value.iter()),
        _ => 0,
    }
}

pub(crate) fn signed<'a>(mut big_endian: impl Iterator<Item = &'a u8>) -> i128 {
    let first = big_endian.next().map_or(0, |byte| byte.cast_signed().into());
    big_endian.fold(first, |number, byte| number << 8 | i128::from(*byte))
}

/// Parquet has already rounded a long maximum up, and widened a bound of zero to both zeros.
fn bounds(column: &ColumnDescriptor, min: &[u8], max: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    match column.converted_type() {
        ConvertedType::DECIMAL => Some((decimal(rank(column, min)), decimal(rank(column, max)))),
        ConvertedType::UTF8 => {
            let (min, max) = (str::from_utf8(min).ok()?, str::from_utf8(max).ok()?);
            let upper = round_up(max.chars().collect(), |last| (last..=char::MAX).nth(1))?;
            Some((
                String::from_iter(min.chars().take(BOUND_LENGTH)).into(),
                String::from_iter(upper).into(),
            ))
        }
        _ => Some((
            min[..min.len().min(BOUND_LENGTH)].to_vec(),
            round_up(max.to_vec(), |last| last.checked_add(1))?,
        )),
    }
}

fn round_up<T>(mut value: Vec<T>, successor: impl Fn(T) -> Option<T>) -> Option<Vec<T>> {
    if value.len() > BOUND_LENGTH {
        value.truncate(BOUND_LENGTH);
        let last = std::iter::from_fn(|| value.pop()).find_map(successor)?;
        value.push(last);
    }
    Some(value)
}

/// Two's complement, in as few bytes as possible.
fn decimal(unscaled: i128) -> Vec<u8> {
    let spare_bits = unscaled.leading_zeros().max(unscaled.leading_ones()) - 1;
    unscaled.to_be_bytes()[spare_bits as usize / 8..].to_vec()
}
