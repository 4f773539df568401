//! An LRU cache of open file handles, and access to the files of a partition directory.
//!
//! The cache bounds the number of open files regardless of the number of segments. It does not interpret
//! their content. A caller's `Arc` keeps a file open even after eviction.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::file_name::SegmentFileName;
use crate::fs::{File, FileSystem, OpenMode};

/// Identifies one file within the process. Keys are never reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct HandleKey(u64);

/// The files that logs keep open, shared by all logs of a process.
#[derive(Debug)]
pub struct HandleCache {
    capacity: usize,
    next_key: AtomicU64,
    damage_count: AtomicU64,
    open: Mutex<OpenFiles>,
}

#[derive(Debug, Default)]
struct OpenFiles {
    files: HashMap<HandleKey, Slot>,
    clock: u64,
}

#[derive(Debug)]
struct Slot {
    file: Arc<dyn File>,
    last_used: u64,
}

impl HandleCache {
    /// Keeps at most about `capacity` files open, at least 8.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity: capacity.max(8),
            next_key: AtomicU64::new(0),
            damage_count: AtomicU64::new(0),
            open: Mutex::new(OpenFiles::default()),
        }
    }

    /// How many files are kept open now.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.open.lock().files.len()
    }

    /// How often a file was found damaged. While this is unchanged, no log has new damage.
    #[must_use]
    pub fn damage_count(&self) -> u64 {
        self.damage_count.load(Ordering::Acquire)
    }

    pub(crate) fn count_damage(&self) {
        self.damage_count.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn new_key(&self) -> HandleKey {
        HandleKey(self.next_key.fetch_add(1, Ordering::Relaxed))
    }

    fn get(&self, key: HandleKey) -> Option<Arc<dyn File>> {
        let mut open = self.open.lock();
        open.clock += 1;
        let clock = open.clock;
        let slot = open.files.get_mut(&key)?;
        slot.last_used = clock;
        Some(Arc::clone(&slot.file))
    }

    fn put(&self, key: HandleKey, file: &Arc<dyn File>) {
        let mut open = self.open.lock();
        open.clock += 1;
        let last_used = open.clock;
        if open.files.len() >= self.capacity {
            // Evict a quarter at once to amortize the scan.
            let mut ages: Vec<u64> = open.files.values().map(|slot| slot.last_used).collect();
            let cut = ages.len() / 4;
            let (_, oldest_kept, _) = ages.select_nth_unstable(cut);
            let oldest_kept = *oldest_kept;
            open.files.retain(|_, slot| slot.last_used >= oldest_kept);
        }
        open.files.insert(key, Slot { file: Arc::clone(file), last_used });
    }

    pub(crate) fn evict(&self, key: HandleKey) {
        self.open.lock().files.remove(&key);
    }
}

/// Whether small files may be read from the page cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PageCacheTrust {
    Trusted,
    /// A sync of an earlier process may have failed, so read from the disk.
    Untrusted,
}

/// A partition's directory, through which the log's components open their files.
#[derive(Clone)]
pub(crate) struct PartitionDir {
    pub(crate) cache: PageCacheTrust,
    pub(crate) fs: Arc<dyn FileSystem>,
    pub(crate) root: Arc<Path>,
    pub(crate) handles: Arc<HandleCache>,
}

impl fmt::Debug for PartitionDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.fmt(f)
    }
}

impl PartitionDir {
    /// An empty directory, for a file that belongs to no log.
    pub(crate) fn unnamed() -> Self {
        let (fs, handles) =
            (Arc::new(crate::fs::MemoryFileSystem::new()), Arc::new(HandleCache::new(0)));
        Self { cache: PageCacheTrust::Trusted, fs, root: Path::new("").into(), handles }
    }

    pub(crate) fn path(&self, name: SegmentFileName) -> PathBuf {
        self.root.join(name.text())
    }

    /// Opens the file for reading and writing, or returns the cached handle. `mode` decides whether to create
    /// it.
    pub(crate) fn open(
        &self,
        key: HandleKey,
        name: SegmentFileName,
        mode: OpenMode,
    ) -> io::Result<Arc<dyn File>> {
        if let Some(file) = self.handles.get(key) {
            return Ok(file);
        }
        let path = self.path(name);
        let file = self.fs.open(&path, mode).map_err(|error| explain_denied(error, &path))?;
        self.handles.put(key, &file);
        Ok(file)
    }

    /// Reads a small file, up to `max` bytes. Returns `None` if it is missing.
    pub(crate) fn read_small(&self, path: &Path, max: u64) -> io::Result<Option<Vec<u8>>> {
        let file = match self.fs.open(path, OpenMode::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(explain_denied(error, path)),
        };
        if self.cache == PageCacheTrust::Untrusted {
            file.drop_page_cache(0)?;
        }
        let mut bytes = vec![0; file.len()?.min(max) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    /// Overwrites a small file. The caller syncs it.
    pub(crate) fn write_small(&self, path: &Path, bytes: &[u8]) -> io::Result<Arc<dyn File>> {
        let file =
            self.fs.open(path, OpenMode::Create).map_err(|error| explain_denied(error, path))?;
        file.set_len(0)?;
        file.write_all_at(&[io::IoSlice::new(bytes)], 0)?;
        Ok(file)
    }

    /// Removes a file. A missing file is not an error.
    pub(crate) fn remove(&self, path: &Path) -> io::Result<()> {
        match self.fs.remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

/// Adds the path to a permission error. Callers name only the log, so an index owned by another user would
/// look like a disk problem.
fn explain_denied(error: io::Error, path: &Path) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    let path = path.display();
    let text = format!("{path}: {error}; it must be owned by the user that runs the broker");
    crate::disk_fault::reword(&error, text)
}
