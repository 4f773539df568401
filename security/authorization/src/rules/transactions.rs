//! Authorization rules for InitProducerId and the transaction APIs.

use std::sync::Arc;

use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
    ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::{Operation, ResourceKind};

use super::{
    CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED, TRANSACTION_DENIED, allow_rest, take_denied,
    topic_str,
};
use crate::{Authorization, Authorize, AuthzContext, Permissions};

fn may_transact(permissions: &Permissions, operation: Operation, id: &TransactionalId) -> bool {
    permissions.may(operation, ResourceKind::TransactionalId, &id.0)
}

impl Authorize for InitProducerIdRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<InitProducerIdResponse> {
        let permissions = context.permissions;
        let (allowed, code) = match &self.transactional_id {
            Some(id) => (may_transact(permissions, Operation::Write, id), TRANSACTION_DENIED),
            // Write permission on any topic is enough for an idempotent producer (KIP-679).
            None => {
                // The last check only audits the denial.
                let is_allowed = permissions.may_cluster_optional(Operation::IdempotentWrite)
                    || permissions.may_any(Operation::Write, ResourceKind::Topic)
                    || permissions.may_cluster(Operation::IdempotentWrite);
                (is_allowed, CLUSTER_DENIED)
            }
        };
        if allowed {
            return Authorization::Allowed;
        }
        let response = InitProducerIdResponse::default()
            .with_error_code(code)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        Authorization::Denied(response)
    }
}

impl Authorize for AddPartitionsToTxnRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<AddPartitionsToTxnResponse> {
        /// From this version on, only brokers send the request (KIP-890).
        const INTER_BROKER_VERSION: i16 = 4;
        let permissions = context.permissions;
        let response = AddPartitionsToTxnResponse::default();
        if context.version >= INTER_BROKER_VERSION {
            if permissions.may_cluster(Operation::ClusterAction) {
                return Authorization::Allowed;
            }
            return Authorization::Denied(response.with_error_code(CLUSTER_DENIED));
        }
        let is_allowed =
            may_transact(permissions, Operation::Write, &self.v3_and_below_transactional_id);
        let may_write = |name: &str| permissions.may_topic(Operation::Write, name);
        let topics = &self.v3_and_below_topics;
        if is_allowed && topics.iter().all(|topic| may_write(topic_str(&topic.name))) {
            return Authorization::Allowed;
        }
        // All partitions are added, or none.
        let results = topics.iter().map(|topic| {
            let code = match (is_allowed, may_write(topic_str(&topic.name))) {
                (false, _) => TRANSACTION_DENIED,
                (true, false) => TOPIC_DENIED,
                (true, true) => ErrorCode::OperationNotAttempted.code(),
            };
            let partitions = topic.partitions.iter().map(|partition| {
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(*partition)
                    .with_partition_error_code(code)
            });
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(partitions.collect())
        });
        Authorization::Denied(response.with_results_by_topic_v3_and_below(results.collect()))
    }
}

impl Authorize for AddOffsetsToTxnRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<AddOffsetsToTxnResponse> {
        let permissions = context.permissions;
        let code = if !may_transact(permissions, Operation::Write, &self.transactional_id) {
            TRANSACTION_DENIED
        } else if !permissions.may_group(Operation::Read, &self.group_id.0) {
            GROUP_DENIED
        } else {
            return Authorization::Allowed;
        };
        Authorization::Denied(AddOffsetsToTxnResponse::default().with_error_code(code))
    }
}

impl Authorize for EndTxnRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<EndTxnResponse> {
        if may_transact(context.permissions, Operation::Write, &self.transactional_id) {
            return Authorization::Allowed;
        }
        Authorization::Denied(EndTxnResponse::default().with_error_code(TRANSACTION_DENIED))
    }
}

impl Authorize for WriteTxnMarkersRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<WriteTxnMarkersResponse> {
        let permissions = context.permissions;
        // The last check only audits the denial. Alter is audited for every request, ClusterAction only once.
        if permissions.may_cluster_optional(Operation::Alter)
            || permissions.may_cluster_optional(Operation::ClusterAction)
            || permissions.may_cluster(Operation::Alter)
        {
            return Authorization::Allowed;
        }
        let markers = self.markers.iter().map(|marker| {
            let topics = marker.topics.iter().map(|topic| {
                let denied = topic.partition_indexes.iter().map(|partition| {
                    WritableTxnMarkerPartitionResult::default()
                        .with_partition_index(*partition)
                        .with_error_code(CLUSTER_DENIED)
                });
                WritableTxnMarkerTopicResult::default()
                    .with_name(topic.name.clone())
                    .with_partitions(denied.collect())
            });
            WritableTxnMarkerResult::default()
                .with_producer_id(marker.producer_id)
                .with_topics(topics.collect())
        });
        Authorization::Denied(WriteTxnMarkersResponse::default().with_markers(markers.collect()))
    }
}

impl Authorize for TxnOffsetCommitRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<TxnOffsetCommitResponse> {
        let permissions = context.permissions;
        let request_error = if !may_transact(permissions, Operation::Write, &self.transactional_id)
        {
            Some(TRANSACTION_DENIED)
        } else if !permissions.may_group(Operation::Read, &self.group_id.0) {
            Some(GROUP_DENIED)
        } else {
            None
        };
        let denied = take_denied(&mut self.topics, |topic| {
            let by_id = context.topics.name_of(topic.topic_id);
            let name = by_id.as_deref().unwrap_or_else(|| topic_str(&topic.name));
            request_error.is_none()
                && (name.is_empty() || permissions.may_topic(Operation::Read, name))
        });
        let code = request_error.unwrap_or(TOPIC_DENIED);
        let add_errors = move |denied: Vec<_>, response: &mut TxnOffsetCommitResponse| {
            response.topics.extend(denied.into_iter().map(|topic: TxnOffsetCommitRequestTopic| {
                let partitions = topic.partitions.iter().map(|partition| {
                    TxnOffsetCommitResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(code)
                });
                TxnOffsetCommitResponseTopic::default()
                    .with_partitions(partitions.collect())
                    .with_name(topic.name)
                    .with_topic_id(topic.topic_id)
            }));
        };
        if request_error.is_none() {
            return allow_rest(denied, add_errors);
        }
        let mut response = TxnOffsetCommitResponse::default();
        add_errors(denied, &mut response);
        Authorization::Denied(response)
    }
}

impl Authorize for DescribeTransactionsRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<DescribeTransactionsResponse> {
        let denied = take_denied(&mut self.transactional_ids, |id| {
            may_transact(context.permissions, Operation::Describe, id)
        });
        let permissions = Arc::clone(context.permissions);
        Authorization::Partial(Box::new(move |response: &mut DescribeTransactionsResponse| {
            for state in &mut response.transaction_states {
                state.topics.retain(|entry| {
                    permissions.may_topic(Operation::Describe, topic_str(&entry.topic))
                });
            }
            response.transaction_states.extend(denied.into_iter().map(|id| {
                TransactionState::default()
                    .with_transactional_id(id)
                    .with_error_code(TRANSACTION_DENIED)
            }));
        }))
    }
}

impl Authorize for ListTransactionsRequest {
    fn authorize(&mut self, context: &AuthzContext<'_>) -> Authorization<ListTransactionsResponse> {
        let permissions = Arc::clone(context.permissions);
        Authorization::Partial(Box::new(move |response: &mut ListTransactionsResponse| {
            response.transaction_states.retain(|entry| {
                may_transact(&permissions, Operation::Describe, &entry.transactional_id)
            });
        }))
    }
}
