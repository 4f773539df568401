//! ShareAcknowledge (key 79), versions 1-2.
//!
//! Behaviour: acknowledges records that a share group member has acquired, without fetching more. The
//! response is sent once the acknowledgements are persisted. A request that closes the session releases the
//! member's other records.
//! Differences from Apache Kafka: none intended.

use std::collections::BTreeSet;

use kafka_protocol::messages::ShareAcknowledgeResponse as Fields;
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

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
        let fields = request.fields;
        let group = fields.group_id.as_ref().map(|id| &id.0);
        let epoch = fields.share_session_epoch;
        let member =
            SessionMember::new(ctx, group, fields.member_id.as_ref(), epoch).and_then(|member| {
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
        let acks = fields.topics.into_iter().flat_map(|topic| {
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
    let (mut fields, mut nodes) = (Fields::default(), BTreeSet::new());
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
        match fields.responses.last_mut().filter(|topic| topic.topic_id == partition.0) {
            Some(topic) => topic.partitions.push(data),
            None => fields.responses.push(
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
    fields.node_endpoints = brokers.collect();
    let lock = ctx.services.share_partitions.group_config(&member.group).limits.lock;
    let lock_timeout_ms = i32::try_from(lock.as_millis()).unwrap_or(i32::MAX);
    ShareAcknowledgeResponse { fields, lock_timeout_ms }
}

fn error_response(code: ErrorCode) -> ShareAcknowledgeResponse {
    let fields = Fields::default().with_error_code(code.code());
    ShareAcknowledgeResponse { fields, lock_timeout_ms: 0 }
}
