//! Applies the replication throttle configs for replicas that catch up (KIP-73).
//!
//! Converts `leader.replication.throttled.rate`, `follower.replication.throttled.rate` and the topics'
//! `*.replication.throttled.replicas` into settings of the peer links, which enforce them.
//! It also divides `ottla.balance.bytes.per.second` among the balancer's moves into each broker.

use std::collections::BTreeMap;

use ottla_coordinator::metadata::{ConfigResource, MetadataImage, ResourceType};
use ottla_protocol::model::{NodeId, PartitionId, Uuid};
use ottla_replication::peer::{NewReplica, ThrottleSettings, ThrottledReplicas};
use ottla_replication::raft::GroupId;

use crate::Cluster;

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";
/// A repair gets this many times the bandwidth of another move into the same broker.
const REPAIR_WEIGHT: u64 = 10;
/// At a lower rate, the connection for a snapshot would be closed as idle between two chunks.
pub const MOVE_RATE_MIN: u64 = 16 << 10;

/// Applies the throttle configs of the image.
pub(crate) fn apply(cluster: &Cluster, image: &MetadataImage) {
    cluster.peers.throttle().set(settings(image, cluster.me));
}

/// Throttles the balancer's moves. Every leader derives the same shares from the metadata, so together they
/// keep to the rate.
pub(crate) fn apply_to_moves(cluster: &Cluster, image: &MetadataImage, bytes_per_second: u64) {
    let mut weights = Vec::new();
    for (topic, partition, ongoing) in image.balancer_moves() {
        let state = image.topic_by_id(topic).and_then(|known| known.partition(partition));
        let weight = if ongoing.is_repair { REPAIR_WEIGHT } else { 1 };
        let adding = state.into_iter().flat_map(|state| state.incoming());
        weights.extend(adding.map(|node| ((GroupId { topic, partition }, node), weight)));
    }
    cluster.peers.move_throttle().set(shares(&weights, bytes_per_second));
}

fn shares(weights: &[(NewReplica, u64)], bytes_per_second: u64) -> BTreeMap<NewReplica, u64> {
    let mut totals: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for ((_, node), weight) in weights {
        let (moves, total) = totals.entry(*node).or_default();
        *moves += 1;
        *total += weight;
    }
    let share = |&(replica, weight): &(NewReplica, u64)| {
        let (moves, total) = totals.get(&replica.1).copied().unwrap_or((1, weight));
        // Only what the minimum rates leave is divided by weight, or the sum could exceed the rate.
        let rest = bytes_per_second.saturating_sub(moves * MOVE_RATE_MIN);
        (replica, MOVE_RATE_MIN + rest / total * weight)
    };
    weights.iter().map(share).collect()
}

fn settings(image: &MetadataImage, me: NodeId) -> ThrottleSettings {
    let nodes = image.brokers().map(|broker| broker.registration.id);
    let rates = nodes.filter_map(|node| Some((node, rate(image, node, FOLLOWER_RATE)?)));
    ThrottleSettings {
        leader_rate: rate(image, me, LEADER_RATE),
        follower_rates: rates.collect(),
        leaders: replicas(image, LEADERS),
        followers: replicas(image, FOLLOWERS),
    }
}

/// The broker's own rate, or else the cluster default.
fn rate(image: &MetadataImage, node: NodeId, key: &str) -> Option<u64> {
    let own = image.config(&ConfigResource::broker(node), key);
    let text = own.or_else(|| image.config(&ConfigResource::cluster_default(), key))?;
    // Kafka's default is the largest number, which means unlimited.
    text.trim().parse().ok().filter(|rate| *rate > 0 && *rate < i64::MAX.unsigned_abs())
}

fn replicas(image: &MetadataImage, key: &str) -> BTreeMap<Uuid, ThrottledReplicas> {
    let named = image.config_resources(ResourceType::Topic).filter_map(|name| {
        let topic = image.topic(name)?;
        let text = image.config(&ConfigResource::topic(name), key)?.trim();
        Some((topic.id, parse(text)?))
    });
    named.collect()
}

/// Parses `*` or `partition:broker,...`. Other values were rejected when the config was set.
fn parse(text: &str) -> Option<ThrottledReplicas> {
    if text.is_empty() {
        return None;
    }
    if text == "*" {
        return Some(ThrottledReplicas::All);
    }
    let pair = |item: &str| {
        let (partition, node) = item.trim().split_once(':')?;
        Some((PartitionId(partition.parse().ok()?), NodeId(node.parse().ok()?)))
    };
    Some(ThrottledReplicas::Listed(text.split(',').filter_map(pair).collect()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn moves_into_one_broker_share_its_rate() {
        let to = |index, node| {
            (GroupId { topic: Uuid::nil(), partition: PartitionId(index) }, NodeId(node))
        };
        let rates = shares(&[(to(0, 1), REPAIR_WEIGHT), (to(1, 1), 1), (to(2, 2), 1)], 43 << 10);
        assert_eq!(rates.into_values().collect::<Vec<_>>(), [26 << 10, 17 << 10, 43 << 10]);
    }

    #[test]
    fn replicas_are_all_or_pairs() {
        assert_eq!(parse(""), None);
        assert_eq!(parse("*"), Some(ThrottledReplicas::All));
        let pairs = BTreeSet::from([(PartitionId(0), NodeId(1)), (PartitionId(3), NodeId(2))]);
        assert_eq!(parse("0:1,3:2"), Some(ThrottledReplicas::Listed(pairs)));
    }
}
