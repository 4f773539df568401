//! A test share consumer (KIP-932) that joins a group and accepts records until there are no more.
//!
//! It checks only the order of the payloads.

use std::ops::RangeInclusive;

use ottla_integration::group::coordinator_of;
use ottla_integration::{Client, payload, wait_until};
use serde_json::{Value, json};

const ALTER_CONFIGS: i16 = 44;
const HEARTBEAT: i16 = 76;
const FETCH: i16 = 78;

const ACCEPT: i8 = 1;
/// About twice as many records as the broker reads at once.
const RECORDS_MAX: i32 = 70;

/// Returns the offsets of all records that a new group acquires, in delivery order.
pub(crate) fn consume_all(
    bootstrap: &str,
    group: &str,
    settings: &[(&str, &str)],
    end: i64,
) -> Vec<i64> {
    configure(bootstrap, group, settings);
    let topic = join(bootstrap, group);
    let (mut client, mut epoch) = (Client::open(bootstrap), 0);
    let (mut offsets, mut acks) = (Vec::new(), Vec::new());
    let mut payloads = Vec::new();
    wait_until("the last record", || {
        let response = client.call(FETCH, 2, &share_fetch_body(group, &topic, epoch, &acks));
        epoch += 1;
        assert_eq!(response["ErrorCode"], 0, "{response}");
        let partition = &response["Responses"][0]["Partitions"][0];
        assert!(partition.is_null() || partition["ErrorCode"] == 0, "{response}");
        acks = acquired(partition);
        payloads.extend(payload::acquired("t", partition));
        offsets.extend(acks.iter().cloned().flatten());
        // One more fetch is needed to acknowledge the last records.
        (acks.is_empty() && offsets.last().is_some_and(|last| *last >= end - 1)).then_some(())
    });
    payload::assert_in_order(&payloads);
    offsets
}

fn configure(bootstrap: &str, group: &str, settings: &[(&str, &str)]) {
    let all = [("share.auto.offset.reset", "earliest")];
    let set =
        |(name, value): &(&str, &str)| json!({"Name": name, "ConfigOperation": 0, "Value": value});
    let configs: Vec<Value> = all.iter().chain(settings).map(set).collect();
    let resource = json!({"ResourceType": 32, "ResourceName": group, "Configs": configs});
    let altered = Client::open(bootstrap).call(ALTER_CONFIGS, 1, &json!({"Resources": [resource]}));
    assert_eq!(altered["Responses"][0]["ErrorCode"], 0, "{altered}");
}

/// Joins, waits until the only partition of topic `t` is assigned, and returns the topic id.
fn join(bootstrap: &str, group: &str) -> Value {
    wait_until("a partition", || {
        let (_, address) = coordinator_of(bootstrap)?;
        let body = json!({
            "GroupId": group, "MemberId": "m", "MemberEpoch": 0, "SubscribedTopicNames": ["t"],
        });
        let heartbeat = Client::open(&address).call(HEARTBEAT, 1, &body);
        let topic = &heartbeat["Assignment"]["TopicPartitions"][0];
        (topic["Partitions"] == json!([0])).then(|| topic["TopicId"].clone())
    })
}

fn share_fetch_body(group: &str, topic: &Value, epoch: i32, acks: &[RangeInclusive<i64>]) -> Value {
    let acks = acks.iter().map(|range| {
        json!({"FirstOffset": range.start(), "LastOffset": range.end(), "AcknowledgeTypes": [ACCEPT]})
    });
    let acks: Vec<Value> = acks.collect();
    json!({
        "GroupId": group, "MemberId": "m", "ShareSessionEpoch": epoch,
        "MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 1_000_000, "MaxRecords": RECORDS_MAX,
        "BatchSize": RECORDS_MAX, "ShareAcquireMode": 1, "IsRenewAck": false,
        "Topics": [{
            "TopicId": topic, "Partitions": [{"PartitionIndex": 0, "AcknowledgementBatches": acks}],
        }],
        "ForgottenTopicsData": [],
    })
}

fn acquired(partition: &Value) -> Vec<RangeInclusive<i64>> {
    let all = partition["AcquiredRecords"].as_array().cloned().unwrap_or_default();
    let range = |range: &Value| {
        range["FirstOffset"].as_i64().unwrap()..=range["LastOffset"].as_i64().unwrap()
    };
    all.iter().map(range).collect()
}
