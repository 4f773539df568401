//! Restarts the group of a new partition that can never elect a leader, because too many of its initial
//! voters were assigned to log directories that had already failed.
//!
//! The remaining voters are no majority, so the group has committed nothing. It gets a new formation, in
//! which the voters that never started have working directories. They do not keep their keys: a disk that
//! returns has no record of that, and would use its id a second time.
//!
//! Invariant: no record that the first group acknowledges is lost, even if it comes to life after the
//! reports. For that, the reporting brokers must restart with their disks. Once one has registered again, the
//! command is refused, and before that it serves no clients. So only a broker that made no report can
//! acknowledge a record. There is at most one, and the formation starts from its log.

use std::collections::BTreeMap;

use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};

use super::decide::{Command, DecideContext, Decision};
use super::error::ControllerError;
use super::formations::{Election, ElectionLoss, StartFormation};
use super::image::{MetadataImage, PartitionImage};
use super::record::Formation;

/// Starts a partition's first formation without the initial voters that never started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplaceUnstartedVoters {
    pub topic_id: Uuid,
    pub partition: PartitionId,
    /// The brokers that report such a voter, each with the epoch of its registration when the partition was
    /// created.
    pub unstarted: BTreeMap<NodeId, i64>,
}

impl ReplaceUnstartedVoters {
    /// The node that starts the formation; `None` unless the reports make one both necessary and safe.
    #[must_use]
    pub fn leader(&self, image: &MetadataImage) -> Option<NodeId> {
        let state = self.state(image)?;
        // With the witness, half of the voters may have committed records. Their leader replaces the others.
        if image.witness(self.topic_id, self.partition).is_some_and(|witness| witness.term > 0) {
            return None;
        }
        let voters = state.initial_replicas();
        let mut others = Vec::new();
        for (node, directory) in &voters {
            let Some(epoch) = self.unstarted.get(node) else {
                others.push(*node);
                continue;
            };
            let broker = image.broker(*node).filter(|one| one.registration.epoch == *epoch)?;
            if broker.has_online_directory(*directory) || !broker.is_active() {
                return None;
            }
        }
        let leader = match others[..] {
            [] => voters.first()?.0,
            [other] if image.may_lead(state, other) => other,
            _ => return None,
        };
        (voters.len() > 1 && state.formation.is_none() && state.replicas.contains(&leader))
            .then_some(leader)
    }

    fn state<'a>(&self, image: &'a MetadataImage) -> Option<&'a PartitionImage> {
        image.topic_by_id(self.topic_id)?.partition(self.partition)
    }
}

impl Command for ReplaceUnstartedVoters {
    type Reply = Result<Formation, ControllerError>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let Some((leader, state)) = self.leader(image).zip(self.state(image)) else {
            return Decision::reply_only(Err(ControllerError::EligibleLeadersNotAvailable));
        };
        let mut directories = state.directories.clone();
        for (node, directory) in state.replicas.iter().zip(&mut directories) {
            if self.unstarted.contains_key(node) && !image.is_directory_online(state, *node) {
                *directory = context.choose_directory(image, *node);
            }
        }
        let replica = match self.unstarted.contains_key(&leader) {
            true => Some(Uuid::nil()),
            false => state.key_of(leader),
        };
        let replica = replica.map(|key| key.as_u128());
        let formation = StartFormation {
            topic_id: self.topic_id,
            partition: self.partition,
            partition_epoch: state.partition_epoch,
            leader,
            epoch: LeaderEpoch::NONE,
            election: Some(Election { loss: ElectionLoss::Nothing, replica }),
        };
        formation.accept(image, context, state, Some(directories))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, nodes};
    use crate::{
        BrokerState, ChangeBrokerState, CreateTopics, NewTopic, RegisterBroker,
        TakeDirectoriesOffline,
    };

    /// A partition on all of the brokers, which have two directories each.
    fn cluster(brokers: &[i32]) -> Cluster {
        let mut cluster = Cluster::new(0);
        brokers.iter().for_each(|node| register(&mut cluster, *node, 1));
        let assignments = vec![(PartitionId(0), nodes(brokers))];
        let topics = vec![NewTopic { assignments, ..NewTopic::with_defaults("t") }];
        cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        cluster
    }

    fn register(cluster: &mut Cluster, node: i32, incarnation: u128) {
        let id = NodeId(node);
        if let Some(epoch) = cluster.image.broker(id).map(|broker| broker.registration.epoch) {
            cluster.run(ChangeBrokerState { id, epoch, state: BrokerState::Fenced }).unwrap();
        }
        let directory = |index| Uuid::from_u64_pair(node.unsigned_abs().into(), index);
        let command = RegisterBroker {
            id,
            incarnation: Uuid::from_u128(incarnation),
            rack: None,
            endpoints: Vec::new(),
            features: crate::ottla_features(),
            directories: vec![directory(1), directory(2)],
        };
        let epoch = cluster.run(command).unwrap();
        cluster.run(ChangeBrokerState { id, epoch, state: BrokerState::Active }).unwrap();
    }

    fn state(cluster: &Cluster) -> PartitionImage {
        cluster.image.topic("t").unwrap().partitions[0].clone()
    }

    fn fail_directories(cluster: &mut Cluster, brokers: &[i32]) -> ReplaceUnstartedVoters {
        let mut unstarted = BTreeMap::new();
        for broker in nodes(brokers) {
            let directories = Vec::from_iter(state(cluster).directory_of(broker));
            cluster.run(TakeDirectoriesOffline { broker, directories }).unwrap();
            unstarted.insert(broker, cluster.image.broker(broker).unwrap().registration.epoch);
        }
        let topic_id = cluster.image.topic("t").unwrap().id;
        ReplaceUnstartedVoters { topic_id, partition: PartitionId(0), unstarted }
    }

    #[test]
    fn the_voters_get_working_directories_and_new_keys_once() {
        let mut cluster = cluster(&[1, 2, 3]);
        let before = state(&cluster);
        let command = fail_directories(&mut cluster, &[1, 3]);
        assert_eq!(cluster.run(command.clone()).unwrap().leader, NodeId(2));
        cluster.check_replay();
        let after = state(&cluster);
        for node in nodes(&[1, 2, 3]) {
            assert!(cluster.image.may_lead(&after, node));
            assert_ne!(after.key_of(node), before.key_of(node));
        }
        assert_eq!(after.directory_of(NodeId(2)), before.directory_of(NodeId(2)));
        assert_eq!(after.unclean_elections(), 0);
        assert!(cluster.image.lossy_elections().is_empty());
        assert!(cluster.run(command).is_err());
    }

    #[test]
    fn at_most_one_voter_may_have_started() {
        let leader = |brokers: &[i32], failed: &[i32]| {
            let mut cluster = cluster(brokers);
            let formation = fail_directories(&mut cluster, failed);
            cluster.run(formation).ok().map(|formation| formation.leader.0)
        };
        assert_eq!(leader(&[1, 2], &[1]), Some(2));
        assert_eq!(leader(&[1, 2, 3], &[1, 2, 3]), Some(1));
        assert_eq!(leader(&[1, 2, 3], &[1]), None);
        assert_eq!(leader(&[1, 2, 3, 4, 5], &[1, 2, 3]), None);
        assert_eq!(leader(&[1], &[]), None);
    }

    #[test]
    fn a_report_is_void_once_its_broker_has_restarted() {
        let mut cluster = cluster(&[1, 2, 3]);
        let late = fail_directories(&mut cluster, &[2, 3]);
        // The voter may have run in between.
        register(&mut cluster, 3, 2);
        fail_directories(&mut cluster, &[3]);
        assert_eq!(cluster.run(late), Err(ControllerError::EligibleLeadersNotAvailable));
    }
}
