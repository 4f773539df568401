//! Forwards requests to the active controller, like Kafka's Envelope (KIP-590).
//!
//! Wraps the request in an envelope without interpreting it. The controller authorizes the client, as the
//! broker would. Before responding, the broker applies the controller's throttle time and waits until its
//! local metadata has the change, so that the client's next request sees it.
//!
//! A request is retried if the response is lost or the controller changes, as in Kafka's
//! `NodeToControllerChannelManager`. It may therefore run twice, and fail the second time, e.g. with
//! TOPIC_ALREADY_EXISTS.

mod envelope;
pub(crate) mod user;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_console::SearchFilter;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::ControlError;

use self::envelope::{ClientIdentity, Envelope, ForwardedResponse, pack, unpack};
use super::active_controller::RetryFlag;
use super::entry::ApiEntry;
use super::handler::{ConnectionInfo, Dispatched, Outcome, RequestContext};
use crate::cluster::FORWARD;
use crate::cluster::request_handler::control_error;
use crate::metadata::service::RETRY_BACKOFF;
use crate::net::response::ResponseFrame;
use crate::services::Services;

/// The timeout of one attempt. It exceeds the controller's time for any request (AddRaftVoter: 20 s), because
/// a request that times out is sent again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(25);

/// Forwards a request, or runs it locally if this node becomes the controller meanwhile.
pub(super) fn to_controller(
    ctx: &RequestContext,
    api: &'static ApiEntry,
    body: Bytes,
) -> Dispatched {
    let (ctx, timeout) = (ctx.clone(), api.controller_timeout);
    Dispatched::Later(Box::pin(async move {
        let envelope = Envelope {
            key: api.key,
            version: ctx.version,
            correlation: ctx.correlation_id,
            client: ctx.client_id.as_deref().map(str::to_owned),
            listener: ctx.connection.listener.to_string(),
            peer: ctx.connection.peer,
            local: ctx.connection.local,
            origin_node: ctx.services.node_id.0,
            identity: ClientIdentity::of(&ctx.connection.client),
            supports_throttle: true,
            is_for_broker: false,
            filter: None,
            decoding_filter: None,
            combining_filter: None,
            response_bytes_max: None,
        };
        let packed = pack(&envelope, &body);
        let deadline = ctx.now.mono.plus(timeout);
        let attempt_timeout = ATTEMPT_TIMEOUT.min(timeout);
        loop {
            if let Some(outcome) = attempt(&ctx, (api, &body), &packed, attempt_timeout).await {
                return outcome;
            }
            let now = ctx.services.clock.now().mono;
            if now >= deadline || ctx.services.is_draining() || should_give_up(&ctx, api, &body) {
                return timeout_response(&ctx, api, body).await;
            }
            ctx.services.clock.sleep_until(now.plus(RETRY_BACKOFF)).await;
        }
    }))
}

/// An isolated broker expects no controller, so it waits only for the request's own timeout.
fn should_give_up(ctx: &RequestContext, api: &ApiEntry, body: &Bytes) -> bool {
    let waited = ctx.services.clock.now().mono.since(ctx.now.mono);
    let has_passed =
        |millis: i32| millis > 0 && waited.as_millis() >= u128::from(millis.unsigned_abs());
    ctx.services.leaders.is_isolated()
        && (api.timeout_ms)(ctx.version, body.clone()).is_some_and(has_passed)
}

/// The API's error response when no controller responded in time (Kafka's `ForwardingManager.onTimeout`).
async fn timeout_response(ctx: &RequestContext, api: &ApiEntry, body: Bytes) -> Outcome {
    if !ctx.services.is_draining() {
        ctx.services.log_failure(&api.name, ErrorCode::RequestTimedOut, "no controller responded");
    }
    let controller_error = Some(ErrorCode::RequestTimedOut);
    let ctx = RequestContext { controller_error, ..ctx.clone() };
    api.dispatch(&ctx, body).outcome().await
}

async fn attempt(
    ctx: &RequestContext,
    (api, body): (&ApiEntry, &Bytes),
    packed: &Bytes,
    attempt_timeout: Duration,
) -> Option<Outcome> {
    let services = &ctx.services;
    let cluster = services.cluster()?;
    let controller = cluster.controller();
    match controller.node {
        Some(node) if node == cluster.me => {
            if !controller.is_local {
                return None;
            }
            let retry = RetryFlag::default();
            let ctx = RequestContext { retry: Some(retry.clone()), ..ctx.clone() };
            let outcome = api.dispatch(&ctx, body.clone()).outcome().await;
            (!retry.is_set()).then_some(outcome)
        }
        Some(node) => {
            let called = cluster.peers.call(node, FORWARD, packed.clone(), attempt_timeout).await;
            match called.map(ForwardedResponse::unpack) {
                Ok(response) => {
                    let ForwardedResponse { metadata_end, throttle, frame } = response?;
                    if !throttle.is_zero() {
                        let metadata_end = services.clock.now().mono.plus(throttle);
                        ctx.connection.client.throttle_until(metadata_end);
                    }
                    services.metadata.applied(metadata_end).await;
                    let error = ottla_faults::first_error(api.key, ctx.version, frame.clone());
                    let mut frame = ResponseFrame::from_bytes(frame);
                    frame.error = (api.key, error.unwrap_or_default().code());
                    Some(Outcome::Write(frame))
                }
                Err(error) => {
                    tracing::debug!(%node, %error, "the controller did not respond to a forwarded request");
                    None
                }
            }
        }
        None => None,
    }
}

/// A request that another broker forwarded to this one.
#[derive(Debug)]
pub(crate) struct ForwardedRequest {
    pub(crate) ctx: RequestContext,
    pub(crate) key: i16,
    pub(crate) body: Bytes,
    /// Whether the forwarding broker applies a throttle time to the client.
    pub(crate) supports_throttle: bool,
    /// Whether the request is for this broker rather than for the controller.
    pub(crate) is_for_broker: bool,
    pub(crate) filter: Option<SearchFilter>,
    pub(crate) response_bytes_max: Option<usize>,
}

impl ForwardedRequest {
    /// # Errors
    /// This node is not the active controller, or the envelope is malformed.
    pub(crate) fn decode(services: &Arc<Services>, packed: Bytes) -> Result<Self, ControlError> {
        let (envelope, body) = unpack(packed)
            .ok_or_else(|| control_error(ErrorCode::InvalidRequest, "the envelope is malformed"))?;
        let is_controller =
            || services.cluster().is_some_and(|cluster| cluster.controller().is_local);
        if !envelope.is_for_broker && !is_controller() {
            return Err(control_error(
                ErrorCode::NotController,
                ErrorCode::NotController.message(),
            ));
        }
        let ctx = RequestContext {
            services: Arc::clone(services),
            connection: Arc::new(ConnectionInfo {
                id: 0,
                peer: envelope.peer,
                local: envelope.local,
                listener: Arc::from(envelope.listener),
                client: envelope.identity.into_session(),
            }),
            version: envelope.version,
            correlation_id: envelope.correlation,
            client_id: envelope.client.map(Arc::from),
            frame_bytes: body.len(),
            frame_memory: std::sync::Weak::new(),
            now: services.clock.now(),
            origin_node: NodeId(envelope.origin_node),
            controller_error: None,
            retry: (!envelope.is_for_broker).then(RetryFlag::default),
            from_broker: None,
        };
        let Envelope { key, supports_throttle, is_for_broker, response_bytes_max, .. } = envelope;
        let filter = envelope.combining_filter.or(envelope.decoding_filter).or(envelope.filter);
        Ok(Self { ctx, key, body, supports_throttle, is_for_broker, filter, response_bytes_max })
    }
}

/// Encodes the response for the broker that forwarded a request.
///
/// # Errors
/// The request is not one that can be forwarded, or has to be sent to the next controller.
pub(crate) async fn encode_response(
    ctx: &RequestContext,
    supports_throttle: bool,
    outcome: Outcome,
) -> Result<Bytes, ControlError> {
    if ctx.retry.as_ref().is_some_and(RetryFlag::is_set) {
        return Err(control_error(ErrorCode::NotController, ErrorCode::NotController.message()));
    }
    match outcome {
        Outcome::Write(frame) => {
            let frame = frame.into_bytes(&ctx.services.host).await;
            let frame = frame
                .map_err(|error| control_error(ErrorCode::UnknownServerError, error.to_string()))?;
            let now = ctx.services.clock.now().mono;
            let paused = ctx.connection.client.throttled_until().filter(|_| supports_throttle);
            let throttle = paused.map_or(Duration::ZERO, |until| until.since(now));
            let metadata_end = ctx.services.metadata.image().end();
            Ok(ForwardedResponse { metadata_end, throttle, frame }.pack())
        }
        Outcome::NoResponse => Ok(Bytes::new()),
        Outcome::Disconnect(reason) => Err(control_error(ErrorCode::InvalidRequest, reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api;
    use crate::platform::clock::{ManualClock, TimeSource};
    use crate::platform::host::Host;
    use crate::wiring::{Broker, BrokerOptions, Storage};
    use bytes::{Buf, BytesMut};
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::create_topics_request::CreatableTopic;
    use kafka_protocol::messages::{
        CreateTopicsRequest, CreateTopicsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
        ResponseHeader, UpdateFeaturesRequest, UpdateFeaturesResponse,
    };
    use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
    use ottla_config::loader::{self, Sources};
    use ottla_protocol::model::Offset;

    /// The response to a controller request when there is no active controller.
    async fn without_controller<Q: Request>(request: Q, version: i16, secs: u64) -> Q::Response
    where
        Q::Response: Decodable,
    {
        let clock = Arc::new(ManualClock::default());
        let settings = ["listeners=PLAINTEXT://127.0.0.1:0", "ottla.http.listener="];
        let settings = settings.map(str::to_owned).to_vec();
        let config = loader::load(&Sources { settings, ..Sources::default() }).unwrap().layers();
        let (storage, clocks) =
            (Storage::Memory, Some(clock.clone() as crate::platform::clock::Clock));
        let host = Host::System;
        let options =
            BrokerOptions { config, storage, seed: Some(1), clock: clocks, host, log_filter: None };
        // A standalone broker knows no controller to forward to.
        let broker = Broker::start(options).await.unwrap();
        let address = ([127, 0, 0, 1], 1).into();
        let ctx = RequestContext {
            services: Arc::clone(broker.services()),
            connection: Arc::new(ConnectionInfo {
                id: 1,
                peer: address,
                local: address,
                listener: Arc::from("PLAINTEXT"),
                client: crate::client_session::ClientSession::default(),
            }),
            version,
            correlation_id: 7,
            client_id: None,
            frame_bytes: 0,
            frame_memory: std::sync::Weak::new(),
            now: clock.now(),
            origin_node: NodeId(1),
            controller_error: None,
            retry: None,
            from_broker: None,
        };
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        let api = &api::TABLE[api::index_of(Q::KEY).unwrap()];
        let Dispatched::Later(mut wait) = to_controller(&ctx, api, body.freeze()) else {
            panic!("expected a deferred response");
        };
        assert!(futures_util::poll!(&mut wait).is_pending());
        clock.advance(Duration::from_secs(secs) - Duration::from_millis(1));
        assert!(futures_util::poll!(&mut wait).is_pending(), "still waiting for a controller");
        clock.advance(RETRY_BACKOFF);
        let Outcome::Write(frame) = wait.await else { panic!("expected an error response") };
        let mut bytes = BytesMut::new();
        frame.copy_to(&mut bytes);
        let mut bytes = bytes.freeze();
        bytes.advance(4);
        let header = Q::Response::header_version(version);
        assert_eq!(ResponseHeader::decode(&mut bytes, header).unwrap().correlation_id, 7);
        Q::Response::decode(&mut bytes, version).unwrap()
    }

    #[tokio::test]
    async fn without_a_controller_each_api_returns_its_timeout_response() {
        let code = ErrorCode::RequestTimedOut.code();
        let topics = ["a", "b"].map(|name| {
            CreatableTopic::default().with_name(TopicName(StrBytes::from_static_str(name)))
        });
        let created: CreateTopicsResponse =
            without_controller(CreateTopicsRequest::default().with_topics(topics.to_vec()), 5, 60)
                .await;
        assert_eq!(
            created.topics.iter().map(|topic| topic.error_code).collect::<Vec<_>>(),
            [code, code]
        );
        let quorum: DescribeQuorumResponse =
            without_controller(DescribeQuorumRequest::default(), 1, 2).await;
        assert_eq!(quorum.error_code, code);
        let features: UpdateFeaturesResponse =
            without_controller(UpdateFeaturesRequest::default(), 1, 60).await;
        assert_eq!(features.error_code, code);
    }

    #[test]
    fn an_envelope_round_trips_and_a_corrupt_one_is_rejected() {
        let envelope = Envelope {
            key: 19,
            version: 7,
            correlation: -3,
            client: Some("c".to_owned()),
            listener: "PLAINTEXT".to_owned(),
            peer: ([127, 0, 0, 1], 1).into(),
            local: ([127, 0, 0, 1], 2).into(),
            origin_node: 2,
            identity: ClientIdentity::default(),
            supports_throttle: false,
            is_for_broker: false,
            filter: None,
            decoding_filter: None,
            combining_filter: None,
            response_bytes_max: None,
        };
        let packed = pack(&envelope, &Bytes::from_static(b"body"));
        let (opened, body) = unpack(packed.clone()).unwrap();
        assert_eq!((opened.key, opened.origin_node, &body[..]), (19, 2, &b"body"[..]));
        for cut in 0..packed.len() - 4 {
            assert!(unpack(packed.slice(..cut)).is_none(), "{cut}");
        }
    }

    #[test]
    fn an_unthrottled_response_keeps_the_original_format() {
        for millis in [0, 1, 70_000] {
            let throttle = Duration::from_millis(millis);
            let response = ForwardedResponse {
                metadata_end: Offset(5),
                throttle,
                frame: Bytes::from_static(b"frame"),
            };
            let packed = response.pack();
            assert_eq!(millis == 0, *packed == *b"\0\0\0\0\0\0\0\x05frame", "{packed:?}");
            assert_eq!(ForwardedResponse::unpack(packed), Some(response));
        }
        assert_eq!(ForwardedResponse::unpack(Bytes::new()), None);
    }
}
