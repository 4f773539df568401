//! The cluster's metadata on this node: the log, the image, and the one writer.
//!
//! Owns: `__cluster_metadata-0`, the order of commands, the published image. Never: a rule of a command
//! (those are pure, in `coordinator::metadata`), or what this node does about an image ([`Audience`]).
//! Invariants: one command at a time; a reply leaves only after its records are durable and applied;
//! readers see whole images.
//!
//! A command goes: decide on the image, append the records as one batch, wait until they are committed;
//! then, on every node alike, the committed records are read from the log and applied, the audience
//! prepares for the new image, it is published; the command is answered.

mod log;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_coordinator::metadata::{
    ApplyError, BrokerState, ChangeBrokerState, Command, ControllerError, ControllerSettings,
    CreateTopics, DecideContext, Decision, FormCluster, MetadataDelta, MetadataImage,
    MetadataRecord, RecordError, RegisterBroker,
};
use ottla_platform::clock::Clock;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::Stopping;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Now, Offset};
use ottla_replication::partition::{Copies, Partition, PartitionError};
use ottla_replication::raft::Group;
use ottla_replication::replicas::{History, OpenError, Replicas};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use self::log::MetadataLog;
pub use self::log::{METADATA_TOPIC, METADATA_TOPIC_ID, image_at_log_end};
use crate::change_log;
use crate::replay::ReplayError;
use crate::topics::Topics;

/// A log is shortened when it has this many records for each of a snapshot, and
const LOG_PER_SNAPSHOT: usize = 4;
/// this many more.
const SHORT_LOG: usize = 2_000;
/// How long a command of a broker itself may take before it is made again.
const COMMAND_MAX: Duration = Duration::from_secs(10);
/// Between two attempts where there is no controller, or no majority.
pub const ATTEMPT_EVERY: Duration = Duration::from_millis(20);

/// Why the metadata could not be loaded or changed.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    #[error("the metadata log cannot be opened: {0}")]
    Open(#[from] OpenError),
    #[error("the metadata log cannot be loaded: {0}")]
    Replay(#[from] ReplayError),
    #[error("the metadata log cannot be written: {0}")]
    Log(#[from] PartitionError),
    #[error("the metadata log at offset {offset} is damaged: {error}")]
    Record { offset: Offset, error: RecordError },
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(
        "the log directory's meta.properties names cluster {named}, and its metadata is of cluster {held}; \
         restore that file from a copy, or set log.dirs to the folder that was meant"
    )]
    OtherCluster { named: String, held: String },
    #[error("a batch of metadata records cannot be built: {0}")]
    Batch(String),
    #[error("the metadata log did not become durable; its disk must be checked")]
    NotDurable,
    #[error("this node is not, or no longer, the active controller")]
    NotController,
    #[error("no majority of the voters answers; nothing was written")]
    NoMajority,
    #[error("this broker cannot register: {0:?}")]
    Register(ControllerError),
}

/// One step from an image to the next.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    pub image: &'a Arc<MetadataImage>,
    pub delta: &'a MetadataDelta,
    /// What partitions are that this process did not load yet.
    pub unseen: History,
    pub now: Now,
}

/// Who brings this node in line with what was decided.
pub trait Audience: Send + Sync + fmt::Debug {
    /// Before an image is published: whoever sees a topic can use it.
    fn prepare<'a>(self: Arc<Self>, change: Change<'a>) -> BoxFuture<'a, ()>;
    /// Once it is.
    fn published(&self, change: Change<'_>);
}

/// What the metadata are kept with.
#[derive(Clone, Debug)]
pub struct MetadataParts {
    pub settings: ControllerSettings,
    pub clock: Clock,
    pub random: Arc<RandomSource>,
    pub stopping: Stopping,
}

/// The metadata of the cluster.
#[derive(Debug)]
pub struct MetadataService {
    log: MetadataLog,
    image: RwLock<Arc<MetadataImage>>,
    parts: MetadataParts,
    audience: OnceLock<Arc<dyn Audience>>,
    /// Commands, one at a time.
    turn: tokio::sync::Mutex<()>,
    /// Steps from one image to the next, one at a time.
    applying: tokio::sync::Mutex<()>,
    loaded: AtomicBool,
    /// Off while the broker starts and catches up: what it reads then has happened before.
    logs_changes: AtomicBool,
    /// The end of the published image, for those who wait for it.
    applied: watch::Sender<Offset>,
    /// How much must be committed before the first image is loaded; `None` until that is known.
    first_image: watch::Sender<Option<Offset>>,
    /// How many changes were committed here, and what that took in all.
    commits: Mutex<(u64, Duration)>,
    /// Keeps the log together with others; empty where this node keeps it alone.
    group: OnceLock<Arc<Group>>,
}

/// A command without its type, so that the task that commits it is compiled once for all commands.
type Decide = Box<dyn FnOnce(&MetadataService) -> Vec<MetadataRecord> + Send>;

impl MetadataService {
    /// Opens the log and reads what is committed.
    ///
    /// # Errors
    /// When the disk fails or the log is damaged.
    pub fn open(replicas: &Replicas, parts: MetadataParts) -> Result<Arc<Self>, MetadataError> {
        Self::open_log(replicas, Copies::One, parts)
    }

    /// As [`Self::open`], for a log that several nodes keep: nothing happens before [`Self::join`].
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_one_of_several(
        replicas: &Replicas,
        parts: MetadataParts,
    ) -> Result<Arc<Self>, MetadataError> {
        Self::open_log(replicas, Copies::Several, parts)
    }

    fn open_log(
        replicas: &Replicas,
        copies: Copies,
        parts: MetadataParts,
    ) -> Result<Arc<Self>, MetadataError> {
        let log = MetadataLog::open(replicas, copies, parts.clock.now())?;
        let image = log.beyond(&MetadataImage::starting_at(log.start()))?.image;
        let (named, held) = (replicas.cluster_id(), image.cluster_id());
        if !held.is_empty() && held != named {
            let (named, held) = (named.to_owned(), held.to_owned());
            return Err(MetadataError::OtherCluster { named, held });
        }
        Ok(Arc::new(Self {
            log,
            applied: watch::channel(image.end()).0,
            first_image: watch::channel(Some(Offset::ZERO)).0,
            commits: Mutex::default(),
            group: OnceLock::new(),
            image: RwLock::new(Arc::new(image)),
            parts,
            audience: OnceLock::new(),
            turn: tokio::sync::Mutex::new(()),
            applying: tokio::sync::Mutex::new(()),
            loaded: AtomicBool::new(false),
            logs_changes: AtomicBool::new(false),
        }))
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

    /// How many changes this node has committed, and what that took in all.
    #[must_use]
    pub fn commit_times(&self) -> (u64, Duration) {
        *self.commits.lock()
    }

    /// From now on every image is prepared for here, before it is published.
    pub fn set_audience(&self, audience: Arc<dyn Audience>) {
        // Only the first counts, and there is one.
        let _first = self.audience.set(audience);
    }

    /// From now on every change is logged.
    pub fn log_changes(&self) {
        self.logs_changes.store(true, Ordering::Release);
    }

    /// From now on the group says what is committed, and who may decide.
    pub fn join(&self, group: Arc<Group>) {
        // Only the first counts, and there is one.
        let _first = self.group.set(group);
    }

    /// Loads no image before [`Self::load_at`]. For a node that has partitions and may lack much of the
    /// metadata log: acting on old images, it would remove replicas that it holds today.
    pub fn defer_loading(&self) {
        self.first_image.send_replace(None);
    }

    /// Ends [`Self::defer_loading`] once everything below `end` is committed here.
    pub fn load_at(&self, end: Offset) {
        self.first_image.send_modify(|first| *first = first.or(Some(end)));
    }

    async fn may_load(&self) {
        let mut first = self.first_image.subscribe();
        let end = first.wait_for(Option::is_some).await.ok().and_then(|end| *end);
        loop {
            let committed = self.partition().high_watermark();
            if Some(committed) >= end {
                return;
            }
            self.log.grown_beyond(committed).await;
        }
    }

    /// Applies what the group commits, until the broker stops.
    pub async fn follow(self: Arc<Self>, mut stopping: Stopping) {
        /// After the log could not be read.
        const RETRY: Duration = Duration::from_secs(1);
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            () = self.may_load() => {}
        }
        loop {
            if let Err(error) = self.catch_up().await {
                tracing::error!(%error, "metadata is not applied");
                tokio::time::sleep(RETRY).await;
            }
            let seen = self.image().end();
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.log.grown_beyond(seen) => {}
            }
        }
    }

    /// Completes once an image is published that ends beyond `seen`.
    pub async fn changed_beyond(&self, seen: Offset) {
        let mut applied = self.applied.subscribe();
        // The sender lives as long as this.
        let _changed = applied.wait_for(|end| *end > seen).await;
    }

    /// Waits until the published image shows everything below `offset`; not for ever.
    pub async fn applied(&self, offset: Offset) {
        const MOST: Duration = Duration::from_secs(10);
        let mut applied = self.applied.subscribe();
        let shown = applied.wait_for(|end| *end >= offset);
        if !matches!(tokio::time::timeout(MOST, shown).await, Ok(Ok(_))) {
            tracing::warn!(%offset, "this broker's metadata lags behind the controller's");
        }
    }

    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }

    /// Registers this start of a broker that keeps the metadata alone, in a new cluster of this id if there
    /// is none yet, then shows the first image.
    ///
    /// # Errors
    /// When the registration cannot be made durable.
    pub async fn start_alone(
        &self,
        cluster_id: &str,
        registration: RegisterBroker,
    ) -> Result<(), MetadataError> {
        let now = self.parts.clock.now();
        let _turn = self.turn.lock().await;
        let mut image = MetadataImage::clone(&self.image());
        let cluster_id = Some(cluster_id.to_owned());
        let mut start = Startup { service: self, image: &mut image, records: Vec::new() };
        start.decide(FormCluster { cluster_id })?;
        start.register(registration)?;
        let records = start.records;
        self.commit(&records, now).await
    }

    /// Carries out a command of this broker's own, in the time that such a one may take.
    ///
    /// # Errors
    /// As [`Self::submit_until`].
    pub async fn submit<C>(self: &Arc<Self>, command: C) -> Result<C::Reply, ErrorCode>
    where
        C: Command + Send + 'static,
        C::Reply: Send + 'static,
    {
        let deadline = self.parts.clock.now().mono.plus(COMMAND_MAX);
        self.submit_until(command, deadline).await
    }

    /// Carries out a command. Once begun it runs to its end, even if the caller goes away.
    ///
    /// # Errors
    /// `KafkaStorageError` when the records cannot be made durable; `RequestTimedOut` at the deadline: a
    /// command that had begun may still be carried out, one that had not is not.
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
            // The caller may have gone away.
            let _unread = sender.send(decision.reply);
            decision.records
        };
        self.run_until(Box::new(decide), deadline).await?;
        reply.await.map_err(|_| ErrorCode::UnknownServerError)
    }

    async fn run_until(
        self: &Arc<Self>,
        decide: Decide,
        deadline: MonoTime,
    ) -> Result<(), ErrorCode> {
        let carried_out = tokio::spawn(Arc::clone(self).carry_out(decide, deadline));
        tokio::select! {
            biased;
            done = carried_out => done.unwrap_or(Err(ErrorCode::UnknownServerError)),
            () = self.parts.clock.sleep_until(deadline) => Err(ErrorCode::RequestTimedOut),
        }
    }

    async fn carry_out(
        self: Arc<Self>,
        decide: Decide,
        deadline: MonoTime,
    ) -> Result<(), ErrorCode> {
        let _turn = self.turn.lock().await;
        // Who asked was told that it is not done: a controller that was cut off does not do it later.
        if self.parts.clock.now().mono >= deadline {
            return Err(ErrorCode::RequestTimedOut);
        }
        if let Some(group) = self.group.get() {
            if !group.leadership().here {
                return Err(ErrorCode::NotController);
            }
            // Everything before this term is committed: decisions see all of it.
            if let Err(error) = self.catch_up().await {
                tracing::error!(%error, "metadata is not applied");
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
        command.decide(image, &mut DecideContext::new(&self.parts.settings, seed))
    }

    /// As [`Self::commit`], again and again while this node is the controller and the others are silent.
    async fn commit_until(
        &self,
        records: &[MetadataRecord],
        deadline: MonoTime,
    ) -> Result<(), MetadataError> {
        let clock = &self.parts.clock;
        let leadership = || self.group.get().map(|group| group.leadership());
        let began = leadership();
        loop {
            let done = self.commit(records, clock.now()).await;
            let now = clock.now().mono;
            let goes_on = now < deadline && !self.parts.stopping.has_begun();
            if !matches!(done, Err(MetadataError::NoMajority)) || !goes_on {
                return done;
            }
            clock.sleep_until(now.plus(ATTEMPT_EVERY)).await;
            if leadership() != began {
                return Err(MetadataError::NotController);
            }
        }
    }

    /// Appends records and applies them; then a snapshot, where the log has grown long beside what it
    /// says.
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
        let length = image.end().since(self.log.start());
        let worth = image.snapshot_len().saturating_mul(LOG_PER_SNAPSHOT) + SHORT_LOG;
        if usize::try_from(length).unwrap_or(0) < worth {
            return Ok(());
        }
        // A failure leaves the log as it was, which is long but right.
        if let Err(error) = self.log.append(&image.snapshot(), now).await {
            tracing::warn!(%error, "the metadata log is not shortened");
        }
        self.catch_up().await
    }

    /// Applies what is committed: has this node prepare for the image, then publishes it.
    ///
    /// # Errors
    /// When the log cannot be read; what was published stays.
    async fn catch_up(&self) -> Result<(), MetadataError> {
        let _applying = self.applying.lock().await;
        let before = self.image();
        let applied = self.log.beyond(&before)?;
        let first = !self.is_loaded();
        if applied.records == 0 && !first {
            return Ok(());
        }
        let image = Arc::new(applied.image);
        let (delta, unseen) = if first {
            (MetadataDelta::everything(&image), History::Existing)
        } else {
            (MetadataDelta::between(&before, &image), History::New)
        };
        if self.logs_changes.load(Ordering::Acquire) {
            change_log::log(&before, &image, &delta);
        }
        let now = self.parts.clock.now();
        let change = Change { image: &image, delta: &delta, unseen, now };
        self.prepare(change).await;
        let end = image.end();
        *self.image.write() = Arc::clone(&image);
        self.loaded.store(true, Ordering::Release);
        self.applied.send_replace(end);
        if let Some(audience) = self.audience.get() {
            audience.published(change);
        }
        if let Some(snapshot) = applied.snapshot_at {
            self.log.begin_at(snapshot).await;
        }
        Ok(())
    }

    async fn prepare(&self, change: Change<'_>) {
        if let Some(audience) = self.audience.get() {
            Arc::clone(audience).prepare(change).await;
        }
    }

    /// Opens the logs for which there was no room when their topics came.
    pub async fn open_waiting(&self, topics: &Topics) {
        let _applying = self.applying.lock().await;
        let waiting = topics.waiting().into_iter();
        let partitions = waiting.map(|id| (id, BTreeSet::new())).collect();
        let delta = MetadataDelta { partitions, ..MetadataDelta::default() };
        let (image, now) = (self.image(), self.parts.clock.now());
        self.prepare(Change { image: &image, delta: &delta, unseen: History::New, now }).await;
    }

    /// Creates topics that a client named and that do not exist, where this node decides; gives those that
    /// could not be.
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub async fn create_missing(
        self: &Arc<Self>,
        names: Vec<String>,
    ) -> Result<Vec<(String, ErrorCode)>, ErrorCode> {
        let (image, settings) = (self.image(), &self.parts.settings);
        let brokers = image.brokers().filter(|of| !image.is_cordoned(of.registration.id)).count();
        let topics = names.iter().map(|name| settings.automatic_topic(&image, name, brokers));
        let topics = topics.collect();
        let command = CreateTopics { topics, ..CreateTopics::default() };
        let reply = self.submit(command).await?;
        Ok(reply
            .topics
            .into_iter()
            .filter_map(|(name, result)| Some((name, result.err()?.code())))
            // Somebody else was faster, which is just as well.
            .filter(|(_, code)| *code != ErrorCode::TopicAlreadyExists)
            .collect())
    }
}

/// The commands of a start, decided one after the other and appended together.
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
        // The start before this one may have ended without a word: its leadership ends here, so that
        // leader epochs grow with every start.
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
