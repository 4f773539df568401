//! Finds the replicas that are outside the ISR because a reassignment is still copying them.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::metadata::{Partition, PartitionView};
use ottla_client::{Client, replicas};

/// Listing reassignments may need the controller, and partitions must be listed quickly without one.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The replicas that reassignments are adding; `None` if they were not listed.
#[derive(Debug)]
pub(crate) struct AddingReplicas(Option<BTreeMap<Partition, Vec<i32>>>);

impl AddingReplicas {
    /// Lists the reassignments, but only if one of `partitions` is under-replicated.
    pub(crate) async fn fetch(client: &Client, partitions: Vec<&PartitionView>) -> Self {
        if !partitions.into_iter().any(PartitionView::under_replicated) {
            return Self(None);
        }
        let listed = Box::pin(replicas::list_reassignments(client));
        let Ok(Ok(moves)) = tokio::time::timeout(TIMEOUT, listed).await else { return Self(None) };
        Self(Some(moves.into_iter().map(|one| (one.partition, one.adding)).collect()))
    }

    /// The number of a partition's replicas, without those that are known to be added.
    pub(crate) fn replication_factor(&self, topic: &str, partition: &PartitionView) -> usize {
        let key = (topic.to_owned(), partition.index);
        let adding = self.0.as_ref().and_then(|moves| moves.get(&key));
        partition.replicas.iter().filter(|id| adding.is_none_or(|ids| !ids.contains(*id))).count()
    }

    /// The brokers to which a partition is still being copied; `None` if that is unknown.
    pub(crate) fn copying_to(&self, topic: &str, partition: &PartitionView) -> Option<Vec<i32>> {
        if !partition.under_replicated() {
            return Some(Vec::new());
        }
        let key = (topic.to_owned(), partition.index);
        let mut ids = self.0.as_ref()?.get(&key).cloned().unwrap_or_default();
        ids.retain(|id| !partition.in_sync.contains(id));
        Some(ids)
    }
}
