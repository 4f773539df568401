//! Detects a leader that lacks entries which this replica knows as committed, and gives up the local log.
//!
//! Raft rules this out, so openraft accepts any entry at a committed index unseen. It happens when a majority
//! forgets what it acknowledged, as when a broker is restored from an old copy.
//!
//! Invariant: such a replica acknowledges nothing more, and its records are set aside, not deleted.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use openraft::raft::AppendEntriesRequest;
use ottla_protocol::model::{Now, Offset};
use ottla_protocol::records::BatchHeader;
use ottla_storage::IncomingLog;
use ottla_storage::log_dir::SetAsideCause;

use super::EntryId;
use super::group_log::GroupLog;
use super::journal::{EntryPosition, Record};
use super::role::{Role, RoleEvent, StopCause, abstention, epoch_of};
use super::{Batch, Entry, Group, GroupId, Journal, Payload, TypeConfig, Vote};
use crate::partition::Partition;

/// Whether no log can hold both entries. Terms never fall along a log.
const fn conflicts(committed: EntryPosition, (term, index): EntryId) -> bool {
    (index <= committed.index && term > committed.term)
        || (index >= committed.index && term < committed.term)
}

/// Empties a log on which no group runs, and keeps the segments with offsets from `from` on next to it.
pub(super) async fn set_log_aside(
    id: GroupId,
    partition: &Partition,
    journal: &Arc<Journal>,
    from: Offset,
    cause: SetAsideCause,
    now: Now,
) -> io::Result<()> {
    journal.record_possible_loss(id)?;
    journal.commit(&[]).await?;
    partition.set_log_aside(from, cause, now).map_err(io::Error::other)
}

impl Group {
    /// Whether the instance has stopped because the leader lacks committed entries.
    #[must_use]
    pub fn has_diverged(&self) -> bool {
        *self.log.state.lock().role.role() == Role::Stopped(StopCause::Diverged)
    }
}

impl GroupLog {
    /// Stops the instance if these entries of the leader with `vote` contradict a committed entry.
    pub(super) fn check_leader_log(
        &self,
        vote: &Vote,
        mut entries: impl Iterator<Item = EntryId>,
    ) -> io::Result<()> {
        // Read before the term: a deposed leader may lack what its successor has committed.
        let committed = self.applied.lock().last;
        let state = self.state.lock();
        let is_current = vote.leader_id.term >= state.role.term();
        let has_diverged = state.role.knows_other_leader(vote)
            || is_current
                && committed.is_some_and(|committed| entries.any(|id| conflicts(committed, id)));
        if !has_diverged && !state.role.is_stopped() {
            return Ok(());
        }
        drop(state);
        self.stop_as_diverged()
    }

    /// Stops the instance if the leader sends other records for an entry that this replica has. A restored
    /// broker can lead a second time in one term, so equal terms and indexes prove nothing.
    pub(super) fn check_resent_entries(&self, vote: &Vote, entries: &[Entry]) -> io::Result<()> {
        let has = |entry: &Entry| {
            self.with_map(|map| map.log_id(entry.index))
                .is_some_and(|id| id.leader_id == entry.term)
        };
        let resent = entries.iter().take_while(|entry| has(entry));
        let batches = resent.filter_map(|entry| match &entry.payload {
            Payload::Batch(Batch::Received(bytes)) => {
                Some((entry, BatchHeader::parse(bytes).ok()?))
            }
            _ => None,
        });
        let Some((entry, sent)) = batches.last() else { return Ok(()) };
        let slot = self.with_map(|map| map.slot(entry.index));
        let has_other_size = slot.is_some_and(|slot| {
            u64::from(slot.term) == entry.term.term
                && (slot.end, slot.bytes as usize) != (sent.next_offset(), sent.size())
        });
        // Every new leader resends entries of earlier terms, and a failover must not wait for reads.
        let has_other_checksum = entry.term.term == vote.leader_id.term
            && self.header_at(sent.base_offset).is_some_and(|own| own.crc != sent.crc)
            // Checked after the read, because a purged entry may be compacted.
            && self.with_map(|map| map.first_index() <= entry.index)
            && has(entry);
        if has_other_size || has_other_checksum { self.stop_as_diverged() } else { Ok(()) }
    }

    /// Rejects batches that do not continue this log's offsets, while it is intact and no majority has
    /// accepted them. The leader is then the damaged replica, and appending would stop this one.
    pub(super) fn check_offsets(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> io::Result<()> {
        let sent = request.entries.iter().find_map(|entry| match &entry.payload {
            Payload::Batch(Batch::Received(bytes)) => {
                Some((entry.index, Offset(i64::from_be_bytes(*bytes.first_chunk()?))))
            }
            _ => None,
        });
        let (Some(previous), Some((index, base))) = (request.prev_log_id, sent) else {
            return Ok(());
        };
        let own = self.with_map(|map| map.point(previous.index));
        let Some(own) = own.filter(|own| own.term == previous.leader_id.term && own.end != base)
        else {
            return Ok(());
        };
        let is_mirrored = self.partition.try_inspect(|log, _| log.settings().mirror.covers(base));
        if base > own.end && is_mirrored.unwrap_or(true) {
            return Ok(());
        }
        let is_committed = request.leader_commit.is_some_and(|commit| commit.index >= index);
        let damage = self.partition.try_inspect(|log, _| log.first_damage(own.end.plus(-1)));
        if is_committed || !matches!(damage, Ok(Ok(None))) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the leader's entry {index} has offset {base}, but {} on an intact follower; check the leader's disk",
            own.end
        )))
    }

    /// `None` if it cannot be read, or another batch comes first because the records were deleted.
    fn header_at(&self, offset: Offset) -> Option<BatchHeader> {
        let mut found = None;
        let visit = |header: &BatchHeader| {
            found = Some(*header);
            ControlFlow::Break(())
        };
        self.partition.try_inspect(|log, _| log.for_each_header(offset, visit)).ok()?.ok()?;
        found.filter(|header| (header.base_offset..header.next_offset()).contains(&offset))
    }

    /// Stops the instance if a snapshot has records of a later term in place of committed ones.
    pub(super) fn check_received_log(&self, received: &IncomingLog) -> io::Result<()> {
        let committed = self.applied.lock().last;
        let is_replaced = committed.is_some_and(|committed| {
            received.epoch_at(Offset(committed.end.get() - 1)) > Some(epoch_of(committed.term))
        });
        if is_replaced { self.stop_as_diverged() } else { Ok(()) }
    }

    fn stop_as_diverged(&self) -> io::Result<()> {
        self.transition(RoleEvent::Stopped(StopCause::Diverged));
        self.check_not_failed()
    }

    /// Empties the log of an instance that has stopped because it diverged, so that the leader can refill it.
    pub(super) async fn set_aside_if_diverged(&self) -> io::Result<()> {
        let role = self.state.lock().role.clone();
        if *role.role() != Role::Stopped(StopCause::Diverged) {
            return Ok(());
        }
        let Self { id, partition, journal, .. } = self;
        // The logs may differ long before the entry that showed it.
        set_log_aside(*id, partition, journal, Offset::ZERO, SetAsideCause::Diverged, self.now())
            .await?;
        let nothing = EntryPosition { index: 0, term: 0, end: Offset::ZERO };
        // The vote ends a term that has had two leaders.
        let vote = Record::Vote(*id, abstention(role.term() + 1));
        journal.commit(&[Record::Removed(*id, nothing), Record::Truncate(*id, 0), vote]).await
    }
}
