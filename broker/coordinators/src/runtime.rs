//! The runtime of coordinators: shards over the partitions of an internal topic.
//!
//! Owns: which partitions are loaded, the way from a request to its shard and of its reply back, the
//! timer of all shards, orders to others. Never: decides anything that a shard decides
//! (`ottla_coordinator::shard`). Invariant: a partition has one shard at most; no reply and no order
//! leaves before everything its shard had written by then is committed.
//!
//! ```text
//!   handler ─ submit ─> Driver (lock) ─ step ─> records ─> Partition::append
//!      ^                   |                                   |
//!      └──── Answer <──────┴── replies, held until committed <─┤        timers ─ tick ─> Driver
//!                            service <── orders, likewise <────┘
//! ```

mod answer;
mod counts;
mod driver;
mod enquiries;
mod fences;
mod ledger;
mod load;
mod orders;
mod timers;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_broker_metadata::topics::{TopicEntry, Topics};
use ottla_coordinator::shard::{
    Producer, ReplyToken, Shard, TransactionMarker, Unserved, partition_for,
};
use ottla_platform::host::Host;
use ottla_platform::stop::Stopping;
use ottla_protocol::model::{LeaderEpoch, Now, ProducerId};
use ottla_replication::lock::Mutex;
use ottla_replication::partition::Partition;
use tokio::sync::watch;

pub use answer::Answer;
pub(crate) use answer::Patience;
pub use counts::ShardCounts;
use driver::{Driver, Place};
pub use enquiries::Enquiry;
pub(crate) use orders::{Ordered, Outlet};
use timers::Deadlines;

/// What makes one runtime differ from another.
pub(crate) struct RuntimeParts<S: Shard> {
    /// The internal topic, which FindCoordinator creates when it is first needed.
    pub(crate) topic: &'static str,
    /// How many partitions it is going to have, until it exists.
    pub(crate) partitions_default: NonZeroU32,
    /// A shard that knows nothing, for a topic that takes batches of this size, if it is known.
    pub(crate) new_shard: Box<dyn Fn(Option<usize>) -> S + Send + Sync>,
    pub(crate) outlet: Outlet<S::Order>,
    pub(crate) patience: Patience,
    pub(crate) host: Host,
    pub(crate) topics: Arc<Topics>,
}

/// All shards of one kind on this broker.
pub struct Runtime<S: Shard> {
    parts: RuntimeParts<S>,
    slots: Mutex<BTreeMap<i32, Slot<S>>>,
    deadlines: Arc<Deadlines>,
    closed: AtomicBool,
    /// What loads took; the rest is counted when it is asked for.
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
    /// The log could not be replayed in this epoch: it is not tried again before another, which is a
    /// new leadership or a restart.
    Failed(Arc<Partition>, LeaderEpoch),
}

struct Loading<S: Shard> {
    partition: Arc<Partition>,
    /// What all shards were told meanwhile.
    missed: Vec<S::Input>,
}

impl<S: Shard> Slot<S> {
    fn loading(partition: &Arc<Partition>) -> Self {
        Self::Loading(Loading { partition: Arc::clone(partition), missed: Vec::new() })
    }

    /// The driver of a partition, or why it is not loaded now; `None` where it may be loaded anew.
    fn driver(&self, partition: &Arc<Partition>) -> Option<Result<Arc<Driver<S>>, Unserved>> {
        match self {
            Self::Ready(driver) => driver.serves(partition).then(|| Ok(Arc::clone(driver))),
            Self::Loading(loading) => {
                Arc::ptr_eq(&loading.partition, partition).then_some(Err(Unserved::Loading))
            }
            Self::Failed(failed, epoch) => {
                let same = Arc::ptr_eq(failed, partition) && partition.leader_epoch() == *epoch;
                same.then_some(Err(Unserved::NotCoordinator))
            }
        }
    }
}

impl<S: Shard> Runtime<S> {
    #[must_use]
    pub(crate) fn new(parts: RuntimeParts<S>) -> Arc<Self> {
        Arc::new(Self {
            parts,
            slots: Mutex::default(),
            deadlines: Arc::default(),
            closed: AtomicBool::new(false),
            loads: Mutex::default(),
        })
    }

    /// Loads every shard whose log is there, before the broker serves.
    pub async fn start(self: &Arc<Self>) {
        let Some(entry) = self.topic_entry() else { return };
        let loader = Arc::clone(self);
        let loading = self.parts.host.on_disk(move || {
            for (index, partition) in entry.partitions() {
                // Others are loaded by whoever leads them, once it does.
                if partition.group().is_none() && partition.is_leader() {
                    loader.slots.lock().insert(index, Slot::loading(partition));
                    loader.load(index, partition);
                }
            }
        });
        if loading.await.is_err() {
            let topic = self.parts.topic;
            tracing::error!(topic, "loading a coordinator panicked; some of it is not served");
        }
    }

    /// Loads what this broker comes to lead and gives up what it leads no more, whenever `leaderships`
    /// change, until the broker stops.
    pub async fn follow_leadership(
        self: Arc<Self>,
        mut leaderships: watch::Receiver<u64>,
        mut stopping: Stopping,
    ) {
        loop {
            leaderships.borrow_and_update();
            self.settle();
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                changed = leaderships.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Ticks shards when they are due, until the broker stops; then closes them.
    pub async fn run_timers(self: Arc<Self>, stopping: Stopping) {
        let clock = &self.parts.patience.clock;
        let tick = |index: i32, now: Now| {
            if let Some(driver) = self.ready(index) {
                driver.tick(now);
            }
        };
        timers::run(&self.deadlines, clock, stopping, tick).await;
        self.close();
    }

    /// Gives up what this broker does not lead any more, and loads what it leads.
    pub fn settle(self: &Arc<Self>) {
        for driver in self.drivers().iter().filter(|driver| driver.is_deposed()) {
            driver.close(Unserved::NotCoordinator);
        }
        let Some(entry) = self.topic_entry() else { return };
        for (index, partition) in entry.partitions() {
            if is_established(partition) {
                // Nobody asked: whether it is there already or loads makes no difference.
                let _loaded_or_loading = self.driver(index, partition);
            }
        }
    }

    /// Gives a request to the shard that owns `key`. Its effects on the shard are done when
    /// this returns; only the reply may take longer.
    ///
    /// # Errors
    /// When the shard is not here, or still loads.
    pub fn submit(
        self: &Arc<Self>,
        key: &str,
        now: Now,
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<Answer<S::Reply>, Unserved> {
        self.owner(key)?.submit(now, input)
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
    ) -> Result<Answer<S::Reply>, Unserved> {
        let partition = self.open_topic()?.serving(index).map_err(|_| Unserved::NotCoordinator)?;
        self.driver(index, &partition)?.submit(now, input)
    }

    /// To be called before a transaction's coordinator is asked whether the partition of `key` belongs to
    /// it; for [`Self::submit_in_transaction`].
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub fn enquire(self: &Arc<Self>, key: &str, producer: ProducerId) -> Result<Enquiry, Unserved> {
        self.owner(key)?.enquire(producer)
    }

    /// As [`Self::submit`], for what belongs to a transaction of a producer: the records of the step carry
    /// its id and epoch, and count once the transaction is committed. Where its coordinator was asked, a
    /// marker that came since then voids the answer.
    ///
    /// # Errors
    /// As [`Self::submit`], or a later epoch of the producer has written to the partition, or the transaction
    /// has ended.
    pub fn submit_in_transaction(
        self: &Arc<Self>,
        key: &str,
        now: Now,
        producer: (Producer, Option<&Enquiry>),
        input: impl FnOnce(ReplyToken) -> S::Input,
    ) -> Result<Answer<S::Reply>, Unserved> {
        self.owner(key)?.submit_in_transaction(now, producer, input)
    }

    /// Ends a transaction on a partition: writes the marker, and tells the shard. One that has an epoch of
    /// its own, above that of its transaction, ends no later one.
    ///
    /// # Errors
    /// As [`Self::submit_in_transaction`], or a later transaction coordinator has written a marker.
    pub fn end_transaction(
        self: &Arc<Self>,
        index: i32,
        now: Now,
        marker: (TransactionMarker, bool),
    ) -> Result<Answer<()>, Unserved> {
        let entry = self.open_topic()?;
        let partition = entry.serving(index).map_err(|_| Unserved::NotCoordinator)?;
        self.driver(index, &partition)?.end_transaction(now, marker)
    }

    /// Gives a request to every shard of this broker, in the order of partitions.
    ///
    /// # Errors
    /// When a shard still loads: what it has would be missing.
    pub fn submit_to_all(
        self: &Arc<Self>,
        now: Now,
        mut input: impl FnMut(ReplyToken) -> S::Input,
    ) -> Result<Vec<Answer<S::Reply>>, Unserved> {
        let entry = match self.open_topic() {
            Ok(entry) => entry,
            Err(Unserved::NotCoordinator) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut answers = Vec::with_capacity(entry.partition_count());
        for (index, partition) in entry.partitions() {
            let answer =
                self.driver(index, partition).and_then(|driver| driver.submit(now, &mut input));
            match answer {
                Ok(answer) => answers.push(answer),
                Err(Unserved::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(answers)
    }

    /// Tells a shard what became of an order of its. One of another epoch has given the order anew.
    pub fn tell(&self, (index, epoch): (i32, LeaderEpoch), now: Now, input: S::Input) {
        if let Some(driver) = self.ready(index).filter(|driver| driver.epoch() == epoch) {
            driver.tell(now, input);
        }
    }

    /// Tells every shard something that nobody waits for, those that still load as soon as they have.
    pub fn tell_all(&self, now: Now, input: impl Fn() -> S::Input) {
        let mut ready = Vec::new();
        for slot in self.slots.lock().values_mut() {
            match slot {
                Slot::Ready(driver) => ready.push(Arc::clone(driver)),
                Slot::Loading(loading) => loading.missed.push(input()),
                Slot::Failed(..) => {}
            }
        }
        for driver in ready {
            driver.tell(now, input());
        }
    }

    /// How the shards are.
    #[must_use]
    pub fn counts(&self) -> ShardCounts {
        let mut counts = *self.loads.lock();
        for slot in self.slots.lock().values() {
            match slot {
                Slot::Loading(_) => counts.loading += 1,
                Slot::Failed(..) => counts.failed += 1,
                Slot::Ready(driver) if driver.is_alive() => counts.active += 1,
                Slot::Ready(driver) if driver.is_deposed() || driver.is_offline() => {}
                Slot::Ready(_) => counts.interrupted += 1,
            }
        }
        counts
    }

    /// Reads every shard that is loaded.
    pub fn inspect<T>(&self, look: impl Fn(&S) -> T) -> Vec<T> {
        self.drivers().iter().filter_map(|driver| driver.try_inspect(&look)).collect()
    }

    /// As [`Self::inspect`], but waits for shards that a hanging disk keeps locked instead of skipping them.
    pub(crate) fn inspect_all<T>(&self, look: impl Fn(&S) -> T) -> Vec<T> {
        self.drivers().iter().filter_map(|driver| driver.inspect(&look)).collect()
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

    /// Log directories failed: shards whose partitions are in them are not served any more.
    pub fn close_offline(&self) {
        for driver in self.drivers().iter().filter(|driver| driver.is_offline()) {
            driver.close(Unserved::NotCoordinator);
        }
    }

    /// The internal topic is gone, and every shard with it.
    pub fn forget_all(&self) {
        let slots = std::mem::take(&mut *self.slots.lock());
        for slot in slots.into_values() {
            if let Slot::Ready(driver) = slot {
                driver.close(Unserved::NotCoordinator);
            }
        }
    }

    /// The broker stops: nobody waits for others any longer, and nothing begins.
    fn close(&self) {
        self.closed.store(true, Ordering::Release);
        for driver in self.drivers() {
            driver.close(Unserved::NotCoordinator);
        }
    }

    fn topic_entry(&self) -> Option<Arc<TopicEntry>> {
        self.parts.topics.by_name(self.parts.topic)
    }

    fn open_topic(&self) -> Result<Arc<TopicEntry>, Unserved> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Unserved::NotAvailable);
        }
        self.topic_entry().ok_or(Unserved::NotCoordinator)
    }

    fn partition_count(&self, entry: Option<&TopicEntry>) -> NonZeroU32 {
        entry
            .and_then(|entry| u32::try_from(entry.partition_count()).ok())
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

    fn owner(self: &Arc<Self>, key: &str) -> Result<Arc<Driver<S>>, Unserved> {
        let entry = self.open_topic()?;
        let index = partition_for(key, self.partition_count(Some(&entry))).get();
        let partition = entry.serving(index).map_err(|_| Unserved::NotCoordinator)?;
        self.driver(index, &partition)
    }

    /// The driver of a partition. One that is not loaded yet, or whose log has failed and may be
    /// read again, is loaded on the way: at once if its log is empty, else in the background.
    fn driver(
        self: &Arc<Self>,
        index: i32,
        partition: &Arc<Partition>,
    ) -> Result<Arc<Driver<S>>, Unserved> {
        let before = {
            let mut slots = self.slots.lock();
            if let Some(driver) = slots.get(&index).and_then(|slot| slot.driver(partition)) {
                return driver;
            }
            if partition.is_offline() || !partition.is_leader() {
                return Err(Unserved::NotCoordinator);
            }
            // What came before this leader is read only once all of it is committed.
            if !is_established(partition) {
                return Err(Unserved::Loading);
            }
            slots.insert(index, Slot::loading(partition))
        };
        let before = match before {
            Some(Slot::Ready(driver)) => Some(driver),
            _ => None,
        };
        if let Some(driver) = &before {
            driver.close(Unserved::NotCoordinator);
        }
        let under_way = before.filter(|driver| !driver.ledger().is_settled());
        let marks = partition.watermarks();
        if under_way.is_none() && marks.log_start == marks.log_end {
            self.load(index, partition);
            return self.loaded(index, partition);
        }
        let (loader, partition) = (Arc::clone(self), Arc::clone(partition));
        let load = move || loader.load(index, &partition);
        match under_way {
            None => self.parts.host.start_on_disk(load),
            Some(driver) => {
                let host = self.parts.host.clone();
                tokio::spawn(async move {
                    // What is to be in the log must be there before it is read.
                    driver.ledger().settled().await;
                    host.start_on_disk(load);
                });
            }
        }
        Err(Unserved::Loading)
    }

    fn loaded(&self, index: i32, partition: &Arc<Partition>) -> Result<Arc<Driver<S>>, Unserved> {
        match self.slots.lock().get(&index) {
            Some(Slot::Ready(driver)) if driver.serves(partition) => Ok(Arc::clone(driver)),
            _ => Err(Unserved::NotCoordinator),
        }
    }

    /// Replays a partition's log and puts its shard to work, in the slot that was taken for it. Blocks
    /// on the disk.
    fn load(&self, index: i32, partition: &Arc<Partition>) {
        let clock = &self.parts.patience.clock;
        let (epoch, began) = (partition.leader_epoch(), clock.now().mono);
        let read = load::load(partition, self.new_shard());
        self.loads.lock().note_load(clock.now().mono.since(began));
        let loaded = match read {
            Ok(shard) => {
                let place = Place {
                    index,
                    partition: Arc::clone(partition),
                    epoch,
                    deadlines: Arc::clone(&self.deadlines),
                    patience: self.parts.patience.clone(),
                    metrics: self.topic_entry().map(|of| of.metrics.clone()).unwrap_or_default(),
                };
                let driver = Driver::new(place, &self.parts.outlet);
                driver.begin(shard, clock.now());
                Some(Arc::new(driver))
            }
            Err(error) => {
                tracing::error!(partition = %partition.name(), %error,
                    "what is coordinated by this partition is not served");
                None
            }
        };
        self.put(index, partition, epoch, loaded, || clock.now());
    }

    fn new_shard(&self) -> S {
        let entry = self.topic_entry();
        (self.parts.new_shard)(entry.map(|entry| entry.config.max_message_bytes.to_usize()))
    }

    /// Puts what a load came to into its slot, unless that is another's by now.
    fn put(
        &self,
        index: i32,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        loaded: Option<Arc<Driver<S>>>,
        now: impl Fn() -> Now,
    ) {
        loop {
            let missed = {
                let mut slots = self.slots.lock();
                let missed = match slots.get_mut(&index) {
                    Some(Slot::Loading(own)) if Arc::ptr_eq(&own.partition, partition) => {
                        std::mem::take(&mut own.missed)
                    }
                    _ => return,
                };
                if missed.is_empty() || loaded.is_none() {
                    slots.insert(
                        index,
                        match loaded {
                            Some(driver) => Slot::Ready(driver),
                            None => Slot::Failed(Arc::clone(partition), epoch),
                        },
                    );
                    return;
                }
                missed
            };
            if let Some(driver) = &loaded {
                missed.into_iter().for_each(|input| driver.tell(now(), input));
            }
        }
    }
}

/// Whether this broker leads a partition and everything before its time is committed.
fn is_established(partition: &Partition) -> bool {
    match partition.group() {
        None => partition.is_leader(),
        Some(group) => group.leadership().here && partition.is_leader(),
    }
}

#[cfg(test)]
mod tests;
