//! Reads the WAL that a crash left, and decides which of its entries count. It changes no file.
//!
//! # Example
//!
//! The header says that frames 7 and later are live. The power failed while frame 11 was written.
//!
//! ```text
//!   frame  durable_below  entries                  on the disk  result
//!     6          6        a 0..100                 intact       skipped: a checkpoint has freed it
//!     7          7        a 100..200, b 0..50      intact       a is restored; b is skipped, see frame 9
//!     8          8        a 200..300               lost         damaged: frame 9 repeats its table
//!     9          9        revocation of b          intact       b was synced, and may have changed since
//!    10         10        b 0..80                  intact       restored, although it may be unacknowledged
//!    11         10        a 300..400               half of it   skipped: no frame says that it was durable
//! ```
//!
//! Had frames 8 and 9 both been lost, nothing would say which segments frame 8 concerned, and the whole WAL
//! would be [`ReplayError::Damaged`].

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::Appended;
use super::format::{self, CHUNK_BYTES, Frame, HEADER_POSITIONS, Header, PAGE_BYTES};
use super::marker::Marker;
use crate::file_name::{WAL_FILE, WAL_MARKER_FILE};
use crate::fs::{File, FileSystem, OpenMode};

/// Why a WAL cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("cannot replay {WAL_FILE}: {0}")]
    Io(#[source] io::Error),
    #[error(
        "the disk is too full to replay {WAL_FILE}. Free as much space as that file takes, but do not \
         delete it: it may have the only copy of acknowledged records"
    )]
    DiskFull,
    #[error(
        "{WAL_FILE} is damaged or missing, so any partition here may lack its newest records. If other \
         brokers have these partitions, move this log directory's contents away. Otherwise delete it \
         and {WAL_MARKER_FILE}: that loses nothing unless the machine or its disk has failed too"
    )]
    Damaged,
}

impl From<io::Error> for ReplayError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::StorageFull { Self::DiskFull } else { Self::Io(error) }
    }
}

/// An append that its segment must have after the replay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    /// The segment's path within the log directory.
    pub(super) segment: &'a str,
    pub(super) range: Appended,
    pub(super) data: EntryData<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EntryData<'a> {
    Intact(&'a [u8]),
    Damaged,
}

/// The entries of one frame, and the bytes that are left of their data.
struct Table<'a> {
    frame: u64,
    entries: &'a [u8],
    data: &'a [u8],
}

impl<'a> Table<'a> {
    const fn of(frame: Frame<'a>, data: &'a [u8]) -> Self {
        Self { frame: frame.sequence, entries: frame.table, data }
    }

    /// The copy that `frame` has of the table before its own. It has no data.
    const fn before(frame: Frame<'a>) -> Self {
        Self { frame: frame.sequence.saturating_sub(1), entries: frame.previous_table, data: &[] }
    }

    fn entries(&self) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let mut rest = self.data;
        format::entries(self.entries).map(move |(segment, range)| {
            let data = match rest.split_off(..range.len as usize) {
                Some(bytes) if range.matches(bytes) => EntryData::Intact(bytes),
                _ => EntryData::Damaged,
            };
            Entry { segment, range, data }
        })
    }
}

/// Where a frame begins.
#[derive(Clone, Copy, Debug)]
struct Location {
    chunk: usize,
    position: usize,
}

/// The live frames of a file.
pub(super) struct Reader {
    file: Arc<dyn File>,
    header: Header,
    /// The valid frames, by their numbers.
    frames: BTreeMap<u64, Location>,
    /// The frame of each segment's last revocation.
    revoked_in: BTreeMap<String, u64>,
}

impl Reader {
    /// `None` if the segments depend on no WAL.
    pub(super) fn open(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Self>, ReplayError> {
        match Marker::read(fs, dir)? {
            Some(Marker::Closed) => Ok(None),
            Some(Marker::Open { salt }) => {
                let found = Self::read(fs, dir)?.filter(|reader| reader.salt() == salt);
                found.map(Some).ok_or(ReplayError::Damaged)
            }
            None => Self::read(fs, dir),
        }
    }

    /// The number that tells this file from all others.
    pub(super) const fn salt(&self) -> u64 {
        self.header.salt
    }

    /// Visits the entries that count, in the order of their appends.
    pub(super) fn for_each(
        &self,
        mut visit: impl FnMut(Entry<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut expected, mut loaded) = (self.header.live_from, None::<(usize, Bytes)>);
        for (&sequence, &Location { chunk, position }) in &self.frames {
            let bytes = match loaded.take() {
                Some((index, bytes)) if index == chunk => bytes,
                _ => self.read_chunk(chunk)?,
            };
            let found = bytes.get(position..).and_then(|rest| Frame::decode(rest, self.salt()));
            let (frame, data) =
                found.ok_or_else(|| io::Error::other("a frame changed between two reads"))?;
            let is_previous_lost = sequence > expected;
            if is_previous_lost {
                self.visit_table(&Table::before(frame), &mut visit)?;
            }
            self.visit_table(&Table::of(frame, data), &mut visit)?;
            (expected, loaded) = (sequence.saturating_add(1), Some((chunk, bytes)));
        }
        Ok(())
    }

    fn visit_table(
        &self,
        table: &Table<'_>,
        visit: impl FnMut(Entry<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        table.entries().filter(|entry| self.counts(table.frame, entry)).try_for_each(visit)
    }

    fn counts(&self, frame: u64, entry: &Entry<'_>) -> bool {
        // This includes the revocation itself.
        let is_revoked = self.revoked_in.get(entry.segment).is_some_and(|last| frame <= *last);
        // The crash interrupted its commit, so it was not acknowledged.
        let is_torn = entry.data == EntryData::Damaged && frame >= self.header.durable_below;
        !is_revoked && !is_torn
    }

    fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Self>, ReplayError> {
        if !fs.exists(&dir.join(WAL_FILE))? {
            return Ok(None);
        }
        let file = fs.open(&dir.join(WAL_FILE), OpenMode::Read)?;
        // The cache may hold pages that an earlier process failed to write.
        file.drop_page_cache(0)?;
        let (len, mut newest) = (file.len()?, None);
        for position in HEADER_POSITIONS {
            newest = newest.max(Header::decode(&file.read_bytes_at(position, PAGE_BYTES)?));
        }
        // The headers are durable before the first chunk is added.
        let has_chunks = len > format::chunk_position(0);
        let Some(header) = newest else {
            return if has_chunks { Err(ReplayError::Damaged) } else { Ok(None) };
        };
        let mut reader =
            Self { file, header, frames: BTreeMap::new(), revoked_in: BTreeMap::new() };
        for chunk in (0..).take_while(|chunk| format::chunk_position(*chunk) < len) {
            reader.index(chunk)?;
        }
        let has_table = |frame: u64| reader.frames.range(frame..=frame + 1).next().is_some();
        match (header.live_from..reader.header.durable_below).all(has_table) {
            true => Ok(Some(reader)),
            false => Err(ReplayError::Damaged),
        }
    }

    fn read_chunk(&self, chunk: usize) -> io::Result<Bytes> {
        self.file.read_bytes_at(format::chunk_position(chunk), CHUNK_BYTES)
    }

    /// Finds a chunk's live frames, and notes their revocations and what they say was durable.
    fn index(&mut self, chunk: usize) -> io::Result<()> {
        let bytes = self.read_chunk(chunk)?;
        for position in (0..bytes.len()).step_by(PAGE_BYTES) {
            let Some((frame, _)) = Frame::decode(&bytes[position..], self.salt()) else { continue };
            if frame.sequence < self.header.live_from {
                continue;
            }
            self.frames.insert(frame.sequence, Location { chunk, position });
            self.header.durable_below = self.header.durable_below.max(frame.durable_below);
            for table in [Table::before(frame), Table::of(frame, &[])] {
                for revocation in table.entries().filter(|entry| entry.range.len == 0) {
                    let last = self.revoked_in.entry(revocation.segment.to_owned()).or_default();
                    *last = table.frame.max(*last);
                }
            }
        }
        Ok(())
    }
}
