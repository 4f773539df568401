//! The trait through which uploads and deletions access a [`Partition`].
//!
//! It lets tests simulate leaders that pause, and adds no logic of its own.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::model::{Now, Offset, TopicPartition, Uuid};
use ottla_replication::partition::{
    NewerList, Partition, PartitionError, RemoteState, RemoteStateError, UploadRange, UploadSource,
};
use ottla_storage::{LogRead, Verification};

/// A partition that this broker leads, or led a moment ago. Methods that may block on disk I/O are called on
/// a disk thread.
pub(crate) trait LeaderPartition: Send + Sync {
    fn name(&self) -> &TopicPartition;
    fn topic_id(&self) -> Uuid;
    fn is_leader(&self) -> bool;
    /// The first offset on this disk.
    fn local_start(&self) -> Offset;
    fn log_end(&self) -> Offset;
    /// The first batch with records in `from..to`, committed or not. Blocks on disk I/O.
    fn first_batch(&self, from: Offset, to: Offset) -> Result<LogRead, PartitionError>;
    fn newer_list(&self) -> Option<NewerList>;
    /// See [`Partition::missing_own_uploads`].
    fn missing_own_uploads(&self) -> Option<Offset>;
    /// See [`Partition::set_newer_list`]. Blocks on disk I/O.
    fn set_newer_list(&self, list: Option<NewerList>);
    /// Rolls the active segment if it is as old as `age` or `segment.ms`. Blocks on disk I/O.
    fn roll_for_upload(&self, age: Option<Duration>, now: Now) -> Result<(), PartitionError>;
    /// The segments that may be uploaded. Blocks on disk I/O.
    fn source(&self) -> Result<UploadSource, PartitionError>;
    /// The data for one upload. Blocks on disk I/O.
    fn range(&self, from: Offset, to: Offset) -> Result<UploadRange, PartitionError>;
    /// Commits the remote state of an unreplicated partition; `None` if other replicas must agree. Blocks on
    /// disk I/O.
    fn commit_state_locally(&self, state: &RemoteState) -> Option<Result<(), RemoteStateError>>;
    /// Commits the remote state through the partition's Raft group.
    fn commit_state(&self, state: RemoteState) -> BoxFuture<'_, Result<(), RemoteStateError>>;
}

impl LeaderPartition for Partition {
    fn name(&self) -> &TopicPartition {
        Self::name(self)
    }

    fn topic_id(&self) -> Uuid {
        Self::topic_id(self)
    }

    fn is_leader(&self) -> bool {
        Self::is_leader(self)
    }

    fn local_start(&self) -> Offset {
        self.watermarks().local_start
    }

    fn log_end(&self) -> Offset {
        Self::log_end(self)
    }

    fn first_batch(&self, from: Offset, to: Offset) -> Result<LogRead, PartitionError> {
        self.read_stored(from, to.min(Self::log_end(self)), 1, Verification::Load)
    }

    fn newer_list(&self) -> Option<NewerList> {
        Self::newer_list(self)
    }

    fn missing_own_uploads(&self) -> Option<Offset> {
        Self::missing_own_uploads(self)
    }

    fn set_newer_list(&self, list: Option<NewerList>) {
        Self::set_newer_list(self, list);
    }

    fn roll_for_upload(&self, age: Option<Duration>, now: Now) -> Result<(), PartitionError> {
        Self::roll_for_upload(self, age, now)
    }

    fn source(&self) -> Result<UploadSource, PartitionError> {
        self.upload_source()
    }

    fn range(&self, from: Offset, to: Offset) -> Result<UploadRange, PartitionError> {
        self.upload_range(from, to)
    }

    fn commit_state_locally(&self, state: &RemoteState) -> Option<Result<(), RemoteStateError>> {
        self.set_remote_state_unreplicated(state)
    }

    fn commit_state(&self, state: RemoteState) -> BoxFuture<'_, Result<(), RemoteStateError>> {
        Box::pin(self.propose_remote_state(state))
    }
}
