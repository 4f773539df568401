//! Treats a bucket written by Apache Kafka with Aiven's plugin as a lost cluster to restore.
//!
//! Derives the topics from the object names, with the configs needed to read them. Users, ACLs and offsets
//! are not restored, because the plugin stores none.
//! Invariant: a Kafka cluster that wrote recently is assumed to be running.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_coordinator::metadata::{MetadataImage, MetadataRecord, ResourceType};
use ottla_object_store::ObjectStore;
use ottla_protocol::model::{MonoTime, NodeId, PartitionId, Uuid};

use crate::error::{RestoreError, RestoreRejection};
use crate::probe::StoreTime;
use crate::remote_partition::{RemotePartition, list_kafka_partitions};

/// The name under which the Kafka cluster's successor is recorded. It cannot clash: cluster ids have no
/// spaces.
pub(crate) const ID: &str = "a Kafka";
/// Kafka counts as stopped after this time without writes. Busy topics are uploaded more often.
const INACTIVE_AFTER: Duration = Duration::from_secs(600);
/// More partitions than any Kafka cluster has. A directory name could claim more than fit in memory.
const PARTITIONS_MAX: usize = 1 << 20;

/// Returns the partitions that Kafka left in the store, and notes for the operator.
pub(crate) async fn read(
    store: &dyn ObjectStore,
    (time, now): (StoreTime, MonoTime),
    dry_run: bool,
) -> Result<(Vec<RemotePartition>, Vec<String>), RestoreError> {
    let (partitions, newest) = list_kafka_partitions(store).await?;
    let Some((name, written)) = newest.filter(|_| !partitions.is_empty()) else {
        return Err(RestoreRejection::NoBackup.into());
    };
    let idle = time.since(written, now);
    let in_use = RestoreRejection::InUse { name, seconds: idle.as_secs() };
    let mut notes = Vec::new();
    if idle < INACTIVE_AFTER {
        if !dry_run {
            return Err(in_use.into());
        }
        notes.push(format!("{in_use}: nothing is restored until it has stopped"));
    }
    notes.push(
        "a Kafka bucket contains only records: copy configs, users, ACLs and group offsets \
         separately. The topics have unlimited retention until you set retention.ms and \
         retention.bytes again"
            .to_owned(),
    );
    Ok((partitions, notes))
}

/// Configs for topics whose original configs are unknown. The default retention would delete years of
/// history.
const TOPIC_CONFIGS: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("retention.ms", "-1"), ("retention.bytes", "-1")];

/// Builds a metadata image with the topics of these partitions.
pub(crate) fn image(partitions: &[RemotePartition]) -> Result<MetadataImage, RestoreError> {
    let mut topics: BTreeMap<&str, BTreeMap<Uuid, Vec<PartitionId>>> = BTreeMap::new();
    for RemotePartition { topic, id, partition } in partitions {
        topics.entry(topic).or_default().entry(*id).or_default().push(*partition);
    }
    let (mut records, mut budget) = (Vec::new(), PARTITIONS_MAX);
    for (name, by_id) in topics {
        if by_id.len() > 1 {
            let ids = by_id.len();
            let cause = format!("the store has {ids} topics named {name}");
            let hint = "delete the directory of the topic that Kafka has deleted, and run the command \
                 again";
            return Err(RestoreError::new(cause, hint));
        }
        for (id, partitions) in by_id {
            // A partition that never completed a segment has no directory.
            let last = partitions.iter().map(|entry| entry.0).max().unwrap_or(0);
            let count = usize::try_from(last).unwrap_or(0).saturating_add(1);
            budget = budget.checked_sub(count).ok_or_else(|| too_many_partitions(name, last))?;
            records.push(MetadataRecord::Topic { name: name.into(), id });
            records.extend(TOPIC_CONFIGS.map(|(key, value)| MetadataRecord::Config {
                resource: ResourceType::Topic,
                name: name.to_owned(),
                key: key.to_owned(),
                value: Some(value.to_owned()),
            }));
            records
                .extend((0..=last).map(|partition| partition_record(id, PartitionId(partition))));
        }
    }
    let mut image = MetadataImage::default();
    let applied = image.apply_all(&records);
    applied.map_err(|error| RestoreError::new(error.to_string(), "report this as a bug"))?;
    Ok(image)
}

fn too_many_partitions(topic: &str, last: i32) -> RestoreError {
    let cause = format!(
        "with partition {last} of topic {topic} there would be more than {PARTITIONS_MAX} partitions"
    );
    RestoreError::new(
        cause,
        "delete its directory if Kafka did not write it, and run the command again",
    )
}

fn partition_record(topic_id: Uuid, partition: PartitionId) -> MetadataRecord {
    let (node, directories) = (NodeId(0), vec![Uuid::nil()]);
    let leads = (vec![node], node);
    MetadataRecord::new_partition((topic_id, partition), vec![node], directories, leads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_derived_from_directories_with_unlimited_retention() {
        let partition = |topic: &str, id, partition| RemotePartition {
            topic: topic.to_owned(),
            id: Uuid::from_u128(id),
            partition: PartitionId(partition),
        };
        let found =
            [partition("a", 7 << 64, 0), partition("a", 7 << 64, 3), partition("b", 8 << 64, 0)];
        let image = image(&found).unwrap();
        let sizes: Vec<_> =
            image.topics().map(|topic| (&*topic.name, topic.partitions.len())).collect();
        assert_eq!(sizes, [("a", 4), ("b", 1)]);
        let retention =
            image.config(&ottla_coordinator::metadata::ConfigResource::topic("a"), "retention.ms");
        assert_eq!(retention, Some("-1"));
        let twice = [partition("a", 7 << 64, 0), partition("a", 9 << 64, 0)];
        assert!(super::image(&twice).unwrap_err().cause.contains("2 topics named a"));

        let far = [partition("a", 7 << 64, 0), partition("b", 8 << 64, i32::MAX)];
        let refused = super::image(&far).unwrap_err();
        assert!(refused.cause.contains("partition 2147483647 of topic b"), "{}", refused.cause);
    }
}
