//! Memory for long answers, used again for as long as they follow each other.
//!
//! Owns: which buffers wait for the next answer. Never: keeps one while nothing is asked for.
//!
//! Memory of this size comes fresh from the system each time, page by page: that was a quarter of what a
//! broker spent on somebody who reads a history in order.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

/// The allocator itself keeps what is shorter. Sizes are multiples of it, so that pieces that end where
/// their last batch does fit each other's buffers.
const STEP: usize = 2 << 20;
const SPARES_MAX: usize = 4;

type Shelf = Mutex<Vec<Vec<u8>>>;

/// The spare buffers of all requests that are under way.
#[derive(Debug, Default)]
pub(super) struct Spares(Mutex<Weak<Shelf>>);

/// One request's part in them: they go with the last one.
#[derive(Debug)]
pub(super) struct Share(Arc<Shelf>);

impl Spares {
    pub(super) fn share(&self) -> Share {
        let mut known = self.0.lock();
        let shelf = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&shelf);
        Share(shelf)
    }
}

impl Share {
    /// An empty buffer with room for `len` bytes.
    pub(super) fn buffer(&self, len: usize) -> Vec<u8> {
        if len < STEP {
            return Vec::with_capacity(len);
        }
        let mut shelf = self.0.lock();
        let fits = |spare: &Vec<u8>| (len..=2 * len).contains(&spare.capacity());
        match shelf.iter().rposition(fits) {
            Some(place) => shelf.remove(place),
            None => Vec::with_capacity(len.next_multiple_of(STEP)),
        }
    }

    /// What a buffer holds. It is a spare again when nobody has these bytes any more.
    pub(super) fn freeze(&self, buffer: Vec<u8>) -> Bytes {
        if buffer.len() < STEP {
            return buffer.into();
        }
        Bytes::from_owner(Lent { buffer, shelf: Arc::downgrade(&self.0) })
    }
}

struct Lent {
    buffer: Vec<u8>,
    shelf: Weak<Shelf>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let Some(shelf) = self.shelf.upgrade() else { return };
        self.buffer.clear();
        let mut spares = shelf.lock();
        spares.push(std::mem::take(&mut self.buffer));
        let oldest = (spares.len() > SPARES_MAX).then(|| spares.remove(0));
        // Giving it back to the system takes its time.
        drop(spares);
        drop(oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(share: &Share, len: usize) -> Bytes {
        let mut buffer = share.buffer(len);
        assert!(buffer.is_empty() && buffer.capacity() >= len);
        buffer.resize(len, 7);
        share.freeze(buffer)
    }

    fn spare(share: &Share) -> usize {
        share.0.lock().len()
    }

    #[test]
    fn a_buffer_is_used_again_once_nobody_reads_it() {
        let spares = Spares::default();
        let (one, other) = (spares.share(), spares.share());
        let first = answer(&one, 2 * STEP + 5);
        let (place, part) = (first.as_ptr(), first.slice(..10));
        drop(first);
        assert_eq!(spare(&other), 0, "somebody has a part of it");
        drop(part);
        let short = answer(&other, STEP);
        assert_eq!(spare(&other), 1, "it would hold three times its size");
        assert_eq!(answer(&other, 2 * STEP + 900).as_ptr(), place);
        drop(short);
    }

    #[test]
    fn few_are_kept_and_none_without_a_request() {
        let spares = Spares::default();
        let share = spares.share();
        let mut answers: Vec<Bytes> = (0..7).map(|_| answer(&share, STEP)).collect();
        let last = answers.pop();
        drop(answers);
        assert_eq!(spare(&share), SPARES_MAX);
        drop(share);
        drop(last);
        assert_eq!(spare(&spares.share()), 0);
    }
}
