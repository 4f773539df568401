//! The schema registry on three brokers: failover, and brokers without a replica or a listener.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ottla_harness::{ErrorCode, TestCluster, TopicBuilder};
use ottla_integration::registry::{register, rest, schema};
use ottla_integration::{assert_served, start_with_retries, wait_until};
use ottla_registry::TOPIC;
use serde_json::json;

use super::{LISTENER, TAKEOVER, delete_topic, is_refused, produce, url_of};

#[derive(Default)]
struct Progress {
    acknowledged: AtomicUsize,
    is_done: AtomicBool,
}

impl Progress {
    fn wait_for_more(&self) {
        let goal = self.acknowledged.load(Ordering::Relaxed) + 12;
        wait_until("registrations", || {
            (self.acknowledged.load(Ordering::Relaxed) >= goal).then_some(())
        });
    }
}

/// Registers schemas that the other clients register too, and its own, on every broker in turn.
fn run_client(client: usize, urls: &[String], progress: &Progress) -> Vec<(String, i64)> {
    let (mut urls, mut ids) = (urls.iter().cycle().skip(client), Vec::new());
    while !progress.is_done.load(Ordering::Relaxed) {
        for name in [format!("shared{}", ids.len()), format!("own{client}_{}", ids.len())] {
            let id = wait_until("a registration", || register(urls.next()?, &name));
            progress.acknowledged.fetch_add(1, Ordering::Relaxed);
            ids.push((name, id));
        }
    }
    ids
}

#[tokio::test]
async fn each_schema_keeps_one_id_while_leaders_are_killed() {
    let mut cluster = TestCluster::builder().brokers(3).start().await.unwrap();
    let (urls, progress) =
        ([1, 2, 3].map(|node| url_of(&cluster, node)), Arc::new(Progress::default()));
    let clients = [0, 1, 2].map(|client| {
        let (urls, progress) = (urls.clone(), Arc::clone(&progress));
        std::thread::spawn(move || run_client(client, &urls, &progress))
    });
    for _ in 0..2 {
        progress.wait_for_more();
        let leader = cluster.leader(TOPIC, 0).await.unwrap();
        cluster.kill(leader);
        progress.wait_for_more();
        start_with_retries(&mut cluster, leader).await;
    }
    progress.is_done.store(true, Ordering::Relaxed);
    let mut ids = BTreeMap::new();
    for (name, id) in clients.into_iter().flat_map(|client| client.join().unwrap()) {
        assert_eq!(*ids.entry(name.clone()).or_insert(id), id, "{name} has two ids");
    }
    for ((name, id), url) in ids.iter().zip(urls.iter().cycle()) {
        let lookup = || rest(url, "GET", &format!("/schemas/ids/{id}"), "");
        let (_, body) =
            wait_until("a lookup", || Some(lookup()).filter(|(status, _)| *status < 500));
        assert_eq!(body["schema"], schema(name), "id {id} on {url}");
    }
}

#[tokio::test]
async fn brokers_without_a_replica_use_a_leader_without_a_listener() {
    let builder = TestCluster::builder().brokers(3).config(TAKEOVER, "start");
    let mut cluster = builder.topic_with(TOPIC, TopicBuilder::compacted).start().await.unwrap();
    let leader = cluster.leader(TOPIC, 0).await.unwrap();
    cluster.stop_node(leader);
    cluster.configure(leader, LISTENER, "");
    start_with_retries(&mut cluster, leader).await;
    let (writer, reader) =
        (url_of(&cluster, leader % 3 + 1), url_of(&cluster, (leader + 1) % 3 + 1));
    for name in ["a", "b", "c", "d"] {
        let id = wait_until("a registration", || register(&writer, name));
        assert_eq!(
            rest(&reader, "GET", &format!("/schemas/ids/{id}"), "").1["schema"],
            schema(name)
        );
    }
    assert!(is_refused(&produce(&cluster, &[9]).await));
    assert_eq!(delete_topic(cluster.address_of(leader)), ErrorCode::PolicyViolation.code());
    assert_eq!(rest(&reader, "GET", "/schemas/ids/9", "").0, 404);

    cluster.kill(leader);
    assert_eq!(rest(&reader, "GET", "/schemas/ids/1", "").0, 200);
    let deletion = std::thread::spawn(move || rest(&writer, "DELETE", "/subjects/a", "").1);
    assert_eq!(rest(&reader, "GET", "/schemas/ids/9", "").0, 500);
    assert!(deletion.join().unwrap().to_string().contains("may or may not"));
}

#[tokio::test]
async fn new_ids_skip_a_gap_after_an_unclean_election() {
    let builder = TestCluster::builder().brokers(5).config("broker.session.timeout.ms", "3000");
    let mut cluster = builder.start().await.unwrap();
    let (address, url) = (cluster.address_of(1).to_owned(), url_of(&cluster, 1));
    let topic = json!({
        "Name": TOPIC, "NumPartitions": -1, "ReplicationFactor": -1,
        "Assignments": [{"PartitionIndex": 0, "BrokerIds": [3, 4, 5]}],
        "Configs": [{"Name": "cleanup.policy", "Value": "compact"}],
    });
    let created = assert_served(&address, 19, 5, &json!({"Topics": [topic], "timeoutMs": 30_000}));
    assert_eq!(created["Topics"][0]["ErrorCode"], 0, "{created}");
    wait_until("a registration", || register(&url, "a"));
    cluster.kill(4);
    cluster.kill(5);
    let election = json!({
        "ElectionType": 1, "TimeoutMs": 30_000,
        "TopicPartitions": [{"Topic": TOPIC, "Partitions": [0]}],
    });
    wait_until("the election", || {
        let response = assert_served(&address, 43, 2, &election);
        (response["ReplicaElectionResults"][0]["PartitionResult"][0]["ErrorCode"] == 0)
            .then_some(())
    });
    let [first, second] =
        ["b", "c"].map(|name| wait_until("a registration", || register(&url, name)));
    assert!(first > 10_000 && second == first + 1, "ids {first} and {second}");
}
