//! A partition's handle to its log directory, for requesting flushes and reporting disk failures.
//!
//! `Replicas` handles the effect of a failure on other partitions.

use std::io;
use std::sync::Arc;

use ottla_storage::DiskFault;
use ottla_storage::flush::FlushCoordinator;
use ottla_storage::log_dir::DirHealth;
use tokio::sync::Notify;

/// A handle to a log directory and its disk. Clones share their state.
#[derive(Clone, Debug)]
pub struct LogDirHandle {
    pub flusher: FlushCoordinator,
    pub health: Arc<DirHealth>,
    /// Notified once per failure of any directory.
    pub failure_signal: Arc<Notify>,
}

impl LogDirHandle {
    /// Marks the directory as failed, which takes all its partitions offline.
    pub fn fail(&self, fault: &DiskFault) {
        if self.health.go_offline(fault) {
            self.failure_signal.notify_one();
        }
    }

    /// As [`Self::fail`], after a sync that failed.
    pub fn sync_failed(&self, fault: &DiskFault) {
        if self.health.sync_failed(fault) {
            self.failure_signal.notify_one();
        }
    }

    /// Reports an error from reading a file range of a log. A disk fault takes the directory offline.
    pub fn on_read_error(&self, error: &io::Error) {
        if let Some(fault) = DiskFault::of(error) {
            self.fail(&fault.context("a log could not be read"));
        }
    }
}
