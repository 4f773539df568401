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
        .used("How many records the copy of a task's state may lack to count as caught up."),
    broker("group.streams.assignment.interval.ms", Int)
        .default("1000")
        .at_least(0)
        .cluster_wide()
        .used("How much time lies between two assignments of a streams group, at least."),
    broker("group.streams.assignor.offload.enable", Boolean)
        .default("true")
        .internal()
        .cluster_wide()
        .ignored(reason::THREADS),
    broker("group.streams.assignors", List)
        .default("sticky")
        .distinct()
        .used("Who gets which tasks; there is `sticky`."),
    broker("group.streams.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("How often members of streams groups are to say that they live."),
    broker("group.streams.initial.rebalance.delay.ms", Int)
        .default("3000")
        .at_least(0)
        .used("How long a new streams group waits for more members before its first assignment."),
    broker("group.streams.max.assignment.interval.ms", Int)
        .default("15000")
        .at_least(0)
        .used("Longest assignment interval that a streams group may be given."),
    broker("group.streams.max.heartbeat.interval.ms", Int)
        .default("15000")
        .at_least(1)
        .used("Longest heartbeat interval that a streams group may be given."),
    broker("group.streams.max.session.timeout.ms", Int)
        .default("60000")
        .at_least(1)
        .used("Longest session timeout that a streams group may be given."),
    broker("group.streams.max.size", Int)
        .default("2147483647")
        .at_least(1)
        .used("Most members of a streams group."),
    broker("group.streams.max.standby.replicas", Int)
        .default("2")
        .at_least(0)
        .used("Most copies of each task's state that a streams group may be given."),
    broker("group.streams.max.warmup.replicas", Int)
        .default("20")
        .at_least(0)
        .internal()
        .ignored(reason::WARMUP),
    broker("group.streams.min.assignment.interval.ms", Int)
        .default("0")
        .at_least(0)
        .used("Shortest assignment interval that a streams group may be given."),
    broker("group.streams.min.heartbeat.interval.ms", Int)
        .default("5000")
        .at_least(1)
        .used("Shortest heartbeat interval that a streams group may be given."),
    broker("group.streams.min.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("Shortest session timeout that a streams group may be given."),
    broker("group.streams.min.task.offset.interval.ms", Int)
        .default("15000")
        .at_least(1)
        .internal()
        .used("Shortest task offset interval that a streams group may be given."),
    broker("group.streams.num.standby.replicas", Int)
        .default("0")
        .at_least(0)
        .used("How many copies of each task's state other processes keep."),
    broker("group.streams.num.warmup.replicas", Int)
        .default("2")
        .at_least(0)
        .internal()
        .ignored(reason::WARMUP),
    broker("group.streams.rack.aware.assignment.tags", List).default("").distinct().low().used(
        "Client tags that members of streams groups have to have; those without are told so.",
    ),
    broker("group.streams.session.timeout.ms", Int)
        .default("45000")
        .at_least(1)
        .used("How long a member of a streams group may be silent."),
    broker("group.streams.task.offset.interval.ms", Int)
        .default("60000")
        .at_least(1)
        .internal()
        .used("How often members tell how far they have copied the state of tasks."),
    broker("group.streams.topology.description.plugin.class", Class)
        .ignored(reason::TOPOLOGY_PLUGIN),
];
