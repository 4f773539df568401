//! ShareGroupDescribe (key 77), version 1.
//!
//! Behaviour: describes a share group with each member's metadata and assignment. Any other group gets
//! GROUP_ID_NOT_FOUND with the reason.
//! Differences from Apache Kafka: groups are in request order, and partitions are sorted by topic id.

use kafka_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::group::{
    DescribedShareGroup, DescribedShareMember, Input, Reply as GroupReply, ShareInput,
};

use super::group_describe::{self, DescribeResult, DescribeSpec};
use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_member::is_supported;
use super::wire;

/// The only assignor for share groups.
const ASSIGNOR: &str = "simple";

#[derive(Debug)]
pub(crate) struct ShareGroupDescribe;

impl ApiHandler for ShareGroupDescribe {
    type Request = ShareGroupDescribeRequest;
    const NAME: &'static str = "ShareGroupDescribe";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=1;

    fn handle(
        ctx: &RequestContext,
        request: ShareGroupDescribeRequest,
    ) -> Reply<ShareGroupDescribeResponse> {
        let operations = group_describe::operations(request.include_authorized_operations);
        let kind = DescribeSpec {
            is_supported: is_supported(ctx),
            input: |token, ids| Input::Share(ShareInput::Describe(token, ids)),
            extract: |reply| match reply {
                GroupReply::DescribeShareGroups(groups) => Some(groups),
                _ => None,
            },
        };
        let write = move |id: StrBytes, group: DescribeResult<DescribedShareGroup>| match group {
            Ok(group) => describe(id.into(), &group, operations),
            Err((code, message)) => DescribedGroup::default()
                .with_group_id(id.into())
                .with_error_code(code.code())
                .with_error_message(message),
        };
        let ids = request.group_ids.into_iter().map(|id| id.0);
        group_describe::describe(ctx, kind, ids, write, |groups| {
            ShareGroupDescribeResponse::default().with_groups(groups)
        })
    }
}

fn describe(id: GroupId, group: &DescribedShareGroup, operations: i32) -> DescribedGroup {
    DescribedGroup::default()
        .with_error_message(None)
        .with_group_id(id)
        .with_group_state(wire::text(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(wire::text(ASSIGNOR))
        .with_members(group.members.iter().map(member).collect())
        .with_authorized_operations(operations)
}

fn member(member: &DescribedShareMember) -> Member {
    let metadata = &member.metadata;
    let topics = member.assigned.iter().map(|topic| {
        TopicPartitions::default()
            .with_topic_id(topic.id)
            .with_topic_name(wire::topic_name(&topic.name))
            .with_partitions(topic.partitions.clone())
    });
    Member::default()
        .with_member_id(wire::text(&member.member_id))
        .with_rack_id(metadata.rack_id.as_deref().map(wire::text))
        .with_member_epoch(member.member_epoch)
        .with_client_id(wire::text(&metadata.client_id))
        .with_client_host(wire::text(&metadata.client_host))
        .with_subscribed_topic_names(metadata.topics.iter().map(wire::topic_name).collect())
        .with_assignment(Assignment::default().with_topic_partitions(topics.collect()))
}
