//! Removes the local replicas that were deleted or reassigned while this broker or their disk was absent.
//!
//! The first image may already lack them, so they are never loaded, and no later change names them.
//!
//! Invariant: a directory is removed only if the metadata knows or knew its topic id. Any other one stays,
//! because the metadata may be what was lost.

use std::sync::Arc;

use ottla_coordinator::metadata::{MetadataImage, TopicImage};
use ottla_protocol::model::{Now, PartitionId, TopicPartition};
use ottla_replication::partition::{Partition, ReplicationMode};
use ottla_replication::raft::journal::RemovalKind;
use ottla_replication::replicas::{History, NewPartition};

use super::{TopicLoader, log_settings};

impl TopicLoader {
    pub(super) async fn apply_missed_removals(
        self: &Arc<Self>,
        before: &Arc<MetadataImage>,
        image: &Arc<MetadataImage>,
        now: Now,
    ) {
        let (loader, before, current) = (Arc::clone(self), Arc::clone(before), Arc::clone(image));
        let remove = move || loader.remove_unloaded(&before, &current, now);
        let opened = if self.replicas.is_volatile() {
            Ok(remove())
        } else {
            self.host.run_blocking(remove).await
        };
        let Ok(unassigned) = opened else {
            tracing::error!("removing obsolete replicas panicked; their directories stay");
            return;
        };
        for partition in unassigned {
            self.remove_unassigned(image, partition, now).await;
        }
    }

    /// Removes the replicas of deleted topics, and returns those that are assigned elsewhere.
    fn remove_unloaded(
        &self,
        before: &MetadataImage,
        image: &MetadataImage,
        now: Now,
    ) -> Vec<Arc<Partition>> {
        let (mut deleted, mut unassigned) = (Vec::new(), Vec::new());
        for topic in before.topics().filter(|topic| image.topic_by_id(topic.id).is_none()) {
            deleted.extend(
                topic.iter().filter_map(|(index, _)| self.open_stored(before, topic, index, now)),
            );
        }
        for topic in image.topics() {
            let elsewhere = topic.iter().filter(|(_, state)| !state.replicas.contains(&self.me));
            unassigned.extend(
                elsewhere.filter_map(|(index, _)| self.open_stored(image, topic, index, now)),
            );
        }
        self.replicas.flush_opened();
        for partition in &deleted {
            self.replicas.delete_partition(partition, RemovalKind::TopicDeleted);
        }
        if !deleted.is_empty() {
            tracing::info!(
                replicas = deleted.len(),
                "removed replicas that were deleted while this broker was down"
            );
        }
        unassigned
    }

    /// Opens the log if there is one, because the journal records where a removed replica ended.
    fn open_stored(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        index: PartitionId,
        now: Now,
    ) -> Option<Arc<Partition>> {
        let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
        self.replicas.stored_topic_id(&name).filter(|id| *id == topic.id)?;
        let (state, configuration) = (topic.partition(index)?, self.config.get());
        let overrides = image.topic_configs(&topic.name).map(|configs| (**configs).clone());
        let config = configuration.topic(&overrides.unwrap_or_default()).ok()?;
        let replica = NewPartition {
            name,
            topic_id: topic.id,
            settings: log_settings(&config, &configuration.broker),
            durability: config.durability,
            epoch: state.leader_epoch,
            // So that it does not lead.
            replication: ReplicationMode::Raft,
            directory: state.directory_of(self.me).unwrap_or_default(),
            history: History::Existing,
        };
        let opened = self.replicas.open_unflushed(replica, now);
        opened.inspect_err(|error| tracing::warn!(%error, "cannot remove an obsolete replica")).ok()
    }
}
