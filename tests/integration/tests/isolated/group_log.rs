//! Tests that the log reports expired offsets, oversized groups and the member that blocks a rebalance.

use ottla_harness::blocking::TestCluster;
use ottla_integration::group::{JOIN_GROUP, Member, OFFSET_COMMIT, REBALANCE_IN_PROGRESS, join};
use ottla_integration::{log_capture, wait_until};
use serde_json::{Value, json};
use tracing_subscriber::filter::LevelFilter;

const LEAVE_GROUP: i16 = 13;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
const CONSUMER_GROUP_HEARTBEAT: i16 = 68;
const SHARE_GROUP_HEARTBEAT: i16 = 76;

fn start() -> (TestCluster, [Member; 2]) {
    log_capture::init(LevelFilter::INFO);
    let cluster = TestCluster::start().unwrap();
    let mut members = [Member::open(cluster.bootstrap()), Member::open(cluster.bootstrap())];
    members[0].find_coordinator();
    (cluster, members)
}

fn leave(member: &mut Member, joined: &Value) {
    let body = json!({"GroupId": "g", "MemberId": joined["MemberId"]});
    assert_eq!(member.0.call(LEAVE_GROUP, 1, &body)["ErrorCode"], 0);
}

fn assert_logged(joined: &Value, message: &str, reason: &str) {
    let id = joined["MemberId"].as_str().unwrap();
    let parts = [id, message, reason, "client_id=\"differential\"", "host=\"/127.0.0.1\""];
    let log = log_capture::text();
    let found = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(found, "{parts:?} is not among\n{log}");
}

#[test]
fn a_member_that_leaves_instead_of_rejoining_is_named() {
    run_in_own_process!();
    let (_cluster, [mut a, mut b]) = start();
    let alone = a.0.call(JOIN_GROUP, 2, &join(""));
    b.join("");
    wait_until("the rebalance", || (a.heartbeat(&alone) == REBALANCE_IN_PROGRESS).then_some(()));
    leave(&mut a, &alone);
    assert_logged(&alone, "member left the group", "waiting for this member to rejoin");
}

#[test]
fn a_member_that_misses_the_rebalance_timeout_is_named() {
    run_in_own_process!();
    let mut dynamic = join("");
    dynamic["RebalanceTimeoutMs"] = json!(50);
    let mut with_instance = dynamic.clone();
    with_instance["GroupInstanceId"] = json!("one");
    for (version, body, message) in
        [(2, &dynamic, "member timed out"), (5, &with_instance, "static member delayed")]
    {
        let (_cluster, [mut a, mut b]) = start();
        let alone = a.0.call(JOIN_GROUP, 2, &join(""));
        let joining = b.0.send(JOIN_GROUP, version, body);
        wait_until("the rebalance", || {
            (a.heartbeat(&alone) == REBALANCE_IN_PROGRESS).then_some(())
        });
        let leader = a.0.call(JOIN_GROUP, 2, &join(alone["MemberId"].as_str().unwrap()));
        let absent = b.0.receive(JOIN_GROUP, version, joining);
        // The group uses its members' longest timeout, so the short one applies only from here on.
        leave(&mut a, &leader);
        assert_eq!(a.0.call(JOIN_GROUP, 2, &dynamic)["ErrorCode"], 0);
        assert_logged(&absent, message, "did not rejoin within the rebalance timeout");
        assert_logged(&leader, "member left the group", "reason=\"LeaveGroup request\"");
    }
}

#[test]
fn expired_offsets_are_logged_once_per_group_and_not_in_a_replay() {
    run_in_own_process!();
    log_capture::init(LevelFilter::INFO);
    let builder = TestCluster::builder().config("offsets.retention.check.interval.ms", "50");
    let mut cluster = builder.topic("t", 2).disk().start_blocking().unwrap();
    let mut member = Member::open(cluster.bootstrap());
    member.find_coordinator();
    let partition =
        |id: i32| json!({"PartitionIndex": id, "CommittedOffset": 1, "CommittedMetadata": ""});
    let body = json!({
        "GroupId": "g",
        "GenerationIdOrMemberEpoch": -1,
        "MemberId": "",
        "RetentionTimeMs": 1,
        "Topics": [{"Name": "t", "Partitions": [partition(0), partition(1)]}],
    });
    let response = member.0.call(OFFSET_COMMIT, 2, &body);
    assert_eq!(response["Topics"][0]["Partitions"][0]["ErrorCode"], 0, "{response}");
    wait_until("the offsets to expire", || (member.committed() == -1).then_some(()));
    cluster.restart().unwrap();
    assert_eq!(Member::open(cluster.bootstrap()).committed(), -1);
    let log = log_capture::text();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("offsets expired")).collect();
    assert_eq!(lines.len(), 1, "{log}");
    for part in ["group=\"g\"", "count=2", "offsets.retention.minutes"] {
        assert!(lines[0].contains(part), "{part} is not in {lines:?}");
    }
}

fn set_config(member: &mut Member, (kind, name): (i8, &str), key: &str, value: &str) {
    let configs = json!([{"Name": key, "ConfigOperation": 0, "Value": value}]);
    let resource = json!({"ResourceType": kind, "ResourceName": name, "Configs": configs});
    let response = member.0.call(INCREMENTAL_ALTER_CONFIGS, 1, &json!({"Resources": [resource]}));
    assert_eq!(response["Responses"][0]["ErrorCode"], 0, "{response}");
}

/// The first heartbeat of a member of a consumer or share group.
fn first_heartbeat(member: &mut Member, key: i16, id: &str, topics: &[String]) -> Value {
    let mut body = json!({"GroupId": format!("g{key}"), "MemberId": id, "MemberEpoch": 0,
        "SubscribedTopicNames": topics});
    if key == CONSUMER_GROUP_HEARTBEAT {
        (body["RebalanceTimeoutMs"], body["TopicPartitions"]) = (json!(30_000), json!([]));
    }
    member.0.call(key, 1, &body)
}

#[test]
fn an_oversized_group_is_logged_once_and_forms_once_the_limit_is_raised() {
    run_in_own_process!();
    let (_cluster, [mut member, _]) = start();
    let topics: Vec<String> = (0..100).map(|index| format!("{index:050}")).collect();
    let mut id = String::new();
    for (limit, code) in [("4000", -1), ("4000", -1), ("40000", 0)] {
        set_config(&mut member, (2, "__consumer_offsets"), "max.message.bytes", limit);
        let joined = member.0.call(JOIN_GROUP, 2, &join(&id));
        id = joined["MemberId"].as_str().unwrap().to_owned();
        let assignments = json!([{"MemberId": id, "Assignment": "aa".repeat(5_000)}]);
        assert_eq!(member.sync(&joined, assignments)["ErrorCode"], code, "{limit}");
        for key in [CONSUMER_GROUP_HEARTBEAT, SHARE_GROUP_HEARTBEAT] {
            assert_eq!(first_heartbeat(&mut member, key, "a", &topics)["ErrorCode"], code, "{key}");
        }
    }
    let log = log_capture::text();
    for group in ["g", "g68", "g76"] {
        let parts = [&format!("group={group:?}"), "bytes=5", "limit=4000", "max.message.bytes"];
        let lines = log.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
        assert_eq!(lines.count(), 1, "{log}");
    }
}

#[test]
fn a_dynamic_assignment_interval_applies_to_a_loaded_group() {
    run_in_own_process!();
    const KEY: &str = "group.consumer.assignment.interval.ms";
    for broker in ["", "1"] {
        let cluster = TestCluster::builder().config(KEY, "15000").start_blocking().unwrap();
        let mut member = Member::open(cluster.bootstrap());
        member.find_coordinator();
        let topics = ["t".to_owned()];
        let first = first_heartbeat(&mut member, CONSUMER_GROUP_HEARTBEAT, "a", &topics);
        set_config(&mut member, (4, broker), KEY, "0");
        let second = first_heartbeat(&mut member, CONSUMER_GROUP_HEARTBEAT, "b", &topics);
        assert!(
            second["MemberEpoch"].as_i64() > first["MemberEpoch"].as_i64(),
            "broker {broker:?}"
        );
    }
}
