//! Tests streams groups against running brokers.
//!
//! Covers the creation of internal topics, coordinator restarts, and the protocol's feature flag. The group
//! rules are tested in `coordinator/src/group/streams`, and a real application in `tests/compat/streams`.

use ottla_harness::blocking::TestCluster;
use ottla_integration::group::coordinator_of;
use ottla_integration::{Client, wait_until};
use serde_json::{Value, json};

const DELETE_GROUPS: i16 = 42;
const HEARTBEAT: i16 = 88;
const DESCRIBE: i16 = 89;
const MISSING_INTERNAL_TOPICS: i64 = 3;

fn heartbeat_body(epoch: i64) -> Value {
    json!({"GroupId": "g", "MemberId": "m", "MemberEpoch": epoch, "EndpointInformationEpoch": 0,
        "RebalanceTimeoutMs": -1})
}

/// The first heartbeat of a word count application on topic `t`.
fn join_body() -> Value {
    let changelog = json!({"Name": "g-counts-changelog", "Partitions": 0, "ReplicationFactor": 0,
        "TopicConfigs": [{"Key": "cleanup.policy", "Value": "compact"}]});
    let subtopology = json!({"SubtopologyId": "0", "SourceTopics": ["t"], "SourceTopicRegex": [],
        "StateChangelogTopics": [changelog], "RepartitionSinkTopics": [],
        "RepartitionSourceTopics": [], "CopartitionGroups": []});
    let mut body = heartbeat_body(0);
    body["RebalanceTimeoutMs"] = 30_000.into();
    body["Topology"] = json!({"Epoch": 0, "Subtopologies": [subtopology]});
    for tasks in ["ActiveTasks", "StandbyTasks", "WarmupTasks", "ClientTags"] {
        body[tasks] = json!([]);
    }
    body["ProcessId"] = "p".into();
    body
}

#[test]
fn an_application_gets_its_topics_and_tasks_and_keeps_them_over_a_restart() {
    let mut cluster = TestCluster::builder()
        .topic("t", 2)
        .config("group.streams.initial.rebalance.delay.ms", "0")
        .disk()
        .start_blocking()
        .unwrap();
    let joined = wait_until("a coordinator", || {
        let (_, address) = coordinator_of(cluster.bootstrap())?;
        let joined = Client::open(&address).call(HEARTBEAT, 1, &join_body());
        (joined["ErrorCode"] == 0).then_some(joined)
    });
    assert_eq!(joined["Status"][0]["StatusCode"], MISSING_INTERNAL_TOPICS, "{joined}");
    let mut epoch = joined["MemberEpoch"].as_i64().unwrap();
    let response = wait_until("the tasks", || {
        let response = Client::open(cluster.bootstrap()).call(HEARTBEAT, 1, &heartbeat_body(epoch));
        epoch = response["MemberEpoch"].as_i64().unwrap();
        (response["ActiveTasks"][0]["Partitions"] == json!([0, 1])).then_some(response)
    });
    assert_eq!(response["Status"], json!([]), "{response}");
    cluster.restart().unwrap();
    let again = wait_until("the coordinator", || {
        let answer = Client::open(cluster.bootstrap()).call(HEARTBEAT, 1, &heartbeat_body(epoch));
        (answer["ErrorCode"] != 14).then_some(answer)
    });
    assert_eq!((&again["ErrorCode"], &again["MemberEpoch"]), (&json!(0), &json!(epoch)), "{again}");
    assert_eq!(again["ActiveTasks"], Value::Null, "nothing has changed");
    let asked = json!({"GroupIds": ["g"], "IncludeAuthorizedOperations": false});
    let described = Client::open(cluster.bootstrap()).call(DESCRIBE, 1, &asked);
    let group = &described["Groups"][0];
    assert_eq!(
        (&group["GroupState"], &group["AssignorName"]),
        (&json!("Stable"), &json!("sticky"))
    );
    Client::open(cluster.bootstrap()).call(HEARTBEAT, 1, &heartbeat_body(-1));
    let deleted =
        Client::open(cluster.bootstrap()).call(DELETE_GROUPS, 2, &json!({"GroupsNames": ["g"]}));
    assert_eq!(deleted["Results"][0]["ErrorCode"], 0, "{deleted}");
}
