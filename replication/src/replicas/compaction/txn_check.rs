//! Checks the transactions of a compacted log that an earlier release has written, before its first cleaning.

use ottla_protocol::model::Now;
use ottla_storage::cleaner::{CleanThrottle, Paced};
use ottla_storage::{OpenSegments, TxnCheckOutcome};

use super::{CompactionError, DirtyLog, Replicas};

impl Replicas {
    /// Returns whether the log can be cleaned now.
    pub(super) fn check_transactions(
        &self,
        due: &DirtyLog,
        now: Now,
        budget: &mut dyn CleanThrottle,
    ) -> bool {
        let checked = run_check(due, budget);
        checked.map_err(|error| self.record_failure(due, error, now)).is_ok()
    }
}

fn run_check(due: &DirtyLog, budget: &mut dyn CleanThrottle) -> Result<(), CompactionError> {
    let partition = &due.hosted.partition;
    let mut open = OpenSegments::default();
    let check = partition.inspect_in_steps(|log, _| log.plan_txn_check(&mut open))??;
    drop(open);
    let findings = check.run(&mut Paced::for_check(budget, due.hosted.directory.disk_queue()))?;
    let outcome = partition.maintain(|log, _| match due.version.was_replaced(log) {
        true => TxnCheckOutcome::Outdated,
        false => log.finish_txn_check(findings),
    })?;
    match outcome {
        TxnCheckOutcome::Consistent => Ok(()),
        TxnCheckOutcome::Contradicted(offset) => {
            tracing::error!(partition = %partition.name(), %offset,
                "this replica had lost track of a transaction, and its cleaner may have removed \
                 committed records; compare the replicas with `ottla partition verify`");
            Ok(())
        }
        TxnCheckOutcome::Undecided(offset) => Err(CompactionError::Undecided(offset)),
        TxnCheckOutcome::Outdated => Err(CompactionError::CHANGED),
    }
}
