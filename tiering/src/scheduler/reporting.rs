//! Records the results of rounds as task failures, and forgets those of partitions that have left.
//!
//! During an outage the partitions take turns to probe the store, so its failures are the broker's.

use std::collections::HashSet;

use ottla_platform::failures::{Subject, Task, TaskFailures};
use tokio::task::Id;

use super::{RunningRound, Scheduler};
use crate::error::TieringError;
use crate::worker::{PartitionWorker, RoundKind, RoundOutcome};

const TASKS: [Task; 3] = [Task::StoreCheck, Task::RemoteUpload, Task::RemoteDeletion];

impl Scheduler {
    /// Call it before [`Self::on_finished`].
    pub(super) fn report(
        &self,
        failures: &TaskFailures,
        id: Id,
        worker: &PartitionWorker,
        result: &Result<RoundOutcome, TieringError>,
    ) {
        let Some(RunningRound { key, kind, .. }) = self.running.get(&id) else { return };
        let (subject, is_deletion) = (Subject::partition(&key.name), *kind == RoundKind::Delete);
        let own = failures.of(if is_deletion { Task::RemoteDeletion } else { Task::RemoteUpload });
        match result {
            Err(error) if error.is_expected() => {}
            Err(error @ TieringError::BehindStore(_)) => {
                failures.of(Task::StoreCheck).fail(&subject, error);
                own.retain(|other| ![&subject, &Subject::Broker].contains(&other));
            }
            Err(error) if error.is_store_outage() => own.fail(&Subject::Broker, error),
            Err(error) => own.fail(&subject, error),
            Ok(RoundOutcome::Next(_)) if *kind == RoundKind::Check => {}
            Ok(outcome) => {
                let is_idle = !matches!(outcome, RoundOutcome::Next(_));
                failures.of(Task::StoreCheck).clear(&subject);
                // A listing says nothing about writes.
                if !is_idle && *kind != RoundKind::Verify {
                    own.clear(&Subject::Broker);
                }
                // A rejected delete does not fail its round, and must not restart the grace period.
                if !is_deletion {
                    own.clear(&subject);
                }
                let deletions = failures.of(Task::RemoteDeletion);
                match worker.rejected_deletion() {
                    Some(error) => deletions.fail(&subject, error),
                    None if is_idle || is_deletion => deletions.clear(&subject),
                    None => {}
                }
            }
        }
    }

    /// Forgets the partitions that this broker no longer leads, and an outage that no partition waits for.
    pub(super) fn forget_failures(&self, failures: &TaskFailures) {
        if !TASKS.iter().any(|task| failures.of(*task).has_failures()) {
            return;
        }
        let led: HashSet<_> = self.entries.keys().map(|key| &key.name).collect();
        let is_waiting = self.entries.values().any(|entry| entry.failures > 0);
        for task in TASKS {
            failures.of(task).retain(|subject| match subject {
                Subject::Partition(name) => led.contains(name),
                _ => is_waiting,
            });
        }
    }
}
