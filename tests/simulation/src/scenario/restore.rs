//! A cluster is lost while transactions run, another one restores it, and the old one comes back.
//!
//! ```text
//!   old:  writes ── lost: without power, or cut off from the store ──────── back, and written to
//!   new:                       starts, is written to ── restore ── writes ──────── restarts ── is read
//! ```
//!
//! Owns: the hosts and the order of events. Never: judges (`check::restore` does).

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;
use turmoil::Sim;

use super::brokers::{Layout, Machine, UPLOAD_BOUND_MILLIS, network, serve, set_up, step};
use super::{Outcome, Plan, Tally};
use crate::check::Violation;
use crate::disk::HostDisk;
use crate::history::{Cluster, Kind, Op};
use crate::objects::Bucket;
use crate::random::Random;
use crate::restoring::{Writer, Writes, read_back, restore};
use crate::workload::Desk;
use crate::world;

/// Two busy ones and a quiet one.
const PARTITIONS: i32 = 3;
/// The node id of the new cluster's first broker.
const NEW: i32 = 11;
/// Most of a run is the wait for the lost cluster's lease to expire, so time passes in larger steps.
const TICK: Duration = Duration::from_millis(5);
const DONE_WITHIN: Duration = Duration::from_secs(300);

/// How the old cluster is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    Power,
    /// It keeps running and acknowledging records, without the object store.
    CutOff,
}

/// What the clients have happen to the hosts.
#[derive(Clone, Copy, Debug)]
enum Action {
    LoseOld,
    StartNew,
    OldComesBack,
    RestartNew,
}

/// Runs one seed.
#[must_use]
pub fn run(plan: &Plan, layout: Layout, loss: Loss) -> Outcome {
    let mut random = Random::new(plan.seed);
    let mut sim = network(plan, TICK);
    let bucket = Bucket::new(&mut random);
    let [old, new] = [1, NEW].map(|first| -> Vec<Machine> {
        let machine = |id| Machine::new((first, id), layout, plan, Some(&bucket), &mut random);
        (first..first + layout.brokers).map(machine).collect()
    });
    start(&mut sim, &old);
    let ids = |machines: &[Machine]| machines.iter().map(|machine| machine.id).collect::<Vec<_>>();
    let mut desk = Desk::new(plan.history.clone(), ids(&old), "log", PARTITIONS);
    desk.tiered = true;
    let mut new_desk = desk.clone();
    new_desk.nodes = ids(&new).into();
    let actions = Rc::new(RefCell::new(Vec::new()));
    let mut clients =
        Clients { old: desk, new: new_desk, random: random.split(), actions: Rc::clone(&actions) };
    let done = Rc::new(Cell::new(false));
    let is_done = Rc::clone(&done);
    sim.client("clients", async move {
        clients.run().await;
        is_done.set(true);
        Ok(())
    });
    let mut extra = Vec::new();
    while !done.get() && extra.is_empty() {
        for action in actions.take() {
            plan.history.note(format!("{action:?}"));
            act(&mut sim, (action, loss), (&old, &new), &bucket);
        }
        extra.extend(step(&mut sim).err());
        if sim.elapsed() > DONE_WITHIN {
            let what = format!("the cluster was not restored and read within {DONE_WITHIN:?}");
            extra.push(Violation { check: "liveness", what });
        }
    }
    extra.extend(world::panics());
    let disks = old.iter().chain(&new).map(|machine| &machine.disk);
    let disks = disks.map(|disk: &HostDisk| disk.sim().trace_hash()).collect();
    Outcome::of(plan, Tally { faults: 1, disks, extra, ..Tally::default() })
}

fn start(sim: &mut Sim<'_>, machines: &[Machine]) {
    for machine in machines.iter().cloned() {
        sim.host(Desk::host(machine.id), move || serve(machine.clone()));
    }
}

fn act(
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
        let host = Desk::host(machine.id);
        match (action, loss) {
            (Action::LoseOld, Loss::CutOff) => bucket.cut_off(machine.id, true),
            (Action::OldComesBack, Loss::CutOff) => bucket.cut_off(machine.id, false),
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
    old: Desk,
    new: Desk,
    random: Random,
    actions: Rc<RefCell<Vec<Action>>>,
}

/// Producers that run.
struct Writers {
    stop: Rc<Cell<bool>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Writers {
    async fn stop(self) {
        self.stop.set(true);
        for task in self.tasks {
            // A panic is kept as a finding.
            task.await.ok();
        }
    }
}

impl Clients {
    async fn run(&mut self) {
        let replicas = i16::try_from(self.old.nodes.len()).unwrap_or(1);
        set_up(&self.old, replicas, &mut self.random).await;
        let writers = self.write(Cluster::Old);
        // The first backup of the metadata is written within five seconds.
        sleep(self.random.millis(6_500..8_500)).await;
        let op = Op::Lost { bound_millis: UPLOAD_BOUND_MILLIS };
        self.old.history.record("nemesis", Kind::Info, op);
        self.actions.borrow_mut().push(Action::LoseOld);
        sleep(Duration::from_secs(2)).await;
        writers.stop().await;
        // Shortly before the lease ends: brokers that only wait cost processor time.
        sleep(Duration::from_secs(138)).await;
        self.actions.borrow_mut().push(Action::StartNew);
        sleep(Duration::from_millis(100)).await;
        // They get their producer ids before the restore.
        let new = self.write(Cluster::New);
        restore(&self.new, &mut self.random).await;
        sleep(self.random.millis(10..1_000)).await;
        self.actions.borrow_mut().push(Action::OldComesBack);
        let old = self.write(Cluster::Old);
        sleep(Duration::from_secs(3)).await;
        old.stop().await;
        new.stop().await;
        read_back(&self.new, &mut self.random).await;
        // With empty caches it needs every object that the old cluster might have deleted.
        self.actions.borrow_mut().push(Action::RestartNew);
        sleep(Duration::from_millis(100)).await;
        read_back(&self.new, &mut self.random).await;
    }

    fn write(&mut self, cluster: Cluster) -> Writers {
        let desk = if cluster == Cluster::Old { &self.old } else { &self.new };
        let stop = Rc::new(Cell::new(false));
        let all = [Writes::Transactions, Writes::Transactions, Writes::Batches, Writes::Once];
        let tasks = all.into_iter().enumerate().map(|(number, writes)| {
            let (name, random) = (format!("w{number}"), self.random.split());
            let writer = Writer {
                desk: desk.clone(),
                cluster,
                name,
                writes,
                random,
                stop: Rc::clone(&stop),
            };
            spawn_local(writer.run())
        });
        Writers { tasks: tasks.collect(), stop }
    }
}
