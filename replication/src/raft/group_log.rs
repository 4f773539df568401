//! The Raft log of one replica: the partition's log and the journal as one sequence of entries.
//!
//! Orders the writes to both, tracks their durability, and reports votes and entries to the replica's role.
//! It makes no Raft decisions.
//!
//! Invariants: an entry without a batch is durable in the journal before a later batch is appended to the
//! log, so that merging both recovers every index after a crash at any byte. Raft is notified of flushes in
//! entry order.

mod anchoring;
mod cold_reads;
mod damage;
mod error;
mod follower_append;
pub(super) mod install_marker;
mod leadership;
mod recovery;

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::executor::lock::Mutex;
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{MonoTime, Now, Offset};
use ottla_storage::LogError;

pub use damage::OnDamage;
pub(super) use error::RecoverError;

use super::entry_map::EntryMap;
use super::journal::{
    EntryPosition, GroupRecords, Journal, JournalPosition, Record, Recordless, RecordlessKind,
};
use super::replica_state::ReplicaState;
use super::role::{Leadership, RoleEvent, StopCause, epoch_of};
use super::{
    Batch, Entry, GroupId, InFlightProposal, LogId, Payload, ReplicaId, StoredMembership,
    TypeConfig, Vote,
};
use crate::partition::group::{GroupLogEvents, TruncateError};
use crate::partition::{Partition, PartitionError};
use recovery::LogRecovery;

/// Called on every leadership change, on the thread that made the change. It must not block.
pub type LeadershipListener = Arc<dyn Fn(GroupId, Leadership) + Send + Sync>;

/// The time source.
pub type Clock = Arc<dyn Fn() -> Now + Send + Sync>;

/// How often the log's durable offset is recorded in the journal.
const SYNCED_RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// A write that Raft waits for. It completes once both the log offset and the journal position are durable.
struct PendingIo {
    offset: Offset,
    position: JournalPosition,
    callback: IOFlushed<TypeConfig>,
}

#[derive(Default)]
struct Flushes {
    pending: VecDeque<PendingIo>,
    /// The log is durable below this offset.
    flushed: Offset,
    failed: bool,
    /// When the durable offset was last recorded in the journal, and its value.
    recorded: (MonoTime, Offset),
    /// The journal position of the newest entry without a batch.
    last_recordless: JournalPosition,
}

/// The applied state of a replica.
#[derive(Default)]
pub(super) struct Applied {
    pub(super) last: Option<EntryPosition>,
    pub(super) membership: StoredMembership,
    /// Bytes applied since the last anchor.
    bytes: u64,
    /// The index and the end offset of the last anchor.
    anchored: (u64, Offset),
    /// Where retention wants the next snapshot to end.
    pub(super) snapshot_target: Option<EntryPosition>,
    /// The snapshot that was built last.
    pub(super) last_snapshot: Option<(EntryPosition, StoredMembership)>,
}

/// The log of one replica of a group.
pub(crate) struct GroupLog {
    /// A proposal stored nothing. From then on the proposer checks proposals before Raft gets them.
    pub(super) has_rejected: AtomicBool,
    pub(super) id: GroupId,
    pub(super) me: ReplicaId,
    pub(super) partition: Arc<Partition>,
    pub(super) journal: Arc<Journal>,
    clock: Clock,
    map: Mutex<EntryMap>,
    flushes: Mutex<Flushes>,
    pub(super) state: Mutex<ReplicaState>,
    pub(super) applied: Mutex<Applied>,
    listeners: Mutex<Vec<LeadershipListener>>,
    /// Held while the partition and the listeners are notified.
    announce_lock: Mutex<()>,
    /// When the leader's last request arrived, in microseconds. Zero means never.
    last_leader_contact: AtomicU64,
    /// The leadership according to the journal when the instance started.
    pub(super) leadership_at_start: Leadership,
}

/// The identity and the storage of a replica.
pub(crate) struct GroupLogParts {
    pub(crate) id: GroupId,
    pub(crate) me: ReplicaId,
    pub(crate) partition: Arc<Partition>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) clock: Clock,
    pub(crate) on_damage: OnDamage,
}

impl GroupLog {
    /// Recovers the Raft log from the partition's log and the journal, and makes it durable.
    pub(crate) async fn recover(parts: GroupLogParts) -> Result<Arc<Self>, RecoverError> {
        let GroupLogParts { id, partition, journal, .. } = &parts;
        if partition.is_offline() {
            // After a failed sync, the disk's contents are known only once the process restarts.
            return Err(PartitionError::Offline(partition.name().clone()).into());
        }
        if partition.needs_syncs() == Some(false) {
            journal.note_unsynced(*id);
        }
        if partition.is_full() && partition.is_durable_on_append(false) {
            // Reopening drops what the failed sync did not write, and that was acknowledged.
            journal.record_possible_loss(*id)?;
        }
        partition.reopen_if_full((parts.clock)())?;
        install_marker::resume(*id, partition, journal).await?;
        let records = match journal.group(*id) {
            Some(records) if !records.has_no_history() => records,
            _ if partition.log_end() > Offset::ZERO => {
                let folder = partition.inspect(|log, _| log.dir().to_path_buf())?;
                return Err(RecoverError::NoJournal { folder });
            }
            known => known.unwrap_or_default(),
        };
        partition.install_remote_state(records.remote.as_deref().cloned());
        let durable = partition.inspect(|log, _| log.max_recovery_point())?;
        let acknowledged = records.acknowledged(durable);
        let (map, records) = LogRecovery { parts: &parts, records }.reconcile().await?;
        let log = Self::assemble(parts, map, &records);
        log.state.lock().acknowledged_at_start = acknowledged;
        let remote = records.remote.as_deref().cloned();
        let start =
            remote.as_ref().map_or(records.log_start, |state| state.start.max(records.log_start));
        log.partition.install_remote_state(remote);
        log.partition.advance_log_start(start)?;
        Ok(log)
    }

    fn assemble(parts: GroupLogParts, map: EntryMap, records: &GroupRecords) -> Arc<Self> {
        let GroupLogParts { id, me, partition, journal, clock, .. } = parts;
        let applied = records.applied();
        let membership = membership_at(&map, records.purged.as_ref(), applied.map(|p| p.index));
        let state = ReplicaState::recovered(me, records, clock().mono);
        let announced = state.role.leadership();
        let flushed = partition.inspect(|log, _| log.flushed()).unwrap_or(Offset::ZERO);
        let anchored = applied.map_or((0, Offset::ZERO), |point| (point.index, point.end));
        let recorded = (MonoTime::default(), records.synced);
        let log = Arc::new(Self {
            has_rejected: AtomicBool::new(false),
            id,
            me,
            partition,
            journal,
            clock,
            map: Mutex::new(map),
            flushes: Mutex::new(Flushes { flushed, recorded, ..Flushes::default() }),
            state: Mutex::new(state),
            applied: Mutex::new(Applied {
                last: applied,
                membership,
                anchored,
                ..Applied::default()
            }),
            listeners: Mutex::default(),
            announce_lock: Mutex::default(),
            last_leader_contact: AtomicU64::new(0),
            leadership_at_start: announced,
        });
        let events: Weak<dyn GroupLogEvents> = Arc::downgrade(&log) as _;
        // Deleted records were committed, however old the last anchor is.
        let committed = applied.map_or(Offset::ZERO, |point| point.end).max(records.log_start);
        log.partition.join_group(events, committed, Some(announced.epoch));
        log.partition.set_leader(announced.leader.map(|leader| leader.node), Some(announced.epoch));
        log
    }

    pub(super) fn now(&self) -> Now {
        (self.clock)()
    }

    pub(crate) fn with_map<T>(&self, read: impl FnOnce(&EntryMap) -> T) -> T {
        read(&self.map.lock())
    }

    pub(super) fn vote(&self) -> Option<Vote> {
        self.state.lock().saved_vote
    }

    /// The log is durable below this offset, as far as Raft was told.
    pub(super) fn flushed(&self) -> Offset {
        self.flushes.lock().flushed
    }

    /// Records that a request from the leader arrived at `at` and was accepted.
    pub(super) fn record_leader_contact(&self, at: MonoTime) {
        let micros = u64::try_from(at.since_start().as_micros()).unwrap_or(u64::MAX).max(1);
        self.last_leader_contact.fetch_max(micros, Ordering::Relaxed);
    }

    /// When the leader's last request arrived.
    pub(super) fn last_leader_contact(&self) -> Option<MonoTime> {
        match self.last_leader_contact.load(Ordering::Relaxed) {
            0 => None,
            micros => Some(MonoTime::from_start(Duration::from_micros(micros))),
        }
    }

    /// Makes a vote and all earlier entries durable. Requests that wait on this replica as the leader of
    /// another term are notified first.
    pub(super) async fn save_vote(self: &Arc<Self>, vote: &Vote) -> io::Result<()> {
        self.transition(RoleEvent::Voted(*vote));
        self.check_not_failed()?;
        let position = self.journal.write(&[Record::Vote(self.id, *vote)])?;
        if PlantedBug::VoteOvertakes.is_active() {
            self.journal.wait_durable(position).await?;
        } else if !PlantedBug::VoteNotSynced.is_active() {
            // openraft tracks a single flush position, ordered by vote first. Once this vote is saved, it
            // acknowledges every earlier entry.
            let (sender, saved) = TypeConfig::oneshot();
            self.complete_when_durable(position, Offset::ZERO, IOFlushed::signal(sender));
            saved.await.map_err(io::Error::other)??;
        }
        self.state.lock().saved_vote = Some(*vote);
        Ok(())
    }

    /// Appends entries in order. `callback` is called once they and all earlier entries are durable.
    pub(super) async fn append(
        self: &Arc<Self>,
        entries: impl Iterator<Item = Entry>,
        callback: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        let (mut position, mut must_sync) = (JournalPosition::default(), false);
        let mut entries = entries.peekable();
        while let Some(entry) = entries.next() {
            let term = entry.term.term;
            self.check_next(&entry)?;
            self.transition(RoleEvent::Appended(term));
            // Replicas and records are deleted, and records uploaded, once such an entry commits. A power
            // loss must not undo that commit, and the entry survives only with the batches before it.
            must_sync |= matches!(
                entry.payload,
                Payload::Membership(_) | Payload::Batch(Batch::LogStart(_) | Batch::Remote(_))
            );
            match entry.payload {
                Payload::Batch(Batch::Received(bytes)) => {
                    self.durable_before_batch().await?;
                    self.append_received((term, entry.index), bytes, &mut entries)?;
                }
                Payload::Batch(Batch::Proposed(in_flight)) => {
                    self.durable_before_batch().await?;
                    if let AppendedAs::Recordless = self.append_proposed(term, &in_flight)? {
                        self.has_rejected.store(true, Ordering::Relaxed);
                        position = self.append_recordless(term, RecordlessKind::Blank)?;
                    }
                }
                Payload::Batch(Batch::LogStart(offset)) => {
                    position = self.append_recordless(term, RecordlessKind::LogStart(offset))?;
                }
                Payload::Batch(Batch::Remote(remote)) => {
                    position = self.append_recordless(term, RecordlessKind::Remote(remote))?;
                }
                Payload::Blank => position = self.append_recordless(term, RecordlessKind::Blank)?,
                Payload::Membership(members) => {
                    position = self.append_recordless(term, RecordlessKind::Membership(members))?;
                }
                Payload::Batch(Batch::Stored { .. } | Batch::Probe(_)) => {
                    return Err(io::Error::other("an entry of another log cannot be appended"));
                }
            }
        }
        let free =
            self.partition.is_durable_on_append(must_sync) && !self.partition.waits_for_flush();
        let relaxed = free || PlantedBug::AckBeforeFsync.is_active();
        let offset = if relaxed { Offset::ZERO } else { self.map.lock().end() };
        self.complete_when_durable(position, offset, callback);
        if relaxed {
            self.partition.flush_unsynced_if_due();
        }
        Ok(())
    }

    /// Waits until the journal entries that precede the next batch are durable.
    async fn durable_before_batch(&self) -> io::Result<()> {
        if PlantedBug::RecordlessNotSynced.is_active() {
            return Ok(());
        }
        let position = self.flushes.lock().last_recordless;
        self.journal.wait_durable(position).await
    }

    fn check_next(&self, entry: &Entry) -> io::Result<()> {
        #[cfg(test)]
        self.map.lock().start_at(entry.index);
        let map = self.map.lock();
        if entry.index == map.next_index() {
            return Ok(());
        }
        let (index, next) = (entry.index, map.next_index());
        Err(io::Error::other(format!("entry {index} is out of order; the next index is {next}")))
    }

    /// Appends a producer's batch, or reports that the entry has no records.
    fn append_proposed(&self, term: u64, in_flight: &InFlightProposal) -> io::Result<AppendedAs> {
        let proposal = &in_flight.proposal;
        if self.leadership().leader != Some(self.me) {
            // This batch, or the one before it, may already have been rejected to its producer.
            proposal.submission.mark_not_leader();
            return Ok(AppendedAs::Recordless);
        }
        match self.partition.append_proposed(proposal, epoch_of(term)) {
            Ok(Ok(info)) if !info.duplicate => {
                let bytes = ottla_protocol::records::HEADER + proposal.batch.payload.len();
                let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
                let end = info.last_offset.next();
                self.map.lock().push_batch(term, info.first_offset, end, bytes);
                Ok(AppendedAs::Batch)
            }
            Ok(Ok(_)) => Ok(AppendedAs::Recordless),
            Ok(Err(rejection)) => {
                proposal.submission.reject(rejection);
                Ok(AppendedAs::Recordless)
            }
            Err(error) => {
                let text = error.to_string();
                proposal.submission.reject(error);
                Err(io::Error::other(text))
            }
        }
    }

    fn append_recordless(&self, term: u64, kind: RecordlessKind) -> io::Result<JournalPosition> {
        let (index, offset) = {
            let map = self.map.lock();
            (map.next_index(), map.end())
        };
        let entry = Recordless { term, offset, kind: kind.clone() };
        let position = self.journal.write(&[Record::Recordless(self.id, index, entry)])?;
        self.flushes.lock().last_recordless = position;
        self.map.lock().push_recordless(term, kind);
        Ok(position)
    }

    fn complete_when_durable(
        self: &Arc<Self>,
        position: JournalPosition,
        offset: Offset,
        callback: IOFlushed<TypeConfig>,
    ) {
        let needs_flush = {
            let mut flushes = self.flushes.lock();
            // Writes complete in order.
            let offset = flushes.pending.back().map_or(offset, |before| before.offset.max(offset));
            flushes.pending.push_back(PendingIo { offset, position, callback });
            offset > flushes.flushed
        };
        self.complete_durable_io();
        if position > JournalPosition::default() {
            let log = Arc::downgrade(self);
            self.journal.when_durable(position, move |_| {
                if let Some(log) = log.upgrade() {
                    log.complete_durable_io();
                }
            });
        }
        // The unflushed data may come from earlier appends that requested no flush.
        if needs_flush {
            self.partition.flush_after_sending();
        }
    }

    /// Notifies Raft of the writes that have become durable.
    fn complete_durable_io(&self) {
        let mut ready = Vec::new();
        {
            let mut flushes = self.flushes.lock();
            loop {
                let flushed = flushes.flushed;
                let Some(front) = flushes.pending.front() else { break };
                let journal = self.journal.check_durable(front.position);
                let result = match journal {
                    _ if flushes.failed => Err(io::Error::other("the log could not be flushed")),
                    Some(Err(error)) => Err(error),
                    Some(Ok(())) if front.offset <= flushed => Ok(()),
                    _ => break,
                };
                let Some(done) = flushes.pending.pop_front() else { break };
                ready.push((done.callback, result));
            }
        }
        if let Some(error) = ready.iter().find_map(|(_, result)| result.as_ref().err()) {
            // Raft stops on this error.
            self.fail(&error.to_string());
        }
        for (callback, result) in ready {
            callback.io_completed(result);
        }
    }

    /// Periodically records the log's durable offset. After a crash, it distinguishes damage from a torn tail
    /// that was never acknowledged.
    fn record_synced(&self) {
        let now = self.now().mono;
        let known = {
            let flushes = self.flushes.lock();
            let (at, offset) = flushes.recorded;
            // Record the first offset at once, so that a lost partition directory is not mistaken for a new
            // one.
            let early = offset > Offset::ZERO && now.since(at) < SYNCED_RECORD_INTERVAL;
            if flushes.flushed <= offset || early {
                return;
            }
            offset
        };
        // Queued under the log's lock: a truncation either precedes this read or writes its own record
        // afterwards.
        let recorded = self.partition.inspect(|log, _| {
            let point = log.recovery_point();
            let advanced = point > known;
            advanced.then(|| (point, self.journal.queue(Record::Synced(self.id, point))))
        });
        let Ok(Some((point, written))) = recorded else { return };
        self.flushes.lock().recorded = (now, point);
        if let Err(error) = written {
            tracing::debug!(group = %self.id, %error, "cannot write the recovery point to the journal");
        }
    }

    /// Removes the entries from `first` on. Durable on return.
    pub(super) async fn truncate(&self, first: u64) -> io::Result<()> {
        let offset = {
            let map = self.map.lock();
            match map.slot(first) {
                // A gap before the entry's batch is removed with it.
                Some(slot) => match first.checked_sub(1).and_then(|before| map.point(before)) {
                    Some(before) => before.end,
                    None => slot.base,
                },
                // A cold entry is committed.
                None if map.is_cold(first) => Offset::NONE,
                None => return Ok(()),
            }
        };
        if offset < self.partition.high_watermark() {
            self.transition(RoleEvent::Stopped(StopCause::Diverged));
            return Err(io::Error::other("cannot truncate a committed entry"));
        }
        self.map.lock().truncate(first);
        // Truncate the log before the journal. After a crash, leftover entries without records then either
        // still follow the remaining log, or lie beyond its end and are dropped.
        if let Err(error) = self.partition.truncate(offset, self.now()) {
            if let TruncateError::Log(LogError::Damaged(damage)) = &error {
                self.on_inconsistency(damage.from);
            }
            return Err(io::Error::other(error));
        }
        // The remaining durable records stay marked as such: corruption there must not pass for a torn tail.
        let recorded = self.journal.group(self.id).map_or(Offset::ZERO, |records| records.synced);
        let synced = Record::Synced(self.id, recorded.min(offset));
        self.journal.commit(&[Record::Truncate(self.id, first), synced]).await?;
        {
            let mut flushes = self.flushes.lock();
            flushes.flushed = flushes.flushed.min(offset);
            flushes.recorded.1 = flushes.recorded.1.min(offset);
            flushes.pending.iter_mut().for_each(|io| io.offset = io.offset.min(offset));
            let flushed = self.partition.inspect(|log, _| log.flushed());
            flushes.flushed = flushes.flushed.max(flushed.unwrap_or(Offset::ZERO));
        }
        self.complete_durable_io();
        Ok(())
    }

    /// Purges the entries up to and including `upto`. Durable on return.
    pub(super) async fn purge(&self, upto: &LogId) -> io::Result<()> {
        let purged = self.map.lock().purged();
        if purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        let point = match self.find_point(upto.index).await? {
            Some(point) => point,
            // These entries come with a snapshot, whose installation records the purge. Until then their
            // offsets are unknown, and a crash leaves the log unchanged.
            None if self.applied.lock().last.is_none_or(|last| last.index < upto.index) => {
                let end = purged.map_or(Offset::ZERO, |purged| purged.end);
                let point = EntryPosition { index: upto.index, term: upto.leader_id.term, end };
                self.map.lock().purge(point);
                return Ok(());
            }
            // openraft leaves a gap before the next entries when the state machine is ahead of the log.
            None => {
                let end = self.map.lock().end();
                EntryPosition { index: upto.index, term: upto.leader_id.term, end }
            }
        };
        let members = self.membership_at(point.index);
        self.journal.commit(&[Record::Purge(self.id, point, members)]).await?;
        self.map.lock().purge(point);
        // Retention was waiting for this purge.
        if let Err(error) = self.partition.apply_retention(self.now()) {
            tracing::error!(group = %self.id, %error, "retention failed");
        }
        Ok(())
    }

    /// Installs the map of a replacement log that is durable up to `end`.
    pub(super) fn replace_map(&self, map: EntryMap, end: Offset) {
        *self.map.lock() = map;
        let mut flushes = self.flushes.lock();
        flushes.flushed = end;
        flushes.recorded.1 = end;
        flushes.pending.iter_mut().for_each(|io| io.offset = io.offset.min(end));
        drop(flushes);
        self.complete_durable_io();
    }

    /// Records that the records below `offset` are deleted. In the journal this precedes any record that
    /// would keep a restart from reapplying the deletion.
    pub(super) fn record_log_start(&self, offset: Offset) -> io::Result<()> {
        if offset > Offset::ZERO {
            self.journal.write_lazily(&[Record::LogStart(self.id, offset)])?;
        }
        Ok(())
    }

    /// Discards the remote state entries that the committed `generation` supersedes.
    pub(super) fn supersede_remote_states(&self, generation: u64) {
        let applied = self.applied.lock().last;
        if let Some(applied) = applied {
            self.map.lock().supersede_remote_states(generation, applied.index);
        }
    }

    /// The newest membership at or before `index`.
    pub(super) fn membership_at(&self, index: u64) -> StoredMembership {
        let before = self.journal.group(self.id).and_then(|records| records.purged);
        membership_at(&self.map.lock(), before.as_ref(), Some(index))
    }
}

/// How a proposed entry was stored.
enum AppendedAs {
    Batch,
    Recordless,
}

impl GroupLogEvents for GroupLog {
    fn on_flushed(&self, flushed: Offset) {
        let is_first = {
            let mut flushes = self.flushes.lock();
            flushes.flushed = flushes.flushed.max(flushed);
            flushes.recorded.1 == Offset::ZERO
        };
        self.complete_durable_io();
        // Later offsets wait for the tick, at which all groups share one write and one sync.
        if is_first {
            self.record_synced();
            self.journal.write_queued();
        }
    }

    fn on_tick(&self) {
        self.record_synced();
        self.anchor_commit_point();
    }

    fn awaits_flush(&self) -> bool {
        let flushes = self.flushes.lock();
        flushes.pending.back().is_some_and(|last| last.offset > flushes.flushed)
    }

    fn purged_offset(&self) -> Offset {
        self.map.lock().purged().map_or(Offset::ZERO, |point| point.end)
    }

    fn on_flush_failed(&self) {
        self.fail("the log could not be flushed");
        self.flushes.lock().failed = true;
        self.complete_durable_io();
    }
}

/// The newest membership at or before `index`.
fn membership_at(
    map: &EntryMap,
    purged: Option<&(EntryPosition, StoredMembership)>,
    index: Option<u64>,
) -> StoredMembership {
    let Some(index) = index else { return StoredMembership::default() };
    let found = map.recordless_upto(index).find_map(|(index, kind)| match kind {
        RecordlessKind::Membership(members) => {
            Some(StoredMembership::new(map.log_id(index), members.clone()))
        }
        RecordlessKind::Blank | RecordlessKind::LogStart(_) | RecordlessKind::Remote(_) => None,
    });
    found.or_else(|| purged.map(|(_, members)| members.clone())).unwrap_or_default()
}

impl Drop for GroupLog {
    fn drop(&mut self) {
        // A handle can outlive its instance, and the journal may by now describe another log.
        if !self.state.lock().role.is_stopped() {
            self.write_anchor();
        }
    }
}
