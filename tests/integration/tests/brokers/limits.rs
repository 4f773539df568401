//! Tests a running broker's connection limits, maximum request size, and DescribeTopicPartitions pagination.
//!
//! Timeouts and the order of responses on a connection are tested with a manual clock in
//! `broker/src/connections/connection/tests.rs`.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use ottla_differential::connection::frame;
use ottla_differential::schema::Schemas;
use ottla_harness::blocking::TestCluster;
use ottla_integration::Client;
#[cfg(target_os = "linux")]
use ottla_integration::http::{get, metric_value};
use serde_json::{Value, json};

const CREATE_ACLS: i16 = 30;
#[cfg(target_os = "linux")]
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
const DESCRIBE_TOPIC_PARTITIONS: i16 = 75;

/// Long enough for an immediate response. The lack of a response within this time is no proof by itself.
const SHORT_WAIT: Duration = Duration::from_millis(200);

/// Connects from `source` and sends an ApiVersions request.
fn connect_and_send(source: Ipv4Addr, target: SocketAddr) -> TcpStream {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source, 0)).into()).unwrap();
    socket.connect(&target.into()).unwrap();
    let mut stream = TcpStream::from(socket);
    // The broker may have closed it already.
    let _sent = stream.write_all(&frame(Schemas::get().request_by_name("ApiVersions"), 0, 1, &[]));
    stream
}

/// Returns true if a response arrives, and false if the connection is closed.
fn gets_response(stream: &mut TcpStream) -> bool {
    let mut length = [0; 4];
    if stream.read_exact(&mut length).is_err() {
        return false;
    }
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut response).is_ok()
}

/// Returns a connection that got a response, or `None` if the broker closed it.
fn try_connect(source: Ipv4Addr, target: SocketAddr) -> Option<TcpStream> {
    let mut stream = connect_and_send(source, target);
    gets_response(&mut stream).then_some(stream)
}

/// Retries until the broker accepts. A connection that its client closed counts towards the limit until the
/// broker notices.
#[cfg(target_os = "linux")]
fn connect_with_retries(source: Ipv4Addr, target: SocketAddr) -> TcpStream {
    loop {
        if let Some(stream) = try_connect(source, target) {
            return stream;
        }
    }
}

const IP_1: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// Other systems have only one loopback address.
#[cfg(target_os = "linux")]
const IP_2: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
#[cfg(target_os = "linux")]
const IP_3: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);

#[test]
fn localhost_and_wildcard_listeners_accept_ipv6_clients() {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).expect("this test needs IPv6 on loopback");
    for listeners in ["PLAINTEXT://localhost:0", "PLAINTEXT://:0"] {
        let cluster =
            TestCluster::builder().config("listeners", listeners).start_blocking().unwrap();
        let (_, port) = cluster.bootstrap().rsplit_once(':').unwrap();
        let port: u16 = port.parse().unwrap();
        assert!(try_connect(IP_1, (IP_1, port).into()).is_some(), "{listeners}");
        let mut stream = TcpStream::connect((Ipv6Addr::LOCALHOST, port)).unwrap();
        stream.write_all(&frame(Schemas::get().request_by_name("ApiVersions"), 0, 1, &[])).unwrap();
        assert!(gets_response(&mut stream), "{listeners}");
    }
}

#[test]
fn connections_beyond_the_limit_wait_until_another_one_ends() {
    let cluster = TestCluster::builder().config("max.connections", "2").start_blocking().unwrap();
    let target = cluster.bootstrap().parse().unwrap();
    let first = try_connect(IP_1, target).unwrap();
    let _second = try_connect(IP_1, target).unwrap();
    let mut third = connect_and_send(IP_1, target);
    third.set_read_timeout(Some(SHORT_WAIT)).unwrap();
    let early = third.peek(&mut [0]).unwrap_err();
    assert!(matches!(early.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{early}");
    drop(first);
    third.set_read_timeout(None).unwrap();
    assert!(gets_response(&mut third), "the waiting connection gets the freed slot");
}

#[cfg(target_os = "linux")]
#[test]
fn limits_change_while_the_broker_runs() {
    let cluster = TestCluster::builder().config("node.id", "0").start_blocking().unwrap();
    let target = cluster.bootstrap().parse().unwrap();
    let mut client = Client::open(cluster.bootstrap());
    let mut set = |key: &str, value: &str| {
        let configs = json!([{"Name": key, "ConfigOperation": 0, "Value": value}]);
        let resources = json!([{"ResourceType": 4, "ResourceName": "", "Configs": configs}]);
        let body = json!({"Resources": resources, "ValidateOnly": false});
        let response = client.call(INCREMENTAL_ALTER_CONFIGS, 1, &body);
        assert_eq!(response["Responses"][0]["ErrorCode"], 0, "{response}");
    };
    set("max.connections.per.ip", "1");
    assert!(try_connect(IP_1, target).is_none(), "the existing connection uses up the limit");
    let _other = try_connect(IP_2, target).unwrap();
    set("max.connections.per.ip", "9");
    set("max.connections", "2");
    let mut waiting = connect_and_send(IP_1, target);
    waiting.set_read_timeout(Some(SHORT_WAIT)).unwrap();
    assert!(waiting.peek(&mut [0]).is_err());
    set("max.connections", "3");
    waiting.set_read_timeout(None).unwrap();
    assert!(gets_response(&mut waiting));
}

#[cfg(target_os = "linux")]
#[test]
fn connections_are_limited_per_ip() {
    let cluster = TestCluster::builder()
        .config("max.connections.per.ip", "1")
        .config("max.connections.per.ip.overrides", "127.0.0.3:2")
        .config("ottla.http.listener", "127.0.0.1:0")
        .start_blocking()
        .unwrap();
    let target = cluster.bootstrap().parse().unwrap();
    let first = connect_with_retries(IP_1, target);
    let refused = || {
        let text = get(cluster.http_address().unwrap(), "/metrics");
        metric_value(&text, "ottla_connections_refused_total").unwrap()
    };
    let before = refused();
    assert!(try_connect(IP_1, target).is_none());
    let _other = try_connect(IP_2, target).expect("another address has a limit of its own");
    let _two = [(); 2].map(|()| try_connect(IP_3, target).expect("the override allows two"));
    assert!(try_connect(IP_3, target).is_none());
    assert_eq!(refused() - before, 2.0);
    drop(first);
    let _again = connect_with_retries(IP_1, target);
}

#[test]
fn a_request_larger_than_the_cap_ends_the_connection() {
    let cluster =
        TestCluster::builder().config("socket.request.max.bytes", "1024").start_blocking().unwrap();
    let mut stream = TcpStream::connect(cluster.bootstrap()).unwrap();
    stream.write_all(&1025_u32.to_be_bytes()).unwrap();
    let mut rest = Vec::new();
    assert_eq!(stream.read_to_end(&mut rest).unwrap(), 0, "closed without a response");
}

fn page(client: &mut Client, topics: &[&str], limit: i32, cursor: &Value) -> Value {
    let topics: Vec<Value> = topics.iter().map(|name| json!({"Name": name})).collect();
    let body = json!({"Topics": topics, "ResponsePartitionLimit": limit, "Cursor": cursor});
    client.call(DESCRIBE_TOPIC_PARTITIONS, 0, &body)
}

/// All pages as `topic-partition` lines, in the order in which they came.
fn pages(client: &mut Client, topics: &[&str], limit: i32) -> Vec<Vec<String>> {
    let mut pages = Vec::new();
    let mut cursor = Value::Null;
    loop {
        let response = page(client, topics, limit, &cursor);
        let mut seen = Vec::new();
        for topic in response["Topics"].as_array().unwrap() {
            assert_eq!(topic["ErrorCode"], 0, "{response}");
            for partition in topic["Partitions"].as_array().unwrap() {
                assert_eq!(partition["LeaderId"], 0);
                let index = &partition["PartitionIndex"];
                seen.push(format!("{}-{index}", topic["Name"].as_str().unwrap()));
            }
        }
        pages.push(seen);
        cursor = response["NextCursor"].clone();
        if cursor.is_null() {
            return pages;
        }
    }
}

#[test]
fn partitions_are_described_a_page_at_a_time() {
    let cluster = TestCluster::builder()
        .config("node.id", "0")
        .topic("b", 3)
        .topic("a", 2)
        .topic("c", 1)
        .start_blocking()
        .unwrap();
    let mut client = Client::open(cluster.bootstrap());
    let all = ["a-0", "a-1", "b-0", "b-1", "b-2", "c-0"];
    for limit in 1..=7 {
        let pages = pages(&mut client, &[], limit);
        assert!(pages.iter().all(|page| page.len() <= limit as usize), "{limit}: {pages:?}");
        assert_eq!(pages.len(), all.len().div_ceil(limit as usize), "{limit}: {pages:?}");
        assert_eq!(pages.concat(), all, "{limit}");
    }
    assert_eq!(pages(&mut client, &["c", "a"], 2), [vec!["a-0", "a-1"], vec!["c-0"]]);

    // If the cursor names a topic that does not exist, the page starts at the next topic.
    let response = page(&mut client, &[], 9, &json!({"TopicName": "ab", "PartitionIndex": 5}));
    assert_eq!(response["Topics"][0]["Name"], "b");
    assert_eq!(response["Topics"][0]["Partitions"].as_array().unwrap().len(), 3);
    let response = page(&mut client, &["a"], 9, &json!({"TopicName": "a", "PartitionIndex": -1}));
    assert_eq!(response["Topics"][0]["ErrorCode"], 42, "INVALID_REQUEST: {response}");
}

#[test]
fn the_broker_limits_a_page_as_well() {
    let cluster = TestCluster::builder()
        .config("max.request.partition.size.limit", "2")
        .topic("a", 5)
        .start_blocking()
        .unwrap();
    let mut client = Client::open(cluster.bootstrap());
    let response = page(&mut client, &["a"], 2000, &Value::Null);
    assert_eq!(response["Topics"][0]["Partitions"].as_array().unwrap().len(), 2);
    assert_eq!(response["NextCursor"], json!({"TopicName": "a", "PartitionIndex": 2}));
}

#[test]
fn the_cursor_skips_topics_that_the_client_may_not_describe() {
    let cluster = TestCluster::builder()
        .config("node.id", "0")
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("allow.everyone.if.no.acl.found", "true")
        .topic("a", 1)
        .topic("hidden", 2)
        .topic("z", 1)
        .start_blocking()
        .unwrap();
    let mut client = Client::open(cluster.bootstrap());
    let deny_all = json!({
        "ResourceType": 2, "ResourceName": "hidden", "ResourcePatternType": 3,
        "Principal": "User:ANONYMOUS", "Host": "*", "Operation": 2, "PermissionType": 2,
    });
    let response = client.call(CREATE_ACLS, 2, &json!({"Creations": [deny_all]}));
    assert_eq!(response["Results"][0]["ErrorCode"], 0, "{response}");
    assert_eq!(page(&mut client, &[], 1, &Value::Null)["NextCursor"]["TopicName"], "z");
    assert_eq!(pages(&mut client, &[], 1), [["a-0"], ["z-0"]]);
}
