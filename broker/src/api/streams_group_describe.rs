//! StreamsGroupDescribe (key 89), versions 0-1.
//!
//! Behaviour: describes a streams group with its topology and each member's metadata, assignment and target
//! assignment. Any other group gets GROUP_ID_NOT_FOUND with the reason. The handler reports all operations as
//! authorized (KIP-430), as a broker without an authorizer does. Version 1 names the assignor. Topology
//! descriptions (KIP-1331) are not stored, as in Kafka without a plugin for them.
//! Differences from Apache Kafka: groups are in request order.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::group::{
    DescribedStreamsGroup as Group, DescribedStreamsMember as Member, DescribedSubtopology, Input,
    InternalTopic, Reply as GroupReply, TaskAssignment, TaskId,
};
use ottla_protocol::messages::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedStreamsSubtopology,
    DescribedStreamsTopology, StrBytes, StreamsAssignment, StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse, StreamsKeyValue, StreamsTaskOffset, StreamsTopicInfo,
};

use super::group_describe::{self, DescribeResult, DescribeSpec};
use super::handler::{ApiHandler, Reply, RequestContext};
use super::streams_group_heartbeat::{endpoint, is_supported, task_ids};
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
        let write = move |id: StrBytes, group: DescribeResult<Group>| match group {
            Ok(group) => DescribedStreamsGroup {
                authorized_operations: operations,
                topology_description_status: description,
                ..describe(id, &group)
            },
            Err((code, error_message)) => DescribedStreamsGroup {
                group_id: id,
                error_code: code.code(),
                error_message,
                authorized_operations: wire::OPERATIONS_OMITTED,
                ..DescribedStreamsGroup::default()
            },
        };
        group_describe::describe(ctx, kind, request.group_ids, write, |groups| {
            StreamsGroupDescribeResponse { throttle_time_ms: 0, groups }
        })
    }
}

fn describe(id: StrBytes, group: &Group) -> DescribedStreamsGroup {
    DescribedStreamsGroup {
        group_id: id,
        group_state: wire::text(group.state.name()),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        topology: Some(DescribedStreamsTopology {
            epoch: group.topology_epoch,
            subtopologies: Some(group.subtopologies.iter().map(subtopology).collect()),
        }),
        members: group.members.iter().map(member).collect(),
        assignor_name: Some(wire::text(group.assignor.name())),
        ..DescribedStreamsGroup::default()
    }
}

fn pairs<'a>(
    pairs: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<str>)>,
) -> Vec<StreamsKeyValue> {
    let pair = |(key, value): (&Arc<str>, &Arc<str>)| StreamsKeyValue {
        key: wire::text(key),
        value: wire::text(value),
    };
    pairs.into_iter().map(pair).collect()
}

fn subtopology(described: &DescribedSubtopology) -> DescribedStreamsSubtopology {
    let names = |names: &[Arc<str>]| names.iter().map(|name| wire::text(name)).collect();
    let topics = |topics: &[InternalTopic]| {
        let topic = |topic: &InternalTopic| StreamsTopicInfo {
            name: wire::text(&topic.name),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            topic_configs: pairs(topic.configs.iter().map(|(key, value)| (key, value))),
        };
        topics.iter().map(topic).collect()
    };
    DescribedStreamsSubtopology {
        subtopology_id: wire::text(&described.id),
        source_topics: names(&described.source_topics),
        repartition_sink_topics: names(&described.repartition_sinks),
        state_changelog_topics: topics(&described.changelog_topics),
        repartition_source_topics: topics(&described.repartition_sources),
    }
}

fn member(member: &Member) -> DescribedStreamsMember {
    let assignment = |tasks: &TaskAssignment| StreamsAssignment {
        active_tasks: task_ids(&tasks.active),
        standby_tasks: task_ids(&tasks.standby),
        warmup_tasks: task_ids(&tasks.warmup),
    };
    let offsets = |offsets: &BTreeMap<TaskId, i64>| {
        let convert = |(task, offset): (&TaskId, &i64)| StreamsTaskOffset {
            subtopology_id: wire::text(&task.subtopology),
            partition: task.partition,
            offset: *offset,
        };
        offsets.iter().map(convert).collect()
    };
    let metadata = &member.metadata;
    DescribedStreamsMember {
        member_id: wire::text(&member.member_id),
        member_epoch: member.member_epoch,
        instance_id: metadata.instance_id.as_deref().map(wire::text),
        rack_id: metadata.rack_id.as_deref().map(wire::text),
        client_id: wire::text(&metadata.client_id),
        client_host: wire::text(&metadata.client_host),
        topology_epoch: metadata.topology_epoch,
        process_id: wire::text(&metadata.process_id),
        user_endpoint: metadata.user_endpoint.as_ref().map(endpoint),
        client_tags: pairs(&metadata.client_tags),
        task_offsets: offsets(&member.offsets.offsets),
        task_end_offsets: offsets(&member.offsets.end_offsets),
        assignment: assignment(&member.assigned),
        target_assignment: assignment(&member.target),
        is_classic: false,
    }
}
