//! ConsumerGroupDescribe (key 69), versions 0-1.
//!
//! Behaviour: describes a consumer protocol group with each member's metadata, assignment and target
//! assignment. Any other group gets GROUP_ID_NOT_FOUND with the reason. The handler reports all operations as
//! authorized (KIP-430), as a broker without an authorizer does. From v1 on classic members are marked
//! (KIP-1099).
//! Differences from Apache Kafka: groups are in request order, and partitions are sorted by topic id.

use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId,
};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{
    DescribedConsumer, DescribedConsumerGroup, DescribedPartitions, Input, Reply as GroupReply,
};

use super::consumer_group_heartbeat::is_supported;
use super::group_describe::{self, DescribeResult, DescribeSpec};
use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

/// The member types for the classic and the consumer protocol.
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

#[derive(Debug)]
pub(crate) struct ConsumerGroupDescribe;

impl ApiHandler for ConsumerGroupDescribe {
    type Request = ConsumerGroupDescribeRequest;
    const NAME: &'static str = "ConsumerGroupDescribe";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: ConsumerGroupDescribeRequest,
    ) -> Reply<ConsumerGroupDescribeResponse> {
        let operations = group_describe::operations(request.include_authorized_operations);
        let kind = DescribeSpec {
            is_supported: is_supported(ctx),
            input: Input::DescribeConsumerGroups,
            extract: |reply| match reply {
                GroupReply::DescribeConsumerGroups(groups) => Some(groups),
                _ => None,
            },
        };
        let write = move |id: StrBytes, group: DescribeResult<DescribedConsumerGroup>| match group {
            Ok(group) => describe(id.into(), &group, operations),
            Err((code, message)) => DescribedGroup::default()
                .with_group_id(id.into())
                .with_error_code(code.code())
                .with_error_message(message),
        };
        let ids = request.group_ids.into_iter().map(|id| id.0);
        group_describe::describe(ctx, kind, ids, write, |groups| {
            ConsumerGroupDescribeResponse::default().with_groups(groups)
        })
    }
}

fn describe(id: GroupId, group: &DescribedConsumerGroup, operations: i32) -> DescribedGroup {
    DescribedGroup::default()
        .with_error_message(None)
        .with_group_id(id)
        .with_group_state(wire::text(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(wire::text(group.assignor.name()))
        .with_members(group.members.iter().map(member).collect())
        .with_authorized_operations(operations)
}

fn member(member: &DescribedConsumer) -> Member {
    let metadata = &member.metadata;
    Member::default()
        .with_member_id(wire::text(&member.member_id))
        .with_instance_id(metadata.instance_id.as_deref().map(wire::text))
        .with_rack_id(metadata.rack_id.as_deref().map(wire::text))
        .with_member_epoch(member.member_epoch)
        .with_client_id(wire::text(&metadata.client_id))
        .with_client_host(wire::text(&metadata.client_host))
        .with_subscribed_topic_names(metadata.topics.iter().map(wire::topic_name).collect())
        .with_subscribed_topic_regex(Some(wire::text(&metadata.regex)))
        .with_assignment(assignment(&member.assigned))
        .with_target_assignment(assignment(&member.target))
        .with_member_type(if metadata.classic.is_some() { CLASSIC } else { CONSUMER })
}

fn assignment(partitions: &[DescribedPartitions]) -> Assignment {
    let topic = |assigned: &DescribedPartitions| {
        TopicPartitions::default()
            .with_topic_id(assigned.id)
            .with_topic_name(wire::topic_name(&assigned.name))
            .with_partitions(assigned.partitions.clone())
    };
    Assignment::default().with_topic_partitions(partitions.iter().map(topic).collect())
}
