//! Opens a node's log directories, finishes interrupted moves, and picks the directory of a new replica.
//!
//! It holds their locks, checkpoints, journals, flush threads (one per disk), pending removals and failures.
//! This module does not open partition logs.
//!
//! Invariant: a failed directory stays offline until the next startup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::executor::lock::Mutex;
use ottla_protocol::model::{MonoTime, Offset, TopicPartition, Uuid, kafka_uuid_text};
use ottla_storage::activity::DiskActivity;
use ottla_storage::checkpoint::{CheckpointKind, PartitionOffsets};
use ottla_storage::flush::{FlushCoordinator, FlushOptions, FlushThread};
use ottla_storage::fs::{DiskId, FileSystem};
use ottla_storage::log_dir::{
    DirIdentity, DirStage, LogDir, LogDirCandidate, LogDirError, PartitionDirEntry,
    PartitionDirName, choose_log_dir,
};
use ottla_storage::wal::{self, Wal, WalFileSystem};
use ottla_storage::{LogError, partition_metadata};
use tokio::sync::Notify;

use super::ownership::{check_unique_ids, reject_kafka_directory};
use super::removal::Removal;
use super::{NodeIdentity, OpenError, move_marker};
use crate::dir_handle::LogDirHandle;
use crate::raft::journal::{self, Journal, JournalError};

/// An open log directory.
#[derive(Debug)]
pub(super) struct Directory {
    log_dir: LogDir,
    dir_handle: LogDirHandle,
    disk: Option<DiskId>,
    /// `None` in memory.
    wal: Option<Arc<Wal>>,
    /// Its failure was dealt with.
    failure_handled: AtomicBool,
    /// It is chosen for a new log only if no other directory is online.
    pub(super) is_cordoned: AtomicBool,
    /// The contents of the checkpoint files.
    recovery_points: Mutex<PartitionOffsets>,
    log_starts: Mutex<PartitionOffsets>,
    /// Held from collecting offsets until they are written, so that older ones never replace newer ones.
    pub(super) checkpointing: Mutex<()>,
    /// How far logs were compacted.
    cleaned: Mutex<PartitionOffsets>,
    /// Logs whose compaction failed, and until when they are skipped. As in Kafka that is until the next
    /// startup, unless the error was transient. The text is the cause.
    uncleanable: Mutex<BTreeMap<TopicPartition, (Option<MonoTime>, String)>>,
    /// The partitions with a live directory here.
    partition_dirs: Mutex<BTreeSet<TopicPartition>>,
    /// The partitions that had records at the last checkpoint, and no directory of any stage at startup.
    vanished: Mutex<BTreeSet<TopicPartition>>,
    /// The directories of replicas that were moving here when the process ended.
    futures: Mutex<Vec<PartitionDirName>>,
    /// The sources of moves that were interrupted before their target was known to be live.
    move_sources: Mutex<Vec<PartitionDirEntry>>,
    /// The directories of deleted partitions.
    removals: Mutex<Vec<Removal>>,
    unique: AtomicU64,
    /// Opened with the first group.
    journal: Mutex<Option<Arc<Journal>>>,
}

impl Directory {
    pub(super) fn log_dir(&self) -> &LogDir {
        &self.log_dir
    }

    pub(super) fn id(&self) -> Uuid {
        self.log_dir.directory_id()
    }

    pub(super) fn dir_handle(&self) -> &LogDirHandle {
        &self.dir_handle
    }

    pub(super) fn disk_queue(&self) -> &ottla_storage::disk_queue::DiskQueue {
        self.dir_handle().flusher.disk_queue()
    }

    pub(super) fn disk(&self) -> Option<DiskId> {
        self.disk
    }

    pub(super) fn wal(&self) -> Option<&Wal> {
        self.wal.as_deref()
    }

    pub(super) fn is_online(&self) -> bool {
        !self.log_dir.health().is_offline()
    }

    pub(super) fn activity(&self) -> &Arc<DiskActivity> {
        self.dir_handle.health.activity()
    }

    /// It is online and does not hang.
    pub(super) fn is_responsive(&self) -> bool {
        self.is_online() && !self.activity().hangs()
    }

    /// Returns the reason for an unhandled failure, once.
    pub(super) fn take_failure(&self) -> Option<String> {
        let reason = self.log_dir.health().reason()?;
        (!self.failure_handled.swap(true, Ordering::AcqRel)).then(|| reason.to_owned())
    }

    /// Reports an error in this directory. A disk fault takes it offline.
    pub(super) fn report_log_error(&self, error: &LogError) {
        if let Some(fault) = error.disk_fault() {
            self.dir_handle.fail(&fault);
        }
    }

    pub(super) fn journal(&self, fs: &Arc<dyn FileSystem>) -> Result<Arc<Journal>, JournalError> {
        let mut slot = self.journal.lock();
        if let Some(journal) = &*slot {
            return Ok(Arc::clone(journal));
        }
        let journal = Journal::open(Arc::clone(fs), self.log_dir.path(), self.dir_handle.clone())?;
        *slot = Some(Arc::clone(&journal));
        Ok(journal)
    }

    pub(super) fn journal_if_open(&self) -> Option<Arc<Journal>> {
        self.journal.lock().clone()
    }

    /// The journal, if its file exists. A node without groups has none.
    pub(super) fn journal_if_any(&self, fs: &Arc<dyn FileSystem>) -> Option<Arc<Journal>> {
        let known = self.journal.lock().clone();
        known.or_else(|| {
            let exists = journal::exists(&**fs, self.log_dir.path());
            // An open error is reported later, to the caller that needs the journal.
            matches!(exists, Ok(true)).then(|| self.journal(fs).ok()).flatten()
        })
    }

    pub(super) fn was_clean(&self) -> bool {
        self.log_dir.was_clean().is_some()
    }

    pub(super) fn machine_restarted(&self) -> bool {
        self.log_dir.machine_restarted()
    }

    pub(super) fn recovery_point(&self, partition: &TopicPartition) -> Offset {
        self.recovery_points.lock().get(partition).copied().unwrap_or(Offset::ZERO)
    }

    pub(super) fn log_start(&self, partition: &TopicPartition) -> Option<Offset> {
        self.log_starts.lock().get(partition).copied()
    }

    /// Whether a checkpoint has an entry for a partition of this name.
    pub(super) fn has_checkpoint(&self, partition: &TopicPartition) -> bool {
        self.log_start(partition).is_some() || self.recovery_points.lock().contains_key(partition)
    }

    /// The contents of a checkpoint, for the kinds that are still needed after startup.
    pub(super) fn checkpointed(&self, kind: CheckpointKind) -> PartitionOffsets {
        match kind {
            CheckpointKind::RecoveryPoint => self.recovery_points.lock().clone(),
            CheckpointKind::LogStart => self.log_starts.lock().clone(),
            CheckpointKind::Replication | CheckpointKind::Cleaner => PartitionOffsets::new(),
        }
    }

    /// Whether the partition has a live directory here.
    pub(super) fn holds(&self, partition: &TopicPartition) -> bool {
        self.partition_dirs.lock().contains(partition)
    }

    /// The number of partition directories that are or may become live, whether their logs are open or not.
    pub(super) fn partition_dir_count(&self) -> usize {
        let live = self.partition_dirs.lock().len();
        live + self.move_sources.lock().len()
    }

    /// Whether something other than the broker removed the partition's directory; true only once.
    pub(super) fn take_vanished(&self, partition: &TopicPartition) -> bool {
        self.vanished.lock().remove(partition)
    }

    pub(super) fn set_checkpointed(&self, kind: CheckpointKind, written: PartitionOffsets) {
        match kind {
            CheckpointKind::RecoveryPoint => *self.recovery_points.lock() = written,
            CheckpointKind::LogStart => *self.log_starts.lock() = written,
            CheckpointKind::Replication | CheckpointKind::Cleaner => {}
        }
    }

    pub(super) fn add_partition(&self, partition: &TopicPartition) {
        self.partition_dirs.lock().insert(partition.clone());
    }

    pub(super) fn remove_partition(&self, partition: &TopicPartition) {
        self.partition_dirs.lock().remove(partition);
        self.set_cleaned(partition, None);
        self.uncleanable.lock().remove(partition);
    }

    pub(super) fn cleaned_offset(&self, partition: &TopicPartition) -> Option<Offset> {
        self.cleaned.lock().get(partition).copied()
    }

    pub(super) fn all_cleaned(&self) -> PartitionOffsets {
        self.cleaned.lock().clone()
    }

    pub(super) fn set_cleaned(&self, partition: &TopicPartition, up_to: Option<Offset>) {
        let mut cleaned = self.cleaned.lock();
        match up_to {
            Some(offset) => cleaned.insert(partition.clone(), offset),
            None => cleaned.remove(partition),
        };
    }

    pub(super) fn is_uncleanable(&self, partition: &TopicPartition, now: MonoTime) -> bool {
        let until = self.uncleanable.lock().get(partition).map(|(until, _)| *until);
        until.is_some_and(|until| until.is_none_or(|until| now < until))
    }

    pub(super) fn uncleanable(&self, now: MonoTime) -> Vec<(TopicPartition, String)> {
        let marks = self.uncleanable.lock();
        let current = marks.iter().filter(|(_, (until, _))| until.is_none_or(|until| now < until));
        current.map(|(name, (_, cause))| (name.clone(), cause.clone())).collect()
    }

    pub(super) fn mark_uncleanable(
        &self,
        partition: &TopicPartition,
        until: Option<MonoTime>,
        cause: String,
    ) {
        self.uncleanable.lock().insert(partition.clone(), (until, cause));
    }

    pub(super) fn mark_cleanable(&self, partition: &TopicPartition) {
        self.uncleanable.lock().remove(partition);
    }

    pub(super) fn schedule_removal(&self, removal: Removal) {
        self.removals.lock().push(removal);
    }

    pub(super) fn take_future_dirs(&self) -> Vec<PartitionDirName> {
        std::mem::take(&mut self.futures.lock())
    }

    /// Forgets the `-future` folders of `partition` for which `keep` returns false.
    pub(super) fn retain_future_dirs(
        &self,
        partition: &TopicPartition,
        keep: impl Fn(&PartitionDirName) -> bool,
    ) {
        self.futures.lock().retain(|name| name.partition != *partition || keep(name));
    }

    pub(super) fn move_source(&self, partition: &TopicPartition) -> Option<PartitionDirEntry> {
        self.move_sources.lock().iter().find(|one| one.name.partition == *partition).cloned()
    }

    pub(super) fn forget_move_source(&self, source: &PartitionDirEntry) {
        self.move_sources.lock().retain(|other| other != source);
    }

    /// Takes the matching `-future` and `-delete` directories of an earlier process, which then stay.
    pub(super) fn take_leftovers(
        &self,
        matches: impl Fn(&PartitionDirName) -> bool,
    ) -> Vec<PartitionDirName> {
        let mut taken: Vec<_> = self.futures.lock().extract_if(.., |name| matches(name)).collect();
        self.removals.lock().retain(|removal| {
            let name = removal.leftover_name().filter(&matches);
            let stays = name.is_none();
            taken.extend(name);
            stays
        });
        taken
    }

    pub(super) fn take_removals(&self) -> Vec<Removal> {
        std::mem::take(&mut self.removals.lock())
    }

    /// An id for a renamed partition directory, unique within this log directory.
    pub(super) fn next_unique_id(&self) -> Uuid {
        let count = self.unique.fetch_add(1, Ordering::Relaxed);
        Uuid::from_u128(self.id().as_u128().wrapping_add(u128::from(count) << 16))
    }
}

/// All directories of the node.
#[derive(Debug)]
pub(super) struct Directories {
    all: Vec<Arc<Directory>>,
    failed: Vec<(PathBuf, String)>,
    cluster_id: String,
    failure_signal: Arc<Notify>,
    /// Declared last, so that the threads stop after everything that requests flushes.
    _threads: Vec<FlushThread>,
}

impl Directories {
    pub(super) fn open(
        wal_fs: &Arc<WalFileSystem>,
        identity: &NodeIdentity,
        paths: &[PathBuf],
        flush: FlushOptions,
        mut new_id: impl FnMut() -> Uuid,
    ) -> Result<Self, OpenError> {
        let fs = &(Arc::clone(wal_fs) as Arc<dyn FileSystem>);
        let mut opened: Vec<LogDir> = Vec::new();
        let mut failed = Vec::new();
        let mut cluster_id = identity.cluster_id.clone();
        for path in paths {
            reject_kafka_directory(&**fs, path)?;
            let dir_identity = DirIdentity {
                cluster_id: cluster_id.clone(),
                node_id: identity.node,
                new_directory_id: new_id(),
                new_cluster_id: kafka_uuid_text(identity.new_cluster_id),
            };
            match LogDir::open(Arc::clone(fs), path.clone(), &dir_identity) {
                Ok(dir) => {
                    cluster_id.get_or_insert_with(|| dir.meta().cluster_id.clone());
                    opened.push(dir);
                }
                // One failing disk among several is skipped. A directory of another node or cluster is a
                // configuration error that must be reported.
                Err(error)
                    if (error.is_disk_fault() || matches!(error, LogDirError::Io { .. }))
                        && paths.len() > 1 =>
                {
                    tracing::error!(path = %path.display(), %error, "log directory is offline");
                    failed.push((path.clone(), error.to_string()));
                }
                Err(error) => return Err(error.into()),
            }
        }
        let Some(cluster_id) = cluster_id else {
            let reasons: Vec<_> = failed.iter().map(|(_, reason)| reason.as_str()).collect();
            return Err(OpenError::NoDirectory(reasons.join("; ")));
        };
        check_unique_ids(opened.iter().map(|dir| (dir.directory_id(), dir.path())))?;
        let failure_signal = Arc::new(Notify::new());
        let mut flushers = Flushers {
            options: flush,
            wals: wal_fs.wals().cloned().collect(),
            ..Flushers::default()
        };
        let mut all = Vec::with_capacity(opened.len());
        for dir in opened {
            let path = dir.path().to_path_buf();
            match load_directory(dir, fs, &mut flushers, &failure_signal) {
                Ok(directory) => all.push(Arc::new(directory)),
                Err(OpenError::Directory(error))
                    if (error.is_disk_fault()
                        || matches!(error, LogDirError::Unrecovered { .. }))
                        && paths.len() > 1 =>
                {
                    tracing::error!(path = %path.display(), %error, "log directory is offline");
                    failed.push((path, error.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
        finish_moves(&**fs, &all)?;
        release_move_sources(&**fs, &all)?;
        Ok(Self { all, failed, cluster_id, failure_signal, _threads: flushers.threads })
    }

    pub(super) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub(super) fn all(&self) -> &[Arc<Directory>] {
        &self.all
    }

    pub(super) fn failed(&self) -> &[(PathBuf, String)] {
        &self.failed
    }

    pub(super) fn failure_signal(&self) -> &Arc<Notify> {
        &self.failure_signal
    }

    pub(super) fn by_id(&self, id: Uuid) -> Option<Arc<Directory>> {
        self.all.iter().find(|directory| directory.id() == id).cloned()
    }

    pub(super) fn find_by_partition(&self, partition: &TopicPartition) -> Option<Arc<Directory>> {
        self.all.iter().find(|directory| directory.holds(partition)).cloned()
    }

    pub(super) fn with_most_space(&self) -> Result<Arc<Directory>, OpenError> {
        let mut usable: Vec<&Arc<Directory>> =
            self.all.iter().filter(|dir| dir.is_online()).collect();
        let is_uncordoned = |dir: &&Arc<Directory>| !dir.is_cordoned.load(Ordering::Relaxed);
        if usable.iter().any(is_uncordoned) {
            usable.retain(is_uncordoned);
        }
        if usable.iter().any(|dir| dir.is_responsive()) {
            usable.retain(|dir| dir.is_responsive());
        }
        let candidates: Vec<LogDirCandidate> = usable
            .iter()
            .map(|directory| LogDirCandidate {
                available: directory.log_dir.space().map_or(0, |space| space.available),
                partitions: directory.partition_dirs.lock().len(),
            })
            .collect();
        choose_log_dir(&candidates)
            .and_then(|index| usable.get(index).map(|directory| Arc::clone(directory)))
            .ok_or_else(|| OpenError::NoDirectory("all of them are offline".to_owned()))
    }
}

/// One flush coordinator per disk.
#[derive(Default)]
struct Flushers {
    options: FlushOptions,
    wals: Vec<Arc<Wal>>,
    by_disk: Vec<(DiskId, FlushCoordinator)>,
    threads: Vec<FlushThread>,
}

impl Flushers {
    fn wal_of(&self, dir: &LogDir) -> Option<Arc<Wal>> {
        self.wals.iter().find(|wal| wal.dir() == dir.path()).cloned()
    }

    fn for_directory(
        &mut self,
        fs: &Arc<dyn FileSystem>,
        dir: &LogDir,
    ) -> Result<FlushCoordinator, OpenError> {
        let path = dir.path().to_path_buf();
        if fs.is_volatile() {
            return Ok(FlushCoordinator::inline(Arc::clone(fs), path));
        }
        if let Some(scheduler) = fs.flush_scheduler() {
            return Ok(FlushCoordinator::scheduled(
                &scheduler,
                path,
                Vec::from_iter(self.wal_of(dir)),
            ));
        }
        let io = |error| OpenError::FlushThread { path: path.clone(), error };
        let disk = fs.disk_id(&path).map_err(io)?;
        if let Some((_, flusher)) = self.by_disk.iter().find(|(known, _)| *known == disk) {
            return Ok(flusher.clone());
        }
        let here = self.wals.iter().filter(|wal| fs.disk_id(wal.dir()).is_ok_and(|id| id == disk));
        let options = FlushOptions {
            wals: here.cloned().collect(),
            around_completions: Some(crate::executor::inline_scope::wake_together),
            ..self.options.clone()
        };
        let thread = FlushThread::spawn(Arc::clone(fs), path.clone(), options);
        let thread = thread.map_err(io)?;
        let flusher = thread.coordinator();
        self.by_disk.push((disk, flusher.clone()));
        self.threads.push(thread);
        Ok(flusher)
    }
}

fn replay_wal(dir: &LogDir, fs: &dyn FileSystem) -> Result<wal::Replayed, wal::ReplayError> {
    match wal::replay(fs, dir.path()) {
        Err(wal::ReplayError::DiskFull) => {
            dir.health().space().release_reserve()?;
            wal::replay(fs, dir.path())
        }
        replayed => replayed,
    }
}

fn load_directory(
    dir: LogDir,
    fs: &Arc<dyn FileSystem>,
    flushers: &mut Flushers,
    failure_signal: &Arc<Notify>,
) -> Result<Directory, OpenError> {
    replay_wal(&dir, &**fs).map_err(|error| LogDirError::Unrecovered {
        path: dir.path().to_path_buf(),
        reason: error.to_string(),
    })?;
    let contents = dir.scan()?;
    let mut partition_dirs = BTreeSet::new();
    let mut removals = Vec::new();
    let (mut futures, mut move_sources) = (Vec::new(), Vec::new());
    let recovery_points = load_checkpoint(&dir, CheckpointKind::RecoveryPoint);
    let had_records = recovery_points.iter().filter(|(_, end)| **end > Offset::ZERO);
    let mut vanished: BTreeSet<_> = had_records.map(|(name, _)| name.clone()).collect();
    for entry in contents.partition_dirs {
        vanished.remove(&entry.name.partition);
        match entry.name.stage {
            DirStage::Live => {
                partition_dirs.insert(entry.name.partition);
            }
            DirStage::Deleting => match move_marker::exists(&**fs, &entry.path, &entry.name) {
                Ok(true) => move_sources.push(entry),
                Ok(false) => removals.push(Removal::after(entry.path, None)),
                Err(source) => return Err(LogDirError::Io { path: entry.path, source }.into()),
            },
            DirStage::Future => futures.push(entry.name),
            DirStage::Stray => dir.health().on_stray_dir(),
        }
    }
    let dir_handle = LogDirHandle {
        flusher: flushers.for_directory(fs, &dir)?,
        health: Arc::clone(dir.health()),
        failure_signal: Arc::clone(failure_signal),
    };
    Ok(Directory {
        is_cordoned: AtomicBool::new(false),
        recovery_points: Mutex::new(recovery_points),
        vanished: Mutex::new(vanished),
        log_starts: Mutex::new(load_checkpoint(&dir, CheckpointKind::LogStart)),
        cleaned: Mutex::new(load_checkpoint(&dir, CheckpointKind::Cleaner)),
        checkpointing: Mutex::default(),
        uncleanable: Mutex::default(),
        disk: fs.disk_id(dir.path()).ok(),
        wal: flushers.wal_of(&dir),
        log_dir: dir,
        dir_handle,
        failure_handled: AtomicBool::new(false),
        partition_dirs: Mutex::new(partition_dirs),
        futures: Mutex::new(futures),
        move_sources: Mutex::new(move_sources),
        removals: Mutex::new(removals),
        unique: AtomicU64::new(1),
        journal: Mutex::new(None),
    })
}

/// Completes moves that were interrupted between their two renames. The old directory was renamed for
/// deletion under the copy's id, and the complete copy does not have the live name yet.
fn finish_moves(fs: &dyn FileSystem, all: &[Arc<Directory>]) -> Result<(), OpenError> {
    for directory in all {
        let root = directory.log_dir.path();
        let futures = directory.take_future_dirs();
        for future in futures {
            let old = PartitionDirName { stage: DirStage::Deleting, ..future.clone() };
            let has_source = |dir: &Arc<Directory>| {
                // Earlier releases do not mark the source.
                dir.move_sources.lock().iter().any(|source| source.name == old)
                    || dir
                        .removals
                        .lock()
                        .iter()
                        .any(|one| one.leftover_name().as_ref() == Some(&old))
            };
            if all.iter().any(|dir| dir.holds(&future.partition)) || !all.iter().any(has_source) {
                directory.futures.lock().push(future);
                continue;
            }
            let (from, to) = (root.join(future.text()), root.join(future.partition.to_string()));
            let renamed = fs.rename(&from, &to).and_then(|()| fs.sync_dir(root));
            renamed.map_err(|source| LogDirError::Io { path: from, source })?;
            directory.add_partition(&future.partition);
        }
    }
    Ok(())
}

/// Schedules the removal of each move's source whose target is live.
fn release_move_sources(fs: &dyn FileSystem, all: &[Arc<Directory>]) -> Result<(), OpenError> {
    for directory in all {
        let sources = directory.move_sources.lock().clone();
        for source in sources {
            let (name, topic) =
                (&source.name.partition, partition_metadata::read(fs, &source.path));
            let is_target = |dir: &&Arc<Directory>| {
                dir.holds(name)
                    && topic.is_some()
                    && partition_metadata::read(fs, &dir.log_dir.partition_path(name)) == topic
            };
            let Some(target) = all.iter().find(is_target) else { continue };
            let path = target.log_dir.path().to_path_buf();
            let released = match fs.sync_dir(&path) {
                Ok(()) => move_marker::remove(fs, &source.path, &source.name)
                    .map_err(|error| (directory, error)),
                Err(source) => Err((target, LogError::Io { action: "sync", path, source })),
            };
            match released {
                Ok(()) => {
                    directory.forget_move_source(&source);
                    directory.schedule_removal(Removal::after(source.path, None));
                }
                Err((failed, error)) if error.is_disk_fault() => failed.report_log_error(&error),
                Err((_, error)) => return Err(OpenError::Log { partition: name.clone(), error }),
            }
        }
    }
    Ok(())
}

/// A checkpoint that cannot be read counts as empty. Without recovery points, recovery scans more.
fn load_checkpoint(dir: &LogDir, kind: CheckpointKind) -> PartitionOffsets {
    dir.read_checkpoint(kind).unwrap_or_else(|error| {
        tracing::warn!(path = %dir.path().display(), %error, "checkpoint ignored");
        PartitionOffsets::default()
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_protocol::model::NodeId;
    use ottla_storage::fs::sim::{SimFileSystem, SimOptions};

    use super::*;

    fn open(fs: &Arc<dyn FileSystem>, ids: [u128; 2]) -> Result<Directories, OpenError> {
        let identity =
            NodeIdentity { node: NodeId(1), cluster_id: None, new_cluster_id: Uuid::from_u128(1) };
        let mut ids = ids.into_iter().map(Uuid::from_u128);
        let paths = [PathBuf::from("/d1"), PathBuf::from("/d2")];
        let fs = WalFileSystem::new(Arc::clone(fs), &paths, |step| step());
        Directories::open(&fs, &identity, &paths, FlushOptions::default(), || ids.next().unwrap())
    }

    #[test]
    fn a_copied_directory_is_rejected_naming_both_paths() {
        let fs: Arc<dyn FileSystem> = Arc::new(SimFileSystem::new(1, SimOptions::default()));
        let error = open(&fs, [2, 2]).unwrap_err();
        let OpenError::DuplicateDirectoryId { id, first, second } = &error else {
            panic!("{error}");
        };
        assert_eq!(
            (*id, first.to_str(), second.to_str()),
            (Uuid::from_u128(2), Some("/d1"), Some("/d2"))
        );
        assert!(error.to_string().contains("Take the copy out of log.dirs"), "{error}");
    }

    #[test]
    fn an_apache_kafka_directory_is_left_untouched() {
        let fs: Arc<dyn FileSystem> = Arc::new(SimFileSystem::new(1, SimOptions::default()));
        fs.create_dir_all(Path::new("/d1/__cluster_metadata-0/quorum-state")).unwrap();
        let error = open(&fs, [2, 3]).unwrap_err();
        assert!(matches!(error, OpenError::KafkaDirectory { .. }), "{error}");
        assert_eq!(fs.list(Path::new("/d1")).unwrap().len(), 1, "no lock file is created");
    }

    #[test]
    fn directories_of_different_ids_are_opened() {
        let fs: Arc<dyn FileSystem> = Arc::new(SimFileSystem::new(1, SimOptions::default()));
        assert_eq!(open(&fs, [2, 3]).unwrap().all().len(), 2);
    }
}
