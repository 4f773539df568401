//! Streams groups over the wire of running brokers.
//!
//! Owns: what only whole brokers show: internal topics that are made, a group that outlives its coordinator's
//! restart, the feature that stands for the protocol. Never: the rules of a group
//! (`coordinator/src/group/streams`), or a real application's (`tests/compat/streams`).

use ottla_harness::blocking::TestCluster;
use ottla_integration::group::coordinator_of;
use ottla_integration::{Client, until};
use serde_json::{Value, json};

const DELETE_GROUPS: i16 = 42;
const HEARTBEAT: i16 = 88;
const DESCRIBE: i16 = 89;
const MISSING_INTERNAL_TOPICS: i64 = 3;

fn beat(epoch: i64) -> Value {
    json!({"GroupId": "g", "MemberId": "m", "MemberEpoch": epoch, "EndpointInformationEpoch": 0,
        "RebalanceTimeoutMs": -1})
}

/// Counts the words of `t`.
fn joining() -> Value {
    let changelog = json!({"Name": "g-counts-changelog", "Partitions": 0, "ReplicationFactor": 0,
        "TopicConfigs": [{"Key": "cleanup.policy", "Value": "compact"}]});
    let subtopology = json!({"SubtopologyId": "0", "SourceTopics": ["t"], "SourceTopicRegex": [],
        "StateChangelogTopics": [changelog], "RepartitionSinkTopics": [],
        "RepartitionSourceTopics": [], "CopartitionGroups": []});
    let mut body = beat(0);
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
    let joined = until("a coordinator", || {
        let (_, address) = coordinator_of(cluster.bootstrap())?;
        let joined = Client::open(&address).ask(HEARTBEAT, 1, &joining());
        (joined["ErrorCode"] == 0).then_some(joined)
    });
    assert_eq!(joined["Status"][0]["StatusCode"], MISSING_INTERNAL_TOPICS, "{joined}");
    let mut epoch = joined["MemberEpoch"].as_i64().unwrap();
    let told = until("the tasks", || {
        let told = Client::open(cluster.bootstrap()).ask(HEARTBEAT, 1, &beat(epoch));
        epoch = told["MemberEpoch"].as_i64().unwrap();
        (told["ActiveTasks"][0]["Partitions"] == json!([0, 1])).then_some(told)
    });
    assert_eq!(told["Status"], json!([]), "{told}");
    cluster.restart().unwrap();
    let again = until("the coordinator", || {
        let answer = Client::open(cluster.bootstrap()).ask(HEARTBEAT, 1, &beat(epoch));
        (answer["ErrorCode"] != 14).then_some(answer)
    });
    assert_eq!((&again["ErrorCode"], &again["MemberEpoch"]), (&json!(0), &json!(epoch)), "{again}");
    assert_eq!(again["ActiveTasks"], Value::Null, "nothing has changed");
    let asked = json!({"GroupIds": ["g"], "IncludeAuthorizedOperations": false});
    let described = Client::open(cluster.bootstrap()).ask(DESCRIBE, 1, &asked);
    let group = &described["Groups"][0];
    assert_eq!(
        (&group["GroupState"], &group["AssignorName"]),
        (&json!("Stable"), &json!("sticky"))
    );
    Client::open(cluster.bootstrap()).ask(HEARTBEAT, 1, &beat(-1));
    let deleted =
        Client::open(cluster.bootstrap()).ask(DELETE_GROUPS, 2, &json!({"GroupsNames": ["g"]}));
    assert_eq!(deleted["Results"][0]["ErrorCode"], 0, "{deleted}");
}
