//! Describes what an unclean election would lose.
//!
//! Kafka's protocol has no dry run for it, so other clusters get a description from the metadata alone.

use ottla_balancer::admin::{Request, Response};
use ottla_client::Client;
use ottla_client::metadata::{ClusterView, Partition, PartitionView};

use crate::balancer;
use crate::failure::Failure;

/// Stays under the broker's limit for the request even with the longest topic names.
const PARTITIONS_PER_REQUEST: usize = 900;

/// One description for each partition. `states` has their metadata, in the same order.
pub(super) async fn losses(
    client: &Client,
    partitions: &[Partition],
    states: &[PartitionView],
) -> Result<Vec<String>, Failure> {
    let view = client.metadata(Some(&[])).await?;
    let mut known: Vec<Option<String>> = Vec::new();
    for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
        let request = Request::PreviewUncleanElection { partitions: chunk.to_vec() };
        match balancer::send(client, &request).await {
            Ok(Some(Response::UncleanElection { previews })) => known.extend(previews),
            _ => break,
        }
    }
    known.resize(states.len(), None);
    let described = known.into_iter().zip(states);
    Ok(described
        .map(|(text, state)| text.unwrap_or_else(|| from_metadata(&view, state).to_owned()))
        .collect())
}

fn from_metadata(view: &ClusterView, state: &PartitionView) -> &'static str {
    let mut running = view.brokers.iter().map(|broker| broker.id);
    if running.any(|id| state.replicas.contains(&id) && !state.offline.contains(&id)) {
        "records that the remaining replica lacks"
    } else {
        "no replica is running; start one first"
    }
}
