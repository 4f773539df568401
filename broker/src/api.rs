//! The table of all Kafka APIs that this broker serves. ApiVersions is derived from it.
//!
//! The behaviour of each API is in its handler.
//! Invariant: every handler in `api/` is listed in [`TABLE`] exactly once, sorted by API key.
//!
//! ```text
//!   connections ─> dispatch ─> TABLE ─> entry ─> <name>.rs ─> services ─> the lower layers
//!                      └──> forwarding ─> the active controller
//! ```

mod active_controller;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
pub(crate) mod api_versions;
mod broker_checks;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod context;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_share_group_state;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
pub(crate) mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
pub(crate) mod dispatch;
mod elect_leaders;
mod end_txn;
mod entry;
mod expire_delegation_token;
mod fault_injection;
mod fetch;
mod find_coordinator;
pub(crate) mod forwarding;
mod group_describe;
pub(crate) mod handler;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod initialize_share_group_state;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod quota_accounting;
mod read_share_group_state;
mod read_share_group_state_summary;
mod remove_raft_voter;
mod renew_delegation_token;
mod response_size;
mod routing;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_offsets;
mod share_member;
mod share_state;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod streams_topics;
mod sync_group;
mod throttle_time;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod wire;
mod write_share_group_state;
mod write_txn_markers;

use entry::ApiEntry;
use ottla_protocol::extensions;
use streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdate;

use crate::services::SupportedApi;

/// Every API that is served.
pub(crate) static TABLE: &[ApiEntry] = &[
    ApiEntry::new::<produce::Produce>(),
    ApiEntry::new::<fetch::Fetch>(),
    ApiEntry::new::<list_offsets::ListOffsets>(),
    ApiEntry::new::<metadata::Metadata>(),
    ApiEntry::new::<offset_commit::OffsetCommit>(),
    ApiEntry::new::<offset_fetch::OffsetFetch>(),
    ApiEntry::new::<find_coordinator::FindCoordinator>(),
    ApiEntry::new::<join_group::JoinGroup>(),
    ApiEntry::new::<heartbeat::Heartbeat>(),
    ApiEntry::new::<leave_group::LeaveGroup>(),
    ApiEntry::new::<sync_group::SyncGroup>(),
    ApiEntry::new::<describe_groups::DescribeGroups>(),
    ApiEntry::new::<list_groups::ListGroups>(),
    ApiEntry::new::<sasl_handshake::SaslHandshake>(),
    ApiEntry::new::<api_versions::ApiVersions>(),
    ApiEntry::new::<create_topics::CreateTopics>(),
    ApiEntry::new::<delete_topics::DeleteTopics>(),
    ApiEntry::new::<delete_records::DeleteRecords>(),
    ApiEntry::new::<init_producer_id::InitProducerId>(),
    ApiEntry::new::<offset_for_leader_epoch::OffsetForLeaderEpoch>(),
    ApiEntry::new::<add_partitions_to_txn::AddPartitionsToTxn>(),
    ApiEntry::new::<add_offsets_to_txn::AddOffsetsToTxn>(),
    ApiEntry::new::<end_txn::EndTxn>(),
    ApiEntry::new::<write_txn_markers::WriteTxnMarkers>(),
    ApiEntry::new::<txn_offset_commit::TxnOffsetCommit>(),
    ApiEntry::new::<describe_acls::DescribeAcls>(),
    ApiEntry::new::<create_acls::CreateAcls>(),
    ApiEntry::new::<delete_acls::DeleteAcls>(),
    ApiEntry::new::<describe_configs::DescribeConfigs>(),
    ApiEntry::new::<alter_configs::AlterConfigs>(),
    ApiEntry::new::<alter_replica_log_dirs::AlterReplicaLogDirs>(),
    ApiEntry::new::<describe_log_dirs::DescribeLogDirs>(),
    ApiEntry::new::<sasl_authenticate::SaslAuthenticate>(),
    ApiEntry::new::<create_partitions::CreatePartitions>(),
    ApiEntry::new::<create_delegation_token::CreateDelegationToken>(),
    ApiEntry::new::<renew_delegation_token::RenewDelegationToken>(),
    ApiEntry::new::<expire_delegation_token::ExpireDelegationToken>(),
    ApiEntry::new::<describe_delegation_token::DescribeDelegationToken>(),
    ApiEntry::new::<delete_groups::DeleteGroups>(),
    ApiEntry::new::<elect_leaders::ElectLeaders>(),
    ApiEntry::new::<incremental_alter_configs::IncrementalAlterConfigs>(),
    ApiEntry::new::<alter_partition_reassignments::AlterPartitionReassignments>(),
    ApiEntry::new::<list_partition_reassignments::ListPartitionReassignments>(),
    ApiEntry::new::<offset_delete::OffsetDelete>(),
    ApiEntry::new::<describe_client_quotas::DescribeClientQuotas>(),
    ApiEntry::new::<alter_client_quotas::AlterClientQuotas>(),
    ApiEntry::new::<describe_user_scram_credentials::DescribeUserScramCredentials>(),
    ApiEntry::new::<alter_user_scram_credentials::AlterUserScramCredentials>(),
    ApiEntry::new::<describe_quorum::DescribeQuorum>(),
    ApiEntry::new::<update_features::UpdateFeatures>(),
    ApiEntry::new::<describe_cluster::DescribeCluster>(),
    ApiEntry::new::<describe_producers::DescribeProducers>(),
    ApiEntry::new::<unregister_broker::UnregisterBroker>(),
    ApiEntry::new::<describe_transactions::DescribeTransactions>(),
    ApiEntry::new::<list_transactions::ListTransactions>(),
    ApiEntry::new::<consumer_group_heartbeat::ConsumerGroupHeartbeat>(),
    ApiEntry::new::<consumer_group_describe::ConsumerGroupDescribe>(),
    ApiEntry::new::<list_config_resources::ListConfigResources>(),
    ApiEntry::new::<describe_topic_partitions::DescribeTopicPartitions>(),
    ApiEntry::new::<share_group_heartbeat::ShareGroupHeartbeat>(),
    ApiEntry::new::<share_group_describe::ShareGroupDescribe>(),
    ApiEntry::new::<share_fetch::ShareFetch>(),
    ApiEntry::new::<share_acknowledge::ShareAcknowledge>(),
    ApiEntry::new::<add_raft_voter::AddRaftVoter>(),
    ApiEntry::new::<remove_raft_voter::RemoveRaftVoter>(),
    ApiEntry::new::<initialize_share_group_state::InitializeShareGroupState>(),
    ApiEntry::new::<read_share_group_state::ReadShareGroupState>(),
    ApiEntry::new::<write_share_group_state::WriteShareGroupState>(),
    ApiEntry::new::<delete_share_group_state::DeleteShareGroupState>(),
    ApiEntry::new::<read_share_group_state_summary::ReadShareGroupStateSummary>(),
    ApiEntry::new::<streams_group_heartbeat::StreamsGroupHeartbeat>(),
    ApiEntry::new::<streams_group_describe::StreamsGroupDescribe>(),
    ApiEntry::new::<describe_share_group_offsets::DescribeShareGroupOffsets>(),
    ApiEntry::new::<alter_share_group_offsets::AlterShareGroupOffsets>(),
    ApiEntry::new::<delete_share_group_offsets::DeleteShareGroupOffsets>(),
    ApiEntry::new::<StreamsGroupTopologyDescriptionUpdate>(),
    ApiEntry::new::<unregister_controller::UnregisterController>(),
];

// An extension is forwarded with its API, so a table that says otherwise must not compile.
const _: () = {
    let mut remaining = extensions::ALL;
    while let [extension, rest @ ..] = remaining {
        let mut row = 0;
        while TABLE[row].key != extension.api as i16 {
            row += 1;
        }
        let is_forwarded = matches!(TABLE[row].route, handler::Route::Controller);
        assert!(is_forwarded == matches!(extension.route, extensions::Route::Controller));
        remaining = rest;
    }
};

/// The index of an API key in the table.
pub(crate) fn index_of(key: i16) -> Option<usize> {
    TABLE.binary_search_by_key(&key, |entry| entry.key).ok()
}

/// The keys and version ranges that ApiVersions reports.
pub(crate) fn supported_apis() -> Vec<SupportedApi> {
    let describe = |entry: &ApiEntry| SupportedApi {
        key: entry.key,
        versions: entry.versions.clone(),
        on_controller_listener: entry.on_controller_listener,
    };
    TABLE.iter().map(describe).collect()
}

/// The names of all APIs, in the table's order.
pub(crate) fn names() -> Vec<&'static str> {
    TABLE.iter().map(|entry| entry.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_and_unique() {
        assert!(TABLE.windows(2).all(|pair| pair[0].key < pair[1].key));
        assert_eq!(index_of(18).map(|row| TABLE[row].name), Some("ApiVersions"));
        assert_eq!(index_of(999), None);
    }

    #[test]
    fn every_api_supports_injected_errors() {
        assert!(ottla_faults::supported_api_keys().eq(TABLE.iter().map(|entry| entry.key)));
    }

    /// These are the supported APIs that Kafka's brokers forward to a KRaft controller (`KafkaApis`).
    /// ElectLeaders is not among them, because Raft groups elect their own leaders here.
    #[test]
    fn controller_apis_are_forwarded() {
        let forwarded: Vec<&str> = TABLE
            .iter()
            .filter(|entry| entry.route == handler::Route::Controller)
            .map(|entry| entry.name)
            .collect();
        let expected = [
            "CreateTopics",
            "DeleteTopics",
            "CreateAcls",
            "DeleteAcls",
            "AlterConfigs",
            "CreatePartitions",
            "CreateDelegationToken",
            "RenewDelegationToken",
            "ExpireDelegationToken",
            "IncrementalAlterConfigs",
            "AlterPartitionReassignments",
            "ListPartitionReassignments",
            "AlterClientQuotas",
            "AlterUserScramCredentials",
            "DescribeQuorum",
            "UpdateFeatures",
            "UnregisterBroker",
            "AddRaftVoter",
            "RemoveRaftVoter",
            "UnregisterController",
        ];
        assert_eq!(forwarded, expected);
    }
}
