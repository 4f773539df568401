//! Checks the invariants of a metadata image.
//!
//! [`MetadataImage::validate`] reports a violation and repairs nothing. The tests call it after every
//! command.

use std::collections::BTreeSet;

use ottla_protocol::model::{NodeId, PartitionId, TopicName, Uuid};

use super::image::{MetadataImage, NO_LEADER, PartitionImage, TopicImage};
use super::topic_name;

/// A violated invariant of the image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidImage {
    #[error("topic '{name}' is not indexed by its id {id}")]
    NameAndIdDisagree { name: TopicName, id: Uuid },
    #[error("there are {names} topic ids for {topics} topics")]
    IndexesDiffer { names: usize, topics: usize },
    #[error("topic name '{0}' is not valid")]
    InvalidName(TopicName),
    #[error("partition {partition} of '{topic}': {what}")]
    Partition { topic: TopicName, partition: PartitionId, what: &'static str },
    #[error("an empty map of configs is kept for {0}")]
    EmptyConfigs(String),
    #[error("the next producer id {0} is negative")]
    ProducerId(i64),
    #[error("{0} is a new kind of state in a config string: give it a record type")]
    ConfigState(String),
    #[error("the tables differ from those in the topics' configs")]
    Tables,
}

impl MetadataImage {
    /// Checks every invariant.
    ///
    /// # Errors
    /// The first one that does not hold.
    pub fn validate(&self) -> Result<(), InvalidImage> {
        if self.names.len() != self.topics.len() {
            return Err(InvalidImage::IndexesDiffer {
                names: self.names.len(),
                topics: self.topics.len(),
            });
        }
        for (name, topic) in self.topics.iter() {
            if *name != topic.name || self.names.get(&topic.id) != Some(name) {
                return Err(InvalidImage::NameAndIdDisagree { name: name.clone(), id: topic.id });
            }
            if topic_name::check(name).is_err() {
                return Err(InvalidImage::InvalidName(name.clone()));
            }
            self.validate_partitions(topic)?;
        }
        if let Some((resource, _)) = self.configs.iter().find(|(_, map)| map.is_empty()) {
            return Err(InvalidImage::EmptyConfigs(resource.name.clone()));
        }
        if self.next_producer_id.0 < 0 {
            return Err(InvalidImage::ProducerId(self.next_producer_id.0));
        }
        if let Some(key) = self.unlisted_state().pop() {
            return Err(InvalidImage::ConfigState(key));
        }
        if !self.missing_table_records(self).is_empty() {
            return Err(InvalidImage::Tables);
        }
        Ok(())
    }

    fn validate_partitions(&self, topic: &TopicImage) -> Result<(), InvalidImage> {
        for (partition, image) in topic.iter() {
            if let Err(what) = image.validate() {
                return Err(InvalidImage::Partition { topic: topic.name.clone(), partition, what });
            }
        }
        Ok(())
    }
}

impl PartitionImage {
    fn validate(&self) -> Result<(), &'static str> {
        let replicas: BTreeSet<NodeId> = self.replicas.iter().copied().collect();
        let among = |nodes: &[NodeId]| nodes.iter().all(|node| replicas.contains(node));
        if self.replicas.is_empty() {
            return Err("it has no replicas");
        }
        if replicas.len() != self.replicas.len() {
            return Err("a replica is listed twice");
        }
        if self.directories.len() != self.replicas.len() {
            return Err("directories and replicas differ in number");
        }
        if !self.keys.is_empty() && self.keys.len() != self.replicas.len() {
            return Err("keys and replicas differ in number");
        }
        if !among(&self.isr) {
            return Err("an in-sync replica is not a replica");
        }
        if !among(&self.adding) || !among(&self.removing) {
            return Err("a reassigned replica is not a replica");
        }
        if self.original().next().is_none() || self.target().next().is_none() {
            return Err("a reassignment starts or ends without replicas");
        }
        if self.leader != NO_LEADER && !self.isr.contains(&self.leader) {
            return Err("the leader is not in sync");
        }
        if self.leader_epoch.0 < 0 || self.partition_epoch < self.leader_epoch.0 {
            return Err("the leader epoch is negative or above the partition epoch");
        }
        Ok(())
    }
}
