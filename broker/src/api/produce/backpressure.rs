//! Holds a heavy Produce request until its disks have room for it.
//!
//! The connection reads no further request meanwhile, which slows its producer down. No request fails here.

use std::time::Duration;

use ottla_replication::partition::BusyDisk;
use ottla_storage::disk_queue::Writer;

use super::state::{ProduceState, Stage};

/// A request with a very short timeout must not pass the others.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// The disks that a request has to wait for, each with the request's bytes for it.
pub(super) struct BusyDisks(Vec<(BusyDisk, usize)>);

impl BusyDisks {
    #[inline]
    pub(super) fn of(request: &ProduceState) -> Option<Self> {
        let mut disks: Vec<(BusyDisk, usize)> = Vec::new();
        for write in request.topics.iter().flat_map(|topic| &topic.partitions) {
            if let Stage::Checked { partition, records, .. } = &write.stage
                && let Some(disk) = partition.busy_disk(records.len())
            {
                match disks.iter_mut().find(|(known, _)| known.is_same(&disk)) {
                    Some((_, bytes)) => *bytes += records.len(),
                    None => disks.push((disk, records.len())),
                }
            }
        }
        (!disks.is_empty()).then_some(Self(disks))
    }

    /// Leaves half of the request's `timeout` for its commit.
    pub(super) async fn wait(self, timeout: Duration) {
        let each = (timeout / 2).max(WAIT_MIN) / u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        for (disk, bytes) in self.0 {
            disk.wait(Writer::Producer, bytes, each).await;
        }
    }
}
