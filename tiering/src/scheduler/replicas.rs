//! Compares replicas with the store before they lead: all of them at startup, and one after an unclean
//! election.
//!
//! It changes neither the store nor a remote state, so it needs no lease.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use ottla_replication::partition::Partition;

use super::{Tiering, VERIFICATIONS_MAX};
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::partition_view::PartitionView;
use crate::store_check::{Continuation, LogMatch, find_newer};

/// How long startup waits without any response from the store.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);

impl Tiering {
    /// Marks the tiered replicas that are behind the store, so that they take no writes. Call it before
    /// clients are served. A broker starts during an outage too, and its leaders compare once that is over.
    pub fn check_replicas(&self) -> BoxFuture<'_, ()> {
        let mut checks = Vec::new();
        for topic in self.topics.all().iter().filter(|topic| topic.config.tier.is_some()) {
            checks.extend(topic.partitions().map(|(_, one)| self.check_replica(Arc::clone(one))));
        }
        Box::pin(async move {
            let mut left = checks.len();
            let mut checks = stream::iter(checks).buffer_unordered(VERIFICATIONS_MAX);
            while let Ok(Some(result)) = tokio::time::timeout(STARTUP_TIMEOUT, checks.next()).await
            {
                match result {
                    Ok(()) => left -= 1,
                    Err(error) if error.is_store_outage() => break,
                    Err(error) => {
                        tracing::debug!(%error, "cannot compare a replica with the store")
                    }
                }
            }
            if left > 0 {
                tracing::warn!(
                    replicas = left,
                    "serving tiered replicas that could not be compared with the object store yet"
                );
            }
        })
    }

    fn check_replica(&self, partition: Arc<Partition>) -> BoxFuture<'_, Result<(), TieringError>> {
        Box::pin(async move {
            let current = self.view(&partition).await?;
            if let Some(stored) = find_newer(&self.context, &current).await? {
                current.set_newer_list(Some(stored.as_newer_list(None))).await?;
                self.behind.lock().push(partition);
            }
            Ok(())
        })
    }

    async fn view(&self, partition: &Arc<Partition>) -> Result<PartitionView, TieringError> {
        let partition = Arc::clone(partition) as Arc<dyn LeaderPartition>;
        PartitionView::load(&self.context, &partition).await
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
