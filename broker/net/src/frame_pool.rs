//! A pool of reusable buffers for large request frames.
//!
//! Keeps at most `POOLED_MAX` buffers of the size of a full Produce request. Allocators return blocks of that
//! size to the operating system, and a fresh megabyte costs 250 page faults: a tenth of the cost of writing
//! it to a log.

use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use bytes::buf::{BufMut, Limit};
use parking_lot::Mutex;

/// Smaller frames are not pooled, because allocators reuse their memory.
const FRAME_MIN: usize = 256 * 1024;
/// Capacities are multiples of this, so that frames of similar size can reuse each other's buffers.
const CAPACITY_STEP: usize = 64 * 1024;
/// The Java producer's default `max.request.size`, plus a margin for other clients.
const FRAME_MAX: usize = 1024 * 1024 + 16 * 1024;
const POOLED_MAX: usize = 4;

/// The free buffers.
#[derive(Clone, Default)]
pub struct FramePool(Arc<Mutex<Vec<Vec<u8>>>>);

impl fmt::Debug for FramePool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FramePool").field("free", &self.0.lock().len()).finish()
    }
}

/// An incoming frame with a buffer of its own.
pub struct LargeFrame {
    bytes: Vec<u8>,
    size: usize,
    pool: Weak<Mutex<Vec<Vec<u8>>>>,
}

impl fmt::Debug for LargeFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes, size, .. } = self;
        f.debug_struct("LargeFrame").field("size", size).field("read", &bytes.len()).finish()
    }
}

impl FramePool {
    /// Returns a buffer for a frame that starts with `first`, or `None` if frames of this size are not
    /// pooled.
    pub fn acquire(&self, size: usize, first: &[u8]) -> Option<LargeFrame> {
        if !(FRAME_MIN..=FRAME_MAX).contains(&size) || first.len() > size {
            return None;
        }
        // Limit the unused capacity: a cached frame keeps its whole buffer alive.
        let fits = |free: &Vec<u8>| (size..=size / 3 * 4).contains(&free.capacity());
        let free = {
            let mut free = self.0.lock();
            free.iter().rposition(fits).map(|index| free.remove(index))
        };
        let mut bytes =
            free.unwrap_or_else(|| Vec::with_capacity(size.next_multiple_of(CAPACITY_STEP)));
        bytes.extend_from_slice(first);
        Some(LargeFrame { bytes, size, pool: Arc::downgrade(&self.0) })
    }
}

impl LargeFrame {
    pub const fn size(&self) -> usize {
        self.size
    }

    pub const fn is_complete(&self) -> bool {
        self.bytes.len() == self.size
    }

    pub const fn missing(&self) -> usize {
        self.size - self.bytes.len()
    }

    /// Writable space for exactly the rest of this frame.
    pub fn unfilled(&mut self) -> Limit<&mut Vec<u8>> {
        let missing = self.missing();
        (&mut self.bytes).limit(missing)
    }

    /// The buffer returns to the pool when the last slice of the frame is dropped.
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for LargeFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LargeFrame {
    fn drop(&mut self) {
        let Some(pool) = self.pool.upgrade() else { return };
        self.bytes.clear();
        let mut free = pool.lock();
        free.push(std::mem::take(&mut self.bytes));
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
        let pool = FramePool::default();
        for size in [0, FRAME_MIN - 1, FRAME_MAX + 1] {
            assert!(pool.acquire(size, &[]).is_none(), "{size}");
        }
        let mut frame = pool.acquire(500_000, &[1; 10]).unwrap();
        let place = frame.as_ref().as_ptr();
        frame.unfilled().put_bytes(2, 500_000 - 10);
        assert!(frame.is_complete() && frame.unfilled().remaining_mut() == 0);
        let bytes = frame.freeze();
        let part = bytes.slice(5..15);
        drop(bytes);
        let other = pool.acquire(500_000, &[]).unwrap();
        assert_ne!(other.as_ref().as_ptr(), place, "the buffer is still in use");
        assert_eq!(&part[..], [1, 1, 1, 1, 1, 2, 2, 2, 2, 2]);
        drop(part);
        for (size, room) in [(FRAME_MIN, FRAME_MIN), (700_000, 11 * CAPACITY_STEP)] {
            assert_eq!(
                pool.acquire(size, &[]).unwrap().bytes.capacity(),
                room,
                "a separate buffer"
            );
        }
        let next = pool.acquire(510_000, &[3]).unwrap();
        assert_eq!((next.as_ref().as_ptr(), next.as_ref()), (place, &[3][..]));
        let many: Vec<LargeFrame> = (0..9).map(|_| pool.acquire(FRAME_MAX, &[]).unwrap()).collect();
        drop((many, other, next));
        assert_eq!(pool.0.lock().len(), POOLED_MAX);
    }
}
