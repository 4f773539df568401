//! Schedules the broker's periodic log maintenance: retention, compaction, scrubbing, checkpoints and expiry.
//!
//! This crate sets the timing and rate of the tasks and stops them at shutdown. The log operations themselves
//! are elsewhere. Disk work runs on the blocking pool, one step at a time.

mod compaction;
mod fast_forward;
pub mod late_transactions;
mod scrubber;
mod wal;

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_platform::clock::Clock;
use ottla_platform::failures::{RoundFailures, Subject, Supervisor, Task, TaskReporter};
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{Offset, PartitionId, Uuid};
use ottla_replication::movable::movable;
use ottla_replication::replicas::{Replicas, StallMonitor};
use tokio::task::JoinSet;

pub use fast_forward::fast_forward;

/// How often the files of deleted logs and segments are checked for removal, unless the broker's delay for
/// that is shorter.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(15);
/// How often `flush.ms` is checked (Kafka's `log.flush.scheduler.interval.ms` defaults to never).
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// How soon a requested compaction that had to wait is attempted again.
const REQUEST_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How soon a step that failed runs again, so that health shows its current state.
const FAILED_STEP_INTERVAL: Duration = Duration::from_secs(15);

/// How often the log directories are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Short, because the first probe writes a new directory's reserve file, which a full disk needs.
const FIRST_PROBE_DELAY: Duration = Duration::from_millis(100);

/// How often transactions that are open for too long are logged.
const LATE_TRANSACTION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The first recovery point checkpoint comes soon after startup and its flushes. Otherwise a broker that is
/// killed repeatedly would have more to recover each time.
const FIRST_CHECKPOINT_DELAY: Duration = Duration::from_secs(5);

/// Tells how far Iceberg tables have read their topics.
pub trait TableOffsets: std::fmt::Debug + Send + Sync {
    /// The offset at which log compaction has to wait.
    fn compaction_limit(&self, topic: Uuid, partition: PartitionId) -> Option<Offset>;
}

/// The logs to maintain, and the handles that the tasks need.
#[derive(Debug)]
pub struct Maintenance {
    pub replicas: Arc<Replicas>,
    pub metadata: Arc<MetadataService>,
    pub topics: Arc<Topics>,
    pub tables: Box<dyn TableOffsets>,
    pub config: Arc<LiveConfig>,
    pub host: Host,
    pub clock: Clock,
    pub random: Arc<RandomSource>,
    pub stopping: StopSignal,
}

/// A step of maintenance: blocking work, which returns everything that failed.
type Step = fn(&Maintenance) -> RoundFailures;

/// Starts all periodic work; it ends with the broker.
pub fn spawn(tasks: &mut Supervisor<'_>, context: Maintenance) {
    let context = Arc::new(context);
    if !context.replicas.is_volatile() {
        tasks.spawn_self_reporting("disk_monitor", movable(monitor_disks(Arc::clone(&context))));
    }
    tasks.spawn(Task::Scrub, |failures| movable(scrubber::run(Arc::clone(&context), failures)));
    let config = context.config.get();
    let log = &config.broker.log;
    context.replicas.set_min_free(log.min_free_bytes);
    let interval = log.recovery_checkpoint_interval;
    let schedule = Schedule::new(interval.min(FIRST_CHECKPOINT_DELAY), interval);
    spawn_step(tasks, &context, Task::RecoveryCheckpoint, schedule, checkpoint_recovery_points);
    let schedule = Schedule::new(FIRST_PROBE_DELAY, PROBE_INTERVAL);
    spawn_step(tasks, &context, Task::DiskProbe, schedule, probe_directories);
    spawn_step(tasks, &context, Task::ReplicaCheck, schedule, compaction::contradicted_replicas);
    if !context.replicas.is_volatile() {
        let checkpoints = Schedule { follows_wal: true, ..schedule };
        spawn_step(tasks, &context, Task::WalCheckpoint, checkpoints, wal::maintain);
        spawn_step(tasks, &context, Task::WalFallback, schedule, wal::report_fallbacks);
    }
    let removal_interval = log.delete_delay.clamp(FLUSH_INTERVAL, REMOVAL_INTERVAL);
    let steps: Vec<(Task, Duration, Step)> = vec![
        (Task::LogStartCheckpoint, log.start_offset_checkpoint_interval, checkpoint_log_starts),
        (Task::ProducerExpiry, log.producer_id_expiration_check_interval, expire_producers),
        (Task::FileRemoval, removal_interval, remove_deleted),
        (Task::Flush, FLUSH_INTERVAL, flush_due),
        (Task::TransactionCheck, LATE_TRANSACTION_INTERVAL, check_transactions),
    ];
    if log.cleaner.enabled {
        tasks.spawn(Task::Compaction, |failures| {
            compact_periodically(Arc::clone(&context), failures)
        });
    }
    for (task, interval, step) in steps {
        let schedule = Schedule::new(interval, interval);
        spawn_step(tasks, &context, task, schedule, step);
    }
    let first = log.initial_task_delay.min(log.retention_check_interval);
    let schedule = Schedule::new(first, log.retention_check_interval);
    spawn_step(tasks, &context, Task::Retention, schedule, apply_retention);
}

fn spawn_step(
    tasks: &mut Supervisor<'_>,
    context: &Arc<Maintenance>,
    task: Task,
    schedule: Schedule,
    step: Step,
) {
    tasks.spawn(task, |failures| periodic(Arc::clone(context), schedule, step, failures));
}

/// When a step runs.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    /// The delay after startup.
    first: Duration,
    /// The delay after each run.
    interval: Duration,
    /// It also runs as soon as a write-ahead log is filling.
    follows_wal: bool,
}

impl Schedule {
    const fn new(first: Duration, interval: Duration) -> Self {
        Self { first, interval, follows_wal: false }
    }
}

/// Monitors disks for stalls. It uses the runtime's clock, so a test that advances the broker's clock makes
/// no disk look slow.
async fn monitor_disks(context: Arc<Maintenance>) {
    let mut monitor = StallMonitor::new(Arc::clone(&context.replicas));
    let mut stopping = context.stopping.clone();
    while tokio::time::timeout(monitor.sample(), stopping.stopped()).await.is_err() {}
}

/// Completes once more than `known` log directories hang.
async fn await_new_hang(replicas: &Replicas, known: usize) {
    while replicas.hanging_directories() <= known {
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

/// Starts the idle cleaner threads after each backoff. `log.cleaner.backoff.ms` is dynamic, so it is read
/// while waiting.
async fn compact_periodically(context: Arc<Maintenance>, failures: TaskReporter) {
    let (mut stopping, mut last) = (context.stopping.clone(), context.clock.now().mono);
    let left = |last| {
        context
            .config
            .get()
            .broker
            .log
            .cleaner
            .backoff
            .saturating_sub(context.clock.now().mono.since(last))
    };
    let requests = context.replicas.compaction_requests();
    let is_requested = || requests.is_waiting(context.clock.now().mono);
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            flow = stopping.pause(&context.clock, left(last).min(REMOVAL_INTERVAL)) => {
                if flow.is_break() { break }
            }
            () = requests.added() => {}
            () = tokio::time::sleep(REQUEST_RETRY_INTERVAL), if is_requested() => {}
        }
        let is_due = left(last).is_zero();
        if is_due || is_requested() {
            while running.try_join_next().is_some() {}
            for _ in running.len()..compaction::threads(&context) {
                running.spawn(compact(Arc::clone(&context), is_due, failures.clone()));
            }
            running.join_next().await;
        }
        if is_due {
            last = context.clock.now().mono;
        }
    }
    // Logs are closed only after every run has ended.
    while running.join_next().await.is_some() {}
}

async fn compact(context: Arc<Maintenance>, is_due: bool, failures: TaskReporter) {
    let host = context.host.clone();
    let run = move || {
        compaction::run(&context, is_due);
        compaction::failures(&context)
    };
    failures.record_round(host.run_blocking(run).await.unwrap_or_else(|_| {
        tracing::error!("the log cleaner panicked; it runs again after its backoff");
        panicked()
    }));
}

fn panicked() -> RoundFailures {
    vec![(Subject::Broker, "it has panicked".to_owned())]
}

/// The next run may begin, for the other disks, while one waits for a hanging disk.
async fn periodic(
    context: Arc<Maintenance>,
    schedule: Schedule,
    step: Step,
    failures: TaskReporter,
) {
    let mut stopping = context.stopping.clone();
    let mut pause = schedule.first;
    let mut blocked = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            flow = stopping.pause(&context.clock, pause) => if flow.is_break() { break },
            () = context.replicas.wal_filling(), if schedule.follows_wal => {}
        }
        let (worker, reporter) = (Arc::clone(&context), failures.clone());
        let (host, hanging) = (context.host.clone(), context.replicas.hanging_directories());
        let mut run = Box::pin(async move {
            let failed = host.run_blocking(move || step(&worker)).await;
            reporter.record_round(failed.unwrap_or_else(|_| {
                tracing::error!("a maintenance task panicked; it runs again at its next interval");
                panicked()
            }));
        });
        tokio::select! {
            biased;
            () = &mut run => {}
            () = await_new_hang(&context.replicas, hanging) => {
                blocked.spawn(run);
            }
        }
        while blocked.try_join_next().is_some() {}
        pause = schedule.interval;
        if failures.has_failures() {
            pause = pause.min(FAILED_STEP_INTERVAL);
        }
    }
    // Logs are closed only after every run has ended.
    while blocked.join_next().await.is_some() {}
}

fn apply_retention(context: &Maintenance) -> RoundFailures {
    context.replicas.ensure_space_to_delete();
    context.replicas.apply_retention(context.clock.now())
}

fn checkpoint_recovery_points(context: &Maintenance) -> RoundFailures {
    context.replicas.checkpoint_recovery_points()
}

fn checkpoint_log_starts(context: &Maintenance) -> RoundFailures {
    context.replicas.checkpoint_log_starts()
}

fn check_transactions(context: &Maintenance) -> RoundFailures {
    late_transactions::report(context);
    Vec::new()
}

fn expire_producers(context: &Maintenance) -> RoundFailures {
    context.replicas.expire_producers(context.clock.now());
    Vec::new()
}

fn remove_deleted(context: &Maintenance) -> RoundFailures {
    let mut failed = context.replicas.remove_deleted_segments(context.clock.now());
    failed.extend(remove_deleted_partitions(context));
    failed
}

fn remove_deleted_partitions(context: &Maintenance) -> RoundFailures {
    let default_delay = context.config.get().broker.log.delete_delay;
    context.replicas.remove_deleted_partitions(context.clock.now(), default_delay)
}

/// A directory that fails the probe goes offline, which health reports.
fn probe_directories(context: &Maintenance) -> RoundFailures {
    context.replicas.probe_directories();
    refresh_free_space(context);
    Vec::new()
}

fn refresh_free_space(context: &Maintenance) {
    context.replicas.set_min_free(context.config.get().broker.log.min_free_bytes);
    if context.replicas.has_full_disk() {
        // Producers are waiting for the space that deleted files still occupy.
        remove_deleted(context);
    } else if context.replicas.is_short_of_space() {
        remove_deleted_partitions(context);
    }
    context.replicas.refresh_space();
}

fn flush_due(context: &Maintenance) -> RoundFailures {
    context.replicas.flush_due(context.clock.now())
}
