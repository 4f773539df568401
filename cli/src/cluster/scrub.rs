//! `ottla cluster scrub`: has brokers verify their replicas now, and waits for the passes and their repairs.

use std::time::Duration;

use clap::Args;
use ottla_balancer::admin::ClusterRequest;
use ottla_balancer::{BrokerReport, RepairStatus, Report as ClusterReport};
use ottla_client::Client;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::balancer;
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::progress::Progress;

pub(super) const NAME: &str = "cluster scrub";
pub(super) const COLUMNS: &[Column] = &[
    Column::number("BROKER", "broker"),
    Column::text("STATE", "state"),
    Column::new("LAST PASS", "age_ms", CellKind::Millis),
    Column::number("DAMAGED RANGES", "damaged_ranges"),
];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A busy broker may miss a report. One that misses all for this long is not waited for.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct ScrubArgs {
    /// Only these brokers
    #[arg(long, value_delimiter = ',', value_name = "ID")]
    broker: Vec<i32>,
    /// Only show the state of the scrubbers
    #[arg(long)]
    status: bool,
}

impl ScrubArgs {
    fn selects(&self, broker: i32) -> bool {
        self.broker.is_empty() || self.broker.contains(&broker)
    }
}

pub(super) async fn run(context: &Context, args: &ScrubArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let unsupported = || {
        Failure::new(
            "UNSUPPORTED",
            "Apache Kafka and earlier Ottla releases have no scrubber",
            Exit::ItemFailed,
        )
    };
    let report = balancer::report_for_planning(&client).await?;
    let mut report = report
        .filter(|report| report.brokers.iter().any(|one| one.scrub.is_some()))
        .ok_or_else(unsupported)?;
    if let Some(id) = args.broker.iter().find(|id| report.brokers.iter().all(|one| one.id != **id))
    {
        return Err(Failure::usage(format!("there is no broker {id}")));
    }
    let mut started = Vec::new();
    if !args.status {
        for broker in
            report.brokers.iter().filter(|one| args.selects(one.id) && one.scrub.is_some())
        {
            balancer::send(&client, &ClusterRequest::Scrub { broker: broker.id })
                .await?
                .ok_or_else(unsupported)?;
            started.push(broker.id);
        }
        report = wait(&client, &started, context.settings.timeout).await?;
    }
    report.brokers.retain(|one| args.selects(one.id));
    report.damage.retain(|range| args.selects(range.broker));
    let skipped = report
        .brokers
        .iter()
        .filter(|one| one.scrub.is_none() || !(args.status || started.contains(&one.id)));
    let failures = skipped.map(|one| {
        Failure::item(
            format!("broker {}", one.id),
            "NOT_VERIFIED",
            "it does not respond, or runs an earlier release",
        )
    });
    let rows = report.brokers.iter().map(|one| {
        let state = one.scrub.map_or("unknown", |scrub| if scrub.verified_bytes.is_some() { "running" } else { "idle" });
        json!({"broker": one.id, "state": state, "age_ms": one.scrub.and_then(|scrub| scrub.age_ms), "damaged_ranges": one.damaged_ranges})
    });
    let notes = report
        .damage
        .iter()
        .map(|range| format!("broker {}: {}", range.broker, range.cause))
        .collect();
    let condition_failed = report.brokers.iter().any(|one| one.damaged_ranges > Some(0));
    Ok(Report { notes, condition_failed, ..Report::table(NAME, COLUMNS, rows.collect()) }
        .with_errors(failures.collect()))
}

async fn wait(
    client: &Client,
    brokers: &[i32],
    timeout: Option<Duration>,
) -> Result<ClusterReport, Failure> {
    let (began, mut heard, mut bar, mut shown) = (Instant::now(), Instant::now(), None, 0);
    loop {
        let report = balancer::progress(client).await?;
        let rows = || report.brokers.iter().filter(|one| brokers.contains(&one.id));
        let running = |one: &BrokerReport| one.scrub.and_then(|scrub| scrub.verified_bytes);
        let is_silent = rows().any(|one| one.scrub.is_none());
        if !is_silent {
            heard = Instant::now();
        }
        let is_busy = rows().any(|one| running(one).is_some())
            || report.damage.iter().any(|range| {
                range.status == RepairStatus::Repairing && brokers.contains(&range.broker)
            });
        if !is_busy && (!is_silent || heard.elapsed() > SILENCE_MAX) {
            return Ok(report);
        }
        if timeout.is_some_and(|timeout| began.elapsed() >= timeout) {
            return Err(Failure::new("TIMED_OUT", "the pass has not ended", Exit::ConditionNotMet)
                .fix("it continues; see `ottla cluster scrub --status`"));
        }
        let total = rows().map(|one| one.replica_bytes).sum::<u64>() >> 20;
        let done =
            rows().map(|one| running(one).unwrap_or(u64::MAX).min(one.replica_bytes)).sum::<u64>()
                >> 20;
        bar.get_or_insert_with(|| Progress::of_items("verified", total as usize, "MiB"))
            .add(done.saturating_sub(shown), 0);
        shown = done.max(shown);
        sleep(POLL_INTERVAL).await;
    }
}
