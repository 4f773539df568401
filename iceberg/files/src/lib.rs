//! The files of an Iceberg table: records to Parquet, merged Parquet files, and the manifests' Avro.
//!
//! Everything here is synchronous and in memory. The caller reads, uploads and chooses the thread.

mod avro;
pub mod convert;
pub mod erase;
pub mod manifest;
pub mod manifest_list;
pub mod merge;
pub mod parquet_file;
mod statistics;

use bytes::Bytes;
use ottla_iceberg_model::manifest::DataFile;
use ottla_iceberg_model::status::Problem;

/// A Parquet file that has no path yet.
#[derive(Debug)]
pub struct NewFile {
    pub bytes: Bytes,
    pub file: DataFile,
}

/// A record's content never causes one of these.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    #[error(transparent)]
    Arrow(#[from] arrow_schema::ArrowError),
    #[error("cannot read or write a manifest: {0}")]
    Avro(#[from] apache_avro::Error),
    /// Another program has changed the table in a way that Ottla cannot follow.
    #[error("{0}")]
    Unsupported(String),
}

impl From<FileError> for Problem {
    fn from(error: FileError) -> Self {
        match error {
            FileError::Unsupported(cause) => Self::unusable_table(cause),
            error => Self::internal(error),
        }
    }
}
