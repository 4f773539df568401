//! Authorization test cases (rows) for the group and offset APIs.

use serde_json::{Value, json};

use super::committed;
use crate::scenario::authorization::acl::Access;
use crate::scenario::authorization::acl::Operation::{Delete, Describe, Read};
use crate::scenario::authorization::acl::Resource::{Cluster, Group, Topic, TransactionalId};
use crate::scenario::authorization::{NAMES, RequestContext, Row, commit};
use crate::scenario::wait_for_coordinator;

pub(super) const ROWS: &[Row] = &[
    Row::new("FindCoordinator", "of-groups", &[Access(Describe, Group)], |_| find_coordinator(0)),
    Row::new("FindCoordinator", "of-transactions", &[Access(Describe, TransactionalId)], |_| {
        find_coordinator(1)
    })
    .since(1),
    Row::new("JoinGroup", "", &[Access(Read, Group)], |at| {
        json!({"GroupId": at.new_names()[0], "SessionTimeoutMs": 300_000, "RebalanceTimeoutMs": 300_000,
            "MemberId": "", "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": "00"}]})
    })
    .with_setup(|s, at| wait_for_coordinator(s, &at.new_names()[0])),
    Row::new("Heartbeat", "", &[Access(Read, Group)], |_| {
        json!({"GroupId": "open", "GenerationId": 1, "MemberId": "nobody"})
    }),
    Row::new("SyncGroup", "", &[Access(Read, Group)], |_| {
        json!({"GroupId": "open", "GenerationId": 1, "MemberId": "nobody",
            "ProtocolType": "consumer", "ProtocolName": "range"})
    }),
    Row::new("LeaveGroup", "", &[Access(Read, Group)], |_| {
        json!({"GroupId": "open", "MemberId": "nobody", "Members": [{"MemberId": "nobody"}]})
    }),
    Row::new("DescribeGroups", "", &[Access(Describe, Group)], |_| {
        json!({"Groups": NAMES, "IncludeAuthorizedOperations": true})
    }),
    Row::new("ListGroups", "", &[Access(Describe, Group)], |_| json!({})),
    Row::new("ListGroups", "of-the-cluster", &[Access(Describe, Cluster)], |_| json!({})),
    Row::new(
        "ConsumerGroupHeartbeat",
        "",
        &[Access(Read, Group), Access(Describe, Topic)],
        |at| consumer_heartbeat(at, 0, &["open"]),
    )
    .with_setup(|s, at| wait_for_coordinator(s, &at.new_names()[0])),
    Row::new("ConsumerGroupDescribe", "", &[Access(Describe, Group), Access(Describe, Topic)], |at| {
        json!({"GroupIds": [at.new_names()[0], "open", "closed"], "IncludeAuthorizedOperations": true})
    })
    .with_setup(|s, at| {
        wait_for_coordinator(s, &at.new_names()[0])?;
        s.call_unrecorded("ConsumerGroupHeartbeat", 1, &consumer_heartbeat(at, 0, &["open"])).map(drop)
    }),
    Row::new(
        "StreamsGroupHeartbeat",
        "",
        &[Access(Read, Group), Access(Describe, Topic)],
        |at| streams_heartbeat(at, "open"),
    )
    .with_setup(|s, at| wait_for_coordinator(s, &at.new_names()[0])),
    Row::new("StreamsGroupDescribe", "", &[Access(Describe, Group), Access(Describe, Topic)], |at| {
        json!({"GroupIds": [at.new_names()[0], "open", "closed"], "IncludeAuthorizedOperations": true})
    })
    .with_setup(|s, at| {
        wait_for_coordinator(s, &at.new_names()[0])?;
        s.call_unrecorded("StreamsGroupHeartbeat", 1, &streams_heartbeat(at, "open")).map(drop)
    }),
    Row::new("StreamsGroupTopologyDescriptionUpdate", "", &[Access(Read, Group)], |_| {
        json!({"GroupId": "open", "MemberId": "m", "TopologyEpoch": 0,
            "TopologyDescription": {"Subtopologies": [], "GlobalStores": []}})
    }),
    Row::new("OffsetCommit", "", &[Access(Read, Group), Access(Read, Topic)], |at| {
        let partition =
            json!({"PartitionIndex": 0, "CommittedOffset": at.number, "CommittedMetadata": "m"});
        json!({"GroupId": "open", "Topics": at.topics("Name", 10, &json!({"Partitions": [partition]}))})
    })
    .with_follow_up(|_| committed(&NAMES)),
    Row::new("OffsetFetch", "", &[Access(Describe, Group), Access(Describe, Topic)], |at| {
        offset_fetch(at, at.topics("Name", 10, &json!({"PartitionIndexes": [0]})))
    }),
    Row::new("OffsetFetch", "of-all", &[Access(Describe, Group), Access(Describe, Topic)], |at| {
        offset_fetch(at, Value::Null)
    })
    .since(2),
    Row::new("OffsetDelete", "", &[Access(Delete, Group), Access(Read, Topic)], |at| {
        let partitions = json!({"Partitions": [{"PartitionIndex": 0}]});
        json!({"GroupId": "open", "Topics": at.topics("Name", i16::MAX, &partitions)})
    })
    .with_setup(|s, _| commit(s, "open", 1))
    .with_follow_up(|_| committed(&NAMES)),
    Row::new("DeleteGroups", "", &[Access(Delete, Group)], |at| {
        let [open, closed] = at.new_names();
        json!({"GroupsNames": [open, closed, "open-absent", "closed-absent"]})
    })
    .with_setup(|s, at| {
        at.new_names().iter().try_for_each(|group| {
            wait_for_coordinator(s, group)?;
            commit(s, group, 1)
        })
    })
    .with_follow_up(|at| committed(&at.new_names().each_ref().map(String::as_str))),
];

/// A heartbeat of a group's only member.
fn consumer_heartbeat(ctx: &RequestContext<'_>, epoch: i32, topics: &[&str]) -> Value {
    json!({"GroupId": ctx.new_names()[0], "MemberId": "m", "MemberEpoch": epoch, "RebalanceTimeoutMs": 300_000,
        "SubscribedTopicNames": topics, "TopicPartitions": []})
}

/// The first heartbeat of an application that reads one topic.
fn streams_heartbeat(ctx: &RequestContext<'_>, source: &str) -> Value {
    let subtopology = json!({"SubtopologyId": "0", "SourceTopics": [source], "SourceTopicRegex": [],
        "StateChangelogTopics": [], "RepartitionSinkTopics": [], "RepartitionSourceTopics": [],
        "CopartitionGroups": []});
    json!({"GroupId": ctx.new_names()[0], "MemberId": "m", "MemberEpoch": 0,
        "EndpointInformationEpoch": 0, "RebalanceTimeoutMs": 300_000, "ProcessId": "p",
        "Topology": {"Epoch": 0, "Subtopologies": [subtopology]},
        "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [], "ClientTags": []})
}

/// Up to v3 a request has a single key.
fn find_coordinator(kind: i8) -> Value {
    json!({"Key": "open", "KeyType": kind, "CoordinatorKeys": NAMES})
}

fn offset_fetch(ctx: &RequestContext<'_>, topics: Value) -> Value {
    if ctx.version < 8 {
        return json!({"GroupId": "open", "Topics": topics});
    }
    let entry = |group: &&str| json!({"GroupId": group, "Topics": topics});
    json!({"Groups": NAMES.iter().map(entry).collect::<Vec<_>>()})
}
