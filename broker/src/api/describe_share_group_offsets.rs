//! DescribeShareGroupOffsets (key 90), versions 0-1.
//!
//! Behaviour: returns each share partition's start offset, which is its first unfinished record, and from v1
//! on the lag (KIP-1226). A missing group gets GROUP_ID_NOT_FOUND. A request from the group's coordinator
//! returns the in-flight records of the partitions that this broker leads.
//! Differences from Apache Kafka: a tagged field reports the in-flight records (`ShareDeliveryStats`). A
//! group has a start offset from its first fetch on, not from its first acknowledgement.

mod reports;

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Described,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};
use ottla_coordinator::group::{Input, ShareInput};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::SHARE_LEADER_STATS;
use ottla_protocol::model::{TopicName, Uuid};
use ottla_share::state::SharePartitionKey;

use self::reports::{Reports, fetch_reports};
use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::call_coordinator;
use super::wire;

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
            && request.groups.iter().all(|group| group.topics.is_some())
        {
            return Reply::message(local_in_flight(ctx, request));
        }
        let ctx = ctx.clone();
        Reply::staged(async move { describe(&ctx, request.groups).await })
    }
}

/// A group's topics with their partitions.
type Topics = Vec<(Uuid, TopicName, Vec<i32>)>;

async fn describe(
    ctx: &RequestContext,
    requested: Vec<RequestedGroup>,
) -> DescribeShareGroupOffsetsResponse {
    let (mut groups, mut names) = (Vec::new(), BTreeMap::new());
    for group in requested {
        let id: Arc<str> = wire::shared(&group.group_id.0);
        let topics = topics_of(ctx, &id, group.topics).await;
        for (topic, name, partitions) in topics.iter().flatten() {
            for index in partitions.iter().filter(|_| !topic.is_nil()) {
                let (group, topic, partition) = (Arc::clone(&id), *topic, *index);
                names.insert(SharePartitionKey { group, topic, partition }, Arc::clone(name));
            }
        }
        groups.push((group.group_id, id, topics));
    }
    let reports = Box::pin(fetch_reports(ctx, names)).await;
    let mut response = DescribeShareGroupOffsetsResponse::default();
    for (group_id, id, topics) in groups {
        let group = Described::default().with_group_id(group_id).with_error_message(None);
        response.groups.push(match topics {
            Ok(topics) => group.with_topics(describe_topics(&reports, &id, topics)),
            Err(code) => {
                group.with_error_code(code.code()).with_error_message(wire::default_message(code))
            }
        });
    }
    response
}

async fn topics_of(
    ctx: &RequestContext,
    group: &Arc<str>,
    requested: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>,
) -> Result<Topics, ErrorCode> {
    let input = |token| Input::Share(ShareInput::ListInitialized(token, Arc::clone(group)));
    let initialized = call_coordinator(ctx, group, input).await?.partitions;
    Ok(match requested {
        None => initialized
            .into_iter()
            .map(|(id, name, partitions)| (id, name, indexes(&partitions)))
            .collect(),
        Some(topics) => resolve_topics(ctx, topics),
    })
}

fn describe_topics(
    reports: &Reports,
    group: &Arc<str>,
    topics: Topics,
) -> Vec<DescribeShareGroupOffsetsResponseTopic> {
    let mut described = Vec::with_capacity(topics.len());
    for (topic, name, partitions) in topics {
        let mut of_topic = Vec::with_capacity(partitions.len());
        for index in partitions {
            let key = SharePartitionKey { group: Arc::clone(group), topic, partition: index };
            of_topic.push(describe_partition(reports, &key, &name));
        }
        described.push(
            DescribeShareGroupOffsetsResponseTopic::default()
                .with_topic_name(wire::topic_name(&name))
                .with_topic_id(topic)
                .with_partitions(of_topic),
        );
    }
    described
}

fn indexes(partitions: &[(i32, i64)]) -> Vec<i32> {
    partitions.iter().map(|(index, _)| *index).collect()
}

fn resolve_topics(
    ctx: &RequestContext,
    topics: Vec<DescribeShareGroupOffsetsRequestTopic>,
) -> Topics {
    let image = ctx.services.metadata.image();
    let resolve = |topic: DescribeShareGroupOffsetsRequestTopic| {
        let name = wire::shared(&topic.topic_name.0);
        let id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
        (id, name, topic.partitions)
    };
    topics.into_iter().map(resolve).collect()
}

fn describe_partition(
    reports: &Reports,
    key: &SharePartitionKey,
    name: &TopicName,
) -> DescribedPartition {
    let partition = DescribedPartition::default()
        .with_partition_index(key.partition)
        .with_error_message(None)
        .with_start_offset(UNKNOWN)
        .with_lag(UNKNOWN);
    let failed = |code: ErrorCode| {
        let partition = partition.clone().with_error_code(code.code());
        partition.with_error_message(wire::default_message(code))
    };
    let summary = match reports.summaries.get(key) {
        Some(Ok(summary)) => summary,
        Some(Err(code)) => return failed(*code),
        None => return failed(ErrorCode::UnknownTopicOrPartition),
    };
    let done = i64::from(summary.delivery_complete_count);
    let end = reports.ends.get(&(Arc::clone(name), key.partition));
    let lag = match end {
        Some(end) if summary.start_offset >= 0 && done >= 0 => {
            (end - summary.start_offset - done).max(0)
        }
        _ => UNKNOWN,
    };
    let mut partition = partition
        .with_start_offset(summary.start_offset)
        .with_leader_epoch(summary.leader_epoch)
        .with_lag(lag);
    if let Some(in_flight) = reports.in_flight.get(key) {
        in_flight.write(&mut partition);
    }
    partition
}

/// Summarizes the in-flight records of the requested partitions that this broker leads.
fn local_in_flight(
    ctx: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let shares = ctx.services.share_partitions.stats();
    let shares = BTreeMap::from_iter(
        shares.iter().map(|share| ((&*share.key.group, &*share.topic, share.key.partition), share)),
    );
    let describe = |group: RequestedGroup| {
        let id = &group.group_id.0;
        let topics = group.topics.into_iter().flatten().map(|topic| {
            let name = &topic.topic_name.0;
            let partitions = topic.partitions.iter().map(|index| {
                let mut partition = DescribedPartition::default().with_partition_index(*index);
                if let Some(share) = shares.get(&(&**id, &**name, *index)) {
                    share.work().write(&mut partition);
                }
                partition
            });
            let partitions = partitions.collect();
            DescribeShareGroupOffsetsResponseTopic::default().with_partitions(partitions)
        });
        Described::default().with_topics(topics.collect())
    };
    let groups = request.groups.into_iter().map(describe).collect();
    DescribeShareGroupOffsetsResponse::default().with_groups(groups)
}
