//! Scenarios for the consumer group protocol: ConsumerGroupHeartbeat, ConsumerGroupDescribe, classic group
//! and offset requests sent to such a group, and migration between the two protocols.
//!
//! The groups have an assignment interval of 0, so that no step depends on time.

use anyhow::Result;
use serde_json::{Value, json};

use super::{BARRIER, Scenario, create_topic, versions, wait_for_coordinator, wait_for_metadata};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("consumers-wrong", invalid_requests),
    ("consumers", two_consumers),
    ("consumers-static", static_consumers),
    ("consumers-offsets", offsets),
    ("consumers-seen-by-classic-requests", classic_requests),
    ("consumers-upgrade", upgrade),
];

const HEARTBEAT: &str = "ConsumerGroupHeartbeat";

/// Configures a group to recompute its assignment immediately after every change.
fn configure_group(s: &mut Session, group: &str) -> Result<()> {
    // The topic already exists after the first call.
    let _once = create_topic(s, BARRIER, 1);
    wait_for_coordinator(s, group)?;
    let config =
        json!({"Name": "consumer.assignment.interval.ms", "ConfigOperation": 0, "Value": "0"});
    let resource = json!({"ResourceType": 32, "ResourceName": group, "Configs": [config]});
    let change = json!({"Resources": [resource], "ValidateOnly": false});
    s.call_unrecorded("IncrementalAlterConfigs", 1, &change)?;
    wait_for_metadata(s)
}

fn heartbeat_body(group: &str, member: &str, epoch: i32) -> Value {
    json!({"GroupId": group, "MemberId": member, "MemberEpoch": epoch, "RebalanceTimeoutMs": -1})
}

fn with(mut body: Value, field: &str, value: Value) -> Value {
    body[field] = value;
    body
}

fn join_body(group: &str, member: &str, topics: &[&str]) -> Value {
    let body = with(heartbeat_body(group, member, 0), "RebalanceTimeoutMs", 30_000.into());
    with(with(body, "SubscribedTopicNames", json!(topics)), "TopicPartitions", json!([]))
}

fn with_owned(body: Value, topic: &str, partitions: &[i32]) -> Value {
    with(body, "TopicPartitions", json!([{"TopicId": topic, "Partitions": partitions}]))
}

fn describe(s: &mut Session, label: &str, groups: &[&str]) -> Result<()> {
    let request = json!({"GroupIds": groups, "IncludeAuthorizedOperations": true});
    s.call(label, "ConsumerGroupDescribe", 1, &request).map(drop)
}

fn invalid_requests(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "cw", 1)?;
    configure_group(s, "cw")?;
    s.compare_error_messages();
    for v in versions(HEARTBEAT).iter() {
        let join = || join_body("cw", "m", &["cw"]);
        for (label, body) in [
            ("empty group id", join_body("", "m", &["cw"])),
            ("empty instance id", with(join(), "InstanceId", "".into())),
            ("empty rack id", with(join(), "RackId", "".into())),
            ("no rebalance timeout", with(join(), "RebalanceTimeoutMs", (-1).into())),
            ("joins with partitions", with_owned(join(), &id, &[0])),
            ("no topics", with(join(), "SubscribedTopicNames", Value::Null)),
            ("epoch -3", heartbeat_body("cw", "m", -3)),
            ("leaves for a while without an instance id", heartbeat_body("cw", "m", -2)),
            ("unknown assignor", with(join(), "ServerAssignor", "best".into())),
            ("unknown group", heartbeat_body("cw", "m", 3)),
            ("leaves an unknown group", heartbeat_body("cw", "m", -1)),
            ("heartbeat without a member id", heartbeat_body("cw", "", 3)),
        ] {
            s.call(label, HEARTBEAT, v, &body)?;
        }
        if v >= 1 {
            s.call("joins without a member id", HEARTBEAT, v, &join_body("cw", "", &["cw"]))?;
        }
    }
    let no_partitions = with(join_body("cw", "m", &["cw"]), "TopicPartitions", Value::Null);
    s.call("names no partitions", HEARTBEAT, 1, &no_partitions)?;
    s.call_unrecorded(HEARTBEAT, 1, &heartbeat_body("cw", "m", -1))?;
    s.call_unrecorded("DeleteGroups", 2, &json!({"GroupsNames": ["cw"]}))?;
    describe(s, "unknown group", &["cw", "", "cw"])?;
    s.call("nothing", "ConsumerGroupDescribe", 0, &json!({"GroupIds": []})).map(drop)
}

fn two_consumers(s: &mut Session) -> Result<()> {
    let (id, other) = (create_topic(s, "ct", 4)?, create_topic(s, "cu", 1)?);
    configure_group(s, "ct")?;
    s.compare_error_messages();
    let topics = ["ct"];
    s.call("a joins", HEARTBEAT, 1, &join_body("ct", "a", &topics))?;
    s.call("a heartbeats", HEARTBEAT, 1, &heartbeat_body("ct", "a", 2))?;
    describe(s, "one member", &["ct"])?;
    s.call("b joins", HEARTBEAT, 0, &join_body("ct", "b", &topics))?;
    s.call("a must revoke", HEARTBEAT, 1, &heartbeat_body("ct", "a", 2))?;
    s.call("b waits", HEARTBEAT, 1, &heartbeat_body("ct", "b", 3))?;
    describe(s, "while reconciling", &["ct"])?;
    s.call(
        "a has all",
        HEARTBEAT,
        1,
        &with_owned(heartbeat_body("ct", "a", 2), &id, &[0, 1, 2, 3]),
    )?;
    s.call("a has revoked", HEARTBEAT, 1, &with_owned(heartbeat_body("ct", "a", 2), &id, &[0, 1]))?;
    s.call("b gets the partitions", HEARTBEAT, 1, &heartbeat_body("ct", "b", 3))?;
    describe(s, "two members", &["ct"])?;
    s.call("an old epoch", HEARTBEAT, 1, &heartbeat_body("ct", "a", 1))?;
    s.call("a future epoch", HEARTBEAT, 1, &heartbeat_body("ct", "a", 4))?;
    s.call(
        "the previous epoch",
        HEARTBEAT,
        1,
        &with_owned(heartbeat_body("ct", "a", 2), &id, &[0]),
    )?;
    let full = join_body("ct", "a", &["ct", "cu"]);
    let full = with_owned(with(full, "MemberEpoch", 3.into()), &id, &[0, 1]);
    s.call("a wants another topic, too", HEARTBEAT, 1, &full)?;
    s.call(
        "a reports its partitions",
        HEARTBEAT,
        1,
        &with_owned(heartbeat_body("ct", "a", 3), &other, &[0]),
    )?;
    describe(s, "two topics", &["ct"])?;
    s.call(
        "a has another rack",
        HEARTBEAT,
        1,
        &with(heartbeat_body("ct", "a", 4), "RackId", "r".into()),
    )?;
    s.call("nobody", HEARTBEAT, 1, &heartbeat_body("ct", "nobody", 3))?;
    s.call("nobody leaves", HEARTBEAT, 1, &heartbeat_body("ct", "nobody", -1))?;
    for v in versions("ListGroups").iter() {
        s.call("list", "ListGroups", v, &json!({"StatesFilter": []}))?;
    }
    for filter in ["consumer", "Classic", "other"] {
        let request = json!({"StatesFilter": [], "TypesFilter": [filter]});
        s.call(&format!("list {filter}"), "ListGroups", 5, &request)?;
    }
    s.call("delete", "DeleteGroups", 2, &json!({"GroupsNames": ["ct"]}))?;
    s.call("b leaves", HEARTBEAT, 1, &heartbeat_body("ct", "b", -1))?;
    s.call("a leaves", HEARTBEAT, 1, &heartbeat_body("ct", "a", -1))?;
    describe(s, "empty", &["ct"])?;
    s.call("delete, empty", "DeleteGroups", 2, &json!({"GroupsNames": ["ct"]}))?;
    describe(s, "deleted", &["ct"])
}

fn static_consumers(s: &mut Session) -> Result<()> {
    create_topic(s, "cs", 2)?;
    configure_group(s, "cs")?;
    s.compare_error_messages();
    let with_instance = |body| with(body, "InstanceId", "i".into());
    s.call("a joins", HEARTBEAT, 1, &with_instance(join_body("cs", "a", &["cs"])))?;
    s.call("b joins in its place", HEARTBEAT, 1, &with_instance(join_body("cs", "b", &["cs"])))?;
    s.call("b heartbeats", HEARTBEAT, 1, &with_instance(heartbeat_body("cs", "b", 2)))?;
    let unknown = with(heartbeat_body("cs", "a", 2), "InstanceId", "j".into());
    s.call("an unknown instance", HEARTBEAT, 1, &unknown)?;
    s.call("a leaves for a while", HEARTBEAT, 1, &with_instance(heartbeat_body("cs", "a", -2)))?;
    describe(s, "left for a while", &["cs"])?;
    s.call("b joins", HEARTBEAT, 1, &with_instance(join_body("cs", "b", &["cs"])))?;
    s.call("a comes back", HEARTBEAT, 1, &with_instance(heartbeat_body("cs", "a", 2)))?;
    s.call("a leaves", HEARTBEAT, 1, &with_instance(heartbeat_body("cs", "a", -1)))?;
    describe(s, "b instead of a", &["cs"])?;
    s.call("b leaves", HEARTBEAT, 1, &with_instance(heartbeat_body("cs", "b", -1))).map(drop)
}

fn offsets(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "co", 1)?;
    configure_group(s, "co")?;
    s.call("joins", HEARTBEAT, 1, &join_body("co", "a", &["co"]))?;
    let offset = json!({"PartitionIndex": 0, "CommittedOffset": 3, "CommittedMetadata": null});
    let topics = json!([{"Name": "co", "TopicId": id, "Partitions": [offset]}]);
    let members = [("itself", "a", 2), ("an old epoch", "a", 1), ("a future epoch", "a", 3)];
    let others = [("from outside", "", -1), ("nobody", "nobody", 2), ("without an epoch", "a", -1)];
    for (label, member, epoch) in members.into_iter().chain(others) {
        for v in versions("OffsetCommit").iter() {
            let body = json!({"GroupId": "co", "GenerationIdOrMemberEpoch": epoch, "MemberId": member, "Topics": topics});
            s.call(label, "OffsetCommit", v, &body)?;
        }
        for v in 9..=10 {
            let member = if member.is_empty() { Value::Null } else { member.into() };
            let group =
                json!({"GroupId": "co", "MemberId": member, "MemberEpoch": epoch, "Topics": null});
            s.call(label, "OffsetFetch", v, &json!({"Groups": [group]}))?;
        }
    }
    let delete =
        json!({"GroupId": "co", "Topics": [{"Name": "co", "Partitions": [{"PartitionIndex": 0}]}]});
    s.call("delete offsets", "OffsetDelete", 0, &delete)?;
    s.call("leaves", HEARTBEAT, 1, &heartbeat_body("co", "a", -1))?;
    s.call("delete offsets, empty", "OffsetDelete", 0, &delete)?;
    s.call("what is left", "OffsetFetch", 7, &json!({"GroupId": "co", "Topics": null})).map(drop)
}

fn classic_join_body(group: &str, member: &str) -> Value {
    // The metadata is a subscription to topic `up` only.
    let protocol = json!({"Name": "range", "Metadata": "00010000000100027570ffffffff00000000"});
    json!({"GroupId": group, "SessionTimeoutMs": 30000, "RebalanceTimeoutMs": 30000, "MemberId": member,
        "ProtocolType": "consumer", "Protocols": [protocol]})
}

fn classic_requests(s: &mut Session) -> Result<()> {
    create_topic(s, "cc", 2)?;
    configure_group(s, "cc")?;
    s.call("joins", HEARTBEAT, 1, &join_body("cc", "a", &["cc"]))?;
    let member = json!({"GroupId": "cc", "GenerationId": 2, "MemberId": "a"});
    s.call("heartbeat", "Heartbeat", 4, &member)?;
    let sync =
        with(with(member, "ProtocolType", "consumer".into()), "ProtocolName", "range".into());
    s.call("sync", "SyncGroup", 5, &with(sync, "Assignments", json!([])))?;
    s.compare_error_messages();
    for v in 5..=6 {
        s.call("describe", "DescribeGroups", v, &json!({"Groups": ["cc"]}))?;
    }
    let odd = with(classic_join_body("cc", "x"), "ProtocolType", "connect".into());
    s.call("another protocol", "JoinGroup", 9, &odd)?;
    s.call("leave", "LeaveGroup", 5, &json!({"GroupId": "cc", "Members": [{"MemberId": "a"}]}))?;
    s.call("leaves", HEARTBEAT, 1, &heartbeat_body("cc", "a", -1))?;
    describe(s, "empty", &["cc"]).map(drop)
}

/// A classic consumer joins, then a consumer of the new protocol joins and leaves.
fn upgrade(s: &mut Session) -> Result<()> {
    create_topic(s, "up", 2)?;
    configure_group(s, "up")?;
    let first = s.join_named("old joins", 3, &classic_join_body("up", ""), "old")?;
    let old = first["MemberId"].as_str().unwrap_or_default().to_owned();
    let both =
        concat!("0001", "00000001", "00027570", "00000002", "00000000", "00000001", "ffffffff");
    let sync = |generation: i32, assignment: Option<&str>| {
        let mine = assignment.map(|bytes| json!([{"MemberId": old, "Assignment": bytes}]));
        json!({"GroupId": "up", "GenerationId": generation, "MemberId": old, "ProtocolType": "consumer",
            "ProtocolName": "range", "Assignments": mine.unwrap_or_else(|| json!([]))})
    };
    let heartbeat =
        |generation: i32| json!({"GroupId": "up", "GenerationId": generation, "MemberId": old});
    s.call("old syncs", "SyncGroup", 5, &sync(1, Some(both)))?;
    s.call("new joins", HEARTBEAT, 1, &join_body("up", "new", &["up"]))?;
    describe(s, "both", &["up"])?;
    s.call("old heartbeats", "Heartbeat", 4, &heartbeat(1))?;
    s.call("old joins again", "JoinGroup", 9, &classic_join_body("up", &old))?;
    s.call("old syncs again", "SyncGroup", 5, &sync(2, None))?;
    s.call("old heartbeats again", "Heartbeat", 4, &heartbeat(2))?;
    s.call("new heartbeats", HEARTBEAT, 1, &heartbeat_body("up", "new", 2))?;
    describe(s, "both are assigned", &["up"])?;
    s.call("new leaves", HEARTBEAT, 1, &heartbeat_body("up", "new", -1))?;
    s.call("the group is a classic one", "DescribeGroups", 6, &json!({"Groups": ["up"]}))?;
    s.call("old has to join", "Heartbeat", 4, &heartbeat(2))?;
    s.call("old leaves", "LeaveGroup", 5, &json!({"GroupId": "up", "Members": [{"MemberId": old}]}))
        .map(drop)
}
