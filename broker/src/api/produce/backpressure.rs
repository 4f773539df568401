//! Holds a heavy Produce request until its disks have room for it.
//!
//! The connection reads no further request meanwhile, which slows its producer down. No request fails here.

use ottla_replication::partition::Backpressure;

use super::state::{ProduceState, Stage};

#[inline]
pub(super) fn busy_disks(request: &ProduceState) -> Option<Backpressure> {
    let all = request.topics.iter().flat_map(|topic| &topic.partitions);
    Backpressure::of(all.filter_map(|write| match &write.stage {
        Stage::Checked { partition, records, .. } => Some((partition, records.len())),
        _ => None,
    }))
}
