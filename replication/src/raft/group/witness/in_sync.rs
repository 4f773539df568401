//! Decides from a leader's ISR whether it needs the witness, and when a follower may return to that ISR.
//!
//! Invariant: a leader answers for the witness only while its announced ISR is at most half of a voter set.
//! So an operator who sees a full ISR can stop any one broker.

use std::collections::BTreeMap;

use openraft::async_runtime::WatchReceiver as _;
use ottla_leaders::stall::{FollowerPace, StallTimer};
use ottla_protocol::model::NodeId;
use ottla_quorum::QuorumRule;
use ottla_quorum::witness::EntryId;

use crate::peer::{GroupRpc as _, IsrReview};
use crate::raft::group::FIRST_RESPONSE_TIMEOUT;
use crate::raft::{Group, ReplicaId};

/// How long the leader has waited for each follower.
pub(in crate::raft) type Stalls = BTreeMap<ReplicaId, StallTimer>;

impl Group {
    /// See [`GroupRpc::review_isr`](crate::peer::GroupRpc::review_isr).
    pub(in crate::raft) fn review_isr(
        &self,
        isr: &mut Vec<NodeId>,
        review: &IsrReview<'_>,
    ) -> bool {
        let is_usable = self.has_usable_witness();
        if !is_usable && self.progress.lock().held_back.is_empty() && !self.depends_on_witness() {
            return false;
        }
        let matched = self.matched_entries();
        let paces = if is_usable { self.follower_paces(&matched) } else { BTreeMap::new() };
        let is_stalled = |replica: &ReplicaId| paces.get(replica) >= Some(&FollowerPace::Stalling);
        isr.retain(|node| {
            !paces.keys().any(|replica| replica.node == *node && is_stalled(replica))
        });

        let now = self.now().mono;
        // After a restart of all replicas no ISR is known, and each follower first has to respond.
        let is_new_term = is_usable
            && now.since(self.led_since(now)) < FIRST_RESPONSE_TIMEOUT
            && !self.depends_on_witness();
        let established = self.established_voters();
        let counts = |replica: &ReplicaId| {
            let is_known = established.contains(replica);
            let is_expected = !(review.is_suspected)(replica.node) && !is_stalled(replica);
            (is_known && isr.contains(&replica.node)) || (is_expected && (is_new_term || !is_known))
        };
        // With a hanging disk a grant commits nothing, and only excludes the successor.
        let may_open = !self.disk.hangs() || self.depends_on_witness();
        let is_wanted = is_usable && may_open && self.needs_witness(&counts);
        let has_late =
            paces.iter().any(|(replica, pace)| *pace == FollowerPace::Late && counts(replica));
        let awaits_first_response = is_new_term && isr.len() < established.len();

        let wanted = self.held_term().filter(|_| is_wanted);
        let mut state = self.witness.state.lock();
        let is_change = std::mem::replace(&mut state.wanted, wanted) != wanted;
        let is_held_back = |node: &mut NodeId| {
            let replica = established.iter().find(|replica| replica.node == *node);
            !is_wanted
                && *node != self.replica().node
                && !review.announced.contains(node)
                && !state.grant.admits(replica.and_then(|replica| *matched.get(replica)?))
        };
        let held_back = Vec::from_iter(isr.extract_if(.., is_held_back));
        drop(state);
        if is_change {
            self.wake_grant_task();
        }
        self.progress.lock().held_back = held_back;
        has_late || awaits_first_response
    }

    /// A grant is of no use to fewer than half, but an open one saves a command when a replica returns.
    fn needs_witness(&self, counts: &dyn Fn(&ReplicaId) -> bool) -> bool {
        let is_open = self.witness.is_answering();
        let sets = self.with_membership(|members| members.get_joint_config().clone());
        sets.into_iter().any(|mut voters| {
            voters.remove(&ReplicaId::WITNESS) && {
                let rule = QuorumRule::majority_of(voters.len());
                let count = voters.iter().filter(|voter| counts(voter)).count();
                rule.is_half(count) || (is_open && !rule.is_met_by(count))
            }
        })
    }

    /// The last durable entry of each replica, including this leader.
    fn matched_entries(&self) -> BTreeMap<ReplicaId, Option<EntryId>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replicas = metrics.replication.iter().flatten().filter(|(id, _)| !id.is_witness());
        replicas
            .map(|(id, last)| (*id, last.map(|last| (last.leader_id.term, last.index))))
            .collect()
    }

    /// Whether each other voter advances. One that has just stalled must respond again to enter the ISR.
    fn follower_paces(
        &self,
        matched: &BTreeMap<ReplicaId, Option<EntryId>>,
    ) -> BTreeMap<ReplicaId, FollowerPace> {
        let own = matched.get(&self.replica()).copied().flatten();
        let unanswered_since = self.proposer.lease.unanswered_since();
        let now = self.now().mono;
        self.led_since(now);
        let mut paces = BTreeMap::new();
        for (replica, last) in matched.iter().filter(|(replica, _)| **replica != self.replica()) {
            if !self.is_voter(*replica) {
                continue;
            }
            let is_awaited = *last < own || self.last_acked(*replica) < unanswered_since;
            let mut progress = self.progress.lock();
            let timer = progress.stalls.entry(*replica).or_default();
            let pace =
                timer.check(last.map(|(_, index)| index), is_awaited, self.disk.is_overdue(), now);
            if pace == FollowerPace::Stalling {
                progress.isr.on_peer_lost(replica.node, now);
            }
            paces.insert(*replica, pace);
        }
        paces
    }
}
