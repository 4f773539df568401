//! What has to be kept of a share partition.
//!
//! Owns: what an update says, and what becomes of records once it is written, or is not. Never: two updates
//! at a time, so that an old one cannot undo a new one.

use super::{Done, Settled, SharePartition, State};
use crate::{StateBatch, delivery};

/// Something to write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    pub number: u64,
    pub start: i64,
    /// How many records behind the start are done.
    pub done: i32,
    pub batches: Vec<StateBatch>,
}

impl State {
    /// As it is kept once what is under way is written. Who has a record is not kept: a new leader gives it
    /// to somebody again.
    const fn kept(&self) -> (i8, i16) {
        match self {
            Self::Free { deliveries } => (delivery::AVAILABLE, *deliveries),
            Self::Locked(hold) => (delivery::AVAILABLE, hold.deliveries.saturating_sub(1)),
            Self::Dying { deliveries } => (delivery::ARCHIVING, *deliveries),
            Self::Done(done) => done.kept(),
            Self::Settling { to, .. } => match to {
                Settled::Free { deliveries } => (delivery::AVAILABLE, *deliveries),
                Settled::Dying { deliveries } => (delivery::ARCHIVING, *deliveries),
                Settled::Done(done) => done.kept(),
            },
        }
    }
}

impl Done {
    const fn kept(self) -> (i8, i16) {
        let state = if self.accepted { delivery::ACKNOWLEDGED } else { delivery::ARCHIVED };
        (state, self.deliveries)
    }
}

impl SharePartition {
    /// What has changed; `None` if nothing has, or the last update is not written yet.
    pub fn update(&mut self) -> Option<Update> {
        if self.writing.is_some() || (self.changed.is_empty() && !self.start_changed) {
            return None;
        }
        let is_open = |of: &State| !delivery::is_final(of.kept().0);
        let open = self.states.iter().find(|(_, _, of)| is_open(of));
        let start = open.map_or(self.end, |(first, ..)| first);
        let changed = std::mem::take(&mut self.changed);
        let mut batches: Vec<StateBatch> = Vec::new();
        for (first, last, ()) in changed.iter() {
            for (first, last, of) in self.states.within(first.max(start), last) {
                let (state, deliveries) = of.kept();
                let next = StateBatch { first, last, state, deliveries };
                match batches.last_mut() {
                    Some(before)
                        if before.last + 1 == first
                            && (before.state, before.deliveries) == (state, deliveries) =>
                    {
                        before.last = last;
                    }
                    _ => batches.push(next),
                }
            }
        }
        let done = self.states.within(start, i64::MAX).filter(|(_, _, of)| !is_open(of));
        let done: i64 = done.map(|(first, last, _)| last - first + 1).sum();
        let number = self.next_update;
        self.next_update += 1;
        self.start_changed = false;
        self.writing = Some(number);
        Some(Update { number, start, done: i32::try_from(done).unwrap_or(i32::MAX), batches })
    }

    /// Has an update written although nothing changed, and returns its number. The coordinator refuses it if
    /// the group was moved or deleted since this state was loaded.
    pub fn force_update(&mut self) -> u64 {
        self.start_changed = true;
        self.next_update
    }

    /// The update is written: what members said counts. Without that the records are theirs again, and
    /// the next one says everything: the coordinator may have this one all the same, and with its start have
    /// let go of what it knew of the records before.
    pub fn wrote(&mut self, succeeded: bool) {
        let Some(number) = self.writing.take() else { return };
        let settled = self.states.iter().filter_map(|(first, last, of)| match of {
            State::Settling { hold, to, update } if *update <= number => {
                let state = if succeeded { (*to).into() } else { State::Locked(hold.clone()) };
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
        self.advance();
        // The update has said so already.
        self.start_changed = start_changed;
    }

    /// Whether everything that has happened is written.
    #[must_use]
    pub fn is_written(&self) -> bool {
        self.writing.is_none() && self.changed.is_empty() && !self.start_changed
    }
}
