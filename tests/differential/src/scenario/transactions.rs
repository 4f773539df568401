//! Scenarios for transactions in both protocol versions, from InitProducerId to the markers, including
//! out-of-order requests.
//!
//! They compare what producers, consumers and admin clients see in each transaction state, and never wait for
//! a timeout. Invariant: a request is sent only after the previous state transition has completed.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Scenario, create_topic, produce_body, wait_for_coordinator, wait_until};
use crate::batch::Batch;
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("transactions-1", |s| commit_and_abort(s, &V1)),
    ("transactions-2", |s| commit_and_abort(s, &V2)),
    ("transactions-refused", invalid_requests),
    ("transactions-fenced", fenced),
];

/// The API versions that clients of one transaction protocol use.
struct Protocol {
    name: &'static str,
    produce: i16,
    add_partitions: i16,
    add_offsets: i16,
    commit_offsets: i16,
    end: i16,
    /// A Produce request adds its partitions to the transaction (KIP-890).
    adds_implicitly: bool,
}

const V1: Protocol = Protocol {
    name: "txn-one",
    produce: 9,
    add_partitions: 3,
    add_offsets: 3,
    commit_offsets: 3,
    end: 3,
    adds_implicitly: false,
};
const V2: Protocol = Protocol {
    name: "txn-two",
    produce: 12,
    add_partitions: 3,
    add_offsets: 4,
    commit_offsets: 5,
    end: 5,
    adds_implicitly: true,
};

/// A transactional producer, with the id and epoch from its coordinator.
#[derive(Clone, Copy)]
struct Producer<'a> {
    name: &'a str,
    id: i64,
    epoch: i64,
    sequence: i32,
}

impl<'a> Producer<'a> {
    fn new(s: &mut Session, name: &'a str) -> Result<Self> {
        wait_for_stable_state(s, name)?;
        let body = json!({"TransactionalId": name, "TransactionTimeoutMs": 600_000, "ProducerId": -1, "ProducerEpoch": -1});
        let response = s.call("initialize the producer", "InitProducerId", 4, &body)?;
        let [id, epoch] =
            ["ProducerId", "ProducerEpoch"].map(|field| response[field].as_i64().unwrap_or(-1));
        Ok(Self { name, id, epoch, sequence: 0 })
    }

    fn body(&self) -> Value {
        json!({"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch})
    }

    fn end(&self, commit: bool) -> Value {
        let mut body = self.body();
        body["Committed"] = commit.into();
        body
    }

    fn partitions(&self, topic: &str, partitions: &[i32]) -> Value {
        json!({"V3AndBelowTransactionalId": self.name, "V3AndBelowProducerId": self.id, "V3AndBelowProducerEpoch": self.epoch,
            "V3AndBelowTopics": [{"Name": topic, "Partitions": partitions}]})
    }

    fn records(&mut self, topic: &str, partition: i32, count: i32) -> Value {
        let epoch = i16::try_from(self.epoch).unwrap_or(-1);
        let batch = Batch::new(usize::try_from(count).unwrap_or(0))
            .with(|b| (b.producer, b.attributes) = ((self.id, epoch, self.sequence), 0x10));
        self.sequence += count;
        let mut body = produce_body(topic, partition, &batch.hex());
        body["TransactionalId"] = self.name.into();
        body
    }

    fn offsets(&self, group: &str, topic: &str, offset: i64) -> Value {
        let mut body = self.body();
        body["GroupId"] = group.into();
        body["GenerationIdOrMemberEpoch"] = (-1).into();
        body["MemberId"] = "".into();
        body["Topics"] = json!([{"Name": topic, "Partitions": [
            {"PartitionIndex": 0, "CommittedOffset": offset, "CommittedLeaderEpoch": -1, "CommittedMetadata": "m"}]}]);
        body
    }
}

/// Waits until the coordinator is available and the transaction is in no transitional state.
fn wait_for_stable_state(s: &mut Session, name: &str) -> Result<()> {
    wait_until("the first block of producer ids", || {
        s.call_unrecorded("FindCoordinator", 3, &json!({"Key": "txn-first", "KeyType": 1}))?;
        let body = json!({"TransactionalId": "txn-first", "TransactionTimeoutMs": 60_000});
        Ok(s.call_unrecorded("InitProducerId", 4, &body)?["ErrorCode"] == 0)
    })?;
    wait_until(name, || {
        s.call_unrecorded("FindCoordinator", 3, &json!({"Key": name, "KeyType": 1}))?;
        let response =
            s.call_unrecorded("DescribeTransactions", 0, &json!({"TransactionalIds": [name]}))?;
        let state = &response["TransactionStates"][0];
        let transitional = ["PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
        let in_transition = transitional.iter().any(|name| state["TransactionState"] == *name);
        Ok([0, 105].iter().any(|code| state["ErrorCode"] == *code) && !in_transition)
    })
}

/// Records the current state as consumers, groups and admin clients see it.
fn record_state(s: &mut Session, protocol: &Protocol, group: &str) -> Result<()> {
    let name = protocol.name;
    for isolation in [0, 1] {
        let label = ["uncommitted", "committed"][usize::from(isolation == 1)];
        let fetch = json!({"ReplicaId": -1, "MaxWaitMs": 10, "MinBytes": 0, "MaxBytes": 1_000_000, "IsolationLevel": isolation,
            "Topics": [{"Topic": name, "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1_000_000}]}]});
        s.call(label, "Fetch", 11, &fetch)?;
        let ends = json!({"ReplicaId": -1, "IsolationLevel": isolation,
            "Topics": [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}]});
        s.call(label, "ListOffsets", 7, &ends)?;
    }
    for stable in [false, true] {
        let offsets = json!({"GroupId": group, "RequireStable": stable, "Topics": [{"Name": name, "PartitionIndexes": [0]}]});
        s.call(if stable { "stable" } else { "any" }, "OffsetFetch", 7, &offsets)?;
    }
    s.call("one", "DescribeTransactions", 0, &json!({"TransactionalIds": [name]}))?;
    let topics = json!({"Topics": [{"Name": name, "PartitionIndexes": [0]}]});
    s.call("producers of the topic", "DescribeProducers", 0, &topics)?;
    let list = json!({"StateFilters": [], "ProducerIdFilters": [], "DurationFilter": -1, "TransactionalIdPattern": format!("{name}.*")});
    s.call("by name", "ListTransactions", 2, &list)?;
    Ok(())
}

fn commit_and_abort(s: &mut Session, protocol: &Protocol) -> Result<()> {
    let name = protocol.name;
    let group = format!("{name}-group");
    create_topic(s, name, 2)?;
    wait_for_coordinator(s, &group)?;
    let mut producer = Producer::new(s, name)?;
    s.call("end without a transaction", "EndTxn", protocol.end, &producer.end(true))?;
    wait_for_stable_state(s, name)?;
    producer = Producer::new(s, name)?;
    for (round, commit) in [true, false, true].into_iter().enumerate() {
        if !protocol.adds_implicitly {
            let body = producer.partitions(name, &[0]);
            s.call("partitions", "AddPartitionsToTxn", protocol.add_partitions, &body)?;
            s.call("partitions again", "AddPartitionsToTxn", protocol.add_partitions, &body)?;
        }
        let records = producer.records(name, 0, 2);
        s.call("records", "Produce", protocol.produce, &records)?;
        s.call("records again", "Produce", protocol.produce, &records)?;
        if !protocol.adds_implicitly {
            let mut body = producer.body();
            body["GroupId"] = group.clone().into();
            s.call("a group", "AddOffsetsToTxn", protocol.add_offsets, &body)?;
        }
        let offsets = producer.offsets(&group, name, 10 + i64::try_from(round)?);
        s.call("offsets", "TxnOffsetCommit", protocol.commit_offsets, &offsets)?;
        record_state(s, protocol, &group)?;
        let ended = s.call("the end", "EndTxn", protocol.end, &producer.end(commit))?;
        wait_for_stable_state(s, name)?;
        record_state(s, protocol, &group)?;
        s.call("repeated end", "EndTxn", protocol.end, &producer.end(commit))?;
        s.call("the other end", "EndTxn", protocol.end, &producer.end(!commit))?;
        wait_for_stable_state(s, name)?;
        if protocol.adds_implicitly {
            producer.id = ended["ProducerId"].as_i64().unwrap_or(producer.id);
            producer.epoch = ended["ProducerEpoch"].as_i64().unwrap_or(producer.epoch);
            producer.sequence = 0;
        }
    }
    Ok(())
}

fn invalid_requests(s: &mut Session) -> Result<()> {
    let name = "txn-refused";
    create_topic(s, name, 1)?;
    wait_for_stable_state(s, name)?;
    for (label, id, timeout) in [
        ("no time", name, 0),
        ("negative timeout", name, -1),
        ("timeout above the maximum", name, 900_001),
        ("an empty id", "", 60_000),
    ] {
        let body = json!({"TransactionalId": id, "TransactionTimeoutMs": timeout, "ProducerId": -1, "ProducerEpoch": -1});
        s.call(label, "InitProducerId", 4, &body)?;
    }
    let unknown = Producer { name, id: 4_000, epoch: 0, sequence: 0 };
    for producer in [unknown, Producer::new(s, name)?] {
        let prefix = if producer.id == unknown.id { "nobody" } else { "somebody" };
        for (label, topic, partitions) in [
            ("no such topic", "txn-nowhere", vec![0]),
            ("no such partition", name, vec![0, 7]),
            ("a bad name", "a/b", vec![0]),
            ("none", name, vec![]),
        ] {
            let body = producer.partitions(topic, &partitions);
            for version in [0, 3] {
                s.call(&format!("{prefix}: {label}"), "AddPartitionsToTxn", version, &body)?;
            }
        }
        for version in [0, 3, 5] {
            let records = { producer }.records(name, 0, 1);
            s.call(&format!("{prefix}: not added"), "Produce", 7 + version, &records)?;
            s.call(&format!("{prefix}: nothing to end"), "EndTxn", version, &producer.end(true))?;
            wait_for_stable_state(s, name)?;
        }
        let mut body = producer.body();
        body["GroupId"] = "".into();
        s.call(&format!("{prefix}: no group"), "AddOffsetsToTxn", 3, &body)?;
    }
    s.call("nobody", "DescribeTransactions", 0, &json!({"TransactionalIds": ["txn-nobody", ""]}))?;
    for (label, states, pattern) in [
        ("an unknown state", json!(["Napping"]), Value::Null),
        ("an invalid pattern", json!([]), "txn-(".into()),
        ("by state", json!(["Ongoing"]), "txn-refused".into()),
    ] {
        let body = json!({"StateFilters": states, "ProducerIdFilters": [], "DurationFilter": -1, "TransactionalIdPattern": pattern});
        s.call(label, "ListTransactions", 2, &body)?;
    }
    Ok(())
}

/// Initializes the same transactional id again, which fences the earlier producer.
fn fenced(s: &mut Session) -> Result<()> {
    let name = "txn-fenced";
    create_topic(s, name, 1)?;
    let mut first = Producer::new(s, name)?;
    s.call("the first adds", "AddPartitionsToTxn", 3, &first.partitions(name, &[0]))?;
    s.call("the first writes", "Produce", 9, &first.records(name, 0, 1))?;
    // The coordinator aborts the open transaction, and the new producer has to retry.
    let init = json!({"TransactionalId": name, "TransactionTimeoutMs": 600_000, "ProducerId": -1, "ProducerEpoch": -1});
    s.call("another start", "InitProducerId", 4, &init)?;
    wait_for_stable_state(s, name)?;
    let mut second = Producer::new(s, name)?;
    for version in [0, 3] {
        let body = first.partitions(name, &[0]);
        s.call("too late to add", "AddPartitionsToTxn", version, &body)?;
    }
    for version in [0, 2, 3, 5] {
        s.call("too late to end", "EndTxn", version, &first.end(true))?;
    }
    s.call("too late to write", "Produce", 9, &first.records(name, 0, 1))?;
    let mut body = first.body();
    body["GroupId"] = "txn-fenced-group".into();
    s.call("too late for a group", "AddOffsetsToTxn", 3, &body)?;
    for version in [3, 4] {
        let mut body = first.body();
        body["TransactionTimeoutMs"] = 600_000.into();
        s.call("too late to reinitialize", "InitProducerId", version, &body)?;
    }
    s.call("the second adds", "AddPartitionsToTxn", 3, &second.partitions(name, &[0]))?;
    s.call("the second writes", "Produce", 9, &second.records(name, 0, 1))?;
    s.call("the second ends", "EndTxn", 3, &second.end(true))?;
    wait_for_stable_state(s, name)?;
    let fetch = json!({"ReplicaId": -1, "MaxWaitMs": 10, "MinBytes": 0, "MaxBytes": 1_000_000, "IsolationLevel": 1, "Topics": [
        {"Topic": name, "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1_000_000}]}]});
    s.call("what is left", "Fetch", 11, &fetch)?;
    Ok(())
}
