//! A scenario in which the balancer grows a cluster of three brokers, with faults during its moves.
//!
//! Afterwards the cluster must become balanced and stay unchanged. Four consecutive seeds cover four and five
//! brokers, each with and without the permanent loss of one.

mod placement;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use turmoil::Sim;

use self::placement::{Latest, Placement};
use super::brokers::{Machine, ScenarioConfig, build_sim, serve, spawn_clients, step};
use super::{Outcome, RunOptions, RunStats, replicas};
use crate::applications::create_topic;
use crate::check::Violation;
use crate::clock;
use crate::history::History;
use crate::random::Random;
use crate::workload::{Retention, Workload};

/// All times here are in milliseconds.
const TICK: u64 = 2;
const INTERVAL: u64 = 100;
/// Three of the planner's cool-downs.
const UNCHANGED_FOR: u64 = 3 * 60 * INTERVAL;
/// A connection that a cut has broken times out after five seconds, and may cause an election until then.
const RECONNECT: u64 = 8_000;
const TIMEOUT: u64 = 60_000;
const INITIAL_BROKERS: i32 = 3;
/// Two topics with clients, an idle one, and the consumer offsets.
const TOPICS: usize = 4;

type StepResult<T = ()> = Result<T, Violation>;

/// Short waits, and a rate at which moves last long enough to meet a fault.
pub(super) fn settings(config: ScenarioConfig) -> Vec<String> {
    if !config.balancing {
        return vec!["ottla.balance=off".to_owned()];
    }
    vec![
        "ottla.balance=on".to_owned(),
        format!("ottla.balance.interval.ms={INTERVAL}"),
        "ottla.balance.absent.ms=2000".to_owned(),
        "ottla.balance.bytes.per.second=65536".to_owned(),
    ]
}

struct Script<'a> {
    sim: Sim<'a>,
    machines: Vec<Machine>,
    /// The highest id of a broker that has joined.
    joined: Rc<Cell<i32>>,
    lost: Option<i32>,
    latest: Latest,
    history: History,
    random: Random,
    stats: RunStats,
}

pub(super) fn run(plan: &RunOptions, config: ScenarioConfig) -> Outcome {
    let brokers = if plan.seed.is_multiple_of(2) { 4 } else { 5 };
    let config = ScenarioConfig { brokers, loses_node: plan.seed % 4 >= 2, ..config };
    let mut random = Random::new(plan.seed);
    let mut sim = build_sim(plan, Duration::from_millis(TICK));
    let machines: Vec<_> =
        (1..=brokers).map(|id| Machine::new((1, id), config, plan, None, &mut random)).collect();
    let joined = Rc::new(Cell::new(INITIAL_BROKERS));
    for machine in machines.clone() {
        let joined = Rc::clone(&joined);
        sim.host(Workload::host(machine.id), move || {
            serve_if_joined(machine.clone(), joined.get())
        });
    }
    let (history, latest) = (plan.history.clone(), Latest::default());
    let stats = RunStats::default();
    let mut script = Script { sim, machines, joined, lost: None, latest, history, random, stats };
    let result = script.run(config, plan.millis);
    let mut stats = std::mem::take(&mut script.stats);
    stats.violations.extend(result.err());
    stats.violations.extend(clock::take_panics());
    for machine in &script.machines {
        stats.snapshots += machine.disk.snapshots_installed();
        stats.disk_hashes.push(machine.disk.sim().trace_hash());
    }
    Outcome::new(plan, stats)
}

/// The host is up before its broker joins, so that clients are refused instead of timing out.
async fn serve_if_joined(machine: Machine, joined: i32) -> turmoil::Result {
    if machine.id > joined {
        std::future::pending::<()>().await;
    }
    serve(machine).await
}

impl Script<'_> {
    fn run(&mut self, config: ScenarioConfig, fault_millis: u64) -> StepResult {
        let log = Workload::new(self.history.clone(), (1..=config.brokers).collect(), "log", 2);
        let workloads = [log.clone(), log.for_topic("events", 1, Retention::Unlimited)];
        let done = Rc::new(Cell::new(0));
        let clients = spawn_clients(&mut self.sim, &workloads, &mut self.random, (config, &done));
        self.spawn_admin(&log);
        let initial = self.wait_until(|now| now.check_replicated(TOPICS))?;
        // Gives the moves something to copy.
        self.advance(1_000)?;
        self.inject_faults(config, fault_millis)?;
        self.history.note("heal");
        log.finish();
        self.advance(RECONNECT)?;
        self.wait_until(|_| match clients.len() - done.get() {
            0 => Ok(()),
            left => Err(format!("{left} clients are not done")),
        })?;
        let live = self.live();
        let balanced = self.wait_until(|now| {
            now.check_replicated(TOPICS)?;
            now.check_balanced(&live)
        })?;
        if balanced.brokers_with_replicas() == initial.brokers_with_replicas() {
            return Err(violation(format!("no replica has moved: {balanced:?}")));
        }
        self.check_unchanged(&balanced)?;
        workloads.iter().try_for_each(|workload| self.record_replicas(workload, &balanced))
    }

    /// Starts a client that creates the idle topic and then polls the placement.
    fn spawn_admin(&mut self, log: &Workload) {
        let idle = log.for_topic("idle", self.random.between(1..6) as i32, Retention::Unlimited);
        let (latest, mut random) = (Rc::clone(&self.latest), self.random.split());
        self.sim.client("admin", async move {
            create_topic(&idle, 3, &mut random).await;
            placement::poll(&idle, &latest).await;
            Ok(())
        });
    }

    /// Alternates between crashes and cuts, for at least `millis` and at least once each.
    fn inject_faults(&mut self, config: ScenarioConfig, millis: u64) -> StepResult {
        let end = self.sim.elapsed() + Duration::from_millis(millis);
        let (crash_parity, loss_round) = (self.random.below(2), self.random.below(2));
        let mut round = 0;
        while round < 2 || self.sim.elapsed() < end {
            if self.joined.get() < config.brokers {
                self.joined.set(self.joined.get() + 1);
                self.start(self.joined.get());
            }
            let controller = self.wait_for_move()?.controller;
            if config.loses_node && round == loss_round {
                // One new broker must survive, or no move would be needed.
                let node = self.random.between(1..config.brokers as u64) as i32;
                self.crash(node);
                self.lost = Some(node);
            }
            let duration = self.random.between(50..3_000);
            if round % 2 != crash_parity {
                self.cut_links(duration)?;
            } else if self.live().contains(&controller) {
                self.crash(controller);
                self.advance(duration)?;
                self.start(controller);
            }
            round += 1;
        }
        Ok(())
    }

    /// Gives up after a while, because nothing may be left to move.
    fn wait_for_move(&mut self) -> StepResult<Placement> {
        let end = self.sim.elapsed() + Duration::from_secs(3);
        self.wait_until(|now| {
            let is_due = now.reassignments > 0 || clock::elapsed() >= end;
            is_due.then_some(()).ok_or_else(|| "nothing moves".to_owned())
        })
    }

    /// Cuts a broker off from one peer or from all.
    fn cut_links(&mut self, millis: u64) -> StepResult {
        let mut peers: Vec<String> = self.live().into_iter().map(Workload::host).collect();
        let first = self.random.below(peers.len() as u64) as usize;
        peers.rotate_left(first);
        let host = peers.remove(0);
        if self.random.one_in(2) {
            peers.truncate(1);
        }
        self.history.note(format!("{host} is cut off from {peers:?} for {millis} ms"));
        self.stats.faults += 1;
        peers.iter().for_each(|peer| self.sim.partition(host.as_str(), peer.as_str()));
        self.advance(millis)?;
        peers.iter().for_each(|peer| self.sim.repair(host.as_str(), peer.as_str()));
        Ok(())
    }

    fn check_unchanged(&mut self, balanced: &Placement) -> StepResult {
        self.history.note("the cluster is balanced");
        let end = self.sim.elapsed() + Duration::from_millis(UNCHANGED_FOR);
        while self.sim.elapsed() < end {
            let now = self.wait_until(|_| Ok(()))?;
            if now != *balanced {
                return Err(violation(format!(
                    "a balanced cluster changed from {balanced:?} to {now:?}"
                )));
            }
        }
        Ok(())
    }

    /// Records the assigned replicas' contents for the checker, which numbers them by position.
    fn record_replicas(&self, workload: &Workload, placement: &Placement) -> StepResult {
        for partition in placement.topics.get(&*workload.topic).into_iter().flatten() {
            let nodes = &partition.replicas;
            let disks: Vec<_> = nodes.iter().map(|node| self.machine(*node).disk.clone()).collect();
            replicas::record(workload, &disks, partition.index);
            if let Some(lag) = replicas::find_lagging(workload, &disks, partition.index) {
                return Err(violation(format!("{lag}, where n1 to n3 are brokers {nodes:?}")));
            }
        }
        Ok(())
    }

    fn live(&self) -> Vec<i32> {
        (1..=self.joined.get()).filter(|node| Some(*node) != self.lost).collect()
    }

    fn machine(&self, node: i32) -> &Machine {
        &self.machines[node.unsigned_abs() as usize - 1]
    }

    fn crash(&mut self, node: i32) {
        self.history.note(format!("n{node} loses power"));
        self.machine(node).disk.sim().crash();
        self.sim.crash(Workload::host(node));
        self.stats.crashes += 1;
        self.stats.faults += 1;
    }

    fn start(&mut self, node: i32) {
        self.history.started(node, self.machines.len());
        self.sim.bounce(Workload::host(node));
    }

    /// Advances simulated time. Fails if a broker halts, which none of these faults justifies.
    fn advance(&mut self, millis: u64) -> StepResult {
        (0..millis / TICK).try_for_each(|_| step(&mut self.sim))?;
        match self.machines.iter().find(|machine| machine.halted.load(Ordering::Relaxed)) {
            Some(machine) => Err(violation(format!("n{} halted; --tell shows why", machine.id))),
            None => Ok(()),
        }
    }

    /// Returns the next polled placement that passes the check.
    fn wait_until(
        &mut self,
        check: impl Fn(&Placement) -> Result<(), String>,
    ) -> StepResult<Placement> {
        let mut problem = "no broker describes the cluster".to_owned();
        self.latest.set(None);
        for _ in 0..TIMEOUT / TICK {
            self.advance(TICK)?;
            let Some(now) = self.latest.take() else { continue };
            match check(&now) {
                Ok(()) => return Ok(now),
                Err(reason) => problem = format!("{reason}: {now:?}"),
            }
        }
        Err(violation(format!("after {TIMEOUT} ms, {problem}")))
    }
}

const fn violation(message: String) -> Violation {
    Violation { check: "balancing", message }
}
