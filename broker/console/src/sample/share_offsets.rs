//! Adds the start offsets and lag of share groups to a sample.
//!
//! Uses DescribeShareGroupOffsets, as `ottla group describe` does. `share_groups` explains the lag.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::leaders::Responses;
use ottla_client::share_groups::{self, ShareOffset};
use ottla_protocol::model::MonoTime;

use super::{GROUPS_PER_REQUEST, Group};
use crate::client::KafkaClient;

/// The coordinator queries every partition's leader. A leader that is down must not delay all other pages.
const TIMEOUT: Duration = Duration::from_secs(3);
/// After this long, each group of a request is also asked for alone, so that only the groups of such a leader
/// go stale.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// A group's name, and its offsets if the response names the group.
type Found = (String, Option<Responses<ShareOffset>>);

/// Fills in the share groups among those that `node` coordinates.
pub(super) async fn add(user: &KafkaClient, node: i32, groups: &mut BTreeMap<Arc<str>, Group>) {
    let began = user.clock().now().mono;
    let shares = groups.iter().filter(|(_, group)| group.is_share());
    let names = Vec::from_iter(shares.map(|(name, _)| &**name));
    let requests = names.chunks(GROUPS_PER_REQUEST).map(|names| describe(user, node, names, began));
    let found = join_all(requests).await;
    for (name, offsets) in found.into_iter().flatten() {
        if let Some(group) = groups.get_mut(&*name) {
            fill(group, offsets);
        }
    }
}

async fn describe(user: &KafkaClient, node: i32, names: &[&str], began: MonoTime) -> Vec<Found> {
    let together = async {
        let found = share_groups::offsets_of_each_at(user, names, node).await.ok()?;
        let mut found = BTreeMap::from_iter(found);
        let results = names.iter().map(|name| (name, found.remove(*name).transpose()));
        Some(
            results.filter_map(|(name, result)| Some(((*name).to_owned(), result.ok()?))).collect(),
        )
    };
    let apart = async {
        user.clock().sleep_until(began.plus(BATCH_TIMEOUT)).await;
        join_all(names.iter().map(|name| describe_alone(user, node, name, began))).await
    };
    tokio::select! {
        biased;
        found = together => found.unwrap_or_default(),
        found = apart => found.into_iter().flatten().collect(),
    }
}

async fn describe_alone(
    user: &KafkaClient,
    node: i32,
    name: &str,
    began: MonoTime,
) -> Option<Found> {
    tokio::select! {
        biased;
        found = share_groups::describe_offsets_at(user, name, node) => {
            Some((name.to_owned(), found.ok()?))
        }
        () = user.clock().sleep_until(began.plus(TIMEOUT)) => None,
    }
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
