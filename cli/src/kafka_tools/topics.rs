//! `kafka-topics`: list, describe, create, alter and delete.
//!
//! Invariant: a regular expression never grows or deletes an internal topic; only its exact name does.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use ottla_client::admin::{self, ApplyMode, NewTopic};
use ottla_client::configs::{FetchedConfigs, Resource};
use ottla_client::metadata::{PartitionView, TopicView};
use ottla_client::replicas::{self, OngoingReassignment};
use ottla_client::{Client, internal_topics, text};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::kafka_uuid_text;

use super::error::{ToolError, ToolResult, check};
use super::options::{Options, Spec, number};
use super::output::{err, joined, out};
use super::topic_filter::TopicFilter;
use crate::partition::min_isr::CommitRule;

pub(super) const SPEC: Spec = Spec {
    values: "topic topic-id partitions replication-factor replica-assignment config partition-size-limit-per-response",
    flags: "list create describe alter delete if-exists if-not-exists exclude-internal topics-with-overrides \
            under-replicated-partitions unavailable-partitions under-min-isr-partitions at-min-isr-partitions",
    ..Spec::NONE
};
/// Options that `--list` and `--describe` accept, because scripts pass the same options to every action.
const ALLOWED_WHEN_READING: &str =
    "exclude-internal if-exists if-not-exists partitions replication-factor";
const PARTITION_FILTERS: [&str; 4] = [
    "under-replicated-partitions",
    "unavailable-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
];

pub(super) async fn run(options: &Options) -> ToolResult {
    let outcome = match options.one_of("list describe create alter delete")? {
        "list" => list(options).await,
        "describe" => describe(options).await,
        "create" => create(options).await,
        "alter" => alter(options).await,
        _ => delete(options).await,
    };
    outcome.map_err(|error| match error {
        ToolError::Failed(text) => {
            out(format!("Error while executing topic command : {text}"));
            ToolError::Reported
        }
        other => other,
    })
}

/// The topics that `--topic` or `--topic-id` choose; all without them.
async fn matching_topics(client: &Client, options: &Options) -> ToolResult<Vec<TopicView>> {
    let id = options.value("topic-id")?;
    let filter = options.value("topic")?.map(TopicFilter::list).transpose()?;
    let mut topics = client.metadata(None).await?.topics;
    topics.retain(|topic| match id {
        Some(id) => kafka_uuid_text(topic.id) == id,
        None => filter.as_ref().is_none_or(|filter| filter.matches(&topic.name)),
    });
    topics.retain(|topic| !(topic.internal && options.has("exclude-internal")));
    Ok(topics)
}

/// Like `matching_topics`, but finding no topic is an error without `--if-exists`.
async fn require_topics(client: &Client, options: &Options) -> ToolResult<Vec<TopicView>> {
    let topics = matching_topics(client, options).await?;
    if !topics.is_empty() || options.has("if-exists") {
        return Ok(topics);
    }
    match (options.value("topic-id")?, options.value("topic")?) {
        (Some(id), _) => {
            Err(ToolError::failed(format!("TopicId '{id}' does not exist as expected")))
        }
        (_, Some(name)) => {
            Err(ToolError::failed(format!("Topic '{name}' does not exist as expected")))
        }
        _ => Ok(topics),
    }
}

/// Like `require_topics`, but only its exact name selects an internal topic.
async fn topics_to_change(client: &Client, options: &Options) -> ToolResult<Vec<TopicView>> {
    let (expression, mut topics) =
        (options.required("topic")?, require_topics(client, options).await?);
    let verb = if options.has("delete") { "delete" } else { "alter" };
    let is_kept =
        |topic: &mut TopicView| internal_topics::is_internal(topic) && topic.name != expression;
    for TopicView { name, .. } in topics.extract_if(.., is_kept) {
        err(format!(
            "warning: keeping the internal topic {name}; give its exact name to {verb} it"
        ));
    }
    Ok(topics)
}

async fn list(options: &Options) -> ToolResult {
    options.allow_only("list", &format!("topic {ALLOWED_WHEN_READING}"))?;
    let topics = matching_topics(&*options.client().await?, options).await?;
    out(joined(topics.iter().map(|topic| &topic.name), "\n"));
    Ok(())
}

async fn create(options: &Options) -> ToolResult {
    options.allow_only("create", "topic partitions replication-factor replica-assignment config if-exists if-not-exists exclude-internal")?;
    let name = options.required("topic")?;
    let assignment = assignment(options)?;
    if assignment.is_some() {
        options.allow_only("replica-assignment", "create topic config if-not-exists")?;
    }
    let config = |pair: &str| match pair.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(ToolError::failed(
            "Invalid topic config: all configs to be added must be in the format \"key=val\".",
        )),
    };
    let configs: BTreeMap<_, _> =
        options.values("config").into_iter().map(config).collect::<ToolResult<_>>()?;
    let (partitions, factor) =
        (options.number("partitions")?, options.number("replication-factor")?);
    if name.contains(['.', '_']) {
        out(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. \
             To avoid issues it is best to use either, but not both.",
        );
    }
    // -1 asks for the broker's default.
    if partitions.is_some_and(|count: i32| count < 1 && count != -1) {
        return Err(ToolError::failed("The partitions must be greater than 0"));
    }
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: partitions.unwrap_or(-1),
        replication_factor: factor.unwrap_or(-1),
        assignment: assignment.unwrap_or_default(),
        configs: configs.into_iter().collect(),
    };
    let client = options.client().await?;
    for result in admin::create_topics(&client, &[topic], ApplyMode::Apply).await?.topics {
        if result.error_code == ErrorCode::TopicAlreadyExists.code() && options.has("if-not-exists")
        {
            return Ok(());
        }
        check(result.error_code, result.error_message.as_deref())?;
    }
    client.await_topics(&[name]).await?;
    out(format!("Created topic {name}."));
    Ok(())
}

/// `1:2,2:3` is two partitions of two replicas.
fn assignment(options: &Options) -> ToolResult<Option<Vec<Vec<i32>>>> {
    let replicas = |ids: &str| {
        ids.split(':').map(|id| number("replica-assignment", id)).collect::<ToolResult<Vec<i32>>>()
    };
    options
        .value("replica-assignment")?
        .map(|all| all.split(',').map(replicas).collect())
        .transpose()
}

async fn alter(options: &Options) -> ToolResult {
    if options.has("config") {
        return Err(ToolError::usage(
            "--config cannot be used with --alter: kafka-configs changes a topic's configs",
        ));
    }
    options
        .allow_only("alter", "topic partitions replica-assignment if-exists exclude-internal")?;
    options.required("topic")?;
    let count: i32 = number("partitions", options.required("partitions")?)?;
    let assignment = assignment(options)?;
    let client = options.client().await?;
    let grown = |topic: &TopicView| {
        // The option also lists the partitions that exist.
        let added = assignment.as_ref().map(|all| {
            let replicas = |ids: &Vec<i32>| {
                CreatePartitionsAssignment::default()
                    .with_broker_ids(ids.iter().map(|id| (*id).into()).collect())
            };
            all.iter().skip(topic.partitions.len()).map(replicas).collect()
        });
        CreatePartitionsTopic::default()
            .with_name(TopicName(text(&topic.name)))
            .with_count(count)
            .with_assignments(added)
    };
    let topics: Vec<_> = topics_to_change(&client, options).await?.iter().map(grown).collect();
    if topics.is_empty() {
        return Ok(());
    }
    let timeout = i32::try_from(client.options().request_timeout.as_millis()).unwrap_or(i32::MAX);
    let request = CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(timeout);
    let not_controller = |response: &CreatePartitionsResponse| {
        response.results.iter().any(|result| result.error_code == ErrorCode::NotController.code())
    };
    let response = client.send_to_controller(|_| request.clone(), not_controller).await?;
    response
        .results
        .iter()
        .try_for_each(|result| check(result.error_code, result.error_message.as_deref()))
}

async fn delete(options: &Options) -> ToolResult {
    options.allow_only("delete", "topic if-exists if-not-exists exclude-internal")?;
    options.required("topic")?;
    let client = options.client().await?;
    let topics = topics_to_change(&client, options).await?;
    let names = Vec::from_iter(topics.into_iter().map(|topic| topic.name));
    if names.is_empty() {
        return Ok(());
    }
    let mut results = admin::delete_topics(&client, &names).await?;
    // Another client deleted the topic first.
    results.retain(|result| {
        !(result.code == ErrorCode::UnknownTopicOrPartition && options.has("if-exists"))
    });
    results.iter().try_for_each(|result| check(result.code.code(), result.message.as_deref()))
}

async fn describe(options: &Options) -> ToolResult {
    let allowed =
        format!("topic topic-id partition-size-limit-per-response {ALLOWED_WHEN_READING}");
    if options.has("topics-with-overrides") {
        options.allow_only("topics-with-overrides", &format!("describe {allowed}"))?;
    } else {
        options.allow_only("describe", &format!("{allowed} {}", PARTITION_FILTERS.join(" ")))?;
    }
    let filters: Vec<&str> =
        PARTITION_FILTERS.into_iter().filter(|name| options.has(name)).collect();
    let client = options.client().await?;
    let topics = require_topics(&client, options).await?;
    let needs_rule = filters.iter().any(|filter| filter.contains("min-isr"));
    let rule = if needs_rule { CommitRule::fetch(&client).await? } else { CommitRule::Isr };
    // Listing reassignments needs a permission on the cluster and a controller; describing topics does not.
    let moves = replicas::list_reassignments(&client).await.unwrap_or_else(|error| {
        err(format!("warning: reassignments are unknown, and not shown: {error}"));
        Vec::new()
    });
    let (topics, unknown): (Vec<_>, Vec<_>) =
        topics.into_iter().partition(|topic| topic.error.is_none());
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let mut fetched = FetchedConfigs::fetch_topics(&client, names).await;
    for topic in &topics {
        let configs = fetched.take(&client, &Resource::Topic(topic.name.clone())).await?;
        let moving = |index: i32| {
            moves.iter().find(|found| found.partition.0 == topic.name && found.partition.1 == index)
        };
        let overrides = configs.iter().filter(|config| config.source != "DEFAULT_CONFIG");
        let overrides = joined(
            overrides.map(|config| {
                format!("{}={}", config.name, config.value.as_deref().unwrap_or("null"))
            }),
            ",",
        );
        if filters.is_empty() && !(overrides.is_empty() && options.has("topics-with-overrides")) {
            let (name, id, count) =
                (&topic.name, kafka_uuid_text(topic.id), topic.partitions.len());
            let factor = topic
                .partitions
                .first()
                .map_or(0, |first| replication_factor(first, moving(first.index)));
            out(format!(
                "Topic: {name}\tTopicId: {id}\tPartitionCount: {count}\tReplicationFactor: {factor}\tConfigs: {overrides}"
            ));
        }
        if options.has("topics-with-overrides") {
            continue;
        }
        let setting = configs.iter().find(|config| config.name == "min.insync.replicas");
        let setting = setting.and_then(|config| config.value.as_ref()?.parse().ok()).unwrap_or(1);
        for partition in &topic.partitions {
            let moving = moving(partition.index);
            let min_isr = rule.min_isr(setting, replication_factor(partition, moving));
            if filters.is_empty()
                || filters.iter().any(|filter| matches_filter(filter, partition, moving, min_isr))
            {
                out(partition_line(&topic.name, partition, moving));
            }
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    // Without an error, the empty output of a filter would mean that these topics are healthy.
    let causes = unknown.iter().map(|topic| format!("{} ({})", topic.name, topic.error.name()));
    Err(ToolError::failed(format!("Cannot describe the partitions of {}", joined(causes, ", "))))
}

fn replication_factor(partition: &PartitionView, moving: Option<&OngoingReassignment>) -> usize {
    partition
        .replicas
        .iter()
        .filter(|id| moving.is_none_or(|moving| !moving.adding.contains(id)))
        .count()
}

fn matches_filter(
    filter: &str,
    partition: &PartitionView,
    moving: Option<&OngoingReassignment>,
    min_isr: usize,
) -> bool {
    let (isr, is_leaderless) = (partition.in_sync.len(), partition.leader < 0);
    match filter {
        "under-replicated-partitions" => isr < replication_factor(partition, moving),
        "unavailable-partitions" => is_leaderless,
        "under-min-isr-partitions" => is_leaderless || isr < min_isr,
        _ => isr == min_isr,
    }
}

fn partition_line(
    topic: &str,
    partition: &PartitionView,
    moving: Option<&OngoingReassignment>,
) -> String {
    let leader =
        if partition.leader < 0 { "none".to_owned() } else { partition.leader.to_string() };
    let (replicas, isr) = (joined(&partition.replicas, ","), joined(&partition.in_sync, ","));
    let moving = moving.map_or_else(String::new, |moving| {
        format!(
            "\tAdding Replicas: {}\tRemoving Replicas: {}",
            joined(&moving.adding, ","),
            joined(&moving.removing, ",")
        )
    });
    // Ottla elects by Raft and has no eligible leader replicas.
    format!(
        "\tTopic: {topic}\tPartition: {}\tLeader: {leader}\tReplicas: {replicas}\tIsr: {isr}{moving}\tElr: \tLastKnownElr: ",
        partition.index
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unhealthy_partitions_match_their_filters() {
        let partition = |leader, in_sync: &[i32]| PartitionView {
            leader,
            replicas: vec![1, 2, 3],
            in_sync: in_sync.to_vec(),
            ..PartitionView::default()
        };
        let passed = |partition: &PartitionView, moving| {
            PARTITION_FILTERS.map(|filter| matches_filter(filter, partition, moving, 2))
        };
        assert_eq!(passed(&partition(1, &[1, 2, 3]), None), [false; 4]);
        assert_eq!(passed(&partition(1, &[1, 2]), None), [true, false, false, true]);
        assert_eq!(passed(&partition(-1, &[1]), None), [true, true, true, false]);
        let moving = OngoingReassignment {
            partition: ("t".to_owned(), 0),
            replicas: vec![1, 2, 3],
            adding: vec![3],
            removing: Vec::new(),
        };
        assert!(!passed(&partition(1, &[1, 2]), Some(&moving))[0], "a replica that is being added");
        assert!(partition_line("t", &partition(-1, &[1]), None).contains("\tLeader: none\t"));
    }
}
