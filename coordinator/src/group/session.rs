//! Handles Heartbeat, LeaveGroup and session expiry for classic groups, like Kafka's `GroupMetadataManager`.
//!
//! It never removes a group.

use std::sync::Arc;

use super::classic::{ClassicGroup, GroupState, StepContext};
use super::events;
use super::reply::{GroupError, LeftMember};
use super::request::{HeartbeatRequest, LeavingMember};
use super::timers::TimerKind;

impl ClassicGroup {
    pub(crate) fn on_heartbeat(
        &self,
        ctx: &mut StepContext<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        self.check_member(&request.member_id, request.instance_id.as_ref())?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.renew_session(ctx, &request.member_id);
        match self.state {
            GroupState::Empty => Err(GroupError::UnknownMemberId),
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
        }
    }

    /// Removes the members of one request, then rebalances once.
    pub(crate) fn on_leave(
        &mut self,
        ctx: &mut StepContext<'_>,
        leaving: &[LeavingMember],
    ) -> Vec<LeftMember> {
        let results: Vec<LeftMember> = leaving
            .iter()
            .map(|member| LeftMember {
                member_id: Arc::clone(&member.member_id),
                instance_id: member.instance_id.clone(),
                error: self.leave_one(ctx, member).err(),
            })
            .collect();
        if results.iter().any(|result| result.error.is_none()) {
            match self.state {
                GroupState::Empty => {}
                GroupState::PreparingRebalance => self.maybe_complete_join(ctx),
                GroupState::CompletingRebalance | GroupState::Stable => {
                    self.prepare_rebalance(ctx);
                }
            }
        }
        results
    }

    fn leave_one(
        &mut self,
        ctx: &mut StepContext<'_>,
        leaving: &LeavingMember,
    ) -> Result<(), GroupError> {
        let member_id = if leaving.member_id.is_empty() {
            // Administrators name static members by their instance id alone.
            let instance_id = leaving.instance_id.as_ref().ok_or(GroupError::UnknownMemberId)?;
            let member_id = self.static_members.get(instance_id);
            member_id.cloned().ok_or(GroupError::UnknownMemberId)?
        } else {
            if !self.pending_join.contains(&leaving.member_id) {
                self.check_member(&leaving.member_id, leaving.instance_id.as_ref())?;
            }
            Arc::clone(&leaving.member_id)
        };
        if let Some(member) = self.members.get(&member_id) {
            events::classic_member_left(&self.id, member, self.state, leaving.reason.as_ref());
        }
        self.remove(ctx, &member_id);
        Ok(())
    }

    /// Removes a member whose timer expired, and logs why.
    pub(crate) fn evict(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>, timer: &TimerKind) {
        if let Some(member) = self.members.get(id) {
            events::classic_member_timed_out(&self.id, member, timer);
        }
        self.remove(ctx, id);
    }

    /// Handles the session timeout of a member or of a pending member id.
    pub(crate) fn on_session_deadline(&mut self, ctx: &mut StepContext<'_>, member_id: &Arc<str>) {
        if self.pending_join.contains(member_id) {
            self.remove(ctx, member_id);
            self.complete_join_if_all_joined(ctx);
        } else if self.members.get(member_id).is_some_and(|member| !member.is_awaiting_reply()) {
            let timer = TimerKind::Session(Arc::clone(member_id));
            self.evict(ctx, member_id, &timer);
            match self.state {
                GroupState::CompletingRebalance | GroupState::Stable => {
                    self.prepare_rebalance(ctx);
                }
                GroupState::PreparingRebalance => self.complete_join_if_all_joined(ctx),
                GroupState::Empty => {}
            }
        }
    }

    /// Unlike a join, an expiry ends even the first rebalance before its delay is over.
    fn complete_join_if_all_joined(&mut self, ctx: &mut StepContext<'_>) {
        if self.state == GroupState::PreparingRebalance && self.all_members_joined() {
            self.complete_join(ctx);
        }
    }
}
