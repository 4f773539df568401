//! An in-memory file system: the default of the embeddable broker, also used for fast tests.
//!
//! It stores a directory tree, and each file as a sequence of chunks. It has no size limit and no durability:
//! a sync does nothing and succeeds.
//!
//! Invariants: a file's chunks do not overlap, the growing chunk comes last, and ranges without a chunk read
//! as zeros. Appending never moves written bytes, so reads of finished chunks return slices of them.

mod contents;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustix::io::Errno;

use super::{DirEntry, DiskId, DiskSpace, EntryKind, File, FileSystem, LockGuard, OpenMode};
use contents::Contents;

/// The reported free space, large enough for any placement rule.
const REPORTED_SPACE: u64 = 1 << 46;

/// Directories and files that live until their last reference is dropped. Each instance is a separate disk.
#[derive(Debug, Default)]
pub struct MemoryFileSystem {
    root: Mutex<Directory>,
    locks: Arc<Mutex<BTreeSet<PathBuf>>>,
}

type Directory = BTreeMap<String, Node>;

#[derive(Debug)]
enum Node {
    Directory(Directory),
    File(Arc<RwLock<Contents>>),
}

impl MemoryFileSystem {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an independent copy with no locks held. Open handles still refer to the original.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self { root: Mutex::new(copy_dir(&self.root.lock())), locks: Arc::default() }
    }
}

fn copy_dir(dir: &Directory) -> Directory {
    let copy = |node: &Node| match node {
        Node::Directory(dir) => Node::Directory(copy_dir(dir)),
        Node::File(contents) => Node::File(Arc::new(RwLock::new(contents.read().clone()))),
    };
    dir.iter().map(|(name, node)| (name.clone(), copy(node))).collect()
}

/// The components of a path, without the root and `.`. Rejects `..`.
pub(super) fn path_components(path: &Path) -> io::Result<Vec<&str>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => {
                names.push(name.to_str().ok_or(io::ErrorKind::InvalidFilename)?);
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
            Component::ParentDir => return Err(Errno::NAMETOOLONG.into()),
        }
    }
    Ok(names)
}

fn find_dir<'a>(root: &'a mut Directory, names: &[&str]) -> io::Result<&'a mut Directory> {
    let mut at = root;
    for name in names {
        match at.get_mut(*name) {
            Some(Node::Directory(next)) => at = next,
            Some(Node::File(_)) => return Err(Errno::NOTDIR.into()),
            None => return Err(Errno::NOENT.into()),
        }
    }
    Ok(at)
}

/// Returns a path's parent directory and its last component.
fn find_parent<'a, 'p>(
    root: &'a mut Directory,
    path: &'p Path,
) -> io::Result<(&'a mut Directory, &'p str)> {
    let names = path_components(path)?;
    let (last, ancestors) = names.split_last().ok_or(io::ErrorKind::InvalidFilename)?;
    Ok((find_dir(root, ancestors)?, last))
}

impl FileSystem for MemoryFileSystem {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut root = self.root.lock();
        let (dir, name) = find_parent(&mut root, path)?;
        let contents = match (dir.get(name), mode) {
            (Some(Node::Directory(_)), _) => return Err(Errno::ISDIR.into()),
            (Some(Node::File(_)), OpenMode::CreateNew) => {
                return Err(Errno::EXIST.into());
            }
            (Some(Node::File(contents)), _) => Arc::clone(contents),
            (None, OpenMode::Read | OpenMode::ReadWrite) => {
                return Err(Errno::NOENT.into());
            }
            (None, OpenMode::Create | OpenMode::CreateNew) => {
                let contents = Arc::new(RwLock::new(Contents::default()));
                dir.insert(name.to_owned(), Node::File(Arc::clone(&contents)));
                contents
            }
        };
        Ok(Arc::new(MemoryFile { contents, writable: mode != OpenMode::Read }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut root = self.root.lock();
        let mut at = &mut *root;
        for name in path_components(path)? {
            let next =
                at.entry(name.to_owned()).or_insert_with(|| Node::Directory(Directory::new()));
            match next {
                Node::Directory(next) => at = next,
                Node::File(_) => return Err(Errno::NOTDIR.into()),
            }
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if to != from && to.starts_with(from) {
            return Err(Errno::INVAL.into());
        }
        let mut root = self.root.lock();
        let (source, from_name) = find_parent(&mut root, from)?;
        let is_dir = match source.get(from_name) {
            None => return Err(Errno::NOENT.into()),
            Some(node) => matches!(node, Node::Directory(_)),
        };
        let (target, to_name) = find_parent(&mut root, to)?;
        match target.get(to_name) {
            Some(Node::Directory(_)) if !is_dir => return Err(Errno::ISDIR.into()),
            Some(Node::File(_)) if is_dir => return Err(Errno::NOTDIR.into()),
            Some(Node::Directory(existing)) if !existing.is_empty() && to != from => {
                return Err(Errno::NOTEMPTY.into());
            }
            _ => {}
        }
        let (source, from_name) = find_parent(&mut root, from)?;
        let Some(node) = source.remove(from_name) else {
            return Err(Errno::NOENT.into());
        };
        let (target, to_name) = find_parent(&mut root, to)?;
        target.insert(to_name.to_owned(), node);
        Ok(())
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut root = self.root.lock();
        let (source, name) = find_parent(&mut root, from)?;
        let Some(Node::File(contents)) = source.get(name) else {
            return Err(Errno::NOENT.into());
        };
        let node = Node::File(Arc::clone(contents));
        let (target, name) = find_parent(&mut root, to)?;
        if target.contains_key(name) {
            return Err(Errno::EXIST.into());
        }
        target.insert(name.to_owned(), node);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut root = self.root.lock();
        let (dir, name) = find_parent(&mut root, path)?;
        match dir.get(name) {
            None => Err(Errno::NOENT.into()),
            Some(Node::Directory(_)) => Err(Errno::ISDIR.into()),
            Some(Node::File(_)) => {
                dir.remove(name);
                Ok(())
            }
        }
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut root = self.root.lock();
        let (dir, name) = find_parent(&mut root, path)?;
        match dir.get(name) {
            None => Err(Errno::NOENT.into()),
            Some(Node::File(_)) => Err(Errno::NOTDIR.into()),
            Some(Node::Directory(_)) => {
                dir.remove(name);
                Ok(())
            }
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut root = self.root.lock();
        let entries =
            find_dir(&mut root, &path_components(path)?)?.iter().map(|(name, node)| match node {
                Node::Directory(_) => {
                    DirEntry { name: name.clone(), kind: EntryKind::Directory, len: 0 }
                }
                Node::File(contents) => DirEntry {
                    name: name.clone(),
                    kind: EntryKind::File,
                    len: contents.read().len(),
                },
            });
        Ok(entries.collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let mut root = self.root.lock();
        if path_components(path)?.is_empty() {
            return Ok(true);
        }
        Ok(find_parent(&mut root, path).is_ok_and(|(dir, name)| dir.contains_key(name)))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        find_dir(&mut self.root.lock(), &path_components(path)?).map(|_| ())
    }

    fn sync_disk(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn disk_id(&self, _path: &Path) -> io::Result<DiskId> {
        Ok(DiskId(0))
    }

    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        Ok(DiskSpace { total: REPORTED_SPACE, available: REPORTED_SPACE, reserved: 0 })
    }

    fn is_volatile(&self) -> bool {
        true
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.open(path, OpenMode::Create)?;
        if !self.locks.lock().insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(MemoryLock { path: path.to_owned(), locks: Arc::clone(&self.locks) }))
    }
}

#[derive(Debug)]
struct MemoryLock {
    path: PathBuf,
    locks: Arc<Mutex<BTreeSet<PathBuf>>>,
}

impl LockGuard for MemoryLock {}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        self.locks.lock().remove(&self.path);
    }
}

#[derive(Debug)]
struct MemoryFile {
    contents: Arc<RwLock<Contents>>,
    writable: bool,
}

impl MemoryFile {
    fn check_writable(&self) -> io::Result<()> {
        if self.writable { Ok(()) } else { Err(Errno::ACCESS.into()) }
    }
}

impl File for MemoryFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        Ok(self.contents.read().read_at(buf, position))
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.check_writable()?;
        let len = parts.iter().fold(0u64, |sum, part| sum.saturating_add(part.len() as u64));
        if position.checked_add(len).is_none_or(|end| end > i64::MAX as u64) {
            return Err(Errno::FBIG.into());
        }
        let mut contents = self.contents.write();
        let mut at = position;
        for part in parts {
            contents.write_at(part, at);
            at += part.len() as u64;
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.contents.read().len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        self.contents.write().set_len(len);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        if let Some(found) = self.contents.read().slice(position, len) {
            return Ok(found);
        }
        Ok(self.contents.write().read_bytes(position, len))
    }
}
