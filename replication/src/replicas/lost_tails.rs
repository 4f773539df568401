//! Lists the unreplicated logs that were opened without some of their uploaded records.
//!
//! Such a partition is unavailable until `ottla-backup` has read its producer state from the object store.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Replicas;
use crate::partition::Partition;

#[derive(Debug, Default)]
pub(super) struct LostTails(Mutex<Vec<Arc<Partition>>>);

impl LostTails {
    pub(super) fn add_if_lost(&self, partition: &Arc<Partition>) {
        if let Some(remote) = partition.lost_tail() {
            tracing::error!(partition = %partition.name(), uploaded = %remote.uploaded,
                "the log lost records that are in tiered storage; it continues after them once it \
                 has read the object store");
            self.0.lock().push(Arc::clone(partition));
        }
    }
}

impl Replicas {
    /// The partitions that were opened with a [`Partition::lost_tail`] since the last call.
    #[must_use]
    pub fn take_lost_tails(&self) -> Vec<Arc<Partition>> {
        std::mem::take(&mut *self.lost_tails.0.lock())
    }
}
