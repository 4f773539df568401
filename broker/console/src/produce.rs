//! A record that somebody sends from the page.
//!
//! Owns: what was typed, or a record that is sent again byte for byte, as a batch of one. Never: a choice
//! that the broker has to make: it makes the topic if it is missing and may be made.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{MetadataRequest, ProduceRequest, TopicName};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::ask::text;
use crate::asking::Asking;
use crate::find::{decode_hex, hex_bytes};
use crate::partitioner::partition_of;
use crate::problem::{self, Problem};
use crate::records::{self, Whole};

const ALL: i16 = -1;
const TIMEOUT_MS: i32 = 30_000;
/// A topic that was just made has no leader for a moment.
const LEADER_TRIES: u32 = 50;
const LEADER_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Deserialize)]
pub(crate) struct Wanted {
    topic: String,
    /// Where it is `None`: the partition of a record that is sent again, otherwise by the key.
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, Option<String>)>,
    #[serde(default)]
    formats: Formats,
    /// Partition and offset of a record of the topic that is sent again, instead of the fields above.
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
    fn decode(self, field: &str, typed: Option<String>) -> Result<Option<Bytes>, Problem> {
        let Some(typed) = typed else { return Ok(None) };
        let bytes = match self {
            Self::Text => typed.into_bytes(),
            Self::Auto => hex_bytes(&typed).unwrap_or_else(|| typed.into_bytes()),
            Self::Hex => {
                let words = typed.split_whitespace();
                let digits: String = words.map(|of| of.strip_prefix("0x").unwrap_or(of)).collect();
                decode_hex(&digits).ok_or_else(|| {
                    let fix = "write two digits for each byte, such as 00 ff, or choose text";
                    Problem::invalid(format!("the {field} is not hexadecimal: {fix}"))
                })?
            }
        };
        Ok(Some(bytes.into()))
    }
}

/// Sends it, and says where it is.
pub(crate) async fn send(asking: &Asking, wanted: Wanted) -> Result<Value, Problem> {
    let name = wanted.topic.trim();
    if name.is_empty() {
        return Err(Problem::invalid("name a topic"));
    }
    let formats = wanted.formats;
    let record = match &wanted.again {
        Some((partition, offset)) => {
            let offset = offset.parse().map_err(|_| Problem::invalid("that is no offset"))?;
            records::whole(asking, name, *partition, offset).await?
        }
        None => Whole {
            key: formats.key.decode("key", wanted.key)?,
            value: formats.value.decode("value", wanted.value)?,
            headers: wanted
                .headers
                .into_iter()
                .map(|(name, value)| Ok((name, formats.headers.decode("header value", value)?)))
                .collect::<Result<_, Problem>>()?,
            share: None,
        },
    };
    // Clients hash keys differently. Only the original partition keeps a copy in order with its key.
    let original = wanted.again.map(|(partition, _)| partition);
    let chosen = wanted.partition.or(original);
    let leaders = leaders(asking, name, chosen).await?;
    let count = i32::try_from(leaders.len()).unwrap_or(1);
    let now = asking.user.clock().now();
    let partition = chosen.unwrap_or_else(|| match &record.key {
        Some(key) => partition_of(key, count),
        None => i32::try_from(now.wall.get().rem_euclid(i64::from(count))).unwrap_or(0),
    });
    let leader = leaders.iter().find(|(index, _)| *index == partition).map(|(_, leader)| *leader);
    let leader =
        leader.ok_or_else(|| Problem::absent(format!("{name} has no partition {partition}")))?;
    let headers: Vec<(&str, Option<&[u8]>)> =
        record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
    let mut batch = BatchBuilder::new(Compression::new(Codec::None, None));
    let new = NewRecord {
        timestamp: now.wall,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: &headers,
    };
    let built = batch.push(new).and_then(|()| batch.build());
    let built = built.map_err(|error| Problem::invalid(error.to_string()))?;
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(built));
    let topic = TopicProduceData::default()
        .with_name(TopicName(text(name)))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(ALL)
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_data(vec![topic]);
    let answer = asking.user.ask_node(leader, 9, &request).await?;
    let stored = answer.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
    let stored = stored.ok_or_else(|| Problem::silent("the broker did not say where it is"))?;
    problem::check(stored.error_code, stored.error_message.as_deref())?;
    Ok(json!({ "partition": partition, "offset": stored.base_offset.to_string() }))
}

/// Index and leader of each partition, once the `chosen` one has a leader, or all if none is chosen. Creates
/// the topic where clients may do that.
async fn leaders(
    asking: &Asking,
    name: &str,
    chosen: Option<i32>,
) -> Result<Vec<(i32, i32)>, Problem> {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(true);
    let clock = asking.user.clock();
    let mut last = Problem::silent(format!("a partition of {name} has no leader"));
    for _ in 0..LEADER_TRIES {
        let answer = asking.user.ask(12, &request).await?;
        let found = answer.topics.into_iter().next();
        let found = found.ok_or_else(|| Problem::absent(format!("there is no topic {name}")))?;
        let led: Vec<_> =
            found.partitions.iter().map(|of| (of.partition_index, of.leader_id.0)).collect();
        let is_ready = led
            .iter()
            .all(|(index, leader)| *leader >= 0 || chosen.is_some_and(|only| only != *index));
        if found.error_code == 0 && !led.is_empty() && is_ready {
            return Ok(led);
        }
        let code = ErrorCode::from_code(found.error_code);
        if let Err(problem) = problem::check(found.error_code, None) {
            let is_permanent = !code.retriable();
            last = problem;
            if is_permanent {
                return Err(last);
            }
        }
        clock.sleep_until(clock.now().mono.plus(LEADER_PAUSE)).await;
    }
    Err(last)
}
