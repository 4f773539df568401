//! Keeps `cluster health` from reporting the extra replicas of a reassignment as failures.

use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::metadata::{ClusterView, PartitionView};
use ottla_client::replicas::{OngoingReassignment, list_reassignments};

/// The metadata, in which a moving partition has only its old or only its new replicas.
pub(super) async fn metadata(client: &Client) -> Result<ClusterView, ClientError> {
    // Moves start and end between the requests, so they are listed before and after.
    let Ok(mut moves) = list_reassignments(client).await else {
        return client.metadata(None).await;
    };
    let mut view = client.metadata(None).await?;
    moves.extend(list_reassignments(client).await.unwrap_or_default());
    for moving in &moves {
        let (name, index) = &moving.partition;
        let Some(topic) = view.topics.iter_mut().find(|one| one.name == *name) else { continue };
        if let Some(partition) = topic.partitions.iter_mut().find(|one| one.index == *index) {
            remove_extra_replicas(partition, moving);
        }
    }
    Ok(view)
}

fn remove_extra_replicas(partition: &mut PartitionView, moving: &OngoingReassignment) {
    if partition.replicas != moving.replicas {
        return;
    }
    let is_copied = moving.adding.iter().all(|id| partition.in_sync.contains(id));
    let extra = if is_copied { &moving.removing } else { &moving.adding };
    for ids in [&mut partition.replicas, &mut partition.in_sync, &mut partition.offline] {
        ids.retain(|id| !extra.contains(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moving_partition_is_behind_only_if_it_lacks_a_replica_that_it_needs() {
        let moving = OngoingReassignment {
            partition: ("t".to_owned(), 0),
            replicas: vec![1, 2, 4, 3],
            adding: vec![4],
            removing: vec![3],
        };
        let is_behind = |in_sync: &[i32]| {
            let (replicas, in_sync) = (moving.replicas.clone(), in_sync.to_vec());
            let mut partition = PartitionView { replicas, in_sync, ..PartitionView::default() };
            remove_extra_replicas(&mut partition, &moving);
            partition.under_replicated()
        };
        assert!(!is_behind(&[1, 2, 3]) && !is_behind(&[1, 2, 4]));
        assert!(is_behind(&[1, 2]) && is_behind(&[1, 3, 4]));
    }
}
