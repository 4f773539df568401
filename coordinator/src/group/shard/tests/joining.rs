//! Tests JoinGroup: member ids, errors, the initial delay and protocol selection.

use std::time::Duration;

use super::fixture::*;
use crate::group::classic::GroupState;
use crate::group::reply::GroupError;
use crate::group::request::{Input, JoinRequest, MemberIdRule};
use crate::group::settings::GroupSettings;

fn join_error(fixture: &mut Fixture, request: JoinRequest) -> GroupError {
    let token = fixture.join(request);
    let reply = fixture.joined(token);
    assert_eq!(reply.generation, -1);
    reply.error.expect("a refusal")
}

#[test]
fn a_first_join_writes_an_empty_group() {
    let mut fixture = Fixture::new();
    let token = fixture.token();
    let records = fixture.step(Input::Join(token, old_join("c")));
    assert_eq!(records.len(), 1);
    let stored = stored_group(&records).unwrap();
    assert_eq!((stored.generation, &*stored.protocol_type), (0, ""));
    assert_eq!(stored.state_since.unwrap().get(), WALL_START);
    assert!(stored.members.is_empty());
}

#[test]
fn invalid_requests_are_rejected() {
    let mut fixture = Fixture::new();
    let cases = [
        (JoinRequest { group_id: "".into(), ..old_join("c") }, GroupError::InvalidGroupId),
        (
            JoinRequest { session_timeout_ms: 5_999, ..old_join("c") },
            GroupError::InvalidSessionTimeout,
        ),
        (
            JoinRequest { session_timeout_ms: 1_800_001, ..old_join("c") },
            GroupError::InvalidSessionTimeout,
        ),
        (
            JoinRequest { client_id: "x".repeat(40_000).into(), ..old_join("") },
            GroupError::InvalidRequest,
        ),
        (rejoin("c", "unknown"), GroupError::UnknownMemberId),
    ];
    for (request, expected) in cases {
        assert_eq!(join_error(&mut fixture, request), expected);
        assert!(fixture.log.is_empty(), "a refused join leaves no group");
    }
    // These requests create the group, as in Kafka.
    let no_type = JoinRequest { protocol_type: "".into(), ..old_join("c") };
    assert_eq!(join_error(&mut fixture, no_type), GroupError::InconsistentGroupProtocol);
    let no_protocols = JoinRequest { protocols: vec![], ..old_join("c") };
    assert_eq!(join_error(&mut fixture, no_protocols), GroupError::InconsistentGroupProtocol);
    assert_eq!(fixture.log.len(), 1);
}

#[test]
fn a_dynamic_member_must_come_back_with_its_id() {
    let mut fixture = Fixture::new();
    let request = JoinRequest { member_id_rule: MemberIdRule::Required, ..old_join("c") };
    let token = fixture.join(request.clone());
    let reply = fixture.joined(token).clone();
    assert_eq!(reply.error, Some(GroupError::MemberIdRequired));
    assert_eq!(*reply.member_id, *format!("c-{}", Fixture::uuid(token)));
    assert_eq!(fixture.state(), GroupState::Empty);

    let with_id = JoinRequest { member_id: reply.member_id, ..request };
    let token = fixture.join(with_id);
    fixture.end_initial_delay();
    let reply = fixture.joined(token);
    assert_eq!((reply.error, reply.generation), (None, 1));
    assert_eq!(reply.leader, reply.member_id);
    assert_eq!(reply.members.len(), 1);
    assert_eq!(reply.protocol_name.as_deref(), Some("range"));
}

#[test]
fn a_pending_id_expires_with_the_session() {
    let mut fixture = Fixture::new();
    let request = JoinRequest { member_id_rule: MemberIdRule::Required, ..old_join("c") };
    let token = fixture.join(request.clone());
    let member_id = fixture.joined(token).member_id.clone();
    fixture.advance_ms(10_000);
    let late = JoinRequest { member_id, ..request };
    assert_eq!(join_error(&mut fixture, late), GroupError::UnknownMemberId);
}

#[test]
fn a_pending_id_holds_up_the_rebalance_until_it_comes_or_expires() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a"]);
    let pending = JoinRequest { member_id_rule: MemberIdRule::Required, ..old_join("b") };
    fixture.join(pending);
    let leader = fixture.join(rejoin("a", &ids[0]));
    assert!(fixture.is_waiting(leader), "b may still join");
    fixture.advance_ms(9_999);
    assert!(fixture.is_waiting(leader));
    fixture.advance_ms(1);
    assert_eq!(fixture.joined(leader).generation, 2);
}

#[test]
fn the_first_rebalance_waits_for_more_members() {
    // The delay is 3 s from the first join, and repeats while members keep joining, up to the rebalance
    // timeout.
    let mut fixture = Fixture::with(GroupSettings::default());
    let slow = |client: &str| JoinRequest { rebalance_timeout_ms: 7_000, ..old_join(client) };
    let first = fixture.join(slow("a"));
    fixture.advance_ms(2_999);
    assert!(fixture.is_waiting(first));
    let second = fixture.join(slow("b"));
    fixture.advance_ms(3_000);
    assert!(fixture.is_waiting(first), "a second delay, because b joined");
    let third = fixture.join(slow("c"));
    fixture.advance_ms(1_000);
    assert!(fixture.is_waiting(first), "the last delay is what is left of 7 s: one second");
    fixture.advance_ms(1);
    for token in [first, second, third] {
        let reply = fixture.joined(token);
        assert_eq!((reply.error, reply.generation), (None, 1));
        assert_eq!(reply.leader, fixture.joined(first).member_id);
        assert_eq!(reply.members.len(), if token == first { 3 } else { 0 });
    }
}

#[test]
fn the_first_rebalance_ends_early_without_further_joins() {
    let mut fixture = Fixture::with(GroupSettings::default());
    let only = fixture.join(old_join("a"));
    fixture.advance_ms(3_000);
    assert_eq!(fixture.joined(only).generation, 1);
}

#[test]
fn the_protocol_with_most_votes_wins() {
    let mut fixture = Fixture::new();
    let with = |client: &str, names: &[&str]| JoinRequest {
        protocols: names.iter().map(|name| protocol(name)).collect(),
        ..old_join(client)
    };
    let tokens = [
        fixture.join(with("a", &["solo", "range", "sticky"])),
        fixture.join(with("b", &["sticky", "range"])),
        fixture.join(with("c", &["sticky", "range"])),
    ];
    fixture.end_initial_delay();
    for token in tokens {
        assert_eq!(fixture.joined(token).protocol_name.as_deref(), Some("sticky"));
    }
}

#[test]
fn a_member_must_share_a_protocol_with_everyone() {
    let mut fixture = Fixture::new();
    fixture.stable(&["a"]);
    let other_type = JoinRequest { protocol_type: "connect".into(), ..old_join("b") };
    assert_eq!(join_error(&mut fixture, other_type), GroupError::InconsistentGroupProtocol);
    let other_name = JoinRequest { protocols: vec![protocol("sticky")], ..old_join("b") };
    assert_eq!(join_error(&mut fixture, other_name), GroupError::InconsistentGroupProtocol);
    assert_eq!(fixture.state(), GroupState::Stable);
}

#[test]
fn a_full_group_rejects_new_members() {
    let mut fixture = Fixture::with(GroupSettings {
        max_size: 2,
        initial_rebalance_delay: Duration::from_millis(1),
        ..Default::default()
    });
    let ids = fixture.stable(&["a", "b"]);
    assert_eq!(join_error(&mut fixture, old_join("c")), GroupError::GroupMaxSizeReached);
    assert_eq!(fixture.heartbeat(&ids[0], 1), Ok(()), "the others are not disturbed");
    fixture.leave(&[(&ids[1], None)]);
    let token = fixture.join(old_join("c"));
    assert!(fixture.is_waiting(token));
}

#[test]
fn a_group_that_was_loaded_too_large_shrinks() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b", "c"]);
    fixture.settings.max_size = 2;
    fixture.restart();
    assert_eq!(fixture.state(), GroupState::PreparingRebalance);
    assert_eq!(fixture.heartbeat(&ids[0], 1), Err(GroupError::RebalanceInProgress));
    let tokens = [fixture.join(rejoin("a", &ids[0])), fixture.join(rejoin("b", &ids[1]))];
    assert_eq!(join_error(&mut fixture, rejoin("c", &ids[2])), GroupError::GroupMaxSizeReached);
    fixture.advance_ms(60_000);
    for token in tokens {
        assert_eq!(fixture.joined(token).generation, 2);
    }
}

#[test]
fn a_lost_join_response_is_repeated() {
    let mut fixture = Fixture::new();
    let tokens = [fixture.join(old_join("a")), fixture.join(old_join("b"))];
    fixture.end_initial_delay();
    let replies: Vec<_> = tokens.iter().map(|token| fixture.joined(*token).clone()).collect();
    for (client, reply) in ["a", "b"].iter().zip(&replies) {
        let again = fixture.join(rejoin(client, &reply.member_id));
        assert_eq!(fixture.joined(again), reply);
    }
    assert_eq!(fixture.state(), GroupState::CompletingRebalance);
}

#[test]
fn a_second_join_replaces_a_waiting_one() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let first = fixture.join(rejoin("a", &ids[0]));
    let second = fixture.join(rejoin("a", &ids[0]));
    assert_eq!(fixture.joined(first).error, Some(GroupError::RebalanceInProgress));
    fixture.join(rejoin("b", &ids[1]));
    assert_eq!(fixture.joined(second).generation, 2);
}
