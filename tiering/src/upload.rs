//! Uploads the log object of one segment, and builds its indexes and manifest.
//!
//! The log is read block by block and each batch is validated. A whole segment is never in memory, and the
//! upload stops if the broker loses leadership.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_object_store::{StoreError, StoreErrorKind, UploadSource};
use ottla_platform::memory::Pool;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_replication::partition::UploadRange;
use ottla_storage::LogSlice;
use ottla_storage::leader_epoch::{EpochEntry, LeaderEpochCache};
use ottla_tiering_model::indexes::{Indexer, SegmentIndexes, concat_indexes};
use ottla_tiering_model::manifest::{IndexSpans, RemoteSegmentMetadata};
use ottla_tiering_model::segment_list::Segment;
use ottla_tiering_model::upload_state::{Step, StepKind};
use ottla_tiering_model::{ChunkIndex, Manifest, ManifestError, ObjectKind};

use crate::context::TieringContext;
use crate::encryption::{CHUNK_BYTES, EncryptedSource, SegmentEncryptor};
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::partition_view::PartitionView;

/// The size of each disk read.
const READ_BYTES: u64 = 1 << 20;

/// A segment whose log is stored, with the objects that follow it.
#[derive(Clone, Debug)]
pub(crate) struct Uploaded {
    pub(crate) segment: Segment,
    /// The size of the log object, which encryption makes larger than the segment.
    pub(crate) log_bytes: u64,
    pub(crate) indexes: Bytes,
    pub(crate) manifest: Bytes,
}

struct LogSource<'a> {
    context: &'a TieringContext,
    leader: &'a dyn LeaderPartition,
    slices: VecDeque<LogSlice>,
    /// The position within the first slice.
    position: u64,
    bytes: u64,
    indexer: Indexer,
}

impl<'a> LogSource<'a> {
    fn new(
        context: &'a TieringContext,
        current: &'a PartitionView,
        range: &mut UploadRange,
        base: Offset,
    ) -> Self {
        let slices: VecDeque<LogSlice> = std::mem::take(&mut range.batches).into();
        Self {
            context,
            leader: &*current.leader,
            bytes: slices.iter().map(|slice| slice.len() as u64).sum(),
            slices,
            position: 0,
            indexer: Indexer::new(base),
        }
    }

    /// Reads and validates the next block.
    async fn read(&mut self) -> io::Result<Option<Bytes>> {
        let Some(slice) = self.slices.front() else { return Ok(None) };
        if !self.leader.is_leader() {
            return Err(io::Error::other("another broker now leads the partition"));
        }
        let (len, from) = (slice.len() as u64, self.position);
        let size = (len - from).min(READ_BYTES);
        let block = match slice {
            LogSlice::Memory(bytes) => bytes.slice(from as usize..(from + size) as usize),
            LogSlice::File { file, position, .. } => {
                let (file, at) = (Arc::clone(file), position + from);
                let read = move || {
                    let mut block = vec![0; size as usize];
                    file.read_exact_at(&mut block, at).map(|()| Bytes::from(block))
                };
                self.context.on_disk(read).await.map_err(io::Error::other)??
            }
        };
        self.position += size;
        if self.position == len {
            self.slices.pop_front();
            self.position = 0;
        }
        let checked = self.indexer.feed(&block);
        checked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(Some(block))
    }
}

#[async_trait]
impl UploadSource for LogSource<'_> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let block = self.read().await?;
        if let Some(block) = &block {
            self.context.throttle_upload(block.len() as u64).await;
        }
        Ok(block)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn memory(&self) -> Option<&Pool> {
        Some(self.context.upload_memory())
    }
}

/// Uploads the records `from..to`. The first batch begins at `base`.
pub(crate) async fn upload(
    context: &TieringContext,
    current: &PartitionView,
    step: Step,
    [base, from, to]: [Offset; 3],
    encryptor: Option<&SegmentEncryptor>,
) -> Result<Uploaded, TieringError> {
    let leader = Arc::clone(&current.leader);
    let mut range = context.on_disk(move || leader.range(base, to)).await??;
    let dir: Arc<str> = current.segments_dir().into();
    let name = ottla_tiering_model::names::segment(&dir, base, step.id, ObjectKind::Log);
    let mut source = LogSource::new(context, current, &mut range, base);
    let stored = match encryptor {
        None => put(context, &name, &mut source).await?,
        Some(encryptor) => {
            put(context, &name, &mut EncryptedSource::new(&mut source, encryptor, &context.host))
                .await?
        }
    };
    check_length(context, name, stored).await?;
    let mut indexed =
        source.indexer.finish().map_err(|error| corrupt_log_error(current, &error))?;
    if indexed.max_timestamp == Timestamp::NONE {
        // Records without timestamps use the time of their segment.
        let within = current.source.closed.iter().filter(|range| range.to <= to);
        let newest = within.map(|range| range.max_timestamp).max();
        indexed.max_timestamp = newest.unwrap_or_else(|| context.wall());
    }
    let metadata = segment_metadata(context, current, step, [base, to], &range, &indexed);
    build_objects(indexed, &range, metadata, (dir, from, stored), encryptor)
}

/// Uploads an object, and returns its expected size.
async fn put(
    context: &TieringContext,
    name: &str,
    source: &mut dyn UploadSource,
) -> Result<u64, StoreError> {
    let bytes = source.bytes();
    context.store.put(name, source).await.map(|()| bytes)
}

/// Reads and validates all records of an upload locally, so that no corrupt data is sent to the store.
pub(crate) async fn validate_local(
    context: &TieringContext,
    current: &PartitionView,
    kind: StepKind,
) -> Result<(), TieringError> {
    let StepKind::Upload { base, to, .. } = kind else { return Ok(()) };
    let leader = Arc::clone(&current.leader);
    let mut range = context.on_disk(move || leader.range(base, to)).await??;
    let mut source = LogSource::new(context, current, &mut range, base);
    let _memory = context.upload_memory().reserve(source.bytes.min(READ_BYTES) as usize).await;
    while source.read().await.map_err(|error| corrupt_log_error(current, &error))?.is_some() {}
    source.indexer.finish().map_err(|error| corrupt_log_error(current, &error))?;
    Ok(())
}

fn corrupt_log_error(current: &PartitionView, error: &dyn std::fmt::Display) -> StoreError {
    let cause = format!("the log of {} is damaged: {error}", current.leader.name());
    StoreError::new(
        StoreErrorKind::Source,
        cause,
        "move the partition's leadership to another replica",
    )
}

/// Checks that the stored object has the size that was written.
pub(crate) async fn check_length(
    context: &TieringContext,
    name: String,
    expected: u64,
) -> Result<(), TieringError> {
    match context.store.size(&name).await?.unwrap_or_default() {
        found if found == expected => Ok(()),
        found => Err(TieringError::Length { name, expected, found }),
    }
}

fn segment_metadata(
    context: &TieringContext,
    current: &PartitionView,
    step: Step,
    [base, to]: [Offset; 2],
    range: &UploadRange,
    indexed: &SegmentIndexes,
) -> RemoteSegmentMetadata {
    let mut epochs = BTreeMap::new();
    for entry in &range.epochs {
        if entry.start <= base {
            // Of the epochs that start at or before `base`, only the last has records in this segment.
            epochs.clear();
        }
        epochs.insert(entry.epoch.get(), entry.start.max(base).get());
    }
    let name = current.leader.name();
    RemoteSegmentMetadata {
        topic: name.topic.to_string(),
        topic_id: current.topic_id(),
        partition: name.partition,
        id: step.id,
        from: base,
        to,
        max_timestamp: indexed.max_timestamp,
        broker: context.node,
        uploaded_at: context.wall(),
        epochs,
    }
}

fn build_objects(
    indexed: SegmentIndexes,
    range: &UploadRange,
    metadata: RemoteSegmentMetadata,
    (dir, from, log_bytes): (Arc<str>, Offset, u64),
    encryptor: Option<&SegmentEncryptor>,
) -> Result<Uploaded, TieringError> {
    let epochs = epochs_text(&range.epochs);
    let (mut indexes, mut sizes) =
        concat_indexes(&indexed, &range.producers, epochs.as_bytes(), &range.aborted)?;
    let size = u32::try_from(indexed.bytes)?;
    let chunks = match encryptor {
        None => {
            indexed.checksums.append_to(&mut indexes);
            ChunkIndex::plain(size, CHUNK_BYTES).map_err(ManifestError::from)?
        }
        // Encryption authenticates every byte.
        Some(encryptor) => {
            (indexes, sizes) = encryptor.encrypt_indexes(&indexes, sizes)?;
            SegmentEncryptor::chunk_index(size)?
        }
    };
    let (first, last) = indexed.epochs.unwrap_or((LeaderEpoch::NONE, LeaderEpoch::NONE));
    let segment = Segment {
        id: metadata.id,
        dir,
        base: metadata.from,
        from,
        to: metadata.to,
        bytes: indexed.bytes,
        max_timestamp: indexed.max_timestamp,
        first_epoch: first,
        last_epoch: last,
        indexes: sizes,
        transformed: encryptor.is_some(),
    };
    let manifest = Manifest {
        chunks,
        indexes: IndexSpans::from_sizes(&sizes),
        compressed: false,
        encryption: encryptor.map(|encryptor| encryptor.encryption.clone()),
        segment: Some(metadata),
    };
    Ok(Uploaded {
        segment,
        log_bytes,
        indexes: indexes.into(),
        manifest: manifest.encode()?.into(),
    })
}

/// As in `leader-epoch-checkpoint`.
fn epochs_text(entries: &[EpochEntry]) -> String {
    let mut epochs = LeaderEpochCache::default();
    for entry in entries {
        epochs.assign(entry.epoch, entry.start);
    }
    epochs.to_text()
}
