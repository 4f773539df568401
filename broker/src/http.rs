//! The HTTP port: health, metrics, and the way to the console.
//!
//! Owns: `/livez`, `/readyz`, `/metrics` and their answers, from the moment that the port is bound, its TLS,
//! and who gets one of its few connections. Never: changes anything in the broker: the console asks as its
//! users do. Invariant: however slow or many its other clients are, a health check is answered.

mod patient;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue,
    RETRY_AFTER,
};
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_config::BrokerConfig;
use ottla_config::security::{HTTP, ListenerSecurity};
use ottla_console::{Body, Console, Reached};
use ottla_gate::{Entrance, Stream, Versions};
use patient::Patient;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;

use crate::access::Access;
use crate::metrics::{Format, GroupLag, Scraper, quality};
use crate::platform::clock::Clock;
use crate::platform::stop::Stopping;
use crate::services::Services;
use crate::startup::Startup;

/// How long a client may take for its request's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent HTTP connections; for a further one the oldest ends that has asked for nothing yet.
const CONNECTIONS_MAX: usize = 64;
/// Of these, so many may ask for anything but health.
const VISITS_MAX: usize = 48;
/// And so many of those may stay for another question.
const STAYING_MAX: usize = 32;
/// What probes ask for.
const HEALTH: [&str; 4] = ["/livez", "/healthz", "/readyz", "/v1/status/ready"];

/// After a failed accept, which is usually for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What answers are made of.
#[derive(Debug)]
struct Port {
    startup: Arc<Startup>,
    /// One scrape at a time: of many partitions there is much text.
    scraper: Arc<Mutex<Scraper>>,
    door: Option<Door>,
    /// Connections that have asked for anything but health.
    visits: AtomicUsize,
    /// Those that have asked for nothing yet, by their age, with what ends them.
    silent: parking_lot::Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
}

/// TLS, where the port has it.
#[derive(Debug)]
pub(crate) struct Door {
    entrance: Arc<Entrance>,
    asked: ListenerSecurity,
}

impl Door {
    pub(crate) fn of(access: &Access, config: &BrokerConfig) -> Option<Self> {
        let (entrance, asked) = (access.entrance(HTTP)?, config.security.listener(HTTP)?.clone());
        Some(Self { entrance, asked })
    }
}

/// Serves until `stop` turns true.
pub(crate) async fn serve(
    socket: TcpListener,
    (startup, door): (Arc<Startup>, Option<Door>),
    clock: Clock,
    mut stop: Stopping,
) {
    let scraper = Arc::new(Mutex::new(Scraper::new(clock.now().mono)));
    let (visits, silent) = Default::default();
    let port = Arc::new(Port { startup, scraper, door, visits, silent });
    let (mut tasks, mut number) = (JoinSet::new(), 0);
    let mut paused = stop.clone();
    loop {
        tokio::select! {
            biased;
            () = stop.stopped() => break,
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            accepted = socket.accept(), if tasks.len() <= CONNECTIONS_MAX => match accepted {
                Ok((stream, peer)) => {
                    if tasks.len() >= CONNECTIONS_MAX {
                        port.end_a_silent_one();
                    }
                    number += 1;
                    let (end, ended) = oneshot::channel();
                    port.silent.lock().insert(number, end);
                    let visit = Visit::new(&port, number);
                    let served = connection(Stream::Tcp(stream), peer, visit, Arc::clone(&clock));
                    tasks.spawn(async move {
                        tokio::select! {
                            () = served => {}
                            Ok(()) = ended => tracing::debug!(%peer, "another one needs the place"),
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "accept failed on the HTTP port");
                    if paused.pause(&clock, ACCEPT_PAUSE).await.is_break() {
                        break;
                    }
                }
            }
        }
    }
    tasks.shutdown().await;
}

async fn connection(stream: Stream, peer: SocketAddr, visit: Visit, clock: Clock) {
    let stream = match &visit.port.door {
        None => stream,
        Some(Door { entrance, asked }) => {
            let versions = |_: Bytes| Err("this port speaks HTTP".to_owned());
            let means = (&clock, &versions as Versions<'_>);
            match entrance.admit(asked, Duration::ZERO, stream, means).await {
                Ok(guest) => guest.stream,
                Err(error) => {
                    tracing::debug!(%peer, %error, "HTTP connection refused");
                    return;
                }
            }
        }
    };
    let reached = Reached { peer, is_secure: visit.port.door.is_some() };
    let visit = Arc::new(visit);
    let service = service_fn(move |request| {
        let visit = Arc::clone(&visit);
        async move { Ok::<_, Infallible>(visit.answer(request, reached).await) }
    });
    let served = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(Patient::new(stream, clock)), service)
        .await;
    if let Err(error) = served {
        tracing::debug!(%peer, %error, "HTTP connection ended");
    }
}

/// One connection, and what it has asked for so far.
#[derive(Debug)]
struct Visit {
    port: Arc<Port>,
    number: u64,
    is_counted: AtomicBool,
}

impl Visit {
    fn new(port: &Arc<Port>, number: u64) -> Self {
        Self { port: Arc::clone(port), number, is_counted: AtomicBool::new(false) }
    }

    async fn answer(&self, request: Request<Incoming>, reached: Reached) -> Response<Body> {
        self.port.silent.lock().remove(&self.number);
        if HEALTH.contains(&request.uri().path()) {
            let mut answer = whole(self.port.answer(&request).await);
            // Probes that stay would be enough to keep the next one out.
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            return answer;
        }
        // Before anything is done for it: what it asks for may take long, and so may its client.
        let visits = self.count();
        let mut answer = match self.port.startup.console() {
            _ if visits > VISITS_MAX => busy(),
            Some(console) if Console::serves(request.uri().path()) => {
                console.answer(request, reached).await
            }
            _ => whole(self.port.answer(&request).await),
        };
        if visits > STAYING_MAX {
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        answer
    }

    /// Counts this connection once; gives how many there are.
    fn count(&self) -> usize {
        if self.is_counted.swap(true, Ordering::Relaxed) {
            // Whoever was let in stays in, however many come later.
            return self.port.visits.load(Ordering::Relaxed).min(VISITS_MAX);
        }
        self.port.visits.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.port.silent.lock().remove(&self.number);
        if *self.is_counted.get_mut() {
            self.port.visits.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Port {
    /// Makes room: whoever connects and says nothing is not worth more than the next one.
    fn end_a_silent_one(&self) {
        let oldest = self.silent.lock().pop_first();
        if let Some((_, end)) = oldest {
            // It may just have ended by itself.
            let _gone = end.send(());
        }
    }

    async fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            let said = "only GET and HEAD are served here\n";
            return text(StatusCode::METHOD_NOT_ALLOWED, said.into());
        }
        match request.uri().path() {
            "/livez" | "/healthz" => text(StatusCode::OK, "live\n".into()),
            "/readyz" | "/v1/status/ready" => self.readiness(request.uri().query()),
            "/metrics" => match self.startup.services() {
                Ok(services) => self.metrics(services, request.headers()).await,
                Err(awaited) => waits(&awaited),
            },
            path => text(
                StatusCode::NOT_FOUND,
                format!("nothing at {path}; served are /livez, /readyz and /metrics\n"),
            ),
        }
    }

    fn readiness(&self, query: Option<&str>) -> Response<Full<Bytes>> {
        let checks = match self.startup.services() {
            Ok(services) => services.readiness(),
            Err(awaited) => return waits(&awaited),
        };
        let ready = checks.iter().all(|(_, passed)| *passed);
        let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        if query.is_some_and(|query| query.split('&').any(|part| part == "verbose")) {
            let lines = checks
                .iter()
                .map(|(name, passed)| format!("[{}] {name}\n", if *passed { '+' } else { '-' }));
            return text(status, lines.collect());
        }
        text(status, if ready { "ready\n".into() } else { "not ready\n".into() })
    }

    /// Made on a thread for long work: those of the runtime serve clients.
    async fn metrics(
        &self,
        services: &Arc<Services>,
        headers: &HeaderMap,
    ) -> Response<Full<Bytes>> {
        let format = Format::preferred(&all(headers, &ACCEPT));
        let gzip = quality(&all(headers, &ACCEPT_ENCODING), "gzip") > 0.0;
        let (mut scraper, services) =
            (Arc::clone(&self.scraper).lock_owned().await, Arc::clone(services));
        let lag = GroupLag::collect(&services).await;
        let made = tokio::task::spawn_blocking(move || {
            let text = scraper.scrape(&services, &lag.map_err(io::Error::other)?, format);
            if gzip { compressed(&text) } else { Ok(text.into_bytes()) }
        });
        let body = match made.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(body) => body,
            Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        };
        let mut response = Response::new(Full::new(Bytes::from(body)));
        let kind = HeaderValue::from_static(format.content_type());
        response.headers_mut().insert(CONTENT_TYPE, kind);
        if gzip {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }
}

/// A header that may stand there several times.
fn all(headers: &HeaderMap, name: &HeaderName) -> String {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.collect::<Vec<_>>().join(",")
}

fn compressed(text: &str) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

fn whole(answer: Response<Full<Bytes>>) -> Response<Body> {
    answer.map(BodyExt::boxed_unsync)
}

fn busy() -> Response<Body> {
    let said = "too many ask at once: try it again in a moment\n";
    let mut response = whole(text(StatusCode::SERVICE_UNAVAILABLE, said.into()));
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

fn waits(awaited: &str) -> Response<Full<Bytes>> {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: the start waits for {awaited}\n"))
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
