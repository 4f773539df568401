//! Scenarios for AlterClientQuotas and DescribeClientQuotas: entities, values and filters.
//!
//! All quotas are described after each change. Exceeding a quota is covered by the integration tests.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Scenario, versions, wait_for_metadata};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[
    ("quota-entities", entities),
    ("quota-values", values),
    ("quota-entries", entries),
    ("quota-filters", filters),
];

/// One component of a quota entity. No name means the default entity.
fn part(kind: &str, name: Option<&str>) -> Value {
    json!({"EntityType": kind, "EntityName": name})
}

fn set(key: &str, value: f64) -> Value {
    json!({"Key": key, "Value": value, "Remove": false})
}

fn remove(key: &str) -> Value {
    json!({"Key": key, "Value": 0.0, "Remove": true})
}

/// Sends a change as validate-only and then for real, and describes all quotas afterwards.
fn alter(s: &mut Session, label: &str, entries: &Value) -> Result<()> {
    for v in versions("AlterClientQuotas").iter() {
        for (dry, how) in [(true, ", dry"), (false, "")] {
            let body = json!({"Entries": entries, "ValidateOnly": dry});
            s.call(&format!("{label}{how}"), "AlterClientQuotas", v, &body)?;
        }
    }
    wait_for_metadata(s)?;
    let all = json!({"Components": [], "Strict": false});
    s.call(&format!("{label}: all"), "DescribeClientQuotas", 1, &all)?;
    Ok(())
}

fn entities(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    let (ann, app) = (part("user", Some("ann")), part("client-id", Some("app")));
    for (label, entity) in [
        ("user", json!([ann])),
        ("client", json!([app])),
        ("both", json!([ann, app])),
        ("both, the other way round", json!([app, ann])),
        ("default user", json!([part("user", None)])),
        ("default client", json!([part("client-id", None)])),
        ("default client of a user", json!([ann, part("client-id", None)])),
        ("no name", json!([part("user", Some(""))])),
        ("an odd name", json!([part("user", Some("zoë, =x"))])),
        ("a user named <default>", json!([part("user", Some("<default>"))])),
        ("nobody", json!([])),
        ("an unknown kind", json!([part("xser", Some("ann"))])),
        ("no kind", json!([part("", Some("ann"))])),
        ("kind twice", json!([ann, part("user", Some("bob"))])),
        ("an address", json!([part("ip", Some("127.0.0.1"))])),
        ("address and user", json!([part("ip", Some("127.0.0.1")), ann])),
    ] {
        alter(s, label, &json!([{"Entity": entity, "Ops": [set("producer_byte_rate", 1e9)]}]))?;
    }
    for (label, address) in [
        ("IPv4", Some("127.0.0.2")),
        ("IPv6", Some("::1")),
        ("IPv6, long", Some("0:0:0:0:0:0:0:1")),
        ("localhost", Some("localhost")),
        ("default address", None),
        ("no address", Some("1.2.3.4.5")),
        ("an empty address", Some("")),
    ] {
        let limit = set("connection_creation_rate", 1e6);
        alter(s, label, &json!([{"Entity": [part("ip", address)], "Ops": [limit]}]))?;
    }
    Ok(())
}

fn values(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    for (label, ops) in [
        ("nothing", json!([])),
        ("consumer", json!([set("consumer_byte_rate", 1e9)])),
        ("request", json!([set("request_percentage", 20_000.5)])),
        ("mutations", json!([set("controller_mutation_rate", 1e6)])),
        ("connections of a user", json!([set("connection_creation_rate", 1e6)])),
        ("an unknown key", json!([set("producer_bite_rate", 1e9)])),
        ("no key", json!([set("", 1e9)])),
        ("zero", json!([set("producer_byte_rate", 0.0)])),
        ("negative", json!([set("producer_byte_rate", -1.0)])),
        ("fractional byte rate", json!([set("producer_byte_rate", 1_000_000.5)])),
        ("fractional mutation rate", json!([set("controller_mutation_rate", 1_000_000.5)])),
        ("a huge value", json!([set("producer_byte_rate", 1e300)])),
        ("key twice", json!([set("producer_byte_rate", 2e9), set("producer_byte_rate", 3e9)])),
        ("one of two wrong", json!([set("producer_byte_rate", 4e9), set("x", 1.0)])),
        ("remove absent", json!([remove("producer_byte_rate"), remove("request_percentage")])),
        ("remove unknown", json!([remove("producer_bite_rate")])),
        ("remove and set", json!([remove("consumer_byte_rate"), set("consumer_byte_rate", 5e9)])),
        (
            "remove the last keys",
            json!([remove("consumer_byte_rate"), remove("controller_mutation_rate")]),
        ),
    ] {
        alter(s, label, &json!([{"Entity": [part("user", Some("carl"))], "Ops": ops}]))?;
    }
    for (label, value) in [("fractional connection rate", 1_000_000.5), ("no connection", 0.0)] {
        let ops = json!([set("connection_creation_rate", value)]);
        // A documentation address that no client has (RFC 5737).
        alter(s, label, &json!([{"Entity": [part("ip", Some("192.0.2.1"))], "Ops": ops}]))?;
    }
    Ok(())
}

fn entries(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    let entry = |user: &str, op: Value| json!({"Entity": [part("user", Some(user))], "Ops": [op]});
    let good = |user: &str, value: f64| entry(user, set("producer_byte_rate", value));
    alter(s, "none", &json!([]))?;
    alter(s, "two", &json!([good("dora", 1e9), good("emil", 1e9)]))?;
    alter(s, "one twice", &json!([good("dora", 2e9), good("dora", 3e9)]))?;
    alter(s, "one wrong", &json!([good("dora", 4e9), entry("emil", set("x", 1.0))]))?;
    alter(s, "remove one", &json!([entry("dora", remove("producer_byte_rate")), good("fred", 1e9)]))
}

/// Describes the quotas that the previous scenarios have set.
fn filters(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    const EXACT: i8 = 0;
    const DEFAULT: i8 = 1;
    const ANY: i8 = 2;
    let part = |kind: &str, how: i8, name: Option<&str>| json!({"EntityType": kind, "MatchType": how, "Match": name});
    let (ann, any_client) = (part("user", EXACT, Some("ann")), part("client-id", ANY, None));
    for v in versions("DescribeClientQuotas").iter() {
        for (label, components) in [
            ("all", json!([])),
            ("a user", json!([ann])),
            ("an unknown user", json!([part("user", EXACT, Some("nobody"))])),
            ("default user", json!([part("user", DEFAULT, None)])),
            ("any user", json!([part("user", ANY, None)])),
            ("any client", json!([any_client])),
            ("any client of a user", json!([ann, any_client])),
            ("any of both", json!([part("user", ANY, None), any_client])),
            (
                "default client of any user",
                json!([part("user", ANY, None), part("client-id", DEFAULT, None)]),
            ),
            ("an address", json!([part("ip", EXACT, Some("127.0.0.2"))])),
            ("any address", json!([part("ip", ANY, None)])),
            ("default address", json!([part("ip", DEFAULT, None)])),
            ("kind twice", json!([ann, part("user", ANY, None)])),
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
