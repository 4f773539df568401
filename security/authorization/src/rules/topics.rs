//! Authorization rules for Produce, Fetch, offset lookups and topic administration.

use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeProducersRequest, DescribeProducersResponse, FetchRequest, FetchResponse,
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::model::Uuid;
use ottla_security::acl::{Operation, ResourceKind};
use std::sync::Arc;

use super::{
    TOPIC_DENIED, TRANSACTION_DENIED, allow_rest, default_message, take_denied, topic_str,
};
use crate::{Authorization, Authorize, AuthzContext};

/// From this version on Produce names its topics by id.
const PRODUCE_BY_ID_FROM: i16 = 13;

impl Authorize for ProduceRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<ProduceResponse> {
        let permissions = context.permissions;
        let may_transact = self.transactional_id.as_ref().is_none_or(|id| {
            permissions.may(Operation::Write, ResourceKind::TransactionalId, &id.0)
        });
        let code = if may_transact { TOPIC_DENIED } else { TRANSACTION_DENIED };
        let denied =
            take_denied(&mut self.topic_data, |topic| may_transact && may_write(topic, context));
        if denied.is_empty() {
            return Authorization::Allowed;
        }
        if self.acks == 0 && self.topic_data.is_empty() {
            return Authorization::Closed("records with acks=0 were denied");
        }
        let add_errors = move |response: &mut ProduceResponse| {
            response.responses.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partition_data.iter().map(|partition| {
                    PartitionProduceResponse::default()
                        .with_index(partition.index)
                        .with_error_code(code)
                        .with_base_offset(-1)
                        .with_log_append_time_ms(-1)
                        .with_log_start_offset(-1)
                });
                TopicProduceResponse::default()
                    .with_partition_responses(partitions.collect())
                    .with_name(topic.name)
                    .with_topic_id(topic.topic_id)
            }));
        };
        if self.topic_data.is_empty() {
            let mut response = ProduceResponse::default();
            add_errors(&mut response);
            return Authorization::Denied(response);
        }
        Authorization::Partial(Box::new(add_errors))
    }
}

/// An unknown topic id passes, so that the handler reports it as unknown.
fn may_write(topic: &TopicProduceData, context: &AuthzContext<'_>) -> bool {
    if context.version < PRODUCE_BY_ID_FROM {
        return context.permissions.may_topic(Operation::Write, topic_str(&topic.name));
    }
    let name = context.topics.name_of(topic.topic_id);
    name.is_none_or(|name| context.permissions.may_topic(Operation::Write, &name))
}

/// The handler authorizes Fetch, because a fetch session includes partitions that are not in the request.
impl Authorize for FetchRequest {
    fn authorize(&mut self, _context: &AuthzContext<'_>) -> Authorization<FetchResponse> {
        Authorization::Allowed
    }
}

impl Authorize for ListOffsetsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<ListOffsetsResponse> {
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_topic(Operation::Describe, topic_str(&topic.name))
        });
        allow_rest(denied, |denied, response: &mut ListOffsetsResponse| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    ListOffsetsPartitionResponse::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(TOPIC_DENIED)
                        .with_timestamp(-1)
                        .with_offset(-1)
                });
                ListOffsetsTopicResponse::default()
                    .with_partitions(partitions.collect())
                    .with_name(topic.name)
            }));
        })
    }
}

impl Authorize for CreateTopicsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<CreateTopicsResponse> {
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_cluster_or_topic(Operation::Create, topic_str(&topic.name))
        });
        let permissions = Arc::clone(context.permissions);
        Authorization::Partial(Box::new(move |response: &mut CreateTopicsResponse| {
            for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
                if !permissions.may_topic(Operation::DescribeConfigs, topic_str(&topic.name)) {
                    topic.topic_config_error_code = TOPIC_DENIED;
                    (topic.num_partitions, topic.replication_factor) = (-1, -1);
                    topic.configs = Some(Vec::new());
                }
            }
            response.topics.extend(denied.into_iter().map(|topic| {
                CreatableTopicResult::default()
                    .with_name(topic.name)
                    .with_error_code(TOPIC_DENIED)
                    .with_error_message(Some(StrBytes::from_static_str("Authorization failed.")))
            }));
        }))
    }
}

impl Authorize for DeleteTopicsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<DeleteTopicsResponse> {
        let permissions = context.permissions;
        let is_allowed = |name: &str| may_delete(name, context);
        let result = |name: Option<TopicName>, id: Uuid| {
            DeletableTopicResult::default()
                .with_name(name)
                .with_topic_id(id)
                .with_error_code(TOPIC_DENIED)
                .with_error_message(default_message(TOPIC_DENIED))
        };
        let by_name = take_denied(&mut self.topic_names, |name| is_allowed(topic_str(name)));
        let mut denied: Vec<_> =
            by_name.into_iter().map(|name| result(Some(name), Uuid::nil())).collect();
        let topic_name = |id: Uuid| context.topics.name_of(id);
        let states = take_denied(&mut self.topics, |topic| match &topic.name {
            Some(name) => is_allowed(topic_str(name)),
            None => topic_name(topic.topic_id).is_none_or(|name| is_allowed(&name)),
        });
        denied.extend(states.into_iter().map(|topic| {
            // Only a client that may describe the topic gets the name for its id.
            let visible = topic_name(topic.topic_id)
                .filter(|name| permissions.may_topic(Operation::Describe, name));
            let visible = visible.map(|name| TopicName(StrBytes::from_string(name)));
            result(topic.name.or(visible), topic.topic_id)
        }));
        allow_rest(denied, |denied, response: &mut DeleteTopicsResponse| {
            response.responses.extend(denied)
        })
    }
}

fn may_delete(name: &str, context: &AuthzContext<'_>) -> bool {
    let permissions = context.permissions;
    if !permissions.may_cluster_optional(Operation::Delete)
        && !permissions.may_topic(Operation::Describe, name)
    {
        let missing = (Operation::Describe, ResourceKind::Topic, name);
        permissions.audit_topic(Operation::Delete, name, missing);
        return false;
    }
    // Describe permission is enough to learn that a topic does not exist.
    permissions.may_cluster_or_topic(Operation::Delete, name) || !context.topics.exists(name)
}

impl Authorize for DeleteRecordsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<DeleteRecordsResponse> {
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_topic(Operation::Delete, topic_str(&topic.name))
        });
        allow_rest(denied, |denied, response: &mut DeleteRecordsResponse| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    DeleteRecordsPartitionResult::default()
                        .with_partition_index(partition.partition_index)
                        .with_low_watermark(-1)
                        .with_error_code(TOPIC_DENIED)
                });
                DeleteRecordsTopicResult::default()
                    .with_partitions(partitions.collect())
                    .with_name(topic.name)
            }));
        })
    }
}

impl Authorize for OffsetForLeaderEpochRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<OffsetForLeaderEpochResponse> {
        if context.permissions.may_cluster_optional(Operation::ClusterAction) {
            return Authorization::Allowed;
        }
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_topic(Operation::Describe, topic_str(&topic.topic))
        });
        allow_rest(denied, |denied, response: &mut OffsetForLeaderEpochResponse| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    EpochEndOffset::default()
                        .with_partition(partition.partition)
                        .with_error_code(TOPIC_DENIED)
                        .with_leader_epoch(-1)
                        .with_end_offset(-1)
                });
                OffsetForLeaderTopicResult::default()
                    .with_partitions(partitions.collect())
                    .with_topic(topic.topic)
            }));
        })
    }
}

impl Authorize for CreatePartitionsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<CreatePartitionsResponse> {
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_topic(Operation::Alter, topic_str(&topic.name))
        });
        allow_rest(denied, |denied, response: &mut CreatePartitionsResponse| {
            response.results.extend(denied.into_iter().map(|topic| {
                CreatePartitionsTopicResult::default()
                    .with_name(topic.name)
                    .with_error_code(TOPIC_DENIED)
            }));
        })
    }
}

impl Authorize for DescribeProducersRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<DescribeProducersResponse> {
        let denied = take_denied(&mut self.topics, |topic| {
            context.permissions.may_topic(Operation::Read, topic_str(&topic.name))
        });
        allow_rest(denied, |denied, response: &mut DescribeProducersResponse| {
            response.topics.extend(denied.into_iter().map(|topic| {
                let partitions = topic.partition_indexes.iter().map(|partition| {
                    PartitionResponse::default()
                        .with_partition_index(*partition)
                        .with_error_code(TOPIC_DENIED)
                        .with_error_message(default_message(TOPIC_DENIED))
                });
                TopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name)
            }));
        })
    }
}
