//! Authorization test cases (rows) for the topic APIs.

use serde_json::{Value, json};

use super::{NEW_TOPICS, create_new_topics, offsets};
use crate::batch::Batch;
use crate::scenario::authorization::acl::Access;
use crate::scenario::authorization::acl::Operation::{
    Alter, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use crate::scenario::authorization::acl::Resource::{Cluster, Topic, TransactionalId};
use crate::scenario::authorization::{RequestContext, Row, TOPICS};

pub(super) const ROWS: &[Row] = &[
    Row::new("Produce", "", &[Access(Write, Topic)], |at| produce(at, 0))
        .with_follow_up(|_| offsets(-1)),
    Row::new(
        "Produce",
        "transactional",
        &[Access(Write, TransactionalId), Access(Write, Topic)],
        |at| produce(at, 0x10),
    )
    .since(3)
    .with_follow_up(|_| offsets(-1)),
    Row::new("Fetch", "", &[Access(Read, Topic)], fetch),
    Row::new("Fetch", "as-a-broker", &[Access(ClusterAction, Cluster)], |at| {
        let mut body = fetch(at);
        body["ReplicaId"] = 77.into();
        body
    })
    .up_to(14),
    Row::new("ListOffsets", "", &[Access(Describe, Topic)], |at| {
        let partitions = json!({"Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]});
        json!({"ReplicaId": -1, "Topics": at.topics("Name", i16::MAX, &partitions), "TimeoutMs": 1000})
    }),
    Row::new("Metadata", "", &[Access(Describe, Topic)], |at| {
        metadata(at, at.topics("Name", i16::MAX, &json!({})), false)
    })
    .since(4),
    Row::new("Metadata", "by-id", &[Access(Describe, Topic)], |at| {
        metadata(at, at.topics("Name", 0, &json!({"Name": null})), false)
    })
    .since(12),
    Row::new("Metadata", "of-all", &[Access(Describe, Topic)], |at| {
        metadata(at, if at.version == 0 { json!([]) } else { Value::Null }, false)
    }),
    Row::new("Metadata", "creating", &[Access(Describe, Topic), Access(Create, Topic)], |at| {
        metadata(at, new_topics(at), true)
    })
    .with_follow_up(NEW_TOPICS),
    Row::new(
        "Metadata",
        "creating-anywhere",
        &[Access(Describe, Topic), Access(Create, Cluster)],
        |at| metadata(at, new_topics(at), true),
    )
    .since(12)
    .with_follow_up(NEW_TOPICS),
    Row::new("CreateTopics", "", &[Access(Create, Topic), Access(DescribeConfigs, Topic)], create)
        .with_follow_up(NEW_TOPICS),
    Row::new("CreateTopics", "anywhere", &[Access(Create, Cluster)], create)
        .since(6)
        .with_follow_up(NEW_TOPICS),
    Row::new("DeleteTopics", "", &[Access(Delete, Topic)], delete)
        .with_setup(create_new_topics)
        .with_follow_up(NEW_TOPICS),
    Row::new("DeleteTopics", "anywhere", &[Access(Delete, Cluster)], delete)
        .since(5)
        .with_setup(create_new_topics)
        .with_follow_up(NEW_TOPICS),
    // Skips topic "open", which other rows need.
    Row::new("DeleteTopics", "by-id", &[Access(Delete, Topic)], |at| {
        let asked =
            TOPICS.iter().skip(1).map(|name| json!({"Name": null, "TopicId": at.ids[name]}));
        json!({"Topics": asked.collect::<Vec<_>>(), "TimeoutMs": 9000})
    })
    .since(6),
    Row::new("CreatePartitions", "", &[Access(Alter, Topic)], |at| {
        let more = |name: &str| json!({"Name": name, "Count": 2, "Assignments": null});
        let topics: Vec<Value> = at
            .new_names()
            .iter()
            .map(String::as_str)
            .chain(["open-absent", "closed-absent"])
            .map(more)
            .collect();
        json!({"Topics": topics, "TimeoutMs": 9000, "ValidateOnly": false})
    })
    .with_setup(create_new_topics)
    .with_follow_up(NEW_TOPICS),
    Row::new("DescribeTopicPartitions", "", &[Access(Describe, Topic)], |_| {
        let topics: Vec<Value> = TOPICS.iter().map(|name| json!({"Name": name})).collect();
        json!({"Topics": topics})
    }),
    Row::new(
        "DescribeTopicPartitions",
        "of-all",
        &[Access(Describe, Topic)],
        |_| json!({"Topics": []}),
    ),
    Row::new("OffsetForLeaderEpoch", "", &[Access(Describe, Topic)], epochs),
    Row::new("OffsetForLeaderEpoch", "as-a-broker", &[Access(ClusterAction, Cluster)], epochs),
    Row::new("DescribeProducers", "", &[Access(Read, Topic)], |at| {
        let partitions = json!({"PartitionIndexes": [0]});
        json!({"Topics": at.topics("Name", i16::MAX, &partitions)})
    }),
    Row::new("DeleteRecords", "", &[Access(Delete, Topic)], |at| {
        let partitions = json!({"Partitions": [{"PartitionIndex": 0, "Offset": 1}]});
        json!({"Topics": at.topics("Name", i16::MAX, &partitions), "TimeoutMs": 9000})
    })
    .with_follow_up(|_| offsets(-2)),
];

fn produce(ctx: &RequestContext<'_>, attributes: i16) -> Value {
    let batch = Batch::new(1).with(|batch| {
        if attributes != 0 {
            (batch.attributes, batch.producer) = (attributes, (987_654, 0, 0));
        }
    });
    let partitions = json!({"PartitionData": [{"Index": 0, "Records": batch.hex()}]});
    let id = if attributes == 0 { Value::Null } else { "open".into() };
    json!({"TransactionalId": id, "Acks": -1, "TimeoutMs": 9000,
        "TopicData": ctx.topics("Name", 13, &partitions)})
}

fn fetch(ctx: &RequestContext<'_>) -> Value {
    let partition = json!({"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1 << 20});
    let topics = ctx.topics("Topic", 13, &json!({"Partitions": [partition]}));
    json!({"MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 1 << 20, "SessionEpoch": -1, "Topics": topics})
}

fn metadata(ctx: &RequestContext<'_>, topics: Value, create: bool) -> Value {
    let mut body = json!({"Topics": topics, "IncludeTopicAuthorizedOperations": true,
        "IncludeClusterAuthorizedOperations": true});
    if ctx.version >= 4 {
        body["AllowAutoTopicCreation"] = create.into();
    }
    body
}

fn new_topics(ctx: &RequestContext<'_>) -> Value {
    ctx.new_names().iter().map(|name| json!({"Name": name})).collect()
}

fn create(ctx: &RequestContext<'_>) -> Value {
    let new = |name: &String| json!({"Name": name, "NumPartitions": 1, "ReplicationFactor": 1});
    let topics: Vec<Value> = ctx.new_names().iter().map(new).collect();
    json!({"Topics": topics, "timeoutMs": 9000})
}

fn delete(ctx: &RequestContext<'_>) -> Value {
    let mut names = ctx.new_names().to_vec();
    names.extend(["open-absent", "closed-absent"].map(ToOwned::to_owned));
    let topics: Vec<Value> = names.iter().map(|name| json!({"Name": name})).collect();
    json!({"Topics": topics, "TopicNames": names, "TimeoutMs": 9000})
}

fn epochs(ctx: &RequestContext<'_>) -> Value {
    let partitions = json!({"Partitions": [{"Partition": 0, "LeaderEpoch": 0}]});
    json!({"ReplicaId": -1, "Topics": ctx.topics("Topic", i16::MAX, &partitions)})
}
