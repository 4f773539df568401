//! Decides what becomes of a move's folders if the partition has no live folder when it is opened.
//!
//! That happens if a disk failed during the move, and is missing or was replaced. Startup has already
//! finished the moves whose target is here (`directories.rs`).
//!
//! Invariant: a source is used again only if the target cannot have later records or votes. Otherwise it is
//! set aside, and never deleted.

use std::path::Path;

use ottla_protocol::model::Uuid;
use ottla_storage::log_dir::{DirStage, PartitionDirEntry, PartitionDirName, SetAsideCause};
use ottla_storage::{LogError, partition_metadata};

use crate::partition::ReplicationMode;
use crate::replicas::directories::Directory;
use crate::replicas::{History, NewPartition, OpenError, Replicas, move_marker};

/// As in Kafka, lower ids name no directory: they mean "unassigned" or "lost".
const FIRST_DIRECTORY_ID: Uuid = Uuid::from_u128(100);

impl Replicas {
    /// Call it before a partition's log is opened or created.
    ///
    /// # Errors
    /// A disk error, or the partition's only log has moved to a disk that is missing.
    pub(in crate::replicas) fn recover_interrupted_move(
        &self,
        new: &NewPartition,
    ) -> Result<(), OpenError> {
        let all = self.directories.all();
        if all.iter().any(|directory| !directory.is_online() && directory.holds(&new.name)) {
            return Ok(());
        }
        for directory in all.iter().filter(|directory| directory.is_online()) {
            while let Some(source) = directory.move_source(&new.name) {
                self.restore_or_set_aside(directory, &source, new)
                    .inspect_err(|error| directory.report_log_error(error))
                    .map_err(|error| OpenError::Log { partition: new.name.clone(), error })?;
            }
        }
        let is_only_replica =
            (new.history, new.replication) == (History::Existing, ReplicationMode::Single);
        if is_only_replica && self.has_no_log(&new.name) {
            return self.keep_last_copies(new);
        }
        Ok(())
    }

    fn restore_or_set_aside(
        &self,
        directory: &Directory,
        source: &PartitionDirEntry,
        new: &NewPartition,
    ) -> Result<(), LogError> {
        // A start without this disk may have used the target, and has then told the controller.
        let is_assigned = new.directory == directory.id() || new.directory < FIRST_DIRECTORY_ID;
        if !is_assigned || !self.is_of_topic(&source.path, new) || directory.holds(&new.name) {
            self.set_folder_aside(directory, &source.name)?;
            directory.forget_move_source(source);
            return Ok(());
        }
        let live = directory.log_dir().partition_path(&new.name);
        let io = |source| LogError::Io { action: "restore", path: live.clone(), source };
        self.fs.rename(&source.path, &live).map_err(io)?;
        directory.add_partition(&new.name);
        directory.forget_move_source(source);
        self.fs.sync_dir(directory.log_dir().path()).map_err(io)?;
        tracing::warn!(partition = %new.name, path = %live.display(),
            "the target of an interrupted move is missing; continuing in the old log directory");
        move_marker::remove(&*self.fs, &live, &source.name)
    }

    /// Sets aside what a move has left of a log that is lost: a partial copy, or a source that is outdated.
    fn keep_last_copies(&self, new: &NewPartition) -> Result<(), OpenError> {
        let mut result = Ok(());
        for directory in self.directories.all() {
            let root = directory.log_dir().path();
            let is_copy = |name: &PartitionDirName| {
                name.partition == new.name && self.is_of_topic(&root.join(name.text()), new)
            };
            for name in directory.take_leftovers(is_copy) {
                if let Err(error) = self.set_folder_aside(directory, &name) {
                    tracing::error!(partition = %new.name, %error, "cannot set records aside");
                }
                if directory.id() == new.directory {
                    // The controller never learned of the move, and an empty log would pass for the replica.
                    let reason = "its log has moved to a log directory that is missing".to_owned();
                    result = Err(OpenError::Offline { partition: new.name.clone(), reason });
                }
            }
        }
        result
    }

    fn is_of_topic(&self, folder: &Path, new: &NewPartition) -> bool {
        partition_metadata::read(&*self.fs, folder).is_none_or(|id| id == new.topic_id)
    }

    /// Keeps a `-future` or `-delete` folder until an operator deletes it. Health names it meanwhile.
    pub(super) fn set_folder_aside(
        &self,
        directory: &Directory,
        name: &PartitionDirName,
    ) -> Result<(), LogError> {
        let root = directory.log_dir().path();
        let stray = PartitionDirName { stage: DirStage::Stray, ..name.clone() };
        let (from, to) = (root.join(name.text()), root.join(stray.text()));
        let io = |source| LogError::Io { action: "set aside", path: from.clone(), source };
        SetAsideCause::Duplicate.mark(&*self.fs, &from).map_err(io)?;
        directory.log_dir().health().on_stray_dir();
        self.fs.rename(&from, &to).and_then(|()| self.fs.sync_dir(root)).map_err(io)?;
        tracing::warn!(partition = %name.partition, path = %to.display(),
            "set aside a copy of a moved replica, whose current log is unavailable");
        Ok(())
    }
}
