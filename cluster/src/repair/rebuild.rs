//! Runs one attempt to rebuild a damaged replica from the intact parts of all replicas and, if those are
//! not enough, from the backup. It needs no leader.
//!
//! The group runs until the new log has nearly caught up. It is stopped for the last batches and the swap.
//!
//! Invariant: the journal and the cleaner's checkpoint fit whichever log a crash leaves.

use std::io::ErrorKind;
use std::sync::Arc;

use ottla_protocol::model::{NodeId, Now, Offset};
use ottla_replication::partition::{Partition, PartitionError};
use ottla_replication::raft::{GroupId, Journal, OnDamage};
use ottla_replication::repair::RebuildFailure;
use ottla_replication::replicas::Replicas;
use ottla_storage::{
    IncomingLogError, IntactRead, MergeError, Rebuild, RebuildError, RebuildOptions,
};
use tokio::time::Instant;

use super::calls::RemoteReplica;
use super::pacing::{NextAttempt, Outlook};
use super::ranges::{BackupReader, RangeRepair};
use crate::Cluster;

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("cannot purge the journal: {0}")]
    Journal(#[from] std::io::Error),
    #[error("the replica is being compacted, moved or removed, or its disk fails")]
    Busy,
    #[error("cannot read the backup: {0}")]
    Store(String),
    #[error("there is no other copy")]
    NoSource,
}

impl Failure {
    const fn needs_another_source(&self) -> bool {
        use MergeError::{NoCopy, Unproven};
        matches!(self, Self::NoSource | Self::Rebuild(RebuildError::Merge(NoCopy(_) | Unproven(_))))
    }
}

/// Another replica's log, or one of its folders with truncated records. Each may be compacted differently.
#[derive(Clone, Copy)]
struct RemoteSource<'a> {
    replica: RemoteReplica<'a>,
    folder: Option<usize>,
}

async fn remote_sources<'a>(repair: &'a RangeRepair<'a>) -> Vec<RemoteSource<'a>> {
    let mut sources = Vec::new();
    for replica in repair.others() {
        let folders = 0..replica.truncated_folder_count().await.unwrap_or(0);
        sources.push(RemoteSource { replica, folder: None });
        sources.extend(folders.map(|index| RemoteSource { replica, folder: Some(index) }));
    }
    sources
}

pub(super) struct Attempt<'a> {
    pub(super) id: GroupId,
    pub(super) repair: &'a RangeRepair<'a>,
    /// `None` on a standalone broker.
    pub(super) cluster: Option<&'a Cluster>,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) now: Now,
    /// Whether the other replicas are asked not to compact meanwhile.
    pub(super) delays_compaction: bool,
    /// Collects the replicas of an earlier release, and those that lack part of this one's history.
    pub(super) unusable: Vec<NodeId>,
}

impl Attempt<'_> {
    /// Reads the backup only from `backup_due` on, and postpones that after a failure.
    pub(super) async fn run(&mut self, backup_due: &mut NextAttempt) -> Result<(), Failure> {
        let mut failure = Failure::NoSource;
        if !self.repair.others().is_empty() {
            let Err(error) = Box::pin(self.rebuild(None)).await else { return Ok(()) };
            self.repair.log_error("cannot rebuild a damaged replica", &error);
            failure = error;
        }
        let began = Instant::now();
        if !backup_due.is_due() || !failure.needs_another_source() {
            return Err(failure);
        }
        let Err(error) = self.rebuild_with_backup().await else { return Ok(()) };
        if !matches!(error, Failure::NoSource) {
            self.repair.log_error("cannot rebuild a damaged replica with the backup", &error);
        }
        // This may have downloaded all of it, and would again with the same result.
        let outlook = if error.needs_another_source() {
            Outlook::StoreUnchanged
        } else {
            Outlook::StoreMayChange
        };
        *backup_due = NextAttempt::after(began, outlook);
        // A backup that does not fit is no reason to truncate, but a fault of this replica's own log is.
        let is_local = matches!(
            error,
            Failure::Rebuild(RebuildError::Changed | RebuildError::Unfit(_)) | Failure::Journal(_)
        );
        Err(if is_local { error } else { failure })
    }

    async fn rebuild_with_backup(&mut self) -> Result<(), Failure> {
        let store = self.repair.store.ok_or(Failure::NoSource)?;
        let backup = store.open_backup(self.repair.partition).await.map_err(Failure::Store)?;
        Box::pin(self.rebuild(Some(&mut *backup.ok_or(Failure::NoSource)?))).await
    }

    async fn rebuild(
        &mut self,
        mut backup: Option<&mut (dyn BackupReader + '_)>,
    ) -> Result<(), Failure> {
        let (replicas, name) = (self.replicas, self.repair.partition.name());
        let _paused = replicas.pause_cleaner(name).ok_or(Failure::Busy)?;
        let journal = match self.repair.partition.is_replicated() {
            true => Some(replicas.journal_of(name).and_then(Result::ok).ok_or(Failure::Busy)?),
            false => None,
        };
        let purged = journal.as_ref().map(|journal| journal.group(self.id)?.purged);
        let others = remote_sources(self.repair).await;
        let mut options = RebuildOptions {
            sources: 1 + others.len() + usize::from(backup.is_some()),
            purged: purged.map(|purged| purged.map_or(Offset::ZERO, |(point, _)| point.end)),
            deleted_below: Offset::ZERO,
            backup: backup.as_ref().map(|backup| backup.end()),
        };
        let merged = loop {
            match self.merge(options, &others, backup.as_deref_mut()).await {
                Err(Failure::Rebuild(RebuildError::Deleted(start))) => {
                    options.deleted_below = start
                }
                merged => break merged?,
            }
        };
        // The second round copies what arrived during the first.
        let rebuild = self.copy_tail(self.copy_tail(merged).await?).await?;
        if let Some(journal) = journal {
            return self.swap_in_group(rebuild, &journal).await;
        }
        let (replicas, now) = (Arc::clone(replicas), self.now);
        self.on_disk(move |partition| {
            prepare_swap(&replicas, partition)?;
            Ok(partition.finish_unreplicated_rebuild(*rebuild, now)??)
        })
        .await
    }

    async fn swap_in_group(
        &self,
        rebuild: Box<Rebuild>,
        journal: &Arc<Journal>,
    ) -> Result<(), Failure> {
        let (replicas, now) = (Arc::clone(self.replicas), self.now);
        let swap = async {
            let rebuild = self.copy_tail(rebuild).await?;
            let unchanged = rebuild.unchanged();
            let finish = self.on_disk(move |partition| {
                // The flush thread must not wait for the new log's syncs. The stopped group appends nothing.
                let new = partition.inspect_unbounded(|log, _| log.finish_rebuild(*rebuild, now));
                Ok(Box::new(new??))
            });
            let new = finish.await?;
            journal.purge_through(self.id, unchanged.start..=unchanged.end).await?;
            self.on_disk(move |partition| {
                prepare_swap(&replicas, partition)?;
                Ok(partition.install_rebuilt(*new, now)?)
            })
            .await
        };
        let groups = &self.cluster.ok_or(Failure::Busy)?.groups;
        groups.restart_after(&self.id, OnDamage::StayOffline, swap).await.ok_or(Failure::Busy)?
    }

    pub(super) fn classify(&self, failure: &Failure, leader: Option<NodeId>) -> RebuildFailure {
        match failure {
            _ if failure.needs_another_source() => match leader {
                Some(leader) if self.unusable.contains(&leader) => RebuildFailure::LeaderUnusable,
                _ if self.unusable.is_empty() => RebuildFailure::Incomplete,
                _ => RebuildFailure::FollowerUnusable,
            },
            Failure::Rebuild(
                RebuildError::Merge(_)
                | RebuildError::Unfit(_)
                | RebuildError::Write(IncomingLogError::Invalid(_)),
            ) => RebuildFailure::Impossible,
            Failure::Rebuild(RebuildError::Changed) => RebuildFailure::LogChanged,
            Failure::Journal(error) if error.kind() == ErrorKind::InvalidData => {
                RebuildFailure::Uncommitted
            }
            _ => RebuildFailure::Interrupted,
        }
    }

    async fn merge(
        &mut self,
        options: RebuildOptions,
        others: &[RemoteSource<'_>],
        mut backup: Option<&mut (dyn BackupReader + '_)>,
    ) -> Result<Box<Rebuild>, Failure> {
        let now = self.now;
        let begin =
            self.on_disk(move |partition| Ok(Box::new(partition.begin_rebuild(options, now)??)));
        let mut rebuild = begin.await?;
        while let Some((source, request)) = rebuild.wanted() {
            let mut read = None;
            if let Some(backup) = backup.as_mut().filter(|_| source > others.len()) {
                let stored = backup.read_intact(request.offsets.clone()).await;
                read = Some(stored.map_err(Failure::Store)?);
            } else if let Some(RemoteSource { replica, folder }) =
                source.checked_sub(1).map(|index| others[index])
                && let Some(response) =
                    replica.read_intact(folder, &request, self.delays_compaction).await
            {
                let has_ended = |read: &IntactRead| read.offsets.end <= request.offsets.start;
                if folder.is_none() && response.as_ref().is_none_or(has_ended) {
                    self.unusable.push(replica.node);
                }
                read = response;
            }
            let supply = self.on_disk(move |partition| {
                let read = if source == 0 { Some(partition.read_intact(&request)?) } else { read };
                partition.admit_rebuild(read.as_ref().map_or(0, |read| read.batches.len()))?;
                rebuild.supply(read, now)?;
                Ok(rebuild)
            });
            rebuild = supply.await?;
        }
        Ok(rebuild)
    }

    /// Copies the old log up to where it ends now.
    async fn copy_tail(&self, mut rebuild: Box<Rebuild>) -> Result<Box<Rebuild>, Failure> {
        let (end, now) = (self.repair.partition.try_inspect(|log, _| log.stored_end())?, self.now);
        let mut has_more = true;
        while has_more {
            let copy = self.on_disk(move |partition| {
                let read = partition.read_intact(&rebuild.tail_request(end))?;
                partition.admit_rebuild(read.batches.len())?;
                Ok((rebuild.append_tail(read, end, now)?, rebuild))
            });
            (has_more, rebuild) = copy.await?;
        }
        Ok(rebuild)
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        step: impl FnOnce(&Arc<Partition>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        self.repair.on_disk(move |partition| Ok(step(partition))).await.ok_or(Failure::Busy)?
    }
}

fn prepare_swap(replicas: &Replicas, partition: &Partition) -> Result<(), Failure> {
    let name = partition.name();
    let is_ready = replicas.reset_cleaner(name) && replicas.discard_failed_moves(name);
    if is_ready { Ok(()) } else { Err(Failure::Busy) }
}
