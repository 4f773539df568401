//! Runs the checks of `cluster health` that ask each broker, on all brokers at once.
//!
//! Invariant: a broker gets the client's full timeouts unless the cluster, too, considers it down. So a
//! frozen broker is reported within seconds, and a slow one is not reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::messages::DescribeLogDirsRequest;
use ottla_balancer::{Liveness, Risk};
use ottla_broker::backup_status::RecordsStatus;
use ottla_client::Client;
use ottla_client::metadata::{BrokerView, ClusterView};
use ottla_protocol::messages::{DamagedLog, DirectoryFailure, FailedTlsReloads};

use super::{Finding, resilience, stalled_disks, tls_reloads};
use crate::partition::damage;
use crate::{balancer, store_status};

const BACKUP: &str = "backup";
/// How long a broker may take before the cluster is asked about it.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn findings(client: &Client, view: &ClusterView, risks: &[Risk]) -> Vec<Finding> {
    let mut pending = BTreeSet::new();
    let mut checks = FuturesUnordered::new();
    for broker in &view.brokers {
        pending.insert(broker.id);
        checks.push(check(client, broker, risks));
    }
    let mut found = BTreeMap::new();
    loop {
        let finished = tokio::select! {
            biased;
            finished = checks.next() => finished,
            () = wait_until_down(client, pending.clone()) => None,
        };
        let Some((id, findings)) = finished else { break };
        pending.remove(&id);
        found.insert(id, findings);
    }
    for broker in view.brokers.iter().filter(|broker| pending.contains(&broker.id)) {
        let cause =
            format!("{} does not respond, and the cluster considers it down", broker.address());
        found.insert(broker.id, vec![unreachable(broker.id, &cause)]);
    }
    let mut all = Vec::new();
    for finding in found.into_values().flatten() {
        // Every broker names the same topics.
        if finding.subject != BACKUP || !all.contains(&finding) {
            all.push(finding);
        }
    }
    all
}

/// The topics whose records the backup lacks.
fn backup_findings(id: i32, records: &RecordsStatus) -> Vec<Finding> {
    let why = records
        .failure
        .as_ref()
        .map(|(cause, fix)| format!(": {cause}; {fix}"))
        .unwrap_or_default();
    let mut found = Vec::new();
    let mut add =
        |severity, finding| found.push(Finding { severity, subject: BACKUP.to_owned(), finding });
    if let Some(topics) = &records.restoring {
        add("error", format!("broker {id} is still restoring {topics}{why}"));
    }
    if let Some(topics) = &records.behind {
        add("warning", format!("broker {id} is behind with the records of {topics}{why}"));
    }
    if let Some(topics) = &records.not_enabled {
        let fix = "`ottla config set --broker default ottla.backup.compacted=true`";
        add(
            "info",
            format!("compacted topics would be restored empty: {topics}; back them up: {fix}"),
        );
    }
    if let Some(topics) = &records.uncovered {
        add("note", format!("the backup does not cover the records of {topics}"));
    }
    found
}

fn unreachable(id: i32, cause: &str) -> Finding {
    Finding::error(format!("broker {id}"), format!("cannot be reached: {cause}"))
}

async fn check(client: &Client, broker: &BrokerView, risks: &[Risk]) -> (i32, Vec<Finding>) {
    let id = broker.id;
    if let Err(error) = client.open_broker(broker).await {
        let cause = match &error {
            ottla_client::error::ClientError::Unreachable(attempts) => attempts
                .iter()
                .map(|one| format!("{} {}", one.address, one.cause))
                .collect::<Vec<_>>()
                .join("; "),
            other => other.to_string(),
        };
        return (id, vec![unreachable(id, &cause)]);
    }
    let mut found = log_dir_findings(client, id, risks).await;
    let alone = ClusterView { brokers: vec![broker.clone()], ..ClusterView::default() };
    for (_, status) in store_status::fetch_all(client, &alone).await {
        found.extend(backup_findings(id, &status.records));
        let retry =
            if status.replaced_by.is_none() { "; then run `ottla cluster backup`" } else { "" };
        found.extend(status.problem().map(|problem| Finding {
            severity: if problem.is_error { "error" } else { "warning" },
            subject: format!("broker {id}"),
            finding: format!("{}; {}{retry}", problem.cause, problem.hint),
        }));
    }
    (id, found)
}

/// The findings in a broker's DescribeLogDirs response and its tagged fields.
async fn log_dir_findings(client: &Client, id: i32, risks: &[Risk]) -> Vec<Finding> {
    let request = |_| {
        DescribeLogDirsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_unknown_tagged_field(FailedTlsReloads::TAG, Bytes::new())
            .with_unknown_tagged_field(DamagedLog::TAG, Bytes::new())
            .with_unknown_tagged_field(DirectoryFailure::TAG, Bytes::new())
    };
    let Ok(response) = client.send_to(id, request).await else { return Vec::new() };
    let mut found = resilience::check_free_space(&response, id);
    found.extend(stalled_disks::findings(&response, id));
    found.extend(tls_reloads::findings(&response, id, risks));
    for log in DamagedLog::read_all(&response.unknown_tagged_fields) {
        found.push(Finding::error(format!("topic {}", log.topic), damage::describe(&log, id)));
    }
    found
}

/// Returns once each of these brokers is fenced, or no other broker hears from it.
async fn wait_until_down(client: &Client, ids: BTreeSet<i32>) {
    loop {
        // Paces a poll of the cluster.
        tokio::time::sleep(LIVENESS_INTERVAL).await;
        let Ok(view) = client.metadata(Some(&[])).await else { continue };
        let report = balancer::report(client).await.ok().flatten().unwrap_or_default();
        let is_down = |id: &i32| {
            view.brokers.iter().all(|one| one.id != *id)
                || report.brokers.iter().any(|one| one.id == *id && one.liveness == Liveness::Down)
        };
        if ids.iter().all(is_down) {
            return;
        }
    }
}
