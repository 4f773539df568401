//! Streams groups within a shard.
//!
//! Owns: how one begins and ends. Never: decides what a member gets. An application moves from the classic
//! protocol, and back, while none of its threads run: then one kind of group takes the place of the other,
//! and the offsets stay.

use std::sync::Arc;

use ottla_protocol::model::Now;

use super::GroupShard;
use super::consumers::{must_rejoin, not_found};
use crate::group::classic::{ClassicGroup, Turn};
use crate::group::effects::Effects;
use crate::group::kind::GroupKind as _;
use crate::group::record::group_tombstone;
use crate::group::reply::Refusal;
use crate::group::streams::{
    DescribedStreamsGroup, StreamsBeat, StreamsChange, StreamsGroup, StreamsHeartbeat,
};
use crate::group::timers::TimerKind;

impl GroupShard {
    pub(super) fn on_streams_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsHeartbeat,
        effects: &mut Effects,
    ) -> Result<StreamsBeat, Refusal> {
        request.check()?;
        let id = &request.group_id;
        if !self.groups.has::<StreamsGroup>(id) {
            if request.joins() {
                return self.on_first_heartbeat(now, request, effects);
            }
            if !request.leaves() && self.is_free_for_streams(id) {
                return Err(must_rejoin(id, &request.member_id));
            }
            let is_there = self.groups.contains(id);
            return Err(not_found(match is_there {
                true => format!("Group {id} is not a streams group."),
                false => format!("Group {id} not found."),
            }));
        }
        let Some((group, mut turn)) = self.turn::<StreamsGroup>(now, id, effects) else {
            return Err(not_found(format!("Streams group {id} not found.")));
        };
        match request.leaves() {
            true => group.on_leave(&mut turn, request),
            false => group.on_heartbeat(&mut turn, request),
        }
    }

    /// Whether the id is unused, or belongs to an empty classic group, which is what restored offsets have.
    fn is_free_for_streams(&self, id: &str) -> bool {
        self.groups
            .any(id)
            .is_none_or(|group| ClassicGroup::of(group).is_some_and(|of| of.check_delete().is_ok()))
    }

    /// Makes the group that somebody joins, of nothing or of an empty classic one.
    fn on_first_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsHeartbeat,
        effects: &mut Effects,
    ) -> Result<StreamsBeat, Refusal> {
        let id = &request.group_id;
        if !self.is_free_for_streams(id) {
            return Err(not_found(format!("Group {id} is not a streams group.")));
        }
        let written = effects.records.len();
        if self.groups.contains(id) {
            effects.records.push(group_tombstone(id));
        }
        let mut group = StreamsGroup::new(Arc::clone(id));
        let Self { settings, image, timers, rebalances, .. } = self;
        let mut turn = Turn { now, settings, image, timers, effects, rebalances };
        let beat = group.on_heartbeat(&mut turn, request);
        match &beat {
            Ok(_) => self.groups.insert(id, group),
            Err(_) => effects.records.truncate(written),
        }
        beat
    }

    pub(super) fn on_streams_deadline(
        &mut self,
        now: Now,
        id: &Arc<str>,
        kind: &TimerKind,
        effects: &mut Effects,
    ) {
        if let Some((group, mut turn)) = self.turn::<StreamsGroup>(now, id, effects) {
            group.on_deadline(&mut turn, kind);
        }
    }

    pub(super) fn describe_streams(&self, id: &Arc<str>) -> Result<DescribedStreamsGroup, Refusal> {
        match self.groups.get::<StreamsGroup>(id) {
            Some(group) => Ok(group.described(&self.settings.streams, &self.image)),
            None if self.groups.contains(id) => {
                Err(not_found(format!("Group {id} is not a streams group.")))
            }
            None => Err(not_found(format!("Group {id} not found."))),
        }
    }

    pub(super) fn replay_streams(&mut self, id: &Arc<str>, change: StreamsChange) {
        if matches!(change, StreamsChange::Group(None)) {
            self.groups.remove_kind::<StreamsGroup>(id);
            self.keep_offsets(id);
        } else if let Some(group) = self.groups.get_mut::<StreamsGroup>(id) {
            group.apply(change);
        } else if !change.is_removal() {
            // What is there only held offsets, which were read before this.
            let mut group = StreamsGroup::new(Arc::clone(id));
            group.apply(change);
            self.groups.insert(id, group);
        }
    }
}
