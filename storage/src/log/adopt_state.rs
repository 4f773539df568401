//! Gives a copy of a log the producer state and leader epochs of its source.
//!
//! The copied batches are not enough to rebuild them. Retention removes the start of an open transaction, and
//! compaction removes aborted batches, markers and whole epochs.
//!
//! Invariant: a log whose new state drops a transaction that its batches have opened needs a check.

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{Now, Offset};

use super::PartitionLog;
use crate::error::LogError;
use crate::file_name::{FileKind, SegmentFileName};
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::{self, Expiry};

impl PartitionLog {
    /// Replaces the state at the log end offset. The next roll or clean close writes it.
    pub(super) fn adopt_producers(&mut self, state: ProducerState) -> Result<(), LogError> {
        if self.producers.not_open_in(&state).next().is_some()
            && !PlantedBug::StateFromCompactedLog.is_active()
        {
            self.seals.record_gap(self.log_end);
            self.seals.cleaner.has_checked_txns = false;
            self.unindexed_aborts = None;
        }
        self.producers = state;
        if self.snapshots.remove(&self.log_end) {
            // Not overwritten, because it may be a link to another log's file.
            let name = SegmentFileName::live(self.log_end, FileKind::ProducerSnapshot);
            let path = self.dir.path(name);
            self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
        }
        Ok(())
    }

    /// The producer snapshot at `offset`, if there is an intact one.
    ///
    /// # Errors
    /// An I/O error.
    pub fn stored_producers(&self, offset: Offset) -> Result<Option<ProducerState>, LogError> {
        match self.snapshots.contains(&offset) {
            true => self.read_snapshot(offset, Expiry::Never),
            false => Ok(None),
        }
    }

    /// Continues a copy with the source's [`Self::stored_producers`] at the copy's end.
    ///
    /// # Errors
    /// An I/O error.
    pub fn continue_with_producers(
        &mut self,
        state: ProducerState,
        now: Now,
    ) -> Result<(), LogError> {
        if state.end() != self.log_end
            || snapshot::encode(&state) == snapshot::encode(&self.producers)
        {
            return Ok(());
        }
        self.adopt_producers(state)?;
        self.take_producer_snapshot()?;
        // Only the snapshots at the segments' base offsets are kept.
        self.roll(now)
    }

    /// Completes a copy that has all batches of `source`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn inherit_state(&mut self, source: &Self) -> Result<(), LogError> {
        self.tiered_range = source.tiered_range;
        let epochs = source.epochs.clone();
        self.change_epochs(self.log_start, |known| {
            let changed = *known != epochs;
            *known = epochs;
            changed
        });
        self.adopt_producers(source.producers.clone())
    }
}
