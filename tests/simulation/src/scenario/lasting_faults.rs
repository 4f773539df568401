//! Scenarios with three brokers and one long-lasting fault, during which two brokers stay connected and
//! healthy.
//!
//! Each fault has a script, and a bound on client waits that `check::liveness` checks. Three consecutive
//! seeds give the controller each role in a fault.

mod clients;

use std::cell::{Cell, RefCell};
use std::io::{self, Error};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::messages::ElectLeadersRequest;
use ottla_protocol::ErrorCode;
use turmoil::Sim;

use self::clients::Clients;
use super::brokers::{Machine, ScenarioConfig, build_sim, serve, step, wait_for_replicas};
use super::{Outcome, RunOptions, RunStats};
use crate::check::Violation;
use crate::client::Connection;
use crate::clock;
use crate::firewall::Rule;
use crate::history::{Kind, Op};
use crate::random::Random;
use crate::voters;
use crate::workload::Workload;

/// All times here are in milliseconds.
const TICK: u64 = 2;
/// The longest wait of a client after the loss of a broker or link, and with a faulty disk.
const FAILOVER_BOUND: u64 = 5_000;
const DISK_BOUND: u64 = 10_000;
/// Long enough for the controller to fence a broker (9 s), for a new client to begin at each broker, and for
/// that client to exceed the bound.
const FAULT_DURATION: u64 = 18_000;
/// For steps that have no promised bound. It outlasts a request's timeout.
const TIMEOUT: u64 = 35_000;
const CLIENTS: &str = "clients";

/// What happens to the victim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The victim can reach its clients but no other broker.
    Isolated,
    /// Its link to one peer is cut.
    Link,
    /// Its packets to one peer are lost.
    OneWay,
    /// It cannot connect to its peers; they can connect to it.
    NoOutbound,
    /// Its peers cannot connect to it; it can connect to them.
    BlockedPort,
    HangingSyncs,
    /// It sends, receives and syncs nothing, and then catches up at once. Its timers keep running.
    Paused,
    /// It restarts far behind, on a slow link, and a leadership transfer happens meanwhile.
    Returning,
    /// Its disk is replaced, then a peer's; then the third broker dies.
    ReplacedDisks,
    FullDisk,
    /// Opening a file fails with `EMFILE`.
    OutOfFiles,
}

type StepResult<T = ()> = Result<T, Violation>;

struct Script<'a> {
    sim: Sim<'a>,
    machines: Vec<Machine>,
    clients: Rc<Clients>,
    crashes: u64,
}

pub(super) fn run(plan: &RunOptions, config: ScenarioConfig, fault: Fault) -> Outcome {
    let mut random = Random::new(plan.seed);
    let mut sim = build_sim(plan, Duration::from_millis(TICK));
    let machines: Vec<_> =
        (1..=3).map(|id| Machine::new((1, id), config, plan, None, &mut random)).collect();
    for machine in machines.clone() {
        sim.host(Workload::host(machine.id), move || serve(machine.clone()));
    }
    let clients = Rc::new(Clients {
        workload: Workload::new(plan.history.clone(), vec![1, 2, 3], "log", 3),
        disks: machines.iter().map(|machine| machine.disk.clone()).collect(),
        // A paused broker cannot redirect its clients, so they depend on their request timeout.
        request_timeout: Duration::from_secs(if fault == Fault::Paused { 2 } else { 30 }),
        batch_records: Cell::new(1),
        in_sync: Cell::new(false),
        leaders: RefCell::default(),
        controller: Cell::new(-1),
        done: Cell::new(false),
    });
    sim.client(CLIENTS, Rc::clone(&clients).run(random.split()));
    let mut script = Script { sim, machines, clients: Rc::clone(&clients), crashes: 0 };
    let result = script.run(fault, plan.seed, &mut random);
    script.set_bound(None);
    let mut violations = match result {
        Ok(()) => wait_for_replicas(
            &mut script.sim,
            std::slice::from_ref(&clients.workload),
            &clients.disks,
        ),
        Err(violation) => vec![violation],
    };
    violations.extend(clock::take_panics());
    let disk_hashes = clients.disks.iter().map(|disk| disk.sim().trace_hash()).collect();
    Outcome::new(
        plan,
        RunStats { crashes: script.crashes, faults: 1, snapshots: 0, disk_hashes, violations },
    )
}

impl Script<'_> {
    fn run(&mut self, fault: Fault, seed: u64, random: &mut Random) -> StepResult {
        self.wait_until_in_sync()?;
        self.advance(random.between(500..1_500))?;
        self.wait_until("there is a controller", |clients| clients.controller.get() > 0)?;
        let controller = self.clients.controller.get();
        let mut roles = [controller, controller % 3 + 1, (controller + 1) % 3 + 1];
        roles.rotate_left((seed % 3) as usize);
        let note =
            format!("{fault:?}: victim and peers are {roles:?}, the controller is {controller}");
        self.clients.workload.history.note(note);
        self.inject(fault, roles)?;
        self.set_bound(None);
        self.heal();
        self.wait_until_in_sync()?;
        self.clients.workload.finish();
        self.wait_until("the clients are done", |clients| clients.done.get())
    }

    /// Returns when the fault has lasted long enough.
    fn inject(&mut self, fault: Fault, roles: [i32; 3]) -> StepResult {
        let [victim, peers @ ..] = roles;
        let hosts = roles.map(Workload::host);
        let [host, one, other] = hosts.each_ref().map(String::as_str);
        self.set_bound(match fault {
            Fault::HangingSyncs | Fault::FullDisk => Some(DISK_BOUND),
            Fault::OutOfFiles => None,
            _ => Some(FAILOVER_BOUND),
        });
        match fault {
            Fault::Isolated => [one, other].into_iter().for_each(|to| self.sim.partition(host, to)),
            Fault::Link => self.sim.partition(host, one),
            Fault::OneWay => self.sim.partition_oneway(host, one),
            Fault::NoOutbound => self.set_rule(&[victim], &peers, Rule::Drop),
            Fault::BlockedPort => self.set_rule(&peers, &[victim], Rule::Drop),
            Fault::HangingSyncs => return self.hang_syncs(victim),
            Fault::Paused => {
                self.machine(victim).disk.hang();
                [one, other, CLIENTS].into_iter().for_each(|to| self.sim.hold(host, to));
            }
            Fault::Returning => return self.return_slowly(roles),
            Fault::ReplacedDisks => return self.replace_disks(roles),
            Fault::FullDisk => return self.fill_disk(roles),
            Fault::OutOfFiles => {
                // Each such batch needs a new segment.
                self.clients.batch_records.set(25);
                self.machine(victim).disk.run_out_of_files();
                return self.advance(4_000);
            }
        }
        self.advance(FAULT_DURATION)
    }

    /// The followers commit without the leader's sync, so progress alone does not show that the disk was
    /// noticed.
    fn hang_syncs(&mut self, victim: i32) -> StepResult {
        self.machine(victim).disk.hang();
        self.advance(DISK_BOUND)?;
        if self.clients.leaders.borrow().contains(&victim) {
            return Err(liveness_violation(format!(
                "n{victim} still leads {DISK_BOUND} ms after its disk hung"
            )));
        }
        self.advance(FAULT_DURATION - DISK_BOUND)
    }

    fn return_slowly(&mut self, [victim, peers @ ..]: [i32; 3]) -> StepResult {
        // A peer loses its leadership first, so that the preferred election has a leadership to transfer.
        self.crash(peers[0]);
        self.advance(2_000)?;
        self.start(peers[0]);
        self.wait_until_in_sync()?;
        self.crash(victim);
        self.clients.batch_records.set(25);
        self.advance(5_000)?;
        self.clients.batch_records.set(1);
        self.set_rule(&peers, &[victim], Rule::Throttle { bytes_per_milli: 15 });
        self.start(victim);
        self.advance(1_500)?;
        self.admin(peers[0], "preferred leaders are elected", async |admin| {
            let request =
                ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(2_000);
            admin.call(2, &request, Duration::from_secs(10)).await
        })?;
        self.advance(FAILOVER_BOUND + 1_000)
    }

    fn replace_disks(&mut self, [first, second, last]: [i32; 3]) -> StepResult {
        for node in [first, second] {
            let before = self.admin(last, "the quorum is described", voters::describe)?.0;
            self.crash(node);
            self.advance(3_000)?;
            self.machine(node)
                .disk
                .erase()
                .map_err(|error| liveness_violation(error.to_string()))?;
            self.start(node);
            self.admin(
                last,
                &format!("n{node}'s new disk votes on the metadata"),
                async move |admin| {
                    let now = voters::describe(admin).await?.0;
                    let votes =
                        now.iter().any(|voter| voter.node == node && !before.contains(voter));
                    (votes && now.len() == 3).then_some(()).ok_or_else(|| Error::other("not yet"))
                },
            )?;
            self.wait_until_in_sync()?;
        }
        self.crash(last);
        self.advance(FAILOVER_BOUND + 1_000)?;
        self.create_topic(first, "afterwards")?;
        self.start(last);
        Ok(())
    }

    /// The broker has to follow the metadata log with a full disk, before and after a restart.
    fn fill_disk(&mut self, [victim, peer, _]: [i32; 3]) -> StepResult {
        self.machine(victim).disk.fill().map_err(|error| liveness_violation(error.to_string()))?;
        self.create_topic(peer, "before")?;
        self.advance(DISK_BOUND + 1_000)?;
        self.crash(victim);
        self.start(victim);
        self.create_topic(peer, "after")?;
        self.admin(victim, "the restarted broker knows a new topic", async |admin| {
            let known =
                admin.metadata("after").await?.topics.iter().any(|topic| topic.error_code == 0);
            known.then_some(()).ok_or_else(|| Error::other("not yet"))
        })
    }

    fn heal(&mut self) {
        self.clients.workload.history.note("heal");
        self.clients.batch_records.set(1);
        for machine in &self.machines {
            machine.disk.heal();
            machine.firewall.clear();
            // Releasing a link also repairs it.
            self.sim.release(Workload::host(machine.id), Workload::host(machine.id % 3 + 1));
            self.sim.release(Workload::host(machine.id), CLIENTS);
        }
    }

    fn machine(&self, node: i32) -> &Machine {
        &self.machines[node.unsigned_abs() as usize - 1]
    }

    fn set_rule(&self, sources: &[i32], targets: &[i32], rule: Rule) {
        for source in sources {
            targets.iter().for_each(|target| self.machine(*source).firewall.set(*target, rule));
        }
    }

    fn set_bound(&self, millis: Option<u64>) {
        self.clients.workload.history.record("nemesis", Kind::Info, Op::Bound { millis });
    }

    fn crash(&mut self, node: i32) {
        self.clients.workload.history.note(format!("n{node} is killed"));
        self.machine(node).disk.sim().kill_process();
        self.sim.crash(Workload::host(node));
        self.crashes += 1;
    }

    fn start(&mut self, node: i32) {
        self.clients.workload.history.started(node, self.machines.len());
        self.sim.bounce(Workload::host(node));
    }

    fn create_topic(&mut self, via: i32, name: &'static str) -> StepResult {
        self.admin(via, "a topic is created", async move |admin| {
            match admin.create_topic(name, (1, 1), &[]).await? {
                ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
                code => Err(Error::other(format!("{code:?}"))),
            }
        })
    }

    /// Repeats an administrator's request until it succeeds.
    fn admin<T: 'static>(
        &mut self,
        via: i32,
        what: &str,
        request: impl AsyncFn(&mut Connection) -> io::Result<T> + 'static,
    ) -> StepResult<T> {
        let response = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&response);
        self.sim.client(format!("admin{}", self.sim.elapsed().as_millis()), async move {
            loop {
                if let Ok(mut admin) =
                    Connection::open(&Workload::host(via), Duration::from_secs(1)).await
                    && let Ok(value) = request(&mut admin).await
                {
                    slot.replace(Some(value));
                    return Ok(());
                }
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
        });
        self.wait_for(what, |_| response.take())
    }

    /// Advances simulated time. Fails if a broker halts, which none of these faults justifies.
    fn advance(&mut self, millis: u64) -> StepResult {
        (0..millis / TICK).try_for_each(|_| step(&mut self.sim))?;
        match self.machines.iter().find(|machine| machine.halted.load(Ordering::Relaxed)) {
            Some(machine) => {
                Err(liveness_violation(format!("n{} halted; --tell shows why", machine.id)))
            }
            None => Ok(()),
        }
    }

    fn wait_until_in_sync(&mut self) -> StepResult {
        self.clients.in_sync.set(false);
        self.wait_until("all replicas are in sync", |clients| clients.in_sync.get())
    }

    fn wait_until(&mut self, what: &str, condition: impl Fn(&Clients) -> bool) -> StepResult {
        self.wait_for(what, |clients| condition(clients).then_some(()))
    }

    fn wait_for<T>(&mut self, what: &str, poll: impl Fn(&Clients) -> Option<T>) -> StepResult<T> {
        const EVERY: u64 = 20;
        for _ in 0..TIMEOUT / EVERY {
            self.advance(EVERY)?;
            if let Some(value) = poll(&self.clients) {
                return Ok(value);
            }
        }
        Err(liveness_violation(format!("timed out after {TIMEOUT} ms waiting until {what}")))
    }
}

const fn liveness_violation(message: String) -> Violation {
    Violation { check: "liveness", message }
}
