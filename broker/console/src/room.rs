//! How much memory records may take that somebody looks at.
//!
//! Owns: the threads that expand compressed batches, and how many bytes of large records are on their way in
//! or out. Never: a record. Invariants: however many people look, one batch is expanded for a page and one
//! for a search, with what clients leave of the processor; all records that are held whole together stay
//! below a bound.

use std::sync::Arc;

use bytes::Bytes;
use hyper::StatusCode;
use ottla_platform::lane::{Lane, Rank};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::problem::Problem;

/// Bytes of records that are held whole, counted in blocks.
const BLOCKS: usize = 4096;
const BLOCK_BYTES: usize = 64 * 1024;

#[derive(Clone, Debug)]
pub(crate) struct Room {
    pages: Lane,
    searches: Lane,
    blocks: Arc<Semaphore>,
}

/// Room for some bytes, for as long as it is kept.
#[derive(Debug)]
pub(crate) struct Share {
    _blocks: OwnedSemaphorePermit,
}

impl Default for Room {
    fn default() -> Self {
        let (pages, searches) = (Lane::new(Rank::Low), Lane::new(Rank::Idle));
        Self { pages, searches, blocks: Arc::new(Semaphore::new(BLOCKS)) }
    }
}

impl Room {
    /// Expands and looks through a batch once it is one's turn, apart from the threads that serve clients.
    /// `None` where that failed.
    pub(crate) async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.pages.work(job).await
    }

    /// Where records are looked through: a page has to come on a busy machine, too, and a search may wait.
    pub(crate) const fn lane(&self, is_search: bool) -> &Lane {
        if is_search { &self.searches } else { &self.pages }
    }

    /// Takes room for so many bytes.
    pub(crate) fn share(&self, bytes: usize) -> Result<Share, Problem> {
        let blocks = u32::try_from(bytes.div_ceil(BLOCK_BYTES).min(BLOCKS)).unwrap_or(u32::MAX);
        let taken = Arc::clone(&self.blocks).try_acquire_many_owned(blocks);
        taken.map(|_blocks| Share { _blocks }).map_err(|_| {
            let sentence = "others are looking at large records: try it again in a moment";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "BUSY", sentence)
        })
    }
}

impl Share {
    /// Keeps the room until the last of these bytes has left.
    pub(crate) fn around(self, bytes: Bytes) -> Bytes {
        struct Held {
            bytes: Bytes,
            _share: Share,
        }
        impl AsRef<[u8]> for Held {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        Bytes::from_owner(Held { bytes, _share: self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_on_its_way_counts_until_it_has_left() {
        let room = Room::default();
        let half = BLOCKS * BLOCK_BYTES / 2;
        let leaving = room.share(half).unwrap().around(Bytes::from_static(b"record"));
        let part = leaving.slice(1..3);
        let other = room.share(half).unwrap();
        assert_eq!(room.share(1).unwrap_err().code, "BUSY");
        drop(leaving);
        assert!(room.share(1).is_err(), "a part of it has not left");
        assert_eq!(&part[..], b"ec");
        drop((part, other));
        assert!(room.share(usize::MAX).is_ok(), "the largest one goes alone");
    }
}
