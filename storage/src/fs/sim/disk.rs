//! The state of a simulated disk, in two versions: as running processes see it, and as it is durable.
//!
//! This module tracks files and directories, and decides which unsynced changes survive a crash. Faults,
//! handles and time are in the parent module.
//!
//! Invariants: directory entries change in atomic groups, such as a rename. A crash keeps a prefix of the
//! groups that touch one name. File data survives in whole or torn blocks. Synced data always survives.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;

use rustix::io::Errno;

use super::SimOptions;
use super::faults::DiskError;
use super::random::SimRandom;
use crate::fs::bad_blocks::BLOCK_BYTES;
use crate::fs::memory::path_components;

pub(super) type InodeId = u64;
const ROOT: InodeId = 0;
/// The unit of atomic writes. Blocks tear at sector boundaries.
const SECTOR_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct FileData {
    /// The content that reads return.
    pub(super) cached: Vec<u8>,
    /// The content after a crash that loses all unsynced data.
    pub(super) durable: Vec<u8>,
    /// The numbers of the unsynced blocks.
    dirty: BTreeSet<usize>,
    len_dirty: bool,
    /// Maps a block to the wrong block that the next sync writes it to.
    misdirected: BTreeMap<usize, usize>,
    errors: WriteBackErrors,
    /// The positions of the blocks that cannot be read.
    pub(super) unreadable: BTreeSet<usize>,
}

/// Failed write-backs. Each is reported once to every handle that was open at the time.
#[derive(Clone, Copy, Debug, Default)]
struct WriteBackErrors {
    count: u64,
    /// No handle has seen the last error, so a handle opened later gets it.
    unreported: bool,
    last: Option<DiskError>,
}

#[derive(Clone, Debug)]
enum Inode {
    File(FileData),
    Directory { visible: BTreeMap<String, InodeId>, durable: BTreeMap<String, InodeId> },
}

/// Sets or removes one directory entry.
#[derive(Clone, Debug)]
struct EntryChange {
    dir: InodeId,
    name: String,
    to: Option<InodeId>,
}

#[derive(Clone, Debug)]
pub(super) struct Disk {
    inodes: BTreeMap<InodeId, Inode>,
    next_inode: InodeId,
    /// Unsynced directory changes, in order, in atomic groups.
    pending: Vec<Vec<EntryChange>>,
    block_bytes: usize,
}

/// As `Vec::resize` with zeros, which writes one byte at a time in the unoptimised build that tests use.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    bytes.truncate(len);
    bytes.append(&mut vec![0; len - bytes.len()]);
}

impl FileData {
    pub(super) fn check_readable(&self, range: Range<usize>) -> io::Result<()> {
        let overlaps = |at: &usize| range.start.max(*at) < range.end.min(at + BLOCK_BYTES as usize);
        if self.unreadable.iter().any(overlaps) { Err(DiskError::Io.to_io()) } else { Ok(()) }
    }

    /// A write replaces the blocks that it covers, and must read those that it changes in part.
    pub(super) fn replace_unreadable(&mut self, range: Range<usize>) -> io::Result<()> {
        for edge in
            [range.start, range.end].into_iter().filter(|edge| edge % BLOCK_BYTES as usize != 0)
        {
            self.check_readable(edge - 1..edge)?;
        }
        self.unreadable.retain(|at| !range.contains(at));
        Ok(())
    }

    pub(super) fn write(&mut self, bytes: &[u8], position: usize, block_bytes: usize) {
        if bytes.is_empty() {
            return;
        }
        let end = position + bytes.len();
        if end > self.cached.len() {
            self.extend(end, block_bytes);
        }
        self.cached[position..end].copy_from_slice(bytes);
        self.dirty.extend(position / block_bytes..=(end - 1) / block_bytes);
    }

    pub(super) fn set_len(&mut self, len: usize, block_bytes: usize) {
        if len > self.cached.len() {
            self.extend(len, block_bytes);
        } else if len < self.cached.len() {
            self.cached.truncate(len);
            self.unreadable.retain(|at| *at < len);
            self.dirty = self.dirty.iter().copied().filter(|b| b * block_bytes < len).collect();
            self.len_dirty = true;
        }
    }

    fn extend(&mut self, len: usize, block_bytes: usize) {
        let from = self.cached.len();
        resize(&mut self.cached, len);
        self.dirty.extend(from / block_bytes..=(len - 1) / block_bytes);
        self.len_dirty = true;
    }

    pub(super) fn sync(&mut self, block_bytes: usize) {
        resize(&mut self.durable, self.cached.len());
        for block in std::mem::take(&mut self.dirty) {
            let from = block * block_bytes;
            let to = (from + block_bytes).min(self.cached.len());
            if from >= to {
                continue;
            }
            match self.misdirected.remove(&block) {
                Some(target) => {
                    let target = (target * block_bytes).min(self.durable.len());
                    let len = (to - from).min(self.durable.len() - target);
                    self.durable[target..target + len]
                        .copy_from_slice(&self.cached[from..from + len]);
                }
                None => self.durable[from..to].copy_from_slice(&self.cached[from..to]),
            }
        }
        self.len_dirty = false;
    }

    /// The number of errors that count as already reported for a new handle.
    pub(super) fn errors_seen_at_open(&self) -> u64 {
        self.errors.count - u64::from(self.errors.unreported)
    }

    /// Returns the error that a handle has not seen yet, if any, and updates the handle's count.
    pub(super) fn take_error(&mut self, errors_seen: &mut u64) -> Option<DiskError> {
        let is_new = self.errors.count > *errors_seen;
        *errors_seen = self.errors.count;
        self.errors.unreported &= !is_new;
        self.errors.last.filter(|_| is_new)
    }

    /// Fails a sync: the dirty blocks become clean and are never written.
    pub(super) fn fail_sync(&mut self, options: &SimOptions, error: DiskError) {
        if self.dirty.is_empty() && !self.len_dirty {
            return;
        }
        self.errors =
            WriteBackErrors { count: self.errors.count + 1, unreported: true, last: Some(error) };
        let lost = std::mem::take(&mut self.dirty);
        self.len_dirty = false;
        if options.failed_sync_reads == super::FailedSyncReads::AsOnDisk {
            for block in lost {
                self.evict(block, options.block_bytes);
            }
        }
    }

    /// Evicts the clean blocks from `position` on, so that the next read returns the durable content.
    pub(super) fn evict_clean(&mut self, position: u64, block_bytes: usize) {
        let first = usize::try_from(position).unwrap_or(usize::MAX) / block_bytes;
        for block in first..self.cached.len().div_ceil(block_bytes) {
            if !self.dirty.contains(&block) {
                self.evict(block, block_bytes);
            }
        }
    }

    fn evict(&mut self, block: usize, block_bytes: usize) {
        let Some(cached) = self.cached.chunks_mut(block_bytes).nth(block) else { return };
        let durable = self.durable.chunks(block_bytes).nth(block).unwrap_or_default();
        let len = cached.len().min(durable.len());
        cached[..len].copy_from_slice(&durable[..len]);
        cached[len..].fill(0);
    }

    pub(super) fn misdirect(&mut self, position: usize, random: &mut SimRandom, block: usize) {
        let blocks = self.cached.len().div_ceil(block).max(1);
        let target = random.below(blocks as u64) as usize;
        if target != position / block {
            self.misdirected.insert(position / block, target);
        }
    }

    fn crash(&mut self, options: &SimOptions, random: &mut SimRandom) {
        let (old, new) = (self.durable.len(), self.cached.len());
        let len = match random.below(3) {
            _ if !self.len_dirty => old,
            0 => old,
            1 => new,
            // The length is updated as data is written, so any intermediate value may survive.
            _ => old.min(new) + random.below((old.max(new) - old.min(new) + 1) as u64) as usize,
        };
        let mut kept = self.durable.clone();
        resize(&mut kept, len);
        if len > old && options.lost_blocks == super::LostBlocks::Garbage {
            for byte in &mut kept[old..] {
                *byte = random.next() as u8;
            }
        }
        for block in std::mem::take(&mut self.dirty) {
            let from = block * options.block_bytes;
            let to = (from + options.block_bytes).min(new).min(len);
            if from >= to || !random.chance(options.keep_block_per_million) {
                continue;
            }
            let to = if random.chance(options.torn_block_per_million) {
                let sectors = (to - from).div_ceil(SECTOR_BYTES);
                (from + random.below(sectors as u64 + 1) as usize * SECTOR_BYTES).min(to)
            } else {
                to
            };
            kept[from..to].copy_from_slice(&self.cached[from..to]);
        }
        self.cached.clone_from(&kept);
        self.durable = kept;
        self.len_dirty = false;
        self.misdirected.clear();
        self.errors = WriteBackErrors::default();
    }
}

impl Disk {
    pub(super) fn new(block_bytes: usize) -> Self {
        let root = Inode::Directory { visible: BTreeMap::new(), durable: BTreeMap::new() };
        Self {
            inodes: BTreeMap::from([(ROOT, root)]),
            next_inode: ROOT + 1,
            pending: Vec::new(),
            block_bytes: block_bytes.max(1),
        }
    }

    fn add(&mut self, inode: Inode) -> InodeId {
        let id = self.next_inode;
        self.next_inode += 1;
        self.inodes.insert(id, inode);
        id
    }

    fn entries(&self, dir: InodeId) -> io::Result<&BTreeMap<String, InodeId>> {
        match self.inodes.get(&dir) {
            Some(Inode::Directory { visible, .. }) => Ok(visible),
            Some(Inode::File(_)) => Err(Errno::NOTDIR.into()),
            None => Err(Errno::NOENT.into()),
        }
    }

    fn walk(&self, names: &[&str]) -> io::Result<InodeId> {
        names.iter().try_fold(ROOT, |at, name| {
            let found = self.entries(at)?.get(*name).copied();
            found.ok_or_else(|| Errno::NOENT.into())
        })
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<InodeId> {
        self.walk(&path_components(path)?)
    }

    fn parent<'p>(&self, path: &'p Path) -> io::Result<(InodeId, &'p str)> {
        let names = path_components(path)?;
        let (last, above) = names.split_last().ok_or(io::ErrorKind::InvalidFilename)?;
        let dir = self.walk(above)?;
        self.entries(dir)?;
        Ok((dir, last))
    }

    pub(super) fn is_dir(&self, inode: InodeId) -> bool {
        matches!(self.inodes.get(&inode), Some(Inode::Directory { .. }))
    }

    pub(super) fn file(&self, inode: InodeId) -> io::Result<&FileData> {
        match self.inodes.get(&inode) {
            Some(Inode::File(file)) => Ok(file),
            Some(Inode::Directory { .. }) => Err(Errno::ISDIR.into()),
            None => Err(Errno::NOENT.into()),
        }
    }

    pub(super) fn file_mut(&mut self, inode: InodeId) -> io::Result<&mut FileData> {
        match self.inodes.get_mut(&inode) {
            Some(Inode::File(file)) => Ok(file),
            Some(Inode::Directory { .. }) => Err(Errno::ISDIR.into()),
            None => Err(Errno::NOENT.into()),
        }
    }

    /// Applies a group of changes to the visible entries and records it as unsynced.
    fn apply_changes(&mut self, group: Vec<EntryChange>) {
        for change in &group {
            if let Some(Inode::Directory { visible, .. }) = self.inodes.get_mut(&change.dir) {
                match change.to {
                    Some(inode) => visible.insert(change.name.clone(), inode),
                    None => visible.remove(&change.name),
                };
            }
        }
        self.pending.push(group);
    }

    pub(super) fn create_file(&mut self, path: &Path) -> io::Result<InodeId> {
        let (dir, name) = self.parent(path)?;
        let name = name.to_owned();
        let inode = self.add(Inode::File(FileData::default()));
        self.apply_changes(vec![EntryChange { dir, name, to: Some(inode) }]);
        Ok(inode)
    }

    pub(super) fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        let mut at = ROOT;
        for name in path_components(path)? {
            at = match self.entries(at)?.get(name) {
                Some(next) => *next,
                None => {
                    let inode = self.add(Inode::Directory {
                        visible: BTreeMap::new(),
                        durable: BTreeMap::new(),
                    });
                    let name = name.to_owned();
                    self.apply_changes(vec![EntryChange { dir: at, name, to: Some(inode) }]);
                    inode
                }
            };
        }
        self.entries(at).map(|_| ())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if to != from && to.starts_with(from) {
            return Err(Errno::INVAL.into());
        }
        let inode = self.find(from)?;
        let (from_dir, from_name) = self.parent(from)?;
        let (to_dir, to_name) = self.parent(to)?;
        if let Some(existing) = self.entries(to_dir)?.get(to_name).copied()
            && existing != inode
        {
            match (self.is_dir(inode), self.is_dir(existing)) {
                (false, true) => return Err(Errno::ISDIR.into()),
                (true, false) => return Err(Errno::NOTDIR.into()),
                (true, true) if !self.entries(existing)?.is_empty() => {
                    return Err(Errno::NOTEMPTY.into());
                }
                _ => {}
            }
        }
        if from != to {
            self.apply_changes(vec![
                EntryChange { dir: from_dir, name: from_name.to_owned(), to: None },
                EntryChange { dir: to_dir, name: to_name.to_owned(), to: Some(inode) },
            ]);
        }
        Ok(())
    }

    pub(super) fn link(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (inode, (dir, name)) = (self.find(from)?, self.parent(to)?);
        if self.entries(dir)?.contains_key(name) {
            return Err(Errno::EXIST.into());
        }
        self.apply_changes(vec![EntryChange { dir, name: name.to_owned(), to: Some(inode) }]);
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let (dir, name) = self.parent(path)?;
        let name = name.to_owned();
        if !self.entries(dir)?.contains_key(&name) {
            return Err(Errno::NOENT.into());
        }
        self.apply_changes(vec![EntryChange { dir, name, to: None }]);
        Ok(())
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<(String, InodeId)>> {
        let entries = self.entries(self.find(path)?)?;
        Ok(entries.iter().map(|(name, inode)| (name.clone(), *inode)).collect())
    }

    /// Makes one directory's entries durable, with their dependencies. As in a journaling file system, a
    /// rename that touches a second directory also commits all earlier changes there.
    pub(super) fn sync_dir(&mut self, dir: InodeId) {
        let mut dirs = BTreeSet::from([dir]);
        let mut chosen = vec![false; self.pending.len()];
        for (index, group) in self.pending.iter().enumerate().rev() {
            if group.iter().any(|change| dirs.contains(&change.dir)) {
                chosen[index] = true;
                dirs.extend(group.iter().map(|change| change.dir));
            }
        }
        let pending = std::mem::take(&mut self.pending);
        for (group, chosen) in pending.into_iter().zip(chosen) {
            if chosen { self.make_durable(&group) } else { self.pending.push(group) }
        }
    }

    pub(super) fn sync_all_dirs(&mut self) {
        for group in std::mem::take(&mut self.pending) {
            self.make_durable(&group);
        }
    }

    fn make_durable(&mut self, group: &[EntryChange]) {
        for change in group {
            if let Some(Inode::Directory { durable, .. }) = self.inodes.get_mut(&change.dir) {
                match change.to {
                    Some(inode) => durable.insert(change.name.clone(), inode),
                    None => durable.remove(&change.name),
                };
            }
        }
    }

    /// All files, including unlinked ones.
    pub(super) fn files_mut(&mut self) -> impl Iterator<Item = &mut FileData> {
        self.inodes.values_mut().filter_map(|inode| match inode {
            Inode::File(file) => Some(file),
            Inode::Directory { .. } => None,
        })
    }

    /// The bytes that count against the disk's capacity.
    pub(super) fn used(&self) -> u64 {
        self.reachable().iter().filter_map(|inode| self.file(*inode).ok()).fold(0, |sum, file| {
            sum.saturating_add(file.cached.len().max(file.durable.len()) as u64)
        })
    }

    fn reachable(&self) -> BTreeSet<InodeId> {
        let mut found = BTreeSet::new();
        let mut open = vec![ROOT];
        while let Some(inode) = open.pop() {
            if found.insert(inode)
                && let Some(Inode::Directory { visible, .. }) = self.inodes.get(&inode)
            {
                open.extend(visible.values());
            }
        }
        found
    }

    /// Simulates a power failure: keeps the synced state and a random part of the rest.
    pub(super) fn crash(&mut self, options: &SimOptions, random: &mut SimRandom) {
        let mut lost: BTreeSet<(InodeId, String)> = BTreeSet::new();
        for group in std::mem::take(&mut self.pending) {
            let follows_lost =
                group.iter().any(|change| lost.contains(&(change.dir, change.name.clone())));
            if !follows_lost && random.chance(options.keep_name_per_million) {
                self.make_durable(&group);
            } else {
                lost.extend(group.into_iter().map(|change| (change.dir, change.name)));
            }
        }
        for inode in self.inodes.values_mut() {
            match inode {
                Inode::File(file) => file.crash(options, random),
                Inode::Directory { visible, durable } => visible.clone_from(durable),
            }
        }
        let reachable = self.reachable();
        self.inodes.retain(|inode, _| reachable.contains(inode));
    }

    pub(super) fn block_bytes(&self) -> usize {
        self.block_bytes
    }
}
