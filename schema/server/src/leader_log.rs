//! The log of `_schemas` on its leader: reads of everything committed, and appends fenced by leader epoch.
//!
//! This module does not interpret records or order writers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Now, Offset};
use ottla_protocol::records::{BatchBuilder, BatchHeader, Compression, HEADER, NewRecord};
use ottla_registry::Record;
use ottla_replication::partition::{
    Isolation, Outcome, Partition, PartitionError, ReadPlan, SubmittedBatch,
};
use ottla_replication::wait::{Countdown, Waiting, Watch};
use ottla_storage::{AppendError, AppendOrigin, LeaderBatch, MinOneBatch};

use crate::error::RegistryError;
use crate::message::{Chunk, LogId};
use crate::parts::RegistryParts;
use crate::topic::SchemasTopic;

/// The record header that marks this registry's records. Other registries ignore it.
pub(crate) const WRITER_HEADER: &str = "ottla";
/// How long a wait for new records lasts.
pub(crate) const LONG_POLL: Duration = Duration::from_secs(30);
pub(crate) const READ_BYTES: u32 = 2 << 20;
/// The limit on a decompressed batch.
pub(crate) const EXPANDED_BYTES_MAX: usize = 64 << 20;

/// The log, during one leader epoch of this broker.
#[derive(Debug)]
pub(crate) struct LeaderLog {
    pub(crate) topic: SchemasTopic,
    pub(crate) partition: Arc<Partition>,
    epoch: LeaderEpoch,
}

fn not_leader() -> RegistryError {
    RegistryError::unavailable("the leader of _schemas is changing or offline")
}

impl LeaderLog {
    pub(crate) fn open(parts: &RegistryParts) -> Result<Self, RegistryError> {
        let topic = SchemasTopic::get(parts)?;
        let partition = topic.entry.leader_partition(0).map_err(|_| not_leader())?;
        Ok(Self { topic, epoch: partition.leader_epoch(), partition })
    }

    pub(crate) const fn term(&self) -> (LogId, LeaderEpoch) {
        (self.topic.log, self.epoch)
    }

    /// Waits until the whole log is committed, confirms that there is no newer leader, and returns the end.
    /// A new leader's high watermark may be below records that its predecessor acknowledged.
    pub(crate) async fn committed_end(&self) -> Result<i64, RegistryError> {
        let end = self.partition.log_end();
        if self.partition.high_watermark() < end {
            self.wait_for(end.get() - 1).await;
        }
        if let Some(group) = self.partition.group() {
            group.confirm_leadership().await.map_err(|_| not_leader())?;
        }
        // The order matters: if the epoch is still current afterwards, the commit was in that epoch.
        let is_committed =
            self.partition.high_watermark() >= end && self.partition.leads_in_epoch(self.epoch);
        if is_committed { Ok(end.get()) } else { Err(not_leader()) }
    }

    /// Waits until the record at `offset` is committed. May return earlier, as when the leadership ends.
    pub(crate) async fn wait_for(&self, offset: i64) {
        let watch = Watch::for_bytes(1);
        let guard = self.partition.watch(&watch, Isolation::ReadUncommitted, Offset(offset));
        if guard.is_some() && self.partition.leads_in_epoch(self.epoch) {
            Waiting(watch).await;
        }
    }

    pub(crate) async fn read(
        &self,
        parts: &RegistryParts,
        from: i64,
    ) -> Result<Chunk, RegistryError> {
        let (log, end) = (self.topic.log, self.committed_end().await?);
        if from >= end {
            return Ok(Chunk { log, next: end, end, batches: Bytes::new() });
        }
        let partition = Arc::clone(&self.partition);
        let read = parts.host.run_blocking(move || read_batches(&partition, Offset(from))).await;
        let (batches, next) = read.map_err(RegistryError::unavailable)??;
        // Compaction may have removed everything up to the end.
        let next = if batches.is_empty() { end } else { next.get() };
        Ok(Chunk { log, next, end, batches })
    }

    /// Appends the records as one batch and waits for the commit. Releases `finished`, which must be held,
    /// when the batch has an outcome, even if the caller no longer waits.
    pub(crate) async fn append(
        &self,
        records: &[Record],
        now: Now,
        finished: Arc<Countdown>,
    ) -> Result<(), RegistryError> {
        let submitted = build_batch(records, now).and_then(|batch| {
            let bytes = batch.frame_bytes;
            self.partition.admit_produce(bytes).map_err(RegistryError::store)?;
            self.topic.entry.metrics.count_appended(records.len() as u64, bytes);
            Ok(self.partition.submit_in_epoch(self.epoch, batch, now, &finished))
        });
        finished.done();
        Waiting(finished).await;
        match submitted?.outcome() {
            Outcome::Committed(_) => Ok(()),
            // The metadata that the writer checked is older or newer than the log's settings.
            Outcome::Rejected(PartitionError::Append(error @ AppendError::ReadOnly)) => {
                Err(RegistryError::unavailable(error))
            }
            Outcome::Rejected(error) if self.partition.leads_in_epoch(self.epoch) => {
                Err(RegistryError::store(error))
            }
            Outcome::NotLeader | Outcome::Rejected(_) => Err(not_leader()),
            Outcome::Pending | Outcome::Appended(_) | Outcome::Unknown(_) => {
                Err(RegistryError::Uncertain("the leader of _schemas changed".to_owned()))
            }
        }
    }
}

/// Returns intact batches and the offset after them.
fn read_batches(partition: &Partition, from: Offset) -> Result<(Bytes, Offset), RegistryError> {
    let plan = ReadPlan {
        from: from.max(partition.watermarks().log_start),
        bytes_max: READ_BYTES,
        isolation: Isolation::ReadUncommitted,
        min_one: MinOneBatch::Yes,
    };
    let read = partition.read(plan).map_err(RegistryError::unavailable)?.read;
    let bytes = read.to_bytes().map_err(RegistryError::unavailable)?;
    Ok((bytes, read.next_offset))
}

fn build_batch(records: &[Record], now: Now) -> Result<SubmittedBatch, RegistryError> {
    let mut builder = BatchBuilder::new(Compression::NONE);
    let headers = [(WRITER_HEADER, Some(&b"1"[..]))];
    for record in records {
        let (key, value) = (Some(record.key.as_slice()), record.value.as_deref());
        let record = NewRecord { timestamp: now.wall, key, value, headers: &headers };
        builder.push(record).map_err(RegistryError::store)?;
    }
    let bytes = builder.build().map_err(RegistryError::store)?;
    let header = BatchHeader::parse(&bytes).map_err(RegistryError::store)?;
    let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
    Ok(SubmittedBatch { batch, origin: AppendOrigin::Coordinator, frame_bytes: bytes.len() })
}
