//! Groups of the consumer protocol within a shard.
//!
//! Owns: how one begins, ends, and becomes a classic group or comes from one. Never: decides what a member
//! gets.
//! Invariant: no id has a group of both kinds.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::Now;

use super::GroupShard;
use crate::group::classic::{GroupState, Turn};
use crate::group::consumer::{Change, ConsumerGroup, LEAVES_FOR_A_WHILE};
use crate::group::effects::Effects;
use crate::group::events;
use crate::group::kind::Group;
use crate::group::record::{GroupValue, group_record, group_tombstone};
use crate::group::reply::{
    ConsumerBeat, DescribedConsumerGroup, GroupError, JoinReply, LeftMember, Refusal, Reply,
    SyncReply,
};
use crate::group::request::{
    ConsumerHeartbeat, HeartbeatRequest, JoinRequest, LeaveRequest, SyncRequest,
};
use crate::group::timers::TimerKind;
use crate::shard::ReplyToken;

pub(super) fn not_found(message: String) -> Refusal {
    Refusal::new(GroupError::GroupIdNotFound, message)
}

/// The error for a member whose group no longer exists, as after a restore. Kafka answers
/// GROUP_ID_NOT_FOUND, which is fatal to clients; on UNKNOWN_MEMBER_ID they join again.
pub(super) fn must_rejoin(group: &str, member: &str) -> Refusal {
    let message = format!("Member {member} is not a member of group {group}.");
    Refusal::new(GroupError::UnknownMemberId, message)
}

impl GroupShard {
    pub(super) fn on_consumer_heartbeat(
        &mut self,
        now: Now,
        request: &ConsumerHeartbeat,
        effects: &mut Effects,
    ) -> Result<ConsumerBeat, Refusal> {
        request.check(&self.settings.consumer)?;
        if request.leaves() {
            return self.on_consumer_leave(now, request, effects);
        }
        let is_new = !self.groups.has::<ConsumerGroup>(&request.group_id);
        if is_new {
            self.open(now, request, effects)?;
        }
        let Some((group, mut turn)) = self.turn::<ConsumerGroup>(now, &request.group_id, effects)
        else {
            return Err(not_found(format!("Consumer group {} not found.", request.group_id)));
        };
        let beat = group.on_heartbeat(&mut turn, request);
        if beat.is_err() && is_new && group.members.is_empty() {
            self.groups.remove(&request.group_id);
            self.keep_offsets(&request.group_id);
        }
        beat
    }

    /// Makes the group that somebody joins, of nothing or of a classic one.
    fn open(
        &mut self,
        now: Now,
        request: &ConsumerHeartbeat,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let id = &request.group_id;
        let other_kind = || not_found(format!("Group {id} is not a consumer group."));
        let Self { settings, image, timers, groups, rebalances, .. } = self;
        let classic = match groups.any_mut(id) {
            Some(Group::Classic(classic)) => classic,
            Some(_) => return Err(other_kind()),
            None if request.joins() => {
                groups.insert(id, ConsumerGroup::new(Arc::clone(id)));
                return Ok(());
            }
            None => return Err(must_rejoin(id, &request.member_id)),
        };
        if !request.joins() {
            // It may have been silent while its group became a classic one. Kafka says the same as to a
            // member of no group, by which clients end; so they join again.
            let message = format!("Group {id} is a classic group now: join it again.");
            return Err(Refusal::new(GroupError::UnknownMemberId, message));
        }
        let group = if classic.state == GroupState::Empty {
            effects.records.push(group_tombstone(id));
            ConsumerGroup::new(Arc::clone(id))
        } else {
            // What the classic group had to wait for is over in any case that is served.
            let mut turn = Turn { now, settings, image, timers, effects, rebalances };
            let records = turn.effects.records.len();
            let group = ConsumerGroup::from_classic(classic, &mut turn).ok_or_else(other_kind)?;
            turn.effects.records.insert(records, group_tombstone(id));
            group
        };
        self.timers.cancel_group(id);
        self.groups.insert(id, group);
        if let Some((group, mut turn)) = self.turn::<ConsumerGroup>(now, id, effects) {
            group.resume(&mut turn);
        }
        Ok(())
    }

    fn on_consumer_leave(
        &mut self,
        now: Now,
        request: &ConsumerHeartbeat,
        effects: &mut Effects,
    ) -> Result<ConsumerBeat, Refusal> {
        let id = &request.group_id;
        let is_there = self.groups.contains(id);
        let Some((group, mut turn)) = self.turn::<ConsumerGroup>(now, id, effects) else {
            return Err(not_found(match is_there {
                true => format!("Group {id} is not a consumer group."),
                false => format!("Group {id} not found."),
            }));
        };
        let member_id = group.leaving(request)?;
        events::member_left(id, &member_id);
        if request.member_epoch == LEAVES_FOR_A_WHILE {
            group.pause(&mut turn, &member_id);
        } else {
            self.dismiss(now, id, &[Arc::clone(&member_id)], effects);
        }
        Ok(ConsumerBeat {
            member_id,
            member_epoch: request.member_epoch,
            heartbeat_interval: Duration::ZERO,
            assignment: None,
        })
    }

    /// Takes members out of a consumer group.
    fn dismiss(&mut self, now: Now, id: &Arc<str>, members: &[Arc<str>], effects: &mut Effects) {
        if !self.become_classic(now, id, members, effects)
            && let Some((group, mut turn)) = self.turn::<ConsumerGroup>(now, id, effects)
        {
            group.dismiss(&mut turn, members);
        }
    }

    /// Where only classic members are left without these, they have a classic group again. False where they
    /// go on as they are.
    fn become_classic(
        &mut self,
        now: Now,
        id: &Arc<str>,
        without: &[Arc<str>],
        effects: &mut Effects,
    ) -> bool {
        let Self { settings, image, timers, groups, rebalances, .. } = self;
        let mut turn = Turn { now, settings, image, timers, effects, rebalances };
        let Some(group) = groups.get_mut::<ConsumerGroup>(id) else { return false };
        if !group.is_classic_without(without, settings) {
            return false;
        }
        let mut classic = group.to_classic(&turn, without);
        let value = classic.to_value();
        if group_record(id, &value).size() > settings.record_bytes_max {
            // A classic group has all of its members in one record, which these do not fit in.
            return false;
        }
        group.bury(&mut turn);
        // Its members are written with their next assignment. A coordinator that takes over before that has
        // them join again; otherwise they would go on without what the others had.
        let nobody = GroupValue { members: Vec::new(), leader: None, protocol: None, ..value };
        turn.effects.records.push(group_record(id, &nobody));
        let members: Vec<Arc<str>> = classic.members.keys().cloned().collect();
        for member in &members {
            classic.renew_session(&mut turn, member);
        }
        // From now on one of them assigns, and what those who left had is for the others.
        classic.prepare_rebalance(&mut turn);
        groups.insert(id, classic);
        true
    }

    pub(super) fn on_consumer_deadline(
        &mut self,
        now: Now,
        id: &Arc<str>,
        kind: &TimerKind,
        effects: &mut Effects,
    ) {
        let expired = self.groups.get::<ConsumerGroup>(id).and_then(|group| group.expires(kind));
        if let Some(member) = expired {
            events::member_timed_out(id, &member, kind);
            self.dismiss(now, id, &[member], effects);
        }
    }

    pub(super) fn describe_consumers(
        &self,
        id: &Arc<str>,
    ) -> Result<DescribedConsumerGroup, Refusal> {
        match self.groups.get::<ConsumerGroup>(id) {
            Some(group) => Ok(group.described(&self.settings.consumer, &self.image)),
            None if self.groups.contains(id) => {
                Err(not_found(format!("Group {id} is not a consumer group.")))
            }
            None => Err(not_found(format!("Group {id} not found."))),
        }
    }

    /// An empty group of another kind makes room for a classic one of its name; its offsets stay.
    pub(super) fn make_room(&mut self, now: Now, id: &Arc<str>, effects: &mut Effects) {
        let makes_room = match self.groups.any(id) {
            Some(Group::Consumer(group)) => group.members.is_empty(),
            Some(Group::Streams(group)) => group.members.is_empty(),
            Some(Group::Classic(_) | Group::Share(_)) | None => false,
        };
        if makes_room {
            self.drop_group(now, id, effects);
            self.keep_offsets(id);
        }
    }

    pub(super) fn replay_change(&mut self, id: &Arc<str>, change: Change) {
        let is_gone = matches!(change, Change::Group(None));
        // A tombstone that outlived its group says nothing.
        let takes_away = match &change {
            Change::Group(of) => of.is_none(),
            Change::TargetEpoch(of) => of.is_none(),
            Change::Member(_, of) => of.is_none(),
            Change::Target(_, of) => of.is_none(),
            Change::Current(_, of) => of.is_none(),
            Change::Expression(_, of) => of.is_none(),
            Change::PartitionMetadata => true,
        };
        if is_gone {
            self.groups.remove_kind::<ConsumerGroup>(id);
            self.keep_offsets(id);
        } else if let Some(group) = self.groups.get_mut::<ConsumerGroup>(id) {
            group.apply(change);
        } else if !takes_away {
            // What is there only held offsets, which were read before this.
            let mut group = ConsumerGroup::new(Arc::clone(id));
            group.apply(change);
            self.groups.insert(id, group);
        }
    }

    // Members of the classic protocol; `None` where the group is no consumer group.

    pub(super) fn classic_join(
        &mut self,
        now: Now,
        token: ReplyToken,
        request: &JoinRequest,
        effects: &mut Effects,
    ) -> Option<()> {
        // Whoever comes with an id was a member of another group.
        if request.member_id.is_empty() {
            self.make_room(now, &request.group_id, effects);
        }
        let (group, mut turn) = self.turn::<ConsumerGroup>(now, &request.group_id, effects)?;
        let reply = match group.members.is_empty() {
            true => JoinReply::refused(Arc::clone(&request.member_id), GroupError::UnknownMemberId),
            false => group.on_classic_join(&mut turn, request),
        };
        let has_joined = reply.error.is_none();
        effects.reply(token, Reply::Join(reply));
        if has_joined {
            // It may have taken the place of the last static member that spoke the new protocol.
            self.become_classic(now, &request.group_id, &[], effects);
        }
        Some(())
    }

    pub(super) fn classic_sync(
        &mut self,
        now: Now,
        request: &SyncRequest,
        effects: &mut Effects,
    ) -> Option<SyncReply> {
        let (group, mut turn) = self.turn::<ConsumerGroup>(now, &request.group_id, effects)?;
        Some(group.on_classic_sync(&mut turn, request).unwrap_or_else(SyncReply::refused))
    }

    pub(super) fn classic_heartbeat(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
        effects: &mut Effects,
    ) -> Option<Result<(), GroupError>> {
        let (group, mut turn) = self.turn::<ConsumerGroup>(now, &request.group_id, effects)?;
        Some(group.on_classic_heartbeat(&mut turn, request))
    }

    pub(super) fn classic_leave(
        &mut self,
        now: Now,
        request: &LeaveRequest,
        effects: &mut Effects,
    ) -> Option<Vec<LeftMember>> {
        let leaving = self
            .groups
            .get::<ConsumerGroup>(&request.group_id)?
            .leaving_by_request(&request.members);
        let (answers, ids): (Vec<LeftMember>, Vec<Option<Arc<str>>>) = leaving.into_iter().unzip();
        let mut ids: Vec<Arc<str>> = ids.into_iter().flatten().collect();
        ids.sort();
        ids.dedup();
        if !ids.is_empty() {
            ids.iter().for_each(|member| events::member_left(&request.group_id, member));
            self.dismiss(now, &request.group_id, &ids, effects);
        }
        Some(answers)
    }
}
