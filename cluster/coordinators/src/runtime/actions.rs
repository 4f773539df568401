//! Queues a shard's actions until the records that caused them are committed, then dispatches them in order.
//!
//! It does not execute actions or keep them across a failover: the newly loaded shard reissues them.

use std::fmt;
use std::sync::Arc;

use ottla_coordinator::shard::LoadId;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::LeaderEpoch;
use ottla_replication::partition::Partition;
use tokio::sync::mpsc;

use super::reply_handle::WritePosition;

/// An action that the broker must execute for a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ShardAction<O> {
    /// Identifies the shard to [`super::Runtime::notify`].
    pub(crate) load: LoadId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) action: O,
}

/// Receives actions. Must not block.
pub(crate) type ActionSink<O> = Arc<dyn Fn(ShardAction<O>) + Send + Sync>;

/// The queued actions of one shard.
pub(super) struct ActionQueue<O> {
    shard: (LoadId, LeaderEpoch),
    partition: Arc<Partition>,
    sink: ActionSink<O>,
    /// Created with the first action.
    queue: Option<mpsc::UnboundedSender<(WritePosition, Vec<O>)>>,
}

impl<O> fmt::Debug for ActionQueue<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActionQueue").field("shard", &self.shard).finish_non_exhaustive()
    }
}

impl<O: Send + 'static> ActionQueue<O> {
    pub(super) fn new(
        shard: (LoadId, LeaderEpoch),
        partition: &Arc<Partition>,
        sink: &ActionSink<O>,
    ) -> Self {
        let (partition, sink) = (Arc::clone(partition), Arc::clone(sink));
        Self { shard, partition, sink, queue: None }
    }

    /// Queues actions for dispatch once `written` is committed.
    pub(super) fn add(&mut self, written: WritePosition, actions: Vec<O>) {
        if actions.is_empty() {
            return;
        }
        let queue = self.queue.get_or_insert_with(|| {
            let (queue, waiting) = mpsc::unbounded_channel();
            let (partition, sink) = (Arc::clone(&self.partition), Arc::clone(&self.sink));
            tokio::spawn(preemptible(dispatch(waiting, partition, self.shard, sink)));
            queue
        });
        // The dispatch task has exited if an earlier write failed.
        let _lost = queue.send((written, actions));
    }
}

/// Runs until the shard is dropped or a step fails to commit. The actions of later steps are then dropped
/// too.
async fn dispatch<O>(
    mut waiting: mpsc::UnboundedReceiver<(WritePosition, Vec<O>)>,
    log: Arc<Partition>,
    (load, epoch): (LoadId, LeaderEpoch),
    sink: ActionSink<O>,
) {
    while let Some((written, actions)) = waiting.recv().await {
        if written.committed(&log).await.is_err() {
            return;
        }
        for action in actions {
            sink(ShardAction { load, epoch, action });
        }
    }
}
