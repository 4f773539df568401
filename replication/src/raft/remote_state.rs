//! Replicates the tiered storage remote state through a Raft group.
//!
//! Proposes updates and applies committed ones. The caller decides their content, and the partition applies
//! their effects to the log.
//!
//! An update is an entry without records. Of two updates to the same generation the first in the log wins, on
//! every replica. So a deposed leader that does not know it yet changes nothing.

use std::io;
use std::sync::Arc;

use ottla_platform::preemption::preemptible;
use ottla_protocol::model::Offset;

use super::group_log::GroupLog;
use super::journal::Record;
use super::{Batch, Group, GroupError};
use crate::partition::remote::RemoteState;

impl Group {
    /// Proposes a remote state. Returns false if another update came first.
    pub(crate) async fn propose_remote_state(
        &self,
        state: RemoteState,
    ) -> Result<bool, GroupError> {
        self.renew_lease().await?;
        let written = self.raft.client_write(Batch::Remote(Arc::new(state))).await;
        written.map(|response| response.data).map_err(|error| self.rejected_error(&error))
    }

    /// Deletes records below `offset` on every replica, in the background.
    pub(crate) fn expire(self: &Arc<Self>, offset: Offset) {
        let group = Arc::clone(self);
        self.runtime.spawn(preemptible(async move {
            if let Err(error) = group.delete_records(offset).await {
                tracing::debug!(group = %group.id(), %error, "cannot delete expired records yet");
            }
        }));
    }
}

impl GroupLog {
    /// Applies committed updates in order, together with any deletion of records. Returns for each update
    /// whether it was accepted.
    pub(super) fn apply_remote_states(
        &self,
        updates: &[Arc<RemoteState>],
        deleted: Option<Offset>,
    ) -> io::Result<Vec<bool>> {
        let before = self.partition.remote_state();
        let mut current = before.clone();
        let mut accepted = Vec::with_capacity(updates.len());
        for state in updates {
            let next = RemoteState::apply(current.as_ref(), state);
            accepted.push(next.is_some());
            current = next.or(current);
        }
        if let (Some(state), Some(deleted)) = (&mut current, deleted) {
            state.start = state.start.max(deleted);
        }
        if let Some(state) = current.as_ref().filter(|_| current != before) {
            self.record_remote_state(state)?;
        }
        // A state from a snapshot may have a start offset that the log had not reached at that time.
        let start = current.map(|state| state.start).max(deleted);
        start
            .map_or(Ok(()), |start| self.partition.advance_log_start(start))
            .map_err(io::Error::other)?;
        Ok(accepted)
    }

    /// Applies a snapshot's remote state, unless the local one is newer. The higher start offset is kept in
    /// either case.
    pub(super) fn apply_snapshot_remote_state(
        &self,
        state: Option<&RemoteState>,
    ) -> io::Result<()> {
        let Some(state) = state else { return Ok(()) };
        let known = self.partition.remote_state();
        // Either side may have deleted records without a new generation.
        let start = known.as_ref().map_or(state.start, |known| known.start.max(state.start));
        let newest = known.clone().filter(|known| known.generation >= state.generation);
        let next = RemoteState { start, ..newest.unwrap_or_else(|| state.clone()) };
        if known.as_ref() == Some(&next) { Ok(()) } else { self.record_remote_state(&next) }
    }

    /// In the journal, the state precedes any record that would keep a restart from reapplying its entry.
    fn record_remote_state(&self, state: &RemoteState) -> io::Result<()> {
        self.journal.write(&[Record::Remote(self.id, Arc::new(state.clone()))])?;
        self.supersede_remote_states(state.generation);
        self.partition.install_remote_state(Some(state.clone()));
        Ok(())
    }
}
