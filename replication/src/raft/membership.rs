//! Membership changes of a Raft group: adding and removing voters and learners.
//!
//! A change starts only if it can complete. The caller decides which replicas should be members.
//!
//! Invariant: no function here returns the witness as a member, so every returned id is a broker's replica.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::EmptyNode;
use openraft::type_config::TypeConfigExt;
use ottla_protocol::model::LeaderEpoch;
use ottla_quorum::QuorumRule;

use super::{Group, GroupError, Membership, ReplicaId, TypeConfig};

/// How removed voters are treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovedVoters {
    /// They keep receiving the log, as learners.
    KeepAsLearners,
    Remove,
}

fn replicas_of(voters: &BTreeSet<ReplicaId>) -> BTreeSet<ReplicaId> {
    voters.iter().copied().filter(|voter| !voter.is_witness()).collect()
}

fn without_witness(members: &Membership) -> Membership {
    if members.get_node(&ReplicaId::WITNESS).is_none() {
        return members.clone();
    }
    let replicas = members.nodes().map(|(id, _)| *id).filter(|id| !id.is_witness());
    Membership::new_with_defaults(
        members.get_joint_config().iter().map(replicas_of).collect(),
        replicas,
    )
}

impl Group {
    /// The newest membership that this replica knows.
    #[must_use]
    pub fn membership(&self) -> Membership {
        self.with_membership(without_witness)
    }

    /// Reads Raft's own membership, which may include the witness, without a copy.
    pub(super) fn with_membership<T>(&self, read: impl FnOnce(&Membership) -> T) -> T {
        read(self.raft.metrics().borrow_watched().membership_config.membership())
    }

    /// The voters of the last locally committed membership; during a change, the old voters. A new voter can
    /// lead only after the change completes, so it must not count as in sync before.
    pub(super) fn established_voters(&self) -> BTreeSet<ReplicaId> {
        let applied = self.log.applied.lock();
        let configs = applied.membership.membership().get_joint_config();
        configs.first().map(replicas_of).unwrap_or_default()
    }

    /// The committed voters. No other replica can become a voter without a change that starts after this
    /// call.
    ///
    /// # Errors
    /// No majority confirms this replica as the leader, or a change is in progress.
    pub async fn confirm_voters(&self) -> Result<BTreeSet<ReplicaId>, GroupError> {
        let leadership = self.leadership();
        self.renew_lease().await?;
        let newest = self.log.membership_at(self.log.with_map(|map| map.next_index()));
        let is_committed = self.log.applied.lock().membership.log_id() == newest.log_id();
        if !leadership.leads_here || self.leadership() != leadership {
            return Err(GroupError::NotLeader(self.id()));
        }
        match newest.membership().get_joint_config().as_slice() {
            [voters] if is_committed => Ok(replicas_of(voters)),
            _ => Err(self.rejected_error(&"a membership change is in progress")),
        }
    }

    /// Whether the group is in joint consensus. Until the change completes, commits and elections also need a
    /// majority of the old voters.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.with_membership(|members| members.get_joint_config().len() > 1)
    }

    /// Completes a change whose joint membership is committed, after the leader that started it failed or
    /// stopped waiting. Removed voters become learners or leave.
    ///
    /// # Errors
    /// As [`Self::change_voters`].
    pub async fn finish_joint_change(&self, removed: RemovedVoters) -> Result<(), GroupError> {
        self.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), None, removed).await
    }

    /// Adds a replica that gets the log and has no vote.
    ///
    /// # Errors
    /// Not the leader, or another change is under way.
    pub async fn add_learner(&self, replica: ReplicaId) -> Result<(), GroupError> {
        self.check_may_change_members().await?;
        if self.membership().get_node(&replica).is_some() {
            return Ok(());
        }
        let added = self.raft.add_learner(replica, EmptyNode {}, false).await;
        added.map(|_| ()).map_err(|error| self.rejected_error(&error))
    }

    /// Makes exactly these replicas the voters, through a joint membership, and removes all others. Returns
    /// once that is committed.
    ///
    /// # Errors
    /// Not the leader, another change is in progress, or the new voters could not form a quorum.
    pub async fn change_voters(&self, voters: BTreeSet<ReplicaId>) -> Result<(), GroupError> {
        self.change_voters_in(self.leadership().epoch, voters).await
    }

    /// As [`Self::change_voters`], for a decision that holds only while this replica leads in `epoch`. The
    /// voters may include [`ReplicaId::WITNESS`].
    ///
    /// # Errors
    /// As [`Self::change_voters`].
    pub async fn change_voters_in(
        &self,
        epoch: LeaderEpoch,
        voters: BTreeSet<ReplicaId>,
    ) -> Result<(), GroupError> {
        self.check_may_change_members().await?;
        self.check_new_voters(&voters).await?;
        if self.leadership().epoch != epoch {
            return Err(GroupError::NotLeader(self.id()));
        }
        // The witness has nothing to copy, so it is never a learner.
        let witness = voters.get(&ReplicaId::WITNESS).map(|witness| (*witness, EmptyNode {}));
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::AddNodes(BTreeMap::from_iter(witness)),
            ChangeMembers::ReplaceAllVoters(voters),
        ]);
        let changed = self.raft.change_membership(change, false).await;
        self.witness.interrupt();
        changed.map(|_| ()).map_err(|error| self.rejected_error(&error))
    }

    /// Promotes learners to voters. Returns once that is committed.
    ///
    /// # Errors
    /// As [`Self::change_voters`].
    pub async fn add_voters(&self, voters: BTreeSet<ReplicaId>) -> Result<(), GroupError> {
        let after = self.voters().union(&voters).copied().collect();
        self.change_membership(
            ChangeMembers::AddVoterIds(voters),
            Some(after),
            RemovedVoters::KeepAsLearners,
        )
        .await
    }

    /// Removes voters, which become learners or leave. Returns once that is committed. A leader among them
    /// then steps down.
    ///
    /// # Errors
    /// As [`Self::change_voters`].
    pub async fn remove_voters(
        &self,
        voters: BTreeSet<ReplicaId>,
        removed: RemovedVoters,
    ) -> Result<(), GroupError> {
        let after = self.voters().difference(&voters).copied().collect();
        self.change_membership(ChangeMembers::RemoveVoters(voters), Some(after), removed).await
    }

    /// Ends replication to learners.
    ///
    /// # Errors
    /// As [`Self::change_voters`].
    pub async fn remove_learners(&self, learners: BTreeSet<ReplicaId>) -> Result<(), GroupError> {
        self.change_membership(ChangeMembers::RemoveNodes(learners), None, RemovedVoters::Remove)
            .await
    }

    /// `after` is the resulting voter set, if this starts a change of voters.
    async fn change_membership(
        &self,
        change: ChangeMembers<ReplicaId, EmptyNode>,
        after: Option<BTreeSet<ReplicaId>>,
        removed: RemovedVoters,
    ) -> Result<(), GroupError> {
        self.check_may_change_members().await?;
        if let Some(after) = after {
            self.check_new_voters(&after).await?;
        }
        let changed =
            self.raft.change_membership(change, removed == RemovedVoters::KeepAsLearners).await;
        changed.map(|_| ()).map_err(|error| self.rejected_error(&error))
    }

    /// Checks that these replicas can work as the voters: a quorum of them, and every new one, responds now
    /// and is caught up. A change that starts without them can be neither completed nor rolled back.
    async fn check_new_voters(&self, after: &BTreeSet<ReplicaId>) -> Result<(), GroupError> {
        let before = self.voters();
        let has_witness = after.contains(&ReplicaId::WITNESS);
        let after = replicas_of(after);
        let rule = QuorumRule::majority_of(after.len());
        let rule = rule.with_witness(has_witness && self.could_use_witness(rule));
        let real = self.proposer.lease.require_real_responses();
        let (end, requested_at) = (self.log.partition.log_end(), TypeConfig::now());
        self.heartbeat().await;
        let mut metrics = self.raft.metrics();
        let mut absent = BTreeSet::new();
        let responses = async {
            loop {
                let followers = self.followers();
                let has_all = |id: &ReplicaId| {
                    let is_local = *id == self.replica();
                    let follower = followers
                        .iter()
                        .find(|follower| follower.replica == *id && follower.matched >= end);
                    is_local || follower.is_some() && self.has_responded(*id, requested_at, &real)
                };
                absent = after.iter().filter(|id| !has_all(id)).copied().collect();
                let has_quorum = rule.is_met_by(after.len() - absent.len());
                if (has_quorum && absent.is_subset(&before)) || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        match tokio::time::timeout(self.lease * 2, responses).await {
            Ok(()) => Ok(()),
            Err(_) => Err(GroupError::VotersUnavailable(self.id(), absent)),
        }
    }

    fn voters(&self) -> BTreeSet<ReplicaId> {
        self.membership().voter_ids().collect()
    }

    /// A leader that a change has removed keeps leading for a moment. Another change at that time would fail
    /// an assertion in openraft, so it is left to the successor.
    async fn check_may_change_members(&self) -> Result<(), GroupError> {
        self.renew_lease().await?;
        let belongs = self.membership().get_node(&self.replica()).is_some();
        if belongs { Ok(()) } else { Err(GroupError::NotLeader(self.id())) }
    }
}
