//! Tests the metadata quorum over sockets: adding and removing voters, wiped disks, and brokers' reports to
//! the controller.
//!
//! The Raft groups of partitions are not tested here.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_differential::connection::{Connection, Received, decode_response};
use ottla_harness::TestCluster;
use ottla_integration::{free_address, wait_until};
use ottla_storage::fs::SimFileSystem;
use ottla_storage::fs::sim::SimOptions;
use serde_json::{Value, json};

use crate::cluster::{is_established_leader, wait_until_in_sync};

const TIMEOUT: Duration = Duration::from_secs(60);
const METADATA: i16 = 3;
const CREATE_TOPICS: i16 = 19;
const ALTER_CONFIGS: i16 = 33;
const DESCRIBE_QUORUM: i16 = 55;
const DESCRIBE_CLUSTER: i16 = 60;
const UNREGISTER_BROKER: i16 = 64;
const ADD_RAFT_VOTER: i16 = 80;
const REMOVE_RAFT_VOTER: i16 = 81;
const TOPIC_ALREADY_EXISTS: i64 = 36;
const INVALID_REQUEST: i64 = 42;
const INCONSISTENT_CLUSTER_ID: i64 = 104;
const DUPLICATE_VOTER: i64 = 126;
const VOTER_NOT_FOUND: i64 = 127;

fn call(address: &str, key: i16, version: i16, body: &Value) -> Value {
    let mut connection = Connection::open(address).unwrap();
    let correlation = connection.send(key, version, body).unwrap();
    match connection.receive(TIMEOUT).unwrap() {
        Received::Response(frame) => decode_response(key, version, correlation, &frame).unwrap(),
        other => panic!("key {key} v{version}: {other:?}"),
    }
}

/// A voter or an observer: its node id and the id of its directory.
type Replica = (i64, String);

fn describe(address: &str) -> Value {
    let request =
        json!([{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]);
    // Without a leader, the response has only one node's view.
    let mut response = wait_until("a metadata leader", || {
        let response = call(address, DESCRIBE_QUORUM, 2, &json!({ "Topics": request }));
        (response["ErrorCode"] == 0).then_some(response)
    });
    response["Topics"][0]["Partitions"][0].take()
}

/// Voters and observers.
fn quorum(address: &str) -> (Vec<Replica>, Vec<Replica>) {
    let partition = describe(address);
    let replicas = |field: &str| {
        let all = partition[field].as_array().unwrap_or_else(|| panic!("{partition}"));
        let replica = |state: &Value| {
            let directory = state["ReplicaDirectoryId"].as_str().unwrap();
            (state["ReplicaId"].as_i64().unwrap(), directory.to_owned())
        };
        all.iter().map(replica).collect::<Vec<_>>()
    };
    (replicas("CurrentVoters"), replicas("Observers"))
}

fn nodes(replicas: &[Replica]) -> Vec<i64> {
    replicas.iter().map(|(node, _)| *node).collect()
}

fn observer(address: &str, node: i64) -> Replica {
    let find = || quorum(address).1.into_iter().find(|(id, _)| *id == node);
    wait_until("an observer", find)
}

fn add_voter(address: &str, cluster_id: &str, (node, directory): &Replica) -> i64 {
    let listener = json!([{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 1}]);
    let listeners = if *node < 0 { listener } else { json!([]) };
    let body = json!({
        "ClusterId": cluster_id, "TimeoutMs": 30_000, "VoterId": node, "VoterDirectoryId": directory,
        "Listeners": listeners, "AckWhenCommitted": true,
    });
    call(address, ADD_RAFT_VOTER, 1, &body)["ErrorCode"].as_i64().unwrap()
}

fn remove_voter(address: &str, (node, directory): &Replica) -> i64 {
    let body = json!({"ClusterId": null, "VoterId": node, "VoterDirectoryId": directory});
    call(address, REMOVE_RAFT_VOTER, 0, &body)["ErrorCode"].as_i64().unwrap()
}

fn create(address: &str, name: &str, replicas: i16) -> i64 {
    let topic = json!({
        "Name": name, "NumPartitions": 1, "ReplicationFactor": replicas, "Assignments": [], "Configs": [],
    });
    let body = json!({"Topics": [topic], "timeoutMs": 30_000, "validateOnly": false});
    call(address, CREATE_TOPICS, 5, &body)["Topics"][0]["ErrorCode"].as_i64().unwrap()
}

/// Retries across a change of controller. An attempt that failed may still have created the topic.
pub(crate) fn create_with_retries(address: &str, name: &str, replicas: i16) {
    wait_until("a topic", || {
        matches!(create(address, name, replicas), 0 | TOPIC_ALREADY_EXISTS).then_some(())
    });
}

/// One node with a controller listener, whose list of controllers is `bootstrap`.
async fn start_node(id: i32, controller: &str, bootstrap: &str, data: &Path) -> TestCluster {
    TestCluster::builder()
        .config("node.id", &id.to_string())
        .config("listeners", &format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}"))
        .config("controller.listener.names", "CONTROLLER")
        .config("controller.quorum.bootstrap.servers", bootstrap)
        .config("offsets.topic.replication.factor", "1")
        .data_dir(data)
        .start()
        .await
        .unwrap()
}

#[tokio::test]
async fn one_node_grows_into_three_voters_and_shrinks_again() {
    let data = tempfile::tempdir().unwrap();
    let dir = |name: &str| data.path().join(name);
    // The node starts standalone, without a controller listener.
    let alone = TestCluster::builder().config("node.id", "1").data_dir(&dir("1"));
    let alone = alone.topic("old", 1).start().await.unwrap();
    alone.produce("old", 0, &[(b"k", b"v")]).await.unwrap();
    let cluster_id = alone.cluster_id().to_owned();
    alone.stop();

    let controller = free_address();
    let first = start_node(1, &controller, &controller, &dir("1")).await;
    assert_eq!(first.cluster_id(), cluster_id, "the cluster id is unchanged");
    assert_eq!(first.records("old").await.unwrap().len(), 1);
    let second = start_node(2, &free_address(), &controller, &dir("2")).await;
    let third = start_node(3, &free_address(), &controller, &dir("3")).await;
    assert_eq!(third.cluster_id(), cluster_id);
    let at = first.address_of(1).to_owned();
    let (voters, _) = quorum(&at);
    assert_eq!(nodes(&voters), [1]);
    let (two, three) = (observer(&at, 2), observer(&at, 3));

    let rejections = [
        (add_voter(&at, "another", &two), INCONSISTENT_CLUSTER_ID),
        (add_voter(&at, &cluster_id, &(-1, two.1.clone())), INVALID_REQUEST),
        (add_voter(&at, &cluster_id, &(1, two.1.clone())), DUPLICATE_VOTER),
        (remove_voter(&at, &two), VOTER_NOT_FOUND),
        (remove_voter(&at, &voters[0]), VOTER_NOT_FOUND),
    ];
    for (at, (found, expected)) in rejections.into_iter().enumerate() {
        assert_eq!(found, expected, "refusal {at}");
    }
    // Any broker forwards the request to the controller.
    assert_eq!(add_voter(second.address_of(1), &cluster_id, &two), 0);
    assert_eq!(add_voter(&at, &cluster_id, &three), 0);
    assert_eq!(nodes(&quorum(&at).0), [1, 2, 3]);
    assert_eq!(add_voter(&at, &cluster_id, &three), DUPLICATE_VOTER);

    // The other two voters continue without the first.
    let first_key = voters[0].clone();
    first.stop();
    let at = second.address_of(1).to_owned();
    create_with_retries(&at, "new", 2);
    assert_eq!(remove_voter(&at, &first_key), 0, "the stopped voter can be removed");
    assert_eq!(nodes(&quorum(&at).0), [2, 3]);
    // The leader can be removed, but the last voter cannot.
    wait_until("one voter", || (remove_voter(&at, &three) == 0).then_some(()));
    wait_until("the rest", || (nodes(&quorum(&at).0) == [2]).then_some(()));
    // A removed leader rejects voter changes while it transfers its leadership.
    wait_until("the last voter to lead", || (describe(&at)["LeaderId"] == 2).then_some(()));
    assert_eq!(remove_voter(&at, &two), VOTER_NOT_FOUND);
    assert_eq!(create(&at, "newer", 1), 0);
    third.stop();
    assert_eq!(create(&at, "newest", 1), 0, "a single voter is a majority");
}

/// The node's local log still lists it as a voter, and no leader replicates to it unprompted.
#[tokio::test]
async fn a_voter_removed_while_offline_returns_as_a_broker() {
    let mut cluster = TestCluster::builder()
        .brokers(3)
        .config("broker.session.timeout.ms", "3000")
        .start()
        .await
        .unwrap();
    let at = cluster.address_of(1).to_owned();
    let third = quorum(&at).0.into_iter().find(|(node, _)| *node == 3).unwrap();
    cluster.kill(3);
    // The leader keeps replicating to nodes that were recently alive as of the last membership record, and to
    // registered brokers. So the node's session has to expire first.
    wait_until("the node's session to expire", || {
        let quorum = describe(&at);
        let voters = quorum["CurrentVoters"].as_array()?.iter();
        let mut times = voters.filter_map(|voter| voter["LastCaughtUpTimestamp"].as_i64());
        let (first, last) = times
            .try_fold((i64::MAX, 0), |(first, last), at| Some((first.min(at), last.max(at))))?;
        (last - first > 6_000).then_some(())
    });
    wait_until("the broker to be unregistered", || {
        (call(&at, UNREGISTER_BROKER, 0, &json!({"BrokerId": 3}))["ErrorCode"] == 0).then_some(())
    });
    wait_until("the removal", || (remove_voter(&at, &third) == 0).then_some(()));
    assert_eq!(nodes(&quorum(&at).1), Vec::<i64>::new());
    assert_eq!(create(&at, "meanwhile", 2), 0);
    let start = ottla_integration::start_with_retries(&mut cluster, 3);
    tokio::time::timeout(TIMEOUT, start).await.expect("the node rejoins");
    let (voters, observers) = quorum(&at);
    assert_eq!((nodes(&voters), nodes(&observers)), (vec![1, 2], vec![3]));
    let request = json!({
        "Topics": [{"Name": "meanwhile"}], "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": false, "IncludeTopicAuthorizedOperations": false,
    });
    let known = call(cluster.address_of(3), METADATA, 9, &request);
    assert_eq!(known["Topics"][0]["ErrorCode"], 0, "{known}");
}

#[tokio::test]
async fn a_wiped_initial_voter_rejoins_through_its_bootstrap_servers() {
    let data = tempfile::tempdir().unwrap();
    let dir = |name: &str| data.path().join(name);
    let (first_address, second_address) = (free_address(), free_address());
    let first = start_node(1, &first_address, &first_address, &dir("1")).await;
    let second = start_node(2, &second_address, &first_address, &dir("2")).await;
    let cluster_id = first.cluster_id().to_owned();
    let at = second.address_of(1).to_owned();
    let (voters, _) = quorum(&at);
    assert_eq!(add_voter(&at, &cluster_id, &observer(&at, 2)), 0);
    wait_until("the initial voter's removal", || {
        (remove_voter(&at, &voters[0]) == 0).then_some(())
    });
    wait_until("one voter", || (nodes(&quorum(&at).0) == [2]).then_some(()));
    // Node 1 was the leader when it was removed as a voter, and still runs as a broker.
    wait_until("another controller", || (describe(&at)["LeaderId"] == 2).then_some(()));
    first.stop();
    std::fs::remove_dir_all(dir("1")).unwrap();

    // The node info lists only the initial voters, and node 1 was the only one.
    let (list, home) = (format!("{first_address},{second_address}"), dir("1"));
    let start = start_node(1, &first_address, &list, &home);
    let first =
        tokio::time::timeout(Duration::from_secs(60), start).await.expect("the node rejoins");
    assert_eq!(first.cluster_id(), cluster_id);
    let fresh = observer(&at, 1);
    assert_ne!(fresh.1, voters[0].1);
    assert_eq!(add_voter(&at, &cluster_id, &fresh), 0);
    assert_eq!(nodes(&quorum(&at).0), [1, 2]);
}

#[tokio::test]
async fn an_emptied_disk_gets_its_vote_only_from_a_majority() {
    let mut cluster = TestCluster::builder().brokers(3).disk().start().await.unwrap();
    let cluster_id = cluster.cluster_id().to_owned();
    let at = cluster.address_of(1).to_owned();
    let (before, _) = quorum(&at);
    let former = before[2].clone();
    cluster.kill(3);
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data_dir_of(3)).unwrap();
    {
        // Only one of the three voters is up, and a node with a wiped disk does not count towards a majority.
        let start = tokio::time::timeout(Duration::from_secs(8), cluster.start_node(3));
        assert!(start.await.is_err(), "there is no quorum");
    }
    cluster.start_node(2).await.unwrap();
    cluster.start_node(3).await.unwrap();
    let voters =
        wait_until("the vote to move", || Some(quorum(&at).0).filter(|all| !all.contains(&former)));
    assert_eq!(nodes(&voters), [1, 2, 3]);
    wait_until("the change to commit", || {
        (add_voter(&at, &cluster_id, &voters[2]) == DUPLICATE_VOTER).then_some(())
    });

    // The new voter counts: it forms a majority with one other.
    let controller = cluster.controller().await.unwrap();
    let killed = if controller == 3 { 2 } else { controller };
    cluster.kill(killed);
    let at = cluster.address_of(3).to_owned();
    create_with_retries(&at, "t", 1);
}

#[tokio::test]
async fn a_failed_directory_is_reported_to_a_remote_controller() {
    ottla_integration::init_logging();
    let sim = SimFileSystem::new(7, SimOptions::default());
    let cluster = TestCluster::builder()
        .brokers(3)
        .file_system(Arc::new(sim.clone()), &["/d1", "/d2"])
        .topic_with("t", |topic| topic.partitions(2).replicas(3))
        .start()
        .await
        .unwrap();
    wait_until_in_sync(&cluster, "t");
    let controller = cluster.controller().await.unwrap();
    let lost = cluster.running().into_iter().find(|node| *node != controller).unwrap();
    let offline = |node: i32| {
        let body = json!({
            "Topics": [{"Name": "t"}],
            "AllowAutoTopicCreation": false,
            "IncludeClusterAuthorizedOperations": false,
            "IncludeTopicAuthorizedOperations": false,
        });
        let response = call(cluster.address_of(node), METADATA, 9, &body);
        let partitions = response["Topics"][0]["Partitions"].as_array().unwrap().clone();
        let offline = partitions
            .iter()
            .map(|partition| partition["OfflineReplicas"].as_array().unwrap().len());
        let mut all: Vec<usize> = offline.collect();
        all.sort_unstable();
        all
    };
    assert_eq!(offline(controller), [0, 0]);
    let path = format!("/d2/{lost}");
    ottla_storage::fs::FileSystem::remove_dir_all(&sim, path.as_ref()).unwrap();
    wait_until("an offline replica", || {
        // One of the broker's two replicas was in that directory.
        (offline(controller) == [0, 1]).then_some(())
    });
    assert!(cluster.running().contains(&lost), "the broker keeps running on its other directory");
}

/// Starts a node with these properties in addition to `process.roles` and `node.id`.
pub(crate) async fn start_with_roles(
    id: i32,
    roles: &str,
    properties: &[(&str, &str)],
) -> TestCluster {
    let mut builder = TestCluster::builder()
        .config("node.id", &id.to_string())
        .config("process.roles", roles)
        .config("controller.listener.names", "CONTROLLER");
    for (key, value) in properties {
        builder = builder.config(key, value);
    }
    builder.start().await.unwrap()
}

#[tokio::test]
async fn a_dedicated_controller_serves_broker_only_nodes() {
    let controller = free_address();
    let listeners = format!("CONTROLLER://{controller}");
    let bootstrap = ("controller.quorum.bootstrap.servers", controller.as_str());
    let _controller =
        start_with_roles(9, "controller", &[("listeners", &listeners), bootstrap]).await;
    let plain = ("listeners", "PLAINTEXT://127.0.0.1:0");
    let first = start_with_roles(1, "broker", &[plain, bootstrap]).await;
    let second = start_with_roles(2, "broker", &[plain, bootstrap]).await;
    let at = first.address_of(1).to_owned();
    assert_eq!(create(&at, "t", 2), 0);
    let leader = wait_until("a leader that serves", || {
        let response = call(&at, METADATA, 8, &all_topics_request());
        let id = response["Topics"][0]["Partitions"][0]["LeaderId"].as_i64()?;
        let named = if id == 1 { &first } else { &second };
        (id >= 0 && is_established_leader(named.address_of(1), "t", 0)).then_some(named)
    });
    assert_eq!(leader.produce("t", 0, &[(b"k", b"v")]).await.unwrap(), 0);
    let (voters, observers) = quorum(second.address_of(1));
    assert_eq!((nodes(&voters), nodes(&observers)), (vec![9], vec![1, 2]));
    // The controller is not a broker: it gets no replicas and is not advertised to clients.
    assert_eq!(create(&at, "u", 3), 38, "INVALID_REPLICATION_FACTOR");
    let response = call(&at, METADATA, 8, &all_topics_request());
    let brokers = response["Brokers"].as_array().unwrap();
    assert_eq!(brokers.len(), 2, "{response}");
    // Admin clients connect only to listed brokers.
    assert_eq!(response["ControllerId"], 1, "{response}");
    let request = json!({"IncludeClusterAuthorizedOperations": false});
    assert_eq!(call(second.address_of(1), DESCRIBE_CLUSTER, 0, &request)["ControllerId"], 2);
}

#[tokio::test]
async fn added_controllers_find_each_other_without_the_only_listed_one() {
    let data = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address(), free_address()];
    let start = async |index: usize| {
        let builder = TestCluster::builder()
            .config("node.id", &(101 + index).to_string())
            .config("process.roles", "controller")
            .config("controller.listener.names", "CONTROLLER")
            .config("listeners", &format!("CONTROLLER://{}", addresses[index]))
            .config("controller.quorum.bootstrap.servers", &addresses[0]);
        builder.data_dir(&data.path().join(index.to_string())).start().await.unwrap()
    };
    let start_broker = async |id, bootstrap: &str| {
        let plain = ("listeners", "PLAINTEXT://127.0.0.1:0");
        start_with_roles(id, "broker", &[plain, ("controller.quorum.bootstrap.servers", bootstrap)])
            .await
    };
    let first = start(0).await;
    let broker = start_broker(1, &addresses[0]).await;
    let at = broker.address_of(1);
    let added = [start(1).await, start(2).await];
    for node in [102, 103] {
        assert_eq!(add_voter(at, broker.cluster_id(), &observer(at, node)), 0);
    }
    first.stop();
    create_with_retries(at, "after-the-stop", 1);

    added.into_iter().for_each(TestCluster::stop);
    let _added = tokio::join!(start(1), start(2));
    create_with_retries(at, "after-the-restart", 1);

    let follower = if describe(at)["LeaderId"] == 102 { &addresses[2] } else { &addresses[1] };
    let _second = start_broker(2, follower).await;
    create_with_retries(at, "on-both-brokers", 2);
}

#[tokio::test]
async fn auto_created_topics_get_the_settings_of_the_broker_that_was_asked() {
    let controller = free_address();
    let listeners = format!("CONTROLLER://{controller}");
    let bootstrap = ("controller.quorum.bootstrap.servers", controller.as_str());
    let own = [("listeners", listeners.as_str()), bootstrap, ("num.partitions", "2")];
    let _controller = start_with_roles(9, "controller", &own).await;
    let properties = [
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("num.partitions", "3"),
        ("offsets.topic.num.partitions", "7"),
        bootstrap,
    ];
    let broker = start_with_roles(1, "broker", &properties).await;
    for (topic, expected) in [("t", 3), ("__consumer_offsets", 7)] {
        let mut request = all_topics_request();
        request["Topics"] = json!([{"Name": topic}]);
        request["AllowAutoTopicCreation"] = json!(true);
        let partitions = wait_until("the topic", || {
            let response = call(broker.address_of(1), METADATA, 8, &request);
            Some(response["Topics"][0]["Partitions"].as_array()?.len()).filter(|count| *count > 0)
        });
        assert_eq!(partitions, expected, "{topic}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_broker_announces_the_host_name_of_its_inter_broker_listener() {
    let controller = free_address();
    let listeners = format!("CONTROLLER://{controller}");
    let bootstrap = ("controller.quorum.bootstrap.servers", controller.as_str());
    let _controller =
        start_with_roles(9, "controller", &[("listeners", &listeners), bootstrap]).await;
    // The internal port is closed at the external listener's host.
    let listeners = "EXTERNAL://127.0.0.2:0,INTERNAL://localhost:0";
    let protocols = "CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT";
    let properties = [
        ("listeners", listeners),
        ("advertised.listeners", listeners),
        ("listener.security.protocol.map", protocols),
        ("inter.broker.listener.name", "INTERNAL"),
        bootstrap,
    ];
    let started = tokio::time::timeout(TIMEOUT, start_with_roles(1, "broker", &properties)).await;
    let broker = started.expect("the controller reaches the broker");
    assert_eq!(create(broker.address_of(1), "t", 1), 0);
}

fn all_topics_request() -> Value {
    json!({
        "Topics": null,
        "AllowAutoTopicCreation": false,
        "IncludeClusterAuthorizedOperations": false,
        "IncludeTopicAuthorizedOperations": false,
    })
}

#[tokio::test]
async fn forwarded_requests_are_retried_across_a_change_of_controller() {
    let cluster = TestCluster::builder().brokers(3).topic("t", 1).start().await.unwrap();
    // An observer never becomes the controller, so it forwards every request.
    let at = cluster.address_of(3);
    let remove = |node: i64| {
        wait_until("the voter's removal", || {
            let voter = quorum(at).0.into_iter().find(|(id, _)| *id == node);
            voter.map(|voter| remove_voter(at, &voter)).is_none().then_some(())
        });
        wait_until("another controller", || {
            describe(at)["LeaderId"].as_i64().filter(|id| *id > 0 && *id != node)
        })
    };
    let controller = remove(3);
    let alter = |client: i64| {
        let configs = json!([{"Name": "retention.ms", "Value": client.to_string()}]);
        let resource = json!({"ResourceType": 2, "ResourceName": "t", "Configs": configs});
        let body = json!({"Resources": [resource], "ValidateOnly": false});
        assert_eq!(call(at, ALTER_CONFIGS, 1, &body)["Responses"][0]["ErrorCode"], 0);
    };
    std::thread::scope(|scope| {
        let handover = Arc::new(scope.spawn(|| remove(controller)));
        // With several clients, some requests are queued on the controller when it steps down.
        for client in 1..=8 {
            let handover = Arc::clone(&handover);
            scope.spawn(move || {
                while !handover.is_finished() {
                    alter(client);
                }
            });
        }
    });
}
