//! Sets of partitions identified by topic id, as in the consumer protocol.
//!
//! This module does not check that the partitions exist.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::Uuid;

use crate::heap_size::heap_size;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicIdPartition {
    pub topic: Uuid,
    pub partition: i32,
}

heap_size!(TopicIdPartition);

pub type Partitions = BTreeSet<TopicIdPartition>;

/// A member's partitions, each with the epoch in which it was assigned.
pub type OwnedPartitions = BTreeMap<TopicIdPartition, i32>;

/// Groups sorted partitions by topic.
pub fn by_topic(partitions: impl IntoIterator<Item = TopicIdPartition>) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for TopicIdPartition { topic, partition } in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if *last == topic => indexes.push(partition),
            _ => topics.push((topic, vec![partition])),
        }
    }
    topics
}
