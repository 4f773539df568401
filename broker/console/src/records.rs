//! Handles the queries that browse, search and follow a topic's records, and that download one record.
//!
//! `reader` does the reading, and `position` resolves the start offsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_platform::memory::Reservation;
use ottla_protocol::records::{BatchIter, Codec};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::cursor::{Cursor, CursorText};
use crate::decoder::{Decoder, Part};
use crate::error::ConsoleError;
use crate::filter::BATCH_BYTES_MAX;
use crate::reader::RecordReader;
use crate::record_json;
use crate::schema_loader::SchemaLoader;
use crate::search::SearchTerm;

/// The most records in one response, and the longest wait when following a topic.
const LIMIT_MAX: usize = 500;
const WAIT_MAX_MS: i32 = 1500;

#[derive(Debug, Deserialize)]
pub(crate) struct RecordsArgs {
    topic: String,
    /// The cursors from `position`, or from the previous response.
    at: BTreeMap<i32, CursorText>,
    #[serde(default)]
    backwards: bool,
    #[serde(default)]
    find: SearchTerm,
    limit: usize,
    #[serde(default)]
    wait_ms: i32,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum RecordField {
    Key,
    Value,
    /// As JSON, like the `headers` of a saved record.
    Headers,
    /// As JSON, decoded with its schema.
    DecodedKey,
    DecodedValue,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DownloadArgs {
    topic: String,
    partition: i32,
    offset: String,
    part: RecordField,
}

/// Continues reading from the page's cursors.
pub(crate) async fn read(context: &QueryContext, args: RecordsArgs) -> Result<Value, ConsoleError> {
    let user = context.user.principal().to_string();
    let _guard = if args.find.is_search() { Some(context.searches.lock(user).await) } else { None };
    let sample = context.sample().await?;
    let (_, topic) = sample.topic(&args.topic)?;
    let cursors = args.at.iter().map(|(index, text)| Ok((*index, Cursor::try_from(text)?)));
    let cursors = cursors.collect::<Result<BTreeMap<_, _>, ConsoleError>>()?;
    // If too many of the browser's connections are waiting, respond at once; the page then pauses between
    // polls.
    let acquire = || context.connections.try_acquire(format!("{} follows", context.browser));
    let permit = (args.wait_ms > 0).then(acquire).flatten();
    let reader = RecordReader {
        user: &context.user,
        budget: &context.budget,
        name: &args.topic,
        topic,
        find: &args.find,
        backwards: args.backwards,
        limit: args.limit.clamp(1, LIMIT_MAX),
        wait_ms: if permit.is_some() { args.wait_ms.min(WAIT_MAX_MS) } else { 0 },
    };
    let (merged, stats) = reader.read_from(cursors.clone()).await?;
    context.host.metrics().count_records(stats.records);
    // Records that were put back are scanned twice, so the page's progress is counted in offsets.
    let moved = cursors.values().zip(merged.cursors.values()).map(|(before, after)| {
        let [before, after] = [before, after].map(|cursor| cursor.span.progress(args.backwards));
        after.saturating_sub(before)
    });
    let seen = moved.fold(0, i64::saturating_add);
    let at: BTreeMap<i32, CursorText> =
        merged.cursors.into_iter().map(|(partition, cursor)| (partition, cursor.into())).collect();
    Ok(json!({
        "records": merged.records,
        "at": at,
        "seen": seen,
        "bytes": stats.bytes,
        "undecoded": stats.undecoded,
        "over": merged.is_exhausted,
        "full": merged.is_full,
    }))
}

/// One record with all of its bytes.
#[derive(Debug, Default)]
pub(crate) struct FullRecord {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
    /// The codec of the record's batch.
    pub(crate) codec: Codec,
    /// The memory reserved for the record, if it was read from a log.
    pub(crate) permit: Option<Reservation>,
}

impl FullRecord {
    fn len(&self) -> usize {
        let headers = self.headers.iter().map(|(_, value)| value);
        [&self.key, &self.value].into_iter().chain(headers).flatten().map(Bytes::len).sum()
    }
}

/// The batches from an offset on: about `bytes_max` of them, and at least one however large it is.
pub(crate) async fn fetch_at(
    context: &QueryContext,
    (name, partition): (&str, i32),
    offset: i64,
    bytes_max: i32,
) -> Result<Bytes, ConsoleError> {
    let sample = context.sample().await?;
    let (_, topic) = sample.topic(name)?;
    let leader = topic.partition(partition).map_or(-1, |state| state.leader);
    if leader < 0 {
        return Err(ConsoleError::unavailable(format!("partition {partition} has no leader now")));
    }
    let data = context.user.fetch(leader, name, partition, offset, bytes_max).await?;
    Ok(data.records.unwrap_or_default())
}

/// Reads a record as it is stored.
pub(crate) async fn read_full(
    context: &QueryContext,
    name: &str,
    partition: i32,
    offset: i64,
) -> Result<FullRecord, ConsoleError> {
    let bytes = fetch_at(context, (name, partition), offset, 1).await?;
    let not_found = || {
        ConsoleError::not_found(format!("offset {offset} of partition {partition} has no record"))
    };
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
        let codec = batch.header().attributes.codec()?;
        Some(FullRecord {
            key: copy(record.key),
            value: copy(record.value),
            headers,
            codec,
            permit: None,
        })
    };
    let budget = context.budget.clone();
    let found = context.budget.run(move || {
        let found = find()?;
        // The batch is freed by now, but the record stays in memory until it has been sent.
        Some(budget.reserve(found.len()).map(|permit| FullRecord { permit: Some(permit), ..found }))
    });
    found.await.flatten().ok_or_else(not_found)?
}

async fn decode(
    context: &QueryContext,
    topic: &str,
    record: FullRecord,
    part: Part,
) -> Result<Bytes, ConsoleError> {
    let budget = context.budget.clone();
    let job = move |decoder: &mut Decoder| -> Result<Bytes, ConsoleError> {
        let data = if part == Part::Key { &record.key } else { &record.value };
        let header = record.headers.iter().rfind(|(name, _)| name == part.header());
        let header = header.and_then(|(_, value)| value.as_deref());
        let decoded = decoder.decode_bytes(part, data.as_deref().unwrap_or_default(), header);
        let decoded = decoded.ok_or_else(|| ConsoleError::invalid("it has no known schema id"))?;
        let text = decoded.json.map_err(ConsoleError::invalid)?.to_string();
        Ok(budget.charge(text.len()).attach(text))
    };
    let mut schemas = SchemaLoader::new(Some(context.user.require_registry()?), topic);
    let decoded = schemas.run(context.budget.page_thread(), job).await;
    decoded.ok_or_else(|| ConsoleError::unavailable("decoding failed"))?
}

/// Returns a record's key, value or headers in full.
pub(crate) async fn download(
    context: &QueryContext,
    args: DownloadArgs,
) -> Result<Bytes, ConsoleError> {
    let offset = args.offset.parse().map_err(|_| ConsoleError::invalid("invalid offset"))?;
    let record = read_full(context, &args.topic, args.partition, offset).await?;
    let bytes = match args.part {
        RecordField::Key => record.key,
        RecordField::Value => record.value,
        RecordField::DecodedKey => return decode(context, &args.topic, record, Part::Key).await,
        RecordField::DecodedValue => {
            return decode(context, &args.topic, record, Part::Value).await;
        }
        RecordField::Headers => {
            let headers = record.headers.iter();
            let headers = headers.map(|(name, value)| record_json::header(name, value.as_deref()));
            Some(headers.collect::<Value>().to_string().into())
        }
    };
    let bytes = bytes.unwrap_or_default();
    Ok(match record.permit {
        Some(permit) => permit.attach(bytes),
        None => bytes,
    })
}
