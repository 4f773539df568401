//! `kafka-consumer-groups --describe`: the tables of offsets, members and state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, GroupId};
use ottla_client::groups::{
    self, Committed, GroupMemberView, GroupView, ListedGroup, PendingOffsets,
};
use ottla_client::offsets::{self, Isolation, LATEST, Partition};
use ottla_client::{Client, text};

use super::find;
use crate::kafka_tools::error::ToolResult;
use crate::kafka_tools::options::Options;
use crate::kafka_tools::output::{Column, err, joined, or_dash, out, table};

const GROUPS_PER_REQUEST: usize = 1_000;

/// What was fetched for all listed groups together. Anything else is fetched when it is needed.
#[derive(Default)]
struct Fetched {
    views: BTreeMap<String, GroupView>,
    committed: BTreeMap<String, BTreeMap<Partition, Committed>>,
    ends: BTreeMap<Partition, Option<i64>>,
    epochs: BTreeMap<String, DescribedGroup>,
}

impl Fetched {
    async fn fetch(client: &Arc<Client>, listed: &[ListedGroup], view: &str) -> ToolResult<Self> {
        let (views, mut fetched) = (groups::describe_listed(client, listed).await, Self::default());
        if view == "offsets" {
            fetched.committed = groups::committed_of_all(client, &views).await;
            let members = views.iter().flat_map(|group| &group.members);
            let assigned = members.flat_map(|member| &member.partitions);
            let all = fetched.committed.values().flat_map(BTreeMap::keys).chain(assigned);
            let all = Vec::from_iter(all.cloned());
            fetched.add_ends(client, all.iter()).await?;
        } else {
            fetched.add_epochs(client, &Vec::from_iter(&views)).await?;
        }
        fetched.views.extend(views.into_iter().map(|group| (group.id.clone(), group)));
        Ok(fetched)
    }

    /// Only groups of the consumer protocol have epochs and target assignments.
    async fn add_epochs(&mut self, client: &Client, groups: &[&GroupView]) -> ToolResult {
        let mut by_coordinator: BTreeMap<i32, Vec<GroupId>> = BTreeMap::new();
        for group in groups {
            if group.kind == "consumer" && !self.epochs.contains_key(&group.id) {
                by_coordinator.entry(group.coordinator).or_default().push(GroupId(text(&group.id)));
            }
        }
        for (coordinator, ids) in by_coordinator {
            for ids in ids.chunks(GROUPS_PER_REQUEST) {
                let build =
                    |_| ConsumerGroupDescribeRequest::default().with_group_ids(ids.to_vec());
                let found = client.send_to(coordinator, build).await?.groups.into_iter();
                let found = found.filter(|group| group.error_code == 0);
                self.epochs.extend(found.map(|group| (group.group_id.to_string(), group)));
            }
        }
        Ok(())
    }

    async fn add_ends(
        &mut self,
        client: &Arc<Client>,
        partitions: impl Iterator<Item = &Partition>,
    ) -> ToolResult {
        let missing = partitions.filter(|partition| !self.ends.contains_key(*partition));
        let queries = BTreeMap::from_iter(missing.map(|partition| (partition.clone(), LATEST)));
        if !queries.is_empty() {
            let ends = offsets::list(client, &queries, Isolation::ReadUncommitted).await?;
            let offsets = ends.into_iter().map(|(at, end)| (at, end.ok().map(|end| end.offset)));
            self.ends.extend(offsets);
        }
        Ok(())
    }
}

pub(super) async fn run(
    client: &Arc<Client>,
    options: &Options,
    ids: &[String],
    listed: &[ListedGroup],
) -> ToolResult {
    let has_view = ["offsets", "members", "state"].iter().any(|view| options.has(view));
    let view = if has_view { options.one_of("offsets members state")? } else { "offsets" };
    let is_verbose = options.has("verbose");
    let mut fetched = Box::pin(Fetched::fetch(client, listed, view)).await?;
    for id in ids {
        let found = match fetched.views.remove(id) {
            None => find(client, id).await?,
            known => known,
        };
        let Some(group) = found else {
            out(format!(
                "\nError: Executing consumer group command failed due to \
                 org.apache.kafka.common.errors.GroupIdNotFoundException: Group {id} not found."
            ));
            continue;
        };
        match &*group.state {
            "Empty" => err(format!("\nConsumer group '{id}' has no active members.")),
            "Stable" => {}
            _ => err(format!("\nWarning: Consumer group '{id}' is rebalancing.")),
        }
        if view != "offsets" {
            fetched.add_epochs(client, &[&group]).await?;
        }
        match view {
            "offsets" => print_offsets(client, &group, &mut fetched, is_verbose).await?,
            "members" => print_members(&group, fetched.epochs.get(id), is_verbose),
            _ => print_state(client, &group, fetched.epochs.get(id), is_verbose)?,
        }
    }
    Ok(())
}

/// Prints a table without the columns that are `hidden`.
fn print<const N: usize>(
    columns: [Column; N],
    rows: impl Iterator<Item = [String; N]>,
    hidden: &[&str],
    end: &str,
) {
    let is_shown = |column: &Column| !hidden.contains(&column.0);
    let shown = |row: [String; N]| {
        row.into_iter()
            .zip(&columns)
            .filter(|(_, column)| is_shown(column))
            .map(|(cell, _)| cell)
            .collect()
    };
    let rows: Vec<Vec<String>> = rows.map(shown).collect();
    out("");
    table(&columns.into_iter().filter(is_shown).collect::<Vec<_>>(), &rows, " ", end);
}

async fn print_offsets(
    client: &Arc<Client>,
    group: &GroupView,
    fetched: &mut Fetched,
    is_verbose: bool,
) -> ToolResult {
    let committed = match fetched.committed.remove(&group.id) {
        Some(committed) => committed,
        None => groups::committed(client, &group.id, PendingOffsets::Ignore).await?,
    };
    let owners: BTreeMap<&Partition, &GroupMemberView> = group
        .members
        .iter()
        .flat_map(|member| member.partitions.iter().map(move |partition| (partition, member)))
        .collect();
    let all: BTreeSet<&Partition> = committed.keys().chain(owners.keys().copied()).collect();
    if all.is_empty() {
        return Ok(());
    }
    fetched.add_ends(client, all.iter().copied()).await?;
    let row = |partition: &Partition| {
        let (offset, owner) = (committed.get(partition), owners.get(partition));
        let end = fetched.ends.get(partition).copied().flatten();
        [
            group.id.clone(),
            partition.0.clone(),
            partition.1.to_string(),
            or_dash(offset.map(|offset| offset.epoch).filter(|epoch| *epoch >= 0)),
            or_dash(offset.map(|offset| offset.offset)),
            or_dash(end),
            or_dash(end.zip(offset).map(|(end, offset)| end - offset.offset)),
            or_dash(owner.map(|member| &member.member_id)),
            or_dash(owner.map(|member| &member.host)),
            or_dash(owner.map(|member| &member.client_id)),
        ]
    };
    let columns = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("LEADER-EPOCH", 15),
        ("CURRENT-OFFSET", 15),
        ("LOG-END-OFFSET", 15),
        ("LAG", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 0),
    ];
    print(columns, all.into_iter().map(row), if is_verbose { &[] } else { &["LEADER-EPOCH"] }, "");
    Ok(())
}

/// Formats an assignment, such as `a:0,1;b:0`.
fn format_assignment<'a>(partitions: impl Iterator<Item = (&'a str, i32)>) -> String {
    let mut by_topic: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        by_topic.entry(topic).or_default().insert(index);
    }
    let topics = joined(
        by_topic.iter().map(|(topic, indexes)| format!("{topic}:{}", joined(indexes, ","))),
        ";",
    );
    or_dash(Some(topics).filter(|topics| !topics.is_empty()))
}

fn print_members(group: &GroupView, epochs: Option<&DescribedGroup>, is_verbose: bool) {
    let row = |member: &GroupMemberView| {
        let details = epochs.and_then(|group| {
            group.members.iter().find(|found| *found.member_id == *member.member_id)
        });
        let target = details.iter().flat_map(|details| &details.target_assignment.topic_partitions);
        [
            group.id.clone(),
            member.member_id.clone(),
            or_dash(member.instance_id.as_ref()),
            member.host.clone(),
            member.client_id.clone(),
            member.partitions.len().to_string(),
            or_dash(details.map(|details| details.member_epoch)),
            format_assignment(member.partitions.iter().map(|(topic, index)| (&**topic, *index))),
            or_dash(epochs.map(|group| group.assignment_epoch)),
            format_assignment(target.flat_map(|topic| {
                topic.partitions.iter().map(|index| (&*topic.topic_name.0, *index))
            })),
        ]
    };
    let columns = [
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("GROUP-INSTANCE-ID", 17),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 15),
        ("CURRENT-EPOCH", 15),
        ("CURRENT-ASSIGNMENT", 20),
        ("TARGET-EPOCH", 15),
        ("TARGET-ASSIGNMENT", 20),
    ];
    let mut hidden = Vec::new();
    if group.members.iter().all(|member| member.instance_id.is_none()) {
        hidden.push("GROUP-INSTANCE-ID");
    }
    if !is_verbose {
        hidden.extend(["CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT"]);
    }
    print(columns, group.members.iter().map(row), &hidden, if is_verbose { "" } else { " " });
}

fn print_state(
    client: &Client,
    group: &GroupView,
    epochs: Option<&DescribedGroup>,
    is_verbose: bool,
) -> ToolResult {
    let row = [
        group.id.clone(),
        format!("{}  ({})", client.address(group.coordinator)?, group.coordinator),
        or_dash(Some(&group.assignor).filter(|assignor| !assignor.is_empty())),
        group.state.clone(),
        or_dash(epochs.map(|group| group.group_epoch)),
        or_dash(epochs.map(|group| group.assignment_epoch)),
        group.members.len().to_string(),
    ];
    let columns = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("ASSIGNMENT-STRATEGY", 20),
        ("STATE", 20),
        ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("#MEMBERS", 0),
    ];
    print(
        columns,
        [row].into_iter(),
        if is_verbose { &[] } else { &["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"] },
        "",
    );
    Ok(())
}
