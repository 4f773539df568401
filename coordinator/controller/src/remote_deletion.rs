//! Tracks deleted topics whose objects are still in tiered storage (KIP-405).
//!
//! It neither deletes objects nor scans for unknown ones.
//! Invariant: only the broker that deleted a topic's objects removes its entry, because objects that this
//! metadata does not list may belong to another cluster.

use std::collections::BTreeSet;

use ottla_config::topic::uses_tiered_storage;
use ottla_protocol::model::Uuid;

use super::decide::{Command, DecideContext, Decision};
use super::image::MetadataImage;
use super::record::MetadataRecord;

/// The record that schedules the deletion of a deleted topic's objects, if it may have any.
pub(super) fn pending_record(image: &MetadataImage, id: Uuid) -> Option<MetadataRecord> {
    let topic = image.topic_by_id(id)?;
    let configs = image.topic_configs(&topic.name)?;
    // Tiered storage may be disabled already while the objects are still being deleted.
    let delete_on_disable = configs.get("remote.log.delete.on.disable");
    let is_deleting =
        delete_on_disable.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    (uses_tiered_storage(configs) || is_deleting).then(|| MetadataRecord::RemoteDeletionPending {
        topic_id: id,
        name: topic.name.clone(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
    })
}

/// Removes the entries of topics whose objects have been deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompleteRemoteDeletion {
    pub topics: Vec<Uuid>,
}

impl Command for CompleteRemoteDeletion {
    /// The number of entries that were still pending.
    type Reply = usize;

    fn decide(self, image: &MetadataImage, _context: &mut DecideContext<'_>) -> Decision<usize> {
        // A second record for the same topic could not be applied.
        let topics: BTreeSet<Uuid> = self.topics.into_iter().collect();
        let known = topics.into_iter().filter(|id| image.remote_deletions().contains_key(id));
        let records: Vec<_> =
            known.map(|topic_id| MetadataRecord::RemoteDeletionCompleted { topic_id }).collect();
        let reply = records.len();
        Decision { records, reply }
    }
}

#[cfg(test)]
mod tests;
