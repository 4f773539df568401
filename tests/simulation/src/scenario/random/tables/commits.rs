//! The scenario `commits`: one fault at one store step of a table's round, compaction, expiry or sweep.
//!
//! All cases have the same history up to their fault, so consecutive ones leave out no step.

use super::checks::{self, Goal};
use super::reader::{VERSIONS_KEPT, latest_version};
use super::{SNAPSHOT_RETENTION, Table, all};
use crate::scenario::random::faults::{self, FOREVER, FaultKind};
use crate::scenario::random::world::{World, now, sleep};
use crate::scenario::random::{TICK, admin, clients};

const COORDINATOR_STEPS_MAX: u64 = 350;
const WRITER_STEPS_MAX: u64 = 20;
/// From the write until the files that the compaction replaced are deleted.
const CYCLE_MILLIS: u64 = SNAPSHOT_RETENTION + 4_000;
const TAKEOVER_TIMEOUT: u64 = 60_000;
/// A write and a read with a healthy store take about a quarter of this.
const PROBE_TIMEOUT: u64 = 500;

#[derive(Clone, Copy)]
enum Role {
    Coordinator,
    Writer,
}

pub(in crate::scenario::random) async fn run(world: &World, case: u64) {
    if try_run(world, case).await.is_none() {
        world.fail("run", format!("case {case} did not reach its end"));
    }
}

async fn try_run(world: &World, case: u64) -> Option<()> {
    let table = all(world).pop()?;
    checks::reach(world, &table, Goal::Clean).await?;
    match case {
        0..350 => interrupt(world, &table, Role::Coordinator, FaultKind::Kill, case).await?,
        350..700 => {
            interrupt(world, &table, Role::Coordinator, FaultKind::Pause, case - 350).await?
        }
        700..720 => interrupt(world, &table, Role::Writer, FaultKind::Kill, case - 700).await?,
        720..740 => interrupt(world, &table, Role::Writer, FaultKind::Pause, case - 720).await?,
        740 => lose_store_for_a_day(world).await?,
        _ => return None,
    }
    checks::check_final_state(world).await
}

async fn interrupt(
    world: &World,
    table: &Table,
    role: Role,
    kind: FaultKind,
    steps: u64,
) -> Option<()> {
    let view = admin::refresh_view(world).await?;
    let mut leaders = table.partitions.iter().filter_map(|one| Some(one.find_in(&view)?.leader));
    let coordinator = leaders.next()?;
    let (node, steps_max) = match role {
        Role::Coordinator => (coordinator, COORDINATOR_STEPS_MAX),
        Role::Writer => (leaders.find(|leader| *leader != coordinator)?, WRITER_STEPS_MAX),
    };
    if !take_steps(world, table, node, steps).await? {
        return Some(());
    }
    if steps + 1 == steps_max {
        world.fail("run", "there are more steps than cases");
    }
    faults::start(world, kind, node, FOREVER);
    match kind {
        FaultKind::Pause => overtake(world, table, node).await?,
        _ => sleep(1_000).await,
    }
    faults::end(world, |_| true);
    Some(())
}

/// Writes records, and lets the node take store steps one by one. Returns whether it waits at a further one.
async fn take_steps(world: &World, table: &Table, node: i32, steps: u64) -> Option<bool> {
    let store = world.bucket.current_client(node)?;
    let (first, deadline) = (store.steps(), now() + CYCLE_MILLIS);
    store.pause_after(first);
    probe(world).await;
    for step in 0..=steps {
        let before = latest_version(&store, &table.id);
        store.pause_after(first + step);
        sleep(2 * TICK).await;
        if latest_version(&store, &table.id) != before {
            let metadata = checks::read(world, table).ok()?.metadata;
            world.note(format!(
                "{:?} is current after step {step}",
                metadata.current_snapshot()?.summary.operation
            ));
        }
        while store.steps() <= first + step {
            if now() > deadline {
                world.note(format!("n{node} has only {step} steps"));
                store.resume();
                return Some(false);
            }
            sleep(TICK).await;
        }
    }
    Some(true)
}

/// The others commit until the paused node's next version is deleted. It then goes on with its work before
/// a timer or a message can tell it that it was replaced.
async fn overtake(world: &World, table: &Table, node: i32) -> Option<()> {
    let (store, timers) = (world.bucket.current_client(node)?, &world.machine(node).timers);
    timers.set_paused(true);
    let wanted = latest_version(&store, &table.id)? + VERSIONS_KEPT + 2;
    let deadline = now() + TAKEOVER_TIMEOUT;
    while latest_version(&store, &table.id)? < wanted {
        if now() > deadline {
            world.fail("table-progress", format!("the table waits for the paused n{node}"));
            break;
        }
        clients::probe(world, PROBE_TIMEOUT).await;
        sleep(150).await;
    }
    world.note(format!("n{node} resumes"));
    store.resume();
    sleep(200).await;
    timers.set_paused(false);
    Some(())
}

/// The store fails for half of the day, and hangs for the rest. The day passes on the wall clocks.
async fn lose_store_for_a_day(world: &World) -> Option<()> {
    for kind in [FaultKind::StoreOutage, FaultKind::StorePause] {
        world.members().into_iter().for_each(|node| faults::start(world, kind, node, FOREVER));
        for _hour in 0..12 {
            world.machines.iter().for_each(|machine| machine.skew.jump(3_600_000));
            sleep(500).await;
            probe(world).await;
        }
        checks::check_health(world).await?;
    }
    faults::end(world, |_| true);
    Some(())
}

async fn probe(world: &World) {
    for partition in clients::probe(world, PROBE_TIMEOUT).await {
        world.fail("table-producers", format!("{} waits while the store does", partition.name));
    }
}
