//! Decides the steps of an import, or finds its conflicts. This module does no I/O.
//!
//! Invariant: a version is registered after the versions that it references, and soft-deleted before them.

use std::collections::{BTreeMap, BTreeSet};

use super::snapshot::{Config, Snapshot};
use crate::failure::Failure;
use crate::registry::version::{Version, context_of};

#[derive(Debug)]
pub(super) enum Step<'a> {
    Register(&'a Version),
    Configure(&'a str, &'a Config),
    SoftDelete(&'a Version),
}

impl Step<'_> {
    /// The subject or context that the step changes.
    pub(super) fn scope(&self) -> &str {
        match *self {
            Self::Register(version) | Self::SoftDelete(version) => &version.subject,
            Self::Configure(scope, _) => scope,
        }
    }
}

pub(super) fn plan<'a>(
    source: &'a Snapshot,
    target: &Snapshot,
) -> Result<Vec<Step<'a>>, Vec<Failure>> {
    let conflicts = conflicts(source, target);
    if !conflicts.is_empty() {
        return Err(conflicts);
    }
    let (mut ordered, mut seen) = (Vec::<&Version>::new(), BTreeSet::new());
    for version in source.versions.values() {
        let dependencies =
            version.dependencies(&source.versions).map_err(|failure| vec![failure])?;
        let needed = dependencies.into_iter().map(|(_, needed)| needed).chain([version]);
        ordered.extend(needed.filter(|needed| seen.insert(needed.key())));
    }
    let missing =
        ordered.iter().copied().filter(|version| !target.versions.contains_key(&version.key()));
    let mut steps: Vec<_> = missing.map(Step::Register).collect();
    // Configs follow the versions, because `normalize` would change their text.
    for (scope, config) in &source.configs {
        let old = target.configs.get(scope);
        if config.iter().any(|(name, value)| old.and_then(|old| old.get(name)) != Some(value)) {
            steps.push(Step::Configure(scope, config));
        }
    }
    ordered.retain(|version| {
        version.deleted && target.versions.get(&version.key()).is_none_or(|old| !old.deleted)
    });
    steps.extend(ordered.into_iter().rev().map(Step::SoftDelete));
    Ok(steps)
}

fn conflicts(source: &Snapshot, target: &Snapshot) -> Vec<Failure> {
    let mut holders = BTreeMap::new();
    for old in target.versions.values() {
        holders.insert((context_of(&old.subject), old.id), (old, target));
    }
    let mut failures = Vec::new();
    for (key, new) in &source.versions {
        // A source that once had two leaders can conflict with itself.
        let holder = *holders.entry((context_of(&new.subject), new.id)).or_insert((new, source));
        let problem = match target.versions.get(key) {
            Some(old) if old.id != new.id => {
                format!("it has id {} in the source and id {} in the target", new.id, old.id)
            }
            Some(old) if old.deleted && !new.deleted => {
                "it is soft-deleted only in the target".to_owned()
            }
            _ if !is_same_schema((new, source), holder) => {
                format!("its id {} belongs to another schema, {}", new.id, holder.0.label())
            }
            Some(_) => continue,
            None => {
                failures.extend(new.parse(&source.versions).err());
                continue;
            }
        };
        failures.push(
            Failure::item(new.label(), "IMPORT_CONFLICT", problem).fix(
                "import into an empty registry, or delete one of the two versions permanently",
            ),
        );
    }
    failures
}

/// Two registries can print one schema differently.
fn is_same_schema((a, of_a): (&Version, &Snapshot), (b, of_b): (&Version, &Snapshot)) -> bool {
    let text = |version: &Version, all: &Snapshot| {
        version.parse(&all.versions).ok().map(|schema| schema.text())
    };
    (a.type_name(), a.references(), &a.metadata, &a.rule_set)
        == (b.type_name(), b.references(), &b.metadata, &b.rule_set)
        && (a.schema == b.schema
            || text(a, of_a).is_some_and(|text_a| Some(text_a) == text(b, of_b)))
}
