//! Tests the cluster metrics that Kafka dashboards read from /metrics, and replication throttling.
//!
//! How the metrics are counted is not tested here.

use ottla_harness::TestCluster;
use ottla_integration::http::{get, metric_value};
use ottla_integration::payload;
use ottla_integration::{assert_served, group, init_logging, wait_until};
use serde_json::{Value, json};

use crate::cluster::wait_until_in_sync;

const ALTER_CONFIGS: i16 = 44;
const ALTER_REASSIGNMENTS: i16 = 45;
const LIST_REASSIGNMENTS: i16 = 46;
/// Config resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

fn scrape(cluster: &TestCluster, node: i32) -> String {
    get(cluster.http_address_of(node).unwrap(), "/metrics")
}

fn sum(cluster: &TestCluster, series: &str) -> f64 {
    let value = |node: i32| metric_value(&scrape(cluster, node), series).unwrap_or(0.0);
    cluster.running().into_iter().map(value).sum()
}

/// Leadership counters follow the leader's claims, which it publishes in the background.
fn wait_for_count_above(cluster: &TestCluster, node: i32, series: &str, threshold: f64) {
    wait_until(series, || {
        (metric_value(&scrape(cluster, node), series)? > threshold).then_some(())
    });
}

#[tokio::test]
async fn metrics_report_the_state_of_the_cluster() {
    init_logging();
    let mut cluster = TestCluster::builder()
        .brokers(3)
        .config("ottla.http.listener", "127.0.0.1:0")
        .config("replica.lag.time.max.ms", "600000")
        .config("broker.session.timeout.ms", "3000")
        .topic_with("t", |topic| topic.replicas(3).config("min.insync.replicas", "3"))
        .topic_with("alone", |topic| topic.partitions(3))
        .start()
        .await
        .unwrap();
    cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
    wait_until_in_sync(&cluster, "t");
    wait_until_in_sync(&cluster, "alone");
    let behind = "kafka_server_replicamanager_underreplicatedpartitions";
    let below = "kafka_server_replicamanager_underminisrpartitioncount";
    let offline = "kafka_controller_kafkacontroller_offlinepartitionscount";
    let active = "kafka_controller_kafkacontroller_activecontrollercount";
    wait_until("health", || (sum(&cluster, behind) + sum(&cluster, below) == 0.0).then_some(()));
    assert_eq!(sum(&cluster, active), 1.0);
    let version = concat!("ottla_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"}");
    assert_eq!(sum(&cluster, version), 3.0);
    assert_eq!(sum(&cluster, offline), 0.0);
    assert_eq!(sum(&cluster, "kafka_server_replicamanager_leadercount"), 4.0);
    assert_eq!(sum(&cluster, "kafka_server_replicamanager_partitioncount"), 6.0);

    let leader = cluster.leader("t", 0).await.unwrap();
    let at_leader = scrape(&cluster, leader);
    let of_t = |name: &str| format!("kafka_topic_partition_{name}{{topic=\"t\",partition=\"0\"}}");
    for (name, expected) in [
        ("leader", f64::from(leader)),
        ("replicas", 3.0),
        ("in_sync_replica", 3.0),
        ("under_replicated_partition", 0.0),
        ("current_offset", 1.0),
    ] {
        assert_eq!(metric_value(&at_leader, &of_t(name)), Some(expected), "{name}: {at_leader}");
        let reported = sum(&cluster, &of_t(name));
        assert_eq!(reported, expected, "only the leader reports {name}");
    }
    wait_for_count_above(&cluster, leader, "ottla_elections_won_total", 0.0);
    let controller = cluster.controller().await.unwrap();
    let known = metric_value(&at_leader, "kafka_server_raftmetrics_current_leader");
    assert_eq!(known, Some(f64::from(controller)));

    let dead = leader % 3 + 1;
    let round_trip = format!("ottla_peer_round_trip_seconds{{node=\"{dead}\"}}");
    let took = wait_until("a round trip", || metric_value(&scrape(&cluster, leader), &round_trip));
    assert!(took > 0.0, "{took}");

    let shrinks = metric_value(&at_leader, "kafka_server_replicamanager_isrshrinks_total").unwrap();
    let expands = metric_value(&at_leader, "kafka_server_replicamanager_isrexpands_total").unwrap();
    cluster.kill(dead);
    wait_until("an under-replicated partition", || (sum(&cluster, behind) == 1.0).then_some(()));
    assert_eq!(sum(&cluster, below), 1.0);
    wait_until("the dead broker's partition to be offline", || {
        (sum(&cluster, offline) == 1.0).then_some(())
    });
    cluster.start_node(dead).await.unwrap();
    wait_until("health again", || {
        (sum(&cluster, behind) + sum(&cluster, offline) == 0.0).then_some(())
    });
    wait_for_count_above(&cluster, leader, "kafka_server_replicamanager_isrshrinks_total", shrinks);
    wait_for_count_above(&cluster, leader, "kafka_server_replicamanager_isrexpands_total", expands);
}

#[tokio::test]
async fn the_minimum_isr_is_at_least_a_majority() {
    init_logging();
    let mut cluster = TestCluster::builder()
        .brokers(3)
        .config("ottla.http.listener", "127.0.0.1:0")
        .topic_with("t", |topic| topic.replicas(3).config("min.insync.replicas", "1"))
        .start()
        .await
        .unwrap();
    wait_until_in_sync(&cluster, "t");
    let series = ["at", "under"]
        .map(|word| format!("kafka_cluster_partition_{word}minisr{{topic=\"t\",partition=\"0\"}}"));
    let wait_for = |cluster: &TestCluster, at_and_under: [f64; 2]| {
        wait_until("the minimum ISR metrics", || {
            (series.each_ref().map(|name| sum(cluster, name)) == at_and_under).then_some(())
        });
    };
    wait_for(&cluster, [0.0, 0.0]);
    let follower = cluster.leader("t", 0).await.unwrap() % 3 + 1;
    cluster.kill(follower);
    wait_for(&cluster, [1.0, 0.0]);
}

#[tokio::test]
async fn lag_covers_partitions_that_the_coordinator_does_not_hold() {
    init_logging();
    let mut cluster = TestCluster::builder()
        .brokers(3)
        .config("ottla.http.listener", "127.0.0.1:0")
        .config("offsets.topic.num.partitions", "1")
        .topic("t", 3)
        .start()
        .await
        .unwrap();
    for partition in 0..3 {
        let records = [(&b"k"[..], &b"v"[..]); 4];
        cluster.produce("t", partition, &records[..=partition as usize + 1]).await.unwrap();
    }
    let offset = |index: i32| json!({"PartitionIndex": index, "CommittedOffset": 1});
    let commit = json!({"GroupId": "g", "GenerationIdOrMemberEpoch": -1, "MemberId": "",
        "Topics": [{"Name": "t", "Partitions": [offset(0), offset(1), offset(2)]}]});
    let coordinator = wait_until("a commit", || {
        let (node, address) = group::coordinator_of(cluster.address_of(1))?;
        let response = assert_served(&address, group::OFFSET_COMMIT, 7, &commit);
        (response["Topics"][0]["Partitions"][0]["ErrorCode"] == 0).then_some(node)
    });
    let lag = |index: i32| {
        format!("kafka_consumergroup_lag{{consumergroup=\"g\",topic=\"t\",partition=\"{index}\"}}")
    };
    let total = "kafka_consumergroup_lag_sum{consumergroup=\"g\",topic=\"t\"}";
    let unknown = "ottla_consumergroup_lag_unknown_partitions{consumergroup=\"g\",topic=\"t\"}";
    wait_until("the whole lag", || (sum(&cluster, total) == 6.0).then_some(()));
    wait_until("the lag of each partition, once", || {
        ([0, 1, 2].map(|index| sum(&cluster, &lag(index))) == [1.0, 2.0, 3.0]).then_some(())
    });

    cluster.kill(coordinator % 3 + 1);
    let text = wait_until("one partition without a lag", || {
        let mut texts = cluster.running().into_iter().map(|node| scrape(&cluster, node));
        texts.find(|text| metric_value(text, unknown) == Some(1.0))
    });
    assert_eq!(metric_value(&text, total), None, "a partial sum");
    assert_eq!((0..3).filter(|index| metric_value(&text, &lag(*index)).is_some()).count(), 2);
}

fn configure(address: &str, kind: i8, name: &str, configs: &[(&str, Option<&str>)]) {
    let configs: Vec<Value> = configs
        .iter()
        .map(|(key, value)| {
            let operation = i8::from(value.is_none());
            json!({"Name": key, "ConfigOperation": operation, "Value": value})
        })
        .collect();
    let resource = json!({"ResourceType": kind, "ResourceName": name, "Configs": configs});
    let body = json!({"Resources": [resource], "ValidateOnly": false});
    let response = assert_served(address, ALTER_CONFIGS, 1, &body);
    assert_eq!(response["Responses"][0]["ErrorCode"], 0, "{response}");
}

#[tokio::test]
async fn there_is_no_spare_follower_while_min_isr_needs_all_replicas() {
    const ROUNDS_MAX: usize = 50;
    init_logging();
    let cluster = TestCluster::builder()
        .brokers(3)
        .config("ottla.http.listener", "127.0.0.1:0")
        // Long enough that the appends count as frequent even on a slow machine.
        .config("ottla.replica.gather.ms", "1000")
        .topic_with("t", |topic| topic.replicas(3).config("min.insync.replicas", "3"))
        .start()
        .await
        .unwrap();
    let gathered = async || {
        for _ in 0..40 {
            cluster.produce("t", 0, &[(b"k", b"v")]).await.unwrap();
        }
        sum(&cluster, "ottla_replica_batches_gathered_total")
    };
    assert_eq!(gathered().await, 0.0);
    configure(cluster.address_of(1), TOPIC, "t", &[("min.insync.replicas", Some("2"))]);
    for _ in 0..ROUNDS_MAX {
        if gathered().await > 0.0 {
            return;
        }
    }
    panic!("no follower became a spare in {ROUNDS_MAX} rounds");
}

/// Sets the throttle as `kafka-reassign-partitions --throttle` does: rates on the brokers, replicas on the
/// topic.
#[tokio::test]
async fn a_throttled_reassignment_waits_until_the_throttle_is_removed() {
    init_logging();
    let cluster = TestCluster::builder().brokers(3).topic("big", 1).start().await.unwrap();
    for _ in 0..8 {
        payload::produce_sized(&cluster, "big", 0, 1, 500_000).await;
    }
    let from = cluster.leader("big", 0).await.unwrap();
    let to = from % 3 + 1;
    let address = cluster.address_of(from).to_owned();
    // 4 MB at 1 kB/s would take an hour.
    for (node, key) in
        [(from, "leader.replication.throttled.rate"), (to, "follower.replication.throttled.rate")]
    {
        configure(cluster.address_of(node), BROKER, &node.to_string(), &[(key, Some("1000"))]);
    }
    let pair = |node: i32| format!("0:{node}");
    let names =
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
    configure(
        &address,
        TOPIC,
        "big",
        &[(names[0], Some(&pair(from))), (names[1], Some(&pair(to)))],
    );
    let body = json!({"TimeoutMs": 30_000, "Topics": [{
        "Name": "big", "Partitions": [{"PartitionIndex": 0, "Replicas": [to]}],
    }]});
    let response = assert_served(&address, ALTER_REASSIGNMENTS, 0, &body);
    assert_eq!(response["Responses"][0]["Partitions"][0]["ErrorCode"], 0, "{response}");
    let is_ongoing = || {
        let all = json!({"TimeoutMs": 30_000, "Topics": null});
        let response = assert_served(&address, LIST_REASSIGNMENTS, 0, &all);
        !response["Topics"].as_array().unwrap().is_empty()
    };
    // Waits much longer than an unthrottled reassignment takes.
    let mut polls = 0;
    wait_until("enough polls", || {
        assert!(is_ongoing(), "the reassignment was not throttled");
        polls += 1;
        (polls == 40).then_some(())
    });
    configure(&address, TOPIC, "big", &[(names[0], None), (names[1], None)]);
    wait_until("the end of the move", || (!is_ongoing()).then_some(()));
    wait_until_in_sync(&cluster, "big");
    assert_eq!(cluster.leader("big", 0).await.unwrap(), to);
    assert_eq!(payload::read_all(&cluster, "big").await.len(), 8);
}
