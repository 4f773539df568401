//! The simulated network: implements the broker's network traits with turmoil's TCP.
//!
//! It can replay a connection's bytes to duplicate requests. The scenario cuts and holds links.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ottla_broker::ByteStream;
use ottla_broker::host::{Accepted, NetworkFuture, SimulatedListener, SimulatedNetwork};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use crate::firewall::Firewall;
use crate::random::Random;

/// The network of the current host.
#[derive(Debug, Default)]
pub struct TurmoilNetwork {
    /// Chooses which outgoing connections are replayed.
    replays: Option<Mutex<Random>>,
    firewall: Option<Firewall>,
}

impl TurmoilNetwork {
    /// A network that sometimes replays all bytes sent so far on a new connection, so that each request
    /// arrives again later.
    #[must_use]
    pub const fn with_replays(random: Random) -> Self {
        Self { replays: Some(Mutex::new(random)), firewall: None }
    }

    /// A network whose outgoing connections pass a firewall.
    #[must_use]
    pub const fn with_firewall(firewall: Firewall) -> Self {
        Self { replays: None, firewall: Some(firewall) }
    }

    /// The delay after which a new connection is replayed. Most are not.
    fn replay_delay(&self) -> Option<Duration> {
        let mut random = self.replays.as_ref()?.lock();
        random.one_in(3).then(|| random.millis(50..2_000))
    }
}

/// The bytes sent on a connection since it was opened.
#[derive(Clone, Debug, Default)]
pub struct SentBytes(Arc<Mutex<Vec<u8>>>);

impl SentBytes {
    const BYTES_MAX: usize = 256 << 10;

    pub fn record(&self, bytes: &[u8]) {
        let mut sent = self.0.lock();
        let capacity = Self::BYTES_MAX.saturating_sub(sent.len());
        sent.extend_from_slice(&bytes[..bytes.len().min(capacity)]);
    }

    /// Resends the bytes on a new connection and discards the responses.
    ///
    /// # Errors
    /// A network error.
    pub async fn replay(&self, to: &str) -> io::Result<()> {
        /// Long enough for the receiver to process all requests.
        const LINGER: Duration = Duration::from_millis(400);
        let bytes = self.0.lock().clone();
        let mut stream = TcpStream::connect(to).await?;
        stream.write_all(&bytes).await?;
        let mut responses = Vec::new();
        tokio::time::timeout(LINGER, stream.read_to_end(&mut responses)).await??;
        Ok(())
    }
}

/// A connection that records the bytes that it sends.
#[derive(Debug)]
struct RecordingStream {
    stream: TcpStream,
    sent: SentBytes,
}

impl AsyncRead for RecordingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}

impl AsyncWrite for RecordingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.sent.record(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let first = slices.iter().find(|slice| !slice.is_empty());
        self.poll_write(cx, first.map_or(&[], |slice| slice))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

struct Listener {
    socket: TcpListener,
    address: SocketAddr,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("address", &self.address).finish_non_exhaustive()
    }
}

impl SimulatedNetwork for TurmoilNetwork {
    fn bind(&self, address: SocketAddr) -> NetworkFuture<'_, Box<dyn SimulatedListener>> {
        Box::pin(async move {
            let socket = TcpListener::bind(address).await?;
            let address = socket.local_addr()?;
            Ok(Box::new(Listener { socket, address }) as Box<dyn SimulatedListener>)
        })
    }

    fn dial<'a>(&'a self, to: &'a str) -> NetworkFuture<'a, Box<dyn ByteStream>> {
        Box::pin(async move {
            if let Some(firewall) = &self.firewall {
                return Ok(Box::new(firewall.connect(to).await?) as Box<dyn ByteStream>);
            }
            let stream = TcpStream::connect(to).await?;
            let Some(after) = self.replay_delay() else {
                return Ok(Box::new(stream) as Box<dyn ByteStream>);
            };
            let (sent, to) = (SentBytes::default(), to.to_owned());
            let recorded = sent.clone();
            tokio::spawn(async move {
                tokio::time::sleep(after).await;
                if let Err(error) = recorded.replay(&to).await {
                    tracing::debug!(%error, to, "replaying the request failed");
                }
            });
            Ok(Box::new(RecordingStream { stream, sent }) as Box<dyn ByteStream>)
        })
    }
}

impl SimulatedListener for Listener {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn accept(&self) -> NetworkFuture<'_, Accepted> {
        Box::pin(async move {
            let (stream, peer) = self.socket.accept().await?;
            let local = stream.local_addr()?;
            Ok(Accepted { stream: Box::new(stream), local, peer })
        })
    }
}
