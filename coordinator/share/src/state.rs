//! The share coordinator's state machine for one partition of `__share_group_state`.
//!
//! Stores the share partition state that leaders write, fences stale writers and decides when to write a
//! snapshot. Leaders, not this module, track which member holds a record. Follows Kafka's
//! `ShareCoordinatorShard`.
//!
//! Invariants: a leader cannot write after a newer leader has taken over, or after the group's offsets were
//! reset. A done record stays done until such a reset, because a write that timed out may arrive after later
//! ones.

mod record;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use ottla_coordinator::heap_size::{HeapSize as _, Sizes, slot_bytes};
use ottla_coordinator::shard::{
    Effects, MemoryDemand, ReplayRecord, ReplyToken, Shard, TransactionMarker,
};
use ottla_protocol::model::{MonoTime, Now, Timestamp, Uuid, kafka_uuid_text};
use thiserror::Error;

pub use record::{RecordError, StateKey, StateRecord};

use crate::{RangeMap, StateBatch, delivery};

/// The value of an unset offset or epoch.
pub const UNKNOWN: i32 = -1;

/// The maximum number of snapshots written in one step.
const SNAPSHOTS_PER_STEP: usize = 500;

/// One partition of a topic as one group reads it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SharePartitionKey {
    pub group: Arc<str>,
    pub topic: Uuid,
    pub partition: i32,
}

impl SharePartitionKey {
    /// The key that selects the coordinator (`SharePartitionKey.asCoordinatorKey`).
    #[must_use]
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group, kafka_uuid_text(self.topic), self.partition)
    }
}

/// The persisted state of a share partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredState {
    /// Incremented with each snapshot.
    pub snapshot_epoch: i32,
    /// Increases when the state is reinitialized.
    pub state_epoch: i32,
    /// The epoch of the leader that wrote last; [`UNKNOWN`] until a leader has read the state.
    pub leader_epoch: i32,
    /// The start offset; -1 if the group has none yet.
    pub start: i64,
    /// The number of done records after the start offset; -1 if unknown.
    pub done: i32,
    pub created: Timestamp,
    pub written: Timestamp,
    batches: RangeMap<(i8, i16, Option<Timestamp>)>,
}

impl StoredState {
    #[must_use]
    pub fn batches(&self) -> Vec<StateBatch> {
        let batches = self.batches.iter().map(|(first, last, (state, deliveries, due))| {
            StateBatch { due: *due, first, last, state: *state, deliveries: *deliveries }
        });
        batches.collect()
    }

    /// Done records are stored in one form, also if an older leader or snapshot tells them apart.
    fn insert(&mut self, batch: &StateBatch) {
        let is_done = delivery::is_final(batch.state);
        let (state, deliveries) =
            if is_done { delivery::DONE } else { (batch.state, batch.deliveries) };
        let done = self.done_ranges(batch.first, batch.last);
        self.batches.set(batch.first, batch.last, (state, deliveries, batch.due));
        for (first, last) in done {
            self.batches.set(first, last, (delivery::DONE.0, delivery::DONE.1, None));
        }
    }

    fn done_ranges(&self, first: i64, last: i64) -> Vec<(i64, i64)> {
        let ranges = self.batches.within(first, last);
        let done = ranges.filter(|(_, _, (state, ..))| delivery::is_final(*state));
        done.map(|(first, last, _)| (first, last)).collect()
    }

    fn merge(&mut self, write: &StateWrite) {
        self.leader_epoch = self.leader_epoch.max(write.leader_epoch);
        // A write's count begins at its own start offset.
        if write.start == i64::from(UNKNOWN) || write.start >= self.start {
            self.done = write.done;
        }
        self.start = self.start.max(write.start);
        for batch in &write.batches {
            self.insert(batch);
        }
        if self.start > 0 {
            self.batches.clear(0, self.start - 1);
        }
        // Advance the start offset instead of storing leading done ranges.
        while let Some((first, last, (state, ..))) = self.batches.first()
            && first <= self.start
            && delivery::is_final(*state)
        {
            self.batches.clear(first, last);
            self.start = last + 1;
            if self.done > 0 {
                let records = i32::try_from(last - first + 1).unwrap_or(i32::MAX);
                self.done = self.done.saturating_sub(records).max(0);
            }
        }
    }
}

/// A state update from a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateWrite {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// The new start offset; -1 if unchanged.
    pub start: i64,
    pub done: i32,
    pub batches: Vec<StateBatch>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// Initializes or resets the state with this start offset.
    Initialize {
        token: ReplyToken,
        key: SharePartitionKey,
        state_epoch: i32,
        start: i64,
    },
    /// A new leader reads the state and fences earlier leaders.
    Read {
        token: ReplyToken,
        key: SharePartitionKey,
        leader_epoch: i32,
    },
    Write {
        token: ReplyToken,
        key: SharePartitionKey,
        write: StateWrite,
    },
    /// Reads the state without fencing.
    ReadSummary {
        token: ReplyToken,
        key: SharePartitionKey,
    },
    Delete {
        token: ReplyToken,
        key: SharePartitionKey,
    },
    /// A topic was deleted.
    TopicDeleted(Uuid),
    /// Snapshots the share partitions that have no snapshot in this round yet, so that older records can be
    /// deleted. Round numbers must increase.
    SnapshotAll {
        token: ReplyToken,
        round: u64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// `None` if no state is stored.
    State(Result<Option<StoredState>, StateError>),
    /// Whether all share partitions have a snapshot in this round.
    Snapshotted { all: bool },
}

/// The reason why the share coordinator rejects a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum StateError {
    #[error("another leader has taken over the partition")]
    FencedLeaderEpoch,
    #[error("the share partition was reinitialized with another state epoch")]
    FencedStateEpoch,
    #[error("the share partition is not initialized, or was deleted")]
    Uninitialized,
    #[error("the partition index must not be negative")]
    InvalidRequest,
}

/// The share coordinator's shard. See [`Shard`] for the runtime's guarantees.
#[derive(Clone, Debug)]
pub struct StateShard {
    partitions: BTreeMap<SharePartitionKey, Entry>,
    sizes: Sizes<SharePartitionKey>,
    /// The number of updates after which a snapshot is written.
    updates_max: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    state: StoredState,
    /// The number of updates since the last snapshot.
    updates: u32,
    /// The last round of [`Input::SnapshotAll`] that wrote a snapshot.
    round: u64,
}

impl StateShard {
    /// `updates_max` is `share.coordinator.snapshot.update.records.per.snapshot`.
    #[must_use]
    pub const fn new(updates_max: u32) -> Self {
        Self { partitions: BTreeMap::new(), sizes: Sizes::EMPTY, updates_max }
    }

    /// How many share partitions there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    fn handle(&mut self, now: Now, input: Input, effects: &mut StateEffects) {
        let (token, state) = match input {
            Input::Initialize { token, key, state_epoch, start } => {
                (token, self.initialize(now, key, (state_epoch, start), effects))
            }
            Input::Read { token, key, leader_epoch } => {
                (token, self.read(now, &key, leader_epoch, effects))
            }
            Input::Write { token, key, write } => {
                let checked = self.check_was_read(&key);
                (token, checked.and_then(|()| self.write(now, &key, write, effects)))
            }
            Input::ReadSummary { token, key } => {
                (token, Ok(self.partitions.get(&key).map(|entry| entry.state.clone())))
            }
            Input::Delete { token, key } => {
                if self.partitions.remove(&key).is_some() {
                    self.sizes.set(&key, None);
                    effects.records.push(StateRecord::tombstone(&key));
                }
                (token, Ok(None))
            }
            Input::TopicDeleted(topic) => {
                let deleted = self.partitions.keys().filter(|key| key.topic == topic);
                for key in deleted.cloned().collect::<Vec<_>>() {
                    self.partitions.remove(&key);
                    self.sizes.set(&key, None);
                    effects.records.push(StateRecord::tombstone(&key));
                }
                return;
            }
            Input::SnapshotAll { token, round } => {
                let all = self.snapshot_all(now, round, effects);
                return effects.reply(token, Reply::Snapshotted { all });
            }
        };
        effects.reply(token, Reply::State(state));
    }

    fn initialize(
        &mut self,
        now: Now,
        key: SharePartitionKey,
        (state_epoch, start): (i32, i64),
        effects: &mut StateEffects,
    ) -> Result<Option<StoredState>, StateError> {
        if key.partition < 0 {
            return Err(StateError::InvalidRequest);
        }
        let previous = self.partitions.get(&key).map(|entry| &entry.state);
        match previous {
            Some(previous) if previous.state_epoch > state_epoch => {
                return Err(StateError::FencedStateEpoch);
            }
            // A duplicate request. Once the state has been used, only the group can tell whether the state is
            // its own.
            Some(previous) if previous.state_epoch == state_epoch => {
                let is_untouched = previous.start == start && previous.batches.is_empty();
                let state = is_untouched.then(|| previous.clone());
                return state.map(Some).ok_or(StateError::FencedStateEpoch);
            }
            _ => {}
        }
        let state = StoredState {
            snapshot_epoch: previous.map_or(0, |previous| previous.snapshot_epoch.wrapping_add(1)),
            state_epoch,
            leader_epoch: previous.map_or(UNKNOWN, |previous| previous.leader_epoch),
            start,
            done: if start >= 0 { 0 } else { UNKNOWN },
            created: now.wall,
            written: now.wall,
            batches: RangeMap::default(),
        };
        effects.records.push(StateRecord::snapshot(&key, &state));
        self.sizes.set(&key, Some(entry_bytes(&key, &state.batches)));
        self.partitions.insert(key, Entry { state: state.clone(), updates: 0, round: 0 });
        Ok(Some(state))
    }

    fn read(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        leader_epoch: i32,
        effects: &mut StateEffects,
    ) -> Result<Option<StoredState>, StateError> {
        let Some(entry) = self.partitions.get(key) else { return Ok(None) };
        let known = entry.state.leader_epoch;
        if known > leader_epoch && leader_epoch >= 0 {
            return Err(StateError::FencedLeaderEpoch);
        }
        if leader_epoch > known {
            // Persist the new epoch to fence the previous leader.
            let StoredState { state_epoch, done, .. } = entry.state;
            let start = i64::from(UNKNOWN);
            let write = StateWrite { state_epoch, leader_epoch, start, done, batches: Vec::new() };
            return self.write(now, key, write, effects);
        }
        Ok(Some(entry.state.clone()))
    }

    /// A leader reads a state before it writes. A writer that has not read this state holds the state of a
    /// deleted group of the same name, possibly with the same state epoch.
    fn check_was_read(&self, key: &SharePartitionKey) -> Result<(), StateError> {
        let is_unread =
            self.partitions.get(key).is_some_and(|entry| entry.state.leader_epoch == UNKNOWN);
        if is_unread { Err(StateError::FencedStateEpoch) } else { Ok(()) }
    }

    fn write(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        write: StateWrite,
        effects: &mut StateEffects,
    ) -> Result<Option<StoredState>, StateError> {
        let entry = self.partitions.get_mut(key).ok_or(StateError::Uninitialized)?;
        if entry.state.leader_epoch > write.leader_epoch {
            return Err(StateError::FencedLeaderEpoch);
        }
        if entry.state.state_epoch != write.state_epoch {
            return Err(StateError::FencedStateEpoch);
        }
        entry.state.merge(&write);
        entry.state.written = now.wall;
        self.sizes.set(key, Some(entry_bytes(key, &entry.state.batches)));
        if entry.updates >= self.updates_max {
            entry.begin_snapshot(now);
            effects.records.push(StateRecord::snapshot(key, &entry.state));
        } else {
            entry.updates += 1;
            effects.records.push(StateRecord::update(key, entry.state.snapshot_epoch, &write));
        }
        Ok(Some(entry.state.clone()))
    }

    fn snapshot_all(&mut self, now: Now, round: u64, effects: &mut StateEffects) -> bool {
        let old = self.partitions.iter_mut().filter(|(_, entry)| entry.round < round);
        for (count, (key, tracked)) in old.enumerate() {
            if count == SNAPSHOTS_PER_STEP {
                return false;
            }
            tracked.begin_snapshot(now);
            tracked.round = round;
            effects.records.push(StateRecord::snapshot(key, &tracked.state));
        }
        true
    }

    fn apply(&mut self, record: StateRecord) {
        match record {
            StateRecord::Snapshot(key, Some(state)) => {
                self.partitions.insert(key, Entry { state, updates: 0, round: 0 });
            }
            StateRecord::Snapshot(key, None) => {
                self.partitions.remove(&key);
            }
            StateRecord::Update(key, snapshot_epoch, write) => {
                // Ignore an update whose snapshot was replaced or deleted.
                if let Some(entry) = self.partitions.get_mut(&key)
                    && entry.state.snapshot_epoch == snapshot_epoch
                {
                    entry.state.merge(&write);
                    entry.updates += 1;
                }
            }
            StateRecord::Other => {}
        }
    }
}

impl Entry {
    fn begin_snapshot(&mut self, now: Now) {
        self.state.snapshot_epoch = self.state.snapshot_epoch.wrapping_add(1);
        self.state.created = now.wall;
        self.state.written = now.wall;
        self.updates = 0;
    }
}

fn entry_bytes(key: &SharePartitionKey, batches: &RangeMap<(i8, i16, Option<Timestamp>)>) -> usize {
    slot_bytes::<SharePartitionKey, Entry>() + key.group.heap_bytes() + batches.heap_bytes()
}

type StateEffects = Effects<Reply, Infallible>;

impl Shard for StateShard {
    type Input = Input;
    type Reply = Reply;
    type Action = Infallible;
    type DecodeError = RecordError;

    fn replay(&mut self, record: ReplayRecord<'_>) -> Result<(), RecordError> {
        self.apply(StateRecord::decode(record.key, record.value)?);
        Ok(())
    }

    fn replay_marker(&mut self, _marker: TransactionMarker) {}

    fn finish_load(&mut self, _now: Now) -> StateEffects {
        for (key, entry) in &self.partitions {
            self.sizes.set(key, Some(entry_bytes(key, &entry.state.batches)));
        }
        Effects::default()
    }

    fn step(&mut self, now: Now, input: Input) -> StateEffects {
        let mut effects = Effects::default();
        self.handle(now, input, &mut effects);
        effects
    }

    fn tick(&mut self, _now: Now) -> StateEffects {
        Effects::default()
    }

    fn deadline(&self) -> Option<MonoTime> {
        None
    }

    fn unload(self) -> StateEffects {
        Effects::default()
    }

    fn memory_bytes(&self) -> usize {
        self.sizes.total()
    }

    /// The group's own coordinator has admitted the group. Acknowledgements are never refused.
    fn memory_demand(&self, input: &Input) -> MemoryDemand {
        match input {
            Input::Initialize { key, .. } if !self.partitions.contains_key(key) => {
                MemoryDemand::Growth(entry_bytes(key, &RangeMap::default()))
            }
            _ => MemoryDemand::None,
        }
    }

    // A leader that started from stale state would redeliver records that are done.
    fn needs_leader_check(input: &Input) -> bool {
        matches!(input, Input::Read { .. } | Input::ReadSummary { .. })
    }
}

#[cfg(test)]
mod tests;
