//! `kafka-consumer-groups`: list, describe, delete, and reset or delete offsets.
//!
//! As in Kafka, a missing or active group is reported on stdout with exit code 0, which cleanup scripts rely
//! on. An unresponsive cluster gives exit code 1.

mod describe;
mod reset;

use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::groups::{self, GroupView, ListedGroup};
use ottla_client::offsets::Partition;
use ottla_protocol::error_code::ErrorCode;

use super::error::{ToolError, ToolResult, check};
use super::options::{Options, Spec, connect, number};
use super::output::{joined, out, table};

pub(super) const SPEC: Spec = Spec {
    values: "group topic timeout to-offset to-datetime by-duration shift-by from-file",
    flags: "list describe delete reset-offsets delete-offsets all-groups all-topics members offsets verbose \
            dry-run execute export to-earliest to-latest to-current",
    optional: "state type",
    ..Spec::NONE
};
const STATES: &str =
    "Dead CompletingRebalance Empty Stable Assigning Reconciling PreparingRebalance";

pub(super) async fn run(options: &Options) -> ToolResult {
    let action = options.one_of("list describe delete reset-offsets delete-offsets")?;
    let allowed = match action {
        "list" => "state type group all-groups verbose",
        "describe" => "group all-groups members offsets state verbose",
        "delete" => "group all-groups",
        "delete-offsets" => "group topic execute",
        _ => &format!(
            "group all-groups topic all-topics dry-run execute export {}",
            reset::SCENARIOS
        ),
    };
    options.allow_only(action, &format!("timeout {allowed}"))?;
    if action != "list" {
        options.one_of("group all-groups")?;
    }
    let timeout =
        options.number::<u64>("timeout")?.map(|ms| format!("default.api.timeout.ms={ms}"));
    let client = connect(&options.settings(timeout.into_iter().collect())?).await?;
    if action == "list" {
        return list(&client, options).await;
    }
    let mut ids: Vec<String> = options.values("group").into_iter().map(str::to_owned).collect();
    let listed =
        if options.has("all-groups") { consumer_groups(&client).await? } else { Vec::new() };
    ids.extend(listed.iter().map(|group| group.id.clone()));
    ids.sort();
    ids.dedup();
    match action {
        "describe" => describe::run(&client, options, &ids, &listed).await,
        "delete" => delete(&client, &ids).await,
        "delete-offsets" => delete_offsets(&client, options).await,
        _ => reset::run(&client, options, &ids).await,
    }
}

/// Lists the consumer groups, excluding share groups, streams groups and Kafka Connect groups.
async fn consumer_groups(client: &Client) -> ToolResult<Vec<ListedGroup>> {
    let mut all = groups::list(client).await?;
    all.retain(|group| {
        matches!(&*group.kind, "" | "classic" | "consumer")
            && matches!(&*group.protocol_type, "" | "consumer")
    });
    Ok(all)
}

/// `None` if there is no consumer group of this name.
async fn find(client: &Client, id: &str) -> ToolResult<Option<GroupView>> {
    match groups::describe(client, id).await {
        Err(ClientError::Rejected { code: ErrorCode::GroupIdNotFound, .. }) => Ok(None),
        found => Ok(Some(found?).filter(|group| matches!(&*group.kind, "classic" | "consumer"))),
    }
}

async fn list(client: &Client, options: &Options) -> ToolResult {
    let filter = |option: &str, known: &str| {
        let wanted: Vec<String> = options
            .values(option)
            .iter()
            .flat_map(|list| list.split(','))
            .map(|name| name.trim().to_lowercase())
            .collect();
        match wanted
            .iter()
            .find(|name| !known.split(' ').any(|known| known.eq_ignore_ascii_case(name)))
        {
            Some(name) => Err(ToolError::usage(format!("--{option} {name}: write one of {known}"))),
            None => {
                Ok(move |value: &str| wanted.is_empty() || wanted.contains(&value.to_lowercase()))
            }
        }
    };
    let (has_state, has_type) = (filter("state", STATES)?, filter("type", "Classic Consumer")?);
    let mut all = consumer_groups(client).await?;
    all.retain(|group| has_state(&group.state) && has_type(&group.kind));
    if !options.has("state") && !options.has("type") {
        all.iter().for_each(|group| out(&group.id));
        return Ok(());
    }
    let width = all.iter().map(|group| group.id.chars().count()).fold(15, usize::max) + 10;
    let line = |id: &str, kind: &str, state: &str| {
        let cell = |option, text: &str| {
            if options.has(option) { format!(" {text:<20}") } else { String::new() }
        };
        out(format!("{id:<width$}{}{}", cell("type", kind), cell("state", state)));
    };
    line("GROUP", "TYPE", "STATE");
    for group in &all {
        line(
            &group.id,
            if group.kind == "consumer" { "Consumer" } else { "Classic" },
            &group.state,
        );
    }
    Ok(())
}

async fn delete(client: &Client, ids: &[String]) -> ToolResult {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for id in ids {
        let cause = match groups::delete(client, id).await? {
            ErrorCode::None => {
                deleted.push(format!("'{id}'"));
                continue;
            }
            ErrorCode::GroupIdNotFound => "GroupIdNotFoundException: The group id does not exist.",
            ErrorCode::NonEmptyGroup => "GroupNotEmptyException: The group is not empty.",
            code => return Err(ToolError::failed(format!("group {id}: {}", code.message()))),
        };
        failed.push(format!(
            "* Group '{id}' could not be deleted due to: org.apache.kafka.common.errors.{cause}"
        ));
    }
    if failed.is_empty() {
        out(format!(
            "Deletion of requested consumer groups ({}) was successful.",
            deleted.join(", ")
        ));
        return Ok(());
    }
    out(format!("\nError: Deletion of some consumer groups failed:\n{}", joined(failed, "\n")));
    if !deleted.is_empty() {
        out(format!("\nThese consumer groups were deleted successfully: {}", deleted.join(", ")));
    }
    Ok(())
}

/// The partitions selected by `--topic orders` or `--topic orders:0,1`.
async fn named_partitions(client: &Client, options: &Options) -> ToolResult<Vec<Partition>> {
    let mut all = Vec::new();
    for argument in options.values("topic") {
        let (name, chosen) =
            argument.split_once(':').map_or((argument, None), |(name, list)| (name, Some(list)));
        let view = client.metadata(Some(&[name])).await?;
        let topic = view
            .topic(name)
            .ok_or_else(|| ToolError::failed(format!("topic {name} does not exist")))?;
        check(topic.error.code(), Some(&format!("topic {name}: {}", topic.error.message())))?;
        let indexes: Vec<i32> = match chosen {
            Some(list) => {
                list.split(',').map(|index| number("topic", index)).collect::<ToolResult<_>>()?
            }
            None => topic.partitions.iter().map(|partition| partition.index).collect(),
        };
        all.extend(indexes.into_iter().map(|index| (name.to_owned(), index)));
    }
    Ok(all)
}

async fn delete_offsets(client: &Client, options: &Options) -> ToolResult {
    let id = options.required("group")?;
    options.one_of("topic")?;
    let codes =
        groups::delete_offsets(client, id, &named_partitions(client, options).await?).await?;
    if codes.values().all(|code| code.is_none()) {
        out(format!("Request succeeded for deleting offsets from group {id}.\n"));
    } else {
        out("\nError: Encountered some partition-level error, see the follow-up details.\n");
    }
    let row = |((topic, index), code): (&Partition, &ErrorCode)| {
        let status = if code.is_none() {
            "Successful".to_owned()
        } else {
            format!("Error: {}", code.message())
        };
        vec![topic.clone(), index.to_string(), status]
    };
    table(
        &[("TOPIC", 15), ("PARTITION", 10), ("STATUS", 15)],
        &codes.iter().map(row).collect::<Vec<_>>(),
        " ",
        "",
    );
    Ok(())
}
