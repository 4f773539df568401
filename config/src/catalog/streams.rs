//! Broker config keys for streams groups, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Class, Int, List, Long};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("group.streams.acceptable.recovery.lag", Long)
        .default("10000")
        .at_least(0)
        .internal()
        .used("Maximum lag, in records, at which a replica of a task's state counts as caught up."),
    broker("group.streams.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .cluster_wide()
        .used("Minimum interval between assignment updates of a streams group."),
    broker("group.streams.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .cluster_wide()
        .ignored(reason::THREADS),
    broker("group.streams.assignors", List)
        .default("sticky")
        .distinct()
        .used("Task assignors for streams groups; only `sticky` is available."),
    broker("group.streams.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Heartbeat interval for members of streams groups."),
    broker("group.streams.initial.rebalance.delay.ms", Int)
        .default("3000")
        .at_least(0)
        .used("How long a new streams group waits for more members before its first assignment."),
    broker("group.streams.max.assignment.interval.ms", Int)
        .default("15000")
        .at_least(0)
        .used("Upper bound for a group's `streams.assignment.interval.ms`."),
    broker("group.streams.max.heartbeat.interval.ms", Int)
        .default("15000")
        .at_least(1)
        .used("Upper bound for a group's `streams.heartbeat.interval.ms`."),
    broker("group.streams.max.session.timeout.ms", Int)
        .default("60000")
        .at_least(1)
        .used("Upper bound for a group's `streams.session.timeout.ms`."),
    broker("group.streams.max.size", Int)
        .default("2147483647")
        .at_least(1)
        .used("Maximum number of members in a streams group."),
    broker("group.streams.max.standby.replicas", Int)
        .default("2")
        .at_least(0)
        .used("Upper bound for a group's `streams.num.standby.replicas`."),
    broker("group.streams.max.warmup.replicas", Int)
        .default("20")
        .at_least(0)
        .internal()
        .ignored(reason::WARMUP),
    broker("group.streams.min.assignment.interval.ms", Int)
        .default("0")
        .at_least(0)
        .used("Lower bound for a group's `streams.assignment.interval.ms`."),
    broker("group.streams.min.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Lower bound for a group's `streams.heartbeat.interval.ms`."),
    broker("group.streams.min.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Lower bound for a group's `streams.session.timeout.ms`."),
    broker("group.streams.min.task.offset.interval.ms", Int)
        .default("15000")
        .at_least(1)
        .internal()
        .used("Lower bound for a group's `streams.task.offset.interval.ms`."),
    broker("group.streams.num.standby.replicas", Int)
        .default("0")
        .at_least(0)
        .used("Number of standby replicas of each task's state, kept by other processes."),
    broker("group.streams.num.warmup.replicas", Int)
        .default("2")
        .at_least(0)
        .internal()
        .ignored(reason::WARMUP),
    broker("group.streams.rack.aware.assignment.tags", List).default("").distinct().low().used(
        "Client tags that streams group members must set; a member that lacks one is notified.",
    ),
    broker("group.streams.session.timeout.ms", Int).default("45000").at_least(1).used(
        "Session timeout in streams groups: a member without a heartbeat for this long is \
             removed.",
    ),
    broker("group.streams.task.offset.interval.ms", Int)
        .default("60000")
        .at_least(1)
        .internal()
        .used("Interval at which members report the changelog offsets of their tasks."),
    broker("group.streams.topology.description.plugin.class", Class)
        .ignored(reason::TOPOLOGY_PLUGIN),
];
