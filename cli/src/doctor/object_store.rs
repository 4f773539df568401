//! The object store steps of `ottla doctor`: the brokers' access to the store, and the metadata backup.
//!
//! On request, the active controller writes, reads and deletes an object with the brokers' credentials. The
//! CLI does not open the store itself, because it may have different credentials.
//! Invariant: the access step is omitted if the cluster is known to have no store.

use std::time::Duration;

use ottla_broker::backup::{RestoreRequest, RestoreResponse};
use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::metadata::ClusterView;
use ottla_protocol::error_code::ErrorCode;

use super::{Outcome, Step, StepTimer};
use crate::store_status;

pub(super) const BACKUP_STEP: &str = "metadata backup";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A step for each broker whose backup or lease has a problem, or one step with the backup's age.
pub(super) async fn check_backup(client: &Client, view: &ClusterView) -> Vec<Step> {
    let timer = StepTimer::start(BACKUP_STEP, "");
    let statuses = store_status::fetch_all(client, view).await;
    let problems = statuses.iter().filter_map(|(broker, status)| {
        let problem = status.problem()?;
        let outcome = if problem.is_error { Outcome::Failed } else { Outcome::Warning };
        Some(
            StepTimer::start(BACKUP_STEP, format!("broker {broker}"))
                .finish(outcome, problem.cause)
                .fix(problem.hint),
        )
    });
    let problems: Vec<Step> = problems.collect();
    match statuses.iter().map(|(_, status)| status.backup_age_seconds).max() {
        Some(_) if problems.is_empty() && statuses.len() < view.brokers.len() => {
            vec![timer.not_checked(format!(
                "only {} of {} brokers report it",
                statuses.len(),
                view.brokers.len()
            ))]
        }
        Some(age) if problems.is_empty() => vec![timer.finish(Outcome::Ok, format!("{age} s old"))],
        _ => problems,
    }
}

pub(super) async fn check_access(client: &Client) -> Option<Step> {
    let timer = StepTimer::start("object store", "");
    let query = RestoreRequest { check: true, ..RestoreRequest::new() };
    loop {
        let request = |version| query.to_request(version);
        let response = match client.send_to_controller(request, |_| false).await {
            Ok(response) => response,
            Err(ClientError::Unsupported { .. }) => return None,
            Err(error) => return Some(timer.not_checked(error)),
        };
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return Some(timer.not_checked("this needs the Alter permission on the cluster"));
        }
        match RestoreResponse::from_response(&response)? {
            RestoreResponse::Running(_) => tokio::time::sleep(POLL_INTERVAL).await,
            RestoreResponse::Done(_) => {
                return Some(timer.finish(Outcome::Ok, "writes, reads, lists and deletes"));
            }
            RestoreResponse::Refused { cause, fix } => {
                return Some(timer.finish(Outcome::Warning, cause).fix(fix));
            }
            RestoreResponse::NoStore => return None,
        }
    }
}
