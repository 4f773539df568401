//! Counts a group's voters and the replicas that have an offset.
//!
//! Producers wait for that count when `min.insync.replicas` exceeds the majority. This module does not decide
//! commits.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver;
use ottla_protocol::model::{NodeId, Offset};
use ottla_quorum::QuorumRule;

use super::role::Role;
use super::{Group, ReplicaId};
use crate::peer::VoterSet;

impl Group {
    /// The number of voters, including this leader, that are known to have all records below `at` on disk.
    #[must_use]
    pub fn replicas_at(&self, at: Offset) -> usize {
        let followers = self.followers();
        // Two followers commit without the leader, whose own sync may hang.
        let metrics = self.raft.metrics();
        let local_id = metrics
            .borrow_watched()
            .replication
            .as_ref()
            .and_then(|all| *all.get(&self.replica())?);
        let synced = local_id.and_then(|id| self.log.with_map(|map| map.point(id.index)));
        let local = usize::from(synced.is_some_and(|point| point.end >= at));
        local + followers.iter().filter(|follower| follower.voter && follower.matched >= at).count()
    }

    /// The rule for all replicas that vote, without the witness.
    pub(super) fn majority_rule(&self) -> QuorumRule {
        self.with_membership(|members| {
            QuorumRule::majority_of(members.voter_ids().filter(|voter| !voter.is_witness()).count())
        })
    }

    /// The number of replicas that a commit needs without the witness.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.majority_rule().required()
    }

    /// The number of replicas that vote. During a change these are the old ones, because no new one is in the
    /// ISR yet.
    #[must_use]
    pub fn voter_count(&self) -> usize {
        self.with_membership(|members| {
            let first = members.get_joint_config().first().into_iter().flatten();
            first.filter(|voter| !voter.is_witness()).count()
        })
    }

    /// See [`GroupRpc::voter_sets`](crate::peer::GroupRpc::voter_sets).
    pub(super) fn voter_sets(&self) -> Vec<VoterSet> {
        let counts_witness = self.usable_witness().is_some_and(|witness| {
            let role = self.log.state.lock().role.role().clone();
            match role {
                Role::Leader | Role::Paused => self.witness.is_answering(),
                Role::Elected => true,
                _ => witness.supports(self.last_entry_id()),
            }
        });
        let voter_set = |voters: &BTreeSet<ReplicaId>| {
            let replicas = voters.iter().filter(|voter| !voter.is_witness());
            let nodes = Vec::from_iter(replicas.map(|voter| voter.node));
            let rule = QuorumRule::majority_of(nodes.len())
                .with_witness(counts_witness && nodes.len() < voters.len());
            VoterSet { nodes, rule }
        };
        self.with_membership(|members| members.get_joint_config().iter().map(voter_set).collect())
    }

    /// The number of voters other than this replica.
    pub(crate) fn other_voter_count(&self) -> usize {
        self.membership().voter_ids().filter(|voter| *voter != self.replica()).count()
    }

    /// The other voters are a majority.
    pub(crate) fn is_replaceable(&self) -> bool {
        self.majority_rule().is_met_by(self.other_voter_count())
    }

    /// Sets how many replicas producers may wait for. None of those is treated as a spare follower.
    pub fn set_required_replicas(&self, replicas: usize) {
        self.required_replicas.store(replicas, Ordering::Relaxed);
    }

    /// Waits until `replicas` replicas have all records below `at`, or this replica no longer leads.
    pub async fn wait_replicated(&self, at: Offset, replicas: usize) {
        let mut metrics = self.raft().metrics();
        while self.leadership().leader == Some(self.replica()) && self.replicas_at(at) < replicas {
            if !matches!(self.unless_suspended(metrics.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// Whether a follower has responded to this leader, has its whole log, and has stayed in contact.
    pub(super) fn is_caught_up(&self, follower: ReplicaId) -> bool {
        let has_all = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&follower)?);
            matched.is_some_and(|id| Some(id.index) == metrics.last_log_index)
        };
        has_all
            && self.last_acked(follower).is_some()
            && !self.progress.lock().isr.is_lost(follower.node)
    }

    /// Discards the caught-up times of the replicas on `node`, with which contact was lost.
    pub(super) fn on_peer_lost(&self, node: NodeId) {
        if !self.log.holds_term() {
            return;
        }
        let now = self.now().mono;
        self.led_since(now);
        let mut progress = self.progress.lock();
        progress.caught_up.retain(|replica, _| replica.node != node);
        progress.isr.on_peer_lost(node, now);
    }
}
