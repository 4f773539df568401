//! Tests of the binary against scripted mock brokers, which reproduce rare events at the worst moment.
//!
//! Each test fixes one order of events, and never waits for time to pass.

mod client_settings;
mod default_handlers;
mod diagnosis;
mod mock;
mod signals;

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::*;
use rustix::process::{Pid, Signal, kill_process};

use default_handlers::{fetch_response, metadata, string};
use mock::{MockCluster, Reply};

const NOT_LEADER: i16 = 6;
const LOADING: i16 = 14;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const NOT_COORDINATOR: i16 = 16;
const NOT_CONTROLLER: i16 = 41;
const FENCED_LEADER_EPOCH: i16 = 74;
const FENCED_INSTANCE_ID: i16 = 82;
const UNSTABLE_OFFSET_COMMIT: i16 = 88;

/// A running `ottla` process, which is killed when the test ends or fails.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

impl Process {
    fn lines(&mut self) -> BufReader<ChildStdout> {
        BufReader::new(self.0.stdout.take().unwrap())
    }

    /// Waits for the exit, and reads the remaining output.
    fn output(mut self) -> (i32, String, String) {
        drop(self.0.stdin.take());
        let (mut out, mut err) = (String::new(), String::new());
        if let Some(mut stdout) = self.0.stdout.take() {
            stdout.read_to_string(&mut out).unwrap();
        }
        self.0.stderr.take().unwrap().read_to_string(&mut err).unwrap();
        (self.0.wait().unwrap().code().unwrap(), out, err)
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
    }
}

fn command(mock: &MockCluster, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command
        .args(line.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", mock.address(1))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn start(mock: &MockCluster, line: &str) -> Process {
    Process(command(mock, line).spawn().unwrap())
}

fn run(mock: &MockCluster, line: &str) -> (i32, String, String) {
    start(mock, line).output()
}

/// A script that leaves every request to the default handlers.
fn no_script(
    _state: &mut default_handlers::MockState,
    _received: &mock::ReceivedRequest,
) -> Option<Reply> {
    None
}

#[test]
fn api_versions_is_retried_with_an_old_broker() {
    let mock = MockCluster::start(1, no_script);
    let (code, out, err) = run(&mock, "topic list --format tsv");
    assert_eq!(code, 0, "{err}");
    assert!(out.starts_with("t\t"), "{out}");
    let first: Vec<ApiKey> =
        mock.with_state(|state| state.requests.iter().map(|(_, api)| *api).collect());
    assert_eq!(first[..3], [ApiKey::ApiVersions, ApiKey::ApiVersions, ApiKey::Metadata]);
}

#[test]
fn a_new_group_resumes_where_it_was_stopped() {
    let mock = MockCluster::start(1, no_script);
    let reader = start(&mock, "consume t -g g");
    mock.wait_until("the start offset is committed", |state| state.committed.get(&0) == Some(&0));
    reader.terminate();
    assert_eq!(reader.output().0, 130);
    mock.with_state(|state| (0..10).for_each(|n| state.append(0, format!("{n}").as_bytes())));
    let (code, out, err) = run(&mock, "consume t -g g -n 10");
    assert_eq!((code, &*out), (0, "0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n"), "{err}");
    assert_eq!(mock.with_state(|state| state.committed[&0]), 10);
}

#[test]
fn a_slow_reader_of_the_output_keeps_its_membership() {
    const RECORDS: i64 = 200;
    let mock = MockCluster::start(1, no_script);
    let value = "x".repeat(1023);
    mock.with_state(|state| (0..RECORDS).for_each(|_| state.append(0, value.as_bytes())));
    let settings = "-X heartbeat.interval.ms=5 -X auto.commit.interval.ms=5";
    let mut reader = start(&mock, &format!("consume t -g g -o start -n {RECORDS} {settings}"));
    // Stdout is not read yet: the pipe accepts some records, and the rest of the response waits.
    mock.wait_until("the records written to the pipe are committed", |state| {
        state.committed.get(&0).is_some_and(|offset| (1..RECORDS).contains(offset))
    });
    let heartbeats = mock.with_state(|state| state.count(ApiKey::Heartbeat));
    mock.wait_until("the member sends heartbeats", |state| {
        state.count(ApiKey::Heartbeat) > heartbeats + 20
    });
    let taken = mock.with_state(|state| state.committed[&0]);
    assert!(taken < RECORDS, "{taken} records fit into a pipe?");
    let lines = reader.lines().lines().map(Result::unwrap).filter(|line| *line == value).count();
    assert_eq!(i64::try_from(lines).unwrap(), RECORDS, "each record is printed once");
    assert_eq!(reader.output().0, 0);
    let (joins, committed) =
        mock.with_state(|state| (state.count(ApiKey::JoinGroup), state.committed[&0]));
    assert_eq!((joins, committed), (2, RECORDS), "one JoinGroup for the member id, one to join");
}

#[test]
fn printed_records_are_not_repeated_after_a_rebalance() {
    let mock = MockCluster::start(1, |state, received| {
        // Report a rebalance after the first record was fetched, until the member rejoins.
        let is_due = state.count(ApiKey::Fetch) > 1 && state.count(ApiKey::JoinGroup) == 2;
        (received.is::<HeartbeatRequest>() && is_due).then(|| {
            received.respond::<HeartbeatRequest>(&HeartbeatResponse::default().with_error_code(27))
        })
    });
    mock.with_state(|state| state.append(0, b"one"));
    // Commits are disabled, so the member has only its local position.
    let settings = "-X heartbeat.interval.ms=20 -X enable.auto.commit=false";
    let mut reader = start(&mock, &format!("consume t -g g -o start -n 2 {settings}"));
    let mut lines = reader.lines().lines();
    assert_eq!(lines.next().unwrap().unwrap(), "one");
    mock.wait_until("the member joins again", |state| state.count(ApiKey::JoinGroup) == 3);
    mock.with_state(|state| state.append(0, b"two"));
    assert_eq!(lines.next().unwrap().unwrap(), "two");
}

#[test]
fn offsets_of_an_open_transaction_are_waited_for() {
    let mut open = 2;
    let mock = MockCluster::start(1, move |_, received| {
        if !received.is::<OffsetFetchRequest>() || open == 0 {
            return None;
        }
        assert!(received.decode::<OffsetFetchRequest>().require_stable);
        open -= 1;
        let response = OffsetFetchResponse::default().with_error_code(UNSTABLE_OFFSET_COMMIT);
        Some(received.respond::<OffsetFetchRequest>(&response))
    });
    mock.with_state(|state| {
        (0..3).for_each(|n| state.append(0, format!("{n}").as_bytes()));
        state.committed.insert(0, 2);
    });
    let (code, out, err) = run(&mock, "consume t -g g -n 1");
    assert_eq!((code, &*out), (0, "2\n"), "{err}");
}

#[test]
fn a_fenced_static_member_is_told_why() {
    let mock = MockCluster::start(1, |_, received| {
        let response = HeartbeatResponse::default().with_error_code(FENCED_INSTANCE_ID);
        received.is::<HeartbeatRequest>().then(|| received.respond::<HeartbeatRequest>(&response))
    });
    let (code, _, err) = run(&mock, "consume t -g g -X group.instance.id=a");
    assert!(code == 1 && err.contains("joined group g with group.instance.id=a"), "{err}");
}

#[test]
fn the_group_leader_assigns_new_partitions() {
    let mock = MockCluster::start(1, no_script);
    let settings = "-X metadata.max.age.ms=20";
    let mut reader = start(&mock, &format!("consume t -g g -o start -n 1 {settings}"));
    mock.wait_until("the member reads", |state| state.count(ApiKey::Fetch) > 0);
    mock.with_state(|state| {
        state.logs.push(Vec::new());
        state.append(1, b"of the new one");
    });
    let mut line = String::new();
    reader.lines().read_line(&mut line).unwrap();
    assert_eq!(line, "of the new one\n");
}

#[test]
fn discovered_brokers_are_used_when_the_bootstrap_broker_is_down() {
    let mut mock = MockCluster::start(2, no_script);
    mock.with_state(|state| state.leader = 2);
    let mut writer = start(&mock, "produce t");
    let mut stdin = writer.0.stdin.take().unwrap();
    stdin.write_all(b"before\n").unwrap();
    mock.wait_until("the first record is produced", |state| state.logs[0].len() == 1);
    mock.stop(1);
    stdin.write_all(b"after\n").unwrap();
    mock.wait_until("the second record is produced", |state| state.logs[0].len() == 2);
    drop(stdin);
    let (code, _, err) = writer.output();
    assert_eq!(code, 0, "{err}");
    assert!(err.contains("2 records to t-0 at offsets 0 to 1"), "{err}");
}

#[test]
fn an_unresponsive_leader_causes_a_metadata_refresh() {
    let mock = MockCluster::start(2, |state, received| {
        if received.is::<FetchRequest>() && received.broker == 1 {
            state.leader = 2;
            return Some(Reply::NoResponse);
        }
        None
    });
    mock.with_state(|state| state.append(0, b"x"));
    let (code, out, err) = run(&mock, "consume t -e -X request.timeout.ms=200");
    assert_eq!((code, &*out), (0, "x\n"), "{err}");
}

/// The metadata with partition 1 leaderless on these replicas. The mock has no broker 9.
fn without_leader(
    state: &default_handlers::MockState,
    received: &mock::ReceivedRequest,
    replicas: &[i32],
) -> Reply {
    let mut response = metadata(state);
    let partition = &mut response.topics[0].partitions[1];
    partition.leader_id = (-1).into();
    partition.replica_nodes = replicas.iter().map(|id| (*id).into()).collect();
    received.respond::<MetadataRequest>(&response)
}

#[test]
fn an_election_is_waited_for() {
    let mock = MockCluster::start(2, |state, received| {
        let is_electing = received.is::<MetadataRequest>() && state.count(ApiKey::Metadata) < 6;
        is_electing.then(|| without_leader(state, received, &[1, 2, 9]))
    });
    mock.with_state(|state| {
        state.logs.push(Vec::new());
        state.append(1, b"x");
    });
    assert_eq!(run(&mock, "consume t -e"), (0, "x\n".to_owned(), String::new()));
}

#[test]
fn an_offline_partition_holds_up_no_other_and_is_read_when_it_is_back() {
    for line in ["consume t -o start -n 2", "consume t -o start -n 2 -g g"] {
        let mock = MockCluster::start(1, |state, received| {
            let is_offline = received.is::<MetadataRequest>() && state.logs[1].is_empty();
            is_offline.then(|| without_leader(state, received, &[9]))
        });
        mock.with_state(|state| {
            state.logs.push(Vec::new());
            state.append(0, b"t-0");
        });
        let mut reader = start(&mock, line);
        let mut lines = reader.lines().lines();
        assert_eq!(lines.next().unwrap().unwrap(), "t-0");
        mock.with_state(|state| state.append(1, b"t-1"));
        assert_eq!(lines.next().unwrap().unwrap(), "t-1");
        let (code, _, err) = reader.output();
        assert!(code == 0 && err.contains("t-1: no leader: broker 9 is down"), "{err}");
    }
}

#[test]
fn records_without_a_key_avoid_an_offline_partition() {
    let mock = MockCluster::start(1, |state, received| {
        received.is::<MetadataRequest>().then(|| without_leader(state, received, &[9]))
    });
    mock.with_state(|state| state.logs.push(Vec::new()));
    let produce = |options: &str| {
        let mut writer = start(&mock, &format!("produce t -X batch.size=1 {options}"));
        writer.0.stdin.take().unwrap().write_all(b"a\nb\nc\nd\n").unwrap();
        writer.output()
    };
    let (code, _, err) = produce("-X delivery.timeout.ms=5000");
    assert!(code == 0 && err.contains("4 records to t-0"), "{err}");
    let (code, _, err) = produce("-p 0");
    assert!(code == 0 && !err.contains("t-1"), "{err}");
    let (code, _, err) = produce("-p 1 -X delivery.timeout.ms=1");
    assert!(code == 4 && err.contains("error: t-1 has no leader: broker 9 is down"), "{err}");
}

#[test]
fn any_number_of_partitions_may_move_at_once() {
    const PARTITIONS: usize = 150;
    let mut moves = 2;
    let mock = MockCluster::start(1, move |state, received| {
        (received.is::<FetchRequest>() && moves > 0).then(|| {
            moves -= 1;
            received.respond::<FetchRequest>(&fetch_response(state, received, NOT_LEADER))
        })
    });
    mock.with_state(|state| {
        state.logs = vec![Vec::new(); PARTITIONS];
        (0..PARTITIONS).for_each(|index| state.append(index, b"x"));
    });
    let began = Instant::now();
    let (code, out, err) = run(&mock, "consume t -e");
    assert_eq!((code, out.len()), (0, 2 * PARTITIONS), "{err}");
    assert!(began.elapsed() < Duration::from_secs(20), "one pause for all, not one for each");
}

#[test]
fn log_truncation_is_reported_and_consumption_resumes_there() {
    let mock = MockCluster::start(1, |state, received| {
        if received.is::<OffsetForLeaderEpochRequest>() {
            let end = EpochEndOffset::default().with_leader_epoch(0).with_end_offset(1);
            let topic = OffsetForLeaderTopicResult::default()
                .with_topic(TopicName(string("t")))
                .with_partitions(vec![end]);
            let response = OffsetForLeaderEpochResponse::default().with_topics(vec![topic]);
            return Some(received.respond::<OffsetForLeaderEpochRequest>(&response));
        }
        if !received.is::<FetchRequest>() {
            return None;
        }
        let request: FetchRequest = received.decode();
        let wanted = &request.topics[0].partitions[0];
        if wanted.fetch_offset == 2 && state.epoch == 0 {
            // An unclean election: the second record is lost, and another record gets its offset.
            state.epoch = 1;
            state.logs[0].truncate(1);
            state.append(0, b"c");
        }
        let is_old = wanted.current_leader_epoch < state.epoch;
        is_old.then(|| {
            received.respond::<FetchRequest>(&fetch_response(state, received, FENCED_LEADER_EPOCH))
        })
    });
    mock.with_state(|state| ["a", "b"].iter().for_each(|value| state.append(0, value.as_bytes())));
    let (code, out, err) = run(&mock, "consume t -o start -n 3");
    assert_eq!((code, &*out), (0, "a\nb\nc\n"), "{err}");
    assert!(err.contains("t-0: the records 1 to 1 were lost with a leader"), "{err}");
}

#[test]
fn produce_requests_respect_the_size_limit() {
    const MAX_BYTES: usize = 50_000;
    let mock = MockCluster::start(1, |_, received| {
        if received.is::<ProduceRequest>() {
            let request: ProduceRequest = received.decode();
            let data = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
            let bytes: usize = data.map(|data| data.records.as_ref().unwrap().len()).sum();
            assert!(bytes <= MAX_BYTES, "{bytes}");
        }
        None
    });
    mock.with_state(|state| state.logs = vec![Vec::new(); 30]);
    let mut writer =
        start(&mock, &format!("produce t --input json -X max.request.size={MAX_BYTES}"));
    let mut stdin = writer.0.stdin.take().unwrap();
    let value = "x".repeat(9_000);
    for partition in 0..30 {
        writeln!(stdin, "{{\"partition\":{partition},\"value\":\"{value}\"}}").unwrap();
    }
    drop(stdin);
    let (code, _, err) = writer.output();
    assert_eq!(code, 0, "{err}");
    assert!(mock.with_state(|state| state.logs.iter().all(|log| log.len() == 1)));
}

#[test]
fn keys_follow_the_number_of_partitions() {
    let mock = MockCluster::start(1, no_script);
    let mut writer = start(&mock, "produce t -k : -X metadata.max.age.ms=0");
    let mut stdin = writer.0.stdin.take().unwrap();
    stdin.write_all(b"foobar:1\n").unwrap();
    mock.wait_until("the first record is produced", |state| state.logs[0].len() == 1);
    mock.with_state(|state| state.logs.resize(4, Vec::new()));
    stdin.write_all(b"foobar:2\n").unwrap();
    drop(stdin);
    assert_eq!(writer.output().0, 0);
    // murmur2("foobar") is -790332482; without its sign, that is 2 modulo 4.
    assert_eq!(mock.with_state(|state| state.logs[2].len()), 1);
}

#[test]
fn a_group_is_found_while_its_coordinator_moves() {
    let mut errors = vec![LOADING, NOT_COORDINATOR];
    let mock = MockCluster::start(2, move |state, received| {
        if received.is::<DescribeGroupsRequest>() {
            let code = errors.pop()?;
            state.leader = 2;
            let group = DescribedGroup::default().with_error_code(code);
            let response = DescribeGroupsResponse::default().with_groups(vec![group]);
            return Some(received.respond::<DescribeGroupsRequest>(&response));
        }
        if received.is::<DeleteGroupsRequest>() {
            let is_first = state.count(ApiKey::DeleteGroups) == 1;
            let code = if is_first { NOT_COORDINATOR } else { 0 };
            let result = DeletableGroupResult::default().with_error_code(code);
            let response = DeleteGroupsResponse::default().with_results(vec![result]);
            return Some(received.respond::<DeleteGroupsRequest>(&response));
        }
        None
    });
    let (code, out, err) = run(&mock, "group describe g --format tsv");
    assert_eq!((code, out.starts_with("g\tEmpty\t")), (0, true), "{out}{err}");
    let (code, _, err) = run(&mock, "group delete g --yes");
    assert_eq!(code, 0, "{err}");
    assert_eq!(mock.with_state(|state| state.count(ApiKey::DeleteGroups)), 2);
}

#[test]
fn a_controller_change_is_followed() {
    let mock = MockCluster::start(2, |state, received| {
        received.is::<CreateTopicsRequest>().then(|| {
            let code = if received.broker == state.controller { 0 } else { NOT_CONTROLLER };
            let topic = CreatableTopicResult::default()
                .with_name(TopicName(string("t")))
                .with_error_code(code);
            let response = CreateTopicsResponse::default().with_topics(vec![topic]);
            received.respond::<CreateTopicsRequest>(&response)
        })
    });
    mock.with_state(|state| state.controller = 2);
    let (code, _, err) = run(&mock, "topic create t");
    assert_eq!(code, 0, "{err}");
    let created = mock.with_state(|state| {
        let received = state.requests.iter().filter(|(_, api)| *api == ApiKey::CreateTopics);
        received.map(|(broker, _)| *broker).collect::<Vec<i32>>()
    });
    assert_eq!(created, [1, 2]);
}

#[test]
fn a_config_change_is_repeated_after_a_controller_change() {
    let mut code = NOT_CONTROLLER;
    let mock = MockCluster::start(1, move |_, received| {
        received.is::<IncrementalAlterConfigsRequest>().then(|| {
            let result =
                AlterConfigsResourceResponse::default().with_error_code(std::mem::take(&mut code));
            let response = IncrementalAlterConfigsResponse::default().with_responses(vec![result]);
            received.respond::<IncrementalAlterConfigsRequest>(&response)
        })
    });
    let (code, _, err) = run(&mock, "config set --broker default log.retention.ms=1000");
    assert_eq!(code, 0, "{err}");
    assert_eq!(mock.with_state(|state| state.count(ApiKey::IncrementalAlterConfigs)), 2);
}

#[test]
fn users_are_changed_by_the_controller() {
    let mock = MockCluster::start(2, |state, received| {
        received.is::<AlterUserScramCredentialsRequest>().then(|| {
            let code = if received.broker == state.controller { 0 } else { NOT_CONTROLLER };
            let user = AlterUserScramCredentialsResult::default().with_error_code(code);
            let response = AlterUserScramCredentialsResponse::default().with_results(vec![user]);
            received.respond::<AlterUserScramCredentialsRequest>(&response)
        })
    });
    mock.with_state(|state| state.controller = 2);
    let mut setting = start(&mock, "user set ann");
    setting.0.stdin.take().unwrap().write_all(b"geheim\n").unwrap();
    let (code, _, err) = setting.output();
    assert_eq!(code, 0, "{err}");
}

#[test]
fn the_client_honours_the_throttle_time() {
    const THROTTLE_TIME: Duration = Duration::from_millis(200);
    let mut responded: Option<Instant> = None;
    let mock = MockCluster::start(1, move |state, received| {
        if !received.is::<MetadataRequest>() {
            return None;
        }
        if let Some(responded) = responded {
            assert!(received.received_at.duration_since(responded) >= THROTTLE_TIME, "too soon");
        }
        responded = Some(Instant::now());
        let response = metadata(state).with_throttle_time_ms(200);
        Some(received.respond::<MetadataRequest>(&response))
    });
    let (code, _, err) = run(&mock, "topic list");
    assert_eq!(code, 0, "{err}");
    assert!(mock.with_state(|state| state.count(ApiKey::Metadata)) > 1);
}

#[test]
fn health_reports_a_failure_that_happens_while_it_checks_the_brokers() {
    let mock = MockCluster::start(2, |state, received| {
        if received.broker == 2 {
            state.leader = -1;
        }
        None
    });
    let (code, out, err) = run(&mock, "cluster health");
    assert!(code != 0 && out.contains("no leader for partitions 0"), "{code} {out} {err}");
}

#[test]
fn without_a_balancer_commands_use_metadata_and_may_stop_never_says_yes() {
    let mock = MockCluster::start(2, |_, _| None);
    let (code, out, err) = run(&mock, "broker list --format tsv");
    assert_eq!((code, out.lines().count()), (0, 2), "{err}");
    for (line, expected, message) in [
        ("broker drain 1 --dry-run", 0, "dry run"),
        ("broker drain 1 --maintenance", 2, "needs broker states"),
        ("broker resume 1", 0, "no broker states"),
        ("broker may-stop 1", 1, "UNSUPPORTED"),
        ("broker remove 9 --dry-run", 0, "or never joined"),
        ("broker remove 1 2 --yes", 2, "one broker at a time"),
    ] {
        let (code, _, err) = run(&mock, line);
        assert!(code == expected && err.contains(message), "{line}: {code} {err}");
    }
}

#[test]
fn a_move_waits_until_every_broker_shows_the_new_isr() {
    fn polls_of_broker_2(state: &default_handlers::MockState) -> usize {
        state.requests.iter().filter(|request| **request == (2, ApiKey::Metadata)).count()
    }
    let mock = MockCluster::start(2, |state, received| {
        let has_moved = state.count(ApiKey::AlterPartitionReassignments) > 0;
        if !received.is::<MetadataRequest>() || !has_moved {
            return None;
        }
        let mut response = metadata(state);
        let partition = &mut response.topics[0].partitions[0];
        partition.replica_nodes.push(BrokerId(2));
        if received.broker == 1 || polls_of_broker_2(state) >= 3 {
            partition.isr_nodes.push(BrokerId(2));
        }
        Some(received.respond::<MetadataRequest>(&response))
    });
    let (code, _, err) = run(&mock, "partition move t --to 1,2 --wait");
    assert_eq!((code, err.as_str()), (0, "the reassignment is complete\n"));
    assert!(mock.with_state(|state| polls_of_broker_2(state) >= 3));
}

#[test]
fn a_group_without_a_coordinator_fails_at_the_timeout() {
    // Each mock recovers after more retries than fit in the timeout, so waiting too long succeeds.
    let not_found = MockCluster::start(1, |state, received| {
        let response =
            FindCoordinatorResponse::default().with_error_code(COORDINATOR_NOT_AVAILABLE);
        (received.is::<FindCoordinatorRequest>() && state.count(ApiKey::FindCoordinator) < 12)
            .then(|| received.respond::<FindCoordinatorRequest>(&response))
    });
    let not_joined = MockCluster::start(1, |state, received| {
        let response = JoinGroupResponse::default().with_error_code(NOT_COORDINATOR);
        (received.is::<JoinGroupRequest>() && state.count(ApiKey::JoinGroup) < 50)
            .then(|| received.respond::<JoinGroupRequest>(&response))
    });
    let line = "consume t -g g -e --timeout 3s";
    for consumer in [start(&not_found, line), start(&not_joined, line)] {
        let (code, _, err) = consumer.output();
        assert!(code == 1 && err.contains("COORDINATOR_NOT_AVAILABLE"), "{code} {err}");
    }
}

#[test]
fn a_config_is_explained_without_a_broker() {
    let mut mock = MockCluster::start(1, no_script);
    mock.stop(1);
    for (line, expected, text) in [
        ("config explain retention.ms", 0, "= 604800000\n  for topics, from the default"),
        ("config explain node.id", 0, "warning: showing the default"),
        ("config explain retention.mz", 1, "did you mean \"retention.ms\""),
        ("config explain retention.ms --topic t", 4, "UNREACHABLE"),
        ("config explain node.id --format json", 4, "UNREACHABLE"),
    ] {
        let (code, out, err) = run(&mock, line);
        let printed = out + &err;
        assert!(code == expected && printed.contains(text), "{line}: {code} {printed}");
    }
}

/// Broker 1, whose first `responses` Metadata responses show `t` on broker `replica` and without a leader.
fn leaderless(replica: i32, responses: usize) -> MockCluster {
    MockCluster::start(1, move |state, received| {
        let mut response = metadata(state);
        let partition = &mut response.topics[0].partitions[0];
        partition.leader_id = BrokerId(-1);
        partition.replica_nodes = vec![BrokerId(replica)];
        (received.is::<MetadataRequest>() && state.count(ApiKey::Metadata) <= responses)
            .then(|| received.respond::<MetadataRequest>(&response))
    })
}

#[test]
fn health_reports_a_missing_leader_only_if_it_stays_missing() {
    let (code, out, err) = run(&leaderless(1, 8), "cluster health");
    assert_eq!(code, 0, "{out}{err}");
    let (code, out, err) = run(&leaderless(1, usize::MAX), "cluster health");
    assert!(code == 3 && out.contains("no leader"), "{code} {out}{err}");
}

#[test]
fn the_preview_of_an_unclean_election_says_if_no_replica_runs() {
    for (replica, expected) in [(1, "the remaining replica"), (2, "no replica is running")] {
        let mock = leaderless(replica, usize::MAX);
        let (_, out, err) = run(&mock, "partition elect --unclean --dry-run t");
        assert!(out.contains(expected), "{out}{err}");
    }
}
