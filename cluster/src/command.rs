//! The commands that brokers send to the active controller, and their responses.
//!
//! They are encoded as JSON, because they are rare and small. Forwarded client requests, framing and sending
//! are handled elsewhere. Registration and heartbeats correspond to Kafka's BrokerRegistration and
//! BrokerHeartbeat.

use ottla_config::layers::Values;
use ottla_coordinator::metadata::{
    BrokerLogDirs, BrokerRecord, Election, TableReport, WitnessRequest,
};
use ottla_quorum::witness::WitnessReply;
use serde::{Deserialize, Serialize};

use crate::COMMAND;
use crate::json_call::JsonCall;

pub(crate) const CALL: JsonCall<ControllerCommand, CommandResult> = JsonCall::new(COMMAND);

/// A broker's request to the active controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ControllerCommand {
    /// Registers a broker process that has started. The controller assigns its epoch.
    Register(BrokerRecord),
    /// The heartbeat of a registered broker.
    #[serde(rename = "Beat")]
    Heartbeat(HeartbeatRequest),
    /// Adds a node as a learner of the metadata log.
    #[serde(rename = "Follow")]
    AddLearner(MetadataFollower),
    /// Auto-creates, with defaults, topics that a client named.
    CreateMissing {
        names: Vec<String>,
        /// The sender's settings for such topics. Earlier releases neither send nor read this field.
        #[serde(default, skip_serializing_if = "Values::is_empty")]
        values: Values,
    },
    /// Creates an application's internal topics.
    CreateTopics { topics: Vec<TopicSpec> },
    /// Allocates a block of producer ids.
    ProducerIds,
    /// Completes a reassignment: the partition's Raft group has its target replicas.
    Reassigned {
        topic: String,
        /// Tells the topic from a later one with its name. Earlier releases neither send nor read this field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        topic_id: Option<u128>,
        partition: i32,
        partition_epoch: i32,
    },
    /// Reports the log directories of the sender's replicas (AssignReplicasToDirs).
    AssignDirectories { replicas: Vec<ReplicaLocation> },
    /// An unclean election: starts a new formation of the partition's group from the replica on `leader`.
    #[serde(rename = "FormAnew")]
    ForceLeader {
        topic: u128,
        partition: i32,
        partition_epoch: i32,
        leader: i32,
        epoch: i32,
        /// Earlier releases neither send nor read this field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        election: Option<Election>,
    },
    /// Names the brokers, with their epochs, whose initial voters of a new partition never started. A
    /// controller before 0.6.0 refuses it.
    ReplaceUnstartedVoters { topic: u128, partition: i32, unstarted: Vec<(i32, i64)> },
    /// Reports that the objects of these deleted topics were removed from tiered storage.
    #[serde(rename = "ForgetTiers")]
    CompleteRemoteDeletion { topics: Vec<u128> },
    /// A broker wrote the marker object that identifies the object store.
    SetStoreMarker { marker: u64, replaces: Option<u64> },
    /// Reports the sender's failed log directories (BrokerHeartbeat's `offlineLogDirs`).
    DirectoriesFailed { directories: Vec<u128> },
    /// Sent only once the upgrade to 0.5.0 is finalized.
    ReportTables { reports: Vec<TableReport> },
    /// Sent only once the upgrade to 0.6.0 is finalized.
    AskWitnesses(Vec<WitnessRequest>),
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSpec {
    pub name: String,
    pub partitions: i32,
    /// -1 is the broker's default.
    pub replication_factor: i16,
    pub configs: Vec<(String, String)>,
}

/// A replica's log directory and key: the wire form of `coordinator::metadata::DirectoryAssignment`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaLocation {
    pub(crate) topic: u128,
    pub(crate) partition: i32,
    pub(crate) directory: u128,
    pub(crate) key: Option<u128>,
    pub(crate) formation: u32,
}

/// Kafka's BrokerHeartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeartbeatRequest {
    pub(crate) node: i32,
    pub(crate) epoch: i64,
    /// The offset up to which the broker has applied the metadata log.
    pub(crate) applied: i64,
    pub(crate) intent: HeartbeatIntent,
    /// A log directory rejects producers. Earlier releases neither send nor read this field.
    #[serde(default)]
    pub(crate) disk_full: bool,
    /// The epoch that each log directory has stored. Earlier releases neither send nor read this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) disk_epochs: Vec<(u128, u64)>,
    /// The bytes that its other state leaves for replicas. Earlier releases neither send nor read this field.
    #[serde(default)]
    pub(crate) replica_memory: Option<u64>,
    /// The static values that topics inherit. Earlier releases neither send nor read this field.
    #[serde(default)]
    pub(crate) topic_defaults: Option<ottla_config::layers::Values>,
    /// Earlier releases neither send nor read this field.
    #[serde(default)]
    pub(crate) log_dirs: Option<BrokerLogDirs>,
}

/// The broker's shutdown state: the wire form of [`ottla_coordinator::metadata::Intent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HeartbeatIntent {
    #[serde(rename = "On")]
    Running,
    /// Controlled shutdown: the broker transfers its leaderships and then stops.
    #[serde(rename = "Away")]
    ShuttingDown,
    /// The broker no longer leads any partition.
    #[serde(rename = "Gone")]
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataFollower {
    pub(crate) node: i32,
    pub(crate) directory: u128,
    pub(crate) address: String,
}

/// The result of a controller command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommandResult {
    /// The metadata log's end offset after the command.
    pub(crate) offset: i64,
    pub(crate) answer: CommandResponse,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CommandResponse {
    Registered {
        epoch: i64,
    },
    #[serde(rename = "Beaten")]
    Heartbeat {
        fenced: bool,
    },
    Created {
        failed: Vec<(String, i16)>,
    },
    /// The controller's error message for each topic that it could not create.
    CreatedTopics {
        failed: Vec<(String, String)>,
    },
    ProducerIds {
        first: i64,
        count: i64,
    },
    /// One reply for each request.
    Witnesses(Vec<WitnessReply>),
    Accepted,
    /// The command was rejected: a Kafka error code, and a message with the cause and the fix.
    Refused {
        code: i16,
        message: String,
    },
}
