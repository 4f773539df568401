//! Restores a compacted partition: the controller inspects its backup, and its first replica downloads it.
//!
//! Invariant: the log reaches the restore point's end only with all records in it and no transaction open.
//! Until then it is not served, and an interrupted download starts over.

use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::metadata::{RestorePoint, RestoredEpoch};
use ottla_object_store::StoreError;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{
    BatchError, BatchHeader, BatchIter, OpenTransaction, end_transactions,
};
use ottla_replication::partition::Partition;

use super::{Index, PartitionBackup, version_of};
use crate::boundary::{NO_TRANSACTION, RemoteTail};
use crate::plan::StoredPartition;

/// A segment spans less than 2^31 offsets, so a longer gap needs batches at which the log can roll.
const STEP_OFFSETS: usize = 1 << 30;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

impl PartitionBackup<'_> {
    /// The newest readable index. An upload that tore its index has not deleted the previous one.
    pub(super) async fn readable_index(
        &self,
        notes: &mut Vec<String>,
    ) -> Result<(u64, Index), StoreError> {
        let mut damage = None;
        let found = self.store.list(&self.path("index-"), None).await?;
        for version in found.iter().filter_map(|object| version_of(&object.name)) {
            match self.read_index(version).await? {
                Ok(index) => return Ok((version, index)),
                Err(error) => {
                    notes.push(format!("using an older version, because {}", error.cause));
                    damage = Some(error);
                }
            }
        }
        damage.map_or_else(|| Ok((0, Index::default())), Err)
    }

    /// Describes the backup, with notes for the operator. Unless this is a dry run, it reads every part, so
    /// that damage or a missing key stops the restore before any topic exists.
    pub(crate) async fn inspect(
        &self,
        dry_run: bool,
    ) -> Result<(StoredPartition, RemoteTail, Vec<String>), StoreError> {
        let mut notes = Vec::new();
        let (version, index) = self.readable_index(&mut notes).await?;
        let mut memory = None;
        for part in index.parts.iter().filter(|_| !dry_run) {
            self.reserve_part(&mut memory, part.bytes).await;
            self.read_part(part).await??;
        }
        // The markers get their epochs from the restored log.
        let open = index.open.iter().map(|(id, first)| {
            OpenTransaction::new(ProducerId(*id), ProducerEpoch(0), Offset(*first))
        });
        let (end, epoch) = (Offset(index.end), LeaderEpoch(index.leader_epoch));
        let tail = RemoteTail {
            start: Offset(index.start),
            uploaded: end,
            end,
            last_epoch: epoch,
            newest: index.max_timestamp.filter(|newest| *newest >= 0).map(Timestamp),
            open: open.collect(),
            ..RemoteTail::default()
        };
        let begins = RestorePoint {
            epochs: vec![RestoredEpoch { epoch, start: end }],
            ..RestorePoint::compacted(version)
        };
        Ok((StoredPartition { begins, bytes: index.bytes() }, tail, notes))
    }

    /// Fills the log up to the restore point's end.
    pub(crate) async fn download(
        self,
        partition: &Arc<Partition>,
        point: &RestorePoint,
        now: Now,
    ) -> Result<(), StoreError> {
        let version = point.compacted_version().unwrap_or(0);
        let index = match self.read_index(version).await {
            // The partition has been in use since its restore, and lost its log like any other.
            Err(error) if error.is_not_found() && self.newest_version().await? > version => {
                Index::default()
            }
            index => index??,
        };
        let mut reader = self.reader_of(index);
        let (mut batches, mut at) = reader.read_batches(point.start..point.end, 1).await?;
        let first = BatchHeader::parse(&batches).map_or(point.start, |first| first.base_offset);
        let mut restart_at = Some(first.min(point.start));
        loop {
            let (partition, offsets) = (Arc::clone(partition), point.start..point.end);
            let (restart_at, is_last) = (restart_at.take(), batches.is_empty());
            let append = move || -> Result<(), AnyError> {
                // One append for each batch, so that segments roll at the configured size.
                let each = BatchIter::new(&batches).map(|one| Ok(batches.slice_ref(one?.bytes())));
                let each = each.collect::<Result<Vec<_>, BatchError>>()?;
                Ok(partition.restore_batches(restart_at, &each, offsets, now)?)
            };
            reader.backup.blocking(append).await?;
            if is_last {
                break;
            }
            (batches, at) = reader.read_batches(at..point.end, 1).await?;
        }
        let (partition, offsets) = (Arc::clone(partition), point.start..point.end);
        let finish = move || -> Result<(), AnyError> {
            let markers = abort_markers(&partition, offsets.end, now.wall)?;
            Ok(partition.restore_batches(None, &markers, offsets, now)?)
        };
        reader.backup.blocking(finish).await
    }
}

/// Markers that end at `end` and abort the open transactions. Without any, one moves consumers over the gap.
fn abort_markers(
    partition: &Partition,
    end: Offset,
    now: Timestamp,
) -> Result<Vec<Bytes>, AnyError> {
    let mut open = partition.inspect(|log, _| log.producers().open_transactions())?;
    if open.is_empty() {
        open.push(NO_TRANSACTION);
    }
    let first = partition.log_end().max(end.plus(-i64::try_from(open.len())?));
    let steps = (partition.log_end().0..first.0).step_by(STEP_OFFSETS).skip(1);
    let mut markers = Vec::new();
    for (from, open) in steps.map(|at| (at, &[NO_TRANSACTION][..])).chain([(first.0, &*open)]) {
        markers.extend(end_transactions(open, Offset(from), |_| partition.leader_epoch(), now)?);
    }
    Ok(markers)
}
