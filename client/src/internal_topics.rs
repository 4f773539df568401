//! The topics in which a cluster keeps its own state, which tools treat differently from all others.

use crate::metadata::TopicView;

/// The schema registry's topic, which brokers do not report as internal.
pub const SCHEMAS: &str = "_schemas";

/// Each topic, and what is lost with it.
const CONTENTS: [(&str, &str); 4] = [
    ("__consumer_offsets", "all groups and their committed offsets"),
    ("__transaction_state", "the state of all transactions"),
    ("__share_group_state", "the progress of all share groups"),
    (SCHEMAS, "all registered schemas"),
];

/// What is lost with the topic `name`; `None` for an ordinary topic.
pub fn contents(name: &str) -> Option<&'static str> {
    CONTENTS.iter().find(|(known, _)| *known == name).map(|(_, contents)| *contents)
}

/// Also true for an internal topic of a newer broker.
pub fn is_internal(topic: &TopicView) -> bool {
    topic.internal || contents(&topic.name).is_some()
}

/// Whether this config keeps an internal topic's records from expiring.
pub(crate) fn protects_state(topic: &str, key: &str) -> bool {
    contents(topic).is_some() && (key == "cleanup.policy" || key.starts_with("retention."))
}
