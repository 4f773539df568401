//! The JSON API of the test controls: their names, parameters and responses.
//!
//! This is the only place that names the controls for other languages. The HTTP transport is not here.
//! Invariant: an unknown parameter is rejected, because the test would otherwise assume that it took effect.
//! Every control, parameter and response field needs a case in `tests/packages/project/cases.json`, which all
//! languages' helpers run.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_client::admin::NewTopic;
use ottla_client::groups::GroupMemberView;
use ottla_client::records::{Chunk, RecordView, Step};
use ottla_faults::{Batch, End, Fault, FaultHandle, RequestFilter, Seen};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::controls::{self, CONTROL_TIMEOUT, ControlError};
use crate::disk::Health;
use crate::duration::JsonDuration;
use crate::embedded_cluster::{EmbeddedCluster, NodeAction};
use crate::members;
use crate::settled::{self, Settled};

/// The names of all controls.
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

/// The parameters with which `fault` and `seen` select requests.
pub const FILTER_PARAMS: [&str; 7] =
    ["api", "topic", "group", "transaction", "client", "partition", "broker"];

type ControlResult = Result<Value, ControlError>;

fn rejected(reason: impl Into<String>) -> ControlError {
    ControlError::Refused(reason.into())
}

/// Runs the control called `name`.
///
/// # Errors
/// The control is unknown, its parameters are invalid, or it had no effect.
pub async fn run(
    cluster: &EmbeddedCluster,
    name: &str,
    params: Map<String, Value>,
) -> ControlResult {
    let bootstrap = cluster.bootstrap();
    match name {
        "fault" => fault(cluster, params),
        "hits" => hits(cluster, parse_params(params)?).await,
        "release" => {
            find_fault(cluster, parse_params::<FaultIdParams>(params)?.fault)?.release();
            Ok(empty_response(()))
        }
        "remove" => {
            let fault = find_fault(cluster, parse_params::<FaultIdParams>(params)?.fault)?;
            fault.remove();
            Ok(json!({ "never_hit": Vec::from_iter(fault.never_hit()) }))
        }
        "seen" => seen(cluster, params).await,
        "settled" => settled(cluster, parse_params(params)?).await,
        "rebalance" => {
            let GroupParams { group } = parse_params(params)?;
            members::rebalance(bootstrap, cluster.faults(), &group).await.map(empty_response)
        }
        "lead" => {
            let LeadParams { topic, partition, broker } = parse_params(params)?;
            let running = cluster.responsive_addresses().await;
            controls::move_leader(&running, (&topic, partition), broker).await.map(empty_response)
        }
        "broker" => {
            let BrokerParams { broker, act } = parse_params(params)?;
            cluster.apply(broker, act).await.map(empty_response)
        }
        "later" => later(cluster, parse_params(params)?).await.map(empty_response),
        "disk" => {
            let DiskParams { broker, health } = parse_params(params)?;
            cluster.set_disk(broker, health).map(empty_response)
        }
        "save" => cluster.save(&parse_params::<NameParams>(params)?.name).await.map(empty_response),
        "load" => cluster.load(&parse_params::<NameParams>(params)?.name).await.map(empty_response),
        "topic" => topic(bootstrap, parse_params(params)?).await,
        "end" => {
            let EndParams { first_fault } = parse_params(params)?;
            Ok(json!({ "never_hit": cluster.faults().end_subtest(first_fault) }))
        }
        _ => Err(rejected(format!("unknown control {name}; expected one of {}", NAMES.join(", ")))),
    }
}

fn empty_response((): ()) -> Value {
    json!({})
}

fn parse_params<T: DeserializeOwned>(params: Map<String, Value>) -> Result<T, ControlError> {
    serde_json::from_value(Value::Object(params)).map_err(|error| rejected(error.to_string()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultIdParams {
    fault: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HitsParams {
    fault: u64,
    wait: Option<u64>,
    within: Option<JsonDuration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SettledParams {
    group: String,
    members: Option<usize>,
    lag: Option<i64>,
    within: Option<JsonDuration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupParams {
    group: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeadParams {
    topic: String,
    #[serde(default)]
    partition: i32,
    broker: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BrokerParams {
    #[serde(default = "first")]
    broker: i32,
    act: NodeAction,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DiskParams {
    #[serde(default = "first")]
    broker: i32,
    health: Health,
}

const fn first() -> i32 {
    1
}

/// Only Go's helper has subtests, so this parameter has a test there instead of a shared case.
#[derive(Deserialize)]
struct EndParams {
    /// Earlier faults belong to a parent test, and stay.
    #[serde(default)]
    first_fault: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NameParams {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicParams {
    name: String,
    #[serde(default = "first")]
    partitions: i32,
    replicas: Option<i16>,
    #[serde(default)]
    settings: Map<String, Value>,
    /// Whether to leave an existing topic unchanged instead of failing.
    #[serde(default)]
    keep: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LaterParams {
    span: JsonDuration,
    topic: Option<String>,
    client: Option<String>,
    transaction: Option<String>,
}

/// The parameters of a fault other than its request filter.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FaultParams {
    #[serde(default)]
    skip: u64,
    times: Option<Times>,
    error: Option<String>,
    delay: Option<JsonDuration>,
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
struct SeenParams {
    wait: Option<usize>,
    within: Option<JsonDuration>,
}

/// Removes the parameters that select requests, and returns them as a filter.
fn take_request_filter(params: &mut Map<String, Value>) -> Result<RequestFilter, ControlError> {
    let [api, topic, group, transaction, client, partition, broker] =
        FILTER_PARAMS.map(|key| (key, params.remove(key).unwrap_or_default()));
    let text = |(key, value): (&str, Value)| match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        other => Err(rejected(format!("{key} must be a string, not {other}"))),
    };
    let number = |(key, value): (&str, Value)| match value.as_i64().map(i32::try_from) {
        Some(Ok(number)) => Ok(Some(number)),
        _ if value.is_null() => Ok(None),
        _ => Err(rejected(format!("{key} must be an integer, not {value}"))),
    };
    Ok(RequestFilter {
        api: text(api)?,
        topic: text(topic)?,
        group: text(group)?,
        transaction: text(transaction)?,
        client: text(client)?,
        partition: number(partition)?,
        broker: number(broker)?,
    })
}

fn fault(cluster: &EmbeddedCluster, mut params: Map<String, Value>) -> ControlResult {
    let which = take_request_filter(&mut params)?;
    let FaultParams { skip, times, error, delay, hold, disconnect, silence, after } =
        parse_params(params)?;
    let times = match times {
        None => Some(1),
        Some(Times::Counted(times)) => Some(times),
        Some(Times::Named(word)) if word == "any" => None,
        Some(Times::Named(word)) => {
            return Err(rejected(format!("times must be a number or \"any\", not {word:?}")));
        }
    };
    let code = |name: String| {
        let found = Fault::code_of(&name.to_uppercase());
        found.map(End::Error).ok_or_else(|| rejected(format!("Kafka has no error {name:?}")))
    };
    let mut ends = Vec::from_iter(error.map(code).transpose()?);
    ends.extend(disconnect.then_some(End::Disconnect));
    ends.extend(silence.then_some(End::Silence));
    let end = match ends[..] {
        [] => End::Served,
        [one] => one,
        _ => return Err(rejected("set at most one of error, disconnect and silence")),
    };
    let delay = delay.map_or(Duration::ZERO, |span| span.0);
    let handle = cluster.faults().add(Fault { which, skip, times, delay, hold, end, after });
    let handle = handle.map_err(|error| rejected(error.to_string()))?;
    Ok(json!({ "fault": handle.id() }))
}

fn find_fault(cluster: &EmbeddedCluster, id: u64) -> Result<FaultHandle, ControlError> {
    cluster.faults().find(id).ok_or_else(|| rejected(format!("there is no fault {id}")))
}

async fn hits(cluster: &EmbeddedCluster, params: HitsParams) -> ControlResult {
    let fault = find_fault(cluster, params.fault)?;
    if let Some(wanted) = params.wait {
        let within = params.within.map_or(CONTROL_TIMEOUT, |span| span.0);
        controls::wait_for_hits(&fault, wanted, within).await?;
    }
    Ok(json!({ "hits": fault.hits() }))
}

async fn seen(cluster: &EmbeddedCluster, mut params: Map<String, Value>) -> ControlResult {
    let which = take_request_filter(&mut params)?;
    let SeenParams { wait, within } = parse_params(params)?;
    let within = within.map_or(CONTROL_TIMEOUT, |span| span.0);
    let found =
        controls::wait_for_requests(cluster.faults(), &which, wait.unwrap_or(0), within).await?;
    Ok(json!({ "requests": found.iter().map(request_json).collect::<Vec<_>>() }))
}

/// The helpers of all languages show a response's `warning` to the test.
async fn settled(cluster: &EmbeddedCluster, params: SettledParams) -> ControlResult {
    let SettledParams { group, members, lag, within } = params;
    let (wanted, within) =
        (Settled { group, members, lag }, within.map_or(CONTROL_TIMEOUT, |timeout| timeout.0));
    let outcome = settled::wait(cluster.bootstrap(), cluster.faults(), &wanted, within).await?;
    let members = Vec::from_iter(outcome.view.members.iter().map(member_json));
    Ok(json!({ "members": members, "warning": outcome.warning }))
}

/// A member as `settled` shows it.
#[must_use]
pub fn member_json(member: &GroupMemberView) -> Value {
    let partitions = member.partitions.iter().map(|(name, index)| format!("{name}-{index}"));
    json!({ "client": member.client_id, "partitions": partitions.collect::<Vec<_>>() })
}

/// A request as `seen` shows it.
#[must_use]
pub fn request_json(seen: &Seen) -> Value {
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
        "records": seen.batches.iter().flat_map(records_json).collect::<Vec<_>>(),
        "answered": seen.answered,
        "error": seen.error.map(ottla_protocol::ErrorCode::name),
    })
}

/// The records of a batch as JSON. A corrupt batch yields none.
fn records_json(batch: &Batch) -> Vec<Value> {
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
        records.push(record_json(record));
        Step::Next
    });
    records
}

fn record_json(record: &RecordView<'_>) -> Value {
    let headers = || {
        let all = record.headers.iter();
        all.map(|(name, value)| (String::from_utf8_lossy(name).into_owned(), bytes_json(*value)))
    };
    let header_list = headers().map(|(name, value)| json!({ "name": name, "value": value }));
    json!({
        "topic": record.topic,
        "partition": record.partition,
        "key": bytes_json(record.key),
        "value": bytes_json(record.value),
        // The last value of each name.
        "headers": headers().collect::<Map<_, _>>(),
        "header_list": header_list.collect::<Vec<_>>(),
    })
}

/// Encodes UTF-8 as a string, and other bytes as `{"base64": …}`.
fn bytes_json(data: Option<&[u8]>) -> Value {
    match data.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => Value::Null,
        Some((_, Ok(text))) => text.into(),
        Some((bytes, Err(_))) => json!({ "base64": STANDARD.encode(bytes) }),
    }
}

async fn later(cluster: &EmbeddedCluster, params: LaterParams) -> Result<(), ControlError> {
    let (span, bootstrap) = (params.span.0, cluster.bootstrap());
    match (params.topic, params.client, params.transaction) {
        (Some(topic), None, None) => cluster.fast_forward(&topic, span).await,
        (None, Some(client), None) => {
            members::expire_client(bootstrap, cluster.faults(), &client, span).await
        }
        (None, None, Some(id)) => controls::expire_transaction(bootstrap, &id, span).await,
        _ => Err(rejected("later needs exactly one topic, one client or one transaction")),
    }
}

async fn topic(bootstrap: &str, params: TopicParams) -> ControlResult {
    let plain = |value: Value| match value {
        Value::String(text) => text,
        other => other.to_string(),
    };
    let configs = params.settings.into_iter().map(|(key, value)| (key, plain(value)));
    let topic = NewTopic {
        name: params.name,
        partitions: params.partitions,
        replication_factor: params.replicas.unwrap_or(-1),
        assignment: Vec::new(),
        configs: configs.collect(),
    };
    Ok(json!({ "partitions": controls::create_topic(bootstrap, topic, params.keep).await? }))
}
