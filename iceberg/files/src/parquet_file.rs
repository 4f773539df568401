//! Writes a Parquet file in memory.
//!
//! An open column writer holds up to 1 MiB of zstd contexts and hash tables, so `ArrowWriter` cannot write a
//! wide table within a budget. Here a row group waits as Arrow arrays, and is encoded one column at a time.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float32Type, Float64Type};
use arrow_array::{Array, RecordBatch};
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use parquet::arrow::ArrowSchemaConverter;
use parquet::arrow::arrow_writer::{ArrowColumnWriter, ArrowRowGroupWriterFactory, compute_leaves};
use parquet::basic::{Compression, Type as PhysicalType, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::properties::{
    EnabledStatistics, WriterProperties, WriterPropertiesPtr, WriterVersion,
};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

use crate::{FileError, NewFile, statistics};

const ROW_GROUP_BYTES: usize = 12 << 20;
const PAGE_BYTES: usize = 512 << 10;
/// A column with more distinct bytes than this is left to zstd.
const DICTIONARY_BYTES: usize = 128 << 10;
/// A value's two levels and index, while its top-level column is encoded.
const LEVEL_BYTES: usize = 12;
/// The memory for one column of one row group, until the footer is written.
pub(crate) const CHUNK_METADATA_BYTES: usize = size_of::<ColumnChunkMetaData>() + 400;

pub(crate) type Output = SerializedFileWriter<Vec<u8>>;

pub(crate) fn begin_file(schema: &SchemaDescriptor, capacity: usize) -> Result<Output, FileError> {
    let mut properties = WriterProperties::builder()
        // Only plain and dictionary encoding, which Spark's vectorized reader has in all versions.
        .set_writer_version(WriterVersion::PARQUET_1_0)
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
        .set_data_page_size_limit(PAGE_BYTES)
        .set_dictionary_page_size_limit(DICTIONARY_BYTES)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_statistics_truncate_length(Some(statistics::FOOTER_BOUND_BYTES))
        .set_offset_index_disabled(true);
    for column in schema.columns() {
        // Readers filter by dictionaries too, and disagree about NaN and -0.0. Offsets rarely repeat.
        if matches!(column.physical_type(), PhysicalType::FLOAT | PhysicalType::DOUBLE)
            || column.name() == "_kafka_offset"
        {
            properties = properties.set_column_dictionary_enabled(column.path().clone(), false);
        }
    }
    Ok(Output::new(
        Vec::with_capacity(capacity),
        schema.root_schema_ptr(),
        Arc::new(properties.build()),
    )?)
}

pub(crate) fn end_file(output: Output) -> Result<NewFile, FileError> {
    let mut file = statistics::describe(output.schema_descr(), output.flushed_row_groups());
    let bytes = output.into_inner()?.into_boxed_slice();
    file.bytes = bytes.len() as i64;
    Ok(NewFile { bytes: bytes.into(), file })
}

#[derive(Debug)]
pub struct FileWriter {
    schema: SchemaRef,
    output: Output,
    pending: Vec<RecordBatch>,
    pending_bytes: usize,
}

impl FileWriter {
    /// Each field of `schema` has its Iceberg id as `PARQUET:field_id`.
    ///
    /// # Errors
    /// Parquet lacks one of the types.
    pub fn new(schema: SchemaRef) -> Result<Self, FileError> {
        let output =
            begin_file(&ArrowSchemaConverter::new().schema_root("table").convert(&schema)?, 0)?;
        Ok(Self { schema, output, pending: Vec::new(), pending_bytes: 0 })
    }

    /// # Errors
    /// The batch has another schema.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), FileError> {
        if batch.schema_ref() != &self.schema {
            return Err(
                ParquetError::General("rows do not have their file's schema".to_owned()).into()
            );
        }
        if batch.num_rows() == 0 {
            return Ok(());
        }
        let values = batch
            .columns()
            .iter()
            .map(|column| leaves(column).iter().map(|leaf| leaf.len().max(column.len())).sum());
        self.pending_bytes +=
            batch.get_array_memory_size() + values.fold(0, usize::max) * LEVEL_BYTES;
        self.pending.push(batch.clone());
        if self.pending_bytes >= ROW_GROUP_BYTES { self.flush() } else { Ok(()) }
    }

    /// The file so far, its metadata, and the rows that wait.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let chunks =
            (self.output.flushed_row_groups().len() + 1) * self.output.schema_descr().num_columns();
        self.output.bytes_written() + chunks * CHUNK_METADATA_BYTES + self.pending_bytes
    }

    /// The result has no path and no partition.
    ///
    /// # Errors
    /// The rows cannot be encoded.
    pub fn finish(mut self) -> Result<NewFile, FileError> {
        self.flush()?;
        end_file(self.output)
    }

    fn flush(&mut self) -> Result<(), FileError> {
        let batches = std::mem::take(&mut self.pending);
        if std::mem::take(&mut self.pending_bytes) == 0 {
            return Ok(());
        }
        let (root, properties) =
            (self.output.schema_descr().root_schema_ptr(), Arc::clone(self.output.properties()));
        let mut group = self.output.next_row_group()?;
        for (index, (field, ty)) in self.schema.fields().iter().zip(root.get_fields()).enumerate() {
            let columns = batches.iter().map(|batch| batch.column(index));
            let arrays: Vec<_> = columns.clone().map(|column| leaves(column)).collect();
            let levels = columns
                .map(|column| compute_leaves(field, column))
                .collect::<Result<Vec<_>, _>>()?;
            for (leaf, branch) in branches(ty)?.into_iter().enumerate() {
                let mut writer = leaf_writer(branch, arrays[0][leaf].data_type(), &properties)?;
                levels.iter().try_for_each(|batch| writer.write(&batch[leaf]))?;
                let mut chunk = writer.close()?;
                let has_nan = arrays.iter().any(|batch| has_nan(batch[leaf]));
                statistics::clear_if_harmful(&mut chunk.close_mut().metadata, has_nan)?;
                chunk.append_to_row_group(&mut group)?;
            }
        }
        group.close()?;
        Ok(())
    }
}

/// The arrays of primitives, in the order of Parquet's columns.
fn leaves(array: &dyn Array) -> Vec<&dyn Array> {
    match array.data_type() {
        DataType::Struct(_) => {
            array.as_struct().columns().iter().flat_map(|child| leaves(child)).collect()
        }
        DataType::List(_) => leaves(array.as_list::<i32>().values()),
        DataType::LargeList(_) => leaves(array.as_list::<i64>().values()),
        DataType::Map(..) => leaves(array.as_map().entries()),
        _ => vec![array],
    }
}

fn has_nan(leaf: &dyn Array) -> bool {
    match leaf.data_type() {
        DataType::Float32 => leaf.as_primitive::<Float32Type>().iter().flatten().any(f32::is_nan),
        DataType::Float64 => leaf.as_primitive::<Float64Type>().iter().flatten().any(f64::is_nan),
        _ => false,
    }
}

/// For each leaf, the type without the other leaves. The leaf keeps its path and levels.
fn branches(ty: &TypePtr) -> Result<Vec<TypePtr>, ParquetError> {
    if ty.is_primitive() {
        return Ok(vec![Arc::clone(ty)]);
    }
    let mut all = Vec::new();
    for child in ty.get_fields() {
        for branch in branches(child)? {
            let group = Type::group_type_builder(ty.name())
                .with_repetition(ty.get_basic_info().repetition());
            all.push(Arc::new(group.with_fields(vec![branch]).build()?));
        }
    }
    Ok(all)
}

/// The library makes writers only for all columns of a file, so this begins a file with one column.
fn leaf_writer(
    branch: TypePtr,
    ty: &DataType,
    properties: &WriterPropertiesPtr,
) -> Result<ArrowColumnWriter, ParquetError> {
    let root = Type::group_type_builder("table").with_fields(vec![branch]).build()?;
    let file = Output::new(Vec::new(), Arc::new(root), Arc::clone(properties))?;
    let schema = Arc::new(Schema::new(vec![Field::new("leaf", ty.clone(), true)]));
    let writer = ArrowRowGroupWriterFactory::new(&file, schema).create_column_writers(0)?.pop();
    writer.ok_or_else(|| ParquetError::General(format!("cannot write a column of type {ty}")))
}
