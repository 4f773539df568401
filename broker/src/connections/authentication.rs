//! Authenticates a new connection (TLS, SASL) before its first request, and records the result in the audit
//! log.
//!
//! The protocols are in `ottla_authentication`; `access_control` creates each listener's authenticator.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_authentication::{ApiVersionsFn, AuthSession, Authenticated};
use ottla_faults::{Privilege, control_principal, privilege_of};
use ottla_security::Principal;

use super::refusal;
use crate::api::dispatch::{self, ClientIdCache};
use crate::api::handler::{Dispatched, Outcome};
use crate::client_session::{ClientSession, ConnectionInfo};
use crate::net::client_state::activity::SentError;
use crate::net::client_state::client_table::Identity;
use crate::platform::stream::Stream;
use crate::services::Services;

/// A connection that may send requests, and the bytes already read of the first one.
type ReadyConnection = (Arc<ConnectionInfo>, Stream, BytesMut);

/// Gives a connection its session and its set of APIs. `buffered` holds any bytes that another layer has
/// already read, and `session` is set if that layer has authenticated the client.
pub(crate) async fn establish(
    services: &Arc<Services>,
    unauthenticated: ConnectionInfo,
    (stream, buffered): (Stream, BytesMut),
    session: Option<Arc<AuthSession>>,
) -> Option<ReadyConnection> {
    let is_admitted = session.is_some();
    let (info, stream, buffered) = match session.map(ClientSession::new) {
        Some(client) => (Arc::new(ConnectionInfo { client, ..unauthenticated }), stream, buffered),
        None => authenticate(services, unauthenticated, stream, buffered).await?,
    };
    let config = &services.configuration().broker;
    if config.listeners.is_controller(&info.listener) {
        let is_anonymous = *info.client.session().principal() == Principal::anonymous();
        // A standalone node has no peers, so no other layer has applied its cluster secret.
        if is_anonymous && !is_admitted && config.security.peers.secret.is_some() {
            services.metrics.rejected_connections.inc();
            let (peer, listener) = (info.peer, &*info.listener);
            tracing::warn!(%peer, listener, reason = refusal::REASON, "connection closed");
            refusal::respond(stream, buffered, &services.clock).await;
            return None;
        }
        // Clients of released versions may use a broker's open controller listener for every API.
        if !(is_anonymous && config.node.quorum.is_broker) {
            info.client.limit_to_controller_apis();
        }
    }
    Some((info, stream, buffered))
}

/// Authenticates a connection as its listener's current config requires.
async fn authenticate(
    services: &Arc<Services>,
    unauthenticated: ConnectionInfo,
    stream: Stream,
    buffered: BytesMut,
) -> Option<ReadyConnection> {
    let configuration = services.configuration();
    let security = &configuration.broker.security;
    let authenticator = services.access.authenticator(&unauthenticated.listener);
    let required = security.listener(&unauthenticated.listener);
    let required = required.filter(|required| !required.is_plaintext());
    let privilege = services.faults.as_ref().and_then(|_| privilege_of(unauthenticated.peer));
    if privilege.is_some_and(|given| given == Privilege::Everywhere || required.is_some()) {
        let client = ClientSession::forwarded(control_principal(), false);
        return Some((Arc::new(ConnectionInfo { client, ..unauthenticated }), stream, buffered));
    }
    let (Some(authenticator), Some(required)) = (authenticator, required) else {
        return Some((Arc::new(unauthenticated), stream, buffered));
    };
    if security.closed_because(&unauthenticated.listener).is_some() {
        services.metrics.rejected_connections.inc();
        return None;
    }
    let info = Arc::new(unauthenticated);
    let versions = |frame: Bytes| api_versions(services, &info, frame);
    let context = (&services.clock, &versions as ApiVersionsFn<'_>);
    let admitted =
        authenticator.authenticate(required, security.failure_delay, stream, context).await;
    // A health check connects and closes, or stays silent. It has not tried to log in.
    if let Err(reason) = &admitted
        && !reason.is_rejection()
    {
        services.metrics.rejected_connections.inc();
        let (peer, listener) = (info.peer, &*info.listener);
        tracing::debug!(%peer, listener, %reason, "connection closed before its login");
        return None;
    }
    if let Some(audit_log) = services.access.audit_log() {
        let principal = admitted.as_ref().map(|client| client.session.principal());
        let principal = principal.as_deref();
        audit_log.record_login(
            info.peer.ip(),
            &info.listener,
            principal.map_err(ToString::to_string),
        );
    }
    match admitted {
        Ok(Authenticated { stream, buffered, session }) => {
            let (id, listener) = (info.id, Arc::clone(&info.listener));
            let (peer, local, mut client) = (info.peer, info.local, ClientSession::new(session));
            client.activity = Arc::clone(&info.client.activity);
            client.set_librdkafka(info.client.is_librdkafka());
            Some((Arc::new(ConnectionInfo { id, peer, local, listener, client }), stream, buffered))
        }
        Err(reason) => {
            services.metrics.rejected_connections.inc();
            let (peer, listener) = (info.peer, &*info.listener);
            tracing::warn!(%peer, listener, %reason, "connection closed: authentication failed");
            let failed = Identity { user: None, ..identity(services, &info) };
            let (activity, now) = (&info.client.activity, failed.opened);
            activity.record_error(SentError::LoginFailed, now);
            services.clients.record_closed(Arc::new(failed), activity, now);
            None
        }
    }
}

/// Describes a connection for the client list.
pub(super) fn identity(services: &Services, info: &ConnectionInfo) -> Identity {
    let (configuration, session) = (services.configuration(), info.client.session());
    let security = configuration.broker.security.listener(&info.listener);
    let protocol = match security.map(|security| (security.sasl.is_some(), security.tls.is_some()))
    {
        Some((true, true)) => "SASL_SSL",
        Some((true, false)) => "SASL_PLAINTEXT",
        Some((false, true)) => "SSL",
        Some((false, false)) | None => "PLAINTEXT",
    };
    Identity {
        user: Some(session.user_name().to_owned()),
        peer: info.peer,
        listener: Arc::clone(&info.listener),
        protocol,
        mechanism: session.mechanism(),
        opened: services.clock.mono(),
    }
}

/// Handles ApiVersions, the only request that is served before authentication.
fn api_versions(
    services: &Arc<Services>,
    info: &Arc<ConnectionInfo>,
    frame: Bytes,
) -> Result<Bytes, String> {
    let now = services.clock.now();
    let (mut ids, mut memory) = (ClientIdCache::default(), dispatch::RequestMemory::default());
    match dispatch::client_request(services, info, &mut ids, frame, now, &mut memory) {
        Dispatched::Now(Outcome::Write(response)) => Ok(dispatch::frame_bytes(&response)),
        Dispatched::Now(Outcome::Disconnect(reason)) => Err(reason),
        _ => Err("ApiVersions produced no response".to_owned()),
    }
}
