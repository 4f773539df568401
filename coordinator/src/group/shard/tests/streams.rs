//! Tests streams groups. The expected values are Kafka 4.4.0's responses to the same requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::fixture::*;
use crate::group::reply::{GroupError, GroupRejection, Reply};
use crate::group::request::Input;
use crate::group::settings::GroupSettings;
use crate::group::streams::{
    DescribedStreamsGroup, InternalTopic, StatusCode, StreamsGroupSettings, StreamsGroupState,
    StreamsHeartbeat, StreamsReply, StreamsSettings, Subtopology, TaskAssignment, TaskId, Tasks,
    Topology, UserEndpoint,
};

/// A topology that reads topic `t` and has the changelog topic `c`.
pub(super) fn count_topology() -> Arc<Topology> {
    let changelog = InternalTopic { name: "c".into(), ..InternalTopic::default() };
    let only = Subtopology {
        source_topics: vec!["t".into()],
        changelog_topics: vec![changelog],
        ..Subtopology::default()
    };
    Arc::new(Topology { epoch: 0, subtopologies: BTreeMap::from([("0".into(), only)]) })
}

pub(super) fn join(member: &str) -> StreamsHeartbeat {
    StreamsHeartbeat {
        group_id: GROUP.into(),
        member_id: member.into(),
        rebalance_timeout_ms: 100_000,
        topology: Some(count_topology()),
        active: Some(Tasks::new()),
        standby: Some(Tasks::new()),
        warmup: Some(Tasks::new()),
        process_id: Some(format!("process of {member}").into()),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        supports_missing_tags: true,
        ..StreamsHeartbeat::default()
    }
}

/// A heartbeat that optionally reports the member's tasks.
pub(super) fn heartbeat(
    member: &str,
    epoch: i32,
    owned: Option<&TaskAssignment>,
) -> StreamsHeartbeat {
    StreamsHeartbeat {
        member_epoch: epoch,
        rebalance_timeout_ms: -1,
        topology: None,
        active: owned.map(|owned| owned.active.clone()),
        standby: owned.map(|owned| owned.standby.clone()),
        warmup: owned.map(|owned| owned.warmup.clone()),
        process_id: None,
        ..join(member)
    }
}

pub(super) fn tasks(partitions: &[i32]) -> Tasks {
    partitions.iter().map(|partition| TaskId::new(&"0".into(), *partition)).collect()
}

/// Settings without the initial rebalance delay.
pub(super) fn no_delay() -> GroupSettings {
    let defaults =
        StreamsGroupSettings { initial_delay: Duration::ZERO, ..StreamsGroupSettings::default() };
    let streams = StreamsSettings { defaults, ..StreamsSettings::default() };
    GroupSettings { streams, ..GroupSettings::default() }
}

impl Fixture {
    pub(super) fn stream(
        &mut self,
        request: StreamsHeartbeat,
    ) -> Result<StreamsReply, GroupRejection> {
        let token = self.token();
        self.step(Input::StreamsHeartbeat(token, Box::new(request)));
        match &self.replies[&token] {
            Reply::StreamsHeartbeat(result) => result.clone().map(|reply| *reply),
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    pub(super) fn describe_streams(&mut self) -> DescribedStreamsGroup {
        let token = self.token();
        self.step(Input::DescribeStreamsGroups(token, vec![GROUP.into()]));
        match &self.replies[&token] {
            Reply::DescribeStreamsGroups(described) => described[0].clone().unwrap(),
            other => panic!("description answered {other:?}"),
        }
    }
}

fn codes(reply: &StreamsReply) -> Vec<StatusCode> {
    reply.status.iter().map(|status| status.code).collect()
}

#[test]
fn tasks_are_assigned_once_the_reported_topics_exist() {
    let mut fixture = Fixture::with(no_delay());
    let first = fixture.stream(join("a")).unwrap();
    assert_eq!(codes(&first), [StatusCode::MissingSourceTopics]);
    assert_eq!(first.heartbeat_interval.as_millis(), 5_000, "Streams waits for two intervals");
    assert_eq!((first.member_epoch, first.tasks), (2, Some(TaskAssignment::default())));
    fixture.topic("t", 2);
    fixture.advance_ms(1_000);
    let second = fixture.stream(heartbeat("a", 2, None)).unwrap();
    assert_eq!(codes(&second), [StatusCode::MissingInternalTopics]);
    let missing = InternalTopic { name: "c".into(), partitions: 2, ..InternalTopic::default() };
    assert_eq!(second.missing_topics, [missing]);
    assert_eq!(fixture.describe_streams().state, StreamsGroupState::NotReady);
    fixture.topic("c", 2);
    fixture.advance_ms(1_000);
    let third = fixture.stream(heartbeat("a", second.member_epoch, None)).unwrap();
    assert_eq!((codes(&third), third.missing_topics), (vec![], vec![]));
    assert_eq!(third.tasks.unwrap().active, tasks(&[0, 1]));
    assert_eq!(fixture.describe_streams().state, StreamsGroupState::Stable);
    // An unchanged assignment is not repeated.
    let fourth = fixture.stream(heartbeat("a", third.member_epoch, None)).unwrap();
    assert_eq!((fourth.tasks, fourth.member_epoch), (None, third.member_epoch));
}

#[test]
fn the_first_assignment_waits_for_more_members() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 2);
    fixture.topic("c", 2);
    for member in ["a", "b"] {
        let joined = fixture.stream(join(member)).unwrap();
        assert_eq!(codes(&joined), [StatusCode::AssignmentDelayed]);
        assert_eq!((joined.member_epoch, joined.tasks), (1, Some(TaskAssignment::default())));
    }
    fixture.advance_ms(3_000);
    for (member, task) in [("a", 0), ("b", 1)] {
        let reply = fixture.stream(heartbeat(member, 1, None)).unwrap();
        assert_eq!((codes(&reply), reply.member_epoch), (vec![], 3));
        assert_eq!(reply.tasks.unwrap().active, tasks(&[task]));
    }
}

#[test]
fn a_task_moves_only_after_revocation() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 2);
    fixture.topic("c", 2);
    let first = fixture.stream(join("a")).unwrap();
    assert_eq!(first.tasks.as_ref().unwrap().active, tasks(&[0, 1]));
    fixture.advance_ms(1_000);
    let second = fixture.stream(join("b")).unwrap();
    assert_eq!(second.tasks, Some(TaskAssignment::default()));
    let reply = fixture.stream(heartbeat("a", first.member_epoch, first.tasks.as_ref())).unwrap();
    assert_eq!(reply.tasks.as_ref().unwrap().active, tasks(&[0]));
    let waits = fixture.stream(heartbeat("b", second.member_epoch, None)).unwrap();
    assert_eq!(waits.tasks, None);
    fixture.stream(heartbeat("a", reply.member_epoch, reply.tasks.as_ref())).unwrap();
    let gets = fixture.stream(heartbeat("b", waits.member_epoch, None)).unwrap();
    assert_eq!(gets.tasks.unwrap().active, tasks(&[1]));
    fixture.restart();
    assert_eq!(fixture.describe_streams().state, StreamsGroupState::Stable);
}

#[test]
fn an_assignment_is_resent_after_a_lost_response() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 3);
    fixture.topic("c", 3);
    let first = fixture.stream(join("a")).unwrap();
    let has =
        |partitions| TaskAssignment { active: tasks(partitions), ..TaskAssignment::default() };
    fixture.advance_ms(1_000);
    let epoch = fixture.stream(join("b")).unwrap().member_epoch;
    let less = fixture.stream(heartbeat("a", first.member_epoch, first.tasks.as_ref())).unwrap();
    fixture.stream(heartbeat("a", less.member_epoch, less.tasks.as_ref())).unwrap();
    // The Java client reports all its tasks after an error, and omits them otherwise.
    let nothing = TaskAssignment::default();
    let lost = fixture.stream(heartbeat("b", epoch, None)).unwrap();
    assert_eq!(lost.tasks, Some(has(&[2])));
    let again = fixture.stream(heartbeat("b", epoch, Some(&nothing))).unwrap();
    assert_eq!(again.tasks, lost.tasks);
    let confirmed =
        fixture.stream(heartbeat("b", again.member_epoch, again.tasks.as_ref())).unwrap();
    assert_eq!(confirmed.tasks, None);
    assert_eq!(fixture.describe_streams().state, StreamsGroupState::Stable);
}

#[test]
fn standby_tasks_are_elsewhere_and_take_over() {
    let mut settings = no_delay();
    settings.streams.defaults.standby_replicas = 1;
    let mut fixture = Fixture::with(settings);
    fixture.topic("t", 1);
    fixture.topic("c", 1);
    let first = fixture.stream(join("a")).unwrap();
    assert_eq!(first.tasks.unwrap().active, tasks(&[0]));
    fixture.advance_ms(1_000);
    let second = fixture.stream(join("b")).unwrap();
    assert_eq!(second.tasks.unwrap().standby, tasks(&[0]));
    fixture.stream(heartbeat("a", -1, None)).unwrap();
    fixture.advance_ms(1_000);
    let takes_over =
        fixture.stream(heartbeat("b", second.member_epoch, None)).unwrap().tasks.unwrap();
    assert_eq!((takes_over.active, takes_over.standby), (tasks(&[0]), Tasks::new()));
}

#[test]
fn invalid_requests_are_rejected_and_create_no_group() {
    let mut fixture = Fixture::with(no_delay());
    let mut rejected = |request: StreamsHeartbeat| fixture.stream(request).unwrap_err();
    let invalid = |message: &str| GroupRejection::new(GroupError::InvalidRequest, message);
    let none = StreamsHeartbeat { topology: None, ..join("a") };
    assert_eq!(rejected(none), invalid("Topology must be non-null when (re-)joining."));
    let silent = StreamsHeartbeat { rebalance_timeout_ms: -1, ..join("a") };
    assert_eq!(rejected(silent), invalid("RebalanceTimeoutMs must be provided in first request."));
    let half = StreamsHeartbeat { standby: None, ..join("a") };
    assert_eq!(rejected(half), invalid("If one task-type is non-null, all must be non-null."));
    let mut counted = (*count_topology()).clone();
    counted.subtopologies.get_mut("0").unwrap().changelog_topics[0].partitions = 3;
    let error = rejected(StreamsHeartbeat { topology: Some(Arc::new(counted)), ..join("a") }).error;
    assert_eq!(error, GroupError::StreamsInvalidTopology);
    // So many tasks would not fit into a member's record, and the failed write would unload the shard's other
    // groups.
    let mut wide = (*count_topology()).clone();
    let subtopology = wide.subtopologies.get_mut("0").unwrap();
    let everything =
        InternalTopic { name: "r".into(), partitions: i32::MAX, ..InternalTopic::default() };
    (subtopology.source_topics, subtopology.repartition_sources) = (Vec::new(), vec![everything]);
    let error = rejected(StreamsHeartbeat { topology: Some(Arc::new(wide)), ..join("a") });
    assert!(error.message.contains("more tasks than a record"), "{error:?}");
    assert_eq!(rejected(heartbeat("a", 3, None)).error, GroupError::UnknownMemberId);
    assert!(fixture.shard.groups.is_empty() && fixture.log.is_empty());
    fixture.stream(join("a")).unwrap();
    let mut other = (*count_topology()).clone();
    other.subtopologies.get_mut("0").unwrap().source_topics = vec!["u".into()];
    let changed = StreamsHeartbeat { topology: Some(Arc::new(other)), ..join("b") };
    let error = fixture.stream(changed).unwrap_err();
    assert_eq!(error, invalid("Topology updates are not supported yet."));
    assert_eq!(fixture.describe_streams().members.len(), 1);
    let fenced = fixture.stream(heartbeat("a", 9, None)).unwrap_err();
    assert_eq!(fenced.error, GroupError::FencedMemberEpoch);
}

#[test]
fn a_static_member_comes_back_to_its_tasks() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 2);
    fixture.topic("c", 2);
    let as_static = |request| StreamsHeartbeat { instance_id: Some("i".into()), ..request };
    let again = || StreamsHeartbeat { process_id: Some("p".into()), ..as_static(join("a2")) };
    let first = StreamsHeartbeat { process_id: Some("p".into()), ..as_static(join("a1")) };
    let epoch = fixture.stream(first).unwrap().member_epoch;
    let unreleased = fixture.stream(again()).unwrap_err();
    assert_eq!(unreleased.error, GroupError::UnreleasedInstanceId);
    fixture.stream(as_static(heartbeat("a1", -2, None))).unwrap();
    let back = fixture.stream(again()).unwrap();
    assert_eq!((back.member_epoch, back.tasks.unwrap().active), (epoch, tasks(&[0, 1])));
    let fenced = fixture.stream(as_static(heartbeat("a1", epoch, None))).unwrap_err();
    assert_eq!(fenced.error, GroupError::FencedInstanceId);
}

#[test]
fn all_members_learn_of_endpoints_and_shutdown() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 1);
    fixture.topic("c", 1);
    let endpoint = UserEndpoint { host: "h".into(), port: 7 };
    let named = StreamsHeartbeat { user_endpoint: Some(endpoint.clone()), ..join("a") };
    let reply = fixture.stream(named).unwrap();
    let endpoints = reply.endpoints.unwrap();
    assert_eq!((reply.endpoint_epoch, &endpoints[0].endpoint), (1, &endpoint));
    assert_eq!(endpoints[0].active, BTreeMap::from([("t".into(), vec![0])]));
    let knows = StreamsHeartbeat { endpoint_epoch: 1, ..heartbeat("a", reply.member_epoch, None) };
    assert_eq!(fixture.stream(knows.clone()).unwrap().endpoints, None);
    fixture.stream(StreamsHeartbeat { shutdown_application: true, ..knows }).unwrap();
    let joined = fixture.stream(join("b")).unwrap();
    assert!(codes(&joined).contains(&StatusCode::ShutdownApplication), "{joined:?}");
}

#[test]
fn an_application_moves_from_the_classic_protocol_and_back_with_its_offsets() {
    let mut fixture = Fixture::with(GroupSettings {
        initial_rebalance_delay: Duration::from_millis(1),
        ..no_delay()
    });
    fixture.topic("t", 1);
    fixture.topic("c", 1);
    let ids = fixture.stable(&["c"]);
    fixture.commit(member_commit(&ids[0], 1, "t", 5)).unwrap();
    let busy = fixture.stream(join("a")).unwrap_err();
    assert_eq!(busy.error, GroupError::GroupIdNotFound);
    assert_eq!(fixture.leave(&[(&ids[0], None)]), [None]);
    let epoch = fixture.stream(join("a")).unwrap().member_epoch;
    assert_eq!(fixture.fetch("t", 0), 5);
    // Only the task's owner may commit, in its current epoch.
    fixture.commit(member_commit("a", epoch, "t", 6)).unwrap();
    let stale = fixture.commit(member_commit("a", epoch - 1, "t", 7)).unwrap_err();
    assert_eq!(stale, GroupError::StaleMemberEpoch);
    let busy = fixture.join(old_join("c"));
    assert_eq!(fixture.joined(busy).error, Some(GroupError::InconsistentGroupProtocol));
    fixture.stream(heartbeat("a", -1, None)).unwrap();
    fixture.stable(&["c"]);
    assert_eq!(fixture.fetch("t", 0), 6);
}

#[test]
fn offsets_replayed_first_do_not_make_the_group_classic() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 1);
    fixture.topic("c", 1);
    fixture.stream(join("a")).unwrap();
    let epoch = fixture.describe_streams().members[0].member_epoch;
    let own = fixture.log.len();
    fixture.commit(member_commit("a", epoch, "t", 5)).unwrap();
    // A compacted log may have the records in this order.
    fixture.log.rotate_left(own);
    fixture.restart();
    assert_eq!((fixture.describe_streams().members.len(), fixture.fetch("t", 0)), (1, 5));
}

#[test]
fn a_member_times_out_and_the_empty_group_can_be_deleted() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 2);
    fixture.topic("c", 2);
    let first = fixture.stream(join("a")).unwrap();
    fixture.advance_ms(30_000);
    fixture.stream(join("b")).unwrap();
    fixture.advance_ms(20_000);
    let unknown = fixture.stream(heartbeat("a", first.member_epoch, None)).unwrap_err();
    assert_eq!(unknown.error, GroupError::UnknownMemberId);
    assert_eq!(fixture.describe_streams().members.len(), 1);
    let delete = |fixture: &mut Fixture| {
        let token = fixture.token();
        fixture.step(Input::DeleteGroups(token, vec![GROUP.into()]));
        match &fixture.replies[&token] {
            Reply::DeleteGroups(deleted) => deleted[0].error,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(delete(&mut fixture), Some(GroupError::NonEmptyGroup));
    fixture.stream(heartbeat("b", -1, None)).unwrap();
    assert_eq!(delete(&mut fixture), None);
    assert!(fixture.shard.groups.is_empty());
}

#[test]
fn offsets_of_unknown_tasks_are_ignored() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 2);
    fixture.topic("c", 2);
    let first = fixture.stream(join("a")).unwrap();
    let task = |subtopology: &str, partition| TaskId::new(&subtopology.into(), partition);
    let strange = (2..5_000).map(|partition| (task("0", partition), 1));
    let reply = [(task("0", 1), 7), (task("1", 0), 7)].into_iter().chain(strange).collect();
    let offsets =
        StreamsHeartbeat { offsets: Some(reply), ..heartbeat("a", first.member_epoch, None) };
    fixture.stream(offsets).unwrap();
    assert_eq!(
        fixture.describe_streams().members[0].offsets.offsets,
        BTreeMap::from([(task("0", 1), 7)])
    );
}

#[test]
fn a_member_is_told_to_rejoin_a_group_that_has_only_restored_offsets() {
    let mut fixture = Fixture::with(no_delay());
    fixture.topic("t", 2);
    fixture.commit(member_commit("", -1, "t", 5)).unwrap();
    let rejected = fixture.stream(heartbeat("a", 3, None)).unwrap_err();
    assert_eq!(rejected.error, GroupError::UnknownMemberId);
    fixture.stream(join("a")).unwrap();
}
