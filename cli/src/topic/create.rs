//! `ottla topic create`: parses `NAME[:PARTITIONS[:REPLICAS]]` and configs, and creates the topics.
//!
//! A dry run lets the broker validate the request. The command waits no longer than the broker does.

use clap::Args;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use ottla_client::Client;
use ottla_client::admin::{self, ApplyMode, NewTopic};
use ottla_client::configs::{self, Resource};
use ottla_client::metadata::TopicView;
use ottla_config::catalog;
use ottla_config::key::Scope;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::kafka_uuid_text;
use serde::Serialize;

use crate::config::parse_topic_setting;
use crate::context::{Context, DryRun};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::rows;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("NAME", "name"),
    Column::number("PARTITIONS", "partitions"),
    Column::number("REPLICAS", "replicas"),
    Column::text("STATE", "state"),
    Column::text("ID", "id").wide(),
];

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// NAME, NAME:PARTITIONS or NAME:PARTITIONS:REPLICAS
    #[arg(required = true, value_name = "NAME[:PARTITIONS[:REPLICAS]]")]
    topics: Vec<String>,
    /// Number of partitions, unless given with the name; by default the broker's num.partitions
    #[arg(long, short)]
    partitions: Option<i32>,
    /// Replication factor, unless given with the name; by default the broker's default.replication.factor
    #[arg(long, short, visible_alias = "replication-factor")]
    replicas: Option<i16>,
    /// A setting of the topics, KEY=VALUE; may be repeated
    #[arg(long = "config", short, value_name = "KEY=VALUE")]
    configs: Vec<String>,
    /// Brokers of each partition: 1,2:2,3 puts partition 0 on 1 and 2, partition 1 on 2 and 3
    #[arg(long, value_name = "BROKERS", conflicts_with_all = ["partitions", "replicas"])]
    assignment: Option<String>,
    /// Do not fail if a topic already exists
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Serialize, Debug)]
struct Item {
    name: String,
    id: Option<String>,
    partitions: Option<i32>,
    replicas: Option<i16>,
    state: &'static str,
}

pub(super) async fn run(context: &Context, args: &CreateArgs) -> Result<Report, Failure> {
    let wanted = plan(args)?;
    let client = context.client().await?;
    let effect = if args.dry_run.dry_run { ApplyMode::ValidateOnly } else { ApplyMode::Apply };
    let response = admin::create_topics(&client, &wanted, effect).await?;
    let (mut items, mut failures, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for topic in &wanted {
        let found = response.topics.iter().find(|result| result.name.0.as_str() == topic.name);
        let Some(result) = found else { continue };
        let code = ErrorCode::from_code(result.error_code);
        match code {
            ErrorCode::None => items.push(item(result, effect)),
            ErrorCode::TopicAlreadyExists if args.if_not_exists => {
                items.push(Item { state: "exists", ..item(result, effect) });
                notes.extend(mismatch_warnings(&client, topic).await);
            }
            _ => {
                let failure = create_failure(topic, code, result.error_message.as_deref());
                failures.push(failure.explain_throttle(response.throttle_time_ms));
            }
        }
    }
    // Another request would silently wait for the whole throttle time.
    let over_quota = ErrorCode::ThrottlingQuotaExceeded.code();
    let is_throttled = response.topics.iter().any(|result| result.error_code == over_quota);
    if effect == ApplyMode::Apply && !items.is_empty() && !is_throttled {
        let names: Vec<&str> = items.iter().map(|item: &Item| item.name.as_str()).collect();
        client.await_topics(&names).await?;
    }
    let mut report = Report::table("topic create", COLUMNS, rows::from_items(&items));
    report.dry_run = args.dry_run.dry_run;
    report.notes = notes;
    Ok(report.with_errors(failures))
}

/// A warning for each explicit argument that an existing topic does not match. Lookup errors are ignored,
/// because a client that may create a topic may lack the permission to describe it.
async fn mismatch_warnings(client: &Client, wanted: &NewTopic) -> Vec<String> {
    let name = wanted.name.as_str();
    let mut found = Vec::new();
    if let Ok(view) = client.metadata(Some(&[name])).await {
        found.extend(view.topics.iter().flat_map(|topic| count_mismatches(wanted, topic)));
    }
    if !wanted.configs.is_empty() {
        let resource = Resource::Topic(name.to_owned());
        let entries = configs::describe(client, &resource).await.unwrap_or_default();
        for (key, value) in &wanted.configs {
            let entry = entries.iter().find(|entry| entry.name == *key);
            let actual = entry.and_then(|entry| entry.value.as_deref());
            if let Some(actual) = actual.filter(|actual| !is_same_value(actual, value)) {
                found.push(format!("{key}={actual}, not {value}"));
            }
        }
    }
    found.iter().map(|text| format!("warning: {name} already exists with {text}")).collect()
}

fn count_mismatches(wanted: &NewTopic, topic: &TopicView) -> Vec<String> {
    let Some(first) = topic.partitions.first() else { return Vec::new() };
    // A count that was not given is -1.
    let (partitions, replicas) = match wanted.assignment.first() {
        Some(brokers) => (Some(wanted.assignment.len()), Some(brokers.len())),
        None => (
            usize::try_from(wanted.partitions).ok(),
            usize::try_from(wanted.replication_factor).ok(),
        ),
    };
    [
        ("partition count", topic.partitions.len(), partitions),
        ("replication factor", first.replicas.len(), replicas),
    ]
    .into_iter()
    .filter_map(|(label, actual, given)| {
        let given = given.filter(|given| *given != actual)?;
        Some(format!("{label} {actual}, not {given}"))
    })
    .collect()
}

/// The broker normalizes values: the spaces in a list, the case of a boolean and the digits of a ratio.
fn is_same_value(actual: &str, given: &str) -> bool {
    let number = |text: &str| text.trim().parse::<f64>().ok().map(f64::to_bits);
    actual.replace(' ', "").eq_ignore_ascii_case(&given.replace(' ', ""))
        || (number(actual).is_some() && number(actual) == number(given))
}

fn create_failure(topic: &NewTopic, code: ErrorCode, message: Option<&str>) -> Failure {
    let failure = Failure::rejected(&topic.name, code, message);
    match code {
        ErrorCode::TopicAlreadyExists => {
            failure.fix("use --if-not-exists to ignore existing topics")
        }
        ErrorCode::InvalidConfig => {
            match topic.configs.iter().find_map(|(key, _)| suggest_key(key)) {
                Some(hint) => failure.fix(hint),
                None => failure,
            }
        }
        _ => failure,
    }
}

/// Suggests the most similar key if `key` is not in the catalog. The cluster may know more keys.
fn suggest_key(key: &str) -> Option<String> {
    if catalog::lookup(Scope::Topic, key).is_some() {
        return None;
    }
    catalog::nearest_name(Scope::Topic, key).map(|name| format!("did you mean \"{name}\"?"))
}

fn item(result: &CreatableTopicResult, effect: ApplyMode) -> Item {
    let known = !result.topic_id.is_nil();
    Item {
        name: result.name.0.to_string(),
        id: known.then(|| kafka_uuid_text(result.topic_id)),
        partitions: (result.num_partitions >= 0).then_some(result.num_partitions),
        replicas: (result.replication_factor >= 0).then_some(result.replication_factor),
        state: match effect {
            ApplyMode::Apply => "created",
            ApplyMode::ValidateOnly => "would be created",
        },
    }
}

/// Refuses `orders 3`, which would create a topic called 3.
fn check_names(topics: &[String]) -> Result<(), Failure> {
    let is_count = |text: &String| text.len() <= 4 && text.parse::<u16>().is_ok();
    let names = topics.len() - topics.iter().rev().take_while(|text| is_count(text)).count();
    match topics.split_at(names) {
        ([.., name], counts @ ([_] | [_, _])) => {
            let failure =
                Failure::usage(format!("{} would be the name of another topic", counts[0]));
            Err(failure.fix(format!(
                "give the partitions as {name}:{}, or create that topic with a command of its own",
                counts.join(":")
            )))
        }
        _ => Ok(()),
    }
}

fn plan(args: &CreateArgs) -> Result<Vec<NewTopic>, Failure> {
    check_names(&args.topics)?;
    let configs: Result<Vec<_>, _> =
        args.configs.iter().map(|text| parse_topic_setting(text)).collect();
    let configs = configs?;
    let assignment =
        args.assignment.as_deref().map(parse_assignment).transpose()?.unwrap_or_default();
    args.topics
        .iter()
        .map(|text| {
            let mut parts = text.split(':');
            let name = parts.next().unwrap_or_default().to_owned();
            let partitions = parse_number(text, parts.next())?.or(args.partitions);
            let replicas = parse_number(text, parts.next())?.or(args.replicas);
            if parts.next().is_some() || name.is_empty() {
                return Err(invalid_topic(text));
            }
            Ok(NewTopic {
                name,
                partitions: partitions.unwrap_or(-1),
                replication_factor: replicas.unwrap_or(-1),
                assignment: assignment.clone(),
                configs: configs.clone(),
            })
        })
        .collect()
}

fn parse_number<T: std::str::FromStr>(
    argument: &str,
    part: Option<&str>,
) -> Result<Option<T>, Failure> {
    part.map(|text| text.parse().map_err(|_| invalid_topic(argument))).transpose()
}

fn invalid_topic(text: &str) -> Failure {
    Failure::usage(format!("\"{text}\" is not a valid topic: write NAME[:PARTITIONS[:REPLICAS]]"))
}

fn parse_assignment(text: &str) -> Result<Vec<Vec<i32>>, Failure> {
    let ids = |part: &str| -> Result<Vec<i32>, _> { part.split(',').map(str::parse).collect() };
    let all: Result<Vec<_>, std::num::ParseIntError> = text.split(':').map(ids).collect();
    all.map_err(|_| Failure::usage(format!("\"{text}\" is not a valid assignment: write 1,2:2,3")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(topics: &[&str]) -> CreateArgs {
        CreateArgs {
            topics: topics.iter().map(|text| (*text).to_owned()).collect(),
            partitions: Some(4),
            replicas: None,
            configs: vec!["retention.ms=5".to_owned()],
            assignment: None,
            if_not_exists: false,
            dry_run: DryRun::default(),
        }
    }

    #[test]
    fn names_can_include_partitions_and_replicas() {
        let planned = plan(&args(&["a", "b:2", "c:3:1"])).expect("valid");
        let numbers: Vec<_> =
            planned.iter().map(|topic| (topic.partitions, topic.replication_factor)).collect();
        assert_eq!(numbers, [(4, -1), (2, -1), (3, 1)]);
        assert_eq!(planned[0].configs, [("retention.ms".to_owned(), "5".to_owned())]);
        for wrong in ["", "a:x", "a:1:2:3", ":1"] {
            assert!(plan(&args(&[wrong])).is_err(), "{wrong}");
        }
        assert_eq!(parse_assignment("1,2:2,3").expect("valid"), [[1, 2], [2, 3]]);
    }
}
