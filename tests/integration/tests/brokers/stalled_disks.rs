//! Tests brokers with hanging or very slow disks, on the runtime of `ottla serve` with two cores.
//!
//! Covers what clients see during the fault, and the recovery. `tests/faults` measures how long it takes.

mod disks;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, Storage};
use ottla_config::loader::{self, Sources};
use ottla_differential::connection::Received;
use ottla_integration::{Client, assert_served, http, payload, wait_until};
use ottla_storage::fs::FileSystem;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use tokio::runtime::Runtime;

use self::disks::{Disks, FOREVER, Op};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const CREATE_TOPICS: i16 = 19;
const DELETE_RECORDS: i16 = 21;
const NOT_LEADER: i64 = 6;
const STORAGE_ERROR: i64 = 56;
/// Each disk gets more partitions than the runtime has workers.
const PARTITIONS: i32 = 12;

struct Node {
    broker: Broker,
    disks: Arc<Disks>,
    _runtime: Runtime,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.disks.delay(None);
    }
}

/// Starts brokers with a topic `t` that has a replica on each, and writes to every partition.
fn start(count: usize, dirs: &str) -> Vec<Node> {
    // Bound but not listening: only the broker can take the port.
    let reserve = |_| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_reuse_address(true).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        (
            socket.local_addr().unwrap().as_socket().unwrap(),
            cfg!(target_os = "linux").then_some(socket),
        )
    };
    let ports: Vec<_> = (0..count).map(reserve).collect();
    let voters: Vec<_> = (0..count).map(|id| format!("{id}@{}", ports[id].0)).collect();
    let begin = |id: usize| {
        let settings = vec![
            format!("node.id={id}"),
            format!("log.dirs={dirs}"),
            format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{}", ports[id].0),
            format!("controller.quorum.voters={}", voters.join(",")),
            "controller.listener.names=CONTROLLER".to_owned(),
            "ottla.balance=off".to_owned(),
            "ottla.http.listener=127.0.0.1:0".to_owned(),
        ];
        let config = loader::load(&Sources { settings, ..Sources::default() }).unwrap().layers();
        let disks = Arc::new(Disks::default());
        let (storage, host) = (Storage::Custom(Arc::<Disks>::clone(&disks)), Host::System);
        let options =
            BrokerOptions { config, storage, seed: None, clock: None, host, log_filter: None };
        std::thread::spawn(move || {
            let runtime = ottla_broker::runtime(2).unwrap();
            let broker = runtime.block_on(Box::pin(Broker::start(options))).unwrap();
            Node { broker, disks, _runtime: runtime }
        })
    };
    let starting: Vec<_> = (0..count).map(begin).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    let create = json!({"timeoutMs": 15_000, "validateOnly": false, "Topics": [{
        "Name": "t", "NumPartitions": PARTITIONS, "ReplicationFactor": count, "Assignments": [], "Configs": [],
    }]});
    wait_until("the topic exists", || {
        let _created_or_exists =
            assert_served(&nodes[0].broker.bootstrap(), CREATE_TOPICS, 5, &create);
        nodes[0].leader(0)
    });
    write_all(&nodes);
    nodes
}

impl Node {
    fn leader(&self, partition: i32) -> Option<usize> {
        let body = json!({"Topics": [{"Name": "t"}], "AllowAutoTopicCreation": false});
        let response = assert_served(&self.broker.bootstrap(), METADATA, 7, &body);
        let partitions = response["Topics"][0]["Partitions"].as_array()?;
        let found = partitions.iter().find(|entry| entry["PartitionIndex"] == partition)?;
        found["LeaderId"].as_u64().map(|id| id as usize)
    }

    /// The request's timeout is longer than a test waits.
    fn send(&self, partition: i32) -> (Client, i32) {
        self.send_with_acks(partition, -1)
    }

    fn send_with_acks(&self, partition: i32, acks: i16) -> (Client, i32) {
        let data = json!({"Index": partition, "Records": payload::batch("t", partition, 1).hex()});
        let body = json!({"TransactionalId": null, "Acks": acks, "TimeoutMs": 600_000,
            "TopicData": [{"Name": "t", "PartitionData": [data]}]});
        let mut client = Client::open(&self.broker.bootstrap());
        let correlation = client.send(PRODUCE, 9, &body);
        (client, correlation)
    }

    fn partitions_in(&self, dir: &str) -> Vec<i32> {
        let exists =
            |index: &i32| self.disks.exists(Path::new(&format!("{dir}/t-{index}"))).unwrap();
        (0..PARTITIONS).filter(exists).collect()
    }

    fn reports(&self, condition: &str, dir: &str) -> bool {
        let metrics = http::get(&self.broker.http_address().unwrap().to_string(), "/metrics");
        let series = format!("ottla_log_directory_{condition}{{directory=\"{dir}\"}}");
        http::metric_value(&metrics, &series).unwrap() > 0.0
    }
}

fn error_of((mut client, correlation): (Client, i32)) -> Value {
    client.receive(PRODUCE, 9, correlation)["Responses"][0]["PartitionResponses"][0]["ErrorCode"]
        .take()
}

/// Writes to the leader that the given node reports, and returns that leader.
fn write(nodes: &[Node], via: usize, partition: i32) -> usize {
    wait_until("a write is acknowledged", || {
        nodes[via].leader(partition).filter(|id| error_of(nodes[*id].send(partition)) == 0)
    })
}

fn write_all(nodes: &[Node]) -> Vec<usize> {
    (0..PARTITIONS).map(|partition| write(nodes, 0, partition)).collect()
}

#[test]
fn leaders_leave_a_disk_whose_writes_hang_and_its_replicas_rejoin() {
    let mut nodes = start(3, "/bad");
    let bad = write(&nodes, 0, 0);
    nodes[bad].disks.delay(Some((Op::Write, FOREVER)));
    let waiting: Vec<_> = (0..PARTITIONS).map(|index| nodes[bad].send(index)).collect();
    waiting.into_iter().for_each(|request| assert_eq!(error_of(request), NOT_LEADER));
    (0..PARTITIONS).for_each(|index| assert_ne!(write(&nodes, bad, index), bad));
    wait_until("the hanging disk to be reported", || {
        nodes[bad].reports("hanging", "/bad").then_some(())
    });

    nodes[bad].disks.delay(None);
    // From here on every majority needs the recovered replicas.
    drop(nodes.remove((bad + 1) % 3));
    for index in 0..PARTITIONS {
        wait_until("a write", || nodes.iter().find(|node| error_of(node.send(index)) == 0));
    }
}

#[test]
fn a_followers_hanging_disk_does_not_hold_up_its_other_disk() {
    let nodes = start(3, "/good,/bad");
    nodes[0].disks.delay(Some((Op::Write, FOREVER)));
    let followed = nodes[0].partitions_in("/bad").into_iter();
    for index in followed.filter(|index| nodes[1].leader(*index) != Some(0)) {
        write(&nodes, 1, index);
    }
    write_all(&nodes);
    wait_until("the hanging disk to be reported", || {
        nodes[0].reports("hanging", "/bad").then_some(())
    });
    assert!(!nodes[0].reports("hanging", "/good"));
    let mut nodes = nodes;
    drop(nodes.pop());
    let good = nodes[0].partitions_in("/good");
    assert!(!good.is_empty());
    for index in good {
        wait_until("a write", || nodes.iter().find(|node| error_of(node.send(index)) == 0));
    }
}

#[test]
fn no_leader_moves_while_the_syncs_of_all_disks_hang() {
    let nodes = start(3, "/bad");
    let leaders = write_all(&nodes);
    nodes.iter().for_each(|node| node.disks.delay(Some((Op::Sync, FOREVER))));
    let waiting = nodes[leaders[0]].send(0);
    wait_until("the hangs", || {
        nodes.iter().all(|node| node.reports("hanging", "/bad")).then_some(())
    });
    nodes.iter().for_each(|node| node.disks.delay(None));
    assert_eq!(error_of(waiting), 0);
    assert_eq!(write_all(&nodes), leaders);
}

#[test]
fn leaders_leave_a_very_slow_disk() {
    let nodes = start(3, "/bad");
    let slow = write(&nodes, 0, 0);
    nodes[slow].disks.delay(Some((Op::Sync, Duration::from_secs(2))));
    wait_until("another broker leads", || {
        (write(&nodes, slow, 0) != slow && nodes[slow].reports("slow", "/bad")).then_some(())
    });
}

#[test]
fn a_client_that_is_blocked_in_a_read_is_disconnected() {
    let node = start(1, "/good,/bad").remove(0);
    let (good, bad) = (node.partitions_in("/good")[0], node.partitions_in("/bad")[0]);
    node.disks.delay(Some((Op::Read, FOREVER)));
    let search = json!({"ReplicaId": -1, "Topics": [
        {"Name": "t", "Partitions": [{"PartitionIndex": bad, "Timestamp": 0}]},
    ]});
    let mut client = Client::open(&node.broker.bootstrap());
    client.send(LIST_OFFSETS, 1, &search);
    assert_eq!(client.receive_frame(), Received::Closed);
    assert_eq!(error_of(node.send(bad)), STORAGE_ERROR);
    let metrics = http::get(&node.broker.http_address().unwrap().to_string(), "/metrics");
    let value = |series: &str| http::metric_value(&metrics, series);
    assert_eq!(value("kafka_server_replicamanager_leadercount"), Some(PARTITIONS.into()));
    assert!(value("ottla_replicas_unreadable") >= Some(1.0), "{metrics}");
    let size = |index| value(&format!("kafka_log_log_size{{topic=\"t\",partition=\"{index}\"}}"));
    assert!(size(good).is_some() && size(bad).is_none(), "{metrics}");
    wait_until("the partition counts as offline", || {
        let metrics = http::get(&node.broker.http_address().unwrap().to_string(), "/metrics");
        let series = "kafka_controller_kafkacontroller_offlinepartitionscount";
        http::metric_value(&metrics, series).filter(|count| *count > 0.0)
    });
    assert_eq!(error_of(node.send(good)), 0);
    node.disks.delay(None);
    wait_until("the partition resumes", || (error_of(node.send(bad)) == 0).then_some(()));
}

#[test]
fn requests_see_records_that_were_acknowledged_before_their_flush() {
    let nodes = start(1, "/bad");
    let node = &nodes[0];
    node.disks.delay(Some((Op::Sync, Duration::from_millis(100))));
    let list = json!({"ReplicaId": -1, "Topics": [
        {"Name": "t", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]},
    ]});
    let fetch = json!({"ReplicaId": -1, "MaxWaitMs": 0, "MinBytes": 1, "MaxBytes": 100_000, "Topics": [
        {"Topic": "t", "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 100_000}]},
    ]});
    let delete = json!({"TimeoutMs": 15_000, "Topics": [
        {"Name": "t", "Partitions": [{"PartitionIndex": 0, "Offset": -1}]},
    ]});
    for (key, version, body, field) in [
        (LIST_OFFSETS, 1, list, "/Topics/0/Partitions/0/Offset"),
        (FETCH, 4, fetch, "/Responses/0/Partitions/0/HighWatermark"),
        (DELETE_RECORDS, 1, delete, "/Topics/0/Partitions/0/LowWatermark"),
    ] {
        for _ in 0..3 {
            let (mut client, correlation) = node.send_with_acks(0, 1);
            let written = client.receive(PRODUCE, 9, correlation);
            let offset =
                written["Responses"][0]["PartitionResponses"][0]["BaseOffset"].as_i64().unwrap();
            let response = assert_served(&node.broker.bootstrap(), key, version, &body);
            assert_eq!(response.pointer(field), Some(&json!(offset + 1)), "{response}");
        }
    }
}
