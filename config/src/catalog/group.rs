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
        .used("Minimum interval between assignment updates of this consumer group."),
    group("consumer.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .ignored(reason::THREADS),
    group("consumer.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Heartbeat interval for members of this consumer group."),
    group("consumer.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Session timeout: a member without a heartbeat for this long is removed."),
    group("errors.deadletterqueue.copy.record.enable", Boolean).default("false").used(
        "Whether dead letter queue (DLQ) records include the original record, not only \
             details of the failure.",
    ),
    group("errors.deadletterqueue.topic.name", String).default("").used(
        "Dead letter queue (DLQ) topic for records that no member accepts; if empty, the \
             group skips them.",
    ),
    group("ottla.share.delivery.delay.ms", Long)
        .default("0")
        .between(0, 31_536_000_000)
        .internal()
        .used("Time from a record's timestamp until a share group first delivers it."),
    group("ottla.share.retry.backoff.max.ms", Long)
        .default("300000")
        .between(1, 31_536_000_000)
        .internal()
        .used("Longest wait of a share group's record after a failed delivery."),
    group("ottla.share.retry.backoff.ms", Long)
        .default("0")
        .between(0, 31_536_000_000)
        .internal()
        .used(
            "Wait of a share group's record after its first failed delivery; it doubles with each \
             further one. With 0, the record is redelivered at once.",
        ),
    group("share.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .used("Minimum interval between assignment updates of this share group."),
    group("share.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .ignored(reason::THREADS),
    group("share.auto.offset.reset", String)
        .default("latest")
        .offset_reset()
        .used("Where this share group starts in a topic that it has not read before."),
    group("share.delivery.count.limit", Int)
        .default("5")
        .at_least(2)
        .used("Maximum number of delivery attempts for a record."),
    group("share.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Heartbeat interval for members of this share group."),
    group("share.isolation.level", String)
        .default("read_uncommitted")
        .one_of(&["read_committed", "read_uncommitted"])
        .used("Whether this share group receives records of open and aborted transactions."),
    group("share.partition.max.record.locks", Int)
        .default("2000")
        .at_least(100)
        .used("Maximum number of in-flight records per partition."),
    group("share.record.lock.duration.ms", Int)
        .default("30000")
        .at_least(1_000)
        .used("How long a member holds the acquisition lock on a record."),
    group("share.renew.acknowledge.enable", Boolean)
        .default("true")
        .used("Whether members may renew the acquisition lock on a record."),
    group("share.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Session timeout: a member without a heartbeat for this long is removed."),
    group("streams.acceptable.recovery.lag", Long)
        .default("10000")
        .at_least(0)
        .internal()
        .used("Maximum lag, in records, at which a replica of a task's state counts as caught up."),
    group("streams.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .used("Minimum interval between assignment updates of this streams group."),
    group("streams.assignor.name", String)
        .used("Task assignor of this streams group; only `sticky` is available."),
    group("streams.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .ignored(reason::THREADS),
    group("streams.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Heartbeat interval for members of this streams group."),
    group("streams.initial.rebalance.delay.ms", Int)
        .default("3000")
        .at_least(0)
        .used("How long the first assignment waits for more members to join."),
    group("streams.num.standby.replicas", Int)
        .default("0")
        .at_least(0)
        .used("Number of standby replicas of each task's state, kept by other processes."),
    group("streams.num.warmup.replicas", Int)
        .default("2")
        .at_least(0)
        .internal()
        .ignored(reason::WARMUP),
    group("streams.rack.aware.assignment.tags", List)
        .default("")
        .distinct()
        .low()
        .used("Client tags that members must set; a member that lacks one is notified."),
    group("streams.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Session timeout: a member without a heartbeat for this long is removed."),
    group("streams.task.offset.interval.ms", Int)
        .default("60000")
        .at_least(1)
        .internal()
        .used("Interval at which members report the changelog offsets of their tasks."),
];
