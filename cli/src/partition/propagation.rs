//! Waits until every broker's Metadata shows the result of completed reassignments.
//!
//! A reassignment ends before the brokers learn the new ISR, and the next command may ask any of them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ottla_client::Client;
use ottla_client::metadata::ClusterView;

use super::plan::Reassignment;
use crate::context::{POLL_INTERVAL, Wait, warn};

/// Bounds the wait, because a replica may fall behind or move again.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A timeout is only a warning, because the reassignments have ended.
pub(super) async fn wait_for_isr(client: &Client, steps: &[Reassignment], wait: Wait) {
    let Wait::Until(deadline) = wait else { return };
    let left = deadline.map_or(TIMEOUT, |at| at.saturating_duration_since(Instant::now()));
    let polls = Box::pin(async {
        let brokers = client.metadata(Some(&[])).await.unwrap_or_default().brokers;
        join_all(brokers.iter().map(|broker| poll_broker(client, broker.id, steps))).await;
    });
    if !steps.is_empty() && tokio::time::timeout(left.min(TIMEOUT), polls).await.is_err() {
        warn("not every broker shows the new replicas in sync; see `ottla partition list`");
    }
}

/// Also returns if the broker cannot be reached: a dead broker stays in the metadata for a while.
async fn poll_broker(client: &Client, id: i32, steps: &[Reassignment]) {
    let topics: BTreeSet<&str> = steps.iter().map(|step| step.partition.0.as_str()).collect();
    let topics: Vec<&str> = topics.into_iter().collect();
    while let Ok(view) = client.metadata_from(id, &topics).await {
        if steps.iter().all(|step| is_shown(&view, step)) {
            return;
        }
        // Paces a poll of the broker.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Also true if the topic was deleted.
fn is_shown(view: &ClusterView, step: &Reassignment) -> bool {
    view.partition(&step.partition).is_none_or(|found| {
        found.replicas == step.to
            && step.to.contains(&found.leader)
            && step.to.iter().all(|id| found.in_sync.contains(id) || found.offline.contains(id))
    })
}
