//! `ottla partition dirs`: shows the log directory and the size of each replica. Read-only.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ottla_client::admin;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::select_partitions;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::rows;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("BROKER", "broker"),
    Column::text("DIRECTORY", "directory"),
    Column::new("SIZE", "size", CellKind::Bytes),
    Column::text("STATE", "state"),
];

#[derive(Args, Debug)]
pub(crate) struct DirsArgs {
    /// TOPIC, TOPIC:PARTITIONS or a pattern; all topics by default
    topics: Vec<String>,
    /// Only replicas on this broker
    #[arg(long)]
    broker: Option<i32>,
}

#[derive(Serialize, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Item {
    topic: String,
    partition: i32,
    broker: i32,
    directory: String,
    size: i64,
    /// `future` for the target of a move between a broker's directories, otherwise `current`.
    state: &'static str,
}

pub(super) async fn run(context: &Context, args: &DirsArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (selected, mut failures) = select_partitions(&client, &args.topics).await?;
    let selected: BTreeMap<_, _> = selected.into_iter().collect();
    let brokers: BTreeSet<i32> = match args.broker {
        Some(id) => BTreeSet::from([id]),
        None => selected.values().flat_map(|info| &info.replicas).copied().collect(),
    };
    let mut items: Vec<Item> = Vec::new();
    for broker in brokers {
        let directories = match admin::log_dirs(&client, broker).await {
            Ok(response) => response.results,
            Err(error) => {
                let target = format!("broker {broker}");
                failures.push(Failure::item(target, error.code(), error.to_string()));
                continue;
            }
        };
        for directory in directories {
            let path = directory.log_dir.to_string();
            let code = ErrorCode::from_code(directory.error_code);
            if !code.is_none() {
                failures.push(directory_failure(&path, broker, code));
            }
            for topic in &directory.topics {
                items.extend(topic.partitions.iter().map(|replica| Item {
                    topic: topic.name.0.to_string(),
                    partition: replica.partition_index,
                    broker,
                    directory: path.clone(),
                    size: replica.partition_size,
                    state: if replica.is_future_key { "future" } else { "current" },
                }));
            }
        }
    }
    items.retain(|item| selected.contains_key(&(item.topic.clone(), item.partition)));
    items.sort();
    Ok(Report::table("partition dirs", COLUMNS, rows::from_items(&items)).with_errors(failures))
}

/// An offline directory lists no replicas, so its error says where to find them.
fn directory_failure(path: &str, broker: i32, code: ErrorCode) -> Failure {
    let target = format!("{path} on broker {broker}");
    if code != ErrorCode::KafkaStorageError {
        return Failure::rejected(target, code, None);
    }
    Failure::rejected(target, code, Some("the log directory is offline")).fix(format!(
        "`ottla partition list --unhealthy --broker {broker}` lists the affected partitions, and \
         `ottla cluster health` shows the cause"
    ))
}
