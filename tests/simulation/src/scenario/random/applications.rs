//! Runs the clients that record a history: a consumer group, transactions with offsets, and a share group.
//!
//! They rest in quiet periods, and finish once the cluster is healthy. The history's checker excuses no loss,
//! so the history ends before an unclean election that may lose records of their topics.

use std::cell::RefCell;

use tokio::task::{JoinHandle, spawn_local};

use super::admin::{self, View};
use super::world::{World, now, sleep, wait_until};
use crate::applications::{Applications, OUTPUT_TOPIC, partitions};
use crate::disk::HostDisk;
use crate::group_members::GroupProtocol;
use crate::scenario::replicas;
use crate::scenario::tiered_storage::EvictionMonitor;
use crate::workload::Workload;

/// Copiers lag far behind the producers, and a share group does not batch a record's last delivery.
const FINISH_TIMEOUT: u64 = 80_000;
/// The replicas must be equal this long after the clients have finished.
const CONVERGE_TIMEOUT: u64 = 6_000;

/// The clients of a run. Empty before they start, and once their history has ended.
#[derive(Default)]
pub(super) struct Running {
    workloads: Vec<Workload>,
    tasks: Vec<(String, JoinHandle<()>)>,
    monitor: Option<RefCell<EvictionMonitor>>,
}

/// Returns once their topics exist.
pub(super) async fn start(world: &World, applications: Applications) {
    let workloads = applications.workloads(world.history.clone(), world.members());
    let clients = applications.clients(&workloads, &mut world.random.borrow_mut());
    let tasks = clients.into_iter().map(|(name, work)| (name, spawn_local(work))).collect();
    let mut topics: Vec<_> = workloads.iter().map(|one| one.topic.to_string()).collect();
    topics.extend(applications.transactions.then(|| OUTPUT_TOPIC.to_owned()));
    let of_group = applications.group_protocol.into_iter().flat_map(GroupProtocol::topics);
    topics.extend(of_group.map(|name| (*name).to_owned()));
    let disks: Vec<_> = world.machines.iter().map(|machine| machine.disk.clone()).collect();
    let monitor = || RefCell::new(EvictionMonitor::new(&workloads[0], &disks, &world.bucket));
    let monitor = applications.tiered_storage.then(monitor);
    world.applications.replace(Running { workloads, tasks, monitor });
    let exist =
        |view: View| topics.iter().all(|name| view.partitions.iter().any(|one| one.topic == *name));
    while !admin::refresh_view(world).await.is_some_and(exist) {
        sleep(100).await;
    }
}

/// Runs between two ticks.
pub(super) fn step(world: &World) {
    let running = world.applications.borrow();
    let Some(workload) = running.workloads.first() else { return };
    workload.set_resting(world.quiet.get());
    workload.set_nodes(world.reachable());
    if let Some(monitor) = &running.monitor {
        monitor.borrow_mut().poll(now());
    }
}

/// Stops the clients, and has the checker ignore what they recorded after the first `events`.
pub(super) fn end_history(world: &World, events: usize) {
    let running = world.applications.take();
    if !running.tasks.is_empty() {
        running.tasks.iter().for_each(|(_, task)| task.abort());
        world.history.end_at(events);
        world.note("the history ends, because records of the applications may be lost");
    }
}

/// Lets the clients complete their work and read everything.
pub(super) async fn finish(world: &World) {
    let workloads = world.applications.borrow().workloads.clone();
    let Some(workload) = workloads.first() else { return };
    world.note("the applications finish");
    workload.finish();
    let unfinished = || -> Vec<String> {
        let tasks = &world.applications.borrow().tasks;
        tasks.iter().filter(|(_, task)| !task.is_finished()).map(|(name, _)| name.clone()).collect()
    };
    if !wait_until(FINISH_TIMEOUT, || unfinished().is_empty()).await {
        world.fail("progress-applications", format!("{:?} do not finish", unfinished()));
        world.applications.take().tasks.iter().for_each(|(_, task)| task.abort());
    }
}

/// As [`finish`], where a damaged partition may block its clients.
pub(super) async fn finish_if_possible(world: &World) {
    world.applications.borrow().workloads.iter().for_each(Workload::finish);
    sleep(CONVERGE_TIMEOUT).await;
}

/// Records the replicas' contents, after [`finish`]. No move may be running: a redirected one lists replicas
/// that it no longer fills.
pub(super) async fn record_replicas(world: &World) {
    let workloads = world.applications.take().workloads;
    record_replicas_of(world, &workloads).await;
}

pub(super) async fn record_replicas_of(world: &World, workloads: &[Workload]) {
    let deadline = now() + CONVERGE_TIMEOUT;
    for (workload, partition) in partitions(workloads) {
        let name = format!("{}-{partition}", workload.topic);
        loop {
            let view = admin::refresh_view(world).await.unwrap_or_default();
            let found = view.partitions.into_iter().find(|one| one.name == name);
            let nodes = found.map(|one| one.replicas).unwrap_or_default();
            let disks: Vec<HostDisk> =
                nodes.iter().map(|id| world.machine(*id).disk.clone()).collect();
            let unknown = || nodes.is_empty().then(|| format!("{name} has no replicas"));
            match replicas::find_lagging(workload, &disks, partition).or_else(unknown) {
                None => break replicas::record(workload, &disks, partition),
                Some(lag) if now() >= deadline => {
                    return world
                        .fail("progress-replicas", format!("{lag}, counting in {nodes:?}"));
                }
                Some(_) => sleep(200).await,
            }
        }
    }
}
