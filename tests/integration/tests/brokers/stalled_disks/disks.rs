//! Two in-memory disks. A test can make the one under `/bad` block the calling thread.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use ottla_storage::fs::{
    DirEntry, DiskId, DiskSpace, File, FileSystem, LockGuard, MemoryFileSystem, OpenMode,
};

pub(super) const FOREVER: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Op {
    Read,
    Write,
    Sync,
}

#[derive(Debug, Default)]
pub(super) struct Disks {
    inner: MemoryFileSystem,
    stall: Arc<Stall>,
}

#[derive(Debug, Default)]
struct Stall {
    delay: Mutex<Option<(Op, Duration)>>,
    changed: Condvar,
}

#[derive(Debug)]
struct StallingFile {
    inner: Arc<dyn File>,
    stall: Arc<Stall>,
}

impl Disks {
    /// Delays each such operation from now on; `None` also releases those that wait.
    pub(super) fn delay(&self, delay: Option<(Op, Duration)>) {
        *self.stall.delay.lock().unwrap() = delay;
        self.stall.changed.notify_all();
    }
}

impl Stall {
    fn wait(&self, op: Op) {
        let delay = self.delay.lock().unwrap();
        if let Some((_, duration)) = delay.filter(|(delayed, _)| *delayed == op) {
            drop(self.changed.wait_timeout_while(delay, duration, |delay| delay.is_some()));
        }
    }
}

impl FileSystem for Disks {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let stall = if path.starts_with("/bad") { Arc::clone(&self.stall) } else { Arc::default() };
        Ok(Arc::new(StallingFile { inner: self.inner.open(path, mode)?, stall }))
    }

    fn disk_id(&self, path: &Path) -> io::Result<DiskId> {
        Ok(DiskId(path.starts_with("/bad").into()))
    }

    fn sync_disk(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.inner.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.inner.lock(path)
    }
}

impl File for StallingFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.stall.wait(Op::Read);
        self.inner.read_at(buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.stall.wait(Op::Write);
        self.inner.write_all_at(parts, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.stall.wait(Op::Sync);
        self.inner.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }
}
