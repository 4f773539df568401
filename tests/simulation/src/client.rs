//! A small client of Kafka's protocol over the simulated network.
//!
//! Owns: connections, frames, the few requests that workloads send, values in records. Never: retries,
//! or what a workload makes of an answer.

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
use ottla_protocol::records::{Batch, BatchBuilder, Compression, NewRecord};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use turmoil::net::TcpStream;

use crate::history::key_of;
use crate::network::Said;
use crate::payload;

const RESPONSE_BYTES_MAX: usize = 64 << 20;
const PRODUCE_VERSION: i16 = 9;
pub(crate) const FETCH_VERSION: i16 = 12;
/// ListOffsets' questions for the log's start and end.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// And those about two tiers: the first offset on the leader's disk, and the last one that the other has.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// Where brokers listen.
pub const PORT: u16 = 9092;

/// One connection; requests may be pipelined.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    correlation: i32,
    /// What was sent, where it is to come again.
    said: Option<Said>,
    /// `request.timeout.ms`, in place of the short timeout that each request has by itself.
    pub(crate) request_timeout: Option<Duration>,
}

/// What a fetch of one partition came to.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub error: ErrorCode,
    pub records: Vec<(i64, u64)>,
    /// Behind the last record.
    pub next: i64,
    pub high_watermark: i64,
    pub log_start: i64,
}

/// What a reader wants to see of transactions.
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

/// Which partition, of which topic.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    pub topic: &'a str,
    pub partition: i32,
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn broken(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidData, error.to_string())
}

/// Gives `work` this long: on this network a lost message is never sent again.
///
/// # Errors
/// `TimedOut`, or those of the work.
pub async fn within<T>(
    deadline: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(deadline, work).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

impl Connection {
    /// # Errors
    /// Those of the network, and a timeout.
    pub async fn open(host: &str, deadline: Duration) -> io::Result<Self> {
        let stream = within(deadline, TcpStream::connect((host, PORT))).await?;
        Ok(Self { stream, correlation: 0, said: None, request_timeout: None })
    }

    /// All that is sent until `after` comes again then, to `host`, on a connection of its own.
    pub fn repeat_after(&mut self, host: String, after: Duration) {
        let said = Said::default();
        self.said = Some(said.clone());
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Err(error) = said.repeat(&format!("{host}:{PORT}")).await {
                tracing::debug!(%error, host, "nothing is repeated");
            }
        });
    }

    /// # Errors
    /// Those of the network.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> io::Result<()> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(StrBytes::from_static_str("simulation")));
        self.correlation += 1;
        let mut frame = BytesMut::new();
        frame.extend_from_slice(&[0; 4]);
        header.encode(&mut frame, R::header_version(version)).map_err(broken)?;
        request.encode(&mut frame, version).map_err(broken)?;
        let length = u32::try_from(frame.len() - 4).map_err(broken)?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        if let Some(said) = &self.said {
            said.note(&frame);
        }
        self.stream.write_all(&frame).await
    }

    /// The next response, of a request of this type.
    ///
    /// # Errors
    /// Those of the network, and bytes that are no such response.
    pub async fn receive<R: Request>(&mut self, version: i16) -> io::Result<R::Response> {
        let length = self.stream.read_u32().await? as usize;
        if length > RESPONSE_BYTES_MAX {
            return Err(broken(format!("a response of {length} bytes")));
        }
        let mut answer = vec![0; length];
        self.stream.read_exact(&mut answer).await?;
        let mut answer = Bytes::from(answer);
        ResponseHeader::decode(&mut answer, R::Response::header_version(version))
            .map_err(broken)?;
        R::Response::decode(&mut answer, version).map_err(broken)
    }

    /// # Errors
    /// Those of the network, and a timeout.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        deadline: Duration,
    ) -> io::Result<R::Response> {
        within(self.request_timeout.unwrap_or(deadline), async {
            self.send(version, request).await?;
            self.receive::<R>(version).await
        })
        .await
    }

    /// # Errors
    /// Those of the network; an error code is `Ok`.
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
        let answer = response.topics.first().ok_or(ErrorKind::UnexpectedEof)?;
        Ok(ErrorCode::from_code(answer.error_code))
    }

    /// # Errors
    /// Those of the network.
    pub async fn metadata(&mut self, topic: &str) -> io::Result<MetadataResponse> {
        let asked = MetadataRequestTopic::default().with_name(Some(TopicName(text(topic))));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![asked]))
            .with_allow_auto_topic_creation(false);
        self.call(9, &request, Duration::from_secs(2)).await
    }

    /// # Errors
    /// Those of the network, and an error code.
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
    /// Those of the network.
    pub async fn send_batch(&mut self, to: Target<'_>, batch: Bytes) -> io::Result<()> {
        let data =
            PartitionProduceData::default().with_index(to.partition).with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(TopicName(text(to.topic)))
            .with_partition_data(vec![data]);
        let timeout = self.request_timeout.map_or(5_000, |timeout| timeout.as_millis());
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(i32::try_from(timeout).map_err(broken)?)
            .with_topic_data(vec![topic]);
        self.send(PRODUCE_VERSION, &request).await
    }

    /// The answer to [`Self::send_batch`]: error and base offset.
    ///
    /// # Errors
    /// Those of the network, and a timeout.
    pub async fn receive_ack(&mut self, deadline: Duration) -> io::Result<(ErrorCode, i64)> {
        let response: ProduceResponse =
            within(deadline, self.receive::<ProduceRequest>(PRODUCE_VERSION)).await?;
        let mut answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let answer = answers.next().ok_or(ErrorKind::UnexpectedEof)?;
        Ok((ErrorCode::from_code(answer.error_code), answer.base_offset))
    }

    /// All that is committed, transactions or not.
    ///
    /// # Errors
    /// Those of the network, and records that are damaged.
    pub async fn fetch(&mut self, of: Target<'_>, from: i64, bytes: i32) -> io::Result<Fetched> {
        self.fetch_as(Isolation::ReadUncommitted, of, from, bytes).await
    }

    /// # Errors
    /// Those of the network, and records that are damaged.
    pub async fn fetch_as(
        &mut self,
        isolation: Isolation,
        of: Target<'_>,
        from: i64,
        bytes: i32,
    ) -> io::Result<Fetched> {
        let answer = self.fetch_batches(isolation, of, from, bytes).await?;
        let error = ErrorCode::from_code(answer.error_code);
        let records = answer.records.unwrap_or_default();
        let aborted = answer.aborted_transactions.unwrap_or_default();
        let mut aborted: Vec<(i64, i64)> =
            aborted.iter().map(|one| (one.first_offset, one.producer_id.0)).collect();
        // Brokers name them in the order of their ends.
        aborted.sort_unstable();
        let (records, next) = records_of(of, &records, from, aborted.into())?;
        let (high_watermark, log_start) = (answer.high_watermark, answer.log_start_offset);
        Ok(Fetched { error, records, next, high_watermark, log_start })
    }

    /// The same as it comes.
    pub(crate) async fn fetch_batches(
        &mut self,
        isolation: Isolation,
        of: Target<'_>,
        from: i64,
        bytes: i32,
    ) -> io::Result<PartitionData> {
        let asked = FetchPartition::default()
            .with_partition(of.partition)
            .with_fetch_offset(from)
            .with_partition_max_bytes(bytes);
        let topic = FetchTopic::default()
            .with_topic(TopicName(text(of.topic)))
            .with_partitions(vec![asked]);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_max_bytes(bytes)
            .with_isolation_level(isolation as i8)
            .with_topics(vec![topic]);
        let response: FetchResponse =
            self.call(FETCH_VERSION, &request, Duration::from_secs(3)).await?;
        let mut answers = response.responses.into_iter().flat_map(|topic| topic.partitions);
        answers.next().ok_or_else(|| ErrorKind::UnexpectedEof.into())
    }

    /// Where the log begins.
    ///
    /// # Errors
    /// Those of the network, and an error code.
    pub async fn earliest(&mut self, of: Target<'_>) -> io::Result<i64> {
        self.offset_at(of, EARLIEST).await
    }

    /// Where the log ends: its high watermark, which no leader says to be lower than another did.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn latest(&mut self, of: Target<'_>) -> io::Result<i64> {
        self.offset_at(of, LATEST).await
    }

    /// How far a reader of this isolation could read now.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn latest_as(&mut self, isolation: Isolation, of: Target<'_>) -> io::Result<i64> {
        self.offset_as(isolation, of, LATEST).await
    }

    /// The epoch in which this node leads the partition.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn epoch(&mut self, of: Target<'_>) -> io::Result<i32> {
        Ok(self.place_as(Isolation::ReadUncommitted, of, LATEST).await?.leader_epoch)
    }

    /// Where the leader's own disk begins, and then up to where the second tier has everything.
    ///
    /// # Errors
    /// As [`Self::earliest`].
    pub async fn tiers(&mut self, of: Target<'_>) -> io::Result<(i64, i64)> {
        let begins = self.offset_at(of, EARLIEST_LOCAL).await?;
        Ok((begins, self.offset_at(of, LATEST_TIERED).await? + 1))
    }

    async fn offset_at(&mut self, of: Target<'_>, timestamp: i64) -> io::Result<i64> {
        self.offset_as(Isolation::ReadUncommitted, of, timestamp).await
    }

    async fn offset_as(
        &mut self,
        isolation: Isolation,
        of: Target<'_>,
        timestamp: i64,
    ) -> io::Result<i64> {
        Ok(self.place_as(isolation, of, timestamp).await?.offset)
    }

    async fn place_as(
        &mut self,
        isolation: Isolation,
        of: Target<'_>,
        timestamp: i64,
    ) -> io::Result<ListOffsetsPartitionResponse> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(of.partition)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(TopicName(text(of.topic)))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(isolation as i8)
            .with_topics(vec![topic]);
        // The first version that knows both tiers.
        let version = if timestamp < EARLIEST { 9 } else { 5 };
        let response = self.call(version, &request, Duration::from_secs(3)).await?;
        let mut answers = response.topics.into_iter().flat_map(|topic| topic.partitions);
        let answer = answers.next().ok_or(ErrorKind::UnexpectedEof)?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => Ok(answer),
            code => Err(Error::other(format!("ListOffsets: {code:?}"))),
        }
    }

    /// # Errors
    /// Those of the network; an error code is `Ok`.
    pub async fn delete_records(&mut self, of: Target<'_>, before: i64) -> io::Result<ErrorCode> {
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(of.partition)
            .with_offset(before);
        let topic = DeleteRecordsTopic::default()
            .with_name(TopicName(text(of.topic)))
            .with_partitions(vec![partition]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000);
        let response = self.call(2, &request, Duration::from_secs(3)).await?;
        let mut answers = response.topics.iter().flat_map(|topic| &topic.partitions);
        let answer = answers.next().ok_or(ErrorKind::UnexpectedEof)?;
        Ok(ErrorCode::from_code(answer.error_code))
    }
}

/// Whether records have keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys {
    Without,
    /// Each has that of its value: [`key_of`].
    With,
}

/// A batch of these values, which an idempotent producer sends from `sequence` on.
///
/// # Errors
/// Values that do not make a batch.
pub fn batch_of(
    to: Target<'_>,
    values: &[u64],
    keys: Keys,
    producer: Producer,
    sequence: i32,
) -> io::Result<Bytes> {
    filled(builder(producer, sequence), to, values, keys)
}

/// As [`batch_of`], as a part of the producer's transaction.
///
/// # Errors
/// Values that do not make a batch.
pub fn transactional_batch_of(
    to: Target<'_>,
    values: &[u64],
    producer: Producer,
    sequence: i32,
) -> io::Result<Bytes> {
    filled(builder(producer, sequence).with_transactional(), to, values, Keys::Without)
}

fn builder(producer: Producer, sequence: i32) -> BatchBuilder {
    BatchBuilder::new(Compression::default()).with_producer(producer.id, producer.epoch, sequence)
}

fn filled(
    mut batch: BatchBuilder,
    to: Target<'_>,
    values: &[u64],
    keys: Keys,
) -> io::Result<Bytes> {
    for value in values {
        let (bytes, key) = (payload::encode(to, *value), key_of(*value).to_be_bytes());
        // Not of the host's clock: a batch that is sent again must be the same.
        let record = NewRecord::at(Timestamp(1_700_000_000_000));
        let key = (keys == Keys::With).then_some(&key[..]);
        batch.push(NewRecord { key, value: Some(&bytes), ..record }).map_err(broken)?;
    }
    batch.build().map_err(broken)
}

/// The most that a record takes in a log: the header of a batch of its own, its own fields, and its payload.
pub(crate) const RECORD_BYTES_MAX: u64 = 61 + 16 + payload::BYTES as u64;

/// Records from `from` on, and the offset behind the last. What comes before damage is taken, as clients do,
/// and what belongs to one of the aborted transactions (first offset and producer) is left out.
pub(crate) fn records_of(
    of: Target<'_>,
    mut bytes: &[u8],
    from: i64,
    mut aborted: VecDeque<(i64, i64)>,
) -> io::Result<(Vec<(i64, u64)>, i64)> {
    let mut records = Vec::new();
    let mut aborting = BTreeSet::new();
    let mut next = from;
    while let Ok(batch) = Batch::parse(bytes) {
        let header = batch.header();
        // As every client does: a broker may hand out what rotted, nobody may take it.
        match batch.check_crc() {
            Err(error) if next == from => return Err(broken(error)),
            Err(_) => break,
            Ok(()) => {}
        }
        bytes = bytes.get(batch.bytes().len()..).unwrap_or_default();
        next = header.base_offset.0 + i64::from(header.last_offset_delta) + 1;
        while aborted.front().is_some_and(|(first, _)| *first <= header.base_offset.0) {
            aborting.extend(aborted.pop_front().map(|(_, producer)| producer));
        }
        if header.attributes.is_control() {
            // A marker ends its producer's transaction, whichever it is.
            aborting.remove(&header.producer_id.0);
            continue;
        }
        if header.attributes.is_transactional() && aborting.contains(&header.producer_id.0) {
            continue;
        }
        let read = batch.records(RESPONSE_BYTES_MAX).map_err(broken)?;
        for record in &read {
            let record = record.map_err(broken)?;
            if record.offset.0 >= from {
                let value = payload::decode(of, record.value.unwrap_or_default());
                records.push((record.offset.0, value));
            }
        }
    }
    Ok((records, next))
}
