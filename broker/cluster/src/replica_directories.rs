//! Tells the controller in which log directories this broker's replicas are.
//!
//! Owns: saying it until the controller has heard (Kafka's `AssignmentsManager`, KIP-858), and looking for
//! room where logs wait for it. Never: chooses a directory. Invariant: what the metadata says of this
//! broker's replicas is true, a moment after both are known.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::{LOST_DIRECTORY, MetadataDelta, MetadataImage};
use ottla_platform::clock::Clock;
use ottla_platform::stop::Stopping;
use ottla_protocol::model::{NodeId, PartitionId, TopicPartition, Uuid};
use ottla_replication::replicas::Replicas;

use crate::command::{Order, OrderAnswer, Whereabouts};
use crate::orders::Orders;

/// Between two attempts.
const RETRY_EVERY: Duration = Duration::from_millis(500);
/// How often it is looked whether there is room for logs that wait for it.
const ROOM_EVERY: Duration = Duration::from_secs(1);
/// For one attempt.
const ORDER_WITHIN: Duration = Duration::from_secs(5);

/// Compares the metadata with the directories.
#[derive(Debug)]
pub struct ReplicaDirectories {
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    pub replicas: Arc<Replicas>,
    pub topics: Arc<Topics>,
    pub orders: Arc<Orders>,
    pub clock: Clock,
}

impl ReplicaDirectories {
    /// Compares each image with the directories until the broker stops.
    pub async fn run(self: Arc<Self>, mut stopping: Stopping) {
        let mut compared: Option<Arc<MetadataImage>> = None;
        loop {
            let image = self.metadata.image();
            let delta = match &compared {
                None => MetadataDelta::everything(&image),
                Some(before) => MetadataDelta::between(before, &image),
            };
            let misplaced = self.misplaced(&image, &delta);
            if self.tell(misplaced, &mut stopping).await.is_none() {
                return;
            }
            let seen = image.end();
            compared = Some(image);
            let waiting = !self.topics.waiting().is_empty();
            let next_look = self.clock.now().mono.plus(ROOM_EVERY);
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.metadata.changed_beyond(seen) => {}
                () = self.clock.sleep_until(next_look), if waiting => {
                    self.metadata.open_waiting(&self.topics).await;
                    compared = None;
                }
            }
        }
    }

    /// Says it until it is heard; `None` where the broker stops before.
    pub(crate) async fn tell(
        &self,
        replicas: Vec<Whereabouts>,
        stopping: &mut Stopping,
    ) -> Option<()> {
        if replicas.is_empty() {
            return Some(());
        }
        let order = Order::AssignDirectories { replicas };
        loop {
            match self.orders.order(&order, ORDER_WITHIN).await {
                Ok(OrderAnswer::Refused { code, message }) => {
                    tracing::error!(code, message, "the directories of replicas are not noted");
                    return Some(());
                }
                Ok(_) => return Some(()),
                Err(code) => {
                    tracing::debug!(%code, "the directories of replicas are not noted yet")
                }
            }
            if stopping.pause(&self.clock, RETRY_EVERY).await.is_break() {
                return None;
            }
        }
    }

    /// Where this broker's replicas of changed partitions are, and what they go by, where the image does not
    /// say so.
    fn misplaced(&self, image: &MetadataImage, delta: &MetadataDelta) -> Vec<Whereabouts> {
        let node = self.me;
        let (mut found, waiting) = (Vec::new(), self.topics.waiting());
        for topic in delta.partitions.keys().filter_map(|id| image.topic_by_id(*id)) {
            for (index, partition) in topic.iter() {
                let Some(known) = partition.directory_of(node) else { continue };
                let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
                let at = match self.replicas.directory_of(&name) {
                    Some(directory) => directory,
                    None if waiting.contains(&topic.id) => continue,
                    None if image.has_directory_of(partition, node) => LOST_DIRECTORY,
                    None => continue,
                };
                let identity = self.replicas.identity_of(&name);
                let news = |(key, formation): (Uuid, u32)| {
                    formation >= partition.formations() && partition.key_of(node) != Some(key)
                };
                if at != known || identity.is_some_and(news) {
                    found.push(whereabouts(topic.id, index, at, identity));
                }
            }
        }
        found
    }
}

/// Where a replica of this broker is.
pub(crate) fn whereabouts(
    topic: Uuid,
    partition: PartitionId,
    directory: Uuid,
    identity: Option<(Uuid, u32)>,
) -> Whereabouts {
    Whereabouts {
        topic: topic.as_u128(),
        partition: partition.get(),
        directory: directory.as_u128(),
        key: identity.map(|(key, _)| key.as_u128()),
        formation: identity.map_or(0, |(_, formation)| formation),
    }
}
