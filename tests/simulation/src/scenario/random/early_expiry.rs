//! Makes the brokers' memory short, and checks which producers expire early: all that have been idle for long,
//! and none that wrote recently or has used a transaction.

use std::collections::BTreeSet;
use std::io;

use super::features::Feature;
use super::memory::STATE_SHARE;
use super::topics::Partition;
use super::world::{World, now, sleep};
use super::{clients, expiry};

/// Brokers look for idle producers every 5 s.
const SEARCH_MILLIS: u64 = 6_000;
/// A producer is found idle after 15 to 20 minutes.
const IDLE_MILLIS: u64 = 21 * 60_000;
const TIMEOUT: u64 = 60_000;

/// A partition's producer ids.
#[derive(Debug)]
struct Producers {
    idempotent: BTreeSet<i64>,
    transactional: BTreeSet<i64>,
}

/// Returns `None` if the clocks were not advanced.
pub(super) async fn run(world: &World) -> Option<()> {
    world.setup.has(Feature::EarlyExpiry).then_some(())?;
    let partitions = world.partitions();
    let partition = world.pick(&partitions)?;
    let before = describe(world, &partition).await.ok()?;
    world.machines.iter().for_each(|machine| machine.pools.borrow(Some(STATE_SHARE)));
    sleep(SEARCH_MILLIS).await;
    if let Ok(recent) = describe(world, &partition).await
        && !recent.idempotent.is_superset(&before.idempotent)
    {
        world.fail("safety-expiry", format!("{}: {before:?} became {recent:?}", partition.name));
    }
    world.note("fault: memory is short, and all brokers pause for 21 minutes");
    world.machines.iter().for_each(|machine| machine.skew.skip(IDLE_MILLIS));
    await_expiry(world, &partition, &before).await;
    world.machines.iter().for_each(|machine| machine.pools.borrow(None));
    Some(())
}

async fn await_expiry(world: &World, partition: &Partition, before: &Producers) {
    let deadline = now() + TIMEOUT;
    loop {
        sleep(SEARCH_MILLIS).await;
        match describe(world, partition).await {
            Ok(after) if !after.transactional.is_superset(&before.transactional) => {
                let message = format!("{}: {before:?} became {after:?}", partition.name);
                return world.fail("safety-expiry", message);
            }
            Ok(after) if after.idempotent.is_disjoint(&before.idempotent) => {
                return world.note(format!("{} producers expired early", before.idempotent.len()));
            }
            left if now() > deadline => {
                return world.fail("progress-expiry", format!("{}: {left:?}", partition.name));
            }
            _ => {}
        }
    }
}

async fn describe(world: &World, partition: &Partition) -> io::Result<Producers> {
    let mut leader = clients::connect_to_leader(world, partition).await?;
    let all = expiry::producers(&mut leader, partition.target()).await?;
    let ids = |is_transactional: bool| {
        let selected = all.iter().filter(|one| {
            (one.coordinator_epoch >= 0 || one.current_txn_start_offset >= 0) == is_transactional
        });
        selected.map(|one| one.producer_id.0).collect()
    };
    Ok(Producers { idempotent: ids(false), transactional: ids(true) })
}
