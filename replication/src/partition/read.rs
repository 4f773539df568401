//! Reads a partition: locates the batches under its lock, and verifies them after releasing it.

use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_protocol::model::Offset;
use ottla_storage::{LogHealth, LogRead, LogSlice, MinOneBatch, ReadError, Verification};

use super::verify_ahead::{Fetched, Step};
use super::{Isolation, Partition, PartitionError, PartitionRead, ReadPlan};

impl Partition {
    /// Reads whole, verified batches below the bound set by `plan.isolation` into memory.
    ///
    /// # Errors
    /// An offset outside the log or in tiered storage ([`ReadError::Remote`]), a deleted partition, damage,
    /// or a failing disk.
    pub fn read(&self, plan: ReadPlan) -> Result<PartitionRead, PartitionError> {
        self.read_with(plan, Verification::Load, None, usize::MAX, &mut |_| false)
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
        self.read_with(plan, Verification::Check, enough, usize::MAX, &mut |_| false)
            .map_err(|error| self.damage_error(plan.from, error))
    }

    /// As [`Self::read_for_client`], but returns file ranges in place of more than `cached_max` bytes from
    /// the tail cache, which a slow client would keep in memory. For a consumer with a backlog, a thread of
    /// `host` verifies the next batches meanwhile.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_for_fetch(
        self: &Arc<Self>,
        plan: ReadPlan,
        cached_max: usize,
        (host, clock): (&Host, &Clock),
    ) -> Result<PartitionRead, PartitionError> {
        let mut checked_at = None;
        let is_verified = &mut |end| {
            let now = *checked_at.insert(clock.now().mono);
            self.verify_ahead.lock().is_verified(plan.from..end, now)
        };
        let found = self
            .read_with(plan, Verification::Check, None, cached_max, is_verified)
            .map_err(|error| self.damage_error(plan.from, error))?;
        let (offsets, bytes) = (plan.from..found.read.next_offset, found.read.bytes);
        let first = checked_at
            .and_then(|at| self.verify_ahead.lock().on_fetch(Fetched { offsets, bytes, at }));
        if let Some(first) = first {
            let partition = Arc::clone(self);
            host.spawn_blocking(move || partition.verify_from(first));
        }
        Ok(found)
    }

    /// An error only ends it, because the consumer's own read will meet that error too.
    fn verify_from(&self, first: Step) {
        let mut next = Some(first);
        while let Some(step @ Step { from, bytes, .. }) = next {
            let (isolation, min_one) = (Isolation::ReadUncommitted, MinOneBatch::Yes);
            let found =
                self.read_for_client(ReadPlan { from, bytes_max: bytes, isolation, min_one }, None);
            // Batches in the tail cache say nothing about their file.
            let in_files = found.ok().filter(|found| found.dir_handle.is_some());
            let end = in_files.map_or(from, |found| found.read.next_offset);
            next = self.verify_ahead.lock().on_verified(step, end);
        }
    }

    /// `is_verified` is asked whether the batches in files, up to an offset, need no further check.
    fn read_with(
        &self,
        plan: ReadPlan,
        mut how: Verification,
        enough: Option<Offset>,
        cached_max: usize,
        is_verified: &mut dyn FnMut(Offset) -> bool,
    ) -> Result<PartitionRead, PartitionError> {
        let state = self.state.lock();
        self.check_readable(&state)?;
        let watermarks = state.watermarks();
        let bound = watermarks.bound(plan.isolation);
        // The log only seems to end here, and a transaction to be open. OFFSET_OUT_OF_RANGE would reset the
        // consumer's position.
        if let (LogHealth::Damaged(damage), Verification::Check) = (state.log.health(), how)
            && plan.from >= damage.from.min(bound)
        {
            return Err(ReadError::Log(damage.clone().into()).into());
        }
        let ReadPlan { from, bytes_max, min_one, .. } = plan;
        let found = if plan.isolation == Isolation::ReadCommitted {
            let found = state.log.locate_committed(from, bytes_max, bound, min_one);
            found.map(|(located, aborted)| (located, Some(aborted)))
        } else {
            state.log.locate(from, bytes_max, bound, min_one).map(|located| (located, None))
        };
        let found = found.and_then(|(located, aborted)| {
            Ok((state.log.limit_cached(located, cached_max)?, aborted))
        });
        let (located, mut aborted) = match found {
            Ok(found) => found,
            Err(error) => return Err(self.handle_error(state, error.into())),
        };
        if PlantedBug::ShortAbortedList.is_active() {
            aborted.as_mut().map(Vec::pop);
        }
        // A volatile file system is memory, like the tail cache.
        if how == Verification::Check
            && (self.flush_is_free
                || !state.log.settings().verify_fetches
                || located.is_in_files() && is_verified(located.next_offset()))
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
    /// below the log start offset.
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
        let state = self.state.lock();
        let located = state.log.locate_stored(from, bytes_max, to, MinOneBatch::Yes);
        let located = located.map_err(move |error| self.handle_error(state, error.into()))?;
        Ok(located.verify(how).inspect_err(|error| self.report_log_error(error))?)
    }
}
