//! Reports the log directories of this broker's replicas to the controller (Kafka's `AssignmentsManager`,
//! KIP-858).
//!
//! It retries until the controller responds, and also retries opening logs that wait for disk space. It does
//! not choose directories.
//! Invariant: the metadata matches the actual location of a replica shortly after both are known.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::{LOST_DIRECTORY, MetadataDelta, MetadataImage};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, PartitionId, TopicPartition, Uuid};
use ottla_replication::replicas::Replicas;

use crate::command::{CommandResponse, ControllerCommand, ReplicaLocation};
use crate::controller_client::ControllerClient;

/// The interval between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between attempts to open logs that wait for disk space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of one attempt.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// Compares the metadata with the directories.
#[derive(Debug)]
pub struct ReplicaDirectories {
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    pub replicas: Arc<Replicas>,
    pub topics: Arc<Topics>,
    pub controller_client: Arc<ControllerClient>,
    pub clock: Clock,
    pub failures: TaskReporter,
}

impl ReplicaDirectories {
    /// Compares each image with the directories until the broker stops.
    pub async fn run(self: Arc<Self>, mut stopping: StopSignal) {
        let mut compared: Option<Arc<MetadataImage>> = None;
        loop {
            let image = self.metadata.image();
            let delta = match &compared {
                None => MetadataDelta::full(&image),
                Some(before) => MetadataDelta::between(before, &image),
            };
            let unreported = self.unreported(&image, &delta);
            if self.report(unreported, &mut stopping).await.is_none() {
                return;
            }
            let seen = image.end();
            compared = Some(image);
            let waiting = !self.topics.waiting().is_empty();
            let next_check = self.clock.now().mono.plus(SPACE_CHECK_INTERVAL);
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = self.metadata.await_change_after(seen) => {}
                () = self.clock.sleep_until(next_check), if waiting => {
                    self.metadata.open_waiting(&self.topics).await;
                    compared = None;
                }
            }
        }
    }

    /// Sends the locations until the controller responds. Returns `None` if the broker stops first.
    pub(crate) async fn report(
        &self,
        replicas: Vec<ReplicaLocation>,
        stopping: &mut StopSignal,
    ) -> Option<()> {
        if replicas.is_empty() {
            return Some(());
        }
        let command = ControllerCommand::AssignDirectories { replicas };
        loop {
            let response = self.controller_client.submit(&command, COMMAND_TIMEOUT).await;
            self.failures.record(&Subject::Broker, &response);
            match response {
                Ok(CommandResponse::Refused { code, message }) => {
                    tracing::error!(
                        code,
                        reason = message,
                        "the controller rejected the replicas' directory assignments"
                    );
                    return Some(());
                }
                Ok(_) => return Some(()),
                Err(code) => {
                    tracing::debug!(%code, "cannot report the replicas' directory assignments yet")
                }
            }
            if stopping.pause(&self.clock, RETRY_INTERVAL).await.is_break() {
                return None;
            }
        }
    }

    /// The local replicas of changed partitions whose directory or key differs from the image.
    fn unreported(&self, image: &MetadataImage, delta: &MetadataDelta) -> Vec<ReplicaLocation> {
        let node = self.me;
        let (mut found, waiting) = (Vec::new(), self.topics.waiting());
        for topic in delta.partitions.keys().filter_map(|id| image.topic_by_id(*id)) {
            for (index, partition) in topic.iter() {
                let Some(known) = partition.directory_of(node) else { continue };
                let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
                let actual = match self.replicas.directory_of(&name) {
                    Some(directory) => directory,
                    None if waiting.contains(&topic.id) => continue,
                    // The heartbeat reports that. A new log can still begin there once the disk is back.
                    None if self.replicas.may_have_failed(known) => continue,
                    None if image.is_directory_online(partition, node) => {
                        let is_new = known.is_nil() && partition.replicas.len() == 1;
                        let failed = self.replicas.offline_directory_id().filter(|_| is_new);
                        failed.unwrap_or(LOST_DIRECTORY)
                    }
                    None => continue,
                };
                let identity = self.replicas.identity_of(&name);
                let is_new_key = |(key, formation): (Uuid, u32)| {
                    formation >= partition.formation_count() && partition.key_of(node) != Some(key)
                };
                if actual != known || identity.is_some_and(is_new_key) {
                    found.push(replica_location(topic.id, index, actual, identity));
                }
            }
        }
        found
    }
}

/// Builds the location of a local replica.
pub(crate) fn replica_location(
    topic: Uuid,
    partition: PartitionId,
    directory: Uuid,
    identity: Option<(Uuid, u32)>,
) -> ReplicaLocation {
    ReplicaLocation {
        topic: topic.as_u128(),
        partition: partition.get(),
        directory: directory.as_u128(),
        key: identity.map(|(key, _)| key.as_u128()),
        formation: identity.map_or(0, |(_, formation)| formation),
    }
}
