//! Lists the deleted topics that still have objects in the store, and decides which broker purges them.
//!
//! It deletes no objects itself, and never searches for objects that the metadata does not name.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_backup::BackupState;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Uuid;
use ottla_tiering::{PurgeQueue, TopicToPurge};

use crate::cluster::controller_client::ControllerClient;
use crate::metadata::service::MetadataService;

/// The deleted tiered topics, according to the metadata.
#[derive(Debug)]
pub(crate) struct DeletedTieredTopics {
    /// Identifies the lease renewer, which can reach the store. The first live broker may be unable to.
    pub(crate) backup_state: Arc<BackupState>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) commands: Arc<ControllerClient>,
}

impl PurgeQueue for DeletedTieredTopics {
    fn pending(&self) -> Vec<TopicToPurge> {
        if !self.backup_state.is_renewer() {
            return Vec::new();
        }
        let image = self.metadata.image();
        let pending = image.remote_deletions().iter();
        pending
            .map(|(id, pending)| TopicToPurge { id: *id, name: Arc::clone(&pending.name) })
            .collect()
    }

    fn mark_purged(&self, topics: Vec<Uuid>) -> BoxFuture<'_, Result<(), ErrorCode>> {
        Box::pin(async move { self.commands.complete_remote_deletion(&topics).await })
    }
}
