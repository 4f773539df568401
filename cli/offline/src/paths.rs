//! Classifies a path as a log file, a partition directory or a data directory, and lists the files in these
//! directories.
//!
//! Only file names and directory listings decide the kind. File contents are never read.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::model::{Offset, TopicPartition};

use super::{Finding, FindingKind, OfflineError};
use ottla_storage::checkpoint::{CLEAN_SHUTDOWN_FILE, CheckpointKind, META_PROPERTIES_FILE};
use ottla_storage::file_name::{
    ACCEPT_DATA_LOSS, FileKind, FileStage, LEADER_EPOCH_CHECKPOINT, MOVED_REPLICA,
    PARTITION_METADATA, REMOTE_STATE_FILE, SEGMENT_SEALS, SNAPSHOT_MARKER_FILE, SegmentFileName,
    parse_aside_file_name, parse_damage_marker_name, parse_start_marker_name,
};
use ottla_storage::fs::{DirEntry, EntryKind, FileSystem, OpenMode};
use ottla_storage::log_dir::{DirStage, PartitionDirName, is_directory_file};

/// The read limit for files that are loaded into memory at once.
const MAX_SMALL_FILE_BYTES: usize = 64 << 20;

/// Files of Kafka's `__cluster_metadata` (its `FileQuorumStateStore` and `Snapshots`).
const QUORUM_STATE: &str = "quorum-state";
const QUORUM_SNAPSHOT: &str = ".checkpoint";

/// The kind of file or directory at a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PathKind {
    /// A segment file in any stage.
    SegmentFile(SegmentFileName),
    /// Batches that recovery removed when it truncated the log to this offset.
    CutOff(Offset),
    LeaderEpochs,
    PartitionMetadata,
    SegmentSeals,
    Checkpoint(CheckpointKind),
    MetaProperties,
    CleanShutdown,
    Partition,
    DataDirectory,
}

/// Determines the kind of file or directory at `path`.
///
/// # Errors
/// Returns an I/O error, or `Unknown` if the path is not part of a log.
pub fn classify(fs: &dyn FileSystem, path: &Path) -> Result<PathKind, OfflineError> {
    let unknown = || OfflineError::Unknown { path: path.to_owned() };
    match fs.list(path) {
        Ok(entries) => {
            let is_log_file =
                |name: &str| SegmentFileName::parse(name).is_some() || is_partition_file(name);
            if entries.iter().any(|entry| entry.kind == EntryKind::File && is_log_file(&entry.name))
            {
                return Ok(PathKind::Partition);
            }
            let is_data_dir = entries.iter().any(|entry| match entry.kind {
                EntryKind::Directory => PartitionDirName::parse(&entry.name).is_some(),
                EntryKind::File => is_directory_file(&entry.name),
            });
            if is_data_dir { Ok(PathKind::DataDirectory) } else { Err(unknown()) }
        }
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            let name = path.file_name().and_then(|name| name.to_str()).ok_or_else(unknown)?;
            classify_file(name).ok_or_else(unknown)
        }
        Err(error) => Err(OfflineError::io(path)(error)),
    }
}

fn is_partition_file(name: &str) -> bool {
    matches!(name, LEADER_EPOCH_CHECKPOINT | PARTITION_METADATA | SEGMENT_SEALS)
}

fn classify_file(name: &str) -> Option<PathKind> {
    if let Some(file) = SegmentFileName::parse(name) {
        return Some(PathKind::SegmentFile(file));
    }
    if let Some(end) = parse_aside_file_name(name) {
        return Some(PathKind::CutOff(end));
    }
    Some(match name {
        LEADER_EPOCH_CHECKPOINT => PathKind::LeaderEpochs,
        PARTITION_METADATA => PathKind::PartitionMetadata,
        SEGMENT_SEALS => PathKind::SegmentSeals,
        META_PROPERTIES_FILE => PathKind::MetaProperties,
        CLEAN_SHUTDOWN_FILE => PathKind::CleanShutdown,
        _ => PathKind::Checkpoint(CheckpointKind::from_file_name(name)?),
    })
}

/// The directory that contains a file, or `.` for a bare file name.
pub(super) fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| *dir != Path::new("")).unwrap_or_else(|| Path::new("."))
}

/// Parses the partition from the name of a directory, or of a file's parent directory.
#[must_use]
pub fn partition_of(path: &Path) -> Option<TopicPartition> {
    let path = &std::path::absolute(path).ok()?;
    let parse = |path: &Path| PartitionDirName::parse(path.file_name()?.to_str()?);
    let name = parse(path).or_else(|| parse(path.parent()?))?;
    Some(name.partition)
}

/// Lists the partition directories in a data directory, sorted.
///
/// # Errors
/// Returns an I/O error if the directory cannot be listed.
pub fn partition_dirs(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<PathBuf>, OfflineError> {
    let entries = fs.list(dir).map_err(OfflineError::io(dir))?;
    let mut found: Vec<(PartitionDirName, PathBuf)> = entries
        .into_iter()
        .filter(|entry| entry.kind == EntryKind::Directory)
        .filter_map(|entry| Some((PartitionDirName::parse(&entry.name)?, dir.join(&entry.name))))
        .collect();
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// Whether a partition directory has the suffix `-delete`.
pub(super) fn is_deleted_replica(dir: &Path) -> bool {
    let name = dir.file_name().and_then(|name| PartitionDirName::parse(name.to_str()?));
    name.is_some_and(|name| name.stage == DirStage::Deleting)
}

/// Lists the known files at the top level of a data directory.
pub(super) fn data_dir_files(
    fs: &dyn FileSystem,
    dir: &Path,
) -> Result<Vec<(PathBuf, PathKind)>, OfflineError> {
    let entries = fs.list(dir).map_err(OfflineError::io(dir))?.into_iter();
    let known = |entry: DirEntry| Some((dir.join(&entry.name), classify_file(&entry.name)?));
    Ok(entries.filter_map(known).collect())
}

/// The files in a partition directory.
#[derive(Debug, Default)]
pub struct PartitionFiles {
    pub dir: PathBuf,
    /// Live files with their lengths, by segment.
    pub segments: BTreeMap<Offset, BTreeMap<FileKind, u64>>,
    /// Files that describe the whole log: leader epochs, partition metadata and segment seals.
    pub metadata_files: Vec<(PathBuf, PathKind)>,
    /// The offset from which on every segment should exist, if the log records one.
    pub start_marker: Option<Offset>,
    /// Findings for files that are being created or deleted, truncated data and unknown files.
    pub others: Vec<Finding>,
}

impl PartitionFiles {
    /// Lists a partition directory.
    ///
    /// # Errors
    /// Returns an I/O error if the directory cannot be listed.
    pub fn list(fs: &dyn FileSystem, dir: &Path) -> Result<Self, OfflineError> {
        let mut files = Self { dir: dir.to_owned(), ..Self::default() };
        for entry in fs.list(dir).map_err(OfflineError::io(dir))? {
            if let Some(start) = parse_start_marker_name(&entry.name) {
                files.start_marker = files.start_marker.max(Some(start));
                continue;
            }
            let path = dir.join(&entry.name);
            let kind = match classify_file(&entry.name) {
                Some(PathKind::SegmentFile(name)) if name.stage == FileStage::Live => {
                    files.segments.entry(name.base).or_default().insert(name.kind, entry.len);
                    continue;
                }
                Some(PathKind::SegmentFile(name)) if name.stage == FileStage::Deleted => {
                    FindingKind::AwaitingRemoval
                }
                Some(PathKind::SegmentFile(_)) => FindingKind::LeftOver,
                Some(PathKind::CutOff(_)) => FindingKind::CutOff,
                Some(path_kind) if is_partition_file(&entry.name) => {
                    files.metadata_files.push((path, path_kind));
                    continue;
                }
                _ => match &*entry.name {
                    // Expected files, including the votes and snapshots that Kafka's quorum keeps next to its
                    // log.
                    QUORUM_STATE | SNAPSHOT_MARKER_FILE | MOVED_REPLICA | REMOTE_STATE_FILE
                    | ACCEPT_DATA_LOSS => continue,
                    name if parse_damage_marker_name(name).is_some() => continue,
                    name if ottla_storage::log_dir::SetAsideCause::is_marker(name) => continue,
                    name if name.ends_with(QUORUM_SNAPSHOT) => continue,
                    name if name.ends_with(".tmp") => FindingKind::LeftOver,
                    _ => FindingKind::UnknownFile,
                },
            };
            files.others.push(Finding { path, kind });
        }
        Ok(files)
    }

    #[must_use]
    pub fn path(&self, base: Offset, kind: FileKind) -> PathBuf {
        self.dir.join(SegmentFileName::live(base, kind).text())
    }

    /// The base offset and size of each `.log` file, in offset order.
    pub fn logs(&self) -> impl DoubleEndedIterator<Item = (Offset, u64)> {
        self.segments.iter().filter_map(|(base, kinds)| Some((*base, *kinds.get(&FileKind::Log)?)))
    }
}

/// The total size of the `.log` files at or below a path, for progress reporting.
///
/// # Errors
/// Returns an I/O error, or `Unknown` if the path is not part of a log.
pub fn total_bytes(fs: &dyn FileSystem, path: &Path) -> Result<u64, OfflineError> {
    let partition = |dir: &Path| -> Result<u64, OfflineError> {
        Ok(PartitionFiles::list(fs, dir)?.logs().map(|(_, bytes)| bytes).sum())
    };
    match classify(fs, path)? {
        PathKind::Partition => partition(path),
        PathKind::DataDirectory => partition_dirs(fs, path)?.iter().map(|dir| partition(dir)).sum(),
        _ => fs
            .open(path, OpenMode::Read)
            .and_then(|file| file.len())
            .map_err(OfflineError::io(path)),
    }
}

pub(super) fn read_small_file(
    fs: &dyn FileSystem,
    path: &Path,
) -> Result<bytes::Bytes, OfflineError> {
    let file = fs.open(path, OpenMode::Read).map_err(OfflineError::io(path))?;
    file.read_bytes_at(0, MAX_SMALL_FILE_BYTES).map_err(OfflineError::io(path))
}
