//! [`Pipeline`]: lets concurrent callers write their requests at once, and read the responses in that order.
//!
//! There is no task: each caller reads its own response, and skips those of callers that have given up.
//! Invariants: after a partial frame or a failed request, nothing more is read or written. A throttled
//! connection sends nothing until the throttle time has passed.

use std::io;
use std::pin::pin;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::MAX_RESPONSE_BYTES;
use crate::handshake::Socket;
use crate::response_buffers::{LARGE_BYTES_MIN, ResponseBuffers};

/// A response up to this size gets its whole buffer at once. Pages that no data reaches cost no memory.
const RESERVED_BYTES_MAX: usize = 32 << 20;
/// The correlation id follows a request's length, API key and version.
const CORRELATION_ID: std::ops::Range<usize> = 8..12;

#[derive(Debug)]
pub(super) enum Failure {
    Io(io::Error),
    TimedOut,
    WrongId,
    /// Another request has left the connection unusable.
    Earlier,
}

#[derive(Debug)]
struct Half<T> {
    stream: T,
    /// The correlation id of the last whole frame.
    last: i32,
    is_unusable: bool,
}

#[derive(Debug)]
pub(super) struct Pipeline {
    writer: Mutex<Half<WriteHalf<Socket>>>,
    /// Tokio's mutex is fair, so callers get it in the order of their requests.
    reader: Mutex<Half<ReadHalf<Socket>>>,
    is_interrupted: AtomicBool,
    has_failed: AtomicBool,
    throttled_until: std::sync::Mutex<Option<Instant>>,
    pub(super) buffers: Option<ResponseBuffers>,
}

/// Sets its flag unless it is disarmed, as when a future is dropped.
struct SetOnDrop<'a>(Option<&'a AtomicBool>);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.inspect(|flag| flag.store(true, Ordering::Relaxed));
    }
}

/// A caller's hold on the connection while it decodes its response. Dropping it fails the connection.
pub(super) struct Turn<'a> {
    pipeline: &'a Pipeline,
    failed: SetOnDrop<'a>,
    _reader: MutexGuard<'a, Half<ReadHalf<Socket>>>,
}

impl Turn<'_> {
    pub(super) fn finish(mut self, throttle: Duration) {
        self.failed.0 = None;
        *self.pipeline.throttled_until.lock().unwrap_or_else(PoisonError::into_inner) =
            (!throttle.is_zero()).then(|| Instant::now() + throttle);
    }
}

impl Pipeline {
    pub(super) fn new(socket: Socket) -> Self {
        let (read, write) = tokio::io::split(socket);
        Self {
            writer: Mutex::new(Half { stream: write, last: 0, is_unusable: false }),
            reader: Mutex::new(Half { stream: read, last: 0, is_unusable: false }),
            is_interrupted: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            throttled_until: std::sync::Mutex::default(),
            buffers: None,
        }
    }

    pub(super) fn into_socket(self) -> Socket {
        self.reader.into_inner().stream.unsplit(self.writer.into_inner().stream)
    }

    /// A new request could wait behind one that was given up, such as a long poll.
    pub(super) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed) || self.has_failed.load(Ordering::Relaxed)
    }

    /// Whether the broker or the network has closed the connection while it was idle.
    pub(super) fn was_closed(&self) -> bool {
        let (Ok(writer), Ok(mut reader)) = (self.writer.try_lock(), self.reader.try_lock()) else {
            return false;
        };
        // No response is due, so whatever can be read means the end.
        let is_closed =
            reader.last == writer.last && reader.stream.read(&mut [0]).now_or_never().is_some();
        self.has_failed.fetch_or(is_closed, Ordering::Relaxed);
        is_closed
    }

    pub(super) fn throttled_until(&self) -> Option<Instant> {
        *self.throttled_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The broker reads no request during a throttle time, so that time does not count towards a timeout.
    async fn wait_for_throttle(&self) {
        if let Some(until) = self.throttled_until().filter(|until| *until > Instant::now()) {
            sleep_until(until).await;
        }
    }

    /// For a request without a response.
    pub(super) async fn send(&self, frame: BytesMut, limit: Duration) -> Result<(), Failure> {
        let mut writer = self.writer.lock().await;
        self.wait_for_throttle().await;
        let mut interrupted = SetOnDrop(Some(&self.is_interrupted));
        self.write(&mut writer, frame, Instant::now() + limit).await?;
        interrupted.0 = None;
        Ok(())
    }

    /// Returns the response with its header.
    pub(super) async fn exchange(
        &self,
        frame: BytesMut,
        limit: Duration,
    ) -> Result<(Bytes, Turn<'_>), Failure> {
        let mut writer = self.writer.lock().await;
        self.wait_for_throttle().await;
        let (mut interrupted, mut deadline) =
            (SetOnDrop(Some(&self.is_interrupted)), Instant::now() + limit);
        let id = self.write(&mut writer, frame, deadline).await?;
        // One poll joins the queue of readers, before a later caller can write.
        let mut queued = pin!(unconstrained(self.reader.lock()));
        let at_once = queued.as_mut().now_or_never();
        drop(writer);
        let mut reader = match at_once {
            Some(reader) => reader,
            None => {
                let reader = queued.await;
                self.wait_for_throttle().await;
                deadline = Instant::now() + limit;
                reader
            }
        };
        let read = timeout_at(deadline, self.read(&mut reader, id)).await;
        let failed = SetOnDrop(Some(&self.has_failed));
        let response = read.map_err(|_| Failure::TimedOut)??;
        interrupted.0 = None;
        Ok((response, Turn { pipeline: self, failed, _reader: reader }))
    }

    /// Returns the request's correlation id.
    async fn write(
        &self,
        writer: &mut Half<WriteHalf<Socket>>,
        mut frame: BytesMut,
        deadline: Instant,
    ) -> Result<i32, Failure> {
        if std::mem::replace(&mut writer.is_unusable, true)
            || self.has_failed.load(Ordering::Relaxed)
        {
            return Err(Failure::Earlier);
        }
        writer.last = writer.last.wrapping_add(1);
        frame[CORRELATION_ID].copy_from_slice(&writer.last.to_be_bytes());
        let written = timeout_at(deadline, async {
            writer.stream.write_all(&frame).await?;
            writer.stream.flush().await
        });
        written.await.map_err(|_| Failure::TimedOut)?.map_err(Failure::Io)?;
        writer.is_unusable = false;
        Ok(writer.last)
    }

    async fn read(&self, reader: &mut Half<ReadHalf<Socket>>, id: i32) -> Result<Bytes, Failure> {
        if reader.is_unusable || self.has_failed.load(Ordering::Relaxed) {
            return Err(Failure::Earlier);
        }
        loop {
            let response = self.read_frame(reader).await.map_err(Failure::Io)?;
            let found = response.as_ref().get_i32();
            let ahead = |id: i32| id.wrapping_sub(reader.last).cast_unsigned();
            if !(1..=ahead(id)).contains(&ahead(found)) {
                return Err(Failure::WrongId);
            }
            reader.last = found;
            if found == id {
                return Ok(response);
            }
        }
    }

    /// Can be cancelled without harm until the first byte has arrived.
    async fn read_frame(&self, reader: &mut Half<ReadHalf<Socket>>) -> io::Result<Bytes> {
        let mut prefix = [0; 4];
        let first = reader.stream.read(&mut prefix).await?;
        reader.is_unusable = true;
        reader.stream.read_exact(&mut prefix[first..]).await?;
        let length = u32::from_be_bytes(prefix) as usize;
        if !(4..=MAX_RESPONSE_BYTES).contains(&length) {
            let text = String::from_utf8_lossy(&prefix).into_owned();
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let body = self.read_body(&mut reader.stream, length).await?;
        reader.is_unusable = false;
        Ok(body)
    }

    async fn read_body(&self, stream: &mut ReadHalf<Socket>, length: usize) -> io::Result<Bytes> {
        if let Some(buffers) = self.buffers.as_ref().filter(|_| length >= LARGE_BYTES_MIN) {
            let mut response = buffers.acquire(length)?;
            stream.read_exact(response.as_mut()).await?;
            return Ok(Bytes::from_owner(response));
        }
        let mut response = BytesMut::with_capacity(length.min(RESERVED_BYTES_MAX));
        let mut rest = stream.take(length as u64);
        while response.len() < length {
            if rest.read_buf(&mut response).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(response.freeze())
    }
}
