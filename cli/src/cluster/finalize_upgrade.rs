//! `ottla cluster finalize-upgrade`: allows the formats of the nodes' release, which rules out a rollback.

use ottla_balancer::admin::{Request, Response};
use ottla_client::Client;
use serde_json::json;

use crate::balancer;
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};

pub(super) const NAME: &str = "cluster finalize-upgrade";
pub(super) const COLUMNS: &[Column] = &[Column::text("FROM", "from"), Column::text("TO", "to")];

pub(super) async fn run(context: &Context, args: ConfirmArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (from, to) = send(&client, &Request::FinalizeUpgrade { dry_run: true }).await?;
    let report = Report {
        dry_run: args.dry_run,
        ..Report::table(NAME, COLUMNS, vec![json!({ "from": from, "to": to })])
    };
    if from == to {
        return Ok(report.note(format!("release {to} is finalized already; nothing to do")));
    }
    let prompt = format!("Finalize release {to}, so that no node can return to {from}");
    if let Confirmation::Stop(preview) = context.confirm(report.clone(), args, &prompt) {
        return Ok(*preview);
    }
    send(&client, &Request::FinalizeUpgrade { dry_run: false }).await?;
    Ok(report.note(format!("finalized release {to}")))
}

async fn send(client: &Client, request: &Request) -> Result<(String, String), Failure> {
    match balancer::send(client, request).await? {
        Some(Response::Finalized { from, to }) => Ok((from, to)),
        Some(_) => Err(balancer::bad_response()),
        None => {
            let message = "the broker or the controller runs Ottla 0.1.0 or Apache Kafka";
            Err(Failure::new("UNSUPPORTED", message, Exit::ItemFailed)
                .fix("upgrade every node first; `ottla broker list` shows their releases"))
        }
    }
}
