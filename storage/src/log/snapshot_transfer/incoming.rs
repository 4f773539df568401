//! Receives a log into a staging directory, and remembers how far that is durable.
//!
//! It verifies each batch and builds its own indexes. Producer state and leader epochs come from the sender,
//! because a compacted log's batches are not enough to rebuild them.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{LeaderEpoch, Now, Offset};
use ottla_protocol::records::{BatchBuilder, BatchHeader, Compression, HEADER, OpenTransaction};
use thiserror::Error;

use super::links::LinkedSegments;
use super::offer::{LogManifest, Provenance, read_offset};
use crate::disk_queue::DiskQueue;
use crate::error::{AppendError, LogError};
use crate::file_name::{SNAPSHOT_MARKER_FILE, SNAPSHOT_PROGRESS_FILE};
use crate::fs::{File, FileSystem, OpenMode};
use crate::leader_epoch::{EpochEntry, LeaderEpochCache};
use crate::log::{LogVersion, OpenContext, PartitionLog, TieredRange, UnsyncedDamage};
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::{self, Expiry};
use crate::remote_state_file::RemoteStateFile;
use crate::settings::{CleanupPolicy, LogSettings};

/// The size limit of the producer state and of the epochs, which the receiver buffers in memory.
const STATE_BYTES_MAX: u32 = 256 << 20;
/// The batch size limit. Kafka's default limit for a whole request is 100 MiB.
const BATCH_BYTES_MAX: usize = 256 << 20;
/// An incoming log is flushed after this many bytes, or after each segment.
const FLUSH_BYTES: u64 = 8 << 20;

/// Why an incoming log was rejected.
#[derive(Debug, Error)]
pub enum IncomingLogError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("the received log snapshot is invalid: {0}")]
    Invalid(String),
}

/// What it takes to create or open a staging directory without the lock of the log that it will replace.
#[derive(Debug)]
pub struct StagingContext {
    pub(super) fs: Arc<dyn FileSystem>,
    settings: LogSettings,
    pub(super) open: OpenContext,
    pub(super) live: LogVersion,
    /// That log's segments below this offset are closed and flushed.
    live_closed_end: Offset,
}

/// A log being received into a separate directory. Dropping it before it is installed removes the directory.
#[derive(Debug)]
pub struct IncomingLog {
    fs: Arc<dyn FileSystem>,
    pub(super) dir: PathBuf,
    pub(in crate::log) log: Option<PartitionLog>,
    manifest: LogManifest,
    state: BytesMut,
    /// The received bytes of an incomplete batch.
    partial_batch: BytesMut,
    unflushed: u64,
    /// The total size of the appended batches.
    received_bytes: u64,
    pub(super) complete: bool,
    /// It lacks the last records of the log that it replaces, so it is opened as damaged too.
    pub(in crate::log) ends_early: bool,
    is_compacted: bool,
    /// Set if the transfer has followed an offer, and so can be continued.
    pub(super) provenance: Option<Provenance>,
    /// Set if its first segments are links to those of the log that it replaces.
    pub(super) shared: Option<(LinkedSegments, LogVersion)>,
}

impl PartitionLog {
    #[must_use]
    pub fn staging_context(&self, now: Now) -> StagingContext {
        let open =
            OpenContext { topic_id: self.topic_id, ..OpenContext::new(now, self.resources()) };
        StagingContext {
            fs: Arc::clone(&self.dir.fs),
            settings: self.settings.clone(),
            open,
            live: LogVersion::of(self),
            live_closed_end: self.active_base().min(self.flushed()),
        }
    }

    /// Starts receiving a log into the new directory `dir`. This log is not changed.
    ///
    /// # Errors
    /// The directory cannot be written, or the manifest is invalid.
    pub fn incoming(
        &self,
        dir: PathBuf,
        manifest: LogManifest,
        now: Now,
    ) -> Result<IncomingLog, IncomingLogError> {
        self.staging_context(now).create(dir, manifest)
    }
}

fn check_manifest(manifest: LogManifest) -> Result<(), IncomingLogError> {
    let LogManifest { first, log_start, next, producer_bytes, epoch_bytes, .. } = manifest;
    if first < Offset::ZERO || first > next || log_start < Offset::ZERO {
        return Err(IncomingLogError::Invalid(format!("invalid offset range {first} to {next}")));
    }
    if producer_bytes > STATE_BYTES_MAX || epoch_bytes > STATE_BYTES_MAX {
        let text = format!("producer state ({producer_bytes} bytes) or epochs too large");
        return Err(IncomingLogError::Invalid(text));
    }
    Ok(())
}

impl StagingContext {
    /// As [`PartitionLog::incoming`].
    ///
    /// # Errors
    /// The same.
    pub fn create(
        &self,
        dir: PathBuf,
        manifest: LogManifest,
    ) -> Result<IncomingLog, IncomingLogError> {
        check_manifest(manifest)?;
        self.fs.create_dir_all(&dir).map_err(LogError::io("create", &dir))?;
        let mut incoming = self.take_dir(dir, manifest);
        let mut log = self.open_log(&incoming.dir, &self.open)?;
        log.truncate_fully_and_start_at(manifest.first, self.open.now)?;
        log.seals.cleaner.is_replacement = true;
        incoming.log = Some(log);
        Ok(incoming)
    }

    /// Opens what an earlier process has received, or removes it if that fails.
    #[must_use]
    pub fn reopen(&self, dir: PathBuf) -> Option<IncomingLog> {
        let (first, log_start, next) = (Offset::ZERO, Offset::ZERO, Offset::ZERO);
        let manifest =
            LogManifest { first, log_start, next, producer_bytes: 0, epoch_bytes: 0, log_bytes: 0 };
        let mut incoming = self.take_dir(dir, manifest);
        let Progress { end, provenance, linked } = Progress::read(&*self.fs, &incoming.dir)?;
        let is_unchanged = |linked: LinkedSegments| {
            linked.end <= self.live_closed_end && linked.have_their_sizes(&*self.fs, &incoming.dir)
        };
        linked.is_none_or(is_unchanged).then_some(())?;
        let context = OpenContext {
            recovery_point: end,
            unsynced_damage: UnsyncedDamage::Truncate,
            may_be_from_kafka: false,
            ..self.open.clone()
        };
        let log = incoming.log.insert(self.open_log(&incoming.dir, &context).ok()?);
        let is_whole = log.is_writable()
            && log.missing_segments().is_none()
            && linked.is_none_or(|linked| linked.have_their_epochs(log));
        (is_whole && log.truncate_to(end, context.now).ok()? == end).then_some(())?;
        log.seals.cleaner.is_replacement = true;
        (incoming.provenance, incoming.manifest.next) = (Some(provenance), provenance.history_end);
        incoming.shared = linked.map(|linked| (linked, self.live.clone()));
        Some(incoming)
    }

    /// From here on, a failure removes the directory.
    pub(super) fn take_dir(&self, dir: PathBuf, manifest: LogManifest) -> IncomingLog {
        IncomingLog {
            fs: Arc::clone(&self.fs),
            dir,
            log: None,
            manifest,
            state: BytesMut::new(),
            partial_batch: BytesMut::new(),
            unflushed: 0,
            received_bytes: 0,
            complete: false,
            ends_early: false,
            is_compacted: self.settings.cleanup.compacts(),
            provenance: None,
            shared: None,
        }
    }

    pub(super) fn open_log(
        &self,
        dir: &Path,
        context: &OpenContext,
    ) -> Result<PartitionLog, LogError> {
        // Allow offset gaps, because the topic may have been compacted in the past.
        let settings =
            LogSettings { cleanup: CleanupPolicy::CompactAndDelete, ..self.settings.clone() };
        Ok(PartitionLog::open(Arc::clone(&self.fs), dir.to_path_buf(), settings, context)?.0)
    }
}

/// What a restart may keep of a staged log.
struct Progress {
    /// It is durable up to here.
    end: Offset,
    provenance: Provenance,
    linked: Option<LinkedSegments>,
}

impl Progress {
    /// Each version of one log's file has the same length, so it overwrites the previous one.
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_i64(self.end.0);
        self.provenance.put(&mut bytes);
        if let Some(linked) = self.linked {
            linked.put(&mut bytes);
        }
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes
    }

    fn read(fs: &dyn FileSystem, dir: &Path) -> Option<Self> {
        let file = fs.open(&dir.join(SNAPSHOT_PROGRESS_FILE), OpenMode::Read).ok()?;
        let bytes = file.drop_page_cache(0).and_then(|()| file.read_bytes_at(0, 64)).ok()?;
        let (mut body, crc) = bytes.split_last_chunk()?;
        (crc32c::crc32c(body) == u32::from_be_bytes(*crc)).then_some(())?;
        let (end, provenance) = (read_offset(&mut body)?, Provenance::read(&mut body)?);
        let linked = if body.is_empty() { None } else { Some(LinkedSegments::read(&mut body)?) };
        Some(Self { end, provenance, linked })
    }
}

impl IncomingLog {
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    #[must_use]
    pub const fn manifest(&self) -> LogManifest {
        self.manifest
    }

    /// The end of the batches so far.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.log.as_ref().map_or(Offset::ZERO, PartitionLog::log_end)
    }

    /// The size of those batches.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.log.as_ref().map_or(0, PartitionLog::size_bytes)
    }

    /// False if it shares files with a log that has truncated them since.
    #[must_use]
    pub fn fits(&self, live: &PartitionLog) -> bool {
        let shared = self.shared.as_ref();
        shared.is_none_or(|(linked, version)| !version.was_truncated_below(linked.end, live))
    }

    /// Expects a new stream, which continues the batches so far.
    ///
    /// # Errors
    /// The manifest is invalid, or begins elsewhere.
    pub fn begin_stream(&mut self, manifest: LogManifest) -> Result<(), IncomingLogError> {
        check_manifest(manifest)?;
        if manifest.first != self.end() {
            let text = format!("it begins at {}, instead of {}", manifest.first, self.end());
            return Err(IncomingLogError::Invalid(text));
        }
        (self.manifest, self.received_bytes) = (manifest, 0);
        (self.state, self.partial_batch) = (BytesMut::new(), BytesMut::new());
        Ok(())
    }

    /// Flushes the batches, and records that a restart may keep them. The result is for a caller that syncs
    /// the record.
    pub(super) fn flush(&mut self) -> Result<Option<Arc<dyn File>>, LogError> {
        let Some(log) = &mut self.log else { return Ok(None) };
        self.unflushed = 0;
        log.flush_now()?;
        log.clear_tail_cache();
        let Some(provenance) = self.provenance else { return Ok(None) };
        let linked = self.shared.as_ref().map(|(linked, _)| *linked);
        // The recovery point may wait at the first of the linked segments' epochs.
        let end = log.recovery_point().max(linked.map_or(Offset::ZERO, |linked| linked.end));
        let bytes = Progress { end, provenance, linked }.encode();
        let path = self.dir.join(SNAPSHOT_PROGRESS_FILE);
        let file = self.fs.open(&path, OpenMode::Create).map_err(LogError::io("open", &path))?;
        file.write_all_at(&[IoSlice::new(&bytes)], 0).map_err(LogError::io("write", &path))?;
        Ok(Some(file))
    }

    /// If the transfer in a staging directory can be continued, the offset from which a replica no longer
    /// needs it. That is not its own end, which a log that has missed a tombstone may be far beyond.
    #[must_use]
    pub fn resumable_end(fs: &dyn FileSystem, dir: &Path) -> Option<Offset> {
        Some(Progress::read(fs, dir)?.provenance.history_end)
    }

    /// Keeps the directory for the next process, if that can use it.
    pub fn leave(mut self) {
        if self.provenance.is_some() {
            self.dir = PathBuf::new();
        }
    }

    /// The leader epoch of the record at `offset`, as far as it is known.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.log.as_ref()?.epochs.epoch_at(offset)
    }

    /// Sets the log's range in tiered storage, so that its leader epochs are kept from there. Call this
    /// before finishing.
    pub fn set_tiered_range(&mut self, tier: Option<TieredRange>) {
        if let Some(log) = &mut self.log {
            log.set_tiered_range(tier);
        }
    }

    /// The remote state file in the incoming log's directory.
    #[must_use]
    pub fn remote_state_file(&self) -> RemoteStateFile {
        RemoteStateFile::new(Arc::clone(&self.fs), &self.dir)
    }

    /// Processes the next bytes of the stream.
    ///
    /// # Errors
    /// An I/O error, or the stream is invalid.
    pub fn write(&mut self, mut bytes: Bytes, now: Now) -> Result<(), IncomingLogError> {
        let LogManifest { producer_bytes, epoch_bytes, .. } = self.manifest;
        let state_len = producer_bytes as usize + epoch_bytes as usize;
        let missing = state_len.saturating_sub(self.state.len()).min(bytes.len());
        self.state.extend_from_slice(&bytes.split_to(missing));
        // `apply_state` reports an invalid state.
        if missing > 0
            && self.state.len() == state_len
            && let Ok(at_start) =
                snapshot::decode_start(&self.state[..producer_bytes as usize], self.manifest.first)
        {
            self.continue_open_transactions(at_start)?;
        }
        if bytes.is_empty() {
            return Ok(());
        }
        let whole = if self.partial_batch.is_empty() { bytes } else { self.join_partial(&bytes) };
        let end = complete_batches_len(&whole, self.manifest.log_bytes - self.received_bytes)?;
        self.partial_batch = BytesMut::from(&whole[end..]);
        self.append(whole.slice(..end), now)
    }

    /// See [`PartitionLog::write_back`].
    pub fn write_back(&self, queue: &DiskQueue) {
        self.log.iter().for_each(|log| log.write_back(queue));
    }

    /// Before the first batch. Otherwise the index would lack the part of an aborted transaction that is only
    /// in tiered storage, and `read_committed` would return those records.
    pub(in crate::log) fn continue_open_transactions(
        &mut self,
        at_start: ProducerState,
    ) -> Result<(), IncomingLogError> {
        if let Some(log) = self.log.as_mut().filter(|_| !at_start.is_empty()) {
            log.adopt_producers(at_start)?;
            // A rebuild of the index begins with this snapshot.
            log.take_producer_snapshot()?;
        }
        Ok(())
    }

    fn join_partial(&mut self, bytes: &Bytes) -> Bytes {
        let mut whole = std::mem::take(&mut self.partial_batch);
        whole.extend_from_slice(bytes);
        whole.freeze()
    }

    /// Appends whole batches.
    ///
    /// # Errors
    /// An I/O error, or they are invalid.
    pub fn append(&mut self, mut batches: Bytes, now: Now) -> Result<(), IncomingLogError> {
        let Some(log) = &mut self.log else {
            return Err(IncomingLogError::Invalid("data after the end of the transfer".to_owned()));
        };
        // Append one batch at a time, so that segments roll at the configured size.
        while !batches.is_empty() {
            let size = frame_len(&batches).unwrap_or(batches.len()).min(batches.len());
            log.append_as_follower(&batches.split_to(size), now)?;
            self.unflushed += size as u64;
            self.received_bytes += size as u64;
        }
        if log.log_end > self.manifest.next {
            return Err(IncomingLogError::Invalid(format!(
                "batches run past the end, to {}",
                log.log_end
            )));
        }
        if self.unflushed >= FLUSH_BYTES.min(log.settings.segment_bytes.into()) {
            self.flush()?;
        }
        Ok(())
    }

    /// Completes the transfer, and makes the log and the given snapshot marker durable.
    ///
    /// # Errors
    /// An I/O error, or the data does not match the manifest.
    pub fn finish(&mut self, marker: &[u8], now: Now) -> Result<(), IncomingLogError> {
        self.apply_state(now)?;
        self.finish_from_batches(marker, now)
    }

    /// Gives the log the producer state and leader epochs of the stream, which must have ended.
    ///
    /// # Errors
    /// As [`Self::finish`].
    pub fn apply_state(&mut self, now: Now) -> Result<(), IncomingLogError> {
        let LogManifest { first, log_start, next, producer_bytes, epoch_bytes, log_bytes } =
            self.manifest;
        let Some(log) = &mut self.log else {
            return Err(IncomingLogError::Invalid("the transfer was already finished".to_owned()));
        };
        let invalid = |text: &str| IncomingLogError::Invalid(text.to_owned());
        let state_len = producer_bytes as usize + epoch_bytes as usize;
        if self.state.len() != state_len
            || !self.partial_batch.is_empty()
            || self.received_bytes != log_bytes
        {
            return Err(invalid("the size does not match the manifest"));
        }
        let producers = self.state.split_to(producer_bytes as usize);
        let producers = snapshot::decode(&producers, next, Expiry::Never)
            .map_err(|error| IncomingLogError::Invalid(error.to_string()))?;
        let epochs =
            std::str::from_utf8(&self.state).map_err(|_| invalid("the epochs are not UTF-8"))?;
        let epochs = LeaderEpochCache::parse(epochs)
            .map_err(|error| IncomingLogError::Invalid(error.to_string()))?;
        if epochs.entries().last().is_some_and(|last| last.start > next) {
            return Err(invalid("the last epoch starts after the log end offset"));
        }
        let own_end = self.shared.as_ref().map_or(Offset::ZERO, |(linked, _)| linked.end);
        check_epochs(log, log_start.max(own_end), &epochs)?;
        if log.segments[0].base() < first && !PlantedBug::StateFromCompactedLog.is_active() {
            check_open_transactions(log, own_end, &producers)?;
        }
        fill_up_to(log, next, epochs.latest(), now)?;
        log.change_epochs(Offset::ZERO, |known| {
            known.continue_with(own_end, &epochs);
            true
        });
        Ok(log.adopt_producers(producers)?)
    }

    /// Forgets the producers without an open transaction.
    pub fn forget_producers(&mut self) {
        if let Some(log) = &mut self.log {
            log.remove_producers(|_| true);
        }
    }

    /// See [`PartitionLog::abortable_transactions`].
    #[must_use]
    pub fn abortable_transactions(&self) -> Vec<OpenTransaction> {
        self.log.as_ref().map(PartitionLog::abortable_transactions).unwrap_or_default()
    }

    /// Appends an abort marker in `epoch` for each open transaction, and extends the manifest by them.
    ///
    /// # Errors
    /// An I/O error.
    pub fn abort_open_transactions(
        &mut self,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<(), IncomingLogError> {
        let Some(log) = &mut self.log else {
            return Err(IncomingLogError::Invalid("the transfer was already finished".to_owned()));
        };
        fill_up_to(log, self.manifest.next, log.epochs.latest(), now)?;
        log.abort_open_transactions(epoch, now)?;
        self.manifest.next = log.log_end;
        Ok(())
    }

    /// As [`Self::finish`], with the producer state and leader epochs that follow from the appended batches.
    ///
    /// # Errors
    /// An I/O error.
    pub fn finish_from_batches(&mut self, marker: &[u8], now: Now) -> Result<(), IncomingLogError> {
        self.finish_appended(Some(marker), now)
    }

    /// As [`Self::finish_from_batches`], if nothing else has to record that the log was replaced.
    ///
    /// # Errors
    /// An I/O error.
    pub fn finish_without_marker(&mut self, now: Now) -> Result<(), IncomingLogError> {
        self.finish_appended(None, now)
    }

    fn finish_appended(&mut self, marker: Option<&[u8]>, now: Now) -> Result<(), IncomingLogError> {
        let LogManifest { log_start, next, .. } = self.manifest;
        let Some(log) = &mut self.log else {
            return Err(IncomingLogError::Invalid("the transfer was already finished".to_owned()));
        };
        fill_up_to(log, next, log.epochs.latest(), now)?;
        let start = log_start.min(next).max(log.log_start);
        log.advance_log_start(start)
            .map_err(|error| IncomingLogError::Invalid(error.to_string()))?;
        if self.is_compacted {
            // Records may be missing, although no batch is.
            log.seals.record_gap(next);
        }
        if let Some(provenance) = self.provenance {
            log.seals.cleaner.deletions_from =
                self.is_compacted.then_some(provenance.deletions_from);
            let path = log.path_of(SNAPSHOT_PROGRESS_FILE);
            log.dir.remove(&path).map_err(LogError::io("remove", &path))?;
        }
        // Roll so that the received data can be compacted.
        log.roll(now)?;
        if let Some(marker) = marker {
            let path = log.path_of(SNAPSHOT_MARKER_FILE);
            let marker =
                log.dir.write_small(&path, marker).map_err(LogError::io("write", &path))?;
            log.durability.add_file(marker);
        }
        self.make_durable(now)
    }

    /// The last step before the log may replace another.
    pub(in crate::log) fn make_durable(&mut self, now: Now) -> Result<(), IncomingLogError> {
        self.log.iter_mut().try_for_each(|log| log.close_clean(now))?;
        let root = self.dir.parent().unwrap_or(&self.dir);
        self.fs.sync_dir(root).map_err(LogError::io("sync", root))?;
        self.complete = true;
        Ok(())
    }
}

impl Drop for IncomingLog {
    fn drop(&mut self) {
        if let Some(log) = &mut self.log {
            log.segments.iter_mut().for_each(|segment| segment.close_handles(&log.dir));
        }
        if self.dir.as_os_str().is_empty() {
            return;
        }
        match self.fs.remove_dir_all(&self.dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(dir = %self.dir.display(), %error, "cannot remove an unused incoming log; the next start will retry");
            }
            _ => {}
        }
    }
}

/// Compares the batches from `from` on with the sender's epochs, because no checksum covers a batch's epoch.
fn check_epochs(
    log: &PartitionLog,
    from: Offset,
    epochs: &LeaderEpochCache,
) -> Result<(), IncomingLogError> {
    for &EpochEntry { epoch, start } in log.epochs.entries() {
        if start < from || epochs.epoch_at(start) == Some(epoch) {
            continue;
        }
        // An empty batch that stands for removed ones has the epoch of its last offset.
        let batch = log.segments[log.segment_index(start)].locate(&log.dir, start)?;
        let empty = batch.map(|frame| frame.header).filter(|header| header.records_count == 0);
        if empty.and_then(|header| epochs.epoch_at(header.last_offset())) != Some(epoch) {
            let text = format!("unexpected epoch {epoch} at offset {start}");
            return Err(IncomingLogError::Invalid(text));
        }
    }
    Ok(())
}

/// Compares the sender's state with a log that has kept batches from elsewhere, its own below `own_end`. The
/// sender may lack the batches or the marker that would have shown it a transaction's state.
fn check_open_transactions(
    log: &PartitionLog,
    own_end: Offset,
    sent: &ProducerState,
) -> Result<(), IncomingLogError> {
    let own_offsets = log.segments[0].base()..own_end;
    let dropped = log.producers.not_open_in(sent).next();
    let ended = sent.not_open_in(&log.producers).find(|first| own_offsets.contains(first));
    match dropped.or(ended) {
        None => Ok(()),
        Some(first) => Err(IncomingLogError::Invalid(format!(
            "its producer state contradicts this replica's transaction at offset {first}"
        ))),
    }
}

/// If compaction removed the last batches, an empty batch preserves their offsets, as in Kafka's cleaner.
fn fill_up_to(
    log: &mut PartitionLog,
    end: Offset,
    epoch: Option<LeaderEpoch>,
    now: Now,
) -> Result<(), IncomingLogError> {
    if log.log_end < end {
        let bytes = empty_batch(log.log_end, end, epoch)
            .map_err(|error| IncomingLogError::Invalid(error.to_string()))?;
        log.append_as_follower(&bytes, now)?;
    }
    Ok(())
}

/// A batch without records from `from` up to `to`.
pub(in crate::log) fn empty_batch(
    from: Offset,
    to: Offset,
    epoch: Option<LeaderEpoch>,
) -> Result<Bytes, Box<dyn std::error::Error>> {
    let mut builder = BatchBuilder::new(Compression::NONE)
        .with_base_offset(from)
        .with_leader_epoch(epoch.unwrap_or(LeaderEpoch::ZERO));
    builder.set_last_offset_delta(i32::try_from(to.since(from) - 1)?);
    Ok(builder.build()?)
}

/// The size of the first batch, if its header is complete.
pub(super) fn frame_len(bytes: &[u8]) -> Option<usize> {
    let header = BatchHeader::parse(bytes.get(..HEADER)?).ok()?;
    Some(header.size())
}

/// The length of the complete batches at the start of `bytes`. `left` is the remaining stream size, including
/// `bytes`. No checksum covers a batch's length, so an impossible length is rejected instead of awaited.
fn complete_batches_len(bytes: &[u8], left: u64) -> Result<usize, IncomingLogError> {
    let mut end = 0;
    while let Some(head) = bytes.get(end..).and_then(|rest| rest.get(..HEADER)) {
        let header = BatchHeader::parse(head)
            .map_err(|error| IncomingLogError::Invalid(error.to_string()))?;
        let (size, left) = (header.size(), left.saturating_sub(end as u64));
        if size as u64 > left || size > BATCH_BYTES_MAX {
            return Err(IncomingLogError::Invalid(format!(
                "batch size {size} with {left} bytes left"
            )));
        }
        let after = end.saturating_add(size);
        if after > bytes.len() {
            break;
        }
        end = after;
    }
    Ok(end)
}
