//! Relays a peer link through a third node while the direct route between two nodes is cut.
//!
//! Decides when a link changes its route, and forwards the bytes of other nodes' links without inspecting
//! them.
//!
//! Without a relay, two nodes that both reach a majority but not each other disagree on the leaders, the
//! controller fences a working broker, and coordinators cannot reach partition leaders. With one, nothing
//! above the links notices the cut.

use std::time::Duration;

use crate::wire::error::LinkError;
use crate::wire::handshake::{Hello, PeerChannel};
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::NodeId;

use super::connect::{Connected, connect, connect_via};
use super::dial::PeerStream;
use super::shared::{PeerContact, Shared};
use crate::liveness::Liveness;

/// The maximum interval between attempts to find a relay, and the interval between checks of the direct
/// route.
const RETRY_MAX: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 64 << 10;

/// Waits until `node` is silent on the direct route and responds through another node, which is returned.
pub(super) async fn find(
    shared: &Shared,
    node: NodeId,
    contact: &PeerContact,
) -> (NodeId, Connected) {
    let interval = shared.settings.heartbeat_interval;
    // Early enough to establish the new route before the node is suspected.
    let timeout = shared.settings.silence_limit() * 2 / 5;
    let is_cut = || shared.since_last_response(contact) >= timeout && !contact.rejected();
    let mut failures = 0;
    loop {
        let backoff =
            Backoff::new(interval * 2, RETRY_MAX).delay_after((failures / 4).min(4) as u32);
        tokio::time::sleep_until(shared.next_tick(backoff)).await;
        if !is_cut() || PlantedBug::NoRelay.is_active() {
            failures = 0;
            continue;
        }
        let mut relays = shared.addresses.nodes();
        relays.retain(|relay| *relay != node && is_direct(shared, *relay));
        let Some(&relay) = relays.get(failures % relays.len().max(1)) else { continue };
        failures += 1;
        if let Ok(connected) = connect_via(shared, relay, node, PeerChannel::Requests).await {
            // A node that was only paused responds on both routes at once. Its heartbeats do not distinguish
            // the routes, so only a response on the direct connection counts here.
            let reads = contact.response_reads();
            tokio::time::sleep(interval * 5 / 4).await;
            if contact.response_reads() == reads {
                return (relay, connected);
            }
        }
    }
}

/// Waits until `node` can be reached directly again.
pub(super) async fn wait_for_direct_route(shared: &Shared, node: NodeId) -> Connected {
    loop {
        tokio::time::sleep(RETRY_MAX).await;
        if let Some(address) = shared.addresses.address(node)
            && let Ok(connected) =
                connect(shared, &address, Some(node), PeerChannel::Requests).await
        {
            return connected;
        }
    }
}

fn is_direct(shared: &Shared, node: NodeId) -> bool {
    shared.liveness(node) == Liveness::Alive && shared.contact(node).relay().is_none()
}

/// Connects to the relay target named in `handshake`.
///
/// # Errors
/// Both ends must be live members of this cluster, so a caller cannot choose an arbitrary address.
pub(super) async fn open(shared: &Shared, hello: &Hello) -> Result<Box<dyn PeerStream>, LinkError> {
    let is_member = hello.from.cluster.is_some()
        && hello.from.cluster == shared.info().cluster
        && shared.knows_incarnation(&hello.from)
        && shared.liveness(hello.from.node) == Liveness::Alive;
    let target = hello.to.filter(|to| is_member && is_direct(shared, *to));
    let address = target.and_then(|to| shared.addresses.address(to)).ok_or(LinkError::NoRoute)?;
    let limit = shared.settings.silence_limit();
    let dialled = tokio::time::timeout(limit, shared.dial.dial(&address)).await;
    Ok(dialled.map_err(|_| LinkError::ConnectTimeout(limit))??)
}

/// Copies bytes in both directions until either end closes or is suspected.
pub(super) async fn forward(
    shared: &Shared,
    hello: &Hello,
    mut caller: Box<dyn PeerStream>,
    mut target: Box<dyn PeerStream>,
) -> LinkError {
    let ends = [Some(hello.from.node), hello.to];
    let lost = async {
        while ends.iter().flatten().all(|node| shared.liveness(*node) == Liveness::Alive) {
            tokio::time::sleep_until(shared.next_tick(shared.settings.heartbeat_interval)).await;
        }
    };
    let copying = tokio::io::copy_bidirectional_with_sizes(
        &mut caller,
        &mut target,
        BUFFER_BYTES,
        BUFFER_BYTES,
    );
    tokio::select! {
        biased;
        () = shared.stopped() => LinkError::Stopping,
        () = lost => LinkError::NoRoute,
        copied = copying => copied.err().map_or(LinkError::Closed, LinkError::Io),
    }
}
