//! Broker config keys for replication and for topic creation and deletion, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Int, Long, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("auto.create.topics.enable", Boolean).default("true").high().used(
        "Whether an unknown topic is created automatically when a client, such as a \
             producer, requests its metadata.",
    ),
    broker("auto.leader.rebalance.enable", Boolean)
        .default("true")
        .high()
        .used("Whether leadership moves back to preferred replicas automatically."),
    broker("controlled.shutdown.enable", Boolean)
        .default("true")
        .used("Whether this broker transfers leadership to other brokers before it shuts down."),
    broker("default.replication.factor", Int).default("1").used(
        "Default replication factor for new topics. If unset in a cluster that was created \
             with `ottla.balance` enabled, they have three replicas once there are three brokers.",
    ),
    broker("delete.topic.enable", Boolean)
        .default("true")
        .high()
        .used("Whether topics may be deleted."),
    broker("leader.imbalance.check.interval.seconds", Long).default("300").at_least(1).high().used(
        "Interval between checks for partitions that are not led by their preferred replica.",
    ),
    broker("replica.fetch.backoff.ms", Int).default("1000").at_least(0).ignored(reason::PEERS),
    broker("replica.fetch.max.bytes", Int).default("1048576").at_least(0).ignored(reason::PEERS),
    broker("replica.fetch.min.bytes", Int).default("1").high().ignored(reason::PEERS),
    broker("replica.fetch.response.max.bytes", Int)
        .default("10485760")
        .at_least(0)
        .ignored(reason::PEERS),
    broker("replica.fetch.wait.max.ms", Int).default("500").high().ignored(reason::PEERS),
    broker("replica.high.watermark.checkpoint.interval.ms", Long)
        .default("5000")
        .high()
        .ignored(reason::PEERS),
    broker("replica.lag.time.max.ms", Long).default("30000").high().used(
        "A follower that has not caught up for this long is removed from the in-sync \
             replicas (ISR).",
    ),
    broker("replica.selector.class", String).used(
        "Selects the replica that a consumer with `client.rack` fetches from (follower \
             fetching, KIP-392). Kafka's LeaderSelector, also used if unset, picks the leader; \
             RackAwareReplicaSelector picks a replica in the consumer's rack. Both are built \
             in.",
    ),
    broker("replica.socket.receive.buffer.bytes", Int)
        .default("65536")
        .high()
        .ignored(reason::PEERS),
    broker("replica.socket.timeout.ms", Int).default("30000").high().ignored(reason::PEERS),
    broker("unclean.leader.election.enable", Boolean)
        .default("false")
        .high()
        .cluster_wide()
        .ignored(reason::UNCLEAN_ELECTION),
    broker("unclean.leader.election.interval.ms", Long)
        .default("300000")
        .at_least(1)
        .internal()
        .ignored(reason::UNCLEAN_ELECTION),
];
