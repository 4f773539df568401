//! Finds, in the recorded requests, the consumers that have fetched since their group's last assignment.
//!
//! A consumer that fetches has chosen its start offset, so it reads everything produced afterwards. This
//! module does not wait and does not know a group's members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{ConsumerGroupHeartbeatResponse, StreamsGroupHeartbeatResponse};
use ottla_protocol::error_code::ErrorCode;

use crate::error_fields::{ResponseSource, edit_response};
use crate::history::Seen;

const CONSUMER_GROUP_HEARTBEAT: i16 = 68;
const STREAMS_GROUP_HEARTBEAT: i16 = 88;

/// A client id, a topic and a partition.
type FetchKey = (Arc<str>, String, i32);

/// The connections that have fetched each partition since a group's latest assignment.
///
/// A Fetch request names no group and no member, so a client id and a connection are all there is to tell
/// consumers apart.
#[derive(Debug, Default)]
pub struct Readers(BTreeMap<FetchKey, BTreeSet<(i32, u16)>>);

impl Readers {
    pub(crate) fn from_history<'a>(
        group: &str,
        newest_first: impl Iterator<Item = &'a Seen>,
    ) -> Self {
        let mut readers = Self::default();
        let since = newest_first.take_while(|seen| !may_assign(seen, group));
        // After OFFSET_OUT_OF_RANGE the consumer chooses its offset again.
        let is_read =
            |seen: &&Seen| seen.api == "Fetch" && seen.error != Some(ErrorCode::OffsetOutOfRange);
        for seen in since.filter(is_read) {
            let client = seen.client.clone().unwrap_or_default();
            for topic in &seen.names.topics {
                for partition in &topic.partitions {
                    let fetched = (Arc::clone(&client), topic.name.clone(), *partition);
                    readers.0.entry(fetched).or_default().insert((seen.broker, seen.client_port));
                }
            }
        }
        readers
    }

    /// How many connections with this client id have fetched the partition.
    #[must_use]
    pub fn count(&self, client: &str, topic: &str, partition: i32) -> usize {
        self.0.get(&(client.into(), topic.to_owned(), partition)).map_or(0, BTreeSet::len)
    }
}

/// Whether partitions of the group may have changed their owner with this request.
fn may_assign(seen: &Seen, group: &str) -> bool {
    let may = match seen.api {
        // Every member joins before any member learns its new partitions.
        "JoinGroup" => true,
        "ConsumerGroupHeartbeat" | "StreamsGroupHeartbeat" => seen.assigns || !seen.answered,
        _ => false,
    };
    may && seen.names.groups.iter().any(|name| name == group)
}

/// Whether this is a group heartbeat response that carries an assignment.
pub(crate) fn has_assignment(key: i16, version: i16, response: Bytes) -> bool {
    if ![CONSUMER_GROUP_HEARTBEAT, STREAMS_GROUP_HEARTBEAT].contains(&key) {
        return false;
    }
    let mut has = false;
    edit_response((key, version), ResponseSource::Frame(response), |fields| {
        let response = fields.as_any_mut();
        if let Some(response) = response.downcast_ref::<ConsumerGroupHeartbeatResponse>() {
            has = response.assignment.is_some();
        } else if let Some(response) = response.downcast_ref::<StreamsGroupHeartbeatResponse>() {
            has = response.active_tasks.is_some();
        }
    });
    has
}
