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
            "Whether the dead letter topic that a share group names is created when it is needed.",
        ),
    broker("errors.deadletterqueue.topic.name.prefix", String)
        .default("dlq.")
        .cluster_wide()
        .used("What names of dead letter topics begin with; any name will do if it is empty."),
    broker("group.share.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .cluster_wide()
        .used("How much time lies between two assignments of a share group, at least."),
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
        .used("How often a record is given to members of a share group before it is given up."),
    broker("group.share.dlq.manager.class.name", String)
        .default("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager")
        .internal()
        .ignored(reason::JAVA_STORAGE),
    broker("group.share.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("How often members of share groups are to say that they live."),
    broker("group.share.initialize.retry.interval.ms", Int)
        .default("30000")
        .at_least(1)
        .low()
        .internal()
        .used("When a share group asks again for a partition that it could not begin to read."),
    broker("group.share.max.assignment.interval.ms", Int)
        .default("15000")
        .at_least(0)
        .used("Longest assignment interval that a share group may be given."),
    broker("group.share.max.delivery.count.limit", Int)
        .default("10")
        .between(5, 25)
        .used("Most deliveries that a share group may be given."),
    broker("group.share.max.heartbeat.interval.ms", Int)
        .default("15000")
        .at_least(1)
        .used("Longest heartbeat interval that a share group may be given."),
    broker("group.share.max.partition.max.record.locks", Int)
        .default("4000")
        .between(2_000, 10_000)
        .used("Most records under way that a share group may be given."),
    broker("group.share.max.record.lock.duration.ms", Int)
        .default("60000")
        .between(30_000, 3_600_000)
        .used("Longest lock that a share group may be given."),
    broker("group.share.max.session.timeout.ms", Int)
        .default("60000")
        .at_least(1)
        .used("Longest session timeout that a share group may be given."),
    broker("group.share.max.share.sessions", Int)
        .default("2000")
        .at_least(1)
        .used("Most members of share groups that read from this broker."),
    broker("group.share.max.size", Int)
        .default("200")
        .between(1, 1_000)
        .used("Most members of a share group."),
    broker("group.share.min.assignment.interval.ms", Int)
        .default("0")
        .at_least(0)
        .used("Shortest assignment interval that a share group may be given."),
    broker("group.share.min.delivery.count.limit", Int)
        .default("2")
        .between(2, 5)
        .used("Fewest deliveries that a share group may be given."),
    broker("group.share.min.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Shortest heartbeat interval that a share group may be given."),
    broker("group.share.min.partition.max.record.locks", Int)
        .default("100")
        .between(100, 2_000)
        .used("Fewest records under way that a share group may be given."),
    broker("group.share.min.record.lock.duration.ms", Int)
        .default("15000")
        .between(1_000, 30_000)
        .used("Shortest lock that a share group may be given."),
    broker("group.share.min.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Shortest session timeout that a share group may be given."),
    broker("group.share.partition.max.record.locks", Int)
        .default("2000")
        .between(100, 10_000)
        .used("How many records of a partition may be under way in a share group."),
    broker("group.share.persister.class.name", String)
        .default("org.apache.kafka.server.share.persister.DefaultStatePersister")
        .internal()
        .ignored(reason::JAVA_STORAGE),
    broker("group.share.record.lock.duration.ms", Int)
        .default("30000")
        .between(1_000, 3_600_000)
        .used("How long a record is a member of a share group's alone."),
    broker("group.share.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("How long a member of a share group may be silent."),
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
        .used("After how many changes the whole state of a partition is written again."),
    broker("share.coordinator.state.topic.compression.codec", Int)
        .default("0")
        .high()
        .ignored(reason::SHARE_CODEC),
    broker("share.coordinator.state.topic.min.isr", Short)
        .default("2")
        .at_least(1)
        .high()
        .used("`min.insync.replicas` of `__share_group_state`; at most its replicas."),
    broker("share.coordinator.state.topic.num.partitions", Int)
        .default("50")
        .at_least(1)
        .high()
        .used("Partitions of `__share_group_state`, when it is created."),
    broker("share.coordinator.state.topic.prune.interval.ms", Int)
        .default("300000")
        .at_least(1)
        .low()
        .internal()
        .used("How often old records of `__share_group_state` are let go of."),
    broker("share.coordinator.state.topic.replication.factor", Short)
        .default("3")
        .at_least(1)
        .high()
        .used(
            "Replicas of `__share_group_state`, when it is created; fewer while there are \
             fewer brokers.",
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
        .used("How long the state of a share group may take to be committed."),
    broker("share.fetch.purgatory.purge.interval.requests", Int)
        .default("1000")
        .ignored(reason::PURGATORY),
];
