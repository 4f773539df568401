//! The share coordinator: what is kept of the share partitions of one partition of `__share_group_state`.
//!
//! Owns: their state as leaders write it, who may write, and when a record says all of it again. Never: who
//! has a record; leaders decide that. Behaviour: Kafka's `ShareCoordinatorShard`.
//! Invariant: a leader that was followed by another writes nothing any more, nor does one whose group has
//! begun anew elsewhere.

mod record;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use ottla_coordinator::shard::{Effects, ReplayRecord, ReplyToken, Shard, TransactionMarker};
use ottla_protocol::model::{MonoTime, Now, Timestamp, Uuid, kafka_uuid_text};
use thiserror::Error;

pub use record::{RecordError, StateKey, StateRecord};

use crate::{Spans, StateBatch, delivery};

/// Stands for an offset or epoch that nobody has given.
pub const UNKNOWN: i32 = -1;

/// How many partitions are written anew in one step.
const RENEWED_AT_ONCE: usize = 500;

/// One partition of a topic as one group reads it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SharePartitionKey {
    pub group: Arc<str>,
    pub topic: Uuid,
    pub partition: i32,
}

impl SharePartitionKey {
    /// By what its coordinator is looked up (`SharePartitionKey.asCoordinatorKey`).
    #[must_use]
    pub fn text(&self) -> String {
        format!("{}:{}:{}", self.group, kafka_uuid_text(self.topic), self.partition)
    }
}

/// What is kept of a share partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Kept {
    /// Counts the records that say everything.
    pub snapshot_epoch: i32,
    /// Grows when the group begins anew elsewhere.
    pub state_epoch: i32,
    /// Of the leader that wrote last; [`UNKNOWN`] until a leader has read the state.
    pub leader_epoch: i32,
    /// -1 where the group has not begun.
    pub start: i64,
    /// How many records behind the start are done; -1 if that is not known.
    pub done: i32,
    pub created: Timestamp,
    pub written: Timestamp,
    batches: Spans<(i8, i16)>,
}

impl Kept {
    #[must_use]
    pub fn batches(&self) -> Vec<StateBatch> {
        let batches = self.batches.iter().map(|(first, last, (state, deliveries))| StateBatch {
            first,
            last,
            state: *state,
            deliveries: *deliveries,
        });
        batches.collect()
    }

    fn merge(&mut self, write: &Write) {
        self.leader_epoch = self.leader_epoch.max(write.leader_epoch);
        if write.start != i64::from(UNKNOWN) {
            self.start = write.start;
        }
        self.done = write.done;
        for of in &write.batches {
            self.batches.set(of.first, of.last, (of.state, of.deliveries));
        }
        if self.start > 0 {
            self.batches.clear(0, self.start - 1);
        }
        // What is done at the start needs no words.
        while let Some((first, last, (state, _))) = self.batches.first()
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

/// What a leader has decided.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// -1 where it has not changed.
    pub start: i64,
    pub done: i32,
    pub batches: Vec<StateBatch>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// The group begins here, be it anew.
    Initialize {
        token: ReplyToken,
        key: SharePartitionKey,
        state_epoch: i32,
        start: i64,
    },
    /// A leader takes over.
    Read {
        token: ReplyToken,
        key: SharePartitionKey,
        leader_epoch: i32,
    },
    Write {
        token: ReplyToken,
        key: SharePartitionKey,
        write: Write,
    },
    /// Somebody wants to know.
    Summarize {
        token: ReplyToken,
        key: SharePartitionKey,
    },
    Delete {
        token: ReplyToken,
        key: SharePartitionKey,
    },
    /// A topic is gone from the cluster.
    TopicDeleted(Uuid),
    /// Says everything again that was not said in this round yet: then nobody needs older records. Rounds
    /// grow.
    Renew {
        token: ReplyToken,
        round: u64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// Where nothing is kept there is `None`.
    Kept(Result<Option<Kept>, StateError>),
    /// Whether everything was said again.
    Renewed { all: bool },
}

/// Why a coordinator refuses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum StateError {
    #[error("another leader has taken over the partition")]
    FencedLeaderEpoch,
    #[error("the group has begun anew elsewhere in the partition")]
    FencedStateEpoch,
    #[error("the group does not read the partition, or no longer")]
    Uninitialized,
    #[error("a partition has no negative number")]
    InvalidRequest,
}

/// See [`Shard`] for what it may rely on.
#[derive(Clone, Debug)]
pub struct StateShard {
    kept: BTreeMap<SharePartitionKey, Tracked>,
    /// After so many updates everything is said again.
    updates_max: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Tracked {
    kept: Kept,
    /// Since everything was said.
    updates: u32,
    /// Of [`Input::Renew`].
    round: u64,
}

impl StateShard {
    /// `updates_max` is `share.coordinator.snapshot.update.records.per.snapshot`.
    #[must_use]
    pub const fn new(updates_max: u32) -> Self {
        Self { kept: BTreeMap::new(), updates_max }
    }

    /// How many share partitions there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.kept.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    fn answer(&mut self, now: Now, input: Input, effects: &mut StateEffects) {
        let (token, kept) = match input {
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
            Input::Summarize { token, key } => {
                (token, Ok(self.kept.get(&key).map(|of| of.kept.clone())))
            }
            Input::Delete { token, key } => {
                if self.kept.remove(&key).is_some() {
                    effects.records.push(StateRecord::tombstone(&key));
                }
                (token, Ok(None))
            }
            Input::TopicDeleted(topic) => {
                let gone = self.kept.keys().filter(|key| key.topic == topic);
                for key in gone.cloned().collect::<Vec<_>>() {
                    self.kept.remove(&key);
                    effects.records.push(StateRecord::tombstone(&key));
                }
                return;
            }
            Input::Renew { token, round } => {
                let all = self.renew(now, round, effects);
                return effects.reply(token, Reply::Renewed { all });
            }
        };
        effects.reply(token, Reply::Kept(kept));
    }

    fn initialize(
        &mut self,
        now: Now,
        key: SharePartitionKey,
        (state_epoch, start): (i32, i64),
        effects: &mut StateEffects,
    ) -> Result<Option<Kept>, StateError> {
        if key.partition < 0 {
            return Err(StateError::InvalidRequest);
        }
        let before = self.kept.get(&key).map(|of| &of.kept);
        match before {
            Some(before) if before.state_epoch > state_epoch => {
                return Err(StateError::FencedStateEpoch);
            }
            // Said twice. Once somebody has read there, only the group can tell whether it is its own.
            Some(before) if before.state_epoch == state_epoch => {
                let is_untouched = before.start == start && before.batches.is_empty();
                let kept = is_untouched.then(|| before.clone());
                return kept.map(Some).ok_or(StateError::FencedStateEpoch);
            }
            _ => {}
        }
        let kept = Kept {
            snapshot_epoch: before.map_or(0, |before| before.snapshot_epoch.wrapping_add(1)),
            state_epoch,
            leader_epoch: before.map_or(UNKNOWN, |before| before.leader_epoch),
            start,
            done: if start >= 0 { 0 } else { UNKNOWN },
            created: now.wall,
            written: now.wall,
            batches: Spans::default(),
        };
        effects.records.push(StateRecord::snapshot(&key, &kept));
        self.kept.insert(key, Tracked { kept: kept.clone(), updates: 0, round: 0 });
        Ok(Some(kept))
    }

    fn read(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        leader_epoch: i32,
        effects: &mut StateEffects,
    ) -> Result<Option<Kept>, StateError> {
        let Some(tracked) = self.kept.get(key) else { return Ok(None) };
        let known = tracked.kept.leader_epoch;
        if known > leader_epoch && leader_epoch >= 0 {
            return Err(StateError::FencedLeaderEpoch);
        }
        if leader_epoch > known {
            // From now on the leader before writes nothing.
            let Kept { state_epoch, done, .. } = tracked.kept;
            let start = i64::from(UNKNOWN);
            let write = Write { state_epoch, leader_epoch, start, done, batches: Vec::new() };
            return self.write(now, key, write, effects);
        }
        Ok(Some(tracked.kept.clone()))
    }

    /// A leader reads a state before it writes to it. One that has not read this state holds that of a
    /// deleted group of the same name, whose state epoch may well be the same.
    fn check_was_read(&self, key: &SharePartitionKey) -> Result<(), StateError> {
        let is_unread = self.kept.get(key).is_some_and(|of| of.kept.leader_epoch == UNKNOWN);
        if is_unread { Err(StateError::FencedStateEpoch) } else { Ok(()) }
    }

    fn write(
        &mut self,
        now: Now,
        key: &SharePartitionKey,
        write: Write,
        effects: &mut StateEffects,
    ) -> Result<Option<Kept>, StateError> {
        let tracked = self.kept.get_mut(key).ok_or(StateError::Uninitialized)?;
        if tracked.kept.leader_epoch > write.leader_epoch {
            return Err(StateError::FencedLeaderEpoch);
        }
        if tracked.kept.state_epoch != write.state_epoch {
            return Err(StateError::FencedStateEpoch);
        }
        tracked.kept.merge(&write);
        tracked.kept.written = now.wall;
        if tracked.updates >= self.updates_max {
            tracked.renew(now);
            effects.records.push(StateRecord::snapshot(key, &tracked.kept));
        } else {
            tracked.updates += 1;
            effects.records.push(StateRecord::update(key, tracked.kept.snapshot_epoch, &write));
        }
        Ok(Some(tracked.kept.clone()))
    }

    fn renew(&mut self, now: Now, round: u64, effects: &mut StateEffects) -> bool {
        let old = self.kept.iter_mut().filter(|(_, of)| of.round < round);
        for (renewed, (key, tracked)) in old.enumerate() {
            if renewed == RENEWED_AT_ONCE {
                return false;
            }
            tracked.renew(now);
            tracked.round = round;
            effects.records.push(StateRecord::snapshot(key, &tracked.kept));
        }
        true
    }

    fn apply(&mut self, record: StateRecord) {
        match record {
            StateRecord::Snapshot(key, Some(kept)) => {
                self.kept.insert(key, Tracked { kept, updates: 0, round: 0 });
            }
            StateRecord::Snapshot(key, None) => {
                self.kept.remove(&key);
            }
            StateRecord::Update(key, snapshot_epoch, write) => {
                // One that outlived what it changes says nothing.
                if let Some(tracked) = self.kept.get_mut(&key)
                    && tracked.kept.snapshot_epoch == snapshot_epoch
                {
                    tracked.kept.merge(&write);
                    tracked.updates += 1;
                }
            }
            StateRecord::Other => {}
        }
    }
}

impl Tracked {
    fn renew(&mut self, now: Now) {
        self.kept.snapshot_epoch = self.kept.snapshot_epoch.wrapping_add(1);
        self.kept.created = now.wall;
        self.kept.written = now.wall;
        self.updates = 0;
    }
}

type StateEffects = Effects<Reply, Infallible>;

impl Shard for StateShard {
    type Input = Input;
    type Reply = Reply;
    type Order = Infallible;
    type Damage = RecordError;

    fn replay(&mut self, record: ReplayRecord<'_>) -> Result<(), RecordError> {
        self.apply(StateRecord::decode(record.key, record.value)?);
        Ok(())
    }

    fn replay_marker(&mut self, _marker: TransactionMarker) {}

    fn finish_load(&mut self, _now: Now) -> StateEffects {
        Effects::default()
    }

    fn step(&mut self, now: Now, input: Input) -> StateEffects {
        let mut effects = Effects::default();
        self.answer(now, input, &mut effects);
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

    // A leader that began with what another one has changed would give records out that are done.
    fn shows_state(input: &Input) -> bool {
        matches!(input, Input::Read { .. } | Input::Summarize { .. })
    }
}

#[cfg(test)]
mod tests;
