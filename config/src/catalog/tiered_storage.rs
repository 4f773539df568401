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
            "Whether a new replica copies only the records that are not yet in tiered storage, \
             instead of the whole local log.",
        ),
    broker("remote.fetch.max.wait.ms", Int).default("500").at_least(1).cluster_wide().used(
        "How long a fetch waits for the object store before it returns without records; the \
         read continues for the next fetch.",
    ),
    broker("remote.list.offsets.request.timeout.ms", Long)
        .default("30000")
        .at_least(1)
        .cluster_wide()
        .used(
            "Timeout of a ListOffsets timestamp lookup in tiered storage, if the request sets \
             none.",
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
        .used("Maximum number of partitions that upload to tiered storage concurrently."),
    broker("remote.log.manager.copy.max.bytes.per.second", Long)
        .default("9223372036854775807")
        .at_least(1)
        .cluster_wide()
        .used("Maximum bytes per second uploaded to tiered storage."),
    broker("remote.log.manager.copy.quota.window.num", Int).default("11").at_least(1).used(
        "Number of sample windows for the tiered storage upload quota, including the current \
             one.",
    ),
    broker("remote.log.manager.copy.quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .used("Length of each sample window for the tiered storage upload quota."),
    broker("remote.log.manager.expiration.thread.pool.size", Int)
        .default("10")
        .at_least(1)
        .cluster_wide()
        .used("Maximum number of partitions that delete from tiered storage concurrently."),
    broker("remote.log.manager.fetch.max.bytes.per.second", Long)
        .default("9223372036854775807")
        .at_least(1)
        .cluster_wide()
        .used("Maximum bytes per second read from tiered storage."),
    broker("remote.log.manager.fetch.quota.window.num", Int).default("11").at_least(1).used(
        "Number of sample windows for the tiered storage read quota, including the current \
             one.",
    ),
    broker("remote.log.manager.fetch.quota.window.size.seconds", Int)
        .default("1")
        .at_least(1)
        .used("Length of each sample window for the tiered storage read quota."),
    broker("remote.log.manager.follower.thread.pool.size", Int)
        .default("2")
        .at_least(1)
        .cluster_wide()
        .ignored(reason::TIER_FOLLOWERS),
    broker("remote.log.manager.task.interval.ms", Long)
        .default("30000")
        .at_least(1)
        .low()
        .used("Interval between checks for segments to upload to or delete from tiered storage."),
    broker("remote.log.manager.task.retry.backoff.max.ms", Long)
        .default("30000")
        .at_least(1)
        .low()
        .internal()
        .used("Maximum retry backoff after an object store failure."),
    broker("remote.log.manager.task.retry.backoff.ms", Long)
        .default("500")
        .at_least(1)
        .low()
        .internal()
        .used("Initial retry backoff after an object store failure; it doubles with each failure."),
    broker("remote.log.manager.task.retry.jitter", Double)
        .default("0.2")
        .fraction_up_to_half()
        .low()
        .internal()
        .used("Fraction by which the object store retry backoff varies at random."),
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
        .ignored(reason::TIER_READ_QUEUE),
    broker("remote.log.reader.threads", Int)
        .default("10")
        .at_least(1)
        .cluster_wide()
        .used("Maximum number of concurrent reads from tiered storage."),
    broker("remote.log.storage.manager.class.name", String)
        .non_empty()
        .ignored(reason::TIER_PLUGIN_CLASS),
    broker("remote.log.storage.manager.class.path", String).ignored(reason::TIER_PLUGIN),
    broker("remote.log.storage.manager.impl.prefix", String)
        .default("rsm.config.")
        .non_empty()
        .ignored(reason::TIER_PLUGIN_PREFIX),
    broker("remote.log.storage.system.enable", Boolean).default("false").used(
        "Enables tiered storage, so that topics can use the object store set in \
         `ottla.remote.store`.",
    ),
];
