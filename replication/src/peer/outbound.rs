//! The bounded send queue of one peer connection.
//!
//! Frames of all groups accumulate while a write is in progress, and leave in one vectored write. A busy
//! connection first lets the thread run its other ready tasks, which add their frames. No frame waits for
//! work that has not arrived yet. Frame contents are opaque here.
//!
//! Large appends leave by self-clocked fair queuing: each group gets the same share of bytes, and one that
//! sends less than its share does not wait behind the others' backlog.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::sync::Arc;

use crate::executor::inline_scope;
use crate::wire::frame::OutFrame;
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::memory::SendReservation;
use super::traffic::TrafficCounters;

/// The bytes taken from the queue for one round of writing, which bounds the wait of an urgent frame.
const ROUND_BYTES: usize = 256 * 1024;
/// With this many unanswered requests a connection is busy.
const BUSY_REQUESTS: usize = 3;
/// Tags of the fair queue start above all other correlation ids.
const FIRST_TAG: u64 = 1 << 62;
/// The maximum number of buffers in one vectored write.
const IO_SLICES_MAX: usize = 128;

#[derive(Debug)]
struct Queued {
    frame: OutFrame,
    held: Held,
}

/// What a frame holds until it is written.
#[derive(Debug, Default)]
pub(crate) struct Held {
    pub(crate) _permit: Option<QueuePermit>,
    pub(crate) _memory: Option<SendReservation>,
}

#[derive(Debug, Default)]
struct Queues {
    urgent: VecDeque<Queued>,
    normal: VecDeque<Queued>,
    /// Frames by their tag, which is their finish time in bytes.
    fair: BTreeMap<u64, Queued>,
    /// The tag of the last frame that left `fair`.
    virtual_time: u64,
}

impl Queues {
    fn pop(&mut self) -> Option<Queued> {
        self.urgent.pop_front().or_else(|| self.normal.pop_front()).or_else(|| {
            let (tag, queued) = self.fair.pop_first()?;
            self.virtual_time = tag;
            Some(queued)
        })
    }
}

/// The send queue.
#[derive(Debug)]
pub(crate) struct Outbound {
    queue: Mutex<Queues>,
    ready: Notify,
    reserve: Arc<Semaphore>,
    bytes_max: usize,
    counters: Option<Arc<TrafficCounters>>,
}

/// Queue capacity for a frame, released on drop. A request holds it until its response arrives. That also
/// bounds the peer's unprocessed requests, so the peer never has to stop reading.
pub(crate) type QueuePermit = OwnedSemaphorePermit;

/// The connection has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Closed;

impl Outbound {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let bytes_max = bytes_max.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Self {
            queue: Mutex::default(),
            ready: Notify::new(),
            reserve: Arc::new(Semaphore::new(bytes_max)),
            bytes_max,
            counters: None,
        }
    }

    /// Counts sent frames in `counters`.
    pub(crate) fn with_counters(self, counters: &Arc<TrafficCounters>) -> Self {
        Self { counters: Some(Arc::clone(counters)), ..self }
    }

    /// Waits, in FIFO order, for `bytes` of capacity. A frame larger than the whole limit is sent alone.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<QueuePermit, Closed> {
        let bytes = bytes.clamp(1, self.bytes_max);
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        Arc::clone(&self.reserve).acquire_many_owned(permits).await.map_err(|_| Closed)
    }

    /// Queues a frame behind the others.
    pub(crate) fn push(&self, frame: OutFrame, held: Held) {
        self.queue.lock().normal.push_back(Queued { frame, held });
        self.ready.notify_one();
    }

    /// Queues a small frame ahead of all others. Used for heartbeats and votes.
    pub(crate) fn push_urgent(&self, frame: OutFrame) {
        self.queue.lock().urgent.push_back(Queued { frame, held: Held::default() });
        self.ready.notify_one();
    }

    /// Queues a frame that is bounded elsewhere: a request that holds its permit until the response, or a
    /// response, which is bounded by the requests.
    pub(crate) fn push_bounded(&self, frame: OutFrame) {
        self.push(frame, Held::default());
    }

    /// As [`Self::push`], in the fair queue. `after` is the tag of the group's previous frame.
    /// `build` gets the new tag. Tags are unique and rise in the order of sending, so they serve as
    /// correlation ids.
    pub(crate) fn push_fair<T, E>(
        &self,
        after: u64,
        bytes: usize,
        held: Held,
        build: impl FnOnce(u64) -> Result<(OutFrame, T), E>,
    ) -> Result<T, E> {
        let mut queue = self.queue.lock();
        let mut tag = after.max(queue.virtual_time).max(FIRST_TAG) + bytes.max(1) as u64;
        while queue.fair.contains_key(&tag) {
            tag += 1;
        }
        let (frame, result) = build(tag)?;
        queue.fair.insert(tag, Queued { frame, held });
        drop(queue);
        self.ready.notify_one();
        Ok(result)
    }

    /// The capacity that permits hold.
    pub(crate) fn reserved(&self) -> usize {
        self.bytes_max - self.reserve.available_permits()
    }

    /// Fails all waits for capacity, and frees the unsent frames.
    pub(crate) fn close(&self) {
        self.reserve.close();
        // Dropped without the lock, because that wakes senders.
        let _unsent = std::mem::take(&mut *self.queue.lock());
    }

    fn take_write_batch(&self, sequence: &mut u32, buffers: &mut VecDeque<Bytes>) -> Vec<Held> {
        let mut queue = self.queue.lock();
        let (mut frames, mut bytes, mut held) = (0, 0, Vec::new());
        while bytes < ROUND_BYTES {
            let Some(queued) = queue.pop() else { break };
            frames += 1;
            bytes += queued.frame.size();
            held.push(queued.held);
            buffers.extend(queued.frame.into_buffers(*sequence));
            *sequence = sequence.wrapping_add(1);
        }
        if let Some(counters) = &self.counters {
            counters.record_sent(frames, bytes);
        }
        held
    }

    /// Writes queued frames until the stream fails. `sequence` is that of the next frame, and `unanswered`
    /// counts the connection's requests in progress.
    pub(crate) async fn write<W: AsyncWrite + Unpin>(
        &self,
        stream: &mut W,
        mut sequence: u32,
        unanswered: impl Fn() -> usize,
    ) -> io::Result<()> {
        let mut buffers = VecDeque::new();
        loop {
            let held = self.take_write_batch(&mut sequence, &mut buffers);
            if buffers.is_empty() {
                self.ready.notified().await;
                if unanswered() >= BUSY_REQUESTS {
                    inline_scope::yield_now().await;
                }
                continue;
            }
            write_all(stream, &mut buffers).await?;
            stream.flush().await?;
            drop(held);
        }
    }
}

/// Writes all buffers with vectored writes.
pub(crate) async fn write_all<W: AsyncWrite + Unpin>(
    stream: &mut W,
    buffers: &mut VecDeque<Bytes>,
) -> io::Result<()> {
    while !buffers.is_empty() {
        let written = {
            let mut slices = [IoSlice::new(&[]); IO_SLICES_MAX];
            let mut count = 0;
            for (slice, buffer) in slices.iter_mut().zip(&*buffers) {
                *slice = IoSlice::new(buffer);
                count += 1;
            }
            stream.write_vectored(slices.get(..count).unwrap_or_default()).await?
        };
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        advance(buffers, written);
    }
    Ok(())
}

fn advance(buffers: &mut VecDeque<Bytes>, mut written: usize) {
    while let Some(first) = buffers.front_mut() {
        if first.len() > written {
            first.advance(written);
            return;
        }
        written -= first.len();
        buffers.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::frame::{FrameKind, FrameReader};

    fn frame(correlation: u64, payload: &[u8]) -> OutFrame {
        let payload = vec![Bytes::copy_from_slice(payload)];
        OutFrame::new(FrameKind::Append, correlation, OutFrame::buffer(), payload)
    }

    #[tokio::test]
    async fn frames_are_batched_and_urgent_ones_go_first() {
        let (mut ours, mut theirs) = tokio::io::duplex(64);
        let out = Outbound::new(1_000_000);
        for correlation in 1..=200 {
            let frame = frame(correlation, &[correlation as u8; 100]);
            let permit = out.reserve(frame.size()).await.unwrap();
            out.push(frame, Held { _permit: Some(permit), _memory: None });
        }
        out.push_urgent(frame(999, b""));
        let read = async {
            let mut reader = FrameReader::new(1 << 20);
            let mut seen = Vec::new();
            while seen.len() < 201 {
                let frame = reader.next(&mut theirs, || {}).await.unwrap();
                assert!(frame.payload.iter().all(|byte| *byte == frame.correlation as u8));
                seen.push(frame.correlation);
            }
            seen
        };
        let seen = tokio::select! {
            seen = read => seen,
            error = out.write(&mut ours, 0, || 0) => panic!("{error:?}"),
        };
        assert_eq!(seen, [vec![999], (1..=200).collect()].concat());
    }

    #[tokio::test]
    async fn only_a_busy_connection_waits_for_the_other_ready_tasks() {
        for (unanswered, expected) in [(BUSY_REQUESTS - 1, 1), (BUSY_REQUESTS, 0)] {
            let counters = Arc::default();
            let (out, mut sink) = (Outbound::new(1).with_counters(&counters), tokio::io::sink());
            let mut writing = std::pin::pin!(out.write(&mut sink, 0, || unanswered));
            assert!(futures_util::poll!(&mut writing).is_pending());
            out.push_bounded(frame(1, b""));
            assert!(futures_util::poll!(&mut writing).is_pending());
            assert_eq!(counters.snapshot().requests, expected);
            out.push_bounded(frame(2, b""));
            assert!(futures_util::poll!(&mut writing).is_pending());
            assert_eq!(counters.snapshot().requests, 2);
        }
    }

    #[tokio::test]
    async fn a_full_queue_blocks_senders_until_a_write() {
        let out = Outbound::new(500);
        let large = frame(1, &[0; 10_000]);
        let permit = out.reserve(large.size()).await.unwrap();
        out.push(large, Held { _permit: Some(permit), _memory: None });
        let mut sink = tokio::io::sink();
        let taken = {
            let mut waiting = std::pin::pin!(out.reserve(1));
            assert!(futures_util::poll!(waiting.as_mut()).is_pending());
            tokio::select! {
                biased;
                taken = waiting => taken,
                error = out.write(&mut sink, 0, || 0) => panic!("{error:?}"),
            }
        };
        assert!(taken.is_ok());
        let mut second = std::pin::pin!(out.reserve(500));
        assert!(futures_util::poll!(second.as_mut()).is_pending());
        out.close();
        assert_eq!(second.await.err(), Some(Closed));
    }
}
