//! Counts deliveries: the step between acquiring records and sending them to the member.
//!
//! Defines when a delivery counts against `share.delivery.count.limit`, and keeps a record's last delivery
//! apart from other records.
//!
//! Invariant: a record whose response was never sent keeps its delivery count.

use ottla_protocol::model::MonoTime;

use super::{Acquired, Limits, RecordLock, RecordState, SharePartition};

impl SharePartition {
    /// Counts the delivery of acquired records and restarts their locks: the response is about to be sent.
    /// Returns false if the member has lost any of them meanwhile; then none may be sent.
    pub fn deliver(
        &mut self,
        now: MonoTime,
        member: &str,
        acquired: &[Acquired],
        limits: &Limits,
    ) -> bool {
        let undelivered = self.undelivered(member, acquired);
        let held: i64 = undelivered.iter().map(|(first, last, _)| last - first + 1).sum();
        if held != acquired.iter().map(|range| range.last - range.first + 1).sum::<i64>() {
            self.withdraw(member, acquired);
            return false;
        }
        let until = now.plus(limits.lock);
        for (first, last, lock) in undelivered {
            self.states.set(
                first,
                last,
                RecordState::Locked(RecordLock { until, is_delivered: true, ..lock }),
            );
        }
        true
    }

    /// Frees acquired records that will not be sent.
    pub fn withdraw(&mut self, member: &str, acquired: &[Acquired]) {
        for (first, last, lock) in self.undelivered(member, acquired) {
            // Locks are not stored, so there is nothing to write.
            self.states.set(
                first,
                last,
                RecordState::Available { deliveries: lock.deliveries - 1 },
            );
        }
    }

    /// Whether the member gets no records until it has acknowledged those that it holds: one of them, or the
    /// next free one, is on its last delivery. A client that prefetches would otherwise hold both, and a
    /// record that crashes it would use up the other's last delivery.
    #[must_use]
    pub fn must_acknowledge_first(&self, member: &str, limits: &Limits) -> bool {
        let Some(most) = self.locks_of(member).map(|lock| lock.deliveries).max() else {
            return false;
        };
        let next_available = self.states.iter().find_map(|(_, _, state)| match state {
            RecordState::Available { deliveries } => Some(*deliveries),
            _ => None,
        });
        limits.is_last_delivery_next(most - 1)
            || next_available.is_some_and(|deliveries| limits.is_last_delivery_next(deliveries))
    }

    pub(super) fn locks_of(&self, member: &str) -> impl Iterator<Item = &RecordLock> {
        self.states.iter().filter_map(move |(_, _, state)| match state {
            RecordState::Locked(lock) if *lock.member == *member => Some(lock),
            _ => None,
        })
    }

    /// The parts of these ranges that are still locked for the member and not delivered.
    fn undelivered(&self, member: &str, acquired: &[Acquired]) -> Vec<(i64, i64, RecordLock)> {
        let mut found = Vec::new();
        for range in acquired {
            for (first, last, state) in self.states.within(range.first, range.last) {
                if let RecordState::Locked(lock) = state
                    && *lock.member == *member
                    && lock.deliveries == range.deliveries
                    && !lock.is_delivered
                {
                    found.push((first, last, lock.clone()));
                }
            }
        }
        found
    }
}
