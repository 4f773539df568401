//! ShareGroupHeartbeat (key 76), version 1.
//!
//! Behaviour: see `coordinator::group`, `share`. Refused while the cluster's `share.version` is 0. Where a
//! member subscribes to partitions in which its group has not begun, the answer waits until share
//! coordinators keep their state, and has them; what takes longer comes with a later one. Differences from
//! Apache Kafka: there the member hears of all these partitions with its next heartbeat. A member of a group
//! that no longer exists gets UNKNOWN_MEMBER_ID and rejoins, where Kafka's GROUP_ID_NOT_FOUND is fatal.

use std::sync::Arc;

use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_coordinator::group::{
    GroupError, Input, Partitions, Refusal, Reply as GroupReply, ShareBeat, ShareHeartbeat,
    ShareInput, by_topic,
};
use ottla_protocol::error_code::ErrorCode;

use super::error::KafkaError;
use super::handler::{ApiHandler, Reply, RequestContext};
use super::share_group_offsets::Beginning;
use super::sharing::is_served;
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
        if !is_served(ctx) {
            return Reply::message(refused(ErrorCode::UnsupportedVersion, None));
        }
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
        let answer = submit(ctx, heartbeat.clone());
        let ctx = ctx.clone();
        Reply::staged(async move {
            let beat = beat(answer).await;
            match beat {
                Ok(ShareBeat { begins: Some(_), .. }) => begun(&ctx, heartbeat, beat).await,
                beat => beat,
            }
            .map_or_else(|(code, message)| refused(code, message), respond)
        })
    }
}

type Answer = Result<crate::coordinators::groups::Answer, GroupError>;
type Beat = Result<ShareBeat, (ErrorCode, Option<String>)>;

fn submit(ctx: &RequestContext, heartbeat: ShareHeartbeat) -> Answer {
    let group = Arc::clone(&heartbeat.group_id);
    let now = ctx.services.clock.now();
    ctx.services
        .groups
        .submit(&group, now, |token| Input::Share(ShareInput::Heartbeat(token, heartbeat)))
}

async fn beat(answer: Answer) -> Beat {
    let reply = match answer {
        Ok(answer) => answer.wait::<GroupError>().await,
        Err(error) => Err(error),
    };
    match reply {
        Ok(GroupReply::ShareHeartbeat(Ok(beat))) => Ok(beat),
        Ok(GroupReply::ShareHeartbeat(Err(Refusal { error, message }))) => {
            Err((error.code(), Some(message)))
        }
        Ok(_) => Err((ErrorCode::CoordinatorNotAvailable, None)),
        Err(error) => Err((error.code(), None)),
    }
}

/// Has the state of new partitions kept, and gives them to the member at once. Where that fails the member
/// goes on with what it has, and a later heartbeat tries again.
async fn begun(ctx: &RequestContext, heartbeat: ShareHeartbeat, first: Beat) -> Beat {
    let Ok(ShareBeat { begins: Some(beginning), member_epoch, .. }) = &first else { return first };
    let group = Arc::clone(&heartbeat.group_id);
    let mut beginning = Beginning::of(ctx, &group, beginning.clone());
    let has_begun = beginning.go_on().await;
    // Nobody waits for share coordinators that are away.
    tokio::spawn(async move {
        let failed = match beginning.finish().await {
            Ok(results) => results.iter().flat_map(|(_, _, of)| of).find_map(|(_, of)| of.err()),
            Err(code) => Some(code),
        };
        if let Some(code) = has_begun.err().or(failed) {
            tracing::warn!(%group, %code, "a share group cannot begin everywhere yet");
        }
    });
    if !matches!(has_begun, Ok(true)) {
        return first;
    }
    // With its subscription, so that it is told everything.
    let again = ShareHeartbeat { member_epoch: *member_epoch, ..heartbeat };
    beat(submit(ctx, again)).await.or(first)
}

fn respond(beat: ShareBeat) -> ShareGroupHeartbeatResponse {
    let assignment = |partitions: Partitions| {
        let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
            TopicPartitions::default().with_topic_id(topic).with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    };
    let interval = i32::try_from(beat.heartbeat_interval.as_millis()).unwrap_or(i32::MAX);
    ShareGroupHeartbeatResponse::default()
        .with_error_message(None)
        .with_member_id(Some(wire::text(&beat.member_id)))
        .with_member_epoch(beat.member_epoch)
        .with_heartbeat_interval_ms(interval)
        .with_assignment(beat.assignment.map(assignment))
}

fn refused(code: ErrorCode, message: Option<String>) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse::default().with_error_code(code.code()).with_error_message(
        message.map_or_else(|| wire::words(code), |text| wire::message(Some(text))),
    )
}
