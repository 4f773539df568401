//! Writes the frames and headers of the WAL's file, and clears freed frames. `chunks` decides where.
//!
//! A chunk is filled with zeros before its first use. Later syncs then change no metadata, so they need no
//! commit of the file system's journal.
//!
//! Invariant: the live frames have consecutive numbers. A failure leaves a gap, so no frame follows it until
//! all earlier ones are free.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::chunks::{Chunks, Stale};
use super::format::{self, Frame, HEADER_POSITIONS, Header, PAGE_BYTES};
use super::marker::Marker;
use super::status::FallbackCause;
use super::{Appended, PendingAppend};
use crate::file_name::WAL_FILE;
use crate::fs::{File, FileSystem, OpenMode};

/// A frame ends once it has this much. With one more entry and the previous table it still fits a chunk.
const FRAME_BYTES: usize = 96 << 10;
static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// Why no frame is written until all earlier ones are free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Suspension {
    Closing,
    Fallback(FallbackCause),
}

pub(super) struct Writer {
    file: Arc<dyn File>,
    /// Keeps the descriptor open, so that the WAL works when the process has none left.
    _descriptor: Option<Arc<std::fs::File>>,
    header: Header,
    chunks: Chunks,
    next_sequence: u64,
    durable_below: u64,
    suspension: Option<Suspension>,
    head: Vec<u8>,
    table: Vec<u8>,
    previous_table: Vec<u8>,
    data: Vec<u8>,
}

impl Writer {
    pub(super) fn create(
        fs: &dyn FileSystem,
        dir: &Path,
        salt: u64,
        first: u64,
        bytes_max: u64,
    ) -> io::Result<Self> {
        // An earlier attempt may have left it open.
        Marker::Closed.write(fs, dir)?;
        let file = fs.open(&dir.join(WAL_FILE), OpenMode::Create)?;
        let header = Header { salt, live_from: first, durable_below: first };
        let mut writer = Self {
            _descriptor: file.os_file(),
            file,
            header,
            chunks: Chunks::new(bytes_max),
            next_sequence: first,
            durable_below: first,
            suspension: None,
            head: Vec::new(),
            table: Vec::new(),
            previous_table: Vec::new(),
            data: Vec::new(),
        };
        writer.file.set_len(0)?;
        writer.sync_header(header)?;
        fs.sync_dir(dir)?;
        Marker::Open { salt }.write(fs, dir).map(|()| writer)
    }

    pub(super) const fn chunks(&self) -> &Chunks {
        &self.chunks
    }

    pub(super) const fn suspension(&self) -> Option<Suspension> {
        self.suspension
    }

    /// Drops the unfinished frame, and takes no more until all frames are free.
    pub(super) fn suspend(&mut self, reason: Suspension) {
        if self.suspension.is_none() {
            self.suspension = Some(reason);
            self.next_sequence += 1;
        }
        self.table.clear();
        self.previous_table.clear();
        self.data.clear();
    }

    pub(super) fn suspend_after(&mut self, error: &io::Error) {
        self.suspend(Suspension::Fallback(match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => FallbackCause::DiskFull,
            _ => FallbackCause::WriteFailed,
        }));
    }

    /// Copies an append to `segment`, and returns its frame's number. `None` if neither the tail cache nor
    /// the file has the bytes that were appended.
    pub(super) fn add(
        &mut self,
        name: &str,
        segment: &dyn File,
        append: &PendingAppend,
    ) -> io::Result<Option<u64>> {
        if self.table.len() + self.data.len() >= FRAME_BYTES {
            self.write_frame()?;
        }
        let start = self.data.len();
        let range = append.range;
        append.cached.iter().for_each(|part| self.data.extend_from_slice(part));
        let is_copied = !append.cached.is_empty() || {
            self.data.resize(start + range.len as usize, 0);
            segment.read_exact_at(&mut self.data[start..], range.position).is_ok()
        };
        // An empty entry would be a revocation.
        if !is_copied || range.len == 0 || !range.matches(&self.data[start..]) {
            self.data.truncate(start);
            return Ok(None);
        }
        format::push_entry(&mut self.table, name, range);
        Ok(Some(self.next_sequence))
    }

    /// Makes the added entries durable.
    pub(super) fn commit(&mut self) -> io::Result<()> {
        if !self.table.is_empty() {
            self.write_frame()?;
        }
        if self.durable_below < self.next_sequence {
            self.file.sync_data()?;
            self.durable_below = self.next_sequence;
        }
        Ok(())
    }

    /// A revocation is confirmed at once, because a replay that missed it would overwrite newer bytes.
    pub(super) fn revoke(&mut self, name: &str) -> io::Result<()> {
        format::push_entry(&mut self.table, name, Appended::default());
        self.commit()?;
        self.write_frame()?;
        self.sync_header(Header { durable_below: self.durable_below, ..self.header })
    }

    /// Records that the last commit is durable, so that damage in it does not pass for a torn write.
    pub(super) fn confirm(&mut self) -> io::Result<()> {
        if self.previous_table.is_empty() {
            return Ok(());
        }
        match self.write_frame() {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => self.suspend_after(&error),
            written => written?,
        }
        self.sync_header(Header { durable_below: self.durable_below, ..self.header })
    }

    /// Returns the number of the first frame that the checkpoint will not free.
    pub(super) fn begin_checkpoint(&mut self) -> io::Result<u64> {
        self.leave_chunk().map(|()| self.next_sequence)
    }

    /// Frees the frames before `end`, whose segments are synced.
    pub(super) fn free_before(&mut self, end: u64) -> io::Result<()> {
        if end > self.header.live_from {
            self.sync_header(Header { live_from: end, ..self.header })?;
            self.chunks.on_freed(end);
        }
        if end == self.next_sequence {
            (self.suspension, self.durable_below) = (None, end);
        }
        Ok(())
    }

    /// Durably clears up to `chunks_max` chunks of the free frames before `end`. False if there is none.
    pub(super) fn clear_before(&mut self, end: u64, chunks_max: usize) -> io::Result<bool> {
        let (end, mut cleared) = (end.min(self.header.live_from), 0);
        while cleared < chunks_max
            && let Some(stale) = self.chunks.stale_before(end)
        {
            self.clear(&stale)?;
            cleared += 1;
        }
        if cleared > 0 {
            self.sync()?;
        }
        Ok(cleared > 0)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_header(&mut self, header: Header) -> io::Result<()> {
        let page = header.encode();
        for position in HEADER_POSITIONS {
            self.file.write_all_at(&[IoSlice::new(&page)], position)?;
        }
        self.file.sync_data()?;
        self.header = header;
        Ok(())
    }

    fn write_frame(&mut self) -> io::Result<()> {
        if self.suspension.is_some() {
            return Err(full());
        }
        let (sequence, durable_below) = (self.next_sequence, self.durable_below);
        Frame { sequence, durable_below, table: &self.table, previous_table: &self.previous_table }
            .encode(self.header.salt, &mut self.head);
        let len = self.head.len() + self.data.len();
        // The kernel would first read a page that is written in part.
        let padded = len.next_multiple_of(PAGE_BYTES);
        let position = loop {
            match self.chunks.place(sequence, padded) {
                Some(position) => break position,
                None => self.next_chunk()?,
            }
        };
        let parts = [&self.head[..], &self.data, &ZEROS[..padded - len]].map(IoSlice::new);
        self.file.write_all_at(&parts, position)?;
        self.next_sequence += 1;
        std::mem::swap(&mut self.table, &mut self.previous_table);
        self.table.clear();
        self.data.clear();
        Ok(())
    }

    fn next_chunk(&mut self) -> io::Result<()> {
        self.leave_chunk()?;
        while !self.chunks.reuse(self.header.live_from) {
            let Some(added) = self.chunks.next_range() else {
                self.suspend(Suspension::Fallback(FallbackCause::LogFull));
                return Err(full());
            };
            if let Err(error) = self.write_zeros(added.clone()) {
                return self.file.set_len(added.start).and(Err(error));
            }
            self.chunks.grow();
        }
        Ok(())
    }

    fn leave_chunk(&mut self) -> io::Result<()> {
        self.chunks.leave().map_or(Ok(()), |rest| self.clear(&rest))
    }

    fn clear(&mut self, stale: &Stale) -> io::Result<()> {
        self.write_zeros(stale.range()).map(|()| self.chunks.on_cleared(stale))
    }

    /// One large write would get large folios, all of whose blocks each later sync has to look at.
    fn write_zeros(&self, range: Range<u64>) -> io::Result<()> {
        let mut pages = range.step_by(PAGE_BYTES);
        pages.try_for_each(|position| self.file.write_all_at(&[IoSlice::new(&ZEROS)], position))
    }
}

fn full() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the write-ahead log is full")
}
