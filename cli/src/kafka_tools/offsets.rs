//! `kafka-get-offsets`: one line `topic:partition:offset` for each partition.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ottla_client::offsets::{self, EARLIEST, Isolation, LATEST, MAX_TIMESTAMP};

use super::error::{ToolError, ToolResult};
use super::options::{Options, Spec, number};
use super::output::{err, out};
use super::topic_filter::TopicFilter;
use crate::failure::Failure;

pub(super) const SPEC: Spec = Spec {
    values: "topic partitions topic-partitions time",
    flags: "exclude-internal-topics",
    aliases: &[("broker-list", "bootstrap-server")],
    ..Spec::NONE
};

type Rule = (TopicFilter, RangeInclusive<i32>);

pub(super) async fn run(options: &Options) -> ToolResult {
    let time = match options.value("time")?.unwrap_or("latest") {
        "latest" => LATEST,
        "earliest" => EARLIEST,
        "max-timestamp" => MAX_TIMESTAMP,
        "earliest-local" => -4,
        "latest-tiered" => -5,
        "earliest-pending-upload" => -6,
        other => number("time", other)?,
    };
    let rules = rules(options)?;
    let client = options.client().await?;
    let mut queries = BTreeMap::new();
    for topic in client.metadata(None).await?.topics {
        let is_excluded = topic.internal && options.has("exclude-internal-topics");
        let is_chosen = |index: &i32| {
            rules.iter().any(|(filter, range)| range.contains(index) && filter.matches(&topic.name))
        };
        let chosen = topic
            .partitions
            .iter()
            .map(|partition| partition.index)
            .filter(|index| !is_excluded && is_chosen(index));
        queries.extend(chosen.map(|index| ((topic.name.clone(), index), time)));
    }
    if queries.is_empty() {
        return Err(ToolError::failed(
            "Could not match any topic-partitions with the specified filters",
        ));
    }
    for ((topic, index), result) in
        offsets::list_detailed(&client, &queries, Isolation::ReadUncommitted).await?
    {
        match result {
            Ok(found) if found.offset >= 0 => out(format!("{topic}:{index}:{}", found.offset)),
            Ok(_) => {}
            Err(error) => {
                let cause = Failure::partition(&(topic.clone(), index), error).message;
                err(format!(
                    "Skip getting offsets for topic-partition {topic}:{index} due to error: {cause}"
                ));
            }
        }
    }
    Ok(())
}

fn rules(options: &Options) -> ToolResult<Vec<Rule>> {
    if let Some(list) = options.value("topic-partitions")? {
        options.allow_only("topic-partitions", "time exclude-internal-topics")?;
        return list.split(',').map(parse_rule).collect();
    }
    let topic = || TopicFilter::list(options.value("topic")?.unwrap_or(".*"));
    let single =
        |index: &str| number("partitions", index).and_then(|index| Ok((topic()?, index..=index)));
    match options.value("partitions")?.filter(|list| !list.is_empty()) {
        Some(list) => list.split(',').map(single).collect(),
        None => Ok(vec![(topic()?, 0..=i32::MAX)]),
    }
}

/// Parses `TOPIC`, `TOPIC:1` or `TOPIC:1-3` (which excludes partition 3). Every part is optional.
fn parse_rule(text: &str) -> ToolResult<Rule> {
    let (topic, range) = text.split_once(':').unwrap_or((text, ""));
    let bound = |text: &str, default| {
        if text.is_empty() { Ok(default) } else { number("topic-partitions", text) }
    };
    let range = match range.split_once('-') {
        Some((from, to)) => bound(from, 0)?..=bound(to, i32::MAX)?.saturating_sub(1),
        None => bound(range, 0)?..=bound(range, i32::MAX)?,
    };
    Ok((TopicFilter::list(if topic.is_empty() { ".*" } else { topic })?, range))
}
