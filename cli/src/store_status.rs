//! Fetches the status of each broker's metadata backup and store lease.
//!
//! This module does not decide whether a status is a problem.

use ottla_broker::backup_status::{BackupRequest, BackupStatus};
use ottla_client::Client;
use ottla_client::metadata::ClusterView;

/// The status of each broker that reports one. Callers report unreachable brokers themselves.
pub(crate) async fn fetch_all(client: &Client, view: &ClusterView) -> Vec<(i32, BackupStatus)> {
    let mut statuses = Vec::new();
    for broker in &view.brokers {
        let response = client.send_to(broker.id, |_| BackupRequest::Status.to_kafka()).await;
        statuses.extend(
            response
                .ok()
                .as_ref()
                .and_then(BackupStatus::from_response)
                .map(|status| (broker.id, status)),
        );
    }
    statuses
}
