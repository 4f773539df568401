//! Makes rows with field ids, and takes them to Parquet and back.

use std::sync::Arc;

use arrow_array::{Array, ArrayRef, RecordBatch, StructArray};
use arrow_schema::{Field, FieldRef};
use ottla_iceberg_files::NewFile;
use ottla_iceberg_files::merge::Merger;
use ottla_iceberg_files::parquet_file::FileWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

pub(crate) fn column(id: i32, name: &str, array: impl Array + 'static) -> (FieldRef, ArrayRef) {
    let field = Field::new(name, array.data_type().clone(), true);
    let id = [("PARQUET:field_id".to_owned(), id.to_string())];
    (Arc::new(field.with_metadata(id.into())), Arc::new(array))
}

pub(crate) fn batch(columns: Vec<(FieldRef, ArrayRef)>) -> RecordBatch {
    StructArray::from(columns).into()
}

pub(crate) fn write(batches: &[RecordBatch]) -> NewFile {
    let mut writer = FileWriter::new(batches[0].schema()).unwrap();
    batches.iter().for_each(|batch| writer.write(batch).unwrap());
    writer.finish().unwrap()
}

pub(crate) fn merge(files: &[&NewFile]) -> NewFile {
    let mut merger = Merger::new(files.iter().map(|file| file.bytes.len()).sum());
    files.iter().for_each(|file| merger.add(file.bytes.clone()).unwrap());
    merger.finish().unwrap()
}

pub(crate) fn open(file: &NewFile) -> ParquetRecordBatchReaderBuilder<bytes::Bytes> {
    ParquetRecordBatchReaderBuilder::try_new(file.bytes.clone()).unwrap()
}

pub(crate) fn read(file: &NewFile, rows: usize) -> Vec<RecordBatch> {
    open(file).with_batch_size(rows).build().unwrap().map(Result::unwrap).collect()
}

/// Memory is measured for the whole process, so the tests that use much take turns.
pub(crate) fn exclusive() -> std::sync::MutexGuard<'static, ()> {
    static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());
    TURN.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
