//! `ottla broker list`: each broker's state and load.
//!
//! Without the balancer's report it lists the running brokers, with what their metadata shows.

use kafka_protocol::messages::DescribeClusterRequest;
use ottla_balancer::{BrokerReport, Disk, Liveness};
use ottla_client::Client;
use ottla_client::metadata::{BrokerView, ClusterView};
use serde_json::{Value, json};

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::{balancer, rows};

pub(super) const COLUMNS: &[Column] = &[
    Column::number("BROKER", "id"),
    Column::text("ADDRESS", "address"),
    Column::text("RACK", "rack"),
    Column::text("STATE", "state"),
    Column::text("LIVENESS", "liveness"),
    Column::text("VOTER", "voter"),
    Column::number("LEADS", "leaders"),
    Column::number("REPLICAS", "replicas"),
    Column::number("DISK%", "disk_percent"),
    Column::new("SIZE", "replica_bytes", CellKind::Bytes).wide(),
    Column::new("IN/S", "bytes_in_per_second", CellKind::Bytes).wide(),
    Column::new("OUT/S", "bytes_out_per_second", CellKind::Bytes).wide(),
    Column::text("CORDONED", "cordoned").wide(),
    Column::text("VERSION", "version"),
];

pub(super) async fn run(context: &Context) -> Result<Report, Failure> {
    let client = context.client().await?;
    let mut view = client.metadata(None).await?;
    let items = match balancer::report(&client).await? {
        Some(report) => {
            view.brokers.extend(down_brokers(&client, &report.brokers).await);
            report.brokers.iter().map(|broker| from_report(broker, &view)).collect()
        }
        None => view.brokers.iter().map(|broker| from_metadata(broker, &view)).collect(),
    };
    Ok(Report::table("broker list", COLUMNS, items))
}

/// The registered addresses of the brokers that are down, which Metadata omits (KIP-1073). A broker that is
/// starting gets none, because operators wait for the address as the sign that it is ready.
async fn down_brokers(client: &Client, brokers: &[BrokerReport]) -> Vec<BrokerView> {
    let down: Vec<i32> =
        brokers.iter().filter(|one| one.liveness == Liveness::Down).map(|one| one.id).collect();
    if down.is_empty() {
        return Vec::new();
    }
    let request =
        |version: i16| DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2);
    let Ok(response) = client.send_any(request).await else { return Vec::new() };
    let found = response.brokers.into_iter().filter(|one| down.contains(&one.broker_id.0));
    found
        .map(|one| BrokerView {
            id: one.broker_id.0,
            host: one.host.to_string(),
            port: one.port,
            rack: None,
        })
        .collect()
}

fn from_report(broker: &BrokerReport, view: &ClusterView) -> Value {
    let known = view.brokers.iter().find(|known| known.id == broker.id);
    let mut item = rows::from_item(broker);
    item["address"] = json!(known.map(BrokerView::address));
    if broker.joining {
        item["state"] = json!("joining");
        item["liveness"] = json!("starting");
    }
    item["disk_percent"] = json!(broker.disk.map(Disk::percent));
    // The sum lacks the partitions whose replicas are all offline.
    let mut partitions = view.topics.iter().flat_map(|topic| &topic.partitions);
    if partitions
        .any(|one| one.offline.len() == one.replicas.len() && one.offline.contains(&broker.id))
    {
        item["replica_bytes"] = Value::Null;
    }
    item
}

fn from_metadata(broker: &BrokerView, view: &ClusterView) -> Value {
    let partitions = || view.topics.iter().flat_map(|topic| &topic.partitions);
    json!({
        "id": broker.id,
        "address": broker.address(),
        "rack": broker.rack,
        "liveness": "up",
        "leaders": partitions().filter(|one| one.leader == broker.id).count(),
        "replicas": partitions().filter(|one| one.replicas.contains(&broker.id)).count(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_has_not_registered_is_neither_active_nor_up() {
        let voter = BrokerReport { joining: true, ..BrokerReport::default() };
        let item = from_report(&voter, &ClusterView::default());
        assert_eq!(item["state"], "joining");
        assert_eq!(item["liveness"], "starting");
    }
}
