//! Announces leadership changes to the partition and the listeners, in order, and lets a leader step down.
//!
//! Invariant: each announcement carries the leadership at that moment, so the last one is the newest.
//!
//! A leader that gives up leadership reports no leader for the rest of its term. It accepts no batches and
//! renews no lease, the driver withdraws its claim, and the followers elect. It never resumes in that term,
//! because its clients were notified that their writes have an unknown outcome, which only a new term
//! decides.

use ottla_protocol::model::LeaderEpoch;

use super::GroupLog;

impl GroupLog {
    pub(super) fn announce_leadership(&self) {
        let _guard = self.announce_lock.lock();
        let leadership = self.leadership();
        let leader = leadership.leader.map(|leader| leader.node);
        self.partition.set_leader(leader, Some(leadership.epoch));
        tracing::trace!(group = %self.id, epoch = %leadership.epoch, ?leader, here = leadership.leads_here, "leadership");
        self.notify_listeners();
    }

    /// If this replica leads, it reports no leader for the rest of the term. Waits neither for
    /// `announce_lock` nor for the partition's lock. Returns the epoch that it gave up.
    pub(in crate::raft) fn give_up_leadership(&self) -> Option<LeaderEpoch> {
        let mut role = self.role.lock();
        if role.announced.leader != Some(self.me) || role.gave_up_leadership() {
            return None;
        }
        let epoch = role.announced.epoch;
        role.given_up_epoch = Some(epoch);
        drop(role);
        self.notify_listeners();
        Some(epoch)
    }

    fn notify_listeners(&self) {
        let listeners = self.listeners.lock();
        let role = self.role.lock();
        // Under the lock, so that no new term begins in between.
        if role.gave_up_leadership() {
            self.partition.forget_leader();
        }
        drop(role);
        let leadership = self.leadership();
        listeners.iter().for_each(|listener| listener(self.id, leadership));
    }
}
