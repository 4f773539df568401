//! Records of a topic: shown, looked for, followed, and one of them as a file.
//!
//! Owns: the page's question and its answer. Never: how records are read (`reader`), or where from
//! (`position`).

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use ottla_protocol::records::BatchIter;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::ask::{ONLOOKER, text};
use crate::asking::Asking;
use crate::find::Find;
use crate::problem::{self, Problem};
use crate::reader::Reading;
use crate::record_json;
use crate::room::Share;
use crate::sieve::BATCH_BYTES_MAX;
use crate::span::{Cursor, CursorText};

/// The most that is shown for one question, and how long a follower waits.
const LIMIT_MAX: usize = 500;
const WAIT_MAX_MS: i32 = 1500;

#[derive(Debug, Deserialize)]
pub(crate) struct Wanted {
    topic: String,
    /// As `position` gave it, or the answer before.
    at: BTreeMap<i32, CursorText>,
    #[serde(default)]
    backwards: bool,
    #[serde(default)]
    find: Find,
    limit: usize,
    #[serde(default)]
    wait_ms: i32,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Which {
    Key,
    Value,
    /// As JSON, like the `headers` of a saved record.
    Headers,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Part {
    topic: String,
    partition: i32,
    offset: String,
    part: Which,
}

/// Reads on from where the page is.
pub(crate) async fn read(asking: &Asking, wanted: Wanted) -> Result<Value, Problem> {
    let user = asking.user.principal().to_string();
    let _turn = if wanted.find.is_search() { Some(asking.searches.take(user).await) } else { None };
    let sample = asking.sample().await?;
    let (_, topic) = sample.topic(&wanted.topic)?;
    let cursors = wanted.at.iter().map(|(index, text)| Ok((*index, Cursor::try_from(text)?)));
    let cursors = cursors.collect::<Result<BTreeMap<_, _>, Problem>>()?;
    // Where enough of a browser's connections wait, the page rests by itself.
    let waits = || asking.crowd.enter(format!("{} follows", asking.browser));
    let place = (wanted.wait_ms > 0).then(waits).flatten();
    let reading = Reading {
        user: &asking.user,
        room: &asking.room,
        name: &wanted.topic,
        topic,
        find: &wanted.find,
        backwards: wanted.backwards,
        limit: wanted.limit.clamp(1, LIMIT_MAX),
        wait_ms: if place.is_some() { wanted.wait_ms.min(WAIT_MAX_MS) } else { 0 },
    };
    let (merged, cost) = reading.go_on(cursors.clone()).await?;
    asking.host.metrics().count_records(cost.seen);
    // Records that were put back are looked at twice, so the page's progress is counted in offsets.
    let moved = cursors.values().zip(merged.cursors.values()).map(|(before, after)| {
        let [before, after] = [before, after].map(|of| of.span.progress(wanted.backwards));
        after.saturating_sub(before)
    });
    let seen = moved.fold(0, i64::saturating_add);
    let at: BTreeMap<i32, CursorText> =
        merged.cursors.into_iter().map(|(partition, cursor)| (partition, cursor.into())).collect();
    Ok(json!({
        "records": merged.records,
        "at": at,
        "seen": seen,
        "bytes": cost.bytes,
        "over": merged.is_over,
        "full": merged.is_full,
    }))
}

/// One record with all of its bytes.
#[derive(Debug, Default)]
pub(crate) struct Whole {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
    /// What it takes, where it was read.
    pub(crate) share: Option<Share>,
}

impl Whole {
    fn len(&self) -> usize {
        let headers = self.headers.iter().map(|(_, value)| value);
        [&self.key, &self.value].into_iter().chain(headers).flatten().map(Bytes::len).sum()
    }
}

/// The batches from an offset on: about `bytes_max` of them, and at least one however large it is.
pub(crate) async fn fetch_at(
    asking: &Asking,
    (name, partition): (&str, i32),
    offset: i64,
    bytes_max: i32,
) -> Result<Bytes, Problem> {
    let sample = asking.sample().await?;
    let (_, topic) = sample.topic(name)?;
    let leader = topic.partition(partition).map_or(-1, |of| of.leader);
    if leader < 0 {
        return Err(Problem::silent(format!("partition {partition} has no leader now")));
    }
    let wanted = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(bytes_max);
    let wanted =
        FetchTopic::default().with_topic(TopicName(text(name))).with_partitions(vec![wanted]);
    let request = FetchRequest::default()
        .with_replica_id(ONLOOKER.into())
        .with_max_bytes(bytes_max)
        .with_session_epoch(-1)
        .with_topics(vec![wanted]);
    let answer = asking.user.ask_node(leader, 12, &request).await?;
    problem::check(answer.error_code, None)?;
    let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let data = data.ok_or_else(|| Problem::absent("there is no such partition"))?;
    problem::check(data.error_code, None)?;
    Ok(data.records.unwrap_or_default())
}

/// Reads a record as it is stored.
pub(crate) async fn whole(
    asking: &Asking,
    name: &str,
    partition: i32,
    offset: i64,
) -> Result<Whole, Problem> {
    let bytes = fetch_at(asking, (name, partition), offset, 1).await?;
    let gone =
        || Problem::absent(format!("offset {offset} of partition {partition} has no record"));
    let find = move || {
        let batch = BatchIter::new(&bytes).next()?.ok()?;
        let records = batch.records(BATCH_BYTES_MAX).ok()?;
        let mut records = records.iter().map_while(Result::ok);
        let record = records.find(|record| record.offset.get() == offset)?;
        let copy = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
        let headers = record.headers().map_while(Result::ok);
        let headers = headers
            .map(|(name, value)| (String::from_utf8_lossy(name).into_owned(), copy(value)))
            .collect();
        Some(Whole { key: copy(record.key), value: copy(record.value), headers, share: None })
    };
    let room = asking.room.clone();
    let found = asking.room.work(move || {
        let found = find()?;
        // The batch is gone, and the record stays until it has left.
        Some(room.share(found.len()).map(|share| Whole { share: Some(share), ..found }))
    });
    found.await.flatten().ok_or_else(gone)?
}

/// All of a record's key, value or headers.
pub(crate) async fn bytes(asking: &Asking, wanted: Part) -> Result<Bytes, Problem> {
    let offset = wanted.offset.parse().map_err(|_| Problem::invalid("that is no offset"))?;
    let record = whole(asking, &wanted.topic, wanted.partition, offset).await?;
    let bytes = match wanted.part {
        Which::Key => record.key,
        Which::Value => record.value,
        Which::Headers => {
            let headers = record.headers.iter();
            let headers = headers.map(|(name, value)| record_json::header(name, value.as_deref()));
            Some(headers.collect::<Value>().to_string().into())
        }
    };
    let bytes = bytes.unwrap_or_default();
    Ok(match record.share {
        Some(share) => share.around(bytes),
        None => bytes,
    })
}
