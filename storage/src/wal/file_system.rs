//! A file system wrapper that gives each log directory a WAL, and revokes a segment's entries before the file
//! or its directory is renamed or removed.
//!
//! So no code that truncates, compacts, repairs, moves or deletes a log has to know of the WAL.

#![deny(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::segment_file::{Inode, SegmentFile};
use super::{Blocking, Wal};
use crate::activity::DiskActivity;
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::{
    DirEntry, DiskId, DiskSpace, File, FileSystem, FlushScheduler, LockGuard, OpenMode, WalHandleId,
};

/// The file system through which all changes to its log directories must go.
#[derive(Debug)]
pub struct WalFileSystem {
    inner: Arc<dyn FileSystem>,
    roots: Vec<Root>,
    next_handle: AtomicU64,
}

#[derive(Debug)]
struct Root {
    wal: Arc<Wal>,
    inodes: Mutex<Inodes>,
}

/// The segments that are open for writing, by their path within the log directory.
#[derive(Debug, Default)]
struct Inodes {
    by_name: BTreeMap<String, Weak<Inode>>,
    last_id: u64,
    /// Closed files are dropped when the map has grown to this size.
    prune_at: usize,
}

impl Inodes {
    fn open(&mut self, name: &str) -> Arc<Inode> {
        if let Some(known) = self.by_name.get(name).and_then(Weak::upgrade) {
            return known;
        }
        if self.by_name.len() >= self.prune_at {
            self.by_name.retain(|_, inode| inode.strong_count() > 0);
            self.prune_at = 2 * self.by_name.len();
        }
        self.last_id += 1;
        let inode = Arc::new(Inode::new(self.last_id, name));
        self.by_name.insert(name.to_owned(), Arc::downgrade(&inode));
        inode
    }

    /// The file `name`, or the files below it.
    fn at(&self, name: &str) -> impl Iterator<Item = (String, Arc<Inode>)> {
        // '0' follows '/'.
        let below = self.by_name.range(format!("{name}/")..format!("{name}0"));
        let found = self.by_name.get_key_value(name).into_iter().chain(below);
        found.filter_map(|(name, inode)| Some((name.clone(), inode.upgrade()?)))
    }
}

impl Root {
    fn name_of<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.strip_prefix(&self.wal.dir).ok()?.to_str()
    }
}

impl WalFileSystem {
    /// Wraps `inner`, and gives each of `dirs` a WAL unless it has no disk.
    #[must_use]
    pub fn new(inner: Arc<dyn FileSystem>, dirs: &[PathBuf], blocking: Blocking) -> Arc<Self> {
        let root = |dir: &PathBuf| Root {
            wal: Arc::new(Wal::new(Arc::clone(&inner), dir.clone(), blocking)),
            inodes: Mutex::default(),
        };
        let mut roots: Vec<_> = dirs.iter().filter(|_| !inner.is_volatile()).map(root).collect();
        // A directory may be mounted within another.
        roots.sort_by(|a, b| b.wal.dir.cmp(&a.wal.dir));
        Arc::new(Self { inner, roots, next_handle: AtomicU64::new(0) })
    }

    pub fn wals(&self) -> impl Iterator<Item = &Arc<Wal>> {
        self.roots.iter().map(|root| &root.wal)
    }

    fn locate<'a>(&self, path: &'a Path) -> Option<(&Root, &'a str)> {
        self.roots.iter().find_map(|root| Some((root, root.name_of(path)?)))
    }

    /// Runs `call`, which removes `path` or renames it to `target`.
    fn unlink(
        &self,
        path: &Path,
        target: Option<&Path>,
        call: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let (from, to) = (self.locate(path), target.and_then(|target| self.locate(target)));
        let mut files = Vec::new();
        for (root, name) in to.into_iter().chain(from) {
            files.extend(root.inodes.lock().at(name).map(|(name, inode)| (root, name, inode)));
        }
        files.sort_by_key(|(root, _, inode)| (&root.wal.dir, inode.id));
        files.dedup_by_key(|(.., inode)| Arc::as_ptr(inode));
        // The locks keep new entries out until the names are updated.
        let mut states = Vec::new();
        for (root, _, inode) in &files {
            let state = root.wal.lock(&inode.state);
            inode.revoke(&root.wal, &state)?;
            states.push(state);
        }
        call()?;
        for (root, name, _) in &files {
            root.inodes.lock().by_name.remove(name);
        }
        let renamed = from.zip(to).filter(|(from, to)| std::ptr::eq(from.0, to.0));
        for ((root, name, inode), state) in files.iter().zip(&mut states) {
            let new_name = renamed.and_then(|((_, from), (_, to))| {
                let rest = name.strip_prefix(from)?;
                (rest.is_empty() || rest.starts_with('/')).then(|| format!("{to}{rest}"))
            });
            state.set_name(new_name.as_deref());
            root.inodes.lock().by_name.extend(new_name.map(|name| (name, Arc::downgrade(inode))));
        }
        Ok(())
    }
}

/// Of any stage, because a rename can make it live.
fn is_log_file(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| SegmentFileName::parse(name.to_str()?));
    name.is_some_and(|name| name.kind == FileKind::Log)
}

impl FileSystem for WalFileSystem {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let found = self.locate(path).filter(|_| mode != OpenMode::Read && is_log_file(path));
        let Some((root, name)) = found else { return self.inner.open(path, mode) };
        let inode = root.inodes.lock().open(name);
        let id = WalHandleId(self.next_handle.fetch_add(1, Ordering::Relaxed));
        Ok(SegmentFile::new(id, self.inner.open(path, mode)?, inode, &root.wal))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.unlink(from, Some(to), &|| self.inner.rename(from, to))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.unlink(path, None, &|| self.inner.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.unlink(path, None, &|| self.inner.remove_dir_all(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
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

    fn sync_disk(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_disk(path)
    }

    fn sync_disk_in_background(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_disk_in_background(path)
    }

    fn disk_id(&self, path: &Path) -> io::Result<DiskId> {
        self.inner.disk_id(path)
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.inner.space(path)
    }

    fn is_volatile(&self) -> bool {
        self.inner.is_volatile()
    }

    fn flush_scheduler(&self) -> Option<Arc<dyn FlushScheduler>> {
        self.inner.flush_scheduler()
    }

    fn activity(&self, path: &Path) -> Option<Arc<DiskActivity>> {
        self.inner.activity(path)
    }

    fn boot_id(&self) -> Option<String> {
        self.inner.boot_id()
    }

    fn file_id(&self, path: &Path) -> io::Result<Option<String>> {
        self.inner.file_id(path)
    }

    fn zeroes_lost_writes(&self, dir: &Path) -> bool {
        self.inner.zeroes_lost_writes(dir)
    }

    fn overwrites_in_place(&self, dir: &Path) -> bool {
        self.inner.overwrites_in_place(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.inner.lock(path)
    }
}
