//! ShareAcknowledge (key 79), versions 1-2.
//!
//! Behaviour: says what became of records that a member of a share group has, without fetching more. It is
//! answered once that is kept. A request that ends the session lets go of everything else.
//! Differences from Apache Kafka: none intended.

use std::collections::BTreeSet;

use kafka_protocol::messages::ShareAcknowledgeResponse as Fields;
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::sharing::{Member, Outcomes, Said, addresses, leader_of};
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
        let member = Member::of(ctx, group, fields.member_id.as_ref(), epoch).and_then(|member| {
            if member.begins() {
                // A session begins with a fetch.
                return Err(ErrorCode::InvalidShareSessionEpoch);
            }
            member.session(ctx, &[], &[], false)?;
            Ok(member)
        });
        let member = match member {
            Ok(member) => member,
            Err(code) => return Reply::message(refused(code)),
        };
        let said = fields.topics.into_iter().flat_map(|topic| {
            let id = topic.topic_id;
            topic.partitions.into_iter().map(move |of| {
                let batches = of.acknowledgement_batches.into_iter();
                let batches =
                    batches.map(|of| (of.first_offset, of.last_offset, of.acknowledge_types));
                Said { partition: (id, of.partition_index), batches: batches.collect() }
            })
        });
        let (ctx, said) = (ctx.clone(), said.collect());
        Reply::staged(async move {
            let outcomes = member.acknowledge(&ctx, said).await;
            if member.ends() {
                member.part(&ctx);
            }
            respond(&ctx, &member, outcomes)
        })
    }
}

fn respond(ctx: &RequestContext, member: &Member, outcomes: Outcomes) -> ShareAcknowledgeResponse {
    let (mut fields, mut nodes) = (Fields::default(), BTreeSet::new());
    for (of, code) in outcomes {
        let message = (code != ErrorCode::None).then(|| wire::words(code)).flatten();
        let mut data = PartitionData::default()
            .with_partition_index(of.1)
            .with_error_code(code.code())
            .with_error_message(message);
        if let Some((leader, epoch)) = leader_of(ctx, of, code) {
            nodes.insert(leader);
            data.current_leader =
                LeaderIdAndEpoch::default().with_leader_id(leader.0).with_leader_epoch(epoch);
        }
        match fields.responses.last_mut().filter(|topic| topic.topic_id == of.0) {
            Some(topic) => topic.partitions.push(data),
            None => fields.responses.push(
                ShareAcknowledgeTopicResponse::default()
                    .with_topic_id(of.0)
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
    let lock = ctx.services.sharing.rules(&member.group).limits.lock;
    let lock_ms = i32::try_from(lock.as_millis()).unwrap_or(i32::MAX);
    ShareAcknowledgeResponse { fields, lock_ms }
}

fn refused(code: ErrorCode) -> ShareAcknowledgeResponse {
    let fields = Fields::default().with_error_code(code.code());
    ShareAcknowledgeResponse { fields, lock_ms: 0 }
}
