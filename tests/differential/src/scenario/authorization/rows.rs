//! The table of requests for the authorization scenarios, and the steps that its rows share.
//!
//! The rows are in one submodule per resource type. Invariant: every API that the broker serves has a row,
//! even if it needs no permission.

use anyhow::Result;
use serde_json::{Value, json};

use super::{FollowUp, RequestContext, Row};
use crate::session::Session;

mod cluster;
mod configs;
mod groups;
mod share_groups;
mod topics;
mod transactions;

pub(super) fn all() -> impl Iterator<Item = &'static Row> {
    let all = [
        topics::ROWS,
        groups::ROWS,
        share_groups::ROWS,
        configs::ROWS,
        cluster::ROWS,
        transactions::ROWS,
    ];
    all.into_iter().flatten()
}

/// Checks whether the two new topics of a request exist.
const NEW_TOPICS: FollowUp = |at| {
    let topics: Vec<Value> = at.new_names().iter().map(|name| json!({"Name": name})).collect();
    ("Metadata", 12, json!({"Topics": topics, "AllowAutoTopicCreation": false}))
};

/// A request for the groups' committed offsets of topic "open".
fn committed(groups: &[&str]) -> (&'static str, i16, Value) {
    let entry = |group: &&str| json!({"GroupId": group, "Topics": [{"Name": "open", "PartitionIndexes": [0]}]});
    let groups: Vec<Value> = groups.iter().map(entry).collect();
    ("OffsetFetch", 8, json!({"Groups": groups}))
}

/// A request for the start or end offsets of topics "open" and "closed".
fn offsets(timestamp: i64) -> (&'static str, i16, Value) {
    let partitions = json!([{"PartitionIndex": 0, "Timestamp": timestamp}]);
    let topics = json!([
        {"Name": "open", "Partitions": partitions}, {"Name": "closed", "Partitions": partitions}]);
    ("ListOffsets", 7, json!({"ReplicaId": -1, "Topics": topics}))
}

/// Creates the two new topics of a request.
fn create_new_topics(s: &mut Session, ctx: &RequestContext<'_>) -> Result<()> {
    ctx.new_names().iter().try_for_each(|name| super::create_topic(s, name, 1).map(drop))
}
