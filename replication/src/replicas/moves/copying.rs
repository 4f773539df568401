//! Copies a moving replica step by step, and then swaps the copy in for the source log.
//!
//! Decides what to copy next, how much of a copy to reuse after a crash, and the order of the renames. The
//! caller limits the rate.
//!
//! Invariants: only committed batches are copied before the final step. The copy is complete and durable
//! before the source is renamed, and that rename is durable before the copy is renamed. The source is
//! marked until the copy is durably live and open. Producer state and leader epochs come from the source, and
//! a copy that may have missed an expired tombstone or marker starts again.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, TopicPartition, Uuid};
use ottla_protocol::records::{BatchBuilder, BatchIter, Compression};
use ottla_storage::log_dir::{DirStage, PartitionDirName};
use ottla_storage::producer_state::ProducerState;
use ottla_storage::{
    AppendError, CleanupPolicy, LogError, LogRead, LogVersion, MinOneBatch, OpenContext,
    PartitionLog, ReadError, Shutdown, Verification,
};

use super::{Move, Replicas};
use crate::partition::relocation::{RelocateError, Replacement};
use crate::partition::remote::{RemoteState, write_remote_state_file};
use crate::partition::{Isolation, Partition, PartitionError, ReadPlan};
use crate::raft::journal::JournalError;
use crate::raft::{GroupId, reidentify};
use crate::replicas::directories::Directory;
use crate::replicas::removal::Removal;
use crate::replicas::{HostedPartition, move_marker};

/// How much is read at once while appends wait.
const STEP_BYTES: u32 = 4 << 20;

/// The result of one step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MoveStep {
    /// This much was copied, and there is more.
    Copied(u64),
    /// A Raft replica is nearly copied. [`Replicas::finish_group_move`] copies the rest, once the group has
    /// stopped here.
    Ready,
    /// The replica is in this directory now.
    Moved { topic_id: Uuid, directory: Uuid },
    /// The move ended without success, or there is none.
    Ended,
}

#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error(transparent)]
    Source(#[from] PartitionError),
    #[error("the copy: {0}")]
    Copy(#[from] LogError),
    #[error("the copy: {0}")]
    Append(#[from] AppendError),
    #[error("the source log cannot be read: {0}")]
    Read(std::io::Error),
    #[error("the source folder: {0}")]
    Mark(LogError),
    #[error("the journal: {0}")]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Relocate(#[from] RelocateError),
}

impl Replicas {
    /// Copies some more of a moving replica, about `bytes_max` bytes, or finishes the move where less than
    /// half of that is left: what remains then is copied while appends wait.
    pub fn advance_move(&self, name: &TopicPartition, bytes_max: u32, now: Now) -> MoveStep {
        let Some(job) = self.moves.running.lock().get(name).cloned() else {
            return MoveStep::Ended;
        };
        let mut slot = job.log.lock();
        if job.cancelled.load(Ordering::Acquire) {
            return MoveStep::Ended;
        }
        let step = self.copy_step(&job, &mut slot, bytes_max, now);
        if let Some(log) = &*slot {
            job.end.store(log.log_end().get(), Ordering::Release);
            job.bytes.store(log.size_bytes(), Ordering::Release);
        }
        self.handle_step_result(&job, &mut slot, step)
    }

    /// Copies the rest of a replica whose group has stopped here, and swaps in the copy together with its
    /// journal state. On failure the group continues in its old directory.
    pub fn finish_group_move(&self, name: &TopicPartition, now: Now) -> MoveStep {
        let Some(job) = self.moves.running.lock().get(name).cloned() else {
            return MoveStep::Ended;
        };
        let mut slot = job.log.lock();
        if job.cancelled.load(Ordering::Acquire) || !job.to.is_online() {
            return MoveStep::Ended;
        }
        let step = self.finish_move(&job, &mut slot, now);
        self.handle_step_result(&job, &mut slot, step)
    }

    fn handle_step_result(
        &self,
        job: &Arc<Move>,
        slot: &mut Option<PartitionLog>,
        step: Result<MoveStep, MoveError>,
    ) -> MoveStep {
        let name = job.partition.name();
        match step {
            Ok(step @ (MoveStep::Copied(_) | MoveStep::Ready)) => step,
            Ok(step) => {
                self.moves.running.lock().remove(name);
                step
            }
            Err(error) => {
                tracing::error!(partition = %name, %error,
                    to = %job.to.log_dir().path().display(), "cannot move a replica to another log directory");
                self.moves.running.lock().remove(name);
                slot.take();
                self.handle_move_error(job, &error);
                // An offline replica is reported as such, and its copy may be the one to continue with.
                if !job.partition.is_offline() && !job.cancelled.load(Ordering::Acquire) {
                    self.moves
                        .failed
                        .lock()
                        .insert(name.clone(), (Arc::clone(job), error.to_string()));
                }
                MoveStep::Ended
            }
        }
    }

    /// Reports a fault of the target disk. The copy is kept if the next startup can use it, and removed
    /// otherwise.
    fn handle_move_error(&self, job: &Move, error: &MoveError) {
        match error {
            MoveError::Copy(log)
            | MoveError::Append(AppendError::Log(log))
            | MoveError::Relocate(RelocateError::Unchanged(log)) => job.to.report_log_error(log),
            MoveError::Relocate(RelocateError::Incomplete(_)) => return,
            MoveError::Mark(error) if error.is_disk_fault() => return,
            MoveError::Source(PartitionError::Deleted(_)) | MoveError::Mark(_) => {}
            MoveError::Source(_) | MoveError::Relocate(_) => return,
            MoveError::Append(_) | MoveError::Read(_) | MoveError::Journal(_) => {}
        }
        if job.to.is_online() {
            self.discard_future(&job.to, &job.dir_name);
        }
    }

    fn copy_step(
        &self,
        job: &Arc<Move>,
        slot: &mut Option<PartitionLog>,
        bytes_max: u32,
        now: Now,
    ) -> Result<MoveStep, MoveError> {
        if !job.to.is_online() {
            return Ok(MoveStep::Ended);
        }
        let log = match slot {
            Some(log) => log,
            None => slot.insert(self.open_copy(job, now)?),
        };
        let copy = || copy_committed(job, log, bytes_max, now);
        let copied = job.partition.read_for_copy(bytes_max.into(), copy)?;
        // Flush now, and not in the final step, during which appends wait.
        log.write_back(job.to.disk_queue());
        log.flush_now()?;
        if copied >= u64::from(bytes_max) / 2 {
            return Ok(MoveStep::Copied(copied));
        }
        if job.partition.is_replicated() {
            return Ok(MoveStep::Ready);
        }
        self.finish_move(job, slot, now)
    }

    /// Opens or creates the copy. A copy left by a crash is reused as far as it matches the source log.
    fn open_copy(&self, job: &Move, now: Now) -> Result<PartitionLog, MoveError> {
        let path = job.path();
        let mut settings = job.partition.inspect(|log, _| log.settings().clone())?;
        // Where the topic was compacted once, there are gaps between batches.
        settings.cleanup = CleanupPolicy::CompactAndDelete;
        let context = OpenContext {
            topic_id: job.partition.topic_id(),
            ..OpenContext::new(now, Arc::clone(&self.resources))
        };
        let open =
            || PartitionLog::open(Arc::clone(&self.fs), path.clone(), settings.clone(), &context);
        let io = |source| LogError::Io { action: "create", path: path.clone(), source };
        self.fs.create_dir_all(&path).map_err(io)?;
        let opened = match open() {
            Ok((log, report)) if report.damage.is_none() && log.is_writable() => Some(log),
            Err(error) if error.is_disk_fault() => return Err(error.into()),
            _ => None,
        };
        if let Some(mut log) = opened
            && truncate_to_match(job, &mut log, now)?
        {
            if log.read_move_state()?.is_some() {
                // This Raft state was left by a final step that a crash interrupted.
                log.remove_move_state()?;
            }
            self.fs.sync_dir(job.to.log_dir().path()).map_err(io)?;
            return Ok(log);
        }
        self.fs.remove_dir_all(&path).map_err(io)?;
        self.fs.create_dir_all(&path).map_err(io)?;
        let (mut log, _) = open()?;
        reset_copy(job, &mut log, now)?;
        // The copy's directory entry must be durable before the source is renamed.
        self.fs.sync_dir(job.to.log_dir().path()).map_err(io)?;
        Ok(log)
    }

    /// Copies the rest while appends wait, and replaces the source log with the copy.
    fn finish_move(
        &self,
        job: &Arc<Move>,
        slot: &mut Option<PartitionLog>,
        now: Now,
    ) -> Result<MoveStep, MoveError> {
        let name = job.partition.name().clone();
        if let Some(copy) = slot.as_mut()
            && !job.partition.inspect(|log, _| job.can_continue(copy, log))?
        {
            reset_copy(job, copy, now)?;
            return Ok(MoveStep::Copied(0));
        }
        let Some(copy) = slot.take() else { return Ok(MoveStep::Ended) };
        let Some(HostedPartition { directory: from, .. }) =
            self.partitions.read().get(&name).cloned()
        else {
            return Ok(MoveStep::Ended);
        };
        let old_name = PartitionDirName { stage: DirStage::Deleting, ..job.dir_name.clone() };
        let old_dir = from.log_dir().path().join(old_name.text());
        let raft_state = self.raft_state_of(job, &from)?;
        // A group, which has stopped by now, keeps its remote state in the journal.
        let remote = job.partition.remote_state().filter(|_| raft_state.is_some());
        let folder = from.log_dir().partition_path(&name);
        self.mark_source(job, &folder, &old_dir)
            .inspect_err(|error| from.report_log_error(error))
            .map_err(MoveError::Mark)?;
        let relocated = job.partition.relocate(|log| {
            if let Some(raft_state) = &raft_state {
                copy.write_move_state(raft_state).map_err(RelocateError::Unchanged)?;
            }
            copy_remote_state(
                &copy,
                log,
                remote.as_ref().map(|remote| (job.partition.group_id(), remote)),
            )
            .map_err(RelocateError::Unchanged)?;
            complete_copy(job, copy, log, now).map_err(RelocateError::Unchanged)?;
            let log = self.swap_folders(job, &from, log, &old_dir, now)?;
            Ok(Replacement { log, dir_handle: job.to.dir_handle().clone() })
        });
        if relocated.is_err() && !job.partition.is_offline() && from.is_online() {
            // In a live folder the marker has no effect.
            let _best_effort = move_marker::remove(&*self.fs, &folder, &job.dir_name);
        }
        relocated?;
        self.record_move(job, &old_name);
        Ok(MoveStep::Moved { topic_id: job.partition.topic_id(), directory: job.to.id() })
    }

    fn mark_source(&self, job: &Move, folder: &Path, old_dir: &Path) -> Result<(), LogError> {
        if matches!(self.fs.exists(old_dir), Ok(true)) {
            // An earlier attempt left it. A failed rename would take the sound source disk offline.
            return Err(rename_error(old_dir)(ErrorKind::AlreadyExists.into()));
        }
        move_marker::create(&*self.fs, folder, &job.dir_name)
    }

    /// Gives the complete copy the live name, opens it, and only then gives up the source.
    fn swap_folders(
        &self,
        job: &Move,
        from: &Directory,
        log: &PartitionLog,
        old_dir: &Path,
        now: Now,
    ) -> Result<PartitionLog, RelocateError> {
        let incomplete = |directory: &Directory, error| {
            directory.report_log_error(&error);
            RelocateError::Incomplete(error)
        };
        let rename_source = |old: &Path, new: &Path| {
            let renamed = self.fs.rename(old, new);
            let synced = renamed.and_then(|()| self.fs.sync_dir(from.log_dir().path()));
            synced.map_err(|error| incomplete(from, rename_error(old)(error)))
        };
        let (copy, live) = (job.path(), job.to.log_dir().partition_path(job.partition.name()));
        rename_source(log.dir(), old_dir)?;
        if let Err(error) = self.fs.rename(&copy, &live).map_err(rename_error(&copy)) {
            job.to.report_log_error(&error);
            rename_source(old_dir, log.dir())?;
            return Err(RelocateError::Unchanged(error));
        }
        let context = OpenContext {
            recovery_point: log.log_end(),
            log_start: Some(log.log_start()),
            tiered_range: log.tiered_range(),
            shutdown: Shutdown::Clean,
            topic_id: log.topic_id(),
            ..OpenContext::new(now, Arc::clone(&self.resources))
        };
        let open =
            |()| PartitionLog::open(Arc::clone(&self.fs), live, log.settings().clone(), &context);
        let synced = self.fs.sync_dir(job.to.log_dir().path()).map_err(rename_error(&copy));
        let (opened, _) = synced.and_then(open).map_err(|error| incomplete(&job.to, error))?;
        move_marker::remove(&*self.fs, old_dir, &job.dir_name)
            .map_err(|error| incomplete(from, error))?;
        Ok(opened)
    }

    /// The journal state that moves with a Raft replica; `None` for an unreplicated partition.
    fn raft_state_of(&self, job: &Move, from: &Directory) -> Result<Option<Vec<u8>>, MoveError> {
        if !job.partition.is_replicated() {
            return Ok(None);
        }
        let group = group_of(&job.partition);
        let journal = from.journal(&self.fs)?;
        // Each move has a unique id, derived from the ids of the copy and of the source log directory.
        let move_id = job.dir_name.unique.unwrap_or_default().as_u128() ^ from.id().as_u128();
        Ok(Some(reidentify::export_raft_state(
            &journal,
            group,
            from.id(),
            Uuid::from_u128(move_id),
        )))
    }

    /// Records the replica's new directory, and its checkpoints there.
    fn record_move(&self, job: &Move, old_name: &PartitionDirName) {
        let name = job.partition.name();
        let from = {
            let mut partitions = self.partitions.write();
            let Some(hosted) = partitions.get_mut(name) else { return };
            std::mem::replace(&mut hosted.directory, Arc::clone(&job.to))
        };
        job.to.add_partition(name);
        // The copy may have records that the source's cleaner has removed since, so all of it is dirty.
        job.to.set_cleaned(name, None);
        from.remove_partition(name);
        self.checkpoint_moved(&from, &job.to);
        if job.to.is_online() {
            from.schedule_removal(Removal::immediate(from.log_dir().path().join(old_name.text())));
        } else if let Err(error) = self.set_folder_aside(&from, old_name) {
            tracing::error!(partition = %name, %error, "cannot set records aside");
        }
        tracing::info!(partition = %name, from = %from.log_dir().path().display(),
            to = %job.to.log_dir().path().display(), "a replica has moved");
    }
}

impl Move {
    /// Whether the source still has all tombstones and markers that the copy's batches may need. Call this
    /// before each read.
    fn can_continue(&self, copy: &PartitionLog, source: &PartitionLog) -> bool {
        let last_read = self.last_read.lock().replace((LogVersion::of(source), copy.log_end()));
        match last_read {
            _ if copy.log_end() == copy.log_start() => true,
            Some((version, from)) => {
                let has_changed = version.was_replaced(source) || version.was_cleaned(source);
                !has_changed || source.has_deletions_from(from)
            }
            // An earlier process has made the copy.
            None => {
                !source.settings().cleanup.compacts() || source.has_deletions_from(copy.log_end())
            }
        }
    }
}

fn rename_error(path: &Path) -> impl FnOnce(std::io::Error) -> LogError {
    move |source| LogError::Io { action: "rename", path: path.to_path_buf(), source }
}

/// Truncates the copy to the part that matches the source log, and returns whether that is usable.
fn truncate_to_match(job: &Move, copy: &mut PartitionLog, now: Now) -> Result<bool, MoveError> {
    let range = CopyRange::of(job);
    let (start, end) = job.partition.inspect(|log, _| (range.first(log), log.log_end()))?;
    let empty = copy.log_end() == copy.log_start();
    // After a crash, deleted records may be back.
    if empty || copy.log_end() <= start || copy.log_start() > start {
        return Ok(false);
    }
    // As a follower does after an election (KIP-101): each start of the broker is an epoch.
    let Some(latest) = copy.latest_epoch() else { return Ok(false) };
    let (epoch, epoch_end) = job.partition.inspect(|log, _| log.epoch_end_offset(latest))?;
    if epoch != latest {
        return Ok(false);
    }
    copy.truncate_to(epoch_end.min(end), now)?;
    Ok(copy.log_end() > start)
}

/// Empties the copy and starts it where the source log starts.
fn reset_copy(job: &Move, copy: &mut PartitionLog, now: Now) -> Result<(), MoveError> {
    let range = CopyRange::of(job);
    let start = job.partition.inspect(|log, _| range.first(log))?;
    let first = read(job, start, 1)?.first_offset;
    copy.truncate_fully_and_start_at(first.min(start), now)?;
    let version = job.partition.inspect(|log, _| LogVersion::of(log))?;
    *job.last_read.lock() = Some((version, copy.log_end()));
    Ok(())
}

/// The part of a log that is copied.
#[derive(Clone, Copy)]
enum CopyRange {
    FromLogStart,
    /// A Raft replica also needs the stored batches below the log start. Its entries are counted from the
    /// purge point, which DeleteRecords may have passed.
    Stored,
}

impl CopyRange {
    fn of(job: &Move) -> Self {
        if job.partition.is_replicated() { Self::Stored } else { Self::FromLogStart }
    }

    /// Where the copy begins.
    fn first(self, log: &PartitionLog) -> Offset {
        match (self, log.segments().next()) {
            (Self::Stored, Some((first, _))) => first.min(log.log_start()),
            _ => log.log_start(),
        }
    }
}

/// Committed batches from an offset on.
fn read(job: &Move, from: Offset, bytes_max: u32) -> Result<LogRead, PartitionError> {
    if job.partition.is_replicated() {
        let committed = job.partition.inspect(|_, marks| marks.high_watermark)?;
        return job.partition.read_stored(from, committed, bytes_max, Verification::Load);
    }
    let isolation = Isolation::ReadUncommitted;
    let plan = ReadPlan { from, bytes_max, isolation, min_one: MinOneBatch::Yes };
    Ok(job.partition.read(plan)?.read)
}

fn group_of(partition: &Partition) -> GroupId {
    GroupId { topic: partition.topic_id(), partition: partition.name().partition }
}

/// Copies committed batches, and returns the number of bytes. Less than half of `bytes_max` means that the
/// copy has caught up. One short read does not, because it also ends at a large batch or after many segments.
fn copy_committed(
    job: &Move,
    copy: &mut PartitionLog,
    bytes_max: u32,
    now: Now,
) -> Result<u64, MoveError> {
    let committed = job.partition.high_watermark();
    let mut copied = 0;
    loop {
        let bytes = copy_one_read(job, copy, bytes_max, now)?;
        copied += bytes;
        if bytes == 0 || copied >= u64::from(bytes_max) / 2 || copy.log_end() >= committed {
            return Ok(copied);
        }
    }
}

fn copy_one_read(
    job: &Move,
    copy: &mut PartitionLog,
    bytes_max: u32,
    now: Now,
) -> Result<u64, MoveError> {
    let bytes_max = bytes_max.min(copy.settings().segment_bytes);
    if !job.partition.inspect(|log, _| job.can_continue(copy, log))? {
        reset_copy(job, copy, now)?;
    }
    let read = match read(job, copy.log_end(), bytes_max) {
        Ok(found) => found,
        Err(PartitionError::Read(ReadError::OutOfRange { .. } | ReadError::Remote { .. })) => {
            // Retention, or DeleteRecords, was faster.
            reset_copy(job, copy, now)?;
            let range = CopyRange::of(job);
            let first = job.partition.inspect(|log, _| range.first(log))?;
            read(job, copy.log_end().max(first), bytes_max)?
        }
        Err(error) => return Err(error.into()),
    };
    if read.is_empty() {
        return Ok(0);
    }
    let bytes = read.to_bytes().map_err(MoveError::Read)?;
    let bases = job.partition.inspect(|log, _| bases_within(log, copy, &read))?;
    let producers = |base| {
        let stored = job.partition.inspect(|log, _| log.stored_producers(base))?;
        Ok(stored.map_err(PartitionError::from)?)
    };
    append(copy, read.first_offset, &bytes, &bases, producers, now)?;
    Ok(u64::from(read.bytes))
}

/// The base offsets of the source's segments that begin between the copy's end and the end of `read`.
fn bases_within(source: &PartitionLog, copy: &PartitionLog, read: &LogRead) -> Vec<Offset> {
    let bases = source.segments().map(|(base, _)| base);
    bases.filter(|base| (copy.log_end()..read.next_offset).contains(base)).collect()
}

/// At each of the source's `bases`, the copy continues with the source's producer state.
fn append(
    copy: &mut PartitionLog,
    first: Offset,
    bytes: &Bytes,
    bases: &[Offset],
    producers_at: impl Fn(Offset) -> Result<Option<ProducerState>, MoveError>,
    now: Now,
) -> Result<(), MoveError> {
    if first < copy.log_end() && copy.log_end() == copy.log_start() {
        // The log start lies within a batch.
        copy.truncate_fully_and_start_at(first, now)?;
    }
    let (mut rest, mut len) = (bytes.clone(), 0);
    let mut end = copy.log_end();
    for batch in BatchIter::new(bytes).map_while(Result::ok) {
        let is_at_base = bases.binary_search(&end).is_ok();
        // One append goes into one segment, which spans less than 2^31 offsets.
        let is_far = i32::try_from(batch.header().last_offset().since(copy.log_end())).is_err();
        if len > 0 && (is_at_base || is_far) {
            copy.append_as_follower(&rest.split_to(std::mem::take(&mut len)), now)?;
        }
        if is_at_base && let Some(producers) = producers_at(end)? {
            copy.continue_with_producers(producers, now)?;
        }
        len += batch.header().size();
        end = batch.header().next_offset();
    }
    copy.append_as_follower(&rest, now)?;
    Ok(())
}

/// Writes the copy's remote state file, from `remote` or else from the source log's file.
fn copy_remote_state(
    copy: &PartitionLog,
    log: &PartitionLog,
    remote: Option<(GroupId, &RemoteState)>,
) -> Result<(), LogError> {
    if let Some((group, remote)) = remote {
        return write_remote_state_file(&copy.remote_state_file(), group, remote);
    }
    log.remote_state_file().read()?.map_or(Ok(()), |bytes| copy.remote_state_file().write(&bytes))
}

/// Appends all remaining batches to the copy, and closes it cleanly so that it opens without recovery.
fn complete_copy(
    job: &Move,
    mut copy: PartitionLog,
    log: &PartitionLog,
    now: Now,
) -> Result<(), LogError> {
    let io = |source| LogError::Io { action: "copy", path: log.dir().to_path_buf(), source };
    let other = |error: String| io(std::io::Error::new(std::io::ErrorKind::InvalidData, error));
    if log.missing_segments().is_some() {
        // The copy would look complete.
        return Err(other("segment files are missing".to_owned()));
    }
    if !job.can_continue(&copy, log) {
        return Err(other("the log was replaced during the move".to_owned()));
    }
    let bytes_max = STEP_BYTES.min(log.settings().segment_bytes);
    loop {
        let first = log.segments().next().map_or_else(|| log.log_start(), |(first, _)| first);
        let from = copy.log_end().max(first.min(log.log_start()));
        let read = match log.locate_stored(from, bytes_max, log.log_end(), MinOneBatch::Yes) {
            Ok(located) => located.verify(Verification::Load)?,
            Err(ReadError::Log(error)) => return Err(error),
            Err(error) => return Err(other(error.to_string())),
        };
        if read.is_empty() {
            break;
        }
        let bytes = read.to_bytes().map_err(io)?;
        let bases = bases_within(log, &copy, &read);
        // The caller would blame the copy's disk for an error of this log.
        let producers =
            |base| log.stored_producers(base).map_err(|error| MoveError::Read(error.into_io()));
        match append(&mut copy, read.first_offset, &bytes, &bases, producers, now) {
            Ok(()) => {}
            Err(MoveError::Copy(error) | MoveError::Append(AppendError::Log(error))) => {
                return Err(error);
            }
            Err(error) => return Err(other(error.to_string())),
        }
    }
    if copy.log_end() < log.log_end() {
        // The last records were compacted away. As in Kafka's cleaner, an empty batch preserves the offsets.
        let bytes = empty_batch(&copy, log).map_err(&other)?;
        match copy.append_as_follower(&bytes, now) {
            Ok(_) => {}
            Err(AppendError::Log(error)) => return Err(error),
            Err(error) => return Err(other(error.to_string())),
        }
    }
    copy.advance_log_start(log.log_start()).map_err(|error| other(error.to_string()))?;
    copy.inherit_state(log)?;
    copy.close_clean(now)
}

/// A batch without records from the copy's end up to the log's.
fn empty_batch(copy: &PartitionLog, log: &PartitionLog) -> Result<Bytes, String> {
    let from = copy.log_end();
    let last = i32::try_from(log.log_end().since(from) - 1).map_err(|error| error.to_string())?;
    let epoch = log.epochs().epoch_at(log.log_end().plus(-1)).max(copy.latest_epoch());
    let epoch = epoch.or_else(|| log.latest_epoch()).unwrap_or(LeaderEpoch::ZERO);
    let mut builder =
        BatchBuilder::new(Compression::NONE).with_base_offset(from).with_leader_epoch(epoch);
    builder.set_last_offset_delta(last);
    builder.build().map_err(|error| error.to_string())
}
