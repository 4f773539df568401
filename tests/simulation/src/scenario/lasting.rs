//! Three brokers with one fault that lasts, while two of them stay connected and healthy.
//!
//! Owns: the script of each fault, and the bound that is in force meanwhile. Three consecutive seeds give the
//! controller each role in a fault. Never: judges a history (`check::liveness` does).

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
use super::brokers::{Layout, Machine, equal, network, serve, step};
use super::{Outcome, Plan, Tally};
use crate::check::Violation;
use crate::churn::voters;
use crate::client::Connection;
use crate::firewall::Rule;
use crate::history::{Kind, Op};
use crate::random::Random;
use crate::workload::Desk;
use crate::world;

/// All times here are in milliseconds.
const TICK: u64 = 2;
/// The longest wait of a client after the loss of a broker or link, and with a faulty disk.
const FAILOVER_BOUND: u64 = 5_000;
const DISK_BOUND: u64 = 10_000;
/// Long enough for the controller to fence a broker (9 s), for a new client to begin at each broker, and for
/// that client to exceed the bound.
const FAULT_LASTS: u64 = 18_000;
/// For steps that have no promised bound. It outlasts a request's timeout.
const TIMEOUT: u64 = 35_000;
const CLIENTS: &str = "clients";

/// What happens to the victim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// It reaches its clients and no broker.
    Isolated,
    /// Its link to one peer is cut.
    Link,
    /// Its packets to one peer are lost.
    OneWay,
    /// It cannot connect to its peers; they can connect to it.
    NoOutbound,
    /// The reverse.
    BlockedPort,
    HangingSyncs,
    /// It sends, receives and syncs nothing, and then all at once. Its timers go on.
    Paused,
    /// It comes back far behind, on a slow link, and a leader hands over meanwhile.
    Returning,
    /// Its disk is replaced, then a peer's; then the third broker dies.
    ReplacedDisks,
    FullDisk,
    /// Opening a file fails with `EMFILE`.
    OutOfFiles,
}

type Step<T = ()> = Result<T, Violation>;

struct Script<'a> {
    sim: Sim<'a>,
    machines: Vec<Machine>,
    clients: Rc<Clients>,
    crashes: u64,
}

pub(super) fn run(plan: &Plan, layout: Layout, fault: Fault) -> Outcome {
    let mut random = Random::new(plan.seed);
    let mut sim = network(plan, Duration::from_millis(TICK));
    let machines: Vec<_> =
        (1..=3).map(|id| Machine::new((1, id), layout, plan, None, &mut random)).collect();
    for machine in machines.clone() {
        sim.host(Desk::host(machine.id), move || serve(machine.clone()));
    }
    let clients = Rc::new(Clients {
        desk: Desk::new(plan.history.clone(), vec![1, 2, 3], "log", 3),
        disks: machines.iter().map(|machine| machine.disk.clone()).collect(),
        // A paused broker cannot send its clients away: only their own timeout does.
        request_timeout: Duration::from_secs(if fault == Fault::Paused { 2 } else { 30 }),
        batch_records: Cell::new(1),
        in_sync: Cell::new(false),
        leaders: RefCell::default(),
        controller: Cell::new(-1),
        done: Cell::new(false),
    });
    sim.client(CLIENTS, Rc::clone(&clients).run(random.split()));
    let mut script = Script { sim, machines, clients: Rc::clone(&clients), crashes: 0 };
    let played = script.play(fault, plan.seed, &mut random);
    script.bound(None);
    let mut extra = match played {
        Ok(()) => equal(&mut script.sim, std::slice::from_ref(&clients.desk), &clients.disks),
        Err(violation) => vec![violation],
    };
    extra.extend(world::panics());
    let disks = clients.disks.iter().map(|disk| disk.sim().trace_hash()).collect();
    Outcome::of(plan, Tally { crashes: script.crashes, faults: 1, shipped: 0, disks, extra })
}

impl Script<'_> {
    fn play(&mut self, fault: Fault, seed: u64, random: &mut Random) -> Step {
        self.until_in_sync()?;
        self.pass(random.between(500..1_500))?;
        self.until("there is a controller", |clients| clients.controller.get() > 0)?;
        let controller = self.clients.controller.get();
        let mut roles = [controller, controller % 3 + 1, (controller + 1) % 3 + 1];
        roles.rotate_left((seed % 3) as usize);
        let note =
            format!("{fault:?}: victim and peers are {roles:?}, the controller is {controller}");
        self.clients.desk.history.note(note);
        self.inject(fault, roles)?;
        self.bound(None);
        self.heal();
        self.until_in_sync()?;
        self.clients.desk.finish();
        self.until("the clients are done", |clients| clients.done.get())
    }

    /// Returns when the fault has lasted long enough.
    fn inject(&mut self, fault: Fault, roles: [i32; 3]) -> Step {
        let [victim, peers @ ..] = roles;
        let hosts = roles.map(Desk::host);
        let [host, one, other] = hosts.each_ref().map(String::as_str);
        self.bound(match fault {
            Fault::HangingSyncs | Fault::FullDisk => Some(DISK_BOUND),
            Fault::OutOfFiles => None,
            _ => Some(FAILOVER_BOUND),
        });
        match fault {
            Fault::Isolated => [one, other].into_iter().for_each(|to| self.sim.partition(host, to)),
            Fault::Link => self.sim.partition(host, one),
            Fault::OneWay => self.sim.partition_oneway(host, one),
            Fault::NoOutbound => self.rule(&[victim], &peers, Rule::Drop),
            Fault::BlockedPort => self.rule(&peers, &[victim], Rule::Drop),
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
                return self.pass(4_000);
            }
        }
        self.pass(FAULT_LASTS)
    }

    /// The followers commit without the leader's sync, so progress alone does not show that the disk was
    /// noticed.
    fn hang_syncs(&mut self, victim: i32) -> Step {
        self.machine(victim).disk.hang();
        self.pass(DISK_BOUND)?;
        if self.clients.leaders.borrow().contains(&victim) {
            return Err(failed(format!(
                "n{victim} still leads {DISK_BOUND} ms after its disk hung"
            )));
        }
        self.pass(FAULT_LASTS - DISK_BOUND)
    }

    fn return_slowly(&mut self, [victim, peers @ ..]: [i32; 3]) -> Step {
        // A peer loses its partition first, so that a preferred election has something to hand over.
        self.crash(peers[0]);
        self.pass(2_000)?;
        self.start(peers[0]);
        self.until_in_sync()?;
        self.crash(victim);
        self.clients.batch_records.set(25);
        self.pass(5_000)?;
        self.clients.batch_records.set(1);
        self.rule(&peers, &[victim], Rule::Throttle { bytes_per_milli: 15 });
        self.start(victim);
        self.pass(1_500)?;
        self.admin(peers[0], "preferred leaders are elected", async |admin| {
            let request =
                ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(2_000);
            admin.call(2, &request, Duration::from_secs(10)).await
        })?;
        self.pass(FAILOVER_BOUND + 1_000)
    }

    fn replace_disks(&mut self, [first, second, last]: [i32; 3]) -> Step {
        for node in [first, second] {
            let before = self.admin(last, "the quorum is described", voters::describe)?.0;
            self.crash(node);
            self.pass(3_000)?;
            self.machine(node).disk.erase().map_err(|error| failed(error.to_string()))?;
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
            self.until_in_sync()?;
        }
        self.crash(last);
        self.pass(FAILOVER_BOUND + 1_000)?;
        self.create_topic(first, "afterwards")?;
        self.start(last);
        Ok(())
    }

    /// The broker has to follow the metadata log with a full disk, before and after a restart.
    fn fill_disk(&mut self, [victim, peer, _]: [i32; 3]) -> Step {
        self.machine(victim).disk.fill().map_err(|error| failed(error.to_string()))?;
        self.create_topic(peer, "before")?;
        self.pass(DISK_BOUND + 1_000)?;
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
        self.clients.desk.history.note("heal");
        self.clients.batch_records.set(1);
        for machine in &self.machines {
            machine.disk.heal();
            machine.firewall.clear();
            // Releasing a link also repairs it.
            self.sim.release(Desk::host(machine.id), Desk::host(machine.id % 3 + 1));
            self.sim.release(Desk::host(machine.id), CLIENTS);
        }
    }

    fn machine(&self, node: i32) -> &Machine {
        &self.machines[node.unsigned_abs() as usize - 1]
    }

    fn rule(&self, sources: &[i32], targets: &[i32], rule: Rule) {
        for source in sources {
            targets.iter().for_each(|target| self.machine(*source).firewall.set(*target, rule));
        }
    }

    fn bound(&self, millis: Option<u64>) {
        self.clients.desk.history.record("nemesis", Kind::Info, Op::Bound { millis });
    }

    fn crash(&mut self, node: i32) {
        self.clients.desk.history.note(format!("n{node} is killed"));
        self.machine(node).disk.sim().kill_process();
        self.sim.crash(Desk::host(node));
        self.crashes += 1;
    }

    fn start(&mut self, node: i32) {
        self.clients.desk.history.started(node, self.machines.len());
        self.sim.bounce(Desk::host(node));
    }

    fn create_topic(&mut self, via: i32, name: &'static str) -> Step {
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
    ) -> Step<T> {
        let response = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&response);
        self.sim.client(format!("admin{}", self.sim.elapsed().as_millis()), async move {
            loop {
                if let Ok(mut admin) =
                    Connection::open(&Desk::host(via), Duration::from_secs(1)).await
                    && let Ok(value) = request(&mut admin).await
                {
                    slot.replace(Some(value));
                    return Ok(());
                }
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
        });
        self.until_some(what, |_| response.take())
    }

    /// Lets time pass. No fault here entitles a broker to exit.
    fn pass(&mut self, millis: u64) -> Step {
        (0..millis / TICK).try_for_each(|_| step(&mut self.sim))?;
        match self.machines.iter().find(|machine| machine.halted.load(Ordering::Relaxed)) {
            Some(machine) => Err(failed(format!("n{} halted; --tell shows why", machine.id))),
            None => Ok(()),
        }
    }

    fn until_in_sync(&mut self) -> Step {
        self.clients.in_sync.set(false);
        self.until("all replicas are in sync", |clients| clients.in_sync.get())
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Clients) -> bool) -> Step {
        self.until_some(what, |clients| holds(clients).then_some(()))
    }

    fn until_some<T>(&mut self, what: &str, poll: impl Fn(&Clients) -> Option<T>) -> Step<T> {
        const EVERY: u64 = 20;
        for _ in 0..TIMEOUT / EVERY {
            self.pass(EVERY)?;
            if let Some(value) = poll(&self.clients) {
                return Ok(value);
            }
        }
        Err(failed(format!("waited {TIMEOUT} ms in vain until {what}")))
    }
}

const fn failed(what: String) -> Violation {
    Violation { check: "liveness", what }
}
