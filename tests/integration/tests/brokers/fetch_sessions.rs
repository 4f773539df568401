//! Compares a fetch session, which reads only the partitions that changed, with fetches that read them all.

use std::collections::BTreeMap;

use ottla_harness::blocking::TestCluster;
use ottla_integration::{Client, assert_served, init_logging};
use ottla_platform::random::RandomSource;
use serde_json::{Value, json};

const FETCH: i16 = 1;
const DELETE_TOPICS: i16 = 20;
const DELETE_RECORDS: i16 = 21;
const CREATE_ACLS: i16 = 30;
const DELETE_ACLS: i16 = 31;

const TOPICS: [&str; 2] = ["a", "b"];
const PARTITIONS: i32 = 3;
const UNLIMITED: i32 = 1 << 20;

type Key = (String, i64);
/// What a consumer knows of each partition: error code, high watermark, log start and records.
type View = BTreeMap<Key, [Value; 4]>;

/// A consumer of one broker. It sends only the offsets that changed, and remembers what a response omits.
struct Consumer {
    client: Client,
    version: i16,
    session: (i64, i32),
    offsets: BTreeMap<Key, i64>,
    sent: BTreeMap<Key, i64>,
    view: View,
}

impl Consumer {
    fn new(address: &str, version: i16) -> Self {
        let partitions = |topic: &str| {
            (0..PARTITIONS).map(|index| ((topic.to_owned(), index.into()), 0)).collect::<Vec<_>>()
        };
        let offsets = TOPICS.into_iter().flat_map(partitions).collect();
        let (client, sent, view) = (Client::open(address), BTreeMap::new(), View::new());
        Self { client, version, session: (0, 0), offsets, sent, view }
    }

    fn call(&mut self, (id, epoch): (i64, i32), bytes_max: i32) -> (Value, View) {
        let sent = if epoch > 0 { self.sent.clone() } else { BTreeMap::new() };
        let changed = self.offsets.iter().filter(|(key, offset)| sent.get(key) != Some(offset));
        let topics = changed.map(|((topic, index), offset)| {
            json!({"Topic": topic, "Partitions": [{
                "Partition": index, "CurrentLeaderEpoch": -1, "FetchOffset": offset,
                "LogStartOffset": -1, "PartitionMaxBytes": UNLIMITED,
            }]})
        });
        let forgotten = sent.keys().filter(|key| !self.offsets.contains_key(key));
        let forgotten =
            forgotten.map(|(topic, index)| json!({"Topic": topic, "Partitions": [index]}));
        let mut body = json!({
            "ReplicaId": -1, "MaxWaitMs": 1, "MinBytes": 1, "MaxBytes": bytes_max, "IsolationLevel": 0,
            "SessionId": id, "SessionEpoch": epoch,
            "Topics": Vec::from_iter(topics), "ForgottenTopicsData": Vec::from_iter(forgotten),
        });
        if self.version >= 11 {
            body["RackId"] = json!("");
        }
        let response = self.client.call(FETCH, self.version, &body);
        assert_eq!(response["ErrorCode"], 0, "{response}");
        let mut view = View::new();
        for topic in response["Responses"].as_array().unwrap() {
            for data in topic["Partitions"].as_array().unwrap() {
                let name = topic["Topic"].as_str().unwrap().to_owned();
                let fields = ["ErrorCode", "HighWatermark", "LogStartOffset", "Records"];
                let key = (name, data["PartitionIndex"].as_i64().unwrap());
                view.insert(key, fields.map(|field| data[field].clone()));
            }
        }
        (response, view)
    }

    fn full_scan(&mut self) -> View {
        self.call((0, -1), UNLIMITED).1
    }

    /// Returns the partitions that the response lists.
    fn poll(&mut self, bytes_max: i32) -> View {
        let (response, listed) = self.call(self.session, bytes_max);
        self.session = (response["SessionId"].as_i64().unwrap(), self.session.1 + 1);
        assert_ne!(self.session.0, 0, "no session was opened");
        self.sent = self.offsets.clone();
        self.view.retain(|key, _| self.offsets.contains_key(key));
        self.view.values_mut().for_each(|[.., records]| *records = json!(""));
        self.view.extend(listed.clone());
        listed
    }

    /// The brokers apply changes in the background, so only a poll between two equal scans counts. Even that
    /// may see a change that was undone at once, but not three times in a row.
    fn assert_agrees_with_a_full_scan(&mut self, history: &[String]) {
        let mut differences = 0;
        loop {
            let before = self.full_scan();
            self.poll(UNLIMITED);
            if self.view == before {
                return;
            }
            differences += u32::from(self.full_scan() == before);
            assert!(differences < 3, "{history:#?}\nsession: {:?}\nscan: {before:?}", self.view);
        }
    }

    fn skip_to_the_end(&mut self) {
        for (key, [_, high_watermark, ..]) in &self.view {
            self.offsets.insert(key.clone(), high_watermark.as_i64().unwrap().max(0));
        }
    }
}

fn set_denied(address: &str, topic: &str, is_denied: bool) {
    let (read, deny) = (3, 2);
    if is_denied {
        let acl = |operation, permission| {
            json!({
                "ResourceType": 2, "ResourceName": topic, "ResourcePatternType": 3,
                "Principal": "User:ANONYMOUS", "Host": "*", "Operation": operation, "PermissionType": permission,
            })
        };
        let (all, allow) = (2, 3);
        let created = assert_served(
            address,
            CREATE_ACLS,
            2,
            &json!({"Creations": [acl(all, allow), acl(read, deny)]}),
        );
        assert_eq!(created["Results"][1]["ErrorCode"], 0, "{created}");
    } else {
        let filter = json!({
            "ResourceTypeFilter": 2, "ResourceNameFilter": topic, "PatternTypeFilter": 3,
            "PrincipalFilter": null, "HostFilter": null, "Operation": read, "PermissionType": deny,
        });
        let deleted = assert_served(address, DELETE_ACLS, 2, &json!({"Filters": [filter]}));
        assert_eq!(deleted["FilterResults"][0]["ErrorCode"], 0, "{deleted}");
    }
}

/// Makes one random change to the cluster or to the session, and returns its name.
fn change(cluster: &TestCluster, consumers: &mut [Consumer], random: &RandomSource) -> String {
    let draw = |count: i32| (random.next_u32() % count.cast_unsigned()).cast_signed();
    let (topic, index) = (TOPICS[usize::from(draw(2) == 0)], draw(PARTITIONS));
    let broker = cluster.listener_of(1, "PLAINTEXT").unwrap();
    let action = match draw(12) {
        0..4 => {
            cluster.produce(topic, index, &[(b"k", b"v")]).unwrap();
            "produce"
        }
        4..6 => {
            let partitions = [json!({"PartitionIndex": index, "Offset": -1})];
            let body =
                json!({"Topics": [{"Name": topic, "Partitions": partitions}], "TimeoutMs": 10_000});
            // Only the leader accepts it.
            for node in 1..=3 {
                let address = cluster.listener_of(node, "PLAINTEXT").unwrap();
                let _response = assert_served(address, DELETE_RECORDS, 1, &body);
            }
            "delete records"
        }
        6..8 => {
            cluster.lead(topic, index, 1 + draw(3)).unwrap();
            "move the leader"
        }
        8 => {
            set_denied(broker, topic, true);
            for consumer in consumers.iter_mut() {
                consumer.assert_agrees_with_a_full_scan(&[format!("deny {topic}")]);
            }
            set_denied(broker, topic, false);
            "deny and allow"
        }
        _ => {
            let key = (topic.to_owned(), index.into());
            for consumer in consumers.iter_mut() {
                if consumer.offsets.len() == 1 || consumer.offsets.remove(&key).is_none() {
                    consumer.offsets.insert(key.clone(), 0);
                }
            }
            "forget or add"
        }
    };
    format!("{action} {topic}-{index}")
}

#[test]
fn a_session_shows_what_a_full_scan_shows() {
    init_logging();
    let seed = std::env::var("OTTLA_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut builder = TestCluster::builder()
        .brokers(3)
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("allow.everyone.if.no.acl.found", "true");
    for topic in TOPICS {
        builder = builder.topic_with(topic, |topic| topic.partitions(PARTITIONS).replicas(3));
    }
    let cluster = builder.start_blocking().unwrap();
    let broker = cluster.listener_of(1, "PLAINTEXT").unwrap();
    // Only from version 11 on does a follower serve a fetch.
    let mut consumers = [10, 11].map(|version| Consumer::new(broker, version));
    let (random, mut history) = (RandomSource::seeded(seed), vec![format!("OTTLA_SEED={seed}")]);
    let check = |consumers: &mut [Consumer], history: &[String]| {
        for consumer in consumers {
            consumer.assert_agrees_with_a_full_scan(history);
            consumer.skip_to_the_end();
            consumer.assert_agrees_with_a_full_scan(history);
        }
    };
    for _ in 0..60 {
        check(&mut consumers, &history);
        history.push(change(&cluster, &mut consumers, &random));
    }
    check(&mut consumers, &history);
    let body = json!({"TopicNames": TOPICS, "TimeoutMs": 10_000});
    let deleted = assert_served(broker, DELETE_TOPICS, 3, &body);
    assert_eq!(deleted["Responses"][0]["ErrorCode"], 0, "{deleted}");
    history.push("delete the topics".to_owned());
    check(&mut consumers, &history);
}

#[test]
fn partitions_with_records_take_turns_among_idle_ones() {
    let builder = TestCluster::builder().topic("a", PARTITIONS).topic("b", PARTITIONS);
    let cluster = builder.start_blocking().unwrap();
    let mut consumer = Consumer::new(cluster.bootstrap(), 11);
    consumer.poll(UNLIMITED);
    for (topic, index) in [("b", 2), ("a", 1), ("b", 0)] {
        cluster.produce(topic, index, &[(b"k", b"v")]).unwrap();
    }
    // The consumer never advances, so each of them keeps its backlog.
    let served = (0..6).flat_map(|_| {
        let with_records = consumer.poll(1).into_iter().filter(|(_, [.., records])| records != "");
        with_records.map(|((topic, index), _)| format!("{topic}-{index}"))
    });
    assert_eq!(Vec::from_iter(served), ["a-1", "b-0", "b-2", "a-1", "b-0", "b-2"]);
}

#[test]
fn a_waiting_fetch_ends_when_the_next_request_of_its_session_arrives() {
    let builder = TestCluster::builder().topic("a", PARTITIONS).topic("b", PARTITIONS);
    let cluster = builder.start_blocking().unwrap();
    let mut consumer = Consumer::new(cluster.bootstrap(), 10);
    consumer.poll(UNLIMITED);
    let [first, second] = [1, 2].map(|epoch| {
        let body = json!({
            "ReplicaId": -1, "MaxWaitMs": 600_000, "MinBytes": 1, "MaxBytes": UNLIMITED, "IsolationLevel": 0,
            "SessionId": consumer.session.0, "SessionEpoch": epoch, "Topics": [], "ForgottenTopicsData": [],
        });
        consumer.client.send(FETCH, 10, &body)
    });
    assert_eq!(consumer.client.receive(FETCH, 10, first)["Responses"], json!([]));
    cluster.produce("b", 1, &[(b"k", b"v")]).unwrap();
    let response = consumer.client.receive(FETCH, 10, second);
    assert_eq!(response["Responses"][0]["Partitions"][0]["HighWatermark"], 1, "{response}");
}
