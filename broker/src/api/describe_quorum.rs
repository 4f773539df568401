//! DescribeQuorum (key 55), versions 0-2.
//!
//! Behaviour: returns the replicas of the metadata log and their progress (KIP-595, KIP-836, KIP-853). Only
//! `__cluster_metadata` partition 0 has a quorum. A standalone node reports itself; in a cluster the request
//! is forwarded to the active controller.
//! Differences from Apache Kafka: a standalone node lists no endpoints. If the metadata log has no leader,
//! the response comes after 2 s instead of 60 s. It then has both the error and the voters that this node
//! knows, so that an operator can see which are missing.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::messages::describe_quorum_request::TopicData as RequestedTopic;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Offset, Timestamp, TopicPartition};
use ottla_replication::liveness::Liveness;
use ottla_replication::raft::ReplicaId;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;
use crate::cluster::Cluster;
use crate::metadata::service::METADATA_TOPIC;

#[derive(Debug)]
pub(crate) struct DescribeQuorum;

impl ApiHandler for DescribeQuorum {
    type Request = DescribeQuorumRequest;
    const NAME: &'static str = "DescribeQuorum";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ROUTE: Route = Route::Controller;
    /// Longer than an election takes.
    const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

    fn handle(
        ctx: &RequestContext,
        request: DescribeQuorumRequest,
    ) -> Reply<DescribeQuorumResponse> {
        // As in Kafka, all partitions are unknown unless the request names exactly the metadata partition.
        let known = matches!(request.topics.as_slice(), [topic] if is_metadata(topic));
        let topics = request
            .topics
            .iter()
            .map(|topic| {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|requested| {
                        if known {
                            quorum(ctx)
                        } else {
                            unknown_partition(requested.partition_index)
                        }
                    })
                    .collect();
                TopicData::default()
                    .with_topic_name(topic.topic_name.clone())
                    .with_partitions(partitions)
            })
            .collect();
        let (code, message) = match ctx.controller().services() {
            Ok(_) => (ErrorCode::None, ""),
            Err(code) => (code, "The metadata quorum has no leader"),
        };
        let mut response = DescribeQuorumResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(wire::text(message)))
            .with_topics(topics);
        if known && ctx.version >= 2 {
            response = response.with_nodes(nodes(ctx));
        }
        Reply::message(response)
    }
}

fn is_metadata(topic: &RequestedTopic) -> bool {
    let one = matches!(topic.partitions.as_slice(), [only] if only.partition_index == 0);
    one && **topic.topic_name == *METADATA_TOPIC
}

fn unknown_partition(index: i32) -> PartitionData {
    let code = ErrorCode::UnknownTopicOrPartition;
    PartitionData::default()
        .with_partition_index(index)
        .with_error_code(code.code())
        .with_error_message(Some(wire::text(wire::UNKNOWN_TOPIC)))
}

/// The voters' endpoints, as their peers reach them.
fn nodes(ctx: &RequestContext) -> Vec<Node> {
    let Some(cluster) = ctx.services.cluster() else {
        return vec![Node::default().with_node_id(BrokerId(ctx.services.node_id.0))];
    };
    let node = |voter: ReplicaId| {
        let listener = ctx.services.controller_endpoint(voter.node).map(|end| {
            let listener = Listener::default().with_name(wire::text(&end.listener));
            listener.with_host(wire::text(&end.host)).with_port(end.port)
        });
        let listeners = listener.into_iter().collect();
        Node::default().with_node_id(BrokerId(voter.node.0)).with_listeners(listeners)
    };
    cluster.metadata.membership().voter_ids().map(node).collect()
}

/// The progress of one replica of the metadata log.
struct ReplicaStatus {
    replica: ReplicaId,
    end: Offset,
    last_contact: Option<Timestamp>,
    caught_up: Option<Timestamp>,
}

/// The quorum as its leader sees it. Other nodes know only the voters and the last contact with each.
fn cluster_quorum(ctx: &RequestContext, cluster: &Cluster) -> PartitionData {
    let group = &cluster.metadata;
    let log = ctx.services.metadata.partition();
    let voters: BTreeSet<ReplicaId> = group.membership().voter_ids().collect();
    let now = ctx.now;
    let ago = |span: Duration| {
        let millis = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        Timestamp(now.wall.0.saturating_sub(millis))
    };
    let status = |replica: ReplicaId, end: Offset, caught_up: Option<MonoTime>| {
        let silent = cluster.peers.silent_for(replica.node);
        // A node whose disk was wiped is alive, but its voting replica is lost.
        let is_replaced =
            cluster.peers.has_directory(replica.node, replica.directory) == Some(false);
        let known = !is_replaced && cluster.peers.liveness(replica.node) != Liveness::Unknown;
        // A caught-up replica that has gone silent was last caught up at its last contact.
        let caught_up = caught_up.map(|at| ago(now.mono.since(at).max(silent)));
        ReplicaStatus { replica, end, last_contact: known.then(|| ago(silent)), caught_up }
    };
    let (me, wall) = (group.replica(), Some(now.wall));
    let mut states = vec![ReplicaStatus {
        replica: me,
        end: log.log_end(),
        last_contact: wall,
        caught_up: wall,
    }];
    let followers = group.followers().into_iter();
    states.extend(followers.map(|entry| status(entry.replica, entry.matched, entry.caught_up)));
    let followed: BTreeSet<ReplicaId> = states.iter().map(|entry| entry.replica).collect();
    states.extend(voters.difference(&followed).map(|voter| status(*voter, Offset(-1), None)));
    states.sort_by_key(|entry| entry.replica);
    let state = |entry: &ReplicaStatus| {
        let mut state = ReplicaState::default()
            .with_replica_id(BrokerId(entry.replica.node.0))
            .with_log_end_offset(entry.end.0);
        if ctx.version >= 1 {
            let millis = |at: Option<Timestamp>| at.map_or(-1, |at| at.0);
            state = state
                .with_last_fetch_timestamp(millis(entry.last_contact))
                .with_last_caught_up_timestamp(millis(entry.caught_up));
        }
        if ctx.version >= 2 {
            state = state.with_replica_directory_id(entry.replica.directory);
        }
        state
    };
    let (voting, observing): (Vec<_>, Vec<_>) =
        states.iter().partition(|entry| voters.contains(&entry.replica));
    let controller = cluster.controller();
    let leader = controller.node.filter(|_| ctx.controller_error.is_none());
    PartitionData::default()
        .with_error_message(Some(wire::text("")))
        .with_leader_id(BrokerId(leader.map_or(-1, |node| node.0)))
        .with_leader_epoch(controller.epoch.0)
        .with_high_watermark(log.high_watermark().0)
        .with_current_voters(voting.into_iter().map(state).collect())
        .with_observers(observing.into_iter().map(state).collect())
}

fn quorum(ctx: &RequestContext) -> PartitionData {
    if let Some(cluster) = ctx.services.cluster() {
        return cluster_quorum(ctx, cluster);
    }
    let name = TopicPartition::new(METADATA_TOPIC, 0);
    let Some(log) = ctx.services.replicas.partition(&name) else { return unknown_partition(0) };
    let id = BrokerId(ctx.services.node_id.0);
    let mut voter =
        ReplicaState::default().with_replica_id(id).with_log_end_offset(log.log_end().0);
    if ctx.version >= 1 {
        voter = voter
            .with_last_fetch_timestamp(ctx.now.wall.0)
            .with_last_caught_up_timestamp(ctx.now.wall.0);
    }
    if ctx.version >= 2 {
        let directory = ctx.services.replicas.directory_of(&name).unwrap_or_default();
        voter = voter.with_replica_directory_id(directory);
    }
    PartitionData::default()
        .with_error_message(Some(wire::text("")))
        .with_leader_id(id)
        .with_leader_epoch(log.leader_epoch().0)
        .with_high_watermark(log.high_watermark().0)
        .with_current_voters(vec![voter])
}
