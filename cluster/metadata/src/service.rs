//! The metadata service: the only writer of `__cluster_metadata-0`, and the publisher of its image.
//!
//! The rules of commands are pure and live in `coordinator::metadata`. This node reacts to a new image
//! through its [`MetadataListener`].
//! Invariants: one command runs at a time; a reply is sent only after its records are durable and applied;
//! readers see only complete images.
//!
//! A command is decided on the current image, and its records are appended as one batch. Once they are
//! committed, every node reads them from the log, applies them, lets the listener prepare and publishes the
//! new image. Then the command returns its reply.

mod log;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_coordinator::metadata::{
    ApplyError, BrokerLogDirs, BrokerState, ChangeBrokerState, Command, ControllerError,
    ControllerSettings, CreateTopics, DecideContext, Decision, FormCluster, LogDirPaths,
    MetadataDelta, MetadataImage, MetadataRecord, RecordError, RecordLogDirs, RegisterBroker,
};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::memory::MemoryBudget;
use ottla_platform::preemption::preemptible;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_protocol::model::{MonoTime, Now, Offset, Uuid};
use ottla_replication::partition::{Partition, PartitionError, ReplicationMode};
use ottla_replication::raft::Group;
use ottla_replication::replicas::{History, OpenError, Replicas};
use ottla_storage::{LogError, LogHealth, ReadError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use self::log::MetadataLog;
pub use self::log::{METADATA_TOPIC, METADATA_TOPIC_ID, committed_image, image_at_log_end};
use crate::change_log;
use crate::replay::ReplayError;
use crate::topics::Topics;

/// A snapshot is written once the log has this many times the records of a snapshot, plus `SNAPSHOT_SLACK`.
const SNAPSHOT_RATIO: usize = 4;
/// The additional records that the log may have before a snapshot is written.
const SNAPSHOT_SLACK: usize = 2_000;
/// The timeout of a broker's own command, after which it is retried.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts while there is no controller or no majority.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// Why the metadata could not be loaded or changed.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    #[error("the metadata log cannot be opened: {0}")]
    Open(#[from] OpenError),
    #[error("the metadata log cannot be loaded: {0}")]
    Replay(#[from] ReplayError),
    #[error("the metadata log cannot be written: {0}")]
    Log(#[from] PartitionError),
    #[error("the metadata log cannot be read at offset {offset}: {error}")]
    Record { offset: Offset, error: RecordError },
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(
        "the log directory's meta.properties names cluster {named}, but its metadata belongs to \
         cluster {held}; restore that file from a backup, or set log.dirs to the intended \
         directory"
    )]
    OtherCluster { named: String, held: String },
    #[error("a batch of metadata records cannot be built: {0}")]
    Batch(String),
    #[error("the metadata log did not become durable; its disk must be checked")]
    NotDurable,
    #[error("this node is not, or no longer, the active controller")]
    NotController,
    #[error("no majority of the voters responds; nothing was written")]
    NoMajority,
    #[error("this broker cannot register: {0:?}")]
    Register(ControllerError),
}

impl MetadataError {
    /// Whether the log's files are damaged.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        let (Self::Log(error) | Self::Replay(ReplayError::Log(error))) = self else { return false };
        matches!(
            error,
            PartitionError::Log(LogError::Damaged(_))
                | PartitionError::Read(ReadError::Log(LogError::Damaged(_)))
        )
    }
}

/// The transition from one image to the next.
#[derive(Clone, Copy, Debug)]
pub struct ImageChange<'a> {
    /// The image that this process applied last.
    pub before: &'a MetadataImage,
    pub image: &'a Arc<MetadataImage>,
    pub delta: &'a MetadataDelta,
    /// Whether partitions that this process has not loaded yet are new or should exist on disk.
    pub unseen: History,
    /// With the first image, the last one that this node applied before it stopped.
    pub before_restart: Option<&'a Arc<MetadataImage>>,
    /// This node's own, which the image may lack.
    pub log_dirs: &'a BrokerLogDirs,
    pub now: Now,
}

/// Updates this node to match each new metadata image.
pub trait MetadataListener: Send + Sync + fmt::Debug {
    /// Called before an image is published, so that every visible topic is ready for use.
    fn prepare<'a>(self: Arc<Self>, change: ImageChange<'a>) -> BoxFuture<'a, ()>;
    /// Called after the image is published.
    fn published(&self, change: ImageChange<'_>);
}

/// Constructor arguments of `MetadataService`.
#[derive(Clone, Debug)]
pub struct MetadataParts {
    pub settings: ControllerSettings,
    pub clock: Clock,
    pub random: Arc<RandomSource>,
    pub stopping: StopSignal,
}

/// The metadata of the cluster.
#[derive(Debug)]
pub struct MetadataService {
    log: MetadataLog,
    image: RwLock<Arc<MetadataImage>>,
    parts: MetadataParts,
    listener: OnceLock<Arc<dyn MetadataListener>>,
    registry: OnceLock<Weak<dyn SchemasOwner>>,
    /// Serializes commands.
    command_lock: tokio::sync::Mutex<()>,
    /// Serializes image updates.
    apply_lock: tokio::sync::Mutex<()>,
    loaded: AtomicBool,
    /// Off while the broker starts and catches up, because the changes it reads then are old.
    logs_changes: AtomicBool,
    /// The end offset of the published image, for waiters.
    applied: watch::Sender<Offset>,
    /// How much must be committed before the first image is loaded; `None` until that is known.
    first_image: watch::Sender<Option<Offset>>,
    has_lost_entries: AtomicBool,
    /// [`ImageChange::before_restart`], until the first image is loaded.
    before_restart: Mutex<Option<Arc<MetadataImage>>>,
    /// The number and total duration of this node's commits.
    commits: Mutex<(u64, Duration)>,
    /// Why the last attempt to replace old records by a snapshot failed, if it did.
    snapshot_error: Mutex<Option<String>>,
    memory: MemoryBudget,
    log_dirs: BrokerLogDirs,
    /// Each broker's [`MemoryBudget::replicas_allowed`], as of its last heartbeat to this node.
    replica_memory: Mutex<BTreeMap<NodeId, u64>>,
    /// The Raft group that replicates the log; empty on a standalone node.
    group: OnceLock<Arc<Group>>,
}

/// The schema registry, as the controller sees it.
pub trait SchemasOwner: Send + Sync {
    /// Whether Kafka clients must not change `_schemas`.
    fn owns_schemas(&self) -> bool;
}

/// A type-erased command, so that the task that commits it is compiled once for all commands.
type Decide = Box<dyn FnOnce(&MetadataService) -> Vec<MetadataRecord> + Send>;

/// A directory is named as in `log.dirs`, or by its absolute path.
fn log_dirs(replicas: &Replicas, settings: &ControllerSettings) -> BrokerLogDirs {
    let directories = replicas.directory_paths().map(|(id, path)| {
        let absolute = std::path::absolute(path).ok().filter(|absolute| absolute != path);
        let paths = [path].into_iter().chain(absolute.as_deref());
        LogDirPaths { id, paths: paths.map(|path| path.display().to_string()).collect() }
    });
    BrokerLogDirs::new(directories.collect(), settings.static_values())
}

impl MetadataService {
    /// Opens the log and reads the committed records.
    ///
    /// # Errors
    /// The disk fails or the log is corrupt.
    pub fn open(replicas: &Replicas, parts: MetadataParts) -> Result<Arc<Self>, MetadataError> {
        Self::open_log(replicas, ReplicationMode::Single, parts)
    }

    /// Like [`Self::open`], for a replicated log. The service is idle until [`Self::join`].
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_replicated(
        replicas: &Replicas,
        parts: MetadataParts,
    ) -> Result<Arc<Self>, MetadataError> {
        Self::open_log(replicas, ReplicationMode::Raft, parts)
    }

    fn open_log(
        replicas: &Replicas,
        copies: ReplicationMode,
        parts: MetadataParts,
    ) -> Result<Arc<Self>, MetadataError> {
        let log = MetadataLog::open(replicas, copies, parts.clock.now())?;
        if copies == ReplicationMode::Single
            && let LogHealth::Damaged(damage) =
                log.partition().inspect(|log, _| log.health().clone())?
        {
            return Err(PartitionError::from(LogError::Damaged(damage)).into());
        }
        let image = log.read_committed(&MetadataImage::starting_at(log.start_offset()))?.image;
        let (named, held) = (replicas.cluster_id(), image.cluster_id());
        if !held.is_empty() && held != named {
            let (named, held) = (named.to_owned(), held.to_owned());
            return Err(MetadataError::OtherCluster { named, held });
        }
        Ok(Arc::new(Self {
            log,
            applied: watch::channel(image.end()).0,
            first_image: watch::channel(Some(Offset::ZERO)).0,
            has_lost_entries: AtomicBool::new(false),
            before_restart: Mutex::default(),
            commits: Mutex::default(),
            snapshot_error: Mutex::default(),
            memory: replicas.memory().clone(),
            log_dirs: log_dirs(replicas, &parts.settings),
            replica_memory: Mutex::default(),
            group: OnceLock::new(),
            image: RwLock::new(Arc::new(image)),
            parts,
            listener: OnceLock::new(),
            registry: OnceLock::new(),
            command_lock: tokio::sync::Mutex::new(()),
            apply_lock: tokio::sync::Mutex::new(()),
            loaded: AtomicBool::new(false),
            logs_changes: AtomicBool::new(false),
        }))
    }

    /// The replication factor that a new topic gets now if it names none.
    #[must_use]
    pub fn default_factor(&self) -> i16 {
        self.parts.settings.default_factor(&self.image(), self.voter_count())
    }

    fn voter_count(&self) -> usize {
        self.group.get().map_or(1, |group| group.voter_count())
    }

    /// The newest published image.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.read())
    }

    /// The metadata log.
    #[must_use]
    pub fn partition(&self) -> &Arc<Partition> {
        self.log.partition()
    }

    /// The number and total duration of this node's commits.
    #[must_use]
    pub fn commit_times(&self) -> (u64, Duration) {
        *self.commits.lock()
    }

    /// Sets the listener that prepares for every later image before it is published.
    pub fn set_listener(&self, listener: Arc<dyn MetadataListener>) {
        // Called only once; a second call would be ignored.
        let _first = self.listener.set(listener);
    }

    /// Sets the schema registry, whose topic the controller protects.
    pub fn set_registry(&self, registry: Weak<dyn SchemasOwner>) {
        let _first = self.registry.set(registry);
    }

    /// Waits until the image that the listener is preparing for, if any, is published.
    pub async fn await_pending_image(&self) {
        drop(self.apply_lock.lock().await);
    }

    /// From now on every change is logged.
    pub fn log_changes(&self) {
        self.logs_changes.store(true, Ordering::Release);
    }

    /// Attaches the Raft group, which from now on determines the commits and the active controller.
    pub fn join(&self, group: Arc<Group>) {
        // Called only once; a second call would be ignored.
        let _first = self.group.set(group);
    }

    /// Keeps the image at the local commit point as [`ImageChange::before_restart`].
    pub fn read_image_before_restart(&self) {
        let empty = MetadataImage::starting_at(self.log.start_offset());
        // Loading the first image reports an unreadable log.
        let read = self.log.read_committed(&empty).ok();
        *self.before_restart.lock() = read.map(|applied| Arc::new(applied.image));
    }

    /// Loads no image before [`Self::load_at`]. For a node that may lack much of the metadata log: acting on
    /// old images, it would remove replicas that it holds today, and recreate lost ones as empty.
    pub fn defer_loading(&self) {
        self.first_image.send_replace(None);
    }

    /// Ends [`Self::defer_loading`] once everything below `end` is committed here.
    pub fn load_at(&self, end: Offset) {
        self.first_image.send_modify(|first| *first = first.or(Some(end)));
    }

    /// Loads no image before the log has what it lost. Its commit point went back with it, so the image would
    /// be older than the replicas on disk.
    pub fn defer_loading_until_complete(&self) {
        self.has_lost_entries.store(true, Ordering::Release);
    }

    async fn await_lost_entries(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        let (log, clock) = (self.partition(), &self.parts.clock);
        let mut target = None;
        loop {
            if self.group.get().is_none_or(|group| group.may_vote()) {
                // A new leader may truncate the uncommitted end.
                let end = log.log_end().min(*target.get_or_insert_with(|| log.log_end()));
                if log.high_watermark() >= end {
                    return;
                }
            }
            clock.sleep_until(clock.mono().plus(POLL_INTERVAL)).await;
        }
    }

    async fn await_loadable(&self) {
        if self.has_lost_entries.load(Ordering::Acquire) {
            self.await_lost_entries().await;
        }
        let mut first = self.first_image.subscribe();
        let end = first.wait_for(Option::is_some).await.ok().and_then(|end| *end);
        loop {
            let committed = self.partition().high_watermark();
            if Some(committed) >= end {
                return;
            }
            self.log.await_commit_after(committed).await;
        }
    }

    /// Applies the records that the group commits, until the broker stops.
    pub async fn follow(self: Arc<Self>, failures: TaskReporter, mut stopping: StopSignal) {
        /// The delay after a failed read of the log.
        const RETRY: Duration = Duration::from_secs(1);
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            () = self.await_loadable() => {}
        }
        loop {
            let applied = self.catch_up().await;
            failures.record(&Subject::Broker, &applied);
            if let Err(error) = applied {
                tracing::error!(%error, "cannot apply the metadata log");
                tokio::time::sleep(RETRY).await;
            }
            let seen = self.image().end();
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.log.await_commit_after(seen) => {}
            }
        }
    }

    /// Completes once an image is published that ends beyond `seen`.
    pub async fn await_change_after(&self, seen: Offset) {
        let mut applied = self.applied.subscribe();
        // Cannot fail: the sender lives as long as `self`.
        let _changed = applied.wait_for(|end| *end > seen).await;
    }

    /// Waits, with a timeout, until the published image includes everything below `offset`.
    pub async fn applied(&self, offset: Offset) {
        const TIMEOUT: Duration = Duration::from_secs(10);
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|end| *end >= offset);
        if !matches!(tokio::time::timeout(TIMEOUT, reached).await, Ok(Ok(_))) {
            tracing::warn!(%offset, "this broker's metadata lags behind the controller's");
        }
    }

    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }

    /// Registers a standalone broker at startup, forming a cluster with this id if there is none, and
    /// publishes the first image.
    ///
    /// # Errors
    /// The registration cannot be made durable.
    pub async fn start_standalone(
        &self,
        cluster_id: &str,
        registration: RegisterBroker,
    ) -> Result<(), MetadataError> {
        let now = self.parts.clock.now();
        let _guard = self.command_lock.lock().await;
        let mut image = MetadataImage::clone(&self.image());
        let cluster_id = Some(cluster_id.to_owned());
        let mut start = Startup { service: self, image: &mut image, records: Vec::new() };
        start.decide(FormCluster { cluster_id })?;
        let broker = registration.id;
        start.register(registration)?;
        start.decide(RecordLogDirs { broker, log_dirs: self.log_dirs.clone() })?;
        let records = start.records;
        self.commit(&records, now).await
    }

    /// Executes one of this broker's own commands with the default timeout.
    ///
    /// # Errors
    /// As [`Self::submit_until`].
    pub async fn submit<C>(self: &Arc<Self>, command: C) -> Result<C::Reply, ErrorCode>
    where
        C: Command + Send + 'static,
        C::Reply: Send + 'static,
    {
        let deadline = self.parts.clock.now().mono.plus(COMMAND_TIMEOUT);
        self.submit_until(command, deadline).await
    }

    /// Executes a command. Once started it runs to completion, even if the caller is cancelled.
    ///
    /// # Errors
    /// `KafkaStorageError` if the records cannot be made durable. `RequestTimedOut` at the deadline: a
    /// command that had started may still take effect, any other does not.
    pub async fn submit_until<C>(
        self: &Arc<Self>,
        command: C,
        deadline: MonoTime,
    ) -> Result<C::Reply, ErrorCode>
    where
        C: Command + Send + 'static,
        C::Reply: Send + 'static,
    {
        let (sender, reply) = tokio::sync::oneshot::channel();
        let decide = move |service: &Self| {
            let decision = service.decide(&service.image(), command);
            // The caller may have been cancelled.
            let _unread = sender.send(decision.reply);
            decision.records
        };
        self.run_until(Box::new(decide), deadline).await?;
        reply.await.map_err(|_| ErrorCode::UnknownServerError)
    }

    /// On the active controller, writes a snapshot that replaces the records below `offset`, unless one has.
    pub async fn snapshot_after(self: &Arc<Self>, offset: Offset) {
        let decide = move |service: &Self| {
            let is_needed = service.log.start_offset() < offset && offset <= service.image().end();
            if is_needed { service.image().snapshot() } else { Vec::new() }
        };
        let deadline = self.parts.clock.now().mono.plus(COMMAND_TIMEOUT);
        let _caller_repeats = self.run_until(Box::new(decide), deadline).await;
    }

    async fn run_until(
        self: &Arc<Self>,
        decide: Decide,
        deadline: MonoTime,
    ) -> Result<(), ErrorCode> {
        let task = tokio::spawn(preemptible(Arc::clone(self).execute(decide, deadline)));
        tokio::select! {
            biased;
            result = task => result.unwrap_or(Err(ErrorCode::UnknownServerError)),
            () = self.parts.clock.sleep_until(deadline) => Err(ErrorCode::RequestTimedOut),
        }
    }

    async fn execute(self: Arc<Self>, decide: Decide, deadline: MonoTime) -> Result<(), ErrorCode> {
        let _guard = self.command_lock.lock().await;
        // The caller already got a timeout, so a controller that was cut off must not run the command late.
        if self.parts.clock.now().mono >= deadline {
            return Err(ErrorCode::RequestTimedOut);
        }
        if let Some(group) = self.group.get() {
            if !group.leadership().leads_here {
                return Err(ErrorCode::NotController);
            }
            // Everything before this term is committed, and the decision must see all of it.
            if let Err(error) = self.catch_up().await {
                tracing::error!(%error, "cannot apply the metadata log");
                return Err(ErrorCode::KafkaStorageError);
            }
        }
        let records = decide(&self);
        if records.is_empty() {
            return Ok(());
        }
        match self.commit_until(&records, deadline).await {
            Ok(()) => Ok(()),
            Err(MetadataError::NoMajority) => Err(ErrorCode::RequestTimedOut),
            Err(MetadataError::NotController) => Err(ErrorCode::NotController),
            Err(error) => {
                tracing::error!(%error, "metadata change failed");
                Err(ErrorCode::KafkaStorageError)
            }
        }
    }

    fn decide<C: Command>(&self, image: &MetadataImage, command: C) -> Decision<C::Reply> {
        let seed = self.parts.random.next_uuid().as_u128();
        let own = |node| (node, self.memory.replicas_allowed() as u64);
        let memory = match self.group.get() {
            Some(_) => self.replica_memory.lock().clone(),
            None => image.brokers().map(|broker| own(broker.registration.id)).collect(),
        };
        let registry = self.registry.get().and_then(Weak::upgrade);
        let context = DecideContext::new(&self.parts.settings, seed)
            .with_time(self.parts.clock.now().wall)
            .with_voters(self.voter_count())
            .with_registry(registry.is_some_and(|registry| registry.owns_schemas()));
        image.decide(command, &mut context.with_replica_memory(memory))
    }

    /// Records a broker's memory for replicas. An earlier release reports none.
    pub fn set_replica_memory(&self, node: NodeId, bytes: Option<u64>) {
        let mut all = self.replica_memory.lock();
        match bytes {
            Some(bytes) => all.insert(node, bytes),
            None => all.remove(&node),
        };
    }

    /// Like [`Self::commit`], but retries while this node is the controller and no majority responds.
    async fn commit_until(
        &self,
        records: &[MetadataRecord],
        deadline: MonoTime,
    ) -> Result<(), MetadataError> {
        let clock = &self.parts.clock;
        let leadership = || self.group.get().map(|group| group.leadership());
        let began = leadership();
        loop {
            let result = self.commit(records, clock.now()).await;
            let now = clock.now().mono;
            let may_retry = now < deadline && !self.parts.stopping.is_triggered();
            if !matches!(result, Err(MetadataError::NoMajority)) || !may_retry {
                return result;
            }
            clock.sleep_until(now.plus(RETRY_BACKOFF)).await;
            if leadership() != began {
                return Err(MetadataError::NotController);
            }
        }
    }

    /// Appends and applies records. Then writes a snapshot if the log is much longer than one.
    async fn commit(&self, records: &[MetadataRecord], now: Now) -> Result<(), MetadataError> {
        let began = self.parts.clock.now().mono;
        self.log.append(records, now).await?;
        let took = self.parts.clock.now().mono.since(began);
        {
            let mut commits = self.commits.lock();
            *commits = (commits.0 + 1, commits.1 + took);
        }
        self.catch_up().await?;
        let image = self.image();
        let length = image.end().since(self.log.start_offset());
        let threshold = image.snapshot_len().saturating_mul(SNAPSHOT_RATIO) + SNAPSHOT_SLACK;
        if usize::try_from(length).unwrap_or(0) < threshold {
            *self.snapshot_error.lock() = None;
            return Ok(());
        }
        // A failure leaves the log unchanged: long, but correct.
        if let Err(error) = self.log.append(&image.snapshot(), now).await {
            tracing::warn!(%error, "cannot write a snapshot to the metadata log");
            *self.snapshot_error.lock() = Some(error.to_string());
        }
        self.catch_up().await
    }

    /// Why this node, as the active controller, could not shorten the log the last time.
    #[must_use]
    pub fn snapshot_error(&self) -> Option<String> {
        let error = self.snapshot_error.lock().clone();
        error.filter(|_| self.partition().is_leader())
    }

    /// Applies the committed records, lets the listener prepare, and publishes the image.
    ///
    /// # Errors
    /// The log cannot be read. The published image is then unchanged.
    async fn catch_up(&self) -> Result<(), MetadataError> {
        let _applying = self.apply_lock.lock().await;
        let before = self.image();
        let applied = self.log.read_committed(&before)?;
        let first = !self.is_loaded();
        if applied.records == 0 && !first {
            return Ok(());
        }
        let image = Arc::new(applied.image);
        let (delta, unseen) = if first {
            (MetadataDelta::full(&image), History::Existing)
        } else {
            (MetadataDelta::between(&before, &image), History::New)
        };
        if self.logs_changes.load(Ordering::Acquire) {
            change_log::log(&before, &image, &delta);
        }
        if !delta.partitions.is_empty()
            || !delta.deleted_topics.is_empty()
            || !delta.configs.is_empty()
        {
            self.persist_commit().await;
        }
        let now = self.parts.clock.now();
        let before_restart = self.before_restart.lock().take();
        let before_restart = before_restart.as_ref();
        let change = ImageChange {
            before: &before,
            image: &image,
            delta: &delta,
            unseen,
            before_restart,
            log_dirs: &self.log_dirs,
            now,
        };
        self.prepare(change).await;
        let end = image.end();
        *self.image.write() = Arc::clone(&image);
        self.loaded.store(true, Ordering::Release);
        self.applied.send_replace(end);
        if let Some(listener) = self.listener.get() {
            listener.published(change);
        }
        if let Some(snapshot) = applied.snapshot_at {
            let truncated = self.log.truncate_before(snapshot).await;
            *self.snapshot_error.lock() = truncated.err();
        }
        Ok(())
    }

    /// After a crash, the first image must not be older than the replicas on disk. The node would otherwise
    /// take a recreated topic's log for a stray one, and create replicas that have moved away.
    async fn persist_commit(&self) {
        /// A full disk must not hold up the deletion that frees it.
        const TIMEOUT: Duration = Duration::from_secs(1);
        let Some(group) = self.group.get() else { return };
        let result = tokio::time::timeout(TIMEOUT, group.persist_applied()).await;
        if !matches!(result, Ok(Ok(()))) {
            tracing::debug!(?result, "the metadata's commit point is not durable yet");
        }
    }

    async fn prepare(&self, change: ImageChange<'_>) {
        if let Some(listener) = self.listener.get() {
            Arc::clone(listener).prepare(change).await;
        }
    }

    /// Opens the logs for which there was no disk space when their topics were created.
    pub async fn open_waiting(&self, topics: &Topics) {
        self.reload(topics.waiting()).await;
    }

    /// Lets the listener load these topics again, from the current image.
    pub async fn reload(&self, topics: BTreeSet<Uuid>) {
        let _applying = self.apply_lock.lock().await;
        let partitions = topics.into_iter().map(|id| (id, BTreeSet::new())).collect();
        let delta = MetadataDelta { partitions, ..MetadataDelta::default() };
        let (image, now) = (self.image(), self.parts.clock.now());
        let unseen = History::New;
        let change = ImageChange {
            before: &image,
            image: &image,
            delta: &delta,
            unseen,
            before_restart: None,
            log_dirs: &self.log_dirs,
            now,
        };
        self.prepare(change).await;
    }

    /// This node's log directories, as it reports them to the controller.
    #[must_use]
    pub const fn log_dirs(&self) -> &BrokerLogDirs {
        &self.log_dirs
    }

    /// The static values of this node that topics inherit.
    #[must_use]
    pub fn topic_defaults(&self) -> ottla_config::layers::Values {
        ottla_coordinator::metadata::RecordBrokerDefaults::select(
            self.parts.settings.static_values(),
        )
    }

    /// What this node sends along with topics that it wants auto-created.
    #[must_use]
    pub fn auto_creation_values(&self) -> ottla_config::layers::Values {
        self.parts.settings.auto_creation_values()
    }

    /// On the controller, auto-creates missing topics that a client named, with the `values` of the broker
    /// that it asked. Returns those that failed.
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub async fn create_missing(
        self: &Arc<Self>,
        names: Vec<String>,
        values: ottla_config::layers::Values,
    ) -> Result<Vec<(String, ErrorCode)>, ErrorCode> {
        let topics = self.parts.settings.auto_created_topics(
            &self.image(),
            &names,
            values,
            self.voter_count(),
        );
        let command = CreateTopics { topics, ..CreateTopics::default() };
        let reply = self.submit(command).await?;
        // A Metadata response has no field for the reason.
        for error in reply.topics.iter().filter_map(|(_, result)| result.as_ref().err()) {
            if error.code() == ErrorCode::PolicyViolation {
                tracing::info!(%error, "refused to auto-create a topic");
            }
        }
        Ok(reply
            .topics
            .into_iter()
            .filter_map(|(name, result)| Some((name, result.err()?.code())))
            // Another request created the topic first, which is fine.
            .filter(|(_, code)| *code != ErrorCode::TopicAlreadyExists)
            .collect())
    }
}

/// The startup commands, decided in sequence and appended together.
struct Startup<'a> {
    service: &'a MetadataService,
    image: &'a mut MetadataImage,
    records: Vec<MetadataRecord>,
}

impl Startup<'_> {
    fn decide<C: Command>(&mut self, command: C) -> Result<C::Reply, MetadataError> {
        let decision = self.service.decide(self.image, command);
        self.image.apply_all(&decision.records)?;
        self.records.extend(decision.records);
        Ok(decision.reply)
    }

    fn register(&mut self, registration: RegisterBroker) -> Result<(), MetadataError> {
        let id = registration.id;
        // The previous process may have crashed. Fencing it ends its leaderships, so that leader epochs grow
        // with every start.
        if let Some(epoch) = self.image.broker(id).map(|broker| broker.registration.epoch) {
            let fence = ChangeBrokerState { id, epoch, state: BrokerState::Fenced };
            self.decide(fence)?.map_err(MetadataError::Register)?;
        }
        let epoch = self.decide(registration)?.map_err(MetadataError::Register)?;
        let activate = ChangeBrokerState { id, epoch, state: BrokerState::Active };
        self.decide(activate)?.map_err(MetadataError::Register)
    }
}

#[cfg(test)]
mod tests;
