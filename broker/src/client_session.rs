//! The state shared by a connection's requests: addresses, principal, cached permissions and throttle
//! deadline.
//!
//! This module does not authenticate clients or make authorization decisions.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::SaslAuthenticateResponse;
use ottla_authentication::AuthSession;
use ottla_authorization::{Audit, Permissions};
use ottla_platform::clock::Clock;
use ottla_protocol::model::MonoTime;
use ottla_security::Principal;
use ottla_security::acl::{AclSet, Authorizer};
use parking_lot::Mutex;

use crate::net::client_state::activity::Activity;
use crate::net::limits::Evictable;

/// The connection that a request arrived on.
#[derive(Debug)]
pub struct ConnectionInfo {
    pub id: u64,
    pub peer: SocketAddr,
    pub local: SocketAddr,
    /// The listener's name, as in `listeners`.
    pub listener: Arc<str>,
    pub(crate) client: ClientSession,
}

impl Evictable for ConnectionInfo {
    fn id(&self) -> u64 {
        self.id
    }

    fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn listener(&self) -> &str {
        &self.listener
    }

    fn last_active(&self) -> u64 {
        self.client.last_request_nanos()
    }
}

/// A connection's authenticated session and cached permissions.
#[derive(Debug)]
pub(crate) struct ClientSession {
    session: Arc<AuthSession>,
    permissions: Mutex<Option<Arc<Permissions>>>,
    /// When the client's quota throttle ends, in nanoseconds of the broker's clock.
    throttle_end: AtomicU64,
    /// When the client last sent a request, on the same clock.
    last_request: AtomicU64,
    redirected: AtomicBool,
    librdkafka: AtomicBool,
    controller_apis_only: AtomicBool,
    /// For the client list.
    pub(crate) activity: Arc<Activity>,
}

impl Default for ClientSession {
    fn default() -> Self {
        Self::new(Arc::new(AuthSession::anonymous()))
    }
}

impl ClientSession {
    /// The session of an authenticated client.
    pub(crate) fn new(session: Arc<AuthSession>) -> Self {
        let (permissions, throttle_end, last_request, redirected, librdkafka) = Default::default();
        let (controller_apis_only, activity) = Default::default();
        Self {
            session,
            permissions,
            throttle_end,
            last_request,
            redirected,
            librdkafka,
            controller_apis_only,
            activity,
        }
    }

    /// The session of a client that another broker has authenticated.
    pub(crate) fn forwarded(principal: Principal, may_delegate: bool) -> Self {
        Self::new(Arc::new(AuthSession::forwarded(principal, may_delegate)))
    }

    pub(crate) const fn session(&self) -> &Arc<AuthSession> {
        &self.session
    }

    /// Stops reading the client's requests until `end`.
    pub(crate) fn throttle_until(&self, end: MonoTime) {
        self.throttle_end.fetch_max(nanos(end), Ordering::Relaxed);
    }

    /// Closes the connection after its pending responses, so that the client continues with another broker.
    pub(crate) fn redirect(&self) {
        self.redirected.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_redirected(&self) -> bool {
        self.redirected.load(Ordering::Relaxed)
    }

    pub(crate) fn limit_to_controller_apis(&self) {
        self.controller_apis_only.store(true, Ordering::Relaxed);
    }

    /// Whether the client may send only the requests that a controller serves.
    pub(crate) fn has_controller_apis_only(&self) -> bool {
        self.controller_apis_only.load(Ordering::Relaxed)
    }

    pub(crate) fn set_librdkafka(&self, librdkafka: bool) {
        self.librdkafka.store(librdkafka, Ordering::Relaxed);
    }

    /// Whether the client named librdkafka, or one of its bindings, in ApiVersions.
    pub(crate) fn is_librdkafka(&self) -> bool {
        self.librdkafka.load(Ordering::Relaxed)
    }

    /// Records the time of a request.
    pub(crate) fn record_request(&self, now: MonoTime) {
        self.last_request.store(nanos(now), Ordering::Relaxed);
    }

    /// The time of the last request, for comparing connections.
    pub(crate) fn last_request_nanos(&self) -> u64 {
        self.last_request.load(Ordering::Relaxed)
    }

    /// When the latest throttle ends, or ended.
    pub(crate) fn throttled_until(&self) -> Option<MonoTime> {
        let nanos = self.throttle_end.load(Ordering::Relaxed);
        (nanos > 0).then(|| MonoTime::from_start(Duration::from_nanos(nanos)))
    }

    /// As [`AuthSession::authenticate`]. The new token may have other groups, and so other permissions.
    pub(crate) async fn reauthenticate(
        &self,
        message: &Bytes,
        clock: &Clock,
    ) -> Result<SaslAuthenticateResponse, Option<SaslAuthenticateResponse>> {
        let before = self.session.principal();
        let result = self.session.authenticate(message, clock).await;
        if self.session.principal() != before {
            *self.permissions.lock() = None;
        }
        result
    }

    /// The client's permissions under these ACLs. They are cached until the ACLs change.
    pub(crate) fn permissions(
        &self,
        (authorizer, acls): (&Arc<Authorizer>, &Arc<AclSet>),
        host: IpAddr,
        decisions: &Arc<dyn Audit>,
    ) -> Arc<Permissions> {
        let mut cached = self.permissions.lock();
        match &*cached {
            Some(permissions) if permissions.is_current(authorizer, acls) => {
                Arc::clone(permissions)
            }
            _ => {
                let principal = self.session.principal();
                let host = host.to_canonical().to_string();
                let (authorizer, acls) = (Arc::clone(authorizer), Arc::clone(acls));
                let audit = Some(Arc::clone(decisions));
                let permissions = Permissions::new(principal, host, authorizer, acls, audit);
                let permissions = Arc::new(permissions);
                *cached = Some(Arc::clone(&permissions));
                permissions
            }
        }
    }
}

fn nanos(at: MonoTime) -> u64 {
    u64::try_from(at.since_start().as_nanos()).unwrap_or(u64::MAX)
}
