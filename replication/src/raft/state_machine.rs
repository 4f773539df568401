//! The Raft state machine: applying committed entries advances the high watermark.
//!
//! It also tracks the applied point and the current snapshot. It never reads records: derived state, such as
//! producer and group state, comes from the log itself.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::entry::{RaftEntry, RaftPayload};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use ottla_protocol::model::Offset;

use super::group_log::GroupLog;
use super::journal::EntryPosition;
use super::role::RoleEvent;
use super::{
    Batch, LogId, Payload, Snapshot, SnapshotContent, SnapshotMeta, StoredMembership, TypeConfig,
};

/// The state machine of one replica.
pub struct StateMachine {
    log: Arc<GroupLog>,
}

impl std::fmt::Debug for StateMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateMachine").field("group", &self.log.id).finish()
    }
}

impl StateMachine {
    pub(super) const fn new(log: Arc<GroupLog>) -> Self {
        Self { log }
    }

    /// The point and membership of the snapshot that covers all entries that are purged or about to be.
    fn current_snapshot_point(&self) -> Option<(EntryPosition, StoredMembership)> {
        let purged = self.log.journal.group(self.log.id).and_then(|records| records.purged);
        let applied = self.log.applied.lock();
        let purged =
            purged.filter(|(point, _)| applied.last.is_some_and(|last| last.index >= point.index));
        purged.into_iter().chain(applied.last_snapshot.clone()).max_by_key(|(point, _)| point.index)
    }

    fn snapshot(&self, point: EntryPosition, members: StoredMembership) -> Snapshot {
        Snapshot {
            meta: SnapshotMeta { last_log_id: Some(point.log_id()), last_membership: members },
            snapshot: SnapshotContent::local(
                point.end,
                Arc::<crate::partition::Partition>::clone(&self.log.partition),
            ),
        }
    }
}

/// Returns the snapshot that retention requested.
#[derive(Debug)]
pub struct PreparedSnapshot(Option<Snapshot>);

impl RaftSnapshotBuilder<TypeConfig> for PreparedSnapshot {
    type SnapshotData = SnapshotContent;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.0.take().ok_or_else(|| io::Error::other("nothing is applied yet"))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotContent;
    type SnapshotBuilder = PreparedSnapshot;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.log.applied.lock();
        Ok((applied.last.map(|point| point.log_id()), applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut bytes = 0;
        let mut term = None;
        let mut log_start = None;
        let mut updates = Vec::new();
        let mut responders = Vec::new();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next.map_err(|error| self.log.fatal(error))?;
            let mut applied = self.log.applied.lock();
            let before = applied.last.map_or(Offset::ZERO, |point| point.end);
            let (mut end, mut update) = (before, None);
            match &entry.payload {
                Payload::Batch(Batch::Stored { end: after, bytes: size, .. }) => {
                    end = *after;
                    bytes += u64::from(*size);
                }
                // Concurrent deletions may be in any order, and none undoes another.
                Payload::Batch(Batch::LogStart(offset)) => log_start = log_start.max(Some(*offset)),
                Payload::Batch(Batch::Remote(remote)) => {
                    update = Some(updates.len());
                    updates.push(Arc::clone(remote));
                }
                Payload::Membership(_) => {
                    if let Some(members) = entry.payload.get_membership() {
                        applied.membership = StoredMembership::new(Some(entry.log_id()), members);
                    }
                }
                Payload::Blank | Payload::Batch(_) => {}
            }
            term = Some(entry.term.term);
            applied.last = Some(EntryPosition { index: entry.index, term: entry.term.term, end });
            drop(applied);
            responders.extend(responder.map(|responder| (responder, update)));
        }
        let end = self.log.applied.lock().last.map_or(Offset::ZERO, |point| point.end);
        self.log.partition.commit(end, bytes);
        if let Some(offset) = log_start {
            self.log.record_log_start(offset).map_err(|error| self.log.fatal(error))?;
        }
        let mut accepted = Vec::new();
        if log_start.is_some() || !updates.is_empty() {
            let result = self.log.apply_remote_states(&updates, log_start);
            accepted = result.map_err(|error| self.log.fatal(error))?;
        }
        if let Some(term) = term {
            self.log.transition(RoleEvent::Committed(term));
        }
        self.log.record_progress(bytes);
        for (responder, update) in responders {
            responder.send(update.is_none_or(|update| accepted.get(update) == Some(&true)));
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<PreparedSnapshot> {
        let target = self.log.applied.lock().snapshot_target;
        // Before the lock, which the election driver takes: the journal may wait for its disk.
        let current = self.current_snapshot_point().map(|(point, _)| point);
        let applied = self.log.applied.lock();
        // Without a target a new snapshot gains nothing: the purged entries already have one.
        let point = target.or_else(|| applied.last.filter(|_| force))?;
        if applied.last.is_none_or(|last| last.index < point.index)
            || current.is_some_and(|current| current.index >= point.index)
        {
            return None;
        }
        let newest = applied.membership.clone();
        drop(applied);
        let members = match newest.log_id() {
            Some(id) if id.index > point.index => self.log.membership_at(point.index),
            _ => newest,
        };
        self.log.applied.lock().last_snapshot = Some((point, members.clone()));
        Some(PreparedSnapshot(Some(self.snapshot(point, members))))
    }

    async fn get_snapshot_builder(&mut self) -> PreparedSnapshot {
        let applied = self.log.applied.lock();
        let snapshot = applied.last.map(|point| (point, applied.membership.clone()));
        drop(applied);
        PreparedSnapshot(snapshot.map(|(point, members)| self.snapshot(point, members)))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        content: SnapshotContent,
    ) -> Result<(), io::Error> {
        let Some(id) = meta.last_log_id else { return Ok(()) };
        let point = EntryPosition { index: id.index, term: id.leader_id.term, end: content.next };
        let log_start = content.log_start();
        self.log.record_log_start(log_start).map_err(|error| self.log.fatal(error))?;
        let known = self.log.with_map(|map| map.point(id.index));
        match known {
            // The entry arrived after the snapshot was checked. The log may extend beyond it, and is kept.
            Some(known) if known.term == point.term => {
                self.log.partition.commit(known.end, 0);
                let result = self.log.apply_snapshot_remote_state(content.remote_state().as_ref());
                result.map_err(|error| self.log.fatal(error))?;
            }
            _ => {
                // Boxed, so that an idle state machine does not reserve space for this future.
                let installed = Box::pin(self.log.install(meta, content)).await;
                installed.map_err(|error| self.log.fatal(error))?;
            }
        }
        let trimmed = self.log.partition.advance_log_start(log_start);
        trimmed.map_err(|error| self.log.fatal(error))?;
        let mut applied = self.log.applied.lock();
        applied.last = Some(point);
        applied.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.current_snapshot_point().map(|(point, members)| self.snapshot(point, members)))
    }
}
