//! Checks that the dependencies between top-level folders point one way.

use std::path::Path;

use crate::metadata::{Metadata, Package};

/// A folder may use those before it.
const ORDER: &[&str] = &[
    "lib",
    "protocol",
    "config",
    "security",
    "storage",
    "platform",
    "controller",
    "coordinator",
    "replication",
    "cluster",
    "schema",
    "tiering",
    "client",
    "mirroring",
    "iceberg",
    "broker",
    "testkit",
    "cli",
    "tests",
];

pub(super) fn check(metadata: &Metadata, root: &Path) -> Vec<String> {
    let rank = |package: &Package| {
        ORDER
            .iter()
            .position(|folder| Path::new(&package.manifest_path).starts_with(root.join(folder)))
    };
    let mut problems = Vec::new();
    for member in metadata.members() {
        let Some(own) = rank(member) else {
            problems.push(format!(
                "{} is in a folder that ARCHITECTURE.md gives no layer",
                member.name
            ));
            continue;
        };
        let shipped = member.dependencies.iter().filter(|one| one.kind.as_deref() != Some("dev"));
        for used in shipped.filter_map(|one| metadata.package(&one.name)) {
            if let Some(later) = rank(used).filter(|other| *other > own) {
                let (from, to) = (ORDER[own], ORDER[later]);
                problems.push(format!(
                    "{} uses {}, but {from}/ is below {to}/",
                    member.name, used.name
                ));
            }
        }
    }
    problems
}
