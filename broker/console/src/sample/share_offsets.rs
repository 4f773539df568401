//! Adds the start offsets and lag of share groups to a sample.
//!
//! Uses DescribeShareGroupOffsets, as `ottla group describe` does. `share_groups` explains the lag.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::DescribeShareGroupOffsetsRequest as Fields;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ShareDeliveryStats,
};

use super::Group;
use crate::client::{KafkaClient, text};

/// The coordinator queries every partition's leader. A leader that is down must not delay all other pages.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A share group's state in one partition, besides its start offset.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SharePartition {
    /// Records that are not acknowledged or archived; `None` if the leader did not respond.
    pub(crate) lag: Option<i64>,
    pub(crate) work: Option<ShareDeliveryStats>,
}

/// Fills in the share groups among those that `node` coordinates.
pub(super) async fn add(user: &KafkaClient, node: i32, groups: &mut BTreeMap<Arc<str>, Group>) {
    let deadline = user.clock().now().mono.plus(TIMEOUT);
    let shares = groups.iter_mut().filter(|(_, group)| group.is_share());
    let requests = shares.map(|(name, group)| async move {
        let requested = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(text(name).into())
            .with_topics(None);
        let request =
            DescribeShareGroupOffsetsRequest(Fields::default().with_groups(vec![requested]));
        let response = tokio::select! {
            biased;
            response = user.send_to(node, 1, &request) => response.ok(),
            () = user.clock().sleep_until(deadline) => None,
        };
        if let Some(response) = response {
            fill(group, name, response);
        }
    });
    join_all(requests.collect::<Vec<_>>()).await;
}

fn fill(group: &mut Group, name: &str, response: DescribeShareGroupOffsetsResponse) {
    let described = response.fields.groups.into_iter().next();
    let Some(described) = described.filter(|described| described.error_code == 0) else { return };
    // A coordinator of the first release gives other brokers an empty response: the lag stays unknown.
    let is_supported = **described.group_id == *name;
    let mut lags = response.lags.into_iter();
    let (mut starts, mut shares) = (Vec::new(), BTreeMap::new());
    for topic in described.topics {
        let topic_name: Arc<str> = Arc::from(&**topic.topic_name);
        for partition in topic.partitions {
            let lag = lags.next().filter(|lag| *lag >= 0);
            if partition.error_code != 0 {
                return;
            }
            if partition.start_offset >= 0 {
                let key = (Arc::clone(&topic_name), partition.partition_index);
                starts.push((key.clone(), partition.start_offset));
                shares.insert(
                    key,
                    SharePartition { lag, work: ShareDeliveryStats::read(&partition) },
                );
            }
        }
    }
    (group.commits, group.shares) = (starts, shares);
    (group.lag, group.is_stale) = (is_supported.then_some(0), false);
}
