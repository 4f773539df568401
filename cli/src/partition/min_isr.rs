//! Compares a partition's ISR with the smallest that takes `acks=all` writes, on Ottla and on Apache Kafka.
//!
//! Metadata lists the assigned replicas, not the Raft voters. After an unclean election there are fewer
//! voters, so the result errs towards a warning.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_client::configs::Resource;
use ottla_client::error::ClientError;
use ottla_client::metadata::{Partition, PartitionView};
use ottla_client::{Client, admin, text};
use ottla_quorum::QuorumRule;

use super::copying::AddingReplicas;
use crate::balancer;

const KEY: &str = "min.insync.replicas";
/// Keeps each DescribeConfigs request small.
const TOPICS_PER_REQUEST: usize = 1_000;

/// What a cluster needs to commit a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitRule {
    /// Apache Kafka: `min.insync.replicas`.
    Isr,
    /// Ottla: also a majority, or half of the replicas and a witness.
    Raft { uses_witness: bool },
}

impl CommitRule {
    pub(crate) async fn fetch(client: &Client) -> Result<Self, ClientError> {
        if !admin::is_ottla(client).await? {
            return Ok(Self::Isr);
        }
        // Without the report, a majority errs towards a warning.
        let report = Box::pin(balancer::report(client)).await.ok().flatten();
        Ok(Self::Raft { uses_witness: report.is_some_and(|report| report.uses_witness) })
    }

    /// The minimum ISR of a partition with the replication factor `factor`.
    pub(crate) fn min_isr(self, setting: usize, factor: usize) -> usize {
        match self {
            // Kafka's own tool does not cap it.
            Self::Isr => setting,
            Self::Raft { uses_witness } => {
                let rule = QuorumRule::majority_of(factor);
                let rule = rule.with_witness(uses_witness && rule.allows_witness(setting));
                rule.required_isr(setting.min(factor))
            }
        }
    }
}

/// The partitions that have a leader, but not the majority in sync that their cluster needs.
pub(crate) async fn without_majority(
    client: &Client,
    partitions: &[(&str, &PartitionView)],
    adding: &AddingReplicas,
) -> BTreeSet<Partition> {
    let below = |rule: CommitRule| {
        let is_below = |(topic, one): &&(&str, &PartitionView)| {
            let factor = adding.replication_factor(topic, one);
            one.leader >= 0 && one.in_sync.len() < rule.min_isr(1, factor)
        };
        let found = partitions.iter().filter(is_below);
        BTreeSet::from_iter(found.map(|(topic, one)| ((*topic).to_owned(), one.index)))
    };
    let found = below(CommitRule::Raft { uses_witness: false });
    if found.is_empty() {
        return found;
    }
    CommitRule::fetch(client).await.map_or(found, below)
}

/// `min.insync.replicas` by topic, for those whose configs the client may describe.
#[derive(Debug)]
pub(crate) struct MinIsr(BTreeMap<String, usize>);

impl MinIsr {
    /// Fetches the setting, but only for the topics of under-replicated partitions.
    pub(crate) async fn fetch(client: &Client, partitions: &[(&str, &PartitionView)]) -> Self {
        let topics: BTreeSet<&str> = partitions
            .iter()
            .filter(|(_, one)| one.leader >= 0 && one.under_replicated())
            .map(|(topic, _)| *topic)
            .collect();
        let resources: Vec<DescribeConfigsResource> = topics.into_iter().map(resource).collect();
        let mut found = BTreeMap::new();
        for chunk in resources.chunks(TOPICS_PER_REQUEST) {
            let request = DescribeConfigsRequest::default().with_resources(chunk.to_vec());
            let Ok(response) = Box::pin(client.send_any(|_| request.clone())).await else { break };
            found.extend(response.results.iter().filter_map(|result| {
                let config = result.configs.iter().find(|config| &*config.name == KEY)?;
                let minimum: usize = config.value.as_deref()?.parse().ok()?;
                Some((result.resource_name.to_string(), minimum))
            }));
        }
        Self(found)
    }

    pub(crate) fn of(&self, topic: &str) -> Option<usize> {
        self.0.get(topic).copied()
    }

    /// Whether the ISR is under the setting, which the replication factor caps as in the broker. `None` if
    /// the partition has no leader or the setting is unknown.
    pub(crate) fn is_under(
        &self,
        topic: &str,
        partition: &PartitionView,
        adding: &AddingReplicas,
    ) -> Option<bool> {
        if partition.leader < 0 {
            return None;
        }
        let in_sync = partition.in_sync.len();
        Some(in_sync < adding.replication_factor(topic, partition) && in_sync < self.of(topic)?)
    }
}

fn resource(topic: &str) -> DescribeConfigsResource {
    DescribeConfigsResource::default()
        .with_resource_type(Resource::Topic(topic.to_owned()).code())
        .with_resource_name(text(topic))
        .with_configuration_keys(Some(vec![text(KEY)]))
}
