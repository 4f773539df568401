//! `ottla group describe`: shows each group's summary, partitions with their lag, and members. Read-only.

use clap::Args;
use ottla_client::groups::{GroupMemberView, GroupView, TaskView};
use ottla_client::rebalance::AwaitedStep;
use serde::Serialize;

use super::{GroupOffsets, fetch_offsets};
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Report};
use crate::rows;

pub(super) const SUMMARY_COLUMNS: &[Column] = &[
    Column::text("GROUP", "group"),
    Column::text("STATE", "state"),
    Column::text("TYPE", "type"),
    Column::text("ASSIGNOR", "assignor"),
    Column::number("COORDINATOR", "coordinator"),
    Column::number("MEMBERS", "member_count"),
    Column::number("LAG", "lag"),
];

const PARTITION_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("COMMITTED", "committed"),
    Column::number("END", "end"),
    Column::number("LAG", "lag"),
    Column::text("MEMBER", "member"),
    Column::text("CLIENT", "client_id"),
    Column::text("HOST", "host"),
    Column::text("METADATA", "metadata").wide(),
];

const MEMBER_COLUMNS: &[Column] = &[
    Column::text("MEMBER", "member"),
    Column::text("CLIENT", "client_id"),
    Column::text("HOST", "host"),
    Column::text("INSTANCE", "instance"),
    Column::number("PARTITION-COUNT", "partitions"),
    Column::text("PROTOCOL", "protocol"),
];

const BLOCKER_COLUMNS: &[Column] = &[
    Column::text("MEMBER", "member"),
    Column::text("CLIENT", "client_id"),
    Column::text("HOST", "host"),
    Column::text("INSTANCE", "instance"),
    Column::text("WAITING-FOR", "waiting_for"),
];

/// The columns for the in-flight records of a share group.
const SHARE_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("LOCKED", "locked"),
    Column::number("WAITING", "waiting"),
    Column::number("DELIVERIES", "deliveries"),
    Column::number("DEAD-LETTERS", "dead_letters"),
    Column::number("PENDING-DEAD-LETTERS", "pending_dead_letters"),
    Column::new("NEXT-DUE", "next_due", CellKind::Time),
];

const TASK_COLUMNS: &[Column] = &[
    Column::text("TASK", "task"),
    Column::text("ROLE", "role"),
    Column::text("MEMBER", "member"),
    Column::text("CLIENT", "client_id"),
    Column::text("HOST", "host"),
];

#[derive(Args, Debug)]
pub(crate) struct DescribeArgs {
    /// Group names, not patterns
    #[arg(required = true)]
    groups: Vec<String>,
}

#[derive(Serialize, Debug)]
struct Item {
    group: String,
    state: String,
    #[serde(rename = "type")]
    kind: String,
    assignor: String,
    coordinator: i32,
    member_count: usize,
    lag: Option<i64>,
    partitions: Vec<PartitionItem>,
    members: Vec<MemberItem>,
    /// The members that a rebalance waits for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    blocking_members: Vec<BlockerItem>,
    /// The in-flight records of a share group, by partition.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    work: Vec<ShareItem>,
    /// The tasks of a streams group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tasks: Vec<TaskItem>,
}

#[derive(Serialize, Debug)]
struct BlockerItem {
    member: String,
    instance: Option<String>,
    client_id: String,
    host: String,
    waiting_for: &'static str,
}

#[derive(Serialize, Debug)]
struct ShareItem {
    topic: String,
    partition: i32,
    /// Records that a member has acquired.
    locked: i64,
    /// Records that wait for redelivery.
    waiting: i64,
    /// The highest delivery count of these records.
    deliveries: i64,
    /// Dead letters written since the partition's current leader was elected.
    dead_letters: i64,
    /// Records that wait to be written to the dead letter topic.
    pending_dead_letters: Option<i64>,
    /// When the next retry backoff or delivery delay ends.
    next_due: Option<i64>,
}

#[derive(Serialize, Debug)]
struct TaskItem {
    task: String,
    role: &'static str,
    member: String,
    client_id: String,
    host: String,
}

#[derive(Serialize, Debug)]
struct PartitionItem {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    member: Option<String>,
    client_id: Option<String>,
    host: Option<String>,
    metadata: Option<String>,
    /// Why the end offset is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    unavailable: Option<String>,
}

#[derive(Serialize, Debug)]
struct MemberItem {
    member: String,
    instance: Option<String>,
    client_id: String,
    host: String,
    partitions: usize,
    protocol: Option<&'static str>,
}

pub(super) async fn run(context: &Context, args: &DescribeArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    let mut notes = Vec::new();
    for group in &args.groups {
        match fetch_offsets(&client, group).await {
            Ok(offsets) => {
                notes.extend(offsets.lag_failures().iter().map(Failure::warning));
                notes.extend(offsets.uncommitted_warning());
                if offsets.view.blockers.is_none() {
                    notes.push(format!(
                        "the broker does not report which members block the rebalance of {group}"
                    ));
                }
                if offsets.view.kind == ottla_client::share_groups::SHARE {
                    let topics = offsets.ends.keys().map(|(topic, _)| topic).collect();
                    notes
                        .extend(Box::pin(super::retention::warnings(&client, group, topics)).await);
                }
                items.push(item(&offsets));
            }
            Err(failure) => failures.push(failure),
        }
    }
    let mut report = Report::table("group describe", SUMMARY_COLUMNS, rows::from_items(&items));
    report.notes = notes;
    for item in &items {
        let title = |part: &str| format!("{part} of {}", item.group);
        report = report
            .with_view(title("Partitions"), PARTITION_COLUMNS, rows::from_items(&item.partitions))
            .with_view(title("Members"), MEMBER_COLUMNS, rows::from_items(&item.members));
        if !item.work.is_empty() {
            report =
                report.with_view(title("Records"), SHARE_COLUMNS, rows::from_items(&item.work));
        }
        if !item.tasks.is_empty() {
            report = report.with_view(title("Tasks"), TASK_COLUMNS, rows::from_items(&item.tasks));
        }
        if !item.blocking_members.is_empty() {
            let blocking = rows::from_items(&item.blocking_members);
            report = report.with_view(
                title("Members that block the rebalance"),
                BLOCKER_COLUMNS,
                blocking,
            );
        }
    }
    Ok(report.with_errors(failures))
}

fn blocking_members(view: &GroupView) -> Vec<BlockerItem> {
    let blocker = |member: &GroupMemberView| {
        let waiting_for = match view.blockers.as_ref()?.get(&member.member_id)? {
            AwaitedStep::Rejoin => "rejoin",
            AwaitedStep::Sync => "sync",
            AwaitedStep::Revoke => "revoke",
            AwaitedStep::Reconcile => "reconcile",
        };
        Some(BlockerItem {
            member: member.member_id.clone(),
            instance: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            waiting_for,
        })
    };
    view.members.iter().filter_map(blocker).collect()
}

fn tasks(view: &GroupView) -> Vec<TaskItem> {
    let member_tasks = |member: &GroupMemberView| -> Vec<TaskItem> {
        let item = |task: &TaskView| TaskItem {
            task: task.id.clone(),
            role: task.role,
            member: member.member_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
        };
        member.tasks.iter().map(item).collect()
    };
    let mut tasks: Vec<TaskItem> = view.members.iter().flat_map(member_tasks).collect();
    tasks.sort_by(|a, b| (&a.task, a.role).cmp(&(&b.task, b.role)));
    tasks
}

fn item(offsets: &GroupOffsets) -> Item {
    let view = &offsets.view;
    let partitions: Vec<PartitionItem> = offsets
        .partitions()
        .into_iter()
        .map(|partition| {
            let owner = view.members.iter().find(|member| member.partitions.contains(&partition));
            let committed = offsets.committed.get(&partition);
            PartitionItem {
                committed: committed.map(|committed| committed.offset),
                end: offsets.ends.get(&partition).copied(),
                lag: offsets.lag(&partition),
                member: owner.map(|member| member.member_id.clone()),
                client_id: owner.map(|member| member.client_id.clone()),
                host: owner.map(|member| member.host.clone()),
                metadata: committed.map(|committed| committed.metadata.clone()),
                unavailable: offsets.unavailable.get(&partition).map(ToString::to_string),
                topic: partition.0,
                partition: partition.1,
            }
        })
        .collect();
    let work = offsets.share_stats.iter().map(|((topic, partition), stats)| ShareItem {
        topic: topic.clone(),
        partition: *partition,
        locked: stats.locked,
        waiting: stats.waiting,
        deliveries: stats.max_deliveries,
        dead_letters: stats.dead_letters,
        pending_dead_letters: stats.pending_dead_letters,
        next_due: stats.wait.map(|wait| wait.next_due),
    });
    Item {
        group: view.id.clone(),
        state: view.state.clone(),
        kind: view.kind.clone(),
        assignor: view.assignor.clone(),
        coordinator: view.coordinator,
        member_count: view.members.len(),
        lag: offsets.total_lag(),
        members: view
            .members
            .iter()
            .map(|member| MemberItem {
                member: member.member_id.clone(),
                instance: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                host: member.host.clone(),
                partitions: member.partitions.len(),
                protocol: member.protocol,
            })
            .collect(),
        blocking_members: blocking_members(view),
        tasks: tasks(view),
        partitions,
        work: work.collect(),
    }
}
