//! The HTTP server for health checks, metrics and the console.
//!
//! Serves `/livez`, `/readyz`, `/may-stop` and `/metrics` as soon as the port is bound, with optional TLS and
//! a small connection limit. It changes no state itself: the console sends Kafka requests as its users.
//! Invariant: health checks get a response however many or slow the other clients are.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue,
    RETRY_AFTER,
};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use ottla_authentication::{ApiVersionsFn, Authenticator, Stream};
use ottla_config::BrokerConfig;
use ottla_config::security::{HTTP, ListenerSecurity};
use ottla_console::HttpPeer;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::access_control::AccessControl;
use crate::metrics::{FallibleBody, Format, Scraper, quality};
use crate::platform::clock::Clock;
use crate::platform::failures::{Subject, Task};
use crate::platform::http_server::{self, HeadLimits};
use crate::platform::log_limiter::LogLimiter;
use crate::platform::sockets::{self, ListenSocket};
use crate::platform::stop::StopSignal;
use crate::services::Services;
use crate::startup::StartupProgress;

/// How long a client may take to send its request headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of connections. One more evicts the oldest that has sent no request yet.
const CONNECTIONS_MAX: usize = 64;
/// How many connections may request anything other than health checks.
const ACTIVE_MAX: usize = 48;
/// How many of those are kept alive for another request.
const KEEP_ALIVE_MAX: usize = 32;
/// The paths of health probes.
const HEALTH_PATHS: [&str; 4] = ["/livez", "/healthz", "/readyz", "/v1/status/ready"];

/// The delay after a failed accept, which usually means a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// State shared by all HTTP connections.
#[derive(Debug)]
struct HttpServer {
    startup: Arc<StartupProgress>,
    scraper: Scraper,
    tls: Option<HttpTls>,
    /// The number of connections that have requested anything other than health checks.
    active: AtomicUsize,
    /// Connections that have sent no request yet, oldest first, each with a sender that closes it.
    idle: parking_lot::Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
}

/// The TLS setup of the HTTP port, if it has one.
#[derive(Debug)]
pub(crate) struct HttpTls {
    authenticator: Arc<Authenticator>,
    security: ListenerSecurity,
}

impl HttpTls {
    pub(crate) fn from_config(access: &AccessControl, config: &BrokerConfig) -> Option<Self> {
        let (authenticator, security) =
            (access.authenticator(HTTP)?, config.security.listener(HTTP)?.clone());
        Some(Self { authenticator, security })
    }
}

/// Serves until `stop` turns true.
pub(crate) async fn serve(
    socket: ListenSocket,
    (startup, tls): (Arc<StartupProgress>, Option<HttpTls>),
    clock: Clock,
    mut stop: StopSignal,
) {
    let scraper = Scraper::new(clock.now().mono);
    let (active, idle) = Default::default();
    let server = Arc::new(HttpServer { startup, scraper, tls, active, idle });
    let (mut tasks, mut id) = (JoinSet::new(), 0);
    let (mut paused, log_limiter) = (stop.clone(), LogLimiter::default());
    loop {
        tokio::select! {
            biased;
            () = stop.stopped() => break,
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            accepted = socket.accept(), if tasks.len() <= CONNECTIONS_MAX => match accepted {
                Ok(sockets::Incoming { stream, peer, .. }) => {
                    if tasks.len() >= CONNECTIONS_MAX {
                        server.evict_oldest_idle();
                    }
                    id += 1;
                    let (end, ended) = oneshot::channel();
                    server.idle.lock().insert(id, end);
                    let session = HttpSession::new(&server, id);
                    let served = connection(stream, peer, session, Arc::clone(&clock));
                    tasks.spawn(async move {
                        tokio::select! {
                            () = served => {}
                            Ok(()) = ended => tracing::debug!(%peer, "evicted an idle HTTP connection"),
                        }
                    });
                }
                Err(error) => {
                    if let Some(suppressed) = log_limiter.record((), clock.now().mono) {
                        tracing::warn!(%error, suppressed, "accept failed on the HTTP port");
                    }
                    if let Ok(services) = server.startup.services() {
                        let failures = services.task_failures.of(Task::Accept);
                        failures.fail(&Subject::listener(HTTP), &error);
                    }
                    if paused.pause(&clock, ACCEPT_BACKOFF).await.is_break() {
                        break;
                    }
                }
            }
        }
    }
    tasks.shutdown().await;
}

async fn connection(stream: Stream, peer: SocketAddr, session: HttpSession, clock: Clock) {
    let stream = match &session.server.tls {
        None => stream,
        Some(HttpTls { authenticator, security }) => {
            let versions = |_: Bytes| Err("this port speaks HTTP".to_owned());
            let context = (&clock, &versions as ApiVersionsFn<'_>);
            match authenticator.authenticate(security, Duration::ZERO, stream, context).await {
                Ok(client) => client.stream,
                Err(error) => {
                    tracing::debug!(%peer, %error, "HTTP connection refused");
                    return;
                }
            }
        }
    };
    let origin = HttpPeer { peer, is_tls: session.server.tls.is_some() };
    let limits = HeadLimits { timeout: Some(HEAD_TIMEOUT) };
    let respond = |request| session.respond(request, origin);
    if let Err(error) = http_server::serve(stream, clock, limits, pending(), respond).await {
        tracing::debug!(%peer, %error, "HTTP connection ended");
    }
}

/// One connection, and whether it counts as active.
#[derive(Debug)]
struct HttpSession {
    server: Arc<HttpServer>,
    id: u64,
    is_counted: AtomicBool,
}

impl HttpSession {
    fn new(server: &Arc<HttpServer>, id: u64) -> Self {
        Self { server: Arc::clone(server), id, is_counted: AtomicBool::new(false) }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        origin: HttpPeer,
    ) -> Response<FallibleBody> {
        self.server.idle.lock().remove(&self.id);
        if HEALTH_PATHS.contains(&request.uri().path()) {
            let mut response = self.server.respond(&request).await;
            // Probe connections that stay open could use up all slots and block the next probe.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            return response;
        }
        // Count the connection before doing any work, because both the request and the client may be slow.
        let active = self.count();
        let mut response = match self.server.startup.console() {
            _ if active > ACTIVE_MAX => busy(),
            Some(console) if console.serves(request.uri().path()) => {
                console.handle(request, origin).await.map(boxed)
            }
            _ => self.server.respond(&request).await,
        };
        if active > KEEP_ALIVE_MAX {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Counts this connection as active, once, and returns the number of active connections.
    fn count(&self) -> usize {
        if self.is_counted.swap(true, Ordering::Relaxed) {
            // An admitted connection stays admitted, however many arrive later.
            return self.server.active.load(Ordering::Relaxed).min(ACTIVE_MAX);
        }
        self.server.active.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Drop for HttpSession {
    fn drop(&mut self) {
        self.server.idle.lock().remove(&self.id);
        if *self.is_counted.get_mut() {
            self.server.active.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl HttpServer {
    /// Frees a slot by closing the oldest connection that has sent no request.
    fn evict_oldest_idle(&self) {
        let oldest = self.idle.lock().pop_first();
        if let Some((_, end)) = oldest {
            // The connection may just have closed.
            let _gone = end.send(());
        }
    }

    async fn respond(&self, request: &Request<Incoming>) -> Response<FallibleBody> {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            let message = "only GET and HEAD are served here\n";
            return text(StatusCode::METHOD_NOT_ALLOWED, message.into());
        }
        match request.uri().path() {
            "/livez" | "/healthz" => text(StatusCode::OK, "live\n".into()),
            "/readyz" | "/v1/status/ready" => self.readiness(request.uri().query()),
            "/may-stop" => match self.startup.services() {
                Ok(services) => may_stop(services).await,
                Err(awaited) => not_ready(&awaited),
            },
            "/metrics" => match self.startup.services() {
                Ok(services) => self.metrics(services, request.headers()).await,
                Err(awaited) => not_ready(&awaited),
            },
            path => text(
                StatusCode::NOT_FOUND,
                format!(
                    "nothing at {path}; the endpoints are /may-stop, /livez, /readyz and \
                    /metrics\n"
                ),
            ),
        }
    }

    fn readiness(&self, query: Option<&str>) -> Response<FallibleBody> {
        let services = match self.startup.services() {
            Ok(services) => services,
            Err(awaited) => return not_ready(&awaited),
        };
        let checks = services.readiness();
        let ready = checks.iter().all(|(_, passed)| *passed);
        let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        if query.is_some_and(|query| query.split('&').any(|part| part == "verbose")) {
            let lines = checks
                .iter()
                .map(|(name, passed)| format!("[{}] {name}\n", if *passed { '+' } else { '-' }));
            // Only a warning, because the broker still serves its other directories.
            let offline = services.replicas.offline_directories();
            let warnings = offline
                .iter()
                .map(|path| format!("[!] log directory {} is offline\n", path.display()));
            return text(status, lines.chain(warnings).collect());
        }
        text(status, if ready { "ready\n".into() } else { "not ready\n".into() })
    }

    async fn metrics(
        &self,
        services: &Arc<Services>,
        headers: &HeaderMap,
    ) -> Response<FallibleBody> {
        let format = Format::preferred(&joined_header(headers, &ACCEPT));
        let gzip = quality(&joined_header(headers, &ACCEPT_ENCODING), "gzip") > 0.0;
        let body = match self.scraper.scrape(services, format, gzip).await {
            Ok(body) => body,
            Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        };
        let mut response = Response::new(body);
        let kind = HeaderValue::from_static(format.content_type());
        response.headers_mut().insert(CONTENT_TYPE, kind);
        if gzip {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }
}

/// Whether this broker can stop without an outage. It waits for other brokers, so unlike a health check it
/// counts as an active connection.
async fn may_stop(services: &Services) -> Response<FallibleBody> {
    let verdict = services.balancer.may_stop().await;
    let (status, answer) = if verdict.may_stop {
        (StatusCode::OK, "may stop")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "must not stop")
    };
    let mut lines = vec![answer.to_owned()];
    lines.extend(verdict.reasons);
    lines.extend(verdict.warnings.iter().map(|warning| format!("warning: {warning}")));
    text(status, lines.join("\n") + "\n")
}

/// Joins all values of a header that may be repeated.
fn joined_header(headers: &HeaderMap, name: &HeaderName) -> String {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.collect::<Vec<_>>().join(",")
}

fn boxed(body: impl Body<Data = Bytes, Error = Infallible> + Send + 'static) -> FallibleBody {
    body.map_err(|never| match never {}).boxed_unsync()
}

fn busy() -> Response<FallibleBody> {
    let message = "too many concurrent requests: retry in a moment\n";
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, message.into());
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

fn not_ready(awaited: &str) -> Response<FallibleBody> {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: startup is waiting for {awaited}\n"))
}

fn text(status: StatusCode, body: String) -> Response<FallibleBody> {
    let mut response = Response::new(boxed(Full::new(Bytes::from(body))));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
