//! Compares replicas with the store before they lead: all of them at startup, and one after an unclean
//! election.
//!
//! It changes neither the store nor a remote state, so it needs no lease.

use std::sync::Arc;

use ottla_replication::partition::Partition;
use ottla_tiering_model::{ListId, Segment};

use super::Tiering;
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::partition_view::PartitionView;
use crate::segment_lists::SegmentCursor;
use crate::store_check::{Continuation, LogMatch, find_newer};

impl Tiering {
    /// Marks a replica that is behind the store, so that it takes no writes. With `needs_list`, a store
    /// that has neither a newer list nor the replica's own is an error: it may be unmounted.
    pub(super) async fn check_replica(
        &self,
        partition: &Arc<Partition>,
        needs_list: bool,
    ) -> Result<(), TieringError> {
        let current = self.view(partition).await?;
        if let Some(stored) = find_newer(&self.context, &current).await? {
            // The leader's worker may know more by now.
            if partition.newer_list().is_none() {
                current.set_newer_list(Some(stored.as_newer_list(None))).await?;
            }
            self.behind.lock().push(Arc::clone(partition));
            self.wake_up();
        } else if let Some(own) = current.upload_state.list.filter(|_| needs_list) {
            current.lists(&self.context).list(own).await?;
        }
        Ok(())
    }

    async fn view(&self, partition: &Arc<Partition>) -> Result<PartitionView, TieringError> {
        let partition = Arc::clone(partition) as Arc<dyn LeaderPartition>;
        PartitionView::load(&self.context, &partition).await
    }

    /// The segment whose producer state a replica continues with that lacks its own uploads. `None` if it has
    /// no uploaded records left, or its topic has given them up.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn last_own_segment(
        &self,
        partition: &Arc<Partition>,
    ) -> Result<Option<Segment>, TieringError> {
        let topic = self.topics.by_id(partition.topic_id());
        if topic.is_some_and(|topic| topic.config.tier.is_none()) {
            return Ok(None);
        }
        self.check_replica(partition, false).await?;
        let current = self.view(partition).await?;
        // The replica's own list may be deleted, and a newer one has the same segments.
        let newer =
            partition.newer_list().map(|list| ListId { generation: list.generation, id: list.id });
        let Some(id) = newer.or(current.upload_state.list) else { return Ok(None) };
        let list = current.lists(&self.context).list(id).await?;
        let last = current.uploaded.plus(-1);
        let mut cursor = SegmentCursor::starting_at(&list, current.lists(&self.context), last);
        Ok(cursor.next().await?.filter(|segment| segment.to == current.uploaded))
    }

    /// Where an elected replica must continue; `None` if its log has all uploaded records.
    ///
    /// # Errors
    /// The store or the log cannot be read.
    pub async fn continuation(
        &self,
        partition: &Arc<Partition>,
    ) -> Result<Option<Continuation>, TieringError> {
        // The scan forgets the replica's time as a leader.
        self.wake_up();
        let mut current = self.view(partition).await?;
        let Some(stored) = find_newer(&self.context, &current).await? else { return Ok(None) };
        let diverged_from = match stored.compare(&self.context, &current).await? {
            LogMatch::Complete => {
                // It adopts the list as the leader.
                current.set_newer_list(Some(stored.as_newer_list(None))).await?;
                self.behind.lock().push(Arc::clone(partition));
                self.wake_up();
                return Ok(None);
            }
            LogMatch::Prefix => None,
            LogMatch::Diverged => Some(current.source.from),
        };
        stored.apply_to(&self.context, &mut current).await?;
        // The state that committed the list had the generation after it.
        let state = current.to_state(stored.id.generation.saturating_add(1));
        Ok(Some(Continuation { state, last: stored.last, diverged_from }))
    }
}
