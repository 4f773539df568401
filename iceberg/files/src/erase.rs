//! Finds the rows of a Parquet file that have a value, and writes the file again without them.
//!
//! A row group with such a row is encoded again, so its dictionaries and bounds lose the value too.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{ConvertedType, Type as PhysicalType};
use parquet::data_type::{
    ByteArrayType, DataType, DoubleType, FixedLenByteArrayType, FloatType, Int32Type, Int64Type,
};
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;

use crate::merge::{self, BATCH_ROWS, Chunk};
use crate::parquet_file::{begin_file, end_file};
use crate::{FileError, NewFile, statistics};

/// A value of a searched column. A number is spelled as Rust prints it.
#[derive(Clone, Copy, Debug)]
pub enum Cell<'a> {
    Bytes(&'a [u8]),
    Number(&'a str),
}

/// The matching rows of each row group.
#[derive(Debug)]
pub struct Matches(Vec<Arc<[usize]>>);

impl Matches {
    /// Searches the columns with these field ids, which are not in a list or map.
    ///
    /// # Errors
    /// The file is damaged, or has a compression or a type that Ottla cannot read.
    pub fn find(
        file: &Bytes,
        ids: &BTreeSet<i32>,
        is_match: &dyn Fn(Cell<'_>) -> bool,
    ) -> Result<Self, FileError> {
        let (footer, mut groups) = (merge::read_footer(file)?, Vec::new());
        let columns = footer.file_metadata().schema_descr().columns();
        if !columns.iter().all(|column| column.self_type().get_basic_info().has_id()) {
            return Err(FileError::Unsupported("its columns have no field ids".to_owned()));
        }
        for group in footer.row_groups() {
            let mut rows = BTreeSet::new();
            for column in group.columns() {
                let described = column.column_descr();
                if described.max_rep_level() == 0
                    && ids.contains(&described.self_type().get_basic_info().id())
                {
                    rows.extend(search(
                        &Chunk::cut(file, column, group.num_rows())?,
                        column,
                        is_match,
                    )?);
                }
            }
            groups.push(rows.into_iter().collect());
        }
        Ok(Self(groups))
    }

    #[must_use]
    pub fn rows(&self) -> i64 {
        self.0.iter().map(|rows| rows.len() as i64).sum()
    }

    /// The file without the rows. It has no path and no partition, and may have no row.
    ///
    /// # Errors
    /// As for [`Self::find`].
    pub fn remove_from(&self, file: &Bytes) -> Result<NewFile, FileError> {
        let footer = merge::read_footer(file)?;
        let mut output =
            begin_file(footer.file_metadata().schema_descr(), file.len() + file.len() / 16)?;
        for (group, skipped) in footer.row_groups().iter().zip(&self.0) {
            let chunks =
                group.columns().iter().map(|column| Chunk::cut(file, column, group.num_rows()));
            let mut chunks = chunks.collect::<Result<Vec<_>, _>>()?;
            if skipped.is_empty() {
                merge::copy(chunks, &mut output)?;
            } else if (skipped.len() as i64) < group.num_rows() {
                chunks.iter_mut().for_each(|chunk| chunk.skipped = Arc::clone(skipped));
                merge::join(vec![chunks], &mut output)?;
            }
        }
        end_file(output)
    }
}

fn search(
    chunk: &Chunk,
    column: &ColumnChunkMetaData,
    is_match: &dyn Fn(Cell<'_>) -> bool,
) -> Result<Vec<usize>, ParquetError> {
    let (described, number) =
        (column.column_descr(), |value: &dyn ToString| is_match(Cell::Number(&value.to_string())));
    let bytes = |value: &[u8]| match described.converted_type() {
        ConvertedType::DECIMAL => number(&statistics::signed(value.iter())),
        _ => is_match(Cell::Bytes(value)),
    };
    let present = described.max_def_level();
    match described.physical_type() {
        PhysicalType::INT32 => rows_where::<Int32Type>(chunk, present, |value| number(value)),
        PhysicalType::INT64 => rows_where::<Int64Type>(chunk, present, |value| number(value)),
        PhysicalType::FLOAT => rows_where::<FloatType>(chunk, present, |value| number(value)),
        PhysicalType::DOUBLE => rows_where::<DoubleType>(chunk, present, |value| number(value)),
        PhysicalType::BYTE_ARRAY => {
            rows_where::<ByteArrayType>(chunk, present, |value| bytes(value.data()))
        }
        PhysicalType::FIXED_LEN_BYTE_ARRAY => {
            rows_where::<FixedLenByteArrayType>(chunk, present, |value| bytes(value.data()))
        }
        other => {
            Err(ParquetError::General(format!("a column of the type {other} cannot be searched")))
        }
    }
}

/// `present` is the definition level of a row that has a value.
fn rows_where<T: DataType>(
    chunk: &Chunk,
    present: i16,
    is_match: impl Fn(&T::T) -> bool,
) -> Result<Vec<usize>, ParquetError> {
    let (mut reader, mut found, mut first) = (chunk.reader::<T>()?, Vec::new(), 0);
    loop {
        let (mut values, mut levels) = (Vec::new(), Vec::new());
        let (read, ..) = reader.read_records(BATCH_ROWS, Some(&mut levels), None, &mut values)?;
        if read == 0 {
            return Ok(found);
        }
        let rows = (0..read).filter(|row| levels.get(*row).is_none_or(|level| *level == present));
        found.extend(
            rows.zip(&values).filter(|(_, value)| is_match(value)).map(|(row, _)| first + row),
        );
        first += read;
    }
}
