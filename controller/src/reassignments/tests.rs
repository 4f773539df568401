//! Tests of reassignments: start, immediate completion, cancellation and rejections.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::LeaderEpoch;

use super::*;
use crate::testing::{Cluster, code_and_message, nodes};
use crate::{CreateTopics, NewTopic};

fn cluster(replicas: &[i32]) -> Cluster {
    let mut cluster = Cluster::new(4);
    let topics = vec![NewTopic {
        assignments: vec![(PartitionId(0), nodes(replicas))],
        ..NewTopic::with_defaults("t")
    }];
    cluster.run(CreateTopics { topics, ..CreateTopics::default() });
    cluster
}

fn alter(
    cluster: &mut Cluster,
    (topic, partition): (&str, i32),
    target: Option<&[i32]>,
) -> (ErrorCode, String) {
    let topics = vec![TopicReassignments {
        topic: topic.to_owned(),
        partitions: vec![(PartitionId(partition), target.map(nodes))],
    }];
    let factor_change = ReplicationFactorChange::Allowed;
    let mut reply = cluster.run(AlterPartitionReassignments { topics, factor_change });
    code_and_message(reply.pop().unwrap().1.pop().unwrap().1)
}

fn partition(cluster: &Cluster) -> PartitionImage {
    cluster.image.topic("t").unwrap().partitions[0].clone()
}

/// Cancels the reassignment, and reports the move back as complete.
fn cancel(cluster: &mut Cluster) {
    let before = as_set(&partition(cluster).replicas);
    for _repeated in 0..2 {
        assert_eq!(alter(cluster, ("t", 0), None).0, ErrorCode::None);
        assert_eq!(as_set(&partition(cluster).replicas), before, "any of them may be a voter");
        assert_eq!(cluster.image.reassignments(None)[0].1[0].adding, []);
    }
    cluster.check_replay();
    let (topic_id, partition_epoch) =
        (cluster.image.topic("t").unwrap().id, partition(cluster).partition_epoch);
    assert!(cluster.run(CompleteReassignment {
        topic_id,
        partition: PartitionId(0),
        partition_epoch
    }));
}

#[test]
fn cancelling_a_redirected_reassignment_restores_the_original_replicas() {
    let mut cluster = cluster(&[0, 1]);
    alter(&mut cluster, ("t", 0), Some(&[0, 2]));
    alter(&mut cluster, ("t", 0), Some(&[0, 3]));
    let listed = cluster.image.reassignments(None).remove(0).1.remove(0);
    assert_eq!((listed.adding, listed.removing), (nodes(&[3]), nodes(&[1, 2])));
    cancel(&mut cluster);
    assert_eq!(partition(&cluster).replicas, nodes(&[0, 1]));
}

#[test]
fn rejections_match_kafka() {
    use ErrorCode::{InvalidReplicaAssignment, NoReassignmentInProgress, UnknownTopicOrPartition};
    let mut cluster = cluster(&[0]);
    for (at, target, code, message) in [
        (("t", 0), Some(&[0][..]), ErrorCode::None, ""),
        (
            ("t", 0),
            Some(&[9][..]),
            InvalidReplicaAssignment,
            "The manual partition assignment includes broker 9, but no such broker is registered.",
        ),
        (
            ("t", 0),
            Some(&[][..]),
            InvalidReplicaAssignment,
            "The manual partition assignment includes an empty replica list.",
        ),
        (
            ("t", 0),
            Some(&[1, 1][..]),
            InvalidReplicaAssignment,
            "The manual partition assignment includes the broker 1 more than once.",
        ),
        (("t", 0), None, NoReassignmentInProgress, ""),
        (("t", 7), None, UnknownTopicOrPartition, "Unable to find partition t:7."),
        (("u", 0), Some(&[0][..]), UnknownTopicOrPartition, "Unable to find a topic named u."),
    ] {
        assert_eq!(alter(&mut cluster, at, target), (code, message.to_owned()), "{at:?}");
    }
    assert_eq!(partition(&cluster).partition_epoch, 0, "nothing changed");
    let topics = vec![TopicReassignments {
        topic: "t".into(),
        partitions: vec![(PartitionId(0), Some(nodes(&[0, 1])))],
    }];
    let factor_change = ReplicationFactorChange::Forbidden;
    let mut reply = cluster.run(AlterPartitionReassignments { topics, factor_change });
    let (code, _) = code_and_message(reply.pop().unwrap().1.pop().unwrap().1);
    assert_eq!(code, ErrorCode::InvalidReplicationFactor);
}

#[test]
fn reordering_is_done_at_once_and_keeps_the_leader() {
    let mut cluster = cluster(&[0, 1, 2]);
    alter(&mut cluster, ("t", 0), Some(&[2, 1, 0]));
    let after = partition(&cluster);
    assert_eq!((after.replicas.clone(), after.leader), (nodes(&[2, 1, 0]), NodeId(0)));
    assert!(!after.is_reassigning());
    assert_eq!(after.leader_epoch, LeaderEpoch(0));
}

#[test]
fn replicas_are_removed_when_the_leader_reports_completion() {
    let mut cluster = cluster(&[0, 1, 2]);
    alter(&mut cluster, ("t", 0), Some(&[1]));
    let during = partition(&cluster);
    assert_eq!(
        (during.replicas.clone(), during.removing.clone()),
        (nodes(&[1, 0, 2]), nodes(&[0, 2]))
    );
    let topic_id = cluster.image.topic("t").unwrap().id;
    let complete = |partition_epoch| CompleteReassignment {
        topic_id,
        partition: PartitionId(0),
        partition_epoch,
    };
    assert!(
        !cluster.run(complete(during.partition_epoch - 1)),
        "a stale partition epoch is rejected"
    );
    assert!(cluster.run(complete(during.partition_epoch)));
    let after = partition(&cluster);
    assert_eq!(
        (after.replicas.clone(), after.isr.clone(), after.leader),
        (nodes(&[1]), nodes(&[1]), NodeId(1))
    );
    assert!(!after.is_reassigning());
    assert_eq!(after.directories.len(), 1);
    assert_eq!(after.leader_epoch, LeaderEpoch(1), "replicas that leave are fenced");
    assert!(!cluster.run(complete(after.partition_epoch)), "there is nothing to complete");
    cluster.check_replay();
}

#[test]
fn a_new_replica_is_waited_for_and_can_be_cancelled() {
    let mut cluster = cluster(&[0, 1]);
    assert_eq!(cluster.image.reassignments(None), []);
    alter(&mut cluster, ("t", 0), Some(&[2, 1]));
    let during = partition(&cluster);
    assert_eq!(during.replicas, nodes(&[2, 1, 0]));
    assert_eq!((during.adding.clone(), during.removing.clone()), (nodes(&[2]), nodes(&[0])));
    assert_eq!((during.leader, during.isr), (NodeId(0), nodes(&[0, 1])));
    let ongoing = vec![(
        "t".to_owned(),
        vec![OngoingReassignment {
            partition: PartitionId(0),
            replicas: nodes(&[2, 1, 0]),
            adding: nodes(&[2]),
            removing: nodes(&[0]),
        }],
    )];
    assert_eq!(cluster.image.reassignments(None), ongoing);
    let wanted = |name: &str, partition| [(name.to_owned(), vec![PartitionId(partition)])];
    assert_eq!(cluster.image.reassignments(Some(&wanted("t", 0))), ongoing);
    assert_eq!(cluster.image.reassignments(Some(&wanted("t", 1))), []);
    assert_eq!(cluster.image.reassignments(Some(&wanted("u", 0))), []);
    cluster.check_replay();
    cancel(&mut cluster);
    let after = partition(&cluster);
    assert_eq!((after.replicas.clone(), after.isr.clone()), (nodes(&[1, 0]), nodes(&[1, 0])));
    assert!(!after.is_reassigning());
}

#[test]
fn a_repeated_reassignment_still_waits_for_its_new_replicas() {
    for target in [&[1, 2][..], &[0, 1, 2][..]] {
        let mut cluster = cluster(&[0]);
        alter(&mut cluster, ("t", 0), Some(target));
        alter(&mut cluster, ("t", 0), Some(target));
        assert_eq!(partition(&cluster).adding, nodes(&[1, 2]));
        cancel(&mut cluster);
        assert_eq!(partition(&cluster).replicas, nodes(&[0]));
    }
}
