//! DescribeTopicPartitions (key 75), version 0.
//!
//! Behaviour: returns the named topics, or all, sorted by name and in pages (KIP-966). The client's limit and
//! `max.request.partition.size.limit` bound the partitions in a page, and a cursor points to the next page.
//! Differences from Apache Kafka: an empty topic name gets the same response, but not through an internal
//! error.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};
use ottla_coordinator::metadata::{MetadataImage, PartitionImage, TopicImage, topic_name};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::PartitionId;
use ottla_security::acl::Operation;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::cluster::first_leaders::FirstElections;
use crate::cluster::leaders::PartitionView;
use crate::services::Services;

#[derive(Debug)]
pub(crate) struct DescribeTopicPartitions;

impl ApiHandler for DescribeTopicPartitions {
    type Request = DescribeTopicPartitionsRequest;
    const NAME: &'static str = "DescribeTopicPartitions";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        ctx: &RequestContext,
        request: DescribeTopicPartitionsRequest,
    ) -> Reply<DescribeTopicPartitionsResponse> {
        let image = ctx.services.metadata.image();
        let max = ctx.services.configuration().broker.fetch.described_partitions_max;
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        let names: BTreeSet<&str> = request.topics.iter().map(|topic| &**topic.name).collect();
        let is_requested = |topic: &TopicImage| names.is_empty() || names.contains(&*topic.name);
        let running =
            |cluster| FirstElections::running(cluster, &image, &is_requested, ctx.now.mono);
        let Some(elections) = ctx.services.cluster().and_then(running) else {
            return Reply::message(describe(ctx, &image, &request, max));
        };
        let ctx = ctx.clone();
        Reply::staged(async move {
            elections.wait(&ctx.services.clock).await;
            describe(&ctx, &ctx.services.metadata.image(), &request, max)
        })
    }
}

fn describe(
    ctx: &RequestContext,
    image: &MetadataImage,
    request: &DescribeTopicPartitionsRequest,
    max: usize,
) -> DescribeTopicPartitionsResponse {
    let requested: BTreeSet<&str> = request.topics.iter().map(|topic| &**topic.name).collect();
    if requested.contains("") {
        tracing::debug!(peer = %ctx.connection.peer, "cannot describe a topic with an empty name");
        return error_response(request, ErrorCode::UnknownServerError);
    }
    let all = requested.is_empty();
    let (from, first) = match &request.cursor {
        None => ("", 0),
        Some(cursor) if cursor.partition_index < 0 => {
            return error_response(request, ErrorCode::InvalidRequest);
        }
        Some(cursor) => (&**cursor.topic_name, cursor.partition_index),
    };
    let names: Vec<&str> = if all {
        image.topics_from(from).map(|topic| &*topic.name).collect()
    } else {
        requested.range(from..).copied().collect()
    };
    if !all && names.is_empty() {
        return error_response(request, ErrorCode::InvalidRequest);
    }
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, max.max(1));
    let mut page = Page { topics: Vec::new(), remaining: limit, next: None };
    // Skip hidden topics before paging, or the cursor could name one. Named topics are authorized already.
    let permissions = ctx.permissions().filter(|_| all);
    let is_visible = |name: &&str| {
        permissions.as_ref().is_none_or(|granted| granted.may_topic(Operation::Describe, name))
    };
    for name in names.into_iter().filter(is_visible) {
        let first = if name == from { first } else { 0 };
        if page.remaining == 0 {
            page.next = Some(cursor(name, 0));
        } else {
            page.add(&ctx.services, image, name, first);
        }
        if page.next.is_some() {
            break;
        }
    }
    DescribeTopicPartitionsResponse::default().with_topics(page.topics).with_next_cursor(page.next)
}

fn cursor(topic: &str, partition: i32) -> Cursor {
    Cursor::default().with_topic_name(TopicName(wire::text(topic))).with_partition_index(partition)
}

/// The topics that fit into one response.
struct Page {
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    remaining: usize,
    next: Option<Cursor>,
}

impl Page {
    fn add(&mut self, services: &Services, image: &MetadataImage, name: &str, first: i32) {
        let Some(topic) = image.topic(name) else {
            let code = match topic_name::check(name) {
                Ok(()) => ErrorCode::UnknownTopicOrPartition,
                Err(_) => ErrorCode::InvalidTopicException,
            };
            self.topics.push(
                topic_response(name)
                    .with_error_code(code.code())
                    .with_topic_authorized_operations(wire::TOPIC_OPERATIONS),
            );
            return;
        };
        let rest = topic.iter().skip_while(|(index, _)| index.0 < first);
        let partitions: Vec<_> = rest
            .take(self.remaining)
            .map(|(index, state)| {
                let view = services.leaders.view(topic.id, index, state);
                partition(image, index, state, view)
            })
            .collect();
        self.remaining -= partitions.len();
        self.set_cursor(topic, first, partitions.len());
        self.topics.push(
            topic_response(name)
                .with_topic_id(topic.id)
                .with_is_internal(topic_name::is_internal(name))
                .with_partitions(partitions)
                .with_topic_authorized_operations(wire::TOPIC_OPERATIONS),
        );
    }

    fn set_cursor(&mut self, topic: &TopicImage, first: i32, taken: usize) {
        let next = first.saturating_add(i32::try_from(taken).unwrap_or(i32::MAX));
        if topic.partition(PartitionId(next)).is_some() {
            self.next = Some(cursor(&topic.name, next));
        }
    }
}

fn topic_response(name: &str) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default().with_name(Some(TopicName(wire::text(name))))
}

fn partition(
    image: &MetadataImage,
    index: PartitionId,
    state: &PartitionImage,
    view: PartitionView,
) -> DescribeTopicPartitionsResponsePartition {
    let code = match view.leader {
        Some(_) => ErrorCode::None,
        None => ErrorCode::LeaderNotAvailable,
    };
    let offline = image.offline_replicas(state);
    DescribeTopicPartitionsResponsePartition::default()
        .with_error_code(code.code())
        .with_partition_index(index.0)
        .with_leader_id(BrokerId(view.leader.map_or(-1, |leader| leader.0)))
        .with_leader_epoch(view.epoch.0)
        .with_replica_nodes(wire::broker_ids(&state.replicas))
        .with_isr_nodes(wire::broker_ids(&view.isr))
        .with_eligible_leader_replicas(Some(Vec::new()))
        .with_last_known_elr(Some(Vec::new()))
        .with_offline_replicas(wire::broker_ids(&offline))
}

/// A response with the same error for every requested topic.
fn error_response(
    request: &DescribeTopicPartitionsRequest,
    code: ErrorCode,
) -> DescribeTopicPartitionsResponse {
    let topics = request
        .topics
        .iter()
        .map(|topic| {
            DescribeTopicPartitionsResponseTopic::default()
                .with_name(Some(topic.name.clone()))
                .with_error_code(code.code())
                .with_topic_authorized_operations(wire::OPERATIONS_OMITTED)
        })
        .collect();
    DescribeTopicPartitionsResponse::default().with_topics(topics)
}
