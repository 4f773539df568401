//! The step between acquiring records and sending them to the member.
//!
//! Owns: when a delivery counts against `share.delivery.count.limit`, and keeping a record's last delivery
//! apart from other records. Invariant: a record whose response was never sent keeps its delivery count.

use ottla_protocol::model::MonoTime;

use super::{Acquired, Hold, Limits, SharePartition, State};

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
        if held != acquired.iter().map(|of| of.last - of.first + 1).sum::<i64>() {
            self.withdraw(member, acquired);
            return false;
        }
        let until = now.plus(limits.lock);
        for (first, last, hold) in undelivered {
            self.states.set(first, last, State::Locked(Hold { until, is_delivered: true, ..hold }));
        }
        true
    }

    /// Frees acquired records that will not be sent.
    pub fn withdraw(&mut self, member: &str, acquired: &[Acquired]) {
        for (first, last, hold) in self.undelivered(member, acquired) {
            // Locks are not stored, so there is nothing to write.
            self.states.set(first, last, State::Free { deliveries: hold.deliveries - 1 });
        }
    }

    /// Whether the member gets no records until it has acknowledged those that it holds: one of them, or the
    /// next free one, is on its last delivery. A client that prefetches would otherwise hold both, and a
    /// record that crashes it would use up the other's last delivery.
    #[must_use]
    pub fn must_acknowledge_first(&self, member: &str, limits: &Limits) -> bool {
        let Some(most) = self.holds_of(member).map(|hold| hold.deliveries).max() else {
            return false;
        };
        let next_free = self.states.iter().find_map(|(_, _, state)| match state {
            State::Free { deliveries } => Some(*deliveries),
            _ => None,
        });
        limits.is_last_delivery_next(most - 1)
            || next_free.is_some_and(|deliveries| limits.is_last_delivery_next(deliveries))
    }

    pub(super) fn holds_of(&self, member: &str) -> impl Iterator<Item = &Hold> {
        self.states.iter().filter_map(move |(_, _, state)| match state {
            State::Locked(hold) if *hold.member == *member => Some(hold),
            _ => None,
        })
    }

    /// The parts of these ranges that are still locked for the member and not delivered.
    fn undelivered(&self, member: &str, acquired: &[Acquired]) -> Vec<(i64, i64, Hold)> {
        let mut found = Vec::new();
        for range in acquired {
            for (first, last, state) in self.states.within(range.first, range.last) {
                if let State::Locked(hold) = state
                    && *hold.member == *member
                    && hold.deliveries == range.deliveries
                    && !hold.is_delivered
                {
                    found.push((first, last, hold.clone()));
                }
            }
        }
        found
    }
}
