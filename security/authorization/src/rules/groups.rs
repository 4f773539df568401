//! Authorization rules for the group and committed offset APIs.

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    BrokerId, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse, GroupId,
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_security::acl::{Operation, ResourceKind};
use std::sync::Arc;

use super::{
    CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED, TRANSACTION_DENIED, allow_rest, default_message,
    resolve_topic_name, take_denied, topic_str,
};
use crate::{Authorization, Authorize, AuthzContext};

/// Implements the rule for requests of group members, which need Read on the group.
macro_rules! of_members {
    ($($request:ident -> $response:ident;)*) => {$(
        impl Authorize for $request {
            fn authorize(&mut self, asking: &AuthzContext<'_>) -> Authorization<$response> {
                if asking.permissions.may_group(Operation::Read, &self.group_id.0) {
                    return Authorization::Allowed;
                }
                Authorization::Denied($response::default().with_error_code(GROUP_DENIED))
            }
        }
    )*};
}

of_members! {
    HeartbeatRequest -> HeartbeatResponse;
    LeaveGroupRequest -> LeaveGroupResponse;
    SyncGroupRequest -> SyncGroupResponse;
}

impl Authorize for JoinGroupRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<JoinGroupResponse> {
        if context.permissions.may_group(Operation::Read, &self.group_id.0) {
            return Authorization::Allowed;
        }
        let response = JoinGroupResponse::default()
            .with_error_code(GROUP_DENIED)
            .with_generation_id(-1)
            .with_member_id(self.member_id.clone());
        // The protocol name is nullable from version 7. Older versions use an empty string.
        let no_protocol = (context.version < 7).then(StrBytes::default);
        Authorization::Denied(response.with_protocol_name(no_protocol))
    }
}

impl Authorize for OffsetCommitRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<OffsetCommitResponse> {
        let group_allowed = context.permissions.may_group(Operation::Read, &self.group_id.0);
        let code = if group_allowed { TOPIC_DENIED } else { GROUP_DENIED };
        // An unknown topic id passes, so that the handler returns the error for it.
        let denied = take_denied(&mut self.topics, |topic| {
            group_allowed
                && resolve_topic_name(&**context.topics, &topic.name, topic.topic_id)
                    .is_none_or(|name| context.permissions.may_topic(Operation::Read, &name))
        });
        let add_errors = move |denied: Vec<_>, response: &mut OffsetCommitResponse| {
            response.topics.extend(denied.into_iter().map(
                |topic: kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic| {
                    let partitions = topic.partitions.iter().map(|partition| {
                        OffsetCommitResponsePartition::default()
                            .with_partition_index(partition.partition_index)
                            .with_error_code(code)
                    });
                    OffsetCommitResponseTopic::default()
                        .with_partitions(partitions.collect())
                        .with_name(topic.name)
                        .with_topic_id(topic.topic_id)
                },
            ));
        };
        if group_allowed {
            return allow_rest(denied, add_errors);
        }
        let mut response = OffsetCommitResponse::default();
        add_errors(denied, &mut response);
        Authorization::Denied(response)
    }
}

/// The first OffsetFetch version that queries several groups at once.
const MULTI_GROUP_VERSION: i16 = 8;

impl Authorize for OffsetFetchRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<OffsetFetchResponse> {
        if context.version < MULTI_GROUP_VERSION {
            return authorize_single_group_fetch(self, context);
        }
        let group_allowed =
            |group: &GroupId| context.permissions.may_group(Operation::Describe, &group.0);
        let denied_groups = take_denied(&mut self.groups, |group| group_allowed(&group.group_id));
        let denied_topics: Vec<_> = self
            .groups
            .iter_mut()
            .filter_map(|group| {
                let denied = take_denied(group.topics.as_mut()?, |topic| {
                    resolve_topic_name(&**context.topics, &topic.name, topic.topic_id).is_none_or(
                        |name| context.permissions.may_topic(Operation::Describe, &name),
                    )
                });
                (!denied.is_empty()).then(|| (group.group_id.clone(), denied))
            })
            .collect();
        let (permissions, topics) = (Arc::clone(context.permissions), Arc::clone(context.topics));
        Authorization::Partial(Box::new(move |response: &mut OffsetFetchResponse| {
            for group in &mut response.groups {
                group.topics.retain(|entry| {
                    resolve_topic_name(&*topics, &entry.name, entry.topic_id)
                        .is_none_or(|name| permissions.may_topic(Operation::Describe, &name))
                });
            }
            for (group_id, denied) in denied_topics {
                let group = response.groups.iter_mut().find(|group| group.group_id == group_id);
                let Some(group) = group.filter(|group| group.error_code == 0) else { continue };
                group.topics.extend(denied.into_iter().map(|topic| {
                    let partitions = topic.partition_indexes.iter().map(|partition| {
                        OffsetFetchResponsePartitions::default()
                            .with_partition_index(*partition)
                            .with_committed_offset(-1)
                            .with_committed_leader_epoch(-1)
                            .with_metadata(Some(StrBytes::default()))
                            .with_error_code(TOPIC_DENIED)
                    });
                    OffsetFetchResponseTopics::default()
                        .with_partitions(partitions.collect())
                        .with_name(topic.name)
                        .with_topic_id(topic.topic_id)
                }));
            }
            response.groups.extend(denied_groups.into_iter().map(|group| {
                OffsetFetchResponseGroup::default()
                    .with_group_id(group.group_id)
                    .with_error_code(GROUP_DENIED)
            }));
        }))
    }
}

fn authorize_single_group_fetch(
    request: &mut OffsetFetchRequest,
    context: &AuthzContext<'_>,
) -> Authorization<OffsetFetchResponse> {
    /// The first version with a top-level error code.
    const TOP_LEVEL_ERROR_VERSION: i16 = 2;
    let group_allowed = context.permissions.may_group(Operation::Describe, &request.group_id.0);
    let code = if group_allowed { TOPIC_DENIED } else { GROUP_DENIED };
    let denied = request.topics.as_mut().map_or_else(Vec::new, |topics| {
        take_denied(topics, |topic| {
            group_allowed
                && context.permissions.may_topic(Operation::Describe, topic_str(&topic.name))
        })
    });
    let permissions = Arc::clone(context.permissions);
    let add_errors = move |response: &mut OffsetFetchResponse| {
        response
            .topics
            .retain(|entry| permissions.may_topic(Operation::Describe, topic_str(&entry.name)));
        response.topics.extend(denied.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|partition| {
                OffsetFetchResponsePartition::default()
                    .with_partition_index(*partition)
                    .with_committed_offset(-1)
                    .with_committed_leader_epoch(-1)
                    .with_metadata(Some(StrBytes::default()))
                    .with_error_code(code)
            });
            OffsetFetchResponseTopic::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        }));
    };
    if group_allowed {
        return Authorization::Partial(Box::new(add_errors));
    }
    if context.version >= TOP_LEVEL_ERROR_VERSION {
        return Authorization::Denied(OffsetFetchResponse::default().with_error_code(GROUP_DENIED));
    }
    let mut response = OffsetFetchResponse::default();
    add_errors(&mut response);
    Authorization::Denied(response)
}

impl Authorize for FindCoordinatorRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<FindCoordinatorResponse> {
        /// The first version that queries several keys at once.
        const MULTI_KEY_VERSION: i16 = 4;
        let kind = self.key_type;
        let is_allowed = |key: &StrBytes| match kind {
            0 => context.permissions.may_group(Operation::Describe, key),
            1 => context.permissions.may(Operation::Describe, ResourceKind::TransactionalId, key),
            _ => context.permissions.may_cluster(Operation::ClusterAction),
        };
        let code = match kind {
            0 => GROUP_DENIED,
            1 => TRANSACTION_DENIED,
            _ => CLUSTER_DENIED,
        };
        if context.version < MULTI_KEY_VERSION {
            if is_allowed(&self.key) {
                return Authorization::Allowed;
            }
            let denied = FindCoordinatorResponse::default()
                .with_error_code(code)
                .with_error_message(default_message(code))
                .with_node_id(BrokerId(-1))
                .with_port(-1);
            return Authorization::Denied(denied);
        }
        let denied = take_denied(&mut self.coordinator_keys, is_allowed);
        allow_rest(denied, move |denied, response: &mut FindCoordinatorResponse| {
            response.coordinators.extend(denied.into_iter().map(|key| {
                Coordinator::default()
                    .with_key(key)
                    .with_node_id(BrokerId(-1))
                    .with_port(-1)
                    .with_error_code(code)
                    .with_error_message(default_message(code))
            }));
        })
    }
}

impl Authorize for DescribeGroupsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<DescribeGroupsResponse> {
        let is_allowed =
            |group: &GroupId| context.permissions.may_group(Operation::Describe, &group.0);
        let denied = take_denied(&mut self.groups, is_allowed);
        if denied.is_empty() && !self.include_authorized_operations {
            return Authorization::Allowed;
        }
        let (permissions, include_operations) =
            (Arc::clone(context.permissions), self.include_authorized_operations);
        Authorization::Partial(Box::new(move |response: &mut DescribeGroupsResponse| {
            for group in response.groups.iter_mut().filter(|_| include_operations) {
                let all = group.authorized_operations;
                let name = &group.group_id.0;
                group.authorized_operations =
                    permissions.authorized_operations(all, ResourceKind::Group, name);
            }
            response.groups.extend(denied.into_iter().map(|group| {
                DescribedGroup::default().with_group_id(group).with_error_code(GROUP_DENIED)
            }));
        }))
    }
}

impl Authorize for ListGroupsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<ListGroupsResponse> {
        if context.permissions.may_cluster_optional(Operation::Describe) {
            return Authorization::Allowed;
        }
        let permissions = Arc::clone(context.permissions);
        Authorization::Partial(Box::new(move |response: &mut ListGroupsResponse| {
            response
                .groups
                .retain(|entry| permissions.may_group(Operation::Describe, &entry.group_id.0));
        }))
    }
}

impl Authorize for DeleteGroupsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<DeleteGroupsResponse> {
        let is_allowed =
            |group: &GroupId| context.permissions.may_group(Operation::Delete, &group.0);
        let denied = take_denied(&mut self.groups_names, is_allowed);
        allow_rest(denied, |denied, response: &mut DeleteGroupsResponse| {
            response.results.extend(denied.into_iter().map(|group_id| {
                DeletableGroupResult::default()
                    .with_group_id(group_id)
                    .with_error_code(GROUP_DENIED)
            }));
        })
    }
}

impl Authorize for OffsetDeleteRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<OffsetDeleteResponse> {
        if !context.permissions.may_group(Operation::Delete, &self.group_id.0) {
            let response = OffsetDeleteResponse::default().with_error_code(GROUP_DENIED);
            return Authorization::Denied(response);
        }
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_topic(Operation::Read, topic_str(&topic.name))
        });
        allow_rest(denied, |denied, response: &mut OffsetDeleteResponse| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    OffsetDeleteResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(TOPIC_DENIED)
                });
                OffsetDeleteResponseTopic::default()
                    .with_partitions(partitions.collect())
                    .with_name(topic.name)
            }));
        })
    }
}
