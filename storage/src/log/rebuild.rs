//! Builds the replacement of a damaged log beside it, from the intact parts of all replicas and the backup.
//!
//! ```text
//!   [ merged from all sources: whatever is damaged or may be compacted here ][ the tail, copied as it is ]
//! ```
//!
//! The caller does the reads that a rebuild asks for, and keeps this log's cleaner away meanwhile.
//!
//! Invariant: the old log keeps its records until the new one is durable, with the same end, leader epochs
//! and producer state.

use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Now, Offset};
use ottla_protocol::records::BatchIter;
use thiserror::Error;

use super::inspection::UNKNOWN_END;
use super::intact::{IntactRead, IntactRequest};
use super::snapshot_transfer::{IncomingLog, IncomingLogError, LogManifest, empty_batch};
use super::{AfterDamage, PartitionLog};
use crate::cleaner::merge::{Merge, MergeError};
use crate::error::LogError;
use crate::file_name::{REMOTE_STATE_FILE, parse_aside_file_name};
use crate::fs::OpenMode;
use crate::leader_epoch::LeaderEpochCache;
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::Expiry;

/// Why a rebuild ended. The old log has all its records.
#[derive(Debug, Error)]
pub enum RebuildError {
    #[error(transparent)]
    Merge(#[from] MergeError),
    /// A rebuild that starts at this offset may succeed.
    #[error("another replica has deleted the records below offset {0}")]
    Deleted(Offset),
    #[error("a replica's log changed meanwhile")]
    Changed,
    #[error("the backup has records that this replica lacks")]
    BackupDiffers,
    /// No source can help.
    #[error("{0}")]
    Unfit(&'static str),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Write(#[from] IncomingLogError),
}

const END_IS_DAMAGED: RebuildError = RebuildError::Unfit("the end of the log is damaged");

/// What a log cannot know about its rebuild.
#[derive(Clone, Copy, Debug)]
pub struct RebuildOptions {
    /// Source 0 is the log itself.
    pub sources: usize,
    /// The end of the group's purged entries, if there is a group. No later record is compacted.
    pub purged: Option<Offset>,
    /// From [`RebuildError::Deleted`].
    pub deleted_below: Offset,
    /// If one of the sources is the backup.
    pub backup: Option<BackupEnd>,
}

impl RebuildOptions {
    /// The log must have the backup's last batch in its history. Otherwise the backup may lack a value whose
    /// successor the partition has lost. A group's replica may also be behind it: the leader or an unclean
    /// election then brings the rest.
    fn check_backup(&self, epochs: &LeaderEpochCache, end: Offset) -> Result<(), RebuildError> {
        let Some(BackupEnd { offset, epoch }) = self.backup else { return Ok(()) };
        let epochs = epochs.epoch_at(offset.plus(-1)).zip(epoch);
        let fits = match offset > end {
            true => self.purged.is_some() && epochs.is_none_or(|(own, stored)| own <= stored),
            false => epochs.is_none_or(|(own, stored)| own == stored),
        };
        if fits { Ok(()) } else { Err(RebuildError::BackupDiffers) }
    }
}

/// Where a backup ends, and the leader epoch of its last batch.
#[derive(Clone, Copy, Debug)]
pub struct BackupEnd {
    pub offset: Offset,
    pub epoch: Option<LeaderEpoch>,
}

impl BackupEnd {
    /// Whether it may replace a log that ends at `end`, in `epoch`. As between Raft logs, the later epoch
    /// wins, and then the later offset.
    #[must_use]
    pub fn is_ahead_of(self, end: Offset, epoch: Option<LeaderEpoch>, committed: Offset) -> bool {
        match self.epoch.zip(epoch) {
            Some((stored, own)) if stored != own => stored > own && self.offset >= committed,
            _ => self.offset > end,
        }
    }
}

/// A rebuild in progress. Dropping it removes its folder.
#[derive(Debug)]
pub struct Rebuild {
    incoming: IncomingLog,
    merge: Merge,
    options: RebuildOptions,
    first: Offset,
    tail_start: Offset,
    /// The end of the new log.
    end: Offset,
    /// The old log's version, epochs, and producer state at `tail_start`.
    version: u32,
    epochs: LeaderEpochCache,
    producers: Option<ProducerState>,
    has_filler: bool,
    /// The latest read of each source, without its batches.
    reads: Vec<Option<IntactRead>>,
    tail_position: u64,
}

impl PartitionLog {
    /// The size of all segments, including those after the damage at which the log ends.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.stored_segments().iter().map(|segment| segment.size()).sum()
    }

    /// Starts a rebuild in the new directory `dir`. Closes the active segment if that is damaged.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub fn begin_rebuild(
        &mut self,
        dir: PathBuf,
        options: RebuildOptions,
        now: Now,
    ) -> Result<Rebuild, RebuildError> {
        let damaged = self.last_damage_to_merge(options).ok_or(RebuildError::Changed)?;
        if options.purged.is_some_and(|purged| self.stored_start() > purged) {
            return Err(RebuildError::Unfit("the log starts after the first entry in its journal"));
        }
        options.check_backup(&self.stored_epochs(), self.stored_end())?;
        if self.is_writable() && damaged >= self.active_base() {
            self.roll(now)?;
        }
        let tail_start = self.tail_start(damaged, options).ok_or(END_IS_DAMAGED)?;
        let first = self.stored_start().max(options.deleted_below).min(tail_start);
        let manifest = LogManifest {
            first,
            log_start: first,
            next: UNKNOWN_END,
            producer_bytes: 0,
            epoch_bytes: 0,
            log_bytes: 0,
        };
        let mut rebuild = Rebuild {
            incoming: self.incoming(dir, manifest, now)?,
            merge: Merge::new(first..tail_start, options.sources),
            options,
            first,
            tail_start,
            end: first,
            version: self.version_below(tail_start),
            epochs: self.stored_epochs(),
            producers: self.read_snapshot(tail_start, Expiry::Never)?,
            has_filler: false,
            reads: vec![None; options.sources],
            tail_position: 0,
        };
        if self.tiered_range.is_some()
            && self.snapshots.contains(&first)
            && let Some(at_start) = self.read_snapshot(first, Expiry::Never)?
        {
            rebuild.incoming.continue_open_transactions(at_start)?;
        }
        rebuild.begin_tail_if_merged(now)?;
        Ok(rebuild)
    }

    /// If a group's log also ends too early, so does the new one, and the leader then sends the rest.
    fn last_damage_to_merge(&self, options: RebuildOptions) -> Option<Offset> {
        let damaged = self.offsets_to_inspect().into_iter();
        let ends_early =
            !self.is_writable() && self.after_damage(self.log_end) == AfterDamage::Nothing;
        let in_closed = damaged.clone().filter(|offset| *offset < self.active_base()).max();
        in_closed.filter(|_| ends_early && options.purged.is_some()).or_else(|| damaged.max())
    }

    /// Where the merge ends, if `damaged` is in the last damaged segment.
    fn tail_start(&self, damaged: Offset, options: RebuildOptions) -> Option<Offset> {
        let bases: Vec<_> = self.stored_segments().iter().map(|segment| segment.base()).collect();
        let Some(last) = bases.last().copied().filter(|last| *last > damaged) else {
            // A group's replica gets its end from the leader. Any other takes all that the backup has.
            let backup = options.backup.filter(|_| options.purged.is_none())?;
            return Some(backup.offset).filter(|end| *end > damaged);
        };
        let merged = match options.purged {
            Some(purged) if self.is_writable() && self.missing_segments().is_none() => {
                damaged.next().max(purged).max(self.seals.compacted.within)
            }
            // Further damage or compaction may be unknown.
            _ => last,
        };
        Some(bases.into_iter().find(|base| *base >= merged).unwrap_or(last))
    }

    /// Copies the last batches and makes the new log durable, for [`Self::replace_with`]. This log must take
    /// no append until it is replaced.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub fn finish_rebuild(
        &self,
        mut rebuild: Rebuild,
        now: Now,
    ) -> Result<IncomingLog, RebuildError> {
        if self.version_below(rebuild.tail_start) != rebuild.version
            || rebuild.incoming.dir().parent() != self.dir().parent()
        {
            return Err(RebuildError::Changed);
        }
        let to = self.stored_end();
        while rebuild.append_tail(
            self.locate_intact(&rebuild.tail_request(to))?.read()?,
            to,
            now,
        )? {}
        let (end, stored) = (rebuild.end, self.stored_epochs());
        if self.is_writable() && end != self.log_end {
            return Err(RebuildError::Changed);
        }
        rebuild.options.check_backup(&stored, end)?;
        let opened = self.opened_with.as_ref().filter(|_| !self.is_writable());
        rebuild.incoming.ends_early = !self.is_writable() && end < self.max_recovery_point();
        let log = rebuild.log()?;
        if log
            .epochs
            .latest()
            .zip(stored.epoch_at(end.plus(-1)))
            .is_some_and(|(new, old)| new != old)
        {
            return Err(RebuildError::Changed);
        }
        log.change_epochs(Offset::ZERO, |epochs| {
            // Only the batches have the epochs of first segments that were missing.
            epochs.truncate_from_end(stored.entries().first().map_or(end, |entry| entry.start));
            for entry in stored.entries().iter().filter(|entry| entry.start <= end) {
                epochs.assign(entry.epoch, entry.start);
            }
            true
        });
        log.set_tiered_range(self.tiered_range);
        let checkpointed = opened.and_then(|context| context.log_start).unwrap_or(Offset::ZERO);
        log.advance_log_start(self.log_start_to_checkpoint().max(checkpointed))
            .or(Err(END_IS_DAMAGED))?;
        log.seals.record_gap(self.seals.compacted.within.min(end));
        self.copy_other_files(log).map_err(LogError::io("copy the files of", self.dir()))?;
        rebuild.incoming.make_durable(now)?;
        Ok(rebuild.incoming)
    }

    /// Copies the files that do not follow from the batches.
    fn copy_other_files(&self, new: &mut Self) -> std::io::Result<()> {
        for entry in self.dir.fs.list(self.dir())? {
            if entry.name == REMOTE_STATE_FILE || parse_aside_file_name(&entry.name).is_some() {
                let source = self.dir.fs.open(&self.path_of(&entry.name), OpenMode::Read)?;
                let target = new.dir.write_small(&new.path_of(&entry.name), &[])?;
                super::loss::copy(&*source, 0..u64::MAX, &*target, 0)?;
                new.durability.add_file(target);
                new.durability.add_dir(new.dir.root.to_path_buf());
            }
        }
        Ok(())
    }
}

impl Rebuild {
    /// The source to read next, and what to ask it; `None` once only the tail is left.
    #[must_use]
    pub fn wanted(&self) -> Option<(usize, IntactRequest)> {
        let (source, offsets) = self.merge.wanted()?;
        let position = self.reads[source].as_ref().map_or(0, |read| read.position);
        let epochs = (source > 0).then(|| self.epochs.clone());
        Some((source, IntactRequest { offsets, position, epochs }))
    }

    /// Takes the wanted read. Without one, the rebuild continues without that source.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub fn supply(&mut self, read: Option<IntactRead>, now: Now) -> Result<(), RebuildError> {
        let Some((source, wanted)) = self.merge.wanted() else { return Ok(()) };
        let (mut intact, mut batches) = (wanted.end..wanted.end, Bytes::new());
        if let Some(mut read) = read {
            // A value from before a cleaning must not meet the absence of its tombstone after it.
            if self.reads[source].as_ref().is_some_and(|last| last.version != read.version) {
                return Err(RebuildError::Changed);
            }
            if read.offsets.end > wanted.start {
                (intact, batches) = (read.offsets.clone(), std::mem::take(&mut read.batches));
            }
            self.reads[source] = Some(read);
        }
        let merged = self.merge.supply(source, intact, batches);
        let needed = match merged {
            Err(MergeError::NoCopy(at)) => Some(at),
            // A replica that has deleted the first values cannot show that no tombstone followed them.
            Err(MergeError::Unproven(_)) => Some(self.first),
            _ => None,
        };
        let starts = self.reads.iter().flatten().map(|read| read.deleted_below);
        if let Some(start) = needed.and_then(|at| starts.filter(|start| *start > at).min()) {
            return Err(RebuildError::Deleted(start));
        }
        merged?.into_iter().try_for_each(|batch| self.append_merged(batch, now))?;
        self.begin_tail_if_merged(now)
    }

    fn append_merged(&mut self, batch: Bytes, now: Now) -> Result<(), RebuildError> {
        for header in BatchIter::new(&batch).map_while(Result::ok).map(|batch| *batch.header()) {
            if self
                .epochs
                .epoch_at(header.last_offset())
                .is_some_and(|own| own != header.leader_epoch)
            {
                return Err(MergeError::Conflict(header.base_offset).into());
            }
            self.end = header.next_offset();
            // A gap within a batch shows a compaction too.
            if (1..=header.last_offset_delta).contains(&header.records_count) {
                self.log()?.seals.record_gap(header.next_offset());
            }
        }
        Ok(self.incoming.append(batch, now)?)
    }

    fn begin_tail_if_merged(&mut self, now: Now) -> Result<(), RebuildError> {
        if self.merge.wanted().is_some() {
            return Ok(());
        }
        let (start, producers) = (self.tail_start, self.producers.take());
        if self.end < start {
            // A segment ends where the next one starts.
            let epoch = self.log()?.epochs.latest().max(self.epochs.epoch_at(start.plus(-1)));
            let filler = empty_batch(self.end, start, epoch);
            self.append_merged(filler.or(Err(RebuildError::Unfit("a gap is too large")))?, now)?;
            self.has_filler = true;
        }
        let log = self.log()?;
        // Compacted batches give only part of the producer state.
        if let Some(producers) = producers {
            log.adopt_producers(producers)?;
        }
        log.take_producer_snapshot()?;
        Ok(log.roll(now)?)
    }

    /// The next read of the old log's tail, up to its [`PartitionLog::stored_end`].
    #[must_use]
    pub const fn tail_request(&self, end: Offset) -> IntactRequest {
        IntactRequest { offsets: self.end..end, position: self.tail_position, epochs: None }
    }

    /// Takes the result of [`Self::tail_request`], and returns whether more may follow.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub fn append_tail(
        &mut self,
        read: IntactRead,
        end: Offset,
        now: Now,
    ) -> Result<bool, RebuildError> {
        if read.offsets.start != self.end || self.end < self.tail_start {
            // A log with a known end has recorded the damage, so the next rebuild merges it.
            return Err(if end == UNKNOWN_END { END_IS_DAMAGED } else { RebuildError::Changed });
        }
        if read.batches.is_empty() {
            return Ok(false);
        }
        self.incoming.append(read.batches, now)?;
        (self.end, self.tail_position) = (self.log()?.log_end, read.position);
        Ok(true)
    }

    /// The last offsets, in which both logs have the same batches. A group must purge the earlier entries.
    #[must_use]
    pub const fn unchanged(&self) -> Range<Offset> {
        let start = if self.has_filler { self.tail_start } else { self.merge.changed_below() };
        start..self.end
    }

    fn log(&mut self) -> Result<&mut PartitionLog, RebuildError> {
        self.incoming.log.as_mut().ok_or(RebuildError::Changed)
    }
}
