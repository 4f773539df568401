//! The broker's periodic work.
//!
//! Owns: when retention, compaction, checkpoints and expiry run, at what rate, and that they end with
//! the broker. Never: what they do to a log. Disk work runs on the blocking pool, a step at a time.

mod compaction;
pub mod late_transactions;
mod later;

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::topics::Topics;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::Stopping;
use ottla_replication::movable::movable;
use ottla_replication::replicas::{Replicas, StallMonitor};
use tokio::task::JoinSet;

pub use later::later;

/// How often removed files are looked at.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(15);
/// How often `flush.ms` is looked at (Kafka's `log.flush.scheduler.interval.ms` is never by default).
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// How often it is looked whether log directories are there.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How often transactions are named that are open for too long.
const LATE_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// What a start had to check is noted soon, after the flushes that belong to it: a broker that is killed
/// again and again would otherwise have more to check each time.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// What is kept in order, and what that takes.
#[derive(Debug)]
pub struct Upkeep {
    pub replicas: Arc<Replicas>,
    pub topics: Arc<Topics>,
    pub config: Arc<LiveConfig>,
    pub host: Host,
    pub clock: Clock,
    pub random: Arc<RandomSource>,
    pub stopping: Stopping,
}

/// A step of maintenance: blocking work.
type Step = fn(&Upkeep);

/// Starts all periodic work; it ends with the broker.
pub fn spawn(tasks: &mut JoinSet<()>, upkeep: Upkeep) {
    let upkeep = Arc::new(upkeep);
    if !upkeep.replicas.is_volatile() {
        tasks.spawn(movable(monitor_disks(Arc::clone(&upkeep))));
    }
    let config = upkeep.config.get();
    let log = &config.broker.log;
    upkeep.replicas.set_min_free(log.min_free_bytes);
    let interval = log.recovery_checkpoint_interval;
    let every = Schedule { first: interval.min(RECOVERED_AFTER), interval, may_overlap: true };
    tasks.spawn(periodic(Arc::clone(&upkeep), every, recovery_points));
    let steps: Vec<(Duration, Step)> = vec![
        (log.start_offset_checkpoint_interval, log_starts),
        (log.producer_id_expiration_check_interval, producers),
        (REMOVAL_INTERVAL, removals),
        (FLUSH_INTERVAL, flushes),
        (PROBE_INTERVAL, directories),
        (LATE_INTERVAL, late_transactions::report),
    ];
    if log.cleaner.enabled {
        let backoff = log.cleaner.backoff;
        let every = Schedule { first: backoff, interval: backoff, may_overlap: false };
        tasks.spawn(periodic(Arc::clone(&upkeep), every, compaction::run));
    }
    for (interval, step) in steps {
        let every = Schedule { first: interval, interval, may_overlap: true };
        tasks.spawn(periodic(Arc::clone(&upkeep), every, step));
    }
    let first = log.initial_task_delay.min(log.retention_check_interval);
    let every = Schedule { first, interval: log.retention_check_interval, may_overlap: true };
    tasks.spawn(periodic(upkeep, every, retention));
}

/// When a step runs.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    /// After the start.
    first: Duration,
    /// After each run.
    interval: Duration,
    /// The next run may begin, for the other disks, while one waits for a hanging disk.
    may_overlap: bool,
}

/// Goes by the runtime's time: a test that moves the broker's clock makes no disk slow.
async fn monitor_disks(upkeep: Arc<Upkeep>) {
    let mut monitor = StallMonitor::new(Arc::clone(&upkeep.replicas));
    let mut stopping = upkeep.stopping.clone();
    while tokio::time::timeout(monitor.sample(), stopping.stopped()).await.is_err() {}
}

/// Completes once more than `known` log directories hang.
async fn new_hang(replicas: &Replicas, known: usize) {
    while replicas.hanging_directories() <= known {
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

async fn periodic(upkeep: Arc<Upkeep>, schedule: Schedule, step: Step) {
    let mut stopping = upkeep.stopping.clone();
    let mut pause = schedule.first;
    let mut blocked = JoinSet::new();
    while stopping.pause(&upkeep.clock, pause).await.is_continue() {
        pause = schedule.interval;
        let worker = Arc::clone(&upkeep);
        let (host, hanging) = (upkeep.host.clone(), upkeep.replicas.hanging_directories());
        let mut run = Box::pin(async move {
            if host.on_disk(move || step(&worker)).await.is_err() {
                tracing::error!("a step of maintenance panicked; it runs again at its next turn");
            }
        });
        tokio::select! {
            biased;
            () = &mut run => {}
            () = new_hang(&upkeep.replicas, hanging), if schedule.may_overlap => {
                blocked.spawn(run);
            }
        }
        while blocked.try_join_next().is_some() {}
    }
    // Logs are closed only after every run has ended.
    while blocked.join_next().await.is_some() {}
}

fn retention(upkeep: &Upkeep) {
    upkeep.replicas.make_room_to_delete();
    upkeep.replicas.apply_retention(upkeep.clock.now());
}

fn recovery_points(upkeep: &Upkeep) {
    upkeep.replicas.checkpoint_recovery_points();
}

fn log_starts(upkeep: &Upkeep) {
    upkeep.replicas.checkpoint_log_starts();
}

fn producers(upkeep: &Upkeep) {
    upkeep.replicas.expire_producers(upkeep.clock.now());
}

fn removals(upkeep: &Upkeep) {
    upkeep.replicas.remove_deleted(upkeep.clock.now());
}

fn directories(upkeep: &Upkeep) {
    upkeep.replicas.probe_directories();
    free_space(upkeep);
}

fn free_space(upkeep: &Upkeep) {
    upkeep.replicas.set_min_free(upkeep.config.get().broker.log.min_free_bytes);
    if upkeep.replicas.has_full_disk() {
        // Producers wait for the space of what was deleted.
        removals(upkeep);
    }
    upkeep.replicas.refresh_space();
}

fn flushes(upkeep: &Upkeep) {
    upkeep.replicas.flush_due(upkeep.clock.now());
}
