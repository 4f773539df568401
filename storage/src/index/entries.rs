//! An index file of sorted, fixed-size entries: append, binary search, checksum and truncation.
//!
//! Searches read the file. Only unwritten entries are kept in memory, so idle partitions use almost none.
//! Every read is verified against a checksum for each block, which is also in memory.
//!
//! Invariant: the file holds `written` complete entries, and the `pending` entries follow them.

use std::io::{self, IoSlice};
use std::marker::PhantomData;
use std::sync::Arc;

use crate::file_name::SegmentFileName;
use crate::fs::{File, OpenMode};
use crate::handles::{HandleKey, PartitionDir};
use crate::seal::IndexSeal;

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
/// The unit of reads and checksums, rounded down to whole entries.
const BLOCK_BYTES: usize = 4096;
/// The most that one call of [`IndexFile::continue_check`] reads.
pub(crate) const CHECK_BYTES: u64 = 64 * BLOCK_BYTES as u64;

/// Whether the error means that an index file was altered, truncated or removed.
pub(crate) fn is_damaged(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
}

#[derive(Debug)]
pub(crate) struct IndexFile<E> {
    name: SegmentFileName,
    key: HandleKey,
    written: u64,
    pending: Vec<u8>,
    /// `None` for a file that was not verified against its seal.
    checksums: Option<Checksums>,
    /// What an unfinished check has read, and the CRC32C of the sealed entries among that.
    checked: Option<Box<(Checksums, u32)>>,
    last: Option<E>,
    /// The file may go on with entries that were replaced.
    has_replaced: bool,
    kind: PhantomData<E>,
}

/// The CRC32C of a file's first entries, and that of each of their blocks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Checksums {
    all: u32,
    blocks: Vec<u32>,
}

impl Checksums {
    /// Adds the bytes that follow the first `position` ones.
    fn extend<E: IndexEntry>(&mut self, position: u64, bytes: &[u8]) {
        let size = block_entries::<E>() as usize * E::WIDTH;
        let room = (size - position as usize % size) % size;
        let (rest_of_last, new) = bytes.split_at(room.min(bytes.len()));
        if let Some(last) = self.blocks.last_mut() {
            *last = crc32c::crc32c_append(*last, rest_of_last);
        }
        self.blocks.extend(new.chunks(size).map(crc32c::crc32c));
        self.all = crc32c::crc32c_append(self.all, bytes);
    }
}

const fn block_entries<E: IndexEntry>() -> u64 {
    (BLOCK_BYTES / E::WIDTH) as u64
}

/// Reads one block of a file with `written` entries. A wrong checksum is an error of kind `InvalidData`.
fn read_block<E: IndexEntry>(
    file: &dyn File,
    block: u64,
    written: u64,
    checksums: Option<&[u32]>,
) -> io::Result<Vec<u8>> {
    let first = block * block_entries::<E>();
    let mut bytes = vec![0; (written - first).min(block_entries::<E>()) as usize * E::WIDTH];
    file.read_exact_at(&mut bytes, first * E::WIDTH as u64)?;
    if checksums.is_some_and(|all| all.get(block as usize) != Some(&crc32c::crc32c(&bytes))) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "an index is damaged"));
    }
    Ok(bytes)
}

/// Reads an index forwards, without the log's lock.
#[derive(Clone, Debug)]
pub(crate) struct EntryCursor<E> {
    /// `None` if nothing is written.
    file: Option<Arc<dyn File>>,
    written: u64,
    checksums: Vec<u32>,
    next_block: u64,
    /// The rest of the current block, last entry first.
    entries: Vec<E>,
    /// The entries that were not written yet, last entry first.
    pending: Vec<E>,
}

impl<E: IndexEntry> EntryCursor<E> {
    pub(crate) fn of_entries(mut pending: Vec<E>) -> Self {
        pending.reverse();
        let (checksums, entries) = Default::default();
        Self { file: None, written: 0, checksums, next_block: 0, entries, pending }
    }

    /// Skips the entries that satisfy `before`, and returns the next. Damaged blocks are skipped too.
    pub(crate) fn seek(&mut self, before: impl Fn(&E) -> bool) -> Option<E> {
        loop {
            while self.entries.pop_if(|entry| before(entry)).is_some() {}
            if !self.entries.is_empty() {
                return self.entries.last().copied();
            }
            if self.next_block * block_entries::<E>() >= self.written {
                while self.pending.pop_if(|entry| before(entry)).is_some() {}
                return self.pending.last().copied();
            }
            let block = read_block::<E>(
                self.file.as_deref()?,
                self.next_block,
                self.written,
                Some(&self.checksums),
            );
            self.entries
                .extend(block.unwrap_or_default().chunks_exact(E::WIDTH).rev().map(E::decode));
            self.next_block += 1;
        }
    }
}

impl<E: IndexEntry> IndexFile<E> {
    /// `len` is the file's size in bytes, or `None` if the file does not exist yet.
    pub(crate) fn new(dir: &PartitionDir, name: SegmentFileName, len: Option<u64>) -> Self {
        Self {
            name,
            key: dir.handles.new_key(),
            written: len.unwrap_or(0) / E::WIDTH as u64,
            pending: Vec::new(),
            checksums: (len.unwrap_or(0) < E::WIDTH as u64).then(Checksums::default),
            checked: None,
            last: None,
            has_replaced: false,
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
        if self.written == 0 {
            self.checksums = Some(Checksums::default());
        }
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

    /// Keeps the first `kept` entries, and adds these in memory.
    pub(crate) fn replace_after(
        &mut self,
        dir: &PartitionDir,
        kept: u64,
        entries: &[E],
    ) -> io::Result<()> {
        self.truncate(dir, kept)?;
        self.trim_file(dir)?;
        entries.iter().for_each(|entry| entry.encode(&mut self.pending));
        self.last = entries.last().copied();
        Ok(())
    }

    /// Writes the pending entries. The caller syncs the file.
    pub(crate) fn write(&mut self, dir: &PartitionDir) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let position = self.written * E::WIDTH as u64;
        self.file(dir)?.write_all_at(&[IoSlice::new(&self.pending)], position)?;
        if let Some(checksums) = &mut self.checksums {
            checksums.extend::<E>(position, &self.pending);
        }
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
        Ok(E::decode(&self.read(dir, index, index + 1)?))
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
        // Most searches are for the end of the log.
        if self.last.as_ref().is_some_and(&before) {
            return Ok(self.len());
        }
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
        let (file, per_block) = (self.file(dir)?, block_entries::<E>());
        let mut bytes = Vec::with_capacity((to - from) as usize * E::WIDTH);
        for block in from / per_block..to.div_ceil(per_block) {
            let checksums = self.checksums.as_ref().map(|known| &known.blocks[..]);
            let read = read_block::<E>(&*file, block, self.written, checksums)?;
            let at = |entry: u64| {
                (entry.saturating_sub(block * per_block) as usize * E::WIDTH).min(read.len())
            };
            bytes.extend_from_slice(&read[at(from)..at(to)]);
        }
        Ok(bytes)
    }

    /// The entries from the first that does not satisfy `before`. `None` if they cannot be verified.
    pub(crate) fn cursor(
        &self,
        dir: &PartitionDir,
        before: impl Fn(&E) -> bool,
    ) -> Option<EntryCursor<E>> {
        let checksums = self.checksums.as_ref()?.blocks.clone();
        let next_block = self.partition_point(dir, before).ok()? / block_entries::<E>();
        let written = self.written;
        let file = (written > 0).then(|| self.file(dir)).transpose().ok()?;
        let pending = self.pending.chunks_exact(E::WIDTH).rev().map(E::decode).collect();
        Some(EntryCursor { file, written, checksums, next_block, entries: Vec::new(), pending })
    }

    /// All entries from index `from` on.
    pub(crate) fn entries_from(&self, dir: &PartitionDir, from: u64) -> io::Result<Vec<E>> {
        let mut bytes =
            if from < self.written { self.read(dir, from, self.written)? } else { Vec::new() };
        let skip = from.saturating_sub(self.written) as usize * E::WIDTH;
        bytes.extend_from_slice(self.pending.get(skip..).unwrap_or_default());
        Ok(bytes.chunks_exact(E::WIDTH).map(E::decode).collect())
    }

    /// The seal of all entries. `None` for a file that was not verified.
    pub(crate) fn seal(&self) -> Option<IndexSeal> {
        let crc = crc32c::crc32c_append(self.checksums.as_ref()?.all, &self.pending);
        Some(IndexSeal { entries: u32::try_from(self.len()).ok()?, crc })
    }

    /// The size of the written entries.
    pub(crate) const fn file_bytes(&self) -> u64 {
        self.written * E::WIDTH as u64
    }

    /// Reads the next part of the file. After the last one, returns whether the index begins with the sealed
    /// entries. Later reads are verified against what this check has found.
    pub(crate) fn continue_check(
        &mut self,
        dir: &PartitionDir,
        seal: IndexSeal,
    ) -> io::Result<Option<bool>> {
        let (mut found, mut sealed_crc) = *self.checked.take().unwrap_or_default();
        let (block, sealed) =
            (block_entries::<E>() * E::WIDTH as u64, u64::from(seal.entries) * E::WIDTH as u64);
        if sealed > self.bytes() {
            return Ok(Some(false));
        }
        let start = found.blocks.len() as u64 * block;
        let end = self.file_bytes().min(start + CHECK_BYTES / block * block);
        let mut bytes = vec![0; (end - start) as usize];
        if start < end {
            self.file(dir)?.read_exact_at(&mut bytes, start)?;
        }
        found.extend::<E>(start, &bytes);
        sealed_crc = crc32c::crc32c_append(
            sealed_crc,
            &bytes[..(sealed.clamp(start, end) - start) as usize],
        );
        if end < self.file_bytes() {
            self.checked = Some(Box::new((found, sealed_crc)));
            return Ok(None);
        }
        let pending = &self.pending[..sealed.saturating_sub(end) as usize];
        let is_intact = crc32c::crc32c_append(sealed_crc, pending) == seal.crc;
        Ok(Some(is_intact && *self.checksums.get_or_insert_with(|| found.clone()) == found))
    }

    /// The entries that `seal` describes, if the file begins with them.
    pub(crate) fn sealed_entries(&self, dir: &PartitionDir, seal: IndexSeal) -> Option<Vec<E>> {
        let mut bytes = vec![0; seal.entries as usize * E::WIDTH];
        if !bytes.is_empty() {
            self.file(dir).and_then(|file| file.read_exact_at(&mut bytes, 0)).ok()?;
        }
        (crc32c::crc32c(&bytes) == seal.crc)
            .then(|| bytes.chunks_exact(E::WIDTH).map(E::decode).collect())
    }

    /// Replaces all entries. Overwrites the file instead of emptying it first, so that a crash does not leave
    /// fewer entries than before.
    pub(crate) fn replace(&mut self, dir: &PartitionDir, entries: &[E]) -> io::Result<()> {
        self.replace_in_memory(entries);
        self.write(dir)?;
        self.trim_replaced(dir)
    }

    fn trim_replaced(&mut self, dir: &PartitionDir) -> io::Result<()> {
        if std::mem::take(&mut self.has_replaced) { self.trim_file(dir) } else { Ok(()) }
    }

    /// Replaces all entries, and leaves the file as it is until the next write or truncation.
    pub(crate) fn replace_in_memory(&mut self, entries: &[E]) {
        self.has_replaced |= self.written > 0;
        (self.written, self.pending) = (0, Vec::new());
        (self.checksums, self.checked) = (Some(Checksums::default()), None);
        entries.iter().for_each(|entry| entry.encode(&mut self.pending));
        self.last = entries.last().copied();
    }

    /// Keeps the leading entries that satisfy `keep`, or none if the file is damaged. The index must be
    /// rebuilt before a result depends on it.
    pub(crate) fn retain(
        &mut self,
        dir: &PartitionDir,
        keep: impl Fn(&E) -> bool,
    ) -> io::Result<()> {
        let entries = match self.partition_point(dir, keep) {
            Err(error) if is_damaged(&error) => 0,
            found => found?,
        };
        self.truncate(dir, entries)
    }

    /// Keeps the first `entries` entries.
    pub(crate) fn truncate(&mut self, dir: &PartitionDir, entries: u64) -> io::Result<()> {
        self.trim_replaced(dir)?;
        self.checked = None;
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
        self.checksums = (entries == 0).then(Checksums::default);
        self.file(dir)?.set_len(entries * E::WIDTH as u64)
    }

    /// Truncates the file after its last entry, removing Kafka's preallocated zeros or a torn write.
    pub(crate) fn trim_file(&self, dir: &PartitionDir) -> io::Result<()> {
        self.file(dir)?.set_len(self.written * E::WIDTH as u64)
    }
}
