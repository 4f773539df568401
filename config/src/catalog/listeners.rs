//! Broker config keys for listeners, connections, request sizes and thread pools, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Int, List, Long, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("advertised.listeners", List).distinct().high().used(
        "Addresses that the broker advertises to clients. If unset, `listeners` is used; `auto` \
         picks an address for each connection, based on where the client connects from.",
    ),
    broker("background.threads", Int)
        .default("10")
        .at_least(1)
        .high()
        .cluster_wide()
        .ignored(reason::THREADS),
    broker("connections.max.idle.ms", Long)
        .default("600000")
        .used("Idle timeout: a connection without traffic for this long is closed."),
    broker("controller.listener.names", List).distinct().high().used(
        "Names of the listeners that serve the controller quorum; they are never advertised \
         to clients.",
    ),
    broker("delete.records.purgatory.purge.interval.requests", Int)
        .default("1")
        .ignored(reason::PURGATORY),
    broker("early.start.listeners", List).distinct().high().ignored(reason::STARTUP),
    broker("fetch.max.bytes", Int)
        .default("57671680")
        .at_least(1_024)
        .used("Maximum size of a fetch response, even if the client requests more."),
    broker("fetch.purgatory.purge.interval.requests", Int)
        .default("1000")
        .ignored(reason::PURGATORY),
    broker("inter.broker.listener.name", String).used(
        "Name of the inter-broker listener. Unlike Kafka, Ottla replicates over the \
             controller listener.",
    ),
    broker("listener.security.protocol.map", String)
        .default("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT")
        .low()
        .per_broker()
        .used("Maps listener names to security protocols, as `NAME:PROTOCOL` pairs."),
    broker("listeners", List).default("PLAINTEXT://:9092").distinct().high().per_broker().used(
        "Comma-separated addresses to listen on, as `NAME://host:port`. An empty host binds all \
         interfaces; port 0 picks a free port.",
    ),
    broker("max.connection.creation.rate", Int)
        .default("2147483647")
        .at_least(0)
        .cluster_wide()
        .used(
            "Maximum number of new connections per second, averaged over the quota windows. \
             Prefix the key with `listener.name.X.` to limit one listener.",
        ),
    broker("max.connections", Int).default("2147483647").at_least(0).cluster_wide().used(
        "Maximum number of open connections on this broker. Prefix the key with \
         `listener.name.X.` to limit one listener.",
    ),
    broker("max.connections.per.ip", Int)
        .default("2147483647")
        .at_least(0)
        .cluster_wide()
        .used("Maximum number of open connections from one IP address."),
    broker("max.connections.per.ip.overrides", String)
        .default("")
        .cluster_wide()
        .used("Per-host overrides of `max.connections.per.ip`, as `host:count` pairs."),
    broker("max.incremental.fetch.session.cache.slots", Int)
        .default("1000")
        .at_least(0)
        .used("Maximum number of cached incremental fetch sessions."),
    broker("max.request.partition.size.limit", Int)
        .default("2000")
        .at_least(1)
        .used("Maximum number of partitions in a DescribeTopicPartitions response."),
    broker("num.io.threads", Int)
        .default("8")
        .at_least(1)
        .high()
        .cluster_wide()
        .ignored(reason::THREADS),
    broker("num.network.threads", Int)
        .default("3")
        .at_least(1)
        .high()
        .cluster_wide()
        .ignored(reason::THREADS),
    broker("num.replica.alter.log.dirs.threads", Int).high().ignored(reason::THREADS),
    broker("producer.purgatory.purge.interval.requests", Int)
        .default("1000")
        .ignored(reason::PURGATORY),
    broker("queued.max.request.bytes", Long).default("-1").used(
        "Memory limit for in-flight requests, from reading a request until it takes effect; -1 \
         lets the broker choose.",
    ),
    broker("queued.max.requests", Int).default("500").at_least(1).high().ignored(reason::THREADS),
    broker("request.timeout.ms", Int).default("30000").high().ignored(reason::PEERS),
    broker("security.inter.broker.protocol", String)
        .default("PLAINTEXT")
        .one_of(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
        .used(
            "Inter-broker security protocol; selects the listener of that name if \
             `inter.broker.listener.name` is unset.",
        ),
    broker("socket.connection.setup.timeout.max.ms", Long).default("30000").ignored(reason::PEERS),
    broker("socket.connection.setup.timeout.ms", Long).default("10000").ignored(reason::PEERS),
    broker("socket.listen.backlog.size", Int).default("50").at_least(1).used(
        "TCP listen backlog: how many connections may wait to be accepted. If unset, Ottla \
             uses 1024.",
    ),
    broker("socket.receive.buffer.bytes", Int).default("102400").high().used(
        "Receive buffer size (SO_RCVBUF) of client sockets. If unset, the operating system \
             chooses it.",
    ),
    broker("socket.request.max.bytes", Int)
        .default("104857600")
        .at_least(1)
        .high()
        .used("Maximum size of a request; a larger request closes the connection."),
    broker("socket.send.buffer.bytes", Int).default("102400").high().used(
        "Send buffer size (SO_SNDBUF) of client sockets. If unset, the operating system \
             chooses it.",
    ),
];
