//! Requests that only the active controller can answer, passed on to it whole.
//!
//! Owns: the envelope around a request on its way, the wait until the metadata here shows what the
//! controller did, so that a client that goes on with this broker sees it, and the pause that the controller
//! has the client make. Never: what the request means.
//! (Kafka's Envelope, KIP-590.) The controller asks for the client's rights, as the broker would.
//!
//! A request is sent again when the answer is lost, as Kafka's `NodeToControllerChannelManager` does: it
//! may be carried out twice, and the second time be answered e.g. TOPIC_ALREADY_EXISTS.

pub(crate) mod console;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_console::Sieve;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Offset};
use ottla_replication::peer::ControlError;
use serde::{Deserialize, Serialize};

use super::entry::ApiEntry;
use super::handler::{ConnectionInfo, Dispatched, Outcome, RequestContext};
use crate::cluster::FORWARD;
use crate::cluster::edge::refused;
use crate::metadata::service::ATTEMPT_EVERY;
use crate::net::response::ResponseFrame;
use crate::services::Services;
use crate::visitor::Visitor;

/// For one attempt: longer than a controller takes for any request (AddRaftVoter: 20 s), because one that is
/// given up here is made again.
const CALL_MAX: Duration = Duration::from_secs(25);

/// Who asked what, beside the body.
#[derive(Debug, Serialize, Deserialize)]
struct Envelope {
    key: i16,
    version: i16,
    correlation: i32,
    client: Option<String>,
    listener: String,
    peer: SocketAddr,
    local: SocketAddr,
    /// The broker that the client is connected to.
    through: i32,
    /// Who the client is; nobody where an older broker passes it on.
    #[serde(default)]
    principal: Option<(String, String)>,
    /// Whether it may ask for delegation tokens.
    #[serde(default)]
    may_delegate: bool,
    /// Whether the answer may say for how long the client pauses.
    #[serde(default)]
    takes_pause: bool,
    /// Whether this very broker is asked, which need not be the controller.
    #[serde(default)]
    is_for_broker: bool,
    /// Of the console's search: what is wanted of the records.
    ///
    /// The name changes whenever matching or its result does. A broker of another release then ignores the
    /// field and returns whole batches, which the console's broker searches itself.
    #[serde(default, rename = "search_v2", skip_serializing_if = "Option::is_none")]
    sieve: Option<Sieve>,
}

/// What the controller gives back: the end of its metadata, for how long the client is not served, and the
/// answer itself.
#[derive(Debug, PartialEq, Eq)]
struct Answered {
    end: Offset,
    pause: Duration,
    frame: Bytes,
}

impl Answered {
    /// Without a pause it is as the first release gave it: the offset and the frame. A pause stands between
    /// them, and all bits of the offset are turned over, which makes it negative.
    fn pack(&self) -> Bytes {
        let mut packed = BytesMut::with_capacity(16 + self.frame.len());
        if self.pause.is_zero() {
            packed.put_i64(self.end.0);
        } else {
            packed.put_i64(!self.end.0);
            packed.put_u64(u64::try_from(self.pause.as_millis()).unwrap_or(u64::MAX));
        }
        packed.put_slice(&self.frame);
        packed.freeze()
    }

    /// `None` where the controller had nothing to say.
    fn unpack(mut packed: Bytes) -> Option<Self> {
        let end = packed.try_get_i64().ok()?;
        if end >= 0 {
            return Some(Self { end: Offset(end), pause: Duration::ZERO, frame: packed });
        }
        let pause = Duration::from_millis(packed.try_get_u64().ok()?);
        Some(Self { end: Offset(!end), pause, frame: packed })
    }
}

/// Passes a request on, or carries it out here where this node has become the controller meanwhile.
pub(super) fn to_controller(
    ctx: &RequestContext,
    api: &'static ApiEntry,
    body: Bytes,
) -> Dispatched {
    let (ctx, within) = (ctx.clone(), api.controller_within);
    Dispatched::Later(Box::pin(async move {
        let envelope = Envelope {
            key: api.key,
            version: ctx.version,
            correlation: ctx.correlation_id,
            client: ctx.client_id.as_deref().map(str::to_owned),
            listener: ctx.connection.listener.to_string(),
            peer: ctx.connection.peer,
            local: ctx.connection.local,
            through: ctx.services.node_id.0,
            principal: Some(ctx.connection.visitor.names()),
            may_delegate: ctx.connection.visitor.session().may_delegate(),
            takes_pause: true,
            is_for_broker: false,
            sieve: None,
        };
        let packed = pack(&envelope, &body);
        let deadline = ctx.now.mono.plus(within);
        let call_max = CALL_MAX.min(within);
        loop {
            if let Some(outcome) = attempt(&ctx, (api, &body), &packed, call_max).await {
                return outcome;
            }
            let now = ctx.services.clock.now().mono;
            if now >= deadline || ctx.services.is_draining() || is_hopeless(&ctx, api, &body) {
                return overdue(&ctx, api, body).await;
            }
            ctx.services.clock.sleep_until(now.plus(ATTEMPT_EVERY)).await;
        }
    }))
}

/// An isolated broker expects no controller, so it waits only for as long as the request asks.
fn is_hopeless(ctx: &RequestContext, api: &ApiEntry, body: &Bytes) -> bool {
    let waited = ctx.services.clock.now().mono.since(ctx.now.mono);
    let has_passed =
        |millis: i32| millis > 0 && waited.as_millis() >= u128::from(millis.unsigned_abs());
    ctx.services.leaders.is_isolated()
        && (api.timeout_ms)(ctx.version, body.clone()).is_some_and(has_passed)
}

/// The request's own answer that there was no controller in time (Kafka's `ForwardingManager.onTimeout`).
async fn overdue(ctx: &RequestContext, api: &ApiEntry, body: Bytes) -> Outcome {
    let refused = Some(ErrorCode::RequestTimedOut);
    let ctx = RequestContext { refused, ..ctx.clone() };
    api.dispatch(&ctx, body).outcome().await
}

async fn attempt(
    ctx: &RequestContext,
    (api, body): (&ApiEntry, &Bytes),
    packed: &Bytes,
    call_max: Duration,
) -> Option<Outcome> {
    let services = &ctx.services;
    let cluster = services.cluster()?;
    let controller = cluster.controller();
    match controller.node {
        Some(node) if node == cluster.me => {
            if !controller.here {
                return None;
            }
            Some(api.dispatch(ctx, body.clone()).outcome().await)
        }
        Some(node) => {
            let called = cluster.peers.call(node, FORWARD, packed.clone(), call_max).await;
            match called.map(Answered::unpack) {
                Ok(answered) => {
                    let Answered { end, pause, frame } = answered?;
                    if !pause.is_zero() {
                        let end = services.clock.now().mono.plus(pause);
                        ctx.connection.visitor.pause_until(end);
                    }
                    services.metadata.applied(end).await;
                    Some(Outcome::Write(ResponseFrame::of_bytes(frame)))
                }
                Err(error) => {
                    tracing::debug!(%node, %error, "the controller did not answer");
                    None
                }
            }
        }
        None => None,
    }
}

fn pack(envelope: &Envelope, body: &Bytes) -> Bytes {
    let head = serde_json::to_vec(envelope).unwrap_or_default();
    let mut packed = BytesMut::with_capacity(4 + head.len() + body.len());
    packed.put_u32(u32::try_from(head.len()).unwrap_or(u32::MAX));
    packed.put_slice(&head);
    packed.put_slice(body);
    packed.freeze()
}

fn unpack(mut packed: Bytes) -> Option<(Envelope, Bytes)> {
    if packed.len() < 4 {
        return None;
    }
    let len = usize::try_from(packed.get_u32()).ok()?;
    if packed.len() < len {
        return None;
    }
    let head = packed.split_to(len);
    Some((serde_json::from_slice(&head).ok()?, packed))
}

/// A request that another broker passed on to this one.
#[derive(Debug)]
pub(crate) struct PassedOn {
    pub(crate) ctx: RequestContext,
    pub(crate) key: i16,
    pub(crate) body: Bytes,
    /// Whether its broker has the client pause.
    pub(crate) takes_pause: bool,
    /// Whether this very broker is asked, and not the controller.
    pub(crate) is_for_broker: bool,
    pub(crate) sieve: Option<Sieve>,
}

impl PassedOn {
    /// # Errors
    /// This node is not the active controller, or what came is no request.
    pub(crate) fn open(services: &Arc<Services>, packed: Bytes) -> Result<Self, ControlError> {
        let (envelope, body) = unpack(packed)
            .ok_or_else(|| refused(ErrorCode::InvalidRequest, "the envelope is not readable"))?;
        let is_controller = || services.cluster().is_some_and(|cluster| cluster.controller().here);
        if !envelope.is_for_broker && !is_controller() {
            return Err(refused(ErrorCode::NotController, ErrorCode::NotController.message()));
        }
        let ctx = RequestContext {
            services: Arc::clone(services),
            connection: Arc::new(ConnectionInfo {
                id: 0,
                peer: envelope.peer,
                local: envelope.local,
                listener: Arc::from(envelope.listener),
                visitor: envelope.principal.map_or_else(Visitor::default, |names| {
                    Visitor::spoken_for(names, envelope.may_delegate)
                }),
            }),
            version: envelope.version,
            correlation_id: envelope.correlation,
            client_id: envelope.client.map(Arc::from),
            frame_bytes: body.len(),
            now: services.clock.now(),
            through: NodeId(envelope.through),
            refused: None,
            broker: None,
        };
        let Envelope { key, takes_pause, is_for_broker, sieve, .. } = envelope;
        Ok(Self { ctx, key, body, takes_pause, is_for_broker, sieve })
    }
}

/// What the broker gets back that passed a request on.
///
/// # Errors
/// The request is none that is passed on.
pub(crate) async fn answered(
    ctx: &RequestContext,
    takes_pause: bool,
    outcome: Outcome,
) -> Result<Bytes, ControlError> {
    match outcome {
        Outcome::Write(frame) => {
            let frame = frame.into_bytes(&ctx.services.host).await;
            let frame =
                frame.map_err(|error| refused(ErrorCode::UnknownServerError, error.to_string()))?;
            let now = ctx.services.clock.now().mono;
            let paused = ctx.connection.visitor.paused_until().filter(|_| takes_pause);
            let pause = paused.map_or(Duration::ZERO, |until| until.since(now));
            let end = ctx.services.metadata.image().end();
            Ok(Answered { end, pause, frame }.pack())
        }
        Outcome::Silent => Ok(Bytes::new()),
        Outcome::Disconnect(reason) => Err(refused(ErrorCode::InvalidRequest, reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api;
    use crate::platform::clock::{ManualClock, TimeSource};
    use crate::platform::host::Host;
    use crate::wiring::{Broker, BrokerOptions, Storage};
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::create_topics_request::CreatableTopic;
    use kafka_protocol::messages::{
        CreateTopicsRequest, CreateTopicsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
        ResponseHeader, UpdateFeaturesRequest, UpdateFeaturesResponse,
    };
    use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
    use ottla_config::loader::{self, Sources};

    /// What a client is told that asks for an active controller where there is none.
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
        // Alone, it knows of no controller elsewhere either.
        let broker = Broker::start(options).await.unwrap();
        let address = ([127, 0, 0, 1], 1).into();
        let ctx = RequestContext {
            services: Arc::clone(broker.services()),
            connection: Arc::new(ConnectionInfo {
                id: 1,
                peer: address,
                local: address,
                listener: Arc::from("PLAINTEXT"),
                visitor: Visitor::default(),
            }),
            version,
            correlation_id: 7,
            client_id: None,
            frame_bytes: 0,
            now: clock.now(),
            through: NodeId(1),
            refused: None,
            broker: None,
        };
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        let api = &api::TABLE[api::row_of(Q::KEY).unwrap()];
        let Dispatched::Later(mut wait) = to_controller(&ctx, api, body.freeze()) else {
            panic!("there is nothing to answer yet");
        };
        assert!(futures_util::poll!(&mut wait).is_pending());
        clock.advance(Duration::from_secs(secs) - Duration::from_millis(1));
        assert!(futures_util::poll!(&mut wait).is_pending(), "a controller may still come");
        clock.advance(ATTEMPT_EVERY);
        let Outcome::Write(frame) = wait.await else { panic!("it is answered in its own shape") };
        let mut bytes = BytesMut::new();
        frame.copy_to(&mut bytes);
        let mut bytes = bytes.freeze();
        bytes.advance(4);
        let header = Q::Response::header_version(version);
        assert_eq!(ResponseHeader::decode(&mut bytes, header).unwrap().correlation_id, 7);
        Q::Response::decode(&mut bytes, version).unwrap()
    }

    #[tokio::test]
    async fn without_a_controller_requests_time_out_in_their_own_shape() {
        let code = ErrorCode::RequestTimedOut.code();
        let topics = ["a", "b"].map(|name| {
            CreatableTopic::default().with_name(TopicName(StrBytes::from_static_str(name)))
        });
        let created: CreateTopicsResponse =
            without_controller(CreateTopicsRequest::default().with_topics(topics.to_vec()), 5, 60)
                .await;
        assert_eq!(created.topics.iter().map(|of| of.error_code).collect::<Vec<_>>(), [code, code]);
        let quorum: DescribeQuorumResponse =
            without_controller(DescribeQuorumRequest::default(), 1, 2).await;
        assert_eq!(quorum.error_code, code);
        let features: UpdateFeaturesResponse =
            without_controller(UpdateFeaturesRequest::default(), 1, 60).await;
        assert_eq!(features.error_code, code);
    }

    #[test]
    fn an_envelope_is_opened_again_and_damage_is_refused() {
        let envelope = Envelope {
            key: 19,
            version: 7,
            correlation: -3,
            client: Some("c".to_owned()),
            listener: "PLAINTEXT".to_owned(),
            peer: ([127, 0, 0, 1], 1).into(),
            local: ([127, 0, 0, 1], 2).into(),
            through: 2,
            principal: None,
            may_delegate: false,
            takes_pause: false,
            is_for_broker: false,
            sieve: None,
        };
        let packed = pack(&envelope, &Bytes::from_static(b"body"));
        let (opened, body) = unpack(packed.clone()).unwrap();
        assert_eq!((opened.key, opened.through, &body[..]), (19, 2, &b"body"[..]));
        for cut in 0..packed.len() - 4 {
            assert!(unpack(packed.slice(..cut)).is_none(), "{cut}");
        }
    }

    #[test]
    fn an_answer_without_a_pause_is_as_it_always_was() {
        for millis in [0, 1, 70_000] {
            let pause = Duration::from_millis(millis);
            let answered = Answered { end: Offset(5), pause, frame: Bytes::from_static(b"frame") };
            let packed = answered.pack();
            assert_eq!(millis == 0, *packed == *b"\0\0\0\0\0\0\0\x05frame", "{packed:?}");
            assert_eq!(Answered::unpack(packed), Some(answered));
        }
        assert_eq!(Answered::unpack(Bytes::new()), None);
    }
}
