//! Adds dedicated controllers that no node's configuration lists, and checks that the cluster can do without
//! the others.

use std::io;

use ottla_protocol::ErrorCode;

use super::faults::{self, FOREVER, FaultKind};
use super::features::Feature;
use super::machine::Role;
use super::world::{World, retry, sleep};
use super::{START_TIMEOUT, actions, admin, truth};
use crate::voters;

/// How many controllers can be added.
pub(super) const SPARES: i32 = 2;

/// The controllers that formed the cluster. Only these are bootstrap servers.
pub(super) fn initial(world: &World) -> Vec<i32> {
    let mut controllers = world.hosts_of(Role::Controller);
    controllers.truncate(world.setup.voters.unsigned_abs() as usize);
    controllers
}

/// Starts the next spare controller, and makes it a voter.
pub(super) async fn add_next(world: &World) -> io::Result<()> {
    let mut spares = world.hosts_of(Role::Controller).into_iter();
    let Some(node) = spares.find(|id| !world.machine(*id).joined.get()) else { return Ok(()) };
    retry(5_000, async || add(world, node).await).await
}

async fn add(world: &World, node: i32) -> io::Result<()> {
    if !world.machine(node).joined.replace(true) {
        world.note(format!("start controller {node}"));
    }
    let mut connection = admin::connect(world).await?;
    let (voters, observers) = voters::describe(&mut connection).await?;
    if voters.iter().any(|voter| voter.node == node) {
        return Ok(());
    }
    let observer = observers.into_iter().find(|observer| observer.node == node);
    let observer = observer.ok_or_else(|| io::Error::other(format!("n{node} is no observer")))?;
    let code = ErrorCode::from_code(voters::add(&mut connection, observer).await?);
    world.note(format!("add voter n{node}: {code:?}"));
    admin::check_code(code)
}

/// Stops an initial controller that may stop, just after all spares have become voters. The others may restart
/// meanwhile. Returns `None` if no node was stopped.
pub(super) async fn check(world: &World) -> Option<()> {
    world.setup.has(Feature::NewControllers).then_some(())?;
    let initial = initial(world);
    let mut added = world.hosts_of(Role::Controller);
    added.retain(|node| !initial.contains(node));
    for &node in &added {
        if let Err(error) = retry(START_TIMEOUT, async || add(world, node).await).await {
            world.fail("progress-controllers", format!("n{node} is not added: {error}"));
            return None;
        }
    }
    let stopped = world.pick(&initial)?;
    let verdict = truth::ask_may_stop(world, stopped).await?;
    verdict.warnings.is_empty().then_some(())?;
    faults::start(world, FaultKind::Kill, stopped, FOREVER);
    if world.one_in(2) {
        added.iter().for_each(|node| faults::start(world, FaultKind::PowerLoss, *node, FOREVER));
        sleep(world.below(2_000) + 20).await;
        faults::end(world, |fault| fault.kind == FaultKind::PowerLoss);
    }
    sleep(20).await;
    let change = async || actions::throttle(world, actions::UNTHROTTLED).await;
    if let Err(error) = retry(START_TIMEOUT, change).await {
        world.fail("progress-controllers", format!("no controller without n{stopped}: {error}"));
    }
    Some(())
}
