//! Reads the WAL that a crash left, and writes its live entries back into their segments.
//!
//! Damaged bytes become damage in their segment, which is then repaired like any other. A replay creates no
//! file and leaves no hole, so it does not hide that a segment is missing or short. It can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::Appended;
use super::format::{self, CHUNK_BYTES, Frame, HEADER_POSITIONS, Header, PAGE_BYTES};
use super::marker::Marker;
use crate::file_name::{WAL_FILE, WAL_MARKER_FILE};
use crate::fs::{File, FileSystem, OpenMode, bad_blocks};
use crate::parallel;

const SYNC_THREADS: usize = 16;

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

/// The live frames of a file.
struct Reader {
    file: Arc<dyn File>,
    header: Header,
    /// The chunk of each valid frame and its position there, by its number.
    frames: BTreeMap<u64, (usize, usize)>,
    /// The frame of each name's last revocation.
    revoked: BTreeMap<String, u64>,
    cached: Option<(usize, Bytes)>,
}

impl Reader {
    /// `None` if the segments depend on no WAL.
    fn open(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Self>, ReplayError> {
        match Marker::read(fs, dir)? {
            Some(Marker::Closed) => Ok(None),
            Some(Marker::Open { salt }) => {
                let found = Self::read(fs, dir)?.filter(|reader| reader.header.salt == salt);
                found.map(Some).ok_or(ReplayError::Damaged)
            }
            None => Self::read(fs, dir),
        }
    }

    fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Self>, ReplayError> {
        if !fs.exists(&dir.join(WAL_FILE))? {
            return Ok(None);
        }
        let file = fs.open(&dir.join(WAL_FILE), OpenMode::Read)?;
        // The cache may hold pages that an earlier process failed to write.
        file.drop_page_cache(0)?;
        let (len, mut header) = (file.len()?, None);
        for position in HEADER_POSITIONS {
            header = header.max(Header::decode(&file.read_bytes_at(position, PAGE_BYTES)?));
        }
        let Some(header) = header else {
            // The headers are durable before the first chunk is added.
            return if len > format::chunk_position(0) {
                Err(ReplayError::Damaged)
            } else {
                Ok(None)
            };
        };
        let (frames, revoked) = Default::default();
        let mut reader = Self { file, header, frames, revoked, cached: None };
        for chunk in (0..).take_while(|chunk| format::chunk_position(*chunk) < len) {
            reader.index(chunk)?;
        }
        let is_known = |frame: u64| reader.frames.range(frame..=frame + 1).next().is_some();
        match (header.live_from..reader.header.durable_below).all(is_known) {
            true => Ok(Some(reader)),
            false => Err(ReplayError::Damaged),
        }
    }

    fn chunk(&mut self, chunk: usize) -> io::Result<Bytes> {
        if let Some((_, bytes)) = self.cached.as_ref().filter(|(cached, _)| *cached == chunk) {
            return Ok(bytes.clone());
        }
        let bytes = self.file.read_bytes_at(format::chunk_position(chunk), CHUNK_BYTES)?;
        self.cached = Some((chunk, bytes.clone()));
        Ok(bytes)
    }

    fn index(&mut self, chunk: usize) -> io::Result<()> {
        let bytes = self.chunk(chunk)?;
        for at in (0..bytes.len()).step_by(PAGE_BYTES) {
            let found = Frame::decode(&bytes[at..], self.header.salt);
            let Some((frame, _)) = found.filter(|(one, _)| one.sequence >= self.header.live_from)
            else {
                continue;
            };
            self.frames.insert(frame.sequence, (chunk, at));
            self.header.durable_below = self.header.durable_below.max(frame.durable_below);
            let previous = (frame.sequence.saturating_sub(1), frame.previous_table);
            for (sequence, table) in [previous, (frame.sequence, frame.table)] {
                for (name, _) in format::entries(table).filter(|(_, range)| range.len == 0) {
                    let last = self.revoked.entry(name.to_owned()).or_default();
                    *last = sequence.max(*last);
                }
            }
        }
        Ok(())
    }

    /// Visits the entries in order, each with its bytes unless they are damaged. Skips torn ones.
    fn for_each(
        &mut self,
        mut visit: impl FnMut(&str, Appended, Option<&[u8]>) -> io::Result<()>,
    ) -> Result<(), ReplayError> {
        let mut expected = self.header.live_from;
        for (sequence, (chunk, at)) in std::mem::take(&mut self.frames) {
            let bytes = self.chunk(chunk)?;
            let found = bytes.get(at..).and_then(|bytes| Frame::decode(bytes, self.header.salt));
            let (frame, data) =
                found.ok_or_else(|| io::Error::other("a frame changed between two reads"))?;
            let lost = (sequence > expected).then(|| (sequence - 1, frame.previous_table, &[][..]));
            for (sequence, table, mut data) in
                lost.into_iter().chain([(sequence, frame.table, data)])
            {
                for (name, range) in format::entries(table) {
                    let bytes =
                        data.split_off(..range.len as usize).filter(|bytes| range.matches(bytes));
                    let is_torn = bytes.is_none() && sequence >= self.header.durable_below;
                    if !is_torn && self.revoked.get(name) < Some(&sequence) {
                        visit(name, range, bytes)?;
                    }
                }
            }
            expected = sequence.saturating_add(1);
        }
        Ok(())
    }
}

/// The segments that entries name; `None` for one that does not exist.
struct Segments<'a> {
    fs: &'a dyn FileSystem,
    dir: &'a Path,
    mode: OpenMode,
    files: BTreeMap<String, Option<Arc<dyn File>>>,
}

impl Segments<'_> {
    fn get(&mut self, name: &str) -> io::Result<Option<&dyn File>> {
        if !self.files.contains_key(name) {
            let path = self.dir.join(name);
            let exists = format::is_segment(name) && self.fs.exists(&path)?;
            let file = exists.then(|| self.fs.open(&path, self.mode)).transpose()?;
            self.files.insert(name.to_owned(), file);
        }
        Ok(self.files.get(name).and_then(Option::as_deref))
    }
}

/// Completes and syncs the segments of a locked log directory, and removes its WAL.
///
/// # Errors
/// The WAL is damaged, or the disk fails or is full. No log of the directory may be opened then.
pub fn replay(fs: &dyn FileSystem, dir: &Path) -> Result<(), ReplayError> {
    let path = dir.join(WAL_FILE);
    if let Some(mut reader) = Reader::open(fs, dir)? {
        let mut segments = Segments { fs, dir, mode: OpenMode::ReadWrite, files: BTreeMap::new() };
        reader.for_each(|name, range, bytes| match segments.get(name)? {
            Some(file) if file.len()? >= range.position => restore(file, name, range, bytes),
            _ => Ok(()),
        })?;
        let files = Vec::from_iter(segments.files.into_values().flatten());
        let threads =
            if fs.flush_scheduler().is_some() { 1 } else { files.len().isqrt().min(SYNC_THREADS) };
        parallel::map(&files, threads, |file| file.sync_data())
            .into_iter()
            .collect::<io::Result<()>>()?;
        tracing::info!(path = %path.display(), segments = files.len(), "replayed the write-ahead log");
    }
    if !fs.exists(&path)? {
        return Ok(());
    }
    Marker::Closed.write(fs, dir)?;
    fs.remove_file(&path)?;
    // The segments change from now on, so a crash must not bring the file back.
    Ok(fs.sync_dir(dir)?)
}

/// Writes even what the segment seems to have, because a failed write-back leaves its pages in the cache.
fn restore(file: &dyn File, name: &str, range: Appended, bytes: Option<&[u8]>) -> io::Result<()> {
    let read = || file.read_bytes_at(range.position, range.len as usize);
    let write = |bytes: &[u8]| file.write_all_at(&[IoSlice::new(bytes)], range.position);
    let written = match bytes {
        Some(bytes) => write(bytes),
        None => {
            let own = Some(read()?).filter(|own| range.matches(own));
            tracing::error!(
                segment = name,
                position = range.position,
                is_segment_intact = own.is_some(),
                "an entry of the write-ahead log is damaged; check this disk"
            );
            write(&own.unwrap_or_else(|| vec![bad_blocks::FILLER; range.len as usize].into()))
        }
    };
    // A part of an unreadable block cannot be written. Opening the log finds that damage.
    let is_unreadable = || {
        file.read_bytes_at(range.position.saturating_sub(1), range.len as usize + 1).is_ok()
            && file.had_bad_blocks()
    };
    written.or_else(|error| {
        if bad_blocks::is_block_error(&error) && is_unreadable() { Ok(()) } else { Err(error) }
    })
}

/// The segments of a log directory that are incomplete until its broker starts. Changes nothing.
///
/// # Errors
/// The WAL is damaged, or a file cannot be read.
pub fn pending_segments(fs: &dyn FileSystem, dir: &Path) -> Result<BTreeSet<PathBuf>, ReplayError> {
    let mut pending = BTreeSet::new();
    if let Some(mut reader) = Reader::open(fs, dir)? {
        let mut segments = Segments { fs, dir, mode: OpenMode::Read, files: BTreeMap::new() };
        reader.for_each(|name, range, _| {
            if let Some(file) = segments.get(name)?
                && !range.matches(&file.read_bytes_at(range.position, range.len as usize)?)
            {
                pending.insert(dir.join(name));
            }
            Ok(())
        })?;
    }
    Ok(pending)
}
