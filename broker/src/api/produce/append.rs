//! Appends a Produce request's records to their partitions, in request order.
//!
//! Checks them against the topic's current config first (`min.insync.replicas`,
//! `protocol::records::validate`). It does not wait for the commit.

use std::sync::Arc;

use ottla_replication::executor::inline_flush;
use ottla_replication::partition::{AckLevel, SubmittedBatch};
use ottla_replication::wait::Countdown;
use ottla_storage::LeaderBatch;

use super::cost::ValidationCost;
use super::leaders::check_min_isr;
use super::min_isr::MinIsrWait;
use super::rejection::{Rejection, log_start};
use super::state::{Acks, PartitionWrite, ProduceState, Stage, TopicWrite};
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;

/// Returns the countdown that ends when all batches have reached the request's `acks` or failed.
pub(super) fn append_all(
    ctx: &RequestContext,
    request: &mut ProduceState,
    cost: ValidationCost,
) -> Arc<Countdown> {
    let appender = Appender { ctx, acks: request.acks, cost, commits: Countdown::held() };
    inline_flush::after(|| {
        request.topics.iter_mut().for_each(|topic| appender.append_topic(topic))
    });
    appender.commits.done();
    appender.commits
}

/// State shared by the appends of one request.
struct Appender<'a> {
    ctx: &'a RequestContext,
    acks: Acks,
    cost: ValidationCost,
    commits: Arc<Countdown>,
}

impl Appender<'_> {
    fn append_topic(&self, topic: &mut TopicWrite) {
        let Some(entry) = &topic.entry else { return };
        for write in &mut topic.partitions {
            if let Err(rejection) = self.append(entry, write) {
                let target = (&topic.wire_topic, Some(&**entry));
                *write = PartitionWrite::rejected(
                    self.ctx,
                    target,
                    (write.index, write.sequence),
                    rejection,
                );
            }
        }
    }

    fn append(&self, topic: &TopicEntry, write: &mut PartitionWrite) -> Result<(), Rejection> {
        let Stage::Checked { partition, records, origin, validated } = &write.stage else {
            return Ok(());
        };
        let index = write.index;
        let (ctx, acks_all) = (self.ctx, self.acks == Acks::All);
        if acks_all && topic.config.min_insync_replicas > 1 {
            check_min_isr(ctx, topic, index)?;
        }
        // Kafka reports the log start offset if the log rejected the records.
        let log_start = || log_start(partition);
        partition
            .admit_produce_from(write.sequence.map(|batch| batch.producer()), records.len())
            .map_err(|error| Rejection::from_log_error(&error, log_start()))?;
        let batch = match validated.as_deref() {
            Some(batch) => batch.clone(),
            None => self
                .cost
                .validate(records, topic.rules_for(ctx.version), ctx.now.wall)
                .map_err(|error| Rejection::from_batch_error(&error, log_start()))?,
        };
        let count = u64::try_from(batch.records_count()).unwrap_or(0);
        let batch = SubmittedBatch {
            batch: LeaderBatch::from(batch),
            origin: *origin,
            frame_bytes: ctx.frame_bytes,
        };
        let min_isr = partition
            .group()
            .and_then(|group| MinIsrWait::required(&ctx.services, topic, index, group))
            .filter(|_| acks_all);
        let waits = acks_all || partition.has_commit_backlog();
        let until = if waits { AckLevel::Committed } else { AckLevel::Appended };
        let submission = partition.submit(batch, ctx.now, until, Some(&self.commits));
        if let Some(error) = submission.take_immediate_rejection() {
            return Err(Rejection::from_log_error(&error, log_start()));
        }
        topic.metrics.count_appended(count, records.len());
        write.stage = Stage::Submitted(Arc::clone(partition), submission, min_isr);
        Ok(())
    }
}
