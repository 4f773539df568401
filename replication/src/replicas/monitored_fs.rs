//! A file system wrapper that counts the operations in flight on each log directory.
//!
//! Every operation goes through [`workers::file_operation`]. Results are passed on unchanged.

#![deny(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::executor::workers;
use bytes::Bytes;
use ottla_storage::activity::DiskActivity;
use ottla_storage::fs::{
    DirEntry, DiskId, DiskSpace, File, FileSystem, FlushScheduler, LockGuard, OpenMode,
};

/// Wraps `inner`, unless it has no disk.
pub(super) fn monitored(inner: Arc<dyn FileSystem>, roots: &[PathBuf]) -> Arc<dyn FileSystem> {
    if inner.is_volatile() {
        return inner;
    }
    let mut roots: Vec<_> = roots.iter().map(|root| (root.clone(), Arc::default())).collect();
    // A directory may be mounted within another.
    roots.sort_by(|a, b| b.0.cmp(&a.0));
    Arc::new(Monitored { inner, roots, elsewhere: Arc::default() })
}

#[derive(Debug)]
struct Monitored {
    inner: Arc<dyn FileSystem>,
    roots: Vec<(PathBuf, Arc<DiskActivity>)>,
    elsewhere: Arc<DiskActivity>,
}

#[derive(Debug)]
struct MonitoredFile {
    inner: Arc<dyn File>,
    disk: Arc<DiskActivity>,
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
    fn disk(&self, path: &Path) -> &Arc<DiskActivity> {
        let found = self.roots.iter().find(|(root, _)| path.starts_with(root));
        found.map_or(&self.elsewhere, |(_, disk)| disk)
    }
}

impl FileSystem for Monitored {
    fn activity(&self, path: &Path) -> Option<Arc<DiskActivity>> {
        Some(Arc::clone(self.disk(path)))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let disk = Arc::clone(self.disk(path));
        let inner = run(&disk, Kind::Access, || self.inner.open(path, mode))?;
        Ok(Arc::new(MonitoredFile { inner, disk }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Access, || self.inner.create_dir_all(path))
    }

    fn rename(&self, path: &Path, to: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Access, || self.inner.rename(path, to))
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

    fn exists(&self, path: &Path) -> io::Result<bool> {
        run(self.disk(path), Kind::Access, || self.inner.exists(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Sync, || self.inner.sync_dir(path))
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        run(self.disk(path), Kind::Sync, || self.inner.sync_disk(path))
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

    fn boot_id(&self) -> Option<String> {
        self.inner.boot_id()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        run(self.disk(path), Kind::Access, || self.inner.lock(path))
    }
}

impl File for MonitoredFile {
    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.disk.written.store(true, Ordering::Relaxed);
        run(&self.disk, Kind::Access, || self.inner.write_all_at(parts, position))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        run(&self.disk, Kind::Access, || self.inner.read_at(buf, position))
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        run(&self.disk, Kind::Access, || self.inner.read_exact_at(buf, position))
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

    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        run(&self.disk, Kind::Access, || self.inner.drop_page_cache(position))
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        run(&self.disk, Kind::Access, || self.inner.preallocate(len))
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        run(&self.disk, Kind::Access, || self.inner.read_bytes_at(position, len))
    }

    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        self.inner.os_file()
    }
}
