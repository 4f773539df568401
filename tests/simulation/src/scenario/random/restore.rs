//! Loses the cluster, and restores a new one from the object store.
//!
//! At the end of a random run, the ledger checks the uploaded records. A preset loses the cluster in the middle
//! of transactions and lets it return, and `check::restore` checks that history:
//!
//! ```text
//!   old:  writes ── lost: without power, or cut off from the store ──────── back, and written to
//!   new:                       starts, is written to ── restore ── writes ──────── restarts ── is read
//! ```

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::rc::Rc;

use tokio::task::{JoinHandle, spawn_local};

use super::faults::{self, FOREVER, FaultKind};
use super::machine::Role;
use super::topics::Partition;
use super::world::{World, retry, sleep};
use super::{admin, clients};
use crate::applications::{TOPIC, create_topic};
use crate::client::Isolation;
use crate::history::{Cluster, Kind, Op};
use crate::restore_clients::{WriteMode, Writer, read_back, restore};
use crate::workload::Workload;

/// A new topic is in the backup after this time.
pub(super) const METADATA_BACKUP_MILLIS: u64 = 15_000;
/// `ottla.remote.copy.max.lag.ms` of a cluster that is going to be lost.
pub(super) const UPLOAD_BOUND_MILLIS: u64 = 1_500;
/// Two busy partitions and a quiet one.
const PARTITIONS: i32 = 3;
const TIMEOUT: u64 = 300_000;
const READ_TIMEOUT: u64 = 20_000;

/// How the old cluster is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    Power,
    /// It keeps running and acknowledging records, without the object store.
    CutOff,
}

fn set_lost(world: &World, loss: Loss, is_lost: bool) {
    for node in world.nodes() {
        match loss {
            Loss::CutOff => world.bucket.set_unreachable(node, is_lost),
            Loss::Power if is_lost => faults::start(world, FaultKind::PowerLoss, node, FOREVER),
            Loss::Power => faults::end(world, |fault| fault.node == node),
        }
    }
}

/// Starts the new cluster only shortly before the old one's lease expires, because idle brokers cost CPU time.
async fn start_successors(world: &World) {
    sleep(138_000).await;
    world.hosts_of(Role::Successor).iter().for_each(|id| world.machine(*id).joined.set(true));
    sleep(100).await;
}

/// The last phase of a random run that has a second cluster.
pub(super) async fn run(world: &World) {
    if world.setup.successors > 0 {
        world.require("progress-restore", TIMEOUT, restore_uploaded(world)).await;
    }
}

async fn restore_uploaded(world: &World) -> io::Result<()> {
    let mut tiered = Vec::new();
    for partition in world.partitions().into_iter().filter(|one| one.spec.is_tiered()) {
        let (_, uploaded) = retry(READ_TIMEOUT, async || {
            clients::connect_to_leader(world, &partition)
                .await?
                .tier_offsets(partition.target())
                .await
        })
        .await?;
        partition.ledger.borrow_mut().roll_back(uploaded, world.next_value());
        tiered.push((partition, uploaded));
    }
    set_lost(world, Loss::Power, true);
    start_successors(world).await;
    let new = Workload::new(world.history.clone(), world.hosts_of(Role::Successor), TOPIC, 0);
    restore(&new, &mut world.split_random()).await;
    for (partition, uploaded) in tiered {
        retry(READ_TIMEOUT, async || check_restored(world, &partition, uploaded).await).await?;
    }
    Ok(())
}

async fn check_restored(world: &World, partition: &Partition, uploaded: i64) -> io::Result<()> {
    let node = world.pick(&world.hosts_of(Role::Successor)).ok_or(ErrorKind::NotFound)?;
    let view = admin::view(&mut admin::connect_to(node).await?).await?;
    let found = partition.find_in(&view).filter(|one| one.leader > 0).ok_or(ErrorKind::NotFound)?;
    let (mut leader, target) = (admin::connect_to(found.leader).await?, partition.target());
    let (start, end) = (leader.earliest(target).await?, leader.latest(target).await?);
    let isolation = Isolation::ReadCommitted;
    let log =
        clients::read_and_check(world, partition, &mut leader, isolation, start..uploaded).await?;
    world.note(format!("{} records of {} are restored", log.len(), partition.name));
    if end <= partition.last_offset.get() {
        world.fail("safety-reused", format!("{} continues at offset {end}", partition.name));
    }
    Ok(())
}

pub(super) async fn run_preset(world: &World, loss: Loss) {
    world.require("progress-restore", TIMEOUT, restore_transactions(world, loss)).await;
}

async fn restore_transactions(world: &World, loss: Loss) -> io::Result<()> {
    let mut random = world.split_random();
    let mut old = Workload::new(world.history.clone(), world.members(), TOPIC, PARTITIONS);
    old.tiered = true;
    let new = old.for_cluster(world.hosts_of(Role::Successor));
    let replicas = i16::try_from(world.setup.brokers).map_err(io::Error::other)?;
    create_topic(&old, replicas, &mut random).await;
    let writers = Writers::start(world, &old, Cluster::Old);
    // The first backup of the metadata is written within five seconds.
    sleep(6_500 + world.below(2_000)).await;
    world.history.record("nemesis", Kind::Info, Op::Lost { bound_millis: UPLOAD_BOUND_MILLIS });
    set_lost(world, loss, true);
    sleep(2_000).await;
    writers.stop().await?;
    start_successors(world).await;
    // These producers get their ids before the restore.
    let new_writers = Writers::start(world, &new, Cluster::New);
    restore(&new, &mut random).await;
    sleep(10 + world.below(1_000)).await;
    set_lost(world, loss, false);
    let old_writers = Writers::start(world, &old, Cluster::Old);
    sleep(3_000).await;
    old_writers.stop().await?;
    new_writers.stop().await?;
    read_back(&new, &mut random).await;
    // With empty caches, the new cluster needs every object that the old one might have deleted.
    new.nodes().into_iter().for_each(|node| faults::start(world, FaultKind::PowerLoss, node, 0));
    sleep(100).await;
    read_back(&new, &mut random).await;
    Ok(())
}

/// The running producers of one cluster.
struct Writers {
    stop: Rc<Cell<bool>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Writers {
    fn start(world: &World, workload: &Workload, cluster: Cluster) -> Self {
        let stop = Rc::new(Cell::new(false));
        let all =
            [WriteMode::Transactions, WriteMode::Transactions, WriteMode::Batches, WriteMode::Once];
        let tasks = all.into_iter().enumerate().map(|(number, mode)| {
            let (name, random) = (format!("w{number}"), world.split_random());
            let (workload, stop) = (workload.clone(), Rc::clone(&stop));
            spawn_local(Writer { workload, cluster, name, mode, random, stop }.run())
        });
        Self { tasks: tasks.collect(), stop }
    }

    async fn stop(self) -> io::Result<()> {
        self.stop.set(true);
        for task in self.tasks {
            task.await?;
        }
        Ok(())
    }
}
