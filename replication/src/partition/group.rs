//! The partition operations that a Raft group uses: append, truncate, commit and retention.
//!
//! They change the log and the watermarks under the partition's lock. This module does not decide commits or
//! call openraft. It also applies leadership changes and reads batches for followers.
//!
//! Invariant: nothing below the high watermark is truncated, except to remove damage.

use std::any::Any;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_config::topic::Durability;
use ottla_protocol::model::{LeaderEpoch, NodeId, Now, Offset};
use ottla_protocol::records::OpenTransaction;
use ottla_storage::{DeletedSegment, LeaderBatch, LogError, Verification};

use super::{
    Partition, PartitionError, Proposal, RemoteState, RemoteStateError, State, StateGuard,
    Watermarks,
};

/// The requests that a partition makes of its running Raft group.
pub(crate) trait RunningGroup: Any + Send + Sync {
    fn propose(&self, proposal: Arc<Proposal>);
    /// Releases the reservations of the proposals that wait for their append.
    fn release_proposal_memory(&self);
    /// Resolves to false if another update came first.
    fn propose_remote_state(&self, state: RemoteState) -> RemoteStateProposal<'_>;
    /// This replica is elected, but no entry of its term is committed yet.
    fn awaits_first_commit(&self) -> bool;
    /// The other voters are a majority.
    fn is_replaceable(&self) -> bool;
    fn is_sole_voter(&self) -> bool;
    fn give_up_leadership(&self);
    /// Deletes the records below `offset` on every replica.
    fn delete_expired(self: Arc<Self>, offset: Offset);
    /// Purges the entries below `offset`.
    fn purge_for_retention(self: Arc<Self>, offset: Offset);
    /// Purges the entries of those closed segments that no follower needs.
    fn purge_for_compaction(self: Arc<Self>, closed: &ClosedSegments, urgency: PurgeUrgency);
    /// A follower is far behind, and is catching up.
    fn has_copying_follower(&self) -> bool;
}

/// The closed segments of a compacted log.
#[derive(Debug)]
pub(crate) struct ClosedSegments {
    /// Each one's base offset and size, in order.
    pub(crate) sizes: Vec<(Offset, u64)>,
    pub(crate) end: Offset,
    pub(crate) purged: Offset,
}

/// Whether compaction can wait for a follower that is far behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PurgeUrgency {
    Normal,
    Urgent,
}

pub(crate) type RemoteStateProposal<'a> =
    Pin<Box<dyn Future<Output = Result<bool, RemoteStateError>> + Send + 'a>>;

/// Callbacks from a partition to its group's log.
pub(crate) trait GroupLogEvents: Send + Sync {
    /// All records below this offset are durable.
    fn on_flushed(&self, flushed: Offset);
    /// Called periodically, whether or not anything was flushed.
    fn on_tick(&self);
    /// Whether Raft is waiting for more of the log to become durable.
    fn awaits_flush(&self) -> bool;
    /// A flush failed: nothing more becomes durable in this process.
    fn on_flush_failed(&self);
    /// The end offset of the last purged entry.
    fn purged_offset(&self) -> Offset;
}

/// How a partition's records are committed.
#[derive(Clone)]
pub(super) enum CommitRule {
    /// One replica: flushed records are committed.
    Unreplicated,
    Group(GroupListener),
}

/// The receiver of a partition's [`GroupLogEvents`], while its group runs.
#[derive(Clone)]
pub(super) struct GroupListener(Option<std::sync::Weak<dyn GroupLogEvents>>);

impl GroupListener {
    pub(super) fn upgrade(&self) -> Option<Arc<dyn GroupLogEvents>> {
        self.0.as_ref()?.upgrade()
    }
}

impl CommitRule {
    /// The rule for a group that is not running.
    pub(super) fn stopped_group() -> Self {
        Self::Group(GroupListener(None))
    }
}

/// Why a group cannot truncate the log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TruncateError {
    #[error("cannot truncate the log of {name} at {at}, below its high watermark {high_watermark}")]
    Committed { name: String, at: Offset, high_watermark: Offset },
    #[error(transparent)]
    Log(#[from] LogError),
}

impl Partition {
    /// Lets the group decide commits from now on. The high watermark becomes the replica's known commit
    /// point.
    pub(crate) fn join_group(
        &self,
        events: std::sync::Weak<dyn GroupLogEvents>,
        committed: Offset,
        epoch: Option<LeaderEpoch>,
    ) {
        let _long = self.long_operation();
        let mut state = self.state.lock();
        state.commit_rule = CommitRule::Group(GroupListener(Some(events)));
        self.change_leader(|leader| *leader = None);
        state.epoch = epoch.or_else(|| state.log.latest_epoch()).unwrap_or(state.epoch);
        let committed = committed.max(state.log.log_start()).min(state.log.log_end());
        state.high_watermark = committed;
        self.publish_watermarks(&state);
        if let Err(error) = state.log.reload_unreplicated_txns(committed) {
            tracing::error!(partition = %self.name, %error, "cannot reload undecided transactions");
            self.handle_log_error(state, &error);
        }
    }

    /// Ends unreplicated operation: the partition has no leader until a group runs.
    pub fn require_group(&self) {
        self.state.lock().commit_rule = CommitRule::stopped_group();
        self.set_leader(None, None);
    }

    pub(crate) fn set_group(&self, group: &Arc<impl RunningGroup>) {
        let group = Arc::downgrade(group);
        *self.group.write() = Some(group);
    }

    /// Detaches a stopped group: the partition has no leader and rejects appends.
    pub(crate) fn leave_group(&self) {
        *self.group.write() = None;
        self.set_leader(None, None);
    }

    pub(crate) fn running_group(&self) -> Option<Arc<dyn RunningGroup>> {
        self.group.read().as_ref()?.upgrade()
    }

    /// Sets the leader as known to this replica. Unless that is this node, waiting producers are notified.
    pub(crate) fn set_leader(&self, leader: Option<NodeId>, epoch: Option<LeaderEpoch>) {
        let mut state = self.state.lock();
        self.change_leader(|known| *known = leader);
        state.epoch = epoch.unwrap_or(state.epoch);
        self.release_waiters(state);
    }

    /// Wakes all waiting requests, unless this replica leads.
    pub(super) fn release_waiters(&self, state: StateGuard<'_>) {
        if !self.is_leader() {
            state.release_all();
        }
    }

    /// The watermarks to report to a reader that has reached the end of `marks`. A newly elected leader has
    /// all committed records, but learns the commit point only once an entry of its term commits. A consumer
    /// that took the stale high watermark for the end would stop too early.
    #[must_use]
    pub fn reported_watermarks(&self, marks: Watermarks) -> Watermarks {
        let commit_unknown = marks.high_watermark < marks.log_end
            && self.running_group().is_some_and(|group| group.awaits_first_commit());
        if !commit_unknown {
            return marks;
        }
        // Transactions that are open at the log end count as open, whether or not their records are
        // committed.
        let stable = self.inspect(|log, _| log.last_stable(marks.log_end));
        let last_stable = stable.unwrap_or(marks.last_stable).min(marks.log_end);
        Watermarks { high_watermark: marks.log_end, last_stable, ..marks }
    }

    /// Appends as many of the leader's batches as fit in one write, unchanged, and returns those.
    pub(crate) fn append_received<'a>(
        &self,
        batches: &'a [LeaderBatch],
        now: Now,
    ) -> Result<&'a [LeaderBatch], PartitionError> {
        let mut state = self.state.lock();
        self.check_writable(&state)?;
        let taken = match state.log.append_checked(batches, now) {
            Ok(count) => batches.get(..count).unwrap_or(batches),
            Err(error) => return Err(self.handle_error(state, error.into())),
        };
        state.bytes_appended += taken.iter().map(|batch| batch.header.size() as u64).sum::<u64>();
        self.publish_watermarks(&state);
        Ok(taken)
    }

    /// Aborts the open transactions and returns them, before a group runs on the log. Durable on return.
    pub(crate) fn abort_open_transactions(
        &self,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Vec<OpenTransaction>, PartitionError> {
        let mut state = self.state.lock();
        let open = state.log.abortable_transactions();
        if open.is_empty() {
            return Ok(open);
        }
        self.check_writable(&state)?;
        let appended = state.log.abort_open_transactions(epoch, now).map_err(PartitionError::from);
        self.publish_watermarks(&state);
        match appended.and_then(|()| Ok(state.log.flush_now()?)) {
            Ok(()) => Ok(open),
            Err(error) => Err(self.handle_error(state, error)),
        }
    }

    /// Whether an append counts as durable at once. With `force_sync`, external state depends on the append,
    /// so the topic's `ottla.durability` cannot waive the sync.
    pub(crate) fn is_durable_on_append(&self, force_sync: bool) -> bool {
        let is_relaxed = || self.state.lock().durability == Durability::PageCache;
        self.flush_is_free || (!force_sync && is_relaxed())
    }

    /// Starts leader epoch `epoch` at the log end.
    pub(crate) fn begin_epoch(&self, epoch: LeaderEpoch) {
        let mut state = self.state.lock();
        if state.log.latest_epoch() < Some(epoch) {
            let end = state.log.log_end();
            state.log.assign_epoch(epoch, end);
        }
    }

    /// Removes the records at and after `offset`, and no others. Durable on return.
    pub(crate) fn truncate(&self, offset: Offset, now: Now) -> Result<(), TruncateError> {
        let _long = self.long_operation();
        let mut state = self.state.lock();
        if offset < state.high_watermark {
            return Err(TruncateError::Committed {
                name: self.name.to_string(),
                at: offset,
                high_watermark: state.high_watermark,
            });
        }
        if let Err(error) = state.log.truncate_intact_to(offset, now) {
            self.handle_log_error(state, &error);
            return Err(error.into());
        }
        self.publish_watermarks(&state);
        Ok(())
    }

    /// Repairs a damaged log by truncating it at `offset`, before a group runs on it.
    ///
    /// # Errors
    /// The disk fails.
    pub fn truncate_damaged(&self, offset: Offset, now: Now) -> Result<(), LogError> {
        self.truncate_with(|log| log.truncate_to(offset, now).map(drop))
    }

    pub(super) fn truncate_with<T>(
        &self,
        truncate: impl FnOnce(&mut ottla_storage::PartitionLog) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let _long = self.long_operation();
        let mut state = self.state.lock();
        let result = match truncate(&mut state.log) {
            Ok(result) => result,
            Err(error) => {
                self.handle_log_error(state, &error);
                return Err(error);
            }
        };
        self.log_replaced.store(true, Ordering::Release);
        let (start, end) = (state.log.log_start(), state.log.log_end());
        state.high_watermark = state.high_watermark.min(end).max(start);
        self.publish_watermarks(&state);
        Ok(result)
    }

    /// The offset below which retention and compaction may work: no entries below it are sent to followers.
    #[must_use]
    pub fn cleanable_end(&self) -> Offset {
        self.known_cleanable_end().unwrap_or(Offset::ZERO)
    }

    /// [`Self::cleanable_end`], or `None` once the group has stopped, whose purge point is then unknown.
    pub(crate) fn known_cleanable_end(&self) -> Option<Offset> {
        let state = self.state.lock();
        match &state.commit_rule {
            CommitRule::Unreplicated => Some(state.high_watermark),
            CommitRule::Group(events) => {
                Some(events.upgrade()?.purged_offset().min(state.high_watermark))
            }
        }
    }

    /// Where the segments end that lie wholly below [`Self::cleanable_end`]. The cleaner removes aborted
    /// batches from all of a segment, and the purge point of an adopted log is within one.
    pub(crate) fn cleanable_segments_end(&self) -> Offset {
        let end = self.cleanable_end();
        let state = self.state.lock();
        let bases = state.log.segments().map(|(base, _)| base);
        bases.take_while(|base| *base <= end).last().unwrap_or(Offset::ZERO)
    }

    /// Deletes segments according to retention. A group must purge the entries first; the segments are
    /// deleted afterwards. With tiered storage the leader also deletes expired records that were never
    /// uploaded, so that an unavailable object store cannot fill the disk.
    ///
    /// # Errors
    /// A log error, or the partition is deleted.
    pub fn apply_retention(&self, now: Now) -> Result<Vec<DeletedSegment>, PartitionError> {
        self.expire(now)?;
        let cleanable_end = self.cleanable_end();
        let mut deleted = Vec::new();
        let wanted = self.maintain_in_steps(|log, marks| {
            log.delete_old_segments_into(now, cleanable_end, &mut deleted)?;
            // Also purge the entries that new replicas do not need to receive.
            let replication_start = log.new_replica_start()?.min(marks.high_watermark);
            log.retention_end(now, marks.high_watermark).map(|end| end.max(replication_start))
        })??;
        // A segment that was rolled for its upload has to be durable first.
        self.flush_unsynced_if_due();
        if wanted > cleanable_end
            && let Some(group) = self.running_group()
        {
            group.purge_for_retention(wanted);
        }
        Ok(deleted)
    }

    /// Deletes, on all replicas, records that have expired under `retention.*` and were not uploaded.
    fn expire(&self, now: Now) -> Result<(), PartitionError> {
        let (start, end) = self.inspect_in_steps(|log, marks| {
            log.expired_end(now, marks.high_watermark).map(|end| (log.log_start(), end))
        })??;
        if end <= start {
            return Ok(());
        }
        match self.running_group() {
            Some(group) if self.is_leader() => group.delete_expired(end),
            None if !self.is_replicated() => {
                self.delete_records(end)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Makes the group purge the entries in the closed segments of a compacted topic. The segments can be
    /// compacted once it has.
    pub(crate) fn purge_closed_segments(&self, urgency: PurgeUrgency) {
        let Some(group) = self.running_group() else { return };
        let purged = self.cleanable_end();
        let closed = self.inspect(|log, marks| {
            // On a saturated disk, the last closed segment may never be durable before the next one closes.
            let durable = marks.high_watermark.min(log.flushed());
            let end =
                log.segments().map(|(base, _)| base).filter(|base| *base <= durable).last()?;
            (end > purged && log.settings().cleanup.compacts()).then(|| ClosedSegments {
                sizes: log.segments().filter(|(base, _)| *base < end).collect(),
                end,
                purged,
            })
        });
        if let Ok(Some(closed)) = closed {
            group.purge_for_compaction(&closed, urgency);
        }
    }

    /// Empties the log and restarts it at `start`. All earlier records are committed elsewhere.
    pub(crate) fn reset_log(&self, start: Offset, now: Now) -> Result<(), LogError> {
        let _long = self.long_operation();
        let mut state = self.state.lock();
        if let Err(error) = state.log.truncate_fully_and_start_at(start, now) {
            self.handle_log_error(state, &error);
            return Err(error);
        }
        self.on_log_emptied(&mut state);
        Ok(())
    }

    pub(super) fn on_log_emptied(&self, state: &mut State) {
        self.log_replaced.store(true, Ordering::Release);
        state.high_watermark = state.log.log_end();
        state.log.on_high_watermark(state.high_watermark);
        self.publish_watermarks(state);
    }

    /// Moves the high watermark: `bytes` more are committed.
    pub(crate) fn commit(&self, to: Offset, bytes: u64) {
        let mut state = self.state.lock();
        let to = to.min(state.log.log_end());
        let total = state.bytes_committed + bytes;
        let wakeups = self.advance_high_watermark(&mut state, to, total);
        drop(state);
        wakeups.notify();
    }

    /// Deletes the records below `offset`, as decided by the group.
    pub(crate) fn advance_log_start(&self, offset: Offset) -> Result<(), LogError> {
        let mut state = self.state.lock();
        let offset = offset.min(state.high_watermark);
        if offset > state.log.log_start() && self.health().may_write() {
            let advanced = state.log.advance_log_start(offset).map_err(|error| match error {
                ottla_storage::ReadError::Log(error) => error,
                other => LogError::Io {
                    action: "advance the start of",
                    path: state.log.dir().to_path_buf(),
                    source: io::Error::other(other.to_string()),
                },
            });
            if let Err(error) = advanced {
                self.handle_log_error(state, &error);
                return Err(error);
            }
        }
        Ok(())
    }

    /// The stored batches of `base..end`, in order, as buffers to send to a follower. A caller that reads for
    /// an entry must compare the batches' leader epoch with the entry's term: the log may have been truncated
    /// and rewritten since.
    ///
    /// # Errors
    /// The range does not exist, or no longer exists, as whole batches.
    pub fn batches(&self, base: Offset, end: Offset) -> io::Result<Vec<Bytes>> {
        let mut parts = Vec::new();
        let mut from = base;
        while from < end {
            // A new leader also sends batches below the log start, until it knows the follower's position.
            let read = self.read_stored(from, end, u32::MAX, Verification::Load);
            let read = read.map_err(io::Error::other)?;
            // A mirror's log has gaps between its batches.
            if read.is_empty() || (from == base && read.first_offset != base) {
                return Err(io::Error::new(
                    io::ErrorKind::NotFound,
                    format!("{} no longer has batches {base}..{end}", self.name),
                ));
            }
            for slice in &read.slices {
                parts.push(slice.to_bytes()?);
            }
            from = read.next_offset;
        }
        Ok(parts)
    }

    /// As [`Self::batches`], for one batch in one buffer.
    ///
    /// # Errors
    /// As [`Self::batches`].
    pub fn batch_bytes(&self, base: Offset, end: Offset) -> io::Result<Bytes> {
        let mut parts = self.batches(base, end)?;
        if let [one] = parts.as_mut_slice() {
            return Ok(std::mem::take(one));
        }
        let mut whole = Vec::with_capacity(parts.iter().map(Bytes::len).sum());
        parts.iter().for_each(|part| whole.extend_from_slice(part));
        Ok(whole.into())
    }

    /// Whether this node leads, and no other has since `epoch` began.
    #[must_use]
    pub fn leads_in_epoch(&self, epoch: LeaderEpoch) -> bool {
        let state = self.state.lock_unless(|| !self.is_leader());
        state.is_some_and(|state| self.is_leader() && state.epoch == epoch)
    }
}
