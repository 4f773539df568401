//! Ottla-specific config keys, all under the prefix `ottla.`.
//!
//! A setting that Kafka already has a key for never gets a second key here.

use crate::key::{ConfigKey, broker, topic};
use crate::value::Kind::{Boolean, Int, List, Long, String};

/// The config values of [`crate::topic::Durability`].
const DURABILITY: &[&str] = &["fsync", "page-cache"];

pub(super) const KEYS: &[ConfigKey] = &[
    broker("ottla.audit.events", String).default("all").one_of(&["all", "denied"]).used(
        "What the audit log has: everything, or only what was `denied`.",
    ),
    broker("ottla.audit.log", String).default("").used(
        "Where it is noted who comes and does what, as JSON: `stderr`, `file:/PATH` or `topic:NAME`; empty \
         switches it off.",
    ),
    broker("ottla.cluster.allow.unauthenticated", Boolean).default("false").used(
        "Lets a new cluster with an authorizer start although its controller listener authenticates nobody. \
         Anyone who reaches that listener can then join as a broker and bypass all ACLs.",
    ),
    broker("ottla.cluster.id", String).default("").used(
        "Id of the cluster that this node forms; empty has one drawn. A node that belongs to a cluster keeps \
         that one's.",
    ),
    broker("ottla.cluster.secret.file", String).default("").used(
        "File with the secret by which the brokers of a cluster know each other, as `ottla cluster secret` \
         writes it: their controller listeners let in nobody else.",
    ),
    broker("ottla.cluster.secret.required", Boolean).default("true").used(
        "Whether brokers without the cluster's secret are kept out. `false` lets a cluster get one in a \
         rolling restart; a second one ends it. Where there is no secret, `true` closes a cluster that \
         began open: brokers then need a super user's password in their settings.",
    ),
    broker("ottla.console", String).default("off").one_of(&["off", "read", "on"]).used(
        "The web console at `/console/` of the HTTP port: `on`, `read` where it is to change nothing, or \
         `off`. `ottla dev` has it on.",
    ),
    broker("ottla.console.proxies", List).default("").used(
        "Addresses or networks of the proxies before the console, such as `10.0.0.7` or \
         `10.0.0.0/24`. What they say in `X-Forwarded-For` is believed: ACLs by host and the audit \
         log then mean the address that somebody comes from, and otherwise the proxy's.",
    ),
    broker("ottla.console.url", String).default("").used(
        "Address by which people open the console where a proxy stands before it, such as \
         `https://kafka.example/ottla/`; with `https` passwords are taken.",
    ),
    broker("ottla.durability", String)
        .default("fsync")
        .one_of(DURABILITY)
        .high()
        .cluster_wide()
        .used(
            "When a write counts as stored: `fsync`, on disk before acks=all is answered, or \
         `page-cache`, in memory of the operating system, as Apache Kafka does it.",
        ),
    broker("ottla.http.listener", String).default("127.0.0.1:9644").used(
        "Address of the HTTP port (health, metrics, console); port 0 takes any free one, empty \
         switches it off. With `https://` before it the port speaks TLS, by the `ssl.` keys or those with \
         `listener.name.http.` before them.",
    ),
    broker("ottla.log.dir.min.free.bytes", Long).default("-1").at_least(-1).cluster_wide().used(
        "Free space on a log directory's disk below which producers are refused. -1 is 256 MiB, or a tenth \
         of the disk if that is less.",
    ),
    broker("ottla.max.partitions.per.broker", Long).default("-1").at_least(-1).used(
        "How many partitions may have a replica on this broker; new topics and partitions beyond it are \
         refused. -1 derives the limit from the broker's memory and `vm.max_map_count`, up to 200000.",
    ),
    broker("ottla.published.port", Int).default("0").between(0, 65_535).used(
        "Port of the host that is forwarded to the first listener of a container: what clients on the \
         host are told with `advertised.listeners=auto`. 0 is the listener's own port.",
    ),
    broker("ottla.remote.cache.bytes", Long).default("4294967296").at_least(67_108_864).used(
        "Disk space for what was read of the object store of the second tier.",
    ),
    broker("ottla.remote.cache.dir", String).default("").used(
        "Folder for it; empty is one in the first log directory.",
    ),
    broker("ottla.remote.copy.max.lag.ms", Long).default("900000").at_least(-1).cluster_wide().used(
        "Longest time until a record of a tiered topic is in the object store; -1 is no limit. The \
         leader rolls the active segment early enough to upload it in this time.",
    ),
    broker("ottla.remote.store", String).default("").high().used(
        "Object store of the second tier: `s3://BUCKET/PREFIX?region=eu-central-1`, `gs://BUCKET`, \
         `az://CONTAINER?account=NAME` or `file:///DIR`. Keys come from the environment, as the clouds' \
         own tools read them.",
    ),
    broker("ottla.replica.gather.ms", Int).default("20").between(0, 1_000).used(
        "How long a leader may gather small appends for a follower beyond the majority, which then syncs \
         once for all of them; a tenth of it where the majority is late. 0 sends each to all at once.",
    ),
    topic("ottla.durability", String)
        .default("fsync")
        .one_of(DURABILITY)
        .high()
        .used("When a write to this topic counts as stored: `fsync` or `page-cache`."),
    topic("ottla.remote.copy.max.lag.ms", Long).default("900000").at_least(-1).used(
        "Longest time until a record is in the object store, where `remote.storage.enable` is true; -1 \
         is no limit. A delay set with `remote.copy.lag.ms` is added to it.",
    ),
];
