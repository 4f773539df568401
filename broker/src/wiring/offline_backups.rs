//! Looks up the backups of compacted partitions for a stopped node, so that `cluster recover` can say what
//! it loses.
//!
//! It only reads the store. The node downloads the backups when it starts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ottla_authentication::HostEnv;
use ottla_backup::compacted_backup_end;
use ottla_config::tiered_storage::BACKUP_COMPACTED;
use ottla_config::{BrokerConfig, TopicConfig};
use ottla_coordinator::metadata::{ConfigResource, MetadataImage, TopicImage, topic_name};
use ottla_protocol::model::{NodeId, PartitionId, Uuid};
use ottla_storage::BackupEnd;
use tokio::time::{Instant, timeout_at};

use super::lazy_store;
use crate::cluster::recovery::PartitionRecovery;
use crate::platform::clock::SystemClock;
use crate::platform::host::Host;

const LOOKUPS_IN_FLIGHT_MAX: usize = 32;
/// For all lookups together.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Where each backup ends, or why that is unknown. Partitions without a backup are omitted.
pub type BackupEnds = BTreeMap<(Uuid, PartitionId), Result<BackupEnd, String>>;

/// The backups of the partitions that continue from one replica if the `lost` nodes are given up.
pub async fn backups_for_recovery(
    config: &BrokerConfig,
    image: &MetadataImage,
    lost: &[NodeId],
) -> BackupEnds {
    let mut wanted = Vec::new();
    for topic in image.topics().filter(|topic| is_backed_up(config, image, topic)) {
        let continued = topic.iter().filter(|(_, state)| {
            matches!(image.recovery_of(state, lost), PartitionRecovery::From(_))
        });
        wanted.extend(continued.map(|(partition, _)| (topic.id, partition)));
    }
    let Some(store) = config.remote.store.as_ref().filter(|_| !wanted.is_empty()) else {
        return BackupEnds::new();
    };
    let host_env = HostEnv { clock: SystemClock::shared(), host: Host::System };
    let store = match ottla_object_store::open(lazy_store::options(store), &host_env) {
        Ok(store) => store,
        Err(error) => {
            return wanted.into_iter().map(|key| (key, Err(error.cause.clone()))).collect();
        }
    };
    let (store, host, deadline) = (&*store, &host_env.host, Instant::now() + TIMEOUT);
    let lookups = stream::iter(wanted).map(|key| async move {
        let end = match timeout_at(deadline, compacted_backup_end(store, host, key.0, key.1)).await
        {
            Ok(end) => end.map_err(|error| error.cause),
            Err(_) => Err("the object store is too slow".to_owned()),
        };
        Some((key, end.transpose()?))
    });
    let found: Vec<_> = lookups.buffer_unordered(LOOKUPS_IN_FLIGHT_MAX).collect().await;
    found.into_iter().flatten().collect()
}

fn is_backed_up(config: &BrokerConfig, image: &MetadataImage, topic: &TopicImage) -> bool {
    let dynamic = image.config(&ConfigResource::cluster_default(), BACKUP_COMPACTED);
    let chosen = dynamic.map(|value| value.trim().eq_ignore_ascii_case("true"));
    let overrides = image.topic_configs(&topic.name).map(|configs| (**configs).clone());
    chosen
        .or(config.remote.backs_up_compacted)
        .unwrap_or_else(|| image.backs_up_compacted_by_default())
        && !topic_name::is_internal(&topic.name)
        && TopicConfig::resolve(&overrides.unwrap_or_default(), config)
            .is_ok_and(|topic| topic.cleanup_policy.compact)
}
