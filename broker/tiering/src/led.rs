//! A partition as copying and deleting see it.
//!
//! Owns: the seam between this work and [`Partition`], so that tests can have leaders that fall asleep.
//! Never: adds a rule to what the partition says.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::model::{Now, Offset, TopicPartition, Uuid};
use ottla_replication::partition::{
    Partition, PartitionError, RemoteMark, RemoteMarkError, RemoteRange, RemoteSource,
};

/// A partition that this broker leads, or led a moment ago. What may wait for a disk is called where that
/// holds up nobody.
pub(crate) trait Led: Send + Sync {
    fn name(&self) -> &TopicPartition;
    fn topic_id(&self) -> Uuid;
    fn is_leader(&self) -> bool;
    /// The first offset on this disk.
    fn local_start(&self) -> Offset;
    /// Rolls the active segment if it is as old as `age` or `segment.ms`; waits for a disk.
    fn roll_for_upload(&self, age: Option<Duration>, now: Now) -> Result<(), PartitionError>;
    /// What may be copied; waits for a disk.
    fn source(&self) -> Result<RemoteSource, PartitionError>;
    /// What one copy is made of; waits for a disk.
    fn range(&self, from: Offset, to: Offset) -> Result<RemoteRange, PartitionError>;
    /// Makes a mark hold where nobody else has to agree; waits for a disk. `None`: others have to.
    fn set_mark_alone(&self, mark: &RemoteMark) -> Option<Result<(), RemoteMarkError>>;
    /// The same where others have to agree.
    fn set_mark(&self, mark: RemoteMark) -> BoxFuture<'_, Result<(), RemoteMarkError>>;
}

impl Led for Partition {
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

    fn roll_for_upload(&self, age: Option<Duration>, now: Now) -> Result<(), PartitionError> {
        Self::roll_for_upload(self, age, now)
    }

    fn source(&self) -> Result<RemoteSource, PartitionError> {
        self.remote_source()
    }

    fn range(&self, from: Offset, to: Offset) -> Result<RemoteRange, PartitionError> {
        self.remote_range(from, to)
    }

    fn set_mark_alone(&self, mark: &RemoteMark) -> Option<Result<(), RemoteMarkError>> {
        self.set_remote_alone(mark)
    }

    fn set_mark(&self, mark: RemoteMark) -> BoxFuture<'_, Result<(), RemoteMarkError>> {
        Box::pin(self.set_remote(mark))
    }
}
