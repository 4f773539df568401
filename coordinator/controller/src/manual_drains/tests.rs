//! Tests which requests start, complete and end a manual drain, and the placement of new topics meanwhile.

use super::ManualDrain::{Leaders, Replicas};
use super::*;
use crate::testing::{Cluster, nodes};
use crate::{
    AdminState, AlterPartitionReassignments, BrokerState, CompleteReassignment, CreateTopics,
    NewTopic, Release, ReplicationFactorChange, SetAdminState, TopicReassignments, UnpinPartitions,
    UnregisterBroker,
};

const PARTIAL: ManualDrain = ManualDrain::Partial { at: Timestamp(0) };

fn create(cluster: &mut Cluster, topic: NewTopic) {
    let mut reply = cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
    reply.topics.remove(0).1.unwrap();
}

fn assign(cluster: &mut Cluster, name: &str, replicas: &[&[i32]]) {
    let assignments = (0..).map(PartitionId).zip(replicas.iter().map(|ids| nodes(ids))).collect();
    create(cluster, NewTopic { assignments, ..NewTopic::with_defaults(name) });
}

/// Brokers 0 to 3, and the topic `t`.
fn cluster(replicas: &[&[i32]]) -> Cluster {
    let mut cluster = Cluster::with_settings(4, &[("ottla.balance", "on")]);
    assign(&mut cluster, "t", replicas);
    cluster
}

/// An empty target cancels the move.
fn reassign(cluster: &mut Cluster, partition: i32, target: &[i32]) {
    let partitions = vec![(PartitionId(partition), (!target.is_empty()).then(|| nodes(target)))];
    let topics = vec![TopicReassignments { topic: "t".into(), partitions }];
    let factor_change = ReplicationFactorChange::Allowed;
    let mut reply = cluster.run(AlterPartitionReassignments { topics, factor_change });
    reply.remove(0).1.remove(0).1.unwrap();
    cluster.check_replay();
}

fn drain(cluster: &Cluster, broker: i32) -> Option<ManualDrain> {
    cluster.image.manual_drain(NodeId(broker))
}

/// Broker 3 had the only replicas of both partitions.
fn emptied() -> Cluster {
    let mut cluster = cluster(&[&[3], &[3]]);
    reassign(&mut cluster, 0, &[0]);
    assert_eq!(drain(&cluster, 3), Some(PARTIAL));
    reassign(&mut cluster, 1, &[1]);
    assert_eq!([0, 1, 2, 3].map(|id| drain(&cluster, id)), [None, None, None, Some(Replicas)]);
    cluster
}

fn unpin(cluster: &mut Cluster, topic: &str) {
    let command = UnpinPartitions { topic: Some(topic.to_owned()), partitions: BTreeSet::new() };
    cluster.run(command).unwrap();
}

#[test]
fn the_last_leadership_completes_a_demotion() {
    let mut cluster = cluster(&[&[3, 0], &[3, 1]]);
    assign(&mut cluster, "sole", &[&[3]]);
    reassign(&mut cluster, 0, &[0, 3]);
    assert_eq!(drain(&cluster, 3), Some(PARTIAL));
    reassign(&mut cluster, 1, &[1, 3]);
    assert_eq!(drain(&cluster, 3), Some(Leaders), "a sole replica's leadership cannot move");
    reassign(&mut cluster, 0, &[0, 2]);
    assert_eq!(drain(&cluster, 3), Some(Leaders), "taking more does not shorten the drain");
    unpin(&mut cluster, "t");
    assert_eq!(drain(&cluster, 3), None);
}

#[test]
fn only_an_operator_ends_a_drain() {
    let after = |change: fn(&mut Cluster)| {
        let mut cluster = emptied();
        change(&mut cluster);
        cluster.check_replay();
        drain(&cluster, 3)
    };
    assert_eq!(after(|one| reassign(one, 1, &[1])), Some(Replicas), "a repeated request");
    assert_eq!(after(|one| one.add_broker(4, None)), Some(Replicas));
    assert_eq!(after(|one| one.set_state(3, BrokerState::Fenced)), Some(Replicas));
    let unpin_other = |one: &mut Cluster| {
        assign(one, "other", &[&[0]]);
        unpin(one, "other");
    };
    assert_eq!(after(unpin_other), Some(Replicas));

    assert_eq!(after(|one| reassign(one, 1, &[])), None, "a cancellation");
    assert_eq!(after(|one| reassign(one, 0, &[0, 3])), None);
    assert_eq!(after(|one| assign(one, "other", &[&[3]])), None);
    assert_eq!(after(|one| unpin(one, "t")), None);
    let resume = |one: &mut Cluster| {
        one.run(SetAdminState { brokers: nodes(&[3]), state: AdminState::Active }).unwrap();
    };
    assert_eq!(after(resume), None);
    assert_eq!(after(|one| one.run(UnregisterBroker { id: NodeId(3) }).unwrap()), None);
}

#[test]
fn the_end_of_a_move_renews_a_partial_drain() {
    let mut cluster = cluster(&[&[3], &[3]]);
    reassign(&mut cluster, 0, &[0]);
    let topic = cluster.image.topic("t").unwrap();
    let command = CompleteReassignment {
        topic_id: topic.id,
        partition: PartitionId(0),
        partition_epoch: topic.partitions[0].partition_epoch,
    };
    let at = Timestamp(7);
    let mut context = DecideContext::new(&cluster.settings, 1).with_time(at);
    let records = cluster.image.decide(command, &mut context).records;
    cluster.image.apply_all(&records).unwrap();
    assert_eq!(drain(&cluster, 3), Some(ManualDrain::Partial { at }));
}

#[test]
fn a_new_topic_avoids_a_drained_broker_while_the_others_are_enough() {
    let uses_broker = |cluster: &mut Cluster, name: &str, replication_factor| {
        let topic = NewTopic { partitions: 8, replication_factor, ..NewTopic::with_defaults(name) };
        create(cluster, topic);
        let partitions = &cluster.image.topic(name).unwrap().partitions;
        partitions.iter().any(|state| state.replicas.contains(&NodeId(3)))
    };
    let mut cluster = emptied();
    assert!(!uses_broker(&mut cluster, "three", 3));
    assert!(uses_broker(&mut cluster, "four", 4));
    assert_eq!(drain(&cluster, 3), Some(Replicas));

    let mut cluster = Cluster::new(4);
    assign(&mut cluster, "t", &[&[3]]);
    reassign(&mut cluster, 0, &[0]);
    assert!(uses_broker(&mut cluster, "one", 1), "without balancing, placement is Kafka's");
}

#[test]
fn nothing_is_recorded_before_the_upgrade_is_finalized() {
    let mut cluster = cluster(&[&[3]]).formed_by(Release::V0_5);
    reassign(&mut cluster, 0, &[0]);
    assert_eq!(drain(&cluster, 3), None);
}
