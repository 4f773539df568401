//! Two disks in memory. The one under `/bad` blocks the calling thread when a test says so.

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
    gate: Arc<Gate>,
}

#[derive(Debug, Default)]
struct Gate {
    delay: Mutex<Option<(Op, Duration)>>,
    changed: Condvar,
}

#[derive(Debug)]
struct GatedFile {
    inner: Arc<dyn File>,
    gate: Arc<Gate>,
}

impl Disks {
    /// Delays each such operation from now on; `None` also releases those that wait.
    pub(super) fn delay(&self, delay: Option<(Op, Duration)>) {
        *self.gate.delay.lock().unwrap() = delay;
        self.gate.changed.notify_all();
    }
}

impl Gate {
    fn pass(&self, op: Op) {
        let delay = self.delay.lock().unwrap();
        if let Some((_, span)) = delay.filter(|(delayed, _)| *delayed == op) {
            drop(self.changed.wait_timeout_while(delay, span, |delay| delay.is_some()));
        }
    }
}

impl FileSystem for Disks {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let gate = if path.starts_with("/bad") { Arc::clone(&self.gate) } else { Arc::default() };
        Ok(Arc::new(GatedFile { inner: self.inner.open(path, mode)?, gate }))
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

impl File for GatedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.gate.pass(Op::Read);
        self.inner.read_at(buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.gate.pass(Op::Write);
        self.inner.write_all_at(parts, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.gate.pass(Op::Sync);
        self.inner.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }
}
