//! Lets sole replicas that have lost uploaded records from their disks continue after those records.
//!
//! It retries while the object store is unavailable, and health reports the partitions that wait.

use std::sync::Arc;
use std::time::Duration;

use ottla_platform::failures::{Subject, Task};
use ottla_platform::stop::StopSignal;
use ottla_replication::partition::Partition;

use super::BackupWriter;
use crate::tiered_refill;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl BackupWriter {
    pub(super) async fn run_lost_tails(&self, mut stopping: StopSignal) {
        let mut waiting = Vec::new();
        loop {
            waiting.extend(self.replicas.take_lost_tails());
            let mut failures = Vec::new();
            for partition in std::mem::take(&mut waiting) {
                let result = tokio::select! {
                    biased;
                    () = stopping.stopped() => return,
                    result = self.continue_after_lost_tail(&partition) => result,
                };
                if let Err(cause) = result {
                    failures.push((Subject::partition(partition.name()), cause));
                    waiting.push(partition);
                }
            }
            self.failures.of(Task::LostTail).record_round(failures);
            if stopping.pause(&self.clock, POLL_INTERVAL).await.is_break() {
                return;
            }
        }
    }

    async fn continue_after_lost_tail(&self, partition: &Arc<Partition>) -> Result<(), String> {
        let replica = Arc::clone(partition);
        let state = self.host.run_blocking(move || replica.lost_tail()).await;
        let Some(state) = state.map_err(|error| error.to_string())? else { return Ok(()) };
        let parts = (&*self.store as _, &*self.tiering, &self.host);
        let now = self.clock.now();
        let log = tiered_refill::after_lost_tail(parts, partition, &state, now).await;
        let (log, start) = log.map_err(|error| error.cause)?;
        self.replace_sole_log(partition, move |replica| {
            replica.continue_after_lost_tail(*log, start, now)
        })
        .await?;
        tracing::warn!(partition = %partition.name(), uploaded = %state.uploaded,
            "continuing after the records in tiered storage; any later ones are lost");
        Ok(())
    }

    /// Runs `replace` on a disk thread, unless the replica is moving.
    pub(super) async fn replace_sole_log(
        &self,
        partition: &Arc<Partition>,
        replace: impl FnOnce(&Arc<Partition>) -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), String> {
        let replicas = Arc::clone(&self.replicas);
        let partition = Arc::clone(partition);
        let replace = move || {
            if !replicas.discard_failed_moves(partition.name()) {
                return Err("the replica is moving to another log directory; retry".to_owned());
            }
            replace(&partition).map_err(|error| error.to_string())
        };
        self.host.run_blocking(replace).await.map_err(|error| error.to_string())??;
        self.tiering.wake_up();
        Ok(())
    }
}
