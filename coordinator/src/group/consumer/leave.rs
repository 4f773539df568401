//! Removes members from a consumer group when they leave or time out.
//!
//! The downgrade to a classic group is decided in `migration`.

use std::sync::Arc;

use ottla_protocol::model::MonoTime;

use super::ConsumerGroup;
use super::heartbeat::{STATIC_LEAVE_EPOCH, fenced, unknown_instance};
use super::record::{ConsumerChange, GroupEpoch, TargetEpoch};
use super::target::metadata_hash;
use crate::group::classic::StepContext;
use crate::group::members::millis;
use crate::group::model::consumer_member::{CurrentAssignment, MemberState};
use crate::group::model::partitions::OwnedPartitions;
use crate::group::reply::GroupRejection;
use crate::group::request::ConsumerHeartbeat;
use crate::group::timers::TimerKind;

impl ConsumerGroup {
    /// Resolves the member that requests to leave.
    pub(crate) fn leaving_member(
        &self,
        request: &ConsumerHeartbeat,
    ) -> Result<Arc<str>, GroupRejection> {
        let id = &request.member_id;
        let Some(instance) = &request.instance_id else {
            let known = self.members.contains_key(id);
            return if known { Ok(Arc::clone(id)) } else { Err(self.unknown_member(id)) };
        };
        match self.static_member(instance) {
            None => Err(unknown_instance(instance)),
            Some((owner, _)) if owner == id => Ok(Arc::clone(owner)),
            Some((owner, _)) => Err(fenced(id, instance, owner)),
        }
    }

    /// Handles a static member's temporary leave. It keeps its assignment until its session expires.
    pub(crate) fn leave_temporarily(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        let Some(member) = self.members.get(id) else { return };
        let current = CurrentAssignment {
            epoch: STATIC_LEAVE_EPOCH,
            revoking: OwnedPartitions::new(),
            ..member.current.clone()
        };
        self.write_change(ctx, ConsumerChange::Current(Arc::clone(id), Some(current)));
    }

    /// Notes that a member is about to leave. Later leaves do not postpone the same assignment further.
    pub(crate) const fn note_leave(&mut self, now: MonoTime) {
        if self.epoch <= self.target.epoch {
            self.left_at = Some(now);
        }
    }

    /// Removes members and bumps the group epoch, so that their partitions are reassigned.
    pub(crate) fn fence_members(&mut self, ctx: &mut StepContext<'_>, ids: &[Arc<str>]) {
        for id in ids {
            self.remove(ctx, id);
        }
        self.drop_unused_regexes(ctx);
        let metadata_hash = metadata_hash(&self.subscribed(), ctx.image);
        let epoch = self.epoch.saturating_add(1);
        self.changed_at = Some(ctx.now.mono);
        ctx.rebalances.consumer.increment();
        self.write_change(ctx, ConsumerChange::Group(Some(GroupEpoch { epoch, metadata_hash })));
        if self.members.is_empty() {
            let target = TargetEpoch { epoch, computed_at: ctx.now.wall };
            self.write_change(ctx, ConsumerChange::TargetEpoch(Some(target)));
        }
    }

    /// Writes a member's tombstones and cancels its timers.
    pub(super) fn remove(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        if let Some(member) = self.members.get(id) {
            let epoch = member.current.epoch;
            ctx.timers.cancel(&self.id, TimerKind::Revocation(Arc::clone(id), epoch));
        }
        for kind in [TimerKind::Session, TimerKind::ClassicJoin, TimerKind::ClassicSync] {
            ctx.timers.cancel(&self.id, kind(Arc::clone(id)));
        }
        self.write_change(ctx, ConsumerChange::Current(Arc::clone(id), None));
        self.write_change(ctx, ConsumerChange::Target(Arc::clone(id), None));
        self.write_change(ctx, ConsumerChange::Member(Arc::clone(id), None));
    }

    /// The member that an expired timer removes from the group, if any.
    pub(crate) fn expired_member(&self, kind: &TimerKind) -> Option<Arc<str>> {
        let (TimerKind::Session(id)
        | TimerKind::ClassicJoin(id)
        | TimerKind::ClassicSync(id)
        | TimerKind::Revocation(id, _)) = kind
        else {
            return None;
        };
        let member = self.members.get(id)?;
        let is_expired = match kind {
            TimerKind::Revocation(_, epoch) => {
                member.current.state == MemberState::Unrevoked && member.current.epoch == *epoch
            }
            // The member may have switched to the consumer protocol since the timer was set.
            TimerKind::ClassicJoin(_) | TimerKind::ClassicSync(_) => member.is_classic(),
            _ => true,
        };
        is_expired.then(|| Arc::clone(id))
    }

    /// Starts the members' timers after the group is loaded.
    pub(crate) fn resume(&self, ctx: &mut StepContext<'_>) {
        let settings = ctx.settings.consumer.for_group(&self.id, ctx.image);
        for (id, member) in &self.members {
            let session = match &member.metadata.classic {
                Some(classic) => millis(classic.session_timeout_ms),
                None => settings.session_timeout,
            };
            let kind = TimerKind::Session(Arc::clone(id));
            ctx.timers.schedule(&self.id, kind, ctx.now.mono.plus(session));
            if member.current.state == MemberState::Unrevoked && !member.is_classic() {
                let timeout = millis(member.metadata.rebalance_timeout_ms);
                let kind = TimerKind::Revocation(Arc::clone(id), member.current.epoch);
                ctx.timers.schedule(&self.id, kind, ctx.now.mono.plus(timeout));
            }
        }
    }
}
