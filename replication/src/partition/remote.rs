//! What the replicas of a partition agree on about its second tier: one small mark.
//!
//! Owns: the mark, which mark follows which, and where a partition with one replica keeps it. Never: what
//! is in the second tier, or the mark's way through a group (`raft/remote_marks.rs`).
//!
//! Invariants: of two marks that follow the same one the first holds, at every replica; `start` never goes
//! back; a mark that was made to hold is there after any crash.

use std::path::PathBuf;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ottla_protocol::model::{LeaderEpoch, Now, Offset};
use ottla_storage::leader_epoch::EpochEntry;
use ottla_storage::{AbortedTxn, ClosedRange, LogError, LogSlice, Tier, TierFile};

use super::{Partition, PartitionError, State};
use crate::raft::journal::{self, GroupRecords};
use crate::raft::{GroupError, GroupId};

/// What the replicas of a partition agree on about its second tier. The newest generation holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteMark {
    /// One more than that of the mark that this one follows, from 1 on; any other is void, at every replica
    /// alike.
    pub generation: u64,
    /// Nothing below may be read any more, in either tier. Never goes back.
    pub start: Offset,
    /// All records below, from `start` on, are in the store: the disks may let go of them. It may go back
    /// only once the topic has no second tier any more, to `start`: then there is nothing to be read in the
    /// store.
    pub copied: Offset,
    /// What `ottla-tiering` keeps here; at most [`RemoteMark::NOTE_BYTES_MAX`], not read here.
    pub note: Bytes,
}

/// Why a mark does not hold.
#[derive(Debug, thiserror::Error)]
pub enum RemoteMarkError {
    /// Another mark came first: this one holds.
    #[error("another replica, or another task, has set a mark before")]
    Stale(Option<RemoteMark>),
    #[error("this mark cannot be: {0}")]
    Invalid(&'static str),
    /// Not the leader, offline, deleted; or the disk failed, and the next start may find the mark.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The group did not answer, or has another leader: the mark may hold later, or never.
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl RemoteMark {
    /// The longest note.
    pub const NOTE_BYTES_MAX: usize = 1 << 10;
    /// Generation, two offsets.
    const HEAD: usize = 3 * 8;

    /// What the log has to know of it.
    pub(crate) const fn tier(&self) -> Tier {
        Tier { start: self.start, copied: self.copied }
    }

    /// The mark that holds after `next`, where `before` held until now; `None` where `next` is void.
    ///
    /// Whoever sets a mark has seen the one before it. A replica may not have: of those that were followed by
    /// others only the last one is sent.
    pub(crate) fn after(before: Option<&Self>, next: &Self) -> Option<Self> {
        if next.generation <= before.map_or(0, |before| before.generation) {
            return None;
        }
        // Records may have been deleted since `next` was made.
        let start = before.map_or(next.start, |before| before.start.max(next.start));
        Some(Self { start, ..next.clone() })
    }

    /// Whether it may be proposed, with `before` and the high watermark as they are.
    fn check(&self, before: Option<&Self>, high_watermark: Offset) -> Result<(), RemoteMarkError> {
        if self.generation != before.map_or(0, |before| before.generation) + 1 {
            return Err(RemoteMarkError::Stale(before.cloned()));
        }
        let wrong = [
            (self.note.len() > Self::NOTE_BYTES_MAX, "its note is longer than 1 KiB"),
            (self.start < Offset::ZERO || self.copied < Offset::ZERO, "an offset is negative"),
            (self.copied > high_watermark, "not all that it says is copied is committed"),
            (self.start > high_watermark, "it begins behind the high watermark"),
        ];
        match wrong.into_iter().find(|(is_so, _)| *is_so) {
            Some((_, text)) => Err(RemoteMarkError::Invalid(text)),
            None => Ok(()),
        }
    }

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.generation);
        out.put_i64_le(self.start.get());
        out.put_i64_le(self.copied.get());
        out.put_slice(&self.note);
    }

    pub(crate) fn encoded(&self) -> Bytes {
        let mut out = Vec::with_capacity(Self::HEAD + self.note.len());
        self.put(&mut out);
        out.into()
    }

    /// The mark that all of `bytes` are, unless they are none.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        if !(Self::HEAD..=Self::HEAD + Self::NOTE_BYTES_MAX).contains(&bytes.len()) {
            return None;
        }
        let (generation, start) = (bytes.get_u64_le(), Offset(bytes.get_i64_le()));
        let copied = Offset(bytes.get_i64_le());
        let is_one = generation > 0 && start >= Offset::ZERO && copied >= Offset::ZERO;
        is_one.then(|| Self { generation, start, copied, note: Bytes::copy_from_slice(bytes) })
    }
}

/// The mark that was made durable last where there is one replica, and in which folder.
pub(super) type SavedMark = Option<(PathBuf, RemoteMark)>;

/// What of a replica's log may be copied to the second tier.
#[derive(Clone, Debug)]
pub struct RemoteSource {
    /// The mark that holds.
    pub mark: Option<RemoteMark>,
    /// Where copying goes on: at the mark's `copied`, or at the beginning of this disk's log where that is
    /// later. Then what lies between is gone for good, and the mark's `start` has to follow.
    pub from: Offset,
    /// From there on, oldest first, as far as it is closed, durable and below the last stable offset.
    pub closed: Vec<ClosedRange>,
    /// Bytes of batches on this disk from there on, with those of the segment that is written to.
    pub bytes: u64,
}

/// How long committed records have been waiting for their upload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UploadLag {
    /// Of the oldest one, in any segment; zero where the object store has them all.
    pub age: Duration,
    /// Its segment is closed, and an open transaction keeps it from being uploaded.
    pub is_blocked_by_transaction: bool,
}

/// What one copy is made of.
#[derive(Clone, Debug)]
pub struct RemoteRange {
    /// The batches, in order, as ranges of files that stay readable.
    pub batches: Vec<LogSlice>,
    /// The leader epochs of all records that are kept, up to the end of the range.
    pub epochs: Vec<EpochEntry>,
    /// The latest of them; of the last record.
    pub last_epoch: LeaderEpoch,
    /// A producer snapshot as of the end of the range, as in a `.snapshot` file.
    pub producers: Bytes,
    /// Aborted transactions whose markers are in the range, as in a `.txnindex`.
    pub aborted: Vec<AbortedTxn>,
}

impl Partition {
    /// The mark that holds; `None` where the partition never had a second tier.
    #[must_use]
    pub fn remote(&self) -> Option<RemoteMark> {
        self.state.lock().remote.clone()
    }

    /// Makes `mark` hold, which has to follow the one that holds now, where the partition has a group. Only
    /// the leader can. It is durable on return, and known to a majority.
    ///
    /// # Errors
    /// `Stale` with the mark that holds where another one came first. See [`RemoteMarkError`].
    pub async fn set_remote(&self, mark: RemoteMark) -> Result<(), RemoteMarkError> {
        {
            let state = self.state.lock();
            self.check_writable(&state)?;
            mark.check(state.remote.as_ref(), state.high_watermark)?;
        }
        let Some(group) = self.group() else {
            return Err(PartitionError::NotLeader(self.name.clone()).into());
        };
        if group.set_remote(mark).await? {
            Ok(())
        } else {
            Err(RemoteMarkError::Stale(self.remote()))
        }
    }

    /// The same where there is one replica, whose folder keeps the mark: waits for a disk. `None` where a
    /// group has to agree.
    pub fn set_remote_alone(&self, mark: &RemoteMark) -> Option<Result<(), RemoteMarkError>> {
        let is_grouped = self.group.read().is_some();
        (!is_grouped).then(|| self.keep_remote(mark))
    }

    fn keep_remote(&self, mark: &RemoteMark) -> Result<(), RemoteMarkError> {
        let mut saved = self.marking.lock();
        loop {
            let (file, next) = {
                let state = self.state.lock();
                self.check_writable(&state)?;
                self.check_solo(&state)?;
                mark.check(state.remote.as_ref(), state.high_watermark)?;
                let next = RemoteMark::after(state.remote.as_ref(), mark)
                    .ok_or_else(|| RemoteMarkError::Stale(state.remote.clone()))?;
                (state.log.tier_file(), next)
            };
            self.write_mark(&mut saved, &file, &next)?;
            let mut state = self.state.lock();
            self.check_writable(&state)?;
            // Else it moved to another directory meanwhile, and may have left the mark behind.
            if state.log.dir() == file.dir() {
                self.check_solo(&state)?;
                let start = next.start.max(state.remote.as_ref().map_or(next.start, |of| of.start));
                state.hold_remote(Some(RemoteMark { start, ..next }));
                return Ok(());
            }
        }
    }

    /// Makes what the mark says by now durable, where there is one replica and a mark.
    pub(super) fn save_remote(&self) -> Result<(), PartitionError> {
        let mut saved = self.marking.lock();
        loop {
            let (file, mark) = {
                let state = self.state.lock();
                let Some(mark) = state.remote.clone() else { return Ok(()) };
                (state.log.tier_file(), mark)
            };
            if saved.as_ref().is_some_and(|known| known.0 == file.dir() && known.1 == mark) {
                return Ok(());
            }
            self.write_mark(&mut saved, &file, &mark)?;
            if self.state.lock().log.dir() == file.dir() {
                return Ok(());
            }
        }
    }

    fn write_mark(
        &self,
        saved: &mut SavedMark,
        file: &TierFile,
        mark: &RemoteMark,
    ) -> Result<(), PartitionError> {
        *saved = None;
        note_mark(file, self.group_id(), mark).map_err(|error| {
            self.note(&error);
            PartitionError::Log(error)
        })?;
        *saved = Some((file.dir().to_path_buf(), mark.clone()));
        Ok(())
    }

    pub(crate) fn group_id(&self) -> GroupId {
        GroupId { topic: self.topic_id, partition: self.name.partition }
    }

    /// From now on this mark holds here, as the journal, the folder or a group's entry says.
    pub(crate) fn hold_remote(&self, mark: Option<RemoteMark>) {
        self.state.lock().hold_remote(mark);
    }

    /// What of this replica's log may be copied to the second tier now. Only the leader copies.
    ///
    /// # Errors
    /// The log's; or the partition is offline or deleted.
    pub fn remote_source(&self) -> Result<RemoteSource, PartitionError> {
        let state = self.state.lock();
        self.check_readable(&state)?;
        let (marks, log) = (state.marks(), &state.log);
        let from = state.upload_from();
        let look = || {
            // What a power cut can take is none of the store's: other records would get its offsets.
            let closed = log.closed_ranges(from, marks.last_stable.min(log.flushed()))?;
            Ok(RemoteSource {
                mark: state.remote.clone(),
                from,
                closed,
                bytes: log.bytes_from(from)?,
            })
        };
        look().map_err(|error: LogError| self.failed(state, error.into()))
    }

    /// Rolls the active segment if it has records to upload and is as old as `age` or `segment.ms`.
    ///
    /// # Errors
    /// As [`Self::remote_source`].
    pub fn roll_for_upload(&self, age: Option<Duration>, now: Now) -> Result<(), PartitionError> {
        let mut state = self.state.lock();
        self.check_writable(&state)?;
        let from = state.upload_from();
        match state.log.roll_for_upload(from, age, now) {
            Err(error) => return Err(self.failed(state, error.into())),
            Ok(false) => return Ok(()),
            Ok(true) => drop(state),
        }
        // Only durable records are uploaded, and with `page-cache` nothing else would sync these.
        self.flush_closed();
        Ok(())
    }

    /// How long the oldest committed record has been waiting for its upload, for whatever reason.
    ///
    /// # Errors
    /// As [`Self::remote_source`].
    pub fn upload_lag(&self, now: Now) -> Result<UploadLag, PartitionError> {
        let state = self.state.lock();
        self.check_readable(&state)?;
        let (marks, from) = (state.marks(), state.upload_from());
        if from >= marks.high_watermark {
            return Ok(UploadLag::default());
        }
        let segment_end = state.log.segments().map(|(base, _)| base).find(|base| *base > from);
        let is_blocked_by_transaction =
            segment_end.is_some_and(|end| marks.last_stable < end.min(marks.high_watermark));
        match state.log.age_at(from, now) {
            Ok(age) => Ok(UploadLag { age: age.unwrap_or_default(), is_blocked_by_transaction }),
            Err(error) => Err(self.failed(state, error.into())),
        }
    }

    /// What a copy of the batches from `from` up to `to` is made of; a batch begins at each of them.
    ///
    /// # Errors
    /// As [`Self::remote_source`].
    pub fn remote_range(&self, from: Offset, to: Offset) -> Result<RemoteRange, PartitionError> {
        let state = self.state.lock();
        self.check_readable(&state)?;
        let log = &state.log;
        let look = || {
            let epochs = log.epochs().entries().iter().filter(|entry| entry.start < to);
            let epochs: Vec<EpochEntry> = epochs.copied().collect();
            Ok(RemoteRange {
                batches: log.file_ranges(from, to)?,
                last_epoch: epochs.last().map_or(LeaderEpoch::NONE, |last| last.epoch),
                epochs,
                producers: log.producer_snapshot(to)?,
                aborted: log.aborted_within(from, to)?,
            })
        };
        look().map_err(|error: LogError| self.failed(state, error.into()))
    }
}

impl State {
    /// The first offset on this disk that the object store lacks.
    fn upload_from(&self) -> Offset {
        let copied = self.remote.as_ref().map_or(Offset::ZERO, |mark| mark.copied);
        copied.max(self.log.log_start())
    }

    fn hold_remote(&mut self, mark: Option<RemoteMark>) {
        self.log.set_tier(mark.as_ref().map(RemoteMark::tier));
        self.remote = mark;
    }

    /// Records below `offset` are deleted, in both tiers.
    pub(super) fn raise_remote(&mut self, offset: Offset) {
        if let Some(mark) = self.remote.clone().filter(|mark| mark.start < offset) {
            self.hold_remote(Some(RemoteMark { start: offset, ..mark }));
        }
    }
}

/// Puts a mark into a log's folder. Durable on return.
pub(crate) fn note_mark(file: &TierFile, of: GroupId, mark: &RemoteMark) -> Result<(), LogError> {
    file.write(&journal::sealed_mark(of, mark))
}

/// What is known of a second tier before the log is opened. Of a group the journal knows, but where the log
/// came from elsewhere and the journal had no time to hear of it.
///
/// # Errors
/// The file in the log's folder cannot be read, or is not as it was written.
pub(crate) fn known_mark(
    file: &TierFile,
    of: GroupId,
    known: Option<&GroupRecords>,
) -> Result<Option<RemoteMark>, LogError> {
    let known = known.and_then(|known| known.remote.as_deref().cloned());
    Ok(noted_mark(file, of)?.into_iter().chain(known).max_by_key(|mark| mark.generation))
}

/// The mark that a log's folder has; `None` where it has none.
fn noted_mark(file: &TierFile, of: GroupId) -> Result<Option<RemoteMark>, LogError> {
    let Some(bytes) = file.read()? else { return Ok(None) };
    let found = journal::opened_mark(&bytes);
    // One of an older topic of the same name is put aside with its log.
    let found = found.map(|(whose, mark)| (whose == of).then_some(mark));
    found.ok_or_else(|| LogError::Io {
        action: "read the remote-mark of",
        path: file.dir().to_path_buf(),
        source: std::io::Error::new(
            std::io::ErrorKind::InvalidData,
            "it is damaged, so that nobody knows which records are in the second tier; get the file back from a \
             backup, or remove it to go on with the records on this disk alone",
        ),
    })
}

#[cfg(test)]
mod tests;
