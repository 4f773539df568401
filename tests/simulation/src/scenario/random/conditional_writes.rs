//! Checks that the operator learns of a store without conditional writes before a restore needs them.

use std::io::{self, Error};

use ottla_broker::backup::{RestoreRequest, RestoreResponse};
use ottla_object_store::memory::{ConditionalWrites, Faults};

use super::admin;
use super::features::Feature;
use super::world::{World, now, retry, sleep};

const TIMEOUT: u64 = 60_000;

/// For a healthy cluster. The store works again afterwards.
pub(super) async fn check(world: &World) {
    if !world.setup.has(Feature::NoConditionalWrites) {
        return;
    }
    let doctor = RestoreRequest { check: true, ..RestoreRequest::default() };
    let dry_run = RestoreRequest { dry_run: true, ..RestoreRequest::default() };
    for (conditional_writes, request, refusal) in [
        (ConditionalWrites::Refused, &doctor, Some("has no conditional writes")),
        (ConditionalWrites::Refused, &dry_run, Some("has no conditional writes")),
        (ConditionalWrites::Ignored, &doctor, Some("ignores the condition")),
        (ConditionalWrites::Supported, &doctor, None),
    ] {
        world.bucket.set_faults(Faults { conditional_writes, ..Faults::default() });
        // A change of the controller may fail a job for another reason.
        match retry(TIMEOUT, async || expect(world, request, refusal).await).await {
            Ok(answer) => world.note(format!("with {conditional_writes:?} conditions: {answer}")),
            Err(error) => {
                world.fail(
                    "truth-store",
                    format!("with {conditional_writes:?} conditions: {error}"),
                );
            }
        }
    }
}

/// Returns the answer if it has `refusal` in its cause or, without one, if the job succeeds.
async fn expect(
    world: &World,
    request: &RestoreRequest,
    refusal: Option<&str>,
) -> io::Result<String> {
    match (run_job(world, request).await?, refusal) {
        (RestoreResponse::Refused { cause, .. }, Some(part)) if cause.contains(part) => Ok(cause),
        (RestoreResponse::Done(_), None) => Ok("the store passes its check".to_owned()),
        (response, _) => Err(Error::other(format!("{request:?} gets {response:?}"))),
    }
}

/// Polls one broker until its job has ended.
async fn run_job(world: &World, request: &RestoreRequest) -> io::Result<RestoreResponse> {
    let began = now();
    // A broker answers a repeated id with the earlier result.
    let request = RestoreRequest { id: began, ..request.clone() }.to_request(1);
    let mut connection = admin::connect(world).await?;
    while now() < began + TIMEOUT {
        let response = connection.call(1, &request, admin::TIMEOUT).await?;
        match RestoreResponse::from_response(&response) {
            Some(RestoreResponse::Running(_)) => sleep(100).await,
            ended => return ended.ok_or_else(|| Error::other("the response has no result")),
        }
    }
    Err(Error::other("the job does not end"))
}
