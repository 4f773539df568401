//! Moves replicas between log directories (AlterReplicaLogDirs, KIP-113).
//!
//! Tracks the running moves by partition name, and the preferred directories of replicas that do not exist
//! yet. `moves/copying.rs` does the copying, and the caller schedules it.
//!
//! A move creates a future log in `topic-0.<id>-future` in the target log directory. Once that is complete,
//! the source is renamed to `topic-0.<id>-delete` and the future log gets the live name. If startup finds
//! both of these and no live directory, it finishes the move; otherwise it resumes copying. A marker keeps
//! the source until the target is live, and `moves/interrupted.rs` restores it if the target is missing.
//!
//! Invariant: a partition has at most one live directory.
//!
//! A Raft replica copies committed records while its instance runs. The caller then stops the instance and
//! calls `Replicas::finish_group_move`, which also moves the journal state (`raft::reidentify`).

mod copying;
mod interrupted;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use crate::executor::lock::Mutex;
use ottla_protocol::model::{Offset, TopicPartition, Uuid};
use ottla_storage::IncomingLog;
use ottla_storage::log_dir::{DirStage, PartitionDirName};
use ottla_storage::{LogError, PartitionLog};
use tokio::sync::Notify;

use super::directories::Directory;
use super::removal::Removal;
use super::{HostedPartition, Replicas};
use crate::partition::Partition;

pub use self::copying::MoveStep;

/// Directory names must end with an id, and file systems allow 255 bytes.
const NAME_BYTES_MAX: usize = 255;
/// `.<32 digits>-future`
const SUFFIX_BYTES: usize = 1 + 32 + 7;

/// Why a replica cannot be moved to another directory.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AlterDirectoryError {
    #[error("{} is not in log.dirs", .0.display())]
    NotALogDirectory(PathBuf),
    #[error("log directory {} is offline", .0.display())]
    DirectoryOffline(PathBuf),
    #[error("the topic's name is too long for the directory of a moving replica")]
    NameTooLong,
    #[error("{0} is offline")]
    PartitionOffline(TopicPartition),
    /// The replica will be placed in that directory when it is created.
    #[error("{0} is not on this broker")]
    NoReplica(TopicPartition),
}

/// The future log of a moving replica, as DescribeLogDirs reports it.
#[derive(Clone, Debug)]
pub struct FutureReplica {
    pub name: TopicPartition,
    pub bytes: u64,
    /// Records that it lacks.
    pub lag: i64,
}

/// One running move.
#[derive(Debug)]
pub(super) struct Move {
    pub(super) partition: Arc<Partition>,
    pub(super) to: Arc<Directory>,
    pub(super) dir_name: PartitionDirName,
    cancelled: AtomicBool,
    end: AtomicI64,
    bytes: AtomicU64,
    /// Opened by the first step.
    log: Mutex<Option<PartitionLog>>,
    /// The source log before the last read, and where that read began.
    last_read: Mutex<Option<(ottla_storage::LogVersion, Offset)>>,
}

impl Move {
    fn path(&self) -> PathBuf {
        self.to.log_dir().path().join(self.dir_name.text())
    }

    fn report(&self) -> FutureReplica {
        let end = Offset(self.end.load(Ordering::Acquire));
        FutureReplica {
            name: self.partition.name().clone(),
            bytes: self.bytes.load(Ordering::Acquire),
            lag: self.partition.log_end().since(end).max(0),
        }
    }
}

/// All moves of the node.
#[derive(Debug, Default)]
pub(super) struct Moves {
    running: Mutex<BTreeMap<TopicPartition, Arc<Move>>>,
    /// The moves that have failed, with their causes, until they are repeated or cancelled.
    failed: Mutex<BTreeMap<TopicPartition, (Arc<Move>, String)>>,
    /// The directories for replicas that do not exist yet.
    preferred: Mutex<BTreeMap<TopicPartition, Uuid>>,
    changed: Notify,
}

impl Moves {
    pub(super) fn preferred(&self, name: &TopicPartition) -> Option<Uuid> {
        self.preferred.lock().get(name).copied()
    }

    pub(super) fn forget_preference(&self, name: &TopicPartition) {
        self.preferred.lock().remove(name);
    }

    pub(super) fn is_moving(&self, name: &TopicPartition) -> bool {
        self.running.lock().contains_key(name)
    }

    pub(super) fn moving_to(&self, directory: Uuid) -> Vec<FutureReplica> {
        let running = self.running.lock();
        running.values().filter(|job| job.to.id() == directory).map(|job| job.report()).collect()
    }
}

impl Replicas {
    /// Starts moving a replica to the log directory at `path`, or remembers to create it there.
    /// [`Self::advance_move`] does the copying. A running move to another directory is cancelled.
    ///
    /// # Errors
    /// As Kafka's `ReplicaManager.alterReplicaLogDirs`.
    pub fn alter_directory(
        &self,
        name: &TopicPartition,
        path: &Path,
        unique: Uuid,
    ) -> Result<(), AlterDirectoryError> {
        let to = self.online_directory(path)?;
        if name.to_string().len() + SUFFIX_BYTES > NAME_BYTES_MAX {
            return Err(AlterDirectoryError::NameTooLong);
        }
        let Some(hosted) = self.partitions.read().get(name).cloned() else {
            self.moves.preferred.lock().insert(name.clone(), to.id());
            return Err(AlterDirectoryError::NoReplica(name.clone()));
        };
        if hosted.partition.is_offline() || !hosted.directory.is_online() {
            return Err(AlterDirectoryError::PartitionOffline(name.clone()));
        }
        let current_target = self.moves.running.lock().get(name).map(|job| job.to.id());
        if current_target == Some(to.id()) {
            return Ok(());
        }
        self.cancel_move(name);
        if hosted.directory.id() == to.id() {
            return Ok(());
        }
        let dir_name = PartitionDirName::in_stage(name.clone(), DirStage::Future, unique);
        // A restart resumes the moves that have a folder. The first step reports a lasting error.
        let created = self.fs.create_dir_all(&path.join(dir_name.text()));
        if let Err(source) = created.and_then(|()| self.fs.sync_dir(path)) {
            to.report_log_error(&LogError::Io {
                action: "create a folder in",
                path: path.into(),
                source,
            });
        }
        self.begin_move(&hosted, to, dir_name);
        Ok(())
    }

    /// Forgets and returns the log directory that was requested for a replica before it existed.
    #[must_use]
    pub fn take_requested_directory(&self, name: &TopicPartition) -> Option<PathBuf> {
        let id = self.moves.preferred.lock().remove(name)?;
        Some(self.directories.by_id(id)?.log_dir().path().to_owned())
    }

    fn online_directory(&self, path: &Path) -> Result<Arc<Directory>, AlterDirectoryError> {
        let known = self.directories.all().iter().find(|dir| dir.log_dir().path() == path);
        match known {
            Some(directory) if directory.is_online() => Ok(Arc::clone(directory)),
            Some(_) => Err(AlterDirectoryError::DirectoryOffline(path.to_owned())),
            None if self.directories.failed().iter().any(|(failed, _)| failed == path) => {
                Err(AlterDirectoryError::DirectoryOffline(path.to_owned()))
            }
            None => Err(AlterDirectoryError::NotALogDirectory(path.to_owned())),
        }
    }

    fn begin_move(&self, hosted: &HostedPartition, to: Arc<Directory>, dir_name: PartitionDirName) {
        let name = hosted.partition.name().clone();
        tracing::info!(partition = %name, to = %to.log_dir().path().display(), "moving a replica");
        let job = Move {
            partition: Arc::clone(&hosted.partition),
            to,
            dir_name,
            cancelled: AtomicBool::new(false),
            last_read: Mutex::default(),
            end: AtomicI64::new(0),
            bytes: AtomicU64::new(0),
            log: Mutex::new(None),
        };
        self.moves.running.lock().insert(name, Arc::new(job));
        self.moves.changed.notify_one();
    }

    /// Cancels a move and removes its copy.
    pub(super) fn cancel_move(&self, name: &TopicPartition) {
        let failed = self.moves.failed.lock().remove(name).map(|(job, _)| job);
        let job = self.moves.running.lock().remove(name).or(failed);
        let Some(job) = job else { return };
        self.moves.changed.notify_one();
        job.cancelled.store(true, Ordering::Release);
        // Waits for the step that is under way.
        let mut log = job.log.lock();
        log.take();
        if job.to.is_online() {
            self.discard_future(&job.to, &job.dir_name);
        }
    }

    /// Durably discards what failed moves have copied of a log that is about to be rebuilt. A restart would
    /// resume them, and mix the two logs. Returns false while a move runs, or if a disk fails.
    #[must_use]
    pub fn discard_failed_moves(&self, name: &TopicPartition) -> bool {
        let discard = |directory: &Arc<Directory>| {
            let root = directory.log_dir().path();
            for entry in self.fs.list(root)? {
                let found = PartitionDirName::parse(&entry.name);
                if let Some(copy) =
                    found.filter(|one| one.partition == *name && one.stage == DirStage::Future)
                {
                    self.discard_future(directory, &copy);
                    self.fs.sync_dir(root)?;
                }
            }
            std::io::Result::Ok(())
        };
        let (own, all) = (self.directory_of(name), self.directories.all().iter());
        !self.moves.is_moving(name)
            && all
                .filter(|one| one.is_online() && Some(one.id()) != own)
                .try_for_each(discard)
                .is_ok()
    }

    /// Removes the directory of a future log. If that fails, the next startup does it.
    fn discard_future(&self, directory: &Directory, dir_name: &PartitionDirName) {
        let root = directory.log_dir().path();
        let from = root.join(dir_name.text());
        if !matches!(self.fs.exists(&from), Ok(true)) {
            return;
        }
        let deleted = PartitionDirName { stage: DirStage::Deleting, ..dir_name.clone() };
        let to = root.join(deleted.text());
        // A restart would resume the move if a power loss undid the rename.
        match self.fs.rename(&from, &to).and_then(|()| self.fs.sync_dir(root)) {
            Ok(()) => directory.schedule_removal(Removal::immediate(to)),
            Err(error) => {
                tracing::warn!(path = %from.display(), %error, "cannot remove the partial copy of a replica");
            }
        }
    }

    /// Completes when there may be a move to advance.
    pub async fn move_requested(&self) {
        self.moves.changed.notified().await;
    }

    /// The moves that have ended with an error, and why.
    #[must_use]
    pub fn failed_moves(&self) -> Vec<(TopicPartition, String)> {
        self.moves
            .failed
            .lock()
            .iter()
            .map(|(name, (_, cause))| (name.clone(), cause.clone()))
            .collect()
    }

    /// A partition that is being moved, if any.
    #[must_use]
    pub fn next_move(&self) -> Option<TopicPartition> {
        self.moves.running.lock().keys().next().cloned()
    }

    /// Resumes the moves that were running when the process ended. Call it after the partitions are open and
    /// before any compaction.
    pub fn resume_moves(&self) {
        let complete = self.offline_directories().is_empty();
        for directory in self.directories.all() {
            for dir_name in directory.take_future_dirs() {
                let hosted = self.partitions.read().get(&dir_name.partition).cloned();
                match hosted {
                    Some(hosted)
                        if hosted.directory.id() != directory.id()
                            && !self.moves.is_moving(&dir_name.partition) =>
                    {
                        self.begin_move(&hosted, Arc::clone(directory), dir_name);
                    }
                    // The partition may be in an offline directory.
                    None if !complete => {}
                    _ => self.discard_future(directory, &dir_name),
                }
            }
        }
    }

    /// Keeps an interrupted snapshot transfer for its next attempt, which may come as soon as the partition
    /// is open.
    pub(super) fn adopt_staged(&self, hosted: &HostedPartition) {
        let HostedPartition { partition, directory } = hosted;
        directory.retain_future_dirs(partition.name(), |name| {
            let path = directory.log_dir().path().join(name.text());
            !IncomingLog::resumable_end(&*self.fs, &path)
                .is_some_and(|end| partition.adopt_staged(path, end))
        });
    }
}

#[cfg(test)]
pub(super) mod tests;
