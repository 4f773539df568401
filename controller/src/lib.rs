//! The cluster controller's state machine: metadata records, the image they build, and the commands that
//! append them.
//!
//! ```text
//!   command ──decide(image)──> records + reply         (pure: no clock, no disk, no randomness of its own)
//!                                │       └ sent once the records are durable
//!                    log append ─┤
//!                                └─apply──> the next MetadataImage + MetadataDelta for listeners
//! ```
//!
//! This crate defines [`MetadataImage`], [`MetadataRecord`], [`MetadataDelta`] and every decision as a
//! [`Command`]. It does not append or wait, and does not know whether the log is replicated.
//! Invariants: replaying the records gives the same image; [`MetadataImage::validate`] holds after every
//! command; rejections have Kafka's codes and messages.

mod acls;
mod apply;
mod assignment;
mod backup;
mod balance_commands;
mod balance_state;
mod broker_defaults;
mod brokers;
mod capacity;
mod config_rules;
mod config_state;
mod configs;
mod cordons;
mod decide;
mod delegation_tokens;
mod delta;
mod directories;
mod disk_epochs;
mod drain_state;
mod elections;
mod eligibility;
mod error;
mod features;
mod formations;
mod identity_records;
mod image;
mod internal_topics;
mod log_dir_paths;
mod manual_drains;
mod mirror_topics;
mod mirrors;
mod new_topic;
mod partitions;
mod placement;
mod producer_ids;
mod quotas;
mod random;
mod reassignments;
mod record;
mod recovery;
mod release;
mod remote_deletion;
mod restore;
mod restore_point;
mod schema_losses;
mod scram;
mod security;
mod sessions;
mod settings;
mod store_identity;
mod table_configs;
mod table_reports;
mod tables;
#[cfg(test)]
mod testing;
mod text;
mod topic_deletion;
mod topic_features;
pub mod topic_name;
mod topic_policy;
mod topics;
mod unstarted_voters;
mod upgrade;
mod validate;
mod voters;
mod witness_record;
mod witnesses;

pub use acls::{AclBinding, CreateAcls, DeleteAcls, DeleteAclsReply};
pub use backup::{Backup, BackupError};
pub use balance_commands::{
    ApplyPlan, CompleteRemoval, KeepAsObserver, PlannedChange, SetAdminState, UnpinPartitions,
};
pub use balance_state::{AdminState, BalancerMove};
pub use broker_defaults::RecordBrokerDefaults;
pub use brokers::{BrokerState, ChangeBrokerState, FormCluster, RegisterBroker, UnregisterBroker};
pub use capacity::{BrokerFull, BrokerLimits, ExceededLimit};
pub use config_rules::{EffectiveConfig, is_rejected_for_one_broker};
pub use configs::{
    AlterConfigs, AlterConfigsReply, AlterTarget, ConfigChange, ConfigCommand,
    IncrementalAlterConfigs, ResourceAlterations, ResourceValues,
};
pub use cordons::RecordLogDirs;
pub use decide::{Command, DecideContext, Decision, RECORDS_PER_COMMAND_MAX, Validation};
pub use delegation_tokens::{
    CreateToken, ExpireToken, RemoveExpiredTokens, RenewToken, TokenError,
};
pub use delta::MetadataDelta;
pub use directories::{AssignDirectories, DirectoryAssignment, TakeDirectoriesOffline};
pub use disk_epochs::RecordDiskEpochs;
pub use drain_state::{DrainExtent, ManualDrain};
pub use elections::{ElectLeaders, ElectLeadersReply, ElectionType, TopicElections};
pub use eligibility::SetDiskFull;
pub use error::{ApplyError, ControllerError};
pub use features::{
    FeatureUpdate, GROUP_VERSION, METADATA_VERSION, SCHEMA_REGISTRY_FEATURE, SHARE_VERSION,
    STREAMS_VERSION, SUPPORTED_FEATURES, SupportedFeature, TIERING_FEATURE, TRANSACTION_VERSION,
    TableSupport, UpdateFeatures, UpdateFeaturesReply, UpgradeType, ottla_features,
};
pub use formations::{Election, ElectionLoss, RaiseLeaderEpoch, StartFormation};
pub use image::{
    BrokerImage, ConfigMap, ConfigResource, LOST_DIRECTORY, MetadataImage, NO_LEADER,
    PartitionImage, RemoteDeletion, TopicImage, TopicsVersion, UNASSIGNED_DIRECTORY,
};
pub use internal_topics::{InternalTopic, SCHEMAS_REFUSAL};
pub use log_dir_paths::{BrokerLogDirs, LogDirPaths};
pub use manual_drains::SetManualDrains;
pub use mirror_topics::{SourceTopic, SyncMirrorTopics, SyncedTopics};
pub use mirrors::{
    FailoverLoss, Mirror, MirrorPartition, MirrorPhase, MirrorProblem, MirrorRecord, MirrorState,
    MirrorTopic, MirroredEntry, MirrorsImage, SkippedOffsets,
};
pub use new_topic::NewTopic;
pub use partitions::{CreatePartitions, CreatePartitionsReply, NewPartitions};
pub use placement::{PlacementError, ReplicaCount, ReplicaCounts, UsableBroker, place};
pub use producer_ids::{AllocateProducerIds, PRODUCER_ID_BLOCK_SIZE, ProducerIdBlock};
pub use quotas::{
    AlterClientQuotas, AlterClientQuotasReply, QuotaAlteration, QuotaFilter, QuotaMatch,
};
pub use random::{Random, is_reserved};
pub use reassignments::{
    AlterPartitionReassignments, AlterPartitionReassignmentsReply, CompleteReassignment,
    OngoingReassignment, ReplicationFactorChange, TopicReassignments,
};
pub use record::{
    BrokerRecord, DelegationToken, Endpoint, Formation, MetadataRecord, PartitionChange,
    RECORD_BYTES_MAX, RECORD_VERSION, RecordError, ResourceType,
};
pub use recovery::{PartitionRecovery, RecoverCluster, RecoverFrom, recovery_epoch};
pub use release::{Release, StoredFormat};
pub use remote_deletion::CompleteRemoteDeletion;
pub use restore::{LostPartition, LostTopic, RestoreCluster, RestoreSummary};
pub use restore_point::{EncodedUploadState, RestorePoint, RestoredEpoch};
pub use scram::{
    AlterScramCredentials, AlterScramCredentialsReply, ImportScramCredential, ScramDeletion,
    ScramUpsertion,
};
pub use security::SecurityImage;
pub use sessions::{BrokerSessions, Heartbeat, Intent};
pub use settings::ControllerSettings;
pub use store_identity::SetStoreMarker;
pub use table_reports::{ReportTables, TableReport};
pub use tables::{LogRanges, TableEnd, TableOrigin, TableRecord, TableState, TablesImage};
pub use topic_deletion::{DeleteTopics, DeleteTopicsReply, DeletedTopic, TopicToDelete};
pub use topics::{CreateTopics, CreateTopicsReply, CreatedTopic};
pub use unstarted_voters::ReplaceUnstartedVoters;
pub use upgrade::FinalizeUpgrade;
pub use validate::InvalidImage;
pub use voters::{KRAFT_VERSION, Quorum, VoterError, VoterKey};
pub use witness_record::WitnessRecord;
pub use witnesses::{AskWitnesses, WitnessRequest};

#[cfg(test)]
mod tests;
