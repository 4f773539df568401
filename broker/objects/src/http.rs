//! The way to a server of objects: hyper, over the sockets and the TLS that the broker has.
//!
//! Owns: connections that are used again, limits on time and bytes, and who is never asked. Never: tries
//! again, or knows what is asked for. Invariants: an answer is whole when it is given on, unless it is
//! wanted [`WhileItComes`]; no metadata address of a cloud is contacted unless a setting asks for the
//! machine's role.

use std::collections::HashMap;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::poll;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::Uri;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::{self, Connection, SendRequest};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use ottla_gate::Machine;
use ottla_gate::tls::TlsClient;
use ottla_platform::stream::Stream;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

use crate::SMALL_BYTES_MAX;
use crate::refusal::Refusal;

const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Until an answer begins, and between two pieces of it. What is sent gets more time.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The slowest way on which a part still arrives.
const BYTES_PER_SECOND_MIN: u64 = 64 * 1024;
/// No answer that is kept whole is longer.
const ANSWER_BYTES_MAX: u64 = SMALL_BYTES_MAX + 1024 * 1024;
const IDLE_MAX: usize = 16;
/// A connection that rested for longer may be gone without a word: servers end them after 20 s and more, and
/// routers between forget them.
const REST_MAX: Duration = Duration::from_secs(15);

/// Where requests leave the broker.
#[derive(Clone, Debug)]
pub(crate) struct Way(Arc<Shared>);

struct Shared {
    machine: Machine,
    tls: Option<TlsClient>,
    asks_for_role: bool,
    /// By `host:port`, the last one used behind the others.
    idle: Mutex<HashMap<String, Vec<Idle>>>,
}

/// Marks a request whose answer is given on in the portions in which it comes, unless it is a refusal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WhileItComes {
    /// How long that answer may be.
    pub(crate) bytes: u64,
}

/// An answer of which the head has come.
struct Answer {
    way: Way,
    dialed: String,
    /// Goes back with the last byte.
    link: Option<Link>,
    body: Incoming,
    /// How many more bytes are taken.
    room: u64,
}

impl Answer {
    /// What comes next; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
        while let Some(Link { connection, is_ended, .. }) = &mut self.link {
            let frame = drive(connection, is_ended, self.body.frame());
            let frame = self.way.in_time(SILENCE_MAX, frame).await?;
            let frame = frame.transpose().map_err(of_hyper)?;
            if (frame.is_none() || self.body.is_end_stream())
                && let Some(link) = self.link.take().filter(|link| !link.is_ended)
            {
                self.way.give_back(std::mem::take(&mut self.dialed), link);
            }
            let Some(data) = frame.and_then(|frame| frame.into_data().ok()) else { continue };
            let room = self.room.checked_sub(data.len() as u64);
            self.room = room.ok_or_else(|| unasked(Unasked::TooLong))?;
            return Ok(Some(data));
        }
        Ok(None)
    }

    async fn whole(mut self) -> Result<Bytes, HttpError> {
        let said = usize::try_from(self.body.size_hint().lower()).unwrap_or(0);
        let mut whole = Vec::with_capacity(said);
        while let Some(data) = self.next().await? {
            whole.extend_from_slice(&data);
        }
        Ok(whole.into())
    }

    fn portions(self) -> HttpResponseBody {
        let portions = stream::try_unfold(self, async |mut answer| {
            Ok(answer.next().await?.map(|data| (Frame::data(data), answer)))
        });
        HttpResponseBody::new(Portions(Mutex::new(portions.boxed())))
    }
}

/// The lock is never taken: a body has to be `Sync`.
struct Portions(Mutex<BoxStream<'static, Result<Frame<Bytes>, HttpError>>>);

impl Body for Portions {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        self.get_mut().0.get_mut().poll_next_unpin(cx)
    }
}

/// A connection that has nothing to do.
struct Idle {
    link: Link,
    since: MonoTime,
}

/// A connection. It gets on while [`Self::drive`] is waited for, in the task of whoever asked: with a task of
/// its own, every few KiB of an answer would wait until the other task's turn comes.
struct Link {
    sender: SendRequest<HttpRequestBody>,
    connection: Pin<Box<Connection<TokioIo<Stream>, HttpRequestBody>>>,
    is_ended: bool,
}

impl Link {
    /// Whether the other side has not ended it meanwhile.
    async fn is_usable(&mut self) -> bool {
        if poll!(self.connection.as_mut()).is_ready() {
            return false;
        }
        // Its last answer came whole, so that it is free, or about to be.
        let ready = self.sender.ready();
        drive(&mut self.connection, &mut self.is_ended, ready).await.is_ok() && !self.is_ended
    }
}

/// Waits for `work`, which needs the connection.
async fn drive<T>(
    connection: &mut Pin<Box<Connection<TokioIo<Stream>, HttpRequestBody>>>,
    is_ended: &mut bool,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    tokio::select! {
        biased;
        done = &mut work => return done,
        ended = connection, if !*is_ended => {
            *is_ended = true;
            if let Err(error) = ended {
                tracing::debug!(%error, "a connection to the object store ended");
            }
        }
    }
    // What it brought before is still there.
    work.await
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("asks_for_role", &self.asks_for_role).finish_non_exhaustive()
    }
}

/// Nobody was there, or not whom one wanted to meet.
#[derive(Debug, thiserror::Error)]
#[error("{address}: {error}")]
pub(crate) struct Unreached {
    pub(crate) address: String,
    pub(crate) error: io::Error,
}

/// Why a request came to nothing on this side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unasked {
    #[error("no key is known, and the role of this machine is not asked for")]
    NoKey,
    #[error("the address has no host")]
    NoHost,
    #[error("the address asks for TLS, and no authority is believed here")]
    NoTls,
    #[error("nobody answers in time")]
    Late,
    #[error("the answer is longer than any that was asked for")]
    TooLong,
}

impl Way {
    /// Without `tls` only plain addresses are reached. `asks_for_role` lets the machine's own role be asked
    /// for, at the cloud's metadata address.
    pub(crate) fn new(machine: Machine, tls: Option<TlsClient>, asks_for_role: bool) -> Self {
        Self(Arc::new(Shared { machine, tls, asks_for_role, idle: Mutex::default() }))
    }
}

impl HttpConnector for Way {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // Only those who ask for a machine's role want plain HTTP of themselves.
        let allow_http = object_store::ClientConfigKey::AllowHttp;
        let is_for_role = options.get_config_value(&allow_http).as_deref() == Some("true");
        Ok(if is_for_role && !self.0.asks_for_role {
            HttpClient::new(Nobody)
        } else {
            HttpClient::new(self.clone())
        })
    }
}

/// In the place of a metadata address.
#[derive(Debug)]
struct Nobody;

#[async_trait]
impl HttpService for Nobody {
    async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
        Err(unasked(Unasked::NoKey))
    }
}

fn unasked(why: Unasked) -> HttpError {
    let kind = match why {
        Unasked::Late => HttpErrorKind::Timeout,
        _ => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, why)
}

/// Whom to dial, and what that server knows itself by.
struct Peer {
    is_https: bool,
    host: String,
    dialed: String,
    authority: String,
}

impl Peer {
    fn of(uri: &Uri) -> Option<Self> {
        let is_https = uri.scheme_str() == Some("https");
        let usual = if is_https { 443 } else { 80 };
        let authority = uri.authority()?;
        let port = authority.port_u16().unwrap_or(usual);
        let dialed = format!("{}:{port}", authority.host());
        // Signatures are made over the name without the usual port.
        let named = if port == usual { authority.host().to_owned() } else { dialed.clone() };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        Some(Self { is_https, host, dialed, authority: named })
    }

    fn unreached(&self, kind: HttpErrorKind, error: io::Error) -> HttpError {
        HttpError::new(kind, Unreached { address: self.dialed.clone(), error })
    }
}

#[async_trait]
impl HttpService for Way {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let peer = Peer::of(request.uri()).ok_or_else(|| unasked(Unasked::NoHost))?;
        let method = request.method().clone();
        let early = request.extensions().get::<WhileItComes>().copied();
        let request = origin_form(request, &peer)?;
        let mut link = match self.take(&peer.dialed).await {
            Some(link) => link,
            None => self.in_time(CONNECT_MAX, self.dial(&peer)).await??,
        };
        let sent = request.body().content_length() as u64;
        let patience = SILENCE_MAX + Duration::from_secs(sent / BYTES_PER_SECOND_MIN);
        let Link { sender, connection, is_ended } = &mut link;
        let answered = drive(connection, is_ended, sender.send_request(request));
        let (parts, body) = self.in_time(patience, answered).await?.map_err(of_hyper)?.into_parts();
        let early = early.filter(|_| parts.status.is_success());
        let room = early.map_or(0, |early| early.bytes).max(ANSWER_BYTES_MAX);
        if body.size_hint().lower() > room {
            return Err(unasked(Unasked::TooLong));
        }
        let (way, dialed) = (self.clone(), peer.dialed);
        let answer = Answer { way, dialed, link: Some(link), body, room };
        if early.is_some() {
            return Ok(HttpResponse::from_parts(parts, answer.portions()));
        }
        let body = answer.whole().await?;
        let now = self.0.machine.clock.now().wall;
        match Refusal::of(&method, parts.status, &parts.headers, &body, now) {
            // What is busy now is asked again.
            Some(refusal) if refusal.is_busy() => {
                Err(HttpError::new(HttpErrorKind::Request, refusal))
            }
            Some(refusal) => Err(HttpError::new(HttpErrorKind::Unknown, refusal)),
            None => Ok(HttpResponse::from_parts(parts, body.into())),
        }
    }
}

impl Way {
    /// A connection that is open and has nothing to do.
    async fn take(&self, dialed: &str) -> Option<Link> {
        let now = self.0.machine.clock.now().mono;
        loop {
            let mut link = {
                let mut idle = self.0.idle.lock();
                let known = idle.get_mut(dialed)?;
                known.retain(|idle| now.since(idle.since) < REST_MAX);
                known.pop()?.link
            };
            if link.is_usable().await {
                return Some(link);
            }
        }
    }

    fn give_back(&self, dialed: String, link: Link) {
        let since = self.0.machine.clock.now().mono;
        let mut idle = self.0.idle.lock();
        let known = idle.entry(dialed).or_default();
        if known.len() < IDLE_MAX {
            known.push(Idle { link, since });
        }
    }

    async fn dial(&self, peer: &Peer) -> Result<Link, HttpError> {
        let dialed = self.0.machine.host.dial(&peer.dialed).await;
        let mut stream = dialed.map_err(|error| peer.unreached(HttpErrorKind::Connect, error))?;
        if peer.is_https {
            let tls = self.0.tls.as_ref().ok_or_else(|| unasked(Unasked::NoTls))?;
            let met = tls.connect(&peer.host, stream).await;
            // A certificate that is refused once is refused again.
            stream = met.map_err(|error| peer.unreached(HttpErrorKind::Unknown, error))?;
        }
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(of_hyper)?;
        Ok(Link { sender, connection: Box::pin(connection), is_ended: false })
    }

    async fn in_time<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T> + Send,
    ) -> Result<T, HttpError> {
        let clock = &self.0.machine.clock;
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = clock.sleep_until(clock.now().mono.plus(limit)) => Err(unasked(Unasked::Late)),
        }
    }
}

/// The request as the server itself gets it, without a proxy.
fn origin_form(request: HttpRequest, peer: &Peer) -> Result<HttpRequest, HttpError> {
    let (mut parts, body) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let origin = Uri::builder().path_and_query(path).build();
    parts.uri = origin.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
    let host = HeaderValue::try_from(&peer.authority);
    let host = host.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
    parts.headers.insert(HOST, host);
    parts.headers.insert(USER_AGENT, HeaderValue::from_static("ottla"));
    Ok(HttpRequest::from_parts(parts, body))
}

/// Which errors mean that another connection may do better.
fn of_hyper(error: hyper::Error) -> HttpError {
    let is_ended = error.is_canceled()
        || error.is_closed()
        || error.is_incomplete_message()
        || error.is_body_write_aborted();
    let mut kind = if is_ended { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
    let inner = std::error::Error::source(&error);
    if inner.is_some_and(|inner| inner.is::<io::Error>()) {
        kind = HttpErrorKind::Interrupted;
    }
    HttpError::new(kind, error)
}

#[cfg(test)]
mod tests;
