//! A connection's byte stream: a TCP socket, a simulated stream, or a wrapper such as TLS.
//!
//! Provides non-blocking reads and writes for each kind. It does no framing and does not choose the kind. TCP
//! calls are dispatched statically, so the abstraction costs one comparison.

use std::fmt;
use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::low_water;
pub use crate::low_water::{LOW_WATER_BYTES, WakeThreshold};

/// The read size when discarding input.
const DISCARD_CHUNK: usize = 64 * 1024;

/// A bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Sync + Unpin + fmt::Debug {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + fmt::Debug> ByteStream for T {}

/// A stream that wraps another, as TLS does.
pub trait StreamWrapper: ByteStream {
    fn wrapped(&self) -> &Stream;
}

/// An open connection.
#[derive(Debug)]
pub enum Stream {
    Tcp(TcpStream),
    Custom(Box<dyn ByteStream>),
    Wrapped(Box<dyn StreamWrapper>),
}

impl Stream {
    /// The operating system's socket, where there is one: for `sendfile`.
    pub fn socket(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(stream) => Some(stream),
            Self::Custom(_) | Self::Wrapped(_) => None,
        }
    }

    /// Sets how much data must arrive to wake a waiting reader. Producers send a large request in many small
    /// chunks, and waking for each costs more than reading it.
    pub fn set_wake_threshold(&self, threshold: WakeThreshold) {
        match self {
            Self::Tcp(stream) => low_water::set(stream, threshold),
            Self::Custom(_) => {}
            Self::Wrapped(stream) => stream.wrapped().set_wake_threshold(threshold),
        }
    }

    /// Limits the bytes that wait in the kernel for a peer that does not read (`TCP_NOTSENT_LOWAT`). Bytes in
    /// flight do not count, so this does not slow down a distant peer as a small send buffer would.
    pub fn limit_unsent(&self, bytes: u32) {
        match self {
            #[cfg(target_os = "linux")]
            Self::Tcp(stream) => {
                if let Err(error) = socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes) {
                    tracing::debug!(%error, "cannot set TCP_NOTSENT_LOWAT");
                }
            }
            Self::Wrapped(stream) => stream.wrapped().limit_unsent(bytes),
            _ => {}
        }
    }

    /// Reads once into the spare capacity of `buffer`. 0 means end of stream. If pending, the task is woken
    /// when more data arrives.
    pub fn poll_read_buf(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut impl BufMut,
    ) -> Poll<io::Result<usize>> {
        // `read_buf` reads once and is cancel-safe. After a read that does not fill the buffer, tokio knows
        // that the socket is empty and skips the next system call.
        match self {
            Self::Tcp(stream) => std::pin::pin!(stream.read_buf(buffer)).poll(cx),
            Self::Custom(stream) => std::pin::pin!(stream.read_buf(buffer)).poll(cx),
            Self::Wrapped(stream) => std::pin::pin!(stream.read_buf(buffer)).poll(cx),
        }
    }

    /// Writes once. If pending, the task is woken when the stream is writable.
    pub fn poll_write_parts(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Tcp(stream) => loop {
                match stream.try_write_vectored(parts) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        ready!(stream.poll_write_ready(cx))?;
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    written => return Poll::Ready(written),
                }
            },
            Self::Custom(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            Self::Wrapped(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    /// Discards up to about `bytes_max` bytes of unread input.
    pub fn discard(&self, bytes_max: usize) {
        let stream = match self {
            Self::Tcp(stream) => stream,
            Self::Custom(_) => return,
            Self::Wrapped(stream) => return stream.wrapped().discard(bytes_max),
        };
        let mut buffer = BytesMut::with_capacity(DISCARD_CHUNK.min(bytes_max));
        let mut taken = 0;
        while taken < bytes_max {
            buffer.clear();
            match stream.try_read_buf(&mut buffer) {
                Ok(bytes) if bytes > 0 => taken += bytes,
                _ => return,
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Custom(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Wrapped(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Custom(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Wrapped(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_write_parts(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Tcp(stream) => stream.is_write_vectored(),
            Self::Custom(stream) => stream.is_write_vectored(),
            Self::Wrapped(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Self::Custom(stream) => Pin::new(stream).poll_flush(cx),
            Self::Wrapped(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Custom(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Wrapped(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test]
    async fn a_custom_stream_reads_and_writes_like_a_socket() {
        let (near, mut far) = tokio::io::duplex(8);
        let mut stream = Stream::Custom(Box::new(near));
        far.write_all(b"request").await.unwrap();
        let mut buffer = BytesMut::with_capacity(4);
        let read = poll_fn(|cx| stream.poll_read_buf(cx, &mut buffer)).await.unwrap();
        assert_eq!((read, &buffer[..]), (4, &b"requ"[..]));
        let parts = [IoSlice::new(b"an"), IoSlice::new(b"swer")];
        let written = poll_fn(|cx| stream.poll_write_parts(cx, &parts)).await.unwrap();
        let mut answer = vec![0; written];
        far.read_exact(&mut answer).await.unwrap();
        assert!(b"answer".starts_with(&answer) && written > 0);
        drop(far);
        buffer.reserve(16);
        while poll_fn(|cx| stream.poll_read_buf(cx, &mut buffer)).await.unwrap() > 0 {}
        assert_eq!(&buffer[..], b"request");
    }
}
