//! Authenticates incoming connections on the peer listener.
//!
//! A setting or the cluster's state decides whether unauthenticated peers are accepted. TLS and SASL are in
//! `ottla_authentication`.
//! Invariant: a cluster that requires authentication never accepts an unauthenticated peer as a broker.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_authentication::{Authenticated, Authenticator};
use ottla_config::security::ListenerSecurity;
use ottla_replication::peer::MAGIC;
use ottla_security::Principal;
use ottla_security::acl::Authorizer;
use parking_lot::Mutex;

use crate::audit::AuditLog;
use crate::cluster::peer_listener::{Admitted, PeerAuthenticator};
use crate::platform::clock::Clock;
use crate::platform::log_limiter::LogLimiter;
use crate::platform::sockets::Incoming;
use crate::platform::stream::Stream;

/// How long to wait for a connection's first bytes, which identify its protocol.
const PEEK_TIMEOUT: Duration = Duration::from_secs(10);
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
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) security: ListenerSecurity,
    pub(super) failure_delay: Duration,
    /// Set if only its super users count as brokers.
    pub(super) authorizer: Option<Arc<Authorizer>>,
    pub(super) audit_log: Option<Arc<AuditLog>>,
    pub(super) policy: Arc<AuthPolicy>,
    /// Whether authentication is derived from shared accounts instead of configured. If so, clients are still
    /// served here while the cluster does not require authentication.
    pub(super) is_implicit: bool,
    pub(super) clock: Clock,
    /// Rejected peers reconnect constantly.
    pub(super) log_limiter: LogLimiter<IpAddr>,
}

/// The protocol that a connection's first bytes indicate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstBytes {
    PeerLink,
    /// The listener's handshake, or no data yet. The authenticator handles both, with its own timeout.
    Handshake,
    /// SASL without TLS.
    PlaintextSasl,
    Client,
}

impl IncomingPeerAuth {
    fn is_broker(&self, principal: &Principal) -> bool {
        self.authorizer
            .as_ref()
            .is_none_or(|authorizer| authorizer.super_user_rule(principal).is_some())
    }

    async fn peek_first_bytes(&self, stream: &Stream) -> FirstBytes {
        // A broker sends its handshake in one piece.
        let mut first = [0; 6];
        let Some(socket) = stream.socket() else { return FirstBytes::Handshake };
        let deadline = self.clock.now().mono.plus(PEEK_TIMEOUT);
        let peeked = tokio::select! {
            biased;
            peeked = socket.peek(&mut first) => peeked.unwrap_or_default(),
            () = self.clock.sleep_until(deadline) => 0,
        };
        match &first[..peeked] {
            [] | [TLS, ..] => FirstBytes::Handshake,
            [byte, ..] if *byte == MAGIC[0] => FirstBytes::PeerLink,
            [_, _, _, _, key @ ..] if *key == SASL_HANDSHAKE => FirstBytes::PlaintextSasl,
            _ => FirstBytes::Client,
        }
    }

    async fn verify_peer(
        &self,
        security: &ListenerSecurity,
        incoming: Incoming,
    ) -> Option<Admitted> {
        let Incoming { stream, local, peer } = incoming;
        let versions = |_: Bytes| Err("only brokers are served here".to_owned());
        let context = (&self.clock, &versions as ottla_authentication::ApiVersionsFn<'_>);
        let admitted =
            self.authenticator.authenticate(security, self.failure_delay, stream, context).await;
        let reason = match admitted {
            // A broker sends no data before authentication completes.
            Ok(Authenticated { session, .. }) if session.is_delegated() => {
                "a delegation token cannot authenticate a broker".to_owned()
            }
            Ok(Authenticated { stream, buffered, session }) if buffered.is_empty() => {
                let who = &session.principal();
                if self.is_broker(who) {
                    let incoming = Incoming { stream, local, peer };
                    return Some(Admitted { incoming, may_be_client: false });
                }
                format!("{who} is not in super.users, which is required for a broker")
            }
            Ok(_) => "the peer sent data before authentication completed".to_owned(),
            Err(error) => error.to_string(),
        };
        if self.log_limiter.record(peer.ip(), self.clock.mono()).is_some() {
            tracing::warn!(%peer, reason, "connection closed: the peer did not authenticate as a broker of this cluster");
        }
        if let Some(audit_log) = &self.audit_log {
            audit_log.record_login(peer.ip(), self.authenticator.listener(), Err(reason));
        }
        None
    }
}

impl PeerAuthenticator for IncomingPeerAuth {
    fn authenticate(&self, incoming: Incoming) -> BoxFuture<'_, Option<Admitted>> {
        Box::pin(async move {
            if !self.policy.accepts_unauthenticated() {
                return self.verify_peer(&self.security, incoming).await;
            }
            let may_be_client = self.is_implicit;
            match self.peek_first_bytes(&incoming.stream).await {
                FirstBytes::PeerLink => Some(Admitted { incoming, may_be_client }),
                FirstBytes::Client if may_be_client => Some(Admitted { incoming, may_be_client }),
                FirstBytes::PlaintextSasl => {
                    let plain = ListenerSecurity { tls: None, ..self.security.clone() };
                    self.verify_peer(&plain, incoming).await
                }
                FirstBytes::Handshake | FirstBytes::Client => {
                    self.verify_peer(&self.security, incoming).await
                }
            }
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
