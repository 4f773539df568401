//! The marker that protects the source folder of a move between log directories until the target is live.
//!
//! The source is renamed to `-delete` before the target gets the live name, as in Kafka and earlier releases.
//! The marker tells it from a deleted replica. It has the move's id, and counts only in that move's folder.
//!
//! Invariant: a process removes the marker durably before it appends to the target or votes there, unless the
//! source's disk is unavailable at its start.

use std::io;
use std::path::{Path, PathBuf};

use ottla_storage::LogError;
use ottla_storage::fs::{FileSystem, OpenMode};
use ottla_storage::log_dir::PartitionDirName;

/// `name` is the name of the move's `-future` or `-delete` folder.
fn marker(folder: &Path, name: &PartitionDirName) -> PathBuf {
    folder.join(format!("moving-{}", name.unique.unwrap_or_default().simple()))
}

pub(super) fn exists(
    fs: &dyn FileSystem,
    folder: &Path,
    name: &PartitionDirName,
) -> io::Result<bool> {
    fs.exists(&marker(folder, name))
}

/// Durable on return.
pub(super) fn create(
    fs: &dyn FileSystem,
    folder: &Path,
    name: &PartitionDirName,
) -> Result<(), LogError> {
    let path = marker(folder, name);
    let created = fs.open(&path, OpenMode::Create).and_then(|file| file.sync_data());
    let synced = created.and_then(|()| fs.sync_dir(folder));
    synced.map_err(|source| LogError::Io { action: "create", path, source })
}

/// Durable on return.
pub(super) fn remove(
    fs: &dyn FileSystem,
    folder: &Path,
    name: &PartitionDirName,
) -> Result<(), LogError> {
    let path = marker(folder, name);
    let synced = fs.remove_file(&path).and_then(|()| fs.sync_dir(folder));
    synced.map_err(|source| LogError::Io { action: "remove", path, source })
}
