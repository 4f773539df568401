//! Tests a three-broker cluster over sockets: acknowledged data must survive the loss of any broker.
//!
//! Single-broker behaviour is tested in other modules.

use std::time::{Duration, Instant, SystemTime};

use ottla_harness::TestCluster;
use ottla_integration::group::{
    JOIN_GROUP, Member, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID, coordinator_of, two_members,
};
use ottla_integration::{
    Client, assert_served, http, init_logging, start_with_retries, wait_until,
};
use serde_json::{Value, json};

async fn three_brokers() -> TestCluster {
    init_logging();
    let builder = TestCluster::builder().brokers(3);
    let builder = builder.topic_with("t", |topic| topic.partitions(3).replicas(3));
    let cluster = builder.start().await.unwrap();
    wait_until_in_sync(&cluster, "t");
    cluster
}

/// Waits until all running brokers name the same leaders and full ISRs, and those leaders serve.
pub(crate) fn wait_until_in_sync(cluster: &TestCluster, topic: &str) {
    wait_until("every broker to see the topic in sync", || {
        let view = |node: i32| in_sync_leaders(cluster.address_of(node), topic);
        let views = cluster.running().into_iter().map(view).collect::<Option<Vec<_>>>()?;
        let agree = views.iter().all(|leaders| *leaders == views[0]);
        let serves = |(index, leader): (usize, &i32)| {
            is_established_leader(cluster.address_of(*leader), topic, index)
        };
        (agree && views[0].iter().enumerate().all(serves)).then_some(())
    });
}

/// Each partition's leader according to one broker, if all have a leader and a full ISR.
fn in_sync_leaders(address: &str, topic: &str) -> Option<Vec<i32>> {
    let leader = |partition: &Value| {
        let (id, replicas) = (&partition["LeaderId"], partition["ReplicaNodes"].as_array()?);
        let is_full = partition["IsrNodes"].as_array()?.len() == replicas.len();
        i32::try_from(id.as_i64()?).ok().filter(|_| is_full && replicas.contains(id))
    };
    let partitions = partitions_of(address, topic);
    if partitions.is_empty() {
        return None;
    }
    partitions.iter().map(leader).collect()
}

/// Whether this broker reports a partition's end, which a new leader does only once it knows it (KIP-207).
pub(crate) fn is_established_leader(address: &str, topic: &str, index: usize) -> bool {
    list_offset(address, topic, index, -1).is_some()
}

async fn values(cluster: &TestCluster, topic: &str) -> Vec<String> {
    let records = cluster.records(topic).await.unwrap();
    let text = |value: Option<Vec<u8>>| String::from_utf8(value.unwrap()).unwrap();
    let mut values: Vec<String> = records.into_iter().map(|record| text(record.value)).collect();
    values.sort();
    values
}

#[tokio::test]
async fn acknowledged_records_survive_the_loss_of_the_leader() {
    let mut cluster = three_brokers().await;
    cluster.produce("t", 0, &[(b"k", b"a")]).await.unwrap();
    let leader = cluster.leader("t", 0).await.unwrap();
    cluster.kill(leader);
    assert_eq!(cluster.produce("t", 0, &[(b"k", b"b")]).await.unwrap(), 1);
    assert_ne!(cluster.leader("t", 0).await.unwrap(), leader);
    cluster.start_node(leader).await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"c")]).await.unwrap();
    wait_until_in_sync(&cluster, "t");
    assert_eq!(values(&cluster, "t").await, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_replica_that_lost_its_log_helps_to_replace_the_leader_once_it_is_ready() {
    init_logging();
    let builder =
        TestCluster::builder().brokers(3).disk().config("ottla.http.listener", "127.0.0.1:0");
    let mut cluster = builder.topic_with("t", |topic| topic.replicas(3)).start().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"a")]).await.unwrap();
    wait_until_in_sync(&cluster, "t");
    let leader = cluster.leader("t", 0).await.unwrap();
    let follower = other_than(&cluster, &[leader]);
    let folder = cluster.data_dir_of(follower).join("t-0");
    wait_until("the follower to have the record", || {
        folder.join("00000000000000000000.log").metadata().ok().filter(|file| file.len() > 0)
    });
    cluster.stop_node(follower);
    std::fs::remove_dir_all(folder).unwrap();
    cluster.start_node(follower).await.unwrap();
    wait_until("the follower to be ready", || {
        let response = http::get(cluster.http_address_of(follower)?, "/readyz");
        response.starts_with("HTTP/1.1 200").then_some(())
    });
    cluster.kill(leader);
    cluster.produce("t", 0, &[(b"k", b"b")]).await.unwrap();
    assert_eq!(values(&cluster, "t").await, ["a", "b"]);
}

const PRODUCE: i16 = 0;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const OFFSET_COMMIT: i16 = 8;
const OFFSET_FETCH: i16 = 9;
const CREATE_TOPICS: i16 = 19;
const DELETE_RECORDS: i16 = 21;
const ELECT_LEADERS: i16 = 43;
const ALTER_REASSIGNMENTS: i16 = 45;
const LIST_REASSIGNMENTS: i16 = 46;
const DESCRIBE_QUORUM: i16 = 55;

fn create(address: &str, name: &str, replicas: i16) -> Value {
    let topic = json!({
        "Name": name, "NumPartitions": 1, "ReplicationFactor": replicas, "Assignments": [], "Configs": [],
    });
    let body = json!({"Topics": [topic], "timeoutMs": 30_000, "validateOnly": false});
    assert_served(address, CREATE_TOPICS, 5, &body)["Topics"][0]["ErrorCode"].clone()
}

fn partition_of(address: &str, topic: &str) -> Option<Value> {
    let body = json!({
        "Topics": [{"Name": topic}],
        "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": false,
        "IncludeTopicAuthorizedOperations": false,
    });
    let response = assert_served(address, METADATA, 8, &body);
    let topic = response["Topics"][0].clone();
    (topic["ErrorCode"] == 0).then(|| topic["Partitions"][0].clone())
}

fn other_than(cluster: &TestCluster, nodes: &[i32]) -> i32 {
    cluster.running().into_iter().find(|node| !nodes.contains(node)).unwrap()
}

#[tokio::test]
async fn any_broker_forwards_create_topics_and_then_lists_the_topic() {
    let cluster = three_brokers().await;
    let controller = cluster.controller().await.unwrap();
    let other = other_than(&cluster, &[controller]);
    assert_eq!(create(cluster.address_of(other), "u", 3), 0);
    assert!(
        partition_of(cluster.address_of(other), "u").is_some(),
        "the broker that received the request lists the topic immediately"
    );
    assert_eq!(create(cluster.address_of(other), "u", 3), 36, "TOPIC_ALREADY_EXISTS");
    cluster.produce("u", 0, &[(b"k", b"v")]).await.unwrap();
    assert_eq!(values(&cluster, "u").await, ["v"]);
}

#[tokio::test]
async fn a_new_controller_takes_over_after_a_crash() {
    let mut cluster = three_brokers().await;
    let controller = cluster.controller().await.unwrap();
    cluster.kill(controller);
    let other = other_than(&cluster, &[]);
    let code = wait_until("a topic", || {
        let code = create(cluster.address_of(other), "u", 2);
        // May need retries: the dead broker gets replicas until it is fenced, or there is no controller yet.
        (code == 0 || code == 36).then_some(code)
    });
    assert!(code == 0 || code == 36, "{code}");
    assert_ne!(cluster.controller().await.unwrap(), controller);
    cluster.start_node(controller).await.unwrap();
    assert!(partition_of(cluster.address_of(controller), "u").is_some());
    let topics =
        json!([{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]);
    let quorum = assert_served(
        cluster.address_of(controller),
        DESCRIBE_QUORUM,
        1,
        &json!({"Topics": topics}),
    );
    let voters = &quorum["Topics"][0]["Partitions"][0]["CurrentVoters"];
    assert_eq!(voters.as_array().unwrap().len(), 3, "{quorum}");
}

#[tokio::test]
async fn a_controller_cut_off_from_the_others_tries_until_the_deadline() {
    let mut cluster = three_brokers().await;
    // Uses a controller of a later term, which has no uncommitted entry of its own.
    let first = cluster.controller().await.unwrap();
    cluster.kill(first);
    let alone = wait_until("another controller", || {
        let described = assert_served(
            cluster.address_of(other_than(&cluster, &[])),
            METADATA,
            8,
            &json!({
                "Topics": [], "AllowAutoTopicCreation": false,
                "IncludeClusterAuthorizedOperations": false, "IncludeTopicAuthorizedOperations": false,
            }),
        );
        let controller =
            described["ControllerId"].as_i64().and_then(|id| i32::try_from(id).ok())?;
        cluster.running().contains(&controller).then_some(controller)
    });
    start_with_retries(&mut cluster, first).await;
    assert_eq!(cluster.controller().await.unwrap(), alone);
    cluster.running().into_iter().filter(|node| *node != alone).for_each(|node| cluster.kill(node));
    let address = cluster.address_of(alone);
    // The controller has stepped down by the end of this wait.
    wait_until("its peers to time out", || {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
        let topics =
            json!([{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]);
        let quorum = assert_served(address, DESCRIBE_QUORUM, 1, &json!({"Topics": topics}));
        let voters = quorum["Topics"][0]["Partitions"][0]["CurrentVoters"].as_array()?.clone();
        let mut others = voters.iter().filter(|voter| voter["ReplicaId"] != alone);
        let silent = |voter: &Value| {
            let last = voter["LastFetchTimestamp"].as_i64().and_then(|at| u128::try_from(at).ok());
            last.is_none_or(|last| now.saturating_sub(last) > 4_000)
        };
        others.all(silent).then_some(())
    });
    let topic = json!({
        "Name": "u", "NumPartitions": 1, "ReplicationFactor": 1, "Assignments": [], "Configs": [],
    });
    let body = json!({"Topics": [topic], "timeoutMs": 1_000, "validateOnly": false});
    let response = assert_served(address, CREATE_TOPICS, 5, &body);
    assert_eq!(response["Topics"][0]["ErrorCode"], 7, "REQUEST_TIMED_OUT: {response}");
}

#[tokio::test]
async fn the_wrong_broker_names_the_leader() {
    let cluster = three_brokers().await;
    let leader = cluster.leader("t", 0).await.unwrap();
    let other = other_than(&cluster, &[leader]);
    let body = json!({
        "TransactionalId": null, "Acks": -1, "TimeoutMs": 1000,
        "TopicData": [{"Name": "t", "PartitionData": [{"Index": 0, "Records": ""}]}],
    });
    let response = assert_served(cluster.address_of(other), PRODUCE, 10, &body);
    let partition = &response["Responses"][0]["PartitionResponses"][0];
    assert_eq!(partition["ErrorCode"], 6, "{response}");
    assert_eq!(partition["CurrentLeader"]["LeaderId"], leader, "{response}");
    assert_eq!(response["NodeEndpoints"][0]["NodeId"], leader, "{response}");
}

#[tokio::test]
async fn members_and_their_assignments_outlive_their_coordinator() {
    let mut cluster = three_brokers().await;
    let unknown_member = json!({"GenerationId": 1, "MemberId": "nobody"});
    // A coordinator that has loaded the group's partition.
    let loaded = |from: &str, not: Option<i32>| {
        wait_until("a coordinator", || {
            let (node, address) = coordinator_of(from).filter(|(node, _)| Some(*node) != not)?;
            let code = Member::open(&address).heartbeat(&unknown_member);
            (code == UNKNOWN_MEMBER_ID).then_some((node, address))
        })
    };
    let (first, address) = loaded(cluster.address_of(1), None);
    let [(mut a, leader), (_, follower)] = two_members(&address);
    assert_eq!(a.commit(&leader, 42), 0);
    cluster.kill(first);
    let survivor = cluster.address_of(other_than(&cluster, &[])).to_owned();
    let (_, address) = loaded(&survivor, Some(first));
    let mut reconnected = Member::open(&address);
    assert_eq!(reconnected.heartbeat(&leader), 0, "both are still in their generation");
    assert_eq!(reconnected.heartbeat(&follower), 0);
    assert_eq!(reconnected.sync(&leader, json!([]))["Assignment"], "aa");
    assert_eq!(reconnected.sync(&follower, json!([]))["Assignment"], "bb");
    assert_eq!(reconnected.committed(), 42);
    assert_eq!(reconnected.commit(&follower, 43), 0);
    assert_eq!(reconnected.committed(), 43);
    // The next generation is a new one.
    let mut newcomer = Member::open(&address);
    let third = newcomer.join("");
    wait_until("the rebalance", || {
        (reconnected.heartbeat(&leader) == REBALANCE_IN_PROGRESS).then_some(())
    });
    let ids = [&leader, &follower].map(|joined| joined["MemberId"].as_str().unwrap());
    let [one, two] = ids.map(|id| reconnected.join(id));
    assert_eq!(newcomer.0.receive(JOIN_GROUP, 2, third)["GenerationId"], 3);
    for correlation in [one, two] {
        assert_eq!(reconnected.0.receive(JOIN_GROUP, 2, correlation)["GenerationId"], 3);
    }
}

/// A partition's log start offset, or `None` if this broker does not lead it.
fn log_start(address: &str, topic: &str) -> Option<Value> {
    list_offset(address, topic, 0, -2)
}

fn list_offset(address: &str, topic: &str, index: usize, timestamp: i64) -> Option<Value> {
    let partition =
        json!({"PartitionIndex": index, "CurrentLeaderEpoch": -1, "Timestamp": timestamp});
    let body = json!({
        "ReplicaId": -1, "IsolationLevel": 0,
        "Topics": [{"Name": topic, "Partitions": [partition]}],
    });
    let response = assert_served(address, LIST_OFFSETS, 6, &body);
    let partition = response["Topics"][0]["Partitions"][0].clone();
    (partition["ErrorCode"] == 0).then(|| partition["Offset"].clone())
}

#[tokio::test]
async fn deleted_records_are_deleted_on_every_replica() {
    let mut cluster = three_brokers().await;
    for value in [b"a", b"b", b"c"] {
        cluster.produce("t", 0, &[(b"k", value)]).await.unwrap();
    }
    let leader = cluster.leader("t", 0).await.unwrap();
    let delete = |address: &str, offset: i64| {
        let partition = json!({"PartitionIndex": 0, "Offset": offset});
        let topics = json!([{"Name": "t", "Partitions": [partition]}]);
        let response = assert_served(
            address,
            DELETE_RECORDS,
            1,
            &json!({"Topics": topics, "TimeoutMs": 30_000}),
        );
        let partition = response["Topics"][0]["Partitions"][0].clone();
        (partition["ErrorCode"].clone(), partition["LowWatermark"].clone())
    };
    let address = cluster.address_of(leader).to_owned();
    let other = cluster.address_of(other_than(&cluster, &[leader])).to_owned();
    assert_eq!(delete(&other, 2), (json!(6), json!(-1)), "NOT_LEADER_OR_FOLLOWER");
    assert_eq!(delete(&address, 4), (json!(1), json!(-1)), "OFFSET_OUT_OF_RANGE");
    assert_eq!(delete(&address, 2), (json!(0), json!(2)));
    assert_eq!(log_start(&address, "t"), Some(json!(2)));
    cluster.kill(leader);
    assert_eq!(cluster.produce("t", 0, &[(b"k", b"d")]).await.unwrap(), 3);
    let next = cluster.leader("t", 0).await.unwrap();
    let start = wait_until("the next leader", || log_start(cluster.address_of(next), "t"));
    assert_eq!(start, 2);
    let address = cluster.address_of(next).to_owned();
    let all = wait_until("all to be deleted", || {
        let (code, low) = delete(&address, -1);
        (code == 0).then_some(low)
    });
    assert_eq!(all, 4);
    assert_eq!(log_start(&address, "t"), Some(json!(4)));
}

#[tokio::test]
async fn committed_offsets_outlive_their_coordinator() {
    let mut cluster = three_brokers().await;
    let first = cluster.address_of(1).to_owned();
    let (coordinator, address) = wait_until("a coordinator", || coordinator_of(&first));
    let commit = json!({
        "GroupId": "g", "GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": null,
        "Topics": [{"Name": "t", "Partitions": [{
            "PartitionIndex": 0, "CommittedOffset": 42, "CommittedLeaderEpoch": -1,
            "CommittedMetadata": "",
        }]}],
    });
    wait_until("a commit", || {
        let response = assert_served(&address, OFFSET_COMMIT, 7, &commit);
        (response["Topics"][0]["Partitions"][0]["ErrorCode"] == 0).then_some(())
    });
    cluster.kill(coordinator);
    let survivor = cluster.address_of(other_than(&cluster, &[])).to_owned();
    let fetch = json!({
        "GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": [0]}], "RequireStable": true,
    });
    let offset = wait_until("the offset", || {
        let (_, address) = coordinator_of(&survivor).filter(|(node, _)| *node != coordinator)?;
        let response = assert_served(&address, OFFSET_FETCH, 7, &fetch);
        (response["ErrorCode"] == 0)
            .then(|| response["Topics"][0]["Partitions"][0]["CommittedOffset"].clone())
    });
    assert_eq!(offset, 42);
}

#[tokio::test]
async fn a_partition_grows_from_one_replica_to_three_and_shrinks_again() {
    let mut cluster = three_brokers().await;
    assert_eq!(create(cluster.address_of(1), "solo", 1), 0);
    cluster.produce("solo", 0, &[(b"k", b"a")]).await.unwrap();
    let first = cluster.leader("solo", 0).await.unwrap();
    let reassign = |cluster: &TestCluster, replicas: &[i32]| {
        let address = cluster.address_of(other_than(cluster, &[])).to_owned();
        let body = json!({"TimeoutMs": 30_000, "Topics": [{
            "Name": "solo", "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}],
        }]});
        let response = assert_served(&address, ALTER_REASSIGNMENTS, 0, &body);
        assert_eq!(response["Responses"][0]["Partitions"][0]["ErrorCode"], 0, "{response}");
        wait_until("the end of the move", || {
            let all = json!({"TimeoutMs": 30_000, "Topics": null});
            let ongoing = assert_served(&address, LIST_REASSIGNMENTS, 0, &all);
            ongoing["Topics"].as_array().unwrap().is_empty().then_some(())
        });
    };
    let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);
    reassign(&cluster, &[first, second, third]);
    cluster.produce("solo", 0, &[(b"k", b"b")]).await.unwrap();
    cluster.kill(first);
    cluster.produce("solo", 0, &[(b"k", b"c")]).await.unwrap();
    cluster.start_node(first).await.unwrap();
    assert_eq!(values(&cluster, "solo").await, ["a", "b", "c"]);
    reassign(&cluster, &[second]);
    wait_until_in_sync(&cluster, "solo");
    cluster.produce("solo", 0, &[(b"k", b"d")]).await.unwrap();
    assert_eq!(cluster.leader("solo", 0).await.unwrap(), second);
    assert_eq!(values(&cluster, "solo").await, ["a", "b", "c", "d"]);
    // With one replica it is still the same Raft group: epochs keep increasing, and acknowledged records are
    // kept.
    let epoch = |cluster: &TestCluster| {
        let address = cluster.address_of(second);
        wait_until("a leader", || {
            let seen = partition_of(address, "solo")?;
            (seen["LeaderId"] == second).then(|| seen["LeaderEpoch"].as_i64().unwrap())
        })
    };
    let before = epoch(&cluster);
    cluster.kill(second);
    cluster.start_node(second).await.unwrap();
    cluster.produce("solo", 0, &[(b"k", b"e")]).await.unwrap();
    assert!(epoch(&cluster) > before, "a new leader of the same group");
    reassign(&cluster, &[second, first, third]);
    cluster.kill(second);
    cluster.produce("solo", 0, &[(b"k", b"f")]).await.unwrap();
    assert_eq!(values(&cluster, "solo").await, ["a", "b", "c", "d", "e", "f"]);
}

#[tokio::test]
async fn data_survives_a_full_cluster_restart() {
    let mut cluster = three_brokers().await;
    for partition in 0..3 {
        cluster.produce("t", partition, &[(b"k", b"v")]).await.unwrap();
    }
    let id = cluster.cluster_id().to_owned();
    cluster.restart().await.unwrap();
    assert_eq!(cluster.cluster_id(), id);
    wait_until_in_sync(&cluster, "t");
    assert_eq!(values(&cluster, "t").await, ["v", "v", "v"]);
    for node in cluster.running() {
        cluster.kill(node);
    }
    cluster.start_all().await.unwrap();
    cluster.produce("t", 0, &[(b"k", b"w")]).await.unwrap();
    wait_until_in_sync(&cluster, "t");
    assert_eq!(values(&cluster, "t").await, ["v", "v", "v", "w"]);
}

#[tokio::test]
async fn a_duplicate_node_id_is_named_in_the_startup_error() {
    let cluster = three_brokers().await;
    let voters = cluster.config_of(1, "controller.quorum.voters").unwrap();
    // A second process with the id of one that is alive.
    let duplicate = TestCluster::builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0")
        .config("controller.listener.names", "CONTROLLER")
        .config("controller.quorum.voters", &voters)
        .config("node.id", "1")
        .start()
        .await;
    let error = duplicate.unwrap_err().to_string();
    assert!(error.contains("node.id=1") || error.contains("node 1"), "{error}");
}

#[tokio::test]
async fn a_preferred_election_restores_the_preferred_leader() {
    let mut cluster = three_brokers().await;
    let preferred = cluster.leader("t", 0).await.unwrap();
    let replicas = partition_of(cluster.address_of(1), "t").unwrap()["ReplicaNodes"].clone();
    assert_eq!(replicas[0], preferred, "the first replica is the initial leader");
    cluster.stop_node(preferred);
    assert_ne!(cluster.leader("t", 0).await.unwrap(), preferred);
    cluster.start_node(preferred).await.unwrap();
    let body = json!({
        "ElectionType": 0,
        "TopicPartitions": [{"Topic": "t", "Partitions": [0]}],
        "TimeoutMs": 30_000,
    });
    wait_until("the election", || {
        let response = assert_served(cluster.address_of(preferred), ELECT_LEADERS, 2, &body);
        let code = &response["ReplicaElectionResults"][0]["PartitionResult"][0]["ErrorCode"];
        (*code == 0 || *code == 84).then_some(())
    });
    wait_until("the leader", || {
        let partition = partition_of(cluster.address_of(preferred), "t")?;
        (partition["LeaderId"] == preferred).then_some(())
    });
}

/// The size of `__consumer_offsets-0` on a node's disk, excluding the active segment.
fn closed_segment_bytes(cluster: &TestCluster, node: i32) -> u64 {
    let dir = cluster.data_dir_of(node).join("__consumer_offsets-0");
    let Ok(files) = std::fs::read_dir(dir) else { return 0 };
    let mut logs: Vec<(String, u64)> = files
        .filter_map(|file| {
            let file = file.ok()?;
            let name = file.file_name().into_string().ok()?;
            name.ends_with(".log").then(|| (name, file.metadata().map_or(0, |meta| meta.len())))
        })
        .collect();
    logs.sort();
    logs.pop();
    logs.into_iter().map(|(_, bytes)| bytes).sum()
}

#[tokio::test]
async fn replicated_offsets_are_compacted_on_every_broker() {
    init_logging();
    let cluster = TestCluster::builder()
        .brokers(3)
        .disk()
        .config("offsets.topic.num.partitions", "1")
        .config("offsets.topic.replication.factor", "3")
        .config("offsets.topic.segment.bytes", "1048576")
        .config("log.cleaner.backoff.ms", "200")
        .config("log.cleaner.min.cleanable.ratio", "0.01")
        .topic_with("t", |topic| topic.partitions(1).replicas(3))
        .start()
        .await
        .unwrap();
    let first = cluster.address_of(1);
    let (_, mut coordinator) = wait_until("a coordinator", || coordinator_of(first));
    // Fills four segments of Kafka's minimum size, 1 MiB.
    let metadata = "m".repeat(4_000);
    for offset in 0..1_000 {
        let commit = json!({
            "GroupId": "g", "GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": null,
            "Topics": [{"Name": "t", "Partitions": [{
                "PartitionIndex": 0, "CommittedOffset": offset, "CommittedLeaderEpoch": -1,
                "CommittedMetadata": metadata,
            }]}],
        });
        wait_until("a commit", || {
            let response = assert_served(&coordinator, OFFSET_COMMIT, 7, &commit);
            let done = response["Topics"][0]["Partitions"][0]["ErrorCode"] == 0;
            if !done {
                // On a busy machine the coordinator may have moved.
                (_, coordinator) = coordinator_of(first)?;
            }
            done.then_some(())
        });
    }
    for node in 1..=3 {
        wait_until("a compacted log", || {
            (1..500_000).contains(&closed_segment_bytes(&cluster, node)).then_some(())
        });
    }
    let fetch = json!({
        "GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": [0]}], "RequireStable": true,
    });
    let offset = wait_until("the offset", || {
        let (_, coordinator) = coordinator_of(first)?;
        let response = assert_served(&coordinator, OFFSET_FETCH, 7, &fetch);
        let partition = &response["Topics"][0]["Partitions"][0];
        (response["ErrorCode"] == 0).then(|| partition["CommittedOffset"].clone())
    });
    assert_eq!(offset, 999);
}

/// The leader of each partition of `t`, according to one broker.
fn leaders(address: &str) -> Vec<i64> {
    partitions_of(address, "t")
        .iter()
        .map(|partition| partition["LeaderId"].as_i64().unwrap())
        .collect()
}

fn metadata_of(address: &str, topic: &str) -> Value {
    let body = json!({
        "Topics": [{"Name": topic}],
        "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": false,
        "IncludeTopicAuthorizedOperations": false,
    });
    assert_served(address, METADATA, 8, &body)
}

fn partitions_of(address: &str, topic: &str) -> Vec<Value> {
    let response = metadata_of(address, topic);
    let mut all = response["Topics"][0]["Partitions"].as_array().unwrap().clone();
    all.sort_by_key(|partition| partition["PartitionIndex"].as_i64());
    all
}

#[tokio::test]
async fn a_broker_transfers_leadership_before_it_stops() {
    let mut cluster = three_brokers().await;
    let led = wait_until("leaders", || {
        let leaders = leaders(cluster.address_of(1));
        leaders.iter().all(|leader| *leader > 0).then_some(leaders)
    });
    let stopped = i32::try_from(led[0]).unwrap();
    let begun = Instant::now();
    cluster.stop_node(stopped);
    assert_all_have_leaders(&cluster);
    let controller = cluster.controller().await.unwrap();
    assert_ne!(controller, stopped);
    let lists_it = |software: &str| {
        let mut client = Client::open(cluster.address_of(controller));
        client.call(18, 3, &json!({"ClientSoftwareName": software, "ClientSoftwareVersion": "1"}));
        let response = client.call(METADATA, 1, &json!({"Topics": []}));
        response["Brokers"].as_array().unwrap().iter().any(|broker| broker["NodeId"] == stopped)
    };
    // librdkafka is slow to switch if one Metadata response has both new leaders and a removed broker.
    wait_until("Java clients to lose the broker", || {
        (!lists_it("apache-kafka-java")).then_some(())
    });
    let listed = lists_it("librdkafka");
    assert!(
        listed || begun.elapsed() >= Duration::from_secs(3),
        "the broker was unlisted too early"
    );
    wait_until("the broker to be unlisted", || (!lists_it("librdkafka")).then_some(()));
}

/// Asserts that the new leaders are in place immediately, without waiting for failure detection.
fn assert_all_have_leaders(cluster: &TestCluster) {
    for partition in 0..3 {
        let leads = |node: &i32| leaders(cluster.address_of(*node))[partition] == i64::from(*node);
        assert!(cluster.running().iter().any(leads), "partition {partition}");
    }
}

/// Nothing is produced meanwhile, so a restarted replica receives no appends. It must still be able to take
/// over from the next broker that stops.
#[tokio::test]
async fn a_rolling_restart_transfers_leadership_each_time() {
    let mut cluster = three_brokers().await;
    for stopped in [1, 2, 3, 1] {
        wait_until("everything in sync", || {
            let in_sync = |partition: &Value| {
                partition["IsrNodes"].as_array().is_some_and(|isr| isr.len() == 3)
                    && partition["LeaderId"].as_i64() > Some(0)
            };
            let shown =
                |node: &i32| partitions_of(cluster.address_of(*node), "t").iter().all(in_sync);
            cluster.running().iter().all(shown).then_some(())
        });
        cluster.stop_node(stopped);
        assert_all_have_leaders(&cluster);
        cluster.start_node(stopped).await.unwrap();
    }
}

#[tokio::test]
async fn leadership_returns_to_the_preferred_replica_automatically() {
    init_logging();
    let builder = TestCluster::builder().brokers(3);
    let builder = builder.config("leader.imbalance.check.interval.seconds", "1");
    let builder = builder.topic_with("t", |topic| topic.partitions(3).replicas(3));
    let mut cluster = builder.start().await.unwrap();
    wait_until_in_sync(&cluster, "t");
    let first = partitions_of(cluster.address_of(1), "t")[0]["ReplicaNodes"][0].as_i64().unwrap();
    let preferred = i32::try_from(first).unwrap();
    cluster.stop_node(preferred);
    assert_ne!(cluster.leader("t", 0).await.unwrap(), preferred);
    cluster.start_node(preferred).await.unwrap();
    wait_until("the balance", || {
        let all = partitions_of(cluster.address_of(preferred), "t");
        all.iter()
            .all(|partition| partition["LeaderId"] == partition["ReplicaNodes"][0])
            .then_some(())
    });
}
