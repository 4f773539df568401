//! Share groups, case by case.

use std::collections::BTreeSet;

use ottla_protocol::model::Uuid;

use super::fixture::*;
use crate::group::consumer::{Partitions, TopicIdPartition};
use crate::group::reply::{GroupError, GroupRejection, Reply, ShareReply};
use crate::group::request::{DeletedTopic, Input, ShareHeartbeat, ShareInput};
use crate::group::share::{ShareStartOffsets, ShareStateInit};

impl Fixture {
    pub(super) fn share(&mut self, request: ShareHeartbeat) -> Result<ShareReply, GroupRejection> {
        let token = self.token();
        self.step(Input::Share(ShareInput::Heartbeat(token, request)));
        match &self.replies[&token] {
            Reply::ShareHeartbeat(result) => result.clone(),
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    pub(super) fn share_request(
        &mut self,
        input: impl FnOnce(crate::shard::ReplyToken) -> ShareInput,
    ) -> Result<ShareStateInit, GroupError> {
        let token = self.token();
        self.step(Input::Share(input(token)));
        match &self.replies[&token] {
            Reply::SharePartitions(result) => result.clone(),
            other => panic!("answered {other:?}"),
        }
    }

    /// Confirms the initialization that the reply requests.
    fn initialize(&mut self, reply: &ShareReply) {
        let init = reply.to_initialize.clone().expect("something begins");
        self.share_request(|token| ShareInput::Initialized(token, GROUP.into(), init)).unwrap();
    }
}

pub(super) fn heartbeat(member: &str, epoch: i32) -> ShareHeartbeat {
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
    ShareHeartbeat { topics: Some(topics), ..heartbeat(member, 0) }
}

fn partitions(topic: Uuid, indexes: &[i32]) -> Partitions {
    indexes.iter().map(|partition| TopicIdPartition { topic, partition: *partition }).collect()
}

#[test]
fn partitions_are_assigned_once_initialized() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 2);
    let joined = fixture.share(join("m", &["t"])).unwrap();
    // As Kafka 4.4: the group's first epoch with a member is 2, and so is the state's.
    assert_eq!((joined.member_epoch, joined.assignment.clone()), (2, Some(Partitions::new())));
    let pending: ShareStartOffsets = vec![(t, "t".into(), vec![(0, -1), (1, -1)])];
    assert_eq!(joined.to_initialize, Some(ShareStateInit { state_epoch: 2, partitions: pending }));
    assert_eq!(
        fixture.share(heartbeat("m", 2)).unwrap().to_initialize,
        None,
        "initialization is requested once"
    );
    fixture.initialize(&joined);
    let reply = fixture.share(heartbeat("m", 2)).unwrap();
    assert_eq!((reply.member_epoch, reply.assignment), (3, Some(partitions(t, &[0, 1]))));
    assert_eq!(
        fixture.share(heartbeat("m", 3)).unwrap().assignment,
        None,
        "the assignment is unchanged"
    );
    fixture.topic("t", 3);
    let grown = fixture.share(heartbeat("m", 3)).unwrap();
    let pending = grown.to_initialize.clone().unwrap().partitions;
    assert_eq!(pending, [(t, "t".into(), vec![(2, 0)])], "a new partition starts at offset 0");
    fixture.initialize(&grown);
    fixture.advance_ms(1000);
    let reply = fixture.share(heartbeat("m", grown.member_epoch)).unwrap();
    assert_eq!(reply.assignment, Some(partitions(t, &[0, 1, 2])));
    fixture.restart();
    assert_eq!(fixture.share(heartbeat("m", reply.member_epoch)).unwrap().assignment, None);
}

#[test]
fn every_partition_has_a_reader_and_every_member_a_partition() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 3);
    let first = fixture.share(join("m0", &["t"])).unwrap();
    fixture.initialize(&first);
    for (members, per_partition) in [(2, 1), (3, 1), (4, 2), (5, 2), (7, 3)] {
        for member in 0..members {
            fixture.share(join(&format!("m{member}"), &["t"])).unwrap();
        }
        fixture.advance_ms(1000);
        let got: Vec<Partitions> = (0..members)
            .map(|member| fixture.share(join(&format!("m{member}"), &["t"])).unwrap())
            .map(|reply| reply.assignment.unwrap())
            .collect();
        let all: BTreeSet<TopicIdPartition> = got.iter().flatten().copied().collect();
        assert_eq!(all, partitions(t, &[0, 1, 2]), "{members} members");
        assert!(got.iter().all(|assigned| !assigned.is_empty()), "{members} members: {got:?}");
        for partition in &all {
            let readers = got.iter().filter(|assigned| assigned.contains(partition)).count();
            assert_eq!(readers, per_partition, "{members} members: {got:?}");
        }
    }
}

#[test]
fn members_without_heartbeats_are_removed() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1);
    let first = fixture.share(join("m", &["t"])).unwrap();
    fixture.initialize(&first);
    let unknown = fixture.share(heartbeat("n", 2)).unwrap_err();
    assert_eq!(unknown.error, GroupError::UnknownMemberId);
    let ahead = fixture.share(heartbeat("m", 9)).unwrap_err();
    assert_eq!(ahead.error, GroupError::FencedMemberEpoch);
    fixture.advance_ms(45_001);
    let late = fixture.share(heartbeat("m", 2)).unwrap_err();
    assert_eq!(late.error, GroupError::UnknownMemberId);
}

#[test]
fn an_empty_group_can_be_reset_and_deleted() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 1);
    let to: ShareStartOffsets = vec![(t, "t".into(), vec![(0, 7)])];
    let first = fixture.share(join("m", &["t"])).unwrap();
    fixture.initialize(&first);
    let moved = |to: &ShareStartOffsets| {
        let to = to.clone();
        move |token| ShareInput::AlterOffsets(token, GROUP.into(), to)
    };
    assert_eq!(fixture.share_request(moved(&to)), Err(GroupError::NonEmptyGroup));
    fixture.share(heartbeat("m", -1)).unwrap();
    let init = fixture.share_request(moved(&to)).unwrap();
    assert_eq!(init.partitions, to);
    assert!(init.state_epoch > 2, "the new state epoch fences stale leaders");
    let begun =
        fixture.share_request(|token| ShareInput::ListInitialized(token, GROUP.into())).unwrap();
    assert!(begun.partitions.is_empty(), "not listed until its state is stored");
    fixture
        .share_request(|token| ShareInput::Initialized(token, GROUP.into(), init.clone()))
        .unwrap();
    let gone = fixture
        .share_request(|token| ShareInput::DeleteOffsets(token, GROUP.into(), None))
        .unwrap();
    assert_eq!(gone.partitions, [(t, "t".into(), vec![(0, -1)])]);
    fixture.restart();
    let again = fixture
        .share_request(|token| ShareInput::DeleteOffsets(token, GROUP.into(), None))
        .unwrap();
    assert_eq!(again.partitions, gone.partitions, "the deletion repeats until the state is gone");
    fixture
        .share_request(|token| ShareInput::OffsetsDeleted(token, GROUP.into(), vec![t]))
        .unwrap();
    let late = |token| ShareInput::Initialized(token, GROUP.into(), init);
    fixture.share_request(late).unwrap();
    let again = fixture
        .share_request(|token| ShareInput::DeleteOffsets(token, GROUP.into(), None))
        .unwrap();
    assert_eq!(again.partitions, [], "deleted state does not return");
    let token = fixture.token();
    fixture.step(Input::DeleteGroups(token, vec![GROUP.into()]));
    let Reply::DeleteGroups(deleted) = &fixture.replies[&token] else { panic!("another reply") };
    assert_eq!(deleted[0].error, None);
    let missing = fixture.share_request(|token| ShareInput::ListInitialized(token, GROUP.into()));
    assert_eq!(missing, Err(GroupError::GroupIdNotFound));
    assert_eq!(fixture.replayed_ids(), Vec::<String>::new());
}

#[test]
fn pending_start_offsets_survive_a_failover() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 3);
    let mut first = fixture.share(join("m", &["t"])).unwrap().to_initialize.unwrap();
    // One share coordinator is unavailable; the others initialize their partitions.
    first.partitions[0].2.pop();
    fixture.share_request(|token| ShareInput::Initialized(token, GROUP.into(), first)).unwrap();
    fixture.share(heartbeat("m", -1)).unwrap();
    let to: ShareStartOffsets = vec![(t, "t".into(), vec![(0, 7)])];
    fixture.share_request(|token| ShareInput::AlterOffsets(token, GROUP.into(), to)).unwrap();
    fixture.restart();
    let next = fixture.share(join("n", &["t"])).unwrap().to_initialize.unwrap();
    let wanted = vec![(0, 7), (2, -1)];
    assert_eq!(
        next.partitions,
        [(t, "t".into(), wanted)],
        "an explicit offset, and -1 for the group's reset policy"
    );
}

#[test]
fn kinds_of_groups_stay_apart() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 1);
    let first = fixture.share(join("m", &["t"])).unwrap();
    fixture.initialize(&first);
    let token = fixture.join(old_join("c"));
    assert_eq!(fixture.joined(token).error, Some(GroupError::InconsistentGroupProtocol));
    let gone = DeletedTopic { name: "t".into(), id: t };
    fixture.step(Input::TopicsDeleted(vec![gone]));
    let begun =
        fixture.share_request(|token| ShareInput::ListInitialized(token, GROUP.into())).unwrap();
    assert!(begun.partitions.is_empty());
}

#[test]
fn only_the_latest_initialization_bumps_the_state_epoch() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1);
    let first = fixture.share(join("m", &["t"])).unwrap().to_initialize.unwrap();
    let bump = |init: &ShareStateInit, known| {
        let init = init.clone();
        move |token| ShareInput::BumpStateEpoch(token, GROUP.into(), init, known)
    };
    // A group of this name was deleted long ago, and its state was left behind.
    let next = fixture.share_request(bump(&first, 40)).unwrap();
    assert_eq!((next.state_epoch, &next.partitions), (41, &first.partitions));
    // A late copy of the first initialization finds the epoch of the second.
    let late = fixture.share_request(bump(&first, 41)).unwrap();
    assert_eq!(late.partitions, [], "the group already has another start offset");
    // So does a broker that coordinates the group once more, after another one has.
    fixture.restart();
    let late = fixture.share_request(bump(&next, 41)).unwrap();
    assert_eq!(late.partitions, []);
    let again = fixture.share(heartbeat("m", 2)).unwrap().to_initialize.unwrap();
    assert!(again.state_epoch > 41, "{again:?}");
}

#[test]
fn a_member_of_a_missing_group_is_told_to_rejoin() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.share(heartbeat("m", 7)).unwrap_err().error, GroupError::UnknownMemberId);
    assert_eq!(fixture.share(heartbeat("m", -1)).unwrap_err().error, GroupError::GroupIdNotFound);
    assert!(fixture.log.is_empty());
}

#[test]
fn a_seek_that_names_no_partition_delays_no_member() {
    let mut fixture = Fixture::new();
    fixture
        .share_request(|token| ShareInput::AlterOffsets(token, GROUP.into(), Vec::new()))
        .unwrap();
    fixture.topic("t", 1);
    assert!(fixture.share(join("m", &["t"])).unwrap().to_initialize.is_some());
}

#[test]
fn a_topic_subscribed_during_an_unfinished_deletion_is_initialized_later() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1);
    let u = fixture.topic("u", 1);
    let first = fixture.share(join("m", &["t"])).unwrap();
    fixture.initialize(&first);
    fixture.share(heartbeat("m", -1)).unwrap();
    // The share coordinator never confirms the deletion.
    fixture.share_request(|token| ShareInput::DeleteOffsets(token, GROUP.into(), None)).unwrap();
    let joined = fixture.share(join("n", &["u"])).unwrap();
    assert_eq!(joined.to_initialize, None);
    fixture.advance_ms(30_000);
    let later = fixture.share(heartbeat("n", joined.member_epoch)).unwrap();
    assert_eq!(later.to_initialize.unwrap().partitions, [(u, "u".into(), vec![(0, -1)])]);
}
