//! Implements `GroupRpc` for a group, for the peer links and the election driver.
//!
//! Passes requests to the Raft instance in the order of their first polls, and computes the ISR. The driver
//! schedules elections and retries.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt as _;
use ottla_leaders::catch_up::{Lagging, LogEnd};
use ottla_leaders::copying::RunningTransfer;
use ottla_leaders::isr::Follower;
use ottla_leaders::leader_step::{Role, Step};
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Now, Offset};
use ottla_storage::activity::DiskActivity;
use ottla_storage::disk_queue::Work;
use ottla_storage::{SnapshotOffer, Verification};

use super::group::{FIRST_RESPONSE_TIMEOUT, FollowerProgress, has_voter};
use super::role::{self, ResignCause};
use super::snapshot_install::SnapshotReceiver;
use super::{Batch, Group, Payload, ReplicaId, TypeConfig, Vote, check_batch};
use crate::executor::workers;
use crate::model::AppendResponse;
use crate::model::METADATA_TOPIC_ID;
use crate::partition::BusyDisk;
use crate::peer::{
    GroupFault, GroupFuture, GroupLeadership, GroupRpc, IncomingSnapshot, IsrReview, SnapshotSink,
    VoterSet, WitnessUse,
};

fn fault(error: impl std::fmt::Display) -> GroupFault {
    GroupFault(error.to_string())
}

impl Group {
    /// Sets the leader preference order of the replicas' nodes, most preferred first.
    pub fn set_preference(&self, nodes: Vec<NodeId>) {
        *self.preference.lock() = nodes;
    }

    /// Tells the disk's queue how fast the followers that lack records copy them.
    fn report_catch_up(&self, behind: &[&FollowerProgress], isr: &[NodeId], led_since: MonoTime) {
        let lagging = behind.iter().filter_map(|entry| {
            let node = entry.replica.node;
            let in_sync_at = isr.contains(&node).then(|| entry.caught_up.unwrap_or(led_since));
            Some(Lagging { node, matched: entry.matched_index?, in_sync_at })
        });
        // The next check covers the time in which the log is locked.
        let Some(appended_bytes) = self.partition().appended_bytes() else { return };
        let end = LogEnd { index: GroupRpc::last_index(self).unwrap_or(0), appended_bytes };
        let now = self.now().mono;
        let changes = self.progress.lock().catch_up.check(lagging, end, now);
        for change in changes {
            let follower = behind.iter().find(|entry| entry.replica.node == change.node);
            let offsets = follower.map_or(0, |one| self.partition().log_end().since(one.matched));
            let lag = self.partition().bytes_per_offset().unwrap_or(0.0) * offsets as f64;
            let copied = change.copied_bytes(lag as u64);
            self.log.journal.disk_queue().report_catch_up(
                change.node,
                copied,
                change.appended_bytes,
            );
        }
    }

    /// The current time of the group's clock.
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
        let local = Self::leadership(self);
        GroupLeadership { epoch: local.epoch, leader: local.leader, leads_here: local.leads_here }
    }

    fn preference(&self) -> Vec<NodeId> {
        self.preference.lock().clone()
    }

    fn isr(&self, idle: Duration, before: &[NodeId]) -> Vec<NodeId> {
        let now = self.now().mono;
        let idle = MonoTime::from_start(now.since_start().saturating_sub(idle));
        let since = self.led_since(now);
        let followers = self.check_followers(idle);
        let voters = self.established_voters();
        let high_watermark = self.partition().high_watermark();
        let held_back = self.progress.lock().held_back.clone();
        let follower = |replica: ReplicaId| {
            let progress = followers.iter().find(|entry| entry.replica == replica);
            let ago = self.last_acked(replica).map(|at| TypeConfig::now() - at);
            Follower {
                node: replica.node,
                was_in_sync: (before.contains(&replica.node) || held_back.contains(&replica.node))
                    && (ago.is_some() || now.since(since) < FIRST_RESPONSE_TIMEOUT),
                matched: progress.map_or(Offset::ZERO, |entry| entry.matched),
                caught_up: progress.and_then(|entry| entry.caught_up).unwrap_or(since),
                last_acked: ago
                    .map(|ago| MonoTime::from_start(now.since_start().saturating_sub(ago))),
            }
        };
        let in_sync = |voter: &&ReplicaId| {
            **voter == Self::replica(self) || {
                let follower = follower(**voter);
                self.progress.lock().isr.update(follower, high_watermark, self.lag_max, now)
            }
        };
        let mut nodes: Vec<NodeId> =
            voters.iter().filter(in_sync).map(|voter| voter.node).collect();
        nodes.sort_unstable();
        let log_end = self.partition().log_end();
        // A replica outside the ISR has to reach only the high watermark.
        let goal = |node| if nodes.contains(&node) { log_end } else { high_watermark };
        let behind = followers.iter().filter(|entry| entry.matched < goal(entry.replica.node));
        // The metadata log's observers are never in its ISR, and its few bytes are no load.
        if !self.is_metadata() {
            self.report_catch_up(&Vec::from_iter(behind), &nodes, since);
        }
        nodes
    }

    fn review_isr(&self, isr: &mut Vec<NodeId>, review: &IsrReview<'_>) -> bool {
        Self::review_isr(self, isr, review)
    }

    fn witness(&self) -> WitnessUse {
        match self.has_witness() {
            false => WitnessUse::Absent,
            true if !self.has_usable_witness() => WitnessUse::Unusable,
            true if self.witness_can_elect_successor() => WitnessUse::Ready,
            true => WitnessUse::Granted,
        }
    }

    fn depends_on_witness(&self) -> bool {
        Self::depends_on_witness(self)
    }

    fn campaign_with_witness(&self) {
        Self::campaign_with_witness(self);
    }

    /// The future's first poll passes the entries to the instance. A corrupt batch fails the whole request.
    fn append_entries(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> GroupFuture<AppendResponse> {
        let (raft, log) = (self.raft.clone(), Arc::clone(&self.log));
        Box::pin(async move {
            let previous = request.prev_log_id.map(|id| (id.leader_id.term, id.index));
            let entries = request.entries.iter().map(|entry| (entry.term.term, entry.index));
            log.check_leader_log(&request.vote, previous.into_iter().chain(entries))
                .map_err(fault)?;
            log.admit_entries(&request.entries).map_err(fault)?;
            for entry in &request.entries {
                if let Payload::Batch(Batch::Received(bytes)) = &entry.payload {
                    check_batch(bytes, entry.term.term).map_err(fault)?;
                }
            }
            log.check_resent_entries(&request.vote, &request.entries).map_err(fault)?;
            log.check_offsets(&request).map_err(fault)?;
            let received_at = log.now().mono;
            let response = raft.append_entries(request).await.map_err(fault)?.into();
            if !matches!(response, AppendResponse::HigherVote(_)) {
                log.record_leader_contact(received_at);
            }
            Ok(response)
        })
    }

    fn vote(&self, mut request: VoteRequest<TypeConfig>) -> GroupFuture<VoteResponse<TypeConfig>> {
        if let Some(rejection) = self.vote_rejection(&request) {
            return Box::pin(std::future::ready(Ok(rejection)));
        }
        // A transfer overrides only the lease of the leader that started it, who led the previous term.
        request.leadership_transfer_from = request.leadership_transfer_from.and_then(|_| {
            let previous = self.log.vote()?.leader_id;
            (previous.term + 1 == request.vote.leader_id.term)
                .then(|| Vote::new_committed(previous.term, previous.voted_for))
        });
        let raft = self.raft.clone();
        Box::pin(async move { raft.vote(request).await.map_err(fault) })
    }

    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> GroupFuture<VoteResponse<TypeConfig>> {
        if let Some(rejection) = self.vote_rejection(&request) {
            return Box::pin(std::future::ready(Ok(rejection)));
        }
        let raft = self.raft.clone();
        Box::pin(async move { raft.pre_vote(request).await.map_err(fault) })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> GroupFuture<TransferLeaderResponse<TypeConfig>> {
        if !self.may_vote() {
            let fault =
                fault("this replica must recover its lost log entries before it can become leader");
            return Box::pin(std::future::ready(Err(fault)));
        }
        let raft = self.raft.clone();
        Box::pin(async move { raft.handle_transfer_leader(request).await.map_err(fault) })
    }

    fn batches(&self, base: Offset, end: Offset) -> io::Result<Vec<Bytes>> {
        self.partition().batches(base, end)
    }

    fn prefetch(
        &self,
        base: Offset,
        end: Offset,
        bytes: usize,
    ) -> futures_util::future::BoxFuture<'static, ()> {
        let log = Arc::clone(&self.log);
        Box::pin(async move {
            let _permit = log.journal.catch_up_reads.acquire().await;
            workers::blocking(|| {
                let bytes_max = u32::try_from(bytes).unwrap_or(u32::MAX);
                let read = || log.partition.read_stored(base, end, bytes_max, Verification::Check);
                // The read for the request meets any error again.
                drop(log.journal.disk_queue().run_in_background(Work::CatchUp, bytes as u64, read));
            });
        })
    }

    fn last_index(&self) -> Option<u64> {
        self.log.with_map(|map| map.last().map(|point| point.index))
    }

    fn appended_bytes(&self) -> Option<u64> {
        self.partition().appended_bytes()
    }

    fn is_new(&self) -> bool {
        Self::leadership(self).epoch <= LeaderEpoch(1) || self.partition().log_end() == Offset::ZERO
    }

    fn disk(&self) -> Option<&Arc<DiskActivity>> {
        Some(&self.disk)
    }

    fn busy_disk(&self, bytes: usize) -> Option<BusyDisk> {
        self.partition().busy_disk(bytes)
    }

    fn is_suspended(&self) -> bool {
        self.partition().is_suspended()
    }

    fn required_replicas(&self) -> usize {
        let rule = self.majority_rule().with_witness(self.witness.is_answering());
        rule.required_isr(self.required_replicas.load(Ordering::Relaxed))
    }

    fn snapshot_sink(&self, snapshot: IncomingSnapshot) -> io::Result<Box<dyn SnapshotSink>> {
        Ok(Box::new(SnapshotReceiver::begin(self.raft.clone(), Arc::clone(&self.log), snapshot)?))
    }

    fn accept_offer(&self, term: u64, offer: &SnapshotOffer) -> io::Result<Offset> {
        // A deposed leader must not take the staged log from its successor's transfer.
        if term < self.log.state.lock().role.term() {
            return Err(io::Error::other("the sender no longer leads"));
        }
        let end = self.partition().accept_offer(offer, self.now());
        end.inspect_err(|error| self.partition().report_staging_error(error))
            .map_err(io::Error::other)
    }

    fn begin_transfer(&self, follower: ReplicaId, kept: Option<Offset>) -> RunningTransfer {
        let now = self.now().mono;
        // The first call in an epoch resets the followers' progress.
        self.led_since(now);
        self.progress.lock().copies.entry(follower).or_default().begin_transfer(kept, now)
    }

    fn first_election(&self) -> Option<(VoteRequest<TypeConfig>, Vec<ReplicaId>)> {
        let is_first = self.leadership_at_start().epoch > LeaderEpoch::ZERO
            && self.log.last_leader_contact().is_none()
            && self.may_campaign();
        if !is_first || !self.log.state.lock().defers_campaign(self.now().mono) {
            return None;
        }
        let (me, last) = (self.replica(), self.log.with_map(|map| map.last()));
        let vote = Vote::new(self.log.vote()?.leader_id.term + 1, me);
        let others = self.membership().voter_ids().filter(|voter| *voter != me).collect();
        Some((VoteRequest::new(vote, last.map(|point| point.log_id())), others))
    }

    fn elect(&self) -> futures_util::future::BoxFuture<'static, ()> {
        if !self.may_campaign() {
            return Box::pin(std::future::ready(()));
        }
        let (raft, id) = (self.raft.clone(), self.id());
        Box::pin(async move {
            if let Err(error) = raft.trigger().elect(true).await {
                tracing::debug!(group = %id, %error, "no election");
            }
        })
    }

    fn role(&self) -> Role {
        match self.log.state.lock().role.role() {
            role::Role::Elected => Role::Elected,
            role::Role::Leader => Role::Leader,
            role::Role::Paused => Role::Paused,
            _ => Role::Follower,
        }
    }

    fn is_metadata(&self) -> bool {
        self.id().topic == METADATA_TOPIC_ID
    }

    fn is_handing_over(&self) -> bool {
        Self::is_handing_over(self)
    }

    fn is_blocked_by_disk(&self) -> bool {
        self.disk.hangs() && self.partition().needs_disk()
    }

    fn take_step(&self, step: Step, epoch: LeaderEpoch) {
        self.partition().set_replaced(step == Step::Resign && self.disk.hangs());
        match step {
            Step::Stay | Step::Transfer => {}
            Step::Pause => {
                self.set_handover(false);
                self.pause(epoch);
            }
            Step::Resume => self.resume(epoch),
            Step::Resign => self.resign(epoch, ResignCause::Impaired),
            Step::EndTerm => self.resign(epoch, ResignCause::NoMajority),
        }
    }

    fn majority_responded_within(&self, span: Duration) -> bool {
        self.proposer.lease.has_responses_within(span)
    }

    fn answer_heartbeat_locally(&self, follower: ReplicaId) -> bool {
        self.proposer.lease.answer_locally(|| self.is_caught_up(follower))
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
        let since = self.log.last_leader_contact().map(|heard| self.log.now().mono.since(heard));
        since
            .map_or(Duration::ZERO, |since| self.lease.saturating_sub(since))
            .max(self.log.state.lock().restart_lease_left(self.lease, self.now().mono))
    }

    fn voters(&self) -> Vec<NodeId> {
        self.with_membership(|members| {
            members
                .voter_ids()
                .filter(|voter| !voter.is_witness())
                .map(|voter| voter.node)
                .collect()
        })
    }

    fn is_voter(&self, replica: ReplicaId) -> bool {
        self.with_membership(|members| has_voter(members, replica))
    }

    fn voter_sets(&self) -> Vec<VoterSet> {
        Self::voter_sets(self)
    }

    fn established_voters(&self) -> Vec<NodeId> {
        Self::established_voters(self).into_iter().map(|replica| replica.node).collect()
    }

    fn peer_down(&self, node: NodeId) {
        self.on_peer_lost(node);
    }

    fn peer_up(&self, node: NodeId) -> futures_util::future::BoxFuture<'static, ()> {
        if !self.log.holds_term() {
            return Box::pin(std::future::ready(()));
        }
        let (raft, id) = (self.raft.clone(), self.id());
        let members = self.membership();
        let replicas: Vec<ReplicaId> =
            members.nodes().map(|(id, _)| *id).filter(|replica| replica.node == node).collect();
        let leads = self.role() != Role::Elected;
        Box::pin(async move {
            if let Err(error) = raft.trigger().reset_backoff(replicas).await {
                tracing::debug!(group = %id, %error, "no retry");
            }
            // A returning follower may have all entries but know neither the commit point nor the leader. An
            // idle leader would otherwise send it nothing.
            if leads && let Err(error) = raft.trigger().heartbeat().await {
                tracing::debug!(group = %id, %error, "no heartbeat");
            }
        })
    }
}

/// Notifies the election driver of every leadership change of a group.
pub fn notify_driver_of_changes(group: &Group, groups: &Arc<crate::peer::GroupRegistry>) {
    let groups = Arc::clone(groups);
    let log = Arc::downgrade(&group.log);
    group.on_leadership(Arc::new(move |id, _| match log.upgrade().and_then(|log| log.failure()) {
        Some(reason) => groups.stopped(&id, &reason),
        None => groups.notify_leader_change(id),
    }));
}
