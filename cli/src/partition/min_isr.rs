//! Finds the partitions that refuse `acks=all` writes because their ISR is under `min.insync.replicas`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_client::configs::Resource;
use ottla_client::metadata::PartitionView;
use ottla_client::{Client, text};

use super::copying::AddingReplicas;

const KEY: &str = "min.insync.replicas";
/// Keeps each DescribeConfigs request small.
const TOPICS_PER_REQUEST: usize = 1_000;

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

    /// `None` if the partition has no leader or the setting is unknown. As in the broker, the replication
    /// factor caps the setting.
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
