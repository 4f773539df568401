//! Finds the partitions that need an unclean election, and describes what it would lose.
//!
//! Kafka's protocol has no dry run for it, so other clusters get a description from the metadata alone.

use ottla_balancer::admin::{ClusterRequest, Response};
use ottla_client::Client;
use ottla_client::metadata::{ClusterView, Partition, PartitionView};

use crate::balancer;
use crate::failure::Failure;

/// Stays under the broker's limit for the request even with the longest topic names.
const PARTITIONS_PER_REQUEST: usize = 900;

/// Those of the partitions that need an election, each with a description.
pub(super) async fn losses(
    client: &Client,
    selected: &[(Partition, PartitionView)],
) -> Result<Vec<(Partition, String)>, Failure> {
    let view = client.metadata(Some(&[])).await?;
    let mut needed = Vec::new();
    for chunk in selected.chunks(PARTITIONS_PER_REQUEST) {
        let partitions = chunk.iter().map(|(partition, _)| partition.clone()).collect();
        let (mut previews, is_complete) =
            match balancer::send(client, &ClusterRequest::PreviewUncleanElection { partitions })
                .await
            {
                Ok(Some(Response::UncleanElection { previews, is_complete })) => {
                    (previews, is_complete)
                }
                _ => (Vec::new(), false),
            };
        previews.resize(chunk.len(), None);
        for ((partition, state), text) in chunk.iter().zip(previews) {
            let is_needed = if is_complete {
                text.is_some()
            } else {
                state.leader < 0 || state.lacks_majority()
            };
            if is_needed {
                needed.push((
                    partition.clone(),
                    text.unwrap_or_else(|| from_metadata(&view, state).to_owned()),
                ));
            }
        }
    }
    Ok(needed)
}

fn from_metadata(view: &ClusterView, state: &PartitionView) -> &'static str {
    let mut running = view.brokers.iter().map(|broker| broker.id);
    if running.any(|id| state.replicas.contains(&id) && !state.offline.contains(&id)) {
        "records that the remaining replica lacks"
    } else {
        "no replica is running; start one first"
    }
}
