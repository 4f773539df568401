//! Stores a partition's [`Health`], turns log errors into its events, and refuses what it does not allow.
//!
//! The transitions are in [`ottla_leaders::health`].
//!
//! Invariant: the health is read and changed without the partition's lock, which a hanging disk may keep
//! taken. Waiters are released under that lock after the change, so none is left behind.

use ottla_leaders::health::{Health, HealthEvent, LogStatus};
use ottla_storage::{AppendError, LogError, LogHealth, ReadError};
use parking_lot::Mutex;

use super::group::CommitRule;
use super::{Partition, PartitionError, State, StateGuard};

/// No file is used while this lock is held, and only the watches' lock is taken.
#[derive(Debug, Default)]
pub(super) struct SharedHealth(Mutex<Health>);

impl Partition {
    /// Never waits for the disk.
    #[must_use]
    pub fn health(&self) -> Health {
        *self.health.0.lock()
    }

    /// The partition's log or its directory has failed.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.health().status() == LogStatus::Offline
    }

    /// The replica takes no requests until its disk responds again.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        !self.health().responds()
    }

    /// Whether the last flush ran out of disk space.
    pub(crate) fn is_full(&self) -> bool {
        self.health().status() == LogStatus::Full
    }

    /// Applies `event`, unless a shutdown, a failure or a deletion came first.
    pub(super) fn change_health(&self, event: HealthEvent) {
        let mut health = self.health.0.lock();
        let changed = health.on(event).map(|next| {
            *health = next;
            self.state.watches.record_change();
        });
        drop(health);
        if let Err(refused) = changed {
            tracing::debug!(partition = %self.name, ?refused, "ignored a late health event");
        }
    }

    /// Takes the partition offline because its directory failed. All waiters are notified, and later calls
    /// return `Offline`.
    pub fn take_offline(&self) {
        self.change_health(HealthEvent::DiskFailed);
        self.state.lock().release_all();
        let rule = self.state.lock().commit_rule.clone();
        if let CommitRule::Group(events) = rule
            && let Some(events) = events.upgrade()
        {
            events.on_flush_failed();
        }
    }

    /// Reports an error that a caller of [`Self::inspect`] or [`Self::maintain`] got from the log. A disk
    /// fault takes the partition and its directory offline.
    pub fn report_log_error(&self, error: &LogError) {
        self.handle_log_error(self.state.lock(), error);
    }

    /// Stops serving: all waiters are notified, and later calls return `Deleted`. The caller removes the
    /// log's files.
    pub fn mark_deleted(&self) {
        self.change_health(HealthEvent::Delete);
        self.state.lock().release_all();
        self.state.lock().log.release_files();
        self.discard_staged();
    }

    /// Returns `error`, after taking the partition offline if it is a disk fault.
    pub(super) fn handle_error(
        &self,
        state: StateGuard<'_>,
        error: PartitionError,
    ) -> PartitionError {
        if let PartitionError::Append(AppendError::Log(log))
        | PartitionError::Read(ReadError::Log(log))
        | PartitionError::Log(log) = &error
        {
            self.handle_log_error(state, log);
        }
        error
    }

    pub(super) fn handle_log_error(&self, state: StateGuard<'_>, error: &LogError) {
        let fault = match (state.log.health(), error.disk_fault()) {
            // Without a disk fault, only this partition stops.
            (LogHealth::Offline(cause), _) => cause.disk_fault().cloned(),
            (LogHealth::Full, _) => return self.change_health(HealthEvent::DiskFull),
            (_, fault @ Some(_)) => fault,
            _ => return,
        };
        if !self.health().may_write() {
            return;
        }
        if let Some(fault) = fault {
            state.dir_handle.fail(&fault);
        }
        drop(state);
        self.take_offline();
    }

    pub(super) fn check_readable(&self, state: &State) -> Result<(), PartitionError> {
        self.check_health(state, Health::may_read)
    }

    pub(super) fn check_writable(&self, state: &State) -> Result<(), PartitionError> {
        self.check_health(state, Health::may_write)
    }

    fn check_health(
        &self,
        state: &State,
        allows: impl Fn(Health) -> bool,
    ) -> Result<(), PartitionError> {
        let health = self.health();
        match health.status() {
            // The partitions of a failed directory are taken offline only a moment later.
            _ if state.dir_handle.health.is_offline() => {
                Err(PartitionError::Offline(self.name.clone()))
            }
            _ if allows(health) && state.lost_tail().is_some() => {
                Err(PartitionError::LostTail(self.name.clone()))
            }
            _ if allows(health) => Ok(()),
            LogStatus::Deleted => Err(PartitionError::Deleted(self.name.clone())),
            _ => Err(PartitionError::Offline(self.name.clone())),
        }
    }
}
