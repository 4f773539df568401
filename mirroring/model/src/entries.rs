//! Decides which ACLs, quotas and group configs a mirror creates, changes and deletes.
//!
//! The controller's own commands validate each entry.
//! Invariant: a mirror changes or deletes only the entries that it created or adopted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_controller::{
    AclBinding, AlterClientQuotas, AlterTarget, Command, ConfigChange, ConfigResource, CreateAcls,
    DecideContext, Decision, IncrementalAlterConfigs, MetadataImage, MetadataRecord, MirrorRecord,
    MirrorState, MirroredEntry, QuotaAlteration, ResourceAlterations, ResourceType, Validation,
};
use ottla_security::acl::{Acl, Operation, PatternKind, Permission, ResourceKind, WILDCARD};
use ottla_security::quota::{QuotaEntity, QuotaValue, Quotas};

use crate::admin::{Findings, Problem};

/// A command takes no further entry once it has this many records.
const RECORDS_MAX: usize = 2_000;
const NAMES_SHOWN: usize = 5;
const NAME_CHARS_MAX: usize = 300;
const SET_HERE: &str = "this cluster has its own value";

/// The configs that are set for each group.
pub type GroupConfigs = BTreeMap<String, BTreeMap<String, String>>;

/// The source's entries of one kind.
#[derive(Debug)]
pub enum SourceEntries {
    Acls(BTreeSet<Acl>),
    Quotas(Quotas),
    /// Groups that are not listed stay as they are.
    GroupConfigs(GroupConfigs),
}

#[derive(Clone, Debug)]
pub struct CopyEntries {
    pub mirror: String,
    pub source: Arc<SourceEntries>,
}

impl Command for CopyEntries {
    /// `None` if entries are left, and the command must be repeated.
    type Reply = Option<Findings>;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let mirror = self.mirror.as_str();
        let definition = image.mirrors().definitions().get(mirror);
        let Some(definition) = definition.filter(|_| follows_source(image, mirror)) else {
            return Decision::reply_only(Some(Findings::default()));
        };
        let owned = &image.mirrors().entries_of(mirror);
        let mut changes =
            Changes { image, mirror, owned, records: Vec::new(), omitted: BTreeMap::new() };
        match &*self.source {
            SourceEntries::Acls(acls) if definition.copies_acls => changes.copy_acls(acls, context),
            SourceEntries::Quotas(all) if definition.copies_quotas => {
                changes.copy_quotas(all, context)
            }
            SourceEntries::Acls(_) | SourceEntries::Quotas(_) => {}
            SourceEntries::GroupConfigs(groups) => {
                groups
                    .iter()
                    .for_each(|(group, values)| changes.copy_group(group, values, context));
            }
        }
        let reply = (!changes.is_full()).then(|| changes.findings(&self.source));
        Decision { records: changes.records, reply }
    }
}

/// Makes the ACLs and quotas that both clusters have follow the source, as if the mirror had created them.
#[derive(Clone, Debug)]
pub struct AdoptEntries {
    pub mirror: String,
    /// `None` if they are not copied.
    pub acls: Option<BTreeSet<Acl>>,
    pub quotas: Quotas,
    pub validation: Validation,
}

impl Command for AdoptEntries {
    /// Names the ACLs that only this cluster has. They stay, because its administrators may need them.
    type Reply = Option<String>;

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<Self::Reply> {
        let (here, owned) = (image.security().acls(), image.mirrors().entries_of(&self.mirror));
        let acls = self
            .acls
            .iter()
            .flatten()
            .filter(|acl| here.contains(acl))
            .cloned()
            .map(MirroredEntry::Acl);
        let quotas = self.quotas.iter().flat_map(|(entity, values)| {
            values
                .keys()
                .map(|key| MirroredEntry::Quota { entity: entity.clone(), key: key.clone() })
        });
        let exists = image.mirrors().definitions().contains_key(&self.mirror);
        let records =
            acls.chain(quotas).filter(|entry| exists && !owned.contains(entry)).map(|entry| {
                MetadataRecord::Mirror(MirrorRecord::Entry {
                    mirror: self.mirror.clone(),
                    entry,
                    is_copied: true,
                })
            });
        let local = here.iter().filter(|acl| {
            self.acls.as_ref().is_some_and(|source| !source.contains(acl))
                && !owned.contains(&MirroredEntry::Acl((*acl).clone()))
        });
        let names = BTreeSet::from_iter(
            local.map(|acl| format!("{} on {} {}", acl.principal, acl.resource, acl.name)),
        );
        let note = (!names.is_empty()).then(|| {
            format!(
                "ACLs that the source lacks stay here; delete any that it has revoked: {}",
                name_some(names)
            )
        });
        Decision { records: records.collect(), reply: note }.validated(self.validation)
    }
}

/// Whether the mirror exists, and is neither paused nor cut over as a whole.
#[must_use]
pub fn follows_source(image: &MetadataImage, mirror: &str) -> bool {
    let mirrors = image.mirrors();
    mirrors.definitions().get(mirror).is_some_and(|definition| {
        definition.state == MirrorState::Active
            || mirrors.topics_of(mirror).any(|(_, topic)| topic.phase.follows_source())
    })
}

/// The ACL that stops a topic's producers on the source.
#[must_use]
pub fn fence(topic: &str) -> Acl {
    Acl {
        resource: ResourceKind::Topic,
        name: topic.to_owned(),
        pattern: PatternKind::Literal,
        principal: "User:*".to_owned(),
        host: WILDCARD.to_owned(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}

/// Whether a mirror of this cluster may have created the ACL on its source.
#[must_use]
pub fn is_fence(image: &MetadataImage, acl: &Acl) -> bool {
    let state = image.topic(&acl.name).and_then(|topic| image.mirrors().topic(topic.id));
    (state.is_some_and(|state| state.is_fenced) || image.mirrors().was_fenced(&acl.name))
        && *acl == fence(&acl.name)
}

/// Names the source's ACLs that look like a fence, unless a topic of this cluster accounts for them.
#[must_use]
pub fn fence_notes(image: &MetadataImage, source: &[Acl]) -> Vec<String> {
    let note = |applies: &dyn Fn(&Acl) -> bool, effect: &str| {
        let found = source.iter().filter(|acl| **acl == fence(&acl.name) && applies(acl));
        let names = name_some(found.map(|acl| &acl.name));
        (!names.is_empty()).then(|| {
            format!("the source's ACLs deny everyone writes to {names}, as a fence does: {effect}")
        })
    };
    let copied = note(
        &|acl| !is_fence(image, acl),
        "they are copied, so delete them here after the promotion",
    );
    let own = note(
        &|acl| image.mirrors().was_fenced(&acl.name),
        "this cluster has fenced these topics, so they are not copied",
    );
    copied.into_iter().chain(own).collect()
}

/// The first names and the number of the others, so that a finding stays short.
pub fn name_some(names: impl IntoIterator<Item: ToString>) -> String {
    // Any client of the source can choose a group's name.
    let printable = |name: String| -> String {
        name.chars().take(NAME_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
    };
    let mut names = names.into_iter();
    let shown: Vec<_> =
        names.by_ref().take(NAMES_SHOWN).map(|name| printable(name.to_string())).collect();
    match names.count() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

struct Changes<'a> {
    image: &'a MetadataImage,
    mirror: &'a str,
    owned: &'a BTreeSet<MirroredEntry>,
    records: Vec<MetadataRecord>,
    /// The entries that are not copied, by reason.
    omitted: BTreeMap<String, Vec<String>>,
}

impl Changes<'_> {
    const fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX
    }

    /// Adds a change together with the ownership of its entries, unless the command is full.
    fn add(
        &mut self,
        records: impl IntoIterator<Item = MetadataRecord>,
        entries: impl IntoIterator<Item = (MirroredEntry, bool)>,
    ) {
        if self.is_full() {
            return;
        }
        self.records.extend(records);
        for (entry, is_copied) in entries {
            if self.owned.contains(&entry) != is_copied {
                let record =
                    MirrorRecord::Entry { mirror: self.mirror.to_owned(), entry, is_copied };
                self.records.push(MetadataRecord::Mirror(record));
            }
        }
    }

    fn omit(&mut self, entry: String, reason: impl ToString) {
        self.omitted.entry(reason.to_string()).or_default().push(entry);
    }

    fn findings(&self, source: &SourceEntries) -> Findings {
        let texts = self.omitted.iter();
        let texts =
            texts.map(|(reason, names)| format!("{} not copied: {reason}", name_some(names)));
        if !matches!(source, SourceEntries::Acls(_)) {
            return Findings { notes: texts.collect(), ..Findings::default() };
        }
        // A missing ACL may grant access.
        let fix = format!(
            "correct the ACL on the source, or run `ottla mirror create {} --no-acls`",
            self.mirror
        );
        let problems = texts.map(|cause| Problem::new(cause, &fix)).collect();
        Findings { problems, ..Findings::default() }
    }

    fn copy_acls(&mut self, source: &BTreeSet<Acl>, context: &mut DecideContext<'_>) {
        let (image, here) = (self.image, self.image.security().acls());
        let added = source.iter().filter(|acl| !here.contains(acl) && !is_fence(image, acl));
        let removed = self.owned.iter().filter_map(|entry| match entry {
            MirroredEntry::Acl(acl) if !source.contains(acl) => Some((acl, false)),
            _ => None,
        });
        let mut changes: Vec<_> = added.map(|acl| (acl, true)).chain(removed).collect();
        // Restrictions come first, because the changes may need several commands.
        changes.sort_by_key(|(acl, is_added)| *is_added == (acl.permission == Permission::Allow));
        for (acl, is_added) in changes {
            let entry = [(MirroredEntry::Acl(acl.clone()), is_added)];
            if self.is_full() {
                break;
            } else if is_added {
                let mut decision = CreateAcls(vec![binding(acl)]).decide(image, context);
                match decision.reply.pop() {
                    Some(Err(error)) => {
                        self.omit(format!("ACL of {} {}", acl.resource, acl.name), error)
                    }
                    _ => self.add(decision.records, entry),
                }
            } else {
                self.add(
                    here.contains(acl).then(|| MetadataRecord::AclRemoved(acl.clone())),
                    entry,
                );
            }
        }
    }

    fn copy_quotas(&mut self, source: &Quotas, context: &mut DecideContext<'_>) {
        for (entity, values) in source {
            for (key, value) in values {
                self.set_quota(entity, key, Some(*value), context);
            }
        }
        for entry in self.owned {
            if let MirroredEntry::Quota { entity, key } = entry
                && source.get(entity).is_none_or(|values| !values.contains_key(key))
            {
                self.set_quota(entity, key, None, context);
            }
        }
    }

    fn set_quota(
        &mut self,
        entity: &QuotaEntity,
        key: &str,
        value: Option<QuotaValue>,
        context: &mut DecideContext<'_>,
    ) {
        let here = self.image.security().quotas().get(entity).and_then(|values| values.get(key));
        if value.is_some() && here == value.as_ref() {
            return;
        }
        let parts = entity.parts().map(|(kind, name)| (kind.name(), name.as_named()));
        let parts: Vec<_> =
            parts.map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned))).collect();
        let names = parts
            .iter()
            .map(|(kind, name)| format!(" {kind} {}", name.as_deref().unwrap_or("<default>")));
        let title = format!("quota {key} of{}", names.collect::<Vec<_>>().concat());
        let entry = MirroredEntry::Quota { entity: entity.clone(), key: key.to_owned() };
        if here.is_some() && !self.owned.contains(&entry) {
            return self.omit(title, SET_HERE);
        }
        let changes = vec![(key.to_owned(), value.map(|value| value.0))];
        let alterations = vec![QuotaAlteration { entity: parts, changes }];
        let command = AlterClientQuotas { alterations, validation: Validation::AndApply };
        let mut decision = command.decide(self.image, context);
        match decision.reply.pop() {
            Some((_, Err(error))) => self.omit(title, error),
            _ => self.add(decision.records, [(entry, value.is_some())]),
        }
    }

    fn copy_group(
        &mut self,
        group: &str,
        source: &BTreeMap<String, String>,
        context: &mut DecideContext<'_>,
    ) {
        let resource = ConfigResource::new(ResourceType::Group, group);
        let entry = |key: &str| MirroredEntry::GroupConfig { group: group.into(), key: key.into() };
        let title = |key: &str| format!("config {key} of group {group}");
        let owned = self.owned.range(entry("")..).map_while(|entry| match entry {
            MirroredEntry::GroupConfig { group: other, key } if other == group => Some(key),
            _ => None,
        });
        let mut wanted: Vec<_> = owned.filter(|key| !source.contains_key(*key)).collect();
        for (key, value) in source {
            match self.image.config(&resource, key) {
                Some(here) if here == value => {}
                Some(_) if !self.owned.contains(&entry(key)) => self.omit(title(key), SET_HERE),
                _ => wanted.push(key),
            }
        }
        // An unknown key must not hold up the others. A key gets a second try, because a heartbeat interval
        // and a session timeout limit each other.
        let (mut accepted, mut records) = (Vec::new(), Vec::new());
        for is_last_try in [false, true] {
            for key in std::mem::take(&mut wanted) {
                let keys = accepted.iter().copied().chain([key]);
                let mut decision =
                    alter_group(group, keys, source, context).decide(self.image, context);
                match decision.reply.pop() {
                    Some((_, Err(error))) if is_last_try => self.omit(title(key), error),
                    Some((_, Err(_))) => wanted.push(key),
                    _ => {
                        accepted.push(key);
                        records = decision.records;
                    }
                }
            }
        }
        self.add(records, accepted.into_iter().map(|key| (entry(key), source.contains_key(key))));
    }
}

/// Sets the keys to the source's values, and deletes those that it lacks.
fn alter_group<'a>(
    group: &str,
    keys: impl Iterator<Item = &'a String>,
    source: &BTreeMap<String, String>,
    context: &DecideContext<'_>,
) -> IncrementalAlterConfigs {
    let changes = keys.map(|key| {
        let value = source.get(key).cloned();
        ConfigChange { key: key.clone(), operation: i8::from(value.is_none()), value }
    });
    let target = AlterTarget { kind: ResourceType::Group.id(), name: group.to_owned() };
    IncrementalAlterConfigs {
        receiver: Some(context.settings.node_id),
        resources: vec![ResourceAlterations { target, changes: changes.collect() }],
        validation: Validation::AndApply,
    }
}

fn binding(acl: &Acl) -> AclBinding {
    AclBinding {
        resource: acl.resource.id(),
        name: acl.name.clone(),
        pattern: acl.pattern.id(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.id(),
        permission: acl.permission.id(),
    }
}

#[cfg(test)]
mod tests;
