//! Clients with quotas get the rate that they were given, and no more.
//!
//! Owns: rates as clients see them, over minutes of a clock that these tests move: no machine is too slow for
//! them. Never: the arithmetic (`ottla_security::quota`), or who has which quota (`tests/differential`).

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_differential::batch::Batch;
use ottla_differential::connection::{Reply, frame};
use ottla_differential::schema::Schemas;
use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;
use ottla_integration::Client;
use ottla_integration::broker::Listening;
use ottla_platform::clock::{ManualClock, Sleep, TimeSource};
use ottla_protocol::model::{MonoTime, Now};
use serde_json::{Value, json};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const API_VERSIONS: i16 = 18;
const CREATE_TOPICS: i16 = 19;
const ALTER_CLIENT_QUOTAS: i16 = 49;

/// Bytes in a second.
const LIMIT: f64 = 100_000.0;
/// As far as a broker's own measure may be off in Kafka's system tests (`quota_test.py`).
const TOLERANCE: f64 = 0.05;
/// The first windows let a burst pass, which counts for nothing here.
const SETTLED: Duration = Duration::from_secs(30);
const MEASURED: Duration = Duration::from_secs(150);

/// Takes records of any time: theirs is not the clock's.
fn started(clock: &Arc<ManualClock>, builder: Builder) -> TestCluster {
    let clock: Arc<ManualClock> = Arc::clone(clock);
    let any_time = i64::MAX.to_string();
    let builder = builder.config("log.message.timestamp.after.max.ms", &any_time);
    builder.clock(clock).start_blocking().unwrap()
}

/// One with several listeners.
fn listening(clock: &Arc<ManualClock>, settings: &[&str]) -> Listening {
    let clock: Arc<ManualClock> = Arc::clone(clock);
    let settings: Vec<String> = settings.iter().map(|&setting| setting.to_owned()).collect();
    Listening::start(&settings, Some(clock)).unwrap()
}

/// Gives every client id without one of its own a quota.
fn limit(client: &mut Client, key: &str, value: f64) {
    limit_of(client, ("client-id", None), key, value);
}

fn limit_of(client: &mut Client, (kind, name): (&str, Option<&str>), key: &str, value: f64) {
    let entity = json!([{"EntityType": kind, "EntityName": name}]);
    let ops = json!([{"Key": key, "Value": value, "Remove": false}]);
    let body = json!({"Entries": [{"Entity": entity, "Ops": ops}], "ValidateOnly": false});
    let told = client.ask(ALTER_CLIENT_QUOTAS, 1, &body);
    assert_eq!(told["Entries"][0]["ErrorCode"], 0, "{told}");
}

/// Has a client do something again and again, as fast as it is let, and tells how much it did in a second.
/// `turn` gives how much it was, and the answer.
fn rate(clock: &ManualClock, mut turn: impl FnMut() -> (f64, Value)) -> f64 {
    let (mut elapsed, mut done) = (Duration::ZERO, 0.0);
    while elapsed < SETTLED + MEASURED {
        let (amount, answer) = turn();
        if elapsed >= SETTLED {
            done += amount;
        }
        let pause = Duration::from_millis(answer["ThrottleTimeMs"].as_u64().unwrap());
        clock.advance(pause);
        elapsed += pause;
    }
    done / (elapsed - SETTLED).as_secs_f64()
}

fn assert_near(rate: f64, limit: f64) {
    assert!((rate / limit - 1.0).abs() < TOLERANCE, "{rate} in a second instead of {limit}");
}

fn produce_body() -> Value {
    let partition = json!({"Index": 0, "Records": Batch::of(500).hex()});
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
    let cluster = started(&clock, TestCluster::builder().topic("t", 1));
    let mut client = Client::open(cluster.bootstrap());
    limit(&mut client, "producer_byte_rate", LIMIT);
    let body = produce_body();
    let schema = Schemas::get().named("Produce");
    let encoded = ottla_differential::codec::encode(schema, 9, &body).unwrap();
    let bytes = (frame(schema, 9, 1, &encoded).len() - 4) as f64;
    let rate = rate(&clock, || {
        let told = client.ask(PRODUCE, 9, &body);
        assert_eq!(told["Responses"][0]["PartitionResponses"][0]["ErrorCode"], 0, "{told}");
        (bytes, told)
    });
    assert_near(rate, LIMIT);
}

#[test]
fn a_consumer_gets_its_rate_and_nothing_while_it_is_over_it() {
    let clock = Arc::new(ManualClock::default());
    let cluster = started(&clock, TestCluster::builder().topic("t", 1));
    let mut client = Client::open(cluster.bootstrap());
    client.ask(PRODUCE, 9, &produce_body());
    client.ask(PRODUCE, 9, &produce_body());
    limit(&mut client, "consumer_byte_rate", LIMIT);
    let mut refused = 0;
    let rate = rate(&clock, || {
        let told = client.ask(FETCH, 12, &fetch_body(0, (0, -1)));
        let throttled = told["ThrottleTimeMs"] != 0;
        let records = told["Responses"][0]["Partitions"][0]["Records"].as_str();
        assert_eq!(records.is_none(), throttled, "an answer has records or a pause: {told}");
        refused += i32::from(throttled);
        (records.map_or(0.0, |hex| hex.len() as f64 / 2.0), told)
    });
    assert!(refused > 0);
    assert_near(rate, LIMIT);
}

/// What it was not given it is given later, though it asks only for news.
#[test]
fn a_session_outlives_a_pause() {
    let clock = Arc::new(ManualClock::default());
    let cluster = started(&clock, TestCluster::builder().topic("t", 1));
    let mut client = Client::open(cluster.bootstrap());
    limit(&mut client, "consumer_byte_rate", 1_000.0);
    client.ask(PRODUCE, 9, &produce_body());
    // More than ten seconds' worth, but nobody could read on otherwise.
    let opened = client.ask(FETCH, 12, &fetch_body(0, (0, 0)));
    let session = opened["SessionId"].as_i64().unwrap();
    assert!(session > 0 && opened["ThrottleTimeMs"] == 0, "{opened}");
    client.ask(PRODUCE, 9, &produce_body());
    let news = |epoch: i32| {
        json!({"MaxWaitMs": 0, "MinBytes": 1, "MaxBytes": 50_000,
        "SessionId": session, "SessionEpoch": epoch})
    };
    let paused = client.ask(FETCH, 12, &news(1));
    assert_eq!(paused["SessionId"], session, "{paused}");
    assert_eq!(paused["Responses"], json!([]), "{paused}");
    assert!(paused["ThrottleTimeMs"].as_u64().unwrap() > 0, "{paused}");
    clock.advance(Duration::from_millis(paused["ThrottleTimeMs"].as_u64().unwrap()));
    limit(&mut client, "consumer_byte_rate", 1e9);
    let given = client.ask(FETCH, 12, &news(2));
    assert!(given["Responses"][0]["Partitions"][0]["Records"].is_string(), "{given}");
}

/// Time goes on by a step whenever somebody looks at it: a request takes some, on every machine.
#[derive(Debug, Default)]
struct Ticking(ManualClock);

const TICK: Duration = Duration::from_millis(1);
/// More than a handler looks at the clock, with what else does meanwhile.
const LOOKS_MAX: f64 = 10.0;

impl TimeSource for Ticking {
    fn now(&self) -> Now {
        self.0.advance(TICK);
        self.0.now()
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        self.0.sleep_until(deadline)
    }
}

#[test]
fn a_client_gets_its_share_of_the_time_of_processors() {
    const PERCENT: f64 = 5.0;
    let clock = Arc::new(Ticking::default());
    let cluster =
        TestCluster::builder().clock(Arc::<Ticking>::clone(&clock)).start_blocking().unwrap();
    let mut client = Client::open(cluster.bootstrap());
    limit(&mut client, "request_percentage", PERCENT);
    let from = |clock: &Ticking| clock.0.now().mono.since_start();
    let (mut requests, mut pauses, mut began) = (0.0, 0, from(&clock));
    while from(&clock) < SETTLED + MEASURED {
        let told = client.ask(
            API_VERSIONS,
            3,
            &json!({"ClientSoftwareName": "x", "ClientSoftwareVersion": "1"}),
        );
        let pause = told["ThrottleTimeMs"].as_u64().unwrap();
        assert!(pause <= 1_000, "no longer than a window: {pause} ms");
        pauses += i32::from(pause > 0);
        clock.0.advance(Duration::from_millis(pause));
        if from(&clock) < SETTLED {
            (requests, began) = (0.0, from(&clock));
        } else {
            requests += 1.0;
        }
    }
    let least = requests * TICK.as_secs_f64() / (from(&clock) - began).as_secs_f64() * 100.0;
    assert!(pauses > 0 && least < PERCENT * (1.0 + TOLERANCE), "{least} % of the time at least");
    assert!(least * LOOKS_MAX > PERCENT, "{least} % is less than it may use");
}

/// Changes of partitions are counted one topic after the other; who is refused is told when to come again.
#[test]
fn changes_of_partitions_keep_their_rate() {
    let clock = Arc::new(ManualClock::default());
    let cluster = started(&clock, TestCluster::builder());
    let mut client = Client::open(cluster.bootstrap());
    limit(&mut client, "controller_mutation_rate", 1.0);
    let mut create = |version: i16, names: &[&str]| {
        let new = |name: &&str| json!({"Name": name, "NumPartitions": 6, "ReplicationFactor": 1});
        let topics: Vec<Value> = names.iter().map(new).collect();
        let told =
            client.ask(CREATE_TOPICS, version, &json!({"Topics": topics, "timeoutMs": 60_000}));
        let code = |name: &&str| {
            let topics = told["Topics"].as_array().unwrap().iter();
            topics
                .filter(|topic| topic["Name"] == **name)
                .map(|topic| topic["ErrorCode"].as_i64().unwrap())
                .next()
                .unwrap()
        };
        (names.iter().map(code).collect::<Vec<_>>(), told["ThrottleTimeMs"].as_u64().unwrap())
    };
    // Eleven at once, and the last topic may go below nothing.
    assert_eq!(create(7, &["a", "b", "c"]), (vec![0, 0, 89], 1_000));
    clock.advance(Duration::from_millis(1_000));
    assert_eq!(create(7, &["c"]), (vec![0], 0));
    clock.advance(Duration::from_millis(6_000));
    // Who does not know that answer is served, and pauses for as long.
    assert_eq!(create(5, &["d"]), (vec![0], 6_000));
}

/// Whoever asks the controller through another broker pauses there.
#[test]
fn a_pause_that_the_controller_wants_is_kept_by_every_broker() {
    let cluster = TestCluster::builder().brokers(3).start_blocking().unwrap();
    let mut clients: Vec<Client> = cluster.bootstrap().split(',').map(Client::open).collect();
    limit(&mut clients[0], "controller_mutation_rate", 1.0);
    assert_eq!(clients.len(), 3);
    // Eleven at once, and one more; whoever comes next finds all used up.
    for (name, (count, client)) in ["a", "b", "c"].iter().zip([12, 1, 1].iter().zip(&mut clients)) {
        let topic = json!({"Name": name, "NumPartitions": count, "ReplicationFactor": 1});
        let body = json!({"Topics": [topic], "timeoutMs": 60_000});
        let told = client.ask(CREATE_TOPICS, 5, &body);
        let answered = Instant::now();
        let pause = told["ThrottleTimeMs"].as_u64().unwrap();
        assert!(pause > 500, "{told}");
        client.ask(API_VERSIONS, 0, &json!({}));
        let paused = answered.elapsed();
        assert!(paused.as_millis() + 50 >= pause.into(), "{paused:?} instead of {pause} ms");
    }
}

/// A connection that has asked something.
fn asking(address: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&frame(Schemas::get().named("ApiVersions"), 0, 1, &[])).unwrap();
    stream
}

/// The next byte, within a moment of the machine's time: `None` proves nothing by itself.
fn answered(stream: &mut TcpStream) -> Option<usize> {
    stream.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    stream.read(&mut [0]).ok()
}

/// Opens connections one after the other, moving time on while one waits; for how long they took.
fn connect(clock: &ManualClock, address: &str, count: u32) -> Duration {
    const STEP: Duration = Duration::from_millis(100);
    let began = clock.now().mono;
    for _ in 0..count {
        let mut stream = asking(address);
        while answered(&mut stream).is_none() {
            clock.advance(STEP);
        }
    }
    clock.now().mono.since(began)
}

#[test]
fn connections_come_no_faster_than_their_listener_lets_them() {
    let clock = Arc::new(ManualClock::default());
    let settings = [
        "listeners=FAST://127.0.0.1:0,SLOW://127.0.0.1:0",
        "listener.security.protocol.map=FAST:PLAINTEXT,SLOW:PLAINTEXT",
        "inter.broker.listener.name=FAST",
        "listener.name.slow.max.connection.creation.rate=2",
        "listener.name.slow.max.connections=1",
    ];
    let broker = listening(&clock, &settings);
    let (fast, slow) = (broker.address("FAST"), broker.address("SLOW"));
    // Ten seconds' worth come at once.
    let span = connect(&clock, &slow, 40);
    assert!(span >= Duration::from_secs(9), "forty connections within {span:?}");
    let mut first = asking(&slow);
    while answered(&mut first) != Some(1) {
        clock.advance(Duration::from_millis(100));
    }
    let mut second = asking(&slow);
    clock.advance(Duration::from_secs(60));
    assert_eq!(answered(&mut second), None, "there is room for one");
    for mut other in [(); 30].map(|()| asking(&fast)) {
        other.set_read_timeout(None).unwrap();
        assert_eq!(other.read(&mut [0]).unwrap(), 1, "the other listener has no limit");
    }
    drop(first);
    while answered(&mut second) != Some(1) {
        clock.advance(Duration::from_secs(1));
    }
}

#[test]
fn a_full_broker_has_room_for_whoever_administers_it() {
    let clock = Arc::new(ManualClock::default());
    let settings = [
        "listeners=CLIENTS://127.0.0.1:0,BROKERS://127.0.0.1:0",
        "listener.security.protocol.map=CLIENTS:PLAINTEXT,BROKERS:PLAINTEXT",
        "inter.broker.listener.name=BROKERS",
        "max.connections=2",
    ];
    let broker = listening(&clock, &settings);
    let open = |listener: &str| Client::open(&broker.address(listener));
    let ask = |client: &mut Client| client.ask(API_VERSIONS, 0, &json!({}));
    let (mut busy, mut idle) = (open("CLIENTS"), open("CLIENTS"));
    ask(&mut busy);
    clock.advance(Duration::from_secs(1));
    ask(&mut idle);
    clock.advance(Duration::from_secs(1));
    ask(&mut busy);
    ask(&mut open("BROKERS"));
    assert!(matches!(idle.reply(), Reply::Closed), "it was silent for longest");
    ask(&mut busy);
}

#[test]
fn an_address_that_connects_too_fast_is_cut_off_after_a_pause() {
    let clock = Arc::new(ManualClock::default());
    let cluster = started(&clock, TestCluster::builder().config("max.connections", "30"));
    let mut client = Client::open(cluster.bootstrap());
    limit_of(&mut client, ("ip", Some("127.0.0.1")), "connection_creation_rate", 1.0);
    let mut streams: Vec<TcpStream> = (0..40).map(|_| asking(cluster.bootstrap())).collect();
    let mut beyond = streams.split_off(10);
    for mut served in streams {
        served.set_read_timeout(None).unwrap();
        assert_eq!(served.read(&mut [0]).unwrap(), 1, "ten seconds' worth may come at once");
    }
    assert!(beyond.iter_mut().all(|stream| answered(stream).is_none()));
    // Those that wait for their end take no place.
    let other = socket_from([127, 0, 0, 2], cluster.bootstrap());
    assert_eq!(other, 1);
    for mut stream in beyond {
        while answered(&mut stream).is_none_or(|bytes| bytes > 0) {
            clock.advance(Duration::from_millis(100));
        }
    }
}

/// What another address of this machine reads first.
fn socket_from(source: [u8; 4], address: &str) -> usize {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source, 0)).into()).unwrap();
    let target: SocketAddr = address.parse().unwrap();
    socket.connect(&target.into()).unwrap();
    let mut stream = TcpStream::from(socket);
    stream.write_all(&frame(Schemas::get().named("ApiVersions"), 0, 1, &[])).unwrap();
    stream.read(&mut [0]).unwrap()
}
