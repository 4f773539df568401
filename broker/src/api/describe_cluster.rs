//! DescribeCluster (key 60), versions 0-2.
//!
//! Behaviour: returns the brokers' addresses for the client's listener, the controller and the cluster id
//! (KIP-700). A controller listener returns the controllers instead (KIP-919).
//! Version 2 can include fenced brokers (KIP-1073). Ottla's tagged fields carry a request for this broker's
//! backup (`ottla_backup::status`), its clients, the balancer, mirrors, Iceberg tables or the schema
//! registry. The response to a registry request has nothing else.
//! Differences from Apache Kafka: none intended.

mod backup;
mod balancer;
mod clients;
mod controllers;
mod mirroring;
mod service_calls;
mod tables;

use std::sync::Arc;

use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use ottla_coordinator::metadata::{BrokerImage, MetadataImage};
use ottla_protocol::error_code::ErrorCode;
use ottla_registry_server::{Caller, RestRequest};
use ottla_security::Principal;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;
use crate::backup_status::BackupRequest;
use crate::services::controller_for_clients;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

#[derive(Debug)]
pub(crate) struct DescribeCluster;

impl ApiHandler for DescribeCluster {
    type Request = DescribeClusterRequest;
    const NAME: &'static str = "DescribeCluster";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(
        ctx: &RequestContext,
        request: DescribeClusterRequest,
    ) -> Reply<DescribeClusterResponse> {
        if ctx.connection.client.has_controller_apis_only()
            || (request.endpoint_type == CONTROLLERS && ctx.is_on_controller_listener())
        {
            let response = endpoint_error(ctx, &request, CONTROLLERS);
            return Reply::message(
                response.unwrap_or_else(|| controllers::describe(ctx, &request)),
            );
        }
        match RestRequest::from_kafka(&request) {
            Some(Ok(request)) => return call_registry(ctx, request),
            Some(Err(refusal)) => return Reply::message(refusal.to_kafka()),
            None => {}
        }
        let services =
            [service_calls::respond, clients::respond, mirroring::respond, tables::respond];
        if let Some(reply) = services.iter().find_map(|respond| respond(ctx, &request)) {
            return reply;
        }
        if let Some(response) = endpoint_error(ctx, &request, BROKERS) {
            return Reply::message(response);
        }
        let image = ctx.services.metadata.image();
        let mut brokers: Vec<DescribeClusterBroker> = ctx
            .services
            .endpoints
            .brokers_for(&ctx.connection, &image)
            .into_iter()
            .map(|broker| {
                DescribeClusterBroker::default()
                    .with_broker_id(BrokerId(broker.id.0))
                    .with_host(wire::text(&broker.host))
                    .with_port(i32::from(broker.port))
                    .with_rack(broker.rack.as_deref().map(wire::text))
            })
            .collect();
        let listed: Vec<_> = brokers.iter().map(|broker| broker.broker_id).collect();
        let (active, me) = (ctx.services.controller_id(), ctx.services.node_id);
        if request.include_fenced_brokers {
            brokers.extend(fenced_brokers(&image, &ctx.connection.listener));
        }
        let operations = if request.include_cluster_authorized_operations {
            wire::CLUSTER_OPERATIONS
        } else {
            wire::OPERATIONS_OMITTED
        };
        let response = DescribeClusterResponse::default()
            .with_cluster_id(wire::text(image.cluster_id()))
            .with_controller_id(controller_for_clients(active, me, &listed))
            .with_brokers(brokers)
            .with_cluster_authorized_operations(operations);
        if let Some(request) = BackupRequest::from_kafka(&request) {
            return backup::respond(ctx, request, response);
        }
        match request.unknown_tagged_fields.get(&ottla_balancer::admin::TAG) {
            Some(field) => balancer::respond(ctx, field, response),
            None => Reply::message(response),
        }
    }
}

fn fenced_brokers(image: &MetadataImage, listener: &str) -> Vec<DescribeClusterBroker> {
    let fenced = image.brokers().filter(|broker| broker.fenced);
    let describe = |broker: &Arc<BrokerImage>| {
        let registration = &broker.registration;
        let end = registration.endpoints.iter().find(|end| end.listener == listener)?;
        Some(
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(registration.id.0))
                .with_host(wire::text(&end.host))
                .with_port(i32::from(end.port))
                .with_rack(registration.rack.as_deref().map(wire::text))
                .with_is_fenced(true),
        )
    };
    fenced.filter_map(describe).collect()
}

/// The response to a client that wants another type of endpoint than the one that it has `reached`.
fn endpoint_error(
    ctx: &RequestContext,
    request: &DescribeClusterRequest,
    reached: i8,
) -> Option<DescribeClusterResponse> {
    let name = |kind| if kind == BROKERS { "BROKER" } else { "CONTROLLER" };
    let (code, message) = match request.endpoint_type {
        wanted if wanted == reached => return None,
        wanted @ (BROKERS | CONTROLLERS) => (
            ErrorCode::MismatchedEndpointType,
            format!(
                "The request was sent to an endpoint of type {}, but we wanted an endpoint of type {}",
                name(reached),
                name(wanted)
            ),
        ),
        other => (ErrorCode::UnsupportedEndpointType, format!("Unsupported endpoint type {other}")),
    };
    // Clients of version 0 know neither code.
    let code = if ctx.version == 0 { ErrorCode::InvalidRequest } else { code };
    let response = DescribeClusterResponse::default().with_error_code(code.code());
    Some(response.with_error_message(Some(wire::text(&message))))
}

/// The reply is held, so that a connection has one such request in progress, as with HTTP.
fn call_registry(ctx: &RequestContext, request: RestRequest) -> Reply<DescribeClusterResponse> {
    let principal = Principal::clone(&ctx.connection.client.session().principal());
    let caller = Caller { principal, address: ctx.connection.peer.ip() };
    let registry = Arc::clone(&ctx.services.registry);
    Reply::Held(Box::pin(async move {
        Reply::message(registry.execute(&caller, request).await.to_kafka())
    }))
}
