//! Holds a heavy Produce request until its disks have room for it.
//!
//! The connection reads no further request meanwhile, which slows its producer down. No request fails here.

use std::time::Duration;

use ottla_replication::partition::BusyDisk;
use ottla_storage::disk_queue::Writer;

use super::state::{ProduceState, Stage};

/// Clients have given up by then. A shorter wait would let all heavy producers pass together, and their
/// backlog would stall everyone else.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// The disks that a request has to wait for, each with the request's bytes for it.
pub(super) struct BusyDisks(Vec<(BusyDisk, usize)>);

impl BusyDisks {
    #[inline]
    pub(super) fn of(request: &ProduceState) -> Option<Self> {
        let mut disks: Vec<(BusyDisk, usize)> = Vec::new();
        let writes = || {
            let all = request.topics.iter().flat_map(|topic| &topic.partitions);
            all.filter_map(|write| match &write.stage {
                Stage::Checked { partition, records, .. } => Some((partition, records)),
                _ => None,
            })
        };
        // Small batches for many partitions are as heavy as one large batch.
        let total = writes().map(|(_, records)| records.len()).sum();
        for (partition, records) in writes() {
            if let Some(disk) = partition.busy_disk(total) {
                match disks.iter_mut().find(|(known, _)| known.is_same(&disk)) {
                    Some((_, bytes)) => *bytes += records.len(),
                    None => disks.push((disk, records.len())),
                }
            }
        }
        (!disks.is_empty()).then_some(Self(disks))
    }

    pub(super) async fn wait(self) {
        for (disk, bytes) in self.0 {
            disk.wait(Writer::Producer, bytes, WAIT_MAX).await;
        }
    }
}
