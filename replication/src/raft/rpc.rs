//! A group as the links between brokers see it.
//!
//! Owns: handing requests to the instance in the order of their first polls, the in-sync replicas.
//! Never: elections or retries (the driver's).

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt as _;
use ottla_leaders::isr::Follower;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Now, Offset, Uuid};
use ottla_storage::activity::DiskActivity;

use super::installing::Sink;
use super::{Batch, Committed, Group, LogId, Payload, ReplicaId, TypeConfig, Vote, check_batch};
use crate::peer::{
    GroupAnswer, GroupFault, GroupLeadership, GroupRpc, IncomingSnapshot, SnapshotSink,
};

/// How long a member of the ISR has to answer a new leader. Its broker may be alive without the replica.
const FIRST_ANSWER_MAX: Duration = Duration::from_millis(1_500);

fn fault(error: impl std::fmt::Display) -> GroupFault {
    GroupFault(error.to_string())
}

impl Group {
    /// Says in which order replicas should lead: the nodes of them, the preferred one first.
    pub fn set_preference(&self, nodes: Vec<NodeId>) {
        *self.preference.lock() = nodes;
    }

    /// The clocks that the group goes by.
    #[must_use]
    pub fn now(&self) -> Now {
        self.log.now()
    }
}

impl GroupRpc for Group {
    fn replica(&self) -> ReplicaId {
        Self::replica(self)
    }

    fn leadership(&self) -> GroupLeadership {
        let of = Self::leadership(self);
        GroupLeadership { epoch: of.epoch, leader: of.leader, here: of.here }
    }

    fn preference(&self) -> Vec<NodeId> {
        self.preference.lock().clone()
    }

    fn isr(&self, still: Duration, before: &[NodeId]) -> Vec<NodeId> {
        let now = self.now().mono;
        let still = MonoTime::from_start(now.since_start().saturating_sub(still));
        let since = self.led_since(now);
        let followers = self.look(still);
        let voters = self.established_voters();
        let high_watermark = self.partition().high_watermark();
        let in_sync = |voter: &&ReplicaId| {
            if **voter == Self::replica(self) {
                return true;
            }
            let progress = followers.iter().find(|of| of.replica == **voter);
            let ago = self.answered(**voter).map(|at| TypeConfig::now() - at);
            let follower = Follower {
                node: voter.node,
                was_in_sync: before.contains(&voter.node)
                    && (ago.is_some() || now.since(since) < FIRST_ANSWER_MAX),
                matched: progress.map_or(Offset::ZERO, |of| of.matched),
                caught_up: progress.and_then(|of| of.caught_up).unwrap_or(since),
                answered: ago
                    .map(|ago| MonoTime::from_start(now.since_start().saturating_sub(ago))),
            };
            self.progress.lock().isr.judge(follower, high_watermark, self.lag_max, now)
        };
        let mut nodes: Vec<NodeId> = voters.iter().filter(in_sync).map(|it| it.node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The future's first poll hands the entries to the instance. A batch that came damaged is
    /// refused, with all that came beside it.
    fn append_entries(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> GroupAnswer<AppendEntriesResponse<TypeConfig>> {
        let (raft, log) = (self.raft.clone(), Arc::clone(&self.log));
        Box::pin(async move {
            log.admit_entries(&request.entries).map_err(fault)?;
            for entry in &request.entries {
                if let Payload::Batch(Batch::Received(bytes)) = &entry.payload {
                    check_batch(bytes, entry.term.term).map_err(fault)?;
                }
            }
            let came = log.now().mono;
            let answer = raft.append_entries(request).await.map_err(fault)?;
            if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                log.note_heard(came);
            }
            Ok(answer)
        })
    }

    fn vote(&self, request: VoteRequest<TypeConfig>) -> GroupAnswer<VoteResponse<TypeConfig>> {
        if let Some(refusal) = self.no_vote(&request) {
            return Box::pin(std::future::ready(Ok(refusal)));
        }
        let raft = self.raft.clone();
        Box::pin(async move { raft.vote(request).await.map_err(fault) })
    }

    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> GroupAnswer<VoteResponse<TypeConfig>> {
        if let Some(refusal) = self.no_vote(&request) {
            return Box::pin(std::future::ready(Ok(refusal)));
        }
        let raft = self.raft.clone();
        Box::pin(async move { raft.pre_vote(request).await.map_err(fault) })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> GroupAnswer<TransferLeaderResponse<TypeConfig>> {
        if !self.may_lead() {
            let fault = fault("this replica has to get back what it lost before it may lead");
            return Box::pin(std::future::ready(Err(fault)));
        }
        let raft = self.raft.clone();
        Box::pin(async move { raft.handle_transfer_leader(request).await.map_err(fault) })
    }

    fn batches(&self, base: Offset, end: Offset) -> io::Result<Vec<Bytes>> {
        self.partition().batches(base, end)
    }

    fn last_index(&self) -> Option<u64> {
        self.log.with_map(|map| map.last().map(|point| point.index))
    }

    fn is_new(&self) -> bool {
        Self::leadership(self).epoch <= LeaderEpoch(1) || self.partition().log_end() == Offset::ZERO
    }

    fn disk(&self) -> Option<&Arc<DiskActivity>> {
        Some(&self.disk)
    }

    fn is_suspended(&self) -> bool {
        self.partition().is_suspended()
    }

    fn copies_wanted(&self) -> usize {
        self.majority().max(self.copies_wanted.load(Ordering::Relaxed))
    }

    fn snapshot_sink(&self, snapshot: IncomingSnapshot) -> io::Result<Box<dyn SnapshotSink>> {
        Ok(Box::new(Sink::begin(self.raft.clone(), Arc::clone(&self.log), snapshot)?))
    }

    fn elect(&self) -> futures_util::future::BoxFuture<'static, ()> {
        if !self.may_stand() {
            return Box::pin(std::future::ready(()));
        }
        let (raft, id) = (self.raft.clone(), self.id());
        Box::pin(async move {
            if let Err(error) = raft.trigger().elect(true).await {
                tracing::debug!(group = %id, %error, "no election");
            }
        })
    }

    /// openraft has no call for this. Voting for nobody in the next term has that effect, and is always safe:
    /// the others can still elect a leader in that term, whom this replica then follows.
    fn step_down(&self, epoch: LeaderEpoch) -> futures_util::future::BoxFuture<'static, ()> {
        let term = u64::try_from(epoch.get()).unwrap_or(0) + 1;
        let nobody = ReplicaId { node: NodeId(-1), directory: Uuid::nil() };
        let request = VoteRequest {
            vote: Vote::new(term, nobody),
            last_log_id: Some(LogId::new(Committed::new(term), u64::MAX)),
            // The lease is this replica's own.
            leadership_transfer: true,
        };
        let (raft, id) = (self.raft.clone(), self.id());
        Box::pin(async move {
            if let Err(error) = raft.vote(request).await {
                tracing::debug!(group = %id, %error, "the replica stopped before it stepped down");
            }
        })
    }

    fn probe_followers(&self) -> futures_util::future::BoxFuture<'static, ()> {
        let (raft, id) = (self.raft.clone(), self.id());
        Box::pin(async move {
            if let Err(error) = raft.trigger().heartbeat().await {
                tracing::debug!(group = %id, %error, "no heartbeat");
            }
        })
    }

    fn lease_left(&self) -> Duration {
        let since = self.log.heard().map(|heard| self.log.now().mono.since(heard));
        since.map_or(Duration::ZERO, |since| self.lease.saturating_sub(since)).max(self.bound())
    }

    fn voters(&self) -> Vec<NodeId> {
        self.membership().voter_ids().map(|replica| replica.node).collect()
    }

    fn voter_sets(&self) -> Vec<Vec<NodeId>> {
        let nodes = |voters: &BTreeSet<ReplicaId>| voters.iter().map(|voter| voter.node).collect();
        self.membership().get_joint_config().iter().map(nodes).collect()
    }

    fn established_voters(&self) -> Vec<NodeId> {
        Self::established_voters(self).into_iter().map(|replica| replica.node).collect()
    }

    fn peer_down(&self, node: NodeId) {
        self.lost_touch(node);
    }

    fn peer_up(&self, node: NodeId) -> futures_util::future::BoxFuture<'static, ()> {
        if Self::leadership(self).leader != Some(self.replica()) {
            return Box::pin(std::future::ready(()));
        }
        let (raft, id) = (self.raft.clone(), self.id());
        let members = self.membership();
        let replicas: Vec<ReplicaId> =
            members.nodes().map(|(id, _)| *id).filter(|of| of.node == node).collect();
        let leads = Self::leadership(self).here;
        Box::pin(async move {
            if let Err(error) = raft.trigger().reset_backoff(replicas).await {
                tracing::debug!(group = %id, %error, "no retry");
            }
            // A follower that has come back has everything, maybe, and does not know what of it is
            // committed, nor who leads: a quiet leader tells it.
            if leads && let Err(error) = raft.trigger().heartbeat().await {
                tracing::debug!(group = %id, %error, "no heartbeat");
            }
        })
    }
}

/// Tells the driver of every change of a group's leadership.
pub fn tell_driver(group: &Group, groups: &Arc<crate::peer::Groups>) {
    let groups = Arc::clone(groups);
    let log = Arc::downgrade(&group.log);
    group.on_leadership(Arc::new(move |id, _| match log.upgrade().and_then(|log| log.failure()) {
        Some(reason) => groups.stopped(&id, &reason),
        None => groups.led_anew(id),
    }));
}
