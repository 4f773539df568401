//! Tracks deleted topics whose objects are still in tiered storage (KIP-405).
//!
//! It neither deletes objects nor scans for unknown ones.
//! Invariant: only the broker that deleted a topic's objects removes its entry, because objects that this
//! metadata does not list may belong to another cluster.

use std::collections::BTreeSet;

use ottla_config::layers::Values;
use ottla_config::tiered_storage::{BACKUP_COMPACTED, SYSTEM_ENABLE};
use ottla_config::topic::uses_tiered_storage;
use ottla_protocol::model::Uuid;

use super::decide::{Command, DecideContext, Decision};
use super::features;
use super::identity_records::{BACKUP_DEFAULT, RESOURCE};
use super::image::{ConfigResource, MetadataImage};
use super::record::{MetadataRecord, ResourceType};
use super::settings::ControllerSettings;

impl MetadataImage {
    /// Whether compacted topics are backed up while `ottla.backup.compacted` is not set.
    #[must_use]
    pub fn backs_up_compacted_by_default(&self) -> bool {
        self.config(&ConfigResource::new(ResourceType::Broker, RESOURCE), BACKUP_DEFAULT).is_some()
    }
}

/// The records that schedule the deletion of a deleted topic's objects, if it may have any.
pub(super) fn pending_records(
    image: &MetadataImage,
    settings: &ControllerSettings,
    id: Uuid,
) -> Vec<MetadataRecord> {
    let Some(topic) = image.topic_by_id(id) else { return Vec::new() };
    let configs =
        image.topic_configs(&topic.name).map(|configs| (**configs).clone()).unwrap_or_default();
    let pending = MetadataRecord::RemoteDeletionPending {
        topic_id: id,
        name: topic.name.clone(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
    };
    // Tiered storage may be disabled already while the objects are still being deleted.
    if uses_tiered_storage(&configs) || is_true(&configs, "remote.log.delete.on.disable") {
        return vec![pending];
    }
    match may_have_backup(image, settings, &configs).then(|| features::enable_tiering(image)) {
        Some(Ok(feature)) => feature.into_iter().chain([pending]).collect(),
        _ => Vec::new(),
    }
}

/// Whether a topic is compacted, and the backup of such topics is on or may have been.
fn may_have_backup(image: &MetadataImage, settings: &ControllerSettings, configs: &Values) -> bool {
    if !is_true(settings.static_values(), SYSTEM_ENABLE) {
        return false;
    }
    let broker = settings.layers(image, settings.node_id).effective();
    let policy = configs.get("cleanup.policy").or_else(|| broker.get("log.cleanup.policy"));
    policy.is_some_and(|policy| policy.contains("compact"))
        && (image.backs_up_compacted_by_default() || broker.contains_key(BACKUP_COMPACTED))
}

fn is_true(values: &Values, key: &str) -> bool {
    values.get(key).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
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
