//! The latest epoch that each log directory is known to have stored. A lower one shows an old copy.
//!
//! They are config records (see `identity_records`). A broker or controller of an earlier release leaves them
//! as they are, which can only hide an old copy.
//! Invariant: a recorded epoch never falls.

use ottla_protocol::model::{NodeId, Uuid};

use super::decide::{Command, DecideContext, Decision};
use super::identity_records::{RESOURCE, record};
use super::image::{ConfigResource, MetadataImage};
use super::record::{MetadataRecord, ResourceType};

fn prefix(broker: NodeId) -> String {
    format!("disk.epoch.{broker}.")
}

fn key(broker: NodeId, directory: Uuid) -> String {
    format!("{}{}", prefix(broker), directory.simple())
}

impl MetadataImage {
    /// 0 if the broker has reported none.
    #[must_use]
    pub fn disk_epoch(&self, broker: NodeId, directory: Uuid) -> u64 {
        self.identity(&key(broker, directory)).unwrap_or(0)
    }

    /// The records that remove the epochs of a broker's directories.
    pub(super) fn forget_disk_epochs(&self, broker: NodeId) -> Vec<MetadataRecord> {
        let (resource, prefix) = (ResourceType::Broker, prefix(broker));
        let values = self.configs(&ConfigResource::new(resource, RESOURCE));
        let keys = values.into_iter().flat_map(|values| values.keys());
        let removal = |key: &String| MetadataRecord::Config {
            resource,
            name: RESOURCE.to_owned(),
            key: key.clone(),
            value: None,
        };
        keys.filter(|key| key.starts_with(&prefix)).map(removal).collect()
    }
}

/// Records the epochs that a broker has durably stored in its log directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordDiskEpochs {
    pub broker: NodeId,
    pub epochs: Vec<(Uuid, u64)>,
}

impl RecordDiskEpochs {
    /// Empty if the metadata has all of them.
    #[must_use]
    pub fn records(&self, image: &MetadataImage) -> Vec<MetadataRecord> {
        let later =
            self.epochs.iter().filter(|(id, epoch)| *epoch > image.disk_epoch(self.broker, *id));
        later.map(|(id, epoch)| record(&key(self.broker, *id), *epoch)).collect()
    }
}

impl Command for RecordDiskEpochs {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _context: &mut DecideContext<'_>) -> Decision<()> {
        Decision { records: self.records(image), reply: () }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UnregisterBroker;
    use crate::testing::Cluster;

    #[test]
    fn an_epoch_only_rises_until_its_broker_is_removed() {
        let (mut cluster, disk) = (Cluster::new(12), Uuid::from_u128(1 << 90));
        for (broker, epoch) in [(1, 7), (1, 5), (11, 3)] {
            cluster.run(RecordDiskEpochs { broker: NodeId(broker), epochs: vec![(disk, epoch)] });
        }
        let epochs =
            |cluster: &Cluster| [1, 11].map(|id| cluster.image.disk_epoch(NodeId(id), disk));
        assert_eq!(epochs(&cluster), [7, 3]);
        cluster.check_replay();
        cluster.run(UnregisterBroker { id: NodeId(1) }).unwrap();
        assert_eq!(epochs(&cluster), [0, 3]);
    }
}
