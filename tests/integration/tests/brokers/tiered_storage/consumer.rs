//! A test consumer that reads one partition to its end, keeps the raw batches, and filters aborted
//! transactions.
//!
//! It checks only the order of the payloads.

use std::collections::{BTreeMap, BTreeSet};

use ottla_differential::codec::from_hex;
use ottla_integration::{assert_served, payload, wait_until};
use ottla_protocol::records::BatchIter;
use serde_json::{Value, json};

const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Isolation {
    Uncommitted,
    Committed,
}

/// What a consumer has read.
#[derive(Debug, Default)]
pub(crate) struct Consumed {
    pub(crate) batches: Vec<u8>,
    /// Producer ids and the first offsets of their aborted transactions.
    pub(crate) aborted: BTreeSet<(i64, i64)>,
    pub(crate) next: i64,
}

/// The result of ListOffsets for a timestamp or a special value.
pub(crate) fn offset_at(address: &str, timestamp: i64) -> i64 {
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": 0, "TimeoutMs": 20_000,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": timestamp,
        }]}],
    });
    wait_until("an offset", || {
        let response =
            assert_served(address, LIST_OFFSETS, 11, &body)["Topics"][0]["Partitions"][0].clone();
        (response["ErrorCode"] == 0).then(|| response["Offset"].as_i64().unwrap())
    })
}

pub(crate) fn fetch(address: &str, from: i64, isolation: Isolation) -> Value {
    let body = json!({
        "ReplicaId": -1, "MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 1_000_000,
        "IsolationLevel": i32::from(isolation == Isolation::Committed),
        "SessionId": 0, "SessionEpoch": -1, "ForgottenTopicsData": [], "RackId": "",
        "Topics": [{"Topic": "t", "Partitions": [{
            "Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": from, "LastFetchedEpoch": -1,
            "LogStartOffset": -1, "PartitionMaxBytes": 4_000,
        }]}],
    });
    assert_served(address, FETCH, 12, &body)["Responses"][0]["Partitions"][0].clone()
}

/// Reads from an offset up to the end.
pub(crate) fn read(address: &str, from: i64, isolation: Isolation) -> Consumed {
    let mut read = Consumed { next: from, ..Consumed::default() };
    wait_until("the end of the log", || {
        loop {
            let response = fetch(address, read.next, isolation);
            assert_eq!(response["ErrorCode"], 0, "from {}: {response}", read.next);
            for aborted in response["AbortedTransactions"].as_array().into_iter().flatten() {
                let number = |field: &str| aborted[field].as_i64().unwrap();
                read.aborted.insert((number("ProducerId"), number("FirstOffset")));
            }
            let bytes = from_hex(response["Records"].as_str().unwrap_or_default()).unwrap();
            for batch in BatchIter::new(&bytes) {
                read.next = batch.unwrap().header().next_offset().get();
            }
            read.batches.extend(&bytes);
            let bound = if isolation == Isolation::Committed {
                "LastStableOffset"
            } else {
                "HighWatermark"
            };
            if read.next >= response[bound].as_i64().unwrap() {
                return Some(());
            }
            if bytes.is_empty() {
                return None;
            }
        }
    });
    payload::assert_in_order(&payload::in_batches("t", 0, &read.batches));
    read
}

/// The offsets that an application sees after filtering aborted transactions as Kafka's consumers do.
pub(crate) fn visible_offsets(read: &Consumed) -> Vec<i64> {
    let mut aborted: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for (producer, first) in &read.aborted {
        aborted.entry(*producer).or_default().push(*first);
    }
    let (mut offsets, mut open) = (Vec::new(), BTreeSet::new());
    for batch in BatchIter::new(&read.batches) {
        let batch = batch.unwrap();
        let header = batch.header();
        let producer = header.producer_id.get();
        let firsts = aborted.entry(producer).or_default();
        if firsts.first().is_some_and(|first| *first <= header.last_offset().get()) {
            firsts.remove(0);
            open.insert(producer);
        }
        if header.attributes.is_control() {
            open.remove(&producer);
        } else if !open.contains(&producer) {
            offsets.extend(header.base_offset.get()..=header.last_offset().get());
        }
    }
    offsets
}
