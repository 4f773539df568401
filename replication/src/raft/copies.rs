//! How many replicas have what a leader appended.
//!
//! Owns: the count, and the wait for it, where `min.insync.replicas` asks for more than the majority that
//! commits. Never: what is committed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use ottla_protocol::model::{NodeId, Offset};

use super::{FollowerProgress, Group};
use crate::peer::GroupRpc as _;

/// After this, a leader that abdicated ends its term itself and may stand again. Its followers cannot elect
/// another if one of them is down and the other lacks entries.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(5);

impl Group {
    /// The voters that have everything below `at` on their disks, as far as this leader knows, itself
    /// included.
    #[must_use]
    pub fn copies(&self, at: Offset) -> usize {
        let followers = self.followers();
        // Two followers commit without the leader, whose own sync may hang.
        let metrics = self.raft.metrics();
        let own = metrics
            .borrow_watched()
            .replication
            .as_ref()
            .and_then(|all| *all.get(&self.replica())?);
        let synced = own.and_then(|id| self.log.with_map(|map| map.point(id.index)));
        let here = usize::from(synced.is_some_and(|point| point.end >= at));
        here + followers.iter().filter(|of| of.voter && of.matched >= at).count()
    }

    /// How many replicas commit: a majority of those that vote.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.membership().voter_ids().count() / 2 + 1
    }

    /// How many replicas vote beside this one.
    pub(crate) fn others(&self) -> usize {
        self.membership().voter_ids().filter(|voter| *voter != self.replica()).count()
    }

    /// The other voters are a majority.
    pub(crate) fn is_replaceable(&self) -> bool {
        self.others() >= self.majority()
    }

    /// Gives up leadership, if this replica has it. Does not wait for the disk.
    pub(crate) fn abdicate(&self) {
        let Some(epoch) = self.log.abdicate() else { return };
        let step_down = self.step_down(epoch);
        self.runtime.spawn(async move {
            tokio::time::sleep(SUCCESSOR_TIMEOUT).await;
            step_down.await;
        });
    }

    /// This replica leads, and the others can elect a leader and commit without it.
    pub(crate) fn is_dispensable(&self) -> bool {
        let now = self.now().mono;
        let keeps_up = |of: &&FollowerProgress| {
            of.voter && of.caught_up.is_some_and(|at| now.since(at) <= self.lag_max)
        };
        self.leadership().here
            && self.followers().iter().filter(keeps_up).count() >= self.majority()
    }

    /// Producers may wait for so many replicas from now on: none of those is spared.
    pub fn want_copies(&self, copies: usize) {
        self.copies_wanted.store(copies, Ordering::Relaxed);
    }

    /// Waits until `copies` replicas have everything below `at`, or until this one leads no more.
    pub async fn replicated(&self, at: Offset, copies: usize) {
        let mut metrics = self.raft().metrics();
        while self.leadership().leader == Some(self.replica()) && self.copies(at) < copies {
            if !matches!(self.unless_suspended(metrics.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// `node` is not heard any more: when its replicas had everything says nothing of now.
    pub(super) fn lost_touch(&self, node: NodeId) {
        if self.leadership().leader != Some(self.replica()) {
            return;
        }
        let now = self.now().mono;
        self.led_since(now);
        let mut progress = self.progress.lock();
        progress.caught_up.retain(|replica, _| replica.node != node);
        progress.isr.lose(node, now);
    }
}
