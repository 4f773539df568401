//! Sends Kafka requests on behalf of a console viewer.
//!
//! Encodes the request, decodes the response and applies a timeout. It does not choose the requests and never
//! retries.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::StatusCode;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use ottla_platform::background::BackgroundThread;
use ottla_platform::clock::Clock;
use ottla_protocol::guard;
use ottla_protocol::model::NodeId;
use ottla_security::Principal;

use crate::error::ConsoleError;
use crate::filter::SearchFilter;
use crate::frame;
use crate::host::{Caller, ConsoleRequest, Visibility};
use crate::registry::SchemaRegistry;

/// Longer than a controller request takes when a new controller has to be elected first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// A background thread gets little CPU time on a busy machine. A request to an unresponsive broker fails
/// sooner, when its peer link does.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(300);

/// The replica id that marks a Fetch on which no application depends.
pub(crate) const DEBUG_REPLICA_ID: i32 = -2;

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
        format!("{} from {}", self.caller.principal(), self.caller.address())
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

    /// Sends a request that any broker can handle.
    pub(crate) async fn send<Q>(
        &self,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ConsoleError>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        self.send_request(None, version, request).await
    }

    /// Sends a request to a specific broker.
    pub(crate) async fn send_to<Q>(
        &self,
        node: i32,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ConsoleError>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        self.send_request(Some(NodeId(node)), version, request).await
    }

    async fn send_request<Q>(
        &self,
        node: Option<NodeId>,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, ConsoleError>
    where
        Q: Request,
        Q::Response: Decodable + HeaderVersion,
    {
        let name = guard::shape(Q::KEY).map_or("a request", guard::RequestShape::name);
        let mut body = BytesMut::new();
        let encoded = request.encode(&mut body, version);
        encoded.map_err(|error| ConsoleError::invalid(format!("{name}: {error}")))?;
        let response = self.exchange(node, (Q::KEY, version), body.freeze()).await;
        let decoded = response.and_then(|frame| frame::decode(frame, version));
        let (_, response) =
            decoded.map_err(|reason| ConsoleError::unavailable(format!("{name}: {reason}")))?;
        Ok(response)
    }

    /// The part of a request that does not depend on its type, so that it is compiled once.
    async fn exchange(
        &self,
        node: Option<NodeId>,
        (api_key, api_version): (i16, i16),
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

/// Converts to the protocol's string type.
pub(crate) fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
