//! Syncs many flush jobs with one `syncfs`, and confirms that the file system still works.
//!
//! `syncfs` succeeds without writing on a file system that an error has made read-only, and in older kernels
//! on an ext4 that has shut down. A file's `fdatasync` fails on both. A directory's does not on Btrfs.
//!
//! Invariant: no file counts as synced by `syncfs` unless an `fdatasync` succeeded after it.

use std::io;
use std::path::Path;

use super::FlushJob;
use crate::disk_fault::clone_error;
use crate::fs::{File, FileSystem};

/// What a sync of the whole disk did for a list of jobs.
#[derive(Debug)]
pub enum DiskSync {
    /// All jobs are durable.
    Complete,
    /// Each job must be synced by itself.
    Incomplete,
    /// The job at this index failed, and must not be synced again. Each other job must be synced by itself.
    JobFailed(usize, io::Error),
}

impl DiskSync {
    /// Syncs `disk`, and then one file of `jobs`. Jobs without files have no records to confirm.
    pub fn run<'a>(
        fs: &dyn FileSystem,
        disk: &Path,
        jobs: impl Iterator<Item = &'a FlushJob>,
    ) -> Self {
        if let Err(error) = fs.sync_disk(disk) {
            if error.kind() != io::ErrorKind::Unsupported {
                tracing::warn!(disk = %disk.display(), %error,
                    "a sync of the whole disk failed; files are synced one by one");
            }
            return Self::Incomplete;
        }
        for (index, job) in jobs.enumerate() {
            if let Some(file) = job.files.iter().find(|file| !is_gone(file.as_ref())) {
                return match file.sync_data() {
                    Ok(()) => Self::Complete,
                    Err(error) => Self::JobFailed(index, error),
                };
            }
        }
        Self::Complete
    }

    /// The result of the job at `index`; `None` if the caller must sync it.
    #[must_use]
    pub fn result(&self, index: usize) -> Option<io::Result<()>> {
        match self {
            Self::Complete => Some(Ok(())),
            Self::JobFailed(failed, error) if *failed == index => Some(Err(clone_error(error))),
            Self::JobFailed(..) | Self::Incomplete => None,
        }
    }
}

/// The sync of a removed file that has lost its descriptor makes no system call, so it confirms nothing.
fn is_gone(file: &dyn File) -> bool {
    file.len().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData)
}
