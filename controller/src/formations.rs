//! Starts a new formation of a Raft group that has lost its majority.
//!
//! [`StartFormation`] is the Raft form of an unclean election (KIP-460). The caller queries the replicas and
//! chooses one. It runs only on request: `unclean.leader.election.enable` has no effect.
//! Invariant: every replica gets a new key, so no member of the old group belongs to the new group,
//! communicates with it or votes in it. A returning member starts with an empty log.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};
use serde::{Deserialize, Serialize};

use super::decide::{Command, DecideContext, Decision};
use super::error::ControllerError;
use super::image::{MetadataImage, PartitionImage};
use super::record::{Formation, MetadataRecord, PartitionChange};

/// What an unclean election may have lost. From it the other replicas tell which records to set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ElectionLoss {
    Nothing,
    /// The elected log ends at offset `end` in `term`, and was known to be committed below `committed`.
    After {
        term: u64,
        end: i64,
        committed: i64,
    },
}

/// What the replicas must know of an unclean election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Election {
    pub loss: ElectionLoss,
    /// The key of the elected replica, if its release reports one; 0 if the partition starts empty.
    pub replica: Option<u128>,
}

fn election_key(partition: PartitionId) -> String {
    format!("election.{partition}")
}

impl MetadataImage {
    /// The election that started the partition's current formation, if it was recorded.
    #[must_use]
    pub fn election(&self, topic: Uuid, partition: PartitionId) -> Option<Election> {
        let current = self.topic_by_id(topic)?.partition(partition)?.formation_count();
        let (number, election): (u32, _) =
            serde_json::from_str(self.topic_fact(topic, &election_key(partition))?).ok()?;
        (number == current).then_some(election)
    }

    /// By topic and partition, a number that rises with each election or recovery that may have lost
    /// records. Partitions without one are omitted.
    #[must_use]
    pub fn lossy_elections(&self) -> BTreeMap<(Arc<str>, i32), u32> {
        let mut found = BTreeMap::new();
        for topic in self.topics() {
            for (partition, state) in topic.iter().filter(|(_, state)| state.formation_count() > 0)
            {
                // Only the last election is recorded, so all earlier ones count.
                let last = self.election(topic.id, partition);
                let is_lossless = last.is_some_and(|last| last.loss == ElectionLoss::Nothing);
                let count = state.formation_count() - u32::from(is_lossless);
                found.extend((count > 0).then(|| ((Arc::clone(&topic.name), partition.0), count)));
            }
        }
        found
    }

    /// Whether the partition's only replica is assigned to a directory that its running broker lacks.
    fn has_lost_only_replica(&self, state: &PartitionImage) -> bool {
        let [only] = state.replicas[..] else { return false };
        self.is_active(only) && !self.is_directory_online(state, only)
    }
}

/// Makes one replica the only member of a partition's group. The others rejoin with empty logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartFormation {
    pub topic_id: Uuid,
    pub partition: PartitionId,
    /// The partition epoch on which the choice was based. The command is rejected if it has changed,
    /// unless the current formation is this same choice.
    pub partition_epoch: i32,
    /// The node with the most complete replica.
    pub leader: NodeId,
    /// The latest known leader epoch.
    pub epoch: LeaderEpoch,
    /// `None` from a broker of an earlier release.
    pub election: Option<Election>,
}

impl Command for StartFormation {
    type Reply = Result<Formation, ControllerError>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let state =
            image.topic_by_id(self.topic_id).and_then(|topic| topic.partition(self.partition));
        // A broker sends the command again if the response is late or lost.
        let applied = state
            .filter(|state| state.partition_epoch > self.partition_epoch)
            .and_then(|state| state.formation)
            .filter(|formation| formation.leader == self.leader && formation.epoch == self.epoch);
        if let Some(formation) = applied {
            return Decision::reply_only(Ok(formation));
        }
        let state = state.filter(|state| {
            state.partition_epoch == self.partition_epoch
                && state.replicas.contains(&self.leader)
                && (image.may_lead(state, self.leader) || image.has_lost_only_replica(state))
        });
        let Some(state) = state else {
            return Decision::reply_only(Err(ControllerError::EligibleLeadersNotAvailable));
        };
        let directories = image
            .has_lost_only_replica(state)
            .then(|| vec![context.choose_directory(image, self.leader)]);
        self.accept(image, context, state, directories)
    }
}

impl StartFormation {
    /// Records the formation, and the replicas' directories if they change.
    pub(super) fn accept(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
        state: &PartitionImage,
        directories: Option<Vec<Uuid>>,
    ) -> Decision<Result<Formation, ControllerError>> {
        let number = state.formation_count().saturating_add(1);
        let formation = Formation { number, leader: self.leader, epoch: self.epoch };
        let mut change = PartitionChange::new(self.topic_id, self.partition);
        change.keys = Some(state.replicas.iter().map(|_| context.random.id()).collect());
        change.formation = Some(formation);
        change.leader = Some(self.leader);
        change.isr = Some(vec![self.leader]);
        change.directories = directories;
        let mut records = vec![MetadataRecord::PartitionChange(change)];
        let text = self.election.and_then(|one| serde_json::to_string(&(number, one)).ok());
        records.extend(image.topic_fact_record(self.topic_id, &election_key(self.partition), text));
        Decision { records, reply: Ok(formation) }
    }
}

/// The unclean election of a standalone broker, which has no groups: its partition gets a leader epoch above
/// `above`, and above the current one.
#[derive(Clone, Copy, Debug)]
pub struct RaiseLeaderEpoch {
    pub topic_id: Uuid,
    pub partition: PartitionId,
    pub above: LeaderEpoch,
}

impl Command for RaiseLeaderEpoch {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<()> {
        /// Each epoch takes a record. Beyond this the election fails, and the next one goes on.
        const STEPS_MAX: i32 = 10_000;
        let state =
            image.topic_by_id(self.topic_id).and_then(|topic| topic.partition(self.partition));
        let Some(state) = state else { return Decision::reply_only(()) };
        let mut change = PartitionChange::new(self.topic_id, self.partition);
        change.leader = Some(state.leader);
        let steps = self.above.0.saturating_sub(state.leader_epoch.0).clamp(0, STEPS_MAX);
        let records =
            (0..=steps).map(|_| MetadataRecord::PartitionChange(change.clone())).collect();
        Decision { records, reply: () }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::testing::{Cluster, nodes};
    use crate::{AssignDirectories, CreateTopics, DirectoryAssignment, NewTopic, PartitionImage};

    fn cluster() -> (Cluster, Uuid) {
        let mut cluster = Cluster::new(3);
        let topics = vec![NewTopic {
            assignments: vec![(PartitionId(0), nodes(&[0, 1, 2]))],
            ..NewTopic::with_defaults("t")
        }];
        cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        let id = cluster.image.topic("t").unwrap().id;
        (cluster, id)
    }

    fn state(cluster: &Cluster) -> PartitionImage {
        cluster.image.topic("t").unwrap().partitions[0].clone()
    }

    fn start_formation(cluster: &Cluster, topic_id: Uuid, leader: i32) -> StartFormation {
        StartFormation {
            election: None,
            topic_id,
            partition: PartitionId(0),
            partition_epoch: state(cluster).partition_epoch,
            leader: NodeId(leader),
            epoch: LeaderEpoch(7),
        }
    }

    #[test]
    fn every_replica_gets_a_new_key() {
        let (mut cluster, id) = cluster();
        let before = state(&cluster);
        let formation = cluster.run(start_formation(&cluster, id, 1)).unwrap();
        cluster.check_replay();
        let after = state(&cluster);
        let wanted = Formation { number: 1, leader: NodeId(1), epoch: LeaderEpoch(7) };
        assert_eq!((formation, after.formation), (wanted, Some(wanted)));
        let keys = |topic: &PartitionImage| {
            topic.replicas.iter().map(|node| topic.key_of(*node)).collect()
        };
        let (old, new): (BTreeSet<_>, BTreeSet<_>) = (keys(&before), keys(&after));
        assert_eq!((new.len(), old.intersection(&new).count()), (3, 0));
        assert_eq!((after.leader, after.isr), (NodeId(1), nodes(&[1])));

        let again = cluster.run(start_formation(&cluster, id, 2)).unwrap();
        assert_eq!(again.number, 2);
        assert!(keys(&state(&cluster)).is_disjoint(&new));
    }

    #[test]
    fn an_election_that_loses_nothing_is_not_counted_as_lossy() {
        let (mut cluster, id) = cluster();
        let lossy = ElectionLoss::After { term: 1, end: 5, committed: 5 };
        let counts = [ElectionLoss::Nothing, lossy, ElectionLoss::Nothing].map(|loss| {
            let election = Some(Election { loss, replica: None });
            cluster.run(StartFormation { election, ..start_formation(&cluster, id, 1) }).unwrap();
            cluster.image.lossy_elections().get(&("t".into(), 0)).copied()
        });
        assert_eq!(counts, [None, Some(2), Some(2)]);
    }

    #[test]
    fn a_repeated_command_succeeds_and_writes_nothing() {
        let (mut cluster, id) = cluster();
        let command = start_formation(&cluster, id, 1);
        let formation = cluster.run(command).unwrap();
        let end = cluster.image.end();
        assert_eq!(cluster.run(command), Ok(formation));
        assert_eq!(cluster.image.end(), end);
    }

    #[test]
    fn a_stale_choice_or_an_ineligible_leader_is_rejected() {
        let (mut cluster, id) = cluster();
        let late = start_formation(&cluster, id, 1);
        cluster.run(late).unwrap();
        for wrong in [
            StartFormation { leader: NodeId(2), ..late },
            StartFormation { epoch: LeaderEpoch(8), ..late },
            start_formation(&cluster, id, 9),
            start_formation(&cluster, Uuid::from_u128(5), 1),
        ] {
            let rejected = Err(ControllerError::EligibleLeadersNotAvailable);
            assert_eq!(cluster.run(wrong), rejected);
        }
    }

    #[test]
    fn a_reported_key_is_ignored_if_it_is_from_an_earlier_formation() {
        let (mut cluster, id) = cluster();
        let (here, key) = (Uuid::from_u128(1 << 90), Uuid::from_u128(2 << 90));
        let report = |cluster: &mut Cluster, directory, key, formation| {
            let partition = PartitionId(0);
            let at = DirectoryAssignment { topic: id, partition, directory, key, formation };
            cluster.run(AssignDirectories { broker: NodeId(2), assignments: vec![at] });
            cluster.check_replay();
        };
        report(&mut cluster, here, Some(key), 0);
        let known = |cluster: &Cluster| {
            let state = state(cluster);
            (state.directory_of(NodeId(2)), state.key_of(NodeId(2)))
        };
        assert_eq!(known(&cluster), (Some(here), Some(key)));
        report(&mut cluster, here, Some(here), 0);
        assert_eq!(known(&cluster), (Some(here), Some(here)));
        assert!(state(&cluster).keys.is_empty(), "no separate keys are stored");

        cluster.run(start_formation(&cluster, id, 1)).unwrap();
        let given = state(&cluster).key_of(NodeId(2));
        report(&mut cluster, here, Some(key), 0);
        assert_eq!(
            known(&cluster),
            (Some(here), given),
            "a report from before the formation keeps the key"
        );
        report(&mut cluster, key, None, 0);
        assert_eq!(
            known(&cluster),
            (Some(key), given),
            "a report without a key changes only the directory"
        );
        let end = cluster.image.end();
        report(&mut cluster, key, given, 1);
        assert_eq!(cluster.image.end(), end, "an unchanged report writes no record");
    }
}
