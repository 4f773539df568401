//! Tests the balancer in running clusters: growth, maintenance, removal, may-stop and permissions.
//!
//! The planner's rules are tested in its crate.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_balancer::admin::{AnyRequest, ClusterRequest, Compaction, Request, Response, TAG};
use ottla_balancer::{BrokerReport, BrokerState};
use ottla_client::{Client, ClientOptions};
use ottla_harness::TestCluster;
use ottla_integration::{assert_served, free_address, http, start_with_retries, wait_until};
use ottla_storage::fs::{FileSystem, MemoryFileSystem};
use serde::Serialize;
use serde_json::json;

use crate::quorum::{create_with_retries, start_with_roles};

const TIMEOUT: Duration = Duration::from_secs(60);
const CREATE_ACLS: i16 = 30;
const DESCRIBE_CONFIGS: i16 = 32;
const REQUEST_TIMED_OUT: i16 = 7;
const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const NOT_CONTROLLER: i16 = 41;
const INVALID_REQUEST: i16 = 42;

async fn send(address: &str, field: Bytes) -> Response {
    let client = Client::connect(ClientOptions::to([address])).await.unwrap();
    let build = |_| DescribeClusterRequest::default().with_unknown_tagged_field(TAG, field.clone());
    let response = client.send_any(build).await.unwrap();
    serde_json::from_slice(&response.unknown_tagged_fields[&TAG]).unwrap()
}

async fn ask_until(
    address: &str,
    request: impl Serialize + Debug,
    is_final: impl Fn(&Response) -> bool,
) -> Response {
    let began = Instant::now();
    loop {
        let response = Box::pin(send(address, serde_json::to_vec(&request).unwrap().into())).await;
        if is_final(&response) {
            return response;
        }
        assert!(began.elapsed() < TIMEOUT, "{request:?}: {response:#?}");
        // Paces a poll of the cluster.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Retries across a change of controller.
async fn ask(address: &str, request: impl Serialize + Debug) -> Response {
    let is_final = |response: &Response| {
        !matches!(response, Response::Refused { code: NOT_CONTROLLER | REQUEST_TIMED_OUT, .. })
    };
    ask_until(address, request, is_final).await
}

/// Waits until nothing moves and the brokers are as expected.
async fn await_brokers(address: &str, is_expected: impl Fn(&[BrokerReport]) -> bool) {
    let is_final = |response: &Response| match response {
        Response::Report(report) => report.moves_total == 0 && is_expected(&report.brokers),
        _ => false,
    };
    ask_until(address, Request::Report, is_final).await;
}

fn broker(all: &[BrokerReport], id: i32) -> &BrokerReport {
    all.iter().find(|broker| broker.id == id).unwrap()
}

fn describes_default_factor(address: &str, broker: &str, factor: &str) -> bool {
    let body = json!({"IncludeSynonyms": true, "Resources": [{
        "ResourceType": 4, "ResourceName": broker,
        "ConfigurationKeys": ["default.replication.factor"],
    }]});
    let response = assert_served(address, DESCRIBE_CONFIGS, 2, &body);
    let config = &response["Results"][0]["Configs"][0];
    config["Value"] == factor && config["Synonyms"][0]["Value"] == factor
}

async fn start_node(id: i32, controller: &str, bootstrap: &str) -> TestCluster {
    let builder = TestCluster::builder()
        .config("node.id", &id.to_string())
        .config("listeners", &format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}"))
        .config("controller.listener.names", "CONTROLLER")
        .config("controller.quorum.bootstrap.servers", bootstrap)
        .config("ottla.balance", "on")
        .config("ottla.balance.interval.ms", "100")
        .config("ottla.balance.disk.percent", "100");
    builder.start().await.unwrap()
}

#[tokio::test]
async fn one_broker_grows_to_three_and_is_then_replaced() {
    let controller = free_address();
    let first = start_node(1, &controller, &controller).await;
    create_with_retries(first.bootstrap(), "orders", -1);
    first.produce("orders", 0, &[(b"k", b"v")]).await.unwrap();
    assert!(describes_default_factor(first.bootstrap(), "1", "1"));
    let second = start_node(2, &free_address(), &controller).await;
    let _third = start_node(3, &free_address(), &controller).await;
    let at = second.bootstrap();
    let is_safe = |all: &[BrokerReport]| {
        all.len() == 3 && all.iter().all(|broker| broker.voter && broker.replicas == 1)
    };
    await_brokers(at, is_safe).await;
    assert!(describes_default_factor(at, "2", "3"));

    let remove = || Request::Remove { brokers: vec![1], if_exists: false };
    let refused = ask(at, remove()).await;
    assert!(matches!(refused, Response::Refused { code: INVALID_REQUEST, .. }), "{refused:?}");
    await_brokers(at, |all| broker(all, 1).state == BrokerState::Active).await;

    let _fourth = start_node(4, &free_address(), &controller).await;
    ask_until(at, remove(), |response| matches!(response, Response::Removing { .. })).await;
    await_brokers(at, |all| broker(all, 1).replicas == 0 && !broker(all, 1).voter).await;
    first.stop();
    await_brokers(at, is_safe).await;
    assert_eq!(ask(at, remove()).await, Response::Removing { not_registered: vec![1] });
    assert_eq!(second.records("orders").await.unwrap().len(), 1);
}

#[tokio::test]
async fn maintenance_outlasts_a_restart_during_which_no_other_broker_may_stop() {
    let builder =
        TestCluster::builder().brokers(3).disk().config("ottla.http.listener", "127.0.0.1:0");
    let builder = builder.topic_with("orders", |topic| topic.partitions(3).replicas(3));
    let mut cluster = builder.start().await.unwrap();
    let at = cluster.address_of(1).to_owned();
    let port = cluster.http_address_of(1).unwrap().to_owned();
    let await_may_stop = || {
        wait_until("may stop", || http::get(&port, "/may-stop").contains("200 OK").then_some(()));
    };
    assert_eq!(ask(&at, Request::Drain { broker: 3 }).await, Response::Done);
    let is_drained = |all: &[BrokerReport]| {
        broker(all, 3).state == BrokerState::Maintenance
            && broker(all, 1).leaders + broker(all, 2).leaders == 3
    };
    await_brokers(&at, is_drained).await;
    await_may_stop();

    cluster.stop_node(3);
    let refused = http::get(&port, "/may-stop");
    assert!(refused.contains("must not stop") && !refused.contains("orders"), "{refused}");
    start_with_retries(&mut cluster, 3).await;
    await_may_stop();
    await_brokers(&at, is_drained).await;

    assert_eq!(ask(&at, Request::Resume { broker: 3 }).await, Response::Done);
    await_brokers(&at, |all| broker(all, 3).state == BrokerState::Active).await;
}

#[tokio::test]
async fn a_viewer_changes_nothing_and_sees_no_hidden_topic() {
    let builder = TestCluster::builder()
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("allow.everyone.if.no.acl.found", "true");
    let cluster = builder.topic("salaries", 1).start().await.unwrap();
    let at = cluster.bootstrap();
    let Response::Report(report) = ask(at, Request::Report).await else { panic!("no report") };
    let broker = report.brokers[0].id;
    let verdict = format!("{:?}", ask(at, Request::MayStop { broker }).await);
    assert!(verdict.contains("salaries"), "{verdict}");

    let may_describe = |kind: i8, name: &str, user: &str| {
        json!({
            "ResourceType": kind, "ResourceName": name, "ResourcePatternType": 3,
            "Principal": user, "Host": "*", "Operation": 8, "PermissionType": 3,
        })
    };
    let acls =
        [may_describe(2, "salaries", "User:ann"), may_describe(4, "kafka-cluster", "User:*")];
    let created = assert_served(at, CREATE_ACLS, 2, &json!({ "Creations": acls }));
    assert_eq!(created["Results"][1]["ErrorCode"], 0);
    let verdict = format!("{:?}", ask(at, Request::MayStop { broker }).await);
    assert!(verdict.starts_with("MayStop") && !verdict.contains("salaries"), "{verdict}");
    let compaction = Compaction { id: 1, broker, topic: "salaries".into(), ends: vec![(0, 0)] };
    let hidden = ask(at, ClusterRequest::CompactionProgress(compaction.clone())).await;
    assert!(matches!(hidden, Response::Refused { .. }));
    for request in [
        AnyRequest::Balancer(Request::Drain { broker }),
        AnyRequest::Cluster(ClusterRequest::FinalizeUpgrade { dry_run: false }),
        AnyRequest::Cluster(ClusterRequest::Compact(compaction)),
    ] {
        let denied = ask(at, request).await;
        assert!(matches!(denied, Response::Refused { code: CLUSTER_AUTHORIZATION_FAILED, .. }));
    }
    let malformed = Box::pin(send(at, Bytes::from_static(b"{"))).await;
    assert!(matches!(malformed, Response::Refused { code: INVALID_REQUEST, .. }));
}

#[tokio::test]
async fn directories_on_one_file_system_count_its_space_once() {
    let fs: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
    let builder = TestCluster::builder().file_system(Arc::clone(&fs), &["/d1", "/d2"]);
    let cluster = builder.start().await.unwrap();
    let capacity = fs.space("/d1".as_ref()).unwrap().capacity();
    await_brokers(cluster.bootstrap(), |all| {
        all[0].disk.is_some_and(|disk| disk.total_bytes == capacity)
    })
    .await;
}

/// A broker that is no voter holds no election, so its Raft state keeps the last leader.
#[tokio::test]
async fn health_names_no_controller_once_the_dedicated_one_is_gone() {
    let address = free_address();
    let listeners = format!("CONTROLLER://{address}");
    let bootstrap = ("controller.quorum.bootstrap.servers", address.as_str());
    let controller =
        start_with_roles(9, "controller", &[("listeners", &listeners), bootstrap]).await;
    let plain = ("listeners", "PLAINTEXT://127.0.0.1:0");
    let cluster = start_with_roles(1, "broker", &[plain, bootstrap]).await;
    let names = |expected: bool| {
        move |response: &Response| match response {
            Response::Report(report) => {
                broker(&report.brokers, 9).controller == expected
                    && report.lacks_controller != expected
            }
            _ => false,
        }
    };
    ask_until(cluster.bootstrap(), Request::Report, names(true)).await;
    drop(controller);
    ask_until(cluster.bootstrap(), Request::Report, names(false)).await;
}
