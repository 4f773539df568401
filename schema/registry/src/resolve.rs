//! Finds a schema by the id in a record, and collects the texts of its transitive references.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_schema::wire::SchemaId;
use ottla_schema::{Format, Import, Schema, SchemaError, Strictness, limits};

use crate::content::{Content, Reference, Version, VersionKey};
use crate::state::State;
use crate::subject::{self, DEFAULT_CONTEXT};

impl State {
    /// Finds a number in `context`, or a GUID in any context. Soft-deleted versions count.
    pub fn schema(&self, context: &str, id: SchemaId) -> Option<SchemaRef<'_>> {
        let version = match id {
            SchemaId::Number(id) => self.versions_with_id(context, id).next(),
            SchemaId::Guid(guid) => {
                let (context, id) =
                    self.ids_with_guid(guid).min_by_key(|entry| entry.0 != context)?;
                self.versions_with_id(context, id).find(|version| version.guid == guid)
            }
        };
        Some(SchemaRef { state: self, version: version? })
    }

    /// Finds a schema only if `subject` has it. Follows an alias, and seeks an unqualified subject in every
    /// context, as a deserializer's request does. Soft-deleted versions count.
    pub fn schema_in_subject(&self, subject: &str, id: SchemaId) -> Option<SchemaRef<'_>> {
        let subject = self.resolve_alias(&subject::qualify(DEFAULT_CONTEXT, subject));
        self.search_path(&subject).find_map(|subject| self.schema_in_exact_subject(&subject, id))
    }

    /// The schema id of each version of a qualified subject, in order, and whether the version is deleted.
    pub fn version_ids(&self, subject: &str) -> Vec<(i32, bool)> {
        self.versions(subject).map(|version| (version.id, version.deleted)).collect()
    }

    /// The source of a text that is not registered, with `references` as in a request. It applies no ACLs.
    pub fn draft_source(
        &self,
        subject: &str,
        (format, text): (Format, String),
        references: serde_json::Value,
    ) -> Option<SchemaSource> {
        let references: Vec<Reference> = serde_json::from_value(references).ok()?;
        let content = Content { format, references, metadata: None, rule_set: None, text };
        let subject = subject::qualify(DEFAULT_CONTEXT, subject);
        SchemaSource::resolve(self, subject::context(&subject), &Arc::new(content)).ok()
    }

    fn schema_in_exact_subject(&self, subject: &str, id: SchemaId) -> Option<SchemaRef<'_>> {
        let version = match id {
            SchemaId::Number(id) => self.version_with_id(subject, id),
            SchemaId::Guid(guid) => {
                self.versions(subject).next()?;
                self.ids_with_guid(guid)
                    .filter_map(|(_, id)| self.version_with_id(subject, id))
                    .find(|version| version.guid == guid)
            }
        };
        Some(SchemaRef { state: self, version: version? })
    }

    /// Like [`Self::schema_in_subject`], but other contexts count only if the subject has no live version.
    /// Their schemas have not passed its compatibility level or its mode.
    pub fn schema_allowed_by(&self, subject: &str, id: SchemaId) -> Option<SchemaRef<'_>> {
        let own = self.resolve_alias(&subject::qualify(DEFAULT_CONTEXT, subject));
        let found = self.schema_in_exact_subject(&own, id);
        if found.is_some() || self.is_live(&own) {
            return found;
        }
        self.schema_in_subject(subject, id)
    }
}

/// A registered schema.
#[derive(Clone, Copy, Debug)]
pub struct SchemaRef<'a> {
    state: &'a State,
    pub(crate) version: &'a Version,
}

impl<'a> SchemaRef<'a> {
    pub fn id(&self) -> i32 {
        self.version.id
    }

    /// The ids of the versions before it, oldest first, in the subject where it was found.
    pub fn earlier_ids(&self) -> impl Iterator<Item = i32> + use<'a> {
        let (own, versions) = (self.id(), self.state.versions(&self.version.subject));
        versions.map(|version| version.id).take_while(move |id| *id != own)
    }

    /// Not a safe key for a cache: the format and the texts of references are not part of it.
    pub fn guid(&self) -> [u8; 16] {
        self.version.guid
    }

    pub fn format(&self) -> Format {
        self.version.content.format
    }

    /// The qualified names of the subjects that have this id, in order.
    pub fn subjects(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut previous = None;
        let versions = self.state.versions_with_id(self.version.context(), self.version.id);
        versions
            .map(|version| &*version.subject)
            .filter(move |name| previous.replace(*name) != Some(*name))
    }

    /// Fails if a reference is missing. Copies and parses no text.
    pub fn source(&self) -> Result<SchemaSource, SchemaError> {
        SchemaSource::of(self.state, self.version)
    }
}

/// The text of a schema and of all its references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaSource {
    content: Arc<Content>,
    imports: Vec<(String, Arc<Content>)>,
}

impl SchemaSource {
    pub(crate) fn of(state: &State, version: &Version) -> Result<Self, SchemaError> {
        Self::resolve(state, version.context(), &version.content)
    }

    /// Walks the references depth first. Another registry's log can contain a cycle.
    pub(crate) fn resolve(
        state: &State,
        context: &str,
        content: &Arc<Content>,
    ) -> Result<Self, SchemaError> {
        let mut imports = Vec::new();
        let mut seen: BTreeSet<(&str, VersionKey)> = BTreeSet::new();
        let mut stack = vec![(None, context, content.references.iter())];
        while let Some((import, context, references)) = stack.last_mut() {
            let Some(reference) = references.next() else {
                imports.extend(import.take());
                stack.pop();
                continue;
            };
            let (subject, number) = reference.target(context);
            // Old registries stored -1 without resolving it.
            let target =
                if number == -1 { state.latest(&subject) } else { state.version(&subject, number) };
            let target = target.ok_or_else(|| missing_reference(&subject, number))?;
            // Avro ignores the reference's name, and must not see a type defined twice.
            let name = if content.format == Format::Avro { "" } else { &reference.name };
            if seen.insert((name, target.key())) {
                check_reference_count(seen.len())?;
                let import = (reference.name.clone(), target.content.clone());
                stack.push((Some(import), target.context(), target.content.references.iter()));
            }
        }
        Ok(Self { content: content.clone(), imports })
    }

    pub fn format(&self) -> Format {
        self.content.format
    }

    pub fn text(&self) -> &str {
        &self.content.text
    }

    /// Each reference comes after those that it depends on.
    pub fn imports(&self) -> Vec<Import<'_>> {
        self.imports.iter().map(|(name, content)| Import { name, text: &content.text }).collect()
    }

    /// This is slow: call it outside locks, and keep the result.
    pub fn parse(&self) -> Result<Schema, SchemaError> {
        Schema::parse(self.format(), self.text(), &self.imports(), Strictness::Stored)
    }

    /// The size for limits on work. Each reference counts too, because it takes time to follow.
    pub(crate) fn bytes(&self) -> usize {
        const BYTES_PER_REFERENCE: usize = 64;
        let all = self.imports.iter().map(|(_, content)| content).chain([&self.content]);
        all.map(|content| content.text.len() + BYTES_PER_REFERENCE * content.references.len()).sum()
    }
}

pub(crate) fn missing_reference(subject: &str, number: i32) -> SchemaError {
    SchemaError::Invalid(format!(
        "it references version {number} of subject '{subject}', which does not exist"
    ))
}

pub(crate) fn check_reference_count(count: usize) -> Result<(), SchemaError> {
    if count > limits::IMPORTS {
        let limit = limits::IMPORTS;
        return Err(SchemaError::Invalid(format!("it has more than {limit} references")));
    }
    Ok(())
}
