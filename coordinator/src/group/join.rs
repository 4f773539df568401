//! Handles JoinGroup for classic groups: admits members, assigns member ids and starts rebalances.
//!
//! Follows `GroupMetadataManager.classicGroupJoin` and its helpers. The shard creates and deletes the group.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::Uuid;

use super::classic::{ClassicGroup, GroupState, JoinPhase, Member, StepContext};
use super::events;
use super::members::millis;
use super::record::group_record;
use super::reply::{GroupError, JoinReply, Reply};
use super::request::{JoinRequest, MemberIdRule, SkipAssignment};
use super::settings::GroupSettings;
use super::timers::TimerKind;
use crate::shard::ReplyToken;

/// The longest name that can be stored, leaving space for the suffix of a member id.
pub(super) const NAME_MAX: usize = i16::MAX as usize - 64;

impl JoinRequest {
    /// Validates the request, independently of the group's state.
    ///
    /// # Errors
    /// [`GroupError::InvalidGroupId`], [`GroupError::InvalidSessionTimeout`], or
    /// [`GroupError::InvalidRequest`] for names that are too long for a record.
    pub fn check(&self, settings: &GroupSettings) -> Result<(), GroupError> {
        if self.group_id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let session = i128::from(self.session_timeout_ms);
        let bound = |limit: std::time::Duration| i128::try_from(limit.as_millis());
        let below = bound(settings.min_session_timeout).is_ok_and(|min| session < min);
        let above = bound(settings.max_session_timeout).is_ok_and(|max| session > max);
        if below || above {
            return Err(GroupError::InvalidSessionTimeout);
        }
        let instance_id = self.instance_id.as_deref().unwrap_or("");
        let names = [&*self.group_id, &*self.client_id, &*self.protocol_type, instance_id];
        let protocols = self.protocols.iter().map(|p| &*p.name);
        if names.into_iter().chain(protocols).any(|name| name.len() > NAME_MAX) {
            return Err(GroupError::InvalidRequest);
        }
        Ok(())
    }

    pub(crate) fn fresh_member_id(&self) -> Arc<str> {
        let prefix = self.instance_id.as_ref().unwrap_or(&self.client_id);
        let uuid: Uuid = self.fresh_uuid;
        format!("{prefix}-{uuid}").into()
    }
}

impl ClassicGroup {
    pub(crate) fn on_join(
        &mut self,
        ctx: &mut StepContext<'_>,
        token: ReplyToken,
        request: &JoinRequest,
    ) {
        let member_id = &request.member_id;
        if !self.accepts(ctx.settings, member_id) {
            self.remove(ctx, member_id);
            reject(ctx, token, "".into(), GroupError::GroupMaxSizeReached);
        } else if !self.supports(&request.protocol_type, &request.protocols) {
            let error = GroupError::InconsistentGroupProtocol;
            reject(ctx, token, Arc::clone(member_id), error);
        } else if !member_id.is_empty() {
            self.join_known(ctx, token, request);
        } else if request.instance_id.is_some() {
            self.join_static(ctx, token, request);
        } else {
            self.join_dynamic(ctx, token, request);
        }
    }

    /// Whether the group has capacity for the member (`acceptJoiningMember`).
    fn accepts(&self, settings: &GroupSettings, member_id: &str) -> bool {
        match self.state {
            GroupState::Empty => true,
            GroupState::PreparingRebalance => {
                self.members.get(member_id).is_some_and(|m| m.awaiting_join.is_some())
                    || self.awaiting_join < settings.max_size
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.members.contains_key(member_id) || self.members.len() < settings.max_size
            }
        }
    }

    fn join_dynamic(
        &mut self,
        ctx: &mut StepContext<'_>,
        token: ReplyToken,
        request: &JoinRequest,
    ) {
        let new_id = request.fresh_member_id();
        match request.member_id_rule {
            MemberIdRule::Required => {
                self.pending_join.insert(Arc::clone(&new_id));
                ctx.timers.schedule(
                    &self.id,
                    TimerKind::Session(Arc::clone(&new_id)),
                    ctx.now.mono.plus(millis(request.session_timeout_ms)),
                );
                reject(ctx, token, new_id, GroupError::MemberIdRequired);
            }
            MemberIdRule::Assigned => self.add_member(ctx, token, request, new_id),
        }
    }

    fn join_static(&mut self, ctx: &mut StepContext<'_>, token: ReplyToken, request: &JoinRequest) {
        let new_id = request.fresh_member_id();
        let current = request.instance_id.as_ref().and_then(|id| self.static_members.get(id));
        match current.cloned() {
            Some(old_id) => self.rejoin_static(ctx, token, request, (old_id, new_id)),
            None => self.add_member(ctx, token, request, new_id),
        }
    }

    /// Handles a join with a member id, which is pending or already in the group.
    fn join_known(&mut self, ctx: &mut StepContext<'_>, token: ReplyToken, request: &JoinRequest) {
        let member_id = &request.member_id;
        if self.pending_join.contains(member_id) {
            if request.instance_id.is_some() {
                // Kafka fails an assertion here. A static member never has a pending id.
                reject(ctx, token, Arc::clone(member_id), GroupError::UnknownMemberId);
            } else {
                self.add_member(ctx, token, request, Arc::clone(member_id));
            }
            return;
        }
        if let Err(error) = self.check_member(member_id, request.instance_id.as_ref()) {
            reject(ctx, token, Arc::clone(member_id), error);
            return;
        }
        let unchanged =
            self.members.get(member_id).is_some_and(|m| m.protocols == request.protocols);
        let leads = self.is_leader(member_id);
        match self.state {
            GroupState::CompletingRebalance if unchanged => {
                // The member's JoinGroup response was lost: repeat it.
                let members = if leads { self.joined_members() } else { Vec::new() };
                let reply = self.join_reply(Arc::clone(member_id), members);
                ctx.effects.reply(token, Reply::Join(reply));
            }
            GroupState::Stable if unchanged && !leads => {
                let reply = self.join_reply(Arc::clone(member_id), Vec::new());
                ctx.effects.reply(token, Reply::Join(reply));
            }
            state => {
                if state != GroupState::PreparingRebalance {
                    events::member_rejoined(
                        &self.id,
                        request.label(member_id),
                        request.reason.as_ref(),
                    );
                }
                self.update_member(ctx, member_id, request, token);
                self.rebalance_or_complete(ctx);
            }
        }
    }

    fn add_member(
        &mut self,
        ctx: &mut StepContext<'_>,
        token: ReplyToken,
        request: &JoinRequest,
        id: Arc<str>,
    ) {
        if matches!(self.join_phase, JoinPhase::Initial { .. }) {
            self.new_member_added = true;
        }
        if self.members.is_empty() {
            self.protocol_type = Some(Arc::clone(&request.protocol_type));
        }
        events::member_joined(&self.id, request.label(&id), request.reason.as_ref());
        self.insert(Member {
            id: Arc::clone(&id),
            instance_id: request.instance_id.clone(),
            client_id: Arc::clone(&request.client_id),
            client_host: Arc::clone(&request.client_host),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols.clone(),
            assignment: Bytes::new(),
            awaiting_join: Some(token),
            awaiting_sync: None,
            is_new: true,
        });
        // The member's session starts with its first generation; until then this timeout applies.
        let deadline = ctx.now.mono.plus(ctx.settings.new_member_join_timeout);
        ctx.timers.schedule(&self.id, TimerKind::Session(id), deadline);
        self.rebalance_or_complete(ctx);
    }

    /// Replaces a static member by its new incarnation. A stable group whose protocol is unchanged does not
    /// rebalance (KIP-345).
    fn rejoin_static(
        &mut self,
        ctx: &mut StepContext<'_>,
        token: ReplyToken,
        request: &JoinRequest,
        (old_id, new_id): (Arc<str>, Arc<str>),
    ) {
        let leader_before = self.leader.clone();
        events::member_joined(&self.id, request.label(&new_id), request.reason.as_ref());
        self.replace_static(ctx, &old_id, Arc::clone(&new_id));
        self.renew_session(ctx, &new_id);
        self.update_member(ctx, &new_id, request, token);
        // A record that the log rejects would unload the shard, with all its other groups.
        let fits = || ctx.admits_record(&self.id, group_record(&self.id, &self.to_value()).size());
        match self.state {
            GroupState::Stable if self.select_protocol() == self.protocol_name && fits() => {
                let mut reply = self.join_reply(Arc::clone(&new_id), Vec::new());
                match request.skip_assignment {
                    SkipAssignment::Supported if self.is_leader(&new_id) => {
                        reply.members = self.joined_members();
                        reply.skip_assignment = true;
                    }
                    SkipAssignment::Supported => {}
                    // An older client would recompute the assignment if it were the leader. Reporting the old
                    // id as leader makes it a follower that only fetches its assignment.
                    SkipAssignment::Unsupported => {
                        reply.leader = leader_before.unwrap_or_else(|| "".into());
                    }
                }
                ctx.effects.records.push(group_record(&self.id, &self.to_value()));
                self.finish_join(ctx, &new_id, reply);
            }
            // The leader may already be assigning to the old id, so restart the rebalance.
            GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(ctx),
            GroupState::PreparingRebalance | GroupState::Empty => self.maybe_complete_join(ctx),
        }
    }
}

fn reject(ctx: &mut StepContext<'_>, token: ReplyToken, member_id: Arc<str>, error: GroupError) {
    ctx.effects.reply(token, Reply::Join(JoinReply::rejected(member_id, error)));
}
