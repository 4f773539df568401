//! A stream wrapper whose writes fail if the client reads nothing for too long.
//!
//! It does not limit a response's total time, so a large response may be sent slowly.

use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::clock::{Clock, Sleep};

/// How long a write may make no progress.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

pub struct WriteTimeout<S> {
    stream: S,
    clock: Clock,
    /// Set while a write is blocked.
    timer: Option<Sleep>,
}

impl<S> fmt::Debug for WriteTimeout<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteTimeout")
            .field("has_timer", &self.timer.is_some())
            .finish_non_exhaustive()
    }
}

impl<S> WriteTimeout<S> {
    pub fn new(stream: S, clock: Clock) -> Self {
        Self { stream, clock, timer: None }
    }

    fn poll_timeout<T>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.timer = None;
            return written;
        }
        let clock = &self.clock;
        let timer = self
            .timer
            .get_or_insert_with(|| clock.sleep_until(clock.now().mono.plus(WRITE_TIMEOUT)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.poll_timeout(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.poll_timeout(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.stream).poll_flush(context);
        self.poll_timeout(context, written)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.stream).poll_shutdown(context);
        self.poll_timeout(context, ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ManualClock;
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn a_write_times_out_if_the_client_reads_nothing() {
        let clock = Arc::new(ManualClock::default());
        let (mut client, broker) = tokio::io::duplex(4);
        let mut stream = WriteTimeout::new(broker, clock.clone());
        stream.write_all(b"1234").await.unwrap();
        {
            let mut write = std::pin::pin!(stream.write_all(b"5678"));
            assert!(futures_util::poll!(&mut write).is_pending());
            clock.advance(WRITE_TIMEOUT - Duration::from_secs(1));
            // Any progress restarts the timeout.
            client.read_exact(&mut [0; 2]).await.unwrap();
            assert!(futures_util::poll!(&mut write).is_pending());
            clock.advance(WRITE_TIMEOUT - Duration::from_secs(1));
            assert!(futures_util::poll!(&mut write).is_pending());
            clock.advance(Duration::from_secs(1));
            let error = write.await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        }
    }
}
