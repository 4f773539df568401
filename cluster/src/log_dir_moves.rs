//! Moves replicas between log directories (AlterReplicaLogDirs).
//!
//! Runs the steps in order, applies the throttle and notifies the controller. The copying itself is
//! elsewhere. An interrupted move resumes at the next start.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, Task, TaskFailures};
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::memory::Purpose;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{MonoTime, TopicPartition};
use ottla_replication::raft::GroupId;
use ottla_replication::raft::journal::{MoveStage, Record};
use ottla_replication::raft::reidentify::begin_departure;
use ottla_replication::replicas::{MoveStep, Replicas};

use crate::replica_directories::{ReplicaDirectories, replica_location};
use crate::{Cluster, groups};

/// Kafka's dynamic config: the bytes per second for all moves of a broker together.
const THROTTLE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The delay before the final step of a move is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const RATE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The bytes copied per step when unthrottled, and the minimum.
const STEP_BYTES: (u32, u32) = (4 << 20, 64 << 10);

const NOT_RUNNING: &str = "the replica is not running";

/// Executes the moves requested by AlterReplicaLogDirs.
#[derive(Debug)]
pub struct LogDirMoves {
    pub replicas: Arc<Replicas>,
    pub failures: TaskFailures,
    pub host: Host,
    pub clock: Clock,
    pub config: Arc<LiveConfig>,
    pub metadata: Arc<MetadataService>,
    /// `None` on a standalone node.
    pub cluster: Option<Arc<Cluster>>,
    /// Reports moved replicas to the controller.
    pub directories: Arc<ReplicaDirectories>,
}

impl LogDirMoves {
    /// Moves replicas, one after the other, until the broker stops.
    pub async fn run(self, mut stopping: StopSignal) {
        let failures = self.failures.of(Task::DirectoryMove);
        loop {
            let failed = self.replicas.failed_moves().into_iter();
            self.failures.of(Task::FailedMove).record_round(
                failed.map(|(name, cause)| (Subject::partition(&name), cause)).collect(),
            );
            let next = self.replicas.next_move();
            failures
                .retain(|subject| Some(subject) == next.as_ref().map(Subject::partition).as_ref());
            let Some(name) = next else {
                tokio::select! {
                    biased;
                    () = stopping.stopped() => return,
                    () = self.replicas.move_requested() => continue,
                }
            };
            let (replicas, now) = (Arc::clone(&self.replicas), self.clock.now());
            let (moving, began) = (name.clone(), now.mono);
            // At most one second's worth, so that the copy is steady.
            let max_bytes =
                self.rate().map_or(STEP_BYTES.0, |rate| u32::try_from(rate).unwrap_or(u32::MAX));
            // A move does not wait, because backups keep their memory while the object store hangs.
            let pool = self.replicas.memory().pool(Purpose::Recovery);
            let part = u32::try_from(pool.capacity() / 4).unwrap_or(u32::MAX);
            let max_bytes = max_bytes.min(part).clamp(STEP_BYTES.1, STEP_BYTES.0);
            let memory = pool.charge(max_bytes as usize);
            let step = self
                .host
                .run_blocking(move || replicas.advance_move(&moving, max_bytes, now))
                .await;
            drop(memory);
            let step = match step {
                Ok(MoveStep::Ready) => {
                    let finished = self.finish_replicated(&name).await;
                    failures.record(&Subject::partition(&name), &finished);
                    Ok(finished.unwrap_or(MoveStep::Ready))
                }
                step => step,
            };
            let pause = match step {
                Ok(MoveStep::Copied(bytes)) => {
                    self.throttle(bytes, began, &mut stopping).await;
                    Duration::ZERO
                }
                Ok(MoveStep::Ready) => RETRY_INTERVAL,
                Ok(MoveStep::Moved { topic_id, directory }) => {
                    let identity = self.replicas.identity_of(&name);
                    let location = replica_location(topic_id, name.partition, directory, identity);
                    let moved = vec![location];
                    if self.directories.report(moved, &mut stopping).await.is_none() {
                        return;
                    }
                    Duration::ZERO
                }
                Ok(MoveStep::Ended) => Duration::ZERO,
                Err(error) => {
                    tracing::error!(partition = %name, %error, "moving a replica panicked");
                    let subject = Subject::Other(Task::DirectoryMove.name().to_owned());
                    return self.failures.of(Task::Background).fail(&subject, &"it has panicked");
                }
            };
            if stopping.pause_until(&self.clock, began.plus(pause)).await.is_break() {
                return;
            }
        }
    }

    /// Waits until a step of `bytes` is within the rate, which the operator may change meanwhile.
    async fn throttle(&self, bytes: u64, began: MonoTime, stopping: &mut StopSignal) {
        while let Some(rate) = self.rate() {
            let left = throttle_time(bytes, rate).saturating_sub(self.clock.mono().since(began));
            if left.is_zero()
                || stopping.pause(&self.clock, left.min(RATE_CHECK_INTERVAL)).await.is_break()
            {
                return;
            }
        }
    }

    /// Finishes the move of a Raft group's replica. Transfers leadership away, stops the instance for the
    /// last copy and two renames, and restarts it as the same replica in the new directory. An error is
    /// the reason to retry.
    async fn finish_replicated(&self, name: &TopicPartition) -> Result<MoveStep, String> {
        let (Some(cluster), Some(partition)) = (&self.cluster, self.replicas.partition(name))
        else {
            return Err(NOT_RUNNING.to_owned());
        };
        let id = GroupId { topic: partition.topic_id(), partition: name.partition };
        let journal = self.replicas.journal_of(name).ok_or(NOT_RUNNING)?;
        let journal = journal.map_err(|error| error.to_string())?;
        groups::transfer_leadership(cluster, &self.metadata, &id).await;
        let work = async {
            if let Err(error) = begin_departure(id, &partition, &journal).await {
                tracing::warn!(partition = %name, %error, "cannot finish moving a replica yet: a write failed");
                return Err(format!("the replica's log directory cannot be written: {error}"));
            }
            let (replicas, moving, now) =
                (Arc::clone(&self.replicas), name.clone(), self.clock.now());
            let step =
                self.host.run_blocking(move || replicas.finish_group_move(&moving, now)).await;
            let step = step.unwrap_or_else(|error| {
                tracing::error!(partition = %name, %error, "moving a replica panicked");
                MoveStep::Ended
            });
            let departure = match step {
                MoveStep::Moved { .. } => MoveStage::Done,
                _ if partition.is_offline() => return Ok(step),
                _ => MoveStage::Cancelled,
            };
            if let Err(error) = journal.commit(&[Record::Moved(id, departure)]).await {
                tracing::debug!(partition = %name, %error, "cannot record the end of a replica move in the journal");
            }
            Ok(step)
        };
        cluster.groups.with_paused(&id, work).await.ok_or(NOT_RUNNING)?
    }

    /// The throttle in bytes per second; `None` means unlimited.
    fn rate(&self) -> Option<u64> {
        let configuration = self.config.get();
        let layers = &configuration.layers;
        let rate =
            layers.dynamic_broker.get(THROTTLE).or_else(|| layers.dynamic_default.get(THROTTLE));
        rate?.trim().parse().ok()
    }
}

fn throttle_time(bytes: u64, rate: u64) -> Duration {
    let micros = u128::from(bytes) * 1_000_000 / u128::from(rate.max(1));
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}
