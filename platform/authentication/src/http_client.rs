//! The HTTP/1 client connection, over the host's sockets and TLS, for JWKS, object stores and registries.
//!
//! It follows no redirect. Timeouts, retries and pooling are the caller's.

mod proxy;

use std::error::Error;
use std::pin::pin;
use std::{fmt, io};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, Connection, SendRequest};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use ottla_platform::host::Host;
use ottla_platform::stream::Stream;

use crate::tls::TlsClient;

/// The server that a URL names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub is_https: bool,
    /// `host:port`.
    pub address: String,
    /// Without the brackets of an IPv6 address.
    pub(crate) host: String,
    pub(crate) host_header: HeaderValue,
}

impl Endpoint {
    /// `None` if the URL has no host.
    #[must_use]
    pub fn from_uri(uri: &Uri) -> Option<Self> {
        let is_https = uri.scheme_str() == Some("https");
        let default_port = if is_https { 443 } else { 80 };
        let host = uri.host().filter(|host| !host.is_empty())?;
        let port = uri.port_u16().unwrap_or(default_port);
        let address = format!("{host}:{port}");
        // The signatures of object stores cover the host name without the default port.
        let host_header = if port == default_port { host } else { &address }.parse().ok()?;
        let host = host.trim_matches(['[', ']']).to_owned();
        Some(Self { is_https, address, host, host_header })
    }
}

/// The TCP connection or the TLS handshake failed.
#[derive(Debug, thiserror::Error)]
#[error("{address}: {error}")]
pub struct ConnectError {
    pub address: String,
    pub error: io::Error,
    pub in_handshake: bool,
}

/// A connection that makes progress only while the requesting task awaits it. With a task of its own, every
/// few KiB of a response would wait for a task switch.
pub struct HttpConnection<B: Body + 'static = Full<Bytes>> {
    sender: SendRequest<B>,
    /// Dropped when it ends, which fails any request that it has not sent.
    connection: Option<Box<Connection<TokioIo<Stream>, B>>>,
    host_header: HeaderValue,
}

impl<B: Body> fmt::Debug for HttpConnection<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HttpConnection").field(&self.host_header).finish()
    }
}

impl<B: Body<Data = Bytes, Error: Error + Send + Sync>> HttpConnection<B> {
    /// # Errors
    /// The server cannot be reached, or needs TLS and the handshake fails or `tls` is missing.
    pub async fn open(
        from: &Host,
        to: &Endpoint,
        tls: Option<&TlsClient>,
    ) -> Result<Self, ConnectError> {
        let failed = |in_handshake| {
            move |error| ConnectError { address: to.address.clone(), error, in_handshake }
        };
        let mut stream = Box::pin(proxy::dial(from, to)).await.map_err(failed(false))?;
        let handshake = async {
            if to.is_https {
                let tls = tls.ok_or_else(|| io::Error::other("TLS is not configured"))?;
                stream = tls.connect(&to.host, stream).await?;
            }
            http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)
        };
        let (sender, connection) = Box::pin(handshake).await.map_err(failed(true))?;
        let host_header = to.host_header.clone();
        Ok(Self { sender, connection: Some(Box::new(connection)), host_header })
    }

    /// Sends a request and waits for the response's headers. Only the path and query of its URL are used.
    ///
    /// # Errors
    /// The connection fails, or the response is not HTTP.
    pub async fn send(&mut self, request: Request<B>) -> hyper::Result<Response<Incoming>> {
        let (mut head, body) = request.into_parts();
        // Formatting adds the slash that a URL without a path lacks.
        let target = head.uri.path_and_query().and_then(|target| target.to_string().parse().ok());
        head.uri = target.unwrap_or_default();
        head.headers.insert(HOST, self.host_header.clone());
        head.headers.insert(USER_AGENT, HeaderValue::from_static("ottla"));
        let response = self.sender.send_request(Request::from_parts(head, body));
        self.drive(response).await
    }

    /// # Errors
    /// The body is incomplete, or longer than `bytes_max`.
    pub async fn read_body(&mut self, body: Incoming, bytes_max: usize) -> io::Result<Bytes> {
        let whole =
            async { Limited::new(body, bytes_max).collect().await.map_err(io::Error::other) };
        Ok(self.drive(whole).await?.to_bytes())
    }

    /// Whether the server has kept the connection open. The last response must have been read completely.
    pub async fn is_usable(&mut self) -> bool {
        let Some(connection) = &mut self.connection else { return false };
        tokio::select! {
            biased;
            _ended = connection => false,
            ready = self.sender.ready() => ready.is_ok(),
        }
    }

    /// Polls the connection until `work`, such as reading a frame of the body, completes.
    pub async fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Some(connection) = &mut self.connection {
            tokio::select! {
                biased;
                done = &mut work => return done,
                _ended = connection => self.connection = None,
            }
        }
        // This yields the data received before the close, or the connection's error.
        work.await
    }
}
