//! Who leads which partition, as clients are told.
//!
//! Owns: which source counts: the metadata where a partition has one replica, what leaders say of
//! themselves where it has several. Never: who should lead.

use std::sync::Arc;

use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{MetadataImage, NO_LEADER, PartitionImage};
use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};
use ottla_replication::leadership::Claim;
use ottla_replication::raft::GroupId;

use crate::Cluster;

/// A partition as clients are told of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionView {
    pub leader: Option<NodeId>,
    pub epoch: LeaderEpoch,
    pub isr: Vec<NodeId>,
}

/// Answers who leads, and who is in sync.
#[derive(Debug)]
pub struct Leaders {
    metadata: Arc<MetadataService>,
    /// Set where there are other brokers.
    cluster: Option<Arc<Cluster>>,
}

impl Leaders {
    #[must_use]
    pub fn new(metadata: &Arc<MetadataService>, cluster: Option<&Arc<Cluster>>) -> Self {
        Self { metadata: Arc::clone(metadata), cluster: cluster.cloned() }
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_deref()
    }

    /// The metadata that leaders are leaders by.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.metadata.image()
    }

    /// Who leads a partition now, with its in-sync replicas.
    #[must_use]
    pub fn view(
        &self,
        topic: Uuid,
        partition: PartitionId,
        image: &PartitionImage,
    ) -> PartitionView {
        let led = (image.leader != NO_LEADER).then_some(image.leader);
        let from_image =
            PartitionView { leader: led, epoch: image.leader_epoch, isr: image.isr.clone() };
        let Some(cluster) = &self.cluster else { return from_image };
        let group = GroupId { topic, partition };
        if !cluster.has_group(&group, image) {
            return from_image;
        }
        match cluster.leadership(&group) {
            Some(claim) => {
                let isr = in_sync_of(&claim, image, &self.image()).collect();
                PartitionView { leader: Some(claim.leader), epoch: claim.epoch, isr }
            }
            None => {
                let last = cluster.peers.leaderships().last_known(&group);
                let held = cluster.groups.get(&group).and_then(|group| group.last_epoch());
                let brokers = self.image();
                leaderless(last, held, image, |node| {
                    cluster.hears(node) && is_unfenced(&brokers, node)
                })
            }
        }
    }

    /// Whether this broker has lost contact with most of the brokers that it believes to be running.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let image = self.image();
        let running = || image.brokers().filter(|broker| broker.is_active());
        let lost = running().filter(|broker| cluster.suspects(broker.registration.id));
        lost.count() * 2 > running().count()
    }

    /// As [`Self::view`], for a client that looks for a broker to connect to.
    ///
    /// An isolated broker cannot learn whom the others have elected. Told that there is no leader, clients
    /// would keep asking it, so it names the likeliest one, which corrects them if need be. An empty ISR
    /// marks the guess.
    #[must_use]
    pub fn route(
        &self,
        topic: Uuid,
        partition: PartitionId,
        image: &PartitionImage,
    ) -> PartitionView {
        let view = self.view(topic, partition, image);
        let is_unknown = |_: &&Cluster| view.leader.is_none() && self.is_isolated();
        let Some(cluster) = self.cluster().filter(is_unknown) else { return view };
        let last = cluster.peers.leaderships().last_claim(&GroupId { topic, partition });
        let brokers = self.image();
        let is_beyond = |node| cluster.suspects(node) && brokers.is_active(node);
        match likely_leader(last.map(|claim| claim.leader), &image.replicas, is_beyond) {
            None => view,
            // The new leader would refuse requests with the old epoch; those without one are not checked.
            leader => PartitionView { leader, isr: Vec::new(), epoch: LeaderEpoch::NONE },
        }
    }

    /// The leader of a partition that a client asked the wrong broker for, as answers carry it (KIP-951);
    /// `None` where there are no other brokers.
    #[must_use]
    pub fn current(&self, topic: Uuid, partition: i32) -> Option<PartitionView> {
        self.cluster.as_ref()?;
        let image = self.image();
        let index = PartitionId(partition);
        let state = image.topic_by_id(topic)?.partition(index)?;
        Some(self.view(topic, index, state))
    }

    /// How many replicas of a partition are in sync, as [`Self::view`] has them; without a copy, for every
    /// batch asks. `None` where there are no other brokers.
    #[must_use]
    pub fn in_sync(&self, topic: Uuid, partition: i32) -> Option<usize> {
        let cluster = self.cluster.as_ref()?;
        let image = self.image();
        let partition = PartitionId(partition);
        let state = image.topic_by_id(topic)?.partition(partition)?;
        let group = GroupId { topic, partition };
        if !cluster.has_group(&group, state) {
            return Some(state.isr.len());
        }
        let counted = |claim: Option<&Claim>| Some(in_sync_of(claim?, state, &image).count());
        Some(cluster.peers.leaderships().look(&group, counted).unwrap_or(state.isr.len()))
    }
}

/// The leader among the replicas beyond a network cut, if they are a majority: the last one, or else the
/// first to stand for election.
fn likely_leader(
    last: Option<NodeId>,
    replicas: &[NodeId],
    is_beyond: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let is_majority = replicas.iter().filter(|node| is_beyond(**node)).count() * 2 > replicas.len();
    last.iter().chain(replicas).copied().find(|node| is_majority && is_beyond(*node))
}

/// A partition that nobody leads, with the epoch of its last leader as far as that is known: clients hold on
/// to the leader they know where an epoch is lower. In sync are those who were and live; all who were, where
/// none does, as Kafka's last replica in sync stays one.
fn leaderless(
    last: Option<Claim>,
    held: Option<LeaderEpoch>,
    state: &PartitionImage,
    lives: impl Fn(NodeId) -> bool,
) -> PartitionView {
    let epoch = last.as_ref().map(|claim| claim.epoch).max(held).unwrap_or(LeaderEpoch::NONE);
    let mut isr = last.map_or_else(Vec::new, |claim| claim.isr);
    isr.retain(|node| state.replicas.contains(node));
    if isr.is_empty() {
        isr.clone_from(&state.isr);
    }
    if isr.iter().any(|node| lives(*node)) {
        isr.retain(|node| lives(*node));
    }
    PartitionView { leader: None, epoch, isr }
}

/// The replicas that a leader has in sync, without those whose broker is fenced or that hold the partition no
/// more: it may not have noticed yet. The leader itself speaks, so it is there.
fn in_sync_of<'a>(
    claim: &'a Claim,
    state: &'a PartitionImage,
    brokers: &'a MetadataImage,
) -> impl Iterator<Item = NodeId> + 'a {
    let counts = |node| state.replicas.contains(&node) && is_unfenced(brokers, node);
    claim.isr.iter().copied().filter(move |node| *node == claim.leader || counts(*node))
}

fn is_unfenced(brokers: &MetadataImage, node: NodeId) -> bool {
    brokers.broker(node).is_some_and(|broker| !broker.fenced)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::tests::image;

    const ME: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    #[test]
    fn a_leader_is_guessed_only_where_a_majority_is_beyond_the_cut() {
        let [me, b, c] = [1, 2, 3].map(NodeId);
        let guess = |last, replicas: &[NodeId]| likely_leader(last, replicas, |node| node != me);
        assert_eq!(guess(Some(c), &[me, b, c]), Some(c));
        assert_eq!(guess(Some(me), &[me, c, b]), Some(c));
        assert_eq!(guess(Some(b), &[me, b]), None);
    }

    #[test]
    fn where_nobody_leads_the_dead_are_not_in_sync() {
        let state = image(&[1, 2], &[], 0);
        let found = |last, held, alive: &[NodeId]| {
            let view = leaderless(last, held, &state, |node| alive.contains(&node));
            (view.epoch, view.isr)
        };
        let claim = |leader| Some(Claim { leader, epoch: LeaderEpoch(4), isr: vec![ME, leader] });
        let held = Some(LeaderEpoch(3));
        assert_eq!(found(None, held, &[B]), (LeaderEpoch(3), vec![B]));
        assert_eq!(found(None, None, &[]), (LeaderEpoch::NONE, vec![ME, B]));
        assert_eq!(found(claim(B), held, &[ME]), (LeaderEpoch(4), vec![ME]));
        assert_eq!(found(claim(C), held, &[ME, B, C]), (LeaderEpoch(4), vec![ME]), "C is out");
    }
}
