//! Reports this node's damaged ranges and scrubber, and passes operators' commands to a node.

use std::time::Duration;

use ottla_balancer::admin::{ClusterRequest, Response};
use ottla_balancer::{AffectedTransaction, BrokerId, DamagedRange, RepairStatus, ScrubStatus};
use ottla_broker_cluster::NODE_COMMAND;
use ottla_broker_cluster::json_call::{JsonCall, JsonCallError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Offset, TopicPartition};
use ottla_replication::partition::{Partition, UnrepairedRange};

use crate::{Balancer, BalancerParts, compaction, millis};

pub(crate) const COMMAND: JsonCall<ClusterRequest, Response> = JsonCall::new(NODE_COMMAND);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn scrub_status(parts: &BalancerParts) -> ScrubStatus {
    let state = parts.replicas.scrub().state.lock();
    ScrubStatus {
        age_ms: state.age(parts.clock.now().wall).map(millis),
        interval_ms: millis(parts.config.get().broker.log.scrub_interval),
        verified_bytes: state.pass.as_ref().map(|pass| pass.verified_bytes),
    }
}

pub(crate) fn damaged_ranges(broker: NodeId, partition: &Partition) -> Vec<DamagedRange> {
    let known = partition.known_damage().unwrap_or_default();
    let range = |from: Offset, cause| DamagedRange {
        topic: partition.name().topic.to_string(),
        partition: partition.name().partition.0,
        broker: broker.0,
        from: from.get(),
        cause,
        ..DamagedRange::default()
    };
    let unrepaired = partition.unrepaired_ranges();
    if known.is_empty() || unrepaired.is_empty() {
        return known.iter().map(|damage| range(damage.from, damage.to_string())).collect();
    }
    let transaction = |txn: ottla_storage::AffectedTransaction| AffectedTransaction {
        producer_id: txn.producer_id.0,
        first_offset: txn.first_offset.get(),
        loses_outcome: txn.loses_outcome,
    };
    let describe = |one: UnrepairedRange| DamagedRange {
        to: Some(one.offsets.end.get()),
        status: if one.has_no_copy { RepairStatus::NoIntactCopy } else { RepairStatus::Waiting },
        transactions: one.transactions.map(|all| all.into_iter().map(transaction).collect()),
        ..range(one.lost.start, one.cause)
    };
    unrepaired.into_iter().map(describe).collect()
}

impl Balancer {
    /// Has `broker` start what `request` asks for.
    pub(crate) async fn command_node(
        &self,
        broker: BrokerId,
        request: &ClusterRequest,
    ) -> Response {
        if broker == self.parts.me.0 {
            return self.start_locally(request);
        }
        let message = match &self.parts.cluster {
            None => format!("there is no broker {broker}"),
            Some(cluster) => {
                match COMMAND.send(&cluster.peers, NodeId(broker), request, CALL_TIMEOUT).await {
                    Ok(response) => return response,
                    Err(JsonCallError::Malformed(_)) => return Response::Unsupported,
                    Err(error) => format!("broker {broker} did not take the request: {error}"),
                }
            }
        };
        Response::Refused { code: ErrorCode::BrokerNotAvailable.code(), message }
    }

    pub(crate) fn start_locally(&self, request: &ClusterRequest) -> Response {
        let replicas = &self.parts.replicas;
        match request {
            ClusterRequest::Scrub { .. } => replicas.scrub().request(),
            ClusterRequest::AcceptLoss { topic, partition, from, to, may_lose, .. } => {
                if let Some(partition) =
                    replicas.partition(&TopicPartition::new(topic.as_str(), *partition))
                {
                    partition.accept_loss(Offset(*from)..Offset(*to), *may_lose);
                }
            }
            ClusterRequest::Compact(wanted) => return compaction::start(&self.parts, wanted),
            ClusterRequest::CompactionProgress(wanted) => {
                return compaction::progress(&self.parts, wanted);
            }
            _ => return Response::Unsupported,
        }
        Response::Done
    }
}
