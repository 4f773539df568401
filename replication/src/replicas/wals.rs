//! Runs the checkpoints of the log directories' write-ahead logs, and reports their state.
//!
//! The caller schedules these steps. `ottla_storage::wal` decides how a checkpoint syncs.

use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use ottla_platform::failures::RoundFailures;
use ottla_protocol::model::Now;
use ottla_storage::DiskFault;
use ottla_storage::file_name::WAL_FILE;
use ottla_storage::wal::{Urgency, Wal, WalSettings, WalStatus};

use super::Replicas;
use super::directories::Directory;
use super::maintenance::directory_subject;

impl Directory {
    /// Runs a step of the write-ahead log. A disk fault takes the directory offline.
    pub(super) fn with_wal(&self, step: impl FnOnce(&Wal) -> io::Result<()>) -> io::Result<()> {
        self.wal().map_or(Ok(()), step).inspect_err(|error| {
            if let Some(fault) = DiskFault::of(error) {
                self.dir_handle()
                    .sync_failed(&fault.context(format_args!("a checkpoint of {WAL_FILE} failed")));
            }
        })
    }
}

impl Replicas {
    /// Starts and checkpoints the write-ahead logs, or closes them if there are no `settings`.
    pub fn maintain_wals(
        &self,
        settings: Option<WalSettings>,
        now: Now,
        new_salt: fn() -> io::Result<u64>,
        is_stopping: impl Fn() -> bool,
    ) -> RoundFailures {
        // The directories take turns, so one that fills hurries the others' checkpoints too.
        let urgency = || match self.wal_statuses().any(|(_, status)| status.is_filling()) {
            _ if is_stopping() => Urgency::Awaited,
            true => Urgency::Filling,
            false => Urgency::Periodic,
        };
        let failed = self.responsive_directories().filter_map(|directory| {
            let health = directory.log_dir().health();
            let done = directory.with_wal(|wal| match settings {
                Some(settings) => wal.maintain(settings, health, now.mono, new_salt, &urgency),
                None => wal.close(),
            });
            Some((directory_subject(directory), done.err()?.to_string()))
        });
        failed.collect()
    }

    /// Completes once a write-ahead log needs a checkpoint before its time.
    pub async fn wal_filling(&self) {
        poll_fn(|cx| {
            let mut wals = self.directories.all().iter().filter_map(|directory| directory.wal());
            if wals.any(|wal| wal.poll_filling(cx).is_ready()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// The directories in which small appends have synced their segments since the previous call.
    pub fn take_wal_fallbacks(&self) -> RoundFailures {
        let failed = self.directories.all().iter().filter_map(|directory| {
            Some((directory_subject(directory), directory.wal()?.take_fallback()?.to_string()))
        });
        failed.collect()
    }

    /// The write-ahead logs of the directories that are online.
    pub fn wal_statuses(&self) -> impl Iterator<Item = (&Path, WalStatus)> {
        let online = self.directories.all().iter().filter(|directory| directory.is_online());
        online.filter_map(|directory| directory.wal()).map(|wal| (wal.dir(), wal.status()))
    }

    /// Removes the flushed records from all write-ahead logs, because a replica may have moved between them.
    pub(super) fn erase_wals(&self) -> io::Result<()> {
        self.responsive_directories().try_for_each(|directory| directory.with_wal(Wal::erase))
    }

    fn responsive_directories(&self) -> impl Iterator<Item = &Arc<Directory>> {
        self.directories.all().iter().filter(|directory| directory.is_responsive())
    }
}
