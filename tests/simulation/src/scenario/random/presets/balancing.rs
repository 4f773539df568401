//! The preset in which the balancer grows a cluster of three brokers, with a burst of faults during its moves.
//!
//! Afterwards the cluster must become balanced and stay unchanged. Four consecutive seeds cover four and five
//! brokers, each with and without the permanent loss of one.

mod placement;

use std::io::{self, Error};
use std::rc::Rc;

use self::placement::Placement;
use crate::applications::create_topic;
use crate::scenario::RunOptions;
use crate::scenario::random::faults::{self, FOREVER, FaultKind};
use crate::scenario::random::world::{World, now, retry, sleep};
use crate::scenario::random::{actions, admin, applications};
use crate::workload::Workload;

/// Short waits, and a rate at which moves last long enough to meet a fault.
pub(super) const SETTINGS: &str =
    "ottla.balance.interval.ms=100 ottla.balance.bytes.per.second=65536";
/// Three of the planner's cool-downs, each of 60 intervals.
const UNCHANGED_FOR: u64 = 18_000;
/// A connection that a cut has broken times out after five seconds, and may cause an election until then.
const RECONNECT: u64 = 8_000;
const TIMEOUT: u64 = 60_000;
/// The applications' topic, two idle ones, and the consumer offsets.
const TOPICS: usize = 4;

pub(super) async fn run(world: &Rc<World>, plan: &RunOptions) -> io::Result<()> {
    for (name, partitions) in [("small", 1), ("idle", 1 + world.below(5) as i32)] {
        let idle = Workload::new(world.history.clone(), world.members(), name, partitions);
        create_topic(&idle, 3, &mut world.split_random()).await;
    }
    let initial = await_placement(world, |now| now.check_replicated(TOPICS)).await?;
    // Gives the moves something to copy.
    sleep(1_000).await;
    (0..=plan.seed % 2).for_each(|_| actions::add_broker(world, i32::MAX));
    let is_moving = |now: &Placement| {
        (now.reassignments > 0).then_some(()).ok_or_else(|| "nothing moves".into())
    };
    let controller = await_placement(world, is_moving).await?.controller;
    if controller > 0 {
        faults::start(world, FaultKind::PowerLoss, controller, faults::draw_duration(world));
    }
    let lose_broker = async {
        sleep(world.below(plan.millis)).await;
        if plan.seed % 4 >= 2 {
            // One new broker must survive, or no move would be needed.
            let node = 1 + world.below(world.members().len() as u64 - 1) as i32;
            faults::start(world, FaultKind::LoseBroker, node, FOREVER);
        }
    };
    tokio::join!(super::burst(world, plan.millis), lose_broker);
    tokio::join!(applications::finish(world), sleep(RECONNECT));
    let balanced = await_placement(world, |now| {
        now.check_replicated(TOPICS)?;
        now.check_balanced(&live(world))
    })
    .await?;
    if balanced.brokers_with_replicas() == initial.brokers_with_replicas() {
        return Err(Error::other(format!("no replica has moved: {balanced:?}")));
    }
    world.note("the cluster is balanced");
    let end = now() + UNCHANGED_FOR;
    while now() < end {
        sleep(200).await;
        let now = await_placement(world, |_| Ok(())).await?;
        if now != balanced {
            return Err(Error::other(format!("the cluster changed from {balanced:?} to {now:?}")));
        }
    }
    applications::record_replicas(world).await;
    Ok(())
}

fn live(world: &World) -> Vec<i32> {
    world.members().into_iter().filter(|node| !world.is_lost(*node)).collect()
}

/// Always asks the same broker, because another one's view may be older.
async fn await_placement(
    world: &World,
    check: impl Fn(&Placement) -> Result<(), String>,
) -> io::Result<Placement> {
    retry(TIMEOUT, async || {
        let now = placement::describe(&mut admin::connect_to(live(world)[0]).await?).await?;
        check(&now).map_err(|reason| Error::other(format!("{reason}: {now:?}")))?;
        Ok(now)
    })
    .await
}
