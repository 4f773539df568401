//! Authorization test cases (rows) for the config APIs, on topics, groups and brokers.

use serde_json::{Value, json};

use super::FollowUp;
use crate::scenario::authorization::acl::Access;
use crate::scenario::authorization::acl::Operation::{AlterConfigs, DescribeConfigs};
use crate::scenario::authorization::acl::Resource::{Cluster, Group, Topic};
use crate::scenario::authorization::{RequestContext, Row, TOPICS};

/// Kafka's config resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

pub(super) const ROWS: &[Row] = &[
    Row::new("DescribeConfigs", "of-topics", &[Access(DescribeConfigs, Topic)], |_| {
        describe(TOPIC, &TOPICS, "retention.ms")
    }),
    Row::new("DescribeConfigs", "of-brokers", &[Access(DescribeConfigs, Cluster)], |_| {
        describe(BROKER, &["0", ""], "message.max.bytes")
    }),
    Row::new("DescribeConfigs", "of-loggers", &[Access(DescribeConfigs, Cluster)], |_| {
        describe(LOGGER, &["0"], "absent")
    }),
    Row::new("DescribeConfigs", "of-groups", &[Access(DescribeConfigs, Group)], |_| {
        describe(GROUP, &["open", "closed"], "consumer.session.timeout.ms")
    }),
    Row::new("DescribeConfigs", "of-client-metrics", &[Access(DescribeConfigs, Cluster)], |_| {
        describe(CLIENT_METRICS, &["x"], "interval.ms")
    }),
    Row::new("AlterConfigs", "of-topics", &[Access(AlterConfigs, Topic)], |at| {
        alter(at, TOPIC, &TOPICS, "retention.ms")
    })
    .with_follow_up(TOPIC_CONFIGS),
    Row::new("AlterConfigs", "of-brokers", &[Access(AlterConfigs, Cluster)], |at| {
        alter(at, BROKER, &[""], "message.max.bytes")
    })
    .with_follow_up(BROKER_CONFIGS),
    Row::new("IncrementalAlterConfigs", "of-topics", &[Access(AlterConfigs, Topic)], |at| {
        alter(at, TOPIC, &TOPICS, "retention.ms")
    })
    .with_follow_up(TOPIC_CONFIGS),
    Row::new("IncrementalAlterConfigs", "of-brokers", &[Access(AlterConfigs, Cluster)], |at| {
        alter(at, BROKER, &[""], "message.max.bytes")
    })
    .with_follow_up(BROKER_CONFIGS),
    Row::new("IncrementalAlterConfigs", "of-groups", &[Access(AlterConfigs, Group)], |at| {
        alter(at, GROUP, &["open", "closed"], "consumer.session.timeout.ms")
    })
    .with_follow_up(|_| {
        ("DescribeConfigs", 4, describe(GROUP, &["open", "closed"], "consumer.session.timeout.ms"))
    }),
    Row::new(
        "IncrementalAlterConfigs",
        "of-client-metrics",
        &[Access(AlterConfigs, Cluster)],
        |at| alter(at, CLIENT_METRICS, &["x"], "interval.ms"),
    )
    .with_follow_up(|_| ("DescribeConfigs", 4, describe(CLIENT_METRICS, &["x"], "interval.ms"))),
    Row::new("ListConfigResources", "", &[Access(DescribeConfigs, Cluster)], |at| {
        // Without types v1 lists everything, each user's topics among them.
        if at.version == 0 { json!({}) } else { json!({"ResourceTypes": [BROKER, CLIENT_METRICS]}) }
    }),
];

const TOPIC_CONFIGS: FollowUp =
    |_| ("DescribeConfigs", 4, describe(TOPIC, &TOPICS, "retention.ms"));
const BROKER_CONFIGS: FollowUp =
    |_| ("DescribeConfigs", 4, describe(BROKER, &[""], "message.max.bytes"));

fn describe(kind: i8, names: &[&str], key: &str) -> Value {
    let resource = |name: &&str| json!({"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": [key]});
    json!({"Resources": names.iter().map(resource).collect::<Vec<_>>()})
}

/// Sets `key` to a value that no other request of the row uses.
fn alter(ctx: &RequestContext<'_>, kind: i8, names: &[&str], key: &str) -> Value {
    const VALID_FOR_ALL: i64 = 45_000;
    const BYTES: i64 = 1 << 20;
    let value = ctx.number + if kind == BROKER { BYTES } else { VALID_FOR_ALL };
    let config = json!({"Name": key, "Value": value.to_string()});
    let resource =
        |name: &&str| json!({"ResourceType": kind, "ResourceName": name, "Configs": [config]});
    json!({"Resources": names.iter().map(resource).collect::<Vec<_>>(), "ValidateOnly": false})
}
