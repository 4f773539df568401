//! Reads one partition from an offset on, as a `read_committed` consumer that keeps no state.
//!
//! A request that waits for records holds no memory: its Fetch asks for a small response, and the leader
//! drops a larger one. Records are then read in steps, each with a reservation.
//!
//! For example, a client asks for offset 7, and the last stable offset is 7. Its Fetch waits. A transaction
//! of 5 MB in offsets 7 to 99 commits, and the leader's response is too large. The request now reserves
//! memory, reads the first megabyte, and returns the offset after its last record.

mod page;

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use ottla_client::records::Chunk;
use ottla_client::text;
use ottla_http::BodyMemory;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_user_client::ResponseSize;
use ottla_user_client::schema_loader::SchemaLoader;

use self::page::Page;
use crate::error::{Code, RestError};
use crate::host::Usage;
use crate::kafka::{
    self, CONSUMER_REPLICA_ID, IfMissing, Kafka, OffsetKind, READ_COMMITTED, compute,
};
use crate::media_type::FetchFormat;
use crate::route::{FETCH_WAIT_MAX, FetchQuery};

/// The most that one Fetch asks for. Heartbeats wait behind its response on the link to another broker.
const STEP_BYTES_MAX: usize = 1 << 20;
/// What a Fetch that waits for records may return.
const WAITING_BYTES_MAX: usize = 8 << 10;
/// A step's response, and its records as JSON.
const MEMORY_PER_STEP_BYTE: usize = 3;
/// How long one Fetch waits for records that exist, such as those in tiered storage.
const READ_WAIT: Duration = Duration::from_secs(2);

struct Reader<'a> {
    kafka: Kafka<'a>,
    query: &'a FetchQuery,
    memory: BodyMemory,
    schemas: SchemaLoader,
    page: Page,
    waits_until: MonoTime,
    /// A request that has found only aborted records by then returns the offset after them.
    skips_until: MonoTime,
}

/// Returns a JSON array of records, and the offset for the next request.
pub(crate) async fn run(
    kafka: Kafka<'_>,
    query: &FetchQuery,
    format: FetchFormat,
    memory: BodyMemory,
    mut stopping: StopSignal,
) -> Result<(Bytes, i64), RestError> {
    let registry = (format == FetchFormat::Json).then(|| kafka.session.registry()).flatten();
    let mut reader = Reader {
        kafka,
        query,
        memory,
        schemas: SchemaLoader::new(registry, &query.topic),
        page: Page::new(query, format),
        waits_until: kafka.clock.mono().plus(query.timeout),
        skips_until: kafka.clock.mono().plus(FETCH_WAIT_MAX),
    };
    let result = tokio::select! {
        biased;
        result = reader.retry() => result,
        () = stopping.stopped() => Err(RestError::unavailable("the broker is stopping")),
    };
    match result {
        // The next request meets the error again if it lasts.
        Err(error) if reader.page.next_offset == query.offset => Err(error),
        _ => {
            let next_offset = reader.page.next_offset;
            Ok((reader.memory.attach(reader.page.finish()), next_offset))
        }
    }
}

impl Reader<'_> {
    async fn retry(&mut self) -> Result<(), RestError> {
        let mut backoff = Kafka::backoff();
        loop {
            let result = self.read().await;
            self.memory.settle(self.page.bytes());
            match result {
                Err(error)
                    if error.is_retriable()
                        && self.page.is_empty()
                        && self.kafka.pause(&mut backoff).await => {}
                result => return result,
            }
        }
    }

    async fn read(&mut self) -> Result<(), RestError> {
        let FetchQuery { topic: name, partition, .. } = self.query;
        let topic = self.kafka.topic(name, IfMissing::Fail).await?;
        let leader = kafka::leader(&topic, *partition)?;
        let topic_id = topic.topic_id;
        drop(topic);
        let mut end = self.kafka.offset(leader, (name, *partition), OffsetKind::LastStable).await?;
        loop {
            let from = self.page.next_offset;
            let Some(data) = self.fetch(leader, from < end).await? else {
                end = from.saturating_add(1);
                continue;
            };
            if data.error_code == ErrorCode::OffsetOutOfRange.code() {
                return Err(self.out_of_range(leader).await?);
            }
            self.kafka.check(ApiKey::Fetch, data.error_code, None)?;
            end = data.last_stable_offset;
            self.add(topic_id, data).await?;
            let now = self.kafka.clock.mono();
            if let Some(throttle_end) = self.kafka.session.throttled_until() {
                return Err(RestError::throttled(throttle_end.since(now)));
            }
            let has_more = self.page.next_offset < end;
            if has_more && now >= self.skips_until {
                return Err(RestError::unavailable(format!(
                    "the records at offset {from} cannot be read yet"
                )));
            }
            let goes_on = match self.page.is_empty() {
                true => has_more || now < self.waits_until,
                false => has_more && self.page.next_offset > from && !self.page.is_full(),
            };
            if !goes_on {
                return Ok(());
            }
        }
    }

    /// Returns `None` if records have arrived that need a reservation.
    async fn fetch(
        &mut self,
        leader: i32,
        has_records: bool,
    ) -> Result<Option<PartitionData>, RestError> {
        self.memory.settle(self.page.bytes());
        let (bytes_max, wait, response) = if has_records {
            // The first batch comes whole, however little is asked for.
            let reserved = self.memory.reserve_read(MEMORY_PER_STEP_BYTE * STEP_BYTES_MAX);
            let reserved = self.kafka.clock.timeout(self.kafka.time_left(), reserved).await;
            reserved
                .ok_or_else(|| RestError::new(Code::THROTTLED, "other fetches use the memory"))??;
            (
                self.page.room().min(STEP_BYTES_MAX),
                READ_WAIT,
                ResponseSize::Reserved(STEP_BYTES_MAX),
            )
        } else {
            let wait = self.waits_until.since(self.kafka.clock.mono());
            (WAITING_BYTES_MAX / 2, wait, ResponseSize::EmptyAbove(WAITING_BYTES_MAX))
        };
        let bytes_max = bytes_max.max(1) as i32;
        let partition = FetchPartition::default()
            .with_partition(self.query.partition)
            .with_fetch_offset(self.page.next_offset)
            .with_partition_max_bytes(bytes_max);
        let topic = FetchTopic::default()
            .with_topic(text(&self.query.topic).into())
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id(CONSUMER_REPLICA_ID.into())
            .with_isolation_level(READ_COMMITTED)
            .with_min_bytes(1)
            .with_max_bytes(bytes_max)
            .with_max_wait_ms(wait.as_micros().div_ceil(1_000) as i32)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        let Some(response) = self.kafka.call_with(Some(leader), request, response).await? else {
            return Ok(None);
        };
        self.kafka.check(ApiKey::Fetch, response.error_code, None)?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        // A throttled response has no partitions.
        data.map(Some).ok_or_else(|| match response.throttle_time_ms {
            millis @ 1.. => {
                RestError::throttled(Duration::from_millis(millis.unsigned_abs().into()))
            }
            _ => RestError::unavailable("the leader returned no partition"),
        })
    }

    async fn add(&mut self, topic: Uuid, data: PartitionData) -> Result<(), RestError> {
        let aborted = data.aborted_transactions.iter().flatten();
        let chunk = Chunk {
            topic: self.query.topic.as_str().into(),
            partition: self.query.partition,
            aborted: aborted.map(|txn| (txn.producer_id.0, txn.first_offset)).collect(),
            records: data.records.unwrap_or_default(),
            from: self.page.next_offset,
            until: None,
        };
        self.kafka.session.record(Usage::Read { topic, bytes: chunk.records.len() });
        let plain_bytes = compute(page::work_bytes(&chunk), || page::largest_batch(&chunk)).await;
        self.memory.grow_to(
            self.page.bytes() + chunk.records.len() + MEMORY_PER_STEP_BYTE * plain_bytes,
        )?;
        loop {
            let mut decoder = self.schemas.decoder();
            let work = page::work_bytes(&chunk).max(plain_bytes);
            let addition = compute(work, || self.page.render(&chunk, &mut decoder)).await?;
            if self.schemas.load_missing(decoder).await {
                continue;
            }
            // Base64 in place of a record that has a schema would be a wrong answer.
            if let Some(cause) = self.schemas.outage().filter(|_| addition.has_undecoded) {
                let error =
                    RestError::unavailable(format!("a record's schema is unknown: {cause}"));
                self.schemas = SchemaLoader::new(self.kafka.session.registry(), &self.query.topic);
                return Err(error);
            }
            self.page.append(addition);
            return Ok(());
        }
    }

    async fn out_of_range(&self, leader: i32) -> Result<RestError, RestError> {
        let partition = (self.query.topic.as_str(), self.query.partition);
        let start = self.kafka.offset(leader, partition, OffsetKind::Earliest).await?;
        let end = self.kafka.offset(leader, partition, OffsetKind::LastStable).await?;
        let message =
            format!("offset {} is out of range: use {start} to {end}", self.page.next_offset);
        Ok(RestError::new(Code::BAD_REQUEST, message))
    }
}
