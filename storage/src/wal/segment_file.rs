//! A writable handle of a segment, which revokes the file's WAL entries before it changes their bytes.
//!
//! Locks are taken in this order: a file's `state`, the WAL's. A commit has the WAL's first, so it only tries
//! the file's, and leaves a busy file to be synced directly.

#![deny(clippy::missing_trait_methods, reason = "a default would hide the wrapped method")]

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::writer::Writer;
use super::{PendingAppend, Unsynced, Wal, format};
use crate::fs::{File, WalFileId, WalHandleId, is_out_of_descriptors};

/// What all handles of one file share.
#[derive(Debug, Default)]
pub(super) struct Inode {
    pub(super) id: u64,
    /// The frame and the end position of its last entry; 0 after a revocation.
    last_sequence: AtomicU64,
    logged_end: AtomicU64,
    /// A write below this position overwrites bytes that may be on their way into an entry.
    written_end: AtomicU64,
    /// How many overwrites and truncations have ended. It changes only while `state` is locked.
    rewrites: AtomicU64,
    pub(super) state: Mutex<InodeState>,
    /// The kernel reports an error once, so a sync beside the failing one could succeed before that is known.
    syncing: Mutex<()>,
}

#[derive(Debug, Default)]
pub(super) struct InodeState {
    /// Its path within the log directory, if it may have entries there.
    name: Option<String>,
    /// The handle that wrote the bytes of its live entries.
    writer: Weak<SegmentFile>,
}

impl InodeState {
    pub(super) fn set_name(&mut self, name: Option<&str>) {
        self.name = name.filter(|name| format::is_segment(name)).map(str::to_owned);
    }
}

impl Inode {
    pub(super) fn new(id: u64, name: &str) -> Self {
        let mut inode = Self { id, ..Self::default() };
        inode.state.get_mut().set_name(Some(name));
        inode
    }

    /// Makes the file independent of the WAL, for as long as the caller holds `state`.
    pub(super) fn revoke(&self, wal: &Wal, state: &InodeState) -> io::Result<()> {
        let writer = state.writer.upgrade().filter(|one| one.has_entries_from(wal.live_from()));
        if let (Some(writer), Some(name)) = (writer, &state.name) {
            writer.sync_for_wal()?;
            wal.revoke(self.id, name)?;
        }
        self.last_sequence.store(0, Ordering::SeqCst);
        self.logged_end.store(0, Ordering::SeqCst);
        Ok(())
    }
}

/// An open segment whose appends a WAL can make durable.
#[derive(Debug)]
pub(super) struct SegmentFile {
    id: WalHandleId,
    inner: Arc<dyn File>,
    inode: Arc<Inode>,
    /// Weak, because the WAL holds its segments.
    wal: Weak<Wal>,
    this: Weak<Self>,
}

impl SegmentFile {
    pub(super) fn new(
        id: WalHandleId,
        inner: Arc<dyn File>,
        inode: Arc<Inode>,
        wal: &Arc<Wal>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| {
            wal.handles.lock().insert(id, this.clone());
            Self { id, inner, inode, wal: Arc::downgrade(wal), this: this.clone() }
        })
    }

    /// Tests its path within the log directory. A busy file has none.
    pub(super) fn has_name(&self, matches: impl FnOnce(&str) -> bool) -> bool {
        self.inode.state.try_lock().is_some_and(|state| state.name.as_deref().is_some_and(matches))
    }

    pub(super) fn revoke(&self, wal: &Wal) -> io::Result<()> {
        self.inode.revoke(wal, &wal.lock(&self.inode.state))
    }

    pub(super) fn has_entries_from(&self, sequence: u64) -> bool {
        self.inode.last_sequence.load(Ordering::SeqCst) >= sequence
    }

    /// Adds an entry to the running commit if possible. With its first live entry, the file joins `added`.
    pub(super) fn log(
        &self,
        append: &PendingAppend,
        live_from: u64,
        writer: &mut Writer,
        added: &mut Vec<(u64, Unsynced)>,
    ) -> io::Result<bool> {
        let Some(mut state) = self.inode.state.try_lock() else { return Ok(false) };
        if append.file.rewrites != self.inode.rewrites.load(Ordering::SeqCst) {
            return Ok(false);
        }
        let is_first = !self.has_entries_from(live_from);
        let Some(name) =
            state.name.as_ref().filter(|_| is_first || state.writer.ptr_eq(&self.this))
        else {
            return Ok(false);
        };
        self.inode.logged_end.fetch_max(append.range.end(), Ordering::SeqCst);
        let Some(sequence) = writer.add(name, &*self.inner, append)? else { return Ok(false) };
        self.inode.last_sequence.store(sequence, Ordering::SeqCst);
        if is_first {
            state.writer = self.this.clone();
            let unsynced = |file| (self.inode.id, Unsynced { first_frame: sequence, file });
            added.extend(self.this.upgrade().map(unsynced));
        }
        Ok(true)
    }

    /// A file that another program has removed needs no sync.
    pub(super) fn sync_for_wal(&self) -> io::Result<()> {
        match self.sync_data() {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(()),
            synced => synced,
        }
    }

    fn open_wal(&self) -> io::Result<Arc<Wal>> {
        self.wal.upgrade().ok_or_else(|| io::Error::other("the log directory is closed"))
    }

    /// Runs a change to the bytes from `position` on.
    fn change(&self, position: u64, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let (wal, inode) = (self.open_wal()?, &self.inode);
        let state = wal.lock(&inode.state);
        if position < inode.logged_end.load(Ordering::SeqCst) {
            inode.revoke(&wal, &state)?;
        }
        let changed = change();
        // Afterwards, so that an id which was taken during the change is outdated too.
        inode.rewrites.fetch_add(1, Ordering::SeqCst);
        changed
    }
}

impl Drop for SegmentFile {
    fn drop(&mut self) {
        if let Some(wal) = self.wal.upgrade() {
            wal.handles.lock().remove(&self.id);
        }
    }
}

impl File for SegmentFile {
    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let write = || self.inner.write_all_at(parts, position);
        let end = position + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        match position >= self.inode.written_end.fetch_max(end, Ordering::SeqCst) {
            true => write(),
            false => self.change(position, write),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(len, || {
            self.inner.set_len(len)?;
            self.inode.written_end.fetch_min(len, Ordering::SeqCst);
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let wal = self.open_wal()?;
        let _syncing = wal.lock(&self.inode.syncing);
        let synced = self.inner.sync_data();
        if !self.has_entries_from(wal.live_from()) {
            return synced;
        }
        match synced {
            Err(error)
                if is_out_of_descriptors(&error) || error.kind() == io::ErrorKind::InvalidData =>
            {
                Err(error)
            }
            // The kernel has dropped acknowledged bytes, which only a replay brings back.
            Err(error) => Err(wal.fail(&error)),
            Ok(()) => wal.failure.get().map_or(Ok(()), |cause| Err(cause.clone().into())),
        }
    }

    fn unwritten(&self) -> Range<u64> {
        self.inner.unwritten()
    }

    fn start_write_back(&self, range: Range<u64>) -> bool {
        self.inner.start_write_back(range)
    }

    fn await_write_back(&self, range: Range<u64>) {
        self.inner.await_write_back(range);
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buf, position)
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        self.inner.read_exact_at(buf, position)
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        self.inner.read_bytes_at(position, len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.inner.is_empty()
    }

    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        self.inner.drop_page_cache(position)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.inner.preallocate(len)
    }

    fn wal_id(&self) -> Option<WalFileId> {
        Some(WalFileId { handle: self.id, rewrites: self.inode.rewrites.load(Ordering::SeqCst) })
    }

    fn needs_disk_sync(&self) -> bool {
        self.inner.needs_disk_sync()
    }

    fn had_bad_blocks(&self) -> bool {
        self.inner.had_bad_blocks()
    }

    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        self.inner.os_file()
    }
}
