//! Memory for large frames, which goes from one to the next.
//!
//! Owns: a few buffers of the size that producers fill. Never: holds more of them than `KEPT_MAX`. A
//! megabyte of fresh memory costs 250 page faults, a tenth of what it takes to write it to a log: allocators
//! give blocks of that size back to the system, and take new ones.

use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use bytes::buf::{BufMut, Limit};
use parking_lot::Mutex;

/// Smaller frames live in memory that allocators keep.
const FRAME_MIN: usize = 256 * 1024;
/// Buffers are multiples of it, so that frames of about one size fit each other's.
const STEP: usize = 64 * 1024;
/// `max.request.size` of Java's producer, and what the others have around it.
const FRAME_MAX: usize = 1024 * 1024 + 16 * 1024;
const KEPT_MAX: usize = 4;

/// Buffers that nobody uses.
#[derive(Clone, Default)]
pub struct FramePool(Arc<Mutex<Vec<Vec<u8>>>>);

impl fmt::Debug for FramePool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FramePool").field("free", &self.0.lock().len()).finish()
    }
}

/// A frame that comes in, by itself in one buffer.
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
    /// A buffer for a frame that begins with these bytes; `None` for frames of another size.
    pub fn begin(&self, size: usize, first: &[u8]) -> Option<LargeFrame> {
        if !(FRAME_MIN..=FRAME_MAX).contains(&size) || first.len() > size {
            return None;
        }
        // A cache that keeps a frame keeps all of its buffer.
        let fits = |free: &Vec<u8>| (size..=size / 3 * 4).contains(&free.capacity());
        let free = {
            let mut free = self.0.lock();
            free.iter().rposition(fits).map(|place| free.remove(place))
        };
        let mut bytes = free.unwrap_or_else(|| Vec::with_capacity(size.next_multiple_of(STEP)));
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

    /// Room for what is missing, and for nothing behind it.
    pub fn room(&mut self) -> Limit<&mut Vec<u8>> {
        let missing = self.missing();
        (&mut self.bytes).limit(missing)
    }

    /// Its memory comes back when nobody has a part of it any more.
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
        // Sizes change; giving memory back to the system takes its time, and not under the lock.
        let oldest = (free.len() > KEPT_MAX).then(|| free.remove(0));
        drop(free);
        drop(oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_goes_from_frame_to_frame() {
        let pool = FramePool::default();
        for size in [0, FRAME_MIN - 1, FRAME_MAX + 1] {
            assert!(pool.begin(size, &[]).is_none(), "{size}");
        }
        let mut frame = pool.begin(500_000, &[1; 10]).unwrap();
        let place = frame.as_ref().as_ptr();
        frame.room().put_bytes(2, 500_000 - 10);
        assert!(frame.is_complete() && frame.room().remaining_mut() == 0);
        let bytes = frame.freeze();
        let part = bytes.slice(5..15);
        drop(bytes);
        let other = pool.begin(500_000, &[]).unwrap();
        assert_ne!(other.as_ref().as_ptr(), place, "a part of it is still in use");
        assert_eq!(&part[..], [1, 1, 1, 1, 1, 2, 2, 2, 2, 2]);
        drop(part);
        for (size, room) in [(FRAME_MIN, FRAME_MIN), (700_000, 11 * STEP)] {
            assert_eq!(pool.begin(size, &[]).unwrap().bytes.capacity(), room, "it has its own");
        }
        let next = pool.begin(510_000, &[3]).unwrap();
        assert_eq!((next.as_ref().as_ptr(), next.as_ref()), (place, &[3][..]));
        let many: Vec<LargeFrame> = (0..9).map(|_| pool.begin(FRAME_MAX, &[]).unwrap()).collect();
        drop((many, other, next));
        assert_eq!(pool.0.lock().len(), KEPT_MAX);
    }
}
