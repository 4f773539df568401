//! Tracks whether a log directory is offline.
//!
//! This module also records a failed sync for the next start. Callers react to the state.
//!
//! Invariant: an offline directory stays offline until it is reopened.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use super::boot_id;
use super::space::SpaceGuard;
use crate::activity::DiskActivity;
use crate::disk_fault::DiskFault;
use crate::fs::FileSystem;

/// The health of one log directory, shared by all its users. A check costs one atomic load.
#[derive(Debug)]
pub struct DirHealth {
    path: PathBuf,
    offline: OnceLock<DiskFault>,
    /// Used to record a failed sync.
    fs: Option<Arc<dyn FileSystem>>,
    space: SpaceGuard,
    activity: Arc<DiskActivity>,
    has_stray_dirs: AtomicBool,
}

impl DirHealth {
    /// Creates the state of an online directory.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        let (space, activity) = (SpaceGuard::new(None), Arc::default());
        Self {
            path,
            offline: OnceLock::new(),
            fs: None,
            space,
            activity,
            has_stray_dirs: AtomicBool::new(false),
        }
    }

    pub(super) fn with_file_system(path: PathBuf, fs: Arc<dyn FileSystem>) -> Self {
        let space = SpaceGuard::new(Some((Arc::clone(&fs), path.clone())));
        let activity = fs.activity(&path).unwrap_or_default();
        Self {
            path,
            offline: OnceLock::new(),
            fs: Some(fs),
            space,
            activity,
            has_stray_dirs: AtomicBool::new(false),
        }
    }

    /// Notes that the directory has a stray partition folder, which may hold records that were set aside.
    pub fn on_stray_dir(&self) {
        self.has_stray_dirs.store(true, Ordering::Release);
    }

    #[must_use]
    pub fn has_stray_dirs(&self) -> bool {
        self.has_stray_dirs.load(Ordering::Acquire)
    }

    /// The free space of its disk.
    pub const fn space(&self) -> &SpaceGuard {
        &self.space
    }

    /// Whether the directory responds in time.
    #[must_use]
    pub const fn activity(&self) -> &Arc<DiskActivity> {
        &self.activity
    }

    /// Like [`Self::go_offline`], but also records a failed sync for the next start. Any block of that sync
    /// may be missing, as after a power failure.
    pub fn sync_failed(&self, fault: &DiskFault) -> bool {
        self.record_failed_sync();
        self.go_offline(fault)
    }

    /// Records for the next start that unsynced blocks may be missing.
    pub fn record_failed_sync(&self) {
        if let Some(fs) = &self.fs
            && let Err(error) = boot_id::invalidate(&**fs, &self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot record the failed sync for the next start");
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Takes the directory offline, and returns whether it was online. Only the first reason is kept.
    pub fn go_offline(&self, fault: &DiskFault) -> bool {
        let first = self.offline.set(fault.clone()).is_ok();
        if first {
            tracing::error!(path = %self.path.display(), reason = fault.as_str(), "log directory goes offline");
        }
        first
    }

    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.offline.get().is_some()
    }

    /// Why the directory is offline, or `None` if it is online.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.fault().map(DiskFault::as_str)
    }

    #[must_use]
    pub fn fault(&self) -> Option<&DiskFault> {
        self.offline.get()
    }
}
