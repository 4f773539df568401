//! ShareGroupHeartbeat: what a member says, and what it is told.
//!
//! Owns: `GroupMetadataManager.shareGroupHeartbeat`: what is wrong with a request, who may speak, and the
//! steps that follow. Never: creates or deletes the group; the shard does.

use std::sync::Arc;
use std::time::Duration;

use super::{ShareAssignment, ShareBeginning, ShareChange, ShareGroup, ShareMemberMetadata};
use crate::group::classic::Turn;
use crate::group::join::NAME_MAX;
use crate::group::reply::{GroupError, Refusal, ShareBeat};
use crate::group::request::ShareHeartbeat;
use crate::group::timers::TimerKind;

const JOINS: i32 = 0;
const LEAVES: i32 = -1;
/// How long after its last change members of a group speak more often, and how often.
const SETTLING: Duration = Duration::from_secs(10);
const SETTLING_BEAT: Duration = Duration::from_secs(1);

fn invalid(message: &str) -> Refusal {
    Refusal::new(GroupError::InvalidRequest, message)
}

impl ShareHeartbeat {
    pub(crate) const fn joins(&self) -> bool {
        self.member_epoch == JOINS
    }

    pub(crate) const fn leaves(&self) -> bool {
        self.member_epoch == LEAVES
    }

    /// What is wrong with the request whatever the group's state.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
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
        if self.member_epoch < LEAVES {
            return Err(invalid("MemberEpoch is invalid."));
        }
        if self.joins() && self.topics.as_ref().is_none_or(|topics| topics.is_empty()) {
            return Err(invalid("SubscribedTopicNames must be set in first request."));
        }
        Ok(())
    }

    fn merged(&self, before: &ShareMemberMetadata) -> ShareMemberMetadata {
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
    /// Nothing has changed then.
    pub(crate) fn on_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ShareHeartbeat,
    ) -> Result<ShareBeat, Refusal> {
        let id = &request.member_id;
        self.admit(turn, request)?;
        let before = self.members.get(id).map(|of| of.metadata.clone()).unwrap_or_default();
        let now = request.merged(&before);
        let metadata = ShareChange::Member(Arc::clone(id), Some(now.clone()));
        if metadata.record(&self.id).size() > turn.settings.record_bytes_max {
            let message = "What the member says of itself takes more than max.message.bytes of \
                           __consumer_offsets.";
            return Err(Refusal::new(GroupError::RecordTooLarge, message));
        }
        let subscribes_anew = now.topics != before.topics || !self.members.contains_key(id);
        if now != before || subscribes_anew {
            self.change(turn, metadata);
        }
        if subscribes_anew {
            self.seen = None;
        }
        let times = turn.settings.share.of_group(&self.id, turn.image);
        // Whoever speaks in the epoch before has not heard the last answer.
        let has_missed =
            self.members.get(id).is_some_and(|of| of.current.epoch != request.member_epoch);
        let begins = self.begin_partitions(turn);
        self.follow_topics(turn, subscribes_anew || begins.is_some());
        self.renew_target(turn, times.assignment_interval);
        let got_others = self.reconcile(turn, id);
        let deadline = turn.now.mono.plus(times.session_timeout);
        turn.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), deadline);
        let current = &self.members[id].current;
        let is_full = request.joins() || request.topics.is_some() || has_missed;
        let settles = self.changed_at.is_some_and(|at| turn.now.mono.since(at) < SETTLING);
        let interval = times.heartbeat_interval;
        Ok(ShareBeat {
            member_id: Arc::clone(id),
            member_epoch: current.epoch,
            heartbeat_interval: if settles { interval.min(SETTLING_BEAT) } else { interval },
            assignment: (is_full || got_others).then(|| current.assigned.clone()),
            begins,
        })
    }

    /// Whether a member may speak, or join.
    fn admit(&self, turn: &Turn<'_>, request: &ShareHeartbeat) -> Result<(), Refusal> {
        let id = &request.member_id;
        let Some(member) = self.members.get(id) else {
            if !request.joins() {
                return Err(self.unknown_member(id));
            }
            let max = turn.settings.share.max_size;
            if self.members.len() >= max {
                let message =
                    format!("The share group has reached its maximum capacity of {max} members.");
                return Err(Refusal::new(GroupError::GroupMaxSizeReached, message));
            }
            return Ok(());
        };
        let (given, known) = (request.member_epoch, member.current.epoch);
        if request.joins() || given == known || given == member.current.previous_epoch {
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
        Err(Refusal::new(GroupError::FencedMemberEpoch, message))
    }

    pub(crate) fn unknown_member(&self, id: &str) -> Refusal {
        let message = format!("Member {id} is not a member of group {}.", self.id);
        Refusal::new(GroupError::UnknownMemberId, message)
    }

    /// Gives a member what its target says: nobody has to give anything back first. True if that is new.
    fn reconcile(&mut self, turn: &mut Turn<'_>, id: &Arc<str>) -> bool {
        let target = self.targets.get(id).cloned().unwrap_or_default();
        let current = &self.members[id].current;
        if current.epoch == self.target.epoch && current.assigned == target {
            return false;
        }
        let got_others = current.assigned != target;
        let now = ShareAssignment {
            epoch: self.target.epoch,
            previous_epoch: current.epoch,
            assigned: target,
        };
        self.change(turn, ShareChange::Current(Arc::clone(id), Some(now)));
        got_others
    }

    /// The partitions whose state is to be kept from now on.
    fn begin_partitions(&mut self, turn: &mut Turn<'_>) -> Option<ShareBeginning> {
        let retry = turn.settings.share.initialize_retry;
        let waits = self.initializing_since.is_some_and(|at| turn.now.mono.since(at) < retry);
        let looked = self.seen == Some(turn.image.end()) && !self.is_search_deferred;
        self.is_search_deferred = waits && !looked;
        if waits || (looked && self.states.initializing.is_empty()) {
            return None;
        }
        self.begin_where_new(turn)
    }
}
