//! Checks that an advertised address leads to the broker that advertises it.
//!
//! Invariant: the cluster id and the broker id come from the connection to that address.

use std::time::Duration;

use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use ottla_client::connection::Connection;
use ottla_client::error::ClientError;
use ottla_client::metadata::{BrokerView, ClusterView};
use ottla_client::text;
use ottla_protocol::error_code::ErrorCode;

use super::{Outcome, Step};

/// From this version on, ApiVersions fails unless it names the broker that receives it (KIP-1242).
const NAMES_BROKER_FROM: i16 = 5;
const FIX: &str = "in advertised.listeners, give each broker an address that leads only to that broker; \
                   a shared address works only for bootstrapping";

/// The server behind an address.
enum Identity {
    Expected,
    /// A broker of the right cluster, which cannot confirm its id.
    Unconfirmed,
    OtherBroker(Option<i32>),
    OtherCluster(Option<String>),
}

/// Completes the step of a broker whose address is reachable.
pub(super) async fn check(
    step: Step,
    view: &ClusterView,
    broker: &BrokerView,
    connection: Connection,
    timeout: Duration,
) -> Step {
    let apis = connection.api_versions().api_keys.len();
    let cluster = view.cluster_id.as_deref().unwrap_or("?");
    let reachable = format!("reachable, {apis} APIs, cluster {cluster}");
    let sharing: Vec<String> = view.brokers_at(broker).iter().map(i32::to_string).collect();
    let detail = match identify(&connection, view, broker.id, timeout).await {
        // A load balancer may have picked the right broker by chance.
        _ if sharing.len() > 1 => {
            format!("brokers {} advertise the same address", sharing.join(", "))
        }
        Ok(Identity::Unconfirmed) if view.brokers.len() > 1 => {
            return Step { detail: reachable + "; the broker cannot confirm its id", ..step };
        }
        Ok(Identity::Expected | Identity::Unconfirmed) => {
            return Step { detail: reachable, ..step };
        }
        Ok(Identity::OtherBroker(Some(id))) => {
            format!("leads to broker {id}, not to broker {}", broker.id)
        }
        Ok(Identity::OtherBroker(None)) => format!("does not lead to broker {}", broker.id),
        Ok(Identity::OtherCluster(id)) => {
            format!("leads to cluster {}, not to {cluster}", id.as_deref().unwrap_or("?"))
        }
        Err(error) => return Step { result: Outcome::Failed, detail: error.to_string(), ..step },
    };
    Step { result: Outcome::Failed, detail, ..step }.fix(FIX)
}

async fn identify(
    connection: &Connection,
    view: &ClusterView,
    expected: i32,
    timeout: Duration,
) -> Result<Identity, ClientError> {
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    let version = connection.version_of::<MetadataRequest>()?;
    let cluster_id = connection.call(version, &request, timeout).await?.cluster_id;
    if cluster_id.as_deref() != view.cluster_id.as_deref() {
        return Ok(Identity::OtherCluster(cluster_id.map(|id| id.to_string())));
    }
    if !connection.version_of::<ApiVersionsRequest>().is_ok_and(|max| max >= NAMES_BROKER_FROM) {
        return Ok(Identity::Unconfirmed);
    }
    let mut request = ApiVersionsRequest::default()
        .with_cluster_id(cluster_id)
        .with_client_software_name(text("ottla"))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    let others = view.brokers.iter().map(|broker| broker.id).filter(|id| *id != expected);
    for id in std::iter::once(expected).chain(others) {
        request.node_id = id;
        let response = connection.call(NAMES_BROKER_FROM, &request, timeout).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None if id == expected => return Ok(Identity::Expected),
            ErrorCode::None => return Ok(Identity::OtherBroker(Some(id))),
            ErrorCode::RebootstrapRequired => {}
            _ => return Ok(Identity::Unconfirmed),
        }
    }
    Ok(Identity::OtherBroker(None))
}
