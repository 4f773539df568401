//! Checks a Produce request's fields, before any coordinator call or record validation.
//!
//! Rejects invalid requests, resolves the topics, and checks that this broker leads the partitions.
//! `append` validates the records, under the topic's config at that time.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::metadata::{MirrorPhase, MirrorTopic};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_storage::AppendOrigin;

use super::rejection::Rejection;
use super::state::{Acks, PartitionWrite, ProduceState, Stage, TopicWrite};
use super::transactions;
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;
use crate::net::client_state::batch_order::{BatchSequence, OrderKey};
use crate::net::inbound::SMALL_FRAME_MAX;

const IDS_FROM: i16 = 13;

/// A client with this id may write to internal topics, as in Kafka. Restore tools use it.
const ADMIN_CLIENT: &str = "__admin_client";

pub(super) fn check_request(ctx: &RequestContext, request: ProduceRequest) -> ProduceState {
    let (acks, request_error) = match request.acks {
        0 => (Acks::None, None),
        1 => (Acks::Leader, None),
        -1 => (Acks::All, None),
        other => {
            let text = format!("acks={other} is invalid: use 0, 1 or -1 (all)");
            (Acks::Leader, Some(Rejection::new(ErrorCode::InvalidRequiredAcks, text)))
        }
    };
    let request_error = transactions::request_error(&request).or(request_error);
    let topic = |mut wire_topic: TopicProduceData| {
        let data = std::mem::take(&mut wire_topic.partition_data);
        if ctx.frame_bytes > SMALL_FRAME_MAX {
            // These are slices, which would keep the frame in memory until the commit.
            wire_topic.name.0 = StrBytes::from_string(wire_topic.name.0.to_string());
            wire_topic.unknown_tagged_fields.clear();
        }
        let found = request_error.clone().map_or_else(|| find_topic(ctx, &wire_topic), Err);
        if let Ok(entry) = &found {
            entry.metrics.produce_requests.inc();
        }
        let partitions =
            data.into_iter().map(|data| check_partition(ctx, &wire_topic, found.as_ref(), data));
        let partitions = partitions.collect();
        TopicWrite { wire_topic, entry: found.ok(), partitions }
    };
    ProduceState {
        acks,
        timeout: Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0)),
        transactional_id: request.transactional_id,
        topics: request.topic_data.into_iter().map(topic).collect(),
    }
}

fn find_topic(
    ctx: &RequestContext,
    topic: &TopicProduceData,
) -> Result<Arc<TopicEntry>, Rejection> {
    let topics = &ctx.services.topics;
    let entry = if ctx.version >= IDS_FROM {
        topics.by_id(topic.topic_id).ok_or_else(|| Rejection::from(ErrorCode::UnknownTopicId))?
    } else {
        let unknown = || Rejection::from(ErrorCode::UnknownTopicOrPartition);
        topics.by_name(&topic.name.0).ok_or_else(unknown)?
    };
    if entry.is_internal() && ctx.client_id.as_deref() != Some(ADMIN_CLIENT) {
        let message = format!("Cannot append to internal topic {}", entry.name);
        return Err(Rejection::new(ErrorCode::InvalidTopicException, message));
    }
    if ctx.services.registry.protects(&entry.name) {
        return Err(Rejection::new(
            ErrorCode::InvalidTopicException,
            ottla_coordinator::metadata::SCHEMAS_REFUSAL.to_owned(),
        ));
    }
    Ok(entry)
}

/// During a cutover the error is one that clients retry.
#[cold]
fn check_mirror(entry: &TopicEntry, mirror: &MirrorTopic, index: i32) -> Result<(), Rejection> {
    let code = match mirror.phase {
        MirrorPhase::Mirroring | MirrorPhase::Paused | MirrorPhase::FailingBack => {
            ErrorCode::PolicyViolation
        }
        _ if entry.is_read_only(index) => ErrorCode::NotEnoughReplicas,
        _ => return Ok(()),
    };
    Err(Rejection::new(code, mirror.refusal(&entry.name)))
}

fn check_partition(
    ctx: &RequestContext,
    wire_topic: &TopicProduceData,
    found: Result<&Arc<TopicEntry>, &Rejection>,
    PartitionProduceData { index, records, .. }: PartitionProduceData,
) -> PartitionWrite {
    let sequence = records.as_deref().and_then(BatchSequence::parse);
    let check = || {
        let entry = found.map_err(Clone::clone)?;
        let key = || OrderKey::new(ctx.connection.id, wire_topic, index);
        let missing =
            |sequence| ctx.services.batch_order.earlier_rejection(key, sequence, ctx.now.mono);
        if let Some(code) = sequence.as_ref().and_then(missing) {
            return Err(Rejection::after_rejected_batch(code));
        }
        let partition =
            entry.leader_partition(index).map_err(|error| Rejection::from(error.code()))?;
        if let Some(mirror) = &entry.mirror {
            check_mirror(entry, mirror, index)?;
        }
        let records = records.ok_or_else(|| {
            Rejection::new(ErrorCode::InvalidRecord, "the records field is null".to_owned())
        })?;
        Ok(Stage::Checked { partition, records, origin: AppendOrigin::Client, validated: None })
    };
    match check() {
        Ok(stage) => PartitionWrite { index, sequence, stage },
        Err(rejection) => {
            let entry = found.ok().map(|entry| &**entry);
            PartitionWrite::rejected(ctx, (wire_topic, entry), (index, sequence), rejection)
        }
    }
}
