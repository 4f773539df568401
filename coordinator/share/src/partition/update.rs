//! Builds the state updates of a share partition, and applies the outcome of writing them.
//!
//! At most one update is in flight, so that an old update cannot overwrite a newer one.

use ottla_protocol::model::{MonoTime, Now};

use super::{NextState, RecordState, SharePartition, wall_time};
use crate::{StateBatch, delivery};

/// A state change to persist at the share coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    pub number: u64,
    pub start: i64,
    /// The number of done records after the start offset.
    pub done: i32,
    pub batches: Vec<StateBatch>,
}

impl RecordState {
    /// The end of the backoff, with a pending acknowledgement applied.
    pub(super) const fn due(&self) -> Option<MonoTime> {
        match self {
            Self::Backoff { due, .. }
            | Self::Acknowledging { to: NextState::Backoff { due, .. }, .. } => Some(*due),
            _ => None,
        }
    }

    /// The stored form of this state, with a pending acknowledgement applied. Locks are not stored: a new
    /// leader redelivers locked records.
    const fn stored(&self) -> (i8, i16) {
        match self {
            Self::Available { deliveries } | Self::Backoff { deliveries, .. } => {
                (delivery::AVAILABLE, *deliveries)
            }
            Self::Locked(lock) => (delivery::AVAILABLE, lock.deliveries.saturating_sub(1)),
            Self::Archiving { deliveries } => (delivery::ARCHIVING, *deliveries),
            Self::Done => delivery::DONE,
            Self::Acknowledging { to, .. } => match to {
                NextState::Available { deliveries } | NextState::Backoff { deliveries, .. } => {
                    (delivery::AVAILABLE, *deliveries)
                }
                NextState::Archiving { deliveries } => (delivery::ARCHIVING, *deliveries),
                NextState::Done => delivery::DONE,
            },
        }
    }
}

impl SharePartition {
    /// Takes the pending changes; `None` if there are none or an update is in flight.
    pub fn take_update(&mut self, now: Now) -> Option<Update> {
        if self.writing.is_some() || (self.changed.is_empty() && !self.start_changed) {
            return None;
        }
        let is_open = |entry: &RecordState| !delivery::is_final(entry.stored().0);
        let open = self.states.iter().find(|(_, _, entry)| is_open(entry));
        let start = open.map_or(self.end, |(first, ..)| first);
        let changed = std::mem::take(&mut self.changed);
        let mut batches: Vec<StateBatch> = Vec::new();
        for (first, last, ()) in changed.iter() {
            for (first, last, entry) in self.states.within(first.max(start), last) {
                let (state, deliveries) = entry.stored();
                let due = entry.due().map(|due| wall_time(due, now));
                let next = StateBatch { first, last, state, deliveries, due };
                match batches.last_mut() {
                    Some(previous)
                        if previous.last + 1 == first
                            && (previous.state, previous.deliveries, previous.due)
                                == (state, deliveries, due) =>
                    {
                        previous.last = last;
                    }
                    _ => batches.push(next),
                }
            }
        }
        let done = self.states.within(start, i64::MAX).filter(|(_, _, entry)| !is_open(entry));
        let done: i64 = done.map(|(first, last, _)| last - first + 1).sum();
        let number = self.next_update;
        self.next_update += 1;
        self.start_changed = false;
        self.writing = Some(number);
        Some(Update { number, start, done: i32::try_from(done).unwrap_or(i32::MAX), batches })
    }

    /// Forces an update although nothing changed, and returns its number. The coordinator rejects it if the
    /// group was reset or deleted since this state was loaded.
    pub fn force_update(&mut self) -> u64 {
        self.start_changed = true;
        self.next_update
    }

    /// Completes the in-flight update. On success its acknowledgements take effect. On failure the members
    /// hold the records again, and the next update carries the full state, because the coordinator may or may
    /// not have stored the failed one.
    pub fn complete_write(&mut self, succeeded: bool) {
        let Some(number) = self.writing.take() else { return };
        let settled = self.states.iter().filter_map(|(first, last, entry)| match entry {
            RecordState::Acknowledging { lock, to, update } if *update <= number => {
                let state =
                    if succeeded { (*to).into() } else { RecordState::Locked(lock.clone()) };
                Some((first, last, state))
            }
            _ => None,
        });
        let settled: Vec<_> = settled.collect();
        for (first, last, state) in settled {
            self.states.set(first, last, state);
        }
        if !succeeded {
            self.start_changed = true;
            self.changed.set(self.start, self.end - 1, ());
        }
        let start_changed = self.start_changed;
        self.advance_start();
        // The update already carried the new start offset.
        self.start_changed = start_changed;
    }

    /// Whether all changes are persisted.
    #[must_use]
    pub fn is_written(&self) -> bool {
        self.writing.is_none() && self.changed.is_empty() && !self.start_changed
    }
}
