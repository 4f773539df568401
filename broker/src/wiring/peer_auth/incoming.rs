//! Authenticates incoming connections on the peer listener: those of brokers, and those of admin clients.
//!
//! A broker begins with SaslHandshake or the peer link's magic, and a client with ApiVersions. A setting or
//! the cluster's state decides whether unauthenticated peers are accepted. TLS and SASL are in
//! `ottla_authentication`.
//! Invariants: a cluster that requires authentication never accepts an unauthenticated peer, as a broker or
//! as a client. A connection that logs in as a client never becomes a peer link.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ottla_authentication::{ApiVersionsFn, AuthError, Authenticated, Authenticator, Opened};
use ottla_config::security::{ListenerSecurity, SaslConfig};
use ottla_replication::peer::MAGIC;
use ottla_security::Principal;
use ottla_security::acl::Authorizer;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;

use crate::api::dispatch;
use crate::audit::AuditLog;
use crate::cluster::peer_listener::{Admitted, PeerAuthenticator};
use crate::cluster::request_handler::AcceptedClient;
use crate::connections::refusal;
use crate::platform::clock::Clock;
use crate::platform::log_limiter::LogLimiter;
use crate::platform::sockets::Incoming;
use crate::platform::stream::Stream;

/// How long to wait for the bytes that identify a connection's protocol.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a TLS handshake.
const TLS: u8 = 0x16;
/// The API key of SaslHandshake, which follows the frame length.
const SASL_HANDSHAKE: [u8; 2] = [0, 17];

/// Whether peer links must authenticate.
#[derive(Debug)]
pub(super) enum AuthPolicy {
    /// The config decides.
    Configured { is_required: bool },
    /// The cluster decides; unknown until this node is part of one.
    FromCluster(Mutex<Option<bool>>),
}

impl AuthPolicy {
    pub(super) fn from_cluster() -> Self {
        Self::FromCluster(Mutex::new(None))
    }

    /// Whether unauthenticated peers are accepted. If the cluster decides, they are not until its choice is
    /// known.
    fn accepts_unauthenticated(&self) -> bool {
        match self {
            Self::Configured { is_required } => !is_required,
            Self::FromCluster(is_closed) => *is_closed.lock() == Some(false),
        }
    }

    /// Whether this node connects to peers that require no authentication. It does while it is still looking
    /// for its cluster.
    pub(super) fn dials_unauthenticated(&self) -> bool {
        match self {
            Self::Configured { is_required } => !is_required,
            Self::FromCluster(is_closed) => *is_closed.lock() != Some(true),
        }
    }
}

pub(super) struct IncomingPeerAuth {
    /// For everyone's TLS, and for the logins of clients.
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) security: ListenerSecurity,
    /// For the logins of brokers.
    pub(super) broker_authenticator: Arc<Authenticator>,
    pub(super) broker_sasl: Option<SaslConfig>,
    pub(super) failure_delay: Duration,
    /// Set if only its super users count as brokers.
    pub(super) authorizer: Option<Arc<Authorizer>>,
    pub(super) audit_log: Option<Arc<AuditLog>>,
    pub(super) policy: Arc<AuthPolicy>,
    /// Whether authentication is derived from shared accounts instead of configured.
    pub(super) is_implicit: bool,
    pub(super) clock: Clock,
    /// Rejected peers reconnect constantly.
    pub(super) log_limiter: LogLimiter<IpAddr>,
}

/// Why a connection was not admitted.
struct Rejection {
    summary: &'static str,
    reason: String,
}

impl Rejection {
    /// Before it is known whether the peer is a broker or a client.
    fn of_unknown(error: AuthError) -> Self {
        let summary = "a broker or client of the controller listener did not authenticate";
        Self { summary, reason: error.to_string() }
    }

    fn of_broker(reason: impl ToString) -> Self {
        let summary = "the peer did not authenticate as a broker of this cluster";
        Self { summary, reason: reason.to_string() }
    }

    fn of_client(reason: impl ToString) -> Self {
        let summary = "a client of the controller listener did not authenticate";
        Self { summary, reason: reason.to_string() }
    }
}

impl IncomingPeerAuth {
    async fn admit(&self, incoming: Incoming) -> Result<Admitted, Rejection> {
        let Incoming { stream, local, peer } = incoming;
        let is_open = self.policy.accepts_unauthenticated();
        // During a rolling restart, brokers that have not restarted yet connect without TLS.
        let skips_tls =
            is_open && self.security.tls.is_some() && self.begins_without_tls(&stream).await;
        let tls = self.security.tls.as_ref().filter(|_| !skips_tls);
        let opening = self.authenticator.open(tls, stream, &self.clock);
        let mut opened = opening.await.map_err(Rejection::of_unknown)?;
        opened.read_first(MAGIC.len(), &self.clock).await.map_err(Rejection::of_unknown)?;
        let is_magic = opened.buffered[..] == MAGIC;
        if is_magic && is_open && tls.is_none() {
            return Ok(Admitted::PeerLink(opened.stream));
        }
        if is_magic || (self.broker_sasl.is_some() && opened.buffered[4..6] == SASL_HANDSHAKE) {
            return self.verify_broker(opened).await.map(Admitted::PeerLink);
        }
        if skips_tls {
            return Err(Rejection::of_client("the listener uses TLS, and the client does not"));
        }
        if self.security.sasl.is_none() && !opened.has_certificate() && !is_open {
            refusal::respond(opened.stream, opened.buffered, &self.clock).await;
            return Err(Rejection::of_client(refusal::REASON));
        }
        let Authenticated { stream, buffered, session } = self.verify_client(opened).await?;
        if let Some(audit_log) = self.audit_log.as_ref().filter(|_| !self.security.is_plaintext()) {
            let listener = self.authenticator.listener();
            audit_log.record_login(peer.ip(), listener, Ok(&session.principal()));
        }
        let incoming = Incoming { stream, local, peer };
        Ok(Admitted::Client(AcceptedClient { incoming, buffered, session: Some(session) }))
    }

    /// False if there is no data yet. The authenticator then applies its own timeout.
    async fn begins_without_tls(&self, stream: &Stream) -> bool {
        let Some(socket) = stream.socket() else { return false };
        let mut first = [TLS];
        let _peeked = self.in_time(socket.peek(&mut first)).await;
        first != [TLS]
    }

    async fn in_time<T>(&self, reading: impl Future<Output = T>) -> Option<T> {
        let deadline = self.clock.now().mono.plus(FIRST_BYTES_TIMEOUT);
        tokio::select! {
            biased;
            read = reading => Some(read),
            () = self.clock.sleep_until(deadline) => None,
        }
    }

    async fn verify_client(&self, opened: Opened) -> Result<Authenticated, Rejection> {
        let versions = |frame: Bytes| dispatch::controller_api_versions(&frame);
        let context = (&self.clock, &versions as ApiVersionsFn<'_>);
        let sasl = self.security.sasl.as_ref();
        let login = self.authenticator.log_in(sasl, self.failure_delay, opened, context);
        login.await.map_err(Rejection::of_client)
    }

    /// Returns the stream after the peer link's magic.
    async fn verify_broker(&self, opened: Opened) -> Result<Stream, Rejection> {
        let versions = |_: Bytes| Err("a broker does not send ApiVersions".to_owned());
        let context = (&self.clock, &versions as ApiVersionsFn<'_>);
        let sasl = self.broker_sasl.as_ref();
        let login = self.broker_authenticator.log_in(sasl, self.failure_delay, opened, context);
        let Authenticated { mut stream, mut buffered, session } =
            login.await.map_err(Rejection::of_broker)?;
        if session.is_delegated() {
            return Err(Rejection::of_broker("a delegation token cannot authenticate a broker"));
        }
        let who = &session.principal();
        if !self.is_broker(who) {
            let reason = format!("{who} is not in super.users, which is required for a broker");
            return Err(Rejection::of_broker(reason));
        }
        if sasl.is_some() {
            if !buffered.is_empty() {
                let reason = "the peer sent data before authentication completed";
                return Err(Rejection::of_broker(reason));
            }
            buffered = BytesMut::zeroed(MAGIC.len());
            // A failed read leaves no magic.
            let _read = self.in_time(stream.read_exact(&mut buffered)).await;
        }
        if buffered[..] != MAGIC {
            let reason = "it opened no peer link, and a client must begin with ApiVersions";
            return Err(Rejection::of_broker(reason));
        }
        Ok(stream)
    }

    fn is_broker(&self, principal: &Principal) -> bool {
        self.authorizer
            .as_ref()
            .is_none_or(|authorizer| authorizer.super_user_rule(principal).is_some())
    }
}

impl PeerAuthenticator for IncomingPeerAuth {
    fn authenticate(&self, incoming: Incoming) -> BoxFuture<'_, Option<Admitted>> {
        Box::pin(async move {
            let peer = incoming.peer;
            let Rejection { summary, reason } = match self.admit(incoming).await {
                Ok(admitted) => return Some(admitted),
                Err(rejection) => rejection,
            };
            if self.log_limiter.record(peer.ip(), self.clock.mono()).is_some() {
                tracing::warn!(%peer, reason, "connection closed: {summary}");
            }
            if let Some(audit_log) = &self.audit_log {
                let listener = self.authenticator.listener();
                audit_log.record_login(peer.ip(), listener, Err(reason));
            }
            None
        })
    }

    fn requires_auth(&self) -> bool {
        match &*self.policy {
            AuthPolicy::Configured { is_required } => self.is_implicit && *is_required,
            AuthPolicy::FromCluster(_) => true,
        }
    }

    fn on_formation(&self, is_closed: bool) -> bool {
        let is_enforced = match &*self.policy {
            AuthPolicy::Configured { is_required } => self.is_implicit && *is_required,
            AuthPolicy::FromCluster(known) => {
                *known.lock() = Some(is_closed);
                is_closed
            }
        };
        if self.is_implicit && !is_enforced {
            tracing::warn!(
                listener = self.authenticator.listener(),
                "anyone who reaches this listener can join as a broker with all permissions, because this \
                 cluster does not require brokers to authenticate. If every node has a super user's password \
                 in its settings, set ottla.cluster.secret.required=true on each and restart them one by \
                 one. Otherwise run `ottla cluster secret FILE` and set ottla.cluster.secret.file on every node"
            );
        }
        is_enforced
    }
}
