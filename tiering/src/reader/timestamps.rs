//! Looks up offsets by timestamp across remote segments and the local log.
//!
//! A batch is read only if its header allows a match.

use std::io;
use std::sync::Arc;

use ottla_platform::memory::Pool;
use ottla_protocol::model::{Offset, Timestamp};
use ottla_replication::partition::{Partition, TimeSearches};
use ottla_storage::segment::scan::{BatchScan, read_frame};
use ottla_storage::{SearchMemory, TimestampedOffset};

use super::block_cache::Block;
use super::read_ahead::BLOCK_BYTES;
use super::segment_lookup::RemoteLog;
use super::{ReaderInner, RemoteReadError, Segment};

/// How many threads search cached blocks at a time.
pub(super) const SEARCHES_MAX: usize = 2;

impl ReaderInner {
    /// Finds the first record at or after `time`, in either tier. `disk` atomically returns the local start
    /// offset and the local match. So records that leave the disk afterwards are not missed: only older ones
    /// are searched in the store.
    pub(super) async fn offset_for_time(
        self: &Arc<Self>,
        time: Timestamp,
        pool: &Pool,
        disk: impl Future<Output = Result<(Offset, Option<TimestampedOffset>), RemoteReadError>>,
        remote: impl FnOnce() -> Result<RemoteLog, RemoteReadError>,
    ) -> Result<Option<TimestampedOffset>, RemoteReadError> {
        let (local_start, on_disk) = disk.await?;
        let found = self.remote_offset_for_time(&remote()?, time, local_start, pool).await?;
        Ok(found.or(on_disk))
    }

    /// Finds the first remote record at or after `time`, unless all candidate segments are also local.
    pub(super) async fn remote_offset_for_time(
        self: &Arc<Self>,
        remote: &RemoteLog,
        time: Timestamp,
        local_start: Offset,
        pool: &Pool,
    ) -> Result<Option<TimestampedOffset>, RemoteReadError> {
        let (mut from, mut may_retry) = (remote.start, true);
        while from < local_start {
            let Some(segment) = self.segment_for_time(remote, time, from).await? else { break };
            if segment.from >= local_start {
                break;
            }
            let (first, end) = (from.max(segment.from), segment.to);
            let layout = self.layout(segment).await?;
            let mut position = layout.position_of_time(time).max(layout.position_of(first));
            while let Some(block) = self.block(&layout, position, BLOCK_BYTES).await? {
                let (end, layout_ref) = (block.range.end, Arc::clone(&layout));
                let id = (layout.segment.id, block.range.start);
                let search = move |memory: &mut SearchMemory| {
                    find_in_block(&block, &layout_ref.segment, position, time, first, memory)
                };
                match self.run_search(pool, search).await? {
                    Ok(Some(found)) => return Ok(Some(found)),
                    Ok(None) => position = end,
                    Err(error) => self.evict_damaged(id, error, &mut may_retry).await?,
                }
            }
            from = end;
        }
        Ok(None)
    }

    /// Runs `search` on a blocking thread, and again if it lacked memory.
    async fn run_search<T: Send + 'static>(
        &self,
        pool: &Pool,
        mut search: impl Fn(&mut SearchMemory) -> T + Send + 'static,
    ) -> Result<T, RemoteReadError> {
        let _permit = self.searches.acquire().await;
        let mut memory = SearchMemory::new(pool);
        loop {
            let found;
            (found, memory, search) =
                self.host.run_blocking(move || (search(&mut memory), memory, search)).await?;
            if !memory.must_repeat().await {
                return Ok(found);
            }
        }
    }
}

/// The local start offset, and the first local record at or after `time`.
pub(super) async fn local_offset_for_time(
    partition: &Partition,
    time: Timestamp,
    searches: &TimeSearches,
) -> Result<(Offset, Option<TimestampedOffset>), RemoteReadError> {
    let search = |memory: &mut SearchMemory| {
        partition.inspect_in_steps(|log, marks| {
            Ok((marks.local_start, log.search_timestamp(time, memory)?))
        })?
    };
    Ok(searches.run(partition, search).await?)
}

fn find_in_block(
    block: &Block,
    segment: &Segment,
    position: u64,
    time: Timestamp,
    first: Offset,
    memory: &mut SearchMemory,
) -> io::Result<Option<TimestampedOffset>> {
    let len = block.range.end - block.range.start;
    let start = position.saturating_sub(block.range.start);
    let mut scan = BatchScan::new(Arc::clone(&block.file), start..len, segment.base);
    while let Some(frame) = scan.advance().map_err(io::Error::other)? {
        let header = &frame.header;
        let may_have = header.records_count > 0 && header.max_timestamp >= time;
        if may_have
            && header.last_offset() >= first
            && let Some((offset, timestamp)) =
                memory.find(header, &read_frame(&*block.file, &frame)?, time, first)
        {
            return Ok(Some(TimestampedOffset {
                offset,
                timestamp,
                leader_epoch: header.leader_epoch,
            }));
        }
    }
    Ok(None)
}
