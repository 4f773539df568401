//! Code shared by the `__share_group_state` APIs, whose requests each cover many share partitions.
//!
//! Submits each partition to its shard and maps the errors. The handlers build the response messages.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::shard::{CoordinatorError, ReplyToken};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Uuid;
use ottla_share::state::{Input, Reply as StateReply, SharePartitionKey, StateError, StoredState};

use super::handler::{Reply, RequestContext};
use crate::coordinators::share_state::ShareReplyHandle;

/// The result for one partition.
pub(super) struct StateOutcome {
    pub(super) partition: i32,
    pub(super) code: i16,
    pub(super) message: Option<StrBytes>,
    pub(super) state: Option<StoredState>,
}

/// Submits every partition to its shard and groups the results by topic. `to_input` returns a requested
/// partition's index and shard input; `write` converts its result for the response.
pub(super) fn handle<P, A, W: Send + 'static, R: 'static>(
    ctx: &RequestContext,
    group: &StrBytes,
    topics: impl IntoIterator<Item = (Uuid, Vec<P>)>,
    to_input: impl Fn(P) -> (i32, A),
    write: fn(StateOutcome) -> W,
    respond: fn(Vec<(Uuid, Vec<W>)>) -> R,
) -> Reply<R>
where
    A: FnOnce(ReplyToken, SharePartitionKey) -> Input,
{
    let group: Arc<str> = Arc::from(&**group);
    let submit = |topic: Uuid, data: P| {
        let (partition, input) = to_input(data);
        let key = SharePartitionKey { group: Arc::clone(&group), topic, partition };
        let shares = &ctx.services.share_state;
        (partition, shares.submit(&key, ctx.now, |token| input(token, key.clone())))
    };
    let submitted: Vec<(Uuid, Vec<_>)> = topics
        .into_iter()
        .map(|(topic, data)| (topic, data.into_iter().map(|data| submit(topic, data)).collect()))
        .collect();
    Reply::staged(async move {
        let mut results = Vec::with_capacity(submitted.len());
        for (topic, partitions) in submitted {
            let mut responses = Vec::with_capacity(partitions.len());
            for (partition, pending) in partitions {
                let (code, message, state) = match await_reply(pending).await {
                    Ok(state) => (ErrorCode::None, None, state),
                    Err((code, text)) => (code, Some(StrBytes::from_string(text)), None),
                };
                responses.push(write(StateOutcome {
                    partition,
                    code: code.code(),
                    message,
                    state,
                }));
            }
            results.push((topic, responses));
        }
        respond(results)
    })
}

/// Waits for the shard's reply and maps its errors.
async fn await_reply(
    pending: Result<ShareReplyHandle, CoordinatorError>,
) -> Result<Option<StoredState>, (ErrorCode, String)> {
    let unserved = |error: CoordinatorError| {
        let code = match error {
            CoordinatorError::NotCoordinator => ErrorCode::NotCoordinator,
            CoordinatorError::Loading => ErrorCode::CoordinatorLoadInProgress,
            _ => ErrorCode::CoordinatorNotAvailable,
        };
        (code, error.to_string())
    };
    match pending.map_err(unserved)?.wait::<CoordinatorError>().await.map_err(unserved)? {
        StateReply::State(state) => state.map_err(|error| {
            let code = match error {
                StateError::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
                StateError::FencedStateEpoch => ErrorCode::FencedStateEpoch,
                StateError::Uninitialized => ErrorCode::GroupIdNotFound,
                StateError::InvalidRequest => ErrorCode::InvalidRequest,
            };
            (code, error.to_string())
        }),
        StateReply::Snapshotted { .. } => Err((ErrorCode::UnknownServerError, String::new())),
    }
}
