//! Tells the partition and the listeners who leads.
//!
//! Owns: the order of these announcements, and abdication. Invariant: each announcement is of the leadership
//! at that moment, so the last one is the newest.
//!
//! A leader that abdicates reports no leader for the rest of its term. It takes no batches and renews no
//! lease, the driver withdraws its claim, and the followers elect. It never resumes in that term, because
//! its clients were told that their writes are in doubt, and only a new term decides them.

use ottla_protocol::model::LeaderEpoch;

use super::GroupLog;

impl GroupLog {
    pub(super) fn tell(&self) {
        let _turn = self.telling.lock();
        let told = self.leadership();
        let leader = told.leader.map(|leader| leader.node);
        self.partition.set_leader(leader, Some(told.epoch));
        tracing::trace!(group = %self.id, epoch = %told.epoch, ?leader, here = told.here, "leadership");
        self.tell_listeners();
    }

    /// If this replica leads, it reports no leader for the rest of the term. Waits neither for `telling` nor
    /// for the partition's lock. Returns the epoch that it gave up.
    pub(in crate::raft) fn abdicate(&self) -> Option<LeaderEpoch> {
        let mut role = self.role.lock();
        if role.told.leader != Some(self.me) || role.has_abdicated() {
            return None;
        }
        let epoch = role.told.epoch;
        role.abdicated = Some(epoch);
        drop(role);
        self.tell_listeners();
        Some(epoch)
    }

    fn tell_listeners(&self) {
        let listeners = self.listeners.lock();
        let role = self.role.lock();
        // Under the lock, so that no new term begins in between.
        if role.has_abdicated() {
            self.partition.forget_leader();
        }
        drop(role);
        let told = self.leadership();
        listeners.iter().for_each(|listener| listener(self.id, told));
    }
}
