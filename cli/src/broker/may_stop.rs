//! `ottla broker may-stop`: whether a broker can stop without an outage.
//!
//! Invariant: if no broker can make the check, the answer is never yes.

use clap::Args;
use ottla_balancer::admin::{Request, Response};
use ottla_balancer::{AffectedPartitions, StopVerdict};
use ottla_client::Client;
use serde_json::json;

use crate::balancer::{self, Poller};
use crate::context::{Context, Wait};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::rows;

const COLUMNS: &[Column] = &[
    Column::number("BROKER", "broker"),
    Column::text("MAY-STOP", "may_stop"),
    Column::text("REASONS", "reasons"),
    Column::text("WARNINGS", "warnings"),
];

const PARTITION_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("EFFECT", "effect"),
    Column::text("BLOCKS", "blocks"),
];

#[derive(Args, Debug)]
pub(crate) struct MayStopArgs {
    /// The broker's node.id
    id: i32,
    /// Wait until it may stop
    #[arg(long)]
    wait: bool,
    /// List the partitions that would be offline or refuse acks=all without it
    #[arg(long)]
    partitions: bool,
}

impl MayStopArgs {
    pub(super) const fn columns(&self) -> &'static [Column] {
        if self.partitions { PARTITION_COLUMNS } else { COLUMNS }
    }
}

pub(super) async fn run(context: &Context, args: &MayStopArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let mut verdict = await_verdict(&client, args.id, context.wait(args.wait)).await?;
    let (affected, condition_failed) = (verdict.affected.take(), !verdict.may_stop);
    let text = lines(&verdict).join("\n  ");
    if !args.partitions {
        let report = Report::table("broker may-stop", COLUMNS, vec![rows::from_item(&verdict)]);
        return Ok(Report { condition_failed, text: Some(text + "\n"), ..report });
    }
    let affected = affected.ok_or_else(|| {
        Failure::new("UNSUPPORTED", "Ottla 0.1.0 does not list the partitions", Exit::ItemFailed)
            .fix("upgrade every node, or leave out --partitions")
    })?;
    let mut items = Vec::new();
    for AffectedPartitions { topic, partitions, effect, blocks } in affected {
        for index in partitions {
            items.push(
                json!({ "topic": topic, "partition": index, "effect": effect, "blocks": blocks }),
            );
        }
    }
    Ok(Report { condition_failed, ..Report::table("broker may-stop", PARTITION_COLUMNS, items) }
        .note(text))
}

/// The first verdict that allows the stop, or the last one at the deadline.
pub(super) async fn await_verdict(
    client: &Client,
    id: i32,
    wait: Wait,
) -> Result<StopVerdict, Failure> {
    let mut verdict = check(client, id).await?;
    if let Some(mut poller) = Poller::new(wait) {
        while !verdict.may_stop && poller.pause(&lines(&verdict)).await.is_ok() {
            verdict = check(client, id).await?;
        }
    }
    Ok(verdict)
}

async fn check(client: &Client, broker: i32) -> Result<StopVerdict, Failure> {
    match balancer::send(client, &Request::MayStop { broker }).await? {
        Some(Response::MayStop(verdict)) => Ok(verdict),
        Some(_) => Err(balancer::bad_response()),
        None => {
            let message = "Apache Kafka and earlier Ottla releases cannot make this check";
            Err(Failure::new("UNSUPPORTED", message, Exit::ItemFailed).fix(
                "name an upgraded broker in -b, or wait until `ottla cluster health` succeeds",
            ))
        }
    }
}

pub(super) fn lines(verdict: &StopVerdict) -> Vec<String> {
    let answer = if verdict.may_stop { "may stop" } else { "must not stop" };
    let mut lines = vec![format!("broker {} {answer}", verdict.broker)];
    lines.extend(verdict.reasons.iter().cloned());
    lines.extend(verdict.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines
}
