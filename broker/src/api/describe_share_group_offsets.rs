//! DescribeShareGroupOffsets (key 90), versions 0-1.
//!
//! Behaviour: where share groups are: the first record of each partition that is not done with, and from v1
//! on how many are left (KIP-1226). A group that does not exist is GROUP_ID_NOT_FOUND. A broker that asks for
//! a group's coordinator hears what members have of partitions that are led here. Differences from Apache
//! Kafka: a tagged field tells that (`ShareWork`); a group has a start from its first fetch on, not from its
//! first acknowledgement on.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as Asked, DescribeShareGroupOffsetsRequestTopic,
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
use ottla_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ListOffsetsRequest,
    ShareWork,
};
use ottla_protocol::model::{NodeId, PartitionId, TopicName, Uuid};
use ottla_share::state::SharePartitionKey;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::of_group;
use super::wire;

/// For the end of a log, from its leader.
const END_WITHIN: Duration = Duration::from_secs(5);
/// The version of ListOffsets that is asked, and the timestamp that stands for the end.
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
        // A coordinator names partitions; the console of a broker asks for whole groups, as clients do.
        if ctx.broker.is_some() && request.0.groups.iter().all(|group| group.topics.is_some()) {
            return Reply::message(work_here(ctx, request));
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

async fn describe(ctx: &RequestContext, asked: Asked, lags: &mut Vec<i64>) -> Described {
    let id: Arc<str> = wire::shared(&asked.group_id.0);
    let response = Described::default().with_group_id(asked.group_id).with_error_message(None);
    let begun =
        of_group(ctx, &id, |token| Input::Share(ShareInput::Begun(token, Arc::clone(&id)))).await;
    let begun = match begun {
        Ok(begun) => begun.partitions,
        Err(code) => {
            return response.with_error_code(code.code()).with_error_message(wire::words(code));
        }
    };
    let topics = match asked.topics {
        None => begun.into_iter().map(|(id, name, of)| (id, name, indexes(&of))).collect(),
        Some(topics) => named(ctx, topics),
    };
    let mut described = Vec::with_capacity(topics.len());
    for (topic, name, partitions) in topics {
        let mut of_topic = Vec::with_capacity(partitions.len());
        for index in partitions {
            let key = SharePartitionKey { group: Arc::clone(&id), topic, partition: index };
            let (partition, lag) = one(ctx, &key, &name).await;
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

fn named(
    ctx: &RequestContext,
    topics: Vec<DescribeShareGroupOffsetsRequestTopic>,
) -> Vec<(Uuid, TopicName, Vec<i32>)> {
    let image = ctx.services.metadata.image();
    let of = |topic: DescribeShareGroupOffsetsRequestTopic| {
        let name = wire::shared(&topic.topic_name.0);
        let id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
        (id, name, topic.partitions)
    };
    topics.into_iter().map(of).collect()
}

async fn one(
    ctx: &RequestContext,
    key: &SharePartitionKey,
    name: &TopicName,
) -> (DescribedPartition, i64) {
    let partition = DescribedPartition::default()
        .with_partition_index(key.partition)
        .with_error_message(None)
        .with_start_offset(UNKNOWN);
    let refused = |code: ErrorCode| {
        let partition = partition.clone().with_error_code(code.code());
        (partition.with_error_message(wire::words(code)), UNKNOWN)
    };
    if key.topic.is_nil() {
        return refused(ErrorCode::UnknownTopicOrPartition);
    }
    let kept = match ctx.services.sharing.keeper.summarize(key).await {
        Ok(kept) => kept,
        Err(code) => return refused(code),
    };
    let done = i64::from(kept.delivery_complete_count);
    let leader = leader(ctx, key);
    let (end, work) = match leader {
        Some(leader) => join(end(ctx, leader, key, name), work(ctx, leader, key, name)).await,
        None => (None, None),
    };
    let lag = match end {
        Some(end) if kept.start_offset >= 0 && done >= 0 => (end - kept.start_offset - done).max(0),
        _ => UNKNOWN,
    };
    let mut partition =
        partition.with_start_offset(kept.start_offset).with_leader_epoch(kept.leader_epoch);
    if let Some(work) = work {
        work.tell(&mut partition);
    }
    (partition, lag)
}

fn leader(ctx: &RequestContext, key: &SharePartitionKey) -> Option<NodeId> {
    let image = ctx.services.metadata.image();
    let index = PartitionId(key.partition);
    let state = image.topic_by_id(key.topic)?.partition(index)?;
    ctx.services.leaders.view(key.topic, index, state).leader
}

/// The end of a partition's log, as its leader says.
async fn end(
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
    let requests = &ctx.services.sharing.keeper.requests;
    let answer = requests.ask(leader, LIST_OFFSETS, &request, END_WITHIN).await.ok()?;
    let found = answer.topics.first()?.partitions.first()?;
    (found.error_code == 0).then_some(found.offset)
}

/// What members have of a partition, as its leader says.
async fn work(
    ctx: &RequestContext,
    leader: NodeId,
    key: &SharePartitionKey,
    name: &TopicName,
) -> Option<ShareWork> {
    let topic = DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(wire::topic_name(name))
        .with_partitions(vec![key.partition]);
    let group = Asked::default()
        .with_group_id(GroupId(wire::text(&key.group)))
        .with_topics(Some(vec![topic]));
    let request = DescribeShareGroupOffsetsRequest(Fields::default().with_groups(vec![group]));
    let requests = &ctx.services.sharing.keeper.requests;
    let answer = requests.ask(leader, 1, &request, END_WITHIN).await.ok()?;
    ShareWork::of(answer.fields.groups.first()?.topics.first()?.partitions.first()?)
}

/// The same of the partitions that this broker leads.
fn work_here(
    ctx: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let shares = ctx.services.sharing.overview();
    let describe = |group: Asked| {
        let id = &group.group_id.0;
        let topics = group.topics.into_iter().flatten().map(|topic| {
            let name = &topic.topic_name.0;
            let partitions = topic.partitions.iter().map(|index| {
                let mut partition = DescribedPartition::default().with_partition_index(*index);
                let share = shares.iter().find(|of| {
                    *of.key.group == **id && *of.topic == **name && of.key.partition == *index
                });
                if let Some(share) = share {
                    share.work().tell(&mut partition);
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
