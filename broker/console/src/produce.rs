//! Produces one record from the page: typed input, or a byte-for-byte copy of an existing record.
//!
//! The record is sent as a batch of one. The broker, not this module, decides whether to create a missing
//! topic.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{MetadataRequest, ProduceRequest, TopicName};
use ottla_client::partitioner::partition_of;
use ottla_client::text;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::decoder::Part;
use crate::encoder::{self, SchemaChoice};
use crate::error::{self, ConsoleError};
use crate::records::{self, FullRecord};
use crate::search::{decode_hex, hex_bytes};

const ACKS_ALL: i16 = -1;
const TIMEOUT_MS: i32 = 30_000;
/// A newly created topic briefly has no leader.
const LEADER_ATTEMPTS: u32 = 50;
const LEADER_BACKOFF: Duration = Duration::from_millis(100);
/// A batch does not record its compression level. A high one makes a copy fit where the original did.
const COMPRESSION_LEVEL: i32 = 9;

#[derive(Debug, Deserialize)]
pub(crate) struct ProduceArgs {
    topic: String,
    /// With `None`, a resent record keeps its partition, and any other record is partitioned by key.
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, Option<String>)>,
    #[serde(default)]
    formats: Formats,
    /// With a schema, the key or value is JSON and its format is ignored.
    key_schema: Option<SchemaChoice>,
    value_schema: Option<SchemaChoice>,
    /// The partition and offset of a record of this topic to resend. Replaces the fields above.
    again: Option<(i32, String)>,
}

/// How the typed key, value and header values become bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Formats {
    key: Format,
    value: Format,
    headers: Format,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Text,
    Hex,
    /// For requests that name no format: `0x` and digits are bytes, anything else is text.
    #[default]
    Auto,
}

impl Format {
    fn decode(self, field: &str, typed: Option<String>) -> Result<Option<Bytes>, ConsoleError> {
        let Some(typed) = typed else { return Ok(None) };
        let bytes = match self {
            Self::Text => typed.into_bytes(),
            Self::Auto => hex_bytes(&typed).unwrap_or_else(|| typed.into_bytes()),
            Self::Hex => {
                let words = typed.split_whitespace();
                let digits: String =
                    words.map(|word| word.strip_prefix("0x").unwrap_or(word)).collect();
                decode_hex(&digits).ok_or_else(|| {
                    let fix = "write two digits for each byte, such as 00 ff, or choose text";
                    ConsoleError::invalid(format!("the {field} is not hexadecimal: {fix}"))
                })?
            }
        };
        Ok(Some(bytes.into()))
    }
}

async fn to_bytes(
    context: &QueryContext,
    part: Part,
    typed: Option<String>,
    format: Format,
    schema: Option<SchemaChoice>,
) -> Result<Option<Bytes>, ConsoleError> {
    match (typed, schema) {
        (Some(typed), Some(schema)) => {
            encoder::encode(context, schema, part, typed).await.map(Some)
        }
        (typed, _) => format.decode(part.name(), typed),
    }
}

/// The broker's message for the batch, and its message for the record if that says more.
fn rejection_message(response: &PartitionProduceResponse) -> String {
    let summary = response.error_message.as_deref().unwrap_or_default();
    let record = response.record_errors.first();
    match record.and_then(|error| error.batch_index_error_message.as_deref()) {
        Some(detail) if !summary.contains(detail) => format!("{summary} {detail}"),
        _ => summary.to_owned(),
    }
}

/// Produces the record, and returns its partition and offset.
pub(crate) async fn send(context: &QueryContext, args: ProduceArgs) -> Result<Value, ConsoleError> {
    let name = args.topic.trim();
    if name.is_empty() {
        return Err(ConsoleError::invalid("a topic name is required"));
    }
    let formats = args.formats;
    let record = match &args.again {
        Some((partition, offset)) => {
            let offset = offset.parse().map_err(|_| ConsoleError::invalid("invalid offset"))?;
            records::read_full(context, name, *partition, offset).await?
        }
        None => FullRecord {
            key: to_bytes(context, Part::Key, args.key, formats.key, args.key_schema).await?,
            value: to_bytes(context, Part::Value, args.value, formats.value, args.value_schema)
                .await?,
            headers: args
                .headers
                .into_iter()
                .map(|(name, value)| Ok((name, formats.headers.decode("header value", value)?)))
                .collect::<Result<_, ConsoleError>>()?,
            codec: Codec::None,
            permit: None,
        },
    };
    // Clients hash keys differently. Only the original partition keeps a copy in order with its key.
    let original = args.again.map(|(partition, _)| partition);
    let chosen = args.partition.or(original);
    let leaders = await_leaders(context, name, chosen).await?;
    let count = i32::try_from(leaders.len()).unwrap_or(1);
    let now = context.user.clock().now();
    let partition = chosen.unwrap_or_else(|| match &record.key {
        Some(key) => partition_of(key, count),
        None => i32::try_from(now.wall.get().rem_euclid(i64::from(count))).unwrap_or(0),
    });
    let leader = leaders.iter().find(|(index, _)| *index == partition).map(|(_, leader)| *leader);
    let leader = leader
        .ok_or_else(|| ConsoleError::not_found(format!("{name} has no partition {partition}")))?;
    let built = context.budget.run(move || (build_batch(&record, now.wall), record.permit)).await;
    let (built, _permit) = built.ok_or_else(|| ConsoleError::unavailable("encoding failed"))?;
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(built?));
    let topic = TopicProduceData::default()
        .with_name(TopicName(text(name)))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(ACKS_ALL)
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_data(vec![topic]);
    let response = context.user.call(Some(leader), request).await?;
    let stored = response.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
    let stored =
        stored.ok_or_else(|| ConsoleError::unavailable("the broker returned no offset"))?;
    error::check(stored.error_code, Some(rejection_message(&stored).as_str()))?;
    Ok(json!({ "partition": partition, "offset": stored.base_offset.to_string() }))
}

fn build_batch(record: &FullRecord, timestamp: Timestamp) -> Result<Bytes, ConsoleError> {
    let headers: Vec<(&str, Option<&[u8]>)> =
        record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
    let mut batch = BatchBuilder::new(Compression::new(record.codec, Some(COMPRESSION_LEVEL)));
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    let pushed = batch.push(NewRecord { timestamp, key, value, headers: &headers });
    pushed.and_then(|()| batch.build()).map_err(|error| ConsoleError::invalid(error.to_string()))
}

/// Returns the index and leader of each partition. Waits until the `chosen` partition has a leader, or all do
/// if none is chosen. Creates the topic if automatic creation is allowed.
async fn await_leaders(
    context: &QueryContext,
    name: &str,
    chosen: Option<i32>,
) -> Result<Vec<(i32, i32)>, ConsoleError> {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(true);
    let clock = context.user.clock();
    let mut last_error = ConsoleError::unavailable(format!("a partition of {name} has no leader"));
    for _ in 0..LEADER_ATTEMPTS {
        let response = context.user.call(None, request.clone()).await?;
        let found = response.topics.into_iter().next();
        let found =
            found.ok_or_else(|| ConsoleError::not_found(format!("there is no topic {name}")))?;
        let partitions: Vec<_> = found
            .partitions
            .iter()
            .map(|partition| (partition.partition_index, partition.leader_id.0))
            .collect();
        let is_ready = partitions
            .iter()
            .all(|(index, leader)| *leader >= 0 || chosen.is_some_and(|only| only != *index));
        if found.error_code == 0 && !partitions.is_empty() && is_ready {
            return Ok(partitions);
        }
        let code = ErrorCode::from_code(found.error_code);
        if let Err(error) = error::check(found.error_code, None) {
            let is_permanent = !code.retriable();
            last_error = error;
            if is_permanent {
                return Err(last_error);
            }
        }
        clock.sleep_until(clock.now().mono.plus(LEADER_BACKOFF)).await;
    }
    Err(last_error)
}
