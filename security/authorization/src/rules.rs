//! The table of authorization rules by API key, and their shared helpers.
//!
//! The rules themselves are in one submodule per kind of resource.

use std::borrow::Cow;

use kafka_protocol::messages::{self as kafka, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Uuid;

use crate::{Authorization, Rule, TopicLookup};

mod cluster;
mod configs;
mod consumers;
mod describe_groups;
mod groups;
mod metadata;
mod share_groups;
mod streams;
mod topics;
mod transactions;

/// Sorted by API key.
pub(crate) static ALL: &[Rule] = &[
    Rule::of::<kafka::ProduceRequest>(),
    Rule::of::<kafka::FetchRequest>(),
    Rule::of::<kafka::ListOffsetsRequest>(),
    Rule::of::<kafka::MetadataRequest>(),
    Rule::of::<kafka::OffsetCommitRequest>(),
    Rule::of::<kafka::OffsetFetchRequest>(),
    Rule::of::<kafka::FindCoordinatorRequest>(),
    Rule::of::<kafka::JoinGroupRequest>(),
    Rule::of::<kafka::HeartbeatRequest>(),
    Rule::of::<kafka::LeaveGroupRequest>(),
    Rule::of::<kafka::SyncGroupRequest>(),
    Rule::of::<kafka::DescribeGroupsRequest>(),
    Rule::of::<kafka::ListGroupsRequest>(),
    Rule::of::<kafka::SaslHandshakeRequest>(),
    Rule::of::<kafka::ApiVersionsRequest>(),
    Rule::of::<kafka::CreateTopicsRequest>(),
    Rule::of::<kafka::DeleteTopicsRequest>(),
    Rule::of::<kafka::DeleteRecordsRequest>(),
    Rule::of::<kafka::InitProducerIdRequest>(),
    Rule::of::<kafka::OffsetForLeaderEpochRequest>(),
    Rule::of::<kafka::AddPartitionsToTxnRequest>(),
    Rule::of::<kafka::AddOffsetsToTxnRequest>(),
    Rule::of::<kafka::EndTxnRequest>(),
    Rule::of::<kafka::WriteTxnMarkersRequest>(),
    Rule::of::<kafka::TxnOffsetCommitRequest>(),
    Rule::of::<kafka::DescribeAclsRequest>(),
    Rule::of::<kafka::CreateAclsRequest>(),
    Rule::of::<kafka::DeleteAclsRequest>(),
    Rule::of::<kafka::DescribeConfigsRequest>(),
    Rule::of::<kafka::AlterConfigsRequest>(),
    Rule::of::<kafka::AlterReplicaLogDirsRequest>(),
    Rule::of::<kafka::DescribeLogDirsRequest>(),
    Rule::of::<kafka::SaslAuthenticateRequest>(),
    Rule::of::<kafka::CreatePartitionsRequest>(),
    Rule::of::<kafka::CreateDelegationTokenRequest>(),
    Rule::of::<kafka::RenewDelegationTokenRequest>(),
    Rule::of::<kafka::ExpireDelegationTokenRequest>(),
    Rule::of::<kafka::DescribeDelegationTokenRequest>(),
    Rule::of::<kafka::DeleteGroupsRequest>(),
    Rule::of::<kafka::ElectLeadersRequest>(),
    Rule::of::<kafka::IncrementalAlterConfigsRequest>(),
    Rule::of::<kafka::AlterPartitionReassignmentsRequest>(),
    Rule::of::<kafka::ListPartitionReassignmentsRequest>(),
    Rule::of::<kafka::OffsetDeleteRequest>(),
    Rule::of::<kafka::DescribeClientQuotasRequest>(),
    Rule::of::<kafka::AlterClientQuotasRequest>(),
    Rule::of::<kafka::DescribeUserScramCredentialsRequest>(),
    Rule::of::<kafka::AlterUserScramCredentialsRequest>(),
    Rule::of::<kafka::DescribeQuorumRequest>(),
    Rule::of::<kafka::UpdateFeaturesRequest>(),
    Rule::of::<kafka::DescribeClusterRequest>(),
    Rule::of::<kafka::DescribeProducersRequest>(),
    Rule::of::<kafka::UnregisterBrokerRequest>(),
    Rule::of::<kafka::DescribeTransactionsRequest>(),
    Rule::of::<kafka::ListTransactionsRequest>(),
    Rule::of::<kafka::ConsumerGroupHeartbeatRequest>(),
    Rule::of::<kafka::ConsumerGroupDescribeRequest>(),
    Rule::of::<kafka::ListConfigResourcesRequest>(),
    Rule::of::<kafka::DescribeTopicPartitionsRequest>(),
    Rule::of::<kafka::ShareGroupHeartbeatRequest>(),
    Rule::of::<kafka::ShareGroupDescribeRequest>(),
    Rule::of::<kafka::ShareFetchRequest>(),
    Rule::of::<kafka::ShareAcknowledgeRequest>(),
    Rule::of::<kafka::AddRaftVoterRequest>(),
    Rule::of::<kafka::RemoveRaftVoterRequest>(),
    Rule::of::<kafka::InitializeShareGroupStateRequest>(),
    Rule::of::<kafka::ReadShareGroupStateRequest>(),
    Rule::of::<kafka::WriteShareGroupStateRequest>(),
    Rule::of::<kafka::DeleteShareGroupStateRequest>(),
    Rule::of::<kafka::ReadShareGroupStateSummaryRequest>(),
    Rule::of::<kafka::StreamsGroupHeartbeatRequest>(),
    Rule::of::<kafka::StreamsGroupDescribeRequest>(),
    Rule::of::<kafka::DescribeShareGroupOffsetsRequest>(),
    Rule::of::<kafka::AlterShareGroupOffsetsRequest>(),
    Rule::of::<kafka::DeleteShareGroupOffsetsRequest>(),
    Rule::of::<kafka::StreamsGroupTopologyDescriptionUpdateRequest>(),
    Rule::of::<kafka::UnregisterControllerRequest>(),
];

/// Removes the denied items from a list and returns them.
fn take_denied<T>(all: &mut Vec<T>, allowed: impl Fn(&T) -> bool) -> Vec<T> {
    // Each item is checked once, because a check may be audited.
    all.extract_if(.., |item| !allowed(item)).collect()
}

/// Allows the rest of a request. If any items were denied, `complete` adds them to the response.
fn allow_rest<R, D: Send + 'static>(
    denied: Vec<D>,
    complete: impl FnOnce(Vec<D>, &mut R) + Send + 'static,
) -> Authorization<R> {
    if denied.is_empty() {
        return Authorization::Allowed;
    }
    Authorization::Partial(Box::new(move |response| complete(denied, response)))
}

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed.code();
const CLUSTER_DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const TRANSACTION_DENIED: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();

/// The default message of an error code.
fn default_message(code: i16) -> Option<StrBytes> {
    Some(StrBytes::from_static_str(ErrorCode::from_code(code).message()))
}

fn topic_str(name: &TopicName) -> &str {
    &name.0
}

/// The name of a topic that is requested by name or id; `None` for an unknown id.
fn resolve_topic_name<'a>(
    topics: &dyn TopicLookup,
    name: &'a TopicName,
    id: Uuid,
) -> Option<Cow<'a, str>> {
    if id.is_nil() {
        Some(Cow::Borrowed(topic_str(name)))
    } else {
        topics.name_of(id).map(Cow::Owned)
    }
}

#[cfg(test)]
mod tests;
