//! Counts the events that may have lost the newest schemas, so that the registry skips their ids.
//!
//! The count is in the metadata because a loss can take a whole context, or all of `_schemas`, and so leave
//! no trace in the registry. A backup carries it to the restored cluster.

use ottla_protocol::model::PartitionId;

use super::identity_records::{SCHEMA_LOSSES, record};
use super::image::{MetadataImage, PartitionImage};
use super::record::MetadataRecord;

const TOPIC: &str = "_schemas";

impl MetadataImage {
    /// The restores, recoveries and unclean elections from before the present `_schemas` topic.
    #[must_use]
    pub fn earlier_schema_losses(&self) -> u32 {
        self.identity(SCHEMA_LOSSES).map_or(0, |count| u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// The unclean elections of the present `_schemas` topic, recoveries included.
    #[must_use]
    pub fn unclean_schema_elections(&self) -> u32 {
        let partition = self.topic(TOPIC).and_then(|topic| topic.partition(PartitionId(0)));
        partition.map_or(0, PartitionImage::unclean_elections)
    }
}

/// A backup omits the partitions' elections, so this record includes those of `_schemas`.
pub(super) fn for_backup(image: &MetadataImage) -> Option<MetadataRecord> {
    let count = image.earlier_schema_losses().saturating_add(image.unclean_schema_elections());
    (count > 0).then(|| record(SCHEMA_LOSSES, count.into()))
}

pub(super) fn for_restore(
    image: &MetadataImage,
    backup: &MetadataImage,
    added: u32,
) -> MetadataRecord {
    let count =
        backup.earlier_schema_losses().saturating_add(added).max(image.earlier_schema_losses());
    record(SCHEMA_LOSSES, count.into())
}

/// The lost nodes may have created `_schemas`. If the survivor knows it, its unclean election counts instead.
pub(super) fn for_recovery(image: &MetadataImage) -> Option<MetadataRecord> {
    let count = u64::from(image.earlier_schema_losses()) + 1;
    image.topic(TOPIC).is_none().then(|| record(SCHEMA_LOSSES, count))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Timestamp;

    use super::*;
    use crate::testing::{Cluster, nodes};
    use crate::{Backup, CreateTopics, NewTopic, RecoverCluster, RestoreCluster, Validation};

    fn losses(cluster: &Cluster) -> (u32, u32) {
        (cluster.image.earlier_schema_losses(), cluster.image.unclean_schema_elections())
    }

    #[test]
    fn a_recovery_counts_even_if_the_survivor_lacks_the_topic() {
        let mut cluster = Cluster::new(3);
        cluster.run(RecoverCluster { number: 1, lost: nodes(&[0, 1]) });
        assert_eq!(losses(&cluster), (1, 0));
    }

    #[test]
    fn each_restore_adds_to_the_losses_of_the_lost_cluster() {
        let mut cluster = Cluster::new(3);
        let topics = vec![NewTopic { replication_factor: 3, ..NewTopic::with_defaults(TOPIC) }];
        cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        cluster.run(RecoverCluster { number: 1, lost: nodes(&[0, 1]) });
        assert_eq!(losses(&cluster), (0, 1));
        for expected in [2, 3] {
            let (now, validation) = (Timestamp(0), Validation::default());
            let text = Backup::encode(&cluster.image, now, "test").unwrap();
            let lost = Backup::decode(&text).unwrap().image;
            cluster = Cluster::new(1);
            cluster
                .run(RestoreCluster { topics: Vec::new(), lost, schema_losses: 1, now, validation })
                .unwrap();
            assert_eq!(losses(&cluster), (expected, 0));
        }
    }
}
