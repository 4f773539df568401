//! A consumer of the classic protocol in a migrating group. It revokes all partitions before it rejoins.
//!
//! It embeds real subscriptions and assignments, which the coordinator reads when it upgrades the group.

use std::io::{self, Error};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, HeartbeatRequest,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use ottla_protocol::ErrorCode;

use super::{
    GROUP, Member, Partitions, REBALANCE_MILLIS, SESSION_MILLIS, TOPICS, all_partitions,
    indexes_of, known_topic,
};
use crate::client::text;

/// The version of the embedded subscriptions and assignments.
const EMBEDDED_VERSION: i16 = 1;

impl Member {
    /// Sends a heartbeat, and rejoins if necessary.
    pub(super) async fn classic_heartbeat(&mut self) -> io::Result<()> {
        if !self.process.needs_rejoin {
            let request = HeartbeatRequest::default()
                .with_group_id(GroupId(text(GROUP)))
                .with_generation_id(self.process.epoch)
                .with_member_id(text(&self.process.member_id))
                .with_group_instance_id(self.instance_id());
            let code = self.call(4, &request).await?.error_code;
            return self.check_classic_response("Heartbeat", code).await;
        }
        if self.process.epoch != 0 {
            self.commit_all().await;
            self.abandon_assignment();
        }
        let mut joined = self.send_join().await?;
        if ErrorCode::from_code(joined.error_code) == ErrorCode::MemberIdRequired {
            self.process.member_id = joined.member_id.to_string();
            joined = self.send_join().await?;
        }
        self.check_classic_response("JoinGroup", joined.error_code).await?;
        self.process.member_id = joined.member_id.to_string();
        self.sync(&joined).await
    }

    /// A static member stays in the group until its session expires.
    pub(super) async fn leave_classic_group(&mut self) -> io::Result<()> {
        if self.is_static {
            return Ok(());
        }
        let member = MemberIdentity::default().with_member_id(text(&self.process.member_id));
        let request = LeaveGroupRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_members(vec![member]);
        self.call(4, &request).await.map(drop)
    }

    async fn send_join(&mut self) -> io::Result<JoinGroupResponse> {
        let topics = self.process.topics.iter().map(|topic| text(topic));
        let subscription = ConsumerProtocolSubscription::default().with_topics(topics.collect());
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text("roundrobin"))
            .with_metadata(encode(&subscription)?);
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_session_timeout_ms(SESSION_MILLIS.into())
            .with_rebalance_timeout_ms(REBALANCE_MILLIS.into())
            .with_member_id(text(&self.process.member_id))
            .with_group_instance_id(self.instance_id())
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        self.call(7, &request).await
    }

    async fn sync(&mut self, joined: &JoinGroupResponse) -> io::Result<()> {
        let request = SyncGroupRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_group_instance_id(self.instance_id())
            .with_assignments(assign(joined)?);
        let synced = self.call(4, &request).await?;
        self.check_classic_response("SyncGroup", synced.error_code).await?;
        // A static member that missed a rebalance may have no assignment at all.
        if !synced.assignment.is_empty() {
            for topic in
                decode::<ConsumerProtocolAssignment>(synced.assignment)?.assigned_partitions
            {
                let name = known_topic(&topic.topic)?;
                self.process.assigned.extend(topic.partitions.iter().map(|index| (name, *index)));
            }
        }
        self.process.needs_rejoin = false;
        self.set_epoch(joined.generation_id);
        Ok(())
    }

    async fn check_classic_response(&mut self, api: &str, code: i16) -> io::Result<()> {
        let code = ErrorCode::from_code(code);
        match code {
            ErrorCode::None => return Ok(()),
            ErrorCode::RebalanceInProgress => self.process.needs_rejoin = true,
            ErrorCode::IllegalGeneration => self.on_fenced().await,
            ErrorCode::UnknownMemberId => {
                self.on_fenced().await;
                self.process.member_id.clear();
            }
            ErrorCode::FencedInstanceId if self.is_static => self.restart().await,
            code => return Err(self.on_error(api, code)),
        }
        Err(Error::other(format!("{api}: {code:?}")))
    }
}

/// Assigns each partition to the next of its subscribers. Only the leader's response lists members.
fn assign(joined: &JoinGroupResponse) -> io::Result<Vec<SyncGroupRequestAssignment>> {
    let mut members = Vec::new();
    for member in &joined.members {
        let subscription: ConsumerProtocolSubscription = decode(member.metadata.clone())?;
        members.push((&member.member_id, subscription.topics, Partitions::new()));
    }
    for partition in all_partitions() {
        let subscribers =
            members.iter_mut().filter(|(_, topics, _)| topics.contains(&text(partition.0)));
        if let Some((.., assigned)) = subscribers.min_by_key(|(.., assigned)| assigned.len()) {
            assigned.insert(partition);
        }
    }
    let mut assignments = Vec::new();
    for (id, _, assigned) in members {
        let topics = TOPICS.map(|topic| {
            TopicPartition::default()
                .with_topic(TopicName(text(topic)))
                .with_partitions(indexes_of(&assigned, topic))
        });
        let assignment =
            ConsumerProtocolAssignment::default().with_assigned_partitions(topics.into());
        assignments.push(
            SyncGroupRequestAssignment::default()
                .with_member_id(id.clone())
                .with_assignment(encode(&assignment)?),
        );
    }
    Ok(assignments)
}

fn encode(message: &impl Encodable) -> io::Result<Bytes> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(EMBEDDED_VERSION);
    message.encode(&mut bytes, EMBEDDED_VERSION).map_err(Error::other)?;
    Ok(bytes.freeze())
}

fn decode<T: Decodable>(mut bytes: Bytes) -> io::Result<T> {
    let version = bytes.try_get_i16().map_err(Error::other)?;
    T::decode(&mut bytes, version).map_err(Error::other)
}
