//! Adds the start offsets and lag of share groups to a sample.
//!
//! Uses DescribeShareGroupOffsets, as `ottla group describe` does. `share_groups` explains the lag.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::leaders::Responses;
use ottla_client::share_groups::{self, ShareOffset};

use super::Group;
use crate::client::KafkaClient;

/// The coordinator queries every partition's leader. A leader that is down must not delay all other pages.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Fills in the share groups among those that `node` coordinates.
pub(super) async fn add(user: &KafkaClient, node: i32, groups: &mut BTreeMap<Arc<str>, Group>) {
    let deadline = user.clock().now().mono.plus(TIMEOUT);
    let shares = groups.iter_mut().filter(|(_, group)| group.is_share());
    let requests = shares.map(|(name, group)| async move {
        let response = tokio::select! {
            biased;
            response = share_groups::describe_offsets_at(user, name, node) => response.ok(),
            () = user.clock().sleep_until(deadline) => None,
        };
        if let Some(response) = response {
            fill(group, response);
        }
    });
    join_all(requests.collect::<Vec<_>>()).await;
}

/// The group stays stale if any partition has an error. Without `offsets`, its lag stays unknown.
fn fill(group: &mut Group, offsets: Option<Responses<ShareOffset>>) {
    let lag = offsets.is_some().then_some(0);
    let offsets = offsets.into_iter().flatten();
    let shares =
        offsets.map(|((topic, index), found)| Some(((Arc::from(topic), index), found.ok()?)));
    let Some(shares) = shares.collect::<Option<BTreeMap<_, _>>>() else { return };
    group.commits = shares.iter().map(|(key, share)| (key.clone(), share.start)).collect();
    (group.shares, group.lag, group.is_stale) = (shares, lag, false);
}
