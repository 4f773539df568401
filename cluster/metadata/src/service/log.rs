//! Opens, reads and appends to the local metadata log, `__cluster_metadata-0`.
//!
//! It defines the log's settings and batches, but neither the meaning of records nor which node may append.

use std::sync::Arc;

use ottla_config::topic::Durability;
use ottla_coordinator::metadata::{MetadataImage, MetadataRecord};
use ottla_planted_bugs::knobs::Knob;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, TopicPartition};
use ottla_protocol::records::{
    BatchBuilder, BatchHeader, BuildError, Compression, HEADER, NewRecord,
};
use ottla_replication::partition::{
    AckLevel, Isolation, Outcome, Partition, PartitionError, ReplicationMode, SubmittedBatch,
};
pub use ottla_replication::raft::METADATA_TOPIC_ID;
use ottla_replication::replicas::{History, NewPartition, Replicas};
use ottla_replication::wait::{Countdown, Waiting, Watch};
use ottla_storage::{AppendOrigin, LeaderBatch, LogSettings};

use super::MetadataError;
use crate::replay::{ReplayLimits, replay_from};

/// The metadata log's partition, as Kafka names it.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// The epoch of a metadata log with one voter; Kafka's quorum has no epoch 0 with a leader either.
const FIRST_EPOCH: LeaderEpoch = LeaderEpoch(1);
/// No batch of the metadata log is larger.
const BATCH_BYTES_MAX: u32 = 256 << 20;
const REPLAY_LIMITS: ReplayLimits =
    ReplayLimits { read_bytes: 1 << 20, expanded_bytes_max: BATCH_BYTES_MAX as usize };
const SEGMENT_BYTES: u32 = 16 << 20;

#[derive(Debug)]
pub(super) struct MetadataLog {
    partition: Arc<Partition>,
}

/// The result of applying committed records to an image.
#[derive(Debug)]
pub(super) struct Applied {
    pub(super) image: MetadataImage,
    /// The offset of the last snapshot among the records. The log before it can be deleted.
    pub(super) snapshot_at: Option<Offset>,
    pub(super) records: u64,
}

impl MetadataLog {
    /// Opens the log, or creates it.
    ///
    /// # Errors
    /// When the disk fails or the log is damaged.
    pub(super) fn open(
        replicas: &Replicas,
        replication: ReplicationMode,
        now: Now,
    ) -> Result<Self, MetadataError> {
        let partition = replicas.open_partition(
            NewPartition {
                name: TopicPartition::new(METADATA_TOPIC, 0),
                topic_id: METADATA_TOPIC_ID,
                settings: settings(),
                durability: Durability::Fsync,
                epoch: FIRST_EPOCH,
                replication,
                // As in Kafka, the default is the first of log.dirs.
                directory: replicas.directory_ids().first().copied().unwrap_or_default(),
                // Without its log a node would forget every topic, so startup fails if the log is missing.
                history: match replicas.is_fresh() {
                    true => History::New,
                    false => History::Existing,
                },
            },
            now,
        )?;
        Ok(Self { partition })
    }

    pub(super) fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The log start offset.
    pub(super) fn start_offset(&self) -> Offset {
        self.partition.watermarks().log_start
    }

    /// Applies the committed records after the end of `image` to a copy of it.
    ///
    /// # Errors
    /// The disk fails or the log is corrupt.
    pub(super) fn read_committed(&self, image: &MetadataImage) -> Result<Applied, MetadataError> {
        self.read(image, Isolation::ReadUncommitted)
    }

    /// As [`Self::read_committed`]; `Isolation::LogEnd` includes the records that are not known to be
    /// committed.
    pub(super) fn read(
        &self,
        image: &MetadataImage,
        isolation: Isolation,
    ) -> Result<Applied, MetadataError> {
        let mut next = image.clone();
        let mut applied = Applied { image: image.clone(), snapshot_at: None, records: 0 };
        let marks = self.partition.watermarks();
        if marks.high_watermark <= image.end() && !matches!(isolation, Isolation::LogEnd) {
            return Ok(applied);
        }
        let from = marks.log_start.max(image.end());
        // The log may start with records that depend on deleted ones: a snapshot replaced them, but the new
        // start offset was not persisted before a crash. That snapshot then follows.
        let mut gap = None;
        if from > next.end() {
            next = MetadataImage::starting_at(from);
        }
        let range = (from, isolation);
        replay_from(&self.partition, range, REPLAY_LIMITS, |_, record| {
            let decoded = MetadataRecord::decode(record.value.unwrap_or_default())
                .map_err(|error| MetadataError::Record { offset: record.offset, error })?;
            if decoded == MetadataRecord::Snapshot {
                gap = None;
                next = MetadataImage::starting_at(record.offset);
                applied.snapshot_at = Some(record.offset);
            }
            if gap.is_none() {
                gap = next.apply_all([&decoded]).err();
            }
            applied.records += 1;
            Ok::<_, MetadataError>(())
        })?;
        applied.image = gap.map_or(Ok(next), Err)?;
        Ok(applied)
    }

    /// Appends the records as one batch and waits until it is committed. Returns the next offset.
    ///
    /// # Errors
    /// `NotController` if this node is not, or no longer, the leader: the records may or may not be
    /// committed. `NoMajority` if nothing was appended because no other voter responds. `NotDurable` if the
    /// disk fails.
    pub(super) async fn append(
        &self,
        records: &[MetadataRecord],
        now: Now,
    ) -> Result<Offset, MetadataError> {
        let batch = encode(records, now)?;
        let frame_bytes = batch.payload.len();
        self.partition.ensure_space(frame_bytes);
        let origin = AppendOrigin::Coordinator;
        let wait = Countdown::held();
        let batch = SubmittedBatch { batch, origin, frame_bytes };
        // Checked first: a node that shuts down meanwhile leaves the group, which must not look like a disk
        // failure.
        let standalone = self.partition.group().is_none();
        let submission = self.partition.submit(batch, now, AckLevel::Committed, Some(&wait));
        wait.done();
        Waiting(wait).await;
        match submission.outcome() {
            Outcome::Committed(info) => Ok(info.last_offset.next()),
            Outcome::Rejected(error) => Err(error.into()),
            Outcome::NotLeader if self.partition.is_leader() => Err(MetadataError::NoMajority),
            Outcome::NotLeader => Err(MetadataError::NotController),
            Outcome::Unknown(_) | Outcome::Pending | Outcome::Appended(_) => {
                let failed = self.partition.is_offline() || standalone;
                Err(if failed { MetadataError::NotDurable } else { MetadataError::NotController })
            }
        }
    }

    /// Deletes the records before a snapshot in the log, on every replica.
    pub(super) async fn truncate_before(&self, snapshot: Offset) -> Result<(), String> {
        if snapshot <= self.start_offset() {
            return Ok(());
        }
        let result = match self.partition.group() {
            None => self.partition.delete_records(snapshot).map(|_| ()).map_err(|e| e.to_string()),
            Some(group) if self.partition.is_leader() => {
                group.delete_records(snapshot).await.map(|_| ()).map_err(|e| e.to_string())
            }
            // A follower gets the new start offset through the Raft log.
            Some(_) => Ok(()),
        };
        result.inspect_err(|error| {
            tracing::warn!(%error, "cannot delete the metadata records before the snapshot");
        })
    }

    /// Completes when something beyond `seen` is committed, or the leadership changes.
    pub(super) async fn await_commit_after(&self, seen: Offset) {
        let watch = Watch::for_bytes(1);
        let _registered = self.partition.watch(&watch, Isolation::ReadUncommitted, seen);
        Waiting(watch).await;
    }
}

/// Opens a replica of the metadata log without its group, and applies all its records, committed or not. It
/// truncates the log at damage, so `replicas` must be a copy.
///
/// # Errors
/// When the disk fails or a record is invalid.
pub fn image_at_log_end(replicas: &Replicas, now: Now) -> Result<MetadataImage, MetadataError> {
    let log = MetadataLog::open(replicas, ReplicationMode::Raft, now)?;
    let damage = log.partition.inspect_unbounded(|log, _| log.first_damage(Offset::ZERO))?;
    if let Some(damage) = damage.map_err(PartitionError::from)? {
        log.partition.truncate_damaged(damage, now).map_err(PartitionError::from)?;
    }
    Ok(log.read(&MetadataImage::starting_at(log.start_offset()), Isolation::LogEnd)?.image)
}

/// The image of all records that a running replica knows as committed, even if its node has loaded none.
///
/// # Errors
/// When the disk fails or a record is invalid.
pub fn committed_image(partition: &Arc<Partition>) -> Result<MetadataImage, MetadataError> {
    let log = MetadataLog { partition: Arc::clone(partition) };
    Ok(log.read_committed(&MetadataImage::starting_at(log.start_offset()))?.image)
}

/// Segments are small, so that the records that a snapshot replaces are deleted from disk. A batch may be as
/// large as a command needs, up to every partition of a large cluster.
fn settings() -> LogSettings {
    LogSettings {
        retention_age: None,
        retention_bytes: None,
        segment_bytes: Knob::MetadataSegmentBytes.limit(SEGMENT_BYTES),
        oversized_appends: true,
        max_message_bytes: BATCH_BYTES_MAX,
        ..LogSettings::default()
    }
}

/// One batch of all records: they are applied together or not at all.
fn encode(records: &[MetadataRecord], now: Now) -> Result<LeaderBatch, MetadataError> {
    let failed = |error: BuildError| MetadataError::Batch(error.to_string());
    let mut builder = BatchBuilder::new(Compression::NONE);
    for record in records {
        let value = record
            .encode()
            .map_err(|error| MetadataError::Record { offset: Offset::NONE, error })?;
        builder
            .push(NewRecord { value: Some(&value), ..NewRecord::at(now.wall) })
            .map_err(failed)?;
    }
    let bytes = builder.build().map_err(failed)?;
    let header =
        BatchHeader::parse(&bytes).map_err(|error| MetadataError::Batch(error.to_string()))?;
    Ok(LeaderBatch { header, payload: bytes.slice(HEADER..) })
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{MonoTime, Timestamp};
    use ottla_storage::fs::MemoryFileSystem;
    use ottla_storage::{LeaderAppend, LogResources, OpenContext, PartitionLog};

    use super::*;

    /// A broker's start changes the leader of all its partitions in one batch.
    #[test]
    fn a_command_may_be_larger_than_a_segment() {
        let now = Now { mono: MonoTime::default(), wall: Timestamp(0) };
        let context = OpenContext::new(now, LogResources::new(8, 0));
        let settings = LogSettings { segment_bytes: 100, ..settings() };
        let fs = Arc::new(MemoryFileSystem::new());
        let mut log = PartitionLog::create(fs, "/log".into(), settings, &context).unwrap();
        let batches = &[encode(&vec![MetadataRecord::Snapshot; 10], now).unwrap()];
        let append = LeaderAppend { batches, origin: AppendOrigin::Coordinator, frame_bytes: 0 };
        for segments in 1..=2 {
            log.append_as_leader(&append, FIRST_EPOCH, now).unwrap();
            assert_eq!(log.segment_count(), segments);
        }
    }
}
