//! Scenarios for FindCoordinator, OffsetCommit, OffsetFetch, OffsetDelete, ListGroups, DescribeGroups and
//! DeleteGroups.
//!
//! They use groups without members ("simple" groups). See `members` for groups with members.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Scenario, create_topic, versions, wait_for_coordinator};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("find-coordinator", find_coordinator),
    ("offset-commit", commit),
    ("offset-fetch", fetch),
    ("offset-delete", delete_offsets),
    ("describe-groups", describe),
    ("list-groups", list),
    ("delete-groups", delete_groups),
];

fn find_coordinator(s: &mut Session) -> Result<()> {
    wait_for_coordinator(s, "fc-group")?;
    for v in versions("FindCoordinator").iter() {
        let body = |key: &str, kind: i8| match v {
            ..=3 => json!({"Key": key, "KeyType": kind}),
            _ => json!({"CoordinatorKeys": [key], "KeyType": kind}),
        };
        s.call("group", "FindCoordinator", v, &body("fc-group", 0))?;
        s.call("empty group", "FindCoordinator", v, &body("", 0))?;
        if v >= 1 {
            s.call("unknown kind", "FindCoordinator", v, &body("x", 9))?;
            s.call("negative kind", "FindCoordinator", v, &body("x", -1))?;
        }
        if v >= 4 {
            s.call(
                "several",
                "FindCoordinator",
                v,
                &json!({"CoordinatorKeys": ["a", "b", "a"], "KeyType": 0}),
            )?;
            s.call("none", "FindCoordinator", v, &json!({"CoordinatorKeys": [], "KeyType": 0}))?;
        }
    }
    Ok(())
}

/// One topic's offsets to commit, by name and by id, so that one body serves every version.
fn topic_offsets(name: &str, id: &str, parts: &[(i32, i64, Value)]) -> Value {
    let parts: Vec<Value> = parts
        .iter()
        .map(|(p, offset, metadata)| {
            json!({"PartitionIndex": p, "CommittedOffset": offset, "CommittedLeaderEpoch": 0, "CommittedMetadata": metadata})
        })
        .collect();
    json!({"Name": name, "TopicId": id, "Partitions": parts})
}

fn commit(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "oc", 2)?;
    wait_for_coordinator(s, "oc-group")?;
    let unknown = "0123456789abcdef0123456789abcdef";
    for v in versions("OffsetCommit").iter() {
        let body = |group: &str, generation: i32, member: &str, topics: Value| json!({"GroupId": group, "GenerationIdOrMemberEpoch": generation, "MemberId": member, "Topics": topics});
        let group = format!("oc-group-{v}");
        let good = json!([topic_offsets("oc", &id, &[(0, 5, "note".into()), (1, 7, Value::Null)])]);
        let long = "m".repeat(5000);
        for (label, request) in [
            ("simple", body(&group, -1, "", good.clone())),
            ("with a generation", body(&group, 3, "", good.clone())),
            ("with a member", body(&group, 1, "nobody", good.clone())),
            ("member without generation", body(&group, -1, "nobody", good.clone())),
            ("unknown group with a member", body("oc-none", 1, "nobody", good.clone())),
            ("empty group id", body("", -1, "", good.clone())),
            (
                "long note",
                body(&group, -1, "", json!([topic_offsets("oc", &id, &[(0, 6, long.into())])])),
            ),
            (
                "negative offset",
                body(&group, -1, "", json!([topic_offsets("oc", &id, &[(0, -5, Value::Null)])])),
            ),
            (
                "unknown partition",
                body(&group, -1, "", json!([topic_offsets("oc", &id, &[(9, 5, Value::Null)])])),
            ),
            (
                "unknown topic",
                body(
                    &group,
                    -1,
                    "",
                    json!([topic_offsets("oc-none", unknown, &[(0, 5, Value::Null)])]),
                ),
            ),
            (
                "two topics",
                body(
                    &group,
                    -1,
                    "",
                    json!([
                        topic_offsets("oc", &id, &[(0, 8, Value::Null)]),
                        topic_offsets("oc-none", unknown, &[(0, 5, Value::Null)])
                    ]),
                ),
            ),
            ("none", body(&group, -1, "", json!([]))),
        ] {
            s.call(label, "OffsetCommit", v, &request)?;
        }
        if v >= 7 {
            let mut instance = body(&group, 1, "nobody", good);
            instance["GroupInstanceId"] = "i".into();
            s.call("instance", "OffsetCommit", v, &instance)?;
        }
        s.call("what is there", "OffsetFetch", 7, &json!({"GroupId": group, "Topics": null}))?;
    }
    Ok(())
}

/// Commits offsets 5 and 7 for the two partitions of a topic.
fn commit_offsets(s: &mut Session, group: &str, name: &str, id: &str) -> Result<()> {
    wait_for_coordinator(s, group)?;
    let topics = json!([topic_offsets(name, id, &[(0, 5, "note".into()), (1, 7, Value::Null)])]);
    let body = json!({"GroupId": group, "GenerationIdOrMemberEpoch": -1, "MemberId": "", "Topics": topics});
    s.call_unrecorded("OffsetCommit", 8, &body).map(drop)
}

fn fetch(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "of", 2)?;
    commit_offsets(s, "of-group", "of", &id)?;
    let unknown = "0123456789abcdef0123456789abcdef";
    for v in versions("OffsetFetch").iter() {
        let body = |group: &str, topics: Value| match v {
            ..=7 => json!({"GroupId": group, "Topics": topics}),
            _ => json!({"Groups": [{"GroupId": group, "Topics": topics}]}),
        };
        let topic_list = |name: &str, id: &str, parts: &[i32]| match v {
            ..=7 => json!([{"Name": name, "PartitionIndexes": parts}]),
            _ => json!([{"Name": name, "TopicId": id, "PartitionIndexes": parts}]),
        };
        s.call("both", "OffsetFetch", v, &body("of-group", topic_list("of", &id, &[0, 1])))?;
        s.call(
            "unknown partition",
            "OffsetFetch",
            v,
            &body("of-group", topic_list("of", &id, &[9])),
        )?;
        s.call(
            "unknown topic",
            "OffsetFetch",
            v,
            &body("of-group", topic_list("of-none", unknown, &[0])),
        )?;
        s.call("unknown group", "OffsetFetch", v, &body("of-nobody", topic_list("of", &id, &[0])))?;
        s.call("empty group id", "OffsetFetch", v, &body("", topic_list("of", &id, &[0])))?;
        s.call("no topics", "OffsetFetch", v, &body("of-group", json!([])))?;
        if v >= 2 {
            s.call("everything", "OffsetFetch", v, &body("of-group", Value::Null))?;
            s.call(
                "all offsets of an unknown group",
                "OffsetFetch",
                v,
                &body("of-nobody", Value::Null),
            )?;
        }
        if v >= 7 {
            let mut stable = body("of-group", topic_list("of", &id, &[0, 1]));
            stable["RequireStable"] = true.into();
            s.call("stable", "OffsetFetch", v, &stable)?;
        }
        if v >= 8 {
            let groups = json!({"Groups": [{"GroupId": "of-group", "Topics": null}, {"GroupId": "of-nobody", "Topics": null}]});
            s.call("two groups", "OffsetFetch", v, &groups)?;
            s.call("no groups", "OffsetFetch", v, &json!({"Groups": []}))?;
        }
        if v >= 9 {
            let member = |id: &str, epoch: i32| json!({"Groups": [{"GroupId": "of-group", "MemberId": id, "MemberEpoch": epoch, "Topics": null}]});
            s.call("member of a simple group", "OffsetFetch", v, &member("m", 3))?;
        }
    }
    Ok(())
}

fn delete_offsets(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "od", 2)?;
    commit_offsets(s, "od-group", "od", &id)?;
    let body = |group: &str, name: &str, parts: &[i32]| {
        let parts: Vec<Value> = parts.iter().map(|p| json!({"PartitionIndex": p})).collect();
        json!({"GroupId": group, "Topics": [{"Name": name, "Partitions": parts}]})
    };
    for (label, request) in [
        ("unknown group", body("od-nobody", "od", &[0])),
        ("empty group id", body("", "od", &[0])),
        ("unknown topic", body("od-group", "od-none", &[0])),
        ("unknown partition", body("od-group", "od", &[9])),
        ("one", body("od-group", "od", &[0])),
        ("again", body("od-group", "od", &[0])),
        ("none", json!({"GroupId": "od-group", "Topics": []})),
    ] {
        s.call(label, "OffsetDelete", 0, &request)?;
    }
    s.call("what is left", "OffsetFetch", 7, &json!({"GroupId": "od-group", "Topics": null}))?;
    Ok(())
}

fn describe(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "dg", 2)?;
    commit_offsets(s, "dg-group", "dg", &id)?;
    for v in versions("DescribeGroups").iter() {
        for operations in [false, true] {
            let body = |groups: &[&str]| match v {
                ..=2 => json!({"Groups": groups}),
                _ => json!({"Groups": groups, "IncludeAuthorizedOperations": operations}),
            };
            let label =
                |text: &str| format!("{text}{}", if operations { ", operations" } else { "" });
            s.call(&label("simple"), "DescribeGroups", v, &body(&["dg-group"]))?;
            s.call(&label("unknown"), "DescribeGroups", v, &body(&["dg-nobody"]))?;
            s.call(&label("empty id"), "DescribeGroups", v, &body(&[""]))?;
            s.call(&label("twice"), "DescribeGroups", v, &body(&["dg-group", "dg-group"]))?;
            s.call(&label("none"), "DescribeGroups", v, &body(&[]))?;
        }
    }
    Ok(())
}

fn list(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "lg", 2)?;
    commit_offsets(s, "lg-group", "lg", &id)?;
    for v in versions("ListGroups").iter() {
        s.call("all", "ListGroups", v, &json!({}))?;
        if v >= 4 {
            for states in
                [json!(["Empty"]), json!(["Stable"]), json!(["empty", "DEAD"]), json!(["Sleeping"])]
            {
                s.call(
                    &format!("states {states}"),
                    "ListGroups",
                    v,
                    &json!({"StatesFilter": states}),
                )?;
            }
        }
        if v >= 5 {
            for types in [json!(["classic"]), json!(["Consumer"]), json!(["share"]), json!(["odd"])]
            {
                s.call(&format!("types {types}"), "ListGroups", v, &json!({"TypesFilter": types}))?;
            }
        }
    }
    Ok(())
}

fn delete_groups(s: &mut Session) -> Result<()> {
    let id = create_topic(s, "xg", 2)?;
    for v in versions("DeleteGroups").iter() {
        let group = format!("xg-{v}");
        commit_offsets(s, &group, "xg", &id)?;
        let body = |groups: &[&str]| json!({"GroupsNames": groups});
        s.call("two, one unknown", "DeleteGroups", v, &body(&[&group, "xg-nobody"]))?;
        s.call("again", "DeleteGroups", v, &body(&[&group]))?;
        s.call("empty id", "DeleteGroups", v, &body(&[""]))?;
        s.call("none", "DeleteGroups", v, &body(&[]))?;
        s.call("what is left", "OffsetFetch", 7, &json!({"GroupId": group, "Topics": null}))?;
    }
    Ok(())
}
