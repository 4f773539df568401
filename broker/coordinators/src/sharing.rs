//! Work queues over the partitions that this broker leads (Kafka's `SharePartitionManager`).
//!
//! Owns: the share partitions that somebody reads, loaded from their coordinators, and the end of locks.
//! Never: decides who gets a record (`ottla_share::partition`), or speaks Kafka's protocol to members.
//! Invariant: a share partition is here once at most, in the epoch in which this broker leads its partition.

mod dead_letters;
mod delivery;
pub mod keeper;
mod line;
mod older;
mod places;
mod reading;
pub mod rules;
pub mod sessions;
mod shared;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_metadata::topics::Topics;
use ottla_platform::clock::Clock;
use ottla_platform::error::KafkaError;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::stop::Stopping;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ShareWork;
use ottla_protocol::model::{MonoTime, TopicName};
use ottla_replication::lock::Mutex;
use ottla_replication::partition::Partition;
use ottla_share::partition::{Counts, SharePartition};
use ottla_share::state::SharePartitionKey;
use tokio::sync::Notify;

pub use delivery::{ConfirmedDelivery, Delivery, Records};
use keeper::{Keeper, KeptState};
pub use older::{OlderRecords, Waits};
use places::Places;
pub use places::{Opened, Opening};
use rules::{GroupRules, Start};
use sessions::ShareSessions;
use shared::WRITE_OVERDUE;
pub use shared::{Fetched, Shared, Turn, Wish, told_in_fetch};

/// Before what could not be written is written again.
const PAUSE: Duration = Duration::from_millis(500);

/// All share partitions here.
#[derive(Debug)]
pub struct Sharing {
    pub keeper: Arc<Keeper>,
    pub sessions: ShareSessions,
    topics: Arc<Topics>,
    leaders: Arc<Leaders>,
    config: Arc<LiveConfig>,
    clock: Clock,
    older: Arc<dyn OlderRecords>,
    places: Places,
    /// When locks are looked at next.
    next_look: Mutex<Option<MonoTime>>,
    earlier: Notify,
}

/// One share partition, for people.
#[derive(Clone, Debug)]
pub struct Overview {
    pub key: SharePartitionKey,
    pub topic: TopicName,
    pub counts: Counts,
    /// Written since this broker leads the partition.
    pub dead_letters: i64,
}

impl Overview {
    /// As clients are told.
    #[must_use]
    pub fn work(&self) -> ShareWork {
        ShareWork {
            locked: self.counts.locked,
            waiting: self.counts.waiting,
            deliveries: self.counts.deliveries.into(),
            dead_letters: self.dead_letters,
            pending_dead_letters: Some(self.counts.dying),
        }
    }
}

impl Sharing {
    #[must_use]
    pub fn new(
        keeper: Keeper,
        topics: &Arc<Topics>,
        leaders: &Arc<Leaders>,
        config: &Arc<LiveConfig>,
        clock: &Clock,
        older: Arc<dyn OlderRecords>,
    ) -> Self {
        let sessions_max = config.get().broker.shares.sessions_max as usize;
        Self {
            keeper: Arc::new(keeper),
            sessions: ShareSessions::new(sessions_max),
            topics: Arc::clone(topics),
            leaders: Arc::clone(leaders),
            config: Arc::clone(config),
            clock: Arc::clone(clock),
            older,
            places: Places::default(),
            next_look: Mutex::default(),
            earlier: Notify::new(),
        }
    }

    /// What holds for a group now.
    #[must_use]
    pub fn rules(&self, group: &str) -> GroupRules {
        GroupRules::of(group, &self.config.get().broker.shares, &self.leaders.image())
    }

    /// The share partition; if it is not here yet it is loaded from its coordinator, also if nobody waits.
    pub fn open(
        self: &Arc<Self>,
        key: &SharePartitionKey,
        partition: &Arc<Partition>,
        rules: &GroupRules,
    ) -> Opening {
        let (opening, is_new) = self.places.open(key, partition, || {
            let load = Arc::clone(self).load(key.clone(), Arc::clone(partition), rules.clone());
            Box::pin(load)
        });
        if is_new {
            let (sharing, opening, group) =
                (Arc::clone(self), opening.clone(), Arc::clone(&key.group));
            // By itself: whoever came for it may get others' records meanwhile, or leave.
            tokio::spawn(async move {
                if opening.await.is_ok() {
                    sharing.forget_unread(&group);
                }
            });
        }
        opening
    }

    /// Checks with their coordinators that the loaded ones of these share partitions are still current. The
    /// session of a vanished member keeps one loaded while its group is moved or deleted; the check ends it,
    /// so that the next [`Self::open`] loads the new state.
    pub async fn revalidate(self: &Arc<Self>, keys: Vec<SharePartitionKey>) {
        let now = self.clock.now().mono;
        let writes = keys.into_iter().filter_map(|key| {
            let shared = self.places.loaded(&key)?;
            let written = shared.revalidate(now)?;
            self.write(&shared);
            Some(written)
        });
        let writes: Vec<_> = writes.collect();
        if writes.is_empty() {
            return;
        }
        tokio::select! {
            biased;
            _ = join_all(writes) => {}
            // A partition whose write is overdue delivers nothing, and the others need not wait for it.
            () = self.clock.sleep_until(now.plus(WRITE_OVERDUE)) => {}
        }
    }

    async fn load(
        self: Arc<Self>,
        key: SharePartitionKey,
        partition: Arc<Partition>,
        rules: GroupRules,
    ) -> Opened {
        if !partition.is_leader() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let epoch = partition.leader_epoch();
        let KeptState { state_epoch, start, batches } = self.keeper.read(&key, epoch).await?;
        let is_new = start < 0;
        let start = if is_new { self.first_record(&partition, &rules).await? } else { start };
        let mut queue = SharePartition::new(start, &batches);
        if is_new {
            // Whoever leads next has to begin here too, whatever is written meanwhile.
            queue.keep_start();
        }
        let shared = Shared::new(key, partition, (epoch, state_epoch), queue);
        self.write(&shared);
        // What was given up under another leader, and may have no letters yet.
        self.write_dead_letters(&shared);
        Ok(shared)
    }

    /// Where a group begins that has not read the partition yet.
    async fn first_record(
        &self,
        partition: &Arc<Partition>,
        rules: &GroupRules,
    ) -> Result<i64, ErrorCode> {
        let marks = partition.watermarks();
        let start = match rules.start(self.clock.now().wall) {
            Start::First => marks.log_start,
            Start::End => marks.high_watermark,
            Start::Since(time) => {
                let found = self.older.first_since(partition, time).await?;
                found.unwrap_or(marks.high_watermark)
            }
        };
        Ok(start.get())
    }

    /// Has what changed written, in the background.
    pub fn write(self: &Arc<Self>, shared: &Arc<Shared>) {
        if shared.begin_writing() {
            let (sharing, shared) = (Arc::clone(self), Arc::clone(shared));
            tokio::spawn(async move {
                while let Some(written) = shared.write_next(&sharing.keeper).await {
                    if written {
                        // What is given up is known to be so by now; a busy queue is never without changes.
                        sharing.write_dead_letters(&shared);
                    } else {
                        let again = sharing.clock.now().mono.plus(PAUSE);
                        sharing.clock.sleep_until(again).await;
                    }
                }
                sharing.forget_unread(&shared.key().group);
            });
        }
    }

    fn write_dead_letters(self: &Arc<Self>, shared: &Arc<Shared>) {
        if shared.begin_burying() {
            tokio::spawn(Arc::clone(self).bury(Arc::clone(shared)));
        }
    }

    /// A lock ends then.
    pub fn look_at(&self, deadline: Option<MonoTime>) {
        let Some(deadline) = deadline else { return };
        let mut next = self.next_look.lock();
        if next.is_none_or(|next| deadline < next) {
            *next = Some(deadline);
            self.earlier.notify_one();
        }
    }

    /// Takes records back whose lock has ended, until the broker stops.
    pub async fn run(self: Arc<Self>, mut stopping: Stopping) {
        loop {
            let next = *self.next_look.lock();
            let due = async {
                match next {
                    Some(next) => self.clock.sleep_until(next).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.earlier.notified() => continue,
                () = due => {}
            }
            *self.next_look.lock() = None;
            self.tick();
        }
    }

    fn tick(self: &Arc<Self>) {
        self.forget_others();
        let now = self.clock.now().mono;
        for shared in self.places.all() {
            let rules = self.rules(&shared.key().group);
            shared.tick(now, &rules.limits);
            self.write(&shared);
            self.look_at(shared.deadline());
        }
    }

    /// A member has gone from here: others get what it had. Whoever leads a partition that nobody of a group
    /// reads any more forgets it, so that the group can begin anew elsewhere.
    pub fn part_with(self: &Arc<Self>, group: &str, member: &str) {
        let limits = self.rules(group).limits;
        let of_group = self.places.all().into_iter().filter(|shared| *shared.key().group == *group);
        for shared in of_group {
            shared.part_with(member, &limits);
            self.write(&shared);
        }
    }

    /// A connection has ended, and with it the sessions of its members.
    pub fn disconnected(self: &Arc<Self>, connection: u64) {
        for (group, member) in self.sessions.disconnected(connection) {
            self.part_with(&group, &member);
            self.forget_unread(&group);
        }
    }

    /// Forgets what nobody reads, once it is written.
    pub fn forget_unread(&self, group: &str) {
        if self.sessions.has_group(group) {
            return;
        }
        self.places.forget(|of| *of.key().group == *group && of.retire());
    }

    /// Forgets partitions that other brokers lead by now, and those of deleted topics.
    fn forget_others(&self) {
        let is_led = |of: &Shared| self.partition(of.key()).is_ok_and(|now| of.serves(&now));
        let mut others = self.places.all();
        others.retain(|of| !is_led(of));
        self.places.forget_all(&others);
    }

    /// How the share partitions here are.
    #[must_use]
    pub fn overview(&self) -> Vec<Overview> {
        let named = self.places.all().into_iter().map(|shared| Overview {
            key: shared.key().clone(),
            topic: Arc::clone(&shared.partition().name().topic),
            counts: shared.counts(),
            dead_letters: shared.dead_letters(),
        });
        named.collect()
    }

    /// A partition that this broker leads.
    ///
    /// # Errors
    /// There is none, or another broker leads it.
    pub fn partition(&self, key: &SharePartitionKey) -> Result<Arc<Partition>, ErrorCode> {
        let topic = self.topics.by_id(key.topic).ok_or(ErrorCode::UnknownTopicId)?;
        topic.led(key.partition).map_err(|none| none.code())
    }
}

#[cfg(test)]
mod tests;
