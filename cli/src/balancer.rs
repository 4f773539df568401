//! Sends requests for the balancer and other admin requests, and waits for the work that they start.
//!
//! Invariant: `None` means that the cluster does not know the request and has changed nothing, so the command
//! may do the work with Kafka's APIs instead.

use std::io::Write;
use std::time::{Duration, Instant};

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_balancer::admin::{Request, Response};
use ottla_balancer::{Blocker, BrokerState, Report as ClusterReport};
use ottla_client::error::ClientError;
use ottla_client::{Client, admin};
use ottla_protocol::backoff::Backoff;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use crate::context::Wait;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::{output, units};

/// Polls slow down, because the controller asks every broker for each report.
const POLL_INTERVAL: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
const FIRST_PROGRESS: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Alter in Kafka's bit field of authorized operations (KIP-430).
const ALTER_BIT: i32 = 1 << 7;

/// Sends a `Request` or a `ClusterRequest` to any broker, and repeats it while a controller is being elected.
pub(crate) async fn send(
    client: &Client,
    request: &impl Serialize,
) -> Result<Option<Response>, Failure> {
    let body = serde_json::to_vec(request).map_err(|error| Failure::usage(error.to_string()))?;
    let mut deadline = client.deadline();
    loop {
        let response = match admin::call_balancer(client, body.clone().into()).await {
            Err(ClientError::Unsupported { .. }) => return Ok(None),
            result => result?,
        };
        let Some(body) = &response else { return Ok(None) };
        let (code, message) = match serde_json::from_slice(body).map_err(|_| bad_response())? {
            Response::Unsupported => return Ok(None),
            Response::Refused { code, message } => (ErrorCode::from_code(code), message),
            response => return Ok(Some(response)),
        };
        if !matches!(code, ErrorCode::NotController | ErrorCode::RequestTimedOut) {
            return Err(Failure::rejected("", code, Some(&message)));
        }
        if !deadline.pause().await {
            return Err(Failure::new(code.name(), message, Exit::Unreachable));
        }
    }
}

pub(crate) fn bad_response() -> Failure {
    Failure::new("BAD_RESPONSE", "cannot read the balancer's response", Exit::ItemFailed)
        .fix("use the `ottla` binary of the brokers' release")
}

/// The brokers, risks and moves, for display. Also `None` for a user who may not describe the cluster.
pub(crate) async fn report(client: &Client) -> Result<Option<ClusterReport>, Failure> {
    match report_for_planning(client).await {
        Err(failure) if failure.code == ErrorCode::ClusterAuthorizationFailed.name() => Ok(None),
        result => result,
    }
}

/// As [`report`], but a denial is an error, so that `None` allows planning on the client.
pub(crate) async fn report_for_planning(client: &Client) -> Result<Option<ClusterReport>, Failure> {
    match send(client, &Request::Report).await? {
        Some(Response::Report(report)) => Ok(Some(report)),
        Some(_) => Err(bad_response()),
        None => Ok(None),
    }
}

/// Fails if the user may not alter the cluster. Metadata omits forbidden topics, so a plan that the client
/// makes for such a user may be empty, and would succeed without a request that the cluster could deny.
pub(crate) async fn require_alter(client: &Client) -> Result<(), Failure> {
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let sent = Box::pin(client.send_any::<DescribeClusterRequest>(|_| request.clone()));
    let operations = match sent.await {
        Err(ClientError::Unsupported { .. }) => return Ok(()),
        result => result?.cluster_authorized_operations,
    };
    // A negative value means that the broker does not say.
    if operations < 0 || operations & ALTER_BIT != 0 {
        return Ok(());
    }
    let message = Some("you may not alter the cluster");
    Err(Failure::rejected("", ErrorCode::ClusterAuthorizationFailed, message))
}

/// The report, for a command that waits for work that the balancer has accepted.
pub(crate) async fn progress(client: &Client) -> Result<ClusterReport, Failure> {
    report_for_planning(client).await?.ok_or_else(|| {
        Failure::new("UNSUPPORTED", "the broker no longer reports the progress", Exit::ItemFailed)
            .fix("the work continues; repeat the command with an upgraded broker in -b")
    })
}

pub(crate) fn in_maintenance(report: &ClusterReport) -> Vec<i32> {
    let drained = report.brokers.iter().filter(|broker| broker.state == BrokerState::Maintenance);
    drained.map(|broker| broker.id).collect()
}

/// Paces a wait, prints what it waits for, and ends it at `--timeout`.
#[derive(Debug)]
pub(crate) struct Poller {
    deadline: Option<Instant>,
    interval: Backoff,
    next_progress: Instant,
}

impl Poller {
    /// `None` if the command does not wait.
    pub(crate) fn new(wait: Wait) -> Option<Self> {
        let Wait::Until(deadline) = wait else { return None };
        let next_progress = Instant::now() + FIRST_PROGRESS;
        Some(Self { deadline, interval: POLL_INTERVAL, next_progress })
    }

    /// Sleeps until the next poll, or fails with `pending` at the deadline.
    pub(crate) async fn pause(&mut self, pending: &[String]) -> Result<(), Failure> {
        let (now, text) = (Instant::now(), pending.join("\n  "));
        if self.deadline.is_some_and(|deadline| now >= deadline) {
            return Err(Failure::new("TIMED_OUT", text, Exit::ConditionNotMet)
                .fix("the operation continues; `ottla cluster health` shows the progress"));
        }
        if now >= self.next_progress {
            self.next_progress = now + PROGRESS_INTERVAL;
            writeln!(std::io::stderr(), "{}", output::escape_multiline(&text)).ok();
        }
        tokio::time::sleep(self.interval.advance()).await;
        Ok(())
    }
}

pub(crate) fn count(number: u64, noun: &str) -> String {
    units::count(usize::try_from(number).unwrap_or(usize::MAX), noun)
}

fn time_left(millis: Option<u64>) -> String {
    let span = millis.map(|millis| Duration::from_secs(millis.div_ceil(1_000).max(1)));
    span.map(|span| format!(" (about {} left)", units::duration(span))).unwrap_or_default()
}

pub(crate) fn blocker_line(blocker: &Blocker) -> String {
    let state = if blocker.kind.needs_operator() { "blocked" } else { "waiting" };
    format!("{state}: {}{}", blocker.message, time_left(blocker.remaining_ms))
}

/// A line that sums up the moves, one for the first stalled move, and one for each blocker.
pub(crate) fn progress_lines(report: &ClusterReport) -> Vec<String> {
    let moving = (report.moves_total > 0).then(|| {
        format!(
            "moving {}, {} to copy{}",
            count(report.moves_total, "partition"),
            units::bytes(i64::try_from(report.bytes_left).unwrap_or(i64::MAX)),
            time_left(report.time_left_ms)
        )
    });
    let stalled = report.moves.iter().find_map(|one| {
        Some(format!("stalled: {}-{}: {}", one.topic, one.partition, one.stalled.as_ref()?))
    });
    moving.into_iter().chain(stalled).chain(report.blockers.iter().map(blocker_line)).collect()
}
