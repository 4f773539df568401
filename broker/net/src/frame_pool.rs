//! The memory of request frames: their pools, and reusable buffers for large ones.
//!
//! Keeps at most `POOLED_MAX` buffers of the size of a full Produce request. Allocators return blocks of that
//! size to the operating system, and a fresh megabyte costs 250 page faults: a tenth of the cost of writing
//! it to a log.

use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use bytes::buf::{BufMut, Limit};
use ottla_platform::memory::{MemoryBudget, Pool, Purpose, Reservation};
use parking_lot::Mutex;

/// Smaller frames are not pooled, because allocators reuse their memory.
const FRAME_MIN: usize = 256 * 1024;
/// Capacities are multiples of this, so that frames of similar size can reuse each other's buffers.
const CAPACITY_STEP: usize = 64 * 1024;
/// The Java producer's default `max.request.size`, plus a margin for other clients.
const FRAME_MAX: usize = 1024 * 1024 + 16 * 1024;
const POOLED_MAX: usize = 4;
/// A frame above this size is large.
const LARGE_MIN: usize = 128 << 10;
/// With `queued.max.request.bytes`, a large frame exceeds both this and an eighth of that.
const LARGE_MIN_IF_CONFIGURED: usize = 2 << 20;

/// Clones share their state.
#[derive(Clone)]
pub struct FramePool(Arc<Shared>);

struct Shared {
    memory: MemoryBudget,
    /// Charged to the connections, because requests that wait for memory could not free them.
    free: Mutex<Vec<(Vec<u8>, Reservation)>>,
}

impl fmt::Debug for FramePool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FramePool").field("free", &self.0.free.lock().len()).finish()
    }
}

/// The buffer of one incoming frame.
pub(crate) struct FrameBuffer {
    bytes: Vec<u8>,
    size: usize,
    pool: Option<Weak<Shared>>,
}

impl fmt::Debug for FrameBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes, size, .. } = self;
        f.debug_struct("FrameBuffer").field("size", size).field("read", &bytes.len()).finish()
    }
}

impl FramePool {
    #[must_use]
    pub fn new(memory: &MemoryBudget) -> Self {
        Self(Arc::new(Shared { memory: memory.clone(), free: Mutex::default() }))
    }

    /// Large frames have a pool of their own, so that no usual request waits for one.
    pub(crate) fn pool_for(&self, size: usize) -> &Pool {
        let usual = self.0.memory.pool(Purpose::Requests);
        let is_large = size > LARGE_MIN && {
            let limits = usual.limits();
            limits.minimum < limits.maximum
                || size > LARGE_MIN_IF_CONFIGURED.max(limits.maximum / 8)
        };
        if is_large { self.0.memory.pool(Purpose::LargeRequests) } else { usual }
    }

    pub(crate) fn acquire(&self, size: usize) -> FrameBuffer {
        if !(FRAME_MIN..=FRAME_MAX).contains(&size) {
            return FrameBuffer {
                bytes: Vec::with_capacity(size.min(FRAME_MAX)),
                size,
                pool: None,
            };
        }
        // Limit the unused capacity: a cached frame keeps its whole buffer alive.
        let fits = |(free, _): &(Vec<u8>, _)| (size..=size / 3 * 4).contains(&free.capacity());
        let free = {
            let mut free = self.0.free.lock();
            free.iter().rposition(fits).map(|index| free.remove(index).0)
        };
        let bytes =
            free.unwrap_or_else(|| Vec::with_capacity(size.next_multiple_of(CAPACITY_STEP)));
        FrameBuffer { bytes, size, pool: Some(Arc::downgrade(&self.0)) }
    }
}

impl FrameBuffer {
    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    pub(crate) const fn missing(&self) -> usize {
        self.size - self.bytes.len()
    }

    pub(crate) const fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Adds as much of `bytes` as belongs to this frame, and returns that length.
    pub(crate) fn fill_from(&mut self, bytes: &[u8]) -> usize {
        let len = bytes.len().min(self.missing());
        self.bytes.reserve_exact(len);
        self.bytes.extend_from_slice(&bytes[..len]);
        len
    }

    /// Writable space for at most the rest of this frame.
    pub(crate) fn unfilled(&mut self) -> Limit<&mut Vec<u8>> {
        let missing = self.missing();
        if self.bytes.len() == self.capacity() {
            // An announced length is trusted only up to the size of a full Produce request. Large steps
            // keep the copies small.
            self.bytes.reserve_exact(missing.min(FRAME_MAX.max(7 * self.bytes.len())));
        }
        (&mut self.bytes).limit(missing)
    }

    /// Frees the space for the bytes that have not arrived.
    pub(crate) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.pool = None;
    }

    /// A pooled buffer returns to the pool when the last slice of the frame is dropped.
    pub(crate) fn freeze(mut self) -> Bytes {
        match self.pool {
            Some(_) => Bytes::from_owner(self),
            None => std::mem::take(&mut self.bytes).into(),
        }
    }
}

impl AsRef<[u8]> for FrameBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for FrameBuffer {
    fn drop(&mut self) {
        let Some(pool) = self.pool.as_ref().and_then(Weak::upgrade) else { return };
        let connections = pool.memory.pool(Purpose::Connections);
        let usage = connections.usage();
        if usage.used + self.capacity() > usage.capacity / 32 {
            return;
        }
        let memory = connections.charge(self.capacity());
        self.bytes.clear();
        let mut free = pool.free.lock();
        free.push((std::mem::take(&mut self.bytes), memory));
        // Drop the oldest buffer, because frame sizes change. Freeing is slow, so do it outside the lock.
        let oldest = (free.len() > POOLED_MAX).then(|| free.remove(0));
        drop(free);
        drop(oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_reused() {
        let memory = MemoryBudget::default();
        let pool = FramePool::new(&memory);
        for size in [0, FRAME_MIN - 1, FRAME_MAX + 1] {
            assert!(pool.acquire(size).pool.is_none(), "{size}");
        }
        let mut frame = pool.acquire(500_000);
        let place = frame.as_ref().as_ptr();
        frame.fill_from(&[1; 10]);
        frame.unfilled().put_bytes(2, 500_000 - 10);
        assert_eq!(frame.unfilled().remaining_mut(), 0);
        let part = frame.freeze().slice(5..15);
        let other = pool.acquire(500_000);
        assert_ne!(other.as_ref().as_ptr(), place, "the buffer is still in use");
        assert_eq!(&part[..], [1, 1, 1, 1, 1, 2, 2, 2, 2, 2]);
        drop(part);
        assert_eq!(memory.pool(Purpose::Connections).usage().used, 8 * CAPACITY_STEP);
        for (size, room) in [(FRAME_MIN, FRAME_MIN), (700_000, 11 * CAPACITY_STEP)] {
            assert_eq!(pool.acquire(size).capacity(), room, "a separate buffer");
        }
        let next = pool.acquire(510_000);
        assert_eq!((next.as_ref().as_ptr(), next.missing()), (place, 510_000));
        let many: Vec<FrameBuffer> = (0..9).map(|_| pool.acquire(FRAME_MAX)).collect();
        drop((many, other, next));
        assert_eq!(pool.0.free.lock().len(), POOLED_MAX);
    }
}
