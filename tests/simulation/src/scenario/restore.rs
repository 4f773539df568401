//! The restore scenario: a cluster is lost while transactions run, a new one restores it, and the old one
//! returns.
//!
//! ```text
//!   old:  writes ── lost: without power, or cut off from the store ──────── back, and written to
//!   new:                       starts, is written to ── restore ── writes ──────── restarts ── is read
//! ```
//!
//! This module sets up the hosts and orders the events. `check::restore` checks the history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;
use turmoil::Sim;

use super::brokers::{Machine, ScenarioConfig, UPLOAD_BOUND_MILLIS, build_sim, serve, step};
use super::{Outcome, RunOptions, RunStats};
use crate::applications::create_topic;
use crate::check::Violation;
use crate::clock;
use crate::disk::HostDisk;
use crate::history::{Cluster, Kind, Op};
use crate::object_store::Bucket;
use crate::random::Random;
use crate::restore_clients::{WriteMode, Writer, read_back, restore};
use crate::workload::Workload;

/// Two busy partitions and a quiet one.
const PARTITIONS: i32 = 3;
/// The node id of the new cluster's first broker.
const NEW_FIRST_ID: i32 = 11;
/// Most of a run is the wait for the lost cluster's lease to expire, so time passes in larger steps.
const TICK: Duration = Duration::from_millis(5);
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

/// How the old cluster is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    Power,
    /// It keeps running and acknowledging records, without the object store.
    CutOff,
}

/// An action on the hosts that the client task requests.
#[derive(Clone, Copy, Debug)]
enum Action {
    LoseOld,
    StartNew,
    OldComesBack,
    RestartNew,
}

/// Runs one seed.
#[must_use]
pub fn run(plan: &RunOptions, config: ScenarioConfig, loss: Loss) -> Outcome {
    let mut random = Random::new(plan.seed);
    let mut sim = build_sim(plan, TICK);
    let bucket = Bucket::new(&mut random);
    let [old, new] = [1, NEW_FIRST_ID].map(|first| -> Vec<Machine> {
        let machine = |id| Machine::new((first, id), config, plan, Some(&bucket), &mut random);
        (first..first + config.brokers).map(machine).collect()
    });
    start(&mut sim, &old);
    let ids = |machines: &[Machine]| machines.iter().map(|machine| machine.id).collect::<Vec<_>>();
    let mut workload = Workload::new(plan.history.clone(), ids(&old), "log", PARTITIONS);
    workload.tiered = true;
    let new_workload = workload.for_cluster(ids(&new));
    let actions = Rc::new(RefCell::new(Vec::new()));
    let mut clients = Clients {
        old: workload,
        new: new_workload,
        random: random.split(),
        actions: Rc::clone(&actions),
    };
    let done = Rc::new(Cell::new(false));
    let is_done = Rc::clone(&done);
    sim.client("clients", async move {
        clients.run().await;
        is_done.set(true);
        Ok(())
    });
    let mut violations = Vec::new();
    while !done.get() && violations.is_empty() {
        for action in actions.take() {
            plan.history.note(format!("{action:?}"));
            apply(&mut sim, (action, loss), (&old, &new), &bucket);
        }
        violations.extend(step(&mut sim).err());
        if sim.elapsed() > RUN_TIMEOUT {
            let message = format!("the cluster was not restored and read within {RUN_TIMEOUT:?}");
            violations.push(Violation { check: "liveness", message });
        }
    }
    violations.extend(clock::take_panics());
    let disk_hashes = old.iter().chain(&new).map(|machine| &machine.disk);
    let disk_hashes = disk_hashes.map(|disk: &HostDisk| disk.sim().trace_hash()).collect();
    Outcome::new(plan, RunStats { faults: 1, disk_hashes, violations, ..RunStats::default() })
}

fn start(sim: &mut Sim<'_>, machines: &[Machine]) {
    for machine in machines.iter().cloned() {
        sim.host(Workload::host(machine.id), move || serve(machine.clone()));
    }
}

fn apply(
    sim: &mut Sim<'_>,
    (action, loss): (Action, Loss),
    (old, new): (&[Machine], &[Machine]),
    bucket: &Bucket,
) {
    let machines = match action {
        Action::StartNew => return start(sim, new),
        Action::RestartNew => new,
        Action::LoseOld | Action::OldComesBack => old,
    };
    for machine in machines {
        let host = Workload::host(machine.id);
        match (action, loss) {
            (Action::LoseOld, Loss::CutOff) => bucket.set_unreachable(machine.id, true),
            (Action::OldComesBack, Loss::CutOff) => bucket.set_unreachable(machine.id, false),
            (Action::OldComesBack, Loss::Power) => sim.bounce(host),
            (Action::LoseOld, Loss::Power) => {
                machine.disk.sim().crash();
                sim.crash(host);
            }
            (Action::RestartNew | Action::StartNew, _) => {
                machine.disk.sim().crash();
                sim.bounce(host);
            }
        }
    }
}

/// All clients, on one host.
struct Clients {
    old: Workload,
    new: Workload,
    random: Random,
    actions: Rc<RefCell<Vec<Action>>>,
}

/// The running producers.
struct Writers {
    stop: Rc<Cell<bool>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Writers {
    async fn stop(self) {
        self.stop.set(true);
        for task in self.tasks {
            // The panic hook already records a panic as a violation.
            task.await.ok();
        }
    }
}

impl Clients {
    async fn run(&mut self) {
        let replicas = i16::try_from(self.old.nodes().len()).unwrap_or(1);
        create_topic(&self.old, replicas, &mut self.random).await;
        let writers = self.start_writers(Cluster::Old);
        // The first backup of the metadata is written within five seconds.
        sleep(self.random.millis(6_500..8_500)).await;
        let op = Op::Lost { bound_millis: UPLOAD_BOUND_MILLIS };
        self.old.history.record("nemesis", Kind::Info, op);
        self.actions.borrow_mut().push(Action::LoseOld);
        sleep(Duration::from_secs(2)).await;
        writers.stop().await;
        // Starts the new cluster only shortly before the lease expires, because idle brokers cost CPU time.
        sleep(Duration::from_secs(138)).await;
        self.actions.borrow_mut().push(Action::StartNew);
        sleep(Duration::from_millis(100)).await;
        // These producers get their ids before the restore.
        let new = self.start_writers(Cluster::New);
        restore(&self.new, &mut self.random).await;
        sleep(self.random.millis(10..1_000)).await;
        self.actions.borrow_mut().push(Action::OldComesBack);
        let old = self.start_writers(Cluster::Old);
        sleep(Duration::from_secs(3)).await;
        old.stop().await;
        new.stop().await;
        read_back(&self.new, &mut self.random).await;
        // With empty caches, the new cluster needs every object that the old one might have deleted.
        self.actions.borrow_mut().push(Action::RestartNew);
        sleep(Duration::from_millis(100)).await;
        read_back(&self.new, &mut self.random).await;
    }

    fn start_writers(&mut self, cluster: Cluster) -> Writers {
        let workload = if cluster == Cluster::Old { &self.old } else { &self.new };
        let stop = Rc::new(Cell::new(false));
        let all =
            [WriteMode::Transactions, WriteMode::Transactions, WriteMode::Batches, WriteMode::Once];
        let tasks = all.into_iter().enumerate().map(|(number, mode)| {
            let (name, random) = (format!("w{number}"), self.random.split());
            let writer = Writer {
                workload: workload.clone(),
                cluster,
                name,
                mode,
                random,
                stop: Rc::clone(&stop),
            };
            spawn_local(writer.run())
        });
        Writers { tasks: tasks.collect(), stop }
    }
}
