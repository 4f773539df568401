//! Decides from the brokers' liveness which rules may run, and explains why the others wait.

use std::collections::BTreeMap;

use crate::cluster::{Broker, BrokerId, BrokerState, Cluster, Fitness, Liveness, Millis};
use crate::manual_drains::{self, Drain};
use crate::plan::{Blocker, BlockerKind};
use crate::settings::Settings;
use crate::text;

/// Whether waiting times and concurrency limits apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    Gradual,
    /// For previews.
    Immediate,
}

pub(super) struct Conditions<'a> {
    pub(super) pace: Pace,
    pub(super) cluster: &'a Cluster,
    pub(super) settings: &'a Settings,
    pub(super) now: Millis,
    pub(super) controller_settled: bool,
    /// The mode allows repairs, and there is no outage.
    pub(super) may_repair: bool,
    /// No broker changed recently.
    pub(super) settled: bool,
    /// Repairs are allowed, and every broker is settled and either active, leaving or lost.
    pub(super) stable: bool,
    /// Every broker has a rack.
    pub(super) has_racks: bool,
    pub(super) drains: BTreeMap<BrokerId, Drain>,
    pub(super) blockers: Vec<Blocker>,
}

impl<'a> Conditions<'a> {
    pub(super) fn new(
        pace: Pace,
        cluster: &'a Cluster,
        settings: &'a Settings,
        now: Millis,
    ) -> Self {
        let mut this = Self {
            pace,
            cluster,
            settings,
            now,
            controller_settled: false,
            may_repair: false,
            settled: false,
            stable: false,
            has_racks: false,
            drains: manual_drains::in_effect(cluster, settings),
            blockers: Vec::new(),
        };
        this.controller_settled = this.has_settled(cluster.observed_since);
        let removing = cluster.brokers.iter().any(|broker| broker.state == BrokerState::Leaving);
        if settings.mode.repairs() || removing {
            this.check_settled();
        }
        if settings.mode.repairs() {
            this.check_absences();
            this.check_load();
            this.stable = this.may_repair && this.blockers.is_empty();
            this.check_racks();
        }
        this
    }

    /// What is left of a waiting time that began at `since`.
    pub(super) fn remaining(&self, since: Millis, wait: Millis) -> Millis {
        match self.pace {
            Pace::Gradual => wait.saturating_sub(self.cluster.elapsed(since, self.now)),
            Pace::Immediate => 0,
        }
    }

    pub(super) fn has_settled(&self, since: Millis) -> bool {
        self.remaining(since, self.settings.settle_ms()) == 0
    }

    pub(super) fn is_lost(&self, broker: &Broker) -> bool {
        self.time_until_lost(broker) == Some(0)
    }

    /// The time until the replicas on a failed or hanging disk are replaced.
    pub(super) fn time_until_disk_lost(&self, broker: &Broker) -> Option<Millis> {
        let elapsed = self.cluster.elapsed(broker.disk_fault_since, self.now);
        (broker.disk_fault.is_some() && broker.state == BrokerState::Active)
            .then_some(self.settings.absent_ms.saturating_sub(elapsed))
    }

    fn time_until_lost(&self, broker: &Broker) -> Option<Millis> {
        let is_down = broker.liveness == Liveness::Down || broker.disk_hangs();
        if !is_down || broker.state != BrokerState::Active {
            return None;
        }
        let absent_ms = self.settings.absent_ms;
        let since = if broker.disk_hangs() { broker.disk_fault_since } else { broker.changed_at };
        let own = absent_ms.saturating_sub(self.cluster.elapsed(since, self.now));
        // After a long outage brokers return one by one. The first must not get the others replaced.
        // A broker that keeps restarting counts only once, or it would delay the replacement for ever.
        let up = self.cluster.remaining_brokers().filter(|one| one.is_up());
        let started = up.map(|one| one.restarting_since.unwrap_or(one.changed_at));
        let grace = self.settings.settle_ms().saturating_mul(4).min(absent_ms);
        Some(own.max(self.remaining(started.max().unwrap_or(0), grace)))
    }

    pub(super) fn block(
        &mut self,
        kind: BlockerKind,
        broker: Option<BrokerId>,
        remaining_ms: Option<Millis>,
        message: String,
    ) {
        self.blockers.push(Blocker { kind, broker, partitions: 0, message, remaining_ms });
    }

    /// Whether the controller's disks respond. Adds a blocker if not: applying a move could block the
    /// controller, and with it every metadata change.
    pub(super) fn require_controller_disks(&mut self) -> bool {
        let controller = self.cluster.controller;
        let broker = controller.and_then(|id| self.cluster.broker(id));
        let hangs = self.pace == Pace::Gradual && broker.is_some_and(Broker::disk_hangs);
        if hangs {
            let message = "nothing moves while a disk of the controller hangs";
            self.block(BlockerKind::DiskHangs, controller, None, message.to_owned());
        }
        !hangs
    }

    /// Adds a blocker for each partial drain. A complete one is a risk in the health report.
    pub(super) fn explain_partial_drains(&mut self) {
        for broker in self.cluster.remaining_brokers() {
            let id = broker.id;
            if let Some(&Drain { is_complete: false, left_ms: left, .. }) = self.drains.get(&id) {
                let message = format!(
                    "broker {id} is not refilled yet, because more reassignments may follow; \
                     `ottla broker resume {id}` ends the wait"
                );
                self.block(BlockerKind::ManualDrain, Some(id), left, message);
            }
        }
    }

    fn check_settled(&mut self) {
        let changed = self
            .cluster
            .remaining_brokers()
            .filter(|one| one.changed_at > self.cluster.observed_since);
        let latest = changed.max_by_key(|broker| broker.changed_at);
        let left =
            self.remaining(latest.map_or(0, |one| one.changed_at), self.settings.settle_ms());
        self.settled = left == 0;
        if !self.settled {
            let cause = match latest {
                Some(broker) => format!("broker {} has just started or stopped", broker.id),
                None => "the controller has just been elected".to_owned(),
            };
            let message = format!("balancing waits for the cluster to settle: {cause}");
            self.block(BlockerKind::Settling, latest.map(|one| one.id), Some(left), message);
        }
    }

    fn check_absences(&mut self) {
        let cluster = self.cluster;
        let is_away = |one: &Broker| !one.is_up() || one.disk_hangs();
        // A broker that joins or restarts is first registered, then heard, and only then active.
        let is_starting = |one: &Broker| {
            let is_heard = one.liveness == Liveness::Unreachable;
            let wait = if is_heard { self.settings.stall_ms() } else { self.settings.settle_ms() };
            cluster.elapsed(one.changed_at, self.now) < wait
        };
        if let Some(cause) = outage(cluster, &|one| is_away(one) && !is_starting(one)) {
            let message = format!(
                "nothing moves while {cause}; start or restart those brokers, or remove them if \
                 they are lost"
            );
            return self.block(BlockerKind::Outage, None, None, message);
        }
        self.may_repair = outage(cluster, &is_away).is_none();
        for broker in cluster.remaining_brokers() {
            let (id, mut left) = (broker.id, self.time_until_lost(broker));
            if !is_away(broker) {
                left = self.time_until_disk_lost(broker);
            }
            let (kind, cause) = match left {
                Some(0) => continue,
                None if broker.is_active_and_up() => continue,
                Some(time) => {
                    self.block_for_replacement(broker, time);
                    continue;
                }
                None if broker.is_in_maintenance() => (BlockerKind::Maintenance, "in maintenance"),
                None => (BlockerKind::BrokerAway, "starting, or cut off from the controller"),
            };
            self.block(kind, Some(id), left, format!("balancing waits: broker {id} is {cause}"));
        }
    }

    /// Adds the blocker for a broker that counts as lost in `left`. It promises only a possible replacement.
    fn block_for_replacement(&mut self, broker: &Broker, left: Millis) {
        let (state, promise) = match broker.liveness {
            Liveness::Down => ("down", "it is replaced unless it returns"),
            _ => ("running with a failed or hanging disk", "its replicas move unless it recovers"),
        };
        let (outlook, left) = match replacement_blocker(self.cluster, broker) {
            Some(obstacle) => (format!(", and {obstacle}"), None),
            // A preview plans as if balancing were on.
            None if self.pace == Pace::Immediate => (String::new(), Some(left)),
            None => (format!("; {promise}"), Some(left)),
        };
        let message = format!("balancing waits: broker {} is {state}{outlook}", broker.id);
        self.block(BlockerKind::BrokerAway, Some(broker.id), left, message);
    }

    /// Moves and transfers add work, which helps only if some broker has capacity left, such as a new one.
    fn check_load(&mut self) {
        let running = self.cluster.remaining_brokers().filter(|one| one.is_active_and_up());
        let mut running = running.peekable();
        if self.pace == Pace::Gradual
            && running.peek().is_some()
            && running.all(|one| one.fitness == Fitness::Overloaded)
        {
            let message = "balancing waits: every broker is overloaded".to_owned();
            self.block(BlockerKind::Overloaded, None, None, message);
        }
    }

    fn check_racks(&mut self) {
        let present = self.cluster.remaining_brokers().filter(|broker| !self.is_lost(broker));
        let (with, without): (Vec<_>, Vec<_>) = present.partition(|broker| broker.rack.is_some());
        self.has_racks = without.is_empty();
        if let Some(first) = without.first().filter(|_| !with.is_empty()) {
            let message = "replicas are spread over racks once every broker has a broker.rack";
            self.block(BlockerKind::PartialRacks, Some(first.id), None, message.to_owned());
        }
    }
}

/// Why some of the unavailable replicas of a broker cannot be replaced.
fn replacement_blocker(cluster: &Cluster, broker: &Broker) -> Option<&'static str> {
    let loses_all = broker.liveness == Liveness::Down || broker.disk_hangs();
    let mut lost = cluster.partitions().map(|(_, partition)| partition).filter(|partition| {
        partition.target().any(|id| id == broker.id)
            && (loses_all || partition.failed_replicas.contains(&broker.id))
    });
    lost.find_map(|partition| {
        let mut usable = cluster.remaining_brokers().filter(|one| one.is_up() && !one.cordoned);
        if usable.all(|one| partition.target().any(|id| id == one.id)) {
            return Some("there is no spare broker to replace it");
        }
        (partition.leader.is_none() && partition.original().count() < 3)
            .then_some("its offline partitions cannot move without it")
    })
}

/// A failure so large that its brokers probably return, and that replacing them would overload the rest.
fn outage(cluster: &Cluster, is_away: &dyn Fn(&Broker) -> bool) -> Option<String> {
    let mut racks: BTreeMap<&str, Vec<&Broker>> = BTreeMap::new();
    for broker in cluster.remaining_brokers() {
        if let Some(rack) = &broker.rack {
            racks.entry(rack).or_default().push(broker);
        }
    }
    for (rack, brokers) in &racks {
        // Where every broker has a rack of its own, a dead broker would otherwise never be replaced.
        let replaceable = brokers.len() == 1 && racks.len() > 3;
        let planned = brokers.iter().all(|broker| broker.is_in_maintenance());
        if !replaceable && !planned && brokers.iter().all(|broker| is_away(broker)) {
            return Some(format!("rack {rack} is unavailable"));
        }
    }
    let away: Vec<_> =
        cluster.remaining_brokers().filter(|one| is_away(one)).map(|one| one.id).collect();
    (away.len() > 1 && away.len() * 3 >= cluster.remaining_brokers().count()).then(|| {
        format!("a third or more of the cluster is unavailable ({})", text::brokers(&away))
    })
}
