//! `ottla broker may-stop`: whether a broker can stop without an outage.
//!
//! Invariant: if no broker can make the check, the answer is never yes.

use clap::Args;
use ottla_balancer::StopVerdict;
use ottla_balancer::admin::{Request, Response};
use ottla_client::Client;

use crate::balancer::{self, Poller};
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::rows;

pub(super) const COLUMNS: &[Column] = &[
    Column::number("BROKER", "broker"),
    Column::text("MAY-STOP", "may_stop"),
    Column::text("REASONS", "reasons"),
    Column::text("WARNINGS", "warnings"),
];

#[derive(Args, Debug)]
pub(crate) struct MayStopArgs {
    /// The broker's node.id
    id: i32,
    /// Wait until it may stop
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(context: &Context, args: &MayStopArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let mut verdict = check(&client, args.id).await?;
    if let Some(mut poller) = Poller::new(context.wait(args.wait)) {
        while !verdict.may_stop && poller.pause(&lines(&verdict)).await.is_ok() {
            verdict = check(&client, args.id).await?;
        }
    }
    let mut report = Report::table("broker may-stop", COLUMNS, vec![rows::from_item(&verdict)]);
    report.condition_failed = !verdict.may_stop;
    report.text = Some(lines(&verdict).join("\n  ") + "\n");
    Ok(report)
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

fn lines(verdict: &StopVerdict) -> Vec<String> {
    let answer = if verdict.may_stop { "may stop" } else { "must not stop" };
    let mut lines = vec![format!("broker {} {answer}", verdict.broker)];
    lines.extend(verdict.reasons.iter().cloned());
    lines.extend(verdict.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines
}
