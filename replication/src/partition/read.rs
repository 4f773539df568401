//! Reads a partition: locates the batches under its lock, and verifies them after releasing it.

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::Offset;
use ottla_storage::{
    AbortedTxn, LocatedRead, LogHealth, LogRead, LogSlice, MinOneBatch, ReadError, Verification,
};

use super::{Isolation, Partition, PartitionError, PartitionRead, ReadPlan, State, StateGuard};

impl Partition {
    /// Reads whole, verified batches below the bound set by `plan.isolation` into memory.
    ///
    /// # Errors
    /// An offset outside the log or in tiered storage ([`ReadError::Remote`]), a deleted partition, damage,
    /// or a failing disk.
    pub fn read(&self, plan: ReadPlan) -> Result<PartitionRead, PartitionError> {
        self.read_with(plan, Verification::Load, None, usize::MAX)
    }

    /// As [`Self::read`], but leaves the batches in their files. The read may end early once it has the
    /// offsets below `enough`.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_for_client(
        &self,
        plan: ReadPlan,
        enough: Option<Offset>,
    ) -> Result<PartitionRead, PartitionError> {
        self.read_with(plan, Verification::Check, enough, usize::MAX)
            .map_err(|error| self.damage_error(plan.from, error))
    }

    /// As [`Self::read_for_client`], but returns file ranges in place of more than `cached_max` bytes from
    /// the tail cache, which a slow client would keep in memory.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_for_fetch(
        &self,
        plan: ReadPlan,
        cached_max: usize,
    ) -> Result<PartitionRead, PartitionError> {
        self.read_with(plan, Verification::Check, None, cached_max)
            .map_err(|error| self.damage_error(plan.from, error))
    }

    fn read_with(
        &self,
        plan: ReadPlan,
        mut how: Verification,
        enough: Option<Offset>,
        cached_max: usize,
    ) -> Result<PartitionRead, PartitionError> {
        let (state, found) = self.in_steps(|state| state.locate(plan, how, cached_max))?;
        let watermarks = state.watermarks();
        let (located, mut aborted) = match found {
            Ok(found) => found,
            Err(error) => return Err(self.handle_error(state, error.into())),
        };
        if PlantedBug::ShortAbortedList.is_active() {
            aborted.as_mut().map(Vec::pop);
        }
        // A volatile file system is memory, like the tail cache.
        if how == Verification::Check
            && (self.flush_is_free || !state.log.settings().verify_fetches)
        {
            how = Verification::Skip;
        }
        let dir_handle = located.is_in_files().then(|| state.dir_handle.clone());
        drop(state);
        let read = located
            .ending_after(enough)
            .verify(how)
            .inspect_err(|error| self.report_log_error(error));
        let read = read.map_err(ReadError::Log)?;
        let dir_handle = dir_handle
            .filter(|_| read.slices.iter().any(|slice| matches!(slice, LogSlice::File { .. })));
        Ok(PartitionRead { watermarks, read, aborted, dir_handle })
    }

    /// Reads the batches from `from` that end below `to`, for another replica. They may be uncommitted, or
    /// below the log start offset. A read across many segments ends early.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_stored(
        &self,
        from: Offset,
        to: Offset,
        bytes_max: u32,
        how: Verification,
    ) -> Result<LogRead, PartitionError> {
        let locate = |state: &mut StateGuard<'_>| {
            let to = to.min(state.log.locked_read_end(from));
            Ok(state.log.locate_stored(from, bytes_max, to, MinOneBatch::Yes))
        };
        let (state, located) = self.repeat_steps(locate)?;
        let located = located.map_err(move |error| self.handle_error(state, error.into()))?;
        Ok(located.verify(how).inspect_err(|error| self.report_log_error(error))?)
    }
}

impl State {
    fn locate(
        &self,
        plan: ReadPlan,
        how: Verification,
        cached_max: usize,
    ) -> Result<(LocatedRead, Option<Vec<AbortedTxn>>), ReadError> {
        let (ReadPlan { from, bytes_max, min_one, .. }, bound) =
            (plan, self.watermarks().bound(plan.isolation));
        // The log only seems to end here, and a transaction to be open. OFFSET_OUT_OF_RANGE would reset the
        // consumer's position.
        if let (LogHealth::Damaged(damage), Verification::Check) = (self.log.health(), how)
            && from >= damage.from.min(bound)
        {
            return Err(ReadError::Log(damage.clone().into()));
        }
        let bound = bound.min(self.log.locked_read_end(from));
        let (located, aborted) = if plan.isolation == Isolation::ReadCommitted {
            let (located, aborted) = self.log.locate_committed(from, bytes_max, bound, min_one)?;
            (located, Some(aborted))
        } else {
            (self.log.locate(from, bytes_max, bound, min_one)?, None)
        };
        Ok((self.log.limit_cached(located, cached_max)?, aborted))
    }
}
