//! Scenarios for the lifecycle of streams groups: StreamsGroupHeartbeat, StreamsGroupDescribe and
//! StreamsGroupTopologyDescriptionUpdate.
//!
//! The groups have no initial rebalance delay and an assignment interval of 0, so that no step depends on
//! time.

use anyhow::Result;
use serde_json::{Value, json};

use super::{BARRIER, Scenario, create_topic, wait_for_coordinator, wait_for_metadata};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("streams-wrong", invalid_requests),
    ("streams", two_threads),
    ("streams-static", static_threads),
];

const HEARTBEAT: &str = "StreamsGroupHeartbeat";

/// Configures a group to recompute its assignment immediately after every change.
fn configure_group(s: &mut Session, group: &str) -> Result<()> {
    // The topic already exists after the first call.
    let _once = create_topic(s, BARRIER, 1);
    wait_for_coordinator(s, group)?;
    let config = |name: &str| json!({"Name": name, "ConfigOperation": 0, "Value": "0"});
    let configs =
        [config("streams.assignment.interval.ms"), config("streams.initial.rebalance.delay.ms")];
    let resource = json!({"ResourceType": 32, "ResourceName": group, "Configs": configs});
    let change = json!({"Resources": [resource], "ValidateOnly": false});
    s.call_unrecorded("IncrementalAlterConfigs", 1, &change)?;
    wait_for_metadata(s)
}

fn heartbeat_body(group: &str, member: &str, epoch: i32) -> Value {
    json!({"GroupId": group, "MemberId": member, "MemberEpoch": epoch, "EndpointInformationEpoch": 0,
        "RebalanceTimeoutMs": -1})
}

fn with(mut body: Value, field: &str, value: Value) -> Value {
    body[field] = value;
    body
}

fn with_tasks(body: Value, partitions: &[i32]) -> Value {
    let tasks = match partitions {
        [] => json!([]),
        some => json!([{"SubtopologyId": "0", "Partitions": some}]),
    };
    let body = with(body, "ActiveTasks", tasks);
    with(with(body, "StandbyTasks", json!([])), "WarmupTasks", json!([]))
}

/// A topology with one source topic and one changelog topic.
fn topology(source: &str, changelog: &str) -> Value {
    let changelog =
        json!({"Name": changelog, "Partitions": 0, "ReplicationFactor": 1, "TopicConfigs": []});
    let subtopology = json!({"SubtopologyId": "0", "SourceTopics": [source], "SourceTopicRegex": [],
        "StateChangelogTopics": [changelog], "RepartitionSinkTopics": [],
        "RepartitionSourceTopics": [], "CopartitionGroups": []});
    json!({"Epoch": 0, "Subtopologies": [subtopology]})
}

fn join_body(group: &str, member: &str, topology: Value) -> Value {
    let body = with_tasks(heartbeat_body(group, member, 0), &[]);
    let body = with(with(body, "RebalanceTimeoutMs", 30_000.into()), "Topology", topology);
    with(with(body, "ProcessId", format!("of {member}").into()), "ClientTags", json!([]))
}

fn describe(s: &mut Session, label: &str, groups: &[&str]) -> Result<()> {
    let request = json!({"GroupIds": groups, "IncludeAuthorizedOperations": true});
    s.call(label, "StreamsGroupDescribe", 1, &request).map(drop)
}

fn invalid_requests(s: &mut Session) -> Result<()> {
    create_topic(s, "sw", 1)?;
    configure_group(s, "sw")?;
    s.compare_error_messages();
    let join = || join_body("sw", "m", topology("sw", "sw-c"));
    let mut counted = topology("sw", "sw-c");
    counted["Subtopologies"][0]["StateChangelogTopics"][0]["Partitions"] = 2.into();
    let mut matching = topology("sw", "sw-c");
    matching["Subtopologies"][0]["SourceTopicRegex"] = json!(["s.*"]);
    for (label, body) in [
        ("empty group id", with(join(), "GroupId", "".into())),
        ("empty member id", with(join(), "MemberId", "".into())),
        ("empty instance id", with(join(), "InstanceId", "".into())),
        ("empty rack id", with(join(), "RackId", "".into())),
        ("no rebalance timeout", with(join(), "RebalanceTimeoutMs", (-1).into())),
        ("no topology", with(join(), "Topology", Value::Null)),
        ("joins with tasks", with_tasks(join(), &[0])),
        ("one kind of tasks", with(heartbeat_body("sw", "m", 2), "ActiveTasks", json!([]))),
        ("changelog with a partition count", with(join(), "Topology", counted)),
        ("a regular expression", with(join(), "Topology", matching)),
        ("an internal topic", with(join(), "Topology", topology("__consumer_offsets", "sw-c"))),
        ("an invalid topic name", with(join(), "Topology", topology("a b", "sw-c"))),
        ("epoch -3", heartbeat_body("sw", "m", -3)),
        ("leaves for a while without an instance id", heartbeat_body("sw", "m", -2)),
        ("unknown group", heartbeat_body("sw", "m", 3)),
        ("leaves an unknown group", heartbeat_body("sw", "m", -1)),
    ] {
        s.call(label, HEARTBEAT, 1, &body)?;
    }
    describe(s, "unknown group", &["sw", ""])?;
    let described = json!({"GroupId": "sw", "MemberId": "m", "TopologyEpoch": 0,
        "TopologyDescription": {"Subtopologies": [], "GlobalStores": []}});
    s.call("a description", "StreamsGroupTopologyDescriptionUpdate", 0, &described).map(drop)
}

fn two_threads(s: &mut Session) -> Result<()> {
    create_topic(s, "st", 2)?;
    create_topic(s, "st-c", 2)?;
    configure_group(s, "st")?;
    s.compare_error_messages();
    let join = |member| join_body("st", member, topology("st", "st-c"));
    s.call("a joins", HEARTBEAT, 1, &join("a"))?;
    s.call("a heartbeats", HEARTBEAT, 0, &heartbeat_body("st", "a", 2))?;
    describe(s, "one member", &["st"])?;
    let other = join_body("st", "x", topology("st", "st-d"));
    s.call("another topology", HEARTBEAT, 1, &other)?;
    s.call("b joins", HEARTBEAT, 1, &join("b"))?;
    s.call("a must revoke", HEARTBEAT, 1, &with_tasks(heartbeat_body("st", "a", 2), &[0, 1]))?;
    s.call("b waits", HEARTBEAT, 1, &heartbeat_body("st", "b", 3))?;
    describe(s, "while reconciling", &["st"])?;
    s.call("a has revoked", HEARTBEAT, 1, &with_tasks(heartbeat_body("st", "a", 2), &[0]))?;
    s.call("b gets the task", HEARTBEAT, 1, &heartbeat_body("st", "b", 3))?;
    describe(s, "two members", &["st"])?;
    s.call("an old epoch", HEARTBEAT, 1, &heartbeat_body("st", "a", 1))?;
    s.call("a future epoch", HEARTBEAT, 1, &heartbeat_body("st", "a", 9))?;
    s.call("an unknown task", HEARTBEAT, 1, &with_tasks(heartbeat_body("st", "a", 3), &[7]))?;
    s.call("nobody", HEARTBEAT, 1, &heartbeat_body("st", "nobody", 3))?;
    let request = json!({"StatesFilter": [], "TypesFilter": ["streams"]});
    s.call("list", "ListGroups", 5, &request)?;
    s.call("delete", "DeleteGroups", 2, &json!({"GroupsNames": ["st"]}))?;
    let end = with(heartbeat_body("st", "b", 3), "ShutdownApplication", true.into());
    s.call("the application ends", HEARTBEAT, 1, &end)?;
    s.call("a sees the shutdown", HEARTBEAT, 1, &heartbeat_body("st", "a", 3))?;
    s.call("b leaves", HEARTBEAT, 1, &heartbeat_body("st", "b", -1))?;
    s.call("a leaves", HEARTBEAT, 1, &heartbeat_body("st", "a", -1))?;
    describe(s, "empty", &["st"])?;
    s.call("delete, empty", "DeleteGroups", 2, &json!({"GroupsNames": ["st"]}))?;
    describe(s, "deleted", &["st"])
}

fn static_threads(s: &mut Session) -> Result<()> {
    create_topic(s, "ss", 1)?;
    create_topic(s, "ss-c", 1)?;
    configure_group(s, "ss")?;
    s.compare_error_messages();
    let with_instance = |body| with(with(body, "InstanceId", "i".into()), "ProcessId", "p".into());
    let join = |member| with_instance(join_body("ss", member, topology("ss", "ss-c")));
    s.call("a joins", HEARTBEAT, 1, &join("a"))?;
    s.call("b joins in its place", HEARTBEAT, 1, &join("b"))?;
    s.call("a leaves for a while", HEARTBEAT, 1, &with_instance(heartbeat_body("ss", "a", -2)))?;
    s.call("b joins", HEARTBEAT, 1, &join("b"))?;
    s.call("a comes back", HEARTBEAT, 1, &with_instance(heartbeat_body("ss", "a", 2)))?;
    describe(s, "b instead of a", &["ss"])?;
    s.call("b leaves", HEARTBEAT, 1, &with_instance(heartbeat_body("ss", "b", -1))).map(drop)
}
