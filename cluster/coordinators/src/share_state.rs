//! This broker's share coordinator: one shard per partition of `__share_group_state`.
//!
//! Builds the shards' settings and prunes old records. The share partition logic is in `ottla_share`, and
//! `share_partitions.rs` delivers records to members.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_cluster::coordinators::Coordinator;
use ottla_broker_metadata::topics::Topics;
use ottla_config::BrokerConfig;
use ottla_coordinator::group::DeletedTopic;
use ottla_coordinator::metadata::MetadataImage;
use ottla_coordinator::shard::{CoordinatorError, ReplyToken};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::host::Host;
use ottla_platform::memory::Pool;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{Now, Offset};
use ottla_replication::partition::Partition;
use ottla_share::state::{Input, Reply, SharePartitionKey, StateShard};

use super::runtime::{self, CommitTimeout, Runtime, RuntimeParts};

/// The internal topic that stores the state of share partitions.
pub use ottla_coordinator::metadata::topic_name::SHARE_GROUP_STATE;

/// With fewer records than this, new snapshots are not worth writing.
const PRUNE_RECORDS_MIN: i64 = 5_000;

/// The reply handle that [`ShareStateService::submit`] returns.
pub type ShareReplyHandle = runtime::ReplyHandle<Reply>;

/// All share partitions that this broker coordinates.
#[derive(Debug)]
pub struct ShareStateService {
    runtime: Arc<Runtime<StateShard>>,
    topics: Arc<Topics>,
    clock: Clock,
    prune_interval: Duration,
}

impl ShareStateService {
    #[must_use]
    pub fn new(
        config: &BrokerConfig,
        clock: &Clock,
        host: &Host,
        topics: &Arc<Topics>,
        memory: &Pool,
    ) -> Self {
        let config = &config.shares.coordinator;
        let partitions = u32::try_from(config.topic_partitions).ok();
        let updates_max = config.updates_per_snapshot;
        let runtime = Runtime::new(RuntimeParts {
            topic: SHARE_GROUP_STATE,
            partitions_default: partitions.and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN),
            new_shard: Box::new(move || StateShard::new(updates_max)),
            action_sink: Arc::new(|issued| match issued.action {}),
            commit_timeout: CommitTimeout::new(Arc::clone(clock), config.write_timeout),
            host: host.clone(),
            memory: memory.clone(),
            topics: Arc::clone(topics),
        });
        let (topics, clock) = (Arc::clone(topics), Arc::clone(clock));
        Self { runtime, topics, clock, prune_interval: config.prune_interval }
    }

    /// The runtime that drives the shards.
    pub fn runtime(&self) -> &Arc<Runtime<StateShard>> {
        &self.runtime
    }

    /// Submits a request to the shard that owns a share partition; see [`Runtime::submit`].
    ///
    /// # Errors
    /// The shard is not on this broker, or is still loading.
    pub fn submit(
        &self,
        key: &SharePartitionKey,
        now: Now,
        input: impl FnOnce(ReplyToken) -> Input,
    ) -> Result<ShareReplyHandle, CoordinatorError> {
        self.runtime.submit(&key.coordinator_key(), now, input)
    }

    /// Periodically deletes old records, until the broker stops. The topic is not compacted, because a share
    /// partition's state is spread over many updates until the next snapshot.
    pub async fn prune(self: Arc<Self>, failures: TaskReporter, mut stopping: StopSignal) {
        loop {
            let next = self.clock.now().mono.plus(self.prune_interval);
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.clock.sleep_until(next) => {}
            }
            let (topic, mut failed) = (self.topics.by_name(SHARE_GROUP_STATE), Vec::new());
            let partitions: Vec<_> = topic.iter().flat_map(|topic| topic.partitions()).collect();
            for (index, partition) in partitions {
                let marks = partition.watermarks();
                let records = marks.high_watermark.since(marks.log_start);
                if partition.is_leader()
                    && records >= PRUNE_RECORDS_MIN
                    && let Err(cause) = self.prune_one(index, partition, marks.high_watermark).await
                {
                    tracing::debug!(partition = %partition.name(), cause, "cannot prune old share state records; will retry");
                    failed.push((Subject::partition(partition.name()), cause));
                }
            }
            failures.record_round(failed);
        }
    }

    /// Snapshots every share partition of a shard, then deletes the records before `end`.
    async fn prune_one(
        &self,
        index: i32,
        partition: &Arc<Partition>,
        end: Offset,
    ) -> Result<(), String> {
        let round = self.clock.now().mono.since_start().as_millis();
        let round = u64::try_from(round).unwrap_or(u64::MAX);
        loop {
            let now = self.clock.now();
            let snapshot = |token| Input::SnapshotAll { token, round };
            let reply =
                self.runtime.submit_to(index, now, snapshot).map_err(|error| error.to_string())?;
            match reply.wait::<CoordinatorError>().await {
                Ok(Reply::Snapshotted { all: true }) => break,
                Ok(Reply::Snapshotted { all: false }) => {}
                _ => return Err("the snapshots were not committed".to_owned()),
            }
        }
        let deleted = match partition.group() {
            Some(group) => group.delete_records(end).await.map_err(|error| error.to_string()),
            None => partition.delete_records(end).map_err(|error| error.to_string()),
        };
        deleted.map(drop)
    }
}

impl Coordinator for ShareStateService {
    fn image_changed(&self, _image: &MetadataImage, _now: Now) {}

    fn topic_changed(&self, topic: &str) {
        if topic == SHARE_GROUP_STATE {
            self.runtime.sync_with_leadership();
        }
    }

    fn topic_deleted(&self, topic: &DeletedTopic, now: Now) {
        if *topic.name == *SHARE_GROUP_STATE {
            self.runtime.unload_all();
        } else {
            self.runtime.notify_all(now, || Input::TopicDeleted(topic.id));
        }
    }

    fn directories_failed(&self) {
        self.runtime.close_offline();
    }
}
