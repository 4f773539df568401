//! The request path's lookup table of the topics that this broker serves, by name and by id.
//!
//! An entry caches a topic's partitions, typed config, validation rules and metric handles. The metadata
//! image decides which topics exist, and the replicas do the disk I/O.
//! Invariant: an entry is immutable; a change replaces it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ottla_config::TopicConfig;
use ottla_config::topic::CompressionType;
use ottla_coordinator::metadata::MirrorTopic;
use ottla_platform::metrics::TopicMetrics;
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{LeaderEpoch, PartitionId, TopicName, Uuid};
use ottla_protocol::records::validate::{AppendOrigin, KeyRule, TopicCompression};
use ottla_protocol::records::{Codec, Compression, TimestampType, ValidationRules};
use ottla_replication::partition::Partition;
use parking_lot::RwLock;
use tokio::sync::Notify;

/// From this Produce version on zstd may be used (KIP-110).
const ZSTD_MIN_VERSION: i16 = 7;

/// An immutable snapshot of one topic.
#[derive(Debug)]
pub struct TopicEntry {
    pub name: TopicName,
    pub id: Uuid,
    pub config: TopicConfig,
    pub metrics: TopicMetrics,
    /// Set if the topic is or was mirrored.
    pub mirror: Option<Arc<MirrorTopic>>,
    /// Of an internal topic that has grown, how many first partitions have its coordinator's keys.
    pub key_partitions: Option<u32>,
    partitions: Vec<PartitionSlot>,
    rules: ValidationRules,
    /// The rules for versions that may not use zstd.
    rules_before_zstd: ValidationRules,
}

impl TopicEntry {
    /// `partitions` is ordered by partition index.
    #[must_use]
    pub fn new(
        name: TopicName,
        id: Uuid,
        config: TopicConfig,
        partitions: Vec<PartitionSlot>,
        metrics: TopicMetrics,
    ) -> Self {
        let rules = rules(&config, ZSTD_MIN_VERSION);
        let rules_before_zstd = self::rules(&config, ZSTD_MIN_VERSION - 1);
        Self {
            name,
            id,
            config,
            metrics,
            mirror: None,
            key_partitions: None,
            partitions,
            rules,
            rules_before_zstd,
        }
    }

    /// A partition by its index.
    pub fn partition(&self, index: i32) -> Result<Arc<Partition>, PartitionUnavailable> {
        let slot = usize::try_from(index).ok().and_then(|index| self.partitions.get(index));
        match slot {
            Some(PartitionSlot::Local(partition)) => Ok(Arc::clone(partition)),
            Some(PartitionSlot::Offline | PartitionSlot::Waiting) => {
                Err(PartitionUnavailable::Offline)
            }
            Some(PartitionSlot::Elsewhere) => Err(PartitionUnavailable::NotLeader),
            None => Err(PartitionUnavailable::Unknown),
        }
    }

    /// A partition that accepts requests because its disk is not stalled.
    pub fn serving(&self, index: i32) -> Result<Arc<Partition>, PartitionUnavailable> {
        match self.partition(index)? {
            partition if !partition.is_suspended() => Ok(partition),
            partition if partition.is_leader() => Err(PartitionUnavailable::Offline),
            _ => Err(PartitionUnavailable::NotLeader),
        }
    }

    /// A partition that this broker leads, by its index.
    pub fn leader_partition(&self, index: i32) -> Result<Arc<Partition>, PartitionUnavailable> {
        self.serving(index).and_then(|partition| {
            if partition.is_leader() { Ok(partition) } else { Err(PartitionUnavailable::NotLeader) }
        })
    }

    /// Like [`Self::leader_partition`], for a client that names the leader's epoch. As in Kafka, a follower
    /// reports a wrong epoch before it reports that it is not the leader.
    pub fn leader_partition_at(
        &self,
        index: i32,
        epoch: LeaderEpoch,
    ) -> Result<Arc<Partition>, ErrorCode> {
        let partition = self.serving(index).map_err(|error| error.code())?;
        partition.check_epoch(epoch).map_err(|error| error.code())?;
        if partition.is_leader() { Ok(partition) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Whether only a mirror writes to the partition.
    #[must_use]
    pub fn is_read_only(&self, index: i32) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.is_read_only(PartitionId(index)))
    }

    /// Whether the log of a partition is yet to be opened.
    #[must_use]
    pub fn is_waiting(&self, index: i32) -> bool {
        let slot = usize::try_from(index).ok().and_then(|index| self.partitions.get(index));
        matches!(slot, Some(PartitionSlot::Waiting))
    }

    /// Whether there is a partition of this index, served or not.
    #[must_use]
    pub fn has_partition(&self, index: i32) -> bool {
        usize::try_from(index).is_ok_and(|index| index < self.partitions.len())
    }

    /// Every partition that is served, with its index.
    pub fn partitions(&self) -> impl Iterator<Item = (i32, &Arc<Partition>)> {
        (0..).zip(&self.partitions).filter_map(|(index, slot)| match slot {
            PartitionSlot::Local(partition) => Some((index, partition)),
            PartitionSlot::Offline | PartitionSlot::Waiting | PartitionSlot::Elsewhere => None,
        })
    }

    /// How many partitions there are, served or not.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    #[must_use]
    pub fn is_internal(&self) -> bool {
        ottla_coordinator::metadata::topic_name::is_internal(&self.name)
    }

    /// The validation rules for this Produce version.
    #[must_use]
    pub fn rules_for(&self, version: i16) -> &ValidationRules {
        if version >= ZSTD_MIN_VERSION { &self.rules } else { &self.rules_before_zstd }
    }
}

/// The state of a partition on this broker.
#[derive(Clone, Debug)]
pub enum PartitionSlot {
    /// The partition has a local replica.
    Local(Arc<Partition>),
    /// The local replica cannot be served.
    Offline,
    /// The local replica cannot be served until its disk has space, or its records are restored.
    Waiting,
    /// Only other brokers have replicas.
    Elsewhere,
}

/// Why a partition lookup failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionUnavailable {
    /// The partition does not exist.
    Unknown,
    /// The partition's log directory is offline.
    Offline,
    /// Another broker leads the partition.
    NotLeader,
}

impl KafkaError for PartitionUnavailable {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Unknown => ErrorCode::UnknownTopicOrPartition,
            Self::Offline => ErrorCode::KafkaStorageError,
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
        }
    }
}

/// All topics of this broker.
#[derive(Debug, Default)]
pub struct Topics {
    state: RwLock<State>,
    tiering_changed: Notify,
}

/// A topic's settings as the rules of record validation.
fn rules(config: &TopicConfig, produce_version: i16) -> ValidationRules {
    let millis = |span: Option<std::time::Duration>| {
        span.map_or(i64::MAX, |span| i64::try_from(span.as_millis()).unwrap_or(i64::MAX))
    };
    ValidationRules {
        origin: AppendOrigin::Client { produce_version },
        compression: compression(config.compression),
        timestamp_type: match config.message_timestamp_type {
            ottla_config::topic::TimestampType::CreateTime => TimestampType::CreateTime,
            ottla_config::topic::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
        },
        timestamp_before_max_ms: millis(config.message_timestamp_before_max),
        timestamp_after_max_ms: millis(config.message_timestamp_after_max),
        batch_bytes_max: config.max_message_bytes.to_usize(),
        record_bytes_max: config.max_decompressed_message_bytes.to_usize(),
        keys: if config.cleanup_policy.compact { KeyRule::Required } else { KeyRule::Optional },
        ..ValidationRules::default()
    }
}

fn compression(config: CompressionType) -> TopicCompression {
    TopicCompression::Fixed(match config {
        CompressionType::Producer => return TopicCompression::Producer,
        CompressionType::Uncompressed => Compression::NONE,
        CompressionType::Gzip { level } => Compression::new(Codec::Gzip, Some(level)),
        CompressionType::Snappy => Compression::new(Codec::Snappy, None),
        CompressionType::Lz4 { level } => Compression::new(Codec::Lz4, Some(level)),
        CompressionType::Zstd { level } => Compression::new(Codec::Zstd, Some(level)),
    })
}

#[derive(Debug, Default)]
struct State {
    by_name: HashMap<TopicName, Arc<TopicEntry>>,
    by_id: HashMap<Uuid, Arc<TopicEntry>>,
    /// Topics with logs that are yet to be opened.
    waiting: BTreeSet<Uuid>,
    changes: u64,
}

impl Topics {
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<Arc<TopicEntry>> {
        self.state.read().by_name.get(name).cloned()
    }

    #[must_use]
    pub fn by_id(&self, id: Uuid) -> Option<Arc<TopicEntry>> {
        self.state.read().by_id.get(&id).cloned()
    }

    /// How often a topic was added, replaced or removed.
    #[must_use]
    pub fn change_count(&self) -> u64 {
        self.state.read().changes
    }

    /// Every topic, in the order of names.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<TopicEntry>> {
        let mut all: Vec<_> = self.state.read().by_name.values().cloned().collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Topics with logs that are yet to be opened.
    #[must_use]
    pub fn waiting(&self) -> BTreeSet<Uuid> {
        self.state.read().waiting.clone()
    }

    /// Returns once a topic's tiered storage config has changed since the last return. Supports one waiting
    /// task.
    pub async fn tiering_changed(&self) {
        self.tiering_changed.notified().await;
    }

    /// Adds or replaces a topic.
    pub fn put(&self, entry: TopicEntry) {
        let entry = Arc::new(entry);
        let mut state = self.state.write();
        state.changes += 1;
        if let Some(old) = state.by_name.insert(Arc::clone(&entry.name), Arc::clone(&entry)) {
            if old.id != entry.id {
                state.by_id.remove(&old.id);
                state.waiting.remove(&old.id);
            }
            if old.config.tier != entry.config.tier {
                self.tiering_changed.notify_one();
            }
        } else if entry.config.tier.is_some() {
            // The topic's upload time limit may be shorter than the time until the next scan.
            self.tiering_changed.notify_one();
        }
        if entry.partitions.iter().any(|slot| matches!(slot, PartitionSlot::Waiting)) {
            state.waiting.insert(entry.id);
        } else {
            state.waiting.remove(&entry.id);
        }
        state.by_id.insert(entry.id, entry);
    }

    /// Removes a topic. The caller has to stop its partitions.
    pub fn remove(&self, id: Uuid) -> Option<Arc<TopicEntry>> {
        let mut state = self.state.write();
        state.changes += 1;
        state.waiting.remove(&id);
        let entry = state.by_id.remove(&id)?;
        if state.by_name.get(&entry.name).is_some_and(|named| named.id == id) {
            state.by_name.remove(&entry.name);
        }
        Some(entry)
    }
}
