//! Share groups, case by case.

use std::collections::BTreeSet;

use ottla_protocol::model::Uuid;

use super::bench::*;
use crate::group::consumer::{Partitions, TopicIdPartition};
use crate::group::reply::{GroupError, Refusal, Reply, ShareBeat};
use crate::group::request::{DeletedTopic, Input, ShareHeartbeat, ShareInput};
use crate::group::share::{ShareBeginning, SharePartitions};

impl Bench {
    pub(super) fn share(&mut self, request: ShareHeartbeat) -> Result<ShareBeat, Refusal> {
        let token = self.token();
        self.step(Input::Share(ShareInput::Heartbeat(token, request)));
        match &self.replies[&token] {
            Reply::ShareHeartbeat(result) => result.clone(),
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    pub(super) fn of_partitions(
        &mut self,
        input: impl FnOnce(crate::shard::ReplyToken) -> ShareInput,
    ) -> Result<ShareBeginning, GroupError> {
        let token = self.token();
        self.step(Input::Share(input(token)));
        match &self.replies[&token] {
            Reply::SharePartitions(result) => result.clone(),
            other => panic!("answered {other:?}"),
        }
    }

    /// Share coordinators keep what the group wants to begin with.
    fn begin(&mut self, beat: &ShareBeat) {
        let beginning = beat.begins.clone().expect("something begins");
        self.of_partitions(|token| ShareInput::Began(token, GROUP.into(), beginning)).unwrap();
    }
}

pub(super) fn beat(member: &str, epoch: i32) -> ShareHeartbeat {
    ShareHeartbeat {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch: epoch,
        rack_id: None,
        topics: None,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
    }
}

pub(super) fn join(member: &str, topics: &[&str]) -> ShareHeartbeat {
    let topics = topics.iter().map(|topic| (*topic).into()).collect();
    ShareHeartbeat { topics: Some(topics), ..beat(member, 0) }
}

fn partitions(topic: Uuid, indexes: &[i32]) -> Partitions {
    indexes.iter().map(|partition| TopicIdPartition { topic, partition: *partition }).collect()
}

#[test]
fn partitions_are_read_once_their_state_is_kept() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 2);
    let joined = bench.share(join("m", &["t"])).unwrap();
    // As Kafka 4.4: the group's first epoch with a member is 2, and so is the state's.
    assert_eq!((joined.member_epoch, joined.assignment.clone()), (2, Some(Partitions::new())));
    let begins: SharePartitions = vec![(t, "t".into(), vec![(0, -1), (1, -1)])];
    assert_eq!(joined.begins, Some(ShareBeginning { state_epoch: 2, partitions: begins }));
    assert_eq!(bench.share(beat("m", 2)).unwrap().begins, None, "it is asked for once");
    bench.begin(&joined);
    let told = bench.share(beat("m", 2)).unwrap();
    assert_eq!((told.member_epoch, told.assignment), (3, Some(partitions(t, &[0, 1]))));
    assert_eq!(bench.share(beat("m", 3)).unwrap().assignment, None, "nothing is new");
    bench.topic("t", 3);
    let grown = bench.share(beat("m", 3)).unwrap();
    let begins = grown.begins.clone().unwrap().partitions;
    assert_eq!(begins, [(t, "t".into(), vec![(2, 0)])], "from its first record on");
    bench.begin(&grown);
    bench.pass_ms(1000);
    let told = bench.share(beat("m", grown.member_epoch)).unwrap();
    assert_eq!(told.assignment, Some(partitions(t, &[0, 1, 2])));
    bench.restart();
    assert_eq!(bench.share(beat("m", told.member_epoch)).unwrap().assignment, None);
}

#[test]
fn every_partition_has_a_reader_and_every_member_a_partition() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 3);
    let first = bench.share(join("m0", &["t"])).unwrap();
    bench.begin(&first);
    for (members, per_partition) in [(2, 1), (3, 1), (4, 2), (5, 2), (7, 3)] {
        for member in 0..members {
            bench.share(join(&format!("m{member}"), &["t"])).unwrap();
        }
        bench.pass_ms(1000);
        let got: Vec<Partitions> = (0..members)
            .map(|member| bench.share(join(&format!("m{member}"), &["t"])).unwrap())
            .map(|beat| beat.assignment.unwrap())
            .collect();
        let all: BTreeSet<TopicIdPartition> = got.iter().flatten().copied().collect();
        assert_eq!(all, partitions(t, &[0, 1, 2]), "{members} members");
        assert!(got.iter().all(|of| !of.is_empty()), "{members} members: {got:?}");
        for partition in &all {
            let readers = got.iter().filter(|of| of.contains(partition)).count();
            assert_eq!(readers, per_partition, "{members} members: {got:?}");
        }
    }
}

#[test]
fn members_that_are_silent_are_gone() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let first = bench.share(join("m", &["t"])).unwrap();
    bench.begin(&first);
    let strange = bench.share(beat("n", 2)).unwrap_err();
    assert_eq!(strange.error, GroupError::UnknownMemberId);
    let ahead = bench.share(beat("m", 9)).unwrap_err();
    assert_eq!(ahead.error, GroupError::FencedMemberEpoch);
    bench.pass_ms(45_001);
    let late = bench.share(beat("m", 2)).unwrap_err();
    assert_eq!(late.error, GroupError::UnknownMemberId);
}

#[test]
fn an_empty_group_can_be_moved_and_deleted() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 1);
    let to: SharePartitions = vec![(t, "t".into(), vec![(0, 7)])];
    let first = bench.share(join("m", &["t"])).unwrap();
    bench.begin(&first);
    let moved = |to: &SharePartitions| {
        let to = to.clone();
        move |token| ShareInput::Move(token, GROUP.into(), to)
    };
    assert_eq!(bench.of_partitions(moved(&to)), Err(GroupError::NonEmptyGroup));
    bench.share(beat("m", -1)).unwrap();
    let beginning = bench.of_partitions(moved(&to)).unwrap();
    assert_eq!(beginning.partitions, to);
    assert!(beginning.state_epoch > 2, "leaders that are behind are fenced");
    let begun = bench.of_partitions(|token| ShareInput::Begun(token, GROUP.into())).unwrap();
    assert!(begun.partitions.is_empty(), "not before its state is kept");
    bench.of_partitions(|token| ShareInput::Began(token, GROUP.into(), beginning.clone())).unwrap();
    let gone = bench.of_partitions(|token| ShareInput::Forget(token, GROUP.into(), None)).unwrap();
    assert_eq!(gone.partitions, [(t, "t".into(), vec![(0, -1)])]);
    bench.restart();
    let again = bench.of_partitions(|token| ShareInput::Forget(token, GROUP.into(), None)).unwrap();
    assert_eq!(again.partitions, gone.partitions, "until nothing is kept any more");
    bench.of_partitions(|token| ShareInput::Forgot(token, GROUP.into(), vec![t])).unwrap();
    let late = |token| ShareInput::Began(token, GROUP.into(), beginning);
    bench.of_partitions(late).unwrap();
    let again = bench.of_partitions(|token| ShareInput::Forget(token, GROUP.into(), None)).unwrap();
    assert_eq!(again.partitions, [], "nothing brings it back");
    let token = bench.token();
    bench.step(Input::DeleteGroups(token, vec![GROUP.into()]));
    let Reply::DeleteGroups(deleted) = &bench.replies[&token] else { panic!("another reply") };
    assert_eq!(deleted[0].error, None);
    let missing = bench.of_partitions(|token| ShareInput::Begun(token, GROUP.into()));
    assert_eq!(missing, Err(GroupError::GroupIdNotFound));
    assert_eq!(bench.replayed_ids(), Vec::<String>::new());
}

#[test]
fn where_a_group_was_to_begin_outlives_its_coordinator() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 3);
    let mut first = bench.share(join("m", &["t"])).unwrap().begins.unwrap();
    // One share coordinator is away, and the others keep what they are asked to.
    first.partitions[0].2.pop();
    bench.of_partitions(|token| ShareInput::Began(token, GROUP.into(), first)).unwrap();
    bench.share(beat("m", -1)).unwrap();
    let to: SharePartitions = vec![(t, "t".into(), vec![(0, 7)])];
    bench.of_partitions(|token| ShareInput::Move(token, GROUP.into(), to)).unwrap();
    bench.restart();
    let next = bench.share(join("n", &["t"])).unwrap().begins.unwrap();
    let wanted = vec![(0, 7), (2, -1)];
    assert_eq!(
        next.partitions,
        [(t, "t".into(), wanted)],
        "as it was told, and as its settings say"
    );
}

#[test]
fn kinds_of_groups_stay_apart() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 1);
    let first = bench.share(join("m", &["t"])).unwrap();
    bench.begin(&first);
    let token = bench.join(old_join("c"));
    assert_eq!(bench.joined(token).error, Some(GroupError::InconsistentGroupProtocol));
    let gone = DeletedTopic { name: "t".into(), id: t };
    bench.step(Input::TopicsDeleted(vec![gone]));
    let begun = bench.of_partitions(|token| ShareInput::Begun(token, GROUP.into())).unwrap();
    assert!(begun.partitions.is_empty());
}

#[test]
fn only_the_group_goes_beyond_what_share_coordinators_know() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let first = bench.share(join("m", &["t"])).unwrap().begins.unwrap();
    let outgrow = |beginning: &ShareBeginning, known| {
        let beginning = beginning.clone();
        move |token| ShareInput::Outgrow(token, GROUP.into(), beginning, known)
    };
    // A group of this name was deleted long ago, and its state was left behind.
    let next = bench.of_partitions(outgrow(&first, 40)).unwrap();
    assert_eq!((next.state_epoch, &next.partitions), (41, &first.partitions));
    // Whoever still carries the first order finds the epoch of the second one.
    let late = bench.of_partitions(outgrow(&first, 41)).unwrap();
    assert_eq!(late.partitions, [], "the group begins elsewhere");
    // So does a broker that coordinates the group once more, after another one has.
    bench.restart();
    let late = bench.of_partitions(outgrow(&next, 41)).unwrap();
    assert_eq!(late.partitions, []);
    let again = bench.share(beat("m", 2)).unwrap().begins.unwrap();
    assert!(again.state_epoch > 41, "{again:?}");
}

#[test]
fn a_member_of_a_missing_group_is_told_to_rejoin() {
    let mut bench = Bench::new();
    assert_eq!(bench.share(beat("m", 7)).unwrap_err().error, GroupError::UnknownMemberId);
    assert_eq!(bench.share(beat("m", -1)).unwrap_err().error, GroupError::GroupIdNotFound);
    assert!(bench.log.is_empty());
}

#[test]
fn a_seek_that_names_no_partition_delays_no_member() {
    let mut bench = Bench::new();
    bench.of_partitions(|token| ShareInput::Move(token, GROUP.into(), Vec::new())).unwrap();
    bench.topic("t", 1);
    assert!(bench.share(join("m", &["t"])).unwrap().begins.is_some());
}

#[test]
fn a_topic_subscribed_during_an_unfinished_deletion_is_initialized_later() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let u = bench.topic("u", 1);
    let first = bench.share(join("m", &["t"])).unwrap();
    bench.begin(&first);
    bench.share(beat("m", -1)).unwrap();
    // The share coordinator never confirms the deletion.
    bench.of_partitions(|token| ShareInput::Forget(token, GROUP.into(), None)).unwrap();
    let joined = bench.share(join("n", &["u"])).unwrap();
    assert_eq!(joined.begins, None);
    bench.pass_ms(30_000);
    let later = bench.share(beat("n", joined.member_epoch)).unwrap();
    assert_eq!(later.begins.unwrap().partitions, [(u, "u".into(), vec![(0, -1)])]);
}
