//! `ottla topic list`: lists topics, sorted and optionally filtered by health. It reads no records.

use clap::{Args, ValueEnum};
use ottla_client::admin;
use ottla_client::metadata::TopicView;
use ottla_protocol::model::kafka_uuid_text;
use serde::Serialize;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::partition::copying::AddingReplicas;
use crate::{rows, select, units};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("NAME", "name"),
    Column::number("PARTITIONS", "partitions"),
    Column::number("REPLICAS", "replicas"),
    Column::new("SIZE", "size", CellKind::Bytes),
    Column::number("UNDER-REPLICATED", "under_replicated").wide(),
    Column::number("OFFLINE", "offline").wide(),
    Column::text("INTERNAL", "internal").wide(),
    Column::text("ID", "id").wide(),
];

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Names or patterns with * and ?; all topics by default
    names: Vec<String>,
    /// Show internal topics, too
    #[arg(long)]
    internal: bool,
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,
    /// Only topics with offline or under-replicated partitions; exit code 3 when there are any
    #[arg(long)]
    unhealthy: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
enum Sort {
    #[default]
    Name,
    /// Most partitions first
    Partitions,
    /// Largest first, counting one replica of each partition
    Size,
}

#[derive(Serialize, Clone, Debug)]
struct Item {
    name: String,
    id: String,
    partitions: usize,
    replicas: usize,
    /// Bytes of the leaders' logs; `None` unless it is known for every partition.
    size: Option<i64>,
    under_replicated: usize,
    offline: usize,
    internal: bool,
    /// The under-replicated partitions that a reassignment is copying; `None` if that is unknown.
    copying: Option<usize>,
}

pub(super) async fn run(context: &Context, args: &ListArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let selection = select::topics(&client, &args.names).await?;
    // Sizes are optional, so a failure to fetch them does not fail the command.
    let sizes = admin::leader_sizes(&client, &selection.view).await.ok();
    let partitions = selection.topics.iter().flat_map(|topic| &topic.partitions).collect();
    let adding = AddingReplicas::fetch(&client, partitions).await;
    let mut items: Vec<Item> = selection
        .topics
        .iter()
        .filter(|topic| args.internal || !topic.internal || args.names.contains(&topic.name))
        .map(|topic| {
            let size = sizes.as_ref().and_then(|sizes| {
                let size = |index: i32| sizes.get(&(topic.name.clone(), index)).copied();
                topic.partitions.iter().map(|partition| size(partition.index)).sum()
            });
            item(topic, size, &adding)
        })
        .filter(|item| !args.unhealthy || item.under_replicated + item.offline > 0)
        .collect();
    sort(&mut items, args.sort);
    let mut report = Report::table("topic list", COLUMNS, rows::from_items(&items));
    let copying: usize = items.iter().filter_map(|item| item.copying).sum();
    if copying > 0 {
        let count = units::count(copying, "under-replicated partition");
        report = report.note(format!("moving {count}; see `ottla partition moves`"));
    }
    report.condition_failed = args.unhealthy && !items.is_empty();
    Ok(report.with_errors(selection.failures))
}

fn item(topic: &TopicView, size: Option<i64>, adding: &AddingReplicas) -> Item {
    let copying = topic.partitions.iter().map(|partition| {
        adding.copying_to(&topic.name, partition).map(|ids| usize::from(!ids.is_empty()))
    });
    let count = |wanted: fn(&ottla_client::metadata::PartitionView) -> bool| {
        topic.partitions.iter().filter(|partition| wanted(partition)).count()
    };
    Item {
        name: topic.name.clone(),
        id: kafka_uuid_text(topic.id),
        partitions: topic.partitions.len(),
        replicas: topic.replication_factor(),
        size,
        under_replicated: count(|partition| partition.under_replicated()),
        offline: count(|partition| partition.leader < 0),
        internal: topic.internal,
        copying: copying.sum(),
    }
}

fn sort(items: &mut [Item], by: Sort) {
    match by {
        Sort::Name => items.sort_by(|a, b| a.name.cmp(&b.name)),
        Sort::Partitions => items.sort_by_key(|item| std::cmp::Reverse(item.partitions)),
        Sort::Size => items.sort_by_key(|item| std::cmp::Reverse(item.size)),
    }
}
