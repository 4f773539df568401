//! Scenarios for classic groups with members: JoinGroup, SyncGroup, Heartbeat, LeaveGroup and offset commits.
//!
//! They cover a group's lifecycle at every version, with one member, two members and static members. Member
//! ids get aliases in join order, so that both brokers' transcripts are comparable.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Scenario, create_topic, versions, wait_for_coordinator};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("one-member", one_member),
    ("join-wrong", invalid_joins),
    ("unknown-members", unknown_members),
    ("two-members", two_members),
    ("static-members", static_members),
    ("full-group", inconsistent_protocols),
];

fn join(group: &str, member: &str) -> Value {
    json!({"GroupId": group, "SessionTimeoutMs": 30000, "RebalanceTimeoutMs": 30000, "MemberId": member,
        "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": "0001"}, {"Name": "rr", "Metadata": "02"}]})
}

fn sync(group: &str, generation: &Value, member: &str, assignments: Value) -> Value {
    json!({"GroupId": group, "GenerationId": generation, "MemberId": member, "ProtocolType": "consumer",
        "ProtocolName": "range", "Assignments": assignments})
}

fn heartbeat(group: &str, generation: &Value, member: &str) -> Value {
    json!({"GroupId": group, "GenerationId": generation, "MemberId": member})
}

/// Joins as a new member, in two steps from v4 on (KIP-394). Gives the member id an alias, and returns the id
/// and the last response.
fn join_new_member(s: &mut Session, v: i16, group: &str, name: &str) -> Result<(String, Value)> {
    let mut response = s.call("join", "JoinGroup", v, &join(group, ""))?;
    let mut id = response["MemberId"].as_str().unwrap_or_default().to_owned();
    if response["ErrorCode"] == 79 {
        s.set_alias(&id, name);
        response = s.call("join with the id", "JoinGroup", v, &join(group, &id))?;
        response["MemberId"].as_str().unwrap_or_default().clone_into(&mut id);
    }
    s.set_alias(&id, name);
    Ok((id, response))
}

fn one_member(s: &mut Session) -> Result<()> {
    let topic_id = create_topic(s, "gm", 1)?;
    for v in versions("JoinGroup").iter() {
        let group = format!("gm-{v}");
        wait_for_coordinator(s, &group)?;
        let (id, joined) = join_new_member(s, v, &group, "member")?;
        let generation = &joined["GenerationId"];
        let old = json!(generation.as_i64().unwrap_or(0) - 1);
        let assignments = json!([{"MemberId": id, "Assignment": "aabb"}]);
        let (sync_v, beat_v, leave_v) = (v.min(5), v.min(4), v.min(5));
        s.call(
            "heartbeat before the sync",
            "Heartbeat",
            beat_v,
            &heartbeat(&group, generation, &id),
        )?;
        s.call(
            "sync, old generation",
            "SyncGroup",
            sync_v,
            &sync(&group, &old, &id, assignments.clone()),
        )?;
        if sync_v >= 5 {
            let mut odd = sync(&group, generation, &id, assignments.clone());
            odd["ProtocolName"] = "other".into();
            s.call("sync, other protocol", "SyncGroup", sync_v, &odd)?;
            odd["ProtocolName"] = Value::Null;
            odd["ProtocolType"] = "other".into();
            s.call("sync, other type", "SyncGroup", sync_v, &odd)?;
        }
        s.call("describe before the sync", "DescribeGroups", 5, &json!({"Groups": [group]}))?;
        s.call("sync", "SyncGroup", sync_v, &sync(&group, generation, &id, assignments))?;
        s.call("sync again", "SyncGroup", sync_v, &sync(&group, generation, &id, json!([])))?;
        s.call("heartbeat", "Heartbeat", beat_v, &heartbeat(&group, generation, &id))?;
        s.call("heartbeat, old generation", "Heartbeat", beat_v, &heartbeat(&group, &old, &id))?;
        s.call(
            "describe",
            "DescribeGroups",
            5,
            &json!({"Groups": [group], "IncludeAuthorizedOperations": true}),
        )?;
        for commit_v in versions("OffsetCommit").iter() {
            let commit = |generation: &Value, member: &str| {
                json!({"GroupId": group, "GenerationIdOrMemberEpoch": generation, "MemberId": member, "Topics": [
                    {"Name": "gm", "TopicId": topic_id, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 3, "CommittedMetadata": null}]}]})
            };
            if v == 9 || commit_v == 8 {
                s.call("commit", "OffsetCommit", commit_v, &commit(generation, &id))?;
                s.call("commit, old generation", "OffsetCommit", commit_v, &commit(&old, &id))?;
                s.call("commit from outside", "OffsetCommit", commit_v, &commit(&json!(-1), ""))?;
            }
        }
        s.call("delete the group", "DeleteGroups", 2, &json!({"GroupsNames": [group]}))?;
        let delete = json!({"GroupId": group, "Topics": [{"Name": "gm", "Partitions": [{"PartitionIndex": 0}]}]});
        s.call("delete offsets", "OffsetDelete", 0, &delete)?;
        s.call("join again", "JoinGroup", v, &join(&group, &id))?;
        s.call("leave", "LeaveGroup", leave_v, &leave(leave_v, &group, &id, Value::Null))?;
        s.call("leave again", "LeaveGroup", leave_v, &leave(leave_v, &group, &id, Value::Null))?;
        s.call(
            "heartbeat after leaving",
            "Heartbeat",
            beat_v,
            &heartbeat(&group, generation, &id),
        )?;
        s.call("describe after", "DescribeGroups", 5, &json!({"Groups": [group]}))?;
    }
    s.call("list", "ListGroups", 5, &json!({})).map(drop)
}

fn leave(v: i16, group: &str, member: &str, instance: Value) -> Value {
    match v {
        ..=2 => json!({"GroupId": group, "MemberId": member}),
        _ => {
            json!({"GroupId": group, "Members": [{"MemberId": member, "GroupInstanceId": instance}]})
        }
    }
}

fn invalid_joins(s: &mut Session) -> Result<()> {
    wait_for_coordinator(s, "jw")?;
    for v in versions("JoinGroup").iter() {
        let changed = |field: &str, value: Value| {
            let mut body = join(&format!("jw-{v}"), "");
            body[field] = value;
            body
        };
        for (label, body) in [
            ("empty group id", changed("GroupId", "".into())),
            ("session too short", changed("SessionTimeoutMs", 1.into())),
            ("session too long", changed("SessionTimeoutMs", 100_000_000.into())),
            ("no protocols", changed("Protocols", json!([]))),
            ("no protocol type", changed("ProtocolType", "".into())),
            ("unknown member", changed("MemberId", "nobody".into())),
        ] {
            s.call(label, "JoinGroup", v, &body)?;
        }
    }
    Ok(())
}

fn unknown_members(s: &mut Session) -> Result<()> {
    wait_for_coordinator(s, "um")?;
    for v in versions("Heartbeat").iter() {
        for group in ["um", ""] {
            let label = |what: &str| format!("{what} of {group:?}");
            s.call(&label("heartbeat"), "Heartbeat", v, &heartbeat(group, &json!(1), "nobody"))?;
        }
    }
    for v in versions("SyncGroup").iter() {
        s.call("sync", "SyncGroup", v, &sync("um", &json!(1), "nobody", json!([])))?;
        s.call("sync, empty group id", "SyncGroup", v, &sync("", &json!(1), "nobody", json!([])))?;
    }
    for v in versions("LeaveGroup").iter() {
        s.call("leave", "LeaveGroup", v, &leave(v, "um", "nobody", Value::Null))?;
        s.call("leave, empty group id", "LeaveGroup", v, &leave(v, "", "nobody", Value::Null))?;
        if v >= 3 {
            s.call("leave, instance", "LeaveGroup", v, &leave(v, "um", "", "nobody".into()))?;
            s.call("leave, no members", "LeaveGroup", v, &json!({"GroupId": "um", "Members": []}))?;
        }
    }
    Ok(())
}

fn two_members(s: &mut Session) -> Result<()> {
    create_topic(s, "tm", 2)?;
    for v in [0, 1, 3, 4, 5, 7, 9] {
        let group = format!("tm-{v}");
        wait_for_coordinator(s, &group)?;
        let (one, joined) = join_new_member(s, v, &group, "one")?;
        let assignments = json!([{"MemberId": one, "Assignment": "01"}]);
        s.call(
            "first sync",
            "SyncGroup",
            v.min(5),
            &sync(&group, &joined["GenerationId"], &one, assignments),
        )?;
        let mut two = String::new();
        if v >= 4 {
            let response = s.call("second joins", "JoinGroup", v, &join(&group, ""))?;
            response["MemberId"].as_str().unwrap_or_default().clone_into(&mut two);
            s.set_alias(&two, "two");
        }
        s.send(1, "second joins with its id", "JoinGroup", v, &join(&group, &two))?;
        super::wait_until("the group to rebalance", || {
            let beat = heartbeat(&group, &joined["GenerationId"], &one);
            Ok(s.call_unrecorded("Heartbeat", 0, &beat)?["ErrorCode"] == 27)
        })?;
        s.call("describe while rebalancing", "DescribeGroups", 5, &json!({"Groups": [group]}))?;
        s.call(
            "sync while rebalancing",
            "SyncGroup",
            v.min(5),
            &sync(&group, &joined["GenerationId"], &one, json!([])),
        )?;
        let rejoined = s.call("first joins again", "JoinGroup", v, &join(&group, &one))?;
        // Before v4 the second member only learns its id here, so the alias must be set before the response
        // is recorded.
        let second = s.receive_named(1, "two")?;
        let two = second["MemberId"].as_str().unwrap_or_default().to_owned();
        let generation = &rejoined["GenerationId"];
        s.send(
            1,
            "second syncs",
            "SyncGroup",
            v.min(5),
            &sync(&group, generation, &two, json!([])),
        )?;
        let both =
            json!([{"MemberId": one, "Assignment": "01"}, {"MemberId": two, "Assignment": "02"}]);
        s.call("leader syncs", "SyncGroup", v.min(5), &sync(&group, generation, &one, both))?;
        s.receive_on(1)?;
        s.call("describe", "DescribeGroups", 5, &json!({"Groups": [group]}))?;
        s.call("list", "ListGroups", 4, &json!({"StatesFilter": ["Stable"]}))?;
        let leave_v = v.min(5);
        s.call("leader leaves", "LeaveGroup", leave_v, &leave(leave_v, &group, &one, Value::Null))?;
        s.call(
            "second sees the rebalance",
            "Heartbeat",
            v.min(4),
            &heartbeat(&group, generation, &two),
        )?;
        s.call("second is alone", "JoinGroup", v, &join(&group, &two))?;
        s.call("second leaves", "LeaveGroup", leave_v, &leave(leave_v, &group, &two, Value::Null))?;
        s.call("describe after", "DescribeGroups", 5, &json!({"Groups": [group]}))?;
    }
    Ok(())
}

fn static_members(s: &mut Session) -> Result<()> {
    create_topic(s, "sm", 1)?;
    for v in [5, 7, 9] {
        let group = format!("sm-{v}");
        wait_for_coordinator(s, &group)?;
        let with_instance = |member: &str| {
            let mut body = join(&group, member);
            body["GroupInstanceId"] = "instance".into();
            body
        };
        let joined = s.join_named("join", v, &with_instance(""), "first life")?;
        let first = joined["MemberId"].as_str().unwrap_or_default().to_owned();
        let generation = joined["GenerationId"].clone();
        let assignments = json!([{"MemberId": first, "Assignment": "01"}]);
        let instance = |mut body: Value| {
            body["GroupInstanceId"] = "instance".into();
            body
        };
        s.call(
            "sync",
            "SyncGroup",
            v.min(5),
            &instance(sync(&group, &generation, &first, assignments)),
        )?;
        let restarted =
            s.join_named("join after a restart", v, &with_instance(""), "second life")?;
        let second = restarted["MemberId"].as_str().unwrap_or_default().to_owned();
        s.call(
            "old instance syncs",
            "SyncGroup",
            v.min(5),
            &instance(sync(&group, &generation, &first, json!([]))),
        )?;
        s.call(
            "old instance heartbeats",
            "Heartbeat",
            4,
            &instance(heartbeat(&group, &generation, &first)),
        )?;
        s.call("old instance joins", "JoinGroup", v, &with_instance(&first))?;
        let now = &restarted["GenerationId"];
        s.call(
            "new instance syncs",
            "SyncGroup",
            v.min(5),
            &instance(sync(&group, now, &second, json!([]))),
        )?;
        s.call(
            "new instance heartbeats",
            "Heartbeat",
            4,
            &instance(heartbeat(&group, now, &second)),
        )?;
        s.call("unknown instance heartbeats", "Heartbeat", 4, &{
            let mut body = heartbeat(&group, now, &second);
            body["GroupInstanceId"] = "other".into();
            body
        })?;
        let commit = instance(
            json!({"GroupId": group, "GenerationIdOrMemberEpoch": now, "MemberId": first, "Topics": [
            {"Name": "sm", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 3, "CommittedMetadata": null}]}]}),
        );
        s.call("old instance commits", "OffsetCommit", 8, &commit)?;
        s.call("describe", "DescribeGroups", 5, &json!({"Groups": [group]}))?;
        s.call(
            "leave with the wrong id",
            "LeaveGroup",
            5,
            &leave(5, &group, &first, "instance".into()),
        )?;
        s.call("leave by instance", "LeaveGroup", 5, &leave(5, &group, "", "instance".into()))?;
        s.call("describe after", "DescribeGroups", 5, &json!({"Groups": [group]}))?;
    }
    Ok(())
}

/// Members whose protocols are incompatible with the group's.
fn inconsistent_protocols(s: &mut Session) -> Result<()> {
    wait_for_coordinator(s, "fg")?;
    let (one, joined) = join_new_member(s, 9, "fg", "one")?;
    let assignments = json!([{"MemberId": one, "Assignment": "01"}]);
    s.call("sync", "SyncGroup", 5, &sync("fg", &joined["GenerationId"], &one, assignments))?;
    for (label, field, value) in [
        ("other protocols", "Protocols", json!([{"Name": "odd", "Metadata": ""}])),
        ("other type", "ProtocolType", json!("connect")),
    ] {
        for v in [0, 4, 9] {
            let mut body = join("fg", "");
            body[field] = value.clone();
            s.call(label, "JoinGroup", v, &body)?;
        }
    }
    s.call("leave", "LeaveGroup", 5, &leave(5, "fg", &one, Value::Null)).map(drop)
}
