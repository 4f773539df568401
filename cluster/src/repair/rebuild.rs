//! Runs one attempt to rebuild a damaged replica from the intact parts of all replicas. It needs no leader.
//!
//! The group runs until the new log has nearly caught up. It is stopped for the last batches and the swap.
//!
//! Invariant: the journal and the cleaner's checkpoint fit whichever log a crash leaves.

use std::io::ErrorKind;
use std::sync::Arc;

use ottla_protocol::model::{NodeId, Now, Offset};
use ottla_replication::partition::{Partition, PartitionError};
use ottla_replication::raft::{GroupId, OnDamage};
use ottla_replication::replicas::Replicas;
use ottla_storage::{IncomingLogError, MergeError, Rebuild, RebuildError, RebuildOptions};

use super::ranges::RangeRepair;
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
}

pub(super) struct Attempt<'a> {
    pub(super) id: GroupId,
    pub(super) repair: &'a RangeRepair<'a>,
    pub(super) cluster: &'a Cluster,
    pub(super) replicas: &'a Arc<Replicas>,
    pub(super) now: Now,
    /// Whether the other replicas are asked not to compact meanwhile.
    pub(super) delays_compaction: bool,
    /// Collects the replicas of an earlier release, and those that lack part of this one's history.
    pub(super) unusable: Vec<NodeId>,
}

impl Attempt<'_> {
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let (replicas, name) = (self.replicas, self.repair.partition.name());
        let _paused = replicas.pause_cleaner(name).ok_or(Failure::Busy)?;
        let journal = replicas.journal_of(name).and_then(Result::ok).ok_or(Failure::Busy)?;
        let purged = journal.group(self.id).and_then(|records| records.purged);
        let mut options = RebuildOptions {
            sources: 1 + self.repair.others().len(),
            purged: purged.map_or(Offset::ZERO, |(point, _)| point.end),
            deleted_below: Offset::ZERO,
        };
        let merged = loop {
            match self.merge(options).await {
                Err(Failure::Rebuild(RebuildError::Deleted(start))) => {
                    options.deleted_below = start
                }
                merged => break merged?,
            }
        };
        // The second round copies what arrived during the first.
        let rebuild = self.copy_tail(self.copy_tail(merged).await?).await?;
        let (replicas, now) = (Arc::clone(replicas), self.now);
        let swap = async {
            let rebuild = self.copy_tail(rebuild).await?;
            let unchanged = rebuild.unchanged();
            let finish = self.on_disk(move |partition| {
                Ok(Box::new(partition.inspect(|log, _| log.finish_rebuild(*rebuild, now))??))
            });
            let new = finish.await?;
            journal.purge_through(self.id, unchanged.start..=unchanged.end).await?;
            self.on_disk(move |partition| {
                let name = partition.name();
                match replicas.reset_cleaner(name) && replicas.discard_failed_moves(name) {
                    true => Ok(partition.install_rebuilt(*new, now)?),
                    false => Err(Failure::Busy),
                }
            })
            .await
        };
        let groups = &self.cluster.groups;
        groups.restart_after(&self.id, OnDamage::StayOffline, swap).await.ok_or(Failure::Busy)?
    }

    /// Whether no further attempt can succeed, although `leader` may be intact.
    pub(super) fn is_futile(
        &self,
        failure: &Failure,
        leader: Option<NodeId>,
        failed_to_start: bool,
    ) -> bool {
        match failure {
            Failure::Rebuild(RebuildError::Merge(
                MergeError::NoCopy(_) | MergeError::Unproven(_),
            )) => {
                let leads = |node| leader == Some(node);
                self.unusable.iter().any(|node| leads(*node) || leads(self.cluster.me))
            }
            Failure::Rebuild(
                RebuildError::Merge(_)
                | RebuildError::Unfit(_)
                | RebuildError::Write(IncomingLogError::Invalid(_)),
            ) => true,
            // A running group will learn that the changed records are committed.
            Failure::Journal(error) => failed_to_start && error.kind() == ErrorKind::InvalidData,
            _ => false,
        }
    }

    async fn merge(&mut self, options: RebuildOptions) -> Result<Box<Rebuild>, Failure> {
        let (others, now) = (self.repair.others(), self.now);
        let begin =
            self.on_disk(move |partition| Ok(Box::new(partition.begin_rebuild(options, now)??)));
        let mut rebuild = begin.await?;
        while let Some((source, request)) = rebuild.wanted() {
            let mut read = None;
            if let Some(other) = source.checked_sub(1).map(|index| others[index])
                && let Some(response) = other.read_intact(&request, self.delays_compaction).await
            {
                if response.as_ref().is_none_or(|read| read.offsets.end <= request.offsets.start) {
                    self.unusable.push(other.node);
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
