//! The file system abstraction. All of the log's I/O goes through the [`FileSystem`] and [`File`] traits, so
//! that tests can replace the disk.
//!
//! This layer does not interpret paths or formats, and does not retry. `fs/` has three implementations: the
//! operating system, memory, and a simulated disk that loses unsynced data. `fs::conformance` tests each
//! against the contract.
//!
//! # Contract
//!
//! - A write is immediately visible to later reads through any handle. It is durable only after `sync_data`
//!   on the file, or `sync_disk` on its disk, returned `Ok`.
//! - Creating, renaming or removing a file is durable only after `sync_dir` on its directory, or `sync_disk`.
//! - A removed or renamed file stays readable through open handles, as in POSIX. If descriptors are scarce,
//!   reading a removed file may fail with `InvalidData` instead.
//! - Callers may hold any number of handles. A handle is not a file descriptor.
//! - After a failed sync, the file's content past its last successful sync is unknown. The caller must not
//!   retry on the same handle: the operating system marks pages clean when their write-back fails, so a
//!   second sync succeeds without writing them. A process that opens an earlier process's files calls
//!   `drop_page_cache` before it trusts a read.
//! - A write-back error is reported once to each handle that was open when it happened. A writer keeps its
//!   handle open until its sync returns.
//! - A `sync_disk` error may concern any file on the disk, including another program's. The caller then syncs
//!   its files individually to learn which are intact. After any failed write-back on a disk, no `sync_disk`
//!   of that process succeeds.
//! - `start_write_back` and `await_write_back` make nothing durable. The next sync of the same handle returns
//!   any error that they met.
//! - `sync_disk` may succeed on a failed file system, so the sync of a file must confirm it, as in
//!   [`crate::flush::DiskSync`].

pub mod bad_blocks;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod macos;
pub mod memory;
pub mod os;
pub mod sim;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::activity::DiskActivity;

pub use memory::MemoryFileSystem;
pub use os::OsFileSystem;
pub use sim::{SimFileSystem, SimOptions};

pub use crate::disk_fault::is_out_of_descriptors;

/// How [`FileSystem::open`] treats an existing or missing file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// Must exist; writes are rejected.
    Read,
    /// Must exist.
    ReadWrite,
    /// Created when absent, kept when present.
    Create,
    /// Created; an existing file is an error of kind `AlreadyExists`.
    CreateNew,
}

/// One entry returned by [`FileSystem::list`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DirEntry {
    pub name: String,
    pub kind: EntryKind,
    /// Length in bytes; 0 for a directory.
    pub len: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EntryKind {
    File,
    Directory,
}

/// The total and free space of a disk, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    pub total: u64,
    pub available: u64,
    /// Free space that only privileged processes may use. It is part of `total`.
    pub reserved: u64,
}

impl DiskSpace {
    /// Used plus available space, which `df` takes as 100 %.
    #[must_use]
    pub fn capacity(self) -> u64 {
        self.total.saturating_sub(self.reserved)
    }

    #[must_use]
    pub fn used(self) -> u64 {
        self.capacity().saturating_sub(self.available)
    }
}

/// Identifies a disk within one [`FileSystem`]. Not stable across restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DiskId(pub u64);

/// Identifies an open segment among those of all write-ahead logs of one [`FileSystem`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WalHandleId(pub(crate) u64);

/// An open segment at one moment. Two equal ids show that it was only appended to in between.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalFileId {
    pub(crate) handle: WalHandleId,
    pub(crate) rewrites: u64,
}

/// A file system that decides when its queued flushes run.
pub trait FlushScheduler: FileSystem {
    fn schedule(&self, queue: Box<dyn PendingFlushes>);
    /// The time in which its write-backs and syncs last.
    fn clock(&self) -> Arc<dyn Fn() -> ottla_protocol::model::MonoTime + Send + Sync>;
}

/// The queued flushes of one log directory.
pub trait PendingFlushes: Send + Sync {
    fn is_empty(&self) -> bool;
    /// Runs them on the caller's thread.
    fn flush(&self);
    /// Sets the unsynced bytes from which writers wait, and returns how many have waited so far.
    fn limit_unsynced(&self, bytes: Option<u64>) -> u64;
}

/// Operations on a tree of files and directories.
pub trait FileSystem: Send + Sync + fmt::Debug {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Creates a directory and its parents. An existing directory is not an error.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Renames a file or directory, atomically replacing `to` if it exists.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file the second name `to`, which must be new. Not every file system can.
    fn hard_link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory recursively.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// The entries of a directory, sorted by name.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Makes the directory's entries durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Makes all data and directory entries on the disk of `path` durable (`syncfs`). `Unsupported` means
    /// that nothing was attempted, and the caller must sync each file.
    fn sync_disk(&self, path: &Path) -> io::Result<()>;
    /// As [`Self::sync_disk`], when no client waits. It may write thousands of files, so its duration does
    /// not show that the disk hangs.
    fn sync_disk_in_background(&self, path: &Path) -> io::Result<()> {
        self.sync_disk(path)
    }
    /// Identifies the disk of the existing `path`. Directories that one `sync_disk` covers have the same id,
    /// so that log directories on one disk share a flush thread.
    fn disk_id(&self, path: &Path) -> io::Result<DiskId>;
    fn space(&self, path: &Path) -> io::Result<DiskSpace>;
    /// Whether data is lost when the process exits, as in memory. Flushing is then free, and callers may
    /// flush inline instead of on the flush thread.
    fn is_volatile(&self) -> bool {
        false
    }
    /// Lets a simulation, which has no threads, run the flushes itself. With `None`, each disk gets a flush
    /// thread.
    fn flush_scheduler(&self) -> Option<Arc<dyn FlushScheduler>> {
        None
    }
    /// The operations in flight on the log directory that holds `path`, if they are counted.
    fn activity(&self, _path: &Path) -> Option<Arc<DiskActivity>> {
        None
    }
    /// An id that changes when the machine reboots, or `None` if unavailable. While it is unchanged, the page
    /// cache still has the writes of earlier processes.
    fn boot_id(&self) -> Option<String> {
        None
    }
    /// An id that a file keeps when it is renamed, and loses in a copy or a volume snapshot. A reboot
    /// may change it too. `None` if a restore cannot be detected. The default suits files in memory.
    fn file_id(&self, _path: &Path) -> io::Result<Option<String>> {
        Ok(Some(String::new()))
    }
    /// Whether appended bytes that a crash lost read as zeros in `dir`, and never as the disk's old contents.
    fn zeroes_lost_writes(&self, _dir: &Path) -> bool {
        false
    }
    /// Whether overwriting a file in `dir` needs no free space, on which a write-ahead log relies.
    fn overwrites_in_place(&self, _dir: &Path) -> bool {
        false
    }

    /// Takes an exclusive lock on the file at `path` (created if absent), held until the guard
    /// drops. `WouldBlock` when another process, or another guard of this one, holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>>;
}

/// Releases the lock when dropped.
pub trait LockGuard: Send + Sync + fmt::Debug {}

/// An open file. Positions are explicit: a handle has no cursor and may be shared.
pub trait File: Send + Sync + fmt::Debug {
    /// Reads at most `buf.len()` bytes at `position`; 0 at or past the end.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all of `parts`, in order, from `position` on, or fails; after a failure any prefix
    /// may have been written.
    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros, to `len` bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes the file's data and length durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// An estimate of the range that was written through this handle and that only the page cache has. Empty
    /// where write-back cannot be controlled.
    fn unwritten(&self) -> Range<u64> {
        0..0
    }
    /// Starts writing a non-empty range to the disk. Returns false if that is not possible.
    fn start_write_back(&self, _range: Range<u64>) -> bool {
        false
    }
    /// Waits until the disk has taken a range whose write-back was started.
    fn await_write_back(&self, _range: Range<u64>) {}
    /// Evicts the file's clean pages from `position` on, so that the next read goes to the disk. After a
    /// failed sync the page cache may hold clean pages that were never written. This is a hint, and does
    /// nothing where it is unsupported.
    ///
    /// # Errors
    ///
    /// An I/O error on the handle.
    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        let _ = position;
        Ok(())
    }
    /// Allocates disk space for the first `len` bytes without changing the length, which makes writing them a
    /// quarter cheaper. This is a hint, and does nothing where it is unsupported.
    ///
    /// # Errors
    ///
    /// The disk is full.
    fn preallocate(&self, len: u64) -> io::Result<()> {
        let _ = len;
        Ok(())
    }
    /// Reads `len` bytes at `position`, or fewer at the end of the file. Memory files return slices of their
    /// content. Other files read into a new buffer.
    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        // Bound the allocation by the file's size, because the length may come from a damaged index.
        let left = self.len()?.saturating_sub(position);
        let len = len.min(usize::try_from(left).unwrap_or(usize::MAX));
        let mut buf = vec![0; len];
        let mut filled = 0;
        while filled < len {
            match self.read_at(&mut buf[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        buf.truncate(filled);
        Ok(buf.into())
    }
    /// The underlying OS file, if any, for `sendfile`. Holding it keeps a file descriptor open.
    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        None
    }

    /// The id by which a write-ahead log knows this handle, if it can make its appends durable.
    fn wal_id(&self) -> Option<WalFileId> {
        None
    }

    /// Whether [`Self::sync_data`] would sync the whole disk, because the file's descriptor was closed.
    fn needs_disk_sync(&self) -> bool {
        false
    }

    /// Whether a read through this handle has returned wrong bytes in place of [`bad_blocks`].
    fn had_bad_blocks(&self) -> bool {
        false
    }

    /// Fills `buf` from `position`, or fails with `UnexpectedEof`.
    fn read_exact_at(&self, mut buf: &mut [u8], mut position: u64) -> io::Result<()> {
        while !buf.is_empty() {
            match self.read_at(buf, position) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => {
                    buf = &mut buf[read..];
                    position += read as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
