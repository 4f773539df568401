//! Tests when a partition has a witness, and what ends its state.

use ottla_protocol::model::{LeaderEpoch, NodeId, Timestamp};
use ottla_quorum::witness::Holder;

use super::*;
use crate::testing::{Cluster, nodes};
use crate::{
    AlterPartitionReassignments, Backup, CreateTopics, DeleteTopics, NewTopic, RecoverCluster,
    Release, ReplicationFactorChange, StartFormation, TopicReassignments, TopicToDelete,
};

const FIRST: PartitionId = PartitionId(0);
const OPEN: WitnessCommand =
    WitnessCommand::Open { term: 3, holder: Holder { broker: 0, key: (u64::MAX, 1) } };
const VOTE: WitnessCommand = WitnessCommand::Vote { term: 4, last: (3, 10) };
const REGISTER: WitnessCommand = WitnessCommand::Register { last: (3, 10) };
const ABSENT: WitnessReply = WitnessReply::Refused { term: 0 };

fn create(cluster: &mut Cluster, name: &str, replication_factor: i16) -> Uuid {
    let topics = vec![NewTopic { replication_factor, ..NewTopic::with_defaults(name) }];
    cluster.run(CreateTopics { topics, ..CreateTopics::default() });
    cluster.image.topic(name).unwrap().id
}

fn ask(
    cluster: &mut Cluster,
    topic_id: Uuid,
    formation: u32,
    commands: &[WitnessCommand],
) -> Vec<WitnessReply> {
    let request = |&command| WitnessRequest { topic_id, partition: FIRST, formation, command };
    let replies = cluster.run(AskWitnesses(commands.iter().map(request).collect()));
    assert!(cluster.delta.is_empty(), "no broker reloads a topic");
    cluster.check_replay();
    replies
}

#[test]
fn a_new_cluster_gives_each_even_partition_a_witness() {
    let mut cluster = Cluster::new(4);
    let has_witness = [1, 2, 3, 4].map(|factor| {
        let id = create(&mut cluster, &format!("t{factor}"), factor);
        cluster.image.has_initial_witness(id, FIRST)
    });
    assert_eq!(has_witness, [false, true, false, true]);
}

#[test]
fn an_upgraded_cluster_or_one_that_declines_has_no_witness() {
    let declining = Cluster::with_settings(2, &[(KEY, "false")]);
    for mut cluster in [Cluster::new(2).formed_by(Release::V0_5), declining] {
        let id = create(&mut cluster, "t", 2);
        assert_eq!(ask(&mut cluster, id, 0, &[REGISTER, VOTE]), [ABSENT; 2]);
        assert!(!cluster.image.had_witness(id, FIRST));
    }
}

#[test]
fn a_command_sees_the_earlier_ones_of_its_batch() {
    let mut cluster = Cluster::new(2);
    let id = create(&mut cluster, "t", 2);
    let expected = [WitnessReply::Opened { grant: 1 }, WitnessReply::Refused { term: 3 }];
    assert_eq!(ask(&mut cluster, id, 0, &[OPEN, VOTE]), expected);
}

#[test]
fn a_new_formation_ignores_the_old_groups_witness_and_its_commands() {
    let mut cluster = Cluster::new(2);
    let id = create(&mut cluster, "t", 2);
    ask(&mut cluster, id, 0, &[OPEN]);
    let formation = StartFormation {
        topic_id: id,
        partition: FIRST,
        partition_epoch: 0,
        leader: NodeId(1),
        epoch: LeaderEpoch(3),
        election: None,
    };
    cluster.run(formation).unwrap();
    assert_eq!(ask(&mut cluster, id, 0, &[REGISTER, OPEN]), [ABSENT; 2]);
    let accepted = WitnessReply::Accepted;
    assert_eq!(ask(&mut cluster, id, 1, &[VOTE, REGISTER, VOTE]), [ABSENT, accepted, accepted]);
}

#[test]
fn a_recovery_removes_the_state_and_keeps_the_initial_voters() {
    let mut cluster = Cluster::new(5);
    let id = create(&mut cluster, "t", 4);
    cluster.run(RecoverCluster { number: 1, lost: nodes(&[4]) });
    assert_eq!(ask(&mut cluster, id, 0, &[VOTE, OPEN]), [ABSENT; 2]);
    assert_eq!(ask(&mut cluster, id, 0, &[REGISTER]), [WitnessReply::Accepted]);
    assert!(cluster.image.has_initial_witness(id, FIRST));
}

/// Whether the witness refuses a stale replica after an open grant and this change.
fn refuses_stale_replica_after(change: impl Fn(&mut Cluster)) -> bool {
    let mut cluster = Cluster::new(5);
    let id = create(&mut cluster, "t", 4);
    ask(&mut cluster, id, 0, &[OPEN]);
    change(&mut cluster);
    ask(&mut cluster, id, 0, &[VOTE]) != [WitnessReply::Accepted]
}

#[test]
fn a_recovery_gives_no_stale_replica_a_vote() {
    let recover = |cluster: &mut Cluster| {
        cluster.run(RecoverCluster { number: 1, lost: nodes(&[4]) });
    };
    assert!(refuses_stale_replica_after(recover));
    let _bug = PlantedBug::RecoveryLeavesEmptyRecord.activate();
    assert!(!refuses_stale_replica_after(recover));
}

#[test]
fn a_move_gives_no_stale_replica_a_vote() {
    let start_move = |cluster: &mut Cluster| {
        let partitions = vec![(FIRST, Some(nodes(&[0, 1, 2, 3, 4])))];
        let topics = vec![TopicReassignments { topic: "t".to_owned(), partitions }];
        let factor_change = ReplicationFactorChange::Allowed;
        cluster.run(AlterPartitionReassignments { topics, factor_change });
    };
    assert!(refuses_stale_replica_after(start_move));
    let _bug = PlantedBug::MoveResetsRecord.activate();
    assert!(!refuses_stale_replica_after(start_move));
}

#[test]
fn neither_a_backup_nor_a_deleted_topic_has_a_witness() {
    let mut cluster = Cluster::new(2);
    let id = create(&mut cluster, "t", 2);
    let text = Backup::encode(&cluster.image, Timestamp(0), "0.6.0").unwrap();
    assert!(!String::from_utf8(text).unwrap().contains("witness"));
    cluster.run(DeleteTopics { topics: vec![TopicToDelete::by_id(id)] });
    assert!(!cluster.image.had_witness(id, FIRST));
    assert_eq!(ask(&mut cluster, id, 0, &[OPEN]), [ABSENT]);
}

#[test]
fn a_record_of_format_9_is_read_and_written_unchanged() {
    let stored = concat!(
        r#"{"topic_id":"AAAAAAAAAAAAAAAAAAAABw","partition":1,"is_initial_voter":true,"#,
        r#""formation":2,"state":{"term":3,"floor":[3,18446744073709551615],"grant":4,"#,
        r#""holder":{"broker":5,"key":[6,7]}}}"#,
    );
    let record: WitnessRecord = serde_json::from_str(stored).unwrap();
    assert_eq!(record.state.unwrap().holder, Some(Holder { broker: 5, key: (6, 7) }));
    assert_eq!(serde_json::to_string(&record).unwrap(), stored);
}
