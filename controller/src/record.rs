//! The records of the metadata log, their encoding and their size limit.
//!
//! A [`MetadataRecord`] is stored as one JSON object per record value, with the version `v` first. This
//! module makes no decisions and does no I/O.
//! The format is JSON because these records are rare, and `ottla log dump` can show them as they are.
//! Invariants: `decode` handles any input and rejects newer versions; `decode(encode(r)) == r`; numeric codes
//! are Kafka's.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::model::{
    LeaderEpoch, NodeId, PartitionId, ProducerId, Timestamp, TopicName, Uuid,
};
use ottla_security::Principal;
use ottla_security::acl::Acl;
use ottla_security::quota::{QuotaEntity, QuotaValue};
use ottla_security::sasl::scram::{ScramCredential, ScramHash};
use serde::{Deserialize, Serialize};

use super::drain_state::ManualDrain;
use super::log_dir_paths::BrokerLogDirs;
use super::mirrors::MirrorRecord;
use super::release::{RELEASE_FEATURE, Release, StoredFormat};
use super::restore_point::RestorePoint;
use super::tables::TableRecord;
use super::text;
use super::witness_record::WitnessRecord;

/// The newest version that this code reads and writes. Each record is written with the oldest version that
/// supports it, so older releases can read a log in which no new feature was used.
pub const RECORD_VERSION: u32 = Release::CURRENT.record_version();

/// The longest record value that is read or written, in bytes. A config value of a megabyte is far
/// above anything Kafka's clients send; a registration with thousands of endpoints as well.
pub const RECORD_BYTES_MAX: usize = 4 << 20;

/// One metadata change. Applying all records of the log in order gives the
/// [`MetadataImage`](super::MetadataImage).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", deny_unknown_fields)]
pub enum MetadataRecord {
    /// Resets the image: the rest of this batch is the complete state. The log before it can be deleted.
    Snapshot,
    /// The cluster id; the first record of every log.
    Cluster {
        id: String,
    },
    /// A new topic without partitions yet.
    Topic {
        #[serde(with = "text::topic")]
        name: TopicName,
        #[serde(with = "text")]
        id: Uuid,
    },
    /// A new partition of a topic; partitions of a topic are added densely from 0.
    Partition {
        #[serde(with = "text")]
        topic_id: Uuid,
        #[serde(with = "text")]
        partition: PartitionId,
        #[serde(with = "text")]
        replicas: Vec<NodeId>,
        #[serde(with = "text")]
        directories: Vec<Uuid>,
        #[serde(with = "text")]
        isr: Vec<NodeId>,
        #[serde(with = "text")]
        leader: NodeId,
        #[serde(with = "text")]
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        /// Not empty only in a snapshot, for a partition that is being reassigned.
        #[serde(with = "text", default, skip_serializing_if = "Vec::is_empty")]
        adding: Vec<NodeId>,
        #[serde(with = "text", default, skip_serializing_if = "Vec::is_empty")]
        removing: Vec<NodeId>,
        /// Not empty only in a snapshot, if a replica's key differs from its directory id.
        #[serde(with = "text", default, skip_serializing_if = "Vec::is_empty")]
        keys: Vec<Uuid>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        formation: Option<Formation>,
        /// The original replicas and their directories. Only in a snapshot, if the assignment has changed.
        #[serde(with = "text", default, skip_serializing_if = "Vec::is_empty")]
        #[serde(rename = "founders")]
        initial_replicas: Vec<NodeId>,
        #[serde(with = "text", default, skip_serializing_if = "Vec::is_empty")]
        #[serde(rename = "founded_in")]
        initial_directories: Vec<Uuid>,
    },
    /// Changes a partition and increments its partition epoch.
    PartitionChange(PartitionChange),
    /// Deletes a topic with its partitions and configs.
    TopicRemoved {
        #[serde(with = "text")]
        id: Uuid,
    },
    /// Sets a dynamic config, or removes it if there is no value.
    Config {
        resource: ResourceType,
        name: String,
        key: String,
        value: Option<String>,
    },
    /// Registers a broker, which is fenced until a later record unfences it.
    Broker(BrokerRecord),
    /// Sets whether a registered broker is fenced or in controlled shutdown.
    BrokerState {
        #[serde(with = "text")]
        id: NodeId,
        epoch: i64,
        fenced: bool,
        in_controlled_shutdown: bool,
    },
    /// Sets a registered broker's online log directories.
    BrokerDirectories {
        #[serde(with = "text")]
        id: NodeId,
        #[serde(with = "text")]
        directories: Vec<Uuid>,
    },
    /// Sets the paths of a registered broker's log directories.
    LogDirs {
        #[serde(with = "text")]
        id: NodeId,
        log_dirs: BrokerLogDirs,
    },
    /// Unregisters a broker.
    BrokerRemoved {
        #[serde(with = "text")]
        id: NodeId,
    },
    /// Producer ids below this one have been given to brokers in blocks.
    ProducerIds {
        #[serde(with = "text")]
        next: ProducerId,
    },
    /// The finalized level of a feature; 0 disables it.
    Feature {
        name: String,
        level: i16,
    },
    /// Creates an ACL.
    Acl(Acl),
    /// Deletes an ACL.
    AclRemoved(Acl),
    /// Sets or replaces a user's SCRAM credential for one mechanism.
    ScramCredential {
        user: String,
        mechanism: ScramHash,
        credential: ScramCredential,
    },
    /// Deletes a user's SCRAM credential for one mechanism.
    ScramCredentialRemoved {
        user: String,
        mechanism: ScramHash,
    },
    /// Sets a quota, or removes it if there is no value.
    ClientQuota {
        entity: QuotaEntity,
        key: String,
        value: Option<QuotaValue>,
    },
    /// Creates a delegation token or changes its expiry time.
    DelegationToken(DelegationToken),
    /// Deletes a delegation token.
    DelegationTokenRemoved {
        token_id: String,
    },
    /// A deleted topic's objects have to be deleted from tiered storage.
    #[serde(rename = "tier-left")]
    RemoteDeletionPending {
        #[serde(with = "text")]
        topic_id: Uuid,
        #[serde(with = "text::topic")]
        name: TopicName,
        partitions: i32,
    },
    /// A deleted topic's objects have been deleted from tiered storage.
    #[serde(rename = "tier-cleared")]
    RemoteDeletionCompleted {
        #[serde(with = "text")]
        topic_id: Uuid,
    },
    /// The partition was restored from a lost cluster: its log starts after the records in the object store.
    #[serde(rename = "partition-begins")]
    PartitionRestored {
        #[serde(with = "text")]
        topic_id: Uuid,
        #[serde(with = "text")]
        partition: PartitionId,
        at: RestorePoint,
    },
    /// A coordinator's keys stay on this many first partitions, however its topic grows.
    KeyPartitions {
        #[serde(with = "text")]
        topic_id: Uuid,
        count: u32,
    },
    /// An operator's reassignments have drained the broker, or that has ended.
    ManualDrain {
        #[serde(with = "text")]
        id: NodeId,
        drain: Option<ManualDrain>,
    },
    Mirror(MirrorRecord),
    Table(TableRecord),
    /// Sets the witness of a partition.
    Witness(WitnessRecord),
}

/// A delegation token (KIP-48), with the fields of Kafka's `DelegationTokenRecord`. Its HMAC is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DelegationToken {
    pub token_id: String,
    /// The principal of a client that authenticates with the token.
    #[serde(with = "text")]
    pub owner: Principal,
    /// The principal that requested the token.
    #[serde(with = "text")]
    pub requester: Principal,
    #[serde(with = "text")]
    pub renewers: Vec<Principal>,
    #[serde(with = "text")]
    pub issue_timestamp: Timestamp,
    /// No renewal extends the token beyond this time.
    #[serde(with = "text")]
    pub max_timestamp: Timestamp,
    /// The token expires at this time unless it is renewed.
    #[serde(with = "text")]
    pub expiration_timestamp: Timestamp,
}

/// The changes to one partition. Fields that are `None` are unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionChange {
    #[serde(with = "text")]
    pub topic_id: Uuid,
    #[serde(with = "text")]
    pub partition: PartitionId,
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<Vec<NodeId>>,
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub directories: Option<Vec<Uuid>>,
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub isr: Option<Vec<NodeId>>,
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub adding: Option<Vec<NodeId>>,
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub removing: Option<Vec<NodeId>>,
    /// A new leader, or the same one in a new epoch: the leader epoch grows whenever this is set.
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<NodeId>,
    /// The replicas' keys, in replica order. Nil means that the key is the directory id.
    #[serde(with = "text", default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<Uuid>>,
    /// Starts a new formation of the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub formation: Option<Formation>,
}

impl PartitionChange {
    /// An empty change.
    #[must_use]
    pub fn new(topic_id: Uuid, partition: PartitionId) -> Self {
        Self {
            topic_id,
            partition,
            replicas: None,
            directories: None,
            isr: None,
            adding: None,
            removing: None,
            leader: None,
            keys: None,
            formation: None,
        }
    }

    /// Whether applying this would change nothing but the epoch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::new(self.topic_id, self.partition)
    }
}

/// A restart of a Raft group from one replica, after its majority was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Formation {
    /// Counts the formations of the partition, from 1.
    pub number: u32,
    /// The node whose replica the group restarted from.
    #[serde(with = "text")]
    pub leader: NodeId,
    /// The latest leader epoch known before the restart. `NONE` if the group cannot have had a leader.
    #[serde(with = "text")]
    pub epoch: LeaderEpoch,
}

/// A broker's registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerRecord {
    #[serde(with = "text")]
    pub id: NodeId,
    /// Grows with every registration, so that commands from an older incarnation can be rejected.
    pub epoch: i64,
    /// A random id of this start of the process.
    #[serde(with = "text")]
    pub incarnation: Uuid,
    pub rack: Option<String>,
    pub endpoints: Vec<Endpoint>,
    /// The supported (minimum, maximum) level by feature.
    pub features: BTreeMap<String, (i16, i16)>,
    /// Ids of its log directories.
    #[serde(with = "text")]
    pub directories: Vec<Uuid>,
}

/// One advertised listener of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    pub listener: String,
    pub host: String,
    pub port: u16,
    /// As `listener.security.protocol.map` names it, such as `PLAINTEXT`.
    pub protocol: String,
}

/// The type of a config resource. The ids are those of the wire protocol (`ConfigResource.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceType {
    Topic,
    /// A broker by its id, or every broker where the name is empty.
    Broker,
    BrokerLogger,
    ClientMetrics,
    Group,
}

impl ResourceType {
    /// Every type, in the order of their numbers.
    pub const ALL: [Self; 5] =
        [Self::Topic, Self::Broker, Self::BrokerLogger, Self::ClientMetrics, Self::Group];

    #[must_use]
    pub const fn id(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }

    #[must_use]
    pub fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.id() == id)
    }
}

/// Why a metadata record cannot be decoded or encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error(
        "a metadata record of {bytes} bytes is longer than the {RECORD_BYTES_MAX} allowed: the log \
         is damaged, or was not written by this program"
    )]
    TooLong { bytes: usize },
    #[error(
        "a metadata record has version {found} and this program reads up to {RECORD_VERSION}: \
         start the version of ottla that wrote it, or a newer one"
    )]
    NewerVersion { found: u32 },
    #[error("a metadata record is not readable ({cause}): the log is damaged")]
    Malformed { cause: String },
}

#[derive(Serialize)]
struct VersionedRef<'a> {
    v: u32,
    #[serde(flatten)]
    record: &'a MetadataRecord,
}

#[derive(Deserialize)]
struct Version {
    v: u32,
}

impl MetadataRecord {
    /// The record of a newly created partition.
    #[must_use]
    pub fn new_partition(
        (topic_id, partition): (Uuid, PartitionId),
        replicas: Vec<NodeId>,
        directories: Vec<Uuid>,
        (isr, leader): (Vec<NodeId>, NodeId),
    ) -> Self {
        Self::Partition {
            topic_id,
            partition,
            replicas,
            directories,
            isr,
            leader,
            leader_epoch: LeaderEpoch::ZERO,
            partition_epoch: 0,
            adding: Vec::new(),
            removing: Vec::new(),
            keys: Vec::new(),
            formation: None,
            initial_replicas: Vec::new(),
            initial_directories: Vec::new(),
        }
    }

    /// The oldest version that supports this record type (see docs/formats.md).
    fn version(&self) -> u32 {
        match self {
            Self::Acl(_)
            | Self::AclRemoved(_)
            | Self::ScramCredential { .. }
            | Self::ScramCredentialRemoved { .. }
            | Self::ClientQuota { .. } => 2,
            Self::DelegationToken(_) | Self::DelegationTokenRemoved { .. } => 3,
            Self::RemoteDeletionPending { .. }
            | Self::RemoteDeletionCompleted { .. }
            | Self::PartitionRestored { .. } => 4,
            Self::Mirror(record) => record.release().record_version(),
            Self::KeyPartitions { .. } => StoredFormat::KeyPartitions.since().record_version(),
            Self::ManualDrain { .. } => StoredFormat::ManualDrains.since().record_version(),
            Self::LogDirs { .. } => StoredFormat::LogDirPaths.since().record_version(),
            Self::Witness(_) => StoredFormat::Witness.since().record_version(),
            Self::Table(_) => StoredFormat::TableRecords.since().record_version(),
            Self::Feature { name, level } if name == RELEASE_FEATURE => {
                Release::from_level(*level).record_version()
            }
            _ => 1,
        }
    }

    /// The record value.
    ///
    /// # Errors
    /// [`RecordError::TooLong`] for a value that could not be read back.
    pub fn encode(&self) -> Result<Bytes, RecordError> {
        let text = serde_json::to_vec(&VersionedRef { v: self.version(), record: self })
            .map_err(|e| RecordError::Malformed { cause: e.to_string() })?;
        if text.len() > RECORD_BYTES_MAX {
            return Err(RecordError::TooLong { bytes: text.len() });
        }
        Ok(text.into())
    }

    /// Decodes the output of [`encode`](Self::encode).
    ///
    /// # Errors
    /// Any other input. It never panics, and allocates no more than a small multiple of the input.
    pub fn decode(value: &[u8]) -> Result<Self, RecordError> {
        if value.len() > RECORD_BYTES_MAX {
            return Err(RecordError::TooLong { bytes: value.len() });
        }
        let malformed = |e: serde_json::Error| RecordError::Malformed { cause: e.to_string() };
        let Version { v } = serde_json::from_slice(value).map_err(malformed)?;
        if v > RECORD_VERSION {
            return Err(RecordError::NewerVersion { found: v });
        }
        let mut object: serde_json::Map<String, serde_json::Value> =
            serde_json::from_slice(value).map_err(malformed)?;
        object.remove("v");
        serde_json::from_value(serde_json::Value::Object(object)).map_err(malformed)
    }
}

#[cfg(test)]
mod tests;
