//! The hook for the TLS and SASL handshake, which runs between connecting and the first request.
//!
//! The caller implements [`Handshake`], and `Transport` is the resulting stream. This module implements no
//! security mechanism, and leaves explaining a failed handshake to the caller too.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A bidirectional byte stream.
pub trait AsyncStream: AsyncRead + AsyncWrite + Send + Sync + Unpin + fmt::Debug {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + fmt::Debug> AsyncStream for T {}

/// A handshake in progress.
pub type HandshakeFuture<'a> =
    Pin<Box<dyn Future<Output = io::Result<Box<dyn AsyncStream>>> + Send + 'a>>;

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

    /// Explains an error from the handshake or from the resulting connection. Returns `None` if the error
    /// needs no explanation.
    fn explain(&self, _error: &io::Error) -> Option<Diagnosis> {
        None
    }

    /// Whether the handshake is TLS without a SASL login.
    fn is_tls_only(&self) -> bool {
        false
    }
}

/// An open connection to a broker.
#[derive(Debug)]
pub(crate) enum Transport {
    Plain(TcpStream),
    Secured(Box<dyn AsyncStream>),
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Secured(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Secured(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Secured(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Secured(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
