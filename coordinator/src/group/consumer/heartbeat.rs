//! Handles ConsumerGroupHeartbeat, like `GroupMetadataManager.consumerGroupHeartbeat`.
//!
//! Validates the request, admits the member, updates the group and builds the reply. The shard creates and
//! deletes the group.

use std::sync::Arc;

use ottla_protocol::model::kafka_uuid_text;

use super::reconcile::MemberReport;
use super::record::ConsumerChange;
use super::regex::compile_regex;
use super::{Assignor, ConsumerGroup};
use crate::group::classic::StepContext;
use crate::group::heartbeat_interval::{after_assignment, next_interval};
use crate::group::join::NAME_MAX;
use crate::group::model::consumer_member::{
    ConsumerMember, CurrentAssignment, MemberMetadata, MemberState,
};
use crate::group::model::partitions::Partitions;
use crate::group::reply::{ConsumerReply, GroupError, GroupRejection};
use crate::group::request::ConsumerHeartbeat;
use crate::group::settings::ConsumerSettings;
use crate::group::timers::TimerKind;

/// The member epoch in a request to join.
const JOIN_EPOCH: i32 = 0;
/// The member epochs in a request to leave: for good, or temporarily as a static member.
pub(crate) const LEAVE_EPOCH: i32 = -1;
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

fn invalid(message: &str) -> GroupRejection {
    GroupRejection::new(GroupError::InvalidRequest, message)
}

impl ConsumerHeartbeat {
    pub(crate) const fn is_join(&self) -> bool {
        self.member_epoch == JOIN_EPOCH
    }

    pub(crate) const fn is_leave(&self) -> bool {
        matches!(self.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH)
    }

    /// Whether the request has all fields, as after an error. The reply is then complete too.
    const fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.regex.is_some();
        self.is_join() || (self.rebalance_timeout_ms != -1 && subscribes && self.owned.is_some())
    }

    /// The member id, generated if the request has none.
    fn id(&self) -> Arc<str> {
        match self.fresh_uuid {
            Some(uuid) if self.member_id.is_empty() => kafka_uuid_text(uuid).into(),
            _ => Arc::clone(&self.member_id),
        }
    }

    /// Validates the request, independently of the group's state.
    pub(crate) fn check(&self, settings: &ConsumerSettings) -> Result<(), GroupRejection> {
        let is_empty = |text: &Option<Arc<str>>| text.as_ref().is_some_and(|text| text.is_empty());
        if self.group_id.is_empty() {
            return Err(invalid("GroupId can't be empty."));
        }
        if self.member_id.is_empty() && !(self.is_join() && self.fresh_uuid.is_some()) {
            return Err(invalid("MemberId can't be empty."));
        }
        if is_empty(&self.instance_id) {
            return Err(invalid("InstanceId can't be empty."));
        }
        if is_empty(&self.rack_id) {
            return Err(invalid("RackId can't be empty."));
        }
        let names = [Some(&self.group_id), Some(&self.member_id), self.instance_id.as_ref()];
        if names.into_iter().flatten().any(|name| name.len() > NAME_MAX) {
            return Err(invalid("The group's, member's or instance's id is too long."));
        }
        match self.member_epoch {
            JOIN_EPOCH => self.check_join()?,
            STATIC_LEAVE_EPOCH if self.instance_id.is_none() => {
                return Err(invalid("InstanceId can't be null."));
            }
            STATIC_LEAVE_EPOCH.. => {}
            _ => return Err(invalid("MemberEpoch is invalid.")),
        }
        if let Some(expression) = &self.regex
            && let Err(error) = compile_regex(expression)
        {
            let message = format!(
                "SubscribedTopicRegex `{expression}` is not a valid regular expression: {error}."
            );
            return Err(GroupRejection::new(GroupError::InvalidRegularExpression, message));
        }
        let Some(assignor) = &self.assignor else { return Ok(()) };
        if settings.assignors.iter().any(|entry| entry.name() == &**assignor) {
            return Ok(());
        }
        let names: Vec<&str> = settings.assignors.iter().map(|entry| entry.name()).collect();
        let message = format!(
            "ServerAssignor {assignor} is not supported. Supported assignors: {}.",
            names.join(", ")
        );
        Err(GroupRejection::new(GroupError::UnsupportedAssignor, message))
    }

    /// librdkafka sends an ordinary heartbeat with the epoch of a join if it subscribes just after it left.
    /// Kafka's INVALID_REQUEST ends that client. With this error it joins again, with all fields.
    fn check_join(&self) -> Result<(), GroupRejection> {
        let message = if self.rebalance_timeout_ms == -1 {
            "RebalanceTimeoutMs must be provided in first request."
        } else if self.owned.as_ref().is_some_and(|owned| !owned.is_empty()) {
            "TopicPartitions must be empty when (re-)joining."
        } else if self.topics.is_none() && self.regex.is_none() {
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
        } else {
            return Ok(());
        };
        Err(GroupRejection::new(GroupError::UnknownMemberId, message))
    }

    /// The member's new metadata. Omitted fields are unchanged, except in a join, because a returning static
    /// member may be a different application.
    fn merged_metadata(&self, before: &MemberMetadata) -> MemberMetadata {
        let empty = MemberMetadata::default();
        let before = if self.is_join() { &empty } else { before };
        let or = |new: &Option<Arc<str>>, old: &Option<Arc<str>>| {
            new.as_ref().or(old.as_ref()).map(Arc::clone)
        };
        MemberMetadata {
            instance_id: or(&self.instance_id, &before.instance_id),
            rack_id: or(&self.rack_id, &before.rack_id),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            topics: match &self.topics {
                Some(topics) => topics.iter().cloned().collect(),
                None => before.topics.clone(),
            },
            regex: Arc::clone(self.regex.as_ref().unwrap_or(&before.regex)),
            rebalance_timeout_ms: match self.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                given => given,
            },
            assignor: or(&self.assignor, &before.assignor),
            classic: None,
        }
    }

    /// A cheap check that the request does not change the member's metadata. Static Java members send their
    /// instance id in every heartbeat.
    fn is_unchanged(&self, before: &MemberMetadata) -> bool {
        let is_known = |updated: &Option<Arc<str>>, before: &Option<Arc<str>>| {
            updated.is_none() || updated.as_deref() == before.as_deref()
        };
        self.topics.is_none()
            && self.regex.is_none()
            && is_known(&self.instance_id, &before.instance_id)
            && is_known(&self.rack_id, &before.rack_id)
            && is_known(&self.assignor, &before.assignor)
            && [-1, before.rebalance_timeout_ms].contains(&self.rebalance_timeout_ms)
            && before.classic.is_none()
            && self.client_id == before.client_id
            && self.client_host == before.client_host
    }
}

impl ConsumerGroup {
    /// # Errors
    /// On error, the group is unchanged.
    pub(crate) fn on_heartbeat(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerReply, GroupRejection> {
        self.check_storable(ctx, request)?;
        let id = self.admit(ctx, request)?;
        let resubscribed = self.update_member(ctx, &id, request);
        let regex_changed = self.resolve_regex(ctx, &id, request.visibility.as_deref());
        self.maybe_bump_epoch(ctx, resubscribed, regex_changed);
        self.update_target(ctx);
        let empty = Partitions::new();
        let report = MemberReport {
            epoch: request.member_epoch,
            owned: request.owned.as_ref().or_else(|| request.is_join().then_some(&empty)),
            resubscribed: resubscribed || regex_changed,
        };
        let reassigned = self.reconcile(ctx, &id, &report);
        let was_acknowledged = self.acknowledged.contains(&id);
        let is_acknowledged = self.track_acknowledgement(&id, report.owned);
        let timings = ctx.settings.consumer.for_group(&self.id, ctx.image);
        let deadline = ctx.now.mono.plus(timings.session_timeout);
        ctx.timers.schedule(&self.id, TimerKind::Session(Arc::clone(&id)), deadline);
        let member = &self.members[&id];
        // A response may be lost, so repeat the assignment until the member acknowledges it.
        let assignment = (request.is_full() || reassigned || !is_acknowledged)
            .then(|| member.current.assigned.keys().copied().collect());
        let regular = timings.heartbeat_interval;
        let mut heartbeat_interval =
            next_interval(self.changed_at, ctx.now, self.members.len(), regular);
        if !was_acknowledged && !member.current.assigned.is_empty() {
            heartbeat_interval = after_assignment(heartbeat_interval, regular);
        }
        Ok(ConsumerReply {
            member_epoch: member.current.epoch,
            member_id: id,
            heartbeat_interval,
            assignment,
        })
    }

    /// Records and returns whether the member has acknowledged its assignment, in this request or earlier.
    fn track_acknowledgement(&mut self, id: &Arc<str>, owned: Option<&Partitions>) -> bool {
        let Some(owned) = owned else { return self.acknowledged.contains(id) };
        let has_all = owned.iter().eq(self.members[id].current.assigned.keys());
        if has_all {
            self.acknowledged.insert(Arc::clone(id));
        } else {
            self.acknowledged.remove(id);
        }
        has_all
    }

    /// Rejects member metadata that is too large for a record.
    fn check_storable(
        &self,
        ctx: &StepContext<'_>,
        request: &ConsumerHeartbeat,
    ) -> Result<(), GroupRejection> {
        let id = request.id();
        let of_instance = || self.static_member(request.instance_id.as_ref()?);
        let before = self.members.get(&id).or_else(|| of_instance().map(|(_, member)| member));
        let none = MemberMetadata::default();
        let before = before.map_or(&none, |member| &member.metadata);
        if request.is_unchanged(before)
            || self.fits_in_record(ctx, &id, request.merged_metadata(before))
        {
            return Ok(());
        }
        let message = "The member's metadata exceeds max.message.bytes of __consumer_offsets. Subscribe \
             with a regular expression instead of topic names.";
        Err(GroupRejection::new(GroupError::RecordTooLarge, message))
    }

    pub(super) fn fits_in_record(
        &self,
        ctx: &StepContext<'_>,
        id: &Arc<str>,
        metadata: MemberMetadata,
    ) -> bool {
        let record = ConsumerChange::Member(Arc::clone(id), Some(metadata)).record(&self.id);
        ctx.admits_record(&self.id, record.size())
    }

    /// Finds the member that sent the request, or adds it.
    fn admit(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &ConsumerHeartbeat,
    ) -> Result<Arc<str>, GroupRejection> {
        let id = &request.id();
        let max = ctx.settings.consumer.max_size;
        if self.members.len() >= max && !self.is_known_member(id, request.instance_id.as_ref()) {
            let message =
                format!("The consumer group has reached its maximum capacity of {max} members.");
            return Err(GroupRejection::new(GroupError::GroupMaxSizeReached, message));
        }
        let Some(instance) = &request.instance_id else {
            match self.members.get(id) {
                Some(member) => member.check_epoch(request)?,
                None if request.is_join() => self.add_member(ctx, id, None),
                None => return Err(self.unknown_member(id)),
            }
            return Ok(Arc::clone(id));
        };
        match self.static_member(instance) {
            None if request.is_join() => self.add_member(ctx, id, None),
            None => return Err(unknown_instance(instance)),
            Some((owner, member)) if owner == id => member.check_epoch(request)?,
            Some((owner, member)) if request.is_join() => {
                if member.current.epoch != STATIC_LEAVE_EPOCH && !member.is_classic() {
                    return Err(unreleased_instance(id, instance, owner));
                }
                let owner = Arc::clone(owner);
                self.add_member(ctx, id, Some(&owner));
            }
            Some((owner, _)) => return Err(fenced(id, instance, owner)),
        }
        Ok(Arc::clone(id))
    }

    /// Whether the member is in the group, or is a returning static member.
    pub(super) fn is_known_member(&self, id: &str, instance: Option<&Arc<str>>) -> bool {
        self.members.contains_key(id)
            || instance.is_some_and(|instance| self.static_members.contains_key(instance))
    }

    /// Adds a member, optionally replacing the previous member with its instance id.
    pub(super) fn add_member(
        &mut self,
        ctx: &mut StepContext<'_>,
        id: &Arc<str>,
        replaces: Option<&Arc<str>>,
    ) {
        let Some(before) = replaces else {
            self.members.entry(Arc::clone(id)).or_default();
            return;
        };
        let ConsumerMember { metadata, current } =
            self.members.get(before).cloned().unwrap_or_default();
        let target = self.targets.get(before).cloned().unwrap_or_default();
        self.remove(ctx, before);
        self.write_change(ctx, ConsumerChange::Member(Arc::clone(id), Some(metadata)));
        self.write_change(ctx, ConsumerChange::Target(Arc::clone(id), Some(target)));
        let current =
            CurrentAssignment { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..current };
        self.write_change(ctx, ConsumerChange::Current(Arc::clone(id), Some(current)));
    }

    /// Updates the member's metadata from the request. Returns true if its subscription changed.
    fn update_member(
        &mut self,
        ctx: &mut StepContext<'_>,
        id: &Arc<str>,
        request: &ConsumerHeartbeat,
    ) -> bool {
        let before = &self.members[id].metadata;
        if request.is_unchanged(before) {
            return false;
        }
        let updated = request.merged_metadata(before);
        self.update_metadata(ctx, id, updated)
    }

    /// Like [`Self::update_member`], with metadata that is already merged.
    pub(super) fn update_metadata(
        &mut self,
        ctx: &mut StepContext<'_>,
        id: &Arc<str>,
        updated: MemberMetadata,
    ) -> bool {
        let before = &self.members[id].metadata;
        if updated == *before {
            return false;
        }
        let resubscribed = updated.topics != before.topics
            || updated.regex != before.regex
            || updated.assignor != before.assignor;
        self.write_change(ctx, ConsumerChange::Member(Arc::clone(id), Some(updated)));
        resubscribed
    }

    pub(super) fn unknown_member(&self, id: &str) -> GroupRejection {
        let message = format!("Member {id} is not a member of group {}.", self.id);
        GroupRejection::new(GroupError::UnknownMemberId, message)
    }
}

pub(super) fn unknown_instance(instance: &str) -> GroupRejection {
    let message = format!("Instance id {instance} is unknown.");
    GroupRejection::new(GroupError::UnknownMemberId, message)
}

pub(super) fn fenced(id: &str, instance: &str, owner: &str) -> GroupRejection {
    let message =
        format!("Static member {id} with instance id {instance} was fenced by member {owner}.");
    GroupRejection::new(GroupError::FencedInstanceId, message)
}

fn unreleased_instance(id: &str, instance: &str, owner: &str) -> GroupRejection {
    let message = format!(
        "Static member {id} with instance id {instance} cannot join the group because the instance \
         id is owned by {owner} member."
    );
    GroupRejection::new(GroupError::UnreleasedInstanceId, message)
}

impl ConsumerMember {
    /// Accepts the member's current epoch, or the last epoch that it knew if responses were lost since. The
    /// partitions that it had then are still reserved for it, so it need not list them.
    fn check_epoch(&self, request: &ConsumerHeartbeat) -> Result<(), GroupRejection> {
        let (given, known) = (request.member_epoch, self.current.epoch);
        let may_have_missed = given == self.current.previous_epoch
            && request.owned.iter().flatten().all(|entry| self.owns(entry));
        let is_lost = self.current.state == MemberState::Unknown && !request.is_join();
        if !is_lost && (given == known || request.is_join() || (given < known && may_have_missed)) {
            return Ok(());
        }
        let side = if given > known { "greater" } else { "smaller" };
        let message = format!(
            "The consumer group member has a {side} member epoch ({given}) than the one known by the \
             group coordinator ({known}). The member must abandon all its partitions and rejoin."
        );
        Err(GroupRejection::new(GroupError::FencedMemberEpoch, message))
    }
}

/// The assignor that most members request; the first configured one if none has a preference.
pub(super) fn preferred_assignor<'a>(
    members: impl Iterator<Item = &'a ConsumerMember>,
    settings: &ConsumerSettings,
) -> Assignor {
    let wanted: Vec<&str> =
        members.filter_map(|entry| entry.metadata.assignor.as_deref()).collect();
    let votes =
        |assignor: &Assignor| wanted.iter().filter(|name| **name == assignor.name()).count();
    // Reversed so that the first assignor wins a tie; `max_by_key` returns the last.
    let best = settings.assignors.iter().rev().max_by_key(|assignor| votes(assignor));
    best.copied().unwrap_or(Assignor::Uniform)
}
