//! Which partition's turn it is.
//!
//! Owns: looking now and then for partitions that are led here, and when their topics' second tier changes;
//! rounds of work side by side up to the limits of each kind, and the pauses after a failure. Never: what a
//! round does. Invariants: a partition has one round at a time; a stop waits for nobody.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_broker_metadata::topics::{TopicEntry, Topics};
use ottla_config::remote::RetryConfig;
use ottla_objects::ObjectStore;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::metrics::Metrics;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::Stopping;
use ottla_protocol::model::{MonoTime, NodeId, TopicPartition, Uuid};
use ottla_remote::Note;
use ottla_replication::partition::Partition;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, Id, JoinSet};

use crate::counts::{Counts, DeleteLag, Throttled};
use crate::failure::Failure;
use crate::led::Led;
use crate::outage::Outage;
use crate::pace::Pace;
use crate::purge::{self, GoneTopics};
use crate::rules::Rules;
use crate::tools::Tools;
use crate::work::{Round, Turn, Work};

/// Partitions that are looked at side by side: that takes a moment of a disk.
const LOOKS_MAX: usize = 8;

/// What the second tier works with.
#[derive(Debug)]
pub struct TieringParts {
    pub store: Arc<dyn ObjectStore>,
    pub topics: Arc<Topics>,
    pub config: Arc<LiveConfig>,
    pub host: Host,
    pub clock: Clock,
    pub random: Arc<RandomSource>,
    pub node: NodeId,
    pub metrics: Arc<Metrics>,
}

/// Copying and deleting of one broker.
#[derive(Debug)]
pub struct Tiering {
    tools: Arc<Tools>,
    topics: Arc<Topics>,
    gone: OnceLock<Arc<dyn GoneTopics>>,
    wake: Notify,
}

impl Tiering {
    #[must_use]
    pub fn new(parts: TieringParts) -> Arc<Self> {
        let TieringParts { store, topics, config, host, clock, random, node, metrics } = parts;
        let (pace, counts) = (Pace::default(), Counts::default());
        let tools = Tools {
            store,
            config,
            clock,
            host,
            random,
            node,
            metrics,
            pace,
            counts,
            rests: AtomicBool::new(false),
        };
        Arc::new(Self {
            tools: Arc::new(tools),
            topics,
            gone: OnceLock::new(),
            wake: Notify::new(),
        })
    }

    /// From whom it is heard which topics are gone; before [`Self::run`].
    pub fn set_gone_topics(&self, gone: Arc<dyn GoneTopics>) {
        drop(self.gone.set(gone));
    }

    /// Looks for work now, and not only when its time comes.
    pub fn look(&self) {
        self.wake.notify_one();
    }

    /// Begins nothing more before [`Self::go_on`]: the objects may be another cluster's by now.
    pub fn rest(&self) {
        self.tools.rests.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn rests(&self) -> bool {
        self.tools.rests.load(Ordering::Relaxed)
    }

    /// The objects are this cluster's.
    pub fn go_on(&self) {
        if self.tools.rests.swap(false, Ordering::Relaxed) {
            self.look();
        }
    }

    /// What of a topic is yet to be deleted by this broker.
    #[must_use]
    pub fn delete_lag(&self, topic: &str) -> DeleteLag {
        self.tools.counts.delete_lag(topic)
    }

    /// Partitions that are copied now.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.tools.counts.copies()
    }

    #[must_use]
    pub fn throttled(&self) -> Throttled {
        self.tools.counts.throttled_so_far()
    }

    /// Works until the broker stops.
    pub async fn run(self: Arc<Self>, stopping: Stopping) {
        let purge = async {
            if let Some(gone) = self.gone.get() {
                purge::run(&self.tools, Arc::clone(gone), stopping.clone()).await;
            }
        };
        tokio::join!(purge, self.work(stopping.clone()));
    }

    async fn work(&self, mut stopping: Stopping) {
        let mut yard = Yard::default();
        let mut running: JoinSet<(Work, Result<Round, Failure>)> = JoinSet::new();
        let mut look_at = self.tools.clock.now().mono;
        loop {
            let now = self.tools.clock.now().mono;
            let config = self.tools.config.get();
            let remote = &config.broker.remote;
            if now >= look_at {
                look_at = now.plus(self.find(&mut yard).min(remote.task_interval));
            }
            let pause = |failures| pause(&remote.retry, failures, self.tools.random.next_u64());
            let most = |turn| match turn {
                _ if self.rests() => 0,
                Turn::Look => LOOKS_MAX,
                Turn::Copy => remote.copies_max as usize,
                Turn::Delete => remote.deletions_max as usize,
            };
            while let Some((key, turn, led, rules, mut work)) = yard.next(now, most) {
                let tools = Arc::clone(&self.tools);
                let round = running.spawn(async move {
                    let done = Box::pin(work.round(&tools, &led, &rules, turn)).await;
                    (work, done)
                });
                yard.begun(key, turn, round, now, pause);
            }
            self.tools.counts.set_copies(yard.count(Turn::Copy));
            // Where all places are taken, the next one comes when a round ends.
            let until = yard.due(now, most).map_or(look_at, |due| due.min(look_at));
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                Some(ended) = running.join_next_with_id() => {
                    let now = self.tools.clock.now().mono;
                    match ended {
                        Ok((id, (work, done))) => yard.ended(id, work, done, now, pause),
                        Err(error) if error.is_cancelled() => yard.lost(error.id(), now),
                        Err(error) => yard.lost(error.id(), now.plus(remote.retry.backoff_max)),
                    }
                }
                () = self.wake.notified() => look_at = now,
                () = self.topics.tiers_changed() => look_at = now,
                () = self.tools.clock.sleep_until(until) => {}
            }
        }
    }

    /// Finds the partitions that have something to do with the store. Returns how soon their upload bounds
    /// need the next look.
    fn find(&self, yard: &mut Yard) -> Duration {
        let (mut found, mut interval) = (HashSet::new(), Duration::MAX);
        let topics = self.topics.all();
        for topic in &topics {
            let rules = Rules::of(&topic.config);
            interval = interval.min(rules.look_interval().unwrap_or(Duration::MAX));
            for (_, partition) in topic.partitions() {
                if partition.is_leader() && (rules.is_tiered || has_leftovers(partition)) {
                    let key = key_of(topic, partition);
                    yard.put(key.clone(), Arc::clone(partition) as Arc<dyn Led>, rules);
                    found.insert(key);
                }
            }
        }
        // Who leads them now counts on.
        yard.retain(&found, |name| self.tools.counts.set_delete_lag(name, DeleteLag::default()));
        interval
    }
}

fn key_of(topic: &TopicEntry, partition: &Partition) -> Key {
    Key { topic: topic.id, name: partition.name().clone() }
}

/// Whether a partition without a second tier still has something there.
fn has_leftovers(partition: &Partition) -> bool {
    let mark = partition.remote();
    mark.is_some_and(|mark| Note::decode(&mark.note).is_ok_and(|note| note != Note::default()))
}

/// How long to wait after so many failures in a row.
fn pause(retry: &RetryConfig, failures: u32, random: u64) -> Duration {
    let doubled = retry.backoff.saturating_mul(1 << failures.saturating_sub(1).min(20));
    // From -1 to 1.
    let spread = (random >> 11) as f64 / (1u64 << 52) as f64 - 1.0;
    doubled.min(retry.backoff_max).mul_f64((1.0 + retry.jitter * spread).max(0.0))
}

/// A partition: one of the same name that was made anew is another one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Key {
    topic: Uuid,
    name: TopicPartition,
}

struct Entry {
    led: Arc<dyn Led>,
    rules: Rules,
    /// Away while a round runs.
    work: Option<Work>,
    /// For which turn it is in a queue.
    queued: Option<Turn>,
    failures: u32,
    not_before: MonoTime,
}

/// A round that runs.
struct Running {
    key: Key,
    turn: Turn,
    task: AbortHandle,
}

/// All partitions that this broker works for, and whose turn it is.
#[derive(Default)]
struct Yard {
    entries: HashMap<Key, Entry>,
    queues: HashMap<Turn, VecDeque<Key>>,
    running: HashMap<Id, Running>,
    outage: Outage,
}

type Given = (Key, Turn, Arc<dyn Led>, Rules, Work);

impl Yard {
    /// This partition may have something to do.
    fn put(&mut self, key: Key, led: Arc<dyn Led>, rules: Rules) {
        // A round from before may still run: it brings its own back.
        let running = self.running.values().find(|running| running.key == key);
        if let Some(running) = running.filter(|it| it.turn == Turn::Copy && rules.copy.is_none()) {
            // Nobody wants it any more, however long it takes.
            running.task.abort();
        }
        let work = running.is_none().then(Work::default);
        let entry = self.entries.entry(key.clone()).or_insert_with(|| Entry {
            led: Arc::clone(&led),
            rules,
            work,
            queued: None,
            failures: 0,
            not_before: MonoTime::default(),
        });
        (entry.led, entry.rules) = (led, rules);
        if entry.work.is_some() {
            self.queue(key, Turn::Look);
        }
    }

    /// Puts a partition at the end of a queue, unless it is in one.
    fn queue(&mut self, key: Key, turn: Turn) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        if entry.queued.is_none() {
            entry.queued = Some(turn);
            self.queues.entry(turn).or_default().push_back(key);
        }
    }

    /// Forgets partitions that are led elsewhere.
    fn retain(&mut self, found: &HashSet<Key>, on_gone: impl Fn(&TopicPartition)) {
        self.entries.retain(|key, _| {
            let stays = found.contains(key);
            if !stays {
                on_gone(&key.name);
            }
            stays
        });
    }

    /// Rounds of a kind that run.
    fn count(&self, turn: Turn) -> usize {
        self.running.values().filter(|running| running.turn == turn).count()
    }

    fn has_place(&self, turn: Turn, most: impl Fn(Turn) -> usize) -> bool {
        self.count(turn) < most(turn)
    }

    /// Whose turn it is, and for what.
    fn next(&mut self, now: MonoTime, most: impl Fn(Turn) -> usize) -> Option<Given> {
        let turns = [Turn::Look, Turn::Delete, Turn::Copy];
        let free = turns.into_iter().filter(|turn| self.has_place(*turn, &most));
        free.collect::<Vec<_>>().into_iter().find_map(|turn| self.next_of(turn, now))
    }

    fn next_of(&mut self, turn: Turn, now: MonoTime) -> Option<Given> {
        if turn != Turn::Look && now < self.outage.until() {
            return None;
        }
        let queue = self.queues.entry(turn).or_default();
        for _ in 0..queue.len() {
            let key = queue.pop_front()?;
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            // One that went away and came back is in a queue twice.
            if entry.queued != Some(turn) {
                continue;
            }
            if entry.not_before > now {
                queue.push_back(key);
                continue;
            }
            entry.queued = None;
            if let Some(work) = entry.work.take() {
                return Some((key, turn, Arc::clone(&entry.led), entry.rules, work));
            }
        }
        None
    }

    /// When somebody's turn comes who waits for a moment, and for nothing else.
    fn due(&self, now: MonoTime, most: impl Fn(Turn) -> usize) -> Option<MonoTime> {
        let queues = self.queues.iter().filter(|(turn, _)| self.has_place(**turn, &most));
        let dues = queues.flat_map(|(turn, queue)| {
            let rests = if *turn == Turn::Look { MonoTime::default() } else { self.outage.until() };
            let entries = queue.iter().filter_map(|key| self.entries.get(key));
            entries.map(move |entry| entry.not_before.max(rests))
        });
        dues.filter(|due| *due > now).min()
    }

    fn begun(
        &mut self,
        key: Key,
        turn: Turn,
        task: AbortHandle,
        now: MonoTime,
        pause: impl Fn(u32) -> Duration,
    ) {
        let id = task.id();
        if turn != Turn::Look {
            self.outage.begun(id, now, pause);
        }
        self.running.insert(id, Running { key, turn, task });
    }

    fn ended(
        &mut self,
        id: Id,
        work: Work,
        done: Result<Round, Failure>,
        now: MonoTime,
        pause: impl Fn(u32) -> Duration,
    ) {
        let Some(Running { key, turn, .. }) = self.running.remove(&id) else { return };
        self.note_store((id, turn), &key, &done, now, &pause);
        let Some(entry) = self.entries.get_mut(&key) else { return };
        entry.work = Some(work);
        if turn != Turn::Look && done.is_ok() {
            entry.failures = 0;
        }
        let next = match done {
            Ok(Round::Next(next)) => next,
            Ok(Round::Idle | Round::Over) => return,
            Err(error) => {
                entry.failures += 1;
                entry.not_before = now.plus(pause(entry.failures));
                let is_known = entry.failures > 1 && !error.is_of_source();
                if error.is_usual() || error.is_of_store() || is_known {
                    tracing::debug!(partition = %key.name, %error, "tried again later");
                } else {
                    tracing::warn!(partition = %key.name, %error, "the second tier stands still");
                }
                Turn::Look
            }
        };
        self.queue(key, next);
    }

    fn note_store(
        &mut self,
        (id, turn): (Id, Turn),
        key: &Key,
        done: &Result<Round, Failure>,
        now: MonoTime,
        pause: impl Fn(u32) -> Duration,
    ) {
        match done {
            Err(error) if error.is_of_store() => {
                if self.outage.failed(id, now, pause) {
                    tracing::warn!(
                        partition = %key.name, %error,
                        "the object store fails; records stay on the disks meanwhile"
                    );
                }
            }
            Ok(Round::Next(_)) if turn != Turn::Look => match self.outage.answered() {
                0 => {}
                failures => tracing::info!(failures, "the object store answers again"),
            },
            _ => self.outage.passed(id, now),
        }
    }

    /// A round panicked, or was not wanted any more; the runtime told of it.
    fn lost(&mut self, id: Id, not_before: MonoTime) {
        let Some(Running { key, .. }) = self.running.remove(&id) else { return };
        self.outage.passed(id, not_before);
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.work = Some(Work::default());
            entry.not_before = not_before;
            self.queue(key, Turn::Look);
        }
    }
}

#[cfg(test)]
mod tests;
