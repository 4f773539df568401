//! A piece on its way to the disk.
//!
//! Owns: looking at its batches as they pass, and what becomes of its file. Never: asks for bytes.
//! Invariant: a piece is found by others only once all of it was found sound.
//!
//! A batch has a checksum over its records, not over its first offset. That it follows the one before shows
//! that it is right, except where compaction once left gaps: then the same batches have to come twice.

use std::io::{self, IoSlice};
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;
use ottla_remote::Segment;
use ottla_remote::passing::{Passing, StreamError};
use ottla_storage::fs::{File, FileSystem as _, MemoryFileSystem, OpenMode};

use super::cache::{Cache, Piece, PieceId};

/// What is wrong with a piece.
#[derive(Debug)]
pub(super) enum Fault {
    Disk(io::Error),
    /// Its bytes cannot be so.
    Wrong(String),
    /// They may be so, or one is wrong. The number stands for all batches.
    Odd(u32),
}

/// A piece, part by part. Whoever lets go of one that is not complete says so by [`Self::give_up`].
#[derive(Debug)]
pub(super) struct Coming {
    cache: Arc<Cache>,
    id: PieceId,
    look: Look,
    /// Where it is written; `None` before the first part.
    file: Option<Arc<dyn File>>,
    is_cached: bool,
    written: u64,
    /// All of it, where it came at once.
    whole: Option<Bytes>,
}

impl Coming {
    /// `is_cached` is false where the disk does not take it: then it is in memory for those who wait.
    pub(super) fn new(cache: &Arc<Cache>, id: PieceId, segment: &Segment, is_cached: bool) -> Self {
        let look = Look::new(segment, &id.range);
        Self { cache: Arc::clone(cache), id, look, file: None, is_cached, written: 0, whole: None }
    }

    pub(super) fn range(&self) -> Range<u64> {
        self.id.range.clone()
    }

    /// Waits for the disk.
    pub(super) fn take(&mut self, part: &[Bytes]) -> Result<(), Fault> {
        let looked = part.iter().try_for_each(|portion| self.look.pass(portion));
        looked.map_err(|error| Fault::Wrong(error.to_string()))?;
        let mut written = self.write(part);
        if let Err(error) = &written
            && self.written == 0
            && self.is_cached
        {
            tracing::warn!(%error, "what is read of the second tier is not cached");
            self.give_up();
            self.is_cached = false;
            written = self.write(part);
        }
        written.map_err(Fault::Disk)?;
        self.written += part.iter().map(|portion| portion.len() as u64).sum::<u64>();
        if let [only] = part
            && only.len() as u64 == self.id.range.end - self.id.range.start
        {
            self.whole = Some(only.clone());
        }
        Ok(())
    }

    fn write(&mut self, part: &[Bytes]) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None if self.is_cached => self.cache.create(&self.id)?,
            None => in_memory()?,
        };
        let file = self.file.insert(file);
        if self.written == 0 {
            file.reserve(self.id.range.end - self.id.range.start)?;
        }
        let portions: Vec<IoSlice<'_>> = part.iter().map(|portion| IoSlice::new(portion)).collect();
        file.write_all_at(&portions, self.written)
    }

    /// All has come: the piece, and the offset behind its last record. `before` is what was odd the last
    /// time. Waits for the disk.
    pub(super) fn finish(&mut self, before: Option<u32>) -> Result<(Piece, Offset), Fault> {
        match self.look.finish() {
            Ok(()) => {}
            Err(Fault::Odd(sum)) if before == Some(sum) => {}
            Err(fault) => return Err(fault),
        }
        let Some(file) = self.file.take() else {
            return Err(Fault::Wrong("there is nothing of it".to_owned()));
        };
        if std::mem::take(&mut self.is_cached) {
            self.cache.keep(&self.id, &file);
        }
        let range = self.id.range.clone();
        // Whoever waits gets what is in memory.
        let file = self.whole.take().map_or(file, |whole| Arc::new(Held(whole)));
        Ok((Piece { file, range }, self.look.seen.next))
    }

    /// Waits for the disk.
    pub(super) fn give_up(&mut self) {
        if self.file.take().is_some() && self.is_cached {
            self.cache.give_up(&self.id);
        }
    }
}

fn in_memory() -> io::Result<Arc<dyn File>> {
    MemoryFileSystem::new().open(Path::new("piece"), OpenMode::CreateNew)
}

/// The batches of a piece as they pass.
#[derive(Debug)]
struct Look {
    passing: Passing,
    seen: Seen,
}

#[derive(Debug)]
struct Seen {
    base: Offset,
    epochs: RangeInclusive<LeaderEpoch>,
    /// Where the next batch has to begin; `None` where that is not known.
    expected: Option<Offset>,
    /// Where it may begin at the earliest.
    next: Offset,
    /// Where the last one has to end; `None` where others follow.
    end: Option<Offset>,
    is_odd: bool,
    sum: u32,
}

impl Look {
    fn new(segment: &Segment, range: &Range<u64>) -> Self {
        let seen = Seen {
            base: segment.base,
            epochs: segment.first_epoch..=segment.last_epoch,
            expected: (range.start == 0).then_some(segment.base),
            next: segment.base,
            end: (range.end == segment.bytes).then_some(segment.to),
            is_odd: false,
            sum: 0,
        };
        Self { passing: Passing::default(), seen }
    }

    fn pass(&mut self, bytes: &[u8]) -> Result<(), StreamError> {
        let Self { passing, seen } = self;
        passing.pass(bytes, |header, position| seen.see(header, position))
    }

    fn finish(&self) -> Result<(), Fault> {
        if !self.passing.is_whole() {
            return Err(Fault::Wrong(StreamError::Cut.to_string()));
        }
        let Seen { expected, end, is_odd, sum, .. } = &self.seen;
        let ends_elsewhere = end.is_some() && expected != end;
        if *is_odd || ends_elsewhere { Err(Fault::Odd(*sum)) } else { Ok(()) }
    }
}

impl Seen {
    fn see(&mut self, header: &BatchHeader, position: u64) -> Result<(), StreamError> {
        let (found, last) = (header.base_offset, header.last_offset());
        // Whoever searches the piece relies on it.
        let is_far = i32::try_from(last.since(self.base)).is_err();
        if found < self.next || last < found || is_far {
            return Err(StreamError::Order { position, expected: self.next, found });
        }
        self.is_odd |= self.expected.is_some_and(|expected| found != expected);
        self.is_odd |= !self.epochs.contains(&header.leader_epoch);
        self.next = last.next();
        self.expected = Some(self.next);
        self.sum = crc32c::crc32c_append(self.sum, &header.encode());
        Ok(())
    }
}

/// Bytes as a file.
#[derive(Debug)]
struct Held(Bytes);

impl File for Held {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let rest = usize::try_from(position).ok().and_then(|at| self.0.get(at..));
        let rest = rest.unwrap_or_default();
        let len = rest.len().min(buf.len());
        buf[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(self.0.len());
        Ok(self.0.slice(from..from.saturating_add(len).min(self.0.len())))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}
