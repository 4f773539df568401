//! The two random ids that tie a cluster to its object store.
//!
//! The incarnation is generated when a cluster forms, and distinguishes it from other clusters with the same
//! cluster id. The store marker's id identifies its store. This module does not access the store.

use ottla_config::topic::uses_tiered_storage;

use super::decide::{Command, DecideContext, Decision};
use super::identity_records::{INCARNATION, RESOURCE, STORE_MARKER, record};
use super::image::{ConfigResource, MetadataImage};
use super::record::ResourceType;

impl MetadataImage {
    pub(super) fn identity(&self, key: &str) -> Option<u64> {
        let text = self.config(&ConfigResource::new(ResourceType::Broker, RESOURCE), key)?;
        u64::from_str_radix(text, 16).ok()
    }

    /// `None` for a cluster that was formed by a release without incarnations.
    #[must_use]
    pub fn incarnation(&self) -> Option<u64> {
        self.identity(INCARNATION)
    }

    /// The id of the marker object; `None` until a broker has reached the store.
    #[must_use]
    pub fn store_marker(&self) -> Option<u64> {
        self.identity(STORE_MARKER)
    }

    /// Whether any topic has tiered storage enabled.
    #[must_use]
    pub fn has_tiered_topics(&self) -> bool {
        self.topics().any(|topic| {
            self.topic_configs(&topic.name).is_some_and(|configs| uses_tiered_storage(configs))
        })
    }
}

/// Records which marker identifies the cluster's store. Of several brokers the first wins, and a marker is
/// replaced only while no topic can have records in the old store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetStoreMarker {
    pub marker: u64,
    /// The marker that the broker saw in the metadata.
    pub replaces: Option<u64>,
}

impl Command for SetStoreMarker {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _context: &mut DecideContext<'_>) -> Decision<()> {
        let current = image.store_marker();
        if current != self.replaces || (current.is_some() && image.has_tiered_topics()) {
            return Decision::reply_only(());
        }
        Decision { records: vec![record(STORE_MARKER, self.marker)], reply: () }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Cluster;
    use super::*;
    use crate::{CreateTopics, MetadataRecord, NewTopic};

    #[test]
    fn the_first_marker_wins_and_stays_once_a_topic_is_tiered() {
        let mut cluster = Cluster::new(1);
        assert!(cluster.image.incarnation().is_some());
        let set = |cluster: &mut Cluster, marker, replaces| {
            cluster.run(SetStoreMarker { marker, replaces });
            cluster.image.store_marker()
        };
        assert_eq!(set(&mut cluster, 1, None), Some(1));
        assert_eq!(set(&mut cluster, 2, None), Some(1));
        assert_eq!(set(&mut cluster, 3, Some(1)), Some(3));
        let topics = vec![NewTopic::with_defaults("t")];
        cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        let tiered = MetadataRecord::Config {
            resource: ResourceType::Topic,
            name: "t".to_owned(),
            key: "remote.storage.enable".to_owned(),
            value: Some("true".to_owned()),
        };
        cluster.image.apply_all(&[tiered]).unwrap();
        assert_eq!(set(&mut cluster, 4, Some(3)), Some(3));
    }
}
