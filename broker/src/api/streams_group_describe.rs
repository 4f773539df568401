//! StreamsGroupDescribe (key 89), versions 0-1.
//!
//! Behaviour: describes a streams group with its topology and each member's metadata, assignment and target
//! assignment. Any other group gets GROUP_ID_NOT_FOUND with the reason. The handler reports all operations as
//! authorized (KIP-430), as a broker without an authorizer does. Version 1 names the assignor. Topology
//! descriptions (KIP-1331) are not stored, as in Kafka without a plugin for them.
//! Differences from Apache Kafka: groups are in request order.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset,
    TopicInfo, Topology,
};
use kafka_protocol::messages::{
    GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, Input, InternalTopic,
    Reply as GroupReply, TaskAssignment, TaskId, Tasks, UserEndpoint, by_subtopology,
};

use super::group_describe::{self, DescribeResult, DescribeSpec};
use super::handler::{ApiHandler, Reply, RequestContext};
use super::streams_group_heartbeat::is_supported;
use super::wire;

/// There is no description of the topology.
const NOT_STORED: i8 = 1;

#[derive(Debug)]
pub(crate) struct StreamsGroupDescribe;

impl ApiHandler for StreamsGroupDescribe {
    type Request = StreamsGroupDescribeRequest;
    const NAME: &'static str = "StreamsGroupDescribe";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: StreamsGroupDescribeRequest,
    ) -> Reply<StreamsGroupDescribeResponse> {
        let operations = group_describe::operations(request.include_authorized_operations);
        let description = if request.include_topology_description { NOT_STORED } else { 0 };
        let kind = DescribeSpec {
            is_supported: is_supported(ctx),
            input: Input::DescribeStreamsGroups,
            extract: |reply| match reply {
                GroupReply::DescribeStreamsGroups(groups) => Some(groups),
                _ => None,
            },
        };
        let write = move |id: StrBytes, group: DescribeResult<DescribedStreamsGroup>| match group {
            Ok(group) => describe(id, &group)
                .with_authorized_operations(operations)
                .with_topology_description_status(description),
            Err((code, error_message)) => DescribedGroup::default()
                .with_group_id(GroupId(id))
                .with_error_code(code.code())
                .with_error_message(error_message)
                .with_authorized_operations(wire::OPERATIONS_OMITTED),
        };
        let ids = request.group_ids.into_iter().map(|id| id.0);
        group_describe::describe(ctx, kind, ids, write, |groups| {
            StreamsGroupDescribeResponse::default().with_groups(groups)
        })
    }
}

fn describe(id: StrBytes, group: &DescribedStreamsGroup) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(GroupId(id))
        .with_group_state(wire::text(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_topology(Some(
            Topology::default()
                .with_epoch(group.topology_epoch)
                .with_subtopologies(Some(group.subtopologies.iter().map(subtopology).collect())),
        ))
        .with_members(group.members.iter().map(member).collect())
        .with_assignor_name(Some(wire::text(group.assignor.name())))
}

fn pairs<'a>(pairs: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<str>)>) -> Vec<KeyValue> {
    let pair = |(key, value): (&Arc<str>, &Arc<str>)| {
        KeyValue::default().with_key(wire::text(key)).with_value(wire::text(value))
    };
    pairs.into_iter().map(pair).collect()
}

fn subtopology(described: &DescribedSubtopology) -> Subtopology {
    let names = |names: &[Arc<str>]| names.iter().map(wire::topic_name).collect();
    let topics = |topics: &[InternalTopic]| {
        let topic = |topic: &InternalTopic| {
            TopicInfo::default()
                .with_name(wire::topic_name(&topic.name))
                .with_partitions(topic.partitions)
                .with_replication_factor(topic.replication_factor)
                .with_topic_configs(pairs(topic.configs.iter().map(|(key, value)| (key, value))))
        };
        topics.iter().map(topic).collect()
    };
    Subtopology::default()
        .with_subtopology_id(wire::text(&described.id))
        .with_source_topics(names(&described.source_topics))
        .with_repartition_sink_topics(names(&described.repartition_sinks))
        .with_state_changelog_topics(topics(&described.changelog_topics))
        .with_repartition_source_topics(topics(&described.repartition_sources))
}

fn member(member: &DescribedStreamsMember) -> Member {
    let assignment = |tasks: &TaskAssignment| {
        Assignment::default()
            .with_active_tasks(task_ids(&tasks.active))
            .with_standby_tasks(task_ids(&tasks.standby))
            .with_warmup_tasks(task_ids(&tasks.warmup))
    };
    let offsets = |offsets: &BTreeMap<TaskId, i64>| {
        let convert = |(task, offset): (&TaskId, &i64)| {
            TaskOffset::default()
                .with_subtopology_id(wire::text(&task.subtopology))
                .with_partition(task.partition)
                .with_offset(*offset)
        };
        offsets.iter().map(convert).collect()
    };
    let metadata = &member.metadata;
    Member::default()
        .with_member_id(wire::text(&member.member_id))
        .with_member_epoch(member.member_epoch)
        .with_instance_id(metadata.instance_id.as_deref().map(wire::text))
        .with_rack_id(metadata.rack_id.as_deref().map(wire::text))
        .with_client_id(wire::text(&metadata.client_id))
        .with_client_host(wire::text(&metadata.client_host))
        .with_topology_epoch(metadata.topology_epoch)
        .with_process_id(wire::text(&metadata.process_id))
        .with_user_endpoint(metadata.user_endpoint.as_ref().map(endpoint))
        .with_client_tags(pairs(&metadata.client_tags))
        .with_task_offsets(offsets(&member.offsets.offsets))
        .with_task_end_offsets(offsets(&member.offsets.end_offsets))
        .with_assignment(assignment(&member.assigned))
        .with_target_assignment(assignment(&member.target))
}

fn task_ids(tasks: &Tasks) -> Vec<TaskIds> {
    let convert = |(subtopology, partitions): (&Arc<str>, Vec<i32>)| {
        TaskIds::default().with_subtopology_id(wire::text(subtopology)).with_partitions(partitions)
    };
    by_subtopology(tasks).into_iter().map(convert).collect()
}

fn endpoint(endpoint: &UserEndpoint) -> Endpoint {
    Endpoint::default().with_host(wire::text(&endpoint.host)).with_port(endpoint.port)
}
