//! The broker keys and topic keys of Iceberg tables, each sorted by name.
//!
//! Apache Kafka has none of them, so DescribeConfigs lists the topic keys only for a topic that sets them.

use crate::key::{ConfigKey, broker, topic};
use crate::value::Kind::{Boolean, Long, String};

pub(super) const BROKER_KEYS: &[ConfigKey] = &[
    broker("ottla.iceberg.allow.unencrypted", Boolean).default("false").used(
        "Allows tables although tiered storage encrypts segments. Ottla does not encrypt tables.",
    ),
    broker("ottla.iceberg.memory.bytes", Long).default("268435456").at_least(64 << 20).used(
        "Memory for converting records and merging files, for all tables together. If unset, \
         at most 10% of `ottla.memory.bytes`.",
    ),
    broker("ottla.iceberg.namespace", String)
        .default("kafka")
        .used("The catalog's namespace for all tables."),
    broker("ottla.iceberg.snapshot.retention.ms", Long).default("21600000").at_least(1000).used(
        "How long a table's old snapshots and their files are kept. A query must end within this \
         time.",
    ),
    broker("ottla.iceberg.store", String).default("").used(
        "Object store for tables, written like `ottla.remote.store`, with credentials from the \
         environment. Empty uses the store of tiered storage, if that is enabled.",
    ),
    broker("ottla.iceberg.store.create", Boolean).default("false").used(
        "Creates a missing `file:///` directory of `ottla.iceberg.store` for the first table, \
         even under an empty mount point. No other cluster may use it. `ottla dev` sets this.",
    ),
];

pub(super) const TOPIC_KEYS: &[ConfigKey] = &[
    topic("ottla.iceberg.column.types", String).default("").internal().used(
        "The types of top-level fields, as `FIELD:TYPE`, separated by commas: `boolean`, `long`, \
         `double`, `decimal(DIGITS, SCALE)`, `string`, `date`, `timestamp` or `timestamptz`. \
         A timestamp may name the unit of its numbers: `timestamptz(s)`, or `ms`, `us` or `ns`.",
    ),
    topic("ottla.iceberg.lag.ms", Long)
        .default("60000")
        .at_least(100)
        .internal()
        .used("How soon a committed record is in the table. A shorter time writes more files."),
    topic("ottla.iceberg.mode", String)
        .default("off")
        .one_of(&["off", "raw", "json", "schema"])
        .internal()
        .used(
            "Keeps an Iceberg table of the topic, with values as bytes (`raw`), or with columns \
             from JSON fields (`json`) or from the registry's schemas (`schema`).",
        ),
    topic("ottla.iceberg.partition.by", String).default("day(_kafka_timestamp)").internal().used(
        "`none`, or up to four of `COLUMN`, `year(COLUMN)`, `month(COLUMN)`, `day(COLUMN)`, \
         `hour(COLUMN)` and `bucket(N, COLUMN)`, separated by commas.",
    ),
    topic("ottla.iceberg.retention.ms", Long)
        .default("-1")
        .at_least(-1)
        .internal()
        .used("Drops the table's files whose records are all older than this; -1 keeps them."),
    topic("ottla.iceberg.table.name", String).default("").internal().used(
        "Up to 200 of the characters a-z, 0-9 and `_`. Empty uses the topic's name in lower case, \
         with `_` for other characters.",
    ),
];
