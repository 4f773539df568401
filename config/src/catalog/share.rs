//! Broker config keys for share groups, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Int, List, Short, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("errors.deadletterqueue.auto.create.topics.enable", Boolean)
        .default("false")
        .cluster_wide()
        .used(
            "Whether a share group's dead letter queue (DLQ) topic is created automatically \
             when it is needed.",
        ),
    broker("errors.deadletterqueue.topic.name.prefix", String)
        .default("dlq.")
        .cluster_wide()
        .used("Required name prefix of dead letter queue (DLQ) topics; empty allows any name."),
    broker("group.share.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .cluster_wide()
        .used("Minimum interval between assignment updates of a share group."),
    broker("group.share.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .cluster_wide()
        .ignored(reason::THREADS),
    broker("group.share.assignors", List)
        .default("simple")
        .distinct()
        .ignored(reason::SHARE_ASSIGNOR),
    broker("group.share.delivery.count.limit", Int)
        .default("5")
        .between(2, 10)
        .used("Maximum number of delivery attempts for a record in a share group."),
    broker("group.share.dlq.manager.class.name", String)
        .default("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager")
        .internal()
        .ignored(reason::JAVA_STORAGE),
    broker("group.share.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Heartbeat interval for members of share groups."),
    broker("group.share.initialize.retry.interval.ms", Int)
        .default("30000")
        .at_least(1)
        .low()
        .internal()
        .used("Interval at which a share group retries initializing a share partition."),
    broker("group.share.max.assignment.interval.ms", Int)
        .default("15000")
        .at_least(0)
        .used("Upper bound for a group's `share.assignment.interval.ms`."),
    broker("group.share.max.delivery.count.limit", Int)
        .default("10")
        .between(5, 25)
        .used("Upper bound for a group's `share.delivery.count.limit`."),
    broker("group.share.max.heartbeat.interval.ms", Int)
        .default("15000")
        .at_least(1)
        .used("Upper bound for a group's `share.heartbeat.interval.ms`."),
    broker("group.share.max.partition.max.record.locks", Int)
        .default("4000")
        .between(2_000, 10_000)
        .used("Upper bound for a group's `share.partition.max.record.locks`."),
    broker("group.share.max.record.lock.duration.ms", Int)
        .default("60000")
        .between(30_000, 3_600_000)
        .used("Upper bound for a group's `share.record.lock.duration.ms`."),
    broker("group.share.max.session.timeout.ms", Int)
        .default("60000")
        .at_least(1)
        .used("Upper bound for a group's `share.session.timeout.ms`."),
    broker("group.share.max.share.sessions", Int).default("2000").at_least(1).used(
        "Maximum number of share sessions on this broker, one per member that fetches from \
             it.",
    ),
    broker("group.share.max.size", Int)
        .default("200")
        .between(1, 1_000)
        .used("Maximum number of members in a share group."),
    broker("group.share.min.assignment.interval.ms", Int)
        .default("0")
        .at_least(0)
        .used("Lower bound for a group's `share.assignment.interval.ms`."),
    broker("group.share.min.delivery.count.limit", Int)
        .default("2")
        .between(2, 5)
        .used("Lower bound for a group's `share.delivery.count.limit`."),
    broker("group.share.min.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Lower bound for a group's `share.heartbeat.interval.ms`."),
    broker("group.share.min.partition.max.record.locks", Int)
        .default("100")
        .between(100, 2_000)
        .used("Lower bound for a group's `share.partition.max.record.locks`."),
    broker("group.share.min.record.lock.duration.ms", Int)
        .default("15000")
        .between(1_000, 30_000)
        .used("Lower bound for a group's `share.record.lock.duration.ms`."),
    broker("group.share.min.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Lower bound for a group's `share.session.timeout.ms`."),
    broker("group.share.partition.max.record.locks", Int)
        .default("2000")
        .between(100, 10_000)
        .used("Maximum number of in-flight records per partition in a share group."),
    broker("group.share.persister.class.name", String)
        .default("org.apache.kafka.server.share.persister.DefaultStatePersister")
        .internal()
        .ignored(reason::JAVA_STORAGE),
    broker("group.share.record.lock.duration.ms", Int)
        .default("30000")
        .between(1_000, 3_600_000)
        .used("How long a share group member holds the acquisition lock on a record."),
    broker("group.share.session.timeout.ms", Int).default("45000").at_least(1).used(
        "Session timeout in share groups: a member without a heartbeat for this long is \
             removed.",
    ),
    broker("share.coordinator.append.linger.ms", Int)
        .default("-1")
        .at_least(-1)
        .ignored(reason::COORDINATOR_BATCHING),
    broker("share.coordinator.cached.buffer.max.bytes", Int)
        .default("1048588")
        .at_least(524_288)
        .cluster_wide()
        .ignored(reason::COORDINATOR_BATCHING),
    broker("share.coordinator.cold.partition.snapshot.interval.ms", Int)
        .default("300000")
        .at_least(1)
        .low()
        .internal()
        .ignored(reason::SHARE_SNAPSHOTS),
    broker("share.coordinator.load.buffer.size", Int)
        .default("5242880")
        .at_least(1)
        .high()
        .ignored(reason::COORDINATOR_BATCHING),
    broker("share.coordinator.snapshot.update.records.per.snapshot", Int)
        .default("500")
        .between(0, 500)
        .used("Number of update records between two snapshots of a share partition's state."),
    broker("share.coordinator.state.topic.compression.codec", Int)
        .default("0")
        .high()
        .ignored(reason::SHARE_CODEC),
    broker("share.coordinator.state.topic.min.isr", Short)
        .default("2")
        .at_least(1)
        .high()
        .used("`min.insync.replicas` of `__share_group_state`, capped at its replication factor."),
    broker("share.coordinator.state.topic.num.partitions", Int)
        .default("50")
        .at_least(1)
        .high()
        .used("Number of partitions that `__share_group_state` is created with."),
    broker("share.coordinator.state.topic.prune.interval.ms", Int)
        .default("300000")
        .at_least(1)
        .low()
        .internal()
        .used("Interval at which old records are deleted from `__share_group_state`."),
    broker("share.coordinator.state.topic.replication.factor", Short)
        .default("3")
        .at_least(1)
        .high()
        .used(
            "Replication factor that `__share_group_state` is created with; lower while the \
             cluster has fewer brokers.",
        ),
    broker("share.coordinator.state.topic.segment.bytes", Int)
        .default("104857600")
        .at_least(1)
        .high()
        .used("Segment size of `__share_group_state`."),
    broker("share.coordinator.threads", Int).default("1").at_least(1).ignored(reason::THREADS),
    broker("share.coordinator.write.timeout.ms", Int)
        .default("5000")
        .at_least(1)
        .high()
        .used("Timeout for committing a write of share group state."),
    broker("share.fetch.purgatory.purge.interval.requests", Int)
        .default("1000")
        .ignored(reason::PURGATORY),
];
