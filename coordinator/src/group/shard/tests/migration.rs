//! Consumers that go from the classic protocol to the consumer protocol and back, one after the other.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::Uuid;

use super::bench::*;
use super::consumers::{brief, joining, of};
use crate::group::classic::GroupState;
use crate::group::consumer::{MigrationPolicy, Partitions};
use crate::group::reply::{GroupError, JoinReply};
use crate::group::request::{
    ConsumerHeartbeat, HeartbeatRequest, Input, JoinRequest, Protocol, SyncRequest,
};
use crate::group::settings::{ConsumerSettings, GroupSettings};
use crate::group::subscription::{Assignment, Named, write_assignment};
use crate::shard::ReplyToken;

/// A cooperative consumer of `t` that has these partitions.
fn cooperative(member_id: &str, owned: &[i32]) -> JoinRequest {
    let topic = |out: &mut Vec<u8>| out.extend([0, 0, 0, 1, 0, 1, b't']);
    let mut metadata = vec![0, 1];
    topic(&mut metadata);
    metadata.extend([255; 4]);
    topic(&mut metadata);
    metadata.extend(u32::try_from(owned.len()).unwrap().to_be_bytes());
    owned.iter().for_each(|partition| metadata.extend(partition.to_be_bytes()));
    let protocols = vec![Protocol { name: "cooperative-sticky".into(), metadata: metadata.into() }];
    JoinRequest { protocols, ..rejoin("old", member_id) }
}

fn syncing(member: &str, generation: i32) -> SyncRequest {
    SyncRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        instance_id: None,
        generation,
        protocol_type: Some("consumer".into()),
        protocol_name: Some("cooperative-sticky".into()),
        assignments: Vec::new(),
    }
}

/// These partitions of `t` for a member.
fn given(member: &str, partitions: &[i32]) -> (Arc<str>, Bytes) {
    let partitions: Named = vec![("t".into(), partitions.to_vec())];
    (member.into(), write_assignment(1, &partitions))
}

fn sync(bench: &mut Bench, member: &str, generation: i32, gives: &[i32]) -> ReplyToken {
    let token = bench.token();
    let assignments = if gives.is_empty() { Vec::new() } else { vec![given(member, gives)] };
    bench.step(Input::Sync(token, SyncRequest { assignments, ..syncing(member, generation) }));
    token
}

fn got(bench: &Bench, token: ReplyToken) -> Vec<i32> {
    let reply = bench.synced(token);
    assert_eq!(reply.error, None);
    Assignment::read(&reply.assignment)
        .partitions
        .into_iter()
        .flat_map(|(_, partitions)| partitions)
        .collect()
}

/// A classic consumer with both partitions of `t`, in generation 1.
fn classic(bench: &mut Bench) -> (String, Uuid) {
    let t = bench.topic("t", 2);
    let token = bench.join(cooperative("", &[]));
    bench.form();
    let id = bench.joined(token).member_id.to_string();
    let token = sync(bench, &id, 1, &[0, 1]);
    assert_eq!(got(bench, token), [0, 1]);
    (id, t)
}

#[test]
fn a_group_changes_its_protocol_while_it_consumes_and_back() {
    let mut bench = Bench::new();
    let (old, t) = classic(&mut bench);
    // The first new one makes it a group of its kind, and waits for what the old one has.
    let beat = bench.beat(joining("new", &["t"])).unwrap();
    assert_eq!((beat.member_epoch, beat.assignment), (2, Some(of(t, 0..0))));
    assert_eq!(bench.heartbeat(&old, 1), Err(GroupError::RebalanceInProgress));
    let token = bench.join(cooperative(&old, &[0, 1]));
    assert_eq!((bench.joined(token).error, bench.joined(token).generation), (None, 1));
    let token = sync(&mut bench, &old, 1, &[]);
    assert_eq!(got(&bench, token), [0], "it is to give one back");
    assert_eq!(bench.beat(brief("new", 2)).unwrap().assignment, None);
    assert_eq!(bench.heartbeat(&old, 1), Err(GroupError::RebalanceInProgress));
    let token = bench.join(cooperative(&old, &[0]));
    assert_eq!(bench.joined(token).generation, 2);
    let token = sync(&mut bench, &old, 2, &[]);
    assert_eq!(got(&bench, token), [0]);
    assert_eq!(bench.heartbeat(&old, 2), Ok(()));
    assert_eq!(bench.beat(brief("new", 2)).unwrap().assignment, Some(of(t, 1..2)));
    let group = bench.described();
    assert_eq!((group.state.name(), group.members.len()), ("Stable", 2));
    bench.restart();
    // It has had this one since before its last step.
    bench.commit(member_commit(&old, 1, "t", 6)).unwrap();
    bench.commit(member_commit(&old, 2, "t", 7)).unwrap();
    assert_eq!(bench.heartbeat(&old, 1), Err(GroupError::IllegalGeneration));
    assert_eq!(bench.heartbeat("new", 2), Err(GroupError::UnknownMemberId));
    // The last new one leaves: what is left is a classic group that rebalances.
    bench.beat(brief("new", -1)).unwrap();
    assert_eq!(bench.state(), GroupState::PreparingRebalance);
    assert_eq!(bench.heartbeat(&old, 2), Err(GroupError::RebalanceInProgress));
    let token = bench.join(cooperative(&old, &[0]));
    assert_eq!((bench.joined(token).generation, &*bench.joined(token).leader), (3, &*old));
    assert_eq!(bench.fetch("t", 0), 7);
    bench.restart();
}

#[test]
fn classic_members_that_come_together_get_their_partitions_at_once() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    bench.beat(joining("new", &["t"])).unwrap();
    for _ in 0..2 {
        let token = bench.join(cooperative("", &[]));
        let (id, generation) =
            (bench.joined(token).member_id.to_string(), bench.joined(token).generation);
        let token = sync(&mut bench, &id, generation, &[]);
        assert_eq!(bench.synced(token).error, None);
    }
}

#[test]
fn a_classic_member_that_does_not_follow_is_out() {
    let mut bench = Bench::new();
    let (old, t) = classic(&mut bench);
    bench.beat(joining("new", &["t"])).unwrap();
    // It is told to join again, and says nothing but that it lives.
    for _ in 0..12 {
        assert_eq!(bench.heartbeat(&old, 1), Err(GroupError::RebalanceInProgress));
        assert_eq!(bench.beat(brief("new", 2)).unwrap().assignment, None);
        bench.pass_ms(5_000);
    }
    assert_eq!(bench.heartbeat(&old, 1), Err(GroupError::UnknownMemberId));
    assert_eq!(bench.beat(brief("new", 2)).unwrap().assignment, Some(of(t, 0..2)));
    // One that leaves by its own word is out at once.
    let token = bench.join(cooperative("", &[]));
    let again = bench.joined(token).member_id.to_string();
    assert_eq!(
        bench.leave(&[(&again, None), ("nobody", None)]),
        [None, Some(GroupError::UnknownMemberId)]
    );
    assert_eq!(bench.leave(&[("new", None)]), [None], "whatever protocol it speaks");
}

#[test]
fn groups_that_may_not_change_do_not() {
    for (migration, may) in [(MigrationPolicy::Disabled, false), (MigrationPolicy::Upgrade, true)] {
        let consumer = ConsumerSettings { migration, ..ConsumerSettings::default() };
        let initial_rebalance_delay = std::time::Duration::from_millis(1);
        let settings =
            GroupSettings { consumer, initial_rebalance_delay, ..GroupSettings::default() };
        let mut bench = Bench::with(settings);
        // Nor does the protocol of a group's members.
        let other = ConsumerHeartbeat { group_id: "h".into(), ..joining("new", &["t"]) };
        bench.beat(other).unwrap();
        let token = bench.join(JoinRequest { group_id: "h".into(), ..cooperative("", &[]) });
        let expected = (!may).then_some(GroupError::InconsistentGroupProtocol);
        assert_eq!(bench.joined(token).error, expected);
        let (old, _) = classic(&mut bench);
        let joined = bench.beat(joining("new", &["t"]));
        assert_eq!(joined.is_ok(), may);
        if may {
            // There is no way back: the group stays one of the new protocol.
            bench.beat(brief("new", -1)).unwrap();
            assert_eq!(bench.described().members.len(), 1);
        } else {
            assert_eq!(joined.unwrap_err().error, GroupError::GroupIdNotFound);
            assert_eq!(bench.heartbeat(&old, 1), Ok(()));
        }
    }
    // Connect's workers have a protocol of their own.
    let mut bench = Bench::new();
    let worker = JoinRequest { protocol_type: "connect".into(), ..old_join("w") };
    bench.join(worker);
    bench.form();
    assert!(bench.beat(joining("new", &["t"])).is_err());
}

/// librdkafka's cooperative-sticky assignments have user data from a group's second rebalance on.
#[test]
fn user_data_of_a_standard_assignor_does_not_prevent_the_upgrade() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let request = cooperative("", &[]);
    let protocol_name = Some(request.protocols[0].name.clone());
    assert_eq!(protocol_name.as_deref(), Some("cooperative-sticky"));
    let token = bench.join(request);
    bench.form();
    let id = bench.joined(token).member_id.to_string();
    let (member, assignment) = given(&id, &[0, 1]);
    let with_user_data = [&assignment[..assignment.len() - 4], &[0, 0, 0, 1, 9]].concat();
    let (token, assignments) = (bench.token(), vec![(member, with_user_data.into())]);
    bench.step(Input::Sync(token, SyncRequest { assignments, protocol_name, ..syncing(&id, 1) }));
    assert_eq!(bench.synced(token).error, None);
    bench.beat(joining("new", &["t"])).unwrap();
    assert_eq!(bench.described().members.len(), 2);
}

/// Kafka Streams for one: its threads end over an assignment without it.
#[test]
fn a_group_whose_assignor_says_more_than_partitions_stays_classic() {
    let named = |name: &str| {
        let protocols = cooperative("", &[]).protocols.into_iter();
        let protocols = protocols.map(|of| Protocol { name: name.into(), ..of }).collect();
        JoinRequest { protocols, ..cooperative("", &[]) }
    };
    for (protocol, user_data) in [("of its own", &[0, 0, 0, 1, 9][..]), ("stream", &[255; 4])] {
        let mut bench = Bench::new();
        bench.topic("t", 2);
        let token = bench.join(named(protocol));
        bench.form();
        let id = bench.joined(token).member_id.to_string();
        let (member, assignment) = given(&id, &[0, 1]);
        let told = [&assignment[..assignment.len() - 4], user_data].concat();
        let token = bench.token();
        let assignments = vec![(member, told.into())];
        let protocol_name = Some(protocol.into());
        let request = SyncRequest { assignments, protocol_name, ..syncing(&id, 1) };
        bench.step(Input::Sync(token, request));
        assert_eq!(bench.synced(token).error, None);
        let refused = bench.beat(joining("new", &["t"])).unwrap_err();
        assert_eq!(refused.error, GroupError::GroupIdNotFound, "{protocol}");
        assert_eq!(bench.heartbeat(&id, 1), Ok(()), "nobody notices");
    }
    let mut bench = Bench::new();
    bench.topic("t", 2);
    bench.beat(joining("new", &["t"])).unwrap();
    let token = bench.join(named("stream"));
    assert_eq!(bench.joined(token).error, Some(GroupError::InconsistentGroupProtocol));
}

#[test]
fn a_large_group_has_no_target_of_its_own_for_each_who_joins() {
    let mut bench = Bench::new();
    bench.topic("t", 130);
    bench.beat(joining("new", &["t"])).unwrap();
    let mut members: Vec<(String, Vec<i32>)> = Vec::new();
    let join = |bench: &mut Bench, id: &str, owned: &[i32]| {
        let token = bench.join(cooperative(id, owned));
        let JoinReply { member_id, generation, .. } = bench.joined(token).clone();
        let token = sync(bench, &member_id, generation, &[]);
        (member_id.to_string(), generation, got(bench, token))
    };
    for _ in 0..105 {
        let (id, _, owned) = join(&mut bench, "", &[]);
        members.push((id, owned));
    }
    let (_, epoch, target) = bench.epochs();
    assert_eq!((epoch, target), (107, 101), "each began an epoch");
    // A heartbeat tells them when there is more, and each of them takes a step then.
    for _ in 0..3 {
        bench.pass_ms(1_000);
        let epochs = bench.described().members;
        let epochs: BTreeMap<_, _> =
            epochs.iter().map(|of| (&*of.member_id, of.member_epoch)).collect();
        for (id, owned) in &mut members {
            if bench.heartbeat(id, epochs[&**id]) == Err(GroupError::RebalanceInProgress) {
                *owned = join(&mut bench, id, owned).2;
            }
        }
        let epoch = epochs["new"];
        bench
            .beat(ConsumerHeartbeat { owned: Some(Partitions::new()), ..brief("new", epoch) })
            .unwrap();
    }
    assert!(members.iter().all(|(_, owned)| !owned.is_empty()), "{members:?}");
}

#[test]
fn the_last_static_member_of_the_new_protocol_is_replaced_by_a_classic_one() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let fixed = ConsumerHeartbeat { instance_id: Some("i".into()), ..joining("new", &["t"]) };
    bench.beat(fixed).unwrap();
    let token = bench.join(JoinRequest { instance_id: Some("i".into()), ..cooperative("", &[]) });
    let joined = bench.joined(token);
    assert_eq!(joined.error, None);
    let id = joined.member_id.to_string();
    assert_eq!(bench.state(), GroupState::PreparingRebalance);
    let token =
        bench.join(JoinRequest { instance_id: Some("i".into()), ..cooperative(&id, &[0, 1]) });
    assert_eq!(&*bench.joined(token).leader, &*id);
    bench.restart();
}

#[test]
fn a_group_that_no_classic_record_holds_stays_as_it_is() {
    let settings = GroupSettings {
        record_bytes_max: 500,
        initial_rebalance_delay: std::time::Duration::from_millis(1),
        ..GroupSettings::default()
    };
    let mut bench = Bench::with(settings);
    bench.topic("t", 2);
    bench.beat(joining("new", &["t"])).unwrap();
    for _ in 0..4 {
        let token = bench.join(cooperative("", &[]));
        assert_eq!(bench.joined(token).error, None);
    }
    bench.beat(brief("new", -1)).unwrap();
    assert_eq!(bench.described().members.len(), 4);
    let wide = Protocol { name: "cooperative-sticky".into(), metadata: vec![0; 500].into() };
    let protocols = cooperative("", &[]).protocols.into_iter().chain([wide]).collect();
    let token = bench.join(JoinRequest { protocols, ..cooperative("", &[]) });
    assert_eq!(bench.joined(token).error, Some(GroupError::RecordTooLarge));
    bench.restart();
}

/// A client's own strategy may do so; the new protocol never does.
#[test]
fn a_partition_that_two_had_stays_with_one() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let tokens = [bench.join(cooperative("", &[])), bench.join(cooperative("", &[]))];
    bench.form();
    let ids = tokens.map(|token| bench.joined(token).member_id.to_string());
    let leader = bench.joined(tokens[0]).leader.to_string();
    let both = ids.each_ref().map(|id| given(id, &[0, 1]));
    for id in [&leader, ids.iter().find(|id| **id != leader).unwrap()] {
        let token = bench.token();
        let assignments = if *id == leader { both.to_vec() } else { Vec::new() };
        bench.step(Input::Sync(token, SyncRequest { assignments, ..syncing(id, 1) }));
        assert_eq!(got(&bench, token), [0, 1]);
    }
    bench.beat(joining("new", &["t"])).unwrap();
    let held = bench.described().members.into_iter().flat_map(|member| member.assigned);
    assert_eq!(held.flat_map(|topic| topic.partitions).collect::<Vec<i32>>(), [0, 1]);
    bench.restart();
}

#[test]
fn a_member_that_has_gone_over_owes_no_join() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    let (fixed, of) = (Some("i".into()), |id: &str| joining(id, &["t"]));
    let token = bench.join(JoinRequest { instance_id: fixed.clone(), ..cooperative("", &[]) });
    bench.form();
    let old = bench.joined(token).member_id.to_string();
    bench.beat(of("new")).unwrap();
    let request = HeartbeatRequest {
        group_id: GROUP.into(),
        member_id: old.as_str().into(),
        instance_id: fixed.clone(),
        generation: 1,
    };
    let token = bench.token();
    bench.step(Input::Heartbeat(token, request));
    // The same member id goes on by the new protocol.
    bench.beat(ConsumerHeartbeat { instance_id: fixed, ..of(&old) }).unwrap();
    for _ in 0..12 {
        bench.pass_ms(10_000);
        let group = bench.described();
        assert_eq!(group.members.len(), 2);
        for member in group.members {
            let beat = brief(&member.member_id, member.member_epoch);
            let owned = Some(Partitions::new());
            let instance_id = member.metadata.instance_id;
            bench.beat(ConsumerHeartbeat { owned, instance_id, ..beat }).unwrap();
        }
    }
}

#[test]
fn whoever_is_left_joins_again_if_the_coordinator_changes_meanwhile() {
    let mut bench = Bench::new();
    let (old, _) = classic(&mut bench);
    bench.beat(joining("new", &["t"])).unwrap();
    bench.beat(brief("new", -1)).unwrap();
    assert_eq!(bench.state(), GroupState::PreparingRebalance);
    bench.restart();
    assert_eq!(bench.heartbeat(&old, 2), Err(GroupError::UnknownMemberId));
}

#[test]
fn a_consumer_that_was_silent_while_its_group_became_classic_joins_again() {
    let mut bench = Bench::new();
    let (old, _) = classic(&mut bench);
    bench.beat(joining("new", &["t"])).unwrap();
    for _ in 0..9 {
        bench.pass_ms(5_000);
        let _ = bench.heartbeat(&old, 1);
    }
    assert_eq!(bench.state(), GroupState::PreparingRebalance);
    assert_eq!(bench.beat(brief("new", 2)).unwrap_err().error, GroupError::UnknownMemberId);
    assert!(bench.beat(joining("new", &["t"])).is_ok());
}

#[test]
fn classic_members_alone_hear_of_new_partitions() {
    let consumer =
        ConsumerSettings { migration: MigrationPolicy::Upgrade, ..ConsumerSettings::default() };
    let initial_rebalance_delay = std::time::Duration::from_millis(1);
    let mut bench = Bench::with(GroupSettings {
        consumer,
        initial_rebalance_delay,
        ..GroupSettings::default()
    });
    let (old, _) = classic(&mut bench);
    bench.beat(joining("new", &["t"])).unwrap();
    bench.beat(brief("new", -1)).unwrap();
    let token = bench.join(cooperative(&old, &[0, 1]));
    let generation = bench.joined(token).generation;
    let token = sync(&mut bench, &old, generation, &[]);
    assert_eq!(got(&bench, token), [0, 1]);
    assert_eq!(bench.heartbeat(&old, generation), Ok(()));
    bench.topic("t", 3);
    assert_eq!(bench.heartbeat(&old, generation), Err(GroupError::RebalanceInProgress));
    let token = bench.join(cooperative(&old, &[0, 1]));
    let generation = bench.joined(token).generation;
    let token = sync(&mut bench, &old, generation, &[]);
    assert_eq!(got(&bench, token), [0, 1, 2]);
}
