//! Accepts connections on the inter-broker listeners.
//!
//! The first bytes distinguish a peer link from a client connection. Peer links are served before the broker
//! serves clients. Neither protocol is implemented here.
//! Invariants: at shutdown, clients are drained as on any other listener, while peer links and silent
//! connections are closed. Silent connections never lock out new ones, and a connection counts as silent
//! until the [`PeerAuthenticator`] has admitted it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use ottla_platform::preemption::preemptible;
use ottla_platform::sockets::{BoundListener, Incoming};
use ottla_platform::stop::StopSignal;
use ottla_platform::stream::Stream;
use ottla_replication::peer::{MAGIC, Peers};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use self::pending::PendingConnections;
use crate::request_handler::{AcceptedClient, RequestHandler};

mod pending;

/// The timeout for the first bytes of a connection.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// The limit on peer links and unidentified connections together; a cluster has hundreds at most. Further
/// connections wait in the backlog.
const CONNECTIONS_MAX: usize = 16_384;

/// Authenticates connections to an inter-broker listener.
pub trait PeerAuthenticator: Send + Sync {
    /// Returns `None`, and logs the reason, unless the peer is a broker of this cluster or a client that the
    /// listener serves.
    fn authenticate(&self, incoming: Incoming) -> BoxFuture<'_, Option<Admitted>>;

    /// Whether a cluster formed now would require authentication.
    fn requires_auth(&self) -> bool;

    /// Passes on whether the formation requires authentication, which applies unless a setting overrides it.
    /// Returns the effective value.
    fn on_formation(&self, is_closed: bool) -> bool;
}

/// A connection that the authenticator accepted.
#[derive(Debug)]
pub enum Admitted {
    /// A broker, whose magic has been read.
    PeerLink(Stream),
    Client(AcceptedClient),
}

/// The receivers of accepted connections.
#[derive(Clone)]
pub(crate) struct ConnectionTargets {
    pub(crate) peers: Arc<Peers>,
    /// Set once the broker serves clients.
    pub(crate) handler: Arc<OnceLock<Arc<dyn RequestHandler>>>,
    /// The runtime that serves clients.
    pub(crate) runtime: Handle,
}

/// Serves peer links from the start, and clients once the request handler is set.
pub(crate) async fn serve(
    bound: BoundListener,
    auth: Option<Arc<dyn PeerAuthenticator>>,
    targets: ConnectionTargets,
    mut stop: StopSignal,
) {
    let bound = Arc::new(bound);
    let stopping = stop.clone();
    let mut tasks = JoinSet::new();
    let pending = Arc::new(PendingConnections::default());
    let clients = Arc::new(Mutex::new(JoinSet::new()));
    let mut is_failing = false;
    loop {
        tokio::select! {
            biased;
            () = stop.stopped() => break,
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            accepted = bound.socket.accept(), if tasks.len() < CONNECTIONS_MAX => match accepted {
                Ok(incoming) => {
                    is_failing = false;
                    let number = pending.insert(incoming.peer.ip().to_canonical());
                    let first = NewConnection {
                        bound: Arc::clone(&bound),
                        auth: auth.clone(),
                        targets: targets.clone(),
                        clients: Arc::clone(&clients),
                        stop: stopping.clone(),
                        guard: PendingGuard { number, pending: Arc::clone(&pending) },
                    };
                    let task = tasks.spawn(preemptible(first.serve(incoming)));
                    pending.set_abort_handle(number, task);
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(listener = %bound.name, %error, "accept failed");
                    }
                    if let Some(handler) = targets.handler.get() {
                        handler.report_accept_failure(&bound.name, &error);
                    }
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            },
        }
    }
    drop(bound);
    tasks.shutdown().await;
    let mut clients = std::mem::take(&mut *clients.lock());
    while clients.join_next().await.is_some() {}
}

struct NewConnection {
    bound: Arc<BoundListener>,
    auth: Option<Arc<dyn PeerAuthenticator>>,
    targets: ConnectionTargets,
    /// The client tasks. At shutdown they end by themselves after their last response.
    clients: Arc<Mutex<JoinSet<()>>>,
    stop: StopSignal,
    guard: PendingGuard,
}

/// Counts a connection as unidentified until dropped.
struct PendingGuard {
    number: u64,
    pending: Arc<PendingConnections>,
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.pending.remove(self.number);
    }
}

impl NewConnection {
    async fn serve(self, incoming: Incoming) {
        let Self {
            bound,
            auth,
            targets: ConnectionTargets { peers, handler, runtime },
            clients,
            stop,
            guard,
        } = self;
        let admitted = match &auth {
            Some(auth) => auth.authenticate(incoming).await,
            None => admit_anyone(incoming).await,
        };
        drop(guard);
        match (admitted, handler.get()) {
            (Some(Admitted::PeerLink(stream)), _) => peers.accept(stream).await,
            (Some(Admitted::Client(client)), Some(handler)) => {
                let mut clients = clients.lock();
                while clients.try_join_next().is_some() {}
                clients.spawn_on(Arc::clone(handler).serve_client(bound, client, stop), &runtime);
            }
            (None, Some(handler)) if auth.is_some() => handler.count_refused_connection(),
            // A client that comes before the metadata is loaded tries again, or tries another node.
            _ => {}
        }
    }
}

/// For a listener without authentication. Returns `None` if the peer sends nothing.
async fn admit_anyone(mut incoming: Incoming) -> Option<Admitted> {
    let first = tokio::time::timeout(FIRST_BYTES_TIMEOUT, first_bytes(&mut incoming)).await;
    let buffered = first.ok()?.ok().filter(|first| !first.is_empty())?;
    if buffered[..] == MAGIC {
        return Some(Admitted::PeerLink(incoming.stream));
    }
    Some(Admitted::Client(AcceptedClient { incoming, buffered, session: None }))
}

/// Reads until the bytes match the peer link's whole magic or differ from it. (A Kafka frame's length never
/// looks like the magic.)
async fn first_bytes(incoming: &mut Incoming) -> std::io::Result<BytesMut> {
    let mut first = BytesMut::with_capacity(MAGIC.len());
    while first.len() < MAGIC.len() && MAGIC.starts_with(&first) {
        let remaining = MAGIC.len() - first.len();
        let mut more = [0; MAGIC.len()];
        let read = incoming.stream.read(&mut more[..remaining]).await?;
        if read == 0 {
            break;
        }
        first.extend_from_slice(&more[..read]);
    }
    Ok(first)
}
