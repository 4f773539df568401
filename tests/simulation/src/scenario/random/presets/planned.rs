//! The presets in which leaders change only by plan: a mirror starts, each broker restarts, and leaders
//! return; or a broker stops while all disks are slow.
//!
//! No Metadata response may show a partition with three replicas and no leader.

use std::io::{self, Error, ErrorKind};
use std::rc::Rc;

use tokio::task::spawn_local;

use crate::scenario::random::admin::{self, Election, PartitionView, check_code, connect_to};
use crate::scenario::random::faults::{self, FOREVER, FaultKind, VERY_SLOW};
use crate::scenario::random::machine::Process;
use crate::scenario::random::world::{World, retry, sleep, wait_until};

const TIMEOUT: u64 = 35_000;
/// A mirrored partition's second leader has at least this epoch.
const MIRROR_EPOCH_MIN: i32 = 100_000;

/// Starts asking every broker for its metadata, without a pause.
pub(super) fn watch(world: &Rc<World>) {
    for node in world.members() {
        let world = Rc::clone(world);
        spawn_local(async move {
            loop {
                let _stopped = watch_one(&world, node).await;
                sleep(20).await;
            }
        });
    }
}

async fn watch_one(world: &World, node: i32) -> io::Result<()> {
    let mut connection = connect_to(node).await?;
    loop {
        let partitions = admin::view(&mut connection).await?.partitions;
        for one in partitions.iter().filter(|one| one.replicas.len() == 3 && one.leader < 0) {
            world.fail("leaderless", format!("n{node} shows {one}"));
        }
    }
}

/// Waits until all partitions with three replicas are in sync and pass `holds`, and returns them.
async fn await_all(
    world: &World,
    holds: impl Fn(&PartitionView) -> bool,
) -> io::Result<Vec<PartitionView>> {
    retry(TIMEOUT, async || {
        let mut all =
            admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?.partitions;
        all.retain(|one| one.replicas.len() == 3);
        match all.iter().find(|one| one.isr.len() < 3 || !holds(one)) {
            Some(one) => Err(Error::other(format!("still waiting for {one}"))),
            None => Ok(all),
        }
    })
    .await
}

pub(super) async fn run(world: &World) -> io::Result<()> {
    check_code(connect_to(1).await?.create_topic("planned", (6, 3), &[]).await?)?;
    let is_raised = |one: &PartitionView| one.epoch >= MIRROR_EPOCH_MIN;
    await_all(world, |one| world.mirror_topic(&one.topic).is_none() || is_raised(one)).await?;
    for node in world.members() {
        let (machine, stops) = (world.machine(node), world.machine(node).stops.get());
        faults::start(world, FaultKind::CleanStop, node, 1_000);
        let is_back = || machine.stops.get() > stops && machine.process.get() == Process::Serving;
        wait_until(TIMEOUT, is_back).await.then_some(()).ok_or(ErrorKind::TimedOut)?;
        for partition in await_all(world, |_| true).await? {
            admin::request_election(world, &partition, Election::Preferred).await?;
        }
    }
    Ok(())
}

pub(super) async fn stop_on_slow_disks(world: &World) -> io::Result<()> {
    check_code(connect_to(1).await?.create_topic("planned", (24, 3), &[]).await?)?;
    let before = await_all(world, |_| true).await?;
    for node in world.nodes() {
        faults::start_exactly(world, FaultKind::SlowSyncs, (node, node), VERY_SLOW, FOREVER);
    }
    // The brokers need a few seconds of flushes to know their delay.
    let mut connection = connect_to(1).await?;
    for number in 0..8 {
        let name = format!("t{number}");
        check_code(connection.create_topic(&name, (1, 1), &[]).await?)?;
    }
    let node = world.pick_broker();
    let (machine, stops) = (world.machine(node), world.machine(node).stops.get());
    faults::start(world, FaultKind::CleanStop, node, 1_000);
    let has_stopped = || machine.stops.get() > stops;
    wait_until(TIMEOUT, has_stopped).await.then_some(()).ok_or(ErrorKind::TimedOut)?;
    faults::end(world, |fault| fault.kind == FaultKind::SlowSyncs);
    for (old, new) in before.iter().zip(await_all(world, |_| true).await?) {
        if new.epoch > old.epoch + 2 {
            world.fail("elections", format!("{old} became {new}"));
        }
    }
    Ok(())
}
