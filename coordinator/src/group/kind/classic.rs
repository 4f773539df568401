//! Implements `GroupKind` for classic groups by delegation.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Group, GroupKind, RetentionStart, Subscribed};
use crate::group::classic::{ClassicGroup, GroupState, StepContext};
use crate::group::effects::Effects;
use crate::group::record::group_tombstone;
use crate::group::reply::{GroupError, JoinReply, ListedGroup, Reply, SyncReply};
use crate::group::request::OffsetCommitRequest;
use crate::group::timers::Timers;
use crate::metadata::MetadataImage;

impl GroupKind for ClassicGroup {
    as_variant!(Classic);

    fn resume(&mut self, ctx: &mut StepContext<'_>) {
        let members: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for member_id in &members {
            self.renew_session(ctx, member_id);
        }
        if self.members.len() > ctx.settings.max_size {
            self.prepare_rebalance(ctx);
        }
    }

    fn unload(&mut self, effects: &mut Effects) {
        for member in self.members.values_mut() {
            if let Some(token) = member.awaiting_join.take() {
                let member_id = Arc::clone(&member.id);
                let rejected = JoinReply::rejected(member_id, GroupError::NotCoordinator);
                effects.reply(token, Reply::Join(rejected));
            }
            if let Some(token) = member.awaiting_sync.take() {
                let rejected = SyncReply::rejected(GroupError::NotCoordinator);
                effects.reply(token, Reply::Sync(rejected));
            }
        }
    }

    fn write_tombstones(&mut self, ctx: &mut StepContext<'_>) {
        ctx.effects.records.push(group_tombstone(&self.id));
        ctx.timers.cancel_group(&self.id);
    }

    fn check_delete(&self) -> Result<(), GroupError> {
        Self::check_delete(self)
    }

    fn on_commit(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &OffsetCommitRequest,
    ) -> Result<(), GroupError> {
        self.check_commit(request)?;
        if matches!(self.state, GroupState::Stable | GroupState::PreparingRebalance) {
            self.renew_session(ctx, &request.member_id);
        }
        Ok(())
    }

    fn check_transactional_commit(
        &self,
        request: &OffsetCommitRequest,
        _image: &MetadataImage,
    ) -> Result<(), GroupError> {
        Self::check_transactional_commit(self, request)
    }

    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        Self::check_delete_offsets(self)
    }

    /// If the consumers' subscriptions could not be parsed, all topics count as used.
    fn subscribed(&self) -> Subscribed<'_> {
        match &self.subscribed {
            Some(topics) => Subscribed::Topics(topics.iter().map(|topic| &**topic).collect()),
            None if self.uses_consumer_protocol() => Subscribed::Everything,
            None => Subscribed::Topics(BTreeSet::new()),
        }
    }

    fn retention_since(&self) -> Option<RetentionStart> {
        RetentionStart::for_classic(self)
    }

    fn validate(&self, timers: &Timers) -> Result<(), String> {
        Self::validate(self, timers)
    }
}
