//! Reads the journal's file, and keeps a second copy of it, because no other node has this node's votes.
//!
//! Invariants: a valid copy has every durable record. The copy is overwritten only while the file is durable
//! and intact.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use ottla_storage::fs::{File, FileSystem, OpenMode};

use super::state::State;
use super::{FILE_NAME, JournalError, record};
use crate::disk_frame::{self, HEADER_BYTES, Tail};

/// Release 0.1.0 does not update the copy, but removes a file of this name, so a rollback leaves no stale
/// one.
pub const COPY_NAME: &str = "replica-journal.tmp";

/// Whether a log directory has a journal.
///
/// # Errors
/// The disk fails.
pub fn exists(fs: &dyn FileSystem, dir: &Path) -> io::Result<bool> {
    Ok(fs.exists(&dir.join(FILE_NAME))? || fs.exists(&dir.join(COPY_NAME))?)
}

/// The valid frames of one file.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) bytes: Vec<u8>,
    /// The durable length in the first frame. An earlier release's file has none.
    pub(super) durable: Option<u64>,
    pub(super) state: State,
}

impl Contents {
    /// Reads the journal. If the file is damaged or lacks frames, the copy takes its place.
    pub(super) fn recover(fs: &dyn FileSystem, dir: &Path) -> Result<Self, JournalError> {
        let (path, copy_path) = (dir.join(FILE_NAME), dir.join(COPY_NAME));
        let found = Self::read(fs, &path);
        let copy = Self::read(fs, &copy_path).ok().filter(|copy| copy.durable > Some(0));
        let is_better = |copy: &Self| found.as_ref().map_or(true, |found| copy.extends(found));
        let Some(copy) = copy.filter(is_better) else { return found };
        if !found.is_ok_and(|found| Some(found.bytes.len() as u64) >= copy.durable) {
            tracing::warn!(path = %path.display(), "repairing a damaged file from its second copy; check this disk");
        }
        fs.rename(&copy_path, &path)
            .and_then(|()| fs.sync_dir(dir))
            .map_err(|source| JournalError::Io { action: "repair", path, source })?;
        Ok(copy)
    }

    fn extends(&self, other: &Self) -> bool {
        let frames = other.bytes.get(HEADER_BYTES..).unwrap_or_default();
        self.bytes.len() > other.bytes.len() && self.bytes[HEADER_BYTES..].starts_with(frames)
    }

    fn read(fs: &dyn FileSystem, path: &Path) -> Result<Self, JournalError> {
        let bytes = fs.open(path, OpenMode::Read).and_then(|file| {
            // The page cache may hold clean pages that an earlier process failed to make durable.
            file.drop_page_cache(0)?;
            file.read_bytes_at(0, usize::MAX)
        });
        let path = path.to_path_buf();
        match bytes {
            Ok(bytes) => Self::parse(with_valid_header(bytes.into()))
                .map_err(|position| JournalError::Damaged { path, position }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(source) => Err(JournalError::Io { action: "read", path, source }),
        }
    }

    /// Drops a torn tail. The error is the position of damage.
    fn parse(mut bytes: Vec<u8>) -> Result<Self, usize> {
        let mut state = State::default();
        let tail = disk_frame::walk(&bytes, |frame| {
            if frame.body.is_empty() {
                return Ok(());
            }
            record::decode_all(frame.body, |record| state.apply(record))
                .ok_or(frame.end - HEADER_BYTES)
        })?;
        let first = disk_frame::parse(&bytes, 0);
        let durable = first.filter(|first| first.body.is_empty()).map(|first| first.synced);
        match tail {
            // The header is durable before anything follows it.
            Tail::Torn(0) if bytes.len() > HEADER_BYTES => return Err(0),
            Tail::Damaged(position) => return Err(position),
            Tail::Torn(at) => bytes.truncate(at),
            Tail::Intact => {}
        }
        if Some(bytes.len() as u64) < durable {
            return Err(bytes.len());
        }
        Ok(Self { bytes, durable, state })
    }
}

/// The first frame of a file that is durable up to `len`.
pub(super) fn header(len: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    disk_frame::push(&mut bytes, 0, len, &[]);
    bytes
}

/// A crash can interrupt the write of the header, which changes neither its magic nor its size. The durable
/// length is then unknown.
fn with_valid_header(mut bytes: Vec<u8>) -> Vec<u8> {
    let unknown = header(0);
    if bytes.len() > unknown.len()
        && bytes[..8] == unknown[..8]
        && disk_frame::parse(&bytes, 0).is_none()
    {
        bytes[..unknown.len()].copy_from_slice(&unknown);
    }
    bytes
}

/// Writes and syncs a whole file, which must have a header, but not its directory.
pub(super) fn create(fs: &dyn FileSystem, path: &Path, bytes: &[u8]) -> io::Result<Arc<dyn File>> {
    let (file, header) = (fs.open(path, OpenMode::Create)?, header(bytes.len() as u64));
    file.set_len(0)?;
    file.write_all_at(&[IoSlice::new(&header), IoSlice::new(&bytes[HEADER_BYTES..])], 0)?;
    file.sync_data()?;
    Ok(file)
}

/// Replaces the copy with the durable `bytes` of `file`, and returns a file that writes to both. On a full
/// disk the journal goes without a copy until its next rewrite. The caller syncs the directory.
pub(super) fn with_copy(
    file: Arc<dyn File>,
    fs: &dyn FileSystem,
    dir: &Path,
    bytes: &[u8],
) -> io::Result<Arc<dyn File>> {
    let path = dir.join(COPY_NAME);
    remove(fs, &path)?;
    Ok(mirrored(file, create_copy(fs, &path, bytes)?))
}

/// As [`create`], for a file that the journal can do without.
pub(super) fn create_copy(
    fs: &dyn FileSystem,
    path: &Path,
    bytes: &[u8],
) -> io::Result<Option<Arc<dyn File>>> {
    create(fs, path, bytes).map(Some).or_else(|error| {
        tracing::warn!(path = %path.display(), %error, "cannot keep two copies of a file");
        remove(fs, path).map(|()| None)
    })
}

pub(super) fn mirrored(file: Arc<dyn File>, copy: Option<Arc<dyn File>>) -> Arc<dyn File> {
    match copy {
        Some(copy) => Arc::new(Mirrored([file, copy])),
        None => file,
    }
}

/// The file and its copy. As two files they would make each vote wait for a sync of the whole disk.
#[derive(Debug)]
struct Mirrored([Arc<dyn File>; 2]);

impl File for Mirrored {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.0[0].read_at(buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.0.iter().try_for_each(|file| file.write_all_at(parts, position))
    }

    fn len(&self) -> io::Result<u64> {
        self.0[0].len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.iter().try_for_each(|file| file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.iter().try_for_each(|file| file.sync_data())
    }
}

pub(super) fn remove(fs: &dyn FileSystem, path: &Path) -> io::Result<()> {
    if fs.exists(path)? { fs.remove_file(path) } else { Ok(()) }
}
