//! A plan in the making: turns the rules' decisions into steps, queued moves and blockers.
//!
//! A move over the budget is queued: it changes the layout but yields no step. So a rule never settles for a
//! worse broker because the best one is busy, and the plan knows how much work is left.

use std::collections::BTreeMap;

use super::budget::{Budget, Copying};
use super::conditions::{Conditions, Pace};
use super::layout::{Layout, Role, difference};
use crate::cluster::BrokerId;
use crate::plan::{Action, Blocker, BlockerKind, Plan, Step};
use crate::reason::{Reason, ReasonKind};
use crate::{leaderless, text};

/// Bounds the metadata batch and the elections that one plan causes.
const MAX_STEPS: usize = 1_000;
/// Bounds the time spent on moves that cannot start yet.
const MAX_QUEUED: u64 = 20_000;

pub(super) struct Draft<'a> {
    pub(super) conditions: Conditions<'a>,
    pub(super) layout: Layout<'a>,
    pub(super) budget: Budget,
    steps: Vec<Step>,
    queued: u64,
    /// By node: whether a queued move adds a replica to it, or removes one.
    queued_in: Vec<bool>,
    queued_out: Vec<bool>,
    blocked: BTreeMap<(BlockerKind, ReasonKind, Option<BrokerId>), u64>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(conditions: Conditions<'a>) -> Self {
        let layout = Layout::new(&conditions);
        Self {
            budget: Budget::new(&layout, conditions.settings),
            steps: Vec::new(),
            queued: 0,
            queued_in: vec![false; layout.nodes.len()],
            queued_out: vec![false; layout.nodes.len()],
            blocked: BTreeMap::new(),
            conditions,
            layout,
        }
    }

    pub(super) fn reason(&self, kind: ReasonKind, node: usize) -> Reason {
        Reason { kind, broker: Some(self.layout.nodes[node].broker.id) }
    }

    pub(super) fn name(&self, at: usize) -> (String, i32) {
        let group = &self.layout.groups[at];
        (self.conditions.cluster.topics[group.topic].name.clone(), group.partition.index)
    }

    pub(super) fn push(&mut self, action: Action, reason: Reason) {
        self.steps.push(Step { action, reason });
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(super) fn is_full(&self) -> bool {
        self.conditions.pace == Pace::Gradual && self.steps.len() >= MAX_STEPS
    }

    pub(super) fn has_queued_moves(&self) -> bool {
        self.queued > 0
    }

    pub(super) fn is_queue_full(&self) -> bool {
        self.queued >= MAX_QUEUED
    }

    /// Whether the balancer changes no partition at the moment.
    pub(super) fn is_idle(&self) -> bool {
        self.budget.is_unused() && self.steps.iter().all(|step| step.action.partition().is_none())
    }

    /// Whether the budget allows copying the partition to these brokers now.
    pub(super) fn can_start(&self, at: usize, receivers: Vec<usize>, kind: ReasonKind) -> bool {
        let copy = Copying::new(&self.layout, &self.layout.groups[at], receivers, kind);
        self.conditions.pace == Pace::Immediate || !self.is_full() && self.budget.allows(&copy)
    }

    /// The replicas with `to` in the place of `from`. If both are replicas, they trade places. A drained
    /// broker does not inherit the leadership.
    pub(super) fn swapped_replicas(&self, at: usize, from: usize, to: usize) -> Vec<usize> {
        let exchange = |&node: &usize| match node {
            _ if node == from => to,
            _ if node == to => from,
            _ => node,
        };
        let old = &self.layout.groups[at].replicas;
        let mut new = Vec::from_iter(old.iter().map(exchange));
        let may_lead = |node: &usize| !self.layout.nodes[*node].is_drained(Role::Leader);
        if new.first() != old.first()
            && let Some(leader) = new.iter().position(may_lead)
        {
            new.swap(0, leader);
        }
        new
    }

    /// Starts or queues the move of one replica.
    pub(super) fn replace(&mut self, at: usize, from: usize, to: usize, kind: ReasonKind) {
        self.reassign(at, self.swapped_replicas(at, from, to), self.reason(kind, from));
    }

    /// Starts or queues a move.
    pub(super) fn reassign(&mut self, at: usize, replicas: Vec<usize>, reason: Reason) {
        let old = &self.layout.groups[at].replicas;
        // A move that evens out counts only after a queued one must wait for it, or plans could cycle.
        let depends_on_queue = reason.kind == ReasonKind::ReplicaCount
            && (difference(old, &replicas).any(|node| self.queued_in[node])
                || difference(&replicas, old).any(|node| self.queued_out[node]));
        if !depends_on_queue
            && self.can_start(at, difference(&replicas, old).collect(), reason.kind)
        {
            return self.start(at, replicas, reason);
        }
        difference(&replicas, old).for_each(|node| self.queued_in[node] = true);
        difference(old, &replicas).for_each(|node| self.queued_out[node] = true);
        self.queued += 1;
        self.layout.assign(at, replicas);
    }

    /// Starts a move or a reordering, without asking the budget.
    pub(super) fn start(&mut self, at: usize, replicas: Vec<usize>, reason: Reason) {
        let (group, (topic, partition)) = (&self.layout.groups[at], self.name(at));
        let from = group.partition.replicas.clone();
        let to = replicas.iter().map(|node| self.layout.nodes[*node].broker.id).collect();
        let receivers: Vec<usize> = difference(&replicas, &group.replicas).collect();
        let action = if receivers.is_empty() {
            Action::Reorder { topic, partition, from, to }
        } else {
            self.budget.spend(&Copying::new(&self.layout, group, receivers, reason.kind));
            Action::Move { topic, partition, from, to, bytes: group.size() }
        };
        self.push(action, reason);
        self.layout.assign(at, replicas);
    }

    /// Records that one partition should move but cannot.
    pub(super) fn block(&mut self, kind: BlockerKind, reason: Reason) {
        self.block_many(kind, reason, 1);
    }

    pub(super) fn block_many(&mut self, kind: BlockerKind, reason: Reason, partitions: u64) {
        *self.blocked.entry((kind, reason.kind, reason.broker)).or_default() += partitions;
    }

    /// Reports the partitions that balancing leaves out because they have no leader.
    pub(super) fn explain_leaderless(&mut self) {
        let kind = BlockerKind::NoLeader;
        let groups = self.layout.groups.iter();
        let partitions = groups.filter(|group| group.blocked == Some(kind)).count() as u64;
        if partitions > 0 {
            let count = text::count(partitions, "partition");
            let message = format!("{count} cannot move: {}", explain(kind));
            self.conditions.blockers.push(Blocker {
                kind,
                partitions,
                message,
                ..Blocker::default()
            });
        }
    }

    /// Whether all disks, sizes and ISRs are known. Adds a blocker if not.
    pub(super) fn require_complete_data(&mut self) -> bool {
        let kind = BlockerKind::MissingData;
        let silent = self.layout.nodes.iter().find(|node| node.ready && node.broker.disk.is_none());
        let broker = silent.map(|node| node.broker.id);
        let unknown = self.layout.groups.iter().filter(|group| group.blocked == Some(kind)).count();
        let missing = match broker {
            Some(id) => format!("broker {id} to report its disks"),
            None if unknown == 0 => return true,
            None => {
                format!("the leader, size or ISR of {}", text::count(unknown as u64, "partition"))
            }
        };
        self.conditions.block(kind, broker, None, format!("balancing waits for {missing}"));
        false
    }

    pub(super) fn finish(mut self) -> Plan {
        let mut blockers = std::mem::take(&mut self.conditions.blockers);
        for (&(kind, rule, broker), &partitions) in &self.blocked {
            let (count, reason) =
                (text::count(partitions, "partition"), Reason { kind: rule, broker });
            let message = format!("{count} cannot move ({reason}): {}", explain(kind));
            blockers.push(Blocker { kind, broker, partitions, message, remaining_ms: None });
        }
        if self.has_queued_moves() {
            let bytes = self.layout.nodes.iter().map(|node| node.incoming_bytes).max().unwrap_or(0);
            let time =
                bytes.saturating_mul(1_000).checked_div(self.conditions.settings.bytes_per_second);
            let bound = if self.is_queue_full() { "at least " } else { "" };
            blockers.push(Blocker {
                kind: BlockerKind::Queued,
                broker: None,
                partitions: self.queued,
                message: format!(
                    "{bound}{} will start as others finish",
                    text::count(self.queued, "more move")
                ),
                remaining_ms: time.filter(|_| !self.is_queue_full()),
            });
        }
        Plan { steps: self.steps, blockers }
    }
}

fn explain(kind: BlockerKind) -> &'static str {
    match kind {
        BlockerKind::MissingData => "a leader, size, ISR or disk has not been reported yet",
        BlockerKind::ManualReassignment => {
            "a manual reassignment must finish or be cancelled first"
        }
        BlockerKind::ManualDrain => {
            "the only suitable broker was drained by a reassignment; see `ottla broker resume`"
        }
        BlockerKind::DiskHangs => {
            "its disk hangs, and it is still their leader; stop it if this lasts"
        }
        BlockerKind::NoMajority => {
            "no majority of the replicas is up; start their brokers, or follow `ottla cluster health`"
        }
        BlockerKind::NoLeader => leaderless::EXPLANATION,
        BlockerKind::TooFewBrokers => {
            "every other broker has a replica, is down or is cordoned; add or start a broker"
        }
        BlockerKind::TooFewRacks => "one rack would hold a majority; add a broker in another rack",
        BlockerKind::NoRoom => {
            "no suitable broker has the disk space or is below its partition limit; add a broker, \
             free disk space or raise ottla.balance.disk.percent"
        }
        _ => "the brokers that could take a replica are down, in maintenance or just started",
    }
}
