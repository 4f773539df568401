//! The one table of APIs; ApiVersions is derived from it.
//!
//! Owns: which APIs this broker serves. Never: what they do. Invariant: every file of `api/` that
//! holds a handler stands in [`TABLE`], each key once, in the order of keys.
//!
//! ```text
//!   connections ─> dispatch ─> TABLE ─> entry ─> <name>.rs ─> services ─> the floors below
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
mod api_versions;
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
mod described;
pub(crate) mod dispatch;
mod elect_leaders;
mod end_txn;
mod entry;
mod expire_delegation_token;
mod fetch;
mod find_coordinator;
pub(crate) mod forwarding;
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
mod meter;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod read_share_group_state;
mod read_share_group_state_summary;
mod remove_raft_voter;
mod renew_delegation_token;
mod routing;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_group_offsets;
mod share_state;
mod sharing;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod streams_topics;
mod sync_group;
mod throttled;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod watched;
mod wire;
mod write_share_group_state;
mod write_txn_markers;

use entry::ApiEntry;
use streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdate;

use crate::platform::error;
use crate::services::ServedApi;

/// Every API that is served.
pub(crate) static TABLE: &[ApiEntry] = &[
    ApiEntry::of::<produce::Produce>(),
    ApiEntry::of::<fetch::Fetch>(),
    ApiEntry::of::<list_offsets::ListOffsets>(),
    ApiEntry::of::<metadata::Metadata>(),
    ApiEntry::of::<offset_commit::OffsetCommit>(),
    ApiEntry::of::<offset_fetch::OffsetFetch>(),
    ApiEntry::of::<find_coordinator::FindCoordinator>(),
    ApiEntry::of::<join_group::JoinGroup>(),
    ApiEntry::of::<heartbeat::Heartbeat>(),
    ApiEntry::of::<leave_group::LeaveGroup>(),
    ApiEntry::of::<sync_group::SyncGroup>(),
    ApiEntry::of::<describe_groups::DescribeGroups>(),
    ApiEntry::of::<list_groups::ListGroups>(),
    ApiEntry::of::<sasl_handshake::SaslHandshake>(),
    ApiEntry::of::<api_versions::ApiVersions>(),
    ApiEntry::of::<create_topics::CreateTopics>(),
    ApiEntry::of::<delete_topics::DeleteTopics>(),
    ApiEntry::of::<delete_records::DeleteRecords>(),
    ApiEntry::of::<init_producer_id::InitProducerId>(),
    ApiEntry::of::<offset_for_leader_epoch::OffsetForLeaderEpoch>(),
    ApiEntry::of::<add_partitions_to_txn::AddPartitionsToTxn>(),
    ApiEntry::of::<add_offsets_to_txn::AddOffsetsToTxn>(),
    ApiEntry::of::<end_txn::EndTxn>(),
    ApiEntry::of::<write_txn_markers::WriteTxnMarkers>(),
    ApiEntry::of::<txn_offset_commit::TxnOffsetCommit>(),
    ApiEntry::of::<describe_acls::DescribeAcls>(),
    ApiEntry::of::<create_acls::CreateAcls>(),
    ApiEntry::of::<delete_acls::DeleteAcls>(),
    ApiEntry::of::<describe_configs::DescribeConfigs>(),
    ApiEntry::of::<alter_configs::AlterConfigs>(),
    ApiEntry::of::<alter_replica_log_dirs::AlterReplicaLogDirs>(),
    ApiEntry::of::<describe_log_dirs::DescribeLogDirs>(),
    ApiEntry::of::<sasl_authenticate::SaslAuthenticate>(),
    ApiEntry::of::<create_partitions::CreatePartitions>(),
    ApiEntry::of::<create_delegation_token::CreateDelegationToken>(),
    ApiEntry::of::<renew_delegation_token::RenewDelegationToken>(),
    ApiEntry::of::<expire_delegation_token::ExpireDelegationToken>(),
    ApiEntry::of::<describe_delegation_token::DescribeDelegationToken>(),
    ApiEntry::of::<delete_groups::DeleteGroups>(),
    ApiEntry::of::<elect_leaders::ElectLeaders>(),
    ApiEntry::of::<incremental_alter_configs::IncrementalAlterConfigs>(),
    ApiEntry::of::<alter_partition_reassignments::AlterPartitionReassignments>(),
    ApiEntry::of::<list_partition_reassignments::ListPartitionReassignments>(),
    ApiEntry::of::<offset_delete::OffsetDelete>(),
    ApiEntry::of::<describe_client_quotas::DescribeClientQuotas>(),
    ApiEntry::of::<alter_client_quotas::AlterClientQuotas>(),
    ApiEntry::of::<describe_user_scram_credentials::DescribeUserScramCredentials>(),
    ApiEntry::of::<alter_user_scram_credentials::AlterUserScramCredentials>(),
    ApiEntry::of::<describe_quorum::DescribeQuorum>(),
    ApiEntry::of::<update_features::UpdateFeatures>(),
    ApiEntry::of::<describe_cluster::DescribeCluster>(),
    ApiEntry::of::<describe_producers::DescribeProducers>(),
    ApiEntry::of::<unregister_broker::UnregisterBroker>(),
    ApiEntry::of::<describe_transactions::DescribeTransactions>(),
    ApiEntry::of::<list_transactions::ListTransactions>(),
    ApiEntry::of::<consumer_group_heartbeat::ConsumerGroupHeartbeat>(),
    ApiEntry::of::<consumer_group_describe::ConsumerGroupDescribe>(),
    ApiEntry::of::<list_config_resources::ListConfigResources>(),
    ApiEntry::of::<describe_topic_partitions::DescribeTopicPartitions>(),
    ApiEntry::of::<share_group_heartbeat::ShareGroupHeartbeat>(),
    ApiEntry::of::<share_group_describe::ShareGroupDescribe>(),
    ApiEntry::of::<share_fetch::ShareFetch>(),
    ApiEntry::of::<share_acknowledge::ShareAcknowledge>(),
    ApiEntry::of::<add_raft_voter::AddRaftVoter>(),
    ApiEntry::of::<remove_raft_voter::RemoveRaftVoter>(),
    ApiEntry::of::<initialize_share_group_state::InitializeShareGroupState>(),
    ApiEntry::of::<read_share_group_state::ReadShareGroupState>(),
    ApiEntry::of::<write_share_group_state::WriteShareGroupState>(),
    ApiEntry::of::<delete_share_group_state::DeleteShareGroupState>(),
    ApiEntry::of::<read_share_group_state_summary::ReadShareGroupStateSummary>(),
    ApiEntry::of::<streams_group_heartbeat::StreamsGroupHeartbeat>(),
    ApiEntry::of::<streams_group_describe::StreamsGroupDescribe>(),
    ApiEntry::of::<describe_share_group_offsets::DescribeShareGroupOffsets>(),
    ApiEntry::of::<alter_share_group_offsets::AlterShareGroupOffsets>(),
    ApiEntry::of::<delete_share_group_offsets::DeleteShareGroupOffsets>(),
    ApiEntry::of::<StreamsGroupTopologyDescriptionUpdate>(),
    ApiEntry::of::<unregister_controller::UnregisterController>(),
];

/// Where an API stands in the table.
pub(crate) fn row_of(key: i16) -> Option<usize> {
    TABLE.binary_search_by_key(&key, |entry| entry.key).ok()
}

/// What clients are told of the table.
pub(crate) fn served() -> Vec<ServedApi> {
    let told = |entry: &ApiEntry| ServedApi { key: entry.key, versions: entry.versions.clone() };
    TABLE.iter().map(told).collect()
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
        assert_eq!(row_of(18).map(|row| TABLE[row].name), Some("ApiVersions"));
        assert_eq!(row_of(999), None);
    }

    #[test]
    fn every_api_can_be_answered_with_an_error() {
        assert!(ottla_faults::known().eq(TABLE.iter().map(|entry| entry.key)));
    }

    /// What Kafka's brokers pass on to the controller of a KRaft cluster (`KafkaApis`), as far as it
    /// is served; of leaders, which Kafka's controller elects, the groups decide here.
    #[test]
    fn the_controller_answers_what_only_it_knows() {
        let passed_on: Vec<&str> = TABLE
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
        assert_eq!(passed_on, expected);
    }
}
