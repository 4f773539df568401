//! `ottla cluster backup`: has every broker write its part of the backup now, and reports those that cannot.

use futures_util::future::join_all;
use ottla_broker::backup_status::{BackupRequest, BackupStatus, Written};
use ottla_client::Client;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;
use serde_json::json;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::store_status;

pub(super) const NAME: &str = "cluster backup";
pub(super) const COLUMNS: &[Column] =
    &[Column::number("BROKER", "broker"), Column::text("WRITTEN", "written")];

const FAILED: &str = "BACKUP_FAILED";

pub(super) async fn run(context: &Context) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = client.metadata(None).await?;
    // The backup must include a change that was just made through another broker.
    let statuses = store_status::fetch_all(&client, &view).await;
    let newest = statuses.iter().map(|(_, status)| status.metadata_end).max();
    let request = BackupRequest::Write { metadata_end: Offset(newest.unwrap_or(0)) };
    let ids = view.brokers.iter().map(|broker| broker.id);
    let results = join_all(ids.clone().map(|id| write(&client, id, request))).await;
    let mut report = summarize(ids.zip(results).collect());
    // Only the leaders of these topics can back them up.
    for topic in &view.topics {
        let is_offline = topic.partitions.iter().any(|partition| partition.leader < 0);
        if is_offline && matches!(topic.name.as_str(), "__consumer_offsets" | "_schemas") {
            let failure = Failure::item(&topic.name, FAILED, "a partition has no leader");
            report.errors.push(failure.fix("see `ottla cluster health`"));
        }
    }
    Ok(report)
}

async fn write(client: &Client, broker: i32, request: BackupRequest) -> Result<Written, Failure> {
    let response = client.send_to(broker, |_| request.to_kafka()).await?;
    let denied = ErrorCode::ClusterAuthorizationFailed;
    if response.error_code == denied.code() {
        let message = "a backup needs the ALTER permission on the cluster";
        return Err(Failure::rejected("", denied, Some(message)));
    }
    let failed = |cause: &str, fix: &str| Err(Failure::item("", FAILED, cause).fix(fix));
    let Some(status) = BackupStatus::from_response(&response) else {
        return failed(
            "the broker has no object store, or runs an earlier release",
            "set remote.log.storage.system.enable=true and ottla.remote.store, and restart it",
        );
    };
    match (status.written, status.problem()) {
        (None, _) => failed("the broker's release cannot back up on request", "upgrade it"),
        (_, Some(problem)) => failed(&problem.cause, &problem.hint),
        (Some(written), None) => Ok(written),
    }
}

fn summarize(results: Vec<(i32, Result<Written, Failure>)>) -> Report {
    let lacks_metadata = results.iter().all(|(_, result)| matches!(result, Ok(Written::Offsets)));
    let (mut rows, mut errors) = (Vec::new(), Vec::new());
    for (broker, result) in results {
        let written = result.and_then(|written| match written {
            Written::Nothing => Ok("nothing: there is no topic yet"),
            Written::Offsets => Ok("offsets"),
            Written::Metadata => Ok("offsets, metadata"),
            Written::Failed => {
                Err(Failure::item("", FAILED, "a write failed").fix("run the command again"))
            }
        });
        match written {
            Ok(written) => rows.push(json!({"broker": broker, "written": written})),
            Err(failure) => errors.push(failure.with_target(format!("broker {broker}"))),
        }
    }
    if lacks_metadata {
        let failure = Failure::item("metadata", FAILED, "the broker that backs it up has stopped");
        errors.push(failure.fix("try again; another broker takes over within two minutes"));
    }
    Report { errors, ..Report::table(NAME, COLUMNS, rows) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_needs_every_broker_and_the_metadata() {
        let failed = |second| {
            let report = summarize(vec![(1, Ok(Written::Offsets)), (2, Ok(second))]);
            report.errors.into_iter().map(|failure| failure.target).collect::<String>()
        };
        assert_eq!(failed(Written::Metadata), "");
        assert_eq!(failed(Written::Offsets), "metadata");
        assert_eq!(failed(Written::Failed), "broker 2");
    }
}
