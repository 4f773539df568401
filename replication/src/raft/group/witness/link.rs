//! Connects a broker's groups to their witnesses in the metadata: what is known of each, and the commands
//! that wait to be sent.
//!
//! The broker keeps the views current, and sends the commands to the controller in batches.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_quorum::witness::{WitnessCommand, WitnessReply, WitnessState};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, oneshot};

use crate::raft::GroupId;

/// A group's witness according to the local metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WitnessView {
    /// The formation of the group that the state belongs to.
    pub formation: u32,
    pub state: WitnessState,
    /// Whether the cluster uses witnesses. An open grant is closed in any case.
    pub is_enabled: bool,
    /// The topic's `min.insync.replicas`.
    pub min_insync: usize,
}

/// A command for the witness of one formation of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WitnessRequest {
    pub group: GroupId,
    pub formation: u32,
    pub command: WitnessCommand,
}

/// A request that waits for its reply. Dropping it reports that no controller responded.
#[derive(Debug)]
pub struct PendingCommand {
    pub request: WitnessRequest,
    reply: oneshot::Sender<WitnessReply>,
}

impl PendingCommand {
    pub fn complete(self, reply: WitnessReply) {
        let _group_has_stopped = self.reply.send(reply);
    }
}

/// Shared by all groups of a broker.
#[derive(Debug, Default)]
pub struct WitnessLink {
    views: RwLock<BTreeMap<GroupId, WitnessView>>,
    queue: Mutex<VecDeque<PendingCommand>>,
    queued: Notify,
    allows_elections: AtomicBool,
}

impl WitnessLink {
    /// Until this is called, no replica with a witness votes or campaigns. An old copy of a holder would
    /// otherwise elect the stale replica.
    pub fn allow_elections(&self) {
        self.allows_elections.store(true, Ordering::Release);
    }

    pub(super) fn allows_elections(&self) -> bool {
        self.allows_elections.load(Ordering::Acquire)
    }

    pub(super) fn view(&self, group: GroupId) -> Option<WitnessView> {
        self.views.read().get(&group).copied()
    }

    /// Replaces all views, and returns the groups that have a new or different one.
    pub fn set_views(&self, views: BTreeMap<GroupId, WitnessView>) -> Vec<GroupId> {
        let mut known = self.views.write();
        let changed = views.iter().filter(|(id, view)| known.get(id) != Some(view));
        let changed = changed.map(|(id, _)| *id).collect();
        *known = views;
        changed
    }

    /// Sets or removes the view of one group, and returns whether it has a new or different one.
    pub fn set_view(&self, group: GroupId, view: Option<WitnessView>) -> bool {
        let mut known = self.views.write();
        let Some(view) = view else {
            known.remove(&group);
            return false;
        };
        known.insert(group, view) != Some(view)
    }

    /// Queues a command at once. The result is `None` if no controller responds.
    pub fn submit(
        &self,
        request: WitnessRequest,
    ) -> impl Future<Output = Option<WitnessReply>> + use<> {
        let (reply, response) = oneshot::channel();
        self.queue.lock().push_back(PendingCommand { request, reply });
        self.queued.notify_one();
        async { response.await.ok() }
    }

    /// Waits for commands, and takes the oldest `count_max`.
    pub async fn next_batch(&self, count_max: usize) -> Vec<PendingCommand> {
        loop {
            let batch = {
                let mut queue = self.queue.lock();
                let count = queue.len().min(count_max);
                Vec::from_iter(queue.drain(..count))
            };
            if !batch.is_empty() {
                return batch;
            }
            self.queued.notified().await;
        }
    }
}
