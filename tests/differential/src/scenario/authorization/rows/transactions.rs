//! Authorization test cases (rows) for the producer and transaction APIs. Markers come last, because they are
//! written to topic "open".

use serde_json::{Value, json};

use super::{committed, offsets};
use crate::scenario::authorization::acl::Access;
use crate::scenario::authorization::acl::Operation::{
    Alter, ClusterAction, Describe, IdempotentWrite, Read, Write,
};
use crate::scenario::authorization::acl::Resource::{Cluster, Group, Topic, TransactionalId};
use crate::scenario::authorization::{NAMES, RequestContext, Row};

/// A producer id that no coordinator has assigned.
const PRODUCER: i64 = 987_654;

pub(super) const ROWS: &[Row] = &[
    Row::new("InitProducerId", "transactional", &[Access(Write, TransactionalId)], |_| {
        json!({"TransactionalId": "open", "TransactionTimeoutMs": 60_000})
    }),
    Row::new("InitProducerId", "idempotent", &[Access(IdempotentWrite, Cluster)], idempotent),
    Row::new("InitProducerId", "who-writes", &[Access(Write, Topic)], idempotent),
    Row::new(
        "AddPartitionsToTxn",
        "",
        &[Access(Write, TransactionalId), Access(Write, Topic)],
        |at| add_partitions(at, &["open", "closed"]),
    )
    .up_to(3),
    Row::new(
        "AddPartitionsToTxn",
        "its-own",
        &[Access(Write, TransactionalId), Access(Write, Topic)],
        |at| add_partitions(at, &["open"]),
    )
    .up_to(3),
    Row::new("AddPartitionsToTxn", "as-a-broker", &[Access(ClusterAction, Cluster)], |at| {
        add_partitions(at, &["open", "closed"])
    })
    .since(4),
    Row::new("AddOffsetsToTxn", "", &[Access(Write, TransactionalId), Access(Read, Group)], |_| {
        let mut body = producer();
        body["GroupId"] = "open".into();
        body
    }),
    Row::new(
        "TxnOffsetCommit",
        "",
        &[Access(Write, TransactionalId), Access(Read, Group), Access(Read, Topic)],
        |at| {
            let mut body = producer();
            let partition =
                json!({"PartitionIndex": 0, "CommittedOffset": at.number, "CommittedMetadata": "m"});
            body["GroupId"] = "open".into();
            body["Topics"] = at.topics("Name", 6, &json!({"Partitions": [partition]}));
            body
        },
    )
    .with_follow_up(|_| committed(&NAMES)),
    Row::new("EndTxn", "", &[Access(Write, TransactionalId)], |_| {
        let mut body = producer();
        body["Committed"] = true.into();
        body
    }),
    Row::new(
        "DescribeTransactions",
        "",
        &[Access(Describe, TransactionalId), Access(Describe, Topic)],
        |_| json!({"TransactionalIds": NAMES}),
    ),
    Row::new("ListTransactions", "", &[Access(Describe, TransactionalId)], |_| json!({})),
    Row::new("WriteTxnMarkers", "", &[Access(ClusterAction, Cluster)], markers)
        .with_follow_up(|_| offsets(-1)),
    Row::new("WriteTxnMarkers", "as-an-administrator", &[Access(Alter, Cluster)], markers)
        .with_follow_up(|_| offsets(-1)),
];

fn producer() -> Value {
    json!({"TransactionalId": "open", "ProducerId": PRODUCER, "ProducerEpoch": 0})
}

fn idempotent(_: &RequestContext<'_>) -> Value {
    json!({"TransactionalId": null, "TransactionTimeoutMs": 60_000})
}

fn add_partitions(ctx: &RequestContext<'_>, topics: &[&str]) -> Value {
    let topics: Vec<Value> =
        topics.iter().map(|name| json!({"Name": name, "Partitions": [0]})).collect();
    if ctx.version >= 4 {
        let mut transaction = producer();
        transaction["Topics"] = topics.into();
        return json!({"Transactions": [transaction]});
    }
    json!({"V3AndBelowTransactionalId": "open", "V3AndBelowProducerId": PRODUCER,
        "V3AndBelowProducerEpoch": 0, "V3AndBelowTopics": topics})
}

fn markers(_: &RequestContext<'_>) -> Value {
    let topics = json!([{"Name": "open", "PartitionIndexes": [0]}]);
    json!({"Markers": [{"ProducerId": PRODUCER, "ProducerEpoch": 0, "TransactionResult": false,
        "Topics": topics, "CoordinatorEpoch": 0}]})
}
