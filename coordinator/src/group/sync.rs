//! Handles SyncGroup: the leader submits the assignment, and each member receives its part.
//!
//! Follows `GroupMetadataManager.classicGroupSync`. Assignments are opaque bytes here.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::classic::{ClassicGroup, GroupState, StepContext};
use super::events;
use super::record::group_record;
use super::reply::{GroupError, Reply, SyncReply};
use super::request::SyncRequest;
use crate::shard::ReplyToken;

impl ClassicGroup {
    pub(crate) fn on_sync(
        &mut self,
        ctx: &mut StepContext<'_>,
        token: ReplyToken,
        request: &SyncRequest,
    ) {
        if let Err(error) = self.check_sync(request) {
            ctx.effects.reply(token, Reply::Sync(SyncReply::rejected(error)));
            return;
        }
        match self.state {
            // For an empty group, the request was already rejected above.
            GroupState::Empty | GroupState::PreparingRebalance => {
                let rejected = SyncReply::rejected(GroupError::RebalanceInProgress);
                ctx.effects.reply(token, Reply::Sync(rejected));
            }
            GroupState::CompletingRebalance => {
                self.await_assignment(ctx, token, &request.member_id);
                if self.is_leader(&request.member_id) {
                    self.assign(ctx, &request.assignments);
                }
            }
            GroupState::Stable => {
                self.sync_received(ctx, &request.member_id);
                let reply = self.sync_reply(&request.member_id);
                ctx.effects.reply(token, Reply::Sync(reply));
            }
        }
    }

    fn check_sync(&self, request: &SyncRequest) -> Result<(), GroupError> {
        self.check_member(&request.member_id, request.instance_id.as_ref())?;
        if request.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        let differs = |given: &Option<Arc<str>>, expected: &Option<Arc<str>>| {
            given.as_ref().zip(expected.as_ref()).is_some_and(|(given, expected)| given != expected)
        };
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol_name)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn await_assignment(&mut self, ctx: &mut StepContext<'_>, token: ReplyToken, member_id: &str) {
        if let Some(member) = self.members.get_mut(member_id)
            && let Some(earlier) = member.awaiting_sync.replace(token)
        {
            // A duplicate request; see `update_member`.
            let reply = SyncReply::rejected(GroupError::RebalanceInProgress);
            ctx.effects.reply(earlier, Reply::Sync(reply));
        }
        self.sync_received(ctx, member_id);
    }

    /// Applies the assignment and writes the group's record. This step's replies wait for its commit.
    fn assign(&mut self, ctx: &mut StepContext<'_>, assignments: &[(Arc<str>, Bytes)]) {
        let by_member: BTreeMap<&Arc<str>, &Bytes> =
            assignments.iter().map(|(id, assignment)| (id, assignment)).collect();
        for (id, member) in &mut self.members {
            member.assignment = by_member.get(id).map_or_else(Bytes::new, |a| Bytes::clone(a));
        }
        if !ctx.admits_record(&self.id, group_record(&self.id, &self.to_value()).size()) {
            // As in Kafka, every rebalance fails here until the group shrinks or the limit is raised.
            self.cancel_assignment(ctx, GroupError::RecordTooLarge);
            self.prepare_rebalance(ctx);
            return;
        }
        ctx.rebalances.classic.increment();
        events::rebalanced(&self.id, self.generation, self.members.len());
        self.transition(GroupState::Stable, ctx.now);
        ctx.effects.records.push(group_record(&self.id, &self.to_value()));
        let waiting: Vec<(Arc<str>, ReplyToken)> = self
            .members
            .values_mut()
            .filter_map(|m| m.awaiting_sync.take().map(|token| (Arc::clone(&m.id), token)))
            .collect();
        for (id, token) in waiting {
            let reply = self.sync_reply(&id);
            ctx.effects.reply(token, Reply::Sync(reply));
            self.renew_session(ctx, &id);
        }
    }

    fn sync_reply(&self, member_id: &str) -> SyncReply {
        SyncReply {
            error: None,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: self
                .members
                .get(member_id)
                .map(|member| member.assignment.clone())
                .unwrap_or_default(),
        }
    }
}
