//! Whether the brokers' object store does what they ask of it.
//!
//! Owns: the question to the active controller, which writes an object, reads it and deletes it with the
//! brokers' own key. Never: opens the store from here, where another key may be in force. Invariant: whoever
//! may not alter the cluster, or has none with a second tier, hears nothing of it.

use std::time::Duration;

use ottla_broker::backup::{Answer, Question};
use ottla_client::Client;
use ottla_client::metadata::ClusterView;

use super::{Outcome, Step, Timer};
use crate::store_status;

const ASK_EVERY: Duration = Duration::from_millis(200);

/// A step for each broker whose backup or lease has a problem, or one step with the backup's age.
pub(super) async fn backup(client: &Client, view: &ClusterView) -> Vec<Step> {
    const STEP: &str = "metadata backup";
    let timer = Timer::start(STEP, "");
    let all = store_status::of_brokers(client, view).await;
    let problems = all.iter().filter_map(|(broker, status)| {
        let problem = status.problem()?;
        let outcome = if problem.is_error { Outcome::Failed } else { Outcome::Warning };
        Some(
            Timer::start(STEP, format!("broker {broker}"))
                .end(outcome, problem.cause)
                .fix(problem.cure),
        )
    });
    let problems: Vec<Step> = problems.collect();
    match all.iter().map(|(_, status)| status.backup_age_seconds).max() {
        Some(age) if problems.is_empty() => vec![timer.end(Outcome::Ok, format!("{age} s old"))],
        _ => problems,
    }
}

pub(super) async fn look(client: &Client) -> Option<Step> {
    let timer = Timer::start("object store", "");
    let question = Question { check: true, ..Question::new() };
    loop {
        let request = |version| question.request(version);
        let response = client.controller(request, |_| false).await.ok()?;
        match Answer::of(&response)? {
            Answer::Running(_) => tokio::time::sleep(ASK_EVERY).await,
            Answer::Done(_) => {
                return Some(timer.end(Outcome::Ok, "writes, reads, lists and deletes"));
            }
            Answer::Refused { cause, cure } => {
                return Some(timer.end(Outcome::Warning, cause).fix(cure));
            }
            Answer::NoStore => return None,
        }
    }
}
