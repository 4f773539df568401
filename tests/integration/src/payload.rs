//! Creates and checks self-describing record values: `@topic/partition/sequence/`, padded with dots to a
//! given size.
//!
//! [`crate::Client`] checks every payload that Fetch or ShareFetch returns. Values have equal sizes, so that
//! different lengths cannot mask a broker's mix-up of two partitions. Values of another format are ignored
//! unless a function documents otherwise.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_differential::batch::Batch;
use ottla_differential::codec::from_hex;
use ottla_harness::TestCluster;
use ottla_protocol::records::BatchIter;
use serde_json::{Value, json};

const FETCH: i16 = 1;
const METADATA: i16 = 3;
const SHARE_FETCH: i16 = 78;

/// The default size of a value; one with a long topic name is longer.
pub const SMALL: usize = 19;
const EXPANDED_MAX: usize = 64 << 20;

/// One counter for all tests of the process: sequences grow within a partition, and none is used twice.
static SEQUENCE: AtomicU64 = AtomicU64::new(0);

/// A payload as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchedPayload {
    pub offset: i64,
    pub sequence: u64,
}

fn text(topic: &str, partition: i32, sequence: u64, size: usize) -> String {
    let mut text = format!("@{topic}/{partition}/{sequence:08}/");
    text.push_str(&".".repeat(size.saturating_sub(text.len())));
    text
}

fn parse(value: &[u8]) -> Option<(&str, i32, u64)> {
    let mut parts = std::str::from_utf8(value).ok()?.strip_prefix('@')?.split('/');
    Some((parts.next()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// The next value for a partition.
#[must_use]
pub fn value(topic: &str, partition: i32, size: usize) -> String {
    text(topic, partition, SEQUENCE.fetch_add(1, Ordering::Relaxed), size)
}

/// A batch of the next `count` values for a partition.
#[must_use]
pub fn batch(topic: &str, partition: i32, count: usize) -> Batch {
    Batch::new(count).with(|batch| {
        for record in &mut batch.records {
            record.value = Some(value(topic, partition, SMALL).into_bytes());
        }
    })
}

/// Produces one batch of small values.
///
/// # Panics
/// The broker rejects it.
pub async fn produce(cluster: &TestCluster, topic: &str, partition: i32, count: usize) {
    produce_sized(cluster, topic, partition, count, SMALL).await;
}

/// Produces one batch of values of `size` bytes.
///
/// # Panics
/// The broker rejects it.
pub async fn produce_sized(
    cluster: &TestCluster,
    topic: &str,
    partition: i32,
    count: usize,
    size: usize,
) {
    let values: Vec<String> = (0..count).map(|_| value(topic, partition, size)).collect();
    let records: Vec<(&[u8], &[u8])> =
        values.iter().map(|value| (&b"k"[..], value.as_bytes())).collect();
    cluster.produce(topic, partition, &records).await.expect("the records are accepted");
}

/// Every record of a topic.
///
/// # Panics
/// One is not a payload of its partition.
pub async fn read_all(cluster: &TestCluster, topic: &str) -> Vec<FetchedPayload> {
    let records = cluster.records(topic).await.expect("the topic can be read");
    let checked = records.iter().map(|record| {
        let sequence = check(topic, record.partition, record.value.as_deref().unwrap_or_default());
        FetchedPayload { offset: record.offset, sequence }
    });
    checked.collect()
}

/// The sequence of a value that was read from this partition.
///
/// # Panics
/// It is not a payload of this partition.
pub fn check(topic: &str, partition: i32, value: &[u8]) -> u64 {
    let sequence = parse(value).map_or(0, |(_, _, sequence)| sequence);
    let start = String::from_utf8_lossy(&value[..value.len().min(60)]);
    let is_right = value == text(topic, partition, sequence, value.len()).as_bytes();
    assert!(is_right, "{topic}-{partition} returned a record that is not its own: {start}");
    sequence
}

/// Offset and value of each payload in fetched batches.
fn payloads(batches: &[u8]) -> Vec<(i64, Vec<u8>)> {
    let mut found = Vec::new();
    for batch in BatchIter::new(batches).map_while(Result::ok) {
        let Ok(records) = batch.records(EXPANDED_MAX) else { continue };
        for record in records.iter().map_while(Result::ok) {
            let value = record.value.filter(|value| parse(value).is_some());
            found.extend(value.map(|value| (record.offset.0, value.to_vec())));
        }
    }
    found
}

/// The payloads in batches that were fetched from this partition.
///
/// # Panics
/// One belongs to another partition.
#[must_use]
pub fn in_batches(topic: &str, partition: i32, batches: &[u8]) -> Vec<FetchedPayload> {
    let read = |(offset, value): (i64, Vec<u8>)| FetchedPayload {
        offset,
        sequence: check(topic, partition, &value),
    };
    payloads(batches).into_iter().map(read).collect()
}

fn batches_of(partition: &Value) -> Vec<u8> {
    from_hex(partition["Records"].as_str().unwrap_or_default()).expect("records in hex")
}

fn index_of(partition: &Value) -> i32 {
    i32::try_from(partition["PartitionIndex"].as_i64().unwrap_or(-1)).unwrap_or(-1)
}

fn list(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The payloads in one partition of a Fetch response.
///
/// # Panics
/// One belongs to another partition.
#[must_use]
pub fn fetched(topic: &str, partition: &Value) -> Vec<FetchedPayload> {
    in_batches(topic, index_of(partition), &batches_of(partition))
}

/// The payloads that one partition of a ShareFetch response has acquired.
///
/// # Panics
/// One belongs to another partition.
#[must_use]
pub fn acquired(topic: &str, partition: &Value) -> Vec<FetchedPayload> {
    let mut reads = fetched(topic, partition);
    reads.retain(|read| {
        list(&partition["AcquiredRecords"]).any(|range| {
            let offsets = range["FirstOffset"].as_i64()..=range["LastOffset"].as_i64();
            offsets.contains(&Some(read.offset))
        })
    });
    reads
}

/// For a partition with one producer: asserts that no record is duplicated or reordered.
///
/// # Panics
/// Offsets and sequences do not increase together.
pub fn assert_in_order(reads: &[FetchedPayload]) {
    for pair in reads.windows(2) {
        let grows = pair[0].offset < pair[1].offset && pair[0].sequence < pair[1].sequence;
        assert!(grows, "records out of order: {pair:?}");
    }
}

/// Checks every payload of a Fetch or ShareFetch response from the broker at `address`.
pub(crate) fn check_response(address: &str, key: i16, response: &Value) {
    if key != FETCH && key != SHARE_FETCH {
        return;
    }
    for topic in list(&response["Responses"]) {
        for partition in list(&topic["Partitions"]) {
            let found = payloads(&batches_of(partition));
            // Only payloads cause the extra request for a name.
            let Some(name) = found.first().and_then(|_| topic_name(address, topic)) else {
                continue;
            };
            for (_, value) in found {
                check(&name, index_of(partition), &value);
            }
        }
    }
}

/// The name of a topic in a response; `None` if it has only an id, and was deleted since.
fn topic_name(address: &str, topic: &Value) -> Option<String> {
    if let Some(name) = topic["Topic"].as_str().filter(|name| !name.is_empty()) {
        return Some(name.to_owned());
    }
    let request = json!({"Topics": [{"TopicId": topic["TopicId"], "Name": null}]});
    crate::assert_served(address, METADATA, 12, &request)["Topics"][0]["Name"]
        .as_str()
        .map(str::to_owned)
}
