//! The balancer's report for the overview and the brokers page: risks, moves, broker states and load.
//!
//! It is requested as the viewer, so it names only topics that the viewer may describe.

use std::time::Duration;

use ottla_balancer::admin::{Request, Response};
use ottla_client::admin;
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::{ConsoleError, check};

/// A page's other live queries wait for this one, so it does not wait long for a controller that hangs.
pub(crate) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(4);

/// `report` is null for a viewer who may not describe the cluster.
pub(crate) async fn show(context: &QueryContext) -> Result<Value, ConsoleError> {
    let invalid = |error: serde_json::Error| ConsoleError::unavailable(error.to_string());
    let body = serde_json::to_vec(&Request::Report).map_err(invalid)?;
    let clock = context.user.clock();
    let response = tokio::select! {
        biased;
        response = admin::call_balancer(&context.user, body.into()) => response?,
        () = clock.sleep_until(clock.now().mono.plus(CONTROLLER_TIMEOUT)) => {
            return Err(ConsoleError::unavailable("the controller's health report timed out"));
        }
    };
    let response = response.map(|body| serde_json::from_slice::<Response>(&body));
    let report = match response.transpose().map_err(invalid)? {
        Some(Response::Report(mut report)) => {
            report.risks = report.merged_risks();
            Some(report)
        }
        Some(Response::Refused { code, message })
            if code != ErrorCode::ClusterAuthorizationFailed.code() =>
        {
            check(code, Some(&message))?;
            None
        }
        _ => None,
    };
    Ok(json!({ "time": clock.now().wall.0, "report": report }))
}
