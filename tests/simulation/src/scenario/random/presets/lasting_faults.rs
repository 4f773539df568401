//! The presets with three brokers and one long-lasting fault, during which two brokers stay connected and
//! healthy, or which all three share.
//!
//! Each fault has a bound on client waits, which `check::liveness` checks. Three consecutive seeds give the
//! controller each role in a fault.

mod clients;
mod degraded;

use std::cell::{Cell, RefCell};
use std::io::{self, Error};
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::ElectLeadersRequest;
use ottla_protocol::ErrorCode;
use tokio::task::spawn_local;

use self::clients::Clients;
use crate::applications::TOPIC;
use crate::client::with_timeout;
use crate::history::{Kind, Op};
use crate::scenario::random::admin::{check_code, connect_to};
use crate::scenario::random::faults::{self, FOREVER, FaultKind};
use crate::scenario::random::world::{World, retry, sleep, wait_until};
use crate::scenario::random::{applications, shared_faults};
use crate::voters;
use crate::workload::Workload;

/// The defaults, so that no failover is hurried by fencing or by a shrinking ISR.
pub(super) const SETTINGS: &str = "broker.session.timeout.ms=9000 replica.lag.time.max.ms=30000";
/// The longest wait of a client after the loss of a broker or link, and with a faulty disk.
const FAILOVER_BOUND: u64 = 5_000;
const DISK_BOUND: u64 = 10_000;
/// Long enough for the controller to fence a broker (9 s), for a new client to begin at each broker, and for
/// that client to exceed the bound.
const FAULT_DURATION: u64 = 18_000;
/// For steps that have no promised bound. It outlasts a request's timeout.
const TIMEOUT: u64 = 35_000;
/// Each batch of this many records needs a new segment.
const LARGE_BATCH: u64 = 25;

pub(super) async fn run(
    world: &World,
    kind: FaultKind,
    replicas: i32,
    seed: u64,
) -> io::Result<()> {
    let clients = Rc::new(Clients {
        workload: Workload::new(world.history.clone(), world.members(), TOPIC, 3),
        replicas: i16::try_from(replicas).map_err(Error::other)?,
        disks: world.members().iter().map(|id| world.machine(*id).disk.clone()).collect(),
        // A paused broker cannot redirect its clients, so they depend on their request timeout.
        request_timeout: Duration::from_secs(if kind.pauses() { 2 } else { 30 }),
        batch_records: Cell::new(1),
        in_sync: Cell::new(false),
        leaders: RefCell::default(),
        controller: Cell::new(-1),
    });
    let running = spawn_local(Rc::clone(&clients).run(world.split_random()));
    await_in_sync(&clients).await?;
    sleep(500 + world.below(1_000)).await;
    ensure(wait_until(TIMEOUT, || clients.controller.get() > 0).await, "there is no controller")?;
    let controller = clients.controller.get();
    let mut roles = [controller, controller % 3 + 1, (controller + 1) % 3 + 1];
    roles.rotate_left((seed % 3) as usize);
    world.note(format!(
        "the victim and its peers are {roles:?}, and the controller is {controller}"
    ));
    set_bound(
        world,
        match kind {
            FaultKind::HangingSyncs | FaultKind::NoSpace => Some(DISK_BOUND),
            FaultKind::OutOfFiles => None,
            _ => Some(FAILOVER_BOUND),
        },
    );
    let injected = match kind {
        FaultKind::SlowLinks => return_slowly(world, &clients, roles).await,
        FaultKind::ReplaceDisks => replace_disks(world, &clients, roles).await,
        FaultKind::NoSpace => fill_disk(world, roles).await,
        FaultKind::Isolate => isolate_in_turn(world, &clients, roles).await,
        FaultKind::SlowSyncs | FaultKind::SlowNetwork => {
            degraded::slow_down(world, kind, roles[0]).await
        }
        _ if shared_faults::KINDS.contains(&kind) => degraded::strike_all(world, kind).await,
        _ => keep_fault(world, &clients, kind, roles).await,
    };
    set_bound(world, None);
    injected?;
    clients.batch_records.set(1);
    faults::end(world, |_| true);
    await_in_sync(&clients).await?;
    clients.workload.finish();
    with_timeout(Duration::from_millis(TIMEOUT), async { running.await? }).await?;
    applications::record_replicas_of(world, std::slice::from_ref(&clients.workload)).await;
    let has_exited = kind == FaultKind::OutOfFiles && world.machine(roles[0]).stops.get() > 0;
    ensure(!has_exited, "the broker exited for lack of files")
}

fn set_bound(world: &World, millis: Option<u64>) {
    world.history.record("nemesis", Kind::Info, Op::Bound { millis });
}

async fn keep_fault(
    world: &World,
    clients: &Clients,
    kind: FaultKind,
    [victim, peer, _]: [i32; 3],
) -> io::Result<()> {
    faults::start_exactly(world, kind, (victim, peer), 0, FOREVER);
    if kind == FaultKind::OutOfFiles {
        clients.batch_records.set(LARGE_BATCH);
        sleep(4_000).await;
        return Ok(());
    }
    sleep(DISK_BOUND).await;
    // The followers commit without the leader's sync, so progress alone does not show that the disk was noticed.
    let is_unnoticed =
        kind == FaultKind::HangingSyncs && clients.leaders.borrow().contains(&victim);
    sleep(FAULT_DURATION - DISK_BOUND).await;
    ensure(!is_unnoticed, "a broker whose disk hangs still leads")
}

/// The second broker is cut off just as the first returns, so its metadata still has the first as fenced.
async fn isolate_in_turn(
    world: &World,
    clients: &Clients,
    [first, second, last]: [i32; 3],
) -> io::Result<()> {
    for victim in [first, second] {
        faults::end(world, |_| true);
        // Of two replicas, the one that has just returned lacks records.
        if clients.replicas == 2 {
            await_in_sync(clients).await?;
        }
        faults::start_exactly(world, FaultKind::Isolate, (victim, last), 0, FOREVER);
        sleep(FAULT_DURATION).await;
    }
    Ok(())
}

/// The victim restarts far behind, on a slow link, and a leadership is transferred meanwhile.
async fn return_slowly(
    world: &World,
    clients: &Clients,
    [victim, peer, _]: [i32; 3],
) -> io::Result<()> {
    // The peer loses its leadership first, so that the preferred election has one to transfer.
    keep_down(world, FaultKind::PowerLoss, peer, 2_000).await;
    await_in_sync(clients).await?;
    clients.batch_records.set(LARGE_BATCH);
    faults::start_exactly(world, FaultKind::SlowLinks, (victim, peer), 1, FOREVER);
    keep_down(world, FaultKind::PowerLoss, victim, 5_000).await;
    clients.batch_records.set(1);
    sleep(1_500).await;
    let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(2_000);
    connect_to(peer).await?.call(2, &request, Duration::from_secs(10)).await?;
    sleep(FAILOVER_BOUND + 1_000).await;
    Ok(())
}

/// Two disks are replaced in turn, and then the third broker dies.
async fn replace_disks(
    world: &World,
    clients: &Clients,
    [first, second, last]: [i32; 3],
) -> io::Result<()> {
    let describe = async || voters::describe(&mut connect_to(last).await?).await;
    for node in [first, second] {
        let (before, _) = retry(TIMEOUT, describe).await?;
        keep_down(world, FaultKind::ReplaceDisks, node, 3_000).await;
        retry(TIMEOUT, async || {
            let (now, _) = describe().await?;
            let votes = now.iter().any(|voter| voter.node == node && !before.contains(voter));
            ensure(votes && now.len() == 3, "the new disk does not vote on the metadata")
        })
        .await?;
        await_in_sync(clients).await?;
    }
    faults::start(world, FaultKind::PowerLoss, last, FOREVER);
    sleep(FAILOVER_BOUND + 1_000).await;
    create_topic(first, "afterwards").await
}

/// The broker has to follow the metadata log with a full disk, before and after a restart.
async fn fill_disk(world: &World, [victim, peer, _]: [i32; 3]) -> io::Result<()> {
    faults::start(world, FaultKind::NoSpace, victim, FOREVER);
    create_topic(peer, "before").await?;
    sleep(DISK_BOUND + 1_000).await;
    keep_down(world, FaultKind::Kill, victim, 20).await;
    create_topic(peer, "after").await?;
    retry(TIMEOUT, async || {
        let topics = connect_to(victim).await?.metadata("after").await?.topics;
        ensure(topics.iter().any(|one| one.error_code == 0), "the broker misses a new topic")
    })
    .await
}

async fn keep_down(world: &World, kind: FaultKind, node: i32, millis: u64) {
    faults::start(world, kind, node, millis);
    sleep(millis).await;
}

async fn create_topic(via: i32, name: &str) -> io::Result<()> {
    retry(TIMEOUT, async || match connect_to(via).await?.create_topic(name, (1, 1), &[]).await? {
        ErrorCode::TopicAlreadyExists => Ok(()),
        code => check_code(code),
    })
    .await
}

async fn await_in_sync(clients: &Clients) -> io::Result<()> {
    clients.in_sync.set(false);
    ensure(wait_until(TIMEOUT, || clients.in_sync.get()).await, "a replica stays out of sync")
}

fn ensure(holds: bool, otherwise: &str) -> io::Result<()> {
    holds.then_some(()).ok_or_else(|| Error::other(otherwise))
}
