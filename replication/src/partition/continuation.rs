//! Lets a log that lacks uploaded records continue after them.
//!
//! An unclean election decides that, unless a sole replica's own remote state shows what it has lost. The
//! caller supplies an empty log that begins there. A replica with a group installs it as a snapshot.
//!
//! Invariant: the new log gets the transactions that the last uploaded segment leaves open. It aborts them,
//! unless the store is further ahead and may have their markers. Otherwise a `read_committed` consumer would
//! take their records as committed.

use std::io;
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, Now, Offset};
use ottla_protocol::records::OpenTransaction;
use ottla_storage::IncomingLog;
use ottla_storage::log_dir::SetAsideCause;

use super::group::CommitRule;
use super::remote::write_remote_state_file;
use super::{Partition, RemoteState, State};

/// The records in tiered storage after which a log continues.
#[derive(Debug)]
pub struct UploadedLog {
    pub state: RemoteState,
    /// The replica's records from this offset on may differ from them, and are set aside.
    pub diverged_from: Option<Offset>,
}

impl State {
    /// See [`Partition::lost_tail`].
    pub(super) fn lost_tail(&self) -> Option<&RemoteState> {
        let is_sole = matches!(self.commit_rule, CommitRule::Unreplicated);
        let remote = self.remote.as_ref().filter(|remote| remote.uploaded > self.log.log_end())?;
        // A damaged log waits for an operator to accept its loss.
        (is_sole && self.log.is_writable()).then_some(remote)
    }

    /// See [`Partition::missing_own_uploads`].
    pub(super) fn missing_own_uploads(&self) -> Option<Offset> {
        let uploaded = self.remote.as_ref()?.uploaded;
        (uploaded > self.log.log_end() && self.lost_tail().is_none()).then_some(uploaded)
    }
}

impl Partition {
    /// The remote state, if this log has no group and ends before the records that it has uploaded itself.
    /// The partition is unavailable until [`Self::continue_after_lost_tail`]. Waits for a hanging disk.
    #[must_use]
    pub fn lost_tail(&self) -> Option<RemoteState> {
        let state = self.state.lock();
        state.lost_tail().filter(|_| self.health().may_write()).cloned()
    }

    /// The replica's own uploaded offset, if its log has lost records before it and cannot continue by
    /// itself. It takes no writes until it has copied them, or an unclean election has chosen it. `None` also
    /// while the disk hangs.
    #[must_use]
    pub fn missing_own_uploads(&self) -> Option<Offset> {
        self.lock_unless_suspended().ok()?.missing_own_uploads()
    }

    /// Replaces a log that has a [`Self::lost_tail`], and gives up the records below `start`. Durable on
    /// return.
    ///
    /// # Errors
    /// A disk error, or `log` does not begin at the uploaded offset.
    pub fn continue_after_lost_tail(
        self: &Arc<Self>,
        mut log: IncomingLog,
        start: Offset,
        now: Now,
    ) -> io::Result<()> {
        let mut saved = self.saved_remote_state.lock();
        let next = log.manifest().next;
        let Some(remote) = self.lost_tail().filter(|remote| remote.uploaded == next) else {
            return Err(io::Error::other("the partition has changed meanwhile"));
        };
        *saved = None;
        let epoch = self.state.lock().epoch.max(log.epoch_at(next).unwrap_or(LeaderEpoch::NONE));
        let state = RemoteState { start: start.max(remote.start), ..remote };
        let stored = UploadedLog { state, diverged_from: None };
        if self.newer_list().is_some() {
            // Like any old copy, it takes no writes until an unclean election.
            write_remote_state_file(&log.remote_state_file(), self.group_id(), &stored.state)
                .map_err(io::Error::other)?;
        } else {
            self.prepare_continuation(&mut log, &stored, epoch, now)?;
        }
        self.replace_sole_log(log, stored, epoch, now)
    }

    /// The end of the records in tiered storage, if this log has no group and lacks some of them.
    #[must_use]
    pub fn sole_replica_missing_up_to(&self) -> Option<Offset> {
        self.newer_list()?.missing_up_to.filter(|_| !self.is_replicated())
    }

    /// Replaces the log of a partition without a group. Durable on return.
    ///
    /// # Errors
    /// A disk error, the partition has not stopped, or its leader epoch is not above the uploaded ones.
    pub fn continue_after_uploaded(
        self: &Arc<Self>,
        mut log: IncomingLog,
        stored: UploadedLog,
        now: Now,
    ) -> io::Result<()> {
        // Excludes other changes of the remote state, and with them a second election.
        let mut saved = self.saved_remote_state.lock();
        let epoch = self.state.lock().epoch;
        if self.sole_replica_missing_up_to().is_none()
            || log.epoch_at(log.manifest().next) >= Some(epoch)
        {
            return Err(io::Error::other("the partition has changed during the election"));
        }
        *saved = None;
        self.prepare_continuation(&mut log, &stored, epoch, now)?;
        self.replace_sole_log(log, stored, epoch, now)
    }

    /// The caller holds the lock of the saved remote state.
    fn replace_sole_log(
        self: &Arc<Self>,
        mut log: IncomingLog,
        stored: UploadedLog,
        epoch: LeaderEpoch,
        now: Now,
    ) -> io::Result<()> {
        log.finish_without_marker(now).map_err(io::Error::other)?;
        self.replace_log(log, now).map_err(io::Error::other)?;
        let mut state = self.state.lock();
        let end = state.log.log_end();
        state.epoch = state.epoch.max(epoch);
        state.log.assign_epoch(epoch, end);
        state.install_remote_state(Some(stored.state));
        self.publish_watermarks(&state);
        Ok(())
    }

    /// Completes the new log, and sets the current one aside if it has other records.
    pub(crate) fn prepare_continuation(
        &self,
        log: &mut IncomingLog,
        stored: &UploadedLog,
        epoch: LeaderEpoch,
        now: Now,
    ) -> io::Result<()> {
        // First, because only the producers without an open transaction can be forgotten.
        let open = log.abortable_transactions();
        log.abort_open_transactions(epoch, now).map_err(io::Error::other)?;
        self.log_aborted(&open);
        // A restored controller gives out their ids again, and a new batch must not pass for a duplicate.
        log.forget_producers();
        // After a crash, startup opens this log before a journal has its remote state.
        write_remote_state_file(&log.remote_state_file(), self.group_id(), &stored.state)
            .map_err(io::Error::other)?;
        if let Some(from) = stored.diverged_from {
            self.set_log_aside(from, SetAsideCause::UncleanElection, now)
                .map_err(io::Error::other)?;
        }
        Ok(())
    }

    pub(crate) fn log_aborted(&self, aborted: &[OpenTransaction]) {
        for txn in aborted {
            tracing::error!(
                partition = %self.name,
                producer_id = txn.producer_id.get(),
                first_offset = %txn.first_offset,
                "aborted an open transaction, because its outcome may be lost"
            );
        }
    }
}
