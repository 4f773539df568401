//! The group coordinator of this broker: shards of groups over the partitions of `__consumer_offsets`.
//!
//! Owns: the settings of the shards, and what the rest of the broker tells and asks of groups. Never:
//! decides anything about a group (that is `coordinator::group`).

use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_broker_cluster::coordinators::Coordinator;
use ottla_broker_metadata::topics::Topics;
use ottla_config::BrokerConfig;
use ottla_coordinator::group::{
    Assignor, BATCH_OVERHEAD, ConsumerSettings, ConsumerTimes, DeletedTopic, Event, GroupError,
    GroupSettings, GroupShard, Input, MigrationPolicy, OffsetValue, Rebalances, Reply,
    ShareSettings, StreamsGroupSettings, StreamsSettings, TaskAssignor,
};
use ottla_coordinator::metadata::MetadataImage;
use ottla_coordinator::shard::{Producer, ReplyToken};
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_protocol::model::{Now, Offset, PartitionId, ProducerId, TopicName, TopicPartition};
use parking_lot::RwLock;

use super::runtime::{self, Enquiry, Patience, Runtime, RuntimeParts};

/// Where groups and their offsets are kept.
pub use ottla_coordinator::metadata::topic_name::CONSUMER_OFFSETS as OFFSETS_TOPIC;

/// What [`GroupService::submit`] gives.
pub type Answer = runtime::Answer<Reply>;

/// A group's committed offset, for metrics.
#[derive(Clone, Debug)]
pub struct GroupOffset {
    pub group: TopicName,
    pub partition: TopicPartition,
    pub offset: Offset,
}

/// The same with all that is kept of it, for a backup.
#[derive(Clone, Debug)]
pub struct KeptOffset {
    pub group: Arc<str>,
    pub topic: TopicName,
    pub partition: PartitionId,
    pub value: OffsetValue,
}

/// All groups of this broker.
#[derive(Debug)]
pub struct GroupService {
    settings: GroupSettings,
    runtime: Arc<Runtime<GroupShard>>,
    rebalances: Arc<Rebalances>,
    /// The cluster as this broker knows it, for what happens to groups.
    image: Arc<RwLock<Arc<MetadataImage>>>,
}

impl GroupService {
    #[must_use]
    pub fn new(config: &BrokerConfig, clock: &Clock, host: &Host, topics: &Arc<Topics>) -> Self {
        let partitions = u32::try_from(config.offsets.topic_partitions).ok();
        let settings = settings(config);
        let of_shards = settings.clone();
        let image = Arc::new(RwLock::<Arc<MetadataImage>>::default());
        let known = Arc::clone(&image);
        let rebalances = Arc::<Rebalances>::default();
        let counts = Arc::clone(&rebalances);
        let runtime = Runtime::new(RuntimeParts {
            topic: OFFSETS_TOPIC,
            partitions_default: partitions.and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN),
            new_shard: Box::new(move |batch_bytes_max| {
                let mut settings = of_shards.clone();
                if let Some(bytes) = batch_bytes_max {
                    settings.record_bytes_max = bytes.saturating_sub(BATCH_OVERHEAD);
                }
                let shard = GroupShard::new(settings).counting(Arc::clone(&counts));
                shard.in_cluster(Arc::clone(&known.read()))
            }),
            outlet: Arc::new(|ordered| match ordered.order {}),
            patience: Patience { clock: Arc::clone(clock), timeout: config.offsets.commit_timeout },
            host: host.clone(),
            topics: Arc::clone(topics),
        });
        Self { settings, runtime, rebalances, image }
    }

    fn event(&self, input: Input) -> Event {
        Event { image: Arc::clone(&self.image.read()), input }
    }

    /// What drives the groups.
    pub fn runtime(&self) -> &Arc<Runtime<GroupShard>> {
        &self.runtime
    }

    /// How often groups here shared their work anew.
    pub fn rebalances(&self) -> &Rebalances {
        &self.rebalances
    }

    pub fn settings(&self) -> &GroupSettings {
        &self.settings
    }

    /// Gives a request to the shard that owns `group_id`; see [`Runtime::submit`].
    ///
    /// # Errors
    /// When the shard is not here, or still loads.
    pub fn submit(
        &self,
        group_id: &str,
        now: Now,
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<Answer, GroupError> {
        Ok(self.runtime.submit(group_id, now, |token| self.event(input(token)))?)
    }

    /// As [`Self::submit`], for what belongs to a transaction of a producer.
    ///
    /// # Errors
    /// As [`Self::submit`], or the producer is fenced, or its transaction has ended.
    pub fn submit_in_transaction(
        &self,
        group_id: &str,
        now: Now,
        producer: (Producer, Option<&Enquiry>),
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<Answer, GroupError> {
        let event = |token| self.event(input(token));
        Ok(self.runtime.submit_in_transaction(group_id, now, producer, event)?)
    }

    /// See [`Runtime::enquire`].
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub fn enquire(&self, group_id: &str, producer: ProducerId) -> Result<Enquiry, GroupError> {
        Ok(self.runtime.enquire(group_id, producer)?)
    }

    /// Gives a request to every shard of this broker, in the order of partitions.
    ///
    /// # Errors
    /// When a shard still loads: what it has would be missing.
    pub fn submit_to_all(
        &self,
        now: Now,
        mut input: impl FnMut(ReplyToken) -> Input,
    ) -> Result<Vec<Answer>, GroupError> {
        Ok(self.runtime.submit_to_all(now, |token| self.event(input(token)))?)
    }

    /// Every committed offset of the groups that this broker coordinates.
    #[must_use]
    pub fn committed_offsets(&self) -> Vec<GroupOffset> {
        let offsets = self.runtime.inspect(|shard| {
            let committed = shard.committed();
            let offset = committed.map(|(group, topic, partition, committed)| GroupOffset {
                group: group.into(),
                partition: TopicPartition::new(topic, partition),
                offset: Offset(committed.value.offset),
            });
            offset.collect::<Vec<_>>()
        });
        offsets.into_iter().flatten().collect()
    }
}

impl GroupService {
    /// What [`Self::committed_offsets`] gives, with all that is kept of each.
    #[must_use]
    pub fn kept_offsets(&self) -> Vec<KeptOffset> {
        let offsets = self.runtime.inspect_all(|shard| {
            let kept = shard.committed().map(|(group, topic, partition, committed)| KeptOffset {
                group: group.into(),
                topic: topic.into(),
                partition: PartitionId(partition),
                value: committed.value.clone(),
            });
            kept.collect::<Vec<_>>()
        });
        offsets.into_iter().flatten().collect()
    }
}

impl Coordinator for GroupService {
    fn image_changed(&self, image: &MetadataImage, _now: Now) {
        *self.image.write() = Arc::new(image.clone());
    }

    fn topic_changed(&self, topic: &str) {
        if topic == OFFSETS_TOPIC {
            self.runtime.settle();
        }
    }

    /// Offsets of a topic that is gone are forgotten.
    fn topic_deleted(&self, topic: &DeletedTopic, now: Now) {
        if *topic.name == *OFFSETS_TOPIC {
            self.runtime.forget_all();
        } else {
            let deleted = || self.event(Input::TopicsDeleted(vec![topic.clone()]));
            self.runtime.tell_all(now, deleted);
        }
    }

    fn directories_failed(&self) {
        self.runtime.close_offline();
    }
}

fn settings(config: &BrokerConfig) -> GroupSettings {
    GroupSettings {
        max_size: config.groups.size_max as usize,
        initial_rebalance_delay: config.groups.initial_rebalance_delay,
        min_session_timeout: config.groups.session_timeout_min,
        max_session_timeout: config.groups.session_timeout_max,
        offset_metadata_max: config.offsets.metadata_bytes_max.to_usize(),
        offsets_retention: config.offsets.retention,
        retention_check_interval: config.offsets.retention_check_interval,
        consumer: consumer_settings(config),
        share: share_settings(config),
        streams: streams_settings(config),
        ..GroupSettings::default()
    }
}

fn share_settings(config: &BrokerConfig) -> ShareSettings {
    let own = &config.shares;
    ShareSettings {
        max_size: own.size_max as usize,
        times: ConsumerTimes {
            session_timeout: own.session_timeout,
            heartbeat_interval: own.heartbeat_interval,
            assignment_interval: own.assignment_interval,
        },
        initialize_retry: own.initialize_retry,
    }
}

fn consumer_settings(config: &BrokerConfig) -> ConsumerSettings {
    let own = &config.groups.consumers;
    let mut assignors = Vec::new();
    for name in &own.assignors {
        match Assignor::from_name(name) {
            Some(assignor) => assignors.push(assignor),
            None => {
                tracing::warn!(%name, "group.consumer.assignors: there is no such assignor here")
            }
        }
    }
    if assignors.is_empty() {
        assignors.push(Assignor::Uniform);
    }
    ConsumerSettings {
        max_size: own.size_max as usize,
        assignors,
        migration: MigrationPolicy::from_name(&own.migration_policy).unwrap_or_default(),
        times: ConsumerTimes {
            session_timeout: own.session_timeout,
            heartbeat_interval: own.heartbeat_interval,
            assignment_interval: own.assignment_interval,
        },
    }
}

fn streams_settings(config: &BrokerConfig) -> StreamsSettings {
    let own = &config.groups.streams;
    let mut assignors = Vec::new();
    for name in &own.assignors {
        match TaskAssignor::from_name(name) {
            Some(assignor) => assignors.push(assignor),
            None => {
                tracing::warn!(%name, "group.streams.assignors: there is no such assignor here")
            }
        }
    }
    StreamsSettings {
        max_size: own.size_max as usize,
        of_groups: StreamsGroupSettings {
            session_timeout: own.session_timeout,
            heartbeat_interval: own.heartbeat_interval,
            assignment_interval: own.assignment_interval,
            initial_delay: own.initial_delay,
            standby_replicas: own.standby_replicas,
            rack_aware_tags: own.rack_aware_tags.join(",").into(),
            assignor: assignors.first().copied().unwrap_or_default(),
            task_offset_interval: own.task_offset_interval,
            acceptable_recovery_lag: own.acceptable_recovery_lag,
        },
        assignors,
    }
}
