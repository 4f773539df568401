//! ShareAcknowledge (key 79), versions 1-2.
//!
//! Behaviour: acknowledges records that a share group member has acquired, without fetching more. The
//! response is sent once the acknowledgements are persisted. A request that closes the session releases the
//! member's other records.
//! Differences from Apache Kafka: none intended.

use std::collections::BTreeSet;

use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_member::{AckResults, PartitionAcks, SessionMember, addresses, leader_hint};
use super::wire;

#[derive(Debug)]
pub(crate) struct ShareAcknowledge;

impl ApiHandler for ShareAcknowledge {
    type Request = ShareAcknowledgeRequest;
    const NAME: &'static str = "ShareAcknowledge";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;

    fn handle(
        ctx: &RequestContext,
        request: ShareAcknowledgeRequest,
    ) -> Reply<ShareAcknowledgeResponse> {
        let group = request.group_id.as_ref().map(|id| &id.0);
        let epoch = request.share_session_epoch;
        let member =
            SessionMember::new(ctx, group, request.member_id.as_ref(), epoch).and_then(|member| {
                if member.opens_session() {
                    // Only ShareFetch can open a session.
                    return Err(ErrorCode::InvalidShareSessionEpoch);
                }
                member.update_session(ctx, &[], &[], false)?;
                Ok(member)
            });
        let member = match member {
            Ok(member) => member,
            Err(code) => return Reply::message(error_response(code)),
        };
        let acks = request.topics.into_iter().flat_map(|topic| {
            let id = topic.topic_id;
            topic.partitions.into_iter().map(move |entry| {
                let batches = entry.acknowledgement_batches.into_iter();
                let batches = batches
                    .map(|entry| (entry.first_offset, entry.last_offset, entry.acknowledge_types));
                PartitionAcks { partition: (id, entry.partition_index), batches: batches.collect() }
            })
        });
        let (ctx, acks) = (ctx.clone(), acks.collect());
        Reply::staged(async move {
            let outcomes = member.acknowledge(&ctx, acks).await;
            if member.closes_session() {
                member.leave(&ctx);
            }
            respond(&ctx, &member, outcomes)
        })
    }
}

fn respond(
    ctx: &RequestContext,
    member: &SessionMember,
    outcomes: AckResults,
) -> ShareAcknowledgeResponse {
    let mut response = ShareAcknowledgeResponse::default();
    let mut nodes = BTreeSet::new();
    for (partition, code) in outcomes {
        let message = (code != ErrorCode::None).then(|| wire::default_message(code)).flatten();
        let mut data = PartitionData::default()
            .with_partition_index(partition.1)
            .with_error_code(code.code())
            .with_error_message(message);
        if let Some((leader, epoch)) = leader_hint(ctx, partition, code) {
            nodes.insert(leader);
            data.current_leader =
                LeaderIdAndEpoch::default().with_leader_id(leader.0).with_leader_epoch(epoch);
        }
        match response.responses.last_mut().filter(|topic| topic.topic_id == partition.0) {
            Some(topic) => topic.partitions.push(data),
            None => response.responses.push(
                ShareAcknowledgeTopicResponse::default()
                    .with_topic_id(partition.0)
                    .with_partitions(vec![data]),
            ),
        }
    }
    let brokers = addresses(ctx, &nodes).into_iter().map(|broker| {
        NodeEndpoint::default()
            .with_node_id(broker.id.0.into())
            .with_host(wire::text(&broker.host))
            .with_port(i32::from(broker.port))
            .with_rack(broker.rack.as_deref().map(wire::text))
    });
    response.node_endpoints = brokers.collect();
    let lock = ctx.services.share_partitions.group_config(&member.group).limits.lock;
    let lock_timeout_ms = i32::try_from(lock.as_millis()).unwrap_or(i32::MAX);
    response.with_acquisition_lock_timeout_ms(lock_timeout_ms)
}

fn error_response(code: ErrorCode) -> ShareAcknowledgeResponse {
    ShareAcknowledgeResponse::default().with_error_code(code.code())
}
