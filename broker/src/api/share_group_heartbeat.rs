//! ShareGroupHeartbeat (key 76), version 1.
//!
//! Behaviour: see `coordinator::group`, `share`. Rejected while the cluster's `share.version` is 0. If a
//! member subscribes to partitions that its group has not initialized, the response waits for the share
//! coordinators and assigns those partitions. Slower ones follow in a later response.
//! Differences from Apache Kafka: Kafka assigns all such partitions in the next heartbeat. A member of a
//! group that no longer exists gets UNKNOWN_MEMBER_ID and rejoins, where Kafka's GROUP_ID_NOT_FOUND is fatal.

use std::sync::Arc;

use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_coordinator::group::{
    GroupError, GroupRejection, Input, Partitions, Reply as GroupReply, ShareHeartbeat, ShareInput,
    ShareReply, by_topic,
};
use ottla_platform::preemption::preemptible;
use ottla_protocol::error_code::{ErrorCode, KafkaError};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::PartitionInitializer;
use super::share_member::is_supported;
use super::wire;

#[derive(Debug)]
pub(crate) struct ShareGroupHeartbeat;

impl ApiHandler for ShareGroupHeartbeat {
    type Request = ShareGroupHeartbeatRequest;
    const NAME: &'static str = "ShareGroupHeartbeat";
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=1;

    fn handle(
        ctx: &RequestContext,
        request: ShareGroupHeartbeatRequest,
    ) -> Reply<ShareGroupHeartbeatResponse> {
        if !is_supported(ctx) {
            return Reply::message(error_response(ErrorCode::UnsupportedVersion, None));
        }
        ctx.record_group(&request.group_id);
        let names = request.subscribed_topic_names;
        let heartbeat = ShareHeartbeat {
            group_id: wire::shared(&request.group_id.0),
            member_id: wire::shared(&request.member_id),
            member_epoch: request.member_epoch,
            rack_id: request.rack_id.as_ref().map(wire::shared),
            topics: names.map(|names| names.iter().map(|name| wire::shared(&name.0)).collect()),
            client_id: ctx.client_id.clone().unwrap_or_else(|| "".into()),
            client_host: format!("/{}", ctx.connection.peer.ip().to_canonical()).into(),
        };
        let pending = submit(ctx, heartbeat.clone());
        let ctx = ctx.clone();
        Reply::staged(async move {
            let outcome = await_reply(pending).await;
            match outcome {
                Ok(ShareReply { to_initialize: Some(_), .. }) => {
                    initialize_partitions(&ctx, heartbeat, outcome).await
                }
                outcome => outcome,
            }
            .map_or_else(|(code, message)| error_response(code, message), respond)
        })
    }
}

type SubmitResult = Result<crate::coordinators::groups::GroupReplyHandle, GroupError>;
type HeartbeatOutcome = Result<ShareReply, (ErrorCode, Option<String>)>;

fn submit(ctx: &RequestContext, heartbeat: ShareHeartbeat) -> SubmitResult {
    let group = Arc::clone(&heartbeat.group_id);
    let now = ctx.services.clock.now();
    ctx.services
        .groups
        .submit(&group, now, |token| Input::Share(ShareInput::Heartbeat(token, heartbeat)))
}

async fn await_reply(pending: SubmitResult) -> HeartbeatOutcome {
    let reply = match pending {
        Ok(pending) => pending.wait::<GroupError>().await,
        Err(error) => Err(error),
    };
    match reply {
        Ok(GroupReply::ShareHeartbeat(Ok(outcome))) => Ok(outcome),
        Ok(GroupReply::ShareHeartbeat(Err(GroupRejection { error, message }))) => {
            Err((error.code(), Some(message)))
        }
        Ok(_) => Err((ErrorCode::CoordinatorNotAvailable, None)),
        Err(error) => Err((error.code(), error.detail())),
    }
}

/// Initializes new share partitions and assigns them to the member at once. On failure the member keeps its
/// assignment, and a later heartbeat retries.
async fn initialize_partitions(
    ctx: &RequestContext,
    heartbeat: ShareHeartbeat,
    first: HeartbeatOutcome,
) -> HeartbeatOutcome {
    let Ok(ShareReply { to_initialize: Some(init), member_epoch, .. }) = &first else {
        return first;
    };
    let group = Arc::clone(&heartbeat.group_id);
    let mut init = PartitionInitializer::start(ctx, &group, init.clone());
    let progress = init.advance().await;
    // The response does not wait for unavailable share coordinators.
    tokio::spawn(preemptible(async move {
        let failed = match init.finish().await {
            Ok(results) => {
                results.iter().flat_map(|(_, _, item)| item).find_map(|(_, item)| item.err())
            }
            Err(code) => Some(code),
        };
        if let Some(code) = progress.err().or(failed) {
            tracing::warn!(%group, %code, "cannot initialize all partitions of a share group yet");
        }
    }));
    if !matches!(progress, Ok(true)) {
        return first;
    }
    // Includes the subscription, so that the reply has the full assignment.
    let repeated = ShareHeartbeat { member_epoch: *member_epoch, ..heartbeat };
    await_reply(submit(ctx, repeated)).await.or(first)
}

fn respond(outcome: ShareReply) -> ShareGroupHeartbeatResponse {
    let assignment = |partitions: Partitions| {
        let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
            TopicPartitions::default().with_topic_id(topic).with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    };
    let interval = i32::try_from(outcome.heartbeat_interval.as_millis()).unwrap_or(i32::MAX);
    ShareGroupHeartbeatResponse::default()
        .with_error_message(None)
        .with_member_id(Some(wire::text(&outcome.member_id)))
        .with_member_epoch(outcome.member_epoch)
        .with_heartbeat_interval_ms(interval)
        .with_assignment(outcome.assignment.map(assignment))
}

fn error_response(code: ErrorCode, message: Option<String>) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse::default()
        .with_error_code(code.code())
        .with_error_message(wire::message(message))
}
