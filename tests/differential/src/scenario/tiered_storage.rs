//! Scenarios for tiered storage (KIP-405), which both brokers must have enabled.
//!
//! They cover rejected topic configs with their error messages, and ListOffsets, Fetch and DeleteRecords for
//! records that are only in the object store. They never wait for behaviour that only one broker has.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Scenario, append, create_topic_with, latest_version, versions, wait_until};
use crate::batch::{Batch, time};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] =
    &[("tier-settings", settings), ("tier-reads", reads), ("tier-deletes", deletes)];

const TIERED: (&str, &str) = ("remote.storage.enable", "true");
const EARLIEST_LOCAL: i64 = -4;

/// Segments of three batches, which are deleted locally once they are uploaded.
const SMALL_SEGMENTS: [(&str, &str); 6] = [
    TIERED,
    ("internal.segment.bytes", "2000"),
    ("retention.ms", "-1"),
    ("local.retention.bytes", "1"),
    ("file.delete.delay.ms", "0"),
    ("remote.copy.lag.ms", "0"),
];

fn alter(s: &mut Session, label: &str, topic: &str, configs: &[(&str, &str)]) -> Result<Value> {
    let configs: Vec<Value> = configs
        .iter()
        .map(|(name, value)| json!({"Name": name, "ConfigOperation": 0, "Value": value}))
        .collect();
    let body = json!({"Resources": [
        {"ResourceType": 2, "ResourceName": topic, "Configs": configs}], "ValidateOnly": false});
    s.call(label, "IncrementalAlterConfigs", 1, &body)
}

fn settings(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    for (label, configs) in [
        ("compacted", &[("cleanup.policy", "compact")][..]),
        ("compacted and deleted", &[("cleanup.policy", "compact,delete")]),
        (
            "local retention time above total",
            &[("retention.ms", "1000"), ("local.retention.ms", "1001")],
        ),
        ("everything here", &[("retention.bytes", "1000"), ("local.retention.bytes", "-1")]),
        (
            "local retention bytes above total",
            &[("retention.bytes", "1000"), ("local.retention.bytes", "1001")],
        ),
        (
            "read only with a shorter local time",
            &[
                ("retention.ms", "9"),
                ("local.retention.ms", "8"),
                ("remote.log.copy.disable", "true"),
            ],
        ),
    ] {
        let configs: Vec<Value> = [TIERED]
            .iter()
            .chain(configs)
            .map(|(name, value)| json!({"Name": name, "Value": value}))
            .collect();
        let body = json!({"Topics": [
            {"Name": "ts-new", "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}]});
        s.call(label, "CreateTopics", latest_version("CreateTopics"), &body)?;
    }
    create_topic_with(s, "ts", 1, &[])?;
    alter(s, "enable tiering later", "ts", &[TIERED])?;
    alter(s, "compacted later", "ts", &[("cleanup.policy", "compact")])?;
    alter(s, "disable without deletion", "ts", &[("remote.storage.enable", "false")])?;
    alter(s, "read only", "ts", &[("remote.log.copy.disable", "true")])?;
    let off = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    alter(s, "disable with deletion", "ts", &off)?;
    Ok(())
}

fn list_offsets_body(topic: &str, timestamp: i64) -> Value {
    json!({"ReplicaId": -1, "TimeoutMs": 10_000, "Topics": [{"Name": topic, "Partitions": [
        {"PartitionIndex": 0, "Timestamp": timestamp, "CurrentLeaderEpoch": -1}]}]})
}

/// Produces twenty batches with timestamps a minute apart, and waits until the closed segments are deleted
/// locally.
fn fill_and_upload(s: &mut Session, topic: &str) -> Result<()> {
    create_topic_with(s, topic, 1, &SMALL_SEGMENTS)?;
    for minute in 0..20 {
        let later = |batch: &mut Batch| batch.base_timestamp = time() + minute * 60_000;
        append(s, topic, 0, &Batch::new(10).with(later).hex())?;
    }
    wait_until("an empty local log", || {
        let local =
            s.call_unrecorded("ListOffsets", 9, &list_offsets_body(topic, EARLIEST_LOCAL))?;
        let tiered = s.call_unrecorded("ListOffsets", 9, &list_offsets_body(topic, -5))?;
        let offset = |response: &Value| response["Topics"][0]["Partitions"][0]["Offset"].as_i64();
        let (local, tiered) = (offset(&local).context("an offset")?, offset(&tiered));
        // The rest is in the active segment.
        Ok(local > 150 && tiered == Some(local - 1))
    })
}

fn fetch_body(topic: &str, offset: i64, isolation: i8) -> Value {
    json!({"ReplicaId": -1, "MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 1_000_000, "SessionEpoch": -1,
        "IsolationLevel": isolation, "Topics": [{"Topic": topic, "Partitions": [{
            "Partition": 0, "CurrentLeaderEpoch": -1, "LastFetchedEpoch": -1, "FetchOffset": offset,
            "LogStartOffset": -1, "PartitionMaxBytes": 600}]}]})
}

/// Retries a fetch until it returns records, then records it: a remote read may take longer than one fetch
/// waits.
fn fetch(s: &mut Session, label: &str, body: &Value) -> Result<()> {
    wait_until(label, || {
        let partition =
            s.call_unrecorded("Fetch", 12, body)?["Responses"][0]["Partitions"][0].clone();
        Ok(partition["ErrorCode"] != 0
            || partition["Records"].as_str().is_some_and(|text| !text.is_empty()))
    })?;
    s.call(label, "Fetch", 12, body).map(drop)
}

fn reads(s: &mut Session) -> Result<()> {
    fill_and_upload(s, "tr")?;
    for version in versions("ListOffsets").iter() {
        for timestamp in -6..=-1 {
            let label = format!("time {timestamp}");
            s.call(&label, "ListOffsets", version, &list_offsets_body("tr", timestamp))?;
        }
    }
    for (label, delta) in [
        ("before all", -1),
        ("the first record", 0),
        ("within a batch", 60_003),
        ("between batches", 90_000),
        ("in the last batch", 19 * 60_000),
        ("after all", 21 * 60_000),
    ] {
        s.call(
            label,
            "ListOffsets",
            latest_version("ListOffsets"),
            &list_offsets_body("tr", time() + delta),
        )?;
    }
    for isolation in [0, 1] {
        for offset in [0, 5, 55, 199] {
            let label = format!("from {offset}, isolation {isolation}");
            fetch(s, &label, &fetch_body("tr", offset, isolation))?;
        }
    }
    s.call("after the end", "Fetch", 12, &fetch_body("tr", 201, 0))?;
    let epoch = json!({"ReplicaId": -1, "Topics": [{"Topic": "tr", "Partitions": [
        {"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": 0}]}]});
    s.call("epoch 0", "OffsetForLeaderEpoch", latest_version("OffsetForLeaderEpoch"), &epoch)?;
    Ok(())
}

fn deletes(s: &mut Session) -> Result<()> {
    fill_and_upload(s, "td")?;
    let delete = |offset: i64| {
        json!({"TimeoutMs": 10_000, "Topics": [
            {"Name": "td", "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]})
    };
    s.call("below the local start", "DeleteRecords", 2, &delete(55))?;
    s.call("the start", "ListOffsets", 9, &list_offsets_body("td", -2))?;
    s.call("what is deleted", "Fetch", 12, &fetch_body("td", 54, 0))?;
    fetch(s, "what is left", &fetch_body("td", 55, 0))?;
    s.call("less", "DeleteRecords", 2, &delete(10))?;
    s.call("beyond the end", "DeleteRecords", 2, &delete(201))?;
    Ok(())
}
