//! Sends every admin request that changes a topic to every internal topic, and checks that no state is lost.

use std::collections::BTreeSet;

use ottla_harness::TestCluster;
use ottla_integration::registry::{register, rest};
use ottla_integration::{Client, assert_served, wait_until};
use serde_json::{Value, json};

use crate::share_groups::seek;
use crate::transactions::{self, commit_offset, coordinator, last_stable, stable_offset};

const TOPICS: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "_schemas"];
const API_VERSIONS: i16 = 18;
const DELETE_TOPICS: i16 = 20;
const NOT_CONTROLLER: i64 = 41;
const POLICY_VIOLATION: i64 = 44;

/// The APIs that only read, or that change no topic's records, partitions or configs.
const OTHER_APIS: &[i16] = &[
    1, 2, 3, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32,
    35, 36, 38, 39, 40, 41, 42, 46, 47, 48, 49, 50, 51, 55, 57, 60, 61, 64, 65, 66, 68, 69, 71, 72,
    74, 75, 76, 77, 78, 79, 80, 81, 83, 84, 85, 86, 87, 88, 89, 90, 91, 92, 93, 94,
];

/// Each would lose state if it simply took effect.
const CONFIGS: [(&str, &str); 7] = [
    ("retention.ms", "1"),
    ("retention.bytes", "1"),
    ("cleanup.policy", "delete"),
    ("cleanup.policy", "compact,delete"),
    ("cleanup.policy", "compact"),
    ("max.message.bytes", "10"),
    ("remote.storage.enable", "true"),
];

/// The key, version and body of each request. The deletion has its own tests.
fn requests(topic: &str) -> Vec<(i16, i16, Value)> {
    let resource = |configs: Value| json!({"Resources": [{"ResourceType": 2, "ResourceName": topic, "Configs": configs}]});
    let batch = ottla_differential::batch::Batch::new(1).hex();
    let mut all = vec![
        (
            0,
            12,
            json!({"Acks": -1, "TimeoutMs": 20_000,
            "TopicData": [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch}]}]}),
        ),
        (19, 7, json!({"Topics": [{"Name": topic, "NumPartitions": 9, "ReplicationFactor": 1}]})),
        (
            21,
            2,
            json!({"Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}]}),
        ),
        (33, 2, resource(json!([]))),
        (
            34,
            2,
            json!({"Dirs": [{"Path": "/missing", "Topics": [{"Name": topic, "Partitions": [0]}]}]}),
        ),
        (
            37,
            3,
            json!({"Topics": [{"Name": topic, "Count": 7, "Assignments": null}], "TimeoutMs": 20_000}),
        ),
        (
            43,
            2,
            json!({"ElectionType": 1, "TopicPartitions": [{"Topic": topic, "Partitions": [0]}], "TimeoutMs": 20_000}),
        ),
        (
            45,
            0,
            json!({"Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Replicas": []}]}], "TimeoutMs": 20_000}),
        ),
    ];
    for (key, value) in CONFIGS {
        all.push((33, 2, resource(json!([{"Name": key, "Value": value}]))));
        // Set, append, subtract and delete.
        for operation in [0, 2, 3, 1] {
            all.push((
                44,
                1,
                resource(json!([{"Name": key, "ConfigOperation": operation, "Value": value}])),
            ));
        }
    }
    all
}

fn delete(address: &str, topic: &str) -> Value {
    let body = json!({"TopicNames": [topic], "TimeoutMs": 20_000});
    assert_served(address, DELETE_TOPICS, 5, &body)["Responses"][0].clone()
}

fn configs(address: &str, topic: &str) -> Vec<Value> {
    let keys = ["cleanup.policy", "max.message.bytes"];
    let resource = json!({"ResourceType": 2, "ResourceName": topic, "ConfigurationKeys": keys});
    let response = assert_served(address, 32, 4, &json!({"Resources": [resource]}));
    let all = response["Results"][0]["Configs"].as_array().unwrap();
    all.iter().map(|config| config["Value"].clone()).collect()
}

/// Where the share group `g` starts in the topic `t`.
fn share_start(address: &str) -> i64 {
    let request = json!({"Groups": [{"GroupId": "g", "Topics": null}]});
    wait_until("the share group's offsets", || {
        let response = assert_served(address, 90, 0, &request);
        let partition = &response["Groups"][0]["Topics"][0]["Partitions"][0];
        partition["StartOffset"].as_i64().filter(|_| partition["ErrorCode"] == 0)
    })
}

/// Has a committed offset, a schema, an open transaction, and a share group that is behind.
fn start() -> (ottla_harness::blocking::TestCluster, transactions::Producer) {
    let mut builder = TestCluster::builder().disk().topic("t", 1);
    for key in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"] {
        builder = builder.config(&format!("{key}.num.partitions"), "1");
    }
    let cluster = builder.start_blocking().unwrap();
    let address = cluster.bootstrap();
    coordinator(address, 1, "copier");
    coordinator(address, 0, "group");
    let producer = transactions::init(address);
    assert_eq!(transactions::produce(address, producer, 0), 0);
    wait_until("a commit", || (commit_offset(address, producer, 1) == 0).then_some(()));
    let (code, producer) = transactions::end(address, producer, true);
    assert_eq!((code, transactions::produce(address, producer, 0)), (0, 0));
    seek(address, 1);
    wait_until("a schema", || register(cluster.schema_registry_url().unwrap(), "Order"));
    (cluster, producer)
}

#[test]
fn no_admin_request_loses_the_state_in_an_internal_topic() {
    let (mut cluster, producer) = start();
    let mut client = Client::open(cluster.bootstrap());
    let mut tried = BTreeSet::from_iter(OTHER_APIS.iter().copied().chain([DELETE_TOPICS]));
    let metadata = client.call(3, 12, &json!({"Topics": null}));
    let all =
        metadata["Topics"].as_array().unwrap().iter().filter_map(|topic| topic["Name"].as_str());
    assert_eq!(BTreeSet::from_iter(all.filter(|name| *name != "t")), BTreeSet::from(TOPICS));
    for topic in TOPICS {
        let before = configs(cluster.bootstrap(), topic);
        for (key, version, body) in requests(topic) {
            client.call(key, version, &body);
            tried.insert(key);
            assert_eq!(configs(cluster.bootstrap(), topic), before, "after {key}: {body}");
        }
        assert_eq!(delete(cluster.bootstrap(), topic)["ErrorCode"], POLICY_VIOLATION, "{topic}");
    }
    let served = client.call(API_VERSIONS, 0, &json!({}))["ApiKeys"].as_array().unwrap().clone();
    let mut served = served.iter().map(|api| api["ApiKey"].as_i64().unwrap() as i16);
    assert_eq!(served.find(|key| !tried.contains(key)), None, "add this API to a list above");

    cluster.restart().unwrap();
    let address = cluster.bootstrap();
    let offset = wait_until("the offset", || Some(stable_offset(address)).filter(|one| one.1 == 0));
    assert_eq!((offset.0, share_start(address)), (1, 1));
    let code = wait_until("the coordinator", || {
        Some(transactions::end(address, producer, true).0).filter(|code| !(14..=16).contains(code))
    });
    assert_eq!(code, 0);
    wait_until("the transaction's marker", || (last_stable(address) == 6).then_some(()));
    let url = cluster.schema_registry_url().unwrap();
    wait_until("the schema", || {
        (rest(url, "GET", "/subjects", "").1 == json!(["Order"])).then_some(())
    });
}

#[test]
fn an_internal_topic_can_be_deleted_once_no_work_depends_on_it() {
    let (cluster, producer) = start();
    let address = cluster.bootstrap();
    let refusal = delete(address, "__transaction_state")["ErrorMessage"].to_string();
    assert!(refusal.contains("a transaction is open"), "{refusal}");
    let refusal = delete(address, "__share_group_state")["ErrorMessage"].to_string();
    assert!(refusal.contains("unfinished records"), "{refusal}");
    assert_eq!(transactions::end(address, producer, true).0, 0);
    wait_until("the transaction's marker", || (last_stable(address) == 6).then_some(()));
    seek(address, 6);
    for topic in &TOPICS[..3] {
        // The coordinator records the transaction's end after its markers.
        wait_until(topic, || (delete(address, topic)["ErrorCode"] == 0).then_some(()));
    }
}

#[test]
fn a_refused_deletion_lets_transactions_continue() {
    let (cluster, producer) = start();
    let address = cluster.bootstrap();
    assert_eq!(delete(address, "__transaction_state")["ErrorCode"], POLICY_VIOLATION);
    let body = json!({
        "V3AndBelowTransactionalId": "copier", "V3AndBelowProducerId": producer.0,
        "V3AndBelowProducerEpoch": producer.1, "V3AndBelowTopics": [{"Name": "t", "Partitions": [0]}],
    });
    let added = &assert_served(address, 24, 3, &body)["ResultsByTopicV3AndBelow"][0];
    assert_eq!(added["ResultsByPartition"][0]["PartitionErrorCode"], 0, "{added}");
}

#[test]
fn no_internal_topic_is_deleted_while_a_partition_cannot_be_checked() {
    let builder = TestCluster::builder().brokers(3).disk();
    let builder = builder.topic_with("sole", |topic| topic.partitions(3).replicas(1));
    let mut cluster = builder.topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap().split(',').next().unwrap().to_owned();
    coordinator(&address, 1, "copier");
    seek(&address, 0);
    cluster.stop_node(3);
    for topic in &TOPICS[..3] {
        let refusal = wait_until("a controller", || {
            Some(delete(&address, topic)).filter(|result| result["ErrorCode"] != NOT_CONTROLLER)
        });
        assert!(refusal["ErrorMessage"].to_string().contains("has no leader"), "{refusal}");
    }
}

#[test]
fn an_internal_topic_that_is_created_by_hand_is_compacted() {
    let cluster = TestCluster::builder().start_blocking().unwrap();
    let create = |configs: Value| {
        let topic = json!({"Name": TOPICS[1], "NumPartitions": 3, "ReplicationFactor": 1, "Configs": configs});
        let body = json!({"Topics": [topic], "timeoutMs": 20_000});
        assert_served(cluster.bootstrap(), 19, 7, &body)["Topics"][0]["ErrorCode"].clone()
    };
    assert_eq!(create(json!([{"Name": "cleanup.policy", "Value": "delete"}])), POLICY_VIOLATION);
    assert_eq!(create(json!([])), 0);
    assert!(configs(cluster.bootstrap(), TOPICS[1]).contains(&json!("compact")));
}

#[test]
fn a_tiny_default_limit_on_messages_stops_no_coordinator() {
    let (cluster, producer) = start();
    let address = cluster.bootstrap();
    let limit = json!({"Name": "message.max.bytes", "ConfigOperation": 0, "Value": "10"});
    let body = json!({"Resources": [{"ResourceType": 4, "ResourceName": "", "Configs": [limit]}]});
    assert_eq!(assert_served(address, 44, 1, &body)["Responses"][0]["ErrorCode"], 0);
    wait_until("a commit", || (commit_offset(address, producer, 2) == 0).then_some(()));
    assert_eq!(transactions::end(address, producer, true).0, 0);
}
