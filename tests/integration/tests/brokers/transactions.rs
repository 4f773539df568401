//! End-to-end tests of transactions, as the coordinator and consumers see them.
//!
//! They act as a transactional producer over sockets, one request at a time, without a real client library.

use ottla_differential::batch::Batch;
use ottla_harness::TestCluster;
use ottla_integration::{Client, assert_served, init_logging, wait_until};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const LIST_OFFSETS: i16 = 2;
const OFFSET_FETCH: i16 = 9;
const FIND_COORDINATOR: i16 = 10;
const DELETE_TOPICS: i16 = 20;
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

pub(crate) type Producer = (i64, i16);

/// The coordinator of a key, once there is one.
pub(crate) fn coordinator(address: &str, kind: i8, key: &str) -> i32 {
    wait_until("a coordinator", || {
        let body = json!({"KeyType": kind, "CoordinatorKeys": [key]});
        let found = &assert_served(address, FIND_COORDINATOR, 4, &body)["Coordinators"][0];
        (found["ErrorCode"] == NONE).then(|| found["NodeId"].as_i64().unwrap() as i32)
    })
}

pub(crate) fn init(address: &str) -> Producer {
    let body = json!({
        "TransactionalId": ID, "TransactionTimeoutMs": 60_000, "ProducerId": -1, "ProducerEpoch": -1,
    });
    wait_until("a producer id", || {
        let response = assert_served(address, INIT_PRODUCER_ID, 4, &body);
        let producer =
            (response["ProducerId"].as_i64()?, response["ProducerEpoch"].as_i64()? as i16);
        (response["ErrorCode"] == NONE).then_some(producer)
    })
}

/// Produces two records, which implicitly adds the partition to the transaction.
pub(crate) fn produce(address: &str, (id, epoch): Producer, sequence: i32) -> i64 {
    let batch = Batch::new(2).with(|batch| {
        batch.producer = (id, epoch, sequence);
        batch.attributes = 0x10;
    });
    let body = json!({
        "TransactionalId": ID, "Acks": -1, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": batch.hex()}]}],
    });
    wait_until("the end of the last transaction", || {
        let response = assert_served(address, PRODUCE, 12, &body);
        let code = response["Responses"][0]["PartitionResponses"][0]["ErrorCode"].as_i64()?;
        (code != CONCURRENT_TRANSACTIONS).then_some(code)
    })
}

/// Ends the transaction. Returns the error code, and the producer's next id and epoch.
pub(crate) fn end(address: &str, (id, epoch): Producer, committed: bool) -> (i64, Producer) {
    let body = json!({
        "TransactionalId": ID, "ProducerId": id, "ProducerEpoch": epoch, "Committed": committed,
    });
    let response = assert_served(address, END_TXN, 5, &body);
    let number = |field: &str| response[field].as_i64().unwrap();
    (number("ErrorCode"), (number("ProducerId"), number("ProducerEpoch") as i16))
}

pub(crate) fn commit_offset(address: &str, producer: Producer, offset: i64) -> i64 {
    commit_offset_of(GROUP, address, producer, offset)
}

fn commit_offset_of(group: &str, address: &str, (id, epoch): Producer, offset: i64) -> i64 {
    let body = json!({
        "TransactionalId": ID, "GroupId": group, "ProducerId": id, "ProducerEpoch": epoch,
        "GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": null,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CommittedOffset": offset, "CommittedLeaderEpoch": -1,
            "CommittedMetadata": "",
        }]}],
    });
    let response = assert_served(address, TXN_OFFSET_COMMIT, 5, &body);
    response["Topics"][0]["Partitions"][0]["ErrorCode"].as_i64().unwrap()
}

/// The group's committed offset and the error code, with `RequireStable`.
pub(crate) fn stable_offset(address: &str) -> (i64, i64) {
    let topics = json!([{"Name": "t", "PartitionIndexes": [0]}]);
    let body = json!({"GroupId": GROUP, "Topics": topics, "RequireStable": true});
    let response =
        assert_served(address, OFFSET_FETCH, 7, &body)["Topics"][0]["Partitions"][0].clone();
    (response["CommittedOffset"].as_i64().unwrap(), response["ErrorCode"].as_i64().unwrap())
}

/// The last stable offset.
pub(crate) fn last_stable(address: &str) -> i64 {
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": 1,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -1,
        }]}],
    });
    let response = assert_served(address, LIST_OFFSETS, 5, &body);
    response["Topics"][0]["Partitions"][0]["Offset"].as_i64().unwrap()
}

fn state(address: &str) -> Value {
    let body = json!({"TransactionalIds": [ID]});
    assert_served(address, DESCRIBE_TRANSACTIONS, 0, &body)["TransactionStates"][0].clone()
}

#[test]
fn offsets_and_records_appear_with_their_transaction() {
    init_logging();
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    coordinator(address, TRANSACTIONS, ID);
    coordinator(address, GROUPS, GROUP);
    let first = init(address);
    assert_eq!((produce(address, first, 0), commit_offset(address, first, 5)), (NONE, NONE));
    assert_eq!((last_stable(address), stable_offset(address)), (0, (-1, UNSTABLE_OFFSET_COMMIT)));
    assert_eq!(
        commit_offset_of("", address, first, 5),
        INVALID_GROUP_ID,
        "an empty group id is rejected"
    );
    let open = state(address);
    assert_eq!(
        (&open["TransactionState"], &open["ProducerId"]),
        (&json!("Ongoing"), &json!(first.0))
    );
    assert_eq!(open["Topics"].as_array().unwrap().len(), 2);

    let second = (first.0, first.1 + 1);
    assert_eq!(end(address, first, true), (NONE, second));
    assert_eq!(end(address, first, true), (NONE, second), "a retry gets the same response");
    assert_eq!(end(address, first, false).0, INVALID_TXN_STATE);
    wait_until("the markers", || (last_stable(address) == 3).then_some(()));
    wait_until("the group's marker", || (stable_offset(address) == (5, NONE)).then_some(()));

    assert_eq!((produce(address, second, 0), commit_offset(address, second, 9)), (NONE, NONE));
    assert_eq!(end(address, first, true).0, PRODUCER_FENCED, "a late EndTxn is fenced");
    assert_eq!(end(address, second, false).0, NONE);
    wait_until("the markers", || (last_stable(address) == 6).then_some(()));
    wait_until("the group's marker", || (stable_offset(address) == (5, NONE)).then_some(()));
    let list = |pattern: &str| {
        let body = json!({
            "StateFilters": ["CompleteAbort"], "ProducerIdFilters": [], "DurationFilter": -1,
            "TransactionalIdPattern": pattern,
        });
        let response = assert_served(address, LIST_TRANSACTIONS, 2, &body);
        response["TransactionStates"].as_array().unwrap().len()
    };
    wait_until("the transaction to be listed", || (list("cop.*") == 1).then_some(()));
    assert_eq!(list("cop"), 0);
}

/// Kafka returns CONCURRENT_TRANSACTIONS instead, after which librdkafka and the Java client back off for 20
/// ms.
#[test]
fn a_transaction_waits_for_the_end_of_the_one_before() {
    init_logging();
    let builder =
        TestCluster::builder().config("add.partitions.to.txn.retry.backoff.max.ms", "20000");
    let cluster = builder.topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    coordinator(address, TRANSACTIONS, ID);
    let (id, epoch) = init(address);
    let add = json!({
        "V3AndBelowTransactionalId": ID, "V3AndBelowProducerId": id, "V3AndBelowProducerEpoch": epoch,
        "V3AndBelowTopics": [{"Name": "t", "Partitions": [0]}],
    });
    let end =
        json!({"TransactionalId": ID, "ProducerId": id, "ProducerEpoch": epoch, "Committed": true});
    let mut client = Client::open(address);
    assert_eq!(add_partitions_error(&assert_served(address, ADD_PARTITIONS_TO_TXN, 3, &add)), NONE);
    for _ in 0..20 {
        // Pipelined, so that the second request arrives before any marker is written.
        let sent = (client.send(END_TXN, 3, &end), client.send(ADD_PARTITIONS_TO_TXN, 3, &add));
        let ended = client.receive(END_TXN, 3, sent.0);
        let begun = client.receive(ADD_PARTITIONS_TO_TXN, 3, sent.1);
        assert_eq!((ended["ErrorCode"].as_i64(), add_partitions_error(&begun)), (Some(NONE), NONE));
    }
    assert_eq!(state(address)["TransactionState"], "Ongoing");
}

fn add_partitions_error(response: &Value) -> i64 {
    let topic = &response["ResultsByTopicV3AndBelow"][0];
    topic["ResultsByPartition"][0]["PartitionErrorCode"].as_i64().unwrap()
}

/// Disabling verification only skips the coordinator for clients that add partitions explicitly.
#[test]
fn partitions_join_transactions_without_verification_too() {
    init_logging();
    let builder =
        TestCluster::builder().config("transaction.partition.verification.enable", "false");
    let cluster = builder.topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    coordinator(address, TRANSACTIONS, ID);
    coordinator(address, GROUPS, GROUP);
    let producer = init(address);
    assert_eq!((produce(address, producer, 0), commit_offset(address, producer, 5)), (NONE, NONE));
    assert_eq!(state(address)["Topics"].as_array().unwrap().len(), 2);
    assert_eq!(end(address, producer, true), (NONE, (producer.0, producer.1 + 1)));
    wait_until("the markers", || (last_stable(address) == 3).then_some(()));
    wait_until("the group's marker", || (stable_offset(address) == (5, NONE)).then_some(()));
}

#[tokio::test]
async fn a_transaction_ends_as_decided_when_its_coordinator_dies() {
    init_logging();
    let builder = TestCluster::builder()
        .config("transaction.state.log.num.partitions", "1")
        .brokers(3)
        .topic_with("t", |topic| topic.replicas(3));
    let mut cluster = builder.start().await.unwrap();
    let any = cluster.address_of(1).to_owned();
    let node = coordinator(&any, TRANSACTIONS, ID);
    let address = cluster.address_of(node).to_owned();
    let producer = init(&address);
    let leader = cluster.leader("t", 0).await.unwrap();
    wait_until("the leader serves", || {
        (last_stable(cluster.address_of(leader)) >= 0).then_some(())
    });
    // The leader must know the coordinator to add the partition.
    coordinator(cluster.address_of(leader), TRANSACTIONS, ID);
    assert_eq!(produce(cluster.address_of(leader), producer, 0), NONE);
    assert_eq!(end(&address, producer, true).0, NONE);
    cluster.kill(node);
    let other = cluster.address_of(node % 3 + 1).to_owned();
    let next = wait_until("another coordinator", || {
        Some(coordinator(&other, TRANSACTIONS, ID)).filter(|next| *next != node)
    });
    let address = cluster.address_of(next).to_owned();
    wait_until("its end", || {
        (state(&address)["TransactionState"] == "CompleteCommit").then_some(())
    });
    assert_eq!(end(&address, producer, true), (NONE, (producer.0, producer.1 + 1)));
}

/// Whether clients of every version retry after this error code.
fn is_retriable(code: i64) -> bool {
    [COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR].contains(&code)
}

#[tokio::test]
async fn requests_before_the_coordinator_is_ready_get_retriable_errors() {
    init_logging();
    let builder = TestCluster::builder().brokers(3).topic_with("t", |topic| topic.replicas(3));
    let cluster = builder.start().await.unwrap();
    let find = json!({"Key": ID, "KeyType": TRANSACTIONS});
    let init = json!({"TransactionalId": ID, "TransactionTimeoutMs": 60_000});
    let mut response = Vec::new();
    let (at, producer) = wait_until("a producer id", || {
        // Tries every broker, like a client whose coordinator moves.
        (1..=3).find_map(|node| {
            let at = cluster.address_of(node);
            let found = assert_served(at, FIND_COORDINATOR, 1, &find)["ErrorCode"].as_i64()?;
            let given = assert_served(at, INIT_PRODUCER_ID, 1, &init);
            let code = given["ErrorCode"].as_i64()?;
            response.extend([found, code]);
            let id = (given["ProducerId"].as_i64()?, given["ProducerEpoch"].as_i64()?);
            (code == NONE).then_some((at, id))
        })
    });
    let unexpected = |code: &&i64| **code != NONE && !is_retriable(**code);
    assert_eq!(response.iter().find(unexpected), None, "{response:?}");

    let add = json!({
        "V3AndBelowTransactionalId": ID, "V3AndBelowProducerId": producer.0,
        "V3AndBelowProducerEpoch": producer.1,
        "V3AndBelowTopics": [{"Name": "t", "Partitions": [0]}],
    });
    for node in 1..=3 {
        let address = cluster.address_of(node);
        // Waits until this broker knows both topics.
        coordinator(address, TRANSACTIONS, ID);
        let response = assert_served(address, ADD_PARTITIONS_TO_TXN, 0, &add);
        let code =
            response["ResultsByTopicV3AndBelow"][0]["ResultsByPartition"][0]["PartitionErrorCode"]
                .as_i64();
        let expected = if address == at { NONE } else { NOT_COORDINATOR };
        assert_eq!(code, Some(expected), "node {node}");
    }
}

#[tokio::test]
async fn a_transaction_completes_after_its_topic_is_deleted() {
    init_logging();
    let builder = TestCluster::builder().config("transaction.state.log.num.partitions", "1");
    let cluster = builder.brokers(3).topic("t", 1).start().await.unwrap();
    let leader = cluster.address_of(cluster.leader("t", 0).await.unwrap());
    let address = cluster.address_of(coordinator(leader, TRANSACTIONS, ID));
    let producer = init(address);
    wait_until("the leader serves", || (last_stable(leader) >= 0).then_some(()));
    assert_eq!(produce(leader, producer, 0), NONE);
    let delete = json!({"TopicNames": ["t"], "TimeoutMs": 20_000});
    let response = assert_served(address, DELETE_TOPICS, 5, &delete);
    assert_eq!(response["Responses"][0]["ErrorCode"], NONE, "{response}");
    assert_eq!(end(address, producer, true).0, NONE);
    wait_until("completion", || {
        (state(address)["TransactionState"] == "CompleteCommit").then_some(())
    });
}
