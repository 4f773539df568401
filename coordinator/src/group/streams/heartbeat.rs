//! StreamsGroupHeartbeat: everything that a member says, and all that it is told.
//!
//! Owns: `GroupMetadataManager.streamsGroupHeartbeat`: what is wrong with a request, who may speak, and the
//! steps that follow. Never: creates or deletes the group; the shard does. Invariant: a request that is
//! refused changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::member::{CurrentTasks, StreamsMetadata, TaskOffsets, UserEndpoint};
use super::record::{Pairs, StreamsChange, StreamsEpoch};
use super::settings::StreamsGroupSettings;
use super::tasks::{TaskAssignment, TaskId, Tasks};
use super::topics::{Configured, Status, StatusCode, configure};
use super::topology::{InternalTopic, Topology};
use super::{EndpointTasks, StreamsGroup, StreamsMember};
use crate::group::classic::Turn;
use crate::group::consumer::metadata_hash;
use crate::group::join::NAME_MAX;
use crate::group::pace::pace;
use crate::group::reply::{GroupError, Refusal};
use crate::group::timers::TimerKind;

/// The epoch of somebody who joins.
const JOINS: i32 = 0;
/// The epoch of somebody who leaves, and of a static member that will be back.
const LEAVES: i32 = -1;
pub(super) const LEAVES_FOR_A_WHILE: i32 = -2;

/// A thread of an application speaks; `None` is for what has not changed since it last did.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StreamsHeartbeat {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
    /// 0 joins, -1 leaves, and -2 leaves a place that a static member comes back to.
    pub member_epoch: i32,
    /// Of the endpoints that it was last told.
    pub endpoint_epoch: i32,
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    /// -1 if it has not changed.
    pub rebalance_timeout_ms: i32,
    pub topology: Option<Arc<Topology>>,
    /// What the member has, all or nothing.
    pub active: Option<Tasks>,
    pub standby: Option<Tasks>,
    pub warmup: Option<Tasks>,
    pub process_id: Option<Arc<str>>,
    pub user_endpoint: Option<UserEndpoint>,
    pub client_tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// How far the state of tasks is, and how far it could be.
    pub offsets: Option<Vec<(TaskId, i64)>>,
    pub end_offsets: Option<Vec<(TaskId, i64)>>,
    /// The whole application is to end.
    pub shutdown_application: bool,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Whether the client understands the status for missing tags (v1).
    pub knows_missing_tags: bool,
}

/// What a member of a streams group is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsBeat {
    pub member_id: Arc<str>,
    pub member_epoch: i32,
    /// Zero for somebody who leaves.
    pub heartbeat_interval: Duration,
    pub task_offset_interval: Duration,
    /// `None` for somebody who leaves.
    pub acceptable_recovery_lag: Option<i64>,
    pub status: Vec<Status>,
    /// All that it is to run; `None` if that has not changed.
    pub tasks: Option<TaskAssignment>,
    pub endpoint_epoch: i32,
    /// `None` if the member knows them.
    pub endpoints: Option<Vec<EndpointTasks>>,
    /// Topics that are to be created with the client's rights.
    pub missing_topics: Vec<InternalTopic>,
}

fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(GroupError::InvalidRequest, message)
}

impl StreamsHeartbeat {
    pub(crate) const fn joins(&self) -> bool {
        self.member_epoch == JOINS
    }

    pub(crate) const fn leaves(&self) -> bool {
        matches!(self.member_epoch, LEAVES | LEAVES_FOR_A_WHILE)
    }

    /// What is wrong with the request whatever the group's state.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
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
            JOINS => self.check_first()?,
            LEAVES_FOR_A_WHILE if self.instance_id.is_none() => {
                return Err(invalid("InstanceId can't be null."));
            }
            LEAVES_FOR_A_WHILE.. if self.topology.is_some() => {
                return Err(invalid("Topology can only be provided when (re-)joining."));
            }
            LEAVES_FOR_A_WHILE.. => {}
            epoch => {
                let message =
                    format!("MemberEpoch is {epoch}, but must be greater than or equal to -2.");
                return Err(invalid(message));
            }
        }
        let told = [self.active.is_some(), self.standby.is_some(), self.warmup.is_some()];
        if told.contains(&true) && told.contains(&false) {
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

    fn check_first(&self) -> Result<(), Refusal> {
        if self.rebalance_timeout_ms == -1 {
            return Err(invalid("RebalanceTimeoutMs must be provided in first request."));
        }
        let owned =
            [("Active", &self.active), ("Standby", &self.standby), ("Warmup", &self.warmup)];
        let has_some =
            |of: &&(&str, &Option<Tasks>)| of.1.as_ref().is_some_and(|of| !of.is_empty());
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

    fn merged(&self, before: &StreamsMetadata) -> StreamsMetadata {
        let or = |new: &Option<Arc<str>>, old: &Option<Arc<str>>| {
            new.as_ref().or(old.as_ref()).map(Arc::clone)
        };
        // Whoever joins says so if it has one.
        let endpoint_before = before.user_endpoint.as_ref().filter(|_| !self.joins());
        StreamsMetadata {
            instance_id: or(&self.instance_id, &before.instance_id),
            rack_id: or(&self.rack_id, &before.rack_id),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            rebalance_timeout_ms: match self.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                given => given,
            },
            topology_epoch: self.topology.as_ref().map_or(before.topology_epoch, |of| of.epoch),
            process_id: Arc::clone(self.process_id.as_ref().unwrap_or(&before.process_id)),
            user_endpoint: self.user_endpoint.as_ref().or(endpoint_before).cloned(),
            client_tags: self.client_tags.as_ref().unwrap_or(&before.client_tags).clone(),
        }
    }
}

/// What a request comes to, before anything has changed.
struct Heard {
    /// The static member whose place it takes.
    in_place_of: Option<Arc<str>>,
    metadata: StreamsMetadata,
    /// Where the group has none yet.
    topology: Option<Arc<Topology>>,
    metadata_hash: i64,
    /// `None` if it is as it was.
    configured: Option<Configured>,
}

impl StreamsGroup {
    /// # Errors
    /// Nothing has changed then.
    pub(crate) fn on_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsBeat, Refusal> {
        let id = &request.member_id;
        let owned = request.owned().or_else(|| request.joins().then(TaskAssignment::default));
        let settings = turn.settings.streams.of_group(&self.id, turn.image);
        let heard = self.hear(turn, request, owned.as_ref())?;
        let is_first = self.members.is_empty();
        let before = self.members.get(heard.in_place_of.as_ref().unwrap_or(id)).cloned();
        self.note(turn, request, heard, &settings);
        if is_first && !settings.initial_delay.is_zero() {
            let deadline = turn.now.mono.plus(settings.initial_delay);
            turn.timers.schedule(&self.id, TimerKind::Join, deadline);
        }
        let delay = self.renew_target(turn, &settings);
        self.reconcile(turn, id, (request.member_epoch, owned.as_ref()));
        let session = turn.now.mono.plus(settings.session_timeout);
        turn.timers.schedule(&self.id, TimerKind::Session(Arc::clone(id)), session);
        if request.shutdown_application {
            self.ended_by.get_or_insert_with(|| Arc::clone(id));
        }
        let before = before.unwrap_or_default();
        let member = &self.members[id];
        let got_others = member.current.assigned != before.current.assigned;
        let moved = member.metadata.user_endpoint != before.metadata.user_endpoint;
        if moved || (got_others && member.metadata.user_endpoint.is_some()) {
            self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
        }
        // After an answer that got lost the member says what it has, and is told again what it is to have.
        let has_missed = owned.is_some_and(|of| of != member.current.assigned.to_assignment());
        let is_told = request.joins() || got_others || has_missed;
        Ok(self.answer(turn, request, &settings, (is_told, delay)))
    }

    fn answer(
        &self,
        turn: &Turn<'_>,
        request: &StreamsHeartbeat,
        settings: &StreamsGroupSettings,
        (is_told, delay): (bool, Option<Status>),
    ) -> StreamsBeat {
        let member = &self.members[&request.member_id];
        let configured = self.configured.as_ref().map(|(_, configured)| configured);
        let knows_endpoints = self.endpoint_epoch == request.endpoint_epoch;
        let status = self.status(request, settings, delay);
        let regular = settings.heartbeat_interval;
        // Kafka Streams waits two heartbeat intervals for a missing source topic, and then shuts down.
        let heartbeat_interval =
            if status.iter().any(|of| of.code == StatusCode::MissingSourceTopics) {
                regular
            } else {
                pace(self.changed_at, turn.now, self.members.len(), regular)
            };
        StreamsBeat {
            member_id: Arc::clone(&request.member_id),
            member_epoch: member.current.epoch,
            heartbeat_interval,
            task_offset_interval: settings.task_offset_interval,
            acceptable_recovery_lag: Some(settings.acceptable_recovery_lag),
            status,
            tasks: is_told.then(|| member.current.assigned.to_assignment()),
            endpoint_epoch: self.endpoint_epoch,
            endpoints: (!knows_endpoints).then(|| self.endpoints(turn.image)),
            missing_topics: configured.map(|of| of.missing.clone()).unwrap_or_default(),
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
            let own = metadata.topology_epoch;
            let detail = format!(
                "The member's topology epoch {own} is behind the group's topology epoch {newest}."
            );
            Status::new(StatusCode::StaleTopology, detail)
        });
        let configured = self.configured.as_ref().map(|(_, configured)| configured);
        let problem = configured.and_then(|of| of.problem.clone());
        let end = self.ended_by.as_ref().map(|by| {
            let detail = format!(
                "Streams group member {by} encountered a fatal error and requested a shutdown for the \
                 entire application."
            );
            Status::new(StatusCode::ShutdownApplication, detail)
        });
        let missing: Vec<&str> =
            settings.tags().filter(|tag| !metadata.client_tags.contains_key(*tag)).collect();
        let tags = (request.knows_missing_tags && !missing.is_empty()).then(|| {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them \
                 via 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            Status::new(StatusCode::MissingClientTags, detail)
        });
        [stale, delay, problem, end, tags].into_iter().flatten().collect()
    }

    /// Finds out who speaks and what follows from it.
    fn hear(
        &self,
        turn: &Turn<'_>,
        request: &StreamsHeartbeat,
        owned: Option<&TaskAssignment>,
    ) -> Result<Heard, Refusal> {
        let id = &request.member_id;
        let max = turn.settings.streams.max_size;
        let has_place = self.members.contains_key(id)
            || request.instance_id.as_ref().is_some_and(|of| self.static_members.contains_key(of));
        if request.joins() && self.members.len() >= max && !has_place {
            let message =
                format!("The streams group has reached its maximum capacity of {max} members.");
            return Err(Refusal::new(GroupError::GroupMaxSizeReached, message));
        }
        let in_place_of = self.admit(request, owned)?;
        let before = self.members.get(in_place_of.as_ref().unwrap_or(id));
        let none = StreamsMetadata::default();
        let metadata = request.merged(before.map_or(&none, |member| &member.metadata));
        let topology = self.new_topology(request)?;
        let known = topology.as_ref().or(self.topology.as_ref());
        let known = known.ok_or_else(|| invalid("The group has no topology."))?;
        let member = StreamsChange::Member(Arc::clone(id), Some(metadata.clone()));
        let topology_record = topology.clone().map(|of| StreamsChange::Topology(Some(of)));
        let mut records = [Some(member), topology_record].into_iter().flatten();
        if records.any(|of| of.record(&self.id).size() > turn.settings.record_bytes_max) {
            let message = "What the member says of itself, or of its topology, takes more than \
                           max.message.bytes of __consumer_offsets.";
            return Err(Refusal::new(GroupError::RecordTooLarge, message));
        }
        let (metadata_hash, configured) = self.look_at_topics(turn, known, topology.is_some())?;
        let now = configured.as_ref().or_else(|| self.configured.as_ref().map(|(_, of)| of));
        if let (Some(now), Some(owned)) = (now.filter(|of| of.is_ready()), owned) {
            check_tasks(now, owned)?;
        }
        Ok(Heard { in_place_of, metadata, topology, metadata_hash, configured })
    }

    /// Whether the one who speaks may; the static member whose place it takes, if it does.
    fn admit(
        &self,
        request: &StreamsHeartbeat,
        owned: Option<&TaskAssignment>,
    ) -> Result<Option<Arc<str>>, Refusal> {
        let id = &request.member_id;
        if let Some(instance) = &request.instance_id {
            match self.member_of_instance(instance) {
                Some((owner, _)) if owner == id => {}
                Some((owner, member)) if request.joins() => {
                    if member.current.epoch != LEAVES_FOR_A_WHILE {
                        return Err(unreleased(id, instance, owner));
                    }
                    return Ok(Some(Arc::clone(owner)));
                }
                None if request.joins() => {}
                _ => self.check_instance(id, instance)?,
            }
        }
        match self.members.get(id) {
            Some(member) if !request.joins() => {
                member.check_epoch(request.member_epoch, owned)?;
                self.check_state(id, owned)?;
            }
            None if !request.joins() => return Err(self.unknown_member(id)),
            _ => {}
        }
        Ok(None)
    }

    /// The topology that the group gets with this request.
    fn new_topology(&self, request: &StreamsHeartbeat) -> Result<Option<Arc<Topology>>, Refusal> {
        let Some(given) = &request.topology else { return Ok(None) };
        match &self.topology {
            None => Ok(Some(Arc::clone(given))),
            // Its member is told that it is behind.
            Some(known) if known.epoch > given.epoch || known == given => Ok(None),
            Some(_) => Err(invalid("Topology updates are not supported yet.")),
        }
    }

    /// The topics' hash, and what they make of the topology where that may be new.
    fn look_at_topics(
        &self,
        turn: &Turn<'_>,
        topology: &Topology,
        is_new: bool,
    ) -> Result<(i64, Option<Configured>), Refusal> {
        let seen = self.configured.as_ref().filter(|_| !is_new).map(|(seen, _)| *seen);
        if seen == Some(turn.image.end()) {
            return Ok((self.epoch.metadata_hash, None));
        }
        let hash = metadata_hash(&topology.required_topics(), turn.image);
        if seen.is_some() && hash == self.epoch.metadata_hash {
            return Ok((hash, None));
        }
        let configured = configure(topology, turn.image)?;
        if configured.record_bytes() > turn.settings.record_bytes_max {
            let message = "The application has more tasks than a record of __consumer_offsets holds. \
                           Raise its max.message.bytes, or read topics with fewer partitions.";
            return Err(Refusal::new(GroupError::StreamsInvalidTopology, message));
        }
        Ok((hash, Some(configured)))
    }

    /// Carries out what was heard; a new epoch begins where it matters to the others.
    fn note(
        &mut self,
        turn: &mut Turn<'_>,
        request: &StreamsHeartbeat,
        heard: Heard,
        settings: &StreamsGroupSettings,
    ) {
        let id = &request.member_id;
        if let Some(owner) = &heard.in_place_of {
            self.replace(turn, owner, id);
        }
        let before = self.members.get(id).map(|member| member.metadata.clone());
        let mut grows = match &before {
            None => true,
            Some(before) if *before == heard.metadata => false,
            Some(_) if request.instance_id.is_none() => true,
            Some(before) => matters_to_others(before, &heard.metadata),
        };
        if before.as_ref() != Some(&heard.metadata) {
            let change = StreamsChange::Member(Arc::clone(id), Some(heard.metadata));
            self.change(turn, change);
        }
        if let Some(topology) = heard.topology {
            self.change(turn, StreamsChange::Topology(Some(topology)));
        }
        let known = self.configured.take().map(|(_, configured)| configured);
        let configured = heard.configured.or(known).unwrap_or_default();
        let is_ready = configured.is_ready();
        self.configured = Some((turn.image.end(), configured));
        self.note_offsets(request);
        let validated_topology = self.topology_epoch().filter(|_| is_ready).unwrap_or(-1);
        let assignment_configs: Pairs = settings.assignment_configs();
        grows |= heard.metadata_hash != self.epoch.metadata_hash
            || validated_topology != self.epoch.validated_topology
            || assignment_configs != self.epoch.assignment_configs;
        if grows {
            let next = StreamsEpoch {
                epoch: self.epoch.epoch.saturating_add(1),
                metadata_hash: heard.metadata_hash,
                validated_topology,
                assignment_configs,
                ..self.epoch.clone()
            };
            self.changed_at = Some(turn.now.mono);
            turn.rebalances.streams.add();
            self.change(turn, StreamsChange::Group(Some(next)));
        }
    }

    /// Keeps how far a member has copied the state of tasks; of those that there are, since it may name any.
    fn note_offsets(&mut self, request: &StreamsHeartbeat) {
        let Some((_, configured)) = &self.configured else { return };
        if request.offsets.is_none() && request.end_offsets.is_none() {
            return;
        }
        let known = |of: &Vec<(TaskId, i64)>| {
            of.iter().filter(|(task, _)| configured.has(task)).cloned().collect()
        };
        let TaskOffsets { offsets, end_offsets } =
            self.offsets.entry(Arc::clone(&request.member_id)).or_default();
        if let Some(told) = &request.offsets {
            *offsets = known(told);
        }
        if let Some(told) = &request.end_offsets {
            *end_offsets = known(told);
        }
    }

    /// A static member comes back under another id.
    fn replace(&mut self, turn: &mut Turn<'_>, owner: &Arc<str>, id: &Arc<str>) {
        let StreamsMember { metadata, current } =
            self.members.get(owner).cloned().unwrap_or_default();
        let target = self.target_of(owner);
        self.remove(turn, owner);
        self.change(turn, StreamsChange::Member(Arc::clone(id), Some(metadata)));
        self.change(turn, StreamsChange::Target(Arc::clone(id), Some(target)));
        let current = CurrentTasks { epoch: JOINS, previous_epoch: JOINS, ..current };
        self.change(turn, StreamsChange::Current(Arc::clone(id), Some(current)));
    }

    pub(super) fn unknown_member(&self, id: &str) -> Refusal {
        let message = format!("Member {id} is not a member of group {}.", self.id);
        Refusal::new(GroupError::UnknownMemberId, message)
    }

    /// Whether a static member is who it says it is.
    pub(super) fn check_instance(&self, id: &str, instance: &str) -> Result<(), Refusal> {
        match self.member_of_instance(instance) {
            Some((owner, _)) if **owner == *id => Ok(()),
            Some((owner, _)) => Err(Refusal::new(
                GroupError::FencedInstanceId,
                format!(
                    "Static member {id} with instance id {instance} was fenced by member {owner}."
                ),
            )),
            None => Err(Refusal::new(
                GroupError::UnknownMemberId,
                format!("Instance id {instance} is unknown."),
            )),
        }
    }
}

fn unreleased(id: &str, instance: &str, owner: &str) -> Refusal {
    let message = format!(
        "Static member {id} with instance id {instance} cannot join the group because the instance \
         id is owned by {owner} member."
    );
    Refusal::new(GroupError::UnreleasedInstanceId, message)
}

/// Of a static member, who may come back with another client id or host and nobody has to notice.
fn matters_to_others(before: &StreamsMetadata, now: &StreamsMetadata) -> bool {
    before.topology_epoch != now.topology_epoch
        || before.rack_id != now.rack_id
        || before.client_tags != now.client_tags
        || before.process_id != now.process_id
}

fn check_tasks(configured: &Configured, owned: &TaskAssignment) -> Result<(), Refusal> {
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
    /// Whether the member speaks in its epoch, or in the one that it knew last if no answer has reached it
    /// since.
    fn check_epoch(&self, given: i32, owned: Option<&TaskAssignment>) -> Result<(), Refusal> {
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
        Err(Refusal::new(GroupError::FencedMemberEpoch, message))
    }
}
