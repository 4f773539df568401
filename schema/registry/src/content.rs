//! What identifies a schema, its GUID, and a version of a subject.

use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use ottla_schema::Format;
use serde::{Deserialize, Serialize, Serializer};

use crate::lenient::scalar;
use crate::metadata::Metadata;
use crate::rules::RuleSet;
use crate::subject;

pub(crate) type Guid = [u8; 16];

/// A canonical subject name and a version number.
pub(crate) type VersionKey = (Arc<str>, i32);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    /// Absent only in an invalid request or record.
    #[serde(default, deserialize_with = "scalar")]
    pub(crate) version: Option<i32>,
}

impl Reference {
    /// The referenced version, for a referring schema in `context`.
    pub(crate) fn target(&self, context: &str) -> VersionKey {
        (subject::qualify(context, &self.subject).into(), self.version.unwrap_or(0))
    }
}

/// Versions with equal content share an id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Content {
    #[serde(rename = "schemaType", serialize_with = "format_name")]
    pub(crate) format: Format,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<Box<Metadata>>,
    #[serde(rename = "ruleSet", skip_serializing_if = "Option::is_none")]
    pub(crate) rule_set: Option<Box<RuleSet>>,
    #[serde(rename = "schema")]
    pub(crate) text: String,
}

fn format_name<S: Serializer>(format: &Format, output: S) -> Result<S::Ok, S::Error> {
    output.serialize_str(format.name())
}

impl Content {
    /// Different content can have the same GUID: it omits the format and does not separate its parts.
    pub(crate) fn guid(&self) -> Guid {
        let mut hash = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.unwrap_or(0).to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            hash.update([1]);
            metadata.guid_parts().for_each(|part| hash.update(part));
        }
        if let Some(rule_set) = &self.rule_set {
            hash.update([1]);
            rule_set.hash_into(&mut hash);
        }
        hash.finalize().into()
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(name).map(String::as_str)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) subject: Arc<str>,
    pub(crate) number: i32,
    pub(crate) id: i32,
    pub(crate) guid: Guid,
    pub(crate) content: Arc<Content>,
    /// Soft-deleted.
    pub(crate) deleted: bool,
    /// Unknown if another registry wrote the record.
    pub(crate) registered_ms: Option<i64>,
    /// Cached by the first search for an equivalent schema.
    pub(crate) fingerprint: OnceLock<Fingerprint>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fingerprint {
    /// Equal for equivalent schemas. `None` if the schema does not parse.
    pub(crate) hash: Option<[u8; 16]>,
    /// The size of the schema with its references.
    pub(crate) bytes: usize,
}

impl Version {
    pub(crate) fn new(subject: &str, number: i32, id: i32, content: Content) -> Self {
        Self {
            subject: subject.into(),
            number,
            id,
            guid: content.guid(),
            content: Arc::new(content),
            deleted: false,
            registered_ms: None,
            fingerprint: OnceLock::new(),
        }
    }

    pub(crate) fn key(&self) -> VersionKey {
        (self.subject.clone(), self.number)
    }

    pub(crate) fn context(&self) -> &str {
        subject::context(&self.subject)
    }

    pub(crate) fn soft_deleted(&self) -> Self {
        Self { deleted: true, ..self.clone() }
    }
}
