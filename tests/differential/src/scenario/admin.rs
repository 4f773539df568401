//! Scenarios for the cluster administration APIs: log directories, quorum, elections, reassignments and
//! features.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Scenario, append, create_topic, latest_version, own_broker, versions};
use crate::batch::Batch;
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("describe-log-dirs", log_dirs),
    ("describe-quorum", quorum),
    ("elect-leaders", elections),
    ("reassignments", reassignments),
    ("alter-replica-log-dirs", alter_log_dirs),
    ("update-features", features),
    ("unregister-broker", unregister),
    ("raft-voters", voters),
];

fn log_dirs(s: &mut Session) -> Result<()> {
    create_topic(s, "ld", 2)?;
    append(s, "ld", 0, &Batch::new(10).hex())?;
    for v in versions("DescribeLogDirs").iter() {
        for (label, topics) in [
            ("one topic", json!([{"Topic": "ld", "Partitions": [0, 1]}])),
            ("unknown topic", json!([{"Topic": "ld-nowhere", "Partitions": [0]}])),
            ("unknown partition", json!([{"Topic": "ld", "Partitions": [9]}])),
            ("none", json!([])),
        ] {
            s.call(label, "DescribeLogDirs", v, &json!({"Topics": topics}))?;
        }
    }
    Ok(())
}

fn quorum(s: &mut Session) -> Result<()> {
    for v in versions("DescribeQuorum").iter() {
        for (label, name, partition) in [
            ("metadata", "__cluster_metadata", 0),
            ("another partition", "__cluster_metadata", 1),
            ("another topic", "elsewhere", 0),
        ] {
            let topics =
                json!([{"TopicName": name, "Partitions": [{"PartitionIndex": partition}]}]);
            s.call(label, "DescribeQuorum", v, &json!({"Topics": topics}))?;
        }
        s.call("none", "DescribeQuorum", v, &json!({"Topics": []}))?;
    }
    Ok(())
}

fn elections(s: &mut Session) -> Result<()> {
    create_topic(s, "el", 2)?;
    for v in versions("ElectLeaders").iter() {
        let kinds: &[i8] = if v == 0 { &[0] } else { &[0, 1, 9] };
        for kind in kinds {
            for (label, topics) in [
                ("one topic", json!([{"Topic": "el", "Partitions": [0, 1]}])),
                ("unknown topic", json!([{"Topic": "el-nowhere", "Partitions": [0]}])),
                ("unknown partition", json!([{"Topic": "el", "Partitions": [9]}])),
                ("none", json!([])),
                ("all", Value::Null),
            ] {
                let body =
                    json!({"ElectionType": kind, "TopicPartitions": topics, "TimeoutMs": 5000});
                s.call(&format!("{label}, kind {kind}"), "ElectLeaders", v, &body)?;
            }
        }
    }
    Ok(())
}

fn reassignments(s: &mut Session) -> Result<()> {
    create_topic(s, "re", 2)?;
    let node = own_broker(s)?;
    for v in versions("AlterPartitionReassignments").iter() {
        let to = |name: &str, partition: i32, replicas: Value| {
            json!({"TimeoutMs": 5000, "Topics": [
                {"Name": name, "Partitions": [{"PartitionIndex": partition, "Replicas": replicas}]}]})
        };
        for (label, body) in [
            ("where it is", to("re", 0, json!([node]))),
            ("cancel nothing", to("re", 0, Value::Null)),
            ("unknown broker", to("re", 0, json!([77]))),
            ("no brokers", to("re", 0, json!([]))),
            ("broker twice", to("re", 0, json!([node, node]))),
            ("unknown topic", to("re-nowhere", 0, json!([node]))),
            ("unknown partition", to("re", 9, json!([node]))),
            ("negative broker", to("re", 0, json!([-1]))),
            ("none", json!({"TimeoutMs": 5000, "Topics": []})),
        ] {
            s.call(label, "AlterPartitionReassignments", v, &body)?;
        }
    }
    for (label, topics) in [
        ("all", Value::Null),
        ("one topic", json!([{"Name": "re", "PartitionIndexes": [0, 1]}])),
        ("unknown topic", json!([{"Name": "re-nowhere", "PartitionIndexes": [0]}])),
        ("none", json!([])),
    ] {
        s.call(
            label,
            "ListPartitionReassignments",
            0,
            &json!({"TimeoutMs": 5000, "Topics": topics}),
        )?;
    }
    Ok(())
}

fn alter_log_dirs(s: &mut Session) -> Result<()> {
    create_topic(s, "mv", 2)?;
    let dirs = s.call_unrecorded(
        "DescribeLogDirs",
        latest_version("DescribeLogDirs"),
        &json!({"Topics": null}),
    )?;
    let log_dir = dirs["Results"][0]["LogDir"].as_str().context("a log directory")?;
    for v in versions("AlterReplicaLogDirs").iter() {
        for (label, path, name, partitions) in [
            ("where they are", log_dir, "mv", json!([0, 1])),
            ("no such directory", "/nowhere/at/all", "mv", json!([0])),
            ("relative", "here", "mv", json!([0])),
            ("no path", "", "mv", json!([0])),
            ("unknown topic", log_dir, "mv-nowhere", json!([0])),
            ("unknown partition", log_dir, "mv", json!([1, 9])),
            ("no partitions", log_dir, "mv", json!([])),
            ("bad name", log_dir, "b/d", json!([0])),
        ] {
            let topics = json!([{"Name": name, "Partitions": partitions}]);
            let body = json!({"Dirs": [{"Path": path, "Topics": topics}]});
            s.call(label, "AlterReplicaLogDirs", v, &body)?;
        }
        s.call("none", "AlterReplicaLogDirs", v, &json!({"Dirs": []}))?;
    }
    Ok(())
}

/// No request here changes a feature level, because that would affect later scenarios.
fn features(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    const METADATA: &str = "metadata.version";
    let offered = s.call_unrecorded(
        "ApiVersions",
        4,
        &json!({"ClientSoftwareName": "x", "ClientSoftwareVersion": "1"}),
    )?;
    let finalized = offered["FinalizedFeatures"].as_array().context("features")?;
    let level = finalized.iter().find(|feature| feature["Name"] == METADATA);
    let level =
        level.context("a metadata version")?["MaxVersionLevel"].as_i64().context("a level")?;
    for v in versions("UpdateFeatures").iter() {
        let update = |feature: &str, level: i64, kind: i8| {
            if v == 0 {
                json!({"Feature": feature, "MaxVersionLevel": level, "AllowDowngrade": kind > 1})
            } else {
                json!({"Feature": feature, "MaxVersionLevel": level, "UpgradeType": kind})
            }
        };
        for (label, updates) in [
            ("none", json!([])),
            ("unknown", json!([update("foo", 1, 1)])),
            ("unknown, away", json!([update("foo", 0, 2)])),
            ("no name", json!([update("", 1, 1)])),
            ("as it is", json!([update(METADATA, level, 1)])),
            ("too new", json!([update(METADATA, 999, 1)])),
            ("too old", json!([update(METADATA, 1, 1)])),
            ("away", json!([update(METADATA, 0, 1)])),
            ("negative", json!([update(METADATA, -1, 1)])),
            ("too old, safely", json!([update(METADATA, 1, 2)])),
            ("too old, unsafely", json!([update(METADATA, 1, 3)])),
            ("twice", json!([update(METADATA, level, 1), update(METADATA, level, 1)])),
            ("one of two", json!([update(METADATA, level, 1), update("foo", 1, 1)])),
            ("type 0", json!([update(METADATA, level, 0)])),
            ("type 9", json!([update(METADATA, level, 9)])),
        ] {
            s.call(label, "UpdateFeatures", v, &json!({"FeatureUpdates": updates}))?;
            if v >= 1 {
                let body = json!({"FeatureUpdates": updates, "ValidateOnly": true});
                s.call(&format!("{label}, dry"), "UpdateFeatures", v, &body)?;
            }
        }
    }
    Ok(())
}

fn unregister(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    for (label, id) in [("unknown", 99), ("negative", -1)] {
        s.call(label, "UnregisterBroker", 0, &json!({"BrokerId": id}))?;
        s.call(label, "UnregisterController", 0, &json!({"ControllerId": id}))?;
    }
    Ok(())
}

/// Adds and removes voters of a single-node quorum. No request changes the quorum.
fn voters(s: &mut Session) -> Result<()> {
    let cluster = s.call_unrecorded("DescribeCluster", 0, &json!({}))?["ClusterId"].clone();
    let request = json!({"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]});
    let quorum = s.call_unrecorded("DescribeQuorum", 2, &request)?;
    let voter = &quorum["Topics"][0]["Partitions"][0]["CurrentVoters"][0];
    let (node, directory) = (&voter["ReplicaId"], &voter["ReplicaDirectoryId"]);
    let other = "0102030405060708090a0b0c0d0e0f10";
    for v in versions("AddRaftVoter").iter() {
        for (label, cluster, id, directory, listener) in [
            ("another cluster", &json!("elsewhere"), &json!(77), &json!(other), "CONTROLLER"),
            ("itself", &cluster, node, directory, "CONTROLLER"),
            ("itself, any cluster", &Value::Null, node, directory, "CONTROLLER"),
            ("its other directory", &cluster, node, &json!(other), "CONTROLLER"),
            ("another listener", &cluster, &json!(77), &json!(other), "ELSEWHERE"),
            ("nobody there", &cluster, &json!(77), &json!(other), "CONTROLLER"),
            ("negative", &cluster, &json!(-1), &json!(other), "CONTROLLER"),
        ] {
            let listeners = json!([{"Name": listener, "Host": "127.0.0.1", "Port": 1}]);
            let body = json!({"ClusterId": cluster, "TimeoutMs": 1000, "VoterId": id,
                "VoterDirectoryId": directory, "Listeners": listeners});
            s.call(label, "AddRaftVoter", v, &body)?;
        }
    }
    for (label, cluster, id, directory) in [
        ("another cluster", &json!("elsewhere"), node, directory),
        ("unknown", &cluster, &json!(77), &json!(other)),
        ("its other directory", &cluster, node, &json!(other)),
        ("the last", &cluster, node, directory),
    ] {
        let body = json!({"ClusterId": cluster, "VoterId": id, "VoterDirectoryId": directory});
        s.call(label, "RemoveRaftVoter", 0, &body)?;
    }
    Ok(())
}
