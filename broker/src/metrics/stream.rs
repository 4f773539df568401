//! Sends a scrape to its client in chunks while a blocking thread renders it.
//!
//! Invariants: a few scrapes render at once, and each has at most [`WINDOW_BYTES`] that are not yet written
//! to its socket. A stalled client loses its place to a waiting one. A response that is cut short ends with
//! an error, so that no client takes it for complete.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::exposition::{Exposition, Format, Sink};
use crate::platform::memory::{Pool, Reservation};

const SCRAPES_MAX: usize = 4;
const CHUNK_BYTES: usize = 64 << 10;
const WINDOW_BYTES: usize = 2 * CHUNK_BYTES;
/// How long a client may read nothing while another scrape waits.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// An HTTP body that can fail after its first bytes.
pub(crate) type FallibleBody = UnsyncBoxBody<Bytes, io::Error>;

/// The chunk buffers of the scrapes that render at once.
#[derive(Debug)]
pub(super) struct ScrapeSlots(Pool);

impl Default for ScrapeSlots {
    fn default() -> Self {
        Self(Pool::new(SCRAPES_MAX * CHUNK_BYTES))
    }
}

impl ScrapeSlots {
    pub(super) async fn acquire(&self) -> ScrapeSlot {
        ScrapeSlot(Arc::new(self.0.reserve(CHUNK_BYTES).await))
    }
}

/// Blocking work holds a clone, because it goes on when its client disconnects.
#[derive(Clone, Debug)]
pub(super) struct ScrapeSlot(Arc<Reservation>);

struct Chunk {
    bytes: Bytes,
    is_last: bool,
}

impl ScrapeSlot {
    /// Runs `render` on a blocking thread. A body of one chunk has a known length.
    pub(super) async fn stream(
        self,
        (format, gzip): (Format, bool),
        render: impl FnOnce(&mut Exposition) + Send + 'static,
    ) -> io::Result<FallibleBody> {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let window = Pool::new(WINDOW_BYTES);
        let writer =
            ChunkWriter { buffer: Vec::new(), sender, window, slots: self.0.pool().clone() };
        tokio::task::spawn_blocking(move || {
            let sink: Box<dyn Sink> = match gzip {
                true => Box::new(GzEncoder::new(writer, Compression::fast())),
                false => Box::new(writer),
            };
            let mut out = Exposition::streaming(sink, format);
            render(&mut out);
            out.finish();
            drop(self);
        });
        let cut_short = || io::Error::other("the scrape was cut short");
        let first = receiver.recv().await.ok_or_else(cut_short)?;
        if first.is_last {
            return Ok(Full::new(first.bytes).map_err(|never| match never {}).boxed_unsync());
        }
        let rest = stream::try_unfold(Some(receiver), move |receiver| async move {
            let Some(mut receiver) = receiver else { return io::Result::Ok(None) };
            let chunk = receiver.recv().await.ok_or_else(cut_short)?;
            Ok(Some((Frame::data(chunk.bytes), (!chunk.is_last).then_some(receiver))))
        });
        Ok(StreamBody::new(stream::iter([Ok(Frame::data(first.bytes))]).chain(rest)).boxed_unsync())
    }
}

#[derive(Debug)]
struct ChunkWriter {
    buffer: Vec<u8>,
    sender: mpsc::UnboundedSender<Chunk>,
    /// Bounds the channel and hyper's own queue.
    window: Pool,
    slots: Pool,
}

impl ChunkWriter {
    fn send(&mut self, is_last: bool) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        let bytes = Handle::current().block_on(self.reserve())?.attach(buffer);
        self.sender.send(Chunk { bytes, is_last }).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// A connection that closes drops its chunks, which ends the wait.
    async fn reserve(&self) -> io::Result<Reservation> {
        loop {
            match tokio::time::timeout(STALL_TIMEOUT, self.window.reserve(CHUNK_BYTES)).await {
                Ok(reserved) => return Ok(reserved),
                Err(elapsed) if self.slots.usage().waiters > 0 => return Err(elapsed.into()),
                Err(_) => {}
            }
        }
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == CHUNK_BYTES {
            self.send(false)?;
        }
        let free = CHUNK_BYTES - self.buffer.len();
        self.buffer.reserve_exact(free);
        self.buffer.write(&bytes[..bytes.len().min(free)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sink for ChunkWriter {
    fn close(mut self: Box<Self>) -> io::Result<()> {
        self.send(true)
    }
}

impl Sink for GzEncoder<ChunkWriter> {
    fn close(self: Box<Self>) -> io::Result<()> {
        self.finish()?.send(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAUGES: usize = 20_000;

    async fn scrape(slots: &ScrapeSlots, gzip: bool) -> FallibleBody {
        let render =
            |out: &mut Exposition| (0..GAUGES).for_each(|n| out.gauge(&format!("g{n}"), "Help", n));
        slots.acquire().await.stream((Format::OpenMetrics, gzip), render).await.unwrap()
    }

    /// The bytes, and whether they are complete.
    async fn read(mut body: FallibleBody) -> (Vec<u8>, bool) {
        let mut all = Vec::new();
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return (all, false) };
            all.extend_from_slice(frame.data_ref().unwrap());
        }
        (all, true)
    }

    #[tokio::test]
    async fn a_long_scrape_arrives_whole_with_and_without_gzip() {
        let slots = ScrapeSlots::default();
        let (plain, is_complete) = read(scrape(&slots, false).await).await;
        let (packed, _) = read(scrape(&slots, true).await).await;
        let text = io::read_to_string(flate2::read::GzDecoder::new(&packed[..])).unwrap();
        assert!(is_complete && text.as_bytes() == plain && text.ends_with("\n# EOF\n"));
        assert_eq!(text.lines().count(), 3 * GAUGES + 1);
    }

    #[tokio::test]
    async fn a_stalled_scrape_buffers_little_and_fails_when_another_one_waits() {
        let slots = ScrapeSlots(Pool::new(CHUNK_BYTES));
        let stalled = scrape(&slots, false).await;
        assert!(read(scrape(&slots, false).await).await.1);
        let (buffered, is_complete) = read(stalled).await;
        assert_eq!((buffered.len(), is_complete), (WINDOW_BYTES, false));
    }
}
