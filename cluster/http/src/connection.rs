//! Serves one HTTP connection, and gives its [`Service`] the means to authenticate and limit a request.

use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::header::{HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use hyper::{Request, Response, StatusCode};
use ottla_platform::http_server::{self, HeadLimits};
use ottla_platform::stream::Stream;
use ottla_protocol::model::MonoTime;
use ottla_security::Principal;
use parking_lot::Mutex;

use crate::body::{BodyBudget, BodyMemory};
use crate::browser::BrowserPolicy;
use crate::login::Logins;
use crate::parts::ListenerParts;
use crate::{Caller, Refusal, RefusalKind};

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
pub(crate) struct Server {
    pub(crate) parts: Arc<ListenerParts>,
    pub(crate) service: Arc<dyn Service>,
    pub(crate) logins: Logins,
    pub(crate) browsers: BrowserPolicy,
    pub(crate) budget: BodyBudget,
}

pub(crate) struct Connection {
    server: Arc<Server>,
    peer: SocketAddr,
    eviction_rank: Mutex<MonoTime>,
    /// See [`Client::state`].
    state: Mutex<Option<Arc<dyn Any + Send + Sync>>>,
}

impl Connection {
    pub(crate) fn new(server: &Arc<Server>, peer: SocketAddr) -> Self {
        let eviction_rank = Mutex::new(server.parts.clock.now().mono);
        Self { server: Arc::clone(server), peer, eviction_rank, state: Mutex::default() }
    }

    /// The lowest rank is evicted first. It is the time of the accept, or a time after the last
    /// authenticated request, so that a flood of new connections does not evict active clients.
    pub(crate) fn eviction_rank(&self) -> MonoTime {
        *self.eviction_rank.lock()
    }

    pub(crate) async fn serve(self: Arc<Self>, stream: Stream) {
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
            Err(reason) => service.refuse(Refusal::new(RefusalKind::Forbidden, reason)),
        };
        let (status, headers) = (response.status(), response.headers_mut());
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if status == StatusCode::UNAUTHORIZED
            && let Ok(challenge) =
                format!("Basic realm=\"{}\"", parts.settings.service.name).parse()
        {
            headers.insert(WWW_AUTHENTICATE, challenge);
        } else if status == StatusCode::TOO_MANY_REQUESTS {
            headers.entry(RETRY_AFTER).or_insert(const { HeaderValue::from_static("1") });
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
            return Err(Refusal::new(RefusalKind::TooManyRequests, message));
        };
        let principal = login.map_err(|reason| Refusal::new(RefusalKind::Unauthorized, reason))?;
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
        Refusal::new(RefusalKind::Unauthorized, reason)
    }

    /// # Errors
    /// The body is too long, too slow or incomplete.
    pub async fn read_body(self, body: &mut Incoming, bytes_max: usize) -> Result<Bytes, Refusal> {
        let Server { parts, budget, .. } = &*self.connection.server;
        let body = parts.clock.timeout(READ_TIMEOUT, budget.read(body, bytes_max)).await;
        body.ok_or_else(|| {
            Refusal::new(RefusalKind::BadRequest, "the request body did not arrive in time")
        })?
    }

    /// Reads and drops the rest of a refused request's body, while the response is sent. Many clients read
    /// no response before they have written everything, and would see only a reset connection.
    pub fn discard_body(self, mut body: Incoming) {
        if !body.is_end_stream() {
            let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
            drop(tokio::spawn(self.connection.server.parts.clock.timeout(READ_TIMEOUT, discard)));
        }
    }

    /// An empty reservation of the listener's memory.
    #[must_use]
    pub fn memory(self) -> BodyMemory {
        self.connection.server.budget.empty()
    }

    #[must_use]
    pub const fn peer(self) -> SocketAddr {
        self.connection.peer
    }

    /// What the service keeps for this connection. `create` replaces a state that does not fit the request.
    pub fn state<T: Any + Send + Sync>(
        self,
        fits: impl FnOnce(&T) -> bool,
        create: impl FnOnce() -> T,
    ) -> Arc<T> {
        let kept = self.connection.state.lock().clone().and_then(|kept| kept.downcast::<T>().ok());
        kept.filter(|kept| fits(kept)).unwrap_or_else(|| {
            let created = Arc::new(create());
            let _replaced = self.connection.state.lock().replace(Arc::<T>::clone(&created));
            created
        })
    }

    /// Charges a response's body to the listener's memory until the client has read it.
    ///
    /// # Errors
    /// Other large bodies use that memory.
    pub fn hold(self, body: Bytes) -> Result<Bytes, Refusal> {
        self.connection.server.budget.hold(body)
    }
}
