//! A member of a classic consumer group: JoinGroup, SyncGroup with the range assignor, Heartbeat, LeaveGroup
//! and offset commits.
//!
//! The member does not fetch. Invariant: a commit carries the generation in which the partitions were
//! assigned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, HeartbeatRequest,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::Encodable;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use crate::consumer_protocol::decode_subscription;
use crate::error::ClientError;
use crate::groups::{self, Committed, Committer, PendingOffsets, assigned_partitions};
use crate::metadata::ClusterView;
use crate::offsets::Partition;
use crate::position::FetchPosition;
use crate::sequencer::Sequencer;
use crate::{Client, ConnectionKind, CoordinatorKey, coordinator_error, text};

const PROTOCOL: &str = "range";

/// How long a rebalance may take. By default, Java members rejoin within this time, and the coordinator waits
/// for the slowest member.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a member that is waiting for a rebalance checks whether the coordinator has moved.
const COORDINATOR_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct MemberSettings {
    pub group: String,
    pub topics: Vec<String>,
    pub instance: Option<String>,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
}

/// The member's status according to a heartbeat or commit response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberStatus {
    Stable,
    /// The member must rejoin: the group is rebalancing, or no longer knows this member.
    Rejoin,
}

#[derive(Debug)]
pub struct Member {
    client: Arc<Client>,
    settings: MemberSettings,
    coordinator: i32,
    member_id: String,
    generation: i32,
    /// Each topic's partition count when this member computed the assignment. `None` if another member
    /// computed it, and therefore watches for changes.
    assigned_counts: Option<BTreeMap<String, usize>>,
    commits: Sequencer,
}

impl Member {
    pub fn new(client: Arc<Client>, settings: MemberSettings) -> Self {
        Self {
            client,
            settings,
            coordinator: -1,
            member_id: String::new(),
            generation: -1,
            assigned_counts: None,
            commits: Sequencer::default(),
        }
    }

    /// Joins or rejoins the group, and returns the partitions assigned to this member.
    pub async fn join(&mut self) -> Result<Vec<Partition>, ClientError> {
        let mut unavailable_since: Option<Instant> = None;
        loop {
            let group = CoordinatorKey::Group(&self.settings.group);
            self.coordinator = self.client.coordinator(group).await?;
            let joined = match self.join_once().await {
                // Other members are slow to rejoin. A retry with the same member id keeps the membership.
                Err(ClientError::TimedOut { .. }) => continue,
                other => other?,
            };
            let code = ErrorCode::from_code(joined.error_code);
            // FindCoordinator may keep naming a broker that cannot serve the group.
            unavailable_since =
                code.retriable().then(|| unavailable_since.unwrap_or_else(Instant::now));
            let timeout = self.client.options().delivery_timeout;
            if unavailable_since.is_some_and(|since| since.elapsed() >= timeout) {
                return Err(self.group_error(ErrorCode::CoordinatorNotAvailable));
            }
            match code {
                ErrorCode::None => {}
                ErrorCode::MemberIdRequired => {
                    self.member_id = joined.member_id.to_string();
                    continue;
                }
                ErrorCode::UnknownMemberId => {
                    self.member_id.clear();
                    continue;
                }
                _ if code.retriable() || code == ErrorCode::RebalanceInProgress => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                    continue;
                }
                _ => return Err(self.group_error(code)),
            }
            self.member_id = joined.member_id.to_string();
            self.generation = joined.generation_id;
            let is_leader = joined.leader == joined.member_id && !joined.skip_assignment;
            self.assigned_counts = None;
            let assignments = if is_leader { self.assign(&joined).await? } else { Vec::new() };
            if let Some(assignment) = self.sync(assignments).await? {
                return Ok(assigned_partitions(assignment));
            }
        }
    }

    /// Awaits `call`, but fails with NOT_COORDINATOR if the group's coordinator moves meanwhile.
    async fn unless_coordinator_moves<T>(
        &self,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let moved = async {
            loop {
                tokio::time::sleep(COORDINATOR_CHECK_INTERVAL).await;
                let group = CoordinatorKey::Group(&self.settings.group);
                let found = crate::find_coordinator(&self.client, group).await;
                if matches!(found, Ok(Ok(node)) if node != self.coordinator) {
                    return self.group_error(ErrorCode::NotCoordinator);
                }
            }
        };
        tokio::select! {
            call = call => call,
            error = moved => Err(error),
        }
    }

    async fn join_once(&self) -> Result<JoinGroupResponse, ClientError> {
        let settings = &self.settings;
        let millis = |duration: Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
        let mut metadata = BytesMut::new();
        metadata.put_i16(0);
        let subscription = ConsumerProtocolSubscription::default()
            .with_topics(settings.topics.iter().map(|topic| text(topic)).collect());
        subscription.encode(&mut metadata, 0).map_err(|error| ClientError::Malformed {
            address: "this client".to_owned(),
            api: "JoinGroup".to_owned(),
            cause: error.to_string(),
        })?;
        let metadata = metadata.freeze();
        let build = |version: i16| {
            let protocol = JoinGroupRequestProtocol::default()
                .with_name(text(PROTOCOL))
                .with_metadata(metadata.clone());
            let mut request = JoinGroupRequest::default()
                .with_group_id(GroupId(text(&settings.group)))
                .with_session_timeout_ms(millis(settings.session_timeout))
                .with_member_id(text(&self.member_id))
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![protocol]);
            if version >= 1 {
                request.rebalance_timeout_ms = millis(settings.rebalance_timeout);
            }
            if version >= 5 {
                request.group_instance_id = settings.instance.as_deref().map(text);
            }
            request
        };
        let call = self.client.send_on(
            ConnectionKind::Group,
            self.coordinator,
            build,
            self.join_timeout(),
        );
        self.unless_coordinator_moves(call).await
    }

    /// The timeout of JoinGroup and SyncGroup requests, which wait for the other members.
    fn join_timeout(&self) -> Duration {
        self.settings.rebalance_timeout.max(REBALANCE_TIMEOUT) + Duration::from_secs(5)
    }

    /// Whether this member computed the assignment and a partition count has changed since. No other member
    /// checks this.
    pub async fn needs_rebalance(&self) -> Result<bool, ClientError> {
        let Some(assigned_counts) = &self.assigned_counts else { return Ok(false) };
        let names: Vec<&str> = assigned_counts.keys().map(String::as_str).collect();
        let view = self.client.metadata(Some(&names)).await?;
        Ok(partition_counts(&names, &view) != *assigned_counts)
    }

    async fn assign(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut subscriptions: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for member in &joined.members {
            let topics = decode_subscription(member.metadata.clone()).unwrap_or_default();
            subscriptions.insert(member.member_id.to_string(), topics);
        }
        let mut names: Vec<&str> = subscriptions.values().flatten().map(String::as_str).collect();
        names.sort_unstable();
        names.dedup();
        let view = self.client.metadata(Some(&names)).await?;
        self.assigned_counts = Some(partition_counts(&names, &view));
        Ok(assign_ranges(&subscriptions, &view)
            .into_iter()
            .map(|(member, partitions)| {
                SyncGroupRequestAssignment::default()
                    .with_member_id(text(&member))
                    .with_assignment(encode_assignment(&partitions))
            })
            .collect())
    }

    /// Sends SyncGroup. Returns the assignment, or `None` if the member must rejoin.
    async fn sync(
        &self,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<Option<Bytes>, ClientError> {
        let build = |version: i16| {
            let mut request = SyncGroupRequest::default()
                .with_group_id(GroupId(text(&self.settings.group)))
                .with_generation_id(self.generation)
                .with_member_id(text(&self.member_id))
                .with_assignments(assignments.clone());
            if version >= 3 {
                request.group_instance_id = self.settings.instance.as_deref().map(text);
            }
            if version >= 5 {
                request.protocol_type = Some(text("consumer"));
                request.protocol_name = Some(text(PROTOCOL));
            }
            request
        };
        let call = self.client.send_on(
            ConnectionKind::Group,
            self.coordinator,
            build,
            self.join_timeout(),
        );
        let response = match self.unless_coordinator_moves(call).await {
            Ok(response) => response,
            Err(error) if error.retriable() => return Ok(None),
            Err(error) => return Err(error),
        };
        let code = ErrorCode::from_code(response.error_code);
        match status_from_code(code) {
            Some(MemberStatus::Stable) => Ok(Some(response.assignment)),
            Some(MemberStatus::Rejoin) => Ok(None),
            None => Err(self.group_error(code)),
        }
    }

    /// Sends a heartbeat to the group's current coordinator.
    pub async fn heartbeat(&self) -> Result<MemberStatus, ClientError> {
        let build = |version: i16| {
            let mut request = HeartbeatRequest::default()
                .with_group_id(GroupId(text(&self.settings.group)))
                .with_generation_id(self.generation)
                .with_member_id(text(&self.member_id));
            if version >= 3 {
                request.group_instance_id = self.settings.instance.as_deref().map(text);
            }
            request
        };
        let key = CoordinatorKey::Group(&self.settings.group);
        // Retry a heartbeat that gets no response within a third of the session timeout.
        let timeout = self.client.options().request_timeout.min(self.settings.session_timeout / 3);
        let send = async |node| {
            let response = self.client.send_on(ConnectionKind::Group, node, build, timeout).await?;
            let code = ErrorCode::from_code(response.error_code);
            coordinator_error(key, code).map_or(Ok(code), Err)
        };
        match self.client.with_coordinator(key, send).await {
            Ok(code) => status_from_code(code).ok_or_else(|| self.group_error(code)),
            // By now the member's session has expired.
            Err(error) if error.retriable() => Ok(MemberStatus::Rejoin),
            Err(error) => Err(error),
        }
    }

    /// Commits the positions from which to resume.
    pub async fn commit(
        &self,
        positions: &BTreeMap<Partition, FetchPosition>,
    ) -> Result<MemberStatus, ClientError> {
        if positions.is_empty() {
            return Ok(MemberStatus::Stable);
        }
        let offsets = positions
            .iter()
            .map(|(partition, position)| {
                let FetchPosition { offset, epoch } = *position;
                (partition.clone(), Committed { offset, epoch, metadata: String::new() })
            })
            .collect();
        let committer = Committer {
            member_id: self.member_id.clone(),
            instance: self.settings.instance.clone(),
            generation: self.generation,
        };
        let (client, group) = (Arc::clone(&self.client), self.settings.group.clone());
        let commit = async move { groups::commit(&client, &group, &committer, &offsets).await };
        let codes = match self.commits.run(Box::pin(commit)).await {
            Ok(codes) => codes,
            Err(error) if error.retriable() => return Ok(MemberStatus::Rejoin),
            Err(error) => return Err(error),
        };
        for code in codes.into_values() {
            match status_from_code(code) {
                Some(MemberStatus::Stable) => {}
                Some(MemberStatus::Rejoin) => return Ok(MemberStatus::Rejoin),
                None => return Err(self.group_error(code)),
            }
        }
        Ok(MemberStatus::Stable)
    }

    /// Fetches the group's committed offsets, after any pending transactional commit has ended.
    pub async fn committed(&self) -> Result<BTreeMap<Partition, Committed>, ClientError> {
        loop {
            match groups::committed(&self.client, &self.settings.group, PendingOffsets::Await).await
            {
                // The transaction coordinator ends the transaction, at the latest when it times out.
                Err(ClientError::Rejected { code: ErrorCode::UnstableOffsetCommit, .. }) => {}
                other => return other,
            }
        }
    }

    /// Leaves the group, so that the other members need not wait for the session to expire.
    pub async fn leave(&self) -> Result<(), ClientError> {
        // A static member stays in the group.
        if self.settings.instance.is_some() || self.member_id.is_empty() {
            return Ok(());
        }
        let build = |version: i16| {
            let request =
                LeaveGroupRequest::default().with_group_id(GroupId(text(&self.settings.group)));
            if version >= 3 {
                let identity = MemberIdentity::default().with_member_id(text(&self.member_id));
                request.with_members(vec![identity])
            } else {
                request.with_member_id(text(&self.member_id))
            }
        };
        let timeout = self.client.options().request_timeout;
        self.client
            .send_on::<LeaveGroupRequest>(ConnectionKind::Group, self.coordinator, build, timeout)
            .await?;
        Ok(())
    }

    fn group_error(&self, code: ErrorCode) -> ClientError {
        ClientError::rejected(format!("group {}", self.settings.group), code)
    }
}

/// Maps an error code to the member's status. Returns `None` for a fatal error.
fn status_from_code(code: ErrorCode) -> Option<MemberStatus> {
    match code {
        ErrorCode::None => Some(MemberStatus::Stable),
        ErrorCode::RebalanceInProgress
        | ErrorCode::IllegalGeneration
        | ErrorCode::UnknownMemberId
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress => Some(MemberStatus::Rejoin),
        _ => None,
    }
}

/// How many partitions each of these topics has.
fn partition_counts(names: &[&str], view: &ClusterView) -> BTreeMap<String, usize> {
    let count = |name: &&str| view.topic(name).map_or(0, |topic| topic.partitions.len());
    names.iter().map(|name| ((*name).to_owned(), count(name))).collect()
}

/// Kafka's RangeAssignor: per topic, members in order of their id take consecutive partitions.
fn assign_ranges(
    subscriptions: &BTreeMap<String, Vec<String>>,
    view: &ClusterView,
) -> BTreeMap<String, Vec<Partition>> {
    let mut assignment: BTreeMap<String, Vec<Partition>> =
        subscriptions.keys().map(|member| (member.clone(), Vec::new())).collect();
    for topic in &view.topics {
        let members: Vec<&String> = subscriptions
            .iter()
            .filter(|(_, topics)| topics.contains(&topic.name))
            .map(|(member, _)| member)
            .collect();
        if members.is_empty() {
            continue;
        }
        let (each, extra) =
            (topic.partitions.len() / members.len(), topic.partitions.len() % members.len());
        let mut rest = topic.partitions.iter();
        for (index, member) in members.into_iter().enumerate() {
            let share = each + usize::from(index < extra);
            let taken = rest.by_ref().take(share);
            let taken = taken.map(|partition| (topic.name.clone(), partition.index));
            assignment.entry(member.clone()).or_default().extend(taken);
        }
    }
    assignment
}

fn encode_assignment(partitions: &[Partition]) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(topic).or_default().push(*index);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicPartition::default().with_topic(TopicName(text(name))).with_partitions(partitions)
    });
    let assignment =
        ConsumerProtocolAssignment::default().with_assigned_partitions(topics.collect());
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    // Version 0 has no field that can fail to encode.
    if assignment.encode(&mut bytes, 0).is_err() {
        return Bytes::new();
    }
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{PartitionView, TopicView};

    fn view(topics: &[(&str, i32)]) -> ClusterView {
        let topics = topics
            .iter()
            .map(|(name, count)| TopicView {
                name: (*name).to_owned(),
                partitions: (0..*count)
                    .map(|index| PartitionView { index, ..PartitionView::default() })
                    .collect(),
                ..TopicView::default()
            })
            .collect();
        ClusterView { topics, ..ClusterView::default() }
    }

    #[test]
    fn the_range_assignor_matches_kafka() {
        let both = vec!["a".to_owned(), "b".to_owned()];
        let subscriptions = BTreeMap::from([
            ("m1".to_owned(), both.clone()),
            ("m2".to_owned(), both),
            ("m3".to_owned(), vec!["a".to_owned()]),
        ]);
        let assignment = assign_ranges(&subscriptions, &view(&[("a", 4), ("b", 3)]));
        let key = |member: &str| {
            assignment[member].iter().map(|(t, p)| format!("{t}{p}")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(key("m1"), "a0 a1 b0 b1");
        assert_eq!(key("m2"), "a2 b2");
        assert_eq!(key("m3"), "a3");
    }

    #[test]
    fn an_assignment_round_trips() {
        let partitions = vec![("a".to_owned(), 0), ("a".to_owned(), 3), ("b".to_owned(), 1)];
        assert_eq!(assigned_partitions(encode_assignment(&partitions)), partitions);
        assert!(assigned_partitions(Bytes::new()).is_empty());
    }
}
