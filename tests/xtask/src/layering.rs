//! `cargo xtask layering`: checks the dependencies between crates against ARCHITECTURE.md, and that the pure
//! crates stay pure.
//!
//! [`folders`] checks those between top-level folders, and [`files`] those within a crate. No file is
//! changed.
//! Invariant: a crate that is not in the table may depend on no crate of this workspace.

mod files;
mod folders;

use std::path::Path;

use anyhow::Result;

use crate::metadata::{Metadata, Package};
use crate::{imports, tidy};

const SIMULATION: &str = "ottla-simulation";
const PLANTED_BUGS: &str = "ottla-planted-bugs";
const PROTOCOL: &str = "ottla-protocol";
const DIAL: &str = "ottla-dial";
const LOCKS: &str = "ottla-locks";
const MEMORY: &str = "ottla-memory";
const CONFIG: &str = "ottla-config";
const STORAGE: &str = "ottla-storage";
const CONTROLLER: &str = "ottla-controller";
const BALANCER: &str = "ottla-balancer";
const REGEX: &str = "ottla-regex";
const QUORUM: &str = "ottla-quorum";
const COORDINATOR: &str = "ottla-coordinator";
const SHARE: &str = "ottla-share";
const TIERING_MODEL: &str = "ottla-tiering-model";
const LEADERS: &str = "ottla-leaders";
const REPLICATION: &str = "ottla-replication";
const SECURITY: &str = "ottla-security";
const PLATFORM: &str = "ottla-platform";
const NET: &str = "ottla-net";
const OBJECT_STORE: &str = "ottla-object-store";
const TIERING: &str = "ottla-tiering";
const BACKUP: &str = "ottla-backup";
const METADATA: &str = "ottla-broker-metadata";
const CLUSTER: &str = "ottla-broker-cluster";
const BROKER_BALANCER: &str = "ottla-broker-balancer";
const COORDINATORS: &str = "ottla-broker-coordinators";
const MAINTENANCE: &str = "ottla-broker-maintenance";
const AUTHENTICATION: &str = "ottla-authentication";
const AUTHORIZATION: &str = "ottla-authorization";
const CONSOLE: &str = "ottla-console";
const HTTP: &str = "ottla-http";
const REST: &str = "ottla-rest";
const USER_CLIENT: &str = "ottla-user-client";
const FAULTS: &str = "ottla-faults";
const TESTKIT: &str = "ottla-testkit";
const BROKER: &str = "ottla-broker";
const OFFLINE: &str = "ottla-offline";
const CLIENT: &str = "ottla-client";
const CLIENT_SETTINGS: &str = "ottla-client-settings";
const MIRRORING: &str = "ottla-mirroring";
const MIRRORING_MODEL: &str = "ottla-mirroring-model";
const ICEBERG: &str = "ottla-iceberg";
const ICEBERG_FILES: &str = "ottla-iceberg-files";
const ICEBERG_MODEL: &str = "ottla-iceberg-model";
const SCHEMA: &str = "ottla-schema";
const REGISTRY: &str = "ottla-registry";
const REGISTRY_SERVER: &str = "ottla-registry-server";

/// The allowed dependencies of each shipped crate. Crates under `tests/` may use any, and all may use
/// [`LOCKS`].
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    (PLANTED_BUGS, &[]),
    (PROTOCOL, &[]),
    (DIAL, &[]),
    (MEMORY, &[]),
    (QUORUM, &[PLANTED_BUGS]),
    (CONFIG, &[REGEX]),
    (STORAGE, &[PLANTED_BUGS, PROTOCOL, MEMORY, CONFIG]),
    (TIERING_MODEL, &[PROTOCOL, STORAGE]),
    (REGEX, &[]),
    (BALANCER, &[PROTOCOL, QUORUM]),
    (SECURITY, &[REGEX]),
    (CONTROLLER, &[PLANTED_BUGS, PROTOCOL, QUORUM, CONFIG, SECURITY]),
    (COORDINATOR, &[PLANTED_BUGS, PROTOCOL, CONTROLLER, REGEX]),
    (SHARE, &[PLANTED_BUGS, PROTOCOL, COORDINATOR]),
    (LEADERS, &[PLANTED_BUGS, PROTOCOL, QUORUM]),
    (PLATFORM, &[PROTOCOL, DIAL, MEMORY, CONFIG, STORAGE]),
    (REPLICATION, &[PLANTED_BUGS, PROTOCOL, QUORUM, CONFIG, STORAGE, PLATFORM, LEADERS]),
    (NET, &[PROTOCOL, CONFIG, SECURITY, STORAGE, REPLICATION, PLATFORM, CLIENT]),
    (OBJECT_STORE, &[PROTOCOL, CONFIG, AUTHENTICATION, PLATFORM]),
    (
        TIERING,
        &[PROTOCOL, CONFIG, STORAGE, TIERING_MODEL, REPLICATION, PLATFORM, METADATA, OBJECT_STORE],
    ),
    (
        BACKUP,
        &[
            PLANTED_BUGS,
            PROTOCOL,
            CONFIG,
            STORAGE,
            COORDINATOR,
            TIERING_MODEL,
            REPLICATION,
            PLATFORM,
            METADATA,
            CLUSTER,
            COORDINATORS,
            OBJECT_STORE,
            TIERING,
            SCHEMA,
            REGISTRY,
            REGISTRY_SERVER,
        ],
    ),
    (METADATA, &[PLANTED_BUGS, PROTOCOL, CONFIG, STORAGE, COORDINATOR, REPLICATION, PLATFORM]),
    (
        MAINTENANCE,
        &[PLANTED_BUGS, PROTOCOL, CONFIG, STORAGE, COORDINATOR, REPLICATION, PLATFORM, METADATA],
    ),
    (
        CLUSTER,
        &[
            PLANTED_BUGS,
            QUORUM,
            PROTOCOL,
            CONFIG,
            STORAGE,
            BALANCER,
            COORDINATOR,
            REPLICATION,
            PLATFORM,
            AUTHENTICATION,
            METADATA,
        ],
    ),
    (
        BROKER_BALANCER,
        &[
            QUORUM,
            MIRRORING_MODEL,
            ICEBERG_MODEL,
            PROTOCOL,
            CONFIG,
            STORAGE,
            BALANCER,
            COORDINATOR,
            REPLICATION,
            PLATFORM,
            METADATA,
            CLUSTER,
        ],
    ),
    (
        COORDINATORS,
        &[PROTOCOL, CONFIG, STORAGE, COORDINATOR, SHARE, REPLICATION, PLATFORM, METADATA, CLUSTER],
    ),
    (
        BROKER,
        &[
            QUORUM,
            PLANTED_BUGS,
            PROTOCOL,
            CONFIG,
            STORAGE,
            REGEX,
            SECURITY,
            COORDINATOR,
            SHARE,
            REPLICATION,
            PLATFORM,
            METADATA,
            MAINTENANCE,
            BALANCER,
            BROKER_BALANCER,
            CLUSTER,
            COORDINATORS,
            AUTHENTICATION,
            AUTHORIZATION,
            CLIENT,
            CONSOLE,
            HTTP,
            REST,
            USER_CLIENT,
            FAULTS,
            TIERING_MODEL,
            NET,
            OBJECT_STORE,
            TIERING,
            BACKUP,
            ICEBERG,
            MIRRORING,
            MIRRORING_MODEL,
            ICEBERG_MODEL,
            SCHEMA,
            REGISTRY,
            REGISTRY_SERVER,
        ],
    ),
    (
        CONSOLE,
        &[
            USER_CLIENT,
            PROTOCOL,
            CONFIG,
            CLIENT,
            BALANCER,
            SECURITY,
            COORDINATOR,
            PLATFORM,
            SCHEMA,
            REGISTRY,
            MIRRORING_MODEL,
            ICEBERG_MODEL,
        ],
    ),
    (HTTP, &[PROTOCOL, CONFIG, SECURITY, STORAGE, PLATFORM, AUTHENTICATION, METADATA]),
    (USER_CLIENT, &[PROTOCOL, PLATFORM, SCHEMA, REGISTRY]),
    (
        REST,
        &[
            PROTOCOL,
            CONFIG,
            SECURITY,
            PLATFORM,
            REPLICATION,
            HTTP,
            SCHEMA,
            REGISTRY,
            CLIENT,
            USER_CLIENT,
        ],
    ),
    (SCHEMA, &[]),
    (REGISTRY, &[SCHEMA]),
    (
        REGISTRY_SERVER,
        &[
            HTTP,
            PROTOCOL,
            CONFIG,
            SECURITY,
            STORAGE,
            COORDINATOR,
            SCHEMA,
            REGISTRY,
            REPLICATION,
            PLATFORM,
            AUTHENTICATION,
            METADATA,
            CLUSTER,
        ],
    ),
    (AUTHENTICATION, &[PROTOCOL, CONFIG, SECURITY, PLATFORM]),
    (AUTHORIZATION, &[PROTOCOL, SECURITY]),
    (FAULTS, &[PROTOCOL, SECURITY, AUTHORIZATION]),
    (OFFLINE, &[PROTOCOL, STORAGE, TIERING_MODEL]),
    (CLIENT, &[PROTOCOL, QUORUM, CONFIG, SECURITY, DIAL]),
    (CLIENT_SETTINGS, &[CONFIG, SECURITY, PLATFORM, AUTHENTICATION, OBJECT_STORE, CLIENT]),
    (MIRRORING_MODEL, &[PROTOCOL, REGEX, SECURITY, BALANCER, CONTROLLER]),
    (
        MIRRORING,
        &[
            PROTOCOL,
            CONFIG,
            SECURITY,
            STORAGE,
            COORDINATOR,
            REPLICATION,
            PLATFORM,
            METADATA,
            CLUSTER,
            COORDINATORS,
            CLIENT,
            CLIENT_SETTINGS,
            MIRRORING_MODEL,
        ],
    ),
    (ICEBERG_MODEL, &[PROTOCOL, CONFIG, BALANCER, SCHEMA]),
    (ICEBERG_FILES, &[PROTOCOL, CONFIG, SCHEMA, ICEBERG_MODEL]),
    (
        ICEBERG,
        &[
            HTTP,
            PROTOCOL,
            CONFIG,
            SECURITY,
            STORAGE,
            COORDINATOR,
            REPLICATION,
            PLATFORM,
            AUTHENTICATION,
            METADATA,
            CLUSTER,
            SCHEMA,
            REGISTRY,
            REGISTRY_SERVER,
            OBJECT_STORE,
            TIERING,
            CLIENT_SETTINGS,
            ICEBERG_MODEL,
            ICEBERG_FILES,
        ],
    ),
    (TESTKIT, &[PROTOCOL, CONFIG, STORAGE, COORDINATOR, BROKER, FAULTS, CLIENT, REGISTRY_SERVER]),
    (
        "ottla",
        &[
            QUORUM,
            PROTOCOL,
            SHARE,
            DIAL,
            CONFIG,
            STORAGE,
            SECURITY,
            COORDINATOR,
            REPLICATION,
            AUTHENTICATION,
            OBJECT_STORE,
            BALANCER,
            BROKER,
            OFFLINE,
            CLIENT_SETTINGS,
            MIRRORING_MODEL,
            ICEBERG_MODEL,
            CLIENT,
            REGEX,
            TESTKIT,
            SCHEMA,
            REGISTRY,
            REGISTRY_SERVER,
        ],
    ),
];

/// Crates that must not use a runtime, sockets, a clock or randomness.
const PURE: &[&str] = &[
    PLANTED_BUGS,
    PROTOCOL,
    MEMORY,
    CONFIG,
    STORAGE,
    TIERING_MODEL,
    REGEX,
    SECURITY,
    BALANCER,
    CONTROLLER,
    COORDINATOR,
    SHARE,
    SCHEMA,
    REGISTRY,
    MIRRORING_MODEL,
    ICEBERG_MODEL,
];

/// Packages that provide a runtime, sockets, a clock or randomness. `rand_core`, which ciphers and hashes
/// depend on, is allowed because it only defines traits. The implementations, `getrandom` and `rand`, are
/// listed.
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

/// Unavoidable and harmless transitive dependencies: crate, package, reason. They also hold for the crates
/// that have the package only through that crate.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    (SECURITY, "getrandom", "ring uses it to generate keys, and this crate generates none"),
    (TIERING_MODEL, "getrandom", "as for the security crate"),
    (SECURITY, "jiff", "it only formats dates"),
    (SECURITY, "time", "x509-parser only converts dates with it"),
    (REGISTRY, "getrandom", "the hash traits below md-5 can generate keys, and MD5 has none"),
];

/// Returns all layering violations.
pub(crate) fn check(root: &Path) -> Result<Vec<String>> {
    let metadata = Metadata::load(root)?;
    let mut problems = [check_crates(&metadata), folders::check(&metadata, root)].concat();
    problems.extend(files::check(&imports::all(&tidy::sources(root)?)));
    Ok(problems)
}

fn check_crates(metadata: &Metadata) -> Vec<String> {
    let mut problems = Vec::new();
    for member in metadata.members().filter(|member| !is_for_tests(member)) {
        problems.extend(check_dependencies(metadata, member));
    }
    problems.extend(
        metadata.members().filter(|m| m.name != SIMULATION).filter_map(check_test_features),
    );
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

fn check_dependencies(metadata: &Metadata, member: &Package) -> Vec<String> {
    let allowed = ALLOWED_DEPENDENCIES.iter().find(|(name, _)| *name == member.name);
    let allowed = allowed.map(|(_, below)| *below).unwrap_or_default();
    let is_member =
        |name: &str| metadata.members().any(|m| m.name == name && m.name != member.name);
    let shipped = member.dependencies.iter().filter(|d| d.kind.as_deref() != Some("dev"));
    shipped
        .filter(|d| is_member(&d.name) && d.name != LOCKS && !allowed.contains(&d.name.as_str()))
        .map(|d| {
            format!(
                "{} must not use {}: ARCHITECTURE.md allows only dependencies on lower layers; \
                 pass the value in as an argument, or move the code to the layer that has it",
                member.name, d.name
            )
        })
        .collect()
}

/// Otherwise the debug builds of projects that embed a broker would contain the planted bugs, or the
/// simulation's locks.
fn check_test_features(member: &Package) -> Option<String> {
    let mut shipped = member.dependencies.iter().filter(|d| d.kind.as_deref() != Some("dev"));
    let used =
        shipped.find(|d| [PLANTED_BUGS, LOCKS].contains(&&*d.name) && !d.features.is_empty())?;
    Some(format!("{} enables a feature of {}: only tests may do that", member.name, used.name))
}

fn check_purity(metadata: &Metadata, package: &Package) -> Vec<String> {
    let closure = metadata.transitive_dependencies(package);
    IMPURE
        .iter()
        .filter_map(|name| {
            let path = closure.get(*name)?;
            let is_through = |owner: &str| path.iter().any(|step| step == owner);
            if EXCEPTIONS.iter().any(|(owner, excepted, _)| excepted == name && is_through(owner)) {
                return None;
            }
            Some(format!(
                "{} must not depend on a runtime, sockets, a clock or randomness, but has \
                 {name} by {}",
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

    fn package(name: &str, dir: &str, uses: &[&str]) -> Value {
        let dependencies: Vec<Value> =
            uses.iter().map(|name| json!({"name": name, "kind": null})).collect();
        json!({
            "id": name, "name": name, "version": "1.0.0", "license": "MIT", "source": null,
            "manifest_path": format!("/r/{dir}/Cargo.toml"), "dependencies": dependencies,
        })
    }

    fn metadata(edges: &[(&str, &[&str])]) -> Metadata {
        let layers = [METADATA, CLUSTER, COORDINATORS, BROKER, "harness"];
        let members: Vec<&str> = PURE.iter().copied().chain(layers).collect();
        let all: Vec<&str> = members.iter().copied().chain(["kp", "tokio"]).collect();
        let uses = |name: &str| {
            edges.iter().find(|(from, _)| *from == name).map(|(_, to)| *to).unwrap_or_default()
        };
        let dir = |name: &str| if name == "harness" { "tests/harness" } else { "x" }.to_owned();
        let packages: Vec<Value> =
            all.iter().map(|name| package(name, &dir(name), uses(name))).collect();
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
    fn downward_dependencies_pass() {
        let edges: &[(&str, &[&str])] =
            &[(STORAGE, &[PROTOCOL, CONFIG]), ("harness", &[STORAGE, "tokio"])];
        assert_eq!(check_crates(&metadata(edges)), Vec::<String>::new());
    }

    #[test]
    fn a_dependency_on_a_later_or_unknown_folder_is_found() {
        let found = |from: &str, to: &str| {
            let mut metadata = metadata(&[(CLUSTER, &[METADATA])]);
            for package in &mut metadata.packages {
                let dir = if package.name == CLUSTER { from } else { to };
                package.manifest_path = format!("/r/{dir}/Cargo.toml");
            }
            folders::check(&metadata, Path::new("/r")).len()
        };
        assert_eq!(
            (found("tiering", "cluster/metadata"), found("cluster", "cluster/metadata")),
            (0, 0)
        );
        assert_eq!((found("tiering", "broker/metadata"), found("new", "cluster")), (1, 1));
    }

    #[test]
    fn only_a_dev_dependency_may_enable_planted_bugs() {
        let problems = |kind: Option<&str>| {
            let mut metadata = metadata(&[("harness", &[PLANTED_BUGS])]);
            for dependency in metadata.packages.iter_mut().flat_map(|one| &mut one.dependencies) {
                dependency.kind = kind.map(str::to_owned);
                dependency.features.push("switch".to_owned());
            }
            check_crates(&metadata).len()
        };
        assert_eq!((problems(None), problems(Some("dev"))), (1, 0));
    }

    #[test]
    fn an_upward_dependency_is_found() {
        let found = check_crates(&metadata(&[(PROTOCOL, &[STORAGE])]));
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("ottla-protocol must not use ottla-storage"));
    }

    #[test]
    fn a_broker_layer_that_uses_a_higher_one_is_found() {
        let layers = [METADATA, CLUSTER, COORDINATORS, BROKER];
        for pair in layers.windows(2) {
            let (lower, upper) = (pair[0], pair[1]);
            assert_eq!(check_crates(&metadata(&[(upper, &[lower])])), Vec::<String>::new());
            let found = check_crates(&metadata(&[(lower, &[upper])]));
            assert_eq!(found.len(), 1);
            assert!(found[0].starts_with(&format!("{lower} must not use {upper}:")), "{found:?}");
        }
    }

    #[test]
    fn a_transitive_runtime_dependency_is_found() {
        let found = check_crates(&metadata(&[(PROTOCOL, &["kp"]), ("kp", &["tokio"])]));
        assert_eq!(found.len(), 1);
        assert!(found[0].ends_with("has tokio by ottla-protocol -> kp -> tokio"), "{found:?}");
    }

    #[test]
    fn a_crate_missing_from_the_workspace_is_reported() {
        let mut metadata = metadata(&[]);
        metadata.packages.retain(|package| package.name != CONFIG);
        assert!(check_crates(&metadata)[0].contains("ottla-config is not in the workspace"));
    }
}
