//! Gives the vote back to a replica that lost entries, without waiting for a later term.
//!
//! A leader's log only grows, and no leader resumes its term after a restart. So its last entry at any time
//! after the loss is at or beyond everything that the replica had acknowledged to it.

use std::io;

use ottla_protocol::model::Offset;

use super::journal::{EntryPosition, Record, UNKNOWN_TERM};
use super::{EntryId, Group, ReplicaId};

impl Group {
    /// The last entry, if this replica leads in that entry's term.
    #[must_use]
    pub fn last_entry_as_leader(&self) -> Option<EntryPosition> {
        let before = self.leadership();
        let last = self.log.with_map(|map| map.last())?;
        let is_own_term = u64::try_from(before.epoch.get()) == Ok(last.term);
        (before.leads_here && is_own_term && self.leadership() == before).then_some(last)
    }

    /// Lets this replica vote again if it durably has `leader_last`. That must be a result of
    /// [`Self::last_entry_as_leader`] which was requested after this instance started.
    ///
    /// # Errors
    /// The journal cannot be written.
    pub fn regain_vote(&self, leader_last: EntryPosition) -> io::Result<()> {
        let (log, EntryPosition { term, index, end }) = (&self.log, leader_last);
        let has_entry = log.with_state(|state, last| {
            state.lost_term().is_some_and(|lost| lost == term || lost == UNKNOWN_TERM)
                && last.is_some_and(|last| last.term == term && last.index >= index)
        });
        if !has_entry || self.disk.hangs() {
            return Ok(());
        }
        // Raft is not told of a snapshot's flush.
        let flushed = log.partition.try_inspect(|log, _| log.flushed()).unwrap_or(Offset::ZERO);
        if flushed.max(log.flushed()) < end {
            // With `page-cache` nothing else would.
            log.partition.request_flush();
            return Ok(());
        }
        // The next instance may record a new loss, which this one must not overwrite.
        let cleared = log.unless_stopped(|| {
            // The log has an entry after that term, so every release reads this as "may vote".
            log.journal.write(&[Record::EntriesLost(log.id, term.saturating_sub(1))])?;
            log.state.lock().on_caught_up();
            tracing::info!(group = %log.id, "the replica has caught up, and may vote again");
            Ok(())
        });
        // It may hold a grant, which it can close now.
        self.on_witness_change();
        cleared.unwrap_or(Ok(()))
    }

    /// Lets this replica help to elect a log that reaches `best`. The caller must have found, after this
    /// instance started, that such a log has every lost entry that survives.
    pub fn on_logs_compared(&self, best: EntryId) {
        self.log.state.lock().on_compared(best);
    }

    /// What this replica is known to have acknowledged before it started. An old copy does not know.
    #[must_use]
    pub fn acknowledged_at_start(&self) -> Option<EntryPosition> {
        let state = self.log.state.lock();
        state.acknowledged_at_start.filter(|_| state.lost_term() != Some(UNKNOWN_TERM))
    }

    /// The leader that this replica last followed, if that had all committed entries which it lost.
    #[must_use]
    pub fn leader_before_loss(&self) -> Option<ReplicaId> {
        let (start, lost_term) = (self.leadership_at_start(), self.log.state.lock().lost_term());
        start.leader.filter(|_| u64::try_from(start.epoch.get()).ok() >= lost_term)
    }

    /// Whether the entries that this replica lost were acknowledged without a sync. The topic had then
    /// accepted that a power loss takes records which no replica had synced. Today's setting does not count.
    #[must_use]
    pub fn lost_unsynced_entries(&self) -> bool {
        let lost_term = self.log.state.lock().lost_term();
        lost_term.is_some_and(|term| self.log.journal.was_unsynced(self.log.id, term))
    }
}
