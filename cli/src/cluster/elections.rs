//! Keeps `cluster health` from reporting a leadership transfer as an outage.

use std::time::Duration;

use ottla_balancer::{Risk, RiskKind};
use ottla_client::error::ClientError;
use ottla_client::metadata::{ClusterView, PartitionView};
use ottla_client::outage::Outage;

const MAX_RETRIES: usize = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Fetches the metadata, and retries briefly while a partition whose brokers are all up has no leader.
pub(super) async fn wait<F>(fetch: impl Fn() -> F) -> Result<ClusterView, ClientError>
where
    F: Future<Output = Result<ClusterView, ClientError>>,
{
    for _ in 0..MAX_RETRIES {
        let view = fetch().await?;
        if !is_electing(&view) {
            return Ok(view);
        }
        tokio::time::sleep(RETRY_INTERVAL).await; // Paces a poll
    }
    fetch().await
}

fn is_electing(view: &ClusterView) -> bool {
    let partitions = view.topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .filter_map(|partition| Outage::detect(view, partition))
        .any(|outage| !outage.needs_broker && outage.brokers_down.is_empty())
}

/// Whether the risk says that a topic is offline, but the later metadata shows all of its leaders.
pub(super) fn is_resolved(risk: &Risk, later: &ClusterView) -> bool {
    // An isolated broker guesses the leader, and then reports an empty ISR.
    let is_led =
        |one: &PartitionView| one.leader >= 0 && !one.in_sync.is_empty() && !one.lacks_majority();
    risk.kind == RiskKind::Offline
        && later.topics.iter().any(|topic| {
            risk.topic.as_ref() == Some(&topic.name) && topic.partitions.iter().all(is_led)
        })
}

#[cfg(test)]
mod tests {
    use ottla_client::metadata::TopicView;

    use super::*;

    #[test]
    fn only_the_offline_risk_of_a_topic_with_leaders_is_resolved() {
        for (kind, name, leader, expected) in [
            (RiskKind::Offline, "t", 1, true),
            (RiskKind::Offline, "t", -1, false),
            (RiskKind::Offline, "other", 1, false),
            (RiskKind::OneReplica, "t", 1, false),
        ] {
            let (replicas, in_sync) = (vec![1], vec![1]);
            let partitions =
                vec![PartitionView { leader, replicas, in_sync, ..PartitionView::default() }];
            let topic = TopicView { name: "t".to_owned(), partitions, ..TopicView::default() };
            let view = ClusterView { topics: vec![topic], ..ClusterView::default() };
            let risk = Risk { kind, topic: Some(name.to_owned()), ..Risk::default() };
            assert_eq!(is_resolved(&risk, &view), expected, "{risk:?}, leader {leader}");
        }
    }
}
