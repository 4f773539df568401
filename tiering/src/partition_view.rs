//! A working copy of a partition's remote state and upload state, for one round.
//!
//! Loads both together, and commits changes only on top of the generation that was loaded. Callers decide the
//! contents.

use std::sync::Arc;

use ottla_platform::host::Host;
use ottla_protocol::model::{Offset, PartitionId, Uuid};
use ottla_replication::partition::{NewerList, RemoteState, UploadSource};
use ottla_tiering_model::UploadState;
use ottla_tiering_model::names;

use crate::context::TieringContext;
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::segment_lists::ListLoader;

/// The partition's state as the current round sees it.
pub(crate) struct PartitionView {
    pub(crate) leader: Arc<dyn LeaderPartition>,
    /// The local segments that may be uploaded.
    pub(crate) source: UploadSource,
    /// The first offset that may be read.
    pub(crate) start: Offset,
    /// All records below this offset are in the store.
    pub(crate) uploaded: Offset,
    pub(crate) upload_state: UploadState,
    host: Host,
    generation: u64,
    /// The upload state has changes that can wait for the next commit.
    is_dirty: bool,
}

impl PartitionView {
    pub(crate) async fn load(
        context: &TieringContext,
        leader: &Arc<dyn LeaderPartition>,
    ) -> Result<Self, TieringError> {
        let partition = Arc::clone(leader);
        let source = context.on_disk(move || partition.source()).await??;
        let state = source.remote_state.as_ref();
        let upload_state = state.map_or_else(
            || Ok(UploadState::default()),
            |state| UploadState::decode(&state.upload_state),
        );
        let (start, uploaded) =
            state.map_or((source.from, source.from), |state| (state.start, state.uploaded));
        Ok(Self {
            leader: Arc::clone(leader),
            host: context.host.clone(),
            generation: state.map_or(0, |state| state.generation),
            upload_state: upload_state.map_err(TieringError::UploadState)?,
            start,
            uploaded,
            source,
            is_dirty: false,
        })
    }

    /// The generation of the next remote state.
    pub(crate) const fn next_generation(&self) -> u64 {
        self.generation + 1
    }

    /// Whether a remote state was ever committed.
    pub(crate) const fn has_remote_state(&self) -> bool {
        self.generation > 0
    }

    pub(crate) fn topic_id(&self) -> Uuid {
        self.leader.topic_id()
    }

    pub(crate) fn partition(&self) -> PartitionId {
        self.leader.name().partition
    }

    pub(crate) fn lists<'a>(&self, context: &'a TieringContext) -> ListLoader<'a> {
        let (topic_id, partition) = (self.topic_id(), self.partition());
        ListLoader { store: &*context.store, topic_id, partition }
    }

    /// Tells the partition how it compares with the store.
    pub(crate) async fn set_newer_list(&self, list: Option<NewerList>) -> Result<(), TieringError> {
        let leader = Arc::clone(&self.leader);
        Ok(self.host.run_blocking(move || leader.set_newer_list(list)).await?)
    }

    /// The working copy as a remote state of this generation.
    pub(crate) fn to_state(&self, generation: u64) -> RemoteState {
        let upload_state = self.upload_state.encode();
        RemoteState { generation, start: self.start, uploaded: self.uploaded, upload_state }
    }

    /// The store directory for new segments.
    pub(crate) fn segments_dir(&self) -> String {
        names::segments_dir(&self.leader.name().topic, self.topic_id(), self.partition())
    }

    /// Commits the start offset, the uploaded offset and the upload state.
    ///
    /// After an error the outcome is unknown; the next round reloads the state.
    pub(crate) async fn commit(&mut self) -> Result<(), TieringError> {
        let state = self.to_state(self.next_generation());
        let (leader, local) = (Arc::clone(&self.leader), state.clone());
        match self.host.run_blocking(move || leader.commit_state_locally(&local)).await? {
            Some(done) => done?,
            None => self.leader.commit_state(state).await?,
        }
        self.generation += 1;
        self.is_dirty = false;
        Ok(())
    }

    /// Changes the upload state without committing it yet.
    pub(crate) fn update_deferred(&mut self, change: impl FnOnce(&mut UploadState)) {
        change(&mut self.upload_state);
        self.is_dirty = true;
    }

    /// Commits deferred changes at the end of a round, so that the cleanup is not repeated.
    pub(crate) async fn commit_if_dirty(&mut self) -> Result<(), TieringError> {
        if self.is_dirty { self.commit().await } else { Ok(()) }
    }
}
