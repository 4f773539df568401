//! Tests the state and the commands of automatic balancing, and the default replication factor.

use super::*;
use crate::testing::{Cluster, nodes};
use crate::{
    AlterPartitionReassignments, BrokerLimits, BrokerState, CompleteReassignment, CreateTopics,
    DeleteTopics, NewTopic, RegisterBroker, TopicReassignments, TopicToDelete,
};

const FIRST: PartitionId = PartitionId(0);

fn balanced(brokers: i32) -> Cluster {
    Cluster::with_settings(brokers, &[("ottla.balance", "on")])
}

fn create(cluster: &mut Cluster, topic: NewTopic) -> (Uuid, i16) {
    let mut reply = cluster.run(CreateTopics { topics: vec![topic], ..CreateTopics::default() });
    let created = reply.topics.remove(0).1.unwrap();
    (created.id, created.replication_factor)
}

/// Brokers 0 to 2, and the topic `t` with one replica on broker 0.
fn grown() -> (Cluster, Uuid) {
    let mut cluster = balanced(1);
    let (topic, _) = create(&mut cluster, NewTopic::with_defaults("t"));
    cluster.add_broker(1, None);
    cluster.add_broker(2, None);
    (cluster, topic)
}

fn epoch(cluster: &Cluster) -> i32 {
    cluster.image.topic("t").unwrap().partitions[0].partition_epoch
}

/// Without a target, the plan cancels the move.
fn plan(cluster: &Cluster, target: &[i32]) -> ApplyPlan {
    let start = BalancerMove { target: target.to_vec(), reason: String::new(), is_repair: true };
    let topic = cluster.image.topic("t").unwrap().id;
    let change = PlannedChange {
        topic,
        partition: FIRST,
        partition_epoch: epoch(cluster),
        was_pinned: cluster.image.pinned_partitions(topic).contains(&FIRST),
        start: (!target.is_empty()).then_some(start),
    };
    ApplyPlan { changes: vec![change] }
}

fn by_hand(cluster: &mut Cluster, target: Option<Vec<NodeId>>) -> Result<(), ControllerError> {
    let topics = vec![TopicReassignments { topic: "t".into(), partitions: vec![(FIRST, target)] }];
    let command =
        AlterPartitionReassignments { topics, factor_change: ReplicationFactorChange::Allowed };
    cluster.run(command).remove(0).1.remove(0).1
}

fn set(cluster: &mut Cluster, brokers: &[i32], state: AdminState) -> Result<(), ControllerError> {
    cluster.run(SetAdminState { brokers: nodes(brokers), state })
}

#[test]
fn the_default_factor_is_one_or_three_unless_it_is_configured() {
    let factors = |mut cluster: Cluster| {
        let (topic, factor) = create(&mut cluster, NewTopic::with_defaults("t"));
        (factor, cluster.image.automatic_factor(topic))
    };
    assert_eq!(factors(balanced(2)), (1, Some(3)));
    assert_eq!(factors(balanced(5)), (3, None));
    assert_eq!(factors(Cluster::new(3)), (1, None), "created without balancing");
    let explicit = [("ottla.balance", "on"), ("default.replication.factor", "1")];
    assert_eq!(factors(Cluster::with_settings(3, &explicit)), (1, None));
    let mut recovered = balanced(3);
    recovered.run(crate::recovery::RecoverCluster { number: 1, lost: vec![NodeId(1), NodeId(2)] });
    assert_eq!(factors(recovered), (1, Some(3)));
    let two = balanced(2);
    let offsets = two.settings.auto_created_topic(&two.image, "__consumer_offsets", 2, 1);
    assert_eq!(offsets.replication_factor, 1);
}

#[test]
fn a_stopping_or_drained_broker_gets_a_new_replica_only_if_it_is_needed() {
    for brokers in [3, 4] {
        let (mut stopping, mut drained) = (balanced(brokers), balanced(brokers));
        stopping.set_state(0, BrokerState::ControlledShutdown);
        set(&mut drained, &[0], AdminState::Maintenance).unwrap();
        for mut cluster in [stopping, drained] {
            create(&mut cluster, NewTopic { partitions: 8, ..NewTopic::with_defaults("t") });
            for state in &cluster.image.topic("t").unwrap().partitions {
                assert_eq!(state.replicas.contains(&NodeId(0)), brokers == 3);
                assert_ne!(state.leader, NodeId(0));
            }
        }
    }
}

#[test]
fn a_move_is_recorded_until_its_topic_is_deleted() {
    let (mut cluster, topic) = grown();
    assert_eq!(cluster.run(plan(&cluster, &[0, 1, 2])), [Ok(true)]);
    assert_eq!(cluster.image.balancer_moves().len(), 1);
    assert!(cluster.image.pinned_partitions(topic).is_empty());
    cluster.check_replay();
    cluster.run(DeleteTopics { topics: vec![TopicToDelete { name: None, id: topic }] });
    assert!(!format!("{:?}", cluster.image).contains(&topic.to_string()));
}

#[test]
fn an_outdated_plan_changes_nothing() {
    let (mut cluster, _) = grown();
    let outdated = plan(&cluster, &[1]);
    set(&mut cluster, &[1], AdminState::Leaving).unwrap();
    assert_eq!(cluster.run(outdated.clone()), [Ok(false)]);
    set(&mut cluster, &[1], AdminState::Active).unwrap();
    by_hand(&mut cluster, Some(nodes(&[0]))).unwrap();
    assert_eq!(cluster.run(outdated), [Ok(false)], "pinned since");
    by_hand(&mut cluster, Some(nodes(&[2]))).unwrap();
    assert_eq!(
        cluster.run(plan(&cluster, &[])),
        [Ok(false)],
        "a manual reassignment is not cancelled"
    );
}

#[test]
fn cancelled_moves_and_manual_assignments_are_pinned_until_they_are_unpinned() {
    let (mut cluster, topic) = grown();
    cluster.run(plan(&cluster, &[1]));
    by_hand(&mut cluster, None).unwrap();
    assert_eq!(cluster.image.pinned_partitions(topic), BTreeSet::from([FIRST]));
    let assignments = (0..4).map(|index| (PartitionId(index), nodes(&[1]))).collect();
    let (manual, _) =
        create(&mut cluster, NewTopic { assignments, ..NewTopic::with_defaults("m") });
    let one =
        |at| UnpinPartitions { topic: Some("m".into()), partitions: [PartitionId(at)].into() };
    assert!(cluster.run(one(4)).is_err());
    assert_eq!(cluster.run(one(1)), Ok(1));
    assert_eq!(cluster.image.pinned_partitions(manual), BTreeSet::from([0, 2, 3].map(PartitionId)));
    assert_eq!(cluster.run(UnpinPartitions { topic: None, partitions: BTreeSet::new() }), Ok(4));
}

#[test]
fn a_leaving_broker_is_unregistered_once_it_is_empty_and_stopped() {
    let (mut cluster, topic_id) = grown();
    assert!(set(&mut cluster, &[0, 9], AdminState::Leaving).is_err());
    assert_eq!(cluster.image.admin_state(NodeId(0)), AdminState::Active);
    set(&mut cluster, &[0, 2], AdminState::Leaving).unwrap();
    assert!(!cluster.run(CompleteRemoval { id: NodeId(2) }), "it runs");
    cluster.run(plan(&cluster, &[1]));
    cluster.set_state(0, BrokerState::Fenced);
    assert!(!cluster.run(CompleteRemoval { id: NodeId(0) }), "it has a replica");
    let partition_epoch = epoch(&cluster);
    assert!(cluster.run(CompleteReassignment { topic_id, partition: FIRST, partition_epoch }));
    assert!(cluster.run(CompleteRemoval { id: NodeId(0) }));
    assert_eq!(cluster.image.removed_brokers(), [NodeId(0)]);
    cluster.add_broker(0, None);
    assert!(cluster.image.removed_brokers().is_empty());
    assert_eq!(cluster.image.admin_state(NodeId(0)), AdminState::Active);
}

#[test]
fn only_the_balancers_moves_respect_the_partition_limit() {
    let (mut cluster, _) = grown();
    let limits = BrokerLimits { replicas: Some(0), ..BrokerLimits::default() };
    let registration = RegisterBroker {
        id: NodeId(3),
        incarnation: Uuid::from_u128(3),
        rack: None,
        endpoints: Vec::new(),
        features: limits.to_features().chain(crate::ottla_features()).collect(),
        directories: vec![Uuid::from_u128(333)],
    };
    cluster.run(registration).unwrap();
    cluster.set_state(3, BrokerState::Active);
    let refused = cluster.run(plan(&cluster, &[3])).remove(0);
    assert!(matches!(refused, Err(ControllerError::BrokerFull(_))), "{refused:?}");
    by_hand(&mut cluster, Some(nodes(&[3]))).unwrap();
}
