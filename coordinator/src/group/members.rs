//! Adds, replaces and removes the members of a classic group.
//!
//! Keeps the counts and indexes consistent with the member table, and replies to a removed member's waiting
//! requests. It never starts or ends a rebalance.

use std::sync::Arc;
use std::time::Duration;

use super::classic::{ClassicGroup, Member, StepContext};
use super::reply::{GroupError, JoinReply, JoinedMember, Reply, SyncReply};
use super::request::{JoinRequest, Protocol};
use super::timers::TimerKind;
use crate::shard::ReplyToken;

impl ClassicGroup {
    /// Inserts a member. The first member determines the protocol type and becomes the leader.
    pub(crate) fn insert(&mut self, member: Member) {
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(&member.id));
        }
        if self.leader.is_none() {
            self.leader = Some(Arc::clone(&member.id));
        }
        self.pending_join.remove(&member.id);
        self.count_protocols(&member.protocols, Count::Up);
        self.awaiting_join += usize::from(member.awaiting_join.is_some());
        if let Some(before) = self.members.insert(Arc::clone(&member.id), member) {
            // Only a corrupt record lists a member twice; the later entry wins.
            self.count_protocols(&before.protocols, Count::Down);
            self.awaiting_join -= usize::from(before.awaiting_join.is_some());
        }
    }

    /// Removes a member, cancels its session timer and fails its waiting requests.
    pub(crate) fn remove(&mut self, ctx: &mut StepContext<'_>, member_id: &Arc<str>) {
        ctx.timers.cancel(&self.id, TimerKind::Session(Arc::clone(member_id)));
        self.pending_join.remove(member_id);
        self.pending_sync.remove(member_id);
        let Some(member) = self.members.remove(member_id) else { return };
        self.count_protocols(&member.protocols, Count::Down);
        if let Some(instance_id) = &member.instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        if let Some(token) = member.awaiting_join {
            self.awaiting_join -= 1;
            let rejected = JoinReply::rejected("".into(), GroupError::UnknownMemberId);
            ctx.effects.reply(token, Reply::Join(rejected));
        }
        if let Some(token) = member.awaiting_sync {
            // Kafka never responds to this request; its client waits until the request times out.
            let rejected = SyncReply::rejected(GroupError::UnknownMemberId);
            ctx.effects.reply(token, Reply::Sync(rejected));
        }
    }

    /// Replaces a static member by its new incarnation, and fences the old one's waiting requests.
    pub(crate) fn replace_static(
        &mut self,
        ctx: &mut StepContext<'_>,
        old_id: &Arc<str>,
        new_id: Arc<str>,
    ) {
        ctx.timers.cancel(&self.id, TimerKind::Session(Arc::clone(old_id)));
        let Some(mut member) = self.members.remove(old_id) else { return };
        if self.pending_sync.remove(old_id) {
            self.pending_sync.insert(Arc::clone(&new_id));
        }
        if let Some(token) = member.awaiting_join.take() {
            self.awaiting_join -= 1;
            let fenced = JoinReply::rejected(Arc::clone(old_id), GroupError::FencedInstanceId);
            ctx.effects.reply(token, Reply::Join(fenced));
        }
        if let Some(token) = member.awaiting_sync.take() {
            let fenced = SyncReply::rejected(GroupError::FencedInstanceId);
            ctx.effects.reply(token, Reply::Sync(fenced));
        }
        if self.is_leader(old_id) {
            self.leader = Some(Arc::clone(&new_id));
        }
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(&new_id));
        }
        member.id = Arc::clone(&new_id);
        member.is_new = false;
        self.members.insert(new_id, member);
    }

    /// Updates a member from its JoinGroup request, which then waits for the next generation.
    pub(crate) fn update_member(
        &mut self,
        ctx: &mut StepContext<'_>,
        member_id: &str,
        request: &JoinRequest,
        token: ReplyToken,
    ) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        let before = std::mem::replace(&mut member.protocols, request.protocols.clone());
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        match member.awaiting_join.replace(token) {
            None => self.awaiting_join += 1,
            Some(earlier) => {
                // The client has resent its request, presumably on a new connection. Kafka drops the first
                // request; here it gets an error that makes the client rejoin.
                let reply =
                    JoinReply::rejected(Arc::clone(&member.id), GroupError::RebalanceInProgress);
                ctx.effects.reply(earlier, Reply::Join(reply));
            }
        }
        self.count_protocols(&before, Count::Down);
        self.count_protocols(&request.protocols, Count::Up);
    }

    /// Replies to the member's waiting JoinGroup request, if it has one.
    pub(crate) fn finish_join(
        &mut self,
        ctx: &mut StepContext<'_>,
        member_id: &str,
        reply: JoinReply,
    ) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        if let Some(token) = member.awaiting_join.take() {
            self.awaiting_join -= 1;
            ctx.effects.reply(token, Reply::Join(reply));
        }
    }

    /// Restarts the member's session timer.
    pub(crate) fn renew_session(&self, ctx: &mut StepContext<'_>, member_id: &str) {
        if let Some(member) = self.members.get(member_id) {
            let timeout = millis(member.session_timeout_ms);
            ctx.timers.schedule(
                &self.id,
                TimerKind::Session(Arc::clone(&member.id)),
                ctx.now.mono.plus(timeout),
            );
        }
    }

    /// A successful JoinGroup reply for the current generation.
    pub(crate) fn join_reply(&self, member_id: Arc<str>, members: Vec<JoinedMember>) -> JoinReply {
        JoinReply {
            error: None,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone().unwrap_or_else(|| "".into()),
            skip_assignment: false,
            member_id,
            members,
        }
    }

    /// The member list for the leader's JoinGroup reply.
    pub(crate) fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol_name.as_deref().unwrap_or("");
        self.members
            .values()
            .map(|member| JoinedMember {
                member_id: Arc::clone(&member.id),
                instance_id: member.instance_id.clone(),
                metadata: member.metadata(protocol).cloned().unwrap_or_default(),
            })
            .collect()
    }

    fn count_protocols(&mut self, protocols: &[Protocol], count: Count) {
        for protocol in protocols {
            let supporters = self.supporters.entry(Arc::clone(&protocol.name)).or_default();
            match count {
                Count::Up => *supporters += 1,
                Count::Down => *supporters -= 1,
            }
            if *supporters == 0 {
                self.supporters.remove(&protocol.name);
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Count {
    Up,
    Down,
}

/// Converts a timeout from a request. Negative values become zero.
pub(crate) fn millis(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}
