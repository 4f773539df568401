//! Share groups within a shard.
//!
//! Owns: how one begins and ends, and the way of requests to it. Never: decides what a member reads.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::Now;

use super::GroupShard;
use super::consumers::must_rejoin;
use crate::group::classic::Turn;
use crate::group::effects::Effects;
use crate::group::events;
use crate::group::reply::{DescribedShareGroup, GroupError, Refusal, Reply, ShareBeat};
use crate::group::request::{ShareHeartbeat, ShareInput};
use crate::group::share::{ShareBeginning, ShareChange, ShareGroup, SharePartitions};
use crate::group::timers::TimerKind;

fn not_found(message: String) -> Refusal {
    Refusal::new(GroupError::GroupIdNotFound, message)
}

impl GroupShard {
    /// Whether the id is a group's of another kind.
    fn is_of_others(&self, id: &str) -> bool {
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
            ShareInput::Begun(token, id) => {
                let group = self.groups.get::<ShareGroup>(&id).ok_or(GroupError::GroupIdNotFound);
                let begun = group.map(|group| group.beginning(group.begun(&self.image)));
                (token, Reply::SharePartitions(begun))
            }
            ShareInput::Began(token, id, beginning) => {
                let of_group = |group: &mut ShareGroup, turn: &mut Turn<'_>| {
                    group.began(turn, &beginning);
                    Ok(beginning)
                };
                (token, self.with_share_group(now, &id, effects, of_group))
            }
            ShareInput::Outgrow(token, id, beginning, known) => {
                let of_group = |group: &mut ShareGroup, turn: &mut Turn<'_>| {
                    Ok(group.outgrow(turn, beginning, known))
                };
                (token, self.with_share_group(now, &id, effects, of_group))
            }
            ShareInput::Move(token, id, partitions) => {
                if !self.is_of_others(&id) && !id.is_empty() {
                    // It may be told where to begin before its first member comes.
                    self.ensure_share_group(&id);
                }
                let of_group =
                    |group: &mut ShareGroup, turn: &mut Turn<'_>| group.move_to(turn, partitions);
                (token, self.with_share_group(now, &id, effects, of_group))
            }
            ShareInput::Forget(token, id, topics) => {
                let of_group = |group: &mut ShareGroup, turn: &mut Turn<'_>| {
                    let gone = group.forget(turn, topics.as_deref())?;
                    Ok(group.beginning(gone))
                };
                (token, self.with_share_group(now, &id, effects, of_group))
            }
            ShareInput::Forgot(token, id, topics) => {
                let of_group = |group: &mut ShareGroup, turn: &mut Turn<'_>| {
                    group.forgot(turn, &topics);
                    Ok(group.beginning(SharePartitions::new()))
                };
                (token, self.with_share_group(now, &id, effects, of_group))
            }
        };
        effects.reply(token, reply);
    }

    fn with_share_group(
        &mut self,
        now: Now,
        id: &str,
        effects: &mut Effects,
        then: impl FnOnce(&mut ShareGroup, &mut Turn<'_>) -> Result<ShareBeginning, GroupError>,
    ) -> Reply {
        let found = self.turn::<ShareGroup>(now, id, effects).ok_or(GroupError::GroupIdNotFound);
        Reply::SharePartitions(found.and_then(|(group, mut turn)| then(group, &mut turn)))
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
    ) -> Result<ShareBeat, Refusal> {
        request.check()?;
        let id = &request.group_id;
        if self.is_of_others(id) {
            return Err(not_found(format!("Group {id} is not a share group.")));
        }
        let is_new = !self.groups.contains(id);
        if is_new && request.leaves() {
            return Err(not_found(format!("Share group {id} not found.")));
        }
        if is_new && !request.joins() {
            return Err(must_rejoin(id, &request.member_id));
        }
        self.ensure_share_group(id);
        let Some((group, mut turn)) = self.turn::<ShareGroup>(now, id, effects) else {
            return Err(not_found(format!("Share group {id} not found.")));
        };
        if request.leaves() {
            let member = &request.member_id;
            if !group.members.contains_key(member) {
                return Err(group.unknown_member(member));
            }
            events::member_left(id, member);
            group.dismiss(&mut turn, member);
            return Ok(ShareBeat {
                member_id: Arc::clone(member),
                member_epoch: request.member_epoch,
                heartbeat_interval: Duration::ZERO,
                assignment: None,
                begins: None,
            });
        }
        let beat = group.on_heartbeat(&mut turn, request);
        if beat.is_err() && is_new {
            self.groups.remove_kind::<ShareGroup>(id);
        }
        beat
    }

    pub(super) fn on_share_deadline(
        &mut self,
        now: Now,
        id: &Arc<str>,
        kind: &TimerKind,
        effects: &mut Effects,
    ) {
        if let Some((group, mut turn)) = self.turn::<ShareGroup>(now, id, effects)
            && let Some(member) = group.expires(kind)
        {
            events::member_timed_out(id, &member, kind);
            group.dismiss(&mut turn, &member);
        }
    }

    fn describe_shares(&self, id: &Arc<str>) -> Result<DescribedShareGroup, Refusal> {
        match self.groups.get::<ShareGroup>(id) {
            Some(group) => Ok(group.described(&self.image)),
            None if self.is_of_others(id) => {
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
        } else if !change.takes_away() {
            self.ensure_share_group(id);
            self.replay_share_change(id, change);
        }
    }
}
