//! Creates and lists the folders with committed records that a replica had to give up.
//!
//! They are named like Kafka's stray partitions, which no release opens or deletes. A marker file tells them
//! from other stray folders. Only an operator removes them.

use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::model::{TopicPartition, Uuid};

use super::{DirStage, LogDir, LogDirError, PartitionDirName};
use crate::fs::{FileSystem, OpenMode};

/// Why a replica gave up records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetAsideCause {
    /// An operator restarted the partition from another replica.
    UncleanElection,
    /// The other replicas elected a leader that lacks them.
    Diverged,
    /// The replica was created again in another log directory while this one was unavailable.
    Duplicate,
    /// The write-ahead log had them for a segment that was missing or too short.
    MissingSegment,
}

impl SetAsideCause {
    const ALL: [Self; 4] =
        [Self::UncleanElection, Self::Diverged, Self::Duplicate, Self::MissingSegment];

    pub(crate) const fn marker(self) -> &'static str {
        match self {
            Self::UncleanElection => "set-aside-after-unclean-election",
            Self::Diverged => "set-aside-after-divergence",
            Self::Duplicate => "set-aside-after-duplication",
            Self::MissingSegment => "set-aside-after-replay",
        }
    }

    /// Durably puts the marker file in a folder.
    ///
    /// # Errors
    /// An I/O error.
    pub fn mark(self, fs: &dyn FileSystem, folder: &Path) -> io::Result<()> {
        write_marker(fs, folder, self.marker())
    }

    /// Whether this is the name of a marker file.
    #[must_use]
    pub fn is_marker(name: &str) -> bool {
        Self::ALL.iter().any(|cause| cause.marker() == name)
    }
}

/// A folder with records that were set aside.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetAsideLog {
    pub partition: TopicPartition,
    pub path: PathBuf,
    pub cause: SetAsideCause,
}

fn write_marker(fs: &dyn FileSystem, folder: &Path, marker: &str) -> io::Result<()> {
    fs.open(&folder.join(marker), OpenMode::Create)?.sync_data()?;
    fs.sync_dir(folder)
}

/// Durably creates a folder without segments next to the partition directory `live`.
pub(crate) fn create_set_aside_dir(
    fs: &dyn FileSystem,
    live: &Path,
    partition: &TopicPartition,
    marker: &str,
) -> io::Result<PathBuf> {
    let mut number = 0;
    let path = loop {
        number += 1;
        let name =
            PartitionDirName::in_stage(partition.clone(), DirStage::Stray, Uuid::from_u128(number));
        let path = live.with_file_name(name.text());
        // A failed attempt may have left a folder without segments.
        if !fs.exists(&path)? || fs.list(&path)?.iter().all(|entry| entry.name == marker) {
            break path;
        }
    };
    fs.create_dir_all(&path)?;
    write_marker(fs, &path, marker)?;
    path.parent().map_or(Ok(()), |root| fs.sync_dir(root))?;
    Ok(path)
}

impl LogDir {
    /// The folders with records that were set aside. It reads the disk only if there may be one.
    ///
    /// # Errors
    /// An I/O error.
    pub fn set_aside_logs(&self) -> Result<Vec<SetAsideLog>, LogDirError> {
        let mut found = Vec::new();
        for (partition, dir) in self.stray_dirs()? {
            for cause in SetAsideCause::ALL {
                let path = dir.join(cause.marker());
                if self.fs.exists(&path).map_err(|source| LogDirError::Io { path, source })? {
                    found.push(SetAsideLog {
                        partition: partition.clone(),
                        path: dir.clone(),
                        cause,
                    });
                }
            }
        }
        Ok(found)
    }

    pub(crate) fn stray_dirs(&self) -> Result<Vec<(TopicPartition, PathBuf)>, LogDirError> {
        if !self.health.has_stray_dirs() {
            return Ok(Vec::new());
        }
        let dirs = self.scan()?.partition_dirs.into_iter();
        let stray = dirs.filter(|dir| dir.name.stage == DirStage::Stray);
        Ok(stray.map(|dir| (dir.name.partition, dir.path)).collect())
    }
}
