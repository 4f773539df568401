//! Appends the source's batches to the partition, and moves its log start offset.

use std::sync::Arc;

use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::batches::RawBatch;
use ottla_protocol::model::Offset;
use ottla_replication::partition::{Outcome, Partition, Submission, SubmittedBatch};
use ottla_replication::wait::{Countdown, Waiting};
use ottla_storage::{AppendError, AppendOrigin, LeaderBatch};

use super::Worker;
use crate::fetch::local_problem;
use crate::pool::{Delivery, Queue};

/// Batches that are not committed yet, and the response whose memory they use.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    commits: Option<Arc<Countdown>>,
    submissions: Vec<Arc<Submission>>,
    _backlog: Option<CachedBacklog>,
    _delivery: Option<Delivery>,
}

/// Clears the tail cache when dropped. It has a backlog only for the followers, in the response's own buffer.
#[derive(Debug)]
struct CachedBacklog(Arc<Partition>);

impl Drop for CachedBacklog {
    fn drop(&mut self) {
        drop(self.0.try_inspect(|log, _| log.clear_tail_cache()));
    }
}

impl InFlight {
    /// Can be cancelled and called again.
    pub(super) async fn wait(&mut self) -> Result<(), Problem> {
        if let Some(commits) = &self.commits {
            Waiting(Arc::clone(commits)).await;
        }
        std::mem::take(self).submissions.iter().try_for_each(|submission| {
            match submission.outcome() {
                Outcome::Committed(_) => Ok(()),
                Outcome::Rejected(error) => Err(local_problem(error)),
                _ => Err(local_problem("its leader has no majority")),
            }
        })
    }
}

impl Worker {
    /// Submits batches that were fetched to follow `log_end`.
    pub(super) fn append(
        &self,
        mut log_end: Offset,
        batches: &[RawBatch],
        delivery: Option<Delivery>,
    ) -> Result<InFlight, Problem> {
        if batches.is_empty() {
            return Ok(InFlight::default());
        }
        let batches = Vec::from_iter(
            batches.iter().map(|one| LeaderBatch { header: one.header, payload: one.payload() }),
        );
        let bytes = batches.iter().map(|one| one.header.size()).sum();
        // A failover's markers may use the disk's reserve.
        if delivery.is_some() {
            self.partition.admit_produce(bytes).map_err(local_problem)?;
        }
        let prepared =
            self.partition.maintain(|log, _| log.prepare_gaps(&batches)).map_err(local_problem)?;
        if let Err(AppendError::Log(error)) = &prepared {
            self.partition.report_log_error(error);
        }
        prepared.map_err(local_problem)?;
        let records = batches.iter().map(|one| u64::from(one.header.records_count.unsigned_abs()));
        self.current().entry.metrics.count_appended(records.sum(), bytes);
        let (commits, now) = (Countdown::held(), self.parts().clock.now());
        let is_backlog = delivery.as_ref().is_some_and(|one| one.queue != Queue::CaughtUp);
        let backlog = is_backlog.then(|| CachedBacklog(Arc::clone(&self.partition)));
        // The tail cache must copy the batches that it keeps, or they would keep the response alive.
        let frame_bytes = if is_backlog { 0 } else { usize::MAX };
        let submit = |batch: LeaderBatch| {
            let origin = AppendOrigin::Mirror { log_end };
            log_end = batch.header.next_offset();
            self.partition.submit_in_epoch(
                self.epoch,
                SubmittedBatch { batch, origin, frame_bytes },
                now,
                &commits,
            )
        };
        let submissions = batches.into_iter().map(submit).collect();
        commits.done();
        Ok(InFlight { commits: Some(commits), submissions, _backlog: backlog, _delivery: delivery })
    }

    pub(super) async fn delete_below(&self, start: Offset) -> Result<Offset, Problem> {
        if let Some(group) = self.partition.group() {
            return Box::pin(group.delete_records(start)).await.map_err(local_problem);
        }
        let partition = Arc::clone(&self.partition);
        let deleted = self.parts().host.run_blocking(move || partition.delete_records(start)).await;
        deleted.map_err(local_problem)?.map_err(local_problem)
    }
}
