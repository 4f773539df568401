//! Reusable buffers for large responses, for a process that fetches for a long time.
//!
//! They are memory mappings, because glibc keeps freed blocks of this size and fragments them. They are
//! reused, because a fresh megabyte costs 250 page faults.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use memmap2::MmapMut;

/// Allocators reuse the memory of smaller responses well.
pub(crate) const LARGE_BYTES_MIN: usize = 256 << 10;
const FREE_BYTES_MAX: usize = 32 << 20;

/// Cloning shares the buffers.
#[derive(Clone, Debug, Default)]
pub struct ResponseBuffers(Arc<Mutex<Free>>);

#[derive(Debug, Default)]
struct Free {
    /// The oldest first.
    maps: Vec<MmapMut>,
    was_used: bool,
    bytes_max: Option<usize>,
}

/// Holds an earlier response until it is filled, and becomes free when it is dropped.
pub(crate) struct Buffer {
    map: Option<MmapMut>,
    length: usize,
    owner: ResponseBuffers,
}

impl ResponseBuffers {
    /// Lowers the limit on free buffers, from the next one that is returned.
    pub fn keep_at_most(&self, bytes: usize) {
        self.lock().bytes_max = Some(bytes.min(FREE_BYTES_MAX));
    }

    /// Unmaps the free buffers if none was needed since the last call.
    pub fn release_if_idle(&self) {
        let mut free = self.lock();
        if !std::mem::take(&mut free.was_used) {
            free.maps.clear();
        }
    }

    pub(crate) fn acquire(&self, length: usize) -> io::Result<Buffer> {
        let mut free = self.lock();
        free.was_used = true;
        let fits = |map: &MmapMut| (length..=2 * length).contains(&map.len());
        let map = match free.maps.iter().rposition(fits) {
            Some(index) => free.maps.remove(index),
            // The margin is for a later response, and costs no memory until then.
            None => MmapMut::map_anon(length + length / 4)?,
        };
        Ok(Buffer { map: Some(map), length, owner: self.clone() })
    }

    fn lock(&self) -> MutexGuard<'_, Free> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Free {
    fn bytes(&self) -> usize {
        self.maps.iter().map(|map| map.len()).sum()
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.map.as_deref().unwrap_or_default()[..self.length]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.map.as_deref_mut().unwrap_or_default()[..self.length]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut free = self.owner.lock();
        free.maps.extend(self.map.take());
        while free.bytes() > free.bytes_max.unwrap_or(FREE_BYTES_MAX) {
            free.maps.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_free_buffer_serves_a_response_of_similar_size() {
        let buffers = ResponseBuffers::default();
        buffers.acquire(1_000_000).unwrap().as_mut()[0] = 7;
        let held = [300_000, 2_000_000, 1_100_000, 1_000_000].map(|n| buffers.acquire(n).unwrap());
        assert_eq!(held.each_ref().map(|buffer| buffer.as_ref()[0]), [0, 0, 7, 0]);
        assert_eq!(held[2].as_ref().len(), 1_100_000);
    }

    #[test]
    fn free_buffers_are_limited_and_released_when_idle() {
        let buffers = ResponseBuffers::default();
        drop([4 << 20; 20].map(|length| buffers.acquire(length).unwrap()));
        buffers.release_if_idle();
        assert!((1..=FREE_BYTES_MAX).contains(&buffers.lock().bytes()));
        buffers.release_if_idle();
        assert_eq!(buffers.lock().bytes(), 0);
        buffers.keep_at_most(6 << 20);
        drop([4 << 20; 3].map(|length| buffers.acquire(length).unwrap()));
        assert_eq!(buffers.lock().maps.len(), 1);
    }
}
