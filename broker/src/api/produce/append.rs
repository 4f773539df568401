//! Appends a Produce request's records to their partitions, in request order.
//!
//! Checks them against the topic's current config first (`min.insync.replicas`,
//! `protocol::records::validate`). It does not wait for the commit.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::records::ValidatedBatch;
use ottla_replication::partition::{AckLevel, Partition, SubmittedBatch};
use ottla_replication::wait::Countdown;
use ottla_storage::flush::DeferredFlush;
use ottla_storage::{AppendOrigin, LeaderAppend, LeaderBatch};

use super::cost::ValidationCost;
use super::leaders::check_min_isr;
use super::min_isr::MinIsrWait;
use super::rejection::{Rejection, log_start};
use super::state::{Acks, PartitionWrite, ProduceState, Stage};
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;

/// The countdowns that must finish before the response is sent.
pub(super) struct CommitWaits {
    /// Flushes of the local disk.
    pub(super) flushed: Arc<Countdown>,
    /// Appends that go through Raft replication.
    pub(super) replicated: Arc<Countdown>,
}

pub(super) fn append_all(
    ctx: &RequestContext,
    request: &mut ProduceState,
    cost: ValidationCost,
) -> CommitWaits {
    let commits = CommitWaits { flushed: Countdown::held(), replicated: Countdown::held() };
    let mut appender =
        Appender { ctx, acks: request.acks, commits: &commits, deferred_flush: None, cost };
    for topic in &mut request.topics {
        let Some(entry) = &topic.entry else { continue };
        for write in &mut topic.partitions {
            let Stage::Checked { partition, records, origin, validated } = &write.stage else {
                continue;
            };
            match appender.append(
                entry,
                write.index,
                (partition, records, *origin),
                validated.as_deref(),
            ) {
                Ok(stage) => write.stage = stage,
                Err(rejection) => {
                    let target = (&topic.wire_topic, Some(&**entry));
                    *write = PartitionWrite::rejected(
                        ctx,
                        target,
                        (write.index, write.sequence),
                        rejection,
                    );
                }
            }
        }
    }
    // Flush only after all records are appended.
    if let Some(flush) = appender.deferred_flush {
        flush.flush();
    }
    commits.flushed.done();
    commits.replicated.done();
    commits
}

/// State shared by the appends of one request.
struct Appender<'a> {
    ctx: &'a RequestContext,
    acks: Acks,
    cost: ValidationCost,
    commits: &'a CommitWaits,
    /// The flush that this request is responsible for.
    deferred_flush: Option<DeferredFlush>,
}

impl Appender<'_> {
    fn append(
        &mut self,
        topic: &TopicEntry,
        index: i32,
        (partition, records, origin): (&Arc<Partition>, &Bytes, AppendOrigin),
        validated: Option<&ValidatedBatch>,
    ) -> Result<Stage, Rejection> {
        let (ctx, acks_all) = (self.ctx, self.acks == Acks::All);
        if acks_all && topic.config.min_insync_replicas > 1 {
            check_min_isr(ctx, topic, index)?;
        }
        // Kafka reports the log start offset if the log rejected the records.
        let log_start = || log_start(partition);
        partition
            .admit_produce(records.len())
            .map_err(|error| Rejection::from_log_error(&error, log_start()))?;
        let batch = match validated {
            Some(batch) => batch.clone(),
            None => self
                .cost
                .validate(records, topic.rules_for(ctx.version), ctx.now.wall)
                .map_err(|error| Rejection::from_batch_error(&error, log_start()))?,
        };
        let count = u64::try_from(batch.records_count()).unwrap_or(0);
        let (batch, frame_bytes) = (LeaderBatch::from(batch), ctx.frame_bytes);
        let stage = if let Some(group) = partition.group() {
            let min_isr =
                MinIsrWait::required(&ctx.services, topic, index, group).filter(|_| acks_all);
            let batch = SubmittedBatch { batch, origin, frame_bytes };
            let until = if acks_all { AckLevel::Committed } else { AckLevel::Appended };
            let wait = Some(&self.commits.replicated);
            let submission = partition.submit(batch, ctx.now, until, wait);
            Stage::Submitted(Arc::clone(partition), submission, min_isr)
        } else {
            let append =
                LeaderAppend { batches: std::slice::from_ref(&batch), origin, frame_bytes };
            let wait = acks_all.then_some(&self.commits.flushed);
            let (appended, flush) = partition
                .append_deferring_flush(&append, ctx.now, wait)
                .map_err(|error| Rejection::from_log_error(&error, log_start()))?;
            if let Some(flush) = flush
                && let Some(before) = self.deferred_flush.replace(flush)
            {
                // Two logs now need a flush, which is work for the flush thread.
                before.flush();
            }
            Stage::Appended(Arc::clone(partition), appended)
        };
        topic.metrics.count_appended(count, records.len());
        Ok(stage)
    }
}
