//! Records into the logs of their partitions.
//!
//! Owns: what a log's rules of the moment say of them (`min.insync.replicas`, `protocol::records::validate`),
//! and the append, in the request's order. Never: waits for what follows it.

use std::sync::Arc;

use bytes::Bytes;
use ottla_replication::partition::{Partition, SubmittedBatch, Until};
use ottla_replication::wait::Countdown;
use ottla_storage::flush::Left;
use ottla_storage::{AppendOrigin, LeaderAppend, LeaderBatch};

use super::copies::Copies;
use super::cost::Cost;
use super::leaders::enough_replicas;
use super::refusal::{Refusal, log_start};
use super::underway::{Acks, Records, Stage, Underway};
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;

/// What has to come before the answer.
pub(super) struct Commits {
    /// What this broker's disk has to do.
    pub(super) flushed: Arc<Countdown>,
    /// What needs other brokers.
    pub(super) replicated: Arc<Countdown>,
}

pub(super) fn appended(ctx: &RequestContext, request: &mut Underway, cost: Cost) -> Commits {
    let commits = Commits { flushed: Countdown::held(), replicated: Countdown::held() };
    let mut sending = Sending { ctx, acks: request.acks, commits: &commits, left: None, cost };
    for topic in &mut request.topics {
        let Some(entry) = &topic.entry else { continue };
        for of in &mut topic.partitions {
            let Stage::Judged { partition, records, origin } = &of.stage else { continue };
            match sending.append(entry, of.index, (partition, records, *origin)) {
                Ok(stage) => of.stage = stage,
                Err(refusal) => {
                    let place = (&topic.named, Some(&**entry));
                    *of = Records::refused(ctx, place, (of.index, of.turn), refusal);
                }
            }
        }
    }
    // Once all of them stand in their logs.
    if let Some(left) = sending.left {
        left.flush();
    }
    commits.flushed.done();
    commits.replicated.done();
    commits
}

/// What the partitions of a request have in common.
struct Sending<'a> {
    ctx: &'a RequestContext,
    acks: Acks,
    cost: Cost,
    commits: &'a Commits,
    /// The flush that this request sees to.
    left: Option<Left>,
}

impl Sending<'_> {
    fn append(
        &mut self,
        topic: &TopicEntry,
        index: i32,
        (partition, records, origin): (&Arc<Partition>, &Bytes, AppendOrigin),
    ) -> Result<Stage, Refusal> {
        let (ctx, all) = (self.ctx, self.acks == Acks::All);
        if all && topic.config.min_insync_replicas > 1 {
            enough_replicas(ctx, topic, index)?;
        }
        // Kafka tells where the log starts when it was the log that refused the records.
        let log_start = || log_start(partition);
        partition
            .admit_produce(records.len())
            .map_err(|error| Refusal::of_log(&error, log_start()))?;
        let batch = self
            .cost
            .validate(records, topic.rules_for(ctx.version), ctx.now.wall)
            .map_err(|error| Refusal::of_batch(&error, log_start()))?;
        let count = u64::try_from(batch.records_count()).unwrap_or(0);
        let (batch, frame_bytes) = (LeaderBatch::from(batch), ctx.frame_bytes);
        let stage = if let Some(group) = partition.group() {
            let copies = Copies::wanted(&ctx.services, topic, index, group).filter(|_| all);
            let batch = SubmittedBatch { batch, origin, frame_bytes };
            let until = if all { Until::Committed } else { Until::Appended };
            let wait = Some(&self.commits.replicated);
            let submission = partition.submit(batch, ctx.now, until, wait);
            Stage::Submitted(Arc::clone(partition), submission, copies)
        } else {
            let append =
                LeaderAppend { batches: std::slice::from_ref(&batch), origin, frame_bytes };
            let wait = all.then_some(&self.commits.flushed);
            let (appended, left) = partition
                .append_and_leave(&append, ctx.now, wait)
                .map_err(|error| Refusal::of_log(&error, log_start()))?;
            if let Some(left) = left
                && let Some(before) = self.left.replace(left)
            {
                // Two logs wait by now, which is the flush thread's work.
                before.flush();
            }
            Stage::Appended(Arc::clone(partition), appended)
        };
        topic.metrics.count_appended(count, records.len());
        Ok(stage)
    }
}
