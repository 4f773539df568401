//! Authorization rules for cluster-wide APIs, which need at most one permission on the cluster resource.

use kafka_protocol::messages::alter_client_quotas_response as quotas;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, AlterClientQuotasRequest, AlterClientQuotasResponse,
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, ApiVersionsRequest, ApiVersionsResponse, CreateAclsRequest,
    CreateAclsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse,
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribeClusterRequest,
    DescribeClusterResponse, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    ListConfigResourcesRequest, ListConfigResourcesResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse, UnregisterBrokerRequest,
    UnregisterBrokerResponse, UnregisterControllerRequest, UnregisterControllerResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ottla_security::acl::{CLUSTER_NAME, Operation, ResourceKind};

use super::{CLUSTER_DENIED, default_message};
use crate::{Authorization, Authorize, AuthzContext};

/// Defines rules from the required cluster operation and the response for a denied request.
macro_rules! on_cluster {
    ($($request:ident, $operation:ident => |$asked:ident| -> $response:ident $answer:expr;)*) => {$(
        impl Authorize for $request {
            fn authorize(&mut self, asking: &AuthzContext<'_>) -> Authorization<$response> {
                if asking.permissions.may_cluster(Operation::$operation) {
                    return Authorization::Allowed;
                }
                let $asked = self;
                Authorization::Denied($answer)
            }
        }
    )*};
}

on_cluster! {
    DescribeAclsRequest, Describe => |_asked| -> DescribeAclsResponse
        DescribeAclsResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
    CreateAclsRequest, Alter => |asked| -> CreateAclsResponse {
        let denied = AclCreationResult::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
        CreateAclsResponse::default().with_results(vec![denied; asked.creations.len()])
    };
    DeleteAclsRequest, Alter => |asked| -> DeleteAclsResponse {
        let denied = DeleteAclsFilterResult::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
        DeleteAclsResponse::default().with_filter_results(vec![denied; asked.filters.len()])
    };
    AlterReplicaLogDirsRequest, Alter => |asked| -> AlterReplicaLogDirsResponse
        AlterReplicaLogDirsResponse::default().with_results(
            asked.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| {
                let denied = |partition: &i32| AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(*partition)
                    .with_error_code(CLUSTER_DENIED);
                AlterReplicaLogDirTopicResult::default()
                    .with_topic_name(topic.name.clone())
                    .with_partitions(topic.partitions.iter().map(denied).collect())
            }).collect(),
        );
    DescribeLogDirsRequest, Describe => |_asked| -> DescribeLogDirsResponse
        DescribeLogDirsResponse::default().with_error_code(CLUSTER_DENIED);
    AlterPartitionReassignmentsRequest, Alter => |asked| -> AlterPartitionReassignmentsResponse
        AlterPartitionReassignmentsResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED))
            .with_responses(asked.topics.iter().map(|topic| {
                let denied = topic.partitions.iter().map(|partition| {
                    ReassignablePartitionResponse::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(CLUSTER_DENIED)
                        .with_error_message(default_message(CLUSTER_DENIED))
                });
                ReassignableTopicResponse::default()
                    .with_name(topic.name.clone())
                    .with_partitions(denied.collect())
            }).collect());
    ListPartitionReassignmentsRequest, Describe => |_asked| -> ListPartitionReassignmentsResponse
        ListPartitionReassignmentsResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
    DescribeClientQuotasRequest, DescribeConfigs => |_asked| -> DescribeClientQuotasResponse
        DescribeClientQuotasResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(None)
            .with_entries(None);
    AlterClientQuotasRequest, AlterConfigs => |asked| -> AlterClientQuotasResponse
        AlterClientQuotasResponse::default().with_entries(
            asked.entries.iter().map(|entry| {
                let entity = entry.entity.iter().map(|part| quotas::EntityData::default()
                    .with_entity_type(part.entity_type.clone())
                    .with_entity_name(part.entity_name.clone()));
                quotas::EntryData::default()
                    .with_error_code(CLUSTER_DENIED)
                    .with_error_message(default_message(CLUSTER_DENIED))
                    .with_entity(entity.collect())
            }).collect(),
        );
    DescribeUserScramCredentialsRequest, Describe =>
    |asked| -> DescribeUserScramCredentialsResponse {
        // One result per user, without the user's name, as in Kafka.
        let denied = DescribeUserScramCredentialsResult::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(None);
        DescribeUserScramCredentialsResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(None)
            .with_results(vec![denied; asked.users.as_ref().map_or(0, Vec::len)])
    };
    AlterUserScramCredentialsRequest, Alter => |asked| -> AlterUserScramCredentialsResponse {
        let deleted = asked.deletions.iter().map(|user| &user.name);
        let users: std::collections::BTreeSet<_> =
            deleted.chain(asked.upsertions.iter().map(|user| &user.name)).collect();
        let denied = users.into_iter().map(|user| AlterUserScramCredentialsResult::default()
            .with_user(user.clone())
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED)));
        AlterUserScramCredentialsResponse::default().with_results(denied.collect())
    };
    DescribeQuorumRequest, Describe => |_asked| -> DescribeQuorumResponse
        DescribeQuorumResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
    UpdateFeaturesRequest, Alter => |_asked| -> UpdateFeaturesResponse
        UpdateFeaturesResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
    UnregisterBrokerRequest, Alter => |_asked| -> UnregisterBrokerResponse
        UnregisterBrokerResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
    ListConfigResourcesRequest, DescribeConfigs => |_asked| -> ListConfigResourcesResponse
        ListConfigResourcesResponse::default().with_error_code(CLUSTER_DENIED);
    AddRaftVoterRequest, Alter => |_asked| -> AddRaftVoterResponse
        AddRaftVoterResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
    RemoveRaftVoterRequest, Alter => |_asked| -> RemoveRaftVoterResponse
        RemoveRaftVoterResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
    UnregisterControllerRequest, Alter => |_asked| -> UnregisterControllerResponse
        UnregisterControllerResponse::default()
            .with_error_code(CLUSTER_DENIED)
            .with_error_message(default_message(CLUSTER_DENIED));
}

/// Defines rules for APIs that need no permission, or whose handler does its own checks.
macro_rules! free {
    ($($request:ident -> $response:ident;)*) => {$(
        impl Authorize for $request {
            fn authorize(&mut self, _asking: &AuthzContext<'_>) -> Authorization<$response> {
                Authorization::Allowed
            }
        }
    )*};
}

free! {
    ApiVersionsRequest -> ApiVersionsResponse;
    SaslHandshakeRequest -> SaslHandshakeResponse;
    SaslAuthenticateRequest -> SaslAuthenticateResponse;
    CreateDelegationTokenRequest -> CreateDelegationTokenResponse;
    RenewDelegationTokenRequest -> RenewDelegationTokenResponse;
    ExpireDelegationTokenRequest -> ExpireDelegationTokenResponse;
    DescribeDelegationTokenRequest -> DescribeDelegationTokenResponse;
}

impl Authorize for ElectLeadersRequest {
    fn authorize(&mut self, authz: &AuthzContext<'_>) -> Authorization<ElectLeadersResponse> {
        /// The first version with a top-level error code.
        const CODE_FROM: i16 = 1;
        if authz.permissions.may_cluster(Operation::Alter) {
            return Authorization::Allowed;
        }
        let denied = |partition: &i32| {
            PartitionResult::default()
                .with_partition_id(*partition)
                .with_error_code(CLUSTER_DENIED)
                .with_error_message(default_message(CLUSTER_DENIED))
        };
        let results = self.topic_partitions.iter().flatten().map(|topic| {
            ReplicaElectionResult::default()
                .with_topic(topic.topic.clone())
                .with_partition_result(topic.partitions.iter().map(denied).collect())
        });
        let code = if authz.version >= CODE_FROM { CLUSTER_DENIED } else { 0 };
        let response = ElectLeadersResponse::default().with_error_code(code);
        Authorization::Denied(response.with_replica_election_results(results.collect()))
    }
}

impl Authorize for DescribeClusterRequest {
    fn authorize(&mut self, authz: &AuthzContext<'_>) -> Authorization<DescribeClusterResponse> {
        if !self.include_cluster_authorized_operations {
            return Authorization::Allowed;
        }
        let permissions = std::sync::Arc::clone(authz.permissions);
        Authorization::Partial(Box::new(move |response| {
            let all = response.cluster_authorized_operations;
            response.cluster_authorized_operations = cluster_operations(&permissions, all);
            if response.cluster_authorized_operations == 0 {
                // The state of the metadata backup also needs the permission to describe the cluster.
                response.unknown_tagged_fields.clear();
            }
        }))
    }
}

/// The allowed operations among `all`; none if the client may not describe the cluster.
pub(super) fn cluster_operations(permissions: &crate::Permissions, all: i32) -> i32 {
    if !permissions.may_cluster_optional(Operation::Describe) {
        return 0;
    }
    permissions.authorized_operations(all, ResourceKind::Cluster, CLUSTER_NAME)
}
