//! The partitions on this node and their log directories, like Kafka's `LogManager`.
//!
//! Manages the log directories and their flush threads, opens, creates and removes partition logs, and
//! provides periodic maintenance over all of them. It does not decide which partitions should exist.
//!
//! Invariants: an open partition is in exactly one log directory. A failed log directory takes only its own
//! partitions offline.

mod compaction;
mod deletion;
mod directories;
mod disk_load;
mod duplicates;
mod failures;
mod losses;
mod lost_tails;
mod maintenance;
mod memory;
mod monitored_fs;
mod move_marker;
mod moves;
mod ownership;
mod recovery_flush;
mod removal;
mod scrub;
mod space;
mod stalls;
mod state_files;
mod unsynced_topics;
mod wals;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::topic::Durability;
use ottla_planted_bugs::knobs::Knob;
use ottla_platform::memory::{MemoryBudget, Purpose};
use ottla_protocol::model::{
    LeaderEpoch, NodeId, Now, Offset, TopicPartition, Uuid, kafka_uuid_text,
};
use ottla_storage::activity::DiskCondition;
use ottla_storage::flush::{FlushOptions, FlushTotals};
use ottla_storage::fs::{DiskId, FileSystem};
use ottla_storage::log_dir::{DirStage, LogDirError};
use ottla_storage::wal::WalFileSystem;
use ottla_storage::{
    LogError, LogResources, LogSettings, OpenContext, PartitionLog, RemoteStateFile, Shutdown,
    UnsyncedDamage,
};
use parking_lot::RwLock;

pub use self::compaction::{CleanerScan, CompactionProgress, CompactionRequests};
use self::directories::{Directories, Directory};
pub use self::disk_load::Saturation;
pub use self::failures::FailedDirectory;
use self::moves::Moves;
pub use self::moves::{AlterDirectoryError, FutureReplica, MoveStep};
pub use self::ownership::check_ownership;
use self::recovery_flush::RecoveryFlushes;
pub use self::scrub::{Scrub, ScrubPass, ScrubState};
pub use self::stalls::StallMonitor;
use self::unsynced_topics::UnsyncedTopics;
use crate::executor::workers;
use crate::partition::remote::{RemoteState, load_remote_state};
use crate::partition::{Partition, PartitionParts, ReplicationMode, StartupCheck};
use crate::raft::journal::{Journal, JournalError};
use crate::raft::{GroupId, reidentify};
use crate::repair::{Copies, DamageKind, Facts, Role, Step, next_step};

/// Open files that all logs share; beyond it the least recently used are closed.
const OPEN_FILES_MAX: usize = 4_096;

/// Why the node's storage could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Directory(#[from] LogDirError),
    #[error(
        "log directory {} belongs to Apache Kafka, whose metadata cannot be taken over; choose \
         an empty directory, and copy topics from broker to broker",
        path.display()
    )]
    KafkaDirectory { path: PathBuf },
    #[error("no log directory can be used: {0}")]
    NoDirectory(String),
    #[error("{partition} is offline: {reason}. Repair or mount that disk and restart the broker")]
    Offline { partition: TopicPartition, reason: String },
    #[error(
        "{partition} exists in two log directories, as {} and {}, and the metadata names neither. \
         Compare them with `ottla log export`, move one out of its log directory, then restart",
        first.display(), second.display()
    )]
    DuplicatePartition { partition: TopicPartition, first: PathBuf, second: PathBuf },
    #[error(
        "{} and {} are the same log directory by their meta.properties (directory.id {id}): one \
         is a copy of the other. Take the copy out of log.dirs, or empty it to use it as a \
         separate directory",
        first.display(), second.display(), id = kafka_uuid_text(*id)
    )]
    DuplicateDirectoryId { id: Uuid, first: PathBuf, second: PathBuf },
    #[error("the flush thread of {path} did not start: {error}")]
    FlushThread { path: PathBuf, error: io::Error },
    #[error("partition {partition}: {error}")]
    Log { partition: TopicPartition, error: LogError },
}

impl OpenError {
    /// Whether a retry may succeed without a restart: the disk was full, or too many files were open.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        let Self::Log { error, .. } = self else { return false };
        matches!(error, LogError::Io { .. }) && !error.is_disk_fault()
    }
}

/// A partition to open, or to create if it does not exist.
#[derive(Clone, Debug)]
pub struct NewPartition {
    pub name: TopicPartition,
    pub topic_id: Uuid,
    pub settings: LogSettings,
    pub durability: Durability,
    /// From the cluster metadata.
    pub epoch: LeaderEpoch,
    /// From the cluster metadata. A log that once had a group keeps it regardless.
    pub replication: ReplicationMode,
    /// The directory that the metadata names; nil where it leaves the choice to the broker.
    pub directory: Uuid,
    pub history: History,
}

/// Whether a partition may have a log already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum History {
    /// The partition was just created.
    New,
    /// The partition has a log, possibly on an unavailable disk.
    Existing,
}

/// The node's identity, and the ids that new directories get.
#[derive(Debug)]
pub struct NodeIdentity {
    pub node: NodeId,
    /// The node's cluster, if it is known before the directories are read.
    pub cluster_id: Option<String>,
    /// The cluster id for empty directories, if no directory has one.
    pub new_cluster_id: Uuid,
}

/// One log directory, as DescribeLogDirs reports it.
#[derive(Clone, Debug)]
pub struct DirectoryReport {
    pub path: PathBuf,
    pub id: Uuid,
    /// Why the directory is offline.
    pub offline: Option<String>,
    pub condition: DiskCondition,
    /// Directories on the same file system have the same id, and report the same space.
    pub disk: Option<DiskId>,
    pub space: Option<ottla_storage::fs::DiskSpace>,
    pub partitions: Vec<Arc<Partition>>,
    /// Replicas that are being moved here.
    pub futures: Vec<FutureReplica>,
}

/// All partitions of this node.
#[derive(Debug)]
pub struct Replicas {
    memory: MemoryBudget,
    fs: Arc<dyn FileSystem>,
    node: NodeId,
    directories: Directories,
    resources: Arc<LogResources>,
    partitions: RwLock<BTreeMap<TopicPartition, HostedPartition>>,
    moves: Moves,
    recovery_flushes: RecoveryFlushes,
    lost_tails: lost_tails::LostTails,
    cleaner_scan: RwLock<CleanerScan>,
    cleanings: compaction::Cleanings,
    compaction_requests: CompactionRequests,
    scrub: Scrub,
    unsynced_topics: UnsyncedTopics,
    /// Written by the [`StallMonitor`].
    saturations: RwLock<Vec<Saturation>>,
    startup_check: StartupCheck,
}

/// An open log and its remote state, before the partition is constructed.
struct OpenedLog {
    directory: Arc<Directory>,
    log: PartitionLog,
    remote_state: Option<RemoteState>,
}

/// A partition with the directory that holds it.
#[derive(Clone, Debug)]
struct HostedPartition {
    partition: Arc<Partition>,
    directory: Arc<Directory>,
}

impl Replicas {
    /// Locks and checks every directory, and marks empty ones as this node's. Each disk gets a flush
    /// thread with the options `flush`.
    ///
    /// # Errors
    /// A directory of another node or cluster, one that is in use, or none that can be used. A single
    /// directory whose disk fails among several is left out, offline.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        identity: &NodeIdentity,
        paths: &[PathBuf],
        flush: FlushOptions,
        new_id: impl FnMut() -> Uuid,
    ) -> Result<Self, OpenError> {
        let fs = monitored_fs::monitored(fs, paths);
        let fs = WalFileSystem::new(fs, paths, |step| workers::blocking(step));
        let directories = Directories::open(&fs, identity, paths, flush, new_id)?;
        let node = identity.node;
        let memory = MemoryBudget::default();
        let resources = log_resources(&memory);
        let replicas = Self {
            memory,
            fs,
            node,
            directories,
            resources,
            partitions: RwLock::default(),
            moves: Moves::default(),
            recovery_flushes: RecoveryFlushes::default(),
            lost_tails: lost_tails::LostTails::default(),
            cleaner_scan: RwLock::default(),
            cleanings: compaction::Cleanings::default(),
            compaction_requests: CompactionRequests::default(),
            saturations: RwLock::default(),
            startup_check: StartupCheck::default(),
            scrub: Scrub::default(),
            unsynced_topics: UnsyncedTopics::default(),
        };
        replicas.read_unsynced_topics();
        Ok(replicas)
    }

    /// Sets the broker's memory budget. To be called before the first log is opened.
    #[must_use]
    pub fn with_memory(self, memory: &MemoryBudget) -> Self {
        Self { resources: log_resources(memory), memory: memory.clone(), ..self }
    }

    #[must_use]
    pub const fn memory(&self) -> &MemoryBudget {
        &self.memory
    }

    #[must_use]
    pub const fn startup_check(&self) -> &StartupCheck {
        &self.startup_check
    }

    /// The cluster that the directories belong to.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        self.directories.cluster_id()
    }

    /// The ids of the directories that are in use.
    #[must_use]
    pub fn directory_ids(&self) -> Vec<Uuid> {
        let online = self.directories.all().iter().filter(|directory| directory.is_online());
        online.map(|directory| directory.id()).collect()
    }

    /// The id and configured path of each log directory, online or not.
    pub fn directory_paths(&self) -> impl Iterator<Item = (Uuid, &std::path::Path)> {
        self.directories.all().iter().map(|directory| (directory.id(), directory.log_dir().path()))
    }

    /// Sets the log directories that a log avoids if no online directory is assigned to it.
    pub fn set_cordons(&self, is_cordoned: impl Fn(Uuid) -> bool) {
        for directory in self.directories.all() {
            let value = is_cordoned(directory.id());
            directory.is_cordoned.store(value, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// No directory was used before this start.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.directories.all().iter().all(|directory| directory.log_dir().was_new())
    }

    /// The version of the defaults that this node uses: that of its oldest directory.
    #[must_use]
    pub fn defaults(&self) -> u32 {
        let all = self.directories.all().iter();
        all.map(|directory| directory.log_dir().meta().defaults).min().unwrap_or_default()
    }

    /// Nothing here outlives the process.
    #[must_use]
    pub fn is_volatile(&self) -> bool {
        self.fs.is_volatile()
    }

    /// Opens a partition's log, or creates it in the log directory with the most free space. The directory of
    /// an older topic with the same name is renamed as stray.
    ///
    /// # Errors
    /// When the log is damaged or its disk fails.
    pub fn open_partition(&self, new: NewPartition, now: Now) -> Result<Arc<Partition>, OpenError> {
        let partition = self.open_unflushed(new, now)?;
        self.flush_opened();
        Ok(partition)
    }

    /// As [`Self::open_partition`], for opening many partitions. None of them may be read before
    /// [`Self::flush_opened`].
    ///
    /// # Errors
    /// As [`Self::open_partition`].
    pub fn open_unflushed(
        &self,
        mut new: NewPartition,
        now: Now,
    ) -> Result<Arc<Partition>, OpenError> {
        if let Some(hosted) = self.partitions.read().get(&new.name)
            && hosted.partition.topic_id() == new.topic_id
        {
            return Ok(Arc::clone(&hosted.partition));
        }
        // A failure may have left the log of a deleted topic open, and so in the checkpoints.
        self.close_partition(&new.name, now);
        let name = new.name.clone();
        let failed = |error| OpenError::Log { partition: name.clone(), error };
        self.recover_interrupted_move(&new)?;
        self.resolve_duplicates(&new)?;
        self.recreate_vanished_folder(&new).map_err(failed)?;
        let holding = self.directories.find_by_partition(&new.name);
        let recovered = holding.is_some();
        if holding.as_ref().is_some_and(|directory| self.has_group(directory, &new)) {
            new.replication = ReplicationMode::Raft;
        }
        let OpenedLog { directory, mut log, remote_state } =
            self.open_or_create_log(&new, holding, now)?;
        if matches!(log.read_move_state(), Ok(Some(_))) {
            // The log moved here with Raft state that the journal has not imported yet.
            new.replication = ReplicationMode::Raft;
        }
        if let Some(remote_state) =
            remote_state.as_ref().filter(|_| new.replication == ReplicationMode::Single)
        {
            skip_deleted(&mut log, remote_state.start, now).map_err(failed)?;
        }
        // Records that a crash left in the page cache count as committed only once they are synced.
        let job = (recovered && log.needs_flush()).then(|| log.begin_flush());
        let job = job.transpose().map_err(failed)?;
        let partition = Partition::new(PartitionParts {
            name: new.name.clone(),
            topic_id: new.topic_id,
            node: self.node,
            epoch: log.latest_epoch().map_or(new.epoch, |latest| latest.max(new.epoch)),
            log,
            replication: new.replication,
            durability: new.durability,
            dir_handle: directory.dir_handle().clone(),
            flush_is_free: self.fs.is_volatile(),
        });
        let start = remote_state.as_ref().map_or(Offset::ZERO, |remote_state| remote_state.start);
        partition.set_startup_check(&self.startup_check);
        partition.install_remote_state(remote_state);
        // Deleted records stay deleted, even if this disk still has them.
        partition.advance_log_start(start).map_err(failed)?;
        self.lost_tails.add_if_lost(&partition);
        let hosted = HostedPartition { partition: Arc::clone(&partition), directory };
        self.adopt_staged(&hosted);
        if let Some(job) = job {
            self.recovery_flushes.add(hosted.clone(), job);
        }
        self.partitions.write().insert(new.name, hosted);
        Ok(partition)
    }

    /// Whether exactly one log directory has a log of this name, open or not.
    #[must_use]
    pub fn has_one_log(&self, name: &TopicPartition) -> bool {
        self.directories.all().iter().filter(|directory| directory.holds(name)).count() == 1
    }

    /// The topic id in a partition's directory. `None` if there is no such directory, or it is unreadable.
    #[must_use]
    pub fn stored_topic_id(&self, name: &TopicPartition) -> Option<Uuid> {
        let directory = self.directories.find_by_partition(name)?;
        ottla_storage::partition_metadata::read(
            &*self.fs,
            &directory.log_dir().partition_path(name),
        )
    }

    /// Opens the existing log, or creates one.
    fn open_or_create_log(
        &self,
        new: &NewPartition,
        holding: Option<Arc<Directory>>,
        now: Now,
    ) -> Result<OpenedLog, OpenError> {
        let failed = |error| OpenError::Log { partition: new.name.clone(), error };
        match holding {
            Some(directory) if !directory.is_online() => {
                let reason = directory.log_dir().health().reason().unwrap_or_default().to_owned();
                Err(OpenError::Offline { partition: new.name.clone(), reason })
            }
            Some(directory) => {
                let remote_state = self.remote_state_of(&directory, new).map_err(failed)?;
                let log = self
                    .open_log(&directory, new, remote_state.as_ref(), now)
                    .inspect_err(|error| directory.report_log_error(error))
                    .map_err(failed)?;
                Ok(OpenedLog { directory, log, remote_state })
            }
            None => {
                let directory = self.choose_directory(new)?;
                space::admit_new_log(&directory, new).map_err(failed)?;
                let log = self
                    .create_log(&directory, new, now)
                    .inspect_err(|error| directory.report_log_error(error))
                    .map_err(failed)?;
                self.moves.forget_preference(&new.name);
                Ok(OpenedLog { directory, log, remote_state: None })
            }
        }
    }

    /// Whether the journal has a group for the log. A group that shrank to one replica remains a group.
    /// Otherwise its epochs would go back, and later batches would not be valid entries when it grows again.
    fn has_group(&self, directory: &Directory, new: &NewPartition) -> bool {
        let id = GroupId { topic: new.topic_id, partition: new.name.partition };
        let journal = directory.journal_if_any(&self.fs);
        let known = journal.and_then(|journal| journal.group(id));
        known.is_some_and(|known| !known.has_no_history() && !known.is_removed)
    }

    /// Loads a partition's remote state before its log is opened.
    fn remote_state_of(
        &self,
        directory: &Directory,
        new: &NewPartition,
    ) -> Result<Option<RemoteState>, LogError> {
        let id = GroupId { topic: new.topic_id, partition: new.name.partition };
        let dir = directory.log_dir().partition_path(&new.name);
        let journal = match new.replication {
            ReplicationMode::Single => None,
            ReplicationMode::Raft => directory.journal(&self.fs).ok(),
        };
        let known = journal.and_then(|journal| journal.group(id)?.remote.as_deref().cloned());
        load_remote_state(&RemoteStateFile::new(Arc::clone(&self.fs), &dir), id, known)
    }

    /// Chooses the log directory for a partition that has no log here.
    fn choose_directory(&self, new: &NewPartition) -> Result<Arc<Directory>, OpenError> {
        if new.history == History::Existing
            && let Some(reason) = self.unavailable_reason(new.directory)
        {
            return Err(OpenError::Offline { partition: new.name.clone(), reason });
        }
        let wanted = self.moves.preferred(&new.name).unwrap_or(new.directory);
        match self.directories.by_id(wanted).filter(|directory| directory.is_online()) {
            Some(assigned) => Ok(assigned),
            None => self.directories.with_most_space(),
        }
    }

    /// Why the log of an existing partition may be in an unavailable directory. A new empty log would be
    /// mistaken for the whole partition.
    fn unavailable_reason(&self, assigned: Uuid) -> Option<String> {
        let offline = self.offline_directories();
        if !offline.is_empty() {
            let offline: Vec<String> =
                offline.iter().map(|dir| dir.display().to_string()).collect();
            return Some(format!("its log may be in {}, which failed", offline.join(" or ")));
        }
        let known = assigned.is_nil() || self.directories.by_id(assigned).is_some();
        let id = kafka_uuid_text(assigned);
        (!known).then(|| format!("its log directory (id {id}) is not in log.dirs"))
    }

    fn open_log(
        &self,
        directory: &Directory,
        new: &NewPartition,
        remote_state: Option<&RemoteState>,
        now: Now,
    ) -> Result<PartitionLog, LogError> {
        let path = directory.log_dir().partition_path(&new.name);
        let mut recovery_point = directory.recovery_point(&new.name);
        let mut log_start = directory.log_start(&new.name);
        let (mut unsynced_damage, mut may_be_from_kafka) = (UnsyncedDamage::Report, true);
        if directory.machine_restarted() {
            // Any subset of the unflushed blocks may have survived, and none was guaranteed to be durable.
            unsynced_damage = UnsyncedDamage::Truncate;
        }
        if new.replication == ReplicationMode::Raft {
            // Records after the recovery point were acknowledged only moments ago or never, and the peers
            // have the rest.
            unsynced_damage = UnsyncedDamage::Truncate;
            let group = GroupId { topic: new.topic_id, partition: new.name.partition };
            let known = directory.journal(&self.fs).ok().and_then(|journal| journal.group(group));
            let known = known.unwrap_or_default();
            may_be_from_kafka = known.has_no_history();
            recovery_point = recovery_point.max(known.synced);
            log_start = log_start.map(|start| known.valid_log_start(start));
            // Ottla omits only a log start of 0. Kafka omits more, but wrote no Raft replica.
            log_start.get_or_insert(Offset::ZERO);
        }
        let context = OpenContext {
            recovery_point,
            unsynced_damage,
            may_be_from_kafka,
            log_start,
            tiered_range: remote_state.map(RemoteState::tier),
            shutdown: if directory.was_clean() { Shutdown::Clean } else { Shutdown::Unclean },
            topic_id: new.topic_id,
            ..OpenContext::new(now, Arc::clone(&self.resources))
        };
        match PartitionLog::open(Arc::clone(&self.fs), path, new.settings.clone(), &context) {
            Ok((mut log, report)) => {
                // A Raft replica decides this when its group starts.
                if new.replication != ReplicationMode::Raft {
                    start_sole_replica(&mut log, &new.name, now)?;
                } else if new.durability == Durability::PageCache
                    && report.torn.as_ref().is_some_and(|torn| !torn.is_cut_short())
                {
                    self.record_lost_writes(directory, new)?;
                }
                if let Some(damage) = &report.damage {
                    tracing::error!(partition = %new.name, %damage, "log is damaged");
                } else if let Some(torn) = &report.torn {
                    tracing::warn!(partition = %new.name, log_end = %torn.end,
                        truncated_bytes = torn.bytes, "log recovered");
                }
                Ok(log)
            }
            Err(LogError::TopicId { found, .. }) => {
                tracing::warn!(partition = %new.name, %found, expected = %new.topic_id,
                    "renaming the directory of an older topic with this name as stray");
                self.rename_to_stage(directory, &new.name, DirStage::Stray)?;
                directory.remove_partition(&new.name);
                self.create_log(directory, new, now)
            }
            Err(error) => Err(error),
        }
    }

    fn create_log(
        &self,
        directory: &Directory,
        new: &NewPartition,
        now: Now,
    ) -> Result<PartitionLog, LogError> {
        let path = directory.log_dir().partition_path(&new.name);
        let context = OpenContext {
            topic_id: new.topic_id,
            ..OpenContext::new(now, Arc::clone(&self.resources))
        };
        self.clear_stale_checkpoints(directory, &new.name)?;
        let fs = Arc::clone(&self.fs);
        let log = PartitionLog::create(fs, path, new.settings.clone(), &context)?;
        directory.add_partition(&new.name);
        Ok(log)
    }

    /// The journal of the log directory that holds a partition; `None` if none does. It is opened on first
    /// use, so a node without groups has none.
    ///
    /// # Errors
    /// The journal is damaged or its disk fails. No group of that directory may start.
    pub fn journal_of(&self, name: &TopicPartition) -> Option<Result<Arc<Journal>, JournalError>> {
        let directory = Arc::clone(&self.partitions.read().get(name)?.directory);
        Some(directory.journal(&self.fs))
    }

    #[must_use]
    pub fn partition(&self, name: &TopicPartition) -> Option<Arc<Partition>> {
        self.partitions.read().get(name).map(|hosted| Arc::clone(&hosted.partition))
    }

    /// Every partition, in the order of names.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().map(|hosted| Arc::clone(&hosted.partition)).collect()
    }

    /// The directory that holds a partition.
    #[must_use]
    pub fn directory_of(&self, name: &TopicPartition) -> Option<Uuid> {
        self.partitions.read().get(name).map(|hosted| hosted.directory.id())
    }

    /// The id and formation number of a partition's replica; `None` if it has no group or they cannot be
    /// read.
    #[must_use]
    pub fn identity_of(&self, name: &TopicPartition) -> Option<(Uuid, u32)> {
        let HostedPartition { partition, directory } = self.partitions.read().get(name).cloned()?;
        if !partition.is_replicated() {
            return None;
        }
        let id = GroupId { topic: partition.topic_id(), partition: name.partition };
        if !matches!(partition.inspect(|log, _| log.read_move_state()), Ok(Ok(None))) {
            // The Raft state from a move has not been imported yet.
            return None;
        }
        let journal = directory.journal(&self.fs).ok()?;
        Some(reidentify::identity_of(&journal, id, directory.id()))
    }

    /// The flushes of each log directory's disk.
    pub fn flush_totals(&self) -> impl Iterator<Item = (&Path, FlushTotals)> {
        let directories = self.directories.all().iter();
        directories.map(|dir| (dir.log_dir().path(), dir.dir_handle().flusher.totals()))
    }

    /// The data for a DescribeLogDirs response.
    #[must_use]
    pub fn directories(&self) -> Vec<DirectoryReport> {
        // Clone the map, so that its lock is not held while waiting for a disk.
        let partitions = self.partitions.read().clone();
        let partitions_in = |id| {
            let here = partitions.values().filter(|hosted| hosted.directory.id() == id);
            here.map(|hosted| Arc::clone(&hosted.partition)).collect()
        };
        let mut reports: Vec<DirectoryReport> = self
            .directories
            .all()
            .iter()
            .map(|directory| DirectoryReport {
                path: directory.log_dir().path().to_path_buf(),
                id: directory.id(),
                offline: directory.log_dir().health().reason().map(str::to_owned),
                condition: directory.activity().condition(),
                disk: directory.disk(),
                space: (!directory.activity().hangs())
                    .then(|| directory.log_dir().space().ok())
                    .flatten(),
                partitions: partitions_in(directory.id()),
                futures: self.moves.moving_to(directory.id()),
            })
            .collect();
        reports.extend(self.directories.failed().iter().map(|(path, reason)| DirectoryReport {
            path: path.clone(),
            id: Uuid::nil(),
            offline: Some(reason.clone()),
            condition: DiskCondition::Normal,
            disk: None,
            space: None,
            partitions: Vec::new(),
            futures: Vec::new(),
        }));
        reports
    }

    /// The paths of the offline log directories.
    #[must_use]
    pub fn offline_directories(&self) -> Vec<PathBuf> {
        let offline = self.directories.all().iter().filter_map(|directory| {
            let path = directory.log_dir().path().to_path_buf();
            (!directory.is_online()).then_some(path)
        });
        let failed = self.directories.failed().iter().map(|(path, _)| path.clone());
        offline.chain(failed).collect()
    }
}

/// Carries out the repair decision for what opening an unreplicated log has found.
fn start_sole_replica(
    log: &mut PartitionLog,
    name: &TopicPartition,
    now: Now,
) -> Result<(), LogError> {
    let step = |log: &PartitionLog, damage, from| {
        let is_accepted = log.is_loss_accepted(from);
        next_step(Facts { damage, copies: Copies::NotAsked, role: Role::OpeningSole, is_accepted })
    };
    if let Some(missing) = log.missing_segments() {
        let damage =
            DamageKind::MissingSegments { is_compacted: log.settings().cleanup.compacts() };
        if step(log, damage, missing.start) != Step::SkipSegments {
            return log.stop_at_missing_segments();
        }
        tracing::error!(partition = %name,
            from = %missing.start, to = %missing.end,
            "segment files are missing; continuing without their records, because \
             there is no other replica");
    }
    if let Some(from) = log.damage_at_start(None)?
        && step(log, DamageKind::from(&log.after_damage(from)), from) == Step::Discard
    {
        log.truncate_to(from, now)?;
        tracing::error!(partition = %name, log_end = %log.log_end(),
            "truncated the log at the damage, as requested");
        abort_after_truncation(log, name, now)?;
    }
    log.accept_missing_segments()
}

/// The markers of the open transactions may be among the lost records. Their producers' next commit would
/// then commit aborted records too. A log that has lost uploaded records gets its transactions from the
/// store.
fn abort_after_truncation(
    log: &mut PartitionLog,
    name: &TopicPartition,
    now: Now,
) -> Result<(), LogError> {
    let open = log.abortable_transactions().len();
    if open == 0 || log.tiered_range().is_some_and(|tier| tier.uploaded > log.log_end()) {
        return Ok(());
    }
    tracing::error!(partition = %name, open, "aborting transactions, because their outcome may be lost");
    let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::ZERO);
    match log.abort_open_transactions(epoch, now) {
        Ok(()) => log.flush_now(),
        Err(ottla_storage::AppendError::Log(error)) => Err(error),
        Err(other) => Err(LogError::Io {
            action: "abort the transactions of",
            path: log.dir().to_path_buf(),
            source: std::io::Error::other(other),
        }),
    }
}

fn log_resources(memory: &MemoryBudget) -> Arc<LogResources> {
    let state = ottla_storage::StatePools {
        replicas: memory.pool(Purpose::Replicas).clone(),
        producers: memory.pool(Purpose::Producers).clone(),
    };
    let tail = memory.pool(Purpose::TailCache).clone();
    LogResources::with_pool(Knob::OpenFiles.limit(OPEN_FILES_MAX), tail).with_state_pools(state)
}

/// Empties an unreplicated log that ends before the partition's first readable offset. It has lost its tail,
/// and all that it still has was deleted.
fn skip_deleted(log: &mut PartitionLog, start: Offset, now: Now) -> Result<(), LogError> {
    if start <= log.log_end() || !log.is_writable() {
        return Ok(());
    }
    tracing::error!(dir = %log.dir().display(), end = %log.log_end(), %start,
        "the log lost its last records; continuing at the partition's start offset");
    log.truncate_fully_and_start_at(start, now)
}
