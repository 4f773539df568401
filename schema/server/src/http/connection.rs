//! Serves one HTTP connection, and gives its [`Service`] the means to authenticate and limit a request.

use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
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
use super::parts::ListenerParts;
use crate::message::{Caller, Refusal};

/// How long a connection may be without a complete request head. Longer than clients and load balancers
/// keep an idle connection, so that they close it first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a login, and then a request's body, may take.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub type Responding<'a> = Pin<Box<dyn Future<Output = Response<Bytes>> + Send + 'a>>;

/// The API behind a listener.
pub trait Service: Send + Sync {
    /// The request has passed the browser checks. The service must authenticate the client.
    fn respond<'a>(&'a self, client: Client<'a>, request: Request<Incoming>) -> Responding<'a>;

    fn refuse(&self, refusal: Refusal) -> Response<Bytes>;

    fn record_connections(&self, _open: usize) {}
}

/// State shared by all connections.
pub(super) struct Server {
    pub(super) parts: Arc<ListenerParts>,
    pub(super) service: Arc<dyn Service>,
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
        let eviction_rank = Mutex::new(server.parts.clock.now().mono);
        Self { server: Arc::clone(server), peer, eviction_rank }
    }

    /// The lowest rank is evicted first. It is the time of the accept, or a time after the last
    /// authenticated request, so that a flood of new connections does not evict active clients.
    pub(super) fn eviction_rank(&self) -> MonoTime {
        *self.eviction_rank.lock()
    }

    pub(super) async fn serve(self: Arc<Self>, stream: Stream) {
        let (parts, peer) = (Arc::clone(&self.server.parts), self.peer);
        let handshake = Box::pin(self.server.logins.handshake(stream, peer.ip())).await;
        let Some((stream, certificate)) = handshake else { return };
        let limits = HeadLimits { timeout: Some(IDLE_TIMEOUT) };
        let respond = |request| Box::pin(self.respond(request, certificate.clone()));
        let (clock, mut stopping) = (Arc::clone(&parts.clock), parts.stopping.clone());
        let result = http_server::serve(stream, clock, limits, stopping.stopped(), respond).await;
        if let Err(error) = result {
            tracing::debug!(%peer, %error, "{} connection ended", parts.settings.service.name);
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        certificate: Option<Principal>,
    ) -> Response<Full<Bytes>> {
        let Server { parts, service, browsers, .. } = &*self.server;
        let client = Client { connection: self, certificate: certificate.as_ref() };
        let mut response = match browsers.check(request.headers()) {
            Ok(()) => service.respond(client, request).await,
            Err(reason) => service.refuse(Refusal::new(ErrorCode::Forbidden, reason)),
        };
        let (status, headers) = (response.status(), response.headers_mut());
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if status == StatusCode::UNAUTHORIZED
            && let Ok(challenge) =
                format!("Basic realm=\"{}\"", parts.settings.service.name).parse()
        {
            headers.insert(WWW_AUTHENTICATE, challenge);
        } else if status == StatusCode::TOO_MANY_REQUESTS {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response.map(Full::new)
    }
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    connection: &'a Connection,
    certificate: Option<&'a Principal>,
}

impl fmt::Debug for Client<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.connection.peer).finish()
    }
}

impl Client<'_> {
    /// Checks the value of an `Authorization` header, or else uses the client's certificate.
    ///
    /// # Errors
    /// The credentials are wrong or missing, or too many logins have failed.
    pub async fn authenticate(self, authorization: Option<&[u8]>) -> Result<Caller, Refusal> {
        let Server { parts, logins, .. } = &*self.connection.server;
        let address = self.connection.peer.ip();
        let login = Box::pin(logins.authenticate(address, authorization, self.certificate));
        let Some(login) = parts.clock.timeout(READ_TIMEOUT, login).await else {
            let message = "too many failed logins for this user or address: retry later";
            return Err(Refusal::new(ErrorCode::TooManyRequests, message));
        };
        let principal = login.map_err(|reason| Refusal::new(ErrorCode::Unauthorized, reason))?;
        Ok(self.admit(principal))
    }

    /// Admits a user whose token the service itself has verified.
    #[must_use]
    pub fn accept(self, user: &str) -> Caller {
        let caller = self.admit(Principal::user(user));
        self.connection.server.logins.record_accepted(caller.address, &caller.principal);
        caller
    }

    fn admit(self, principal: Principal) -> Caller {
        let now = self.connection.server.parts.clock.mono();
        *self.connection.eviction_rank.lock() = now.plus(READ_TIMEOUT);
        Caller { principal, address: self.connection.peer.ip() }
    }

    /// Changes with the user's password; `None` for an unknown user. It must not leave the broker.
    #[must_use]
    pub fn credential_fingerprint(self, user: &str) -> Option<Vec<u8>> {
        self.connection.server.logins.credential_fingerprint(user)
    }

    /// A broker without SASL ignores credentials.
    #[must_use]
    pub fn are_credentials_checked(self) -> bool {
        self.connection.server.parts.settings.sasl_listener.is_some()
    }

    /// Audits credentials that the service itself has rejected.
    #[must_use]
    pub fn reject(self, reason: &str) -> Refusal {
        let (parts, address) = (&self.connection.server.parts, self.connection.peer.ip());
        parts.audit.record_login(
            address,
            parts.settings.service.listener_name,
            Err(reason.to_owned()),
        );
        Refusal::new(ErrorCode::Unauthorized, reason)
    }

    /// # Errors
    /// The body is too long, too slow or incomplete.
    pub async fn read_body(self, body: Incoming, bytes_max: usize) -> Result<Bytes, Refusal> {
        let Server { parts, budget, .. } = &*self.connection.server;
        let body = parts.clock.timeout(READ_TIMEOUT, budget.read(body, bytes_max)).await;
        body.ok_or_else(|| {
            Refusal::new(ErrorCode::BadRequest, "the request body did not arrive in time")
        })?
    }

    /// Charges a response's body to the listener's memory until the client has read it.
    ///
    /// # Errors
    /// Other large bodies use that memory.
    pub fn hold(self, body: Bytes) -> Result<Bytes, Refusal> {
        self.connection.server.budget.hold(body)
    }
}
