//! Sends a request to every coordinator of the cluster.
//!
//! Chooses the brokers and decides when to retry. The caller supplies the request.
//!
//! Invariant: the state of a broker that has just failed is reported by the new coordinator, or the call
//! returns an error.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;

use crate::Client;
use crate::error::ClientError;
use crate::metadata::ClusterView;

/// How long to wait for a broker that is asked only in case the metadata is stale.
const NON_LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the items listed by all brokers that may lead a partition of `topic`, the
/// coordinators' internal topic. A failed broker stays in the metadata for a few seconds, but not as a
/// leader.
pub(crate) async fn query_all<T>(
    client: &Client,
    topic: &str,
    send: impl AsyncFn(i32) -> Result<Vec<T>, ClientError>,
) -> Result<Vec<T>, ClientError> {
    let mut deadline = client.deadline();
    loop {
        let view = client.metadata(Some(&[topic])).await?;
        let (mut responses, mut failure) = (Vec::new(), None);
        for broker in &view.brokers {
            let is_needed = may_lead(&view, topic, broker.id);
            let result = tokio::select! {
                biased;
                result = when_loaded(client, broker.id, &send) => result,
                () = tokio::time::sleep(NON_LEADER_TIMEOUT), if !is_needed => continue,
            };
            match result {
                Ok(response) => responses.extend(response),
                Err(error) if !error.retriable() => return Err(error),
                Err(error) if is_needed => failure = Some(error),
                Err(_) => {}
            }
        }
        match failure {
            None => return Ok(responses),
            Some(error) if !deadline.pause().await => return Err(error),
            Some(_) => {}
        }
    }
}

/// Repeats a request while the coordinator loads its state.
async fn when_loaded<T>(
    client: &Client,
    broker: i32,
    send: &impl AsyncFn(i32) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut deadline = client.deadline();
    loop {
        let result = send(broker).await;
        let is_loading =
            matches!(&result, Err(ClientError::Rejected { code, .. }) if code.retriable());
        if !is_loading || !deadline.pause().await {
            return result;
        }
    }
}

/// Whether the broker leads a partition of the topic. Also true if that is unknown.
fn may_lead(view: &ClusterView, topic: &str, broker: i32) -> bool {
    let Some(topic) = view.topic(topic) else { return true };
    match topic.error {
        ErrorCode::None => topic
            .partitions
            .iter()
            .any(|partition| partition.leader == broker || partition.leader < 0),
        // No coordinator has stored any state yet.
        ErrorCode::UnknownTopicOrPartition => false,
        _ => true,
    }
}

/// The most groups or transactional ids in one request.
const IDS_PER_REQUEST: usize = 1_000;

/// Divides ids into the lists of single requests, each of which has one key.
pub(crate) fn batches<'a, K: Copy + Ord>(
    ids: impl Iterator<Item = (K, &'a str)>,
) -> Vec<(K, Vec<&'a str>)> {
    let mut ids = Vec::from_iter(ids);
    ids.sort_unstable();
    let same_key = ids.chunk_by(|left, right| left.0 == right.0);
    let chunks = same_key.flat_map(|ids| ids.chunks(IDS_PER_REQUEST));
    chunks.map(|chunk| (chunk[0].0, chunk.iter().map(|(_, id)| *id).collect())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{PartitionView, TopicView};

    #[test]
    fn only_a_broker_that_leads_no_partition_may_be_skipped() {
        let partition = |leader: i32| PartitionView { leader, ..PartitionView::default() };
        let view = |error, leaders: &[i32]| {
            let partitions = leaders.iter().map(|leader| partition(*leader)).collect();
            let topic =
                TopicView { name: "t".to_owned(), error, partitions, ..TopicView::default() };
            ClusterView { topics: vec![topic], ..ClusterView::default() }
        };
        assert!(may_lead(&view(ErrorCode::None, &[1, 2]), "t", 2));
        assert!(!may_lead(&view(ErrorCode::None, &[1, 2]), "t", 3));
        assert!(
            may_lead(&view(ErrorCode::None, &[1, -1]), "t", 3),
            "the broker may have been the leader"
        );
        assert!(!may_lead(&view(ErrorCode::UnknownTopicOrPartition, &[]), "t", 3));
        assert!(may_lead(&view(ErrorCode::TopicAuthorizationFailed, &[]), "t", 3));
    }
}
