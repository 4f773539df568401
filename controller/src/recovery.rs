//! [`RecoverCluster`]: the first metadata change after a recovery from a lost majority.
//!
//! It decides the outcome for each partition. The metadata quorum is restarted elsewhere.
//! Invariant: the lost nodes may have used epochs and ids that the survivor never saw, so every counter that
//! must not repeat skips far ahead.

use ottla_protocol::model::{LeaderEpoch, NodeId, ProducerId};
use ottla_quorum::QuorumRule;

use super::brokers::{BrokerState, ChangeBrokerState};
use super::decide::{Command, DecideContext, Decision};
use super::identity_records::{RECOVERY, record};
use super::image::{ConfigResource, MetadataImage, PartitionImage};
use super::record::{Formation, MetadataRecord, PartitionChange, ResourceType};
use super::schema_losses;

/// How far a recovery advances leader epochs and formation numbers.
const RECOVERY_EPOCH_GAP: u32 = 1_000_000;
const PRODUCER_ID_GAP: i64 = 1_000_000_000;

/// Groups that the recovery with this number restarts continue after this leader epoch.
#[must_use]
pub fn recovery_epoch(number: u32) -> LeaderEpoch {
    LeaderEpoch(number.saturating_mul(RECOVERY_EPOCH_GAP).min(1 << 30).cast_signed())
}

/// The outcome of a recovery for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionRecovery {
    /// A majority of its replicas is left.
    Intact,
    /// It continues with the log of its only remaining replica.
    From(NodeId),
    /// The metadata cannot tell which remaining replica is best; an unclean election compares them.
    NeedsElection,
    /// No replica is left.
    Offline,
}

impl PartitionImage {
    /// How many unclean elections the partition had, recoveries included.
    #[must_use]
    pub fn unclean_elections(&self) -> u32 {
        // A first formation that replaces voters which never started is no unclean election.
        let was_led = self.formation.is_some_and(|formation| formation.epoch.get() >= 0);
        if was_led { self.formation_count() % RECOVERY_EPOCH_GAP } else { 0 }
    }
}

impl MetadataImage {
    /// Whether the records of the recovery of this number are in the log.
    #[must_use]
    pub fn has_recovery(&self, number: u32) -> bool {
        self.identity(RECOVERY) >= Some(number.into())
    }

    /// How many brokers a default replication factor may count on. The lost ones stay registered after a
    /// recovery, but a new partition on them would have no majority. The balancer adds replicas later.
    #[must_use]
    pub fn usable_broker_count(&self) -> usize {
        let usable = || self.brokers().filter(|broker| !self.is_cordoned(broker.registration.id));
        let is_sole_survivor =
            self.has_recovery(1) && usable().filter(|broker| broker.is_active()).count() == 1;
        if is_sole_survivor && self.has_balanced_defaults() { 1 } else { usable().count() }
    }

    /// The outcome for a partition if the `lost` nodes are given up.
    #[must_use]
    pub fn recovery_of(&self, state: &PartitionImage, lost: &[NodeId]) -> PartitionRecovery {
        let votes = |node: &&NodeId| !state.adding.contains(node);
        let mut left = state.replicas.clone();
        left.retain(|node| !lost.contains(node));
        // The witness does not survive a recovery.
        let rule = QuorumRule::majority_of(state.replication_factor());
        if rule.is_met_by(left.iter().filter(votes).count()) {
            return PartitionRecovery::Intact;
        }
        match left.as_slice() {
            [] => PartitionRecovery::Offline,
            [only] if votes(&only) && self.is_directory_online(state, *only) => {
                PartitionRecovery::From(*only)
            }
            _ => PartitionRecovery::NeedsElection,
        }
    }
}

/// Fences the lost nodes and restarts the partitions that lost their majority, in one batch and only once.
/// Assignments stay, so nodes that return under the same ids get their replicas back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverCluster {
    pub number: u32,
    pub lost: Vec<NodeId>,
}

impl Command for RecoverCluster {
    type Reply = ();

    fn decide(self, image: &MetadataImage, context: &mut DecideContext<'_>) -> Decision<()> {
        if image.has_recovery(self.number) {
            return Decision::reply_only(());
        }
        let next = ProducerId(image.next_producer_id().0.saturating_add(PRODUCER_ID_GAP));
        let mut records =
            vec![record(RECOVERY, self.number.into()), MetadataRecord::ProducerIds { next }];
        records.extend(schema_losses::for_recovery(image));
        records.extend(image.forget_witnesses());
        // A lost change may have raised a topic's retention.
        records.push(MetadataRecord::Config {
            resource: ResourceType::Broker,
            name: ConfigResource::cluster_default().name,
            key: "ottla.retention.paused".to_owned(),
            value: Some("true".to_owned()),
        });
        for broker in self.lost.iter().filter_map(|id| image.broker(*id)) {
            let (id, epoch) = (broker.registration.id, broker.registration.epoch);
            let fence = ChangeBrokerState { id, epoch, state: BrokerState::Fenced };
            records.extend(fence.decide(image, context).records);
        }
        for topic in image.topics() {
            for (partition, state) in topic.iter() {
                let PartitionRecovery::From(leader) = image.recovery_of(state, &self.lost) else {
                    continue;
                };
                let number = state.formation_count().saturating_add(RECOVERY_EPOCH_GAP + 1);
                let mut change = PartitionChange::new(topic.id, partition);
                change.keys = Some(state.replicas.iter().map(|_| context.random.id()).collect());
                let first = image.mirrors().topic(topic.id).map_or(0, |copy| copy.first_epoch.0);
                let epoch = LeaderEpoch(recovery_epoch(self.number).0.saturating_add(first));
                change.formation = Some(Formation { number, leader, epoch });
                change.leader = Some(leader);
                change.isr = Some(vec![leader]);
                records.push(MetadataRecord::PartitionChange(change));
            }
        }
        Decision { records, reply: () }
    }
}

/// A recovery that first replaces the metadata with another node's newer copy, in the same batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverFrom {
    pub newer: Option<MetadataImage>,
    pub recovery: RecoverCluster,
}

impl Command for RecoverFrom {
    type Reply = ();

    fn decide(self, image: &MetadataImage, context: &mut DecideContext<'_>) -> Decision<()> {
        let Some(newer) = self.newer.filter(|_| !image.has_recovery(self.recovery.number)) else {
            return self.recovery.decide(image, context);
        };
        let mut records = newer.snapshot();
        records.extend(self.recovery.decide(&newer, context).records);
        Decision { records, reply: () }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, nodes};
    use crate::{AllocateProducerIds, CreateTopics, NewTopic};

    #[test]
    fn a_recovery_restarts_partitions_without_a_majority_once() {
        let mut cluster = Cluster::new(5);
        let topic = NewTopic {
            name: "t".to_owned(),
            partitions: 1,
            replication_factor: 5,
            assignments: Vec::new(),
            configs: Vec::new(),
        };
        cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
        let state = |cluster: &Cluster| cluster.image.topic("t").unwrap().partitions[0].clone();
        let without = |lost| cluster.image.recovery_of(&state(&cluster), &nodes(lost));
        assert_eq!(without(&[0, 1]), PartitionRecovery::Intact);
        assert_eq!(without(&[0, 1, 2]), PartitionRecovery::NeedsElection);
        assert_eq!(without(&[0, 1, 2, 3, 4]), PartitionRecovery::Offline);

        let before = cluster.run(AllocateProducerIds).unwrap().first;
        for _ in 0..2 {
            cluster.run(RecoverCluster { number: 1, lost: nodes(&[0, 1, 2, 3]) });
        }
        assert_eq!((state(&cluster).leader, state(&cluster).unclean_elections()), (NodeId(4), 1));
        assert!(!cluster.image.is_active(NodeId(0)));
        assert!(cluster.image.next_producer_id().0 > before.0 + PRODUCER_ID_GAP);
        cluster.check_replay();
    }

    #[test]
    fn a_recovery_takes_newer_metadata_once_and_pauses_retention() {
        let create = |cluster: &mut Cluster, name| {
            let topics = vec![NewTopic::with_defaults(name)];
            cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        };
        let (mut survivor, mut broker) = (Cluster::new(3), Cluster::new(3));
        create(&mut broker, "newer");
        let recovery = RecoverCluster { number: 1, lost: nodes(&[2]) };
        let command = RecoverFrom { newer: Some(broker.image), recovery };
        survivor.run(command.clone());
        create(&mut survivor, "later");
        survivor.run(command);
        survivor.check_replay();
        let image = &survivor.image;
        assert!(image.topic("newer").is_some() && image.topic("later").is_some());
        assert!(!image.is_active(NodeId(2)));
        let paused = image.config(&ConfigResource::cluster_default(), "ottla.retention.paused");
        assert_eq!(paused, Some("true"));
    }
}
