//! Brings the backup of one compacted partition up to its high watermark.
//!
//! New batches are appended if the log still has the backup's last batch and every record after it. Otherwise
//! compaction may have removed a tombstone or a transaction marker that the backup needs, or an unclean
//! election has replaced records, and the whole log is copied. So is a log of less than half the backup's
//! size.
//! Invariant: an object is deleted only after a newer version without it was read back.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_object_store::StoreError;
use ottla_platform::memory::Reservation;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_protocol::records::{BatchHeader, BatchIter};
use ottla_replication::partition::{Isolation, Partition, ReadPlan};
use ottla_storage::{LogSlice, MinOneBatch};
use ottla_tiering::Tiering;
use ottla_tiering_model::batch_parser::{BatchParser, StreamError};
use ottla_tiering_model::checksums::add_header;

use super::{FORMAT, Index, LastBatch, PartitionBackup, index_name, local_error, version_of};
use crate::compression;
use crate::listing::list_all;

pub(super) const PART_BYTES: usize = 4 << 20;
const READ_BYTES: u32 = 1 << 20;
/// How long a version keeps out leaders of earlier epochs. Epochs go back if all disks come from a copy.
const FENCE_MS: i64 = 300_000;

/// While this stays the same, a log needs no upload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogState {
    epoch: LeaderEpoch,
    start: Offset,
    high_watermark: Offset,
    bytes: u64,
}

/// Uploads from a partition's leader.
pub(crate) struct Uploader<'a> {
    pub backup: PartitionBackup<'a>,
    pub partition: &'a Arc<Partition>,
    pub random: &'a RandomSource,
    /// Has the rate limit.
    pub tiering: Option<&'a Tiering>,
    pub now: Timestamp,
}

/// A version that is being written.
#[derive(Default)]
struct Draft {
    version: u64,
    index: Index,
    /// Batches that are in no part yet.
    buffer: BytesMut,
    /// The names of the parts written for it.
    written: Vec<String>,
    memory: Option<Reservation>,
}

impl LastBatch {
    fn of(header: &BatchHeader) -> Self {
        Self { epoch: header.leader_epoch.0, header_crc: add_header(0, header) }
    }
}

impl Index {
    fn add(&mut self, header: &BatchHeader) {
        self.end = header.next_offset().0;
        self.last_batch = Some(LastBatch::of(header));
        if header.attributes.is_control() {
            self.open.remove(&header.producer_id.0);
            return;
        }
        self.max_timestamp = self.max_timestamp.max(Some(header.max_timestamp.0));
        if header.attributes.is_transactional() {
            self.open.entry(header.producer_id.0).or_insert(header.base_offset.0);
        }
    }
}

/// The outcome of [`Uploader::update`].
pub(crate) struct Uploaded {
    /// The state of the log that the backup now has.
    pub log: LogState,
    /// The outcome of deleting the older versions, if a new one was written.
    pub pruning: Option<Result<(), StoreError>>,
}

impl Uploader<'_> {
    /// `known` is the last [`Uploaded::log`], if it is trusted.
    pub(crate) async fn update(&self, known: Option<LogState>) -> Result<Uploaded, StoreError> {
        // The backup may have the last copy of the records that this log lacks.
        if let Some(damage) = self
            .partition
            .try_inspect(|log, _| log.known_damage().pop().filter(|_| !log.is_writable()))
            .map_err(local_error)?
        {
            return Err(local_error(damage));
        }
        let log = self
            .on_log(|partition| {
                let epoch = partition.leader_epoch();
                partition.inspect(|log, marks| LogState {
                    epoch,
                    start: marks.log_start,
                    high_watermark: marks.high_watermark,
                    bytes: log.size_bytes(),
                })
            })
            .await?;
        if known == Some(log) {
            return Ok(Uploaded { log, pruning: None });
        }
        let version = self.backup.newest_version().await?;
        let before = self.backup.read_index(version).await?;
        let before = before
            .inspect_err(|error| tracing::warn!(cause = error.cause, "replacing a damaged backup"))
            .ok();
        let mut draft = Draft {
            version: version.saturating_add(1),
            index: before.clone().unwrap_or_default(),
            ..Draft::default()
        };
        let written = self.write_parts(&mut draft, log).await;
        (draft.buffer, draft.memory) = Default::default();
        if let Err(error) = written {
            for name in &draft.written {
                // Otherwise the next version deletes it.
                if self.backup.store.delete(&self.backup.path(name)).await.is_err() {
                    break;
                }
            }
            return Err(error);
        }
        if before.as_ref() == Some(&draft.index) {
            return Ok(Uploaded { log, pruning: None });
        }
        let (version, index) = (draft.version, self.commit(draft, log.epoch).await?);
        Ok(Uploaded { log, pruning: Some(self.backup.delete_unused(version, &index).await) })
    }

    async fn on_log<T: Send + 'static, E: std::fmt::Display + Send + 'static>(
        &self,
        work: impl FnOnce(&Partition) -> Result<T, E> + Send + 'static,
    ) -> Result<T, StoreError> {
        let partition = Arc::clone(self.partition);
        self.backup.blocking(move || work(&partition)).await
    }

    async fn write_parts(&self, draft: &mut Draft, log: LogState) -> Result<(), StoreError> {
        let index = &mut draft.index;
        if index.leader_epoch > log.epoch.0 && self.now.0.saturating_sub(index.written) < FENCE_MS {
            return Err(local_error("a later leader has written the backup"));
        }
        let has_diverged = self.has_diverged(index).await?;
        if has_diverged {
            let name = index_name(draft.version - 1);
            tracing::warn!(partition = %self.partition.name(), index = self.backup.path(&name),
                "the backup has records that the partition has lost; keeping that version");
            index.set_aside =
                index.parts.iter().map(|part| part.name.clone()).chain([name]).collect();
        } else if log.high_watermark.0 < index.end {
            return Err(local_error("the leader does not know its high watermark yet"));
        }
        let may_append = !has_diverged
            && (index.start..index.end).contains(&log.start.0)
            && index.bytes() <= 2 * log.bytes;
        index.start = log.start.0;
        let bytes = usize::try_from(log.bytes).unwrap_or(usize::MAX);
        self.backup.reserve_part(&mut draft.memory, bytes).await;
        if !(may_append && self.append(draft, log).await? && self.merge_small_parts(draft).await?) {
            self.copy_all(draft, log).await?;
        }
        self.write_buffer(draft, 1).await
    }

    /// Whether the log has lost records of the backup, other than by retention or compaction.
    async fn has_diverged(&self, index: &Index) -> Result<bool, StoreError> {
        let (last, epoch) = (Offset(index.end - 1), index.last_batch.map(|last| last.epoch));
        self.on_log(move |partition| {
            partition.inspect(|log, _| {
                let epochs = log.epochs().epoch_at(last).zip(epoch);
                log.log_end() <= last || epochs.is_some_and(|(here, stored)| here.0 != stored)
            })
        })
        .await
    }

    /// Returns false if the log does not continue the backup.
    async fn append(&self, draft: &mut Draft, log: LogState) -> Result<bool, StoreError> {
        let last = self.read(Offset(draft.index.end - 1), 1).await?;
        if BatchHeader::parse(&last).ok().map(|last| LastBatch::of(&last)) != draft.index.last_batch
        {
            return Ok(false);
        }
        while draft.index.end < log.high_watermark.0 {
            let from = draft.index.end;
            let batches = self.read(Offset(from), READ_BYTES).await?;
            for batch in BatchIter::new(&batches) {
                let batch = batch.map_err(local_error)?;
                batch.check_crc().map_err(local_error)?;
                let header = batch.header();
                let is_whole = i64::from(header.records_count) > header.last_offset_delta.into();
                if header.base_offset.0 != draft.index.end || !is_whole {
                    return Ok(false);
                }
                draft.index.add(header);
                draft.buffer.extend_from_slice(batch.bytes());
            }
            if draft.index.end == from {
                return Ok(false);
            }
            self.write_buffer(draft, PART_BYTES).await?;
        }
        Ok(true)
    }

    async fn read(&self, from: Offset, bytes_max: u32) -> Result<Bytes, StoreError> {
        let (isolation, min_one) = (Isolation::ReadUncommitted, MinOneBatch::Yes);
        let plan = ReadPlan { from, bytes_max, isolation, min_one };
        self.on_log(move |partition| {
            partition.read(plan).map_err(std::io::Error::other)?.read.to_bytes()
        })
        .await
    }

    /// Takes the last parts back into the buffer while they are of a similar size, so that the number of
    /// parts follows the backup's size and not its age. Returns false if one is damaged.
    async fn merge_small_parts(&self, draft: &mut Draft) -> Result<bool, StoreError> {
        loop {
            let limit = (2 * draft.buffer.len()).min(PART_BYTES - draft.buffer.len());
            let Some(part) = draft.index.parts.pop_if(|part| part.bytes < limit) else {
                return Ok(true);
            };
            let Ok(batches) = self.backup.read_part(&part).await? else { return Ok(false) };
            let newer = std::mem::replace(&mut draft.buffer, batches.into());
            draft.buffer.extend_from_slice(&newer);
        }
    }

    /// Reads from files that were all opened at one moment, so that compaction cannot remove a tombstone
    /// after the record that it deletes was copied.
    async fn copy_all(&self, draft: &mut Draft, log: LogState) -> Result<(), StoreError> {
        draft.buffer.clear();
        let (open, parts) = Default::default();
        draft.index = Index {
            end: 0,
            last_batch: None,
            max_timestamp: None,
            open,
            parts,
            ..std::mem::take(&mut draft.index)
        };
        let range = self
            .on_log(move |partition| partition.upload_range(log.start, log.high_watermark))
            .await?;
        let mut parser = BatchParser::default();
        for slice in range.batches {
            for at in (0..slice.len()).step_by(READ_BYTES as usize) {
                let piece = piece_of(&slice, at);
                let bytes = self.backup.blocking(move || piece.to_bytes()).await?;
                let parsed = parser.feed(&bytes, |header, position| {
                    let (expected, found) = (Offset(draft.index.end), header.base_offset);
                    if found < expected || header.next_offset() > log.high_watermark {
                        return Err(StreamError::Order { position, expected, found });
                    }
                    draft.index.add(header);
                    Ok(())
                });
                parsed.map_err(local_error)?;
                draft.buffer.extend_from_slice(&bytes);
                self.write_buffer(draft, PART_BYTES).await?;
            }
        }
        draft.index.end = log.high_watermark.0;
        if parser.is_complete() { Ok(()) } else { Err(local_error(StreamError::Truncated)) }
    }

    /// Writes parts while the buffer has `least` bytes.
    async fn write_buffer(&self, draft: &mut Draft, least: usize) -> Result<(), StoreError> {
        while draft.buffer.len() >= least {
            let batches = draft.buffer.split_to(draft.buffer.len().min(PART_BYTES)).freeze();
            if let Some(tiering) = self.tiering {
                tiering.throttle_upload(batches.len() as u64).await;
            }
            if !self.partition.is_leader() {
                return Err(local_error("another broker now leads the partition"));
            }
            let name = format!("part-{}-{:016x}", draft.version, self.random.next_u64());
            draft.written.push(name.clone());
            draft.index.parts.push(self.backup.write_part(name, batches).await?);
            if least == PART_BYTES {
                // More may follow. The copy frees the written part's allocation.
                draft.buffer = BytesMut::from(&draft.buffer[..]);
                self.backup.reserve_part(&mut draft.memory, PART_BYTES).await;
            }
        }
        Ok(())
    }

    async fn commit(&self, draft: Draft, epoch: LeaderEpoch) -> Result<Index, StoreError> {
        let (backup, version) = (&self.backup, draft.version);
        let index = Index { v: FORMAT, leader_epoch: epoch.0, written: self.now.0, ..draft.index };
        let (copy, path) = (index.clone(), backup.path(&index_name(version)));
        let object = self
            .on_log(move |partition| match partition.leads_in_epoch(epoch) {
                true => compression::compress(&serde_json::to_vec(&copy)?),
                false => Err(std::io::Error::other("another broker now leads the partition")),
            })
            .await?;
        backup.store.verify().await?;
        // A retried request may find its own object, so the contents decide.
        backup.store.create(&path, object.clone()).await?;
        // The name may also have been free because later versions had deleted it.
        if backup.store.get_small(&path).await? != object
            || backup.newest_version().await? > version
        {
            return Err(local_error("another broker has written the backup meanwhile"));
        }
        Ok(index)
    }
}

impl PartitionBackup<'_> {
    /// Deletes what the newest version does not use, unless its index is damaged.
    pub(crate) async fn prune(&self) -> Result<(), StoreError> {
        let version = self.newest_version().await?;
        if version == 0 {
            return Ok(());
        }
        let index = self.read_index(version).await??;
        self.store.verify().await?;
        self.delete_unused(version, &index).await
    }

    /// Deletes the objects up to this version that it does not use. Later ones build on it or on nothing.
    async fn delete_unused(&self, version: u64, index: &Index) -> Result<(), StoreError> {
        let own = index_name(version);
        let used = index.parts.iter().map(|part| &part.name).chain(&index.set_aside).chain([&own]);
        let used: BTreeSet<String> = used.map(|name| self.path(name)).collect();
        let previous = self.path(&index_name(version - 1));
        if !used.contains(&previous) {
            // A write-once bucket fails here, before its long listing.
            self.store.delete(&previous).await?;
        }
        for object in list_all(self.store, &self.dir).await? {
            if version_of(&object.name).is_some_and(|of| of <= version)
                && !used.contains(&object.name)
            {
                self.store.delete(&object.name).await?;
            }
        }
        Ok(())
    }

    /// Deletes the whole backup, the indexes first.
    pub(crate) async fn delete(&self) -> Result<(), StoreError> {
        for object in list_all(self.store, &self.dir).await? {
            self.store.delete(&object.name).await?;
        }
        Ok(())
    }
}

/// At most [`READ_BYTES`] of a slice.
fn piece_of(slice: &LogSlice, at: usize) -> LogSlice {
    let len = u32::try_from(slice.len() - at).unwrap_or(u32::MAX).min(READ_BYTES);
    match slice {
        LogSlice::Memory(bytes) => LogSlice::Memory(bytes.slice(at..at + len as usize)),
        LogSlice::File { file, position, .. } => {
            LogSlice::File { file: Arc::clone(file), position: position + at as u64, len }
        }
    }
}
