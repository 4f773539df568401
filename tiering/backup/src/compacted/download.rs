//! Restores a compacted partition: the controller inspects its backup, and its first replica downloads it.
//!
//! Invariant: the log reaches the restore point's end only with all records in it and no transaction open.
//! Until then it is not served, and an interrupted download starts over.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_coordinator::metadata::{RestorePoint, RestoredEpoch};
use ottla_object_store::StoreError;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{BatchHeader, ControlType, EndTxnMarker, HEADER};
use ottla_replication::partition::Partition;

use super::{Index, PartitionBackup, local_error, version_of};
use crate::boundary::{NO_PRODUCER, OpenTransaction, RemoteTail};
use crate::plan::StoredPartition;

/// A segment spans less than 2^31 offsets, so a longer gap needs batches at which the log can roll.
const STEP_OFFSETS: usize = 1 << 30;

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
        for part in index.parts.iter().filter(|_| !dry_run) {
            self.read_part(part).await??;
        }
        let open = index.open.iter().map(|(id, first)| OpenTransaction {
            producer_id: ProducerId(*id),
            // The markers get their epochs from the restored log.
            producer_epoch: ProducerEpoch(0),
            first_offset: Offset(*first),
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
        &self,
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
        let append = |restart_at: Option<Offset>, batches: Vec<Bytes>| {
            let (partition, offsets) = (Arc::clone(partition), point.start..point.end);
            self.blocking(move || partition.restore_batches(restart_at, &batches, offsets, now))
        };
        let (mut buffer, mut restart_at) = (BytesMut::new(), Some(point.start));
        for part in &index.parts {
            buffer.extend_from_slice(&self.read_part(part).await??);
            let mut batches = Vec::new();
            while let Some(header) =
                BatchHeader::parse(&buffer).ok().filter(|header| header.size() <= buffer.len())
            {
                let batch = buffer.split_to(header.size()).freeze();
                if header.next_offset() > point.start {
                    restart_at = restart_at.map(|start| start.min(header.base_offset));
                    batches.push(batch);
                }
            }
            if !batches.is_empty() {
                append(restart_at.take(), batches).await?;
            }
        }
        if !buffer.is_empty() {
            return Err(self.damaged("", "its last batch is incomplete"));
        }
        append(restart_at, Vec::new()).await?;
        let (restored, end) = (Arc::clone(partition), point.end);
        let markers = self.blocking(move || abort_markers(&restored, end, now.wall)).await?;
        append(None, markers).await
    }
}

/// Markers that end at `end` and abort the open transactions. Without any, one moves consumers over the gap.
fn abort_markers(
    partition: &Partition,
    end: Offset,
    now: Timestamp,
) -> Result<Vec<Bytes>, StoreError> {
    let open = partition.inspect(|log, _| {
        let open = log.producers().iter().filter(|(_, entry)| entry.txn_first.is_some());
        open.map(|(id, entry)| (id, entry.epoch, entry.coordinator_epoch.max(0))).collect()
    });
    let mut open: Vec<_> = open.map_err(local_error)?;
    let nobody = (NO_PRODUCER, ProducerEpoch(0), 0);
    if open.is_empty() {
        open.push(nobody);
    }
    let first = partition.log_end().max(end.plus(-i64::try_from(open.len()).map_err(local_error)?));
    let steps = (partition.log_end().0..first.0).step_by(STEP_OFFSETS).skip(1);
    let all = steps.map(|offset| (offset, nobody)).chain((first.0..).zip(open));
    let markers = all.map(|(offset, (id, epoch, coordinator_epoch))| {
        let marker = EndTxnMarker { kind: ControlType::Abort, coordinator_epoch };
        let batch = marker.batch(id, epoch, now).map_err(local_error)?;
        let header = BatchHeader::parse(&batch).map_err(local_error)?;
        let header = header.encode_at(Offset(offset), partition.leader_epoch());
        Ok([&header, &batch[HEADER..]].concat().into())
    });
    markers.collect()
}
