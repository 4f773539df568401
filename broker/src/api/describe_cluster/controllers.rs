//! DescribeCluster on a controller listener: the metadata of `--bootstrap-controller` (KIP-919).
//!
//! Lists the voters of the metadata quorum, and the responding node. As in Kafka, the client needs the
//! permission to alter the cluster.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_security::acl::Operation;

use crate::api::handler::RequestContext;
use crate::api::wire;

pub(super) fn describe(
    ctx: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default().with_endpoint_type(request.endpoint_type);
    if ctx.permissions().is_some_and(|permissions| !permissions.may_cluster(Operation::Alter)) {
        let message = "A client of a controller listener needs the permission to alter the cluster";
        return response
            .with_error_code(ErrorCode::ClusterAuthorizationFailed.code())
            .with_error_message(Some(wire::text(message)));
    }
    let mut nodes = BTreeSet::from([ctx.services.node_id]);
    if let Some(cluster) = ctx.services.cluster() {
        nodes.extend(cluster.metadata.membership().voter_ids().map(|voter| voter.node));
    }
    let controllers: Vec<_> = nodes.into_iter().filter_map(|node| controller(ctx, node)).collect();
    // Without an active controller, a client would wait for one and send nothing. This node can still
    // describe itself, change its log levels, and forward the other requests.
    let active = ctx.services.controller_id();
    let is_listed = controllers.iter().any(|listed| listed.broker_id.0 == active.0);
    let named = if is_listed { active } else { ctx.services.node_id };
    let operations = if request.include_cluster_authorized_operations {
        wire::CLUSTER_OPERATIONS
    } else {
        wire::OPERATIONS_OMITTED
    };
    response
        .with_cluster_id(wire::text(ctx.services.metadata.image().cluster_id()))
        .with_controller_id(BrokerId(named.0))
        .with_brokers(controllers)
        .with_cluster_authorized_operations(operations)
}

fn controller(ctx: &RequestContext, node: NodeId) -> Option<DescribeClusterBroker> {
    let (host, port) = match ctx.services.controller_endpoint(node) {
        Some(endpoint) if ctx.services.cluster().is_some() => (endpoint.host, endpoint.port),
        _ if node == ctx.services.node_id => {
            let local = ctx.services.endpoints.local_for(&ctx.connection);
            (local.host, local.port)
        }
        _ => return None,
    };
    let controller = DescribeClusterBroker::default().with_broker_id(BrokerId(node.0));
    Some(controller.with_host(wire::text(&host)).with_port(i32::from(port)))
}
