//! The peer of `tests/evidence/iceberg`: writes a table's rows with nothing but Arrow and Parquet.
//!
//! `bare_parquet FILE REPEATS` reads tab-separated rows under a header of `name:type`. Parsing is not timed.
//! Linux only.

use std::error::Error;
use std::io::{self, Write as _};
use std::iter::repeat_n;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Float64Array, Int32Array, Int64Array, RecordBatch,
    StringArray, TimestampMicrosecondArray, new_null_array,
};
use arrow_schema::{DataType, Field};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties};

const BATCH_ROWS: usize = 1_024;
const ROW_GROUP_ROWS: usize = 64 * BATCH_ROWS;

type Fallible<T> = Result<T, Box<dyn Error>>;

enum Column<'a> {
    Boolean(Vec<bool>),
    Long(Vec<i64>),
    Double(Vec<f64>),
    Timestamp(Vec<i64>),
    Text(Vec<&'a str>),
    Binary(Vec<&'a str>),
}

impl<'a> Column<'a> {
    fn parse(kind: &str, cells: impl Iterator<Item = &'a str>) -> Fallible<Self> {
        Ok(match kind {
            "boolean" => Self::Boolean(cells.map(str::parse).collect::<Result<_, _>>()?),
            "long" => Self::Long(cells.map(str::parse).collect::<Result<_, _>>()?),
            "double" => Self::Double(cells.map(str::parse).collect::<Result<_, _>>()?),
            "timestamptz" => Self::Timestamp(cells.map(str::parse).collect::<Result<_, _>>()?),
            "string" => Self::Text(cells.collect()),
            "binary" => Self::Binary(cells.collect()),
            _ => return Err(format!("the header has the unknown type {kind}").into()),
        })
    }

    fn build(&self, rows: Range<usize>) -> ArrayRef {
        match self {
            Self::Boolean(all) => Arc::new(BooleanArray::from(all[rows].to_vec())),
            Self::Long(all) => Arc::new(Int64Array::from(all[rows].to_vec())),
            Self::Double(all) => Arc::new(Float64Array::from(all[rows].to_vec())),
            Self::Timestamp(all) => {
                Arc::new(TimestampMicrosecondArray::from(all[rows].to_vec()).with_timezone_utc())
            }
            Self::Text(all) => Arc::new(StringArray::from_iter_values(&all[rows])),
            Self::Binary(all) => Arc::new(BinaryArray::from_iter_values(&all[rows])),
        }
    }
}

/// The file's columns, and those of Kafka's that it lacks.
fn batch(
    columns: &[(&str, Column<'_>)],
    rows: Range<usize>,
    offset: usize,
) -> Fallible<RecordBatch> {
    let count = rows.len();
    let offsets = i64::try_from(offset)?..i64::try_from(offset + count)?;
    let header =
        vec![Field::new("key", DataType::Utf8, true), Field::new("value", DataType::Binary, true)];
    let headers = DataType::new_list(DataType::Struct(header.into()), true);
    let kafka: [(&str, ArrayRef); 7] = [
        ("_kafka_partition", Arc::new(Int32Array::from_iter_values(repeat_n(0, count)))),
        ("_kafka_offset", Arc::new(Int64Array::from_iter_values(offsets))),
        ("_kafka_epoch", Arc::new(Int32Array::from_iter_values(repeat_n(0, count)))),
        ("_kafka_headers", new_null_array(&headers, count)),
        ("_kafka_value", new_null_array(&DataType::Binary, count)),
        ("_kafka_rest", new_null_array(&DataType::Utf8, count)),
        ("_kafka_error", new_null_array(&DataType::Utf8, count)),
    ];
    let lacking =
        kafka.into_iter().filter(|(name, _)| columns.iter().all(|(given, _)| given != name));
    let given = columns.iter().map(|(name, column)| (*name, column.build(rows.clone())));
    let all = given.chain(lacking).map(|(name, array)| (name, array, true));
    Ok(RecordBatch::try_from_iter_with_nullable(all)?)
}

/// User and system time, which Linux counts in hundredths of a second.
fn cpu_seconds() -> Fallible<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    Ok(fields.skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}

fn main() -> Fallible<()> {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    // A plain `cargo bench` must not fail.
    let [path, repeats] = args.as_slice() else {
        return Ok(writeln!(io::stderr(), "run this through tests/evidence/iceberg")?);
    };
    let (text, repeats) = (std::fs::read_to_string(path)?, repeats.parse::<usize>()?);
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
    let (header, rows) = lines.split_first().ok_or("the file is empty")?;
    let mut columns = Vec::new();
    for (index, title) in header.iter().enumerate() {
        let (name, kind) = title.split_once(':').ok_or("the header needs name:type")?;
        columns.push((name, Column::parse(kind, rows.iter().map(|row| row[index]))?));
    }
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
        .set_max_row_group_row_count(Some(ROW_GROUP_ROWS))
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true)
        .build();
    let (schema, began) = (batch(&columns, 0..0, 0)?.schema(), cpu_seconds()?);
    let mut writer = ArrowWriter::try_new(io::sink(), schema, Some(properties))?;
    for repeat in 0..repeats {
        for from in (0..rows.len()).step_by(BATCH_ROWS) {
            let range = from..rows.len().min(from + BATCH_ROWS);
            writer.write(&batch(&columns, range, repeat * rows.len() + from)?)?;
        }
    }
    let written = writer.finish()?.file_metadata().num_rows();
    let (seconds, bytes) = (cpu_seconds()? - began, writer.bytes_written());
    Ok(writeln!(io::stdout(), r#"{{"rows":{written},"bytes":{bytes},"cpu_seconds":{seconds}}}"#)?)
}
