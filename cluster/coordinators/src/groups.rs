//! This broker's group coordinator: one shard per partition of `__consumer_offsets`.
//!
//! Builds the shards' settings and passes the broker's requests and events to them. The group logic is in
//! `coordinator::group`.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;

use ottla_broker_cluster::coordinators::Coordinator;
use ottla_broker_metadata::topics::Topics;
use ottla_config::BrokerConfig;
use ottla_coordinator::group::{
    Assignor, ConsumerSettings, DeletedTopic, DynamicSettings, Event, GroupError, GroupSettings,
    GroupShard, GroupTimings, Input, MigrationPolicy, OffsetValue, RebalanceCounters, Reply,
    ShareSettings, StreamsGroupSettings, StreamsSettings, TaskAssignor,
};
use ottla_coordinator::metadata::MetadataImage;
use ottla_coordinator::shard::{Producer, ReplyToken};
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::memory::Pool;
use ottla_protocol::model::{LeaderEpoch, Now, PartitionId, ProducerId, TopicName};
use parking_lot::RwLock;

use super::runtime::{self, CommitTimeout, Runtime, RuntimeParts, VerificationTicket};

/// The internal topic that stores groups and their offsets.
pub use ottla_coordinator::metadata::topic_name::CONSUMER_OFFSETS as OFFSETS_TOPIC;

/// The reply handle that [`GroupService::submit`] returns.
pub type GroupReplyHandle = runtime::ReplyHandle<Reply>;

/// A committed offset with its full stored value, for backups.
#[derive(Clone, Debug)]
pub struct StoredGroupOffset {
    pub group: Arc<str>,
    pub topic: TopicName,
    pub partition: PartitionId,
    pub value: OffsetValue,
}

/// Serves all groups that this broker coordinates.
#[derive(Debug)]
pub struct GroupService {
    settings: GroupSettings,
    config: Arc<LiveConfig>,
    topics: Arc<Topics>,
    runtime: Arc<Runtime<GroupShard>>,
    rebalances: Arc<RebalanceCounters>,
    /// The current metadata image, attached to every group event.
    image: Arc<RwLock<Arc<MetadataImage>>>,
}

impl GroupService {
    #[must_use]
    pub fn new(
        live: &Arc<LiveConfig>,
        clock: &Clock,
        host: &Host,
        topics: &Arc<Topics>,
        memory: &Pool,
    ) -> Self {
        let config = &live.get().broker;
        let (shard_config, shard_topics) = (Arc::clone(live), Arc::clone(topics));
        let partitions = u32::try_from(config.offsets.topic_partitions).ok();
        let settings = settings(config);
        let shard_settings = settings.clone();
        let image = Arc::new(RwLock::<Arc<MetadataImage>>::default());
        let shared_image = Arc::clone(&image);
        let rebalances = Arc::<RebalanceCounters>::default();
        let counts = Arc::clone(&rebalances);
        let runtime = Runtime::new(RuntimeParts {
            topic: OFFSETS_TOPIC,
            partitions_default: partitions.and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN),
            new_shard: Box::new(move || {
                let mut settings = shard_settings.clone();
                settings.update(dynamic_settings(&shard_config, &shard_topics));
                let shard = GroupShard::new(settings).with_counters(Arc::clone(&counts));
                shard.with_image(Arc::clone(&shared_image.read()))
            }),
            action_sink: Arc::new(|issued| match issued.action {}),
            commit_timeout: CommitTimeout::new(Arc::clone(clock), config.offsets.commit_timeout),
            host: host.clone(),
            memory: memory.clone(),
            topics: Arc::clone(topics),
        });
        Self {
            settings,
            config: Arc::clone(live),
            topics: Arc::clone(topics),
            runtime,
            rebalances,
            image,
        }
    }

    fn event(&self, input: Input) -> Event {
        let settings = Some(dynamic_settings(&self.config, &self.topics));
        Event { image: Arc::clone(&self.image.read()), settings, input }
    }

    /// The runtime that drives the shards.
    pub fn runtime(&self) -> &Arc<Runtime<GroupShard>> {
        &self.runtime
    }

    /// The rebalance counters of this broker's groups.
    pub fn rebalances(&self) -> &RebalanceCounters {
        &self.rebalances
    }

    /// The settings at startup.
    pub fn settings(&self) -> &GroupSettings {
        &self.settings
    }

    /// Submits a request to the shard that owns `group_id`; see [`Runtime::submit`].
    ///
    /// # Errors
    /// The shard is not on this broker, or is still loading.
    pub fn submit(
        &self,
        group_id: &str,
        now: Now,
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<GroupReplyHandle, GroupError> {
        Ok(self.runtime.submit(group_id, now, |token| self.event(input(token)))?)
    }

    /// Like [`Self::submit`], for a request that is part of a producer's transaction.
    ///
    /// # Errors
    /// As [`Self::submit`], or the producer is fenced, or its transaction has ended.
    pub fn submit_in_transaction(
        &self,
        group_id: &str,
        now: Now,
        producer: (Producer, Option<&VerificationTicket>),
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<GroupReplyHandle, GroupError> {
        let event = |token| self.event(input(token));
        Ok(self.runtime.submit_in_transaction(group_id, now, producer, event)?)
    }

    /// See [`Runtime::begin_verification`].
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub fn begin_verification(
        &self,
        group_id: &str,
        producer: ProducerId,
    ) -> Result<VerificationTicket, GroupError> {
        Ok(self.runtime.begin_verification(group_id, producer)?)
    }

    /// Submits a request to every shard on this broker, in partition order.
    ///
    /// # Errors
    /// A shard is still loading, so the result would be incomplete.
    pub fn submit_to_all(
        &self,
        now: Now,
        mut input: impl FnMut(ReplyToken) -> Input,
    ) -> Result<Vec<(i32, GroupReplyHandle)>, GroupError> {
        Ok(self.runtime.submit_to_all(now, |token| self.event(input(token)))?)
    }

    /// The groups with offsets in a partition that is not theirs, which no request reaches.
    #[must_use]
    pub fn groups_of_other_partitions(&self) -> BTreeSet<String> {
        let by_partition = self.runtime.inspect_all(|shard| {
            let mut groups = Vec::from_iter(shard.committed().map(|(group, ..)| group));
            groups.dedup();
            Vec::from_iter(groups.into_iter().map(ToString::to_string))
        });
        let misplaced = by_partition.into_iter().flat_map(|(index, _, groups)| {
            groups.into_iter().filter(move |group| self.runtime.partition_of(group) != index)
        });
        misplaced.collect()
    }

    /// Every committed offset with its full stored value, by shard and leader epoch.
    #[must_use]
    pub fn stored_offsets(&self) -> Vec<(i32, LeaderEpoch, Vec<StoredGroupOffset>)> {
        self.runtime.inspect_all(|shard| {
            let stored =
                shard.committed().map(|(group, topic, partition, committed)| StoredGroupOffset {
                    group: group.into(),
                    topic: topic.into(),
                    partition: PartitionId(partition),
                    value: committed.value.clone(),
                });
            stored.collect::<Vec<_>>()
        })
    }
}

impl Coordinator for GroupService {
    fn image_changed(&self, image: &MetadataImage, _now: Now) {
        *self.image.write() = Arc::new(image.clone());
    }

    fn topic_changed(&self, topic: &str) {
        if topic == OFFSETS_TOPIC {
            self.runtime.sync_with_leadership();
        }
    }

    /// Deletes the committed offsets of a deleted topic.
    fn topic_deleted(&self, topic: &DeletedTopic, now: Now) {
        if *topic.name == *OFFSETS_TOPIC {
            self.runtime.unload_all();
        } else {
            let deleted = || self.event(Input::TopicsDeleted(vec![topic.clone()]));
            self.runtime.notify_all(now, deleted);
        }
    }

    fn directories_failed(&self) {
        self.runtime.close_offline();
    }
}

fn dynamic_settings(config: &LiveConfig, topics: &Topics) -> DynamicSettings {
    let (config, topic) = (config.get(), topics.by_name(OFFSETS_TOPIC));
    DynamicSettings {
        batch_bytes_max: topic.map(|topic| topic.config.max_message_bytes.to_usize()),
        consumer_assignment_interval: config.broker.groups.consumers.assignment_interval,
        share_assignment_interval: config.broker.shares.assignment_interval,
        streams_assignment_interval: config.broker.groups.streams.assignment_interval,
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
    let section = &config.shares;
    ShareSettings {
        max_size: section.size_max as usize,
        timings: GroupTimings {
            session_timeout: section.session_timeout,
            heartbeat_interval: section.heartbeat_interval,
            assignment_interval: section.assignment_interval,
        },
        initialize_retry: section.initialize_retry,
    }
}

fn consumer_settings(config: &BrokerConfig) -> ConsumerSettings {
    let section = &config.groups.consumers;
    let mut assignors = Vec::new();
    for name in &section.assignors {
        match Assignor::from_name(name) {
            Some(assignor) => assignors.push(assignor),
            None => {
                tracing::warn!(%name, "ignoring an unknown assignor in group.consumer.assignors")
            }
        }
    }
    if assignors.is_empty() {
        assignors.push(Assignor::Uniform);
    }
    ConsumerSettings {
        max_size: section.size_max as usize,
        assignors,
        migration: MigrationPolicy::from_name(&section.migration_policy).unwrap_or_default(),
        regex_refresh_interval: section.regex_refresh_interval,
        timings: GroupTimings {
            session_timeout: section.session_timeout,
            heartbeat_interval: section.heartbeat_interval,
            assignment_interval: section.assignment_interval,
        },
    }
}

fn streams_settings(config: &BrokerConfig) -> StreamsSettings {
    let section = &config.groups.streams;
    let mut assignors = Vec::new();
    for name in &section.assignors {
        match TaskAssignor::from_name(name) {
            Some(assignor) => assignors.push(assignor),
            None => {
                tracing::warn!(%name, "ignoring an unknown assignor in group.streams.assignors")
            }
        }
    }
    StreamsSettings {
        max_size: section.size_max as usize,
        defaults: StreamsGroupSettings {
            session_timeout: section.session_timeout,
            heartbeat_interval: section.heartbeat_interval,
            assignment_interval: section.assignment_interval,
            initial_delay: section.initial_delay,
            standby_replicas: section.standby_replicas,
            rack_aware_tags: section.rack_aware_tags.join(",").into(),
            assignor: assignors.first().copied().unwrap_or_default(),
            task_offset_interval: section.task_offset_interval,
            acceptable_recovery_lag: section.acceptable_recovery_lag,
        },
        assignors,
    }
}
