//! A small Kafka client for the simulated network.
//!
//! It provides connections, the few requests that workloads need, and the encoding of values as records.
//! Retries and the interpretation of responses are left to the workloads.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Error, ErrorKind};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteRecordsRequest, FetchRequest, FetchResponse,
    InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse, ProduceRequest,
    ProduceResponse, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use ottla_protocol::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{Batch, BatchBuilder, BatchIter, Codec, Compression, NewRecord};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use turmoil::net::TcpStream;

use crate::history::key_of;
use crate::network::SentBytes;
use crate::payload;

const RESPONSE_BYTES_MAX: usize = 64 << 20;
const PRODUCE_VERSION: i16 = 9;
pub(crate) const FETCH_VERSION: i16 = 12;
/// The ListOffsets timestamps for the log's start and end.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// The ListOffsets timestamps for the leader's first local offset, and for the last uploaded offset.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// The brokers' client port.
pub const PORT: u16 = 9092;

/// One connection; requests may be pipelined.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    correlation: i32,
    /// The bytes sent so far, if they are to be replayed.
    sent: Option<SentBytes>,
    /// `request.timeout.ms`. Overrides the short default timeout of each request.
    pub(crate) request_timeout: Option<Duration>,
}

/// The result of fetching one partition.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub error: ErrorCode,
    pub records: Vec<(i64, u64)>,
    /// The offset after the last record.
    pub next: i64,
    pub high_watermark: i64,
    pub log_start: i64,
}

/// A consumer's isolation level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum Isolation {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

/// An idempotent producer's identity.
#[derive(Clone, Copy, Debug)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// A topic partition.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    pub topic: &'a str,
    pub partition: i32,
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn invalid_data(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidData, error.to_string())
}

/// Runs `work` with a timeout. The simulated network never retransmits a lost message.
///
/// # Errors
/// `TimedOut`, or the error of `work`.
pub async fn with_timeout<T>(
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

impl Connection {
    /// # Errors
    /// A network error or a timeout.
    pub async fn open(host: &str, timeout: Duration) -> io::Result<Self> {
        Self::open_at(host, PORT, timeout).await
    }

    pub(crate) async fn open_at(host: &str, port: u16, timeout: Duration) -> io::Result<Self> {
        let stream = with_timeout(timeout, TcpStream::connect((host, port))).await?;
        Ok(Self { stream, correlation: 0, sent: None, request_timeout: None })
    }

    /// After the delay, replays all bytes sent until then to `host`, on a new connection.
    pub fn replay_after(&mut self, host: String, after: Duration) {
        let sent = SentBytes::default();
        self.sent = Some(sent.clone());
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Err(error) = sent.replay(&format!("{host}:{PORT}")).await {
                tracing::debug!(%error, host, "replaying the request failed");
            }
        });
    }

    /// # Errors
    /// A network error.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> io::Result<()> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(StrBytes::from_static_str("simulation")));
        self.correlation += 1;
        let mut frame = BytesMut::new();
        frame.extend_from_slice(&[0; 4]);
        header.encode(&mut frame, R::header_version(version)).map_err(invalid_data)?;
        request.encode(&mut frame, version).map_err(invalid_data)?;
        let length = u32::try_from(frame.len() - 4).map_err(invalid_data)?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        if let Some(sent) = &self.sent {
            sent.record(&frame);
        }
        self.stream.write_all(&frame).await
    }

    /// Waits for the next response to begin, or for the connection to end, and reads nothing.
    pub(crate) async fn has_response_within(&mut self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.stream.peek(&mut [0])).await.is_ok()
    }

    /// Receives the next response, which must belong to a request of type `R`.
    ///
    /// # Errors
    /// A network error or an invalid response.
    pub async fn receive<R: Request>(&mut self, version: i16) -> io::Result<R::Response> {
        let length = self.stream.read_u32().await? as usize;
        if length > RESPONSE_BYTES_MAX {
            return Err(invalid_data(format!("invalid response length: {length} bytes")));
        }
        let mut result = vec![0; length];
        self.stream.read_exact(&mut result).await?;
        let mut result = Bytes::from(result);
        ResponseHeader::decode(&mut result, R::Response::header_version(version))
            .map_err(invalid_data)?;
        R::Response::decode(&mut result, version).map_err(invalid_data)
    }

    /// # Errors
    /// A network error or a timeout.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        timeout: Duration,
    ) -> io::Result<R::Response> {
        with_timeout(self.request_timeout.unwrap_or(timeout), async {
            self.send(version, request).await?;
            self.receive::<R>(version).await
        })
        .await
    }

    /// # Errors
    /// A network error. An error code is returned as `Ok`.
    pub async fn create_topic(
        &mut self,
        name: &str,
        (partitions, replicas): (i32, i16),
        configs: &[(&str, String)],
    ) -> io::Result<ErrorCode> {
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
            .with_configs(configs.collect());
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
        let response = self.call(5, &request, Duration::from_secs(12)).await?;
        let result = response.topics.first().ok_or(ErrorKind::UnexpectedEof)?;
        Ok(ErrorCode::from_code(result.error_code))
    }

    /// # Errors
    /// A network error.
    pub async fn metadata(&mut self, topic: &str) -> io::Result<MetadataResponse> {
        let requested = MetadataRequestTopic::default().with_name(Some(TopicName(text(topic))));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![requested]))
            .with_allow_auto_topic_creation(false);
        self.call(9, &request, Duration::from_secs(2)).await
    }

    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn init_producer(&mut self) -> io::Result<Producer> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000);
        let response = self.call(3, &request, Duration::from_secs(3)).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(Producer {
                id: ProducerId(response.producer_id.0),
                epoch: ProducerEpoch(response.producer_epoch),
            }),
            code => Err(Error::other(format!("InitProducerId: {code:?}"))),
        }
    }

    /// Sends a batch with acks=all.
    ///
    /// # Errors
    /// A network error.
    pub async fn send_batch(&mut self, target: Target<'_>, batch: Bytes) -> io::Result<()> {
        let data =
            PartitionProduceData::default().with_index(target.partition).with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(TopicName(text(target.topic)))
            .with_partition_data(vec![data]);
        let timeout = self.request_timeout.map_or(5_000, |timeout| timeout.as_millis());
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(i32::try_from(timeout).map_err(invalid_data)?)
            .with_topic_data(vec![topic]);
        self.send(PRODUCE_VERSION, &request).await
    }

    /// Receives the response to [`Self::send_batch`]: error code and base offset.
    ///
    /// # Errors
    /// A network error or a timeout.
    pub async fn receive_ack(&mut self, timeout: Duration) -> io::Result<(ErrorCode, i64)> {
        let response: ProduceResponse =
            with_timeout(timeout, self.receive::<ProduceRequest>(PRODUCE_VERSION)).await?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let result = results.next().ok_or(ErrorKind::UnexpectedEof)?;
        Ok((ErrorCode::from_code(result.error_code), result.base_offset))
    }

    /// Fetches with `read_uncommitted`.
    ///
    /// # Errors
    /// A network error or corrupt records.
    pub async fn fetch(
        &mut self,
        target: Target<'_>,
        from: i64,
        bytes: i32,
    ) -> io::Result<Fetched> {
        self.fetch_as(Isolation::ReadUncommitted, target, from, bytes).await
    }

    /// # Errors
    /// A network error or corrupt records.
    pub async fn fetch_as(
        &mut self,
        isolation: Isolation,
        target: Target<'_>,
        from: i64,
        bytes: i32,
    ) -> io::Result<Fetched> {
        let result = self.fetch_batches(isolation, target, from, bytes).await?;
        let error = ErrorCode::from_code(result.error_code);
        let records = result.records.unwrap_or_default();
        let is_intact = BatchIter::new(&records)
            .all(|batch| batch.is_ok_and(|batch| batch.check_crc().is_ok()));
        assert!(is_intact, "a fetch of {} at {from} returned a damaged batch", target.topic);
        let aborted = result.aborted_transactions.unwrap_or_default();
        let mut aborted: Vec<(i64, i64)> =
            aborted.iter().map(|one| (one.first_offset, one.producer_id.0)).collect();
        // Brokers list aborted transactions in the order in which they ended.
        aborted.sort_unstable();
        let (records, next) = decode_records(target, &records, from, aborted.into())?;
        let (high_watermark, log_start) = (result.high_watermark, result.log_start_offset);
        Ok(Fetched { error, records, next, high_watermark, log_start })
    }

    /// Fetches one partition without decoding its batches.
    pub(crate) async fn fetch_batches(
        &mut self,
        isolation: Isolation,
        target: Target<'_>,
        from: i64,
        bytes: i32,
    ) -> io::Result<PartitionData> {
        let requested = FetchPartition::default()
            .with_partition(target.partition)
            .with_fetch_offset(from)
            .with_partition_max_bytes(bytes);
        let topic = FetchTopic::default()
            .with_topic(TopicName(text(target.topic)))
            .with_partitions(vec![requested]);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_max_bytes(bytes)
            .with_isolation_level(isolation as i8)
            .with_topics(vec![topic]);
        let response: FetchResponse =
            self.call(FETCH_VERSION, &request, Duration::from_secs(3)).await?;
        let mut results = response.responses.into_iter().flat_map(|topic| topic.partitions);
        results.next().ok_or_else(|| ErrorKind::UnexpectedEof.into())
    }

    /// The log start offset.
    ///
    /// # Errors
    /// A network error, or an error code in the response.
    pub async fn earliest(&mut self, target: Target<'_>) -> io::Result<i64> {
        self.offset_at(target, EARLIEST).await
    }

    /// The high watermark. A leader never reports a lower one than an earlier leader did.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn latest(&mut self, target: Target<'_>) -> io::Result<i64> {
        self.offset_at(target, LATEST).await
    }

    /// The end offset for this isolation level.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn latest_as(&mut self, isolation: Isolation, target: Target<'_>) -> io::Result<i64> {
        self.offset_as(isolation, target, LATEST).await
    }

    /// The epoch in which this node leads the partition.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn leader_epoch(&mut self, target: Target<'_>) -> io::Result<i32> {
        Ok(self.list_offsets(Isolation::ReadUncommitted, target, LATEST).await?.leader_epoch)
    }

    /// The leader's local log start offset and the end of the uploaded offsets, queried in this order.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn tier_offsets(&mut self, target: Target<'_>) -> io::Result<(i64, i64)> {
        let local_start = self.offset_at(target, EARLIEST_LOCAL).await?;
        Ok((local_start, self.offset_at(target, LATEST_TIERED).await? + 1))
    }

    async fn offset_at(&mut self, target: Target<'_>, timestamp: i64) -> io::Result<i64> {
        self.offset_as(Isolation::ReadUncommitted, target, timestamp).await
    }

    async fn offset_as(
        &mut self,
        isolation: Isolation,
        target: Target<'_>,
        timestamp: i64,
    ) -> io::Result<i64> {
        Ok(self.list_offsets(isolation, target, timestamp).await?.offset)
    }

    async fn list_offsets(
        &mut self,
        isolation: Isolation,
        target: Target<'_>,
        timestamp: i64,
    ) -> io::Result<ListOffsetsPartitionResponse> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(target.partition)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(TopicName(text(target.topic)))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(isolation as i8)
            .with_topics(vec![topic]);
        // Version 9 is the first that supports both tiered storage timestamps.
        let version = if timestamp < EARLIEST { 9 } else { 5 };
        let response = self.call(version, &request, Duration::from_secs(3)).await?;
        let mut results = response.topics.into_iter().flat_map(|topic| topic.partitions);
        let result = results.next().ok_or(ErrorKind::UnexpectedEof)?;
        match ErrorCode::from_code(result.error_code) {
            ErrorCode::None => Ok(result),
            code => Err(Error::other(format!("ListOffsets: {code:?}"))),
        }
    }

    /// # Errors
    /// A network error. An error code is returned as `Ok`.
    pub async fn delete_records(
        &mut self,
        target: Target<'_>,
        before: i64,
    ) -> io::Result<ErrorCode> {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(target.partition)
            .with_offset(before);
        let topic = DeleteRecordsTopic::default()
            .with_name(TopicName(text(target.topic)))
            .with_partitions(vec![partition]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
        let response = self.call(2, &request, Duration::from_secs(3)).await?;
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        let result = results.next().ok_or(ErrorKind::UnexpectedEof)?;
        Ok(ErrorCode::from_code(result.error_code))
    }
}

/// Whether records have keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys {
    Without,
    /// Each key is derived from the value by [`key_of`].
    With,
}

/// Encodes these values as a batch of an idempotent producer, starting at `sequence`.
///
/// # Errors
/// The batch cannot be built.
pub fn encode_batch(
    target: Target<'_>,
    values: &[u64],
    keys: Keys,
    producer: Producer,
    sequence: i32,
) -> io::Result<Bytes> {
    build_batch(builder(producer, sequence), target, values, keys)
}

/// As [`encode_batch`], with the transactional flag.
///
/// # Errors
/// The batch cannot be built.
pub fn encode_transactional_batch(
    target: Target<'_>,
    values: &[u64],
    producer: Producer,
    sequence: i32,
) -> io::Result<Bytes> {
    build_batch(builder(producer, sequence).with_transactional(), target, values, Keys::Without)
}

/// A batch with keys, whose codec follows from its sequence number.
pub(crate) fn encode_with_any_codec(
    target: Target<'_>,
    values: &[u64],
    producer: Producer,
    sequence: i32,
) -> io::Result<Bytes> {
    let codec =
        [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd].get(sequence as usize % 8).copied();
    let builder =
        BatchBuilder::new(codec.map_or(Compression::NONE, |codec| Compression::new(codec, None)));
    build_batch(
        builder.with_producer(producer.id, producer.epoch, sequence),
        target,
        values,
        Keys::With,
    )
}

fn builder(producer: Producer, sequence: i32) -> BatchBuilder {
    BatchBuilder::new(Compression::default()).with_producer(producer.id, producer.epoch, sequence)
}

fn build_batch(
    mut batch: BatchBuilder,
    target: Target<'_>,
    values: &[u64],
    keys: Keys,
) -> io::Result<Bytes> {
    for value in values {
        let (bytes, key) = (payload::encode(target, *value), key_of(*value).to_be_bytes());
        // A fixed timestamp, because a retried batch must be identical.
        let record = NewRecord::at(Timestamp(1_700_000_000_000));
        let key = (keys == Keys::With).then_some(&key[..]);
        batch.push(NewRecord { key, value: Some(&bytes), ..record }).map_err(invalid_data)?;
    }
    batch.build().map_err(invalid_data)
}

/// A record's maximum size in a log: a whole batch header, the record's fields and its payload.
pub(crate) const RECORD_BYTES_MAX: u64 = 61 + 16 + payload::BYTES as u64;

/// Returns the records from offset `from` on, and the next offset. Like real clients, it keeps the batches
/// before a corrupt one, and skips the `aborted` transactions (first offset and producer id).
pub(crate) fn decode_records(
    target: Target<'_>,
    mut bytes: &[u8],
    from: i64,
    mut aborted: VecDeque<(i64, i64)>,
) -> io::Result<(Vec<(i64, u64)>, i64)> {
    let mut records = Vec::new();
    let mut aborting = BTreeSet::new();
    let mut next = from;
    while let Ok(batch) = Batch::parse(bytes) {
        let header = batch.header();
        match batch.check_crc() {
            Err(error) if next == from => return Err(invalid_data(error)),
            Err(_) => break,
            Ok(()) => {}
        }
        bytes = bytes.get(batch.bytes().len()..).unwrap_or_default();
        next = header.base_offset.0 + i64::from(header.last_offset_delta) + 1;
        while aborted.front().is_some_and(|(first, _)| *first <= header.base_offset.0) {
            aborting.extend(aborted.pop_front().map(|(_, producer)| producer));
        }
        if header.attributes.is_control() {
            // A commit or abort marker ends its producer's transaction.
            aborting.remove(&header.producer_id.0);
            continue;
        }
        if header.attributes.is_transactional() && aborting.contains(&header.producer_id.0) {
            continue;
        }
        let read = batch.records(RESPONSE_BYTES_MAX).map_err(invalid_data)?;
        for record in &read {
            let record = record.map_err(invalid_data)?;
            if record.offset.0 >= from {
                let value = payload::decode(target, payload::of(&record));
                records.push((record.offset.0, value));
            }
        }
    }
    Ok((records, next))
}
