//! Estimates the memory that a request would add to a shard's groups. The runtime decides whether it may.

use std::sync::Arc;

use super::GroupShard;
use crate::group::request::{Input, ShareInput};
use crate::heap_size::HeapSize as _;
use crate::shard::MemoryDemand;

/// A new member, apart from what its request brings.
const MEMBER_BYTES: usize = 1 << 10;

impl GroupShard {
    pub(super) fn demand_of(&self, input: &Input) -> MemoryDemand {
        let growth = match input {
            Input::CommitOffsets(_, request)
            | Input::CommitInTransaction(_, _, request)
            | Input::MirrorOffsets(_, request, _) => {
                let bytes = self.offsets.growth(request, self.settings.offset_metadata_max);
                Some((&request.group_id, bytes))
            }
            Input::Share(ShareInput::AlterOffsets(_, id, _)) => Some((id, id.heap_bytes())),
            _ => self.member_growth(input),
        };
        match growth {
            None | Some((_, 0)) => MemoryDemand::None,
            Some((id, bytes)) if self.groups.contains(id) => MemoryDemand::Growth(bytes),
            Some((_, bytes)) => MemoryDemand::New(bytes),
        }
    }

    /// The group, and the bytes that a member adds to it by joining or by subscribing to more.
    pub(super) fn member_growth<'a>(&self, input: &'a Input) -> Option<(&'a Arc<str>, usize)> {
        let (group, member, may_join, bytes) = match input {
            Input::Join(_, join) => {
                let bytes = join.protocols.heap_bytes() + join.client_id.len();
                (&join.group_id, &join.member_id, true, bytes)
            }
            Input::ConsumerHeartbeat(_, beat) if !beat.is_leave() => {
                let bytes = beat.topics.heap_bytes() + beat.regex.heap_bytes();
                (&beat.group_id, &beat.member_id, beat.is_join(), bytes)
            }
            Input::Share(ShareInput::Heartbeat(_, beat)) if !beat.is_leave() => {
                (&beat.group_id, &beat.member_id, beat.is_join(), beat.topics.heap_bytes())
            }
            Input::StreamsHeartbeat(_, beat) if !beat.is_leave() => {
                (&beat.group_id, &beat.member_id, beat.is_join(), beat.client_tags.heap_bytes())
            }
            _ => return None,
        };
        if bytes == 0 && !may_join {
            return None;
        }
        match self.groups.any(group).and_then(|group| group.member_bytes(member)) {
            Some(known) => Some((group, bytes.saturating_sub(known))),
            None => may_join.then_some((group, bytes + MEMBER_BYTES)),
        }
    }
}
