//! Handles StreamsGroupHeartbeat, like `GroupMetadataManager.streamsGroupHeartbeat`.
//!
//! Validates the request, admits the member, updates the group and builds the reply. The shard creates and
//! deletes the group.
//!
//! Invariant: a rejected request changes nothing.

use std::sync::Arc;

use super::record::{StreamsChange, StreamsEpoch};
use super::topics::{ConfiguredTopology, configure};
use super::{StreamsGroup, StreamsMember};
use crate::group::classic::StepContext;
use crate::group::consumer::metadata_hash;
use crate::group::heartbeat_interval::next_interval;
use crate::group::join::NAME_MAX;
use crate::group::model::streams_member::{CurrentTasks, StreamsMetadata, TaskOffsets};
use crate::group::model::tasks::{TaskAssignment, TaskId, Tasks};
use crate::group::model::topology::Topology;
use crate::group::reply::{GroupError, GroupRejection, Status, StatusCode, StreamsReply};
use crate::group::request::StreamsHeartbeat;
use crate::group::settings::streams::{Pairs, StreamsGroupSettings};
use crate::group::timers::TimerKind;

/// The member epoch in a request to join.
const JOIN_EPOCH: i32 = 0;
/// The member epochs in a request to leave: for good, or temporarily as a static member.
const LEAVE_EPOCH: i32 = -1;
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

fn invalid(message: impl Into<String>) -> GroupRejection {
    GroupRejection::new(GroupError::InvalidRequest, message)
}

impl StreamsHeartbeat {
    pub(crate) const fn is_join(&self) -> bool {
        self.member_epoch == JOIN_EPOCH
    }

    pub(crate) const fn is_leave(&self) -> bool {
        matches!(self.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH)
    }

    /// Validates the request, independently of the group's state.
    pub(crate) fn check(&self) -> Result<(), GroupRejection> {
        let is_empty = |text: &Option<Arc<str>>| text.as_ref().is_some_and(|text| text.is_empty());
        let texts = [
            (self.member_id.is_empty(), "MemberId"),
            (self.group_id.is_empty(), "GroupId"),
            (is_empty(&self.instance_id), "InstanceId"),
            (is_empty(&self.rack_id), "RackId"),
        ];
        if let Some((_, name)) = texts.into_iter().find(|(is_empty, _)| *is_empty) {
            return Err(invalid(format!("{name} can't be empty.")));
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
            STATIC_LEAVE_EPOCH.. if self.topology.is_some() => {
                return Err(invalid("Topology can only be provided when (re-)joining."));
            }
            STATIC_LEAVE_EPOCH.. => {}
            epoch => {
                let message =
                    format!("MemberEpoch is {epoch}, but must be greater than or equal to -2.");
                return Err(invalid(message));
            }
        }
        let reported = [self.active.is_some(), self.standby.is_some(), self.warmup.is_some()];
        if reported.contains(&true) && reported.contains(&false) {
            return Err(invalid("If one task-type is non-null, all must be non-null."));
        }
        for offsets in [&self.offsets, &self.end_offsets].into_iter().flatten() {
            let mut seen = Tasks::new();
            if let Some((task, _)) = offsets.iter().find(|(task, _)| !seen.insert(task.clone())) {
                return Err(invalid(format!(
                    "Task offsets contain a duplicate entry for subtopology {} and partition {}.",
                    task.subtopology, task.partition
                )));
            }
        }
        Ok(())
    }

    fn check_join(&self) -> Result<(), GroupRejection> {
        if self.rebalance_timeout_ms == -1 {
            return Err(invalid("RebalanceTimeoutMs must be provided in first request."));
        }
        let owned =
            [("Active", &self.active), ("Standby", &self.standby), ("Warmup", &self.warmup)];
        let has_some = |entry: &&(&str, &Option<Tasks>)| {
            entry.1.as_ref().is_some_and(|entry| !entry.is_empty())
        };
        if let Some((kind, _)) = owned.iter().find(has_some) {
            return Err(invalid(format!("{kind}Tasks must be empty when (re-)joining.")));
        }
        match &self.topology {
            Some(topology) => topology.check(),
            None => Err(invalid("Topology must be non-null when (re-)joining.")),
        }
    }

    fn owned(&self) -> Option<TaskAssignment> {
        Some(TaskAssignment {
            active: self.active.clone()?,
            standby: self.standby.clone()?,
            warmup: self.warmup.clone()?,
        })
    }

    fn merged_metadata(&self, before: &StreamsMetadata) -> StreamsMetadata {
        let or = |new: &Option<Arc<str>>, old: &Option<Arc<str>>| {
            new.as_ref().or(old.as_ref()).map(Arc::clone)
        };
        // A joining member always sends its endpoint if it has one.
        let endpoint_before = before.user_endpoint.as_ref().filter(|_| !self.is_join());
        StreamsMetadata {
            instance_id: or(&self.instance_id, &before.instance_id),
            rack_id: or(&self.rack_id, &before.rack_id),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            rebalance_timeout_ms: match self.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                given => given,
            },
            topology_epoch: self
                .topology
                .as_ref()
                .map_or(before.topology_epoch, |entry| entry.epoch),
            process_id: Arc::clone(self.process_id.as_ref().unwrap_or(&before.process_id)),
            user_endpoint: self.user_endpoint.as_ref().or(endpoint_before).cloned(),
            client_tags: self.client_tags.as_ref().unwrap_or(&before.client_tags).clone(),
        }
    }
}

/// The changes from a validated request, before they are applied.
struct MemberUpdate {
    /// The static member that this member replaces.
    replaces: Option<Arc<str>>,
    metadata: StreamsMetadata,
    /// Set if the group has no topology yet.
    topology: Option<Arc<Topology>>,
    metadata_hash: i64,
    /// `None` if unchanged.
    configured: Option<ConfiguredTopology>,
}

impl StreamsGroup {
    /// # Errors
    /// On error, the group is unchanged.
    pub(crate) fn on_heartbeat(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsReply, GroupRejection> {
        let id = &request.member_id;
        let owned = request.owned().or_else(|| request.is_join().then(TaskAssignment::default));
        let settings = ctx.settings.streams.for_group(&self.id, ctx.image);
        let update = self.prepare_update(ctx, request, owned.as_ref())?;
        let is_first = self.members.is_empty();
        let before = self.members.get(update.replaces.as_ref().unwrap_or(id)).cloned();
        self.apply_update(ctx, request, update, &settings);
        if is_first && !settings.initial_delay.is_zero() {
            let deadline = ctx.now.mono.plus(settings.initial_delay);
            ctx.timers.schedule(&self.id, TimerKind::Join, deadline);
        }
        let delay = self.update_target(ctx, &settings);
        self.reconcile(ctx, id, (request.member_epoch, owned.as_ref()));
        let session = ctx.now.mono.plus(settings.session_timeout);
        ctx.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), session);
        if request.shutdown_application {
            self.shutdown_by.get_or_insert_with(|| Arc::clone(id));
        }
        let before = before.unwrap_or_default();
        let member = &self.members[id];
        let reassigned = member.current.assigned != before.current.assigned;
        let moved = member.metadata.user_endpoint != before.metadata.user_endpoint;
        if moved || (reassigned && member.metadata.user_endpoint.is_some()) {
            self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
        }
        // After a lost response the member reports its tasks, and gets its assignment again.
        let has_missed =
            owned.is_some_and(|entry| entry != member.current.assigned.to_assignment());
        let send_tasks = request.is_join() || reassigned || has_missed;
        Ok(self.build_reply(ctx, request, &settings, (send_tasks, delay)))
    }

    fn build_reply(
        &self,
        ctx: &StepContext<'_>,
        request: &StreamsHeartbeat,
        settings: &StreamsGroupSettings,
        (send_tasks, delay): (bool, Option<Status>),
    ) -> StreamsReply {
        let member = &self.members[&request.member_id];
        let configured = self.configured.as_ref().map(|(_, configured)| configured);
        let knows_endpoints = self.endpoint_epoch == request.endpoint_epoch;
        let status = self.status(request, settings, delay);
        let regular = settings.heartbeat_interval;
        // Kafka Streams waits two heartbeat intervals for a missing source topic, and then shuts down.
        let heartbeat_interval =
            if status.iter().any(|entry| entry.code == StatusCode::MissingSourceTopics) {
                regular
            } else {
                next_interval(self.changed_at, ctx.now, self.members.len(), regular)
            };
        StreamsReply {
            member_id: Arc::clone(&request.member_id),
            member_epoch: member.current.epoch,
            heartbeat_interval,
            task_offset_interval: settings.task_offset_interval,
            acceptable_recovery_lag: Some(settings.acceptable_recovery_lag),
            status,
            tasks: send_tasks.then(|| member.current.assigned.to_assignment()),
            endpoint_epoch: self.endpoint_epoch,
            endpoints: (!knows_endpoints).then(|| self.endpoints(ctx.image)),
            missing_topics: configured.map(|entry| entry.missing.clone()).unwrap_or_default(),
        }
    }

    fn status(
        &self,
        request: &StreamsHeartbeat,
        settings: &StreamsGroupSettings,
        delay: Option<Status>,
    ) -> Vec<Status> {
        let metadata = &self.members[&request.member_id].metadata;
        let newest = self.topology_epoch().unwrap_or_default();
        let stale = (metadata.topology_epoch < newest).then(|| {
            let epoch = metadata.topology_epoch;
            let detail = format!(
                "The member's topology epoch {epoch} is behind the group's topology epoch {newest}."
            );
            Status::new(StatusCode::StaleTopology, detail)
        });
        let configured = self.configured.as_ref().map(|(_, configured)| configured);
        let problem = configured.and_then(|entry| entry.problem.clone());
        let shutdown = self.shutdown_by.as_ref().map(|by| {
            let detail = format!(
                "Streams group member {by} encountered a fatal error and requested a shutdown for the \
                 entire application."
            );
            Status::new(StatusCode::ShutdownApplication, detail)
        });
        let missing: Vec<&str> =
            settings.tags().filter(|tag| !metadata.client_tags.contains_key(*tag)).collect();
        let tags = (request.supports_missing_tags && !missing.is_empty()).then(|| {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them \
                 via 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            Status::new(StatusCode::MissingClientTags, detail)
        });
        [stale, delay, problem, shutdown, tags].into_iter().flatten().collect()
    }

    /// Validates the request against the group and computes its changes, without applying them.
    fn prepare_update(
        &self,
        ctx: &StepContext<'_>,
        request: &StreamsHeartbeat,
        owned: Option<&TaskAssignment>,
    ) -> Result<MemberUpdate, GroupRejection> {
        let id = &request.member_id;
        let max = ctx.settings.streams.max_size;
        let is_known = self.members.contains_key(id)
            || request
                .instance_id
                .as_ref()
                .is_some_and(|entry| self.static_members.contains_key(entry));
        if request.is_join() && self.members.len() >= max && !is_known {
            let message =
                format!("The streams group has reached its maximum capacity of {max} members.");
            return Err(GroupRejection::new(GroupError::GroupMaxSizeReached, message));
        }
        let replaces = self.admit(request, owned)?;
        let before = self.members.get(replaces.as_ref().unwrap_or(id));
        let none = StreamsMetadata::default();
        let metadata = request.merged_metadata(before.map_or(&none, |member| &member.metadata));
        let topology = self.new_topology(request)?;
        let known = topology.as_ref().or(self.topology.as_ref());
        let known = known.ok_or_else(|| invalid("The group has no topology."))?;
        let member = StreamsChange::Member(Arc::clone(id), Some(metadata.clone()));
        let topology_record = topology.clone().map(|entry| StreamsChange::Topology(Some(entry)));
        let mut records = [Some(member), topology_record].into_iter().flatten();
        if records.any(|entry| !ctx.admits_record(&self.id, entry.record(&self.id).size())) {
            let message = "The member's metadata or topology exceeds max.message.bytes of \
                 __consumer_offsets.";
            return Err(GroupRejection::new(GroupError::RecordTooLarge, message));
        }
        let (metadata_hash, configured) = self.refresh_topology(ctx, known, topology.is_some())?;
        let current =
            configured.as_ref().or_else(|| self.configured.as_ref().map(|(_, entry)| entry));
        if let (Some(current), Some(owned)) = (current.filter(|entry| entry.is_ready()), owned) {
            check_tasks(current, owned)?;
        }
        Ok(MemberUpdate { replaces, metadata, topology, metadata_hash, configured })
    }

    /// Checks the member's identity and epoch. Returns the static member that it replaces, if any.
    fn admit(
        &self,
        request: &StreamsHeartbeat,
        owned: Option<&TaskAssignment>,
    ) -> Result<Option<Arc<str>>, GroupRejection> {
        let id = &request.member_id;
        if let Some(instance) = &request.instance_id {
            match self.static_member(instance) {
                Some((owner, _)) if owner == id => {}
                Some((owner, member)) if request.is_join() => {
                    if member.current.epoch != STATIC_LEAVE_EPOCH {
                        return Err(unreleased_instance(id, instance, owner));
                    }
                    return Ok(Some(Arc::clone(owner)));
                }
                None if request.is_join() => {}
                _ => self.check_instance(id, instance)?,
            }
        }
        match self.members.get(id) {
            Some(member) if !request.is_join() => {
                member.check_epoch(request.member_epoch, owned)?;
                self.check_state(id, owned)?;
            }
            None if !request.is_join() => return Err(self.unknown_member(id)),
            _ => {}
        }
        Ok(None)
    }

    /// The topology that the group gets with this request.
    fn new_topology(
        &self,
        request: &StreamsHeartbeat,
    ) -> Result<Option<Arc<Topology>>, GroupRejection> {
        let Some(given) = &request.topology else { return Ok(None) };
        match &self.topology {
            None => Ok(Some(Arc::clone(given))),
            // A member with an older topology gets the stale topology status.
            Some(known) if known.epoch > given.epoch || known == given => Ok(None),
            Some(_) => Err(invalid("Topology updates are not supported yet.")),
        }
    }

    /// Returns the topics' hash, and the newly resolved topology if it may have changed.
    fn refresh_topology(
        &self,
        ctx: &StepContext<'_>,
        topology: &Topology,
        is_new: bool,
    ) -> Result<(i64, Option<ConfiguredTopology>), GroupRejection> {
        let seen = self.configured.as_ref().filter(|_| !is_new).map(|(seen, _)| *seen);
        if seen == Some(ctx.image.end()) {
            return Ok((self.epoch.metadata_hash, None));
        }
        let hash = metadata_hash(&topology.required_topics(), ctx.image);
        if seen.is_some() && hash == self.epoch.metadata_hash {
            return Ok((hash, None));
        }
        let configured = configure(topology, ctx.image)?;
        if !ctx.admits_record(&self.id, configured.record_bytes()) {
            let message = "The application has more tasks than a record of __consumer_offsets holds. \
                           Raise its max.message.bytes, or read topics with fewer partitions.";
            return Err(GroupRejection::new(GroupError::StreamsInvalidTopology, message));
        }
        Ok((hash, Some(configured)))
    }

    /// Applies the update, and bumps the group epoch if other members are affected.
    fn apply_update(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &StreamsHeartbeat,
        update: MemberUpdate,
        settings: &StreamsGroupSettings,
    ) {
        let id = &request.member_id;
        if let Some(owner) = &update.replaces {
            self.replace_static(ctx, owner, id);
        }
        let before = self.members.get(id).map(|member| member.metadata.clone());
        let mut bump = match &before {
            None => true,
            Some(before) if *before == update.metadata => false,
            Some(_) if request.instance_id.is_none() => true,
            Some(before) => affects_assignment(before, &update.metadata),
        };
        if before.as_ref() != Some(&update.metadata) {
            let change = StreamsChange::Member(Arc::clone(id), Some(update.metadata));
            self.write_change(ctx, change);
        }
        if let Some(topology) = update.topology {
            self.write_change(ctx, StreamsChange::Topology(Some(topology)));
        }
        let known = self.configured.take().map(|(_, configured)| configured);
        let configured = update.configured.or(known).unwrap_or_default();
        let is_ready = configured.is_ready();
        self.configured = Some((ctx.image.end(), configured));
        self.record_offsets(request);
        let validated_topology = self.topology_epoch().filter(|_| is_ready).unwrap_or(-1);
        let assignment_configs: Pairs = settings.assignment_configs();
        bump |= update.metadata_hash != self.epoch.metadata_hash
            || validated_topology != self.epoch.validated_topology
            || assignment_configs != self.epoch.assignment_configs;
        if bump {
            let next = StreamsEpoch {
                epoch: self.epoch.epoch.saturating_add(1),
                metadata_hash: update.metadata_hash,
                validated_topology,
                assignment_configs,
                ..self.epoch.clone()
            };
            self.changed_at = Some(ctx.now.mono);
            ctx.rebalances.streams.increment();
            self.write_change(ctx, StreamsChange::Group(Some(next)));
        }
    }

    /// Stores the member's task offsets. Unknown tasks are dropped, because a member can send arbitrary ids.
    fn record_offsets(&mut self, request: &StreamsHeartbeat) {
        let Some((_, configured)) = &self.configured else { return };
        if request.offsets.is_none() && request.end_offsets.is_none() {
            return;
        }
        let known = |entry: &Vec<(TaskId, i64)>| {
            entry.iter().filter(|(task, _)| configured.has(task)).cloned().collect()
        };
        let TaskOffsets { offsets, end_offsets } =
            self.offsets.entry(Arc::clone(&request.member_id)).or_default();
        if let Some(reported) = &request.offsets {
            *offsets = known(reported);
        }
        if let Some(reported) = &request.end_offsets {
            *end_offsets = known(reported);
        }
    }

    /// Replaces a static member that rejoins with a new member id.
    fn replace_static(&mut self, ctx: &mut StepContext<'_>, owner: &Arc<str>, id: &Arc<str>) {
        let StreamsMember { metadata, current } =
            self.members.get(owner).cloned().unwrap_or_default();
        let target = self.target_of(owner);
        self.remove(ctx, owner);
        self.write_change(ctx, StreamsChange::Member(Arc::clone(id), Some(metadata)));
        self.write_change(ctx, StreamsChange::Target(Arc::clone(id), Some(target)));
        let current = CurrentTasks { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..current };
        self.write_change(ctx, StreamsChange::Current(Arc::clone(id), Some(current)));
    }

    pub(super) fn unknown_member(&self, id: &str) -> GroupRejection {
        let message = format!("Member {id} is not a member of group {}.", self.id);
        GroupRejection::new(GroupError::UnknownMemberId, message)
    }

    /// Checks that the instance id belongs to this member.
    pub(super) fn check_instance(&self, id: &str, instance: &str) -> Result<(), GroupRejection> {
        match self.static_member(instance) {
            Some((owner, _)) if **owner == *id => Ok(()),
            Some((owner, _)) => Err(GroupRejection::new(
                GroupError::FencedInstanceId,
                format!(
                    "Static member {id} with instance id {instance} was fenced by member {owner}."
                ),
            )),
            None => Err(GroupRejection::new(
                GroupError::UnknownMemberId,
                format!("Instance id {instance} is unknown."),
            )),
        }
    }
}

fn unreleased_instance(id: &str, instance: &str, owner: &str) -> GroupRejection {
    let message = format!(
        "Static member {id} with instance id {instance} cannot join the group because the instance \
         id is owned by {owner} member."
    );
    GroupRejection::new(GroupError::UnreleasedInstanceId, message)
}

/// Whether a static member's metadata change needs a new epoch. A new client id or host does not.
fn affects_assignment(before: &StreamsMetadata, current: &StreamsMetadata) -> bool {
    before.topology_epoch != current.topology_epoch
        || before.rack_id != current.rack_id
        || before.client_tags != current.client_tags
        || before.process_id != current.process_id
}

fn check_tasks(
    configured: &ConfiguredTopology,
    owned: &TaskAssignment,
) -> Result<(), GroupRejection> {
    for TaskId { subtopology, partition } in owned.all() {
        let Some(count) = configured.tasks.get(subtopology) else {
            return Err(invalid(format!(
                "Subtopology {subtopology} does not exist in the topology."
            )));
        };
        if !(0..*count).contains(partition) {
            return Err(invalid(format!(
                "Task {partition} for subtopology {subtopology} is invalid. Number of tasks for this \
                 subtopology: {count}"
            )));
        }
    }
    Ok(())
}

impl StreamsMember {
    /// Accepts the member's current epoch, or the last epoch that it knew if responses were lost since.
    fn check_epoch(
        &self,
        given: i32,
        owned: Option<&TaskAssignment>,
    ) -> Result<(), GroupRejection> {
        let known = self.current.epoch;
        let may_have_missed = given == self.current.previous_epoch
            && owned.is_some_and(|owned| self.still_holds(owned));
        if given == known || (given < known && may_have_missed) {
            return Ok(());
        }
        let side = if given > known { "greater" } else { "smaller" };
        let message = format!(
            "The streams group member has a {side} member epoch ({given}) than the one known by the \
             group coordinator ({known}). The member must abandon all its partitions and rejoin."
        );
        Err(GroupRejection::new(GroupError::FencedMemberEpoch, message))
    }
}
