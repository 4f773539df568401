//! A member of a share group (KIP-932) that accepts all it gets.
//!
//! Owns: joining, and taking records until there are no more. Never: judges more than the order of payloads.

use std::ops::RangeInclusive;

use ottla_integration::group::coordinator_of;
use ottla_integration::{Client, payload, until};
use serde_json::{Value, json};

const ALTER_CONFIGS: i16 = 44;
const HEARTBEAT: i16 = 76;
const FETCH: i16 = 78;

const ACCEPT: i8 = 1;
/// Half of them fit into what a broker reads at once.
const RECORDS_MAX: i32 = 70;

/// The offsets of all records that a new group gets, in the order in which they come.
pub(crate) fn take_all(at: &str, group: &str, settings: &[(&str, &str)], end: i64) -> Vec<i64> {
    configure(at, group, settings);
    let topic = join(at, group);
    let (mut client, mut epoch) = (Client::open(at), 0);
    let (mut taken, mut said) = (Vec::new(), Vec::new());
    let mut payloads = Vec::new();
    until("the last record", || {
        let answer = client.ask(FETCH, 2, &wish(group, &topic, epoch, &said));
        epoch += 1;
        assert_eq!(answer["ErrorCode"], 0, "{answer}");
        let partition = &answer["Responses"][0]["Partitions"][0];
        assert!(partition.is_null() || partition["ErrorCode"] == 0, "{answer}");
        said = acquired(partition);
        payloads.extend(payload::acquired("t", partition));
        taken.extend(said.iter().cloned().flatten());
        // The last word on its records is said with another fetch.
        (said.is_empty() && taken.last().is_some_and(|last| *last >= end - 1)).then_some(())
    });
    payload::assert_in_order(&payloads);
    taken
}

fn configure(at: &str, group: &str, settings: &[(&str, &str)]) {
    let all = [("share.auto.offset.reset", "earliest")];
    let set =
        |(name, value): &(&str, &str)| json!({"Name": name, "ConfigOperation": 0, "Value": value});
    let configs: Vec<Value> = all.iter().chain(settings).map(set).collect();
    let resource = json!({"ResourceType": 32, "ResourceName": group, "Configs": configs});
    let altered = Client::open(at).ask(ALTER_CONFIGS, 1, &json!({"Resources": [resource]}));
    assert_eq!(altered["Responses"][0]["ErrorCode"], 0, "{altered}");
}

/// The id of topic `t`, once its only partition is the member's.
fn join(at: &str, group: &str) -> Value {
    until("a partition", || {
        let (_, address) = coordinator_of(at)?;
        let body = json!({
            "GroupId": group, "MemberId": "m", "MemberEpoch": 0, "SubscribedTopicNames": ["t"],
        });
        let beat = Client::open(&address).ask(HEARTBEAT, 1, &body);
        let topic = &beat["Assignment"]["TopicPartitions"][0];
        (topic["Partitions"] == json!([0])).then(|| topic["TopicId"].clone())
    })
}

fn wish(group: &str, topic: &Value, epoch: i32, said: &[RangeInclusive<i64>]) -> Value {
    let said = said.iter().map(|range| {
        json!({"FirstOffset": range.start(), "LastOffset": range.end(), "AcknowledgeTypes": [ACCEPT]})
    });
    let said: Vec<Value> = said.collect();
    json!({
        "GroupId": group, "MemberId": "m", "ShareSessionEpoch": epoch,
        "MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 1_000_000, "MaxRecords": RECORDS_MAX,
        "BatchSize": RECORDS_MAX, "ShareAcquireMode": 1, "IsRenewAck": false,
        "Topics": [{
            "TopicId": topic, "Partitions": [{"PartitionIndex": 0, "AcknowledgementBatches": said}],
        }],
        "ForgottenTopicsData": [],
    })
}

fn acquired(partition: &Value) -> Vec<RangeInclusive<i64>> {
    let all = partition["AcquiredRecords"].as_array().cloned().unwrap_or_default();
    let range =
        |of: &Value| of["FirstOffset"].as_i64().unwrap()..=of["LastOffset"].as_i64().unwrap();
    all.iter().map(range).collect()
}
