//! `ottla cluster finalize-upgrade`: allows the formats of the nodes' release, which rules out a rollback.

use ottla_balancer::BrokerReport;
use ottla_balancer::admin::{ClusterRequest, Response};
use ottla_client::Client;
use ottla_coordinator::metadata::Release;
use serde_json::json;

use crate::balancer;
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};

pub(super) const NAME: &str = "cluster finalize-upgrade";
pub(super) const COLUMNS: &[Column] = &[Column::text("FROM", "from"), Column::text("TO", "to")];

const VERSION: &str = env!("CARGO_PKG_VERSION");
const UPGRADE_FIRST: &str = "upgrade every node first; `ottla broker list` shows their releases";

pub(super) async fn run(context: &Context, args: ConfirmArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (from, to) = send(&client, &ClusterRequest::FinalizeUpgrade { dry_run: true }).await?;
    if to != Release::CURRENT.to_string() {
        let cluster = balancer::report(&client).await?.unwrap_or_default();
        refuse_older_controller(&to, &cluster.brokers)?;
    }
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
    send(&client, &ClusterRequest::FinalizeUpgrade { dry_run: false }).await?;
    Ok(report.note(format!("finalized release {to}")))
}

/// A controller knows no release after its own, so in the middle of an upgrade it would report success.
fn refuse_older_controller(release: &str, brokers: &[BrokerReport]) -> Result<(), Failure> {
    let is_upgraded = |broker: &&BrokerReport| broker.version.as_deref() == Some(VERSION);
    let Some(broker) = brokers.iter().find(is_upgraded) else { return Ok(()) };
    let message = format!("broker {} runs {VERSION}, but the controller runs {release}", broker.id);
    Err(Failure::new("UNSUPPORTED", message, Exit::ItemFailed).fix(UPGRADE_FIRST))
}

async fn send(client: &Client, request: &ClusterRequest) -> Result<(String, String), Failure> {
    match balancer::send(client, request).await? {
        Some(Response::Finalized { from, to }) => Ok((from, to)),
        Some(_) => Err(balancer::bad_response()),
        None => {
            let message = "the broker or the controller runs Ottla 0.1.0 or Apache Kafka";
            Err(Failure::new("UNSUPPORTED", message, Exit::ItemFailed).fix(UPGRADE_FIRST))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_controller_finalizes_only_before_a_broker_is_upgraded() {
        let broker = |id, version: &str| BrokerReport {
            id,
            version: Some(version.to_owned()),
            ..BrokerReport::default()
        };
        let brokers = [broker(1, "0.2.0"), broker(2, VERSION)];
        assert_eq!(refuse_older_controller("0.2.0", &brokers[..1]), Ok(()));
        assert_eq!(
            refuse_older_controller("0.2.0", &brokers).unwrap_err().message,
            format!("broker 2 runs {VERSION}, but the controller runs 0.2.0")
        );
    }
}
