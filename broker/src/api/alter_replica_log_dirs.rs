//! AlterReplicaLogDirs (key 34), versions 1-2.
//!
//! Behaviour (KIP-113): copies a replica to the named directory in the background, then serves it from there.
//! A replica that is already there gets no error (0). A replica that does not exist yet will be created
//! there; the response is then REPLICA_NOT_AVAILABLE (9) if the cluster knows the partition, and
//! UNKNOWN_TOPIC_OR_PARTITION (3) otherwise. A path that is not a log directory gets LOG_DIR_NOT_FOUND (57),
//! an offline directory or replica KAFKA_STORAGE_ERROR (56), and a cordoned directory
//! INVALID_REPLICA_ASSIGNMENT (39).
//! Differences from Apache Kafka: a replica can move while another directory is offline. The leader of a
//! replicated partition transfers leadership before the last step. A replica of a new replicated partition is
//! created in its assigned directory, and then moves.

use std::collections::BTreeMap;
use std::path::{self, Path, PathBuf};

use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName,
};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::TopicPartition;
use ottla_replication::replicas::AlterDirectoryError;

use super::handler::{ApiHandler, Reply, RequestContext};
use crate::metadata::service::METADATA_TOPIC;
use crate::metadata::topics::PartitionUnavailable;
use crate::services::Services;

#[derive(Debug)]
pub(crate) struct AlterReplicaLogDirs;

impl ApiHandler for AlterReplicaLogDirs {
    type Request = AlterReplicaLogDirsRequest;
    const NAME: &'static str = "AlterReplicaLogDirs";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;

    fn handle(
        ctx: &RequestContext,
        request: AlterReplicaLogDirsRequest,
    ) -> Reply<AlterReplicaLogDirsResponse> {
        let mut topics: BTreeMap<TopicName, BTreeMap<i32, ErrorCode>> = BTreeMap::new();
        for dir in request.dirs {
            let path = &configured_path(&ctx.services, Path::new(&*dir.path));
            for topic in dir.topics {
                for index in topic.partitions {
                    let name = TopicPartition::new(topic.name.as_str(), index);
                    let code = alter(&ctx.services, &name, path);
                    // A topic without partitions is omitted from the response, as in Kafka.
                    topics.entry(topic.name.clone()).or_default().insert(index, code);
                }
            }
        }
        let results = topics
            .into_iter()
            .map(|(name, partitions)| {
                let result = |(index, code): (i32, ErrorCode)| {
                    AlterReplicaLogDirPartitionResult::default()
                        .with_partition_index(index)
                        .with_error_code(code.code())
                };
                AlterReplicaLogDirTopicResult::default()
                    .with_topic_name(name)
                    .with_partitions(partitions.into_iter().map(result).collect())
            })
            .collect();
        Reply::message(AlterReplicaLogDirsResponse::default().with_results(results))
    }
}

/// A directory is named by its absolute path, or as in `log.dirs`.
fn configured_path(services: &Services, given: &Path) -> PathBuf {
    let mut configured = services.replicas.directories().into_iter().map(|report| report.path);
    let found = configured.find(|path| path::absolute(path).is_ok_and(|path| path == given));
    found.unwrap_or_else(|| given.to_owned())
}

fn alter(services: &Services, name: &TopicPartition, path: &Path) -> ErrorCode {
    // Clients do not see the metadata log as a topic.
    if *name.topic == *METADATA_TOPIC {
        return ErrorCode::UnknownTopicOrPartition;
    }
    let image = services.metadata.image();
    let mut named = services.replicas.directory_paths().filter(|(_, known)| *known == path);
    let is_closed = |(id, _)| {
        image.is_directory_cordoned(services.node_id, id)
            && services.replicas.directory_of(name) != Some(id)
    };
    if named.any(is_closed) {
        return ErrorCode::InvalidReplicaAssignment;
    }
    let unique = services.random.next_uuid();
    match services.replicas.alter_directory(name, path, unique) {
        Ok(()) => ErrorCode::None,
        Err(AlterDirectoryError::NoReplica(_)) => match services.topics.by_name(&name.topic) {
            // The replica exists but is offline.
            Some(topic)
                if matches!(
                    topic.partition(name.partition.get()),
                    Err(PartitionUnavailable::Offline)
                ) =>
            {
                ErrorCode::KafkaStorageError
            }
            Some(topic) if topic.has_partition(name.partition.get()) => {
                ErrorCode::ReplicaNotAvailable
            }
            _ if services.metadata.image().partition(name).is_some() => {
                ErrorCode::ReplicaNotAvailable
            }
            _ => ErrorCode::UnknownTopicOrPartition,
        },
        Err(error) => error.code(),
    }
}
