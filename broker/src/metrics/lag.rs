//! Metrics of committed offsets and consumer lag, under the names of kafka_exporter.
//!
//! A group's coordinator sends ListOffsets to get the high watermarks of partitions that other brokers lead.
//! A failed request never fails the scrape.
//! Invariant: a sum covers every partition that the group has committed to. Otherwise it is absent, and
//! `ottla_consumergroup_lag_unknown_partitions` counts the missing partitions. It also counts those that
//! have records but no commit, and those whose lag comes from a follower.
//!
//! All families come from one copy of the offsets, of 16 bytes each, so that the sums match their parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_coordinator::group::{ConsumedTopic, GroupShard};
use ottla_coordinator::metadata::MetadataImage;
use ottla_protocol::model::{NodeId, PartitionId, TopicName};
use ottla_quorum::QuorumRule;
use tokio::task::JoinError;

use super::exposition::{Exposition, Labels, MetricType};
use super::stream::ScrapeSlot;
use crate::platform::memory::{Purpose, Reservation};
use crate::services::Services;

/// How long a scrape waits for the leaders, which are all asked at once.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Every release serves this version of ListOffsets to other brokers.
const LIST_OFFSETS: i16 = 7;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

type Partition = (TopicName, i32);

/// The key by which partitions are grouped into requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Destination {
    leader: NodeId,
    /// A leader without a majority delays its whole response, so such partitions get their own request.
    has_majority: bool,
    /// [`LATEST`] or [`EARLIEST`].
    timestamp: i64,
}

type Requests = BTreeMap<Destination, Vec<Partition>>;

/// The offsets of the groups that this broker coordinates, and where their partitions end.
#[derive(Debug)]
pub(super) struct GroupLag {
    /// By shard.
    consumed: Vec<Vec<ConsumedTopic>>,
    _memory: Reservation,
    image: Arc<MetadataImage>,
    bounds: BTreeMap<TopicName, BTreeMap<i32, Bounds>>,
}

/// Where a partition starts and ends, according to its leader.
#[derive(Clone, Copy, Debug, Default)]
struct Bounds {
    /// Queried only if a group has no commit in the partition.
    start: Option<i64>,
    end: Option<i64>,
    /// The high watermark of the local replica. It may be stale, and is used if the leader does not respond.
    local_end: Option<i64>,
}

impl Bounds {
    fn lag(self, offset: i64) -> Option<i64> {
        Some(self.end.or(self.local_end)?.saturating_sub(offset).max(0))
    }

    const fn set(&mut self, timestamp: i64, offset: Option<i64>) {
        match timestamp {
            LATEST => self.end = offset,
            _ => self.start = offset,
        }
    }
}

/// The totals of one group in one topic.
#[derive(Debug, Default)]
struct Totals {
    offsets: i64,
    lag: i64,
    unknown_partitions: i64,
    /// A partition with a commit is missing from `lag`.
    is_partial: bool,
    has_commit: bool,
}

impl GroupLag {
    /// Reads the committed offsets, and asks the leaders of their partitions for the high watermarks.
    pub(super) async fn collect(
        services: &Arc<Services>,
        slot: ScrapeSlot,
    ) -> Result<Self, JoinError> {
        let shared = Arc::clone(services);
        let local = tokio::task::spawn_blocking(move || (Self::local(&shared), slot));
        let ((mut lag, requests), _slot) = local.await?;
        let mut pending = Vec::new();
        for (destination, partitions) in requests {
            pending.push(list_offsets(services, destination, partitions));
        }
        for (((name, index), timestamp), offset) in join_all(pending).await.into_iter().flatten() {
            lag.bounds
                .entry(name)
                .or_default()
                .entry(index)
                .or_default()
                .set(timestamp, Some(offset));
        }
        Ok(lag)
    }

    /// Collects the locally known values, and plans the requests for the others.
    fn local(services: &Services) -> (Self, Requests) {
        let consumed = services.groups.runtime().inspect(GroupShard::consumed_topics);
        let bytes =
            |one: &ConsumedTopic| size_of::<(ConsumedTopic, Totals)>() + size_of_val(&*one.offsets);
        // It does not wait for the pool, because a scrape must be able to show that the pool is exhausted.
        let pool = services.replicas.memory().pool(Purpose::Responses);
        let memory = pool.charge(consumed.iter().flatten().map(bytes).sum());
        let image = services.metadata.image();
        let mut queries = BTreeMap::<&TopicName, BTreeSet<(i32, i64)>>::new();
        for one in consumed.iter().flatten() {
            let of_topic = queries.entry(&one.topic).or_default();
            of_topic.extend(one.offsets.iter().map(|(index, _)| (*index, LATEST)));
            of_topic.extend(
                uncommitted(one, &image).flat_map(|index| [(index, EARLIEST), (index, LATEST)]),
            );
        }
        let mut requests = Requests::new();
        let bounds = queries.into_iter().map(|(name, queries)| {
            (name.clone(), local_bounds(services, &image, name, queries, &mut requests))
        });
        let bounds = bounds.collect();
        (Self { consumed, _memory: memory, image, bounds }, requests)
    }

    fn bounds_of(&self, topic: &str) -> impl Fn(i32) -> Bounds {
        let known = self.bounds.get(topic);
        move |index| known.and_then(|known| known.get(&index)).copied().unwrap_or_default()
    }

    fn totals(&self, consumed: &ConsumedTopic) -> Totals {
        let (bounds_of, mut total) = (self.bounds_of(&consumed.topic), Totals::default());
        for &(index, offset) in &consumed.offsets {
            let bounds = bounds_of(index);
            total.has_commit = true;
            total.offsets = total.offsets.saturating_add(offset);
            total.unknown_partitions += i64::from(bounds.end.is_none());
            match bounds.lag(offset) {
                Some(lag) => total.lag = total.lag.saturating_add(lag),
                None => total.is_partial = true,
            }
        }
        for Bounds { start, end, .. } in uncommitted(consumed, &self.image).map(bounds_of) {
            total.unknown_partitions +=
                i64::from(start.zip(end).is_none_or(|(start, end)| start < end));
        }
        total
    }

    pub(super) fn encode(&self, out: &mut Exposition) {
        let all = || self.consumed.iter().flatten();
        let labels = |one: &ConsumedTopic| {
            Labels::new(&[("consumergroup", &one.group), ("topic", &one.topic)])
        };
        let mut by_partition = |name, help, value: fn(Bounds, i64) -> Option<i64>| {
            let mut family = out.family(name, MetricType::Gauge, help);
            for one in all() {
                if family.is_abandoned() {
                    return;
                }
                let (labels, bounds_of) = (labels(one), self.bounds_of(&one.topic));
                for &(index, offset) in &one.offsets {
                    if let Some(value) = value(bounds_of(index), offset) {
                        family.series(&labels.with_partition(index), value);
                    }
                }
            }
        };
        let help = "Committed offset of a group";
        by_partition("kafka_consumergroup_current_offset", help, |_, offset| Some(offset));
        let help = "Records between a group's committed offset and the partition's high watermark";
        by_partition("kafka_consumergroup_lag", help, Bounds::lag);

        let totals: Vec<Totals> = all().map(|one| self.totals(one)).collect();
        let mut by_topic = |name, kind, help, value: fn(&Totals) -> Option<i64>| {
            let mut family = out.family(name, kind, help);
            for (one, total) in all().zip(&totals) {
                if let Some(value) = value(total) {
                    family.series(&labels(one), value);
                }
            }
        };
        // OpenMetrics does not allow a gauge's name to end in `_sum`.
        let help = "Sum of a group's committed offsets in a topic";
        by_topic("kafka_consumergroup_current_offset_sum", MetricType::Unknown, help, |total| {
            total.has_commit.then_some(total.offsets)
        });
        let help = "Lag of a group in a topic, where it is known for all committed offsets";
        by_topic("kafka_consumergroup_lag_sum", MetricType::Unknown, help, |total| {
            (total.has_commit && !total.is_partial).then_some(total.lag)
        });
        let help = "Partitions whose leader does not respond, or that have records but no commit";
        by_topic("ottla_consumergroup_lag_unknown_partitions", MetricType::Gauge, help, |total| {
            Some(total.unknown_partitions).filter(|count| total.has_commit || *count > 0)
        });
    }
}

/// The topic's partitions in which the group has no commit.
fn uncommitted(consumed: &ConsumedTopic, image: &MetadataImage) -> impl Iterator<Item = i32> {
    let count = image.topic(&consumed.topic).map_or(0, |topic| topic.partitions.len());
    let mut committed =
        consumed.offsets.iter().map(|(index, _)| *index).filter(|index| *index >= 0).peekable();
    (0..).take(count).filter(move |index| committed.next_if_eq(index).is_none())
}

/// Answers a topic's queries, by partition and ListOffsets timestamp, or adds them to `requests`.
fn local_bounds(
    services: &Services,
    image: &MetadataImage,
    name: &TopicName,
    queries: BTreeSet<(i32, i64)>,
    requests: &mut Requests,
) -> BTreeMap<i32, Bounds> {
    let (entry, mut found) = (services.topics.by_name(name), BTreeMap::<i32, Bounds>::new());
    for (index, timestamp) in queries {
        let replica = entry.as_ref().and_then(|entry| entry.partition(index).ok());
        let local = replica.and_then(|replica| match timestamp {
            LATEST => Some(replica.high_watermark().get()),
            _ => replica.try_inspect(|_, marks| marks.log_start.get()).ok(),
        });
        let bounds = found.entry(index).or_default();
        if timestamp == LATEST {
            bounds.local_end = local;
        }
        let Some(topic) = image.topic(name) else { continue };
        let Some(state) = topic.partition(PartitionId(index)) else { continue };
        let view = services.leaders.view(topic.id, PartitionId(index), state);
        let Some(leader) = view.leader else { continue };
        if leader == services.node_id {
            bounds.set(timestamp, local);
        } else {
            let has_majority =
                QuorumRule::majority_of(state.replicas.len()).is_met_by(view.isr.len());
            let destination = Destination { leader, has_majority, timestamp };
            requests.entry(destination).or_default().push((name.clone(), index));
        }
    }
    found
}

/// Queries one leader. Partitions without a result are omitted.
async fn list_offsets(
    services: &Services,
    Destination { leader, timestamp, .. }: Destination,
    partitions: Vec<Partition>,
) -> Vec<((Partition, i64), i64)> {
    let request = request(&partitions, timestamp);
    let requests = &services.share_partitions.persister.requests;
    let response = match requests.send(leader, LIST_OFFSETS, &request, LEADER_TIMEOUT).await {
        Ok(response) => response,
        Err(error) => {
            tracing::debug!(%leader, %error, "no offsets for the consumer lag metrics");
            return Vec::new();
        }
    };
    let mut found = Vec::new();
    for topic in &response.topics {
        let name = TopicName::from(topic.name.0.as_str());
        let succeeded = topic.partitions.iter().filter(|partition| partition.error_code == 0);
        found
            .extend(succeeded.map(|result| {
                (((name.clone(), result.partition_index), timestamp), result.offset)
            }));
    }
    found
}

/// `partitions` are sorted by topic.
fn request(partitions: &[Partition], timestamp: i64) -> ListOffsetsRequest {
    let topics = partitions.chunk_by(|left, right| left.0 == right.0).map(|of_topic| {
        let partitions = of_topic.iter().map(|(_, index)| {
            ListOffsetsPartition::default()
                .with_partition_index(*index)
                .with_current_leader_epoch(-1)
                .with_timestamp(timestamp)
        });
        let name = kafka_protocol::protocol::StrBytes::from_string(of_topic[0].0.to_string());
        ListOffsetsTopic::default().with_name(name.into()).with_partitions(partitions.collect())
    });
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}
