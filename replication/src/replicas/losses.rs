//! Tracks what this node's replicas have lost or given up: unsynced records, directories and diverged logs.
//!
//! The Raft groups recover the records.

use std::io;
use std::sync::Arc;

use ottla_protocol::model::{TopicPartition, Uuid};
use ottla_storage::LogError;
use ottla_storage::log::TruncatedFolder;
use ottla_storage::log_dir::SetAsideLog;

use super::{Directory, History, NewPartition, Replicas};
use crate::partition::Partition;
use crate::partition::ReplicationMode;
use crate::raft::{GroupId, journal};

impl Replicas {
    /// For a replica that acknowledged records before it synced them: records their possible loss, if the
    /// machine restarted without a clean shutdown. Call it before the log is opened.
    ///
    /// # Errors
    /// The journal cannot be written. The replica must then not start.
    pub fn check_unsynced_records(&self, name: &TopicPartition, topic: Uuid) -> io::Result<()> {
        // The power loss may have taken the whole folder of a new log.
        let is_missing = self.directories.find_by_partition(name).is_none();
        let online = self.directories.all().iter().filter(|directory| directory.is_online());
        for directory in online.filter(|directory| is_missing || directory.holds(name)) {
            let group = GroupId { topic, partition: name.partition };
            if directory.machine_restarted()
                && !directory.was_clean()
                && journal::exists(&*self.fs, directory.log_dir().path())?
            {
                directory
                    .journal(&self.fs)
                    .map_err(io::Error::other)?
                    .record_possible_loss(group)?;
            }
            if let Some(journal) = directory.journal_if_any(&self.fs) {
                journal.note_unsynced(group);
            }
        }
        Ok(())
    }

    /// For a log that lost complete writes, which the replica may have acknowledged without a sync.
    pub(super) fn record_lost_writes(
        &self,
        directory: &Directory,
        new: &NewPartition,
    ) -> Result<(), LogError> {
        let Some(journal) = directory.journal_if_any(&self.fs) else { return Ok(()) };
        let group = GroupId { topic: new.topic_id, partition: new.name.partition };
        let path = directory.log_dir().path().join(journal::FILE_NAME);
        journal.record_possible_loss(group).map_err(|source| LogError::Io {
            action: "write",
            path,
            source,
        })
    }

    /// Gives a sole replica whose folder was removed an empty one. It then opens as a log that has lost its
    /// records, and not as a new one that would use their offsets again.
    pub(super) fn recreate_vanished_folder(&self, new: &NewPartition) -> Result<(), LogError> {
        let Some(directory) =
            self.directories.all().iter().find(|one| one.take_vanished(&new.name))
        else {
            return Ok(());
        };
        // In a cluster, a crash may have left the checkpoint of a topic that was then created again.
        let is_certain = directory.was_clean() || directory.journal_if_any(&self.fs).is_none();
        if is_certain
            && (new.history, new.replication) == (History::Existing, ReplicationMode::Single)
            && self.has_no_log(&new.name)
            && !self.lacks_directory(new.directory)
            && !self.has_group(directory, new)
        {
            let path = directory.log_dir().partition_path(&new.name);
            self.fs.create_dir_all(&path).map_err(|source| LogError::Io {
                action: "create",
                path,
                source,
            })?;
            directory.add_partition(&new.name);
        }
        Ok(())
    }

    /// Whether the metadata names a log directory that this node does not have.
    #[must_use]
    pub fn lacks_directory(&self, assigned: Uuid) -> bool {
        !assigned.is_nil() && self.directories.by_id(assigned).is_none()
    }

    /// Whether the directory that the metadata names may be one that has failed. A directory that failed at
    /// startup has no known id.
    #[must_use]
    pub fn may_have_failed(&self, assigned: Uuid) -> bool {
        !assigned.is_nil()
            && !self.directory_ids().contains(&assigned)
            && !self.offline_directories().is_empty()
    }

    /// A log directory that has failed since the start.
    #[must_use]
    pub fn offline_directory_id(&self) -> Option<Uuid> {
        self.directories.all().iter().find(|directory| !directory.is_online()).map(|one| one.id())
    }

    /// The log directory that has a log of this partition, open or not.
    #[must_use]
    pub fn directory_with_log(&self, name: &TopicPartition) -> Option<Uuid> {
        self.directories.find_by_partition(name).map(|directory| directory.id())
    }

    /// The journal of a log directory, whether or not any of its replicas is open.
    ///
    /// # Errors
    /// There is no such directory, or its journal cannot be opened.
    pub fn journal_in(&self, directory: Uuid) -> io::Result<Arc<journal::Journal>> {
        let directory = self.directories.by_id(directory).ok_or(io::ErrorKind::NotFound)?;
        directory.journal(&self.fs).map_err(|error| io::Error::other(error.to_string()))
    }

    /// Whether all log directories are online, and none has a log of this partition.
    #[must_use]
    pub fn has_no_log(&self, name: &TopicPartition) -> bool {
        self.directories.find_by_partition(name).is_none() && self.offline_directories().is_empty()
    }

    /// Whether there may be truncated or set aside records. Never waits for a disk.
    #[must_use]
    pub fn has_stray_dirs(&self) -> bool {
        self.directories.all().iter().any(|one| one.log_dir().health().has_stray_dirs())
    }

    /// The folders with truncated records, in the log directories that are online.
    ///
    /// # Errors
    /// A directory that may have one fails or hangs.
    pub fn truncated_folders(&self) -> io::Result<Vec<TruncatedFolder>> {
        let mut found = Vec::new();
        for directory in self.directories.all().iter().filter(|one| one.is_online()) {
            if !directory.is_responsive() && directory.log_dir().health().has_stray_dirs() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            found.extend(directory.log_dir().truncated_folders().map_err(io::Error::other)?);
        }
        Ok(found)
    }

    /// The records that a replica has truncated and has yet to receive again, in offset order.
    ///
    /// # Errors
    /// As [`Self::truncated_folders`].
    pub fn truncated_folders_of(&self, partition: &Partition) -> io::Result<Vec<TruncatedFolder>> {
        let id = (partition.topic_id(), partition.name().partition);
        let mut folders = self.truncated_folders()?;
        folders.retain(|one| (one.replica.topic_id, one.partition) == id && one.start().is_some());
        folders.sort_by(|a, b| (a.start(), &a.path).cmp(&(b.start(), &b.path)));
        Ok(folders)
    }

    /// The folders with records that were set aside, in the log directories that respond.
    #[must_use]
    pub fn set_aside_logs(&self) -> Vec<SetAsideLog> {
        let responding =
            self.directories.all().iter().filter(|directory| directory.is_responsive());
        responding
            .flat_map(|directory| {
                directory.log_dir().set_aside_logs().unwrap_or_else(|error| {
                    tracing::warn!(%error, "cannot list the records that were set aside");
                    Vec::new()
                })
            })
            .collect()
    }
}

#[cfg(test)]
mod tests;
