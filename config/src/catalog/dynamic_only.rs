//! Broker keys that exist only as dynamic configs (Kafka's `DynamicConfig.Broker`).
//!
//! They are in no area of the catalog, because a file cannot set them and DescribeConfigs lists them only
//! while they are set.

use crate::key::{ConfigKey, broker};
use crate::value::Kind::Long;

const fn rate(name: &'static str, doc: &'static str) -> ConfigKey {
    broker(name, Long).at_least(0).cluster_wide().used(doc)
}

pub(super) const KEYS: &[ConfigKey] = &[
    rate(
        "follower.replication.throttled.rate",
        "Replication throttle: maximum bytes per second that the throttled follower replicas on \
         this broker receive.",
    ),
    rate(
        "leader.replication.throttled.rate",
        "Replication throttle: maximum bytes per second that the throttled leader replicas on \
         this broker send.",
    ),
    rate(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "Maximum bytes per second for moving replicas between this broker's log directories.",
    ),
];
