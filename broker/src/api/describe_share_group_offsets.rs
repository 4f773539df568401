//! DescribeShareGroupOffsets (key 90), versions 0-1.
//!
//! Behaviour: returns each share partition's start offset, which is its first unfinished record, and from v1
//! on the lag (KIP-1226). A missing group gets GROUP_ID_NOT_FOUND. A request from the group's coordinator
//! returns the in-flight records of the partitions that this broker leads.
//! Differences from Apache Kafka: a tagged field reports the in-flight records (`ShareDeliveryStats`). A
//! group has a start offset from its first fetch on, not from its first acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Described,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest as Fields, GroupId};
use ottla_coordinator::group::{Input, ShareInput};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::SHARE_LEADER_STATS;
use ottla_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ListOffsetsRequest,
    ShareDeliveryStats,
};
use ottla_protocol::model::{NodeId, PartitionId, TopicName, Uuid};
use ottla_share::state::SharePartitionKey;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::call_coordinator;
use super::wire;

/// The timeout of a request to a partition's leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The ListOffsets version to send, and the timestamp that means the latest offset.
const LIST_OFFSETS: i16 = 7;
const LATEST: i64 = -1;
const UNKNOWN: i64 = -1;

#[derive(Debug)]
pub(crate) struct DescribeShareGroupOffsets;

impl ApiHandler for DescribeShareGroupOffsets {
    type Request = DescribeShareGroupOffsetsRequest;
    const NAME: &'static str = "DescribeShareGroupOffsets";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;

    fn handle(
        ctx: &RequestContext,
        request: DescribeShareGroupOffsetsRequest,
    ) -> Reply<DescribeShareGroupOffsetsResponse> {
        // A coordinator names partitions; a broker's console requests whole groups, as clients do.
        if ctx.may_use(&SHARE_LEADER_STATS)
            && request.0.groups.iter().all(|group| group.topics.is_some())
        {
            return Reply::message(local_in_flight(ctx, request));
        }
        let ctx = ctx.clone();
        Reply::staged(async move {
            let mut response = DescribeShareGroupOffsetsResponse::default();
            for group in request.0.groups {
                let described = describe(&ctx, group, &mut response.lags).await;
                response.fields.groups.push(described);
            }
            response
        })
    }
}

async fn describe(
    ctx: &RequestContext,
    requested: RequestedGroup,
    lags: &mut Vec<i64>,
) -> Described {
    let id: Arc<str> = wire::shared(&requested.group_id.0);
    let response = Described::default().with_group_id(requested.group_id).with_error_message(None);
    let initialized = call_coordinator(ctx, &id, |token| {
        Input::Share(ShareInput::ListInitialized(token, Arc::clone(&id)))
    })
    .await;
    let initialized = match initialized {
        Ok(initialized) => initialized.partitions,
        Err(code) => {
            return response
                .with_error_code(code.code())
                .with_error_message(wire::default_message(code));
        }
    };
    let topics = match requested.topics {
        None => initialized
            .into_iter()
            .map(|(id, name, partitions)| (id, name, indexes(&partitions)))
            .collect(),
        Some(topics) => resolve_topics(ctx, topics),
    };
    let mut described = Vec::with_capacity(topics.len());
    for (topic, name, partitions) in topics {
        let mut of_topic = Vec::with_capacity(partitions.len());
        for index in partitions {
            let key = SharePartitionKey { group: Arc::clone(&id), topic, partition: index };
            let (partition, lag) = describe_partition(ctx, &key, &name).await;
            of_topic.push(partition);
            lags.push(lag);
        }
        described.push(
            DescribeShareGroupOffsetsResponseTopic::default()
                .with_topic_name(wire::topic_name(&name))
                .with_topic_id(topic)
                .with_partitions(of_topic),
        );
    }
    response.with_topics(described)
}

fn indexes(partitions: &[(i32, i64)]) -> Vec<i32> {
    partitions.iter().map(|(index, _)| *index).collect()
}

fn resolve_topics(
    ctx: &RequestContext,
    topics: Vec<DescribeShareGroupOffsetsRequestTopic>,
) -> Vec<(Uuid, TopicName, Vec<i32>)> {
    let image = ctx.services.metadata.image();
    let resolve = |topic: DescribeShareGroupOffsetsRequestTopic| {
        let name = wire::shared(&topic.topic_name.0);
        let id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
        (id, name, topic.partitions)
    };
    topics.into_iter().map(resolve).collect()
}

async fn describe_partition(
    ctx: &RequestContext,
    key: &SharePartitionKey,
    name: &TopicName,
) -> (DescribedPartition, i64) {
    let partition = DescribedPartition::default()
        .with_partition_index(key.partition)
        .with_error_message(None)
        .with_start_offset(UNKNOWN);
    let failed = |code: ErrorCode| {
        let partition = partition.clone().with_error_code(code.code());
        (partition.with_error_message(wire::default_message(code)), UNKNOWN)
    };
    if key.topic.is_nil() {
        return failed(ErrorCode::UnknownTopicOrPartition);
    }
    let summary = match ctx.services.share_partitions.persister.read_summary(key).await {
        Ok(summary) => summary,
        Err(code) => return failed(code),
    };
    let done = i64::from(summary.delivery_complete_count);
    let leader = find_leader(ctx, key);
    let (end, in_flight) = match leader {
        Some(leader) => {
            join(fetch_end_offset(ctx, leader, key, name), fetch_in_flight(ctx, leader, key, name))
                .await
        }
        None => (None, None),
    };
    let lag = match end {
        Some(end) if summary.start_offset >= 0 && done >= 0 => {
            (end - summary.start_offset - done).max(0)
        }
        _ => UNKNOWN,
    };
    let mut partition =
        partition.with_start_offset(summary.start_offset).with_leader_epoch(summary.leader_epoch);
    if let Some(in_flight) = in_flight {
        in_flight.write(&mut partition);
    }
    (partition, lag)
}

fn find_leader(ctx: &RequestContext, key: &SharePartitionKey) -> Option<NodeId> {
    let image = ctx.services.metadata.image();
    let index = PartitionId(key.partition);
    let state = image.topic_by_id(key.topic)?.partition(index)?;
    ctx.services.leaders.view(key.topic, index, state).leader
}

/// Requests a partition's end offset from its leader.
async fn fetch_end_offset(
    ctx: &RequestContext,
    leader: NodeId,
    key: &SharePartitionKey,
    name: &TopicName,
) -> Option<i64> {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(key.partition)
        .with_current_leader_epoch(-1)
        .with_timestamp(LATEST);
    let topic = ListOffsetsTopic::default()
        .with_name(wire::topic_name(name))
        .with_partitions(vec![partition]);
    let request =
        ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    let requests = &ctx.services.share_partitions.persister.requests;
    let response = requests.send(leader, LIST_OFFSETS, &request, LEADER_TIMEOUT).await.ok()?;
    let found = response.topics.first()?.partitions.first()?;
    (found.error_code == 0).then_some(found.offset)
}

/// Requests a summary of a share partition's in-flight records from its leader.
async fn fetch_in_flight(
    ctx: &RequestContext,
    leader: NodeId,
    key: &SharePartitionKey,
    name: &TopicName,
) -> Option<ShareDeliveryStats> {
    let topic = DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(wire::topic_name(name))
        .with_partitions(vec![key.partition]);
    let group = RequestedGroup::default()
        .with_group_id(GroupId(wire::text(&key.group)))
        .with_topics(Some(vec![topic]));
    let request = DescribeShareGroupOffsetsRequest(Fields::default().with_groups(vec![group]));
    let requests = &ctx.services.share_partitions.persister.requests;
    let response = requests.send(leader, 1, &request, LEADER_TIMEOUT).await.ok()?;
    ShareDeliveryStats::read(response.fields.groups.first()?.topics.first()?.partitions.first()?)
}

/// Summarizes the in-flight records of the requested partitions that this broker leads.
fn local_in_flight(
    ctx: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let shares = ctx.services.share_partitions.stats();
    let describe = |group: RequestedGroup| {
        let id = &group.group_id.0;
        let topics = group.topics.into_iter().flatten().map(|topic| {
            let name = &topic.topic_name.0;
            let partitions = topic.partitions.iter().map(|index| {
                let mut partition = DescribedPartition::default().with_partition_index(*index);
                let share = shares.iter().find(|share| {
                    *share.key.group == **id
                        && *share.topic == **name
                        && share.key.partition == *index
                });
                if let Some(share) = share {
                    share.work().write(&mut partition);
                }
                partition
            });
            let partitions = partitions.collect();
            DescribeShareGroupOffsetsResponseTopic::default().with_partitions(partitions)
        });
        Described::default().with_topics(topics.collect())
    };
    let groups = request.0.groups.into_iter().map(describe).collect();
    let fields = kafka_protocol::messages::DescribeShareGroupOffsetsResponse::default();
    DescribeShareGroupOffsetsResponse { fields: fields.with_groups(groups), lags: Vec::new() }
}
