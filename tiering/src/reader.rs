//! Reads records from remote segments, with read-ahead, and finds offsets by timestamp.
//!
//! ```text
//!   offset ──> segment list ──> segment ──> layout (its indexes) ──> block of whole batches ──> socket
//!              in memory                    in memory                on disk, up to a limit
//! ```
//!
//! Implements the read path and its deadline, and never changes the store.
//! Invariants: a download continues after the fetch that started it times out, so that the next fetch finds
//! the data; concurrent readers share one download; only complete, validated data is returned.

mod block_cache;
mod block_writer;
mod blocks;
mod deleted_blocks;
mod downloader;
mod error;
mod layout;
mod lru;
mod read_ahead;
mod segment_lookup;
mod single_flight;
mod streams;
mod timestamps;
mod transactions;
mod verified_file;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use ottla_object_store::ObjectStore;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::memory::{MemoryBudget, Purpose};
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{MonoTime, Offset, PartitionId, Timestamp, Uuid};
use ottla_replication::partition::{Isolation, Partition, ReadPlan, TimeSearches};
use ottla_storage::fs::FileSystem;
use ottla_storage::{AbortedTxn, LogRead, LogSlice, MinOneBatch, TimestampedOffset};
use ottla_tiering_model::{ListId, Segment};
use tokio::sync::Semaphore;

use crate::stats::ThrottleStats;
use block_cache::{Block, BlockCache, BlockId};
use blocks::{BatchRange, ChunkCache, Wanted};
use downloader::Downloader;
pub use error::RemoteReadError;
use layout::SegmentLayout;
use lru::LruCache;
use read_ahead::{PrefetchPlan, ReadAhead};
use segment_lookup::{ListCache, RemoteLog};
use single_flight::{SharedFetch, SingleFlight};
use streams::SegmentStreams;

/// Reads from tiered storage for all partitions of this broker. Clones share their state.
#[derive(Clone, Debug)]
pub struct RemoteReader(Arc<ReaderInner>);

/// The constructor arguments of a [`RemoteReader`].
#[derive(Debug)]
pub struct RemoteReaderParts {
    pub store: Arc<dyn ObjectStore>,
    pub clock: Clock,
    pub host: Host,
    pub config: Arc<LiveConfig>,
    pub files: Arc<dyn FileSystem>,
    pub memory: MemoryBudget,
    /// The block cache's exclusive directory. It is emptied at startup.
    pub cache_dir: PathBuf,
}

/// The result of a remote read.
#[derive(Debug)]
pub struct RemoteRead {
    pub read: LogRead,
    /// Set for [`Isolation::ReadCommitted`] only.
    pub aborted: Option<Vec<AbortedTxn>>,
    /// The deadline passed before anything was read. The download continues for the next fetch.
    pub is_timed_out: bool,
}

/// What ends a read before it has all its bytes.
#[derive(Clone, Copy, Debug)]
struct ReadEnd {
    /// From then on, a read that has records begins no further block.
    enough_at: Option<MonoTime>,
    /// No batch may reach this offset.
    bound: Offset,
}

impl ReadEnd {
    const NONE: Self = Self { enough_at: None, bound: Offset(i64::MAX) };
}

#[derive(Debug)]
struct ReaderInner {
    downloader: Downloader,
    host: Host,
    memory: MemoryBudget,
    cache: Arc<BlockCache>,
    lists: ListCache,
    layouts: LruCache<Uuid, Arc<SegmentLayout>>,
    layout_fetches: SingleFlight<Uuid, Arc<SegmentLayout>>,
    block_fetches: SingleFlight<BlockId, Block>,
    chunk_fetches: SingleFlight<(Uuid, u32), Bytes>,
    decoded_chunks: ChunkCache,
    origins: deleted_blocks::Origins,
    read_ahead: ReadAhead,
    streams: SegmentStreams,
    searches: Semaphore,
}

impl RemoteReader {
    /// Blocks on disk I/O.
    ///
    /// # Errors
    /// The cache directory cannot be created or emptied.
    pub fn new(parts: RemoteReaderParts) -> io::Result<Self> {
        let RemoteReaderParts { store, clock, host, config, files, memory, cache_dir } = parts;
        let caches = memory.pool(Purpose::RemoteCache);
        let bytes_max = config.get().broker.remote.cache.bytes_max.0;
        Ok(Self(Arc::new(ReaderInner {
            downloader: Downloader::new(store, clock, config, memory.pool(Purpose::Downloads)),
            host,
            cache: Arc::new(BlockCache::new(files, cache_dir, bytes_max)?),
            lists: ListCache::new(caches),
            layouts: LruCache::new(caches, lru::LAYOUTS),
            layout_fetches: SingleFlight::default(),
            block_fetches: SingleFlight::default(),
            chunk_fetches: SingleFlight::default(),
            decoded_chunks: LruCache::new(caches, lru::CHUNKS),
            origins: deleted_blocks::Origins::default(),
            read_ahead: ReadAhead::default(),
            streams: SegmentStreams::default(),
            memory,
            searches: Semaphore::new(timestamps::SEARCHES_MAX),
        })))
    }

    /// Why a block could not be cached, if that has happened since the last call.
    #[must_use]
    pub fn take_cache_error(&self) -> Option<String> {
        self.0.cache.take_write_error()
    }

    /// Reads batches starting with the one that contains `plan.from`, as [`Partition::read`] does for local
    /// records.
    ///
    /// # Errors
    /// The offset is not in the store, or the store failed for longer than the retry timeout.
    pub async fn read(
        &self,
        partition: &Partition,
        plan: ReadPlan,
        deadline: MonoTime,
    ) -> Result<RemoteRead, RemoteReadError> {
        let remote = RemoteLog::from_partition(partition)?;
        if plan.from < remote.start || plan.from >= remote.uploaded {
            return Err(RemoteReadError::OutOfRange {
                offset: plan.from,
                start: remote.start,
                end: remote.uploaded,
            });
        }
        // The deadline discards all that was read, so a read that has records ends well before it.
        let now = self.0.downloader.now();
        let enough_at = Some(now.plus(deadline.since(now) / 4));
        // A lagging replica may know of uploads whose transactions it has not seen end.
        let bound = match plan.isolation {
            Isolation::ReadCommitted => partition.watermarks().last_stable,
            _ => ReadEnd::NONE.bound,
        };
        let reading = async {
            let read = self.0.read(&remote, &plan, ReadEnd { enough_at, bound }).await?;
            let aborted = match plan.isolation {
                Isolation::ReadCommitted => {
                    let local = |from, upto| transactions::local_aborted(partition, from, upto);
                    let range = plan.from..read.next_offset;
                    Some(
                        self.0
                            .aborted(remote, range, local, || RemoteLog::from_partition(partition))
                            .await?,
                    )
                }
                _ => None,
            };
            Ok(RemoteRead { read, aborted, is_timed_out: false })
        };
        tokio::select! {
            biased;
            read = reading => read,
            () = self.0.downloader.sleep_until(deadline) => {
                let aborted = (plan.isolation == Isolation::ReadCommitted).then(Vec::new);
                Ok(RemoteRead { read: empty_read(plan.from), aborted, is_timed_out: true })
            }
        }
    }

    /// Finds the first record at or after `time`, in either tier.
    ///
    /// # Errors
    /// [`RemoteReadError::Timeout`], or as [`Self::read`].
    pub async fn offset_for_time(
        &self,
        partition: &Partition,
        time: Timestamp,
        deadline: MonoTime,
        searches: &TimeSearches,
    ) -> Result<Option<TimestampedOffset>, RemoteReadError> {
        let disk = timestamps::local_offset_for_time(partition, time, searches);
        let lookup = self
            .0
            .offset_for_time(time, searches.pool(), disk, || RemoteLog::from_partition(partition));
        tokio::select! {
            biased;
            found = lookup => found,
            () = self.0.downloader.sleep_until(deadline) => Err(RemoteReadError::Timeout),
        }
    }

    /// The first batch in `offsets` according to `list`, which need not be the partition's current list.
    pub(crate) async fn first_batch(
        &self,
        (topic_id, partition): (Uuid, PartitionId),
        list: ListId,
        offsets: Range<Offset>,
    ) -> Result<LogRead, RemoteReadError> {
        let Range { start, end: uploaded } = offsets;
        let remote = RemoteLog { topic_id, partition, start, uploaded, list: Some(list) };
        let (isolation, min_one) = (Isolation::ReadUncommitted, MinOneBatch::Yes);
        let plan = ReadPlan { from: start, bytes_max: 1, isolation, min_one };
        self.0.read(&remote, &plan, ReadEnd::NONE).await
    }

    /// Gives back the memory of the caches that other pools now need.
    pub fn shrink_caches(&self) {
        self.0.lists.shrink();
        self.0.layouts.shrink();
        self.0.decoded_chunks.shrink();
    }

    pub(crate) fn memory(&self) -> &MemoryBudget {
        &self.0.memory
    }

    /// The number of store requests that are in flight or waiting for a permit.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.0.downloader.requests()
    }

    /// How long the rate limit has delayed reads.
    #[must_use]
    pub fn throttled(&self) -> ThrottleStats {
        self.0.downloader.throttled()
    }
}

const fn empty_read(at: Offset) -> LogRead {
    LogRead { slices: Vec::new(), first_offset: at, next_offset: at, bytes: 0 }
}

impl ReaderInner {
    async fn read(
        self: &Arc<Self>,
        remote: &RemoteLog,
        plan: &ReadPlan,
        ReadEnd { enough_at, bound }: ReadEnd,
    ) -> Result<LogRead, RemoteReadError> {
        let reader_key = (remote.topic_id, remote.partition, plan.from);
        let is_miss = !self.is_cached(remote, plan.from);
        let now = self.downloader.now();
        let fetching = self.read_ahead.plan(reader_key, is_miss, self.cache.bytes_max(), now);
        if fetching.ahead > 0 {
            tokio::spawn(preemptible(Arc::clone(self).prefetch(*remote, plan.from, fetching)));
        }
        let mut read = empty_read(plan.from);
        while read.next_offset < remote.uploaded.min(bound) {
            let (at, remaining) = (read.next_offset, plan.bytes_max.saturating_sub(read.bytes));
            // A read that already has data does not wait for more.
            let is_late = enough_at.is_some_and(|time| self.downloader.now() >= time);
            if !read.is_empty() && (remaining == 0 || is_late || !self.is_cached(remote, at)) {
                break;
            }
            let Some(segment) = self.segment(remote, at).await? else { break };
            if segment.from >= remote.uploaded {
                // A newer list, whose earlier segments have expired.
                break;
            }
            let end = segment.to;
            let min_one = if read.is_empty() { plan.min_one } else { MinOneBatch::No };
            let wanted = Wanted { bytes_max: remaining, min_one, bound };
            let Some((batches, found)) =
                self.read_segment(segment, at, wanted, fetching.block_bytes).await?
            else {
                read.next_offset = end.min(bound);
                continue;
            };
            if found.bytes == 0 {
                break;
            }
            if read.is_empty() {
                read.first_offset = found.first_offset;
            }
            read.bytes += found.bytes;
            read.next_offset = found.next_offset;
            read.slices.push(batches);
        }
        self.read_ahead.advance(reader_key, read.next_offset, read.bytes, self.downloader.now());
        Ok(read)
    }

    /// Whether the record at `from` can be read without a store request.
    fn is_cached(&self, remote: &RemoteLog, from: Offset) -> bool {
        let layout =
            self.cached_segment(remote, from).and_then(|segment| self.layouts.get(&segment.id));
        layout.is_some_and(|layout| {
            self.cache.range(layout.segment.id, layout.position_of(from)).is_some()
        })
    }

    /// Reads batches from one segment.
    async fn read_segment(
        self: &Arc<Self>,
        segment: Segment,
        from: Offset,
        wanted: Wanted,
        block_bytes: u64,
    ) -> Result<Option<(LogSlice, BatchRange)>, RemoteReadError> {
        let layout = self.layout(segment).await?;
        let (id, mut position) = (layout.segment.id, layout.position_of(from));
        let mut may_retry = true;
        loop {
            let layout_ref = Arc::clone(&layout);
            let scan = move |block: Block| {
                let found =
                    blocks::read_batches(&block, &layout_ref.segment, position, from, wanted);
                (block, found)
            };
            // Switching to a disk thread is slow. So an open block is searched inline, like a local log, and
            // any other cached block is opened and searched in one switch.
            let (cache, search) = (Arc::clone(&self.cache), scan.clone());
            let cached = match self.cache.get_if_open(id, position) {
                Some(block) => Some(search(block)),
                None => {
                    self.host.run_blocking(move || cache.open(id, position).map(search)).await?
                }
            };
            let (block, found) = match cached {
                Some(scanned) => scanned,
                None => {
                    let block = match self.block_in_flight(id, position) {
                        Some((_, in_flight)) => in_flight,
                        None => match layout.block_range(position, block_bytes) {
                            Some(range) => self.fetch_sequential(&layout, range),
                            None => return Ok(None),
                        },
                    };
                    let block = block.await?;
                    self.host.run_blocking(move || scan(block)).await?
                }
            };
            let start = block.range.start;
            let found = match found {
                Ok(found) => found,
                Err(error) => {
                    self.evict_damaged((id, start), error, &mut may_retry).await?;
                    continue;
                }
            };
            let Some((batches, found)) = found else {
                position = block.range.end;
                layout.record_position(from, position);
                continue;
            };
            if found.is_end {
                self.cache.mark_consumed(id, start);
            }
            return Ok(Some((batches, found)));
        }
    }

    /// Evicts a damaged or unreadable block, so that it is downloaded again. Fails the second time.
    async fn evict_damaged(
        &self,
        (segment, start): (Uuid, u64),
        error: io::Error,
        may_retry: &mut bool,
    ) -> Result<(), RemoteReadError> {
        let (cache, error) = (Arc::clone(&self.cache), RemoteReadError::disk(error));
        self.downloader.warn(&error);
        self.host.run_blocking(move || cache.evict(segment, start)).await?;
        if std::mem::take(may_retry) { Ok(()) } else { Err(error) }
    }

    async fn layout(
        self: &Arc<Self>,
        segment: Segment,
    ) -> Result<Arc<SegmentLayout>, RemoteReadError> {
        match self.layouts.get(&segment.id) {
            Some(layout) => Ok(layout),
            None => self.fetch_layout(segment).await,
        }
    }

    /// Starts fetching a layout, or joins the fetch in flight.
    fn fetch_layout(self: &Arc<Self>, segment: Segment) -> SharedFetch<Arc<SegmentLayout>> {
        let (id, inner) = (segment.id, Arc::clone(self));
        self.layout_fetches.fetch(id, blocks::load_layout(inner, segment))
    }

    /// The block with the batch at `position`; `None` past the last batch.
    async fn block(
        self: &Arc<Self>,
        layout: &Arc<SegmentLayout>,
        position: u64,
        bytes: u64,
    ) -> Result<Option<Block>, RemoteReadError> {
        let (cache, segment) = (Arc::clone(&self.cache), layout.segment.id);
        if let Some(block) = self.host.run_blocking(move || cache.open(segment, position)).await? {
            return Ok(Some(block));
        }
        match layout.block_range(position, bytes) {
            Some(range) => self.fetch(layout, range).await.map(Some),
            None => Ok(None),
        }
    }

    /// The in-flight block that contains this byte, and its range.
    fn block_in_flight(
        &self,
        segment: Uuid,
        position: u64,
    ) -> Option<(Range<u64>, SharedFetch<Block>)> {
        let has = |id: &BlockId| id.segment == segment && id.range.contains(&position);
        self.block_fetches.find(has).map(|(id, in_flight)| (id.range, in_flight))
    }

    /// Starts fetching a block, or joins the fetch in flight.
    fn fetch(
        self: &Arc<Self>,
        layout: &Arc<SegmentLayout>,
        range: Range<u64>,
    ) -> SharedFetch<Block> {
        let id = BlockId { segment: layout.segment.id, range: range.clone() };
        self.block_fetches.fetch(id, blocks::fetch(Arc::clone(self), Arc::clone(layout), range))
    }

    /// Fetches a block for a reader that will also need the next one.
    fn fetch_sequential(
        self: &Arc<Self>,
        layout: &Arc<SegmentLayout>,
        range: Range<u64>,
    ) -> SharedFetch<Block> {
        let id = BlockId { segment: layout.segment.id, range: range.clone() };
        self.block_fetches.fetch_with(id, || {
            let streamed = SegmentStreams::request_block(self, layout, range.clone());
            let fallback = blocks::fetch(Arc::clone(self), Arc::clone(layout), range);
            streamed.or_else(|_| fallback)
        })
    }

    /// Starts fetching the blocks that a reader needs now and next, also from later segments.
    async fn prefetch(self: Arc<Self>, remote: RemoteLog, from: Offset, plan: PrefetchPlan) {
        if let Err(error) = self.try_prefetch(&remote, from, plan).await {
            tracing::debug!(%error, "cannot prefetch from tiered storage");
        }
    }

    /// Fetches layouts concurrently. For many small segments, fetching them in sequence would take longer
    /// than the records.
    async fn prefetch_layouts(
        self: &Arc<Self>,
        remote: &RemoteLog,
        mut from: Offset,
        plan: PrefetchPlan,
    ) -> Result<(), RemoteReadError> {
        let mut bytes = 0;
        while bytes <= plan.ahead && from < remote.uploaded {
            let Some(segment) = self.segment(remote, from).await? else { break };
            from = segment.to;
            bytes += segment.bytes.max(plan.block_bytes);
            if self.layouts.get(&segment.id).is_none() {
                // The fetch continues without a waiter.
                drop(self.fetch_layout(segment));
            }
        }
        Ok(())
    }

    async fn try_prefetch(
        self: &Arc<Self>,
        remote: &RemoteLog,
        mut from: Offset,
        plan: PrefetchPlan,
    ) -> Result<(), RemoteReadError> {
        self.prefetch_layouts(remote, from, plan).await?;
        let (mut covered, mut bytes) = (0, plan.block_bytes);
        while covered < plan.ahead && from < remote.uploaded {
            let Some(segment) = self.segment(remote, from).await? else { break };
            let layout = self.layout(segment).await?;
            let (id, mut position) = (layout.segment.id, layout.position_of(from));
            while covered < plan.ahead {
                let in_flight = || self.block_in_flight(id, position).map(|(range, _)| range);
                let end = match self.cache.range(id, position).or_else(in_flight) {
                    Some(range) => range.end,
                    None => {
                        let Some(range) = layout.block_range(position, bytes) else { break };
                        let is_ahead = covered > 0;
                        if is_ahead && !self.downloader.can_prefetch(self.block_fetches.in_flight())
                        {
                            return Ok(());
                        }
                        let end = range.end;
                        // The fetch continues without a waiter.
                        drop(self.fetch_sequential(&layout, range));
                        end
                    }
                };
                // There may be many small segments, so each counts as a full block, except the one being
                // read.
                let least = if covered > 0 { plan.block_bytes } else { 0 };
                covered += (end - position).max(least);
                (position, bytes) = (end, plan.next_block_bytes);
            }
            from = layout.segment.to;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
