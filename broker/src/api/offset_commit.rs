//! OffsetCommit (key 8), versions 2-10.
//!
//! Behaviour: see `coordinator::group`. Unknown partitions get UNKNOWN_TOPIC_OR_PARTITION and unknown topic
//! ids (v10, KIP-848) UNKNOWN_TOPIC_ID; the other offsets are committed. Up to v4 a client can set the
//! retention time. The empty group id is valid here. Offsets from a broker that restores a lost cluster are
//! accepted without checking topics or members, and the coordinator checks those of a mirror.
//! Differences from Apache Kafka: a member of a group that no longer exists gets UNKNOWN_MEMBER_ID and
//! rejoins, where Kafka's GROUP_ID_NOT_FOUND is fatal.

use std::sync::Arc;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest as WireRequest, OffsetCommitResponse};
use ottla_coordinator::group::{
    CommitPartition, CommitTopic, Input, MissingGroup, OffsetCommitRequest, Reply as GroupReply,
    TopicOutcome,
};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::extensions::{MIRROR_OFFSETS, RESTORE_OFFSETS};
use ottla_protocol::model::Uuid;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::metadata::topics::TopicEntry;

const GROUP_ID_NOT_FOUND_FROM: i16 = 9;
const IDS_FROM: i16 = 10;
/// The `RetentionTimeMs` value that selects the broker's default.
const NO_RETENTION: i64 = -1;

#[derive(Debug)]
pub(crate) struct OffsetCommit;

impl ApiHandler for OffsetCommit {
    type Request = WireRequest;
    const NAME: &'static str = "OffsetCommit";
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=10;

    fn handle(ctx: &RequestContext, mut request: WireRequest) -> Reply<OffsetCommitResponse> {
        ctx.record_group(&request.group_id);
        let mut response = CommitResults::new(ctx.version >= IDS_FROM);
        let mut topics = Vec::with_capacity(request.topics.len());
        let generations = mirror_generations(ctx, &request);
        // Otherwise a broker commits offsets only to restore a lost cluster, before the topics exist.
        let is_restore = generations.is_none() && ctx.may_use(&RESTORE_OFFSETS);
        if is_restore || generations.is_some() {
            topics.extend(std::mem::take(&mut request.topics).iter().map(unchecked_topic));
        }
        for topic in std::mem::take(&mut request.topics) {
            topics.extend(filter_existing(ctx, &topic, &mut response));
        }
        if topics.is_empty() {
            return Reply::message(response.into_message());
        }
        let request = OffsetCommitRequest {
            group_id: wire::shared(&request.group_id.0),
            member_id: wire::shared(&request.member_id),
            instance_id: request.group_instance_id.as_ref().map(wire::shared),
            generation: request.generation_id_or_member_epoch,
            retention_ms: Some(request.retention_time_ms).filter(|time| *time != NO_RETENTION),
            missing_group: match ctx.version {
                GROUP_ID_NOT_FOUND_FROM.. => MissingGroup::GroupIdNotFound,
                _ => MissingGroup::IllegalGeneration,
            },
            topics,
        };
        let requested: Vec<RequestedTopic> =
            request.topics.iter().map(RequestedTopic::new).collect();
        let group_id = Arc::clone(&request.group_id);
        let pending = ctx.services.groups.submit(&group_id, ctx.now, |token| match generations {
            Some(generations) => Input::MirrorOffsets(token, request, generations),
            None if is_restore => Input::RestoreOffsets(token, request),
            None => Input::CommitOffsets(token, request),
        });
        wire::coordinator_reply(pending, move |result| {
            match result {
                Ok(GroupReply::CommitOffsets(Ok(outcomes))) => response.add_outcomes(&outcomes),
                Ok(GroupReply::CommitOffsets(Err(error))) | Err(error) => {
                    response.add_error(&requested, error.code());
                }
                Ok(_) => response.add_error(&requested, ErrorCode::CoordinatorNotAvailable),
            }
            response.into_message()
        })
    }
}

/// `None` unless a mirror sent the request.
fn mirror_generations(ctx: &RequestContext, request: &WireRequest) -> Option<Vec<u64>> {
    let field = request.unknown_tagged_fields.get(&MIRROR_OFFSETS.tag())?;
    let generations = field.as_chunks().0.iter().copied().map(u64::from_be_bytes);
    ctx.may_use(&MIRROR_OFFSETS).then(|| generations.collect())
}

/// Converts a topic that may not exist yet.
fn unchecked_topic(topic: &OffsetCommitRequestTopic) -> CommitTopic {
    let partition = |entry: &OffsetCommitRequestPartition| CommitPartition {
        partition: entry.partition_index,
        offset: entry.committed_offset,
        leader_epoch: entry.committed_leader_epoch,
        metadata: entry.committed_metadata.as_ref().map(wire::shared),
    };
    CommitTopic {
        topic: wire::shared(&topic.name.0),
        topic_id: Uuid::nil(),
        partitions: topic.partitions.iter().map(partition).collect(),
    }
}

/// Returns a topic's existing partitions, and adds errors for the others to the response.
pub(super) fn filter_existing(
    ctx: &RequestContext,
    topic: &OffsetCommitRequestTopic,
    response: &mut CommitResults,
) -> Option<CommitTopic> {
    let by_id = response.by_id;
    let topics = &ctx.services.topics;
    let entry = if by_id { topics.by_id(topic.topic_id) } else { topics.by_name(&topic.name.0) };
    let (unknown, code) = match by_id {
        true => (("".into(), topic.topic_id), ErrorCode::UnknownTopicId),
        false => {
            let key = (wire::shared(&topic.name.0), Uuid::nil());
            (key, ErrorCode::UnknownTopicOrPartition)
        }
    };
    let Some(entry) = entry else {
        for partition in &topic.partitions {
            response.add(&unknown.0, unknown.1, partition.partition_index, code);
        }
        return None;
    };
    let exists = |index: i32| entry.has_partition(index);
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    for partition in &topic.partitions {
        let index = partition.partition_index;
        if exists(index) {
            partitions.push(CommitPartition {
                partition: index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata.as_ref().map(wire::shared),
            });
        } else {
            response.add(&entry.name, entry.id, index, ErrorCode::UnknownTopicOrPartition);
        }
    }
    (!partitions.is_empty()).then(|| committed_topic(&entry, partitions))
}

fn committed_topic(entry: &TopicEntry, partitions: Vec<CommitPartition>) -> CommitTopic {
    CommitTopic { topic: Arc::clone(&entry.name), topic_id: entry.id, partitions }
}

/// A topic's requested partitions, kept for an error that applies to all of them.
pub(super) struct RequestedTopic {
    name: Arc<str>,
    id: Uuid,
    partitions: Vec<i32>,
}

impl RequestedTopic {
    pub(super) fn new(topic: &CommitTopic) -> Self {
        Self {
            name: Arc::clone(&topic.topic),
            id: topic.topic_id,
            partitions: topic.partitions.iter().map(|partition| partition.partition).collect(),
        }
    }
}

/// Builds the response. Topics are in the order of their first result.
pub(super) struct CommitResults {
    /// Whether topics are identified by id instead of name.
    by_id: bool,
    topics: Vec<OffsetCommitResponseTopic>,
}

impl CommitResults {
    pub(super) const fn new(by_id: bool) -> Self {
        Self { by_id, topics: Vec::new() }
    }

    fn add(&mut self, name: &Arc<str>, id: Uuid, partition: i32, code: ErrorCode) {
        let by_id = self.by_id;
        let same = |topic: &OffsetCommitResponseTopic| match by_id {
            true => topic.topic_id == id,
            false => *topic.name.0 == **name,
        };
        let outcome = OffsetCommitResponsePartition::default()
            .with_partition_index(partition)
            .with_error_code(code.code());
        // Requests are grouped by topic, so the last topic nearly always matches.
        if let Some(topic) = self.topics.iter_mut().rev().find(|topic| same(topic)) {
            topic.partitions.push(outcome);
            return;
        }
        let topic = OffsetCommitResponseTopic::default().with_partitions(vec![outcome]);
        self.topics.push(match by_id {
            true => topic.with_topic_id(id),
            false => topic.with_name(wire::topic_name(name)),
        });
    }

    pub(super) fn add_outcomes(&mut self, outcomes: &[TopicOutcome]) {
        for topic in outcomes {
            for partition in &topic.partitions {
                let code = partition.error.map_or(ErrorCode::None, |error| error.code());
                self.add(&topic.topic, topic.topic_id, partition.partition, code);
            }
        }
    }

    pub(super) fn add_error(&mut self, requested: &[RequestedTopic], code: ErrorCode) {
        for topic in requested {
            for partition in &topic.partitions {
                self.add(&topic.name, topic.id, *partition, code);
            }
        }
    }

    pub(super) fn into_message(self) -> OffsetCommitResponse {
        OffsetCommitResponse::default().with_topics(self.topics)
    }
}
