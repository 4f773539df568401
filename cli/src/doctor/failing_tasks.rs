//! The steps of `ottla doctor` for the reads, loads and background tasks that keep failing on a broker.
//!
//! There are none if the cluster does not report them.

use std::time::Duration;

use ottla_balancer::{Risk, RiskKind};
use ottla_client::Client;

use super::{Outcome, Step, StepTimer};
use crate::balancer;

pub(super) const STEP: &str = "broker task";
/// Other steps report a controller that does not respond.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn check(client: &Client) -> Vec<Step> {
    let timer = StepTimer::start(STEP, "");
    let report = match tokio::time::timeout(TIMEOUT, balancer::report_for_planning(client)).await {
        Ok(Ok(Some(report))) => report,
        Ok(Ok(None)) => return Vec::new(),
        Ok(Err(failure)) => return vec![timer.not_checked(failure.message)],
        Err(_) => return vec![timer.not_checked("the controller does not respond")],
    };
    // The backup has a step of its own, with its age.
    let is_shown = |risk: &Risk| {
        risk.kind == RiskKind::TaskFailing && risk.task.as_deref() != Some("metadata_backup")
    };
    let step = |risk: Risk| {
        let outcome = if risk.is_failure() { Outcome::Failed } else { Outcome::Warning };
        StepTimer::start(STEP, risk.subject).finish(outcome, risk.message).fix(risk.advice)
    };
    report.risks.into_iter().filter(is_shown).map(step).collect()
}
