//! Writes queued responses to a socket.
//!
//! Memory is sent with vectored writes, and file ranges in the page cache with `sendfile`. Other ranges are
//! read off the worker threads. This module does not build or reorder responses.
//! Invariant: as in Kafka, a file read error within a frame closes the connection, because the frame's length
//! is already sent and no valid response is possible. The error is also reported to the log directory, for
//! the sake of its other users.

mod read_ahead;

use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use ottla_storage::fs::File;
use tokio::io::{AsyncWrite as _, Interest};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use self::read_ahead::{READ_BYTES_MIN, ReadAhead};
use super::response::{ResponseFrame, Segment};
use super::response_memory::{HeldBytes, ResponseMemory};
use ottla_platform::stream::Stream;

/// How many segments one vectored write takes.
const PARTS_MAX: usize = 64;
/// The most bytes for one `sendfile` call, or one read of an uncached file.
const CHUNK_MAX: usize = 512 * 1024;
/// The size of a read while the response pool is low.
const CHUNK_MIN: usize = 16 * 1024;
/// An empty queue keeps the space for this many segments.
const IDLE_SEGMENTS_MAX: usize = 8;
/// How many bytes the log reads to locate a batch.
const BATCH_LOOKUP_BYTES: usize = 16 * 1024;

/// The result of an attempt to send a file range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SendOutcome {
    /// Bytes were sent, or a read has started.
    Progress,
    /// The socket has to drain first.
    SocketFull,
}

/// Segments in the order in which the client must see them.
#[derive(Debug)]
pub struct Outbound {
    pool: Arc<ResponseMemory>,
    /// The length and memory of each frame that is not fully written, and their sums.
    frames: VecDeque<(usize, HeldBytes)>,
    frames_len: usize,
    frames_memory: HeldBytes,
    queue: VecDeque<Segment>,
    /// Bytes of all segments in the queue.
    len: usize,
    /// Whether a wrapping stream, such as TLS, may hold bytes that it has not yet sent.
    unflushed: bool,
    /// The head of the file range at the front of the queue, being read from the disk.
    loading: Option<JoinHandle<io::Result<Bytes>>>,
    /// Created for the first large file range.
    read_ahead: Option<Box<ReadAhead>>,
}

impl Outbound {
    #[must_use]
    pub fn new(pool: Arc<ResponseMemory>) -> Self {
        let (frames, frames_memory, queue) = Default::default();
        Self {
            pool,
            frames,
            frames_len: 0,
            frames_memory,
            queue,
            len: 0,
            unflushed: false,
            loading: None,
            read_ahead: None,
        }
    }

    /// Forgets the written frames, and returns the memory of the others.
    pub fn trim(&mut self) -> HeldBytes {
        while let Some(&(len, memory)) = self.frames.front()
            && self.frames_len - len >= self.len
        {
            self.frames.pop_front();
            self.frames_len -= len;
            self.frames_memory -= memory;
        }
        if self.queue.is_empty() {
            self.queue.shrink_to(IDLE_SEGMENTS_MAX);
            self.frames.shrink_to(IDLE_SEGMENTS_MAX);
        }
        // A small chunk has no reservation, and TLS keeps an encrypted copy of the last write.
        let has_chunk =
            self.loading.is_some() || matches!(self.queue.front(), Some(Segment::Bytes(_)));
        let chunks = usize::from(has_chunk) + usize::from(self.unflushed);
        HeldBytes { total: self.frames_memory.total + chunks * CHUNK_MIN, ..self.frames_memory }
    }

    /// Returns a function that reads the start of a file range, as much as the pool can spare.
    fn chunk_reader(
        &self,
        file: &Arc<dyn File>,
        position: u64,
        len: usize,
    ) -> impl FnOnce() -> io::Result<Bytes> + use<> {
        let (file, len) = (Arc::clone(file), len.min(CHUNK_MAX));
        let memory = (len > CHUNK_MIN).then(|| self.pool.try_reserve_optional(len)).flatten();
        move || match memory {
            Some(memory) => Ok(memory.attach(file.read_bytes_at(position, len)?)),
            None => file.read_bytes_at(position, len.min(CHUNK_MIN)),
        }
    }

    pub fn push(&mut self, frame: ResponseFrame) {
        self.len += frame.len();
        self.frames.push_back((frame.len(), frame.memory()));
        self.frames_len += frame.len();
        self.frames_memory += frame.memory();
        let segments = frame.into_segments();
        let ranges = segments.iter().filter_map(|segment| match segment {
            Segment::File { file, position, len: len @ READ_BYTES_MIN.., .. } => {
                Some((file, *position..position + u64::from(*len)))
            }
            _ => None,
        });
        if ranges.clone().next().is_some() {
            self.read_ahead.get_or_insert_default().on_response(ranges);
        }
        self.queue.extend(segments);
    }

    /// The number of queued bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && !self.unflushed
    }

    /// Writes as much as the socket takes. Ready with `Ok` when all is written.
    pub fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Stream,
    ) -> Poll<io::Result<()>> {
        while !self.queue.is_empty() {
            if self.loading.is_some() {
                ready!(self.poll_load(cx))?;
            }
            match self.queue.front() {
                None => {}
                Some(Segment::Bytes(_)) => ready!(self.poll_write_bytes(cx, stream))?,
                Some(Segment::File { file, position, len, .. }) => {
                    let (file, position, len) = (Arc::clone(file), *position, *len as usize);
                    match self.write_file(stream, &file, position, len) {
                        Ok(SendOutcome::Progress) => {}
                        Ok(SendOutcome::SocketFull) => {
                            if let Some(socket) = stream.socket() {
                                ready!(socket.poll_write_ready(cx))?;
                            }
                        }
                        Err(error) => return Poll::Ready(Err(self.report_read_error(error))),
                    }
                }
            }
        }
        if self.unflushed {
            ready!(Pin::new(stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_bytes(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Stream,
    ) -> Poll<io::Result<()>> {
        let mut parts: [IoSlice<'_>; PARTS_MAX] = [IoSlice::new(&[]); PARTS_MAX];
        let mut count = 0;
        for (part, segment) in parts.iter_mut().zip(&self.queue) {
            let Segment::Bytes(bytes) = segment else { break };
            *part = IoSlice::new(bytes);
            count += 1;
        }
        let written = ready!(stream.poll_write_parts(cx, &parts[..count]))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.unflushed = stream.socket().is_none();
        self.consume_bytes(written);
        Poll::Ready(Ok(()))
    }

    fn consume_bytes(&mut self, mut written: usize) {
        self.len = self.len.saturating_sub(written);
        while let Some(Segment::Bytes(bytes)) = self.queue.front_mut() {
            if bytes.len() > written {
                bytes.advance(written);
                return;
            }
            written -= bytes.len();
            self.queue.pop_front();
        }
    }

    /// Sends part of the file range at the front, or starts reading it. Errors come from the file, not the
    /// socket.
    fn write_file(
        &mut self,
        stream: &Stream,
        file: &Arc<dyn File>,
        position: u64,
        len: usize,
    ) -> io::Result<SendOutcome> {
        let Some(os_file) = file.os_file() else {
            // An in-memory file returns its bytes directly.
            let bytes = self.chunk_reader(file, position, len)()?;
            return self.replace_head(bytes).map(|()| SendOutcome::Progress);
        };
        let chunk = len.min(CHUNK_MAX);
        // The last byte alone may be cached because the log has read the start of the next batch.
        let cached_at = |at: usize| is_cached(&os_file, position + at as u64);
        if !(cached_at(chunk - 1) && (chunk <= BATCH_LOOKUP_BYTES || cached_at(chunk / 2))) {
            self.start_load(file, position, chunk);
            return Ok(SendOutcome::Progress);
        }
        let Some(socket) = stream.socket() else {
            // TLS needs the bytes in memory to encrypt them.
            let bytes = self.chunk_reader(file, position, chunk)()?;
            return self.replace_head(bytes).map(|()| SendOutcome::Progress);
        };
        let send = || send_file(socket, &os_file, position, chunk);
        match socket.try_io(Interest::WRITABLE, send) {
            // The file is shorter than the log said.
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(sent) => {
                self.consume_file(sent);
                Ok(SendOutcome::Progress)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(SendOutcome::SocketFull),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(SendOutcome::Progress),
            // `sendfile` does not report whether the file or the socket failed. A separate read and write
            // will show which.
            Err(_) => {
                self.start_load(file, position, chunk);
                Ok(SendOutcome::Progress)
            }
        }
    }

    /// Begins to read a chunk off this thread.
    fn start_load(&mut self, file: &Arc<dyn File>, position: u64, chunk: usize) {
        let read = self.chunk_reader(file, position, chunk);
        let load = move || ottla_platform::threads::off_worker(read);
        self.loading = Some(tokio::task::spawn_blocking(load));
    }

    /// Logs that the file at the front cannot be read, and reports the error to its log directory.
    fn report_read_error(&self, error: io::Error) -> io::Error {
        if let Some(Segment::File { home, .. }) = self.queue.front() {
            tracing::warn!(
                %error,
                "closing a connection: cannot read the stored records of its response"
            );
            if let Some(home) = home {
                home.on_read_error(&error);
            }
        }
        error
    }

    /// Waits for the bytes of a cold file, which are read off this thread.
    fn poll_load(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(load) = self.loading.as_mut() else { return Poll::Ready(Ok(())) };
        let Poll::Ready(loaded) = Pin::new(load).poll(cx) else {
            if let Some(Segment::File { home: Some(home), .. }) = self.queue.front() {
                let disk = home.health.activity();
                if disk.accesses_hang() {
                    // The response has begun, so only closing the connection can tell the client.
                    return Poll::Ready(Err(io::Error::other("the disk of a fetched log hangs")));
                }
                disk.wake_after_sample(cx.waker());
            }
            return Poll::Pending;
        };
        self.loading = None;
        let read = loaded.map_err(io::Error::other)?;
        let replaced = read.and_then(|bytes| self.replace_head(bytes));
        Poll::Ready(replaced.map_err(|error| self.report_read_error(error)))
    }

    /// Replaces the start of the file range at the front with its bytes.
    fn replace_head(&mut self, bytes: Bytes) -> io::Result<()> {
        if bytes.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.consume_file(bytes.len());
        self.len += bytes.len();
        self.queue.push_front(Segment::Bytes(bytes));
        Ok(())
    }

    fn consume_file(&mut self, sent: usize) {
        self.len = self.len.saturating_sub(sent);
        if let Some(Segment::File { position, len, .. }) = self.queue.front_mut() {
            *position += sent as u64;
            *len = len.saturating_sub(u32::try_from(sent).unwrap_or(u32::MAX));
            if *len == 0 {
                self.queue.pop_front();
            }
        }
    }
}

/// Whether a byte of a file can be read without waiting for the disk. Where the system cannot tell,
/// it is assumed to be.
#[cfg(target_os = "linux")]
fn is_cached(file: &std::fs::File, position: u64) -> bool {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    let mut byte = [0];
    let mut parts = [io::IoSliceMut::new(&mut byte)];
    !matches!(preadv2(file, &mut parts, position, ReadWriteFlags::NOWAIT), Err(Errno::AGAIN))
}

#[cfg(not(target_os = "linux"))]
fn is_cached(_file: &std::fs::File, _position: u64) -> bool {
    true
}

/// Copies from a file to a socket within the kernel.
#[cfg(target_os = "linux")]
fn send_file(
    socket: &TcpStream,
    file: &std::fs::File,
    mut position: u64,
    len: usize,
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(socket, file, Some(&mut position), len)?)
}

/// Other systems have a `sendfile` of another kind, or none: the file is read instead.
#[cfg(not(target_os = "linux"))]
fn send_file(_: &TcpStream, _: &std::fs::File, _: u64, _: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests;
