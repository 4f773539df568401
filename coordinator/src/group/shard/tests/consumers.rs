//! Groups of the consumer protocol, case by case; what is expected is what Kafka 4.4.0 answers to the same.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};

use super::bench::*;
use super::offsets::commit_in_transaction;
use crate::group::consumer::{Partitions, TopicIdPartition};
use crate::group::reply::{ConsumerBeat, DescribedConsumerGroup, GroupError, Refusal, Reply};
use crate::group::request::{ConsumerHeartbeat, Input, OffsetCommitRequest};
use crate::group::settings::{ConsumerSettings, GroupSettings};
use crate::metadata::{MetadataRecord, ResourceType};

impl Bench {
    /// A topic with partitions from 0 on; more of them when it is there.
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
            founders: Vec::new(),
            founded_in: Vec::new(),
        };
        records.extend((i32::try_from(first).unwrap()..partitions).map(partition));
        image.apply_all(&records).unwrap();
        id
    }

    pub(super) fn beat(&mut self, request: ConsumerHeartbeat) -> Result<ConsumerBeat, Refusal> {
        let token = self.token();
        self.step(Input::ConsumerHeartbeat(token, request));
        match &self.replies[&token] {
            Reply::ConsumerHeartbeat(result) => result.clone(),
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    pub(super) fn described(&mut self) -> DescribedConsumerGroup {
        let token = self.token();
        self.step(Input::DescribeConsumerGroups(token, vec![GROUP.into()]));
        match &self.replies[&token] {
            Reply::DescribeConsumerGroups(described) => described[0].clone().unwrap(),
            other => panic!("describe answered {other:?}"),
        }
    }

    /// The group's state, its epoch and that of its target.
    pub(super) fn epochs(&mut self) -> (&'static str, i32, i32) {
        let group = self.described();
        (group.state.name(), group.epoch, group.target_epoch)
    }
}

/// A heartbeat that says nothing new.
pub(super) fn brief(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch: epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: -1,
        topics: None,
        expression: None,
        assignor: None,
        owned: None,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        fresh_uuid: None,
        sight: None,
    }
}

pub(super) fn joining(member: &str, topics: &[&str]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: 3_000,
        topics: Some(topics.iter().map(|topic| Arc::from(*topic)).collect()),
        owned: Some(Partitions::new()),
        ..brief(member, 0)
    }
}

pub(super) fn of(topic: Uuid, partitions: std::ops::Range<i32>) -> Partitions {
    partitions.map(|partition| TopicIdPartition { topic, partition }).collect()
}

pub(super) fn owning(member: &str, epoch: i32, owned: Partitions) -> ConsumerHeartbeat {
    ConsumerHeartbeat { owned: Some(owned), ..brief(member, epoch) }
}

/// Epoch and assignment of an answer.
pub(super) fn told(beat: Result<ConsumerBeat, Refusal>) -> (i32, Option<Partitions>) {
    beat.map(|beat| (beat.member_epoch, beat.assignment)).unwrap()
}

pub(super) fn code(beat: Result<ConsumerBeat, Refusal>) -> GroupError {
    beat.unwrap_err().error
}

#[test]
fn partitions_move_once_their_owner_has_let_go() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 6);
    assert_eq!(told(bench.beat(joining("a", &["t"]))), (2, Some(of(t, 0..6))));
    bench.pass_ms(1_100);
    assert_eq!(told(bench.beat(joining("b", &["t"]))), (3, Some(of(t, 0..0))));
    assert_eq!(bench.epochs(), ("Reconciling", 3, 3));
    // It is to give half of them back, and stays in its epoch until it says that it has.
    assert_eq!(told(bench.beat(brief("a", 2))), (2, Some(of(t, 0..3))));
    assert_eq!(told(bench.beat(brief("b", 3))), (3, None));
    assert_eq!(told(bench.beat(owning("a", 2, of(t, 0..6)))), (2, Some(of(t, 0..3))));
    assert_eq!(told(bench.beat(owning("a", 2, of(t, 0..3)))), (3, None));
    assert_eq!(told(bench.beat(brief("b", 3))), (3, Some(of(t, 3..6))));
    assert_eq!(bench.epochs(), ("Stable", 3, 3));
    for (wrong, owned) in [(1, of(t, 0..1)), (2, of(t, 0..6)), (4, of(t, 0..1))] {
        assert_eq!(code(bench.beat(owning("a", wrong, owned))), GroupError::FencedMemberEpoch);
    }
    bench.restart();
    assert_eq!(told(bench.beat(owning("b", 3, of(t, 3..6)))), (3, None));
    assert_eq!(told(bench.beat(brief("b", 3))), (3, None));
}

/// librdkafka gives up answers that take a second while the group changes, and says nothing new after that.
#[test]
fn what_an_answer_said_that_got_lost_is_said_again() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 6);
    bench.beat(joining("a", &["t"])).unwrap();
    bench.pass_ms(1_000);
    bench.beat(joining("b", &["t"])).unwrap();
    assert_eq!(told(bench.beat(owning("a", 2, of(t, 0..3)))), (3, Some(of(t, 0..3))));
    for _ in 0..2 {
        assert_eq!(told(bench.beat(brief("a", 2))), (3, None), "its epoch");
        assert_eq!(told(bench.beat(brief("b", 3))), (3, Some(of(t, 3..6))), "partitions for it");
    }
    assert_eq!(told(bench.beat(owning("b", 3, of(t, 3..6)))), (3, None));
    bench.pass_ms(1_000);
    bench.beat(joining("c", &["t"])).unwrap();
    // It still knows the epoch before the last one, and hears that it is to give some back.
    let shares = [told(bench.beat(brief("a", 2))), told(bench.beat(brief("a", 2)))];
    assert_eq!(shares, [(3, Some(of(t, 0..2))), (3, Some(of(t, 0..2)))]);
    assert_eq!(told(bench.beat(owning("a", 2, of(t, 0..2)))), (4, None));
    assert_eq!(told(bench.beat(brief("a", 2))), (4, None));
    assert_eq!(told(bench.beat(owning("b", 3, of(t, 3..5)))), (4, Some(of(t, 3..5))));
    let its_own: Partitions = of(t, 2..3).union(&of(t, 5..6)).copied().collect();
    assert_eq!(told(bench.beat(owning("c", 4, of(t, 2..3)))), (4, Some(its_own.clone())));
    assert_eq!(told(bench.beat(brief("c", 4))), (4, Some(its_own.clone())));
    assert_eq!(told(bench.beat(owning("c", 4, its_own))), (4, None));
    assert_eq!(bench.epochs(), ("Stable", 4, 4));
}

#[test]
fn a_member_that_gives_back_twice_stays_in_its_epoch() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 6);
    bench.beat(joining("a", &["t"])).unwrap();
    for (next, owned, share) in [("b", 0..6, 0..3), ("c", 0..3, 0..2)] {
        bench.pass_ms(1_000);
        bench.beat(joining(next, &["t"])).unwrap();
        assert_eq!(told(bench.beat(owning("a", 2, of(t, owned)))), (2, Some(of(t, share))));
    }
    let again =
        ConsumerHeartbeat { owned: Some(of(t, 0..3)), member_epoch: 2, ..joining("a", &["t"]) };
    assert_eq!(told(bench.beat(again)), (2, Some(of(t, 0..2))));
    assert_eq!(told(bench.beat(owning("a", 2, of(t, 0..2)))), (4, None));
}

#[test]
fn a_topic_is_given_back_with_its_subscription() {
    let mut bench = Bench::new();
    let (t, u) = (bench.topic("t", 1), bench.topic("u", 1));
    let both: Partitions = of(t, 0..1).union(&of(u, 0..1)).copied().collect();
    assert_eq!(told(bench.beat(joining("a", &["t", "u"]))), (2, Some(both.clone())));
    let topics = joining("a", &["t"]).topics;
    let only = ConsumerHeartbeat { topics, ..owning("a", 2, both) };
    // Its next target is made in a second.
    assert_eq!(told(bench.beat(only)), (2, Some(of(t, 0..1))));
    assert_eq!(bench.epochs(), ("Assigning", 3, 2));
    assert_eq!(told(bench.beat(owning("a", 2, of(t, 0..1)))), (2, None));
    bench.pass_ms(1_000);
    assert_eq!(told(bench.beat(brief("a", 2))), (3, None));
    assert_eq!(bench.epochs(), ("Stable", 3, 3));
}

/// As librdkafka does that subscribes anew at once.
#[test]
fn whoever_joins_and_names_no_partitions_has_none() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 2);
    for epoch in [2, 4] {
        let silent = ConsumerHeartbeat { owned: None, ..joining("a", &["t"]) };
        assert_eq!(told(bench.beat(silent)), (epoch, Some(of(t, 0..2))));
        bench.beat(brief("a", -1)).unwrap();
    }
}

/// Java names the instance in every heartbeat. What is known fits into the log, whatever is allowed by now.
#[test]
fn a_static_member_says_nothing_new_with_its_name() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let fixed = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    bench.beat(fixed(joining("a", &["t"]))).unwrap();
    let settings = GroupSettings { record_bytes_max: 10, ..bench.settings.clone() };
    bench.shard.set_settings(settings);
    assert_eq!(bench.beat(fixed(brief("a", 2))).unwrap().member_epoch, 2);
}

#[test]
fn assignments_are_made_once_in_an_interval() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 2);
    bench.beat(joining("a", &["t"])).unwrap();
    assert_eq!(told(bench.beat(joining("b", &["t"]))), (2, Some(of(t, 0..0))));
    assert_eq!(bench.epochs(), ("Assigning", 3, 2));
    bench.pass_ms(999);
    assert_eq!(told(bench.beat(owning("a", 2, of(t, 0..2)))), (2, None));
    bench.pass_ms(1);
    assert_eq!(told(bench.beat(brief("a", 2))), (2, Some(of(t, 0..1))));
    // Whoever is the last to leave ends the epoch, too: the next one begins at once.
    for member in ["a", "b"] {
        assert_eq!(told(bench.beat(brief(member, -1))), (-1, None));
    }
    assert_eq!(bench.epochs(), ("Empty", 5, 5));
    assert_eq!(told(bench.beat(joining("c", &["t"]))), (6, Some(of(t, 0..2))));
}

#[test]
fn members_come_more_often_while_the_group_changes() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let pace = |beat: Result<ConsumerBeat, Refusal>| beat.unwrap().heartbeat_interval.as_millis();
    assert_eq!(pace(bench.beat(joining("a", &["t"]))), 500);
    bench.pass_ms(9_999);
    assert_eq!(pace(bench.beat(brief("a", 2))), 500);
    bench.pass_ms(1);
    assert_eq!(pace(bench.beat(brief("a", 2))), 5_000);
    // The more there are, the less often each of them.
    for member in 0..399 {
        bench.beat(joining(&format!("m{member}"), &["t"])).unwrap();
    }
    assert_eq!(pace(bench.beat(brief("a", 2))), 800);
}

#[test]
fn topics_that_come_and_grow_are_noticed() {
    let mut bench = Bench::new();
    assert_eq!(told(bench.beat(joining("a", &["t"]))), (2, Some(Partitions::new())));
    bench.pass_ms(1_000);
    let t = bench.topic("t", 1);
    assert_eq!(told(bench.beat(brief("a", 2))), (3, Some(of(t, 0..1))));
    bench.topic("other", 1);
    bench.pass_ms(1_000);
    assert_eq!(told(bench.beat(owning("a", 3, of(t, 0..1)))), (3, None));
    bench.topic("t", 3);
    assert_eq!(told(bench.beat(brief("a", 3))), (4, Some(of(t, 0..3))));
    // Nobody who subscribes to nothing makes an epoch.
    assert_eq!(
        told(bench.beat(ConsumerHeartbeat { group_id: "h".into(), ..joining("a", &[]) })).0,
        1
    );
}

#[test]
fn a_static_member_comes_back_to_its_place() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 2);
    let fixed = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    assert_eq!(told(bench.beat(fixed(joining("a", &["t"])))), (2, Some(of(t, 0..2))));
    assert_eq!(code(bench.beat(fixed(joining("b", &["t"])))), GroupError::UnreleasedInstanceId);
    assert_eq!(code(bench.beat(fixed(brief("b", 2)))), GroupError::FencedInstanceId);
    assert_eq!(told(bench.beat(fixed(brief("a", -2)))), (-2, None));
    assert_eq!(bench.epochs(), ("Reconciling", 2, 2));
    assert_eq!(told(bench.beat(fixed(joining("b", &["t"])))), (2, Some(of(t, 0..2))));
    assert_eq!(bench.epochs(), ("Stable", 2, 2));
    assert_eq!(code(bench.beat(fixed(brief("a", 2)))), GroupError::FencedInstanceId);
    assert_eq!(code(bench.beat(brief("a", 2))), GroupError::UnknownMemberId);
    // One that does not come back loses it with its session.
    bench.beat(fixed(brief("b", -2))).unwrap();
    bench.pass_ms(45_000);
    assert_eq!(bench.epochs(), ("Empty", 3, 3));
}

#[test]
fn whoever_is_silent_or_keeps_partitions_is_out() {
    let mut bench = Bench::new();
    let t = bench.topic("t", 2);
    bench.beat(joining("a", &["t"])).unwrap();
    bench.pass_ms(1_000);
    bench.beat(joining("b", &["t"])).unwrap();
    assert_eq!(told(bench.beat(brief("a", 2))), (2, Some(of(t, 0..1))));
    // Its rebalance timeout is 3 s, however often it says that it is there.
    bench.pass_ms(2_999);
    bench.beat(brief("a", 2)).unwrap();
    bench.pass_ms(1);
    assert_eq!(code(bench.beat(brief("a", 2))), GroupError::UnknownMemberId);
    assert_eq!(told(bench.beat(brief("b", 3))), (4, Some(of(t, 0..2))));
    bench.pass_ms(44_999);
    assert_eq!(bench.epochs().0, "Stable");
    bench.pass_ms(1);
    assert_eq!(bench.epochs().0, "Empty");
}

#[test]
fn a_group_has_its_own_session_timeout_after_a_restart_too() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let (resource, name) = (ResourceType::Group, GROUP.to_owned());
    let (key, value) = ("consumer.session.timeout.ms".to_owned(), Some("60000".to_owned()));
    let own = MetadataRecord::Config { resource, name, key, value };
    Arc::make_mut(&mut bench.image).apply_all(&[own]).unwrap();
    bench.beat(joining("a", &["t"])).unwrap();
    bench.restart();
    for (millis, state) in [(59_999, "Stable"), (1, "Empty")] {
        bench.pass_ms(millis);
        assert_eq!(bench.epochs().0, state);
    }
}

#[test]
fn requests_that_no_group_would_take_are_refused() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    let join = || joining("a", &["t"]);
    let empty = || Some(Arc::from(""));
    let (t, invalid) = (of(Uuid::nil(), 0..1), GroupError::InvalidRequest);
    let long: Arc<str> = "a".repeat(40_000).into();
    let cases = [
        (ConsumerHeartbeat { group_id: "".into(), ..join() }, invalid),
        (ConsumerHeartbeat { group_id: Arc::clone(&long), ..join() }, invalid),
        (ConsumerHeartbeat { member_id: Arc::clone(&long), ..join() }, invalid),
        (ConsumerHeartbeat { instance_id: Some(long), ..join() }, invalid),
        (ConsumerHeartbeat { member_id: "".into(), ..join() }, invalid),
        (ConsumerHeartbeat { instance_id: empty(), ..join() }, invalid),
        (ConsumerHeartbeat { rack_id: empty(), ..join() }, invalid),
        (ConsumerHeartbeat { rebalance_timeout_ms: -1, ..join() }, invalid),
        (ConsumerHeartbeat { owned: Some(t), ..join() }, invalid),
        (ConsumerHeartbeat { topics: None, ..join() }, invalid),
        (brief("a", -3), invalid),
        (brief("a", -2), invalid),
        (
            ConsumerHeartbeat { assignor: Some("best".into()), ..join() },
            GroupError::UnsupportedAssignor,
        ),
        (brief("a", 3), GroupError::UnknownMemberId),
        (brief("a", -1), GroupError::GroupIdNotFound),
    ];
    for (request, expected) in cases {
        assert_eq!(code(bench.beat(request.clone())), expected, "{request:?}");
        assert!(bench.log.is_empty(), "a refused member leaves no group");
    }
    let settings = ConsumerSettings { max_size: 1, ..ConsumerSettings::default() };
    let mut small = Bench::with(GroupSettings { consumer: settings, ..GroupSettings::default() });
    small.beat(join()).unwrap();
    assert_eq!(code(small.beat(joining("b", &["t"]))), GroupError::GroupMaxSizeReached);
    let mut brief_log =
        Bench::with(GroupSettings { record_bytes_max: 400, ..GroupSettings::default() });
    let many: Vec<String> = (0..100).map(|at| format!("topic-{at}")).collect();
    let many: Vec<&str> = many.iter().map(|name| &**name).collect();
    assert_eq!(code(brief_log.beat(joining("a", &many))), GroupError::RecordTooLarge);
    assert!(brief_log.log.is_empty());
    // v0 gives a name to who has none.
    let unnamed =
        ConsumerHeartbeat { member_id: "".into(), fresh_uuid: Some(Uuid::max()), ..join() };
    assert_eq!(&*bench.beat(unnamed).unwrap().member_id, "_____________________w");
}

#[test]
fn offsets_belong_to_members_in_their_epoch() {
    let mut bench = Bench::new();
    bench.topic("t", 1);
    bench.commit(simple_commit("t", 5)).unwrap();
    assert_eq!(bench.beat(joining("a", &["t"])).unwrap().member_epoch, 2);
    assert_eq!(bench.fetch("t", 0), 5, "they stay when the group gets members");
    bench.commit(member_commit("a", 2, "t", 6)).unwrap();
    let refused = |bench: &mut Bench, request| bench.commit(request).unwrap_err();
    let stale = refused(&mut bench, member_commit("a", 1, "t", 7));
    assert_eq!(stale, GroupError::StaleMemberEpoch);
    assert_eq!(refused(&mut bench, simple_commit("t", 7)), GroupError::UnknownMemberId);
    assert_eq!(bench.fetch("t", 0), 6);
    bench.beat(brief("a", -1)).unwrap();
    bench.commit(simple_commit("t", 8)).unwrap();
    // A classic consumer takes the empty group over, with its offsets.
    let token = bench.join(old_join("old"));
    bench.form();
    assert_eq!(bench.joined(token).generation, 1);
    assert_eq!(bench.fetch("t", 0), 8);
    bench.restart();
}

#[test]
fn a_group_that_stops_keeps_its_place_in_a_quiet_topic() {
    let mut bench = Bench::with(GroupSettings {
        offsets_retention: Duration::from_secs(60),
        retention_check_interval: Duration::from_secs(5),
        ..GroupSettings::default()
    });
    bench.topic("t", 1);
    bench.beat(joining("a", &["t"])).unwrap();
    bench.commit(member_commit("a", 2, "t", 7)).unwrap();
    for _ in 0..10 {
        bench.pass_ms(40_000);
        bench.beat(brief("a", 2)).unwrap();
    }
    bench.beat(brief("a", -1)).unwrap();
    bench.pass_ms(50_000);
    bench.restart();
    bench.pass_ms(5_000);
    assert_eq!(bench.fetch("t", 0), 7);
    bench.pass_ms(10_000);
    assert_eq!(bench.fetch("t", 0), -1);
}

/// The answer to a heartbeat may be on its way while the client commits (KIP-1251).
#[test]
fn a_commit_of_the_epoch_before_counts_for_what_the_member_kept() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    bench.beat(joining("a", &["t"])).unwrap();
    bench.pass_ms(1_000);
    bench.beat(joining("b", &["t"])).unwrap();
    let t = bench.topic("t", 2);
    bench.beat(brief("a", 2)).unwrap();
    assert_eq!(bench.beat(owning("a", 2, of(t, 0..1))).unwrap().member_epoch, 3);
    let mut lost = member_commit("a", 2, "t", 6);
    lost.topics[0].partitions[0].partition = 1;
    assert_eq!(bench.commit(lost), Err(GroupError::StaleMemberEpoch));
    bench.commit(member_commit("a", 2, "t", 5)).unwrap();
    assert_eq!(bench.fetch("t", 0), 5);
    assert_eq!(bench.beat(brief("b", 3)).unwrap().member_epoch, 3);
    let too_old = OffsetCommitRequest { generation: 1, ..member_commit("a", 1, "t", 4) };
    assert_eq!(bench.commit(too_old), Err(GroupError::StaleMemberEpoch));
    // Producers before KIP-447 name nobody.
    commit_in_transaction(&mut bench, simple_commit("t", 9)).unwrap();
    let stranger = commit_in_transaction(&mut bench, member_commit("x", 3, "t", 9));
    assert_eq!(stranger, Err(GroupError::UnknownMemberId));
}

#[test]
fn a_static_member_comes_back_to_a_full_group() {
    let consumer = ConsumerSettings { max_size: 1, ..ConsumerSettings::default() };
    let mut bench = Bench::with(GroupSettings { consumer, ..GroupSettings::default() });
    bench.topic("t", 1);
    let fixed = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    bench.beat(fixed(joining("a", &["t"]))).unwrap();
    bench.beat(fixed(brief("a", -2))).unwrap();
    bench.beat(fixed(joining("b", &["t"]))).unwrap();
}

/// More of them would be a record that no log takes, which ends the coordinator of all groups beside it.
#[test]
fn a_member_gets_no_more_partitions_than_a_record_holds() {
    let record_bytes_max = 450;
    let mut bench = Bench::with(GroupSettings { record_bytes_max, ..GroupSettings::default() });
    let t = bench.topic("t", 60);
    assert_eq!(told(bench.beat(joining("a", &["t"]))), (2, Some(of(t, 0..44))));
    bench.pass_ms(1_000);
    let (_, share) = told(bench.beat(joining("b", &["t"])));
    assert_eq!(share.map(|of| of.len()), Some(16), "and 14 of the other's when it lets go");
}

#[test]
fn whoever_joins_says_everything() {
    let mut bench = Bench::new();
    let (one, _) = (bench.topic("t-1", 1), bench.topic("t-2", 1));
    bench.topic("__consumer_offsets", 1);
    let fixed = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    let expression = Some(".*".into());
    let all = bench.beat(fixed(ConsumerHeartbeat { expression, ..joining("a", &[]) }));
    assert_eq!(told(all).1.map(|of| of.len()), Some(2), "not what is internal");
    bench.beat(fixed(brief("a", -2))).unwrap();
    bench.pass_ms(1_000);
    assert_eq!(told(bench.beat(fixed(joining("b", &["t-1"])))).1, Some(of(one, 0..1)));
}
