//! The console's [`Transport`]: sends Kafka requests in process, on behalf of a viewer.
//!
//! Encodes the request, decodes the response and applies a timeout. It does not choose the requests and never
//! retries.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use kafka_protocol::protocol::Request;
use ottla_client::offsets::DEBUG_REPLICA_ID;
use ottla_client::transport::{Route, Transport};
use ottla_client::{Throttled, text};
use ottla_platform::background::BackgroundThread;
use ottla_platform::clock::Clock;
use ottla_protocol::guard;
use ottla_protocol::model::NodeId;
use ottla_security::Principal;

use crate::error::{self, ConsoleError};
use crate::filter::{FETCH_VERSION, SearchFilter};
use crate::frame;
use crate::host::{Caller, ConsoleRequest, Visibility};
use crate::registry::SchemaRegistry;

/// Longer than a controller request takes when a new controller has to be elected first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// A background thread gets little CPU time on a busy machine. A request to an unresponsive broker fails
/// sooner, when its peer link does.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(300);

/// Sends requests as one user, or as the broker itself.
#[derive(Clone, Debug)]
pub(crate) struct KafkaClient {
    caller: Arc<dyn Caller>,
    clock: Clock,
    thread: Option<BackgroundThread>,
    filter: Option<SearchFilter>,
}

impl KafkaClient {
    pub(crate) fn new(caller: Arc<dyn Caller>, clock: &Clock) -> Self {
        Self { caller, clock: Arc::clone(clock), thread: None, filter: None }
    }

    /// Returns a client whose large responses are read on this background thread, or filtered by the other
    /// broker.
    pub(crate) fn in_background(
        &self,
        thread: &BackgroundThread,
        filter: Option<SearchFilter>,
    ) -> Self {
        Self { thread: Some(thread.clone()), filter, ..self.clone() }
    }

    pub(crate) fn principal(&self) -> Principal {
        self.caller.principal()
    }

    /// A cache key: clients with the same key see the same resources.
    pub(crate) fn view_key(&self) -> String {
        // Unlike the text form, this includes the groups.
        format!("{:?} from {}", self.caller.principal(), self.caller.address())
    }

    /// The resources that the user may describe; `None` means all.
    pub(crate) fn visibility(&self) -> Option<Visibility> {
        self.caller.visibility()
    }

    /// `None` while the registry is off.
    pub(crate) fn registry(&self) -> Option<Arc<dyn SchemaRegistry>> {
        self.caller.schema_registry()
    }

    pub(crate) fn require_registry(&self) -> Result<Arc<dyn SchemaRegistry>, ConsoleError> {
        self.registry().ok_or_else(|| {
            let message = "the schema registry is off: set ottla.schema.registry.listener";
            ConsoleError::new(StatusCode::NOT_IMPLEMENTED, "REGISTRY_OFF", message)
        })
    }

    pub(crate) const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Reads one partition from an offset on, without waiting for new records.
    pub(crate) async fn fetch(
        &self,
        leader: i32,
        topic: &str,
        partition: i32,
        offset: i64,
        bytes_max: i32,
    ) -> Result<PartitionData, ConsoleError> {
        let partition = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(bytes_max);
        let topic = FetchTopic::default().with_topic(text(topic).into());
        let request = FetchRequest::default()
            .with_replica_id(DEBUG_REPLICA_ID.into())
            .with_max_bytes(bytes_max)
            .with_session_epoch(-1)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let response = self.call(Some(leader), request).await?;
        error::check(response.error_code, None)?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let data = data.ok_or_else(|| ConsoleError::not_found("there is no such partition"))?;
        error::check(data.error_code, None)?;
        Ok(data)
    }

    /// Sends a request to a broker. With `None`, this one handles it or forwards it to the controller.
    pub(crate) async fn call<Q: Request>(
        &self,
        node: Option<i32>,
        request: Q,
    ) -> Result<Q::Response, ConsoleError> {
        let version = version_of(Q::KEY);
        let name = guard::shape(Q::KEY).map_or("a request", guard::RequestShape::name);
        let mut body = BytesMut::new();
        let encoded = request.encode(&mut body, version);
        encoded.map_err(|error| ConsoleError::invalid(format!("{name}: {error}")))?;
        let response = self.exchange(node.map(NodeId), Q::KEY, version, body.freeze()).await;
        let decoded = response.and_then(|frame| frame::decode(frame, version));
        let (_, response) =
            decoded.map_err(|reason| ConsoleError::unavailable(format!("{name}: {reason}")))?;
        Ok(response)
    }

    /// The part of a request that does not depend on its type, so that it is compiled once.
    async fn exchange(
        &self,
        node: Option<NodeId>,
        api_key: i16,
        api_version: i16,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let (thread, filter) = (self.thread.clone(), self.filter.clone());
        let request = ConsoleRequest { node, api_key, api_version, body, thread, filter };
        let timeout = if self.thread.is_some() { BACKGROUND_TIMEOUT } else { REQUEST_TIMEOUT };
        let deadline = self.clock.now().mono.plus(timeout);
        tokio::select! {
            biased;
            response = self.caller.call(request) => response,
            () = self.clock.sleep_until(deadline) => Err("the request timed out".to_owned()),
        }
    }
}

impl Transport for KafkaClient {
    type Error = ConsoleError;

    fn timeout_ms(&self) -> i32 {
        30_000
    }

    fn send<'a, R: Throttled<Response: Send> + Send + Sync + 'static>(
        &'a self,
        route: Route<R::Response>,
        build: impl Fn(i16) -> R + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<R::Response, ConsoleError>> {
        let node = match route {
            Route::Any | Route::Controller(_) => None,
            Route::Broker(id) | Route::GroupCoordinator(id) => Some(id),
        };
        Box::pin(self.call(node, build(version_of(R::KEY))))
    }
}

/// Peer links do not negotiate API versions, so these are ones that the previous release serves too.
fn version_of(api_key: i16) -> i16 {
    use ApiKey::*;
    match ApiKey::try_from(api_key) {
        Ok(Fetch) => FETCH_VERSION,
        Ok(Metadata) => 12,
        Ok(Produce) => 9,
        Ok(OffsetCommit | OffsetFetch) => 8,
        Ok(CreateTopics | ListOffsets) => 7,
        Ok(DeleteTopics) => 6,
        Ok(DescribeGroups | ListGroups) => 5,
        Ok(DescribeConfigs | DescribeLogDirs | FindCoordinator | InitProducerId) => 4,
        Ok(CreateAcls | CreatePartitions | DeleteAcls | DescribeAcls) => 3,
        Ok(DeleteGroups | DeleteRecords | DescribeCluster | DescribeQuorum) => 2,
        Ok(AlterClientQuotas | DescribeClientQuotas | IncrementalAlterConfigs) => 1,
        Ok(DescribeShareGroupOffsets | ListTransactions | ShareGroupDescribe) => 1,
        _ => 0,
    }
}
