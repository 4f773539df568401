//! Tests which requests start, complete and end a manual drain, and the placement of new topics meanwhile.

use super::DrainExtent::Complete;
use super::*;
use crate::testing::{Cluster, nodes};
use crate::{
    AdminState, AlterPartitionReassignments, BrokerState, CompleteReassignment, CreateTopics,
    DeleteTopics, NewTopic, Release, ReplicationFactorChange, SetAdminState, TopicReassignments,
    TopicToDelete, UnpinPartitions, UnregisterBroker,
};

const PARTIAL: DrainExtent = DrainExtent::Partial { at: Timestamp(0) };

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

/// How far the broker's replicas are drained.
fn drain(cluster: &Cluster, broker: i32) -> Option<DrainExtent> {
    cluster.image.manual_drain(NodeId(broker))?.replicas
}

/// Broker 3 had the only replicas of both partitions.
fn emptied() -> Cluster {
    let mut cluster = cluster(&[&[3], &[3]]);
    reassign(&mut cluster, 0, &[0]);
    assert_eq!(drain(&cluster, 3), Some(PARTIAL));
    reassign(&mut cluster, 1, &[1]);
    assert_eq!([0, 1, 2, 3].map(|id| drain(&cluster, id)), [None, None, None, Some(Complete)]);
    cluster
}

fn unpin(cluster: &mut Cluster, topic: Option<&str>) {
    let command = UnpinPartitions { topic: topic.map(str::to_owned), partitions: BTreeSet::new() };
    cluster.run(command).unwrap();
}

fn set_state(cluster: &mut Cluster, state: AdminState) {
    cluster.run(SetAdminState { brokers: nodes(&[3]), state }).unwrap();
}

/// The replicas of a new topic's partitions.
fn place(cluster: &mut Cluster, name: &str, replication_factor: i16) -> Vec<Vec<NodeId>> {
    create(
        cluster,
        NewTopic { partitions: 8, replication_factor, ..NewTopic::with_defaults(name) },
    );
    let partitions = &cluster.image.topic(name).unwrap().partitions;
    partitions.iter().map(|state| state.replicas.clone()).collect()
}

#[test]
fn a_demoted_broker_follows_new_partitions_but_leads_none() {
    let leaders = |cluster: &Cluster| cluster.image.manual_drain(NodeId(3))?.leaders;
    let mut cluster = cluster(&[&[3, 0], &[3, 1]]);
    assign(&mut cluster, "sole", &[&[3]]);
    reassign(&mut cluster, 0, &[0, 3]);
    assert_eq!((leaders(&cluster), drain(&cluster, 3)), (Some(PARTIAL), None));
    reassign(&mut cluster, 1, &[1, 3]);
    assert_eq!(leaders(&cluster), Some(Complete), "a sole replica's leadership cannot move");
    let placed = place(&mut cluster, "new", 3);
    assert!(placed.concat().contains(&NodeId(3)) && placed.iter().all(|one| one[0] != NodeId(3)));
    reassign(&mut cluster, 0, &[0, 2]);
    assert_eq!((leaders(&cluster), drain(&cluster, 3)), (Some(Complete), Some(PARTIAL)));
    unpin(&mut cluster, Some("t"));
    assert_eq!(cluster.image.manual_drain(NodeId(3)), None);
}

#[test]
fn a_drain_in_batches_survives_new_topics_and_may_end_with_a_deletion() {
    let mut cluster = cluster(&[&[3]]);
    assign(&mut cluster, "old", &[&[3]]);
    reassign(&mut cluster, 0, &[0]);
    assert!(!place(&mut cluster, "new", 3).concat().contains(&NodeId(3)));
    assert_eq!(drain(&cluster, 3), Some(PARTIAL));
    cluster.run(DeleteTopics { topics: vec![TopicToDelete::by_name("old".to_owned())] });
    assert_eq!(drain(&cluster, 3), Some(Complete));
}

#[test]
fn only_an_operator_ends_a_drain() {
    let after = |change: fn(&mut Cluster)| {
        let mut cluster = emptied();
        change(&mut cluster);
        cluster.check_replay();
        drain(&cluster, 3)
    };
    assert_eq!(after(|one| reassign(one, 1, &[1])), Some(Complete), "a repeated request");
    assert_eq!(after(|one| one.add_broker(4, None)), Some(Complete));
    assert_eq!(after(|one| one.set_state(3, BrokerState::Fenced)), Some(Complete));
    assert_eq!(after(|one| unpin(one, Some("t"))), Some(Complete));
    let maintain = |one: &mut Cluster| {
        set_state(one, AdminState::Maintenance);
        set_state(one, AdminState::Active);
    };
    assert_eq!(after(maintain), Some(Complete));

    assert_eq!(after(|one| reassign(one, 1, &[])), None, "a cancellation");
    assert_eq!(after(|one| reassign(one, 0, &[0, 3])), None);
    assert_eq!(after(|one| assign(one, "other", &[&[3]])), None);
    assert_eq!(after(|one| unpin(one, None)), None);
    assert_eq!(after(|one| set_state(one, AdminState::Active)), None);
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
    assert_eq!(drain(&cluster, 3), Some(DrainExtent::Partial { at }));
}

#[test]
fn a_new_topic_avoids_a_drained_broker_while_the_others_are_enough() {
    let uses_broker = |cluster: &mut Cluster, name: &str, factor| {
        place(cluster, name, factor).concat().contains(&NodeId(3))
    };
    let mut cluster = emptied();
    assert!(!uses_broker(&mut cluster, "three", 3));
    assert!(uses_broker(&mut cluster, "four", 4));
    assert_eq!(drain(&cluster, 3), Some(Complete));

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
