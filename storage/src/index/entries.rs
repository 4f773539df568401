//! An index file of sorted, fixed-size entries: append, binary search, checksum and truncation.
//!
//! Searches read the file. Only unwritten entries are kept in memory, so idle partitions use almost none.
//!
//! Invariant: the file holds `written` complete entries, and the `pending` entries follow them.

use std::io::{self, IoSlice};
use std::marker::PhantomData;
use std::sync::Arc;

use crate::file_name::SegmentFileName;
use crate::fs::{File, OpenMode};
use crate::handles::{HandleKey, PartitionDir};

/// One entry of an index file.
pub trait IndexEntry: Copy + std::fmt::Debug + PartialEq {
    /// The encoded size in bytes.
    const WIDTH: usize;
    fn encode(&self, out: &mut Vec<u8>);
    /// Decodes an entry from exactly `WIDTH` bytes.
    fn decode(bytes: &[u8]) -> Self;
}

/// The number of entries buffered for one write. Losing them in a crash only causes a longer scan.
const PENDING_MAX: usize = 32;
/// Once a search has narrowed to this many bytes, it reads them all at once.
const BLOCK_BYTES: usize = 4096;

#[derive(Debug)]
pub(crate) struct IndexFile<E> {
    name: SegmentFileName,
    key: HandleKey,
    written: u64,
    pending: Vec<u8>,
    last: Option<E>,
    kind: PhantomData<E>,
}

impl<E: IndexEntry> IndexFile<E> {
    /// `len` is the file's size in bytes, or `None` if the file does not exist yet.
    pub(crate) fn new(dir: &PartitionDir, name: SegmentFileName, len: Option<u64>) -> Self {
        Self {
            name,
            key: dir.handles.new_key(),
            written: len.unwrap_or(0) / E::WIDTH as u64,
            pending: Vec::new(),
            last: None,
            kind: PhantomData,
        }
    }

    pub(crate) fn key(&self) -> HandleKey {
        self.key
    }

    pub(crate) fn len(&self) -> u64 {
        self.written + (self.pending.len() / E::WIDTH) as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.len() * E::WIDTH as u64
    }

    /// Ignores the file's content after the first `entries` entries.
    pub(crate) fn limit(&mut self, entries: u64) {
        self.written = self.written.min(entries);
    }

    fn file(&self, dir: &PartitionDir) -> io::Result<Arc<dyn File>> {
        dir.open(self.key, self.name, OpenMode::Create)
    }

    /// Appends an entry, which must sort after all others.
    pub(crate) fn push(&mut self, dir: &PartitionDir, entry: E) -> io::Result<()> {
        entry.encode(&mut self.pending);
        self.last = Some(entry);
        if self.pending.len() >= PENDING_MAX * E::WIDTH { self.write(dir) } else { Ok(()) }
    }

    /// Writes the pending entries. The caller syncs the file.
    pub(crate) fn write(&mut self, dir: &PartitionDir) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let position = self.written * E::WIDTH as u64;
        self.file(dir)?.write_all_at(&[IoSlice::new(&self.pending)], position)?;
        self.written = self.len();
        self.pending = Vec::new();
        Ok(())
    }

    /// Writes the pending entries and returns the file to sync. Creates the file even for an empty index.
    pub(crate) fn finish(&mut self, dir: &PartitionDir) -> io::Result<Arc<dyn File>> {
        self.write(dir)?;
        self.file(dir)
    }

    pub(crate) fn get(&self, dir: &PartitionDir, index: u64) -> io::Result<E> {
        if let Some(pending) = index.checked_sub(self.written) {
            let start = pending as usize * E::WIDTH;
            let bytes = self.pending.get(start..start + E::WIDTH);
            return bytes.map(E::decode).ok_or_else(|| io::ErrorKind::UnexpectedEof.into());
        }
        let mut bytes = [0; 64];
        let bytes = &mut bytes[..E::WIDTH];
        self.file(dir)?.read_exact_at(bytes, index * E::WIDTH as u64)?;
        Ok(E::decode(bytes))
    }

    pub(crate) fn last(&mut self, dir: &PartitionDir) -> io::Result<Option<E>> {
        if self.last.is_none() && self.len() > 0 {
            self.last = Some(self.get(dir, self.len() - 1)?);
        }
        Ok(self.last)
    }

    /// The number of leading entries that satisfy `before`. No later entry may satisfy it.
    pub(crate) fn partition_point(
        &self,
        dir: &PartitionDir,
        before: impl Fn(&E) -> bool,
    ) -> io::Result<u64> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            if high <= self.written && (high - low) as usize * E::WIDTH <= BLOCK_BYTES {
                let block = self.read(dir, low, high)?;
                let passed = block.chunks_exact(E::WIDTH).take_while(|raw| before(&E::decode(raw)));
                return Ok(low + passed.count() as u64);
            }
            let middle = low + (high - low) / 2;
            if before(&self.get(dir, middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// The last entry for which `before` holds.
    pub(crate) fn floor(
        &self,
        dir: &PartitionDir,
        before: impl Fn(&E) -> bool,
    ) -> io::Result<Option<E>> {
        match self.partition_point(dir, before)?.checked_sub(1) {
            Some(index) => self.get(dir, index).map(Some),
            None => Ok(None),
        }
    }

    /// The bytes of written entries `from..to`.
    fn read(&self, dir: &PartitionDir, from: u64, to: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (to - from) as usize * E::WIDTH];
        self.file(dir)?.read_exact_at(&mut bytes, from * E::WIDTH as u64)?;
        Ok(bytes)
    }

    /// All entries from index `from` on.
    pub(crate) fn entries_from(&self, dir: &PartitionDir, from: u64) -> io::Result<Vec<E>> {
        let mut bytes =
            if from < self.written { self.read(dir, from, self.written)? } else { Vec::new() };
        let skip = from.saturating_sub(self.written) as usize * E::WIDTH;
        bytes.extend_from_slice(self.pending.get(skip..).unwrap_or_default());
        Ok(bytes.chunks_exact(E::WIDTH).map(E::decode).collect())
    }

    /// The CRC32C of the first `entries` entries, or `None` when there are fewer.
    pub(crate) fn checksum(&self, dir: &PartitionDir, entries: u64) -> io::Result<Option<u32>> {
        if entries > self.len() {
            return Ok(None);
        }
        let mut crc = 0;
        let on_file = entries.min(self.written);
        if on_file > 0 {
            let file = self.file(dir)?;
            let end = on_file * E::WIDTH as u64;
            let mut block = vec![0; end.min(64 * 1024) as usize];
            let mut position = 0;
            while position < end {
                let take = (end - position).min(block.len() as u64) as usize;
                file.read_exact_at(&mut block[..take], position)?;
                crc = crc32c::crc32c_append(crc, &block[..take]);
                position += take as u64;
            }
        }
        let rest = (entries - on_file) as usize * E::WIDTH;
        Ok(Some(crc32c::crc32c_append(crc, &self.pending[..rest])))
    }

    /// Replaces all entries. Overwrites the file instead of emptying it first, so that a crash does not leave
    /// fewer entries than before.
    pub(crate) fn replace(&mut self, dir: &PartitionDir, entries: &[E]) -> io::Result<()> {
        let is_filled = self.written > 0;
        (self.written, self.pending) = (0, Vec::new());
        entries.iter().for_each(|entry| entry.encode(&mut self.pending));
        self.last = entries.last().copied();
        self.write(dir)?;
        if is_filled { self.trim_file(dir) } else { Ok(()) }
    }

    /// Keeps the first `entries` entries.
    pub(crate) fn truncate(&mut self, dir: &PartitionDir, entries: u64) -> io::Result<()> {
        if entries >= self.len() {
            return Ok(());
        }
        self.last = None;
        if entries >= self.written {
            self.pending.truncate((entries - self.written) as usize * E::WIDTH);
            return Ok(());
        }
        self.pending = Vec::new();
        self.written = entries;
        self.file(dir)?.set_len(entries * E::WIDTH as u64)
    }

    /// Truncates the file after its last entry, removing Kafka's preallocated zeros or a torn write.
    pub(crate) fn trim_file(&self, dir: &PartitionDir) -> io::Result<()> {
        self.file(dir)?.set_len(self.written * E::WIDTH as u64)
    }
}
