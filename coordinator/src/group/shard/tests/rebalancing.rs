//! Rebalances, SyncGroup, heartbeats, leaving and timeouts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::fixture::*;
use crate::group::classic::GroupState;
use crate::group::reply::GroupError;
use crate::group::request::{Input, JoinRequest, SyncRequest};
use crate::group::settings::GroupSettings;

#[test]
fn the_leaders_assignment_is_stored_and_handed_out() {
    let mut fixture = Fixture::new();
    let tokens =
        [fixture.join(old_join("a")), fixture.join(old_join("b")), fixture.join(old_join("c"))];
    fixture.end_initial_delay();
    let ids: Vec<Arc<str>> = tokens.iter().map(|t| fixture.joined(*t).member_id.clone()).collect();
    let early = fixture.sync(&ids[1], 1, &[]);
    assert!(fixture.is_waiting(early));
    let written = fixture.log.len();
    let leader = fixture.sync(&ids[0], 1, &[(&*ids[0], b"p0"), (&*ids[1], b"p1"), ("gone", b"p2")]);
    let stored = stored_group(&fixture.log[written..]).unwrap();
    assert_eq!(stored.generation, 1);
    assert_eq!(stored.leader.as_deref(), Some(&*ids[0]));
    assert_eq!(stored.protocol.as_deref(), Some("range"));
    let late = fixture.sync(&ids[2], 1, &[]);
    for (token, assignment) in [(leader, "p0"), (early, "p1"), (late, "")] {
        let reply = fixture.synced(token);
        assert_eq!((reply.error, &reply.assignment[..]), (None, assignment.as_bytes()));
        assert_eq!(reply.protocol_type.as_deref(), Some("consumer"));
        assert_eq!(reply.protocol_name.as_deref(), Some("range"));
    }
    assert_eq!(fixture.log.len(), written + 1, "one record per generation");
}

#[test]
fn an_assignment_too_large_for_the_log_starts_over() {
    let mut fixture = Fixture::with(GroupSettings {
        initial_rebalance_delay: Duration::from_millis(1),
        record_bytes_max: 400,
        ..Default::default()
    });
    let tokens = [fixture.join(old_join("a")), fixture.join(old_join("b"))];
    fixture.end_initial_delay();
    let ids: Vec<Arc<str>> = tokens.iter().map(|t| fixture.joined(*t).member_id.clone()).collect();
    let follower = fixture.sync(&ids[1], 1, &[]);
    let written = fixture.log.len();
    let leader = fixture.sync(&ids[0], 1, &[(&*ids[0], &[7; 300])]);
    for token in [leader, follower] {
        assert_eq!(fixture.synced(token).error, Some(GroupError::RecordTooLarge));
    }
    assert_eq!(fixture.log.len(), written);
    assert_eq!(fixture.state(), GroupState::PreparingRebalance);
    let again = [fixture.join(rejoin("a", &ids[0])), fixture.join(rejoin("b", &ids[1]))];
    fixture.sync_all(&again);
}

#[test]
fn an_invalid_sync_is_rejected() {
    let mut fixture = Fixture::new();
    let token = fixture.sync("nobody", 1, &[]);
    assert_eq!(fixture.synced(token).error, Some(GroupError::UnknownMemberId), "no such group");
    let token = fixture.join(old_join("a"));
    fixture.end_initial_delay();
    let id = fixture.joined(token).member_id.clone();
    let plain = SyncRequest {
        group_id: GROUP.into(),
        member_id: id,
        instance_id: None,
        generation: 1,
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: vec![],
    };
    let cases = [
        (SyncRequest { member_id: "x".into(), ..plain.clone() }, GroupError::UnknownMemberId),
        (SyncRequest { generation: 2, ..plain.clone() }, GroupError::IllegalGeneration),
        (
            SyncRequest { protocol_type: Some("connect".into()), ..plain.clone() },
            GroupError::InconsistentGroupProtocol,
        ),
        (
            SyncRequest { protocol_name: Some("sticky".into()), ..plain.clone() },
            GroupError::InconsistentGroupProtocol,
        ),
        (
            SyncRequest { instance_id: Some("i".into()), ..plain.clone() },
            GroupError::UnknownMemberId,
        ),
    ];
    for (request, expected) in cases {
        let token = fixture.token();
        fixture.step(Input::Sync(token, request));
        assert_eq!(fixture.synced(token).error, Some(expected));
    }
    let token = fixture.token();
    fixture.step(Input::Sync(token, plain));
    assert_eq!(fixture.synced(token).error, None);
}

#[test]
fn a_new_member_rebalances_a_stable_group() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let newcomer = fixture.join(old_join("c"));
    for id in &ids {
        assert_eq!(fixture.heartbeat(id, 1), Err(GroupError::RebalanceInProgress));
    }
    let sync = fixture.sync(&ids[0], 1, &[]);
    assert_eq!(fixture.synced(sync).error, Some(GroupError::RebalanceInProgress));
    let a = fixture.join(rejoin("a", &ids[0]));
    let b = fixture.join(rejoin("b", &ids[1]));
    for token in [a, b, newcomer] {
        assert_eq!(fixture.joined(token).generation, 2);
        assert_eq!(*fixture.joined(token).leader, *ids[0], "the leader stays");
    }
    assert_eq!(fixture.heartbeat(&ids[0], 1), Err(GroupError::IllegalGeneration));
    fixture.sync_all(&[a, b, newcomer]);
}

#[test]
fn a_member_that_does_not_rejoin_in_time_is_removed() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let newcomer = fixture.join(old_join("c"));
    // The leader does not rejoin, but sends heartbeats for its whole rebalance timeout.
    let b = fixture.join(rejoin("b", &ids[1]));
    for _ in 0..12 {
        fixture.advance_ms(4_999);
        let _ = fixture.heartbeat(&ids[0], 1);
    }
    fixture.advance_ms(12);
    assert_eq!(fixture.joined(b).generation, 2);
    assert_ne!(*fixture.joined(b).leader, *ids[0]);
    assert_eq!(fixture.joined(b).leader, fixture.joined(newcomer).leader);
    assert_eq!(fixture.heartbeat(&ids[0], 2), Err(GroupError::UnknownMemberId));
}

#[test]
fn a_member_without_heartbeats_is_removed() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    fixture.advance_ms(9_999);
    assert_eq!(fixture.heartbeat(&ids[0], 1), Ok(()));
    fixture.advance_ms(1);
    assert_eq!(fixture.heartbeat(&ids[1], 1), Err(GroupError::UnknownMemberId));
    assert_eq!(fixture.heartbeat(&ids[0], 1), Err(GroupError::RebalanceInProgress));
    let alone = fixture.join(rejoin("a", &ids[0]));
    assert_eq!(fixture.joined(alone).members.len(), 1);
}

#[test]
fn the_last_members_timeout_empties_the_group() {
    let mut fixture = Fixture::new();
    fixture.stable(&["a"]);
    let records = fixture.advance_ms(10_000);
    let stored = stored_group(&records).unwrap();
    assert_eq!((stored.generation, stored.protocol, stored.leader), (2, None, None));
    assert_eq!(&*stored.protocol_type, "consumer");
    assert_eq!(stored.state_since.unwrap().get(), WALL_START + 10_002);
    assert_eq!(fixture.state(), GroupState::Empty);
}

#[test]
fn waiting_members_need_no_heartbeat() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let a = fixture.join(rejoin("a", &ids[0]));
    for _ in 0..5 {
        fixture.advance_ms(9_000);
        assert_eq!(fixture.heartbeat(&ids[1], 1), Err(GroupError::RebalanceInProgress));
    }
    assert!(fixture.is_waiting(a), "45 s after its last request a is still in the group");
    let b = fixture.join(rejoin("b", &ids[1]));
    fixture.sync_all(&[a, b]);
}

#[test]
fn a_new_member_that_waits_too_long_is_removed() {
    let mut fixture = Fixture::new();
    let slow = |request: JoinRequest| JoinRequest { rebalance_timeout_ms: 900_000, ..request };
    let first = fixture.join(slow(old_join("a")));
    fixture.end_initial_delay();
    let ids = fixture.sync_all(&[first]);
    let newcomer = fixture.join(slow(old_join("b")));
    for _ in 0..34 {
        fixture.advance_ms(9_000);
        let _ = fixture.heartbeat(&ids[0], 1);
    }
    let reply = fixture.joined(newcomer);
    assert_eq!((reply.error, &*reply.member_id), (Some(GroupError::UnknownMemberId), ""));
}

#[test]
fn a_generation_needs_everyones_sync() {
    let mut fixture = Fixture::new();
    let tokens = [fixture.join(old_join("a")), fixture.join(old_join("b"))];
    fixture.end_initial_delay();
    let ids: Vec<Arc<str>> = tokens.iter().map(|t| fixture.joined(*t).member_id.clone()).collect();
    fixture.sync(&ids[0], 1, &[(&*ids[0], b"all")]);
    assert_eq!(fixture.state(), GroupState::Stable);
    for _ in 0..12 {
        fixture.advance_ms(5_000);
        let _ = (fixture.heartbeat(&ids[0], 1), fixture.heartbeat(&ids[1], 1));
    }
    assert_eq!(fixture.state(), GroupState::PreparingRebalance, "b never sent SyncGroup");
    assert_eq!(fixture.heartbeat(&ids[1], 1), Err(GroupError::UnknownMemberId));
    let a = fixture.join(rejoin("a", &ids[0]));
    assert_eq!(fixture.joined(a).generation, 2);
}

#[test]
fn a_rebalance_cancels_the_assignment_that_is_awaited() {
    let mut fixture = Fixture::new();
    let tokens = [fixture.join(old_join("a")), fixture.join(old_join("b"))];
    fixture.end_initial_delay();
    let follower = fixture.joined(tokens[1]).member_id.clone();
    let sync = fixture.sync(&follower, 1, &[]);
    fixture.join(old_join("c"));
    assert_eq!(fixture.synced(sync).error, Some(GroupError::RebalanceInProgress));
    assert_eq!(fixture.synced(sync).assignment, Bytes::new());
}

#[test]
fn members_leave_together_with_one_rebalance() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b", "c"]);
    let results = fixture.leave(&[(&ids[0], None), ("unlisted", None), (&ids[1], None)]);
    assert_eq!(results, [None, Some(GroupError::UnknownMemberId), None]);
    let c = fixture.join(rejoin("c", &ids[2]));
    assert_eq!((fixture.joined(c).generation, &*fixture.joined(c).leader), (2, &*ids[2]));
}

#[test]
fn leaving_fails_the_members_waiting_requests() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let join = fixture.join(rejoin("a", &ids[0]));
    assert_eq!(fixture.leave(&[(&ids[0], None)]), [None]);
    assert_eq!(fixture.joined(join).error, Some(GroupError::UnknownMemberId));

    fixture.join(rejoin("b", &ids[1]));
    let c = fixture.join(old_join("c"));
    let again = fixture.join(rejoin("b", &ids[1]));
    let leader = fixture.joined(again).member_id.clone();
    assert_eq!(fixture.joined(again).leader, leader);
    let follower = fixture.joined(c).member_id.clone();
    let sync = fixture.sync(&follower, 3, &[]);
    assert!(fixture.is_waiting(sync));
    fixture.leave(&[(&follower, None)]);
    assert_eq!(fixture.synced(sync).error, Some(GroupError::UnknownMemberId));
}

#[test]
fn leave_and_heartbeat_fail_for_a_missing_group() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.leave(&[("x", None)]), [Some(GroupError::UnknownMemberId)]);
    assert_eq!(fixture.heartbeat("x", 1), Err(GroupError::UnknownMemberId));
}

#[test]
fn changed_protocols_trigger_a_rebalance() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let same = fixture.join(rejoin("b", &ids[1]));
    assert_eq!(
        fixture.joined(same).generation,
        1,
        "an unchanged follower rejoins without a rebalance"
    );
    let changed =
        JoinRequest { protocols: vec![subscription("range", "other")], ..rejoin("b", &ids[1]) };
    let changed = fixture.join(changed);
    let leader = fixture.join(rejoin("a", &ids[0]));
    assert_eq!(fixture.joined(changed).generation, 2);
    assert_eq!(fixture.joined(leader).members.len(), 2);
}

#[test]
fn a_restart_keeps_the_generation_and_its_members() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    fixture.restart();
    assert_eq!(fixture.state(), GroupState::Stable);
    for id in &ids {
        assert_eq!(fixture.heartbeat(id, 1), Ok(()));
    }
    let sync = fixture.sync(&ids[1], 1, &[]);
    assert_eq!(&fixture.synced(sync).assignment[..], b"work");
    fixture.advance_ms(10_000);
    assert_eq!(fixture.state(), GroupState::Empty, "sessions restart when the shard loads");
}

#[test]
fn an_unload_fails_all_waiting_requests() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let join = fixture.join(rejoin("a", &ids[0]));
    fixture.restart();
    assert_eq!(fixture.joined(join).error, Some(GroupError::NotCoordinator));
    let tokens = [fixture.join(rejoin("a", &ids[0])), fixture.join(rejoin("b", &ids[1]))];
    assert_eq!(fixture.joined(tokens[0]).generation, 2);
    let sync = fixture.sync(&ids[1], 2, &[]);
    fixture.restart();
    assert_eq!(fixture.synced(sync).error, Some(GroupError::NotCoordinator));
}
