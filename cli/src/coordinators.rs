//! Detects groups and transactional ids whose coordinator is offline.
//!
//! It checks the internal topic that stores them, so that a list can report that it is incomplete, and a
//! lookup does not wait for a broker that is down. Retrying during an election is left to the client.

use std::collections::BTreeMap;

use ottla_client::Client;
use ottla_client::metadata::{ClusterView, TopicView};
use ottla_client::outage::Outage;
use ottla_coordinator::shard::partition_for;
use ottla_protocol::error_code::ErrorCode;

use crate::failure::Failure;
use crate::units;

/// An internal topic whose leaders are coordinators.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateTopic {
    name: &'static str,
    contents: &'static str,
}

pub(crate) const GROUPS: StateTopic = StateTopic { name: "__consumer_offsets", contents: "groups" };
pub(crate) const TRANSACTIONS: StateTopic =
    StateTopic { name: "__transaction_state", contents: "transactional ids" };

impl StateTopic {
    /// Fails if the partition that holds `id` is offline.
    pub(crate) async fn require_online(self, client: &Client, id: &str) -> Result<(), Failure> {
        let view = client.metadata(Some(&[self.name])).await?;
        let Some(count) = view.topic(self.name).and_then(TopicView::partitions_with_keys) else {
            return Ok(());
        };
        let index = partition_for(id, count).get();
        // With half of the replicas, a witness may be electing one.
        let outage =
            self.offline_partitions(&view).remove(&index).filter(|outage| !outage.has_half);
        let Some(outage) = outage else { return Ok(()) };
        let message = format!("its coordinator is offline: {}-{index} has {outage}", self.name);
        Err(Failure::rejected(id, ErrorCode::CoordinatorNotAvailable, Some(&message)))
    }

    /// A failure if some partitions are offline, so that a list from all coordinators is incomplete.
    pub(crate) async fn incomplete_list_failure(
        self,
        client: &Client,
    ) -> Result<Option<Failure>, Failure> {
        let view = client.metadata(Some(&[self.name])).await?;
        let offline = self.offline_partitions(&view);
        let mut causes: Vec<String> = offline.values().map(Outage::cause).collect();
        causes.sort();
        causes.dedup();
        let message = format!(
            "the list lacks the {} of {} without a leader: {}",
            self.contents,
            units::count(offline.len(), "partition"),
            causes.join("; ")
        );
        let code = ErrorCode::CoordinatorNotAvailable;
        Ok((!offline.is_empty()).then(|| Failure::rejected(self.name, code, Some(&message))))
    }

    fn offline_partitions(self, view: &ClusterView) -> BTreeMap<i32, Outage> {
        let partitions = view.topic(self.name).into_iter().flat_map(|topic| &topic.partitions);
        partitions
            .filter_map(|partition| Some((partition.index, Outage::offline(view, partition)?)))
            .collect()
    }
}
