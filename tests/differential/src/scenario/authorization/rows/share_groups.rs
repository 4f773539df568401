//! Authorization test cases (rows) for the share group APIs, including the inter-broker share state APIs.

use serde_json::{Value, json};

use crate::scenario::authorization::acl::Access;
use crate::scenario::authorization::acl::Operation::{ClusterAction, Delete, Describe, Read};
use crate::scenario::authorization::acl::Resource::{Cluster, Group, Topic};
use crate::scenario::authorization::{NAMES, RequestContext, Row};
use crate::scenario::wait_for_coordinator;

const INTER_BROKER: &[Access] = &[Access(ClusterAction, Cluster)];

pub(super) const ROWS: &[Row] = &[
    // No member joins, because the groups would then start reading, at different times on the two brokers.
    Row::new("ShareGroupHeartbeat", "", &[Access(Read, Group), Access(Describe, Topic)], |at| {
        json!({"GroupId": at.new_names()[0], "MemberId": "m", "MemberEpoch": 7,
                "SubscribedTopicNames": ["open"]})
    })
    .with_setup(|s, at| wait_for_coordinator(s, &at.new_names()[0])),
    Row::new(
        "ShareGroupDescribe",
        "",
        &[Access(Describe, Group)],
        |_| json!({"GroupIds": NAMES, "IncludeAuthorizedOperations": true}),
    ),
    Row::new("ShareFetch", "", &[Access(Read, Group)], |at| {
        json!({"GroupId": "open", "MemberId": at.unique, "ShareSessionEpoch": 7, "MaxWaitMs": 0,
            "MinBytes": 0, "MaxBytes": 1000, "MaxRecords": 1, "BatchSize": 1, "Topics": [],
            "ForgottenTopicsData": []})
    }),
    Row::new(
        "ShareAcknowledge",
        "",
        &[Access(Read, Group)],
        |at| json!({"GroupId": "open", "MemberId": at.unique, "ShareSessionEpoch": 7, "Topics": []}),
    ),
    Row::new("InitializeShareGroupState", "", INTER_BROKER, |_| state_request()),
    Row::new("ReadShareGroupState", "", INTER_BROKER, |_| state_request()),
    Row::new("WriteShareGroupState", "", INTER_BROKER, |_| state_request()),
    Row::new("DeleteShareGroupState", "", INTER_BROKER, |_| state_request()),
    Row::new("ReadShareGroupStateSummary", "", INTER_BROKER, |_| state_request()),
    Row::new(
        "DescribeShareGroupOffsets",
        "",
        &[Access(Describe, Group)],
        |at| json!({"Groups": [{"GroupId": at.new_names()[0], "Topics": null}]}),
    )
    .with_setup(|s, at| wait_for_coordinator(s, &at.new_names()[0])),
    Row::new("AlterShareGroupOffsets", "", &[Access(Read, Group)], offsets_request),
    Row::new("DeleteShareGroupOffsets", "", &[Access(Delete, Group)], offsets_request),
];

/// A share state request without partitions.
fn state_request() -> Value {
    json!({"GroupId": "open", "Topics": []})
}

/// A request for a group of another type, which has no share offsets.
fn offsets_request(_ctx: &RequestContext<'_>) -> Value {
    json!({"GroupId": "open", "Topics": []})
}
