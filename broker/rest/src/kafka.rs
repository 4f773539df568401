//! Sends the user's Kafka requests, and finds a topic's partitions and offsets with them.

use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse,
};
use kafka_protocol::protocol::Request;
use ottla_client::text;
use ottla_platform::clock::Clock;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, NodeId};
use ottla_replication::workers;
use ottla_user_client::{ResponseSize, UserRequest, frame};

use crate::error::{Code, RestError};
use crate::host::{Session, Usage};

pub(crate) const CONSUMER_REPLICA_ID: i32 = -1;
pub(crate) const READ_COMMITTED: i8 = 1;
/// How long a request is retried. Load balancers and clients often give up after 30 seconds.
pub(crate) const RETRY_TIME: Duration = Duration::from_secs(25);
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A topic that was just created through another broker may not be known here yet.
const NEW_TOPIC_WAIT: Duration = Duration::from_millis(200);
const CREATION_WAIT: Duration = Duration::from_secs(10);
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Work on more bytes leaves the runtime's workers.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// All requests share one key of [`workers::computation_permit`], and so half of the permits.
const COMPUTATION_KEY: u128 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Fail,
    Create,
}

/// The timestamps that ListOffsets takes for them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OffsetKind {
    Earliest = -2,
    LastStable = -1,
}

/// The Kafka client of one HTTP request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Kafka<'a> {
    pub(crate) session: &'a dyn Session,
    pub(crate) clock: &'a Clock,
    /// Nothing is retried or awaited after it.
    pub(crate) deadline: MonoTime,
}

impl Kafka<'_> {
    pub(crate) fn time_left(&self) -> Duration {
        self.deadline.since(self.clock.mono())
    }

    /// Sends a request to a broker, or with `None` to this one.
    pub(crate) async fn call<Q: Request>(
        &self,
        node: Option<i32>,
        request: Q,
    ) -> Result<Q::Response, RestError> {
        let response = self.call_with(node, request, ResponseSize::Small).await?;
        response.ok_or_else(|| RestError::unavailable("the broker sent no response"))
    }

    /// Returns `None` for a response that exceeds [`ResponseSize::EmptyAbove`].
    pub(crate) async fn call_with<Q: Request>(
        &self,
        node: Option<i32>,
        request: Q,
        response: ResponseSize,
    ) -> Result<Option<Q::Response>, RestError> {
        let api_version = version_of(Q::KEY);
        let mut body = BytesMut::with_capacity(request.compute_size(api_version).unwrap_or(0));
        request.encode(&mut body, api_version).map_err(RestError::invalid)?;
        drop(request);
        let request = UserRequest {
            node: node.map(NodeId),
            api_key: Q::KEY,
            api_version,
            body: body.freeze(),
            response,
        };
        let sent = self.clock.timeout(self.time_left(), self.session.send(request)).await;
        let frame =
            sent.unwrap_or_else(|| Err("the request timed out".to_owned())).map_err(|cause| {
                match node {
                    Some(node) => {
                        RestError::unavailable(format!("broker {node} did not respond: {cause}"))
                    }
                    None => RestError::unavailable(cause),
                }
            })?;
        if frame.is_empty() {
            return Ok(None);
        }
        let (_, response) = frame::decode(frame, api_version).map_err(RestError::unavailable)?;
        Ok(Some(response))
    }

    /// Turns the error code of a response to this API into a result.
    pub(crate) fn check(
        &self,
        api: ApiKey,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), RestError> {
        let code = ErrorCode::from_code(code);
        if code == ErrorCode::None {
            return Ok(());
        }
        self.session.record(Usage::Error { api_key: api as i16, code });
        Err(RestError::from_kafka(code, message))
    }

    pub(crate) fn backoff() -> Backoff {
        Backoff::new(BACKOFF_MIN, BACKOFF_MAX)
    }

    /// Waits before a retry. Returns false if no time would be left for it.
    pub(crate) async fn pause(&self, backoff: &mut Backoff) -> bool {
        let end = self.clock.mono().plus(backoff.advance());
        let has_time = end.plus(BACKOFF_MAX) < self.deadline;
        if has_time {
            self.clock.sleep_until(end).await;
        }
        has_time
    }

    /// With `None`, the metadata of all topics.
    pub(crate) async fn metadata(
        &self,
        topics: Option<&[&str]>,
        if_missing: IfMissing,
    ) -> Result<MetadataResponse, RestError> {
        let named =
            |name: &&str| MetadataRequestTopic::default().with_name(Some(text(name).into()));
        let request = MetadataRequest::default()
            .with_topics(topics.map(|names| names.iter().map(named).collect()))
            .with_allow_auto_topic_creation(if_missing == IfMissing::Create);
        self.call(None, request).await
    }

    /// A topic whose partitions are in the order of their indexes.
    pub(crate) async fn topic(
        &self,
        name: &str,
        if_missing: IfMissing,
    ) -> Result<MetadataResponseTopic, RestError> {
        let missing = |cause: &str| RestError::new(Code::NO_TOPIC, cause);
        if name.len() > TOPIC_NAME_BYTES_MAX {
            return Err(missing("a topic's name has at most 249 characters"));
        }
        let wait = if if_missing == IfMissing::Create { CREATION_WAIT } else { NEW_TOPIC_WAIT };
        let known_by = self.clock.mono().plus(wait);
        let mut backoff = Self::backoff();
        let mut may_be_refused = if_missing == IfMissing::Create;
        loop {
            let response = self.metadata(Some(&[name]), if_missing).await?;
            let mut topic = response.topics.into_iter().next().unwrap_or_default();
            let code = ErrorCode::from_code(topic.error_code);
            if code == ErrorCode::None && !topic.partitions.is_empty() {
                topic.partitions.sort_by_key(|partition| partition.partition_index);
                return Ok(topic);
            }
            if code == ErrorCode::UnknownTopicOrPartition && std::mem::take(&mut may_be_refused) {
                self.check_creatable(name).await?;
            }
            let may_appear = code == ErrorCode::None || code.retriable();
            if may_appear && self.clock.mono() < known_by && self.pause(&mut backoff).await {
                continue;
            }
            let error = self.check(ApiKey::Metadata, topic.error_code, None).err();
            return Err(match (code, error) {
                (ErrorCode::UnknownTopicOrPartition, _) if if_missing == IfMissing::Create => {
                    RestError::unavailable(format!("topic {name} could not be created yet"))
                }
                (ErrorCode::InvalidTopicException, _) => missing("the topic's name is invalid"),
                (ErrorCode::UnknownTopicOrPartition, _) | (_, None) => {
                    missing(&format!("there is no topic {name}"))
                }
                (_, Some(error)) => error.at(format_args!("topic {name}")),
            });
        }
    }

    /// Metadata does not say why the controller refuses a topic, and a retry would not help.
    async fn check_creatable(&self, name: &str) -> Result<(), RestError> {
        let topic = CreatableTopic::default()
            .with_name(text(name).into())
            .with_num_partitions(-1)
            .with_replication_factor(-1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(CREATION_WAIT.as_millis() as i32)
            .with_validate_only(true);
        let result = self.call(None, request).await?.topics.into_iter().next().unwrap_or_default();
        let code = ErrorCode::from_code(result.error_code);
        if matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) || code.retriable() {
            return Ok(());
        }
        let cause = result.error_message.as_deref().unwrap_or_else(|| code.message());
        Err(RestError::new(Code::NO_TOPIC, format!("topic {name} cannot be created: {cause}")))
    }

    pub(crate) async fn offset(
        &self,
        leader: i32,
        (topic, partition): (&str, i32),
        kind: OffsetKind,
    ) -> Result<i64, RestError> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(kind as i64);
        let topic = ListOffsetsTopic::default()
            .with_name(text(topic).into())
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER_REPLICA_ID.into())
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![topic]);
        let response = self.call(Some(leader), request).await?;
        let found = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.ok_or_else(|| RestError::unavailable("the leader returned no offset"))?;
        self.check(ApiKey::ListOffsets, found.error_code, None).map(|()| found.offset)
    }
}

pub(crate) fn partition(
    topic: &MetadataResponseTopic,
    index: i32,
) -> Result<&MetadataResponsePartition, RestError> {
    usize::try_from(index).ok().and_then(|index| topic.partitions.get(index)).ok_or_else(|| {
        let last = topic.partitions.len().saturating_sub(1);
        RestError::new(
            Code::NO_PARTITION,
            format!("there is no partition {index}: the topic has 0 to {last}"),
        )
    })
}

pub(crate) fn leader(topic: &MetadataResponseTopic, index: i32) -> Result<i32, RestError> {
    let leader = partition(topic, index)?.leader_id.0;
    if leader < 0 {
        return Err(RestError::unavailable(format!("partition {index} has no leader")));
    }
    Ok(leader)
}

/// Runs work on this many bytes, so that it delays no Kafka client.
pub(crate) async fn compute<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    let _permit = workers::computation_permit(COMPUTATION_KEY).await;
    workers::computing(work)
}

/// Peer links do not negotiate API versions, so these are ones that the previous release serves too.
fn version_of(api_key: i16) -> i16 {
    match ApiKey::try_from(api_key) {
        Ok(ApiKey::Fetch | ApiKey::Metadata) => 12,
        Ok(ApiKey::Produce) => 9,
        Ok(ApiKey::ListOffsets) => 7,
        _ => 4,
    }
}
