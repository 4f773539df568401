//! Decides which chunk of the WAL's file takes the next frame, and which freed bytes must be cleared. This
//! module does no I/O.
//!
//! Invariant: a checkpoint leaves the current chunk, so all frames of a chunk are free once it has ended.

use std::ops::Range;

use super::format::{CHUNK_BYTES, chunk_position};

#[derive(Clone, Copy, Debug, Default)]
struct Chunk {
    last_frame: u64,
    /// The bytes from this position on are zeros.
    written: usize,
}

/// The chunk that is being filled.
#[derive(Clone, Copy, Debug)]
struct Current {
    index: usize,
    used: usize,
}

#[derive(Debug)]
pub(super) struct Chunks {
    all: Vec<Chunk>,
    limit: usize,
    current: Option<Current>,
    /// How many chunks have a live frame.
    live: usize,
}

impl Chunks {
    pub(super) const fn new(bytes_max: u64) -> Self {
        Self { all: Vec::new(), limit: bytes_max as usize / CHUNK_BYTES, current: None, live: 0 }
    }

    pub(super) const fn live_bytes(&self) -> u64 {
        (self.live * CHUNK_BYTES) as u64
    }

    pub(super) const fn bytes_max(&self) -> u64 {
        (self.limit * CHUNK_BYTES) as u64
    }

    /// Takes `len` bytes of the current chunk for a frame, and returns their position in the file.
    pub(super) fn place(&mut self, frame: u64, len: usize) -> Option<u64> {
        let current = self.current.as_mut().filter(|one| one.used + len <= CHUNK_BYTES)?;
        let position = chunk_position(current.index) + current.used as u64;
        current.used += len;
        let chunk = &mut self.all[current.index];
        *chunk = Chunk { last_frame: frame, written: chunk.written.max(current.used) };
        Some(position)
    }

    /// Ends the current chunk. Returns the rest of it that still has the frames of an earlier use.
    pub(super) fn leave(&mut self) -> Option<Stale> {
        let Current { index, used } = self.current.take()?;
        Some(Stale { index, bytes: used..self.all[index].written })
    }

    /// Continues in the first chunk without a live frame. Returns false if there is none.
    pub(super) fn reuse(&mut self, live_from: u64) -> bool {
        let free = self.all.iter().position(|chunk| chunk.last_frame < live_from);
        self.current = free.map(|index| Current { index, used: 0 });
        self.live += usize::from(free.is_some());
        free.is_some()
    }

    /// Where one more chunk would be, unless the file has its maximum size.
    pub(super) fn next_range(&self) -> Option<Range<u64>> {
        let index = self.all.len();
        (index < self.limit).then(|| chunk_position(index)..chunk_position(index + 1))
    }

    /// Adds that chunk, which the caller has filled with zeros.
    pub(super) fn grow(&mut self) {
        self.all.push(Chunk::default());
    }

    pub(super) fn on_freed(&mut self, live_from: u64) {
        self.live = self.all.iter().filter(|chunk| chunk.last_frame >= live_from).count();
    }

    /// A chunk that still has bytes although all its frames are before `end`, which must be free.
    pub(super) fn stale_before(&self, end: u64) -> Option<Stale> {
        let index = self.all.iter().position(|one| one.last_frame < end && one.written > 0)?;
        Some(Stale { index, bytes: 0..self.all[index].written })
    }

    pub(super) fn on_cleared(&mut self, stale: &Stale) {
        self.all[stale.index].written = stale.bytes.start;
    }
}

/// The end of a chunk's written bytes, which only freed frames use.
#[derive(Debug)]
pub(super) struct Stale {
    index: usize,
    bytes: Range<usize>,
}

impl Stale {
    pub(super) const fn range(&self) -> Range<u64> {
        let start = chunk_position(self.index);
        start + self.bytes.start as u64..start + self.bytes.end as u64
    }
}
