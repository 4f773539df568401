//! Leader hints (KIP-951) and the `min.insync.replicas` check for Produce.
//!
//! This module reads leadership and the ISR, and decides neither.

use std::collections::BTreeSet;

use kafka_protocol::messages::produce_response::NodeEndpoint;
use ottla_coordinator::metadata::PartitionImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};

use super::rejection::Rejection;
use crate::api::handler::RequestContext;
use crate::api::wire;
use crate::metadata::topics::TopicEntry;
use crate::services::Services;

pub(super) struct LeaderHints<'a> {
    ctx: &'a RequestContext,
    /// The client is too old for hints, or there are no other brokers.
    is_disabled: bool,
    nodes: BTreeSet<NodeId>,
}

impl<'a> LeaderHints<'a> {
    pub(super) fn new(ctx: &'a RequestContext, from: i16) -> Self {
        let is_disabled = ctx.version < from || ctx.services.cluster().is_none();
        Self { ctx, is_disabled, nodes: BTreeSet::new() }
    }

    pub(super) fn find(&mut self, topic: Uuid, index: i32) -> Option<(NodeId, LeaderEpoch)> {
        if self.is_disabled {
            return None;
        }
        let view = self.ctx.services.leaders.current(topic, index)?;
        let leader = view.leader?;
        self.nodes.insert(leader);
        Some((leader, view.epoch))
    }

    pub(super) fn endpoints(self) -> Vec<NodeEndpoint> {
        let brokers = self.ctx.broker_addresses(&self.nodes);
        brokers
            .into_iter()
            .map(|broker| {
                NodeEndpoint::default()
                    .with_node_id(broker.id.0.into())
                    .with_host(wire::text(&broker.host))
                    .with_port(i32::from(broker.port))
                    .with_rack(broker.rack.as_deref().map(wire::text))
            })
            .collect()
    }
}

/// The effective `min.insync.replicas` of a partition. Replicas that are being added do not raise it.
pub(super) fn effective_min_isr(services: &Services, topic: &TopicEntry, index: i32) -> usize {
    let image = services.metadata.image();
    let state = image.topic_by_id(topic.id).and_then(|topic| topic.partition(PartitionId(index)));
    topic.config.min_in_sync(state.map_or(1, PartitionImage::replication_factor))
}

/// Checks `min.insync.replicas`, which applies to acks=all only. A commit needs a majority regardless.
pub(super) fn check_min_isr(
    ctx: &RequestContext,
    topic: &TopicEntry,
    index: i32,
) -> Result<(), Rejection> {
    let in_sync = ctx.services.leaders.isr_size(topic.id, index).unwrap_or(1);
    if u32::try_from(in_sync).is_ok_and(|count| count >= topic.config.min_insync_replicas) {
        return Ok(());
    }
    let wanted = effective_min_isr(&ctx.services, topic, index);
    if in_sync >= wanted {
        return Ok(());
    }
    Err(Rejection::new(
        ErrorCode::NotEnoughReplicas,
        format!(
            "min.insync.replicas={wanted} of topic {} exceeds the number of in-sync replicas: \
             {in_sync}",
            topic.name
        ),
    ))
}
