//! Creates and deletes a shard's share groups, and routes requests to them. Assignments are computed
//! elsewhere.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::Now;

use super::GroupShard;
use super::consumers::must_rejoin;
use crate::group::classic::StepContext;
use crate::group::effects::Effects;
use crate::group::events;
use crate::group::reply::{DescribedShareGroup, GroupError, GroupRejection, Reply, ShareReply};
use crate::group::request::{ShareHeartbeat, ShareInput};
use crate::group::share::{ShareChange, ShareGroup, ShareStartOffsets, ShareStateInit};
use crate::group::timers::TimerKind;

fn not_found(message: String) -> GroupRejection {
    GroupRejection::new(GroupError::GroupIdNotFound, message)
}

type InitResult = Result<ShareStateInit, GroupError>;

impl GroupShard {
    /// Whether the id belongs to a group of another type.
    fn is_non_share_group(&self, id: &str) -> bool {
        self.groups.contains(id) && !self.groups.has::<ShareGroup>(id)
    }

    pub(super) fn on_share(&mut self, now: Now, input: ShareInput, effects: &mut Effects) {
        let (token, reply) = match input {
            ShareInput::Heartbeat(token, request) => {
                (token, Reply::ShareHeartbeat(self.on_share_heartbeat(now, &request, effects)))
            }
            ShareInput::Describe(token, ids) => {
                let described = ids.iter().map(|id| self.describe_shares(id)).collect();
                (token, Reply::DescribeShareGroups(described))
            }
            ShareInput::ListInitialized(token, id) => {
                let group = self.groups.get::<ShareGroup>(&id).ok_or(GroupError::GroupIdNotFound);
                let initialized =
                    group.map(|group| group.state_init(group.initialized_partitions(&self.image)));
                (token, Reply::SharePartitions(initialized))
            }
            ShareInput::Initialized(token, id, init) => {
                let apply = |group: &mut ShareGroup, ctx: &mut StepContext<'_>| {
                    group.on_initialized(ctx, &init);
                    Ok(init)
                };
                (token, self.with_share_group(now, &id, effects, apply))
            }
            ShareInput::BumpStateEpoch(token, id, init, known) => {
                let apply = |group: &mut ShareGroup, ctx: &mut StepContext<'_>| {
                    Ok(group.bump_state_epoch(ctx, init, known))
                };
                (token, self.with_share_group(now, &id, effects, apply))
            }
            ShareInput::AlterOffsets(token, id, partitions) => {
                if !self.is_non_share_group(&id) && !id.is_empty() {
                    // Offsets may be set before the first member joins.
                    self.ensure_share_group(&id);
                }
                let apply = |group: &mut ShareGroup, ctx: &mut StepContext<'_>| {
                    group.alter_offsets(ctx, partitions)
                };
                (token, self.with_share_group(now, &id, effects, apply))
            }
            ShareInput::DeleteOffsets(token, id, topics) => {
                let apply = |group: &mut ShareGroup, ctx: &mut StepContext<'_>| {
                    let deleting = group.delete_offsets(ctx, topics.as_deref())?;
                    Ok(group.state_init(deleting))
                };
                (token, self.with_share_group(now, &id, effects, apply))
            }
            ShareInput::OffsetsDeleted(token, id, topics) => {
                let apply = |group: &mut ShareGroup, ctx: &mut StepContext<'_>| {
                    group.on_offsets_deleted(ctx, &topics);
                    Ok(group.state_init(ShareStartOffsets::new()))
                };
                (token, self.with_share_group(now, &id, effects, apply))
            }
        };
        effects.reply(token, reply);
    }

    fn with_share_group(
        &mut self,
        now: Now,
        id: &str,
        effects: &mut Effects,
        apply: impl FnOnce(&mut ShareGroup, &mut StepContext<'_>) -> InitResult,
    ) -> Reply {
        let found =
            self.group_ctx::<ShareGroup>(now, id, effects).ok_or(GroupError::GroupIdNotFound);
        Reply::SharePartitions(found.and_then(|(group, mut ctx)| apply(group, &mut ctx)))
    }

    fn ensure_share_group(&mut self, id: &Arc<str>) {
        if !self.groups.has::<ShareGroup>(id) {
            self.groups.insert(id, ShareGroup::new(Arc::clone(id)));
        }
    }

    fn on_share_heartbeat(
        &mut self,
        now: Now,
        request: &ShareHeartbeat,
        effects: &mut Effects,
    ) -> Result<ShareReply, GroupRejection> {
        request.check()?;
        let id = &request.group_id;
        if self.is_non_share_group(id) {
            return Err(not_found(format!("Group {id} is not a share group.")));
        }
        let is_new = !self.groups.contains(id);
        if is_new && request.is_leave() {
            return Err(not_found(format!("Share group {id} not found.")));
        }
        if is_new && !request.is_join() {
            return Err(must_rejoin(id, &request.member_id));
        }
        self.ensure_share_group(id);
        let Some((group, mut ctx)) = self.group_ctx::<ShareGroup>(now, id, effects) else {
            return Err(not_found(format!("Share group {id} not found.")));
        };
        if request.is_leave() {
            let member = &request.member_id;
            let known = group.members.get(member).ok_or_else(|| group.unknown_member(member))?;
            events::member_left(id, known.metadata.label(member));
            group.fence_member(&mut ctx, member);
            return Ok(ShareReply {
                member_id: Arc::clone(member),
                member_epoch: request.member_epoch,
                heartbeat_interval: Duration::ZERO,
                assignment: None,
                to_initialize: None,
            });
        }
        let reply = group.on_heartbeat(&mut ctx, request);
        if reply.is_err() && is_new {
            self.groups.remove_kind::<ShareGroup>(id);
        }
        reply
    }

    pub(super) fn on_share_deadline(
        &mut self,
        now: Now,
        id: &Arc<str>,
        kind: &TimerKind,
        effects: &mut Effects,
    ) {
        if let Some((group, mut ctx)) = self.group_ctx::<ShareGroup>(now, id, effects)
            && let Some(member) = group.expired_member(kind)
        {
            events::member_timed_out(id, group.members[&member].metadata.label(&member), kind);
            group.fence_member(&mut ctx, &member);
        }
    }

    fn describe_shares(&self, id: &Arc<str>) -> Result<DescribedShareGroup, GroupRejection> {
        match self.groups.get::<ShareGroup>(id) {
            Some(group) => Ok(group.describe(&self.image)),
            None if self.is_non_share_group(id) => {
                Err(not_found(format!("Group {id} is not a share group.")))
            }
            None => Err(not_found(format!("Group {id} not found."))),
        }
    }

    pub(super) fn replay_share_change(&mut self, id: &Arc<str>, change: ShareChange) {
        if matches!(change, ShareChange::Group(None)) {
            self.groups.remove_kind::<ShareGroup>(id);
        } else if let Some(group) = self.groups.get_mut::<ShareGroup>(id) {
            group.apply(change);
        } else if !change.is_tombstone() {
            self.ensure_share_group(id);
            self.replay_share_change(id, change);
        }
    }
}
