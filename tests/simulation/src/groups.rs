//! The classic consumer group workload: members join, send heartbeats and commit increasing offsets.
//!
//! They also attempt commits with a stale generation. They read no records and check nothing.

use std::io::{self, Error, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::ErrorCode;

use crate::client::Connection;
use crate::history::{Kind, Op};
use crate::random::Random;
use crate::workload::Workload;

const TIMEOUT: Duration = Duration::from_secs(3);
/// A join waits for the other members.
const JOIN_TIMEOUT: Duration = Duration::from_secs(6);
const SESSION_MILLIS: i32 = 2_000;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn response_error(api: &str, code: i16) -> Error {
    Error::other(format!("{api}: {:?}", ErrorCode::from_code(code)))
}

/// One member.
#[derive(Debug)]
pub struct MemberTask {
    pub workload: Workload,
    pub group: Arc<str>,
    pub name: String,
    pub random: Random,
}

/// A member's assignment in one generation.
#[derive(Clone, Debug)]
struct Assignment {
    member: StrBytes,
    generation: i32,
    partitions: Vec<i32>,
}

/// An assigned partition and the member's position in it.
#[derive(Clone, Copy, Debug)]
struct Position {
    partition: i32,
    next: i64,
}

impl MemberTask {
    /// Runs until the workload finishes.
    pub async fn run(mut self) {
        let mut member = StrBytes::default();
        let mut previous: Option<Assignment> = None;
        while !self.workload.is_finishing() {
            self.workload.rest().await;
            if let Err(error) = self.run_generation(&mut member, &mut previous).await {
                tracing::debug!(name = self.name, %error, "member restarts");
                let pause = self.random.millis(10..150);
                tokio::time::sleep(pause).await;
            }
        }
    }

    async fn run_generation(
        &mut self,
        member: &mut StrBytes,
        previous: &mut Option<Assignment>,
    ) -> io::Result<()> {
        let mut connection = self.coordinator().await?;
        let assignment = match self.join(&mut connection, member).await {
            Ok(assignment) => assignment,
            Err(error) => {
                if error.to_string().contains("UnknownMemberId") {
                    *member = StrBytes::default();
                }
                return Err(error);
            }
        };
        if let Some(old) = previous.replace(assignment.clone())
            && old.generation < assignment.generation
            && self.random.one_in(3)
        {
            self.commit_stale(&mut connection, &old).await?;
        }
        let result = self.heartbeat_and_commit(&mut connection, &assignment).await;
        let (group, generation) = (self.group.to_string(), assignment.generation);
        let op = Op::Revoked { group, member: assignment.member.to_string(), generation };
        self.workload.history.record(&self.name, Kind::Ok, op);
        result
    }

    async fn coordinator(&mut self) -> io::Result<Connection> {
        let bootstrap = *self.random.pick(&self.workload.nodes()).ok_or(ErrorKind::NotFound)?;
        let mut connection = Connection::open(&Workload::host(bootstrap), TIMEOUT).await?;
        let request = FindCoordinatorRequest::default().with_key(text(&self.group));
        let found = connection.call(2, &request, TIMEOUT).await?;
        if found.error_code != 0 {
            return Err(response_error("FindCoordinator", found.error_code));
        }
        Connection::open(&Workload::host(found.node_id.0), TIMEOUT).await
    }

    async fn join(
        &self,
        connection: &mut Connection,
        member: &mut StrBytes,
    ) -> io::Result<Assignment> {
        let mut joined = self.send_join(connection, member).await?;
        if ErrorCode::from_code(joined.error_code) == ErrorCode::MemberIdRequired {
            *member = joined.member_id;
            joined = self.send_join(connection, member).await?;
        }
        if joined.error_code != 0 {
            return Err(response_error("JoinGroup", joined.error_code));
        }
        *member = joined.member_id.clone();
        let assignments =
            if joined.leader == joined.member_id { self.assign(&joined) } else { Vec::new() };
        let request = SyncGroupRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_generation_id(joined.generation_id)
            .with_member_id(member.clone())
            .with_assignments(assignments);
        let synced = connection.call(3, &request, JOIN_TIMEOUT).await?;
        if synced.error_code != 0 {
            return Err(response_error("SyncGroup", synced.error_code));
        }
        let partitions: Vec<i32> = synced.assignment.iter().map(|byte| i32::from(*byte)).collect();
        let generation = joined.generation_id;
        let op = Op::Assigned {
            group: self.group.to_string(),
            member: member.to_string(),
            generation,
            partitions: partitions.iter().map(|p| (self.workload.topic.to_string(), *p)).collect(),
        };
        self.workload.history.record(&self.name, Kind::Ok, op);
        Ok(Assignment { member: member.clone(), generation, partitions })
    }

    async fn send_join(
        &self,
        connection: &mut Connection,
        member: &StrBytes,
    ) -> io::Result<JoinGroupResponse> {
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str("simulation"))
            .with_metadata(Bytes::from_static(b"0"));
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_session_timeout_ms(SESSION_MILLIS)
            .with_rebalance_timeout_ms(SESSION_MILLIS)
            .with_member_id(member.clone())
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        connection.call(5, &request, JOIN_TIMEOUT).await
    }

    /// Assigns the partitions round-robin, encoded as one byte each.
    fn assign(&self, joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
        let mut parts = vec![Vec::new(); joined.members.len()];
        for partition in 0..self.workload.partitions {
            let index = usize::try_from(partition).unwrap_or(0) % parts.len().max(1);
            if let Some(part) = parts.get_mut(index) {
                part.push(u8::try_from(partition).unwrap_or(u8::MAX));
            }
        }
        let with = |(member, part): (&_, Vec<u8>)| {
            let member: &kafka_protocol::messages::join_group_response::JoinGroupResponseMember =
                member;
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(part.into())
        };
        joined.members.iter().zip(parts).map(with).collect()
    }

    /// Sends heartbeats and commits until the group rebalances.
    async fn heartbeat_and_commit(
        &mut self,
        connection: &mut Connection,
        assignment: &Assignment,
    ) -> io::Result<()> {
        let mut positions = Vec::new();
        for partition in &assignment.partitions {
            let next = self.committed(connection, *partition).await?.max(0);
            positions.push(Position { partition: *partition, next });
        }
        while !self.workload.is_finishing() {
            self.workload.rest().await;
            let request = HeartbeatRequest::default()
                .with_group_id(GroupId(text(&self.group)))
                .with_generation_id(assignment.generation)
                .with_member_id(assignment.member.clone());
            let heartbeat = connection.call(2, &request, TIMEOUT).await?;
            if heartbeat.error_code != 0 {
                return Err(response_error("Heartbeat", heartbeat.error_code));
            }
            for position in &mut positions {
                if self.random.one_in(2) {
                    position.next += 1 + i64::try_from(self.random.below(5)).unwrap_or(0);
                    self.commit(connection, assignment, *position).await?;
                }
            }
            let pause = self.random.millis(20..200);
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Commits with a stale generation, which the coordinator must reject.
    async fn commit_stale(&self, connection: &mut Connection, old: &Assignment) -> io::Result<()> {
        let Some(partition) = old.partitions.first() else { return Ok(()) };
        let position = Position { partition: *partition, next: 1 };
        let _rejected = self.commit(connection, old, position).await;
        Ok(())
    }

    async fn committed(&self, connection: &mut Connection, partition: i32) -> io::Result<i64> {
        let (group, topic) = (self.group.to_string(), self.workload.topic.to_string());
        let op = |offset| Op::FetchCommitted {
            group: group.clone(),
            topic: topic.clone(),
            partition,
            offset,
        };
        self.workload.history.record(&self.name, Kind::Invoke, op(-1));
        let requested = OffsetFetchRequestTopic::default()
            .with_name(TopicName(text(&self.workload.topic)))
            .with_partition_indexes(vec![partition]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_topics(Some(vec![requested]));
        let response = connection.call(5, &request, TIMEOUT).await?;
        let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let found = found.ok_or(ErrorKind::UnexpectedEof)?;
        let code = if response.error_code == 0 { found.error_code } else { response.error_code };
        if code != 0 {
            return Err(response_error("OffsetFetch", code));
        }
        self.workload.history.record(&self.name, Kind::Ok, op(found.committed_offset));
        Ok(found.committed_offset)
    }

    async fn commit(
        &self,
        connection: &mut Connection,
        assignment: &Assignment,
        position: Position,
    ) -> io::Result<()> {
        let op = Op::Commit {
            group: self.group.to_string(),
            member: assignment.member.to_string(),
            generation: assignment.generation,
            topic: self.workload.topic.to_string(),
            partition: position.partition,
            offset: position.next,
        };
        self.workload.history.record(&self.name, Kind::Invoke, op.clone());
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(position.partition)
            .with_committed_offset(position.next);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text(&self.workload.topic)))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_generation_id_or_member_epoch(assignment.generation)
            .with_member_id(assignment.member.clone())
            .with_topics(vec![topic]);
        let response = connection.call(7, &request, TIMEOUT).await?;
        let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let code = found.ok_or(ErrorKind::UnexpectedEof)?.error_code;
        if code != 0 {
            self.workload.history.record(&self.name, Kind::Info, op);
            return Err(response_error("OffsetCommit", code));
        }
        self.workload.history.record(&self.name, Kind::Ok, op);
        Ok(())
    }
}
