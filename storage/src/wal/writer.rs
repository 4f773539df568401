//! Writes the frames and headers of the WAL's file, and reuses the chunks whose frames are free.
//!
//! A chunk is filled with zeros before its first use. Later syncs then change no metadata, so they need no
//! commit of the file system's journal.
//!
//! Invariant: the live frames have consecutive numbers. A failure leaves a gap, so no frame follows it until
//! all earlier ones are free.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use super::Appended;
use super::format::{self, CHUNK_BYTES, Frame, HEADER_POSITIONS, Header, PAGE_BYTES};
use super::marker::Marker;
use crate::file_name::WAL_FILE;
use crate::fs::{File, FileSystem, OpenMode};

/// A frame ends once it has this much. With one more entry and the previous table it still fits a chunk.
const FRAME_BYTES: usize = 96 << 10;
static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

pub(super) struct Writer {
    file: Arc<dyn File>,
    /// Keeps the descriptor open, so that the WAL works when the process has none left.
    _descriptor: Option<Arc<std::fs::File>>,
    header: Header,
    chunks_max: usize,
    /// The number of the last frame in each chunk.
    chunks: Vec<u64>,
    /// The chunk that is being filled, and its used bytes.
    current: (usize, usize),
    next_sequence: u64,
    durable_below: u64,
    is_suspended: bool,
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
            chunks_max: bytes_max as usize / CHUNK_BYTES,
            chunks: Vec::new(),
            current: (0, CHUNK_BYTES),
            next_sequence: first,
            durable_below: first,
            is_suspended: false,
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

    pub(super) const fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    pub(super) const fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Drops the unfinished frame, and takes no more until all frames are free.
    pub(super) fn suspend(&mut self) {
        if !std::mem::replace(&mut self.is_suspended, true) {
            self.next_sequence += 1;
        }
        self.table.clear();
        self.previous_table.clear();
        self.data.clear();
    }

    /// Half of the space is left for the appends during a checkpoint.
    pub(super) fn needs_checkpoint(&self) -> bool {
        let live = self.chunks.iter().filter(|last| **last >= self.header.live_from).count();
        self.is_suspended || live > self.chunks_max / 2
    }

    /// Copies a range of `segment`, and returns its frame's number. `None` if the file no longer has those
    /// bytes.
    pub(super) fn add(
        &mut self,
        name: &str,
        segment: &dyn File,
        range: Appended,
    ) -> io::Result<Option<u64>> {
        if self.table.len() + self.data.len() >= FRAME_BYTES {
            self.write_frame()?;
        }
        let start = self.data.len();
        self.data.resize(start + range.len as usize, 0);
        let bytes = &mut self.data[start..];
        // An empty entry would be a revocation.
        if bytes.is_empty()
            || segment.read_exact_at(bytes, range.position).is_err()
            || !range.matches(bytes)
        {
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
            Err(error) if error.kind() == io::ErrorKind::StorageFull => self.suspend(),
            written => written?,
        }
        self.sync_header(Header { durable_below: self.durable_below, ..self.header })
    }

    /// Frees the frames before `end`, whose segments are synced.
    pub(super) fn free_before(&mut self, end: u64) -> io::Result<()> {
        if end > self.header.live_from {
            self.sync_header(Header { live_from: end, ..self.header })?;
        }
        if end == self.next_sequence {
            (self.is_suspended, self.durable_below) = (false, end);
        }
        Ok(())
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
        if self.is_suspended {
            return Err(full());
        }
        let (sequence, durable_below) = (self.next_sequence, self.durable_below);
        Frame { sequence, durable_below, table: &self.table, previous_table: &self.previous_table }
            .encode(self.header.salt, &mut self.head);
        let len = self.head.len() + self.data.len();
        // The kernel would first read a page that is written in part.
        let padded = len.next_multiple_of(PAGE_BYTES);
        if self.current.1 + padded > CHUNK_BYTES {
            self.current = (self.free_chunk()?, 0);
        }
        let (chunk, used) = self.current;
        (self.chunks[chunk], self.current.1) = (sequence, used + padded);
        let parts = [&self.head[..], &self.data, &ZEROS[..padded - len]].map(IoSlice::new);
        self.file.write_all_at(&parts, format::chunk_position(chunk) + used as u64)?;
        self.next_sequence += 1;
        std::mem::swap(&mut self.table, &mut self.previous_table);
        self.table.clear();
        self.data.clear();
        Ok(())
    }

    fn free_chunk(&mut self) -> io::Result<usize> {
        if let Some(free) = self.chunks.iter().position(|last| *last < self.header.live_from) {
            return Ok(free);
        }
        let chunk = self.chunks.len();
        if chunk >= self.chunks_max {
            return Err(full());
        }
        // One large write would get large folios, all of whose blocks each later sync has to look at.
        let start = format::chunk_position(chunk);
        for position in (start..start + CHUNK_BYTES as u64).step_by(PAGE_BYTES) {
            if let Err(error) = self.file.write_all_at(&[IoSlice::new(&ZEROS)], position) {
                return self.file.set_len(start).and(Err(error));
            }
        }
        self.chunks.push(0);
        Ok(chunk)
    }
}

fn full() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the write-ahead log is full")
}
