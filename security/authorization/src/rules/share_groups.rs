//! Authorization rules for the share group and share group state APIs.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DeleteShareGroupStateRequest, DeleteShareGroupStateResponse,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupId,
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
    ReadShareGroupStateRequest, ReadShareGroupStateResponse, ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareFetchRequest, ShareFetchResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, WriteShareGroupStateRequest,
    WriteShareGroupStateResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_security::acl::Operation;

use super::describe_groups::{self, DescribedGroupEntry};
use super::{
    CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED, allow_rest, default_message, take_denied, topic_str,
};
use crate::{Authorization, Authorize, AuthzContext};

impl Authorize for ShareGroupHeartbeatRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<ShareGroupHeartbeatResponse> {
        let reject = |code| {
            let response = ShareGroupHeartbeatResponse::default().with_error_code(code);
            Authorization::Denied(response.with_error_message(None))
        };
        if !context.permissions.may_group(Operation::Read, &self.group_id.0) {
            return reject(GROUP_DENIED);
        }
        let topics = self.subscribed_topic_names.iter().flatten();
        let denied = topics
            .filter(|name| !context.permissions.may_topic(Operation::Describe, topic_str(name)));
        // `count` checks every topic, so that the audit log records every denial.
        if denied.count() > 0 { reject(TOPIC_DENIED) } else { Authorization::Allowed }
    }
}

impl Authorize for ShareGroupDescribeRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<ShareGroupDescribeResponse> {
        let include_operations = self.include_authorized_operations;
        describe_groups::authorize(
            context,
            &mut self.group_ids,
            |id| &id.0,
            include_operations,
            |entry| &mut entry.groups,
        )
    }
}

impl DescribedGroupEntry for DescribedGroup {
    fn id(&self) -> &StrBytes {
        &self.group_id.0
    }

    fn topics(&self) -> BTreeSet<&str> {
        let partitions = self.members.iter().flat_map(|entry| &entry.assignment.topic_partitions);
        partitions.map(|entry| topic_str(&entry.topic_name)).collect()
    }

    fn operations(&mut self) -> &mut i32 {
        &mut self.authorized_operations
    }

    fn denied(id: StrBytes, code: i16, message: Option<StrBytes>) -> Self {
        Self::default().with_group_id(id.into()).with_error_code(code).with_error_message(message)
    }
}

fn may_read_group(group: Option<&GroupId>, context: &AuthzContext<'_>) -> bool {
    group.is_none_or(|group| context.permissions.may_group(Operation::Read, &group.0))
}

/// The handler authorizes the topics, because a share session includes partitions that are not in the
/// request.
impl Authorize for ShareFetchRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<ShareFetchResponse> {
        if may_read_group(self.group_id.as_ref(), context) {
            return Authorization::Allowed;
        }
        let response = ShareFetchResponse::default().with_error_code(GROUP_DENIED);
        Authorization::Denied(response.with_error_message(default_message(GROUP_DENIED)))
    }
}

impl Authorize for ShareAcknowledgeRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<ShareAcknowledgeResponse> {
        if may_read_group(self.group_id.as_ref(), context) {
            return Authorization::Allowed;
        }
        let response = ShareAcknowledgeResponse::default().with_error_code(GROUP_DENIED);
        Authorization::Denied(response.with_error_message(default_message(GROUP_DENIED)))
    }
}

fn has_cluster_action(context: &AuthzContext<'_>) -> bool {
    context.permissions.may_cluster(Operation::ClusterAction)
}

/// Implements the rule for inter-broker requests. Without `ClusterAction`, every partition gets an
/// authorization error.
macro_rules! of_brokers {
    ($($request:ident -> $response:ident, $messages:ident, $topic:ident;)*) => {$(
        impl Authorize for $request {
            fn authorize(&mut self, asking: &AuthzContext<'_>) -> Authorization<$response> {
                use kafka_protocol::messages::$messages::{$topic, PartitionResult};
                if has_cluster_action(asking) {
                    return Authorization::Allowed;
                }
                let topics = std::mem::take(&mut self.topics).into_iter().map(|topic| {
                    let partitions = topic.partitions.iter().map(|partition| {
                        PartitionResult::default()
                            .with_partition(partition.partition)
                            .with_error_code(CLUSTER_DENIED)
                            .with_error_message(default_message(CLUSTER_DENIED))
                    });
                    $topic::default()
                        .with_topic_id(topic.topic_id)
                        .with_partitions(partitions.collect())
                });
                Authorization::Denied($response::default().with_results(topics.collect()))
            }
        }
    )*};
}

of_brokers! {
    InitializeShareGroupStateRequest -> InitializeShareGroupStateResponse,
        initialize_share_group_state_response, InitializeStateResult;
    ReadShareGroupStateRequest -> ReadShareGroupStateResponse,
        read_share_group_state_response, ReadStateResult;
    WriteShareGroupStateRequest -> WriteShareGroupStateResponse,
        write_share_group_state_response, WriteStateResult;
    DeleteShareGroupStateRequest -> DeleteShareGroupStateResponse,
        delete_share_group_state_response, DeleteStateResult;
}

impl Authorize for ReadShareGroupStateSummaryRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<ReadShareGroupStateSummaryResponse> {
        use kafka_protocol::messages::read_share_group_state_summary_response::{
            PartitionResult, ReadStateSummaryResult,
        };
        if has_cluster_action(context) {
            return Authorization::Allowed;
        }
        let topics = std::mem::take(&mut self.topics).into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|entry| {
                PartitionResult::default()
                    .with_partition(entry.partition)
                    .with_error_code(CLUSTER_DENIED)
                    .with_error_message(default_message(CLUSTER_DENIED))
                    .with_delivery_complete_count(0)
            });
            ReadStateSummaryResult::default()
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect())
        });
        let results = topics.collect();
        Authorization::Denied(ReadShareGroupStateSummaryResponse::default().with_results(results))
    }
}

impl Authorize for DescribeShareGroupOffsetsRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<DescribeShareGroupOffsetsResponse> {
        let is_allowed =
            |group: &GroupId| context.permissions.may_group(Operation::Describe, &group.0);
        let denied = take_denied(&mut self.groups, |group| is_allowed(&group.group_id));
        for group in &mut self.groups {
            // Unauthorized topics are dropped, as if the request had not named them.
            let topics = group.topics.iter_mut();
            topics.for_each(|topics| {
                topics.retain(|entry| {
                    context.permissions.may_topic(Operation::Describe, topic_str(&entry.topic_name))
                });
            });
        }
        let permissions = Arc::clone(context.permissions);
        Authorization::Partial(Box::new(move |response: &mut DescribeShareGroupOffsetsResponse| {
            for group in &mut response.groups {
                group.topics.retain(|entry| {
                    permissions.may_topic(Operation::Describe, topic_str(&entry.topic_name))
                });
            }
            response.groups.extend(denied.into_iter().map(|group| {
                DescribeShareGroupOffsetsResponseGroup::default()
                    .with_group_id(group.group_id)
                    .with_error_code(GROUP_DENIED)
                    .with_error_message(default_message(GROUP_DENIED))
            }));
        }))
    }
}

impl Authorize for AlterShareGroupOffsetsRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<AlterShareGroupOffsetsResponse> {
        if !context.permissions.may_group(Operation::Read, &self.group_id.0) {
            let response = AlterShareGroupOffsetsResponse::default().with_error_code(GROUP_DENIED);
            return Authorization::Denied(
                response.with_error_message(default_message(GROUP_DENIED)),
            );
        }
        let is_allowed = |name: &_| context.permissions.may_topic(Operation::Read, topic_str(name));
        let denied = take_denied(&mut self.topics, |topic| is_allowed(&topic.topic_name));
        allow_rest(denied, |denied, response: &mut AlterShareGroupOffsetsResponse| {
            response.responses.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|entry| {
                    AlterShareGroupOffsetsResponsePartition::default()
                        .with_partition_index(entry.partition_index)
                        .with_error_code(TOPIC_DENIED)
                        .with_error_message(default_message(TOPIC_DENIED))
                });
                AlterShareGroupOffsetsResponseTopic::default()
                    .with_partitions(partitions.collect())
                    .with_topic_name(topic.topic_name)
            }));
        })
    }
}

impl Authorize for DeleteShareGroupOffsetsRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<DeleteShareGroupOffsetsResponse> {
        if !context.permissions.may_group(Operation::Delete, &self.group_id.0) {
            let response = DeleteShareGroupOffsetsResponse::default().with_error_code(GROUP_DENIED);
            return Authorization::Denied(
                response.with_error_message(default_message(GROUP_DENIED)),
            );
        }
        let is_allowed = |name: &_| context.permissions.may_topic(Operation::Read, topic_str(name));
        let denied = take_denied(&mut self.topics, |topic| is_allowed(&topic.topic_name));
        allow_rest(denied, |denied, response: &mut DeleteShareGroupOffsetsResponse| {
            response.responses.extend(denied.into_iter().map(|topic| {
                DeleteShareGroupOffsetsResponseTopic::default()
                    .with_topic_name(topic.topic_name)
                    .with_error_code(TOPIC_DENIED)
                    .with_error_message(default_message(TOPIC_DENIED))
            }));
        })
    }
}
