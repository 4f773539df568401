//! A consumer of one partition that keeps the bytes.
//!
//! Owns: reading on until the end, and what a consumer makes of aborted transactions. Never: judges more than
//! the order of payloads.

use std::collections::{BTreeMap, BTreeSet};

use ottla_differential::codec::from_hex;
use ottla_integration::{ask, payload, until};
use ottla_protocol::records::BatchIter;
use serde_json::{Value, json};

const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reading {
    Uncommitted,
    Committed,
}

/// What a consumer has read.
#[derive(Debug, Default)]
pub(crate) struct Read {
    pub(crate) batches: Vec<u8>,
    /// Producer ids and the first offsets of their aborted transactions.
    pub(crate) aborted: BTreeSet<(i64, i64)>,
    pub(crate) next: i64,
}

/// The offset that stands for a time or a place.
pub(crate) fn offset_at(at: &str, timestamp: i64) -> i64 {
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": 0, "TimeoutMs": 20_000,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": timestamp,
        }]}],
    });
    until("an offset", || {
        let told = ask(at, LIST_OFFSETS, 11, &body)["Topics"][0]["Partitions"][0].clone();
        (told["ErrorCode"] == 0).then(|| told["Offset"].as_i64().unwrap())
    })
}

pub(crate) fn fetch(at: &str, from: i64, reading: Reading) -> Value {
    let body = json!({
        "ReplicaId": -1, "MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 1_000_000,
        "IsolationLevel": i32::from(reading == Reading::Committed),
        "SessionId": 0, "SessionEpoch": -1, "ForgottenTopicsData": [], "RackId": "",
        "Topics": [{"Topic": "t", "Partitions": [{
            "Partition": 0, "CurrentLeaderEpoch": -1, "FetchOffset": from, "LastFetchedEpoch": -1,
            "LogStartOffset": -1, "PartitionMaxBytes": 4_000,
        }]}],
    });
    ask(at, FETCH, 12, &body)["Responses"][0]["Partitions"][0].clone()
}

/// Reads from an offset up to the end.
pub(crate) fn read(at: &str, from: i64, reading: Reading) -> Read {
    let mut read = Read { next: from, ..Read::default() };
    until("the end of the log", || {
        loop {
            let told = fetch(at, read.next, reading);
            assert_eq!(told["ErrorCode"], 0, "from {}: {told}", read.next);
            for aborted in told["AbortedTransactions"].as_array().into_iter().flatten() {
                let number = |field: &str| aborted[field].as_i64().unwrap();
                read.aborted.insert((number("ProducerId"), number("FirstOffset")));
            }
            let bytes = from_hex(told["Records"].as_str().unwrap_or_default()).unwrap();
            for batch in BatchIter::new(&bytes) {
                read.next = batch.unwrap().header().next_offset().get();
            }
            read.batches.extend(&bytes);
            let bound =
                if reading == Reading::Committed { "LastStableOffset" } else { "HighWatermark" };
            if read.next >= told[bound].as_i64().unwrap() {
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

/// The offsets of the records that an application gets, as Kafka's consumers find them.
pub(crate) fn visible(read: &Read) -> Vec<i64> {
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
