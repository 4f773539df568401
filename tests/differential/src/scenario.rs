//! The list of scenarios (request sequences for both brokers), and the setup steps that they share.
//!
//! Scenarios do not compare responses. Each has separate topics and groups, so none depends on another. They
//! must run in this order on new brokers, because listings include the resources of earlier scenarios.

mod admin;
pub mod authorization;
mod configs;
mod consumers;
mod credentials;
mod fetch;
mod framing;
mod groups;
mod members;
mod metadata;
mod offsets;
mod produce;
mod producers;
mod quotas;
mod security;
mod streams;
mod tiered_storage;
mod topics;
mod transactions;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::schema::{Schemas, Versions};
use crate::session::Session;

/// How long a broker may take to make an acknowledged change visible.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A scenario's name and function.
type Scenario = (&'static str, fn(&mut Session) -> Result<()>);
pub type ScenarioFn = Box<dyn Fn(&mut Session) -> Result<()>>;

/// The scenarios for brokers without authentication. Those that need an empty broker come first.
#[must_use]
pub fn unsecured() -> Vec<(String, ScenarioFn)> {
    boxed(&[
        framing::SCENARIOS,
        metadata::SCENARIOS,
        topics::SCENARIOS,
        configs::SCENARIOS,
        produce::SCENARIOS,
        producers::SCENARIOS,
        transactions::SCENARIOS,
        fetch::SCENARIOS,
        offsets::SCENARIOS,
        groups::SCENARIOS,
        members::SCENARIOS,
        consumers::SCENARIOS,
        streams::SCENARIOS,
        security::SCENARIOS,
        admin::SCENARIOS,
    ])
}

/// The scenarios for brokers with users and an authorizer. Call [`prepare`] first.
#[must_use]
pub fn secured() -> Vec<(String, ScenarioFn)> {
    let mut all = authorization::scenarios();
    all.extend(boxed(&[credentials::SCENARIOS, quotas::SCENARIOS]));
    all
}

/// The scenarios of [`unsecured`] and [`secured`] that depend most on the cluster's layout: a controller answers
/// them, or they name one. Call [`prepare`] first.
#[must_use]
pub fn administration() -> Vec<(String, ScenarioFn)> {
    // One broker's settings name its host, the voter requests assume a quorum of one, and a partition's disk
    // depends on the timing of earlier deletions.
    const STANDALONE: [&str; 4] =
        ["describe-configs-broker", "raft-voters", "describe-log-dirs", "alter-replica-log-dirs"];
    // The other rows take minutes on a cluster, because each case waits for several metadata commits.
    const ROWS: [&str; 8] = [
        "rights-Metadata",
        "rights-CreateTopics-anywhere",
        "rights-DescribeCluster",
        "rights-ElectLeaders",
        "rights-AlterPartitionReassignments",
        "rights-CreateAcls",
        "rights-DeleteAcls",
        "rights-AlterUserScramCredentials",
    ];
    let mut all = authorization::scenarios();
    all.retain(|(name, _)| ROWS.contains(&name.as_str()));
    all.extend(boxed(&[topics::SCENARIOS, configs::SCENARIOS, admin::SCENARIOS]));
    all.retain(|(name, _)| !STANDALONE.contains(&name.as_str()));
    all
}

/// The scenarios for brokers with tiered storage.
#[must_use]
pub fn tiered() -> Vec<(String, ScenarioFn)> {
    boxed(&[tiered_storage::SCENARIOS])
}

fn boxed(lists: &[&[Scenario]]) -> Vec<(String, ScenarioFn)> {
    let run = |(name, run): &Scenario| ((*name).to_owned(), Box::new(*run) as ScenarioFn);
    lists.iter().copied().flatten().map(run).collect()
}

/// Creates the resources and ACLs that the scenarios for secured brokers need.
///
/// # Errors
/// The broker rejects a request.
pub fn prepare(s: &mut Session) -> Result<()> {
    cordon_other_brokers(s)?;
    create_topic(s, BARRIER, 1)?;
    authorization::prepare(s)
}

/// The broker that a session talks to: the one with the lowest id.
fn own_broker(s: &mut Session) -> Result<i64> {
    let ids = brokers(s)?.into_iter().filter_map(|broker| broker["NodeId"].as_i64());
    ids.min().context("no broker is listed")
}

fn brokers(s: &mut Session) -> Result<Vec<Value>> {
    let metadata = s.call_unrecorded("Metadata", 1, &json!({"Topics": []}))?;
    metadata["Brokers"].as_array().cloned().context("no list of brokers")
}

/// Puts all later partitions of a cluster on the session's broker. Otherwise leaders and coordinators would
/// be chosen at random, and the responses could not be compared.
fn cordon_other_brokers(s: &mut Session) -> Result<()> {
    const INVALID_REPLICATION_FACTOR: i16 = 38;
    let own = own_broker(s)?;
    for broker in brokers(s)?.iter().filter(|broker| broker["NodeId"] != own) {
        let host = broker["Host"].as_str().context("a host")?;
        let mut other = Session::new(&format!("{host}:{}", broker["Port"]));
        other.set_user(authorization::ADMIN);
        let config = json!({"Name": "cordoned.log.dirs", "ConfigOperation": 0, "Value": "*"});
        let resource = json!({"ResourceType": 4, "ResourceName": broker["NodeId"].to_string(), "Configs": [config]});
        let response = other.call_unrecorded(
            "IncrementalAlterConfigs",
            1,
            &json!({"Resources": [resource]}),
        )?;
        if response["Responses"][0]["ErrorCode"] != 0 {
            bail!("{broker} was not cordoned: {response}");
        }
    }
    let topic = json!({"Name": "cordoned", "NumPartitions": 1, "ReplicationFactor": 2});
    let request = json!({"Topics": [topic], "validateOnly": true});
    wait_until("the controller to know the cordoned brokers", || {
        let response = s.call_unrecorded("CreateTopics", 7, &request)?;
        Ok(response["Topics"][0]["ErrorCode"] == INVALID_REPLICATION_FACTOR)
    })
}

/// A topic whose config is changed to detect how far a broker has applied the metadata log.
const BARRIER: &str = "barrier";

/// Waits until the broker has applied all metadata changes that the controller has committed so far.
///
/// Kafka responds as soon as the controller has committed a change. Once a later change is visible, the
/// broker has loaded the earlier ones. Once a second one is, all components of the broker have applied the
/// first.
fn wait_for_metadata(s: &mut Session) -> Result<()> {
    let request = json!({"Resources": [
        {"ResourceType": 2, "ResourceName": BARRIER, "ConfigurationKeys": ["retention.ms"]}]});
    for _ in 0..2 {
        let config_value = |response: &Value| response["Results"][0]["Configs"][0]["Value"].clone();
        let before = config_value(&s.call_unrecorded("DescribeConfigs", 4, &request)?);
        let before: i64 = before.as_str().context("a setting")?.parse()?;
        let next = (before + 1).to_string();
        let config = json!({"Name": "retention.ms", "ConfigOperation": 0, "Value": next});
        let change = json!({"Resources": [
            {"ResourceType": 2, "ResourceName": BARRIER, "Configs": [config]}], "ValidateOnly": false});
        s.call_unrecorded("IncrementalAlterConfigs", 1, &change)?;
        wait_until("a change of settings", || {
            Ok(config_value(&s.call_unrecorded("DescribeConfigs", 4, &request)?) == next)
        })?;
    }
    Ok(())
}

/// The versions of an API that Kafka serves, and that Ottla must serve too.
fn versions(api: &str) -> Versions {
    Schemas::get().request_by_name(api).versions
}

fn latest_version(api: &str) -> i16 {
    versions(api).last
}

/// Creates a topic without a transcript entry, and waits until it can be used.
fn create_topic(s: &mut Session, name: &str, partitions: i32) -> Result<String> {
    create_topic_with(s, name, partitions, &[])
}

/// Creates a topic with configs in the same way, and returns its id.
fn create_topic_with(
    s: &mut Session,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Result<String> {
    let configs: Vec<Value> = configs.iter().map(|(k, v)| json!({"Name": k, "Value": v})).collect();
    let created = s.call_unrecorded(
        "CreateTopics",
        7,
        &json!({"Topics": [{"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": configs}]}),
    )?;
    if created["Topics"][0]["ErrorCode"] != 0 {
        bail!("{name} was not created: {created}");
    }
    wait_for_topic(s, name, partitions)?;
    Ok(created["Topics"][0]["TopicId"].as_str().unwrap_or_default().to_owned())
}

/// Waits until topic `name` has that many partitions and all of them serve ListOffsets.
fn wait_for_topic(s: &mut Session, name: &str, partitions: i32) -> Result<()> {
    wait_until(name, || {
        let m = s.call_unrecorded(
            "Metadata",
            12,
            &json!({"Topics": [{"Name": name}], "AllowAutoTopicCreation": false}),
        )?;
        let all = m["Topics"][0]["Partitions"].as_array().map_or(0, Vec::len);
        let each: Vec<Value> =
            (0..partitions).map(|p| json!({"PartitionIndex": p, "Timestamp": -1})).collect();
        let ends = json!({"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": each}]});
        let offsets = s.call_unrecorded("ListOffsets", 7, &ends)?;
        let all_ok = |parts: &Vec<Value>| parts.iter().all(|p| p["ErrorCode"] == 0);
        Ok(m["Topics"][0]["ErrorCode"] == 0
            && all >= usize::try_from(partitions)?
            && offsets["Topics"][0]["Partitions"].as_array().is_some_and(all_ok))
    })
}

/// Repeats `step` until it returns true.
fn wait_until(what: &str, mut step: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !step()? {
        if Instant::now() > deadline {
            bail!("timed out after {WAIT_TIMEOUT:?} waiting for {what}");
        }
        // Paces a poll of the broker process, which sends no notification.
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Appends one batch without a transcript entry.
fn append(s: &mut Session, topic: &str, partition: i32, records: &str) -> Result<()> {
    let response = s.call_unrecorded("Produce", 9, &produce_body(topic, partition, records))?;
    if response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] != 0 {
        bail!("not appended to {topic}-{partition}: {response}");
    }
    Ok(())
}

/// A Produce request up to v12 for one partition, acks=all.
fn produce_body(topic: &str, partition: i32, records: &str) -> Value {
    json!({"Acks": -1, "TimeoutMs": 10000, "TopicData": [
        {"Name": topic, "PartitionData": [{"Index": partition, "Records": records}]}]})
}

/// Waits until the coordinator of `group` serves it.
fn wait_for_coordinator(s: &mut Session, group: &str) -> Result<()> {
    wait_until("a group coordinator", || {
        let found =
            s.call_unrecorded("FindCoordinator", 3, &json!({"Key": group, "KeyType": 0}))?;
        let heartbeat = json!({"GroupId": group, "GenerationId": 1, "MemberId": "nobody"});
        let response = s.call_unrecorded("Heartbeat", 3, &heartbeat)?;
        let loading = [14, 15, 16].iter().any(|code| response["ErrorCode"] == *code);
        Ok(found["ErrorCode"] == 0 && !loading)
    })
}
