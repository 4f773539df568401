//! Replication throttling for replicas that catch up (KIP-73).
//!
//! Holds the leader and follower rates and the throttled replicas, and makes senders wait. The caller
//! supplies the settings and exempts in-sync replicas.
//!
//! Both rates are enforced on the sending side. Each leader enforces a follower's rate separately, whereas a
//! Kafka follower enforces one rate for all leaders. So several leaders together may exceed it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId, PartitionId, Uuid};
use ottla_protocol::token_bucket::TokenBucket;
use parking_lot::Mutex;

use crate::GroupId;

/// How often a wait is recomputed, so that a rate change takes effect.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Replicas of one topic (`*.replication.throttled.replicas`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ThrottledReplicas {
    All,
    Listed(BTreeSet<(PartitionId, NodeId)>),
}

impl ThrottledReplicas {
    fn contains(&self, partition: PartitionId, node: NodeId) -> bool {
        match self {
            Self::All => true,
            Self::Listed(replicas) => replicas.contains(&(partition, node)),
        }
    }
}

/// The current throttle configuration. A missing rate means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottleSettings {
    /// Bytes per second that this node sends as a leader to replicas that catch up.
    pub leader_rate: Option<u64>,
    /// Bytes per second that this node sends to each node whose replicas catch up.
    pub follower_rates: BTreeMap<NodeId, u64>,
    /// The throttled leader and follower replicas, by topic.
    pub leaders: BTreeMap<Uuid, ThrottledReplicas>,
    pub followers: BTreeMap<Uuid, ThrottledReplicas>,
}

#[derive(Debug, Default)]
struct State {
    settings: ThrottleSettings,
    leader_bucket: Option<TokenBucket>,
    follower_buckets: BTreeMap<NodeId, TokenBucket>,
}

/// The throttle of one broker.
#[derive(Debug)]
pub struct Throttle {
    me: NodeId,
    state: Mutex<State>,
}

impl Throttle {
    /// Creates the throttle of node `me`, without limits.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self { me, state: Mutex::default() }
    }

    /// Applies new settings. Debt accumulated at the old rates is dropped.
    pub fn set(&self, settings: ThrottleSettings) {
        let mut state = self.state.lock();
        if state.settings == settings {
            return;
        }
        *state = State { settings, ..State::default() };
    }

    /// Accounts for `bytes` of catch-up traffic to `node`, and returns how long to wait before sending.
    fn take(&self, group: &GroupId, node: NodeId, bytes: u64, now: MonoTime) -> Duration {
        let mut state = self.state.lock();
        let State { settings, leader_bucket, follower_buckets } = &mut *state;
        let is_throttled = |by_topic: &BTreeMap<Uuid, ThrottledReplicas>, node| {
            by_topic
                .get(&group.topic)
                .is_some_and(|replicas| replicas.contains(group.partition, node))
        };
        let mut wait = Duration::ZERO;
        if let Some(rate) =
            settings.leader_rate.filter(|_| is_throttled(&settings.leaders, self.me))
        {
            let bucket = leader_bucket.get_or_insert_with(|| TokenBucket::new(rate, rate, now));
            wait = bucket.take(bytes, now);
        }
        let rate =
            settings.follower_rates.get(&node).filter(|_| is_throttled(&settings.followers, node));
        if let Some(rate) = rate {
            let bucket =
                follower_buckets.entry(node).or_insert_with(|| TokenBucket::new(*rate, *rate, now));
            wait = wait.max(bucket.take(bytes, now));
        }
        wait
    }

    /// Waits until `bytes` more may be sent to `node`.
    pub async fn wait(
        &self,
        group: &GroupId,
        node: NodeId,
        bytes: u64,
        clock: impl Fn() -> MonoTime,
    ) {
        let mut left = self.take(group, node, bytes, clock());
        while !left.is_zero() {
            tokio::time::sleep(left.min(RECHECK_INTERVAL)).await;
            left = self.take(group, node, 0, clock());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: Uuid = Uuid::from_u128(7);
    const ME: NodeId = NodeId(1);

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    fn group(partition: i32) -> GroupId {
        GroupId { topic: TOPIC, partition: PartitionId(partition) }
    }

    fn listed(pairs: &[(i32, i32)]) -> BTreeMap<Uuid, ThrottledReplicas> {
        let replicas =
            pairs.iter().map(|(partition, node)| (PartitionId(*partition), NodeId(*node)));
        BTreeMap::from([(TOPIC, ThrottledReplicas::Listed(replicas.collect()))])
    }

    #[test]
    fn a_leader_shares_its_rate_among_all_it_sends_to() {
        let throttle = Throttle::new(ME);
        throttle.set(ThrottleSettings {
            leader_rate: Some(1_000),
            leaders: listed(&[(0, 1), (1, 1)]),
            ..ThrottleSettings::default()
        });
        assert_eq!(throttle.take(&group(0), NodeId(2), 1_000, at(0)), Duration::ZERO, "a burst");
        assert_eq!(throttle.take(&group(1), NodeId(3), 500, at(0)), Duration::from_millis(500));
        assert_eq!(throttle.take(&group(2), NodeId(3), 9_000, at(0)), Duration::ZERO, "not named");
    }

    #[test]
    fn a_follower_has_a_rate_of_its_own_and_the_slower_one_counts() {
        let throttle = Throttle::new(ME);
        throttle.set(ThrottleSettings {
            leader_rate: Some(1_000_000),
            follower_rates: BTreeMap::from([(NodeId(2), 100)]),
            leaders: BTreeMap::from([(TOPIC, ThrottledReplicas::All)]),
            followers: listed(&[(0, 2)]),
        });
        throttle.take(&group(0), NodeId(2), 100, at(0));
        assert_eq!(throttle.take(&group(0), NodeId(2), 100, at(0)), Duration::from_secs(1));
        assert_eq!(throttle.take(&group(0), NodeId(3), 100, at(0)), Duration::ZERO);
        throttle.set(ThrottleSettings::default());
        assert_eq!(throttle.take(&group(0), NodeId(2), 1 << 30, at(0)), Duration::ZERO, "no more");
    }
}
