//! Topics: the list, one with its partitions, settings and readers, and what changes them.
//!
//! Owns: how the list is sorted and cut into pages, which a browser could not do with 10,000 of them. Never:
//! a secret setting: Kafka's answer has none.

use std::sync::Arc;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest, TopicName,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::ask::text;
use crate::asking::Asking;
use crate::problem::{self, Problem};
use crate::sample::{Sample, Topic};

/// Rows of one page of any list.
pub(crate) const ROWS: usize = 100;
const TIMEOUT_MS: i32 = 30_000;

/// Kafka's number of topics among resources.
const TOPIC: i8 = 2;
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Where a setting comes from that nobody made for the topic.
const OF_TOPIC: i8 = 1;

/// What a list shows.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Listing {
    #[serde(default)]
    pub(crate) find: String,
    /// A column; with a `-` before it from the largest on.
    #[serde(default)]
    pub(crate) sort: String,
    #[serde(default)]
    pub(crate) page: usize,
    /// Show what the broker keeps for itself, too.
    #[serde(default)]
    pub(crate) internal: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Named {
    name: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct NewTopic {
    name: String,
    /// The broker's defaults where it is `None`.
    partitions: Option<i32>,
    replicas: Option<i16>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Setting {
    topic: String,
    key: String,
    /// `None` goes back to the broker's.
    value: Option<String>,
}

impl Listing {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.find.is_empty() || name.to_lowercase().contains(&self.find.to_lowercase())
    }

    /// Sorts by a number, or by name where it is `None`, and cuts out the page.
    pub(crate) fn cut<T>(
        &self,
        mut rows: Vec<(Arc<str>, T)>,
        number: impl Fn(&str, &T) -> Option<f64>,
    ) -> Vec<(Arc<str>, T)> {
        let column = self.sort.trim_start_matches('-');
        let is_falling = self.sort.starts_with('-');
        rows.sort_by(|(one, a), (other, b)| {
            let by_number = match (number(column, a), number(column, b)) {
                (Some(a), Some(b)) => a.total_cmp(&b),
                (a, b) => a.is_some().cmp(&b.is_some()),
            };
            let by_name = one.cmp(other);
            if is_falling && column == "name" {
                return by_name.reverse();
            }
            let by_number = if is_falling { by_number.reverse() } else { by_number };
            by_number.then(by_name)
        });
        rows.into_iter().skip(self.page * ROWS).take(ROWS).collect()
    }
}

/// A topic as a row.
pub(crate) fn row(name: &str, topic: &Topic, sample: &Sample) -> Value {
    json!({
        "name": name,
        "internal": topic.is_internal,
        "partitions": topic.partitions.len(),
        "records": topic.records(),
        "bytes": sample.has_sizes.then(|| topic.bytes()),
        "rate": topic.records_per_second,
        "readers": topic.readers,
        "ailing": topic.ailing(),
    })
}

pub(crate) async fn list(asking: &Asking, wanted: Listing) -> Result<Value, Problem> {
    let sample = asking.sample().await?;
    let shown = |(name, topic): &(&Arc<str>, &Topic)| {
        wanted.has(name) && (wanted.internal || !topic.is_internal)
    };
    let found: Vec<_> =
        sample.topics.iter().filter(shown).map(|(name, topic)| (Arc::clone(name), topic)).collect();
    let count = found.len();
    let number = |column: &str, topic: &&Topic| match column {
        "records" => Some(topic.records() as f64),
        "bytes" => Some(topic.bytes() as f64),
        "rate" => topic.records_per_second,
        "partitions" => Some(topic.partitions.len() as f64),
        "readers" => Some(topic.readers as f64),
        _ => None,
    };
    let rows = wanted.cut(found, number);
    let rows: Vec<_> = rows.iter().map(|(name, topic)| row(name, topic, &sample)).collect();
    Ok(json!({ "count": count, "rows": rows, "all": sample.topics.len() }))
}

pub(crate) async fn one(asking: &Asking, wanted: Named) -> Result<Value, Problem> {
    let sample = asking.sample().await?;
    let (name, topic) = sample.topic(&wanted.name)?;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_documentation(true);
    let settings = asking.user.ask(4, &request).await?.results.into_iter().next();
    // Whoever may read a topic may not see its settings everywhere.
    let settings = settings.filter(|of| of.error_code == 0).map(|of| {
        let all = of.configs.into_iter().map(|of| {
            json!({
                "key": of.name.as_str(),
                "value": of.value.as_deref(),
                "own": of.config_source == OF_TOPIC,
                "fixed": of.read_only,
                "secret": of.is_sensitive,
                "doc": of.documentation.as_deref(),
            })
        });
        all.collect::<Vec<_>>()
    });
    let partitions: Vec<Value> = topic
        .partitions
        .iter()
        .map(|of| {
            json!({
                "index": of.index,
                "leader": of.leader,
                "replicas": of.replicas,
                "in_sync": of.in_sync,
                "start": of.start.map(|offset| offset.to_string()),
                "end": of.end.map(|offset| offset.to_string()),
                "bytes": sample.has_sizes.then_some(of.bytes),
            })
        })
        .collect();
    let readers = sample.groups.iter().filter_map(|(group, of)| {
        let mut here = of.commits.iter().filter(|((topic, _), _)| topic == name).peekable();
        here.peek()?;
        let behind = here.filter_map(|(place, at)| sample.lag(of, place, *at));
        Some(json!({ "name": **group, "state": of.state, "kind": of.kind, "lag": behind.sum::<i64>() }))
    });
    let mut shown = row(name, topic, &sample);
    shown["partition_list"] = partitions.into();
    shown["settings"] = settings.into();
    shown["groups"] = readers.take(ROWS).collect();
    Ok(shown)
}

pub(crate) async fn create(asking: &Asking, wanted: NewTopic) -> Result<Value, Problem> {
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(wanted.name.trim())))
        .with_num_partitions(wanted.partitions.unwrap_or(-1))
        .with_replication_factor(wanted.replicas.unwrap_or(-1));
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    for made in asking.user.ask(7, &request).await?.topics {
        problem::check(made.error_code, made.error_message.as_deref())?;
    }
    Ok(json!({}))
}

pub(crate) async fn delete(asking: &Asking, wanted: Named) -> Result<Value, Problem> {
    let topic = DeleteTopicState::default().with_name(Some(TopicName(text(&wanted.name))));
    let request =
        DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    for gone in asking.user.ask(6, &request).await?.responses {
        problem::check(gone.error_code, gone.error_message.as_deref())?;
    }
    Ok(json!({}))
}

/// Changes one setting of a topic, or takes it back.
pub(crate) async fn set(asking: &Asking, wanted: Setting) -> Result<Value, Problem> {
    let operation = if wanted.value.is_some() { SET } else { DELETE };
    let setting = AlterableConfig::default()
        .with_name(text(&wanted.key))
        .with_config_operation(operation)
        .with_value(wanted.value.as_deref().map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(&wanted.topic))
        .with_configs(vec![setting]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    for changed in asking.user.ask(1, &request).await?.responses {
        problem::check(changed.error_code, changed.error_message.as_deref())?;
    }
    Ok(json!({}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_sorted_and_cut() {
        let rows =
            || ["b", "a", "c"].map(|name| (Arc::from(name), name.len() + usize::from(name == "c")));
        let names = |sort: &str, page| {
            let listing = Listing { sort: sort.to_owned(), page, ..Listing::default() };
            let number = |column: &str, size: &usize| (column == "size").then_some(*size as f64);
            let cut = listing.cut(rows().to_vec(), number);
            cut.iter().map(|(name, _)| name.to_string()).collect::<String>()
        };
        assert_eq!(names("", 0), "abc");
        assert_eq!(names("-size", 0), "cab");
        assert_eq!(names("-name", 0), "cba");
        assert_eq!(names("name", 1), "");
        let listing = Listing { find: "ORD".to_owned(), ..Listing::default() };
        assert!(listing.has("my-orders") && !listing.has("others"));
    }
}
