//! The layers: which crate may use which, and what the pure ones must not have below them.
//!
//! Owns: the allowed arrows of ARCHITECTURE.md between crates; [`files`] has those between the files of one.
//! Never: changes a file. Invariant: a crate that is not in the table may use nothing of this workspace.

mod files;

use std::path::Path;

use anyhow::Result;

use crate::metadata::{Metadata, Package};
use crate::{imports, tidy};

const PROTOCOL: &str = "ottla-protocol";
const CONFIG: &str = "ottla-config";
const STORAGE: &str = "ottla-storage";
const CONTROLLER: &str = "ottla-controller";
const EXPRESSIONS: &str = "ottla-expressions";
const COORDINATOR: &str = "ottla-coordinator";
const SHARE: &str = "ottla-share";
const REMOTE: &str = "ottla-remote";
const LEADERS: &str = "ottla-leaders";
const TURNS: &str = "ottla-turns";
const WIRE: &str = "ottla-wire";
const REPLICATION: &str = "ottla-replication";
const SECURITY: &str = "ottla-security";
const PLATFORM: &str = "ottla-platform";
const NET: &str = "ottla-net";
const OBJECTS: &str = "ottla-objects";
const TIERING: &str = "ottla-tiering";
const BACKUP: &str = "ottla-backup";
const METADATA: &str = "ottla-broker-metadata";
const CLUSTER: &str = "ottla-broker-cluster";
const COORDINATORS: &str = "ottla-broker-coordinators";
const MAINTENANCE: &str = "ottla-broker-maintenance";
const GATE: &str = "ottla-gate";
const RIGHTS: &str = "ottla-rights";
const CONSOLE: &str = "ottla-console";
const FAULTS: &str = "ottla-faults";
const TESTKIT: &str = "ottla-testkit";
const BROKER: &str = "ottla-broker";
const OFFLINE: &str = "ottla-offline";
const CLIENT: &str = "ottla-client";
const WORDS: &str = "ottla-words";

/// Who may use whom in what is shipped. Crates under `tests/` may use any.
const ARROWS: &[(&str, &[&str])] = &[
    (PROTOCOL, &[]),
    (CONFIG, &[EXPRESSIONS]),
    (STORAGE, &[PROTOCOL, CONFIG]),
    (REMOTE, &[PROTOCOL]),
    (EXPRESSIONS, &[]),
    (SECURITY, &[EXPRESSIONS]),
    (CONTROLLER, &[PROTOCOL, CONFIG, SECURITY]),
    (COORDINATOR, &[PROTOCOL, CONTROLLER, EXPRESSIONS]),
    (SHARE, &[PROTOCOL, COORDINATOR]),
    (LEADERS, &[PROTOCOL]),
    (TURNS, &[STORAGE]),
    (WIRE, &[PROTOCOL, LEADERS]),
    (REPLICATION, &[PROTOCOL, CONFIG, STORAGE, LEADERS, TURNS, WIRE]),
    (PLATFORM, &[PROTOCOL, CONFIG, STORAGE, COORDINATOR, REPLICATION]),
    (NET, &[PROTOCOL, CONFIG, SECURITY, STORAGE, REPLICATION, PLATFORM]),
    (OBJECTS, &[PROTOCOL, CONFIG, GATE, PLATFORM]),
    (TIERING, &[PROTOCOL, CONFIG, STORAGE, REMOTE, REPLICATION, PLATFORM, METADATA, OBJECTS]),
    (
        BACKUP,
        &[
            PROTOCOL,
            CONFIG,
            STORAGE,
            COORDINATOR,
            REMOTE,
            REPLICATION,
            PLATFORM,
            METADATA,
            CLUSTER,
            COORDINATORS,
            OBJECTS,
            TIERING,
        ],
    ),
    (METADATA, &[PROTOCOL, CONFIG, STORAGE, COORDINATOR, REPLICATION, PLATFORM]),
    (MAINTENANCE, &[PROTOCOL, CONFIG, STORAGE, REPLICATION, PLATFORM, METADATA]),
    (CLUSTER, &[PROTOCOL, CONFIG, STORAGE, COORDINATOR, REPLICATION, PLATFORM, METADATA]),
    (
        COORDINATORS,
        &[PROTOCOL, CONFIG, STORAGE, COORDINATOR, SHARE, REPLICATION, PLATFORM, METADATA, CLUSTER],
    ),
    (
        BROKER,
        &[
            PROTOCOL,
            CONFIG,
            STORAGE,
            EXPRESSIONS,
            SECURITY,
            COORDINATOR,
            SHARE,
            REPLICATION,
            PLATFORM,
            METADATA,
            MAINTENANCE,
            CLUSTER,
            COORDINATORS,
            GATE,
            RIGHTS,
            CONSOLE,
            FAULTS,
            REMOTE,
            NET,
            OBJECTS,
            TIERING,
            BACKUP,
        ],
    ),
    (CONSOLE, &[PROTOCOL, SECURITY, COORDINATOR, PLATFORM]),
    (GATE, &[PROTOCOL, CONFIG, SECURITY, PLATFORM]),
    (RIGHTS, &[PROTOCOL, SECURITY]),
    (FAULTS, &[PROTOCOL, SECURITY, RIGHTS]),
    (OFFLINE, &[PROTOCOL, STORAGE, REMOTE]),
    (CLIENT, &[PROTOCOL]),
    (WORDS, &[]),
    (TESTKIT, &[PROTOCOL, STORAGE, BROKER, FAULTS, CLIENT]),
    (
        "ottla",
        &[
            PROTOCOL,
            CONFIG,
            STORAGE,
            SECURITY,
            COORDINATOR,
            REPLICATION,
            GATE,
            OBJECTS,
            BROKER,
            OFFLINE,
            CLIENT,
            EXPRESSIONS,
            TESTKIT,
            WORDS,
        ],
    ),
];

/// Crates without runtime, sockets, clock or chance.
const PURE: &[&str] =
    &[PROTOCOL, CONFIG, STORAGE, REMOTE, EXPRESSIONS, SECURITY, CONTROLLER, COORDINATOR, SHARE];

/// What brings a runtime, sockets, a clock or chance along. Not `rand_core`, which ciphers and hashes have
/// below them: it says what a source of chance looks like and is none. Those behind it, `getrandom` and
/// `rand`, are here.
const IMPURE: &[&str] = &[
    "async-executor",
    "async-io",
    "async-std",
    "chrono",
    "compio",
    "fastrand",
    "futures-executor",
    "getrandom",
    "hyper",
    "hyper-util",
    "jiff",
    "mio",
    "polling",
    "quanta",
    "rand",
    "reqwest",
    "rustls",
    "signal-hook",
    "smol",
    "socket2",
    "time",
    "tokio",
    "tokio-util",
];

/// What comes in through others, cannot be left out, and is harmless: crate, package, reason.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    (SECURITY, "getrandom", "ring makes keys with it, and nothing here makes any"),
    (REMOTE, "getrandom", "as for the security crate"),
    (CONTROLLER, "getrandom", "below the security crate"),
    (COORDINATOR, "getrandom", "below the security crate"),
    (SHARE, "getrandom", "below the security crate"),
];

/// Every arrow that points up.
pub(crate) fn check(root: &Path) -> Result<Vec<String>> {
    let mut problems = check_crates(&Metadata::load(root)?);
    problems.extend(files::check(&imports::all(&tidy::sources(root)?)));
    Ok(problems)
}

fn check_crates(metadata: &Metadata) -> Vec<String> {
    let mut problems = Vec::new();
    for member in metadata.members().filter(|member| !is_for_tests(member)) {
        problems.extend(check_arrows(metadata, member));
    }
    for name in PURE {
        let Some(package) = metadata.package(name) else {
            problems.push(format!("{name} is not in the workspace: its layer is unchecked"));
            continue;
        };
        problems.extend(check_purity(metadata, package));
    }
    problems
}

fn is_for_tests(package: &Package) -> bool {
    package.manifest_path.replace('\\', "/").contains("/tests/")
}

fn check_arrows(metadata: &Metadata, member: &Package) -> Vec<String> {
    let allowed = ARROWS.iter().find(|(name, _)| *name == member.name);
    let allowed = allowed.map(|(_, below)| *below).unwrap_or_default();
    let is_member =
        |name: &str| metadata.members().any(|m| m.name == name && m.name != member.name);
    let shipped = member.dependencies.iter().filter(|d| d.kind.as_deref() != Some("dev"));
    shipped
        .filter(|d| is_member(&d.name) && !allowed.contains(&d.name.as_str()))
        .map(|d| {
            format!(
                "{} must not use {}: the arrows of ARCHITECTURE.md point down; pass what it needs \
                 in as an argument, or move it to the layer that has it",
                member.name, d.name
            )
        })
        .collect()
}

fn check_purity(metadata: &Metadata, package: &Package) -> Vec<String> {
    let closure = metadata.normal_closure(package);
    let excepted = |name: &str| EXCEPTIONS.iter().any(|(c, n, _)| *c == package.name && *n == name);
    IMPURE
        .iter()
        .filter(|name| !excepted(name))
        .filter_map(|name| {
            let path = closure.get(*name)?;
            Some(format!(
                "{} must have no runtime, socket, clock or chance below it, and has {name} by {}",
                package.name,
                path.join(" -> ")
            ))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn package(name: &str, folder: &str, uses: &[&str]) -> Value {
        let dependencies: Vec<Value> =
            uses.iter().map(|name| json!({"name": name, "kind": null})).collect();
        json!({
            "id": name, "name": name, "version": "1.0.0", "license": "MIT", "source": null,
            "manifest_path": format!("/r/{folder}/Cargo.toml"), "dependencies": dependencies,
        })
    }

    fn metadata(edges: &[(&str, &[&str])]) -> Metadata {
        let floors = [METADATA, CLUSTER, COORDINATORS, BROKER, "harness"];
        let members: Vec<&str> = PURE.iter().copied().chain(floors).collect();
        let all: Vec<&str> = members.iter().copied().chain(["kp", "tokio"]).collect();
        let uses = |name: &str| {
            edges.iter().find(|(from, _)| *from == name).map(|(_, to)| *to).unwrap_or_default()
        };
        let folder = |name: &str| if name == "harness" { "tests/harness" } else { "x" }.to_owned();
        let packages: Vec<Value> =
            all.iter().map(|name| package(name, &folder(name), uses(name))).collect();
        let nodes: Vec<Value> = all
            .iter()
            .map(|name| {
                let deps: Vec<Value> = uses(name)
                    .iter()
                    .map(|to| json!({"pkg": to, "dep_kinds": [{"kind": null}]}))
                    .collect();
                json!({"id": name, "deps": deps})
            })
            .collect();
        let document = json!({
            "packages": packages, "workspace_members": members, "resolve": {"nodes": nodes},
        });
        Metadata::parse(document.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn arrows_that_point_down_are_fine() {
        let edges: &[(&str, &[&str])] =
            &[(STORAGE, &[PROTOCOL, CONFIG]), ("harness", &[STORAGE, "tokio"])];
        assert_eq!(check_crates(&metadata(edges)), Vec::<String>::new());
    }

    #[test]
    fn an_arrow_that_points_up_is_found() {
        let found = check_crates(&metadata(&[(PROTOCOL, &[STORAGE])]));
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("ottla-protocol must not use ottla-storage"));
    }

    #[test]
    fn a_floor_of_the_broker_that_uses_a_higher_one_is_found() {
        let floors = [METADATA, CLUSTER, COORDINATORS, BROKER];
        for pair in floors.windows(2) {
            let (lower, upper) = (pair[0], pair[1]);
            assert_eq!(check_crates(&metadata(&[(upper, &[lower])])), Vec::<String>::new());
            let found = check_crates(&metadata(&[(lower, &[upper])]));
            assert_eq!(found.len(), 1);
            assert!(found[0].starts_with(&format!("{lower} must not use {upper}:")), "{found:?}");
        }
    }

    #[test]
    fn a_runtime_is_found_through_others() {
        let found = check_crates(&metadata(&[(PROTOCOL, &["kp"]), ("kp", &["tokio"])]));
        assert_eq!(found.len(), 1);
        assert!(found[0].ends_with("has tokio by ottla-protocol -> kp -> tokio"), "{found:?}");
    }

    #[test]
    fn a_crate_that_left_the_workspace_is_missed() {
        let mut metadata = metadata(&[]);
        metadata.packages.retain(|package| package.name != CONFIG);
        assert!(check_crates(&metadata)[0].contains("ottla-config is not in the workspace"));
    }
}
