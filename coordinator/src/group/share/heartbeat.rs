//! Handles ShareGroupHeartbeat, like `GroupMetadataManager.shareGroupHeartbeat`.
//!
//! Validates the request, admits the member, updates the group and builds the reply. The shard creates and
//! deletes the group.

use std::sync::Arc;
use std::time::Duration;

use super::{ShareAssignment, ShareChange, ShareGroup, ShareMemberMetadata, ShareStateInit};
use crate::group::classic::StepContext;
use crate::group::join::NAME_MAX;
use crate::group::reply::{GroupError, GroupRejection, ShareReply};
use crate::group::request::ShareHeartbeat;
use crate::group::timers::TimerKind;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// How long heartbeats stay fast after the group's last change, and their interval in that period.
const FAST_PERIOD: Duration = Duration::from_secs(10);
const FAST_INTERVAL: Duration = Duration::from_secs(1);

fn invalid(message: &str) -> GroupRejection {
    GroupRejection::new(GroupError::InvalidRequest, message)
}

impl ShareHeartbeat {
    pub(crate) const fn is_join(&self) -> bool {
        self.member_epoch == JOIN_EPOCH
    }

    pub(crate) const fn is_leave(&self) -> bool {
        self.member_epoch == LEAVE_EPOCH
    }

    /// Validates the request, independently of the group's state.
    pub(crate) fn check(&self) -> Result<(), GroupRejection> {
        if self.group_id.is_empty() {
            return Err(invalid("GroupId can't be empty."));
        }
        if self.member_id.is_empty() {
            return Err(invalid("MemberId can't be empty."));
        }
        if self.rack_id.as_ref().is_some_and(|rack| rack.is_empty()) {
            return Err(invalid("RackId can't be empty."));
        }
        if self.group_id.len() > NAME_MAX || self.member_id.len() > NAME_MAX {
            return Err(invalid("The group's or member's id is too long."));
        }
        if self.member_epoch < LEAVE_EPOCH {
            return Err(invalid("MemberEpoch is invalid."));
        }
        let no_topics = "SubscribedTopicNames must be set in first request.";
        match &self.topics {
            // librdkafka can leave them out if it subscribes just after it left, and then joins again.
            None if self.is_join() => {
                Err(GroupRejection::new(GroupError::UnknownMemberId, no_topics))
            }
            Some(topics) if self.is_join() && topics.is_empty() => Err(invalid(no_topics)),
            _ => Ok(()),
        }
    }

    fn merged_metadata(&self, before: &ShareMemberMetadata) -> ShareMemberMetadata {
        ShareMemberMetadata {
            rack_id: self.rack_id.clone().or_else(|| before.rack_id.clone()),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            topics: match &self.topics {
                Some(topics) => topics.iter().cloned().collect(),
                None => before.topics.clone(),
            },
        }
    }
}

impl ShareGroup {
    /// # Errors
    /// On error, the group is unchanged.
    pub(crate) fn on_heartbeat(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &ShareHeartbeat,
    ) -> Result<ShareReply, GroupRejection> {
        let id = &request.member_id;
        self.admit(ctx, request)?;
        let before = self.members.get(id).map(|member| member.metadata.clone()).unwrap_or_default();
        let updated = request.merged_metadata(&before);
        let metadata = ShareChange::Member(Arc::clone(id), Some(updated.clone()));
        if !ctx.admits_record(&self.id, metadata.record(&self.id).size()) {
            let message = "The member's metadata exceeds max.message.bytes of __consumer_offsets.";
            return Err(GroupRejection::new(GroupError::RecordTooLarge, message));
        }
        let resubscribed = updated.topics != before.topics || !self.members.contains_key(id);
        if updated != before || resubscribed {
            self.write_change(ctx, metadata);
        }
        if resubscribed {
            self.topics_seen = None;
        }
        let timings = ctx.settings.share.for_group(&self.id, ctx.image);
        // A member that sends its previous epoch has missed the last response.
        let has_missed =
            self.members.get(id).is_some_and(|member| member.current.epoch != request.member_epoch);
        let to_initialize = self.maybe_initialize(ctx);
        self.maybe_bump_epoch(ctx, resubscribed || to_initialize.is_some());
        self.update_target(ctx, timings.assignment_interval);
        let reassigned = self.reconcile(ctx, id);
        let deadline = ctx.now.mono.plus(timings.session_timeout);
        ctx.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), deadline);
        let current = &self.members[id].current;
        let is_full = request.is_join() || request.topics.is_some() || has_missed;
        let is_changing = self.changed_at.is_some_and(|at| ctx.now.mono.since(at) < FAST_PERIOD);
        let interval = timings.heartbeat_interval;
        Ok(ShareReply {
            member_id: Arc::clone(id),
            member_epoch: current.epoch,
            heartbeat_interval: if is_changing { interval.min(FAST_INTERVAL) } else { interval },
            assignment: (is_full || reassigned).then(|| current.assigned.clone()),
            to_initialize,
        })
    }

    /// Checks the member's epoch, or that a new member may join.
    fn admit(&self, ctx: &StepContext<'_>, request: &ShareHeartbeat) -> Result<(), GroupRejection> {
        let id = &request.member_id;
        let Some(member) = self.members.get(id) else {
            if !request.is_join() {
                return Err(self.unknown_member(id));
            }
            let max = ctx.settings.share.max_size;
            if self.members.len() >= max {
                let message =
                    format!("The share group has reached its maximum capacity of {max} members.");
                return Err(GroupRejection::new(GroupError::GroupMaxSizeReached, message));
            }
            return Ok(());
        };
        let (given, known) = (request.member_epoch, member.current.epoch);
        if request.is_join() || given == known || given == member.current.previous_epoch {
            return Ok(());
        }
        let previous = member.current.previous_epoch;
        let (side, also) = match given > known {
            true => ("greater", String::new()),
            false => {
                let also =
                    format!(", and it does not match the previous member epoch ({previous})");
                ("smaller", also)
            }
        };
        let message = format!(
            "The share group member has a {side} member epoch ({given}) than the one known by the \
             group coordinator ({known}){also}. The member must abandon all its partitions and rejoin."
        );
        Err(GroupRejection::new(GroupError::FencedMemberEpoch, message))
    }

    pub(crate) fn unknown_member(&self, id: &str) -> GroupRejection {
        let message = format!("Member {id} is not a member of group {}.", self.id);
        GroupRejection::new(GroupError::UnknownMemberId, message)
    }

    /// Gives the member its target at once, because no revocation is needed. Returns true if its assignment
    /// changed.
    fn reconcile(&mut self, ctx: &mut StepContext<'_>, id: &Arc<str>) -> bool {
        let target = self.targets.get(id).cloned().unwrap_or_default();
        let current = &self.members[id].current;
        if current.epoch == self.target.epoch && current.assigned == target {
            return false;
        }
        let reassigned = current.assigned != target;
        let updated = ShareAssignment {
            epoch: self.target.epoch,
            previous_epoch: current.epoch,
            assigned: target,
        };
        self.write_change(ctx, ShareChange::Current(Arc::clone(id), Some(updated)));
        reassigned
    }

    /// Returns the partitions to initialize now, if any.
    fn maybe_initialize(&mut self, ctx: &mut StepContext<'_>) -> Option<ShareStateInit> {
        let retry = ctx.settings.share.initialize_retry;
        let waits = self.initializing_since.is_some_and(|at| ctx.now.mono.since(at) < retry);
        let is_checked = self.topics_seen == Some(ctx.image.end()) && !self.is_search_deferred;
        self.is_search_deferred = waits && !is_checked;
        if waits || (is_checked && self.states.initializing.is_empty()) {
            return None;
        }
        self.initialize_new_partitions(ctx)
    }
}
