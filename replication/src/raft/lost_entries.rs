//! Gives the vote back to a replica that lost entries, without waiting for a later term.
//!
//! A leader's log only grows, and no leader resumes its term after a restart. So its last entry at any time
//! after the loss is at or beyond everything that the replica had acknowledged to it.

use std::io;

use super::group::Group;
use super::journal::EntryPosition;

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
        // The next instance may record a new loss, which this one must not overwrite.
        let is_stopped = self.is_stopped.lock();
        if *is_stopped || self.disk.hangs() { Ok(()) } else { self.log.clear_loss(leader_last) }
    }
}
