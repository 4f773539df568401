//! The placement that results from the running and planned moves, indexed for the rules.
//!
//! Brokers and partitions are addressed by position: `node` in [`Layout::nodes`], `at` in
//! [`Layout::groups`]. A partition changes at most once in a plan, so the lists of what each broker holds are
//! never updated; the counts are.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_quorum::QuorumRule;

use super::conditions::Conditions;
use crate::cluster::{Broker, BrokerId, BrokerState, Partition};
use crate::manual_drains::Drain;
use crate::plan::BlockerKind;
use crate::racks;
use crate::settings::Settings;

/// Topics up to this size are counted on demand: a table for each would cost more than it saves.
const SMALL_TOPIC: usize = 4;

/// What a broker is to a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Replica,
    /// The preferred leader.
    Leader,
}

/// Topics that are balanced against each other. A coordinator's move interrupts its groups or transactions,
/// so users' topics are never a reason for one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    Coordinators,
    Users,
}

impl Pool {
    /// In the order of balancing.
    pub(super) const ALL: [Self; 2] = [Self::Coordinators, Self::Users];
}

/// The partitions that a rule counts together.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Topic(usize),
    Pool(Pool),
}

/// The partitions of one pool for which a broker has one role.
#[derive(Default)]
struct Share {
    count: usize,
    /// The sum of [`Group::load`].
    load: u64,
    /// Those that balancing could change when the plan began, in ascending order.
    movable: Vec<usize>,
}

pub(super) struct Node<'a> {
    pub(super) broker: &'a Broker,
    /// The position of the rack's first broker. A broker without a rack is alone in one.
    pub(super) rack: usize,
    pub(super) lost: bool,
    /// Its replicas in failed log directories are replaced.
    pub(super) disk_lost: bool,
    /// It may get replicas and leaders now.
    pub(super) ready: bool,
    drain: Option<Drain>,
    pub(super) incoming_bytes: u64,
    pub(super) outgoing_bytes: u64,
    /// Its replicas, including those that move in or out.
    hosted: u64,
    /// By pool and role.
    shares: [[Share; 2]; 2],
}

impl Node<'_> {
    fn share(&self, role: Role, pool: Pool) -> &Share {
        &self.shares[pool as usize][role as usize]
    }

    /// The load of all its partitions.
    pub(super) fn total_load(&self, role: Role) -> u64 {
        Pool::ALL.into_iter().fold(0, |sum, pool| sum.saturating_add(self.share(role, pool).load))
    }

    /// The load that a pool's moves even out. Users' partitions also make up for uneven coordinators.
    pub(super) fn load(&self, role: Role, pool: Pool) -> u64 {
        match pool {
            Pool::Coordinators => self.share(role, pool).load,
            Pool::Users => self.total_load(role),
        }
    }

    /// Whether an operator has taken this role from it.
    pub(super) fn is_drained(&self, role: Role) -> bool {
        self.drain.is_some_and(|drain| role == Role::Leader || drain.refuses_replicas)
    }

    /// Whether it may get this role only to even out the load.
    pub(super) fn may_gain(&self, role: Role) -> bool {
        self.ready && !self.is_drained(role)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.broker.state == BrokerState::Leaving
    }

    /// Whether it may get replicas, now or after a restart or maintenance.
    pub(super) fn is_candidate(&self) -> bool {
        !(self.lost || self.is_leaving() || self.broker.cordoned || self.broker.controller_only)
    }

    /// Whether another replica fits even if all replicas grow by a quarter. Otherwise balancing would fill a
    /// disk just after retention has run, and the disk rule would empty it again just before.
    pub(super) fn has_space_after_growth(&self, bytes: u64, percent: u8) -> bool {
        let growth = self.total_load(Role::Replica).saturating_add(bytes) / 4;
        self.has_space(bytes.saturating_add(growth), percent)
    }

    /// Whether another replica fits. Outgoing replicas free nothing until they are gone.
    pub(super) fn has_space(&self, bytes: u64, percent: u8) -> bool {
        let added = self.incoming_bytes.saturating_add(bytes);
        self.broker.max_replicas.is_none_or(|max| self.hosted < max)
            && self
                .broker
                .disk
                .is_some_and(|disk| disk.used_bytes.saturating_add(added) <= disk.bytes_at(percent))
    }
}

/// A partition's Raft group.
pub(super) struct Group<'a> {
    pub(super) partition: &'a Partition,
    pub(super) topic: usize,
    pub(super) replicas: Vec<usize>,
    /// Why its membership cannot change.
    pub(super) blocked: Option<BlockerKind>,
    /// It is moving, or this plan changes it.
    pub(super) busy: bool,
    /// It is not pinned, and all replicas are in sync on brokers that stay.
    pub(super) movable: bool,
}

impl Group<'_> {
    pub(super) fn size(&self) -> u64 {
        self.partition.size_bytes.unwrap_or(0)
    }

    pub(super) fn load(&self, role: Role) -> u64 {
        match role {
            Role::Replica => self.size(),
            Role::Leader => self.partition.written_bytes_per_second,
        }
    }

    pub(super) fn nodes_with_role(&self, role: Role) -> &[usize] {
        match role {
            Role::Replica => &self.replicas,
            Role::Leader => self.replicas.get(..1).unwrap_or_default(),
        }
    }
}

pub(super) struct TopicLayout {
    pub(super) groups: Range<usize>,
    pool: Pool,
    /// By node and role; empty for a small topic.
    counts: Vec<[u32; 2]>,
}

pub(super) struct Layout<'a> {
    pub(super) nodes: Vec<Node<'a>>,
    pub(super) groups: Vec<Group<'a>>,
    pub(super) topics: Vec<TopicLayout>,
    positions: BTreeMap<BrokerId, usize>,
    /// The number of racks that can hold replicas.
    racks: usize,
}

impl<'a> Layout<'a> {
    pub(super) fn new(conditions: &Conditions<'a>) -> Self {
        let brokers = &conditions.cluster.brokers;
        let node = |(position, broker): (usize, &'a Broker)| Node {
            broker,
            rack: brokers
                .iter()
                .position(|one| one.rack.is_some() && one.rack == broker.rack)
                .unwrap_or(position),
            lost: conditions.is_lost(broker),
            disk_lost: conditions.time_until_disk_lost(broker) == Some(0),
            ready: broker.is_active_and_up()
                && !(broker.cordoned || broker.controller_only)
                && conditions.has_settled(broker.changed_at),
            drain: conditions.drains.get(&broker.id).copied(),
            incoming_bytes: 0,
            outgoing_bytes: 0,
            hosted: 0,
            shares: Default::default(),
        };
        let mut layout = Self {
            nodes: brokers.iter().enumerate().map(node).collect(),
            groups: Vec::new(),
            topics: Vec::new(),
            positions: brokers.iter().enumerate().map(|(node, one)| (one.id, node)).collect(),
            racks: 0,
        };
        let holders =
            layout.nodes.iter().filter(|node| !node.broker.controller_only && !node.is_leaving());
        layout.racks = BTreeSet::from_iter(holders.map(|node| node.rack)).len();
        for (index, topic) in conditions.cluster.topics.iter().enumerate() {
            let groups = layout.groups.len()..layout.groups.len() + topic.partitions.len();
            let rows = if groups.len() > SMALL_TOPIC { brokers.len() } else { 0 };
            let pool = if topic.hosts_coordinators { Pool::Coordinators } else { Pool::Users };
            layout.topics.push(TopicLayout { groups, pool, counts: vec![[0; 2]; rows] });
            for partition in &topic.partitions {
                layout.insert(index, partition, conditions.settings);
            }
        }
        layout
    }

    fn insert(&mut self, topic: usize, partition: &'a Partition, settings: &Settings) {
        let mut replicas = Vec::with_capacity(partition.replicas.len());

        for id in &partition.replicas {
            let Some(position) = self.position(*id) else { continue };
            let node = &mut self.nodes[position];
            node.hosted += 1;
            if partition.adding().contains(id) {
                node.incoming_bytes = node.incoming_bytes.saturating_add(partition.bytes_left());
            }
            if partition.removing().contains(id) {
                node.outgoing_bytes =
                    node.outgoing_bytes.saturating_add(partition.size_bytes.unwrap_or(0));
            } else {
                replicas.push(position);
            }
        }
        let runs = |id| {
            self.node(id).is_some_and(|node| node.broker.is_up() && !node.broker.disk_hangs())
                && !partition.failed_replicas.contains(&id)
        };
        let is_in_sync = |id| runs(id) && partition.is_in_sync(id);
        let reported = partition.leader.is_some() && partition.size_bytes.is_some();
        let blocked = if !partition.has_quorum_on(runs) {
            Some(BlockerKind::NoMajority)
        } else if partition.leaderless_ms >= settings.election_ms() {
            Some(BlockerKind::NoLeader)
        } else {
            (!reported || !partition.has_quorum_on(is_in_sync)).then_some(BlockerKind::MissingData)
        };
        // A step for a partition with a replica on an unregistered broker would silently drop that replica.
        let busy = partition.reassignment.is_some() || replicas.len() < partition.replicas.len();
        let movable = !(busy || partition.pinned || blocked.is_some())
            && partition.replicas.iter().copied().all(is_in_sync)
            && !replicas.iter().any(|node| self.nodes[*node].is_leaving());
        let (at, group) =
            (self.groups.len(), Group { partition, topic, replicas, blocked, busy, movable });
        if movable {
            let pool = self.topics[topic].pool;
            for role in [Role::Replica, Role::Leader] {
                for node in group.nodes_with_role(role) {
                    self.nodes[*node].shares[pool as usize][role as usize].movable.push(at);
                }
            }
        }
        self.groups.push(group);
        self.tally(at, 1);
    }

    /// Adds a partition to the counts (`sign` 1) or subtracts it (-1).
    fn tally(&mut self, at: usize, sign: i8) {
        let group = &self.groups[at];
        let pool = self.topics[group.topic].pool;
        for role in [Role::Replica, Role::Leader] {
            let load = i64::try_from(group.load(role)).unwrap_or(i64::MAX) * i64::from(sign);
            for &node in group.nodes_with_role(role) {
                let share = &mut self.nodes[node].shares[pool as usize][role as usize];
                share.count = share.count.saturating_add_signed(sign.into());
                share.load = share.load.saturating_add_signed(load);
                if let Some(row) = self.topics[group.topic].counts.get_mut(node) {
                    row[role as usize] = row[role as usize].saturating_add_signed(sign.into());
                }
            }
        }
    }

    pub(super) fn assign(&mut self, at: usize, replicas: Vec<usize>) {
        self.tally(at, -1);
        let group = &mut self.groups[at];
        for node in difference(&replicas, &group.replicas) {
            let node = &mut self.nodes[node];
            node.hosted += 1;
            node.incoming_bytes = node.incoming_bytes.saturating_add(group.size());
        }
        for node in difference(&group.replicas, &replicas) {
            let node = &mut self.nodes[node];
            node.outgoing_bytes = node.outgoing_bytes.saturating_add(group.size());
        }
        (group.replicas, group.busy, group.movable) = (replicas, true, false);
        self.tally(at, 1);
    }

    pub(super) fn position(&self, id: BrokerId) -> Option<usize> {
        self.positions.get(&id).copied()
    }

    pub(super) fn node(&self, id: BrokerId) -> Option<&Node<'a>> {
        self.nodes.get(self.position(id)?)
    }

    pub(super) fn ready(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].ready).collect()
    }

    pub(super) fn receivers(&self, role: Role) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].may_gain(role)).collect()
    }

    /// Whether a replica would make a demoted broker a leader, because it is the only one.
    pub(super) fn would_promote(&self, at: usize, to: usize) -> bool {
        self.groups[at].replicas.len() == 1 && self.nodes[to].is_drained(Role::Leader)
    }

    pub(super) fn pool(&self, scope: Scope) -> Pool {
        match scope {
            Scope::Topic(topic) => self.topics[topic].pool,
            Scope::Pool(pool) => pool,
        }
    }

    /// Each topic, and then each pool.
    pub(super) fn scopes(&self) -> impl Iterator<Item = Scope> + use<> {
        (0..self.topics.len()).map(Scope::Topic).chain(Pool::ALL.map(Scope::Pool))
    }

    /// A broker's count in a scope, and in that scope's pool, which breaks ties.
    pub(super) fn replica_counts(&self, scope: Scope, node: usize) -> (usize, usize) {
        let count = |scope| self.count(Role::Replica, scope, node);
        (count(scope), count(Scope::Pool(self.pool(scope))))
    }

    pub(super) fn count(&self, role: Role, scope: Scope, node: usize) -> usize {
        let Scope::Topic(topic) = scope else {
            return self.nodes[node].share(role, self.pool(scope)).count;
        };
        let topic = &self.topics[topic];
        if let Some(row) = topic.counts.get(node) {
            return row[role as usize] as usize;
        }
        self.groups[topic.groups.clone()]
            .iter()
            .filter(|one| one.nodes_with_role(role).contains(&node))
            .count()
    }

    /// The part of [`Share::movable`] that is in a scope.
    pub(super) fn movable(&self, role: Role, scope: Scope, node: usize) -> &[usize] {
        let all = &self.nodes[node].share(role, self.pool(scope)).movable;
        let Scope::Topic(topic) = scope else { return all };
        let Range { start, end } = self.topics[topic].groups;
        &all[all.partition_point(|at| *at < start)..all.partition_point(|at| *at < end)]
    }

    /// Whether a broker has two or more of the scope's partitions than one of `nodes`.
    pub(super) fn is_uneven(&self, role: Role, scope: Scope, nodes: &[usize]) -> bool {
        let count = |node: &usize| self.count(role, scope, *node);
        let most = match scope {
            Scope::Topic(topic) => {
                let groups = &self.groups[self.topics[topic].groups.clone()];
                groups.iter().flat_map(|group| group.nodes_with_role(role)).map(count).max()
            }
            Scope::Pool(_) => (0..self.nodes.len()).map(|node| count(&node)).max(),
        };
        let most = most.unwrap_or(0);
        most > 1 && nodes.iter().any(|node| count(node) + 2 <= most)
    }

    /// Whether the partition's topic is no less even after `to` takes the role from `from`.
    pub(super) fn keeps_topic_even(&self, role: Role, at: usize, from: usize, to: usize) -> bool {
        let topic = Scope::Topic(self.groups[at].topic);
        self.count(role, topic, from) > self.count(role, topic, to)
    }

    /// How many of `members` are in the rack of `node`.
    pub(super) fn in_rack(&self, members: &[usize], node: usize) -> usize {
        members.iter().filter(|one| self.nodes[**one].rack == self.nodes[node].rack).count()
    }

    pub(super) fn rack_rule(&self, members: usize) -> QuorumRule {
        racks::placement_rule(members, self.racks)
    }

    pub(super) fn rack_excess(&self, members: &[usize]) -> usize {
        racks::excess(
            self.rack_rule(members.len()),
            members.iter().map(|node| self.nodes[*node].rack),
        )
    }

    /// How the rack excess changes if `to` replaces `from`.
    pub(super) fn rack_change(&self, members: &[usize], from: usize, to: usize) -> i8 {
        if self.nodes[from].rack == self.nodes[to].rack {
            return 0;
        }
        let allowed = racks::allowed(self.rack_rule(members.len()));
        i8::from(self.in_rack(members, to) >= allowed)
            - i8::from(self.in_rack(members, from) > allowed)
    }

    /// The number of these brokers in each rack that has any.
    pub(super) fn rack_sizes(&self, nodes: &[usize]) -> Vec<usize> {
        let mut sizes = vec![0; self.nodes.len()];
        for node in nodes {
            sizes[self.nodes[*node].rack] += 1;
        }
        sizes.retain(|size| *size > 0);
        sizes
    }
}

pub(super) fn difference<'a>(
    all: &'a [usize],
    except: &'a [usize],
) -> impl Iterator<Item = usize> + 'a {
    all.iter().copied().filter(|node| !except.contains(node))
}
