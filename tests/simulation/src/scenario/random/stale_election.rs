//! Elects a replica that has a transaction's records but not its marker, while the other replicas are down.
//!
//! Independent faults almost never do that. The ledger finds the aborted records that are read afterwards, and
//! the final reads a transaction that stays open.

use std::io::{self, ErrorKind};

use ottla_protocol::ErrorCode;

use super::admin::{self, Election};
use super::faults::{self, FOREVER, FaultKind};
use super::world::{World, now, sleep, wait_until};

/// Until the stopped brokers are fenced, and the stale one has registered.
const ELECTION_TIMEOUT: u64 = 7_000;

pub(super) async fn run(world: &World) -> io::Result<()> {
    let mut partitions = world.partitions();
    partitions.retain(|one| one.spec.has_transactions());
    let (partition, began) = (world.pick(&partitions).ok_or(ErrorKind::NotFound)?, now());
    let all = admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?;
    let view = partition.find_in(&all).ok_or(ErrorKind::NotFound)?;
    let mut followers = view.isr.clone();
    followers.retain(|node| *node != view.leader);
    let stale = world.pick(&followers).ok_or(ErrorKind::NotFound)?;
    let is_open = wait_until(2_000, || partition.transaction_at.get() > began).await;
    // Two of these at once would keep each other's replica down.
    let is_running =
        |one: &faults::ActiveFault| one.kind == FaultKind::Kill && one.millis_left > FOREVER / 2;
    if !is_open || world.faults.borrow().iter().any(is_running) {
        return Ok(());
    }
    faults::start(world, FaultKind::Kill, stale, FOREVER);
    let millis_max = partition.spec.transactions.map_or(0, |spec| spec.millis_max);
    sleep(world.below(2 * millis_max.min(5_000))).await;
    for node in view.replicas.iter().filter(|node| **node != stale) {
        faults::start(world, FaultKind::Kill, *node, FOREVER);
    }
    faults::end(world, |one| one.node == stale && is_running(one));
    let deadline = now() + ELECTION_TIMEOUT;
    while now() < deadline {
        sleep(1_000).await;
        if let Ok((ErrorCode::None, _)) = admin::elect(world, view, Election::Unclean).await {
            break;
        }
    }
    faults::end(world, is_running);
    Ok(())
}
