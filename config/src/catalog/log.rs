//! Broker config keys for log storage and topic defaults, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Double, Int, List, Long, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("compression.gzip.level", Int)
        .default("-1")
        .gzip_level()
        .cluster_wide()
        .used("Compression level used when the broker compresses with gzip."),
    broker("compression.lz4.level", Int)
        .default("9")
        .between(1, 17)
        .cluster_wide()
        .used("Compression level used when the broker compresses with lz4."),
    broker("compression.type", String)
        .default("producer")
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .high()
        .cluster_wide()
        .used("Compression codec of stored batches; `producer` keeps the producer's codec."),
    broker("compression.zstd.level", Int)
        .default("3")
        .between(-131_072, 22)
        .cluster_wide()
        .used("Compression level used when the broker compresses with zstd."),
    broker("cordoned.log.dirs", List)
        .default("")
        .distinct()
        .per_broker()
        .used("Log directories that get no new replicas, or `*` for all of them."),
    broker("log.cleaner.backoff.ms", Long)
        .default("15000")
        .at_least(0)
        .cluster_wide()
        .used("How long the log cleaner sleeps when no log needs compaction."),
    broker("log.cleaner.dedupe.buffer.size", Long)
        .default("134217728")
        .cluster_wide()
        .used("Memory for compaction's key maps. If unset, at most 25% of `ottla.memory.bytes`."),
    broker("log.cleaner.delete.retention.ms", Long)
        .default("86400000")
        .at_least(0)
        .cluster_wide()
        .used("How long tombstones are retained in a compacted topic."),
    broker("log.cleaner.enable", Boolean)
        .default("true")
        .used("Enables the log cleaner; without it no topic is compacted."),
    broker("log.cleaner.io.buffer.load.factor", Double)
        .default("0.9")
        .cluster_wide()
        .ignored(reason::CLEANER_BUFFERS),
    broker("log.cleaner.io.buffer.size", Int)
        .default("524288")
        .at_least(0)
        .cluster_wide()
        .ignored(reason::CLEANER_BUFFERS),
    broker("log.cleaner.io.max.bytes.per.second", Double)
        .default("1.7976931348623157E308")
        .cluster_wide()
        .used("Maximum bytes per second that log compaction reads and writes."),
    broker("log.cleaner.max.compaction.lag.ms", Long)
        .default("9223372036854775807")
        .at_least(1)
        .cluster_wide()
        .used("A record older than this makes its log eligible for compaction."),
    broker("log.cleaner.min.cleanable.ratio", Double)
        .default("0.5")
        .between(0, 1)
        .cluster_wide()
        .used("Minimum uncompacted (dirty) fraction that makes a log eligible for compaction."),
    broker("log.cleaner.min.compaction.lag.ms", Long)
        .default("0")
        .at_least(0)
        .cluster_wide()
        .used("A record younger than this is not compacted."),
    broker("log.cleaner.threads", Int).default("1").at_least(0).cluster_wide().used(
        "How many logs are compacted at once; 0 counts as 1. They share the cleaner's memory and \
         I/O rate. If unset, Ottla uses one thread for every four cores, from 1 to 8.",
    ),
    broker("log.cleanup.policy", List)
        .default("delete")
        .each_of(&["compact", "delete"])
        .cluster_wide()
        .used(
            "Cleanup policy for old segments: `delete`, `compact` or both; empty keeps all \
             segments.",
        ),
    broker("log.dir", List)
        .default("./data")
        .distinct()
        .high()
        .used("Data directory for partition logs, used if `log.dirs` is unset."),
    broker("log.dir.failure.timeout.ms", Long)
        .default("30000")
        .at_least(1)
        .low()
        .ignored(reason::LOG_DIR_HANDLING),
    broker("log.dirs", List)
        .distinct()
        .high()
        .used("Comma-separated data directories for partition logs."),
    broker("log.flush.interval.messages", Long)
        .default("9223372036854775807")
        .at_least(1)
        .high()
        .cluster_wide()
        .used(
            "Number of records after which a partition is flushed to disk (fsync); only matters \
             with `ottla.durability=page-cache`.",
        ),
    broker("log.flush.interval.ms", Long).high().cluster_wide().used(
        "Maximum time until a record is flushed to disk (fsync); only matters with \
         `ottla.durability=page-cache`.",
    ),
    broker("log.flush.offset.checkpoint.interval.ms", Int)
        .default("60000")
        .at_least(0)
        .high()
        .used("Interval between checkpoints of the log recovery points."),
    broker("log.flush.scheduler.interval.ms", Long)
        .default("9223372036854775807")
        .high()
        .used("Default of `log.flush.interval.ms`."),
    broker("log.flush.start.offset.checkpoint.interval.ms", Int)
        .default("60000")
        .at_least(0)
        .high()
        .used("Interval between checkpoints of the log start offsets."),
    broker("log.index.interval.bytes", Int)
        .default("4096")
        .at_least(0)
        .cluster_wide()
        .used("Number of log bytes between two offset index entries."),
    broker("log.index.size.max.bytes", Int)
        .default("10485760")
        .at_least(4)
        .cluster_wide()
        .used("Maximum size of a segment's offset index."),
    broker("log.initial.task.delay.ms", Long)
        .default("30000")
        .at_least(0)
        .low()
        .internal()
        .used("Delay between startup and the first retention check."),
    broker("log.local.retention.bytes", Long).default("-2").at_least(-2).cluster_wide().used(
        "With tiered storage, the retention size per partition on local disk; -2 uses \
             `log.retention.bytes`.",
    ),
    broker("log.local.retention.ms", Long).default("-2").at_least(-2).cluster_wide().used(
        "With tiered storage, the retention time on local disk for records that have been \
             uploaded; -2 uses `log.retention.ms`.",
    ),
    broker("log.message.timestamp.after.max.ms", Long)
        .default("3600000")
        .at_least(0)
        .cluster_wide()
        .used("How far in the future a record's timestamp may be."),
    broker("log.message.timestamp.before.max.ms", Long)
        .default("9223372036854775807")
        .at_least(0)
        .cluster_wide()
        .used("How far in the past a record's timestamp may be."),
    broker("log.message.timestamp.type", String)
        .default("CreateTime")
        .one_of(&["CreateTime", "LogAppendTime"])
        .cluster_wide()
        .used(
            "Whether record timestamps are set by the producer (`CreateTime`) or the broker \
             (`LogAppendTime`).",
        ),
    broker("log.preallocate", Boolean).default("false").cluster_wide().ignored(reason::PREALLOCATE),
    broker("log.remote.copy.lag.bytes", Long).default("-1").at_least(-1).cluster_wide().used(
        "A closed segment is uploaded to tiered storage once this many bytes follow it; 0 \
             uploads immediately, -1 uses the local retention size.",
    ),
    broker("log.remote.copy.lag.ms", Long).default("0").at_least(-1).cluster_wide().used(
        "A closed segment is uploaded to tiered storage once its newest record is this old; \
             0 uploads immediately, -1 uses the local retention time.",
    ),
    broker("log.retention.bytes", Long)
        .default("-1")
        .high()
        .cluster_wide()
        .used("Retention size per partition; -1 means no limit."),
    broker("log.retention.check.interval.ms", Long)
        .default("300000")
        .at_least(1)
        .used("Interval between checks for segments that have exceeded retention."),
    broker("log.retention.hours", Int)
        .default("168")
        .high()
        .used("As `log.retention.ms`, in hours."),
    broker("log.retention.minutes", Int).high().used(
        "Retention time in minutes, used if `log.retention.ms` is unset; falls back to \
             `log.retention.hours`.",
    ),
    broker("log.retention.ms", Long).high().cluster_wide().used(
        "Retention time: how long records are kept; -1 means no limit. If unset, \
         `log.retention.minutes` is used.",
    ),
    broker("log.roll.hours", Int)
        .default("168")
        .at_least(1)
        .high()
        .used("As `log.roll.ms`, in hours."),
    broker("log.roll.jitter.hours", Int)
        .default("0")
        .at_least(0)
        .high()
        .used("As `log.roll.jitter.ms`, in hours."),
    broker("log.roll.jitter.ms", Long).high().cluster_wide().used(
        "Maximum random jitter subtracted from `log.roll.ms`, so that partitions do not all \
         roll at once. If unset, `log.roll.jitter.hours` is used.",
    ),
    broker("log.roll.ms", Long).high().cluster_wide().used(
        "Maximum span of record timestamps in a segment before a new segment is rolled. If \
             unset, `log.roll.hours` is used.",
    ),
    broker("log.segment.bytes", Int)
        .default("1073741824")
        .at_least(1_048_576)
        .high()
        .cluster_wide()
        .used("Segment size at which a new segment is rolled."),
    broker("log.segment.delete.delay.ms", Long)
        .default("60000")
        .at_least(0)
        .high()
        .cluster_wide()
        .used("Delay before the files of a deleted segment or topic are removed from disk."),
    broker("max.decompressed.message.bytes", Int)
        .default("2147483639")
        .between(1, 2_147_483_639)
        .cluster_wide()
        .used(
            "Maximum decompressed size of a record in a compressed batch, unless the topic \
             overrides it.",
        ),
    broker("message.max.bytes", Int)
        .default("1048588")
        .at_least(0)
        .high()
        .cluster_wide()
        .used("Maximum message (record batch) size, unless the topic sets `max.message.bytes`."),
    broker("min.insync.replicas", Int).default("1").at_least(1).high().cluster_wide().used(
        "Minimum number of in-sync replicas (ISR) that must have an acks=all write before \
             it is acknowledged.",
    ),
    broker("num.partitions", Int)
        .default("1")
        .at_least(1)
        .used("Default number of partitions for new topics."),
];
