//! Tests that the log reports expired offsets and names the classic group member that blocks a rebalance.
//!
//! It is a separate executable because it captures the whole process's log at `info`.

#![allow(clippy::unwrap_used, reason = "a test may panic on an unexpected error")]

use ottla_harness::blocking::TestCluster;
use ottla_integration::group::{JOIN_GROUP, Member, OFFSET_COMMIT, REBALANCE_IN_PROGRESS, join};
use ottla_integration::{log_capture, wait_until};
use serde_json::{Value, json};
use tracing_subscriber::filter::LevelFilter;

const LEAVE_GROUP: i16 = 13;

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
    let (_cluster, [mut a, mut b]) = start();
    let alone = a.0.call(JOIN_GROUP, 2, &join(""));
    b.join("");
    wait_until("the rebalance", || (a.heartbeat(&alone) == REBALANCE_IN_PROGRESS).then_some(()));
    leave(&mut a, &alone);
    assert_logged(&alone, "member left the group", "waiting for this member to rejoin");
}

#[test]
fn a_member_that_misses_the_rebalance_timeout_is_named() {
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
