//! Syncs one mounted file system with `syncfs`, and tracks which writes each call covered.
//!
//! The module `syncfs_support` decides whether `syncfs` is reliable.
//!
//! The descriptor stays open, because the kernel reports a failed write-back only through descriptors that
//! were open when it happened. The kernel reports it only once, so after a failure files are synced
//! individually.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

#[cfg(target_os = "linux")]
use super::syncfs_support::{SyncfsSupport, syncfs_support};
use crate::disk_fault::{clone_error, reword};

type SyncCall = fn(&fs::File) -> io::Result<()>;

/// A file system that several threads may sync.
#[derive(Debug)]
pub(super) struct Disk {
    handle: fs::File,
    /// `None` if `syncfs` is unreliable on this file system.
    call: Option<SyncCall>,
    /// Serializes syncs, because only the first caller gets an error that concerns all of them.
    syncing: Mutex<()>,
    /// A sync failed, maybe for a file of another program.
    failed: OnceLock<io::Error>,
    /// A folder here is a link to another disk, or a mount point, so `syncfs` misses its segments.
    pub(super) has_foreign_segments: AtomicBool,
    /// Syncs are numbered from 1.
    next_sync: AtomicU64,
    last_good_sync: AtomicU64,
}

impl Disk {
    pub(super) fn new(handle: fs::File, path: &Path) -> io::Result<Self> {
        let call = sync_call(&handle, path)?;
        Ok(Self::with_call(handle, call))
    }

    pub(super) fn with_call(handle: fs::File, call: Option<SyncCall>) -> Self {
        Self {
            handle,
            call,
            syncing: Mutex::new(()),
            failed: OnceLock::new(),
            has_foreign_segments: AtomicBool::new(false),
            next_sync: AtomicU64::new(1),
            last_good_sync: AtomicU64::new(0),
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.sync_unless(|| false)
    }

    /// `is_done` is asked once the running sync has ended.
    fn sync_unless(&self, is_done: impl FnOnce() -> bool) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        if is_done() {
            return Ok(());
        }
        let call = self.call.filter(|_| self.reports_errors()).ok_or(io::ErrorKind::Unsupported)?;
        let number = self.next_sync.fetch_add(1, Ordering::SeqCst);
        if let Err(error) = call(&self.handle) {
            self.failed.get_or_init(|| clone_error(&error));
            return Err(error);
        }
        self.last_good_sync.store(number, Ordering::SeqCst);
        Ok(())
    }

    /// Whether the next sync would report a failed write-back of any file, open or closed.
    pub(super) fn reports_errors(&self) -> bool {
        self.call.is_some() && self.failed.get().is_none()
    }

    /// The number of the first sync that covers a write which has just returned.
    pub(super) fn next_sync(&self) -> u64 {
        self.next_sync.load(Ordering::SeqCst)
    }

    pub(super) fn has_synced(&self, number: u64) -> bool {
        self.last_good_sync.load(Ordering::SeqCst) >= number
    }

    /// Ensures that sync `number` has succeeded, running it if necessary.
    pub(super) fn sync_through(&self, number: u64) -> io::Result<()> {
        if self.has_synced(number) {
            return Ok(());
        }
        self.sync_unless(|| self.has_synced(number)).map_err(|error| match self.failed.get() {
            Some(failed) if error.kind() == io::ErrorKind::Unsupported => {
                reword(failed, "a write-back failed on this disk while the file was closed")
            }
            _ => error,
        })
    }
}

#[cfg(target_os = "linux")]
fn sync_call(handle: &fs::File, path: &Path) -> io::Result<Option<SyncCall>> {
    // File system types always fit 32 bits, but the field is signed on some platforms.
    let file_system = rustix::fs::fstatfs(handle)?.f_type as u32;
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    Ok(match syncfs_support(file_system, &release) {
        SyncfsSupport::Reliable => Some(|handle| Ok(rustix::fs::syncfs(handle)?)),
        SyncfsSupport::NeedsDirSync => Some(|handle| {
            rustix::fs::syncfs(handle)?;
            handle.sync_data()
        }),
        SyncfsSupport::Unreliable(reason) => {
            tracing::info!(path = %path.display(), %reason, "files here are synced one by one");
            None
        }
    })
}

#[cfg(not(target_os = "linux"))]
fn sync_call(_: &fs::File, _: &Path) -> io::Result<Option<SyncCall>> {
    Ok(None)
}
