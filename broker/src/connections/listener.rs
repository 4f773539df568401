//! The acceptance of connections.
//!
//! Owns: the set of a listener's connection tasks, and their drain at shutdown. Never: reads a
//! byte of a connection, or decides how many there may be (see [`crate::net::limits`]).

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::task::JoinSet;

use super::connection::{Connection, End};
use super::login;
use crate::net::limits::{Admission, ConnectionLimits, NotAdmitted};
use crate::platform::live_config::Configuration;
use crate::platform::sockets::{BoundListener, Incoming};
use crate::platform::stop::Stopping;
use crate::services::Services;
use crate::visitor::{ConnectionInfo, Visitor};

/// After `accept` failed for want of descriptors or memory, so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts until `stop` turns true, then drains: connections finish what they have accepted.
pub(crate) async fn serve(listener: BoundListener, services: Arc<Services>, mut stop: Stopping) {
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
                            let serve = run(
                                &listener,
                                &services,
                                &stopping,
                                incoming,
                                (admission, BytesMut::new()),
                            );
                            tasks.spawn(serve);
                        }
                        Err(reason) => {
                            let (services, stop) = (Arc::clone(&services), stopping.clone());
                            let name = Arc::clone(&listener.name);
                            tasks.spawn(refuse(services, stop, incoming, name, reason));
                        }
                    }
                },
                Err(error) => {
                    tracing::warn!(listener = %listener.name, %error, "accept failed");
                    let resume = services.clock.now().mono.plus(ACCEPT_PAUSE);
                    services.clock.sleep_until(resume).await;
                }
            },
        }
    }
    drop(listener);
    while tasks.join_next().await.is_some() {}
}

/// The limits as they are now, made once per configuration.
#[derive(Debug)]
struct CurrentLimits {
    of: Arc<Configuration>,
    limits: ConnectionLimits,
}

impl CurrentLimits {
    fn of(services: &Services) -> Self {
        let of = services.configuration();
        Self { limits: ConnectionLimits::of(&of.broker), of }
    }

    fn get(&mut self, services: &Services) -> &ConnectionLimits {
        if !Arc::ptr_eq(&self.of, &services.configuration()) {
            *self = Self::of(services);
        }
        &self.limits
    }
}

/// Waits for a connection's turn where they come too fast, then for room. An address that has too many, or
/// makes too many in a second, gets no more.
async fn admit(
    services: &Services,
    limits: &mut CurrentLimits,
    listener: &Arc<str>,
    peer: IpAddr,
) -> Result<Admission, NotAdmitted> {
    let now = services.clock.now().mono;
    let wait = services.connections.pace(listener, limits.get(services), now);
    if !wait.is_zero() {
        services.clock.sleep_until(now.plus(wait)).await;
    }
    let mut told = false;
    let mut changes = services.config.subscribe();
    loop {
        let freed = services.connections.freed();
        match services.connections.admit(listener, peer, limits.get(services)) {
            Err(full @ NotAdmitted::Full(_)) => {
                if !std::mem::replace(&mut told, true) {
                    tracing::warn!("{full}");
                }
                tokio::select! {
                    biased;
                    () = freed => {}
                    Ok(()) = changes.changed() => {}
                }
            }
            admitted => {
                let now = services.clock.now().mono;
                let (image, quotas) = (services.metadata.image(), &services.quotas);
                let of_clients = image.security().quotas();
                let Some(wait) = quotas.too_many_connections(of_clients, peer, now) else {
                    return admitted;
                };
                services.connections.forget(listener, limits.get(services), now);
                return Err(NotAdmitted::TooFast { ip: peer, wait });
            }
        }
    }
}

/// Closes a connection that was not admitted; that of an address in too much of a hurry not at once.
async fn refuse(
    services: Arc<Services>,
    mut stop: Stopping,
    incoming: Incoming,
    listener: Arc<str>,
    reason: NotAdmitted,
) {
    let peer = incoming.peer;
    let NotAdmitted::TooFast { wait, .. } = reason else {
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

/// Serves a connection of which `begun` was read already, where there is room for it.
pub(crate) async fn serve_one(
    listener: &BoundListener,
    services: &Arc<Services>,
    stop: &Stopping,
    incoming: Incoming,
    begun: BytesMut,
) {
    let mut limits = CurrentLimits::of(services);
    match admit(services, &mut limits, &listener.name, incoming.peer.ip()).await {
        Ok(admission) => run(listener, services, stop, incoming, (admission, begun)).await,
        Err(reason) => {
            let (services, name) = (Arc::clone(services), Arc::clone(&listener.name));
            refuse(services, stop.clone(), incoming, name, reason).await;
        }
    }
}

/// Serves a connection until it ends.
fn run(
    listener: &BoundListener,
    services: &Arc<Services>,
    stop: &Stopping,
    incoming: Incoming,
    (admission, begun): (Admission, BytesMut),
) -> impl Future<Output = ()> + Send + 'static {
    let Incoming { stream, local, peer } = incoming;
    let stranger = ConnectionInfo {
        id: services.connections.next_id(),
        peer,
        local: local.unwrap_or(listener.address),
        listener: Arc::clone(&listener.name),
        visitor: Visitor::default(),
    };
    let mut stop = stop.clone();
    let services = Arc::clone(services);
    ottla_replication::movable::with_turns(async move {
        let entering = login::enter(&services, stranger, stream, begun);
        let entered = tokio::select! {
            biased;
            () = stop.stopped() => return,
            entered = entering => entered,
        };
        let Some((info, stream, begun)) = entered else { return };
        let connection = Connection::new(stream, Arc::clone(&services), Arc::clone(&info), begun);
        let seat = admission
            .makes_room
            .then(|| services.connections.seats.take(Arc::<ConnectionInfo>::clone(&info)));
        let ends = async {
            match &seat {
                Some(seat) => tokio::select! {
                    biased;
                    () = stop.stopped() => {}
                    () = seat.lost() => {}
                },
                None => stop.stopped().await,
            }
        };
        let end = connection.run(ends).await;
        if matches!(end, End::Refused(_)) {
            services.metrics.refused.inc();
        }
        if let (Some(reason), Some(trail)) =
            (info.visitor.session().failure(), services.access.trail())
        {
            trail.login(info.peer.ip(), &info.listener, Err(reason.to_owned()));
        }
        report(&info, end);
        drop(admission);
    })
}

fn report(info: &ConnectionInfo, end: End) {
    let (peer, listener) = (info.peer, &*info.listener);
    match end {
        End::Refused(reason) => {
            tracing::warn!(%peer, listener, reason, "connection closed: request refused");
        }
        End::Io(error) => tracing::debug!(%peer, listener, %error, "connection broke"),
        End::PeerClosed => tracing::trace!(%peer, listener, "connection closed by its peer"),
        End::Idle => tracing::debug!(%peer, listener, "idle connection closed"),
        End::ShuttingDown => tracing::trace!(%peer, listener, "connection drained"),
    }
}
