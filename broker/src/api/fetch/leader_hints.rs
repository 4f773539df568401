//! Adds leader hints to a Fetch response for the partitions that this broker does not lead.
//!
//! A hint has the current leader and its endpoint (KIP-951). This module does not decide leadership.

use std::collections::BTreeSet;

use kafka_protocol::messages::fetch_response::{FetchResponse, LeaderIdAndEpoch, NodeEndpoint};

use super::read::PartitionFetch;
use crate::api::handler::RequestContext;
use crate::api::wire;
use crate::cluster::leaders::PartitionView;
use crate::net::client_state::fetch_sessions::PartitionKey;

/// From this version on a response names a partition's current leader.
const CURRENT_LEADER_FROM: i16 = 12;
/// From this version on a response has the leader's endpoint.
const ENDPOINTS_FROM: i16 = 16;

/// The current leaders of the partitions that this broker does not lead.
pub(super) fn current_leaders(
    ctx: &RequestContext,
    results: &[PartitionFetch],
) -> Vec<(PartitionKey, PartitionView)> {
    if ctx.version < CURRENT_LEADER_FROM || ctx.services.cluster().is_none() {
        return Vec::new();
    }
    let found = results.iter().filter_map(|result| {
        let (topic, partition) = result.needing_leader_hint()?;
        let view = ctx.services.leaders.current(topic, partition)?;
        Some((result.key.clone(), view))
    });
    found.collect()
}

pub(super) fn add_to_response(
    ctx: &RequestContext,
    response: &mut FetchResponse,
    leaders: Vec<(PartitionKey, PartitionView)>,
) {
    let mut nodes = BTreeSet::new();
    for (key, view) in leaders {
        let Some(leader) = view.leader else { continue };
        let topics = response
            .responses
            .iter_mut()
            .filter(|topic| topic.topic_id == key.topic_id && *topic.topic.0 == *key.topic);
        let mut partitions = topics.flat_map(|topic| &mut topic.partitions);
        if let Some(data) = partitions.find(|data| data.partition_index == key.partition) {
            data.current_leader = LeaderIdAndEpoch::default()
                .with_leader_id(leader.0.into())
                .with_leader_epoch(view.epoch.0);
            nodes.insert(leader);
        }
    }
    if ctx.version < ENDPOINTS_FROM {
        return;
    }
    let brokers = ctx.broker_addresses(&nodes);
    response.node_endpoints = brokers
        .into_iter()
        .map(|broker| {
            NodeEndpoint::default()
                .with_node_id(broker.id.0.into())
                .with_host(wire::text(&broker.host))
                .with_port(i32::from(broker.port))
                .with_rack(broker.rack.as_deref().map(wire::text))
        })
        .collect();
}
