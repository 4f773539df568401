//! The steps of a repair that need the partition's lock, and what is known about its damaged ranges.
//!
//! A damaged replica keeps its role and its vote. Only reads of the range fail. The broker's repair task
//! finds an intact copy, and calls these steps.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Now, Offset};
use ottla_storage::{
    AffectedTransaction, Damage, DamagedRange, Inspection, LogError, PartitionLog, ReadError,
    Replacement,
};

use super::{Partition, PartitionError};

/// Longer than the time between two reads of a rebuild.
const COMPACTION_DELAY: Duration = Duration::from_secs(15);

/// A damaged range that the last attempt could not repair.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnrepairedRange {
    pub offsets: Range<Offset>,
    /// The part that accepting the loss gives up. Other sources have the offsets before it.
    pub lost: Range<Offset>,
    /// The file, and what is wrong with it.
    pub cause: String,
    /// Every other replica responded, and none has the first record.
    pub has_no_copy: bool,
    /// `None` if they cannot be determined.
    pub transactions: Option<Vec<AffectedTransaction>>,
}

#[derive(Debug, Default)]
pub(super) struct RepairState {
    unrepaired: Vec<UnrepairedRange>,
    /// The range whose loss an operator has accepted.
    accepted: Option<(Range<Offset>, bool)>,
    repairs: u64,
    /// Whether a delay of compaction was requested since the cleaner last looked.
    wants_delay: bool,
    delayed_until: MonoTime,
}

impl Partition {
    /// The first known damage of each segment; `None` if the log cannot be read. Never waits for the disk.
    #[must_use]
    pub fn known_damage(&self) -> Option<Vec<Damage>> {
        self.try_inspect(|log, _| log.known_damage()).ok()
    }

    #[must_use]
    pub fn unrepaired_ranges(&self) -> Vec<UnrepairedRange> {
        self.repair.lock().unrepaired.clone()
    }

    pub fn set_unrepaired_ranges(&self, ranges: Vec<UnrepairedRange>) {
        self.repair.lock().unrepaired = ranges;
    }

    /// How often a damaged segment became intact. A reader that gave up tries again when this changes.
    #[must_use]
    pub fn repairs(&self) -> u64 {
        self.repair.lock().repairs
    }

    /// Lets the next repair give up exactly these offsets, if they are unrepaired. Without `may_lose` it may
    /// only take the batches of another replica.
    pub fn accept_loss(&self, offsets: Range<Offset>, may_lose: bool) {
        let mut state = self.repair.lock();
        if state.unrepaired.iter().any(|range| range.lost == offsets) {
            state.accepted = Some((offsets, may_lose));
        }
    }

    pub fn take_accepted_loss(&self) -> Option<(Range<Offset>, bool)> {
        self.repair.lock().accepted.take()
    }

    /// Keeps the cleaner away for a while, because a cleaning makes another replica's rebuild start over.
    pub fn delay_compaction(&self) {
        self.repair.lock().wants_delay = true;
    }

    pub(crate) fn is_compaction_delayed(&self, now: MonoTime) -> bool {
        let mut state = self.repair.lock();
        if std::mem::take(&mut state.wants_delay) {
            state.delayed_until = now.plus(COMPACTION_DELAY);
        }
        now < state.delayed_until
    }

    /// A new leader whose followers lack a damaged entry can commit nothing. The others may elect one without
    /// it.
    pub fn resign_if_blocked(&self, damaged: &Range<Offset>) {
        let group = self
            .running_group()
            .filter(|group| group.awaits_first_commit() && group.is_replaceable());
        if let Some(group) = group.filter(|_| damaged.end > self.high_watermark()) {
            group.give_up_leadership();
        }
    }

    /// The error for a read at `from` that met damage. The reader retries while a repair may succeed.
    pub(super) fn damage_error(&self, from: Offset, error: PartitionError) -> PartitionError {
        let (PartitionError::Read(ReadError::Log(LogError::Damaged(damage)))
        | PartitionError::Log(LogError::Damaged(damage))) = error
        else {
            return error;
        };
        if let Some(remote) =
            self.remote_state().filter(|remote| (remote.start..remote.uploaded).contains(&from))
        {
            return ReadError::Remote { from, local_start: remote.uploaded }.into();
        }
        let is_lost = |range: &UnrepairedRange| {
            range.has_no_copy && (range.offsets.start..=range.offsets.end).contains(&damage.from)
        };
        let may_have_backup = self.try_inspect(|log, _| log.settings().cleanup.compacts());
        let may_have_copy = self.is_replicated() || may_have_backup.unwrap_or(false);
        if may_have_copy && !self.repair.lock().unrepaired.iter().any(is_lost) {
            return PartitionError::Repairing(damage);
        }
        ReadError::Log(LogError::Damaged(damage)).into()
    }

    /// Runs a step on the log, and reports a disk failure.
    fn repair_step<T>(
        &self,
        step: impl FnOnce(&mut PartitionLog) -> Result<T, LogError>,
    ) -> Result<T, PartitionError> {
        let mut state = self.lock_unless_suspended()?;
        self.check_writable(&state)?;
        step(&mut state.log).map_err(|error| self.handle_error(state, error.into()))
    }

    fn repair_in_steps<T>(
        &self,
        mut work: impl FnMut(&mut PartitionLog) -> Result<T, LogError>,
    ) -> Result<T, PartitionError> {
        drop(self.lock_unless_suspended()?);
        let (state, done) =
            self.repeat_steps(|state| self.check_writable(state).map(|()| work(&mut state.log)))?;
        done.map_err(|error| self.handle_error(state, error.into()))
    }

    /// Starts to verify the segment that has `offset`.
    ///
    /// # Errors
    /// The partition is out of service, or the disk fails.
    pub fn begin_inspection(&self, offset: Offset) -> Result<Inspection, PartitionError> {
        self.repair_in_steps(|log| log.inspect(offset))
    }

    /// Verifies the rest of the segment, and returns its damaged ranges.
    ///
    /// # Errors
    /// As [`Self::begin_inspection`].
    pub fn finish_inspection(
        &self,
        mut inspection: Inspection,
    ) -> Result<Vec<DamagedRange>, PartitionError> {
        while !inspection.is_done() {
            inspection.advance(u64::MAX).inspect_err(|error| self.report_log_error(error))?;
        }
        let (was_damaged, mut inspection) = (inspection.was_damaged(), Some(inspection));
        // Only the indexes of an intact segment take further steps.
        let ranges = self.repair_in_steps(|log| match inspection.take() {
            Some(inspection) => log.finish_inspection(inspection),
            None => log.complete_indexes().map(|()| Vec::new()),
        })?;
        if was_damaged && ranges.is_empty() {
            self.on_repaired();
        }
        Ok(ranges)
    }

    pub(super) fn on_repaired(&self) {
        self.repair.lock().repairs += 1;
        // The cleaner may have given up on this log.
        self.log_replaced.store(true, Ordering::Release);
    }

    /// See [`PartitionLog::repair`].
    ///
    /// # Errors
    /// As [`Self::begin_inspection`].
    pub fn repair(
        &self,
        range: &mut DamagedRange,
        replacement: &Replacement,
    ) -> Result<bool, PartitionError> {
        self.repair_step(|log| log.repair(range, replacement))
    }

    /// See [`PartitionLog::reopen_repaired`]. The group must be stopped.
    ///
    /// # Errors
    /// As [`Self::begin_inspection`].
    pub fn reopen_repaired(self: &Arc<Self>, now: Now) -> Result<(), PartitionError> {
        self.reopen_with(|log| log.reopen_repaired(now))
    }

    /// Replaces a range with its salvaged batches and empty ones. A group must be stopped, and
    /// must have purged the range's entries.
    ///
    /// # Errors
    /// As [`Self::begin_inspection`].
    pub fn give_up_range(
        self: &Arc<Self>,
        range: &DamagedRange,
        now: Now,
    ) -> Result<(), PartitionError> {
        self.reopen_with(|log| {
            let batches = log.batches_for_loss(range, now)?;
            log.replace_range(range, &batches, now).map(Some)
        })
    }

    fn reopen_with(
        self: &Arc<Self>,
        reopen: impl FnOnce(&mut PartitionLog) -> Result<Option<PartitionLog>, LogError>,
    ) -> Result<(), PartitionError> {
        let _long = self.long_operation();
        let mut state = self.lock_unless_suspended()?;
        self.check_writable(&state)?;
        // A group decides this when it starts.
        let is_unreplicated = self.check_unreplicated(&state).is_ok();
        let prepare = |log: &mut PartitionLog| {
            if is_unreplicated {
                log.stop_at_missing_segments()?;
            }
            log.flush_now()
        };
        match reopen(&mut state.log).map(|log| log.map(|mut log| (prepare(&mut log), log))) {
            Ok(None) => Ok(()),
            Ok(Some((flushed, log))) => {
                self.install_reopened(state, log);
                self.on_repaired();
                Ok(flushed.inspect_err(|error| self.report_log_error(error))?)
            }
            Err(error) => Err(self.handle_error(state, error.into())),
        }
    }
}
