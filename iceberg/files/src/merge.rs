//! Merges our Parquet files of one schema, and keeps the order of their rows.
//!
//! A large row group is copied without decoding. Small ones wait, still compressed, and become one row group
//! a column at a time, so only one column is ever decoded.

use std::sync::Arc;

use bytes::Bytes;
use parquet::column::reader::ColumnReaderImpl;
use parquet::column::writer::{
    ColumnCloseResult, ColumnWriter, ColumnWriterImpl, get_column_writer,
};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::metadata::{
    ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader,
    RowGroupMetaData,
};
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};

use crate::parquet_file::{CHUNK_METADATA_BYTES, Output, begin_file, end_file};
use crate::{FileError, NewFile, statistics};

/// The limits of a row group that is encoded again.
const STORED_BYTES_MAX: i64 = 12 << 20;
const COLUMN_BYTES_MAX: i64 = 8 << 20;
/// A row group is large if this many of it exceed a limit.
const SMALL_GROUPS_MIN: i64 = 4;
/// The memory for one decoded element of a list or map. A single row may have all of them.
const ELEMENT_BYTES: i64 = 48;
pub(crate) const BATCH_ROWS: usize = 1_024;

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    stored: i64,
    /// Of the largest column, decoded.
    column: i64,
}

impl Size {
    fn of(group: &RowGroupMetaData) -> Self {
        let columns = group.columns().iter().map(|chunk| {
            let elements = chunk.num_values() - group.num_rows();
            let values = chunk.unencoded_byte_array_data_bytes().unwrap_or_default();
            chunk.uncompressed_size().max(values + group.num_rows() * 8) + elements * ELEMENT_BYTES
        });
        let metadata = (group.num_columns() * CHUNK_METADATA_BYTES) as i64;
        Self { stored: group.compressed_size() + metadata, column: columns.fold(0, i64::max) }
    }

    const fn plus(self, other: Self) -> Self {
        Self { stored: self.stored + other.stored, column: self.column + other.column }
    }

    const fn fits(self, times: i64) -> bool {
        self.stored <= STORED_BYTES_MAX / times && self.column <= COLUMN_BYTES_MAX / times
    }
}

/// One column of a row group. Its offsets refer to `bytes`.
#[derive(Debug)]
pub(crate) struct Chunk {
    bytes: Bytes,
    metadata: ColumnChunkMetaData,
    rows: usize,
    /// The rows to leave out when it is encoded again, in ascending order.
    pub(crate) skipped: Arc<[usize]>,
}

impl Chunk {
    pub(crate) fn reader<T: DataType>(&self) -> Result<ColumnReaderImpl<T>, ParquetError> {
        let pages = SerializedPageReader::new(
            Arc::new(self.bytes.clone()),
            &self.metadata,
            self.rows,
            None,
        )?;
        Ok(ColumnReaderImpl::new(self.metadata.column_descr_ptr(), Box::new(pages)))
    }

    pub(crate) fn cut(
        file: &Bytes,
        metadata: &ColumnChunkMetaData,
        rows: i64,
    ) -> Result<Self, ParquetError> {
        let start =
            metadata.dictionary_page_offset().unwrap_or_else(|| metadata.data_page_offset());
        let range = usize::try_from(start)?
            ..usize::try_from(start.saturating_add(metadata.compressed_size()))?;
        let bytes = file
            .get(range)
            .ok_or_else(|| ParquetError::EOF("a column ends outside its file".to_owned()))?;
        let moved = metadata
            .clone()
            .into_builder()
            .set_dictionary_page_offset(metadata.dictionary_page_offset().map(|_| 0))
            .set_data_page_offset(metadata.data_page_offset() - start);
        Ok(Self {
            bytes: file.slice_ref(bytes),
            metadata: moved.build()?,
            rows: rows.try_into()?,
            skipped: Arc::default(),
        })
    }
}

#[derive(Debug)]
pub struct Merger {
    capacity: usize,
    /// The first input gives the schema.
    output: Option<Output>,
    pending: Pending,
}

impl Merger {
    #[must_use]
    pub fn new(total_input_bytes: usize) -> Self {
        // The footer's offsets get longer, and a full buffer would double.
        let capacity = total_input_bytes + total_input_bytes / 64;
        Self { capacity, output: None, pending: Pending::default() }
    }

    /// # Errors
    /// The file is damaged, or has another schema than the first. The merger is then of no use.
    pub fn add(&mut self, file: Bytes) -> Result<(), FileError> {
        let footer = read_footer(&file)?;
        let schema = footer.file_metadata().schema_descr();
        let output = match &mut self.output {
            Some(output) => output,
            none => none.insert(begin_file(schema, self.capacity)?),
        };
        if output.schema_descr().root_schema() != schema.root_schema() {
            return Err(FileError::Unsupported(
                "data files with one schema id have different columns".to_owned(),
            ));
        }
        for group in footer.into_builder().take_row_groups() {
            let chunks =
                group.columns().iter().map(|chunk| Chunk::cut(&file, chunk, group.num_rows()));
            self.pending.add(chunks.collect::<Result<_, _>>()?, Size::of(&group), output)?;
        }
        Ok(())
    }

    /// The result has no path and no partition.
    ///
    /// # Errors
    /// There was no input, or one is damaged.
    pub fn finish(mut self) -> Result<NewFile, FileError> {
        let mut output = self
            .output
            .ok_or_else(|| ParquetError::General("there are no files to merge".to_owned()))?;
        self.pending.flush(&mut output)?;
        end_file(output)
    }
}

pub(crate) fn read_footer(file: &Bytes) -> Result<ParquetMetaData, ParquetError> {
    // Readers need the encodings of the pages to filter by a dictionary.
    let options = ParquetMetaDataOptions::new().with_encoding_stats_as_mask(false);
    ParquetMetaDataReader::new().with_metadata_options(Some(options)).parse_and_finish(file)
}

/// Consecutive small row groups.
#[derive(Debug, Default)]
struct Pending {
    groups: Vec<Vec<Chunk>>,
    size: Size,
}

impl Pending {
    fn add(
        &mut self,
        mut group: Vec<Chunk>,
        size: Size,
        output: &mut Output,
    ) -> Result<(), ParquetError> {
        if !size.fits(SMALL_GROUPS_MIN) {
            self.flush(output)?;
            return copy(group, output);
        }
        if !self.size.plus(size).fits(1) {
            self.flush(output)?;
        }
        // A slice would keep its whole file in memory.
        group.iter_mut().for_each(|chunk| chunk.bytes = Bytes::copy_from_slice(&chunk.bytes));
        self.groups.push(group);
        self.size = self.size.plus(size);
        Ok(())
    }

    fn flush(&mut self, output: &mut Output) -> Result<(), ParquetError> {
        let mut groups = std::mem::take(self).groups;
        if groups.len() > 1 {
            return join(groups, output);
        }
        groups.pop().map_or(Ok(()), |only| copy(only, output))
    }
}

pub(crate) fn copy(group: Vec<Chunk>, output: &mut Output) -> Result<(), ParquetError> {
    let mut writer = output.next_row_group()?;
    for Chunk { bytes, metadata, rows, .. } in group {
        let closed = ColumnCloseResult {
            bytes_written: bytes.len() as u64,
            rows_written: rows as u64,
            metadata,
            bloom_filter: None,
            column_index: None,
            offset_index: None,
        };
        writer.append_column(&bytes, closed)?;
    }
    writer.close().map(drop)
}

pub(crate) fn join(groups: Vec<Vec<Chunk>>, output: &mut Output) -> Result<(), ParquetError> {
    let (columns, properties) =
        (output.schema_descr().columns().to_vec(), Arc::clone(output.properties()));
    let mut groups: Vec<_> = groups.into_iter().map(Vec::into_iter).collect();
    let mut writer = output.next_row_group()?;
    for column in columns {
        let chunks: Vec<_> = groups.iter_mut().filter_map(Iterator::next).collect();
        let has_nan = chunks.iter().any(|chunk| statistics::may_have_nan(&chunk.metadata));
        let stored: usize = chunks.iter().map(|chunk| chunk.bytes.len()).sum();
        let mut buffer = TrackedWrite::new(Vec::with_capacity(stored + stored / 16));
        let pages = Box::new(SerializedPageWriter::new(&mut buffer));
        let mut closed = match get_column_writer(column, Arc::clone(&properties), pages) {
            ColumnWriter::BoolColumnWriter(typed) => encode(chunks, typed),
            ColumnWriter::Int32ColumnWriter(typed) => encode(chunks, typed),
            ColumnWriter::Int64ColumnWriter(typed) => encode(chunks, typed),
            ColumnWriter::FloatColumnWriter(typed) => encode(chunks, typed),
            ColumnWriter::DoubleColumnWriter(typed) => encode(chunks, typed),
            ColumnWriter::ByteArrayColumnWriter(typed) => encode(chunks, typed),
            ColumnWriter::FixedLenByteArrayColumnWriter(typed) => encode(chunks, typed),
            ColumnWriter::Int96ColumnWriter(_) => {
                Err(ParquetError::General("Iceberg has no INT96 columns".to_owned()))
            }
        }?;
        statistics::clear_if_harmful(&mut closed.metadata, has_nan)?;
        writer.append_column(&Bytes::from(buffer.into_inner()?), closed)?;
    }
    writer.close().map(drop)
}

fn encode<T: DataType>(
    chunks: Vec<Chunk>,
    mut writer: ColumnWriterImpl<'_, T>,
) -> Result<ColumnCloseResult, ParquetError> {
    let (mut values, mut definitions, mut repetitions) = (Vec::new(), Vec::new(), Vec::new());
    for chunk in chunks {
        let (mut reader, mut skipped) = (chunk.reader::<T>()?, chunk.skipped.iter().peekable());
        let mut row = 0;
        while row < chunk.rows {
            let is_skipped = skipped.next_if_eq(&&row).is_some();
            let wanted = if is_skipped {
                1
            } else {
                BATCH_ROWS.min(*skipped.peek().unwrap_or(&&chunk.rows) - row)
            };
            let (read, ..) = reader.read_records(
                wanted,
                Some(&mut definitions),
                Some(&mut repetitions),
                &mut values,
            )?;
            if read == 0 {
                return Err(ParquetError::EOF("a column has fewer rows than its file".to_owned()));
            }
            row += read;
            let [defined, repeated] = [&definitions, &repetitions]
                .map(|levels| (!levels.is_empty()).then_some(&levels[..]));
            if !is_skipped {
                writer.write_batch(&values, defined, repeated)?;
            }
            values.clear();
            definitions.clear();
            repetitions.clear();
        }
    }
    writer.close()
}
