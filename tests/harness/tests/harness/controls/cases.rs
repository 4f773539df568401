//! Runs the cases that all languages' helpers share, and checks that they cover the whole control API.
//!
//! `docs/design/tests.md` describes their format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ottla_client::fetcher::FetchPosition;
use ottla_harness::{FaultHandle, HarnessError, State, TopicBuilder};
use ottla_testkit::controls::CONTROL_TIMEOUT;
use ottla_testkit::{EmbeddedCluster, duration, json_api};
use serde_json::{Map, json};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet, spawn_local};

use super::*;

fn cases() -> Vec<Value> {
    serde_json::from_str(include_str!("../../../../packages/project/cases.json")).unwrap()
}

fn steps(case: &Value) -> &[Value] {
    case["do"].as_array().unwrap()
}

/// A step's parameters. Reading one removes it, so that an unused one is noticed.
struct Params(Map<String, Value>);

impl Params {
    fn text(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).map(|value| value.as_str().unwrap().to_owned())
    }

    fn number<T: TryFrom<i64>>(&mut self, key: &str) -> Option<T> {
        self.0.remove(key).map(|value| T::try_from(value.as_i64().unwrap()).ok().unwrap())
    }

    fn flag(&mut self, key: &str) -> bool {
        self.0.remove(key).is_some_and(|value| value == true)
    }

    fn span(&mut self, key: &str) -> Option<Duration> {
        self.text(key).map(|text| duration::parse(&text).unwrap())
    }

    fn within(&mut self) -> Duration {
        self.span("within").unwrap_or(CONTROL_TIMEOUT)
    }

    fn fault(&mut self) -> Fault {
        let mut fault = on("");
        fault.which.api = self.text("api");
        for (key, value) in std::mem::take(&mut self.0) {
            let text = value.as_str().unwrap_or_default();
            let id = || i32::try_from(value.as_i64().unwrap()).unwrap();
            fault = match key.as_str() {
                "topic" => fault.topic(text),
                "partition" => fault.partition(id()),
                "group" => fault.group(text),
                "transaction" => fault.transaction(text),
                "client" => fault.client(text),
                "broker" => fault.broker(id()),
                "skip" => fault.skip(value.as_u64().unwrap()),
                "times" if text == "any" => fault.always(),
                "times" => fault.times(value.as_u64().unwrap()),
                "error" => fault.error(Fault::code_of(text).unwrap()),
                "delay" => fault.delay(duration::parse(text).unwrap()),
                "hold" => fault.hold(),
                "disconnect" => fault.disconnect(),
                "silence" => fault.silence(),
                "after" => fault.after(),
                other => panic!("the harness has no parameter {other}"),
            };
        }
        fault
    }

    fn topic(&mut self, topic: TopicBuilder) -> TopicBuilder {
        let mut topic = topic
            .partitions(self.number("partitions").unwrap_or(1))
            .replicas(self.number("replicas").unwrap_or(1));
        let settings = self.0.remove("settings").unwrap_or_default();
        for (key, value) in settings.as_object().into_iter().flatten() {
            topic = topic.config(key, value.as_str().unwrap());
        }
        if self.flag("keep") { topic.keep() } else { topic }
    }
}

async fn send(client: Arc<Client>, record: Value) -> Result<(), String> {
    let mut producer = Producer::open(client, ProducerSettings::default()).await.unwrap();
    let partition = i32::try_from(record["partition"].as_i64().unwrap_or(0)).unwrap();
    producer.add_topic("orders", 2);
    let value: Vec<u8> = match record["hex"].as_str() {
        Some(hex) => (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect(),
        None => record["value"].as_str().unwrap().into(),
    };
    let headers: Vec<_> = (record["headers"].as_array().into_iter().flatten())
        .map(|header| (header[0].as_str().unwrap(), header[1].as_str().map(str::as_bytes)))
        .collect();
    let (timestamp, key) = (Timestamp(now()), record["key"].as_str().map(str::as_bytes));
    let record = NewRecord { timestamp, key, value: Some(&value), headers: &headers };
    producer.push("orders", Target::Partition(partition), record).await.unwrap();
    producer.finish().await.1.map_err(|error| match error {
        ProduceError::Rejected { code, .. } => code.name().to_owned(),
        other => other.to_string(),
    })
}

/// Stays in the group until `stop`, and commits `end` in every generation.
async fn consume(mut member: Member, client: Arc<Client>, end: i64, stop: oneshot::Receiver<()>) {
    let position = FetchPosition { offset: end, epoch: -1 };
    let positions = BTreeMap::from([(("orders".to_owned(), 0), position)]);
    let take_part = async {
        loop {
            member.join().await.unwrap();
            settled::fetch_with(&client, &[0]).await;
            member.commit(&positions).await.unwrap();
            let mut ticks = tokio::time::interval(Duration::from_millis(10));
            while member.heartbeat().await.unwrap() == MemberStatus::Stable {
                ticks.tick().await;
            }
        }
    };
    tokio::select! {
        () = take_part => {}
        _ = stop => {}
    }
    member.leave().await.unwrap();
}

struct Run {
    cluster: TestCluster,
    faults: Vec<FaultHandle>,
    saved: BTreeMap<String, State>,
    sending: Option<JoinHandle<Result<(), String>>>,
    consumer: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

fn describe(error: impl Display) -> String {
    error.to_string()
}

impl Run {
    async fn start(case: &Value) -> Self {
        let brokers = u16::try_from(case["brokers"].as_u64().unwrap_or(1)).unwrap();
        let mut builder = TestCluster::builder().brokers(brokers);
        for (key, value) in case["settings"].as_object().into_iter().flatten() {
            builder = builder.config(key, value.as_str().unwrap());
        }
        let cluster = builder.start().await.unwrap();
        // Starts recording requests.
        assert!(cluster.seen(&on("Produce")).is_empty());
        Self { cluster, faults: Vec::new(), saved: BTreeMap::new(), sending: None, consumer: None }
    }

    async fn step(&mut self, name: &str, params: &mut Params) -> Result<Value, String> {
        match name {
            "produce" | "send" => {
                let record = Value::Object(std::mem::take(&mut params.0));
                let sending = send(client(&self.cluster, "shop").await, record);
                match name {
                    "produce" => sending.await?,
                    _ => self.sending = Some(spawn_local(sending)),
                }
            }
            "sent" => self.sending.take().unwrap().await.unwrap()?,
            "records" => return Ok(self.records().await.into()),
            "consume" => {
                let member = member(&self.cluster, "till", "billing", 30).await;
                let (client, end) = (client(&self.cluster, "till").await, self.records().await);
                let (stop, stopped) = oneshot::channel();
                self.consumer = Some((stop, spawn_local(consume(member, client, end, stopped))));
            }
            "leave" => {
                let (stop, task) = self.consumer.take().unwrap();
                drop(stop);
                task.await.unwrap();
            }
            "hits" | "seen" | "settled" => return self.query(name, params).await.map_err(describe),
            _ => self.control(name, params).await.map_err(describe)?,
        }
        Ok(Value::Null)
    }

    async fn records(&self) -> i64 {
        i64::try_from(self.cluster.records("orders").await.unwrap().len()).unwrap()
    }

    fn fault(&self, params: &mut Params) -> &FaultHandle {
        &self.faults[params.number::<usize>("fault").unwrap() - 1]
    }

    async fn query(&self, name: &str, params: &mut Params) -> Result<Value, HarnessError> {
        let (cluster, within) = (&self.cluster, params.within());
        Ok(match name {
            "hits" => {
                let fault = self.fault(params);
                cluster.wait_hits(fault, params.number("wait").unwrap_or(0), within).await?;
                fault.hits().into()
            }
            "seen" => {
                let count = params.number("wait").unwrap_or(0);
                let seen = cluster.wait_seen(&params.fault(), count, within).await?;
                seen.iter().map(json_api::request_json).collect()
            }
            _ => {
                let (members, lag) = (params.number("members"), params.number("lag"));
                let expected = Settled { group: params.text("group").unwrap(), members, lag };
                let outcome = cluster.settled_group(&expected, within).await?;
                outcome.view.members.iter().map(json_api::member_json).collect()
            }
        })
    }

    async fn control(&mut self, name: &str, params: &mut Params) -> Result<(), HarnessError> {
        let cluster = &mut self.cluster;
        match name {
            "fault" => self.faults.push(cluster.fault(params.fault())),
            "release" => self.fault(params).release(),
            "remove" => self.fault(params).remove(),
            "end" => cluster.end_test()?,
            "topic" => {
                let name = params.text("name").unwrap();
                cluster.topic(&name, |topic| params.topic(topic)).await?;
            }
            "rebalance" => cluster.rebalance(&params.text("group").unwrap()).await?,
            "lead" => {
                let (partition, broker) = (params.number("partition"), params.number("broker"));
                let topic = params.text("topic").unwrap();
                cluster.lead(&topic, partition.unwrap(), broker.unwrap()).await?;
            }
            "later" => {
                let span = params.span("span").unwrap();
                if let Some(topic) = params.text("topic") {
                    cluster.later(span, &topic).await?;
                } else if let Some(id) = params.text("client") {
                    cluster.later_for_client(span, &id).await?;
                } else {
                    let id = params.text("transaction").unwrap();
                    cluster.later_for_transaction(span, &id).await?;
                }
            }
            "broker" => {
                let node = params.number("broker").unwrap();
                match params.text("act").unwrap().as_str() {
                    "kill" => cluster.kill(node),
                    "stop" => cluster.stop_node(node),
                    "freeze" => cluster.freeze(node),
                    "start" => cluster.start_node(node).await?,
                    other => panic!("the harness cannot {other} a broker"),
                }
            }
            "disk" => {
                let health = serde_json::from_value(params.0.remove("health").unwrap()).unwrap();
                cluster.disk(params.number("broker").unwrap(), health);
            }
            "save" => drop(self.saved.insert(params.text("name").unwrap(), cluster.save().await?)),
            "load" => cluster.load(&self.saved[&params.text("name").unwrap()]).await?,
            other => panic!("the harness has no control {other}"),
        }
        Ok(())
    }
}

fn is_match(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::Object(fields), _) => fields
            .iter()
            .all(|(key, value)| found.get(key).is_some_and(|found| is_match(value, found))),
        (Value::Array(items), Value::Array(found)) => {
            let first = items.strip_suffix(&[json!("...")]).unwrap_or(items);
            let may_be_longer = first.len() < items.len();
            (found.len() == first.len() || may_be_longer && found.len() > first.len())
                && first.iter().zip(found).all(|(item, found)| is_match(item, found))
        }
        _ if expected == ">0" => found.as_i64() > Some(0),
        _ => expected == found,
    }
}

/// Adds the path of every field in a value.
fn add_fields(value: &Value, path: &str, fields: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        add_fields(item, path, fields);
    }
    for (key, value) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        add_fields(value, &path, fields);
        fields.insert(path);
    }
}

#[tokio::test]
async fn the_shared_cases_pass_and_check_every_field_of_a_result() {
    let (mut returned, mut checked) = (BTreeSet::new(), BTreeSet::new());
    for case in cases().iter().filter(|case| case["needs_process"] != true) {
        let (mut run, clients) = (Run::start(case).await, LocalSet::new());
        for step in steps(case) {
            let (name, expected) = (step[0].as_str().unwrap(), &step[2]);
            let mut params = Params(step[1].as_object().unwrap().clone());
            let result = clients.run_until(Box::pin(run.step(name, &mut params))).await;
            let passes = match (&result, expected["fails"].as_str()) {
                (Err(error), Some(part)) => error.contains(part),
                (Ok(found), None) => expected.is_null() || is_match(expected, found),
                _ => false,
            };
            assert!(passes, "{}: {step} gave {result:?}", case["name"]);
            assert!(params.0.is_empty(), "{step}: the harness lacks {:?}", params.0);
            add_fields(&result.unwrap_or_default(), name, &mut returned);
            add_fields(expected, name, &mut checked);
        }
    }
    let unchecked = Vec::from_iter(returned.difference(&checked));
    assert!(unchecked.is_empty(), "no case checks {unchecked:?}");
}

/// Add a case for what is missing, and run `cargo xtask test packages` to see which helpers lack it.
#[tokio::test]
async fn the_shared_cases_use_every_control_and_parameter() {
    let mut used = BTreeSet::new();
    for step in cases().iter().flat_map(steps) {
        let control = step[0].as_str().unwrap();
        used.insert(control.to_owned());
        add_fields(&step[1], control, &mut used);
    }
    let cluster = EmbeddedCluster::start(Vec::new()).await.unwrap();
    let mut offered = BTreeSet::new();
    for control in json_api::NAMES {
        // The error for an unknown parameter lists the known ones in backticks.
        let unknown = Map::from_iter([("?".to_owned(), Value::Null)]);
        let error = json_api::run(&cluster, control, unknown).await.err().map(describe);
        let mut params =
            Vec::from_iter(error.iter().flat_map(|text| text.split('`').skip(3).step_by(2)));
        assert!(control == "end" || !params.is_empty(), "{control}: {error:?}");
        if matches!(control, "fault" | "seen") {
            params.extend(json_api::FILTER_PARAMS);
        }
        offered.insert(control.to_owned());
        offered.extend(params.iter().map(|param| format!("{control}.{param}")));
    }
    let unused = Vec::from_iter(offered.difference(&used));
    assert!(unused.is_empty(), "no case uses {unused:?}");
}
