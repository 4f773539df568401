//! Maps interactive query endpoints to the partitions that they serve.
//!
//! Every member receives this mapping. The coordinator never connects to an endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{StreamsGroup, Topology};
use crate::group::model::streams_member::StreamsMember;
use crate::group::model::tasks::{TaskId, by_subtopology};
use crate::group::reply::EndpointTasks;
use crate::metadata::MetadataImage;

impl StreamsGroup {
    /// The entries of all members that have an endpoint.
    pub(super) fn endpoints(&self, image: &MetadataImage) -> Vec<EndpointTasks> {
        let Some(topology) = &self.topology else { return Vec::new() };
        let describe = |member: &StreamsMember| {
            let assigned = &member.current.assigned;
            let standbys = assigned.standby.union(&assigned.warmup);
            Some(EndpointTasks {
                endpoint: member.metadata.user_endpoint.clone()?,
                active: source_partitions(assigned.active.keys(), topology, image),
                standby: source_partitions(standbys, topology, image),
            })
        };
        self.members.values().filter_map(describe).collect()
    }
}

/// The partitions that tasks read.
fn source_partitions<'a>(
    tasks: impl IntoIterator<Item = &'a TaskId>,
    topology: &Topology,
    image: &MetadataImage,
) -> BTreeMap<Arc<str>, Vec<i32>> {
    let mut read = BTreeMap::new();
    for (id, partitions) in by_subtopology(tasks) {
        let Some(subtopology) = topology.subtopologies.get(id) else { continue };
        for name in subtopology.sources() {
            let Some(topic) = image.topic(name) else { continue };
            let exists = |index: &i32| {
                usize::try_from(*index).is_ok_and(|index| index < topic.partitions.len())
            };
            let existing: Vec<i32> = partitions.iter().copied().filter(exists).collect();
            if !existing.is_empty() {
                read.insert(Arc::clone(name), existing);
            }
        }
    }
    read
}
