//! Streams groups, case by case; what is expected is what Kafka 4.4.0 answers to the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::bench::*;
use crate::group::reply::{GroupError, Refusal, Reply};
use crate::group::request::Input;
use crate::group::settings::GroupSettings;
use crate::group::streams::{
    DescribedStreamsGroup, InternalTopic, StatusCode, StreamsBeat, StreamsGroupSettings,
    StreamsGroupState, StreamsHeartbeat, StreamsSettings, Subtopology, TaskAssignment, TaskId,
    Tasks, Topology, UserEndpoint,
};

/// Tasks that read topic `t` and keep their state in `c`.
pub(super) fn counting() -> Arc<Topology> {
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
        topology: Some(counting()),
        active: Some(Tasks::new()),
        standby: Some(Tasks::new()),
        warmup: Some(Tasks::new()),
        process_id: Some(format!("process of {member}").into()),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        knows_missing_tags: true,
        ..StreamsHeartbeat::default()
    }
}

/// A member that has what it is to have says so.
pub(super) fn beat(member: &str, epoch: i32, owned: Option<&TaskAssignment>) -> StreamsHeartbeat {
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

/// Without the wait for more members.
pub(super) fn at_once() -> GroupSettings {
    let of_groups =
        StreamsGroupSettings { initial_delay: Duration::ZERO, ..StreamsGroupSettings::default() };
    let streams = StreamsSettings { of_groups, ..StreamsSettings::default() };
    GroupSettings { streams, ..GroupSettings::default() }
}

impl Bench {
    pub(super) fn stream(&mut self, request: StreamsHeartbeat) -> Result<StreamsBeat, Refusal> {
        let token = self.token();
        self.step(Input::StreamsHeartbeat(token, Box::new(request)));
        match &self.replies[&token] {
            Reply::StreamsHeartbeat(result) => result.clone().map(|beat| *beat),
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    pub(super) fn streams(&mut self) -> DescribedStreamsGroup {
        let token = self.token();
        self.step(Input::DescribeStreamsGroups(token, vec![GROUP.into()]));
        match &self.replies[&token] {
            Reply::DescribeStreamsGroups(described) => described[0].clone().unwrap(),
            other => panic!("description answered {other:?}"),
        }
    }
}

fn codes(beat: &StreamsBeat) -> Vec<StatusCode> {
    beat.status.iter().map(|status| status.code).collect()
}

#[test]
fn internal_topics_are_named_and_tasks_follow_once_they_are_there() {
    let mut bench = Bench::with(at_once());
    let first = bench.stream(join("a")).unwrap();
    assert_eq!(codes(&first), [StatusCode::MissingSourceTopics]);
    assert_eq!(first.heartbeat_interval.as_millis(), 5_000, "Streams waits for two intervals");
    assert_eq!((first.member_epoch, first.tasks), (2, Some(TaskAssignment::default())));
    bench.topic("t", 2);
    bench.pass_ms(1_000);
    let second = bench.stream(beat("a", 2, None)).unwrap();
    assert_eq!(codes(&second), [StatusCode::MissingInternalTopics]);
    let missing = InternalTopic { name: "c".into(), partitions: 2, ..InternalTopic::default() };
    assert_eq!(second.missing_topics, [missing]);
    assert_eq!(bench.streams().state, StreamsGroupState::NotReady);
    bench.topic("c", 2);
    bench.pass_ms(1_000);
    let third = bench.stream(beat("a", second.member_epoch, None)).unwrap();
    assert_eq!((codes(&third), third.missing_topics), (vec![], vec![]));
    assert_eq!(third.tasks.unwrap().active, tasks(&[0, 1]));
    assert_eq!(bench.streams().state, StreamsGroupState::Stable);
    // Nothing new is not said again.
    let fourth = bench.stream(beat("a", third.member_epoch, None)).unwrap();
    assert_eq!((fourth.tasks, fourth.member_epoch), (None, third.member_epoch));
}

#[test]
fn the_first_assignment_waits_for_more_members() {
    let mut bench = Bench::new();
    bench.topic("t", 2);
    bench.topic("c", 2);
    for member in ["a", "b"] {
        let joined = bench.stream(join(member)).unwrap();
        assert_eq!(codes(&joined), [StatusCode::AssignmentDelayed]);
        assert_eq!((joined.member_epoch, joined.tasks), (1, Some(TaskAssignment::default())));
    }
    bench.pass_ms(3_000);
    for (member, task) in [("a", 0), ("b", 1)] {
        let told = bench.stream(beat(member, 1, None)).unwrap();
        assert_eq!((codes(&told), told.member_epoch), (vec![], 3));
        assert_eq!(told.tasks.unwrap().active, tasks(&[task]));
    }
}

#[test]
fn a_task_moves_once_it_was_given_back() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 2);
    bench.topic("c", 2);
    let first = bench.stream(join("a")).unwrap();
    assert_eq!(first.tasks.as_ref().unwrap().active, tasks(&[0, 1]));
    bench.pass_ms(1_000);
    let second = bench.stream(join("b")).unwrap();
    assert_eq!(second.tasks, Some(TaskAssignment::default()));
    let told = bench.stream(beat("a", first.member_epoch, first.tasks.as_ref())).unwrap();
    assert_eq!(told.tasks.as_ref().unwrap().active, tasks(&[0]));
    let waits = bench.stream(beat("b", second.member_epoch, None)).unwrap();
    assert_eq!(waits.tasks, None);
    bench.stream(beat("a", told.member_epoch, told.tasks.as_ref())).unwrap();
    let gets = bench.stream(beat("b", waits.member_epoch, None)).unwrap();
    assert_eq!(gets.tasks.unwrap().active, tasks(&[1]));
    bench.restart();
    assert_eq!(bench.streams().state, StreamsGroupState::Stable);
}

#[test]
fn what_an_answer_said_that_got_lost_is_said_again() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 3);
    bench.topic("c", 3);
    let first = bench.stream(join("a")).unwrap();
    let has =
        |partitions| TaskAssignment { active: tasks(partitions), ..TaskAssignment::default() };
    bench.pass_ms(1_000);
    let epoch = bench.stream(join("b")).unwrap().member_epoch;
    let less = bench.stream(beat("a", first.member_epoch, first.tasks.as_ref())).unwrap();
    bench.stream(beat("a", less.member_epoch, less.tasks.as_ref())).unwrap();
    // Java's client says all that it has after an error, and nothing while all is well.
    let nothing = TaskAssignment::default();
    let lost = bench.stream(beat("b", epoch, None)).unwrap();
    assert_eq!(lost.tasks, Some(has(&[2])));
    let again = bench.stream(beat("b", epoch, Some(&nothing))).unwrap();
    assert_eq!(again.tasks, lost.tasks);
    let confirmed = bench.stream(beat("b", again.member_epoch, again.tasks.as_ref())).unwrap();
    assert_eq!(confirmed.tasks, None);
    assert_eq!(bench.streams().state, StreamsGroupState::Stable);
}

#[test]
fn standby_tasks_are_elsewhere_and_take_over() {
    let mut settings = at_once();
    settings.streams.of_groups.standby_replicas = 1;
    let mut bench = Bench::with(settings);
    bench.topic("t", 1);
    bench.topic("c", 1);
    let first = bench.stream(join("a")).unwrap();
    assert_eq!(first.tasks.unwrap().active, tasks(&[0]));
    bench.pass_ms(1_000);
    let second = bench.stream(join("b")).unwrap();
    assert_eq!(second.tasks.unwrap().standby, tasks(&[0]));
    bench.stream(beat("a", -1, None)).unwrap();
    bench.pass_ms(1_000);
    let takes_over = bench.stream(beat("b", second.member_epoch, None)).unwrap().tasks.unwrap();
    assert_eq!((takes_over.active, takes_over.standby), (tasks(&[0]), Tasks::new()));
}

#[test]
fn what_cannot_be_served_is_refused_and_leaves_no_group() {
    let mut bench = Bench::with(at_once());
    let mut refused = |request: StreamsHeartbeat| bench.stream(request).unwrap_err();
    let invalid = |message: &str| Refusal::new(GroupError::InvalidRequest, message);
    let none = StreamsHeartbeat { topology: None, ..join("a") };
    assert_eq!(refused(none), invalid("Topology must be non-null when (re-)joining."));
    let silent = StreamsHeartbeat { rebalance_timeout_ms: -1, ..join("a") };
    assert_eq!(refused(silent), invalid("RebalanceTimeoutMs must be provided in first request."));
    let half = StreamsHeartbeat { standby: None, ..join("a") };
    assert_eq!(refused(half), invalid("If one task-type is non-null, all must be non-null."));
    let mut counted = (*counting()).clone();
    counted.subtopologies.get_mut("0").unwrap().changelog_topics[0].partitions = 3;
    let error = refused(StreamsHeartbeat { topology: Some(Arc::new(counted)), ..join("a") }).error;
    assert_eq!(error, GroupError::StreamsInvalidTopology);
    // No record of a member could hold as many tasks, and the groups beside it would go down with it.
    let mut wide = (*counting()).clone();
    let of = wide.subtopologies.get_mut("0").unwrap();
    let everything =
        InternalTopic { name: "r".into(), partitions: i32::MAX, ..InternalTopic::default() };
    (of.source_topics, of.repartition_sources) = (Vec::new(), vec![everything]);
    let error = refused(StreamsHeartbeat { topology: Some(Arc::new(wide)), ..join("a") });
    assert!(error.message.contains("more tasks than a record"), "{error:?}");
    assert_eq!(refused(beat("a", 3, None)).error, GroupError::UnknownMemberId);
    assert!(bench.shard.groups.is_empty() && bench.log.is_empty());
    bench.stream(join("a")).unwrap();
    let mut other = (*counting()).clone();
    other.subtopologies.get_mut("0").unwrap().source_topics = vec!["u".into()];
    let changed = StreamsHeartbeat { topology: Some(Arc::new(other)), ..join("b") };
    let error = bench.stream(changed).unwrap_err();
    assert_eq!(error, invalid("Topology updates are not supported yet."));
    assert_eq!(bench.streams().members.len(), 1);
    let fenced = bench.stream(beat("a", 9, None)).unwrap_err();
    assert_eq!(fenced.error, GroupError::FencedMemberEpoch);
}

#[test]
fn a_static_member_comes_back_to_its_tasks() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 2);
    bench.topic("c", 2);
    let fixed = |request| StreamsHeartbeat { instance_id: Some("i".into()), ..request };
    let again = || StreamsHeartbeat { process_id: Some("p".into()), ..fixed(join("a2")) };
    let first = StreamsHeartbeat { process_id: Some("p".into()), ..fixed(join("a1")) };
    let epoch = bench.stream(first).unwrap().member_epoch;
    let unreleased = bench.stream(again()).unwrap_err();
    assert_eq!(unreleased.error, GroupError::UnreleasedInstanceId);
    bench.stream(fixed(beat("a1", -2, None))).unwrap();
    let back = bench.stream(again()).unwrap();
    assert_eq!((back.member_epoch, back.tasks.unwrap().active), (epoch, tasks(&[0, 1])));
    let fenced = bench.stream(fixed(beat("a1", epoch, None))).unwrap_err();
    assert_eq!(fenced.error, GroupError::FencedInstanceId);
}

#[test]
fn everybody_hears_of_endpoints_and_of_the_end() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 1);
    bench.topic("c", 1);
    let endpoint = UserEndpoint { host: "h".into(), port: 7 };
    let named = StreamsHeartbeat { user_endpoint: Some(endpoint.clone()), ..join("a") };
    let told = bench.stream(named).unwrap();
    let endpoints = told.endpoints.unwrap();
    assert_eq!((told.endpoint_epoch, &endpoints[0].endpoint), (1, &endpoint));
    assert_eq!(endpoints[0].active, BTreeMap::from([("t".into(), vec![0])]));
    let knows = StreamsHeartbeat { endpoint_epoch: 1, ..beat("a", told.member_epoch, None) };
    assert_eq!(bench.stream(knows.clone()).unwrap().endpoints, None);
    bench.stream(StreamsHeartbeat { shutdown_application: true, ..knows }).unwrap();
    let joined = bench.stream(join("b")).unwrap();
    assert!(codes(&joined).contains(&StatusCode::ShutdownApplication), "{joined:?}");
}

#[test]
fn an_application_moves_from_the_classic_protocol_and_back_with_its_offsets() {
    let mut bench = Bench::with(GroupSettings {
        initial_rebalance_delay: Duration::from_millis(1),
        ..at_once()
    });
    bench.topic("t", 1);
    bench.topic("c", 1);
    let ids = bench.stable(&["c"]);
    bench.commit(member_commit(&ids[0], 1, "t", 5)).unwrap();
    let busy = bench.stream(join("a")).unwrap_err();
    assert_eq!(busy.error, GroupError::GroupIdNotFound);
    assert_eq!(bench.leave(&[(&ids[0], None)]), [None]);
    let epoch = bench.stream(join("a")).unwrap().member_epoch;
    assert_eq!(bench.fetch("t", 0), 5);
    // Offsets of a task that it has, in its epoch; nobody else's.
    bench.commit(member_commit("a", epoch, "t", 6)).unwrap();
    let stale = bench.commit(member_commit("a", epoch - 1, "t", 7)).unwrap_err();
    assert_eq!(stale, GroupError::StaleMemberEpoch);
    let busy = bench.join(old_join("c"));
    assert_eq!(bench.joined(busy).error, Some(GroupError::InconsistentGroupProtocol));
    bench.stream(beat("a", -1, None)).unwrap();
    bench.stable(&["c"]);
    assert_eq!(bench.fetch("t", 0), 6);
}

#[test]
fn offsets_that_were_read_first_make_no_classic_group_of_it() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 1);
    bench.topic("c", 1);
    bench.stream(join("a")).unwrap();
    let epoch = bench.streams().members[0].member_epoch;
    let own = bench.log.len();
    bench.commit(member_commit("a", epoch, "t", 5)).unwrap();
    // As a compacted log may have them.
    bench.log.rotate_left(own);
    bench.restart();
    assert_eq!((bench.streams().members.len(), bench.fetch("t", 0)), (1, 5));
}

#[test]
fn a_silent_member_goes_and_an_empty_group_can_be_deleted() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 2);
    bench.topic("c", 2);
    let first = bench.stream(join("a")).unwrap();
    bench.pass_ms(30_000);
    bench.stream(join("b")).unwrap();
    bench.pass_ms(20_000);
    let unknown = bench.stream(beat("a", first.member_epoch, None)).unwrap_err();
    assert_eq!(unknown.error, GroupError::UnknownMemberId);
    assert_eq!(bench.streams().members.len(), 1);
    let delete = |bench: &mut Bench| {
        let token = bench.token();
        bench.step(Input::DeleteGroups(token, vec![GROUP.into()]));
        match &bench.replies[&token] {
            Reply::DeleteGroups(deleted) => deleted[0].error,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(delete(&mut bench), Some(GroupError::NonEmptyGroup));
    bench.stream(beat("b", -1, None)).unwrap();
    assert_eq!(delete(&mut bench), None);
    assert!(bench.shard.groups.is_empty());
}

#[test]
fn only_offsets_of_tasks_that_there_are_count() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 2);
    bench.topic("c", 2);
    let first = bench.stream(join("a")).unwrap();
    let task = |subtopology: &str, partition| TaskId::new(&subtopology.into(), partition);
    let strange = (2..5_000).map(|partition| (task("0", partition), 1));
    let told = [(task("0", 1), 7), (task("1", 0), 7)].into_iter().chain(strange).collect();
    let offsets = StreamsHeartbeat { offsets: Some(told), ..beat("a", first.member_epoch, None) };
    bench.stream(offsets).unwrap();
    assert_eq!(bench.streams().members[0].offsets.offsets, BTreeMap::from([(task("0", 1), 7)]));
}

#[test]
fn a_member_is_told_to_rejoin_a_group_that_has_only_restored_offsets() {
    let mut bench = Bench::with(at_once());
    bench.topic("t", 2);
    bench.commit(member_commit("", -1, "t", 5)).unwrap();
    let refused = bench.stream(beat("a", 3, None)).unwrap_err();
    assert_eq!(refused.error, GroupError::UnknownMemberId);
    bench.stream(join("a")).unwrap();
}
