//! Authorization test cases (rows) for cluster-wide APIs, and for APIs that need no permission.

use serde_json::{Value, json};

use super::FollowUp;
use crate::scenario::authorization::acl::Access;
use crate::scenario::authorization::acl::Operation::{
    Alter, AlterConfigs, Describe, DescribeConfigs,
};
use crate::scenario::authorization::acl::Resource::Cluster;
use crate::scenario::authorization::{RequestContext, Row};

const DESCRIBE: &[Access] = &[Access(Describe, Cluster)];
const ALTER: &[Access] = &[Access(Alter, Cluster)];
/// A broker and a directory that do not exist.
const NODE: i32 = 77;
const DIRECTORY: &str = "0102030405060708090a0b0c0d0e0f10";

pub(super) const ROWS: &[Row] = &[
    Row::new("ApiVersions", "", &[], |_| {
        json!({"ClientSoftwareName": "x", "ClientSoftwareVersion": "1"})
    }),
    Row::new("SaslHandshake", "", &[], |_| json!({"Mechanism": "PLAIN"})),
    Row::new("SaslAuthenticate", "", &[], |_| json!({"AuthBytes": "00"})),
    Row::new("DescribeCluster", "", DESCRIBE, |_| {
        json!({"IncludeClusterAuthorizedOperations": true})
    }),
    Row::new("DescribeQuorum", "", DESCRIBE, |_| {
        json!({"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]})
    }),
    Row::new("DescribeLogDirs", "", DESCRIBE, |_| {
        json!({"Topics": [{"Topic": "open", "Partitions": [0]}]})
    }),
    Row::new("AlterReplicaLogDirs", "", ALTER, |_| {
        json!({"Dirs": [{"Path": "/nowhere/at/all", "Topics": [{"Name": "open", "Partitions": [0]}]}]})
    }),
    Row::new("ElectLeaders", "", ALTER, |_| {
        json!({"ElectionType": 0, "TopicPartitions": [{"Topic": "open", "Partitions": [0]}], "TimeoutMs": 9000})
    }),
    Row::new("AlterPartitionReassignments", "", ALTER, |_| {
        let partition = json!({"PartitionIndex": 0, "Replicas": [NODE]});
        json!({"Topics": [{"Name": "open", "Partitions": [partition]}], "TimeoutMs": 9000})
    }),
    Row::new("ListPartitionReassignments", "", DESCRIBE, |_| json!({"TimeoutMs": 9000})),
    Row::new("UnregisterBroker", "", ALTER, |_| json!({"BrokerId": NODE})),
    Row::new("UnregisterController", "", ALTER, |_| json!({"ControllerId": NODE})),
    Row::new("UpdateFeatures", "", ALTER, |_| {
        json!({"FeatureUpdates": [{"Feature": "foo", "MaxVersionLevel": 1}]})
    }),
    Row::new("AddRaftVoter", "", ALTER, |_| {
        json!({"ClusterId": "elsewhere", "TimeoutMs": 1000, "VoterId": NODE, "VoterDirectoryId": DIRECTORY,
            "Listeners": [{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 1}]})
    }),
    Row::new("RemoveRaftVoter", "", ALTER, |_| {
        json!({"ClusterId": "elsewhere", "VoterId": NODE, "VoterDirectoryId": DIRECTORY})
    }),
    Row::new("DescribeAcls", "", DESCRIBE, |_| acl_filter("User:rights-Fetch-1")),
    Row::new("CreateAcls", "", ALTER, |at| json!({"Creations": [acl(at)]})).with_follow_up(ACLS),
    Row::new("DeleteAcls", "", ALTER, |at| {
        json!({"Filters": [acl_filter(&format!("User:{}", at.unique))]})
    })
    .with_setup(|s, at| {
        s.call_unrecorded("CreateAcls", 3, &json!({"Creations": [acl(at)]}))?;
        Ok(())
    })
    .with_follow_up(ACLS),
    Row::new("DescribeClientQuotas", "", &[Access(DescribeConfigs, Cluster)], |_| {
        json!({"Components": [], "Strict": false})
    }),
    Row::new("AlterClientQuotas", "", &[Access(AlterConfigs, Cluster)], |at| {
        let entity = json!([{"EntityType": "user", "EntityName": at.unique}]);
        let limit = json!({"Key": "producer_byte_rate", "Value": 1e9, "Remove": false});
        json!({"Entries": [{"Entity": entity, "Ops": [limit]}], "ValidateOnly": false})
    })
    .with_follow_up(|at| {
        let user = json!({"EntityType": "user", "MatchType": 0, "Match": at.unique});
        ("DescribeClientQuotas", 1, json!({"Components": [user], "Strict": false}))
    }),
    // Names a user: for "all users", Kafka gives an unauthorized client no results, and so no error either.
    Row::new("DescribeUserScramCredentials", "", DESCRIBE, |_| json!({"Users": [{"Name": "x"}]})),
    Row::new("AlterUserScramCredentials", "", ALTER, |at| {
        json!({"Upsertions": [{"Name": at.unique, "Mechanism": 1, "Iterations": 4096, "Salt": "0102",
            "SaltedPassword": "03".repeat(32)}]})
    })
    .with_follow_up(|at| {
        ("DescribeUserScramCredentials", 0, json!({"Users": [{"Name": at.unique}]}))
    }),
    Row::new("CreateDelegationToken", "", &[], |_| json!({"MaxLifetimeMs": -1})),
    Row::new("RenewDelegationToken", "", &[], |_| json!({"Hmac": "0102", "RenewPeriodMs": -1})),
    Row::new("ExpireDelegationToken", "", &[], |_| json!({"Hmac": "0102", "ExpiryTimePeriodMs": -1})),
    Row::new("DescribeDelegationToken", "", &[], |_| json!({"Owners": null})),
];

/// Checks whether the request's ACL exists.
const ACLS: FollowUp = |at| ("DescribeAcls", 3, acl_filter(&format!("User:{}", at.unique)));

fn acl(ctx: &RequestContext<'_>) -> Value {
    json!({"ResourceType": 2, "ResourceName": "closed", "ResourcePatternType": 3,
        "Principal": format!("User:{}", ctx.unique), "Host": "*", "Operation": 3, "PermissionType": 3})
}

fn acl_filter(user: &str) -> Value {
    const ANY: i8 = 1;
    json!({"ResourceTypeFilter": ANY, "ResourceNameFilter": null, "PatternTypeFilter": ANY,
        "PrincipalFilter": user, "HostFilter": null, "Operation": ANY, "PermissionType": ANY})
}
