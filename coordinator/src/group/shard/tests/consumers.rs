//! Tests consumer protocol groups. The expected values are Kafka 4.4.0's responses to the same requests.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};

use super::fixture::*;
use super::offsets::commit_in_transaction;
use crate::group::consumer::{Partitions, TopicIdPartition};
use crate::group::reply::{
    ConsumerReply, DescribedConsumerGroup, GroupError, GroupRejection, Reply,
};
use crate::group::request::{ConsumerHeartbeat, Input, OffsetCommitRequest};
use crate::group::settings::{ConsumerSettings, GroupSettings};
use crate::metadata::{MetadataRecord, ResourceType};

impl Fixture {
    /// Creates a topic with this many partitions, or adds partitions if it exists.
    pub(super) fn topic(&mut self, name: &str, partitions: i32) -> Uuid {
        let (image, mut records) = (Arc::make_mut(&mut self.image), Vec::new());
        let known = image.topic(name).map(|topic| (topic.id, topic.partitions.len()));
        let (id, first) = known.unwrap_or_else(|| {
            let id = Uuid::from_u128(name.bytes().fold(1, |id, byte| id << 8 | u128::from(byte)));
            records.push(MetadataRecord::Topic { name: name.into(), id });
            (id, 0)
        });
        let partition = |partition| MetadataRecord::Partition {
            topic_id: id,
            partition: PartitionId(partition),
            replicas: vec![NodeId(0)],
            directories: vec![Uuid::from_u128(1)],
            isr: vec![NodeId(0)],
            leader: NodeId(0),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            adding: Vec::new(),
            removing: Vec::new(),
            keys: Vec::new(),
            formation: None,
            initial_replicas: Vec::new(),
            initial_directories: Vec::new(),
        };
        records.extend((i32::try_from(first).unwrap()..partitions).map(partition));
        image.apply_all(&records).unwrap();
        id
    }

    pub(super) fn send(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> Result<ConsumerReply, GroupRejection> {
        let token = self.token();
        self.step(Input::ConsumerHeartbeat(token, request));
        match &self.replies[&token] {
            Reply::ConsumerHeartbeat(result) => result.clone(),
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    pub(super) fn describe(&mut self) -> DescribedConsumerGroup {
        let token = self.token();
        self.step(Input::DescribeConsumerGroups(token, vec![GROUP.into()]));
        match &self.replies[&token] {
            Reply::DescribeConsumerGroups(described) => described[0].clone().unwrap(),
            other => panic!("describe answered {other:?}"),
        }
    }

    /// The group's state, its epoch and that of its target.
    pub(super) fn epochs(&mut self) -> (&'static str, i32, i32) {
        let group = self.describe();
        (group.state.name(), group.epoch, group.target_epoch)
    }
}

/// A heartbeat with no optional fields.
pub(super) fn minimal(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch: epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: -1,
        topics: None,
        regex: None,
        assignor: None,
        owned: None,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        fresh_uuid: None,
        visibility: None,
    }
}

pub(super) fn joining(member: &str, topics: &[&str]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: 3_000,
        topics: Some(topics.iter().map(|topic| Arc::from(*topic)).collect()),
        owned: Some(Partitions::new()),
        ..minimal(member, 0)
    }
}

pub(super) fn parts(topic: Uuid, partitions: std::ops::Range<i32>) -> Partitions {
    partitions.map(|partition| TopicIdPartition { topic, partition }).collect()
}

pub(super) fn owning(member: &str, epoch: i32, owned: Partitions) -> ConsumerHeartbeat {
    ConsumerHeartbeat { owned: Some(owned), ..minimal(member, epoch) }
}

/// The epoch and assignment in a reply.
pub(super) fn assigned(reply: Result<ConsumerReply, GroupRejection>) -> (i32, Option<Partitions>) {
    reply.map(|reply| (reply.member_epoch, reply.assignment)).unwrap()
}

pub(super) fn code(reply: Result<ConsumerReply, GroupRejection>) -> GroupError {
    reply.unwrap_err().error
}

#[test]
fn partitions_move_only_after_revocation() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 6);
    assert_eq!(assigned(fixture.send(joining("a", &["t"]))), (2, Some(parts(t, 0..6))));
    fixture.advance_ms(1_100);
    assert_eq!(assigned(fixture.send(joining("b", &["t"]))), (3, Some(parts(t, 0..0))));
    assert_eq!(fixture.epochs(), ("Reconciling", 3, 3));
    // Member a must revoke half of its partitions, and stays in its epoch until it confirms that.
    assert_eq!(assigned(fixture.send(minimal("a", 2))), (2, Some(parts(t, 0..3))));
    assert_eq!(assigned(fixture.send(minimal("b", 3))), (3, None));
    assert_eq!(assigned(fixture.send(owning("a", 2, parts(t, 0..6)))), (2, Some(parts(t, 0..3))));
    assert_eq!(assigned(fixture.send(owning("a", 2, parts(t, 0..3)))), (3, None));
    assert_eq!(assigned(fixture.send(minimal("b", 3))), (3, Some(parts(t, 3..6))));
    assert_eq!(fixture.epochs(), ("Stable", 3, 3));
    for (wrong, owned) in [(1, parts(t, 0..1)), (2, parts(t, 0..6)), (4, parts(t, 0..1))] {
        assert_eq!(code(fixture.send(owning("a", wrong, owned))), GroupError::FencedMemberEpoch);
    }
    fixture.restart();
    assert_eq!(assigned(fixture.send(owning("b", 3, parts(t, 3..6)))), (3, None));
    assert_eq!(assigned(fixture.send(minimal("b", 3))), (3, None));
}

/// librdkafka abandons responses that take a second while the group changes, and then sends only minimal
/// heartbeats.
#[test]
fn an_assignment_is_resent_after_a_lost_response() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 6);
    fixture.send(joining("a", &["t"])).unwrap();
    fixture.advance_ms(1_000);
    fixture.send(joining("b", &["t"])).unwrap();
    assert_eq!(assigned(fixture.send(owning("a", 2, parts(t, 0..3)))), (3, Some(parts(t, 0..3))));
    for _ in 0..2 {
        assert_eq!(assigned(fixture.send(minimal("a", 2))), (3, None), "its epoch");
        assert_eq!(
            assigned(fixture.send(minimal("b", 3))),
            (3, Some(parts(t, 3..6))),
            "the member gets its partitions"
        );
    }
    assert_eq!(assigned(fixture.send(owning("b", 3, parts(t, 3..6)))), (3, None));
    fixture.advance_ms(1_000);
    fixture.send(joining("c", &["t"])).unwrap();
    // Member a still sends its previous epoch, and is told to revoke a partition.
    let shares = [assigned(fixture.send(minimal("a", 2))), assigned(fixture.send(minimal("a", 2)))];
    assert_eq!(shares, [(3, Some(parts(t, 0..2))), (3, Some(parts(t, 0..2)))]);
    assert_eq!(assigned(fixture.send(owning("a", 2, parts(t, 0..2)))), (4, None));
    assert_eq!(assigned(fixture.send(minimal("a", 2))), (4, None));
    assert_eq!(assigned(fixture.send(owning("b", 3, parts(t, 3..5)))), (4, Some(parts(t, 3..5))));
    let its_own: Partitions = parts(t, 2..3).union(&parts(t, 5..6)).copied().collect();
    assert_eq!(assigned(fixture.send(owning("c", 4, parts(t, 2..3)))), (4, Some(its_own.clone())));
    assert_eq!(assigned(fixture.send(minimal("c", 4))), (4, Some(its_own.clone())));
    assert_eq!(assigned(fixture.send(owning("c", 4, its_own))), (4, None));
    assert_eq!(fixture.epochs(), ("Stable", 4, 4));
}

#[test]
fn a_member_that_revokes_twice_stays_in_its_epoch() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 6);
    fixture.send(joining("a", &["t"])).unwrap();
    for (next, owned, share) in [("b", 0..6, 0..3), ("c", 0..3, 0..2)] {
        fixture.advance_ms(1_000);
        fixture.send(joining(next, &["t"])).unwrap();
        assert_eq!(
            assigned(fixture.send(owning("a", 2, parts(t, owned)))),
            (2, Some(parts(t, share)))
        );
    }
    let again =
        ConsumerHeartbeat { owned: Some(parts(t, 0..3)), member_epoch: 2, ..joining("a", &["t"]) };
    assert_eq!(assigned(fixture.send(again)), (2, Some(parts(t, 0..2))));
    assert_eq!(assigned(fixture.send(owning("a", 2, parts(t, 0..2)))), (4, None));
}

#[test]
fn unsubscribing_revokes_the_topic() {
    let mut fixture = Fixture::new();
    let (t, u) = (fixture.topic("t", 1), fixture.topic("u", 1));
    let both: Partitions = parts(t, 0..1).union(&parts(u, 0..1)).copied().collect();
    assert_eq!(assigned(fixture.send(joining("a", &["t", "u"]))), (2, Some(both.clone())));
    let topics = joining("a", &["t"]).topics;
    let only = ConsumerHeartbeat { topics, ..owning("a", 2, both) };
    // The next target assignment is computed a second later.
    assert_eq!(assigned(fixture.send(only)), (2, Some(parts(t, 0..1))));
    assert_eq!(fixture.epochs(), ("Assigning", 3, 2));
    assert_eq!(assigned(fixture.send(owning("a", 2, parts(t, 0..1)))), (2, None));
    fixture.advance_ms(1_000);
    assert_eq!(assigned(fixture.send(minimal("a", 2))), (3, None));
    assert_eq!(fixture.epochs(), ("Stable", 3, 3));
}

/// librdkafka sends such a join when it resubscribes immediately.
#[test]
fn a_join_with_null_partitions_owns_none() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 2);
    for epoch in [2, 4] {
        let silent = ConsumerHeartbeat { owned: None, ..joining("a", &["t"]) };
        assert_eq!(assigned(fixture.send(silent)), (epoch, Some(parts(t, 0..2))));
        fixture.send(minimal("a", -1)).unwrap();
    }
}

/// The Java client sends the instance id in every heartbeat. Stored metadata is not checked again against the
/// current record size limit.
#[test]
fn a_repeated_instance_id_is_not_a_metadata_change() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1);
    let as_static = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    fixture.send(as_static(joining("a", &["t"]))).unwrap();
    let settings = GroupSettings { record_bytes_max: 10, ..fixture.settings.clone() };
    fixture.shard.set_settings(settings);
    assert_eq!(fixture.send(as_static(minimal("a", 2))).unwrap().member_epoch, 2);
}

#[test]
fn assignments_are_made_once_in_an_interval() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 2);
    fixture.send(joining("a", &["t"])).unwrap();
    assert_eq!(assigned(fixture.send(joining("b", &["t"]))), (2, Some(parts(t, 0..0))));
    assert_eq!(fixture.epochs(), ("Assigning", 3, 2));
    fixture.advance_ms(999);
    assert_eq!(assigned(fixture.send(owning("a", 2, parts(t, 0..2)))), (2, None));
    fixture.advance_ms(1);
    assert_eq!(assigned(fixture.send(minimal("a", 2))), (2, Some(parts(t, 0..1))));
    // The last member's leave also updates the target epoch, so the next join is assigned at once.
    for member in ["a", "b"] {
        assert_eq!(assigned(fixture.send(minimal(member, -1))), (-1, None));
    }
    assert_eq!(fixture.epochs(), ("Empty", 5, 5));
    assert_eq!(assigned(fixture.send(joining("c", &["t"]))), (6, Some(parts(t, 0..2))));
}

#[test]
fn heartbeats_are_faster_while_the_group_changes() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 2);
    let interval = |reply: Result<ConsumerReply, GroupRejection>| {
        reply.unwrap().heartbeat_interval.as_millis()
    };
    let joined = fixture.send(joining("a", &["t"])).unwrap();
    // It first gets time to start on its partitions, also from when it acknowledges them.
    assert_eq!(joined.heartbeat_interval.as_millis(), 1_500);
    assert_eq!(
        interval(fixture.send(ConsumerHeartbeat { owned: joined.assignment, ..minimal("a", 2) })),
        1_500
    );
    fixture.advance_ms(9_999);
    assert_eq!(interval(fixture.send(minimal("a", 2))), 500);
    fixture.advance_ms(1);
    assert_eq!(interval(fixture.send(minimal("a", 2))), 5_000);
    // The interval grows with the number of members.
    for member in 0..398 {
        fixture.send(joining(&format!("m{member}"), &["t"])).unwrap();
    }
    assert_eq!(interval(fixture.send(joining("last", &["t"]))), 800);
}

#[test]
fn the_partitions_of_a_member_that_left_are_assigned_after_a_pause() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 1);
    fixture.send(joining("a", &["t"])).unwrap();
    fixture.advance_ms(1_000);
    let epoch = assigned(fixture.send(joining("b", &["t"]))).0;
    fixture.advance_ms(1_000);
    fixture.send(minimal("a", -1)).unwrap();
    fixture.advance_ms(499);
    assert_eq!(assigned(fixture.send(owning("b", epoch, Partitions::new()))), (epoch, None));
    fixture.advance_ms(1);
    assert_eq!(assigned(fixture.send(minimal("b", epoch))), (epoch + 1, Some(parts(t, 0..1))));
}

#[test]
fn new_topics_and_partitions_are_detected() {
    let mut fixture = Fixture::new();
    assert_eq!(assigned(fixture.send(joining("a", &["t"]))), (2, Some(Partitions::new())));
    fixture.advance_ms(1_000);
    let t = fixture.topic("t", 1);
    assert_eq!(assigned(fixture.send(minimal("a", 2))), (3, Some(parts(t, 0..1))));
    fixture.topic("other", 1);
    fixture.advance_ms(1_000);
    assert_eq!(assigned(fixture.send(owning("a", 3, parts(t, 0..1)))), (3, None));
    fixture.topic("t", 3);
    assert_eq!(assigned(fixture.send(minimal("a", 3))), (4, Some(parts(t, 0..3))));
    // A member with an empty subscription does not bump the epoch.
    assert_eq!(
        assigned(fixture.send(ConsumerHeartbeat { group_id: "h".into(), ..joining("a", &[]) })).0,
        1
    );
}

#[test]
fn a_returning_static_member_keeps_its_assignment() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 2);
    let as_static = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    assert_eq!(assigned(fixture.send(as_static(joining("a", &["t"])))), (2, Some(parts(t, 0..2))));
    assert_eq!(
        code(fixture.send(as_static(joining("b", &["t"])))),
        GroupError::UnreleasedInstanceId
    );
    assert_eq!(code(fixture.send(as_static(minimal("b", 2)))), GroupError::FencedInstanceId);
    assert_eq!(assigned(fixture.send(as_static(minimal("a", -2)))), (-2, None));
    assert_eq!(fixture.epochs(), ("Reconciling", 2, 2));
    assert_eq!(assigned(fixture.send(as_static(joining("b", &["t"])))), (2, Some(parts(t, 0..2))));
    assert_eq!(fixture.epochs(), ("Stable", 2, 2));
    assert_eq!(code(fixture.send(as_static(minimal("a", 2)))), GroupError::FencedInstanceId);
    assert_eq!(code(fixture.send(minimal("a", 2))), GroupError::UnknownMemberId);
    // A static member that does not return is removed when its session expires.
    fixture.send(as_static(minimal("b", -2))).unwrap();
    fixture.advance_ms(45_000);
    assert_eq!(fixture.epochs(), ("Empty", 3, 3));
}

#[test]
fn session_and_revocation_timeouts_remove_members() {
    let mut fixture = Fixture::new();
    let t = fixture.topic("t", 2);
    fixture.send(joining("a", &["t"])).unwrap();
    fixture.advance_ms(1_000);
    fixture.send(joining("b", &["t"])).unwrap();
    assert_eq!(assigned(fixture.send(minimal("a", 2))), (2, Some(parts(t, 0..1))));
    // Heartbeats do not extend the rebalance timeout of 3 s.
    fixture.advance_ms(2_999);
    fixture.send(minimal("a", 2)).unwrap();
    fixture.advance_ms(1);
    assert_eq!(code(fixture.send(minimal("a", 2))), GroupError::UnknownMemberId);
    assert_eq!(assigned(fixture.send(minimal("b", 3))), (4, Some(parts(t, 0..2))));
    fixture.advance_ms(44_999);
    assert_eq!(fixture.epochs().0, "Stable");
    fixture.advance_ms(1);
    assert_eq!(fixture.epochs().0, "Empty");
}

#[test]
fn a_group_has_its_own_session_timeout_after_a_restart_too() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1);
    let (resource, name) = (ResourceType::Group, GROUP.to_owned());
    let (key, value) = ("consumer.session.timeout.ms".to_owned(), Some("60000".to_owned()));
    let own = MetadataRecord::Config { resource, name, key, value };
    Arc::make_mut(&mut fixture.image).apply_all(&[own]).unwrap();
    fixture.send(joining("a", &["t"])).unwrap();
    fixture.restart();
    for (millis, state) in [(59_999, "Stable"), (1, "Empty")] {
        fixture.advance_ms(millis);
        assert_eq!(fixture.epochs().0, state);
    }
}

#[test]
fn invalid_requests_are_rejected() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1);
    let join = || joining("a", &["t"]);
    let empty = || Some(Arc::from(""));
    let (t, invalid) = (parts(Uuid::nil(), 0..1), GroupError::InvalidRequest);
    let long: Arc<str> = "a".repeat(40_000).into();
    let cases = [
        (ConsumerHeartbeat { group_id: "".into(), ..join() }, invalid),
        (ConsumerHeartbeat { group_id: Arc::clone(&long), ..join() }, invalid),
        (ConsumerHeartbeat { member_id: Arc::clone(&long), ..join() }, invalid),
        (ConsumerHeartbeat { instance_id: Some(long), ..join() }, invalid),
        (ConsumerHeartbeat { member_id: "".into(), ..join() }, invalid),
        (ConsumerHeartbeat { instance_id: empty(), ..join() }, invalid),
        (ConsumerHeartbeat { rack_id: empty(), ..join() }, invalid),
        (ConsumerHeartbeat { rebalance_timeout_ms: -1, ..join() }, GroupError::UnknownMemberId),
        (ConsumerHeartbeat { owned: Some(t), ..join() }, GroupError::UnknownMemberId),
        (ConsumerHeartbeat { topics: None, ..join() }, GroupError::UnknownMemberId),
        (minimal("a", -3), invalid),
        (minimal("a", -2), invalid),
        (
            ConsumerHeartbeat { assignor: Some("best".into()), ..join() },
            GroupError::UnsupportedAssignor,
        ),
        (minimal("a", 3), GroupError::UnknownMemberId),
        (minimal("a", -1), GroupError::GroupIdNotFound),
    ];
    for (request, expected) in cases {
        assert_eq!(code(fixture.send(request.clone())), expected, "{request:?}");
        assert!(fixture.log.is_empty(), "a refused member leaves no group");
    }
    let settings = ConsumerSettings { max_size: 1, ..ConsumerSettings::default() };
    let mut small = Fixture::with(GroupSettings { consumer: settings, ..GroupSettings::default() });
    small.send(join()).unwrap();
    assert_eq!(code(small.send(joining("b", &["t"]))), GroupError::GroupMaxSizeReached);
    let mut small_log =
        Fixture::with(GroupSettings { record_bytes_max: 400, ..GroupSettings::default() });
    let many: Vec<String> = (0..100).map(|at| format!("topic-{at}")).collect();
    let many: Vec<&str> = many.iter().map(|name| &**name).collect();
    assert_eq!(code(small_log.send(joining("a", &many))), GroupError::RecordTooLarge);
    assert!(small_log.log.is_empty());
    // v0 generates an id for a member without one.
    let unnamed =
        ConsumerHeartbeat { member_id: "".into(), fresh_uuid: Some(Uuid::max()), ..join() };
    assert_eq!(&*fixture.send(unnamed).unwrap().member_id, "_____________________w");
}

#[test]
fn offsets_belong_to_members_in_their_epoch() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1);
    fixture.commit(simple_commit("t", 5)).unwrap();
    assert_eq!(fixture.send(joining("a", &["t"])).unwrap().member_epoch, 2);
    assert_eq!(fixture.fetch("t", 0), 5, "they stay when the group gets members");
    fixture.commit(member_commit("a", 2, "t", 6)).unwrap();
    let rejected = |fixture: &mut Fixture, request| fixture.commit(request).unwrap_err();
    let stale = rejected(&mut fixture, member_commit("a", 1, "t", 7));
    assert_eq!(stale, GroupError::StaleMemberEpoch);
    assert_eq!(rejected(&mut fixture, simple_commit("t", 7)), GroupError::UnknownMemberId);
    assert_eq!(fixture.fetch("t", 0), 6);
    fixture.send(minimal("a", -1)).unwrap();
    fixture.commit(simple_commit("t", 8)).unwrap();
    // A classic consumer takes the empty group over, with its offsets.
    let token = fixture.join(old_join("old"));
    fixture.end_initial_delay();
    assert_eq!(fixture.joined(token).generation, 1);
    assert_eq!(fixture.fetch("t", 0), 8);
    fixture.restart();
}

#[test]
fn a_stopped_group_keeps_its_offset_in_an_idle_topic() {
    let mut fixture = Fixture::with(GroupSettings {
        offsets_retention: Duration::from_secs(60),
        retention_check_interval: Duration::from_secs(5),
        ..GroupSettings::default()
    });
    fixture.topic("t", 1);
    fixture.send(joining("a", &["t"])).unwrap();
    fixture.commit(member_commit("a", 2, "t", 7)).unwrap();
    for _ in 0..10 {
        fixture.advance_ms(40_000);
        fixture.send(minimal("a", 2)).unwrap();
    }
    fixture.send(minimal("a", -1)).unwrap();
    fixture.advance_ms(50_000);
    fixture.restart();
    fixture.advance_ms(5_000);
    assert_eq!(fixture.fetch("t", 0), 7);
    fixture.advance_ms(10_000);
    assert_eq!(fixture.fetch("t", 0), -1);
}

/// A heartbeat response may be in flight while the client commits (KIP-1251).
#[test]
fn a_previous_epoch_commit_is_accepted_for_retained_partitions() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 2);
    fixture.send(joining("a", &["t"])).unwrap();
    fixture.advance_ms(1_000);
    fixture.send(joining("b", &["t"])).unwrap();
    let t = fixture.topic("t", 2);
    fixture.send(minimal("a", 2)).unwrap();
    assert_eq!(fixture.send(owning("a", 2, parts(t, 0..1))).unwrap().member_epoch, 3);
    let mut lost = member_commit("a", 2, "t", 6);
    lost.topics[0].partitions[0].partition = 1;
    assert_eq!(fixture.commit(lost), Err(GroupError::StaleMemberEpoch));
    fixture.commit(member_commit("a", 2, "t", 5)).unwrap();
    assert_eq!(fixture.fetch("t", 0), 5);
    assert_eq!(fixture.send(minimal("b", 3)).unwrap().member_epoch, 3);
    let too_old = OffsetCommitRequest { generation: 1, ..member_commit("a", 1, "t", 4) };
    assert_eq!(fixture.commit(too_old), Err(GroupError::StaleMemberEpoch));
    // Producers before KIP-447 send no member id.
    commit_in_transaction(&mut fixture, simple_commit("t", 9)).unwrap();
    let unknown = commit_in_transaction(&mut fixture, member_commit("x", 3, "t", 9));
    assert_eq!(unknown, Err(GroupError::UnknownMemberId));
}

#[test]
fn a_static_member_comes_back_to_a_full_group() {
    let consumer = ConsumerSettings { max_size: 1, ..ConsumerSettings::default() };
    let mut fixture = Fixture::with(GroupSettings { consumer, ..GroupSettings::default() });
    fixture.topic("t", 1);
    let as_static = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    fixture.send(as_static(joining("a", &["t"]))).unwrap();
    fixture.send(as_static(minimal("a", -2))).unwrap();
    fixture.send(as_static(joining("b", &["t"]))).unwrap();
}

/// The log would reject a larger record, which would unload the shard with all its other groups.
#[test]
fn a_member_gets_no_more_partitions_than_a_record_holds() {
    let record_bytes_max = 450;
    let mut fixture = Fixture::with(GroupSettings { record_bytes_max, ..GroupSettings::default() });
    let t = fixture.topic("t", 60);
    assert_eq!(assigned(fixture.send(joining("a", &["t"]))), (2, Some(parts(t, 0..44))));
    fixture.advance_ms(1_000);
    let (_, share) = assigned(fixture.send(joining("b", &["t"])));
    assert_eq!(
        share.map(|partitions| partitions.len()),
        Some(16),
        "14 more follow when the other member revokes them"
    );
}

#[test]
fn a_join_replaces_all_member_metadata() {
    let mut fixture = Fixture::new();
    let (one, _) = (fixture.topic("t-1", 1), fixture.topic("t-2", 1));
    fixture.topic("__consumer_offsets", 1);
    let as_static = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    let regex = Some(".*".into());
    let all = fixture.send(as_static(ConsumerHeartbeat { regex, ..joining("a", &[]) }));
    assert_eq!(
        assigned(all).1.map(|partitions| partitions.len()),
        Some(2),
        "internal topics do not match"
    );
    fixture.send(as_static(minimal("a", -2))).unwrap();
    fixture.advance_ms(1_000);
    assert_eq!(assigned(fixture.send(as_static(joining("b", &["t-1"])))).1, Some(parts(one, 0..1)));
}
