//! Elects partition leaders from the ISR.
//!
//! [`ElectLeaders`] follows Kafka's `ReplicationControlManager.electLeaders`. Reassignments and broker state
//! changes use the same choice of leader. A replica outside the ISR is elected only on an operator's explicit
//! request (KIP-460).
//! Invariant: a leader is in the ISR of the same record.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{NodeId, PartitionId};

use super::decide::{Command, DecideContext, Decision};
use super::error::ControllerError;
use super::image::{MetadataImage, PartitionImage};
use super::record::{MetadataRecord, PartitionChange};

/// The type of election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica of the list.
    Preferred,
    /// Any live replica, accepting the loss of the records that it lacks.
    Unclean,
    /// An election type that no Kafka version defines.
    Unknown(i8),
}

impl From<i8> for ElectionType {
    fn from(code: i8) -> Self {
        match code {
            0 => Self::Preferred,
            1 => Self::Unclean,
            other => Self::Unknown(other),
        }
    }
}

/// Elects leaders (ElectLeaders).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectLeaders {
    pub election: ElectionType,
    /// `None` is every partition.
    pub partitions: Option<Vec<(String, Vec<PartitionId>)>>,
}

/// Results by topic and partition. A request for all partitions omits those that need no election. An unknown
/// election type fails the whole request.
pub type ElectLeadersReply = Result<Vec<TopicElections>, ControllerError>;

/// Results of one topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicElections {
    pub topic: String,
    pub partitions: Vec<(PartitionId, Result<(), ControllerError>)>,
}

impl Command for ElectLeaders {
    type Reply = ElectLeadersReply;

    fn decide(
        self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<ElectLeadersReply> {
        if let ElectionType::Unknown(code) = self.election {
            return Decision::reply_only(Err(ControllerError::UnknownElectionType(code)));
        }
        let mut changes = BTreeMap::new();
        let mut elect = |topic: &str, partition: PartitionId| {
            elect(image, topic, partition, self.election).map(|change| {
                // The same partition twice in a request is one election.
                changes.insert((change.topic_id, partition), change);
            })
        };
        let reply = match &self.partitions {
            None => image
                .topics()
                .map(|topic| TopicElections {
                    topic: topic.name.to_string(),
                    partitions: topic
                        .iter()
                        .map(|(partition, _)| (partition, elect(&topic.name, partition)))
                        .filter(|(_, r)| *r != Err(ControllerError::ElectionNotNeeded))
                        .collect(),
                })
                .collect(),
            Some(topics) => topics
                .iter()
                .map(|(topic, partitions)| TopicElections {
                    topic: topic.clone(),
                    partitions: partitions
                        .iter()
                        .map(|partition| (*partition, elect(topic, *partition)))
                        .collect(),
                })
                .collect(),
        };
        let records = changes.into_values().map(MetadataRecord::PartitionChange).collect();
        Decision { records, reply: Ok(reply) }
    }
}

fn elect(
    image: &MetadataImage,
    topic: &str,
    partition: PartitionId,
    election: ElectionType,
) -> Result<PartitionChange, ControllerError> {
    let known = image.topic(topic).ok_or_else(|| ControllerError::NoSuchTopic(topic.to_owned()))?;
    let state = known
        .partition(partition)
        .ok_or_else(|| ControllerError::NoSuchPartition(topic.to_owned(), partition))?;
    let has_leader = state.leader.0 >= 0;
    match election {
        ElectionType::Preferred if Some(state.leader) == state.preferred_leader() => {
            Err(ControllerError::ElectionNotNeeded)
        }
        ElectionType::Unclean if has_leader => Err(ControllerError::ElectionNotNeeded),
        _ => {
            let policy = if election == ElectionType::Unclean {
                ElectionPolicy::AnyReplica
            } else {
                ElectionPolicy::Preferred
            };
            let active = |node| image.may_lead(state, node);
            let mut change = PartitionChange::new(known.id, partition);
            match choose_leader(state, &state.replicas, &state.isr, policy, active) {
                Some(leader) if leader != state.leader => {
                    change.leader = Some(leader);
                    if !state.isr.contains(&leader) {
                        change.isr = Some(vec![leader]);
                    }
                    Ok(change)
                }
                _ if policy == ElectionPolicy::Preferred => {
                    Err(ControllerError::PreferredLeaderNotAvailable)
                }
                _ => Err(ControllerError::EligibleLeadersNotAvailable),
            }
        }
    }
}

/// The policy for choosing a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ElectionPolicy {
    /// The first replica, if it may lead.
    Preferred,
    /// The current leader, if it may still lead.
    Keep,
    /// Like `Keep`, but falls back to a replica outside the ISR.
    AnyReplica,
}

/// Chooses the leader among `replicas`, given the `isr`. Returns `None` if no replica may lead.
pub(super) fn choose_leader(
    state: &PartitionImage,
    replicas: &[NodeId],
    isr: &[NodeId],
    policy: ElectionPolicy,
    active: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let valid = |node: &NodeId| isr.contains(node) && active(*node);
    let preferred = replicas.first().copied().filter(|_| policy == ElectionPolicy::Preferred);
    preferred
        .filter(valid)
        .or_else(|| Some(state.leader).filter(valid))
        .or_else(|| replicas.iter().copied().find(valid))
        .or_else(|| {
            let any = || replicas.iter().copied().find(|node| active(*node));
            (policy == ElectionPolicy::AnyReplica).then(any).flatten()
        })
}

/// The leader changes of a broker's single-replica partitions when its state changes: they lose their leader
/// if the broker may no longer lead, and regain it otherwise. Replicated partitions elect leaders through
/// Raft, so their failover writes no metadata.
pub(super) fn changes_for_broker(
    image: &MetadataImage,
    broker: NodeId,
    active_after: bool,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for topic in image.topics() {
        for (partition, state) in topic.iter() {
            if state.replicas != [broker] {
                continue;
            }
            let mut change = PartitionChange::new(topic.id, partition);
            let stays = active_after && image.is_directory_online(state, broker);
            let active = |node| if node == broker { stays } else { image.may_lead(state, node) };
            let mut isr = state.isr.clone();
            if !stays && isr.len() > 1 && isr.contains(&broker) {
                isr.retain(|node| *node != broker);
                change.isr = Some(isr.clone());
            }
            let leader = choose_leader(state, &state.replicas, &isr, ElectionPolicy::Keep, active)
                .unwrap_or(super::image::NO_LEADER);
            if leader != state.leader {
                change.leader = Some(leader);
            }
            if !change.is_empty() {
                records.push(MetadataRecord::PartitionChange(change));
            }
        }
    }
    records
}

/// Adds to `change` that the replica on `node` starts again on another disk. If a move is copying the
/// partition from that replica alone, its empty log must not pass for the partition's.
pub(super) fn on_replica_lost(state: &PartitionImage, node: NodeId, change: &mut PartitionChange) {
    if state.is_reassigning() && state.isr == [node] {
        (change.isr, change.leader) = (Some(Vec::new()), Some(super::image::NO_LEADER));
    }
}

/// Replicas without order, for comparing lists.
pub(super) fn as_set(nodes: &[NodeId]) -> BTreeSet<NodeId> {
    nodes.iter().copied().collect()
}

#[cfg(test)]
mod tests;
