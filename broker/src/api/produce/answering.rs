//! What a request came to.
//!
//! Owns: the wait for what its answer has to wait for, and the answer: records that were committed, copied,
//! lost sight of or refused. Never: changes what became of them.

use std::time::Duration;

use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{
    LeaderIdAndEpoch, PartitionProduceResponse, TopicProduceResponse,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{Offset, Uuid};
use ottla_replication::partition::{Outcome, Partition};
use ottla_replication::wait::Waiting;
use ottla_storage::AppendInfo;

use super::appending::Commits;
use super::copies::Copies;
use super::leaders::Leaders;
use super::refusal::{Refusal, log_start};
use super::underway::{Acks, Records, Stage, Topic, Underway};
use crate::api::handler::{Answer, Reply, RequestContext};
use crate::cluster::succession::known;
use crate::net::remembered::turns::Place;
use crate::services::Services;

/// From this version on an answer tells who leads a partition by now, and where that broker is (KIP-951).
const CURRENT_LEADER_FROM: i16 = 10;

/// Kafka's single replica has records the moment that they are appended, whatever time the client gives.
/// Where a flush comes first, the client would send them again if it gives less than a disk needs.
const FLUSH_WITHIN: Duration = Duration::from_secs(10);

/// How often a waiting request checks that this broker still leads.
const CHECK_LEADER_EVERY: Duration = Duration::from_millis(500);

pub(super) fn answered(
    ctx: &RequestContext,
    request: Underway,
    commits: Commits,
) -> Reply<ProduceResponse> {
    let Underway { acks, timeout, topics, .. } = request;
    if acks == Acks::None {
        return silent(&topics);
    }
    let Commits { flushed, replicated } = commits;
    let is_done = flushed.is_done() && replicated.is_done();
    if is_done && !topics.iter().any(has_to_wait) {
        return Reply::message(respond(ctx, topics, acks));
    }
    let ctx = ctx.clone();
    Reply::staged(async move {
        let over = |limit| ctx.services.clock.sleep_until(ctx.now.mono.plus(limit));
        tokio::select! {
            biased;
            () = async {
                Waiting(replicated).await;
                copied(&ctx, &topics).await;
                successors(&ctx, &topics).await;
            } => {}
            () = deadline(&ctx, &topics, timeout) => {}
        }
        tokio::select! {
            biased;
            () = Waiting(flushed) => {}
            () = over(timeout.max(FLUSH_WITHIN)) => {}
        }
        respond(&ctx, topics, acks)
    })
}

/// Completes after `timeout`. Meanwhile it ends the wait for partitions that this broker no longer leads: a
/// replica that is blocked by its disk cannot do so itself.
async fn deadline(ctx: &RequestContext, topics: &[Topic], timeout: Duration) {
    let (clock, end) = (&ctx.services.clock, ctx.now.mono.plus(timeout));
    let mut now = ctx.now.mono;
    while now < end {
        clock.sleep_until(end.min(now.plus(CHECK_LEADER_EVERY))).await;
        now = clock.now().mono;
        for of in topics.iter().flat_map(|topic| &topic.partitions) {
            if let Stage::Submitted(partition, submission, _) = &of.stage
                && partition.is_suspended()
                && !partition.is_leader()
            {
                submission.abandon();
            }
        }
    }
}

/// With acks=0 the only way to tell a client of an error is to close the connection.
fn silent(topics: &[Topic]) -> Reply<ProduceResponse> {
    let failed = topics.iter().flat_map(|topic| &topic.partitions).find_map(|of| match &of.stage {
        Stage::Refused(refusal) => {
            Some(format!("acks=0 produce to partition {}: {}", of.index, refusal.code.name()))
        }
        _ => None,
    });
    Reply::Done(failed.map_or(Answer::Silent, Answer::Disconnect))
}

/// Whether there is something to wait for, beside the commit.
fn has_to_wait(topic: &Topic) -> bool {
    let waits =
        |of: &Records| matches!(&of.stage, Stage::Submitted(_, _, Some(_))) || of.lost_leader();
    topic.partitions.iter().any(waits)
}

/// Waits for replicas beyond a majority, where a topic wants them.
async fn copied(ctx: &RequestContext, topics: &[Topic]) {
    for of in topics.iter().flat_map(|topic| &topic.partitions) {
        if let Stage::Submitted(_, submission, Some(copies)) = &of.stage {
            copies.wait(ctx, submission).await;
        }
    }
}

/// Waits until it is known who leads what this broker does not, or for as long as that is worth it.
async fn successors(ctx: &RequestContext, topics: &[Topic]) {
    if ctx.services.cluster().is_none() {
        return;
    }
    let lost = topics.iter().filter_map(|topic| {
        let id = topic.entry.as_ref()?.id;
        let lost = topic.partitions.iter().filter(|of| of.lost_leader());
        Some(lost.map(move |of| (id, of.index)))
    });
    let lost: Vec<(Uuid, i32)> = lost.flatten().collect();
    known(&ctx.services.leaders, &ctx.services.clock, &lost, ctx.now.mono).await;
}

fn respond(ctx: &RequestContext, topics: Vec<Topic>, acks: Acks) -> ProduceResponse {
    let mut leaders = Leaders::of(ctx, CURRENT_LEADER_FROM);
    let topics = topics.into_iter().map(|Topic { named, entry, partitions }| {
        let partitions = partitions.into_iter().map(|of| {
            let (index, turn) = (of.index, of.turn);
            let mut answer = partition(&ctx.services, of, acks);
            if let Some(turn) = turn.filter(|_| answer.error_code != 0) {
                let place = Place::of(ctx.connection.id, &named, index);
                answer = ctx.services.turns.settle(place, &turn, answer, ctx.now.mono);
            }
            if ErrorCode::from_code(answer.error_code) == ErrorCode::NotLeaderOrFollower
                && let Some(entry) = &entry
                && let Some((leader, epoch)) = leaders.find(entry.id, index)
            {
                answer.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(leader.0.into())
                    .with_leader_epoch(epoch.0);
            }
            answer
        });
        let partitions = partitions.collect();
        TopicProduceResponse::default()
            .with_name(named.name)
            .with_topic_id(named.topic_id)
            .with_partition_responses(partitions)
    });
    let responses = topics.collect();
    ProduceResponse::default().with_responses(responses).with_node_endpoints(leaders.endpoints())
}

/// What became of one partition's records.
fn partition(services: &Services, of: Records, acks: Acks) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default()
        .with_index(of.index)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1);
    let result = match of.stage {
        Stage::Appended(partition, appended) => {
            if acks == Acks::All && partition.high_watermark() < appended.committed_at {
                Err(offline_or(&partition, ErrorCode::RequestTimedOut).into())
            } else {
                Ok(appended.info)
            }
        }
        Stage::Submitted(partition, submission, copies) => {
            submitted(services, &partition, submission.outcome(), copies.as_ref(), acks)
        }
        Stage::Refused(refusal) => Err(refusal),
        // The request is answered once all of it was appended or refused.
        Stage::Judged { .. } => Err(ErrorCode::UnknownServerError.into()),
    };
    match result {
        Ok(info) => response
            .with_base_offset(info.first_offset.0)
            .with_log_append_time_ms(info.log_append_time.0)
            .with_log_start_offset(info.log_start.max(Offset::ZERO).0),
        Err(refusal) => refusal.fill(response),
    }
}

fn submitted(
    services: &Services,
    partition: &Partition,
    outcome: Outcome,
    copies: Option<&Copies>,
    acks: Acks,
) -> Result<AppendInfo, Refusal> {
    match outcome {
        Outcome::Committed(info) => {
            let at = info.last_offset.next();
            let verdict = copies.map(|copies| copies.verdict(services, partition, at));
            verdict
                .filter(|code| *code != ErrorCode::None)
                .map_or(Ok(info), |code| Err(code.into()))
        }
        Outcome::Appended(info) if acks != Acks::All => Ok(info),
        Outcome::Refused(error) => Err(Refusal::of_log(&error, log_start(partition))),
        Outcome::Appended(_) | Outcome::Pending => Err(ErrorCode::RequestTimedOut.into()),
        Outcome::NotLeader | Outcome::Unknown(_) => {
            Err(offline_or(partition, ErrorCode::NotLeaderOrFollower).into())
        }
    }
}

fn offline_or(partition: &Partition, code: ErrorCode) -> ErrorCode {
    if partition.is_offline() { ErrorCode::KafkaStorageError } else { code }
}
