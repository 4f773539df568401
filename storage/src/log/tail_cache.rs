//! The tail cache: keeps a log's most recent batches in memory, so that readers at the tail need no file I/O.
//!
//! A large batch shares the buffer of its produce request. A batch that is small, or much smaller than its
//! request frame, is copied into a shared chunk. This avoids pinning the whole frame, and a read of 100 small
//! batches gets one slice instead of 200. The cache does not interpret offsets or access files.
//!
//! Invariants: the cached batches are a contiguous suffix of the log. A buffer stays charged to the pool
//! until its last slice is dropped, also after its eviction.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};
use ottla_memory::{Pool, Reservation};
use ottla_protocol::model::Offset;
use ottla_protocol::records::BatchHeader;
use parking_lot::Mutex;

use super::{LogRead, LogSlice, MinOneBatch};

/// Batches below this size are copied.
const COPY_BELOW: usize = 4 * 1024;
/// A batch is also copied if its frame is more than this many times its size.
const PINNED_PER_BYTE: usize = 4;
const CHUNK_MIN: usize = 2 * 1024;
const CHUNK_MAX: usize = 64 * 1024;
/// The allocations that describe a frozen chunk.
const CHUNK_OVERHEAD: usize = 96;

/// The memory budget shared by the tail caches of all logs.
#[derive(Debug)]
pub struct TailBudget {
    pool: Pool,
    per_log: u64,
    /// The non-empty caches, in the order in which they were filled.
    holders: Mutex<VecDeque<Weak<Mutex<Tail>>>>,
}

impl TailBudget {
    pub(crate) fn new(pool: Pool) -> Self {
        let total = pool.limits().maximum as u64;
        Self { pool, per_log: (total / 8).max(1 << 20).min(total), holders: Mutex::default() }
    }

    fn is_exceeded(&self) -> bool {
        let usage = self.pool.usage();
        usage.used > usage.capacity
    }

    /// Bytes held now.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.pool.usage().used as u64
    }

    /// Gives back the memory that other pools now need.
    pub fn shrink(&self) {
        self.evict_others(None);
    }

    /// Clears the caches of other logs until usage is within the budget.
    fn evict_others(&self, own: Option<&Arc<Mutex<Tail>>>) {
        // Locked caches are skipped, so limit the attempts.
        let holders = self.holders.lock().len();
        for _ in 0..holders {
            if !self.is_exceeded() {
                return;
            }
            let Some(holder) = self.holders.lock().pop_front() else { return };
            let Some(tail) = holder.upgrade() else { continue };
            if own.is_none_or(|own| !Arc::ptr_eq(&tail, own))
                && let Some(mut other) = tail.try_lock()
            {
                other.clear();
                other.listed = false;
            } else {
                self.holders.lock().push_back(holder);
            }
        }
    }
}

/// The tail cache of one log.
#[derive(Debug)]
pub(crate) struct TailCache {
    budget: Arc<TailBudget>,
    tail: Arc<Mutex<Tail>>,
}

#[derive(Debug, Default)]
struct Tail {
    batches: VecDeque<CachedBatch>,
    /// Chunks that are complete, the first one having number `first_chunk`.
    chunks: VecDeque<Bytes>,
    first_chunk: u64,
    /// The chunk being filled; its number follows those of `chunks`.
    open: BytesMut,
    /// Shared by `open` and the chunks that were split from it.
    open_memory: Option<Arc<Reservation>>,
    /// For `batches` and `chunks` themselves, which outweigh tiny batches.
    index_memory: Option<Reservation>,
    /// For the limit per log: the batches' charges, and the free space of `open`.
    charged: u64,
    listed: bool,
}

struct FrozenChunk {
    bytes: BytesMut,
    _memory: Option<Arc<Reservation>>,
}

impl AsRef<[u8]> for FrozenChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[derive(Debug)]
struct CachedBatch {
    base: Offset,
    last: Offset,
    charge: u32,
    size: u32,
    body: Body,
}

#[derive(Debug)]
enum Body {
    Copied { chunk: u64, start: usize },
    Shared { head: Bytes, payload: Bytes },
}

/// A batch just appended: its header as written, its payload, and how much memory a slice of the
/// payload keeps alive.
#[derive(Debug)]
pub(crate) struct AppendedBatch<'a> {
    pub(crate) header: &'a BatchHeader,
    pub(crate) head: &'a [u8],
    pub(crate) payload: &'a Bytes,
    pub(crate) pinned: usize,
}

impl TailCache {
    pub(crate) fn new(budget: Arc<TailBudget>) -> Self {
        Self { budget, tail: Arc::default() }
    }

    /// Adds a batch, which must follow all cached batches.
    pub(crate) fn push(&self, batch: &AppendedBatch<'_>) {
        let mut tail = self.tail.lock();
        let before = tail.charged;
        tail.push(batch, &self.budget.pool);
        // Most small batches fit the open chunk, and need no look at the pool.
        let has_grown = tail.charge_index(&self.budget.pool) || tail.charged > before;
        while tail.charged > self.budget.per_log {
            tail.pop_front();
        }
        let list = !tail.listed && tail.charged > 0;
        tail.listed |= list;
        drop(tail);
        if list {
            self.budget.holders.lock().push_back(Arc::downgrade(&self.tail));
        }
        if has_grown && self.budget.is_exceeded() {
            self.budget.evict_others(Some(&self.tail));
            // Readers hold the rest of the pool.
            let mut tail = self.tail.lock();
            while !tail.batches.is_empty() && self.budget.is_exceeded() {
                tail.pop_front();
            }
        }
    }

    pub(crate) const fn budget(&self) -> &Arc<TailBudget> {
        &self.budget
    }

    pub(crate) fn clear(&self) {
        self.tail.lock().clear();
    }

    /// Serves a read from the cache. Returns `None` if `from` is not cached.
    pub(crate) fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Option<LogRead> {
        let mut tail = self.tail.lock();
        let index = tail.batches.partition_point(|batch| batch.last < from);
        let first = tail.batches.get(index)?;
        if first.base > from {
            return None;
        }
        let mut read = LogRead::empty(first.base);
        let mut count = 0;
        for batch in tail.batches.iter().skip(index) {
            let fits = read.bytes.saturating_add(batch.size) <= max_bytes
                || (count == 0 && min_one == MinOneBatch::Yes);
            if !fits || batch.last >= bound {
                break;
            }
            read.bytes += batch.size;
            read.next_offset = batch.last.next();
            count += 1;
        }
        tail.freeze_for(index, count);
        read.slices = tail.slices(index, count, LogSlice::Memory);
        Some(read)
    }

    /// The last batches, which together have exactly `bytes`. Empty if they are not all cached.
    ///
    /// Every flush calls this, so it leaves the open chunk open. Otherwise a consumer that is behind would
    /// get one slice for each flush.
    pub(crate) fn last_bytes(&self, bytes: u32) -> Vec<Bytes> {
        let tail = self.tail.lock();
        let mut found = 0_u32;
        let first = tail.batches.iter().rposition(|batch| {
            found = found.saturating_add(batch.size);
            found >= bytes
        });
        match first.filter(|_| found == bytes) {
            Some(first) => tail.slices(first, usize::MAX, std::convert::identity),
            None => Vec::new(),
        }
    }
}

impl Drop for TailCache {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Tail {
    /// Returns whether the charge has grown.
    fn charge_index(&mut self, pool: &Pool) -> bool {
        let bytes = self.batches.capacity() * size_of::<CachedBatch>()
            + self.chunks.capacity() * CHUNK_OVERHEAD;
        let memory = self.index_memory.get_or_insert_with(|| pool.charge(0));
        let has_grown = bytes > memory.bytes();
        memory.resize(bytes);
        has_grown
    }

    fn push(&mut self, batch: &AppendedBatch<'_>, pool: &Pool) {
        let size = batch.head.len() + batch.payload.len();
        let copied = size < COPY_BELOW || size.saturating_mul(PINNED_PER_BYTE) < batch.pinned;
        let (charge, body) = if copied {
            (size as u32, self.copy(batch, size, pool))
        } else {
            let head = Bytes::copy_from_slice(batch.head);
            let charge = u32::try_from(batch.pinned.max(size)).unwrap_or(u32::MAX);
            self.charged += u64::from(charge);
            let payload = pool.charge(charge as usize).attach(batch.payload.clone());
            (charge, Body::Shared { head, payload })
        };
        self.batches.push_back(CachedBatch {
            base: batch.header.base_offset,
            last: batch.header.last_offset(),
            charge,
            size: size as u32,
            body,
        });
    }

    fn copy(&mut self, batch: &AppendedBatch<'_>, size: usize, pool: &Pool) -> Body {
        if self.open.capacity() - self.open.len() < size {
            self.freeze();
            // The unused rest of the chunk lives as long as its batches.
            if let Some(last) = self.batches.back_mut() {
                last.charge = last.charge.saturating_add(self.open.capacity() as u32);
            }
            // Chunk size grows with the cached bytes, so an idle log uses little memory.
            let grown = (self.charged as usize).clamp(CHUNK_MIN, CHUNK_MAX);
            self.open_memory = Some(Arc::new(pool.charge(grown.max(size))));
            self.open = BytesMut::with_capacity(grown.max(size));
            self.charged += self.open.capacity() as u64;
        }
        let start = self.open.len();
        self.open.extend_from_slice(batch.head);
        self.open.extend_from_slice(batch.payload);
        Body::Copied { chunk: self.first_chunk + self.chunks.len() as u64, start }
    }

    /// Freezes the open chunk so that it can be sliced.
    fn freeze(&mut self) {
        if !self.open.is_empty() {
            let chunk = FrozenChunk { bytes: self.open.split(), _memory: self.open_memory.clone() };
            self.chunks.push_back(Bytes::from_owner(chunk));
        }
    }

    fn pop_front(&mut self) {
        let Some(batch) = self.batches.pop_front() else { return };
        self.charged -= u64::from(batch.charge);
        let needed = self.batches.iter().find_map(|batch| match batch.body {
            Body::Copied { chunk, .. } => Some(chunk),
            Body::Shared { .. } => None,
        });
        if matches!(batch.body, Body::Copied { .. }) {
            let needed = needed.unwrap_or(self.first_chunk + self.chunks.len() as u64);
            while self.first_chunk < needed && self.chunks.pop_front().is_some() {
                self.first_chunk += 1;
            }
        }
        if self.batches.is_empty() {
            self.clear();
        }
    }

    fn clear(&mut self) {
        // Chunk numbers are never reused, so a stale number finds no chunk.
        let next_chunk = self.first_chunk + self.chunks.len() as u64 + 1;
        let listed = self.listed;
        *self = Self { first_chunk: next_chunk, listed, ..Self::default() };
    }

    /// Freezes the open chunk if it has one of the `count` batches from `index` on.
    fn freeze_for(&mut self, index: usize, count: usize) {
        let open = self.first_chunk + self.chunks.len() as u64;
        let mut wanted = self.batches.iter().skip(index).take(count);
        if wanted.any(|batch| matches!(batch.body, Body::Copied { chunk, .. } if chunk == open)) {
            self.freeze();
        }
    }

    /// The bytes of `count` batches from `index` on. Neighbours in a chunk are one slice, and those in the
    /// open chunk are copied.
    fn slices<T>(&self, index: usize, count: usize, wrap: impl Fn(Bytes) -> T) -> Vec<T> {
        let mut slices = Vec::new();
        let mut run: Option<(u64, usize, usize)> = None;
        let finish = |slices: &mut Vec<T>, run: &mut Option<(u64, usize, usize)>| {
            if let Some((chunk, start, end)) = run.take() {
                slices.push(wrap(match self.chunks.get((chunk - self.first_chunk) as usize) {
                    Some(frozen) => frozen.slice(start..end),
                    None => Bytes::copy_from_slice(&self.open[start..end]),
                }));
            }
        };
        for batch in self.batches.iter().skip(index).take(count) {
            match (&batch.body, &mut run) {
                (Body::Copied { chunk, start }, Some((same, _, end)))
                    if chunk == same && start == end =>
                {
                    *end += batch.size as usize;
                }
                (Body::Copied { chunk, start }, _) => {
                    finish(&mut slices, &mut run);
                    run = Some((*chunk, *start, start + batch.size as usize));
                }
                (Body::Shared { head, payload }, _) => {
                    finish(&mut slices, &mut run);
                    slices.push(wrap(head.clone()));
                    slices.push(wrap(payload.clone()));
                }
            }
        }
        finish(&mut slices, &mut run);
        slices
    }
}
