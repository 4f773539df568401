//! Asks share coordinators and partition leaders about the share partitions of one request, with a few
//! requests to each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, GroupId, ListOffsetsRequest};
use ottla_protocol::messages::ShareDeliveryStats;
use ottla_protocol::model::{NodeId, PartitionId, TopicName};
use ottla_share::state::SharePartitionKey;

use crate::api::handler::RequestContext;
use crate::api::wire;
use crate::coordinators::share_partitions::persister::Summaries;

/// The timeout of a request to a partition's leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The ListOffsets version to send, and the timestamp that means the latest offset.
const LIST_OFFSETS: i16 = 7;
const LATEST: i64 = -1;

/// The share partitions that one broker leads, sorted, each with its topic's name.
type LedPartitions = Vec<(SharePartitionKey, TopicName)>;

/// What other brokers report about all share partitions of a request.
pub(super) struct Reports {
    pub(super) summaries: Summaries,
    pub(super) ends: BTreeMap<(TopicName, i32), i64>,
    pub(super) in_flight: BTreeMap<SharePartitionKey, ShareDeliveryStats>,
}

fn find_leader(ctx: &RequestContext, key: &SharePartitionKey) -> Option<NodeId> {
    let image = ctx.services.metadata.image();
    let index = PartitionId(key.partition);
    let state = image.topic_by_id(key.topic)?.partition(index)?;
    ctx.services.leaders.view(key.topic, index, state).leader
}

/// Asks the share coordinators first, so that no end offset is older than its start offset.
pub(super) async fn fetch_reports(
    ctx: &RequestContext,
    names: BTreeMap<SharePartitionKey, TopicName>,
) -> Reports {
    let keys = Vec::from_iter(names.keys().cloned());
    let summaries = ctx.services.share_partitions.persister.read_summaries(keys).await;
    let mut by_leader: BTreeMap<NodeId, LedPartitions> = BTreeMap::new();
    for (key, name) in names {
        if summaries.get(&key).is_some_and(Result::is_ok)
            && let Some(leader) = find_leader(ctx, &key)
        {
            by_leader.entry(leader).or_default().push((key, name));
        }
    }
    let ends = join_all(by_leader.iter().map(|(leader, led)| fetch_ends(ctx, *leader, led)));
    let stats = join_all(by_leader.iter().map(|(leader, led)| fetch_in_flight(ctx, *leader, led)));
    let (ends, stats) = join(ends, stats).await;
    let (ends, stats) = (ends.into_iter().flatten(), stats.into_iter().flatten());
    Reports { summaries, ends: ends.collect(), in_flight: stats.collect() }
}

/// Requests the partitions' end offsets from their leader.
async fn fetch_ends(
    ctx: &RequestContext,
    leader: NodeId,
    led: &LedPartitions,
) -> Vec<((TopicName, i32), i64)> {
    let mut by_topic: BTreeMap<&TopicName, BTreeSet<i32>> = BTreeMap::new();
    for (key, name) in led {
        by_topic.entry(name).or_default().insert(key.partition);
    }
    let topics = by_topic.into_iter().map(|(name, indexes)| {
        let partitions = indexes.into_iter().map(|index| {
            ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_current_leader_epoch(-1)
                .with_timestamp(LATEST)
        });
        ListOffsetsTopic::default()
            .with_name(wire::topic_name(name))
            .with_partitions(partitions.collect())
    });
    let request =
        ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect());
    let requests = &ctx.services.share_partitions.persister.requests;
    let response = requests.send(leader, LIST_OFFSETS, &request, LEADER_TIMEOUT).await;
    let mut ends = Vec::new();
    for topic in response.into_iter().flat_map(|response| response.topics) {
        let name: TopicName = wire::shared(&topic.name.0);
        let found = topic.partitions.iter().filter(|found| found.error_code == 0);
        ends.extend(found.map(|found| ((Arc::clone(&name), found.partition_index), found.offset)));
    }
    ends
}

/// Requests a summary of the share partitions' in-flight records from their leader.
async fn fetch_in_flight(
    ctx: &RequestContext,
    leader: NodeId,
    led: &LedPartitions,
) -> Vec<(SharePartitionKey, ShareDeliveryStats)> {
    let groups = led.chunk_by(|one, next| one.0.group == next.0.group).map(|of_group| {
        let topics = of_group.chunk_by(|one, next| one.0.topic == next.0.topic).map(|of_topic| {
            DescribeShareGroupOffsetsRequestTopic::default()
                .with_topic_name(wire::topic_name(&of_topic[0].1))
                .with_partitions(of_topic.iter().map(|(key, _)| key.partition).collect())
        });
        RequestedGroup::default()
            .with_group_id(GroupId(wire::text(&of_group[0].0.group)))
            .with_topics(Some(topics.collect()))
    });
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(groups.collect());
    let requests = &ctx.services.share_partitions.persister.requests;
    let response = requests.send(leader, 1, &request, LEADER_TIMEOUT).await;
    // The response has no names, but the order of the request.
    let groups = response.into_iter().flat_map(|response| response.groups);
    let partitions = groups.flat_map(|group| group.topics).flat_map(|topic| topic.partitions);
    let found = led.iter().zip(partitions);
    found
        .filter_map(|((key, _), found)| Some((key.clone(), ShareDeliveryStats::read(&found)?)))
        .collect()
}
