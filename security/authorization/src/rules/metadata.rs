//! Authorization rules for Metadata and DescribeTopicPartitions.
//!
//! Invariant: for a topic that the client may not describe, the response has only the name or id from the
//! request.

use std::sync::Arc;

use kafka_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, MetadataRequest,
    MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_security::acl::{Operation, ResourceKind};

use super::cluster::cluster_operations;
use super::{TOPIC_DENIED, take_denied, topic_str};
use crate::{Authorization, Authorize, AuthzContext};

/// The first version in which a client can disable automatic topic creation. Older versions always request
/// it.
const AUTO_CREATE_FLAG_VERSION: i16 = 4;

impl Authorize for MetadataRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<MetadataResponse> {
        let auto_create =
            self.allow_auto_topic_creation || context.version < AUTO_CREATE_FLAG_VERSION;
        let denied = match &mut self.topics {
            Some(topics) => {
                take_denied(topics, |topic| is_topic_allowed(topic, auto_create, context))
            }
            None => Vec::new(),
        };
        // In version 0 an empty list means all topics, so a name that cannot exist is used to request none.
        let is_filtered_v0 = context.version == 0 && !denied.is_empty();
        let nothing_left = self.topics.as_ref().is_some_and(Vec::is_empty);
        if is_filtered_v0 && nothing_left {
            let placeholder = TopicName(StrBytes::default());
            self.topics = Some(vec![MetadataRequestTopic::default().with_name(Some(placeholder))]);
        }
        let permissions = Arc::clone(context.permissions);
        Authorization::Partial(Box::new(move |response: &mut MetadataResponse| {
            response.topics.retain(|topic| {
                let name = topic.name.as_ref().map(topic_str);
                // An entry without a name is the response to an unknown topic id.
                name.is_none_or(|name| {
                    !(is_filtered_v0 && name.is_empty())
                        && permissions.may_topic(Operation::Describe, name)
                })
            });
            for topic in &mut response.topics {
                let all = topic.topic_authorized_operations;
                if let Some(name) = topic.name.as_ref().filter(|_| all > 0) {
                    let allowed = permissions.authorized_operations(
                        all,
                        ResourceKind::Topic,
                        topic_str(name),
                    );
                    topic.topic_authorized_operations = allowed;
                }
            }
            if response.cluster_authorized_operations > 0 {
                let all = response.cluster_authorized_operations;
                response.cluster_authorized_operations = cluster_operations(&permissions, all);
            }
            response.topics.extend(denied.into_iter().map(|topic| {
                MetadataResponseTopic::default()
                    .with_error_code(TOPIC_DENIED)
                    .with_name(topic.name)
                    .with_topic_id(topic.topic_id)
            }));
        }))
    }
}

fn is_topic_allowed(
    topic: &MetadataRequestTopic,
    auto_create: bool,
    context: &AuthzContext<'_>,
) -> bool {
    let permissions = context.permissions;
    let Some(name) = topic.name.as_ref().map(topic_str) else {
        let known = context.topics.name_of(topic.topic_id);
        return known.is_none_or(|name| permissions.may_topic(Operation::Describe, &name));
    };
    permissions.may_topic(Operation::Describe, name)
        && (!auto_create
            || !context.topics.would_auto_create(name)
            || permissions.may_cluster_or_topic(Operation::Create, name))
}

impl Authorize for DescribeTopicPartitionsRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<DescribeTopicPartitionsResponse> {
        let wants_all = self.topics.is_empty();
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_topic(Operation::Describe, topic_str(&topic.name))
        });
        let add_errors = |denied: Vec<TopicName>,
                          response: &mut DescribeTopicPartitionsResponse| {
            response.topics.extend(denied.into_iter().map(|name| {
                DescribeTopicPartitionsResponseTopic::default()
                    .with_error_code(TOPIC_DENIED)
                    .with_name(Some(name))
            }));
        };
        let denied: Vec<TopicName> = denied.into_iter().map(|topic| topic.name).collect();
        if self.topics.is_empty() && !wants_all {
            let mut response = DescribeTopicPartitionsResponse::default();
            add_errors(denied, &mut response);
            return Authorization::Denied(response);
        }
        let permissions = Arc::clone(context.permissions);
        Authorization::Partial(Box::new(move |response: &mut DescribeTopicPartitionsResponse| {
            response.topics.retain(|topic| {
                let name = topic.name.as_ref().map(topic_str);
                name.is_some_and(|name| permissions.may_topic(Operation::Describe, name))
            });
            for topic in &mut response.topics {
                let all = topic.topic_authorized_operations;
                let name = topic.name.as_ref().map(topic_str).unwrap_or_default();
                topic.topic_authorized_operations =
                    permissions.authorized_operations(all, ResourceKind::Topic, name);
            }
            add_errors(denied, response);
        }))
    }
}
