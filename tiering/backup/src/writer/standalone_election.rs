//! Runs the unclean election of a standalone broker's partition that lacks uploaded records.
//!
//! Invariant: the leader epoch rises before the log is replaced, so an interrupted election leaves the
//! partition stopped, and can be repeated.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_broker_cluster::unclean_election::continuation_message;
use ottla_coordinator::metadata::RaiseLeaderEpoch;
use ottla_protocol::model::LeaderEpoch;
use ottla_replication::partition::Partition;
use ottla_replication::raft::BackupCheck;

use super::BackupWriter;
use crate::tiered_refill;

impl BackupWriter {
    /// Lets the partition continue after the uploaded records. Returns what was lost, or why it failed.
    pub fn elect_standalone(
        &self,
        partition: Arc<Partition>,
    ) -> BoxFuture<'_, Result<String, String>> {
        Box::pin(async move {
            let parts = (&*self.store as _, &*self.tiering, &self.host);
            let (name, now) = (partition.name().clone(), self.clock.now());
            let checked = tiered_refill::check(parts, &partition, now).await;
            let BackupCheck::Uploaded(log, stored) = checked.map_err(|error| error.to_string())?
            else {
                return Err("tiered storage is no longer ahead of the partition".to_owned());
            };
            let end = log.manifest().next;
            let raise = RaiseLeaderEpoch {
                topic_id: partition.topic_id(),
                partition: name.partition,
                above: log.epoch_at(end).unwrap_or(LeaderEpoch::NONE),
            };
            self.metadata.submit(raise).await.map_err(|code| code.to_string())?;
            self.replace_sole_log(&partition, move |replica| {
                replica.continue_after_uploaded(*log, stored, now)
            })
            .await?;
            let message = continuation_message(self.me, end.get());
            tracing::error!(partition = %name, "UNCLEAN ELECTION: {message}");
            Ok(message)
        })
    }
}
