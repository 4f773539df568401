//! Applies events to the replica's role, and announces each change to the partition and the listeners.
//!
//! Invariant: each announcement carries the leadership at that moment, so the last one is the newest.

use std::io;
use std::sync::Arc;

use super::{GroupLog, LeadershipListener};
use crate::raft::journal::EntryPosition;
use crate::raft::replica_state::ReplicaState;
use crate::raft::role::{Leadership, Role, RoleEvent, StopCause};

impl GroupLog {
    pub(in crate::raft) fn leadership(&self) -> Leadership {
        self.state.lock().role.leadership()
    }

    /// See [`RoleState::holds_term`](crate::raft::role::RoleState::holds_term).
    pub(in crate::raft) fn holds_term(&self) -> bool {
        self.state.lock().role.holds_term()
    }

    /// Asks the state a question that depends on the last entry.
    pub(in crate::raft) fn with_state<T>(
        &self,
        ask: impl FnOnce(&ReplicaState, Option<EntryPosition>) -> T,
    ) -> T {
        let last = self.map.lock().last();
        ask(&self.state.lock(), last)
    }

    /// Whether this replica has all entries that it ever acknowledged, and so may vote for any candidate.
    pub(in crate::raft) fn may_vote(&self) -> bool {
        self.with_state(ReplicaState::is_complete)
    }

    pub(in crate::raft) fn add_listener(&self, listener: LeadershipListener) {
        let _guard = self.announce_lock.lock();
        self.listeners.lock().push(Arc::clone(&listener));
        listener(self.id, self.leadership());
    }

    /// Changes the role, and returns whether the event had an effect. An invalid event stops the instance.
    pub(in crate::raft) fn transition(&self, event: RoleEvent) -> bool {
        let mut state = self.state.lock();
        let is_resumption = matches!(event, RoleEvent::Resumed(_));
        let changed = state.role.on(event);
        if matches!(changed, Ok(false)) {
            return false;
        }
        let after = state.role.clone();
        drop(state);
        if let Err(invalid) = changed {
            debug_assert!(false, "group {}: {invalid}", self.id);
            self.fail(&invalid.to_string());
            return false;
        }
        if let Some(reason) = after.failure() {
            tracing::error!(group = %self.id, reason, "stopping the replica after a failure");
        }
        match after.role() {
            // The disk may hang, so these wait neither for `announce_lock` nor for the partition's lock.
            Role::Paused | Role::Resigned => self.notify_listeners(),
            Role::Leader if is_resumption => self.notify_listeners(),
            Role::Elected => {
                self.partition.begin_epoch(after.leadership().epoch);
                self.announce_leadership();
            }
            _ => self.announce_leadership(),
        }
        true
    }

    /// The error that stopped the instance, if any.
    pub(in crate::raft) fn failure(&self) -> Option<String> {
        self.state.lock().role.failure().map(str::to_owned)
    }

    /// Returns an error after a failure such as a damaged batch, so that Raft's next call stops the instance.
    pub(in crate::raft) fn check_not_failed(&self) -> io::Result<()> {
        self.failure().map_or(Ok(()), |reason| Err(io::Error::other(reason)))
    }

    /// Records a fatal error, on which Raft stops, and announces that there is no leader.
    pub(in crate::raft) fn fail(&self, reason: &str) {
        self.transition(RoleEvent::Stopped(StopCause::Failed(reason.to_owned())));
    }

    /// Calls [`Self::fail`], and returns the error to pass to Raft.
    pub(in crate::raft) fn fatal(
        &self,
        error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> io::Error {
        let error = io::Error::other(error);
        self.fail(&error.to_string());
        error
    }

    /// Announces that the instance has stopped, which releases all waiting requests.
    pub(in crate::raft) fn on_stopped(&self) {
        if !self.transition(RoleEvent::Stopped(StopCause::Requested)) {
            // The failure's announcement may still be running, and must not reach the next instance.
            drop(self.announce_lock.lock());
        }
    }

    /// Runs `work` unless the instance has stopped. The next instance does not start meanwhile.
    pub(in crate::raft) fn unless_stopped<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let _guard = self.announce_lock.lock();
        let is_stopped = self.state.lock().role.is_stopped();
        (!is_stopped).then(work)
    }

    fn announce_leadership(&self) {
        let _guard = self.announce_lock.lock();
        let leadership = self.leadership();
        let leader = leadership.leader.map(|leader| leader.node);
        self.partition.set_leader(leader, Some(leadership.epoch));
        tracing::trace!(group = %self.id, epoch = %leadership.epoch, ?leader, here = leadership.leads_here, "leadership");
        self.notify_listeners();
    }

    /// Notifies the listeners although the role is the same. A stopped instance must not speak for the next.
    pub(in crate::raft) fn remind_listeners(&self) {
        let listeners = self.listeners.lock();
        let role = self.state.lock().role.clone();
        if !role.is_stopped() {
            listeners.iter().for_each(|listener| listener(self.id, role.leadership()));
        }
    }

    fn notify_listeners(&self) {
        let listeners = self.listeners.lock();
        let state = self.state.lock();
        // Under the lock, so that no new term begins in between.
        match state.role.role() {
            Role::Paused | Role::Resigned => self.partition.forget_leader(),
            Role::Leader => self.partition.restore_leader(),
            _ => {}
        }
        let leadership = state.role.leadership();
        drop(state);
        listeners.iter().for_each(|listener| listener(self.id, leadership));
    }
}
