//! ElectLeaders (key 43), versions 0-2.
//!
//! Behaviour: elects the preferred replica (KIP-183) or, in an unclean election, any live replica (KIP-460).
//! A null partition list means all partitions, and the response then omits those that needed no election.
//! Differences from Apache Kafka: topics are ordered by name.

use std::sync::Arc;

use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use ottla_coordinator::metadata::{
    ControllerError, ElectLeaders as ElectLeadersCommand, ElectionType, TopicElections,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::PartitionId;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::services::Services;

mod clustered;

#[derive(Debug)]
pub(crate) struct ElectLeaders;

type RequestedPartitions = Vec<(String, Vec<PartitionId>)>;

impl ApiHandler for ElectLeaders {
    type Request = ElectLeadersRequest;
    const NAME: &'static str = "ElectLeaders";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(ctx: &RequestContext, request: ElectLeadersRequest) -> Reply<ElectLeadersResponse> {
        let services = ctx.services.clone();
        let partitions: Option<RequestedPartitions> = request.topic_partitions.map(|topics| {
            let ids = |ids: Vec<i32>| ids.into_iter().map(PartitionId).collect();
            topics
                .into_iter()
                .map(|topic| (topic.topic.to_string(), ids(topic.partitions)))
                .collect()
        });
        let command = ElectLeadersCommand {
            election: ElectionType::from(request.election_type),
            partitions: partitions.clone(),
        };
        if let Some(cluster) = ctx.services.cluster().cloned() {
            let election = request.election_type;
            return Reply::staged(clustered::elect(services, cluster, election, partitions));
        }
        Reply::staged(async move {
            let (is_unclean, is_all) =
                (matches!(command.election, ElectionType::Unclean), partitions.is_none());
            let requested = partitions.unwrap_or_default();
            match services.metadata.submit(command).await {
                Ok(Ok(elections)) => {
                    let mut results: Vec<_> = elections.into_iter().map(result).collect();
                    for topic in results.iter_mut().filter(|_| is_unclean) {
                        continue_stopped(&services, topic, is_all).await;
                    }
                    ElectLeadersResponse::default().with_replica_election_results(results)
                }
                Ok(Err(error)) => error_response(requested, error.code(), error.message()),
                Err(code) => error_response(requested, code, None),
            }
        })
    }
}

/// Elects the partitions that lack uploaded records. The metadata shows a leader for them.
async fn continue_stopped(services: &Services, topic: &mut ReplicaElectionResult, is_all: bool) {
    let (Some(backup), Some(entry)) = (&services.backup, services.topics.by_name(&topic.topic))
    else {
        return;
    };
    let results = &mut topic.partition_result;
    for (index, partition) in entry.partitions() {
        if partition.sole_replica_missing_up_to().is_none()
            || !(is_all || results.iter().any(|one| one.partition_id == index))
        {
            continue;
        }
        let (code, message) = match backup.elect_standalone(Arc::clone(partition)).await {
            Ok(loss) => (ErrorCode::None, loss),
            Err(cause) => (ErrorCode::EligibleLeadersNotAvailable, cause),
        };
        results.retain(|one| one.partition_id != index);
        let result = partition_result(PartitionId(index), code.code());
        results.push(result.with_error_message(wire::message(Some(message))));
    }
}

fn result(topic: TopicElections) -> ReplicaElectionResult {
    let convert = |(partition, result): (PartitionId, Result<(), ControllerError>)| {
        let (code, message) = wire::outcome(result);
        partition_result(partition, code).with_error_message(message)
    };
    topic_result(&topic.topic, topic.partitions.into_iter().map(convert).collect())
}

fn topic_result(topic: &str, partitions: Vec<PartitionResult>) -> ReplicaElectionResult {
    ReplicaElectionResult::default()
        .with_topic(TopicName(wire::text(topic)))
        .with_partition_result(partitions)
}

fn partition_result(partition: PartitionId, code: i16) -> PartitionResult {
    PartitionResult::default().with_partition_id(partition.0).with_error_code(code)
}

/// A response with the same error for every requested partition.
fn error_response(
    requested: RequestedPartitions,
    code: ErrorCode,
    message: Option<String>,
) -> ElectLeadersResponse {
    let results = requested
        .iter()
        .map(|(topic, partitions)| {
            let convert = |partition: &PartitionId| {
                partition_result(*partition, code.code())
                    .with_error_message(wire::message(message.clone()))
            };
            topic_result(topic, partitions.iter().map(convert).collect())
        })
        .collect();
    ElectLeadersResponse::default()
        .with_error_code(code.code())
        .with_replica_election_results(results)
}
