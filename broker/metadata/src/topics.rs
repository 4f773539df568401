//! The topics that this broker serves, as the request path needs them.
//!
//! Owns: the lookup by name and by id, and what is derived once per topic: its partitions, typed
//! settings, validation rules, metric handles. Never: decides that a topic exists (the metadata image
//! does), or touches a disk (the replicas do). Invariant: an entry is immutable; a change replaces it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ottla_config::TopicConfig;
use ottla_config::topic::CompressionType;
use ottla_platform::error::KafkaError;
use ottla_platform::metrics::TopicMetrics;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{TopicName, Uuid};
use ottla_protocol::records::validate::{AppendOrigin, KeyRule, TopicCompression};
use ottla_protocol::records::{Codec, Compression, TimestampType, ValidationRules};
use ottla_replication::partition::Partition;
use parking_lot::RwLock;
use tokio::sync::Notify;

/// From this Produce version on zstd may be used (KIP-110).
const ZSTD_FROM: i16 = 7;

/// One topic, as of one moment.
#[derive(Debug)]
pub struct TopicEntry {
    pub name: TopicName,
    pub id: Uuid,
    pub config: TopicConfig,
    pub metrics: TopicMetrics,
    partitions: Vec<Slot>,
    rules: ValidationRules,
    /// The rules for versions that may not use zstd.
    rules_before_zstd: ValidationRules,
}

impl TopicEntry {
    /// Partitions by index.
    #[must_use]
    pub fn new(
        name: TopicName,
        id: Uuid,
        config: TopicConfig,
        partitions: Vec<Slot>,
        metrics: TopicMetrics,
    ) -> Self {
        let rules = rules(&config, ZSTD_FROM);
        let rules_before_zstd = self::rules(&config, ZSTD_FROM - 1);
        Self { name, id, config, metrics, partitions, rules, rules_before_zstd }
    }

    /// A partition by its index.
    pub fn partition(&self, index: i32) -> Result<Arc<Partition>, NoPartition> {
        let slot = usize::try_from(index).ok().and_then(|index| self.partitions.get(index));
        match slot {
            Some(Slot::Here(partition)) => Ok(Arc::clone(partition)),
            Some(Slot::Offline | Slot::Waiting) => Err(NoPartition::Offline),
            Some(Slot::Elsewhere) => Err(NoPartition::Elsewhere),
            None => Err(NoPartition::Unknown),
        }
    }

    /// A partition that takes requests: its disk does not hang.
    pub fn serving(&self, index: i32) -> Result<Arc<Partition>, NoPartition> {
        match self.partition(index)? {
            partition if !partition.is_suspended() => Ok(partition),
            partition if partition.is_leader() => Err(NoPartition::Offline),
            _ => Err(NoPartition::Elsewhere),
        }
    }

    /// A partition that this broker leads, by its index.
    pub fn led(&self, index: i32) -> Result<Arc<Partition>, NoPartition> {
        self.serving(index).and_then(|partition| {
            if partition.is_leader() { Ok(partition) } else { Err(NoPartition::Elsewhere) }
        })
    }

    /// Whether the log of a partition is yet to be opened.
    #[must_use]
    pub fn waits(&self, index: i32) -> bool {
        let slot = usize::try_from(index).ok().and_then(|index| self.partitions.get(index));
        matches!(slot, Some(Slot::Waiting))
    }

    /// Whether there is a partition of this index, served or not.
    #[must_use]
    pub fn has(&self, index: i32) -> bool {
        usize::try_from(index).is_ok_and(|index| index < self.partitions.len())
    }

    /// Every partition that is served, with its index.
    pub fn partitions(&self) -> impl Iterator<Item = (i32, &Arc<Partition>)> {
        (0..).zip(&self.partitions).filter_map(|(index, slot)| match slot {
            Slot::Here(partition) => Some((index, partition)),
            Slot::Offline | Slot::Waiting | Slot::Elsewhere => None,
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

    /// What Produce of this version is checked against.
    #[must_use]
    pub fn rules_for(&self, version: i16) -> &ValidationRules {
        if version >= ZSTD_FROM { &self.rules } else { &self.rules_before_zstd }
    }
}

/// A partition's place in its topic.
#[derive(Clone, Debug)]
pub enum Slot {
    /// It has a replica here.
    Here(Arc<Partition>),
    /// Its replica here cannot be served.
    Offline,
    /// Nor can this one, until there is room on its disk.
    Waiting,
    /// Other brokers hold it.
    Elsewhere,
}

/// Why a topic has no partition to give.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoPartition {
    /// It does not exist.
    Unknown,
    /// It exists, in a log directory that is out of use.
    Offline,
    /// Another broker leads it.
    Elsewhere,
}

impl KafkaError for NoPartition {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Unknown => ErrorCode::UnknownTopicOrPartition,
            Self::Offline => ErrorCode::KafkaStorageError,
            Self::Elsewhere => ErrorCode::NotLeaderOrFollower,
        }
    }
}

/// All topics of this broker.
#[derive(Debug, Default)]
pub struct Topics {
    state: RwLock<State>,
    tiers_changed: Notify,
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
    /// Those with logs that are yet to be opened.
    waiting: BTreeSet<Uuid>,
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

    /// Returns once the settings of a second tier have changed since it returned last. One task waits.
    pub async fn tiers_changed(&self) {
        self.tiers_changed.notified().await;
    }

    /// Adds a topic or puts a changed one in its place.
    pub fn put(&self, entry: TopicEntry) {
        let entry = Arc::new(entry);
        let mut state = self.state.write();
        if let Some(old) = state.by_name.insert(Arc::clone(&entry.name), Arc::clone(&entry)) {
            if old.id != entry.id {
                state.by_id.remove(&old.id);
                state.waiting.remove(&old.id);
            }
            if old.config.tier != entry.config.tier {
                self.tiers_changed.notify_one();
            }
        } else if entry.config.tier.is_some() {
            // Its upload bound may be shorter than the time until the next look.
            self.tiers_changed.notify_one();
        }
        if entry.partitions.iter().any(|slot| matches!(slot, Slot::Waiting)) {
            state.waiting.insert(entry.id);
        } else {
            state.waiting.remove(&entry.id);
        }
        state.by_id.insert(entry.id, entry);
    }

    /// Takes a topic out; its partitions are the caller's to stop.
    pub fn remove(&self, id: Uuid) -> Option<Arc<TopicEntry>> {
        let mut state = self.state.write();
        state.waiting.remove(&id);
        let entry = state.by_id.remove(&id)?;
        if state.by_name.get(&entry.name).is_some_and(|named| named.id == id) {
            state.by_name.remove(&entry.name);
        }
        Some(entry)
    }
}
