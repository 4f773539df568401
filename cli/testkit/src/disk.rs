//! The disk of a broker under test, which can be full, slow or failing, and remember a state.
//!
//! Owns: what every write and sync goes through. Never: keeps a byte itself. Invariant: reading works
//! whatever the disk is like.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_storage::flush::FlushCoordinator;
use ottla_storage::fs::{
    DirEntry, DiskId, DiskSpace, File, FileSystem, LockGuard, MemoryFileSystem, OpenMode,
};
use parking_lot::RwLock;
use serde::Deserialize;

/// How long a slow disk takes for each write and sync beyond its time.
const SLOW_BY: Duration = Duration::from_millis(100);

/// What a disk is like.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum Health {
    #[default]
    Well,
    /// There is no room for another byte.
    Full,
    /// Each write and each sync takes 100 ms more.
    Slow,
    /// Each write and each sync fails.
    Failing,
}

/// A disk, in memory unless another one is given.
#[derive(Debug)]
pub struct Disk {
    holds: RwLock<Holds>,
    health: Arc<AtomicU8>,
}

#[derive(Debug)]
enum Holds {
    Memory(Arc<MemoryFileSystem>),
    Other(Arc<dyn FileSystem>),
}

#[derive(Debug)]
struct Watched {
    file: Arc<dyn File>,
    health: Arc<AtomicU8>,
}

impl Default for Disk {
    fn default() -> Self {
        let holds = RwLock::new(Holds::Memory(Arc::default()));
        Self { holds, health: Arc::default() }
    }
}

impl Disk {
    #[must_use]
    pub fn over(other: Arc<dyn FileSystem>) -> Self {
        Self { holds: RwLock::new(Holds::Other(other)), health: Arc::default() }
    }

    /// From the next write on it is like that.
    pub fn set(&self, health: Health) {
        self.health.store(health as u8, Ordering::Relaxed);
    }

    /// All that it holds now; `None` where that is not in memory.
    #[must_use]
    pub fn copy(&self) -> Option<MemoryFileSystem> {
        match &*self.holds.read() {
            Holds::Memory(memory) => Some(memory.copy()),
            Holds::Other(_) => None,
        }
    }

    #[must_use]
    pub fn is_memory(&self) -> bool {
        matches!(&*self.holds.read(), Holds::Memory(_))
    }

    /// Has it hold something else; its broker must not run.
    pub fn replace(&self, with: MemoryFileSystem) {
        *self.holds.write() = Holds::Memory(Arc::new(with));
    }

    fn inner(&self) -> Arc<dyn FileSystem> {
        match &*self.holds.read() {
            Holds::Memory(memory) => Arc::clone(memory) as Arc<dyn FileSystem>,
            Holds::Other(other) => Arc::clone(other),
        }
    }
}

/// What a write that takes room finds.
fn write(health: &AtomicU8) -> io::Result<()> {
    match health.load(Ordering::Relaxed) {
        found if found == Health::Full as u8 => Err(io::ErrorKind::StorageFull.into()),
        _ => sync(health),
    }
}

/// What a write or a sync finds that needs no room.
fn sync(health: &AtomicU8) -> io::Result<()> {
    match health.load(Ordering::Relaxed) {
        found if found == Health::Failing as u8 => {
            Err(io::Error::other("the test has this disk fail"))
        }
        found if found == Health::Slow as u8 => {
            std::thread::sleep(SLOW_BY);
            Ok(())
        }
        _ => Ok(()),
    }
}

impl FileSystem for Disk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        if mode != OpenMode::Read {
            sync(&self.health)?;
        }
        let file = self.inner().open(path, mode)?;
        Ok(Arc::new(Watched { file, health: Arc::clone(&self.health) }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        write(&self.health)?;
        self.inner().create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        sync(&self.health)?;
        self.inner().rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        sync(&self.health)?;
        self.inner().remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        sync(&self.health)?;
        self.inner().remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner().list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner().exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        sync(&self.health)?;
        self.inner().sync_dir(path)
    }

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        sync(&self.health)?;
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

    fn flusher(&self, path: &Path) -> Option<FlushCoordinator> {
        self.inner().flusher(path)
    }

    fn boot_id(&self) -> Option<String> {
        self.inner().boot_id()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.inner().lock(path)
    }
}

impl File for Watched {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        write(&self.health)?;
        self.file.write_all_at(parts, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        sync(&self.health)?;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        sync(&self.health)?;
        self.file.sync_data()
    }

    fn forget_cached(&self, position: u64) -> io::Result<()> {
        self.file.forget_cached(position)
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        self.file.read_bytes_at(position, len)
    }

    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        self.file.os_file()
    }
}
