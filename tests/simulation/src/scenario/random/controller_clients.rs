//! An admin client on a node's controller listener, as with `--bootstrap-controller`.
//!
//! It checks who is served there during faults. That its connections do not disturb the peer links is left to
//! the run's other checks.

use std::io::{self, ErrorKind};

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_protocol::ErrorCode;

use super::admin::{self, TIMEOUT};
use super::features::Feature;
use super::world::World;
use crate::client::Connection;
use crate::workload::Workload;

const CHECK: &str = "controller-listener";
const PORT: u16 = 9093;
const CONTROLLERS: i8 = 2;

/// Lists the controllers, and changes a config through one of them.
pub(super) async fn run(world: &World) -> io::Result<()> {
    let connect = async |node| Connection::open_at(&Workload::host(node), PORT, TIMEOUT).await;
    let node = world.pick(&world.nodes()).ok_or(ErrorKind::NotFound)?;
    let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
    let cluster = connect(node).await?.call(1, &request, TIMEOUT).await?;
    let code = ErrorCode::from_code(cluster.error_code);
    let listed = Vec::from_iter(cluster.brokers.iter().map(|one| one.broker_id.0));
    let active = cluster.controller_id.0;
    let response = format!("n{node} responds {code:?}, with controller {active} of {listed:?}");
    world.note(&response);
    if world.setup.has(Feature::Secret) {
        if code != ErrorCode::SaslAuthenticationFailed || !listed.is_empty() {
            world.fail(CHECK, format!("despite the cluster secret, {response}"));
        }
        return Ok(());
    }
    if code != ErrorCode::None || !listed.contains(&node) || !listed.contains(&active) {
        world.fail(CHECK, response);
        return Ok(());
    }
    // No run has this many connections.
    let configs = [("max.connections.per.ip", "100000")];
    admin::set_configs_through(world, &mut connect(active).await?, None, &configs).await
}
