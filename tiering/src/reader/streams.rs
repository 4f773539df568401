//! Streams the rest of a segment with one request, if the store is faster than the readers.
//!
//! For such a store, a request per block costs more than the bytes do, and some stores use zero-copy only for
//! whole objects. With any other store, concurrent requests give more throughput.
//!
//! This module assigns blocks to open streams, and detects when streaming does not pay. It never retries: a
//! block that a stream does not deliver is fetched separately. Invariant: a stream reads only the blocks that
//! were requested.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_tiering_model::ObjectKind;
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

use super::ReaderInner;
use super::block_cache::Block;
use super::blocks::{self, RangeRequest};
use super::layout::SegmentLayout;

/// The throughput that a stream must reach: about what a consumer reads from one partition. Cloud stores
/// deliver a fifth of it.
const BYTES_PER_SECOND_MIN: f64 = 500e6;
/// How far a stream may lag behind that rate at its start, and at most after it was ahead.
const SLACK_FIRST: Duration = Duration::from_millis(25);
const SLACK_MAX: Duration = Duration::from_millis(100);
/// How long a stream waits for the next block request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// No stream starts for this long after one was abandoned, which wastes its connection and the data in
/// flight.
const COOLDOWN: Duration = Duration::from_secs(30);

/// A request to a stream for one block.
#[derive(Debug)]
struct BlockRequest {
    range: Range<u64>,
    done: oneshot::Sender<Block>,
}

/// The open streams.
#[derive(Debug, Default)]
pub(super) struct SegmentStreams(Mutex<StreamsState>);

#[derive(Debug, Default)]
struct StreamsState {
    open: Vec<OpenStream>,
    cooldown_until: MonoTime,
}

#[derive(Debug)]
struct OpenStream {
    segment: Uuid,
    /// The end position of the blocks requested so far.
    next: u64,
    requests: UnboundedSender<BlockRequest>,
}

impl SegmentStreams {
    /// Requests a block from the stream that reaches it next, or from a new stream. If there is no stream, or
    /// it ends without the block, the channel closes without a value.
    pub(super) fn request_block(
        inner: &Arc<ReaderInner>,
        layout: &Arc<SegmentLayout>,
        range: Range<u64>,
    ) -> oneshot::Receiver<Block> {
        let (done, block) = oneshot::channel();
        let (segment, limit) = (layout.segment.id, inner.downloader.streams_max());
        if limit == 0
            || layout.encoding.is_some()
            || inner.cache.range(segment, range.start).is_some()
        {
            return block;
        }
        let mut state = inner.streams.0.lock();
        state.open.retain(|stream| !stream.requests.is_closed());
        let (in_cooldown, count) =
            (inner.downloader.now() < state.cooldown_until, state.open.len());
        let continues_here =
            |stream: &&mut OpenStream| (stream.segment, stream.next) == (segment, range.start);
        if let Some(stream) = state.open.iter_mut().find(continues_here) {
            stream.next = range.end;
            let _ended = stream.requests.send(BlockRequest { range, done });
        } else if !in_cooldown && count < limit && range.end < layout.segment.bytes {
            let (requests, queue) = mpsc::unbounded_channel();
            state.open.push(OpenStream { segment, next: range.end, requests });
            tokio::spawn(preemptible(run_stream(
                Arc::clone(inner),
                Arc::clone(layout),
                BlockRequest { range, done },
                queue,
            )));
        }
        block
    }

    fn start_cooldown(&self, now: MonoTime) {
        self.0.lock().cooldown_until = now.plus(COOLDOWN);
    }
}

/// Delivers requested blocks until the segment ends, or the stream fails, lags or becomes idle.
async fn run_stream(
    inner: Arc<ReaderInner>,
    layout: Arc<SegmentLayout>,
    mut wanted: BlockRequest,
    mut queue: UnboundedReceiver<BlockRequest>,
) {
    let (downloader, size) = (&inner.downloader, layout.segment.bytes);
    let name = layout.segment.name(ObjectKind::Log);
    let (mut request, mut slack) = (RangeRequest::up_to(&name, size), SLACK_FIRST);
    loop {
        let (BlockRequest { range, done }, started) = (wanted, downloader.now());
        let allowed =
            Duration::from_secs_f64((range.end - range.start) as f64 / BYTES_PER_SECOND_MIN);
        let (due, is_last) = (started.plus(slack + allowed), range.end >= size);
        let mut download = pin!(blocks::fetch_from_stream(&inner, &layout, &mut request, range));
        let block = tokio::select! {
            biased;
            block = &mut download => block,
            () = downloader.sleep_until(due) => {
                // The queued blocks arrive sooner with their own requests.
                inner.streams.start_cooldown(due);
                queue.close();
                while queue.try_recv().is_ok() {}
                download.await
            }
        };
        let Some(block) = block else { break };
        let now = downloader.now();
        inner.read_ahead.record_latency(now.since(started));
        let _unsent = done.send(block);
        if is_last {
            return;
        }
        slack = due.since(now).min(SLACK_MAX);
        wanted = tokio::select! {
            biased;
            next = queue.recv() => match next {
                Some(next) => next,
                None => break,
            },
            () = downloader.sleep_until(now.plus(IDLE_TIMEOUT)) => break,
        };
    }
    inner.streams.start_cooldown(downloader.now());
}
