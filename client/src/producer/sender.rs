//! Sends the producer's batches to the partition leaders in Produce requests of bounded size, with retries.
//!
//! This module also splits batches that are too large for their topic, and obtains the idempotent producer's
//! id. It does not fill batches. Invariant: each partition has at most one batch in flight, so that retries
//! keep the order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, TopicName, TransactionalId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_protocol::records::{self, BatchBuilder, increment_sequence};
use tokio::time::Instant;

use super::{Acks, ProduceError, ProducerIdentity};
use crate::backoff::Deadline;
use crate::error::ClientError;
use crate::metadata::ClusterView;
use crate::offsets::Partition;
use crate::outage::Outage;
use crate::{Client, ConnectionKind, text};

/// The maximum decompressed size of one batch.
const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;
/// How long cached leaders are used if no request fails. This is also how long it takes to notice new
/// partitions.
const LEADER_CACHE_TTL: Duration = Duration::from_secs(1);

/// A batch that is ready to be sent.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) partition: Partition,
    pub(super) bytes: Bytes,
}

/// The outcome of sending one set of batches.
#[derive(Debug, Default)]
pub(super) struct SendOutcome {
    pub(super) written: BTreeMap<Partition, WrittenStats>,
    /// How many partitions each topic has now.
    pub(super) partitions: BTreeMap<String, usize>,
    /// A batch was too large for its topic and had to be split.
    pub(super) was_split: bool,
    /// The leader cache, for the next send.
    pub(super) leaders: Option<LeaderCache>,
}

/// Recently fetched metadata. The sender refreshes it after a failed request.
#[derive(Debug)]
pub(super) struct LeaderCache {
    view: ClusterView,
    fetched_at: Instant,
}

impl LeaderCache {
    pub(super) const fn view(&self) -> &ClusterView {
        &self.view
    }

    /// The first of these batches' partitions for which the metadata shows an outage.
    fn outage(&self, batches: &[Batch]) -> Option<(Partition, Outage)> {
        batches.iter().find_map(|batch| {
            let outage = Outage::detect(&self.view, self.view.partition(&batch.partition)?)?;
            Some((batch.partition.clone(), outage))
        })
    }
}

/// The error for an expired delivery timeout. It names the unavailable broker, if known.
fn timeout_error(
    (topic, index): &Partition,
    outage: Option<(Partition, Outage)>,
    last_error: Option<ProduceError>,
    after: Duration,
) -> ProduceError {
    match (outage, last_error) {
        (Some(((topic, index), outage)), None) => {
            ClientError::Unavailable { partition: format!("{topic}-{index}"), outage, after }.into()
        }
        (Some((partition, outage)), Some(ProduceError::Rejected { code, .. })) => {
            let (topic, partition) = partition;
            ProduceError::Rejected { topic, partition, code, words: Some(outage.to_string()) }
        }
        (_, Some(last_error)) => last_error,
        (None, None) => {
            ClientError::TimedOut { what: format!("a write to {topic}-{index}"), after }.into()
        }
    }
}

/// The totals and offsets of the records written to one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct WrittenStats {
    pub(super) records: i64,
    pub(super) bytes: i64,
    /// The first offset. With `acks=0`, both this and `last` are -1.
    pub(super) first: i64,
    pub(super) last: i64,
}

impl SendOutcome {
    fn record_ack(&mut self, batch: &Batch, base: i64) {
        let records =
            records::Batch::parse(&batch.bytes).map_or(0, |parsed| parsed.header().records_count);
        let records = i64::from(records);
        let last = if base < 0 { -1 } else { base + records - 1 };
        let none = WrittenStats { records: 0, bytes: 0, first: base, last };
        let written = self.written.entry(batch.partition.clone()).or_insert(none);
        written.records += records;
        written.bytes += i64::try_from(batch.bytes.len()).unwrap_or(i64::MAX);
        written.last = last;
    }
}

/// The parameters of a transactional producer's Produce requests.
#[derive(Clone, Debug)]
pub(super) struct TxnParams {
    pub(super) id: String,
    /// The highest Produce version that matches the transaction protocol in use.
    pub(super) max_version: i16,
}

/// The broker's response for one batch.
struct BatchResponse {
    partition: Partition,
    code: ErrorCode,
    base_offset: i64,
    message: Option<String>,
}

pub(super) struct Sender {
    pub(super) client: Arc<Client>,
    pub(super) acks: Acks,
    pub(super) request_bytes: usize,
    pub(super) transaction: Option<TxnParams>,
}

impl Acks {
    const fn code(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

impl Sender {
    /// Sends batches until all are acknowledged or one fails for good. In both cases, the outcome reports the
    /// records written so far.
    pub(super) async fn send(
        self,
        ready: Vec<Batch>,
        leaders: Option<LeaderCache>,
    ) -> (SendOutcome, Result<(), ProduceError>) {
        // With `acks=0`, no response would reveal a leader change, so do not use cached leaders.
        let leaders = leaders.filter(|_| self.acks != Acks::None);
        let mut outcome = SendOutcome { leaders, ..SendOutcome::default() };
        let result = self.deliver(ready, &mut outcome).await;
        (outcome, result)
    }

    async fn deliver(
        &self,
        mut ready: Vec<Batch>,
        outcome: &mut SendOutcome,
    ) -> Result<(), ProduceError> {
        let delivery_timeout = self.client.options().delivery_timeout;
        let mut deadline = match &self.transaction {
            // The previous transaction may need a few more milliseconds to complete.
            Some(_) => Deadline::with_short_backoff(delivery_timeout),
            None => Deadline::after(delivery_timeout),
        };
        loop {
            let mut last_error = None;
            let by_leader = match self.group_by_leader(&ready, outcome).await {
                Err(error) if error.retriable() => {
                    last_error = Some(error.into());
                    BTreeMap::new()
                }
                other => other?,
            };
            let waiting = ready.len();
            for (leader, batches) in by_leader {
                for request in pack_requests(batches, self.request_bytes) {
                    match self.send_to(leader, &request).await {
                        Ok(responses) => {
                            let retriable = handle_responses(responses, &mut ready, outcome)?;
                            last_error = retriable.or(last_error);
                        }
                        Err(error) if error.retriable() => {
                            last_error = Some(error.into());
                            // The remaining requests to this leader would take just as long to fail.
                            break;
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            if ready.is_empty() {
                return Ok(());
            }
            if last_error.is_none() && ready.len() != waiting {
                // Send the next parts of split batches without a backoff.
                continue;
            }
            let leaders = outcome.leaders.take();
            if !deadline.pause().await {
                let outage = leaders.and_then(|leaders| leaders.outage(&ready));
                return Err(timeout_error(
                    &ready[0].partition,
                    outage,
                    last_error,
                    delivery_timeout,
                ));
            }
        }
    }

    /// Groups the next batch of each partition by leader.
    async fn group_by_leader(
        &self,
        ready: &[Batch],
        outcome: &mut SendOutcome,
    ) -> Result<BTreeMap<i32, Vec<Batch>>, ClientError> {
        let mut topics: Vec<&str> = ready.iter().map(|batch| batch.partition.0.as_str()).collect();
        topics.dedup();
        let is_usable = |cached: &LeaderCache| {
            cached.fetched_at.elapsed() < LEADER_CACHE_TTL
                && topics.iter().all(|topic| cached.view.topic(topic).is_some())
        };
        let leaders = match outcome.leaders.take().filter(is_usable) {
            Some(cached) => cached,
            None => {
                let fetched_at = Instant::now();
                LeaderCache { view: self.client.metadata(Some(&topics)).await?, fetched_at }
            }
        };
        let view = &outcome.leaders.insert(leaders).view;
        let mut by_leader: BTreeMap<i32, Vec<Batch>> = BTreeMap::new();
        let mut in_flight = BTreeSet::new();
        for batch in ready.iter().filter(|batch| in_flight.insert(&batch.partition)) {
            let (name, index) = &batch.partition;
            let Some(topic) = view.topic(name) else { continue };
            outcome.partitions.insert(name.clone(), topic.partitions.len());
            let leader = topic.partition(*index).map_or(-1, |partition| partition.leader);
            if leader >= 0 {
                by_leader.entry(leader).or_default().push(batch.clone());
            }
        }
        Ok(by_leader)
    }

    async fn send_to(
        &self,
        leader: i32,
        batches: &[Batch],
    ) -> Result<Vec<BatchResponse>, ClientError> {
        let timeout = self.client.options().request_timeout;
        let request = self.build_request(batches, timeout);
        let connection = self.client.connection(ConnectionKind::Requests, leader).await?;
        let mut version = connection.version_of::<ProduceRequest>()?;
        if let Some(params) = &self.transaction {
            version = version.min(params.max_version);
        }
        if self.acks == Acks::None {
            connection.send(version, &request, timeout).await?;
            let unknown = |batch: &Batch| BatchResponse {
                partition: batch.partition.clone(),
                code: ErrorCode::None,
                base_offset: -1,
                message: None,
            };
            return Ok(batches.iter().map(unknown).collect());
        }
        let call_timeout = timeout + Duration::from_secs(1);
        let response = connection.call(version, &request, call_timeout).await?;
        let responses = response.responses.into_iter().flat_map(|topic| {
            let name = topic.name.0.to_string();
            topic.partition_responses.into_iter().map(move |result| BatchResponse {
                partition: (name.clone(), result.index),
                code: ErrorCode::from_code(result.error_code),
                base_offset: result.base_offset,
                message: error_message(&result),
            })
        });
        Ok(responses.collect())
    }

    fn build_request(&self, batches: &[Batch], timeout: Duration) -> ProduceRequest {
        let mut topics: BTreeMap<&str, Vec<PartitionProduceData>> = BTreeMap::new();
        for batch in batches {
            topics.entry(&batch.partition.0).or_default().push(
                PartitionProduceData::default()
                    .with_index(batch.partition.1)
                    .with_records(Some(batch.bytes.clone())),
            );
        }
        let topics = topics.into_iter().map(|(name, data)| {
            TopicProduceData::default().with_name(TopicName(text(name))).with_partition_data(data)
        });
        let id = self.transaction.as_ref().map(|params| TransactionalId(text(&params.id)));
        ProduceRequest::default()
            .with_transactional_id(id)
            .with_acks(self.acks.code())
            .with_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
            .with_topic_data(topics.collect())
    }
}

/// Removes acknowledged batches from `ready`, and replaces oversized batches with their halves. Returns a
/// retriable error in `Ok`, and a fatal error in `Err`.
fn handle_responses(
    responses: Vec<BatchResponse>,
    ready: &mut Vec<Batch>,
    outcome: &mut SendOutcome,
) -> Result<Option<ProduceError>, ProduceError> {
    let (mut last_error, mut fatal) = (None, None);
    for BatchResponse { partition, code, base_offset, message } in responses {
        let Some(at) = ready.iter().position(|batch| batch.partition == partition) else {
            continue;
        };
        // A duplicate means that an earlier attempt was written, which is a success.
        if code.is_none() || code == ErrorCode::DuplicateSequenceNumber {
            outcome.record_ack(&ready.remove(at), base_offset);
            continue;
        }
        if code == ErrorCode::MessageTooLarge
            && let Some(halves) = split_batch(&ready[at])
        {
            outcome.was_split = true;
            ready.splice(at..=at, halves);
            continue;
        }
        let (topic, partition) = partition;
        let error = ProduceError::Rejected { topic, partition, code, words: message };
        // Do not return yet: the remaining responses must be handled too.
        *(if code.retriable() { &mut last_error } else { &mut fatal }) = Some(error);
    }
    fatal.map_or(Ok(last_error), Err)
}

/// Splits a batch into two consecutive batches, keeping the record order. Returns `None` if it has only one
/// record.
fn split_batch(batch: &Batch) -> Option<[Batch; 2]> {
    let whole = records::Batch::parse(&batch.bytes).ok()?;
    let header = *whole.header();
    let middle = header.records_count / 2;
    if middle == 0 {
        return None;
    }
    let decompressed = whole.records(MAX_DECOMPRESSED_BYTES).ok()?;
    let part = |from: i32, until: i32| {
        let mut part = BatchBuilder::new(header.attributes.codec()?.into());
        if header.producer_id != ProducerId::NONE {
            let sequence = increment_sequence(header.base_sequence, from);
            part = part.with_producer(header.producer_id, header.producer_epoch, sequence);
        }
        if header.attributes.is_transactional() {
            part = part.with_transactional();
        }
        for (record, index) in decompressed.iter().zip(0..until).filter(|(_, index)| *index >= from)
        {
            part.push_record(index - from, &record.ok()?).ok()?;
        }
        Some(Batch { partition: batch.partition.clone(), bytes: part.build().ok()? })
    };
    Some([part(0, middle)?, part(middle, header.records_count)?])
}

/// Packs batches into requests of at most `max_bytes` bytes. Each request holds at least one batch.
fn pack_requests(batches: Vec<Batch>, max_bytes: usize) -> Vec<Vec<Batch>> {
    let mut requests: Vec<Vec<Batch>> = Vec::new();
    let mut left = 0;
    for batch in batches {
        let size = batch.bytes.len();
        match requests.last_mut() {
            Some(request) if size <= left => request.push(batch),
            _ => {
                requests.push(vec![batch]);
                left = max_bytes.max(size);
            }
        }
        left -= size;
    }
    requests
}

/// Obtains a new producer id. Returns `None` if the broker does not support idempotent producers.
pub(super) async fn init_producer_id(
    client: &Client,
) -> Result<Option<ProducerIdentity>, ClientError> {
    let mut deadline = client.deadline();
    loop {
        let result = client
            .send_any::<InitProducerIdRequest>(|_| {
                InitProducerIdRequest::default()
                    .with_transactional_id(None)
                    .with_transaction_timeout_ms(60_000)
            })
            .await;
        let response = match result {
            Err(ClientError::Unsupported { .. }) => return Ok(None),
            other => other?,
        };
        let code = ErrorCode::from_code(response.error_code);
        if code.is_none() {
            let epoch = ProducerEpoch(response.producer_epoch);
            return Ok(Some(ProducerIdentity { id: ProducerId(response.producer_id.0), epoch }));
        }
        if !code.retriable() || !deadline.pause().await {
            // The response has no field for the cause.
            let message = (code == ErrorCode::CoordinatorLoadInProgress).then(|| {
                "the broker has no controller, or its memory for producer state is full: see \
                 `ottla cluster health`"
                    .to_owned()
            });
            return Err(ClientError::Rejected { what: "a producer id".to_owned(), code, message });
        }
    }
}

/// The broker's message, with the first refused record's own if that says more.
fn error_message(response: &PartitionProduceResponse) -> Option<String> {
    let summary = response.error_message.as_deref();
    let detail = response.record_errors.first().and_then(|error| {
        let message = error.batch_index_error_message.as_deref()?;
        let is_new = summary.is_none_or(|summary| !summary.contains(message));
        is_new.then(|| format!("record {} of the batch: {message}", error.batch_index))
    });
    match (summary, detail) {
        (Some(summary), Some(detail)) => Some(format!("{summary} ({detail})")),
        (summary, detail) => summary.map(str::to_owned).or(detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(index: i32, size: usize) -> Batch {
        Batch { partition: ("t".to_owned(), index), bytes: vec![0; size].into() }
    }

    /// An idempotent producer's batch with these values and base sequence 7.
    fn batch_with_values(values: &[&str]) -> Batch {
        let mut builder = BatchBuilder::new(records::Codec::Gzip.into()).with_transactional();
        for value in values {
            let record = records::NewRecord {
                value: Some(value.as_bytes()),
                ..records::NewRecord::at(ottla_protocol::model::Timestamp(3))
            };
            builder.push(record).expect("small");
        }
        let builder = builder.with_producer(ProducerId(5), ProducerEpoch(1), 7);
        Batch { partition: ("t".to_owned(), 0), bytes: builder.build().expect("built") }
    }

    #[test]
    fn an_oversized_batch_is_split_in_half() {
        let result = |code, base_offset| BatchResponse {
            partition: ("t".to_owned(), 0),
            code,
            base_offset,
            message: None,
        };
        let mut ready = vec![batch_with_values(&["a", "b", "c"])];
        let mut outcome = SendOutcome::default();
        let mut take =
            |result| handle_responses(vec![result], &mut ready, &mut outcome).map(|_| ready.len());
        assert_eq!(take(result(ErrorCode::MessageTooLarge, -1)).expect("split"), 2);
        assert_eq!(take(result(ErrorCode::None, 40)).expect("written"), 1);
        assert_eq!(take(result(ErrorCode::MessageTooLarge, -1)).expect("split"), 2);
        assert_eq!(take(result(ErrorCode::None, 50)).expect("written"), 1);
        take(result(ErrorCode::MessageTooLarge, -1)).expect_err("a single record");
        let rest = records::Batch::parse(&ready[0].bytes).expect("a batch");
        assert_eq!((rest.header().base_sequence, rest.header().records_count), (9, 1));
        assert!(rest.header().attributes.is_transactional());
        let written = outcome.written[&("t".to_owned(), 0)];
        assert_eq!((written.records, written.first, written.last), (2, 40, 50));
    }

    #[test]
    fn requests_respect_the_size_limit_but_hold_at_least_one_batch() {
        let sizes = [40, 60, 1, 300, 99, 1, 1];
        let batches = sizes.into_iter().zip(0..).map(|(size, index)| batch(index, size)).collect();
        let sent: Vec<Vec<usize>> = pack_requests(batches, 100)
            .iter()
            .map(|request| request.iter().map(|batch| batch.bytes.len()).collect())
            .collect();
        assert_eq!(sent, [vec![40, 60], vec![1], vec![300], vec![99, 1], vec![1]]);
        assert!(pack_requests(Vec::new(), 100).is_empty());
    }

    #[test]
    fn a_response_completes_a_batch_unless_the_error_is_retriable() {
        let mut ready = vec![batch(0, 1), batch(1, 1), batch(2, 1)];
        let mut outcome = SendOutcome::default();
        let result = |index: i32, code| BatchResponse {
            partition: ("t".to_owned(), index),
            code,
            base_offset: 7,
            message: None,
        };
        let responses = vec![
            result(0, ErrorCode::None),
            result(1, ErrorCode::NotLeaderOrFollower),
            result(2, ErrorCode::DuplicateSequenceNumber),
        ];
        let last_error =
            handle_responses(responses, &mut ready, &mut outcome).expect("nothing final");
        assert!(matches!(last_error, Some(ProduceError::Rejected { partition: 1, .. })));
        assert_eq!(ready.len(), 1);
        assert_eq!(outcome.written.len(), 2);
        ready.push(batch(2, 1));
        let last = vec![result(1, ErrorCode::MessageTooLarge), result(2, ErrorCode::None)];
        assert!(handle_responses(last, &mut ready, &mut outcome).is_err());
        assert_eq!(ready.len(), 1, "responses after an error are handled too");
    }
}
