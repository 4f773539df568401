//! Handles log directories that fail while the broker runs.
//!
//! Probes for failures that no log operation hits, and takes only the failed directory's partitions offline
//! (Kafka's `ReplicaManager.handleLogDirFailure`). The caller of [`Replicas::wait_for_failure`] notifies the
//! cluster or ends the process.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::model::{PartitionId, TopicPartition, Uuid};
use ottla_storage::DiskFault;

use super::Replicas;
use crate::partition::Partition;
use crate::raft::GroupId;
use crate::raft::journal::{Journal, JournalError, Record};

/// A log directory that has just failed. Its partitions serve no more requests.
#[derive(Clone, Debug)]
pub struct FailedDirectory {
    pub path: PathBuf,
    pub id: Uuid,
    pub reason: String,
    pub partitions: Vec<TopicPartition>,
}

impl Replicas {
    /// Completes after a directory has failed. [`Self::handle_failures`] returns which.
    pub async fn wait_for_failure(&self) {
        self.directories.failure_signal().notified().await;
    }

    /// Takes the partitions of every directory that failed since the last call offline.
    #[must_use]
    pub fn handle_failures(&self) -> Vec<FailedDirectory> {
        let mut failed = Vec::new();
        for directory in self.directories.all() {
            let Some(reason) = directory.take_failure() else { continue };
            let here: Vec<Arc<Partition>> = {
                let partitions = self.partitions.read();
                let here =
                    partitions.values().filter(|replica| replica.directory.id() == directory.id());
                here.map(|hosted| Arc::clone(&hosted.partition)).collect()
            };
            for partition in &here {
                partition.take_offline();
            }
            failed.push(FailedDirectory {
                path: directory.log_dir().path().to_path_buf(),
                id: directory.id(),
                reason,
                partitions: here.iter().map(|partition| partition.name().clone()).collect(),
            });
        }
        failed
    }

    /// Checks that every directory exists and responds. If a directory is deleted under a broker, appends to
    /// its open files keep working and would not reveal it.
    pub fn probe_directories(&self) {
        for directory in self.directories.all().iter().filter(|dir| dir.is_responsive()) {
            if let Err(error) = directory.log_dir().probe()
                && let Some(fault) = DiskFault::of(&error)
            {
                directory.dir_handle().fail(&fault);
            }
        }
    }

    /// Syncs a write to each journal, as a vote would. Otherwise nothing shows that an idle disk hangs.
    pub async fn probe_syncs(&self) {
        for directory in self.directories.all().iter().filter(|dir| dir.is_responsive()) {
            if let Some(journal) = directory.journal_if_open() {
                probe(&journal).await;
            }
        }
    }

    /// As [`Self::probe_syncs`], for directories that are about to get a group, and may have no journal yet.
    pub async fn probe_syncs_of(&self, ids: &BTreeSet<Uuid>) {
        let directories = ids.iter().filter_map(|id| self.directories.by_id(*id));
        for directory in directories.filter(|dir| dir.is_responsive()) {
            match directory.journal(&self.fs) {
                Ok(journal) => probe(&journal).await,
                Err(JournalError::Io { action, path, source }) => {
                    directory.report_log_error(&ottla_storage::LogError::Io {
                        action,
                        path,
                        source,
                    });
                }
                // The group's start reports it.
                Err(JournalError::Damaged { .. }) => {}
            }
        }
    }

    /// Whether any directory is online.
    #[must_use]
    pub fn any_online(&self) -> bool {
        self.directories.all().iter().any(|directory| directory.is_online())
    }
}

async fn probe(journal: &Arc<Journal>) {
    let no_group = GroupId { topic: Uuid::nil(), partition: PartitionId(i32::MAX) };
    if let Err(error) = journal.commit(&[Record::Forget(no_group)]).await {
        // The journal has reported the failed or full disk.
        tracing::debug!(%error, "a disk probe failed");
    }
}
