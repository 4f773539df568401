//! Searches a batch for a time, with memory from a pool.
//!
//! Only the batch shows how much its decoder needs, and a search under a lock cannot wait for that. So it
//! stops short, and its caller waits and repeats it.

use ottla_memory::{Pool, Reservation};
use ottla_protocol::model::{Offset, Timestamp};
use ottla_protocol::records::decompress::decoder_bytes;
use ottla_protocol::records::search::first_at_or_after;
use ottla_protocol::records::{BatchHeader, HEADER};

/// The memory of one search by time.
#[derive(Debug)]
pub struct SearchMemory {
    reserved: Reservation,
    /// Set if the search stopped short, to the bytes that it needs.
    needed: Option<usize>,
    /// Where the next step of an unfinished search continues.
    pub(crate) resume_at: Offset,
}

impl SearchMemory {
    #[must_use]
    pub fn new(pool: &Pool) -> Self {
        Self { reserved: pool.charge(0), needed: None, resume_at: Offset::ZERO }
    }

    /// For tools and tests.
    #[must_use]
    pub fn unlimited() -> Self {
        Self::new(&Pool::unlimited())
    }

    /// The first record from offset `first` on whose timestamp is `time` or later. Without the memory, the
    /// batch as a whole is the match, and [`Self::must_repeat`] says so.
    pub fn find(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        time: Timestamp,
        first: Offset,
    ) -> Option<(Offset, Timestamp)> {
        let payload = batch.get(HEADER..).unwrap_or_default();
        let decoder = header.attributes.codec().map_or(0, |codec| decoder_bytes(codec, payload));
        let needed = batch.len() + decoder;
        if !self.reserved.try_grow(needed.saturating_sub(self.reserved.bytes())) {
            self.needed = Some(needed);
            return Some((header.base_offset.max(first), header.max_timestamp));
        }
        first_at_or_after(header, payload, time, first)
    }

    /// Whether the search stopped short. If so, waits for the memory first.
    pub async fn must_repeat(&mut self) -> bool {
        self.reserved.resize(0);
        let Some(needed) = self.needed.take() else { return false };
        self.reserved = self.reserved.pool().reserve(needed).await;
        true
    }
}
