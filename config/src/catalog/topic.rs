//! Topic config keys, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, topic};
use crate::value::Kind::{Boolean, Double, Int, List, Long, String};

pub(super) const KEYS: &[ConfigKey] = &[
    topic("cleanup.policy", List).default("delete").each_of(&["compact", "delete"]).used(
        "Cleanup policy for old segments: `delete`, `compact` or both; empty keeps all \
             segments.",
    ),
    topic("compression.gzip.level", Int)
        .default("-1")
        .gzip_level()
        .used("Compression level used when the broker compresses with gzip."),
    topic("compression.lz4.level", Int)
        .default("9")
        .between(1, 17)
        .used("Compression level used when the broker compresses with lz4."),
    topic("compression.type", String)
        .default("producer")
        .one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])
        .used("Compression codec of stored batches; `producer` keeps the producer's codec."),
    topic("compression.zstd.level", Int)
        .default("3")
        .between(-131_072, 22)
        .used("Compression level used when the broker compresses with zstd."),
    topic("delete.retention.ms", Long)
        .default("86400000")
        .at_least(0)
        .used("How long tombstones are retained in a compacted topic."),
    topic("errors.deadletterqueue.group.enable", Boolean)
        .default("false")
        .used("Whether share groups may use this topic as a dead letter queue (DLQ)."),
    topic("file.delete.delay.ms", Long)
        .default("60000")
        .at_least(0)
        .used("Delay before the files of a deleted segment or topic are removed from disk."),
    topic("flush.messages", Long).default("9223372036854775807").at_least(1).used(
        "Number of records after which a partition is flushed to disk (fsync); only matters \
         with `ottla.durability=page-cache`.",
    ),
    topic("flush.ms", Long).default("9223372036854775807").at_least(0).used(
        "Maximum time until a record is flushed to disk (fsync); only matters with \
         `ottla.durability=page-cache`.",
    ),
    topic("follower.replication.throttled.replicas", List).default("").throttled_replicas().used(
        "Replicas to which `follower.replication.throttled.rate` applies while they catch up.",
    ),
    topic("index.interval.bytes", Int)
        .default("4096")
        .at_least(0)
        .used("Number of log bytes between two offset index entries."),
    topic("internal.segment.bytes", Int)
        .internal()
        .used("Segment size without the lower bound of `segment.bytes`, for tests."),
    topic("leader.replication.throttled.replicas", List).default("").throttled_replicas().used(
        "Replicas to which `leader.replication.throttled.rate` applies while their followers \
         catch up.",
    ),
    topic("local.retention.bytes", Long).default("-2").at_least(-2).used(
        "With tiered storage, the retention size per partition on local disk; -2 uses \
         `retention.bytes`.",
    ),
    topic("local.retention.ms", Long).default("-2").at_least(-2).used(
        "With tiered storage, the retention time on local disk for records that have been \
         uploaded; -2 uses `retention.ms`.",
    ),
    topic("max.compaction.lag.ms", Long)
        .default("9223372036854775807")
        .at_least(1)
        .used("A record older than this makes its log eligible for compaction."),
    topic("max.decompressed.message.bytes", Int)
        .default("2147483639")
        .between(1, 2_147_483_639)
        .used("Maximum decompressed size of a record in a producer's compressed batch."),
    topic("max.message.bytes", Int)
        .default("1048588")
        .at_least(0)
        .used("Maximum message (record batch) size that this topic accepts."),
    topic("message.timestamp.after.max.ms", Long)
        .default("3600000")
        .at_least(0)
        .used("How far in the future a record's timestamp may be."),
    topic("message.timestamp.before.max.ms", Long)
        .default("9223372036854775807")
        .at_least(0)
        .used("How far in the past a record's timestamp may be."),
    topic("message.timestamp.type", String)
        .default("CreateTime")
        .one_of(&["CreateTime", "LogAppendTime"])
        .used(
            "Whether record timestamps are set by the producer (`CreateTime`) or the broker \
             (`LogAppendTime`).",
        ),
    topic("min.cleanable.dirty.ratio", Double)
        .default("0.5")
        .between(0, 1)
        .used("Minimum uncompacted (dirty) fraction that makes a log eligible for compaction."),
    topic("min.compaction.lag.ms", Long)
        .default("0")
        .at_least(0)
        .used("A record younger than this is not compacted."),
    topic("min.insync.replicas", Int).default("1").at_least(1).used(
        "Minimum number of in-sync replicas (ISR) that must have an acks=all write before \
             it is acknowledged.",
    ),
    topic("preallocate", Boolean).default("false").ignored(reason::PREALLOCATE),
    topic("remote.copy.lag.bytes", Long).default("-1").at_least(-1).used(
        "A closed segment is uploaded to tiered storage once this many bytes follow it; 0 \
         uploads immediately, -1 uses `local.retention.bytes`.",
    ),
    topic("remote.copy.lag.ms", Long).default("0").at_least(-1).used(
        "A closed segment is uploaded to tiered storage once its newest record is this old; 0 \
         uploads immediately, -1 uses `local.retention.ms`.",
    ),
    topic("remote.log.copy.disable", Boolean)
        .default("false")
        .used("Stops uploads to tiered storage; records already uploaded remain readable."),
    topic("remote.log.delete.on.disable", Boolean).default("false").used(
        "Whether records in tiered storage are deleted when `remote.storage.enable` is set to \
         false; it must be true for that change.",
    ),
    topic("remote.storage.enable", Boolean).default("false").used(
        "Enables tiered storage for this topic: closed segments are uploaded to the object \
         store, so they can be deleted from local disks.",
    ),
    topic("retention.bytes", Long)
        .default("-1")
        .used("Retention size per partition; -1 means no limit."),
    topic("retention.ms", Long).default("604800000").at_least(-1).used(
        "Retention time: how long records are kept; -1 means no limit. Only whole segments are \
         deleted, so records can stay up to about `segment.ms` longer.",
    ),
    topic("segment.bytes", Int)
        .default("1073741824")
        .at_least(1_048_576)
        .used("Segment size at which a new segment is rolled."),
    topic("segment.index.bytes", Int)
        .default("10485760")
        .at_least(4)
        .used("Maximum size of a segment's offset index."),
    topic("segment.jitter.ms", Long).default("0").at_least(0).used(
        "Maximum random jitter subtracted from `segment.ms`, so that partitions do not all \
             roll at once.",
    ),
    topic("segment.ms", Long)
        .default("604800000")
        .at_least(1)
        .used("Maximum span of record timestamps in a segment before a new segment is rolled."),
    topic("unclean.leader.election.enable", Boolean)
        .default("false")
        .ignored(reason::UNCLEAN_ELECTION),
];
