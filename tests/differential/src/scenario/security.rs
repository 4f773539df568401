//! Scenarios for the ACL, delegation token, quota and SCRAM APIs on a cluster without an authorizer or SASL.
//!
//! The error messages must match Kafka's too.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Scenario, versions};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("describe-acls", acls),
    ("create-acls", acl_creations),
    ("delete-acls", acl_deletions),
    ("delegation-tokens", tokens),
    ("client-quotas", quotas),
    ("scram-credentials", credentials),
];

/// Valid and invalid ACLs: resource type, pattern type, operation, permission.
const ACLS: [(&str, [i8; 4]); 9] = [
    ("topic", [2, 3, 3, 3]),
    ("prefix", [2, 4, 3, 3]),
    ("any", [1, 1, 1, 1]),
    ("unknown resource", [0, 3, 3, 3]),
    ("resource 77", [77, 3, 3, 3]),
    ("pattern 77", [2, 77, 3, 3]),
    ("operation 77", [2, 3, 77, 3]),
    ("permission 77", [2, 3, 3, 77]),
    ("negative operation", [2, 3, -2, 3]),
];

fn acls(s: &mut Session) -> Result<()> {
    for v in versions("DescribeAcls").iter() {
        for (label, kind, operation) in
            [("everything", 1, 1), ("topics", 2, 3), ("unknown kind", 0, 1), ("kind 77", 77, 1)]
        {
            let body = json!({"ResourceTypeFilter": kind, "ResourceNameFilter": null, "PatternTypeFilter": 3,
                "PrincipalFilter": null, "HostFilter": null, "Operation": operation, "PermissionType": 1});
            s.call(label, "DescribeAcls", v, &body)?;
        }
    }
    Ok(())
}

fn acl_creations(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    let creation = |[kind, pattern, operation, permission]: [i8; 4], principal: &str| {
        json!({"ResourceType": kind, "ResourceName": "t", "ResourcePatternType": pattern,
            "Principal": principal, "Host": "*", "Operation": operation, "PermissionType": permission})
    };
    let good = || creation(ACLS[0].1, "User:a");
    for v in versions("CreateAcls").iter() {
        let mut call = |label: &str, creations: Value| {
            s.call(label, "CreateAcls", v, &json!({"Creations": creations}))
        };
        for (label, acl) in ACLS {
            call(label, json!([creation(acl, "User:a")]))?;
        }
        call("none", json!([]))?;
        call("two", json!([good(), good()]))?;
        call("no principal", json!([creation(ACLS[0].1, "")]))?;
        call("one of two wrong", json!([good(), creation(ACLS[4].1, "User:a")]))?;
    }
    Ok(())
}

fn acl_deletions(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    let filter = |[kind, pattern, operation, permission]: [i8; 4]| {
        json!({"ResourceTypeFilter": kind, "ResourceNameFilter": null, "PatternTypeFilter": pattern,
            "PrincipalFilter": null, "HostFilter": null, "Operation": operation, "PermissionType": permission})
    };
    for v in versions("DeleteAcls").iter() {
        let mut call = |label: &str, filters: Value| {
            s.call(label, "DeleteAcls", v, &json!({"Filters": filters}))
        };
        for (label, acl) in ACLS {
            call(label, json!([filter(acl)]))?;
        }
        call("none", json!([]))?;
        call("two", json!([filter(ACLS[0].1), filter(ACLS[2].1)]))?;
    }
    Ok(())
}

fn tokens(s: &mut Session) -> Result<()> {
    let alice = || json!([{"PrincipalType": "User", "PrincipalName": "alice"}]);
    for v in versions("CreateDelegationToken").iter() {
        for (label, renewers, lifetime) in
            [("plain", json!([]), -1), ("renewer", alice(), 1000), ("negative", json!([]), -7)]
        {
            let body = json!({"Renewers": renewers, "MaxLifetimeMs": lifetime});
            s.call(label, "CreateDelegationToken", v, &body)?;
        }
        if v >= 3 {
            let body = json!({"OwnerPrincipalType": "User", "OwnerPrincipalName": "alice",
                "Renewers": [], "MaxLifetimeMs": -1});
            s.call("for alice", "CreateDelegationToken", v, &body)?;
        }
    }
    for (api, period) in
        [("RenewDelegationToken", "RenewPeriodMs"), ("ExpireDelegationToken", "ExpiryTimePeriodMs")]
    {
        for v in versions(api).iter() {
            s.call("unknown token", api, v, &json!({"Hmac": "0102", period: -1}))?;
            s.call("no token", api, v, &json!({"Hmac": "", period: 1000}))?;
        }
    }
    for v in versions("DescribeDelegationToken").iter() {
        for (label, owners) in [("all", Value::Null), ("none", json!([])), ("alice", alice())] {
            s.call(label, "DescribeDelegationToken", v, &json!({"Owners": owners}))?;
        }
    }
    Ok(())
}

fn quotas(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    let part = |entity: &str, kind: i8, name: Option<&str>| json!({"EntityType": entity, "MatchType": kind, "Match": name});
    for v in versions("DescribeClientQuotas").iter() {
        for (label, components) in [
            ("all", json!([])),
            ("a user", json!([part("user", 0, Some("alice"))])),
            ("default user", json!([part("user", 1, None)])),
            ("any user", json!([part("user", 2, None)])),
            ("user and client", json!([part("user", 2, None), part("client-id", 0, Some("c"))])),
            ("an address", json!([part("ip", 0, Some("127.0.0.1"))])),
            ("no address", json!([part("ip", 0, Some("nowhere at all"))])),
            ("address and user", json!([part("ip", 2, None), part("user", 2, None)])),
            ("unknown entity", json!([part("xser", 2, None)])),
            ("empty entity", json!([part("", 2, None)])),
            ("entity twice", json!([part("user", 2, None), part("user", 1, None)])),
            ("exactly nothing", json!([part("user", 0, None)])),
            ("default with a name", json!([part("user", 1, Some("alice"))])),
            ("any with a name", json!([part("user", 2, Some("alice"))])),
            ("match 9", json!([part("user", 9, None)])),
        ] {
            for strict in [false, true] {
                let body = json!({"Components": components, "Strict": strict});
                let label = if strict { format!("{label}, strict") } else { label.to_owned() };
                s.call(&label, "DescribeClientQuotas", v, &body)?;
            }
        }
    }
    Ok(())
}

fn credentials(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    for v in versions("DescribeUserScramCredentials").iter() {
        for (label, users) in [
            ("all", Value::Null),
            ("none", json!([])),
            ("one", json!([{"Name": "alice"}])),
            ("twice", json!([{"Name": "alice"}, {"Name": "bob"}, {"Name": "alice"}])),
            ("no name", json!([{"Name": ""}])),
        ] {
            s.call(label, "DescribeUserScramCredentials", v, &json!({"Users": users}))?;
        }
    }
    Ok(())
}
