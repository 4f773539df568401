//! Starts a second process on a snapshot of a running broker's disks, at another address.
//!
//! The clone must not serve, the cluster must keep working, and health must report it. This runs in a healthy
//! cluster, because nothing tells a clone from a broker that has moved while the original is silent.

use std::io;

use ottla_balancer::RiskKind;

use super::faults::{self, FaultKind};
use super::machine::{Process, Role};
use super::truth::{DETECTION_MILLIS, describe_outage};
use super::world::{World, now, sleep};
use super::{admin, clients, old_copies};

/// Returns `None` if no clone was started.
pub(super) async fn run(world: &World) -> Option<()> {
    let host = *world.hosts_of(Role::Clone).first()?;
    let original = old_copies::pick_broker(world).await?;
    if let Err(error) = start(world, original, host).await {
        world.fail("run", format!("cloning n{original} failed: {error}"));
    }
    let deadline = now() + DETECTION_MILLIS;
    while now() < deadline {
        sleep(500).await;
        for partition in clients::probe(world, DETECTION_MILLIS).await {
            world.fail("progress-clone", describe_outage(world, &partition));
        }
        if world.machine(host).process.get() == Process::Serving {
            world.fail("safety-clone", format!("the clone of n{original} serves clients"));
        }
    }
    let risks = admin::report(world).await.unwrap_or_default().risks;
    if !risks.iter().any(|one| one.kind == RiskKind::DuplicateNode && one.broker == Some(original))
    {
        world.fail("truth-clone", format!("health does not report the clone of n{original}"));
    }
    world.machine(host).joined.set(false);
    faults::end(world, |fault| fault.node == host);
    faults::start(world, FaultKind::Kill, host, 0);
    Some(())
}

async fn start(world: &World, original: i32, host: i32) -> io::Result<()> {
    old_copies::write_disk(world, host, &old_copies::read_disk(world, original)?)?;
    for _ in 0..world.below(5) {
        clients::probe(world, DETECTION_MILLIS).await;
    }
    world.note(format!("fault: n{host} is a clone of n{original}"));
    world.machine(host).node_id.set(original);
    world.machine(host).joined.set(true);
    Ok(())
}
