//! The handle on which a request handler awaits a shard's reply.
//!
//! It waits for the reply, and then, with a timeout, for the commit of the records that the reply depends on.
//! The first wait has no timeout: the shard eventually replies to every request, and the handle is dropped if
//! the client disconnects.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::shard::CoordinatorError;
use ottla_platform::clock::Clock;
use ottla_platform::log_limiter::LogLimiter;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_replication::partition::{Isolation, Partition};
use ottla_replication::raft::Group;
use ottla_replication::wait::{Waiting, Watch};
use tokio::sync::oneshot;

use super::commit_tracker::CommitTracker;

/// A reply, and the position that must be committed before it is sent.
#[derive(Debug)]
pub(super) struct HeldReply<R> {
    pub(super) reply: R,
    pub(super) written: WritePosition,
}

/// A log position that covers all records that a shard had read or written at some moment.
#[derive(Clone, Debug)]
pub(super) enum WritePosition {
    /// The high watermark must reach this offset; in a replicated log, while this broker leads in this epoch.
    Watermark(Offset, Option<LeaderEpoch>),
    /// All batches up to this one must be committed. Used for replicated logs.
    Batch { tracker: Arc<CommitTracker>, number: u64 },
}

impl WritePosition {
    pub(super) fn is_committed(&self, partition: &Partition) -> bool {
        match self {
            Self::Watermark(offset, epoch) => {
                // The order matters: if the epoch is still current afterwards, the commit was in that epoch.
                partition.high_watermark() >= *offset && still_leads(partition, *epoch)
            }
            Self::Batch { tracker, number } => tracker.is_committed(*number),
        }
    }

    /// # Errors
    /// As far as this broker knows, the position will never be committed.
    pub(super) async fn committed(
        self,
        partition: &Arc<Partition>,
    ) -> Result<(), CoordinatorError> {
        match self {
            Self::Watermark(offset, epoch) => wait_until_committed(partition, offset, epoch).await,
            Self::Batch { tracker, number } => tracker.committed(number).await,
        }
    }
}

fn still_leads(partition: &Partition, epoch: Option<LeaderEpoch>) -> bool {
    epoch.is_none_or(|epoch| partition.leads_in_epoch(epoch))
}

/// How long a reply waits for its commit: `offsets.commit.timeout.ms` and the like.
#[derive(Clone, Debug)]
pub(crate) struct CommitTimeout {
    pub(super) clock: Clock,
    timeout: Duration,
    expirations: Arc<LogLimiter<()>>,
}

impl CommitTimeout {
    pub(crate) fn new(clock: Clock, timeout: Duration) -> Self {
        Self { clock, timeout, expirations: Arc::default() }
    }
}

pub(super) type ReplyResult<R> = Result<HeldReply<R>, CoordinatorError>;

/// The reply to a request passed to [`super::Runtime::submit`], ready or pending.
#[derive(Debug)]
pub enum ReplyHandle<R> {
    Ready(R),
    Pending(PendingReply<R>),
}

#[derive(Debug)]
pub struct PendingReply<R> {
    pub(super) partition: Arc<Partition>,
    pub(super) source: ReplySource<R>,
    pub(super) commit_timeout: CommitTimeout,
    /// The Raft group that must confirm the leadership, if another leader could have changed the returned
    /// state.
    pub(super) confirm: Option<Arc<Group>>,
}

#[derive(Debug)]
pub(super) enum ReplySource<R> {
    /// The shard has replied, but the records are not committed yet.
    Uncommitted(HeldReply<R>),
    /// The shard will reply in a later step.
    Deferred(oneshot::Receiver<ReplyResult<R>>),
}

impl<R> ReplyHandle<R> {
    /// Waits until the reply may be sent.
    ///
    /// # Errors
    /// The log failed before the reply's records were committed, or the commit timed out.
    pub async fn wait<E: From<CoordinatorError>>(self) -> Result<R, E> {
        match self {
            Self::Ready(reply) => Ok(reply),
            Self::Pending(pending) => Ok(pending.wait().await?),
        }
    }
}

impl<R> PendingReply<R> {
    async fn wait(self) -> Result<R, CoordinatorError> {
        let HeldReply { reply, written } = match self.source {
            ReplySource::Uncommitted(held) => held,
            // The sender is dropped without a reply only if the driver itself is dropped.
            ReplySource::Deferred(deferred) => {
                deferred.await.unwrap_or(Err(CoordinatorError::NotCoordinator))?
            }
        };
        let confirmed = async {
            written.committed(&self.partition).await?;
            match &self.confirm {
                Some(group) => {
                    group.confirm_leadership().await.map_err(|_| CoordinatorError::NotCoordinator)
                }
                None => Ok(()),
            }
        };
        let CommitTimeout { clock, timeout, expirations } = self.commit_timeout;
        let expired = clock.sleep_until(clock.now().mono.plus(timeout));
        tokio::select! {
            biased;
            result = confirmed => result.map(|()| reply),
            // As in Kafka: the records may still be committed, and the client retries.
            () = expired => {
                if let Some(suppressed) = expirations.record((), clock.now().mono) {
                    tracing::warn!(partition = %self.partition.name(), ?timeout, suppressed,
                        "a coordinator's commit timed out, so its client gets \
                         COORDINATOR_NOT_AVAILABLE; check this partition's disks and followers");
                }
                Err(CoordinatorError::NotAvailable)
            }
        }
    }
}

async fn wait_until_committed(
    partition: &Arc<Partition>,
    committed_at: Offset,
    epoch: Option<LeaderEpoch>,
) -> Result<(), CoordinatorError> {
    let is_committed = || partition.high_watermark() >= committed_at;
    loop {
        if is_committed() && still_leads(partition, epoch) {
            return Ok(());
        }
        if partition.is_offline() {
            return Err(CoordinatorError::NotCoordinator);
        }
        let watch = Watch::for_bytes(1);
        let seen = Offset(committed_at.get() - 1);
        let guard = partition.watch(&watch, Isolation::ReadUncommitted, seen);
        if guard.is_none() && !is_committed() {
            // Nothing to wait for, and not committed: the partition has stopped serving.
            return Err(CoordinatorError::NotCoordinator);
        }
        // Checked after registering the watch, which fires if the leadership ends later.
        if !still_leads(partition, epoch) {
            return Err(CoordinatorError::NotCoordinator);
        }
        Waiting(watch).await;
    }
}
