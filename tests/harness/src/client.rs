//! A minimal Kafka client, so that tests can create topics, produce and read records without a client
//! library.
//!
//! It sends one request per connection and does no batching. It retries only to find or reach a leader or the
//! controller. It needs no login, but has no access to broker internals.

use std::io::{Error, ErrorKind};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, BrokerId, FetchRequest, ListOffsetsRequest, MetadataRequest, ProduceRequest,
    RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use ottla_faults::{ControlSocket, Privilege, TESTKIT_CLIENT_ID};
use ottla_protocol::ErrorCode;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{Batch, BatchBuilder, Compression, NewRecord};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::error::HarnessError;

const RESPONSE_BYTES_MAX: usize = 128 << 20;
const FETCH_BYTES_MAX: i32 = 8 << 20;
const TIMEOUT_MS: i32 = 30_000;

/// A record as it was read back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestRecord {
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Sends one request on a new connection and reads the response.
pub(crate) async fn send_request<R: Request>(
    bootstrap: &str,
    version: i16,
    request: &R,
) -> Result<R::Response, Error> {
    let invalid_data = |error| Error::new(ErrorKind::InvalidData, format!("{error}"));
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_client_id(Some(StrBytes::from_static_str(TESTKIT_CLIENT_ID)));
    let mut frame = BytesMut::new();
    header.encode(&mut frame, R::header_version(version)).map_err(invalid_data)?;
    request.encode(&mut frame, version).map_err(invalid_data)?;

    // Where an anonymous client can connect, the ACLs for its records apply to these too.
    let privilege = match ApiKey::try_from(R::KEY) {
        Ok(ApiKey::Produce | ApiKey::Fetch) => Privilege::OnSecuredListeners,
        _ => Privilege::Everywhere,
    };
    let mut stream = ControlSocket::connect(bootstrap, privilege).await?;
    let length = u32::try_from(frame.len()).map_err(|_| ErrorKind::InvalidInput)?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(&frame).await?;
    let length = stream.read_u32().await? as usize;
    if length > RESPONSE_BYTES_MAX {
        return Err(Error::new(
            ErrorKind::InvalidData,
            format!("the response is too large: {length} bytes"),
        ));
    }
    let mut response = vec![0; length];
    stream.read_exact(&mut response).await?;
    let mut response = Bytes::from(response);
    ResponseHeader::decode(&mut response, R::Response::header_version(version))
        .map_err(invalid_data)?;
    R::Response::decode(&mut response, version).map_err(invalid_data)
}

/// Appends records to one partition with acks=all and returns the first one's offset.
pub(crate) async fn produce(
    bootstrap: &str,
    (topic, partition): (&str, i32),
    records: &[(&[u8], &[u8])],
) -> Result<i64, HarnessError> {
    let mut batch = BatchBuilder::new(Compression::default());
    for (key, value) in records {
        let record = NewRecord::at(Timestamp(now_ms()));
        let record = NewRecord { key: Some(key), value: Some(value), ..record };
        batch.push(record).map_err(|e| Error::new(ErrorKind::InvalidInput, e))?;
    }
    let batch = batch.build().map_err(|e| Error::new(ErrorKind::InvalidInput, e))?;
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS).with_topic_data(vec![
            TopicProduceData::default()
                .with_name(TopicName(text(topic)))
                .with_partition_data(vec![data]),
        ]);
    let response = send_request(bootstrap, 9, &request).await?;
    let mut results = response.responses.iter().flat_map(|r| &r.partition_responses);
    let result = results.next().ok_or(ErrorKind::UnexpectedEof).map_err(Error::from)?;
    check_error("Produce", topic, result.error_code)?;
    Ok(result.base_offset)
}

/// How long to wait for a partition leader or an active controller.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

async fn metadata(
    bootstrap: &str,
    topic: Option<&str>,
) -> Result<kafka_protocol::messages::MetadataResponse, Error> {
    let named = |name: &str| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
    let request = MetadataRequest::default()
        .with_topics(Some(topic.map(named).into_iter().collect()))
        .with_allow_auto_topic_creation(false);
    send_request(bootstrap, 9, &request).await
}

/// Waits until a partition has a leader, and returns its id and address.
pub(crate) async fn leader(
    bootstrap: &str,
    topic: &str,
    partition: i32,
) -> Result<(i32, String), HarnessError> {
    let began = Instant::now();
    loop {
        let metadata = metadata(bootstrap, Some(topic)).await?;
        let found = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let leader_broker = found
            .filter(|entry| entry.partition_index == partition && entry.leader_id.0 >= 0)
            .find_map(|entry| {
                metadata.brokers.iter().find(|broker| broker.node_id == entry.leader_id)
            });
        if let Some(broker) = leader_broker {
            return Ok((broker.node_id.0, format!("{}:{}", &*broker.host, broker.port)));
        }
        if began.elapsed() > LEADER_TIMEOUT {
            let (request, topic) = ("Metadata", topic.to_owned());
            return Err(HarnessError::Refused {
                request,
                topic,
                code: ErrorCode::LeaderNotAvailable,
            });
        }
        // Paces a poll of the brokers.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until there is an active controller, and returns its id.
pub(crate) async fn controller(bootstrap: &str) -> Result<i32, HarnessError> {
    let began = Instant::now();
    loop {
        let id = metadata(bootstrap, None).await?.controller_id.0;
        if id >= 0 {
            return Ok(id);
        }
        if began.elapsed() > LEADER_TIMEOUT {
            let (request, topic) = ("Metadata", String::new());
            return Err(HarnessError::Refused { request, topic, code: ErrorCode::NotController });
        }
        // Paces a poll of the brokers.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Like [`produce`], but finds the leader and retries on retriable errors until the timeout.
pub(crate) async fn produce_to_leader(
    bootstrap: &str,
    (topic, partition): (&str, i32),
    records: &[(&[u8], &[u8])],
) -> Result<i64, HarnessError> {
    let began = Instant::now();
    loop {
        let (_, address) = leader(bootstrap, topic, partition).await?;
        let error = match produce(&address, (topic, partition), records).await {
            Ok(offset) => return Ok(offset),
            Err(error) => error,
        };
        let is_retriable = match &error {
            HarnessError::Refused { code, .. } => code.retriable(),
            HarnessError::Connection(_) => true,
            _ => false,
        };
        if !is_retriable || began.elapsed() > LEADER_TIMEOUT {
            return Err(error);
        }
        // Paces a poll of the brokers.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads all records of a topic, partition by partition, up to the high watermark.
pub(crate) async fn records(bootstrap: &str, topic: &str) -> Result<Vec<TestRecord>, HarnessError> {
    let metadata = metadata(bootstrap, Some(topic)).await?;
    let mut all = Vec::new();
    for found in &metadata.topics {
        check_error("Metadata", topic, found.error_code)?;
        let mut partitions: Vec<i32> = found.partitions.iter().map(|p| p.partition_index).collect();
        partitions.sort_unstable();
        for partition in partitions {
            let (_, address) = leader(bootstrap, topic, partition).await?;
            read_partition(&address, topic, partition, &mut all).await?;
        }
    }
    Ok(all)
}

async fn read_partition(
    bootstrap: &str,
    topic: &str,
    partition: i32,
    all: &mut Vec<TestRecord>,
) -> Result<(), HarnessError> {
    let mut offset = 0;
    loop {
        let requested = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(FETCH_BYTES_MAX);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_bytes(FETCH_BYTES_MAX)
            .with_topics(vec![
                FetchTopic::default()
                    .with_topic(TopicName(text(topic)))
                    .with_partitions(vec![requested]),
            ]);
        let response = send_request(bootstrap, 11, &request).await?;
        let mut results = response.responses.into_iter().flat_map(|r| r.partitions);
        let result = results.next().ok_or(ErrorKind::UnexpectedEof).map_err(Error::from)?;
        if ErrorCode::from_code(result.error_code) == ErrorCode::OffsetOutOfRange && offset == 0 {
            offset = log_start(bootstrap, topic, partition).await?;
            if offset > 0 {
                continue;
            }
        }
        check_error("Fetch", topic, result.error_code)?;
        let before = offset;
        let bytes = result.records.unwrap_or_default();
        offset = read_batches(&bytes, partition, offset, all)?;
        if offset >= result.high_watermark || offset == before {
            return Ok(());
        }
    }
}

/// The partition's log start offset.
async fn log_start(bootstrap: &str, topic: &str, partition: i32) -> Result<i64, HarnessError> {
    const EARLIEST: i64 = -2;
    let requested =
        ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(EARLIEST);
    let topics = ListOffsetsTopic::default()
        .with_name(TopicName(text(topic)))
        .with_partitions(vec![requested]);
    let request =
        ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topics]);
    let response = send_request(bootstrap, 5, &request).await?;
    let mut results = response.topics.into_iter().flat_map(|topic| topic.partitions);
    let result = results.next().ok_or(ErrorKind::UnexpectedEof).map_err(Error::from)?;
    check_error("ListOffsets", topic, result.error_code)?;
    Ok(result.offset)
}

/// Appends the records from `offset` onwards to `all`, and returns the next offset to fetch.
fn read_batches(
    mut bytes: &[u8],
    partition: i32,
    offset: i64,
    all: &mut Vec<TestRecord>,
) -> Result<i64, Error> {
    let invalid_data =
        |e: &dyn std::error::Error| Error::new(ErrorKind::InvalidData, e.to_string());
    let mut next = offset;
    while let Ok(batch) = Batch::parse(bytes) {
        let header = batch.header();
        bytes = bytes.get(batch.bytes().len()..).unwrap_or_default();
        next = header.base_offset.0 + i64::from(header.last_offset_delta) + 1;
        if header.attributes.is_control() {
            continue;
        }
        let records = batch.records(RESPONSE_BYTES_MAX).map_err(|e| invalid_data(&e))?;
        for record in &records {
            let record = record.map_err(|e| invalid_data(&e))?;
            if record.offset.0 >= offset {
                all.push(TestRecord {
                    partition,
                    offset: record.offset.0,
                    timestamp: record.timestamp.0,
                    key: record.key.map(<[u8]>::to_vec),
                    value: record.value.map(<[u8]>::to_vec),
                });
            }
        }
    }
    Ok(next)
}

fn check_error(request: &'static str, topic: &str, code: i16) -> Result<(), HarnessError> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(HarnessError::Refused { request, topic: topic.to_owned(), code }),
    }
}

fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
