//! Tests that clients get the rate of their quota, and no more.
//!
//! Rates are measured over minutes of a manual clock, so the machine's speed does not matter. The arithmetic
//! is tested in `ottla_security::quota`, and quota entities in `tests/differential`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_differential::batch::Batch;
use ottla_differential::connection::{Received, frame};
use ottla_differential::schema::Schemas;
use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;
use ottla_integration::broker::TestBroker;
use ottla_integration::http::{get, metric_value};
use ottla_integration::{Client, wait_until};
use ottla_platform::clock::{ManualClock, Sleep, TimeSource};
use ottla_protocol::model::{MonoTime, Now};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const API_VERSIONS: i16 = 18;
const CREATE_TOPICS: i16 = 19;
const ALTER_CLIENT_QUOTAS: i16 = 49;

/// Bytes per second.
const LIMIT: f64 = 100_000.0;
/// The deviation that Kafka's system tests allow for the rate that a broker measures (`quota_test.py`).
const TOLERANCE: f64 = 0.05;
/// The first quota windows allow a burst, which is not measured.
const WARM_UP: Duration = Duration::from_secs(30);
const MEASURED: Duration = Duration::from_secs(150);

/// Starts a cluster that accepts any timestamp, because the records do not use the manual clock.
fn start_cluster(clock: &Arc<ManualClock>, builder: Builder) -> TestCluster {
    let clock: Arc<ManualClock> = Arc::clone(clock);
    let any_time = i64::MAX.to_string();
    let builder = builder.config("log.message.timestamp.after.max.ms", &any_time);
    builder.clock(clock).start_blocking().unwrap()
}

/// Starts a broker with several listeners.
fn start_broker(clock: &Arc<ManualClock>, settings: &[&str]) -> TestBroker {
    let clock: Arc<ManualClock> = Arc::clone(clock);
    let settings: Vec<String> = settings.iter().map(|&setting| setting.to_owned()).collect();
    TestBroker::start(&settings, Some(clock)).unwrap()
}

/// Sets the default quota for client ids.
fn set_default_quota(client: &mut Client, key: &str, value: f64) {
    set_quota(client, ("client-id", None), key, value);
}

fn set_quota(client: &mut Client, (kind, name): (&str, Option<&str>), key: &str, value: f64) {
    let entity = json!([{"EntityType": kind, "EntityName": name}]);
    let ops = json!([{"Key": key, "Value": value, "Remove": false}]);
    let body = json!({"Entries": [{"Entity": entity, "Ops": ops}], "ValidateOnly": false});
    let response = client.call(ALTER_CLIENT_QUOTAS, 1, &body);
    assert_eq!(response["Entries"][0]["ErrorCode"], 0, "{response}");
}

/// Repeats a request as fast as throttling allows, and returns the rate per second. The closure returns the
/// amount used and the response.
fn measure_rate(clock: &ManualClock, mut send: impl FnMut() -> (f64, Value)) -> f64 {
    let (mut elapsed, mut done) = (Duration::ZERO, 0.0);
    while elapsed < WARM_UP + MEASURED {
        let (amount, response) = send();
        if elapsed >= WARM_UP {
            done += amount;
        }
        let pause = Duration::from_millis(response["ThrottleTimeMs"].as_u64().unwrap());
        clock.advance(pause);
        elapsed += pause;
    }
    done / (elapsed - WARM_UP).as_secs_f64()
}

fn assert_near(rate: f64, limit: f64) {
    assert!((rate / limit - 1.0).abs() < TOLERANCE, "{rate} in a second instead of {limit}");
}

fn produce_body() -> Value {
    let partition = json!({"Index": 0, "Records": Batch::new(500).hex()});
    json!({"TransactionalId": null, "Acks": 1, "TimeoutMs": 10_000,
        "TopicData": [{"Name": "t", "PartitionData": [partition]}]})
}

fn fetch_body(offset: i64, session: (i64, i32)) -> Value {
    let partition = json!({"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 50_000});
    json!({"MaxWaitMs": 0, "MinBytes": 1, "MaxBytes": 50_000, "SessionId": session.0,
        "SessionEpoch": session.1, "Topics": [{"Topic": "t", "Partitions": [partition]}]})
}

#[test]
fn a_producer_gets_its_rate() {
    let clock = Arc::new(ManualClock::default());
    let cluster = start_cluster(&clock, TestCluster::builder().topic("t", 1));
    let mut client = Client::open(cluster.bootstrap());
    set_default_quota(&mut client, "producer_byte_rate", LIMIT);
    let body = produce_body();
    let schema = Schemas::get().request_by_name("Produce");
    let encoded = ottla_differential::codec::encode(schema, 9, &body).unwrap();
    let bytes = (frame(schema, 9, 1, &encoded).len() - 4) as f64;
    let rate = measure_rate(&clock, || {
        let response = client.call(PRODUCE, 9, &body);
        assert_eq!(response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], 0, "{response}");
        (bytes, response)
    });
    assert_near(rate, LIMIT);
}

#[test]
fn throttling_is_counted_for_the_quota_that_caused_it() {
    let clock = Arc::new(ManualClock::default());
    let builder = TestCluster::builder().config("ottla.http.listener", "127.0.0.1:0");
    let cluster = start_cluster(&clock, builder.topic("t", 1));
    let mut client = Client::open(cluster.bootstrap());
    for (quota, key, version, body) in [
        ("producer_byte_rate", PRODUCE, 9, produce_body()),
        ("consumer_byte_rate", FETCH, 12, fetch_body(0, (0, -1))),
    ] {
        set_default_quota(&mut client, quota, LIMIT);
        let send = || client.call(key, version, &body)["ThrottleTimeMs"].as_u64().unwrap();
        let pause_ms = std::iter::repeat_with(send).take(10_000).find(|ms| *ms > 0).unwrap();
        let pause = Duration::from_millis(pause_ms);
        clock.advance(pause);
        let text = get(cluster.http_address().unwrap(), "/metrics");
        let total = |name: &str, quota: &str| {
            metric_value(&text, &format!("ottla_quota_{name}_total{{quota=\"{quota}\"}}"))
        };
        assert_eq!(total("throttled_requests", quota), Some(1.0), "{quota}");
        assert_eq!(total("throttle_seconds", quota), Some(pause.as_secs_f64()), "{quota}");
        assert_eq!(total("throttled_requests", "request_percentage"), Some(0.0));
    }
}

#[test]
fn a_consumer_gets_its_rate_and_nothing_while_it_is_over_it() {
    let clock = Arc::new(ManualClock::default());
    let cluster = start_cluster(&clock, TestCluster::builder().topic("t", 1));
    let mut client = Client::open(cluster.bootstrap());
    client.call(PRODUCE, 9, &produce_body());
    client.call(PRODUCE, 9, &produce_body());
    set_default_quota(&mut client, "consumer_byte_rate", LIMIT);
    let mut refused = 0;
    let rate = measure_rate(&clock, || {
        let response = client.call(FETCH, 12, &fetch_body(0, (0, -1)));
        let throttled = response["ThrottleTimeMs"] != 0;
        let records = response["Responses"][0]["Partitions"][0]["Records"].as_str();
        assert_eq!(
            records.is_none(),
            throttled,
            "a response has either records or a throttle time: {response}"
        );
        refused += i32::from(throttled);
        (records.map_or(0.0, |hex| hex.len() as f64 / 2.0), response)
    });
    assert!(refused > 0);
    assert_near(rate, LIMIT);
}

/// Records that were withheld by throttling are returned by a later incremental fetch.
#[test]
fn a_fetch_session_survives_throttling() {
    let clock = Arc::new(ManualClock::default());
    let cluster = start_cluster(&clock, TestCluster::builder().topic("t", 1));
    let mut client = Client::open(cluster.bootstrap());
    set_default_quota(&mut client, "consumer_byte_rate", 1_000.0);
    client.call(PRODUCE, 9, &produce_body());
    // The batch exceeds ten seconds of quota, but withholding it would block the consumer forever.
    let opened = client.call(FETCH, 12, &fetch_body(0, (0, 0)));
    let session = opened["SessionId"].as_i64().unwrap();
    assert!(session > 0 && opened["ThrottleTimeMs"] == 0, "{opened}");
    client.call(PRODUCE, 9, &produce_body());
    let incremental = |epoch: i32| {
        json!({"MaxWaitMs": 0, "MinBytes": 1, "MaxBytes": 50_000,
        "SessionId": session, "SessionEpoch": epoch})
    };
    let paused = client.call(FETCH, 12, &incremental(1));
    assert_eq!(paused["SessionId"], session, "{paused}");
    assert_eq!(paused["Responses"], json!([]), "{paused}");
    assert!(paused["ThrottleTimeMs"].as_u64().unwrap() > 0, "{paused}");
    clock.advance(Duration::from_millis(paused["ThrottleTimeMs"].as_u64().unwrap()));
    set_default_quota(&mut client, "consumer_byte_rate", 1e9);
    let given = client.call(FETCH, 12, &incremental(2));
    assert!(given["Responses"][0]["Partitions"][0]["Records"].is_string(), "{given}");
}

/// A clock that advances on every read, so that a request takes time on every machine.
#[derive(Debug, Default)]
struct TickingClock(ManualClock);

const TICK: Duration = Duration::from_millis(1);
/// An upper bound on the clock reads during one request, including those of other tasks.
const CLOCK_READS_MAX: f64 = 10.0;

impl TimeSource for TickingClock {
    fn now(&self) -> Now {
        self.0.advance(TICK);
        self.0.now()
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        self.0.sleep_until(deadline)
    }
}

#[test]
fn a_client_gets_its_request_percentage() {
    const PERCENT: f64 = 5.0;
    let clock = Arc::new(TickingClock::default());
    let cluster =
        TestCluster::builder().clock(Arc::<TickingClock>::clone(&clock)).start_blocking().unwrap();
    let mut client = Client::open(cluster.bootstrap());
    set_default_quota(&mut client, "request_percentage", PERCENT);
    let from = |clock: &TickingClock| clock.0.now().mono.since_start();
    let (mut requests, mut pauses, mut began) = (0.0, 0, from(&clock));
    while from(&clock) < WARM_UP + MEASURED {
        let response = client.call(
            API_VERSIONS,
            3,
            &json!({"ClientSoftwareName": "x", "ClientSoftwareVersion": "1"}),
        );
        let pause = response["ThrottleTimeMs"].as_u64().unwrap();
        assert!(pause <= 1_000, "the throttle time exceeds a quota window: {pause} ms");
        pauses += i32::from(pause > 0);
        clock.0.advance(Duration::from_millis(pause));
        if from(&clock) < WARM_UP {
            (requests, began) = (0.0, from(&clock));
        } else {
            requests += 1.0;
        }
    }
    let least = requests * TICK.as_secs_f64() / (from(&clock) - began).as_secs_f64() * 100.0;
    assert!(
        pauses > 0 && least < PERCENT * (1.0 + TOLERANCE),
        "requests used at least {least} % of the time"
    );
    assert!(least * CLOCK_READS_MAX > PERCENT, "{least} % is far below the quota");
}

/// Partition mutations are counted topic by topic. A rejected client gets a throttle time.
#[test]
fn partition_mutations_are_rate_limited() {
    let clock = Arc::new(ManualClock::default());
    let cluster = start_cluster(&clock, TestCluster::builder());
    let mut client = Client::open(cluster.bootstrap());
    set_default_quota(&mut client, "controller_mutation_rate", 1.0);
    let mut create = |version: i16, names: &[&str]| {
        let new = |name: &&str| json!({"Name": name, "NumPartitions": 6, "ReplicationFactor": 1});
        let topics: Vec<Value> = names.iter().map(new).collect();
        let response =
            client.call(CREATE_TOPICS, version, &json!({"Topics": topics, "timeoutMs": 60_000}));
        let code = |name: &&str| {
            let topics = response["Topics"].as_array().unwrap().iter();
            topics
                .filter(|topic| topic["Name"] == **name)
                .map(|topic| topic["ErrorCode"].as_i64().unwrap())
                .next()
                .unwrap()
        };
        (names.iter().map(code).collect::<Vec<_>>(), response["ThrottleTimeMs"].as_u64().unwrap())
    };
    // The burst is eleven, and the last accepted topic may overdraw it.
    assert_eq!(create(7, &["a", "b", "c"]), (vec![0, 0, 89], 1_000));
    clock.advance(Duration::from_millis(1_000));
    assert_eq!(create(7, &["c"]), (vec![0], 0));
    clock.advance(Duration::from_millis(6_000));
    // An old client that does not know this error is served, and then throttled for as long.
    assert_eq!(create(5, &["d"]), (vec![0], 6_000));
}

/// The broker that forwards a request to the controller throttles the client.
#[test]
fn every_broker_enforces_the_controllers_throttle_time() {
    let cluster = TestCluster::builder().brokers(3).start_blocking().unwrap();
    let mut clients: Vec<Client> = cluster.bootstrap().split(',').map(Client::open).collect();
    set_default_quota(&mut clients[0], "controller_mutation_rate", 1.0);
    assert_eq!(clients.len(), 3);
    // The first request exceeds the burst of eleven by three, so later clients find the quota exhausted.
    for (name, (count, client)) in ["a", "b", "c"].iter().zip([14, 3, 3].iter().zip(&mut clients)) {
        let topic = json!({"Name": name, "NumPartitions": count, "ReplicationFactor": 1});
        let body = json!({"Topics": [topic], "timeoutMs": 60_000});
        // The throttle starts before this thread gets to read the response.
        let sent_at = Instant::now();
        let response = client.call(CREATE_TOPICS, 5, &body);
        let pause = response["ThrottleTimeMs"].as_u64().unwrap();
        assert!(pause > 500, "{response}");
        client.call(API_VERSIONS, 0, &json!({}));
        let paused = sent_at.elapsed();
        assert!(paused.as_millis() + 50 >= pause.into(), "{paused:?} instead of {pause} ms");
    }
}

/// Connects and sends an ApiVersions request.
fn connect_and_send(address: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&frame(Schemas::get().request_by_name("ApiVersions"), 0, 1, &[])).unwrap();
    stream
}

/// Reads one byte with a short real-time timeout. `None` is no proof by itself.
fn try_read(stream: &mut TcpStream) -> Option<usize> {
    stream.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    stream.read(&mut [0]).ok()
}

/// Opens connections in sequence, advancing the clock while one waits. Returns the total time.
fn time_connections(clock: &ManualClock, address: &str, count: u32) -> Duration {
    const STEP: Duration = Duration::from_millis(100);
    let began = clock.now().mono;
    for _ in 0..count {
        let mut stream = connect_and_send(address);
        while try_read(&mut stream).is_none() {
            clock.advance(STEP);
        }
    }
    clock.now().mono.since(began)
}

#[test]
fn a_listener_limits_its_connection_rate() {
    let clock = Arc::new(ManualClock::default());
    let settings = [
        "listeners=FAST://127.0.0.1:0,SLOW://127.0.0.1:0",
        "listener.security.protocol.map=FAST:PLAINTEXT,SLOW:PLAINTEXT",
        "inter.broker.listener.name=FAST",
        "listener.name.slow.max.connection.creation.rate=2",
        "listener.name.slow.max.connections=1",
    ];
    let broker = start_broker(&clock, &settings);
    let (fast, slow) = (broker.address("FAST"), broker.address("SLOW"));
    // The initial burst is ten seconds of the rate.
    let span = time_connections(&clock, &slow, 40);
    assert!(span >= Duration::from_secs(9), "forty connections within {span:?}");
    let mut first = connect_and_send(&slow);
    while try_read(&mut first) != Some(1) {
        clock.advance(Duration::from_millis(100));
    }
    let mut second = connect_and_send(&slow);
    clock.advance(Duration::from_secs(60));
    assert_eq!(try_read(&mut second), None, "the listener allows only one connection");
    for mut other in [(); 30].map(|()| connect_and_send(&fast)) {
        other.set_read_timeout(None).unwrap();
        assert_eq!(other.read(&mut [0]).unwrap(), 1, "the other listener has no limit");
    }
    drop(first);
    while try_read(&mut second) != Some(1) {
        clock.advance(Duration::from_secs(1));
    }
}

#[test]
fn the_inter_broker_listener_accepts_at_max_connections() {
    let clock = Arc::new(ManualClock::default());
    let settings = [
        "listeners=CLIENTS://127.0.0.1:0,BROKERS://127.0.0.1:0",
        "listener.security.protocol.map=CLIENTS:PLAINTEXT,BROKERS:PLAINTEXT",
        "inter.broker.listener.name=BROKERS",
        "max.connections=2",
    ];
    let broker = start_broker(&clock, &settings);
    let open = |listener: &str| Client::open(&broker.address(listener));
    let ask = |client: &mut Client| client.call(API_VERSIONS, 0, &json!({}));
    let (mut busy, mut idle) = (open("CLIENTS"), open("CLIENTS"));
    ask(&mut busy);
    clock.advance(Duration::from_secs(1));
    ask(&mut idle);
    clock.advance(Duration::from_secs(1));
    ask(&mut busy);
    ask(&mut open("BROKERS"));
    assert!(
        matches!(idle.receive_frame(), Received::Closed),
        "the connection that was idle longest is closed"
    );
    ask(&mut busy);
}

#[test]
fn an_ip_over_its_connection_rate_is_closed_after_a_delay() {
    let clock = Arc::new(ManualClock::default());
    let cluster = start_cluster(&clock, TestCluster::builder().config("max.connections", "30"));
    let mut client = Client::open(cluster.bootstrap());
    set_quota(&mut client, ("ip", Some("127.0.0.1")), "connection_creation_rate", 1.0);
    let mut streams: Vec<TcpStream> =
        (0..40).map(|_| connect_and_send(cluster.bootstrap())).collect();
    let mut beyond = streams.split_off(10);
    for mut served in streams {
        served.set_read_timeout(None).unwrap();
        assert_eq!(served.read(&mut [0]).unwrap(), 1, "a burst of ten seconds' quota is allowed");
    }
    assert!(beyond.iter_mut().all(|stream| try_read(stream).is_none()));
    // Throttled connections that wait to be closed do not count towards `max.connections`.
    #[cfg(target_os = "linux")]
    assert_eq!(read_from_ip([127, 0, 0, 2], cluster.bootstrap()), 1);
    for mut stream in beyond {
        while try_read(&mut stream).is_none_or(|bytes| bytes > 0) {
            clock.advance(Duration::from_millis(100));
        }
    }
}

/// Sends a request from another local IP, and returns the size of a one-byte read of the response.
#[cfg(target_os = "linux")]
fn read_from_ip(source: [u8; 4], address: &str) -> usize {
    use std::net::SocketAddr;

    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source, 0)).into()).unwrap();
    let target: SocketAddr = address.parse().unwrap();
    socket.connect(&target.into()).unwrap();
    let mut stream = TcpStream::from(socket);
    stream.write_all(&frame(Schemas::get().request_by_name("ApiVersions"), 0, 1, &[])).unwrap();
    stream.read(&mut [0]).unwrap()
}

#[test]
fn pipelined_requests_wait_for_the_throttle_and_outlive_an_unacknowledged_producer() {
    for acks in [-1, 0] {
        let clock = Arc::new(ManualClock::default());
        let cluster = start_cluster(&clock, TestCluster::builder().topic("t", 1).disk());
        let mut admin = Client::open(cluster.bootstrap());
        set_default_quota(&mut admin, "producer_byte_rate", 5.0);
        let mut body = produce_body();
        body["Acks"] = json!(acks);
        body["TopicData"][0]["PartitionData"][0]["Records"] = json!(Batch::new(1).hex());
        let schema = Schemas::get().request_by_name("Produce");
        let encoded = ottla_differential::codec::encode(schema, 9, &body).unwrap();
        let mut producer = TcpStream::connect(cluster.bootstrap()).unwrap();
        producer.write_all(&frame(schema, 9, 1, &encoded).repeat(10)).unwrap();
        let stored = || cluster.records("t").unwrap().len();
        assert_eq!(wait_until("a record", || Some(stored()).filter(|count| *count > 0)), 1);
        if acks == 0 {
            drop(producer);
            set_default_quota(&mut admin, "producer_byte_rate", LIMIT);
            clock.advance(Duration::from_secs(60));
            wait_until("all records", || (stored() == 10).then_some(()));
        }
    }
}
