//! The cluster controller: what the metadata log says, and what may be appended to it.
//!
//! ```text
//!   command ──decide(image)──> records + reply         (pure: no clock, no disk, no randomness of its own)
//!                                │       └ leaves once the records are durable
//!                    log append ─┤
//!                                └─apply──> the next MetadataImage + MetadataDelta for who acts on it
//! ```
//!
//! Owns: [`MetadataImage`], [`MetadataRecord`], [`MetadataDelta`] and every decision as a [`Command`].
//! Never: appends, waits, or knows whether one node or a quorum keeps the log. Invariants: replaying
//! the records gives the same image; [`MetadataImage::validate`] holds after every command; refusals
//! have Kafka's codes and messages.

mod acls;
mod apply;
mod assignment;
mod backup;
mod beginnings;
mod brokers;
mod capacity;
mod config_rules;
mod configs;
mod decide;
mod delegation;
mod delta;
mod directories;
mod elections;
mod eligibility;
mod error;
mod features;
mod formations;
mod identity_records;
mod image;
mod partitions;
mod placement;
mod producer_ids;
mod quotas;
mod random;
mod reassignments;
mod record;
mod recovery;
mod restoration;
mod scram;
mod security;
mod sessions;
mod settings;
mod store_identity;
#[cfg(test)]
mod testing;
mod text;
mod tiers;
mod topic_deletion;
pub mod topic_name;
mod topics;
mod validate;
mod voters;

pub use acls::{AclBinding, CreateAcls, DeleteAcls, DeleteAclsReply};
pub use apply::ApplyError;
pub use backup::{Backup, BackupError};
pub use beginnings::{Beginning, EpochBegan, Note};
pub use brokers::{BrokerState, ChangeBrokerState, FormCluster, RegisterBroker, UnregisterBroker};
pub use capacity::{BrokerFull, BrokerLimits, ExceededLimit};
pub use config_rules::EffectiveConfig;
pub use configs::{
    AlterConfigs, AlterConfigsReply, AlterTarget, ConfigChange, IncrementalAlterConfigs,
    ResourceAlterations, ResourceValues,
};
pub use decide::{Command, DecideContext, Decision, RECORDS_PER_COMMAND_MAX, Validation};
pub use delegation::{CreateToken, ExpireToken, RemoveEndedTokens, RenewToken, TokenError};
pub use delta::MetadataDelta;
pub use directories::{
    AssignDirectories, DirectoryAssignment, LOST_DIRECTORY, TakeDirectoriesOffline,
    UNASSIGNED_DIRECTORY,
};
pub use elections::{ElectLeaders, ElectLeadersReply, ElectionType, TopicElections};
pub use eligibility::SetDiskFull;
pub use error::ControllerError;
pub use features::{
    FeatureUpdate, GROUP_VERSION, METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION,
    SUPPORTED_FEATURES, SupportedFeature, TIERS, TRANSACTION_VERSION, UpdateFeatures,
    UpdateFeaturesReply, UpgradeType, own_features,
};
pub use formations::FormAnew;
pub use image::{
    BrokerImage, ConfigMap, ConfigResource, MetadataImage, NO_LEADER, PartitionImage, TierLeft,
    TopicImage, TopicsMark,
};
pub use partitions::{CreatePartitions, CreatePartitionsReply, GrownTopic};
pub use placement::{PlacementError, UsableBroker, place};
pub use producer_ids::{AllocateProducerIds, PRODUCER_ID_BLOCK_SIZE, ProducerIdBlock};
pub use quotas::{
    AlterClientQuotas, AlterClientQuotasReply, QuotaAlteration, QuotaFilter, QuotaMatch,
};
pub use random::{Random, is_reserved};
pub use reassignments::{
    AlterPartitionReassignments, AlterPartitionReassignmentsReply, CompleteReassignment,
    FactorChange, OngoingReassignment, TopicReassignments,
};
pub use record::{
    BrokerRecord, DelegationToken, Endpoint, Formation, MetadataRecord, PartitionChange,
    RECORD_BYTES_MAX, RECORD_VERSION, RecordError, ResourceType,
};
pub use recovery::{PartitionRecovery, RecoverCluster, recovery_epoch};
pub use restoration::{LostPartition, LostTopic, RestoreCluster, Restored};
pub use scram::{AlterScramCredentials, AlterScramCredentialsReply, ScramDeletion, ScramUpsertion};
pub use security::SecurityImage;
pub use sessions::{BrokerSessions, Heartbeat, Intent};
pub use settings::ControllerSettings;
pub use store_identity::SetStoreMarker;
pub use tiers::ForgetTiers;
pub use topic_deletion::{DeleteTopics, DeleteTopicsReply, DeletedTopic, DoomedTopic};
pub use topics::{CreateTopics, CreateTopicsReply, CreatedTopic, NewTopic};
pub use validate::Broken;
pub use voters::{KRAFT_VERSION, Quorum, VoterError, VoterKey};

#[cfg(test)]
mod tests;
