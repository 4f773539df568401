//! A client of the REST API for each partition, which produces and fetches through any broker.
//!
//! A status of 200 counts as an acknowledgement. The broker retries, so the ledger lets these records repeat.
//! The ledger also checks that a fetch has passed no offset that holds a committed record.

use std::io::{self, Error, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use turmoil::net::TcpStream;

use super::features::Feature;
use super::topics::Partition;
use super::world::{World, now, sleep};
use crate::client::with_timeout;
use crate::clock::WALL_START;
use crate::payload;
use crate::workload::Workload;

const PORT: u16 = 8082;
const PAUSE_MAX: u64 = 1_500;
/// Longer than an election, so that some requests are retried and others are abandoned.
const TIMEOUT_MAX: u64 = 6_000;
/// How long a healed cluster may take to serve a partition.
const PROGRESS_TIMEOUT: u64 = 20_000;

/// A late request must not create a topic that the operator has deleted.
pub(super) fn settings() -> [String; 2] {
    [format!("ottla.rest.listener=0.0.0.0:{PORT}"), "auto.create.topics.enable=false".to_owned()]
}

pub(super) async fn run(world: Rc<World>, partition: Rc<Partition>) {
    loop {
        sleep(1 + world.below(PAUSE_MAX)).await;
        if partition.is_deleted.get() || world.finishing.get() {
            return;
        }
        if !world.quiet.get()
            && let Err(error) = produce_and_fetch(&world, &partition).await
        {
            tracing::debug!(partition = partition.name, %error, "the HTTP request fails");
        }
    }
}

/// A request names no topic id, so it could reach a deleted topic of the same name.
pub(super) fn has_client(world: &World, partition: &Partition) -> bool {
    world.setup.has(Feature::RestApi) && !partition.is_recreated
}

/// Checks that a healed cluster serves every partition over HTTP.
pub(super) async fn check(world: &World) {
    for partition in world.partitions().iter().filter(|one| has_client(world, one)) {
        let deadline = now() + PROGRESS_TIMEOUT;
        while let Err(error) = produce_and_fetch(world, partition).await {
            if now() >= deadline {
                return world.fail("progress-rest", format!("{}: {error}", partition.name));
            }
            sleep(500).await;
        }
        world.note(format!("{} is served over HTTP", partition.name));
    }
}

async fn produce_and_fetch(world: &World, partition: &Partition) -> io::Result<()> {
    let offset = produce(world, partition).await?;
    let from = match world.one_in(2) {
        true => world.below(offset.unsigned_abs() + 1).cast_signed(),
        false => offset,
    };
    fetch(world, partition, from).await
}

/// Returns the offset of the last record.
async fn produce(world: &World, partition: &Partition) -> io::Result<i64> {
    #[derive(Deserialize)]
    struct Produced {
        offsets: Vec<Position>,
    }
    #[derive(Deserialize)]
    struct Position {
        offset: i64,
    }
    let count = 1 + world.below(partition.spec.batch_records_max());
    let values = Vec::from_iter((0..count).map(|_| world.next_value()));
    values.iter().for_each(|value| partition.ledger.borrow_mut().send_at_least_once(*value));
    let records = Vec::from_iter(values.iter().map(|value| encode(partition, *value)));
    let body = json!({ "records": records }).to_string();
    let response = request(world, partition, ("POST", ""), &body).await?;
    let Produced { offsets } = parse(world, &response.body)?;
    if offsets.len() != values.len() {
        world.fail("safety-rest", format!("{count} records got {}", response.body));
    }
    for (value, position) in values.iter().zip(&offsets) {
        partition.acknowledge(world, &[*value], position.offset);
    }
    offsets.last().map(|last| last.offset).ok_or_else(|| ErrorKind::InvalidData.into())
}

/// The record that `records::encode` would put in a batch.
fn encode(partition: &Partition, value: u64) -> Value {
    let keys = partition.spec.keys;
    let key = BASE64_STANDARD.encode(keys.key_of(value).to_be_bytes());
    let bytes = BASE64_STANDARD.encode(payload::encode(partition.target(), value));
    let timestamp = WALL_START + now().cast_signed();
    let headers = [json!({ "name": "", "value": bytes })];
    match keys.is_tombstone(value) {
        true => json!({ "key": key, "timestamp": timestamp, "headers": headers }),
        false => json!({ "key": key, "timestamp": timestamp, "value": bytes }),
    }
}

async fn fetch(world: &World, partition: &Partition, from: i64) -> io::Result<()> {
    let bytes_max = 1 + world.below(8_000);
    let query = format!("/records?offset={from}&timeout=200&max_bytes={bytes_max}");
    let response = request(world, partition, ("GET", &query), "").await?;
    let next = response.head.lines().find_map(|line| line.strip_prefix("ottla-next-offset: "));
    let next: i64 = parse(world, next.unwrap_or_default())?;
    let records: Vec<Value> = parse(world, &response.body)?;
    let records = Vec::from_iter(records.iter().map(|record| decode(partition, record)));
    if next < from || records.iter().any(|(offset, _)| !(from..next).contains(offset)) {
        world.fail("safety-rest", format!("offsets {from} to {next} have {records:?}"));
    }
    partition.ledger.borrow_mut().read_page(from..next, &records, now());
    world.counts.borrow_mut().polled += records.len();
    Ok(())
}

fn decode(partition: &Partition, record: &Value) -> (i64, u64) {
    let text = record["value"].as_str().or_else(|| record["headers"][0]["value"].as_str());
    let bytes = BASE64_STANDARD.decode(text.unwrap_or_default()).unwrap_or_default();
    (record["offset"].as_i64().unwrap_or(-1), payload::decode(partition.target(), &bytes))
}

/// Parses a part of a response with status 200, which must be well-formed.
fn parse<T: for<'a> Deserialize<'a>>(world: &World, text: &str) -> io::Result<T> {
    serde_json::from_str(text).map_err(|error| {
        world.fail("safety-rest", format!("a response has {text:?}: {error}"));
        Error::other(error)
    })
}

struct Response {
    /// In lower case.
    head: String,
    body: String,
}

/// Sends a request to a random broker. Any status but 200 is an error.
async fn request(
    world: &World,
    partition: &Partition,
    (method, path): (&str, &str),
    body: &str,
) -> io::Result<Response> {
    let host = Workload::host(world.pick(&world.reachable()).ok_or(ErrorKind::HostUnreachable)?);
    let request = format!(
        "{method} /topics/{}/partitions/{}{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\
         Content-Type: application/vnd.kafka.binary.v2+json\r\nContent-Length: {}\r\n\r\n{body}",
        partition.spec.name,
        partition.index,
        body.len()
    );
    if partition.is_deleted.get() {
        return Err(ErrorKind::NotFound.into());
    }
    let mut response = String::new();
    let exchange = async {
        let mut stream = TcpStream::connect((host.as_str(), PORT)).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await
    };
    with_timeout(Duration::from_millis(1 + world.below(TIMEOUT_MAX)), exchange).await?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or(ErrorKind::UnexpectedEof)?;
    let head = head.to_lowercase();
    let length = format!("content-length: {}", body.len());
    // A broker that is killed may cut its response short.
    let is_whole = head.lines().any(|line| line == length);
    if !is_whole || !head.starts_with("http/1.1 200 ") || partition.is_deleted.get() {
        return Err(Error::other(format!("{host} responds {response:?}")));
    }
    Ok(Response { head, body: body.to_owned() })
}
