//! Scenarios that create, replace and delete SCRAM credentials with valid and invalid requests.
//!
//! All credentials are described after each change. Authenticating with them is covered by the integration
//! tests.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Scenario, wait_for_metadata};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] = &[("credentials", credentials)];

const SHA_256: i8 = 1;
const SHA_512: i8 = 2;

fn upsert(user: &str, mechanism: i8, iterations: i32) -> Value {
    let salted = if mechanism == SHA_512 { 64 } else { 32 };
    json!({"Name": user, "Mechanism": mechanism, "Iterations": iterations, "Salt": "0102",
        "SaltedPassword": "03".repeat(salted)})
}

fn delete(user: &str, mechanism: i8) -> Value {
    json!({"Name": user, "Mechanism": mechanism})
}

fn credentials(s: &mut Session) -> Result<()> {
    s.compare_error_messages();
    for (label, deletions, upsertions) in steps() {
        let body = json!({"Deletions": deletions, "Upsertions": upsertions});
        s.call(label, "AlterUserScramCredentials", 0, &body)?;
        wait_for_metadata(s)?;
        s.call(
            &format!("{label}: all"),
            "DescribeUserScramCredentials",
            0,
            &json!({"Users": null}),
        )?;
    }
    for (label, users) in [
        ("none", json!([])),
        ("known and unknown", json!([{"Name": "ann"}, {"Name": "nobody"}])),
        ("twice", json!([{"Name": "ann"}, {"Name": "ann"}])),
        ("no name", json!([{"Name": ""}])),
    ] {
        s.call(label, "DescribeUserScramCredentials", 0, &json!({"Users": users}))?;
    }
    Ok(())
}

fn steps() -> Vec<(&'static str, Value, Value)> {
    let with = |user: &str, field: &str, value: &str| {
        let mut one = upsert(user, SHA_256, 4096);
        one[field] = value.into();
        one
    };
    vec![
        ("nothing", json!([]), json!([])),
        ("new", json!([]), json!([upsert("ann", SHA_256, 4096)])),
        ("a second mechanism", json!([]), json!([upsert("ann", SHA_512, 8192)])),
        ("replaced", json!([]), json!([upsert("ann", SHA_256, 16384)])),
        ("too few iterations", json!([]), json!([upsert("bob", SHA_256, 4095)])),
        ("too few for the other", json!([]), json!([upsert("bob", SHA_512, 4095)])),
        ("too many iterations", json!([]), json!([upsert("bob", SHA_256, 16385)])),
        ("no iterations", json!([]), json!([upsert("bob", SHA_256, 0)])),
        ("negative iterations", json!([]), json!([upsert("bob", SHA_256, -1)])),
        ("no name", json!([]), json!([upsert("", SHA_256, 4096)])),
        ("mechanism 0", json!([]), json!([upsert("bob", 0, 4096)])),
        ("mechanism 9", json!([]), json!([upsert("bob", 9, 4096)])),
        ("no salt", json!([]), json!([with("bob", "Salt", "")])),
        ("no password", json!([]), json!([with("bob", "SaltedPassword", "")])),
        ("a short password", json!([]), json!([with("eve", "SaltedPassword", "03")])),
        ("odd name", json!([]), json!([upsert("zoë, =x", SHA_256, 4096)])),
        ("twice", json!([]), json!([upsert("bob", SHA_256, 4096), upsert("bob", SHA_256, 5000)])),
        (
            "twice, and another user",
            json!([]),
            json!([
                upsert("bob", SHA_256, 4096),
                upsert("carl", SHA_256, 4096),
                upsert("bob", SHA_256, 4096)
            ]),
        ),
        (
            "both mechanisms of one user",
            json!([]),
            json!([upsert("bob", SHA_256, 4096), upsert("bob", SHA_512, 4096)]),
        ),
        (
            "one of two wrong",
            json!([]),
            json!([upsert("dora", SHA_256, 1), upsert("dora", SHA_512, 4096)]),
        ),
        (
            "one user wrong",
            json!([]),
            json!([upsert("emil", SHA_256, 1), upsert("fred", SHA_256, 4096)]),
        ),
        ("delete unknown user", json!([delete("nobody", SHA_256)]), json!([])),
        ("delete empty name", json!([delete("", SHA_256)]), json!([])),
        ("delete mechanism 0", json!([delete("ann", 0)]), json!([])),
        ("delete mechanism 9", json!([delete("ann", 9)]), json!([])),
        ("away", json!([delete("ann", SHA_512)]), json!([])),
        ("away again", json!([delete("ann", SHA_512)]), json!([])),
        ("delete twice", json!([delete("bob", SHA_256), delete("bob", SHA_256)]), json!([])),
        (
            "delete and upsert",
            json!([delete("bob", SHA_256)]),
            json!([upsert("bob", SHA_256, 4096)]),
        ),
        (
            "delete one, upsert another",
            json!([delete("bob", SHA_256)]),
            json!([upsert("bob", SHA_512, 6000)]),
        ),
        (
            "one known, one not",
            json!([delete("bob", SHA_512), delete("nobody", SHA_512)]),
            json!([]),
        ),
    ]
}
