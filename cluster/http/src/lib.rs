//! The listener of the schema registry, the Iceberg catalog and the REST API: accepts, limits and drains
//! connections, and authenticates their clients as the broker's users.
//!
//! Invariant: idle or unauthenticated connections cannot keep a new client out. At the limit, the least
//! recently used connection is closed.

mod body;
mod browser;
mod caller;
mod connection;
mod login;
mod parts;
mod refusal;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::failures::{Subject, Task};
use ottla_platform::http_server::HEAD_BYTES_MAX;
use ottla_platform::log_limiter::LogLimiter;
use ottla_platform::memory::Purpose;
use ottla_platform::sockets::BoundListener;
use ottla_storage::fs::os::DescriptorBudget;
use tokio::task::{AbortHandle, Id, JoinSet};

use self::body::BodyBudget;
pub use self::body::BodyMemory;
use self::browser::BrowserPolicy;
pub use self::caller::Caller;
pub use self::connection::{Client, Responding, Service};
use self::connection::{Connection, Server};
use self::login::Logins;
pub use self::parts::{ListenerParts, LoginAudit};
pub use self::refusal::{Refusal, RefusalKind};

/// The delay after a failed accept, which usually means a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How long requests may take to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves until the broker stops.
pub async fn listen(listener: BoundListener, parts: ListenerParts, service: Arc<dyn Service>) {
    let parts = Arc::new(parts);
    let config = &parts.settings;
    let listeners = parts.config.get().broker.service_listeners().into_iter().flatten().count();
    let server = Arc::new(Server {
        parts: Arc::clone(&parts),
        service,
        logins: Logins::new(&parts),
        browsers: BrowserPolicy::new(config, listener.address.ip()),
        budget: BodyBudget::new(parts.memory.pool(Purpose::HttpBodies), listeners),
    });
    // Logs and Kafka clients need file descriptors too.
    let descriptors = DescriptorBudget::for_process().connections / 2;
    // A head is read before its client has authenticated, and without a reservation.
    let heads = u32::try_from(parts.memory.total() / 2 / HEAD_BYTES_MAX).unwrap_or(u32::MAX);
    let connections_max = config.connections_max.min(descriptors).min(heads);
    let (mut tasks, mut stopping) = (JoinSet::new(), parts.stopping.clone());
    let mut open: HashMap<Id, (Arc<Connection>, AbortHandle)> = HashMap::new();
    let log_limiter = LogLimiter::default();
    let evictions = LogLimiter::default();
    loop {
        server.service.record_connections(open.len());
        let accepted = tokio::select! {
            biased;
            () = stopping.stopped() => break,
            Some(ended) = tasks.join_next_with_id() => {
                open.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                continue;
            }
            accepted = listener.socket.accept() => accepted,
        };
        match accepted {
            Ok(incoming) => {
                if open.len() >= connections_max as usize {
                    evict(&mut open);
                    if let Some(suppressed) = evictions.record((), parts.clock.now().mono) {
                        let key = config.service.key("max.connections");
                        tracing::warn!(
                            limit = connections_max,
                            suppressed,
                            "closed the least recently used connection: the limit is the lowest of \
                             {key}, what the limit on open files leaves, and one for every 256 KiB \
                             of ottla.memory.bytes"
                        );
                    }
                }
                let connection = Arc::new(Connection::new(&server, incoming.peer));
                let task = tasks.spawn(Arc::clone(&connection).serve(incoming.stream));
                open.insert(task.id(), (connection, task));
            }
            Err(error) => {
                if let Some(suppressed) = log_limiter.record((), parts.clock.now().mono) {
                    tracing::warn!(%error, suppressed, "accept failed on the {}'s port", config.service.name);
                }
                parts
                    .failures
                    .of(Task::Accept)
                    .fail(&Subject::listener(config.service.listener_name), &error);
                let _stopped = stopping.pause(&parts.clock, ACCEPT_BACKOFF).await;
            }
        }
    }
    drop(listener);
    let drained = async { while tasks.join_next().await.is_some() {} };
    let _timed_out = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    tasks.shutdown().await;
    server.service.record_connections(0);
}

fn evict(open: &mut HashMap<Id, (Arc<Connection>, AbortHandle)>) {
    let oldest = open.iter().min_by_key(|(_, (connection, _))| connection.eviction_rank());
    let oldest = oldest.map(|(id, _)| *id);
    if let Some((_, task)) = oldest.and_then(|id| open.remove(&id)) {
        task.abort();
    }
}
