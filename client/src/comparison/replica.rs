//! Reads one replica as a debugging consumer with `read_committed`, and retries for a limited time.
//!
//! Invariant: a broker that cannot be reached delays only the partitions that are being read at that moment.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, TopicName};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{BatchIter, ReadCommittedFilter};

use super::cursor::Batches;
use super::verdict::{SkipReason, Skipped};
use super::watermarks::Watermarks;
use crate::backoff::Deadline;
use crate::error::ClientError;
use crate::metadata::Partition;
use crate::offsets::{DEBUG_REPLICA_ID, EARLIEST, EARLIEST_LOCAL, Isolation};
use crate::text;
use crate::transport::{Route, Transport};

const FETCH_BYTES: i32 = 1 << 20;
/// The longest that a replica may stay behind or return errors, unless the transport's timeout is shorter.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the responses of a client over its quota extend that time.
const THROTTLED_MAX: u32 = 20;

/// A transport, and the brokers that it has failed to reach.
#[derive(Debug)]
pub struct Reader<T> {
    transport: T,
    unreachable: Mutex<BTreeMap<i32, ClientError>>,
}

impl<T: Transport> Reader<T> {
    pub fn new(transport: T) -> Self {
        Self { transport, unreachable: Mutex::default() }
    }

    fn unreachable(&self) -> MutexGuard<'_, BTreeMap<i32, ClientError>> {
        self.unreachable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn deadline(&self) -> Deadline {
        let timeout = Duration::from_millis(self.transport.timeout_ms().unsigned_abs().into());
        Deadline::with_short_backoff(timeout.min(RETRY_TIMEOUT))
    }
}

pub(super) struct Replica<'a, T> {
    pub(super) reader: &'a Reader<T>,
    pub(super) partition: &'a Partition,
    pub(super) broker: i32,
}

pub(super) enum Read {
    /// At least one complete batch.
    Batches(Batches),
    /// The log now starts at this later offset.
    DeletedBelow(i64),
}

impl<T: Transport<Error = ClientError>> Replica<'_, T> {
    pub(super) const fn skipped(&self, reason: SkipReason) -> Skipped {
        Skipped { broker: self.broker, reason }
    }

    pub(super) async fn watermarks(&self) -> Result<Watermarks, Skipped> {
        self.retry(|| self.watermarks_once()).await
    }

    /// Waits until the high watermark is at least `target`.
    pub(super) async fn reach(
        &self,
        target: i64,
        known: Watermarks,
    ) -> Result<Watermarks, Skipped> {
        if known.high_watermark >= target {
            return Ok(known);
        }
        self.retry(|| async {
            let marks = self.watermarks_once().await?;
            match target - marks.high_watermark {
                ..=0 => Ok(marks),
                offsets => Err(SkipReason::Behind(offsets)),
            }
        })
        .await
    }

    /// Reads at an offset below the last stable one.
    pub(super) async fn read(&self, offset: i64) -> Result<Read, Skipped> {
        self.retry(|| async {
            let data = match self.fetch(offset, FETCH_BYTES).await {
                Err(error @ SkipReason::Refused(ErrorCode::OffsetOutOfRange)) => {
                    let start = self.list_offset(EARLIEST).await?;
                    return if start > offset { Ok(Read::DeletedBelow(start)) } else { Err(error) };
                }
                other => other?,
            };
            let records = data.records.unwrap_or_default();
            let is_new = BatchIter::new(&records).any(|batch| {
                batch.ok().is_none_or(|batch| batch.header().last_offset().0 >= offset)
            });
            // The object store may not have responded in time.
            if !is_new {
                return Err(SkipReason::NoRecords);
            }
            let aborted = data.aborted_transactions.unwrap_or_default().into_iter();
            let aborted =
                aborted.map(|one| (ProducerId(one.producer_id.0), Offset(one.first_offset)));
            Ok(Read::Batches(Batches { records, filter: ReadCommittedFilter::new(aborted) }))
        })
        .await
    }

    async fn retry<A, F: Future<Output = Result<A, SkipReason>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<A, Skipped> {
        let mut deadline = self.reader.deadline();
        let mut throttled = 0;
        loop {
            let known = self.reader.unreachable().get(&self.broker).cloned();
            if let Some(error) = known {
                return Err(self.skipped(SkipReason::NoResponse(Box::new(error))));
            }
            let reason = match attempt().await {
                Ok(result) => return Ok(result),
                Err(reason) => reason,
            };
            // The connection waits out the throttle time, which may be longer than the deadline.
            if matches!(reason, SkipReason::Throttled) && throttled < THROTTLED_MAX {
                throttled += 1;
                deadline = self.reader.deadline();
            }
            if !may_clear(&reason) || !deadline.pause().await {
                if let SkipReason::NoResponse(error) = &reason {
                    self.reader.unreachable().insert(self.broker, (**error).clone());
                }
                return Err(self.skipped(reason));
            }
        }
    }

    async fn watermarks_once(&self) -> Result<Watermarks, SkipReason> {
        let start = self.list_offset(EARLIEST).await?;
        let local_start = self.list_offset(EARLIEST_LOCAL).await?;
        // Only a fetch has both of the other offsets from one moment.
        let data = self.fetch(local_start, 1).await?;
        Ok(Watermarks {
            broker: self.broker,
            start,
            local_start,
            last_stable: data.last_stable_offset,
            high_watermark: data.high_watermark,
        })
    }

    async fn list_offset(&self, timestamp: i64) -> Result<i64, SkipReason> {
        let (topic, index) = self.partition;
        let build = |_| {
            let partition = ListOffsetsPartition::default()
                .with_partition_index(*index)
                .with_timestamp(timestamp);
            let topic = ListOffsetsTopic::default()
                .with_name(TopicName(text(topic)))
                .with_partitions(vec![partition]);
            ListOffsetsRequest::default()
                .with_replica_id(DEBUG_REPLICA_ID.into())
                .with_topics(vec![topic])
        };
        let response = self.reader.transport.send(Route::Broker(self.broker), build).await?;
        let found = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or(SkipReason::NoRecords)?;
        check(found.error_code).map(|()| found.offset)
    }

    async fn fetch(&self, offset: i64, bytes: i32) -> Result<PartitionData, SkipReason> {
        let (topic, index) = self.partition;
        let build = |_| {
            let partition = FetchPartition::default()
                .with_partition(*index)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(bytes);
            let topic = FetchTopic::default()
                .with_topic(TopicName(text(topic)))
                .with_partitions(vec![partition]);
            FetchRequest::default()
                .with_replica_id(DEBUG_REPLICA_ID.into())
                .with_isolation_level(Isolation::ReadCommitted.code())
                .with_topics(vec![topic])
        };
        let response = self.reader.transport.send(Route::Broker(self.broker), build).await?;
        check(response.error_code)?;
        let found = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or(SkipReason::Throttled)?;
        check(found.error_code).map(|()| found)
    }
}

fn check(code: i16) -> Result<(), SkipReason> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(SkipReason::Refused(code)),
    }
}

fn may_clear(reason: &SkipReason) -> bool {
    match reason {
        SkipReason::NoResponse(error) => error.retriable(),
        // Retention may delete a segment between two requests.
        SkipReason::Refused(code) => code.retriable() || *code == ErrorCode::OffsetOutOfRange,
        _ => true,
    }
}
