//! Writes the entries of the WAL that a crash left back into their segments. `reader` decides which count.
//!
//! Damaged bytes become damage in their segment, which is then repaired like any other. A replay creates no
//! segment in a partition's folder and leaves no hole, so it does not hide that one is missing or short. The
//! entries of such a segment are set aside in a stray folder, where health reports them.
//!
//! Invariant: the WAL is removed only when all of its entries are durable elsewhere. So a replay can be
//! repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::model::Uuid;

use super::marker::Marker;
use super::reader::{Entry, EntryData, Reader, ReplayError};
use super::{format, sync_threads};
use crate::file_name::WAL_FILE;
use crate::fs::{File, FileSystem, OpenMode, bad_blocks};
use crate::log_dir::{DirStage, PartitionDirName, SetAsideCause};
use crate::parallel;

/// From this many segments on, one sync of the disk writes them.
const DISK_SYNC_SEGMENTS_MIN: usize = 64;

/// What a replay did.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replayed {
    /// How many segments had entries.
    pub segments: usize,
    /// The segments that now have a damaged range, or lost one, because an entry was damaged.
    pub damaged: BTreeSet<PathBuf>,
    /// The stray folders with the entries of missing or short segments.
    pub set_aside: BTreeSet<PathBuf>,
}

/// Completes and syncs the segments of a locked log directory, and removes its WAL.
///
/// # Errors
/// The WAL is damaged, or the disk fails or is full. No log of the directory may be opened then.
pub fn replay(fs: &dyn FileSystem, dir: &Path) -> Result<Replayed, ReplayError> {
    let (path, mut replayed) = (dir.join(WAL_FILE), Replayed::default());
    if let Some(reader) = Reader::open(fs, dir)? {
        // Lets the disk's syncs cover the files whose descriptors are closed in between.
        fs.disk_id(dir)?;
        // A sync also returns the errors of an earlier process's writes, if nobody has read them. All of
        // them are read after the first attempt, and the second one writes every entry again.
        replayed = Replay::write(fs, dir, &reader)?
            .sync()
            .or_else(|_| Replay::write(fs, dir, &reader)?.sync())?;
        tracing::info!(path = %path.display(), segments = replayed.segments, "replayed the write-ahead log");
        for folder in &replayed.set_aside {
            tracing::error!(path = %folder.display(),
                "the write-ahead log had records of a segment that is missing or too short; they were set aside");
        }
    }
    if fs.exists(&path)? {
        Marker::Closed.write(fs, dir)?;
        fs.remove_file(&path)?;
        // The segments change from now on, so a crash must not bring the file back.
        fs.sync_dir(dir)?;
    }
    Ok(replayed)
}

/// The segments of a log directory that are incomplete or missing until a replay. Changes nothing.
///
/// # Errors
/// The WAL is damaged, or a file cannot be read.
pub fn pending_segments(fs: &dyn FileSystem, dir: &Path) -> Result<BTreeSet<PathBuf>, ReplayError> {
    let mut pending = BTreeSet::new();
    let Some(reader) = Reader::open(fs, dir)? else { return Ok(pending) };
    let mut segments = Segments { fs, dir, mode: OpenMode::Read, files: BTreeMap::new() };
    reader.for_each(|Entry { segment, range, .. }| {
        let read = |file: &dyn File| file.read_bytes_at(range.position, range.len as usize);
        if !segments.get(segment)?.map(read).transpose()?.is_some_and(|own| range.matches(&own)) {
            pending.insert(dir.join(segment));
        }
        Ok(())
    })?;
    Ok(pending)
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
            if !format::is_segment(name) {
                return Err(io::Error::other(format!(
                    "an entry names {name:?}, which is no segment"
                )));
            }
            let path = self.dir.join(name);
            let file =
                self.fs.exists(&path)?.then(|| self.fs.open(&path, self.mode)).transpose()?;
            self.files.insert(name.to_owned(), file);
        }
        Ok(self.files.get(name).and_then(Option::as_deref))
    }
}

/// One attempt to write all entries.
struct Replay<'a> {
    segments: Segments<'a>,
    /// Names the stray folders, so that a repeated replay writes the same ones.
    stray_id: Uuid,
    /// The files in those folders, by the name of the segment whose entries they have.
    set_aside: BTreeMap<String, Arc<dyn File>>,
    replayed: Replayed,
}

impl<'a> Replay<'a> {
    fn write(fs: &'a dyn FileSystem, dir: &'a Path, reader: &Reader) -> io::Result<Self> {
        let mut replay = Self {
            segments: Segments { fs, dir, mode: OpenMode::ReadWrite, files: BTreeMap::new() },
            stray_id: Uuid::from_u128(reader.salt().into()),
            set_aside: BTreeMap::new(),
            replayed: Replayed::default(),
        };
        reader.for_each(|entry| replay.apply(entry))?;
        Ok(replay)
    }

    fn apply(&mut self, entry: Entry<'_>) -> io::Result<()> {
        let is_intact = match (self.segments.get(entry.segment)?, entry.data) {
            (Some(file), _) if file.len()? >= entry.range.position => restore(file, entry)?,
            (_, EntryData::Intact(bytes)) => self.set_aside(entry.segment, bytes).map(|()| true)?,
            (_, EntryData::Damaged) => false,
        };
        if entry.data == EntryData::Damaged {
            tracing::error!(
                segment = entry.segment,
                position = entry.range.position,
                is_segment_intact = is_intact,
                "an entry of the write-ahead log is damaged; check this disk"
            );
        }
        if !is_intact {
            self.replayed.damaged.insert(self.segments.dir.join(entry.segment));
        }
        Ok(())
    }

    /// An entry consists of whole batches, so the file can be read like a segment.
    fn set_aside(&mut self, segment: &str, bytes: &[u8]) -> io::Result<()> {
        let file = match self.set_aside.get(segment) {
            Some(file) => Arc::clone(file),
            None => self.create_stray_file(segment)?,
        };
        file.write_all_at(&[IoSlice::new(bytes)], file.len()?)
    }

    fn create_stray_file(&mut self, segment: &str) -> io::Result<Arc<dyn File>> {
        let Segments { fs, dir, .. } = self.segments;
        let (live, name) = format::parse_segment(segment).ok_or(io::ErrorKind::InvalidData)?;
        let stray = PartitionDirName::in_stage(live.partition, DirStage::Stray, self.stray_id);
        let folder = dir.join(stray.text());
        fs.create_dir_all(&folder)?;
        let file = fs.open(&folder.join(name.text()), OpenMode::Create)?;
        file.set_len(0)?;
        self.set_aside.insert(segment.to_owned(), Arc::clone(&file));
        self.replayed.set_aside.insert(folder);
        Ok(file)
    }

    fn sync(self) -> io::Result<Replayed> {
        let Segments { fs, dir, files, .. } = self.segments;
        let segments = files.len();
        let files =
            Vec::from_iter(files.into_values().flatten().chain(self.set_aside.into_values()));
        if files.len() >= DISK_SYNC_SEGMENTS_MIN {
            // The files' own syncs then write nothing. They report this call's errors, and read older ones,
            // which would otherwise take the directory offline later.
            let _reported_below = fs.sync_disk(dir);
        }
        let synced = parallel::map(&files, sync_threads(fs, files.len()), |file| file.sync_data());
        synced.into_iter().collect::<io::Result<()>>()?;
        for folder in &self.replayed.set_aside {
            SetAsideCause::MissingSegment.mark(fs, folder)?;
        }
        if !self.replayed.set_aside.is_empty() {
            fs.sync_dir(dir)?;
        }
        Ok(Replayed { segments, ..self.replayed })
    }
}

/// Writes even what the segment seems to have, because a failed write-back leaves its pages in the cache.
/// Returns whether the range has its original bytes.
fn restore(file: &dyn File, Entry { range, data, .. }: Entry<'_>) -> io::Result<bool> {
    let own;
    let intact = match data {
        EntryData::Intact(bytes) => Some(bytes),
        EntryData::Damaged => {
            own = file.read_bytes_at(range.position, range.len as usize)?;
            Some(&own[..]).filter(|own| range.matches(own))
        }
    };
    let write = |bytes: &[u8]| file.write_all_at(&[IoSlice::new(bytes)], range.position);
    let written =
        intact.map_or_else(|| write(&vec![bad_blocks::FILLER; range.len as usize]), write);
    // A part of an unreadable block cannot be written. Opening the log finds that damage.
    let is_unreadable = || {
        file.read_bytes_at(range.position.saturating_sub(1), range.len as usize + 1).is_ok()
            && file.had_bad_blocks()
    };
    match written {
        Err(error) if bad_blocks::is_block_error(&error) && is_unreadable() => Ok(false),
        written => written.map(|()| intact.is_some()),
    }
}
