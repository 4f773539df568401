//! Tests listing, describing and deleting groups.

use std::sync::Arc;

use super::fixture::*;
use crate::group::classic::GroupState;
use crate::group::record::{group_tombstone, offset_tombstone};
use crate::group::reply::{DescribedGroup, GroupError, ListedGroup, Reply};
use crate::group::request::{Input, ListGroupsRequest, OffsetCommitRequest};

fn list(fixture: &mut Fixture, states: &[&str], types: &[&str]) -> Vec<ListedGroup> {
    let token = fixture.token();
    let owned = |names: &[&str]| names.iter().map(|name| Arc::from(*name)).collect();
    let request = ListGroupsRequest { states: owned(states), types: owned(types) };
    fixture.step(Input::ListGroups(token, request));
    match &fixture.replies[&token] {
        Reply::ListGroups(groups) => groups.clone(),
        other => panic!("answered {other:?}"),
    }
}

fn describe(fixture: &mut Fixture, id: &str) -> DescribedGroup {
    let token = fixture.token();
    fixture.step(Input::DescribeGroups(token, vec![id.into()]));
    match &fixture.replies[&token] {
        Reply::DescribeGroups(groups) => groups[0].clone(),
        other => panic!("answered {other:?}"),
    }
}

fn delete(fixture: &mut Fixture, ids: &[&str]) -> Vec<Option<GroupError>> {
    let token = fixture.token();
    fixture.step(Input::DeleteGroups(token, ids.iter().map(|id| Arc::from(*id)).collect()));
    match &fixture.replies[&token] {
        Reply::DeleteGroups(groups) => groups.iter().map(|group| group.error).collect(),
        other => panic!("answered {other:?}"),
    }
}

#[test]
fn filters_are_by_state_and_type_in_any_case() {
    let mut fixture = Fixture::new();
    fixture.stable(&["a"]);
    let simple = OffsetCommitRequest { group_id: "simple".into(), ..simple_commit("t", 1) };
    fixture.commit(simple).unwrap();
    let stable = ListedGroup {
        group_id: GROUP.into(),
        protocol_type: "consumer".into(),
        state: "Stable",
        kind: "classic",
    };
    let empty = ListedGroup {
        group_id: "simple".into(),
        protocol_type: "".into(),
        state: "Empty",
        kind: "classic",
    };
    let both = [stable.clone(), empty.clone()];
    assert_eq!(list(&mut fixture, &[], &[]), both);
    assert_eq!(list(&mut fixture, &["STABLE "], &["Classic"]), [stable]);
    assert_eq!(list(&mut fixture, &["empty", "Dead"], &[]), [empty]);
    assert_eq!(list(&mut fixture, &["no such state"], &[]), []);
    assert_eq!(list(&mut fixture, &[], &["consumer"]), []);
}

#[test]
fn describe_returns_metadata_only_for_a_stable_group() {
    let mut fixture = Fixture::new();
    assert_eq!(describe(&mut fixture, GROUP).state, None);
    let ids = fixture.stable(&["a", "b"]);
    let group = describe(&mut fixture, GROUP);
    assert_eq!((group.state, &*group.protocol_type), (Some(GroupState::Stable), "consumer"));
    assert_eq!(&*group.protocol_name, "range");
    assert_eq!(group.members.len(), 2);
    let member = &group.members[0];
    assert_eq!((&*member.client_id, &*member.client_host), ("a", "/127.0.0.1"));
    assert_eq!(
        (&member.metadata, &member.assignment[..]),
        (&protocol("range").metadata, &b"work"[..])
    );
    fixture.join(rejoin("a", &ids[0]));
    let group = describe(&mut fixture, GROUP);
    assert_eq!(group.state, Some(GroupState::PreparingRebalance));
    assert_eq!(&*group.protocol_name, "");
    assert!(group.members.iter().all(|member| member.metadata.is_empty()));
}

#[test]
fn describe_marks_the_members_that_block_a_rebalance() {
    let blocking = |fixture: &mut Fixture| -> Vec<bool> {
        describe(fixture, GROUP).members.iter().map(|member| member.blocks_rebalance).collect()
    };
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a", "b"]);
    let leader = fixture.join(rejoin("a", &ids[0]));
    assert_eq!(blocking(&mut fixture), [false, true], "b has not rejoined");
    let follower = fixture.join(rejoin("b", &ids[1]));
    assert_eq!(blocking(&mut fixture), [true, false], "the leader has not synced");
    fixture.sync_all(&[leader, follower]);
    assert_eq!(blocking(&mut fixture), [false, false]);
}

#[test]
fn only_empty_groups_are_deleted_and_their_offsets_with_them() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a"]);
    fixture.commit(member_commit(&ids[0], 1, "t", 3)).unwrap();
    let results = delete(&mut fixture, &[GROUP, "no-such-group"]);
    assert_eq!(results, [Some(GroupError::NonEmptyGroup), Some(GroupError::GroupIdNotFound)]);
    fixture.leave(&[(&ids[0], None)]);
    let written = fixture.log.len();
    assert_eq!(delete(&mut fixture, &[GROUP]), [None]);
    assert_eq!(fixture.log[written..], [offset_tombstone(GROUP, "t", 0), group_tombstone(GROUP)]);
    assert_eq!(delete(&mut fixture, &[GROUP]), [Some(GroupError::GroupIdNotFound)]);
    assert_eq!(fixture.fetch("t", 0), -1);
    fixture.stable(&["a"]);
}
