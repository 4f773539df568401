//! Commits offsets on a node's own behalf, at whichever broker coordinates the group. The caller retries.

use std::time::Duration;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, OffsetCommitRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_broker_cluster::broker_client::{BrokerClient, BrokerRequestError};
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_metadata::service::MetadataService;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;

use crate::groups::{GroupService, OFFSETS_TOPIC};

/// The FindCoordinator version, which takes a list of groups.
const FIND_VERSION: i16 = 4;
/// The last OffsetCommit version that identifies topics by name.
const COMMIT_VERSION: i16 = 9;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub struct GroupClient<'a> {
    pub me: NodeId,
    pub requests: &'a BrokerClient,
    pub metadata: &'a MetadataService,
    pub leaders: &'a Leaders,
    pub groups: &'a GroupService,
}

impl GroupClient<'_> {
    /// The broker that leads the group's partition, if any. Creates `__consumer_offsets` if it is missing.
    ///
    /// # Errors
    /// The request that creates it got no response.
    pub async fn coordinator(&self, group: &str) -> Result<Option<NodeId>, BrokerRequestError> {
        let topic = self.metadata.image().topic(OFFSETS_TOPIC).map(|topic| topic.id);
        let Some(topic) = topic else {
            let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
            self.requests.send(self.me, FIND_VERSION, &find, REQUEST_TIMEOUT).await?;
            return Ok(None);
        };
        let groups = self.groups.runtime();
        Ok(match self.leaders.current(topic, groups.partition_of(group)) {
            Some(view) => view.leader,
            // There are no other brokers.
            None => groups.serves(group).then_some(self.me),
        })
    }

    /// Sends the request once, and returns the first error code of its partitions.
    ///
    /// # Errors
    /// The coordinator does not respond.
    pub async fn commit(
        &self,
        request: &OffsetCommitRequest,
    ) -> Result<ErrorCode, BrokerRequestError> {
        let Some(node) = self.coordinator(&request.group_id).await? else {
            return Ok(ErrorCode::CoordinatorNotAvailable);
        };
        let response = self.requests.send(node, COMMIT_VERSION, request, REQUEST_TIMEOUT).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let failed = partitions.map(|partition| partition.error_code).find(|code| *code != 0);
        Ok(failed.map_or(ErrorCode::None, ErrorCode::from_code))
    }
}

/// A commit without membership, and without offsets so far.
#[must_use]
pub fn commit_request(group: &str) -> OffsetCommitRequest {
    OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id_or_member_epoch(-1)
}

/// Adds an offset with its leader epoch and metadata. A topic's partitions must be added together.
pub fn add_offset(
    request: &mut OffsetCommitRequest,
    (topic, partition): (&str, i32),
    (offset, epoch, metadata): (i64, i32, &str),
) {
    let entry = OffsetCommitRequestPartition::default()
        .with_partition_index(partition)
        .with_committed_offset(offset)
        .with_committed_leader_epoch(epoch)
        .with_committed_metadata(Some(text(metadata)));
    match request.topics.last_mut().filter(|last| *last.name.0 == *topic) {
        Some(last) => last.partitions.push(entry),
        None => {
            let named = OffsetCommitRequestTopic::default().with_name(TopicName(text(topic)));
            request.topics.push(named.with_partitions(vec![entry]));
        }
    }
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
