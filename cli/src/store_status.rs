//! Asks every broker about its metadata backup and its lease on the object store.
//!
//! Owns: the requests, for `cluster health` and `doctor`. Never: decides what is a problem.

use ottla_broker::backup_status::Status;
use ottla_client::Client;
use ottla_client::metadata::ClusterView;

/// The status of each broker that reports one. Callers report unreachable brokers themselves.
pub(crate) async fn of_brokers(client: &Client, view: &ClusterView) -> Vec<(i32, Status)> {
    let mut all = Vec::new();
    for broker in &view.brokers {
        let response = client.broker(broker.id, |_| Status::request()).await;
        all.extend(response.ok().as_ref().and_then(Status::of).map(|status| (broker.id, status)));
    }
    all
}
