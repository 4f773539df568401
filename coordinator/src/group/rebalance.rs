//! Rebalances of classic groups: the join phase, the new generation and the wait for SyncGroup.
//!
//! Requests are validated elsewhere.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::classic::{ClassicGroup, GroupState, JoinPhase, StepContext};
use super::events;
use super::record::group_record;
use super::reply::{GroupError, Reply, SyncReply};
use super::timers::TimerKind;

impl ClassicGroup {
    /// After a membership change, starts a rebalance or tries to complete the current one.
    pub(crate) fn rebalance_or_complete(&mut self, ctx: &mut StepContext<'_>) {
        if self.state == GroupState::PreparingRebalance {
            self.maybe_complete_join(ctx);
        } else {
            self.prepare_rebalance(ctx);
        }
    }

    /// Starts a join phase from any other state.
    pub(crate) fn prepare_rebalance(&mut self, ctx: &mut StepContext<'_>) {
        if self.state == GroupState::CompletingRebalance {
            self.cancel_assignment(ctx, GroupError::RebalanceInProgress);
        }
        self.pending_sync.clear();
        ctx.timers.cancel(&self.id, TimerKind::Sync);
        let initial = self.state == GroupState::Empty;
        events::rebalance_started(&self.id, self.generation);
        self.transition(GroupState::PreparingRebalance, ctx.now);
        if initial {
            let delay = ctx.settings.initial_rebalance_delay;
            let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
            self.join_phase = JoinPhase::Initial {
                delay_ms,
                remaining_ms: self.rebalance_timeout_ms().saturating_sub(delay_ms),
            };
            self.schedule_join(ctx, delay_ms);
        } else {
            self.join_phase = JoinPhase::Rebalance;
            let timeout_ms = self.rebalance_timeout_ms();
            self.schedule_join(ctx, timeout_ms);
            if self.all_members_joined() {
                self.complete_join(ctx);
            }
        }
    }

    /// Ends the join phase if all members have joined. A group's first rebalance always waits for its delay.
    pub(crate) fn maybe_complete_join(&mut self, ctx: &mut StepContext<'_>) {
        if self.join_phase == JoinPhase::Rebalance && self.all_members_joined() {
            self.complete_join(ctx);
        }
    }

    /// Handles the timeout of the join phase.
    pub(crate) fn on_join_deadline(&mut self, ctx: &mut StepContext<'_>) {
        match self.join_phase {
            JoinPhase::None => {}
            JoinPhase::Initial { delay_ms, remaining_ms }
                if self.new_member_added && remaining_ms != 0 =>
            {
                self.new_member_added = false;
                let delay = ctx.settings.initial_rebalance_delay.as_millis();
                let next_ms = u64::try_from(delay).unwrap_or(u64::MAX).min(remaining_ms);
                self.join_phase = JoinPhase::Initial {
                    delay_ms: next_ms,
                    remaining_ms: remaining_ms.saturating_sub(delay_ms),
                };
                self.schedule_join(ctx, next_ms);
            }
            JoinPhase::Initial { .. } | JoinPhase::Rebalance => self.complete_join(ctx),
        }
    }

    /// Ends the join phase with the members that have joined.
    pub(crate) fn complete_join(&mut self, ctx: &mut StepContext<'_>) {
        ctx.timers.cancel(&self.id, TimerKind::Join);
        let absent: Vec<Arc<str>> = self
            .members
            .values()
            .filter(|m| m.awaiting_join.is_none() && m.instance_id.is_none())
            .map(|m| Arc::clone(&m.id))
            .collect();
        for member_id in absent {
            self.evict(ctx, &member_id, &TimerKind::Join);
        }
        if !self.members.is_empty() && !self.elect_joined_leader() {
            // Only static members remain and none has rejoined. They stay in the group.
            let timeout_ms = self.rebalance_timeout_ms();
            self.join_phase = JoinPhase::Rebalance;
            self.schedule_join(ctx, timeout_ms);
            return;
        }
        for member in self.members.values().filter(|member| member.awaiting_join.is_none()) {
            events::static_member_absent(&self.id, member);
        }
        self.next_generation(ctx.now);
        self.new_member_added = false;
        if self.state == GroupState::Empty {
            events::rebalanced(&self.id, self.generation, 0);
            ctx.effects.records.push(group_record(&self.id, &self.to_value()));
        } else {
            self.send_join_responses(ctx);
        }
    }

    /// Removes the members that did not send SyncGroup in time.
    pub(crate) fn on_sync_deadline(&mut self, ctx: &mut StepContext<'_>) {
        let in_generation =
            matches!(self.state, GroupState::CompletingRebalance | GroupState::Stable);
        if !in_generation || self.pending_sync.is_empty() {
            return;
        }
        for member_id in std::mem::take(&mut self.pending_sync) {
            self.evict(ctx, &member_id, &TimerKind::Sync);
        }
        self.prepare_rebalance(ctx);
    }

    /// A member has sent SyncGroup.
    pub(crate) fn sync_received(&mut self, ctx: &mut StepContext<'_>, member_id: &str) {
        self.pending_sync.remove(member_id);
        if self.pending_sync.is_empty() {
            ctx.timers.cancel(&self.id, TimerKind::Sync);
        }
    }

    fn send_join_responses(&mut self, ctx: &mut StepContext<'_>) {
        let all_members = self.joined_members();
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in ids {
            let members = if self.is_leader(&id) { all_members.clone() } else { Vec::new() };
            let reply = self.join_reply(Arc::clone(&id), members);
            self.finish_join(ctx, &id, reply);
            self.renew_session(ctx, &id);
            if let Some(member) = self.members.get_mut(&id) {
                member.is_new = false;
            }
            self.pending_sync.insert(id);
        }
        let deadline = ctx.now.mono.plus(Duration::from_millis(self.rebalance_timeout_ms()));
        ctx.timers.schedule(&self.id, TimerKind::Sync, deadline);
    }

    /// Keeps the leader if it has joined, or takes the first member that has.
    fn elect_joined_leader(&mut self) -> bool {
        let joined =
            |id: &Arc<str>| self.members.get(id).is_some_and(|m| m.awaiting_join.is_some());
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        match self.members.values().find(|m| m.awaiting_join.is_some()) {
            Some(member) => {
                self.leader = Some(Arc::clone(&member.id));
                true
            }
            None => false,
        }
    }

    /// Fails the waiting SyncGroup requests of a generation that ends without an assignment.
    pub(crate) fn cancel_assignment(&mut self, ctx: &mut StepContext<'_>, error: GroupError) {
        let mut replied = Vec::new();
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            if let Some(token) = member.awaiting_sync.take() {
                ctx.effects.reply(token, Reply::Sync(SyncReply::rejected(error)));
                replied.push(Arc::clone(&member.id));
            }
        }
        for id in replied {
            self.renew_session(ctx, &id);
        }
    }

    fn schedule_join(&self, ctx: &mut StepContext<'_>, after_ms: u64) {
        let deadline = ctx.now.mono.plus(Duration::from_millis(after_ms));
        ctx.timers.schedule(&self.id, TimerKind::Join, deadline);
    }
}
