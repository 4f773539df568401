//! A bounded pool of file descriptors behind any number of file handles.
//!
//! The pool closes idle descriptors and reopens files on demand, also after a rename. It does not read or
//! write.
//!
//! Unflushed logs, flush jobs and Fetch responses all hold handles, each for any number of partitions. The
//! pool enforces the limit so that none of them has to.
//!
//! Invariants:
//! - Closing a descriptor never hides a failed write-back. Either the disk's `syncfs` reports it, or the file
//!   is synced before it is closed. The handle's next sync returns the error.
//! - A handle always refers to the file that it was opened on.
//! - No system call runs under the pool's lock, so a hanging disk blocks only its own files.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};

use super::disk::Disk;
use crate::fs::is_out_of_descriptors;

/// The maximum number of evictions for one call. Other threads may take each freed descriptor first.
const RETRIES_MAX: usize = 16;
/// How many handles an eviction skips in search of one that needs no sync.
const SEARCH_MAX: usize = 64;

/// The descriptors of one [`OsFileSystem`](super::OsFileSystem).
#[derive(Debug)]
pub(super) struct Pool {
    capacity: usize,
    next_number: AtomicU64,
    /// Descriptors of removed files, which cannot be reopened.
    pinned: AtomicUsize,
    tables: Mutex<Tables>,
}

#[derive(Debug, Default)]
struct Tables {
    /// Handles whose descriptor may be closed, the next candidate first.
    queue: BTreeMap<u64, Weak<Handle>>,
    /// Handles by the bytes of their path, and their id.
    by_path: BTreeMap<(Vec<u8>, u64), Weak<Handle>>,
}

/// An open file, with or without a descriptor.
pub(super) struct Handle {
    pool: Arc<Pool>,
    id: u64,
    pub(super) writable: bool,
    device: u64,
    inode: u64,
    disk: Option<Arc<Disk>>,
    /// The number of the disk sync that covers the last write, or 0 once the file itself was synced.
    written: AtomicU64,
    /// The start and end of the bytes since the last sync or write-back began. Only pacing depends on them.
    unwritten: [AtomicU64; 2],
    /// A sync beside a wait for write-back could succeed, because that wait has taken the error.
    write_back: RwLock<()>,
    /// The handle's key in the queue. Changed under the pool's lock.
    position: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    descriptor: Option<Arc<fs::File>>,
    /// `None` once the file is removed.
    path: Option<PathBuf>,
    /// Used since an eviction last passed over it.
    used: bool,
    pinned: bool,
    /// The number of the disk sync that must confirm the writes made through closed descriptors.
    closed_unsynced: Option<u64>,
    /// The error of a write-back, or of the sync that ran before a descriptor was closed.
    sync_error: Option<io::Error>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("inode", &self.inode).finish_non_exhaustive()
    }
}

fn key(path: &Path, id: u64) -> (Vec<u8>, u64) {
    (path.as_os_str().as_bytes().to_vec(), id)
}

impl Pool {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            next_number: AtomicU64::new(1),
            pinned: AtomicUsize::new(0),
            tables: Mutex::default(),
        })
    }

    /// Takes over a file that was just opened. `disk_of` finds the disk of a device number.
    pub(super) fn register(
        self: &Arc<Self>,
        file: fs::File,
        path: &Path,
        writable: bool,
        disk_of: impl FnOnce(u64) -> Option<Arc<Disk>>,
    ) -> io::Result<Arc<Handle>> {
        let metadata = file.metadata()?;
        let descriptor = Some(Arc::new(file));
        let handle = Arc::new(Handle {
            pool: Arc::clone(self),
            id: self.next_number.fetch_add(1, Ordering::Relaxed),
            writable,
            device: metadata.dev(),
            inode: metadata.ino(),
            disk: disk_of(metadata.dev()),
            written: AtomicU64::new(0),
            unwritten: Default::default(),
            write_back: RwLock::default(),
            position: AtomicU64::new(0),
            state: Mutex::new(State {
                descriptor,
                path: Some(path.to_owned()),
                ..State::default()
            }),
        });
        self.tables.lock().by_path.insert(key(path, handle.id), Arc::downgrade(&handle));
        self.evict_until_free(handle.device);
        self.enqueue(&handle);
        Ok(handle)
    }

    /// Runs a call that needs a descriptor. If the process has none left, evicts one and retries.
    pub(super) fn retrying<T>(&self, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
        for _ in 0..RETRIES_MAX {
            match call() {
                Err(error) if is_out_of_descriptors(&error) && self.evict(None) => {}
                result => return result,
            }
        }
        call()
    }

    fn enqueue(&self, handle: &Arc<Handle>) {
        let mut tables = self.tables.lock();
        let position = self.next_number.fetch_add(1, Ordering::Relaxed);
        tables.queue.remove(&handle.position.swap(position, Ordering::Relaxed));
        tables.queue.insert(position, Arc::downgrade(handle));
    }

    fn queued(&self) -> usize {
        self.tables.lock().queue.len()
    }

    fn evict_until_free(&self, device: u64) {
        let is_full = || self.queued() + self.pinned.load(Ordering::Relaxed) >= self.capacity;
        while is_full() && self.evict(Some(device)) {}
    }

    /// Closes one idle descriptor, chosen by the clock algorithm. Returns false if all are in use. A file on
    /// a disk other than `device` is synced only as a last resort, because that disk may hang.
    fn evict(&self, device: Option<u64>) -> bool {
        let queued = self.queued();
        for passed in 0..3 * queued {
            let Some((_, next)) = self.tables.lock().queue.pop_first() else { break };
            let Some(handle) = next.upgrade() else { return true };
            let is_last_round = passed >= 2 * queued;
            let may_sync = is_last_round || (passed >= SEARCH_MAX && device == Some(handle.device));
            if handle.try_close(may_sync) {
                return true;
            }
            self.enqueue(&handle);
        }
        false
    }

    /// The handles of the file at `path`, or of all files below it.
    fn handles_at(&self, path: &Path) -> Vec<Arc<Handle>> {
        let followed_by = |byte: u8| ([path.as_os_str().as_bytes(), &[byte]].concat(), 0);
        let ranges = [key(path, 0)..key(path, u64::MAX), followed_by(b'/')..followed_by(b'/' + 1)];
        let tables = self.tables.lock();
        let found = ranges.into_iter().flat_map(|range| tables.by_path.range(range));
        found.filter_map(|(_, handle)| handle.upgrade()).collect()
    }

    /// Runs `call`, which renames `from` to `to`, or removes `to` where there is no `from`.
    pub(super) fn replace(
        &self,
        from: Option<&Path>,
        to: &Path,
        call: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut handles = self.handles_at(to);
        handles.extend(from.into_iter().flat_map(|from| self.handles_at(from)));
        handles.sort_unstable_by_key(|handle| handle.id);
        handles.dedup_by_key(|handle| handle.id);
        // Hold the locks, taken in id order, so that no handle is reopened before its path is updated.
        let mut states: Vec<_> =
            handles.iter().map(|handle| (handle, handle.state.lock())).collect();
        for (handle, state) in &mut states {
            if state.path.as_deref() == Some(to) {
                handle.pin(state);
            }
        }
        call()?;
        for (handle, state) in &mut states {
            let Some(old) = state.path.take() else { continue };
            let mut tables = self.tables.lock();
            tables.by_path.remove(&key(&old, handle.id));
            state.path = match from.and_then(|from| old.strip_prefix(from).ok()) {
                Some(rest) if rest.as_os_str().is_empty() => Some(to.to_owned()),
                Some(rest) => Some(to.join(rest)),
                None => (!old.starts_with(to)).then_some(old),
            };
            if let Some(new) = &state.path {
                tables.by_path.insert(key(new, handle.id), Arc::downgrade(handle));
            }
        }
        Ok(())
    }
}

impl Handle {
    /// The descriptor, which stays open while the caller holds it.
    pub(super) fn descriptor(self: &Arc<Self>) -> io::Result<Arc<fs::File>> {
        let mut state = self.state.lock();
        state.used = true;
        match &state.descriptor {
            Some(descriptor) => Ok(Arc::clone(descriptor)),
            None => self.reopen(&mut state),
        }
    }

    #[cold]
    fn reopen(self: &Arc<Self>, state: &mut State) -> io::Result<Arc<fs::File>> {
        // Not `NotFound`, which would count as a failed disk.
        let removed = || io::Error::new(io::ErrorKind::InvalidData, "the file has been removed");
        let path = state.path.as_ref().ok_or_else(removed)?;
        self.pool.evict_until_free(self.device);
        let open = || OpenOptions::new().read(true).write(self.writable).open(path);
        let file = match self.pool.retrying(open) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(removed()),
            opened => opened?,
        };
        if file.metadata()?.ino() != self.inode {
            return Err(removed());
        }
        self.pool.enqueue(self);
        Ok(Arc::clone(state.descriptor.insert(Arc::new(file))))
    }

    /// Runs a call after which the file has to be synced.
    pub(super) fn modify(
        self: &Arc<Self>,
        call: impl FnOnce(&fs::File) -> io::Result<()>,
    ) -> io::Result<()> {
        self.write(0..0, call)
    }

    /// As [`Self::modify`], for a call that writes `range`.
    pub(super) fn write(
        self: &Arc<Self>,
        range: Range<u64>,
        call: impl FnOnce(&fs::File) -> io::Result<()>,
    ) -> io::Result<()> {
        let descriptor = self.descriptor()?;
        let result = call(&descriptor);
        let (covered_by, [start, end]) = (self.next_disk_sync(), &self.unwritten);
        let is_first = self.written.fetch_max(covered_by, Ordering::SeqCst) < covered_by;
        if is_first || end.load(Ordering::Relaxed) != range.start {
            start.store(range.start, Ordering::Relaxed);
        }
        end.store(range.end, Ordering::Relaxed);
        result
    }

    fn next_disk_sync(&self) -> u64 {
        self.disk.as_ref().map_or(1, |disk| disk.next_sync())
    }

    /// The latest run of appends, as far as no sync or write-back has begun to write it.
    pub(super) fn unwritten(&self) -> Range<u64> {
        let [start, end] = self.unwritten.each_ref().map(|at| at.load(Ordering::Relaxed));
        let is_waiting = self.written.load(Ordering::SeqCst) >= self.next_disk_sync();
        if is_waiting { start.min(end)..end } else { 0..0 }
    }

    pub(super) fn on_write_back(&self, range: &Range<u64>) {
        let (order, start) = (Ordering::Relaxed, &self.unwritten[0]);
        let _later_range = start.compare_exchange(range.start, range.end, order, order);
    }

    /// Runs a call that may take a write-back error from the kernel. The next sync returns that error.
    pub(super) fn keeping_error(self: &Arc<Self>, call: impl FnOnce(&fs::File) -> io::Result<()>) {
        let Ok(descriptor) = self.descriptor() else { return };
        let _waiting = self.write_back.write();
        if let Err(error) = call(&descriptor) {
            self.state.lock().sync_error.get_or_insert(error);
        }
    }

    pub(super) fn sync(self: &Arc<Self>) -> io::Result<()> {
        let _no_write_back = self.write_back.read();
        let mut state = self.state.lock();
        let descriptor = match &state.descriptor {
            Some(descriptor) => Arc::clone(descriptor),
            // A removed file does not need to be durable.
            None if state.path.is_none() => return Ok(()),
            None => self.reopen(&mut state)?,
        };
        state.sync_error.take().map_or(Ok(()), Err)?;
        let closed_unsynced = state.closed_unsynced;
        drop(state);
        if let (Some(disk), Some(number)) = (&self.disk, closed_unsynced) {
            disk.sync_through(number)?;
        }
        self.written.store(0, Ordering::SeqCst);
        descriptor.sync_data()
    }

    /// Whether [`Self::sync`] would sync the whole disk.
    pub(super) fn needs_disk_sync(&self) -> bool {
        let closed = self.disk.as_ref().zip(self.state.lock().closed_unsynced);
        closed.is_some_and(|(disk, number)| !disk.has_synced(number))
    }

    pub(super) fn is_on(&self, disk: &Arc<Disk>) -> bool {
        self.disk.as_ref().is_some_and(|own| Arc::ptr_eq(own, disk))
    }

    /// The number of the disk sync that the last write is still waiting for.
    fn unsynced(&self) -> Option<u64> {
        let written = self.written.load(Ordering::SeqCst);
        let covered = self.disk.as_ref().is_some_and(|disk| disk.has_synced(written));
        (written > 0 && !covered).then_some(written)
    }

    /// Closes the descriptor if it is idle. Returns whether the handle can leave the queue.
    fn try_close(&self, may_sync: bool) -> bool {
        let Some(mut state) = self.state.try_lock() else { return false };
        let state = &mut *state;
        let Some(descriptor) = state.descriptor.as_mut().filter(|_| !state.pinned) else {
            return true;
        };
        let Some(file) = Arc::get_mut(descriptor) else { return false };
        if std::mem::take(&mut state.used) {
            return false;
        }
        if let Some(number) = self.unsynced().filter(|_| state.path.is_some()) {
            if self.disk.as_ref().is_some_and(|disk| disk.reports_errors()) {
                state.closed_unsynced = Some(number);
            } else if !may_sync {
                return false;
            } else if let Err(error) = file.sync_data() {
                state.sync_error = Some(error);
            }
            self.written.store(0, Ordering::SeqCst);
        }
        state.descriptor = None;
        true
    }

    /// Keeps a file open that is about to be removed, using at most a quarter of the pool. Skips a handle
    /// with unsynced writes, because a flush holds it, not a reader.
    fn pin(self: &Arc<Self>, state: &mut State) {
        let has_capacity = self.pool.pinned.load(Ordering::Relaxed) < self.pool.capacity / 4;
        if state.pinned || !has_capacity || self.unsynced().is_some() {
            return;
        }
        if state.descriptor.is_some() || self.reopen(state).is_ok() {
            state.pinned = true;
            self.pool.pinned.fetch_add(1, Ordering::Relaxed);
            self.pool.tables.lock().queue.remove(&self.position.load(Ordering::Relaxed));
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        self.pool.pinned.fetch_sub(usize::from(state.pinned), Ordering::Relaxed);
        let mut tables = self.pool.tables.lock();
        tables.queue.remove(self.position.get_mut());
        if let Some(path) = &state.path {
            tables.by_path.remove(&key(path, self.id));
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
