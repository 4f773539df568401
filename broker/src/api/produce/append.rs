//! Appends a Produce request's records to their partitions, in request order.
//!
//! Checks them against the topic's current config first (`min.insync.replicas`,
//! `protocol::records::validate`). It does not wait for the commit.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::TopicProduceData;
use ottla_protocol::records::validate::{BatchRewrite, validation_bytes};
use ottla_protocol::records::{ValidatedBatch, ValidationError, validate};
use ottla_replication::executor::inline_flush;
use ottla_replication::partition::{AckLevel, QueuedMemory, SubmittedBatch};
use ottla_replication::wait::Countdown;
use ottla_replication::workers;
use ottla_storage::LeaderBatch;

use super::cost::ValidationCost;
use super::leaders::check_min_isr;
use super::min_isr::MinIsrWait;
use super::rejection::{Rejection, log_start};
use super::state::{Acks, PartitionWrite, ProduceState, Stage, TopicWrite};
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;
use crate::platform::memory::{Purpose, Reservation};

/// The result of a batch's validation, and the reservation under which it ran.
type Validated = (Result<ValidatedBatch, ValidationError>, Option<Reservation>);

/// State shared by the appends of one request.
pub(super) struct Appender {
    acks: Acks,
    commits: Arc<Countdown>,
}

impl Appender {
    pub(super) fn new(acks: Acks) -> Self {
        Self { acks, commits: Countdown::held() }
    }

    /// Returns the countdown that ends when all batches have reached the request's `acks` or failed.
    pub(super) fn finish(self) -> Arc<Countdown> {
        self.commits.done();
        self.commits
    }

    /// Breaks at the first batch that is too expensive for a worker.
    pub(super) fn append_on_worker(
        &self,
        ctx: &RequestContext,
        request: &mut ProduceState,
        cost: ValidationCost,
    ) -> ControlFlow<()> {
        inline_flush::after(|| {
            for TopicWrite { wire_topic, entry, partitions } in &mut request.topics {
                let Some(entry) = entry.as_deref() else { continue };
                for write in partitions {
                    let Stage::Checked { records, validated, .. } = &mut write.stage else {
                        continue;
                    };
                    let validate = || {
                        cost.validate_on_worker(records, entry.rules_for(ctx.version), ctx.now.wall)
                    };
                    let Some(batch) = validated.take().map(|batch| Ok(*batch)).or_else(validate)
                    else {
                        return ControlFlow::Break(());
                    };
                    self.append_or_reject(ctx, (wire_topic, entry), write, (batch, None));
                }
            }
            ControlFlow::Continue(())
        })
    }

    /// Appends the batches that [`Self::append_on_worker`] has left.
    pub(super) async fn append_rest(&self, ctx: &mut RequestContext, request: &mut ProduceState) {
        for TopicWrite { wire_topic, entry, partitions } in &mut request.topics {
            let Some(entry) = entry.as_deref() else { continue };
            for write in partitions {
                let Stage::Checked { records, validated, .. } = &mut write.stage else { continue };
                let validated = match validated.take() {
                    Some(batch) => (Ok(*batch), None),
                    None => validate_reserved(ctx, entry, records).await,
                };
                self.append_or_reject(ctx, (wire_topic, entry), write, validated);
            }
        }
    }

    fn append_or_reject(
        &self,
        ctx: &RequestContext,
        (wire_topic, entry): (&TopicProduceData, &TopicEntry),
        write: &mut PartitionWrite,
        validated: Validated,
    ) {
        if let Err(rejection) = self.append(ctx, entry, write, validated) {
            let position = (write.index, write.sequence);
            *write = PartitionWrite::rejected(ctx, (wire_topic, Some(entry)), position, rejection);
        }
    }

    fn append(
        &self,
        ctx: &RequestContext,
        topic: &TopicEntry,
        write: &mut PartitionWrite,
        (batch, memory): Validated,
    ) -> Result<(), Rejection> {
        let Stage::Checked { partition, records, origin, .. } = &write.stage else {
            return Ok(());
        };
        let (index, acks_all) = (write.index, self.acks == Acks::All);
        if acks_all && topic.config.min_insync_replicas > 1 {
            check_min_isr(ctx, topic, index)?;
        }
        // Kafka reports the log start offset if the log rejected the records.
        let log_start = || log_start(partition);
        partition
            .admit_produce_from(write.sequence.map(|batch| batch.producer()), records.len())
            .map_err(|error| Rejection::from_log_error(&error, log_start()))?;
        let batch = batch.map_err(|error| Rejection::from_batch_error(&error, log_start()))?;
        let charge = |bytes| ctx.services.pool(Purpose::Requests).charge(bytes);
        let rebuilt = (batch.rewrite == BatchRewrite::Rebuilt)
            .then(|| memory.unwrap_or_else(|| charge(batch.size())));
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
        if submission.is_replicated() {
            // A request that had to wait may have lost its reservation.
            let frame =
                ctx.frame_memory.upgrade().or_else(|| Some(Arc::new(charge(records.len()))));
            submission.hold(QueuedMemory { frame, rebuilt });
        }
        topic.metrics.count_appended(count, records.len());
        let activity = &ctx.connection.client.activity;
        activity.record_write(topic.id, self.acks, count, records.len(), ctx.now.mono);
        ctx.record_traffic([((topic.id, index), records.len() as u64)].into_iter());
        write.stage = Stage::Submitted(Arc::clone(partition), submission, min_isr);
        Ok(())
    }
}

/// Validates a batch outside the workers. The reservation shrinks to a rebuilt batch, so that recompression
/// cannot run ahead of the appends.
async fn validate_reserved(
    ctx: &mut RequestContext,
    topic: &TopicEntry,
    records: &Bytes,
) -> Validated {
    let rules = topic.rules_for(ctx.version);
    let _permit = workers::computation_permit(topic.id.as_u128()).await;
    let mut memory =
        ctx.services.pool(Purpose::Decompression).reserve(validation_bytes(records, rules)).await;
    ctx.now = ctx.services.clock.now();
    let batch = workers::computing(|| validate(records, rules, ctx.now.wall));
    memory.resize(batch.as_ref().map_or(0, ValidatedBatch::size));
    (batch, Some(memory))
}
