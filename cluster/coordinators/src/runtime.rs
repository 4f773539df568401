//! The coordinator runtime: loads and drives one shard per partition of an internal topic.
//!
//! It tracks which partitions are loaded, routes requests and replies, runs the timer for all shards and
//! dispatches their actions. The coordinator logic is in the shards (`ottla_coordinator::shard`).
//!
//! Invariants: a partition has at most one shard. A reply or action is released only after all records that
//! its shard had written by then are committed. The result of an action reaches only the load that
//! issued it.
//!
//! ```text
//!   handler ─ submit ─> Driver (lock) ─ step ─> records ─> Partition::append
//!      ^                   |                                   |
//!      └── ReplyHandle <───┴── replies, held until committed <─┤        timers ─ tick ─> Driver
//!                            service <── actions, likewise <───┘
//! ```

mod actions;
mod commit_tracker;
mod counts;
mod driver;
mod fencing;
mod load;
mod memory;
mod reply_handle;
mod timers;
mod verifications;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_broker_metadata::topics::{TopicEntry, Topics};
use ottla_coordinator::shard::{
    CoordinatorError, LoadId, LoadIds, Producer, ReplyToken, Shard, TransactionMarker,
    partition_for,
};
use ottla_platform::failures::{RoundFailures, Subject};
use ottla_platform::host::Host;
use ottla_platform::memory::Pool;
use ottla_platform::preemption::preemptible;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{LeaderEpoch, Now, ProducerId};
use ottla_replication::lock::Mutex;
use ottla_replication::partition::Partition;
use tokio::sync::watch;

pub(crate) use actions::{ActionSink, ShardAction};
pub use counts::ShardCounts;
use driver::{Driver, DriverContext};
use load::FailedLoad;
use memory::CoordinatorMemory;
pub(crate) use reply_handle::CommitTimeout;
pub use reply_handle::ReplyHandle;
use timers::Deadlines;
pub use verifications::VerificationTicket;

/// Replies, each with the partition of its shard.
type PartitionReplies<R> = Vec<(i32, ReplyHandle<R>)>;

/// The constructor arguments of a runtime.
pub(crate) struct RuntimeParts<S: Shard> {
    /// The internal topic, which FindCoordinator creates when it is first needed.
    pub(crate) topic: &'static str,
    /// The partition count to assume until the topic exists.
    pub(crate) partitions_default: NonZeroU32,
    /// Creates an empty shard.
    pub(crate) new_shard: Box<dyn Fn() -> S + Send + Sync>,
    pub(crate) action_sink: ActionSink<S::Action>,
    pub(crate) commit_timeout: CommitTimeout,
    pub(crate) host: Host,
    pub(crate) topics: Arc<Topics>,
    pub(crate) memory: Pool,
}

/// All shards of one kind on this broker.
pub struct Runtime<S: Shard> {
    parts: RuntimeParts<S>,
    slots: Mutex<BTreeMap<i32, Slot<S>>>,
    /// Locked only under `slots`, so that a slot's latest load has the highest id.
    load_ids: Mutex<LoadIds>,
    deadlines: Arc<Deadlines>,
    memory: Arc<CoordinatorMemory>,
    closed: AtomicBool,
    /// Load count and durations. The other counts are computed on demand.
    loads: Mutex<ShardCounts>,
}

impl<S: Shard> fmt::Debug for Runtime<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runtime").field("topic", &self.parts.topic).finish_non_exhaustive()
    }
}

enum Slot<S: Shard> {
    /// The log is being replayed.
    Loading(Loading<S>),
    Ready(Arc<Driver<S>>),
    /// The replay failed in this leader epoch. Requests do not retry it before the epoch or the log changes.
    Failed(Arc<Partition>, LeaderEpoch, FailedLoad),
}

struct Loading<S: Shard> {
    id: LoadId,
    partition: Arc<Partition>,
    /// Inputs that arrived during the load.
    queued: Vec<S::Input>,
}

impl<S: Shard> Slot<S> {
    fn loading(id: LoadId, partition: &Arc<Partition>) -> Self {
        Self::Loading(Loading { id, partition: Arc::clone(partition), queued: Vec::new() })
    }

    /// The partition's driver, or the reason why it is unavailable; `None` if the shard may be reloaded.
    fn driver(
        &self,
        partition: &Arc<Partition>,
    ) -> Option<Result<Arc<Driver<S>>, CoordinatorError>> {
        match self {
            Self::Ready(driver) => driver.serves(partition).then(|| Ok(Arc::clone(driver))),
            Self::Loading(loading) => {
                Arc::ptr_eq(&loading.partition, partition).then_some(Err(CoordinatorError::Loading))
            }
            Self::Failed(failed, epoch, load) => {
                let same = partition.repairs() == load.repairs
                    && Arc::ptr_eq(failed, partition)
                    && partition.leader_epoch() == *epoch;
                same.then_some(Err(CoordinatorError::NotCoordinator))
            }
        }
    }
}

impl<S: Shard> Runtime<S> {
    #[must_use]
    pub(crate) fn new(parts: RuntimeParts<S>) -> Arc<Self> {
        Arc::new(Self {
            memory: CoordinatorMemory::new(parts.topic, parts.memory.clone()),
            parts,
            slots: Mutex::default(),
            load_ids: Mutex::default(),
            deadlines: Arc::default(),
            closed: AtomicBool::new(false),
            loads: Mutex::default(),
        })
    }

    /// Loads the shards of existing local logs, before the broker serves clients.
    pub async fn start(self: &Arc<Self>) {
        let Some(entry) = self.topic_entry() else { return };
        let loader = Arc::clone(self);
        let loading = self.parts.host.run_blocking(move || {
            for (index, partition) in entry.partitions() {
                // A replicated partition is loaded by its leader once one is elected.
                if partition.group().is_none() && partition.is_leader() {
                    let (id, _) = loader.reserve(&mut loader.slots.lock(), index, partition);
                    loader.load(id, partition);
                }
            }
        });
        if loading.await.is_err() {
            let topic = self.parts.topic;
            tracing::error!(
                topic,
                "loading a coordinator panicked; some of its partitions are unavailable"
            );
        }
    }

    /// Loads and unloads shards whenever `leaderships` changes, until the broker stops.
    pub async fn follow_leadership(
        self: Arc<Self>,
        mut leaderships: watch::Receiver<u64>,
        mut stopping: StopSignal,
    ) {
        loop {
            leaderships.borrow_and_update();
            self.sync_with_leadership();
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                changed = leaderships.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Ticks shards when they are due, until the broker stops; then closes them.
    pub async fn run_timers(self: Arc<Self>, stopping: StopSignal) {
        let clock = &self.parts.commit_timeout.clock;
        let tick = |index: i32, now: Now| {
            if let Some(driver) = self.ready(index) {
                driver.tick(now);
            }
        };
        timers::run(&self.deadlines, clock, stopping, tick).await;
        self.close();
    }

    /// Unloads the shards whose partitions this broker no longer leads, and loads those that it leads.
    pub fn sync_with_leadership(self: &Arc<Self>) {
        for driver in self.drivers().iter().filter(|driver| driver.has_lost_leadership()) {
            driver.close(CoordinatorError::NotCoordinator);
        }
        let Some(entry) = self.topic_entry() else { return };
        for (index, partition) in entry.partitions() {
            if is_established_leader(partition) {
                // No request is waiting, so it does not matter whether the load has finished.
                let _loaded_or_loading = self.driver(index, partition);
            }
        }
    }

    /// Returns the partitions led here that could not be loaded, and reloads those that were repaired since
    /// or are due for another attempt.
    pub fn retry_failed_loads(self: &Arc<Self>) -> RoundFailures {
        let now = self.parts.commit_timeout.clock.now().mono;
        let mut failed = Vec::new();
        self.slots.lock().retain(|_, slot| match slot {
            Slot::Failed(partition, _, load)
                if partition.is_leader() && partition.health().may_read() =>
            {
                failed.push((Subject::partition(partition.name()), load.cause.clone()));
                load.retry_at.is_none_or(|at| now < at)
            }
            _ => true,
        });
        if !failed.is_empty() {
            self.sync_with_leadership();
        }
        failed
    }

    /// Submits a request to the shard that owns `key`. The shard has applied the request when this returns;
    /// only the reply may be delayed.
    ///
    /// # Errors
    /// The shard is not on this broker, or is still loading.
    pub fn submit(
        self: &Arc<Self>,
        key: &str,
        now: Now,
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<ReplyHandle<S::Reply>, CoordinatorError> {
        self.driver_for_key(key)?.submit(now, input)
    }

    /// As [`Self::submit`], for the shard of a partition of the topic.
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub fn submit_to(
        self: &Arc<Self>,
        index: i32,
        now: Now,
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<ReplyHandle<S::Reply>, CoordinatorError> {
        let partition =
            self.open_topic()?.serving(index).map_err(|_| CoordinatorError::NotCoordinator)?;
        self.driver(index, &partition)?.submit(now, input)
    }

    /// Returns a ticket for [`Self::submit_in_transaction`]. Call this before verifying with the transaction
    /// coordinator that the partition of `key` is in the transaction.
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub fn begin_verification(
        self: &Arc<Self>,
        key: &str,
        producer: ProducerId,
    ) -> Result<VerificationTicket, CoordinatorError> {
        self.driver_for_key(key)?.begin_verification(producer)
    }

    /// Like [`Self::submit`], for a request that is part of a producer's transaction. The step's records
    /// carry the producer id and epoch, and take effect when the transaction commits. A marker that arrived
    /// after the ticket was taken invalidates the verification.
    ///
    /// # Errors
    /// As [`Self::submit`], or a later epoch of the producer has written to the partition, or the transaction
    /// has ended.
    pub fn submit_in_transaction(
        self: &Arc<Self>,
        key: &str,
        now: Now,
        producer: (Producer, Option<&VerificationTicket>),
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<ReplyHandle<S::Reply>, CoordinatorError> {
        self.driver_for_key(key)?.submit_in_transaction(now, producer, input)
    }

    /// Ends a transaction on a partition: writes the marker and applies it to the shard. A marker with a
    /// bumped epoch, above that of its transaction, cannot end a later transaction.
    ///
    /// # Errors
    /// As [`Self::submit_in_transaction`], or a later transaction coordinator has written a marker.
    pub fn end_transaction(
        self: &Arc<Self>,
        index: i32,
        now: Now,
        marker: (TransactionMarker, bool),
    ) -> Result<ReplyHandle<()>, CoordinatorError> {
        let entry = self.open_topic()?;
        let partition = entry.serving(index).map_err(|_| CoordinatorError::NotCoordinator)?;
        self.driver(index, &partition)?.end_transaction(now, marker)
    }

    /// Submits a request to every shard on this broker. Returns the replies with their partitions, in order.
    ///
    /// # Errors
    /// A shard is still loading, so the result would be incomplete.
    pub fn submit_to_all(
        self: &Arc<Self>,
        now: Now,
        mut input: impl FnMut(ReplyToken) -> S::Input,
    ) -> Result<PartitionReplies<S::Reply>, CoordinatorError> {
        let entry = match self.open_topic() {
            Ok(entry) => entry,
            Err(CoordinatorError::NotCoordinator) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut replies = Vec::with_capacity(entry.partition_count());
        for (index, partition) in entry.partitions() {
            let reply =
                self.driver(index, partition).and_then(|driver| driver.submit(now, &mut input));
            match reply {
                Ok(reply) => replies.push((index, reply)),
                Err(CoordinatorError::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(replies)
    }

    /// Reports the outcome of an action to the load that issued it. Does nothing after a reload, because the
    /// new shard has reissued the action and must wait for that one.
    pub(crate) fn notify(&self, load: LoadId, now: Now, input: S::Input) {
        let driver = match self.slots.lock().get_mut(&load.partition()) {
            Some(Slot::Ready(driver)) if driver.load_id() == load => Arc::clone(driver),
            // A loaded shard issues actions before it is installed, and never issues them again.
            Some(Slot::Loading(loading)) if loading.id == load => {
                return loading.queued.push(input);
            }
            _ => return,
        };
        driver.notify(now, input);
    }

    /// Sends a change of the metadata to every shard. Loading shards get it when the load finishes.
    pub(crate) fn notify_all(&self, now: Now, input: impl Fn() -> S::Input) {
        let mut ready = Vec::new();
        for slot in self.slots.lock().values_mut() {
            match slot {
                Slot::Ready(driver) => ready.push(Arc::clone(driver)),
                Slot::Loading(loading) => loading.queued.push(input()),
                Slot::Failed(..) => {}
            }
        }
        for driver in ready {
            driver.notify(now, input());
        }
    }

    /// The number of shards in each state, and load statistics.
    #[must_use]
    pub fn counts(&self) -> ShardCounts {
        let mut counts = *self.loads.lock();
        for slot in self.slots.lock().values() {
            match slot {
                Slot::Loading(_) => counts.loading += 1,
                Slot::Failed(..) => counts.failed += 1,
                Slot::Ready(driver) if driver.is_alive() => counts.active += 1,
                Slot::Ready(driver) if driver.has_lost_leadership() || driver.is_offline() => {}
                Slot::Ready(_) => counts.interrupted += 1,
            }
        }
        counts
    }

    /// Reads every shard that is loaded.
    pub fn inspect<T>(&self, read: impl Fn(&S) -> T) -> Vec<T> {
        self.drivers().iter().filter_map(|driver| driver.try_inspect(&read)).collect()
    }

    /// The size of each shard's largest record since its load, with the limit.
    #[must_use]
    pub fn largest_records(&self) -> Vec<(u64, u64)> {
        self.drivers().iter().filter_map(|driver| driver.largest_record()).collect()
    }

    /// As [`Self::inspect`], but waits for shards that a hanging disk keeps locked instead of skipping them.
    pub(crate) fn inspect_all<T>(&self, read: impl Fn(&S) -> T) -> Vec<(i32, LeaderEpoch, T)> {
        let shards = self.active().into_iter().filter_map(|(index, _)| {
            let driver = self.ready(index)?;
            Some((index, driver.epoch(), driver.inspect(&read)?))
        });
        shards.collect()
    }

    /// The partitions whose shards are loaded and still led here, with their leader epochs.
    #[must_use]
    pub fn active(&self) -> Vec<(i32, LeaderEpoch)> {
        let slots = self.slots.lock();
        let active = slots.iter().filter_map(|(index, slot)| match slot {
            Slot::Ready(driver) if driver.is_alive() && !driver.has_lost_leadership() => {
                Some((*index, driver.epoch()))
            }
            Slot::Ready(_) | Slot::Loading(_) | Slot::Failed(..) => None,
        });
        active.collect()
    }

    /// The partition that a key belongs to.
    #[must_use]
    pub fn partition_of(&self, key: &str) -> i32 {
        partition_for(key, self.partition_count(self.topic_entry().as_deref())).get()
    }

    /// Whether a key's partition can be served here.
    #[must_use]
    pub fn serves(&self, key: &str) -> bool {
        self.topic_entry().is_some_and(|entry| {
            let index = partition_for(key, self.partition_count(Some(&entry))).get();
            entry.partition(index).is_ok_and(|partition| !partition.is_offline())
        })
    }

    /// Closes the shards whose partitions are in failed log directories.
    pub fn close_offline(&self) {
        for driver in self.drivers().iter().filter(|driver| driver.is_offline()) {
            driver.close(CoordinatorError::NotCoordinator);
        }
    }

    /// Drops all shards because the internal topic was deleted.
    pub fn unload_all(&self) {
        let slots = std::mem::take(&mut *self.slots.lock());
        for slot in slots.into_values() {
            if let Slot::Ready(driver) = slot {
                driver.close(CoordinatorError::NotCoordinator);
            }
        }
    }

    /// Fails the waiting requests and rejects new ones, because the broker is stopping.
    fn close(&self) {
        self.closed.store(true, Ordering::Release);
        for driver in self.drivers() {
            driver.close(CoordinatorError::NotCoordinator);
        }
    }

    fn topic_entry(&self) -> Option<Arc<TopicEntry>> {
        self.parts.topics.by_name(self.parts.topic)
    }

    fn open_topic(&self) -> Result<Arc<TopicEntry>, CoordinatorError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(CoordinatorError::NotAvailable);
        }
        self.topic_entry().ok_or(CoordinatorError::NotCoordinator)
    }

    fn partition_count(&self, entry: Option<&TopicEntry>) -> NonZeroU32 {
        entry
            .and_then(|entry| {
                entry.key_partitions.or_else(|| u32::try_from(entry.partition_count()).ok())
            })
            .and_then(NonZeroU32::new)
            .unwrap_or(self.parts.partitions_default)
    }

    fn drivers(&self) -> Vec<Arc<Driver<S>>> {
        let slots = self.slots.lock();
        let ready = slots.values().filter_map(|slot| match slot {
            Slot::Ready(driver) => Some(Arc::clone(driver)),
            Slot::Loading(_) | Slot::Failed(..) => None,
        });
        ready.collect()
    }

    fn ready(&self, index: i32) -> Option<Arc<Driver<S>>> {
        match self.slots.lock().get(&index) {
            Some(Slot::Ready(driver)) => Some(Arc::clone(driver)),
            _ => None,
        }
    }

    fn driver_for_key(self: &Arc<Self>, key: &str) -> Result<Arc<Driver<S>>, CoordinatorError> {
        let entry = self.open_topic()?;
        let index = partition_for(key, self.partition_count(Some(&entry))).get();
        let partition = entry.serving(index).map_err(|_| CoordinatorError::NotCoordinator)?;
        self.driver(index, &partition)
    }

    /// Returns the partition's driver. Loads the shard if it is not loaded yet or may be reloaded after a log
    /// failure: inline if the log is empty, otherwise in the background.
    fn driver(
        self: &Arc<Self>,
        index: i32,
        partition: &Arc<Partition>,
    ) -> Result<Arc<Driver<S>>, CoordinatorError> {
        let (id, previous) = {
            let mut slots = self.slots.lock();
            if let Some(driver) = slots.get(&index).and_then(|slot| slot.driver(partition)) {
                return driver;
            }
            if partition.is_offline() || !partition.is_leader() {
                return Err(CoordinatorError::NotCoordinator);
            }
            // Replay only after all records of earlier leaders are committed.
            if !is_established_leader(partition) {
                return Err(CoordinatorError::Loading);
            }
            self.reserve(&mut slots, index, partition)
        };
        let previous = match previous {
            Some(Slot::Ready(driver)) => Some(driver),
            _ => None,
        };
        if let Some(driver) = &previous {
            driver.close(CoordinatorError::NotCoordinator);
        }
        let draining = previous.filter(|driver| !driver.tracker().is_idle());
        let marks = partition.watermarks();
        if draining.is_none() && marks.log_start == marks.log_end {
            self.load(id, partition);
            return self.loaded(index, partition);
        }
        let (loader, partition) = (Arc::clone(self), Arc::clone(partition));
        let load = move || loader.load(id, &partition);
        match draining {
            None => self.parts.host.spawn_blocking(load),
            Some(driver) => {
                let host = self.parts.host.clone();
                tokio::spawn(preemptible(async move {
                    // The previous shard's in-flight batches must complete before the log is replayed.
                    driver.tracker().wait_until_idle().await;
                    host.spawn_blocking(load);
                }));
            }
        }
        Err(CoordinatorError::Loading)
    }

    /// Reserves a partition's slot for a new load. Returns its id, and what the slot held.
    fn reserve(
        &self,
        slots: &mut BTreeMap<i32, Slot<S>>,
        index: i32,
        partition: &Arc<Partition>,
    ) -> (LoadId, Option<Slot<S>>) {
        let id = self.load_ids.lock().issue(index);
        (id, slots.insert(index, Slot::loading(id, partition)))
    }

    fn loaded(
        &self,
        index: i32,
        partition: &Arc<Partition>,
    ) -> Result<Arc<Driver<S>>, CoordinatorError> {
        match self.slots.lock().get(&index) {
            Some(Slot::Ready(driver)) if driver.serves(partition) => Ok(Arc::clone(driver)),
            _ => Err(CoordinatorError::NotCoordinator),
        }
    }

    /// Replays a partition's log and installs the shard in its reserved slot. Blocks on disk I/O.
    fn load(&self, id: LoadId, partition: &Arc<Partition>) {
        let clock = &self.parts.commit_timeout.clock;
        let (epoch, began) = (partition.leader_epoch(), clock.now().mono);
        let repairs = partition.repairs();
        let read = load::load(partition, (self.parts.new_shard)());
        self.loads.lock().record_load(clock.now().mono.since(began));
        let loaded = match read {
            Ok(shard) => {
                let context = DriverContext {
                    load: id,
                    partition: Arc::clone(partition),
                    epoch,
                    memory: Arc::clone(&self.memory),
                    deadlines: Arc::clone(&self.deadlines),
                    commit_timeout: self.parts.commit_timeout.clone(),
                    metrics: self
                        .topic_entry()
                        .map(|entry| entry.metrics.clone())
                        .unwrap_or_default(),
                };
                let driver = Driver::new(context, &self.parts.action_sink);
                driver.activate(shard, clock.now());
                Ok(Arc::new(driver))
            }
            Err(error) => {
                tracing::error!(partition = %partition.name(), %error,
                    "cannot load a coordinator partition; its coordinator is unavailable");
                Err(FailedLoad::new(&error, repairs, began..clock.now().mono))
            }
        };
        self.install(id, partition, epoch, loaded, || clock.now());
    }

    /// Installs the result of a load in its slot, unless the slot was reassigned meanwhile.
    fn install(
        &self,
        id: LoadId,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        loaded: Result<Arc<Driver<S>>, FailedLoad>,
        now: impl Fn() -> Now,
    ) {
        let index = id.partition();
        loop {
            let queued = {
                let mut slots = self.slots.lock();
                let queued = match slots.get_mut(&index) {
                    Some(Slot::Loading(loading)) if loading.id == id => {
                        std::mem::take(&mut loading.queued)
                    }
                    _ => return,
                };
                if queued.is_empty() || loaded.is_err() {
                    slots.insert(
                        index,
                        match &loaded {
                            Ok(driver) => Slot::Ready(Arc::clone(driver)),
                            Err(load) => Slot::Failed(Arc::clone(partition), epoch, load.clone()),
                        },
                    );
                    break;
                }
                queued
            };
            if let Ok(driver) = &loaded {
                queued.into_iter().for_each(|input| driver.notify(now(), input));
            }
        }
        // A timer that expired before the shard was installed found nothing to tick.
        if let Some(deadline) = loaded.ok().and_then(|driver| driver.inspect(S::deadline)?) {
            self.deadlines.arm(index, deadline);
        }
    }
}

/// Whether this broker leads the partition and all records of earlier leaders are committed.
fn is_established_leader(partition: &Partition) -> bool {
    match partition.group() {
        None => partition.is_leader(),
        Some(group) => group.leadership().leads_here && partition.is_leader(),
    }
}

#[cfg(test)]
mod tests;
