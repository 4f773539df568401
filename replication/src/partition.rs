//! One partition on this node: its log, its high watermark, and the requests that wait for it.
//!
//! Holds the log's lock and the queues of waiting producers and fetchers. Batches enter through
//! `partition/append.rs`. With several replicas the Raft group decides commits, through
//! `partition/group.rs`. File and wire formats are defined elsewhere.
//!
//! Invariants: log start <= last stable <= high watermark <= log end. With one replica and
//! `ottla.durability=fsync` the high watermark is the flushed offset, so no record that a power loss can
//! destroy is ever visible; with `page-cache` it is the log end. Waiters are notified after the lock is
//! released. A disk error takes the partition offline and is reported to its log directory.

mod acknowledged;
mod append;
mod backlog;
mod backpressure;
mod continuation;
mod damage;
mod flushing;
pub(crate) mod group;
mod health;
mod long_operation;
mod newer_list;
mod read;
mod rebuild;
pub(crate) mod relocation;
pub mod remote;
pub mod rereads;
mod restore;
mod set_aside;
mod snapshot_swap;
mod space;
mod staging;
mod stall;
mod state_lock;
mod steps;
mod submission;
mod time_search;
mod watches;
mod watermarks;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64};
use std::sync::{Arc, OnceLock};

use crate::executor::lock::Mutex;
use ottla_config::topic::Durability;
use ottla_leaders::health::HealthEvent;
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Now, Offset, TopicPartition, Uuid};
use ottla_storage::flush::FlushTarget;
use ottla_storage::{
    AbortedTxn, AppendError, AppendOrigin, CloseStep, Damage, LeaderBatch, LogError, LogRead,
    LogSettings, MinOneBatch, PartitionLog, ReadError,
};
use parking_lot::RwLock;

pub use acknowledged::PendingFlush;
pub use backpressure::{Backpressure, BusyDisk};
pub use continuation::UploadedLog;
pub use damage::UnrepairedRange;
pub use newer_list::{NewerList, StartupCheck};
pub use remote::{RemoteState, RemoteStateError, UploadLag, UploadRange, UploadSource};
pub use submission::{AckLevel, Outcome, Proposal, QueuedMemory, Submission};
pub use time_search::TimeSearches;
pub use watches::{ChangeCount, SessionEntry, WatchGuard};
pub use watermarks::Watermarks;

use self::flushing::LogFlush;
pub(crate) use self::staging::StagedLog;
use self::state_lock::{StateGuard, StateLock};
use self::watches::Wakeups;
use crate::dir_handle::LogDirHandle;
use group::{CommitRule, RunningGroup};

/// The isolation level, which sets the upper bound of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    /// Up to the log end: replication and loading of internal topics.
    LogEnd,
}

/// A validated batch that is submitted to a partition.
#[derive(Clone, Debug)]
pub struct SubmittedBatch {
    pub batch: LeaderBatch,
    pub origin: AppendOrigin,
    /// How many bytes of memory a slice of the payload keeps alive: the request frame's length.
    pub frame_bytes: usize,
}

/// The parameters of a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadPlan {
    pub from: Offset,
    pub bytes_max: u32,
    pub isolation: Isolation,
    pub min_one: MinOneBatch,
}

/// The result of a read, with the watermarks that bounded it.
#[derive(Debug)]
pub struct PartitionRead {
    pub watermarks: Watermarks,
    pub read: LogRead,
    /// Set for `ReadCommitted` only.
    pub aborted: Option<Vec<AbortedTxn>>,
    /// The directory to report read errors to; set if the result contains file ranges.
    pub dir_handle: Option<LogDirHandle>,
}

/// Why a partition does not serve a request.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    #[error("{0} is deleted")]
    Deleted(TopicPartition),
    #[error(
        "{0} is offline, because its log directory failed; that disk must be checked and the broker \
         restarted"
    )]
    Offline(TopicPartition),
    #[error("{0} is unavailable until the disk of its log directory responds again")]
    Suspended(TopicPartition),
    /// `KAFKA_STORAGE_ERROR` (56), which clients retry.
    #[error("{0}; they are being repaired from another replica")]
    Repairing(Box<Damage>),
    #[error(
        "{0} takes no writes, because tiered storage is ahead of it, as after a restore of its disks; \
         see `ottla cluster health`"
    )]
    BehindStore(TopicPartition),
    #[error(
        "{0} takes no writes until it is compared with tiered storage, because its disk may have been \
         restored; see `ottla cluster health`"
    )]
    AwaitsStore(TopicPartition),
    #[error(
        "{0} has lost its last records, and is unavailable until it has read tiered storage; see \
         `ottla cluster health`"
    )]
    LostTail(TopicPartition),
    /// `NOT_LEADER_OR_FOLLOWER` (6).
    #[error("this broker does not lead {0}")]
    NotLeader(TopicPartition),
    #[error("leader epoch {requested} is older than {current}")]
    FencedEpoch { requested: LeaderEpoch, current: LeaderEpoch },
    #[error("leader epoch {requested} is newer than {current}")]
    UnknownEpoch { requested: LeaderEpoch, current: LeaderEpoch },
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Log(#[from] LogError),
}

struct State {
    log: PartitionLog,
    epoch: LeaderEpoch,
    high_watermark: Offset,
    dir_handle: LogDirHandle,
    /// Represents this log to the directory's flush thread.
    flush: Arc<LogFlush>,
    durability: Durability,
    /// Since when appended records may have been waiting for `flush.ms`.
    flush_checked: MonoTime,
    /// Running totals of appended, flushing and committed bytes, for the watches.
    bytes_appended: u64,
    bytes_flushing: u64,
    bytes_committed: u64,
    /// Submitted batches that wait for the high watermark, in offset order.
    submissions: VecDeque<(Offset, Arc<Submission>)>,
    commit_rule: CommitRule,
    /// The remote state that the replicas agree on.
    remote: Option<RemoteState>,
    newer_list: Option<NewerList>,
    /// See [`Partition::set_awaits_store`].
    awaits_store: bool,
}

/// A partition of which this node has a replica.
pub struct Partition {
    name: TopicPartition,
    topic_id: Uuid,
    node: NodeId,
    state: StateLock,
    /// The leader as known locally. Outside `state`, which a stalled disk may keep locked.
    leader: Mutex<Option<NodeId>>,
    health: health::SharedHealth,
    stall: stall::Stall,
    /// The last saved remote state of an unreplicated partition. Locked while its file is replaced or the log
    /// moves; taken before `state`.
    saved_remote_state: Mutex<remote::SavedRemoteState>,
    published: watermarks::PublishedWatermarks,
    /// The end of the records that were acknowledged before their commit.
    acknowledged_end: AtomicI64,
    backlog: backlog::BacklogMarks,
    flush_is_free: bool,
    /// The log was replaced by a snapshot from a peer, or was reset.
    log_replaced: AtomicBool,
    /// The number of snapshot transfers to this replica that have started.
    incoming_count: AtomicU64,
    /// Taken before `state`.
    staging: Mutex<staging::Staging>,
    /// Outside `staging`, because a transfer sets it while it holds the staged log's lock.
    needs_whole_copy: AtomicBool,
    /// See [`Partition::staged_bytes`]. The staged log is locked while it waits for the disk.
    staged_bytes: AtomicU64,
    postponed: long_operation::PostponedFlushes,
    repair: parking_lot::Mutex<damage::RepairState>,
    rereads: rereads::RereadTracker,
    idle: flushing::IdleTracker,
    /// Unset for a partition outside any broker.
    startup_check: OnceLock<StartupCheck>,
    /// How much of the dirty bytes the last cleaning has removed.
    garbage_percent: AtomicU8,
    /// The appended bytes at the last step of a move to another log directory.
    appended_at_copy: AtomicU64,
    /// The base offset of the last segment that was added to retention's backlog.
    counted_segment: AtomicI64,
    group: RwLock<Option<std::sync::Weak<dyn RunningGroup>>>,
}

impl std::fmt::Debug for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Partition")
            .field("name", &self.name)
            .field("high_watermark", &self.high_watermark())
            .field("log_end", &self.log_end())
            .finish_non_exhaustive()
    }
}

/// Whether a partition is replicated, which determines how appends are committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicationMode {
    /// This is the only replica: a locally durable record is committed.
    Single,
    /// A Raft group decides. While it is not running here, there is no leader and nothing is appended.
    Raft,
}

/// The constructor arguments of [`Partition`].
#[derive(Debug)]
pub struct PartitionParts {
    pub name: TopicPartition,
    pub topic_id: Uuid,
    pub node: NodeId,
    pub log: PartitionLog,
    pub epoch: LeaderEpoch,
    pub replication: ReplicationMode,
    pub durability: Durability,
    pub dir_handle: LogDirHandle,
    /// The file system is volatile, so that flushing changes nothing.
    pub flush_is_free: bool,
}

impl Partition {
    #[must_use]
    pub fn new(mut parts: PartitionParts) -> Arc<Self> {
        let (log_end, is_replacement) = (parts.log.log_end(), parts.log.is_replacement());
        let (commit_rule, leader, high_watermark) = match parts.replication {
            ReplicationMode::Single => {
                // A leader epoch starts at the current log end, even if no record is written in it.
                parts.log.assign_epoch(parts.epoch, log_end);
                // All records that recovery kept are on disk, and therefore committed.
                (CommitRule::Unreplicated, Some(parts.node), log_end)
            }
            ReplicationMode::Raft => (CommitRule::stopped_group(), None, parts.log.log_start()),
        };
        let partition = Arc::new_cyclic(|this| Self {
            name: parts.name,
            topic_id: parts.topic_id,
            node: parts.node,
            published: watermarks::PublishedWatermarks::default(),
            backlog: backlog::BacklogMarks::default(),
            acknowledged_end: AtomicI64::default(),
            state: StateLock::new(State {
                log: parts.log,
                epoch: parts.epoch,
                high_watermark,
                dir_handle: parts.dir_handle,
                flush: Arc::new(LogFlush::new(this.clone())),
                durability: parts.durability,
                flush_checked: MonoTime::default(),
                bytes_appended: 0,
                bytes_flushing: 0,
                bytes_committed: 0,
                submissions: VecDeque::new(),
                commit_rule,
                remote: None,
                newer_list: None,
                awaits_store: false,
            }),
            leader: Mutex::new(leader),
            stall: stall::Stall::default(),
            saved_remote_state: Mutex::default(),
            flush_is_free: parts.flush_is_free || PlantedBug::AckBeforeFsync.is_active(),
            health: health::SharedHealth::default(),
            log_replaced: AtomicBool::new(is_replacement),
            incoming_count: AtomicU64::new(0),
            staging: Mutex::default(),
            needs_whole_copy: AtomicBool::new(false),
            staged_bytes: AtomicU64::new(0),
            postponed: long_operation::PostponedFlushes::default(),
            repair: parking_lot::Mutex::default(),
            rereads: rereads::RereadTracker::default(),
            idle: flushing::IdleTracker::default(),
            startup_check: OnceLock::new(),
            garbage_percent: AtomicU8::new(100),
            appended_at_copy: AtomicU64::new(0),
            counted_segment: AtomicI64::new(0),
            group: RwLock::new(None),
        });
        partition.publish_watermarks(&partition.state.lock());
        partition
    }

    #[must_use]
    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    #[must_use]
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// The partition's leader, if this node knows one.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        *self.leader.lock()
    }

    /// Runs `change` on the known leader, and tells the fetch sessions if it differs afterwards.
    fn change_leader<T>(&self, change: impl FnOnce(&mut Option<NodeId>) -> T) -> T {
        let mut leader = self.leader.lock();
        let (before, result) = (*leader, change(&mut leader));
        if *leader != before {
            self.state.watches.record_change();
        }
        result
    }

    /// This node leads: it may append, and its high watermark is the partition's.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.node)
    }

    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.state.lock().epoch
    }

    /// Other nodes have replicas of this partition, too.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.group.read().is_some()
            || !matches!(self.state.lock().commit_rule, CommitRule::Unreplicated)
    }

    /// Runs `read` on the log under its lock: lookups by time or epoch, producer states.
    ///
    /// # Errors
    /// When the partition is deleted.
    pub fn inspect<T>(
        &self,
        read: impl FnOnce(&PartitionLog, Watermarks) -> T,
    ) -> Result<T, PartitionError> {
        let state = self.state.lock();
        self.check_readable(&state)?;
        Ok(read(&state.log, state.watermarks()))
    }

    /// Runs `change` on the log under its lock. For retention, rolling and cleaning steps, never for appends.
    ///
    /// # Errors
    /// When the partition is deleted.
    pub fn maintain<T>(
        &self,
        change: impl FnOnce(&mut PartitionLog, Watermarks) -> T,
    ) -> Result<T, PartitionError> {
        let mut state = self.state.lock();
        self.check_readable(&state)?;
        let marks = state.watermarks();
        Ok(change(&mut state.log, marks))
    }

    /// DeleteRecords for an unreplicated partition: moves the log start to `offset`, which must not exceed
    /// the high watermark. Replicated partitions use `Group::delete_records`. With tiered storage this
    /// blocks on the disk.
    ///
    /// # Errors
    /// `OffsetOutOfRange` beyond the high watermark.
    pub fn delete_records(&self, offset: Offset) -> Result<Offset, PartitionError> {
        let mut state = self.state.lock();
        self.check_writable(&state)?;
        self.check_unreplicated(&state)?;
        let marks = state.watermarks();
        if offset > marks.high_watermark || offset < Offset::ZERO {
            let (start, end) = (marks.log_start, marks.high_watermark);
            return Err(ReadError::OutOfRange { offset, start, end }.into());
        }
        if offset <= marks.log_start {
            drop(state);
            // The request that deleted these records may not have saved the remote state yet.
            self.save_remote_state()?;
            return Ok(marks.log_start);
        }
        state.advance_remote_start(offset);
        if let Err(error) = state.log.advance_log_start(offset) {
            return Err(self.handle_error(state, error.into()));
        }
        let start = state.watermarks().log_start;
        drop(state);
        // Otherwise a restart would bring back deleted records that are still in tiered storage.
        self.save_remote_state()?;
        Ok(start)
    }

    /// Checks the leader epoch that a client sent; `NONE` is not checked (KIP-320).
    ///
    /// # Errors
    /// `FencedEpoch` when the client is behind, `UnknownEpoch` when this broker is.
    pub fn check_epoch(&self, requested: LeaderEpoch) -> Result<(), PartitionError> {
        let current = self.lock_unless_suspended()?.epoch;
        match requested {
            LeaderEpoch::NONE => Ok(()),
            requested if requested < current => {
                Err(PartitionError::FencedEpoch { requested, current })
            }
            requested if requested > current => {
                Err(PartitionError::UnknownEpoch { requested, current })
            }
            _ => Ok(()),
        }
    }

    /// Applies changed topic settings and the current leader epoch from the metadata.
    pub fn reconfigure(
        self: &Arc<Self>,
        settings: LogSettings,
        durability: Durability,
        epoch: LeaderEpoch,
    ) {
        let mut state = self.state.lock();
        let unreplicated = matches!(state.commit_rule, CommitRule::Unreplicated);
        if epoch > state.epoch && unreplicated {
            state.epoch = epoch;
            let log_end = state.log.log_end();
            state.log.assign_epoch(epoch, log_end);
        }
        state.log.update_settings(settings);
        let changed = state.durability != durability && self.health().may_write();
        state.durability = durability;
        let relaxed = durability == Durability::PageCache;
        let mut wakeups = Wakeups::default();
        if changed && relaxed && unreplicated {
            let (end, bytes) = (state.log.log_end(), state.bytes_appended);
            wakeups = self.advance_high_watermark(&mut state, end, bytes);
        }
        drop(state);
        wakeups.notify();
        if changed && !relaxed {
            // Records that were acknowledged from the page cache would stay there until the next append.
            self.request_flush();
        }
    }

    /// Runs one step of closing the log. Appends are rejected from the first step on.
    ///
    /// # Errors
    /// A disk error, or the log is out of service. The caller must not run further steps.
    pub fn close_step(&self, step: CloseStep, now: Now) -> Result<(), PartitionError> {
        let _long = self.long_operation();
        let mut state = self.state.lock();
        match step {
            CloseStep::WriteState => self.check_writable(&state)?,
            _ => self.check_readable(&state)?,
        }
        let done = state.log.close_step(step, now);
        if step == CloseStep::WriteState {
            self.change_health(HealthEvent::Close);
            state.release_all();
        }
        Ok(done?)
    }

    /// The log's flush target, if it needs a flush.
    pub fn unflushed(&self) -> Option<Arc<dyn FlushTarget>> {
        let state = self.state.lock();
        state.log.needs_flush().then(|| state.flush_request().target)
    }

    fn check_unreplicated(&self, state: &State) -> Result<(), PartitionError> {
        match state.commit_rule {
            CommitRule::Unreplicated => Ok(()),
            CommitRule::Group(_) => Err(PartitionError::NotLeader(self.name.clone())),
        }
    }
}
