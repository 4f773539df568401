//! The storage side of a snapshot transfer: streams a log's prefix to a replica that lacks it, receives it
//! into a separate directory, and replaces the replica's log.
//!
//! The caller provides the transport and decides when to transfer.
//!
//! Batches are sent as they are stored. The receiver verifies each one and builds its own indexes. Producer
//! state and leader epochs are sent too, because a compacted log's batches are not enough to rebuild them.
//!
//! # Replacing the log
//!
//! ```text
//!   topic-0.<id>-future complete, synced ─> topic-0 becomes topic-0.<id>-delete, synced
//!     ─> topic-0.<id>-future becomes topic-0, synced
//!   crash before the first rename: the old log      after it: startup finishes the replacement
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_protocol::model::{LeaderEpoch, Now, Offset, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchHeader, Compression, HEADER, OpenTransaction};
use parking_lot::Mutex;
use thiserror::Error;

use super::open_context::{OpenContext, Shutdown};
use super::{LogResources, PartitionLog, TieredRange};
use crate::disk_queue::DiskQueue;
use crate::error::{AppendError, LogError};
use crate::file_name::{MOVED_REPLICA, SNAPSHOT_MARKER_FILE};
use crate::fs::FileSystem;
use crate::leader_epoch::LeaderEpochCache;
use crate::log_dir::is_disk_fault;
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::{self, Expiry};
use crate::remote_state_file::RemoteStateFile;
use crate::segment::SegmentReader;
use crate::settings::CleanupPolicy;

/// The size limit of the producer state and of the epochs, which the receiver buffers in memory.
const STATE_BYTES_MAX: u32 = 256 << 20;
/// The batch size limit. Kafka's default limit for a whole request is 100 MiB.
const BATCH_BYTES_MAX: usize = 256 << 20;
const MARKER_BYTES_MAX: u64 = 1 << 20;
const MOVE_STATE_BYTES_MAX: u64 = 64 << 20;
/// An incoming log is flushed after this many bytes.
const FLUSH_BYTES: u64 = 8 << 20;

/// Describes a transferred log. It is sent before the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogManifest {
    /// The first segment's base offset, or [`Self::next`] if there is no segment.
    pub first: Offset,
    pub log_start: Offset,
    /// The log end offset after the transfer.
    pub next: Offset,
    pub producer_bytes: u32,
    pub epoch_bytes: u32,
    /// The total size of the batches.
    pub log_bytes: u64,
}

/// A log's prefix, ready to send. Its files stay readable even if the log deletes or replaces them.
#[derive(Clone, Debug)]
pub struct OutgoingLog {
    manifest: LogManifest,
    /// The encoded producer state, followed by the leader epochs.
    state: Bytes,
    parts: Vec<SegmentPrefix>,
}

/// An immutable prefix of a segment file.
#[derive(Clone, Debug)]
struct SegmentPrefix {
    start: SegmentReader,
    /// Stays ahead of the bytes that were sent.
    verified: Arc<Mutex<SegmentReader>>,
    bytes: u64,
}

impl OutgoingLog {
    #[must_use]
    pub const fn manifest(&self) -> LogManifest {
        self.manifest
    }

    /// The length of the stream that [`Self::read`] reads.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state.len() as u64 + self.parts.iter().map(|part| part.bytes).sum::<u64>()
    }

    /// Reads at most `bytes_max` bytes at position `at`. The result is empty only at the end.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(&self, at: u64, bytes_max: usize) -> io::Result<Bytes> {
        let state_len = self.state.len() as u64;
        if at < state_len {
            let from = usize::try_from(at).unwrap_or(usize::MAX);
            let to = from.saturating_add(bytes_max).min(self.state.len());
            return Ok(self.state.slice(from..to));
        }
        let mut at = at - state_len;
        for part in &self.parts {
            if at >= part.bytes {
                at -= part.bytes;
                continue;
            }
            let len = usize::try_from(part.bytes - at).unwrap_or(usize::MAX).min(bytes_max);
            let mut bytes = vec![0; len];
            let mut verified = part.verified.lock();
            if at == 0 {
                *verified = part.start.clone();
            }
            verified.verify_up_to(at + len as u64).map_err(LogError::into_io)?;
            verified.file.read_exact_at(&mut bytes, at)?;
            if at + len as u64 == part.bytes {
                // Frees the reader's buffer.
                *verified = part.start.clone();
            }
            return Ok(bytes.into());
        }
        Ok(Bytes::new())
    }
}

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

/// Why a log could not be replaced.
#[derive(Debug, Error)]
pub enum ReplaceLogError {
    /// The old log is still in use.
    #[error(transparent)]
    Unchanged(LogError),
    /// The log is offline. Reopening it finds the new log.
    #[error("half way: {0}")]
    Interrupted(LogError),
}

/// The directory of a replaced log. Startup also removes it.
#[derive(Debug)]
#[must_use]
pub struct ReplacedDir {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
}

impl ReplacedDir {
    /// Removes the directory. Readers with open files can continue.
    pub fn remove(self) {
        if let Err(error) = self.fs.remove_dir_all(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot remove an unused incoming log; the next start will retry");
        }
    }
}

/// A log being received into a separate directory. Dropping it before it is installed removes the directory.
#[derive(Debug)]
pub struct IncomingLog {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    pub(super) log: Option<PartitionLog>,
    manifest: LogManifest,
    state: BytesMut,
    /// The received bytes of an incomplete batch.
    partial_batch: BytesMut,
    unflushed: u64,
    /// The total size of the appended batches.
    received_bytes: u64,
    complete: bool,
    /// It lacks the last records of the log that it replaces, so it is opened as damaged too.
    pub(super) ends_early: bool,
}

impl PartitionLog {
    /// Captures the data that a replica needs to continue at `next`, which must be a batch boundary at or
    /// below the log end offset. Cheap if a segment starts there.
    ///
    /// # Errors
    /// The files cannot be read, or the log ends before `next`.
    pub fn outgoing(&self, next: Offset) -> Result<OutgoingLog, LogError> {
        self.check_writable()?;
        if next > self.log_end {
            let text = format!("the log ends at {}, before {next}", self.log_end);
            return Err(LogError::io("ship", &self.dir.root)(io::Error::other(text)));
        }
        // Deleted records stay deleted, even if the log start offset is past `next`.
        let start = self.new_replica_start().min(next).max(self.log_start);
        let mut parts = Vec::new();
        let mut first = next;
        for (index, segment) in self.segments.iter().enumerate() {
            let end = self.segment_end(index);
            if segment.base() >= next || end <= start || start >= next {
                continue;
            }
            let bytes = match end <= next {
                true => segment.size(),
                false => segment
                    .locate(&self.dir, next)?
                    .map_or_else(|| segment.size(), |frame| frame.position),
            };
            let start = self.reader_from(index, segment.base())?.stopping_at(bytes);
            first = first.min(segment.base());
            parts.push(SegmentPrefix {
                verified: Arc::new(Mutex::new(start.clone())),
                start,
                bytes,
            });
        }
        // Only with tiered storage can consumers read the records before `first`.
        let at_start = match self.tiered_range.is_some() && first < next {
            true => self.producers_below(first)?,
            false => ProducerState::starting_at(first),
        };
        let producers = snapshot::encode_for_transfer(&self.producers_below(next)?, &at_start);
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(next);
        let epochs = epochs.to_text().into_bytes();
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let manifest = LogManifest {
            first,
            log_start: start,
            next,
            producer_bytes: length(&producers),
            epoch_bytes: length(&epochs),
            log_bytes: parts.iter().map(|part| part.bytes).sum(),
        };
        Ok(OutgoingLog { manifest, state: [producers, epochs].concat().into(), parts })
    }

    /// Rebuilds the producer state at `offset`, a batch boundary.
    pub(super) fn producers_below(&self, offset: Offset) -> Result<ProducerState, LogError> {
        let (mut state, at, _) = self.load_snapshot(offset, Expiry::Never)?;
        for index in self.segment_index(at)..=self.segment_index(offset) {
            let from = at.max(self.segments[index].base());
            self.replay_range(index, from..offset, &mut state, |_| {})?;
        }
        state.set_end(offset);
        Ok(state)
    }

    /// After the log was opened, finds the transactions whose markers are at or above the high watermark. A
    /// read-committed consumer must not see their records until the markers are committed.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn reload_unreplicated_txns(&mut self, high_watermark: Offset) -> Result<(), LogError> {
        if high_watermark >= self.log_end || !self.producers.has_transactions() {
            return Ok(());
        }
        let mut state = self.producers_below(high_watermark)?;
        for index in self.segment_index(high_watermark)..self.segments.len() {
            let from = high_watermark.max(self.segments[index].base());
            self.replay(index, from, &mut state, |_| {})?;
        }
        self.producers.merge_unreplicated(&state);
        Ok(())
    }

    /// Whether an entry with this name exists next to the partition directory.
    ///
    /// # Errors
    /// An I/O error.
    pub fn sibling_exists(&self, name: &str) -> Result<bool, LogError> {
        let path = self.dir().with_file_name(name);
        self.dir.fs.exists(&path).map_err(LogError::io("look for", &path))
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
        let LogManifest { first, log_start, next, producer_bytes, epoch_bytes, .. } = manifest;
        if first < Offset::ZERO || first > next || log_start < Offset::ZERO {
            return Err(IncomingLogError::Invalid(format!(
                "invalid offset range {first} to {next}"
            )));
        }
        if producer_bytes > STATE_BYTES_MAX || epoch_bytes > STATE_BYTES_MAX {
            return Err(IncomingLogError::Invalid(format!(
                "producer state ({producer_bytes} bytes) or epochs too large"
            )));
        }
        let fs = Arc::clone(&self.dir.fs);
        fs.create_dir_all(&dir).map_err(LogError::io("create", &dir))?;
        let mut incoming = IncomingLog {
            fs: Arc::clone(&fs),
            dir: dir.clone(),
            log: None,
            manifest,
            state: BytesMut::new(),
            partial_batch: BytesMut::new(),
            unflushed: 0,
            received_bytes: 0,
            complete: false,
            ends_early: false,
        };
        let mut settings = self.settings.clone();
        // Allow offset gaps, because the topic may have been compacted in the past.
        settings.cleanup = CleanupPolicy::CompactAndDelete;
        let context = OpenContext {
            topic_id: self.topic_id,
            ..OpenContext::new(now, Arc::clone(&self.resources()))
        };
        let (mut log, _) = Self::open(fs, dir, settings, &context)?;
        log.truncate_fully_and_start_at(first, now)?;
        incoming.log = Some(log);
        Ok(incoming)
    }

    pub(super) fn resources(&self) -> Arc<LogResources> {
        let handles = Arc::clone(&self.dir.handles);
        Arc::new(LogResources {
            handles,
            tail: Arc::clone(self.tail.budget()),
            state: self.state_pools(),
        })
    }

    /// Replaces this log with a completely received one from a sibling directory, and renames the old
    /// directory to the given path. Durable on return.
    ///
    /// # Errors
    /// See [`ReplaceLogError`].
    pub fn replace_with(
        &mut self,
        mut incoming: IncomingLog,
        old_dir: &Path,
        now: Now,
    ) -> Result<ReplacedDir, ReplaceLogError> {
        if self.health.needs_reopen() {
            self.check_writable().map_err(ReplaceLogError::Unchanged)?;
        }
        let live = self.dir.root.to_path_buf();
        let is_ready = incoming.complete && incoming.dir.parent() == live.parent();
        let Some(mut log) = incoming.log.take_if(|_| is_ready) else {
            let error = io::Error::other("the new log is incomplete, or in another log directory");
            return Err(ReplaceLogError::Unchanged(LogError::io("take in", &live)(error)));
        };
        let max_point = self.durability.max_recovery_point();
        let end = if incoming.ends_early { max_point } else { log.log_end };
        if max_point > end {
            // A checkpointed recovery point may be past the end of the new log.
            let base = log.active().base();
            let dir = log.dir.clone();
            log.seals.sync_truncation(&dir, &[base], end, max_point).map_err(|error| {
                ReplaceLogError::Unchanged(LogError::io("write", &dir.root)(error))
            })?;
        }
        log.segments.iter_mut().for_each(|segment| segment.close_handles(&log.dir));
        let root = live.parent().unwrap_or(&live).to_path_buf();
        let fs = Arc::clone(&self.dir.fs);
        let interrupted = |log: &mut Self, error: LogError| {
            log.go_offline(format!("cannot replace the log's directory: {error}"));
            ReplaceLogError::Interrupted(error)
        };
        let moved = match fs.rename(&live, old_dir) {
            // The rename had no effect.
            Err(error) if !is_disk_fault(&error) => {
                return Err(ReplaceLogError::Unchanged(LogError::io("rename", &live)(error)));
            }
            moved => moved.and_then(|()| fs.sync_dir(&root)),
        };
        // From here on, a failure leaves the directory for startup to keep or remove.
        let new_dir = std::mem::take(&mut incoming.dir);
        moved.map_err(|error| interrupted(self, LogError::io("rename", &live)(error)))?;
        let renamed = fs.rename(&new_dir, &live).and_then(|()| fs.sync_dir(&root));
        let reopened = renamed.map_err(LogError::io("rename", &new_dir)).and_then(|()| {
            let context = OpenContext {
                recovery_point: end,
                log_start: Some(log.log_start),
                tiered_range: log.tiered_range,
                shutdown: Shutdown::Clean,
                topic_id: self.topic_id,
                ..OpenContext::new(now, self.resources())
            };
            Self::open(Arc::clone(&fs), live.clone(), self.settings.clone(), &context)
        });
        let (new_log, _) = reopened.map_err(|error| interrupted(self, error))?;
        for segment in self.segments.iter_mut() {
            segment.close_handles(&self.dir);
        }
        let truncations = self.truncations;
        *self = new_log;
        if max_point > end {
            self.durability.raise_max_recovery_point(max_point);
            self.seals.track_truncation(end, max_point);
        }
        // Invalidate any cleaning in progress.
        self.truncations = truncations + 1;
        self.finish_change();
        Ok(ReplacedDir { fs, dir: old_dir.to_path_buf() })
    }

    /// The marker passed to [`IncomingLog::finish`], if this log arrived by snapshot transfer and
    /// [`Self::remove_snapshot_marker`] was not called since.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn snapshot_marker(&self) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.path_of(SNAPSHOT_MARKER_FILE);
        self.dir.read_small(&path, MARKER_BYTES_MAX).map_err(LogError::io("read", &path))
    }

    /// Removes the snapshot marker. It may reappear after a crash.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_snapshot_marker(&self) -> Result<(), LogError> {
        let path = self.path_of(SNAPSHOT_MARKER_FILE);
        self.dir.remove(&path).map_err(LogError::io("remove", &path))
    }

    /// Stores the replica state that moves with this log to another log directory. Durable on return.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_move_state(&self, state: &[u8]) -> Result<(), LogError> {
        let path = self.path_of(MOVED_REPLICA);
        let written = self.dir.write_small(&path, state).and_then(|file| file.sync_data());
        written.map_err(LogError::io("write", &path))?;
        self.dir.fs.sync_dir(self.dir()).map_err(LogError::io("sync", self.dir()))
    }

    /// The state stored by [`Self::write_move_state`], until [`Self::remove_move_state`] removes it.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read_move_state(&self) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.path_of(MOVED_REPLICA);
        self.dir.read_small(&path, MOVE_STATE_BYTES_MAX).map_err(LogError::io("read", &path))
    }

    /// Removes the move state. Durable on return, because the state becomes stale.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_move_state(&self) -> Result<(), LogError> {
        let path = self.path_of(MOVED_REPLICA);
        let removed = self.dir.remove(&path).and_then(|()| self.dir.fs.sync_dir(self.dir()));
        removed.map_err(LogError::io("remove", &path))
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
    pub(super) fn continue_open_transactions(
        &mut self,
        at_start: ProducerState,
    ) -> Result<(), IncomingLogError> {
        if let Some(log) = self.log.as_mut().filter(|_| !at_start.is_empty()) {
            log.producers = at_start;
            // A rebuild of the index begins with this snapshot.
            log.snapshots.remove(&self.manifest.first);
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
        if self.unflushed >= FLUSH_BYTES {
            self.unflushed = 0;
            log.flush_now()?;
            log.clear_tail_cache();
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
        let LogManifest { log_start, next, producer_bytes, epoch_bytes, log_bytes, .. } =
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
        // No checksum covers the epoch of a batch.
        let mismatch = log.epochs.entries().iter().find(|found| {
            found.start >= log_start && epochs.epoch_at(found.start) != Some(found.epoch)
        });
        if let Some(found) = mismatch {
            let (epoch, start) = (found.epoch, found.start);
            return Err(IncomingLogError::Invalid(format!(
                "unexpected epoch {epoch} at offset {start}"
            )));
        }
        fill_up_to(log, next, epochs.latest(), now)?;
        log.change_epochs(Offset::ZERO, |known| {
            *known = epochs;
            true
        });
        log.producers = producers;
        Ok(())
    }

    /// Forgets the producers without an open transaction.
    pub fn forget_producers(&mut self) {
        self.log.iter_mut().for_each(|log| log.expire_producers(Timestamp(i64::MAX)));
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
    pub(super) fn make_durable(&mut self, now: Now) -> Result<(), IncomingLogError> {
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
pub(super) fn empty_batch(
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
fn frame_len(bytes: &[u8]) -> Option<usize> {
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

#[cfg(test)]
mod tests;
