//! Serves classic protocol members in a consumer group during an online migration.
//!
//! Handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup. A classic member rejoins for each reconciliation
//! step, and never computes an assignment. Follows Kafka's `classicGroup…ToConsumerGroup`.

use std::sync::Arc;

use super::heartbeat::{fenced, unknown_instance};
use super::reconcile::MemberReport;
use super::{ConsumerGroup, ConsumerMember};
use crate::group::classic::{CONSUMER_PROTOCOL_TYPE, StepContext};
use crate::group::consumer_protocol::{NamedPartitions, Subscription, write_assignment};
use crate::group::members::millis;
use crate::group::model::consumer_member::{ClassicMetadata, MemberMetadata, MemberState};
use crate::group::model::partitions::{Partitions, TopicIdPartition, by_topic};
use crate::group::reply::{GroupError, JoinReply, LeftMember, SyncReply};
use crate::group::request::{
    HeartbeatRequest, JoinRequest, LeavingMember, MemberIdRule, Protocol, SyncRequest,
};
use crate::group::settings::migration_policy::{MigrationPolicy, STREAMS_PROTOCOL};
use crate::group::timers::TimerKind;
use crate::metadata::MetadataImage;

/// Up to this group size, each classic join computes a new target assignment. In larger groups that would
/// dominate the run time.
const EAGER_ASSIGNMENT_MEMBERS_MAX: usize = 100;

impl ConsumerGroup {
    /// Handles JoinGroup. The reply carries the member's id.
    pub(crate) fn on_classic_join(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &JoinRequest,
    ) -> JoinReply {
        // Kafka returns an empty member id with these errors.
        let rejected = |error| JoinReply::rejected("".into(), error);
        if ctx.settings.consumer.migration == MigrationPolicy::Disabled {
            return rejected(GroupError::InconsistentGroupProtocol);
        }
        let (is_new, id) = match request.member_id.is_empty() {
            true => (true, request.fresh_member_id()),
            false => (false, Arc::clone(&request.member_id)),
        };
        let is_full = self.members.len() >= ctx.settings.consumer.max_size;
        if is_full && !self.is_known_member(&id, request.instance_id.as_ref()) {
            return rejected(GroupError::GroupMaxSizeReached);
        }
        if !self.supports(&request.protocol_type, &request.protocols) {
            return rejected(GroupError::InconsistentGroupProtocol);
        }
        let is_dynamic = request.instance_id.is_none();
        if is_new && is_dynamic && request.member_id_rule == MemberIdRule::Required {
            return JoinReply::rejected(id, GroupError::MemberIdRequired);
        }
        let first = request.protocols.first().and_then(|entry| Subscription::read(&entry.metadata));
        let Some(subscription) = first else {
            return rejected(GroupError::InconsistentGroupProtocol);
        };
        let metadata = classic_metadata(request, &subscription);
        if !self.fits_in_record(ctx, &id, metadata.clone()) {
            return rejected(GroupError::RecordTooLarge);
        }
        if let Err(error) = self.admit_classic(ctx, request, &id, is_new) {
            return rejected(error);
        }
        self.reconcile_classic(ctx, &id, metadata, &subscription);
        let member = &self.members[&id];
        JoinReply {
            error: None,
            generation: member.current.epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol_name: member.protocol().map(|protocol| Arc::clone(&protocol.name)),
            // No member is the leader, because the coordinator assigns.
            leader: "".into(),
            skip_assignment: false,
            member_id: id,
            members: Vec::new(),
        }
    }

    /// Whether the member shares a protocol with all other classic members, and needs only partitions in its
    /// assignment.
    fn supports(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        protocol_type == CONSUMER_PROTOCOL_TYPE
            && protocols.iter().all(|entry| *entry.name != *STREAMS_PROTOCOL)
            && protocols.iter().any(|entry| self.subscriptions.all_have_protocol(&entry.name))
    }

    fn admit_classic(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &JoinRequest,
        id: &Arc<str>,
        is_new: bool,
    ) -> Result<(), GroupError> {
        let Some(instance) = &request.instance_id else {
            // A member id that was just issued is not in the group yet.
            if !self.members.contains_key(id) {
                self.add_member(ctx, id, None);
            }
            return Ok(());
        };
        match self.static_member(instance) {
            None if is_new => self.add_member(ctx, id, None),
            None => return Err(unknown_instance(instance).error),
            Some((owner, _)) if owner == id => {}
            Some((owner, _)) if is_new => {
                let owner = Arc::clone(owner);
                self.add_member(ctx, id, Some(&owner));
            }
            Some((owner, _)) => return Err(fenced(id, instance, owner).error),
        }
        Ok(())
    }

    /// Updates the member's metadata and runs one reconciliation step.
    fn reconcile_classic(
        &mut self,
        ctx: &mut StepContext<'_>,
        id: &Arc<str>,
        mut metadata: MemberMetadata,
        subscription: &Subscription,
    ) {
        metadata.rack_id = metadata.rack_id.or_else(|| self.members[id].metadata.rack_id.clone());
        let rebalance_timeout = millis(metadata.rebalance_timeout_ms);
        let resubscribed = self.update_metadata(ctx, id, metadata);
        self.maybe_bump_epoch(ctx, resubscribed, false);
        if self.assigns_eagerly() {
            self.update_target_now(ctx);
        } else {
            self.update_target(ctx);
        }
        let owned = with_topic_ids(&subscription.owned, ctx.image);
        let epoch = self.members[id].current.epoch;
        self.reconcile(ctx, id, &MemberReport { epoch, owned: Some(&owned), resubscribed });
        ctx.timers.cancel(&self.id, TimerKind::ClassicJoin(Arc::clone(id)));
        self.renew_classic_session(ctx, id);
        let deadline = ctx.now.mono.plus(rebalance_timeout);
        ctx.timers.schedule(&self.id, TimerKind::ClassicSync(Arc::clone(id)), deadline);
    }

    /// Whether the group is small enough to compute a target assignment on every join. In a larger group,
    /// members take their current target and rejoin when the next one is computed.
    fn assigns_eagerly(&self) -> bool {
        self.members.len() <= EAGER_ASSIGNMENT_MEMBERS_MAX
    }

    /// Whether the member must rejoin to get its latest assignment.
    fn is_behind(&self, member: &ConsumerMember) -> bool {
        let latest = if self.assigns_eagerly() { self.epoch } else { self.target.epoch };
        member.current.epoch < latest
    }

    pub(crate) fn on_classic_sync(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &SyncRequest,
    ) -> Result<SyncReply, GroupError> {
        let instance = request.instance_id.as_ref();
        let id = &request.member_id;
        let member = self.classic_member(id, instance, request.generation)?;
        let protocol = member.protocol().ok_or(GroupError::InconsistentGroupProtocol)?;
        let differs = |given: &Option<Arc<str>>, expected: &str| {
            given.as_ref().is_some_and(|given| **given != *expected)
        };
        if differs(&request.protocol_type, CONSUMER_PROTOCOL_TYPE)
            || differs(&request.protocol_name, &protocol.name)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        // A revoking member has already rejoined; it rejoins again after revoking.
        if self.is_behind(member) && member.current.state != MemberState::Unrevoked {
            self.expect_join(ctx, id);
            return Err(GroupError::RebalanceInProgress);
        }
        let version = Subscription::read(&protocol.metadata).map_or(0, |entry| entry.version);
        let assigned = member.current.assigned.keys().copied();
        let assignment = write_assignment(version, &with_topic_names(assigned, ctx.image));
        ctx.timers.cancel(&self.id, TimerKind::ClassicSync(Arc::clone(id)));
        self.renew_classic_session(ctx, id);
        Ok(SyncReply {
            error: None,
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment,
        })
    }

    pub(crate) fn on_classic_heartbeat(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        let id = &request.member_id;
        self.classic_member(id, request.instance_id.as_ref(), request.generation)?;
        self.renew_classic_session(ctx, id);
        // The group may have no other member whose heartbeats would detect new partitions.
        self.maybe_bump_epoch(ctx, false, false);
        if !self.assigns_eagerly() {
            self.update_target(ctx);
        }
        let member = &self.members[id];
        let can_progress = match member.current.state {
            MemberState::Unrevoked => true,
            MemberState::Unreleased => !self.awaits_release(id),
            MemberState::Stable | MemberState::Unknown => false,
        };
        if self.is_behind(member) || can_progress {
            self.expect_join(ctx, id);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Resolves the members of a LeaveGroup request: the result for each, and its id if found. Administrators
    /// use this request to remove members of either protocol.
    pub(crate) fn resolve_leaving(
        &self,
        leaving: &[LeavingMember],
    ) -> Vec<(LeftMember, Option<Arc<str>>)> {
        let resolve = |entry: &LeavingMember| -> Result<Arc<str>, GroupError> {
            let (id, _) = match &entry.instance_id {
                None => self.members.get_key_value(&entry.member_id),
                Some(instance) => self.static_member(instance),
            }
            .ok_or(GroupError::UnknownMemberId)?;
            // A static member may be identified by its instance id alone.
            if !entry.member_id.is_empty() && entry.member_id != *id {
                return Err(GroupError::FencedInstanceId);
            }
            Ok(Arc::clone(id))
        };
        let result = |entry: &LeavingMember| {
            let found = resolve(entry);
            let left = LeftMember {
                // Java's client looks the result up by the ids that it has sent, even an empty one.
                member_id: Arc::clone(&entry.member_id),
                instance_id: entry.instance_id.clone(),
                error: found.as_ref().err().copied(),
            };
            (left, found.ok())
        };
        leaving.iter().map(result).collect()
    }

    fn classic_member(
        &self,
        id: &Arc<str>,
        instance: Option<&Arc<str>>,
        generation: i32,
    ) -> Result<&ConsumerMember, GroupError> {
        let member = match instance {
            None => self.members.get(id).ok_or(GroupError::UnknownMemberId)?,
            Some(instance) => match self.static_member(instance) {
                None => return Err(GroupError::UnknownMemberId),
                Some((owner, _)) if owner != id => return Err(GroupError::FencedInstanceId),
                Some((_, member)) => member,
            },
        };
        if !member.is_classic() {
            return Err(GroupError::UnknownMemberId);
        }
        if member.current.epoch != generation {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(member)
    }

    fn renew_classic_session(&self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        let classic = self.members.get(id).and_then(|member| member.metadata.classic.as_ref());
        if let Some(classic) = classic {
            let deadline = ctx.now.mono.plus(millis(classic.session_timeout_ms));
            ctx.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), deadline);
        }
    }

    /// Starts the rebalance timeout the first time that the member is told to rejoin.
    fn expect_join(&self, ctx: &mut StepContext<'_>, id: &Arc<str>) {
        let kind = TimerKind::ClassicJoin(Arc::clone(id));
        if let Some(member) = self.members.get(id)
            && !ctx.timers.is_set(&self.id, kind.clone())
        {
            let timeout = millis(member.metadata.rebalance_timeout_ms);
            ctx.timers.schedule(&self.id, kind, ctx.now.mono.plus(timeout));
        }
    }
}

impl ConsumerMember {
    /// The member's first protocol, which every reply names.
    fn protocol(&self) -> Option<&Protocol> {
        self.metadata.classic.as_ref()?.protocols.first()
    }
}

fn classic_metadata(request: &JoinRequest, subscription: &Subscription) -> MemberMetadata {
    MemberMetadata {
        instance_id: request.instance_id.clone(),
        rack_id: subscription.rack_id.clone(),
        client_id: Arc::clone(&request.client_id),
        client_host: Arc::clone(&request.client_host),
        topics: subscription.topics.iter().cloned().collect(),
        regex: "".into(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicMetadata {
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols.clone(),
        }),
    }
}

/// Converts topic names to ids, omitting deleted topics.
pub(super) fn with_topic_ids(named: &NamedPartitions, image: &MetadataImage) -> Partitions {
    let of_topic = |(name, partitions): &(Arc<str>, Vec<i32>)| {
        let id = image.topic(name).map(|topic| topic.id);
        let partition = |topic| {
            let with = move |partition: &i32| TopicIdPartition { topic, partition: *partition };
            partitions.iter().map(with).collect::<Vec<_>>()
        };
        id.map(partition).unwrap_or_default()
    };
    named.iter().flat_map(of_topic).collect()
}

/// Converts topic ids to names, omitting deleted topics.
pub(crate) fn with_topic_names(
    partitions: impl Iterator<Item = TopicIdPartition>,
    image: &MetadataImage,
) -> NamedPartitions {
    let name = |(id, partitions)| Some((Arc::clone(image.topic_name(id)?), partitions));
    by_topic(partitions).into_iter().filter_map(name).collect()
}
