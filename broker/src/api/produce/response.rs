//! Waits for the outcome of a Produce request and builds its response.
//!
//! Reports whether records were committed, sufficiently replicated or rejected, or have an unknown outcome.
//! It does not change what happens to them.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{
    LeaderIdAndEpoch, PartitionProduceResponse, TopicProduceResponse,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, Uuid};
use ottla_replication::partition::{Outcome, Partition, Submission};
use ottla_replication::wait::{Countdown, Waiting};
use ottla_storage::AppendInfo;

use super::leaders::LeaderHints;
use super::min_isr::MinIsrWait;
use super::rejection::{Rejection, log_start};
use super::rejection_log::report_failure;
use super::state::{Acks, PartitionWrite, ProduceState, Stage, TopicWrite};
use crate::api::handler::{HandlerOutput, Reply, RequestContext};
use crate::cluster::leader_change::await_new_leaders;
use crate::metadata::topics::TopicEntry;
use crate::net::client_state::batch_order::OrderKey;
use crate::services::Services;

/// From this version on a response names a partition's current leader and its endpoint (KIP-951).
const CURRENT_LEADER_FROM: i16 = 10;

/// The minimum timeout of a flush. Kafka acknowledges a single replica's append at once, whatever the
/// client's timeout. Here a timeout shorter than the flush would make the client resend the records.
const FLUSH_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// How often a waiting request checks that this broker still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn reply(
    ctx: &RequestContext,
    request: ProduceState,
    commits: Arc<Countdown>,
) -> Reply<ProduceResponse> {
    let ProduceState { acks, timeout, topics, .. } = request;
    if acks == Acks::None {
        return reply_without_acks(ctx, &topics);
    }
    if commits.is_done() && !topics.iter().any(has_to_wait) {
        return Reply::message(respond(ctx, topics, acks));
    }
    let ctx = ctx.clone();
    Reply::staged(async move {
        tokio::select! {
            biased;
            () = async {
                Waiting(Arc::clone(&commits)).await;
                wait_for_min_isr(&ctx, &topics).await;
                wait_for_new_leaders(&ctx, &topics).await;
            } => {}
            () = deadline(&ctx, &topics, timeout) => wait_for_flushes(&ctx, &topics, commits).await,
        }
        respond(&ctx, topics, acks)
    })
}

/// Completes after `timeout`. Meanwhile it ends the wait for partitions that this broker no longer leads: a
/// replica that is blocked by its disk cannot do so itself.
async fn deadline(ctx: &RequestContext, topics: &[TopicWrite], timeout: Duration) {
    let (clock, end) = (&ctx.services.clock, ctx.now.mono.plus(timeout));
    let mut now = ctx.now.mono;
    while now < end {
        clock.sleep_until(end.min(now.plus(LEADER_CHECK_INTERVAL))).await;
        now = clock.now().mono;
        for write in topics.iter().flat_map(|topic| &topic.partitions) {
            if let Stage::Submitted(partition, submission, _) = &write.stage
                && partition.is_suspended()
                && !partition.is_leader()
            {
                submission.abandon();
            }
        }
    }
}

/// After the request's timeout, waits on for unreplicated partitions only, up to [`FLUSH_TIMEOUT_MIN`].
async fn wait_for_flushes(ctx: &RequestContext, topics: &[TopicWrite], commits: Arc<Countdown>) {
    for write in topics.iter().flat_map(|topic| &topic.partitions) {
        if let Stage::Submitted(_, submission, _) = &write.stage
            && submission.is_replicated()
        {
            submission.stop_waiting();
        }
    }
    tokio::select! {
        biased;
        () = Waiting(commits) => {}
        () = ctx.services.clock.sleep_until(ctx.now.mono.plus(FLUSH_TIMEOUT_MIN)) => {}
    }
}

/// With acks=0, closing the connection is the only way to report an error.
fn reply_without_acks(ctx: &RequestContext, topics: &[TopicWrite]) -> Reply<ProduceResponse> {
    let failed = topics.iter().find_map(|topic| {
        topic.partitions.iter().find_map(|write| {
            let Stage::Rejected(rejection) = &write.stage else { return None };
            report_failure(ctx, topic.entry.as_deref(), write.index, rejection);
            Some(format!("acks=0 produce to partition {}: {}", write.index, rejection.code.name()))
        })
    });
    Reply::Done(failed.map_or(HandlerOutput::NoResponse, HandlerOutput::Disconnect))
}

/// Whether the response must wait for more than the commit. A refused batch waits for the connection's
/// earlier responses, because its sequence error may follow from one of their rejections.
fn has_to_wait(topic: &TopicWrite) -> bool {
    let waits = |write: &PartitionWrite| match &write.stage {
        Stage::Submitted(_, submission, min_isr)
            if min_isr.is_some() || submission.is_rejected() =>
        {
            true
        }
        _ => write.lost_leader(),
    };
    topic.partitions.iter().any(waits)
}

/// Waits for replicas beyond the majority, if `min.insync.replicas` requires them.
async fn wait_for_min_isr(ctx: &RequestContext, topics: &[TopicWrite]) {
    for write in topics.iter().flat_map(|topic| &topic.partitions) {
        if let Stage::Submitted(_, submission, Some(min_isr)) = &write.stage {
            min_isr.wait(ctx, submission).await;
        }
    }
}

/// Waits, for a bounded time, until the leaders of the partitions that this broker does not lead are known.
async fn wait_for_new_leaders(ctx: &RequestContext, topics: &[TopicWrite]) {
    if ctx.services.cluster().is_none() {
        return;
    }
    let lost = topics.iter().filter_map(|topic| {
        let id = topic.entry.as_ref()?.id;
        let lost = topic.partitions.iter().filter(|write| write.lost_leader());
        Some(lost.map(move |write| (id, write.index)))
    });
    let lost: Vec<(Uuid, i32)> = lost.flatten().collect();
    await_new_leaders(&ctx.services.leaders, &ctx.services.clock, &lost, ctx.now.mono).await;
}

fn respond(ctx: &RequestContext, topics: Vec<TopicWrite>, acks: Acks) -> ProduceResponse {
    let mut leaders = LeaderHints::new(ctx, CURRENT_LEADER_FROM);
    let topics = topics.into_iter().map(|TopicWrite { wire_topic, entry, partitions }| {
        let partitions = partitions.into_iter().map(|write| {
            let (index, sequence) = (write.index, write.sequence);
            let mut response = partition_response(ctx, entry.as_deref(), write, acks);
            if let Some(sequence) = sequence.filter(|_| response.error_code != 0) {
                let key = OrderKey::new(ctx.connection.id, &wire_topic, index);
                response = ctx.services.batch_order.adjust_response(
                    key,
                    &sequence,
                    response,
                    ctx.now.mono,
                );
            }
            if ErrorCode::from_code(response.error_code) == ErrorCode::NotLeaderOrFollower
                && let Some(entry) = &entry
                && let Some((leader, epoch)) = leaders.find(entry.id, index)
            {
                response.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(leader.0.into())
                    .with_leader_epoch(epoch.0);
            }
            response
        });
        let partitions = partitions.collect();
        TopicProduceResponse::default()
            .with_name(wire_topic.name)
            .with_topic_id(wire_topic.topic_id)
            .with_partition_responses(partitions)
    });
    let responses = topics.collect();
    ProduceResponse::default().with_responses(responses).with_node_endpoints(leaders.endpoints())
}

/// The response for one partition.
fn partition_response(
    ctx: &RequestContext,
    topic: Option<&TopicEntry>,
    write: PartitionWrite,
    acks: Acks,
) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default()
        .with_index(write.index)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1);
    let result = match write.stage {
        Stage::Submitted(partition, submission, min_isr) => {
            submission_result(&ctx.services, &partition, &submission, min_isr.as_ref(), acks)
        }
        Stage::Rejected(rejection) => Err(rejection),
        // Unreachable: every partition is appended or rejected before the response is built.
        Stage::Checked { .. } => Err(ErrorCode::UnknownServerError.into()),
    };
    match result {
        Ok(info) => response
            .with_base_offset(info.first_offset.0)
            .with_log_append_time_ms(info.log_append_time.0)
            .with_log_start_offset(info.log_start.max(Offset::ZERO).0),
        Err(rejection) => {
            report_failure(ctx, topic, write.index, &rejection);
            rejection.fill(response)
        }
    }
}

fn submission_result(
    services: &Services,
    partition: &Partition,
    submission: &Submission,
    min_isr: Option<&MinIsrWait>,
    acks: Acks,
) -> Result<AppendInfo, Rejection> {
    match submission.outcome() {
        Outcome::Committed(info) => {
            let at = info.last_offset.next();
            let error_code = min_isr.map(|min_isr| min_isr.error_code(services, partition, at));
            error_code
                .filter(|code| *code != ErrorCode::None)
                .map_or(Ok(info), |code| Err(code.into()))
        }
        Outcome::Appended(info) if acks != Acks::All => Ok(info),
        Outcome::Rejected(error) => Err(Rejection::from_log_error(&error, log_start(partition))),
        _ if partition.is_offline() => Err(ErrorCode::KafkaStorageError.into()),
        Outcome::Appended(_) | Outcome::Pending => Err(ErrorCode::RequestTimedOut.into()),
        // A single replica has no other leader for the client to look for.
        Outcome::Unknown(_) if !submission.is_replicated() => {
            Err(ErrorCode::RequestTimedOut.into())
        }
        Outcome::NotLeader | Outcome::Unknown(_) => Err(ErrorCode::NotLeaderOrFollower.into()),
    }
}
