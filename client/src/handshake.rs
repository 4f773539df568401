//! The hooks for connecting, and for the TLS and SASL handshake before the first request.
//!
//! The caller implements [`Handshake`], and `Socket` is the resulting stream. This module implements no
//! security mechanism, and leaves explaining a failed handshake to the caller too.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A bidirectional byte stream.
pub trait AsyncStream: AsyncRead + AsyncWrite + Send + Sync + Unpin + fmt::Debug {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + fmt::Debug> AsyncStream for T {}

/// A handshake in progress.
pub type HandshakeFuture<'a> =
    Pin<Box<dyn Future<Output = io::Result<Box<dyn AsyncStream>>> + Send + 'a>>;

/// Opens connections in place of the operating system.
pub trait Dial: Send + Sync + fmt::Debug {
    /// Connects to `host:port`.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Socket>>;
}

/// A stream that is ready for requests.
#[derive(Debug)]
pub struct Session {
    pub stream: Box<dyn AsyncStream>,
    /// The time after which the broker accepts no more requests (KIP-368).
    pub lifetime: Option<Duration>,
}

/// The cause of a failure, and a hint on how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    pub cause: String,
    pub hint: String,
}

/// The TLS or SASL handshake that a listener requires.
pub trait Handshake: Send + Sync + fmt::Debug {
    /// Performs the handshake on an open socket, and returns a stream that is ready for requests.
    fn perform<'a>(&'a self, host: &'a str, stream: TcpStream) -> HandshakeFuture<'a>;

    /// Like [`Self::perform`]. Override it to support a [`Dial`], or sessions that expire.
    fn open_session<'a>(
        &'a self,
        host: &'a str,
        socket: Socket,
    ) -> BoxFuture<'a, io::Result<Session>> {
        Box::pin(async move {
            let Socket::Tcp(stream) = socket else { return Err(io::ErrorKind::Unsupported.into()) };
            Ok(Session { stream: self.perform(host, stream).await?, lifetime: None })
        })
    }

    /// Explains an error from the handshake or from the resulting connection. Returns `None` if the error
    /// needs no explanation.
    fn explain(&self, _error: &io::Error) -> Option<Diagnosis> {
        None
    }

    /// The pause before the next attempt, if the broker has refused a login only because of its rate limit.
    fn retry_after(&self, _error: &io::Error) -> Option<Duration> {
        None
    }

    /// Explains a handshake that has just timed out, if it was not the broker that kept it waiting.
    fn explain_timeout(&self) -> Option<Diagnosis> {
        None
    }

    /// The user that logs in, unless the broker derives it from a certificate, a token or a ticket.
    fn user(&self) -> Option<&str> {
        None
    }

    /// Whether the handshake is TLS without a SASL login.
    fn is_tls_only(&self) -> bool {
        false
    }
}

/// An open connection to a broker.
#[derive(Debug)]
pub enum Socket {
    Tcp(TcpStream),
    Custom(Box<dyn AsyncStream>),
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Custom(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Custom(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Self::Custom(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Custom(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
