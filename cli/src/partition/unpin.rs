//! `ottla partition unpin`: lets the balancer move partitions that were placed by hand.

use clap::Args;
use ottla_balancer::admin::{Request, Response};
use serde_json::json;

use crate::balancer;
use crate::context::Context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::select::{self, PartitionSelector};

pub(super) const COLUMNS: &[Column] =
    &[Column::text("TOPIC", "topic"), Column::number("UNPINNED", "unpinned")];

#[derive(Args, Debug)]
pub(crate) struct UnpinArgs {
    /// TOPIC, TOPIC:PARTITIONS or a pattern
    #[arg(required_unless_present = "all")]
    topics: Vec<String>,
    /// Every pinned partition
    #[arg(long, conflicts_with = "topics")]
    all: bool,
}

pub(super) async fn run(context: &Context, args: &UnpinArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let mut wanted = if args.all { vec![(None, Vec::new())] } else { Vec::new() };
    let (mut items, mut failures) = (Vec::new(), Vec::new());
    for selector in PartitionSelector::parse_all(&args.topics)? {
        let selection =
            select::topics_to_change(&client, std::slice::from_ref(&selector.topic)).await?;
        for topic in &selection.topics {
            selector.resolve(topic)?;
            wanted.push((Some(topic.name.clone()), selector.partitions.clone()));
        }
        failures.extend(selection.failures);
    }
    for (topic, partitions) in wanted {
        match balancer::send(&client, &Request::Unpin { topic: topic.clone(), partitions }).await? {
            Some(Response::Unpinned { partitions }) => {
                items.push(json!({ "topic": topic, "unpinned": partitions }));
            }
            Some(_) => return Err(balancer::bad_response()),
            None => {
                let message = "Apache Kafka and earlier Ottla releases do not pin partitions";
                return Err(Failure::new("UNSUPPORTED", message, Exit::ItemFailed));
            }
        }
    }
    Ok(Report::table("partition unpin", COLUMNS, items).with_errors(failures))
}
