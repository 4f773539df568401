//! Per-group config keys (DescribeConfigs resource type GROUP), sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, group};
use crate::value::Kind::{Boolean, Int, List, Long, String};

pub(super) const KEYS: &[ConfigKey] = &[
    group("consumer.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .used("How much time lies between two assignments, at least."),
    group("consumer.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .ignored(reason::THREADS),
    group("consumer.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("How often members are to say that they live."),
    group("consumer.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("How long a member may be silent."),
    group("errors.deadletterqueue.copy.record.enable", Boolean)
        .default("false")
        .used("Whether dead letters carry the record itself, not only what became of it."),
    group("errors.deadletterqueue.topic.name", String)
        .default("")
        .used("The topic for records that no member accepts; empty lets go of them."),
    group("share.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .used("How much time lies between two assignments, at least."),
    group("share.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .ignored(reason::THREADS),
    group("share.auto.offset.reset", String)
        .default("latest")
        .offset_reset()
        .used("Where the group begins in a topic that it has not read."),
    group("share.delivery.count.limit", Int)
        .default("5")
        .at_least(2)
        .used("How often a record is given out before it is given up."),
    group("share.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("How often members are to say that they live."),
    group("share.isolation.level", String)
        .default("read_uncommitted")
        .one_of(&["read_committed", "read_uncommitted"])
        .used("Whether records of open and aborted transactions are given out."),
    group("share.partition.max.record.locks", Int)
        .default("2000")
        .at_least(100)
        .used("How many records of a partition may be under way."),
    group("share.record.lock.duration.ms", Int)
        .default("30000")
        .at_least(1_000)
        .used("How long a record is one member's alone."),
    group("share.renew.acknowledge.enable", Boolean)
        .default("true")
        .used("Whether members may keep a record for longer."),
    group("share.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("How long a member may be silent."),
    group("streams.acceptable.recovery.lag", Long)
        .default("10000")
        .at_least(0)
        .internal()
        .used("How many records the copy of a task's state may lack to count as caught up."),
    group("streams.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .used("How much time lies between two assignments, at least."),
    group("streams.assignor.name", String).used("Who gets which tasks; there is `sticky`."),
    group("streams.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .ignored(reason::THREADS),
    group("streams.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("How often members are to say that they live."),
    group("streams.initial.rebalance.delay.ms", Int)
        .default("3000")
        .at_least(0)
        .used("How long the first assignment waits for more members."),
    group("streams.num.standby.replicas", Int)
        .default("0")
        .at_least(0)
        .used("How many copies of each task's state other processes keep."),
    group("streams.num.warmup.replicas", Int)
        .default("2")
        .at_least(0)
        .internal()
        .ignored(reason::WARMUP),
    group("streams.rack.aware.assignment.tags", List)
        .default("")
        .distinct()
        .low()
        .used("Client tags that members have to have; those without are told so."),
    group("streams.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("How long a member may be silent."),
    group("streams.task.offset.interval.ms", Int)
        .default("60000")
        .at_least(1)
        .internal()
        .used("How often members tell how far they have copied the state of tasks."),
];
