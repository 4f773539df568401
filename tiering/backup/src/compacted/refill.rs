//! Downloads a compacted partition's backup for the replica that an unclean election has chosen.
//!
//! It writes a new log beside the replica's. `raft::reidentify` swaps them as it starts the group.

use std::sync::Arc;

use ottla_broker_cluster::repair::BackupReader as _;
use ottla_object_store::StoreError;
use ottla_protocol::model::{Now, Offset};
use ottla_protocol::records::BatchHeader;
use ottla_replication::partition::Partition;
use ottla_storage::{IncomingLog, LogManifest};

use super::local_error;
use super::reader::VersionReader;

impl VersionReader<'_> {
    /// `None` if the replica's own log is at least as recent.
    pub(crate) async fn download_if_ahead(
        mut self,
        partition: &Arc<Partition>,
        now: Now,
    ) -> Result<Option<Box<IncomingLog>>, StoreError> {
        let end = self.end();
        let own = partition.try_inspect(|log, marks| {
            let epoch = log.epochs().epoch_at(marks.log_end.plus(-1));
            end.is_ahead_of(marks.log_end, epoch, marks.high_watermark).then_some(marks.log_start)
        });
        let Some(own_start) = own.map_err(local_error)? else { return Ok(None) };
        let log_start = own_start.max(Offset(self.index.start)).min(end.offset);
        let (mut batches, mut at) = self.read_batches(log_start..end.offset, 1).await?;
        let first = BatchHeader::parse(&batches).map_or(log_start, |first| first.base_offset);
        let manifest = LogManifest {
            first: first.min(log_start),
            log_start,
            next: end.offset,
            producer_bytes: 0,
            epoch_bytes: 0,
            log_bytes: self.index.bytes(),
        };
        let replica = Arc::clone(partition);
        let begin =
            self.backup.blocking(move || replica.begin_incoming_log(manifest, now).map(Box::new));
        let mut log = begin.await?;
        while !batches.is_empty() {
            partition.admit_rebuild(batches.len()).map_err(local_error)?;
            log = self.backup.blocking(move || log.append(batches, now).map(|()| log)).await?;
            (batches, at) = self.read_batches(at..end.offset, 1).await?;
        }
        Ok(Some(log))
    }
}
