//! The remote state: the small value about tiered storage that a partition's replicas agree on.
//!
//! Defines the state, the order of its updates, and its file for unreplicated partitions. It does not access
//! the object store. `raft/remote_state.rs` replicates updates through a group.
//! It also selects the ranges to upload, rolls segments for upload, and measures the upload lag.
//!
//! Invariants: of two updates to the same generation the first wins, on every replica. `start` never
//! decreases. An accepted update survives any crash.

use std::path::PathBuf;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ottla_leaders::GroupId;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, PartitionId, Uuid};
use ottla_storage::leader_epoch::EpochEntry;
use ottla_storage::{
    AbortedTxn, ClosedRange, LogError, LogSlice, OpenSegments, RemoteStateFile, TieredRange,
};

use super::{Partition, PartitionError, State};
use crate::disk_frame;

/// The tiered storage state that a partition's replicas agree on. The newest generation is in effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteState {
    /// The previous state's generation plus one, starting at 1. Every replica ignores an update whose
    /// generation is not above the current one.
    pub generation: u64,
    /// Records below this offset are no longer readable, locally or remotely. Never decreases.
    pub start: Offset,
    /// All records from `start` up to this offset are in the object store, so disks may delete them. It may
    /// decrease only after tiered storage is disabled for the topic, and then to `start`: nothing is read
    /// from the store any more.
    pub uploaded: Offset,
    /// The upload state of `ottla-tiering`, opaque here; at most [`RemoteState::UPLOAD_STATE_BYTES_MAX`].
    pub upload_state: Bytes,
}

/// Why a remote state update failed.
#[derive(Debug, thiserror::Error)]
pub enum RemoteStateError {
    /// Another update came first. Contains the current state.
    #[error("another replica or task updated the remote state first")]
    Stale(Option<RemoteState>),
    #[error("invalid remote state: {0}")]
    Invalid(&'static str),
    /// Not the leader, offline or deleted; or the disk failed, and the next startup may find the update.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The group did not respond or has another leader. The update may still take effect later.
    #[error(transparent)]
    Group(Box<dyn std::error::Error + Send + Sync>),
}

impl RemoteState {
    /// The maximum size of the upload state.
    pub const UPLOAD_STATE_BYTES_MAX: usize = 1 << 10;
    /// Generation, two offsets.
    const HEADER_BYTES: usize = 3 * 8;

    /// The part of the state that the log needs.
    #[must_use]
    pub const fn tier(&self) -> TieredRange {
        TieredRange { start: self.start, uploaded: self.uploaded }
    }

    /// The state that results from applying `next` to `before`; `None` if `next` is stale.
    ///
    /// A proposer has always seen the previous generation. A replica may not have, because superseded updates
    /// are not sent.
    pub(crate) fn apply(before: Option<&Self>, next: &Self) -> Option<Self> {
        if next.generation <= before.map_or(0, |before| before.generation) {
            return None;
        }
        // Records may have been deleted since `next` was made.
        let start = before.map_or(next.start, |before| before.start.max(next.start));
        Some(Self { start, ..next.clone() })
    }

    /// Checks that this state may be proposed, given the current state `before` and the high watermark.
    fn check(&self, before: Option<&Self>, high_watermark: Offset) -> Result<(), RemoteStateError> {
        if self.generation != before.map_or(0, |before| before.generation) + 1 {
            return Err(RemoteStateError::Stale(before.cloned()));
        }
        let violations = [
            (
                self.upload_state.len() > Self::UPLOAD_STATE_BYTES_MAX,
                "the upload state is larger than 1 KiB",
            ),
            (self.start < Offset::ZERO || self.uploaded < Offset::ZERO, "an offset is negative"),
            (self.uploaded > high_watermark, "the uploaded offset exceeds the high watermark"),
            (self.start > high_watermark, "the start offset exceeds the high watermark"),
        ];
        match violations.into_iter().find(|(violated, _)| *violated) {
            Some((_, text)) => Err(RemoteStateError::Invalid(text)),
            None => Ok(()),
        }
    }

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.generation);
        out.put_i64_le(self.start.get());
        out.put_i64_le(self.uploaded.get());
        out.put_slice(&self.upload_state);
    }

    pub(crate) fn encoded(&self) -> Bytes {
        let mut out = Vec::with_capacity(Self::HEADER_BYTES + self.upload_state.len());
        self.put(&mut out);
        out.into()
    }

    /// Decodes a state that spans all of `bytes`; `None` if they are invalid.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        if !(Self::HEADER_BYTES..=Self::HEADER_BYTES + Self::UPLOAD_STATE_BYTES_MAX)
            .contains(&bytes.len())
        {
            return None;
        }
        let (generation, start) = (bytes.get_u64_le(), Offset(bytes.get_i64_le()));
        let uploaded = Offset(bytes.get_i64_le());
        let is_valid = generation > 0 && start >= Offset::ZERO && uploaded >= Offset::ZERO;
        is_valid.then(|| Self {
            generation,
            start,
            uploaded,
            upload_state: Bytes::copy_from_slice(bytes),
        })
    }
}

/// The last durably saved remote state of an unreplicated partition, with its directory.
pub(super) type SavedRemoteState = Option<(PathBuf, RemoteState)>;

/// The part of a replica's log that can be uploaded.
#[derive(Clone, Debug)]
pub struct UploadSource {
    /// The current remote state.
    pub remote_state: Option<RemoteState>,
    /// Where uploading continues: at `uploaded`, or at the local log start if that is later. In that case the
    /// records in between are lost, and the remote state's `start` must advance.
    pub from: Offset,
    /// The closed, durable ranges from that offset up to the last stable offset, oldest first.
    pub closed: Vec<ClosedRange>,
    /// The size of the local batches from that offset on, including the active segment.
    pub bytes: u64,
}

/// How long committed records have been waiting for their upload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UploadLag {
    /// The age of the oldest waiting record, in any segment; zero if all are uploaded.
    pub age: Duration,
    /// Its segment is closed, and an open transaction keeps it from being uploaded.
    pub is_blocked_by_transaction: bool,
}

/// The contents of one upload.
#[derive(Clone, Debug)]
pub struct UploadRange {
    /// The batches, in order, as ranges of files that stay readable.
    pub batches: Vec<LogSlice>,
    /// The leader epochs of all records that are kept, up to the end of the range.
    pub epochs: Vec<EpochEntry>,
    /// The latest of those epochs, which is that of the last record.
    pub last_epoch: LeaderEpoch,
    /// A producer snapshot as of the end of the range, as in a `.snapshot` file.
    pub producers: Bytes,
    /// Aborted transactions whose markers are in the range, as in a `.txnindex`.
    pub aborted: Vec<AbortedTxn>,
}

impl Partition {
    /// The current remote state; `None` if the partition never used tiered storage.
    #[must_use]
    pub fn remote_state(&self) -> Option<RemoteState> {
        self.state.lock().remote.clone()
    }

    /// Updates the remote state of a replicated partition. `remote` must follow the current state, and this
    /// node must be the leader. On return the update is durable on a majority.
    ///
    /// # Errors
    /// `Stale` with the current state if another update came first. See [`RemoteStateError`].
    pub async fn propose_remote_state(&self, remote: RemoteState) -> Result<(), RemoteStateError> {
        {
            let state = self.state.lock();
            self.check_writable(&state)?;
            remote.check(state.remote.as_ref(), state.high_watermark)?;
        }
        let Some(group) = self.running_group() else {
            return Err(PartitionError::NotLeader(self.name.clone()).into());
        };
        if group.propose_remote_state(remote).await? {
            Ok(())
        } else {
            Err(RemoteStateError::Stale(self.remote_state()))
        }
    }

    /// Updates the remote state of an unreplicated partition, which keeps it in its directory. Blocks on the
    /// disk. Returns `None` if the partition has a group.
    pub fn set_remote_state_unreplicated(
        &self,
        remote: &RemoteState,
    ) -> Option<Result<(), RemoteStateError>> {
        let is_grouped = self.group.read().is_some();
        (!is_grouped).then(|| self.update_remote_state(remote))
    }

    fn update_remote_state(&self, remote: &RemoteState) -> Result<(), RemoteStateError> {
        let mut saved = self.saved_remote_state.lock();
        loop {
            let (file, next) = {
                let state = self.state.lock();
                self.check_writable(&state)?;
                self.check_unreplicated(&state)?;
                remote.check(state.remote.as_ref(), state.high_watermark)?;
                let next = RemoteState::apply(state.remote.as_ref(), remote)
                    .ok_or_else(|| RemoteStateError::Stale(state.remote.clone()))?;
                (state.log.remote_state_file(), next)
            };
            self.write_remote_state(&mut saved, &file, &next)?;
            let mut state = self.state.lock();
            self.check_writable(&state)?;
            // Retry if the log moved to another directory meanwhile: the file may have been left behind.
            if state.log.dir() == file.dir() {
                self.check_unreplicated(&state)?;
                let start = next
                    .start
                    .max(state.remote.as_ref().map_or(next.start, |current| current.start));
                state.install_remote_state(Some(RemoteState { start, ..next }));
                return Ok(());
            }
        }
    }

    /// Makes the current remote state of an unreplicated partition durable, if it has one.
    pub(super) fn save_remote_state(&self) -> Result<(), PartitionError> {
        let mut saved = self.saved_remote_state.lock();
        loop {
            let (file, remote) = {
                let state = self.state.lock();
                let Some(remote) = state.remote.clone() else { return Ok(()) };
                (state.log.remote_state_file(), remote)
            };
            if saved.as_ref().is_some_and(|known| known.0 == file.dir() && known.1 == remote) {
                return Ok(());
            }
            self.write_remote_state(&mut saved, &file, &remote)?;
            if self.state.lock().log.dir() == file.dir() {
                return Ok(());
            }
        }
    }

    fn write_remote_state(
        &self,
        saved: &mut SavedRemoteState,
        file: &RemoteStateFile,
        remote: &RemoteState,
    ) -> Result<(), PartitionError> {
        *saved = None;
        write_remote_state_file(file, self.group_id(), remote).map_err(|error| {
            self.report_log_error(&error);
            PartitionError::Log(error)
        })?;
        *saved = Some((file.dir().to_path_buf(), remote.clone()));
        Ok(())
    }

    pub(crate) fn group_id(&self) -> GroupId {
        GroupId { topic: self.topic_id, partition: self.name.partition }
    }

    /// Sets the in-memory remote state, as read from the journal, the state file or a Raft entry.
    pub(crate) fn install_remote_state(&self, remote: Option<RemoteState>) {
        self.state.lock().install_remote_state(remote);
    }

    /// The part of this replica's log that can be uploaded now. Only the leader uploads.
    ///
    /// # Errors
    /// A log error, or the partition is offline or deleted.
    pub fn upload_source(&self) -> Result<UploadSource, PartitionError> {
        if let Some(remote) = self.lost_tail() {
            let from = remote.uploaded;
            return Ok(UploadSource { remote_state: Some(remote), from, closed: vec![], bytes: 0 });
        }
        let (state, source) = self.in_steps(|state| {
            let (marks, log, from) = (state.watermarks(), &state.log, state.upload_from());
            // Never upload records that a power cut can destroy: their offsets would be reused.
            let closed = log.closed_ranges(from, marks.last_stable.min(log.flushed()))?;
            Ok(UploadSource {
                remote_state: state.remote.clone(),
                from,
                closed,
                bytes: log.bytes_from(from)?,
            })
        })?;
        source.map_err(|error: LogError| self.handle_error(state, error.into()))
    }

    /// Rolls the active segment if it has records to upload and is as old as `age` or `segment.ms`.
    ///
    /// # Errors
    /// As [`Self::upload_source`].
    pub fn roll_for_upload(&self, age: Option<Duration>, now: Now) -> Result<(), PartitionError> {
        let mut state = self.state.lock();
        self.check_writable(&state)?;
        let from = state.upload_from();
        match state.log.roll_for_upload(from, age, now) {
            Err(error) => return Err(self.handle_error(state, error.into())),
            Ok(false) => return Ok(()),
            Ok(true) => drop(state),
        }
        // Only durable records are uploaded, and with `page-cache` nothing else would sync these.
        self.flush_unsynced_if_due();
        Ok(())
    }

    /// How long the oldest committed record has been waiting for its upload, for whatever reason.
    ///
    /// # Errors
    /// As [`Self::upload_source`].
    pub fn upload_lag(&self, now: Now) -> Result<UploadLag, PartitionError> {
        let state = self.state.lock();
        self.check_readable(&state)?;
        let (marks, from) = (state.watermarks(), state.upload_from());
        if from >= marks.high_watermark {
            return Ok(UploadLag::default());
        }
        let segment_end = state.log.segments().map(|(base, _)| base).find(|base| *base > from);
        let is_blocked_by_transaction =
            segment_end.is_some_and(|end| marks.last_stable < end.min(marks.high_watermark));
        match state.log.age_at(from, now) {
            Ok(age) => Ok(UploadLag { age: age.unwrap_or_default(), is_blocked_by_transaction }),
            Err(error) => Err(self.handle_error(state, error.into())),
        }
    }

    /// The contents of an upload of the batches from `from` up to `to`. Both are batch boundaries.
    ///
    /// # Errors
    /// As [`Self::upload_source`].
    pub fn upload_range(&self, from: Offset, to: Offset) -> Result<UploadRange, PartitionError> {
        // A backup opens all segments of a log at one moment, so that no cleaning falls between two.
        let has_many_segments = self.inspect(|log, _| log.locked_read_end(from) < to)?;
        let _long = has_many_segments.then(|| self.long_operation());
        let mut open = OpenSegments::default();
        let (state, collected) = self.in_steps(|state| {
            let log = &state.log;
            let epochs = log.epochs().entries().iter().filter(|entry| entry.start < to);
            let epochs: Vec<EpochEntry> = epochs.copied().collect();
            let range = UploadRange {
                batches: Vec::new(),
                last_epoch: epochs.last().map_or(LeaderEpoch::NONE, |last| last.epoch),
                epochs,
                producers: log.producer_snapshot(to, &mut open)?,
                aborted: log.aborted_within(from, to)?,
            };
            Ok((range, log.file_ranges(from, to)?))
        })?;
        let (range, located) =
            collected.map_err(move |error: LogError| self.handle_error(state, error.into()))?;
        let verified = located.verify_all(ottla_storage::Verification::Check);
        Ok(UploadRange {
            batches: verified.inspect_err(|error| self.report_log_error(error))?.slices,
            ..range
        })
    }
}

impl State {
    /// The first offset on this disk that the object store lacks.
    fn upload_from(&self) -> Offset {
        let copied = self.remote.as_ref().map_or(Offset::ZERO, |remote| remote.uploaded);
        copied.max(self.log.log_start())
    }

    pub(super) fn install_remote_state(&mut self, remote: Option<RemoteState>) {
        self.log.set_tiered_range(remote.as_ref().map(RemoteState::tier));
        self.remote = remote;
    }

    /// Records below `offset` are deleted, in both tiers.
    pub(super) fn advance_remote_start(&mut self, offset: Offset) {
        if let Some(remote) = self.remote.clone().filter(|remote| remote.start < offset) {
            self.install_remote_state(Some(RemoteState { start: offset, ..remote }));
        }
    }
}

/// The first byte of the remote state file's frame.
const FILE_TAG: u8 = 17;

/// Encodes the remote state file: one frame with the tag, the group and the length-prefixed state.
fn encode_remote_state(group: GroupId, remote: &RemoteState) -> Vec<u8> {
    let (mut file, mut body, state) = (Vec::new(), vec![FILE_TAG], remote.encoded());
    body.put_slice(group.topic.as_bytes());
    body.put_i32_le(group.partition.get());
    body.put_u16_le(state.len() as u16);
    body.put_slice(&state);
    disk_frame::push(&mut file, 0, 0, &body);
    file
}

/// Decodes the output of [`encode_remote_state`]; `None` if it is corrupt.
fn decode_remote_state(file: &[u8]) -> Option<(GroupId, RemoteState)> {
    let frame = disk_frame::parse(file, 0).filter(|frame| frame.end == file.len())?;
    let (topic, mut rest) = frame.body.strip_prefix(&[FILE_TAG])?.split_first_chunk()?;
    let partition = PartitionId(rest.try_get_i32_le().ok()?);
    let length = usize::from(rest.try_get_u16_le().ok()?);
    let remote = RemoteState::decode(rest).filter(|_| rest.len() == length)?;
    Some((GroupId { topic: Uuid::from_bytes(*topic), partition }, remote))
}

/// Writes the remote state file in a log's directory. Durable on return.
pub(crate) fn write_remote_state_file(
    file: &RemoteStateFile,
    group: GroupId,
    remote: &RemoteState,
) -> Result<(), LogError> {
    file.write(&encode_remote_state(group, remote))
}

/// Loads the remote state before the log is opened. For a group the journal has it, unless the log came from
/// elsewhere and the journal was not updated yet.
///
/// # Errors
/// The file in the log's directory is unreadable or corrupt.
pub(crate) fn load_remote_state(
    file: &RemoteStateFile,
    group: GroupId,
    known: Option<RemoteState>,
) -> Result<Option<RemoteState>, LogError> {
    Ok(read_remote_state_file(file, group)?
        .into_iter()
        .chain(known)
        .max_by_key(|remote| remote.generation))
}

/// Reads the remote state file in a log's directory; `None` if there is none.
fn read_remote_state_file(
    file: &RemoteStateFile,
    group: GroupId,
) -> Result<Option<RemoteState>, LogError> {
    let Some(bytes) = file.read()? else { return Ok(None) };
    let found = decode_remote_state(&bytes);
    // The file of an older topic with the same name is moved away with its log.
    let found = found.map(|(owner, remote)| (owner == group).then_some(remote));
    found.ok_or_else(|| LogError::Io {
        action: "read the remote-mark of",
        path: file.dir().to_path_buf(),
        source: std::io::Error::new(
            std::io::ErrorKind::InvalidData,
            "the file is damaged, so it is unknown which records are in tiered storage; \
             restore it from a backup, or remove it to continue with only the records on this \
             disk",
        ),
    })
}

#[cfg(test)]
mod tests;
