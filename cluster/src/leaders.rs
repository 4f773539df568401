//! Looks up the leader and ISR of a partition, as reported to clients.
//!
//! The source is the metadata for a partition with one replica, and the leadership claims for a replicated
//! one. This module does not choose leaders.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{MetadataImage, NO_LEADER, PartitionImage};
use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};
use ottla_quorum::QuorumRule;
use ottla_replication::fitness::Fitness;
use ottla_replication::leadership::Claim;
use ottla_replication::raft::GroupId;

use crate::Cluster;

/// A partition's leader, epoch and ISR as reported to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionView {
    pub leader: Option<NodeId>,
    pub epoch: LeaderEpoch,
    pub isr: Vec<NodeId>,
}

/// Looks up partition leaders and ISRs.
#[derive(Debug)]
pub struct Leaders {
    metadata: Arc<MetadataService>,
    /// `None` on a standalone node.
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

    /// The current metadata image.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.metadata.image()
    }

    /// The current leader and ISR of a partition. During a planned change it names the old leader until the
    /// new one is known, as Kafka changes a leader in one step.
    #[must_use]
    pub fn view(
        &self,
        topic: Uuid,
        partition: PartitionId,
        image: &PartitionImage,
    ) -> PartitionView {
        let claim = |cluster: &Cluster, group: &GroupId| {
            cluster.leadership(group).or_else(|| cluster.handover_claim(group))
        };
        self.view_by(GroupId { topic, partition }, image, claim)
    }

    fn view_by(
        &self,
        group: GroupId,
        image: &PartitionImage,
        claim: fn(&Cluster, &GroupId) -> Option<Claim>,
    ) -> PartitionView {
        let led = (image.leader != NO_LEADER).then_some(image.leader);
        let from_image =
            PartitionView { leader: led, epoch: image.leader_epoch, isr: image.isr.clone() };
        let Some(cluster) = &self.cluster else { return from_image };
        if !cluster.has_group(&group, image) {
            return from_image;
        }
        let mut view = match claim(cluster, &group) {
            Some(claim) => {
                let isr = effective_isr(&claim, image, &self.image()).collect();
                PartitionView { leader: Some(claim.leader), epoch: claim.epoch, isr }
            }
            None => {
                let last = cluster.peers.leaderships().last_known(&group);
                let local_epoch = cluster.groups.get(&group).and_then(|group| group.last_epoch());
                let brokers = self.image();
                let mut view = leaderless(last, local_epoch, image, |node| {
                    cluster.is_alive(node) && is_online(&brokers, image, node)
                });
                // A broker that has just started knows no claim, and would list a stale replica.
                let witness = brokers.witness(group.topic, group.partition);
                let holder = witness.and_then(|witness| Some(NodeId(witness.holder?.broker)));
                if let Some(holder) = holder.filter(|holder| image.replicas.contains(holder)) {
                    view.isr = vec![holder];
                }
                view
            }
        };
        // Raft orders its voters by id, and Kafka lists a new partition's ISR in the order of its replicas.
        view.isr.sort_by_key(|node| image.replicas.iter().position(|replica| replica == node));
        view
    }

    /// Whether an operator may give leaders to `node`. A slow one would give them up again at once.
    #[must_use]
    pub fn may_take_leaders(&self, node: NodeId) -> bool {
        let fitness = self.cluster().map(|cluster| cluster.peers.fitness(node, Duration::ZERO));
        !matches!(fitness, Some(Fitness::Slow { .. }))
    }

    /// Whether this broker has lost contact with most of the brokers that it believes to be running.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let image = self.image();
        let brokers = image.brokers().map(|broker| Contact {
            is_active: broker.is_active(),
            is_suspected: cluster.suspects(broker.registration.id),
        });
        let has_witnesses = image.uses_witness() && image.witness_records().next().is_some();
        is_cut_off(brokers, has_witnesses, || {
            cluster.controller().node.is_some_and(|node| cluster.is_alive(node))
        })
    }

    /// Like [`Self::view`], for a client that needs a broker to connect to.
    ///
    /// An isolated broker cannot learn which leader the others have elected. If it reported no leader,
    /// clients would keep querying it. So it names the likeliest leader, which redirects them if necessary.
    /// An empty ISR marks the guess. The epoch is the last known one.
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
        let contact = |node| Contact {
            is_active: brokers.is_active(node),
            is_suspected: cluster.suspects(node),
        };
        let rule = QuorumRule::majority_of(image.replicas.len())
            .with_witness(brokers.witness(topic, partition).is_some());
        match likely_leader(last.map(|claim| claim.leader), &image.replicas, rule, contact) {
            None => view,
            leader => PartitionView { leader, isr: Vec::new(), ..view },
        }
    }

    /// The leader hint for a client that sent its request to the wrong broker (KIP-951); `None` on a
    /// standalone node. It does not name this broker while it hands the partition over.
    #[must_use]
    pub fn current(&self, topic: Uuid, partition: i32) -> Option<PartitionView> {
        self.cluster.as_ref()?;
        let image = self.image();
        let index = PartitionId(partition);
        let state = image.topic_by_id(topic)?.partition(index)?;
        Some(self.view_by(GroupId { topic, partition: index }, state, Cluster::leadership))
    }

    /// The size of the ISR that [`Self::view`] reports. It does not copy the ISR, because it runs for every
    /// batch. `None` on a standalone node.
    #[must_use]
    pub fn isr_size(&self, topic: Uuid, partition: i32) -> Option<usize> {
        let cluster = self.cluster.as_ref()?;
        let image = self.image();
        let partition = PartitionId(partition);
        let state = image.topic_by_id(topic)?.partition(partition)?;
        let group = GroupId { topic, partition };
        if !cluster.has_group(&group, state) {
            return Some(state.isr.len());
        }
        let counted = |claim: Option<&Claim>| Some(effective_isr(claim?, state, &image).count());
        Some(cluster.peers.leaderships().with_claim(&group, counted).unwrap_or(state.isr.len()))
    }
}

impl PartitionView {
    /// Whether the leader is a guess of [`Leaders::route`].
    #[must_use]
    pub fn is_leader_guessed(&self) -> bool {
        self.leader.is_some() && self.isr.is_empty()
    }
}

/// What this broker knows about another.
#[derive(Clone, Copy, Debug)]
struct Contact {
    /// According to the metadata, which is outdated on an isolated broker.
    is_active: bool,
    is_suspected: bool,
}

/// Whether most of the active brokers are suspected. If it is exactly half and there is no controller, the
/// inactive ones decide, because they may have returned on the other side. With witnesses, the other half
/// and the controller can lead by themselves.
fn is_cut_off(
    brokers: impl Iterator<Item = Contact>,
    has_witnesses: bool,
    has_controller: impl FnOnce() -> bool,
) -> bool {
    let (mut all, mut suspected, mut active, mut active_suspected) = (0, 0, 0, 0);
    for broker in brokers {
        all += 1;
        suspected += usize::from(broker.is_suspected);
        active += usize::from(broker.is_active);
        active_suspected += usize::from(broker.is_active && broker.is_suspected);
    }
    let of_active = QuorumRule::majority_of(active);
    let others_can_lead = has_witnesses || QuorumRule::majority_of(all).is_met_by(suspected);
    of_active.is_met_by(active_suspected)
        || (of_active.is_half(active_suspected) && others_can_lead && !has_controller())
}

/// Guesses the leader among the suspected replicas, if they are a quorum: the last known leader, or else
/// the first replica to campaign. It must be active, because clients get no address of the others.
fn likely_leader(
    last: Option<NodeId>,
    replicas: &[NodeId],
    rule: QuorumRule,
    contact: impl Fn(NodeId) -> Contact,
) -> Option<NodeId> {
    let is_quorum =
        rule.is_met_by(replicas.iter().filter(|node| contact(**node).is_suspected).count());
    let may_lead = |one: Contact| is_quorum && one.is_suspected && one.is_active;
    last.iter().chain(replicas).copied().find(|node| may_lead(contact(*node)))
}

/// The view of a partition without a leader. It has the last known leader epoch, because clients keep their
/// cached leader if the epoch is lower. The ISR is the live part of the last ISR, or all of it if no member
/// is alive, just as Kafka keeps the last in-sync replica.
fn leaderless(
    last: Option<Claim>,
    local_epoch: Option<LeaderEpoch>,
    state: &PartitionImage,
    is_alive: impl Fn(NodeId) -> bool,
) -> PartitionView {
    let epoch =
        last.as_ref().map(|claim| claim.epoch).max(local_epoch).unwrap_or(LeaderEpoch::NONE);
    // A claim from before the reassignment may list an earlier replica on a broker that is added now.
    let is_recent = last.as_ref().is_some_and(|claim| state.adding.contains(&claim.leader));
    let mut isr = last.map_or_else(Vec::new, |claim| claim.isr);
    isr.retain(|node| state.replicas.contains(node) && (is_recent || !state.adding.contains(node)));
    if isr.is_empty() {
        isr.clone_from(&state.isr);
    }
    if isr.iter().any(|node| is_alive(*node)) {
        isr.retain(|node| is_alive(*node));
    }
    PartitionView { leader: None, epoch, isr }
}

/// The claimed ISR without replicas that are offline or no longer assigned, which the leader may not have
/// noticed yet. The leader always counts: its claim shows that it is alive.
fn effective_isr<'a>(
    claim: &'a Claim,
    state: &'a PartitionImage,
    brokers: &'a MetadataImage,
) -> impl Iterator<Item = NodeId> + 'a {
    let counts = |node| state.replicas.contains(&node) && is_online(brokers, state, node);
    claim.isr.iter().copied().filter(move |node| *node == claim.leader || counts(*node))
}

/// Whether a replica's broker is unfenced and its log directory is online. The leader of an idle partition
/// cannot see a follower's directory fail, so this comes from the metadata.
fn is_online(brokers: &MetadataImage, state: &PartitionImage, node: NodeId) -> bool {
    brokers.broker(node).is_some_and(|broker| {
        !broker.fenced && state.directory_of(node).is_none_or(|id| broker.has_online_directory(id))
    })
}

/// Whether the metadata lists a partition's replica as offline. Always false for the metadata group.
pub(crate) fn is_replica_offline(image: &MetadataImage, id: GroupId, node: NodeId) -> bool {
    let state = image.topic_by_id(id.topic).and_then(|topic| topic.partition(id.partition));
    state.is_some_and(|state| !is_online(image, state, node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::tests::image;

    const ME: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    #[test]
    fn a_leader_is_guessed_only_if_a_majority_is_unreachable() {
        let [me, b, c] = [1, 2, 3].map(NodeId);
        let contact = |node| Contact { is_active: true, is_suspected: node != me };
        let guess = |last, replicas: &[NodeId]| {
            likely_leader(last, replicas, QuorumRule::majority_of(replicas.len()), contact)
        };
        assert_eq!(guess(Some(c), &[me, b, c]), Some(c));
        assert_eq!(guess(Some(me), &[me, c, b]), Some(c));
        assert_eq!(guess(Some(b), &[me, b]), None);
        let b_is_fenced = |node| Contact { is_active: node != b, ..contact(node) };
        assert_eq!(
            likely_leader(Some(b), &[me, b, c], QuorumRule::majority_of(3), b_is_fenced),
            Some(c)
        );
        let with_witness = QuorumRule::majority_of(2).with_witness(true);
        assert_eq!(likely_leader(Some(me), &[me, b], with_witness, contact), Some(b));
    }

    #[test]
    fn a_fenced_broker_counts_only_in_a_tie_without_a_controller() {
        let live = Contact { is_active: true, is_suspected: false };
        let lost = Contact { is_active: true, is_suspected: true };
        let fenced = Contact { is_active: false, is_suspected: true };
        for (brokers, has_controller, expected) in [
            (&[live, lost, lost][..], true, true),
            (&[live, lost, fenced], false, true),
            (&[live, lost, fenced], true, false),
            (&[live, lost], false, false),
            (&[live, fenced, fenced], false, false),
            (&[live, live, lost, fenced, fenced], false, false),
            (&[fenced], false, false),
        ] {
            let found = is_cut_off(brokers.iter().copied(), false, || has_controller);
            assert_eq!(found, expected, "{brokers:?}, controller: {has_controller}");
        }
    }

    #[test]
    fn a_replica_added_after_the_last_claim_is_not_in_sync() {
        let state = PartitionImage { adding: vec![ME], ..image(&[1, 3], &[], 0) };
        let claim = Claim { leader: C, epoch: LeaderEpoch(4), isr: vec![ME, C] };
        assert_eq!(leaderless(Some(claim), None, &state, |node| node == ME).isr, [C]);
    }

    #[test]
    fn the_isr_of_a_leaderless_partition_excludes_dead_replicas() {
        let state = image(&[1, 2], &[], 0);
        let found = |last, local_epoch, alive: &[NodeId]| {
            let view = leaderless(last, local_epoch, &state, |node| alive.contains(&node));
            (view.epoch, view.isr)
        };
        let claim = |leader| Some(Claim { leader, epoch: LeaderEpoch(4), isr: vec![ME, leader] });
        let local_epoch = Some(LeaderEpoch(3));
        assert_eq!(found(None, local_epoch, &[B]), (LeaderEpoch(3), vec![B]));
        assert_eq!(found(None, None, &[]), (LeaderEpoch::NONE, vec![ME, B]));
        assert_eq!(found(claim(B), local_epoch, &[ME]), (LeaderEpoch(4), vec![ME]));
        assert_eq!(
            found(claim(C), local_epoch, &[ME, B, C]),
            (LeaderEpoch(4), vec![ME]),
            "C is not in the ISR"
        );
    }
}
