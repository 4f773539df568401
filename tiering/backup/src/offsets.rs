//! Restores committed group offsets by sending them to each group's coordinator, with retries.
//!
//! `crate::plan` decides which offsets are restored. Invariant: offsets are restored before the topics exist,
//! so that no consumer starts at another position.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kafka_protocol::messages::OffsetCommitRequest;
use ottla_broker_cluster::broker_client::BrokerClient;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_coordinators::group_client::{GroupClient, add_offset, commit_request};
use ottla_broker_coordinators::groups::GroupService;
use ottla_broker_metadata::service::MetadataService;
use ottla_platform::clock::Clock;
use ottla_protocol::model::{MonoTime, NodeId};

use crate::error::RestoreError;
use crate::node_backup::{OffsetKey, SavedOffset};

const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// A coordinator may first have to be elected and load its log.
const GROUP_TIMEOUT: Duration = Duration::from_secs(60);
const CONCURRENCY: usize = 16;

/// Commits restored offsets.
#[derive(Clone, Debug)]
pub(crate) struct OffsetRestorer {
    pub(crate) me: NodeId,
    pub(crate) requests: Arc<BrokerClient>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) groups: Arc<GroupService>,
    pub(crate) clock: Clock,
}

impl OffsetRestorer {
    /// Commits all offsets, and calls `on_done` after each group. Returns the groups that failed permanently,
    /// with the reason.
    ///
    /// # Errors
    /// A group failed with a retriable error. The topics must not be created yet: its members would start at
    /// another position and commit it.
    pub(crate) async fn restore(
        &self,
        offsets: BTreeMap<OffsetKey, SavedOffset>,
        on_done: &(dyn Fn() + Sync),
    ) -> Result<Vec<(String, String)>, RestoreError> {
        let groups = stream::iter(requests(offsets)).map(|request| async move {
            let group = request.group_id.0.to_string();
            let result = self.restore_group(&group, &request).await;
            on_done();
            result
                .err()
                .map(|(cause, is_retriable)| (format!("group {group}"), cause, is_retriable))
        });
        permanent_failures(
            groups.buffer_unordered(CONCURRENCY).filter_map(std::future::ready).collect().await,
        )
    }

    async fn restore_group(
        &self,
        group: &str,
        request: &OffsetCommitRequest,
    ) -> Result<(), (String, bool)> {
        let deadline = self.clock.now().mono.plus(GROUP_TIMEOUT);
        loop {
            match self.try_commit(request).await {
                Ok(()) => return Ok(()),
                Err((cause, true)) if self.clock.now().mono < deadline => {
                    tracing::debug!(
                        group,
                        cause,
                        "cannot restore the group's offsets yet; retrying"
                    );
                }
                Err(rejected) => return Err(rejected),
            }
            self.back_off().await;
        }
    }

    async fn back_off(&self) {
        let until: MonoTime = self.clock.now().mono.plus(RETRY_BACKOFF);
        self.clock.sleep_until(until).await;
    }

    /// An error includes whether it is retriable.
    async fn try_commit(&self, request: &OffsetCommitRequest) -> Result<(), (String, bool)> {
        let Self { me, requests, metadata, leaders, groups, .. } = self;
        let client = GroupClient { me: *me, requests, metadata, leaders, groups };
        let code = client.commit(request).await;
        let code = code.map_err(|error| (error.to_string(), error.may_retry()))?;
        if code.is_none() { Ok(()) } else { Err((code.message().to_owned(), code.retriable())) }
    }
}

/// Returns the rejected groups with the reasons, or an error if any failure is retriable.
fn permanent_failures(
    rejected: Vec<(String, String, bool)>,
) -> Result<Vec<(String, String)>, RestoreError> {
    if let Some((group, cause, _)) = rejected.iter().find(|(_, _, is_retriable)| *is_retriable) {
        let cause = format!("cannot restore the offsets of {group}: {cause}");
        return Err(RestoreError::new(
            cause,
            "run the command again; no topics have been created yet, so the group misses nothing",
        ));
    }
    Ok(rejected.into_iter().map(|(group, cause, _)| (group, cause)).collect())
}

/// One request for each group.
fn requests(offsets: BTreeMap<OffsetKey, SavedOffset>) -> Vec<OffsetCommitRequest> {
    let mut requests: Vec<OffsetCommitRequest> = Vec::new();
    for (key, committed) in offsets {
        let OffsetKey { group, topic, partition } = key;
        if requests.last().is_none_or(|last| *last.group_id.0 != *group) {
            requests.push(commit_request(&group));
        }
        let Some(request) = requests.last_mut() else { continue };
        let value = (committed.offset.0, committed.epoch.0, committed.metadata.as_str());
        add_offset(request, (&topic, partition.0), value);
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_backup::tests::{committed, offset_key};

    #[test]
    fn a_retriable_commit_failure_stops_the_restore() {
        let rejected =
            |group: &str, is_retriable| (group.to_owned(), "no".to_owned(), is_retriable);
        let never = permanent_failures(vec![rejected("group a", false)]).unwrap();
        assert_eq!(never, [("group a".to_owned(), "no".to_owned())]);
        let later = permanent_failures(vec![rejected("group a", false), rejected("group b", true)])
            .unwrap_err();
        assert!(later.cause.contains("group b:"), "{}", later.cause);
    }

    #[test]
    fn a_group_has_one_request() {
        let all = [
            (offset_key("g", "a", 0), committed(1, 0)),
            (offset_key("g", "a", 1), committed(2, 0)),
            (offset_key("g", "b", 0), committed(3, 0)),
            (offset_key("h", "b", 0), committed(4, 0)),
        ];
        let requests = requests(all.into());
        let shape = |request: &OffsetCommitRequest| {
            let topics = request.topics.iter();
            let topics =
                topics.map(|partition| (partition.name.0.to_string(), partition.partitions.len()));
            (request.group_id.0.to_string(), topics.collect::<Vec<_>>())
        };
        let expected = [
            ("g".to_owned(), vec![("a".to_owned(), 2), ("b".to_owned(), 1)]),
            ("h".to_owned(), vec![("b".to_owned(), 1)]),
        ];
        assert_eq!(requests.iter().map(shape).collect::<Vec<_>>(), expected);
        assert_eq!(requests[1].topics[0].partitions[0].committed_offset, 4);
    }
}
