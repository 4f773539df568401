//! `ottla mirror status`: each topic's phase and lag, and every problem.

use clap::Args;
use ottla_client::Client;
use ottla_mirroring_model::admin::{
    MirrorState, MirrorStatus, PartitionStatus, Phase, Request, TopicStatus,
};
use serde_json::{Value, json};

use super::wait::Waiter;
use super::{problems, requests};
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report, escape_line};
use crate::{rows, units};

pub(super) const NAME: &str = "mirror status";
const COLUMNS: &[Column] = &[
    Column::text("MIRROR", "mirror"),
    Column::text("TOPIC", "topic"),
    Column::text("PHASE", "phase"),
    Column::number("PARTITIONS", "partitions"),
    Column::number("FAILED", "failed"),
    Column::number("LAG", "lag_records"),
    Column::number("LAG-SECONDS", "lag_seconds"),
];
const PARTITION_COLUMNS: &[Column] = &[
    Column::text("MIRROR", "mirror"),
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "of.partition"),
    Column::text("PHASE", "phase"),
    Column::number("END", "of.end"),
    Column::number("SOURCE-END", "of.source_end"),
    Column::number("LAG", "of.lag_records"),
    Column::number("LAG-SECONDS", "of.lag_seconds"),
    Column::number("CUTOVER", "of.cutover"),
    Column::text("PROBLEM", "of.problem.cause").wide(),
];
/// A copy that is at most this far behind running producers has caught up.
const CAUGHT_UP_SECONDS: u64 = 5;

#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    /// Only this mirror
    #[arg(value_name = "NAME")]
    mirror: Option<String>,
    /// Wait until the copy has caught up and every operation has ended, or until --timeout
    #[arg(long)]
    pub(super) wait: bool,
    /// Show a row for each partition
    #[arg(long)]
    partitions: bool,
}

impl StatusArgs {
    pub(super) const fn columns(&self) -> &'static [Column] {
        if self.partitions { PARTITION_COLUMNS } else { COLUMNS }
    }
}

pub(super) async fn run(
    context: &Context,
    client: &Client,
    args: &StatusArgs,
) -> Result<Report, Failure> {
    let request = Request::Status { mirror: args.mirror.clone(), is_fresh: true };
    let mut waiter = Waiter::new(context, "copied");
    loop {
        let mirrors = requests::statuses(client, &request).await?;
        let partitions = || mirrors.iter().flat_map(problems::partitions);
        if !args.wait || partitions().any(|(_, one)| one.is_failed) {
            return Ok(report(&mirrors, args));
        }
        if partitions().all(|(topic, one)| is_settled(&waiter, topic, one)) {
            let paused = mirrors.iter().filter_map(paused_failure).collect();
            return Ok(report(&mirrors, args).with_errors(paused));
        }
        waiter.pause_copying(&mirrors).await?;
    }
}

fn is_settled(waiter: &Waiter, topic: &TopicStatus, partition: &PartitionStatus) -> bool {
    match topic.phase {
        Phase::Mirroring | Phase::Reversing => {
            waiter.has_reached_first_end(topic, partition)
                && (partition.lag_records == Some(0)
                    || partition.lag_seconds.is_some_and(|lag| lag <= CAUGHT_UP_SECONDS))
        }
        Phase::Paused | Phase::Promoted | Phase::Detached => true,
        Phase::Promoting | Phase::Stopping | Phase::FailingOver | Phase::FailingBack => false,
    }
}

fn paused_failure(mirror: &MirrorStatus) -> Option<Failure> {
    let is_behind = |topic: &&TopicStatus| topic.is_paused() && topic.lag().records != Some(0);
    let names: Vec<_> =
        mirror.topics.iter().filter(is_behind).map(|one| one.name.clone()).collect();
    (!names.is_empty()).then(|| {
        Failure::new("PAUSED", "a paused topic does not catch up", Exit::ConditionNotMet)
            .with_target(problems::some_names(&names))
            .fix(format!("run `ottla mirror resume {}`", mirror.name))
    })
}

fn report(mirrors: &[MirrorStatus], args: &StatusArgs) -> Report {
    let table = mirrors.iter().flat_map(if args.partitions { partition_rows } else { topic_rows });
    let mut report = Report::table(NAME, args.columns(), table.collect());
    report.items = rows::from_items(mirrors);
    for mirror in mirrors {
        report.notes.push(summary(mirror));
        report.notes.extend(problems::notes(&mirror.findings));
        report.notes.extend(problems::waiting_lines(mirror));
        report.errors.extend(problems::of_status(mirror));
    }
    if mirrors.is_empty() { report.note("this cluster has no mirrors") } else { report }
}

fn topic_rows(mirror: &MirrorStatus) -> Vec<Value> {
    let row = |topic: &TopicStatus| {
        json!({
            "mirror": mirror.name,
            "topic": topic.name,
            "phase": topic.phase.to_string(),
            "partitions": topic.partitions.len(),
            "failed": topic.partitions.iter().filter(|one| one.is_failed).count(),
            "lag_records": topic.lag().records,
            "lag_seconds": topic.lag().seconds,
        })
    };
    mirror.topics.iter().map(row).collect()
}

fn partition_rows(mirror: &MirrorStatus) -> Vec<Value> {
    let rows = problems::partitions(mirror).map(|(topic, one)| {
        let phase = if one.is_failed { "failed".to_owned() } else { topic.phase.to_string() };
        json!({"mirror": mirror.name, "topic": topic.name, "phase": phase, "of": one})
    });
    rows.collect()
}

fn summary(MirrorStatus { name, definition, .. }: &MirrorStatus) -> String {
    let state = match definition.state {
        MirrorState::Active => "active",
        MirrorState::Paused => "paused",
        MirrorState::CutOver => "adds no more topics",
    };
    let throttle = definition.bytes_per_second.map(|rate| {
        format!(", throttled to {}/s", units::bytes(i64::try_from(rate).unwrap_or(i64::MAX)))
    });
    let source = escape_line(&definition.source_cluster);
    format!("mirror {name} of cluster {source}: {state}{}", throttle.unwrap_or_default())
}
