//! Checks the witness protocol throughout a run, and repeats its commands late.
//!
//! It samples each replica of the groups that have a witness, and the witnesses' states on the active controller.
//!
//! | check | what must hold |
//! |---|---|
//! | `safety-witness-vote` | No quorum would elect a replica that lacks a committed entry. |
//! | `safety-witness-leader` | A leader has every committed entry, unless an unclean election chose it. |
//! | `safety-witness-disk` | A leader answers for the witness only with entries on its own disk. |
//! | `safety-witness-lease` | A grant is not closed while the lease from its last answer lasts. |
//! | `safety-witness-term` | A witness never returns to an earlier term. |

mod rules;
mod sample;

use std::collections::{BTreeMap, VecDeque};

use ottla_broker::Broker;
use ottla_protocol::model::PartitionId;
use ottla_quorum::witness::{EntryId, WitnessCommand, WitnessState};
use ottla_replication::raft::{GroupId, WitnessRequest};

use self::sample::{Node, Replica};
use super::admin::PartitionView;
use super::machine::{Machine, Process, Role};
use super::world::{World, now};
use crate::delays::threads;

const SAMPLE_MILLIS: u64 = 20;
/// Raft's lease, less the rounding of two clocks to ticks.
const LEASE_MILLIS: u64 = 600 - 4 * super::TICK;
const COMMANDS_MAX: usize = 12;

/// A partition's group and its formation.
type Key = (GroupId, u32);

#[derive(Default)]
pub(super) struct Monitor {
    nodes: BTreeMap<i32, Node>,
    groups: BTreeMap<Key, GroupHistory>,
    /// The latest term of the metadata that any node has seen.
    controller_term: i32,
    /// The latest commands that took effect.
    commands: VecDeque<WitnessRequest>,
    is_paused: bool,
    sampled_at: u64,
}

#[derive(Default)]
struct GroupHistory {
    name: String,
    /// A power loss may take committed records of such a topic.
    is_page_cache: bool,
    committed: EntryId,
    /// By node: the running replicas, and those of killed brokers as they were last.
    replicas: BTreeMap<i32, Replica>,
    /// The last state seen, unless it was removed since.
    witness: Option<WitnessState>,
    /// A witness that registers again has at least this term.
    term_min: u64,
}

impl Monitor {
    pub(super) fn on_started(&mut self, machine: &Machine, broker: &Broker) {
        let node =
            Node::of(broker).filter(|_| matches!(machine.role, Role::Broker | Role::Controller));
        self.nodes.extend(node.map(|node| (machine.id, node)));
    }

    /// After `cluster recover`, the metadata continues from an older copy.
    pub(super) fn on_recovery(&mut self) {
        self.controller_term = 0;
        self.commands.clear();
        for group in self.groups.values_mut() {
            group.witness = None;
            group.term_min = group.term_min.min(group.committed.0);
        }
    }

    /// For the disasters in which disks go back in time, or every copy of a record is destroyed.
    pub(super) fn set_paused(&mut self, is_paused: bool) {
        *self = Self { nodes: std::mem::take(&mut self.nodes), is_paused, ..Self::default() };
    }

    /// The broker that holds the partition's open grant.
    pub(super) fn holder(&self, view: &PartitionView) -> Option<i32> {
        let id = GroupId { topic: view.topic_id, partition: PartitionId(view.index) };
        let (_, group) = self.groups.range((id, 0)..=(id, u32::MAX)).next_back()?;
        Some(group.witness?.holder?.broker)
    }

    fn read_replicas(&mut self, world: &World, id: i32) {
        for group in self.groups.values_mut() {
            group.replicas.remove(&id);
        }
        let Some(node) = self.nodes.get(&id) else { return };
        let Some((cluster, _)) = node.parts() else { return };
        for group in cluster.groups.all() {
            let key = (group.id(), group.formation());
            if group.failure().is_some() || !(self.groups.contains_key(&key) || group.has_witness())
            {
                continue;
            }
            let history = self.groups.entry(key).or_insert_with(|| {
                let name = group.partition().name();
                let mut specs = world.setup.topics.iter();
                let is_page_cache = specs.any(|spec| *spec.name == *name.topic && spec.page_cache);
                GroupHistory { name: name.to_string(), is_page_cache, ..GroupHistory::default() }
            });
            history.replicas.insert(id, node.read(&group));
        }
    }

    /// Checks the witnesses, if the active controller has applied all that it has committed.
    fn check_witnesses(&mut self, world: &World) -> Option<()> {
        let nodes = Vec::from_iter(self.nodes.values().filter_map(Node::parts));
        let terms = nodes.iter().map(|(cluster, _)| cluster.metadata.leadership().epoch.0);
        self.controller_term = self.controller_term.max(terms.max()?);
        let (cluster, metadata) = nodes.iter().find(|(cluster, _)| {
            let leadership = cluster.metadata.leadership();
            leadership.leads_here && leadership.epoch.0 == self.controller_term
        })?;
        let image = metadata.image();
        (image.end() >= cluster.metadata.partition().high_watermark()).then_some(())?;
        self.groups.retain(|(id, formation), _| {
            let partition = image.topic_by_id(id.topic).and_then(|one| one.partition(id.partition));
            partition.is_some_and(|partition| partition.formation_count() == *formation)
        });
        for (&(id, formation), group) in &mut self.groups {
            let state = image.witness(id.topic, id.partition);
            let command = group.witness.zip(state).and_then(|(a, b)| rules::command_between(a, b));
            if matches!(command, Some(WitnessCommand::Close { .. })) {
                group.check_lease(world);
            }
            self.commands.extend(command.map(|command| WitnessRequest {
                group: id,
                formation,
                command,
            }));
            group.witness = state;
            group.check_term(world);
            group.check_votes(world);
        }
        self.commands.drain(..self.commands.len().saturating_sub(COMMANDS_MAX));
        Some(())
    }
}

impl GroupHistory {
    fn check_leaders(&mut self, world: &World) {
        for (node, replica) in &self.replicas {
            let Some(leader) = replica.leader else { continue };
            let name = &self.name;
            let committed = self.committed;
            if !self.is_page_cache
                && leader.term > committed.0
                && replica.voter.last.1 < committed.1
            {
                let message =
                    format!("n{node} leads {name} without the committed entry {committed:?}");
                world.fail("safety-witness-leader", format!("{message}: {replica:?}"));
            }
            if leader.witness_has > leader.durable {
                world.fail("safety-witness-disk", format!("n{node} leads {name}: {leader:?}"));
            }
            self.committed = committed.max(leader.committed);
            // A sole replica may lose its Raft group, and a later group restarts the entry indexes.
            if matches!(&replica.voter.voter_sets[..], [only] if only.len() == 1) {
                self.committed = EntryId::default();
            }
        }
    }

    /// To be called when the grant in `self.witness` has just been closed.
    fn check_lease(&self, world: &World) -> Option<()> {
        let grant = self.witness?;
        let node = grant.holder?.broker;
        let leader = self.replicas.get(&node)?.leader.filter(|one| one.term == grant.floor.0)?;
        let age = now().saturating_sub(leader.answered_at?);
        if age < LEASE_MILLIS {
            let message =
                format!("the grant of {} ends {age} ms after n{node} has used it", self.name);
            world.fail("safety-witness-lease", message);
        }
        Some(())
    }

    fn check_term(&mut self, world: &World) {
        let Some(state) = self.witness else { return };
        if state.term < self.term_min {
            let message = format!("{} had term {}, and has {state:?}", self.name, self.term_min);
            world.fail("safety-witness-term", message);
        }
        self.term_min = state.term;
    }

    fn check_votes(&self, world: &World) {
        let voters = Vec::from_iter(self.replicas.values().map(|one| &one.voter));
        if let Some(stale) = rules::electable_without(self.committed, &voters, self.witness) {
            let message = format!(
                "{} has committed {:?}, and {:?} would elect {stale:?}",
                self.name, self.committed, self.witness
            );
            world.fail("safety-witness-vote", message);
        }
    }
}

/// To be called between two steps of the hosts.
pub(super) fn step(world: &World) {
    let mut monitor = world.witnesses.borrow_mut();
    if monitor.is_paused || now() < monitor.sampled_at + SAMPLE_MILLIS {
        return;
    }
    monitor.sampled_at = now();
    for machine in world.machines.iter().filter(|one| one.process.get() != Process::Down) {
        monitor.read_replicas(world, machine.id);
    }
    if !monitor.groups.is_empty() {
        monitor.groups.values_mut().for_each(|group| group.check_leaders(world));
        monitor.check_witnesses(world);
    }
}

/// Keeps the logs that the broker has as it is killed, because those replicas are the ones that become stale.
pub(super) fn before_kill(world: &World, machine: &Machine) {
    let mut monitor = world.witnesses.borrow_mut();
    if !monitor.is_paused && machine.process.get() != Process::Down {
        monitor.read_replicas(world, machine.id);
    }
    monitor.nodes.remove(&machine.id);
    let replicas = monitor.groups.values_mut().filter_map(|one| one.replicas.get_mut(&machine.id));
    replicas.for_each(|replica| replica.leader = None);
}

/// Some earlier commands reach the controller again, as after a timeout on a slow link.
pub(super) async fn repeat_commands(world: &World) -> Option<()> {
    threads::wait_until_no_lock_is_held().await;
    let monitor = world.witnesses.borrow();
    let (cluster, _) = monitor.nodes.get(&world.pick(&world.reachable())?)?.parts()?;
    for request in monitor.commands.iter().filter(|_| world.one_in(2)) {
        world.note(format!("n{} repeats {request:?}", cluster.me));
        drop(cluster.groups.witnesses().submit(*request));
    }
    Some(())
}
