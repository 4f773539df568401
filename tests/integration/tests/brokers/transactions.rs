//! Transactions from start to end, as their coordinator and their readers have them.
//!
//! Owns: a transactional producer over sockets, one request at a time. Never: a real client.

use ottla_differential::batch::Batch;
use ottla_harness::TestCluster;
use ottla_integration::{Client, ask, logged, until};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const LIST_OFFSETS: i16 = 2;
const OFFSET_FETCH: i16 = 9;
const FIND_COORDINATOR: i16 = 10;
const INIT_PRODUCER_ID: i16 = 22;
const ADD_PARTITIONS_TO_TXN: i16 = 24;
const END_TXN: i16 = 26;
const TXN_OFFSET_COMMIT: i16 = 28;
const DESCRIBE_TRANSACTIONS: i16 = 65;
const LIST_TRANSACTIONS: i16 = 66;

const NONE: i64 = 0;
const COORDINATOR_LOAD_IN_PROGRESS: i64 = 14;
const COORDINATOR_NOT_AVAILABLE: i64 = 15;
const NOT_COORDINATOR: i64 = 16;
const INVALID_GROUP_ID: i64 = 24;
const INVALID_TXN_STATE: i64 = 48;
const CONCURRENT_TRANSACTIONS: i64 = 51;
const UNSTABLE_OFFSET_COMMIT: i64 = 88;
const PRODUCER_FENCED: i64 = 90;

const GROUPS: i8 = 0;
const TRANSACTIONS: i8 = 1;
const ID: &str = "copier";
const GROUP: &str = "group";

type Producer = (i64, i16);

/// The coordinator of a key, once there is one.
fn coordinator(at: &str, kind: i8, key: &str) -> i32 {
    until("a coordinator", || {
        let body = json!({"KeyType": kind, "CoordinatorKeys": [key]});
        let found = &ask(at, FIND_COORDINATOR, 4, &body)["Coordinators"][0];
        (found["ErrorCode"] == NONE).then(|| found["NodeId"].as_i64().unwrap() as i32)
    })
}

fn init(at: &str) -> Producer {
    let body = json!({
        "TransactionalId": ID, "TransactionTimeoutMs": 60_000, "ProducerId": -1, "ProducerEpoch": -1,
    });
    until("a producer id", || {
        let told = ask(at, INIT_PRODUCER_ID, 4, &body);
        let producer = (told["ProducerId"].as_i64()?, told["ProducerEpoch"].as_i64()? as i16);
        (told["ErrorCode"] == NONE).then_some(producer)
    })
}

/// Two records; the partition joins the transaction by them.
fn produce(at: &str, (id, epoch): Producer, sequence: i32) -> i64 {
    let batch = Batch::of(2).with(|batch| {
        batch.producer = (id, epoch, sequence);
        batch.attributes = 0x10;
    });
    let body = json!({
        "TransactionalId": ID, "Acks": -1, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": batch.hex()}]}],
    });
    until("the end of the last transaction", || {
        let told = ask(at, PRODUCE, 12, &body);
        let code = told["Responses"][0]["PartitionResponses"][0]["ErrorCode"].as_i64()?;
        (code != CONCURRENT_TRANSACTIONS).then_some(code)
    })
}

/// The error, and who the producer is from then on.
fn end(at: &str, (id, epoch): Producer, committed: bool) -> (i64, Producer) {
    let body = json!({
        "TransactionalId": ID, "ProducerId": id, "ProducerEpoch": epoch, "Committed": committed,
    });
    let told = ask(at, END_TXN, 5, &body);
    let of = |field: &str| told[field].as_i64().unwrap();
    (of("ErrorCode"), (of("ProducerId"), of("ProducerEpoch") as i16))
}

fn commit_offset(at: &str, producer: Producer, offset: i64) -> i64 {
    commit_offset_of(GROUP, at, producer, offset)
}

fn commit_offset_of(group: &str, at: &str, (id, epoch): Producer, offset: i64) -> i64 {
    let body = json!({
        "TransactionalId": ID, "GroupId": group, "ProducerId": id, "ProducerEpoch": epoch,
        "GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": null,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CommittedOffset": offset, "CommittedLeaderEpoch": -1,
            "CommittedMetadata": "",
        }]}],
    });
    let told = ask(at, TXN_OFFSET_COMMIT, 5, &body);
    told["Topics"][0]["Partitions"][0]["ErrorCode"].as_i64().unwrap()
}

/// The group's offset and the error, for a reader that waits for transactions.
fn stable_offset(at: &str) -> (i64, i64) {
    let topics = json!([{"Name": "t", "PartitionIndexes": [0]}]);
    let body = json!({"GroupId": GROUP, "Topics": topics, "RequireStable": true});
    let told = ask(at, OFFSET_FETCH, 7, &body)["Topics"][0]["Partitions"][0].clone();
    (told["CommittedOffset"].as_i64().unwrap(), told["ErrorCode"].as_i64().unwrap())
}

/// The end of what readers of committed records see.
fn last_stable(at: &str) -> i64 {
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": 1,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -1,
        }]}],
    });
    let told = ask(at, LIST_OFFSETS, 5, &body);
    told["Topics"][0]["Partitions"][0]["Offset"].as_i64().unwrap()
}

fn state(at: &str) -> Value {
    let body = json!({"TransactionalIds": [ID]});
    ask(at, DESCRIBE_TRANSACTIONS, 0, &body)["TransactionStates"][0].clone()
}

#[test]
fn offsets_and_records_appear_with_their_transaction() {
    logged();
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    coordinator(at, TRANSACTIONS, ID);
    coordinator(at, GROUPS, GROUP);
    let first = init(at);
    assert_eq!((produce(at, first, 0), commit_offset(at, first, 5)), (NONE, NONE));
    assert_eq!((last_stable(at), stable_offset(at)), (0, (-1, UNSTABLE_OFFSET_COMMIT)));
    assert_eq!(commit_offset_of("", at, first, 5), INVALID_GROUP_ID, "a setting was forgotten");
    let open = state(at);
    assert_eq!(
        (&open["TransactionState"], &open["ProducerId"]),
        (&json!("Ongoing"), &json!(first.0))
    );
    assert_eq!(open["Topics"].as_array().unwrap().len(), 2);

    let second = (first.0, first.1 + 1);
    assert_eq!(end(at, first, true), (NONE, second));
    assert_eq!(end(at, first, true), (NONE, second), "the answer was lost");
    assert_eq!(end(at, first, false).0, INVALID_TXN_STATE);
    until("the markers", || (last_stable(at) == 3).then_some(()));
    until("the group's marker", || (stable_offset(at) == (5, NONE)).then_some(()));

    assert_eq!((produce(at, second, 0), commit_offset(at, second, 9)), (NONE, NONE));
    assert_eq!(end(at, first, true).0, PRODUCER_FENCED, "a late one ends nothing");
    assert_eq!(end(at, second, false).0, NONE);
    until("the markers", || (last_stable(at) == 6).then_some(()));
    until("the group's marker", || (stable_offset(at) == (5, NONE)).then_some(()));
    let list = |pattern: &str| {
        let body = json!({
            "StateFilters": ["CompleteAbort"], "ProducerIdFilters": [], "DurationFilter": -1,
            "TransactionalIdPattern": pattern,
        });
        let told = ask(at, LIST_TRANSACTIONS, 2, &body);
        told["TransactionStates"].as_array().unwrap().len()
    };
    until("the last note", || (list("cop.*") == 1).then_some(()));
    assert_eq!(list("cop"), 0);
}

/// Kafka answers CONCURRENT_TRANSACTIONS, after which librdkafka and Java's client pause for 20 ms.
#[test]
fn a_transaction_waits_for_the_end_of_the_one_before() {
    logged();
    let builder =
        TestCluster::builder().config("add.partitions.to.txn.retry.backoff.max.ms", "20000");
    let cluster = builder.topic("t", 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    coordinator(at, TRANSACTIONS, ID);
    let (id, epoch) = init(at);
    let add = json!({
        "V3AndBelowTransactionalId": ID, "V3AndBelowProducerId": id, "V3AndBelowProducerEpoch": epoch,
        "V3AndBelowTopics": [{"Name": "t", "Partitions": [0]}],
    });
    let end =
        json!({"TransactionalId": ID, "ProducerId": id, "ProducerEpoch": epoch, "Committed": true});
    let mut door = Client::open(at);
    assert_eq!(added(&ask(at, ADD_PARTITIONS_TO_TXN, 3, &add)), NONE);
    for _ in 0..20 {
        // Behind each other, so that the second is there before any marker.
        let sent = (door.send(END_TXN, 3, &end), door.send(ADD_PARTITIONS_TO_TXN, 3, &add));
        let ended = door.receive(END_TXN, 3, sent.0);
        let begun = door.receive(ADD_PARTITIONS_TO_TXN, 3, sent.1);
        assert_eq!((ended["ErrorCode"].as_i64(), added(&begun)), (Some(NONE), NONE));
    }
    assert_eq!(state(at)["TransactionState"], "Ongoing");
}

fn added(told: &Value) -> i64 {
    let topic = &told["ResultsByTopicV3AndBelow"][0];
    topic["ResultsByPartition"][0]["PartitionErrorCode"].as_i64().unwrap()
}

/// With the setting, only clients that add partitions themselves are not asked about.
#[test]
fn partitions_join_transactions_without_verification_too() {
    logged();
    let builder =
        TestCluster::builder().config("transaction.partition.verification.enable", "false");
    let cluster = builder.topic("t", 1).start_blocking().unwrap();
    let at = cluster.bootstrap();
    coordinator(at, TRANSACTIONS, ID);
    coordinator(at, GROUPS, GROUP);
    let producer = init(at);
    assert_eq!((produce(at, producer, 0), commit_offset(at, producer, 5)), (NONE, NONE));
    assert_eq!(state(at)["Topics"].as_array().unwrap().len(), 2);
    assert_eq!(end(at, producer, true), (NONE, (producer.0, producer.1 + 1)));
    until("the markers", || (last_stable(at) == 3).then_some(()));
    until("the group's marker", || (stable_offset(at) == (5, NONE)).then_some(()));
}

#[tokio::test]
async fn a_transaction_ends_as_decided_when_its_coordinator_dies() {
    logged();
    let builder = TestCluster::builder()
        .config("transaction.state.log.num.partitions", "1")
        .brokers(3)
        .topic_with("t", |topic| topic.replicas(3));
    let mut cluster = builder.start().await.unwrap();
    let any = cluster.address_of(1).to_owned();
    let node = coordinator(&any, TRANSACTIONS, ID);
    let at = cluster.address_of(node).to_owned();
    let producer = init(&at);
    let leader = cluster.leader("t", 0).await.unwrap();
    assert_eq!(produce(cluster.address_of(leader), producer, 0), NONE);
    assert_eq!(end(&at, producer, true).0, NONE);
    cluster.kill(node);
    let other = cluster.address_of(node % 3 + 1).to_owned();
    let next = until("another coordinator", || {
        Some(coordinator(&other, TRANSACTIONS, ID)).filter(|next| *next != node)
    });
    let at = cluster.address_of(next).to_owned();
    until("its end", || (state(&at)["TransactionState"] == "CompleteCommit").then_some(()));
    assert_eq!(end(&at, producer, true), (NONE, (producer.0, producer.1 + 1)));
}

/// Whether clients of every age ask again after a code.
fn asks_again(code: i64) -> bool {
    [COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR].contains(&code)
}

#[tokio::test]
async fn whoever_comes_before_the_coordinator_comes_again() {
    logged();
    let builder = TestCluster::builder().brokers(3).topic_with("t", |topic| topic.replicas(3));
    let cluster = builder.start().await.unwrap();
    let find = json!({"Key": ID, "KeyType": TRANSACTIONS});
    let init = json!({"TransactionalId": ID, "TransactionTimeoutMs": 60_000});
    let mut told = Vec::new();
    let (at, producer) = until("a producer id", || {
        // Who keeps to nobody, as a client whose coordinator moves.
        (1..=3).find_map(|node| {
            let at = cluster.address_of(node);
            let found = ask(at, FIND_COORDINATOR, 1, &find)["ErrorCode"].as_i64()?;
            let given = ask(at, INIT_PRODUCER_ID, 1, &init);
            let code = given["ErrorCode"].as_i64()?;
            told.extend([found, code]);
            let id = (given["ProducerId"].as_i64()?, given["ProducerEpoch"].as_i64()?);
            (code == NONE).then_some((at, id))
        })
    });
    let unexpected = |code: &&i64| **code != NONE && !asks_again(**code);
    assert_eq!(told.iter().find(unexpected), None, "{told:?}");

    let add = json!({
        "V3AndBelowTransactionalId": ID, "V3AndBelowProducerId": producer.0,
        "V3AndBelowProducerEpoch": producer.1,
        "V3AndBelowTopics": [{"Name": "t", "Partitions": [0]}],
    });
    for node in 1..=3 {
        let address = cluster.address_of(node);
        let told = ask(address, ADD_PARTITIONS_TO_TXN, 0, &add);
        let code =
            told["ResultsByTopicV3AndBelow"][0]["ResultsByPartition"][0]["PartitionErrorCode"]
                .as_i64();
        let expected = if address == at { NONE } else { NOT_COORDINATOR };
        assert_eq!(code, Some(expected), "node {node}");
    }
}
