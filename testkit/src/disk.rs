//! A file system wrapper for test brokers that simulates a full, slow or failing disk and supports snapshots.
//!
//! Every write and sync passes through it. The wrapped file system stores the data.
//! Invariant: reads work in every health state.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_storage::DiskFault;
use ottla_storage::file_name::WAL_FILE;
use ottla_storage::fs::sim::DiskError;
use ottla_storage::fs::{
    DirEntry, DiskId, DiskSpace, File, FileSystem, FlushScheduler, LockGuard, MemoryFileSystem,
    OpenMode,
};
use parking_lot::RwLock;
use serde::Deserialize;

/// The latency that a slow disk adds to each write and sync.
const SLOW_DELAY: Duration = Duration::from_millis(100);

/// The simulated condition of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum Health {
    #[default]
    Well,
    /// The disk has no free space.
    Full,
    /// Each write and each sync takes 100 ms more.
    Slow,
    /// Each write and each sync fails.
    Failing,
}

/// A test broker's disk. It is in memory unless it wraps another file system.
#[derive(Debug)]
pub struct TestDisk {
    backend: RwLock<Backend>,
    health: Arc<AtomicU8>,
}

#[derive(Debug)]
enum Backend {
    Memory(Arc<MemoryFileSystem>),
    Other(Arc<dyn FileSystem>),
}

#[derive(Debug)]
struct TestFile {
    file: Arc<dyn File>,
    is_wal: bool,
    health: Arc<AtomicU8>,
}

impl Default for TestDisk {
    fn default() -> Self {
        let backend = RwLock::new(Backend::Memory(Arc::default()));
        Self { backend, health: Arc::default() }
    }
}

impl TestDisk {
    #[must_use]
    pub fn wrap(other: Arc<dyn FileSystem>) -> Self {
        Self { backend: RwLock::new(Backend::Other(other)), health: Arc::default() }
    }

    /// Sets the disk's health, effective from the next write.
    pub fn set_health(&self, health: Health) {
        self.health.store(health as u8, Ordering::Relaxed);
    }

    /// Copies the current contents. Returns `None` if the disk is not in memory.
    #[must_use]
    pub fn snapshot(&self) -> Option<MemoryFileSystem> {
        match &*self.backend.read() {
            Backend::Memory(memory) => Some(memory.copy()),
            Backend::Other(_) => None,
        }
    }

    #[must_use]
    pub fn is_memory(&self) -> bool {
        matches!(&*self.backend.read(), Backend::Memory(_))
    }

    /// Replaces the contents. The disk's broker must not be running.
    pub fn replace(&self, contents: MemoryFileSystem) {
        *self.backend.write() = Backend::Memory(Arc::new(contents));
    }

    fn inner(&self) -> Arc<dyn FileSystem> {
        match &*self.backend.read() {
            Backend::Memory(memory) => Arc::clone(memory) as Arc<dyn FileSystem>,
            Backend::Other(other) => Arc::clone(other),
        }
    }
}

/// Applies the disk's health to a write that needs free space.
fn inject_write_fault(health: &AtomicU8) -> io::Result<()> {
    match health.load(Ordering::Relaxed) {
        current if current == Health::Full as u8 => Err(DiskError::NoSpace.to_io()),
        _ => inject_io_fault(health),
    }
}

/// Applies the disk's health to a write or sync that needs no free space.
fn inject_io_fault(health: &AtomicU8) -> io::Result<()> {
    match health.load(Ordering::Relaxed) {
        current if current == Health::Failing as u8 => {
            let error = DiskError::Io.to_io();
            let fault = DiskFault::of(&error)
                .map(|fault| fault.context("disk failure injected by the test"));
            Err(fault.map_or(error, io::Error::from))
        }
        current if current == Health::Slow as u8 => {
            std::thread::sleep(SLOW_DELAY);
            Ok(())
        }
        _ => Ok(()),
    }
}

impl FileSystem for TestDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        if mode != OpenMode::Read {
            inject_io_fault(&self.health)?;
        }
        let file = self.inner().open(path, mode)?;
        Ok(Arc::new(TestFile {
            file,
            is_wal: path.ends_with(WAL_FILE),
            health: Arc::clone(&self.health),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        inject_write_fault(&self.health)?;
        self.inner().create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.inner().rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.inner().hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.inner().remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.inner().remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner().list(path)
    }

    fn file_id(&self, path: &Path) -> io::Result<Option<String>> {
        self.inner().file_id(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner().exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.inner().sync_dir(path)
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.inner().sync_disk(path)
    }

    fn disk_id(&self, path: &Path) -> io::Result<DiskId> {
        self.inner().disk_id(path)
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let space = self.inner().space(path)?;
        let is_full = self.health.load(Ordering::Relaxed) == Health::Full as u8;
        Ok(DiskSpace { available: if is_full { 0 } else { space.available }, ..space })
    }

    fn is_volatile(&self) -> bool {
        self.inner().is_volatile()
    }

    fn flush_scheduler(&self) -> Option<Arc<dyn FlushScheduler>> {
        self.inner().flush_scheduler()
    }

    fn zeroes_lost_writes(&self, dir: &Path) -> bool {
        self.inner().zeroes_lost_writes(dir)
    }

    fn overwrites_in_place(&self, dir: &Path) -> bool {
        self.inner().overwrites_in_place(dir)
    }

    fn boot_id(&self) -> Option<String> {
        self.inner().boot_id()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.inner().lock(path)
    }
}

impl File for TestFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        match self.is_wal && position < self.file.len()? {
            true => inject_io_fault(&self.health)?,
            false => inject_write_fault(&self.health)?,
        }
        self.file.write_all_at(parts, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        inject_io_fault(&self.health)?;
        self.file.sync_data()
    }

    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        self.file.drop_page_cache(position)
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        self.file.read_bytes_at(position, len)
    }

    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        self.file.os_file()
    }
}
