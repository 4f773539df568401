//! One fetch session: its partitions, the offsets last sent for them, and which of them a fetch must read.
//!
//! A partition is idle once the client has its offsets and all its records. The session keeps a watch on it,
//! and does not read it until the partition, the request for it or the [`SessionView`] changes.
//!
//! Invariant: reading only the due partitions gives the response that reading all of them would.

use std::any::Any;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use indexmap::IndexMap;
use ottla_platform::memory::Reservation;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, Offset, Uuid};
use ottla_replication::partition::{Isolation, WatchGuard};
use ottla_replication::wait::Watch;

/// A partition as a fetch names it: by id from version 13 on, by name before.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PartitionKey {
    pub topic_id: Uuid,
    /// Empty if the request uses topic ids.
    pub topic: Arc<str>,
    pub partition: i32,
}

/// The fetch parameters of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestedPartition {
    pub key: PartitionKey,
    pub offset: Offset,
    pub bytes_max: u32,
    pub leader_epoch: LeaderEpoch,
    pub last_fetched_epoch: LeaderEpoch,
}

/// The offsets of one partition that were last sent to the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SentOffsets {
    high_watermark: Offset,
    log_start: Offset,
}

const NOT_SENT: SentOffsets = SentOffsets { high_watermark: Offset::NONE, log_start: Offset::NONE };

/// The fields of a partition's response that matter to the session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionUpdate {
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub bytes: u64,
    /// An error or a diverging epoch: always sent.
    pub must_send: bool,
    /// The same request gets no records and the same offsets until the partition reports a change.
    pub is_at_end: bool,
}

impl PartitionUpdate {
    const fn offsets(self) -> SentOffsets {
        SentOffsets { high_watermark: self.high_watermark, log_start: self.log_start }
    }
}

/// What a read depends on, apart from the partition and the request for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionView {
    pub peer: SocketAddr,
    pub permissions: Option<Identity>,
    /// How often the broker's topics have changed.
    pub topic_changes: u64,
    pub isolation: Isolation,
    pub version: i16,
    pub replica_id: i32,
    /// A number that the caller raises to have all partitions read periodically.
    pub period: u64,
}

/// Identifies an immutable value. The weak reference prevents reuse of its address.
#[derive(Clone, Debug)]
pub struct Identity(Weak<dyn Any + Send + Sync>);

impl Identity {
    pub fn of(value: &Arc<impl Any + Send + Sync>) -> Self {
        Self(Arc::downgrade(value) as _)
    }
}

impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl Eq for Identity {}

#[derive(Debug)]
struct Entry {
    requested: RequestedPartition,
    sent: SentOffsets,
    watch: Option<WatchGuard>,
}

/// With the map's hash and index, and the partition's record of the watch.
const ENTRY_BYTES: usize = size_of::<(PartitionKey, Entry, [usize; 3])>() + 48;

/// The memory that a session needs for a partition.
pub(super) fn entry_bytes(key: &PartitionKey) -> usize {
    ENTRY_BYTES + key.topic.len()
}

#[derive(Debug)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    uses_ids: bool,
    partitions: IndexMap<PartitionKey, Entry>,
    /// The sums of the partitions' memory and of their `bytes_max`.
    memory: usize,
    bytes_max: u64,
    /// The positions of the partitions that are not idle.
    due: BTreeSet<usize>,
    /// Where the next fetch starts, so that a busy partition does not starve those behind it.
    start: usize,
    watch: Arc<Watch>,
    view: Option<SessionView>,
    /// A waiting fetch keeps this memory in use after the session is closed.
    pub(super) reservation: Reservation,
}

impl FetchSession {
    pub(super) fn new(
        id: i32,
        uses_ids: bool,
        requested: Vec<RequestedPartition>,
        reservation: Reservation,
    ) -> Self {
        let mut session = Self {
            id,
            epoch: 1,
            uses_ids,
            partitions: IndexMap::with_capacity(requested.len()),
            memory: 0,
            bytes_max: 0,
            due: BTreeSet::new(),
            start: 0,
            watch: Watch::for_bytes(1),
            view: None,
            reservation,
        };
        session.update(requested, &[]);
        session
    }

    pub const fn id(&self) -> i32 {
        self.id
    }

    /// The epoch of the next request.
    pub const fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The sum of the partitions' limits.
    pub const fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Fires when any of the partitions has records. [`Self::due_partitions`] restarts it, and a fetch fires
    /// it when it ends.
    pub const fn watch(&self) -> &Arc<Watch> {
        &self.watch
    }

    /// The number of partitions, and their memory.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.partitions.len(), self.memory)
    }

    pub(super) fn advance(&mut self, epoch: i32, uses_ids: bool) -> Result<(), ErrorCode> {
        if epoch != self.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if uses_ids != self.uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        if !self.watch.has_fired() {
            // The previous fetch still waits. End that wait, and watch all partitions again for this one.
            std::mem::replace(&mut self.watch, Watch::for_bytes(1)).fire();
            self.view = None;
        }
        Ok(())
    }

    pub(super) fn update(
        &mut self,
        requested: Vec<RequestedPartition>,
        forgotten: &[PartitionKey],
    ) {
        for requested in requested {
            self.bytes_max += u64::from(requested.bytes_max);
            if let Some((position, _, known)) = self.partitions.get_full_mut(&requested.key) {
                self.bytes_max -= u64::from(known.requested.bytes_max);
                known.requested = requested;
                self.due.insert(position);
            } else {
                self.memory += entry_bytes(&requested.key);
                self.due.insert(self.partitions.len());
                let key = requested.key.clone();
                self.partitions.insert(key, Entry { requested, sent: NOT_SENT, watch: None });
            }
        }
        for key in forgotten {
            let Some((position, _, entry)) = self.partitions.swap_remove_full(key) else {
                continue;
            };
            self.memory -= entry_bytes(key);
            self.bytes_max -= u64::from(entry.requested.bytes_max);
            // The last partition has taken its place, and needs a watch with that position.
            self.due.insert(position);
            self.due.remove(&self.partitions.len());
        }
        if !forgotten.is_empty() {
            self.partitions.shrink_to(2 * self.partitions.len());
        }
    }

    /// The partitions that a fetch must read, in order. Without a view, that is all of them.
    pub fn due_partitions(&mut self, view: Option<SessionView>) -> Vec<RequestedPartition> {
        let count = self.partitions.len();
        self.due.extend(self.watch.restart().into_iter().filter(|position| *position < count));
        if view.is_none() || view != self.view {
            (self.due, self.view) = ((0..count).collect(), view);
        }
        let start = self.start % count.max(1);
        let positions = self.due.range(start..).chain(self.due.range(..start));
        positions.map(|position| self.partitions[*position].requested.clone()).collect()
    }

    /// The watch and the position with which a partition reports its changes.
    pub fn position(&self, key: &PartitionKey) -> Option<(Arc<Watch>, usize)> {
        Some((Arc::clone(&self.watch), self.partitions.get_index_of(key)?))
    }

    /// Keeps the watch on a partition that was just read, which becomes idle if it has nothing to report.
    pub fn keep_watching(
        &mut self,
        position: usize,
        update: PartitionUpdate,
        watch: Option<WatchGuard>,
    ) {
        let Some((_, entry)) = self.partitions.get_index_mut(position) else { return };
        entry.watch = watch;
        if entry.watch.is_some() && update.is_at_end && entry.sent == update.offsets() {
            self.due.remove(&position);
        }
    }

    /// Records a partition's offsets as sent. Returns whether an incremental response must include the
    /// partition.
    pub fn record_response(&mut self, key: &PartitionKey, update: PartitionUpdate) -> bool {
        let Some((position, _, entry)) = self.partitions.get_full_mut(key) else { return true };
        let changed = entry.sent != update.offsets() || update.bytes > 0 || update.must_send;
        // After an error, the next response includes the partition again.
        entry.sent = if update.must_send { NOT_SENT } else { update.offsets() };
        if update.bytes > 0 {
            self.start = position + 1;
        }
        changed
    }
}

#[cfg(test)]
pub(super) mod tests;
