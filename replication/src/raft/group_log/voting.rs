//! Decides whether a replica that lost entries, or was removed and added again, may vote.

use std::io;

use ottla_protocol::model::Offset;

use super::GroupLog;
use crate::raft::journal::{EntryPosition, Record};

impl GroupLog {
    /// Whether this replica has all entries that it ever acknowledged.
    pub(in crate::raft) fn may_vote(&self) -> bool {
        let last = self.map.lock().last();
        let later = |term| last.is_some_and(|last| last.term > term);
        let has_reached = |left: EntryPosition| {
            last.is_some_and(|last| {
                last.term == left.term && last.index >= left.index && last.end >= left.end
            })
        };
        self.lost_term.lock().is_none_or(later)
            && self.removed_at.is_none_or(|left| later(left.term) || has_reached(left))
    }

    /// Records that nothing of the lost term is missing, if the log is durable up to that leader's entry.
    pub(in crate::raft) fn clear_loss(&self, leader_last: EntryPosition) -> io::Result<()> {
        let EntryPosition { term, index, end } = leader_last;
        let last = self.map.lock().last();
        // Raft is not told of a snapshot's flush, and with `page-cache` the log is not flushed.
        let flushed = self.partition.try_inspect(|log, _| log.flushed()).unwrap_or(Offset::ZERO);
        let is_durable = flushed.max(self.flushes.lock().flushed) >= end;
        let has_entry = last.is_some_and(|last| last.term == term && last.index >= index);
        if !has_entry || !is_durable || *self.lost_term.lock() != Some(term) {
            return Ok(());
        }
        // The log has an entry after that term, so every release reads this as "may vote".
        let earlier = term.saturating_sub(1);
        self.journal.write(&[Record::EntriesLost(self.id, earlier)])?;
        *self.lost_term.lock() = Some(earlier);
        tracing::info!(group = %self.id, "the replica has recovered its lost records");
        Ok(())
    }
}
