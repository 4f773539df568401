//! Deletes partitions: takes them out of service and renames their folders, with syncs that they share.
//!
//! `removal` decides when the renamed folders go.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{TopicPartition, Uuid};
use ottla_storage::LogError;
use ottla_storage::log_dir::{DirStage, PartitionDirName};

use super::Replicas;
use super::directories::Directory;
use super::removal::Removal;
use crate::partition::Partition;
use crate::raft::GroupId;
use crate::raft::journal::RemovalKind;

/// The folders to delete in one log directory, with the delay of each one's removal.
type Folders = Vec<(TopicPartition, Option<Duration>)>;

impl Replicas {
    /// Stops serving a partition and renames its directory for removal. Its group, if any, must have stopped
    /// here. `removal` specifies whether the group continues elsewhere.
    pub fn delete_partition(&self, partition: &Arc<Partition>, removal: RemovalKind) {
        self.delete_partitions(std::slice::from_ref(partition), removal);
    }

    /// As [`Self::delete_partition`], with a few syncs for each log directory.
    pub fn delete_partitions(&self, partitions: &[Arc<Partition>], removal: RemovalKind) {
        let mut by_directory: BTreeMap<Uuid, (Arc<Directory>, Folders)> = BTreeMap::new();
        for partition in partitions {
            let delay = match removal {
                RemovalKind::TopicDeleted => {
                    partition.inspect(|log, _| log.settings().file_delete_delay).ok()
                }
                RemovalKind::ReplicaOnly => Some(Duration::ZERO),
            };
            self.remove_from_journal(partition, removal);
            partition.mark_deleted();
            self.cancel_move(partition.name());
            let Some(hosted) = self.partitions.write().remove(partition.name()) else { continue };
            hosted.directory.remove_partition(partition.name());
            let entry = by_directory.entry(hosted.directory.id());
            entry
                .or_insert((hosted.directory, Vec::new()))
                .1
                .push((partition.name().clone(), delay));
        }
        for (directory, folders) in by_directory.into_values() {
            self.rename_deleted(&directory, folders);
        }
    }

    fn rename_deleted(&self, directory: &Directory, folders: Folders) {
        let names: BTreeSet<String> = folders.iter().map(|(name, _)| name.to_string()).collect();
        // Each rename does that work for itself otherwise, and reports its error.
        let _optional = directory.with_wal(|wal| wal.prepare_removal(&names));
        let mut renamed = Vec::new();
        for (name, delay) in folders {
            match self.rename_unsynced(directory, &name, DirStage::Deleting) {
                Ok(path) => renamed.push(Removal::after(path, delay)),
                Err(error) => tracing::warn!(partition = %name, %error,
                    "cannot rename the directory of a deleted partition; it stays until the next \
                     start"),
            }
        }
        let root = directory.log_dir().path();
        match self.fs.sync_dir(root) {
            Ok(()) => renamed.into_iter().for_each(|removal| directory.schedule_removal(removal)),
            Err(error) => tracing::warn!(path = %root.display(), %error,
                "cannot sync the deletion of partitions; their directories stay until the next start"),
        }
    }

    fn remove_from_journal(&self, partition: &Partition, removal: RemovalKind) {
        if !partition.is_replicated() {
            return;
        }
        let id = GroupId { topic: partition.topic_id(), partition: partition.name().partition };
        let last = partition.inspect(|log, _| {
            let term =
                log.latest_epoch().map_or(0, |epoch| u64::try_from(epoch.get()).unwrap_or(0));
            (term, log.log_end())
        });
        let (Ok(last), Some(Ok(journal))) = (last, self.journal_of(partition.name())) else {
            return;
        };
        if let Err(error) = journal.remove_replica(id, removal, last) {
            tracing::warn!(group = %id, %error, "cannot record the removal of a replica in the journal");
        }
    }

    /// Durably renames a partition's directory to free its name, and returns the new path.
    pub(super) fn rename_to_stage(
        &self,
        directory: &Directory,
        partition: &TopicPartition,
        stage: DirStage,
    ) -> Result<PathBuf, LogError> {
        let renamed = self.rename_unsynced(directory, partition, stage)?;
        let path = directory.log_dir().partition_path(partition);
        let synced = self.fs.sync_dir(directory.log_dir().path());
        synced.map(|()| renamed).map_err(|source| LogError::Io { action: "rename", path, source })
    }

    fn rename_unsynced(
        &self,
        directory: &Directory,
        partition: &TopicPartition,
        stage: DirStage,
    ) -> Result<PathBuf, LogError> {
        let from = directory.log_dir().partition_path(partition);
        let io = |source| LogError::Io { action: "rename", path: from.clone(), source };
        let to = loop {
            let name =
                PartitionDirName::in_stage(partition.clone(), stage, directory.next_unique_id());
            let to = directory.log_dir().path().join(name.text());
            // The previous process used the same counter, and may have left a directory with this name.
            if !self.fs.exists(&to).map_err(io)? {
                break to;
            }
        };
        self.fs.rename(&from, &to).map_err(io)?;
        Ok(to)
    }
}
