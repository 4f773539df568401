//! The end of a membership of a streams group: by the member's own word, or by its silence.
//!
//! Owns: leaving, expiry, and what the group is afterwards. Never: removes the group; the shard does.

use std::sync::Arc;
use std::time::Duration;

use super::heartbeat::{LEAVES_FOR_A_WHILE, StreamsBeat, StreamsHeartbeat};
use super::member::{CurrentTasks, StreamsMemberState};
use super::record::{StreamsChange, StreamsEpoch};
use super::{HeldTasks, StreamsGroup};
use crate::group::classic::Turn;
use crate::group::consumer::TargetEpoch;
use crate::group::events;
use crate::group::members::millis;
use crate::group::reply::Refusal;
use crate::group::timers::TimerKind;

impl StreamsGroup {
    /// # Errors
    /// If the member is not there, or another one has its instance id.
    pub(crate) fn on_leave(
        &mut self,
        turn: &mut Turn<'_>,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsBeat, Refusal> {
        let id = &request.member_id;
        match &request.instance_id {
            Some(instance) => self.check_instance(id, instance)?,
            None if self.members.contains_key(id) => {}
            None => return Err(self.unknown_member(id)),
        }
        if request.shutdown_application {
            self.ended_by.get_or_insert_with(|| Arc::clone(id));
        }
        events::member_left(&self.id, id);
        if request.member_epoch == LEAVES_FOR_A_WHILE {
            self.pause(turn, id);
        } else {
            self.dismiss(turn, id);
        }
        Ok(StreamsBeat {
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

    /// A static member leaves and will be back: it keeps its place until its session ends.
    fn pause(&mut self, turn: &mut Turn<'_>, id: &Arc<str>) {
        let Some(member) = self.members.get(id) else { return };
        let mut assigned = member.current.assigned.clone();
        assigned.active.values_mut().for_each(|since| *since = 0);
        let current = CurrentTasks {
            epoch: LEAVES_FOR_A_WHILE,
            revoking: HeldTasks::default(),
            assigned,
            ..member.current.clone()
        };
        self.change(turn, StreamsChange::Current(Arc::clone(id), Some(current)));
    }

    /// Takes a member out; the others share what it had.
    pub(crate) fn dismiss(&mut self, turn: &mut Turn<'_>, id: &Arc<str>) {
        self.remove(turn, id);
        let epoch = self.epoch.epoch.saturating_add(1);
        let next = StreamsEpoch { epoch, ..self.epoch.clone() };
        self.changed_at = Some(turn.now.mono);
        turn.rebalances.streams.add();
        self.change(turn, StreamsChange::Group(Some(next)));
        if self.members.is_empty() {
            turn.timers.cancel(&self.id, TimerKind::Join);
            let nothing = TargetEpoch { epoch, made_at: turn.now.wall };
            self.change(turn, StreamsChange::TargetEpoch(Some(nothing)));
        }
    }

    /// Takes a member out of the records, and its deadlines away.
    pub(super) fn remove(&mut self, turn: &mut Turn<'_>, id: &Arc<str>) {
        if let Some(member) = self.members.get(id) {
            let kind = TimerKind::Revocation(Arc::clone(id), member.current.epoch);
            turn.timers.cancel(&self.id, kind);
        }
        turn.timers.cancel(&self.id, TimerKind::Session(Arc::clone(id)));
        self.change(turn, StreamsChange::Current(Arc::clone(id), None));
        self.change(turn, StreamsChange::Target(Arc::clone(id), None));
        self.change(turn, StreamsChange::Member(Arc::clone(id), None));
    }

    /// A deadline has come, which may end somebody's membership.
    pub(crate) fn on_deadline(&mut self, turn: &mut Turn<'_>, kind: &TimerKind) {
        let member = match kind {
            TimerKind::Join => return self.on_initial_deadline(turn),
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
            TimerKind::Sync | TimerKind::JoinAgain(_) | TimerKind::SyncAgain(_) => return,
        };
        if self.members.contains_key(member) {
            events::member_timed_out(&self.id, member, kind);
            self.dismiss(turn, member);
        }
    }

    /// Begins the sessions of a group that was read from the log.
    pub(crate) fn resume(&self, turn: &mut Turn<'_>) {
        let settings = turn.settings.streams.of_group(&self.id, turn.image);
        for (id, member) in &self.members {
            let session = turn.now.mono.plus(settings.session_timeout);
            turn.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), session);
            if member.current.state == StreamsMemberState::Unrevoked {
                let timeout = millis(member.metadata.rebalance_timeout_ms);
                let kind = TimerKind::Revocation(Arc::clone(id), member.current.epoch);
                turn.timers.schedule(&self.id, kind, turn.now.mono.plus(timeout));
            }
        }
    }

    /// Writes that the group is gone.
    pub(crate) fn bury(&mut self, turn: &mut Turn<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in &ids {
            self.remove(turn, id);
        }
        self.change(turn, StreamsChange::TargetEpoch(None));
        self.change(turn, StreamsChange::Group(None));
        self.change(turn, StreamsChange::Topology(None));
        turn.timers.cancel_group(&self.id);
    }
}
