//! Creates and deletes a shard's streams groups, and routes requests to them. Assignments are computed
//! elsewhere.
//!
//! An application migrates from or to the classic protocol only while none of its threads run. One group type
//! then replaces the other, and the offsets are kept.

use std::sync::Arc;

use ottla_protocol::model::Now;

use super::GroupShard;
use super::consumers::{must_rejoin, not_found};
use crate::group::classic::{ClassicGroup, StepContext};
use crate::group::effects::Effects;
use crate::group::kind::GroupKind as _;
use crate::group::record::group_tombstone;
use crate::group::reply::GroupRejection;
use crate::group::streams::{
    DescribedStreamsGroup, StreamsChange, StreamsGroup, StreamsHeartbeat, StreamsReply,
};
use crate::group::timers::TimerKind;

impl GroupShard {
    pub(super) fn on_streams_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsHeartbeat,
        effects: &mut Effects,
    ) -> Result<StreamsReply, GroupRejection> {
        request.check()?;
        let id = &request.group_id;
        if !self.groups.has::<StreamsGroup>(id) {
            if request.is_join() {
                return self.on_first_heartbeat(now, request, effects);
            }
            if !request.is_leave() && self.is_free_for_streams(id) {
                return Err(must_rejoin(id, &request.member_id));
            }
            let exists = self.groups.contains(id);
            return Err(not_found(match exists {
                true => format!("Group {id} is not a streams group."),
                false => format!("Group {id} not found."),
            }));
        }
        let Some((group, mut ctx)) = self.group_ctx::<StreamsGroup>(now, id, effects) else {
            return Err(not_found(format!("Streams group {id} not found.")));
        };
        match request.is_leave() {
            true => group.on_leave(&mut ctx, request),
            false => group.on_heartbeat(&mut ctx, request),
        }
    }

    /// Whether the id is unused, or belongs to an empty classic group, which is what restored offsets have.
    fn is_free_for_streams(&self, id: &str) -> bool {
        self.groups.any(id).is_none_or(|group| {
            ClassicGroup::downcast(group).is_some_and(|classic| classic.check_delete().is_ok())
        })
    }

    /// Creates the streams group for a joining member, replacing an empty classic group if there is one.
    fn on_first_heartbeat(
        &mut self,
        now: Now,
        request: &StreamsHeartbeat,
        effects: &mut Effects,
    ) -> Result<StreamsReply, GroupRejection> {
        let id = &request.group_id;
        if !self.is_free_for_streams(id) {
            return Err(not_found(format!("Group {id} is not a streams group.")));
        }
        let written = effects.records.len();
        if self.groups.contains(id) {
            effects.records.push(group_tombstone(id));
        }
        let mut group = StreamsGroup::new(Arc::clone(id));
        let Self { settings, image, timers, rebalances, oversized, .. } = self;
        let mut ctx = StepContext { now, settings, image, timers, effects, rebalances, oversized };
        let reply = group.on_heartbeat(&mut ctx, request);
        match &reply {
            Ok(_) => self.groups.insert(id, group),
            Err(_) => effects.records.truncate(written),
        }
        reply
    }

    pub(super) fn on_streams_deadline(
        &mut self,
        now: Now,
        id: &Arc<str>,
        kind: &TimerKind,
        effects: &mut Effects,
    ) {
        if let Some((group, mut ctx)) = self.group_ctx::<StreamsGroup>(now, id, effects) {
            group.on_deadline(&mut ctx, kind);
        }
    }

    pub(super) fn describe_streams(
        &self,
        id: &Arc<str>,
    ) -> Result<DescribedStreamsGroup, GroupRejection> {
        match self.groups.get::<StreamsGroup>(id) {
            Some(group) => Ok(group.describe(&self.settings.streams, &self.image)),
            None if self.groups.contains(id) => {
                Err(not_found(format!("Group {id} is not a streams group.")))
            }
            None => Err(not_found(format!("Group {id} not found."))),
        }
    }

    pub(super) fn replay_streams(&mut self, id: &Arc<str>, change: StreamsChange) {
        if matches!(change, StreamsChange::Group(None)) {
            self.groups.remove_kind::<StreamsGroup>(id);
            self.ensure_group_for_offsets(id);
        } else if let Some(group) = self.groups.get_mut::<StreamsGroup>(id) {
            group.apply(change);
        } else if !change.is_tombstone() {
            // Any existing group is only a placeholder for offsets that were replayed earlier.
            let mut group = StreamsGroup::new(Arc::clone(id));
            group.apply(change);
            self.groups.insert(id, group);
        }
    }
}
