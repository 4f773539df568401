//! A listener's accept loop.
//!
//! Spawns a task per connection and drains them at shutdown. It reads no connection data; the connection
//! limits are in [`crate::net::limits`].

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ottla_platform::preemption::preemptible;
use tokio::task::JoinSet;

use super::authentication;
use super::connection::{CloseReason, Connection};
use crate::client_session::{ClientSession, ConnectionInfo};
use crate::cluster::request_handler::{AcceptedClient, RequestHandler as _};
use crate::net::client_state::activity::SentError;
use crate::net::limits::{ConnectionLimits, ConnectionPermit, LimitExceeded};
use crate::platform::live_config::Configuration;
use crate::platform::sockets::{BoundListener, Incoming};
use crate::platform::stop::StopSignal;
use crate::services::Services;

/// The delay after `accept` fails for lack of descriptors or memory, so that the loop does not spin.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// How often a connection that waits for a limit is reported to health, and looks for memory that other state
/// has freed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How long an isolated broker lets a new connection wait. A client that connects to several brokers then
/// gets the majority's metadata before it has requests in flight here.
const ISOLATED_DELAY: Duration = Duration::from_millis(300);

/// Accepts until `stop` turns true, then drains: connections finish what they have accepted.
pub(crate) async fn serve(listener: BoundListener, services: Arc<Services>, mut stop: StopSignal) {
    services.endpoints.warn_of_duplicates(&listener.name, &services.metadata.image());
    let stopping = stop.clone();
    let mut tasks = JoinSet::new();
    let mut limits = CurrentLimits::of(&services);
    loop {
        tokio::select! {
            biased;
            () = stop.stopped() => break,
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            accepted = listener.socket.accept() => match accepted {
                Ok(incoming) => {
                    let peer = incoming.peer.ip();
                    let admitted = tokio::select! {
                        biased;
                        () = stop.stopped() => break,
                        admitted = admit(&services, &mut limits, &listener.name, peer) => admitted,
                    };
                    match admitted {
                        Ok(admission) => {
                            let buffered = BytesMut::new();
                            let client = AcceptedClient { incoming, buffered, session: None };
                            let task = run(&listener, &services, &stopping, client, admission);
                            tasks.spawn(preemptible(task));
                        }
                        Err(reason) => {
                            let (services, stop) = (Arc::clone(&services), stopping.clone());
                            let name = Arc::clone(&listener.name);
                            let task = reject(services, stop, incoming, name, reason);
                            tasks.spawn(preemptible(task));
                        }
                    }
                },
                Err(error) => {
                    if let Some(suppressed) = services.log_limiter.record("accept", services.clock.now().mono) {
                        tracing::warn!(listener = %listener.name, %error, suppressed, "accept failed");
                    }
                    services.report_accept_failure(&listener.name, &error);
                    let resume = services.clock.now().mono.plus(ACCEPT_BACKOFF);
                    services.clock.sleep_until(resume).await;
                }
            },
        }
    }
    drop(listener);
    while tasks.join_next().await.is_some() {}
}

/// The current connection limits, rebuilt when the configuration changes.
#[derive(Debug)]
struct CurrentLimits {
    configuration: Arc<Configuration>,
    limits: ConnectionLimits,
}

impl CurrentLimits {
    fn of(services: &Services) -> Self {
        let configuration = services.configuration();
        let limits = ConnectionLimits::from_config(&configuration.broker);
        services.connections.set_limits(limits.clone());
        Self { configuration, limits }
    }

    fn get(&mut self, services: &Services) -> &ConnectionLimits {
        if !Arc::ptr_eq(&self.configuration, &services.configuration()) {
            *self = Self::of(services);
        }
        &self.limits
    }
}

/// Waits for the connection rate limit, then for a free slot. Rejects an address that exceeds its own
/// connection count or rate.
async fn admit(
    services: &Services,
    limits: &mut CurrentLimits,
    listener: &Arc<str>,
    peer: IpAddr,
) -> Result<ConnectionPermit, LimitExceeded> {
    let now = services.clock.now().mono;
    let wait = services.connections.throttle(listener, limits.get(services), now);
    if !wait.is_zero() {
        services.clock.sleep_until(now.plus(wait)).await;
    }
    let mut has_warned = false;
    let mut changes = services.config.subscribe();
    loop {
        let freed = services.connections.wait_for_free_slot();
        match services.connections.admit(listener, peer, limits.get(services)) {
            Err(full @ (LimitExceeded::Full(_) | LimitExceeded::Memory(_))) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("{full}");
                }
                services.report_accept_failure(listener, &full);
                let retry_at = services.clock.mono().plus(RETRY_INTERVAL);
                tokio::select! {
                    biased;
                    () = freed => {}
                    Ok(()) = changes.changed() => {}
                    () = services.clock.sleep_until(retry_at) => {}
                }
            }
            admitted => {
                let now = services.clock.now().mono;
                let (image, quotas) = (services.metadata.image(), &services.quotas);
                let client_quotas = image.security().quotas();
                let Some(wait) = quotas.connection_throttle(client_quotas, peer, now) else {
                    return admitted;
                };
                services.connections.unrecord(listener, limits.get(services), now);
                return Err(LimitExceeded::RateLimited { ip: peer, wait });
            }
        }
    }
}

/// Closes a connection that was not admitted. If its address exceeds the connection rate, the close is
/// delayed.
async fn reject(
    services: Arc<Services>,
    mut stop: StopSignal,
    incoming: Incoming,
    listener: Arc<str>,
    reason: LimitExceeded,
) {
    services.metrics.rejected_connections.inc();
    let peer = incoming.peer;
    let LimitExceeded::RateLimited { wait, .. } = reason else {
        tracing::warn!(%peer, %listener, %reason, "connection refused");
        return;
    };
    tracing::debug!(%peer, %listener, %reason, "connection refused");
    tokio::select! {
        biased;
        () = stop.stopped() => {}
        () = services.clock.sleep_until(services.clock.now().mono.plus(wait)) => {}
    }
}

/// Serves an accepted connection if the limits admit it.
pub(crate) async fn serve_one(
    listener: &BoundListener,
    services: &Arc<Services>,
    stop: &StopSignal,
    client: AcceptedClient,
) {
    let mut limits = CurrentLimits::of(services);
    match admit(services, &mut limits, &listener.name, client.incoming.peer.ip()).await {
        Ok(admission) => run(listener, services, stop, client, admission).await,
        Err(reason) => {
            let (services, name) = (Arc::clone(services), Arc::clone(&listener.name));
            reject(services, stop.clone(), client.incoming, name, reason).await;
        }
    }
}

/// Serves a connection until it ends.
fn run(
    listener: &BoundListener,
    services: &Arc<Services>,
    stop: &StopSignal,
    client: AcceptedClient,
    admission: ConnectionPermit,
) -> impl Future<Output = ()> + Send + 'static {
    let AcceptedClient { incoming: Incoming { stream, local, peer }, buffered, session } = client;
    let unauthenticated = ConnectionInfo {
        id: services.connections.next_id(),
        peer,
        local: local.unwrap_or(listener.address),
        listener: Arc::clone(&listener.name),
        client: ClientSession::default(),
    };
    let mut stop = stop.clone();
    let services = Arc::clone(services);
    ottla_replication::movable::with_inline_scope(async move {
        if services.leaders.is_isolated() {
            tokio::time::sleep(ISOLATED_DELAY).await;
        }
        // Boxed, so that the task does not keep the handshake's size for the connection's lifetime.
        let received = (stream, buffered);
        let handshake =
            Box::pin(authentication::establish(&services, unauthenticated, received, session));
        let authenticated = tokio::select! {
            biased;
            () = stop.stopped() => return,
            authenticated = handshake => authenticated,
        };
        let Some((info, stream, buffered)) = authenticated else { return };
        let (identity, activity) =
            (authentication::identity(&services, &info), &info.client.activity);
        let listed = services.clients.open(info.id, identity, Arc::clone(activity));
        let connection =
            Connection::new(stream, Arc::clone(&services), Arc::clone(&info), buffered);
        let slot = admission
            .is_evictable
            .then(|| services.connections.eviction.register(Arc::<ConnectionInfo>::clone(&info)));
        let shutdown = async {
            match &slot {
                Some(slot) => tokio::select! {
                    biased;
                    () = stop.stopped() => {}
                    () = slot.evicted() => {}
                },
                None => stop.stopped().await,
            }
        };
        let mut end = connection.run(shutdown).await;
        if let Some(reason) = info.client.session().failure_at_close() {
            end = CloseReason::Rejected(format!("failed re-authentication: {reason}"));
            if let Some(authenticator) = services.access.authenticator(&info.listener) {
                authenticator.count_failure();
            }
            if let Some(audit_log) = services.access.audit_log() {
                audit_log.record_login(info.peer.ip(), &info.listener, Err(reason));
            }
        }
        if matches!(end, CloseReason::Rejected(_) | CloseReason::Evicted) {
            services.metrics.rejected_connections.inc();
        }
        if matches!(end, CloseReason::Rejected(_)) {
            activity.record_error(SentError::RequestRejected, services.clock.mono());
        }
        listed.close(services.clock.mono());
        log_close(&info, end);
        drop(admission);
    })
}

fn log_close(info: &ConnectionInfo, end: CloseReason) {
    let (peer, listener) = (info.peer, &*info.listener);
    match end {
        CloseReason::Rejected(reason) => {
            tracing::warn!(%peer, listener, reason, "connection closed: request rejected");
        }
        CloseReason::Io(error) => tracing::debug!(%peer, listener, %error, "connection broke"),
        CloseReason::Redirected => {
            tracing::debug!(%peer, listener, "client redirected to another broker")
        }
        CloseReason::PeerClosed => {
            tracing::trace!(%peer, listener, "connection closed by its peer")
        }
        CloseReason::Evicted => tracing::debug!(%peer, listener, "connection closed for memory"),
        CloseReason::Idle => tracing::debug!(%peer, listener, "idle connection closed"),
        CloseReason::ShuttingDown => tracing::trace!(%peer, listener, "connection drained"),
    }
}
