//! A file system wrapper that counts the operations in flight on each log directory.
//!
//! Every operation goes through [`workers::file_operation`]. Results are passed on unchanged, except that
//! reads pass over [`bad_blocks`].

#![deny(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]

use std::io::{self, IoSlice, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::executor::workers;
use bytes::Bytes;
use ottla_storage::activity::DiskActivity;
use ottla_storage::fs::{
    DirEntry, DiskId, DiskSpace, File, FileSystem, FlushScheduler, LockGuard, OpenMode, WalFileId,
    bad_blocks,
};

/// Wraps `inner`, unless it has no disk.
pub(super) fn monitored(inner: Arc<dyn FileSystem>, roots: &[PathBuf]) -> Arc<dyn FileSystem> {
    if inner.is_volatile() {
        return inner;
    }
    let root = |path: &PathBuf| {
        Arc::new(Root { fs: Arc::clone(&inner), path: path.clone(), disk: Arc::default() })
    };
    let mut roots: Vec<_> = roots.iter().map(root).collect();
    // A directory may be mounted within another.
    roots.sort_by(|a, b| b.path.cmp(&a.path));
    Arc::new(Monitored { inner, roots, elsewhere: Arc::default() })
}

/// A log directory.
#[derive(Debug)]
struct Root {
    fs: Arc<dyn FileSystem>,
    path: PathBuf,
    disk: Arc<DiskActivity>,
}

#[derive(Debug)]
struct Monitored {
    inner: Arc<dyn FileSystem>,
    roots: Vec<Arc<Root>>,
    elsewhere: Arc<DiskActivity>,
}

#[derive(Debug)]
struct MonitoredFile {
    inner: Arc<dyn File>,
    disk: Arc<DiskActivity>,
    /// Set if the file's bad blocks can be repaired.
    root: Option<Arc<Root>>,
    had_bad_blocks: AtomicBool,
}

enum Kind {
    Access,
    Sync,
    /// Any number of system calls, so its duration says nothing about the disk.
    Bulk,
}

#[inline]
fn run<T>(disk: &DiskActivity, kind: Kind, operation: impl FnOnce() -> T) -> T {
    let _counted = match kind {
        Kind::Access => Some(disk.accesses.begin()),
        Kind::Sync => Some(disk.syncs.begin()),
        Kind::Bulk => None,
    };
    workers::file_operation(disk.may_block(), operation)
}

impl Monitored {
    fn root(&self, path: &Path) -> Option<&Arc<Root>> {
        self.roots.iter().find(|root| path.starts_with(&root.path))
    }

    fn disk(&self, path: &Path) -> &Arc<DiskActivity> {
        self.root(path).map_or(&self.elsewhere, |root| &root.disk)
    }
}

impl MonitoredFile {
    #[cold]
    fn read_again(&self, error: io::Error, position: u64, len: usize) -> io::Result<Bytes> {
        let Some(root) = self.root.as_ref().filter(|_| bad_blocks::is_block_error(&error)) else {
            return Err(error);
        };
        let read = || bad_blocks::read_around(&*root.fs, &root.path, &*self.inner, position, len);
        let (bytes, has_bad_blocks) = run(&self.disk, Kind::Access, read)?;
        if has_bad_blocks && !self.had_bad_blocks.swap(true, Ordering::Relaxed) {
            tracing::error!(dir = %root.path.display(), %error,
                "the disk cannot read a block; treating its contents as damaged");
        }
        Ok(bytes.into())
    }
}

impl FileSystem for Monitored {
    fn activity(&self, path: &Path) -> Option<Arc<DiskActivity>> {
        Some(Arc::clone(self.disk(path)))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let disk = Arc::clone(self.disk(path));
        let inner = run(&disk, Kind::Access, || self.inner.open(path, mode))?;
        let root = self.root(path).filter(|_| bad_blocks::is_repairable(path)).cloned();
        Ok(Arc::new(MonitoredFile { inner, disk, root, had_bad_blocks: AtomicBool::new(false) }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Access, || self.inner.create_dir_all(path))
    }

    fn rename(&self, path: &Path, to: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Access, || self.inner.rename(path, to))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        run(self.disk(from), Kind::Access, || self.inner.hard_link(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Access, || self.inner.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Bulk, || self.inner.remove_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        run(self.disk(path), Kind::Bulk, || self.inner.list(path))
    }

    fn file_id(&self, path: &Path) -> io::Result<Option<String>> {
        run(self.disk(path), Kind::Access, || self.inner.file_id(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        run(self.disk(path), Kind::Access, || self.inner.exists(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Sync, || self.inner.sync_dir(path))
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Sync, || self.inner.sync_disk(path))
    }

    fn sync_disk_in_background(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Bulk, || self.inner.sync_disk_in_background(path))
    }

    fn disk_id(&self, path: &Path) -> io::Result<DiskId> {
        run(self.disk(path), Kind::Access, || self.inner.disk_id(path))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        run(self.disk(path), Kind::Access, || self.inner.space(path))
    }

    fn is_volatile(&self) -> bool {
        self.inner.is_volatile()
    }

    fn flush_scheduler(&self) -> Option<Arc<dyn FlushScheduler>> {
        self.inner.flush_scheduler()
    }

    fn zeroes_lost_writes(&self, dir: &Path) -> bool {
        run(self.disk(dir), Kind::Access, || self.inner.zeroes_lost_writes(dir))
    }

    fn overwrites_in_place(&self, dir: &Path) -> bool {
        run(self.disk(dir), Kind::Access, || self.inner.overwrites_in_place(dir))
    }

    fn boot_id(&self) -> Option<String> {
        self.inner.boot_id()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        run(self.disk(path), Kind::Access, || self.inner.lock(path))
    }
}

impl File for MonitoredFile {
    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        self.disk.written.fetch_add(bytes as u64, Ordering::Relaxed);
        run(&self.disk, Kind::Access, || self.inner.write_all_at(parts, position))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        run(&self.disk, Kind::Access, || self.inner.read_at(buf, position))
            .or_else(|error| self.read_again(error, position, buf.len())?.as_ref().read(buf))
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        run(&self.disk, Kind::Access, || self.inner.read_exact_at(buf, position))
            .or_else(|error| self.read_again(error, position, buf.len())?.as_ref().read_exact(buf))
    }

    fn len(&self) -> io::Result<u64> {
        run(&self.disk, Kind::Access, || self.inner.len())
    }

    fn is_empty(&self) -> io::Result<bool> {
        run(&self.disk, Kind::Access, || self.inner.is_empty())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        run(&self.disk, Kind::Access, || self.inner.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        run(&self.disk, Kind::Sync, || self.inner.sync_data())
    }

    fn unwritten(&self) -> Range<u64> {
        self.inner.unwritten()
    }

    fn start_write_back(&self, range: Range<u64>) -> bool {
        run(&self.disk, Kind::Sync, || self.inner.start_write_back(range))
    }

    fn await_write_back(&self, range: Range<u64>) {
        run(&self.disk, Kind::Sync, || self.inner.await_write_back(range));
    }

    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        run(&self.disk, Kind::Access, || self.inner.drop_page_cache(position))
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        run(&self.disk, Kind::Access, || self.inner.preallocate(len))
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        run(&self.disk, Kind::Access, || self.inner.read_bytes_at(position, len))
            .or_else(|error| self.read_again(error, position, len))
    }

    fn wal_id(&self) -> Option<WalFileId> {
        self.inner.wal_id()
    }

    fn needs_disk_sync(&self) -> bool {
        self.inner.needs_disk_sync()
    }

    fn had_bad_blocks(&self) -> bool {
        self.had_bad_blocks.load(Ordering::Relaxed)
    }

    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        self.inner.os_file()
    }
}
