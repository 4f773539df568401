//! Reports and retries the failures to delete old versions of the backup.
//!
//! Invariant: backups continue if the store rejects deletes.

use std::time::Duration;

use ottla_object_store::StoreError;
use ottla_platform::failures::{Subject, Task};
use ottla_protocol::model::MonoTime;

use super::BackupWriter;
use crate::paths;
use crate::versions::Series;

const RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl BackupWriter {
    pub(super) async fn prune(&self, series: Series) {
        let result = series.prune(&*self.store, &paths::backup_name(&self.metadata.image())).await;
        let retry_at = self.record_pruning(&Subject::Other(series.name().to_owned()), result);
        let retries = &mut self.backup_state.state.lock().pruning_retries;
        retries.remove(&series);
        retries.extend(retry_at.map(|at| (series, at)));
    }

    /// An operator's request for a backup makes every retry due.
    pub(super) async fn retry_pruning(&self, is_requested: bool) {
        let retries = self.backup_state.state.lock().pruning_retries.clone();
        for (series, at) in retries {
            if is_requested || self.clock.now().mono >= at {
                self.prune(series).await;
            }
        }
    }

    /// Returns when to retry. A write-once bucket is meant to keep old versions, so it may refuse.
    pub(super) fn record_pruning(
        &self,
        subject: &Subject,
        result: Result<(), StoreError>,
    ) -> Option<MonoTime> {
        let failures = self.failures.of(Task::BackupPruning);
        let is_write_once = self.backup_state.state.lock().is_write_once;
        let Some(error) = result.err().filter(|error| !(is_write_once && error.is_rejected()))
        else {
            failures.clear(subject);
            return None;
        };
        let was_reported = failures.failure(subject).is_some();
        failures.fail(subject, &error.cause);
        if !was_reported && failures.failure(subject).is_some() {
            tracing::warn!(%error, "cannot delete old versions of the backup; will retry");
        }
        Some(self.clock.now().mono.plus(RETRY_INTERVAL))
    }
}
