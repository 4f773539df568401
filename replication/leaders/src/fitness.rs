//! Decides how fit each node is to lead, by comparing the nodes' reports and remembering their failures.
//!
//! Elections, transfers and the balancer all ask here, and `leader_step` says what a leader does about the
//! answer. Time is an argument.
//!
//! **Slowness that follows the leaders.** The consumers of one partition can fill any leader's link. Moving
//! that leader only moves the slowness, and all other leaders with it. So a node that becomes slow just after
//! a peer has recovered quickly, and for the same reason, counts as busy instead: it keeps its leaders, and
//! gets no more. Refusing transfers to recovering nodes would not do, because a large cluster always has a
//! fresh one.
//!
//! ```text
//!   second 0    n1 is slow (network), and gives up its leaders. n2 gets the popular partition.
//!   second 13   n1 has recovered, 10 s after its delay has ended.
//!   second 16   n2 is worse off (network), 3 s after that recovery. It is busy, and no leader moves.
//! ```
//!
//! Invariants: a node counts as slow only if a majority of its kind is clearly better off, and at most a
//! minority does so at once. So a load or a fault that all nodes share moves no leader.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{MonoTime, NodeId};
use ottla_quorum::QuorumRule;

use crate::condition::{Condition, Margin, Resource};

/// How long a node must be clearly worse off before it is slow, and no longer so before it has recovered.
const SLOW_AFTER: Duration = Duration::from_secs(3);
const RECOVERED_AFTER: Duration = Duration::from_secs(10);
/// A failure is a relapse if it follows the last one's end within this range. An earlier one continues it.
const RELAPSE_AFTER: std::ops::Range<Duration> = Duration::from_secs(5)..Duration::from_secs(1_800);
/// Each relapse doubles the wait for leaders, this often at most.
const RELAPSES_MAX: u32 = 4;
/// A node that was slow for no longer has recovered by giving up its leaders.
const RELIEVED_WITHIN: Duration = Duration::from_secs(40);
/// Slowness that begins this soon after such a recovery has followed those leaders.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(15);
/// A node may have become slow at that moment by chance, so a busy one tries a transfer after this long.
const BUSY_MAX: Duration = Duration::from_mins(30);

/// How fit a node is to lead, the best first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fitness {
    Good,
    /// It was silent, slow or had a hanging disk, and gets leaders again after this time.
    Recovering {
        left: Duration,
        relapses: u32,
    },
    /// It has more work than it can do, or had a moment ago. It keeps its leaders, and gets no more.
    Overloaded,
    /// It gives up its leaders.
    Slow {
        resource: Resource,
        delay: Duration,
    },
    /// It is silent, or one of its disks hangs.
    Failing,
}

impl Fitness {
    /// Whether the node should lead only where no other can.
    #[must_use]
    pub const fn is_impaired(self) -> bool {
        matches!(self, Self::Slow { .. } | Self::Failing)
    }
}

/// What the failure detector knows of a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contact {
    Responds,
    /// For the shortest timeout or longer, whether or not it is suspected yet.
    Silent,
    /// Silent after it announced its shutdown.
    Stopped,
}

/// A time in which a node was slow or busy.
#[derive(Clone, Copy, Debug)]
struct Episode {
    resource: Resource,
    began: MonoTime,
    last_seen: MonoTime,
    was_busy: bool,
    has_ended: bool,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    /// `None` until its first report. Earlier releases send none.
    condition: Option<Condition>,
    contact: Contact,
    is_failing: bool,
    last_failure: Option<MonoTime>,
    relapses: u32,
    last_overload: Option<MonoTime>,
    last_episode: Option<Episode>,
}

impl Node {
    const NEW: Self = Self {
        condition: None,
        contact: Contact::Responds,
        is_failing: false,
        last_failure: None,
        relapses: 0,
        last_overload: None,
        last_episode: None,
    };

    /// A silent node's last report is outdated.
    fn current(&self) -> Option<&Condition> {
        self.condition.as_ref().filter(|_| self.contact == Contact::Responds)
    }

    fn observe(&mut self, contact: Contact, now: MonoTime) {
        // The announcement of a shutdown ends a moment before the node is heard again.
        if (self.contact, contact) != (Contact::Stopped, Contact::Silent) {
            self.contact = contact;
        }
        let is_failing = self.contact == Contact::Silent
            || self.current().is_some_and(|own| own.slow.is_some() || own.disk_hangs);
        if is_failing && !self.is_failing {
            self.relapses = match self.last_failure.map(|last| now.since(last)) {
                Some(calm) if calm < RELAPSE_AFTER.start => self.relapses,
                Some(calm) if calm < RELAPSE_AFTER.end => (self.relapses + 1).min(RELAPSES_MAX),
                _ => 0,
            };
        }
        self.is_failing = is_failing;
        if is_failing {
            self.last_failure = Some(now);
        }
        if self.current().is_some_and(Condition::is_overloaded) {
            self.last_overload = Some(now);
        }
        self.track_episode(now);
    }

    fn track_episode(&mut self, now: MonoTime) {
        let worse = self.current().and_then(|own| Some((own.worse_in()?, own.busy.is_some())));
        let Some((resource, was_busy)) = worse else {
            self.last_episode = self.last_episode.map(|last| Episode { has_ended: true, ..last });
            return;
        };
        let began = self.last_episode.filter(|last| !last.has_ended).map_or(now, |last| last.began);
        self.last_episode =
            Some(Episode { resource, began, last_seen: now, was_busy, has_ended: false });
    }

    /// Whether this node has just lost the slowness that another one now has, in the condition `other`.
    fn has_passed_on(&self, resource: Resource, other: &Condition, now: MonoTime) -> bool {
        let Some((last, own)) = self.last_episode.zip(self.current()) else { return false };
        let is_relieved =
            Condition { busy: None, ..*own }.is_better_than(other, resource, Margin::Full);
        last.resource == resource
            && is_relieved
            && now.since(last.last_seen) <= FOLLOWS_WITHIN
            && (last.was_busy || last.last_seen.since(last.began) <= RELIEVED_WITHIN)
    }
}

/// The fitness of this node and its peers.
#[derive(Clone, Debug)]
pub struct FitnessTable {
    me: NodeId,
    nodes: BTreeMap<NodeId, Node>,
    /// Since when the comparison with the peers has contradicted whether this node is slow or busy.
    changing_since: Option<MonoTime>,
}

impl FitnessTable {
    #[must_use]
    pub const fn new(me: NodeId) -> Self {
        Self { me, nodes: BTreeMap::new(), changing_since: None }
    }

    /// Stores the report in a peer's heartbeat, and returns the previous one.
    pub fn on_report(&mut self, node: NodeId, report: Option<Condition>) -> Option<Condition> {
        // Another process may connect with this node's id.
        let known = (node != self.me).then(|| self.nodes.entry(node).or_insert(Node::NEW))?;
        std::mem::replace(&mut known.condition, report)
    }

    /// Forgets `node`, which has left the cluster.
    pub fn forget(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// Re-evaluates all nodes, with this node's new measurements.
    pub fn tick(
        &mut self,
        measured: Condition,
        contact: impl Fn(NodeId) -> Contact,
        now: MonoTime,
    ) {
        let me = self.me;
        for (id, node) in self.nodes.iter_mut().filter(|(id, _)| **id != me) {
            node.observe(contact(*id), now);
        }
        let worse = self.decide_worse(&measured, now);
        let busy = worse.filter(|resource| self.keeps_leaders(*resource, &measured, now));
        let slow = worse.filter(|_| busy.is_none());
        let own = self.nodes.entry(me).or_insert(Node::NEW);
        own.condition = Some(Condition { slow, busy, ..measured });
        own.observe(Contact::Responds, now);
    }

    /// Whether this node, which is worse off in `resource`, is busy and not slow.
    fn keeps_leaders(&self, resource: Resource, measured: &Condition, now: MonoTime) -> bool {
        let own = self.nodes.get(&self.me).and_then(|own| own.last_episode);
        if let Some(running) = own.filter(|last| !last.has_ended) {
            return running.was_busy
                && running.resource == resource
                && now.since(running.began) < BUSY_MAX;
        }
        !PlantedBug::LeadersFollowLoad.is_active()
            && self
                .peers_like(measured)
                .any(|(_, peer)| peer.has_passed_on(resource, measured, now))
    }

    fn worse_in(&self, node: NodeId) -> Option<Resource> {
        self.condition(node)?.worse_in()
    }

    /// The resource in which this node is clearly and lastingly worse off than most of its peers.
    fn decide_worse(&mut self, measured: &Condition, now: MonoTime) -> Option<Resource> {
        let before = self.worse_in(self.me);
        // Two nodes may become slow at the same moment. The lower id then stays so.
        let counts = |id: NodeId| before.is_none() || id < self.me;
        let (mut all, mut slow) = (1, 1);
        for (id, peer) in self.peers_like(measured) {
            all += 1;
            slow += usize::from(counts(id) && peer.current().is_some_and(|it| it.slow.is_some()));
        }
        if slow * 2 >= all {
            self.changing_since = None;
            return None;
        }
        // A hang has its own remedy, and leaves high latencies behind.
        let is_worse = |resource: &Resource| {
            self.is_outlier(measured, *resource) && !(measured.disk_hangs && before.is_none())
        };
        let found = before.filter(is_worse).or_else(|| Resource::ALL.into_iter().find(is_worse));
        if found.is_some() == before.is_some() {
            self.changing_since = None;
            return found;
        }
        let needed = if found.is_some() { SLOW_AFTER } else { RECOVERED_AFTER };
        if now.since(*self.changing_since.get_or_insert(now)) < needed {
            return before;
        }
        self.changing_since = None;
        found
    }

    /// The peers with which a node in this condition is compared. One without a report may be of its kind.
    fn peers_like(&self, own: &Condition) -> impl Iterator<Item = (NodeId, &Node)> {
        let (me, kind) = (self.me, own.has_partitions);
        let is_alike = move |node: &Node| node.condition.is_none_or(|it| it.has_partitions == kind);
        let peers = self.nodes.iter().filter(move |(id, node)| **id != me && is_alike(node));
        peers.map(|(id, node)| (*id, node))
    }

    fn margin(&self) -> Margin {
        if self.worse_in(self.me).is_some() { Margin::Half } else { Margin::Full }
    }

    /// Whether a majority of the nodes is clearly better off than this one would be in this condition.
    #[must_use]
    pub fn is_outlier(&self, own: &Condition, resource: Resource) -> bool {
        let (mut all, mut better) = (1, 0);
        for (_, peer) in self.peers_like(own) {
            let is_better = |it: &Condition| it.is_better_than(own, resource, self.margin());
            all += 1;
            better += usize::from(peer.current().is_some_and(is_better));
        }
        better * 2 > all
    }

    /// The latest report of a node that responds, or of this one.
    #[must_use]
    pub fn condition(&self, node: NodeId) -> Option<Condition> {
        self.nodes.get(&node)?.current().copied()
    }

    #[must_use]
    pub fn slow(&self, node: NodeId) -> Option<Resource> {
        self.condition(node)?.slow
    }

    /// Whether `node` should campaign only after the others.
    #[must_use]
    pub fn is_impaired(&self, node: NodeId) -> bool {
        self.condition(node).is_some_and(|it| it.slow.is_some() || it.disk_hangs)
    }

    /// Whether this node is slow, and `node` is clearly better off.
    #[must_use]
    pub fn is_faster(&self, node: NodeId) -> bool {
        let (Some(own), Some(peer)) = (self.condition(self.me), self.condition(node)) else {
            return false;
        };
        peer.slow.is_none()
            && own.slow.is_some_and(|resource| peer.is_better_than(&own, resource, Margin::Half))
    }

    /// Whether `node` has a disk that works, while one of this node has not responded for `stall`. Without a
    /// report that is assumed, because a hanging leader serves nobody.
    #[must_use]
    pub fn escapes_stall(&self, node: NodeId, stall: Duration) -> bool {
        self.nodes.get(&node).and_then(|it| it.condition).is_none_or(|it| it.escapes_stall(stall))
    }

    /// The delay of the slowest node that the fastest majority of `voters` needs. Every step of their
    /// election is late by that. A voter without a report counts as slower than all others.
    #[must_use]
    pub fn majority_delay(&self, voters: &[NodeId]) -> Duration {
        self.quorum_delay(voters, QuorumRule::majority_of(voters.len()))
    }

    /// The same for the fastest quorum by this rule.
    #[must_use]
    pub fn quorum_delay(&self, voters: &[NodeId], rule: QuorumRule) -> Duration {
        let delays = voters.iter().filter_map(|node| Some(self.condition(*node)?.total_delay()));
        let mut delays = Vec::from_iter(delays);
        delays.sort_unstable();
        delays
            .get(rule.required().saturating_sub(1))
            .or_else(|| delays.last())
            .copied()
            .unwrap_or_default()
    }

    /// How fit `node` is. After its first failure it waits for `wait`.
    #[must_use]
    pub fn fitness(&self, node: NodeId, wait: Duration, now: MonoTime) -> Fitness {
        let Some(node) = self.nodes.get(&node) else { return Fitness::Good };
        if let Some(own) = node.current()
            && let Some(resource) = own.slow
        {
            return Fitness::Slow { resource, delay: own.delay(resource).unwrap_or_default() };
        }
        if node.is_failing {
            return Fitness::Failing;
        }
        if node.last_overload.is_some_and(|last| now.since(last) < wait) {
            return Fitness::Overloaded;
        }
        let wait = wait.saturating_mul(1 << node.relapses);
        match node.last_failure.map(|last| wait.saturating_sub(now.since(last))) {
            Some(left) if !left.is_zero() => Fitness::Recovering { left, relapses: node.relapses },
            _ => Fitness::Good,
        }
    }
}
