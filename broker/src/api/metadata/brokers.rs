//! The brokers and the controller that a Metadata response lists.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::{BrokerId, MetadataResponse};
use ottla_coordinator::metadata::{BrokerImage, MetadataImage};
use ottla_protocol::extensions::ACTIVE_CONTROLLER;

use crate::api::handler::RequestContext;
use crate::api::wire;
use crate::services::controller_for_clients;

pub(super) fn brokers_and_controller(
    ctx: &RequestContext,
    image: &MetadataImage,
) -> MetadataResponse {
    let (brokers, active) = (brokers(ctx, image), ctx.services.controller_id());
    let listed: Vec<_> = brokers.iter().map(|broker| broker.node_id).collect();
    let controller = controller_for_clients(active, ctx.services.node_id, &listed);
    let response = MetadataResponse::default().with_brokers(brokers).with_controller_id(controller);
    if controller.0 == active.0 {
        return response;
    }
    let field = Bytes::copy_from_slice(&active.0.to_be_bytes());
    response.with_unknown_tagged_field(ACTIVE_CONTROLLER.tag(), field)
}

/// How long a broker stays listed for librdkafka after a controlled shutdown. If one response both removes a
/// broker and names its partitions' new leaders, librdkafka notices some of them only a second later. Other
/// clients must not see it: Kafka's admin tools wait for every listed broker until they time out.
const STOPPED_BROKER_GRACE: Duration = Duration::from_secs(3);

fn brokers(ctx: &RequestContext, image: &MetadataImage) -> Vec<MetadataResponseBroker> {
    let cluster = ctx.services.cluster();
    let just_stopped = |broker: &BrokerImage| {
        broker.in_controlled_shutdown
            && ctx.connection.client.is_librdkafka()
            && cluster.is_some_and(|cluster| {
                cluster.peers.silent_for(broker.registration.id) < STOPPED_BROKER_GRACE
            })
    };
    ctx.services
        .endpoints
        .brokers_matching(&ctx.connection, image, |broker| !broker.fenced || just_stopped(broker))
        .into_iter()
        .map(|broker| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(broker.id.0))
                .with_host(wire::text(&broker.host))
                .with_port(i32::from(broker.port))
                .with_rack(broker.rack.as_deref().map(wire::text))
        })
        .collect()
}
