//! `ottla topic grow`: increases a topic's partition count.
//!
//! Existing records are not moved. The command warns that keys may map to other partitions afterwards.

use clap::Args;
use ottla_client::admin::{self, ApplyMode};
use serde::Serialize;

use crate::context::{Context, DryRun};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::{rows, select};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("NAME", "name"),
    Column::number("BEFORE", "before"),
    Column::number("AFTER", "after"),
];

#[derive(Args, Debug)]
pub(crate) struct GrowArgs {
    topic: String,
    /// The new number of partitions, or +N to add N
    #[arg(allow_hyphen_values = true)]
    partitions: String,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Serialize, Debug)]
struct Item {
    name: String,
    before: i32,
    after: i32,
}

pub(super) async fn run(context: &Context, args: &GrowArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let selection = select::topics_to_change(&client, std::slice::from_ref(&args.topic)).await?;
    let mut items = Vec::new();
    for topic in &selection.topics {
        let before = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let after = parse_count(&args.partitions, before)?;
        items.push(Item { name: topic.name.clone(), before, after });
    }
    let mut failures = selection.failures;
    if !items.is_empty() {
        let wanted: Vec<_> = items.iter().map(|item| (item.name.clone(), item.after)).collect();
        let effect = if args.dry_run.dry_run { ApplyMode::ValidateOnly } else { ApplyMode::Apply };
        for result in admin::create_partitions(&client, &wanted, effect).await? {
            if !result.code.is_none() {
                items.retain(|item| item.name != result.name);
                let message = result.message.as_deref();
                let failure = Failure::rejected(result.name, result.code, message);
                failures.push(failure.explain_throttle(result.throttle_time_ms));
            }
        }
    }
    let mut report =
        Report::table("topic grow", COLUMNS, rows::from_items(&items)).with_errors(failures);
    report.dry_run = args.dry_run.dry_run;
    // The coordinators leave their keys where they are.
    if items.iter().any(|item| !item.name.starts_with("__")) {
        report = report.note(
            "existing records are not moved; new records with the same key may go to another \
             partition",
        );
    }
    Ok(report)
}

fn parse_count(text: &str, before: i32) -> Result<i32, Failure> {
    let invalid =
        || Failure::usage(format!("\"{text}\" is not a valid partition count: write N or +N"));
    if let Some(more) = text.strip_prefix('+') {
        let more: i32 = more.parse().map_err(|_| invalid())?;
        return before.checked_add(more).ok_or_else(invalid);
    }
    text.parse().map_err(|_| invalid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_absolute_or_relative() {
        assert_eq!(parse_count("6", 4).ok(), Some(6));
        assert_eq!(parse_count("+6", 4).ok(), Some(10));
        assert!(parse_count("many", 4).is_err());
        assert!(parse_count("+2147483647", 4).is_err());
    }
}
