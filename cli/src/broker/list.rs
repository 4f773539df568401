//! `ottla broker list`: each broker's state and load.
//!
//! Without the balancer's report it lists the running brokers, with what their metadata shows.

use ottla_balancer::{BrokerReport, Disk};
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
    let view = client.metadata(None).await?;
    let items = match balancer::report(&client).await? {
        Some(report) => report.brokers.iter().map(|broker| from_report(broker, &view)).collect(),
        None => view.brokers.iter().map(|broker| from_metadata(broker, &view)).collect(),
    };
    Ok(Report::table("broker list", COLUMNS, items))
}

fn from_report(broker: &BrokerReport, view: &ClusterView) -> Value {
    let running = view.brokers.iter().find(|running| running.id == broker.id);
    let mut item = rows::from_item(broker);
    item["address"] = json!(running.map(BrokerView::address));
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
