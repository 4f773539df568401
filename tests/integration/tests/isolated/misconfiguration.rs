//! Tests that each cluster misconfiguration is reported with its cause and its fix.
//!
//! Covers duplicate node ids, a wrong cluster id, clock skew, an unreachable peer, and two processes on one
//! directory, and the errors of clients that only the log can explain. Messages that are only logged are
//! read from this process's captured log.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_differential::batch::Batch;
use ottla_harness::{Builder, Health, TestCluster};
use ottla_integration::group::Member;
use ottla_integration::log_capture::{self, wait_for_line};
use ottla_integration::{Client, free_address, http, registry, wait_until};
use ottla_platform::clock::ManualClock;
use serde_json::json;
use tracing_subscriber::filter::LevelFilter;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Captures the brokers' warnings from now on.
fn capture_logs() {
    log_capture::init(LevelFilter::WARN);
}

/// A controller with these voters.
fn member(node: i32, controller: &str, voters: &str, data: &Path) -> Builder {
    capture_logs();
    TestCluster::builder()
        .config("node.id", &node.to_string())
        .config("listeners", &format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}"))
        .config("controller.listener.names", "CONTROLLER")
        .config("controller.quorum.voters", voters)
        .data_dir(data)
}

/// The error message of a startup that must fail.
async fn startup_error(builder: Builder) -> String {
    let started = tokio::time::timeout(TIMEOUT, builder.start()).await;
    started.expect("startup ends before the timeout").unwrap_err().to_string()
}

fn assert_contains_all(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}: {text}");
}

#[tokio::test]
async fn two_nodes_with_one_id() {
    run_in_own_process!();
    let cluster = TestCluster::builder().brokers(3).start().await.unwrap();
    let voters = cluster.config_of(1, "controller.quorum.voters").unwrap();
    let data = tempfile::tempdir().unwrap();
    let message = startup_error(member(2, "127.0.0.1:0", &voters, data.path())).await;
    assert_contains_all(&message, &["node.id=2", "give"]);
}

#[tokio::test]
async fn a_node_of_another_cluster() {
    run_in_own_process!();
    let other = TestCluster::builder().brokers(3).disk().start().await.unwrap();
    let theirs = other.data_dir_of(3);
    let data = tempfile::tempdir().unwrap();
    let copy = data.path().join("3");
    let mut cluster = TestCluster::builder().brokers(3).start().await.unwrap();
    let voters = cluster.config_of(1, "controller.quorum.voters").unwrap();
    let local = voters.split(',').find_map(|voter| voter.strip_prefix("3@")).unwrap().to_owned();
    let (ours, others) = (cluster.cluster_id().to_owned(), other.cluster_id().to_owned());
    cluster.stop_node(3);
    let mut other = other;
    other.stop_all();
    std::fs::rename(&theirs, &copy).unwrap();
    let message = startup_error(member(3, &local, &voters, &copy)).await;
    assert_contains_all(
        &message,
        &[&ours, &others, "log.dirs was copied", "controller.quorum.voters"],
    );
}

#[tokio::test]
async fn a_cluster_of_one_that_lists_another_cluster() {
    run_in_own_process!();
    let (data, local) = (tempfile::tempdir().unwrap(), free_address());
    let first = member(9, &local, &format!("9@{local}"), data.path()).start().await.unwrap();
    let ours = first.cluster_id().to_owned();
    first.stop();
    let other = TestCluster::builder().brokers(3).start().await.unwrap();
    let voters = other.config_of(1, "controller.quorum.voters").unwrap();
    let message =
        startup_error(member(9, &local, &format!("9@{local},{voters}"), data.path())).await;
    assert_contains_all(&message, &[&ours, other.cluster_id(), "controller.quorum.voters"]);
}

#[tokio::test]
async fn a_wrong_directory_is_rejected_before_any_peer_is_contacted() {
    run_in_own_process!();
    let (data, local) = (tempfile::tempdir().unwrap(), free_address());
    let first = member(9, &local, &format!("9@{local}"), data.path()).start().await.unwrap();
    let id = first.cluster_id().to_owned();
    let peer = TcpListener::bind("127.0.0.1:0").unwrap();
    peer.set_nonblocking(true).unwrap();
    let voters = format!("8@{},9@{local}", peer.local_addr().unwrap());
    let check = async |wanted: &str| {
        let message = startup_error(member(9, "127.0.0.1:0", &voters, data.path())).await;
        assert_contains_all(&message, &[wanted]);
        assert!(peer.accept().is_err(), "a peer was contacted before: {message}");
    };
    check("is in use by another process").await;
    first.stop();
    let path = data.path().join("meta.properties");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("node.id=9", "node.id=7")).unwrap();
    check("belongs to node 7, and this is node 9").await;
    std::fs::write(&path, text.replace(&id, "another")).unwrap();
    check("belongs to cluster another").await;
    std::fs::remove_file(&path).unwrap();
    check("but no meta.properties").await;
}

#[tokio::test]
async fn standalone_data_with_a_list_of_other_voters() {
    run_in_own_process!();
    let data = tempfile::tempdir().unwrap();
    let alone = TestCluster::builder().data_dir(data.path()).start().await.unwrap();
    let id = alone.cluster_id().to_owned();
    alone.stop();
    let voters = format!("1@{},2@{}", free_address(), free_address());
    let message = startup_error(member(1, "127.0.0.1:0", &voters, data.path())).await;
    assert_contains_all(
        &message,
        &[&id, "never forms a new cluster", "List only this node", "empty its log.dirs"],
    );
}

#[tokio::test]
async fn a_directory_with_two_cluster_ids() {
    run_in_own_process!();
    let data = tempfile::tempdir().unwrap();
    let cluster = TestCluster::builder().data_dir(data.path()).start().await.unwrap();
    let id = cluster.cluster_id().to_owned();
    cluster.stop();
    let path = data.path().join("meta.properties");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace(&id, "of-another-cluster-000")).unwrap();
    let message = startup_error(TestCluster::builder().data_dir(data.path())).await;
    assert_contains_all(
        &message,
        &[&id, "of-another-cluster-000", "restore that file from a backup"],
    );
}

#[tokio::test]
async fn two_clusters_on_one_disk() {
    run_in_own_process!();
    let data = tempfile::tempdir().unwrap();
    let _first = TestCluster::builder().data_dir(data.path()).start().await.unwrap();
    let message = startup_error(TestCluster::builder().data_dir(data.path())).await;
    assert_contains_all(
        &message,
        &["is in use by another process", "set log.dirs to another directory"],
    );
}

#[tokio::test]
async fn a_clock_an_hour_ahead() {
    run_in_own_process!();
    capture_logs();
    let hour = Duration::from_secs(3_600);
    let _cluster = TestCluster::builder().brokers(3).clock_ahead(2, hour).start().await.unwrap();
    wait_for_line(&["the clock of node 2", " ahead of this node's", "NTP"]).await;
}

#[tokio::test]
async fn a_peer_whose_name_does_not_resolve() {
    run_in_own_process!();
    let data = tempfile::tempdir().unwrap();
    let local = free_address();
    let voters = format!("7@{local},8@nowhere.invalid:9093");
    let start = member(7, &local, &voters, data.path()).start();
    tokio::select! {
        started = start => panic!("startup ended without the other voter: {started:?}"),
        () = wait_for_line(&["no cluster yet", "nowhere.invalid:9093", "correct its address in"]) => {}
    }
}

/// Testcontainers' cluster examples, with two threads, start the third node only after Kafka's line.
#[tokio::test]
async fn a_voter_that_starts_only_after_the_others_have_logged_kafkas_line() {
    run_in_own_process!();
    let data = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let at = [(); 3].map(|()| free_address());
    let voters = format!("0@{},1@{},2@{}", at[0], at[1], at[2]);
    let start = async |node: u8| {
        let index = usize::from(node);
        member(node.into(), &at[index], &voters, data[index].path()).start().await.unwrap()
    };
    let last = async {
        wait_for_line(&["Transitioning from RECOVERY to RUNNING", "not ready"]).await;
        start(2).await
    };
    capture_logs();
    let all = Box::pin(async { tokio::join!(start(0), start(1), last) });
    let (first, _second, third) = tokio::time::timeout(TIMEOUT, all).await.unwrap();
    assert_eq!(first.cluster_id(), third.cluster_id());
}

/// The broker has to log the reason, because many clients hide the error message.
#[tokio::test]
async fn rejected_records_are_logged() {
    run_in_own_process!();
    capture_logs();
    let builder = TestCluster::builder().topic("refused", 1);
    let cluster = builder.config("ottla.http.listener", "127.0.0.1:0").start().await.unwrap();
    let batch = Batch::new(1).with(|batch| batch.records[0].timestamp_delta = 90_000_000);
    let partition = json!({"Index": 0, "Records": batch.hex()});
    let body = json!({
        "TransactionalId": null, "Acks": -1, "TimeoutMs": 10_000,
        "TopicData": [{"Name": "refused", "PartitionData": [partition]}],
    });
    for _ in 0..3 {
        let response = ottla_integration::assert_served(cluster.bootstrap(), 0, 8, &body);
        assert_eq!(
            response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], 32,
            "{response}"
        );
    }
    wait_for_line(&[
        "rejected produced records",
        "topic=\"refused\"",
        "client=\"differential\"",
        "INVALID_TIMESTAMP",
    ])
    .await;
    let lines = log_capture::text().matches("produced records topic=\"refused\"").count();
    assert_eq!(lines, 1, "repeats of the same error are rate-limited");
    let text = http::get(cluster.http_address().unwrap(), "/metrics");
    let series = "ottla_produce_batches_refused_total{error=\"INVALID_TIMESTAMP\"}";
    assert_eq!(http::metric_value(&text, series), Some(3.0));
    let errors = text.matches("ottla_produce_batches_refused_total{").count();
    assert_eq!(errors, 1, "an error that has not occurred has no series");
}

#[tokio::test]
async fn two_brokers_with_one_advertised_address() {
    run_in_own_process!();
    capture_logs();
    let controllers = [free_address(), free_address()];
    let mut builder = TestCluster::builder()
        .brokers(2)
        .config("controller.quorum.voters", &format!("1@{},2@{}", controllers[0], controllers[1]))
        .config(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,COPIED:PLAINTEXT,CONTROLLER:PLAINTEXT",
        )
        .config("advertised.listeners", "PLAINTEXT://127.0.0.1:0,COPIED://localhost:1");
    for (node, own) in (1..).zip(controllers) {
        let listeners = format!("PLAINTEXT://127.0.0.1:0,COPIED://127.0.0.1:0,CONTROLLER://{own}");
        builder = builder.config_of(node, "listeners", &listeners);
    }
    let _cluster = builder.start().await.unwrap();
    wait_for_line(&["advertise the same address", "advertised.listeners", "COPIED"]).await;
}

#[tokio::test]
async fn an_unknown_server_error_has_its_cause_in_the_log() {
    run_in_own_process!();
    capture_logs();
    let cluster = TestCluster::builder().topic("unexplained", 1).start().await.unwrap();
    let mut client = Client::open(cluster.bootstrap());
    let change = json!({"Name": "retention.ms", "ConfigOperation": 9, "Value": "1"});
    let topic = json!({"ResourceType": 2, "ResourceName": "unexplained", "Configs": [change]});
    let response = client.call(44, 0, &json!({"Resources": [topic], "ValidateOnly": false}));
    assert_eq!(response["Responses"][0]["ErrorCode"], -1, "{response}");
    let batch = Batch::new(1).with(|batch| batch.attributes = 5);
    let topic =
        json!({"Name": "unexplained", "PartitionData": [{"Index": 0, "Records": batch.hex()}]});
    let response =
        client.call(0, 9, &json!({"Acks": 1, "TimeoutMs": 10_000, "TopicData": [topic]}));
    assert_eq!(response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], -1, "{response}");
    assert_contains_all(
        &log_capture::text(),
        &["unsupported operation or resource type", "error=\"UNKNOWN_SERVER_ERROR\""],
    );
}

/// The clock stands still, so a request that is delayed gets no response.
#[test]
fn outdated_registry_passwords_are_logged_and_delay_no_other_user() {
    run_in_own_process!();
    capture_logs();
    let clock = Arc::new(ManualClock::default());
    let users = "x.PlainLoginModule required user_ann=\"a\" user_bob=\"b\" user_eve=\"e\";";
    let builder = TestCluster::builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config("listener.name.sasl_plaintext.plain.sasl.jaas.config", users)
        .config("ottla.schema.registry.listener", "127.0.0.1:0");
    let cluster = builder.clock(Arc::<ManualClock>::clone(&clock)).start_blocking().unwrap();
    let status = |credentials: &str| {
        let header = format!("Authorization: Basic {}\r\n", STANDARD.encode(credentials));
        let request = registry::request_text("GET", "/subjects", &header, "");
        registry::send(cluster.schema_registry_url().unwrap(), &request).expect(credentials).0
    };
    assert_eq!(status("ann:a"), 200);
    clock.advance(Duration::from_secs(61));
    assert_eq!(["eve:outdated"; 5].map(status), [401; 5]);
    assert_eq!(status("bob:b"), 200, "a first login");
    assert_eq!(["ann:1", "ann:2", "ann:3", "hunter2:ann"].map(status), [401; 4]);
    assert_eq!(status("ann:a"), 200, "a renewed login");
    let log = log_capture::text();
    assert_contains_all(&log, &["schema registry login failed", "(user 'eve')", "(unknown user)"]);
    assert!(!log.contains("hunter2"), "{log}");
}

#[tokio::test]
async fn a_schema_with_rules_that_validation_skips() {
    run_in_own_process!();
    capture_logs();
    let builder = TestCluster::builder().config("ottla.schema.registry.listener", "127.0.0.1:0");
    let cluster = builder.start().await.unwrap();
    let register = |subject: &str, schema: &str| {
        let address = cluster.schema_registry_url().unwrap().strip_prefix("http://").unwrap();
        let body = json!({"schemaType": "JSON", "schema": schema}).to_string();
        let request =
            registry::request_text("POST", &format!("/subjects/{subject}/versions"), "", &body);
        let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    assert!(!register("plain", r#"{"type":"string"}"#).contains("unchecked"));
    for subject in ["mail", ":.other:mail"] {
        let response = register(subject, r#"{"format":"email","pattern":"(é)\\1"}"#);
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert_contains_all(head, &["200 OK", "ottla-unchecked: the keyword format"]);
        assert!(head.is_ascii() && !body.contains("unchecked"), "{response}");
        wait_for_line(&["validation does not check", subject, "format"]).await;
    }
}

fn produce_error(address: &str, topic: &str, timeout_ms: i32) -> serde_json::Value {
    let partition = json!({"Index": 0, "Records": Batch::new(1).hex()});
    let body = json!({"TransactionalId": null, "Acks": -1, "TimeoutMs": timeout_ms,
        "TopicData": [{"Name": topic, "PartitionData": [partition]}]});
    Client::open(address).call(0, 9, &body)["Responses"][0]["PartitionResponses"][0]["ErrorCode"]
        .take()
}

#[tokio::test]
async fn a_commit_that_times_out_is_logged() {
    run_in_own_process!();
    capture_logs();
    let builder = TestCluster::builder().config("offsets.commit.timeout.ms", "1");
    let cluster = builder.topic("t", 1).disk().start().await.unwrap();
    let mut member = Member::open(cluster.bootstrap());
    member.find_coordinator();
    cluster.disk(1, Health::Slow);
    let outsider = json!({"GenerationId": -1, "MemberId": ""});
    wait_until("COORDINATOR_NOT_AVAILABLE", || (member.commit(&outsider, 1) == 15).then_some(()));
    wait_for_line(&["commit timed out", "partition=__consumer_offsets-", "timeout=1ms"]).await;
}

#[tokio::test]
async fn requests_that_fail_for_lack_of_replicas_are_logged() {
    run_in_own_process!();
    capture_logs();
    let builder = TestCluster::builder()
        .brokers(3)
        .topic_with("strict", |topic| topic.replicas(3).config("min.insync.replicas", "3"));
    let mut cluster = builder.start().await.unwrap();
    cluster.lead("strict", 0, 1).await.unwrap();
    let address = cluster.address_of(1).to_owned();

    cluster.kill(3);
    wait_until("NOT_ENOUGH_REPLICAS", || {
        (produce_error(&address, "strict", 1) == 19).then_some(())
    });
    wait_for_line(&["strict", "NOT_ENOUGH_REPLICAS", "min.insync.replicas=3"]).await;

    cluster.kill(2);
    let create = json!({"timeoutMs": 100, "validateOnly": false, "Topics": [{
        "Name": "late", "NumPartitions": 1, "ReplicationFactor": 1, "Assignments": [], "Configs": [],
    }]});
    assert_eq!(Client::open(&address).call(19, 5, &create)["Topics"][0]["ErrorCode"], 7);
    wait_for_line(&["a request failed", "REQUEST_TIMED_OUT", "controller"]).await;
}
