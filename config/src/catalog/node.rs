//! Broker config keys for node identity and the metadata quorum, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Int, List, Long, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("broker.heartbeat.interval.ms", Int).default("2000").used(
        "Interval between a broker's heartbeats to the controller, which keep it from being \
         fenced; Ottla caps it at 500 ms. It does not affect partition failover, which follows \
         `ottla.failover.timeout.ms`. To shorten an outage, lower the clients' \
         `request.timeout.ms` and `retry.backoff.max.ms`.",
    ),
    broker("broker.id", Int).default("-1").high().used("Older name of `node.id`."),
    broker("broker.rack", String).used(
        "Rack or availability zone of this broker. Replicas are spread across racks, and \
         consumers can fetch from a replica in their own rack.",
    ),
    broker("broker.session.timeout.ms", Int).default("9000").used(
        "A broker that sends no heartbeat for this long is fenced, and clients are no longer \
         directed to it. Replicated partitions do not wait for that: they fail over after \
         `ottla.failover.timeout.ms`. To shorten an outage, lower the clients' \
         `request.timeout.ms` and `retry.backoff.max.ms`.",
    ),
    broker("controller.performance.always.log.threshold.ms", Long)
        .default("2000")
        .at_least(0)
        .internal()
        .ignored(reason::METADATA_LOG),
    broker("controller.performance.sample.period.ms", Long)
        .default("60000")
        .at_least(100)
        .internal()
        .ignored(reason::METADATA_LOG),
    broker("controller.quorum.append.linger.ms", Int)
        .default("25")
        .at_least(0)
        .ignored(reason::COORDINATOR_BATCHING),
    broker("controller.quorum.auto.join.enable", Boolean)
        .default("false")
        .low()
        .ignored(reason::VOTERS),
    broker("controller.quorum.bootstrap.servers", List)
        .default("")
        .non_empty_list()
        .high()
        .used("Addresses of the controllers in the metadata quorum, as `host:port`."),
    broker("controller.quorum.election.backoff.max.ms", Int)
        .default("1000")
        .at_least(0)
        .high()
        .ignored(reason::PEERS),
    broker("controller.quorum.election.timeout.ms", Int)
        .default("1000")
        .at_least(0)
        .high()
        .ignored(reason::PEERS),
    broker("controller.quorum.fetch.max.bytes", Int)
        .default("1048576")
        .at_least(1)
        .low()
        .ignored(reason::PEERS),
    broker("controller.quorum.fetch.snapshot.max.bytes", Int)
        .default("1048576")
        .at_least(1)
        .low()
        .ignored(reason::PEERS),
    broker("controller.quorum.fetch.timeout.ms", Int)
        .default("2000")
        .at_least(0)
        .high()
        .ignored(reason::PEERS),
    broker("controller.quorum.request.timeout.ms", Int)
        .default("2000")
        .at_least(0)
        .ignored(reason::PEERS),
    broker("controller.quorum.retry.backoff.ms", Int)
        .default("20")
        .at_least(0)
        .low()
        .ignored(reason::PEERS),
    broker("controller.quorum.voters", List)
        .default("")
        .non_empty_list()
        .high()
        .used("Voters of the metadata quorum, as `id@host:port`."),
    broker("controller.socket.timeout.ms", Int).default("30000").ignored(reason::PEERS),
    broker("initial.broker.registration.timeout.ms", Int).default("60000").ignored(reason::STARTUP),
    broker("internal.metadata.delete.delay.millis", Long)
        .default("60000")
        .low()
        .internal()
        .ignored(reason::METADATA_LOG),
    broker("internal.metadata.log.segment.bytes", Int)
        .low()
        .internal()
        .ignored(reason::METADATA_LOG),
    broker("internal.metadata.max.batch.size.in.bytes", Int)
        .default("8388608")
        .low()
        .internal()
        .ignored(reason::METADATA_LOG),
    broker("metadata.log.dir", String).high().ignored(reason::METADATA_DIR),
    broker("metadata.log.max.record.bytes.between.snapshots", Long)
        .default("20971520")
        .at_least(1)
        .high()
        .ignored(reason::METADATA_LOG),
    broker("metadata.log.max.snapshot.interval.ms", Long)
        .default("3600000")
        .at_least(0)
        .high()
        .ignored(reason::METADATA_LOG),
    broker("metadata.log.segment.bytes", Int)
        .default("1073741824")
        .at_least(8_388_608)
        .high()
        .ignored(reason::METADATA_LOG),
    broker("metadata.log.segment.ms", Long)
        .default("604800000")
        .high()
        .ignored(reason::METADATA_LOG),
    broker("metadata.max.idle.interval.ms", Int)
        .default("500")
        .at_least(0)
        .low()
        .ignored(reason::METADATA_LOG),
    broker("metadata.max.retention.bytes", Long)
        .default("104857600")
        .high()
        .ignored(reason::METADATA_LOG),
    broker("metadata.max.retention.ms", Long)
        .default("604800000")
        .high()
        .ignored(reason::METADATA_LOG),
    broker("node.id", Int)
        .default("1")
        .at_least(0)
        .high()
        .used("Id of this node, unique in its cluster. If unset, Ottla uses 1."),
    broker("num.recovery.threads.per.data.dir", Int)
        .default("2")
        .at_least(1)
        .high()
        .cluster_wide()
        .used(
            "Threads for each log directory that open and recover logs at startup. If unset, \
             Ottla uses at least one for each core in total.",
        ),
    broker("num.replica.fetchers", Int).default("1").at_least(1).high().cluster_wide().used(
        "Connections to each follower over which a leader spreads its busy partitions, up to 64. \
         If unset, Ottla uses one for every four cores, from 1 to 8.",
    ),
    broker("process.roles", List)
        .default("broker,controller")
        .each_of(&["broker", "controller"])
        .high()
        .used("Roles of this node: `broker`, `controller` or both (the default)."),
    broker("server.max.startup.time.ms", Long)
        .default("9223372036854775807")
        .at_least(0)
        .internal()
        .ignored(reason::STARTUP),
    broker("unstable.api.versions.enable", Boolean)
        .default("false")
        .high()
        .internal()
        .ignored(reason::UNSTABLE),
    broker("unstable.feature.versions.enable", Boolean)
        .default("false")
        .high()
        .internal()
        .ignored(reason::UNSTABLE),
];
