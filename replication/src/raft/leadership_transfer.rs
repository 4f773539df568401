//! Transfers the leadership of a group to another replica.
//!
//! Chooses the target and ensures that some follower takes over. The caller decides when to transfer.
//!
//! Invariant: once openraft starts a transfer, the leader accepts no batches until another replica leads, and
//! this cannot be undone. So the transfer starts only after the target has responded and caught up, and is
//! then retried. If all attempts fail, the leader resigns. Every wait grows with the delay of the voters,
//! because giving up early on slow brokers starts a second election.

use std::sync::Arc;
use std::time::Duration;

use openraft::alias::InstantOf;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use ottla_leaders::elections::{slack, timeout_slack};
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId};

use super::lease::RealResponses;
use super::role::ResignCause;
use super::{FollowerProgress, Group, GroupError, ReplicaId, TypeConfig};

/// The wait before the transfer request is resent. It may have been lost, or the target may not have flushed
/// its log yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const SYNC_WAIT_MAX: Duration = Duration::from_secs(1);
/// The number of attempts with one target before another is tried.
const TRIES_PER_TARGET: u32 = 4;
/// The total number of attempts.
const TRIES_MAX: u32 = 12;
/// A follower that was caught up this recently will catch up in a moment. Followers are checked every second.
const CAUGHT_UP_WINDOW: Duration = Duration::from_millis(1_500);
/// How long the claim outlasts a planned change of leader, so that no broker is without one meanwhile.
const HANDOVER_MAX: Duration = Duration::from_secs(5);

impl Group {
    pub(super) fn set_handover(&self, is_running: bool) {
        *self.handover.lock() = is_running.then(|| self.now().mono);
    }

    /// Whether this replica has just begun a planned change of leader. Its successor may be known already.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        let began = *self.handover.lock();
        let Some(age) = began.map(|began| self.now().mono.since(began)) else { return false };
        let is_running = age < HANDOVER_MAX || age < HANDOVER_MAX + self.transfer_slack();
        self.handover.lock().take_if(|at| !is_running && Some(*at) == began);
        is_running
    }

    /// How much longer than usual a change of leader may take, because the other voters are slow.
    #[must_use]
    pub fn transfer_slack(&self) -> Duration {
        let mut others = Vec::from_iter(self.membership().voter_ids().map(|voter| voter.node));
        others.retain(|node| *node != self.replica().node);
        timeout_slack((self.majority_delay)(&others))
    }

    /// The extra time for one election of `candidate`.
    fn election_slack(&self, candidate: ReplicaId) -> Duration {
        slack((self.majority_delay)(&[candidate.node]), 1)
    }

    /// The best voter to take over among the nodes that pass `is_eligible`: the most preferred one that keeps
    /// up, or else the furthest. There is none while commits need the witness.
    #[must_use]
    pub fn transfer_target(&self, is_eligible: impl Fn(NodeId) -> bool) -> Option<ReplicaId> {
        if self.depends_on_witness() {
            return None;
        }
        let mut followers = self.followers();
        followers.retain(|follower| follower.voter && is_eligible(follower.replica.node));
        choose_target(&followers, &self.preference.lock(), self.log.now().mono)
    }

    /// Transfers the leadership to another voter, and returns once this replica no longer leads. Batches are
    /// accepted until the voter reaches the current log end.
    ///
    /// # Errors
    /// This replica does not lead, the voter does not respond or lags too far, or no replica takes over
    /// in time. In the last case the transfer continues in the background.
    pub async fn transfer_leadership(self: &Arc<Self>, to: ReplicaId) -> Result<(), GroupError> {
        let (leadership, began) = (self.leadership(), self.log.now().mono);
        if leadership.leader != Some(self.replica()) {
            return Err(GroupError::NotLeader(self.id()));
        }
        if self.depends_on_witness() {
            return Err(self.rejected_error(&"only half of the replicas are in sync"));
        }
        let slack = self.election_slack(to);
        if tokio::time::timeout(self.lease + slack, self.wait_caught_up(to)).await != Ok(true) {
            let text = format!("{to} does not respond or lags too far to take over");
            return Err(GroupError::Rejected(self.id(), text));
        }
        let requested_at = self.log.now().mono;
        let group = Arc::clone(self);
        let moving = self
            .runtime
            .spawn(preemptible(async move { group.run_transfer(leadership.epoch, to).await }));
        match tokio::time::timeout((self.lease + slack) * 2, moving).await {
            Ok(Ok(result)) => {
                let (waited, took) =
                    (requested_at.since(began), self.log.now().mono.since(requested_at));
                tracing::debug!(group = %self.id(), %to, ?waited, ?took, "leadership transferred");
                result
            }
            Ok(Err(error)) => Err(self.stopped_error(&error)),
            Err(_) => Err(GroupError::Rejected(self.id(), format!("{to} did not take over"))),
        }
    }

    /// Waits until a follower has responded and reached the current log end. Returns false if it is no longer
    /// a voting follower.
    ///
    /// The heartbeat has a second purpose. openraft does not transfer to a replica that has flushed less than
    /// the leader holds, and a restarted replica counts its log as flushed only after a request from the
    /// leader.
    async fn wait_caught_up(&self, to: ReplicaId) -> bool {
        let real = self.proposer.lease.require_real_responses();
        let (end, requested_at) = (self.log.partition.log_end(), TypeConfig::now());
        self.heartbeat().await;
        let mut metrics = self.raft.metrics();
        loop {
            let acked = self.has_responded(to, requested_at, &real);
            let found = self.followers().into_iter().find(|follower| follower.replica == to);
            match found {
                Some(follower) if follower.voter && follower.matched >= end && acked => {
                    return true;
                }
                Some(follower) if follower.voter => {}
                _ => return false,
            }
            if metrics.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Whether a follower has responded to a request that was sent at `since` or later.
    pub(super) fn has_responded(
        &self,
        follower: ReplicaId,
        since: InstantOf<TypeConfig>,
        _: &RealResponses<'_>,
    ) -> bool {
        self.last_acked(follower).is_some_and(|at| at >= since)
    }

    /// The send time of the last request that a follower responded to, or that was answered for it.
    pub(super) fn last_acked(&self, follower: ReplicaId) -> Option<InstantOf<TypeConfig>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acked = metrics.heartbeat.as_ref()?.get(&follower)?.as_ref()?;
        Some(**acked)
    }

    /// Sends transfer requests until this replica no longer leads in `epoch`.
    async fn run_transfer(&self, epoch: LeaderEpoch, to: ReplicaId) -> Result<(), GroupError> {
        let mut successor = to;
        for tries in 1..=TRIES_MAX {
            self.set_handover(true);
            let triggered = self.raft.trigger().transfer_leader(successor).await;
            triggered.map_err(|error| self.stopped_error(&error))?;
            // This replica follows its successor only once it has synced its vote.
            let sync = self.disk.load.lock().latency.unwrap_or_default().min(SYNC_WAIT_MAX);
            let wait = RETRY_INTERVAL + sync.max(self.election_slack(successor) / 2);
            if tokio::time::timeout(wait, self.wait_not_leader(epoch)).await.is_ok() {
                return Ok(());
            }
            if tries % TRIES_PER_TARGET == 0 {
                let other = self.transfer_target(|node| node != successor.node);
                tracing::warn!(group = %self.id(), %successor, ?other, "the target of a leadership transfer does not take over");
                successor = other.unwrap_or(successor);
            }
        }
        let text = "no replica took over in a leadership transfer";
        self.resign(epoch, ResignCause::TransferFailed);
        Err(GroupError::Rejected(self.id(), text.to_owned()))
    }

    /// Completes when this replica does not lead in `epoch`. A pause does not count: the leader would resume
    /// with a transfer that it cannot undo.
    async fn wait_not_leader(&self, epoch: LeaderEpoch) {
        let mut metrics = self.raft.server_metrics();
        loop {
            if !self.log.holds_term() || self.leadership().epoch != epoch {
                return;
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

fn choose_target(
    followers: &[FollowerProgress],
    preference: &[NodeId],
    now: MonoTime,
) -> Option<ReplicaId> {
    let rank = |follower: &FollowerProgress| {
        preference.iter().position(|node| *node == follower.replica.node)
    };
    let keeps_up = |follower: &&FollowerProgress| {
        follower.caught_up.is_some_and(|at| now.since(at) <= CAUGHT_UP_WINDOW)
    };
    let preferred = followers.iter().filter(keeps_up).min_by_key(|follower| {
        let rank = rank(follower);
        (rank.is_none(), rank)
    });
    let furthest = || followers.iter().max_by_key(|follower| follower.matched);
    preferred.or_else(furthest).map(|follower| follower.replica)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{Offset, Uuid};

    use super::*;

    fn follower(node: i32, matched: i64, caught_up_ms: Option<u64>) -> FollowerProgress {
        FollowerProgress {
            matched_index: None,
            replica: ReplicaId { node: NodeId(node), directory: Uuid::from_u128(1) },
            voter: true,
            matched: Offset(matched),
            caught_up: caught_up_ms.map(|ms| MonoTime::from_start(Duration::from_millis(ms))),
        }
    }

    fn chosen(followers: &[FollowerProgress], preference: &[i32]) -> Option<i32> {
        let preference: Vec<NodeId> = preference.iter().copied().map(NodeId).collect();
        let now = MonoTime::from_start(Duration::from_secs(10));
        choose_target(followers, &preference, now).map(|replica| replica.node.get())
    }

    #[test]
    fn the_most_preferred_caught_up_follower_is_chosen() {
        let both = [follower(2, 90, Some(9_000)), follower(3, 100, Some(9_900))];
        assert_eq!(
            chosen(&both, &[1, 2, 3]),
            Some(2),
            "the preferred replica wins despite a small lag"
        );
        assert_eq!(chosen(&both, &[1, 3, 2]), Some(3));
        assert_eq!(chosen(&both, &[]), Some(2), "no order is known");
        let one_lags = [follower(2, 50, Some(5_000)), follower(3, 100, Some(9_900))];
        assert_eq!(chosen(&one_lags, &[1, 2, 3]), Some(3));
    }

    #[test]
    fn the_furthest_follower_is_chosen_if_none_is_caught_up() {
        let both = [follower(2, 60, None), follower(3, 50, Some(1_000))];
        assert_eq!(chosen(&both, &[1, 3, 2]), Some(2));
        assert_eq!(chosen(&[], &[1, 2, 3]), None);
    }
}
