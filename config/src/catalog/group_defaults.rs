//! Broker-wide defaults for the share group settings that Apache Kafka has only per group.
//!
//! They are named like Kafka's other group defaults: `group.` followed by the group key. DescribeConfigs
//! lists them only when they are set, so an unconfigured broker responds as Kafka does.

use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("group.errors.deadletterqueue.copy.record.enable", Boolean)
        .default("false")
        .internal()
        .cluster_wide()
        .used(
            "Whether dead letter queue (DLQ) records include the original key, value and headers.",
        ),
    broker("group.errors.deadletterqueue.topic.name", String)
        .default("")
        .internal()
        .cluster_wide()
        .used("Default dead letter queue (DLQ) topic of share groups; empty means none."),
    broker("group.share.auto.offset.reset", String)
        .default("latest")
        .offset_reset()
        .internal()
        .cluster_wide()
        .used("Where a share group starts in a topic that it has not read."),
    broker("group.share.isolation.level", String)
        .default("read_uncommitted")
        .one_of(&["read_committed", "read_uncommitted"])
        .internal()
        .cluster_wide()
        .used("Whether share groups receive records of open and aborted transactions."),
    broker("group.share.renew.acknowledge.enable", Boolean)
        .default("true")
        .internal()
        .cluster_wide()
        .used("Whether members of share groups may renew the lock on a record."),
];

/// The key of this name, if it is one of these defaults.
pub(crate) fn ottla_group_default(name: &str) -> Option<&'static ConfigKey> {
    KEYS.iter().find(|key| key.name == name)
}
