//! A schema version as a registry returns it, and the order of its references. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use ottla_schema::{Format, Import, Json, Schema, Strictness};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::failure::Failure;

/// The API's number for a subject's newest version.
pub(crate) const LATEST: i32 = -1;

/// A subject and a version number.
pub(crate) type VersionKey = (String, i32);
pub(crate) type Versions = BTreeMap<VersionKey, Version>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

impl Reference {
    /// An unqualified subject is in the context of the subject that references it.
    pub(crate) fn target(&self, referrer: &str) -> VersionKey {
        let context = if self.subject.starts_with(":.") { "" } else { context_of(referrer) };
        let subject = self.subject.strip_prefix(":.:").unwrap_or(&self.subject);
        (format!("{context}{subject}"), self.version)
    }
}

/// A lookup by id may omit the subject, the number and the id.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Version {
    #[serde(default)]
    pub(crate) subject: String,
    #[serde(default)]
    pub(crate) version: i32,
    #[serde(default)]
    pub(crate) id: i32,
    pub(crate) schema: String,
    pub(crate) schema_type: Option<String>,
    pub(crate) references: Option<Vec<Reference>>,
    pub(crate) metadata: Option<Value>,
    pub(crate) rule_set: Option<Value>,
    #[serde(default)]
    pub(crate) deleted: bool,
}

impl Version {
    pub(crate) fn key(&self) -> VersionKey {
        (self.subject.clone(), self.version)
    }

    pub(crate) fn label(&self) -> String {
        format!("{}@{}", self.subject, self.version)
    }

    pub(crate) fn type_name(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }

    pub(crate) fn references(&self) -> &[Reference] {
        self.references.as_deref().unwrap_or_default()
    }

    pub(crate) fn targets(&self) -> Vec<VersionKey> {
        self.references().iter().map(|reference| reference.target(&self.subject)).collect()
    }

    /// The text for people, with JSON indented.
    pub(crate) fn pretty(&self) -> String {
        match Json::parse(&self.schema) {
            Ok(json) => format!("{}\n", crate::escape::json(&format!("{json:#}"))),
            Err(_) => format!("{}\n", self.schema.trim_end()),
        }
    }

    /// The body of a request that submits this schema. Some registries refuse members that are null.
    pub(crate) fn body(&self) -> Value {
        let mut body = json!({"schema": self.schema, "schemaType": self.type_name()});
        if !self.references().is_empty() {
            body["references"] = json!(self.references);
        }
        for (name, value) in [("metadata", &self.metadata), ("ruleSet", &self.rule_set)] {
            if let Some(value) = value {
                body[name] = value.clone();
            }
        }
        body
    }

    /// The direct and indirect references with their names, each after those that it depends on.
    pub(crate) fn dependencies<'a>(
        &'a self,
        all: &'a Versions,
    ) -> Result<Vec<(&'a str, &'a Self)>, Failure> {
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        let mut stack = vec![("", self, self.references().iter())];
        while let Some((name, version, mut references)) = stack.pop() {
            let Some(reference) = references.next() else {
                found.extend((!stack.is_empty()).then_some((name, version)));
                continue;
            };
            stack.push((name, version, references));
            let key = reference.target(&version.subject);
            let missing = || self.invalid(format!("its reference {}@{} is missing", key.0, key.1));
            let target = all.get(&key).ok_or_else(missing)?;
            if std::ptr::eq(target, self) {
                return Err(self.invalid("its references form a cycle".to_owned()));
            }
            // Avro ignores the reference's name, and must not see a type defined twice.
            if seen.insert(((self.type_name() != "AVRO").then_some(&reference.name), target.key()))
            {
                stack.push((reference.name.as_str(), target, target.references().iter()));
            }
        }
        Ok(found)
    }

    pub(crate) fn parse(&self, all: &Versions) -> Result<Schema, Failure> {
        let unknown = || self.invalid(format!("the type {} is not supported", self.type_name()));
        let format = Format::from_name(self.type_name()).ok_or_else(unknown)?;
        let dependencies = self.dependencies(all)?.into_iter();
        let imports: Vec<_> =
            dependencies.map(|(name, version)| Import { name, text: &version.schema }).collect();
        Schema::parse(format, &self.schema, &imports, Strictness::Stored)
            .map_err(|error| self.invalid(error.to_string()))
    }

    fn invalid(&self, message: String) -> Failure {
        Failure::item(self.label(), "INVALID_SCHEMA", message)
    }
}

/// The prefix of a subject that names its context, such as `:.eu:`. Empty in the default context.
pub(crate) fn context_of(subject: &str) -> &str {
    let length = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    length.map_or("", |length| &subject[..length + ":.:".len()])
}

pub(crate) fn parse_number(text: &str) -> Result<i32, String> {
    let number = if text == "latest" {
        Some(LATEST)
    } else {
        text.parse::<i32>().ok().filter(|number| *number > 0)
    };
    number.ok_or_else(|| "write a version number, or latest".to_owned())
}

/// Parses `SUBJECT[@VERSION]`. A subject can contain `@` too.
pub(crate) fn parse_key(text: &str) -> VersionKey {
    let split = text
        .rsplit_once('@')
        .and_then(|(subject, number)| Some((subject, parse_number(number).ok()?)));
    let (subject, number) = split.unwrap_or((text, LATEST));
    (subject.to_owned(), number)
}
