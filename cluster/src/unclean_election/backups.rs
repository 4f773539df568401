//! Looks up where the backups of compacted partitions end, so that an election can say what it loses.
//!
//! It downloads no records. The elected broker does, before it starts the group.

use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::model::Uuid;
use ottla_replication::raft::GroupId;
use ottla_storage::BackupEnd;
use tokio::sync::Semaphore;

const LOOKUPS_IN_FLIGHT_MAX: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The backup of compacted topics.
pub trait CompactedBackups: Send + Sync {
    /// Whether the topic is being backed up.
    fn includes(&self, topic: Uuid) -> bool;

    /// `None` if the partition has no backup yet.
    fn end_of(&self, id: GroupId) -> BoxFuture<'_, Result<Option<BackupEnd>, String>>;
}

/// The lookups of one request.
pub(super) struct BackupLookups<'a> {
    backups: Option<&'a dyn CompactedBackups>,
    permits: Semaphore,
}

impl<'a> BackupLookups<'a> {
    pub(super) fn new(backups: Option<&'a dyn CompactedBackups>) -> Self {
        Self { backups, permits: Semaphore::new(LOOKUPS_IN_FLIGHT_MAX) }
    }

    /// An error is the reason to refuse the election.
    pub(super) async fn end_of(&self, id: GroupId) -> Result<Option<BackupEnd>, String> {
        let Some(backups) = self.backups.filter(|backups| backups.includes(id.topic)) else {
            return Ok(None);
        };
        let lookup = tokio::time::timeout(TIMEOUT, async {
            let _permit = self.permits.acquire().await;
            backups.end_of(id).await
        });
        let result =
            lookup.await.unwrap_or_else(|_| Err("the object store is too slow".to_owned()));
        result.map_err(|cause| {
            format!(
                "the backup may have later records, but cannot be read: {cause}. Retry, or elect \
                 without it after `ottla config set --broker default ottla.backup.compacted=false`"
            )
        })
    }
}
