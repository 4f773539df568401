//! Controls as JSON: their names, parameters and answers.
//!
//! Owns: the one place where a control gets its name outside of Rust. Never: a socket. Invariant: a parameter
//! that is not known is refused, since a test would count on it.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_client::admin::NewTopic;
use ottla_client::records::{Chunk, RecordView, Step};
use ottla_faults::{Batch, End, Fault, FaultHandle, Seen, Which};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::controls::{self, ControlError, PATIENCE};
use crate::disk::Health;
use crate::fleet::{Deed, Fleet};
use crate::members;
use crate::settled::{self, Settled};
use crate::span::Span;

/// All controls.
pub const NAMES: [&str; 15] = [
    "fault",
    "hits",
    "release",
    "remove",
    "seen",
    "settled",
    "rebalance",
    "lead",
    "broker",
    "later",
    "disk",
    "save",
    "load",
    "topic",
    "end",
];

type Answer = Result<Value, ControlError>;

fn refused(why: impl Into<String>) -> ControlError {
    ControlError::Refused(why.into())
}

/// Carries a control out.
///
/// # Errors
/// There is none of that name, its parameters make no sense, or it had no effect.
pub async fn run(fleet: &Fleet, name: &str, asked: Map<String, Value>) -> Answer {
    let bootstrap = fleet.bootstrap();
    match name {
        "fault" => fault(fleet, asked),
        "hits" => hits(fleet, read(asked)?).await,
        "release" => {
            of(fleet, read::<Handle>(asked)?.fault)?.release();
            Ok(done(()))
        }
        "remove" => {
            let fault = of(fleet, read::<Handle>(asked)?.fault)?;
            fault.remove();
            Ok(json!({ "never_hit": Vec::from_iter(fault.never_hit()) }))
        }
        "seen" => seen(fleet, asked).await,
        "settled" => settled(fleet, read(asked)?).await,
        "rebalance" => {
            let GroupAsked { group } = read(asked)?;
            members::rebalance(bootstrap, fleet.faults(), &group).await.map(done)
        }
        "lead" => {
            let LeadAsked { topic, partition, broker } = read(asked)?;
            controls::lead(bootstrap, (&topic, partition), broker).await.map(done)
        }
        "broker" => {
            let BrokerAsked { broker, act } = read(asked)?;
            fleet.act(broker, act).await.map(done)
        }
        "later" => later(fleet, read(asked)?).await.map(done),
        "disk" => {
            let DiskAsked { broker, health } = read(asked)?;
            fleet.set_disk(broker, health).map(done)
        }
        "save" => fleet.save(&read::<NameAsked>(asked)?.name).await.map(done),
        "load" => fleet.load(&read::<NameAsked>(asked)?.name).await.map(done),
        "topic" => topic(bootstrap, read(asked)?).await,
        "end" => {
            let never_hit = fleet.faults().never_hit();
            fleet.faults().end_test();
            Ok(json!({ "never_hit": never_hit }))
        }
        _ => Err(refused(format!("there is no control {name}, but {}", NAMES.join(", ")))),
    }
}

fn done((): ()) -> Value {
    json!({})
}

fn read<T: DeserializeOwned>(asked: Map<String, Value>) -> Result<T, ControlError> {
    serde_json::from_value(Value::Object(asked)).map_err(|error| refused(error.to_string()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Handle {
    fault: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HitsAsked {
    fault: u64,
    wait: Option<u64>,
    within: Option<Span>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SettledAsked {
    group: String,
    members: Option<usize>,
    lag: Option<i64>,
    within: Option<Span>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupAsked {
    group: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeadAsked {
    topic: String,
    #[serde(default)]
    partition: i32,
    broker: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BrokerAsked {
    #[serde(default = "first")]
    broker: i32,
    act: Deed,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DiskAsked {
    #[serde(default = "first")]
    broker: i32,
    health: Health,
}

const fn first() -> i32 {
    1
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NameAsked {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicAsked {
    name: String,
    #[serde(default = "first")]
    partitions: i32,
    replicas: Option<i16>,
    #[serde(default)]
    settings: Map<String, Value>,
    /// Whether one that is there may stay as it is.
    #[serde(default)]
    keep: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LaterAsked {
    span: Span,
    topic: Option<String>,
    client: Option<String>,
    transaction: Option<String>,
}

/// What a fault does, beside what it is for.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultAsked {
    #[serde(default)]
    skip: u64,
    times: Option<Times>,
    error: Option<String>,
    delay: Option<Span>,
    #[serde(default)]
    hold: bool,
    #[serde(default)]
    disconnect: bool,
    #[serde(default)]
    silence: bool,
    #[serde(default)]
    after: bool,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Times {
    Counted(u64),
    Named(String),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SeenAsked {
    wait: Option<usize>,
    within: Option<Span>,
}

/// Takes out what says which requests are meant.
fn which(asked: &mut Map<String, Value>) -> Result<Which, ControlError> {
    let mut text = |key: &str| match asked.remove(key) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        Some(other) => Err(refused(format!("{key} is a text, not {other}"))),
    };
    let (api, topic, group) = (text("api")?, text("topic")?, text("group")?);
    let (transaction, client) = (text("transaction")?, text("client")?);
    let mut number = |key: &str| match asked.remove(key) {
        None | Some(Value::Null) => Ok(None),
        Some(other) => match other.as_i64().and_then(|number| i32::try_from(number).ok()) {
            Some(number) => Ok(Some(number)),
            None => Err(refused(format!("{key} is a number, not {other}"))),
        },
    };
    let (partition, broker) = (number("partition")?, number("broker")?);
    Ok(Which { api, topic, partition, group, transaction, client, broker })
}

fn fault(fleet: &Fleet, mut asked: Map<String, Value>) -> Answer {
    let which = which(&mut asked)?;
    let FaultAsked { skip, times, error, delay, hold, disconnect, silence, after } = read(asked)?;
    let times = match times {
        None => Some(1),
        Some(Times::Counted(times)) => Some(times),
        Some(Times::Named(word)) if word == "any" => None,
        Some(Times::Named(word)) => {
            return Err(refused(format!("times is a number or \"any\", not {word:?}")));
        }
    };
    let code = |name: String| {
        let found = Fault::code_of(&name.to_uppercase());
        found.map(End::Error).ok_or_else(|| refused(format!("Kafka has no error {name:?}")))
    };
    let mut ends = Vec::from_iter(error.map(code).transpose()?);
    ends.extend(disconnect.then_some(End::Disconnect));
    ends.extend(silence.then_some(End::Silence));
    let end = match ends[..] {
        [] => End::Served,
        [one] => one,
        _ => return Err(refused("say one of error, disconnect and silence")),
    };
    let delay = delay.map_or(Duration::ZERO, |span| span.0);
    let made = fleet.faults().add(Fault { which, skip, times, delay, hold, end, after });
    let made = made.map_err(|error| refused(error.to_string()))?;
    Ok(json!({ "fault": made.id() }))
}

fn of(fleet: &Fleet, id: u64) -> Result<FaultHandle, ControlError> {
    fleet.faults().find(id).ok_or_else(|| refused(format!("there is no fault {id}")))
}

async fn hits(fleet: &Fleet, asked: HitsAsked) -> Answer {
    let fault = of(fleet, asked.fault)?;
    if let Some(wanted) = asked.wait {
        let within = asked.within.map_or(PATIENCE, |span| span.0);
        if tokio::time::timeout(within, fault.wait(wanted)).await.is_err() {
            let hits = fault.hits();
            return Err(refused(format!("{hits} hits within {within:?}, not {wanted}")));
        }
    }
    Ok(json!({ "hits": fault.hits() }))
}

async fn seen(fleet: &Fleet, mut asked: Map<String, Value>) -> Answer {
    let which = which(&mut asked)?;
    let SeenAsked { wait, within } = read(asked)?;
    let unsound = |error: ottla_faults::Unsound| refused(error.to_string());
    let faults = fleet.faults();
    let within = within.map_or(PATIENCE, |span| span.0);
    let found = match wait {
        None => faults.seen(&which).map_err(unsound)?,
        Some(count) => match tokio::time::timeout(within, faults.wait_for(&which, count)).await {
            Ok(found) => found.map_err(unsound)?,
            Err(_) => {
                let found = faults.seen(&which).map_err(unsound)?.len();
                return Err(refused(format!("{found} requests within {within:?}, not {count}")));
            }
        },
    };
    Ok(json!({ "requests": found.iter().map(request).collect::<Vec<_>>() }))
}

/// The helpers of all languages show a response's `warning` to the test.
async fn settled(fleet: &Fleet, asked: SettledAsked) -> Answer {
    let SettledAsked { group, members, lag, within } = asked;
    let (wanted, within) = (Settled { group, members, lag }, within.map_or(PATIENCE, |of| of.0));
    let outcome = settled::wait(fleet.bootstrap(), fleet.faults(), &wanted, within).await?;
    let members = outcome.view.members.into_iter().map(|member| {
        let partitions = member.partitions.iter().map(|(name, of)| format!("{name}-{of}"));
        json!({ "client": member.client_id, "partitions": partitions.collect::<Vec<_>>() })
    });
    Ok(json!({ "members": members.collect::<Vec<_>>(), "warning": outcome.warning }))
}

fn request(seen: &Seen) -> Value {
    let topics: Vec<&str> = seen.names.topics.iter().map(|topic| &*topic.name).collect();
    json!({
        "api": seen.api,
        "version": seen.version,
        "at": seen.at_ms,
        "broker": seen.broker,
        "client": seen.client.as_deref(),
        "topics": topics,
        "groups": seen.names.groups,
        "transactions": seen.names.transactions,
        "acks": seen.acks,
        "records": seen.batches.iter().flat_map(records).collect::<Vec<_>>(),
        "answered": seen.answered,
        "error": seen.error.map(ottla_protocol::ErrorCode::name),
    })
}

/// The records of a batch; none where it is damaged.
fn records(batch: &Batch) -> Vec<Value> {
    let chunk = Chunk {
        topic: batch.topic.as_str().into(),
        partition: batch.partition,
        records: batch.records.clone(),
        from: 0,
        until: None,
        aborted: Vec::new(),
    };
    let mut records = Vec::new();
    let _damaged = chunk.visit(|record| {
        records.push(of_record(record));
        Step::Next
    });
    records
}

fn of_record(record: &RecordView<'_>) -> Value {
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| (String::from_utf8_lossy(name).into_owned(), bytes(*value)));
    json!({
        "topic": record.topic,
        "partition": record.partition,
        "key": bytes(record.key),
        "value": bytes(record.value),
        "headers": headers.collect::<Map<_, _>>(),
    })
}

/// Text as it is; anything else as `{"base64": …}`.
fn bytes(of: Option<&[u8]>) -> Value {
    match of.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => Value::Null,
        Some((_, Ok(text))) => text.into(),
        Some((bytes, Err(_))) => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

async fn later(fleet: &Fleet, asked: LaterAsked) -> Result<(), ControlError> {
    let (span, bootstrap) = (asked.span.0, fleet.bootstrap());
    match (asked.topic, asked.client, asked.transaction) {
        (Some(topic), None, None) => fleet.later(&topic, span).await,
        (None, Some(client), None) => {
            members::expire_client(bootstrap, fleet.faults(), &client, span).await
        }
        (None, None, Some(id)) => controls::expire_transaction(bootstrap, &id, span).await,
        _ => Err(refused("later is for one topic, one client or one transaction")),
    }
}

async fn topic(bootstrap: &str, asked: TopicAsked) -> Answer {
    let plain = |value: Value| match value {
        Value::String(text) => text,
        other => other.to_string(),
    };
    let configs = asked.settings.into_iter().map(|(key, value)| (key, plain(value)));
    let topic = NewTopic {
        name: asked.name,
        partitions: asked.partitions,
        replication_factor: asked.replicas.unwrap_or(-1),
        assignment: Vec::new(),
        configs: configs.collect(),
    };
    Ok(json!({ "partitions": controls::create_topic(bootstrap, topic, asked.keep).await? }))
}
