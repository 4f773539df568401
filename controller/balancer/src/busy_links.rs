//! Tells a move that waits behind others from one that is stalled.
//!
//! A leader sends only a few snapshots to a broker at a time, and queues the rest.

use std::collections::BTreeSet;

use crate::cluster::{BrokerId, Cluster, Partition, Reassignment};

/// The pairs of a leader and a broker to which it is copying a replica.
pub(crate) struct BusyLinks(BTreeSet<(Option<BrokerId>, BrokerId)>);

impl BusyLinks {
    pub(crate) fn new(cluster: &Cluster, has_progressed: impl Fn(&Reassignment) -> bool) -> Self {
        let mut links = BTreeSet::new();
        for (_, partition) in cluster.partitions() {
            let Some(moving) = &partition.reassignment else { continue };
            if moving.copied_bytes > 0 && has_progressed(moving) {
                links.extend(moving.adding.iter().map(|id| (partition.leader, *id)));
            }
        }
        Self(links)
    }

    pub(crate) fn is_queued(&self, partition: &Partition, moving: &Reassignment) -> bool {
        moving.copied_bytes == 0
            && moving.adding.iter().any(|id| self.0.contains(&(partition.leader, *id)))
    }
}
