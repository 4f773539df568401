//! The overview page: cluster health, the busiest topics, and the groups with the most lag.
//!
//! Picks the few most relevant rows of each list, using only the sample to choose them.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::sample::{Group, Topic};
use crate::{brokers, groups, topics};

const GROUPS_MAX: usize = 5;
const TOPICS_MAX: usize = 8;

pub(crate) async fn show(context: &QueryContext) -> Result<Value, ConsoleError> {
    let sample = context.sample().await?;
    let user_topics = || sample.topics.iter().filter(|(_, topic)| !topic.is_internal);
    let mut busy: Vec<(&Arc<str>, &Topic)> = user_topics().collect();
    let rate = |topic: &Topic| topic.records_per_second.unwrap_or_default();
    busy.sort_by(|(_, one), (_, other)| {
        rate(other).total_cmp(&rate(one)).then_with(|| other.records().cmp(&one.records()))
    });
    let busy: Vec<_> = busy
        .iter()
        .take(TOPICS_MAX)
        .map(|(name, topic)| topics::row(name, topic, &sample))
        .collect();
    let mut readers: Vec<(Arc<str>, &Group)> =
        sample.groups.iter().map(|(name, group)| (Arc::clone(name), group)).collect();
    let is_unknown =
        |group: &Group| sample.has_gap_for(group) || !sample.uncommitted(group).is_empty();
    readers.sort_by_cached_key(|(_, group)| std::cmp::Reverse((group.lag, is_unknown(group))));
    let unknown = readers
        .iter()
        .filter(|(_, group)| group.lag.is_none_or(|lag| lag == 0 && is_unknown(group)))
        .count();
    let lagging = readers.iter().filter(|(_, group)| group.lag.is_some_and(|lag| lag > 0)).count();
    readers.truncate(GROUPS_MAX);
    let unhealthy: Vec<_> = sample
        .topics
        .iter()
        .filter(|(_, topic)| topic.unhealthy_count() > 0)
        .map(|(name, topic)| json!({ "name": **name, "partitions": topic.unhealthy_count() }))
        .take(GROUPS_MAX)
        .collect();
    let internal_topics = sample.topics.values().filter(|topic| topic.is_internal);
    let has_rates = user_topics().any(|(_, topic)| topic.records_per_second.is_some());
    Ok(json!({
        "brokers": sample.brokers.iter().map(|broker| brokers::row(broker, &sample)).collect::<Vec<_>>(),
        "topics": busy,
        "topic_count": user_topics().count(),
        "partitions": user_topics().map(|(_, topic)| topic.partitions.len()).sum::<usize>(),
        "internal_partitions": internal_topics.map(|topic| topic.partitions.len()).sum::<usize>(),
        "records": user_topics().map(|(_, topic)| topic.records()).sum::<i64>(),
        "unavailable": user_topics().map(|(_, topic)| topic.unavailable_count()).sum::<usize>(),
        "rate": has_rates.then(|| user_topics().map(|(_, topic)| rate(topic)).sum::<f64>()),
        "groups": groups::rows(context, &sample, &readers).await,
        "behind_count": lagging,
        "unknown_lag_count": unknown,
        "groups_incomplete": sample.may_lack_groups(),
        "group_count": sample.groups.len(),
        "ailing": unhealthy,
        "unhealthy_topics": sample.topics.values().filter(|topic| topic.unhealthy_count() > 0).count(),
        "unhealthy_partitions": sample.topics.values().map(Topic::unhealthy_count).sum::<usize>(),
    }))
}
