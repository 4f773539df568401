//! The topic pages: lists, describes, creates and deletes topics.
//!
//! Lists are sorted and paginated here, because a browser could not do that with 10,000 topics.

use std::sync::Arc;

use hyper::StatusCode;
use ottla_client::admin::{self, ApplyMode};
use ottla_coordinator::metadata::topic_name;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::configs::{self, Resource};
use crate::context::QueryContext;
use crate::error::{self, ConsoleError};
use crate::sample::{Sample, Topic};

/// Rows of one page of any list.
pub(crate) const PAGE_ROWS: usize = 100;

/// The filter, sort order and page of a list.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct ListArgs {
    #[serde(default)]
    pub(crate) find: String,
    /// The column to sort by. A leading `-` means descending.
    #[serde(default)]
    pub(crate) sort: String,
    #[serde(default)]
    pub(crate) page: usize,
    /// Include internal topics.
    #[serde(default)]
    pub(crate) internal: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct TopicArgs {
    pub(crate) name: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Deletion {
    name: String,
    /// An internal topic needs its name again, as the user has typed it, and the consent to its loss.
    #[serde(default)]
    typed_name: String,
    #[serde(default)]
    accepts_loss: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct NewTopic {
    name: String,
    /// `None` uses the broker's default.
    partitions: Option<i32>,
    replicas: Option<i16>,
}

impl ListArgs {
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.find.is_empty() || name.to_lowercase().contains(&self.find.to_lowercase())
    }

    /// Sorts by `number`, or by name where that is `None`, and returns the requested page.
    pub(crate) fn paginate<T>(
        &self,
        mut rows: Vec<(Arc<str>, T)>,
        number: impl Fn(&str, &T) -> Option<f64>,
    ) -> Vec<(Arc<str>, T)> {
        let column = self.sort.trim_start_matches('-');
        let is_descending = self.sort.starts_with('-');
        rows.sort_by(|(one, a), (other, b)| {
            let by_number = match (number(column, a), number(column, b)) {
                (Some(a), Some(b)) => a.total_cmp(&b),
                (a, b) => a.is_some().cmp(&b.is_some()),
            };
            let by_name = one.cmp(other);
            if is_descending && column == "name" {
                return by_name.reverse();
            }
            let by_number = if is_descending { by_number.reverse() } else { by_number };
            by_number.then(by_name)
        });
        rows.into_iter().skip(self.page.saturating_mul(PAGE_ROWS)).take(PAGE_ROWS).collect()
    }
}

/// The lowest of all partitions, because one that moves has additional replicas.
fn replication_factor(topic: &Topic) -> Option<usize> {
    topic.partitions.iter().map(|partition| partition.replicas.len()).min()
}

/// What the cluster loses with an internal topic. `None` for any other topic.
fn loss(name: &str) -> Option<&'static str> {
    topic_name::is_internal(name).then_some(match name {
        topic_name::CONSUMER_OFFSETS => {
            "All groups lose their members and committed offsets. Consumers then start at \
             auto.offset.reset, so they skip records or read them again."
        }
        topic_name::TRANSACTION_STATE => {
            "All transactional ids and the state of their transactions are lost. Transactional \
             producers have to restart, and their earlier instances are no longer fenced."
        }
        topic_name::SHARE_GROUP_STATE => {
            "All share groups lose their start offsets, acknowledgements and delivery counts, so \
             they skip records or deliver them again."
        }
        _ => "The state that the brokers keep in this topic is lost.",
    })
}

/// A topic as a row.
pub(crate) fn row(name: &str, topic: &Topic, sample: &Sample) -> Value {
    json!({
        "name": name,
        "internal": topic.is_internal,
        "partitions": topic.partitions.len(),
        "replication_factor": replication_factor(topic),
        "records": topic.records(),
        "unavailable": topic.unavailable_count(),
        "bytes": sample.has_sizes.then(|| topic.bytes()),
        "rate": topic.records_per_second,
        "readers": topic.readers,
        "ailing": topic.unhealthy_count(),
        "offline": topic.offline_count(),
    })
}

pub(crate) async fn list(context: &QueryContext, args: ListArgs) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let shown = |(name, topic): &(&Arc<str>, &Topic)| {
        args.matches(name) && (args.internal || !topic.is_internal)
    };
    let found: Vec<_> =
        sample.topics.iter().filter(shown).map(|(name, topic)| (Arc::clone(name), topic)).collect();
    let count = found.len();
    let number = |column: &str, topic: &&Topic| match column {
        "records" => Some(topic.records() as f64),
        "bytes" => topic.bytes().map(|bytes| bytes as f64),
        "rate" => topic.records_per_second,
        "partitions" => Some(topic.partitions.len() as f64),
        "replicas" => replication_factor(topic).map(|factor| factor as f64),
        "readers" => Some(topic.readers as f64),
        _ => None,
    };
    let rows = args.paginate(found, number);
    let names = rows.iter().map(|(name, _)| Arc::clone(name)).collect();
    let policies = configs::cleanup_policies(context, names).await;
    let rows = rows.iter().map(|(name, topic)| {
        let mut row = row(name, topic, &sample);
        row["cleanup_policy"] = json!(policies.get(&**name));
        row
    });
    let rows: Vec<_> = rows.collect();
    Ok(json!({ "count": count, "rows": rows, "all": sample.topics.len() }))
}

pub(crate) async fn describe(
    context: &QueryContext,
    args: TopicArgs,
) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let (name, topic) = sample.topic(&args.name)?;
    let settings = match configs::describe(context, Resource::Topic(name.to_string())).await {
        // A user who may read a topic may still lack permission to describe its configs.
        Err(error) if error.status.is_client_error() => Value::Null,
        result => result?,
    };
    let partitions: Vec<Value> = topic
        .partitions
        .iter()
        .map(|partition| {
            json!({
                "index": partition.index,
                "leader": partition.leader,
                "replicas": partition.replicas,
                "in_sync": partition.in_sync,
                "start": partition.start.map(|offset| offset.to_string()),
                "end": partition.end.map(|offset| offset.to_string()),
                "bytes": sample.has_sizes.then_some(partition.bytes),
            })
        })
        .collect();
    let readers = sample.groups.iter().filter(|(_, state)| state.topics().contains(name));
    let readers = readers.map(|(group, state)| {
        let here = state.commits.iter().filter(|((topic, _), _)| topic == name);
        let behind = here.filter_map(|(partition, at)| sample.lag(state, partition, *at));
        json!({
            "name": **group,
            "state": state.state,
            "kind": state.kind,
            "lag": behind.sum::<i64>(),
            "uncommitted": sample.uncommitted(state).iter().filter(|(topic, _)| topic == name).count(),
            "stale": sample.has_gap_for(state),
        })
    });
    let mut shown = row(name, topic, &sample);
    shown["partition_list"] = partitions.into();
    shown["settings"] = settings;
    shown["loss"] = json!(loss(name));
    shown["groups"] = readers.take(PAGE_ROWS).collect();
    Ok(shown)
}

pub(crate) async fn create(context: &QueryContext, args: NewTopic) -> Result<Value, ConsoleError> {
    let topic = admin::NewTopic {
        name: args.name.trim().to_owned(),
        partitions: args.partitions.unwrap_or(-1),
        replication_factor: args.replicas.unwrap_or(-1),
        assignment: Vec::new(),
        configs: Vec::new(),
    };
    for result in admin::create_topics(&context.user, &[topic], ApplyMode::Apply).await?.topics {
        error::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(json!({}))
}

pub(crate) async fn delete(context: &QueryContext, args: Deletion) -> Result<Value, ConsoleError> {
    let has_consent = args.accepts_loss && args.typed_name == args.name;
    if let Some(loss) = loss(&args.name).filter(|_| !has_consent) {
        let message = format!(
            "{} is an internal topic: type its name and accept the loss. {loss}",
            args.name
        );
        return Err(ConsoleError::new(StatusCode::CONFLICT, "CONSENT_NEEDED", message));
    }
    for result in admin::delete_topics(&context.user, &[args.name]).await? {
        result.check()?;
    }
    Ok(json!({}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_sorted_and_paginated() {
        let rows =
            || ["b", "a", "c"].map(|name| (Arc::from(name), name.len() + usize::from(name == "c")));
        let names = |sort: &str, page| {
            let listing = ListArgs { sort: sort.to_owned(), page, ..ListArgs::default() };
            let number = |column: &str, size: &usize| (column == "size").then_some(*size as f64);
            let cut = listing.paginate(rows().to_vec(), number);
            cut.iter().map(|(name, _)| name.to_string()).collect::<String>()
        };
        assert_eq!(names("", 0), "abc");
        assert_eq!(names("-size", 0), "cab");
        assert_eq!(names("-name", 0), "cba");
        assert_eq!(names("name", 1), "");
        assert_eq!(names("name", usize::MAX / 2 + 1), "");
        let listing = ListArgs { find: "ORD".to_owned(), ..ListArgs::default() };
        assert!(listing.matches("my-orders") && !listing.matches("others"));
    }
}
