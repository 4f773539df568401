//! Reads a connection's bytes and splits them into request frames, without decoding them.
//!
//! A frame is reserved whole, once its first bytes have arrived. Until then the connection reads no further,
//! and TCP slows the client down.
//! Invariants: a frame that waits for a pool holds nothing of it. One small frame at a time never waits.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes};
use ottla_platform::memory::{Reservation, Reserve};
use ottla_platform::stream::{LOW_WATER_BYTES, Stream, WakeThreshold};

use super::frame_pool::{FrameBuffer, FramePool};

/// The usual read size outside a reserved frame.
pub const READ_BYTES: usize = 16 * 1024;
/// The size of a small frame, and how much of a larger one must arrive before it is reserved.
pub const SMALL_FRAME_MAX: usize = 4 * 1024;
/// How much more of a frame must arrive after [`Inbound::release_memory`], before it is reserved again.
pub const PROGRESS_BYTES: usize = LOW_WATER_BYTES;
/// What any request takes beside its frame.
pub const REQUEST_OVERHEAD: usize = 512;
/// Length of the size prefix.
const PREFIX: usize = 4;

/// The bytes that were read but not yet split into frames.
#[derive(Debug)]
pub struct Inbound {
    /// From `start` on, the bytes that follow those in `frame`.
    buffer: Vec<u8>,
    start: usize,
    frame: Option<FrameBuffer>,
    /// For all of `frame`.
    reserved: Option<Reservation>,
    reserving: Option<Reserve>,
    /// The last frame that was charged without waiting.
    guaranteed: Weak<Reservation>,
    frames: FramePool,
    /// The wake threshold last set on the stream.
    wake_threshold: WakeThreshold,
    /// Set when the connection has been idle for so long that even one byte must wake the task.
    is_final_read: bool,
    frame_bytes_max: usize,
}

/// The next frame, or what it waits for.
#[derive(Debug)]
pub enum NextFrame {
    /// The frame without its prefix. The bytes do not hold the reservation, because a batch in the tail cache
    /// is charged there.
    Complete(Bytes, Arc<Reservation>),
    NeedsBytes,
    /// The task is woken when the memory is granted.
    NeedsMemory,
}

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum FrameError {
    #[error("a frame of {len} bytes is above socket.request.max.bytes={max}")]
    TooLarge { len: i64, max: usize },
    #[error("a frame length of {len} is negative")]
    Negative { len: i64 },
    #[error(
        "the client speaks TLS, and this listener does not: set security.protocol=PLAINTEXT in the client"
    )]
    Tls,
    #[error(
        "the client speaks HTTP, and this is a port for Kafka clients: health and metrics are at \
         ottla.http.listener"
    )]
    Http,
}

impl FrameError {
    /// The error for an oversized length, which may really be the first bytes of TLS or HTTP.
    fn too_large(prefix: [u8; PREFIX], max: usize) -> Self {
        match &prefix {
            // A handshake record of TLS 1.0 to 1.3.
            [0x16, 3, ..] => Self::Tls,
            b"GET " | b"HEAD" | b"POST" | b"PUT " | b"OPTI" | b"PRI " => Self::Http,
            _ => Self::TooLarge { len: i64::from(i32::from_be_bytes(prefix)), max },
        }
    }
}

impl Inbound {
    /// `first` holds the bytes already read from the stream.
    pub fn new(first: &[u8], frames: FramePool, frame_bytes_max: usize) -> Self {
        Self {
            buffer: first.to_vec(),
            start: 0,
            frame: None,
            reserved: None,
            reserving: None,
            guaranteed: Weak::new(),
            frames,
            wake_threshold: WakeThreshold::Any,
            is_final_read: false,
            frame_bytes_max,
        }
    }

    /// The size of the next frame, once its prefix has arrived.
    pub fn next_size(&self) -> Result<Option<usize>, FrameError> {
        if let Some(frame) = &self.frame {
            return Ok(Some(frame.size()));
        }
        let Some(prefix) = self.buffer[self.start..].first_chunk::<PREFIX>() else {
            return Ok(None);
        };
        let len = i32::from_be_bytes(*prefix);
        let Ok(size) = usize::try_from(len) else {
            return Err(FrameError::Negative { len: i64::from(len) });
        };
        if size > self.frame_bytes_max {
            return Err(FrameError::too_large(*prefix, self.frame_bytes_max));
        }
        Ok(Some(size))
    }

    /// Takes the next frame if it is complete and reserved.
    pub fn next_frame(&mut self, cx: &mut Context<'_>) -> Result<NextFrame, FrameError> {
        let Some(size) = self.next_size()? else { return Ok(NextFrame::NeedsBytes) };
        let is_guaranteed = size <= SMALL_FRAME_MAX && self.guaranteed.strong_count() == 0;
        if self.reserved.is_none() {
            let (prefix, needed) = match &self.frame {
                None => (PREFIX, size.min(SMALL_FRAME_MAX)),
                Some(frame) => (0, frame.missing().min(PROGRESS_BYTES)),
            };
            if self.buffer.len() - self.start < prefix + needed {
                return Ok(NextFrame::NeedsBytes);
            }
            if self.poll_reserve(cx, size, is_guaranteed).is_pending() {
                return Ok(NextFrame::NeedsMemory);
            }
            // A slice of the read buffer would keep all of it alive.
            let frame = self.frame.get_or_insert_with(|| self.frames.acquire(size));
            self.start += prefix + frame.fill_from(&self.buffer[self.start + prefix..]);
        }
        if let Some(frame) = self.frame.take_if(|frame| frame.missing() == 0)
            && let Some(memory) = self.reserved.take().map(Arc::new)
        {
            if is_guaranteed {
                self.guaranteed = Arc::downgrade(&memory);
            }
            return Ok(NextFrame::Complete(frame.freeze(), memory));
        }
        Ok(NextFrame::NeedsBytes)
    }

    fn poll_reserve(&mut self, cx: &mut Context<'_>, size: usize, is_guaranteed: bool) -> Poll<()> {
        let (pool, bytes) = (self.frames.pool_for(size), size + REQUEST_OVERHEAD);
        self.reserved = Some(if is_guaranteed {
            pool.charge(bytes)
        } else {
            ready!(Pin::new(self.reserving.get_or_insert_with(|| pool.reserve(bytes))).poll(cx))
        });
        self.reserving = None;
        Poll::Ready(())
    }

    /// Leaves the pool's queue. A connection that takes no frames would keep a grant unused.
    pub fn stop_waiting(&mut self) {
        self.reserving = None;
    }

    /// The reservation of the frame that is being read, and how many of its bytes are missing.
    pub fn reservation(&self) -> Option<(&Reservation, usize)> {
        Some((self.reserved.as_ref()?, self.frame.as_ref()?.missing()))
    }

    /// Gives up the reservation of a frame that arrives slowly, and keeps only the received bytes.
    pub fn release_memory(&mut self) {
        self.frame.iter_mut().for_each(FrameBuffer::shrink);
        self.reserved = None;
    }

    /// Frees unused space, so that an idle connection holds no buffer. Returns the bytes that remain outside
    /// a reservation.
    pub fn trim(&mut self) -> usize {
        let unread = &self.buffer[self.start..];
        if unread.len() < self.buffer.capacity() / 2 {
            (self.buffer, self.start) = (unread.to_vec(), 0);
        }
        let unreserved = self.frame.as_ref().filter(|_| self.reserved.is_none());
        self.buffer.capacity() + unreserved.map_or(0, FrameBuffer::capacity)
    }

    /// Reads once after [`NextFrame::NeedsBytes`]: a reserved frame's rest, or else up to `read_bytes`. 0
    /// means end of stream. If pending, the task is woken when more data arrives.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Stream,
        read_bytes: usize,
    ) -> Poll<io::Result<usize>> {
        let read = match (&mut self.frame, &self.reserved) {
            (Some(frame), Some(_)) => stream.poll_read_buf(cx, &mut frame.unfilled()),
            _ => {
                self.buffer.drain(..std::mem::take(&mut self.start));
                self.buffer.reserve_exact(PREFIX + read_bytes);
                stream.poll_read_buf(cx, &mut (&mut self.buffer).limit(PREFIX + read_bytes))
            }
        };
        if read.is_ready() {
            self.is_final_read = false;
        } else {
            let is_far =
                self.reservation().is_some_and(|(_, missing)| missing >= 2 * LOW_WATER_BYTES);
            let wake_threshold = if is_far && !self.is_final_read {
                WakeThreshold::Many
            } else {
                WakeThreshold::Any
            };
            if wake_threshold != self.wake_threshold {
                stream.set_wake_threshold(wake_threshold);
                self.wake_threshold = wake_threshold;
            }
        }
        read
    }

    /// Lowers the wake threshold to one byte, however much is missing. Returns false if it was already one
    /// byte.
    pub fn reset_wake_threshold(&mut self, stream: &Stream) -> bool {
        let changes = self.wake_threshold != WakeThreshold::Any;
        if changes {
            stream.set_wake_threshold(WakeThreshold::Any);
            self.wake_threshold = WakeThreshold::Any;
            self.is_final_read = true;
        }
        changes
    }
}

#[cfg(test)]
mod tests;
