//! Initializes the logs of partitions that were restored from a lost cluster.
//!
//! Picks the replica whose log starts after the records in the object store. It takes the offsets from the
//! metadata and does not access the store.
//! Invariant: only one replica is initialized this way; the others replicate its log and remote state.

use ottla_coordinator::metadata::{MetadataImage, PartitionImage, RestorePoint};
use ottla_protocol::model::{NodeId, Now, PartitionId, Uuid};
use ottla_replication::partition::{Partition, PartitionError, RemoteState};
use ottla_storage::leader_epoch::EpochEntry;

/// Starts a new log at the end of the restored records, if this replica is the sole initial voter.
/// Returns whether the log may be served.
pub(crate) fn initialize_log(
    image: &MetadataImage,
    (topic, index, state): (Uuid, PartitionId, &PartitionImage),
    (me, partition): (NodeId, &Partition),
    now: Now,
) -> Result<bool, PartitionError> {
    let Some(point) =
        image.restore_point(topic, index).filter(|_| is_sole_initial_replica(state, me))
    else {
        return Ok(true);
    };
    if point.compacted_version().is_some() {
        return Ok(pending_download(image, me, partition).is_none());
    }
    let epochs = point.epochs.iter();
    let epochs: Vec<EpochEntry> =
        epochs.map(|entry| EpochEntry { epoch: entry.epoch, start: entry.start }).collect();
    partition.restore_from_remote(remote_state(point), &epochs, now).map(|()| true)
}

/// The restore point of a compacted partition whose records this replica has yet to download.
#[must_use]
pub fn pending_download<'a>(
    image: &'a MetadataImage,
    me: NodeId,
    partition: &Partition,
) -> Option<&'a RestorePoint> {
    let (topic, index) = (partition.topic_id(), partition.name().partition);
    let (point, state) =
        (image.restore_point(topic, index)?, image.topic_by_id(topic)?.partition(index)?);
    // An unclean election has accepted the log as it is.
    let is_first = is_sole_initial_replica(state, me) && state.formation.is_none();
    (is_first && point.compacted_version().is_some() && partition.log_end() < point.end)
        .then_some(point)
}

fn remote_state(point: &RestorePoint) -> RemoteState {
    let RestorePoint { generation, start, end, note, .. } = point;
    RemoteState {
        generation: *generation,
        start: *start,
        uploaded: *end,
        upload_state: note.0.clone().into(),
    }
}

/// Whether this is the partition's only replica, apart from those that are being added.
fn is_sole_initial_replica(state: &PartitionImage, me: NodeId) -> bool {
    let mut existing = state.replicas.iter().filter(|node| !state.adding.contains(node));
    existing.next() == Some(&me) && existing.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::tests::image;

    #[test]
    fn only_the_sole_initial_replica_initializes_the_log() {
        let is_first =
            |state: &PartitionImage, node| super::is_sole_initial_replica(state, NodeId(node));
        let begun = image(&[1, 2, 3], &[1, 3], 0);
        assert!(is_first(&begun, 2) && !is_first(&begun, 1));
        let grown = image(&[1, 2, 3], &[], 0);
        assert!(!is_first(&grown, 2), "a new disk replicates from the others");
        assert!(is_first(&image(&[2], &[], 0), 2), "no other replica has records");
    }
}
