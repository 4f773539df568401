//! Removes members from a streams group when they leave or time out. The shard removes the group itself.

use std::sync::Arc;
use std::time::Duration;

use super::heartbeat::STATIC_LEAVE_EPOCH;
use super::record::{StreamsChange, StreamsEpoch};
use super::{HeldTasks, StreamsGroup};
use crate::group::classic::StepContext;
use crate::group::consumer::TargetEpoch;
use crate::group::events;
use crate::group::members::millis;
use crate::group::model::streams_member::{CurrentTasks, StreamsMemberState};
use crate::group::reply::{GroupRejection, StreamsReply};
use crate::group::request::StreamsHeartbeat;
use crate::group::timers::TimerKind;

impl StreamsGroup {
    /// # Errors
    /// The member is unknown, or another member has its instance id.
    pub(crate) fn on_leave(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsReply, GroupRejection> {
        let id = &request.member_id;
        match &request.instance_id {
            Some(instance) => self.check_instance(id, instance)?,
            None if self.members.contains_key(id) => {}
            None => return Err(self.unknown_member(id)),
        }
        if request.shutdown_application {
            self.shutdown_by.get_or_insert_with(|| Arc::clone(id));
        }
        if let Some(member) = self.members.get(id) {
            events::member_left(&self.id, member.metadata.label(id));
        }
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            self.leave_temporarily(ctx, id);
        } else {
            self.fence_member(ctx, id);
        }
        Ok(StreamsReply {
            member_id: Arc::clone(id),
            member_epoch: request.member_epoch,
            heartbeat_interval: Duration::ZERO,
            task_offset_interval: Duration::ZERO,
            acceptable_recovery_lag: None,
            status: Vec::new(),
            tasks: None,
            endpoint_epoch: 0,
            endpoints: None,
            missing_topics: Vec::new(),
        })
    }

    /// Handles a static member's temporary leave. It keeps its assignment until its session expires.
    fn leave_temporarily(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        let Some(member) = self.members.get(id) else { return };
        let mut assigned = member.current.assigned.clone();
        assigned.active.values_mut().for_each(|since| *since = 0);
        let current = CurrentTasks {
            epoch: STATIC_LEAVE_EPOCH,
            revoking: HeldTasks::default(),
            assigned,
            ..member.current.clone()
        };
        self.write_change(ctx, StreamsChange::Current(Arc::clone(id), Some(current)));
    }

    /// Removes a member and bumps the group epoch, so that its tasks are reassigned.
    pub(crate) fn fence_member(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        self.remove(ctx, id);
        let epoch = self.epoch.epoch.saturating_add(1);
        let next = StreamsEpoch { epoch, ..self.epoch.clone() };
        self.changed_at = Some(ctx.now.mono);
        ctx.rebalances.streams.increment();
        self.write_change(ctx, StreamsChange::Group(Some(next)));
        if self.members.is_empty() {
            ctx.timers.cancel(&self.id, TimerKind::Join);
            let target = TargetEpoch { epoch, computed_at: ctx.now.wall };
            self.write_change(ctx, StreamsChange::TargetEpoch(Some(target)));
        }
    }

    /// Writes a member's tombstones and cancels its timers.
    pub(super) fn remove(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        if let Some(member) = self.members.get(id) {
            let kind = TimerKind::Revocation(Arc::clone(id), member.current.epoch);
            ctx.timers.cancel(&self.id, kind);
        }
        ctx.timers.cancel(&self.id, TimerKind::Session(Arc::clone(id)));
        self.write_change(ctx, StreamsChange::Current(Arc::clone(id), None));
        self.write_change(ctx, StreamsChange::Target(Arc::clone(id), None));
        self.write_change(ctx, StreamsChange::Member(Arc::clone(id), None));
    }

    /// Handles an expired timer, which may remove a member.
    pub(crate) fn on_deadline(&mut self, ctx: &mut StepContext<'_>, kind: &TimerKind) {
        let member = match kind {
            TimerKind::Join => return self.on_initial_deadline(ctx),
            TimerKind::Session(id) => id,
            TimerKind::Revocation(id, epoch) => {
                let is_late = |current: &CurrentTasks| {
                    current.state == StreamsMemberState::Unrevoked && current.epoch == *epoch
                };
                match self.members.get(id) {
                    Some(member) if is_late(&member.current) => id,
                    _ => return,
                }
            }
            TimerKind::Sync | TimerKind::ClassicJoin(_) | TimerKind::ClassicSync(_) => return,
        };
        if let Some(known) = self.members.get(member) {
            events::member_timed_out(&self.id, known.metadata.label(member), kind);
            self.fence_member(ctx, member);
        }
    }

    /// Starts the members' timers after the group is loaded.
    pub(crate) fn resume(&self, ctx: &mut StepContext<'_>) {
        let settings = ctx.settings.streams.for_group(&self.id, ctx.image);
        for (id, member) in &self.members {
            let session = ctx.now.mono.plus(settings.session_timeout);
            ctx.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), session);
            if member.current.state == StreamsMemberState::Unrevoked {
                let timeout = millis(member.metadata.rebalance_timeout_ms);
                let kind = TimerKind::Revocation(Arc::clone(id), member.current.epoch);
                ctx.timers.schedule(&self.id, kind, ctx.now.mono.plus(timeout));
            }
        }
    }

    /// Writes tombstones for all of the group's records.
    pub(crate) fn write_tombstones(&mut self, ctx: &mut StepContext<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in &ids {
            self.remove(ctx, id);
        }
        self.write_change(ctx, StreamsChange::TargetEpoch(None));
        self.write_change(ctx, StreamsChange::Group(None));
        self.write_change(ctx, StreamsChange::Topology(None));
        ctx.timers.cancel_group(&self.id);
    }
}
