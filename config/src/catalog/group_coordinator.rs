//! Broker config keys for consumer groups and committed offsets, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Int, List, Long, Short, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("group.consumer.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .cluster_wide()
        .used(
            "Minimum interval between assignment updates of a consumer protocol (KIP-848) group.",
        ),
    broker("group.consumer.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .cluster_wide()
        .ignored(reason::THREADS),
    broker("group.consumer.assignors", List).default("uniform,range").distinct().used(
        "Server-side partition assignors, out of `uniform` and `range`; the first is used \
             if members choose none.",
    ),
    broker("group.consumer.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Heartbeat interval for members of consumer protocol (KIP-848) groups."),
    broker("group.consumer.max.assignment.interval.ms", Int)
        .default("15000")
        .at_least(0)
        .used("Upper bound for a group's `consumer.assignment.interval.ms`."),
    broker("group.consumer.max.heartbeat.interval.ms", Int)
        .default("15000")
        .at_least(1)
        .used("Upper bound for a group's `consumer.heartbeat.interval.ms`."),
    broker("group.consumer.max.session.timeout.ms", Int)
        .default("60000")
        .at_least(1)
        .used("Upper bound for a group's `consumer.session.timeout.ms`."),
    broker("group.consumer.max.size", Int)
        .default("2147483647")
        .at_least(1)
        .used("Maximum number of members in a consumer protocol (KIP-848) group."),
    broker("group.consumer.migration.policy", String)
        .default("bidirectional")
        .one_of_ignore_case(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"])
        .used(
            "Whether a non-empty group may upgrade from the classic protocol to the consumer \
             protocol, and downgrade again.",
        ),
    broker("group.consumer.min.assignment.interval.ms", Int)
        .default("0")
        .at_least(0)
        .used("Lower bound for a group's `consumer.assignment.interval.ms`."),
    broker("group.consumer.min.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Lower bound for a group's `consumer.heartbeat.interval.ms`."),
    broker("group.consumer.min.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Lower bound for a group's `consumer.session.timeout.ms`."),
    broker("group.consumer.regex.refresh.interval.ms", Int)
        .default("600000")
        .at_least(10_000)
        .internal()
        .used(
            "How often a regular expression is matched against all topics, to notice changed ACLs.",
        ),
    broker("group.consumer.session.timeout.ms", Int).default("45000").at_least(1).used(
        "Session timeout in consumer protocol (KIP-848) groups: a member without a \
             heartbeat for this long is removed.",
    ),
    broker("group.coordinator.append.linger.ms", Int)
        .default("-1")
        .at_least(-1)
        .ignored(reason::COORDINATOR_BATCHING),
    broker("group.coordinator.background.threads", Int)
        .default("2")
        .at_least(1)
        .high()
        .ignored(reason::THREADS),
    broker("group.coordinator.cached.buffer.max.bytes", Int)
        .default("1048588")
        .at_least(524_288)
        .cluster_wide()
        .ignored(reason::COORDINATOR_BATCHING),
    broker("group.coordinator.rebalance.protocols", List)
        .default("classic,consumer,streams")
        .each_of(&["consumer", "classic", "share", "streams"])
        .used("Enabled group rebalance protocols; `classic` is always enabled."),
    broker("group.coordinator.threads", Int)
        .default("4")
        .at_least(1)
        .high()
        .ignored(reason::THREADS),
    broker("group.initial.rebalance.delay.ms", Int)
        .default("3000")
        .used("How long a new group waits for more members before its first rebalance."),
    broker("group.max.session.timeout.ms", Int)
        .default("1800000")
        .used("Maximum session timeout that a classic group member may request."),
    broker("group.max.size", Int)
        .default("2147483647")
        .at_least(1)
        .used("Maximum number of members in a classic group."),
    broker("group.min.session.timeout.ms", Int)
        .default("6000")
        .used("Minimum session timeout that a classic group member may request."),
    broker("offset.metadata.max.bytes", Int)
        .default("4096")
        .high()
        .used("Maximum size of the metadata string in an offset commit."),
    broker("offsets.commit.timeout.ms", Int)
        .default("5000")
        .at_least(1)
        .high()
        .used("Timeout for offset commits and other writes to `__consumer_offsets`."),
    broker("offsets.load.buffer.size", Int)
        .default("5242880")
        .at_least(1)
        .high()
        .ignored(reason::COORDINATOR_BATCHING),
    broker("offsets.retention.check.interval.ms", Long)
        .default("600000")
        .at_least(1)
        .high()
        .used("Interval between checks for expired committed offsets."),
    broker("offsets.retention.minutes", Int).default("10080").at_least(1).high().used(
        "How long committed offsets are kept after their group becomes empty or \
             unsubscribes from the topic.",
    ),
    broker("offsets.topic.compression.codec", Int)
        .default("0")
        .high()
        .ignored(reason::OFFSETS_CODEC),
    broker("offsets.topic.num.partitions", Int)
        .default("50")
        .at_least(1)
        .high()
        .used("Number of partitions that `__consumer_offsets` is created with."),
    broker("offsets.topic.replication.factor", Short).default("3").at_least(1).high().used(
        "Replication factor that `__consumer_offsets` is created with; lower while the cluster \
         has fewer brokers.",
    ),
    broker("offsets.topic.segment.bytes", Int)
        .default("104857600")
        .at_least(1)
        .high()
        .used("Segment size of `__consumer_offsets`."),
];
