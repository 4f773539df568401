//! Broker config keys for tiered storage, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Double, Int, Long, String};

/// Kafka's default class, kept for DescribeConfigs.
const METADATA_MANAGER: &str =
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager";

pub(super) const KEYS: &[ConfigKey] = &[
    broker("follower.fetch.last.tiered.offset.enable", Boolean)
        .default("false")
        .cluster_wide()
        .used(
            "Whether a new replica gets only what the second tier lacks, and not all that the others \
             have on their disks.",
        ),
    broker("remote.fetch.max.wait.ms", Int).default("500").at_least(1).cluster_wide().used(
        "How long a fetch waits for the store before it is answered without records; \
             the read goes on for the next one.",
    ),
    broker("remote.list.offsets.request.timeout.ms", Long)
        .default("30000")
        .at_least(1)
        .cluster_wide()
        .used(
            "How long a lookup by time waits for the store where the client names no time \
             of its own.",
        ),
    broker("remote.log.index.file.cache.total.size.bytes", Long)
        .default("1073741824")
        .at_least(1)
        .low()
        .cluster_wide()
        .ignored(reason::TIER_INDEXES),
    broker("remote.log.index.file.cache.ttl.ms", Long)
        .default("900000")
        .at_least(-1)
        .low()
        .internal()
        .ignored(reason::TIER_INDEXES),
    broker("remote.log.manager.copier.thread.pool.size", Int)
        .default("10")
        .at_least(1)
        .cluster_wide()
        .used("Partitions that are copied to the store at once."),
    broker("remote.log.manager.copy.max.bytes.per.second", Long)
        .default("9223372036854775807")
        .at_least(1)
        .cluster_wide()
        .used("Most bytes that are copied to the store in a second."),
    broker("remote.log.manager.copy.quota.window.num", Int)
        .default("11")
        .at_least(1)
        .used("Windows over which that is measured, the current one included."),
    broker("remote.log.manager.copy.quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .used("Length of each of them."),
    broker("remote.log.manager.expiration.thread.pool.size", Int)
        .default("10")
        .at_least(1)
        .cluster_wide()
        .used("Partitions whose objects are deleted at once."),
    broker("remote.log.manager.fetch.max.bytes.per.second", Long)
        .default("9223372036854775807")
        .at_least(1)
        .cluster_wide()
        .used("Most bytes that are read from the store in a second."),
    broker("remote.log.manager.fetch.quota.window.num", Int)
        .default("11")
        .at_least(1)
        .used("Windows over which that is measured, the current one included."),
    broker("remote.log.manager.fetch.quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .used("Length of each of them."),
    broker("remote.log.manager.follower.thread.pool.size", Int)
        .default("2")
        .at_least(1)
        .cluster_wide()
        .ignored(reason::TIER_FOLLOWERS),
    broker("remote.log.manager.task.interval.ms", Long)
        .default("30000")
        .at_least(1)
        .low()
        .used("How often it is looked for what is to be copied or deleted."),
    broker("remote.log.manager.task.retry.backoff.max.ms", Long)
        .default("30000")
        .at_least(1)
        .low()
        .internal()
        .used("Longest pause after a failure of the store."),
    broker("remote.log.manager.task.retry.backoff.ms", Long)
        .default("500")
        .at_least(1)
        .low()
        .internal()
        .used("First pause after a failure of the store; it doubles with each."),
    broker("remote.log.manager.task.retry.jitter", Double)
        .default("0.2")
        .fraction_up_to_half()
        .low()
        .internal()
        .used("Share by which such a pause may be longer or shorter."),
    broker("remote.log.manager.thread.pool.size", Int)
        .default("2")
        .at_least(1)
        .ignored(reason::TIER_FOLLOWERS),
    broker("remote.log.metadata.custom.metadata.max.bytes", Int)
        .default("128")
        .at_least(0)
        .low()
        .ignored(reason::TIER_METADATA),
    broker("remote.log.metadata.manager.class.name", String)
        .default(METADATA_MANAGER)
        .non_empty()
        .ignored(reason::TIER_METADATA_CLASS),
    broker("remote.log.metadata.manager.class.path", String).ignored(reason::TIER_METADATA),
    broker("remote.log.metadata.manager.impl.prefix", String)
        .default("rlmm.config.")
        .non_empty()
        .ignored(reason::TIER_METADATA),
    broker("remote.log.metadata.manager.listener.name", String)
        .non_empty()
        .ignored(reason::TIER_METADATA),
    broker("remote.log.reader.max.pending.tasks", Int)
        .default("100")
        .at_least(1)
        .used("Reads that may wait for their turn at the store; more are refused."),
    broker("remote.log.reader.threads", Int)
        .default("10")
        .at_least(1)
        .cluster_wide()
        .used("Reads of the store at once."),
    broker("remote.log.storage.manager.class.name", String)
        .non_empty()
        .ignored(reason::TIER_PLUGIN_CLASS),
    broker("remote.log.storage.manager.class.path", String).ignored(reason::TIER_PLUGIN),
    broker("remote.log.storage.manager.impl.prefix", String)
        .default("rsm.config.")
        .non_empty()
        .ignored(reason::TIER_PLUGIN_PREFIX),
    broker("remote.log.storage.system.enable", Boolean).default("false").used(
        "Whether topics may have a second tier in an object store, which \
             `ottla.remote.store` names.",
    ),
];
