//! Serves one HTTP connection of the registry.
//!
//! Invariant: a request's body is read only after its sender is authenticated.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Request, Response, StatusCode};
use ottla_platform::http_server::{self, HeadLimits};
use ottla_platform::stream::Stream;
use ottla_protocol::model::MonoTime;
use ottla_registry::ErrorCode;
use ottla_security::Principal;
use parking_lot::Mutex;

use super::body::BodyBudget;
use super::browser::BrowserPolicy;
use super::login::Logins;
use crate::message::{Caller, RestRequest, RestResponse};
use crate::registry::{Registry, UNROUTED};

/// How long a connection may be without a complete request head. Longer than clients and load balancers
/// keep an idle connection, so that they close it first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a login, and then a request's body, may take.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_BYTES_MAX: usize = 32 << 10;
/// A header, because some clients reject unknown fields in the body.
const UNCHECKED: &str = "ottla-unchecked";

/// State shared by all connections.
pub(super) struct Server {
    pub(super) registry: Arc<Registry>,
    pub(super) logins: Logins,
    pub(super) browsers: BrowserPolicy,
    pub(super) budget: BodyBudget,
}

pub(super) struct Connection {
    server: Arc<Server>,
    peer: SocketAddr,
    eviction_rank: Mutex<MonoTime>,
}

impl Connection {
    pub(super) fn new(server: &Arc<Server>, peer: SocketAddr) -> Self {
        let eviction_rank = Mutex::new(server.registry.parts.clock.now().mono);
        Self { server: Arc::clone(server), peer, eviction_rank }
    }

    /// The lowest rank is evicted first. It is the time of the accept, or a time after the last
    /// authenticated request, so that a flood of new connections does not evict active clients.
    pub(super) fn eviction_rank(&self) -> MonoTime {
        *self.eviction_rank.lock()
    }

    pub(super) async fn serve(self: Arc<Self>, stream: Stream) {
        let (parts, peer) = (Arc::clone(&self.server.registry.parts), self.peer);
        let handshake = Box::pin(self.server.logins.handshake(stream, peer.ip())).await;
        let Some((stream, certificate)) = handshake else { return };
        let limits = HeadLimits { timeout: Some(IDLE_TIMEOUT), bytes_max: Some(HEAD_BYTES_MAX) };
        let respond = |request| Box::pin(self.respond(request, certificate.clone()));
        let (clock, mut stopping) = (Arc::clone(&parts.clock), parts.stopping.clone());
        let result = http_server::serve(stream, clock, limits, stopping.stopped(), respond).await;
        if let Err(error) = result {
            tracing::debug!(%peer, %error, "schema registry connection ended");
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        certificate: Option<Principal>,
    ) -> Response<Full<Bytes>> {
        let Server { registry, budget, .. } = &*self.server;
        let response = match self.receive(request, certificate).await {
            Ok((caller, request)) => budget.hold(registry.execute(&caller, request).await),
            Err(refusal) => registry.count_response(UNROUTED, refusal),
        };
        to_http(response)
    }

    async fn receive(
        &self,
        request: Request<Incoming>,
        certificate: Option<Principal>,
    ) -> Result<(Caller, RestRequest), RestResponse> {
        let Server { registry, logins, browsers, budget } = &*self.server;
        let ((head, body), parts, address) =
            (request.into_parts(), &registry.parts, self.peer.ip());
        browsers
            .check(&head.headers)
            .map_err(|reason| RestResponse::error(ErrorCode::Forbidden, reason))?;
        let authorization = head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let login = logins.authenticate(address, authorization, certificate.as_ref());
        let Some(login) = parts.within(READ_TIMEOUT, login).await else {
            let message = "too many failed logins for this user or address: retry later";
            return Err(RestResponse::error(ErrorCode::TooManyRequests, message));
        };
        let principal =
            login.map_err(|reason| RestResponse::error(ErrorCode::Unauthorized, reason))?;
        *self.eviction_rank.lock() = parts.clock.now().mono.plus(READ_TIMEOUT);
        let Some(body) = parts.within(READ_TIMEOUT, budget.read(body)).await else {
            return Err(RestResponse::error(
                ErrorCode::BadRequest,
                "the request body did not arrive in time",
            ));
        };
        let header = |name: HeaderName| {
            head.headers
                .get(name)
                .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let request = RestRequest {
            content_type: header(CONTENT_TYPE),
            accept: header(ACCEPT),
            ..RestRequest::new(head.method.as_str(), target, body?)
        };
        Ok((Caller { principal, address }, request))
    }
}

fn to_http(
    RestResponse { status, content_type, unchecked, body }: RestResponse,
) -> Response<Full<Bytes>> {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    if let Ok(content_type) = HeaderValue::from_str(&content_type) {
        headers.insert(CONTENT_TYPE, content_type);
    }
    for rule in unchecked.iter().filter_map(|rule| HeaderValue::from_str(rule).ok()) {
        headers.append(UNCHECKED, rule);
    }
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if status == StatusCode::UNAUTHORIZED {
        headers
            .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"schema registry\""));
    } else if status == StatusCode::TOO_MANY_REQUESTS {
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}
