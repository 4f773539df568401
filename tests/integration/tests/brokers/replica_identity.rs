//! Tests replicas that move to another log directory, or into a new formation after an unclean election.
//!
//! Covers what clients see over sockets. The rules for replica ids are tested in
//! `replication::raft::reidentify`.

use std::path::Path;

use ottla_harness::TestCluster;
use ottla_integration::http::{get, metric_value};
use ottla_integration::payload;
use ottla_integration::{assert_served, init_logging, start_with_retries, wait_until};
use serde_json::{Value, json};

const METADATA: i16 = 3;
const CREATE_TOPICS: i16 = 19;
const ALTER_REPLICA_LOG_DIRS: i16 = 34;
const DESCRIBE_LOG_DIRS: i16 = 35;
const ELECT_LEADERS: i16 = 43;
const ALTER_REASSIGNMENTS: i16 = 45;
const LIST_REASSIGNMENTS: i16 = 46;

/// The topic's values without consecutive duplicates. The harness retries without a producer id, so a record
/// that was in flight during a leader change may be stored twice.
async fn values(cluster: &TestCluster) -> Vec<String> {
    let records = cluster.records("t").await.unwrap();
    let text = |value: Option<Vec<u8>>| String::from_utf8(value.unwrap()).unwrap();
    let mut values: Vec<String> = records.into_iter().map(|record| text(record.value)).collect();
    values.dedup();
    values
}

fn partition(address: &str) -> Value {
    let body = json!({
        "Topics": [{"Name": "t"}], "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": false, "IncludeTopicAuthorizedOperations": false,
    });
    assert_served(address, METADATA, 9, &body)["Topics"][0]["Partitions"][0].clone()
}

/// Waits until every replica is in sync.
fn await_in_sync(address: &str, count: usize) {
    wait_until("all replicas in sync", || {
        let isr = partition(address)["IsrNodes"].as_array()?.len();
        (isr == count).then_some(())
    });
}

/// The directories that hold t-0 on a node, and whether as a future replica.
fn replica_dirs(address: &str) -> Vec<(String, bool)> {
    let response = assert_served(address, DESCRIBE_LOG_DIRS, 4, &json!({"Topics": null}));
    let mut found = Vec::new();
    for dir in response["Results"].as_array().unwrap() {
        let of_t = dir["Topics"].as_array().unwrap().iter().filter(|topic| topic["Name"] == "t");
        for partition in of_t.flat_map(|topic| topic["Partitions"].as_array().unwrap()) {
            let path = dir["LogDir"].as_str().unwrap().to_owned();
            found.push((path, partition["IsFutureKey"].as_bool().unwrap()));
        }
    }
    found
}

/// Whether the replica of t-0 on a node holds anything.
fn has_records(address: &str) -> bool {
    let response = assert_served(address, DESCRIBE_LOG_DIRS, 4, &json!({"Topics": null}));
    let dirs = response["Results"].as_array().unwrap().iter();
    let topics = dirs.flat_map(|dir| dir["Topics"].as_array().unwrap());
    let partitions = topics
        .filter(|topic| topic["Name"] == "t")
        .flat_map(|topic| topic["Partitions"].as_array().unwrap());
    partitions.map(|partition| partition["PartitionSize"].as_i64().unwrap()).sum::<i64>() > 0
}

fn alter(address: &str, path: &str) -> i64 {
    let body = json!({"Dirs": [{"Path": path, "Topics": [{"Name": "t", "Partitions": [0]}]}]});
    let response = assert_served(address, ALTER_REPLICA_LOG_DIRS, 2, &body);
    response["Results"][0]["Partitions"][0]["ErrorCode"].as_i64().unwrap()
}

/// Three brokers with two log directories each.
fn two_directories(root: &Path) -> ottla_harness::Builder {
    init_logging();
    let mut builder = TestCluster::builder().brokers(3).data_dir(root);
    for node in 1..=3_u16 {
        let dirs = ["a", "b"].map(|dir| root.join(dir).join(node.to_string()));
        let dirs = dirs.map(|dir| dir.display().to_string()).join(",");
        builder = builder.config_of(node, "log.dirs", &dirs);
    }
    builder
}

async fn with_two_directories(root: &Path) -> TestCluster {
    let builder = two_directories(root);
    let cluster = builder.topic_with("t", |topic| topic.replicas(3)).start().await.unwrap();
    for node in 1..=3 {
        wait_until("a replica on every broker", || replica_dirs(cluster.address_of(node)).pop());
    }
    cluster
}

/// The other directory of a node.
fn other_dir(path: &str) -> String {
    match path.contains("/a/") {
        true => path.replace("/a/", "/b/"),
        false => path.replace("/b/", "/a/"),
    }
}

#[tokio::test]
async fn a_partition_gets_a_leader_in_directories_requested_before_its_creation() {
    // In one of the rounds, most replicas are assigned the other directory.
    for dir in ["a", "b"] {
        let root = tempfile::tempdir().unwrap();
        let cluster = two_directories(root.path()).start().await.unwrap();
        let path = |node: i32| root.path().join(dir).join(node.to_string()).display().to_string();
        for node in 1..=3 {
            assert_eq!(alter(cluster.address_of(node), &path(node)), 3, "an unknown topic");
        }
        let topic = json!({
            "Name": "t", "NumPartitions": 1, "ReplicationFactor": 3, "Assignments": [], "Configs": [],
        });
        let body = json!({"Topics": [topic], "timeoutMs": 30_000, "validateOnly": false});
        let created = assert_served(cluster.address_of(1), CREATE_TOPICS, 4, &body);
        assert_eq!(created["Topics"][0]["ErrorCode"], 0);
        for node in 1..=3 {
            wait_until("the replica in its requested directory", || {
                (replica_dirs(cluster.address_of(node)) == [(path(node), false)]).then_some(())
            });
        }
        cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
        await_in_sync(cluster.address_of(1), 3);
    }
}

#[tokio::test]
async fn a_partition_that_is_assigned_to_failed_directories_gets_a_leader() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = two_directories(root.path()).start().await.unwrap();
    let without_metadata = |node: i32| {
        let dirs = ["a", "b"].map(|dir| root.path().join(dir).join(node.to_string()));
        dirs.into_iter().find(|dir| !dir.join("__cluster_metadata-0").exists()).unwrap()
    };
    let failed = [2, 3].map(without_metadata);
    // A journal that cannot be read fails its directory, but only once a partition is assigned to it.
    let journal = |dir: &Path| dir.join("replica-journal");
    failed.iter().for_each(|dir| std::fs::create_dir(journal(dir)).unwrap());
    let topic = json!({
        "Name": "t", "NumPartitions": 2, "ReplicationFactor": 3, "Assignments": [], "Configs": [],
    });
    let body = json!({"Topics": [topic], "timeoutMs": 30_000, "validateOnly": false});
    let created = assert_served(cluster.address_of(1), CREATE_TOPICS, 4, &body);
    assert_eq!(created["Topics"][0]["ErrorCode"], 0);
    for index in [0, 1] {
        cluster.produce("t", index, &[(b"k", index.to_string().as_bytes())]).await.unwrap();
    }
    for node in [2, 3] {
        wait_until("both replicas in the other directory", || {
            (replica_dirs(cluster.address_of(node)).len() == 2).then_some(())
        });
    }
    // The disks return, and must not bring the first voters to life.
    for (node, dir) in [2, 3].into_iter().zip(&failed) {
        cluster.kill(node);
        std::fs::remove_dir(journal(dir)).unwrap();
        start_with_retries(&mut cluster, node).await;
        assert!(replica_dirs(cluster.address_of(node)).iter().all(|one| Path::new(&one.0) != dir));
    }
    await_in_sync(cluster.address_of(1), 3);
    let mut stored = values(&cluster).await;
    stored.sort();
    assert_eq!(stored, ["0", "1"]);
}

#[tokio::test]
async fn a_replica_keeps_its_identity_when_it_moves_between_directories() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = with_two_directories(root.path()).await;
    let mut written = Vec::new();
    for _ in 0..2 {
        for node in [1, 2, 3] {
            let address = cluster.address_of(node).to_owned();
            let from = replica_dirs(&address)[0].0.clone();
            let to = other_dir(&from);
            assert_eq!(alter(&address, &to), 0);
            assert_eq!(alter(&address, &to), 0, "asked twice");
            let mut done = false;
            while !done {
                let value = payload::value("t", 0, payload::SMALL);
                cluster.produce("t", 0, &[(b"k", value.as_bytes())]).await.unwrap();
                written.push(value);
                done = replica_dirs(&address) == [(to.clone(), false)];
            }
        }
        await_in_sync(cluster.address_of(1), 3);
        assert_eq!(values(&cluster).await, written);
        // The replicas keep their identities after a crash too, regardless of which one leads.
        for node in [1, 2, 3] {
            cluster.kill(node);
            let value = format!("without {node}");
            cluster.produce("t", 0, &[(b"k", value.as_bytes())]).await.unwrap();
            written.push(value);
            start_with_retries(&mut cluster, node).await;
            await_in_sync(cluster.address_of(node % 3 + 1), 3);
        }
        assert_eq!(values(&cluster).await, written);
    }
    let none: Vec<Value> = Vec::new();
    let seen = partition(cluster.address_of(1));
    assert_eq!(seen["OfflineReplicas"].as_array().unwrap(), &none, "{seen}");
}

fn reassign(address: &str, replicas: &[i32]) {
    let body = json!({"TimeoutMs": 30_000, "Topics": [{
        "Name": "t", "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}],
    }]});
    let response = assert_served(address, ALTER_REASSIGNMENTS, 0, &body);
    assert_eq!(response["Responses"][0]["Partitions"][0]["ErrorCode"], 0, "{response}");
    wait_until("the end of the reassignment", || {
        let all = json!({"TimeoutMs": 30_000, "Topics": null});
        let ongoing = assert_served(address, LIST_REASSIGNMENTS, 0, &all);
        ongoing["Topics"].as_array().unwrap().is_empty().then_some(())
    });
}

#[tokio::test]
async fn a_replica_recreated_in_the_same_directory_gets_a_new_identity() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = with_two_directories(root.path()).await;
    cluster.produce("t", 0, &[(b"k", b"a")]).await.unwrap();
    let (node, bootstrap) = (3, cluster.address_of(1).to_owned());
    let address = cluster.address_of(node).to_owned();
    let original = replica_dirs(&address)[0].0.clone();
    let moved = other_dir(&original);
    assert_eq!(alter(&address, &moved), 0);
    wait_until("the move", || (replica_dirs(&address) == [(moved.clone(), false)]).then_some(()));
    // The replica is removed, then recreated in its original directory, where its old id cannot be reused.
    reassign(&bootstrap, &[1, 2]);
    wait_until("the replica's deletion", || replica_dirs(&address).is_empty().then_some(()));
    assert_eq!(
        alter(&address, &original),
        9,
        "REPLICA_NOT_AVAILABLE: the directory is kept for a new replica"
    );
    reassign(&bootstrap, &[1, 2, 3]);
    await_in_sync(&bootstrap, 3);
    assert_eq!(replica_dirs(&address), [(original, false)]);
    cluster.produce("t", 0, &[(b"k", b"b")]).await.unwrap();
    // The new replica votes: with one other node down, the majority needs it.
    cluster.kill(1);
    cluster.produce("t", 0, &[(b"k", b"c")]).await.unwrap();
    cluster.kill(3);
    start_with_retries(&mut cluster, 1).await;
    start_with_retries(&mut cluster, 3).await;
    cluster.kill(2);
    cluster.produce("t", 0, &[(b"k", b"d")]).await.unwrap();
    assert_eq!(values(&cluster).await, ["a", "b", "c", "d"]);
}

/// Starts five brokers, three of them with replicas of t-0. Also returns the address of the given broker.
async fn five_brokers_with_topic(replicas: [i32; 3], bootstrap: i32) -> (TestCluster, String) {
    init_logging();
    let cluster = TestCluster::builder()
        .brokers(5)
        .config("broker.session.timeout.ms", "3000")
        .config("ottla.http.listener", "127.0.0.1:0")
        .start()
        .await
        .unwrap();
    let topic = json!({
        "Name": "t", "NumPartitions": -1, "ReplicationFactor": -1, "Configs": [],
        "Assignments": [{"PartitionIndex": 0, "BrokerIds": replicas}],
    });
    let body = json!({"Topics": [topic], "timeoutMs": 30_000, "validateOnly": false});
    let bootstrap = cluster.address_of(bootstrap).to_owned();
    let created = assert_served(&bootstrap, CREATE_TOPICS, 5, &body);
    assert_eq!(created["Topics"][0]["ErrorCode"], 0, "{created}");
    (cluster, bootstrap)
}

/// Requests an unclean election of t-0, and returns the error code and message.
fn elect_unclean(address: &str) -> (i64, String) {
    let body = json!({
        "ElectionType": 1, "TimeoutMs": 30_000,
        "TopicPartitions": [{"Topic": "t", "Partitions": [0]}],
    });
    let response = assert_served(address, ELECT_LEADERS, 2, &body);
    let result = &response["ReplicaElectionResults"][0]["PartitionResult"][0];
    let message = result["ErrorMessage"].as_str().unwrap_or_default();
    (result["ErrorCode"].as_i64().unwrap(), message.to_owned())
}

#[tokio::test]
async fn an_unclean_election_reports_the_loss_and_old_replicas_follow() {
    let (mut cluster, bootstrap) = five_brokers_with_topic([1, 2, 3], 4).await;
    cluster.produce("t", 0, &[(b"k", b"a")]).await.unwrap();
    await_in_sync(&bootstrap, 3);
    // An in-sync replica may lack the last batch, because a commit needs only a majority.
    wait_until("broker 1 to have the record", || has_records(cluster.address_of(1)).then_some(()));
    let before = partition(&bootstrap)["LeaderEpoch"].as_i64().unwrap();

    // Records that nodes 2 and 3 commit without node 1 are lost with them.
    cluster.kill(1);
    cluster.produce("t", 0, &[(b"k", b"lost")]).await.unwrap();
    cluster.kill(2);
    cluster.kill(3);
    start_with_retries(&mut cluster, 1).await;
    wait_until("the partition to be leaderless", || {
        (partition(&bootstrap)["LeaderId"] == -1).then_some(())
    });
    let message = wait_until("the election", || match elect_unclean(&bootstrap) {
        (0, message) => Some(message),
        _ => None,
    });
    for part in
        ["from offset 1 on are LOST", "only brokers 2, 3 can have had them", "The log of broker 1"]
    {
        assert!(message.contains(part), "{part}: {message}");
    }
    cluster.produce("t", 0, &[(b"k", b"b")]).await.unwrap();
    assert_eq!(values(&cluster).await, ["a", "b"]);
    let leader = wait_until("a leader in the metadata", || {
        Some(partition(&bootstrap)).filter(|seen| seen["LeaderId"] != -1)
    });
    assert_eq!(leader["LeaderId"], 1);
    assert!(leader["LeaderEpoch"].as_i64().unwrap() > before, "{leader} after {before}");

    // The former majority returns. It must follow the new leader and not fork the log.
    start_with_retries(&mut cluster, 2).await;
    start_with_retries(&mut cluster, 3).await;
    await_in_sync(&bootstrap, 3);
    cluster.produce("t", 0, &[(b"k", b"c")]).await.unwrap();
    assert_eq!(values(&cluster).await, ["a", "b", "c"]);
    cluster.kill(1);
    cluster.produce("t", 0, &[(b"k", b"d")]).await.unwrap();
    assert_eq!(
        values(&cluster).await,
        ["a", "b", "c", "d"],
        "the returning replicas have every record"
    );
    wait_until("the metadata to name the new leader", || {
        [2, 3].contains(&partition(&bootstrap)["LeaderId"].as_i64()?).then_some(())
    });
    assert_eq!(elect_unclean(&bootstrap).0, 84, "ELECTION_NOT_NEEDED");
}

/// A leader that has permanently lost its followers acknowledges nothing until an unclean election.
#[tokio::test]
async fn an_unclean_election_lets_a_leader_without_a_majority_continue() {
    let (mut cluster, bootstrap) = five_brokers_with_topic([3, 4, 5], 1).await;
    cluster.produce("t", 0, &[(b"k", b"a")]).await.unwrap();
    await_in_sync(&bootstrap, 3);
    let leader = partition(&bootstrap)["LeaderId"].as_i64().unwrap();
    for node in [3, 4, 5].into_iter().filter(|node| i64::from(*node) != leader) {
        cluster.kill(node);
    }
    let message = wait_until("the election", || match elect_unclean(&bootstrap) {
        (0, message) => Some(message),
        _ => None,
    });
    assert!(message.contains(&format!("{leader} was the last known leader")), "{message}");
    cluster.produce("t", 0, &[(b"k", b"b")]).await.unwrap();
    assert_eq!(values(&cluster).await, ["a", "b"]);
    let http = cluster.http_address_of(i32::try_from(leader).unwrap()).unwrap();
    let at_minimum = "kafka_cluster_partition_atminisr{topic=\"t\",partition=\"0\"}";
    wait_until("the only voter to count as a majority", || {
        (metric_value(&get(http, "/metrics"), at_minimum)? == 1.0).then_some(())
    });
    for node in [3, 4, 5].into_iter().filter(|node| i64::from(*node) != leader) {
        start_with_retries(&mut cluster, node).await;
    }
    await_in_sync(&bootstrap, 3);
    assert_eq!(values(&cluster).await, ["a", "b"]);
}
