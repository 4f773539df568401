//! The state that the tasks of a random run share, its random choices, and its description for debugging.
//!
//! Everything runs on one thread. Invariant: no `RefCell` is borrowed across an `await`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::iter::repeat_n;
use std::rc::Rc;
use std::time::Duration;

use ottla_balancer::{Report, Severity};

use super::admin::{PartitionView, View};
use super::applications::Running;
use super::corruption::Corruption;
use super::expiry::ClockAdvance;
use super::faults::{ActiveFault, FaultKind};
use super::features::Feature;
use super::machine::{Machine, Process, Role};
use super::mirroring::{self, Mirror};
use super::model::Model;
use super::new_controllers;
use super::old_copies::OldDisk;
use super::setup::Setup;
use super::tables::reader::Reader;
use super::tombstones::Samples;
use super::topics::{Partition, Topic};
use super::tuning::Tuning;
use super::vanished_objects::VanishedObject;
use super::witnesses::Monitor;
use crate::check::{Counts, Violation};
use crate::client::with_timeout;
use crate::history::{History, Op};
use crate::object_store::Bucket;
use crate::random::Random;
use crate::voters::Voter;

/// The host of all clients and the operator.
pub(super) const CLIENTS: &str = "clients";
/// Actions add up to this many brokers. As many again are kept for the operator.
pub(super) const ADDED_BROKERS_MAX: i32 = 2;
const VIOLATIONS_PER_CHECK_MAX: usize = 3;

pub(super) struct World {
    pub setup: Setup,
    pub tuning: Tuning,
    pub history: History,
    pub random: RefCell<Random>,
    pub machines: Vec<Machine>,
    pub bucket: Bucket,
    pub topics: Vec<Topic>,
    pub model: Model,
    pub mirror: Option<Mirror>,
    pub applications: RefCell<Running>,
    pub table_reader: RefCell<Reader>,
    /// The topics that should now write to their second table.
    pub renamed_tables: RefCell<BTreeSet<String>>,
    pub faults: RefCell<Vec<ActiveFault>>,
    /// Metadata replicas whose disks were destroyed.
    pub destroyed_voters: RefCell<Vec<Voter>>,
    pub vanished_objects: RefCell<Vec<VanishedObject>>,
    pub corruptions: RefCell<Vec<Corruption>>,
    /// An unclean election may have lost a coordinator's decisions, so some markers may never be written.
    pub transactions_damaged: Cell<bool>,
    /// Each time that the check of the tables advanced the clocks, oldest first.
    pub clock_advances: RefCell<Vec<ClockAdvance>>,
    /// Whether the balancer has ever been allowed to move replicas.
    pub balancer_may_move: Cell<bool>,
    /// After `cluster recover`, a node that started before the survivor exits once.
    pub was_recovered: Cell<bool>,
    pub formed: Cell<bool>,
    /// While this is set, faults do not expire.
    pub quiet: Cell<bool>,
    /// While this is set, clients write only for probes.
    pub finishing: Cell<bool>,
    pub done: Cell<bool>,
    pub events_running: Cell<usize>,
    /// When a broker last started or stopped.
    pub changed_at: Cell<u64>,
    /// When the running probe began.
    pub probe_since: Cell<Option<u64>>,
    /// Whether that probe also reads at the vanished objects.
    pub probes_old_records: Cell<bool>,
    pub old_disk: RefCell<Option<OldDisk>>,
    pub samples: RefCell<Samples>,
    pub witnesses: RefCell<Monitor>,
    pub view: RefCell<View>,
    pub report: RefCell<Report>,
    pub counts: RefCell<Counts>,
    pub violations: RefCell<Vec<Violation>>,
    focus: RefCell<Option<PartitionView>>,
    last_broker: Cell<i32>,
    /// When each value was drawn.
    value_times: RefCell<Vec<u64>>,
}

pub(super) fn now() -> u64 {
    crate::history::now() / 1_000_000
}

pub(super) async fn sleep(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// Returns false after the timeout.
pub(super) async fn wait_until(timeout: u64, condition: impl Fn() -> bool) -> bool {
    let deadline = now() + timeout;
    while !condition() && now() < deadline {
        sleep((deadline - now()).min(50)).await;
    }
    condition()
}

/// Repeats an attempt until it succeeds. Returns its last error after the timeout.
pub(super) async fn retry<T>(
    timeout: u64,
    attempt: impl AsyncFn() -> io::Result<T>,
) -> io::Result<T> {
    let deadline = now() + timeout;
    loop {
        match attempt().await {
            Err(_) if now() < deadline => sleep(100).await,
            result => return result,
        }
    }
}

impl World {
    pub(super) fn new(setup: Setup, tuning: Tuning, history: History, mut random: Random) -> Self {
        let controllers = if setup.has_dedicated_controllers { setup.voters } else { 0 };
        let spares = if setup.has(Feature::NewControllers) { new_controllers::SPARES } else { 0 };
        let counts = [
            (Role::Broker, setup.brokers + 2 * ADDED_BROKERS_MAX),
            (Role::Controller, controllers + spares),
            (Role::Clone, i32::from(setup.has(Feature::Clone))),
            (Role::Successor, setup.successors),
        ];
        let roles = counts.into_iter().flat_map(|(role, count)| repeat_n(role, count as usize));
        let machine = |(id, role)| Machine::new(id, role, &setup, &mut random);
        let machines = Vec::from_iter((1..).zip(roles).map(machine));
        let initial = machines.iter().filter(|machine| machine.role == Role::Controller);
        initial.take(controllers as usize).for_each(|machine| machine.joined.set(true));
        Self {
            model: Model::new(&machines),
            machines,
            bucket: Bucket::new(&mut random),
            topics: setup.topics.iter().map(|_| Topic::default()).collect(),
            mirror: (!setup.mirror_actions.is_empty()).then(|| Mirror::new(&mut random)),
            balancer_may_move: Cell::new(setup.balance != "off"),
            setup,
            tuning,
            history,
            random: RefCell::new(random),
            applications: RefCell::default(),
            table_reader: RefCell::default(),
            renamed_tables: RefCell::default(),
            faults: RefCell::default(),
            destroyed_voters: RefCell::default(),
            vanished_objects: RefCell::default(),
            probes_old_records: Cell::default(),
            old_disk: RefCell::default(),
            corruptions: RefCell::default(),
            transactions_damaged: Cell::default(),
            clock_advances: RefCell::default(),
            was_recovered: Cell::default(),
            formed: Cell::default(),
            quiet: Cell::default(),
            finishing: Cell::default(),
            done: Cell::default(),
            events_running: Cell::default(),
            changed_at: Cell::default(),
            probe_since: Cell::default(),
            samples: RefCell::default(),
            witnesses: RefCell::default(),
            view: RefCell::default(),
            report: RefCell::default(),
            counts: RefCell::default(),
            violations: RefCell::default(),
            focus: RefCell::default(),
            last_broker: Cell::new(1),
            value_times: RefCell::default(),
        }
    }

    /// Adds a line to the timeline, and to the brokers' log if that is on.
    pub(super) fn note(&self, text: impl Into<String>) {
        let text = text.into();
        tracing::warn!(target: "timeline", "{text}");
        self.history.note(text);
    }

    pub(super) fn fail(&self, check: &'static str, message: impl Into<String>) {
        let mut violations = self.violations.borrow_mut();
        if violations.iter().filter(|one| one.check == check).count() < VIOLATIONS_PER_CHECK_MAX {
            let violation = Violation { check, message: message.into() };
            self.note(format!("VIOLATION {violation}"));
            violations.push(violation);
        }
    }

    /// Fails the check unless the work succeeds in time.
    pub(super) async fn require(
        &self,
        check: &'static str,
        timeout: u64,
        work: impl Future<Output = io::Result<()>>,
    ) {
        if let Err(error) = with_timeout(Duration::from_millis(timeout), work).await {
            self.fail(check, error.to_string());
        }
    }

    pub(super) fn split_random(&self) -> Random {
        self.random.borrow_mut().split()
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub(super) fn one_in(&self, n: u64) -> bool {
        self.below(n) == 0
    }

    pub(super) fn pick<T: Clone>(&self, from: &[T]) -> Option<T> {
        self.random.borrow_mut().pick(from).cloned()
    }

    /// A number that is higher than all earlier ones.
    pub(super) fn next_value(&self) -> u64 {
        let mut times = self.value_times.borrow_mut();
        times.push(now());
        times.len() as u64
    }

    pub(super) fn last_value_at(&self, time: u64) -> u64 {
        self.value_times.borrow().partition_point(|at| *at <= time) as u64
    }

    fn keeps_focus(&self) -> bool {
        self.below(100) < self.setup.focus_percent
    }

    /// Prefers the partition of the previous event. It may be one of an internal topic.
    pub(super) fn pick_partition(&self, from: &[PartitionView]) -> Option<PartitionView> {
        let last = self.focus.borrow().clone().filter(|_| self.keeps_focus());
        let same = last.and_then(|last| from.iter().find(|one| one.name == last.name).cloned());
        let chosen = same.or_else(|| self.pick(from))?;
        self.focus.replace(Some(chosen.clone()));
        Some(chosen)
    }

    /// Prefers the previous event's broker, and the leader and replicas of its partition.
    pub(super) fn pick_broker(&self) -> i32 {
        let members = self.members();
        let mut near = vec![self.last_broker.get()];
        if let Some(partition) = self.pick_partition(&self.view.borrow().partitions) {
            near.push(partition.leader);
            near.extend(partition.replicas);
        }
        let near = self.pick(&near).filter(|id| members.contains(id) && self.keeps_focus());
        self.last_broker.set(near.or_else(|| self.pick(&members)).unwrap_or(1));
        self.last_broker.get()
    }

    pub(super) fn machine(&self, id: i32) -> &Machine {
        &self.machines[id.unsigned_abs() as usize - 1]
    }

    /// The machines with this role, started or not.
    pub(super) fn hosts_of(&self, role: Role) -> Vec<i32> {
        self.machines.iter().filter(|one| one.role == role).map(|one| one.id).collect()
    }

    /// The brokers that were ever started.
    pub(super) fn members(&self) -> Vec<i32> {
        self.nodes().into_iter().filter(|id| self.machine(*id).role == Role::Broker).collect()
    }

    /// The dedicated controllers that were ever started.
    pub(super) fn controllers(&self) -> Vec<i32> {
        self.nodes().into_iter().filter(|id| self.machine(*id).role == Role::Controller).collect()
    }

    /// The members and the dedicated controllers.
    pub(super) fn nodes(&self) -> Vec<i32> {
        let own =
            self.machines.iter().filter(|one| matches!(one.role, Role::Broker | Role::Controller));
        own.filter(|one| one.joined.get()).map(|one| one.id).collect()
    }

    /// The brokers that have started and can respond.
    pub(super) fn reachable(&self) -> Vec<i32> {
        let serving = self.machines.iter().filter(|one| one.process.get() == Process::Serving);
        serving
            .filter(|one| one.role == Role::Broker)
            .map(|one| one.id)
            .filter(|id| !self.is_silent(*id))
            .collect()
    }

    /// Clients do not try such a broker, so that their timeouts do not look like an outage.
    pub(super) fn is_silent(&self, node: i32) -> bool {
        self.machine(node).process.get() == Process::Down || self.has_fault(node, FaultKind::pauses)
    }

    pub(super) fn has_fault(&self, node: i32, matches: impl Fn(FaultKind) -> bool) -> bool {
        self.faults.borrow().iter().any(|fault| fault.node == node && matches(fault.kind))
    }

    pub(super) fn is_lost(&self, node: i32) -> bool {
        self.has_fault(node, |kind| kind == FaultKind::LoseBroker)
    }

    /// The partitions that have clients.
    pub(super) fn partitions(&self) -> Vec<Rc<Partition>> {
        self.topics.iter().flat_map(|topic| topic.partitions.borrow().clone()).collect()
    }

    pub(super) fn partition(&self, view: &PartitionView) -> Option<Rc<Partition>> {
        self.partitions().into_iter().find(|one| one.name == view.name)
    }

    pub(super) fn mirror_topics(&self) -> &[mirroring::Topic] {
        self.mirror.as_ref().map_or(&[], |mirror| &mirror.topics)
    }

    pub(super) fn mirror_topic(&self, name: &str) -> Option<&mirroring::Topic> {
        self.mirror_topics().iter().find(|topic| topic.name == name)
    }

    pub(super) fn describe_faults(&self) -> String {
        let faults = self.faults.borrow();
        format!("[{}]", faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    }

    pub(super) fn describe(&self) -> String {
        let mut lines =
            vec![self.setup.to_string(), self.tuning.to_string(), "timeline:".to_owned()];
        self.history.with_events(|events| {
            for event in events {
                if let Op::Note { text } = &event.op {
                    lines.push(format!("{:>10} {text}", event.t / 1_000_000));
                }
            }
        });
        lines.push(format!("active faults: {}\nlast health report:", self.describe_faults()));
        let report = self.report.borrow();
        lines.extend(report.brokers.iter().map(|one| {
            format!(
                "    n{} {:?} {:?} voter={} controller={} replicas={}",
                one.id, one.state, one.liveness, one.voter, one.controller, one.replicas
            )
        }));
        lines.extend(report.risks.iter().filter(|one| one.severity != Severity::Info).map(|one| {
            let (kind, command) = (one.kind.name(), one.command.as_deref().unwrap_or_default());
            format!(
                "    {:?} {kind}, {}: {}; {} `{command}`",
                one.severity, one.subject, one.message, one.advice
            )
        }));
        lines.extend(report.moves.iter().map(|one| format!("    {one:?}")));
        lines.extend(report.blockers.iter().map(|one| format!("    {one:?}")));
        for Machine { id, pools, .. } in &self.machines {
            lines.extend(pools.describe().iter().map(|pool| format!("memory of n{id}: {pool}")));
        }
        lines.push("partitions:".to_owned());
        for view in &self.view.borrow().partitions {
            lines.push(format!("    {view}; on disk: {}", super::copies::describe(self, view)));
        }
        lines.join("\n")
    }
}
