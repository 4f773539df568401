//! Reads a connection's bytes into a buffer and splits them into request frames, without decoding them.
//!
//! Invariant: memory grows with the bytes received, not with the announced length. As an exception, a frame
//! of the size of a full Produce request gets its whole buffer at once, from a pool.

use std::io;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};

use super::RequestLimits;
use super::frame_pool::{FramePool, LargeFrame};
use ottla_platform::stream::{LOW_WATER_BYTES, Stream, WakeThreshold};

/// The minimum read size.
const READ_MIN: usize = 16 * 1024;
/// Up to this length a frame's announced size is trusted for one allocation.
const PREALLOCATE_MAX: usize = 1024 * 1024;
/// Length of the size prefix.
const PREFIX: usize = 4;

/// The bytes that were read but not yet split into frames.
#[derive(Debug)]
pub struct Inbound {
    buffer: BytesMut,
    /// The next frame, if it uses a pooled buffer. `buffer` is then empty.
    large: Option<LargeFrame>,
    frames: FramePool,
    /// The wake threshold last set on the stream.
    wake_threshold: WakeThreshold,
    /// Set when the connection has been idle for so long that even one byte must wake the task.
    is_final_read: bool,
    frame_bytes_max: usize,
}

/// How much of the next frame has arrived.
#[derive(Debug, PartialEq, Eq)]
pub enum FrameStatus {
    /// A whole frame of this many bytes (without prefix) can be taken.
    Complete(usize),
    /// A frame of this many bytes was announced and is not complete.
    Partial(usize),
    /// The size prefix is incomplete.
    Empty,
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
    pub fn new(first: BytesMut, limits: &RequestLimits) -> Self {
        let (frames, frame_bytes_max) = (limits.frames.clone(), limits.frame_bytes_max);
        let wake_threshold = WakeThreshold::Any;
        Self {
            buffer: first,
            large: None,
            frames,
            wake_threshold,
            is_final_read: false,
            frame_bytes_max,
        }
    }

    pub fn head(&self) -> Result<FrameStatus, FrameError> {
        if let Some(large) = &self.large {
            let size = large.size();
            return Ok(if large.is_complete() {
                FrameStatus::Complete(size)
            } else {
                FrameStatus::Partial(size)
            });
        }
        let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else {
            return Ok(FrameStatus::Empty);
        };
        let len = i32::from_be_bytes(*prefix);
        let Ok(size) = usize::try_from(len) else {
            return Err(FrameError::Negative { len: i64::from(len) });
        };
        if size > self.frame_bytes_max {
            return Err(FrameError::too_large(*prefix, self.frame_bytes_max));
        }
        let complete = self.buffer.len() - PREFIX >= size;
        Ok(if complete { FrameStatus::Complete(size) } else { FrameStatus::Partial(size) })
    }

    /// Takes a frame that [`Self::head`] reported as complete.
    pub fn take(&mut self, size: usize) -> Bytes {
        if let Some(large) = self.large.take() {
            return large.freeze();
        }
        self.buffer.advance(PREFIX);
        self.buffer.split_to(size).freeze()
    }

    /// Frees the buffer if it is empty, so that an idle connection holds none.
    fn release(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    /// Reads once. 0 means end of stream. If pending, the task is woken when more data arrives.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Stream,
    ) -> Poll<io::Result<usize>> {
        self.reserve();
        let read = match &mut self.large {
            Some(large) => stream.poll_read_buf(cx, &mut large.unfilled()),
            None => stream.poll_read_buf(cx, &mut self.buffer),
        };
        if read.is_ready() {
            self.is_final_read = false;
        } else {
            self.release();
            let lacks_many = |large: &LargeFrame| large.missing() >= 2 * LOW_WATER_BYTES;
            let is_far = self.large.as_ref().is_some_and(lacks_many);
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

    fn reserve(&mut self) {
        let wanted = match self.head() {
            Ok(FrameStatus::Partial(_)) if self.large.is_some() => return,
            Ok(FrameStatus::Partial(size)) => {
                self.large = self.frames.acquire(size, &self.buffer[PREFIX..]);
                if self.large.is_some() {
                    self.buffer = BytesMut::new();
                    return;
                }
                let missing = (size + PREFIX).saturating_sub(self.buffer.len());
                // Beyond the trusted length the buffer at most doubles per read.
                missing.clamp(1, PREALLOCATE_MAX.max(self.buffer.len()))
            }
            _ => READ_MIN,
        };
        if self.buffer.capacity() - self.buffer.len() < wanted.min(READ_MIN) || wanted > READ_MIN {
            self.buffer.reserve(wanted);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn with(bytes: &[u8], max: usize) -> Inbound {
        let (buffer, frames) = (BytesMut::from(bytes), FramePool::default());
        let wake_threshold = WakeThreshold::Any;
        Inbound {
            buffer,
            large: None,
            frames,
            wake_threshold,
            is_final_read: false,
            frame_bytes_max: max,
        }
    }

    #[test]
    fn frames_are_split_in_order() {
        let mut inbound = with(&[0, 0, 0, 2, 7, 8, 0, 0, 0, 0, 0, 0, 0, 9, 1], 100);
        assert_eq!(inbound.head(), Ok(FrameStatus::Complete(2)));
        assert_eq!(&inbound.take(2)[..], &[7, 8]);
        assert_eq!(inbound.head(), Ok(FrameStatus::Complete(0)));
        assert_eq!(inbound.take(0).len(), 0);
        assert_eq!(inbound.head(), Ok(FrameStatus::Partial(9)));
    }

    /// A pooled buffer receives no bytes of the following frame.
    #[tokio::test]
    async fn a_large_frame_takes_nothing_of_the_next_one() {
        let mut wire = 300_000_u32.to_be_bytes().to_vec();
        wire.extend((0..300_000_u32).map(|at| at as u8));
        wire.extend([0, 0, 0, 1, 9]);
        let (near, mut far) = tokio::io::duplex(7_000);
        let mut stream = Stream::Custom(Box::new(near));
        let sent = tokio::spawn(async move { far.write_all(&wire).await });
        let mut inbound = with(&[], 1 << 20);
        let mut next = async || loop {
            if let Ok(FrameStatus::Complete(size)) = inbound.head() {
                return inbound.take(size);
            }
            let read = std::future::poll_fn(|cx| inbound.poll_read(cx, &mut stream)).await;
            assert!(read.is_ok_and(|read| read > 0));
        };
        let large = next().await;
        assert!(
            large.len() == 300_000
                && (0..).zip(&large[..]).all(|(at, byte): (u32, _)| at as u8 == *byte)
        );
        assert_eq!(&next().await[..], [9]);
        sent.await.unwrap().unwrap();
    }

    /// Uses a real socket, whose wake threshold rises during a large frame and must then return to one byte.
    #[tokio::test]
    async fn a_large_frame_sent_in_chunks_does_not_stall_reads() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut far = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        far.set_nodelay(true).unwrap();
        let mut stream = Stream::Tcp(listener.accept().await.unwrap().0);
        let mut inbound = with(&[], 2 << 20);
        for round in 0..3 {
            let (size, mut sent) = (700_000_u32, 0);
            let mut frame = size.to_be_bytes().to_vec();
            frame.resize(4 + size as usize, round);
            while !matches!(inbound.head(), Ok(FrameStatus::Complete(_))) {
                let read = std::future::poll_fn(|cx| inbound.poll_read(cx, &mut stream));
                tokio::select! {
                    biased;
                    read = read => assert!(read.unwrap() > 0),
                    // The reader is waiting when this chunk arrives.
                    written = far.write_all(&frame[sent..frame.len().min(sent + 9_000)]), if sent < frame.len() => {
                        written.unwrap();
                        sent = frame.len().min(sent + 9_000);
                    }
                }
            }
            assert!(inbound.take(size as usize).iter().all(|byte| *byte == round));
            far.write_all(&[0, 0, 0, 1, 9]).await.unwrap();
            while !matches!(inbound.head(), Ok(FrameStatus::Complete(1))) {
                std::future::poll_fn(|cx| inbound.poll_read(cx, &mut stream)).await.unwrap();
            }
            assert_eq!(&inbound.take(1)[..], [9]);
        }
    }

    /// The bytes arrived while the wake threshold was too high for them.
    #[tokio::test]
    async fn lowering_the_wake_threshold_delivers_pending_bytes() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut far = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream = Stream::Tcp(listener.accept().await.unwrap().0);
        let mut inbound = with(&700_000_u32.to_be_bytes(), 2 << 20);
        std::future::poll_fn(|cx| {
            assert!(inbound.poll_read(cx, &mut stream).is_pending());
            Poll::Ready(())
        })
        .await;
        far.write_all(&[7; 10]).await.unwrap();
        assert!(inbound.reset_wake_threshold(&stream) && !inbound.reset_wake_threshold(&stream));
        let read = std::future::poll_fn(|cx| inbound.poll_read(cx, &mut stream)).await;
        assert_eq!(read.unwrap(), 10);
    }

    #[test]
    fn invalid_lengths_are_rejected_before_allocating() {
        assert_eq!(
            with(&[0x7f, 0xff, 0xff, 0xff], 100).head(),
            Err(FrameError::TooLarge { len: i64::from(i32::MAX), max: 100 })
        );
        assert_eq!(with(&[0xff; 4], 100).head(), Err(FrameError::Negative { len: -1 }));
    }

    #[test]
    fn another_protocol_is_named() {
        let hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
        assert_eq!(with(&hello, 100 << 20).head(), Err(FrameError::Tls));
        assert_eq!(with(b"GET / HTTP/1.1\r\n", 100 << 20).head(), Err(FrameError::Http));
    }

    #[test]
    fn an_announced_length_does_not_grow_the_buffer_beyond_the_trusted_length() {
        let mut inbound = with(&(100 * 1024 * 1024_i32).to_be_bytes(), 200 << 20);
        inbound.reserve();
        assert!(inbound.buffer.capacity() <= 2 * PREALLOCATE_MAX, "{}", inbound.buffer.capacity());
    }
}
