//! Tests that a broker refuses new state beyond its memory budget, and keeps serving the state that it has.

use std::sync::Arc;
use std::time::Duration;

use ottla_differential::batch::Batch;
use ottla_harness::{Builder, TestCluster};
use ottla_integration::group::coordinator_of;
use ottla_integration::http::{get, metric_value};
use ottla_integration::{Client, start_with_retries, wait_until};
use ottla_platform::clock::ManualClock;
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const OFFSET_COMMIT: i16 = 8;
const CREATE_TOPICS: i16 = 19;
const DELETE_TOPICS: i16 = 20;
const INIT_PRODUCER_ID: i16 = 22;
const DELETE_GROUPS: i16 = 42;

const COORDINATOR_LOAD_IN_PROGRESS: i64 = 14;
const COORDINATOR_NOT_AVAILABLE: i64 = 15;
const NOT_ENOUGH_REPLICAS: i64 = 19;
const POLICY_VIOLATION: i64 = 44;

const PARTITIONS: i32 = 100;
const BUDGET: u64 = 32 << 20;

async fn start(builder: Builder) -> (TestCluster, Client) {
    let builder = builder
        .config("ottla.memory.bytes", &BUDGET.to_string())
        .config("ottla.http.listener", "127.0.0.1:0");
    let cluster = builder.topic("t", PARTITIONS).start().await.unwrap();
    let client = Client::open(cluster.bootstrap());
    (cluster, client)
}

async fn restart(cluster: &mut TestCluster) -> Client {
    cluster.kill(1);
    start_with_retries(cluster, 1).await;
    Client::open(cluster.bootstrap())
}

fn used(cluster: &TestCluster, pool: &str) -> u64 {
    let series = format!("ottla_memory_used_bytes{{share=\"state\",pool=\"{pool}\"}}");
    metric(cluster, &series)
}

fn metric(cluster: &TestCluster, series: &str) -> u64 {
    metric_value(&get(cluster.http_address().unwrap(), "/metrics"), series).unwrap() as u64
}

fn state_percent(cluster: &TestCluster) -> u64 {
    metric(cluster, "ottla_limit_used{limit=\"state_memory\"}") * 100 / BUDGET
}

/// Fills most of the budget with offsets, which is quicker than with producers.
fn commit_offsets(cluster: &TestCluster, client: &mut Client) {
    wait_until("the coordinator", || coordinator_of(cluster.bootstrap()));
    for group in 0..100 {
        wait_until("the commit", || (commit(client, group, PARTITIONS) == 0).then_some(()));
    }
}

/// Lets producers write until a new one is refused, and returns the last one's id.
fn add_producers(cluster: &TestCluster, client: &mut Client) -> i64 {
    let last = (0..300).find(|id| {
        assert_eq!(produce(client, *id, 0)["ErrorCode"], 0);
        init_producer(client, None) == COORDINATOR_LOAD_IN_PROGRESS
    });
    assert!((70..78).contains(&state_percent(cluster)));
    last.unwrap()
}

/// Writes to every partition, and returns the result of the last.
fn produce(client: &mut Client, producer: i64, sequence: i32) -> Value {
    let records = Batch::new(1).with(|batch| batch.producer = (producer, 0, sequence)).hex();
    let partitions: Vec<_> =
        (0..PARTITIONS).map(|index| json!({"Index": index, "Records": records})).collect();
    let body = json!({
        "TransactionalId": null, "Acks": -1, "TimeoutMs": 20_000,
        "TopicData": [{"Name": "t", "PartitionData": partitions}],
    });
    client.call(PRODUCE, 9, &body)["Responses"][0]["PartitionResponses"][partitions.len() - 1]
        .take()
}

fn init_producer(client: &mut Client, id: Option<&str>) -> Value {
    let body = json!({"TransactionalId": id, "TransactionTimeoutMs": 60_000});
    client.call(INIT_PRODUCER_ID, 1, &body)["ErrorCode"].take()
}

fn commit(client: &mut Client, group: usize, partitions: i32) -> Value {
    let text = "m".repeat(2_000);
    let offset =
        |index| json!({"PartitionIndex": index, "CommittedOffset": 0, "CommittedMetadata": text});
    let body = json!({
        "GroupId": format!("g{group}"), "GenerationIdOrMemberEpoch": -1, "MemberId": "",
        "Topics": [{"Name": "t", "Partitions": (0..partitions).map(offset).collect::<Vec<_>>()}],
    });
    client.call(OFFSET_COMMIT, 5, &body)["Topics"][0]["Partitions"][0]["ErrorCode"].take()
}

#[tokio::test]
async fn new_producers_are_refused_while_known_ones_are_still_deduplicated() {
    let (mut cluster, mut client) = start(TestCluster::builder()).await;
    commit_offsets(&cluster, &mut client);
    let last = add_producers(&cluster, &mut client);
    let mut results = (last + 1..400).map(|id| produce(&mut client, id, 0));
    assert_eq!(results.next().unwrap()["ErrorCode"], 0, "a running producer still finds room");
    let refused = results.find(|result| result["ErrorCode"] == NOT_ENOUGH_REPLICAS).unwrap();
    assert!(refused["ErrorMessage"].as_str().unwrap().contains("ottla.memory.bytes"));
    assert_eq!(produce(&mut client, 0, 0)["BaseOffset"], 0);

    let mut client = restart(&mut cluster).await;
    assert_eq!(produce(&mut client, 0, 1)["ErrorCode"], 0);
    let replicas = used(&cluster, "replicas");
    client.call(DELETE_TOPICS, 3, &json!({"TopicNames": ["t"], "TimeoutMs": 20_000}));
    wait_until("the memory to be released", || {
        (used(&cluster, "producers") == 0 && used(&cluster, "replicas") < replicas).then_some(())
    });
    assert_eq!(init_producer(&mut client, None), 0);
}

#[tokio::test]
async fn idle_producers_expire_before_new_ones_are_refused_and_recent_ones_stay() {
    let clock = Arc::new(ManualClock::default());
    // The records do not use the manual clock.
    let builder = TestCluster::builder()
        .config("log.message.timestamp.after.max.ms", &i64::MAX.to_string())
        .config("connections.max.idle.ms", "86400000");
    let (cluster, mut client) = start(builder.clock(Arc::<ManualClock>::clone(&clock))).await;
    commit_offsets(&cluster, &mut client);
    let last = add_producers(&cluster, &mut client);
    wait_until("the warning", || {
        clock.advance(Duration::from_secs(5));
        let series = "ottla_task_failing{task=\"limit\",severity=\"warning\"}";
        (metric(&cluster, series) == 1).then_some(())
    });
    clock.advance(Duration::from_secs(6 * 60));
    let recent = produce(&mut client, 0, 1)["BaseOffset"].take();
    assert_eq!(metric(&cluster, "ottla_producers_expired_early_total"), 0);

    clock.advance(Duration::from_secs(10 * 60));
    let expired = wait_until("the expiry", || {
        clock.advance(Duration::from_millis(100));
        Some(metric(&cluster, "ottla_producers_expired_early_total")).filter(|count| *count > 0)
    });
    assert_eq!(expired as i64, last * i64::from(PARTITIONS), "all but producer 0");
    assert_eq!(init_producer(&mut client, None), 0);
    assert_eq!(produce(&mut client, 0, 1)["BaseOffset"], recent, "a retry is still a duplicate");
    assert_eq!(produce(&mut client, 1, 1)["ErrorCode"], 0, "an expired producer continues");
}

#[tokio::test]
async fn new_partitions_get_only_the_memory_that_producers_and_groups_leave() {
    let (cluster, mut client) = start(TestCluster::builder()).await;
    let create = |client: &mut Client, is_dry_run: bool| {
        let topic = json!({
            "Name": "u", "NumPartitions": 1_000, "ReplicationFactor": 1, "Assignments": [], "Configs": [],
        });
        let body = json!({"Topics": [topic], "timeoutMs": 20_000, "validateOnly": is_dry_run});
        client.call(CREATE_TOPICS, 4, &body)["Topics"][0]["ErrorCode"].take()
    };
    assert_eq!(create(&mut client, true), 0);
    commit_offsets(&cluster, &mut client);
    assert_eq!(create(&mut client, false), POLICY_VIOLATION);
    let largest = metric(&cluster, "ottla_limit_used{limit=\"group_record\"}");
    assert!((2_000..2_100).contains(&largest), "{largest}");
}

#[tokio::test]
async fn new_groups_and_transactional_ids_are_refused_until_groups_are_deleted() {
    let (mut cluster, mut client) = start(TestCluster::builder()).await;
    wait_until("the coordinators", || {
        coordinator_of(cluster.bootstrap())?;
        client.call(
            ottla_integration::group::FIND_COORDINATOR,
            1,
            &json!({"Key": "old", "KeyType": 1}),
        );
        (commit(&mut client, 0, 1) == 0 && init_producer(&mut client, Some("old")) == 0)
            .then_some(())
    });
    let groups = (1..1_000).find(|group| commit(&mut client, *group, PARTITIONS) != 0).unwrap();
    assert!((70..78).contains(&state_percent(&cluster)));
    assert_eq!(commit(&mut client, 0, PARTITIONS), 0, "an existing group may grow");
    let before = used(&cluster, "coordinators");

    let mut client = restart(&mut cluster).await;
    assert_eq!(used(&cluster, "coordinators"), before);
    assert_eq!(commit(&mut client, groups, 1), COORDINATOR_NOT_AVAILABLE);
    assert_eq!(init_producer(&mut client, Some("new")), COORDINATOR_NOT_AVAILABLE);
    assert_eq!(commit(&mut client, 1, PARTITIONS), 0);
    assert_eq!(init_producer(&mut client, Some("old")), 0);
    let scrape = get(cluster.http_address().unwrap(), "/metrics");
    assert_eq!(scrape.matches("\nkafka_consumergroup_lag{").count(), groups * PARTITIONS as usize);

    client.call(DELETE_GROUPS, 1, &json!({"GroupsNames": ["g1", "g2", "g3"]}));
    assert_eq!(commit(&mut client, groups, 1), 0);
    assert_eq!(init_producer(&mut client, Some("new")), 0);
}

#[tokio::test]
async fn the_partition_limit_follows_the_budget() {
    let (_cluster, mut client) = start(TestCluster::builder()).await;
    let topic = json!({
        "Name": "u", "NumPartitions": 1_900, "ReplicationFactor": 1, "Assignments": [], "Configs": [],
    });
    let body = json!({"Topics": [topic], "timeoutMs": 20_000, "validateOnly": true});
    let result = client.call(CREATE_TOPICS, 4, &body)["Topics"][0].take();
    assert_eq!(result["ErrorCode"], POLICY_VIOLATION);
    assert!(result["ErrorMessage"].as_str().unwrap().contains("ottla.memory.bytes"), "{result}");
}
