//! AlterPartitionReassignments (key 45), versions 0-1.
//!
//! Behaviour: moves replicas to other brokers (KIP-455). A null replica list cancels the reassignment in
//! progress. Version 1 can forbid a change of the replication factor (KIP-860).
//! Differences from Apache Kafka: the response to an empty request has a null message, not an empty one.

use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, TopicName,
};
use ottla_coordinator::metadata::{
    AlterPartitionReassignments as AlterPartitionReassignmentsCommand, ReplicationFactorChange,
    TopicReassignments,
};
use ottla_protocol::model::PartitionId;

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;

/// From this version on the client chooses whether the replication factor may change.
const FACTOR_CHANGE_FROM: i16 = 1;

#[derive(Debug)]
pub(crate) struct AlterPartitionReassignments;

impl ApiHandler for AlterPartitionReassignments {
    type Request = AlterPartitionReassignmentsRequest;
    const NAME: &'static str = "AlterPartitionReassignments";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ROUTE: Route = Route::Controller;

    fn timeout_ms(request: &Self::Request) -> Option<i32> {
        Some(request.timeout_ms)
    }

    fn handle(
        ctx: &RequestContext,
        request: AlterPartitionReassignmentsRequest,
    ) -> Reply<AlterPartitionReassignmentsResponse> {
        let controller = ctx.controller().with_timeout(ctx.now, request.timeout_ms);
        let allowed = ctx.version < FACTOR_CHANGE_FROM || request.allow_replication_factor_change;
        let topics = request
            .topics
            .into_iter()
            .map(|topic| TopicReassignments {
                topic: topic.name.to_string(),
                partitions: topic
                    .partitions
                    .into_iter()
                    .map(|partition| {
                        let replicas = partition.replicas.map(|nodes| wire::node_ids(&nodes));
                        (PartitionId(partition.partition_index), replicas)
                    })
                    .collect(),
            })
            .collect();
        let factor_change = if allowed {
            ReplicationFactorChange::Allowed
        } else {
            ReplicationFactorChange::Forbidden
        };
        let command = AlterPartitionReassignmentsCommand { topics, factor_change };
        Reply::staged(async move {
            let response = AlterPartitionReassignmentsResponse::default()
                .with_error_message(None)
                .with_allow_replication_factor_change(allowed);
            let reply = match controller.submit(command).await {
                Ok(reply) => reply,
                Err(code) => return response.with_error_code(code.code()),
            };
            let topics = reply
                .into_iter()
                .map(|(topic, partitions)| {
                    let to_response = |(partition, result): (PartitionId, _)| {
                        let (code, message) = wire::outcome(result);
                        ReassignablePartitionResponse::default()
                            .with_partition_index(partition.0)
                            .with_error_code(code)
                            .with_error_message(message)
                    };
                    ReassignableTopicResponse::default()
                        .with_name(TopicName(wire::text(&topic)))
                        .with_partitions(partitions.into_iter().map(to_response).collect())
                })
                .collect();
            response.with_responses(topics)
        })
    }
}
